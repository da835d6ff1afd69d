from dataclasses import dataclass
from typing import Any

import pytest
from folkmoot_sdk import Context, FairQueue, Grant, QueueName, Rejection, Unsigned, Wait, operation
from folkmoot_sdk.testing import Mount, Pending
from projects import load

Lock = load("tests/plugins/load").Load
NAME = {"name": "a"}
SHARED = {"name": "a", "shared": True}
BUILD = {"job": "build"}


@dataclass
class Reboot:
    zone: str
    priority: int


@dataclass
class Zones(FairQueue[Reboot, Grant], name="zones"):
    """One grant for each zone."""

    closed: str = ""

    @operation
    def acquire(
        self, cx: Context, zone: str, priority: int = 0, wait_ms: Unsigned | None = None
    ) -> Grant | Wait:
        return self.enter(cx, QueueName("all"), Reboot(zone, priority), wait_ms)

    def check(self, name: QueueName, request: Reboot) -> None:
        if request.zone == self.closed:
            raise Rejection("closed", "the zone is closed")

    def priority(self, request: Reboot) -> int:
        return request.priority

    def passes_over(self, cx: Context, name: QueueName, request: Reboot) -> bool:
        return cx.tree.stat(f"holders/{name}#{request.zone}") is not None

    def grant(self, cx: Context, name: QueueName, session: int, request: Reboot) -> Grant:
        return Grant.create(cx, f"holders/{name}#{request.zone}", session)


class Costs(FairQueue[str, Grant], name="costs"):
    """A lock that needs 100 ms after each release, and has a bug for unknown jobs."""

    @operation
    def acquire(self, cx: Context, job: str, wait_ms: Unsigned | None = None) -> Grant | Wait:
        return self.enter(cx, QueueName("a"), job, wait_ms)

    @operation
    def cool(self, cx: Context, token: Unsigned, guard: str) -> None:
        cx.tree.write("until", cx.now + 100)
        self.settle_at(cx, Grant(token, guard).delete(cx), cx.now + 100)

    @operation
    def sleep(self, cx: Context, memo: str) -> Wait:
        return Wait(cx.now + 1, memo.encode())

    def grant(self, cx: Context, name: QueueName, session: int, job: str) -> Grant | None:
        if cx.tree.stat("holders/a") or cx.now < (cx.tree.read("until", int) or 0):
            return None
        return Grant.create(cx, "holders/a", session, {"build": "5"}[job])


def hold(mount: Mount, arguments: object) -> tuple[int, Any]:
    session = mount.open_session()
    return session, mount.call(session, "acquire", arguments)


def wait(mount: Mount, arguments: object) -> Pending:
    return mount.call_and_wait(mount.open_session(), "acquire", arguments)


def test_the_nodes_are_those_of_rust() -> None:
    mount = Mount(Zones)
    hold(mount, {"zone": "x"})
    plain = wait(mount, {"zone": "x"})
    wait(mount, {"zone": "x", "priority": 5})
    assert mount.children("queue") == [f"all#-4294967290-{1:020}", f"all#{0:020}"]
    entry = b'{"ticket":%d,"request":{"zone":"x","priority":0}}' % plain.ticket
    assert (node := mount.node(f"queue/all#{0:020}")) and node.data == entry


def test_grants_keep_the_contract() -> None:
    mount = Mount(Lock)
    holder, grant = hold(mount, NAME | {"wait_ms": 0})
    other = mount.open_session()
    assert mount.call_rejected(other, "acquire", NAME | {"wait_ms": 0}).code == "held"
    limited = mount.call_and_wait(other, "acquire", NAME | {"wait_ms": 10})
    entry = {"token": limited.ticket, "guard": f"queue/{mount.children('queue')[0]}"}
    for wrong in [grant, entry]:
        assert mount.call_rejected(other, "release", wrong).code == "not-holder"
    mount.advance(10)
    with pytest.raises(Rejection, match="deadline-exceeded"):
        limited.reply()
    assert mount.children("queue") == []
    assert mount.call(holder, "release", grant) == {}
    mount.call(holder, "acquire", NAME)
    assert mount.call_rejected(holder, "release", grant).code == "not-holder"


def test_a_thousand_writers_are_served_in_turn() -> None:
    mount = Mount(Lock)
    holder, grant = hold(mount, NAME)
    sessions = [mount.open_session() for _ in range(1000)]
    waiters = [mount.call_and_wait(session, "acquire", NAME) for session in sessions]
    for session, waiter in zip(sessions, waiters, strict=True):
        assert waiter.waits
        mount.call(holder, "release", grant)
        holder, grant = session, waiter.reply()


