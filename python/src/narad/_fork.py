"""Lets the objects of a client begin anew in a forked process. The child must never use or close the connections of its parent."""

import ctypes
import os
import weakref
from typing import Protocol


class Forkable(Protocol):
    def after_fork(self) -> None:
        """Replaces all state of the parent. It runs in the child, which has only one thread."""


_all = weakref.WeakSet[Forkable]()


def register(owner: Forkable) -> None:
    _all.add(owner)


def abandon(*inherited: object) -> None:
    """Keeps the objects from ever being finalized, even at the exit.

    Their finalizers would take the parent's sockets out of the epoll set that both processes share, and end its TLS sessions.
    """
    ctypes.pythonapi.Py_IncRef(ctypes.py_object(inherited))


def _begin_anew() -> None:
    for owner in list(_all):
        owner.after_fork()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_begin_anew)
