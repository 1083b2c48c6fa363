"""The blocking form. It has no logic of its own: it runs that of the async form on a thread."""

import atexit
import concurrent.futures
import contextlib
import datetime
import functools
import os
from collections.abc import Callable, Iterator, Mapping
from typing import Any, Self

from . import _signals, _topics, _trace
from ._batcher import Batcher, Batchers
from ._http import Http
from ._loop import LoopThread
from ._message import Message
from ._new_message import write_message
from ._pools import Threads
from ._replay import Replay
from ._work import Options, Start, Work


class Producer:
    """Sends messages to one topic, in batches. Get one from `Client.producer`. Threads may share it."""

    def __init__(self, batcher: Batcher, thread: LoopThread) -> None:
        self._batcher, self._thread = batcher, thread

    def send(
        self,
        payload: object,
        *,
        key: str | bytes | None = None,
        headers: Mapping[str, str | bytes] | None = None,
        delay: float | None = None,
        deliver_at: datetime.datetime | None = None,
        partition: int | None = None,
        tombstone: bool = False,
    ) -> concurrent.futures.Future[None]:
        """Puts a message into the buffer, and waits only while that is full.

        `bytes` are sent as they are, a `str` as UTF-8, and any other payload as JSON. `None` needs `tombstone`, which deletes `key`.
        Consumers get the message after `delay` seconds, or at `deliver_at`.
        The future is done when the message is on the broker's disk. Otherwise it has a `NaradError`.
        """
        written = write_message(payload, key, _trace.with_current(headers), delay, deliver_at, partition, tombstone)
        outcome = concurrent.futures.Future[None]()
        # A message in the buffer cannot be cancelled.
        outcome.set_running_or_notify_cancel()
        while not self._batcher.offer(written, outcome, self._thread.loop()):
            self._thread.run(self._batcher.room)
        return outcome

    def flush(self) -> None:
        """Waits for the outcome of all messages so far. Raises the first error since the last flush, if there was one."""
        self._thread.run(self._batcher.flush)

    def close(self) -> None:
        """Flushes, and takes no more messages."""
        if not self._thread.is_closed:
            self._thread.run(self._batcher.close)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


class Worker:
    """Calls a handler for each message of a topic, on several threads. Get one from `Client.worker`."""

    def __init__(self, work: Work, thread: LoopThread) -> None:
        self._work, self._thread = work, thread

    def run(self, *, signals: bool = True) -> None:
        """Works until `stop`, or with `signals` until SIGINT or SIGTERM. A worker runs only once.

        It waits for a broker that is away. It raises `Refused` for what no retry mends, such as a wrong token or a missing topic.
        """
        with _signals.calling(self._work.on_signal) if signals else contextlib.nullcontext():
            self._thread.run(self._work.run)

    def stop(self) -> None:
        """Begins a clean stop, and returns at once. Any thread and any handler may call it."""
        self._work.stop()


class Client:
    """The connections to a broker. Threads may share it. Close it, or use it in a `with`.

    Log in with `token`, or with `user` and `password`. For `https://`, `ca_file` replaces the authorities of the system, and
    `client_cert` is a file with a certificate and its key, both PEM.
    While the broker is away or busy, a request is repeated for `timeout` seconds, at most 480. A worker waits for ever.
    """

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
        self._thread = LoopThread()
        self._batchers = Batchers(self._http)
        atexit.register(self.close)

    def create_topic(self, name: str, **settings: Any) -> dict[str, Any]:
        """Creates a topic with settings of the HTTP API, and returns it. Raises `Refused` if it exists."""
        return self._thread.run(lambda: _topics.create(self._http, name, settings))

    def ensure_topic(self, name: str, **settings: Any) -> dict[str, Any]:
        """Like `create_topic`, but returns an existing topic as it is, whatever its settings."""
        return self._thread.run(lambda: _topics.ensure(self._http, name, settings))

    def topic(self, name: str) -> dict[str, Any]:
        """Returns the settings of a topic, and its `partition_stats`."""
        return self._thread.run(lambda: _topics.get(self._http, name))

    def topics(self) -> list[dict[str, Any]]:
        """Returns all topics that the user can see, sorted by name."""
        return self._thread.run(lambda: _topics.every(self._http))

    def change_topic(self, name: str, **settings: Any) -> dict[str, Any]:
        """Changes the given settings, and returns the topic."""
        return self._thread.run(lambda: _topics.change(self._http, name, settings))

    def delete_topic(self, name: str) -> None:
        """Deletes a topic with all its messages."""
        self._thread.run(lambda: _topics.delete(self._http, name))

    def producer(self, topic: str, *, buffer_bytes: int = 8 << 20) -> Producer:
        """Returns a producer that holds about `buffer_bytes` of messages that wait for the broker."""
        return Producer(self._batchers.add(topic, buffer_bytes), self._thread)

    def worker(
        self,
        topic: str,
        handler: Callable[[Message], object],
        *,
        group: str | None = None,
        start: Start | None = None,
        concurrency: int = 16,
        lease: float | None = None,
        backoff: float = 1,
        max_backoff: float = 300,
        grace: float = 25,
    ) -> Worker:
        """Returns a worker that runs up to `concurrency` handlers at once. Times are in seconds.

        A message is acked when its handler returns. After an exception it comes again: first after `backoff`, and then after twice
        the last pause, up to `max_backoff`. A handler can also raise `Retry` or `Reject`.
        A new `group` begins at `start`. `lease` replaces the topic's visibility timeout. A stop waits for handlers for `grace`.
        """
        options = Options(group, start, concurrency, lease, backoff, max_backoff, grace)
        return Worker(Work(self._http, topic, options, functools.partial(Threads, handler, concurrency)), self._thread)

    def replay(
        self, topic: str, *, partition: int | None = None, offset: int | None = None, since: datetime.datetime | None = None
    ) -> Iterator[Message]:
        """Reads the messages that a topic has now, one partition after the other, and takes no lease.

        It begins at the oldest message, at the time `since`, or at the `offset` of one `partition`.
        It raises `MessagesMissing` at offsets that are deleted or damaged, but not at those that compaction has removed.
        After that, and after `Unavailable`, the same iterator can go on.
        """
        replay = Replay(self._http, topic, partition, offset, since)

        def next_message() -> Message:
            if not replay.fetched:
                self._thread.run(replay.fetch)
            return replay.take(StopIteration)

        return iter(next_message, None)

    def close(self) -> None:
        """Closes its producers, which can raise their errors, and then its connections. Stop its workers first."""
        atexit.unregister(self.close)
        try:
            if self._thread.is_running():
                self._thread.run(self._batchers.close)
        finally:
            self._thread.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()
