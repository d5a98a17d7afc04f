"""The figure of a T–x diagram."""

from __future__ import annotations

import itertools
from collections.abc import Iterator, Sequence
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any

import numpy as np

from ...base.arrays import Array
from ...errors import warn
from ...figures import DARK, ORANGE, plain
from ...figures.draw import mark_verdicts, series_color
from ..boundaries.fields import Region, trace_regions
from ..boundaries.hull import Hulls
from ..domain import Domain
from ..equilibria import Equilibria
from ..results import Transition
from .assessed import read_database, trace_database
from .boundary_errors import (
    MODEL,
    SAMPLING,
    ErrorPainter,
    UncertainLine,
    measure_boundary,
    measure_ordering,
)
from .canvas import Canvas
from .invariant_table import list_rows, write_table
from .labels import are_crowded, name_regions, number_points, write_values
from .marks import judge_for_mark, name_sampling_error, shade_unknown
from .measured import read_points
from .names import format_label, typeset
from .regions import keep_known, list_boundaries, list_points, locate_point, mark_vague
from .selection import list_table_temperatures_K
from .view import View, name_components

if TYPE_CHECKING:
    from matplotlib.axes import Axes

_WIDTH_PT = 0.8  # of a boundary
_TIP = 0.008  # in x; a congruent or a critical point is resolved to this
_ORDERING_STEP = 0.01  # in x
_SAME_K = 0.1  # between a transition and the end of a field that it closes
_HEADROOM = 0.2  # of the height of the boundaries: the room above them
_REACH = 2.0  # the largest factor by which the axis of T is extended to the points of an overlay
_MELT_TINTS = "#e3eef8", "#dfe3f5"
_CRYSTAL_TINTS = "#d5ead3", "#e6dcf0", "#f6dde0", "#cfeae8", "#ebe8cf"
_MARKERS = "s^vDP*"  # of measured points; the circle is for "doubtful"


def check_view(view: View, domain: Domain) -> None:
    """Raise `QuorumError` if a diagram of this domain cannot be drawn with these options."""
    view.check_domain(domain)
    for path in view.overlays:
        (read_database if _is_database(path) else read_points)(path, domain)


def _is_database(path: str) -> bool:
    return ".tdb" in Path(path.lower()).suffixes


