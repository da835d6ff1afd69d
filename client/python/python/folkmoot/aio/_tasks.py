"""How services and caches wait under asyncio. `_blocking/_tasks.py` is its counterpart."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Coroutine
from typing import Any, TypeAlias

Event: TypeAlias = asyncio.Event
Answer: TypeAlias = Awaitable[bool]
Returned: TypeAlias = Awaitable[object]

# The loop has only weak references to its tasks.
_running: set[asyncio.Task[None]] = set()


async def is_set_within(event: Event, timeout: float | None) -> bool:
    if event.is_set():
        return True
    # Before Python 3.12, `wait_for` can swallow a cancellation.
    waiting = asyncio.create_task(event.wait())
    try:
        done, _ = await asyncio.wait([waiting], timeout=timeout)
    finally:
        waiting.cancel()
    return bool(done)


def spawn(work: Callable[[], Coroutine[Any, Any, None]]) -> None:
    task = asyncio.get_running_loop().create_task(work(), name="folkmoot-service")
    _running.add(task)
    task.add_done_callback(_running.discard)


def respawn(work: Callable[[], Coroutine[Any, Any, None]], ready: Event) -> None:
    """Spawns from a plain function, which must not block the loop until `ready`."""
    spawn(work)


def setter(event: Event) -> Callable[[], object]:
    """Returns a function with which a signal's handler can set the event."""
    loop = asyncio.get_running_loop()
    return lambda: loop.call_soon_threadsafe(event.set)


def check_work(work: object) -> None:
    """Does nothing, because `await` refuses the result of a blocking function."""
