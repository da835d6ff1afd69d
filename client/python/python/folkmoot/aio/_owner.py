"""Owners of partitions, and their callbacks."""

from __future__ import annotations

import logging
from functools import partial
from typing import TYPE_CHECKING

from folkmoot import _connections, _native
from folkmoot._values import Guard, OwnedPartition, Partition, to_bytes
from folkmoot.errors import FolkmootError, MemberLeft

from ._base import Scoped, Stream
from ._style import Background

if TYPE_CHECKING:
    from ._session import Session

_log = logging.getLogger("folkmoot")


class PartitionHandler:
    """The callbacks of an owner of partitions. Override those that you need.

    The callbacks of one partition run one after the other. Those of different partitions run
    concurrently, in threads or in asyncio's tasks. An exception is logged to `folkmoot`.

    When a partition is lost, a running task is cancelled. A thread cannot be: `lost` waits for it,
    so a long callback must check `PartitionOwner.owns`, which is always up to date.
    """

    async def prepare(self, partition: Partition) -> None:
        """Brings a replica up to date, if the map requires that. An exception causes a retry."""

    async def assigned(self, partition: OwnedPartition) -> None:
        """Begins to serve a partition, and returns. Use `partition.guard` for its writes.

        After an exception, `lost` is called, and then this again, with pauses from 100 ms to 10 s.
        After the third, the cluster moves the partition if another member can take it. `revoked` is
        not called then, and no data is given up.
        """

    async def revoked(self, partition: OwnedPartition) -> None:
        """Finishes the work on a partition. It moves to another member when this returns."""

    async def lost(self, partition: OwnedPartition) -> None:
        """Stops serving a partition immediately, because another member may own it."""

    async def keep_following(self, partition: Partition) -> None:
        """Begins to keep a ready replica up to date that this member does not own, and returns.

        This also follows `revoked` or `lost` if the member keeps its replica.
        """

    async def replica_dropped(self, partition: Partition) -> None:
        """Stops following, and frees the data. The end of the member drops nothing."""

    async def replica_split(self, partition: Partition, parts: list[Partition]) -> None:
        """Lets the replica count for its parts. Their callbacks can run before this one."""


_OPTIONAL = ("keep_following", "replica_dropped", "replica_split")


def _overrides(handler: PartitionHandler, name: str) -> bool:
    method = getattr(handler, name, None)
    default = getattr(PartitionHandler, name)
    return callable(method) and getattr(method, "__func__", None) is not default


def _owned(owned: _native._Owned) -> OwnedPartition:
    partition, guard = owned
    return OwnedPartition(*partition, Guard(*guard))


