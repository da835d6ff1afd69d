"""SIGTERM and the first Ctrl-C, as the shutdown of services that have no event of their own."""

from __future__ import annotations

import os
import signal
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any

from folkmoot import _watchdog
from folkmoot._aftermath import Aftermath, Caller, Service

_listeners: list[Callable[[], object]] = []
_former: dict[int, Any] = {}
_callers: set[Caller] = set()


@contextmanager
def following(service: Service) -> Iterator[None]:
    """Lets a service take part in the shutdown if one in the main thread receives SIGTERM."""
    # A signal's handler must not start a thread.
    _watchdog.start()
    caller = Caller(service)
    try:
        _callers.add(caller)
        yield
    finally:
        caller.has_returned = True
        _callers.discard(caller)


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


def _handle(number: int, _: object) -> None:
    _restore(signal.SIGINT)
    if number == signal.SIGTERM:
        aftermath = Aftermath(_callers)
        for caller in _callers.copy():
            if caller.service.follows_signals:
                caller.service.shut_down()
        _watchdog.add(aftermath.check)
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
os.register_at_fork(after_in_child=_callers.clear)
