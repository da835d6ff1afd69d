"""A shared session that renews itself, with its locks, services and local copies."""

from __future__ import annotations

import inspect
import logging
import os
import time
from collections.abc import Callable, Mapping, Sequence
from contextvars import ContextVar
from typing import Any

from folkmoot import codes
from folkmoot._values import checked, to_json
from folkmoot.errors import NotHeld, Refused, Unanswered, Unavailable

from ._base import Scoped
from ._cache import Cache
from ._follower import Follower
from ._grants import Entered, Grant, Leadership, Lock, name_at
from ._groups import Discovery, Router, member_spec
from ._lasting import LastingDiscovery, LastingRouter
from ._owner import owners_of
from ._programs import consuming, joining, leading
from ._recipes import Delivery
from ._service import Service, Stop, connect_unless, running, serve
from ._session import Session, connect
from ._style import opens, sleep
from ._tasks import Event, Flag, Returned, is_set_within, spawn

_log = logging.getLogger("folkmoot")

# As for a reply, the cluster has this time after the end of a `timeout`.
_ANSWER_GRACE = 1.0
# A timeout that is used up must not become zero, which waits longer for an answer.
_TIMEOUT_LEAST = 1e-6
# The pause before a lock is requested again from a mount that has used up its time.
_THROTTLED_PAUSE = 0.25

_WITHIN: ContextVar[tuple[Service, ...]] = ContextVar("services", default=())
"""The services that wait for the running code, so that it cannot wait for them."""


class _Attempt:
    """Opens a session in the background, so that a cancelled caller fails no other."""

    def __init__(self, settings: dict[str, Any]) -> None:
        self._settings = settings
        self.session: Session | None = None
        self.error: Exception | None = None
        self.done, self.unwanted = Flag(), Flag()
        self.successor: dict[None, _Attempt] = {}

    async def run(self) -> None:
        try:
            self.session = await connect_unless(self.unwanted.is_set, self._settings)
        except Exception as error:
            self.error = error
        finally:
            self.done.set()

    def is_spent(self) -> bool:
        if not self.done.is_set():
            return False
        return not self.session or self.session._connection.closing or self.session._has_ended()


class _ClientLock(Lock):
    """A lock that each attempt takes in the present session of a client."""

    def __init__(self, client: Client, mount: str, name: str, shared: bool) -> None:
        Entered.__init__(self)
        self._client = client
        self._mount = mount
        self._name = name_at(mount, name)
        self._shared = shared
        self._arguments = to_json({"name": self._name, "shared": shared})

    async def _acquire(self, timeout: float | None) -> Grant | None:
        while True:
            try:
                return await self._attempt(timeout)
            except Refused as error:
                is_throttled = error.retryable and error.code == codes.MOUNT_THROTTLED
                if timeout is not None or not is_throttled:
                    raise
            await sleep(_THROTTLED_PAUSE)

    async def _attempt(self, timeout: float | None) -> Grant | None:
        began = time.monotonic()
        limit = checked(timeout) + _ANSWER_GRACE if timeout else None
        try:
            session = await self._client._session(limit)
        except Unavailable as error:
            if timeout is not None:
                _log.warning("cannot ask for the lock %s: %s", self._name, error)
            if timeout and error.retryable:
                raise Unanswered(f"no server has answered in time for {self._mount}") from error
            raise
        if timeout:
            timeout = max(timeout - (time.monotonic() - began), _TIMEOUT_LEAST)
        return await Lock(session, self._mount, self._name, self._shared)._acquire(timeout)


