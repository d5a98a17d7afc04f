"""The term that takes the reweighted free energies of far members to those of their own runs."""

from __future__ import annotations

from dataclasses import replace
from functools import partial
from typing import NamedTuple

import numpy as np
from scipy.linalg import block_diag

from ....averages.distance import HARMONIC_HEAT_KB
from ....base.arrays import Array
from ....base.model_notes import count_sources, is_calibrated, notes_in
from ....diagram.bases import Joined, Polynomials
from ....diagram.distances import MemberLink
from ....diagram.free_energy import FreeEnergy
from ....diagram.surface import (
    PRESSURE,
    TEMPERATURE,
    Stencil,
    Surface,
    apply_each,
    fit_surface,
    fit_values,
)
from ....units import BOLTZMANN_EV_K, EV_A3_GPA, thermal_energy_eV
from ...blocks.store import Block
from ...sampling.link_run import LINK
from ...sampling.member_run import MEMBER
from ...system.grid import State
from ...system.system import System
from ..centring import TERMS_OF_CENTRING
from ..measurements import error_of, state_means
from ..phase_runs import PhaseRuns
from ..smooth import basis_of
from .member_estimate import MemberEstimate, estimate_member

# Beyond the sampled temperatures, all phases of a member get this heat capacity of the positions.
# The difference of two phases is then its own tangent, which `continue_roots` follows.
_HEAT_CAPACITY_K = 2.0
# Expected sizes of the term: its value in kT, and its first and second derivative by ln T.
_SIZES_KT = 0.03, 0.3, 0.7
_DEGREES = 2, 3, 6
_RATES = (0.3, 0.5)  # of the fall of its coefficients along pressure and composition
_FLAT = 1e3  # factor on the expected size of what the data alone decide
_INEFFICIENCY = 2.0  # of the rows behind the two cumulants
# A member's heat capacity is that of the sampled state within this, over a step in ln T.
_HEAT_CAPACITY_ERROR_K = 0.3
_HEAT_CAPACITY_STEP = 0.05
_PRESSURE_REACH = 0.25  # of the range

Datum = tuple[Stencil, float, float]  # a sum of the term, with its value and its error


class MemberRun(NamedTuple):
    """The block of a member in one phase, with its results."""

    link: MemberLink
    planned: State  # the sampled state that it is linked to
    block: Block
    estimate: MemberEstimate | None  # None if it has left its phase


def read_member_runs(runs: PhaseRuns) -> list[MemberRun]:
    """Return the runs of members that are linked to the present states of a phase."""
    found = []
    for block in runs.store.all_blocks(MEMBER):
        planned = State(*block["state"].tolist())
        if planned not in runs.states:
            continue
        estimate = None if block["change"] else estimate_member(block, runs.phase.n_atoms)
        state = planned._replace(fraction=float(block.get("fixed_fraction", planned.fraction)))
        link = make_link(runs, int(block["member"]), state, float(block["member_K"]))
        fault = estimate.fault if estimate else block["change"].fact
        found.append(MemberRun(link._replace(fault=fault), planned, block, estimate))
    return found


def count_member_cost(runs: PhaseRuns, n_member: int, n_whole: int) -> float:
    """Return the cost of evaluations of a member and of the potential, in steps of the latter."""
    file = runs.system.file
    table = file.settings.potential
    n_members = max(int(runs.store.facts({}).get("n_members", 0)), 1)
    notes = notes_in(file.root / table.model)
    # the members in one file run together, unless it has joined whole models and left them as is
    is_joint = notes and (count_sources(notes) < n_members or is_calibrated(notes))
    return n_whole + n_member / (1 if is_joint or table.driven_by != "mean" else n_members)


def sum_member_costs(runs: PhaseRuns) -> float:
    """Return the cost of all runs of members in a phase, in steps of the potential."""
    blocks = runs.store.all_blocks(MEMBER)
    n_member = sum(int(block["member_steps"]) for block in blocks)
    n_whole = sum(int(block["steps"]) for block in blocks) - n_member
    return count_member_cost(runs, n_member, n_whole) if blocks else 0.0


def make_link(runs: PhaseRuns, member: int, state: State, member_K: float) -> MemberLink:
    """Return the record of a sound link. It reaches at least halfway to the next pressure."""
    pressures_GPa = np.unique([own.pressure_GPa for own in runs.states])
    widest_GPa = np.diff(pressures_GPa).max(initial=0.0)
    reach_GPa = max(_PRESSURE_REACH * np.ptp(runs.system.pressures_GPa), widest_GPa / 2)
    return MemberLink(member, (*state,), member_K, float(reach_GPa) + 1e-3)


