"""A program that uses what release 88c3e5c3 added to the Python client. Do not change it.

It needs the standard recipes at `/locks`, `/elections` and `/queues`.
"""

import asyncio
import threading
from typing import Any

import folkmoot
import folkmoot.aio
from folkmoot import Partition, Preparation, QueueLength, Source, codes

# A time limit that no step reaches.
LONG = 300
SETTINGS: dict[str, Any] = {
    # A new owner waits for the next heartbeat, for up to a fifth of this time.
    "session_timeout": 60,
    "connect_timeout": LONG,
    "request_timeout": LONG,
}


def values() -> None:
    assert (codes.MOUNT_IN_USE, codes.MOUNT_CHANGED) == ("mount-in-use", "mount-changed")
    assert issubclass(folkmoot.Stopped, folkmoot.FolkmootError)
    assert folkmoot.Stopped.code == "wait-ended"
    assert folkmoot.key_hash("") == folkmoot.key_hash(b"") == 0x2D06800538D394C2
    source = Source(member="a", address="a:1", token=7)
    assert Preparation(data="behind", source=source).source == source


def grants(session: folkmoot.Session) -> None:
    lock = session.lock("python")
    grant = lock.acquire()
    assert grant.reply["token"] == grant.token
    # The standard lock takes no outcome, but the grant ends all the same.
    try:
        grant.release(outcome={"done": True})
    except folkmoot.Refused:
        lock.acquire(timeout=LONG).release()
    else:
        raise AssertionError("the lock has accepted an outcome")


def lead(session: folkmoot.Session) -> None:
    shutdown = threading.Event()

    def work(leadership: folkmoot.Leadership, stop: folkmoot.Stop) -> None:
        leadership.proclaim("second")
        assert b"second" in leadership.session.get("/elections/leaders/python").data
        shutdown.set()
        assert stop.wait(timeout=LONG)

    folkmoot.lead(
        work, "/elections", "python", "a", "first", priority=1, shutdown=shutdown, **SETTINGS
    )
    assert shutdown.is_set()
    election = session.election("python")
    with election.campaign("b") as leadership:
        election.proclaim(leadership, "third")
        assert b"third" in session.get("/elections/leaders/python").data


def consume(session: folkmoot.Session) -> None:
    queue = session.queue("python", backoff=True)
    queue.put(7)
    assert queue.length() == QueueLength(ready=1, delayed=0, taken=0, dead=0)
    shutdown = threading.Event()

    def work(delivery: folkmoot.Delivery, stop: folkmoot.Stop) -> None:
        assert delivery.item == 7 and not stop.is_set()
        assert delivery.session.queue("python").length().taken == 1
        shutdown.set()

    folkmoot.consume(work, "/queues", "python", shutdown=shutdown, ack_timeout=LONG, **SETTINGS)
    assert queue.length() == QueueLength(ready=0, delayed=0, taken=0, dead=0)


class Handler(folkmoot.PartitionHandler):
    def __init__(self) -> None:
        self.at_start: list[Partition] | None = None
        self.preparation: Preparation | None = None
        self.serves = threading.Event()

    def replicas_at_start(self, replicas: list[Partition]) -> None:
        self.at_start = replicas

    def prepare(self, partition: Partition) -> None:
        self.preparation = Preparation.current()

    def assigned(self, partition: folkmoot.OwnedPartition) -> None:
        self.serves.set()


def stores(client: folkmoot.Client) -> None:
    group = client.session().group("python")
    assert group.ensure_map(ranges=1, on_loss="wait", prepare_timeout=LONG)
    assert not group.ensure_map(ranges=1)
    assert client.session().group("python-names").ensure_map(
        names=["acme"],
        policy="none",
        policy_config=None,
        replicas=2,
        readiness=False,
        offline_delay=1.5,
        revoke_timeout=2,
        min_residence=3,
        moves_in_flight_max=4,
        member_moves_in_flight_max=4,
        balance_per_minute=5,
        recovery_per_minute=6,
        approval_percent=7,
        min_partitions=None,
        max_partitions=None,
        fixed_ranges=False,
    )
    handler = Handler()
    member = group.join("a", "a:1")
    with member, member.partitions(handler) as owner:
        assert handler.serves.wait(LONG)
        assert handler.at_start is not None
        assert handler.preparation == Preparation(data="empty", source=None)
        assert owner.preparation(0) is None
        with client.discover("python", timeout=LONG) as discovery:
            assert [found.id for found in discovery.members()] == ["a"]
        with client.router("python", timeout=LONG) as router:
            assert len(router.routes()) == 1


async def with_asyncio() -> None:
    async with folkmoot.aio.Client(**SETTINGS) as client:
        session = await client.session()
        assert await session.group("python-aio").ensure_map(ranges=1)
        queue = session.queue("python-aio", backoff=True)
        await queue.put(7)
        assert (await queue.length()).ready == 1
    consumed, led = asyncio.Event(), asyncio.Event()

    async def take(delivery: folkmoot.aio.Delivery, stop: folkmoot.aio.Stop) -> None:
        assert delivery.item == 7
        consumed.set()

    async def rule(leadership: folkmoot.aio.Leadership, stop: folkmoot.aio.Stop) -> None:
        await leadership.proclaim("second")
        led.set()
        assert await stop.wait()

    await folkmoot.aio.consume(take, "/queues", "python-aio", shutdown=consumed, **SETTINGS)
    await folkmoot.aio.lead(rule, "/elections", "python-aio", "a", shutdown=led, **SETTINGS)
    assert consumed.is_set() and led.is_set()


def main() -> None:
    values()
    with folkmoot.Client(**SETTINGS) as client:
        session = client.session()
        assert client.session() is session
        session.put("/python", "one")
        with client.cache("/python", timeout=LONG) as cache:
            assert cache.get("/python") == folkmoot.CachedNode(data=b"one", version=0)
        grants(session)
        lead(session)
        consume(session)
        stores(client)
    asyncio.run(with_asyncio())
    print("the Python program works")


if __name__ == "__main__":
    main()
