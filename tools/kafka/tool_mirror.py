"""The check of a move. MirrorMaker 2 copies from a real Kafka on loopback, with the file that the guide shows."""

import pathlib

from kafka_apache import SMALL, apache_kafka
from kafka_broker import Broker, free_port
from tool_installs import Installed
from tool_steps import properties, started

GUIDE = pathlib.Path(__file__).resolve().parent.parent.parent / "docs/use/kafka.md"
# The old Kafka has one node, and the check must not wait ten minutes for a change of a setting.
FOR_THE_CHECK = {
    "emit.heartbeats.enabled": "false",
    "offset-syncs.topic.replication.factor": "1",
    **{f"{job}.interval.seconds": "3" for job in ("emit.checkpoints", "sync.group.offsets", "sync.topic.configs")},
}


def settings_of_guide() -> dict[str, str]:
    lines = GUIDE.read_text().partition("```properties\n")[2].partition("```")[0].splitlines()
    return {key: value for key, _, value in (line.partition(" = ") for line in lines)}


def mirror(broker: Broker, installed: Installed) -> None:
    """MirrorMaker 2 brings records, partitions, settings, a later change of them, and a group's offsets from a real Kafka, and no aborted record."""
    port = free_port()
    old, new = f"127.0.0.1:{port}", broker.target.address
    addresses = {"old.bootstrap.servers": old, "new.bootstrap.servers": new}
    of_mirror = properties(broker, "mirror", settings_of_guide() | addresses | FOR_THE_CHECK)

    with apache_kafka(broker, installed, port, SMALL), started(broker, "move", installed, "Move", old, new) as move:
        move.wait_until("the old Kafka has its topics", (move.dir / "ready").exists)
        with started(broker, "mirror", installed, "org.apache.kafka.connect.mirror.MirrorMaker", of_mirror):
            move.wait_until("all has arrived", lambda: move.status() == 0)
