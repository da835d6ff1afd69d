"""The usual services: a leader, the worker of a queue, and the member of a group."""

from __future__ import annotations

import inspect
import logging
import math
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Any

from folkmoot import _watchdog, codes
from folkmoot._retry import doubled, now
from folkmoot._values import Guard, SessionState, Stat, checked
from folkmoot.errors import FolkmootError, Forked, GrantLost, SessionEnded

from ._grants import Leadership
from ._groups import Member
from ._recipes import Delivery
from ._service import LOSS_CHECK, Service, Stop, is_shutdown_timeout, serve, supervise
from ._session import Session
from ._style import CANCELLATIONS
from ._tasks import Event, Returned, check_work, is_set_within, is_stray_cancellation, spawn

_log = logging.getLogger("folkmoot")

# Clocks can drift by 1 %.
_SAFE_SHARE = 0.99
# The pauses before a confirmation is repeated, in seconds. They are those of `ack`.
_REPEAT_PAUSE = 0.25
_BUG_PAUSE = 5.0


async def lead(
    work: Callable[[Leadership, Stop], Returned],
    mount: str,
    name: str,
    id: str,
    data: str = "",
    *,
    priority: int = 0,
    shutdown: Event | None = None,
    **settings: Any,
) -> None:
    """Runs `work` whenever this candidate leads, and campaigns again after each loss.

    The leadership is released after the work has returned. This ends at shutdown, with an error
    that `run` does not repeat, or if the work returns without having been stopped. After a stop
    that the shutdown has not caused, any exception of the work is only logged.

    Args:
        work: It must return when its `Stop` is set: at jeopardy, a loss, or the shutdown.
        mount: The mount of the plugin, such as `/elections`.
        name: The name of the election.
        id: The candidate's name for observers.
        data: What it publishes at the start of each leadership.
        priority: Of the waiting candidates, one with the highest leads next.
        shutdown: An event. Without it, the main thread uses SIGTERM and the first Ctrl-C.
        settings: The arguments of `connect`.
    """
    await serve(leading(work, mount, name, id, data, priority, shutdown), settings)


def leading(
    work: Callable[[Leadership, Stop], Returned],
    mount: str,
    name: str,
    id: str,
    data: str,
    priority: int,
    shutdown: Event | None,
) -> Service:
    """Returns the service of `lead`."""
    check_work(work)

    async def term(session: Session, service: Service) -> None:
        election = session.election(name, mount=mount)
        leadership = await election.campaign(id, data, priority=priority)
        what = f"the work of `lead` for {mount}/{name}"
        is_finished = False
        try:
            async with leadership:
                is_finished = await _Term(session, leadership, service).run(work, what)
        except FolkmootError as error:
            if not is_finished or isinstance(error, GrantLost):
                raise
            if not is_shutdown_timeout(session, error):
                _log.warning("the leadership of %s ends with its session: %s", name, error)
        if not is_finished and not service.must_end():
            raise GrantLost(f"the leadership of {name} has ended")

    return Service(term, shutdown, takes_signals=True)


