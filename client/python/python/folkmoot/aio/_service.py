"""Work that continues across the ends of sessions."""

from __future__ import annotations

import logging
import math
import random
import time
from collections.abc import Callable
from contextlib import suppress
from typing import Any

from folkmoot import _connections, codes
from folkmoot._values import SessionState, checked
from folkmoot.errors import FolkmootError, Forked

from ._session import Session, connect
from ._tasks import Event, Returned, check_work, is_set_within

_log = logging.getLogger("folkmoot")

_PAUSE_FIRST = 0.1
_PAUSE_LAST = 4.0
# After work that has lasted this long, the pauses are short again.
_STEADY = 30.0
_CHECK_EVERY = 0.1


class Stop:
    """The request that a service's work returns: its session has ended, or `shutdown` is set."""

    def __init__(self, session: Session, shutdown: Event) -> None:
        self._session = session
        self._shutdown = shutdown

    def is_set(self) -> bool:
        """Returns whether the work must return."""
        has_ended = self._session.state in (SessionState.EXPIRED, SessionState.CLOSED)
        return has_ended or self._shutdown.is_set()

    async def wait(self, timeout: float | None = None) -> bool:
        """Waits until the work must return. Returns false if `timeout` seconds pass first."""
        deadline = math.inf if timeout is None else time.monotonic() + checked(timeout)
        while not self.is_set():
            left = deadline - time.monotonic()
            if left <= 0:
                return False
            await is_set_within(self._shutdown, min(left, _CHECK_EVERY))
        return True


async def run(
    work: Callable[[Session, Stop], Returned], *, shutdown: Event | None = None, **settings: Any
) -> None:
    """Runs `work` with a session, and again with a new one whenever that has expired.

    The session is closed only after the work has returned, so two runs never overlap. The pauses
    between them grow from 0.1 to 4 s. The work also runs again after an error that a new session
    can cure: an outage, an unknown outcome, a lost grant, a watch that has ended, or a member's id
    that is still in use. Any other result of the work while its session lives ends the service,
    and so do an interrupt and a cancellation.

    Args:
        work: The function to run in this thread or task. It must return when its `Stop` is set.
        shutdown: An event that sets the `Stop`, and ends the service. It interrupts no other wait.
        settings: The arguments of `connect`.
    """
    check_work(work)
    shutdown = shutdown or Event()
    pause = 0.0
    while not await is_set_within(shutdown, random.uniform(pause / 2, pause)):
        pause = min(max(2 * pause, _PAUSE_FIRST), _PAUSE_LAST)
        try:
            session = await connect(**settings)
        except FolkmootError as error:
            if not error.retryable:
                raise
            _log.warning("cannot open a session: trying again: %s", error)
            continue
        began = time.monotonic()
        reason = await _run_once(work, session, shutdown)
        if reason is None or shutdown.is_set() or _connections.exiting:
            return
        _log.warning("continuing with a new session: %s", reason)
        if time.monotonic() - began >= _STEADY:
            pause = _PAUSE_FIRST


async def _run_once(
    work: Callable[[Session, Stop], Returned], session: Session, shutdown: Event
) -> str | None:
    """Runs the work, and closes its session. Returns the reason to run it again, if any."""
    try:
        if not shutdown.is_set():
            await work(session, Stop(session, shutdown))
    except BaseException as error:
        repeats = isinstance(error, Exception) and (_is_curable(error) or _has_expired(session))
        await session.__aexit__(type(error), error, error.__traceback__)
        if not repeats:
            raise
        return repr(error)
    reason = "the session has expired" if _has_expired(session) else None
    # After an error, the session has ended already, or expires.
    with suppress(FolkmootError):
        await session.close()
    return reason


def _has_expired(session: Session) -> bool:
    return session.state is SessionState.EXPIRED


def _is_curable(error: BaseException) -> bool:
    if isinstance(error, FolkmootError):
        return not isinstance(error, Forked) and (error.retryable or error.code in codes._curable)
    # A task group raises a group of exceptions, whose class Python 3.10 lacks.
    if isinstance(grouped := getattr(error, "exceptions", None), tuple):
        return all(_is_curable(inner) for inner in grouped)
    return error.__cause__ is not None and _is_curable(error.__cause__)
