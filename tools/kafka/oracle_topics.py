"""The cases of connections, topics and settings."""

from typing import Any

from kafka_batches import Record, batch
from kafka_messages import Message
from oracle_asker import Asker, settings

TOPIC, BROKER, GROUP = 2, 4, 32
SET, DELETE, APPEND, SUBTRACT = range(4)
UNKNOWN_ID = b"0123456789abcdef"


def connections(ask: Asker) -> None:
    topic = ask.topic("t", 2)
    ask.produce("", topic, batch(Record()))
    ask("a client's name", "ApiVersions", since=4, client_software_name="a", client_software_version="1")
    ask("a bad name", "ApiVersions", since=3, client_software_name="a b", client_software_version="1")
    ask.begin("without logins", "SaslHandshake", mechanism="PLAIN")()
    ask.begin("without a handshake", "SaslAuthenticate", auth_bytes=b"\0user\0password")()
    ask("the brokers", "DescribeCluster")
    ask("the rights", "DescribeCluster", include_cluster_authorized_operations=True)
    for kind in (2, 9):
        ask(f"endpoints of type {kind}", "DescribeCluster", since=1, endpoint_type=kind)
    everything = {"resource_name_filter": None, "principal_filter": None, "host_filter": None}
    ask("without logins", "DescribeAcls", resource_type_filter=1, pattern_type_filter=1, operation=1, permission_type=1, **everything)
    ask("all", "ListPartitionReassignments")
    ask("one topic", "ListPartitionReassignments", topics=[{"name": topic, "partition_indexes": [0]}])
    ask("an unknown topic", "ListPartitionReassignments", topics=[{"name": ask.name("none"), "partition_indexes": [0]}])
    ask("all", "DescribeLogDirs", topics=None)
    for case, name, partitions in [("one partition", topic, [0]), ("an unknown partition", topic, [5]), ("an unknown topic", ask.name("none"), [0])]:
        ask(case, "DescribeLogDirs", topics=[{"topic": name, "partitions": partitions}])

    quiet: Message = {"since": 4, "allow_auto_topic_creation": False}
    ask("one topic", "Metadata", topics=[{"name": topic}])
    ask("a topic twice", "Metadata", topics=[{"name": topic}] * 2)
    ask("all topics", "Metadata", since=1, topics=None)
    ask("an empty list", "Metadata", topics=[])
    ask("an unknown topic", "Metadata", topics=[{"name": ask.name("none")}], **quiet)
    ask("a bad name", "Metadata", topics=[{"name": "a b"}])
    ask("a bad name that is not to be created", "Metadata", topics=[{"name": "a b"}], **quiet)
    ask("an empty name", "Metadata", topics=[{"name": ""}])
    ask("an id", "Metadata", since=12, topics=[{"name": None, "topic_id": ask.topic_id(topic)}])
    ask("an unknown id", "Metadata", since=12, topics=[{"name": None, "topic_id": UNKNOWN_ID}])
    ask("the rights", "Metadata", since=8, topics=[{"name": topic}], include_topic_authorized_operations=True)
    made = [{"name": ask.name("made")}]
    ask("a topic that is made by asking", "Metadata", topics=made, until=lambda answer: not answer["topics"][0]["error_code"])


