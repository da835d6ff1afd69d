"""The input and output of policies. `docs/internals/policy-tables.md` describes the columns."""

from typing import Any

# The cells of a row, by the names of their columns.
Row = dict[str, Any]
# The rows of each table, by its name.
Tables = dict[str, list[Row]]

# The number that stands for no row, in a column with rows of another table.
NONE = 2**32 - 1
