"""The labels and marks that all figures of a diagram share."""

from __future__ import annotations

import math
from collections.abc import Sequence
from typing import TYPE_CHECKING, Any, NamedTuple

import numpy as np
from scipy import ndimage

from ...averages.result import Result
from ...base.arrays import Array
from ...base.reasons import Kind
from ...figures import BLUE, DARK, ORANGE, plain
from ...figures.draw import MODEL_ALPHA, SAMPLING_ALPHA, mark_verdicts, model_color
from ..equilibria import Equilibria
from .names import format_label, typeset

if TYPE_CHECKING:
    from matplotlib.axes import Axes

AXIS_LABELS = "$T$ / K", "$P$ / GPa"
BANDS = {"model error": (ORANGE, MODEL_ALPHA), "sampling error": (BLUE, SAMPLING_ALPHA)}


class Mark(NamedTuple):
    """A result in the plane of a figure."""

    across: float
    up: float
    error_across: float
    error_up: float
    verdict: str


def judge_for_mark(result: Result) -> str:
    """Return the verdict of a result, without the doubt that all anchored values share."""
    return "ok" if {*result.reason_kinds} == {Kind.ANCHORED} else result.verdict


def draw_marks(ax: Axes, diagram: Equilibria, marks: Sequence[Mark]) -> None:
    """Show which results are not ok. Those that are corrected to DFT also get error bars."""
    marks = [mark for mark in marks if math.isfinite(sum(mark[:4]))]
    if not marks:
        return
    across, up, errors_across, errors_up, verdicts = zip(*marks, strict=True)
    if diagram.reference:
        style: dict[str, Any] = {"fmt": "o", "ms": 2, "lw": 0.8, "color": DARK, "clip_on": False}
        ax.errorbar(
            across, up, errors_up, errors_across, label=plain(diagram.reference.method), **style
        )
    mark_verdicts(ax, across, up, verdicts, DARK)


def name_sampling_error(diagram: Equilibria) -> str:
    """Return what the `sampling_error` of the results of a diagram covers."""
    if diagram.computed is not diagram:
        return "sampling and extrapolation"
    return "total error" if diagram.reference else "sampling error"


def name_bands(ax: Axes, diagram: Equilibria, color: Any = None) -> None:
    """Add the bands of the errors to the legend, in shades of `color` if that is given."""
    if diagram.free_energies[0].shifts is not None:
        shade = ORANGE if color is None else model_color(color)
        ax.fill_between([], [], [], color=shade, alpha=MODEL_ALPHA, lw=0, label="model error")
    label = name_sampling_error(diagram)
    ax.fill_between([], [], [], color=color or BLUE, alpha=SAMPLING_ALPHA, lw=0, label=label)


def name_fields(ax: Axes, across: Array, up: Array, labels: Any, names: dict[int, str]) -> None:
    """Write a name into the widest place of each field, and shade where no phase is known."""
    spacings = [1 / len(up), 1 / len(across)]
    for number, name in names.items():
        regions, n_regions = ndimage.label(labels == number)
        for region in range(1, n_regions + 1):
            padded = np.pad(regions == region, 1)
            room = ndimage.distance_transform_edt(padded, spacings)[1:-1, 1:-1]
            row, column = np.unravel_index(room.argmax(), room.shape)
            if room.max() > 0.004 * (2 + len(name)):
                place = float(across[column]), float(up[row])
                ax.text(*place, format_label(typeset(name)), ha="center", va="center")
    shade_unknown(ax, across, up, labels < 0)
    ax.set(xlim=(across[0], across[-1]), ylim=(up[0], up[-1]))


def shade_unknown(ax: Axes, across: Array, up: Array, is_unknown: Any) -> None:
    """Shade the points of a grid at which the stable phases are not known."""
    if is_unknown.any():
        ax.contourf(across, up, is_unknown, [0.5, 1.5], colors="0.9", zorder=0)
        ax.fill_between([], [], [], color="0.9", lw=0, label="not determined")
