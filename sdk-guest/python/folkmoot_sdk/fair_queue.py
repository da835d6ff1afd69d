"""Fair queues: requests that wait for a lock, a permit or anything else that a recipe grants.

The nodes and timers are those of the Rust SDK, so that a mount can change its language.
"""

import enum
import functools
import inspect
import re
import typing
from abc import abstractmethod
from collections.abc import Callable
from typing import Any

from .codec import Codec, Mismatch, Unsigned, codec_for, parse, to_json
from .context import Context, clamp
from .events import (
    ConfigurationChanged,
    Event,
    NodesChanged,
    OutsideChanged,
    Resync,
    SessionClosed,
    Timer,
    WaitEnded,
)
from .grant import QUEUE, Grant, Released, is_in_queue
from .queue_name import QueueName
from .recipe import Recipe, Wait, operation
from .rejection import Rejection, with_traceback

# The beginnings of the names of timers: that of `settle_at`, and those that continue an unfinished
# call with one queue and with all queues.
_SETTLE = "settle#"
_RESUME = "resume#"
_RESYNC = "resync#"
# The end of the name of the node that has the last request that was passed over. It sorts before
# all entries. A timer's payload would not do: a release must be able to withdraw the place.
_PLACE = "+resume"
_NUMBER_DIGITS = 20
_PRIORITY_MAX = 2**32 - 1
# The part of an entry's name behind that of its queue: an optional priority, and a number.
_POSITION = re.compile(r"#(-[0-9]{10}-)?[0-9]{20}")


class FairQueue[Request, Reply](Recipe):
    """A recipe that lets requests wait until it can grant them, in a fair order.

    Implement `grant`, and call `enter` in an operation. No request overtakes another, requests
    whose clients have given up are skipped, and a long queue is served in several transactions.

    The queue uses the nodes `queue/NAME#NUMBER`. After the end of a session, it finds the queues to
    serve by the names of that session's nodes. So name each grant after its queue, as in
    `holders/NAME` or `holders/NAME#7`.
    """

    @abstractmethod
    def grant(self, cx: Context, name: QueueName, session: int, request: Request) -> Reply | None:
        """Grants a request and returns the reply, or returns `None` if the request must wait.

        Older requests come first, so check only whether enough is free. Any exception rejects the
        request. Raise it before you write: the call can be that of another client, and continues.
        A waiting request is stored as JSON, and gets the type with which you annotate `request`.
        """

    def check(self, name: QueueName, request: Request) -> None:
        """Rejects a request that can never be granted: when it arrives, and when it is next."""

    def priority(self, request: Request) -> int:
        """Returns a number from 0 to 2**32 - 1. Requests with a higher one are served first."""
        return 0

    def passes_over(self, cx: Context, name: QueueName, request: Request) -> bool:
        """Returns whether a request is blocked by something that later ones may not need.

        The request keeps its place. Call `settle` whenever it may no longer be blocked. It starves
        if later ones keep taking what it needs, unless you return false once it is too old.
        """
        return False

    def follows_sessions(self) -> bool:
        """Returns whether the end of a session can free what it was granted."""
        return True

    def enter(
        self, cx: Context, name: QueueName, request: Request, wait_ms: int | None
    ) -> Reply | Wait:
        """Grants the caller's request, or lets it wait for `wait_ms`. `None` sets no limit.

        With 0, a request that would have to wait is rejected with `held`.
        """
        return _Pass(self, cx).enter(name, request, wait_ms)

    def settle(self, cx: Context, name: QueueName) -> None:
        """Grants as many waiting requests as possible. Call it after you have freed something."""
        _Pass(self, cx).advance(name)

    def settle_at(self, cx: Context, name: QueueName, due: int) -> None:
        """Calls `settle` once `cx.now` reaches `due`. A queue keeps only the last such time."""
        cx.timers.set(f"{_SETTLE}{name}", due)

    @operation(rejects=["not-holder"])
    def release(self, cx: Context, token: Unsigned, guard: str) -> Released:
        """Takes the reply of `acquire`, ends that grant, and serves the next request.

        It is an operation only of a recipe that replies with a `Grant`.
        """
        self.settle(cx, Grant(token, guard).delete(cx))
        return Released()

    def on_event(self, cx: Context, event: Event) -> None:
        """Grants what an event has freed. If you override this, call it for every event."""
        _Pass(self, cx, must_progress=True).handle(event)


