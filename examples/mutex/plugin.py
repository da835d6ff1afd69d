"""Named mutexes with a fair queue. Copy this into a project of `folkmoot plugin new`."""

from folkmoot_sdk import Context, FairQueue, Grant, QueueName, Unsigned, Wait, operation


class Mutex(FairQueue[None, Grant], name="mutex", version="0.1.0"):
    @operation(rejects=["bad-name"])
    def acquire(
        self, cx: Context, name: QueueName, wait_ms: Unsigned | None = None
    ) -> Grant | Wait:
        """Waits for the mutex `name`."""
        return self.enter(cx, name, None, wait_ms)

    def grant(self, cx: Context, name: QueueName, session: int, request: None) -> Grant | None:
        guard = f"holders/{name}"
        return None if cx.tree.stat(guard) else Grant.create(cx, guard, session)
