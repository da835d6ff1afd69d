"""The interface through which a call reads and changes the cluster."""

import math
from collections.abc import Iterator

from .codec import U64_MAX, Mismatch, codec_for, parse, to_json
from .host import CHILDREN_MAX, MEMBERS_MAX, Created, Host, Member, Node, OutsideNode, Stat
from .rejection import Rejection, tree_error


def clamp(number: float, maximum: int = U64_MAX) -> int:
    """Fits a time or a limit into its type in the WIT. Any other number would be a fault."""
    return 0 if number < 0 else math.ceil(min(number, maximum))


def _bytes(data: bytes | str) -> bytes:
    return data.encode() if isinstance(data, str) else data


class _Interface:
    __slots__ = ("_host",)

    def __init__(self, host: Host) -> None:
        self._host = host


class Tree(_Interface):
    """The nodes below the mount. Paths are relative to it, without a leading slash.

    A failed operation raises `TreeError`, which rejects the call unless you catch it.
    """

    def node(self, path: str) -> Node | None:
        """Returns a node, or `None` if it does not exist."""
        return self._host.get(path)

    def stat(self, path: str) -> Stat | None:
        """Returns the metadata of a node, or `None` if it does not exist."""
        return self._host.stat(path)

    def children(
        self, path: str, *, after: str | None = None, limit: int = CHILDREN_MAX
    ) -> list[str]:
        """Returns up to 1,000 names of children, in byte order. A missing node has none."""
        return self._host.children(path, after, clamp(limit, CHILDREN_MAX))

    def read[T](self, path: str, kind: type[T]) -> T | None:
        """Returns a node's JSON as `kind`, such as a dataclass, or `None` without a node."""
        node = self._host.get(path)
        if node is None:
            return None
        try:
            value: T = codec_for(kind).decode(parse(node.data))
        except Mismatch as mismatch:
            raise tree_error("bad-value", path, mismatch) from None
        return value

    def write(self, path: str, value: object) -> None:
        """Stores a value as JSON, as `put` does."""
        self.put(path, to_json(value))

    def put(self, path: str, data: bytes | str) -> None:
        """Sets the value of a node, or creates the node. Its parent must exist."""
        if self._host.stat(path):
            self.set(path, data)
        else:
            self.create(path, data)

    def set(self, path: str, data: bytes | str) -> int:
        """Sets the value of an existing node, and returns its new version."""
        return self._host.set(path, _bytes(data))

    def create(self, path: str, data: bytes | str = b"", *, owner: int | None = None) -> int:
        """Creates a node, and returns its `czxid`. It is ephemeral if a session is its `owner`."""
        return self._host.create(path, _bytes(data), owner)

    def create_sequential(
        self, prefix: str, data: bytes | str = b"", *, owner: int | None = None
    ) -> Created:
        """Creates a node as `create` does, and appends its parent's counter in 20 digits."""
        return self._host.create_sequential(prefix, _bytes(data), owner)

    def ensure(self, path: str) -> None:
        """Creates an empty node and its ancestors, unless they exist."""
        if path and not self._host.stat(path):
            self.ensure(path.rpartition("/")[0])
            self.create(path)

    def delete(self, path: str) -> bool:
        """Deletes a node without children. Returns false if it did not exist."""
        return self._host.delete(path)


class Sessions(_Interface):
    """The sessions of clients."""

    def is_open(self, session: int) -> bool:
        return self._host.is_open(session)

    def follow(self, session: int) -> bool:
        """Subscribes to `SessionClosed`. Returns false if the session has already ended."""
        return self._host.follow(session)


class Callers(_Interface):
    """The identities and roles of the sessions that use the mount."""

    def identity(self, session: int) -> str | None:
        """Returns an identity such as `pay/api`, or `None` if the session is not open."""
        return self._host.identity(session)

    def has_role(self, session: int, role: str) -> bool:
        """Returns whether the access document gives the session's identity this role."""
        return self._host.has_role(session, role)


class Waits(_Interface):
    """The requests that this mount has answered with a `Wait`."""

    def is_waiting(self, ticket: int) -> bool:
        return self._host.is_waiting(ticket)

    def complete(self, ticket: int, reply: object) -> bool:
        """Ends a wait with a reply or a `Rejection`. Returns false if it has already ended."""
        outcome = reply if isinstance(reply, Rejection) else to_json(reply)
        return self._host.complete(ticket, outcome)


class Timers(_Interface):
    """The timers of the mount. They survive a change of the leader."""

    def set(self, name: str, due: int, payload: bytes | str = b"") -> None:
        """Causes one `Timer` event once `cx.now` reaches `due`. Replaces a timer of that name."""
        self._host.set_timer(name, clamp(due), _bytes(payload))

    def cancel(self, name: str) -> bool:
        """Returns false if there is no such timer, because it was never set or has fired."""
        return self._host.cancel_timer(name)


class Budget(_Interface):
    """The rest of the call's limits."""

    def is_low(self) -> bool:
        """Returns whether to leave further work to a timer. Ask after each short step."""
        return self._host.is_low()

    def fuel_left(self) -> int:
        return self._host.fuel_left()


class Clock(_Interface):
    """The date and the time of day. It needs the capability `clock`."""

    def now(self) -> int:
        """Returns the milliseconds since 1970 in UTC. They can jump, so timers do not use them."""
        return self._host.wall_time()


class Outside(_Interface):
    """The paths and groups that the operator lets the mount read, with the capability `outside`."""

    def node(self, path: str) -> OutsideNode | None:
        """Returns the node at an absolute path, or `None` if it does not exist."""
        return self._host.outside_get(path)

    def children(
        self, path: str, *, after: str | None = None, limit: int = CHILDREN_MAX
    ) -> list[str]:
        """Returns up to 1,000 names of children, in byte order. A missing node has none."""
        return self._host.outside_children(path, after, clamp(limit, CHILDREN_MAX))

    def members(self, group: str, *, after: str | None = None) -> Iterator[Member]:
        """Yields a group's members in the byte order of their names. It reads them in pages."""
        while True:
            page = self._host.members(group, after, MEMBERS_MAX)
            yield from page
            if len(page) < MEMBERS_MAX:
                return
            after = page[-1].name


class Context:
    """The transaction in which a call runs. Only what is written through it survives the call."""

    def __init__(self, host: Host, session: int | None, zxid: int, now: int) -> None:
        self._host = host
        self.session = session
        """The calling session, or `None` in an event or a migration."""
        self.zxid = zxid
        """The token of each node that the call creates, and its ticket if it returns a `Wait`."""
        self.now = now
        """The log clock in milliseconds. It stands still while the cluster has no leader."""
        self.tree = Tree(host)
        self.sessions = Sessions(host)
        self.callers = Callers(host)
        self.waits = Waits(host)
        self.timers = Timers(host)
        self.budget = Budget(host)
        self.clock = Clock(host)
        self.outside = Outside(host)

    @property
    def caller(self) -> int:
        """The calling session. An event has none, and gets the rejection `no-session`."""
        if self.session is None:
            raise Rejection("no-session", "an event has no calling session")
        return self.session

    def revoke(self, guard: str, token: int) -> bool:
        """Asks the holder of a grant to release it. It needs the capability `revoke`.

        A holder that keeps the grant for a session timeout loses its session. Returns false if
        there is no such grant.
        """
        return self._host.revoke(guard, clamp(token))

    def random(self) -> int:
        """Returns 64 random bits. They derive from the zxid, so do not use them for secrets."""
        return self._host.random()

    def log(self, message: object) -> None:
        """Writes a line for `folkmoot plugin logs`, even if the call is rejected."""
        self._host.log(str(message))
