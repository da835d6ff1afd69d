"""A shared session that renews itself."""

from __future__ import annotations

import inspect
import os
from typing import Any

from folkmoot.errors import NotHeld

from ._base import Scoped
from ._cache import Cache
from ._follower import Follower
from ._groups import Discovery, Router
from ._lasting import LastingDiscovery, LastingRouter
from ._service import connect_unless
from ._session import Session, connect
from ._style import opens
from ._tasks import Event, is_set_within, spawn


class _Attempt:
    """Opens a session in the background, so that a cancelled caller fails no other."""

    def __init__(self, settings: dict[str, Any]) -> None:
        self._settings = settings
        self.session: Session | None = None
        self.error: Exception | None = None
        self.done, self.unwanted = Event(), Event()
        self.successor: dict[None, _Attempt] = {}

    async def run(self) -> None:
        try:
            self.session = await connect_unless(self.unwanted, self._settings)
        except Exception as error:
            self.error = error
        finally:
            self.done.set()

    def is_spent(self) -> bool:
        if not self.done.is_set():
            return False
        return not self.session or self.session._connection.closing or self.session._has_ended()


class Client(Scoped):
    """The owner of one session for all threads or tasks, which is replaced when it has ended.

    It takes the arguments of `connect`, and connects at its first use in each process. So a module
    can create it, also before `fork`.
    """

    def __init__(self, **settings: Any) -> None:
        inspect.signature(connect).bind(**settings)
        self._settings = settings
        self._is_closed = False
        self._followers: set[Follower] = set()
        # By process. `setdefault` settles races, because a lock could be held during a fork.
        self._attempts: dict[int, _Attempt] = {}

    async def session(self) -> Session:
        """Returns the shared session, or opens another if that has ended. Do not keep or close it.

        The grants of a former session stay lost. Raises as `connect`, and `NotHeld` after `close`.
        """
        while not self._is_closed:
            attempt = self._attempt()
            await is_set_within(attempt.done, None)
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
        """Closes the session, and ends the updates of the local copies."""
        await self._close(hurried=False)

    async def _close(self, *, hurried: bool) -> None:
        self._is_closed = True
        for follower in self._followers.copy():
            await follower.close()
        if attempt := self._attempts.pop(os.getpid(), None):
            attempt.unwanted.set()
            await is_set_within(attempt.done, None)
            if attempt.session:
                await attempt.session._close(hurried=hurried)

    async def _end(self, failed: bool) -> None:
        await self.close()

    async def _abandon(self) -> None:
        await self._close(hurried=True)
