"""The figure of ``quorum check``: energy against volume, dimers, and the hot run."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING

import numpy as np

from ..base.arrays import Array
from ..models.checks.hot_run import HotRun
from ..models.checks.stability import NOT_SANE, SANE, UNDECIDED, Sanity, measured_eV
from ..units import BOLTZMANN_EV_K
from . import BLUE, DARK, PAGE_IN, new_figure, plain, save, style
from .draw import series_color

if TYPE_CHECKING:
    from matplotlib.axes import Axes

NAMED = 5  # curves of a panel that have a colour and a name; the others are grey
_TITLES = {SANE: "passed", UNDECIDED: "undecided", NOT_SANE: "failed"}


def draw_sanity(result: Sanity, path: str | Path) -> None:
    """Draw the curves and the run of a test, with its verdict as title."""
    with style():
        figure = new_figure(PAGE_IN, 2.9)
        panels = figure.subplots(1, 2 if result.run is None else 3)
        _volumes(panels[0], result)
        _dimers(panels[1], result)
        if result.run is not None:
            _run(panels[2], result.run)
        title = f"{Path(result.name).name}: stability tests {_TITLES[result.verdict]}"
        figure.suptitle(plain(title))
        save(figure, path)


def _lines(ax: Axes, curves: Sequence[tuple[str, Array, Array]]) -> None:
    """Draw named curves (name, x, y), of which the first matter most."""
    for k, (name, x, y) in enumerate(curves[:NAMED]):
        ax.plot(x, y, color=series_color(k), label=name, zorder=3 + NAMED - k)
    for k, (_, x, y) in enumerate(curves[NAMED:]):
        label = None if k else f"{len(curves) - NAMED} more"
        ax.plot(x, y, color="0.8", lw=0.4, label=label, zorder=1)
    ax.axhline(0, color=DARK, lw=0.5, zorder=2)


def _legend(ax: Axes) -> None:
    ax.legend(loc="lower center", bbox_to_anchor=(0.5, 1.0), ncols=3, columnspacing=0.8)


def _volumes(ax: Axes, result: Sanity) -> None:
    from matplotlib.ticker import LogLocator

    *others, last = result.stretches
    stretches = [last, *sorted(others, key=lambda stretch: stretch.cohesion_eV)]
    _lines(ax, [(plain(s.name[:16]), s.scales**3, s.energies_eV) for s in stretches])
    right = max(s.scales[-1] for s in stretches) ** 3
    measured = [measured_eV(s.atoms.symbols) for s in stretches[:NAMED]]
    for k, energy_eV in enumerate(measured):
        ax.plot(right, energy_eV, "<", color=series_color(k), clip_on=False)
    if np.isfinite(measured).any():
        ax.plot([], [], "<", color=DARK, label="measured")
    top = np.fmax.reduce([1e-3, *measured, *(s.summit_eV for s in stretches)])
    bottom = np.fmin.reduce([0.0, *(np.fmin.reduce(s.energies_eV) for s in stretches)])
    ax.set(xscale="log", ylim=(max(bottom, -top) - 0.05 * top, 1.1 * top))
    ax.xaxis.set_major_locator(LogLocator(subs=(1, 2, 5) if right < 30 else (1,)))
    ax.xaxis.set_major_formatter("{x:g}")
    ax.xaxis.set_minor_formatter("")
    ax.set(xlabel="volume / volume at the minimum", ylabel="energy / eV per atom")
    _legend(ax)


def _dimers(ax: Axes, result: Sanity) -> None:
    dimers = sorted(result.dimers, key=lambda dimer: dimer.lowest_eV)
    _lines(ax, [(d.name, d.distances_A, d.energies_eV) for d in dimers])
    # linear as far as bonds go, logarithmic for walls and holes
    solids_eV = [0.25 * s.summit_eV for s in result.stretches]
    depth_eV = np.fmax.reduce([1e-3, *solids_eV, *(-d.lowest_eV for d in dimers)])
    linear_eV = min(10.0, 10 ** np.floor(np.log10(2 * depth_eV)))
    ax.set_yscale("symlog", linthresh=linear_eV, linscale=1.5)
    ax.set_ylim(-2 * depth_eV, max(1000 * linear_eV, 2 * depth_eV))
    ax.yaxis.set_major_formatter(lambda y, _: f"{y:g}".replace("-", "−"))
    ax.set(xlim=(0, None), xlabel="distance / Å", ylabel="energy of a dimer / eV")
    _legend(ax)


def _run(ax: Axes, run: HotRun) -> None:
    harmonic_eV = 1.5 * BOLTZMANN_EV_K * run.temperature_K
    ax.plot(run.times_ps, run.energies_eV / harmonic_eV, color=BLUE, label="energy / 1.5 kT")
    if run.zero_pressure:
        ax.plot(run.times_ps, run.volumes, color=series_color(1), label="volume / first")
    if run.failure:
        ax.axvline(run.times_ps[-1], color=DARK, lw=0.8, ls=":")
    ax.set(xlabel=f"time / ps; {run.failure or 'stable'}", xlim=(0, None))
    ax.set(ylabel=plain(f"{run.name[:16]} at {run.temperature_K:.0f} K"))
    _legend(ax)
