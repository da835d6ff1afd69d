"""The open sessions of this process, and their end when the interpreter exits."""

from __future__ import annotations

import atexit
import os
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from typing import Any

from folkmoot import _native
from folkmoot.errors import Forked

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
        self.is_service = False
        """Whether the session is a service's own, so that an interrupt begins its shutdown."""
        self.exits_on_overrun = False
        self._is_shutting_down = False

    def begin_shutdown(self, *, is_close: bool = False) -> None:
        """Lets the session's releases, acknowledgements and close share the shutdown timeout.

        A close of a client or a cache belongs to the last shutdown, however long ago that was.
        """
        if not self._is_shutting_down:
            self._is_shutting_down = True
            with suppress(Forked):
                self.native.begin_shutdown(is_close)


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
    for connection in idle:
        connection.begin_shutdown(is_close=True)
    closing = [connection.native.close(CLOSE_IN_A_HURRY) for connection in idle]
    deadline = time.monotonic() + CLOSE_IN_A_HURRY
    while not all(close.is_done() for close in closing) and time.monotonic() < deadline:
        time.sleep(0.002)


atexit.register(_close_all)
os.register_at_fork(after_in_child=OPEN.clear)
