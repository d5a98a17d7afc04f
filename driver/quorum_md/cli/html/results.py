"""Tables of results, from the numbers that every result has in JSON."""

from collections.abc import Callable, Iterable, Iterator
from typing import Any

import numpy as np

from ...averages.result import Result
from ...averages.result_rows import format_numbers, name_rows, rounded
from .content import Row, Table

Titled = tuple[str, Result]
_OF_ERRORS = (
    "The sampling error is one standard error. The model error is the standard deviation over the "
    "members of the committee; “<” marks an upper bound, and “–” a number that is not known."
)
_OF_SAMPLING = (
    "The sampling error is one standard error. Without a committee there is no model error."
)
_OF_DFT = (
    "The total error is one standard error. More single points reduce its first part; a longer run "
    "or a better model reduces the second. “Model” is the value before the correction."
)


def results_table(title: str, results: Iterable[Titled], has_committee: bool = False) -> Table:
    """Results with their sampling errors and model errors.

    `has_committee` says that there is one even if no result has members, as when none was found.
    """
    titled = [*results]
    n_cells = 3 if has_committee or any(result.committee_size for _, result in titled) else 2
    head = ["quantity", *["value", "± sampling", "± model"][:n_cells], "unit"]
    rows = [row for pair in titled for row in _rows(*pair, _cells, n_cells)]
    return Table(title, head, rows, _OF_ERRORS if n_cells == 3 else _OF_SAMPLING)


def dft_table(title: str, results: Iterable[Titled], method: str = "DFT") -> Table:
    """Results that are corrected to DFT, beside those of the model."""
    head = ["quantity", method, "± total", "± single points", "± run", "model", "± model", "unit"]
    rows = [row for pair in results for row in _rows(*pair, _cells_of_dft, len(head) - 2)]
    return Table(title, head, rows, _OF_DFT)


def _columns(numbers: dict[str, Any], *keys: str) -> Iterator[tuple[float, ...]]:
    """For each number of a result, the values of these keys; NaN for None and for infinity."""
    arrays = np.broadcast_arrays(*(np.array(numbers[key], dtype=float) for key in keys))
    return zip(*(np.where(np.isinf(x), np.nan, x).ravel().tolist() for x in arrays), strict=True)


def _cells(numbers: dict[str, Any]) -> list[list[str]]:
    keys = "mean", "sampling_error", "model_error", "model_error_bound"
    return format_numbers(*(numbers[key] for key in keys))


def _cells_of_dft(numbers: dict[str, Any]) -> list[list[str]]:
    rows = _columns(numbers, "mean", "sampling_error", "single_point_error", "run_error")
    return [
        [*(rounded(x, row[1], np.nan, 0.0)[0] if np.isfinite(x) else "–" for x in row), mean, error]
        for row, (mean, _, error) in zip(rows, _cells(numbers["of_model"]), strict=True)
    ]


def _rows(
    title: str, result: Result, cells_of: Callable[[dict[str, Any]], list[list[str]]], n_cells: int
) -> list[Row]:
    """The row of a result, and below it one for each of several numbers."""
    cells = [row[:n_cells] for row in cells_of(result.numbers())]
    judged = result.verdict, result.reasons
    if len(cells) == 1:
        return [Row([title, *cells[0], result.unit], *judged)]
    names = name_rows(result)
    title += "" if names else f" ({len(cells)} numbers, which --json has)"
    own_units = (axis["units"] for axis in result.origin.axes if axis.get("units"))
    units = next(own_units, [result.unit] * len(cells))
    parts = (Row([name, *row, unit]) for name, row, unit in zip(names, cells, units, strict=False))
    return [Row([title, *[""] * (n_cells + 1)], *judged), *parts]
