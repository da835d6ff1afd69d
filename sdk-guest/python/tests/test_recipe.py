from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Any

import pytest
from folkmoot_sdk import (
    Context,
    Event,
    FairQueue,
    Grant,
    QueueName,
    Recipe,
    Rejection,
    Timer,
    Wait,
    migration,
    operation,
)
from folkmoot_sdk.testing import Fault, Mount
from projects import load


@dataclass(slots=True)
class Alarm(Recipe, name="alarm", version="1.0.0", views={"Rings": "rings/{number}"}):
    delay_ms: int = 100

    @operation(rejects=["busy"])
    def sleep_once(self, cx: Context, note: str = "") -> str | Wait:
        """Waits for
        the alarm.

        This is no part of the summary.
        """
        cx.tree.put("note", note)
        if cx.timers.cancel("ring"):
            raise Rejection("busy", "somebody sleeps", at=cx.now)
        cx.timers.set("ring", cx.now + self.delay_ms, str(cx.zxid))
        return Wait()

    def on_event(self, cx: Context, event: Event) -> None:
        if isinstance(event, Timer):
            cx.waits.complete(int(event.payload), "awake")


class AlarmWithMemo(Recipe, name="alarm", state_version=3):
    @migration(from_version=1)
    def add_memo(self, cx: Context) -> None:
        cx.tree.write("memo", 1)

    @migration(back_to=1)
    def remove_memo(self, cx: Context) -> None:
        cx.tree.delete("memo")


class Between(Recipe, name="alarm", state_version=2):
    pass


def test_the_description_comes_from_the_class() -> None:
    description = Mount(Alarm).description
    assert description["views"] == [{"title": "Rings", "nodes": "rings/{number}"}]
    assert description["configuration"]["properties"] == {"delay_ms": {"type": "integer"}}
    assert description["operations"] == [
        {
            "name": "sleep-once",
            "summary": "Waits for the alarm.",
            "arguments": {
                "type": "object",
                "properties": {"note": {"type": "string"}},
                "required": [],
                "additionalProperties": False,
            },
            "reply": {"type": "string"},
            "rejections": ["busy"],
            "may_wait": True,
            "grants": False,
        }
    ]


def test_a_rejection_undoes_the_call_and_a_timer_ends_the_wait() -> None:
    mount = Mount(Alarm, {"delay_ms": 5})
    session = mount.open_session()
    sleeping = mount.call_and_wait(session, "sleep-once", {"note": "first"})
    rejection = mount.call_rejected(session, "sleep-once", {"note": "second"})
    assert (rejection.code, rejection.details) == ("busy", {"at": "0"})
    assert (node := mount.node("note")) and node.data == b"first"
    mount.advance(4)
    assert sleeping.waits
    mount.advance(1)
    assert sleeping.reply() == "awake"


class Fractions(Recipe, name="a"):
    @operation
    def start(self, cx: Context, seconds: Any) -> None:
        cx.timers.set("end", cx.now + seconds * 1000)

    def on_event(self, cx: Context, event: Event) -> None:
        if isinstance(event, Timer):
            cx.log(event.due)


def test_a_time_reaches_the_kernel_as_an_integer() -> None:
    mount = Mount(Fractions)
    mount.call(mount.open_session(), "start", {"seconds": 0.0025})
    mount.advance(3)
    assert mount.log == ["3"]


def test_wrong_requests_are_rejected() -> None:
    mount = Mount(Alarm)
    session = mount.open_session()
    assert mount.call_rejected(session, "on-event").code == "unknown-operation"
    assert mount.call_rejected(session, "sleep-once", {"cx": 1}).code == "bad-arguments"
    for recipe in (Alarm, Between):
        with pytest.raises(Rejection, match="bad-configuration: unknown field 'delay'"):
            Mount(recipe, {"delay": 1})


def test_only_declared_versions_are_converted() -> None:
    mount = Mount(Alarm)
    with pytest.raises(Rejection, match="no-migration"):
        mount.upgrade(Between)
    mount.upgrade(AlarmWithMemo)
    assert mount.description["migrates_back_to"] == 1 and mount.node("memo")
    with pytest.raises(Rejection, match="no-migration"):
        mount.upgrade(Between)
    mount.upgrade(Alarm)
    assert not mount.node("memo")
    with pytest.raises(Rejection, match="cannot convert state version 2"):
        Mount(Between).upgrade(AlarmWithMemo)


class Unreleasable(Recipe, name="a"):
    @operation
    def take(self, cx: Context) -> Grant:
        return Grant.create(cx, "holders/a", cx.caller)


class Tickets(FairQueue[None, int], name="a"):
    def grant(self, cx: Context, name: QueueName, session: int, request: None) -> int:
        return 0


