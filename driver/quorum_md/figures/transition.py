"""The figure of `quorum reweight --locate`."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

import numpy as np

from ..analysis.transitions import Transition
from ..analysis.transitions.scan import LEAST_OVERLAP
from ..averages.result import is_bound
from . import BLUE, DARK, GREY, legend, new_panels, plain, style
from .draw import draw_across
from .quantities import quantity

if TYPE_CHECKING:
    from matplotlib.axes import Axes
    from matplotlib.figure import Figure


def transition_figure(transitions: Sequence[Transition]) -> Figure:
    """Draw a panel for each transition: the curve, and on it the position with both errors."""
    with style():
        figure, panels = new_panels(len(transitions))
        for ax, transition in zip(panels, transitions, strict=True):
            _draw_curve(ax, transition)
            _draw_position(ax, transition)
            ax.set_xlabel("$T$ / K" if transition.temperature_K is None else "$P$ / GPa")
            ax.set_ylabel(_label(transition))
            ax.set_title(_title(transition), size="small")
        legend(figure, panels)
    return figure


def _draw_curve(ax: Axes, transition: Transition) -> None:
    """Draw the sampled states, and the curve between those that overlap."""
    points = transition.curve
    x, mean, error = points[np.isin(points[:, 0], transition.states)].T
    ax.errorbar(x, mean, error, fmt="s", ms=2, color=BLUE, label="states ± sampling")
    before_gaps = transition.states[:-1][transition.overlaps < LEAST_OVERLAP]
    parts = np.split(points, np.searchsorted(points[:, 0], before_gaps, side="right"))
    for k, part in enumerate(parts):
        x, mean, error = part.T
        ax.plot(x, mean, color=BLUE)
        ax.fill_between(x, mean - error, mean + error, color=BLUE, alpha=0.2, lw=0)
        if k:
            ends = np.array([parts[k - 1][-1], part[0]])
            ax.plot(ends[:, 0], ends[:, 1], ":", color=BLUE, label="no overlap")
    if transition.level is not None:
        ax.axhline(transition.level, color=GREY, lw=0.6, zorder=0)
    ax.margins(y=0.12)


def _draw_position(ax: Axes, transition: Transition) -> None:
    x, points = transition.mean, transition.curve
    if np.isnan(x):
        return
    y = np.interp(x, points[:, 0], points[:, 1]) if transition.level is None else transition.level
    ax.axvline(x, color=DARK, lw=0.6, ls="--", zorder=0)
    if (members := transition.members).size:
        members = members.mean(axis=1) if members.ndim > 1 < len(members) else members.ravel()
        foot, marks = ax.get_xaxis_transform(), np.full(len(members), 0.03)
        ax.plot(members, marks, "|", color=GREY, ms=5, mew=0.5, transform=foot, label="members")
    draw_across(
        ax,
        [x],
        [y],
        [transition.sampling_error],
        [transition.model_error_or_bound],
        label="transition ± sampling",
        color=DARK,
        verdicts=[transition.verdict],
        at_most=is_bound(transition.model_error),
    )


def _label(transition: Transition) -> str:
    name, part = transition.observable, ""
    if name.endswith("]") and ":" in name:
        name, _, part = name[:-1].rpartition("[")
    fixed = "V" if transition.temperature_K is None and transition.pressure_GPa is None else "p"
    label = quantity(name, transition.observable_unit, fixed=rf"{fixed}^\mathrm{{pot}}")
    symbol, slash, unit = label.partition(" / ")
    return f"{symbol} ({plain(part)}){slash}{unit}" if part else label


def _title(transition: Transition) -> str:
    """The result, and below it the box and the state."""
    value = "not found" if np.isnan(transition.mean) else transition.with_errors()
    conditions = (transition.n_atoms, "atoms"), (transition.temperature_K, "K")
    known = (x for x in (*conditions, (transition.pressure_GPa, "GPa")) if x[0] is not None)
    return f"{value}\n" + ", ".join([*(f"{x:g} {unit}" for x, unit in known), transition.verdict])
