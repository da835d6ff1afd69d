"""The facts that a member needs if it stores data."""

import asyncio
from unittest.mock import Mock

import pytest

import folkmoot
from folkmoot import OwnedPartition, Partition, Preparation, Session, Source, aio
from folkmoot._blocking import _owner
from folkmoot.testing import Server
from support import eventually, until


class Store(folkmoot.PartitionHandler):
    def __init__(self) -> None:
        self.calls: list[object] = []

    def started(self, *arguments: object) -> None:
        self.calls.append("a method of the application")

    def replicas_at_start(self, replicas: list[Partition]) -> None:
        self.calls.append(replicas)

    def prepare(self, partition: Partition) -> None:
        self.calls.append(Preparation.current())

    def assigned(self, partition: OwnedPartition) -> None:
        self.calls.append(Preparation.current() or "assigned")


def test_a_restarted_member_learns_of_its_data(
    session: Session, folkmoot_server: Server, name: str
) -> None:
    folkmoot_server.run("partition", "create", name, "--name=eu")
    with folkmoot.connect() as former:
        member = former.group(name).join("a")
        member.partitions(store := Store())
        until(lambda: "assigned" in store.calls)
        assert store.calls[1:] == [Preparation("empty", None), "assigned"]
        member.announce_restart(3600)
    session.group(name).join("b").partitions(stranger := Store())
    until(lambda: stranger.calls)
    assert stranger.calls[0] == []
    session.group(name).join("a").partitions(store := Store())
    until(lambda: "assigned" in store.calls)
    assert store.calls == [[Partition(0, "eu", None)], Preparation("current", None), "assigned"]


def test_a_follower_learns_of_its_source_even_after_a_failed_start(
    session: Session, folkmoot_server: Server, name: str, caplog: pytest.LogCaptureFixture
) -> None:
    folkmoot_server.run("partition", "create", name, "--name=eu", "--replicas=2")
    owner = session.group(name).join("a", "a:1").partitions()
    until(owner.owned)
    assert owner.preparation(0) is None
    seen = []

    class Follower(aio.PartitionHandler):
        async def replicas_at_start(self, replicas: list[Partition]) -> None:
            raise OSError("the disk is busy")

        async def prepare(self, partition: Partition) -> None:
            seen.append(Preparation.current())
            await asyncio.Event().wait()

    async def main() -> None:
        async with aio.connect() as other:
            member = await other.group(name).join("b")
            follower = await member.partitions(Follower())
            await eventually(lambda: seen)
            source = Source("a", "a:1", owner.owns(0).token)
            assert seen[0] == follower.preparation(0) == Preparation("empty", source)
            assert Preparation.current() is None

    asyncio.run(main())
    assert "the callback `replicas_at_start` has failed" in caplog.messages


@pytest.mark.usefixtures("session")
def test_a_copy_begins_again_when_its_source_ends(folkmoot_server: Server, name: str) -> None:
    folkmoot_server.run("partition", "create", name, "--name=eu")
    sources = []

    class Target(aio.PartitionHandler):
        async def prepare(self, partition: Partition) -> None:
            source = Preparation.current().source
            sources.append(source and source.member)
            await asyncio.Event().wait()

    async def main() -> None:
        async with aio.connect() as second:
            async with aio.connect() as first:
                member = await first.group(name).join("a")
                await eventually((await member.partitions()).owned)
                await (await second.group(name).join("b")).partitions(Target())
                folkmoot_server.run("partition", "move", name, "0", "b")
                await eventually(lambda: sources)
                await member.announce_restart(3600)
            await eventually(lambda: len(sources) > 1)
            assert sources == ["a", None]

    asyncio.run(main())


@pytest.mark.parametrize("is_store", [False, True])
def test_only_a_store_asks_for_inherited_replicas_and_for_sources(
    session: Session,
    folkmoot_server: Server,
    name: str,
    monkeypatch: pytest.MonkeyPatch,
    is_store: bool,
) -> None:
    callbacks, stream = {}, _owner.Stream

    def observe(call: tuple) -> tuple:
        callbacks[call[0]] = call[-1] and Mock(wraps=call[-1])
        return (*call[:-1], callbacks[call[0]])

    monkeypatch.setattr(_owner, "Stream", lambda apart, calls, _: stream(apart, calls, observe))
    folkmoot_server.run("partition", "create", name, "--name=eu")
    until(session.group(name).join("a").partitions(Store() if is_store else None).owned)
    callbacks["replicas_at_start"].finish.assert_called_once_with(is_store)
    assert callbacks["prepare"].preparation.called == is_store


def test_the_hash_of_a_key_is_in_its_range(
    session: Session, folkmoot_server: Server, name: str
) -> None:
    assert folkmoot.key_hash(b"") == 0x2D06800538D394C2
    folkmoot_server.run("partition", "create", name, "--ranges=64")
    with session.group(name).router() as router:
        for key in ("user:17", "\u00e9", b"\xff"):
            first, last = router.route(key).partition.hashes
            assert first <= folkmoot.key_hash(key) <= last
    with pytest.raises(TypeError):
        folkmoot.key_hash(17)