class Patient(Tickets, name="a"):
    @operation
    def acquire(self, cx: Context) -> Grant:
        return Grant.create(cx, "holders/a", cx.caller)


class Untyped(Recipe, name="a"):
    @operation
    def add(self, cx: Context, amount) -> None: ...  # type: ignore[no-untyped-def]  # noqa: ANN001


class Undecorated(Recipe, name="a"):
    permits: int = 3


class Unfinished(FairQueue[None, Grant], name="a"):
    pass


@pytest.mark.parametrize(
    ("recipe", "message"),
    [
        (Unreleasable, "needs an operation `release`"),
        (Patient, "needs the parameter `wait_ms"),
        (Untyped, "annotation for `amount`"),
        (Undecorated, "@dataclass"),
        (Unfinished, "must implement grant"),
        (Recipe, "has no name"),
    ],
)
def test_a_mistake_in_the_class_fails_the_build(recipe: Any, message: str) -> None:
    with pytest.raises(TypeError, match=message):
        Mount(recipe)


type Answer = Grant | Wait


class Aliased(Tickets, name="a"):
    @operation
    def take(self, cx: Context) -> Answer:
        return Grant.create(cx, "holders/a", cx.caller)


def test_an_alias_of_a_result_declares_its_wait_and_its_grant() -> None:
    (take,) = (it for it in Mount(Aliased).description["operations"] if it["name"] == "take")
    assert take["may_wait"] and take["grants"]


def test_a_queue_without_grants_has_no_release() -> None:
    assert Mount(Tickets).description["operations"] == []


class Careless(Recipe, name="a", capabilities=["revoke", "outside"]):
    @operation
    def read(self, cx: Context, times: int) -> int:
        return sum(cx.tree.read("text", int) or 0 for _ in range(times))

    @operation
    def write(self, cx: Context, path: str) -> None:
        cx.tree.put(path, "text")

    @operation
    def evict(self, cx: Context) -> dict[str, Any]:
        grant = Grant.create(cx, "a/b/c", cx.caller)
        assert cx.revoke(grant.guard, grant.token) and not cx.revoke(grant.guard, 0)
        return vars(grant)

    @operation
    def look(self, cx: Context, path: str) -> list[str]:
        return cx.outside.children(path)

    @operation
    def count(self, cx: Context) -> int:
        return len(list(cx.outside.members("web")))


def test_errors_of_the_tree_reject_and_limits_fault() -> None:
    mount = Mount(Careless)
    session = mount.open_session()
    assert mount.call(session, "read", {"times": 1000}) == 0
    with pytest.raises(Fault):
        mount.call(session, "read", {"times": 1001})
    mount.call(session, "write", {"path": "text"})
    assert mount.call_rejected(session, "read", {"times": 1}).code == "bad-value"
    assert mount.call_rejected(session, "write", {"path": "a/b"}).code == "no-parent"
    assert mount.call_rejected(session, "write", {"path": "../b"}).code == "bad-path"
    assert mount.call_rejected(session, "evict").code == "not-granted"


def test_capabilities_reach_only_what_is_allowed() -> None:
    mount = Mount(Careless, allow=["revoke", "read:/a", "group:web"])
    session = mount.open_session()
    assert mount.is_revoked(mount.call(session, "evict"))
    mount.set_outside("/a/b/c", "")
    assert mount.call(session, "look", {"path": "/a"}) == ["b"]
    assert mount.call_rejected(session, "look", {"path": "/ab"}).code == "not-granted"
    for number in range(250):
        mount.set_member("web", str(number))
    assert mount.call(session, "count") == 250


def test_another_identity_with_the_role_approves() -> None:
    mount = Mount(load("examples/four-eyes").FourEyes)
    ann, bob = (mount.open_session(name, ["approver"]) for name in ["ann", "bob"])
    assert mount.call(ann, "propose") == "ann"
    assert mount.call_rejected(mount.open_session(), "approve").code == "no-approver"
    assert mount.call_rejected(ann, "approve").code == "no-proposal"
    assert mount.call(bob, "approve") == "ann"


def test_a_restart_waits_for_the_window_and_for_the_group() -> None:
    settings = {"group": "web", "available_min": 1, "opens_at": 2, "hours": 1}
    recipe = load("examples/restart-budget").RestartBudget
    mount = Mount(recipe, settings, allow=["clock", "group:web"])
    mount.set_date(datetime(2030, 1, 1, 1, tzinfo=UTC))
    mount.set_member("web", "a")
    mount.set_member("web", "b", "suspect")
    restart = mount.call_and_wait(mount.open_session(), "acquire", {"member": "a"})
    mount.set_member("web", "b")
    mount.advance(3_599_999)
    assert restart.waits
    mount.advance(1)
    assert restart.reply()["guard"] == "holders/restart#a"
