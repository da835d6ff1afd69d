"""Leaders, consumers, and the client's own session."""

import asyncio
import signal
import threading
from collections.abc import Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from unittest.mock import DEFAULT, Mock, patch

import pytest

import folkmoot
from folkmoot import aio
from folkmoot.errors import _create
from folkmoot.testing import Server
from support import Child, eventually, until, waiters


def test_a_client_renews_its_session(
    session: folkmoot.Session, folkmoot_server: Server, name: str
) -> None:
    folkmoot_server.run("partition", "create", name, "--ranges", "1")
    with folkmoot.Client() as client, ThreadPoolExecutor() as pool:
        (first,) = set(pool.map(lambda _: client.session(), range(4)))
        grant = first.lock(name).acquire()
        assert client.session().lock(name).try_acquire() is None
        cache, router = client.cache(f"/{name}"), client.router(name)
        folkmoot_server.run("session", "expire", str(first.id), "--now")
        until(lambda: router.routes() and client.session() is not first)
        assert not grant.is_safe()
        session.create(f"/{name}")
        with session.group(name).join("a", "a:1") as member, member.partitions():
            assert any(routes[0].owner for routes in router)
        until(lambda: cache.get(f"/{name}") and router.age() == 0)
        second = client.session()
    assert second.state == "closed" and list(router) == [] and router.age() > 0
    with pytest.raises(folkmoot.NotHeld):
        client.session()


def test_copies_start_again_after_fork(session: folkmoot.Session, name: str) -> None:
    with Child(f"""
        client = folkmoot.Client()
        cache, group = folkmoot.cache("/{name}"), client.discover("{name}")
        if os.fork():
            sys.exit(os.waitstatus_to_exitcode(os.wait()[1]))
        client.session().create("/{name}")
        client.session().group("{name}").join("a", "a:1")
        while not cache.get("/{name}"):
            cache.changed(30)
        while not group.next(30):
            pass
    """) as child:
        code, errors = child.end()
        assert code == 0, errors


def test_a_leader_campaigns_again(
    session: folkmoot.Session, folkmoot_server: Server, name: str
) -> None:
    tokens = []

    def work(leadership: folkmoot.Leadership, stop: folkmoot.Stop) -> None:
        tokens.append(leadership.token)
        if len(tokens) == 1:
            folkmoot_server.run("session", "expire", str(leadership.session.id), "--now")
            stop.wait()

    handler = signal.getsignal(signal.SIGINT)
    folkmoot.lead(work, "/elections", name, "a")
    assert tokens[0] < tokens[1] and signal.getsignal(signal.SIGINT) is handler
    with pytest.raises(ZeroDivisionError):
        folkmoot.lead(lambda *_: 1 / 0, "/elections", name, "a")


def test_a_leader_proclaims(session: folkmoot.Session, name: str) -> None:
    election = session.election(name)
    with election.campaign("a") as leadership, election.observe() as leaders:
        leaders.next()
        leadership.proclaim("new")
        assert leaders.next() == folkmoot.Leader("a", "new", leadership.token)


def test_a_signal_ends_all_waiting_tasks(session: folkmoot.Session, name: str) -> None:
    async def work(*_: object) -> None:
        pytest.fail("nothing is granted")

    async def main() -> None:
        both = asyncio.gather(
            aio.lead(work, "/elections", name, "b"), aio.consume(work, "/queues", name)
        )
        await eventually(lambda: waiters(session, name, "/elections"))
        signal.raise_signal(signal.SIGTERM)
        await both

    with session.election(name).campaign("a"):
        asyncio.run(main())


def test_a_shutdown_opens_no_latch(session: folkmoot.Session, name: str) -> None:
    shutdown = threading.Event()

    def work(own: folkmoot.Session, _: folkmoot.Stop) -> None:
        shutdown.set()
        own.latch(name).wait()
        pytest.fail("the latch is closed")

    session.latch(name).close()
    folkmoot.run(work, shutdown=shutdown)


def test_a_consumer_finishes_a_slow_item(session: folkmoot.Session, name: str) -> None:
    def work(delivery: folkmoot.Delivery, stop: folkmoot.Stop) -> None:
        if delivery.attempt == 1:
            raise ConnectionRefusedError
        signal.raise_signal(signal.SIGINT)
        stop.wait(4)

    session.queue(name).put("slow")
    folkmoot.consume(work, "/queues", name, ack_timeout=3)
    assert session.queue(name).length() == folkmoot.QueueLength(0, 0, 0, 0)


def test_a_consumer_confirms_a_late_item_before_its_work(
    session: folkmoot.Session, name: str
) -> None:
    clock, take, shutdown = Mock(return_value=0), folkmoot.Queue.take, threading.Event()
    seen = []

    def take_late(queue: folkmoot.Queue, *, ack_timeout: float) -> folkmoot.Delivery:
        delivery = take(queue, ack_timeout=ack_timeout)
        clock.return_value += 99 if delivery.item == "prompt" else 400
        if delivery.item == "lost":
            session.delete(delivery.guard.path)
        return delivery

    def work(delivery: folkmoot.Delivery, stop: folkmoot.Stop) -> None:
        # The reservation lasts for 297 s from the take's request, or from the confirmation.
        clock.return_value += 197 if delivery.item == "prompt" else 296
        has_stopped_early = stop.is_set()
        clock.return_value += 1
        seen.append((delivery.item, has_stopped_early, stop.is_set()))
        delivery.ack()
        if delivery.item == "late":
            shutdown.set()

    session.queue(name).put_all(["prompt", "lost", "late"])
    with (
        patch("folkmoot._blocking._programs.now", clock),
        patch.object(folkmoot.Queue, "take", take_late),
    ):
        folkmoot.consume(work, "/queues", name, shutdown=shutdown, ack_timeout=300)
    assert seen == [("prompt", False, True), ("late", False, True)]


