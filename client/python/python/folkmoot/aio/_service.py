"""Work that continues across the ends of sessions."""

from __future__ import annotations

import logging
import math
import time
from collections.abc import Callable
from contextlib import ExitStack, suppress
from functools import partial
from typing import Any

from folkmoot import _connections, _signals, _watchdog
from folkmoot._retry import Pauses, is_curable
from folkmoot._values import SessionState, checked
from folkmoot.errors import FolkmootError, OutcomeUnknown, SessionEnded, Stopped

from ._base import CHECK_EVERY
from ._session import CONNECT_STOP, Session, connect
from ._style import CANCELLATIONS
from ._tasks import Answer, Event, Returned, check_work, is_set_within, is_stray_cancellation, spawn

_log = logging.getLogger("folkmoot")

LOSS_CHECK = 1.0
"""The seconds in which the cluster can show that a loss has caused an error of the work."""
_FORMER_PATIENCE = 1.0


class Stop:
    """The request that a service's work returns. Once it is set, it stays set."""

    def __init__(self, session: Session, shutdown: Event) -> None:
        self._session = session
        self._shutdown = shutdown
        self._is_lost: Callable[[], bool] = lambda: False
        self._is_requested: Callable[[], bool] = shutdown.is_set
        self._was_set = False

    def is_set(self) -> bool:
        """Returns whether the work must return."""
        if self._is_requested() or self._session._has_ended() or self._is_lost():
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


class Service:
    """A function that runs with one session after the other, and the request that this ends."""

    def __init__(
        self,
        attempt: Callable[[Session, Service], Returned],
        shutdown: Event | None,
        *,
        takes_signals: bool,
    ) -> None:
        self.attempt = attempt
        self.follows_signals = shutdown is None
        self.takes_signals = takes_signals and shutdown is None
        self._event = shutdown or Event()
        # Not the event, which the program can share, and whose lock a signal can find held.
        self._is_shut_down = False

    def shut_down(self) -> None:
        self._is_shut_down = True

    def must_end(self) -> bool:
        return self._is_shut_down or self._event.is_set()

    async def ends_within(self, timeout: float) -> bool:
        deadline = time.monotonic() + timeout
        while not self.must_end() and (left := deadline - time.monotonic()) > 0:
            await is_set_within(self._event, min(left, CHECK_EVERY))
        return self.must_end()

    def stop_for(self, session: Session) -> Stop:
        stop = Stop(session, self._event)
        stop._is_requested = self.must_end
        return stop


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
            session timeout to end by themselves. Without it, SIGTERM ends the service if `lead`,
            `consume` or `join` receives that in the main thread.
        settings: The arguments of `connect`.
    """
    await serve(running(work, shutdown), settings)


def running(work: Callable[[Session, Stop], Returned], shutdown: Event | None) -> Service:
    """Returns the service of `run`."""
    check_work(work)

    async def attempt(session: Session, service: Service) -> None:
        def has_expired() -> bool:
            return session.state is SessionState.EXPIRED

        async def finds_loss() -> bool:
            await session._wait(session._native.sync(), LOSS_CHECK)
            return False

        stop = service.stop_for(session)
        with _watchdog.overrun(session._connection, "the work of `run`", has_expired, has_expired):
            await supervise(partial(work, session, stop), stop, has_expired, finds_loss)
        if has_expired():
            raise SessionEnded("the session has expired")

    return Service(attempt, shutdown, takes_signals=False)


async def supervise(
    work: Callable[[], Returned],
    stop: Stop,
    is_lost: Callable[[], bool],
    finds_loss: Callable[[], Answer],
) -> bool:
    """Runs work. Returns true if a loss excuses an error, which is then logged and not raised.

    The first cause of the stop decides. After a shutdown, an error can be that of a failed flush,
    so only the session's expiry excuses it.

    Args:
        work: The work, with its arguments.
        stop: Its request to return, which `Service.stop_for` has created.
        is_lost: Returns whether the work has lost what it relies on.
        finds_loss: Asks the cluster, because the work can notice a loss before the client does.
    """
    must_end = stop._is_requested
    causes: list[str] = []

    def is_stopped() -> bool:
        if not causes and is_lost():
            causes.append("loss")
        if not causes and must_end():
            causes.append("shutdown")
        return bool(causes)

    async def is_excused() -> bool:
        if is_stopped():
            return causes[0] == "loss" or stop._session.state is SessionState.EXPIRED
        with suppress(FolkmootError):
            if await finds_loss():
                return True
        return is_lost()

    stop._is_requested = is_stopped
    failures: tuple[type[BaseException], ...] = (Exception, *CANCELLATIONS)
    try:
        with _watchdog.checking(lambda: not is_stopped()):
            await work()
    except failures as error:
        if is_stray_cancellation(error) and is_stopped():
            return causes[0] == "loss"
        if not isinstance(error, Exception) or is_curable(error, True) or not await is_excused():
            raise
        _log.warning("the work has failed after a loss: %r", error, exc_info=True)
        return True
    return False


async def connect_unless(is_unwanted: Callable[[], bool], settings: dict[str, Any]) -> Session:
    """Connects, or raises `Stopped` once the session is unwanted."""
    former = CONNECT_STOP.set(is_unwanted)
    try:
        return await connect(**settings)
    finally:
        CONNECT_STOP.reset(former)


async def serve(service: Service, settings: dict[str, Any]) -> None:
    """Runs a service until it ends."""
    # The session whose close the cluster has not confirmed, if there is one.
    retired: list[Session] = []
    with ExitStack() as signals:
        signals.enter_context(_signals.following(service))
        if service.takes_signals:
            signals.enter_context(_signals.calling(service.shut_down))
        try:
            await _repeat(service, settings, retired)
        finally:
            for former in retired:
                former._connection.begin_shutdown()
                await _close(former)


async def _repeat(service: Service, settings: dict[str, Any], retired: list[Session]) -> None:
    pauses, has_worked = Pauses(), False
    while not await service.ends_within(pauses.next()):
        try:
            session = await connect_unless(service.must_end, settings)
        except FolkmootError as error:
            # Settings that have worked are no mistake, and a refused certificate has no own code.
            if not has_worked and not is_curable(error, has_worked=False):
                raise
            if not service.must_end():
                _log.warning("cannot open a session: trying again: %s", error)
            pauses.failed(error)
            continue
        has_worked = True
        session._connection.is_service = True
        session._connection.is_stopped = service.must_end
        with _watchdog.checking(partial(_awaits_shutdown, service, session)):
            failure = await _run_once(service, session, retired)
        if failure is None or _connections.exiting:
            return
        pauses.failed(failure)


def _awaits_shutdown(service: Service, session: Session) -> bool:
    """Begins the session's shutdown with that of its service. Returns false once it has."""
    must_end = service.must_end()
    if must_end:
        session._connection.begin_shutdown()
    return not must_end


