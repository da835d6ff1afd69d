"""Connections and sessions."""

from __future__ import annotations

import json
import logging
import os
import time
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from contextvars import ContextVar
from typing import Any, Literal, TypeVar

from folkmoot import _connections, _native, _watchdog, codes
from folkmoot._steps import deletions
from folkmoot._values import (
    Guard,
    Node,
    Nodes,
    SessionState,
    Stat,
    Written,
    expected,
    nodes_of,
    to_bytes,
    to_json,
    unsigned,
)
from folkmoot.errors import (
    ConfigurationError,
    FolkmootError,
    NodeExists,
    NoNode,
    NoParent,
    NotEmpty,
    OutcomeUnknown,
    Refused,
)

from ._base import Scoped, Stream, stop_of, wait
from ._grants import Election, Grant, GrantRequest, Lock, Semaphore, name_at
from ._groups import Group
from ._nodes import Transaction, Watch
from ._owner import close_all, owners_of
from ._recipes import Barrier, Counter, Latch, Queue, RateLimit
from ._style import opens, runs_beside, sleep

_T = TypeVar("_T")

_log = logging.getLogger("folkmoot")

CONNECT_STOP: ContextVar[Callable[[], bool] | None] = ContextVar("stop", default=None)
"""The condition that ends a service's `connect`, whose arguments are all the program's."""


@opens
async def connect(
    endpoints: str | Sequence[str] | None = None,
    *,
    context: str | os.PathLike[str] | None = None,
    ca: str | os.PathLike[str] | None = None,
    certificate: str | os.PathLike[str] | None = None,
    key: str | os.PathLike[str] | None = None,
    token: str | None = None,
    session_timeout: float = 10,
    connect_timeout: float = 10,
    request_timeout: float | None = 30,
    learn_servers: bool = True,
    shutdown_timeout: float = 5.0,
    exit_on_overrun: bool = False,
) -> Session:
    """Connects to a cluster, and opens a session.

    Missing settings are found as on the command line: in `FOLKMOOT_ENDPOINTS`, `FOLKMOOT_CA`,
    `FOLKMOOT_CERTIFICATE`, `FOLKMOOT_KEY` and `FOLKMOOT_TOKEN`, and then in the context file that
    `FOLKMOOT_CONTEXT` names or `folkmoot dev` has written.

    Args:
        endpoints: Servers as `HOST:PORT`, in a list or separated by commas.
        context: A context file. If you pass one, the environment is not read.
        ca: The PEM file of the cluster's authority.
        certificate: The PEM file of this client's certificate.
        key: The file of its private key, or of a bearer token.
        token: A bearer token, in place of a certificate.
        session_timeout: The seconds without a heartbeat after which the session can expire.
        connect_timeout: The seconds for opening the session.
        request_timeout: The seconds for a reply. It does not limit a wait, such as for a lock.
        learn_servers: Whether to use other servers that the cluster reports.
        shutdown_timeout: The seconds for which a whole shutdown waits for the cluster. The services
            and clients of a process share them, and the time of their work does not count.
        exit_on_overrun: Whether to end the process with status 70 if the work of a service or a
            partition ignores its stop, and outlasts its lease. Otherwise, that is only logged.
    """
    given = {"context": context, "ca": ca, "certificate": certificate, "key": key}
    environment = os.environ if context is None else {}
    if endpoints is None:
        endpoints = environment.get("FOLKMOOT_ENDPOINTS", "")
    if not isinstance(endpoints, str):
        endpoints = ",".join(endpoints)
    if "://" in endpoints:
        raise ConfigurationError(
            f"an endpoint in {endpoints!r} has a scheme, but this client does not use HTTP: "
            "write HOST:PORT with the port for native clients"
        )
    settings: dict[str, object] = {
        name: value or environment.get(f"FOLKMOOT_{name.upper()}") or None
        for name, value in given.items()
    }
    settings.update(
        endpoints=endpoints,
        token=token,
        environment=context is None,
        learn_servers=learn_servers,
        session_timeout=session_timeout,
        connect_timeout=connect_timeout,
        request_timeout=request_timeout,
        shutdown_timeout=shutdown_timeout,
    )
    native = await wait(None, _native.connect(settings), stop=CONNECT_STOP.get())
    connection = _connections.register(native)
    connection.exits_on_overrun = exit_on_overrun
    return Session(native, connection)


