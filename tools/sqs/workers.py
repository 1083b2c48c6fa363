"""The workers that `worker_bench.py` compares: `workers.py KIND ADDRESS QUEUE JOBS CONCURRENCY`.

Each parses JOBS messages or a few more, waits until the broker has their acks, and prints their number and the seconds.
"""

import asyncio
import itertools
import json
import sys
import threading
import time

kind, address, queue = sys.argv[1:4]
jobs, concurrency = map(int, sys.argv[4:])
done = itertools.count(1)


def with_boto3() -> float:
    import boto3  # type: ignore[import-not-found]
    import botocore.config  # type: ignore[import-not-found]

    config = botocore.config.Config(max_pool_connections=concurrency, parameter_validation=False)
    sqs = boto3.client("sqs", endpoint_url=address, config=config)
    url = sqs.get_queue_url(QueueName=queue)["QueueUrl"]

    def work() -> None:
        count = 0
        while count < jobs:
            entries = list[dict[str, str]]()
            for message in sqs.receive_message(QueueUrl=url, MaxNumberOfMessages=10, WaitTimeSeconds=1).get("Messages", []):
                json.loads(message["Body"])
                count = next(done)
                entries.append({"Id": str(len(entries)), "ReceiptHandle": message["ReceiptHandle"]})
            if entries:
                sqs.delete_message_batch(QueueUrl=url, Entries=entries)

    threads = [threading.Thread(target=work) for _ in range(concurrency)]
    begun = time.perf_counter()
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    return time.perf_counter() - begun


def blocking() -> float:
    import narad

    def handle(message: narad.Message) -> None:
        message.json()
        if next(done) == jobs:
            worker.stop()

    with narad.Client(address) as client:
        client.topic(queue)
        worker, begun = client.worker(queue, handle, concurrency=concurrency), time.perf_counter()
        worker.run()
        return time.perf_counter() - begun


async def with_asyncio() -> float:
    import narad

    async def handle(message: narad.Message) -> None:
        message.json()
        if next(done) == jobs:
            worker.stop()

    async with narad.AsyncClient(address) as client:
        await client.topic(queue)
        worker, begun = client.worker(queue, handle, concurrency=concurrency), time.perf_counter()
        await worker.run()
        return time.perf_counter() - begun


seconds = with_boto3() if kind == "boto3" else blocking() if kind == "blocking" else asyncio.run(with_asyncio())
print(next(done) - 1, seconds)
