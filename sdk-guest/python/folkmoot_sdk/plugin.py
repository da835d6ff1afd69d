"""The part that recipes and policies share: a description and a configuration."""

import dataclasses
import inspect
import typing
from abc import ABC
from collections.abc import Callable, Collection
from typing import Any, ClassVar

from .codec import Codec, Mismatch, codec_for, parse, record_codec
from .rejection import Rejection


class Plugin(ABC):
    """A plugin. If it is a dataclass, its fields are the configuration.

    `__post_init__` can refuse a configuration with a `ValueError`.
    """

    # The keywords of the class statement, as the description has them.
    _declared: ClassVar[dict[str, Any]] = {}


class Policy(Plugin):
    """A rebalancer or a failure detector.

    `needs` lists optional columns as `table.column`: a kernel that lacks one refuses the policy.
    `wants` lists those without which the policy also works.
    """

    # A component replaces it.
    _write_line: ClassVar[Callable[[str], None]] = print

    def __init_subclass__(
        cls,
        *,
        name: str | None = None,
        version: str = "0.1.0",
        needs: Collection[str] = (),
        wants: Collection[str] = (),
    ) -> None:
        super().__init_subclass__()
        # `@dataclass(slots=True)` creates the class a second time, without its keywords.
        if "_declared" in vars(cls):
            return
        cls._declared = {
            "name": name,
            "version": version,
            "summary": summary(cls),
            "needs": list(needs),
            "wants": list(wants),
        }

    def log(self, message: object) -> None:
        """Writes a line for `folkmoot plugin logs`. A test prints it."""
        Policy._write_line(str(message))


def summary(documented: object) -> str:
    """Returns the first paragraph of a docstring, in one line."""
    paragraph = inspect.cleandoc(documented.__doc__ or "").partition("\n\n")[0]
    return " ".join(paragraph.split())


def describe(plugin: type[Plugin]) -> dict[str, Any]:
    """Returns the declarations of a plugin, and the schema of its configuration."""
    if plugin._declared.get("name") is None:
        raise TypeError(f'{plugin.__name__} has no name: add name="…" after its base class')
    if missing := ", ".join(sorted(plugin.__abstractmethods__)):
        raise TypeError(f"{plugin.__name__} must implement {missing}")
    if not dataclasses.is_dataclass(plugin) and _has_fields(plugin):
        raise TypeError(f"{plugin.__name__} has fields: decorate it with @dataclass")
    schema = _configuration(plugin).schema
    return plugin._declared | ({"configuration": schema} if schema["properties"] else {})


def configured[P: Plugin](plugin: type[P], configuration: bytes) -> P:
    """Creates a plugin from its configuration, which is JSON or empty."""
    try:
        decoded = _configuration(plugin).decode(parse(configuration or b"{}"))
    except Mismatch as mismatch:
        raise Rejection("bad-configuration", str(mismatch)) from None
    return decoded if isinstance(decoded, plugin) else plugin()


_NO_FIELDS = record_codec({}, ())


def _configuration(plugin: type[Plugin]) -> Codec:
    """Each fresh instance calls this, so it must derive nothing."""
    return codec_for(plugin) if dataclasses.is_dataclass(plugin) else _NO_FIELDS


def _has_fields(plugin: type[Plugin]) -> bool:
    hints = typing.get_type_hints(plugin).values()
    return any(ClassVar not in (hint, typing.get_origin(hint)) for hint in hints)
