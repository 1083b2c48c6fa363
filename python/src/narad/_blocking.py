"""The blocking form. It has no logic of its own: it runs that of the async form on a thread."""

import atexit
import concurrent.futures
import contextlib
import datetime
import functools
import os
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Any, Self

from . import _exit, _operations, _signals, _threads, _topics, _trace
from ._batcher import Batcher, Batchers
from ._http import Http
from ._loop import LoopThread
from ._message import Message, Stored
from ._new_message import write_message
from ._pools import Threads
from ._replay import Replay
from ._sent import Sent
from ._work import Options, Start, Work


class Producer:
    """Sends messages to one topic, in batches. Get one from `Client.producer`. Threads may share it."""

    def __init__(self, batcher: Batcher, thread: LoopThread) -> None:
        self._batcher, self._thread = batcher, thread
        self._loop = thread.loop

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
    ) -> concurrent.futures.Future[Stored]:
        """Puts a message into the buffer, and waits only while that is full.

        `bytes` are sent as they are, a `str` as UTF-8, and any other payload as JSON. `None` needs `tombstone`, which deletes `key`.
        Consumers get the message after `delay` seconds, or at `deliver_at`.
        The future has the partition and the offset once the message is on the broker's disk. Otherwise it has a `NaradError`.
        """
        headers = _trace.with_current(headers)
        written = write_message(payload, key, headers, delay, deliver_at, partition, tombstone)
        sent = Sent(written, _trace.parent_of(headers) if headers else None, self._thread)
        while not self._batcher.offer(sent, len(written), self._loop):
            self._thread.run(self._batcher.room)
        return sent

    def flush(self) -> None:
        """Waits for the outcome of all messages so far, and for their callbacks. Raises the first error since the last flush."""
        try:
            self._thread.run(self._batcher.flush)
        except Exception:
            self._thread.callbacks.wait()
            raise
        self._thread.callbacks.wait()

    def close(self) -> None:
        """Flushes, and takes no more messages."""
        if not self._thread.is_closed:
            try:
                self._thread.run_until_quiet(self._batcher.drain)
            finally:
                self._batcher.is_closed = True
            self.flush()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


class Worker:
    """Calls a handler for each message of a topic, on several threads. Get one from `Client.worker`."""

    def __init__(self, work: Work, handler: Callable[[list[Message]], object], thread: LoopThread) -> None:
        self._work, self._thread = work, thread
        self._handler = handler

    def run(self, *, signals: bool = True) -> None:
        """Works until `stop`, or with `signals` until SIGINT or SIGTERM. A worker runs only once.

        It waits for a broker that is away. It raises `Refused` for what no retry mends, such as a wrong token or a missing topic.
        """
        make_pool = functools.partial(Threads, self._handler, self._work.concurrency, _threads.handover())
        # The start of the thread can install a handler of SIGTERM, which must come back after the run.
        self._thread.loop()
        with _signals.calling(self._work.on_signal) if signals else contextlib.nullcontext():
            self._thread.run(lambda: self._work.run(make_pool))

    def stop(self) -> None:
        """Begins a clean stop, and returns at once. Any thread and any handler may call it."""
        self._work.stop()


class Client:
    """The connections to a broker. Threads may share it, and forked processes inherit it. Close it, or use it in a `with`.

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
        self._thread = LoopThread(timeout)
        self._batchers = Batchers(self._http)
        atexit.register(self.close)
        _exit.finishers[self._finish] = None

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

    def append(self, topic: str, messages: Sequence[object], *, partition: int, expected_offset: int) -> int:
        """Stores up to 1,000 messages from `expected_offset` on, and returns the next offset. Otherwise it raises `WrongOffset`.

        A message is a payload as for `Producer.send`, or a `Message` with its key and headers. The broker stores all or none.
        After `OutcomeUnknown`, replay from the expected offset to see whose messages are there.
        """
        return self._thread.run(lambda: _operations.append(self._http, topic, messages, partition, expected_offset))

    def seek(
        self, topic: str, to: Start | int, *, group: str | None = None, partition: int | None = None, dry_run: bool = False
    ) -> dict[str, Any]:
        """Moves a group to `"earliest"`, `"latest"`, a time, or an offset of one `partition`. Returns the answer of the HTTP API."""
        return self._thread.run(lambda: _operations.seek(self._http, topic, to, group, partition, dry_run))

    def purge(self, topic: str, *, dry_run: bool = False) -> int:
        """Deletes all messages of a topic, and returns their number. `dry_run` only counts."""
        return self._thread.run(lambda: _operations.purge(self._http, topic, dry_run))

    def redrive(self, topic: str, *, to: str | None = None, group: str | None = None, reason: str | None = None) -> int:
        """Moves the dead letters that `topic` has now back to where they died, or to the topic `to`. Returns their number.

        `group` chooses those that died in a group, where "" is the default one. `reason` chooses those whose reason contains it.
        After an error, some may have moved. The number is too low if an answer was lost.
        """
        return self._thread.run(lambda: _operations.redrive(self._http, topic, to, group, reason))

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
        return Worker(Work(self._http, topic, options), lambda messages: handler(messages[0]), self._thread)

    def batch_worker(
        self,
        topic: str,
        handler: Callable[[list[Message]], object],
        *,
        size: int = 100,
        group: str | None = None,
        start: Start | None = None,
        concurrency: int = 1,
        lease: float | None = None,
        backoff: float = 1,
        max_backoff: float = 300,
        grace: float = 25,
    ) -> Worker:
        """Like `worker`, but the handler gets a list of the messages that are ready, from 1 to `size`, at most 100.

        Its outcome counts for all of them. A message that comes again is alone in its list, so that a bad one fails alone.
        For the same reason, `Reject` moves only a message that is alone, and lets those of a longer list come again.
        """
        options = Options(group, start, concurrency, lease, backoff, max_backoff, grace, size)
        return Worker(Work(self._http, topic, options), handler, self._thread)

    def replay(
        self,
        topic: str,
        *,
        partition: int | None = None,
        offset: int | None = None,
        since: datetime.datetime | None = None,
        follow: bool = False,
    ) -> Iterator[Message]:
        """Reads the messages that a topic has now, one partition after the other, and takes no lease.

        It begins at the oldest message, at the time `since`, or at the `offset` of one `partition`. With `follow`, it waits for more.
        At an open transaction of Kafka, it waits until that is committed or aborted.
        It raises `MessagesMissing` at offsets that are deleted or damaged, but not at those that compaction has removed.
        After that, and after `Unavailable`, the same iterator can go on.
        """
        replay = Replay(self._http, topic, partition, offset, since, follow)

        def next_message() -> Message:
            if not replay.fetched:
                self._thread.run(replay.fetch)
            return replay.take(StopIteration)

        return iter(next_message, None)

    def close(self) -> None:
        """Closes its producers, which can raise their errors, and then its connections. Stop its workers first."""
        self._thread.check_may_wait()
        atexit.unregister(self.close)
        try:
            self._finish()
            if self._thread.is_running():
                self._thread.run(self._batchers.close)
        finally:
            _exit.finishers.pop(self._finish, None)
            self._batchers.refuse_more()
            self._thread.close()

    def _finish(self) -> bool:
        """Sends all messages, and takes no more. Returns false if one has failed, and the program does not know it."""
        self._thread.run_until_quiet(self._batchers.drain)
        self._batchers.refuse_more()
        self._thread.run_until_quiet(self._batchers.drain)
        return not self._batchers.has_unseen_failure()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()
