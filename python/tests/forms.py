"""Lets each test run against both forms: `as_blocking` gives an `AsyncClient` the face of a `Client`."""

import asyncio
import concurrent.futures
import contextlib
import contextvars
import inspect
import threading
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from typing import Any, cast

import narad

LOOP = asyncio.new_event_loop()
LOOP.set_default_executor(concurrent.futures.ThreadPoolExecutor(64))
threading.Thread(target=LOOP.run_forever, daemon=True).start()


def start(work: Awaitable[Any]) -> concurrent.futures.Future[Any]:
    """Awaits `work` on the loop, in the caller's context."""

    async def wait() -> Any:
        return await work

    return contextvars.copy_context().run(asyncio.run_coroutine_threadsafe, wait(), LOOP)


def items(iterator: AsyncIterator[Any]) -> Iterator[Any]:
    return iter(lambda: start(anext(iterator, None)).result(), None)


class Awaiting:
    """Waits for what the methods of `inner` return."""

    def __init__(self, inner: object) -> None:
        self.inner = inner

    def __getattr__(self, name: str) -> Callable[..., Any]:
        def call(*arguments: Any, **options: Any) -> Any:
            if name in ("worker", "batch_worker"):
                topic, handler = arguments
                arguments = (topic, lambda message: asyncio.to_thread(handler, message))
            result = getattr(self.inner, name)(*arguments, **options)
            if inspect.iscoroutine(result):
                result = start(result).result()
            if isinstance(result, asyncio.Future):
                return start(result)
            if isinstance(result, AsyncIterator):
                return items(result)
            return Awaiting(result) if isinstance(result, narad.AsyncProducer | narad.AsyncWorker) else result

        return call


def as_blocking(client: narad.AsyncClient) -> narad.Client:
    return cast(narad.Client, Awaiting(client))


@contextlib.contextmanager
def running(worker: narad.Worker) -> Iterator[concurrent.futures.Future[None]]:
    """Runs a worker during the block, and then stops it. Gives the outcome of `run`."""
    with concurrent.futures.ThreadPoolExecutor(1) as thread:
        ended = thread.submit(worker.run)
        try:
            yield ended
        finally:
            worker.stop()
        ended.result(60)
