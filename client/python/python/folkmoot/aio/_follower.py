"""Keeps a local copy up to date, across errors, sessions and `fork`."""

from __future__ import annotations

import logging
import os
import weakref
from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from folkmoot import _connections
from folkmoot._retry import Pauses, is_curable
from folkmoot._values import checked
from folkmoot.errors import Forked, NotHeld, WaitEnded

from ._service import connect_unless
from ._session import Session
from ._tasks import Event, Returned, is_set_within, respawn, spawn

if TYPE_CHECKING:
    from ._client import Client

_log = logging.getLogger("folkmoot")

_CLOSE_PATIENCE = 1.0

_followers: weakref.WeakSet[Follower] = weakref.WeakSet()


class Follower:
    """Repeats `follow` in the background, which reads the copy and updates it until `closed`."""

    def __init__(
        self, what: str, follow: Callable[[Session], Returned], at_fork: Callable[[], None]
    ) -> None:
        self._what = what
        self._follow = follow
        self._at_fork = at_fork
        self._has_worked = False
        self._error: Exception | None = None
        self._dormant: dict[int, bool] = {}
        self._changed, self.closed, self._ended = Event(), Event(), Event()

    async def start(
        self, settings: dict[str, Any], client: Client | None, timeout: float | None
    ) -> None:
        """Waits for the first state."""
        self._settings, self._client = settings, client
        _followers.add(self)
        if client:
            client._followers.add(self)
        try:
            spawn(self._run)
            await self.changed(timeout)
        except BaseException:
            self.stop()
            raise

    def updated(self) -> None:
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
        if self._dormant.pop(os.getpid(), False):
            self._ended.set()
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
        self._changed, self.closed, self._ended = Event(), Event(), Event()
        self._dormant = {os.getpid(): True}
        self._at_fork()
        if was_closed:
            self.stop()

    def resume(self) -> None:
        """Starts again, at the first use after `fork`. Only one thread wins the `pop`."""
        if self._dormant and self._dormant.pop(os.getpid(), False):
            try:
                respawn(self._run, self._changed)
            except RuntimeError as error:
                self._dormant[os.getpid()] = True
                raise Forked(f"{self._what} cannot start again after fork: {error}") from error

    async def _run(self) -> None:
        process = os.getpid()
        try:
            await self._repeat(process)
        except Exception as error:
            self._error = error
        finally:
            # Unlike a thread, a greenlet continues in the child of a fork.
            if process == os.getpid():
                self.stop()
                self._ended.set()

    async def _repeat(self, process: int) -> None:
        pauses, client = Pauses(), self._client
        while not await is_set_within(self.closed, pauses.next()) and process == os.getpid():
            shared = None
            try:
                if client:
                    shared = await client.session()
                    await self._follow(shared)
                else:
                    async with await connect_unless(self.closed, self._settings) as own:
                        await self._follow(own)
            except Exception as error:
                if self.closed.is_set() or _connections.exiting:
                    return
                if not self._has_worked and not is_curable(error, has_worked=False):
                    raise
                _log.warning("%s gets no updates: trying again: %r", self._what, error)
                pauses.failed(error)
            # A new connection can help, but others hold grants in the shared session.
            client = None if shared and not shared._has_ended() else self._client


def _after_fork() -> None:
    for follower in _followers:
        follower.forked()


os.register_at_fork(after_in_child=_after_fork)
