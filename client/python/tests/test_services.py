"""Work and caches that outlive sessions."""

import asyncio
import re
import threading
import time
from pathlib import Path

import pytest

import folkmoot
from folkmoot import aio
from folkmoot._retry import Pauses, is_curable
from folkmoot.errors import _create
from folkmoot.testing import Server
from support import Child, paused, silent_endpoint, until


def expire(server: Server, session: int) -> None:
    server.run("session", "expire", str(session), "--now")


def test_the_service_of_the_manual_joins_again(
    session: folkmoot.Session, folkmoot_server: Server
) -> None:
    page = (Path(__file__).parents[3] / "docs/use/services.md").read_text()
    (code,) = re.findall(r"```python\n(.*?)```", page, re.DOTALL)

    def member() -> int | None:
        stat = session.exists("/folkmoot/groups/web/live/w1")
        return stat and stat.ephemeral_owner

    with Child(code) as child:
        assert child.line() == "red"
        until(member)
        first = member()
        expire(folkmoot_server, first)
        until(lambda: member() not in (None, first))
        child.process.terminate()
        assert child.end()[0] == 0
    assert member() is None


def test_only_curable_errors_repeat_the_work(session: folkmoot.Session, name: str) -> None:
    member = session.group(name).join("a", "a:1")
    sessions = []

    def work(own: folkmoot.Session, _: folkmoot.Stop) -> None:
        assert all(former.state == "closed" for former in sessions)
        sessions.append(own)
        if len(sessions) == 2:
            member.leave()
        own.group(name).join("a", "a:1")
        own.get(f"/{name}")

    with pytest.raises(folkmoot.NoNode):
        folkmoot.run(work)
    with pytest.raises(folkmoot.ConfigurationError):
        folkmoot.run(work, endpoints="no port")
    assert [former.state for former in sessions] == ["closed"] * 2


def test_each_row_of_the_table_of_errors_reaches_a_service() -> None:
    page = (Path(__file__).parents[3] / "docs/reference/errors.md").read_text()
    rows = re.findall(r"^\|`(.+?)`\|([a-z ]*)\|(\d+)", page, re.MULTILINE)
    assert ("former-leases", "later", "1") in rows
    for code, retry, exit_code in rows:
        error = _create("Refused", code, "why", exit_code == "4", retry == "later", [])
        assert error.code == getattr(folkmoot.codes, code.upper().replace("-", "_"))
        passes = bool(retry) and not isinstance(error, folkmoot.NotHeld)
        assert is_curable(error, True) == passes, code
        assert is_curable(error, False) == (passes and "operator" not in retry), code
        if (kind := type(error)) is not folkmoot.Refused:
            assert kind.retryable == error.retryable, code
            assert kind.outcome_unknown == error.outcome_unknown, code


def test_a_group_of_errors_is_curable_only_if_each_one_is() -> None:
    ended = folkmoot.SessionEnded("the session has expired")
    assert is_curable(ExceptionGroup("tasks", [ended, ExceptionGroup("inner", [ended])]), True)
    assert not is_curable(ExceptionGroup("tasks", [ended, ValueError()]), True)


def test_a_shutdown_leaves_the_session_to_the_work(session: folkmoot.Session, name: str) -> None:
    shutdown = threading.Event()

    def work(own: folkmoot.Session, stop: folkmoot.Stop) -> None:
        assert not stop.wait(0)
        shutdown.set()
        assert stop.wait()
        own.create(f"/{name}")

    folkmoot.run(work, shutdown=shutdown)
    assert session.exists(f"/{name}")


def test_a_task_runs_again_until_it_is_cancelled(
    session: folkmoot.Session, folkmoot_server: Server
) -> None:
    async def main() -> None:
        sessions: asyncio.Queue[aio.Session] = asyncio.Queue()

        async def work(own: aio.Session, stop: aio.Stop) -> None:
            sessions.put_nowait(own)
            await stop.wait()

        service = asyncio.create_task(aio.run(work))
        expire(folkmoot_server, (await sessions.get()).id)
        second = await sessions.get()
        service.cancel()
        with pytest.raises(asyncio.CancelledError):
            await service
        until(lambda: second.state == "closed")

    asyncio.run(main())


def test_a_cache_reads_again_after_its_session(
    session: folkmoot.Session, folkmoot_server: Server, name: str
) -> None:
    async def main() -> None:
        session.create(f"/{name}/old", parents=True)
        before = folkmoot._connections.OPEN.copy()
        async with aio.cache(f"/{name}") as cache:
            assert cache.get(f"/{name}/old")
            (own,) = folkmoot._connections.OPEN - before
            expire(folkmoot_server, own.native.id())
            session.transaction().delete(f"/{name}/old").set(f"/{name}", "new").commit()
            await cache.changed()
            assert cache.view().nodes == {f"/{name}": folkmoot.CachedNode(b"new", 1)}
        with pytest.raises(folkmoot.NotHeld):
            await cache.changed()
        assert cache.age() > 0

    asyncio.run(main())


def test_a_cache_ages_during_an_outage(
    session: folkmoot.Session, folkmoot_server: Server, name: str
) -> None:
    with folkmoot.cache(f"/{name}", session_timeout=10) as cache:
        session.create(f"/{name}", "red")
        until(lambda: cache.get(f"/{name}"))
        with paused(folkmoot_server):
            began = time.monotonic()
            until(cache.age)
            assert time.monotonic() - began <= cache.age()
            assert cache.get(f"/{name}").text == "red"
        session.delete(f"/{name}")
        until(lambda: not cache.view().nodes and cache.age() == 0)


def test_the_start_of_a_cache_can_fail(session: folkmoot.Session) -> None:
    with pytest.raises(folkmoot.FolkmootError) as refused:
        folkmoot.cache("no slash")
    assert refused.value.code == "bad-path"
    with silent_endpoint() as endpoint, pytest.raises(folkmoot.WaitEnded):
        folkmoot.cache("/", timeout=0.3, endpoints=endpoint, connect_timeout=0.05)


def test_only_pauses_for_an_operator_grow_long() -> None:
    pauses = Pauses()

    def after(name: str, code: str, retryable: bool) -> float:
        pauses.failed(_create(name, code, "", False, retryable, []))
        return pauses.next()

    assert pauses.next() == 0
    for kind in ("Refused", "access-denied"), ("Unavailable", "no-server-reachable"):
        lengths = [after(*kind, False) for _ in range(10)]
        assert lengths[0] <= 8
        assert 15 <= lengths[-1] <= 30
        assert 2 <= after("Unavailable", "no-server-reachable", True) <= 4
