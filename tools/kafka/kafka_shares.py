"""Checks of share groups, with the `ShareConsumer` of confluent-kafka."""

import contextlib
from collections.abc import Iterator
from typing import Any

import confluent_kafka  # type: ignore[import-not-found]
from confluent_kafka import AcknowledgeType, admin
from kafka_broker import PATIENCE, Broker, require, wait_until
from kafka_clients import Confluent, Record, librdkafka, messages_of, while_waiting


def configure(broker: Broker, name: str, settings: dict[str, str], kind: str = "group") -> None:
    entries = [admin.ConfigEntry(key, value, incremental_operation=admin.AlterConfigOpType.SET) for key, value in settings.items()]
    client = admin.AdminClient(librdkafka(broker.target))
    for changed in client.incremental_alter_configs([admin.ConfigResource(kind, name, incremental_configs=entries)]).values():
        changed.result(PATIENCE)
    for described in client.describe_configs([admin.ConfigResource(kind, name)]).values():
        shown = {key: entry.value for key, entry in described.result(PATIENCE).items()}
        require(settings.items() <= shown.items(), f"the {kind} shows its settings: {shown}")


@contextlib.contextmanager
def share_consumer(broker: Broker, group: str, topic: str, more: dict[str, Any]) -> Iterator[Any]:
    with confluent_kafka.ShareConsumer({**librdkafka(broker.target), "group.id": group, "log_level": 3, **more}) as consumer:
        consumer.subscribe([topic])
        yield consumer


def next_batch(consumer: Any) -> list[Any]:
    return next(batch for _ in while_waiting("the share consumer gets a record") if (batch := messages_of(consumer.poll(0.1))))


def commit(consumer: Any) -> None:
    outcomes = consumer.commit_sync(PATIENCE)
    require(outcomes and not any(outcomes.values()), f"the acknowledgements are taken: {outcomes}")


def lag(broker: Broker, topic: str, group: str) -> int:
    return int(next(one["lag_messages"] for one in broker.v1("GET", f"topics/{topic}/groups")["groups"] if one["name"] == group))


def shares(broker: Broker) -> None:
    """Two share consumers and a consumer of `/v1` share the records of a group. Each record comes once."""
    topic, group = broker.create("shares", partitions=3), "workers"
    configure(broker, group, {"share.auto.offset.reset": "earliest"})
    Confluent(broker.target).write(topic, [Record(str(number), str(number), "confluent") for number in range(300)])
    settings = {"max.poll.records": 20}

    with share_consumer(broker, group, topic, settings) as one, share_consumer(broker, group, topic, settings) as other:
        batches = [next_batch(one), next_batch(other)]
        by_v1 = broker.v1("GET", f"topics/{topic}/consume?group={group}&wait=10s")
        broker.v1("POST", f"topics/{topic}/ack?group={group}&receipt_handle={by_v1['receipt_handle']}")
        for _ in while_waiting("the group has settled all records"):
            batches += [messages_of(one.poll(0.1)), messages_of(other.poll(0.1))]
            if lag(broker, topic, group) == 0:
                break

    values = [by_v1["payload"], *(int(message.value()) for batch in batches for message in batch)]
    require(sorted(values) == list(range(300)), f"each record has come once: {sorted(values)}")
    require(max(map(len, batches)) <= 20, "no batch is larger than max.poll.records")


def acknowledgements(broker: Broker) -> None:
    """A released record comes again, a rejected one becomes a dead letter, and a consumer that leaves gives its records back."""
    dead = broker.create("acks-dead")
    topic, group = broker.create("acks", partitions=1, dead_letter=dead), "judges"
    # The lock outlasts the check, so no record comes back by itself.
    configure(broker, group, {"share.auto.offset.reset": "earliest", "share.record.lock.duration.ms": "3600000"})
    Confluent(broker.target).write(topic, [Record("k", value, "confluent") for value in ("ACCEPT", "RELEASE", "REJECT")])
    explicit = {"share.acknowledgement.mode": "explicit"}

    def seen(batch: list[Any]) -> list[tuple[bytes, int]]:
        return [(message.value(), message.delivery_count()) for message in batch]

    with share_consumer(broker, group, topic, explicit) as consumer:
        first = next_batch(consumer)
        require(seen(first) == [(b"ACCEPT", 1), (b"RELEASE", 1), (b"REJECT", 1)], f"all records come: {seen(first)}")
        for message in first:
            consumer.acknowledge(message, AcknowledgeType[message.value().decode()])
        commit(consumer)
        require(seen(next_batch(consumer)) == [(b"RELEASE", 2)], "the released record comes again")
    with share_consumer(broker, group, topic, {}) as consumer:
        require(seen(next_batch(consumer)) == [(b"RELEASE", 3)], "the record of the consumer that left comes again")
        commit(consumer)

    wait_until("the group has settled all records", lambda: lag(broker, topic, group) == 0, PATIENCE)
    require(broker.v1("GET", f"topics/{dead}/consume?wait=10s")["payload"] == "REJECT", "the rejected record is a dead letter")
