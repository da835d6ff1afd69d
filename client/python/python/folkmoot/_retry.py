"""Whether and when services and local copies try again."""

from __future__ import annotations

import random
import time

from folkmoot import codes
from folkmoot.errors import FolkmootError, Forked, NotHeld, Stopped, Unavailable

_PAUSE_FIRST = 0.1
_PAUSE_LAST = 4.0
# An operator takes long, and the handshakes of a refused fleet overload the servers meanwhile.
_PAUSE_FOR_OPERATOR = 30.0
# After an attempt that has lasted this long, the pauses are short again.
_STEADY = 30.0


def now() -> float:
    """Reads a clock that continues while the machine is suspended."""
    return time.clock_gettime(getattr(time, "CLOCK_BOOTTIME", time.CLOCK_MONOTONIC))


def doubled(failures: int, first: float, last: float) -> float:
    """Returns the pause after this many failures."""
    return min(first * 2.0 ** min(failures - 1, 32), last) if failures > 0 else 0


class Pauses:
    """The pauses before attempts, of which the first is zero."""

    def __init__(self) -> None:
        self._due = 0.0
        self._limit = _PAUSE_LAST
        self._began = now()

    def failed(self, error: BaseException) -> None:
        """Lets the next pause grow further if the error needs an operator."""
        # A refused certificate has no code of its own.
        if not is_curable(error, False) and (
            is_curable(error, True) or isinstance(error, Unavailable)
        ):
            self._limit = _PAUSE_FOR_OPERATOR

    def next(self) -> float:
        if now() - self._began >= _STEADY:
            self._due = _PAUSE_FIRST
        longest = min(self._due, self._limit)
        pause = longest * random.uniform(0.5, 1)
        self._due, self._limit = max(2 * longest, _PAUSE_FIRST), _PAUSE_LAST
        self._began = now() + pause
        return pause


def is_curable(error: BaseException, has_worked: bool) -> bool:
    """Looks an error up in the table. Only what `has_worked` waits for an operator."""
    if isinstance(error, Stopped):
        return True
    # These mistakes of the program only borrow the codes of errors that pass.
    if isinstance(error, Forked | NotHeld):
        return False
    if isinstance(error, FolkmootError):
        cure = codes._cures.get(error.code)
        return error.retryable or cure == "new-session" or (has_worked and cure == "operator")
    if isinstance(error, BaseExceptionGroup):
        return all(is_curable(inner, has_worked) for inner in error.exceptions)
    return error.__cause__ is not None and is_curable(error.__cause__, has_worked)
