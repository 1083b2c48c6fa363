"""The producer of both forms: a bounded buffer, and a task that sends it in batches.

One batch is in flight at a time, and it is repeated unchanged. So the order holds, and the idempotency key covers it.
"""

import asyncio
import collections
import concurrent.futures
import contextlib
import contextvars
import itertools
import re
import threading
import weakref
from collections.abc import Callable
from typing import NamedTuple

from ._binary import write_batch
from ._errors import NaradError, OutcomeUnknown, Refused, Unavailable, check_range
from ._http import Http, log, now, topic_path
from ._wire import check_accepted

Outcome = asyncio.Future[None] | concurrent.futures.Future[None]
BATCH_MESSAGES = 1000
# Below the 1 MiB that nginx takes by default.
BATCH_BYTES = 1000 * 1000
# What a waiting message takes beside its bytes. Most of it is its future.
OVERHEAD_BYTES = 1500
# One message may be the cause of these statuses. After a try in doubt they are no `Refused`, so such a batch is never split.
_SPLITS = (400, 413)
_NAMED = re.compile(r"^message (\d+): ")
# An event loop holds its tasks only weakly.
_tasks = set[asyncio.Task[None]]()


class Entry(NamedTuple):
    written: bytes
    outcome: Outcome
    offered_at: float


class Batcher:
    """Any thread may call `offer`. Everything else runs on the client's event loop."""

    def __init__(self, http: Http, topic: str, buffer_bytes: int, on_failure: Callable[["Batcher"], None]) -> None:
        check_range("buffer_bytes", buffer_bytes, 1, 1 << 40)
        self._http, self._topic, self._path = http, topic, topic_path(topic, "produce/batch")
        self._buffer_bytes, self._on_failure = buffer_bytes, on_failure
        self._lock = threading.Lock()
        self._waiting = collections.deque[Entry]()
        # What is left of the batch in flight. It has several parts after a split.
        self._parts = collections.deque[list[Entry]]()
        self._used_bytes = self._offered = self._decided = 0
        self._is_sending = self._is_closed = False
        self._progress = asyncio.Event()
        self._latest_failure: Exception | None = None
        # The first error that no flush has raised.
        self.failure: Exception | None = None

    def offer(self, written: bytes, outcome: Outcome, loop: asyncio.AbstractEventLoop) -> bool:
        """Takes a message, or returns false if the buffer is full."""
        with self._lock:
            if self._is_closed:
                raise RuntimeError("the producer is closed")
            if self._used_bytes >= self._buffer_bytes:
                return False
            self._http.check_open()
            self._waiting.append(Entry(written, outcome, now()))
            self._used_bytes += len(written) + OVERHEAD_BYTES
            self._offered += 1
            if not self._is_sending:
                self._is_sending = True
                # A batch belongs to the trace of none of its senders.
                loop.call_soon_threadsafe(self._start, context=contextvars.Context())
            return True

    async def room(self) -> None:
        while self._used_bytes >= self._buffer_bytes:
            await self._progress.wait()

    async def flush(self) -> None:
        """Waits for the messages that were offered so far, and raises the first error since the last flush."""
        offered = self._offered
        before = self._latest_failure
        while self._decided < offered:
            await self._progress.wait()
        failure, self.failure = self.failure, None
        if failure:
            raise failure
        # A concurrent flush has taken the error, which may be that of this caller's message.
        if self._latest_failure and self._latest_failure is not before:
            raise self._latest_failure

    async def close(self) -> None:
        with self._lock:
            self._is_closed = True
        await self.flush()

    def _start(self) -> None:
        task = asyncio.create_task(self._send_all())
        _tasks.add(task)
        task.add_done_callback(self._ended)

    def _ended(self, task: asyncio.Task[None]) -> None:
        """A task that is cancelled before its first step runs none of its code, so the clean-up is here."""
        _tasks.discard(task)
        if task.cancelled():
            with self._lock:
                self._put_parts_back()
                rest = list(self._waiting)
                self._waiting.clear()
                self._is_sending = False
            self._decide(rest, OutcomeUnknown("the event loop has ended before the producer was flushed"))

    async def _send_all(self) -> None:
        while batch := self._next_batch():
            self._parts.append(batch)
            while self._parts:
                await self._send_part()

    def _next_batch(self) -> list[Entry]:
        batch, size = list[Entry](), 0
        with self._lock:
            while self._waiting and len(batch) < BATCH_MESSAGES:
                size += len(self._waiting[0].written)
                if batch and size > BATCH_BYTES:
                    break
                batch.append(self._waiting.popleft())
            self._is_sending = bool(batch)
        return batch

    async def _send_part(self) -> None:
        body = write_batch([entry.written for entry in self._parts[0]])
        try:
            answer = await self._http.request("POST", self._path, None, body, success=(202,), with_key=True)
            check_accepted(answer, len(self._parts[0]))
        except Refused as refusal:
            part = self._parts.popleft()
            if refusal.status in _SPLITS and len(part) > 1:
                self._parts.extendleft(reversed(_split(part, refusal.reason)))
            else:
                # The number is a place in a batch that the caller has never seen.
                self._decide(part, Refused(refusal.status, _NAMED.sub("", refusal.reason)))
        except (Unavailable, OutcomeUnknown) as error:
            self._decide(self._parts.popleft(), error)
            self._give_up_overdue(error)
        except Exception as error:  # noqa: BLE001 - The senders get it.
            self._decide(self._parts.popleft(), error)
        else:
            self._decide(self._parts.popleft(), None)

    def _put_parts_back(self) -> None:
        while self._parts:
            self._waiting.extendleft(reversed(self._parts.pop()))

    def _give_up_overdue(self, cause: NaradError) -> None:
        """Fails what has waited behind a batch for the whole timeout. Otherwise a close would take a timeout for each batch."""
        with self._lock:
            self._put_parts_back()
            overdue = list[Entry]()
            while self._waiting and now() - self._waiting[0].offered_at >= self._http.timeout:
                overdue.append(self._waiting.popleft())
        if overdue:
            self._decide(overdue, Unavailable(f"the message was not sent, because an earlier one has failed: {cause}"))

    def _decide(self, entries: list[Entry], failure: Exception | None) -> None:
        if failure:
            log.error("%d messages for %s have failed: %s", len(entries), self._topic, failure)
            self.failure = self.failure or failure
            self._latest_failure = failure
            self._on_failure(self)
        for entry in entries:
            # The sender may have cancelled its future. The message is sent all the same.
            with contextlib.suppress(asyncio.InvalidStateError, concurrent.futures.InvalidStateError):
                if failure:
                    entry.outcome.set_exception(failure)
                    # It is logged above, so asyncio need not log it for each message.
                    entry.outcome.exception()
                else:
                    entry.outcome.set_result(None)
        with self._lock:
            self._used_bytes -= sum(len(entry.written) + OVERHEAD_BYTES for entry in entries)
            self._decided += len(entries)
        self._progress.set()
        self._progress.clear()


