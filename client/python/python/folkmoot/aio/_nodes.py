"""Transactions and watches."""

from __future__ import annotations

from typing import TYPE_CHECKING, get_args

from folkmoot import _native
from folkmoot._connections import Connection
from folkmoot._steps import Comparison, Relation, Step
from folkmoot._values import (
    Change,
    Event,
    Guard,
    Node,
    Nodes,
    Written,
    expected,
    nodes_of,
    to_bytes,
    unsigned,
)

from ._base import Scoped, Stream

if TYPE_CHECKING:
    from ._session import Session


class Transaction(Scoped):
    """Operations that take effect together, or not at all. Each sees the effects of those before.

    The methods return the transaction, and send nothing before `commit`. A `with` block commits
    at its end, unless it raises an exception.

    `when`, `otherwise`, `put` and `get` need servers of release 0.1.3 or later.
    """

    def __init__(self, session: Session) -> None:
        self._session = session
        self._comparisons: list[Comparison] = []
        self._steps: list[Step] = []
        self._otherwise: list[Step] | None = None
        self._guards: list[Guard] = []
        self._sent = False
        self.results: list[Written] = []
        """The result of each executed operation, after the commit."""
        self.succeeded = False
        """Whether the transaction was committed, and all conditions of `when` have held."""
        self.nodes = Nodes([], 0)
        """The nodes that the executed `get` operations have found, after the commit."""

    def guard(self, guard: Guard) -> Transaction:
        """Requires that the grant of this guard still lasts."""
        self._check_unsent()
        self._guards.append(guard)
        return self

    def when(
        self,
        path: str,
        *,
        exists: bool | None = None,
        version: int | None = None,
        mzxid: int | None = None,
        czxid: int | None = None,
        data: bytes | str | None = None,
        relation: Relation = "equal",
    ) -> Transaction:
        """Adds a condition for each given property, which the node has before the first operation.

        If any condition fails, only the operations after `otherwise` are executed. That raises no
        exception: check `succeeded`.

        Args:
            path: The node to compare.
            exists: Whether the node must exist, or be missing.
            version: Its version. If the node is missing, the condition fails with any relation.
            mzxid: The transaction that last set its value, or 0 if it is missing. Unlike a
                version, this is never the same for a node that was deleted and created again.
            czxid: The transaction that created it, or 0 if it is missing.
            data: Its value, ordered by bytes. If the node is missing, the condition fails.
            relation: How the node's property must relate to the given one.
        """
        self._check_unsent()
        if self._otherwise is not None:
            raise RuntimeError(
                "a transaction has only two branches: call `when` before `otherwise`"
            )
        if relation not in get_args(Relation):
            raise ValueError(f"{relation!r} is not a relation: pass one of {get_args(Relation)}")
        added: list[Comparison] = []
        if exists is not None:
            if relation != "equal":
                raise ValueError("`exists` takes no `relation`: pass True or False")
            added.append(Comparison("exists" if exists else "missing", path))
        if version is not None:
            added.append(Comparison("version", path, relation, unsigned("version", version)))
        if mzxid is not None:
            added.append(Comparison("mzxid", path, relation, unsigned("mzxid", mzxid)))
        if czxid is not None:
            added.append(Comparison("czxid", path, relation, unsigned("czxid", czxid)))
        if data is not None:
            added.append(Comparison("data", path, relation, data=to_bytes(data)))
        if not added:
            raise ValueError(
                f"`when` has no condition on {path}: "
                "pass `exists`, `version`, `mzxid`, `czxid` or `data`"
            )
        self._comparisons += added
        return self

    def otherwise(self) -> Transaction:
        """Begins the operations that replace the earlier ones if a condition of `when` fails."""
        self._check_unsent()
        if self._otherwise is not None:
            raise RuntimeError("a transaction has only two branches: call `otherwise` once")
        self._otherwise = []
        return self

    def get(self, path: str) -> Transaction:
        """Reads a node into `nodes`. It need not exist."""
        return self._add(Step("get", path))

    def put(
        self, path: str, data: bytes | str, *, parents: bool = False, ttl: float | None = None
    ) -> Transaction:
        """Sets a value, or creates the node, as `Session.put` does."""
        return self._add(Step("put", path, to_bytes(data), parents=parents, ttl=ttl))

    def check(self, path: str, *, version: int | None = None) -> Transaction:
        """Requires that a node exists and, if given, has this version."""
        return self._add(Step("check", path, version=expected(version)))

    def create(
        self,
        path: str,
        data: bytes | str = b"",
        *,
        ephemeral: bool = False,
        sequential: bool = False,
        ttl: float | None = None,
    ) -> Transaction:
        """Creates a node, as `Session.create` does."""
        return self._add(
            Step(
                "create", path, to_bytes(data), ephemeral=ephemeral, sequential=sequential, ttl=ttl
            )
        )

    def set(self, path: str, data: bytes | str, *, version: int | None = None) -> Transaction:
        """Sets a value, as `Session.set` does."""
        return self._add(Step("set", path, to_bytes(data), expected(version)))

    def set_with_ttl(
        self, path: str, data: bytes | str, ttl: float | None, *, version: int | None = None
    ) -> Transaction:
        """Sets a value and a time to live, as `Session.set_with_ttl` does."""
        return self._add(Step("set-ttl", path, to_bytes(data), expected(version), ttl=ttl))

    def delete(self, path: str, *, version: int | None = None) -> Transaction:
        """Deletes a node without children."""
        return self._add(Step("delete", path, version=expected(version)))

    async def commit(self) -> list[Written]:
        """Executes the operations, and returns their results. You can call this only once.

        Raises `TransactionRefused`, which names the refused operation, or `GuardFailed`.
        """
        self._send()
        native = self._session._native
        if self._works_with_any_release():
            operation = native.commit(self._steps, self._guards)
        else:
            otherwise = self._otherwise or []
            operation = native.txn(self._comparisons, self._steps, otherwise, self._guards)
        return self._record(await self._session._wait(operation))

    def _works_with_any_release(self) -> bool:
        branches = self._comparisons or self._otherwise
        return not branches and not any(step.kind in ("put", "get") for step in self._steps)

    def _add(self, step: Step) -> Transaction:
        self._check_unsent()
        branch = self._steps if self._otherwise is None else self._otherwise
        branch.append(step)
        return self

    def _check_unsent(self) -> None:
        if self._sent:
            raise RuntimeError("the transaction was already sent: begin another")

    def _send(self) -> None:
        self._check_unsent()
        self._sent = True

    def _record(self, committed: _native._Committed) -> list[Written]:
        self.succeeded, zxid, outcomes = committed
        executed = self._steps if self.succeeded else self._otherwise or []
        last_reads: dict[str, _native._Found | None] = {}
        # `Delivery.ack` adds an operation of its own.
        for step, (created, version, found) in zip(executed, outcomes, strict=False):
            self.results.append(Written(created or step.path, 0 if created else version, zxid))
            if step.kind == "get":
                last_reads[step.path] = found
        self.nodes = nodes_of(filter(None, last_reads.values()), zxid)
        return self.results

    async def _end(self, failed: bool) -> None:
        if not failed and not self._sent:
            await self.commit()

    async def _abandon(self) -> None:
        pass


class Watch(Stream[Event]):
    """The transactions that change the watched nodes: in order and without gaps, across failovers.

    It raises an error rather than skip one. If that is `retryable`, watch again with
    `after=watch.position`.
    """

    def __init__(
        self,
        connection: Connection,
        native: _native.Stream[_native._Event],
        position: int,
        snapshot: list[Node],
    ) -> None:
        super().__init__(connection, native, _event)
        self.position = position
        """The zxid up to which this watch has returned everything."""
        self.snapshot = snapshot
        """With `snapshot=True`, the nodes before the first event. Parents precede children."""

    def age(self) -> float:
        """Returns how many seconds old the received state may be.

        It is 0 while an active session updates the watch. Unread events count as received.
        """
        return self._native.age()

    def _pop(self) -> list[_native._Event] | None:
        while items := self._native.pop():
            self.position, changes = items[0]
            if changes:
                break
        return items


def _event(event: _native._Event) -> Event:
    zxid, changes = event
    return Event(zxid, [Change(*change) for change in changes])
