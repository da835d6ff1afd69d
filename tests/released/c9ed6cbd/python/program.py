"""A program that uses the Python client of release c9ed6cbd. Do not change it.

It needs the standard recipes at their paths, and the maps `python` and `python-aio` of one range.
"""

import asyncio
import os
import queue
from collections.abc import Iterator
from contextlib import contextmanager

import folkmoot
import folkmoot.aio
from folkmoot import errors
from folkmoot.testing import Server, ServerError

LONG = 60

REFUSALS: dict[str, type[folkmoot.Refused]] = {
    "access-denied": folkmoot.AccessDenied,
    "bad-version": folkmoot.BadVersion,
    "guard-failed": folkmoot.GuardFailed,
    "member-in-use": folkmoot.MemberInUse,
    "multi-refused": folkmoot.TransactionRefused,
    "no-node": folkmoot.NoNode,
    "no-parent": folkmoot.NoParent,
    "node-exists": folkmoot.NodeExists,
    "not-empty": folkmoot.NotEmpty,
    "not-held": folkmoot.NotHeld,
}
OTHER_ERRORS: dict[str, type[folkmoot.FolkmootError]] = {
    "compacted": folkmoot.Compacted,
    "configuration": folkmoot.ConfigurationError,
    "grant-lost": folkmoot.GrantLost,
    "held": folkmoot.Held,
    "member-left": folkmoot.MemberLeft,
    "no-answer": folkmoot.Unavailable,
    "outcome-unknown": folkmoot.OutcomeUnknown,
    "session-ended": folkmoot.SessionEnded,
    "wait-ended": folkmoot.WaitEnded,
    "watch-ended": folkmoot.WatchEnded,
}


@contextmanager
def raises(kind: type[Exception]) -> Iterator[None]:
    try:
        yield
    except kind:
        return
    raise AssertionError(f"no {kind.__name__}")


def types() -> None:
    for code, kind in (REFUSALS | OTHER_ERRORS).items():
        assert kind.code == code and getattr(errors, kind.__name__) is kind
    assert all(issubclass(kind, folkmoot.Refused) for kind in REFUSALS.values())
    assert issubclass(folkmoot.Rejected, folkmoot.Refused)
    assert issubclass(folkmoot.Held, TimeoutError) and issubclass(ServerError, RuntimeError)
    assert issubclass(folkmoot.Forked, folkmoot.SessionEnded)
    assert issubclass(folkmoot.Compacted, folkmoot.WatchEnded)
    states = {"active", "jeopardy", "lease-expired", "expired", "closed"}
    assert {state.value for state in folkmoot.SessionState} == states
    path, token = folkmoot.Guard(path="/a", token=1)
    assert (path, token) == ("/a", 1) and folkmoot.__version__


def own_server() -> int:
    """Only the type checker reads this function, because a further server would take seconds."""
    with Server(plugins=["lock"]) as server, folkmoot.connect(context=server.context):
        server.install("queue")
        assert server.run("mount", "list")
        server.stop()
        return server.pid


