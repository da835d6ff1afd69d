"""The export `guest`."""

import contextlib
import dataclasses
import gc

from wit_world import exports
from wit_world.exports import guest

from .. import events
from ..codec import codec_for, parse, to_json
from ..context import Context
from ..definition import Definition
from ..plugin import configured
from ..recipe import Recipe, Wait
from . import PROJECT, find, freeze, log_traceback, rejecting
from .host import ComponentHost

_DEFINITION = Definition(find(Recipe))
_DESCRIPTION = to_json(_DEFINITION.description).decode()
_HOST = ComponentHost()
# With Python's default of 2,000 new objects, one collection takes about 3 ms. The server throttles
# a mount that has such long calls often.
_OBJECTS_PER_COLLECTION = 200
_CAUSES: dict[type, str] = {
    guest.WaitEndCause_Deadline: "deadline",
    guest.WaitEndCause_SessionEnded: "session-ended",
    guest.WaitEndCause_Cancelled: "cancelled",
}


class Guest(exports.Guest):
    """The bindings create an object for each call."""

    recipe: Recipe

    def describe(self) -> str:
        return _DESCRIPTION

    @rejecting
    def configure(self, configuration: bytes) -> None:
        Guest.recipe = configured(_DEFINITION.recipe, configuration)

    @rejecting
    def invoke(self, context: guest.Context, operation: str, payload: bytes) -> guest.Outcome:
        outcome = _DEFINITION.invoke(self.recipe, _context(context), operation, payload)
        if isinstance(outcome, Wait):
            return guest.Outcome_Wait(guest.Wait(outcome.deadline, outcome.memo))
        return guest.Outcome_Reply(outcome)

    def on_event(self, context: guest.Context, event: guest.Event) -> None:
        try:
            self.recipe.on_event(_context(context), _event(event))
        except MemoryError:
            raise
        except Exception as error:
            # An event cannot be rejected. After the fault, the kernel delivers it again.
            log_traceback(error)
            raise

    @rejecting
    def migrate(self, context: guest.Context, from_state_version: int) -> None:
        _DEFINITION.migrate(self.recipe, _context(context), from_state_version)


def _context(context: guest.Context) -> Context:
    return Context(_HOST, context.session, context.zxid, context.now)


def _event(event: guest.Event) -> events.Event:
    match event:
        case guest.Event_SessionClosed(closed):
            return events.SessionClosed(closed.session, closed.removed)
        case guest.Event_WaitEnded(ended):
            return events.WaitEnded(ended.ticket, ended.session, _cause(ended.cause), ended.memo)
        case guest.Event_Timer(timer):
            return events.Timer(timer.name, timer.due, timer.payload)
        case guest.Event_Resync():
            return events.Resync()
        case guest.Event_Other(other):
            return _other_event(other)


def _cause(cause: guest.WaitEndCause) -> str:
    return cause.value if isinstance(cause, guest.WaitEndCause_Other) else _CAUSES[type(cause)]


def _other_event(event: guest.OtherEvent) -> events.Event:
    match event.kind:
        case "configuration-changed":
            return events.ConfigurationChanged()
        case "nodes-changed":
            return events.NodesChanged(parse(event.payload)["paths"])
        case "outside-changed":
            return events.OutsideChanged()
        case _:
            return events.OtherEvent(event.kind, event.payload)


def _prepare_codecs() -> None:
    """Saves each instance the first derivation for a dataclass that it reads from a node."""
    for record in PROJECT.values():
        if isinstance(record, type) and dataclasses.is_dataclass(record):
            # A dataclass that is never stored can have any fields.
            with contextlib.suppress(TypeError, NameError):
                codec_for(record)


_prepare_codecs()
freeze()
gc.set_threshold(_OBJECTS_PER_COLLECTION)
