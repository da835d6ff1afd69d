"""Lets the members of a group restart within a daily window, while enough others are available."""

from dataclasses import dataclass
from typing import Annotated

from folkmoot_sdk import (
    Bounds,
    Context,
    FairQueue,
    Grant,
    QueueName,
    Rejection,
    Unsigned,
    Wait,
    operation,
)

MINUTE_MS = 60_000
HOUR_MS = 60 * MINUTE_MS
DAY_MS = 24 * HOUR_MS
# All requests share one queue. The grant for a member is the node `holders/restart#MEMBER`.
RESTART = QueueName("restart")


@dataclass
class RestartBudget(
    FairQueue[str, Grant],
    name="restart-budget",
    version="0.1.0",
    capabilities=["clock", "outside"],
    views={"Restarts": "holders/restart#{member}"},
):
    """A budget of restarts. Its fields are the configuration of the mount."""

    group: str
    # The number of members that must stay available, and are not about to restart.
    available_min: Unsigned
    # The window begins at this hour of each day in UTC, and lasts for `hours`.
    opens_at: Annotated[int, Bounds(0, 23)] = 0
    hours: Annotated[int, Bounds(1, 24)] = 24

    @operation(rejects=["unknown-member"])
    def acquire(self, cx: Context, member: str, wait_ms: Unsigned | None = None) -> Grant | Wait:
        """Waits until `member` may restart."""
        return self.enter(cx, RESTART, member, wait_ms)

    def passes_over(self, cx: Context, name: QueueName, member: str) -> bool:
        """Skips a request beyond the budget, since a later one may be for a failed member."""
        members = {it.name: it.available for it in cx.outside.members(self.group)}
        if member not in members:
            raise Rejection("unknown-member", f"{self.group} has no member {member}")
        restarting = {node.removeprefix(f"{name}#") for node in cx.tree.children("holders")}
        serving = {it for it, is_available in members.items() if is_available} - restarting
        # The restart of a member that is not available costs nothing.
        exceeds_budget = member in serving and len(serving) <= self.available_min
        return member in restarting or exceeds_budget

    def grant(self, cx: Context, name: QueueName, session: int, member: str) -> Grant | None:
        since_opening = (cx.clock.now() - self.opens_at * HOUR_MS) % DAY_MS
        if since_opening >= self.hours * HOUR_MS:
            # Timers use the log clock, and the date can jump. So look again within a minute.
            self.settle_at(cx, name, cx.now + min(DAY_MS - since_opening, MINUTE_MS))
            return None
        return Grant.create(cx, f"holders/{name}#{member}", session)
