"""A mount of a recipe in memory."""

import contextlib
import itertools
from collections import deque
from collections.abc import Callable, Collection, Iterator, Mapping
from dataclasses import dataclass
from datetime import datetime
from typing import Any, Literal

from .. import events
from ..codec import Mismatch, parse, to_json
from ..context import Context
from ..definition import Definition
from ..host import Member, Node, OutsideNode
from ..plugin import configured
from ..recipe import Recipe, Wait
from ..rejection import Rejection
from .state import HOST_CALLS_MAX, Caller, Fault, State, Surroundings, Transaction, Waiting

__all__ = ["Fault", "Mount", "Pending"]


@dataclass(frozen=True)
class Pending:
    """A call that the recipe has answered with a wait."""

    mount: Mount
    operation: str
    ticket: int

    @property
    def waits(self) -> bool:
        return self.ticket in self.mount._state.waits

    def reply(self) -> Any:
        """Returns the reply as parsed JSON, or raises the `Rejection`."""
        if self.waits:
            raise AssertionError(f"{self.operation} still waits")
        result = self.mount._state.results[self.ticket]
        if isinstance(result, Rejection):
            raise result
        return self.mount._checked(self.operation, result)

    def cancel(self) -> None:
        """Gives up, as a client does."""
        self.mount._end_wait(self.ticket, "cancelled", "wait-cancelled")
        self.mount._deliver()


