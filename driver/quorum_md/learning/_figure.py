"""errors.png: both errors of each observable against the number of DFT calculations."""

from __future__ import annotations

import math
from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any, Protocol

from ..averages.verdict import worst
from ..figures import DARK, GREY, colors, legend, new_panels, save, style
from ..figures.draw import mark_verdicts
from .input import Average

if TYPE_CHECKING:
    from matplotlib.axes import Axes

_NO_VALUE: dict[str, Any] = {"marker": "x", "ms": 5, "mew": 1.2, "ls": "none"}
_ROW = 0.06  # height of a row of these marks, as a part of the panel


class Round(Protocol):
    """The attributes of `rounds.Round` that are drawn."""

    n_calculations: int

    def _of(self, observable: str, temperature_K: float | None = None) -> Sequence[Any]: ...


def draw_errors(rounds: Sequence[Round], average: Average, path: Path) -> None:
    """Draw a panel for each observable; one of several numbers shows its largest errors."""
    with style():
        figure, panels = new_panels(len(average._errors))
        for axes, name in zip(panels, average._errors, strict=True):
            _draw_panel(axes, rounds, average, name)
        legend(figure, panels)
        save(figure, path)


def _draw_panel(axes: Axes, rounds: Sequence[Round], average: Average, name: str) -> None:
    kelvins, n_rows = average.temperatures_K, 0
    for kelvin, color in zip(kelvins, colors(len(kelvins)), strict=True):
        found = [(x.n_calculations, values) for x in rounds if (values := x._of(name, kelvin))]
        n_done = [n for n, _ in found]
        for kind, line in (("sampling", "s--"), ("model", "o-")):
            errors = [max(getattr(x, f"{kind}_error") for x in values) for _, values in found]
            errors = [error if 0 < error < math.inf else math.nan for error in errors]
            label = f"± {kind}, {kelvin:g} K" if len(kelvins) > 1 else f"± {kind}"
            axes.plot(n_done, errors, line, color=color, label=label)
        verdicts = [worst(*(value.verdict for value in values)) for _, values in found]
        mark_verdicts(axes, n_done, errors, verdicts, color)
        lacking = [n for n, values in found if not math.isfinite(values[0].model_error)]
        if lacking:  # in a row above all errors
            n_rows += 1
            heights, across = [1 - _ROW * n_rows] * len(lacking), axes.get_xaxis_transform()
            axes.plot(lacking, heights, color=color, transform=across, **_NO_VALUE)
            axes.plot([], [], color=DARK, label="invalid, no value", **_NO_VALUE)
    error = average._errors[name]
    axes.axhline(error, color=GREY, ls=":", label="asked for")
    axes.set_yscale("log")
    low, high = axes.get_ylim()
    low, high = min(low, error / 2), max(high, 1.2 * error)
    axes.set_ylim(low, low * (high / low) ** (1 / max(0.4, 1 - _ROW * (n_rows + 1))))
    units = (x.unit for entry in rounds for x in entry._of(name) if x.unit)
    unit = next(units, "")
    axes.set(xlabel="DFT calculations", ylabel=f"error / {unit}" if unit else "error")
    if len(average._errors) > 1:
        axes.set_title(name)
    axes.locator_params(axis="x", integer=True)
