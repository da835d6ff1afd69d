"""The recipe of `src/lib.rs`, in Python. Copy it into a project of `folkmoot plugin new`."""

import json

from componentize_py_types import Err
from wit_world import exports
from wit_world.exports.guest import Context, Event, Outcome, Outcome_Reply
from wit_world.imports import callers, tree
from wit_world.imports.types import Rejection

PROPOSER = "proposer"


class Guest(exports.Guest):
    def describe(self) -> str:
        return json.dumps({
            "name": "four-eyes",
            "version": "0.1.0",
            "state_version": 1,
            "operations": [{"name": "propose"}, {"name": "approve"}],
        })

    def configure(self, configuration: bytes) -> None:
        pass

    def invoke(self, context: Context, operation: str, payload: bytes) -> Outcome:
        session = context.session
        if session is None or (identity := callers.identity(session)) is None:
            raise reject("no-caller", "the caller is unknown")
        proposer = tree.get(PROPOSER).data.decode() if tree.stat_of(PROPOSER) else None
        if operation == "propose":
            if proposer:
                raise reject("pending", "another proposal waits for its approval")
            tree.create(PROPOSER, identity.encode())
            return Outcome_Reply(json.dumps(identity).encode())
        if operation != "approve":
            raise reject("unknown-operation", f"unknown operation {operation}")
        if not callers.has_role(session, "approver"):
            raise reject("no-approver", f"{identity} needs the role approver")
        if proposer in (None, identity):
            raise reject("no-proposal", "nobody else has made a proposal")
        tree.delete(PROPOSER, None)
        return Outcome_Reply(json.dumps(proposer).encode())

    def on_event(self, context: Context, event: Event) -> None:
        pass

    def migrate(self, context: Context, from_state_version: int) -> None:
        pass


def reject(code: str, message: str) -> Err[Rejection]:
    return Err(Rejection(code, message, []))
