"""Grants, and the recipes that give them: locks, semaphores and elections."""

from __future__ import annotations

import json
import warnings
from collections.abc import Mapping
from types import TracebackType
from typing import TYPE_CHECKING, Any, Generic, TypeVar, cast

from folkmoot import _native
from folkmoot._values import Guard, Leader, to_json
from folkmoot.errors import (
    GrantLost,
    Held,
    NotHeld,
    OutcomeUnknown,
    SessionEnded,
    Stopped,
    Unanswered,
    WaitEnded,
)

from ._base import Scoped, Stream
from ._style import caller, opens, runs_beside

if TYPE_CHECKING:
    from ._session import Session

_H = TypeVar("_H", bound=Scoped)


def name_at(mount: str, name: str) -> str:
    """Returns a recipe's name. `/locks/a` must be the same lock here as on the command line."""
    name = name.removeprefix(mount.rstrip("/") + "/")
    if name.startswith("/"):
        raise ValueError(f"{name} is not below {mount}: pass a name, and any other path as `mount`")
    return name


class Grant(Scoped):
    """A lock, permits or anything else that a recipe has granted to the session.

    It lasts until it is released, its `with` block ends, or the session ends, even if no variable
    refers to it.
    """

    def __init__(self, session: Session, native: _native.Grant) -> None:
        self._native = native
        self._holder = caller()
        self._has_block = False
        self._waits: set[_native.Operation[bool]] = set()
        self.guard = Guard(*native.guard())
        """The guard for writes, which holds while this grant lasts."""
        self.session = session.guarded_by(self.guard)
        """A handle of the session whose writes take effect only while this grant lasts."""

    @property
    def token(self) -> int:
        """The fencing token, for other systems. It is higher than those of earlier holders."""
        return self.guard.token

    @property
    def reply(self) -> Any:
        """The recipe's whole reply, parsed from JSON."""
        return json.loads(self._native.reply())

    def is_safe(self) -> bool:
        """Returns whether the work can continue: the grant is not in jeopardy, lost or released.

        This reads the clock, and sends nothing.
        """
        return self._native.is_safe() and not self.session._connection.closing

    def time_until_jeopardy(self) -> float:
        """Returns the seconds for which the grant is safe without another heartbeat."""
        return self._native.time_until(False) if self.is_safe() else 0

    def time_until_lost(self) -> float:
        """Returns the seconds after which another session may have the grant."""
        return self._native.time_until(True)

    async def wait_jeopardy(self, timeout: float | None = None) -> bool:
        """Waits until the grant is not safe. Returns false if it still is after `timeout`."""
        return await self._wait(False, timeout)

    async def wait_lost(self, timeout: float | None = None) -> bool:
        """Waits until another session may have the grant, or this one is being closed.

        Returns false after `timeout`.
        """
        return await self._wait(True, timeout)

    async def _wait(self, lost: bool, timeout: float | None) -> bool:
        connection = self.session._connection
        self._waits.add(waiting := self._native.wait(lost))
        try:
            return connection.closing or await self.session._wait_for_others(
                waiting, timeout, endless=timeout is None
            )
        except Stopped:
            return True
        except (WaitEnded, NotHeld):
            return connection.closing or self._native.time_until(lost) == 0
        finally:
            self._waits.discard(waiting)

    def _warn(self) -> None:
        """Wakes the holder, because the session is being closed."""
        for waiting in self._waits.copy():
            waiting.close()

    def _is_in_use(self, hurried: bool) -> bool:
        """Returns whether another thread or task may work under the grant.

        Without a block, a program can have passed it on. But an interrupt can come at any time.
        """
        has_holder = (self._has_block or hurried) and runs_beside(self._holder)
        return has_holder and self.time_until_lost() > 0

    async def __aenter__(self) -> Grant:
        self._holder, self._has_block = caller(), True
        return self

    async def release(self, outcome: object = ...) -> None:
        """Releases the grant. A second call does nothing, nor does the end of its `with` block.

        The recipe gets `outcome` as JSON, if it is given. If it cannot be sent, or the recipe
        rejects it, the grant is released without it, and that error is raised.

        Raises `GrantLost` if it had ended before. After any other error or a cancellation, the
        release continues in the background.
        """
        connection, release = self.session._connection, object()
        try:
            connection.releasing[release] = caller()
            await self._release(outcome)
        finally:
            connection.releasing.pop(release, None)

    async def _release(self, outcome: object = ...) -> None:
        try:
            if outcome is ...:
                releasing = self._native.release()
            else:
                releasing = self._native.release_with(await self._encode(outcome))
        except NotHeld:
            return
        self.session._connection.held.discard(self)
        try:
            await self.session._wait(releasing)
        except SessionEnded as error:
            raise GrantLost(f"{self.guard.path} was lost, because {error}") from error

    async def _encode(self, outcome: object) -> bytes:
        try:
            return to_json(outcome).encode()
        except (TypeError, ValueError):
            await self._release()
            raise

    async def _end(self, failed: bool) -> None:
        await self.release()

    async def _abandon(self) -> None:
        self._native.close()
        self.session._connection.held.discard(self)

    def __repr__(self) -> str:
        return f"<Grant {self.guard.path} token={self.token}>"


class Entered(Generic[_H]):
    """A recipe whose `with` block holds something. Threads and tasks can share the recipe."""

    def __init__(self) -> None:
        self._blocks: list[tuple[object, _H]] = []

    async def _begin(self) -> _H:
        raise NotImplementedError

    async def __aenter__(self) -> _H:
        held = await self._begin()
        try:
            self._blocks.append((caller(), held))
        except BaseException:
            await held._abandon()
            raise
        return held

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        blocks = self._blocks.copy()
        own = [block for block in blocks if block[0] is caller()]
        # An exit stack or a fixture can end a block in another task.
        if not own and len(blocks) != 1:
            raise RuntimeError("the block began in another thread or task: use `acquire` for that")
        block = (own or blocks)[-1]
        self._blocks.remove(block)
        await block[1].__aexit__(kind, error, traceback)


