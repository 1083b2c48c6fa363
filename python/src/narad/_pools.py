"""Runs handlers: as tasks for the async form, and on threads for the blocking one. A pool knows nothing of the broker."""

import asyncio
import collections
import contextlib
import contextvars
import functools
import inspect
import queue
import threading
import time
from collections.abc import Awaitable, Callable
from typing import Protocol

from . import _trace
from ._leases import Job
from ._message import Message

# Is called on the event loop with a job, what its handler has raised, and the seconds that it took.
Report = Callable[[Job, BaseException | None, float], None]


class WrongHandler(TypeError):
    """The handler is of the other form. It ends the worker, because no retry helps."""


class Pool(Protocol):
    def put(self, jobs: list[Job]) -> None:
        """Runs the jobs in their order, and reports each. The handler does not get a job whose lease is lost."""

    def take_back(self) -> list[Job]:
        """Removes the jobs that have not begun."""

    def close(self) -> None:
        """Cancels or abandons the handlers that still run."""


class Tasks:
    """A task for each job, so that a handler's context and cancellation reach no other job."""

    def __init__(self, handler: Callable[[Message], Awaitable[object]], size: int, report: Report) -> None:
        self._handler, self._size, self._report = handler, size, report
        self._waiting = collections.deque[Job]()
        self._running = set[asyncio.Task[None]]()

    def put(self, jobs: list[Job]) -> None:
        self._waiting += jobs
        while self._waiting and len(self._running) < self._size:
            job = self._waiting.popleft()
            task = asyncio.create_task(self._call(job))
            task.add_done_callback(functools.partial(self._finish, job, time.perf_counter()))
            self._running.add(task)

    async def _call(self, job: Job) -> None:
        if not job.is_lost:
            with _trace.continued(job.message):
                try:
                    work = self._handler(job.message)
                    if not inspect.isawaitable(work):
                        raise WrongHandler("an AsyncClient needs an `async def` without `yield`; a plain function needs a Client")
                    await work
                except SystemExit as error:
                    # Out of a task, it would end the event loop.
                    raise RuntimeError("the handler has called sys.exit") from error

    def _finish(self, job: Job, begun: float, task: asyncio.Task[None]) -> None:
        self._running.discard(task)
        error = asyncio.CancelledError() if task.cancelled() else task.exception()
        self._report(job, error, time.perf_counter() - begun)
        self.put([])

    def take_back(self) -> list[Job]:
        jobs = list(self._waiting)
        self._waiting.clear()
        return jobs

    def close(self) -> None:
        self._waiting.clear()
        for task in self._running:
            task.cancel()


class Threads:
    """Daemon threads, so that a handler that outlasts the grace does not keep the process alive."""

    def __init__(self, handler: Callable[[Message], object], size: int, report: Report) -> None:
        self._handler, self._size, self._report = handler, size, report
        self._loop = asyncio.get_running_loop()
        self._waiting = queue.SimpleQueue[Job | None]()
        self._finished = collections.deque[tuple[Job, BaseException | None, float]]()
        self._is_loop_woken = False
        for number in range(size):
            run = contextvars.copy_context().run
            threading.Thread(target=run, args=(self._work,), name=f"narad-handler-{number}", daemon=True).start()

    def put(self, jobs: list[Job]) -> None:
        for job in jobs:
            self._waiting.put(job)

    def _work(self) -> None:
        while job := self._waiting.get():
            begun = time.perf_counter()
            error = None if job.is_lost else contextvars.copy_context().run(self._call, job.message)
            self._finished.append((job, error, time.perf_counter() - begun))
            # One wake-up serves all jobs that end before the loop runs.
            if not self._is_loop_woken:
                self._is_loop_woken = True
                with contextlib.suppress(RuntimeError):  # The client is closed.
                    self._loop.call_soon_threadsafe(self._report_finished)

    def _call(self, message: Message) -> BaseException | None:
        try:
            with _trace.continued(message):
                result = self._handler(message)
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

    def take_back(self) -> list[Job]:
        jobs = list[Job]()
        with contextlib.suppress(queue.Empty):
            while job := self._waiting.get_nowait():
                jobs.append(job)
        return jobs

    def close(self) -> None:
        self.take_back()
        for _ in range(self._size):
            self._waiting.put(None)
