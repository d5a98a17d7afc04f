"""The terms that lead from the free energy of a driving member or script to the committee's."""

from __future__ import annotations

from dataclasses import replace

import numpy as np

from ...averages.distance import DISTANCE_LIMIT
from ...base.reasons import Kind, Reason
from ...diagram.antisites import TwoSublattices
from ...diagram.bases import Polynomials, ThermalEnergy
from ...diagram.domain import JudgedState
from ...diagram.surface import Surface, fit_values
from ...units import thermal_energy_eV
from .measurements import rows_of
from .ordered import fit_ordered_values
from .phase_runs import PhaseRuns

CENTRING = "centring"  # names among the terms of a free energy
CENTRING_BIAS = "bias of the centring"
_ZEROS = "zeros of energy"
TERMS_OF_CENTRING = _ZEROS, CENTRING, CENTRING_BIAS


def fit_centring(runs: PhaseRuns, antisites: TwoSublattices | None) -> dict[str, Surface]:
    """Return the terms of a phase by name; none if the mean of the members drove its runs."""
    centrings = [means.centring for means in runs.all_means if means.centring]
    if not centrings:
        return {}
    states = np.array([means.state for means in runs.all_means])
    values_eV, variances_eV2, omitted_eV = np.transpose([centring[:3] for centring in centrings])
    # a short run that has missed the large gaps has too small an error, and too high a value
    steps = np.array([means.steps for means in runs.all_means])
    variances_eV2 = np.maximum(variances_eV2, np.median(variances_eV2 * steps) / steps)
    zeros = _measure_zeros(runs)
    values_eV = values_eV - zeros(states)
    if antisites:
        orders = np.array([means.order for means in runs.all_means])
        surface = fit_ordered_values(antisites, states, values_eV[:, None], variances_eV2, orders)
        surface = replace(surface, coefficients=surface.coefficients[:, 0])
    else:
        surface = fit_values(states, values_eV, variances_eV2)
    bias_kT = np.mean(omitted_eV / [*map(thermal_energy_eV, states[:, 0])])
    bias = Surface(ThermalEnergy(), np.zeros(1), np.array([[bias_kT]]))
    return {_ZEROS: zeros, CENTRING: surface, CENTRING_BIAS: bias}


def _measure_zeros(runs: PhaseRuns) -> Surface:
    """Return the line in x that the gaps follow under swaps.

    It takes other zeros of energy out of the fit, whose prior they would widen.
    """
    moments = np.zeros(2)
    for state in runs.states:
        if "fraction" in (blocks := runs.store.blocks("state", state))[0]:
            gaps_eV = rows_of(blocks, "gaps_eV").mean(axis=1) / runs.phase.n_atoms
            moments += np.cov(rows_of(blocks, "fraction"), gaps_eV)[0]
    slope_eV = moments[1] / moments[0] if moments[0] > 1e-12 else 0.0
    line = Polynomials((0.0, 0.0, -1.0), (1.0, 1.0, 1.0), (0, 0, 1))
    return Surface(line, np.array([0.0, slope_eV]), np.zeros((2, 1)))


def judge_centring(runs: PhaseRuns) -> list[JudgedState]:
    """Return the states at which the members' mean is too far from the driving potential."""
    judged = []
    for means in runs.states.values():
        omitted_eV = means.centring.omitted_eV if means.centring else 0.0
        distance = round(np.cbrt(2 * omitted_eV / thermal_energy_eV(means.state.temperature_K)), 2)
        if distance <= DISTANCE_LIMIT:
            continue
        fact = (
            f"in {runs.phase.name} at {means.planned.words(runs.phase, runs.system)}, the model is "
            f"too far from the driving potential (ε = {distance:.2f}, limit {DISTANCE_LIMIT:g})"
        )
        advice = "run the model without driven_by, in another [output] folder"
        level = "invalid" if distance > 2 * DISTANCE_LIMIT else "doubtful"
        judged.append(JudgedState(means.state, (Reason(Kind.HIGHER_ORDERS, fact, advice, level),)))
    return judged