def _split(batch: list[Entry], reason: str) -> list[list[Entry]]:
    """Cuts out the message that the broker names. Halving too keeps many bad messages from costing quadratic traffic."""
    cuts = {0, len(batch) // 2, len(batch)}
    if (named := _NAMED.match(reason)) and (index := int(named[1])) < len(batch):
        cuts |= {index, index + 1}
    return [batch[start:end] for start, end in itertools.pairwise(sorted(cuts))]


class Batchers:
    """The producers of a client. One that the program drops goes when it has sent its messages."""

    def __init__(self, http: Http) -> None:
        self._http = http
        self._all = weakref.WeakSet[Batcher]()
        # Keeps one producer with an error that no flush has raised, so that `close` can raise it.
        self._failed: Batcher | None = None

    def add(self, topic: str, buffer_bytes: int) -> Batcher:
        batcher = Batcher(self._http, topic, buffer_bytes, self._keep)
        self._all.add(batcher)
        return batcher

    def _keep(self, batcher: Batcher) -> None:
        if not (self._failed and self._failed.failure):
            self._failed = batcher

    async def close(self) -> None:
        """Closes the producers and then the connections. Raises the first error of a producer."""
        try:
            outcomes = await asyncio.gather(*(batcher.close() for batcher in list(self._all)), return_exceptions=True)
        finally:
            await self._http.close()
        for outcome in outcomes:
            if outcome:
                raise outcome
