"""Converts between the columns of the WIT and rows."""

import itertools
from collections.abc import Callable, Mapping
from typing import Any

from wit_world.imports import tables as wit

from ..tables import Tables, to_rows
from . import valid

# A cell of another type would be a fault without a traceback. So each is converted.
_TYPES: dict[str, Callable[[list[Any]], wit.Data]] = {
    "u32s": lambda cells: wit.Data_U32s([_unsigned(cell, 32) for cell in cells]),
    "u64s": lambda cells: wit.Data_U64s([_unsigned(cell, 64) for cell in cells]),
    "f64s": lambda cells: wit.Data_F64s([float(cell) for cell in cells]),
    "strings": lambda cells: wit.Data_Strings([valid(cell) for cell in cells]),
}
_LISTS = "lists of "


def _unsigned(cell: float, bits: int) -> int:
    number = int(cell)
    if number < 0 or number >> bits:
        raise ValueError(f"{cell} is not an unsigned number of {bits} bits")
    return number


def read(tables: list[wit.Table]) -> Tables:
    return {table.name: to_rows(_cells(table)) for table in tables}


def _cells(table: wit.Table) -> dict[str, list[Any]]:
    return {
        it.name: it.data.value for it in table.columns if not isinstance(it.data, wit.Data_Other)
    }


def write(tables: Tables, types: Mapping[str, Mapping[str, str]]) -> list[wit.Table]:
    """Takes the rows of each table, and the types of its columns."""
    written = []
    for table, rows in tables.items():
        columns = []
        for name, kind in types[table].items():
            columns += _columns(name, kind, [row[name] for row in rows])
        written.append(wit.Table(table, len(rows), columns))
    return written


def _columns(name: str, kind: str, cells: list[Any]) -> list[wit.Column]:
    if not kind.startswith(_LISTS):
        return [wit.Column(name, _TYPES[kind](cells))]
    elements = [element for cell in cells for element in cell]
    offsets = list(itertools.accumulate(map(len, cells), initial=0))
    return [
        wit.Column(name, _TYPES[kind.removeprefix(_LISTS)](elements)),
        wit.Column(f"{name}.offsets", wit.Data_U32s(offsets)),
    ]
