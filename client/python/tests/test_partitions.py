"""Groups, owners of partitions and routers."""

import asyncio
import threading

import pytest

import folkmoot
from folkmoot import OwnedPartition, Partition, Session, aio
from folkmoot.testing import Server
from support import PATIENCE, eventually, until


class Recorder(folkmoot.PartitionHandler):
    def __init__(self) -> None:
        self.calls: list[str] = []
        self.may_return = threading.Event()

    def prepare(self, partition: Partition) -> None:
        self.calls.append("prepare")
        if self.calls == ["prepare"]:
            raise OSError("the first attempt fails")

    def assigned(self, partition: OwnedPartition) -> None:
        self.calls.append("assigned")

    def revoked(self, partition: OwnedPartition) -> None:
        self.calls.append("revoked")
        assert self.may_return.wait(PATIENCE)
        self.calls.append("returns")

    def lost(self, partition: OwnedPartition) -> None:
        self.calls.append("lost")


@pytest.fixture
def group(folkmoot_server: Server, name: str) -> str:
    folkmoot_server.run("partition", "create", name, "--ranges", "1")
    return name


def test_a_store_declares_its_data(session: Session, name: str) -> None:
    group = session.group(name)
    assert group.ensure_map(ranges=1, replicas=3, holds_data=True, min_replicas=3)
    assert not group.ensure_map(on_loss="wait", offline_delay=300, min_replicas=3)
    assert group.ensure_map(min_replicas=2)


def test_a_service_ensures_its_map(session: Session, name: str) -> None:
    group = session.group(name)
    with pytest.raises(folkmoot.FolkmootError, match="absent is not installed"):
        group.ensure_map(ranges=2, policy="absent")
    assert group.ensure_map(ranges=3, offline_delay=0.5, policy="none")
    assert group.ensure_map(replicas=2)
    assert not group.ensure_map(ranges=4, offline_delay=0.5)
    with group.router() as router:
        assert len(router.routes()) == 3


def test_members(session: Session, other: Session, name: str) -> None:
    group = other.group(name)
    with group.discover() as discovery:
        assert discovery.next() == []
        assert discovery.age() == 0
        with session.group(name).join("a", "a:1", zone="z", meta={"role": "db"}) as member:
            facts = ("a", "alive", True, "a:1", "z", {"role": "db"}, member.incarnation)
            assert discovery.next() == group.members() == [folkmoot.MemberInfo(*facts)]
            with pytest.raises(folkmoot.MemberInUse):
                group.join("a")
            member.report(healthy=False)
            until(lambda: not discovery.members()[0].is_available)
            group.drain("a")
            assert group.members()[0].state == "draining"
            group.undrain("a")
            assert group.members()[0].state == "alive"
        assert [info.state for info in group.members() if info.state != "gone"] == []
    until(discovery.age)
    with group.join("b") as member:
        member.announce_restart(5)
    assert group.members()[-1].state == "alive"


def test_a_partition_moves_after_its_callback_has_returned(
    session: Session, other: Session, folkmoot_server: Server, group: str
) -> None:
    first, second = Recorder(), Recorder()
    owner = session.group(group).join("a", "a:1").partitions(first)
    until(lambda: "assigned" in first.calls)
    (owned,) = owner.owned()
    assert owned == owner.owns(0) == owner.owns_key("key") and owned.hashes == (0, 2**64 - 1)
    owner.report_load(0, 7)
    router = other.group(group).router()
    assert router.route("key").owner == folkmoot.RouteMember("a", "a:1", "")
    assert (router.routes()[0].layout, router.age()) == (owner.layout(), 0)

    successor = other.group(group).join("b", "b:1").partitions(second)
    folkmoot_server.run("partition", "move", group, "0", "b")
    until(lambda: "revoked" in first.calls)
    assert owner.owns(0) and second.calls == ["prepare", "prepare"]
    first.may_return.set()
    next(routes for routes in router if routes[0].owner and routes[0].owner.id == "b")
    until(lambda: "assigned" in second.calls)
    assert owner.owned() == [] and successor.owns(0).token > owned.token
    with pytest.raises(folkmoot.GuardFailed):
        session.guarded_by(owned.guard).create(f"/{group}")
    second.may_return.set()
    other.close()
    assert second.calls[-2:] == ["revoked", "returns"] and successor.wait_ended(0)
    assert first.calls[-3:] == ["assigned", "revoked", "returns"]


