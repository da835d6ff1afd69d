"""Derives JSON Schemas from annotations, and converts between JSON and the annotated types."""

import dataclasses
import enum
import functools
import itertools
import json
import math
import typing
from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass
from typing import Annotated, Any, Literal

from .queue_name import BYTES_MAX, QueueName

U64_MAX = 2**64 - 1
_I64_MIN = -(2**63)

Schema = dict[str, Any]


@dataclass(frozen=True)
class Bounds:
    """The limits of a number, or of the length of a string or a list. Both are inclusive.

    Write it as in `Annotated[int, Bounds(1, 1000)]`.
    """

    minimum: float | None = None
    maximum: float | None = None


Unsigned = Annotated[int, Bounds(minimum=0)]


class Mismatch(Exception):
    """A value does not have the expected type."""

    def within(self, place: object) -> Mismatch:
        return Mismatch(f"{place}: {self}")


@dataclass(frozen=True)
class Codec:
    """The schema of a type, and a function that checks parsed JSON and converts it."""

    schema: Schema
    decode: Callable[[Any], Any]


def _refuse_constant(name: str) -> None:
    raise ValueError(f"{name} is not a number")


@functools.cache
def _fields(record: type) -> tuple[dataclasses.Field[Any], ...]:
    return tuple(field for field in dataclasses.fields(record) if field.init)


def _to_plain(value: Any) -> object:
    if isinstance(value, QueueName):
        return value.original
    if isinstance(value, enum.Enum):
        return value.value
    record: type = type(value)
    if dataclasses.is_dataclass(record):
        return {field.name: getattr(value, field.name) for field in _fields(record)}
    raise TypeError(f"JSON cannot contain a {record.__name__}")


_DECODER = json.JSONDecoder(parse_constant=_refuse_constant)
_ENCODER = json.JSONEncoder(
    ensure_ascii=False, allow_nan=False, separators=(",", ":"), default=_to_plain
)


def to_json(value: object) -> bytes:
    """Serialises a value of any type that can have a schema."""
    return _ENCODER.encode(value).encode()


def parse(data: bytes) -> Any:
    """Parses JSON, or raises `Mismatch`."""
    try:
        return _DECODER.decode(data.decode())
    except (ValueError, RecursionError) as error:
        raise Mismatch(f"not JSON: {error}") from None


_CODECS: dict[Any, Codec] = {}


def codec_for(annotation: Any) -> Codec:
    """Returns the codec of a type. Raises `TypeError` if JSON cannot represent the type."""
    if annotation not in _CODECS:
        _CODECS[annotation] = _derive(annotation, ())
    return _CODECS[annotation]


def record_codec(
    annotations: Mapping[str, Any],
    required: Collection[str],
    enclosing: tuple[type, ...] = (),
) -> Codec:
    """Returns the codec of an object with these fields. It decodes to a `dict`."""
    codecs = {name: _derive(annotation, enclosing) for name, annotation in annotations.items()}
    mandatory = [name for name in codecs if name in required]

    def decode(value: Any) -> dict[str, Any]:
        if type(value) is not dict:
            raise Mismatch("expected an object")
        decoded = {}
        for name, item in value.items():
            if name not in codecs:
                known = ", ".join(codecs) or "no fields"
                raise Mismatch(f"unknown field {name[:100]!r}: expected {known}")
            try:
                decoded[name] = codecs[name].decode(item)
            except Mismatch as mismatch:
                raise mismatch.within(name) from None
        for name in mandatory:
            if name not in decoded:
                raise Mismatch(f"{name} is missing")
        return decoded

    schema = {
        "type": "object",
        "properties": {name: codec.schema for name, codec in codecs.items()},
        "required": mandatory,
        "additionalProperties": False,
    }
    return Codec(schema, decode)


def alternatives(annotation: Any) -> tuple[Any, ...]:
    """Returns the members of a union, or any other type alone. An alias stands for its value."""
    if isinstance(annotation, typing.TypeAliasType):
        return alternatives(annotation.__value__)
    if typing.get_origin(annotation) is typing.Union:
        members = (it for part in typing.get_args(annotation) for it in alternatives(part))
        return tuple(dict.fromkeys(members))
    return (annotation,)


