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

    def __await__(self) -> Generator[None]:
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


@pytest.mark.parametrize("end", ["stop", "cancel"])
def test_a_cancelled_handler_finishes_its_clean_up(url: str, topic: str, end: str, monkeypatch: pytest.MonkeyPatch) -> None:
    async def main() -> None:
        async def handle(_: narad.Message) -> None:
            try:
                worker.stop() if end == "stop" else run.cancel()
                await asyncio.Event().wait()
            finally:
                # Longer than the rest of the stop.
                await asyncio.sleep(0.3)
                steps.append(f"{(await client.topic(topic))['partition_stats'][0]['leased_messages']} leased")

        async with narad.AsyncClient(url) as client:
            await client.producer(topic).send(1)
            worker = client.worker(topic, handle, concurrency=1, lease=3600, grace=0)
            run = asyncio.create_task(worker.run())
            await asyncio.wait([run])
            steps.append("cancelled" if run.cancelled() else f"returned {run.result()}")

    monkeypatch.setattr("narad._pools.CLEAN_UP", 60)
    steps = list[str]()

    asyncio.run(main())

    assert steps == ["1 leased", "returned None" if end == "stop" else "cancelled"]


def test_a_clean_up_that_hangs_does_not_hold_up_the_stop(
    url: str, topic: str, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    async def main() -> None:
        async def handle(_: narad.Message) -> None:
            try:
                worker.stop()
                await asyncio.Event().wait()
            finally:
                await asyncio.Event().wait()

        async with narad.AsyncClient(url) as client, asyncio.timeout(60):
            await client.producer(topic).send(1)
            worker = client.worker(topic, handle, concurrency=1, grace=0)
            await worker.run()

    monkeypatch.setattr("narad._pools.CLEAN_UP", 0.01)

    asyncio.run(main())

    assert "1 cancelled handlers have not ended" in caplog.text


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
