"""The open sessions of this process, and their end when the interpreter exits."""

from __future__ import annotations

import atexit
import os
import threading
import time
from collections.abc import Callable
from typing import Any

from folkmoot import _native

CLOSE_IN_A_HURRY = 2.0
"""The seconds for closing a session after an interrupt or at exit. It then expires by itself."""


class Connection:
    """The state that all handles of a session share."""

    def __init__(self, native: _native.Session) -> None:
        self.native = native
        self.releasing: dict[object, object] = {}
        """The releases in progress, with their callers. A close must not overtake them."""
        self.held: set[Any] = set()
        """The grants, participants and owners, which must not end because no variable has them."""
        self.waiting: set[_native.Operation[Any]] = set()
        self.is_stopped: Callable[[], bool] | None = None
        """In a service, returns whether the waits of the work must end."""
        self.closing = False
        """Whether the session waits for the holders of its grants, and takes no new grants."""
        self.abandoned = False
        """Whether the session was closed without an answer from the cluster."""


class CallbackDispatcher(threading.Thread):
    """A thread of this package, which runs none of the program's code."""


OPEN: set[Connection] = set()
exiting = False
"""Whether the interpreter is exiting. No callback begins then, because it could not finish."""


def register(native: _native.Session) -> Connection:
    """Keeps a session open until the program closes it, or the cluster ends it."""
    OPEN.difference_update([old for old in OPEN.copy() if old.native.state() == "expired"])
    connection = Connection(native)
    OPEN.add(connection)
    return connection


def _close_all() -> None:
    global exiting
    exiting = True
    threads = set(threading.enumerate()) - {threading.current_thread()}
    others_run = any(not isinstance(thread, CallbackDispatcher) for thread in threads)
    # A daemon thread can work under a lock until the process ends, so nobody may get that before.
    idle = [connection for connection in OPEN.copy() if not (others_run and connection.held)]
    closing = [connection.native.close(CLOSE_IN_A_HURRY) for connection in idle]
    deadline = time.monotonic() + CLOSE_IN_A_HURRY
    while not all(close.is_done() for close in closing) and time.monotonic() < deadline:
        time.sleep(0.002)


atexit.register(_close_all)
os.register_at_fork(after_in_child=OPEN.clear)
