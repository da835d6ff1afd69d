"""Reads the class of a recipe, and calls its methods for the kernel."""

import functools
import inspect
import operator
import typing
from collections.abc import Callable
from typing import Any

from . import plugin
from .codec import Mismatch, alternatives, codec_for, parse, record_codec, to_json
from .context import Context, clamp
from .fair_queue import FairQueue, request_codec
from .grant import Grant
from .recipe import MARK, MigrationMark, OperationMark, Recipe, Wait
from .rejection import Rejection


class Operation:
    """An operation, with the codecs of its arguments and its reply."""

    def __init__(self, method: Callable[..., Any], mark: OperationMark) -> None:
        self.method = method
        self.name = mark.name or method.__name__.replace("_", "-")
        self.rejects = list(mark.rejects)
        hints = typing.get_type_hints(method, include_extras=True)
        parameters = list(inspect.signature(method).parameters.values())
        if len(parameters) < 2 or hints.get(parameters[1].name) is not Context:
            raise TypeError(f"{method.__name__} must begin with the parameters self, cx: Context")
        del parameters[:2]
        if any(it.kind not in (it.POSITIONAL_OR_KEYWORD, it.KEYWORD_ONLY) for it in parameters):
            raise TypeError(f"{method.__name__} must have a named parameter for each argument")
        for needed in [*(it.name for it in parameters), "return"]:
            if needed not in hints:
                raise TypeError(f"{method.__name__} needs an annotation for `{needed}`")
        required = [it.name for it in parameters if it.default is it.empty]
        self.arguments = record_codec({it.name: hints[it.name] for it in parameters}, required)

        results = alternatives(hints["return"])
        replies = [it for it in results if it is not Wait] or [object]
        self.reply = codec_for(functools.reduce(operator.or_, replies))
        self.may_wait = Wait in results
        self.grants = all(_is_grant(it) for it in replies)

    def describe(self) -> dict[str, Any]:
        return {
            "name": self.name,
            "summary": plugin.summary(self.method),
            "arguments": self.arguments.schema,
            "reply": self.reply.schema,
            "rejections": self.rejects,
            "may_wait": self.may_wait,
            "grants": self.grants,
        }


def _is_grant(reply: Any) -> bool:
    return typing.get_origin(reply) is None and isinstance(reply, type) and issubclass(reply, Grant)


class Definition:
    """The operations and migrations of a recipe. A mistake in them raises `TypeError`."""

    def __init__(self, recipe: type[Recipe]) -> None:
        self.recipe = recipe
        self.description = plugin.describe(recipe)
        self.state_version: int = self.description["state_version"]
        self.operations: dict[str, Operation] = {}
        # The kernel asks for the way back with the recipe's own version.
        self.migrations: dict[int, Callable[..., None]] = {}
        for attribute, mark in _marks(recipe).items():
            if isinstance(mark, OperationMark):
                self._add_operation(Operation(getattr(recipe, attribute), mark))
            else:
                self._add_migration(getattr(recipe, attribute), mark)
        if issubclass(recipe, FairQueue):
            request_codec(recipe.grant)
        self._keep_contract()
        self.description["operations"] = [it.describe() for it in self.operations.values()]

    def _add_operation(self, operation: Operation) -> None:
        if self.operations.setdefault(operation.name, operation) is not operation:
            raise TypeError(f"two methods are the operation {operation.name}")

    def _add_migration(self, method: Callable[..., None], mark: MigrationMark) -> None:
        if mark.version >= self.state_version:
            raise TypeError(f"{method.__name__} needs a version below the recipe's state_version")
        source = self.state_version if mark.is_back else mark.version
        if self.migrations.setdefault(source, method) is not method:
            raise TypeError(f"two methods convert the nodes of state version {source}")
        if mark.is_back:
            self.description["migrates_back_to"] = mark.version

    def _keep_contract(self) -> None:
        """Refuses a recipe whose grants the clients could not try or release."""
        release, acquire = self.operations.get("release"), self.operations.get("acquire")
        if not any(operation.grants for operation in self.operations.values()):
            if release and release.method is FairQueue.release:
                del self.operations["release"]
            return
        schema = release.arguments.schema if release else {"properties": {}, "required": []}
        if not set(schema["required"]) <= {"token", "guard"} <= set(schema["properties"]):
            raise TypeError(
                "a recipe with grants needs an operation `release` that takes `token` and `guard`, "
                "and requires nothing else"
            )
        if acquire and acquire.grants:
            schema = acquire.arguments.schema
            if "wait_ms" not in schema["properties"] or "wait_ms" in schema["required"]:
                raise TypeError("`acquire` needs the parameter `wait_ms: Unsigned | None = None`")
            if "held" not in acquire.rejects:
                acquire.rejects.append("held")

    def invoke(self, recipe: Recipe, cx: Context, name: str, payload: bytes) -> bytes | Wait:
        """Calls an operation. Returns its reply as JSON, or its wait."""
        operation = self.operations.get(name)
        if operation is None:
            raise Rejection("unknown-operation", f"unknown operation {name!r}")
        try:
            arguments = operation.arguments.decode(parse(payload or b"{}"))
        except Mismatch as mismatch:
            raise Rejection("bad-arguments", f"{name}: {mismatch}") from None
        result = operation.method(recipe, cx, **arguments)
        if not isinstance(result, Wait):
            return to_json(result)
        return Wait(None if result.deadline is None else clamp(result.deadline), result.memo)

    def migrate(self, recipe: Recipe, cx: Context, from_version: int) -> None:
        """Converts the nodes from another state version, or back from the recipe's own."""
        if from_version not in self.migrations:
            is_back = from_version == self.state_version
            nodes = "its nodes back" if is_back else f"state version {from_version}"
            raise Rejection("no-migration", f"this plugin cannot convert {nodes}")
        self.migrations[from_version](recipe, cx)


def _marks(recipe: type[Recipe]) -> dict[str, OperationMark | MigrationMark]:
    """Returns the marks of a recipe's methods. An undecorated override inherits its mark."""
    marks: dict[str, OperationMark | MigrationMark] = {}
    for ancestor in recipe.__mro__:
        for attribute, member in vars(ancestor).items():
            if mark := getattr(member, MARK, None):
                marks.setdefault(attribute, mark)
    return marks
