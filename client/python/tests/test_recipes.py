"""The recipes, in the blocking API."""

import gc
from concurrent.futures import ThreadPoolExecutor

import pytest

import folkmoot
from folkmoot import Session
from folkmoot.testing import Server
from support import PATIENCE, until, waiters


def test_a_lock_excludes_and_fences(session: Session, other: Session, name: str) -> None:
    path = session.create(f"/{name}").path
    with session.lock(name) as first:
        assert first.is_safe() and not first.wait_jeopardy(0)
        assert 0 < first.time_until_jeopardy() < first.time_until_lost() <= session.timeout
        assert other.lock(f"/locks/{name}").try_acquire() is None
        with pytest.raises(TimeoutError) as held:
            other.lock(name).acquire(timeout=0.05)
        assert held.value.code == "held"
        first.session.set(path, "first")
    assert not first.is_safe() and first.wait_lost()
    with other.lock(name).acquire(timeout=PATIENCE) as second:
        assert second.token > first.token
        with pytest.raises(folkmoot.GuardFailed):
            first.session.set(path, "late")
        second.release()


def test_no_outcome_keeps_a_lock_held(session: Session, other: Session, name: str) -> None:
    with session.lock(name) as grant, pytest.raises(folkmoot.FolkmootError) as refused:
        grant.release(outcome={"ok": True})
    assert refused.value.code == "bad-arguments"
    assert grant.reply["token"] == grant.token
    with pytest.raises(TypeError):
        other.lock(name).acquire(PATIENCE).release(outcome=object())
    with pytest.raises(folkmoot.FolkmootError) as refused:
        session.lock(name).acquire(PATIENCE).release(outcome="x" * 6_000_000)
    assert refused.value.code == "too-large"
    assert other.lock(name).try_acquire()


def test_a_grant_outlasts_its_variable(session: Session, other: Session, name: str) -> None:
    session.lock(name).acquire()
    gc.collect()
    session.sync()
    assert other.lock(name).try_acquire() is None


def test_readers_share_a_lock(session: Session, other: Session, name: str) -> None:
    with session.lock(name, shared=True), other.lock(name, shared=True):
        assert other.lock(name).try_acquire() is None
    assert other.lock(name).try_acquire()


def test_a_lost_grant_raises_at_its_end(session: Session, other: Session, name: str) -> None:
    with pytest.raises(folkmoot.GrantLost), session.lock(name) as grant:
        other.delete(grant.guard.path)
        assert grant.wait_lost(PATIENCE) and not grant.is_safe()
    with pytest.raises(KeyError), session.lock(name) as grant:
        other.delete(grant.guard.path)
        raise KeyError
    with pytest.raises(folkmoot.GrantLost), session.lock(name):
        session.close()


def test_threads_share_a_session_and_a_lock(session: Session, name: str) -> None:
    path, lock = session.create(f"/{name}", "0").path, session.lock(name)

    def increment(_: int) -> None:
        with lock as grant:
            grant.session.set(path, str(int(session.get(path).text) + 1))

    with ThreadPoolExecutor(8) as threads:
        list(threads.map(increment, range(16)))
    assert session.get(path).text == "16"


def test_each_thread_releases_its_own_permit(
    session: Session, folkmoot_server: Server, name: str
) -> None:
    folkmoot_server.run("mount", "add", f"/{name}", "semaphore", "--config", '{"permits": 3}')
    semaphore = session.semaphore("pool", mount=f"/{name}")
    with ThreadPoolExecutor(1) as thread:
        with semaphore as own:
            others = thread.submit(semaphore.__enter__).result()
            assert not session.semaphore("pool", permits=2, mount=f"/{name}").try_acquire()
        assert others.is_safe() and not own.is_safe()
    assert session.semaphore("pool", permits=2, mount=f"/{name}").try_acquire()


def test_closing_ends_the_waits_of_threads(session: Session, other: Session, name: str) -> None:
    with ThreadPoolExecutor(2) as threads, other.lock(name):
        waits = [threads.submit(session.lock(name).acquire)]
        waits.append(threads.submit(list, session.watch(f"/{name}")))
        until(lambda: waiters(other, name))
        session.close()
        assert [wait.exception(PATIENCE).code for wait in waits] == ["session-ended"] * 2


