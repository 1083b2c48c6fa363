"""What can go wrong only with the handlers of one form."""

import asyncio
import sys
from collections.abc import AsyncIterator, Callable, Generator, Iterator

import pytest
from helpers import fill, is_settled

import narad


async def coroutine(_: narad.Message) -> None:
    pass


def generator(_: narad.Message) -> Iterator[None]:
    yield


async def async_generator(_: narad.Message) -> AsyncIterator[None]:
    yield


class Awaitable:
    def __init__(self, _: narad.Message) -> None:
        pass

    def __await__(self) -> Generator[None, None, None]:
        yield


@pytest.mark.parametrize("lazy", [coroutine, generator, async_generator, Awaitable])
def test_a_blocking_worker_acks_no_work_that_has_not_run(url: str, topic: str, lazy: Callable[[narad.Message], object]) -> None:
    def handle(message: narad.Message) -> object:
        worker.stop()
        return lazy(message)

    with narad.Client(url) as client:
        fill(client, topic, [1])
        worker = client.worker(topic, handle, concurrency=1)

        with pytest.raises(TypeError, match="needs an AsyncClient"):
            worker.run()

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


def test_an_exit_in_an_async_handler_is_a_retry(url: str, topic: str) -> None:
    async def main() -> None:
        async def handle(message: narad.Message) -> None:
            deliveries.append(message.deliveries)
            if message.deliveries == 1:
                sys.exit(1)
            worker.stop()

        async with narad.AsyncClient(url) as client:
            await client.producer(topic).send(1)
            worker = client.worker(topic, handle, concurrency=1, lease=3600, backoff=0)
            await worker.run()

    deliveries = list[int]()

    asyncio.run(main())

    assert deliveries == [1, 2]
