"""Labels that cover no line and no other label, placed on a raster of the axes."""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING, Any, NamedTuple

import numpy as np
from scipy import ndimage

from ...base.arrays import Array
from ...figures import DARK
from .names import format_label

if TYPE_CHECKING:
    from matplotlib.axes import Axes

_NEAR_PT = 5  # a label farther from its subject gets a leader
_LEADER_PT = 9  # least length of a leader
_N_TRIED = 300  # places, for a leader that crosses no label


class Form(NamedTuple):
    """A way to set a label."""

    text: str
    size: str = "small"
    is_upright: bool = False  # turned by 90°


def measure_width_pt(form: Form) -> float:
    """Return the length of the longest line of a label."""
    from matplotlib.font_manager import FontProperties
    from matplotlib.textpath import text_to_path

    font = FontProperties(size=form.size)
    lines = filter(None, format_label(form.text).split("\n"))
    sizes = (text_to_path.get_text_width_height_descent(x, font, "mathregular" in x) for x in lines)
    return max((width for width, _, _ in sizes), default=0.0)


class Canvas:
    """The free room of some axes, whose limits must be final, in cells of one point."""

    def __init__(self, ax: Axes) -> None:
        self._ax = ax
        self._origin, corner = np.transpose([ax.get_xlim(), ax.get_ylim()])
        counts = np.maximum(np.rint(np.array(ax.bbox.size) * 72 / ax.figure.dpi), 10).astype(int)
        self._steps = (corner - self._origin) / counts
        self.lines = np.zeros(counts, dtype=bool)  # (across, up)
        self._texts = np.zeros(counts, dtype=bool)

    def convert_points(self, axis: int, points: float) -> float:
        """Return a length in points in the unit of x (0) or y (1)."""
        return float(points * self._steps[axis])

    def list_centres(self, axis: int) -> Array:
        """Return the places of the cells along x (0) or y (1)."""
        return self._origin[axis] + (np.arange(self.lines.shape[axis]) + 0.5) * self._steps[axis]

    def _find_cells(self, points: Any) -> Array:
        return (np.reshape(points, (-1, 2)) - self._origin) / self._steps - 0.5

    def _trace(self, cells: Array) -> tuple[Any, ...]:
        """Return the indices of the cells along a line."""
        lengths = np.r_[0, np.hypot(*np.diff(cells, axis=0).T).cumsum()]
        along = np.linspace(0, lengths[-1], 2 + round(2 * min(lengths[-1], 1e4)))
        dense = np.rint([np.interp(along, lengths, x) for x in cells.T]).astype(int)
        return tuple(np.clip(dense.T, 0, np.array(self.lines.shape) - 1).T)

    def mark_line(self, points: Any) -> Any:
        """Return a mask of the cells along a line through some points (n, 2)."""
        mask = np.zeros_like(self.lines)
        mask[self._trace(self._find_cells(points))] = True
        return mask

    def block_line(self, points: Any) -> None:
        """Keep labels off a line."""
        self.lines[self._trace(self._find_cells(points))] = True

    def block_marker(self, point: Any) -> None:
        """Keep labels off a marker."""
        across, up = np.clip(np.rint(self._find_cells(point)[0]), -9, 1e5).astype(int)
        self.lines[max(across - 2, 0) : max(across + 3, 0), max(up - 2, 0) : max(up + 3, 0)] = True

    def _measure(self, form: Form) -> tuple[int, int]:
        """Return the odd numbers of cells that a label needs, with a margin."""
        from matplotlib.font_manager import FontProperties

        size_pt = FontProperties(size=form.size).get_size_in_points()
        height_pt = size_pt * (1.2 * form.text.count("\n") + 0.95)
        across, up = (int(x + 2) // 2 * 2 + 1 for x in (measure_width_pt(form) + 1, height_pt))
        return (up, across) if form.is_upright else (across, up)

    def _mark_room(self, form: Form, within: Any = True) -> Any:
        """Return a mask of the cells on which a label can be centred."""
        is_free = within & ~self.lines & ~self._texts
        return ndimage.minimum_filter(is_free, self._measure(form), mode="constant")

    def write_within(self, region: Any, *forms: Form) -> bool:
        """Write the first form that fits into the middle of a mask; return False if none does."""
        for form in forms:
            if (room := self._mark_room(form, region)).any():
                depths = ndimage.distance_transform_edt(np.pad(room, 1))[1:-1, 1:-1]
                cells = np.argwhere(depths >= 0.85 * depths.max())
                self._write(form, cells[np.hypot(*(cells - cells.mean(axis=0)).T).argmin()])
                return True
        return False

    def write_beside(self, subject: Any, point: Any, *forms: Form) -> None:
        """Write the first form that fits next to a mask, near a point; else point at the mask."""
        (wanted,) = self._find_cells(point)
        targets = np.argwhere(subject)
        for form in forms:
            reach = np.add(self._measure(form), 2 * _NEAR_PT)
            cells = np.argwhere(self._mark_room(form) & ndimage.maximum_filter(subject, reach))
            gaps = np.maximum(np.abs(cells - wanted) - np.divide(self._measure(form), 2), 0)
            order = np.argsort(np.hypot(*gaps.T) + 0.2 * np.hypot(*(cells - wanted).T))
            for cell in cells[order[:_N_TRIED]]:
                target = targets[np.hypot(*(targets - cell).T).argmin()]
                path = np.transpose(self._trace(np.array([cell, target])))
                outer = path[np.hypot(*(path - target).T) > 3.5]
                if not (self.lines | self._texts)[tuple(outer.T)].any():  # no line lies between
                    self._write(form, cell)
                    return
        nearest = targets[np.hypot(*(targets - wanted).T).argmin()]
        self.write_with_leader(self._origin + (nearest + 0.5) * self._steps, forms[-1])

    def write_with_leader(self, point: Any, form: Form) -> None:
        """Write a label at the nearest free place, with a line to a point."""
        (target,) = np.clip(self._find_cells(point), -0.5, np.array(self.lines.shape) - 0.5)
        cells = np.argwhere(self._mark_room(form))
        gaps = np.hypot(
            *np.maximum(np.abs(cells - target) - np.divide(self._measure(form), 2), 0).T
        )
        order = np.argsort(gaps + 0.2 * np.hypot(*(cells - target).T) + 1e3 * (gaps < _LEADER_PT))
        tried = cells[order[: 40 * _N_TRIED : 40]]

        def count_costs() -> Iterator[float]:
            for cell in tried:
                path = self._trace(np.array([cell, target]))
                yield len(path[0]) + 300 * self._texts[path].any() + 3 * self.lines[path].sum()

        cell = tried[np.argmin([*count_costs()])] if len(tried) else target
        self._write(form, cell, target)
        self.lines[self._trace(np.array([cell, target]))] = True

    def _write(self, form: Form, cell: Any, target: Any = None) -> None:
        place, aim = (
            self._origin + (x + 0.5) * self._steps
            for x in (cell, cell if target is None else target)
        )
        leader = {"arrowstyle": "-", "lw": 0.4, "color": DARK, "shrinkA": 0, "shrinkB": 0}
        self._ax.annotate(
            format_label(form.text),
            aim,
            place,
            size=form.size,
            rotation=90 * form.is_upright,
            ha="center",
            va="center",
            bbox={"pad": 0.8, "visible": False},
            arrowprops=None if target is None else leader,
            annotation_clip=False,
            zorder=6,
        ).set_in_layout(False)
        halves = np.array(self._measure(form)) // 2
        lows = np.maximum(np.rint(cell).astype(int) - halves, 0)
        highs = np.rint(cell).astype(int) + halves + 1
        self._texts[lows[0] : highs[0], lows[1] : highs[1]] = True
