"""The further panels of a diagram's figure: partition coefficients, quantum nuclei, vacancies."""

from __future__ import annotations

import itertools
from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING

import numpy as np

from ...base.arrays import Array
from ...figures import DARK, plain
from ...figures.draw import error_bands, series_color
from ..combination import LinearCombination
from ..correction import Correction
from ..equilibria import Equilibria
from ..free_energy import FreeEnergy
from ..nuclei import NUCLEI, PathIntegralNuclei
from ..results import MeltingRange
from ..surface import FRACTION, PRESSURE, TEMPERATURE, make_states
from ..vacancy import convert_to_log10_concentration
from .marks import AXIS_LABELS

if TYPE_CHECKING:
    from matplotlib.axes import Axes


def list_further_panels(diagram: Equilibria) -> list[Callable[[Axes], None]]:
    """Return a function that draws each further panel."""
    panels = [partial(_draw_partition, melting) for melting in diagram.melting_ranges]
    panels += [partial(_draw_nuclei, diagram, x) for x in diagram.corrections if x.name == NUCLEI]
    if diagram.vacancy_energies:
        panels += [partial(_draw_vacancies, diagram, choice) for choice in (False, True)]
    return [*panels]


def _draw_partition(melting: MeltingRange, ax: Axes) -> None:
    """Draw the partition coefficients, with a bar for each of the two errors."""
    both = {"solidus": melting.partition_at_solidus, "liquidus": melting.partition_at_liquidus}
    places = np.arange(len(melting.elements))
    ax.axhline(1, color=DARK, lw=0.5)
    for (name, x), shift, marker in zip(both.items(), (-0.12, 0.12), "v^", strict=True):
        for error, look in error_bands(x, DARK):
            ax.bar(places + shift, 2 * error, 0.2, x.mean - error, **look)
        label = f"at the {name}"
        ax.plot(places + shift, x.mean, marker, color=DARK, mfc="white", ls="none", label=label)
    ax.use_sticky_edges = False
    ax.set_xticks(places, melting.elements)
    crystal, melt = map(plain, melting.phases)
    ax.set(ylabel=f"fraction in {crystal} over that in {melt}")


def _label_curve(phase: FreeEnergy, state: Array) -> str:
    label = plain(phase.name)
    if PRESSURE in phase.domain.axes:
        label += f", {state[PRESSURE]:g} GPa"
    return f"{label}, x = {state[FRACTION]:g}" if phase.is_solution else label


def _draw_nuclei(diagram: Equilibria, nuclei: Correction, ax: Axes) -> None:
    """Draw the correction of each phase, at the lowest pressure and fraction at which it holds."""
    kelvins = np.unique(np.linspace(*diagram.domain.temperatures_K, 101))
    factor = 1e3 * diagram.domain.atoms_per_unit
    for number, phase in enumerate(diagram.free_energies):
        states = make_states(kelvins, *phase.held_states[0, 1:])
        energy = LinearCombination.at(phase, states).times(factor)
        added_meV = np.where(phase.has_held(states), energy.sum_correction(nuclei), np.nan)
        error_meV = np.sqrt(energy.sum_variances(*(x.name for x in nuclei.terms[phase.name])))
        color = series_color(number)
        band_meV = added_meV - error_meV, added_meV + error_meV
        ax.fill_between(kelvins, *band_meV, color=color, alpha=0.45, lw=0)
        style = "-" if len(kelvins) > 1 else "o"
        ax.plot(kelvins, added_meV, style, color=color, label=_label_curve(phase, states[0]))
        if isinstance(nuclei, PathIntegralNuclei) and nuclei.integrals[phase.name]:
            first_meV = factor * nuclei.first_order[phase.name](states)
            shown_meV = np.where(first_meV < 2 * added_meV, first_meV, np.nan)
            ax.plot(kelvins, shown_meV, "--", color=color)
            ax.plot([], [], "--", color=DARK, label="term in $\\hbar^2$ alone")
    ax.set(xlabel=AXIS_LABELS[TEMPERATURE], ylabel="quantum part of $G$ / meV")


def _draw_vacancies(diagram: Equilibria, as_concentration: bool, ax: Axes) -> None:
    """Draw G_f or the concentration at each pressure, with a dot where it was measured."""
    for name, vacancy in diagram.vacancy_energies.items():
        color = series_color(diagram.phases.index(name))
        pressures_GPa = np.unique(vacancy.states[:, PRESSURE])
        for pressure_GPa, line in zip(pressures_GPa, itertools.cycle(("-", "--", ":"))):
            measured_K = vacancy.list_temperatures_K(pressure_GPa)
            kelvins = np.union1d(np.linspace(measured_K[0], measured_K[-1], 41), measured_K)
            result = diagram.vacancy(name, kelvins, pressure_GPa)
            if as_concentration:
                result = convert_to_log10_concentration(result, kelvins)
            for error, look in error_bands(result, color):
                ax.fill_between(kelvins, result.mean - error, result.mean + error, **look)
            label = _label_curve(vacancy.crystal, make_states(0, pressure_GPa, 0))
            ax.plot(kelvins, result.mean, color=color, ls=line, label=label)
            ax.plot(measured_K, result.mean[np.isin(kelvins, measured_K)], "o", color=color)
    quantity = (
        "$\\log_{10}$ concentration" if as_concentration else "$G_\\mathrm{f}$ of a vacancy / eV"
    )
    ax.set(xlabel=AXIS_LABELS[TEMPERATURE], ylabel=quantity)
