"""How the blocking API waits and runs callbacks. `aio/_style.py` is its counterpart."""

from __future__ import annotations

import inspect
import os
import select
import threading
import time
from collections.abc import Callable
from typing import Any, TypeVar

from folkmoot import _native
from folkmoot._connections import CallbackDispatcher

_F = TypeVar("_F")

# A signal that another thread receives does not interrupt the wait, and a signal's handler can take
# the wake-up of the wait that it has interrupted.
_PAUSE_MAX = 0.2

_of_thread = threading.local()


def until_done(operation: _native.Operation[Any], timeout: float | None) -> bool:
    """Waits without the GIL. Returns false if the timeout has passed."""
    if getattr(_of_thread, "process", None) != os.getpid():
        _of_thread.completions = _native.Completions()
        _of_thread.process = os.getpid()
    completions: _native.Completions = _of_thread.completions
    deadline = None if timeout is None else time.monotonic() + timeout
    operation.notify(completions, 0)
    socket = select.poll()
    socket.register(completions.fileno(), select.POLLIN)
    while True:
        completions.drain()
        if operation.is_done():
            return True
        left = _PAUSE_MAX if deadline is None else deadline - time.monotonic()
        if left <= 0:
            return False
        socket.poll(min(left, _PAUSE_MAX) * 1000)


def opens(method: _F) -> _F:
    """Marks a method that returns a context manager."""
    return method


def caller() -> object:
    return threading.current_thread()


def check_handler(handler: object) -> None:
    optional = ("keep_following", "replica_dropped", "replica_split")
    present = (name for name in optional if callable(getattr(handler, name, None)))
    for name in ("prepare", "assigned", "revoked", "lost", *present):
        if inspect.iscoroutinefunction(getattr(handler, name)):
            raise TypeError(
                f"the handler's `{name}` cannot be `async def`: use `folkmoot.aio` for that"
            )


class Background:
    """A function that runs in a thread of its own."""

    def __init__(self, work: Callable[[], None], *, is_dispatcher: bool = False) -> None:
        kind = CallbackDispatcher if is_dispatcher else threading.Thread
        self._thread = kind(target=self._run, args=[work], name="folkmoot-partitions", daemon=True)
        # Before Python 3.13, Ctrl-C during `Thread.join` marks the running thread as ended.
        self._ended = threading.Event()

    def _run(self, work: Callable[[], None]) -> None:
        try:
            work()
        finally:
            self._ended.set()

    def start(self) -> None:
        self._thread.start()

    def cancel(self) -> None:
        """Does nothing, because a thread cannot be stopped."""

    def is_caller(self) -> bool:
        return self._thread is threading.current_thread()

    def join(self, timeout: float | None) -> bool:
        """Returns whether the function has ended within the timeout."""
        return self._ended.wait(timeout)
