"""Groups, their members, and routers."""

from __future__ import annotations

import json
import weakref
from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING

from folkmoot import _native, _watchdog
from folkmoot._connections import Connection
from folkmoot._values import Guard, MemberInfo, Route, members_of, route_of, to_bytes, to_json
from folkmoot.errors import Forked, SessionEnded

from ._base import Scoped, Stream
from ._owner import PartitionHandler, PartitionOwner, close_all, owners_of
from ._style import check_handler, opens

if TYPE_CHECKING:
    from ._session import Session


class Member(Scoped):
    """This process as a member of a group, until it leaves, its block ends or the session ends."""

    def __init__(self, session: Session, native: _native.Member, id: str, guard: Guard) -> None:
        self._session = session
        self._native = native
        self._leaves_at_end = True
        self.id = id
        self.guard = guard
        """The guard for writes, which holds while this incarnation lives."""

    @property
    def incarnation(self) -> int:
        """The zxid of the transaction in which the member joined."""
        return self.guard.token

    @opens
    async def partitions(
        self, handler: PartitionHandler | None = None, *, threads: int = 400
    ) -> PartitionOwner:
        """Begins to own partitions of the group's map, and calls `handler` when they change.

        Raises `Refused` while the member has another owner. Without asyncio, the callbacks share
        `threads` threads, and up to 48 more so that no kind holds up another. Further callbacks
        wait, which is logged as a warning.
        """
        if threads < 1:
            raise ValueError("`threads` must be at least 1")
        handler = PartitionHandler() if handler is None else handler
        check_handler(handler)
        native, events = await self._session._wait(self._native.partitions())
        return PartitionOwner(self._session, native, events, handler, self.guard, threads)

    async def report(self, *, healthy: bool) -> None:
        """Reports whether the member can do its work. While it cannot, it gets no new work."""
        await self._session._wait(self._native.report(healthy))

    async def announce_restart(self, delay: float) -> None:
        """Lets the member's partitions wait for `delay` seconds after its session has ended.

        A `with` block then ends without leaving the group.
        """
        await self._session._wait(self._native.announce_restart(delay))
        self._leaves_at_end = False

    async def leave(self) -> None:
        """Closes the member's `PartitionOwner`, which calls `revoked`, and then leaves the group.

        After an interrupt or a cancellation, or if a callback calls it, this continues in the
        background.
        """
        await self._leave(hurried=False)

    async def _leave(self, *, hurried: bool) -> None:
        self._leaves_at_end = False
        owners = [it for it in owners_of(self._session) if it._member == self.guard]
        leaving = self._native.leave()
        if await close_all(owners, hurried=hurried) and not hurried:
            await self._session._wait(leaving)

    async def _end(self, failed: bool) -> None:
        try:
            if self._leaves_at_end:
                await self.leave()
        except SessionEnded as error:
            # The membership has ended with the session.
            if isinstance(error, Forked):
                raise

    async def _abandon(self) -> None:
        if self._leaves_at_end:
            await self._leave(hurried=True)


class Discovery(Stream[list[MemberInfo]]):
    """A local copy of a group. A loop over it gets the members at first, and after changes."""

    def __init__(
        self, connection: Connection, copy: _native.Discovery, changes: _native.Stream[bool]
    ) -> None:
        super().__init__(connection, changes, lambda _: members_of(copy.members()))
        self._copy = copy

    def _current(self) -> _native.Discovery:
        return self._copy

    def members(self) -> list[MemberInfo]:
        """Returns the members, ordered by id, without asking the cluster."""
        return members_of(self._current().members())

    def age(self) -> float:
        """Returns how many seconds old the copy may be: 0 while an active session updates it."""
        return self._copy.age()


class Router(Stream[list[Route]]):
    """A local copy of a partition map. A loop over it gets the routes at first, and after changes.

    A route can be outdated, so the member that receives a request must check that it is the owner.
    """

    def __init__(
        self, connection: Connection, copy: _native.Router, changes: _native.Stream[bool]
    ) -> None:
        super().__init__(connection, changes, lambda _: _routes(copy))
        self._copy = copy

    def _current(self) -> _native.Router:
        return self._copy

    def route(self, key: bytes | str) -> Route | None:
        """Returns the route for a key, or `None` if no partition contains it."""
        route = json.loads(self._current().route(to_bytes(key)))
        return None if route is None else route_of(route)

    def routes(self) -> list[Route]:
        """Returns the routes of all partitions, ordered by id."""
        return _routes(self._current())

    def age(self) -> float:
        """Returns how many seconds old the copy may be: 0 while the session is active."""
        return self._copy.age()

    def close(self) -> None:
        """Drops the copy, and ends any loop over it."""
        super().close()
        self._copy.close()


def _routes(copy: _native.Router) -> list[Route]:
    return [route_of(route) for route in json.loads(copy.routes())]


