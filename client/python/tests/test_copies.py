"""Caches, discoveries and routers that get no updates."""

import asyncio

import pytest

import folkmoot
from folkmoot import Session, aio
from folkmoot.testing import Server
from support import Child, paused, until


def test_each_copy_warns_once_for_each_outage(
    session: Session, folkmoot_server: Server, name: str, caplog: pytest.LogCaptureFixture
) -> None:
    def count(words: str) -> int:
        return sum(f"{name} gets {words}" in it.getMessage() for it in caplog.records)

    caplog.set_level("INFO", "folkmoot")
    session.group(name).ensure_map(ranges=1)
    with folkmoot.Client(session_timeout=6, request_timeout=2) as client:
        copies = [client.cache(f"/{name}"), client.discover(name), client.router(name)]
        with paused(folkmoot_server):
            until(lambda: count("no updates") >= len(copies))
            until(lambda: all(copy.age() > 6 for copy in copies))
        until(lambda: count("updates again") == len(copies))
        assert count("no updates") == len(copies)
        with client.session().group(name).discover(), paused(folkmoot_server):
            until(lambda: count("no updates") == 2 * len(copies) + 1)


@pytest.mark.parametrize("keeps_loop", [False, True])
def test_a_copy_outlives_its_event_loop(session: Session, name: str, keeps_loop: bool) -> None:
    run = "asyncio.new_event_loop().run_until_complete" if keeps_loop else "asyncio.run"
    with Child(f"""
        import asyncio, folkmoot.aio, time
        run, client = {run}, folkmoot.aio.Client()
        async def start():
            return await folkmoot.aio.cache("/{name}"), await client.discover("{name}")
        async def is_current():
            return all([cache.get("/{name}"), group.members()])
        cache, group = run(start())
        while not (cache._follower._has_rested() and group._follower._has_rested()):
            time.sleep(0.01)
        print("started")
        input()
        while not run(is_current()):
            time.sleep(0.01)
        run(cache.close())
        run(client.close())
    """) as child:
        assert child.line() == "started"
        session.create(f"/{name}")
        with session.group(name).join("a"):
            child.proceed()
            code, errors = child.end()
        assert code == 0 and errors.count("its event loop has stopped") == 2, errors


def test_a_copy_in_a_thread_wakes_another_loop(session: Session, name: str) -> None:
    async def start() -> aio.Cache:
        return await aio.cache(f"/{name}")

    async def follow(cache: aio.Cache) -> None:
        async with cache:
            await cache.changed()
            session.create(f"/{name}")
            while not cache.get(f"/{name}"):
                await cache.changed()

    asyncio.run(follow(asyncio.run(start())))


def test_copies_serve_a_child_that_is_forked_during_an_outage(
    session: Session, folkmoot_server: Server, name: str
) -> None:
    session.group(name).ensure_map(ranges=4)
    session.group(name).join("a")
    with Child(f"""
        import time
        client = folkmoot.Client()
        group, router = client.discover("{name}"), client.router("{name}")
        partitions = lambda: [router.route(str(key)).partition for key in range(20)]
        before = partitions()
        print("started")
        input()
        if os.fork():
            sys.exit(os.waitstatus_to_exitcode(os.wait()[1]))
        assert len(group.members()) == 1 and partitions() == before and group.age() > 0
        print("served")
        while group.age() or router.age():
            time.sleep(0.01)
    """) as child:
        assert child.line() == "started"
        with paused(folkmoot_server):
            child.proceed()
            assert child.line() == "served"
        code, errors = child.end()
        assert code == 0, errors
