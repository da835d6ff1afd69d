"""The input and output of policies. `docs/internals/policy-tables.md` describes the columns."""

from typing import Any

# The cells of a row, by the names of their columns.
Row = dict[str, Any]
# The rows of each table, by its name.
Tables = dict[str, list[Row]]

# The number that stands for no row, in a column with rows of another table.
NONE = 2**32 - 1


def to_rows(columns: dict[str, list[Any]]) -> list[Row]:
    """Returns the rows of a table, without the columns of lists that a later kernel may add."""
    lists = {name.removesuffix(".offsets") for name in columns if name.endswith(".offsets")}
    names = [name for name in columns if name.removesuffix(".offsets") not in lists]
    cells = zip(*(columns[name] for name in names), strict=False)
    return [dict(zip(names, row, strict=True)) for row in cells]
