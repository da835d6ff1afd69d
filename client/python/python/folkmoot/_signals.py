"""SIGTERM and the first Ctrl-C, as the shutdown of all services in the main thread."""

from __future__ import annotations

import os
import signal
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any

_listeners: list[Callable[[], object]] = []
_former: dict[int, Any] = {}


@contextmanager
def calling(listener: Callable[[], object]) -> Iterator[None]:
    """Calls `listener` at these signals. Outside the main thread, this does nothing."""
    if threading.current_thread() is not threading.main_thread():
        yield
        return
    _listeners.append(listener)
    try:
        if not _former:
            for number in (signal.SIGTERM, signal.SIGINT):
                _former[number] = signal.signal(number, _handle)
        yield
    finally:
        _listeners[:] = [other for other in _listeners if other is not listener]
        if not _listeners:
            _reset()


def _handle(*_: object) -> None:
    _restore(signal.SIGINT)
    for listener in _listeners:
        listener()


def _restore(number: int) -> None:
    if signal.getsignal(number) is _handle:
        signal.signal(number, _former.get(number) or signal.SIG_DFL)


def _reset() -> None:
    for number in _former:
        _restore(number)
    _former.clear()
    _listeners.clear()


# A child of the work, as from `multiprocessing`, must still end at SIGTERM.
os.register_at_fork(after_in_child=_reset)
