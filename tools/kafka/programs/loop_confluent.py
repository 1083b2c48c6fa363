"""Consumes, transforms and produces with confluent-kafka. `once_run.py` says what such a program does."""

import pathlib
import signal
import sys
import time
from typing import Any

from confluent_kafka import Consumer, KafkaException, Producer, TopicPartition  # type: ignore[import-not-found]

JOB, ADDRESSES, NAME = sys.argv[1:]
COMMON = {"bootstrap.servers": ADDRESSES, "reconnect.backoff.max.ms": 500}
READER = {**COMMON, "group.id": NAME, "enable.auto.commit": False, "auto.offset.reset": "earliest"}


def poll(consumer: Any) -> list[Any]:
    messages = list(consumer.consume(500, 0.1))
    for message in messages:
        if message.error():
            raise KafkaException(message.error())
    return messages


def loop() -> None:
    # By default, it drops all brokers when none answers. See below for what follows.
    producer = Producer({**COMMON, "transactional.id": NAME, "metadata.recovery.strategy": "none"})
    producer.init_transactions()
    consumer = Consumer({**READER, "group.instance.id": NAME})
    consumer.subscribe(["words"])

    def begin(records: list[tuple[int, bytes]], offsets: dict[int, int]) -> None:
        producer.begin_transaction()
        for partition, value in records:
            producer.produce(NAME, value, partition=partition)
        positions = [TopicPartition("words", *one) for one in offsets.items()]
        # Once librdkafka 2.16 has dropped the broker that coordinated the group, this call hangs, also with a timeout.
        signal.alarm(15)
        producer.send_offsets_to_transaction(positions, consumer.consumer_group_metadata())
        signal.alarm(0)
        producer.flush()

    while True:
        if messages := poll(consumer):
            begin([(one.partition(), one.value().upper()) for one in messages], {one.partition(): one.offset() + 1 for one in messages})
            while pathlib.Path("hold").exists():
                pathlib.Path("holding").touch()
                time.sleep(0.05)
            producer.commit_transaction()
            begin([(partition, b"aborted") for partition in (0, 2, 4)], {0: 0})
            producer.abort_transaction()


def read() -> None:
    consumer = Consumer(READER)
    partitions = [TopicPartition(NAME, partition, 0) for partition in range(6)]
    ends = [consumer.get_watermark_offsets(one)[1] for one in partitions]
    consumer.assign(partitions)
    while [one.offset for one in consumer.position(partitions)] != ends:
        for message in poll(consumer):
            print("read", message.partition(), message.offset(), message.value().decode())


{"loop": loop, "read": read}[JOB]()