def _derive(annotation: Any, enclosing: tuple[type, ...]) -> Codec:
    origin, parts = typing.get_origin(annotation), typing.get_args(annotation)
    if origin is Annotated:
        codec = _derive(parts[0], enclosing)
        for bounds in parts[1:]:
            codec = _bounded(codec, bounds) if isinstance(bounds, Bounds) else codec
        return codec
    if origin is typing.Union:
        codecs = [_derive(member, enclosing) for member in alternatives(annotation)]
        if any(_accepts(a.schema, b.schema) for a, b in itertools.permutations(codecs, 2)):
            raise TypeError(
                f"the dataclasses of {annotation!r} cannot be told apart in JSON: give each a "
                'field such as `kind: Literal["read"]`'
            )
        return _union(codecs)
    if origin is Literal:
        return _choice([(value, value) for value in parts])
    if origin is list and parts:
        return _list(_derive(parts[0], enclosing))
    if origin is dict and parts[:1] == (str,):
        return _map(_derive(parts[1], enclosing))
    if annotation in _SCALARS:
        return _SCALARS[annotation]
    if isinstance(annotation, typing.NewType):
        return _derive(annotation.__supertype__, enclosing)
    if isinstance(annotation, typing.TypeAliasType):
        return _derive(annotation.__value__, enclosing)
    if isinstance(annotation, enum.EnumMeta):
        members: list[enum.Enum] = list(annotation)
        return _choice([(member.value, member) for member in members])
    if isinstance(annotation, type) and dataclasses.is_dataclass(annotation):
        return _dataclass(annotation, enclosing)
    raise TypeError(
        f"{annotation!r} has no JSON Schema: use None, bool, int, float, str, list[T], "
        "dict[str, T], a union, a Literal, an Enum, a dataclass, or object for any JSON"
    )


def _dataclass(record: type, enclosing: tuple[type, ...]) -> Codec:
    if record in enclosing:
        raise TypeError(f"{record.__name__} contains itself: annotate that field as object")
    hints = typing.get_type_hints(record, include_extras=True)
    required = [
        field.name
        for field in _fields(record)
        if field.default is dataclasses.MISSING and field.default_factory is dataclasses.MISSING
    ]
    annotations = {field.name: hints[field.name] for field in _fields(record)}
    fields = record_codec(annotations, required, (*enclosing, record))

    def decode(value: Any) -> Any:
        try:
            return record(**fields.decode(value))
        except ValueError as error:
            # `__post_init__` has refused the value.
            raise Mismatch(str(error)) from None

    return Codec(fields.schema, decode)


def _bounded(codec: Codec, bounds: Bounds) -> Codec:
    kind = codec.schema.get("type")
    if not isinstance(kind, str) or kind not in _BOUND_KEYWORDS:
        raise TypeError("Bounds can annotate only int, float, str or list: put `| None` outside")
    has_length = kind in ("string", "array")
    subject = "a length of " if has_length else ""

    def decode(value: Any) -> Any:
        decoded = codec.decode(value)
        size = len(value) if has_length else value
        if bounds.minimum is not None and size < bounds.minimum:
            raise Mismatch(f"expected {subject}at least {bounds.minimum}")
        if bounds.maximum is not None and size > bounds.maximum:
            raise Mismatch(f"expected {subject}at most {bounds.maximum}")
        return decoded

    limits = zip(_BOUND_KEYWORDS[kind], (bounds.minimum, bounds.maximum), strict=True)
    return Codec(codec.schema | {key: it for key, it in limits if it is not None}, decode)


def _accepts(record: Schema, other: Schema) -> bool:
    """Returns whether a dataclass could be decoded from the JSON of another one."""
    if "properties" not in record or "properties" not in other:
        return False
    fields, written = record["properties"], other["properties"]
    if not set(record["required"]) <= set(written) <= set(fields):
        return False
    tags = [name for name in written if "enum" in fields[name] and "enum" in written[name]]
    return all(any(it in fields[tag]["enum"] for it in written[tag]["enum"]) for tag in tags)