def nodes(session: folkmoot.Session) -> None:
    created: folkmoot.Written = session.create("/python/a", "one", parents=True)
    node: folkmoot.Node = session.linearizable().get(created.path)
    assert (node.path, node.data, node.text, node.version) == ("/python/a", b"one", "one", 0)
    stat: folkmoot.Stat = node.stat
    assert stat.czxid == stat.mzxid == stat.pzxid == created.zxid <= node.zxid <= session.sync()
    assert (stat.version, stat.cversion, stat.num_children, stat.data_length) == (0, 0, 0, 3)
    assert stat.ctime_ms == stat.mtime_ms and stat.ephemeral_owner is None
    own = session.create("/python/n-", ephemeral=True, sequential=True)
    owned = session.exists(own.path)
    assert owned and owned.ephemeral_owner == session.id
    assert session.children("/python") == ["a", "n-00000000000000000000"]

    with session.watch("/python", "recursive", snapshot=True) as watch:
        assert watch.snapshot and len(watch.snapshot) == 3 and watch.position >= own.zxid
        with session.transaction() as both:
            both.check("/python").set("/python/a", b"two", version=0).delete(own.path)
            both.create("/python/b", ttl=3600).set_with_ttl("/python/b", "", 7200)
        event: folkmoot.Event = watch.next(timeout=LONG)
        change: folkmoot.Change = event.changes[0]
        assert (change.kind, change.path, change.data) == ("set", "/python/a", b"two")
        assert (event.zxid, change.version) == (both.results[1].zxid, 1)
    with session.watch("/python/a", after=created.zxid, data=False) as watch:
        assert next(iter(watch)).zxid == event.zxid
    assert session.ttl("/python/b") == 7200
    assert session.set_with_ttl("/python/b", "", None, version=1).version == 2

    with raises(folkmoot.BadVersion):
        session.set("/python/a", "three", version=0)
    try:
        session.transaction().check("/python").create("/python/a").commit()
        raise AssertionError("not refused")
    except folkmoot.TransactionRefused as error:
        assert (error.index, error.reason) == (1, "node-exists")
        assert not error.retryable and not error.outcome_unknown
    session.delete("/python/b", version=2)
    session.delete("/python", recursive=True)
    assert session.exists("/python") is None


def grants(one: folkmoot.Session, two: folkmoot.Session) -> None:
    lock: folkmoot.Lock = one.lock("python/a", mount="/locks")
    with lock as grant:
        assert grant.is_safe() and 0 < grant.time_until_jeopardy() < grant.time_until_lost()
        assert not grant.wait_jeopardy(0) and not grant.wait_lost(timeout=0)
        assert grant.guard.token == grant.token
        grant.session.create("/python-guarded")
        assert two.lock("python/a", shared=True).try_acquire() is None
        with raises(folkmoot.Held):
            two.lock("python/a").acquire(timeout=0.01)
    with raises(folkmoot.GuardFailed):
        one.guarded_by(grant.guard).delete("/python-guarded")
    with raises(folkmoot.GuardFailed):
        one.transaction().guard(grant.guard).delete("/python-guarded").commit()
    request: folkmoot.GrantRequest = two.grant("/locks", {"name": "python/a"}, operation="acquire")
    again: folkmoot.Grant = request.acquire()
    assert again.token > grant.token
    again.release()

    semaphore: folkmoot.Semaphore = one.semaphore("python", permits=1)
    semaphore.acquire().release()
    election: folkmoot.Election = one.election("python")
    with two.election("python").observe() as leaders:
        assert leaders.next() is None
        with election.campaign("ann", "east:80", priority=1, timeout=LONG) as leading:
            expected = folkmoot.Leader(id="ann", data="east:80", token=leading.token)
            assert leaders.next(LONG) == election.leader() == expected


def other_recipes(session: folkmoot.Session) -> None:
    jobs: folkmoot.Queue = session.queue("python")
    jobs.put({"to": "ada"}, priority=1, delay=0)
    jobs.put_all(["b", "c"], priority=1)
    with jobs.take(timeout=LONG) as delivery:
        assert (delivery.item, delivery.attempt) == ({"to": "ada"}, 1)
        assert delivery.guard.token == delivery.token
        delivery.extend(LONG)
    taken: list[folkmoot.Delivery] = jobs.take_up_to(5)
    taken[0].ack(session.transaction().create("/python-done"))
    taken[1].release(delay=3600)
    assert jobs.try_take() is None and jobs.redrive() == 0

    barrier: folkmoot.Barrier = session.barrier("python", 1)
    participant: folkmoot.Participant = barrier.enter(timeout=LONG)
    participant.leave(timeout=LONG)
    latch: folkmoot.Latch = session.latch("python")
    assert (latch.close(2), latch.count_down(), latch.wait(0)) == (2, 1, False)
    latch.open()
    assert latch.wait()
    limit: folkmoot.RateLimit = session.rate_limit("python")
    limit.take(1)
    assert limit.try_take(permits=1, timeout=LONG)

    counter: folkmoot.Counter = session.counter()
    counter.reset()
    with counter as total:
        assert (total, counter.add(2)) == (1, 3)
    assert session.call("/counter", "add", {"amount": 1}, timeout=LONG) == {"total": 3}
    assert session.call_bytes("/counter", "read", "{}") == b'{"total":3}'
    assert counter.read() == 3