class _Term:
    """A leadership while its work runs."""

    def __init__(self, session: Session, leadership: Leadership, service: Service) -> None:
        self._session = session
        self._leadership = leadership
        # This also remembers a jeopardy that has passed before the work looks.
        self._jeopardy = leadership._native.wait(False)
        self._stop = service.stop_for(session)
        self._stop._is_lost = self._is_unsafe
        session._connection.is_stopped = self._stop.is_set

    async def run(self, work: Callable[[Leadership, Stop], Returned], what: str) -> bool:
        """Returns whether the work has finished without a stop."""
        stop, is_finished = self._stop, False
        try:
            if stop.is_set():
                return False
            with _watchdog.overrun(self._session._connection, what, stop.is_set, self._has_ended):
                leading = partial(work, self._leadership, stop)
                is_excused = await supervise(leading, stop, self._is_lost, self._finds_loss)
            is_finished = not is_excused and not stop.is_set()
            return is_finished
        finally:
            # The session's close follows, so an outage need not hold up the release too.
            if not is_finished:
                with suppress(Forked):
                    await self._leadership._abandon()

    def _is_unsafe(self) -> bool:
        return self._jeopardy.is_done() or not self._leadership.is_safe()

    def _is_kept(self) -> bool:
        """Returns false if the work has given the leadership up itself, which is no loss."""
        connection = self._session._connection
        return self._leadership in connection.held and not connection.closing

    def _is_lost(self) -> bool:
        return self._is_unsafe() and self._is_kept()

    def _has_ended(self) -> bool:
        return self._leadership.time_until_lost() == 0 and self._is_kept()

    async def _finds_loss(self) -> bool:
        if not self._is_kept():
            return False
        path, token = self._leadership.guard
        reading = self._session._native.linearizable().exists(path)
        stat = await self._session._wait(reading, LOSS_CHECK)
        return stat is None or Stat(*stat).czxid != token


async def consume(
    work: Callable[[Delivery, Stop], Returned],
    mount: str,
    name: str,
    *,
    shutdown: Event | None = None,
    ack_timeout: float = 30,
    **settings: Any,
) -> None:
    """Runs `work` for one item of a queue after the other, and extends each meanwhile.

    An item is acknowledged when the work returns, unless that was stopped. An exception is logged,
    and the item comes again after a growing delay. A shutdown lets the present item finish.

    Args:
        work: Its `Stop` means only that another worker can get the item.
        mount: The mount of the plugin, such as `/queues`.
        name: The name of the queue.
        shutdown: An event. Without it, the main thread uses SIGTERM and the first Ctrl-C.
        ack_timeout: The seconds without an extension after which the queue takes an item back.
        settings: The arguments of `connect`.
    """
    await serve(consuming(work, mount, name, ack_timeout, shutdown), settings)


def consuming(
    work: Callable[[Delivery, Stop], Returned],
    mount: str,
    name: str,
    ack_timeout: float,
    shutdown: Event | None,
) -> Service:
    """Returns the service of `consume`."""
    check_work(work)
    # Otherwise, this mistake would count as a failure of each item, and bury them all.
    inspect.signature(work, follow_wrapped=False).bind("delivery", "stop")
    if not checked(ack_timeout):
        raise ValueError("`ack_timeout` must be more than 0")
    has_warned = False

    async def take_all(session: Session, service: Service) -> None:
        nonlocal has_warned
        backoff = True
        while not service.must_end():
            session._connection.is_stopped = service.must_end
            queue = session.queue(name, mount=mount, backoff=backoff)
            asked = now()
            try:
                delivery = await queue.take(ack_timeout=ack_timeout)
            except FolkmootError as error:
                if not backoff or error.code != codes.BAD_ARGUMENTS:
                    raise
                if not has_warned:
                    _log.warning("the plugin at %s has no backoff: upgrade it", mount)
                backoff, has_warned = False, True
            else:
                what = f"the work of `consume` for {mount}/{name}"
                item = _Item(delivery, name, ack_timeout, asked)
                if await item.confirm(service.stop_for(session)):
                    await item.process(work, backoff, what)

    return Service(take_all, shutdown, takes_signals=True)


def joining(group: str, id: str, spec: str, shutdown: Event | None) -> Service:
    """Returns the service of `Client.join`."""

    async def stay(session: Session, service: Service) -> None:
        request = session._native.group(group).join(id, spec)
        native, guard = await session._wait_for_others(request, endless=True)
        await service.stop_for(session).wait()
        if session._has_ended():
            raise SessionEnded("the session has expired")
        await Member(session, native, id, Guard(*guard)).leave()

    return Service(stay, shutdown, takes_signals=True)


def _pause_before_repeat(error: FolkmootError) -> float | None:
    """Returns `None` unless the error is temporary. A fault or a bug can depend on the state."""
    if error.code == codes.INTERNAL_ERROR:
        return _BUG_PAUSE
    is_temporary = error.retryable or error.code == codes.PLUGIN_FAULT
    return _REPEAT_PAUSE if is_temporary else None