def _union(codecs: list[Codec]) -> Codec:
    others = [codec for codec in codecs if codec is not _NULL]
    is_optional = len(others) < len(codecs)

    def decode(value: Any) -> Any:
        if value is None and is_optional:
            return None
        mismatches = []
        for codec in others:
            try:
                return codec.decode(value)
            except Mismatch as mismatch:
                mismatches.append(str(mismatch))
        raise Mismatch(", or ".join(mismatches))

    if len(others) == 1 and isinstance(kind := others[0].schema.get("type"), str):
        return Codec(others[0].schema | {"type": [kind, "null"]}, decode)
    return Codec({"anyOf": [codec.schema for codec in codecs]}, decode)


def _choice(choices: list[tuple[Any, Any]]) -> Codec:
    """Takes pairs of a value in JSON and the value that it stands for."""
    values = [plain for plain, _ in choices]

    def decode(value: Any) -> Any:
        for plain, decoded in choices:
            # `True` is equal to 1.
            if plain == value and type(plain) is type(value):
                return decoded
        raise Mismatch(f"expected one of {to_json(values).decode()}")

    return Codec({"enum": values}, decode)


def _list(item: Codec) -> Codec:
    def decode(value: Any) -> list[Any]:
        if type(value) is not list:
            raise Mismatch("expected a list")
        decoded: list[Any] = []
        try:
            for element in value:
                decoded.append(item.decode(element))
        except Mismatch as mismatch:
            raise mismatch.within(len(decoded)) from None
        return decoded

    return Codec({"type": "array", "items": item.schema}, decode)


def _map(item: Codec) -> Codec:
    def decode(value: Any) -> dict[str, Any]:
        if type(value) is not dict:
            raise Mismatch("expected an object")
        decoded = {}
        for key, element in value.items():
            try:
                decoded[_string(key)] = item.decode(element)
            except Mismatch as mismatch:
                raise mismatch.within(repr(key[:100])) from None
        return decoded

    return Codec({"type": "object", "additionalProperties": item.schema}, decode)


def _null(value: Any) -> None:
    if value is not None:
        raise Mismatch("expected null")


def _boolean(value: Any) -> bool:
    if type(value) is not bool:
        raise Mismatch("expected true or false")
    return value


def _integer(value: Any) -> int:
    if type(value) is not int or not _I64_MIN <= value <= U64_MAX:
        raise Mismatch("expected an integer of at most 64 bits")
    return value


def _number(value: Any) -> float:
    if type(value) is int:
        return float(_integer(value))
    if type(value) is not float or not math.isfinite(value):
        raise Mismatch("expected a number")
    return value


def _string(value: Any) -> str:
    if type(value) is not str:
        raise Mismatch("expected a string")
    if not value.isascii():
        # JSON can escape half of a surrogate pair, which the kernel's strings cannot contain.
        try:
            value.encode()
        except UnicodeEncodeError:
            raise Mismatch("expected valid Unicode") from None
    return value


_NULL = Codec({"type": "null"}, _null)
_ANY = Codec({}, lambda value: value)
_SCALARS: dict[Any, Codec] = {
    None: _NULL,
    type(None): _NULL,
    bool: Codec({"type": "boolean"}, _boolean),
    int: Codec({"type": "integer"}, _integer),
    float: Codec({"type": "number"}, _number),
    str: Codec({"type": "string"}, _string),
    QueueName: Codec(
        {"type": "string", "minLength": 1, "maxLength": BYTES_MAX},
        lambda value: QueueName(_string(value)),
    ),
    object: _ANY,
    Any: _ANY,
}
_BOUND_KEYWORDS = {
    "integer": ("minimum", "maximum"),
    "number": ("minimum", "maximum"),
    "string": ("minLength", "maxLength"),
    "array": ("minItems", "maxItems"),
}
