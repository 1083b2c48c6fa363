"""Runs handlers: as tasks for the async form, and on threads for the blocking one. A pool knows nothing of the broker."""

import asyncio
import collections
import contextlib
import contextvars
import functools
import inspect
import os
import queue
import threading
import time
from collections.abc import Awaitable, Callable
from typing import Protocol

from . import _trace
from ._http import log
from ._leases import Job
from ._message import Message
from ._threads import Handover

# The jobs that a handler gets at once.
Call = tuple[Job, ...]
# Is called on the event loop with a call, what its handler has raised, and the seconds that it took.
Report = Callable[[Call, BaseException | None, float], None]
# How long a cancelled handler may take to clean up, in seconds.
CLEAN_UP = 5.0


class WrongHandler(TypeError):
    """The handler is of the other form. It ends the worker, because no retry helps."""


class Pool(Protocol):
    def put(self, calls: list[Call]) -> None:
        """Runs the calls in their order, and reports each. The handler does not get a job whose lease is lost."""

    def take_back(self) -> list[Call]:
        """Removes the calls that have not begun."""

    async def close(self) -> None:
        """Cancels or abandons the handlers that still run. A second close does nothing."""


def _messages(call: Call) -> list[Message]:
    return [job.message for job in call if not job.is_lost]


class Tasks:
    """A task for each call, so that a handler's context and cancellation reach no other."""

    def __init__(self, handler: Callable[[list[Message]], Awaitable[object]], size: int, report: Report) -> None:
        self._handler, self._size, self._report = handler, size, report
        self._waiting = collections.deque[Call]()
        self._running = set[asyncio.Task[None]]()
        self._is_closed = False

    def put(self, calls: list[Call]) -> None:
        self._waiting += calls
        while self._waiting and len(self._running) < self._size and not self._is_closed:
            call = self._waiting.popleft()
            task = asyncio.create_task(self._call(call))
            task.add_done_callback(functools.partial(self._finish, call, time.perf_counter()))
            self._running.add(task)

    async def _call(self, call: Call) -> None:
        if messages := _messages(call):
            with _trace.continued(messages):
                try:
                    work = self._handler(messages)
                    if not inspect.isawaitable(work):
                        raise WrongHandler("an AsyncClient needs an `async def` without `yield`; a plain function needs a Client")
                    await work
                except SystemExit as error:
                    # Out of a task, it would end the event loop.
                    raise RuntimeError("the handler has called sys.exit") from error

    def _finish(self, call: Call, begun: float, task: asyncio.Task[None]) -> None:
        self._running.discard(task)
        error = asyncio.CancelledError() if task.cancelled() else task.exception()
        self._report(call, error, time.perf_counter() - begun)
        self.put([])

    def take_back(self) -> list[Call]:
        calls = list(self._waiting)
        self._waiting.clear()
        return calls

    async def close(self) -> None:
        if self._is_closed:
            return
        self._is_closed = True
        for task in self._running:
            # A second cancellation would cut the clean-up short. `asyncio.run` cancels all tasks when it ends.
            if not task.cancelling():
                task.cancel()
        if self._running and (late := (await asyncio.wait(self._running, timeout=CLEAN_UP))[1]):
            log.warning("%d cancelled handlers have not ended within %g s", len(late), CLEAN_UP)


class Threads:
    """Daemon threads, so that a handler that outlasts the grace does not keep the process alive.

    `hand_over` leads to the thread that runs the worker. With gevent, the handlers are greenlets there.
    """

    def __init__(self, handler: Callable[[list[Message]], object], size: int, hand_over: Handover, report: Report) -> None:
        self._handler, self._size, self._report = handler, size, report
        self._hand_over = hand_over
        self._loop = asyncio.get_running_loop()
        self._context = contextvars.copy_context()
        self._waiting = collections.deque[Call]()
        self._finished = collections.deque[tuple[Call, BaseException | None, float]]()
        self._is_loop_woken = self._is_closed = False
        hand_over(self._start)

    def _start(self) -> None:
        # True wakes a thread for a call, and false ends it.
        self._wakes = queue.SimpleQueue[bool]()
        for number in range(self._size):
            threading.Thread(target=self._work, args=(os.getpid(),), name=f"narad-handler-{number}", daemon=True).start()

    def _wake(self, threads: int, goes_on: bool) -> None:
        for _ in range(threads):
            self._wakes.put(goes_on)

    def put(self, calls: list[Call]) -> None:
        self._waiting += calls
        self._hand_over(functools.partial(self._wake, len(calls), True))

    def _work(self, pid: int) -> None:
        # A greenlet lives on in a forked process.
        while self._wakes.get() and os.getpid() == pid:
            try:
                call = self._waiting.popleft()
            except IndexError:  # It was taken back.
                continue
            begun = time.perf_counter()
            messages = _messages(call)
            error = self._context.copy().run(self._call, messages) if messages else None
            self._finished.append((call, error, time.perf_counter() - begun))
            # One wake-up serves all calls that end before the loop runs.
            if not self._is_loop_woken:
                self._is_loop_woken = True
                with contextlib.suppress(RuntimeError):  # The client is closed.
                    self._loop.call_soon_threadsafe(self._report_finished)

    def _call(self, messages: list[Message]) -> BaseException | None:
        try:
            with _trace.continued(messages):
                result = self._handler(messages)
        except BaseException as error:  # noqa: BLE001 - Not even `sys.exit` may end the thread with its job unreported.
            return error
        if inspect.iscoroutine(result):
            result.close()
        if inspect.isawaitable(result) or inspect.isgenerator(result) or inspect.isasyncgen(result):
            return WrongHandler("a Client needs a plain function without `yield`; an `async def` needs an AsyncClient")
        return None

    def _report_finished(self) -> None:
        self._is_loop_woken = False
        for _ in range(len(self._finished)):
            self._report(*self._finished.popleft())

    def take_back(self) -> list[Call]:
        calls = list[Call]()
        with contextlib.suppress(IndexError):
            while True:
                calls.append(self._waiting.popleft())
        return calls

    async def close(self) -> None:
        if not self._is_closed:
            self._is_closed = True
            self._waiting.clear()
            self._hand_over(functools.partial(self._wake, self._size, False))
