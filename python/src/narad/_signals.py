"""Stops workers on SIGINT and SIGTERM.

The program's own handlers come back when the last worker of the main thread ends, and in a forked process.
"""

import contextlib
import os
import signal
import threading
from collections.abc import Callable, Iterator
from typing import Any

_SIGNALS = (signal.SIGINT, signal.SIGTERM)
_stops = dict[object, Callable[[], None]]()
_on_main_thread = set[object]()
_before = dict[signal.Signals, Any]()
_forking = threading.local()


def _stop_all(*_: object) -> None:
    for stop in _stops.copy().values():
        stop()


def _restore() -> None:
    for number, handler in _before.items():
        signal.signal(number, signal.SIG_DFL if handler is None else handler)
    _before.clear()


@contextlib.contextmanager
def calling(stop: Callable[[], None]) -> Iterator[None]:
    """Only the main thread can catch signals. While a worker runs there, they stop the workers of other threads too."""
    run = object()
    is_main = threading.current_thread() is threading.main_thread()
    _stops[run] = stop
    if is_main:
        if not _on_main_thread:
            _before.update({number: signal.signal(number, _stop_all) for number in _SIGNALS})
        _on_main_thread.add(run)
    try:
        yield
    finally:
        _stops.pop(run, None)
        _on_main_thread.discard(run)
        if is_main and not _on_main_thread:
            _restore()


def _block() -> None:
    """Without this, a child loses a signal that arrives before it has restored the handlers."""
    _forking.mask = signal.pthread_sigmask(signal.SIG_BLOCK, _SIGNALS) if _before else None


def _unblock() -> None:
    if _forking.mask is not None:
        signal.pthread_sigmask(signal.SIG_SETMASK, _forking.mask)


def _forget_workers() -> None:
    _stops.clear()
    _on_main_thread.clear()
    _restore()
    _unblock()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(before=_block, after_in_parent=_unblock, after_in_child=_forget_workers)
