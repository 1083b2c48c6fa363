"""Kafka's clients on one topic: an idempotent producer, a group of three for each protocol, and a share consumer.

The record with the number `n` goes to the partition `n % PARTITIONS`, and must get the offset `n // PARTITIONS`. So each client sees it
if a record is lost, stored twice or out of order. `tools/kafka/install` installs confluent-kafka.
"""

import contextlib
import dataclasses
import functools
import threading
from collections.abc import Callable
from typing import Any

import confluent_kafka  # type: ignore[import-not-found]
from rig import Failure, Node, require, wait_until

TOPIC = "stream"
PARTITIONS = 6
MEMBERS = 3
SHARE_GROUP = "sharers"
# The clients come back soon, and do not log each lost connection.
EAGER = {"reconnect.backoff.max.ms": 500, "log_level": 0, "error_cb": lambda _: None}
PROTOCOLS: dict[str, dict[str, Any]] = {
    "classic": {"group.protocol": "classic", "heartbeat.interval.ms": 1000, "session.timeout.ms": 15_000},
    "consumer": {"group.protocol": "consumer"},
}


@dataclasses.dataclass
class Group:
    """A consumer group, with the numbers that it has read, and its last acknowledged commit in each partition."""

    name: str
    protocol: str
    read: set[int] = dataclasses.field(default_factory=set)
    committed: dict[int, int] = dataclasses.field(default_factory=dict)
    # The ids of the members that have got a partition.
    assigned: set[int] = dataclasses.field(default_factory=set)

    def has_committed(self, count: int) -> bool:
        """Returns true if the commits cover the first `count` records."""
        return all(self.committed.get(partition, 0) >= end for partition, end in enumerate(ends_after(count)))


def ends_after(count: int) -> list[int]:
    """Returns the end of each partition after `count` records."""
    return [len(range(partition, count, PARTITIONS)) for partition in range(PARTITIONS)]


def number_of(message: Any) -> int:
    require(not message.error(), f"the client gets no error: {message.error()}")
    number, place = int(message.value()), (message.offset(), message.partition())
    require(place == divmod(number, PARTITIONS), f"record {number} is stored once and in order: it has offset and partition {place}")
    return number


class Member:
    """A consumer that commits what it has read. In a new partition, it must not begin before the group's last commit."""

    def __init__(self, settings: dict[str, Any], group: Group) -> None:
        own = {"group.id": group.name, "enable.auto.commit": False, "auto.offset.reset": "earliest", "fetch.wait.max.ms": 2000}
        self.group, self.consumer = group, confluent_kafka.Consumer(settings | PROTOCOLS[group.protocol] | own)
        # For each of its partitions, the group's commit when the member got it, and the next offset once it has read a record.
        self.floors, self.positions = dict[int, int](), dict[int, int]()
        self.consumer.subscribe([TOPIC], on_assign=self.on_assign, on_revoke=self.on_revoke)

    def on_assign(self, _: Any, partitions: list[Any]) -> None:
        self.floors |= {one.partition: self.group.committed.get(one.partition, 0) for one in partitions}
        if partitions:
            self.group.assigned.add(id(self))

    def on_revoke(self, _: Any, partitions: list[Any]) -> None:
        for one in partitions:
            self.positions.pop(one.partition, None)

    def read(self) -> None:
        """Reads what has come, and waits a second for the first record."""
        timeout = 1
        while (message := self.consumer.poll(timeout)) is not None:
            timeout = 0
            number = number_of(message)
            offset, partition = divmod(number, PARTITIONS)
            floor, expected = self.floors[partition], self.positions.get(partition, offset)
            require(offset >= floor, f"the commit of {floor} in partition {partition} has survived: a member reads {offset}")
            require(offset == expected, f"partition {partition} is read in order: {offset} comes instead of {expected}")
            self.positions[partition] = offset + 1
            self.group.read.add(number)

    def commit(self) -> None:
        new = [(partition, offset) for partition, offset in self.positions.items() if offset != self.group.committed.get(partition)]
        offsets = [confluent_kafka.TopicPartition(TOPIC, *one) for one in new]
        # A commit fails while the group rebalances, or its coordinator is away.
        with contextlib.suppress(confluent_kafka.KafkaException):
            for one in self.consumer.commit(offsets=offsets, asynchronous=False) if offsets else []:
                if not one.error:
                    self.group.committed[one.partition] = one.offset


