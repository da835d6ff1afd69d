"""A plan in preparation. It keeps the rules that the kernel checks, so you need not change it."""

from dataclasses import dataclass, field

from wit_world.imports.tables import Column, Data_F64s, Data_Strings, Data_U32s, Data_U64s, Table

from policy import NONE, read, write

WEIGHTS = ["weight", "weight-2", "weight-3", "weight-4"]
CAPACITIES = ["capacity", "capacity-2", "capacity-3", "capacity-4"]
UNLIMITED = 2**64 - 1
# The reasons for missing replicas, which follow the policy's own one in the table `reasons`.
UNPLACED = ["its pinned member cannot hold it", "it is frozen", "no member can hold it"]
# A policy that splits and merges lists these columns in the `needs` of its description.
RANGE_NEEDS = [
    "partitions.load",
    "partitions.first",
    "partitions.last",
    "partitions.created",
    "partitions.merging",
    "request.partitions-min",
    "request.partitions-max",
    "samples.hash",
]


@dataclass(eq=False)
class Member:
    """A member of the group."""

    row: int
    # All columns of the table `members`, such as `since`, `failures` and `load`.
    cells: dict
    zone: str
    # An absent member is neither live nor gone. It keeps its replicas, because it may return.
    live: bool
    gone: bool
    # Whether it can keep its replicas, and whether it can get new ones.
    keeps: bool
    accepts: bool
    # The metadata with which it has joined, such as its version. It is empty unless it is live.
    meta: dict[str, str] = field(default_factory=dict)
    # The number of replicas that it holds after the plan.
    count: int = 0
    # The weight that it carries until the plan is carried out, in each dimension.
    carries: list[int] = field(default_factory=lambda: [0] * len(WEIGHTS))


@dataclass(eq=False)
class Partition:
    """A partition."""

    row: int
    # All columns of the table `partitions`, such as `name`, `label`, `load` and `since`.
    cells: dict
    frozen: bool
    # The only member that may own it.
    pin: Member | None
    # The members that hold it before the plan, and those that hold it after the plan. The owner is
    # the first one.
    before: list[Member] = field(default_factory=list)
    members: list[Member] = field(default_factory=list)
    # The members that are up to date, and those that are allowed to hold it (all if it is empty).
    ready: list[Member] = field(default_factory=list)
    allowed: list[Member] = field(default_factory=list)
    # The member to which a move has failed recently.
    failed_at: Member | None = None
    # The places of its load, each with `hash`, `load` and `before`, in the order of hashes.
    samples: list[dict] = field(default_factory=list)


