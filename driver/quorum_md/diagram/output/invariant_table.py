"""The table of invariant points below the figure of a T–x diagram."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, Any

import numpy as np

from ..equilibria import Equilibria
from ..results import Transition
from .canvas import Form, measure_width_pt
from .labels import format_fraction
from .marks import judge_for_mark
from .names import format_label, number_twins, typeset
from .regions import list_points
from .view import View

if TYPE_CHECKING:
    from matplotlib.axes import Axes

_ROW = 1.35  # heights and gaps are in units of the size of the font
_GAP = 1.2
_AXIS = 4.0  # for the ticks and the label of the axis, in the usual font


def list_rows(diagram: Equilibria, view: View, points: Sequence[Transition]) -> list[list[str]]:
    """Return the heading and a numbered row for each point, in the units of the figure."""
    has_members = any(np.isfinite(x.model_error) for x in points)
    errors = f"± {'total' if diagram.reference else 'sampling'}"
    if has_members:
        errors += " ± model"
    across = "wt%" if view.weight_percent else "x"
    rows = [["", "on cooling", across, f"T / {view.temperature_unit} {errors}", ""]]
    for number, point in enumerate(points, 1):
        places = view.convert(diagram.domain, list_points(point))
        names = number_twins([typeset(x) for x in point.labels])
        order = [*point.reactants, *point.products] if len(places) == 3 else [0]
        verdict = judge_for_mark(point)
        rows.append(
            [
                str(number),
                point.format_equation(names) or f"critical point of {typeset(point.labels[0])}",
                ", ".join(format_fraction(places[k, 0], view) for k in order),
                _format_temperature(point, places[0, 1]),
                "" if verdict == "ok" else verdict,
            ]
        )
    return rows


def _format_temperature(point: Transition, value: float) -> str:
    text = f"{value:.0f}".replace("-", "−")
    if point.is_target:
        return f"{text} (target)"
    errors = (x for x in (point.sampling_error, point.model_error) if np.isfinite(x))
    return " ± ".join([text, *(f"{x:.{int(x < 0.95)}f}" for x in errors)])


def write_table(ax: Axes, rows: Sequence[Sequence[str]]) -> float:
    """Write rows below some axes, no wider than these; return their height in inches."""
    from matplotlib.font_manager import FontProperties

    usual_pt, size_pt = (FontProperties(size=x).get_size_in_points() for x in ("medium", "small"))
    columns = zip(*rows, strict=True)
    widths = np.array([max(measure_width_pt(Form(x)) for x in own) for own in columns]) / size_pt
    lefts = np.r_[0, np.cumsum(widths + _GAP * (widths > 0))]
    size_pt = min(size_pt, ax.bbox.width * 72 / ax.figure.dpi / (lefts[-1] - _GAP))
    place: dict[str, Any] = {"xycoords": "axes fraction", "textcoords": "offset points"}
    for number, row in enumerate(rows):
        down_pt = _AXIS * usual_pt + _ROW * (number + 0.7) * size_pt
        color = None if number else "0.35"
        for left, text in ((x, text) for x, text in zip(lefts, row, strict=False) if text):
            offset_pt = left * size_pt, -down_pt
            ax.annotate(format_label(text), (0, 0), offset_pt, size=size_pt, color=color, **place)
    return _ROW * (len(rows) + 0.5) * size_pt / 72
