"""Failure detectors: policies that decide which silent sessions are suspect.

Times are in milliseconds. `docs/internals/policy-tables.md` describes each field as a column. If
the kernel omits an optional column, its field has the default: list it in `needs` to prevent that.
"""

import dataclasses
import enum
from abc import abstractmethod
from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import Any

from .codec import U64_MAX
from .plugin import Policy
from .tables import NONE, Row, Tables

__all__ = ["Connection", "FailureDetector", "Observer", "State", "Subject", "Verdict", "Zone"]


class State(enum.IntEnum):
    """The result of earlier verdicts about a session."""

    FINE = 0
    SUSPECTED = 1
    # Its timeout has passed, and a verdict delays its expiry.
    HELD = 2


class Connection(enum.IntEnum):
    """The state of a client's connection."""

    UNKNOWN = 0
    OPEN = 1
    LOST = 2
    CLOSED = 3


@dataclass
class Zone:
    """A location whose clients can fail together."""

    name: str
    population: int = 0
    suspects: int = 0
    # The number of sessions that have expired in the last minute.
    expired: int = 0


@dataclass
class Observer:
    """The health of the leader. Silence can be the leader's fault."""

    since_elected_ms: int = 0
    lag_ms: int = 0
    stall_ms: int = 0
    since_stall_ms: int = U64_MAX
    fsync_ms: int = 0
    backlog: int = 0


@dataclass
class Subject:
    """A session, as the leader sees it."""

    silent_ms: int
    timeout_ms: int
    key: int = 0
    touch: int = 0
    ceiling_ms: int = 0
    # The column `class`: the member's class, or else its group.
    class_: str = ""
    zone: Zone | None = None
    server: int = 0
    age_ms: int = 0
    # Later versions can add values to those of `State` and `Connection`.
    state: int = State.FINE
    connection: int = Connection.UNKNOWN
    arrivals_n: int = 0
    arrivals_mean_ms: float = 0
    arrivals_sd_ms: float = 0
    arrivals_p99_ms: float = 0
    rtt_ms: float = 0
    declared_pause_ms: int = 0
    # The last intervals between its heartbeats, the oldest first.
    intervals_ms: list[float] = field(default_factory=list)


@dataclass
class Verdict:
    """The assessment of a session."""

    subject: Subject
    # Whether its member gets no new partitions.
    suspect: bool = False
    # A number in a unit of your choice, which increases with the silence.
    suspicion: float = 0
    # The time for which the session should not expire.
    hold_ms: int = 0
    # The time within which the kernel should ask again. With 0, the kernel decides.
    look_ms: int = 0
    why: str = ""


class FailureDetector(Policy):
    """A failure detector. It must keep nothing between calls."""

    @abstractmethod
    def assess(self, subjects: list[Subject], observer: Observer) -> Iterable[Verdict]:
        """Returns a verdict about each session that is suspect, or whose expiry should wait."""


# The types of the result's columns.
OUTPUT = {
    "verdicts": {
        "key": "u64s",
        "touch": "u64s",
        "suspicion": "f64s",
        "suspect": "u32s",
        "hold-ms": "u64s",
        "look-ms": "u64s",
        "why": "strings",
    }
}


def assess_tables(detector: FailureDetector, tables: Tables) -> Tables:
    """Calls a detector as the kernel does."""
    zones = [Zone(**fields) for fields in _fields(Zone, tables.get("zones", []))]
    subjects = []
    for fields in _fields(Subject, tables["subjects"]):
        zone = fields.pop("zone", NONE)
        subjects.append(Subject(**fields, zone=None if zone == NONE else zones[zone]))
    for sample in tables.get("samples", []):
        subjects[sample["subject"]].intervals_ms.append(sample["interval-ms"])
    observer = Observer(**_fields(Observer, tables.get("observer") or [{}])[0])
    return {"verdicts": [_row(verdict) for verdict in detector.assess(subjects, observer)]}


def _fields(record: Any, rows: list[Row]) -> list[dict[str, Any]]:
    """Returns the cells that a dataclass has fields for, by the names of those."""
    names = {it.name.rstrip("_").replace("_", "-"): it.name for it in dataclasses.fields(record)}
    return [{names[key]: cell for key, cell in row.items() if key in names} for row in rows]


def _row(verdict: Verdict) -> Row:
    return {
        "key": verdict.subject.key,
        "touch": verdict.subject.touch,
        "suspicion": verdict.suspicion,
        "suspect": verdict.suspect,
        "hold-ms": verdict.hold_ms,
        "look-ms": verdict.look_ms,
        "why": verdict.why,
    }
