"""The calls with which an owner replicates its writes. The conformance suite has their rules."""

import asyncio
import json
import threading
from collections.abc import Iterator
from contextlib import suppress
from contextvars import ContextVar

import pytest

import folkmoot
from folkmoot import Follower, Followers, PartitionOwner, Session, aio
from folkmoot.testing import Server
from support import PATIENCE, eventually, until

NEVER = 10.0 * PATIENCE
"""A patience that outlasts the test."""


def start(session: Session, name: str, *, min_replicas: int, threads: int = 400) -> PartitionOwner:
    """Returns the owner of the only partition, which has the ready follower `b`."""
    group = session.group(name)
    group.ensure_map(ranges=1, replicas=2, min_replicas=min_replicas)
    owner = group.join("a").partitions(threads=threads)
    until(owner.owned)
    group.join("b", "b:1").partitions()
    until(lambda: ready(owner) == ["b"])
    return owner


def ready(owner: PartitionOwner | aio.PartitionOwner) -> list[str]:
    return [it.member for it in owner.followers(0).list if it.preparation is None]


def senders() -> int:
    return sum(thread.name == "folkmoot-send" for thread in threading.enumerate())


@pytest.fixture
def released() -> Iterator[threading.Event]:
    """The event for which hanging sends wait."""
    yield (released := threading.Event())
    released.set()
    until(lambda: not senders())


def test_an_owner_lists_a_follower_and_admits_its_copy(
    session: Session, name: str, released: threading.Event
) -> None:
    group = session.group(name)
    group.ensure_map(ranges=1, replicas=2)
    seen, tickets = [], []

    class Store(folkmoot.PartitionHandler):
        def assigned(self, partition: folkmoot.OwnedPartition) -> None:
            until(lambda: owners)
            seen.append(owners[0].followers(partition.id))

        def prepare(self, partition: folkmoot.Partition) -> None:
            tickets.append(folkmoot.Preparation.current().ticket)
            if tickets[-1]:
                released.wait()

    owners: list[PartitionOwner] = []
    owners.append(owner := group.join("a").partitions(Store()))
    until(lambda: seen)
    alone = Followers(owner.owns(0).token, (), 2, False)
    assert (seen, tickets) == ([alone], [None])
    with pytest.raises(folkmoot.WaitEnded):
        owner.followers_changed(0, alone, timeout=0.01)

    member = group.join("b", "b:1")
    follower = member.partitions(Store())
    until(lambda: len(tickets) > 1)
    copying = owner.admit_copy(0, tickets[1])
    assert copying == Follower("b", "b:1", member.incarnation, int(tickets[1].split(".")[1]))
    assert owner.followers_changed(0, alone).list == (copying,)
    assert follower.preparation(0).ticket == tickets[1]
    with pytest.raises(folkmoot.Refused, match="not a ticket"):
        owner.admit_copy(0, "7")

    known = owner.followers(0)
    released.set()
    assert owner.followers_changed(0, known).are_enough


def test_a_write_outlasts_a_thread_that_hangs(
    session: Session, name: str, released: threading.Event
) -> None:
    owner = start(session, name, min_replicas=1)
    while not senders():
        until(lambda: ready(owner))
        owner.replicate(owner.owns(0), lambda _: released.wait(), patience=0.05)


def test_threads_that_hang_are_limited(
    session: Session, name: str, released: threading.Event, caplog: pytest.LogCaptureFixture
) -> None:
    owner = start(session, name, min_replicas=2, threads=3)
    # A write can end before its thread has begun, so their number is not fixed.
    while "give `send` a timeout" not in caplog.text:
        assert senders() <= 3
        with pytest.raises(folkmoot.TooFewReplicas):
            owner.replicate(owner.owns(0), lambda _: released.wait(), patience=0.01)
    assert senders() == 3

    released.set()
    sent = []
    owner.replicate(owner.owns(0), sent.append, patience=NEVER)
    assert [it.member for it in sent] == ["b"]