class BinaryFigure:
    """A T–x diagram in some axes. `write_labels` follows `draw`, once the axes have their size."""

    def __init__(self, ax: Axes, diagram: Equilibria, view: View) -> None:
        assert diagram.binary
        self._ax = ax
        self._diagram = diagram
        self._binary = diagram.binary
        self._view = view
        self._convert = partial(view.convert, diagram.domain)
        kelvins = np.linspace(*diagram.domain.temperatures_K, 301)
        fractions = np.linspace(*self._binary.span, 401)
        regions = trace_regions(self._binary.hulls)
        is_unknown = self._binary.mark_unknown(kelvins, fractions)
        is_unknown |= mark_vague(self._binary.hulls, regions, kelvins, fractions)
        self._unknown = kelvins, fractions, is_unknown
        self._regions = keep_known(regions, *self._unknown)
        self._points = _list_invariants(diagram)
        self._range_K = self._choose_temperatures_K()
        self._has_table = False
        self.lines: list[Array] = []  # these and the markers are in the units of the axes
        self._markers: list[Array] = []

    def draw(self) -> None:
        """Draw all but the labels. After a correction to DFT, the model keeps its error."""
        hulls = self._binary.hulls
        self._set_axes()
        self._draw_unknown()
        self._tint_single_phases()
        self._draw_errors()
        for line in _list_lines(hulls, self._regions):
            self._plot(line)
        for ordering in self._diagram.trace_orderings(_ORDERING_STEP):
            self._plot(np.vstack([*map(list_points, ordering)]), dashes=(5, 2.5), gid="ordering")
        for point in self._points:
            self._plot(list_points(point), **_style_invariant(point))
            for line in _list_degenerate_lines(point, self._regions):
                self._plot(line)
            self._markers += [*self._convert(list_points(point))] * (len(point.phases) < 3)
        self._mark_doubts()
        self._draw_measurements()
        self._draw_overlays()

    def add_title_and_table(self) -> float:
        """Write the title, and a table if labels would crowd; return its height in inches."""
        diagram = self._diagram
        names = "–".join(format_label(typeset(x)) for x in name_components(diagram.domain))
        title = f"{names} at {diagram.domain.pressures_GPa[0]:g} GPa"
        if diagram.corrections:
            title += f", corrected {' and '.join(plain(x.describe()) for x in diagram.corrections)}"
        self._ax.set_title(title, loc="left", size="medium", wrap=True)
        self._has_table = are_crowded(diagram, self._points, np.ptp(self._ax.get_ylim()))
        rows = list_rows(diagram, self._view, self._points)
        return write_table(self._ax, rows) if self._has_table else 0.0

    def _draw_measurements(self) -> None:
        """Mark the points of [measured]. An anchored diagram also gets the computed boundaries."""
        computed = self._diagram.computed
        if computed is not self._diagram and computed.binary:
            hulls = computed.binary.hulls
            lines = [x.points for x in list_boundaries(hulls, trace_regions(hulls))]
            name = plain(computed.reference.method) if computed.reference else "computed"
            points = filter(computed.binary.is_determined, computed.transitions_in_range)
            self._ax.plot([], [], color=DARK, lw=_WIDTH_PT, label="anchored")
            for line in (*lines, *map(list_points, points)):
                label = f"{name}, not anchored"
                self.lines.append(self._convert(line))
                self._ax.plot(*self.lines[-1].T, color="0.65", lw=0.5, zorder=1, label=label)
        for x in self._diagram.measurements:
            is_target = x.is_target and computed is not self._diagram
            style: dict[str, Any] = {"color": "firebrick", "zorder": 5}
            style["label"] = "measured, a target" if is_target else "measured"
            place = self._convert([x.fraction, x.temperature_K])
            if np.isnan(x.fraction):
                style["label"] = f"{x.reaction} $T$, {style['label']}"
                self._ax.axhline(place[1], ls=":", lw=_WIDTH_PT, **style)
            else:
                self._ax.plot(*place, "x" if is_target else "*", ms=6, clip_on=False, **style)
                self._markers.append(place)

    def _plot(self, points: Any, **style: Any) -> None:
        self.lines.append(self._convert(points))
        self._ax.plot(*self.lines[-1].T, color=DARK, lw=_WIDTH_PT, **style)

    def _mark_doubts(self) -> None:
        doubted = [x for x in _list_verdicts(self._diagram) if x[1] != "ok"]
        places = self._convert(np.reshape([place for place, _ in doubted], (-1, 2)))
        mark_verdicts(self._ax, places[:, 0], places[:, 1], [x for _, x in doubted], DARK)
        self._markers += [*places]

    def _choose_temperatures_K(self) -> tuple[float, float]:
        """Return the range of the axis. It leaves out most of what one phase fills at the top."""
        low_K, high_K = self._diagram.domain.temperatures_K
        tops_K = [x.kelvins[-1] for x in self._regions if len(x.phases) == 2]
        tops_K += [
            x.mean + x.sampling_error for x in self._diagram.transitions if not x.is_extrapolated
        ]
        tops_K += [x.temperatures_K[1] for x in self._diagram.unknown_fields]
        measured_K = [x.temperature_K for x in self._diagram.measurements]
        for path in (x for x in self._view.overlays if not _is_database(x)):
            for points in read_points(path, self._diagram.domain).values():
                is_within = np.abs(points[:, 0] - points[:, 0].clip(*self._binary.span)) < 1e-9
                is_near = (low_K / _REACH < points[:, 1]) & (points[:, 1] < _REACH * high_K)
                measured_K += [*points[is_within & is_near, 1]]
        if measured_K:
            tops_K += measured_K
            low_K = min(low_K, 0.97 * min(measured_K))
            high_K = max(high_K, 1.03 * max(measured_K))
        if not tops_K or any(map(_is_database, self._view.overlays)):
            return low_K, high_K
        return low_K, min(high_K, max(tops_K) + _HEADROOM * max(max(tops_K) - low_K, 100))

    def _set_axes(self) -> None:
        ax = self._ax
        span = self._binary.span
        across, up = self._convert(np.transpose([span, self._range_K])).T
        names = [format_label(typeset(x)) for x in name_components(self._diagram.domain)]
        label = (
            f"{'weight per cent' if self._view.weight_percent else 'mole fraction'} of {names[1]}"
        )
        if span != (0, 1):
            label += f" in {'–'.join(names)}"
        ax.set(xlim=across, ylim=up, xlabel=label, ylabel=f"$T$ / {self._view.temperature_unit}")
        ax.minorticks_on()
        for side, name in enumerate(names):
            if span[side] == side:
                place: dict[str, Any] = {
                    "xycoords": "axes fraction",
                    "textcoords": "offset fontsize",
                }
                ax.annotate(name, (side, 0), (0, -2.1), ha="center", va="top", **place)

    def _draw_unknown(self) -> None:
        """Shade the fields in which the stable phases are not known."""
        kelvins, fractions, is_unknown = self._unknown
        across, up = self._convert(np.stack(np.meshgrid(fractions, kelvins), -1)).transpose(2, 0, 1)
        shade_unknown(self._ax, across, up, is_unknown)

    def _tint_single_phases(self) -> None:
        melts = [x.is_melt for x in self._diagram.free_energies]
        for region in (x for x in self._regions if len(x.phases) == 1):
            (number,) = region.phases
            tints = _MELT_TINTS if melts[number] else _CRYSTAL_TINTS
            tint = tints[melts[:number].count(melts[number]) % len(tints)]
            for kelvins, *ends in (strip.T for strip in region.list_strips()):
                if melts[number] and np.allclose([x[-1] for x in ends], self._binary.span):
                    kelvins[-1] = max(
                        kelvins[-1], self._range_K[1]
                    )  # measured points may be hotter
                left, right = (self._convert(np.column_stack([x, kelvins])) for x in ends)
                style: dict[str, Any] = {"color": tint, "lw": 0.4, "gid": "one phase"}
                # below the grey of unknown fields
                self._ax.fill_betweenx(left[:, 1], left[:, 0], right[:, 0], zorder=-1, **style)

    def _draw_errors(self) -> None:
        diagram = self._diagram
        lines = _measure_lines(diagram, self._regions)
        if diagram.free_energies[0].shifts is not None:
            self._paint(MODEL, "model error", lines, self._points)
        elif diagram.reference and diagram.of_model.free_energies[0].shifts is not None:
            self._draw_committee(diagram.of_model)
        self._paint(SAMPLING, name_sampling_error(diagram), lines, self._points)

    def _draw_committee(self, committee: Equilibria) -> None:
        """Draw the diagram before its correction to DFT, with its model error."""
        assert committee.binary
        lines = _measure_lines(committee, trace_regions(committee.binary.hulls))
        points = _list_invariants(committee)
        self._paint(MODEL, "committee ± model error", lines, points)
        for line in (*(x.points for x in lines), *map(list_points, points)):
            self._ax.plot(*self._convert(line).T, color=ORANGE, lw=0.5, zorder=1)

    def _paint(
        self, kind: int, label: str, lines: list[UncertainLine], points: list[Transition]
    ) -> None:
        painter = ErrorPainter(self._ax, self._convert, kind, lines)
        painter.draw(label, points)
        self.lines += painter.bars

    def _draw_overlays(self) -> None:
        domain = self._diagram.domain
        colors = map(series_color, itertools.cycle((2, 1, 4, 3)))
        markers = itertools.cycle(_MARKERS)
        for path in self._view.overlays:
            if _is_database(path):
                style: dict[str, Any] = {"color": next(colors), "lw": _WIDTH_PT, "zorder": 3}
                style["dashes"] = 4, 2  # our own boundary shows between them
                for line in trace_database(path, self._diagram):
                    self.lines.append(self._convert(line))
                    self._ax.plot(*self.lines[-1].T, **style)
                self._ax.plot([], [], label=plain(Path(path).name).lstrip("_"), **style)
                continue
            lows, highs = np.transpose([self._binary.span, self._range_K])
            for label, points in read_points(path, domain).items():
                is_outside = (points < lows - 1e-9) | (points > highs + 1e-9)
                if n_outside := is_outside.any(axis=1).sum():
                    warn(f"{path}: {n_outside} of the points of {label} lie outside the axes")
                style = {"marker": next(markers), "color": next(colors), "ls": "none", "zorder": 4}
                style["clip_on"] = bool(n_outside)  # those of the pure components lie on the axes
                self._ax.plot(*self._convert(points).T, label=plain(label).lstrip("_"), **style)
                self._markers += [*self._convert(points)]

    def write_labels(self) -> None:
        """Name the fields, and write the values or the numbers of the invariant points."""
        canvas = Canvas(self._ax)
        for line in self.lines:
            canvas.block_line(line)
        for marker in self._markers:
            canvas.block_marker(marker)
        label_points = number_points if self._has_table else write_values
        label_points(canvas, self._diagram, self._view, self._points)
        name_regions(canvas, self._diagram, self._view, self._regions)


