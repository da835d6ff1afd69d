"""Waits, context managers and streams."""

from __future__ import annotations

import math
import sys
import time
from collections.abc import Callable
from contextlib import suppress
from types import TracebackType
from typing import Any, Generic, TypeVar

from folkmoot import _native
from folkmoot._connections import Connection
from folkmoot._values import checked
from folkmoot.errors import FolkmootError, NotHeld, OutcomeUnknown, Stopped, WaitEnded

from ._style import CANCELLATIONS, until_done
from ._tasks import Answer

_T = TypeVar("_T")
_S = TypeVar("_S", bound="Scoped")
_I = TypeVar("_I", bound="Stream[Any]")

CHECK_EVERY = 0.1
# The clean-up after a stop can still get what is free, such as a lock.
_CLEAN_UP = 1.0


def stop_of(connection: Connection, *, at_once: bool) -> Callable[[], bool] | None:
    """Returns the condition on which a service ends a wait for other clients that begins now.

    Unless `at_once`, it has a session timeout to end by itself, which the work is prepared for.
    """
    if not (is_stopped := connection.is_stopped):
        return None
    grace = (_CLEAN_UP if is_stopped() else 0) if at_once else connection.native.timeout()
    deadline = math.inf

    def is_over() -> bool:
        nonlocal deadline
        if is_stopped():
            deadline = min(deadline, time.monotonic() + grace)
        return time.monotonic() >= deadline

    return is_over


async def unless_stopped(
    ends_within: Callable[[float | None], Answer],
    timeout: float | None,
    stop: Callable[[], bool] | None,
) -> bool:
    """Returns `ends_within(timeout)`, or raises `Stopped`."""
    if not stop:
        return await ends_within(timeout)
    deadline = math.inf if timeout is None else time.monotonic() + timeout
    while not await ends_within(max(0, min(deadline - time.monotonic(), CHECK_EVERY))):
        if time.monotonic() >= deadline:
            return False
        if stop():
            raise Stopped("the work must stop")
    return True


async def wait(
    connection: Connection | None,
    operation: _native.Operation[_T],
    timeout: float | None = None,
    stop: Callable[[], bool] | None = None,
) -> _T:
    """Returns the result of an operation.

    The result stays in Rust until the last step. So after an interrupt, a cancellation or the
    timeout, Rust drops it, which gives back whatever it was granted.
    """
    waiting = connection.waiting if connection else set()
    hurried = connection if connection and connection.is_service and is_interrupted() else None
    if hurried:
        hurried.native.begin_shutdown(False)
    try:
        waiting.add(operation)
        if connection and connection.abandoned:
            operation.close()
        limit = None if timeout is None else checked(timeout)
        if not await unless_stopped(lambda left: until_done(operation, left), limit, stop):
            raise WaitEnded(f"still waiting after {timeout} s")
        return operation.take()
    except NotHeld:
        if connection and connection.abandoned:
            raise OutcomeUnknown("the session was closed while no server answered") from None
        raise
    finally:
        operation.close()
        waiting.discard(operation)
        # The work can survive a cancellation, such as that of `asyncio.timeout`.
        if hurried:
            hurried.native.withdraw_shutdown()


def is_interrupted() -> bool:
    """Returns whether the caller cleans up after an interrupt or a cancellation."""
    return isinstance(sys.exc_info()[1], (KeyboardInterrupt, SystemExit, *CANCELLATIONS))


class Scoped:
    """An object that ends with its `with` block."""

    async def _end(self, failed: bool) -> None:
        """Ends it, and waits for the cluster."""
        await self._abandon()

    async def _abandon(self) -> None:
        """Ends it after an interrupt or a cancellation, which must not wait for long."""
        raise NotImplementedError

    async def __aenter__(self: _S) -> _S:
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        if error is None:
            await self._end(False)
            return
        # The block's exception matters more.
        with suppress(FolkmootError):
            if isinstance(error, Exception):
                await self._end(True)
            else:
                await self._abandon()


class Stream(Scoped, Generic[_T]):
    """An iterator that waits for each item. A cancelled or interrupted wait loses none."""

    _is_closed = False

    def __init__(
        self, connection: Connection, native: _native.Stream[Any], convert: Callable[[Any], _T]
    ) -> None:
        self._connection = connection
        self._native = native
        self._convert = convert

    def _pop(self) -> list[Any] | None:
        return self._native.pop()

    async def _next(self, timeout: float | None) -> list[_T]:
        while (items := self._pop()) == []:
            stop = stop_of(self._connection, at_once=timeout is None)
            await wait(self._connection, self._native.ready(), timeout, stop)
        return [self._convert(item) for item in items or []]

    async def next(self, timeout: float | None = None) -> _T:
        """Returns the next item. Raises `WaitEnded` after `timeout` seconds without one."""
        for item in await self._next(timeout):
            return item
        raise NotHeld("the stream has ended")

    def close(self) -> None:
        """Ends the stream, and with it any loop over it. Any thread can call this."""
        self._is_closed = True
        self._native.close()

    def __aiter__(self: _I) -> _I:
        return self

    async def __anext__(self) -> _T:
        for item in await self._next(None):
            return item
        raise StopAsyncIteration

    async def _abandon(self) -> None:
        self.close()
