"""Checks of producers, consumer groups, logins, and the other protocols on the same topic."""

import concurrent.futures
import contextlib
import dataclasses
from collections.abc import Callable
from typing import Any

import confluent_kafka  # type: ignore[import-not-found]
from kafka_broker import (
    PASSWORD,
    PATIENCE,
    Broker,
    Failure,
    require,
    sqs_call,
    wait_until,
)
from kafka_clients import (
    HEADER,
    Client,
    Confluent,
    Confluent848,
    Record,
    installed,
    librdkafka,
    messages_of,
    while_waiting,
)
from kafka_shares import configure


def made_by(writer: str, count: int = 50) -> list[Record]:
    """Returns records that every codec makes smaller. Otherwise clients would send them uncompressed."""
    return [Record(f"key-{number % 5}", f"{number:04}-{'ä' * 100}", writer) for number in range(count)]


def each_client(broker: Broker, work: Callable[[Client], None]) -> None:
    def named(kind: type[Client]) -> None:
        try:
            work(kind(broker.target))
        except Exception as error:
            raise Failure(f"{kind.name}: {type(error).__name__}: {error}") from error

    with concurrent.futures.ThreadPoolExecutor() as pool:
        list(pool.map(named, installed()[0]))


def require_same(read: list[Record], written: list[Record]) -> None:
    """Each record must have come once, and those of one writer and key in their order."""

    def by_key(records: list[Record]) -> list[Record]:
        return sorted(records, key=lambda record: (record.writer, record.key))

    odd = list(set(read) ^ set(written))[:3]
    require(by_key(read) == by_key(written), f"the {len(read)} records read are the {len(written)} written, in order: {odd}")


def exchange(broker: Broker) -> None:
    """Each client writes in each of its compressions, reads all records in a group, and later goes on from its commit."""
    topic = broker.create("exchange", partitions=3)
    written: list[Record] = []

    def write(client: Client) -> None:
        for compression in client.compressions:
            records = made_by(f"{client.name}-{compression}")
            client.write(topic, records, compression)
            written.extend(records)

    def read(client: Client) -> None:
        require_same(client.read(topic, client.name, len(written)), written)

    each_client(broker, write)
    each_client(broker, lambda client: read(client) if client.compressions == Client.compressions else None)
    # The others lack some codecs, and need the setting that the reference names.
    configure(broker, topic, {"compression.type": "gzip"}, "topic")
    each_client(broker, lambda client: read(client) if client.compressions != Client.compressions else None)
    written = made_by("later")
    Confluent(broker.target).write(topic, written)
    each_client(broker, read)


def rebalances(broker: Broker) -> None:
    """Three members share six partitions, and two take over when one leaves: in a classic group, and in one of KIP-848."""
    topic = broker.create("rebalances", partitions=6)

    def until_shared(members: list[Any]) -> None:
        for _ in while_waiting(f"{len(members)} members share the partitions evenly"):
            for member in members:
                messages_of(member.consume(1, 0.05))
            shares = [[one.partition for one in member.assignment()] for member in members]
            if sorted(one for share in shares for one in share) == list(range(6)) and len(set(map(len, shares))) == 1:
                return

    for client, more in ((Confluent(broker.target), {"heartbeat.interval.ms": 300}), (Confluent848(broker.target), {})):
        with contextlib.ExitStack() as stack:
            members = [stack.enter_context(contextlib.closing(client.consumer(f"three-{client.protocol}", more))) for _ in range(3)]
            for member in members:
                member.subscribe([topic])
            until_shared(members)
            members.pop().close()
            until_shared(members)


def protocols(broker: Broker) -> None:
    """What Kafka's clients, `/v1` and SQS write to one topic, all three read. Acks take nothing from Kafka's consumers."""
    url = sqs_call(broker.sqs_port, "CreateQueue", QueueName="mixed")["QueueUrl"]
    client = Confluent(broker.target)
    client.write("mixed", [Record("k", '"by kafka"', "confluent")])
    broker.v1("POST", "topics/mixed/produce?key=k", "by v1")
    sqs_call(broker.sqs_port, "SendMessage", QueueUrl=url, MessageBody='"by sqs"')
    bodies = ['"by kafka"', '"by sqs"', '"by v1"']

    by_sqs: list[Any] = []
    by_v1: list[Any] = []

    def has_all() -> bool:
        for message in sqs_call(broker.sqs_port, "ReceiveMessage", QueueUrl=url, MaxNumberOfMessages=10).get("Messages", []):
            sqs_call(broker.sqs_port, "DeleteMessage", QueueUrl=url, ReceiptHandle=message["ReceiptHandle"])
            by_sqs.append(message["Body"])
        by_v1.extend((broker.v1("GET", "topics/mixed/consume?group=v1&start=earliest&max=10") or {}).get("messages", []))
        return len(by_sqs) >= 3 and len(by_v1) >= 3

    wait_until("SQS and /v1 have three messages", has_all, PATIENCE)
    by_kafka = client.read("mixed", "late", 3)

    require(sorted(by_sqs) == bodies, f"SQS has each message: {by_sqs}")
    require(sorted(record.value for record in by_kafka) == bodies, f"Kafka's consumer has each message: {by_kafka}")
    first, *others = sorted(by_v1, key=lambda message: message["payload"])
    require([one["payload"] for one in others] == ["by sqs", "by v1"], f"/v1 has each message: {by_v1}")
    require((first["payload"], first["key"], first["headers"]) == ("by kafka", "k", {HEADER: "confluent"}), f"/v1 shows it whole: {first}")


def logins(broker: Broker) -> None:
    """Each client writes and reads with a password over TLS, by PLAIN and SCRAM. A wrong password and a missing grant are refused."""
    broker.admin("user", "add", "reader", "--grant=consume:*")

    def write_and_read(client: Client) -> None:
        broker.admin("topic", "create", client.name)
        client.write(client.name, made_by(client.name))
        require_same(client.read(client.name, client.name, 50), made_by(client.name))

    each_client(broker, write_and_read)
    for mechanism in ("SCRAM-SHA-256", "SCRAM-SHA-512"):
        broker.target = dataclasses.replace(broker.target, mechanism=mechanism)
        each_client(broker, lambda client: client.write(client.name, made_by(client.name)))
    for password, code in ((PASSWORD, "TOPIC_AUTHORIZATION_FAILED"), ("a-wrong-password", "_AUTHENTICATION")):
        require_refusal(librdkafka(dataclasses.replace(broker.target, user="reader", password=password)), code)


def require_refusal(settings: dict[str, Any], code: str) -> None:
    errors: list[Any] = []
    producer = confluent_kafka.Producer({**settings, "error_cb": errors.append, "log_level": 0})
    producer.produce(Confluent.name, "refused", on_delivery=lambda error, _: errors.append(error))
    for _ in while_waiting(f"the producer gets {code}"):
        producer.poll(0.1)
        require(all(error is not None for error in errors), "the record is refused")
        if code in [error.name() for error in errors]:
            break
    producer.purge()
    producer.flush(0)
