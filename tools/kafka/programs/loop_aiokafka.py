"""Consumes, transforms and produces with aiokafka. `once_run.py` says what such a program does."""

import asyncio
import pathlib
import sys
from typing import Any

import aiokafka  # type: ignore[import-not-found]

JOB, ADDRESSES, NAME = sys.argv[1:]
READER = {"bootstrap_servers": ADDRESSES, "isolation_level": "read_committed", "auto_offset_reset": "earliest", "enable_auto_commit": False}


async def poll(consumer: Any) -> list[Any]:
    return [one for batch in (await consumer.getmany(timeout_ms=100)).values() for one in batch]


async def loop() -> None:
    producer = aiokafka.AIOKafkaProducer(bootstrap_servers=ADDRESSES, transactional_id=NAME)
    await producer.start()
    # aiokafka cannot wait for pending offsets. So it asks only after the producer's start, and joins no group that could rebalance.
    consumer = aiokafka.AIOKafkaConsumer(**READER, group_id=NAME)
    await consumer.start()
    consumer.assign([aiokafka.TopicPartition("words", partition) for partition in range(6)])

    async def begin(records: list[tuple[int, bytes]], offsets: dict[int, int]) -> None:
        await producer.begin_transaction()
        sent = [await producer.send(NAME, value, partition=partition) for partition, value in records]
        positions = {aiokafka.TopicPartition("words", partition): offset for partition, offset in offsets.items()}
        await producer.send_offsets_to_transaction(positions, NAME)
        await asyncio.gather(*sent)

    while True:
        if messages := await poll(consumer):
            await begin([(one.partition, one.value.upper()) for one in messages], {one.partition: one.offset + 1 for one in messages})
            while pathlib.Path("hold").exists():
                pathlib.Path("holding").touch()
                await asyncio.sleep(0.05)
            await producer.commit_transaction()
            await begin([(partition, b"aborted") for partition in (0, 2, 4)], {0: 0})
            await producer.abort_transaction()


async def read() -> None:
    partitions = [aiokafka.TopicPartition(NAME, partition) for partition in range(6)]
    async with aiokafka.AIOKafkaConsumer(**READER) as consumer:
        consumer.assign(partitions)
        ends = await consumer.end_offsets(partitions)
        while {one: await consumer.position(one) for one in partitions} != ends:
            for message in await poll(consumer):
                print("read", message.partition, message.offset, message.value.decode())


asyncio.run({"loop": loop, "read": read}[JOB]())
