"""The calls from a recipe to the kernel. A component and a test each implement them."""

from dataclasses import dataclass
from typing import Protocol

from .rejection import Rejection

# The longest lists that one call returns.
CHILDREN_MAX = 1000
MEMBERS_MAX = 100


@dataclass(slots=True)
class Stat:
    """The metadata of a node."""

    # The transaction that created the node. If the node is a grant, this is its fencing token.
    czxid: int
    # The transactions that last set the value, and that last created or deleted a child.
    mzxid: int
    pzxid: int
    # How often the value was set, and how often a child was created or deleted.
    version: int
    cversion: int
    # The session of an ephemeral node.
    owner: int | None
    children: int


@dataclass(slots=True)
class Node:
    """A node below the mount."""

    data: bytes
    stat: Stat


@dataclass(slots=True)
class Created:
    """A new sequential node."""

    zxid: int
    # The last part of its path, with the number.
    name: str


@dataclass(slots=True)
class OutsideNode:
    """A node outside the mount."""

    data: bytes
    czxid: int
    mzxid: int
    version: int


@dataclass(slots=True)
class Member:
    """A member of a group."""

    name: str
    # `alive`, `suspect`, `draining` or `gone`. Later versions can add states.
    state: str
    # Whether it is alive, and has not reported itself unhealthy.
    available: bool
    session: int | None
    metadata: dict[str, str]


class Host(Protocol):
    """The imports in the WIT. Those of the tree raise `TreeError`, and capabilities `HostError`."""

    def get(self, path: str) -> Node | None: ...
    def stat(self, path: str) -> Stat | None: ...
    def children(self, path: str, after: str | None, limit: int) -> list[str]: ...
    def create(self, path: str, data: bytes, owner: int | None) -> int: ...
    def create_sequential(self, path: str, data: bytes, owner: int | None) -> Created: ...
    def set(self, path: str, data: bytes) -> int: ...
    def delete(self, path: str) -> bool: ...

    def is_open(self, session: int) -> bool: ...
    def follow(self, session: int) -> bool: ...
    def identity(self, session: int) -> str | None: ...
    def has_role(self, session: int, role: str) -> bool: ...

    def is_waiting(self, ticket: int) -> bool: ...
    def complete(self, ticket: int, outcome: bytes | Rejection) -> bool: ...
    def set_timer(self, name: str, due: int, payload: bytes) -> None: ...
    def cancel_timer(self, name: str) -> bool: ...

    def random(self) -> int: ...
    def log(self, line: str) -> None: ...
    def fuel_left(self) -> int: ...
    def is_low(self) -> bool: ...

    def revoke(self, path: str, token: int) -> bool: ...
    def wall_time(self) -> int: ...
    def outside_get(self, path: str) -> OutsideNode | None: ...
    def outside_children(self, path: str, after: str | None, limit: int) -> list[str]: ...
    def members(self, group: str, after: str | None, limit: int) -> list[Member]: ...