@pytest.mark.parametrize("low_after", [0, 250])
def test_readers_are_served_in_several_calls_and_not_overtaken(low_after: int) -> None:
    mount = Mount(Lock, low_after=low_after)
    holder, grant = hold(mount, NAME)
    readers = [wait(mount, SHARED) for _ in range(1000)]
    mount.call(holder, "release", grant)
    assert readers[-1].waits
    assert mount.call_rejected(holder, "acquire", SHARED | {"wait_ms": 0}).code == "held"
    readers.append(wait(mount, SHARED))
    mount.advance(1001)
    tokens = [reader.reply()["token"] for reader in readers]
    assert tokens == sorted(tokens)


def test_waiters_that_have_given_up_are_skipped() -> None:
    mount = Mount(Lock)
    holder, grant = hold(mount, NAME)
    impatient, last = [wait(mount, NAME) for _ in range(1000)], wait(mount, NAME)
    with mount.delayed_events(lost=True):
        for waiter in impatient:
            waiter.cancel()
        mount.call(holder, "release", grant)
    mount.advance(100)
    assert last.reply()["guard"] == "holders/a" and mount.children("queue") == []


@pytest.mark.parametrize(("lost", "low_after"), [(False, 250), (True, 250), (False, 0)])
def test_the_end_of_a_session_serves_all_its_queues(lost: bool, low_after: int) -> None:
    mount = Mount(Lock, low_after=low_after)
    holder = mount.open_session()
    names = [{"name": f"a/{n}" if n % 2 else f"a {n}"} for n in range(300)]
    for name in names:
        mount.call(holder, "acquire", name)
    waiters = [wait(mount, name) for name in names]
    with mount.delayed_events(lost=lost):
        mount.close_session(holder)
    mount.advance(1000)
    assert all(waiter.reply() for waiter in waiters)


def test_a_higher_priority_comes_first() -> None:
    mount = Mount(Zones)
    holder, grant = hold(mount, {"zone": "x"})
    low, high, later = (wait(mount, {"zone": "x", "priority": it}) for it in (0, 9, 9))
    mount.call(holder, "release", grant)
    assert [it.waits for it in (low, high, later)] == [True, False, True]


def test_a_search_continues_behind_those_that_it_has_passed_over() -> None:
    mount = Mount(Zones, low_after=40)
    holder, grant = hold(mount, {"zone": "x"})
    blocked = [wait(mount, {"zone": "x"}) for _ in range(55)]
    mount.advance(100)
    free = wait(mount, {"zone": "y"})
    mount.advance(100)
    assert free.reply() and all(it.waits for it in blocked)
    # A release withdraws the place of an unfinished search.
    wait(mount, {"zone": "x"})
    assert "all#+resume" in mount.children("queue")
    mount.call(holder, "release", grant)
    mount.advance(100)
    assert [it for it in blocked if not it.waits] == blocked[:1]


def test_a_new_configuration_rejects_only_the_requests_that_it_forbids() -> None:
    mount = Mount(Zones)
    for zone in "xy":
        hold(mount, {"zone": zone})
    x, y = wait(mount, {"zone": "x"}), wait(mount, {"zone": "y"})
    mount.configure({"closed": "y"})
    assert x.waits
    with pytest.raises(Rejection, match="closed"):
        y.reply()


def test_a_request_of_another_version_is_rejected() -> None:
    mount = Mount(Lock)
    hold(mount, NAME)
    waiter = wait(mount, NAME)
    mount.upgrade(Zones)
    with pytest.raises(Rejection, match="bad-arguments"):
        waiter.reply()


@pytest.mark.parametrize("crashes", [False, True])
def test_an_exception_rejects_only_the_request_that_causes_it(crashes: bool) -> None:
    mount = Mount(Costs)
    holder, grant = hold(mount, BUILD)
    unknown, later = wait(mount, {"job": "typo"}), wait(mount, BUILD)
    if crashes:
        mount.close_session(holder)
    else:
        mount.call(holder, "release", grant)
    with pytest.raises(Rejection, match="exception: KeyError: 'typo'"):
        unknown.reply()
    assert later.reply() and "grant, line" in mount.log[0]


def test_a_pause_keeps_the_time_of_settle_at() -> None:
    mount = Mount(Costs, low_after=0)
    holder, grant = hold(mount, BUILD)
    first = wait(mount, BUILD)
    mount.call(holder, "cool", grant)
    wait(mount, BUILD)
    mount.advance(99)
    assert first.waits
    mount.advance(1)
    assert first.reply()


def test_the_memo_of_another_wait_is_ignored() -> None:
    mount = Mount(Costs)
    sleeping = mount.call_and_wait(mount.open_session(), "sleep", {"memo": "job#" + "7" * 300})
    mount.advance(1)
    assert not sleeping.waits


def test_more_permits_admit_those_who_wait() -> None:
    mount = Mount(load("examples/semaphore").Semaphore, {"permits": 1})
    hold(mount, None)
    second, third = wait(mount, None), wait(mount, None)
    mount.configure({"permits": 2})
    assert second.reply() and third.waits