class GrantRequest(Entered[Grant]):
    """A request for what a plugin grants. A `with` block waits for the grant, and holds it.

    If a wait is interrupted or cancelled, whatever was granted in the meantime is released.
    """

    def __init__(
        self,
        session: Session,
        mount: str,
        arguments: Mapping[str, object],
        operation: str = "acquire",
    ) -> None:
        super().__init__()
        self._session = session
        self._mount = mount
        self._arguments = to_json(dict(arguments))
        self._operation = operation

    def _ask(self, timeout: float | None) -> _native.Operation[_native.Grant | None]:
        recipes = self._session._native.recipes(self._mount)
        if self._operation == "acquire":
            return recipes.acquire(self._arguments, timeout)
        return recipes.hold(self._operation, self._arguments.encode(), timeout)

    def _grant(self, native: _native.Grant) -> Grant:
        return Grant(self._session, native)

    async def _acquire(self, timeout: float | None) -> Grant | None:
        asking = self._ask(timeout)
        try:
            native = await self._session._wait_for_others(asking, endless=timeout is None)
        except OutcomeUnknown as error:
            # A late grant is released, so the caller can ask again.
            error.retryable = self._session._has_timed_out(error, timeout)
            raise
        if native is None:
            return None
        try:
            grant = self._grant(native)
            self._session._connection.held.add(grant)
            if self._session._connection.closing:
                raise SessionEnded("the session is being closed")
        except BaseException:
            native.close()
            raise
        return grant

    @opens
    async def acquire(self, timeout: float | None = None) -> Grant:
        """Waits for the grant, in the order of the requests. Raises `Held` after `timeout`.

        If no server has answered by then, that is the subclass `Unanswered`.
        """
        if timeout is True:
            text = "`acquire(True)` waits for one second: pass no timeout to wait without a limit"
            warnings.warn(text, FutureWarning, stacklevel=2)
        try:
            grant = await self._acquire(timeout)
        except OutcomeUnknown as error:
            if not timeout or not error.retryable:
                raise
            raise Unanswered(f"no server has answered in time for {self._mount}") from error
        if grant is None:
            raise Held(f"{self._mount} has not granted {self._arguments} within {timeout} s")
        return grant

    async def try_acquire(self, timeout: float = 0) -> Grant | None:
        """Returns the grant, or `None` if it is not available within `timeout` seconds.

        If no server answers, this raises `OutcomeUnknown` a second after `timeout`. With 0, it
        waits for the answer like any request. A late grant is released.
        """
        return await self._acquire(timeout)

    async def _begin(self) -> Grant:
        grant = await self.acquire()
        grant._has_block = True
        return grant


class Lock(GrantRequest):
    """A lock with one holder, or with several that share it.

    The threads and tasks of a session exclude each other too. The lock is not reentrant.
    """

    def __init__(self, session: Session, mount: str, name: str, shared: bool) -> None:
        self._name = name_at(mount, name)
        self._shared = shared
        super().__init__(session, mount, {"name": self._name, "shared": shared})

    def _ask(self, timeout: float | None) -> _native.Operation[_native.Grant | None]:
        if self._shared:
            return super()._ask(timeout)
        return self._session._native.recipes(self._mount).lock(self._name, timeout)


class Semaphore(GrantRequest):
    """Some of a semaphore's permits. The configuration of the mount sets their total."""


class Leadership(Grant):
    """The grant of an election's leader."""

    def __init__(self, session: Session, native: _native.Grant, mount: str) -> None:
        super().__init__(session, native)
        self._unguarded = session
        self._mount = mount

    async def proclaim(self, data: str) -> None:
        """Changes the data that observers see, as `Election.proclaim` does."""
        await _proclaim(self._unguarded, self._mount, self, data)


async def _proclaim(session: Session, mount: str, grant: Grant, data: str) -> None:
    argument = {"token": grant.token, "guard": grant.reply["guard"], "data": data}
    await session.call(mount, "proclaim", argument)


class _Campaign(GrantRequest):
    def _grant(self, native: _native.Grant) -> Grant:
        return Leadership(self._session, native, self._mount)


class Election:
    """An election with one leader at a time."""

    def __init__(self, session: Session, mount: str, name: str) -> None:
        self._session = session
        self._mount = mount
        self._name = name_at(mount, name)

    @opens
    async def campaign(
        self, id: str, data: str = "", *, priority: int = 0, timeout: float | None = None
    ) -> Leadership:
        """Waits until this candidate leads, which lasts until it releases the grant.

        Observers see `id` and `data`. Of the waiting candidates, the first one with the highest
        priority leads next. Raises `Held` after `timeout` seconds.
        """
        arguments = {"name": self._name, "id": id, "data": data, "priority": priority}
        request = _Campaign(self._session, self._mount, arguments)
        return cast(Leadership, await request.acquire(timeout))

    async def proclaim(self, grant: Grant, data: str) -> None:
        """Changes the leader's data, and keeps its token. Raises `Rejected` after its end."""
        await _proclaim(self._session, self._mount, grant, data)

    @opens
    async def observe(self) -> Stream[Leader | None]:
        """Returns a stream of the current leader and each later one. `None` means nobody leads."""
        session = self._session
        native = await session._wait(session._native.recipes(self._mount).leaders(self._name))
        return Stream(session._connection, native, lambda leader: leader and Leader(*leader))

    async def leader(self) -> Leader | None:
        """Returns the current leader, or `None`."""
        async with self.observe() as leaders:
            return await leaders.next()
