"""How blocking services and caches wait. `aio/_tasks.py` is its counterpart."""

from __future__ import annotations

import _thread
import inspect
import threading
from collections.abc import Callable
from typing import TypeAlias

from folkmoot._connections import CallbackDispatcher

Event: TypeAlias = threading.Event
Answer: TypeAlias = bool
Returned: TypeAlias = object

_RESPAWN_PATIENCE = 5.0


def is_set_within(event: Event, timeout: float | None) -> bool:
    return event.wait(timeout)


def spawn(work: Callable[[], None]) -> None:
    CallbackDispatcher(target=work, name="folkmoot-service", daemon=True).start()


def respawn(work: Callable[[], None], ready: Event) -> None:
    """Spawns, and waits briefly, because the first read can come long after the fork."""
    spawn(work)
    ready.wait(_RESPAWN_PATIENCE)


def setter(event: Event) -> Callable[[], object]:
    """Returns a function with which a signal's handler can set the event."""
    # The interrupted thread can hold the event's lock.
    return lambda: _thread.start_new_thread(event.set, ())


def check_work(work: object) -> None:
    if inspect.iscoroutinefunction(work):
        raise TypeError("the work cannot be `async def`: use `folkmoot.aio` for that")