def consume_late(
    session: folkmoot.Session, name: str, errors: Iterable[Exception], shutdown: threading.Event
) -> tuple[list[tuple[int, bool]], int]:
    """Consumes a late item whose first extensions fail.

    Returns the attempt and the stop of each work, and the number of extensions.
    """
    clock, take = Mock(return_value=0), folkmoot.Queue.take
    failures, extensions, seen = iter(errors), [], []

    def extend(timeout: float) -> object:
        extensions.append(timeout)
        if error := next(failures, None):
            raise error
        return DEFAULT  # The mock then calls the real delivery.

    def take_late(queue: folkmoot.Queue, *, ack_timeout: float) -> folkmoot.Delivery:
        delivery = take(queue, ack_timeout=ack_timeout)
        clock.return_value += 400
        delivery._native = Mock(wraps=delivery._native)
        delivery._native.extend.side_effect = extend
        return delivery

    def work(delivery: folkmoot.Delivery, stop: folkmoot.Stop) -> None:
        seen.append((delivery.attempt, stop.is_set()))
        shutdown.set()

    session.queue(name).put("item")
    with (
        patch("folkmoot._blocking._programs.now", clock),
        patch.object(folkmoot.Queue, "take", take_late),
    ):
        folkmoot.consume(work, "/queues", name, shutdown=shutdown, ack_timeout=300)
    return seen, len(extensions)


@pytest.mark.parametrize("code", ["memory-full", "quota-exceeded"])
def test_a_confirmation_that_lacks_space_lets_the_work_run(
    session: folkmoot.Session, name: str, code: str
) -> None:
    error = _create("Refused", code, "no space", False, code == "memory-full", [])
    assert consume_late(session, name, [error], threading.Event()) == ([(1, False)], 1)


@pytest.mark.parametrize("code", ["mount-throttled", "plugin-loading"])
def test_a_confirmation_is_repeated_after_a_temporary_error(
    session: folkmoot.Session, name: str, code: str
) -> None:
    error = _create("Refused", code, "try later", False, True, [])
    assert consume_late(session, name, [error], threading.Event()) == ([(1, False)], 2)


def test_a_shutdown_ends_the_repetition_of_a_confirmation(
    session: folkmoot.Session, name: str
) -> None:
    shutdown = threading.Event()

    def errors() -> Iterator[Exception]:
        shutdown.set()
        yield _create("Refused", "mount-throttled", "try later", False, True, [])

    assert consume_late(session, name, errors(), shutdown) == ([], 1)


def test_each_test_can_have_a_clean_state(tmp_path: Path) -> None:
    test = "def test_{}(folkmoot_session): folkmoot_session.create('/once')\n"
    (tmp_path / "test_clean.py").write_text(test.format("one") + test.format("two"))
    (tmp_path / "pytest.ini").write_text("[pytest]\nfolkmoot_clean=true\nfolkmoot_plugins=none")
    with Child(f"""
        import pytest
        os.environ["PYTEST_DISABLE_PLUGIN_AUTOLOAD"] = "1"
        sys.exit(pytest.main(["-p", "folkmoot.pytest_plugin", "{tmp_path}"]))
    """) as child:
        assert child.end()[0] == 0


def test_a_failing_block_keeps_the_order(session: folkmoot.Session, name: str) -> None:
    queue = session.queue(name)
    queue.put_all(["first", "second"])
    for attempt in (1, 2, 3):
        with pytest.raises(ConnectionRefusedError), queue.take() as delivery:
            assert (delivery.item, delivery.attempt) == ("first", attempt)
            raise ConnectionRefusedError


def test_a_use_after_close_is_not_repeated(session: folkmoot.Session, name: str) -> None:
    def work(own: folkmoot.Session, _: folkmoot.Stop) -> None:
        watch = own.watch(f"/{name}")
        watch.close()
        watch.next()

    with pytest.raises(folkmoot.NotHeld):
        folkmoot.run(work)
    client = folkmoot.Client()
    client.close()
    with pytest.raises(folkmoot.NotHeld):
        client.cache(f"/{name}")


def test_work_that_cannot_be_called_costs_no_attempt(session: folkmoot.Session, name: str) -> None:
    session.queue(name).put("item")
    with pytest.raises(TypeError):
        folkmoot.consume(lambda delivery: None, "/queues", name)
    assert session.queue(name).take().attempt == 1


def test_only_a_running_service_waits_for_a_certificate(
    session: folkmoot.Session, other: folkmoot.Session
) -> None:
    refused = _create("Refused", "no-server-reachable", "expired certificate", False, False, [])
    work = Mock(side_effect=[folkmoot.GrantLost(), None])
    outcomes = [refused, session, refused, other]
    with patch("folkmoot._blocking._service.connect", side_effect=outcomes):
        with pytest.raises(folkmoot.Unavailable):
            folkmoot.run(lambda *_: work())
        folkmoot.run(lambda *_: work())
    assert work.call_count == 2
