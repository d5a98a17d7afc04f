"""The results of a verification as a table with notes."""

import math
import textwrap
from collections.abc import Iterable, Iterator
from typing import Any

import numpy as np

from .._messages.text_table import aligned
from .._physics.unit_symbols import split_per
from ..averages._result import is_bound
from ..averages._rounding import rounded
from ..diagram import TieLine, Transition
from ..diagram._output.selection import name_compositions
from ._results import Verification, Verified

_MOST_PARTS = 120  # named numbers that are printed
_WRAP = textwrap.TextWrapper(
    98, subsequent_indent="    ", break_on_hyphens=False, break_long_words=False
)


def table_of(verification: Verification) -> list[str]:
    """Lines with the model's values beside those of DFT, and then the notes."""
    rows = [
        [
            "observable",
            "model",
            "± model",
            verification.method,
            "± single points",
            "± run",
            "verdict",
        ]
    ]
    reasons: list[list[str]] = []
    for name, result in (*list_results(verification), *ends_of_tie_lines(verification.tie_lines)):
        unit = " per ".join(filter(None, split_per(result.unit)))
        lines = _rows(f"{name}/{unit}" if unit else name, result)
        rows += lines
        reasons += [result.reasons, *[[]] * (len(lines) - 1)]
    if all(row[2] in ("", "–") for row in rows[1:]):  # no committee
        rows = [row[:2] + row[3:] for row in rows]
    text = aligned(rows, reasons)
    notes = [*shifts_in_model_errors(verification), *verification.notes]
    return [*text, "", *(_WRAP.fill(note).replace("\u00a0", " ") for note in notes)]


def list_results(verification: Verification) -> Iterator[tuple[str, Verified]]:
    """Yield each result with its name, and after an invariant point its compositions."""
    for name, result in verification.results.items():
        yield name, result
        if isinstance(result.of_model, Transition):
            yield from name_compositions(result.of_model, result.compositions)


def ends_of_tie_lines(lines: Iterable[TieLine]) -> Iterator[tuple[str, Any]]:
    """Names and results of the ends that can move, which are those of solutions."""
    for line in lines:
        for side, end in enumerate(line.fractions):
            if end.sampling_error:
                names = [f"[{x}]" if k == side else x for k, x in enumerate(line.phases)]
                yield f"x of {' + '.join(names)} at {line.temperature_K:.4g} K", end


def _rows(title: str, result: Verified) -> list[list[str]]:
    """Cells of one result; several numbers have a line each below the first."""
    model = result.of_model
    fields = model.mean, model.model_error_or_bound, result.mean
    numbers = np.stack(
        [np.ravel(x) for x in (*fields, result.single_point_error, result.run_error)], 1
    )
    cells = [_cells(*row) for row in numbers]
    for row, is_hidden in zip(cells, np.ravel(is_bound(model.model_error)), strict=True):
        if is_hidden:
            row[1] = f"< {row[1]}"
    if not np.ndim(result.mean):
        return [[title, *cells[0], result.verdict]]
    names = result.origin.parts if len(numbers) <= _MOST_PARTS else ()
    head = [title, "", "", "" if names else "see --json", "", "", result.verdict]
    return [
        head,
        *([f"  {name}", *row, ""] for name, row in zip(names, cells, strict=False)),
    ]


def _cells(model: float, model_error: float, mean: float, *errors: float) -> list[str]:
    """Five numbers, with the digits that the errors of DFT's value deserve."""
    whole = math.hypot(*errors)
    return [
        "–" if np.isnan(number) else rounded(number, whole, np.nan, 0.0)[0]
        for number in (model, model_error, mean, *errors)
    ]


def shifts_in_model_errors(verification: Verification) -> list[str]:
    """A sentence on each result that DFT has moved by more than twice its own error."""
    sentences = []
    for name, result in verification.results.items():
        error = result.of_model.model_error_or_bound
        is_energy = split_per(result.unit)[0] in ("eV", "Ha", "kcal/mol")
        if not np.ndim(error) and error > 0 and not is_energy:
            if (gap := abs(result.mean - result.of_model.mean)) > 2 * result.sampling_error:
                distance = f"{gap / error:.1f} model errors from the committee"
                sentences.append(f"{name}: {verification.method} is {distance}")
    return sentences
