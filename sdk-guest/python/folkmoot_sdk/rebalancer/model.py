"""The members and partitions of a draft, and the plan that results from it."""

from dataclasses import dataclass, field

from ..codec import U64_MAX
from ..tables import NONE, Row, Tables

_WEIGHTS = ("weight", "weight-2", "weight-3", "weight-4")
_CAPACITIES = ("capacity", "capacity-2", "capacity-3", "capacity-4")
# The values of the columns `live` and `intent`.
_GONE, _LIVE = 0, 1
_SERVES, _DRAINS = 0, 2


class Member:
    """A member of the group."""

    def __init__(self, row: int, cells: Row) -> None:
        self.row = row
        self.cells = cells
        """All columns of the table `members`, such as `since` and `failures`."""
        self.name: str = cells["name"]
        self.zone: str = cells.get("topology", "").split("/")[0] or self.name
        self.load: float = cells.get("load", 0.0)
        self.live: bool = cells["live"] == _LIVE
        self.gone: bool = cells["live"] == _GONE
        """An absent member is neither live nor gone. It keeps its replicas, since it may return."""
        self.keeps: bool = not self.gone and cells.get("intent") != _DRAINS
        """Whether it can keep its replicas."""
        self.accepts: bool = self.live and cells.get("intent", _SERVES) == _SERVES
        """Whether it can get new replicas."""
        self.meta: dict[str, str] = {}
        """The metadata with which it has joined. It is empty unless the member is live."""
        self.count = 0
        """The number of replicas that it holds after the plan."""
        self.capacities: list[int] = [cells.get(name, U64_MAX) for name in _CAPACITIES]
        self.carries = [0] * len(_WEIGHTS)
        """The weight that it carries until the plan is carried out, in each dimension."""

    def __repr__(self) -> str:
        return f"Member({self.name!r})"


@dataclass
class Sample:
    """A place of load within a range."""

    hash: int
    # A lower bound for the load of this hash alone.
    load: float
    # The load between the previous sample and this one.
    before: float


class Partition:
    """A partition. Change its members only through the draft."""

    def __init__(self, row: int, cells: Row, members: list[Member]) -> None:
        self.row = row
        self.cells = cells
        """All columns of the table `partitions`, such as `since`, `first` and `last`."""
        self.name: str = cells.get("name", "")
        self.label: str = cells.get("label", "")
        self.load: float = cells.get("load", 0.0)
        self.replicas: int = cells["replicas"]
        """The number of replicas that it should have, with the owner's."""
        self.weights: list[int] = [cells.get(name, 0) for name in _WEIGHTS]
        self.frozen: bool = cells.get("flags", 0) & 1 == 1
        self.pin: Member | None = None if cells.get("pin", NONE) == NONE else members[cells["pin"]]
        """The only member that may own it."""
        self.before: list[Member] = []
        """The members that hold it before the plan. The owner is the first one."""
        self.members: list[Member] = []
        """The members that hold it after the plan. The owner is the first one."""
        self.ready: list[Member] = []
        """The members that are up to date."""
        self.allowed: list[Member] = []
        """The members that may hold it. If the list is empty, all may."""
        self.failed_at: Member | None = None
        """The member to which a move has failed recently."""
        self.samples: list[Sample] = []
        """The places of its load, in the order of their hashes."""


@dataclass
class Plan:
    """The result of a rebalancer, from `Draft.finish`."""

    tables: Tables = field(default_factory=dict)


# The types of the result's columns. A cell of `lists of …` is a list.
OUTPUT = {
    "assign": {"partition": "u32s", "members": "lists of u32s", "reason": "u32s"},
    "unplaced": {"partition": "u32s", "missing": "u32s", "reason": "u32s"},
    "split": {"partition": "u32s", "points": "lists of u64s", "reason": "u32s"},
    "merge": {"partition": "u32s", "into": "u32s", "reason": "u32s"},
    "hot": {"hash": "u64s", "load": "f64s", "reason": "u32s"},
    "reasons": {"text": "strings"},
    "again": {"after": "u64s"},
}
