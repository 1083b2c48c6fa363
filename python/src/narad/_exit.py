"""Sends the buffered messages of blocking clients before their process ends.

`atexit` serves only a main program. A forked process ends with `os._exit`, as those of `multiprocessing` and Celery do, and
`multiprocessing.Pool` ends its workers with SIGTERM. Neither has a hook, so a child that uses a client gets one for each.
"""

import contextlib
import multiprocessing
import os
import signal
import socket
import threading
import time
from collections.abc import Callable
from typing import NoReturn

# Each closes the producers of a client, and returns false if the program has not seen a failure.
finishers = dict[Callable[[], bool], None]()
# How long the main thread gets to end the process by the signal itself, in seconds.
LAST_WAIT = 1.0
_exit_at_once = os._exit
_is_forked = False
_termination: Termination | None = None


def prepare() -> None:
    """Installs the hooks that this process needs. A main program gets none."""
    global _termination
    process = multiprocessing.current_process()
    if _is_forked or process.name != "MainProcess":
        if os._exit is _exit_at_once:
            os._exit = _finish_and_exit
        is_main = threading.current_thread() is threading.main_thread()
        if process.daemon and is_main and signal.getsignal(signal.SIGTERM) == signal.SIG_DFL:
            _termination = Termination()


def _finish() -> bool:
    outcomes = [finish() for finish in reversed(list(finishers))]
    return all(outcomes)


def _finish_and_exit(status: int) -> NoReturn:
    is_stored = False
    try:
        # Celery sends SIGTERM to a process that is ending. Only the main thread may ignore it.
        with contextlib.suppress(ValueError, SystemExit):
            signal.signal(signal.SIGTERM, signal.SIG_IGN)
        is_stored = _finish()
    finally:
        _exit_at_once(status or int(not is_stored))


class Termination:
    """Delays SIGTERM until the messages are sent. A thread does that, because the main one may hold any lock, or never wake."""

    def __init__(self) -> None:
        self._is_finished = False
        self._reader, self._writer = socket.socketpair()
        self._writer.setblocking(False)
        threading.Thread(target=self._watch, name="narad-termination", daemon=True).start()
        if (before := signal.set_wakeup_fd(self._writer.fileno())) != -1:
            signal.set_wakeup_fd(before)
        signal.signal(signal.SIGTERM, self._on_signal)

    def _is_installed(self) -> bool:
        return signal.getsignal(signal.SIGTERM) == self._on_signal

    def _on_signal(self, number: int, _: object) -> None:
        if self._is_finished:
            signal.signal(number, signal.SIG_DFL)
            signal.raise_signal(number)
        # The program may have a wake-up descriptor of its own.
        with contextlib.suppress(BlockingIOError):
            self._writer.send(bytes([number]))

    def _watch(self) -> None:
        while not (signal.SIGTERM in self._reader.recv(256) and self._is_installed()):
            pass
        try:
            _finish()
        finally:
            self._is_finished = True
            os.kill(os.getpid(), signal.SIGTERM)
            time.sleep(LAST_WAIT)
            _exit_at_once(128 + signal.SIGTERM)

    def remove(self) -> None:
        """Without this, a signal for a forked process would end its parent."""
        self._is_finished = True
        if (other := signal.set_wakeup_fd(-1)) != self._writer.fileno():
            signal.set_wakeup_fd(other)
        if self._is_installed():
            signal.signal(signal.SIGTERM, signal.SIG_DFL)


def _note_fork() -> None:
    global _is_forked, _termination
    _is_forked = True
    if _termination:
        _termination.remove()
        _termination = None


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_note_fork)