def _style_invariant(point: Transition) -> dict[str, Any]:
    return {"marker": "o", "ms": 2, "clip_on": False} if len(point.phases) < 3 else {}


def _list_lines(hulls: Hulls, regions: list[Region]) -> Iterator[Array]:
    """Yield the boundaries of the solutions, and the phases of one composition."""
    yield from (boundary.points for boundary in list_boundaries(hulls, regions))
    for region in regions:
        if len(region.phases) == 1 and not hulls.phases[region.phases[0]].is_solution:
            yield from (region.trace_side(0)[rows] for rows in region.list_known_rows())


def _list_degenerate_lines(point: Transition, regions: list[Region]) -> Iterator[Array]:
    """Yield the tie lines on which a phase that dissolves nothing melts or transforms."""
    for region in regions if point.kind == "transition" else ():
        ends = region.ends[-1]
        is_at_point = abs(region.kelvins[-1] - point.mean) < _SAME_K
        is_beside = np.abs(ends - point.fractions[0]).min() < _TIP < np.ptp(ends)
        if len(region.phases) == 2 and is_at_point and is_beside and not region.is_open[-1]:
            yield np.column_stack([ends, [point.mean] * 2])


def _measure_lines(diagram: Equilibria, regions: list[Region]) -> list[UncertainLine]:
    """Return the boundaries and the continuous transitions with their errors."""
    assert diagram.binary
    hulls = diagram.binary.hulls
    lines = (measure_boundary(hulls, x) for x in list_boundaries(hulls, regions))
    return [*filter(None, lines), *map(measure_ordering, diagram.trace_orderings(_ORDERING_STEP))]


