"""The tutorial's semaphore, in Python. Copy it into a project of `folkmoot plugin new`."""

from dataclasses import dataclass
from typing import Annotated

from folkmoot_sdk import Bounds, Context, FairQueue, Grant, QueueName, Unsigned, Wait, operation


@dataclass
class Semaphore(FairQueue[None, Grant], name="my-semaphore", version="0.3.0"):
    """A semaphore. Its fields are the configuration of the mount."""

    permits: Annotated[int, Bounds(1, 1000)] = 3

    @operation
    def acquire(self, cx: Context, wait_ms: Unsigned | None = None) -> Grant | Wait:
        """Acquires a permit, and waits for it."""
        return self.enter(cx, QueueName("permit"), None, wait_ms)

    def grant(self, cx: Context, name: QueueName, session: int, request: None) -> Grant | None:
        holders = cx.tree.stat("holders")
        if holders and holders.children >= self.permits:
            return None
        return Grant.create_numbered(cx, f"holders/{name}#", session)
