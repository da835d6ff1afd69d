"""Queues, barriers, latches, counters and rate limits."""

from __future__ import annotations

import json
from collections.abc import Iterable
from contextlib import suppress
from typing import TYPE_CHECKING, Any

from folkmoot import _native, codes
from folkmoot._values import Guard, QueueLength, millis, to_json
from folkmoot.errors import FolkmootError, NotHeld, OutcomeUnknown, Stopped, WaitEnded

from ._base import Scoped
from ._grants import Entered, name_at
from ._nodes import Transaction
from ._style import opens

if TYPE_CHECKING:
    from ._session import Session


class _Named:
    def __init__(self, session: Session, mount: str, name: str) -> None:
        self._session = session
        self._mount = mount
        self._name = name_at(mount, name)

    async def _call(self, operation: str, **arguments: object) -> Any:
        return await self._session.call(self._mount, operation, {"name": self._name, **arguments})

    async def _queue_up(self, operation: str, argument: object, limit: float | None) -> None:
        payload = to_json(argument).encode()
        calling = self._session._native.call(self._mount, operation, payload, limit)
        await self._session._wait_for_others(calling, endless=limit is None)

    async def _call_within(
        self, timeout: float | None, rejection: str, operation: str, **arguments: object
    ) -> bool:
        """Returns false if the time has passed, or the cluster has rejected it as too short."""
        wait_ms = None if timeout is None else millis(timeout)
        argument = {"name": self._name, "wait_ms": wait_ms, **arguments}
        # This limit only matters while no server answers. Zero only means not to queue.
        grace = 0.1 if timeout else self._session.timeout
        limit = None if timeout is None else timeout + grace
        try:
            await self._queue_up(operation, argument, limit)
        except Stopped:
            raise
        except FolkmootError as error:
            is_over = error.code in (rejection, codes.DEADLINE_EXCEEDED, WaitEnded.code)
            if not is_over and not (timeout and self._session._has_timed_out(error, timeout)):
                raise
            return False
        return True


class Delivery(Scoped):
    """An item that this worker has taken. Until it is acknowledged, it can be delivered again.

    A `with` block acknowledges it at its end, and gives it back after an exception. It is also
    given back when this object is collected, the session ends, or the mount's timeout passes.
    """

    def __init__(
        self, session: Session, native: _native.Delivery, item: str, attempt: int, guard: Guard
    ) -> None:
        self._session = session
        self._native = native
        self._ended = False
        self.item: Any = json.loads(item)
        self.attempt = attempt
        """The number of deliveries of this item, including this one."""
        self.guard = guard
        """The guard for writes, which holds while this delivery is the current one."""
        native.accept()

    @property
    def session(self) -> Session:
        """The session that has taken the item. Its writes do not have the delivery's `guard`."""
        return self._session

    @property
    def token(self) -> int:
        """The fencing token, which is higher than those of the item's earlier deliveries."""
        return self.guard.token

    async def ack(self, writes: Transaction | None = None) -> None:
        """Removes the item from the queue. `writes` are committed with that, so exactly once.

        If the delivery has ended, this raises `Rejected` with the code `not-holder`, or with
        `writes` it raises `GuardFailed`.
        """
        if writes is None:
            self._ended = True
            await self._session._wait(self._native.ack())
            return
        if not writes._works_with_any_release():
            raise ValueError(
                "`ack` takes no transaction with `when`, `otherwise`, `put` or `get`: "
                "use `check`, `create`, `set` and `delete`"
            )
        writes._send()
        operation = self._native.ack_with(
            writes._steps, [*writes._session._guards, *writes._guards]
        )
        self._ended = True
        writes._record(await self._session._wait(operation))

    async def extend(self, timeout: float) -> None:
        """Keeps the item for `timeout` seconds from now."""
        await self._session._wait(self._native.extend(timeout))

    async def release(self, delay: float = 0) -> None:
        """Gives the item back, to be delivered again after `delay` seconds."""
        operation = self._native.release(delay)
        self._ended = True
        await self._session._wait(operation)

    async def _end(self, failed: bool) -> None:
        if not self._ended:
            await (self.release() if failed else self.ack())

    async def _abandon(self) -> None:
        self._native.close()


class Queue(_Named):
    """A work queue. Each item goes to one worker at a time, until one has acknowledged it."""

    def __init__(self, session: Session, mount: str, name: str, backoff: bool = False) -> None:
        super().__init__(session, mount, name)
        self._backoff = backoff

    async def length(self) -> QueueLength:
        """Returns the numbers of items."""
        reply = await self._call("length")
        return QueueLength(reply["ready"], reply["delayed"], reply["taken"], reply["dead"])

    async def put(self, item: object, *, priority: int = 0, delay: float = 0) -> None:
        """Adds anything that JSON can represent. Items with a higher priority come first."""
        await self.put_all([item], priority=priority, delay=delay)

    async def put_all(
        self, items: Iterable[object], *, priority: int = 0, delay: float = 0
    ) -> None:
        """Adds 1 to 50 items in one transaction. They are not delivered for `delay` seconds."""
        await self._call("put", items=list(items), priority=priority, delay_ms=millis(delay))

    @opens
    async def take(
        self, timeout: float | None = None, *, ack_timeout: float | None = None
    ) -> Delivery:
        """Waits for an item. Raises `WaitEnded` after `timeout` seconds.

        The item is delivered again unless it is acknowledged within `ack_timeout` seconds, or by
        default within the mount's timeout. A cancelled call costs no item an attempt.
        """
        try:
            for delivery in await self._take(1, timeout, ack_timeout):
                return delivery
        except OutcomeUnknown as error:
            if not timeout or not self._session._has_timed_out(error, timeout):
                raise
            ended = WaitEnded(f"no server has answered in time for {self._mount}")
            ended.retryable = True
            raise ended from error
        raise WaitEnded(f"the queue {self._name} had no item within {timeout} s")

    async def try_take(
        self, timeout: float = 0, *, ack_timeout: float | None = None
    ) -> Delivery | None:
        """Returns an item, or `None` if there is none within `timeout` seconds."""
        return next(iter(await self._take(1, timeout, ack_timeout)), None)

    async def take_up_to(self, count: int, *, ack_timeout: float | None = None) -> list[Delivery]:
        """Waits for an item, and takes as many as there are, up to `count` and at most 50."""
        return await self._take(count, None, ack_timeout)

    async def redrive(self) -> int:
        """Moves all dead letters back to the queue, and returns their number."""
        total = 0
        while moved := (await self._call("redrive"))["moved"]:
            total += moved
        return total

    async def _take(
        self, count: int, timeout: float | None, ack_timeout: float | None
    ) -> list[Delivery]:
        session = self._session
        recipes = session._native.recipes(self._mount)
        taking = recipes.take(self._name, count, timeout, ack_timeout, self._backoff)
        taken = await session._wait_for_others(taking, endless=timeout is None)
        return [
            Delivery(session, native, item, attempt, Guard(*guard))
            for native, item, attempt, guard in taken
        ]


