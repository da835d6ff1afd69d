"""Owners of partitions, and their callbacks."""

from __future__ import annotations

import logging
import time
from collections.abc import Callable
from dataclasses import astuple
from functools import partial
from typing import TYPE_CHECKING

from folkmoot import _connections, _native, _watchdog
from folkmoot._values import (
    Follower,
    Followers,
    Guard,
    OwnedPartition,
    Partition,
    Preparation,
    Source,
    current_preparation,
    to_bytes,
)
from folkmoot.errors import FolkmootError, MemberLeft

from ._base import Scoped, Stream, stop_of, unless_stopped
from ._replication import Replicator
from ._style import CANCELLATIONS, Dispatcher, Pool, caller
from ._tasks import Returned

if TYPE_CHECKING:
    from ._session import Session

_log = logging.getLogger("folkmoot")

_FOR_LOST = 0.5
"""The seconds that `close` waits for `lost`, after the leases have ended."""


class PartitionHandler:
    """The callbacks of an owner of partitions. Override those that you need.

    The callbacks of one partition run one after the other. Those of different partitions run
    concurrently, in threads or in asyncio's tasks. An exception is logged to `folkmoot`.

    When a partition is lost, a running task is cancelled. A thread cannot be: `lost` waits for it,
    so a long callback must check `PartitionOwner.owns`, which is always up to date.
    """

    async def replicas_at_start(self, replicas: list[Partition]) -> None:
        """Lists the replicas under this member's id. You can delete the data of all other keys.

        Compare `name` or `hashes`, not `id`: a range can have been split or merged meanwhile. This
        is called once, as soon as the group has a map. No other callback runs, and the member owns
        nothing, until it has returned. If the session ends first, a task is cancelled.
        """

    async def prepare(self, partition: Partition) -> None:
        """Brings a replica up to date, if the map requires that. An exception causes a retry.

        `Preparation.current()` returns the state of your data, and the owner to copy from. If you
        use it, and that owner ends or changes, a task is cancelled, and this is called again.
        """

    async def assigned(self, partition: OwnedPartition) -> None:
        """Begins to serve a partition, and returns. Use `partition.guard` for its writes.

        After an exception, `lost` is called, and then this again, with pauses from 100 ms to 10 s.
        After the third, the cluster moves the partition if another member can take it. `revoked` is
        not called then, and no data is given up.
        """

    async def revoked(self, partition: OwnedPartition) -> None:
        """Finishes the work on a partition. It moves to another member when this returns.

        Leaving the group, and closing the owner or the session, call this too, or `lost` if you
        do not override this.
        """

    async def lost(self, partition: OwnedPartition) -> None:
        """Stops serving a partition immediately, because another member may own it."""

    async def keep_following(self, partition: Partition) -> None:
        """Begins to keep a ready replica up to date that this member does not own, and returns.

        This also follows `revoked` or `lost` if the member keeps its replica.
        """

    async def replica_dropped(self, partition: Partition) -> None:
        """Stops following, and frees the data. The end of the member drops nothing."""

    async def replica_split(self, partition: Partition, parts: list[Partition]) -> None:
        """Lets the replica count for its parts. Their `assigned` can run before this.

        After several changes in one update, a part can reach beyond the partition, and hashes can
        be in no part: free only the data of those.
        """

    async def replica_merged(self, partition: Partition, whole: Partition) -> None:
        """Lets the replica count for `whole`, whose `assigned` can run before this.

        This is called for each former range. Keep its data.
        """


# Existing handlers often have an attribute `started`, which is the name in Rust.
_START = "replicas_at_start"
_OPTIONAL = (_START, "keep_following", "replica_dropped", "replica_split", "replica_merged")


def _overrides(handler: PartitionHandler, name: str) -> bool:
    method = getattr(handler, name, None)
    default = getattr(PartitionHandler, name)
    return callable(method) and getattr(method, "__func__", None) is not default


def _owned(owned: _native._Owned) -> OwnedPartition:
    partition, guard = owned
    return OwnedPartition(*partition, Guard(*guard))


def _preparation(facts: _native._Facts | None) -> Preparation | None:
    if facts is None:
        return None
    data, source, ticket = facts
    return Preparation(data, Source(*source) if source else None, ticket)


def _followers(followers: _native._Followers | None) -> Followers | None:
    if followers is None:
        return None
    token, listed, min_replicas, are_enough = followers
    return Followers(token, tuple(Follower(*it) for it in listed), min_replicas, are_enough)