class Handler(folkmoot.PartitionHandler):
    def __init__(self) -> None:
        self.owned: queue.Queue[folkmoot.OwnedPartition] = queue.Queue()

    def prepare(self, partition: folkmoot.Partition) -> None:
        assert (partition.id, partition.name) == (0, None)

    def assigned(self, partition: folkmoot.OwnedPartition) -> None:
        self.owned.put(partition)

    def revoked(self, partition: folkmoot.OwnedPartition) -> None:
        pass

    def lost(self, partition: folkmoot.OwnedPartition) -> None:
        pass


def groups(session: folkmoot.Session) -> None:
    group: folkmoot.Group = session.group("python")
    handler = Handler()
    member: folkmoot.Member = group.join("a", "a:1", zone="z", capacity=[9], meta={"k": "v"})
    with member, member.partitions(handler) as owner:
        owned = handler.owned.get(timeout=LONG)
        assert owner.owned() == [owned] and owned == owner.owns(0) == owner.owns_key("key")
        assert owned.hashes == (0, 2**64 - 1) and owned.token == owned.guard.token
        owner.report_load(owned.id, 7)
        assert not owner.wait_ended(0)
        with group.router() as router:
            route: folkmoot.Route | None = router.route("key")
            assert route and route.owner == folkmoot.RouteMember(id="a", address="a:1", zone="z")
            assert router.routes() == [route] and router.age() < LONG
            assert (route.layout, route.followers, route.partition.id) == (owner.layout(), [], 0)
        with group.discover() as discovery:
            info: folkmoot.MemberInfo = discovery.members()[0]
        assert (info.id, info.address, info.zone, info.meta) == (member.id, "a:1", "z", {"k": "v"})
        assert info.is_available and info.incarnation == member.incarnation == member.guard.token
        group.drain("a")
        assert group.members()[0].state == "draining"
        group.undrain("a")
        member.report(healthy=False)
        assert not group.members()[0].healthy
    other = group.join("b")
    other.announce_restart(1)
    other.leave()


class AsyncHandler(folkmoot.aio.PartitionHandler):
    def __init__(self) -> None:
        self.serves = asyncio.Event()

    async def assigned(self, partition: folkmoot.OwnedPartition) -> None:
        self.serves.set()


async def with_asyncio() -> None:
    async with folkmoot.aio.connect() as session, session.lock("python-aio") as grant:
        async with await session.watch("/python-aio") as watch:
            async with grant.session.transaction() as writes:
                writes.create("/python-aio", "gold")
            async for event in watch:
                assert event.changes[0].kind == "created"
                break
        assert (await session.get("/python-aio")).text == "gold"
        await session.queue("python-aio").put(1)
        async with await session.queue("python-aio").take() as delivery:
            assert delivery.item == 1
        handler = AsyncHandler()
        member: folkmoot.aio.Member = await session.group("python-aio").join("a")
        async with member, await member.partitions(handler) as owner:
            await asyncio.wait_for(handler.serves.wait(), LONG)
            assert owner.owns(0)


def main() -> None:
    types()
    two = folkmoot.connect(
        os.environ["FOLKMOOT_ENDPOINTS"],
        ca=os.environ["FOLKMOOT_CA"],
        certificate=os.environ["FOLKMOOT_CERTIFICATE"],
        key=os.environ["FOLKMOOT_KEY"],
        token=None,
        session_timeout=LONG,
        connect_timeout=LONG,
        request_timeout=None,
        learn_servers=False,
    )
    with folkmoot.connect(session_timeout=LONG) as one:
        assert one.state is folkmoot.SessionState.ACTIVE and one.timeout == LONG
        nodes(one)
        grants(one, two)
        other_recipes(one)
        groups(one)
    with two.states() as states:
        assert states.next() is folkmoot.SessionState.ACTIVE
    two.close()
    assert two.state is folkmoot.SessionState.CLOSED
    asyncio.run(with_asyncio())
    print("the Python program works")


if __name__ == "__main__":
    main()