def topics(ask: Asker) -> None:
    def create(case: str, word: str, partitions: int = 1, replicas: int = 1, more: Message | None = None, **request: Any) -> None:
        topic = {"name": ask.name(word), "num_partitions": partitions, "replication_factor": replicas, **(more or {})}
        ask(case, "CreateTopics", topics=[topic], **request)

    create("three partitions", "t", 3)
    create("a topic that exists", "t")
    create("the defaults", "defaults", -1, -1, since=4)
    create("only a check", "checked", validate_only=True)
    create("only a check of a topic that exists", "t", validate_only=True)
    ask("a topic that was only checked", "Metadata", since=4, topics=[{"name": ask.name("checked")}], allow_auto_topic_creation=False)
    for partitions, replicas in [(0, 1), (-2, 1), (1001, 1), (1, 0), (1, -2), (1, 3)]:
        create(f"{partitions} partitions and {replicas} replicas", "numbers", partitions, replicas, validate_only=True)
    for name in ["", ".", "..", "a b", "a/b", "é", "x" * 249, "x" * 250, "-a", ".a", "_a", "A.b_c-1"]:
        create(f"the name `{name if len(name) < 10 else len(name)}`", "", more={"name": name}, validate_only=True)
    create("", "a.b")
    create("a name that differs by a dot", "a_b")
    create("a name that differs by its case", "T")
    create("replicas on an unknown broker", "placed", -1, -1, {"assignments": [{"partition_index": 0, "broker_ids": [7]}]})
    create("replicas and numbers", "placed", 1, 1, {"assignments": [{"partition_index": 0, "broker_ids": [7]}]})
    ask("a name twice", "CreateTopics", topics=[{"name": ask.name("twice"), "num_partitions": 1, "replication_factor": 1}] * 2)
    ask("no topics", "CreateTopics")

    def grow(case: str, word: str, count: int, assignments: list[Message] | None = None, times: int = 1, **request: Any) -> None:
        topic = {"name": ask.name(word), "count": count, "assignments": assignments}
        ask(case, "CreatePartitions", topics=[topic] * times, timeout_ms=30_000, **request)

    for case, count in {"one more": 4, "as many": 4, "fewer": 2, "none": 0}.items():
        grow(case, "t", count)
    grow("only a check", "t", 9, validate_only=True)
    grow("an unknown topic", "none", 2)
    grow("a name twice", "t", 9, times=2)
    grow("replicas on an unknown broker", "t", 5, [{"broker_ids": [7]}])
    ask.topic("compacted", 1, {"cleanup.policy": "compact"})
    grow("a compacted topic", "compacted", 2)
    ask("a topic that has grown", "Metadata", topics=[{"name": ask.name("t")}])

    def delete(case: str, *names: str) -> None:
        ask(case, "DeleteTopics", topic_names=names, topics=[{"name": name} for name in names], timeout_ms=30_000)

    ask.produce("", ask.name("t"), batch(Record()))
    ask.commit("", ask.name("g"), ask.name("t"))
    delete("a name twice", ask.name("t"), ask.name("t"))
    delete("a topic and an unknown one", ask.name("t"), ask.name("u"))
    delete("a bad name", "a b")
    ask.fetch("a deleted topic", ask.name("t"))
    create("a deleted topic", "t")
    ask.fetch("a topic that was made again", ask.name("t"))
    ask.offsets("a topic that was made again", ask.name("g"), ask.name("t"))
    known = ask.topic_id(ask.name("t"))
    for case, named in list[tuple[str, Message]]([
        ("a name and an id", {"name": ask.name("t"), "topic_id": known}),
        ("neither a name nor an id", {}),
        ("an id", {"topic_id": known}),
        ("an unknown id", {"topic_id": UNKNOWN_ID}),
    ]):
        ask(case, "DeleteTopics", since=6, topics=[named], timeout_ms=30_000)


def values_of_settings(ask: Asker) -> None:
    tried: dict[str, list[str | None]] = {
        "retention.ms": ["-1", "0", "1000", "-2", "x", "", " 5000 ", None],
        "retention.bytes": ["-1", "0", "1000000", "-2"],
        "cleanup.policy": ["compact,delete", "delete, compact", "", "Compact", "x", "delete,delete"],
        "compression.type": ["zstd", "uncompressed", "none"],
        "compression.gzip.level": ["9", "10"],
        "max.message.bytes": ["0", "16777216", "100000000", "-1"],
        "message.timestamp.type": ["LogAppendTime", "x"],
        "message.timestamp.after.max.ms": ["0", "-1"],
        "delete.retention.ms": ["0", "-1"],
        "min.compaction.lag.ms": ["0", "-1"],
        "max.compaction.lag.ms": ["1", "0"],
        "min.cleanable.dirty.ratio": ["0.01", "2"],
        "min.insync.replicas": ["2", "0"],
        "segment.bytes": ["1048576", "1000"],
        "segment.ms": ["1", "0"],
        "preallocate": ["TRUE", "yes"],
        "remote.storage.enable": ["true"],
        "leader.replication.throttled.replicas": ["*", "x"],
        "message.format.version": ["3.0"],
        "unknown": ["1"],
    }
    for setting, values in tried.items():
        for value in values:
            topic = {"name": ask.name("t"), "num_partitions": 1, "replication_factor": 1, "configs": settings({setting: value})}
            ask(f"{setting}={value}", "CreateTopics", topics=[topic], validate_only=True)