def test_a_partition_whose_callback_keeps_failing_goes_to_another_member(
    session: Session, other: Session, group: str
) -> None:
    class Broken(Recorder):
        def assigned(self, partition: OwnedPartition) -> None:
            super().assigned(partition)
            raise OSError("the disk is broken")

    broken = Broken()
    owner = session.group(group).join("a").partitions(broken)
    until(lambda: "assigned" in broken.calls)
    successor = other.group(group).join("b").partitions()
    until(successor.owned)
    assert owner.owned() == []
    assert broken.calls[:8] == ["prepare"] * 2 + ["assigned", "lost"] * 3
    assert broken.calls[2:] == ["assigned", "lost"] * broken.calls.count("assigned")


def test_an_only_member_keeps_its_replica_while_its_callback_fails(
    session: Session, group: str
) -> None:
    tokens: list[int] = []

    class Recovering(folkmoot.PartitionHandler):
        def assigned(self, partition: OwnedPartition) -> None:
            tokens.append(partition.token)
            if len(tokens) < 5:
                raise OSError("the database is down")

    owner = session.group(group).join("a").partitions(Recovering())
    until(lambda: len(tokens) == 5)
    assert tokens == [owner.owns(0).token] * 5


def test_named_partitions(session: Session, folkmoot_server: Server, name: str) -> None:
    folkmoot_server.run("partition", "create", name, "--name=eu", "--name=us")
    owner = session.group(name).join("a").partitions()
    until(lambda: len(owner.owned()) == 2)
    with session.group(name).router() as router:
        assert router.route("us").partition == Partition(owner.owns_key("us").id, "us", None)
        assert owner.owns_key("eu").name == "eu"
        assert router.route("asia") is owner.owns_key("asia") is None


def test_lost_waits_for_a_thread(
    session: Session, other: Session, folkmoot_server: Server, group: str
) -> None:
    handler = Recorder()
    owner = session.group(group).join("a").partitions(handler)
    until(owner.owned)
    other.group(group).join("b").partitions()
    folkmoot_server.run("partition", "move", group, "0", "b")
    until(lambda: "revoked" in handler.calls)
    folkmoot_server.run("session", "expire", str(session.id), "--now")
    until(lambda: not owner.owned())
    assert not owner.wait_ended(0.05)
    handler.may_return.set()
    with pytest.raises(folkmoot.SessionEnded):
        owner.wait_ended(PATIENCE)
    assert handler.calls[-3:] == ["revoked", "returns", "lost"]


# A first partition takes up to a fifth of the timeout, and the leave must take far less than all.
@pytest.mark.parametrize(("slow", "timeout"), [("assigned", 50), ("revoked", 8)])
def test_a_leave_cancels_an_endless_task(
    session: Session, group: str, slow: str, timeout: float
) -> None:
    calls = []

    class Slow(aio.PartitionHandler):
        async def assigned(self, partition: OwnedPartition) -> None:
            calls.append("assigned")
            if slow == "assigned":
                await self.revoked(partition)

        async def revoked(self, partition: OwnedPartition) -> None:
            try:
                await asyncio.Event().wait()
            finally:
                await asyncio.sleep(0.01)
                calls.append("cancelled")

        async def lost(self, partition: OwnedPartition) -> None:
            calls.append("lost")

    async def main() -> None:
        async with aio.connect(session_timeout=timeout) as session:
            member = await session.group(group).join("a")
            with pytest.raises(TypeError, match="async def"):
                await member.partitions(Recorder())
            owner = await member.partitions(Slow())
            await eventually(lambda: calls)
            await asyncio.wait_for(member.leave(), 20)
            assert await owner.wait_ended(PATIENCE) and owner.owned() == []

    asyncio.run(main())
    assert calls == ["assigned", "cancelled", "lost"]