def may_link(system: System) -> bool:
    """Return False for path integrals, whose members no classical run can correct."""
    return system.file.settings.state.nuclei != "path-integrals"


def link_members(phase: FreeEnergy, runs: PhaseRuns) -> FreeEnergy:
    """Return a phase in which the members that have run by themselves follow those runs."""
    every = read_member_runs(runs) if phase.has_members and may_link(runs.system) else []
    if not every or phase.shifts is None or phase.distances is None:
        return phase
    distances = phase.distances._replace(links=tuple(run.link for run in every))
    phase = replace(phase, distances=distances)
    measured = [run for run in every if not run.link.fault]
    members = sorted({run.link.member for run in measured})
    if not members:
        return phase
    basis = basis_of(runs)
    has_range = np.array(basis.degrees) + [1, 0, 0] > 0  # a member has other temperatures
    basis = replace(basis, degrees=(*np.where(has_range, _DEGREES, 0).tolist(),))
    terms = {
        member: _fit_term(
            phase, runs, basis, [run for run in measured if run.link.member == member]
        )
        for member in members
    }
    return replace(phase, shifts=_add_terms(phase, terms))


def _add_terms(phase: FreeEnergy, terms: dict[int, Surface]) -> Surface:
    """Return the shifts with the terms of some members, whose noise replaces their former one."""
    shifts = phase.shifts
    assert shifts is not None
    n_members = shifts.coefficients.shape[1]
    first = next(iter(terms.values()))
    coefficients = np.zeros((len(first.coefficients), n_members))
    for member, term in terms.items():
        coefficients[:, member] = term.coefficients
    noises = _estimate_noises_eV2(phase).mean(axis=0) + 1e-30
    root = block_diag(
        np.sqrt(np.delete(noises, [*terms]).sum() / noises.sum()) * shifts.root,
        np.hstack([term.root for term in terms.values()]) / np.sqrt(n_members),
    )
    joined = np.vstack([shifts.coefficients, coefficients])
    return Surface(Joined(shifts.basis, first.basis), joined, root)


def _fit_term(
    phase: FreeEnergy, runs: PhaseRuns, basis: Polynomials, measured: list[MemberRun]
) -> Surface:
    """Fit the term of one member to its sound runs."""
    data = [datum for run in measured for datum in _list_data(phase, runs, run)]
    n_linked = len(data)
    data += _list_unlinked_data(phase, runs, [run.link for run in measured])
    stencils, values, errors = zip(*data, strict=True)
    noise = _model_noise(phase, measured[0].link.member)
    of_noise = apply_each(stencils, noise.basis) @ noise.root
    of_noise[n_linked:] = 0.0  # only a run of the member can tell of it
    middle_K = (basis.lows[TEMPERATURE] + basis.highs[TEMPERATURE]) / 2
    half = basis.highs[TEMPERATURE] / middle_K - 1
    in_T, in_P, in_x = basis.orders.T
    sizes_eV = thermal_energy_eV(middle_K) * np.take(_SIZES_KT, in_T) * half**in_T
    is_flat = (in_x == 0) & (in_T + in_P <= 1)

    def expect_sizes_eV(factor: float, rate: float) -> Array:
        falls = np.where(in_P + in_x, factor * rate ** (in_P + in_x - 1.0), 1.0)
        return np.r_[np.ones(of_noise.shape[1]), sizes_eV * np.where(is_flat, _FLAT, falls)]

    rows = np.hstack([of_noise, apply_each(stencils, basis)]) / np.array(errors)[:, None]
    rates = [(0.5, 2.0, 8.0), _RATES]
    joined = Joined(noise.basis, basis)
    fit = fit_surface(joined, rows, np.divide(values, errors), expect_sizes_eV, rates)
    scales = block_diag(noise.root, np.eye(len(in_T)))
    root = fit.widening * scales @ fit.surface.root
    return Surface(joined, scales @ fit.surface.coefficients, root)


def _estimate_variances(phase: FreeEnergy) -> tuple[Array, Array]:
    """Return the variances (m, K) of the members' gaps in kT, and kT (m, 1) over the atoms."""
    assert phase.distances is not None
    states = phase.distances.states
    distances = phase.distances.interpolate(states, phase.domain)
    unit_eV = BOLTZMANN_EV_K * states[:, [TEMPERATURE]] / phase.n_atoms
    return HARMONIC_HEAT_KB * phase.n_atoms * distances**2, unit_eV


