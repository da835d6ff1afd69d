"""How services and caches wait under asyncio. `_blocking/_tasks.py` is its counterpart."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Coroutine
from typing import Any, TypeAlias

Event: TypeAlias = asyncio.Event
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
    task = asyncio.create_task(work(), name="folkmoot-cache")
    _running.add(task)
    task.add_done_callback(_running.discard)


def check_work(work: object) -> None:
    """Does nothing, because `await` refuses the result of a blocking function."""