class _Item:
    """A delivery that is extended while its work runs."""

    def __init__(self, delivery: Delivery, queue: str, timeout: float, asked: float) -> None:
        self._delivery = delivery
        self._what = f"attempt {delivery.attempt} of an item of {queue}"
        self._timeout = timeout
        # The time before the last successful take or extension was sent.
        self._reserved = asked
        self._done = Event()

    async def confirm(self, service_stop: Stop) -> bool:
        """Returns whether the item is still ours.

        After a long wait or a pause of the process, only an extension can show that. It is repeated
        after temporary errors, until the stop.
        """
        if now() < self._reserved + self._timeout / 3:
            return True
        has_warned = False
        while True:
            try:
                await self._reserve()
                return True
            except FolkmootError as error:
                if error.code == codes.NOT_HOLDER:
                    _log.warning("%s was lost before its work began: %s", self._what, error)
                    return False
                pause = _pause_before_repeat(error)
                if pause is None or await service_stop.wait(pause):
                    raise
                if not has_warned:
                    _log.warning("the work on %s waits for an extension: %s", self._what, error)
                    has_warned = True

    async def _reserve(self) -> None:
        asked = now()
        try:
            extension = self._delivery._native.extend(self._timeout)
            await self._delivery.session._wait_for_others(extension, endless=False)
        except FolkmootError as error:
            # The plugin has accepted such a call, so the item is still ours. Its ack frees space.
            if error.code not in (codes.MEMORY_FULL, codes.QUOTA_EXCEEDED):
                raise
        self._reserved = asked

    async def process(
        self, work: Callable[[Delivery, Stop], Returned], backoff: bool, what: str
    ) -> None:
        delivery, succeeded = self._delivery, False
        stop = Stop(delivery.session, Event())
        stop._is_lost = self._is_lost
        connection = delivery.session._connection
        connection.is_stopped = stop.is_set
        spawn(self._extend)
        try:
            with _watchdog.overrun(connection, what, self._is_over, self._is_over):
                if not stop.is_set():
                    await work(delivery, stop)
            # Work that has seen its stop may have returned in the middle.
            succeeded = not stop._was_set
            if not succeeded:
                _log.warning("%s was stopped", self._what)
        except Exception:
            _log.exception("%s has failed", self._what)
        except CANCELLATIONS as error:
            if not is_stray_cancellation(error) or not stop.is_set():
                raise
            _log.warning("%s was stopped", self._what)
        finally:
            self._done.set()
        if delivery._ended:
            return
        delay = 0 if backoff else doubled(delivery.attempt, 1, 60)
        try:
            await (delivery.ack() if succeeded else delivery.release(delay))
        except FolkmootError as error:
            if not is_shutdown_timeout(delivery.session, error):
                _log.warning("cannot end %s: %s", self._what, error)

    def _is_over(self) -> bool:
        """Does the same as the work's `Stop`, but does not count as seen by the work."""
        has_expired = self._delivery.session.state is SessionState.EXPIRED
        return self._is_lost() or (has_expired and not self._delivery._ended)

    def _is_lost(self) -> bool:
        is_cut_off = self._delivery.session.state is SessionState.LEASE_EXPIRED
        is_late = now() >= self._reserved + self._timeout * _SAFE_SHARE
        return not self._delivery._ended and (is_cut_off or is_late)

    async def _extend(self) -> None:
        pause = max(self._reserved + self._timeout / 4 - now(), self._timeout / 10)
        while not await is_set_within(self._done, pause):
            asked, pause = now(), self._timeout / 4
            try:
                await self._delivery.extend(self._timeout)
                self._reserved = asked
            except FolkmootError as error:
                if self._delivery._ended:
                    return
                _log.warning("cannot extend %s: %s", self._what, error)
                if error.code == codes.NOT_HOLDER or self._delivery.session._has_ended():
                    self._reserved = -math.inf
                    return
