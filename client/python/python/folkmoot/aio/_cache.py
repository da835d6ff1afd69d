"""A local copy of a subtree, which outlives sessions."""

from __future__ import annotations

import logging
import threading
import time
from typing import Any

from folkmoot._cached import CachedNode, CacheView
from folkmoot._values import checked
from folkmoot.errors import NoNode, NotHeld, WaitEnded

from ._base import Scoped
from ._nodes import Watch
from ._service import Stop, run
from ._session import Session
from ._style import opens
from ._tasks import Event, is_set_within, spawn

_log = logging.getLogger("folkmoot")

# A watch that returns nothing for this long has passed on all that has arrived.
_QUIET = 0.1
_CLOSE_PATIENCE = 1.0


def _now() -> float:
    """Reads a clock that continues while the machine is suspended."""
    return time.clock_gettime(getattr(time, "CLOCK_BOOTTIME", time.CLOCK_MONOTONIC))


@opens
async def cache(path: str, *, timeout: float | None = None, **settings: Any) -> Cache:
    """Starts a cache of a subtree, which need not exist, and waits for its first state.

    Args:
        path: The root of the subtree.
        timeout: The seconds after which to raise `WaitEnded`. By default, it outlasts any outage.
        settings: The arguments of `connect`, for the cache's own sessions.
    """
    started = Cache(path)
    try:
        spawn(lambda: started._run(settings))
        await started.changed(timeout)
    except BaseException:
        started._closed.set()
        raise
    return started


class Cache(Scoped):
    """A local copy of a node and everything below it, from `cache`.

    It resumes by itself after outages, compactions and the ends of its sessions, and keeps its last
    state meanwhile. It lasts until it is closed, or its `with` block ends.
    """

    def __init__(self, path: str) -> None:
        self._path = path
        # A signal's handler can read the cache in the middle of another read.
        self._lock = threading.RLock()
        self._nodes: dict[str, CachedNode] = {}
        self._zxid = 0
        # The copy has every write that was acknowledged before this time.
        self._confirmed = 0.0
        # The time for which the copy counts as current after that. Zero without a watch.
        self._grace = 0.0
        self._error: Exception | None = None
        self._changed, self._closed, self._ended = Event(), Event(), Event()

    def get(self, path: str) -> CachedNode | None:
        """Returns the node with this full path, without asking the cluster."""
        with self._lock:
            return self._nodes.get(path)

    def view(self) -> CacheView:
        """Returns a copy of all nodes."""
        with self._lock:
            return CacheView(self._zxid, self._nodes.copy())

    def age(self) -> float:
        """Returns 0 while the copy is current, or else the seconds since it certainly was.

        A silent failure shows after two thirds of the session timeout.
        """
        age = _now() - self._confirmed
        return 0.0 if age < self._grace and not self._closed.is_set() else age

    async def changed(self, timeout: float | None = None) -> None:
        """Waits until the copy has changed or was read again, since the last call.

        Raises `WaitEnded` after `timeout` seconds, `NotHeld` after `close`, or the error that has
        ended the cache, such as `AccessDenied`.
        """
        if not await is_set_within(self._changed, None if timeout is None else checked(timeout)):
            raise WaitEnded(f"the cache of {self._path} has no update after {timeout} s")
        self._changed.clear()
        if self._closed.is_set():
            self._changed.set()
            raise self._error or NotHeld("the cache was closed")

    async def close(self) -> None:
        """Ends the updates. If closing the session takes over a second, that continues alone."""
        self._end_updates()
        await is_set_within(self._ended, _CLOSE_PATIENCE)

    async def _abandon(self) -> None:
        await self.close()

    def _end_updates(self) -> None:
        self._closed.set()
        self._changed.set()

    async def _run(self, settings: dict[str, Any]) -> None:
        try:
            await run(self._follow, shutdown=self._closed, **settings)
        except Exception as error:
            self._error = error
            if self._confirmed:
                _log.warning("the cache of %s gets no more updates: %s", self._path, error)
        finally:
            self._end_updates()
            self._ended.set()

    async def _follow(self, session: Session, stop: Stop) -> None:
        asked = _now()
        async with session.watch(self._path, "recursive", snapshot=True) as watch:
            nodes = {node.path: CachedNode(node.data, node.version) for node in watch.snapshot}
            watch.snapshot.clear()
            with self._lock:
                self._nodes, self._zxid = nodes, watch.position
            self._confirmed, self._grace = asked, session.timeout * 2 / 3
            self._changed.set()
            try:
                while not stop.is_set():
                    await self._apply_next(watch)
                    if _now() - self._confirmed >= session.timeout / 5:
                        await self._confirm(session, watch)
            finally:
                self._grace = 0.0

    async def _confirm(self, session: Session, watch: Watch) -> None:
        """Applies the changes that precede the reply to a linearizable read (rule R28).

        An active session proves less, because its watch can still be catching up.
        """
        asked = _now()
        try:
            zxid = (await session.linearizable().get(self._path)).zxid
        except NoNode:
            zxid = None
        while self._nodes if zxid is None else watch.position < zxid:
            if not await self._apply_next(watch):
                break
        self._confirmed = asked

    async def _apply_next(self, watch: Watch) -> bool:
        """Returns false if the watch is quiet."""
        try:
            event = await watch.next(_QUIET)
        except WaitEnded:
            return False
        with self._lock:
            for change in event.changes:
                if change.kind == "deleted":
                    self._nodes.pop(change.path, None)
                else:
                    self._nodes[change.path] = CachedNode(change.data, change.version)
            self._zxid = event.zxid
        self._changed.set()
        return True
