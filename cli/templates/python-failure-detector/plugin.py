"""Suspects sessions that have been silent for a share of their timeout."""

import json

from wit_world import exports
from wit_world.imports.tables import Data_F64s, Data_Strings, Data_U32s, Data_U64s, Table

from policy import read, set_all, with_traceback, write

# The columns of the result.
VERDICTS = {
    "key": Data_U64s,
    "touch": Data_U64s,
    "suspicion": Data_F64s,
    "suspect": Data_U32s,
    "hold-ms": Data_U64s,
    "why": Data_Strings,
}


# The configuration: the percentage of its timeout after which a silent session is suspected.
settings = {"percent": 50}


class Detector(exports.Detector):
    """The policy. It keeps nothing: each call gets a new object."""

    def describe(self) -> str:
        return json.dumps({
            "name": "my-plugin",
            "version": "0.1.0",
            "summary": "Suspects sessions that have been silent for a share of their timeout.",
            "needs": ["subjects.silent-ms"],
            "configuration": {
                "type": "object",
                "properties": {"percent": {"type": "integer", "minimum": 1, "maximum": 100}},
                "additionalProperties": False,
            },
        })

    @with_traceback
    def configure(self, configuration: bytes) -> None:
        set_all(settings, configuration)

    @with_traceback
    def assess(self, tables: list[Table]) -> list[Table]:
        subjects = read(tables)["subjects"]
        return [write("verdicts", VERDICTS, [judge(subject) for subject in subjects])]


def judge(subject: dict) -> dict:
    """Returns the verdict about a session."""
    silent, timeout = subject["silent-ms"], subject["timeout-ms"]
    return {
        "key": subject["key"],
        "touch": subject["touch"],
        "suspicion": silent / timeout,
        "suspect": silent * 100 >= timeout * settings["percent"],
        "hold-ms": 0,
        "why": f"silent for {silent} ms",
    }
