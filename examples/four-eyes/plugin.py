"""The recipe of `src/lib.rs`, in Python. Copy it into a project of `folkmoot plugin new`."""

from folkmoot_sdk import Context, Recipe, Rejection, operation

# The node with the identity whose proposal waits for its approval.
PROPOSER = "proposer"


class FourEyes(Recipe, name="four-eyes", version="0.1.0"):
    @operation(rejects=["pending"])
    def propose(self, cx: Context) -> str:
        """Makes a proposal, and replies with the caller."""
        if cx.tree.stat(PROPOSER):
            raise Rejection("pending", "another proposal waits for its approval")
        identity = cx.callers.identity(cx.caller) or ""
        cx.tree.create(PROPOSER, identity)
        return identity

    @operation(rejects=["no-approver", "no-proposal"])
    def approve(self, cx: Context) -> str:
        """Approves it, and replies with the proposer."""
        identity = cx.callers.identity(cx.caller)
        if not cx.callers.has_role(cx.caller, "approver"):
            raise Rejection("no-approver", f"{identity} needs the role approver")
        proposal = cx.tree.node(PROPOSER)
        if proposal is None or proposal.data.decode() == identity:
            raise Rejection("no-proposal", "nobody else has made a proposal")
        cx.tree.delete(PROPOSER)
        return proposal.data.decode()
