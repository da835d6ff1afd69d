"""A partition map in memory, for the tests of a rebalancer."""

from collections.abc import Mapping

from ..rebalancer import Draft, Plan, Rebalancer
from ..tables import Row, Tables

_PLANS_MAX = 100


class PartitionMap:
    """The partitions and members of a group. Each plan takes effect immediately.

    It applies no splits and merges, and does not check the kernel's invariants. Scenarios do both.
    """

    def __init__(self, policy: Rebalancer, partitions: int, replicas: int = 1) -> None:
        self.policy = policy
        self.partitions: list[Row] = [
            {"id": number, "key": number, "replicas": replicas} for number in range(partitions)
        ]
        """The cells of each partition. You can add columns, such as `label` or `load`."""
        self.members: dict[str, Row] = {}
        """The cells of each member, by its name."""
        self.holders: list[list[str]] = [[] for _ in range(partitions)]
        """The members that hold each partition. The owner is the first one."""
        self.now = 0
        self._meta: dict[str, dict[str, str]] = {}

    def join(self, name: str, zone: str = "", meta: Mapping[str, str] | None = None) -> None:
        """Adds a member, or lets it return. By default, it is in a zone of its own."""
        key = self.members[name]["key"] if name in self.members else len(self.members)
        self.members[name] = {"name": name, "key": key, "live": 1, "topology": zone}
        self._meta[name] = dict(meta or {})

    def lose(self, name: str) -> None:
        """Lets a member fail. It loses its replicas."""
        self.members[name]["live"] = 0
        self._meta[name] = {}
        self.holders = [[it for it in holders if it != name] for holders in self.holders]

    def drain(self, name: str) -> None:
        self.members[name]["intent"] = 2

    def tables(self) -> Tables:
        """Returns the input of the policy."""
        rows = {name: row for row, name in enumerate(self.members)}
        return {
            "members": list(self.members.values()),
            "partitions": self.partitions,
            "replicas": [
                {"partition": partition, "member": rows[name], "role": min(at, 1)}
                for partition, holders in enumerate(self.holders)
                for at, name in enumerate(holders)
            ],
            "meta": [
                {"member": rows[member], "name": name, "value": value}
                for member, meta in self._meta.items()
                for name, value in meta.items()
            ],
            "request": [{"now": self.now}],
        }

    def plan(self) -> Plan:
        """Calls the policy once, and carries out its plan."""
        plan, names = self.policy.plan(Draft(self.tables())), list(self.members)
        for row in plan.tables.get("assign", []):
            self.holders[row["partition"]] = [names[member] for member in row["members"]]
        return plan

    def settle(self) -> dict[str, int]:
        """Plans until nothing moves, and returns each member's number of replicas."""
        for _ in range(_PLANS_MAX):
            if not self.plan().tables.get("assign"):
                return {name: sum(name in it for it in self.holders) for name in self.members}
        raise AssertionError(f"the policy still moves partitions after {_PLANS_MAX} plans")
