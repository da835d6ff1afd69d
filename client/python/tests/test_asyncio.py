"""Cancellations, timeouts and event loops."""

import asyncio
import os

import pytest

import folkmoot
from folkmoot import Session, aio
from folkmoot.testing import Server
from support import PATIENCE, eventually, paused, until, waiters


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


def test_an_item_that_arrives_before_the_cancellation_keeps_its_attempt(
    other: Session, name: str
) -> None:
    async def main() -> None:
        async with aio.connect() as session:
            waiting = asyncio.create_task(session.queue(name).take())
            await eventually(lambda: session._connection.waiting)
            other.queue(name).put("item")
            (operation,) = session._connection.waiting
            until(operation.is_done)
            waiting.cancel()
            await asyncio.wait([waiting])
            first = await session.queue(name).take(PATIENCE, ack_timeout=0.05)
            # The mount's own timeout is longer.
            second = await session.queue(name).take(20)
            assert (first.attempt, second.attempt) == (1, 2)

    asyncio.run(main())


def test_timeouts_hold_during_an_outage(
    session: Session, folkmoot_server: Server, name: str
) -> None:
    async def main() -> None:
        async with aio.connect(request_timeout=None, session_timeout=300) as session:
            with paused(folkmoot_server):
                patient = asyncio.gather(
                    session.lock(f"{name}-free").try_acquire(),
                    session.queue(name).try_take(),
                    session.latch(name).wait(0),
                )
                ends = await asyncio.gather(
                    session.lock(name).acquire(0.1),
                    session.grant("/barriers", operation="enter").acquire(0.1),
                    session.queue(name).take(0.1),
                    session.call("/counter", "read", timeout=0.1),
                    session.latch(name).wait(0.1),
                    return_exceptions=True,
                )
            codes = [getattr(end, "code", end) for end in ends]
            assert codes == ["held", "held", "wait-ended", "outcome-unknown", False]
            assert [bool(end) for end in await patient] == [True, False, True]
            await session.lock(name).acquire(PATIENCE)

    asyncio.run(main())


@pytest.mark.parametrize("wait", ["wait_jeopardy", "wait_lost"])
def test_close_waits_for_the_block_of_another_task(other: Session, name: str, wait: str) -> None:
    async def main() -> None:
        async def work() -> None:
            async with session.lock(name) as grant:
                locked.set()
                assert await getattr(grant, wait)() and not grant.is_safe()
                await grant.session.create(f"/{name}")

        locked = asyncio.Event()
        async with aio.connect() as session:
            working = asyncio.create_task(work())
            await locked.wait()
        await working
        assert other.exists(f"/{name}") and other.lock(name).try_acquire()

    asyncio.run(main())
