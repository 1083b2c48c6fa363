"""The same jobs through Kafka's protocol and through `/v1`. Each takes a topic of six partitions."""

import contextlib
import http.client
import json
import struct
import time

import confluent_kafka  # type: ignore[import-not-found]
from kafka_broker import PATIENCE, Broker, Process, require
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
# The results of one turn, by what they say.
Figures = dict[str, float]


def processor_seconds(process: Process) -> float:
    # What `clock_getcpuclockid` returns on Linux.
    return time.clock_gettime((~process.child.pid << 3 | 2) if process.child else -1)


class Kafka:
    """confluent-kafka, with its defaults unless the job needs other settings."""

    def __init__(self, broker: Broker, topic: str) -> None:
        self.broker, self.topic = broker, topic

    def produce(self) -> None:
        settings = {"enable.idempotence": True, "batch.num.messages": BATCH, "linger.ms": 1000}
        producer = confluent_kafka.Producer({**librdkafka(self.broker.target), **settings})
        for batch in range(RECORDS // BATCH):
            for _ in range(BATCH):
                producer.produce(self.topic, VALUE, partition=batch % PARTITIONS)
            require(producer.flush(PATIENCE) == 0, "the batch is answered")

    def fetch(self) -> None:
        settings = {"group.id": "unused", "enable.auto.commit": False, "fetch.queue.backoff.ms": 10}
        with contextlib.closing(confluent_kafka.Consumer({**librdkafka(self.broker.target), **settings})) as consumer:
            consumer.assign([confluent_kafka.TopicPartition(self.topic, partition, 0) for partition in range(PARTITIONS)])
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


class V1:
    """Plain HTTP with binary batches, which cost the broker least."""

    def __init__(self, broker: Broker, topic: str) -> None:
        self.topic = topic
        self.connection = http.client.HTTPConnection("127.0.0.1", broker.port, timeout=PATIENCE)

    def call(self, route: str, body: bytes | None = None, headers: dict[str, str] | None = None) -> bytes:
        self.connection.request("GET" if body is None else "POST", f"/v1/topics/{self.topic}/{route}", body, headers or {})
        response = self.connection.getresponse()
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
