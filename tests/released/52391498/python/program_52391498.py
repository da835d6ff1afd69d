"""A program that uses what release 52391498 added to the Python client. Do not change it.

It needs a queue at `/queues`, and the map `python` of one range.
"""

import asyncio
import threading
from typing import Any

import folkmoot
import folkmoot.aio
from folkmoot import Partition, codes

# A time limit that no step reaches.
LONG = 300
SETTINGS: dict[str, Any] = {
    # A new owner waits for the next heartbeat, for up to a fifth of this time.
    "session_timeout": 60,
    "connect_timeout": LONG,
    "request_timeout": LONG,
}
# No map has this partition, so reports on it do nothing.
MISSING = 99

CODES = """
bad-path reserved no-node node-exists no-parent not-empty undeletable bad-version guard-failed
ephemeral-parent owner-session-closed too-large multi-refused unknown-mount mount-exists
unknown-component component-in-use component-refused wrong-world bad-member member-in-use
unknown-member bad-map unknown-map map-exists unknown-partition partition-busy too-many-partitions
not-safe rejected plugin-fault plugin-loading mount-throttled deadline-exceeded wait-cancelled
mount-removed session-ended bad-timeout disk-full forbidden bad-acl bad-arguments memory-full
quota-exceeded too-many-views too-many-reads compacted watch-ended map-refused member-left
access-denied invalid-document document-changed lock-out no-document wrong-secret wrong-number
number-reused unknown-wait not-renewed configuration no-server-reachable no-leader session-refused
no-answer outcome-unknown bad-reply upgrade-needed old-release held wait-ended grant-lost
session-lost pending not-held not-a-grant unknown-session session-needed own-session
unknown-operation bad-name command not-released not-reading bad-line keeper-killed interrupted
stdout runtime zookeeper zookeeper-disconnected import-loses trees-differ no-way-back no-plan
bad-plan exists missing-tool tool-failed sandbox scenario-failed recording-in-progress
leader-changed too-slow bad-recording nothing-compared migration-failed decisions-differ not-ready
servers-not-changed in-progress not-transferred data-needed token-used token-expired
certificates-not-renewed backup-failed audit-flawed port-taken data-dir-in-use permission
other-cluster other-server later-format damaged refused not-started panicked removed replaced
data-lost copied-data server-ended internal-error unknown-name former-leases unknown-event
import-conflicts not-audited bad-request unauthenticated other-site no-route too-many-connections
too-many-requests bad-configuration no-migration no-session bad-value not-holder too-many-permits
full incomplete closed overflow limited too-many jeopardy revoked released
"""


def caches(session: folkmoot.Session) -> None:
    cache: folkmoot.Cache = folkmoot.cache("/python", timeout=LONG, **SETTINGS)
    assert cache.get("/python/a") is None
    assert session.put("/python/a", "one", parents=True, ttl=86_400).version == 0
    assert session.put("/python/a", b"two").version == 1
    session.set("/python/a", "three", version=-1)
    while cache.get("/python/a") != folkmoot.CachedNode(data=b"three", version=2):
        cache.changed(timeout=LONG)
    view: folkmoot.CacheView = cache.view()
    assert view == folkmoot.CacheView(zxid=view.zxid, nodes=view.nodes)
    assert view.nodes["/python/a"].text == "three"
    with session.watch("/python") as watch, session.group("python").discover() as discovery:
        assert min(cache.age(), watch.age(), discovery.age()) >= 0
    cache.close()


def queues(session: folkmoot.Session) -> None:
    queue = session.queue("python")
    queue.put_all(["a", "b"])
    taken = [queue.take(ack_timeout=LONG), *queue.take_up_to(5, ack_timeout=LONG)]
    assert [delivery.item for delivery in taken] == ["a", "b"]
    for delivery in taken:
        delivery.ack()
    assert queue.try_take(ack_timeout=LONG) is None


class Handler(folkmoot.PartitionHandler):
    def __init__(self) -> None:
        self.serves = threading.Event()

    def assigned(self, partition: folkmoot.OwnedPartition) -> None:
        self.serves.set()

    def keep_following(self, partition: Partition) -> None:
        super().keep_following(partition)

    def replica_dropped(self, partition: Partition) -> None:
        super().replica_dropped(partition)

    def replica_split(self, partition: Partition, parts: list[Partition]) -> None:
        super().replica_split(partition, parts)

    def replica_merged(self, partition: Partition, whole: Partition) -> None:
        super().replica_merged(partition, whole)


def partitions(session: folkmoot.Session) -> None:
    handler = Handler()
    member = session.group("python").join("a")
    with member, member.partitions(handler, threads=2) as owner:
        assert handler.serves.wait(LONG)
        owner.record_key("key")
        owner.record_key(b"key", cost=2)
        owner.report_member_load(7)
        owner.give_back(MISSING)
        owner.unready(MISSING)
        owner.fail(MISSING)
        assert owner.owns(0)


async def with_asyncio() -> None:
    shutdown = asyncio.Event()

    async def work(session: folkmoot.aio.Session, stop: folkmoot.aio.Stop) -> None:
        cache: folkmoot.aio.Cache = await folkmoot.aio.cache("/python-aio", **SETTINGS)
        async with cache:
            await session.put("/python-aio", "one")
            while cache.get("/python-aio") is None:
                await cache.changed()
        shutdown.set()
        assert await stop.wait() and stop.is_set()

    await folkmoot.aio.run(work, shutdown=shutdown, **SETTINGS)
    assert shutdown.is_set()


def main() -> None:
    for code in CODES.split():
        assert getattr(codes, code.upper().replace("-", "_")) == code
    with folkmoot.connect(**SETTINGS) as session:
        caches(session)
        queues(session)
        partitions(session)
    shutdown = threading.Event()

    def work(session: folkmoot.Session, stop: folkmoot.Stop) -> None:
        assert not stop.is_set()
        shutdown.set()
        assert stop.wait(timeout=LONG)

    folkmoot.run(work, shutdown=shutdown, **SETTINGS)
    assert shutdown.is_set()
    asyncio.run(with_asyncio())
    print("the Python program works")


if __name__ == "__main__":
    main()
