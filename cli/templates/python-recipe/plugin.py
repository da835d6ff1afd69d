"""A stock of items. `add` puts items in, and `take` takes them out, if there are enough."""

import json
from types import TracebackType

from componentize_py_types import Err
from wit_world import exports
from wit_world.exports.guest import Context, Event, Outcome, Outcome_Reply
from wit_world.imports import log, tree
from wit_world.imports.types import Rejection

# The node below the mount that holds the number of items. Clients can read and watch it.
STOCK = "stock"

# The JSON Schemas of the replies and the arguments, for `plugin test` and `plugin bindings`.
COUNT = {"type": "integer", "minimum": 0}
ITEMS = {
    "type": "object",
    "properties": {"amount": COUNT},
    "required": ["amount"],
    "additionalProperties": False,
}


class Guest(exports.Guest):
    """The recipe. It keeps its state in the tree, never in this object."""

    def describe(self) -> str:
        operations = {
            "add": "Adds `amount`, and replies with the new stock.",
            "take": "Takes `amount`, and replies with the new stock.",
        }
        return json.dumps({
            "name": "my-plugin",
            "version": "0.1.0",
            "state_version": 1,
            "operations": [
                {"name": name, "summary": text, "arguments": ITEMS, "reply": COUNT}
                for name, text in operations.items()
            ],
        })

    def configure(self, configuration: bytes) -> None:
        with Tracebacks():
            if configuration:
                raise reject("bad-configuration", "this plugin has no configuration")

    def invoke(self, context: Context, operation: str, payload: bytes) -> Outcome:
        with Tracebacks():
            reply = execute(operation, json.loads(payload))
            return Outcome_Reply(json.dumps(reply).encode())

    def on_event(self, context: Context, event: Event) -> None:
        with Tracebacks():
            pass

    def migrate(self, context: Context, from_state_version: int) -> None:
        with Tracebacks():
            pass


def execute(operation: str, arguments: dict) -> int:
    amount = arguments.get("amount")
    # `True` would also be an instance of `int`.
    if type(amount) is not int or amount < 0:
        raise reject("bad-arguments", "the argument amount must be a non-negative integer")
    stock = read(STOCK)
    match operation:
        case "add":
            stock += amount
        case "take":
            if amount > stock:
                raise reject("too-few", f"{amount} are wanted, but the stock is {stock}")
            stock -= amount
        case _:
            raise reject("unknown-operation", f"unknown operation {operation}")
    write(STOCK, stock)
    return stock


def reject(code: str, message: str) -> Err:
    """Creates a rejection. The caller gets it, and nothing that the call has written remains."""
    return Err(Rejection(code, message, []))


class Tracebacks:
    """Turns an exception into a rejection, and logs it for `folkmoot plugin logs`."""

    def __enter__(self) -> None:
        pass

    def __exit__(self, kind: object, error: BaseException | None, at: TracebackType | None) -> None:
        if error is None or (isinstance(error, Err) and isinstance(error.value, Rejection)):
            return
        # The module `traceback` would need files.
        text = f"{type(error).__name__}: {error}"
        while at:
            text += f"\n  {at.tb_frame.f_code.co_name}, line {at.tb_lineno}"
            at = at.tb_next
        log.write(text)
        raise reject("exception", text)


def read(path: str) -> int:
    """Returns the number in a node, or 0 if the node does not exist."""
    return int(tree.get(path).data) if tree.stat_of(path) else 0


def write(path: str, number: int) -> None:
    data = str(number).encode()
    if tree.stat_of(path):
        tree.set(path, data, None)
    else:
        tree.create(path, data)
