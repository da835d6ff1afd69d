"""Grants: nodes that belong to a session and have a fencing token."""

from dataclasses import dataclass

from .codec import Unsigned
from .context import Context
from .queue_name import QueueName
from .rejection import Rejection

# The parent of the nodes of waiting requests. These belong to sessions too, but are no grants.
QUEUE = "queue"


def is_in_queue(path: str) -> bool:
    return path.partition("/")[0] == QUEUE


@dataclass
class Grant:
    """The reply to `acquire`, and the arguments of `release`. A subclass can add to the reply."""

    # The fencing token: the `czxid` of the node `guard`.
    token: Unsigned
    # The path of the node that exists as long as the grant.
    guard: str

    @staticmethod
    def create(cx: Context, guard: str, session: int, data: bytes | str = b"") -> Grant:
        """Creates the node of a grant and its parents. The node ends with the session."""
        cx.tree.ensure(guard.rpartition("/")[0])
        return Grant(cx.tree.create(guard, data, owner=session), guard)

    @staticmethod
    def create_numbered(cx: Context, prefix: str, session: int, data: bytes | str = b"") -> Grant:
        """Creates a grant as `create` does, and appends a number to its name."""
        parent, slash, _ = prefix.rpartition("/")
        cx.tree.ensure(parent)
        created = cx.tree.create_sequential(prefix, data, owner=session)
        return Grant(created.zxid, parent + slash + created.name)

    def until(self, asked: int, end: int) -> TimedGrant:
        """Returns a reply that makes the holder stop before `end`. Delete its node at that time.

        `asked` is `cx.now` of the request, because the holder counts from before it sent that.
        """
        return TimedGrant(self.token, self.guard, max(end - asked, 0))

    def check(self, cx: Context) -> None:
        """Rejects with `not-holder` unless the caller has this grant."""
        node = cx.tree.stat(self.guard)
        is_own = node and node.owner == cx.caller and node.czxid == self.token
        if not is_own or is_in_queue(self.guard):
            facts = {"holder": node.owner or 0, "token": node.czxid} if node else {}
            raise Rejection("not-holder", "this session does not have this grant", **facts)

    def delete(self, cx: Context) -> QueueName:
        """Ends a grant of the caller, and returns the queue of those who wait for it."""
        self.check(cx)
        name = QueueName.from_path(self.guard)
        if name is None:
            raise Rejection("not-holder", "the guard is not that of a grant")
        cx.tree.delete(self.guard)
        return name


@dataclass
class TimedGrant(Grant):
    """A grant that its recipe ends at a certain time. See `Grant.until`."""

    grant_duration_ms: Unsigned


@dataclass
class Released:
    """The reply to `release`, which is an empty object."""
