import os
import subprocess
import sys
from collections.abc import Iterator

import pytest
from folkmoot_sdk.detector import FailureDetector, Observer, Subject, Verdict, assess_tables
from folkmoot_sdk.rebalancer import Draft
from folkmoot_sdk.tables import NONE, Tables, to_rows
from folkmoot_sdk.testing import PartitionMap
from projects import ROOT, load

Fewest = load("cli/templates/python-rebalancer").Fewest


def partition_map(members: str, partitions: int, replicas: int) -> PartitionMap:
    shards = PartitionMap(Fewest(), partitions, replicas)
    for name in members:
        shards.join(name, meta={"version": name})
    return shards


@pytest.mark.parametrize("kind", ["recipe", "rebalancer", "failure-detector"])
def test_the_tests_of_a_template_pass(kind: str) -> None:
    subprocess.run(
        [sys.executable, "-B", "-m", "unittest", "test_plugin"],
        cwd=ROOT / f"cli/templates/python-{kind}",
        env=os.environ | {"PYTHONPATH": str(ROOT / "sdk-guest/python")},
        check=True,
    )


def test_a_new_member_owns_its_share() -> None:
    shards = partition_map("abcd", 48, 3)
    shards.settle()
    shards.join("e")
    assert shards.plan().tables["again"]
    owned = [sum(holders[0] == name for holders in shards.holders) for name in "abcde"]
    assert max(owned) - min(owned) <= 2
    shards.lose("a")
    assert shards.settle() == {"a": 0, "b": 36, "c": 36, "d": 36, "e": 36}


def test_a_replica_is_given_up_only_for_another() -> None:
    shards = partition_map("abcd", 1, 3)
    shards.settle()
    shards.drain("b")
    shards.drain("c")
    plan = shards.plan().tables
    assert not plan["assign"] and not plan["again"]
    assert plan["reasons"][plan["unplaced"][0]["reason"]]["text"] == "no member can hold it"


def test_a_draft_reads_facts_and_keeps_pins_and_capacities() -> None:
    shards = partition_map("ab", 2, 1)
    shards.holders = [["a"], ["a"]]
    shards.members["b"]["capacity"] = 1
    shards.partitions[0] |= {"weight": 1, "pin": 1}
    shards.partitions[1] |= {"weight": 1}
    failed = {"partition": 1, "from": 0, "to": 1, "state": 1}
    draft = Draft(shards.tables() | {"moves": [failed]})
    (a, b), (pinned, other) = draft.members, draft.partitions
    assert (b.meta, other.failed_at) == ({"version": "b"}, b)
    assert draft.changes() == [pinned] and pinned.members == [b]
    assert draft.targets(other, a) == []
    draft.remove(pinned, b)
    assert draft.targets(other, a) == [b]


def test_a_range_that_moves_is_not_split() -> None:
    shards = partition_map("ab", 4, 1)
    shards.holders = [["a"]] * 4
    sample = {"partition": 1, "hash": 2**63 + 1, "load": 1.0, "before": 0.0}
    draft = Draft(shards.tables() | {"samples": [sample], "request": [{"partitions-max": 9}]})
    moved, hot, cold, colder = draft.partitions
    draft.move(moved, *draft.members)
    draft.split(moved, [1], "moved")
    draft.split(hot, [hot.samples[0].hash], "split")
    draft.merge(cold, colder, "merge")
    draft.report_hot_key(1, 2, "hot")
    plan = draft.finish("assign").tables
    assert [row["points"] for row in plan["split"]] == [[2**63 + 1]]
    for name in ["assign", "split", "merge", "hot"]:
        assert plan["reasons"][plan[name][0]["reason"]]["text"] == name


def test_a_later_column_of_lists_hides_no_rows() -> None:
    rows = to_rows({"key": [7, 8], "tags": [], "tags.offsets": [0, 0, 0]})
    assert rows == [{"key": 7}, {"key": 8}]


class Reporter(FailureDetector, name="reporter"):
    def assess(self, subjects: list[Subject], observer: Observer) -> Iterator[Verdict]:
        for it in subjects:
            why = f"{it.class_} {it.zone and it.zone.name} {it.intervals_ms}"
            yield Verdict(it, hold_ms=observer.lag_ms, why=why)


def test_a_detector_gets_known_columns_as_fields() -> None:
    subject = {"key": 7, "touch": 8, "silent-ms": 1, "timeout-ms": 2, "class": "db", "later": 0}
    tables: Tables = {
        "subjects": [subject | {"zone": NONE}, subject | {"zone": 0}],
        "zones": [{"name": "east"}],
        "samples": [{"subject": 1, "interval-ms": 5.0}],
        "observer": [{"lag-ms": 3}],
    }
    verdicts = assess_tables(Reporter(), tables)["verdicts"]
    assert [row["why"] for row in verdicts] == ["db None []", "db east [5.0]"]
    assert [verdicts[0][column] for column in ["key", "touch", "hold-ms"]] == [7, 8, 3]
