"""Computed, anchored and measured values side by side."""

from __future__ import annotations

import math
from collections.abc import Iterator, Sequence
from dataclasses import replace

import numpy as np
from ase.formula import Formula

from ..averages.result import PlainResult, from_members
from ..base.arrays import Array
from ..base.reasons import Kind, verdict_of
from ..units import KJ_MOL_EV
from .anchoring import MET_K, get_characteristic_place, is_melting, list_matches
from .boundaries.linked_members import find_sampled_steps
from .combination import LinearCombination
from .equilibria import Equilibria
from .free_energy import FreeEnergy
from .measurements import HANDBOOK, MELTING, Measurement, is_ambient, look_up
from .results import Comparison, Transition
from .surface import FRACTION, PRESSURE, TEMPERATURE, Stencil

_STRAIGHT = 0.15  # ΔT/T up to which ln v is a line within the errors of short states
_BEND_OF_VOLUME = 0.05  # of ln v beyond that, over (ΔT/T)²
_SLOPE_STEPS = {TEMPERATURE: 1.0, PRESSURE: 0.01}  # in K and GPa, for the slope of a latent heat
_N_VOLUMES = 4  # states through which a line gives the volume at a transition


def _list_melts(diagram: Equilibria) -> list[str]:
    return [phase.name for phase in diagram.free_energies if phase.is_melt]


def _list_points(diagram: Equilibria) -> list[Transition]:
    """Return the transitions at the lowest pressure, which measured values refer to."""
    lowest_GPa = diagram.domain.pressures_GPa[0]
    return [x for x in diagram.transitions if abs(x.pressure_GPa - lowest_GPa) < 1e-9]


def list_measurements(diagram: Equilibria) -> list[Measurement]:
    """Return the given measurements, and one for each further substance that melts congruently.

    These have the handbook's values, or NaN.
    """
    computed = diagram.computed
    melts = _list_melts(computed)
    points = _list_points(computed)
    found = [*diagram.measurements]
    known = [point for x in found for point in list_matches(x, points, melts)]
    for point in (x for x in points if x.is_stable and is_melting(x, melts) and x not in known):
        crystal = computed.phase(point.phases[0])
        fraction = float(point.state[FRACTION])
        if crystal.is_solution and 0 < fraction < 1:
            continue
        amounts = {k: float(x) for k, x in crystal.analytic.composition(np.array(fraction)).items()}
        name = name_substance(amounts)
        entry = look_up(amounts) if is_ambient(computed.domain) else None
        entry = entry or Measurement(name, MELTING, math.nan, fraction, "")
        name = name if computed.domain.elements else computed.formula
        found.append(entry._replace(name=name, fraction=fraction, phase=crystal.name))
    return found


def name_measured_crystal(diagram: Equilibria, measured: Measurement) -> str:
    """Return the crystal that a handbook's values belong to, if another one melts here; else ""."""
    observed = diagram.observed_crystals
    is_other = measured.source.endswith(HANDBOOK) and measured.phase not in ("", *observed)
    return " or ".join(observed) if is_other else ""


def name_substance(fractions: dict[str, float]) -> str:
    """Return the shortest formula with these fractions of the elements."""
    counts = np.outer(np.arange(1, 100), [*fractions.values()])
    best = counts[np.abs(counts - counts.round()).max(axis=1).round(6).argmin()].round()
    return str(Formula.from_dict({k: int(n) for k, n in zip(fractions, best, strict=True) if n}))


def compare_with_experiment(diagram: Equilibria) -> list[Comparison]:
    """Return the rows of `Diagram.comparisons`."""
    both = diagram.computed, diagram.anchored
    melts = _list_melts(diagram)
    rows: list[Comparison] = []
    for measured in list_measurements(diagram):
        matches = [list_matches(measured, _list_points(x), melts) if x else [] for x in both]
        points = [x[0] if len(x) == 1 else None for x in matches]
        if measured.reaction == MELTING:
            rows += _compare_melting(measured, points, bool(diagram.computed.reference))
        else:
            rows += _compare_invariant(measured, points, melts)
    return rows


def _compare_melting(
    measured: Measurement, points: Sequence[Transition | None], has_reference: bool
) -> Iterator[Comparison]:
    computed, anchored = points
    name = measured.name
    origin = measured.source, measured.is_target
    title = f"{'T₀' if computed is not None and computed.is_t0 else 'melting point'} of {name}"
    yield Comparison(title, "K", computed, anchored, measured.temperature_K, *origin)
    is_formula = name.isalnum() and not (computed is not None and computed.is_t0)
    factor = (len(Formula(name)) if is_formula else 1) / KJ_MOL_EV
    unit = "kJ/mol" if is_formula else "kJ/mol of atoms"
    before, after = (None if x is None else _measure_latent_heat(x, factor, unit) for x in points)
    latent = factor * measured.latent_eV
    yield Comparison(f"latent heat of {name}", unit, before, after, latent, *origin)
    if computed is not None and (change := measure_expansion(computed)) is not None:
        owner = "committee's " if has_reference else ""
        yield Comparison(f"{owner}volume change of {name}", "%", change, None, math.nan, "", False)


