"""The results and arguments that both styles share."""

from __future__ import annotations

import enum
import json
import math
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextvars import ContextVar
from dataclasses import dataclass, field
from typing import Any, Literal, NamedTuple

from folkmoot import _native


class SessionState(str, enum.Enum):
    """The state of a session, by this machine's clock."""

    ACTIVE = "active"
    """Heartbeats are acknowledged."""
    JEOPARDY = "jeopardy"
    """Two thirds of the timeout have passed without that. Stop the work that needs the session."""
    LEASE_EXPIRED = "lease-expired"
    """The cluster may have ended the session. If it has not, the session becomes active again."""
    EXPIRED = "expired"
    """The cluster has ended the session."""
    CLOSED = "closed"
    """The program has ended the session."""


class Guard(NamedTuple):
    """A condition for writes: the node at `path` exists, and was created at the zxid `token`."""

    path: str
    token: int


@dataclass(frozen=True, slots=True)
class Stat:
    """The metadata of a node."""

    czxid: int
    """The transaction that created the node."""
    mzxid: int
    """The transaction that last set the value."""
    pzxid: int
    """The transaction that last created or deleted a child."""
    ctime_ms: int
    mtime_ms: int
    version: int
    """The number of times that the value was set."""
    cversion: int
    """The number of times that a child was created or deleted."""
    ephemeral_owner: int | None
    """The id of the session of an ephemeral node."""
    num_children: int
    data_length: int


@dataclass(frozen=True, slots=True)
class Node:
    """A node, as of the transaction `zxid`."""

    path: str
    data: bytes
    stat: Stat
    zxid: int

    @property
    def text(self) -> str:
        """The value, decoded as UTF-8."""
        return self.data.decode()

    @property
    def version(self) -> int:
        """The version, for a conditional write."""
        return self.stat.version


@dataclass(frozen=True, slots=True)
class FoundNode(Node):
    """A node that a read of several nodes or a transaction has found."""

    ttl: float | None
    """The whole time to live in seconds, which counts from `stat.mtime_ms`."""


class Nodes(Mapping[str, FoundNode]):
    """Several nodes by their paths. A node that does not exist is left out.

    After a read, each node comes before its children, and siblings are ordered by name.
    """

    def __init__(self, nodes: Iterable[FoundNode], zxid: int, truncated: bool = False) -> None:
        self._nodes = {node.path: node for node in nodes}
        self.zxid = zxid
        """The last transaction that the nodes reflect. Pass it as `after` to `Session.watch`."""
        self.truncated = truncated
        """Whether `limit` has left out further nodes."""

    def __getitem__(self, path: str) -> FoundNode:
        return self._nodes[path]

    def __iter__(self) -> Iterator[str]:
        return iter(self._nodes)

    def __len__(self) -> int:
        return len(self._nodes)

    def __repr__(self) -> str:
        return f"Nodes({list(self.values())}, zxid={self.zxid}, truncated={self.truncated})"


@dataclass(frozen=True, slots=True)
class Written:
    """The result of a write."""

    path: str
    """The node's path, including the number of a sequential node."""
    version: int | None
    """The node's new version. `None` after a deletion, a check or a read."""
    zxid: int


@dataclass(frozen=True, slots=True)
class Change:
    """A change of one node."""

    kind: Literal["created", "set", "deleted"]
    path: str
    data: bytes
    """The new value. Empty after a deletion, and if the watch has `data=False`."""
    version: int


@dataclass(frozen=True, slots=True)
class Event:
    """The changes that one transaction has made to the watched nodes, in their order."""

    zxid: int
    changes: list[Change]


@dataclass(frozen=True, slots=True)
class Leader:
    """The leader of an election. Each one has a higher token than those before."""

    id: str
    data: str
    token: int


@dataclass(frozen=True, slots=True)
class QueueLength:
    """The numbers of a queue's items."""

    ready: int
    delayed: int
    taken: int
    dead: int


@dataclass(frozen=True, slots=True)
class MemberInfo:
    """A member of a group. Only a member that is alive has an address, metadata and incarnation."""

    id: str
    state: Literal["alive", "suspect", "draining", "gone"]
    healthy: bool
    address: str | None
    zone: str
    meta: dict[str, str]
    incarnation: int | None

    @property
    def is_available(self) -> bool:
        """Whether the member can get new work: it is healthy, and neither suspect nor draining."""
        return self.state == "alive" and self.healthy


@dataclass(frozen=True, slots=True)
class Partition:
    """A partition, which has either a name or a range of hashes."""

    id: int
    name: str | None
    hashes: tuple[int, int] | None
    """The first and the last `key_hash` of its keys."""


