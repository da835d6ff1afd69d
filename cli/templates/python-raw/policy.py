"""Tables and errors of policies. Nothing here needs to be changed."""

import json
from functools import wraps

from componentize_py_types import Err
from wit_world.imports import log
from wit_world.imports.tables import Column, Data_Other, Table
from wit_world.imports.types import Rejection

# The number that stands for no row, in a column with rows of another table.
NONE = 2**32 - 1


def read(tables: list[Table]) -> dict[str, list[dict]]:
    """Returns the rows of each table. A row has its cells by the name of the column."""
    rows = {}
    for table in tables:
        columns = [column for column in table.columns if not isinstance(column.data, Data_Other)]
        names = [column.name for column in columns]
        cells = zip(*(column.data.value for column in columns))
        rows[table.name] = [dict(zip(names, row)) for row in cells]
    return rows


def write(name: str, types: dict[str, type], rows: list[dict]) -> Table:
    """Creates a table from its rows. `types` has the type of each column, such as `Data_U32s`."""
    columns = [Column(name, data([row[name] for row in rows])) for name, data in types.items()]
    return Table(name, len(rows), columns)


def set_all(settings: dict, configuration: bytes) -> None:
    """Changes settings to those of a configuration, which is JSON or empty."""
    given = json.loads(configuration or "{}")
    if unknown := given.keys() - settings.keys():
        raise reject("bad-configuration", f"unknown settings: {', '.join(unknown)}")
    settings.update(given)


def reject(code: str, message: str) -> Err:
    """Creates a rejection to raise. Operators see it."""
    return Err(Rejection(code, message, []))


def with_traceback(function):
    """Turns the exceptions of a function into rejections, and writes them to the server's log.

    The kernel continues without the policy. So the log may be the only place where you see them.
    """

    @wraps(function)
    def wrapped(*arguments):
        try:
            return function(*arguments)
        except Err:
            raise
        except Exception as error:
            # The module `traceback` would need files.
            text, at = f"{type(error).__name__}: {error}", error.__traceback__
            while at:
                text += f"\n  {at.tb_frame.f_code.co_name}, line {at.tb_lineno}"
                at = at.tb_next
            log.write(text)
            raise reject("exception", text)

    return wrapped
