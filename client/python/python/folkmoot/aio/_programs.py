"""The two usual services: a leader, and the worker of a queue."""

from __future__ import annotations

import inspect
import logging
from collections.abc import Callable
from contextlib import nullcontext
from typing import Any

from folkmoot import _signals, codes
from folkmoot._retry import doubled, now
from folkmoot._values import SessionState, checked
from folkmoot.errors import FolkmootError, GrantLost

from ._grants import Leadership
from ._recipes import Delivery
from ._service import Stop, serve
from ._session import Session
from ._tasks import Event, Returned, check_work, is_set_within, setter, spawn

_log = logging.getLogger("folkmoot")


async def _serve(
    work: Callable[[Session, Stop], Returned], shutdown: Event | None, settings: dict[str, Any]
) -> None:
    event = shutdown or Event()
    with nullcontext() if shutdown else _signals.calling(setter(event)):
        await serve(work, event, settings, expiry_excuses=False)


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
    that `run` does not repeat, or if the work returns without having been stopped.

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
    check_work(work)

    async def term(session: Session, service: Stop) -> None:
        election = session.election(name, mount=mount)
        leadership = await election.campaign(id, data, priority=priority)
        # This also remembers a jeopardy that has passed before the work looks.
        jeopardy = leadership._native.wait(False)
        stop = Stop(session, service._shutdown)
        stop._is_lost = lambda: jeopardy.is_done() or not leadership.is_safe()
        session._connection.is_stopped = stop.is_set
        is_finished = False
        try:
            async with leadership:
                if not stop.is_set():
                    await work(leadership, stop)
                is_finished = not stop.is_set()
        except FolkmootError as error:
            if not is_finished or isinstance(error, GrantLost):
                raise
            _log.warning("the leadership of %s ends with its session: %s", name, error)
        if not is_finished:
            raise GrantLost(f"the leadership of {name} has ended")

    await _serve(term, shutdown, settings)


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
    check_work(work)
    # Otherwise, this mistake would count as a failure of each item, and bury them all.
    inspect.signature(work, follow_wrapped=False).bind("delivery", "stop")
    if not checked(ack_timeout):
        raise ValueError("`ack_timeout` must be more than 0")
    has_warned = False

    async def take_all(session: Session, service: Stop) -> None:
        nonlocal has_warned
        backoff = True
        while not service._shutdown.is_set():
            session._connection.is_stopped = service._shutdown.is_set
            queue = session.queue(name, mount=mount, backoff=backoff)
            try:
                delivery = await queue.take(ack_timeout=ack_timeout)
            except FolkmootError as error:
                if not backoff or error.code != codes.BAD_ARGUMENTS:
                    raise
                if not has_warned:
                    _log.warning("the plugin at %s has no backoff: upgrade it", mount)
                backoff, has_warned = False, True
            else:
                await _Item(delivery, name, ack_timeout).process(work, backoff)

    await _serve(take_all, shutdown, settings)


class _Item:
    """A delivery that is extended while its work runs."""

    def __init__(self, delivery: Delivery, queue: str, timeout: float) -> None:
        self._delivery = delivery
        self._what = f"attempt {delivery.attempt} of an item of {queue}"
        self._timeout = timeout
        self._due = now() + timeout
        self._done = Event()

    async def process(self, work: Callable[[Delivery, Stop], Returned], backoff: bool) -> None:
        delivery, succeeded = self._delivery, False
        stop = Stop(delivery.session, Event())
        stop._is_lost = self._is_lost
        delivery.session._connection.is_stopped = stop.is_set
        spawn(self._extend)
        try:
            await work(delivery, stop)
            # Work that has seen its stop may have returned in the middle.
            succeeded = not stop._was_set
            if not succeeded:
                _log.warning("%s was stopped", self._what)
        except Exception:
            _log.exception("%s has failed", self._what)
        finally:
            self._done.set()
        if delivery._ended:
            return
        delay = 0 if backoff else doubled(delivery.attempt, 1, 60)
        try:
            await (delivery.ack() if succeeded else delivery.release(delay))
        except FolkmootError as error:
            _log.warning("cannot end %s: %s", self._what, error)

    def _is_lost(self) -> bool:
        is_cut_off = self._delivery.session.state is SessionState.LEASE_EXPIRED
        return not self._delivery._ended and (is_cut_off or now() >= self._due)

    async def _extend(self) -> None:
        while not await is_set_within(self._done, self._timeout / 4):
            asked = now()
            try:
                await self._delivery.extend(self._timeout)
                self._due = asked + self._timeout
            except FolkmootError as error:
                if self._delivery._ended:
                    return
                _log.warning("cannot extend %s: %s", self._what, error)
                if error.code == codes.NOT_HOLDER or self._delivery.session._has_ended():
                    self._due = 0
                    return
