"""What differs once gevent has turned threads into greenlets. No other module knows gevent.

asyncio allows one running loop in a thread of the system, and every greenlet there sees it. So a client's loop always gets a real
thread, and the program's code stays in its own. gevent's locks belong to one thread, so the loop never touches those of a caller.
"""

import operator
import sys
import threading
from collections.abc import Callable
from typing import Any

# Calls a function that does not wait. Calls keep their order.
Handover = Callable[[Callable[[], object]], object]


def _gevent() -> Any:
    monkey = sys.modules.get("gevent.monkey")
    return sys.modules["gevent"] if monkey and monkey.is_module_patched("threading") else None


def real_lock() -> threading.Lock:
    """Returns a lock for real threads. A greenlet must not yield while it holds it."""
    lock: threading.Lock = gevent.monkey.get_original("_thread", "allocate_lock")() if (gevent := _gevent()) else threading.Lock()
    return lock


def start_real_thread(name: str, run: Callable[[], None], on_end: Callable[[], object]) -> None:
    """The interpreter must not exit between the end of `run` and `on_end`: it crashes if it stops a thread amid a switch of greenlets."""

    def main() -> None:
        try:
            run()
            if gevent := _gevent():
                gevent.get_hub().destroy(destroy_loop=True)
        finally:
            on_end()

    if gevent := _gevent():
        gevent.monkey.get_original("_thread", "start_new_thread")(main, ())
    else:
        threading.Thread(target=main, name=name, daemon=True).start()


def handover() -> Handover:
    """Returns the way for another thread to use the locks, queues and futures of the calling one."""
    if gevent := _gevent():
        loop = gevent.get_hub().loop
        return lambda call: loop.run_callback_threadsafe(gevent.spawn, call)
    return operator.call


def expect_handover() -> Callable[[], object]:
    """Until the returned function is called, gevent does not take a thread that only waits for a deadlock."""
    if gevent := _gevent():
        watcher = gevent.get_hub().loop.async_()
        watcher.start(lambda: None)
        return lambda: watcher.close()
    return lambda: None
