"""Checks that a partition has one owner while its group outlives the broker, or changes its protocol."""

import contextlib
from typing import Any

import confluent_kafka  # type: ignore[import-not-found]
from kafka_broker import Broker, require
from kafka_clients import Confluent, Confluent848, messages_of, while_waiting

PARTITIONS = 6
# The members come back at once, and do not log each lost connection.
QUIET = {"reconnect.backoff.ms": 20, "reconnect.backoff.max.ms": 200, "log_level": 0, "error_cb": lambda _: None}


class Group:
    """Members that one thread polls, and the owner of each partition as their callbacks tell it."""

    def __init__(self, broker: Broker, name: str, assignor: str = "range") -> None:
        self.broker = broker
        self.name = broker.create(name, partitions=PARTITIONS)
        self.assignor = assignor
        self.members: list[Any] = []
        self.owners: dict[int, Any] = {}
        # The codes of the errors that a member may get.
        self.harmless: set[int] = set()

    def start(self, kind: type[Confluent]) -> None:
        def assigned(member: Any, partitions: list[Any]) -> None:
            for one in partitions:
                require(self.owners.setdefault(one.partition, member) is member, f"partition {one.partition} has one owner")

        def revoked(_: Any, partitions: list[Any]) -> None:
            for one in partitions:
                self.owners.pop(one.partition, None)

        of_classic = {"heartbeat.interval.ms": 300, "partition.assignment.strategy": self.assignor}
        more = of_classic if kind.protocol == "classic" else {}
        member = kind(self.broker.target).consumer(self.name, {**QUIET, **more, "enable.auto.commit": False})
        member.subscribe([self.name], on_assign=assigned, on_revoke=revoked)
        self.members.append(member)

    def poll(self) -> list[Any]:
        polled = [one for member in self.members for one in member.consume(100, 0.05)]
        return messages_of([one for one in polled if not (one.error() and one.error().code() in self.harmless)])

    def until_shared(self) -> None:
        for _ in while_waiting(f"the {len(self.members)} members of {self.name} share the partitions evenly"):
            self.poll()
            owners = list(self.owners.values())
            if all(owners.count(member) == PARTITIONS // len(self.members) for member in self.members):
                return

    def close(self) -> None:
        while self.members:
            self.members.pop().close()


def restarts(broker: Broker) -> None:
    """The members of both protocols keep their partitions through `kill -9`, and commit, without a rebalance."""
    for kind in (Confluent, Confluent848):
        with contextlib.closing(Group(broker, kind.protocol)) as group:
            group.start(kind)
            group.start(kind)
            group.until_shared()
            before = dict(group.owners)

            broker.end()
            broker.begin()

            uncommitted = dict(before)
            for _ in while_waiting(f"each member of {group.name} has committed"):
                group.poll()
                require(group.owners == before, f"the members of {group.name} keep their partitions")
                for partition, member in list(uncommitted.items()):
                    # A commit fails until the member has found its coordinator again.
                    with contextlib.suppress(confluent_kafka.KafkaException):
                        member.commit(offsets=[confluent_kafka.TopicPartition(group.name, partition, 0)], asynchronous=False)
                        del uncommitted[partition]
                if not uncommitted:
                    break


def upgrades(broker: Broker) -> None:
    """Three members change to KIP-848 and back, one at a time. No partition ever has two owners."""
    for assignor in ("range", "cooperative-sticky"):
        with contextlib.closing(Group(broker, assignor, assignor)) as group:
            # As in Kafka, a JoinGroup that waits while the group changes to KIP-848 gets this. librdkafka reports it, and joins again.
            group.harmless.add(confluent_kafka.KafkaError.REBALANCE_IN_PROGRESS)
            for _ in range(3):
                group.start(Confluent)
            group.until_shared()
            for kind in 3 * [Confluent848] + 3 * [Confluent]:
                group.members.pop(0).close()
                group.start(kind)
                group.until_shared()
