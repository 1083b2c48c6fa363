"""The thread on which a blocking client runs its coroutines."""

import asyncio
import concurrent.futures
import os
import threading
from collections.abc import Callable, Coroutine
from typing import Any, TypeVar

Result = TypeVar("Result")


class LoopThread:
    """Starts at its first use, so that a server can make a client and then fork."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._running: tuple[asyncio.AbstractEventLoop, threading.Thread, int] | None = None
        self.is_closed = False

    def is_running(self) -> bool:
        return not self.is_closed and self._running is not None and self._running[2] == os.getpid()

    def loop(self) -> asyncio.AbstractEventLoop:
        if self.is_closed:
            raise RuntimeError("the client is closed")
        with self._lock:
            if not self._running:
                loop = asyncio.new_event_loop()
                self._running = loop, threading.Thread(target=loop.run_forever, name="narad-client", daemon=True), os.getpid()
                self._running[1].start()
        if self._running[2] != os.getpid():
            raise RuntimeError("this client was used before a fork: make a new one in the child process")
        return self._running[0]

    def run(self, work: Callable[[], Coroutine[Any, Any, Result]]) -> Result:
        loop = self.loop()
        if self._running and self._running[1] is threading.current_thread():
            raise RuntimeError("the callback of a future must not wait for its own client")
        future = asyncio.run_coroutine_threadsafe(work(), loop)
        try:
            # Python runs a signal's handler only when the main thread wakes, and another thread may have got the signal.
            while not concurrent.futures.wait([future], 0.5).done:
                pass
            return future.result()
        finally:
            future.cancel()

    def close(self) -> None:
        was_running, self.is_closed = self.is_running(), True
        if was_running and self._running:
            loop, thread, _ = self._running
            asyncio.run_coroutine_threadsafe(_end_tasks(), loop).result()
            loop.call_soon_threadsafe(loop.stop)
            thread.join()
            loop.close()


async def _end_tasks() -> None:
    """Without this, a call of another thread would wait for ever."""
    tasks = asyncio.all_tasks() - {asyncio.current_task()}
    for task in tasks:
        task.cancel()
    await asyncio.gather(*tasks, return_exceptions=True)
