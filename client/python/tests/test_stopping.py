"""How services end: after a loss, at a shutdown, and during an outage."""

import asyncio
import logging
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

import folkmoot
from folkmoot import Delivery, Leadership, Session, Stop, aio
from folkmoot.testing import Server
from support import PATIENCE, Child, eventually, paused, until


def expire(server: Server, session: int) -> None:
    server.run("session", "expire", str(session), "--now")


def warnings(caplog: pytest.LogCaptureFixture, words: str) -> int:
    logged = (it.getMessage() for it in caplog.records if it.levelno >= logging.WARNING)
    return sum(words in message for message in logged)


def member(session: Session, group: str) -> int | None:
    """Returns the session of the member `a`."""
    stat = session.exists(f"/folkmoot/groups/{group}/live/a")
    return stat and stat.ephemeral_owner


@pytest.mark.parametrize("awaits_stop", [True, False])
def test_an_error_after_a_loss_is_only_logged(
    session: Session, name: str, awaits_stop: bool, caplog: pytest.LogCaptureFixture
) -> None:
    tokens = []

    def work(leadership: Leadership, stop: Stop) -> None:
        tokens.append(leadership.token)
        if len(tokens) == 1:
            session.delete(leadership.guard.path)
            if awaits_stop:
                stop.wait()
            raise OSError("signal: killed")

    folkmoot.lead(work, "/elections", name, "a")
    assert len(tokens) == 2 and warnings(caplog, "signal: killed") == 1


def test_an_error_after_a_shutdown_is_only_logged_if_the_session_expires(
    session: Session, folkmoot_server: Server, caplog: pytest.LogCaptureFixture
) -> None:
    shutdown = threading.Event()

    def work(own: Session, stop: Stop) -> None:
        shutdown.set()
        stop.wait()
        expire(folkmoot_server, own.id)
        until(lambda: own.state == "expired")
        raise OSError("the flush has failed")

    folkmoot.run(work, shutdown=shutdown)
    assert "the flush has failed" in caplog.text


def test_stopped_work_can_await_a_task_that_it_has_cancelled(session: Session, name: str) -> None:
    async def main() -> None:
        shutdown = asyncio.Event()
        tokens = []

        async def work(leadership: aio.Leadership, stop: aio.Stop) -> None:
            tokens.append(leadership.token)
            if len(tokens) == 1:
                session.delete(leadership.guard.path)
            else:
                shutdown.set()
            task = asyncio.create_task(asyncio.Event().wait())
            await stop.wait()
            task.cancel()
            await task

        await aio.lead(work, "/elections", name, "a", shutdown=shutdown)
        assert len(tokens) == 2

    asyncio.run(main())


def test_a_process_waits_for_the_cluster_once(
    session: Session, folkmoot_server: Server, name: str, caplog: pytest.LogCaptureFixture
) -> None:
    timeout = 3
    settings = {"shutdown_timeout": timeout, "session_timeout": 100}
    working = threading.Semaphore(0)
    ends = [threading.Event() for _ in range(3)]

    def work(end: threading.Event) -> None:
        working.release()
        end.wait()

    def stay(own: Session, _: Stop) -> None:
        with own.group(name).join("a"):
            work(ends[2])

    session.queue(name).put("item")
    client = folkmoot.Client(**settings)
    client.cache(f"/{name}")
    services = [
        (folkmoot.lead, lambda *_: work(ends[0]), "/elections", name, "a"),
        (folkmoot.consume, lambda *_: work(ends[1]), "/queues", name),
        (folkmoot.run, stay),
    ]
    with ThreadPoolExecutor() as pool:
        running = [
            pool.submit(*service, shutdown=end, **settings)
            for service, end in zip(services, ends, strict=True)
        ]
        for _ in services:
            assert working.acquire(timeout=PATIENCE)
        with paused(folkmoot_server):
            began = time.monotonic()
            for service, end in zip(running, ends, strict=True):
                end.set()
                service.result()
            client.close()
            waited = time.monotonic() - began
    assert timeout <= waited < 2 * timeout
    assert warnings(caplog, "shutdown timeout") == 1


def test_the_clean_up_of_a_cancelled_service_has_the_shutdown_timeout(
    session: Session, folkmoot_server: Server, name: str
) -> None:
    async def main() -> None:
        async def work(own: aio.Session, stop: aio.Stop) -> None:
            joined = await own.group(name).join("a")
            try:
                working.set()
                await stop.wait()
            finally:
                with pytest.raises(folkmoot.OutcomeUnknown):
                    await joined.leave()

        working = asyncio.Event()
        service = asyncio.create_task(aio.run(work, shutdown_timeout=1, request_timeout=None))
        await working.wait()
        with paused(folkmoot_server):
            service.cancel()
            with pytest.raises(asyncio.CancelledError):
                await service

    asyncio.run(main())


def test_a_former_session_is_closed_after_an_outage(
    session: Session, folkmoot_server: Server, caplog: pytest.LogCaptureFixture
) -> None:
    sessions: list[Session] = []
    outage = threading.Event()

    def work(own: Session, _: Stop) -> None:
        sessions.append(own)
        if len(sessions) == 1:
            outage.wait()
            raise folkmoot.GrantLost

    with ThreadPoolExecutor() as pool:
        service = pool.submit(folkmoot.run, work, session_timeout=300, connect_timeout=2)
        until(lambda: sessions)
        with paused(folkmoot_server):
            outage.set()
            until(lambda: warnings(caplog, "cannot open a session"))
        service.result()
    until(lambda: sessions[0]._native.state() == "closed")


