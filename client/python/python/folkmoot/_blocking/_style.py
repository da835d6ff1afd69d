"""How the blocking API waits and runs callbacks. `aio/_style.py` is its counterpart."""

from __future__ import annotations

import inspect
import itertools
import os
import select
import threading
import time
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from typing import Any, TypeVar

from folkmoot import _connections, _native
from folkmoot._connections import CallbackDispatcher
from folkmoot.errors import Forked

_F = TypeVar("_F")

# A signal that another thread receives does not interrupt the wait.
_PAUSE_MAX = 0.2

CANCELLATIONS: tuple[type[BaseException], ...] = ()
sleep = time.sleep


class _Reader:
    """Wakes the threads of this process when their operations have ended, through one socket."""

    def __init__(self) -> None:
        self.completions = _native.Completions()
        self.waiters: dict[int, threading.Lock] = {}

    def run(self) -> None:
        # Unlike a thread, a greenlet continues in the child of a fork.
        with suppress(Forked):
            while True:
                _until_readable(self.completions.fileno())
                for key in self.completions.drain():
                    if waiter := self.waiters.pop(key, None):
                        waiter.release()


def _until_readable(descriptor: int) -> None:
    # eventlet removes `poll`. Only its own `select` takes descriptors beyond 1023.
    if hasattr(select, "poll"):
        socket = select.poll()
        socket.register(descriptor, select.POLLIN)
        socket.poll()
    else:
        select.select([descriptor], [], [])


_keys = itertools.count()
_readers: dict[int, _Reader] = {}
"""The reader by the id of its process. A lock could be held during a fork or a signal."""


def _reader() -> _Reader:
    process = os.getpid()
    if reader := _readers.get(process):
        return reader
    new = _Reader()
    if (reader := _readers.setdefault(process, new)) is new:
        try:
            CallbackDispatcher(target=new.run, name="folkmoot-waits", daemon=True).start()
        except BaseException:
            del _readers[process]
            raise
    return reader


def until_done(operation: _native.Operation[Any], timeout: float | None) -> bool:
    """Waits without the GIL. Returns false if the timeout has passed."""
    deadline = None if timeout is None else time.monotonic() + timeout
    reader, key, woken = _reader(), next(_keys), threading.Lock()
    woken.acquire()
    try:
        reader.waiters[key] = woken
        operation.notify(reader.completions, key)
        while not operation.is_done():
            left = _PAUSE_MAX if deadline is None else deadline - time.monotonic()
            if left <= 0:
                return False
            woken.acquire(timeout=min(left, _PAUSE_MAX))
        return True
    finally:
        reader.waiters.pop(key, None)


def opens(method: _F) -> _F:
    """Marks a method that returns a context manager."""
    return method


def caller() -> object:
    return threading.current_thread()


def runs_beside(other: object) -> bool:
    """Returns whether a former `caller` is another thread, which has not ended."""
    return other is not caller() and other in threading.enumerate()


def check_handler(handler: object) -> None:
    optional = ("keep_following", "replica_dropped", "replica_split")
    present = (name for name in optional if callable(getattr(handler, name, None)))
    for name in ("prepare", "assigned", "revoked", "lost", *present):
        if inspect.iscoroutinefunction(getattr(handler, name)):
            raise TypeError(
                f"the handler's `{name}` cannot be `async def`: use `folkmoot.aio` for that"
            )


class Dispatcher:
    """A function of this package that runs in a thread of its own."""

    def __init__(self, work: Callable[[], None]) -> None:
        self._work = work
        # Before Python 3.13, Ctrl-C during `Thread.join` marks the running thread as ended.
        self._ended = threading.Event()

    def start(self) -> None:
        CallbackDispatcher(target=self._run, name="folkmoot-partitions", daemon=True).start()

    def _run(self) -> None:
        try:
            self._work()
        finally:
            self._ended.set()

    def join(self, timeout: float | None) -> bool:
        """Returns whether the function has ended within the timeout."""
        return self._ended.wait(timeout)


class Pool:
    """Runs callbacks in a limited number of threads, which end when none is left."""

    def __init__(self, threads: int) -> None:
        self._limit = threads
        self._threads = 0
        self._waiting: deque[tuple[Callable[[], bool], _native.Callback]] = deque()
        self._changed = threading.Condition()

    def start(self, partition: int, work: Callable[[], bool], callback: _native.Callback) -> None:
        with self._changed:
            self._waiting.append((work, callback))
            if self._threads >= self._limit:
                return
            thread = threading.Thread(target=self._run, name="folkmoot-partitions", daemon=True)
            try:
                thread.start()
            except RuntimeError:
                if self._threads:
                    return
                self._threads = 1
            else:
                self._threads += 1
                return
        # The system has no thread left.
        self._run()

    def _run(self) -> None:
        while True:
            with self._changed:
                if not self._waiting or _connections.exiting:
                    self._threads -= 1
                    self._changed.notify_all()
                    return
                work, callback = self._waiting.popleft()
            succeeded = False
            # `sys.exit` ends only its callback, because others wait for this thread.
            with suppress(BaseException):
                succeeded = work()
            callback.finish(succeeded)

    def cancel(self, partition: int) -> None:
        """Does nothing, because a thread cannot be stopped."""

    def join(self) -> None:
        with self._changed:
            self._changed.wait_for(lambda: not self._threads)