def test_a_failed_send_is_repeated_and_logged_once(
    session: Session, name: str, caplog: pytest.LogCaptureFixture
) -> None:
    owner = start(session, name, min_replicas=2)
    request: ContextVar[str] = ContextVar("request")
    request.set("r1")
    errors = [SystemExit(), OSError("the disk is busy"), OSError("the disk is busy")]
    stored = []

    def send(follower: Follower) -> None:
        if errors:
            raise errors.pop()
        stored.append(request.get())

    owner.replicate(owner.owns(0), send, patience=NEVER)
    assert stored == ["r1"]
    assert caplog.messages.count("a write to the follower b has failed") == 1


def test_a_coroutine_is_no_send(
    session: Session, name: str, caplog: pytest.LogCaptureFixture
) -> None:
    owner = start(session, name, min_replicas=2)

    async def send(follower: Follower) -> None:
        pass

    with pytest.raises(TypeError, match="async def"):
        owner.replicate(owner.owns(0), send)
    with pytest.raises(ValueError, match="is not a time"):
        owner.replicate(owner.owns(0), print, patience=-1)
    while "has returned a coroutine" not in caplog.text:
        with pytest.raises(folkmoot.TooFewReplicas):
            owner.replicate(owner.owns(0), lambda it: send(it), patience=0.05)


def test_revoked_can_replicate_but_a_closed_owner_cannot(session: Session, name: str) -> None:
    group = session.group(name)
    group.ensure_map(ranges=1, replicas=2)
    flushed = []

    class Store(folkmoot.PartitionHandler):
        def revoked(self, partition: folkmoot.OwnedPartition) -> None:
            owner.replicate(partition, lambda it: flushed.append(it.member), patience=NEVER)
            flushed.append("acknowledged")

    owner = group.join("a").partitions(Store())
    until(owner.owned)
    group.join("b").partitions()
    until(lambda: ready(owner))
    partition, known = owner.owns(0), owner.followers(0)
    owner.close()
    assert flushed == ["b", "acknowledged"]
    assert owner.followers(0) is owner.followers_changed(0, known) is None
    for call in (
        lambda: owner.replicate(partition, print),
        lambda: owner.withdraw(partition, known.list[0]),
        lambda: owner.admit_copy(0, "1.2.3"),
    ):
        with pytest.raises(folkmoot.NotOwner):
            call()


def test_a_write_needs_the_present_token(session: Session, name: str) -> None:
    owner = start(session, name, min_replicas=1)
    present = owner.owns(0)
    guard = present.guard._replace(token=present.token - 1)
    former = folkmoot.OwnedPartition(present.id, present.name, present.hashes, guard)
    with pytest.raises(folkmoot.NotOwner):
        owner.replicate(former, print)
    with pytest.raises(folkmoot.NotOwner):
        owner.withdraw(former, owner.followers(0).list[0])
    assert ready(owner) == ["b"]


@pytest.mark.usefixtures("session")
def test_tasks_that_hang_are_cancelled(name: str) -> None:
    async def main() -> None:
        begun, ended = [], []

        async def hang(follower: Follower) -> None:
            begun.append(follower)
            with suppress(asyncio.CancelledError):
                await asyncio.Event().wait()
            ended.append(follower)

        async with aio.connect() as session:
            group = session.group(name)
            await group.ensure_map(ranges=1, replicas=2, min_replicas=1)
            owner = await (await group.join("a")).partitions()
            await eventually(owner.owned)
            await (await group.join("b")).partitions()
            await eventually(lambda: ready(owner))
            partition = owner.owns(0)

            write = asyncio.create_task(owner.replicate(partition, hang, patience=NEVER))
            await eventually(lambda: begun)
            write.cancel()
            await eventually(lambda: ended)

            write = asyncio.create_task(owner.replicate(partition, hang, patience=NEVER))
            await eventually(lambda: len(begun) > 1)
            await owner.withdraw(partition, begun[1])
            await write
            await eventually(lambda: len(ended) > 1)

    asyncio.run(main())


def test_the_id_of_the_cluster(session: Session, folkmoot_server: Server) -> None:
    status = json.loads(folkmoot_server.run("--output=json", "cluster", "status"))
    with folkmoot.Client() as client:
        assert client.cluster_id() == session.cluster_id()
    assert f'"{session.cluster_id()}"' in json.dumps(status)