class PartitionOwner(Scoped):
    """The partitions that this member owns, by its own clock. Its queries send nothing."""

    def __init__(
        self,
        session: Session,
        native: _native.Owner,
        events: _native.Stream[_native._Call],
        handler: PartitionHandler,
    ) -> None:
        self._session = session
        self._native = native
        self._events: Stream[_native._Call] = Stream(session._connection, events, lambda it: it)
        self._handler = handler
        self._serving: dict[int, OwnedPartition] = {}
        self._latest: dict[int, Background] = {}
        """The last callback that has begun for each partition."""
        self._spared: set[int] = set()
        """The partitions whose callback `close` does not cancel: it is `lost`, or has called it."""
        self._error: FolkmootError | None = None
        self._dispatcher = Background(self._dispatch, is_dispatcher=True)
        session._connection.held.add(self)
        self._dispatcher.start()

    def owns(self, partition: int) -> OwnedPartition | None:
        """Returns the partition with this id if this member owns it now, and otherwise `None`.

        The process can be paused between this check and a write, so use the guard for writes.
        """
        owned = self._native.grant(partition)
        return None if owned is None else _owned(owned)

    def owns_key(self, key: bytes | str) -> OwnedPartition | None:
        """Returns the partition of a key if this member owns it now, and otherwise `None`."""
        owned = self._native.owns_key(to_bytes(key))
        return None if owned is None else _owned(owned)

    def owned(self) -> list[OwnedPartition]:
        """Returns all partitions that this member owns now, ordered by id."""
        return [_owned(owned) for owned in self._native.owned()]

    def layout(self) -> int:
        """Returns the zxid of the map's layout. Reject requests that were routed with another."""
        return self._native.layout()

    def report_load(self, partition: int, load: int) -> None:
        """Reports a partition's load, in a unit that the group chooses, for `load-aware`."""
        self._native.report_load(partition, load)

    def report_member_load(self, load: int) -> None:
        """Reports the load of this member as a whole, for policies that need `members.load`."""
        self._native.report_member_load(load)

    def fail(self, partition: int) -> None:
        """Reports that this member's replica is useless, as after an error of its disk.

        The member no longer owns the partition. Once `lost` has returned, the cluster removes the
        replica, even if it is the last one, and avoids this member for a while.
        """
        self._native.fail(partition)

    def give_back(self, partition: int) -> None:
        """Asks for this member's replica to move to another member, once one can take it."""
        self._native.give_back(partition)

    def unready(self, partition: int) -> None:
        """Keeps a follower that lags from being promoted, until `prepare` has succeeded again."""
        self._native.unready(partition)

    async def wait_ended(self, timeout: float | None = None) -> bool:
        """Waits until the owner is closed or its member has left. Returns false after `timeout`.

        Raises any other cause of the end, such as `SessionEnded`. All callbacks have returned.
        """
        self._native.layout()  # Raises `Forked`.
        if not await self._dispatcher.join(timeout):
            return False
        if self._error and not isinstance(self._error, MemberLeft):
            raise self._error
        return True

    async def close(self) -> None:
        """Stops owning, and calls `lost` for each partition, for at most the session's timeout.

        Other members get the partitions once this one leaves, or its session ends.
        """
        await self._close(self._session.timeout)

    async def _close(self, timeout: float) -> None:
        callers = {id for id, running in self._latest.copy().items() if running.is_caller()}
        self._spared |= callers
        self._stop()
        if not callers:
            await self._dispatcher.join(timeout)

    async def _end(self, failed: bool) -> None:
        await self.close()

    async def _abandon(self) -> None:
        # The member leaves next, so its work must have stopped.
        await self._close(_connections.CLOSE_IN_A_HURRY)

    def _stop(self) -> None:
        self._native.close()
        self._events.close()

    async def _dispatch(self) -> None:
        """Starts the callbacks. Rust sends the next one of a partition after the former's end."""
        try:
            async for name, partition, guard, parts, callback in self._events:
                if _connections.exiting:
                    return
                if callback is None:
                    self._latest[partition[0]].cancel()
                elif name in _OPTIONAL and not _overrides(self._handler, name):
                    callback.finish(True)
                else:
                    work = partial(self._answer, name, partition, guard, parts, callback)
                    self._latest[partition[0]] = Background(work)
                    self._latest[partition[0]].start()
        except FolkmootError as error:
            self._error = error
        finally:
            self._stop()
        if not _connections.exiting:
            await self._lose_all()
        self._session._connection.held.discard(self)

    async def _lose_all(self) -> None:
        losses = []
        for id, before in self._latest.copy().items():
            if id not in self._spared:
                before.cancel()
            self._latest[id] = Background(partial(self._lose, id, before))
            self._latest[id].start()
            losses.append(self._latest[id])
        for loss in losses:
            await loss.join(None)

    async def _lose(self, id: int, before: Background) -> None:
        await before.join(None)
        if id in self._serving:
            await self._run("lost", self._serving.pop(id))

    async def _answer(
        self,
        name: str,
        partition: _native._Partition,
        guard: _native._Guard | None,
        parts: list[_native._Partition],
        callback: _native.Callback,
    ) -> None:
        succeeded, id = False, partition[0]
        try:
            # After a pause of the interpreter, a partition can be lost before it is assigned here.
            if callback.is_aborted():
                return
            if name == "replica_split":
                await self._run(name, Partition(*partition), [Partition(*it) for it in parts])
            elif name == "prepare" or name in _OPTIONAL:
                succeeded = await self._run(name, Partition(*partition))
            elif guard is not None:
                self._serving[id] = _owned((partition, guard))
                succeeded = await self._run(name, self._serving[id])
            elif name == "lost" and id in self._serving:
                self._spared.add(id)
                await self._run(name, self._serving.pop(id))
            elif id in self._serving:
                await self._run(name, self._serving[id])
                if not callback.is_aborted():
                    del self._serving[id]
        finally:
            self._spared.discard(id)
            callback.finish(succeeded)

    async def _run(self, name: str, partition: Partition, *more: list[Partition]) -> bool:
        try:
            await getattr(self._handler, name)(partition, *more)
        except Exception:
            _log.exception("the callback `%s` of partition %d has failed", name, partition.id)
            return False
        return True
