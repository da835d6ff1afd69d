"""Runs the sends of writes to followers. The Rust client decides about each of them."""

from __future__ import annotations

import logging
import math
import time
from collections.abc import Callable
from functools import partial

from folkmoot import _native
from folkmoot._connections import Connection
from folkmoot._values import Follower, OwnedPartition

from ._base import Stream
from ._style import Senders, check_sent
from ._tasks import Returned, check_work

_log = logging.getLogger("folkmoot")

_WARNING_EVERY = 10.0
"""The seconds between two warnings about one member. Each write repeats its failed sends."""

_Send = Callable[[Follower], Returned]
_Abandon = Callable[[], object]


class Replicator:
    """The sends of one owner."""

    def __init__(self, connection: Connection, threads: int) -> None:
        self._connection = connection
        self._senders = Senders(threads)
        self._warned: dict[str, float] = {}

    async def run(
        self, owner: _native.Owner, partition: OwnedPartition, send: _Send, patience: float
    ) -> None:
        """Runs the sends of one write, until the stream reports its success or raises its error."""
        check_work(send)
        running: dict[_native.Sending, _Abandon] = {}
        native = owner.replicate(partition.id, partition.token, patience)
        steps: Stream[_native._WriteStep] = Stream(self._connection, native, lambda it: it)
        try:
            while True:
                name, request = await steps.next()
                if name == "done":
                    return
                for ended in [it for it in running if not it.is_awaited()]:
                    running.pop(ended)()
                if request and request[1].is_awaited():
                    follower, sending = request
                    running[sending] = self._start(send, Follower(*follower), sending)
        finally:
            steps.close()
            for abandon in running.values():
                abandon()

    def _start(self, send: _Send, follower: Follower, sending: _native.Sending) -> _Abandon:
        try:
            return self._senders.start(follower, partial(self._send, send, follower), sending)
        except RuntimeError as error:
            # There is no thread for it. The follower is then withdrawn, like any that fails.
            self._warn(follower, error)
            sending.finish(False)
            return lambda: None

    async def _send(self, send: _Send, follower: Follower) -> bool:
        try:
            check_sent(await send(follower))
        except Exception as error:
            self._warn(follower, error)
            return False
        return True

    def _warn(self, follower: Follower, error: Exception) -> None:
        now = time.monotonic()
        if now - self._warned.get(follower.member, -math.inf) >= _WARNING_EVERY:
            self._warned[follower.member] = now
            _log.warning("a write to the follower %s has failed", follower.member, exc_info=error)