async def _run_once(service: Service, session: Session, retired: list[Session]) -> Exception | None:
    """Runs the work, and closes its session. Returns the reason to run it again, if any."""
    try:
        if retired:
            await _close_in_background(retired.pop())
        if not service.must_end():
            await service.attempt(session, service)
    except BaseException as error:
        if service.must_end() or not isinstance(error, Exception):
            session._connection.begin_shutdown()
        if not isinstance(error, Exception) or not is_curable(error, True):
            await session.__aexit__(type(error), error, error.__traceback__)
            raise
        if not service.must_end():
            _log.warning("continuing with a new session: %r", error)
            await _retire(session, retired)
            return error
        if not isinstance(error, Stopped) and not is_shutdown_timeout(session, error):
            _log.warning("the work has failed during the shutdown: %r", error)
    _awaits_shutdown(service, session)
    await _close(session)
    return None


def is_shutdown_timeout(session: Session, error: Exception) -> bool:
    """Returns whether the shutdown has given up on the cluster, which has a warning of its own."""
    return isinstance(error, OutcomeUnknown) and session._native.has_shutdown_timed_out()


async def _retire(session: Session, retired: list[Session]) -> None:
    """Closes a session. During an outage, that continues while the service connects again."""
    retired.append(session)
    with suppress(FolkmootError):
        await session._close(hurried=False, retires=True)
    if session._has_ended():
        await _close(retired.pop())


async def _close_in_background(former: Session) -> None:
    """Gives a retired session one more session timeout, since the cluster answers again."""
    closed = Event()

    async def close() -> None:
        await _close(former)
        closed.set()

    spawn(close)
    await is_set_within(closed, _FORMER_PATIENCE)


async def _close(session: Session) -> None:
    # After an error, the session has ended already, or expires.
    with suppress(FolkmootError):
        await session.close()
