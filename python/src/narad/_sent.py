"""A message in a producer's buffer, and the future through which its sender learns the outcome."""

import asyncio
import concurrent.futures
import contextlib
import functools
import time
from collections.abc import Callable, Generator
from typing import Any, Self

from . import _threads
from ._loop import LoopThread
from ._message import Stored
from ._trace import Parent
from ._wire import Places

# All messages of a batch share it.
type Outcome = Places | Exception
_SEEN = "_narad_is_seen"
# What the base class of an `AsyncSent` holds in place of its result.
_ACCEPTED: Any = "accepted"


def is_seen(failure: Exception) -> bool:
    """Returns true if the program has waited for a blocking future with this error, or has given it a callback."""
    return _SEEN in vars(failure)


class Entry:
    """The batcher sets `index`, then `outcome`, and then calls `notify`, on the event loop."""

    __slots__ = ("index", "notify", "offered_at", "outcome", "parent", "written")
    written: bytes
    parent: Parent | None
    offered_at: float
    # The position in the batch.
    index: int
    outcome: Outcome | None
    notify: Callable[[], object] | None


class AsyncSent(asyncio.Future[Stored]):
    """The future of the async form. Its base class only knows that the batch was accepted, and `result` looks up the place."""

    __slots__ = ("index", "places")
    index: int
    places: Places

    def result(self) -> Stored:
        super().result()
        return self.places.of(self.index)

    def exception(self) -> BaseException | None:
        return super().exception() or self.places.failure()

    def __await__(self) -> Generator[Any, None, Stored]:
        # The base class does not call `result`.
        if not self.done():
            yield from super().__await__()
        return self.result()

    __iter__ = __await__


class Awaited(Entry):
    """The entry of the async form."""

    __slots__ = ("future",)

    def __init__(self, written: bytes, parent: Parent | None, future: AsyncSent) -> None:
        self.written = written
        self.parent = parent
        self.offered_at = time.monotonic()
        self.outcome = None
        self.future = future

    def notify(self) -> None:
        future = self.future
        # The sender may have cancelled its future. The message is sent all the same.
        if future.done():
            return
        if isinstance(self.outcome, Places):
            future.places = self.outcome
            future.index = self.index
            future.set_result(_ACCEPTED)
        elif self.outcome:
            future.set_exception(self.outcome)
            # The batcher has logged it, so asyncio need not log it for each message.
            future.exception()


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
            if failure := self._failure():
                self.set_exception(failure)
            else:
                self.set_result(self.result())
        self.notify = None

    def _failure(self) -> Exception | None:
        return self.outcome.failure() if isinstance(self.outcome, Places) else self.outcome

    def done(self) -> bool:
        return self.outcome is not None

    def running(self) -> bool:
        return self.outcome is None

    def exception(self, timeout: float | None = None) -> BaseException | None:
        if not self.outcome:
            self._thread.check_may_wait()
            super().exception(timeout)
        if failure := self._failure():
            vars(failure)[_SEEN] = True
        return failure

    def result(self, timeout: float | None = None) -> Stored:
        if error := self.exception(timeout):
            raise error
        assert isinstance(self.outcome, Places)
        return self.outcome.of(self.index)

    def add_done_callback(self, fn: Callable[[Self], object]) -> None:
        if self.outcome:
            self._publish()
            super().add_done_callback(lambda _: fn(self))
        else:
            enqueue = self._thread.callbacks.start()
            super().add_done_callback(lambda _: enqueue(functools.partial(fn, self)))
