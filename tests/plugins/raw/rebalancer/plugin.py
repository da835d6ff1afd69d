"""Places each partition on the member that holds the fewest."""

import json
from collections import Counter

from wit_world import exports
from wit_world.imports.tables import Table

from draft import Draft
from policy import set_all, with_traceback


# The configuration: the number of replicas for each member. By default, only the capacity of a
# member is the limit.
settings = {"at_most": None}


class Planner(exports.Planner):
    """The policy. It keeps nothing: each call gets a new object."""

    def describe(self) -> str:
        return json.dumps({
            "name": "my-plugin",
            "version": "0.1.0",
            "summary": "Places each partition on the member that holds the fewest.",
            "needs": [],
            "configuration": {
                "type": "object",
                "properties": {"at_most": {"type": "integer", "minimum": 1}},
                "additionalProperties": False,
            },
        })

    @with_traceback
    def configure(self, configuration: bytes) -> None:
        set_all(settings, configuration)

    @with_traceback
    def plan(self, tables: list[Table]) -> list[Table]:
        at_most = settings["at_most"]
        # Replicas stay where they are if possible, because moves are expensive.
        draft = Draft(tables)
        for partition in draft.partitions:
            while draft.lacks(partition):
                candidates = [
                    member
                    for member in draft.candidates(partition)
                    if at_most is None or member.count < at_most
                ]
                if not candidates:
                    break
                draft.add(partition, min(candidates, key=lambda member: member.count))
        # A new member gets its share: replicas move while one member has two more than another.
        has_moved = True
        while has_moved:
            has_moved = False
            for partition in draft.partitions:
                # Followers move first, because a change of the owner interrupts its clients.
                for source in partition.members[::-1]:
                    limit = min(source.count - 1, at_most or source.count)
                    if all(member.count >= limit for member in draft.members if member.accepts):
                        continue
                    targets = [it for it in draft.targets(partition, source) if it.count < limit]
                    if targets:
                        draft.move(partition, source, min(targets, key=lambda it: it.count))
                        has_moved = True
        balance_owners(draft)
        # These moves can make room for further ones, so ask to be called again.
        again_ms = 5000 if draft.changes() else None
        return draft.tables("the member with the fewest partitions", again_ms)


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
