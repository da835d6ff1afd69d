"""Cancellations, timeouts and event loops."""

import asyncio
import os

import pytest

import folkmoot
from folkmoot import Session, aio
from support import PATIENCE, eventually, until, waiters


def test_a_cancelled_wait_leaves_the_queue(other: Session, name: str) -> None:
    async def main() -> None:
        async with aio.connect() as session:
            with other.lock(name):
                waiting = asyncio.create_task(session.lock(name).acquire())
                await eventually(lambda: waiters(other, name))
                waiting.cancel()
                await eventually(lambda: not waiters(other, name))
                with pytest.raises(asyncio.TimeoutError):
                    await asyncio.wait_for(session.lock(name).acquire(), 0.05)
            other.lock(name).acquire(PATIENCE).release()
            await session.lock(name).acquire(PATIENCE)

    asyncio.run(main())


@pytest.mark.parametrize("recipe", ["lock", "semaphore"])
def test_a_grant_that_arrives_before_the_cancellation_is_released(
    other: Session, name: str, recipe: str
) -> None:
    async def main() -> None:
        async with aio.connect() as session:
            first = getattr(other, recipe)(name).acquire()
            waiting = asyncio.create_task(getattr(session, recipe)(name).acquire())
            await eventually(lambda: waiters(other, name, f"/{recipe}s"))
            # The loop does not run from here to the cancellation.
            first.release()
            (operation,) = session._connection.waiting
            until(operation.is_done)
            assert getattr(other, recipe)(name).try_acquire() is None
            waiting.cancel()
            # The exception keeps the frames of the wait, which must not keep the grant.
            with pytest.raises(asyncio.CancelledError) as cancelled:
                await waiting
            assert getattr(other, recipe)(name).try_acquire(PATIENCE), cancelled

    asyncio.run(main())


def test_cancellations_at_any_moment_leak_nothing(other: Session, name: str) -> None:
    async def main() -> None:
        async with aio.connect() as session:

            async def hold() -> None:
                async with session.lock(name), session.queue(name).take():
                    await asyncio.Event().wait()

            for delay in range(8):
                await session.queue(name).put(delay)
                holding = asyncio.create_task(hold())
                await asyncio.sleep(delay**2 / 2000)
                holding.cancel()
                await asyncio.wait([holding])
                with other.lock(name).acquire(PATIENCE), other.queue(name).take(PATIENCE) as taken:
                    assert taken.item == delay

    asyncio.run(main())


def test_a_cancelled_wait_loses_no_event(other: Session, name: str) -> None:
    async def main() -> None:
        async with aio.connect() as session, session.watch(f"/{name}") as watch:
            waiting = asyncio.create_task(watch.next())
            await eventually(lambda: session._connection.waiting)
            created = other.create(f"/{name}")
            (operation,) = session._connection.waiting
            until(operation.is_done)
            waiting.cancel()
            await asyncio.wait([waiting])
            assert (await watch.next(PATIENCE)).zxid == created.zxid

    asyncio.run(main())


def test_concurrent_writes_keep_their_order(session: Session, name: str) -> None:
    async def main() -> None:
        async with aio.connect() as session:
            path = (await session.create(f"/{name}")).path
            await asyncio.gather(*(session.set(path, "", version=n) for n in range(200)))
            with pytest.raises(folkmoot.BadVersion):
                await session.delete(path, version=199)

    asyncio.run(main())


def test_a_session_serves_many_loops_and_leaks_no_sockets(session: Session) -> None:
    shared = asyncio.run(aio.connect())
    before = len(os.listdir("/dev/fd"))
    for _ in range(20):
        assert asyncio.run(shared.exists("/"))
    assert len(os.listdir("/dev/fd")) < before + 10
    asyncio.run(shared.close())
