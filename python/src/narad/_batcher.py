"""The producer of both forms: a bounded buffer, and a task that sends it in batches.

One batch is in flight at a time, and it is repeated unchanged. So the order holds, and the idempotency key covers it.
"""

import asyncio
import collections
import contextvars
import itertools
import re
import time
import weakref
from collections.abc import Callable

from . import _fork, _trace
from ._binary import write_batch
from ._errors import NaradError, OutcomeUnknown, Refused, Unavailable, check_range
from ._http import Http, log, topic_path
from ._sent import Entry, Outcome, is_seen
from ._wire import Places

BATCH_MESSAGES = 1000
# Below the 1 MiB that nginx takes by default.
BATCH_BYTES = 1000 * 1000
# What a waiting message takes beside its bytes. Most of it is its future, if the program uses that.
OVERHEAD_BYTES = 1500
# One message may be the cause of these statuses. After a try in doubt they are no `Refused`, so such a batch is never split.
_SPLITS = (400, 413)
_NAMED = re.compile(r"^message (\d+): ")
# An event loop holds its tasks only weakly.
_tasks = set[asyncio.Task[None]]()


class Batcher:
    """Any thread may call `offer`. Everything else runs on the client's event loop.

    There is no lock, because the handler of a signal may flush while its thread is inside `offer`.
    """

    def __init__(self, http: Http, topic: str, buffer_bytes: int, on_failure: Callable[[Batcher], None]) -> None:
        check_range("buffer_bytes", buffer_bytes, 1, 1 << 40)
        self._http, self._topic, self._path = http, topic, topic_path(topic, "produce/batch")
        self._buffer_bytes, self._on_failure = buffer_bytes, on_failure
        self.is_closed = False
        self._begin()

    def _begin(self) -> None:
        self._waiting = collections.deque[Entry]()
        # What is left of the batch in flight. It has several parts after a split.
        self._parts = collections.deque[list[Entry]]()
        # Threads can lose an update of this number, so it begins anew whenever the buffer is empty.
        self._used_bytes = 0
        self._decided = 0
        self._task: asyncio.Task[None] | None = None
        # True if the task is sure to look at `_waiting` again.
        self._is_sending = False
        self._progress = asyncio.Event()
        self._latest_failure: Exception | None = None
        # The first error that no flush has raised.
        self.failure: Exception | None = None

    def after_fork(self) -> None:
        """The messages in the buffer are the parent's to send."""
        if self._task:
            _fork.abandon(self._task)
        unknown = OutcomeUnknown("the message was sent before a fork, and only the parent process learns its outcome")
        for entry in itertools.chain(self._waiting, *self._parts):
            entry.outcome = unknown
        self._begin()

    def offer(self, entry: Entry, size: int, loop: Callable[[], asyncio.AbstractEventLoop]) -> bool:
        """Takes a message of `size` bytes, or returns false if the buffer is full."""
        if self.is_closed:
            raise RuntimeError("the producer is closed")
        if self._used_bytes >= self._buffer_bytes:
            return False
        self._used_bytes += size + OVERHEAD_BYTES
        self._waiting.append(entry)
        if self.is_closed:
            raise OutcomeUnknown("the producer was closed while it took the message")
        if not self._is_sending:
            try:
                self._is_sending = True
                # A batch must not inherit the trace of the sender that happens to be first.
                loop().call_soon_threadsafe(self._start, context=contextvars.Context())
            except BaseException:
                self._is_sending = False
                raise
        return True

    def has_unseen_failure(self) -> bool:
        """Returns true if neither a flush nor a future has told the program of the latest error."""
        return bool(self.failure and self._latest_failure and not is_seen(self._latest_failure))

    async def room(self) -> None:
        self._start()
        while self._used_bytes >= self._buffer_bytes and self._task:
            await self._progress.wait()
        # Lets the next request leave first, so that the broker works while the sender fills the buffer.
        for _ in range(2):
            await asyncio.sleep(0)
        if not self._task:
            self._used_bytes = 0

    async def drain(self) -> None:
        """Waits for the outcome of the messages that were offered so far."""
        offered = self._decided + sum(map(len, self._parts)) + len(self._waiting)
        self._start()
        while self._decided < offered:
            await self._progress.wait()

    async def flush(self) -> None:
        """Like `drain`, and raises the first error since the last flush."""
        before = self._latest_failure
        await self.drain()
        failure, self.failure = self.failure, None
        if failure:
            raise failure
        # A concurrent flush has taken the error, which may be that of this caller's message.
        if self._latest_failure and self._latest_failure is not before:
            raise self._latest_failure

    async def close(self) -> None:
        self.is_closed = True
        await self.flush()

    def _start(self) -> None:
        if self._task:
            return
        self._is_sending = False
        if self._waiting:
            self._is_sending = True
            self._task = asyncio.create_task(self._send_all(), context=contextvars.Context())
            _tasks.add(self._task)
            self._task.add_done_callback(self._ended)

    def _ended(self, task: asyncio.Task[None]) -> None:
        """A task that is cancelled before its first step runs none of its code, so the clean-up is here."""
        _tasks.discard(task)
        self._task = None
        if task.cancelled():
            self._put_parts_back()
            rest = [self._waiting.popleft() for _ in range(len(self._waiting))]
            self._fail(rest, OutcomeUnknown("the event loop has ended before the producer was flushed"))
        if not self._waiting:
            self._used_bytes = 0
        self._start()
        self._note_progress()

    async def _send_all(self) -> None:
        while batch := self._next_batch():
            self._parts.append(batch)
            while self._parts:
                await self._send_part()

    def _next_batch(self) -> list[Entry]:
        batch, size = list[Entry](), 0
        for _ in range(min(len(self._waiting), BATCH_MESSAGES)):
            size += len(self._waiting[0].written)
            if size > BATCH_BYTES and batch:
                break
            batch.append(self._waiting.popleft())
        return batch

    async def _send_part(self) -> None:
        part = self._parts[0]
        try:
            body = write_batch([entry.written for entry in part])
            with _trace.sending(self._topic, [entry.parent for entry in part]):
                answer = await self._http.request("POST", self._path, None, body, success=(202,), with_key=True)
            places = Places(answer, len(part))
        except Refused as refusal:
            self._parts.popleft()
            if refusal.status in _SPLITS and len(part) > 1:
                self._parts.extendleft(reversed(_split(part, refusal.reason)))
            else:
                # The number is a place in a batch that the caller has never seen.
                self._fail(part, Refused(refusal.status, _NAMED.sub("", refusal.reason)))
        except (Unavailable, OutcomeUnknown) as error:
            self._fail(self._parts.popleft(), error)
            self._give_up_overdue(error)
        except Exception as error:  # noqa: BLE001 - The senders get it.
            self._fail(self._parts.popleft(), error)
        else:
            self._decide(self._parts.popleft(), places)

    def _put_parts_back(self) -> None:
        while self._parts:
            self._waiting.extendleft(reversed(self._parts.pop()))

    def _give_up_overdue(self, cause: NaradError) -> None:
        """Fails what has waited behind a batch for the whole timeout. Otherwise a close would take a timeout for each batch."""
        self._put_parts_back()
        overdue = list[Entry]()
        while self._waiting and time.monotonic() - self._waiting[0].offered_at >= self._http.timeout:
            overdue.append(self._waiting.popleft())
        self._fail(overdue, Unavailable(f"the message was not sent, because an earlier one has failed: {cause}"))

    def _fail(self, entries: list[Entry], failure: Exception) -> None:
        if entries:
            self.failure = self.failure or failure
            self._latest_failure = failure
            self._on_failure(self)
            try:
                log.error("%d messages for %s have failed: %s", len(entries), self._topic, failure)
            finally:
                self._decide(entries, failure)

    def _decide(self, entries: list[Entry], outcome: Outcome) -> None:
        freed = len(entries) * OVERHEAD_BYTES
        for index, entry in enumerate(entries):
            freed += len(entry.written)
            # The program may keep the future for long.
            entry.written = b""
            entry.index = index
            entry.outcome = outcome
            if notify := entry.notify:
                notify()
        self._used_bytes -= freed
        self._decided += len(entries)
        self._note_progress()

    def _note_progress(self) -> None:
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
        # Unlike a `WeakSet`, it can be copied while another thread adds to it.
        self._all = weakref.WeakValueDictionary[int, Batcher]()
        # Keeps one producer with an error that no flush has raised, so that `close` can raise it.
        self._failed: Batcher | None = None
        self._is_closed = False
        _fork.register(self)

    def _each(self) -> list[Batcher]:
        return [batcher for reference in self._all.valuerefs() if (batcher := reference())]

    def after_fork(self) -> None:
        for batcher in self._each():
            batcher.after_fork()

    def add(self, topic: str, buffer_bytes: int) -> Batcher:
        batcher = Batcher(self._http, topic, buffer_bytes, self._keep)
        self._all[id(batcher)] = batcher
        batcher.is_closed |= self._is_closed
        return batcher

    def _keep(self, batcher: Batcher) -> None:
        if not (self._failed and self._failed.has_unseen_failure()):
            self._failed = batcher

    def has_unseen_failure(self) -> bool:
        return any(batcher.has_unseen_failure() for batcher in self._each())

    def refuse_more(self) -> None:
        """Any thread may call it."""
        self._is_closed = True
        for batcher in self._each():
            batcher.is_closed = True

    async def drain(self) -> None:
        await asyncio.gather(*(batcher.drain() for batcher in self._each()))

    async def close(self) -> None:
        """Closes the producers and then the connections. Raises the first error of a producer."""
        self.refuse_more()
        try:
            outcomes = await asyncio.gather(*(batcher.flush() for batcher in self._each()), return_exceptions=True)
        finally:
            await self._http.close()
        for outcome in outcomes:
            if outcome:
                raise outcome
