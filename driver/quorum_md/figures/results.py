"""The figures of `Result.plot` and `Sections.plot`. It imports neither class."""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial
from typing import TYPE_CHECKING, Any, NamedTuple

import numpy as np

from ..base.tables import PathLike
from ..base.unit_symbols import split_per
from ..errors import QuorumError
from ..observables.frames import Axis
from . import check_figure_path, check_matplotlib, draw, rendered, save
from .plotted import Averages, axes_of, by_unit
from .quantities import quantity

if TYPE_CHECKING:
    from matplotlib.figure import Figure


class Point(NamedTuple):
    """A `Result`, with its place in a figure."""

    result: Any
    x: float
    potential: str = ""  # its name, if several are compared


def draw_results(
    points: Sequence[Point], against: str, filename: PathLike | None, fixed: str = ""
) -> Figure:
    """Draw a panel for each observable, and write the figure to a file if one is given.

    Args:
        against: the label of x, such as "T / K".
        fixed: "V" or "p", whichever is constant in a heat capacity.
    """
    check_matplotlib("plot")
    if filename is not None:
        check_figure_path(str(filename))
    series: dict[str, Averages] = {}
    for name in dict.fromkeys(point.result.origin.name for point in points):
        own = [point for point in points if point.result.origin.name == name]
        data = _stack(name or "result", sorted(own, key=lambda point: point.x), fixed)
        series |= by_unit(data) if data.axes and data.axes[-1].units else {name: data}
    figure = draw.figure(series, against)
    if filename is not None:
        save(figure, str(filename))
    # a notebook then displays it, although it is no figure of pyplot
    figure._repr_png_ = partial(rendered, figure, "png", "plot")  # type: ignore[attr-defined]
    return figure


def _stack(name: str, points: Sequence[Point], fixed: str) -> Averages:
    results = [point.result for point in points]
    first = results[0]
    if any(x.origin.axes != first.origin.axes for x in results):
        raise QuorumError(f"{name}: has other parts or bins in one of the states; draw them apart")

    def collect(field: str) -> Any:
        return np.array([getattr(result, field) for result in results], dtype=float)

    means = collect("mean")
    has_members = all(x.committee_size == first.committee_size > 1 for x in results)
    return Averages(
        np.array([point.x for point in points]),
        means,
        collect("sampling_error"),
        collect("model_error_or_bound"),
        collect("every_member") if has_members else means[:, None][:, :0],
        axes_of([Axis(**axis) for axis in first.origin.axes], means.shape[1:]),
        tuple(first.origin.parts),
        quantity(name, *split_per(first.unit), rf"{fixed or '{}'}^\mathrm{{pot}}"),
        verdicts=tuple(x.verdict for x in results),
        labels=tuple(point.potential for point in points),
        bounds=collect("model_error") == 0,
    )
