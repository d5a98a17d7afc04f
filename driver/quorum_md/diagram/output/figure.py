"""The figure of a diagram: free energies along one range, or the boundaries in a plane."""

from __future__ import annotations

import itertools
from typing import TYPE_CHECKING, Any

import numpy as np

from ...averages.result import Result
from ...figures import COLUMN_IN, DARK, PAGE_IN, height_of, legend, new_figure, panels_in, plain
from ...figures.draw import error_bands, series_color
from ..boundaries.missed import mark_open_edges
from ..boundaries.transitions import evaluate_where_known
from ..combination import LinearCombination
from ..equilibria import Equilibria
from ..experiment import list_measurements, name_measured_crystal
from ..surface import PRESSURE, TEMPERATURE
from .binary_figure import BinaryFigure, check_view
from .marks import AXIS_LABELS, BANDS, Mark, draw_marks, name_bands, name_fields
from .panels import list_further_panels
from .text import format_result
from .view import PLAIN_VIEW, View

if TYPE_CHECKING:
    from matplotlib.axes import Axes
    from matplotlib.figure import Figure


def shows_boundaries(diagram: Equilibria) -> bool:
    """Return whether the figure is a T–x or a P–T diagram, and not one of free energies."""
    return bool(diagram.binary) or (diagram.domain.is_plane and len(diagram.phases) > 1)


def make_figure(
    diagram: Equilibria, width_in: float | None = None, view: View = PLAIN_VIEW, place: str = ""
) -> Figure:
    """Draw a diagram with its errors in a new figure; `place` is that of its `legend`."""
    n_panels = 1 + len(list_further_panels(diagram))
    if shows_boundaries(diagram) and n_panels == 1:
        width_in = width_in or 0.7 * PAGE_IN
        height_in = width_in * (0.85 if diagram.binary else 0.55 / 0.7)
    else:
        width_in = width_in or (COLUMN_IN if n_panels == 1 else PAGE_IN)
        height_in = height_of(n_panels, width_in)
    figure = new_figure(width_in, height_in)
    fill_figure(figure, diagram, view, place)
    return figure


def fill_figure(figure: Figure, diagram: Equilibria, view: View, place: str = "") -> None:
    """Draw all panels of a diagram and their legend into an empty figure."""
    further = list_further_panels(diagram)
    panels = panels_in(figure, 1 + len(further))
    for draw, panel in zip(further, panels[1:], strict=True):
        draw(panel)
    draw_diagram(panels[0], diagram, view, figure, place)


def draw_diagram(
    ax: Axes, diagram: Equilibria, view: View, figure: Figure | None = None, place: str = ""
) -> None:
    """Draw the main panel of a diagram; with its `figure`, also title, table and legend."""
    check_view(view, diagram.domain)
    binary = BinaryFigure(ax, diagram, view) if diagram.binary else None
    if shows_boundaries(diagram):
        ax.spines[:].set_visible(True)
    if binary:
        binary.draw()
    elif shows_boundaries(diagram):
        _draw_plane(ax, diagram)
    else:
        _draw_path(ax, diagram)
        _write_transitions(ax, diagram)
    if figure and binary:
        figure.set_figheight(figure.get_figheight() + binary.add_title_and_table())
    if figure:
        legend(figure, figure.axes, place)
    if binary:  # its labels come last, as all else takes room
        if layout := ax.figure.figure.get_layout_engine():
            layout.execute(ax.figure.figure)
        binary.write_labels()


def _draw_path(ax: Axes, diagram: Equilibria) -> None:
    """Draw the free energies above the lowest one; of a single phase, the free energy itself."""
    domain = diagram.domain
    phases = diagram.free_energies
    has_several = len(phases) > 1
    axis = PRESSURE if domain.axes == [PRESSURE] else TEMPERATURE
    states = np.unique(domain.make_path(401), axis=0)
    states[:, 1 - axis] = states[0, 1 - axis]
    energies_eV = evaluate_where_known(phases, states)
    lowest = energies_eV.argmin(axis=0)
    if axis == TEMPERATURE:  # crystals that outlast a boiling melt would seem to be stable again
        is_melt = np.array([phase.is_melt for phase in phases])
        has_melted = np.logical_or.accumulate(is_melt[lowest] & np.isfinite(energies_eV.min(0)))
        energies_eV[:, has_melted & np.isinf(energies_eV[is_melt]).all(axis=0)] = np.inf
    # a phase that alone has held need not be the lowest
    is_alone = (np.isfinite(energies_eV).sum(axis=0) < 2) & has_several
    for number, phase in enumerate(phases):
        energy = LinearCombination.at(phase, states)
        for k, other in enumerate(phases if has_several else ()):
            energy = energy.plus(LinearCombination.at(other, states).times(-1.0 * (lowest == k)))
        energy = energy.times((1e3 if has_several else 1.0) * domain.atoms_per_unit)
        result = energy.make_result(diagram.origin, is_judged=False)
        color = series_color(number)
        across = states[:, axis] if len(states) > 1 else number + np.array([-0.25, 0.25])
        y = np.where(np.isfinite(energies_eV[number]) & ~is_alone, result.mean, np.nan)
        y = np.broadcast_to(y, across.shape)
        for error, look in error_bands(result, color):
            ax.fill_between(across, y - error, y + error, **look)
        ax.plot(across, y, color=color, label=plain(phase.name))
        is_only = is_alone & np.isfinite(energies_eV[number])
        if is_only.any() and len(states) > 1:
            ax.plot(across, np.where(is_only, 0.0, np.nan), ":", color=color)
    if is_alone.any() and len(states) > 1:
        shade: dict[str, Any] = {"color": "0.93", "lw": 0, "zorder": 0}
        shade["transform"] = ax.get_xaxis_transform()
        shade["label"] = "no second (meta)stable phase"
        ax.fill_between(states[:, axis], 0, 1, is_alone, **shade)
    unit = "above the lowest / meV" if has_several else "/ eV"
    ax.set(xlabel=AXIS_LABELS[axis], ylabel=f"${domain.energy_symbol}$ {unit} per {domain.per}")
    if len(states) == 1:
        ax.set_xticks(range(len(phases)), [plain(phase.name) for phase in phases])
        ax.set(xlabel=f"at {states[0, 0]:g} K", xlim=(-0.7, len(phases) - 0.3))
    name_bands(ax, diagram, DARK)