class Client(Scoped):
    """The owner of one session for all threads or tasks, which is replaced when it has ended.

    Locks and local copies use that session, and each service has sessions of its own.
    It takes the arguments of `connect`, and connects at its first use in each process. So a module
    can create it, also before `fork`.
    """

    def __init__(self, **settings: Any) -> None:
        inspect.signature(connect).bind(**settings)
        self._settings = settings
        self._is_closed = False
        self._is_closing = False
        """Whether `close` has begun. The work of services can still use the client."""
        self._is_close_deferred = False
        """Whether the last service must complete a `close` that could not wait for it."""
        self._services: dict[int, dict[Service, Flag]] = {}
        """The running services of each process, with the events of their ends."""
        self._followers: set[Follower] = set()
        # By process. `setdefault` settles races, because a lock could be held during a fork.
        self._attempts: dict[int, _Attempt] = {}

    async def session(self) -> Session:
        """Returns the shared session, or opens another if that has ended. Do not keep or close it.

        The grants of a former session stay lost. Raises as `connect`, and `NotHeld` after `close`.
        """
        return await self._session(None)

    async def _session(self, timeout: float | None) -> Session:
        while not self._is_closed:
            attempt = self._attempt()
            if not await is_set_within(attempt.done, timeout):
                raise Unavailable(f"no server has opened a session within {timeout} s")
            if self._is_closed:
                await self.close()
            elif attempt.error:
                raise attempt.error
            elif attempt.session:
                return attempt.session
        raise NotHeld("the client was closed")

    def _attempt(self) -> _Attempt:
        new = _Attempt(self._settings)
        attempt = self._attempts.setdefault(os.getpid(), new)
        while attempt.is_spent():
            attempt = attempt.successor.setdefault(None, new)
        if attempt is new:
            try:
                self._attempts[os.getpid()] = new
                spawn(new.run)
            except BaseException:
                new.unwanted.set()
                new.done.set()
                raise
        return attempt

    async def cluster_id(self) -> str:
        """Does the same as `Session.cluster_id`, with the shared session."""
        return await (await self.session()).cluster_id()

    def lock(self, name: str, *, shared: bool = False, mount: str = "/locks") -> Lock:
        """Returns a lock like that of `Session.lock`, which outlives sessions."""
        return _ClientLock(self, mount, name, shared)

    async def lead(
        self,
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
        """Does the same as the function `lead`, with the client's settings, until `close`."""
        await self._serve(leading(work, mount, name, id, data, priority, shutdown), settings)

    async def consume(
        self,
        work: Callable[[Delivery, Stop], Returned],
        mount: str,
        name: str,
        *,
        shutdown: Event | None = None,
        ack_timeout: float = 30,
        **settings: Any,
    ) -> None:
        """Does the same as the function `consume`, with the client's settings, until `close`."""
        await self._serve(consuming(work, mount, name, ack_timeout, shutdown), settings)

    async def run(
        self,
        work: Callable[[Session, Stop], Returned],
        *,
        shutdown: Event | None = None,
        **settings: Any,
    ) -> None:
        """Does the same as the function `run`, with the client's settings, until `close`."""
        await self._serve(running(work, shutdown), settings)

    async def join(
        self,
        group: str,
        id: str,
        address: str = "",
        *,
        zone: str = "",
        capacity: Sequence[int] = (),
        meta: Mapping[str, str] | None = None,
        shutdown: Event | None = None,
    ) -> None:
        """Stays a member of a group across sessions. At the shutdown, it leaves and returns.

        The arguments are those of `Group.join`, and `shutdown` is that of `lead`. While another
        session has the id, this keeps trying. To own partitions, use `Group.join` in `run`.
        """
        spec = member_spec(address, zone, capacity, meta)
        await self._serve(joining(group, id, spec, shutdown), {})

    async def _serve(self, service: Service, settings: dict[str, Any]) -> None:
        services = self._services.setdefault(os.getpid(), {})
        ended = Flag()
        outer = _WITHIN.set((*_WITHIN.get(), service))
        try:
            services[service] = ended
            if self._is_closing:
                raise NotHeld("the client was closed")
            await serve(service, self._settings | settings)
        finally:
            services.pop(service, None)
            ended.set()
            _WITHIN.reset(outer)
            if self._is_close_deferred and not services:
                await self.close()

    @opens
    async def cache(self, path: str, *, timeout: float | None = None) -> Cache:
        """Does the same as the function `cache`, with the shared session."""
        cache = Cache(path)
        await cache._follower.start(self._settings, self, timeout)
        return cache

    @opens
    async def discover(self, group: str, *, timeout: float | None = None) -> Discovery:
        """Keeps a local copy of a group's members, which starts and recovers like a cache."""
        discovery = LastingDiscovery("discovery", group)
        await discovery._follower.start(self._settings, self, timeout)
        return discovery

    @opens
    async def router(self, group: str, *, timeout: float | None = None) -> Router:
        """Keeps a local copy of a partition map, which starts and recovers like a cache."""
        router = LastingRouter("router", group)
        await router._follower.start(self._settings, self, timeout)
        return router

    async def close(self) -> None:
        """Shuts down the client's services, ends the local copies, and closes the session.

        This waits until the services have returned, so a consumer finishes its item. If their own
        work or a signal's handler in their thread calls it, the last service completes the close.
        """
        await self._close(hurried=False)

    async def _close(self, *, hurried: bool) -> None:
        self._is_closing = True
        if not await self._end_services():
            return
        self._is_closed = True
        followers = self._followers.copy()
        for follower in followers:
            follower.stop()
        if attempt := self._attempts.pop(os.getpid(), None):
            attempt.unwanted.set()
            await is_set_within(attempt.done, None)
            if attempt.session:
                attempt.session._connection.begin_shutdown(is_close=True)
                await attempt.session._close(hurried=hurried)
        for follower in followers:
            await follower.close()

    async def _end_services(self) -> bool:
        """Shuts the services down, and waits. Returns false if the caller must not wait."""
        services = self._services.get(os.getpid(), {}).copy()
        for service in services:
            service.shut_down()
        attempt = self._attempts.get(os.getpid())
        if services and attempt and attempt.session:
            # The work can hold locks in the shared session, which therefore is closed last.
            attempt.session._connection.begin_shutdown(is_close=True)
            for owner in owners_of(attempt.session):
                owner._stop()
        if any(service in services for service in _WITHIN.get()):
            self._is_close_deferred = True
            return False
        for ended in services.values():
            await is_set_within(ended, None)
        return True

    async def _end(self, failed: bool) -> None:
        await self.close()

    async def _abandon(self) -> None:
        await self._close(hurried=True)
