"""A local copy of a subtree, which outlives sessions."""

from __future__ import annotations

import threading
from typing import Any

from folkmoot._cached import CachedNode, CacheView
from folkmoot._retry import now
from folkmoot.errors import NoNode, WaitEnded

from ._base import Scoped, wait
from ._follower import Follower
from ._nodes import Watch
from ._session import Session
from ._style import opens

# A watch that returns nothing for this long has passed on all that has arrived.
_QUIET = 0.1


@opens
async def cache(path: str, *, timeout: float | None = None, **settings: Any) -> Cache:
    """Starts a cache of a subtree, which need not exist, and waits for its first state.

    Args:
        path: The root of the subtree.
        timeout: The seconds after which to raise `WaitEnded`. By default, it outlasts any outage.
        settings: The arguments of `connect`, for the cache's own sessions.
    """
    started = Cache(path)
    await started._follower.start(settings, None, timeout)
    return started


class Cache(Scoped):
    """A local copy of a node and everything below it, from `cache`.

    It logs each outage, resumes by itself, and keeps its last state meanwhile. It lasts until it is
    closed, or its `with` block ends. After `fork` or the end of its event loop, its first use
    starts it again. Without asyncio, that use waits for the current state, for up to 5 s.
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
        self._follower = Follower(f"the cache of {path}", self)

    def _outdate(self) -> None:
        self._grace = 0.0

    def _before_fork(self) -> None:
        """Does nothing, because a child can read the nodes."""

    def _forked(self) -> None:
        self._lock, self._grace = threading.RLock(), 0.0

    def get(self, path: str) -> CachedNode | None:
        """Returns the node with this full path, without asking the cluster."""
        self._follower.resume()
        with self._lock:
            return self._nodes.get(path)

    def view(self) -> CacheView:
        """Returns a copy of all nodes."""
        self._follower.resume()
        with self._lock:
            return CacheView(self._zxid, self._nodes.copy())

    def age(self) -> float:
        """Returns 0 while the copy is current, or else the seconds since it certainly was.

        A silent failure shows after two thirds of the session timeout.
        """
        self._follower.resume()
        return self._age()

    def _age(self) -> float:
        age = now() - self._confirmed
        return 0.0 if age < self._grace and not self._follower.closed.is_set() else age

    async def changed(self, timeout: float | None = None) -> None:
        """Waits until the copy has changed or was read again, since the last call.

        Raises `WaitEnded` after `timeout` seconds, and `NotHeld` after `close`.
        """
        await self._follower.changed(timeout)

    async def close(self) -> None:
        """Ends the updates. If closing the session takes over a second, that continues alone."""
        await self._follower.close()

    async def _abandon(self) -> None:
        await self.close()

    async def _follow(self, session: Session) -> None:
        asked = now()
        async with session.watch(self._path, "recursive", snapshot=True) as watch:
            nodes = {node.path: CachedNode(node.data, node.version) for node in watch.snapshot}
            watch.snapshot.clear()
            with self._lock:
                self._nodes, self._zxid = nodes, watch.position
            self._confirmed, self._grace = asked, session.timeout * 2 / 3
            self._follower.updated(session)
            while not self._follower.closed.is_set():
                await self._apply_next(session, watch)
                if now() - self._confirmed >= session.timeout / 5:
                    await self._confirm(session, watch)

    async def _confirm(self, session: Session, watch: Watch) -> None:
        """Applies the changes that precede the reply to a linearizable read (rule R28).

        An active session proves less, because its watch can still be catching up.
        """
        asked = now()
        reading = session._native.linearizable().get(self._path)
        try:
            # During an outage, a close must not wait for this read.
            _, _, zxid = await wait(session._connection, reading, stop=self._follower.closed.is_set)
        except NoNode:
            zxid = None
        while self._nodes if zxid is None else watch.position < zxid:
            if not await self._apply_next(session, watch):
                break
        self._confirmed = asked

    async def _apply_next(self, session: Session, watch: Watch) -> bool:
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
        self._follower.updated(session)
        return True
