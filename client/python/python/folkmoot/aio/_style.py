"""How the asyncio API waits and runs callbacks. `_blocking/_style.py` is its counterpart."""

from __future__ import annotations

import asyncio
import functools
import inspect
import itertools
import weakref
from collections.abc import Callable, Coroutine, Generator
from contextlib import AbstractAsyncContextManager
from typing import Any, ParamSpec, TypeVar

from folkmoot import _native
from folkmoot._values import Follower

_P = ParamSpec("_P")
_C = TypeVar("_C", bound=AbstractAsyncContextManager[Any, None])

CANCELLATIONS = (asyncio.CancelledError,)
sleep = asyncio.sleep


class _Reader:
    """Wakes the tasks of one event loop when their operations have ended."""

    def __init__(self) -> None:
        self.completions = _native.Completions()
        self.futures: dict[int, asyncio.Future[None]] = {}

    def read(self) -> None:
        for key in self.completions.drain():
            if key in self.futures:
                _wake(self.futures[key])


def _wake(future: asyncio.Future[None]) -> None:
    if not future.done():
        future.set_result(None)


_keys = itertools.count()
# Only the loop keeps its reader, so that closing the loop closes the reader's socket.
_readers: weakref.WeakKeyDictionary[asyncio.AbstractEventLoop, weakref.ref[_Reader]]
_readers = weakref.WeakKeyDictionary()


async def until_done(operation: _native.Operation[Any], timeout: float | None) -> bool:
    """Waits, and leaves the result in the operation. Returns false if the timeout has passed."""
    loop = asyncio.get_running_loop()
    reader = _readers[loop]() if loop in _readers else None
    if reader is None:
        reader = _Reader()
        loop.add_reader(reader.completions.fileno(), reader.read)
        _readers[loop] = weakref.ref(reader)
    key, future = next(_keys), loop.create_future()
    operation.notify(reader.completions, key)
    reader.futures[key] = future
    timer = None if timeout is None else loop.call_later(timeout, _wake, future)
    try:
        await future
    finally:
        del reader.futures[key]
        if timer:
            timer.cancel()
    return operation.is_done()


class Opening(Coroutine[Any, Any, _C]):
    """A coroutine that you can either await or use in `async with`."""

    def __init__(self, coroutine: Coroutine[Any, Any, _C]) -> None:
        self._coroutine = coroutine

    def __await__(self) -> Generator[Any, None, _C]:
        return self._coroutine.__await__()

    def send(self, value: Any, /) -> Any:
        return self._coroutine.send(value)

    def throw(self, *error: Any) -> Any:
        return self._coroutine.throw(*error)

    def close(self) -> None:
        self._coroutine.close()

    async def __aenter__(self) -> _C:
        self._opened = await self._coroutine
        await self._opened.__aenter__()
        return self._opened

    async def __aexit__(self, *exception: Any) -> None:
        await self._opened.__aexit__(*exception)


def opens(method: Callable[_P, Coroutine[Any, Any, _C]]) -> Callable[_P, Opening[_C]]:
    """Marks a method that returns a context manager, so that `async with` needs no `await`."""

    @functools.wraps(method)
    def opening(*arguments: _P.args, **keywords: _P.kwargs) -> Opening[_C]:
        return Opening(method(*arguments, **keywords))

    return opening


def caller() -> object:
    return asyncio.current_task()


def runs_beside(other: object) -> bool:
    """Returns whether a former `caller` is another task, which has not ended."""
    return other is not caller() and isinstance(other, asyncio.Task) and not other.done()


def check_handler(handler: object) -> None:
    optional = (
        "replicas_at_start",
        "keep_following",
        "replica_dropped",
        "replica_split",
        "replica_merged",
    )
    present = (name for name in optional if callable(getattr(handler, name, None)))
    for name in ("prepare", "assigned", "revoked", "lost", *present):
        if not inspect.iscoroutinefunction(getattr(handler, name)):
            raise TypeError(f"the handler's `{name}` must be `async def`")


class Dispatcher:
    """A coroutine of this package that runs in a task of its own."""

    def __init__(self, work: Callable[[], Coroutine[Any, Any, None]]) -> None:
        self._work = work

    def start(self) -> None:
        self._task = asyncio.create_task(self._work(), name="folkmoot-partitions")

    async def join(self, timeout: float | None) -> bool:
        """Returns whether the coroutine has ended within the timeout."""
        if not self._task.done():
            await asyncio.wait([self._task], timeout=timeout)
        return self._task.done()


class Pool:
    """Runs each callback in a task. Unlike threads, tasks need no limit."""

    def __init__(self, threads: int) -> None:
        self._tasks: dict[int, asyncio.Task[bool]] = {}

    def start(
        self,
        name: str,
        partition: int,
        work: Callable[[], Coroutine[Any, Any, bool]],
        callback: _native.Callback,
    ) -> None:
        def finish(task: asyncio.Task[bool]) -> None:
            del self._tasks[partition]
            callback.finish(not task.cancelled() and not task.exception() and task.result())

        self._tasks[partition] = asyncio.create_task(work(), name="folkmoot-partitions")
        self._tasks[partition].add_done_callback(finish)

    def cancel(self, partition: int) -> None:
        if partition in self._tasks:
            self._tasks[partition].cancel()

    interrupt = cancel

    async def join(self) -> None:
        if self._tasks:
            await asyncio.wait(self._tasks.values())


def check_sent(result: object) -> None:
    """Refuses the result of a `send` that has left its work undone."""
    if inspect.iscoroutine(result):
        result.close()
        raise TypeError("`send` has returned a coroutine: await that inside `send`")


class Senders:
    """Runs each send to a follower in a task."""

    def __init__(self, threads: int) -> None:
        # The loop has only weak references to its tasks.
        self._tasks: set[asyncio.Task[bool]] = set()

    def start(
        self,
        follower: Follower,
        work: Callable[[], Coroutine[Any, Any, bool]],
        sending: _native.Sending,
    ) -> Callable[[], object]:
        """Returns a function that abandons the send, unless it has ended."""

        def finish(task: asyncio.Task[bool]) -> None:
            self._tasks.discard(task)
            sending.finish(not task.cancelled() and not task.exception() and task.result())

        task = asyncio.create_task(work(), name="folkmoot-send")
        self._tasks.add(task)
        task.add_done_callback(finish)
        return task.cancel
