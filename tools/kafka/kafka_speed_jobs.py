"""The same jobs through Kafka's protocol and through `/v1`. Each takes a topic of six partitions."""

import concurrent.futures
import contextlib
import http.client
import json
import statistics
import struct
import time
from collections.abc import Callable
from typing import Any

import confluent_kafka  # type: ignore[import-not-found]
from kafka_broker import PATIENCE, Broker, require
from kafka_clients import librdkafka, messages_of
from kafka_shares import commit, configure, share_consumer

PARTITIONS = 6
RECORDS = 600_000
VALUE = b"x" * 256
BATCH = 1000
LEASES = 100
BINARY = "application/vnd.narad.batch"
# The start of a binary list, and of each of its messages.
LIST_HEAD, PLACE = struct.Struct(">4sIqB"), struct.Struct(">IQqII")


def median_delay(send: Callable[[], object], receive: Callable[[], object]) -> float:
    """Returns the seconds from the start of `send` to the end of `receive`, which already waits."""

    def arrival() -> float:
        require(receive(), "the consumer gets the record")
        return time.perf_counter()

    delays = []
    with concurrent.futures.ThreadPoolExecutor(1) as consumer:
        for _ in range(300):
            arrived = consumer.submit(arrival)
            time.sleep(0.005)
            begun = time.perf_counter()
            send()
            delays.append(arrived.result() - begun)
    return statistics.median(delays)


class Kafka:
    """confluent-kafka, with its defaults unless the job needs other settings."""

    def __init__(self, broker: Broker, topic: str) -> None:
        self.broker, self.topic = broker, topic

    def producer(self, settings: dict[str, int]) -> Any:
        return confluent_kafka.Producer({**librdkafka(self.broker.target), "enable.idempotence": True, **settings})

    def consumer(self) -> Any:
        settings = {"group.id": "unused", "enable.auto.commit": False, "fetch.queue.backoff.ms": 10}
        consumer = confluent_kafka.Consumer({**librdkafka(self.broker.target), **settings})
        consumer.assign([confluent_kafka.TopicPartition(self.topic, partition, 0) for partition in range(PARTITIONS)])
        return consumer

    def produce(self) -> None:
        producer = self.producer({"batch.num.messages": BATCH, "linger.ms": 1000})
        for batch in range(RECORDS // BATCH):
            for _ in range(BATCH):
                producer.produce(self.topic, VALUE, partition=batch % PARTITIONS)
            require(producer.flush(PATIENCE) == 0, "the batch is answered")

    def fetch(self) -> None:
        with contextlib.closing(self.consumer()) as consumer:
            for _ in range(RECORDS // BATCH):
                require(len(messages_of(consumer.consume(BATCH, PATIENCE))) == BATCH, "all records come")

    def lease(self) -> None:
        configure(self.broker, "work", {"share.auto.offset.reset": "earliest"})
        with share_consumer(self.broker, "work", self.topic, {"max.poll.records": LEASES}) as consumer:
            left = RECORDS
            while left:
                # Each poll accepts the records of the one before.
                count = len(messages_of(consumer.poll(PATIENCE)))
                require(0 < count <= LEASES, f"a poll has 1 to {LEASES} records, not {count}")
                left -= count
            commit(consumer)

    def delay(self) -> float:
        producer = self.producer({"linger.ms": 0})

        def send() -> None:
            producer.produce(self.topic, VALUE, partition=0)
            producer.flush(PATIENCE)

        with contextlib.closing(self.consumer()) as consumer:
            return median_delay(send, lambda: consumer.poll(PATIENCE))


class V1:
    """Plain HTTP with binary batches, which cost the broker least."""

    def __init__(self, broker: Broker, topic: str) -> None:
        self.topic = topic
        self.connections = [http.client.HTTPConnection("127.0.0.1", broker.port, timeout=PATIENCE) for _ in range(2)]

    def call(self, route: str, body: bytes | None = None, headers: dict[str, str] | None = None) -> bytes:
        """Reads and writes use different connections, so that they can run at the same time."""
        connection = self.connections[body is None]
        connection.request("GET" if body is None else "POST", f"/v1/topics/{self.topic}/{route}", body, headers or {})
        response = connection.getresponse()
        answer = response.read()
        require(response.status in (200, 202), f"{route}: {response.status} {answer[:200]!r}")
        return answer

    def produce(self) -> None:
        body = struct.pack(">4sIq", b"NRB1", BATCH, -1) + (struct.pack(">BI", 0, len(VALUE)) + VALUE) * BATCH
        for _ in range(RECORDS // BATCH):
            self.call("produce/batch", body, {"Content-Type": BINARY})

    def fetch(self) -> None:
        for partition in range(PARTITIONS):
            offset = 0
            while offset < RECORDS // PARTITIONS:
                answer = self.call(f"consume?partition={partition}&offset={offset}&max={BATCH}&wait=5s", None, {"Accept": BINARY})
                _, count, offset, _ = LIST_HEAD.unpack_from(answer)
                require(count, "all records come")

    def lease(self) -> None:
        left = RECORDS
        while left:
            answer = self.call(f"consume?group=work&start=earliest&max={LEASES}&wait=5s", None, {"Accept": BINARY})
            handles, at = [], LIST_HEAD.size
            while at < len(answer):
                length = PLACE.unpack_from(answer, at)[-1]
                handles.append(answer[at + PLACE.size : at + PLACE.size + length].decode())
                # The content has its flags, the length of its payload, and the payload.
                at += PLACE.size + length + 1 + 4 + len(VALUE)
            acked = self.call("ack?group=work", json.dumps({"receipt_handles": handles}).encode())
            require(acked.count(b":204") == len(handles), "all acks are taken")
            left -= len(handles)

    def delay(self) -> float:
        offsets = iter(range(RECORDS))
        return median_delay(
            lambda: self.call("produce?partition=0", VALUE),
            lambda: self.call(f"consume?partition=0&offset={next(offsets)}&max=1&wait=5s"),
        )