def _warn_when_stale(copy: Discovery | Router, what: str) -> None:
    reference = weakref.ref(copy)
    staleness = _watchdog.Staleness(what)

    def check() -> bool:
        watched = reference()
        if watched is None or watched._is_closed or watched._connection.closing:
            return False
        staleness.update(watched.age() > 0)
        return True

    _watchdog.add(check)


def member_spec(
    address: str, zone: str, capacity: Sequence[int], meta: Mapping[str, str] | None
) -> str:
    spec = {"address": address, "zone": zone, "capacity": [*capacity], "meta": {**(meta or {})}}
    return to_json(spec)


def _millis(seconds: float | None) -> int | None:
    return None if seconds is None else round(seconds * 1000)


class Group:
    """A named set of processes. The cluster creates it when its first member joins."""

    def __init__(self, session: Session, name: str) -> None:
        self._session = session
        self._native = session._native.group(name)
        self.name = name

    @opens
    async def join(
        self,
        id: str,
        address: str = "",
        *,
        zone: str = "",
        capacity: Sequence[int] = (),
        meta: Mapping[str, str] | None = None,
    ) -> Member:
        """Joins the group, and publishes the other arguments. A second call replaces those.

        Raises `MemberInUse` while another session is the member with this id. Like any write, a
        cancelled call can still take effect.
        """
        spec = member_spec(address, zone, capacity, meta)
        native, guard = await self._session._wait(self._native.join(id, spec))
        return Member(self._session, native, id, Guard(*guard))

    async def members(self) -> list[MemberInfo]:
        """Returns all members, ordered by id, including those that have gone."""
        return members_of(await self._session._wait(self._native.members()))

    async def ensure_map(
        self,
        *,
        ranges: int | None = None,
        names: Sequence[str] | None = None,
        policy: str | None = None,
        policy_config: Mapping[str, object] | str | None = None,
        replicas: int | None = None,
        holds_data: bool | None = None,
        min_replicas: int | None = None,
        readiness: bool | None = None,
        offline_delay: float | None = None,
        prepare_timeout: float | None = None,
        revoke_timeout: float | None = None,
        min_residence: float | None = None,
        moves_in_flight_max: int | None = None,
        member_moves_in_flight_max: int | None = None,
        balance_per_minute: int | None = None,
        recovery_per_minute: int | None = None,
        approval_percent: int | None = None,
        on_loss: str | None = None,
        min_partitions: int | None = None,
        max_partitions: int | None = None,
        fixed_ranges: bool = False,
    ) -> bool:
        """Creates or configures the partition map atomically. Returns whether anything changed.

        An existing map keeps its partitions, and the settings that you omit, so each process can
        call this at its start. Times are in seconds. `policy` is `NAME`, `NAME@VERSION` or `none`,
        and must be installed. `on_loss` is `continue` or `wait`.

        `holds_data` says whether the members hold the only copies of the data, and selects the
        defaults of `on_loss`, `offline_delay` and `prepare_timeout`. `min_replicas` is the number
        of ready replicas, including the owner's, that a write needs.
        """
        spec = {
            "ranges": ranges,
            "names": names,
            "policy": policy,
            "policy_config": policy_config,
            "replicas": replicas,
            "holds_data": holds_data,
            "min_replicas": min_replicas,
            "readiness": readiness,
            "offline_delay_ms": _millis(offline_delay),
            "prepare_timeout_ms": _millis(prepare_timeout),
            "revoke_timeout_ms": _millis(revoke_timeout),
            "min_residence_ms": _millis(min_residence),
            "moves_in_flight_max": moves_in_flight_max,
            "member_moves_in_flight_max": member_moves_in_flight_max,
            "balance_per_minute": balance_per_minute,
            "recovery_per_minute": recovery_per_minute,
            "approval_percent": approval_percent,
            "on_loss": on_loss,
            "min_partitions": min_partitions,
            "max_partitions": max_partitions,
            "fixed_ranges": fixed_ranges,
        }
        return await self._session._wait(self._native.ensure_map(to_json(spec)))

    async def drain(self, id: str) -> None:
        """Moves a member's partitions away, and assigns no new ones, even after its restart."""
        await self._session._wait(self._native.drain(id, True))

    async def undrain(self, id: str) -> None:
        """Lets a drained member get partitions again."""
        await self._session._wait(self._native.drain(id, False))

    @opens
    async def discover(self) -> Discovery:
        """Keeps a local copy of the members, which also serves while the cluster is unreachable."""
        copy, changes = await self._session._wait(self._native.discover())
        discovery = Discovery(self._session._connection, copy, changes)
        _warn_when_stale(discovery, f"the discovery of {self.name}")
        return discovery

    @opens
    async def router(self) -> Router:
        """Keeps a local copy of the group's partition map, to find the owners of keys."""
        copy, changes = await self._session._wait(self._native.router())
        router = Router(self._session._connection, copy, changes)
        _warn_when_stale(router, f"the router of {self.name}")
        return router
