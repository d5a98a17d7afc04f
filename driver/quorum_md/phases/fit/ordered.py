"""The fit of an ordered phase with a range: the perfect crystal, plus its antisites.

Runs at the stoichiometric composition have no swaps, and measure the perfect crystal alone.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import replace
from typing import Any

import numpy as np

from ...base.arrays import Array
from ...diagram.antisites import Antisites, AntisiteSeries, TwoSublattices
from ...diagram.bases import Function, Joined, Polynomials
from ...diagram.parent import fix_order
from ...diagram.surface import (
    CAUTION,
    FRACTION,
    TEMPERATURE,
    Fit,
    Stencil,
    Surface,
    fit_surface,
    measure_half_range,
)
from ...units import BOLTZMANN_EV_K
from .measurements import rows_of
from .phase_runs import PhaseRuns

_DEGREE, _N_FITS = 5, 4
# Expected sizes in kT: of the slope ∂g/∂x, of a change of the pair energy, and of their changes
# over the range. Those of the interactions are chosen by the data, with their rise per degree.
_SLOPE_KT = 1e4
_PAIR_KT = 10.0
_THERMAL_KT = 10.0
_INTERACTIONS_KT, _RISES = (2.0, 5.0, 12.0), (0.7, 1.5, 3.0)
_BINDINGS = (15.0, 150.0)  # factor for unlike antisites, which may form bound pairs
_RAREST = 1e-7  # product of the two site fractions, if the runs have seen only one kind


def fit_ordered(
    runs: PhaseRuns,
    basis: Polynomials,
    widths: Callable[..., Array],
    rates: Sequence[Any],
    data: Sequence[tuple[Stencil, float, float]],
) -> tuple[Antisites, Array, Fit]:
    """Return the antisites, the rows over the errors of the data, and the fit.

    The series is of first order in a change of the pair energy, so the fit is repeated with that.

    Args:
        basis, widths, rates: those of the perfect crystal.
        data: stencils with their errors, and their values less the analytic part.
    """
    antisites = _guess_antisites(runs)
    of_temperature = replace(basis, degrees=(min(basis.degrees[0], 2), 0, 0))
    values, errors = np.transpose([datum[1:] for datum in data])
    has_swaps = [
        runs.phase.has_swaps_at(stencil.states[0, :, FRACTION].mean()) for stencil, *_ in data
    ]

    def apply(function: Function) -> Array:
        return np.concatenate([stencil.apply(function) for stencil, *_ in data])

    perfect = apply(basis)
    for number in range(_N_FITS):
        series = AntisiteSeries(antisites, of_temperature, _DEGREE)
        rows = np.hstack([perfect, apply(series) * np.c_[has_swaps]]) / errors[:, None]

        def join_widths(*chosen: float, series: AntisiteSeries = series) -> Array:
            return np.r_[
                widths(*chosen[:-3]), _expect_sizes_eV(series, of_temperature, *chosen[-3:])
            ]

        scaled = (values - apply(antisites) * has_swaps) / errors
        every = [*rates, _INTERACTIONS_KT, _RISES, _BINDINGS]
        fit = fit_surface(Joined(basis, series), rows, scaled, join_widths, every)
        if number + 1 < _N_FITS:
            own = fit.surface.coefficients[perfect.shape[1] :].reshape(len(series.degrees), -1)
            antisites = _add_to_pair_energy(antisites, own[1], of_temperature)
    return antisites, rows, fit


def _guess_antisites(runs: PhaseRuns) -> Antisites:
    """Return the pair energy that the numbers of antisites suggest, by the law of mass action."""
    energies_eV = []
    for state in (state for state in runs.states if runs.phase.has_swaps_at(state.fraction)):
        first, second = rows_of(runs.store.blocks("state", state), "occupancies").mean(axis=0)
        constant = first * (1 - second) / ((1 - first) * second) + _RAREST
        energies_eV.append(-BOLTZMANN_EV_K * state.temperature_K * np.log(constant))
    unknown_eV = -BOLTZMANN_EV_K * runs.system.temperatures_K[1] * np.log(_RAREST)
    pair_eV = float(np.median(energies_eV or unknown_eV))
    return Antisites(runs.phase.stoichiometry, pair_eV, 0.0, has_capped_energy=False)


def _add_to_pair_energy(antisites: Antisites, change_eV: Array, basis: Polynomials) -> Antisites:
    """Return antisites whose pair energy includes the linear part of a fitted change."""
    states = np.linspace(basis.lows, basis.highs, 9)[1:-1]
    kelvins = states[:, TEMPERATURE]
    energies_eV = antisites.compute_pair_energy_eV(kelvins) + basis(states) @ change_eV
    slope_eV_K, pair_eV = np.polyfit(kelvins, energies_eV, 1).tolist()
    return replace(antisites, pair_eV=pair_eV, pair_eV_K=slope_eV_K)


def _expect_sizes_eV(
    series: AntisiteSeries,
    of_temperature: Polynomials,
    interaction_kT: float,
    rise: float,
    binding: float,
) -> Array:
    """Return the expected sizes of the coefficients of a series."""
    low_K, high_K = of_temperature.lows[0], of_temperature.highs[0]
    sizes_kT = interaction_kT * rise ** (series.degrees - 2.0)
    sizes_kT[:2] = _THERMAL_KT
    sizes_kT[2:] *= np.where(np.min(series.powers, axis=1), binding, 1.0)
    orders = of_temperature.orders[:, TEMPERATURE]
    table_kT = np.outer(sizes_kT, ((high_K - low_K) / (high_K + low_K)) ** orders)
    table_kT[:2, orders == 0] = [[_SLOPE_KT], [_PAIR_KT]]
    return np.ravel(BOLTZMANN_EV_K * (low_K + high_K) / 2 * table_kT)


def fit_ordered_values(
    antisites: TwoSublattices,
    states: Array,
    values: Array,
    variances: Array,
    orders: Any = None,
    is_gradual: bool = False,
) -> Surface:
    """Fit values (m, K) of the members, which have a kink at the stoichiometric composition.

    `orders` (m,) are those that the runs have held, if the phase has a parent. For `is_gradual`,
    see `fit_values`.
    """
    lows, highs = tuple(states.min(axis=0)), tuple(states.max(axis=0))
    n_kelvins = len(np.unique(states[:, TEMPERATURE]))
    perfect, of_temperature = (
        Polynomials(lows, highs, (min(n_kelvins - 1, most), 0, 0)) for most in (2, 1)
    )
    series = AntisiteSeries(antisites, of_temperature, 3)
    has_swaps = np.abs(states[:, FRACTION] - antisites.stoichiometry) > 1e-9
    of_series = fix_order(series, orders)(states)
    if isinstance(antisites, Antisites):
        of_series *= has_swaps[:, None]
    errors = np.sqrt(variances)[:, None] + 1e-9
    rows = np.hstack([perfect(states), of_series]) / errors
    size = np.sqrt(np.mean(values**2)) + 1e-9

    def expect_sizes(per_antisite: float, rate: float) -> Array:
        of_perfect = size * np.r_[1e3, rate ** perfect.orders[1:, TEMPERATURE]]
        falls = np.outer(series.degrees**0, rate ** of_temperature.orders[:, TEMPERATURE])
        return np.r_[of_perfect, size * per_antisite * falls.ravel()]

    along_T = (measure_half_range(states) / CAUTION,) if is_gradual else (0.03, 0.1, 0.35)
    rates = [(1.0, 3.0, 10.0, 30.0), along_T]
    return fit_surface(Joined(perfect, series), rows, values / errors, expect_sizes, rates).surface
