"""Connects a project's `plugin.py` to the WIT. Only a component has the bindings that this needs.

The compiler imports one module of this package, and stores the interpreter's memory in the
component. So work at the time of import costs a call nothing.
"""

import gc
import importlib
from collections.abc import Callable
from typing import Any

from componentize_py_types import Err
from wit_world.imports import log, types

from ..plugin import Plugin, Policy
from ..rejection import Rejection, with_traceback

# The names that the project's `plugin.py` defines or imports.
PROJECT = vars(importlib.import_module("plugin"))


def find(kind: type[Plugin]) -> Any:
    """Returns the project's plugin: the class of this kind that has a name."""
    classes = {it for it in PROJECT.values() if isinstance(it, type) and issubclass(it, kind)}
    named = [it for it in classes if it._declared.get("name")]
    found = [it for it in named if it.__module__ == "plugin"] or named
    if len(found) != 1:
        raise TypeError(
            f"plugin.py has {len(found)} plugins, but needs one, "
            f'such as `class Mine({kind.__name__}, name="mine")`'
        )
    return found[0]


def freeze() -> None:
    """Hides all present objects from the garbage collector. No call has the time to visit them."""
    gc.collect()
    gc.freeze()


def valid(text: object) -> str:
    """Returns a text that the WIT accepts. Half of a surrogate pair would be a fault."""
    return str(text).encode(errors="replace").decode()


def write_line(text: str) -> None:
    log.write(valid(text))


Policy._write_line = write_line


def lower(rejection: Rejection) -> types.Rejection:
    details = [(name, valid(value)) for name, value in rejection.details.items()]
    return types.Rejection(valid(rejection.code), valid(rejection.message), details)


def log_traceback(error: Exception) -> str:
    """Logs an exception for `folkmoot plugin logs`, and returns the text."""
    text = with_traceback(error)
    write_line(text)
    return text


def rejecting[**P, Result](export: Callable[P, Result]) -> Callable[P, Result]:
    """Turns the exceptions of an export into rejections."""

    def call(*arguments: P.args, **keywords: P.kwargs) -> Result:
        try:
            return export(*arguments, **keywords)
        except MemoryError:
            # It must be a fault, because only then does the kernel try a fresh instance.
            raise
        except Rejection as rejection:
            lowered = lower(rejection)
        except Exception as error:
            lowered = lower(Rejection("exception", log_traceback(error)))
        raise Err(lowered)

    return call
