"""How blocking services and caches wait. `aio/_tasks.py` is its counterpart."""

from __future__ import annotations

import inspect
import threading
from collections.abc import Callable
from concurrent.futures import CancelledError
from typing import TypeAlias

from folkmoot._connections import CallbackDispatcher

Event: TypeAlias = threading.Event
Answer: TypeAlias = bool
Returned: TypeAlias = object
Flag: TypeAlias = threading.Event
Spawned: TypeAlias = None
Job: TypeAlias = threading.Thread

_RESPAWN_PATIENCE = 5.0


def is_set_within(event: Event, timeout: float | None) -> bool:
    return event.wait(timeout)


def spawn(work: Callable[[], None]) -> Job:
    thread = CallbackDispatcher(target=work, name="folkmoot-service", daemon=True)
    thread.start()
    return thread


def respawn(work: Callable[[], None], ready: Flag) -> Job | None:
    """Spawns, and waits briefly, because the first read can come long after the fork."""
    job = spawn(work)
    ready.wait(_RESPAWN_PATIENCE)
    return job


def has_halted(job: Job) -> bool:
    """Returns false, because a thread depends on no event loop."""
    return False


def move_to_thread(job: Job, work: Callable[[], None]) -> None:
    spawn(work)


def is_stray_cancellation(error: BaseException) -> bool:
    """Returns whether the work has only waited for a future that it had cancelled itself."""
    return isinstance(error, CancelledError)


def check_work(work: object) -> None:
    if inspect.iscoroutinefunction(work):
        raise TypeError("the work cannot be `async def`: use `folkmoot.aio` for that")
