"""Stops workers on SIGINT and SIGTERM. The program's own handlers come back when the last worker of the main thread ends."""

import contextlib
import signal
import threading
from collections.abc import Callable, Iterator
from typing import Any

_stops = list[Callable[[], None]]()
_before = dict[signal.Signals, Any]()
_on_main_thread = 0


def _stop_all(*_: object) -> None:
    for stop in _stops.copy():
        stop()


@contextlib.contextmanager
def calling(stop: Callable[[], None]) -> Iterator[None]:
    """Only the main thread can catch signals. While a worker runs there, they stop the workers of other threads too."""
    global _on_main_thread
    is_main = threading.current_thread() is threading.main_thread()
    _stops.append(stop)
    if is_main:
        if not _on_main_thread:
            _before.update({number: signal.signal(number, _stop_all) for number in (signal.SIGINT, signal.SIGTERM)})
        _on_main_thread += 1
    try:
        yield
    finally:
        _stops.remove(stop)
        if is_main:
            _on_main_thread -= 1
            if not _on_main_thread:
                for number, handler in _before.items():
                    signal.signal(number, signal.SIG_DFL if handler is None else handler)
