"""The form for asyncio. Each name behaves as that of the blocking form, which has the details."""

import asyncio
import contextlib
import datetime
import functools
import os
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence
from typing import Any, Self

from . import _operations, _signals, _topics, _trace
from ._batcher import Batcher, Batchers
from ._http import Http
from ._message import Message, Stored
from ._new_message import write_message
from ._pools import Tasks
from ._replay import Replay
from ._sent import AsyncSent, Awaited
from ._work import Options, Start, Work


class AsyncProducer:
    """Sends messages to one topic, in batches. Get one from `AsyncClient.producer`. Tasks may share it."""

    def __init__(self, batcher: Batcher) -> None:
        self._batcher = batcher

    async def send(
        self,
        payload: object,
        *,
        key: str | bytes | None = None,
        headers: Mapping[str, str | bytes] | None = None,
        delay: float | None = None,
        deliver_at: datetime.datetime | None = None,
        partition: int | None = None,
        tombstone: bool = False,
    ) -> asyncio.Future[Stored]:
        """Puts a message into the buffer, as `Producer.send` does. Await the returned future to know that it is stored.

        Cancelling that future does not take the message back.
        """
        headers = _trace.with_current(headers)
        written = write_message(payload, key, headers, delay, deliver_at, partition, tombstone)
        entry = Awaited(written, _trace.parent_of(headers) if headers else None, AsyncSent())
        while not self._batcher.offer(entry, len(written), asyncio.get_running_loop):
            await self._batcher.room()
        return entry.future

    async def flush(self) -> None:
        """Waits for the outcome of all messages so far. Raises the first error since the last flush, if there was one."""
        await self._batcher.flush()

    async def close(self) -> None:
        """Flushes, and takes no more messages."""
        await self._batcher.close()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()


class AsyncWorker:
    """Calls a handler for each message of a topic, each in a task. Get one from `AsyncClient.worker`."""

    def __init__(self, work: Work, handler: Callable[[list[Message]], Awaitable[object]]) -> None:
        self._work = work
        self._handler = handler

    async def run(self, *, signals: bool = True) -> None:
        """Works as `Worker.run` does. Cancelling it cancels the handlers, and their messages come again when the leases end."""
        with _signals.calling(self._work.on_signal) if signals else contextlib.nullcontext():
            await self._work.run(functools.partial(Tasks, self._handler, self._work.concurrency))

    def stop(self) -> None:
        """Begins a clean stop, and returns at once. Any thread and any handler may call it."""
        self._work.stop()


class AsyncClient:
    """The connections to a broker, for one event loop. It takes the arguments of `Client`. Close it, or use it in an `async with`."""

    def __init__(
        self,
        url: str,
        *,
        token: str | None = None,
        user: str | None = None,
        password: str | None = None,
        ca_file: str | os.PathLike[str] | None = None,
        client_cert: str | os.PathLike[str] | None = None,
        timeout: float = 120,
    ) -> None:
        self._http = Http(url, token, user, password, ca_file, client_cert, timeout)
        self._batchers = Batchers(self._http)

    async def create_topic(self, name: str, **settings: Any) -> dict[str, Any]:
        """Creates a topic with settings of the HTTP API, and returns it. Raises `Refused` if it exists."""
        return await _topics.create(self._http, name, settings)

    async def ensure_topic(self, name: str, **settings: Any) -> dict[str, Any]:
        """Like `create_topic`, but returns an existing topic as it is, whatever its settings."""
        return await _topics.ensure(self._http, name, settings)

    async def topic(self, name: str) -> dict[str, Any]:
        """Returns the settings of a topic, and its `partition_stats`."""
        return await _topics.get(self._http, name)

    async def topics(self) -> list[dict[str, Any]]:
        """Returns all topics that the user can see, sorted by name."""
        return await _topics.every(self._http)

    async def change_topic(self, name: str, **settings: Any) -> dict[str, Any]:
        """Changes the given settings, and returns the topic."""
        return await _topics.change(self._http, name, settings)

    async def delete_topic(self, name: str) -> None:
        """Deletes a topic with all its messages."""
        await _topics.delete(self._http, name)

    async def append(self, topic: str, messages: Sequence[object], *, partition: int, expected_offset: int) -> int:
        """Stores all messages from `expected_offset` on, or none, as `Client.append` does."""
        return await _operations.append(self._http, topic, messages, partition, expected_offset)

    async def seek(
        self, topic: str, to: Start | int, *, group: str | None = None, partition: int | None = None, dry_run: bool = False
    ) -> dict[str, Any]:
        """Moves a group, as `Client.seek` does."""
        return await _operations.seek(self._http, topic, to, group, partition, dry_run)

    async def purge(self, topic: str, *, dry_run: bool = False) -> int:
        """Deletes all messages of a topic, and returns their number. `dry_run` only counts."""
        return await _operations.purge(self._http, topic, dry_run)

    async def redrive(self, topic: str, *, to: str | None = None, group: str | None = None, reason: str | None = None) -> int:
        """Moves dead letters back, as `Client.redrive` does."""
        return await _operations.redrive(self._http, topic, to, group, reason)

    def producer(self, topic: str, *, buffer_bytes: int = 8 << 20) -> AsyncProducer:
        """Returns a producer that holds about `buffer_bytes` of messages that wait for the broker."""
        return AsyncProducer(self._batchers.add(topic, buffer_bytes))

    def worker(
        self,
        topic: str,
        handler: Callable[[Message], Awaitable[object]],
        *,
        group: str | None = None,
        start: Start | None = None,
        concurrency: int = 16,
        lease: float | None = None,
        backoff: float = 1,
        max_backoff: float = 300,
        grace: float = 25,
    ) -> AsyncWorker:
        """Returns a worker, as `Client.worker` does. A handler that blocks the event loop keeps it from renewing leases."""
        options = Options(group, start, concurrency, lease, backoff, max_backoff, grace)
        return AsyncWorker(Work(self._http, topic, options), lambda messages: handler(messages[0]))

    def batch_worker(
        self,
        topic: str,
        handler: Callable[[list[Message]], Awaitable[object]],
        *,
        size: int = 100,
        group: str | None = None,
        start: Start | None = None,
        concurrency: int = 1,
        lease: float | None = None,
        backoff: float = 1,
        max_backoff: float = 300,
        grace: float = 25,
    ) -> AsyncWorker:
        """Returns a worker whose handler gets lists, as `Client.batch_worker` does."""
        options = Options(group, start, concurrency, lease, backoff, max_backoff, grace, size)
        return AsyncWorker(Work(self._http, topic, options), handler)

    def replay(
        self,
        topic: str,
        *,
        partition: int | None = None,
        offset: int | None = None,
        since: datetime.datetime | None = None,
        follow: bool = False,
    ) -> AsyncIterator[Message]:
        """Reads the messages that a topic has now, as `Client.replay` does."""
        return Replay(self._http, topic, partition, offset, since, follow)

    async def close(self) -> None:
        """Closes its producers, which can raise their errors, and then its connections. Stop its workers first."""
        await self._batchers.close()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()