@dataclass(frozen=True, slots=True)
class OwnedPartition(Partition):
    """A partition that was assigned to this member."""

    guard: Guard
    """The guard for writes, which holds while this assignment lasts."""

    @property
    def token(self) -> int:
        """The fencing token, which is higher than those of all earlier owners."""
        return self.guard.token


@dataclass(frozen=True, slots=True)
class Source:
    """The owner from which a replica copies its data."""

    member: str
    address: str
    token: int
    """The fencing token of its ownership."""


@dataclass(frozen=True, slots=True)
class Preparation:
    """A replica that must be prepared. Copy from `source`, or without one open your own data."""

    data: Literal["empty", "behind", "current"]
    """Whether the replica was never ready, can have missed writes, or has the newest data."""
    source: Source | None
    # Programs of releases compare a preparation with one that they have built without a ticket.
    ticket: str | None = field(default=None, compare=False)
    """With a source, the text to send with each request for a copy, for its `admit_copy`."""

    @staticmethod
    def current() -> Preparation | None:
        """Returns the latest preparation inside `prepare`, or `None` in other callbacks."""
        return current_preparation.get(lambda: None)()


current_preparation: ContextVar[Callable[[], Preparation | None]] = ContextVar("preparation")


@dataclass(frozen=True, slots=True)
class Follower:
    """A replica that each write must reach."""

    member: str
    address: str
    incarnation: int
    """The run of the member that has the replica. Any other one must reject the write."""
    preparation: int | None
    """The id of its preparation while it copies, and `None` once it is ready."""


@dataclass(frozen=True, slots=True)
class Followers:
    """The followers of a partition, for one token."""

    token: int
    list: tuple[Follower, ...]
    """The replicas that are ready or copying, without the owner's."""
    min_replicas: int
    """The number of ready replicas, including the owner's, that a write needs."""
    are_enough: bool
    """Whether the partition has that number."""


@dataclass(frozen=True, slots=True)
class RouteMember:
    """A member that has a replica of a partition."""

    id: str
    address: str
    zone: str


@dataclass(frozen=True, slots=True)
class Route:
    """A partition, and the members that have it."""

    partition: Partition
    owner: RouteMember | None
    followers: list[RouteMember]
    layout: int
    """The zxid of the map's layout. An owner with another one must reject the request."""


def nodes_of(found: Iterable[_native._Found], zxid: int, truncated: bool = False) -> Nodes:
    nodes = (FoundNode(path, data, Stat(*stat), zxid, ttl) for path, data, stat, ttl in found)
    return Nodes(nodes, zxid, truncated)


def members_of(document: str) -> list[MemberInfo]:
    members = []
    for member in json.loads(document):
        spec = member["spec"] or {}
        facts = {key: member[key] for key in ("id", "state", "healthy", "zone", "incarnation")}
        members.append(MemberInfo(address=spec.get("address"), meta=spec.get("meta", {}), **facts))
    return members


def route_of(route: dict[str, Any]) -> Route:
    def member(of: dict[str, str]) -> RouteMember:
        return RouteMember(of["id"], of["address"], of["zone"])

    key, owner = route["key"], route["owner"]
    hashes = (key["range"]["first"], key["range"]["last"]) if "range" in key else None
    partition = Partition(route["partition"], key.get("name"), hashes)
    followers = [member(follower) for follower in route["followers"]]
    return Route(partition, owner and member(owner), followers, route["layout"])


def key_hash(key: bytes | str) -> int:
    """Returns the hash that places a key in a range: XXH3 with 64 bits. A `str` counts as UTF-8."""
    return _native.key_hash(to_bytes(key))


def to_bytes(data: bytes | str) -> bytes:
    if isinstance(data, str):
        return data.encode()
    # `bytes(5)` would be five zeros.
    if not isinstance(data, bytes | bytearray | memoryview):
        raise TypeError(f"a value must be bytes or str, not {type(data).__name__}")
    return bytes(data)


def to_json(value: object) -> str:
    return json.dumps(value, allow_nan=False, ensure_ascii=False, separators=(",", ":"))


def expected(version: int | None) -> int | None:
    """Returns the version that a write expects. As in ZooKeeper, -1 means any."""
    if version is None or version == -1:
        return None
    if not 0 <= version < 2**64:
        raise ValueError(f"{version} is not a version: pass that of the node, or `None` for any")
    return version


def unsigned(name: str, number: int) -> int:
    if not 0 <= number < 2**64:
        raise ValueError(f"`{name}` cannot be {number}: pass a number from 0 to 2**64 - 1")
    return number


def checked(seconds: float) -> float:
    if not 0 <= seconds < math.inf:
        raise ValueError(f"{seconds} is not a time: pass a finite number of seconds, at least 0")
    return seconds


def millis(seconds: float) -> int:
    return round(checked(seconds) * 1000)
