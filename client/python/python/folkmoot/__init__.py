"""The blocking client of Folkmoot. `folkmoot.aio` has the same API for asyncio.

    with folkmoot.connect() as session, session.lock("nightly") as grant:
        grant.session.set("/reports/last", "today")

Times are in seconds.
"""

from folkmoot import _native
from folkmoot import codes as codes
from folkmoot._blocking._base import Stream
from folkmoot._blocking._cache import Cache, cache
from folkmoot._blocking._client import Client
from folkmoot._blocking._grants import Election, Grant, GrantRequest, Leadership, Lock, Semaphore
from folkmoot._blocking._groups import Discovery, Group, Member, Router
from folkmoot._blocking._nodes import Transaction, Watch
from folkmoot._blocking._owner import PartitionHandler, PartitionOwner
from folkmoot._blocking._programs import consume, lead
from folkmoot._blocking._recipes import (
    Barrier,
    Counter,
    Delivery,
    Latch,
    Participant,
    Queue,
    RateLimit,
)
from folkmoot._blocking._service import Stop, run
from folkmoot._blocking._session import Session, connect
from folkmoot._cached import CachedNode, CacheView
from folkmoot._values import (
    Change,
    Event,
    FoundNode,
    Guard,
    Leader,
    MemberInfo,
    Node,
    Nodes,
    OwnedPartition,
    Partition,
    Preparation,
    QueueLength,
    Route,
    RouteMember,
    SessionState,
    Source,
    Stat,
    Written,
    key_hash,
)
from folkmoot.errors import (
    AccessDenied,
    BadVersion,
    Compacted,
    ConfigurationError,
    FolkmootError,
    Forked,
    GrantLost,
    GuardFailed,
    Held,
    MemberInUse,
    MemberLeft,
    NodeExists,
    NoNode,
    NoParent,
    NotEmpty,
    NotHeld,
    OutcomeUnknown,
    Refused,
    Rejected,
    SessionEnded,
    Stopped,
    TransactionRefused,
    Unanswered,
    Unavailable,
    WaitEnded,
    WatchEnded,
)

__all__ = [
    "AccessDenied",
    "BadVersion",
    "Barrier",
    "Cache",
    "CacheView",
    "CachedNode",
    "Change",
    "Client",
    "Compacted",
    "ConfigurationError",
    "Counter",
    "Delivery",
    "Discovery",
    "Election",
    "Event",
    "FolkmootError",
    "Forked",
    "FoundNode",
    "Grant",
    "GrantLost",
    "GrantRequest",
    "Group",
    "Guard",
    "GuardFailed",
    "Held",
    "Latch",
    "Leader",
    "Leadership",
    "Lock",
    "Member",
    "MemberInUse",
    "MemberInfo",
    "MemberLeft",
    "NoNode",
    "NoParent",
    "Node",
    "NodeExists",
    "Nodes",
    "NotEmpty",
    "NotHeld",
    "OutcomeUnknown",
    "OwnedPartition",
    "Participant",
    "Partition",
    "PartitionHandler",
    "PartitionOwner",
    "Preparation",
    "Queue",
    "QueueLength",
    "RateLimit",
    "Refused",
    "Rejected",
    "Route",
    "RouteMember",
    "Router",
    "Semaphore",
    "Session",
    "SessionEnded",
    "SessionState",
    "Source",
    "Stat",
    "Stop",
    "Stopped",
    "Stream",
    "Transaction",
    "TransactionRefused",
    "Unanswered",
    "Unavailable",
    "WaitEnded",
    "Watch",
    "WatchEnded",
    "Written",
    "cache",
    "connect",
    "consume",
    "key_hash",
    "lead",
    "run",
]

__version__ = _native.VERSION