def test_an_election(session: Session, other: Session, name: str) -> None:
    election = session.election(name)
    with election.observe() as leaders:
        assert leaders.next() is None
        with election.campaign("a", "10.0.0.7:80") as leadership:
            leader = folkmoot.Leader("a", "10.0.0.7:80", leadership.token)
            assert leaders.next() == other.election(name).leader() == leader
            with pytest.raises(folkmoot.Held):
                other.election(name).campaign("b", timeout=0)
        assert leaders.next() is None


def test_a_queue(session: Session, other: Session, name: str) -> None:
    queue = session.queue(name)
    assert queue.try_take() is None
    with pytest.raises(folkmoot.WaitEnded):
        queue.take(timeout=0.01)
    queue.put_all([1, 2**70])
    queue.put({"urgent": True}, priority=1)
    with pytest.raises(KeyError), queue.take() as delivery:
        raise KeyError
    with other.queue(name).take() as again:
        assert (again.item, again.attempt) == ({"urgent": True}, 2)
        assert again.token > delivery.token
        again.extend(PATIENCE)
    one, two = queue.take_up_to(5)
    assert (one.item, two.item) == (1, 2**70)
    fenced = session.guarded_by(delivery.guard).transaction()
    with pytest.raises(folkmoot.GuardFailed):
        one.ack(fenced.create(f"/{name}"))
    writes = session.transaction().create(f"/{name}")
    two.ack(writes)
    assert [written.path for written in writes.results] == [f"/{name}"]
    with queue.take() as returned:
        assert returned.item == 1
    assert (queue.try_take(), queue.redrive()) == (None, 0)


def test_a_barrier(session: Session, other: Session, name: str) -> None:
    with pytest.raises(folkmoot.WaitEnded):
        session.barrier(name, 2).enter(timeout=0.05)
    with ThreadPoolExecutor(1) as thread:
        entering = thread.submit(other.barrier(name, 2).enter)
        with session.barrier(name, 2) as participant:
            session.guarded_by(participant.guard).create(f"/{name}")
            leaving = thread.submit(entering.result(PATIENCE).leave)
            until(lambda: not session.exists(entering.result().guard.path))
            assert not leaving.done()
        leaving.result(PATIENCE)


def test_a_latch(session: Session, name: str) -> None:
    latch = session.latch(name)
    assert latch.close(2) == 2
    with pytest.raises(KeyError), latch:
        raise KeyError
    with latch:
        assert not latch.wait(0) and not latch.wait(0.01)
    assert latch.count_down() == 0 and latch.wait()
    latch.close()
    latch.open()
    assert latch.wait(0)


def test_a_counter(session: Session) -> None:
    counter = session.counter()
    counter.reset()
    assert counter.add(5) == 5
    with counter as total:
        assert total == counter.read() == 6
    assert (counter.reset(), counter.read()) == (5, 0)


def test_a_rate_limit(session: Session, folkmoot_server: Server, name: str) -> None:
    config = '{"permits": 1, "per_ms": 3600000, "burst": 3}'
    folkmoot_server.run("mount", "add", f"/{name}", "rate-limit", "--config", config)
    limit = session.rate_limit("api", mount=f"/{name}")
    with limit:
        assert limit.try_take(2)
    assert not limit.try_take(timeout=0.01)
    with pytest.raises(folkmoot.Rejected) as limited:
        session.call(f"/{name}", "take", {"name": "api", "wait_ms": 0})
    assert limited.value.code == "limited" and int(limited.value.details["retry_after_ms"]) > 0


def test_any_plugin(session: Session, other: Session, name: str) -> None:
    with session.grant("/locks", {"name": name}):
        with pytest.raises(folkmoot.WaitEnded):
            other.call("/locks", "acquire", {"name": name}, timeout=0.01)
        assert waiters(other, name) == 0
    assert b"total" in session.call_bytes("/counter", "read", b"{}")
    with pytest.raises(folkmoot.OutcomeUnknown) as unreadable:
        session.grant("/counter", operation="read").acquire()
    assert unreadable.value.code == "bad-reply"
    # `enter` is an operation with another name that grants something.
    alone = session.grant("/barriers", {"name": name, "participants": 2}, operation="enter")
    assert alone.try_acquire(0.01) is None
    alone = session.grant("/barriers", {"name": name, "participants": 1}, operation="enter")
    assert alone.acquire().is_safe()
