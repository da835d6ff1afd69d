"""Tests the rebalancer of a raw project. The argument is the repository."""

import sys
from collections import namedtuple
from importlib import import_module
from types import SimpleNamespace

# Only a component has the generated bindings.
Data = namedtuple("Data", "value")
bindings = SimpleNamespace(
    Table=namedtuple("Table", "name rows columns"),
    Column=namedtuple("Column", "name data"),
    Data_Strings=Data,
    Data_F64s=Data,
    Data_U32s=Data,
    Data_U64s=Data,
    Data_Other=bytes,
    Err=Exception,
    Rejection=None,
    log=sys.stderr,
    exports=SimpleNamespace(Planner=object),
)
sys.modules["componentize_py_types"] = bindings
for module in ["", ".imports", ".imports.tables", ".imports.types"]:
    sys.modules[f"wit_world{module}"] = bindings
sys.path[:0] = [f"{sys.argv[1]}/cli/templates/python-raw", f"{sys.argv[1]}/tests/plugins/raw/rebalancer"]
plugin, policy = import_module("plugin"), import_module("policy")


def table(name, rows):
    return policy.write(name, {column: Data for row in rows for column in row}, rows)


def tables(intents, holders):
    members = [{"name": f"m{row}", "live": 1, "intent": it} for row, it in enumerate(intents)]
    replicas = [
        {"partition": partition, "member": member, "role": min(at, 1)}
        for partition, rows in enumerate(holders)
        for at, member in enumerate(rows)
    ]
    partitions = [{"replicas": 3}] * len(holders)
    return [table("members", members), table("partitions", partitions), table("replicas", replicas)]


def plan(intents, holders):
    """Lets the policy plan, and changes the holders accordingly."""
    answer = plugin.Planner().plan(tables(intents, holders))
    assign = {column.name: column.data.value for column in answer[0].columns}
    for at, partition in enumerate(assign["partition"]):
        holders[partition] = assign["members"][slice(*assign["members.offsets"][at : at + 2])]
    return policy.read(answer)


draft = plugin.Draft([
    *tables([0, 0], [[0]]),
    table("meta", [{"member": 1, "name": "version", "value": "2"}]),
    table("moves", [{"partition": 0, "from": 0, "to": 1, "state": 1}]),
    table("request", [{"now": 7}]),
])
assert [member.meta for member in draft.members] == [{}, {"version": "2"}]
assert draft.partitions[0].failed_at is draft.members[1]
assert draft.now == 7

# A new member owns its share.
holders = [[]] * 48
plan([0] * 4, holders)
assert plan([0] * 5, holders)["again"]
owned = [sum(members[0] == row for members in holders) for row in range(5)]
assert max(owned) - min(owned) <= 2, owned
assert not plan([0] * 5, holders)["assign"]

# Two holders drain, and only one member can replace them.
stuck = plan([0, 2, 2, 0], [[0, 1, 2]])
assert not stuck["assign"] and not stuck["again"], stuck
assert stuck["reasons"][stuck["unplaced"][0]["reason"]]["text"] == "no member can hold it"

# A range that the plan moves is not split.
draft = plugin.Draft([
    *tables([0, 0], [[0]] * 4),
    table("samples", [{"partition": 1, "hash": 2**63 + 1}]),
    table("request", [{"partitions-max": 9}]),
])
moved, hot, *cold = draft.partitions
draft.add(moved, draft.members[1])
draft.split(moved, [1], "moved")
draft.split(hot, [hot.samples[0]["hash"]], "split")
draft.merge(*cold, "merge")
draft.report_hot_key(1, 2, "hot")
rows = policy.read(draft.tables("placed"))
assert [row["points"] for row in rows["split"]] == [2**63 + 1]
for name in ["split", "merge", "hot"]:
    assert rows["reasons"][rows[name][0]["reason"]]["text"] == name
print("ok")