class Participant(Scoped):
    """A participant that has entered a barrier. It leaves at the end of its `with` block."""

    def __init__(self, session: Session, native: _native.Participant, guard: Guard) -> None:
        self._session = session
        self._native = native
        self.guard = guard
        """The guard for writes, which holds until this participant has left."""

    async def leave(self, timeout: float | None = None) -> None:
        """Leaves, and waits until all others have left. Raises `WaitEnded` after `timeout`."""
        with suppress(NotHeld):
            leaving = self._native.leave()
            self._session._connection.held.discard(self)
            await self._session._wait_for_others(leaving, timeout, endless=False)

    async def _end(self, failed: bool) -> None:
        await (self._abandon() if failed else self.leave())

    async def _abandon(self) -> None:
        self._native.close()
        self._session._connection.held.discard(self)


class Barrier(Entered[Participant]):
    """A double barrier: the participants begin their `with` blocks together, and end together."""

    def __init__(self, session: Session, mount: str, name: str, participants: int) -> None:
        super().__init__()
        self._session = session
        self._mount = mount
        self._name = name_at(mount, name)
        self._participants = participants

    @opens
    async def enter(self, timeout: float | None = None) -> Participant:
        """Waits until all participants are there. Raises `WaitEnded` after `timeout` seconds."""
        session = self._session
        entering = session._native.recipes(self._mount).enter(self._name, self._participants)
        native, guard = await session._wait_for_others(entering, timeout, endless=timeout is None)
        try:
            participant = Participant(session, native, Guard(*guard))
            session._connection.held.add(participant)
        except BaseException:
            native.close()
            raise
        return participant

    async def _begin(self) -> Participant:
        return await self.enter()


class Latch(_Named, Scoped):
    """A latch, at which clients wait until it has been counted down or opened.

    A `with` block is one share of the work: it counts down at its end, unless it fails.
    """

    async def close(self, count: int = 1) -> int:
        """Closes the latch for `count` count-downs, unless it is closed. Returns its count."""
        return int((await self._call("close", count=count))["count"])

    async def count_down(self) -> int:
        """Counts down by one, and returns the count. At 0, the latch is open."""
        return int((await self._call("count_down"))["count"])

    async def open(self) -> None:
        """Opens the latch, whatever its count is."""
        await self._call("open")

    async def wait(self, timeout: float | None = None) -> bool:
        """Waits until the latch is open, as a new one is. Returns false after `timeout`."""
        return await self._call_within(timeout, codes.CLOSED, "wait")

    async def _end(self, failed: bool) -> None:
        if not failed:
            await self.count_down()

    async def _abandon(self) -> None:
        pass


class Counter:
    """A number of 64 bits. Each addition counts exactly once, even across failovers.

    A `with` block adds 1, returns the sum, and subtracts 1 at its end. Nothing subtracts it if the
    process dies: a semaphore does that.
    """

    def __init__(self, session: Session, mount: str) -> None:
        self._session = session
        self._mount = mount

    async def add(self, amount: int = 1) -> int:
        """Adds to the number, and returns the sum."""
        return int((await self._session.call(self._mount, "add", {"amount": amount}))["total"])

    async def read(self) -> int:
        """Returns the number, including all that any client had added before this call."""
        return int((await self._session.call(self._mount, "read"))["total"])

    async def reset(self) -> int:
        """Sets the number to 0, and returns its previous value."""
        return int((await self._session.call(self._mount, "reset"))["total"])

    async def __aenter__(self) -> int:
        return await self.add(1)

    async def __aexit__(self, *exception: object) -> None:
        await self.add(-1)


class RateLimit(_Named):
    """Permits at the rate that the mount's configuration sets. A `with` block waits for one."""

    async def take(self, permits: int = 1) -> None:
        """Waits for the permits, in the order of the requests."""
        await self._queue_up("take", {"name": self._name, "permits": permits}, None)

    async def try_take(self, permits: int = 1, timeout: float = 0) -> bool:
        """Takes the permits if they are available within `timeout`, and returns whether it did."""
        return await self._call_within(timeout, codes.LIMITED, "take", permits=permits)

    async def __aenter__(self) -> None:
        await self.take()

    async def __aexit__(self, *exception: object) -> None:
        pass
