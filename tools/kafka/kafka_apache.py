"""Starts Apache Kafka on loopback: one node, which is its own controller."""

import contextlib
from collections.abc import Iterator

from kafka_broker import Broker, free_port, listens
from tool_installs import Installed
from tool_steps import Tool, output_of, properties, started

OWN_TOPICS = ["offsets.topic", "transaction.state.log", "share.coordinator.state.topic"]
# Kafka's own topics need three nodes by default. And by default, a new group waits 3 s for more members.
FOR_ONE_NODE = {
    **{f"{topic}.replication.factor": "1" for topic in OWN_TOPICS},
    **{f"{topic}.min.isr": "1" for topic in OWN_TOPICS[1:]},
    "group.initial.rebalance.delay.ms": "0",
}
# For checks, which need a quick start and little memory.
SMALL = {
    "log.cleaner.dedupe.buffer.size": "2097152",
    **{f"{topic}.num.partitions": "1" for topic in OWN_TOPICS},
}


@contextlib.contextmanager
def apache_kafka(beside: Broker, installed: Installed, port: int, settings: dict[str, str]) -> Iterator[Tool]:
    """Gives a Kafka that serves clients at `port`. Its files lie beside those of a Narad."""
    controller = f"127.0.0.1:{free_port()}"
    node = {
        "process.roles": "broker,controller",
        "node.id": "1",
        "listeners": f"PLAINTEXT://127.0.0.1:{port},CONTROLLER://{controller}",
        "controller.listener.names": "CONTROLLER",
        "controller.quorum.voters": f"1@{controller}",
        "log.dirs": "../kafka-data",
    }
    file = properties(beside, "kafka", node | FOR_ONE_NODE | settings)
    output_of(beside, "format", installed, "kafka.tools.StorageTool", "format", "--cluster-id", "b2xkLWthZmthLWNsdXN0ZQ", "--config", file)
    with started(beside, "kafka", installed, "kafka.Kafka", file) as kafka:
        kafka.wait_until("Kafka listens", lambda: listens(port))
        yield kafka
