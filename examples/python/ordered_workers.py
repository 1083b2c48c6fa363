"""Ordered work with asyncio: several handlers run at once, and still get the events of each account one by one, in order."""

import asyncio
import os
import random

import narad

handled: dict[str, list[int]] = {"ann": [], "bob": [], "eve": []}


async def main() -> None:
    async def book(event: narad.Message) -> None:
        await asyncio.sleep(random.random() / 100)  # Without the order, a slow handler would be overtaken.
        if random.random() < 0.1:
            raise narad.Retry(after=0)  # The later events of this account wait.
        handled[event.json()["account"]].append(event.json()["number"])
        if all(len(numbers) == 20 for numbers in handled.values()):
            worker.stop()

    async with narad.AsyncClient(os.environ.get("NARAD_URL", "http://127.0.0.1:7942")) as client:
        await client.ensure_topic("accounts", ordered=True)
        async with client.producer("accounts") as producer:
            for number in range(20):
                for account in handled:
                    await producer.send({"account": account, "number": number}, key=account)
        worker = client.worker("accounts", book, concurrency=6)
        await worker.run()


asyncio.run(main())
for name, booked in handled.items():
    assert booked == list(range(20)), (name, booked)
    print(f"{name}: {len(booked)} events in order")
