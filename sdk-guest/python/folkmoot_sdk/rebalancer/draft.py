"""A plan in preparation. It keeps the rules that the kernel checks."""

from ..tables import NONE, Row, Tables
from .model import Member, Partition, Plan, Sample

# The value of the column `role` for an owner, and those of the column `state` of a move.
_OWNER = 0
_IN_PROGRESS, _FAILED = 0, 1


class Draft:
    """A plan. It begins with the replicas that can stay where they are."""

    def __init__(self, tables: Tables) -> None:
        self.tables = tables
        """The kernel's whole input."""
        self.members = [Member(row, cells) for row, cells in enumerate(tables["members"])]
        self.partitions = [
            Partition(row, cells, self.members) for row, cells in enumerate(tables["partitions"])
        ]
        request = (tables.get("request") or [{}])[0]
        self.now: int = request.get("now", 0)
        """The time of the request, in milliseconds on the clock of the columns `since`."""
        self.partitions_min: int = request.get("partitions-min", 0)
        self.partitions_max: int = request.get("partitions-max", 0)
        """The number of partitions up to which the policy can split. It is 0 if it cannot."""
        self._zones = len({member.zone for member in self.members if member.keeps}) or 1
        self._proposed: Tables = {"split": [], "merge": [], "hot": []}
        self._reasons: dict[str, int] = {}
        self._read_details()
        for partition, holders in zip(self.partitions, self._holders(), strict=True):
            self._keep(partition, holders)

    def lacks(self, partition: Partition) -> bool:
        """Returns whether a partition needs another replica."""
        is_settled = (partition.frozen and partition.members) or _waits_for_pin(partition)
        return _is_short(partition) and not is_settled

    def candidates(self, partition: Partition) -> list[Member]:
        """Returns the members that can get a replica of a partition."""
        return [
            member
            for member in self.members
            if member.accepts
            and self._may_hold(partition, member)
            and _has_capacity(member, partition)
        ]

    def add(self, partition: Partition, member: Member) -> None:
        """Gives a replica to a member, which must be one of the candidates."""
        partition.members.append(member)
        member.count += 1
        if member not in partition.before:
            _carry(member, partition)

    def remove(self, partition: Partition, member: Member) -> None:
        """Takes a replica away from a member. If that was the owner, the next member owns it.

        The plan leaves the partition as it is, unless you add another replica.
        """
        if member not in partition.members:
            return
        partition.members.remove(member)
        member.count -= 1
        if member not in partition.before:
            _carry(member, partition, sign=-1)

    def targets(self, partition: Partition, source: Member) -> list[Member]:
        """Returns the members to which a replica can move."""
        if partition.frozen or partition.pin or not source.accepts:
            return []
        at = partition.members.index(source)
        del partition.members[at]
        others = [member for member in self.candidates(partition) if member is not source]
        partition.members.insert(at, source)
        return others

    def move(self, partition: Partition, source: Member, target: Member) -> None:
        """Moves a replica to one of its targets. The owner's replica stays the owner's."""
        at = partition.members.index(source)
        self.remove(partition, source)
        self.add(partition, target)
        partition.members.insert(at, partition.members.pop())

    def successors(self, partition: Partition) -> list[Member]:
        """Returns the followers that can become the owner."""
        members = partition.members
        if partition.frozen or partition.pin or not members or not members[0].accepts:
            return []
        return [member for member in members[1:] if member.accepts]

    def make_owner(self, partition: Partition, member: Member) -> None:
        """Makes one of the successors the owner."""
        partition.members.remove(member)
        partition.members.insert(0, member)

    def split(self, partition: Partition, points: list[int], reason: str) -> None:
        """Splits a range, unless the plan moves it. Each of up to 15 points begins a part."""
        self._propose("split", {"partition": partition.row, "points": sorted(set(points))}, reason)

    def merge(self, partition: Partition, into: Partition, reason: str) -> None:
        """Merges a range into its neighbour, unless the plan moves one of them."""
        self._propose("merge", {"partition": partition.row, "into": into.row}, reason)

    def report_hot_key(self, key_hash: int, load: float, reason: str) -> None:
        """Reports to operators that a key is too hot for any member."""
        self._propose("hot", {"hash": key_hash, "load": load}, reason)

    def changes(self) -> list[Partition]:
        """Returns the partitions that the plan changes."""
        changed = []
        for partition in self.partitions:
            self._choose_owner(partition)
            # A partition gives up a replica only if another one takes its place.
            present = sum(not member.gone for member in partition.before)
            has_enough = len(partition.members) >= max(min(present, partition.replicas), 1)
            is_better = has_enough and not _waits_for_pin(partition)
            is_fixed = partition.frozen and partition.before and partition.before[0].live
            if is_better and not is_fixed and partition.members != partition.before:
                changed.append(partition)
        return changed

    def finish(self, reason: str, again_ms: int | None = None) -> Plan:
        """Returns the plan. Operators see the reason.

        A policy that moves a little at a time asks with `again_ms` to be called again.
        """
        changed = self.changes()
        tables: Tables = {
            "assign": [
                {
                    "partition": partition.row,
                    "members": [member.row for member in partition.members],
                    "reason": self._reason(reason),
                }
                for partition in changed
            ],
            "unplaced": [
                self._unplaced(partition)
                for partition in self.partitions
                if _is_short(partition) or _waits_for_pin(partition)
            ],
            "again": [] if again_ms is None else [{"after": again_ms}],
        }
        if self.partitions_max:
            moved = {partition.row for partition in changed}
            for table, rows in self._proposed.items():
                tables[table] = [
                    it for it in rows if moved.isdisjoint([it.get("partition"), it.get("into")])
                ]
        tables["reasons"] = [{"text": text} for text in self._reasons]
        return Plan(tables)

    def _read_details(self) -> None:
        members, partitions = self.members, self.partitions
        for cells in self.tables.get("meta", []):
            members[cells["member"]].meta[cells["name"]] = cells["value"]
        for cells in self.tables["replicas"]:
            partition, member = partitions[cells["partition"]], members[cells["member"]]
            partition.before.insert(0 if cells["role"] == _OWNER else len(partition.before), member)
            if cells.get("ready", 1):
                partition.ready.append(member)
            _carry(member, partition)
        for cells in self.tables.get("allowed", []):
            partitions[cells["partition"]].allowed.append(members[cells["member"]])
        for cells in self.tables.get("samples", []):
            sample = Sample(cells["hash"], cells["load"], cells["before"])
            partitions[cells["partition"]].samples.append(sample)
        for cells in self.tables.get("moves", []):
            if cells["state"] == _FAILED:
                partitions[cells["partition"]].failed_at = members[cells["to"]]

    def _holders(self) -> list[list[Member]]:
        """Returns the holders of each partition. A move in progress counts as completed."""
        all_holders = [list(partition.before) for partition in self.partitions]
        for cells in self.tables.get("moves", []):
            holders, target = all_holders[cells["partition"]], self.members[cells["to"]]
            if cells["state"] != _IN_PROGRESS or not target.accepts or target in holders:
                continue
            if cells["from"] != NONE and self.members[cells["from"]] in holders:
                holders[holders.index(self.members[cells["from"]])] = target
            else:
                holders.append(target)
        return all_holders

    def _keep(self, partition: Partition, holders: list[Member]) -> None:
        """Keeps the replicas that can stay. Moves a pinned partition to its member."""
        pin = partition.pin
        if pin and pin not in holders and pin.accepts and _has_capacity(pin, partition):
            holders.append(pin)
        for member in sorted(holders, key=lambda member: member is not pin):
            may_stay = member.keeps and self._may_hold(partition, member)
            is_fixed = partition.frozen and not member.gone and _is_short(partition)
            if may_stay or is_fixed:
                self.add(partition, member)

    def _may_hold(self, partition: Partition, member: Member) -> bool:
        """Returns whether the rules for the replicas of a partition allow one more at a member."""
        if member in partition.members or not _is_short(partition):
            return False
        if partition.allowed:
            return member in partition.allowed
        # Each zone gets an equal part of the replicas, rounded up.
        in_zone = sum(other.zone == member.zone for other in partition.members)
        return in_zone * self._zones < partition.replicas

    def _choose_owner(self, partition: Partition) -> None:
        """Makes the pinned member the owner, or a ready replica if the owner is absent."""
        members, owner = partition.members, partition.pin
        if not owner and members and not members[0].live:
            owner = next((it for it in members if it.live and it in partition.ready), None)
        if owner and owner in members:
            self.make_owner(partition, owner)

    def _unplaced(self, partition: Partition) -> Row:
        if _waits_for_pin(partition):
            why = "its pinned member cannot hold it"
        else:
            why = "it is frozen" if partition.frozen else "no member can hold it"
        missing = max(partition.replicas - len(partition.members), 1)
        return {"partition": partition.row, "missing": missing, "reason": self._reason(why)}

    def _propose(self, table: str, cells: Row, reason: str) -> None:
        self._proposed[table].append(cells | {"reason": self._reason(reason)})

    def _reason(self, text: str) -> int:
        """Returns the row of a text in the table `reasons`."""
        return self._reasons.setdefault(text, len(self._reasons))


def _is_short(partition: Partition) -> bool:
    return len(partition.members) < partition.replicas


def _waits_for_pin(partition: Partition) -> bool:
    """Returns whether the pinned member of a partition cannot hold it. It then stays as it is."""
    return partition.pin is not None and partition.pin not in partition.members


def _carry(member: Member, partition: Partition, sign: int = 1) -> None:
    for dimension, weight in enumerate(partition.weights):
        member.carries[dimension] += sign * weight


def _has_capacity(member: Member, partition: Partition) -> bool:
    dimensions = zip(member.carries, partition.weights, member.capacities, strict=True)
    fits = (carried + weight <= capacity for carried, weight, capacity in dimensions)
    return member in partition.before or all(fits)
