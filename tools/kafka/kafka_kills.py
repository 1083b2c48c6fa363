"""An idempotent producer, two groups of three and a share consumer go through `kill -9` of the broker."""

import concurrent.futures
import contextlib
import dataclasses
import os
import random
import threading
import time
from collections.abc import Callable
from typing import Any

import confluent_kafka  # type: ignore[import-not-found]
from kafka_broker import PATIENCE, Broker, Failure, require
from kafka_clients import (
    Confluent,
    Confluent848,
    librdkafka,
    messages_of,
    while_waiting,
)
from kafka_shares import configure, share_consumer

TOPIC = "kills"
PARTITIONS = 6
# The clients come back at once, and do not log each lost connection.
EAGER = {"reconnect.backoff.ms": 20, "reconnect.backoff.max.ms": 200, "log_level": 0, "error_cb": lambda _: None}


@dataclasses.dataclass
class Progress:
    """The record with the number `n` goes to the partition `n % PARTITIONS`. So it must get the offset `n // PARTITIONS`."""

    sent: int = 0
    acknowledged: int = 0
    # The numbers that each group has read.
    read: dict[str, set[int]] = dataclasses.field(default_factory=lambda: {"classic": set(), "consumer": set(), "share": set()})
    stop_writing: threading.Event = dataclasses.field(default_factory=threading.Event)
    stop_reading: threading.Event = dataclasses.field(default_factory=threading.Event)


def number_of(message: Any) -> int:
    number = int(message.value())
    place = (message.offset(), message.partition())
    require(place == divmod(number, PARTITIONS), f"record {number} is stored once and in order: it has offset and partition {place}")
    return number


def write(broker: Broker, progress: Progress) -> None:
    def delivered(error: Any, message: Any) -> None:
        require(not error, f"the record is acknowledged: {error}")
        number_of(message)
        progress.acknowledged += 1

    producer = confluent_kafka.Producer({**librdkafka(broker.target), **EAGER, "enable.idempotence": True, "linger.ms": 0})
    # Each partition always has a batch on its way, so that a kill hits some between their commit and their answer.
    while not progress.stop_writing.wait(0.005):
        while progress.sent < progress.acknowledged + 2 * PARTITIONS:
            producer.produce(TOPIC, str(progress.sent), partition=progress.sent % PARTITIONS, on_delivery=delivered)
            progress.sent += 1
        producer.poll(0)
    require(producer.flush(PATIENCE) == 0, "all records are acknowledged")


def read(client: Confluent, progress: Progress) -> None:
    more = {"heartbeat.interval.ms": 300, "session.timeout.ms": 6000} if client.protocol == "classic" else {}
    with contextlib.closing(client.consumer(client.protocol, {**EAGER, **more, "auto.commit.interval.ms": 200})) as consumer:
        consumer.subscribe([TOPIC])
        while not progress.stop_reading.is_set():
            progress.read[client.protocol].update(map(number_of, messages_of(consumer.consume(500, 0.2))))


def share(broker: Broker, progress: Progress) -> None:
    with share_consumer(broker, "share", TOPIC, EAGER) as consumer:
        while not progress.stop_reading.is_set():
            progress.read["share"].update(map(number_of, messages_of(consumer.poll(0.2))))


def kills(broker: Broker, count: int) -> None:
    """No record is lost, stored twice or out of order while the broker is killed. NARAD_SEED repeats the pauses."""
    seed = os.environ.get("NARAD_SEED") or str(random.randrange(1 << 32))
    print(f"kafka: kills: NARAD_SEED={seed}", flush=True)
    pauses, progress = random.Random(seed), Progress()
    broker.create(TOPIC, partitions=PARTITIONS)
    configure(broker, "share", {"share.auto.offset.reset": "earliest"})

    with concurrent.futures.ThreadPoolExecutor(8) as pool:
        writer = pool.submit(write, broker, progress)
        members = [pool.submit(read, kind(broker.target), progress) for kind in (Confluent, Confluent848) for _ in range(3)]
        clients = [writer, *members, pool.submit(share, broker, progress)]

        def until(what: str, holds: Callable[[], bool]) -> None:
            try:
                for _ in while_waiting(what):
                    for client in concurrent.futures.wait(clients, 0.05).done:
                        client.result()
                    if holds():
                        return
            except Failure as failure:
                counts = {group: len(numbers) for group, numbers in progress.read.items()}
                raise Failure(f"{failure}; {progress.sent} sent, {progress.acknowledged} acknowledged, read {counts}") from failure

        def until_all_go_on() -> None:
            new = progress.sent
            until("each group reads a new record", lambda: all(new in numbers for numbers in progress.read.values()))

        try:
            for _ in range(count):
                until_all_go_on()
                time.sleep(pauses.uniform(0, 0.5))
                broker.end()
                broker.begin()
            until_all_go_on()
            progress.stop_writing.set()
            writer.result()
            until("each group has all records", lambda: all(len(numbers) == progress.sent for numbers in progress.read.values()))
        finally:
            progress.stop_writing.set()
            progress.stop_reading.set()

    with contextlib.closing(Confluent(broker.target).consumer("counter")) as consumer:
        ends = [consumer.get_watermark_offsets(confluent_kafka.TopicPartition(TOPIC, one), PATIENCE)[1] for one in range(PARTITIONS)]
    require(sum(ends) == progress.sent, f"the partitions end with the {progress.sent} records: {ends}")
    print(f"kafka: kills: {progress.sent} records through {count} kills", flush=True)
