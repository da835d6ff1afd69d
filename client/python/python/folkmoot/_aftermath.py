"""Ends a process that only lives on after SIGTERM has shut down its services.

The program has the signal in hand for as long as it does something that follows from the end of a
service: a thread or task that has called one still runs, or a task has moved to another `await`.
That may be a clean-up, which must not be killed. Any other process has not noticed the signal.
"""

from __future__ import annotations

import asyncio
import itertools
import logging
import os
import signal
import sys
import threading
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from types import CodeType, FrameType
from typing import Any

from folkmoot import _watchdog

_log = logging.getLogger("folkmoot")

_GRACE = 3.0
_LIBRARIES = ("asyncio.", "folkmoot.")

_Place = list[tuple[CodeType, int]]
"""The instructions at which the program's own functions in a stack are waiting."""


class Caller:
    """The thread, and under asyncio the task, in which a service runs."""

    def __init__(self, shut_down: Callable[[], object]) -> None:
        self.shut_down = shut_down
        self.has_returned = False
        self.thread = threading.current_thread()
        self.task: asyncio.Task[Any] | None = None
        with suppress(RuntimeError):
            self.task = asyncio.current_task()


class _Loop:
    """The places at which an event loop's thread and tasks were waiting at the signal."""

    def __init__(self, loop: asyncio.AbstractEventLoop, thread: threading.Thread) -> None:
        self._thread = thread
        self._thread_place: _Place | None = None
        self._task_places: dict[asyncio.Task[Any], _Place] = {}
        # The signal can arrive in the middle of a task, but in a callback all tasks wait.
        with suppress(RuntimeError):
            loop.call_soon_threadsafe(self._record)

    def _record(self) -> None:
        tasks = (it for it in asyncio.all_tasks() if not it.get_name().startswith("folkmoot-"))
        self._task_places = {task: _place(_frames_of_task(task)) for task in tasks}
        self._thread_place = _place(_frames_of_thread(self._thread))

    def has_moved_on(self) -> bool:
        if _place(_frames_of_thread(self._thread)) != self._thread_place:
            return True
        places = self._task_places.items()
        return any(not it.done() and _place(_frames_of_task(it)) != then for it, then in places)


class Aftermath:
    """The time after one SIGTERM."""

    def __init__(self, callers: list[Caller]) -> None:
        self._callers = callers
        self._loops = {it: _Loop(it.task.get_loop(), it.thread) for it in callers if it.task}
        self._idle_ticks = 0

    def check(self) -> bool:
        """Repeats the signal after the grace. The former handler is in place again by then."""
        if _is_exiting() or any(map(self._continues, self._callers)):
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

    def _continues(self, caller: Caller) -> bool:
        if not caller.has_returned:
            return True
        if _has_ended(caller.thread) or _waits_in_pool(caller.thread):
            return False
        return not caller.task or not caller.task.done() or self._loops[caller].has_moved_on()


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
