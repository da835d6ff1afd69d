"""A call of each operation of the HTTP API, on the data of `served.py`."""

from dataclasses import dataclass, field
from itertools import count
from typing import Any

# A token that a double cannot hold.
LARGE = str(2**61 + 1)


@dataclass
class Call:
    operation: str
    parameters: dict[str, Any] = field(default_factory=dict)
    # An object of JSON, or a raw value.
    body: dict[str, Any] | str | None = None
    status: int = 200


def calls(session: str) -> list[Call]:
    """Returns the calls in their order. `session` is the header of a session without writes."""
    held, numbers = {"Folkmoot-Session": session}, count(1)

    def numbered(**parameters: Any) -> dict[str, Any]:
        return {**held, "Folkmoot-Request": next(numbers), **parameters}

    own, node, group = {"id": session.split(".")[0]}, {"path": "/a/b c"}, {"group": "shards"}
    member, grant = {**group, "member": "w2"}, {"path": "/a", "token": LARGE}
    owned = {"partition": 0, "token": LARGE}
    withdrawal = {**owned, "follower": "w1", "incarnation": LARGE}
    # Without a version, a wish takes no number from the session's other writes.
    wishes = {
        "wait_ms": 0,
        "wishes": [{"id": 1, "hold": {"mount": "/locks", "argument": {"name": "wished"}}}],
        "watches": [{"id": 1, "path": "/a", "scope": "recursive", "data": True, "snapshot": True}],
    }
    steps = [
        {"op": "create", "path": "/m"},
        {"op": "set", "path": "/m", "data_hex": "ff"},
        {"op": "check", "path": "/m", "version": 1},
        {"op": "delete", "path": "/m"},
    ]
    branching = {
        "if": [{"path": "/m", "mzxid": LARGE, "is": "greater"}],
        "operations": [],
        "else": [
            {"op": "get", "path": "/m"},
            {"op": "put", "path": "/m/n", "data": "", "parents": True},
            {"op": "get", "path": "/m"},
        ],
    }
    acquire = {"operation": "acquire", "argument": {"name": "own"}}
    take = {"operation": "take", "data": '{"name": "empty"}'}
    return [
        Call("whoami"),
        Call("openapi"),
        Call("createNode", {**node, "parents": True}, {"ttl_ms": 600_000}, 201),
        Call("setNode", node, {"data": "red", "version": 0}),
        Call("setNode", node, {"data": "", "guards": [grant]}, 409),
        Call("setNode", {"path": "a/new", "create": True}, {"data": ""}, 201),
        Call("putRaw", {"path": "a/raw/value"}, "blue", 201),
        Call("getRaw", {"path": "a/raw/value"}),
        Call("getNode", node),
        Call("listNode", {"path": "a", "data": True}),
        Call("getTree", {"path": "a", "prefix": "r", "limit": 1}),
        Call("readNodes", {}, {"paths": ["/a/new", "/missing"]}),
        Call("watchNode", {**node, "snapshot": True, "count": 0}),
        Call("watchNode", {**node, "from": LARGE, "Last-Event-ID": LARGE}, status=410),
        Call("deleteNode", {"path": "a", "recursive": True}),
        Call("createRoot", {}, {"sequential": True}, 201),
        Call("setRoot", {}, {"data": ""}),
        Call("getRoot"),
        Call("listRoot", {"stat": True}),
        Call("getRootTree", {"recursive": False, "data": False}),
        Call("watchRoot", {"snapshot": True, "count": 0}),
        Call("deleteRoot", status=409),
        Call("multi", {}, {"operations": steps}),
        Call("multi", {}, branching),
        Call("openSession", {}, {"program": "generated"}, 201),
        Call("call", numbered(mount="queues"), take, 202),
        Call("getWait", {**held, "number": 1, "wait_ms": 0}, status=202),
        Call("cancelWait", numbered(number=1)),
        Call("acknowledge", numbered(), {"waits": [1]}),
        Call("call", numbered(mount="locks"), acquire),
        Call("joinGroup", numbered(**member), {"zone": "a", "meta": {"rack": "1"}}),
        Call("heartbeat", held, {"members": [member], "grants": [grant]}),
        Call("sync", held, wishes),
        Call("reportHealth", numbered(**member), {"healthy": True}),
        Call("reportPartitions", numbered(**member), {"released": [{**owned, "move": LARGE}]}),
        Call("declinePartitions", numbered(**member), {"declines": [{**owned, "kind": "failed"}]}),
        Call("reportLoads", held | member, {"loads": [{**owned, "load": 1}]}),
        Call("reportSamples", held | member, {"ranges": [{**owned, "samples": []}]}),
        Call("getStatus"),
        Call("listSessions"),
        Call("getSession", own),
        Call("listMounts"),
        Call("showMount", {"path": "locks/own"}),
        Call("listPlugins"),
        Call("listGroups"),
        Call("listTargets", {**group, "address_key": "rack"}),
        Call("getGroup", group),
        Call("ensureMap", group, {"approval_percent": 40}),
        Call("getMap", group),
        Call("getMapOverview", group),
        Call("getMapRanges", group),
        Call("followMap", {**group, "duration_ms": 0}),
        Call("routeKey", {**group, "key": "user:17"}),
        Call("explainPartition", {**group, "partition": 1}),
        # Only a map with readiness has followers that can be withdrawn.
        Call("ensureMap", group, {"readiness": True}),
        Call("withdrawFollowers", numbered(**member), {"withdrawals": [withdrawal]}),
        Call("drainMember", member, {"drain": True}),
        Call("leaveGroup", numbered(**member)),
        Call("closeSession", held),
        Call("listEndedSessions"),
        Call("getSession", own),
    ]
