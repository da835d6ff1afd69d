"""Discoveries and routers that outlive sessions."""

from __future__ import annotations

import json
from contextlib import suppress
from functools import cached_property
from typing import Any, TypeVar

from folkmoot import _native
from folkmoot._retry import now
from folkmoot._values import MemberInfo, Route
from folkmoot.errors import NotHeld, WaitEnded

from ._base import CHECK_EVERY, Stream
from ._follower import Follower
from ._groups import Discovery, Router
from ._session import Session

_T = TypeVar("_T")


class _Frozen:
    """The state of a native copy, for a child of `fork`, which cannot read that copy."""

    def __init__(self, document: str, age: float) -> None:
        self._document = document
        self._current_at = now() - age

    def age(self) -> float:
        return now() - self._current_at

    def members(self) -> str:
        return self._document

    def routes(self) -> str:
        return self._document

    def route(self, key: bytes) -> str:
        hashed = _native.key_hash(key)

        def contains(partition: dict[str, Any]) -> bool:
            if hashes := partition.get("range"):
                return bool(hashes["first"] <= hashed <= hashes["last"])
            return bool(partition["name"].encode() == key)

        return json.dumps(next((it for it in self._routes if contains(it["key"])), None))

    @cached_property
    def _routes(self) -> Any:
        return json.loads(self._document)


class _Lasting(Stream[_T]):
    """Reads the copy of the latest session that had one."""

    def __init__(self, what: str, group: str) -> None:
        self._group = group
        self._follower = Follower(f"the {what} of {group}", self)
        self._outdated_at: float | None = None
        self._is_new = True
        self._latest: Any = None
        self._frozen: _Frozen | None = None

    def _open(self, group: _native.Group) -> _native.Operation[Any]:
        raise NotImplementedError

    def _read(self) -> _T:
        raise NotImplementedError

    def _document(self) -> str:
        raise NotImplementedError

    def _before_fork(self) -> None:
        if self._latest:
            self._frozen = _Frozen(self._document(), self._age())

    def _forked(self) -> None:
        self._latest = self._frozen or self._latest
        self._outdate()

    def _current(self) -> Any:
        self._follower.resume()
        return self._latest

    def _outdate(self) -> None:
        self._outdated_at = self._outdated_at or now()

    async def _follow(self, session: Session) -> None:
        copy, native = await session._wait(self._open(session._native.group(self._group)))
        self._latest = copy
        self._outdated_at = None
        async with Stream(session._connection, native, bool) as changes:
            while not self._follower.closed.is_set():
                with suppress(WaitEnded):
                    await changes.next(CHECK_EVERY)
                    self._follower.updated(session)

    async def _next(self, timeout: float | None) -> list[_T]:
        if not self._is_new or self._follower.closed.is_set():
            try:
                await self._follower.changed(timeout)
            except NotHeld:
                return []
        self._is_new = False
        return [self._read()]

    def age(self) -> float:
        """Returns how many seconds old the copy may be: 0 while an active session updates it."""
        self._follower.resume()
        return self._age()

    def _age(self) -> float:
        age: float = self._latest.age()
        return max(age, now() - since) if (since := self._outdated_at) else age

    def close(self) -> None:
        """Ends the updates, and any loop over them."""
        self._follower.stop()


class LastingDiscovery(_Lasting[list[MemberInfo]], Discovery):
    def _open(self, group: _native.Group) -> _native.Operation[Any]:
        return group.discover()

    def _read(self) -> list[MemberInfo]:
        return self.members()

    def _document(self) -> str:
        return str(self._latest.members())


class LastingRouter(_Lasting[list[Route]], Router):
    def _open(self, group: _native.Group) -> _native.Operation[Any]:
        return group.router()

    def _read(self) -> list[Route]:
        return self.routes()

    def _document(self) -> str:
        return str(self._latest.routes())
