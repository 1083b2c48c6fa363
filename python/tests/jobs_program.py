"""The program that the suite of behaviours runs (tools/neighbours/behaviours.py). Its first argument is `blocking` or `async`.

The other arguments are those of the example `jobs` of the Rust client:

    produce URL TOPIC COUNT LONG_EVERY LONG_MS   sends {"id":N,"ms":M} with the key k(N % 100), and sleeps PACE_MS after each 100
    work URL TOPIC CONCURRENCY FILE              sleeps `ms`, and appends `ID DELIVERIES` to FILE. A job can have `fail` or `reject`
    replay URL TOPIC                             prints each payload

It reads NARAD_TOKEN, NARAD_CA and PACE_MS from the environment.
"""

import asyncio
import os
import sys
import time
from collections.abc import Iterator

import narad

form, command, url, topic, *arguments = sys.argv[1:]
token, ca_file = os.environ.get("NARAD_TOKEN"), os.environ.get("NARAD_CA")
pace = int(os.environ.get("PACE_MS", "0")) / 1000


def jobs() -> Iterator[dict[str, int]]:
    count, long_every, long_ms = map(int, arguments)
    return ({"id": number, "ms": 0 if number % long_every else long_ms} for number in range(count))


def finish(message: narad.Message) -> None:
    job = message.json()
    if job.get("reject"):
        raise narad.Reject("the job asks for it")
    if message.deliveries <= job.get("fail", 0):
        raise RuntimeError("the job asks for it")
    with open(arguments[1], "ab", buffering=0) as file:
        file.write(f"{job['id']} {message.deliveries}\n".encode())


def blocking() -> None:
    def handle(message: narad.Message) -> None:
        time.sleep(message.json()["ms"] / 1000)
        finish(message)

    with narad.Client(url, token=token, ca_file=ca_file) as client:
        if command == "produce":
            producer = client.producer(topic)
            for job in jobs():
                producer.send(job, key=f"k{job['id'] % 100}")
                if job["id"] % 100 == 99:
                    time.sleep(pace)
        elif command == "work":
            client.worker(topic, handle, concurrency=int(arguments[0])).run()
        else:
            for message in client.replay(topic):
                print(message.payload.decode())


async def with_asyncio() -> None:
    async def handle(message: narad.Message) -> None:
        await asyncio.sleep(message.json()["ms"] / 1000)
        finish(message)

    async with narad.AsyncClient(url, token=token, ca_file=ca_file) as client:
        if command == "produce":
            producer = client.producer(topic)
            for job in jobs():
                await producer.send(job, key=f"k{job['id'] % 100}")
                if job["id"] % 100 == 99:
                    await asyncio.sleep(pace)
        elif command == "work":
            await client.worker(topic, handle, concurrency=int(arguments[0])).run()
        else:
            async for message in client.replay(topic):
                print(message.payload.decode())


if form == "blocking":
    blocking()
else:
    asyncio.run(with_asyncio())
