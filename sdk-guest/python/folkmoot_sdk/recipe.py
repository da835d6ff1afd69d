"""Recipes: plugins whose operations clients call."""

from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass
from typing import Any, Literal, overload

from .context import Context
from .events import Event
from .plugin import Plugin

type Method = Callable[..., Any]
type Conversion = Callable[[Any, Context], None]

# The attribute in which the decorators below mark a method.
MARK = "_folkmoot_mark"


class Recipe(Plugin):
    """A coordination primitive, such as a lock. Each call is one transaction.

    Keep all state in the tree: the kernel can discard the object at any time. The class statement
    takes these keywords:

    - `name` and `version` identify the plugin.
    - `state_version` is the version of its nodes' layout. See `migration`.
    - `capabilities` lists those that the operator must grant to a mount.
    - `succeeds` names the recipes whose grants and waits this one honours.
    - `views` maps titles to patterns such as `holders/{name}#{number}`, for `folkmoot mount show`.
    - `handles_changed_nodes` asks for `NodesChanged` in place of `Resync`, if few nodes change.
    """

    def __init_subclass__(
        cls,
        *,
        name: str | None = None,
        version: str = "0.1.0",
        state_version: int = 1,
        capabilities: Collection[Literal["revoke", "clock", "outside"]] = (),
        succeeds: Collection[str] = (),
        views: Mapping[str, str] | None = None,
        handles_changed_nodes: bool = False,
    ) -> None:
        super().__init_subclass__()
        # `@dataclass(slots=True)` creates the class a second time, without its keywords.
        if "_declared" in vars(cls):
            return
        lists: dict[str, list[Any]] = {
            "capabilities": list(capabilities),
            "succeeds": list(succeeds),
            "views": [{"title": title, "nodes": nodes} for title, nodes in (views or {}).items()],
            "events": ["nodes-changed"] if handles_changed_nodes else [],
        }
        cls._declared = {"name": name, "version": version, "state_version": state_version}
        cls._declared |= {key: items for key, items in lists.items() if items}

    def on_event(self, cx: Context, event: Event) -> None:
        """Handles an event. After an exception, the kernel undoes the call and repeats it later."""


@dataclass
class Wait:
    """The result of an operation whose reply follows later, through `cx.waits.complete`.

    The ticket of the request is `cx.zxid`.
    """

    # The value of `cx.now` at which the kernel ends the wait.
    deadline: int | None = None
    # Up to 1 KiB, which the event `WaitEnded` returns.
    memo: bytes = b""


@dataclass(frozen=True)
class OperationMark:
    name: str | None
    rejects: tuple[str, ...]


@dataclass(frozen=True)
class MigrationMark:
    version: int
    is_back: bool


def _marking[M: Method](mark: OperationMark | MigrationMark) -> Callable[[M], M]:
    def decorate(method: M) -> M:
        if hasattr(method, MARK):
            raise TypeError(f"{method.__name__} has two decorators: write a method for each")
        setattr(method, MARK, mark)
        return method

    return decorate


@overload
def operation[M: Method](method: M, /) -> M: ...
@overload
def operation[M: Method](
    *, name: str | None = None, rejects: Collection[str] = ()
) -> Callable[[M], M]: ...
def operation(
    method: Callable[..., Any] | None = None,
    /,
    *,
    name: str | None = None,
    rejects: Collection[str] = (),
) -> Callable[..., Any]:
    """Makes a method an operation. Its name is the method's, with hyphens for underscores.

    The parameters after `cx` are the arguments, and the result is the reply or a `Wait`. Their
    annotations are the schemas, and the docstring is the summary. `rejects` lists error codes.
    """
    decorate: Callable[..., Any] = _marking(OperationMark(name, tuple(rejects)))
    return decorate if method is None else decorate(method)


@overload
def migration[C: Conversion](*, from_version: int) -> Callable[[C], C]: ...
@overload
def migration[C: Conversion](*, back_to: int) -> Callable[[C], C]: ...
def migration[C: Conversion](
    *, from_version: int | None = None, back_to: int | None = None
) -> Callable[[C], C]:
    """Makes a method convert the nodes from an earlier state version, or back to one.

    A recipe rejects each version for which it has no such method. It can have one way back.
    """
    if from_version is not None and back_to is None:
        return _marking(MigrationMark(from_version, is_back=False))
    if back_to is not None and from_version is None:
        return _marking(MigrationMark(back_to, is_back=True))
    raise TypeError("a migration takes either from_version or back_to")