@functools.cache
def request_codec(grant: Callable[..., Any]) -> Codec:
    """Returns the codec for the last parameter of `grant`."""
    *_, parameter = inspect.signature(grant).parameters
    hints = typing.get_type_hints(grant, include_extras=True)
    if parameter not in hints:
        raise TypeError(f"the parameter {parameter} of {grant.__qualname__} needs an annotation")
    return codec_for(hints[parameter])


class _Served(enum.Enum):
    NOT_YET = enum.auto()
    PASSED_OVER = enum.auto()
    # The request was answered, or its wait has ended.
    REMOVABLE = enum.auto()


class _Pass[Request, Reply]:
    """The work on the queues in one call."""

    def __init__(
        self, queue: FairQueue[Request, Reply], cx: Context, *, must_progress: bool = False
    ) -> None:
        self.queue = queue
        self.cx = cx
        # An event takes one step with any budget. Otherwise its timer could repeat for ever.
        self.must_progress = must_progress

    def may_step(self) -> bool:
        is_first, self.must_progress = self.must_progress, False
        return is_first or not self.cx.budget.is_low()

    def enter(self, name: QueueName, request: Request, wait_ms: int | None) -> Reply | Wait:
        queue, cx = self.queue, self.cx
        session = cx.caller
        queue.check(name, request)
        priority = clamp(queue.priority(request), _PRIORITY_MAX)
        # `-` sorts before the digits of the entries without a priority.
        prefix = f"{name}#-{_PRIORITY_MAX - priority:010}-" if priority else f"{name}#"
        # A stream of new requests must not keep a search from reaching the end of the queue, but a
        # priority can put a request before that search. And if the caller cannot wait, its call
        # may be rejected, which would undo grants to others.
        blocker = self.advance(name, resumes=not priority, serves=wait_ms != 0)
        is_next = blocker is None or prefix + "9" * _NUMBER_DIGITS < blocker
        if is_next and not queue.passes_over(cx, name, request):
            reply = queue.grant(cx, name, session, request)
            if reply is not None:
                self.follow(session)
                return reply
        if wait_ms == 0:
            raise Rejection("held", f"{name.original} is not free", name=name.original)
        if priority:
            # The search that this call has left unfinished could skip the new entry.
            self.take_place(name)
        cx.tree.ensure(QUEUE)
        value = to_json({"ticket": cx.zxid, "request": request})
        entry = cx.tree.create_sequential(f"{QUEUE}/{prefix}", value, owner=session)
        return Wait(None if wait_ms is None else cx.now + wait_ms, entry.name.encode())

    def handle(self, event: Event) -> None:
        match event:
            case SessionClosed(removed=paths):
                # The kernel sends an event of its own for each wait of the session.
                self.settle_paths(paths, skips_entries=True)
            case NodesChanged(paths=paths):
                self.settle_paths(paths, skips_entries=False)
            case WaitEnded(memo=memo):
                entry = memo.decode(errors="replace")
                if name := _queue_with_entry(entry):
                    # The entry still exists if its session is open.
                    self.cx.tree.delete(f"{QUEUE}/{entry}")
                    self.advance(name)
            case Timer(name=timer, payload=after) if timer.startswith(_RESYNC):
                self.resync(timer, after.decode(errors="replace"))
            case Timer(name=timer) if timer.startswith((_SETTLE, _RESUME)):
                if name := QueueName.from_path(timer.partition("#")[2]):
                    self.advance(name, resumes=timer.startswith(_RESUME))
            case Resync() | ConfigurationChanged() | OutsideChanged():
                self.resync(self.new_resync_timer(), "")

    def settle_paths(self, paths: list[str], *, skips_entries: bool) -> None:
        """Settles the queues that these nodes are named after."""
        settled = set()
        for path in paths:
            if self.cx.budget.is_low():
                self.cx.timers.set(self.new_resync_timer(), self.cx.now)
                return
            if skips_entries and is_in_queue(path):
                continue
            name = QueueName.from_path(path)
            if name and name not in settled:
                settled.add(name)
                self.advance(name)

    def new_resync_timer(self) -> str:
        """Each search has a timer of its own, so that an earlier one can reach its end."""
        return f"{_RESYNC}{self.cx.zxid}"

    def resync(self, timer: str, after: str) -> None:
        """Settles all queues whose entries sort behind `after`."""
        while entries := self.cx.tree.children(QUEUE, after=after or None, limit=1):
            after = entries[0]
            if name := _queue_with_entry(after):
                self.advance(name)
                # `$` follows `#`, so this sorts behind the entries of the queue.
                after = f"{name}$"
            if self.cx.budget.is_low():
                self.cx.timers.set(timer, self.cx.now, after)
                return

    def advance(self, name: QueueName, *, resumes: bool = False, serves: bool = True) -> str | None:
        """Serves a queue in its order, and removes the requests that no longer wait.

        Returns the first entry that remains and was not passed over. With `resumes`, it begins
        behind the requests that an unfinished call has passed over.
        """
        tree, prefix = self.cx.tree, f"{name}#"
        passed: str | None = None
        while True:
            entries = tree.children(QUEUE, after=passed or prefix, limit=1)
            if not entries or not entries[0].startswith(prefix):
                return None
            entry = entries[0]
            if entry == prefix + _PLACE:
                place = self.take_place(name)
                passed = place if resumes else None
                continue
            if not self.may_step():
                # Until the timer fires, the entry remains, so that no request overtakes it.
                self.continue_later(name, passed)
                return entry
            served = self.serve(name, f"{QUEUE}/{entry}", serves)
            if served is _Served.NOT_YET:
                return entry
            if served is _Served.PASSED_OVER:
                passed = entry
            else:
                tree.delete(f"{QUEUE}/{entry}")

    def continue_later(self, name: QueueName, passed: str | None) -> None:
        """It must not use `settle_at`, which would replace the time that the recipe has set."""
        if passed is not None:
            self.cx.tree.create(f"{QUEUE}/{name}#{_PLACE}", passed)
        self.cx.timers.set(f"{_RESUME}{name}", self.cx.now)

    def take_place(self, name: QueueName) -> str | None:
        """Removes the place of an unfinished search, and returns the entry that it names."""
        path = f"{QUEUE}/{name}#{_PLACE}"
        node = self.cx.tree.node(path)
        if node is None:
            return None
        self.cx.tree.delete(path)
        passed = node.data.decode(errors="replace")
        return passed if passed.startswith(f"{name}#") else None

    def serve(self, name: QueueName, path: str, serves: bool) -> _Served:
        queue, cx = self.queue, self.cx
        node = cx.tree.node(path)
        if node is None or node.stat.owner is None:
            return _Served.REMOVABLE
        session = node.stat.owner
        ticket, stored = _parse_entry(node.data)
        if ticket is None or not cx.waits.is_waiting(ticket):
            return _Served.REMOVABLE
        reply: Reply | Rejection | None
        try:
            # The mount can have another plugin or configuration since the request has entered.
            request = self.decode(stored)
            queue.check(name, request)
            if queue.passes_over(cx, name, request):
                return _Served.PASSED_OVER
            reply = self.grant_waiting(name, session, request, path) if serves else None
        except Rejection as rejection:
            reply = rejection
        except MemoryError:
            raise
        except Exception as error:
            # Otherwise, this request would make each release and each event fail.
            reply = Rejection("exception", with_traceback(error))
            cx.log(reply.message)
        if reply is None or not serves:
            return _Served.NOT_YET
        self.follow(session)
        if not cx.waits.complete(ticket, reply):
            raise Rejection("too-large", "the transaction has no room for the reply")
        return _Served.REMOVABLE

    def decode(self, stored: object) -> Request:
        try:
            request: Request = request_codec(type(self.queue).grant).decode(stored)
        except Mismatch as mismatch:
            raise Rejection("bad-arguments", str(mismatch)) from None
        return request

    def grant_waiting(
        self, name: QueueName, session: int, request: Request, path: str
    ) -> Reply | None:
        try:
            return self.queue.grant(self.cx, name, session, request)
        except Rejection:
            # The entry is also a node of the session, which may have no room for another one.
            self.cx.tree.delete(path)
            reply = self.queue.grant(self.cx, name, session, request)
            if reply is None:
                raise
            return reply

    def follow(self, session: int) -> None:
        if self.queue.follows_sessions():
            self.cx.sessions.follow(session)


def _queue_with_entry(entry: str) -> QueueName | None:
    """Returns the queue of an entry, or `None` for any other text."""
    name = None if "/" in entry else QueueName.from_path(entry)
    return name if name and _POSITION.fullmatch(entry, len(str(name))) else None


def _parse_entry(data: bytes) -> tuple[int | None, object]:
    """Returns the ticket and the request. A node that a client has written can have no ticket."""
    try:
        entry = parse(data)
    except Mismatch:
        return None, None
    if type(entry) is not dict or type(entry.get("ticket")) is not int:
        return None, None
    return clamp(entry["ticket"]), entry.get("request", {})
