"""Lets requests wait until a recipe can grant them, in the order of their arrival.

A recipe that lets nothing wait can ignore this file. One that does calls `enter` for such a request,
`settle` after it has released something, and `on_event` for every event. It keeps each grant in an
ephemeral node that is named `NAME` or `NAME#NUMBER`, so that the end of its session serves that queue.
"""

import json
import re
from collections.abc import Callable
from typing import Any

from componentize_py_types import Err, Ok
from wit_world.exports import guest
from wit_world.imports import sessions, timers, tree, waits
from wit_world.imports.types import Rejection

QUEUE = "queue"
# The timers that continue with all queues, one for each search. The payload is its place in them.
SWEEP = "queue-sweep#"
# The number of entries and queues that one call examines. A timer continues with the rest. It must
# not be lowered: the scenarios of existing projects expect these replies without a `!wait`.
STEPS_MAX = 25
# The size of a request or a reply that costs about as much fuel as a step.
STEP_BYTES = 2048

# Takes a name, a session and its request. Returns the reply, or None if the request must wait. It
# can raise a rejection before it has written anything.
Grant = Callable[[str, int, Any], Any]


class FairQueue:
    """The queues of a recipe, for the length of one call."""

    def __init__(self, context: guest.Context, grant: Grant) -> None:
        self.context, self.grant, self.steps = context, grant, 0
        self.timer = f"{SWEEP}{context.zxid}"

    def enter(self, name: str, request: Any = None, wait_ms: int | None = None) -> guest.Outcome:
        """Grants the caller's request, or lets it wait. Without `wait_ms`, the wait has no limit."""
        session = self.context.session
        check_name(name)
        if session is None:
            raise Err(Rejection("no-caller", "only a call of a client can wait", []))
        # The queue is served after each change, so a request in it is one that cannot be granted.
        if first(name) is None and (reply := self.grant(name, session, request)) is not None:
            sessions.follow(session)
            return guest.Outcome_Reply(json.dumps(reply).encode())
        if not tree.stat_of(QUEUE):
            tree.create(QUEUE, b"")
        value = json.dumps({"ticket": self.context.zxid, "request": request}).encode()
        entry = tree.create_ephemeral_sequential(f"{QUEUE}/{name}#", value, session)
        deadline = None if wait_ms is None else self.context.now + wait_ms
        return guest.Outcome_Wait(guest.Wait(deadline, entry.name.encode()))

    def settle(self, name: str) -> None:
        """Grants as many waiting requests as possible."""
        if not self.serve(name):
            timers.set(self.timer, self.context.now, b"")

    def on_event(self, event: guest.Event) -> None:
        """Grants what an event has freed."""
        if isinstance(event, guest.Event_WaitEnded):
            entry = event.value.memo.decode()
            if "#" in entry and tree.stat_of(f"{QUEUE}/{entry}"):
                tree.delete(f"{QUEUE}/{entry}", None)
            self.settle(entry.split("#")[0])
        elif isinstance(event, guest.Event_SessionClosed) and len(event.value.removed) <= STEPS_MAX:
            for path in event.value.removed:
                self.settle(path.split("/")[-1].split("#")[0])
        elif not isinstance(event, guest.Event_Timer):
            self.sweep("")
        elif event.value.name.startswith(SWEEP):
            self.timer = event.value.name
            self.sweep(event.value.payload.decode())

    def sweep(self, after: str) -> None:
        while tree.stat_of(QUEUE) and (entries := tree.children(QUEUE, after or None, 1)):
            name = entries[0].split("#")[0]
            if not self.serve(name):
                timers.set(self.timer, self.context.now, after.encode())
                return
            # This comes after the entries of the name, and before those of any other.
            after = f"{name}$"

    def serve(self, name: str) -> bool:
        """Returns false if the call has no steps left."""
        while self.steps < STEPS_MAX:
            self.steps += 1
            path = first(name)
            if path is None:
                return True
            node = tree.get(path)
            entry, session = json.loads(node.data), node.stat.owner
            self.steps += len(node.data) // STEP_BYTES
            # Its client may have given up, before the event for that has come.
            if session is not None and waits.is_waiting(entry["ticket"]):
                try:
                    reply = self.grant(name, session, entry["request"])
                    if reply is None:
                        return True
                    sessions.follow(session)
                    data = json.dumps(reply).encode()
                    self.steps += len(data) // STEP_BYTES
                    waits.complete(entry["ticket"], Ok(data))
                except Err as error:
                    waits.complete(entry["ticket"], Err(as_rejection(error.value)))
            tree.delete(path, None)
        return False


def check_name(name: object) -> None:
    """Rejects a name that no queue can have."""
    if not isinstance(name, str) or not re.fullmatch(r"\w[\w.-]{0,199}", name, re.ASCII):
        text = "a name has letters, digits or `_`, and after the first one also `.` or `-`"
        raise Err(Rejection("bad-arguments", text, []))


def first(name: str) -> str | None:
    """Returns the path of the oldest entry of a name."""
    entries = tree.children(QUEUE, f"{name}#", 1) if tree.stat_of(QUEUE) else []
    return f"{QUEUE}/{entries[0]}" if entries and entries[0].startswith(f"{name}#") else None


def as_rejection(error: object) -> Rejection:
    return error if isinstance(error, Rejection) else Rejection("not-granted", repr(error), [])