def _write_transitions(ax: Axes, diagram: Equilibria) -> None:
    """Draw a line at each stable transition and each end of a melting range, with its value."""
    titled: list[tuple[str, Result]] = [(x.title, x) for x in diagram.transitions if x.is_stable]
    for melting in diagram.melting_ranges:
        ends = ("solidus", melting.solidus), ("liquidus", melting.liquidus)
        titled += [pair for pair in ends if np.isfinite(pair[1].mean)]
    texts = []
    for title, result in sorted(titled, key=lambda pair: float(pair[1].mean)):
        ax.axvline(float(result.mean), color=DARK, lw=0.5, ls=":")
        numbers = " ± ".join(cell for cell in format_result(result) if cell != "–")
        doubt = "" if result.verdict == "ok" else f", {result.verdict}"
        texts.append(f"{plain(title).replace('T₀', '$T_0$')}: {numbers} {result.unit}{doubt}")
    for measured in (x for x in list_measurements(diagram) if x.source):
        crystal = name_measured_crystal(diagram, measured)
        title = f"measured for {plain(crystal)}" if crystal else "measured"
        texts.append(f"{title}: {measured.temperature_K:.4g} K")
    marks = [Mark(x.mean, 0.0, x.sampling_error, 0.0, x.verdict) for _, x in titled]
    draw_marks(ax, diagram, marks)
    if texts:
        box = {"facecolor": "white", "edgecolor": "none", "pad": 1.5}
        ax.text(
            0.5, 0.98, "\n".join(texts), ha="center", va="top", transform=ax.transAxes, bbox=box
        )
        ax.set_ylim(top=ax.get_ylim()[1] * (1 + 0.1 * len(texts)))


def _draw_plane(ax: Axes, diagram: Equilibria) -> None:
    """Draw lines in the P–T plane. A band is where two phases differ by less than an error."""
    phases = diagram.free_energies
    states = diagram.domain.make_grid(161)
    kelvins = states[:, 0, TEMPERATURE]
    pressures_GPa = states[0, :, PRESSURE]
    energies_eV = evaluate_where_known(phases, states)
    for i, j in itertools.combinations(range(len(phases)), 2):
        pair_eV = energies_eV[[i, j]]
        others_eV = np.delete(energies_eV, [i, j], axis=0).min(axis=0, initial=np.inf)
        is_hidden = ~np.isfinite(pair_eV).all(axis=0) | (others_eV < pair_eV.min(axis=0))
        if is_hidden.all():
            continue
        gap = LinearCombination.between(phases[i], phases[j], states)
        result = gap.make_result(
            diagram.origin, gap.value.reshape(is_hidden.shape), is_judged=False
        )
        gaps_eV = np.ma.array(result.mean, mask=is_hidden)
        errors_eV = result.model_error_or_bound, result.sampling_error
        for error_eV, (color, alpha) in zip(errors_eV, BANDS.values(), strict=True):
            if np.isfinite(error_eV).all():
                scores = gaps_eV / error_eV
                ax.contourf(pressures_GPa, kelvins, scores, [-1, 1], colors=[color], alpha=alpha)
        ax.contour(pressures_GPa, kelvins, gaps_eV, [0], colors=DARK, linewidths=0.8)
    labels = np.where(np.isfinite(energies_eV).any(axis=0), energies_eV.argmin(axis=0), -1)
    name_fields(ax, pressures_GPa, kelvins, labels, dict(enumerate(diagram.phases)))
    rows, columns = np.nonzero(mark_open_edges(energies_eV).any(axis=0))
    if len(rows):
        label = "the stable phase ends"
        ax.plot(pressures_GPa[columns], kelvins[rows], ".", ms=1, color="C3", label=label)
    for point in diagram.triple_points:
        ax.plot(point.pressure.mean, point.temperature.mean, "o", color=DARK)
    marks = []
    for x in (x for x in diagram.transitions if diagram.domain.contains(x.state)):
        error_K, error_GPa = x.sampling_error * np.eye(2)[x.axis]
        marks.append(Mark(x.pressure_GPa, x.temperature_K, error_GPa, error_K, x.verdict))
    draw_marks(ax, diagram, marks)
    ax.set(xlabel=AXIS_LABELS[PRESSURE], ylabel=AXIS_LABELS[TEMPERATURE])
    name_bands(ax, diagram)
