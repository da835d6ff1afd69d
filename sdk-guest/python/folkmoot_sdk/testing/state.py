"""The state of a mount in memory, and one call's access to it."""

import bisect
import copy
import random
from dataclasses import dataclass, field, replace

from ..events import Timer
from ..host import Created, Member, Node, OutsideNode, Stat
from ..rejection import HostError, Rejection, tree_error

HOST_CALLS_MAX = 1000
_NAME_BYTES_MAX = 255


class Fault(Exception):
    """A call that the kernel would end with a plugin fault."""


@dataclass(frozen=True)
class Stored:
    """A node."""

    data: bytes = b""
    czxid: int = 0
    mzxid: int = 0
    pzxid: int = 0
    version: int = 0
    cversion: int = 0
    owner: int | None = None
    # The sorted names of its children.
    names: tuple[str, ...] = ()

    def stat(self) -> Stat:
        versions = self.version, self.cversion
        return Stat(self.czxid, self.mzxid, self.pzxid, *versions, self.owner, len(self.names))


@dataclass(frozen=True)
class Waiting:
    """A request that waits."""

    session: int
    deadline: int | None
    memo: bytes


@dataclass
class State:
    """All that a call can change. The values are immutable, so that a copy is cheap."""

    nodes: dict[str, Stored] = field(default_factory=lambda: {"": Stored()})
    waits: dict[int, Waiting] = field(default_factory=dict)
    # The results of the waits that have ended.
    results: dict[int, bytes | Rejection] = field(default_factory=dict)
    timers: dict[str, Timer] = field(default_factory=dict)
    followed: set[int] = field(default_factory=set)
    # The guards and tokens of the revoked grants.
    revoked: set[tuple[str, int]] = field(default_factory=set)

    def copy(self) -> State:
        return State(**{name: copy.copy(part) for name, part in vars(self).items()})

    def insert(self, path: str, node: Stored) -> None:
        parent, _, name = path.rpartition("/")
        names = self.nodes[parent].names
        at = bisect.bisect(names, name)
        self._set_names(parent, (*names[:at], name, *names[at:]), node.czxid)
        self.nodes[path] = node

    def remove(self, path: str, zxid: int) -> None:
        parent, _, name = path.rpartition("/")
        names = self.nodes[parent].names
        at = bisect.bisect_left(names, name)
        self._set_names(parent, names[:at] + names[at + 1 :], zxid)
        del self.nodes[path]

    def _set_names(self, path: str, names: tuple[str, ...], zxid: int) -> None:
        node = self.nodes[path]
        self.nodes[path] = replace(node, names=names, pzxid=zxid, cversion=node.cversion + 1)


@dataclass(frozen=True)
class Caller:
    identity: str
    roles: frozenset[str]


@dataclass
class Surroundings:
    """All that a call can only read."""

    # The values of `--allow`.
    allowed: frozenset[str]
    # The number of host calls from which the budget is low.
    low_after: int
    now: int = 0
    # The difference between the date and the log clock.
    date_offset: int = 0
    sessions: dict[int, Caller] = field(default_factory=dict)
    nodes: dict[str, OutsideNode] = field(default_factory=dict)
    groups: dict[str, dict[str, Member]] = field(default_factory=dict)
    log: list[str] = field(default_factory=list)

    def may_read(self, path: str) -> bool:
        roots = [it.removeprefix("read:") for it in self.allowed if it.startswith("read:")]
        return any(f"{path}/".startswith(root.rstrip("/") + "/") for root in roots)


def _page(names: tuple[str, ...] | list[str], after: str | None, limit: int) -> list[str]:
    start = 0 if after is None else bisect.bisect(names, after)
    return list(names[start : start + limit])


