"""The SDK for plugins of Folkmoot.

This module has all that a recipe needs. Policies also import `folkmoot_sdk.rebalancer` or
`folkmoot_sdk.detector`, and tests import `folkmoot_sdk.testing`.
"""

from .codec import Bounds, Unsigned
from .context import Context
from .events import (
    ConfigurationChanged,
    Event,
    NodesChanged,
    OtherEvent,
    OutsideChanged,
    Resync,
    SessionClosed,
    Timer,
    WaitEnded,
)
from .fair_queue import FairQueue
from .grant import Grant, Released, TimedGrant
from .host import Created, Member, Node, OutsideNode, Stat
from .queue_name import QueueName
from .recipe import Recipe, Wait, migration, operation
from .rejection import HostError, Rejection, TreeError

__all__ = [
    "Bounds",
    "ConfigurationChanged",
    "Context",
    "Created",
    "Event",
    "FairQueue",
    "Grant",
    "HostError",
    "Member",
    "Node",
    "NodesChanged",
    "OtherEvent",
    "OutsideChanged",
    "OutsideNode",
    "QueueName",
    "Recipe",
    "Rejection",
    "Released",
    "Resync",
    "SessionClosed",
    "Stat",
    "TimedGrant",
    "Timer",
    "TreeError",
    "Unsigned",
    "Wait",
    "WaitEnded",
    "migration",
    "operation",
]
