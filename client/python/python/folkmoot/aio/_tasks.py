"""How services and caches wait under asyncio. `_blocking/_tasks.py` is its counterpart."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Coroutine
from contextlib import suppress
from typing import Any, TypeAlias

from folkmoot._connections import CallbackDispatcher

Event: TypeAlias = asyncio.Event
Answer: TypeAlias = Awaitable[bool]
Returned: TypeAlias = Awaitable[object]
Spawned: TypeAlias = Coroutine[Any, Any, None]
Job: TypeAlias = asyncio.Task[None]

# The loop has only weak references to its tasks.
_running: set[asyncio.Task[None]] = set()


class Flag:
    """An event for objects that outlive their loop. Any thread and any loop can use it."""

    def __init__(self) -> None:
        self._is_set = False
        self._waiters: set[tuple[asyncio.AbstractEventLoop, Event]] = set()

    def is_set(self) -> bool:
        return self._is_set

    def set(self) -> None:
        self._is_set = True
        for loop, woken in self._waiters.copy():
            # The loop can have been closed without cancelling its tasks.
            with suppress(RuntimeError):
                loop.call_soon_threadsafe(woken.set)

    def clear(self) -> None:
        self._is_set = False

    async def wait(self) -> bool:
        woken = Event()
        waiter = asyncio.get_running_loop(), woken
        try:
            self._waiters.add(waiter)
            return self._is_set or await woken.wait()
        finally:
            self._waiters.discard(waiter)


async def is_set_within(event: Event | Flag, timeout: float | None) -> bool:
    if event.is_set():
        return True
    with suppress(TimeoutError):
        async with asyncio.timeout(timeout):
            return await event.wait()
    return event.is_set()


def spawn(work: Callable[[], Coroutine[Any, Any, None]]) -> Job:
    task = asyncio.get_running_loop().create_task(work(), name="folkmoot-service")
    _running.add(task)
    task.add_done_callback(_running.discard)
    return task


def respawn(work: Callable[[], Coroutine[Any, Any, None]], ready: Flag) -> Job | None:
    """Spawns from a plain function, which must not block the loop until `ready`."""
    try:
        asyncio.get_running_loop()
    except RuntimeError:
        _run_in_thread(work)
        return None
    return spawn(work)


def has_halted(job: Job) -> bool:
    """Returns whether the job makes no progress, as after the end of its loop."""
    return job.done() or not job.get_loop().is_running()


def move_to_thread(job: Job, work: Callable[[], Coroutine[Any, Any, None]]) -> None:
    """Replaces a halted job. The caller's loop could end again before the work has begun."""
    # A loop that was only stopped can run again.
    with suppress(RuntimeError):
        job.cancel()
    _run_in_thread(work)


def _run_in_thread(work: Callable[[], Coroutine[Any, Any, None]]) -> None:
    thread = CallbackDispatcher(target=lambda: asyncio.run(work()), name="folkmoot-service")
    thread.daemon = True
    thread.start()


def is_stray_cancellation(error: BaseException) -> bool:
    """Returns whether the work has only awaited a task that it had cancelled itself."""
    task = asyncio.current_task()
    return isinstance(error, asyncio.CancelledError) and task is not None and not task.cancelling()


def check_work(work: object) -> None:
    """Does nothing, because `await` refuses the result of a blocking function."""
