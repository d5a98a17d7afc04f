"""The errors in the figure of a T–x diagram: bands where they are narrow, and else bars."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from typing import TYPE_CHECKING, Any, NamedTuple

import numpy as np
from scipy.interpolate import PchipInterpolator

from ...base.arrays import Array, Integers
from ..boundaries.compositions import make_end_response
from ..boundaries.hull import Hulls
from ..results import Transition
from ..surface import TEMPERATURE, make_states
from .marks import BANDS
from .regions import SHORTEST, Boundary, list_points, locate_point

if TYPE_CHECKING:
    from matplotlib.axes import Axes

MODEL, SAMPLING = 0, 1  # the places of the two errors
_N_NODES = 13  # of a boundary, at which its errors are computed
# Lengths are parts of the axes. Bands may exceed the widest one along a tenth of the boundaries.
_WIDEST_BAND = 0.08
_NARROW_PART = 0.9
_BAR_SPACING = 0.2
_BAR_WIDTHS_PT = 1.0, 2.0


class UncertainLine(NamedTuple):
    """A line in x and T with its two errors."""

    points: Array  # (n, 2)
    offsets: Array  # (2, n, 2) to the edges of its bands
    nodes: Integers  # (m,) the points that may get bars
    bars: Array  # (2, m, 2) half of each bar
    phase_of_bars: float = 0.5  # the place of its first bar, over their spacing


def _measure_lengths(points: Array, scales: Array) -> Array:
    """Return the length of a line up to each of its points, in units of the axes."""
    return np.r_[0, np.hypot(*(np.diff(points, axis=0) / scales).T).cumsum()]


def measure_boundary(hulls: Hulls, boundary: Boundary) -> UncertainLine | None:
    """Return a boundary with errors along x where it is steep, and along T where it is flat."""
    scales = np.array([np.ptp([x.fractions for x in hulls.phases]), np.ptp(hulls.kelvins)])
    lengths = _measure_lengths(boundary.points, scales)
    inner = np.flatnonzero(
        (np.diff(boundary.ends)[:, 0] > SHORTEST) & (np.diff(lengths, prepend=-1) > 0)
    )
    if len(inner) < 4:
        return None
    wanted = np.linspace(lengths[inner[1]], lengths[inner[-2]], _N_NODES)
    nodes = np.unique(inner[np.abs(lengths[inner] - wanted[:, None]).argmin(axis=1)])
    phases = [hulls.phases[number] for number in boundary.phases]
    offsets = []
    bars = []
    for node in nodes:
        states = make_states(boundary.kelvins[node], hulls.pressure_GPa, boundary.ends[node])
        response = make_end_response(phases, states, boundary.side)
        shifts = response.sum_members()[0]
        errors = shifts.std(ddof=1) if response.has_members else 0.0, response.sampling_error[0]
        slope_K = response.slope(TEMPERATURE)[0]
        slope = slope_K * scales[1] / scales[0]
        offsets.append(np.outer(errors, [1, -(slope**3)] * scales / scales[0]) / (1 + slope**4))
        bars.append(np.outer(errors, (0, 1 / slope_K) if abs(slope) > 0.5 else (1, 0)))
    along = np.clip(lengths, *lengths[nodes[[0, -1]]])
    smooth = PchipInterpolator(lengths[nodes], offsets)(along).swapaxes(0, 1)
    # the two sides of a narrow field get their bars at different places
    phase_of_bars = 0.35 + 0.3 * boundary.side
    return UncertainLine(boundary.points, smooth, nodes, np.swapaxes(bars, 0, 1), phase_of_bars)


def measure_ordering(line: Sequence[Transition]) -> UncertainLine:
    """Return the line of a continuous transition with its errors along T."""
    errors_K = np.nan_to_num([[x.model_error, x.sampling_error] for x in line]).T
    offsets = errors_K[..., None] * [0, 1]
    points = np.vstack([*map(list_points, line)])
    return UncertainLine(points, offsets, np.arange(len(line)), offsets)


class ErrorPainter:
    """One of the two errors of all lines of a figure, in axes whose limits are final.

    Attributes:
        has_bands: True if the lines get bands, and False if they get bars.
        bars: the ends (2, 2) of those that it has drawn, in the units of the axes.
    """

    def __init__(
        self, ax: Axes, convert: Callable[[Any], Array], kind: int, lines: Sequence[UncertainLine]
    ) -> None:
        self._ax = ax
        self._convert = convert
        self._kind = kind
        self.lines = [x for x in lines if x.offsets[kind].any()]
        self._limits = np.transpose([ax.get_xlim(), ax.get_ylim()])
        self._scales = np.ptp(self._limits, axis=0)
        self._name, (self._color, self._alpha) = [*BANDS.items()][kind]
        self.has_bands = self._are_narrow()
        self.bars: list[Array] = []

    def _trace_edges(self, line: UncertainLine) -> tuple[Array, Array]:
        offsets = line.offsets[self._kind]
        return self._convert(line.points + offsets), self._convert(line.points - offsets)

    def _measure_lengths(self, line: UncertainLine) -> Array:
        return _measure_lengths(self._convert(line.points), self._scales)

    def _are_narrow(self) -> bool:
        narrow = 0.0
        whole = 0.0
        for line in self.lines:
            widths = np.hypot(*(np.subtract(*self._trace_edges(line)) / self._scales).T)
            steps = np.diff(self._measure_lengths(line))
            narrow += steps[widths[1:] <= _WIDEST_BAND].sum()
            whole += steps.sum()
        return whole > 0 and narrow >= _NARROW_PART * whole

    def draw(self, label: str, points: Sequence[Transition]) -> None:
        """Draw the errors of the lines and of some invariant points, and add them to the legend."""
        if self.has_bands:
            self._draw_bands(label)
        elif self.lines or points:
            self._ax.plot([], [], label=label, **self._bar_style)
            for place, half in self._list_bars():
                self._draw_bar(place, half)
        for point in points:
            middle = point.compositions[len(point.compositions) // 2]
            for result, direction in (point, [0, 1]), (middle, [1, 0]):
                if (error := (result.model_error, result.sampling_error)[self._kind]) > 0:
                    self._draw_bar(locate_point(point), error * np.array(direction))

    def _draw_bands(self, label: str) -> None:
        from matplotlib.patches import PathPatch
        from matplotlib.path import Path as Outline

        # as parts of one path, bands are no darker where they overlap
        triangles = np.vstack([_cut_into_triangles(*self._trace_edges(x)) for x in self.lines])
        style: dict[str, Any] = {"color": self._color, "alpha": self._alpha, "lw": 0}
        outline = Outline.make_compound_path_from_polys(triangles)
        self._ax.add_artist(PathPatch(outline, gid=self._name, **style))
        self._ax.fill_between([], [], [], label=label, **style)

    def _list_bars(self) -> Iterator[tuple[Array, Array]]:
        for line in self.lines:
            lengths = self._measure_lengths(line)
            n_bars = max(1, round(lengths[-1] / _BAR_SPACING))
            wanted = (np.arange(n_bars) + line.phase_of_bars) / n_bars * lengths[-1]
            for k in np.unique(np.abs(lengths[line.nodes] - wanted[:, None]).argmin(axis=1)):
                yield line.points[line.nodes[k]], line.bars[self._kind, k]

    @property
    def _bar_style(self) -> dict[str, Any]:
        style = {"color": self._color, "lw": _BAR_WIDTHS_PT[self._kind], "solid_capstyle": "butt"}
        return style | {"zorder": 2.6 + 0.1 * self._kind, "gid": self._name}

    def _draw_bar(self, place: Array, half: Array) -> None:
        ends = np.clip(self._convert([place - half, place + half]), *self._limits)
        self._ax.plot(*ends.T, clip_on=False, **self._bar_style)
        self.bars.append(ends)


def _cut_into_triangles(first: Array, second: Array) -> Array:
    """Return the band between two edges (n, 2) as triangles (m, 3, 2).

    All are anticlockwise, so that a band leaves no holes where it folds over itself.
    """
    corners = (first[:-1], first[1:], second[1:]), (first[:-1], second[1:], second[:-1])
    triangles = np.vstack([np.stack(x, axis=1) for x in corners])
    is_clockwise = np.linalg.det(triangles[:, 1:] - triangles[:, :1]) < 0
    return np.where(is_clockwise[:, None, None], triangles[:, ::-1], triangles)
