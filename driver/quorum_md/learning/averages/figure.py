"""errors.png: both errors of each observable against the number of DFT calculations."""

from __future__ import annotations

import math
from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any, Protocol

from ...averages.verdict import worst
from ...figures import DARK, GREY, colors, legend, new_panels, save, style
from ...figures.draw import mark_verdicts, model_color
from ...verification import Verified
from .input import Average

if TYPE_CHECKING:
    from matplotlib.axes import Axes
    from matplotlib.figure import Figure

_NO_VALUE: dict[str, Any] = {"marker": "x", "ms": 5, "mew": 1.2, "ls": "none"}
_DFT_ERROR: dict[str, Any] = {"marker": "*", "ms": 8, "ls": "none"}
_DFT_SHIFT: dict[str, Any] = {"marker": "+", "ms": 6, "mew": 1.4, "ls": "none"}
_ROW = 0.06  # height of a row of these marks, as a part of the panel


class Round(Protocol):
    """The attributes of `rounds.Round` that are drawn."""

    @property
    def n_fitted(self) -> int: ...

    def of(self, observable: str, temperature_K: float | None = None) -> Sequence[Any]: ...


# calculations, observable, temperature in K, and the value of DFT
Point = tuple[int, str, float, Verified]


def draw_errors(
    rounds: Sequence[Round],
    average: Average,
    path: Path,
    verified: Sequence[Point] = (),
    teacher: str = "DFT",
) -> None:
    """Write the figure of `errors_figure`."""
    save(errors_figure(rounds, average, verified, teacher), path)


def errors_figure(
    rounds: Sequence[Round], average: Average, verified: Sequence[Point] = (), teacher: str = "DFT"
) -> Figure:
    """Draw a panel for each observable; one of several numbers shows its largest errors."""
    with style():
        figure, panels = new_panels(len(average.errors))
        for axes, name in zip(panels, average.errors, strict=True):
            _draw_panel(axes, rounds, average, name, [x for x in verified if x[1] == name], teacher)
        legend(figure, panels)
    return figure


def _draw_verified(axes: Axes, points: Sequence[Point], color: Any) -> None:
    """Mark the larger error of the DFT values of each round, and the size of their shift."""
    for n_done in sorted({point[0] for point in points}):
        results = [result for n, _, _, result in points if n == n_done]
        error = max(max(x.single_point_error, x.run_error) for x in results)
        axes.plot(n_done, error, color=color, **_DFT_ERROR)
        axes.plot(n_done, max(abs(x.shift) for x in results), color=color, **_DFT_SHIFT)
        mark_verdicts(axes, [n_done], [error], [worst(*(x.verdict for x in results))], color)


def _draw_panel(
    axes: Axes,
    rounds: Sequence[Round],
    average: Average,
    name: str,
    verified: Sequence[Point],
    teacher: str,
) -> None:
    kelvins, n_rows = average.temperatures_K, 0
    for kelvin, color in zip(kelvins, colors(len(kelvins)), strict=True):
        found = [(x.n_fitted, values) for x in rounds if (values := x.of(name, kelvin))]
        n_done = [n for n, _ in found]
        for kind, line in (("sampling", "s--"), ("model", "o-")):
            errors = [max(getattr(x, f"{kind}_error") for x in values) for _, values in found]
            errors = [error if 0 < error < math.inf else math.nan for error in errors]
            label = f"± {kind}, {kelvin:g} K" if len(kelvins) > 1 else f"± {kind}"
            look = {"color": model_color(color), "lw": 1.8} if kind == "model" else {"color": color}
            axes.plot(n_done, errors, line, mfc=color, mec=color, label=label, **look)
        verdicts = [worst(*(value.verdict for value in values)) for _, values in found]
        mark_verdicts(axes, n_done, errors, verdicts, color)
        _draw_verified(axes, [x for x in verified if x[2] == kelvin], color)
        lacking = [n for n, values in found if not math.isfinite(values[0].model_error)]
        if lacking:  # in a row above all errors
            n_rows += 1
            heights, across = [1 - _ROW * n_rows] * len(lacking), axes.get_xaxis_transform()
            axes.plot(lacking, heights, color=color, transform=across, **_NO_VALUE)
            axes.plot([], [], color=DARK, label="invalid, no value", **_NO_VALUE)
    if verified:
        axes.plot([], [], color=DARK, label=f"± of the {teacher} value", **_DFT_ERROR)
        axes.plot([], [], color=DARK, label=f"|{teacher} − committee|", **_DFT_SHIFT)
    error = average.errors[name]
    axes.axhline(error, color=GREY, ls=":", label="asked for")
    axes.set_yscale("log")
    low, high = axes.get_ylim()
    low, high = min(low, error / 2), max(high, 1.2 * error)
    axes.set_ylim(low, low * (high / low) ** (1 / max(0.4, 1 - _ROW * (n_rows + 1))))
    units = (x.unit for entry in rounds for x in entry.of(name) if x.unit)
    unit = next(units, "")
    axes.set(xlabel=f"{teacher} calculations", ylabel=f"error / {unit}" if unit else "error")
    if len(average.errors) > 1:
        axes.set_title(name)
    axes.locator_params(axis="x", integer=True)