class PartitionOwner(Scoped):
    """The partitions that this member owns, by its own clock. Its queries send nothing."""

    def __init__(
        self,
        session: Session,
        native: _native.Owner,
        events: _native.Stream[_native._Call],
        handler: PartitionHandler,
        member: Guard,
        threads: int,
    ) -> None:
        self._session = session
        self._native = native
        self._member = member
        # The last callbacks must also arrive after the session has given up its other waits.
        apart = _connections.Connection(session._native)
        self._events: Stream[_native._Call] = Stream(apart, events, lambda it: it)
        self._handler = handler
        self._serving: dict[int, OwnedPartition] = {}
        self._pool = Pool(threads)
        self._replicator = Replicator(apart, threads)
        self._assigning: dict[int, object] = {}
        """The thread or task of each running `assigned`."""
        self._callers: set[object] = set()
        """The threads or tasks that are in a callback."""
        self._deadline: float | None = None
        """The end of all waits for callbacks, once the owner is being closed."""
        self._interrupted = False
        """Whether such a wait was interrupted, as by a second Ctrl-C."""
        self._error: FolkmootError | None = None
        self._dispatcher = Dispatcher(self._dispatch)
        session._connection.held.add(self)
        self._dispatcher.start()

    def owns(self, partition: int) -> OwnedPartition | None:
        """Returns the partition with this id if this member owns it now, and otherwise `None`.

        The process can be paused between this check and a write, so use the guard for writes.
        """
        return self._visible(self._native.grant(partition))

    def owns_key(self, key: bytes | str) -> OwnedPartition | None:
        """Returns the partition of a key if this member owns it now, and otherwise `None`."""
        return self._visible(self._native.owns_key(to_bytes(key)))

    def owned(self) -> list[OwnedPartition]:
        """Returns all partitions that this member owns now, ordered by id."""
        return [it for it in map(self._visible, self._native.owned()) if it]

    def _visible(self, owned: _native._Owned | None) -> OwnedPartition | None:
        """Hides a partition whose `assigned` holds up the close, so that a loop in it ends."""
        if owned is None or (self._deadline is not None and owned[0][0] in self._assigning):
            return None
        return _owned(owned)

    def preparation(self, partition: int) -> Preparation | None:
        """Returns the latest facts of a replica, or `None` if it does not have to be prepared."""
        return _preparation(self._native.preparation(partition))

    def followers(self, partition: int) -> Followers | None:
        """Returns the replicas that each write must reach, or `None` for a partition of others."""
        return _followers(self._native.followers(partition))

    async def followers_changed(
        self, partition: int, known: Followers, timeout: float | None = None
    ) -> Followers | None:
        """Waits until `followers` differs from `known`, and returns it. Raises `WaitEnded`."""
        listed = [astuple(it) for it in known.list]
        facts = known.token, listed, known.min_replicas, known.are_enough
        waiting = self._native.followers_changed(partition, facts)
        changed = await self._session._wait_for_others(waiting, timeout, endless=timeout is None)
        return _followers(changed)

    async def replicate(
        self,
        partition: OwnedPartition,
        send: Callable[[Follower], Returned],
        *,
        patience: float = 2.0,
    ) -> None:
        """Sends a write to all followers, and returns when you may acknowledge it.

        The write must be on this member's disk before the call. `send` must raise an exception
        unless that incarnation of the follower has the write on its disk; its result is ignored.
        It runs for all followers concurrently, in threads or in asyncio's tasks, and again 50 ms
        after an exception. A follower that has not succeeded after `patience` is withdrawn.

        A task that is no longer needed is cancelled. A thread continues, so give `send` a timeout:
        while as many hang for one follower as the owner has `threads`, further sends to it fail.

        Raises `NotOwner` or `TooFewReplicas`. Some replicas can have the write all the same.
        """
        await self._replicator.run(self._native, partition, send, patience)

    async def withdraw(self, partition: OwnedPartition, follower: Follower) -> None:
        """Lets the cluster record that a follower is outdated. `replicate` does this for you.

        Writes that were on this member's disk before the call then need not reach it. Later ones
        must, whenever it is among the `followers`. Raises `NotOwner` or `TooFewReplicas`.
        """
        withdrawing = self._native.withdraw(partition.id, partition.token, follower.incarnation)
        await self._session._wait(withdrawing)

    async def admit_copy(self, partition: int, ticket: str) -> Follower:
        """Waits until the replica with this `Preparation.ticket` is a follower, and returns it.

        Call this for each request for a copy, before you read the data. Send none if it raises
        `NotOwner`, `Refused` for a text that is no ticket, or `Unavailable` after 5 s.
        """
        return Follower(*await self._session._wait(self._native.admit_copy(partition, ticket)))

    def layout(self) -> int:
        """Returns the zxid of the map's layout. Reject requests that were routed with another."""
        return self._native.layout()

    def report_load(self, partition: int, load: int) -> None:
        """Reports a partition's load, in a unit that the group chooses, for `load-aware`."""
        self._native.report_load(partition, load)

    def record_key(self, key: bytes | str, cost: int = 1) -> None:
        """Records work for a key, so that a policy can find where to split a hot range.

        From the first call on, each owned partition without `report_load` reports its cost per
        second as its load. The call does no I/O, and only hashes of keys leave the process.
        """
        self._native.record_key(to_bytes(key), cost)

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
        """Keeps a follower that lags from being promoted, until `prepare` has succeeded again.

        That is called when the replica's turn to copy has come. Keep the data meanwhile.
        """
        self._native.unready(partition)

    async def wait_ended(self, timeout: float | None = None) -> bool:
        """Waits until the owner is closed or its member has left. Returns false after `timeout`.

        Raises any other cause of the end, such as `SessionEnded`. All callbacks have returned.
        """
        self._native.layout()  # Raises `Forked`.
        stop = stop_of(self._session._connection, at_once=timeout is None)
        if not await unless_stopped(self._dispatcher.join, timeout, stop):
            return False
        if self._error and not isinstance(self._error, MemberLeft):
            raise self._error
        return True

    async def close(self) -> None:
        """Calls `revoked` for each partition, and waits for that, unless a callback calls this.

        A running `assigned` is told to end: `owns` returns `None`, and a task is cancelled.
        Partitions that are unfinished after the session's timeout are lost. Other members get the
        partitions once this one leaves, or its session ends.
        """
        await close_all([self], hurried=False)

    async def _end(self, failed: bool) -> None:
        await self.close()

    async def _abandon(self) -> None:
        await close_all([self], hurried=True)

    def _stop(self, *, cancels: bool = True) -> float:
        """Begins to close the owner, and returns the deadline."""
        self._native.stop()
        if self._deadline is None:
            self._deadline = time.monotonic() + self._session.timeout + _FOR_LOST
            for id, running in self._assigning.copy().items():
                if cancels and running is not caller():
                    self._pool.interrupt(id)
        return self._deadline

    async def _dispatch(self) -> None:
        with _watchdog.checking(self._report_overruns):
            try:
                await self._serve()
            except CANCELLATIONS:
                # The end of `asyncio.run` cancels all tasks, and waits for them.
                self._stop(cancels=False)
                await self._serve()
                raise

    def _report_overruns(self) -> bool:
        _watchdog.report_incidents(self._session._connection)
        return True

    async def _serve(self) -> None:
        """Starts the callbacks. Rust sends the next one of a partition after the former's end."""
        try:
            async for name, partition, guard, parts, callback in self._events:
                if _connections.exiting:
                    break
                if callback is None:
                    self._pool.cancel(partition[0])
                elif name in _OPTIONAL and not _overrides(self._handler, name):
                    # The result of `_START` is whether the handler has received the list.
                    callback.finish(name != _START)
                else:
                    work = partial(self._answer, name, partition, guard, parts, callback)
                    self._pool.start(name, partition[0], work, callback)
        except FolkmootError as error:
            if self._deadline is None:
                self._error = error
        await self._pool.join()
        self._native.close()
        self._events.close()
        self._session._connection.held.discard(self)

    async def _answer(
        self,
        name: str,
        partition: _native._Partition,
        guard: _native._Guard | None,
        parts: list[_native._Partition],
        callback: _native.Callback,
    ) -> bool:
        id = partition[0]
        # The callback can have waited for a thread, or for a paused interpreter.
        if callback.is_aborted() or (name == "assigned" and self._deadline is not None):
            return False
        # Every callback sets this, because threads are reused.
        current_preparation.set(lambda: _preparation(callback.preparation()))
        if name == _START:
            await self._run(name, [Partition(*it) for it in parts])
            return True
        if name == "replica_split":
            return await self._run(name, Partition(*partition), [Partition(*it) for it in parts])
        if name == "replica_merged":
            return await self._run(name, Partition(*partition), Partition(*parts[0]))
        if name == "prepare" or name in _OPTIONAL:
            return await self._run(name, Partition(*partition))
        if guard is not None:
            self._serving[id] = _owned((partition, guard))
            self._assigning[id] = caller()
            try:
                return await self._run(name, self._serving[id])
            finally:
                del self._assigning[id]
        if self._deadline is not None and not _overrides(self._handler, "revoked"):
            name = "lost"
        if name == "lost" and id in self._serving:
            await self._run(name, self._serving.pop(id))
        elif id in self._serving:
            await self._run(name, self._serving[id])
            if not callback.is_aborted():
                del self._serving[id]
        return True

    async def _run(self, name: str, subject: Partition | list[Partition], *more: object) -> bool:
        self._callers.add(running := caller())
        try:
            await getattr(self._handler, name)(subject, *more)
        except Exception:
            if isinstance(subject, Partition):
                _log.exception("the callback `%s` of partition %d has failed", name, subject.id)
            else:
                _log.exception("the callback `%s` has failed", name)
            return False
        finally:
            self._callers.discard(running)
        return True


def owners_of(session: Session) -> list[PartitionOwner]:
    return [it for it in session._connection.held.copy() if isinstance(it, PartitionOwner)]


async def close_all(owners: list[PartitionOwner], *, hurried: bool) -> bool:
    """Closes owners, and waits for their callbacks. Returns false if the caller must not wait.

    Either way, Rust holds a leave or a close back until the work or its lease has ended.
    """
    deadlines = [owner._stop() for owner in owners]
    if any(caller() in it._callers or (hurried and it._interrupted) for it in owners):
        return False
    for owner, deadline in zip(owners, deadlines, strict=True):
        try:
            await owner._dispatcher.join(max(deadline - time.monotonic(), 0))
        except BaseException:
            owner._interrupted = True
            raise
    return True