def test_a_callback_can_close_its_session(session: Session, group: str) -> None:
    class Quitter(Recorder):
        def assigned(self, partition: OwnedPartition) -> None:
            session.close()
            self.calls.append("closed")

    handler = Quitter()
    handler.may_return.set()
    assert session.group(group).join("a").partitions(handler).wait_ended(PATIENCE)
    assert handler.calls[-3:] == ["closed", "revoked", "returns"]
    until(lambda: session.state is folkmoot.SessionState.CLOSED)


def test_a_member_has_one_owner_at_a_time(session: Session, name: str) -> None:
    member = session.group(name).join("a")
    with member.partitions(), pytest.raises(folkmoot.Refused, match="already has an owner"):
        session.group(name).join("a").partitions()
    member.partitions()


def test_callbacks_share_their_threads(
    session: Session, folkmoot_server: Server, name: str, caplog: pytest.LogCaptureFixture
) -> None:
    folkmoot_server.run("partition", "create", name, "--ranges", "16", "--readiness", "false")
    threads, may_return = {}, threading.Event()

    class Slow(folkmoot.PartitionHandler):
        def assigned(self, partition: OwnedPartition) -> None:
            threads[partition.id] = threading.current_thread()
            assert may_return.wait(PATIENCE)

    owner = session.group(name).join("a").partitions(Slow(), threads=2)
    waiting = owner._pool._waiting["assigned"]
    until(lambda: (len(threads), len(waiting)) == (2, 14))
    (warning,) = caplog.messages
    assert "`assigned`" in warning and "`threads=2`" in warning

    # The full pool does not keep a lost partition from moving.
    failed = owner.owns(min(waiting))
    owner.fail(failed.id)
    with pytest.raises(folkmoot.GuardFailed):
        until(lambda: not session.guarded_by(failed.guard).put(f"/{name}", ""))
    may_return.set()
    others = set(range(16)) - {failed.id}
    until(lambda: others <= set(threads))
    assert len({threads[id] for id in others}) <= 2


def test_hundreds_of_partitions_are_served_inside_assigned(
    session: Session, folkmoot_server: Server, name: str, caplog: pytest.LogCaptureFixture
) -> None:
    folkmoot_server.run("partition", "create", name, "--ranges", "300")
    serving, has_owner = set(), threading.Event()

    class Looping(folkmoot.PartitionHandler):
        def assigned(self, partition: OwnedPartition) -> None:
            serving.add(partition.id)
            assert has_owner.wait(PATIENCE)
            until(lambda: not owner.owns(partition.id))

        def lost(self, partition: OwnedPartition) -> None:
            # The lease has not had to end for this.
            assert owner.owns(partition.id)
            serving.remove(partition.id)

    with session.group(name).join("a").partitions(Looping()) as owner:
        until(lambda: len(serving) == 300)
        has_owner.set()
    assert not serving and not caplog.messages


def test_the_end_of_the_loop_revokes_partitions(session: Session, group: str) -> None:
    serving = asyncio.Event()

    async def main() -> aio.Session:
        class Flushing(aio.PartitionHandler):
            async def assigned(self, partition: OwnedPartition) -> None:
                serving.set()

            async def revoked(self, partition: OwnedPartition) -> None:
                await own.guarded_by(partition.guard).create(f"/{group}")

        own = await aio.connect()
        await (await own.group(group).join("a")).partitions(Flushing())
        await serving.wait()
        return own

    own = asyncio.run(main())
    assert session.exists(f"/{group}")
    asyncio.run(own.close())