class Draft:
    """A plan. It begins with the replicas that can stay where they are."""

    def __init__(self, tables: list[Table]):
        rows = read(tables)
        self.members = [read_member(row, cells) for row, cells in enumerate(rows["members"])]
        for cells in rows.get("meta", []):
            self.members[cells["member"]].meta[cells["name"]] = cells["value"]
        request: dict = next(iter(rows.get("request", [])), {})
        # The time of the request, in milliseconds on the clock of the columns `since`.
        self.now: int = request.get("now", 0)
        # The numbers of partitions between which the policy can split and merge; 0 if it cannot.
        self.partitions_min: int = request.get("partitions-min", 0)
        self.partitions_max: int = request.get("partitions-max", 0)
        self.proposed: dict[str, list[dict]] = {"split": [], "merge": [], "hot": []}
        self.reasons = list(UNPLACED)
        self.partitions = [
            Partition(
                row,
                cells,
                frozen=cells.get("flags", 0) & 1 == 1,
                pin=self.members[cells["pin"]] if cells.get("pin", NONE) != NONE else None,
            )
            for row, cells in enumerate(rows["partitions"])
        ]
        for cells in rows["replicas"]:
            partition, member = self.partitions[cells["partition"]], self.members[cells["member"]]
            partition.before.insert(0 if cells["role"] == 0 else len(partition.before), member)
            if cells.get("ready", 1):
                partition.ready.append(member)
            carry(member, partition)
        for cells in rows.get("allowed", []):
            self.partitions[cells["partition"]].allowed.append(self.members[cells["member"]])
        for cells in rows.get("samples", []):
            self.partitions[cells["partition"]].samples.append(cells)
        self.zones = len({member.zone for member in self.members if member.keeps}) or 1

        holders = [list(partition.before) for partition in self.partitions]
        for cells in rows.get("moves", []):
            if cells["state"] == 1:
                self.partitions[cells["partition"]].failed_at = self.members[cells["to"]]
            # A move in progress counts as completed.
            if cells["state"] == 0 and self.members[cells["to"]].accepts:
                source = self.members[cells["from"]] if cells["from"] != NONE else None
                complete_move(holders[cells["partition"]], source, self.members[cells["to"]])
        for partition, present in zip(self.partitions, holders):
            self.keep(partition, present)

    def keep(self, partition: Partition, holders: list[Member]) -> None:
        """Keeps the replicas that can stay. Moves a pinned partition to its member."""
        pin = partition.pin
        if pin and pin not in holders and pin.accepts and has_capacity(pin, partition):
            holders.append(pin)
        for member in sorted(holders, key=lambda member: member is not pin):
            may_stay = member.keeps and self.may_hold(partition, member)
            is_fixed = partition.frozen and not member.gone and self.lacks_any(partition)
            if may_stay or is_fixed:
                self.add(partition, member)

    def lacks(self, partition: Partition) -> bool:
        """Returns whether a partition needs another replica."""
        is_settled = partition.frozen and partition.members or waits_for_pin(partition)
        return self.lacks_any(partition) and not is_settled

    def candidates(self, partition: Partition) -> list[Member]:
        """Returns the members that can get a replica of a partition."""
        accepting = [member for member in self.members if member.accepts]
        able = [member for member in accepting if has_capacity(member, partition)]
        return [member for member in able if self.may_hold(partition, member)]

    def add(self, partition: Partition, member: Member) -> None:
        """Gives a replica to a member, which must be one of the candidates."""
        partition.members.append(member)
        member.count += 1
        if member not in partition.before:
            carry(member, partition)

    def remove(self, partition: Partition, member: Member) -> None:
        """Takes a replica away from a member. If it was the owner's, the next member owns the
        partition. The plan leaves the partition as it is, unless you add another replica."""
        if member not in partition.members:
            return
        partition.members.remove(member)
        member.count -= 1
        if member not in partition.before:
            carry(member, partition, -1)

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
        self.propose("split", {"partition": partition.row, "points": sorted(set(points))}, reason)

    def merge(self, partition: Partition, into: Partition, reason: str) -> None:
        """Merges a range into its neighbour, unless the plan moves one of them."""
        self.propose("merge", {"partition": partition.row, "into": into.row}, reason)

    def report_hot_key(self, key_hash: int, load: float, reason: str) -> None:
        """Reports to operators that a key is too hot for any member."""
        self.propose("hot", {"hash": key_hash, "load": float(load)}, reason)

    def propose(self, table: str, cells: dict, reason: str) -> None:
        self.reasons.append(reason)
        self.proposed[table].append({**cells, "reason": len(self.reasons)})

    def range_tables(self, assigned: list[Partition]) -> list[Table]:
        moved = {partition.row for partition in assigned}
        splits, merges = (
            [it for it in self.proposed[name] if not moved & {it["partition"], it.get("into")}]
            for name in ["split", "merge"]
        )
        split = write("split", {"partition": Data_U32s, "reason": Data_U32s}, splits)
        add_lists(split, "points", Data_U64s, [it["points"] for it in splits])
        merge = {"partition": Data_U32s, "into": Data_U32s, "reason": Data_U32s}
        hot = {"hash": Data_U64s, "load": Data_F64s, "reason": Data_U32s}
        return [split, write("merge", merge, merges), write("hot", hot, self.proposed["hot"])]

    def changes(self) -> list[Partition]:
        """Returns the partitions that the plan changes."""
        changed = []
        for partition in self.partitions:
            choose_owner(partition)
            has, wanted = len(partition.members), partition.cells["replicas"]
            # A partition gives up a replica only if another one takes its place.
            present = sum(not member.gone for member in partition.before)
            is_better = has > 0 and has >= min(present, wanted) and not waits_for_pin(partition)
            is_fixed = partition.frozen and partition.before and partition.before[0].live
            if is_better and not is_fixed and partition.members != partition.before:
                changed.append(partition)
        return changed

    def tables(self, reason: str, again_ms: int | None = None) -> list[Table]:
        """Returns the plan as tables. Operators see the reason. A policy that moves a little at a
        time asks with `again_ms` to be called again."""
        assigned, unplaced = self.changes(), []
        for partition in self.partitions:
            missing = partition.cells["replicas"] - len(partition.members)
            waits = waits_for_pin(partition)
            if missing > 0 or waits:
                why = 1 if waits else 2 if partition.frozen else 3
                unplaced.append(
                    {"partition": partition.row, "missing": max(missing, 1), "reason": why}
                )
        assign = write(
            "assign",
            {"partition": Data_U32s, "reason": Data_U32s},
            [{"partition": partition.row, "reason": 0} for partition in assigned],
        )
        members = [[member.row for member in partition.members] for partition in assigned]
        add_lists(assign, "members", Data_U32s, members)
        reasons = [{"text": it} for it in [reason, *self.reasons]]
        return [
            assign,
            write(
                "unplaced",
                {"partition": Data_U32s, "missing": Data_U32s, "reason": Data_U32s},
                unplaced,
            ),
            write("reasons", {"text": Data_Strings}, reasons),
            write("again", {"after": Data_U64s}, [] if again_ms is None else [{"after": again_ms}]),
            *(self.range_tables(assigned) if self.partitions_max else []),
        ]

    def lacks_any(self, partition: Partition) -> bool:
        return len(partition.members) < partition.cells["replicas"]

    def may_hold(self, partition: Partition, member: Member) -> bool:
        """Returns whether the rules for the replicas of a partition allow one more at a member."""
        if member in partition.members or not self.lacks_any(partition):
            return False
        if partition.allowed:
            return member in partition.allowed
        # Each zone gets an equal part of the replicas, rounded up.
        in_zone = sum(other.zone == member.zone for other in partition.members)
        return in_zone * self.zones < partition.cells["replicas"]


