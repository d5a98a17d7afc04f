"""The column that --driven-by names, for the readers of all engines."""

from difflib import get_close_matches

from ..base.tables import Column, Table
from ..errors import QuorumError


def find_driving_column(table: Table, name: str) -> Column:
    """Return the column that --driven-by names; if it is missing, the error suggests another."""
    try:
        return table.column(name)
    except QuorumError as error:
        words = {x.lower(): x for x in ("mean", *(column.name for column in table.columns))}
        if close := get_close_matches(name.lower(), words, 1, 0.7):
            raise QuorumError(
                f"--driven-by: got {name!r}, expected mean, the index of a member, or a column of "
                f'{table.path}; did you mean "{words[close[0]]}"?'
            ) from error
        raise
