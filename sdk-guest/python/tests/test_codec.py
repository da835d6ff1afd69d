import enum
from dataclasses import dataclass, field
from typing import Annotated, Any, Literal, NewType

import pytest
from folkmoot_sdk import Bounds, QueueName, Rejection, Unsigned
from folkmoot_sdk.codec import Mismatch, codec_for, parse, to_json


class Mode(enum.Enum):
    READ = "read"
    WRITE = "write"


@dataclass
class Job:
    name: QueueName
    mode: Mode = Mode.READ
    retries: Unsigned | None = None
    tags: list[str] = field(default_factory=list)

    def __post_init__(self) -> None:
        if self.mode is Mode.WRITE and self.retries:
            raise ValueError("a write cannot be retried")


@dataclass
class Chain:
    rest: Chain | None


@dataclass
class Read:
    key: str


@dataclass
class Write:
    key: str


@dataclass
class Scan:
    key: str
    limit: int = 0


@dataclass
class Get:
    kind: Literal["get"]


@dataclass
class Put:
    kind: Literal["put"]


Port = NewType("Port", int)
type Change = Get | Put


def test_a_dataclass_has_a_closed_schema() -> None:
    assert codec_for(Job).schema == {
        "type": "object",
        "properties": {
            "name": {"type": "string", "minLength": 1, "maxLength": 200},
            "mode": {"enum": ["read", "write"]},
            "retries": {"type": ["integer", "null"], "minimum": 0},
            "tags": {"type": "array", "items": {"type": "string"}},
        },
        "required": ["name"],
        "additionalProperties": False,
    }


@pytest.mark.parametrize(
    ("kind", "value"),
    [
        (Job, Job(QueueName("db/ü"), Mode.WRITE, tags=["a"])),
        (dict[str, list[int]], {"a": [-(2**63), 2**64 - 1]}),
        (Annotated[str, Bounds(1, 2)], "ab"),
        (Literal["a", 1], 1),
        (int | str | None, "a"),
        (Get | Put | Read, Put("put")),
        (Change | None, Put("put")),
        (Port, 80),
        (float, 0.5),
        (object, [{"a": None}]),
    ],
)
def test_a_value_survives_json(kind: Any, value: object) -> None:
    assert codec_for(kind).decode(parse(to_json(value))) == value


@pytest.mark.parametrize(
    ("kind", "text", "message"),
    [
        (int, b"true", "expected an integer"),
        (int, b"5.0", "expected an integer"),
        (int, b"18446744073709551616", "64 bits"),
        (Unsigned, b"-1", "at least 0"),
        (float, b"NaN", "not JSON"),
        (float, b"1e999", "expected a number"),
        (str, b'"\\ud800"', "valid Unicode"),
        (str, b'"\xff"', "not JSON"),
        (Annotated[str, Bounds(1, 2)], b'"abc"', "a length of at most 2"),
        (Literal[1], b"true", "one of"),
        (Job, b"[]", "expected an object"),
        (Job, b"{}", "name is missing"),
        (Job, b'{"name": "a", "mod": "read"}', "unknown field 'mod'"),
        (Job, b'{"name": "a", "tags": ["x", 1]}', "tags: 1: expected a string"),
        (Job, b'{"name": "a", "mode": "write", "retries": 1}', "cannot be retried"),
    ],
)
def test_a_mismatch_is_explained(kind: Any, text: bytes, message: str) -> None:
    with pytest.raises(Mismatch, match=message):
        codec_for(kind).decode(parse(text))


@pytest.mark.parametrize(
    "kind", [bytes, set[int], dict[int, int], list, Chain, Annotated[int | None, Bounds(1)]]
)
def test_a_type_without_a_schema_is_refused(kind: Any) -> None:
    with pytest.raises(TypeError):
        codec_for(kind)


@pytest.mark.parametrize("kind", [Read | Write, Read | Scan | None])
def test_a_union_that_would_change_the_class_of_a_value_is_refused(kind: Any) -> None:
    with pytest.raises(TypeError, match="cannot be told apart"):
        codec_for(kind)


@pytest.mark.parametrize(
    "name", ["", "..", "a#b", "a\n", "n" * 201, "ü" * 101, "/a", "~/" * 59 + "~"]
)
def test_an_invalid_name_is_rejected(name: str) -> None:
    with pytest.raises(Rejection, match="bad-name"):
        QueueName(name)


@pytest.mark.parametrize(
    ("name", "node"),
    [("n" * 200, "n" * 200), ("a~b", "a~b"), ("db/a", "#db~a"), ("db/a~%7E", "#db~a%7E%257E")],
)
def test_a_name_has_the_node_that_it_has_in_rust(name: str, node: str) -> None:
    assert str(QueueName(name)) == node
    for path in [f"holders/{node}", f"holders/{node}#7"]:
        assert QueueName.from_path(path) == QueueName(name)