def add_lists(table: Table, name: str, data: type, lists: list[list[int]]) -> None:
    """Adds a column of lists as two columns: all elements, and the offset of each list."""
    elements: list[int] = []
    offsets = [0]
    for cells in lists:
        elements += cells
        offsets.append(len(elements))
    table.columns.append(Column(name, data(elements)))
    table.columns.append(Column(f"{name}.offsets", Data_U32s(offsets)))


def read_member(row: int, cells: dict) -> Member:
    live, intent = cells["live"], cells.get("intent", 0)
    return Member(
        row,
        cells,
        zone=cells.get("topology", "").split("/")[0] or cells["name"],
        live=live == 1,
        gone=live == 0,
        keeps=live != 0 and intent != 2,
        accepts=live == 1 and intent == 0,
    )


def complete_move(holders: list[Member], source: Member | None, target: Member) -> None:
    if target in holders:
        return
    if source in holders:
        holders[holders.index(source)] = target
    else:
        holders.append(target)


def carry(member: Member, partition: Partition, sign: int = 1) -> None:
    weights = [sign * partition.cells.get(name, 0) for name in WEIGHTS]
    member.carries = [carried + weight for carried, weight in zip(member.carries, weights)]


def has_capacity(member: Member, partition: Partition) -> bool:
    if member in partition.before:
        return True
    weights = [partition.cells.get(name, 0) for name in WEIGHTS]
    capacities = [member.cells.get(name, UNLIMITED) for name in CAPACITIES]
    sums = zip(member.carries, weights, capacities)
    return all(carried + weight <= capacity for carried, weight, capacity in sums)


def waits_for_pin(partition: Partition) -> bool:
    """Returns whether the pinned member of a partition cannot hold it. It then stays as it is."""
    return partition.pin is not None and partition.pin not in partition.members


def choose_owner(partition: Partition) -> None:
    """Makes the pinned member the owner, or a ready replica if the owner is absent."""
    members, owner = partition.members, partition.pin
    if not owner and members and not members[0].live:
        owner = next((it for it in members if it.live and it in partition.ready), None)
    if owner in members:
        members.remove(owner)
        members.insert(0, owner)
