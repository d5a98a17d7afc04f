"""Figures of a model's quality: the errors of a fit, and predicted against true errors."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING

import numpy as np

from ..averages.reliability import Reliability
from ..base.arrays import Array
from . import BLUE, DARK, GREY, PAGE_IN, legend, new_figure, new_panels, plain, save, style

if TYPE_CHECKING:
    from matplotlib.axes import Axes
    from matplotlib.figure import Figure


def draw_parity(energies_eV: Array, forces_eV_A: Array, path: str | Path) -> None:
    """Draw fit against reference, for energies (n, 2) and force components (m, 2).

    Energies are per atom, relative to those of the elements.
    """
    quantities = [
        (energies_eV, "energy", "eV per atom", 1e3, "meV per atom"),
        (forces_eV_A, "force", "(eV/Å)", 1.0, "eV/Å"),
    ][: 2 if len(forces_eV_A) else 1]
    with style():
        figure, panels = new_panels(len(quantities))
        for ax, (values, name, unit, factor, error_unit) in zip(panels, quantities, strict=True):
            step = -(-len(values) // 30_000)
            x, y = values[::step].T
            ends = np.array([values.min(), values.max()])
            ax.plot(ends, ends, color=DARK, lw=0.8, ls=":")
            rms_error = factor * float(np.sqrt(np.mean((values[:, 1] - values[:, 0]) ** 2)))
            label = f"rms error {rms_error:.3g} {error_unit}"
            ax.scatter(x, y, s=4, color=BLUE, alpha=0.4, lw=0, rasterized=True, label=label)
            ax.set(xlabel=f"reference {name} / {unit}", ylabel=f"fitted {name} / {unit}")
            ax.set_aspect("equal")
            ax.locator_params(nbins=4)
            ax.legend(loc="lower center", bbox_to_anchor=(0.5, 1.0))
        save(figure, path)


def reliability_figure(
    results: Sequence[tuple[str, Reliability]], *, title: str = "", unit: str = ""
) -> Figure:
    """Draw true against predicted errors, both in `unit`.

    `results` are named reliabilities of the same structures, such as before and after a
    calibration. The last one is drawn in full.
    """
    height = 0.5 + max(2.2, 0.15 * len(results[0][1].groups))
    with style():
        fig = new_figure(PAGE_IN, height)
        left, right = fig.subplots(1, 2)
        _errors(left, results[-1][1], f" / {unit}" if unit else "")
        if len(results) > 1:
            left.set_title(results[-1][0], loc="left", fontsize="small")
        _groups(right, results)
        legend(fig, (left, right))
        if title:
            fig.legends[0].set_title(title)
    return fig


def _errors(ax: Axes, result: Reliability, unit: str) -> None:
    from matplotlib.ticker import LogLocator, NullFormatter

    x, size = result.predicted, np.abs(result.error)
    ax.scatter(x, size, s=3, color=GREY, alpha=0.5, lw=0, rasterized=True, label="structures")
    ends = np.array([x.min(), x.max()])
    ax.plot(ends, ends, color=DARK, lw=0.8, ls=":", label="error as predicted")
    spread, error, low, high = result.bins
    label = "rms in bins of as many structures"
    ax.errorbar(spread, error, [error - low, high - error], fmt="o", color=BLUE, label=label)
    ax.set(xscale="log", yscale="log")
    ax.set(xlabel=f"predicted error{unit}", ylabel=f"error{unit}")
    ax.set_ylim(0.1 * min(error.min(), ends[0]), 2 * max(size.max(), ends[1]))
    for axis in (ax.xaxis, ax.yaxis):
        axis.set_major_locator(LogLocator(subs=(1, 2, 5)))
        axis.set_major_formatter("{x:g}")
        axis.set_minor_formatter(NullFormatter())


def _groups(ax: Axes, results: Sequence[tuple[str, Reliability]]) -> None:
    groups = results[-1][1].groups
    places = np.arange(len(groups))
    for name, result in results[:-1]:
        z = [group.rms_z for group in result.groups]
        ax.plot(z, places, "s", ms=4, mfc="white", color=DARK, label=name)
    z, low, high = np.array([(group.rms_z, group.low, group.high) for group in groups]).T
    limits = [np.maximum(0, z - low), np.maximum(0, high - z)]
    ax.errorbar(z, places, xerr=limits, fmt="s", color=BLUE, label=f"{results[-1][0]}, 95 %")
    ax.axvline(1, color=DARK, lw=0.8, ls=":")
    ax.set_yticks(
        places, [f"{plain(group.name.replace('_', ' '))} ({group.n})" for group in groups]
    )
    ax.set_ylim(len(groups) - 0.5, -0.5)
    ax.set(xlabel="rms of error / predicted error")
    if max(high.max(), z.max()) > 5:
        ax.set_xscale("symlog", linthresh=2)
        ax.xaxis.set_major_formatter("{x:g}")
    ax.set_xlim(left=0)
