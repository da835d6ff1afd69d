"""Keeps a local copy up to date, across errors, sessions, event loops and `fork`."""

from __future__ import annotations

import os
import weakref
from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING, Any, Protocol

from folkmoot import _connections, _watchdog
from folkmoot._retry import Pauses, is_curable
from folkmoot._values import SessionState, checked
from folkmoot.errors import Forked, NotHeld, WaitEnded

from ._base import is_interrupted
from ._service import connect_unless
from ._session import Session
from ._style import CANCELLATIONS
from ._tasks import Flag, Job, Spawned, has_halted, is_set_within, move_to_thread, respawn, spawn

if TYPE_CHECKING:
    from ._client import Client

_CLOSE_PATIENCE = 1.0
# A loop that rests for so long runs only now and then, as for each task of a worker.
_REST_TICKS = round(1 / _watchdog.TICK)

_followers: weakref.WeakSet[Follower] = weakref.WeakSet()
_open: set[Follower] = set()


class Copy(Protocol):
    """A cache, a discovery or a router."""

    async def _follow(self, session: Session) -> None:
        """Reads the copy, and updates it until its follower is `closed`."""

    def _outdate(self) -> None:
        """Records that the updates have ended."""

    def _age(self) -> float: ...

    def _before_fork(self) -> None: ...

    def _forked(self) -> None: ...


class Follower:
    """Repeats a copy's `_follow` in the background, until `closed`."""

    def __init__(self, what: str, copy: Copy) -> None:
        self._what = what
        self._copy = copy
        self._staleness = _watchdog.Staleness(what)
        self._has_worked = False
        self._error: Exception | None = None
        self._session: Session | None = None
        self._dormant: dict[int, bool] = {}
        self._jobs: list[Job] = []
        """The present job, if it can halt with its event loop."""
        self._halted_ticks = 0
        self._turn = object()
        """The token of the present run. A former one can continue, but must change nothing."""
        self._changed, self.closed, self._ended = Flag(), Flag(), Flag()

    async def start(
        self, settings: dict[str, Any], client: Client | None, timeout: float | None
    ) -> None:
        """Waits for the first state."""
        self._settings, self._client = settings, client
        _followers.add(self)
        _open.add(self)
        if client:
            client._followers.add(self)
        try:
            self._jobs = [spawn(self._next_run())]
            await self.changed(timeout)
        except BaseException:
            self.stop()
            raise

    def updated(self, session: Session) -> None:
        self._session = session
        self._has_worked = True
        self._changed.set()

    async def changed(self, timeout: float | None) -> None:
        self.resume()
        if not await is_set_within(self._changed, None if timeout is None else checked(timeout)):
            raise WaitEnded(f"{self._what} has no update after {timeout} s")
        self._changed.clear()
        if self.closed.is_set():
            self._changed.set()
            raise self._error or NotHeld(f"{self._what} was closed")

    def stop(self) -> None:
        if self._dormant.pop(os.getpid(), False) or self._is_halted():
            self._ended.set()
        _open.discard(self)
        if self._client:
            self._client._followers.discard(self)
        self.closed.set()
        self._changed.set()

    async def close(self) -> None:
        self.stop()
        await is_set_within(self._ended, _CLOSE_PATIENCE)

    def forked(self) -> None:
        """Replaces what the parent's threads can have locked. Most children never use the copy."""
        was_closed = self.closed.is_set()
        self._changed, self.closed, self._ended = Flag(), Flag(), Flag()
        self._dormant = {os.getpid(): True}
        self._jobs, self._session, self._turn = [], None, object()
        self._staleness = _watchdog.Staleness(self._what)
        self._copy._forked()
        if was_closed:
            self.stop()

    def resume(self) -> None:
        """Starts again, at the first use after `fork` or after the end of the event loop."""
        # Only one thread wins the `pop`.
        if self._dormant and self._dormant.pop(os.getpid(), False):
            try:
                job = respawn(self._next_run(), self._changed)
            except RuntimeError as error:
                self._dormant[os.getpid()] = True
                raise Forked(f"{self._what} cannot start again after fork: {error}") from error
            self._jobs = [job] if job else []
        elif self._jobs and (self._has_rested() or self._is_halted()) and not self.closed.is_set():
            self._leave_loop()

    def _is_halted(self) -> bool:
        return any(map(has_halted, self._jobs))

    def _has_rested(self) -> bool:
        return self._halted_ticks >= _REST_TICKS

    def _leave_loop(self) -> None:
        try:
            job = self._jobs.pop()
        except IndexError:
            # Another thread was faster.
            return
        self._copy._outdate()
        self._staleness.report("its event loop has stopped: continuing in a thread")
        move_to_thread(job, self._next_run())

    def _next_run(self) -> Callable[[], Spawned]:
        self._turn = object()
        self._halted_ticks = 0
        _watchdog.add(partial(self._check, self._turn))
        return partial(self._run, self._turn)

    def _check(self, turn: object) -> bool:
        """Reports outages that cause no error: a watch waits while its session may live."""
        if turn is not self._turn or self.closed.is_set():
            return False
        # A halted copy is reported at its next use, because there may be none.
        if self._is_halted() or self._has_rested():
            self._halted_ticks += 1
            return True
        self._halted_ticks = 0
        if session := self._session:
            is_active = session.state is SessionState.ACTIVE
            self._staleness.update(not is_active or self._copy._age() > 0)
        return True

    async def _run(self, turn: object) -> None:
        try:
            await self._repeat(turn)
        except Exception as error:
            self._error = error
        except CANCELLATIONS:
            # The loop is ending. The next use of the copy starts it again.
            if self._has_worked and not self.closed.is_set():
                turn = None
            raise
        finally:
            # Unlike a thread, a greenlet continues in the child of a fork.
            if turn is self._turn:
                self.stop()
                self._ended.set()

    async def _repeat(self, turn: object) -> None:
        pauses, client = Pauses(), self._client
        while not await is_set_within(self.closed, pauses.next()) and turn is self._turn:
            shared = None
            try:
                if client:
                    shared = await client.session()
                    await self._follow(shared, turn)
                else:
                    await self._follow_with_own_session(turn)
            except Exception as error:
                if self.closed.is_set() or _connections.exiting or turn is not self._turn:
                    return
                if not self._has_worked and not is_curable(error, has_worked=False):
                    raise
                self._staleness.failed(error)
                pauses.failed(error)
            # A new connection can help, but others hold grants in the shared session.
            client = None if shared and not shared._has_ended() else self._client

    async def _follow_with_own_session(self, turn: object) -> None:
        async with await connect_unless(self.closed.is_set, self._settings) as own:
            try:
                await self._follow(own, turn)
            finally:
                if self.closed.is_set() or is_interrupted():
                    own._connection.begin_shutdown(is_close=True)

    async def _follow(self, session: Session, turn: object) -> None:
        try:
            await self._copy._follow(session)
        finally:
            if turn is self._turn:
                self._session = None
                self._copy._outdate()


def _before_fork() -> None:
    for follower in _open.copy():
        follower._copy._before_fork()


def _after_fork() -> None:
    for follower in _followers:
        follower.forked()


os.register_at_fork(before=_before_fork, after_in_child=_after_fork)
