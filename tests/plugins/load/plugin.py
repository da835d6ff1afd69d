"""The twin of `plugin.rs` in Python: a lock with readers, and an echo."""

from folkmoot_sdk import Context, FairQueue, Grant, QueueName, Unsigned, Wait, operation


class Load(FairQueue[bool, Grant], name="load"):
    @operation
    def acquire(
        self, cx: Context, name: QueueName, shared: bool = False, wait_ms: Unsigned | None = None
    ) -> Grant | Wait:
        """Waits for the lock `name`, which can be `shared`."""
        return self.enter(cx, name, shared, wait_ms)

    @operation
    def echo(self, cx: Context, text: str) -> dict[str, str]:
        """Stores `text`, and replies with it."""
        cx.tree.put("text", text)
        return {"text": text}

    def grant(self, cx: Context, name: QueueName, session: int, shared: bool) -> Grant | None:
        writer, prefix = f"holders/{name}", f"{name}#"
        if cx.tree.stat(writer):
            return None
        if shared:
            return Grant.create_numbered(cx, f"readers/{prefix}", session)
        readers = cx.tree.children("readers", after=prefix, limit=1)
        if readers and readers[0].startswith(prefix):
            return None
        return Grant.create(cx, writer, session)
