"""A message in a producer's buffer, and the future through which its sender learns the outcome."""

import asyncio
import concurrent.futures
import contextlib
import functools
import time
from collections.abc import Callable
from typing import Any, Self

from . import _threads
from ._loop import LoopThread
from ._message import Stored
from ._trace import Parent
from ._wire import Place

Outcome = Place | Exception
_SEEN = "_narad_is_seen"


def is_seen(failure: Exception) -> bool:
    """Returns true if the program has waited for a blocking future with this error, or has given it a callback."""
    return _SEEN in vars(failure)


class Entry:
    """The batcher sets `outcome`, and then calls `notify`, on the event loop."""

    __slots__ = ("notify", "offered_at", "outcome", "parent", "written")
    written: bytes
    parent: Parent | None
    offered_at: float
    outcome: Outcome | None
    notify: Callable[[], object] | None


def _complete(future: asyncio.Future[Stored] | concurrent.futures.Future[Stored], outcome: Outcome | None) -> None:
    if isinstance(outcome, Exception):
        future.set_exception(outcome)
        # The batcher has logged it, so asyncio need not log it for each message.
        future.exception()
    elif outcome:
        future.set_result(Stored(*outcome))


class Awaited(Entry):
    """The entry of the async form."""

    __slots__ = ("future",)

    def __init__(self, written: bytes, parent: Parent | None, future: asyncio.Future[Stored]) -> None:
        self.written = written
        self.parent = parent
        self.offered_at = time.monotonic()
        self.outcome = None
        self.future = future

    def notify(self) -> None:
        # The sender may have cancelled its future. The message is sent all the same.
        if not self.future.done():
            _complete(self.future, self.outcome)


class Sent(Entry, concurrent.futures.Future[Stored]):
    """The entry of the blocking form, which is also its future.

    The lock and the lists of a `Future` cost more than all the rest of a send. So it gets them only when the program waits for it.
    """

    __slots__ = ("_thread",)

    def __init__(self, written: bytes, parent: Parent | None, thread: LoopThread) -> None:
        self.written = written
        self.parent = parent
        self.offered_at = time.monotonic()
        self.outcome = None
        self.notify = None
        self._thread = thread

    def __getattr__(self, name: str) -> Any:
        """Is called when `concurrent.futures` first looks at the fields of its base class. Several threads can be here at once."""
        fields = concurrent.futures.Future[Stored]()
        # A message in the buffer cannot be cancelled.
        fields.set_running_or_notify_cancel()
        if name not in vars(fields):
            raise AttributeError(f"a future has no attribute {name!r}")
        for field, value in vars(fields).items():
            vars(self).setdefault(field, value)
        arrive = _threads.expect_handover()
        super().add_done_callback(lambda _: arrive())
        self.notify = functools.partial(_threads.handover(), self._publish)
        if self.outcome:
            self._publish()
        return vars(self)[name]

    def _publish(self) -> None:
        # Both the batcher and `__getattr__` may have seen that the other was first.
        with contextlib.suppress(concurrent.futures.InvalidStateError):
            _complete(self, self.outcome)
        self.notify = None

    def done(self) -> bool:
        return self.outcome is not None

    def running(self) -> bool:
        return self.outcome is None

    def exception(self, timeout: float | None = None) -> BaseException | None:
        if not self.outcome:
            self._thread.check_may_wait()
            super().exception(timeout)
        if not isinstance(self.outcome, Exception):
            return None
        vars(self.outcome)[_SEEN] = True
        return self.outcome

    def result(self, timeout: float | None = None) -> Stored:
        if error := self.exception(timeout):
            raise error
        assert isinstance(self.outcome, tuple)
        return Stored(*self.outcome)

    def add_done_callback(self, fn: Callable[[Self], object]) -> None:
        if self.outcome:
            self._publish()
            super().add_done_callback(lambda _: fn(self))
        else:
            enqueue = self._thread.callbacks.start()
            super().add_done_callback(lambda _: enqueue(functools.partial(fn, self)))