def _compare_invariant(
    measured: Measurement, points: Sequence[Transition | None], melts: Sequence[str]
) -> Iterator[Comparison]:
    name, _, kelvin, fraction, source, is_target, *_ = measured
    yield Comparison(name, "K", points[0], points[1], kelvin, source, is_target)
    before, after = (
        None
        if x is None or not x.compositions
        else x.compositions[get_characteristic_place(x, melts)]
        for x in points
    )
    yield Comparison(f"x of {name}", "", before, after, fraction, source, False)


def _get_phases(point: Transition) -> list[FreeEnergy]:
    by_name = {phase.name: phase for phase, _ in point.balance.parts}
    return [by_name[name] for name in point.phases]


def _measure_latent_heat(point: Transition, factor: float, unit: str) -> PlainResult:
    """Return the enthalpy of fusion per atom in eV times a factor, with the point's verdict.

    Each member has that of its own transition; to first order, if some have none in the range.
    """
    crystal, melt = _get_phases(point)

    def combine(states: Array) -> LinearCombination:
        enthalpy = Stencil.for_enthalpy(states).times(factor)
        return LinearCombination([(crystal, enthalpy.times(-1)), (melt, enthalpy)])

    heat = combine(point.state)
    members = np.empty(0)
    shifts, (noise,) = heat.sum_members()
    if len(point.members):
        moves = point.members - point.mean
        direction = np.eye(3)[point.axis]
        step = _SLOPE_STEPS[point.axis]
        above, below = (combine(point.state + x * direction) for x in (step, -step))
        slope = above.plus(below.times(-1)).times(1 / (2 * step))
        members = heat.value + shifts[:, 0] + slope.value * moves
        if heat.has_links:  # beyond the sampled states, a linked member keeps its latent heat
            moves = moves.clip(*find_sampled_steps(heat, point.state, point.axis))
        if heat.has_links or point.n_crossing == len(moves):
            own = combine(point.state + np.outer(moves, direction))
            members = own.value + own.sum_members()[0].diagonal()
        noise = np.hypot(noise, slope.sampling_error[0] * moves.std(ddof=1))
    return from_members(
        heat.value[0],
        heat.sampling_error[0],
        members,
        noise,
        verdict=point.verdict,
        reason_details=point.reason_details,
        origin=replace(point.origin, name="latent heat", unit=unit),
    )


def measure_expansion(point: Transition) -> PlainResult | None:
    """Return the change of the driving potential's volume on melting, in per cent."""
    crystal, melt = (_interpolate_log_volume(x, point.state) for x in _get_phases(point))
    if crystal is None or melt is None:
        return None
    ratio = math.exp(melt[0] - crystal[0])
    reasons = [x for x in point.reason_details if x.kind != Kind.FAR_MEMBERS]
    return from_members(
        100 * (ratio - 1),
        100 * ratio * math.hypot(melt[1], crystal[1]),
        np.empty(0),
        np.zeros(()),
        verdict=verdict_of(reasons),
        reason_details=reasons,
        origin=replace(point.origin, name="volume change", unit="%"),
    )


def _interpolate_log_volume(phase: FreeEnergy, state: Array) -> tuple[float, float] | None:
    """Return ln v and its error, by a line along T; None without runs at this composition."""
    gaps = phase.held_states - state
    is_own = np.abs(gaps[:, PRESSURE]) < 1e-9
    if phase.is_solution:
        is_own &= np.abs(gaps[:, FRACTION]) < 0.01
    if phase.volumes_A3 is None or phase.domain.has_fixed_volume or is_own.sum() < 2:
        return None
    rows = np.flatnonzero(is_own)[np.abs(gaps[is_own, TEMPERATURE]).argsort()[:_N_VOLUMES]]
    volumes_A3, errors_A3 = phase.volumes_A3[rows].T
    squares = (gaps[rows, TEMPERATURE] / state[TEMPERATURE]) ** 2
    bends = _BEND_OF_VOLUME * np.maximum(squares - _STRAIGHT**2, 0)
    weights = 1 / np.hypot((errors_A3 + 1e-6) / volumes_A3, bends)
    line, covariance = np.polyfit(
        gaps[rows, TEMPERATURE], np.log(volumes_A3), 1, w=weights, cov="unscaled"
    )
    return float(line[1]), float(np.sqrt(covariance[1, 1]))


def list_lost_points(diagram: Equilibria) -> list[Transition]:
    """Return the computed three-phase points that the anchored diagram lacks."""
    if not diagram.anchored:
        return []
    kept = [sorted(x.phases) for x in diagram.anchored.transitions]
    points = diagram.computed.transitions
    return [x for x in points if len(x.phases) == 3 and sorted(x.phases) not in kept]


def list_missed_targets(diagram: Equilibria) -> list[str]:
    """Return sentences on measured values that a diagram could not be anchored to."""
    if diagram.anchoring_failure or not diagram.anchored:
        return [*filter(None, [diagram.anchoring_failure])]
    melts = _list_melts(diagram)
    return [
        f"[measured]: {x.name}: another phase hides its melting at {x.temperature_K:g} K in the "
        "anchored diagram; anchor that phase too, or name it as phase"
        for x in diagram.measurements
        if x.is_target and x.reaction == MELTING
        if not any(
            point.mean > x.temperature_K - MET_K
            for point in list_matches(x, diagram.anchored.transitions, melts)
            if 0 < x.fraction < 1 or point.mean < x.temperature_K + MET_K
        )
    ]
