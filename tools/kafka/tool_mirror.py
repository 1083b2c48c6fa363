"""The check of a move. MirrorMaker 2 copies from a real Kafka on loopback, with the file that the guide shows."""

import pathlib

from kafka_broker import Broker, free_port
from tool_installs import Installed
from tool_steps import output_of, properties, started

GUIDE = pathlib.Path(__file__).resolve().parent.parent.parent / "docs/use/kafka.md"
# The old Kafka has one node, and the check must not wait ten minutes for a change of a setting.
FOR_THE_CHECK = {
    "emit.heartbeats.enabled": "false",
    "offset-syncs.topic.replication.factor": "1",
    **{f"{job}.interval.seconds": "3" for job in ("emit.checkpoints", "sync.group.offsets", "sync.topic.configs")},
}


def settings_of_kafka(address: str) -> dict[str, str]:
    controller = f"127.0.0.1:{free_port()}"
    return {
        "process.roles": "broker,controller",
        "node.id": "1",
        "listeners": f"PLAINTEXT://{address},CONTROLLER://{controller}",
        "controller.listener.names": "CONTROLLER",
        "controller.quorum.voters": f"1@{controller}",
        "log.dirs": "../kafka-data",
        "log.cleaner.dedupe.buffer.size": "2097152",
        "offsets.topic.num.partitions": "1",
        "offsets.topic.replication.factor": "1",
    }


def settings_of_guide() -> dict[str, str]:
    lines = GUIDE.read_text().partition("```properties\n")[2].partition("```")[0].splitlines()
    return {key: value for key, _, value in (line.partition(" = ") for line in lines)}


def mirror(broker: Broker, installed: Installed) -> None:
    """MirrorMaker 2 brings records, partitions, settings, a later change of them, and a group's offsets from a real Kafka."""
    old, new = f"127.0.0.1:{free_port()}", broker.target.address
    of_kafka = properties(broker, "kafka", settings_of_kafka(old))
    addresses = {"old.bootstrap.servers": old, "new.bootstrap.servers": new}
    of_mirror = properties(broker, "mirror", settings_of_guide() | addresses | FOR_THE_CHECK)
    output_of(broker, "format", installed, "kafka.tools.StorageTool", "format", "--cluster-id", "b2xkLWthZmthLWNsdXN0ZQ", "--config", of_kafka)

    with started(broker, "kafka", installed, "kafka.Kafka", of_kafka), started(broker, "move", installed, "Move", old, new) as move:
        move.wait_until("the old Kafka has its topics", (move.dir / "ready").exists)
        with started(broker, "mirror", installed, "org.apache.kafka.connect.mirror.MirrorMaker", of_mirror):
            move.wait_until("all has arrived", lambda: move.status() == 0)
