"""Doubts on the results of a T–x diagram whose crystals would have defects that their runs lack.

These are the antisites of a line, and the vacancies and interstitials of any crystal.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace

import numpy as np

from ...base.arrays import Array
from ...base.reasons import Kind, Reason, doubted
from ...units import thermal_energy_eV
from ..combination import LinearCombination
from ..free_energy import FreeEnergy, compute_momentum_term_eV
from ..results import TieLine, Transition
from ..solubility import MOST_DISSOLVED, Defect
from ..surface import FRACTION, Stencil, make_states

_WIDEST_LINE = 0.005  # largest change of x that missing defects may hide
_SAME_FRACTION = 1e-3
_N_FRACTIONS = 101


def judge_tie_line(line: TieLine, phases: Sequence[FreeEnergy]) -> TieLine:
    """Return a tie line with the doubts that the solubilities of all phases give."""
    ends = {*zip(line.phases, (float(end.mean) for end in line.fractions), strict=True)}
    errors = [float(end.sampling_error) for end in line.fractions]
    results = [*zip(line.responses, errors, strict=True)]
    reasons = [*_find_doubts(line.temperature_K, ends, results, phases)]
    if not reasons:
        return line
    first, second = (doubted(end, *reasons) for end in line.fractions)
    return replace(line, fractions=(first, second))


def judge_point(point: Transition, phases: Sequence[FreeEnergy]) -> Transition:
    """Return an invariant point with the doubts that the solubilities of all phases give."""
    ends = {*zip(point.phases, point.fractions, strict=True)}
    results = [(point.balance, float(point.sampling_error))]
    reasons = [*_find_doubts(point.temperature_K, ends, results, phases)]
    return doubted(point, *reasons) if reasons else point


def _find_tangent_eV(kelvin: float, ends: Sequence[tuple[FreeEnergy, float]]) -> Array | None:
    """Return slope and intercept of the common tangent of some phases, if they fix one."""
    fractions = np.array([x for _, x in ends])
    states = make_states(kelvin, ends[0][0].domain.pressures_GPa[0], fractions)
    energies_eV = np.array([phase(state) for (phase, _), state in zip(ends, states, strict=True)])
    if np.ptp(fractions) > _SAME_FRACTION:
        return np.asarray(np.polyfit(fractions, energies_eV, 1))
    solutions = [phase for phase, x in ends if phase.is_solution and 0 < x < 1]
    if not solutions:
        return None
    (slope_eV,) = Stencil.at(states[0]).differentiate(FRACTION).apply(solutions[0])
    return np.array([slope_eV, energies_eV[0] - slope_eV * fractions[0]])


def _find_doubts(
    kelvin: float,
    ends: set[tuple[str, float]],
    results: Sequence[tuple[LinearCombination, float]],
    phases: Sequence[FreeEnergy],
) -> Iterator[Reason]:
    """Yield the reasons against an equilibrium, whose `results` are responses with their errors."""
    by_name = {phase.name: phase for phase in phases}
    lines = [phase for phase in phases if phase.solutes]
    tangent_eV = _find_tangent_eV(kelvin, [(by_name[name], x) for name, x in sorted(ends)])
    if tangent_eV is None:
        return
    for phase in (phase for phase in phases if phase.defects):
        yield from _judge_defects(phase, kelvin, ends, results, tangent_eV)
    for phase in lines:
        dissolved = [solute.dissolve(kelvin, tangent_eV[0]) for solute in phase.solutes]
        site_fractions, falls_eV = np.transpose(dissolved)
        advice = "give it fractions, under a new name"
        if phase.name not in dict(ends):
            if 0 <= _find_nearest_place(phase, kelvin, tangent_eV)[1] < falls_eV.sum():
                fact = f"{phase.name} is a line, but may be stable beside its composition"
                yield Reason(Kind.HOMOGENEITY_RANGE, fact, advice).locate(phase.name)
            continue
        failures = (x.failure for x in phase.solutes if x.failure and kelvin >= x.failed_K)
        yield from (failure.locate(phase.name) for failure in failures)
        shifts = site_fractions * [abs(solute.reach) for solute in phase.solutes]
        if _is_biased(phase, falls_eV.sum(), results) or shifts.max() > _WIDEST_LINE:
            most = int(shifts.argmax())
            bound = "at least" if site_fractions[most] == MOST_DISSOLVED else "up to"
            fact = (
                f"{phase.name} is treated as a line, but dissolves {phase.solutes[most].element}, "
                f"which moves its x by {bound} {shifts[most]:.1g}"
            )
            yield Reason(Kind.HOMOGENEITY_RANGE, fact, advice).locate(phase.name)


def _is_biased(
    phase: FreeEnergy, fall_eV: float, results: Sequence[tuple[LinearCombination, float]]
) -> bool:
    """Return whether a lower free energy of a phase moves some result by more than its error."""
    return any(
        abs(response.stencils[phase.name].weights.sum()) * fall_eV > error > 0
        for response, error in results
        if phase.name in response.stencils
    )


def _judge_defects(
    phase: FreeEnergy,
    kelvin: float,
    ends: set[tuple[str, float]],
    results: Sequence[tuple[LinearCombination, float]],
    tangent_eV: Array,
) -> Iterator[Reason]:
    """Yield a reason if vacancies or interstitials of a phase would change an equilibrium."""
    fraction = dict(sorted(ends)).get(phase.name)
    if np.isnan(phase.defects[0].energy_eV):
        if fraction is not None:
            yield Defect.make_untested_reason(phase.name).locate(phase.name)
        return
    height_eV = 0.0
    if fraction is None:
        fraction, height_eV = _find_nearest_place(phase, kelvin, tangent_eV)
    elements = phase.domain.elements
    first_eV, second_eV = (
        compute_momentum_term_eV(phase.analytic.masses_Da[name], thermal_energy_eV(kelvin))
        for name in elements
    )
    slope_eV = tangent_eV[0] - second_eV + first_eV
    dissolved = [defect.dissolve(kelvin, slope_eV, fraction, elements) for defect in phase.defects]
    shifts, falls_eV = np.transpose(dissolved)
    most = phase.defects[falls_eV.argmax()]
    kind = "interstitials" if most.n_added > 0 else "vacancies on the sites"
    fact = f"{phase.name} would have {kind} of {most.element}, which are not sampled"
    if phase.name not in dict(ends):
        if not 0 <= height_eV < falls_eV.sum():
            return
        fact += ", and may make it stable"
    elif abs(shifts.sum()) > _WIDEST_LINE:
        fact += f", and move its x by {shifts.sum():+.1g}"
    elif _is_biased(phase, falls_eV.sum(), results):
        fact += f", and lower its free energy by {1e3 * falls_eV.sum():.1g} meV per atom"
    else:
        return
    advice = "expect a wider field of it; cells with these defects can be given as further phases"
    yield Reason(Kind.POINT_DEFECTS, fact, advice).locate(phase.name)


def _find_nearest_place(phase: FreeEnergy, kelvin: float, tangent_eV: Array) -> tuple[float, float]:
    """Return the x at which a phase is nearest to a tangent, and its height in eV or infinity."""
    fractions = np.union1d(phase.nodes, np.linspace(*phase.fractions, _N_FRACTIONS))
    states = make_states(kelvin, phase.domain.pressures_GPa[0], fractions)
    heights_eV = phase(states) - np.polyval(tangent_eV, fractions)
    heights_eV = np.where(phase.is_known(states), heights_eV, np.inf)
    return float(fractions[heights_eV.argmin()]), float(heights_eV.min())
