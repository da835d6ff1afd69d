"""Ends a process that only lives on after SIGTERM has shut down its services.

The program has the signal in hand for as long as it does something that follows from the end of a
service: a thread or task that has called one still runs, another has moved to another place, or one
has begun during the shutdown. That may be a clean-up, which must not be killed. Any other process
has not noticed the signal.
"""

from __future__ import annotations

import asyncio
import itertools
import logging
import os
import signal
import sys
import threading
from collections.abc import Iterable, Iterator
from contextlib import suppress
from types import CodeType, FrameType
from typing import Any, Protocol

from folkmoot import _watchdog

_log = logging.getLogger("folkmoot")

_GRACE = 3.0
_LIBRARIES = ("asyncio.", "folkmoot.")

_Place = list[tuple[CodeType, int]]
"""The instructions at which the program's own functions in a stack are waiting."""


class Service(Protocol):
    """What a signal needs of a service, with or without asyncio."""

    follows_signals: bool
    takes_signals: bool

    def shut_down(self) -> None: ...

    def must_end(self) -> bool: ...


class Caller:
    """The thread, and under asyncio the task, in which a service runs."""

    def __init__(self, service: Service) -> None:
        self.service = service
        self.has_returned = False
        self.thread = threading.current_thread()
        self.task: asyncio.Task[Any] | None = None
        with suppress(RuntimeError):
            self.task = asyncio.current_task()


class _Loop:
    """The places at which an event loop's thread and tasks were waiting at the signal."""

    def __init__(self, loop: asyncio.AbstractEventLoop, thread: threading.Thread) -> None:
        self._loop = loop
        self._thread = thread
        self._thread_place: _Place | None = None
        self._task_places: dict[asyncio.Task[Any], _Place | None] = {}
        """A task that has begun after the signal has no place, so it has always moved on."""
        # The signal can arrive in the middle of a task, but in a callback all tasks wait.
        with suppress(RuntimeError):
            loop.call_soon_threadsafe(self._record)

    def _record(self) -> None:
        self._task_places = {task: _place(_frames_of_task(task)) for task in self._tasks()}
        self._thread_place = _place(_frames_of_thread(self._thread))

    def _tasks(self) -> list[asyncio.Task[Any]]:
        tasks = asyncio.all_tasks(self._loop)
        return [it for it in tasks if not it.get_name().startswith("folkmoot-")]

    def knows(self, task: asyncio.Task[Any] | None) -> bool:
        return task in self._task_places

    def adopt_new_tasks(self) -> None:
        self._task_places = {task: self._task_places.get(task) for task in self._tasks()}

    def has_moved_on(self) -> bool:
        if _place(_frames_of_thread(self._thread)) != self._thread_place:
            return True
        places = self._task_places.items()
        return any(not it.done() and _place(_frames_of_task(it)) != then for it, then in places)


class Aftermath:
    """The time after one SIGTERM."""

    def __init__(self, running: set[Caller]) -> None:
        self._running = running
        self._callers = list(running)
        self._loops = {it: _Loop(it.task.get_loop(), it.thread) for it in self._callers if it.task}
        self._thread_places: dict[threading.Thread, _Place | None] = {
            thread: _place(_frames_of_thread(thread)) for thread in _busy_threads()
        }
        self._stopped = {(it.thread, it.task) for it in self._callers}
        self._has_adopted = False
        self._idle_ticks = 0

    def check(self) -> bool:
        """Repeats the signal after the grace. The former handler is in place again by then."""
        self._shut_down_latecomers()
        if _is_exiting() or any(map(self._continues, self._callers)) or self._has_moved_thread():
            return True
        if not self._has_adopted:
            self._adopt()
            return True
        self._idle_ticks += 1
        if self._idle_ticks <= _GRACE / _watchdog.TICK:
            return True
        _log.warning(
            "SIGTERM has ended the services, but the process lives on: passing the signal to its"
            " former handler"
        )
        os.kill(os.getpid(), signal.SIGTERM)
        return False

    def _adopt(self) -> None:
        """Counts new threads and tasks as a clean-up. Only once, or a server's requests would."""
        self._has_adopted = True
        self._thread_places = {it: self._thread_places.get(it) for it in _busy_threads()}
        for loop in self._loops.values():
            loop.adopt_new_tasks()

    def _shut_down_latecomers(self) -> None:
        """Ends the services of threads and tasks that the signal has found in their set-up."""
        for caller in self._running.copy():
            if caller.service.takes_signals and self._is_latecomer(caller):
                self._stopped.add((caller.thread, caller.task))
                caller.service.shut_down()

    def _is_latecomer(self, caller: Caller) -> bool:
        # Whoever has seen a service end, and starts another, has decided to continue.
        if (caller.thread, caller.task) in self._stopped:
            return False
        if any(thread is caller.thread for thread, _ in self._stopped):
            return any(loop.knows(caller.task) for loop in self._loops.values())
        return caller.thread in self._thread_places

    def _continues(self, caller: Caller) -> bool:
        if not caller.has_returned:
            # The clean-up can have set the event of a service that follows no signals.
            return caller.service.must_end()
        if _has_ended(caller.thread) or _waits_in_pool(caller.thread):
            return False
        return not caller.task or not caller.task.done() or self._loops[caller].has_moved_on()

    def _has_moved_thread(self) -> bool:
        places = self._thread_places
        known = (thread for thread in _busy_threads() if thread in places)
        return any(_place(_frames_of_thread(thread)) != places[thread] for thread in known)


def _busy_threads() -> list[threading.Thread]:
    """Returns the threads for whose work the main thread would wait at its end."""
    others = (it for it in threading.enumerate() if it is not threading.main_thread())
    return [it for it in others if not it.daemon and not _waits_in_pool(it)]


def _has_ended(thread: threading.Thread) -> bool:
    # The main thread counts as alive while the interpreter waits for the threads of executors.
    is_joining = thread is threading.main_thread() and getattr(threading, "_SHUTTING_DOWN", False)
    return is_joining or not thread.is_alive()


def _is_exiting() -> bool:
    """Returns whether only the handlers of `atexit` are left, which are a clean-up too."""
    return all(thread.daemon or _has_ended(thread) for thread in threading.enumerate())


def _waits_in_pool(thread: threading.Thread) -> bool:
    """Returns whether an executor's thread has finished its function, as after `to_thread`."""
    frames = _frames_of_thread(thread)
    return bool(frames) and _module(frames[-1]) == "concurrent.futures.thread"


def _frames_of_thread(thread: threading.Thread) -> list[FrameType]:
    """Returns the stack, with the outermost frame first."""
    frames = []
    frame = sys._current_frames().get(thread.ident or 0)
    while frame:
        frames.append(frame)
        frame = frame.f_back
    return frames[::-1]


def _frames_of_task(task: asyncio.Task[Any]) -> Iterator[FrameType]:
    coroutine: object = task.get_coro()
    while frame := getattr(coroutine, "cr_frame", None):
        yield frame
        coroutine = getattr(coroutine, "cr_await", None)


def _place(frames: Iterable[FrameType]) -> _Place:
    own = itertools.takewhile(lambda frame: not _module(frame).startswith(_LIBRARIES), frames)
    return [(frame.f_code, frame.f_lasti) for frame in own]


def _module(frame: FrameType) -> str:
    return str(frame.f_globals.get("__name__"))
