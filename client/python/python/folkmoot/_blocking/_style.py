"""How the blocking API waits and runs callbacks. `aio/_style.py` is its counterpart."""

from __future__ import annotations

import contextvars
import inspect
import itertools
import logging
import os
import select
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from typing import Any, TypeVar

from folkmoot import _connections, _native
from folkmoot._connections import CallbackDispatcher
from folkmoot._values import Follower
from folkmoot.errors import Forked

_F = TypeVar("_F")

_log = logging.getLogger("folkmoot")

# A signal that another thread receives does not interrupt the wait.
_PAUSE_MAX = 0.2
_PAUSE_WITHOUT_READER = 0.002

_KINDS = ("lost", "revoked", "assigned", "replica")
# The threads that each kind can have in a full pool, so that no kind holds up another.
_RESERVED = 16

CANCELLATIONS: tuple[type[BaseException], ...] = ()
sleep = time.sleep


class _Reader:
    """Wakes the threads of this process when their operations have ended, through one socket."""

    def __init__(self) -> None:
        self.completions = _native.Completions()
        self.waiters: dict[int, threading.Lock] = {}
        self.pause = _PAUSE_MAX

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
        except BaseException as error:
            del _readers[process]
            new.pause = _PAUSE_WITHOUT_READER
            # If the system has no thread left, or the interpreter is exiting, each caller polls.
            if not isinstance(error, RuntimeError):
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
            woken.acquire(timeout=min(left, reader.pause))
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
    optional = (
        "replicas_at_start",
        "keep_following",
        "replica_dropped",
        "replica_split",
        "replica_merged",
    )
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
        # Another thread can close the owner before `start`, when `Thread.join` would raise.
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


_Job = tuple[Callable[[], bool], _native.Callback]


class Pool:
    """Runs callbacks in a limited number of threads, which end when none is left."""

    def __init__(self, threads: int) -> None:
        self._limit = threads
        self._running = dict.fromkeys(_KINDS, 0)
        self._waiting: dict[str, dict[int, _Job]] = {kind: {} for kind in _KINDS}
        self._warned: set[str] = set()
        self._changed = threading.Condition()

    def start(
        self, name: str, partition: int, work: Callable[[], bool], callback: _native.Callback
    ) -> None:
        kind = name if name in _KINDS else "replica"
        with self._changed:
            has_room = self._has_room(kind)
            if has_room and self._spawn(kind, (work, callback)):
                return
            if waits := self._running[kind] > 0:
                self._waiting[kind][partition] = work, callback
            else:
                self._running[kind] += 1
        if not waits:
            # The system has no thread left.
            self._run(kind, (work, callback))
        elif name not in self._warned:
            self._warned.add(name)
            _log.warning(
                "the callback `%s` of partition %d, and further ones, cannot begin until others"
                " return, although this member keeps their partitions: let callbacks return, or %s",
                name,
                partition,
                "raise the system's limit of threads"
                if has_room
                else f"pass `partitions` more than `threads={self._limit}`",
            )

    def _has_room(self, kind: str) -> bool:
        is_reserved = self._running[kind] < min(_RESERVED, self._limit)
        return is_reserved or sum(self._running.values()) < self._limit

    def _spawn(self, kind: str, job: _Job) -> bool:
        try:
            threading.Thread(
                target=self._run, args=(kind, job), name="folkmoot-partitions", daemon=True
            ).start()
        except RuntimeError:
            return False
        self._running[kind] += 1
        return True

    def _run(self, kind: str, job: _Job) -> None:
        while True:
            (work, callback), succeeded = job, False
            # `sys.exit` ends only its callback, because others wait for this thread.
            with suppress(BaseException):
                succeeded = not _connections.exiting and work()
            with self._changed:
                callback.finish(succeeded)
                self._running[kind] -= 1
                # Its own kind comes first, which therefore never waits without a thread.
                due = [it for it in (kind, *_KINDS) if self._waiting[it] and self._has_room(it)]
                if not due:
                    self._changed.notify_all()
                    return
                kind = due[0]
                self._running[kind] += 1
                job = self._waiting[kind].pop(next(iter(self._waiting[kind])))

    def cancel(self, partition: int) -> None:
        """Drops a callback that has not begun."""
        with self._changed:
            for waiting in self._waiting.values():
                if partition in waiting:
                    _, callback = waiting.pop(partition)
                    callback.finish(False)

    def interrupt(self, partition: int) -> None:
        """Does nothing, because a thread cannot be stopped."""

    def join(self) -> None:
        with self._changed:
            self._changed.wait_for(lambda: not any(self._running.values()))


def check_sent(result: object) -> None:
    """Refuses the result of a `send` that has left its work undone."""
    if inspect.iscoroutine(result):
        result.close()
        raise TypeError("`send` has returned a coroutine: use `folkmoot.aio` for that")


class Senders:
    """Runs each send to a follower in a thread, because the caller must outlast one that hangs.

    A thread cannot be stopped. So the abandoned ones are limited, for each process of a follower.
    """

    def __init__(self, threads: int) -> None:
        self._limit = threads
        self._abandoned: dict[threading.Event, tuple[str, int]] = {}
        """The receivers of the abandoned sends that still run, by the events of their ends."""

    def start(
        self, follower: Follower, work: Callable[[], bool], sending: _native.Sending
    ) -> Callable[[], object]:
        """Returns a function that abandons the send. Raises `RuntimeError` without a thread."""
        receiver, ended = (follower.member, follower.incarnation), threading.Event()
        if list(self._abandoned.copy().values()).count(receiver) >= self._limit:
            raise RuntimeError(
                f"{self._limit} earlier sends to this follower still hang: give `send` a timeout"
            )

        def run() -> None:
            succeeded = False
            # `sys.exit` ends only this send.
            with suppress(BaseException):
                succeeded = work()
            ended.set()
            self._abandoned.pop(ended, None)
            sending.finish(succeeded)

        def abandon() -> None:
            if not ended.is_set():
                self._abandoned[ended] = receiver
            # The send can have ended before the entry was there.
            if ended.is_set():
                self._abandoned.pop(ended, None)

        # Like a task, the thread sees the caller's context variables.
        context = contextvars.copy_context()
        threading.Thread(target=context.run, args=(run,), name="folkmoot-send", daemon=True).start()
        return abandon
