"""A rebalancer: it decides which members of a group hold which partitions."""

from collections import Counter
from dataclasses import dataclass
from typing import Annotated

from folkmoot_sdk import Bounds
from folkmoot_sdk.rebalancer import Draft, Plan, Rebalancer


@dataclass
class Fewest(Rebalancer, name="my-plugin", version="0.1.0"):
    """Places each partition on the member that holds the fewest."""

    # The fields are the configuration. This one limits the number of replicas on each member.
    at_most: Annotated[int, Bounds(minimum=1)] | None = None

    def plan(self, draft: Draft) -> Plan:
        # In the draft, replicas stay where they are if possible, because moves are expensive.
        self.place_missing(draft)
        self.balance_replicas(draft)
        balance_owners(draft)
        # These moves can make room for further ones, so ask to be called again.
        again_ms = 5000 if draft.changes() else None
        return draft.finish("the member with the fewest partitions", again_ms)

    def place_missing(self, draft: Draft) -> None:
        for partition in draft.partitions:
            while draft.lacks(partition):
                candidates = [
                    member
                    for member in draft.candidates(partition)
                    if self.at_most is None or member.count < self.at_most
                ]
                if not candidates:
                    break
                draft.add(partition, min(candidates, key=lambda member: member.count))

    def balance_replicas(self, draft: Draft) -> None:
        """Moves replicas while one member has two more than another."""
        has_moved = True
        while has_moved:
            has_moved = False
            for partition in draft.partitions:
                # Followers move first, because a change of the owner interrupts its clients.
                for source in partition.members[::-1]:
                    limit = min(source.count - 1, self.at_most or source.count)
                    if all(member.count >= limit for member in draft.members if member.accepts):
                        continue
                    targets = [it for it in draft.targets(partition, source) if it.count < limit]
                    if targets:
                        draft.move(partition, source, min(targets, key=lambda it: it.count))
                        has_moved = True


def balance_owners(draft: Draft) -> None:
    """Makes a follower the owner while it owns at least two partitions fewer."""
    owned = Counter(partition.members[0] for partition in draft.partitions if partition.members)
    has_moved = True
    while has_moved:
        has_moved = False
        for partition in draft.partitions:
            successor = min(draft.successors(partition), key=lambda it: owned[it], default=None)
            if successor and owned[successor] + 1 < owned[partition.members[0]]:
                owned[partition.members[0]] -= 1
                owned[successor] += 1
                draft.make_owner(partition, successor)
                has_moved = True