class Session(Scoped):
    """A session with the cluster, from `connect`. Threads and tasks can share it.

    It survives lost connections and failed servers. Its writes take effect in order and at most
    once, and its reads see them. A write that is cancelled or interrupted can still take effect.
    It lasts until it is closed, its `with` block ends, or the interpreter exits.
    """

    def __init__(
        self,
        native: _native.Session,
        connection: _connections.Connection,
        guards: tuple[Guard, ...] = (),
    ) -> None:
        self._native = native
        self._connection = connection
        self._guards = guards
        self.id = native.id()
        """The id, which `folkmoot session list` shows."""
        self.timeout = native.timeout()
        """The session timeout that the cluster has granted, in seconds."""

    async def _wait(self, operation: _native.Operation[_T], timeout: float | None = None) -> _T:
        return await wait(self._connection, operation, timeout)

    async def _wait_for_others(
        self, operation: _native.Operation[_T], timeout: float | None = None, *, endless: bool
    ) -> _T:
        """Does the same as `_wait`, but ends when a service stops."""
        stop = stop_of(self._connection, at_once=endless)
        return await wait(self._connection, operation, timeout, stop)

    def _has_ended(self) -> bool:
        return self.state in (SessionState.CLOSED, SessionState.EXPIRED)

    def _has_timed_out(self, error: FolkmootError, timeout: float | None) -> bool:
        """Returns whether a call with this timeout has failed only because no server answers.

        That is logged, because the caller's result can look as if the cluster had answered.
        """
        if timeout is None or error.code != codes.OUTCOME_UNKNOWN or self._has_ended():
            return False
        _log.warning("no server has answered a call with a timeout of %s s", timeout)
        return True

    @property
    def state(self) -> SessionState:
        """The current state. This reads the clock, and sends nothing."""
        state = SessionState(self._native.state())
        return SessionState.CLOSED if self._connection.abandoned else state

    @opens
    async def states(self) -> Stream[SessionState]:
        """Returns a stream of the current state and its changes, which ends with the session."""
        return Stream(self._connection, await self._wait(self._native.states()), SessionState)

    async def cluster_id(self) -> str:
        """Returns the id of the cluster, in hexadecimal. A restored cluster has a new id."""
        return await self._wait(self._native.cluster_id())

    def guarded_by(self, guard: Guard) -> Session:
        """Returns a handle of this session whose writes raise `GuardFailed` once a grant ends."""
        return Session(self._native.guarded_by(*guard), self._connection, (*self._guards, guard))

    def linearizable(self) -> Session:
        """Returns a handle of this session whose reads see all acknowledged writes of others."""
        return Session(self._native.linearizable(), self._connection, self._guards)

    async def get(self, path: str) -> Node:
        """Returns a node's value and metadata. Raises `NoNode`."""
        data, stat, zxid = await self._wait(self._native.get(path))
        return Node(path, data, Stat(*stat), zxid)

    async def get_many(self, paths: Iterable[str]) -> Nodes:
        """Returns up to 16,384 nodes as of one transaction. Missing ones are left out.

        This needs servers of release 0.1.3 or later.
        """
        if isinstance(paths, str):
            raise TypeError("`paths` is a single str: pass a list of paths, or use `get`")
        return nodes_of(*await self._wait(self._native.get_many(list(paths))))

    async def get_tree(
        self,
        path: str,
        *,
        recursive: bool = True,
        prefix: str = "",
        after: str | None = None,
        limit: int | None = None,
        data: bool = True,
    ) -> Nodes:
        """Returns a node and those below it, as of one transaction. If it is missing, none.

        The request timeout does not end a large read while its parts keep arriving.

        Args:
            path: The top of the subtree.
            recursive: Whether to read all levels, or only the node and its children.
            prefix: Keeps only the children whose names begin with it, and the nodes below them.
                Unless it is empty, the top is left out.
            after: Leaves out the nodes up to this path. Pass the last path of a truncated result
                to continue it, as of a later transaction.
            limit: The maximum number of nodes. The top counts too.
            data: Whether to read the values. If not, they are empty.
        """
        limit = None if limit is None else unsigned("limit", limit)
        reading = self._native.get_tree(path, recursive, prefix, after, limit, data)
        return nodes_of(*await self._wait(reading))

    async def exists(self, path: str) -> Stat | None:
        """Returns a node's metadata, or `None` if it does not exist."""
        stat = await self._wait(self._native.exists(path))
        return None if stat is None else Stat(*stat)

    async def children(self, path: str) -> list[str]:
        """Returns the sorted names of a node's children. Raises `NoNode`."""
        return await self._wait(self._native.children(path))

    async def create(
        self,
        path: str,
        data: bytes | str = b"",
        *,
        ephemeral: bool = False,
        sequential: bool = False,
        parents: bool = False,
        ttl: float | None = None,
    ) -> Written:
        """Creates a node. Raises `NodeExists` or `NoParent`.

        Args:
            path: The node's path.
            data: The value. Text is encoded as UTF-8.
            ephemeral: Whether the node is deleted with the session.
            sequential: Whether a rising number of 20 digits is appended to the name.
            parents: Whether to create missing parents, which are empty and persistent.
            ttl: A time to live in seconds. The cluster deletes the node once it has no children,
                and its value was not set for this time.
        """
        request = (path, to_bytes(data), ephemeral, sequential, ttl)
        try:
            created, zxid = await self._wait(self._native.create(*request))
        except NoParent:
            if not parents:
                raise
            with suppress(NodeExists):
                await self.create(path.rpartition("/")[0], parents=True)
            created, zxid = await self._wait(self._native.create(*request))
        return Written(created, 0, zxid)

    async def set(self, path: str, data: bytes | str, *, version: int | None = None) -> Written:
        """Sets a node's value. Raises `NoNode`, or `BadVersion` unless it has the given version."""
        operation = self._native.set(path, to_bytes(data), expected(version))
        return Written(path, *await self._wait(operation))

    async def put(
        self, path: str, data: bytes | str, *, parents: bool = False, ttl: float | None = None
    ) -> Written:
        """Sets a node's value, or creates the node as `create` does. A new node has version 0.

        Without `ttl`, an existing node keeps its time to live.
        """
        operation = self._native.put(path, to_bytes(data), parents, ttl)
        return Written(path, *await self._wait(operation))

    async def set_with_ttl(
        self, path: str, data: bytes | str, ttl: float | None, *, version: int | None = None
    ) -> Written:
        """Sets a node's value and its time to live in seconds, which `None` removes."""
        operation = self._native.set_ttl(path, to_bytes(data), expected(version), ttl)
        return Written(path, *await self._wait(operation))

    async def ttl(self, path: str) -> float | None:
        """Returns a node's whole time to live in seconds. Every `set` starts it again."""
        return await self._wait(self._native.ttl(path))

    async def delete(
        self, path: str, *, version: int | None = None, recursive: bool = False
    ) -> Written:
        """Deletes a node. Raises `NoNode`, `NotEmpty` or `BadVersion`.

        With `recursive`, it first deletes the nodes below, in transactions of up to 1,000. So an
        error can leave some of them.
        """
        version = expected(version)
        if recursive:
            if version is not None or not path.strip("/"):
                raise ValueError("`recursive` works neither with `version` nor at the root")
            await self._delete_below(path)
        return Written(path, None, await self._wait(self._native.delete(path, version)))

    async def _delete_below(self, top: str) -> None:
        below = [path for path in await self.get_tree(top, data=False) if path != top]
        for paths in deletions(below, self._guards):
            transaction = self.transaction()
            for path in paths:
                transaction.delete(path)
            try:
                await transaction.commit()
            except Refused:
                await self._delete_singly(paths)

    async def _delete_singly(self, paths: list[str]) -> None:
        """Copes with the changes of other clients, and raises the error of the refused node."""
        for path in paths:
            with suppress(NoNode):
                try:
                    await self.delete(path)
                except NotEmpty:
                    await self.delete(path, recursive=True)

    def transaction(self) -> Transaction:
        """Begins a transaction, which also has the guards of this handle."""
        return Transaction(self)

    async def sync(self) -> int:
        """Waits until reads see all that the cluster had accepted before. Returns that zxid."""
        return await self._wait(self._native.sync())

    @opens
    async def watch(
        self,
        path: str,
        scope: Literal["node", "children", "recursive"] = "node",
        *,
        snapshot: bool = False,
        after: int | None = None,
        data: bool = True,
    ) -> Watch:
        """Starts a watch, which reports every later change. The node need not exist.

        Args:
            path: The node to watch.
            scope: Whether to watch also its children, or everything below it.
            snapshot: Whether to read the nodes first, into `Watch.snapshot`.
            after: A zxid after which to resume, such as the `position` of an earlier watch.
            data: Whether changes and the snapshot include the values.
        """
        if snapshot and after is not None:
            raise ValueError("a watch begins at its snapshot: pass `snapshot` or `after`, not both")
        watching = self._native.watch(path, scope, after, data, snapshot)
        zxid, nodes, events = await self._wait(watching)
        read = [Node(path, data, Stat(*stat), zxid) for path, data, stat in nodes]
        return Watch(self._connection, events, zxid, read)

    async def call(
        self, mount: str, operation: str, argument: object = None, *, timeout: float | None = None
    ) -> Any:
        """Calls a plugin with an argument in JSON, `{}` by default, and returns its parsed reply.

        Raises `Rejected` with the plugin's code, or `WaitEnded` if the call still waits after
        `timeout` seconds. A cancellation does not undo its effect: use `grant` to acquire anything.
        If no server confirms the cancellation within a second, this raises `OutcomeUnknown`.
        """
        payload = to_json({} if argument is None else argument)
        reply = await self.call_bytes(mount, operation, payload, timeout=timeout)
        try:
            return json.loads(reply) if reply else None
        except ValueError as cause:
            error = OutcomeUnknown(f"the reply of {mount} is not JSON: use `call_bytes`")
            error.code = codes.BAD_REPLY
            raise error from cause

    async def call_bytes(
        self, mount: str, operation: str, payload: bytes | str, *, timeout: float | None = None
    ) -> bytes:
        """Does the same as `call`, for a plugin that does not use JSON."""
        calling = self._native.call(mount, operation, to_bytes(payload), timeout)
        return await self._wait_for_others(calling, endless=False)

    def grant(
        self,
        mount: str,
        arguments: Mapping[str, object] | None = None,
        *,
        operation: str = "acquire",
    ) -> GrantRequest:
        """Returns a request for any plugin's grant.

        The operation must reply with a `token` and a `guard`, which the plugin's `release` takes.
        For a timeout, an operation `acquire` must accept the argument `wait_ms`.
        """
        return GrantRequest(self, mount, arguments or {}, operation)

    def lock(self, name: str, *, shared: bool = False, mount: str = "/locks") -> Lock:
        """Returns a lock. Holders with `shared` exclude only those without it, as readers do."""
        return Lock(self, mount, name, shared)

    def semaphore(self, name: str, *, permits: int = 1, mount: str = "/semaphores") -> Semaphore:
        """Returns a semaphore, of which each `acquire` takes `permits` at the same time."""
        return Semaphore(self, mount, {"name": name_at(mount, name), "permits": permits})

    def election(self, name: str, *, mount: str = "/elections") -> Election:
        """Returns an election."""
        return Election(self, mount, name)

    def queue(self, name: str, *, mount: str = "/queues", backoff: bool = False) -> Queue:
        """Returns a work queue. With `backoff`, each failed attempt delays its item for longer."""
        return Queue(self, mount, name, backoff)

    def barrier(self, name: str, participants: int, *, mount: str = "/barriers") -> Barrier:
        """Returns a double barrier for this number of participants."""
        return Barrier(self, mount, name, participants)

    def latch(self, name: str, *, mount: str = "/latches") -> Latch:
        """Returns a latch."""
        return Latch(self, mount, name)

    def counter(self, *, mount: str = "/counter") -> Counter:
        """Returns a counter. Each mount has one."""
        return Counter(self, mount)

    def rate_limit(self, name: str, *, mount: str = "/rate-limits") -> RateLimit:
        """Returns a rate limit, which all clients of the cluster share."""
        return RateLimit(self, mount, name)

    def group(self, name: str) -> Group:
        """Returns a group."""
        return Group(self, name)

    async def close(self) -> None:
        """Closes the session for all its handles, which ends its grants and ephemeral nodes.

        First, this closes the owners of partitions. Then the grants are no longer safe, and this
        waits for their `with` blocks in other threads or tasks. If one of these steps or the reply
        takes longer than the session's timeout, the session is left to expire.
        """
        await self._close(hurried=False)

    async def _close(self, *, hurried: bool, retires: bool = False) -> None:
        """With `retires`, this waits only briefly, and keeps trying until it is called again."""
        connection = self._connection
        timeout = _connections.CLOSE_IN_A_HURRY if hurried else self.timeout
        try:
            if may_wait := await close_all(owners_of(self), hurried=hurried):
                await self._stop_holders(hurried)
        finally:
            expires = connection.abandoned or self._has_holders(hurried)
            retires = retires and not expires
            if retires:
                closing = self._native.retire()
            else:
                closing = self._native.close(None if expires else timeout)
                _connections.OPEN.discard(connection)
        if not may_wait:
            return
        has_ended = await wait(None, closing)
        _watchdog.report_incidents(connection)
        if not has_ended and not retires:
            connection.abandoned = True
            for operation in connection.waiting.copy():
                operation.close()
        connection.held.clear()

    async def _stop_holders(self, hurried: bool) -> None:
        self._connection.closing = True
        for grant in self._grants():
            grant._warn()
        deadline = time.monotonic() + self.timeout
        releasing = self._connection.releasing
        # No event reports the end of a thread.
        while self._has_holders(hurried) and time.monotonic() < deadline:
            await sleep(0.01)
        if hurried:
            deadline = min(deadline, time.monotonic() + 1)
        while any(map(runs_beside, releasing.copy().values())) and time.monotonic() < deadline:
            await sleep(0.01)

    def _has_holders(self, hurried: bool) -> bool:
        return any(grant._is_in_use(hurried) for grant in self._grants())

    def _grants(self) -> list[Grant]:
        return [it for it in self._connection.held.copy() if isinstance(it, Grant)]

    async def _end(self, failed: bool) -> None:
        await self.close()

    async def _abandon(self) -> None:
        await self._close(hurried=True)

    def __repr__(self) -> str:
        return f"<Session {self.id}>"
