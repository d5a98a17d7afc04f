"""The numbers of a result as text, which the terminal, the reports and notebooks share."""

import math
from collections.abc import Mapping, Sequence
from html import escape
from typing import Any, Protocol

import numpy as np
from numpy.typing import ArrayLike

from .origin import Origin

_MOST_NAMED = 120  # numbers of one result that get a row each, if they have names
_MOST_UNNAMED = 12


class Tabulated(Protocol):
    """The attributes of a `Result` that a table shows."""

    @property
    def mean(self) -> Any: ...
    @property
    def sampling_error(self) -> Any: ...
    @property
    def model_error(self) -> Any: ...
    @property
    def model_error_bound(self) -> Any: ...
    @property
    def origin(self) -> Origin: ...
    @property
    def unit(self) -> str: ...
    @property
    def verdict(self) -> str: ...
    @property
    def reasons(self) -> Sequence[str]: ...


def rounded(mean: float, sampling: float, model: float, noise: float) -> tuple[str, str, str]:
    """Format a mean, its sampling error and its model error, to two digits of the smaller error.

    Args:
        model: the model error. NaN, for unknown, gives "–".
        noise: upper bound of the model error. If it is positive and `model` is 0, the model error
            is written as "< " and this bound.
    """
    resolved = not model <= 0 < noise
    model = model if resolved else noise
    known = sampling if math.isnan(model) else model
    scale = max(min(sampling, known), max(sampling, known) / 100)
    decimals = 1 - math.floor(math.log10(scale)) if scale > 0 else 6
    decimals = min(max(decimals, 0), 12)

    def text(value: float) -> str:
        """Format an error: "–" for NaN, and one significant digit if it would round to 0."""
        if math.isnan(value):
            return "–"  # unknown, which is not 0
        digits = f"{value:.{decimals}f}"
        return digits if value == 0 or float(digits) != 0 else f"{value:.1g}"

    return f"{mean:.{decimals}f}", text(sampling), ("" if resolved else "< ") + text(model)


def join_errors(mean: str, sampling: str, model: str, unit: str) -> str:
    """Join the texts of `rounded`, as in "3.52 ± 0.04 (sampling) ± 0.11 (model) eV".

    `model` is "" without a committee.
    """
    text = f"{mean} ± {sampling} (sampling)"
    if model.startswith("<"):
        return f"{text} {unit}".rstrip() + f", model error {model}"
    if model:
        return f"{text} ± {model} (model) {unit}".rstrip()
    return f"{text} {unit}".rstrip()


def format_numbers(
    mean: ArrayLike, sampling_error: ArrayLike, model_error: ArrayLike, bound: ArrayLike
) -> list[list[str]]:
    """Return the rounded mean and both errors of each number; "–" where they are unknown.

    The arguments broadcast to one shape. `bound` is shown for a model error that noise hides.
    """
    given = (np.array(x, dtype=float) for x in (mean, sampling_error, model_error, bound))
    columns = (np.where(np.isinf(x), np.nan, x).ravel() for x in np.broadcast_arrays(*given))
    rows = zip(*(column.tolist() for column in columns), strict=True)
    return [[*rounded(*row)] if np.isfinite(row[0]) else ["–"] * 3 for row in rows]


def format_rows(result: Tabulated, factor: float = 1.0) -> list[list[str]]:
    """Return the rounded mean and both errors of each number of a result, times `factor`."""
    numbers = result.mean, result.sampling_error, result.model_error, result.model_error_bound
    return format_numbers(*(factor * np.asarray(x) for x in numbers))


def name_rows(result: Tabulated) -> list[str]:
    """Return the name of each number of a result; none if they are too many for a table."""
    origin = result.origin
    size = np.size(result.mean)
    if origin.parts and size <= _MOST_NAMED:
        return [*origin.parts]
    return list_rows(result) if size <= _MOST_UNNAMED else []


def list_rows(result: Tabulated) -> list[str]:
    """Return the name of each number of a result, however many they are."""
    origin = result.origin
    places = np.ndindex(np.shape(result.mean))
    named = (", ".join([*map(_name_place, origin.axes, x)] or map(str, x)) for x in places)
    return [*(origin.parts or named)]


def format_html(head: Sequence[str], rows: Sequence[Sequence[str]], notes: Sequence[str]) -> str:
    """Return an HTML table with the column titles `head`, followed by a paragraph for each note."""
    lines = ["".join(f"<th>{escape(cell)}</th>" for cell in head)]
    lines += ["".join(f"<td>{escape(cell)}</td>" for cell in row) for row in rows]
    table = "".join(f"<tr>{line}</tr>" for line in lines)
    return f"<table>{table}</table>" + "".join(f"<p>{escape(note)}</p>" for note in notes)


def format_result_html(result: Tabulated) -> str:
    """Return the numbers of a result and its reasons, for a notebook."""
    title = " / ".join(filter(None, [result.origin.name, result.unit]))
    rows = [[f"{np.size(result.mean)} numbers", "", "", ""]]
    if names := name_rows(result):
        rows = [[name, *row] for name, row in zip(names, format_rows(result), strict=True)]
    head = [f"{title}, {result.verdict}", "mean", "± sampling", "± model"]
    return format_html(head, rows, result.reasons)


def _name_place(axis: Mapping[str, Any], index: int) -> str:
    """Return the label of one value of an axis: "Nb-Mo", "shell 2" or "r = 2.5 Å"."""
    value = axis["values"][index]
    if not isinstance(value, str):
        return f"{axis['name']} = {value:g} {axis['unit']}".rstrip()
    return f"{axis['name']} {value}" if value.isdigit() else value
