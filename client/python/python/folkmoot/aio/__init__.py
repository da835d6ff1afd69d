"""The asyncio client of Folkmoot. Results and exceptions are those of the package `folkmoot`.

    async with folkmoot.aio.connect() as session, session.lock("nightly") as grant:
        await grant.session.set("/reports/last", "today")

Times are in seconds. You can cancel any wait: whatever it was granted in the meantime is released.
"""

from folkmoot.aio._base import Stream
from folkmoot.aio._cache import Cache, cache
from folkmoot.aio._client import Client
from folkmoot.aio._grants import Election, Grant, GrantRequest, Leadership, Lock, Semaphore
from folkmoot.aio._groups import Discovery, Group, Member, Router
from folkmoot.aio._nodes import Transaction, Watch
from folkmoot.aio._owner import PartitionHandler, PartitionOwner
from folkmoot.aio._programs import consume, lead
from folkmoot.aio._recipes import Barrier, Counter, Delivery, Latch, Participant, Queue, RateLimit
from folkmoot.aio._service import Stop, run
from folkmoot.aio._session import Session, connect

__all__ = [
    "Barrier",
    "Cache",
    "Client",
    "Counter",
    "Delivery",
    "Discovery",
    "Election",
    "Grant",
    "GrantRequest",
    "Group",
    "Latch",
    "Leadership",
    "Lock",
    "Member",
    "Participant",
    "PartitionHandler",
    "PartitionOwner",
    "Queue",
    "RateLimit",
    "Router",
    "Semaphore",
    "Session",
    "Stop",
    "Stream",
    "Transaction",
    "Watch",
    "cache",
    "connect",
    "consume",
    "lead",
    "run",
]