def changes_of_settings(ask: Asker) -> None:
    topic = ask.topic("t", 1, {"retention.ms": "7200000", "segment.ms": "60000"})
    keys = ["retention.ms", "segment.ms", "cleanup.policy"]

    def describe(case: str, kind: int = TOPIC, name: str = topic, asked: list[str] | None = keys) -> None:
        ask(case, "DescribeConfigs", resources=[{"resource_type": kind, "resource_name": name, "configuration_keys": asked}])

    def replace(case: str, configs: list[Message], name: str = topic, **request: Any) -> None:
        ask(case, "AlterConfigs", resources=[{"resource_type": TOPIC, "resource_name": name, "configs": configs}], **request)

    describe("all settings", asked=None)
    describe("an empty list of settings", asked=[])
    describe("an unknown setting", asked=["unknown"])
    for case, kind, name in [
        ("an unknown topic", TOPIC, ask.name("none")),
        ("a bad name", TOPIC, "a b"),
        ("an unknown broker", BROKER, "7"),
        ("a broker that is no number", BROKER, "x"),
        ("the defaults of brokers", BROKER, ""),
        ("a group without a name", GROUP, ""),
        ("an unknown kind", 3, "x"),
    ]:
        describe(case, kind, name)
    for case, changes in dict[str, list[tuple[str, int, str | None]]]({
        "a new value": [("retention.ms", SET, "9000000")],
        "a delete": [("segment.ms", DELETE, None)],
        "a delete of an unknown setting": [("unknown", DELETE, None)],
        "an append": [("cleanup.policy", APPEND, "compact")],
        "an append of what is there": [("cleanup.policy", APPEND, "compact")],
        "a subtraction": [("cleanup.policy", SUBTRACT, "compact")],
        "an append to a number": [("retention.ms", APPEND, "1")],
        "a good and a bad value": [("retention.ms", SET, "8000000"), ("segment.ms", SET, "x")],
        "a null": [("retention.ms", SET, None)],
        "a setting twice": [("retention.ms", SET, "8000000")] * 2,
        "an unknown setting": [("unknown", SET, "1")],
        "an unknown operation": [("retention.ms", 9, "8000000")],
        "no changes": [],
    }).items():
        ask.change(case, TOPIC, topic, *changes)
        describe(f"after {case}")
    ask.change("only a check", TOPIC, topic, ("retention.ms", SET, "1"), validate_only=True)
    ask.change("an unknown topic", TOPIC, ask.name("none"), ("retention.ms", SET, "1"))
    ask.change("a broker", BROKER, "", ("log.retention.ms", SET, "7200000"), validate_only=True)
    ask.change("an unknown kind", 3, "x", ("retention.ms", SET, "1"))
    replace("only a check", settings({"retention.ms": "1"}), validate_only=True)
    describe("after checks")
    replace("other settings", settings({"segment.ms": "70000"}))
    describe("after all settings were replaced")
    replace("a bad value", settings({"segment.ms": "x"}))
    replace("a null", settings({"segment.ms": None}))
    replace("a setting twice", settings({"segment.ms": "70000"}) * 2)
    replace("an unknown topic", [], ask.name("none"))

    group = ask.name("g")
    for setting, value in [
        *(("share.auto.offset.reset", value) for value in ("by_duration:PT1H", "by_duration:x", "none", "earliest")),
        *(("share.record.lock.duration.ms", value) for value in ("20000", "x", "10")),
        ("consumer.session.timeout.ms", "50000"),
        ("unknown", "1"),
    ]:
        ask.change(f"{setting}={value} for a group", GROUP, group, (setting, SET, value))
    describe("a group", GROUP, group, ["share.auto.offset.reset", "share.record.lock.duration.ms"])


SCRIPTS = [connections, topics, values_of_settings, changes_of_settings]
