"""Named mutexes with a fair queue. Copy this into a project of `folkmoot plugin new`."""

import json

from componentize_py_types import Err
from wit_world import exports
from wit_world.exports.guest import Context, Event, Outcome, Outcome_Reply
from wit_world.imports import tree
from wit_world.imports.types import Rejection

from fair_queue import FairQueue, check_name


def grant(name: str, session: int, request: None) -> dict[str, object] | None:
    guard = f"holders/{name}"
    if tree.stat_of(guard):
        return None
    if not tree.stat_of("holders"):
        tree.create("holders", b"")
    return {"token": tree.create_ephemeral(guard, b"", session), "guard": guard}


class Guest(exports.Guest):
    def describe(self) -> str:
        return json.dumps({
            "name": "mutex",
            "version": "0.1.0",
            "state_version": 1,
            "operations": [{"name": "acquire", "may_wait": True}, {"name": "release"}],
        })

    def configure(self, configuration: bytes) -> None:
        pass

    def invoke(self, context: Context, operation: str, payload: bytes) -> Outcome:
        queue, arguments = FairQueue(context, grant), json.loads(payload)
        name = arguments.get("name")
        check_name(name)
        if operation == "acquire":
            return queue.enter(name, wait_ms=arguments.get("wait_ms"))
        if operation != "release":
            raise Err(Rejection("unknown-operation", f"unknown operation {operation}", []))
        holder = tree.stat_of(f"holders/{name}")
        if not holder or holder.owner != context.session:
            raise Err(Rejection("not-holder", "this session does not hold the mutex", []))
        tree.delete(f"holders/{name}", None)
        queue.settle(name)
        return Outcome_Reply(b"{}")

    def on_event(self, context: Context, event: Event) -> None:
        FairQueue(context, grant).on_event(event)

    def migrate(self, context: Context, from_state_version: int) -> None:
        pass
