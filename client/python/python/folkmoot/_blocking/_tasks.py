"""How blocking services and caches wait. `aio/_tasks.py` is its counterpart."""

from __future__ import annotations

import inspect
import threading
from collections.abc import Callable
from typing import TypeAlias

from folkmoot._connections import CallbackDispatcher

Event: TypeAlias = threading.Event
Returned: TypeAlias = object


def is_set_within(event: Event, timeout: float | None) -> bool:
    return event.wait(timeout)


def spawn(work: Callable[[], None]) -> None:
    CallbackDispatcher(target=work, name="folkmoot-cache", daemon=True).start()


def check_work(work: object) -> None:
    if inspect.iscoroutinefunction(work):
        raise TypeError("the work cannot be `async def`: use `folkmoot.aio.run` for that")