class Transaction:
    """The implementation of `Host` for one call. It changes a copy of the state."""

    def __init__(self, state: State, around: Surroundings, zxid: int, *, is_limited: bool) -> None:
        self.state = state.copy()
        self.around = around
        self.zxid = zxid
        self.has_completed_wait = False
        self._is_limited = is_limited
        self._calls = 0
        self._random = random.Random(zxid)

    def _count(self) -> None:
        self._calls += 1
        if self._is_limited and self._calls > HOST_CALLS_MAX:
            raise Fault(f"the call has made more than {HOST_CALLS_MAX} host calls")

    def _find(self, path: str) -> Stored | None:
        self._count()
        for name in path.split("/") if path else []:
            if name in ("", ".", "..") or len(name.encode()) > _NAME_BYTES_MAX:
                raise tree_error("bad-path", path)
        return self.state.nodes.get(path)

    def get(self, path: str) -> Node | None:
        node = self._find(path)
        return None if node is None else Node(node.data, node.stat())

    def stat(self, path: str) -> Stat | None:
        node = self._find(path)
        return None if node is None else node.stat()

    def children(self, path: str, after: str | None, limit: int) -> list[str]:
        node = self._find(path)
        return [] if node is None else _page(node.names, after, limit)

    def create(self, path: str, data: bytes, owner: int | None) -> int:
        if self._find(path):
            raise tree_error("node-exists", path)
        parent = self.state.nodes.get(path.rpartition("/")[0])
        if parent is None:
            raise tree_error("no-parent", path)
        if parent.owner is not None:
            raise tree_error("ephemeral-parent", path)
        if owner is not None and owner not in self.around.sessions:
            raise tree_error("owner-session-closed", path)
        self.state.insert(path, Stored(data, self.zxid, self.zxid, self.zxid, owner=owner))
        return self.zxid

    def create_sequential(self, path: str, data: bytes, owner: int | None) -> Created:
        parent = self.state.nodes.get(path.rpartition("/")[0], Stored())
        numbered = f"{path}{parent.cversion:020}"
        return Created(self.create(numbered, data, owner), numbered.rpartition("/")[2])

    def set(self, path: str, data: bytes) -> int:
        node = self._find(path)
        if node is None:
            raise tree_error("no-node", path)
        self.state.nodes[path] = replace(node, data=data, mzxid=self.zxid, version=node.version + 1)
        return node.version + 1

    def delete(self, path: str) -> bool:
        node = self._find(path)
        if node is None:
            return False
        if node.names or not path:
            raise tree_error("not-empty" if path else "bad-path", path)
        self.state.remove(path, self.zxid)
        return True

    def _caller(self, session: int) -> Caller | None:
        self._count()
        return self.around.sessions.get(session)

    def is_open(self, session: int) -> bool:
        return self._caller(session) is not None

    def follow(self, session: int) -> bool:
        is_open = self.is_open(session)
        if is_open:
            self.state.followed.add(session)
        return is_open

    def identity(self, session: int) -> str | None:
        caller = self._caller(session)
        return None if caller is None else caller.identity

    def has_role(self, session: int, role: str) -> bool:
        caller = self._caller(session)
        return caller is not None and role in caller.roles

    def is_waiting(self, ticket: int) -> bool:
        self._count()
        return ticket in self.state.waits

    def complete(self, ticket: int, outcome: bytes | Rejection) -> bool:
        if not self.is_waiting(ticket):
            return False
        del self.state.waits[ticket]
        self.state.results[ticket] = outcome
        self.has_completed_wait = True
        return True

    def set_timer(self, name: str, due: int, payload: bytes) -> None:
        self._count()
        self.state.timers[name] = Timer(name, max(due, self.around.now + 1), payload)

    def cancel_timer(self, name: str) -> bool:
        self._count()
        return self.state.timers.pop(name, None) is not None

    def random(self) -> int:
        self._count()
        return self._random.getrandbits(64)

    def log(self, line: str) -> None:
        self.around.log.append(line)

    def fuel_left(self) -> int:
        """There is no fuel here, so the host calls stand for it."""
        return max(HOST_CALLS_MAX - self._calls, 0) * 100_000

    def is_low(self) -> bool:
        return self._is_limited and self._calls >= self.around.low_after

    def _require(self, allowance: str, is_granted: bool = False) -> None:
        self._count()
        if not is_granted and allowance not in self.around.allowed:
            raise HostError("not-granted", f"the mount needs allow=[{allowance!r}]")

    def revoke(self, path: str, token: int) -> bool:
        self._require("revoke")
        node = self.state.nodes.get(path)
        if node is None or node.owner is None or node.czxid != token:
            return False
        self.state.revoked.add((path, token))
        return True

    def wall_time(self) -> int:
        self._require("clock")
        return self.around.now + self.around.date_offset

    def outside_get(self, path: str) -> OutsideNode | None:
        self._require(f"read:{path}", self.around.may_read(path))
        return self.around.nodes.get(path)

    def outside_children(self, path: str, after: str | None, limit: int) -> list[str]:
        self._require(f"read:{path}", self.around.may_read(path))
        parts = (it.rpartition("/") for it in self.around.nodes)
        names = sorted(name for parent, _, name in parts if parent == path.rstrip("/"))
        return _page(names, after, limit)

    def members(self, group: str, after: str | None, limit: int) -> list[Member]:
        self._require(f"group:{group}")
        members = self.around.groups.get(group, {})
        return [members[name] for name in _page(sorted(members), after, limit)]