class Mount:
    """A recipe with its nodes, sessions, waits and timers. Time passes only in `advance`.

    `configuration` is the mount's JSON, such as a `dict`. `allow` has the values of `--allow`. Each
    call gets a new object of the recipe, and its budget is low after `low_after` host calls.
    """

    def __init__(
        self,
        recipe: type[Recipe],
        configuration: object = None,
        *,
        allow: Collection[str] = (),
        low_after: int = HOST_CALLS_MAX // 4,
    ) -> None:
        self._definition = Definition(recipe)
        self._configuration = _accepted(recipe, configuration)
        self._state = State()
        self._around = Surroundings(frozenset(allow), low_after)
        self._zxids = itertools.count(1)
        self._events: deque[events.Event] = deque()
        self._holds_events = False

    @property
    def description(self) -> dict[str, Any]:
        return self._definition.description

    @property
    def now(self) -> int:
        """The log clock, in milliseconds."""
        return self._around.now

    @property
    def log(self) -> list[str]:
        """The lines that the recipe has logged."""
        return self._around.log

    def node(self, path: str) -> Node | None:
        node = self._state.nodes.get(path)
        return None if node is None else Node(node.data, node.stat())

    def children(self, path: str) -> list[str]:
        node = self._state.nodes.get(path)
        return [] if node is None else list(node.names)

    def is_revoked(self, grant: Mapping[str, Any]) -> bool:
        """Returns whether the recipe has revoked the grant in a reply."""
        return (grant["guard"], grant["token"]) in self._state.revoked

    def open_session(self, identity: str = "client", roles: Collection[str] = ()) -> int:
        session = next(self._zxids)
        self._around.sessions[session] = Caller(identity, frozenset(roles))
        return session

    def close_session(self, session: int) -> None:
        """Ends a session with its waits and its ephemeral nodes."""
        state, zxid = self._state, next(self._zxids)
        del self._around.sessions[session]
        removed = sorted(path for path, node in state.nodes.items() if node.owner == session)
        for path in removed:
            state.remove(path, zxid)
        for ticket in [ticket for ticket, it in state.waits.items() if it.session == session]:
            self._end_wait(ticket, "session-ended", "session-expired")
        if removed or session in state.followed:
            self._events.append(events.SessionClosed(session, removed))
        self._deliver()

    def call(self, session: int, operation: str, arguments: object = None) -> Any:
        """Returns the reply as parsed JSON, or raises the `Rejection`. The call must not wait."""
        result = self._invoke(session, operation, arguments)
        if isinstance(result, Pending):
            raise AssertionError(f"{operation} waits: use call_and_wait")
        return self._checked(operation, result)

    def call_and_wait(self, session: int, operation: str, arguments: object = None) -> Pending:
        """Makes a call that must wait."""
        result = self._invoke(session, operation, arguments)
        if not isinstance(result, Pending):
            raise AssertionError(f"{operation} does not wait, but replies {result.decode()}")
        return result

    def call_rejected(self, session: int, operation: str, arguments: object = None) -> Rejection:
        """Makes a call that must be rejected."""
        try:
            self._invoke(session, operation, arguments)
        except Rejection as rejection:
            return rejection
        raise AssertionError(f"{operation} is not rejected")

    def advance(self, millis: int) -> None:
        """Lets time pass. Timers fire, and waits reach their deadlines."""
        end = self.now + millis
        while (due := self._next_due()) is not None and due <= end:
            self._around.now = max(due, self.now)
            for ticket, wait in list(self._state.waits.items()):
                if wait.deadline is not None and wait.deadline <= self.now:
                    self._end_wait(ticket, "deadline", "deadline-exceeded")
            for timer in list(self._state.timers.values()):
                if timer.due <= self.now:
                    self._events.append(self._state.timers.pop(timer.name))
            self._deliver()
        self._around.now = end

    def configure(self, configuration: object) -> None:
        """Changes the configuration, or raises the `Rejection`."""
        self.upgrade(self._definition.recipe, configuration)

    def upgrade(self, recipe: type[Recipe], configuration: object = ...) -> None:
        """Switches to another version, with a migration forth or back. Raises its `Rejection`."""
        old, new = self._definition, Definition(recipe)
        settings = self._configuration
        if configuration is not ...:
            settings = _accepted(recipe, configuration)
        successor = configured(recipe, settings)
        if old.description.get("migrates_back_to") == new.state_version:
            present = configured(old.recipe, self._configuration)
            self._run(lambda cx: old.migrate(present, cx, old.state_version), is_limited=False)
        elif old.state_version != new.state_version:
            self._run(lambda cx: new.migrate(successor, cx, old.state_version), is_limited=False)
        self._definition, self._configuration = new, settings
        self._events.append(events.ConfigurationChanged())
        self._deliver()

    @contextlib.contextmanager
    def delayed_events(self, *, lost: bool = False) -> Iterator[None]:
        """Delivers the events of a `with` block at its end. If `lost`, `Resync` replaces them."""
        self._holds_events = True
        try:
            yield
        finally:
            self._holds_events = False
        if lost:
            self._events = deque([events.Resync()])
        self._deliver()

    def set_date(self, date: datetime) -> None:
        """Sets the date, which then moves with `advance`."""
        self._around.date_offset = round(date.timestamp() * 1000) - self.now

    def set_outside(self, path: str, data: bytes | str | None) -> None:
        """Sets a node outside the mount, and creates its ancestors. `None` deletes the node."""
        nodes, zxid = self._around.nodes, next(self._zxids)
        before = nodes.pop(path, None)
        if data is not None:
            value = data.encode() if isinstance(data, str) else data
            czxid, version = (before.czxid, before.version + 1) if before else (zxid, 0)
            nodes[path] = OutsideNode(value, czxid, zxid, version)
            ancestor = path
            while ancestor := ancestor.rpartition("/")[0]:
                nodes.setdefault(ancestor, OutsideNode(b"", zxid, zxid, 0))
        if self._around.may_read(path):
            self._report_outside()

    def set_member(
        self,
        group: str,
        name: str,
        state: Literal["alive", "suspect", "draining", "gone", "unhealthy"] = "alive",
        metadata: Mapping[str, str] | None = None,
    ) -> None:
        """Adds a member to a group, or changes its state."""
        members = self._around.groups.setdefault(group, {})
        session = members[name].session if name in members else None
        members[name] = Member(
            name,
            state="alive" if state == "unhealthy" else state,
            available=state == "alive",
            session=None if state == "gone" else session or next(self._zxids),
            metadata=dict(metadata or {}),
        )
        if f"group:{group}" in self._around.allowed:
            self._report_outside()

    def _report_outside(self) -> None:
        if events.OutsideChanged() not in self._events:
            self._events.append(events.OutsideChanged())
        self._deliver()

    def _recipe(self) -> Recipe:
        return configured(self._definition.recipe, self._configuration)

    def _run[T](
        self, call: Callable[[Context], T], session: int | None = None, *, is_limited: bool = True
    ) -> T:
        """Runs one transaction. An exception undoes it."""
        host = Transaction(self._state, self._around, next(self._zxids), is_limited=is_limited)
        try:
            result = call(Context(host, session, host.zxid, self.now))
        except Rejection as rejection:
            if host.has_completed_wait:
                raise Fault("the call was rejected after it had completed a wait") from rejection
            raise
        self._state = host.state
        return result

    def _invoke(self, session: int, operation: str, arguments: object) -> bytes | Pending:
        if session not in self._around.sessions:
            raise AssertionError(f"the session {session} is not open")
        payload = b"" if arguments is None else to_json(arguments)

        def invoke(cx: Context) -> tuple[int, bytes | Wait]:
            return cx.zxid, self._definition.invoke(self._recipe(), cx, operation, payload)

        ticket, outcome = self._run(invoke, session)
        if not isinstance(outcome, Wait):
            return outcome
        if not self._definition.operations[operation].may_wait:
            raise AssertionError(f"{operation} waits: add `| Wait` to the type of its result")
        self._state.waits[ticket] = Waiting(session, outcome.deadline, outcome.memo)
        return Pending(self, operation, ticket)

    def _checked(self, operation: str, reply: bytes) -> Any:
        parsed = parse(reply)
        try:
            self._definition.operations[operation].reply.decode(parsed)
        except Mismatch as mismatch:
            message = f"the reply of {operation} does not match its annotation: {mismatch}"
            raise AssertionError(message) from None
        return parsed

    def _end_wait(self, ticket: int, cause: str, code: str) -> None:
        if wait := self._state.waits.pop(ticket, None):
            self._state.results[ticket] = Rejection(code, f"the wait has ended: {cause}")
            self._events.append(events.WaitEnded(ticket, wait.session, cause, wait.memo))

    def _next_due(self) -> int | None:
        deadlines = [it.deadline for it in self._state.waits.values() if it.deadline is not None]
        return min(
            [*deadlines, *(timer.due for timer in self._state.timers.values())], default=None
        )

    def _deliver(self) -> None:
        while self._events and not self._holds_events:
            try:
                self._run(lambda cx: self._recipe().on_event(cx, self._events[0]))
            except Rejection as rejection:
                raise Fault("an event cannot be rejected") from rejection
            self._events.popleft()


def _accepted(recipe: type[Recipe], configuration: object) -> bytes:
    """Returns a configuration as JSON, or raises the recipe's rejection."""
    settings = b"" if configuration is None else to_json(configuration)
    configured(recipe, settings)
    return settings