class KafkaLoad:
    """The clients, each in a thread of its own."""

    def __init__(self, node: Node, settings: dict[str, Any], groups: list[Group], pause: float) -> None:
        """Creates the topic at `node`. `settings` tell librdkafka where to connect. A record is sent every `pause` seconds."""
        self.settings, self.groups, self.pause = EAGER | settings, groups, pause
        self.sent, self.acknowledged, self.shared, self.faults = 0, 0, set[int](), list[str]()
        self.has_enough, self.is_stopped, self.lock = threading.Event(), threading.Event(), threading.Lock()
        node.call("POST", "/v1/topics", {"name": TOPIC, "partitions": PARTITIONS, "visibility_timeout_ms": 5000})
        node.call("PUT", f"/v1/topics/{TOPIC}/groups/{SHARE_GROUP}", {"start": "earliest"})
        self.producer = confluent_kafka.Producer({**self.settings, "enable.idempotence": True, "message.timeout.ms": 0})
        self.writer = self.spawn("the producer", self.write)
        self.readers = [self.spawn(group.name, functools.partial(self.read, group)) for group in groups for _ in range(MEMBERS)]
        self.readers.append(self.spawn(SHARE_GROUP, self.share))

    def spawn(self, name: str, work: Callable[[], None]) -> threading.Thread:
        def run() -> None:
            try:
                work()
            except Exception as error:  # noqa: BLE001
                self.faults.append(f"{name}: {error}")

        thread = threading.Thread(target=run, daemon=True)
        thread.start()
        return thread

    def send(self, count: int) -> int:
        """Sends records without waiting for them. Returns how many were sent so far."""

        def delivered(error: Any, message: Any) -> None:
            require(not error, f"the record is acknowledged: {error}")
            number_of(message)
            self.acknowledged += 1

        with self.lock:
            for _ in range(count):
                self.producer.produce(TOPIC, str(self.sent), partition=self.sent % PARTITIONS, on_delivery=delivered)
                self.sent += 1
            return self.sent

    def send_round(self) -> int:
        """Sends a record to each partition. Returns the count for `wait_for`."""
        return self.send(PARTITIONS)

    def write(self) -> None:
        while not self.has_enough.wait(self.pause):
            self.producer.poll(0)
            # At a rebalance, librdkafka can look up the start of a partition again while it hands out the first record.
            if all(len(group.assigned) == MEMBERS for group in self.groups):
                self.send(1)
        while self.producer.flush(0.5) and not self.is_stopped.is_set():
            pass

    def read(self, group: Group) -> None:
        member = Member(self.settings, group)
        with contextlib.closing(member.consumer):
            while not self.is_stopped.is_set():
                member.read()
                member.commit()

    def share(self) -> None:
        with confluent_kafka.ShareConsumer({**self.settings, "group.id": SHARE_GROUP}) as consumer:
            consumer.subscribe([TOPIC])
            while not self.is_stopped.is_set():
                self.shared.update(map(number_of, consumer.poll(1)))

    def wait_for(self, count: int) -> float:
        """Waits until the first `count` records are acknowledged, read by all groups, and committed. Fails at any fault so far.

        Returns how many seconds it took.
        """

        def late() -> list[str]:
            numbers = set(range(count))
            groups = [group.name for group in self.groups if not (numbers <= group.read and group.has_committed(count))]
            return ["the producer"] * (self.acknowledged < count) + groups + [SHARE_GROUP] * (not numbers <= self.shared)

        try:
            seconds = wait_until(f"Kafka's clients are through {count} records", lambda: self.faults or not late())
        except Failure as failure:
            raise Failure(f"{failure}: {late()} are not") from failure
        if self.faults:
            raise Failure("\n".join(self.faults))
        return seconds

    def require_stored(self, node: Node) -> None:
        """Checks with `/v1` that the finished load has left its records and its commits, and nothing else."""
        ends = ends_after(self.sent)
        stored = [stats["next_offset"] for stats in node.call("GET", f"/v1/topics/{TOPIC}")["partition_stats"]]
        require(stored == ends, f"the partitions of {TOPIC} end at {ends}: {node.name} says {stored}")
        listed = node.call("GET", f"/v1/topics/{TOPIC}/groups").get("offset_groups", [])
        commits = {group["name"]: [one["offset"] for one in group["partitions"]] for group in listed}
        require(commits == {f"kafka:{group.name}": ends for group in self.groups}, f"the commits are {ends}: {node.name} says {commits}")

    def finish(self) -> str:
        """Stops the producer, waits until each group has all records, and stops the others. Returns the counts."""
        self.has_enough.set()
        wait_until("the producer's records are acknowledged", lambda: not self.writer.is_alive())
        self.wait_for(self.sent)
        self.stop()
        wait_until("the consumers have left", lambda: not any(reader.is_alive() for reader in self.readers))
        return f"{self.sent} records of Kafka are stored once and in order, and {len(self.groups) + 1} groups have read them"

    def stop(self) -> None:
        self.has_enough.set()
        self.is_stopped.set()
