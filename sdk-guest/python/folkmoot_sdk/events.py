"""Events, which the kernel delivers to a recipe without a client's call.

Other calls can run between an event's cause and its delivery, so the tree can be in any state.
"""

from dataclasses import dataclass


@dataclass
class SessionClosed:
    """The end of a session that the mount follows, or that had an ephemeral node there."""

    session: int
    # The paths of its ephemeral nodes, which the kernel has deleted.
    removed: list[str]


@dataclass
class WaitEnded:
    """A wait that the kernel has ended. Its client already has the reply."""

    ticket: int
    session: int
    # `deadline`, `session-ended` or `cancelled`. Later versions can add causes.
    cause: str
    memo: bytes


@dataclass
class Timer:
    """A timer that has fired."""

    name: str
    due: int
    payload: bytes


@dataclass
class Resync:
    """Events were lost, or a client has written to the mount's nodes. Read the tree again."""


@dataclass
class ConfigurationChanged:
    """The mount has another configuration or component."""


@dataclass
class NodesChanged:
    """A client's write to a few nodes, for a recipe that declares `handles_changed_nodes`."""

    paths: list[str]


@dataclass
class OutsideChanged:
    """A change of the paths or groups outside the mount that the recipe may read."""


@dataclass
class OtherEvent:
    """An event of a later version. Ignore it."""

    kind: str
    payload: bytes


Event = (
    SessionClosed
    | WaitEnded
    | Timer
    | Resync
    | ConfigurationChanged
    | NodesChanged
    | OutsideChanged
    | OtherEvent
)