def _estimate_noises_eV2(phase: FreeEnergy) -> Array:
    """Return the variances (m, K) that normal gaps give to the two cumulants at each state."""
    assert phase.distances is not None
    variances, unit_eV = _estimate_variances(phase)
    n_independent = phase.distances.n_rows[:, None] / _INEFFICIENCY
    return np.asarray(unit_eV**2 * (variances + variances**2 / 2) / n_independent)


def _model_noise(phase: FreeEnergy, member: int) -> Surface:
    """Return a surface with the errors of a member's reweighted free energy.

    The term must undo that noise near the links, and cannot between them.
    """
    assert phase.distances is not None
    variances, unit_eV = _estimate_variances(phase)
    values_eV = (unit_eV * variances / 2)[:, member]
    noises_eV2 = _estimate_noises_eV2(phase)[:, member]
    return fit_values(phase.distances.states, values_eV, noises_eV2, is_gradual=True)


def _list_data(phase: FreeEnergy, runs: PhaseRuns, run: MemberRun) -> list[Datum]:
    """Return what the free energy, the enthalpy and the volume of a run leave to the term."""
    assert run.estimate is not None
    link = run.link
    base = State(*link.state)
    own = base._replace(temperature_K=link.temperature_K)
    held = runs.columns[run.planned[1:]].held
    edge_K = float(np.clip(own.temperature_K, held[0].temperature_K, held[-1].temperature_K))
    edge = own._replace(temperature_K=edge_K)
    ratio = edge_K / own.temperature_K
    kT_eV = thermal_energy_eV(own.temperature_K)
    reduced = _compute_sampled_eV(phase, np.array(base)) / thermal_energy_eV(base.temperature_K)
    reduced += run.estimate.difference.value - _HEAT_CAPACITY_K * (np.log(ratio) + 1 - ratio)
    enthalpy = Stencil.for_enthalpy(edge)
    tangent = Stencil.at(edge).times(1 / ratio).plus(enthalpy.times(1 - 1 / ratio))
    means = state_means(runs.phase, own, [run.block], by_pressure=False)
    (heat,) = means.means
    warming_eV = _HEAT_CAPACITY_K * BOLTZMANN_EV_K * (edge_K - own.temperature_K)
    every = [mean for other in runs.states.values() for mean in (*other.means, other.of_volume)]
    data = [
        (tangent, kT_eV * reduced, kT_eV * run.estimate.difference.error),
        (enthalpy, heat.value_eV + warming_eV, error_of(heat, [heat, *every])),
    ]
    at_base, at_edge = (
        Stencil.for_enthalpy(state).differentiate(TEMPERATURE, _HEAT_CAPACITY_STEP)
        for state in (base, edge)
    )
    (capacity_eV_K,) = at_base.apply(partial(_compute_sampled_eV, phase))
    data.append((at_edge, capacity_eV_K, _HEAT_CAPACITY_ERROR_K * BOLTZMANN_EV_K))
    if np.ptp(runs.system.pressures_GPa):
        volume = means.of_volume
        error_A3 = error_of(volume, [volume, *every])
        data.append(
            (tangent.differentiate(PRESSURE), volume.value_eV / EV_A3_GPA, error_A3 / EV_A3_GPA)
        )

    def reweight_eV(states: Array) -> Array:
        assert phase.shifts is not None
        terms = (
            term.surface for term in phase.own_terms if term.name in (LINK, *TERMS_OF_CENTRING)
        )
        shift_eV = phase.shifts(states)[..., link.member] + sum(term(states) for term in terms)
        return np.asarray(_compute_sampled_eV(phase, states) + shift_eV)

    return [(row, float(value - row.apply(reweight_eV)[0]), error) for row, value, error in data]


def _compute_sampled_eV(phase: FreeEnergy, states: Array) -> Array:
    """Return the free energy of the positions for the potential that has driven the states."""
    return np.asarray(phase.analytic.compute_configurational_eV(states) + phase.fit(states))


def _list_unlinked_data(phase: FreeEnergy, runs: PhaseRuns, links: list[MemberLink]) -> list[Datum]:
    """Return that the term vanishes in the columns without a link, within the third cumulant."""
    assert phase.distances is not None
    data = []
    for held in (column.held for column in runs.columns.values() if column.held):
        if any(link.reaches(np.array(held)).any() for link in links):
            continue
        middle = np.array([held[len(held) // 2]])
        distance = phase.distances.interpolate(middle, phase.domain)[0, links[0].member]
        error_eV = thermal_energy_eV(middle[0, TEMPERATURE]) * (distance**3 / 2 + 1e-3)
        data += [
            (Stencil.at(middle), 0.0, error_eV),
            (Stencil.for_enthalpy(middle), 0.0, 5 * error_eV),
        ]
    return data
