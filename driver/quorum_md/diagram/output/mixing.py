"""Gibbs energies G(x) and enthalpies of mixing and formation of the phases of a T–x diagram.

All are per mole of atoms.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace
from typing import TYPE_CHECKING, Any, NamedTuple

import numpy as np

from ...averages.result import Result
from ...base.arrays import Array
from ...figures import DARK, PAGE_IN, legend, new_panels
from ...figures.draw import error_bands, series_color
from ...units import KJ_MOL_EV
from ..combination import LinearCombination
from ..equilibria import Equilibria
from ..free_energy import FreeEnergy
from ..surface import Stencil, make_states
from .marks import name_bands
from .names import format_label, typeset
from .view import name_components

if TYPE_CHECKING:
    from matplotlib.axes import Axes
    from matplotlib.figure import Figure

_N_KELVINS = 9  # that are tried for an enthalpy
_ABOVE_HULL_KJ_MOL = 3.0  # least room above the stable phases in a panel of G


class Excess(NamedTuple):
    """G or H of a phase at one temperature, above the straight line between two references."""

    kind: str  # "mixing" or "formation" for H, and "" for G
    phase: FreeEnergy
    temperature_K: float
    references: Sequence[tuple[FreeEnergy, float]]  # each with its x

    def compute(self, diagram: Equilibria, fractions: Any, is_judged: bool = False) -> Result:
        """Return it in kJ/mol at some fractions."""
        make_stencil = Stencil.for_enthalpy if self.kind else Stencil.at
        x = np.atleast_1d(fractions)
        (first, low), (second, high) = self.references
        share = (x - low) / (high - low)
        parts = (self.phase, x, 1), (first, low + 0 * x, share - 1), (second, high + 0 * x, -share)
        pressure_GPa = diagram.domain.pressures_GPa[0]
        excess = LinearCombination(
            (phase, make_stencil(make_states(self.temperature_K, pressure_GPa, at)).times(weight))
            for phase, at, weight in parts
        ).times(1 / KJ_MOL_EV)
        origin = replace(diagram.origin, name=self.phase.name, unit="kJ/mol")
        mean = excess.value.reshape(np.shape(fractions))
        return excess.make_result(origin, mean, is_judged=is_judged)


def _list_fractions(phase: FreeEnergy) -> Array:
    return np.unique(np.linspace(*phase.fractions, 101))


def _mark_known(phase: FreeEnergy, kelvin: float, fractions: Any) -> Any:
    return phase.is_known(make_states(kelvin, phase.domain.pressures_GPa[0], fractions))


def _find_stable_ends(diagram: Equilibria, kelvin: float) -> list[tuple[FreeEnergy, float]]:
    """Return the stable phases at the least and the largest x, each with that; or none."""
    assert diagram.binary
    fields = diagram.binary.hulls.find_fields(kelvin)
    if not fields or fields[0].low == fields[-1].high:
        return []
    phases = diagram.free_energies
    return [(phases[fields[0].phase], fields[0].low), (phases[fields[-1].phase], fields[-1].high)]


def list_enthalpies(diagram: Equilibria) -> Iterator[Excess]:
    """Yield an enthalpy for each phase whose pure references are known.

    That of mixing is of a solution from 0 to 1, and refers to its own ends. That of formation is of
    any other crystal, and refers to the stable pure crystals. Each is at the temperature at which
    most of the phase is known: the highest such for a melt, else the lowest.
    """
    kelvins = np.linspace(*diagram.domain.temperatures_K, _N_KELVINS).tolist()
    for phase in diagram.free_energies if diagram.binary else ():
        found = []
        for kelvin in kelvins[:: -1 if phase.is_melt else 1]:
            if phase.fractions == (0, 1) and _mark_known(phase, kelvin, [0, 1]).all():
                found.append(Excess("mixing", phase, kelvin, [(phase, 0.0), (phase, 1.0)]))
            elif not phase.is_melt and phase.fractions not in ((0, 0), (1, 1)):
                ends = _find_stable_ends(diagram, kelvin)
                if [x for other, x in ends if not other.is_melt] == [0, 1]:
                    found.append(Excess("formation", phase, kelvin, ends))
        counts = [_mark_known(phase, x.temperature_K, _list_fractions(phase)).sum() for x in found]
        if any(counts):
            yield found[int(np.argmax(counts))]


def name_enthalpies(diagram: Equilibria) -> Iterator[tuple[str, Result]]:
    """Yield the enthalpies with a title, at a quarter, half and three quarters of each range."""
    for excess in list_enthalpies(diagram):
        phase = excess.phase
        for x in np.unique(np.linspace(*phase.fractions, 5)[1:-1]):
            if _mark_known(phase, excess.temperature_K, x):
                where = f"{excess.temperature_K:.4g} K and x = {x:.3g}"
                result = excess.compute(diagram, x, is_judged=True)
                yield f"{excess.kind} of {phase.name} at {where}", result


def _choose_temperatures_K(diagram: Equilibria) -> list[float]:
    """Return that of the lowest reaction of three phases, or the lowest of all, and two higher."""
    low_K, high_K = diagram.domain.temperatures_K
    first_K = min(
        (x.mean for x in diagram.transitions_in_range if len(x.phases) == 3), default=low_K
    )
    last_K = max((x.mean for x in diagram.transitions_in_range), default=high_K)
    if last_K - first_K < 0.2 * (high_K - low_K):
        return [low_K, first_K if first_K > low_K else (low_K + high_K) / 2, high_K]
    kelvins = np.linspace(first_K, last_K, 4)[:3].tolist()
    if len(points_K := sorted(x.mean for x in diagram.transitions_in_range)) > 1:
        # between the two highest points, a melt coexists with a crystal
        kelvins[2] = max(kelvins[2], float(np.mean(points_K[-2:])))
    return kelvins


def make_mixing_figure(diagram: Equilibria) -> Figure:
    """Draw G(x) of all phases at three temperatures, and their enthalpies."""
    assert diagram.binary
    enthalpies = [*list_enthalpies(diagram)]
    figure, panels = new_panels(3 + bool(enthalpies), PAGE_IN)
    for ax, kelvin in zip(panels, _choose_temperatures_K(diagram), strict=False):
        _draw_free_energies(ax, diagram, kelvin)
    for excess in enthalpies:
        _draw_excess(panels[3], diagram, excess)
        panels[3].set(ylabel=r"$\Delta H$ / (kJ/mol)", title="enthalpies of mixing and formation")
    second = format_label(typeset(name_components(diagram.domain)[1]))
    for ax in panels:
        ax.axhline(0, color="0.8", lw=0.5, zorder=0)
        ax.set(xlabel=f"mole fraction of {second}", xlim=diagram.binary.span)
    name_bands(panels[-1], diagram, DARK)
    legend(figure, panels)
    return figure


def _draw_free_energies(ax: Axes, diagram: Equilibria, kelvin: float) -> None:
    ax.set(ylabel=r"$\Delta G$ / (kJ/mol)", title=f"{kelvin:.0f} K")
    if not (ends := _find_stable_ends(diagram, kelvin)):
        return
    for phase in diagram.free_energies:
        _draw_excess(ax, diagram, Excess("", phase, kelvin, ends))
    for line in diagram.tie_lines(kelvin):
        fractions = [end.mean for end in line.fractions]
        excesses = (Excess("", diagram.phase(name), kelvin, ends) for name in line.phases)
        heights = [y.compute(diagram, x).mean for x, y in zip(fractions, excesses, strict=True)]
        ax.plot(fractions, heights, "--", color=DARK, lw=0.6, label="common tangent")
    bottom, top = ax.get_ylim()
    ax.set_ylim(top=min(top, max(-bottom, _ABOVE_HULL_KJ_MOL)))


def _draw_excess(ax: Axes, diagram: Equilibria, excess: Excess) -> None:
    phase = excess.phase
    fractions = _list_fractions(phase)
    result = excess.compute(diagram, fractions)
    heights = np.where(_mark_known(phase, excess.temperature_K, fractions), result.mean, np.nan)
    number = diagram.phases.index(phase.name)
    style: dict[str, Any] = {
        "color": series_color(number),
        "label": format_label(typeset(phase.name)),
    }
    if phase.is_solution:
        for error, look in error_bands(result, style["color"]):
            ax.fill_between(fractions, heights - error, heights + error, **look)
        ax.plot(fractions, heights, **style)
    else:
        error = np.hypot(result.sampling_error, np.nan_to_num(result.model_error_or_bound))
        ax.errorbar(fractions, heights, error, fmt="os^vD"[number % 5], zorder=4, **style)
