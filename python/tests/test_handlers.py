"""What can go wrong only with the handlers of one form."""

import asyncio
import sys

import pytest
from helpers import fill, is_settled

import narad


def test_a_blocking_worker_refuses_a_coroutine_and_acks_nothing(url: str, topic: str) -> None:
    async def handle(_: narad.Message) -> None:
        pass

    with narad.Client(url) as client:
        fill(client, topic, [1])

        with pytest.raises(TypeError, match="needs an AsyncClient"):
            client.worker(topic, handle, concurrency=1).run()

        assert not is_settled(client, topic)


def test_an_async_worker_refuses_a_plain_function(url: str, topic: str) -> None:
    async def main() -> None:
        async with narad.AsyncClient(url) as client:
            await client.producer(topic).send(1)
            await client.worker(topic, id, concurrency=1).run()  # type: ignore[arg-type]

    with pytest.raises(TypeError, match="needs a Client"):
        asyncio.run(main())


def test_an_exit_in_a_handler_is_a_retry(url: str, topic: str) -> None:
    def handle(message: narad.Message) -> None:
        if message.deliveries == 1:
            sys.exit(1)
        worker.stop()

    with narad.Client(url) as client:
        fill(client, topic, [1])
        worker = client.worker(topic, handle, concurrency=1, lease=3600, backoff=0)

        worker.run()

        assert is_settled(client, topic)


def test_a_cancelled_handler_is_a_retry_and_the_grace_cancels_a_slow_one(url: str, topic: str) -> None:
    async def main() -> None:
        async def handle(message: narad.Message) -> None:
            if message.deliveries == 1:
                raise asyncio.CancelledError
            worker.stop()
            try:
                await asyncio.Event().wait()
            finally:
                cancelled.append(message.deliveries)

        async with narad.AsyncClient(url) as client:
            await client.producer(topic).send(1)
            worker = client.worker(topic, handle, concurrency=1, lease=3600, backoff=0, grace=0.01)
            await worker.run()
            assert cancelled == [2]

    cancelled = list[int]()
    asyncio.run(main())
