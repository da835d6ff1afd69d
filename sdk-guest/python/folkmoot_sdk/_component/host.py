"""The host of a recipe in a component."""

import importlib
from typing import TYPE_CHECKING, Any

from componentize_py_types import Err, Ok
from wit_world.imports import random, sessions, timers, tree, waits

from ..host import Created, Member, Node, OutsideNode, Stat
from ..rejection import HostError, Rejection, TreeError, tree_error
from . import lower, write_line


class _Absent:
    """An interface that the component does not import, so that earlier servers accept it."""

    def __init__(self, sign: str) -> None:
        self._sign = sign

    def __getattr__(self, function: str) -> Any:
        def refuse(*_: object) -> None:
            raise RuntimeError(
                f"the build has left out {function}, because no file of the project contains "
                f"`{self._sign}`"
            )

        return refuse


def _optional(interface: str, sign: str) -> Any:
    """`sign` is the text by which `folkmoot plugin build` finds the use of the interface."""
    try:
        return importlib.import_module(f"wit_world.imports.{interface}")
    except ModuleNotFoundError:
        return _Absent(sign)


if TYPE_CHECKING:
    from wit_world.imports import budget, callers, clock, outside, revocation
else:
    callers = _optional("callers", ".callers")
    budget = _optional("budget", "FairQueue` or `.budget")
    clock = _optional("clock", "capabilities")
    outside = _optional("outside", "capabilities")
    revocation = _optional("revocation", "capabilities")

# The codes of the cases of `tree-error` and `host-error`.
_CODES = {
    "BadPath": "bad-path",
    "NoNode": "no-node",
    "NodeExists": "node-exists",
    "NoParent": "no-parent",
    "NotEmpty": "not-empty",
    "BadVersion": "bad-version",
    "EphemeralParent": "ephemeral-parent",
    "OwnerSessionClosed": "owner-session-closed",
    "TooLarge": "too-large",
    "NotGranted": "not-granted",
    "AccessDenied": "access-denied",
}


def _code(case: Any) -> str:
    """The case `other` contains its code."""
    return _CODES.get(type(case).__name__.partition("_")[2]) or case.value


def _tree_error(error: Err[Any], path: str) -> TreeError:
    return tree_error(_code(error.value), path, getattr(error.value, "value", None))


def _host_error(error: Err[Any]) -> HostError:
    message = getattr(error.value, "value", "the path or the name is not valid")
    return HostError(_code(error.value), message)


def _is_missing(error: Err[Any]) -> bool:
    return isinstance(error.value, tree.TreeError_NoNode)


def _stat(it: tree.Stat) -> Stat:
    return Stat(it.czxid, it.mzxid, it.pzxid, it.version, it.cversion, it.owner, it.children)


class ComponentHost:
    """The implementation of `Host` that calls the imports."""

    is_open = staticmethod(sessions.is_open)
    follow = staticmethod(sessions.follow)
    identity = staticmethod(callers.identity)
    has_role = staticmethod(callers.has_role)
    is_waiting = staticmethod(waits.is_waiting)
    cancel_timer = staticmethod(timers.cancel)
    random = staticmethod(random.next)
    log = staticmethod(write_line)
    fuel_left = staticmethod(budget.fuel_left)
    is_low = staticmethod(budget.is_low)

    def get(self, path: str) -> Node | None:
        try:
            node = tree.get(path)
        except Err as error:
            if _is_missing(error):
                return None
            raise _tree_error(error, path) from None
        return Node(node.data, _stat(node.stat))

    def stat(self, path: str) -> Stat | None:
        try:
            stat = tree.stat_of(path)
        except Err as error:
            raise _tree_error(error, path) from None
        return None if stat is None else _stat(stat)

    def children(self, path: str, after: str | None, limit: int) -> list[str]:
        try:
            return tree.children(path, after, limit)
        except Err as error:
            if _is_missing(error):
                return []
            raise _tree_error(error, path) from None

    def create(self, path: str, data: bytes, owner: int | None) -> int:
        try:
            if owner is None:
                return tree.create(path, data)
            return tree.create_ephemeral(path, data, owner)
        except Err as error:
            raise _tree_error(error, path) from None

    def create_sequential(self, path: str, data: bytes, owner: int | None) -> Created:
        try:
            if owner is None:
                created = tree.create_sequential(path, data)
            else:
                created = tree.create_ephemeral_sequential(path, data, owner)
        except Err as error:
            raise _tree_error(error, path) from None
        return Created(created.zxid, created.name)

    def set(self, path: str, data: bytes) -> int:
        try:
            return tree.set(path, data, None)
        except Err as error:
            raise _tree_error(error, path) from None

    def delete(self, path: str) -> bool:
        try:
            tree.delete(path, None)
        except Err as error:
            if _is_missing(error):
                return False
            raise _tree_error(error, path) from None
        return True

    def complete(self, ticket: int, outcome: bytes | Rejection) -> bool:
        if isinstance(outcome, Rejection):
            return waits.complete(ticket, Err(lower(outcome)))
        return waits.complete(ticket, Ok(outcome))

    def set_timer(self, name: str, due: int, payload: bytes) -> None:
        try:
            timers.set(name, due, payload)
        except Err as error:
            raise _tree_error(error, name) from None

    def revoke(self, path: str, token: int) -> bool:
        try:
            return revocation.revoke(path, token)
        except Err as error:
            raise _host_error(error) from None

    def wall_time(self) -> int:
        try:
            return clock.now()
        except Err as error:
            raise _host_error(error) from None

    def outside_get(self, path: str) -> OutsideNode | None:
        try:
            it = outside.get(path)
        except Err as error:
            raise _host_error(error) from None
        return None if it is None else OutsideNode(it.data, it.czxid, it.mzxid, it.version)

    def outside_children(self, path: str, after: str | None, limit: int) -> list[str]:
        try:
            return outside.children(path, after, limit)
        except Err as error:
            raise _host_error(error) from None

    def members(self, group: str, after: str | None, limit: int) -> list[Member]:
        try:
            page = outside.members(group, after, limit)
        except Err as error:
            raise _host_error(error) from None
        return [
            Member(it.name, it.state, it.available, it.session, dict(it.metadata)) for it in page
        ]
