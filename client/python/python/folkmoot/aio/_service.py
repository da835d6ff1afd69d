"""Work that continues across the ends of sessions."""

from __future__ import annotations

import logging
import math
import time
from collections.abc import Callable
from contextlib import suppress
from typing import Any

from folkmoot import _connections
from folkmoot._retry import Pauses, is_curable
from folkmoot._values import SessionState, checked
from folkmoot.errors import FolkmootError

from ._base import CHECK_EVERY
from ._session import CONNECT_STOP, Session, connect
from ._tasks import Event, Returned, check_work, is_set_within

_log = logging.getLogger("folkmoot")


class Stop:
    """The request that a service's work returns. Once it is set, it stays set."""

    def __init__(self, session: Session, shutdown: Event) -> None:
        self._session = session
        self._shutdown = shutdown
        self._is_lost: Callable[[], bool] = lambda: False
        self._was_set = False

    def is_set(self) -> bool:
        """Returns whether the work must return."""
        if self._session._has_ended() or self._shutdown.is_set() or self._is_lost():
            self._was_set = True
        return self._was_set

    async def wait(self, timeout: float | None = None) -> bool:
        """Waits until the work must return. Returns false if `timeout` seconds pass first."""
        deadline = math.inf if timeout is None else time.monotonic() + checked(timeout)
        while not self.is_set():
            left = deadline - time.monotonic()
            if left <= 0:
                return False
            await is_set_within(self._shutdown, min(left, CHECK_EVERY))
        return True


async def run(
    work: Callable[[Session, Stop], Returned], *, shutdown: Event | None = None, **settings: Any
) -> None:
    """Runs `work` with a session, and again with a new one whenever that has expired.

    The session is closed only after the work has returned, so two runs never overlap. The pauses
    between them grow from 0.1 to 4 s, or to 30 s after errors that need an operator.

    The work also runs again after an error that time, a new session or an operator can cure. Only
    the first connection waits for no operator. Any other result of the work while its session lives
    ends the service, and so do an interrupt and a cancellation.

    Args:
        work: The function to run in this thread or task. It must return when its `Stop` is set.
        shutdown: An event that sets the `Stop`, and ends the service. The session's waits for
            other clients then raise `Stopped`. Those with a timeout, and `call`, first get a
            session timeout to end by themselves.
        settings: The arguments of `connect`.
    """
    check_work(work)
    await serve(work, shutdown, settings, expiry_excuses=True)


async def connect_unless(unwanted: Event, settings: dict[str, Any]) -> Session:
    """Connects, or raises `Stopped` once the event is set."""
    former = CONNECT_STOP.set(unwanted.is_set)
    try:
        return await connect(**settings)
    finally:
        CONNECT_STOP.reset(former)


async def serve(
    work: Callable[[Session, Stop], Returned],
    shutdown: Event | None,
    settings: dict[str, Any],
    *,
    expiry_excuses: bool,
) -> None:
    """The loop of `run`. With `expiry_excuses`, any result in an expired session is repeated."""
    event, pauses, has_worked = shutdown or Event(), Pauses(), False
    while not await is_set_within(event, pauses.next()):
        try:
            session = await connect_unless(event, settings)
        except FolkmootError as error:
            # Settings that have worked are no mistake, and a refused certificate has no own code.
            if not has_worked and not is_curable(error, has_worked=False):
                raise
            if not event.is_set():
                _log.warning("cannot open a session: trying again: %s", error)
            pauses.failed(error)
            continue
        has_worked = True
        session._connection.is_stopped = shutdown.is_set if shutdown else None
        reason = await _run_once(work, session, event, pauses, expiry_excuses)
        if reason is None or event.is_set() or _connections.exiting:
            return
        _log.warning("continuing with a new session: %s", reason)


async def _run_once(
    work: Callable[[Session, Stop], Returned],
    session: Session,
    shutdown: Event,
    pauses: Pauses,
    expiry_excuses: bool,
) -> str | None:
    """Runs the work, and closes its session. Returns the reason to run it again, if any."""

    def is_excused() -> bool:
        return expiry_excuses and session.state is SessionState.EXPIRED

    try:
        if not shutdown.is_set():
            await work(session, Stop(session, shutdown))
    except BaseException as error:
        repeats = isinstance(error, Exception) and (is_curable(error, True) or is_excused())
        await session.__aexit__(type(error), error, error.__traceback__)
        if not repeats:
            raise
        pauses.failed(error)
        return repr(error)
    reason = "the session has expired" if is_excused() else None
    # After an error, the session has ended already, or expires.
    with suppress(FolkmootError):
        await session.close()
    return reason
