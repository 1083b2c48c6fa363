"""The thread that runs the callbacks of a blocking client's futures, in order. A callback that waits holds up only other callbacks."""

import os
import queue
import threading
from collections.abc import Callable

from . import _threads
from ._http import log

Callback = Callable[[], object]


class Callbacks:
    """The thread starts with the first callback."""

    def __init__(self, timeout: float) -> None:
        self._timeout = timeout
        self._pid = os.getpid()
        self._may_start = _threads.real_lock()
        self._thread: threading.Thread | None = None
        # An event is set when its turn comes, and `None` ends the thread.
        self._queue: queue.SimpleQueue[Callback | threading.Event | None] | None = None
        self._is_stuck = False
        self.finished = 0

    def start(self) -> Callable[[Callback], None]:
        """Returns the function that adds a callback to the queue."""
        # The queue is made late, because a server may load gevent after the client.
        if (calls := self._queue) is not None:
            return calls.put
        with self._may_start:
            is_first = self._queue is None
            calls = self._queue = self._queue or queue.SimpleQueue()
        if is_first:
            self._thread = threading.Thread(target=self._run, args=(calls.get,), name="narad-callbacks", daemon=True)
            self._thread.start()
        return calls.put

    def _run(self, take: Callable[[], Callback | threading.Event | None]) -> None:
        # A greenlet lives on in a forked process.
        while (call := take()) and os.getpid() == self._pid:
            if isinstance(call, threading.Event):
                call.set()
                continue
            try:
                call()
            except BaseException:  # noqa: BLE001 - Not even `sys.exit` may end the thread.
                log.exception("the callback of a future has failed")
            self.finished += 1
            self._is_stuck = False

    def wait(self) -> None:
        """Waits for the callbacks that are due, unless the caller is one. It gives up if none returns within the timeout."""
        if not (self._queue and self._thread) or self._thread is threading.current_thread() or self._is_stuck:
            return
        is_reached = threading.Event()
        before = self.finished
        self._queue.put(is_reached)
        while not is_reached.wait(self._timeout):
            if self.finished == before:
                self._is_stuck = True
                log.warning("the callback of a future has not returned within %g s, and later ones wait for it", self._timeout)
                return
            before = self.finished

    def close(self) -> None:
        self._thread = None
        if self._queue:
            self._queue.put(None)