def _list_invariants(diagram: Equilibria) -> list[Transition]:
    """Return the invariant points that are drawn, with their verdicts and with rising x."""
    assert diagram.binary
    judged = (x for x in diagram.transitions if x.compositions)  # the others lie beyond the range
    points = filter(diagram.binary.is_determined, judged)
    return sorted(points, key=lambda point: locate_point(point)[0])


def _list_verdicts(diagram: Equilibria) -> Iterator[tuple[Any, str]]:
    """Yield place and verdict of each invariant point; after a correction also of tie lines."""
    yield from ((locate_point(x), judge_for_mark(x)) for x in _list_invariants(diagram))
    for kelvin in list_table_temperatures_K(diagram.domain) if diagram.reference else ():
        for end in (end for line in diagram.tie_lines(kelvin) for end in line.fractions):
            if end.sampling_error:
                yield (end.mean, kelvin), judge_for_mark(end)


def draw_invariants(ax: Axes, transitions: Sequence[Transition], color: Any) -> None:
    """Draw a line for each invariant point of three phases, and a dot for the others."""
    for point in (x for x in transitions if not x.is_extrapolated):
        ax.plot(*list_points(point).T, color=color, lw=_WIDTH_PT, **_style_invariant(point))


def draw_boundaries(ax: Axes, hulls: Hulls, color: Any) -> None:
    """Draw the boundaries alone, in K and mole fractions."""
    for line in _list_lines(hulls, trace_regions(hulls)):
        ax.plot(*line.T, color=color, lw=_WIDTH_PT)