@pytest.mark.parametrize("exits", [False, True])
@pytest.mark.parametrize("kind", ["lead", "consume", "run", "partition"])
def test_work_that_outlasts_its_lease_is_reported(
    session: Session, folkmoot_server: Server, name: str, kind: str, exits: bool
) -> None:
    session.queue(name).put("item")
    session.group(name).ensure_map(ranges=1)
    with Child(f"""
        def work(session):
            print(session.id)
            input()
            os._exit(0)
        class Deaf(folkmoot.PartitionHandler):
            def assigned(self, partition):
                work(client.session())
        client = folkmoot.Client(exit_on_overrun={exits})
        match "{kind}":
            case "lead":
                client.lead(lambda it, _: work(it.session), "/elections", "{name}", "a")
            case "consume":
                client.consume(lambda it, _: work(it.session), "/queues", "{name}")
            case "run":
                client.run(lambda it, _: work(it))
            case "partition":
                client.session().group("{name}").join("a").partitions(Deaf()).wait_ended()
    """) as child:
        expire(folkmoot_server, int(child.line()))
        line = next(it for it in child.process.stderr if "outlasts its lease" in it)
        assert kind in line.replace("overrun", "") and "exit_on_overrun" in line
        if exits:
            assert child.process.wait(PATIENCE) == 70
        else:
            child.proceed()
            assert child.end()[0] == 0


def test_an_outage_does_not_look_like_a_held_lock(
    session: Session, folkmoot_server: Server, name: str, caplog: pytest.LogCaptureFixture
) -> None:
    with folkmoot.Client() as client, folkmoot.Client() as unconnected:
        with client.lock(name), pytest.raises(folkmoot.Held) as held:
            client.lock(name).acquire(0.1)
        assert not held.value.retryable and not caplog.records
        with paused(folkmoot_server):
            # The second attempt waits for the turn of the first.
            for lock in (client.lock(name), client.lock(name), unconnected.lock(name)):
                caplog.clear()
                with pytest.raises(folkmoot.Unanswered) as unanswered:
                    lock.acquire(0.1)
                assert unanswered.value.retryable and warnings(caplog, "no server") == 1
    assert isinstance(unanswered.value, folkmoot.Held)
    assert isinstance(unanswered.value, folkmoot.Unavailable)


def test_a_lock_without_a_timeout_waits_while_its_mount_is_throttled(
    session: Session, name: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    throttled = folkmoot.Refused("the mount is throttled")
    throttled.code = folkmoot.codes.MOUNT_THROTTLED
    throttled.retryable = True
    refusals = [throttled, throttled]
    acquire = folkmoot.Lock._acquire

    def refuse_first(lock: folkmoot.Lock, timeout: float | None) -> folkmoot.Grant | None:
        if refusals:
            raise refusals.pop()
        return acquire(lock, timeout)

    monkeypatch.setattr(folkmoot.Lock, "_acquire", refuse_first)
    with folkmoot.Client() as client:
        with pytest.raises(folkmoot.Refused):
            client.lock(name).acquire(1)
        with client.lock(name) as grant:
            assert grant.is_safe() and not refusals


def test_a_request_that_is_never_sent_does_not_look_like_a_held_lock(
    session: Session, folkmoot_server: Server, name: str
) -> None:
    async def main() -> None:
        async with aio.connect(request_timeout=1, session_timeout=100) as own:
            with paused(folkmoot_server):
                # A session holds further requests back while so many have no reply.
                writes = (own.set(f"/{name}", "") for _ in range(8192))
                await asyncio.gather(*writes, return_exceptions=True)
                with pytest.raises(folkmoot.Unavailable) as unsent:
                    await own.lock(name).acquire(5)
        assert unsent.value.code == folkmoot.codes.NO_ANSWER

    asyncio.run(main())


def test_a_lock_and_a_member_of_a_client_outlive_their_sessions(
    session: Session, folkmoot_server: Server, name: str
) -> None:
    with ThreadPoolExecutor() as pool, folkmoot.Client() as client:
        service = pool.submit(client.join, name, "a", "a:1")
        until(lambda: member(session, name))
        first = member(session, name)
        lock, shared = client.lock(name), client.session()
        for former in (first, shared.id):
            expire(folkmoot_server, former)
        until(lambda: member(session, name) not in (None, first) and shared.state == "expired")
        with lock as grant:
            assert grant.is_safe()
    service.result()
    assert [it.state for it in session.group(name).members()] == ["gone"]


@pytest.mark.parametrize("closes_itself", [False, True])
def test_a_close_lets_the_item_finish(session: Session, name: str, closes_itself: bool) -> None:
    async def main() -> None:
        async def work(_: Delivery, stop: aio.Stop) -> None:
            if closes_itself:
                await client.close()
            working.set()
            await eventually(lambda: client._is_closing)
            async with client.lock(name):
                assert not stop.is_set()

        client, working = aio.Client(), asyncio.Event()
        shared = await client.session()
        service = asyncio.create_task(client.consume(work, "/queues", name))
        await working.wait()
        await (service if closes_itself else client.close())
        assert service.done() and shared.state == "closed"
        with pytest.raises(folkmoot.NotHeld):
            await client.consume(work, "/queues", name)

    session.queue(name).put_all(["first", "second"])
    asyncio.run(main())
    assert session.queue(name).length() == folkmoot.QueueLength(1, 0, 0, 0)
