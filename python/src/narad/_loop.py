"""The thread on which a blocking client runs its coroutines. It never runs a handler or a callback of the program."""

import asyncio
import contextlib
import threading
from collections.abc import Callable, Coroutine
from typing import Any

from . import _exit, _fork, _threads
from ._callbacks import Callbacks
from ._http import now


class LoopThread:
    """Starts at its first use in each process."""

    def __init__(self, timeout: float) -> None:
        self.callbacks = Callbacks(timeout)
        self._timeout = timeout
        self._lock = _threads.real_lock()
        self._loop: asyncio.AbstractEventLoop | None = None
        self._on_end: Callable[[], object] = lambda: None
        self.is_closed = False
        _fork.register(self)

    def after_fork(self) -> None:
        if self._loop:
            _fork.abandon(self._loop, asyncio.all_tasks(self._loop))
        self._lock = _threads.real_lock()
        self._loop = None
        self.callbacks = Callbacks(self._timeout)

    def is_running(self) -> bool:
        return not self.is_closed and self._loop is not None

    def loop(self) -> asyncio.AbstractEventLoop:
        if self.is_closed:
            raise RuntimeError("the client is closed")
        if not self._loop:
            _exit.prepare()
            with self._lock:
                self._loop = self._loop or self._start()
        return self._loop

    def _start(self) -> asyncio.AbstractEventLoop:
        def run() -> None:
            try:
                # gevent ties a socket to the thread that makes it.
                made.append(loop := asyncio.new_event_loop())
            except Exception as error:  # noqa: BLE001 - The caller gets it.
                made.append(error)
                return
            finally:
                is_made.release()
            loop.run_forever()
            loop.run_until_complete(_end_tasks())
            loop.close()

        made = list[asyncio.AbstractEventLoop | Exception]()
        is_made = _threads.real_lock()
        is_made.acquire()
        _threads.start_real_thread("narad-client", run, lambda: self._on_end())
        is_made.acquire()
        if isinstance(made[0], Exception):
            raise made[0]
        return made[0]

    def check_may_wait(self) -> None:
        """The handlers of `logging` are the only code of the program that gets onto this thread."""
        if self._loop and asyncio._get_running_loop() is self._loop:
            raise RuntimeError("a handler of the logger `narad` must not wait for the client that logs")

    def run[Result](self, work: Callable[[], Coroutine[Any, Any, Result]]) -> Result:
        def start() -> None:
            tasks.append(loop.create_task(work()))
            tasks[0].add_done_callback(lambda _: hand_over(is_done.set))

        self.check_may_wait()
        loop = self.loop()
        tasks = list[asyncio.Task[Result]]()
        is_done = threading.Event()
        hand_over = _threads.handover()
        loop.call_soon_threadsafe(start)
        try:
            # Python runs a signal's handler only when the main thread wakes, and another thread may have got the signal.
            while not (is_done.wait(0.5) or loop.is_closed()):
                pass
        except BaseException:
            with contextlib.suppress(RuntimeError):  # The loop is closed.
                loop.call_soon_threadsafe(lambda: tasks[0].cancel())
            raise
        if not tasks or not tasks[0].done() or tasks[0].cancelled():
            raise RuntimeError("the client is closed")
        return tasks[0].result()

    def run_until_quiet(self, drain: Callable[[], Coroutine[Any, Any, None]]) -> None:
        """Runs `drain` and the callbacks that it makes due, in turn, because they may send more. That ends after the timeout."""
        deadline = now() + self._timeout
        while self.is_running():
            before = self.callbacks.finished
            self.run(drain)
            self.callbacks.wait()
            if self.callbacks.finished == before or now() > deadline:
                return

    def close(self) -> None:
        self.callbacks.close()
        with self._lock:
            was_running = self.is_running()
            self.is_closed = True
        if was_running and self._loop:
            has_ended = threading.Event()
            hand_over = _threads.handover()
            self._on_end = lambda: hand_over(has_ended.set)
            self._loop.call_soon_threadsafe(self._loop.stop)
            while not has_ended.wait(0.5):
                pass


async def _end_tasks() -> None:
    tasks = asyncio.all_tasks() - {asyncio.current_task()}
    for task in tasks:
        task.cancel()
    await asyncio.gather(*tasks, return_exceptions=True)
