"""The joint fit of all phases on one parent lattice to g(T, site fractions)."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from functools import partial
from typing import NamedTuple

import numpy as np

from ...base.arrays import Array
from ...base.reasons import Kind, Reason
from ...diagram.bases import Polynomials
from ...diagram.correction import RUNS, SIZE, TIMESTEP, Term
from ...diagram.domain import RUNG, JudgedState
from ...diagram.free_energy import AnalyticPart, FreeEnergy
from ...diagram.parent import AtOrder, ParentBasis
from ...diagram.surface import TEMPERATURE, Fit, Stencil, Surface, fit_surface
from ...units import BOLTZMANN_EV_K
from ..sampling.chemistry.held_sites import list_classes
from ..system.grid import State
from .free_energy import (
    PhaseFit,
    Source,
    add_doubts,
    complete_fit,
    confine_doubts,
    find_widenings,
    judge_fit,
    make_analytic_part,
    make_free_energy,
)
from .measurements import StateMeans, error_of
from .minima import compute_size_term_kT, find_minimum
from .phase_runs import PhaseRuns

_N_TERMS = 7, 7, 6, 4, 4, 3, 3, 3, 3  # of the temperature, for each degree in the site fractions
_BONDS_KT = 1.0, 2.0, 3.5, 5.0, 7.0
_CLUSTER_TERMS = 4
_FAR = 0.25  # in x, between two phases whose free energies say nothing of each other
_STEP = 1e-5  # of a derivative by a site fraction
# Expected sizes of the coefficients, in kT:
_FLAT_KT = 1e4
_PAIRS_KT = 4.0  # of the quadratic terms, which fall by the next factor with each degree
_MEAN_FIELD_RATE = 0.2
_CLUSTER_KT = 0.5
_ROUGH_KT = 0.03, 0.1, 0.3  # of further quadratic terms; the data choose one, and one of the rates
_ROUGH_RATES = 0.35, 0.5, 0.65
_WAVE_SCALE = 5.0  # strength of a free wave at which the errors of its state have grown by √2
_STRONG_WAVE = 15.0
_WAVE_REACH = 0.03  # in x
_OWN_SIZE_PART = 0.5  # of the error of an anchor by its box; the phases share the rest
_SIZE_TERM_ERROR = 0.5  # relative
_SIZE_TERM_NOISE_KT = 0.3  # for a box


class _Datum(NamedTuple):
    runs: PhaseRuns
    job: tuple[str, State, int]  # kind, state and steps
    kind: str
    row: Array
    value_eV: float
    error_eV: float


def group_runs(all_runs: Sequence[PhaseRuns]) -> list[list[PhaseRuns]]:
    """Return the phases of one parent lattice in groups, which lie far from each other in x."""
    groups: list[list[PhaseRuns]] = []
    for runs in sorted(all_runs, key=lambda other: other.phase.fractions):
        reached = max(
            (other.phase.fractions[1] for group in groups for other in group), default=-1.0
        )
        if runs.phase.fractions[0] > reached + _FAR:
            groups.append([])
        groups[-1].append(runs)
    return groups


def fit_parent(all_runs: Sequence[PhaseRuns], masses_Da: Mapping[str, float]) -> list[PhaseFit]:
    """Fit the phases of one parent lattice together. Each must have an anchor."""
    shared = make_analytic_part(all_runs[0], masses_Da)
    basis = _make_basis(all_runs)
    data = [datum for runs in all_runs for datum in _list_data(runs, basis, shared)]
    first = _fit(basis, data)
    factors = find_widenings([datum.kind for datum in data], first)
    data = [datum._replace(error_eV=factors.get(datum.kind, 1) * datum.error_eV) for datum in data]
    fit = _fit(basis, data) if factors else first
    surface = replace(fit.surface, root=fit.widening * fit.surface.root)
    lattice = f"the lattice of {all_runs[0].phase.name}"
    smooth, size_term = _fit_size_term(all_runs, basis, surface)
    fits = []
    for runs in all_runs:
        own = [datum for datum in data if datum.runs is runs]
        is_own = np.array([datum.runs is runs for datum in data])
        part = Fit(surface, first.residuals[is_own], first.leverages[is_own])
        minimum = find_minimum(runs, basis, surface) if runs.phase.is_ordered else None
        analytic = make_analytic_part(runs, masses_Da)
        analytic = replace(analytic, offset_eV=shared.offset_eV, antisites=minimum)
        phase = make_free_energy(runs, analytic, replace(surface, basis=AtOrder(basis, minimum)))
        of_box = replace(size_term, basis=AtOrder(smooth, minimum))
        phase = _share_errors(phase, lattice, of_box)
        phase = replace(phase, local_reasons=(*phase.local_reasons, *_judge_waves(runs)))
        reach = confine_doubts(runs, [datum.job[1] for datum in own], part)
        phase = add_doubts(phase, judge_fit(runs, part), reach)
        rows = {
            datum.job: [other.row / other.error_eV for other in own if other.job == datum.job]
            for datum in own
        }
        sources = [
            Source(*job, np.array(job_rows) / fit.widening) for job, job_rows in rows.items()
        ]
        fits.append(complete_fit(phase, runs, sources))
    return fits


def _make_basis(all_runs: Sequence[PhaseRuns]) -> ParentBasis:
    parent = all_runs[0].phase.parent
    assert parent is not None
    kelvins = [means.state.temperature_K for runs in all_runs for means in runs.all_means]
    lows, highs = (min(kelvins) / RUNG, 0.0, 0.0), (max(kelvins) * RUNG, 0.0, 0.0)
    of_temperature = Polynomials(lows, highs, (max(_N_TERMS) - 2, 0, 0), of_enthalpy=True)
    return ParentBasis(parent.n_sublattices, of_temperature, _N_TERMS, _BONDS_KT, _CLUSTER_TERMS)


def _locate_sites(runs: PhaseRuns, means: StateMeans) -> Array:
    """Return the mean fraction on each sublattice."""
    classes = list_classes(runs.phase)
    if means.held:
        return np.asarray(means.held.fractions[classes])
    is_perfect = runs.phase.is_ordered and 0 < means.state.fraction < 1
    return np.where(is_perfect, classes, means.state.fraction)


def _list_data(
    phase_runs: PhaseRuns, basis: ParentBasis, analytic: AnalyticPart
) -> Iterator[_Datum]:
    """Yield the anchors of a phase, and then the enthalpies and slopes of its runs."""
    plain = replace(analytic, mixes=False).compute_configurational_eV

    def make_row(of_sites: Array, stencil: Stencil) -> Array:
        return np.asarray(basis.multiply(of_sites, stencil.apply(basis.of_temperature))[0])

    for state, anchor in phase_runs.anchors.items():
        sites = _locate_sites(
            phase_runs, replace(phase_runs.states[state], state=anchor.state, held=None)
        )
        stencil = Stencil.at(anchor.state)
        of_box_eV = phase_runs.estimate_size_error_kT() * BOLTZMANN_EV_K * state.temperature_K
        error_eV = np.hypot(anchor.variance_eV2**0.5, _OWN_SIZE_PART * of_box_eV)
        row = make_row(basis.tabulate_sites(sites[None]), stencil)
        value_eV = anchor.value_eV - stencil.apply(plain)[0]
        yield _Datum(phase_runs, ("anchor", state, anchor.steps), "anchor", row, value_eV, error_eV)
    runs = {
        ("state", state): means for state, means in phase_runs.states.items()
    } | phase_runs.bridges
    every = [mean for means in runs.values() for mean in means.means + (means.held or (0, []))[1]]
    classes = list_classes(phase_runs.phase)
    for (kind, state), means in runs.items():
        job = kind, state, means.steps
        sites = _locate_sites(phase_runs, means)
        (enthalpy,) = means.means
        row = make_row(basis.tabulate_sites(sites[None]), enthalpy.stencil)
        value_eV = enthalpy.value_eV - enthalpy.stencil.apply(plain)[0]
        # strong waves are slow, and make g rough
        factor = np.hypot(1, (means.held.wave / _WAVE_SCALE) ** 2) if means.held else 1.0
        yield _Datum(
            phase_runs, job, enthalpy.kind, row, value_eV, factor * error_of(enthalpy, every)
        )
        for k, slope in enumerate(means.held.slopes if means.held else ()):
            assert means.held is not None
            # one sublattice has its link from n to n + 1, while the others have their means
            both = np.array([sites, sites])
            both[:, np.argmax(classes == k)] = means.held.places[k] + np.array([-_STEP, _STEP])
            of_sites = len(classes) * np.diff(basis.tabulate_sites(both), axis=0) / (2 * _STEP)
            row = make_row(of_sites, slope.stencil)
            yield _Datum(
                phase_runs, job, "slope", row, slope.value_eV, factor * error_of(slope, every)
            )


def _fit(basis: ParentBasis, data: Sequence[_Datum]) -> Fit:
    rows = np.array([datum.row / datum.error_eV for datum in data])
    values = np.array([datum.value_eV / datum.error_eV for datum in data])
    widths = partial(_expect_sizes_eV, basis)
    return fit_surface(AtOrder(basis, None), rows, values, widths, [_ROUGH_KT, _ROUGH_RATES])


def _expect_sizes_eV(basis: ParentBasis, rough_kT: float, rate: float) -> Array:
    """Return the expected sizes of the coefficients.

    The first function of the temperature is an entropy, and the second a constant enthalpy.
    """
    of_sites, number = basis.factors
    degrees = basis.degrees[of_sites]
    low_K, high_K = basis.of_temperature.lows[0], basis.of_temperature.highs[0]
    half = (high_K - low_K) / (high_K + low_K)
    falls = np.where(number, 2 * min(1.5 * half, 0.6) ** (number - 1.0), 1.0)
    mean_field_kT = _PAIRS_KT * _MEAN_FIELD_RATE ** (degrees - 2.0) * (number < 2)
    sizes_kT = np.hypot(mean_field_kT, rough_kT * rate ** (degrees - 2.0) * falls)
    of_elements_kT = np.where(number < 2, _FLAT_KT, 2 * half * 0.4 ** (number - 2.0))
    sizes_kT = np.select(
        [degrees < 0, degrees < 2], [_CLUSTER_KT * falls, of_elements_kT], sizes_kT
    )
    return np.asarray(BOLTZMANN_EV_K * (low_K + high_K) / 2 * sizes_kT)


def _fit_size_term(
    all_runs: Sequence[PhaseRuns], basis: ParentBasis, fit: Surface
) -> tuple[ParentBasis, Surface]:
    """Return a basis, and a smooth surface through the fluctuations that the held states lack.

    Its root is the error of that term.
    """
    of_temperature = replace(basis.of_temperature, degrees=(1, 0, 0), of_enthalpy=False)
    smooth = ParentBasis(basis.n_sites, of_temperature, (2,) * 5, _BONDS_KT[1::2], 2)
    runs = [(phase_runs, means) for phase_runs in all_runs for means in phase_runs.states.values()]
    states = np.array([means.state for _, means in runs])
    sites = np.array([_locate_sites(*run) for run in runs])
    n_atoms = np.array([phase_runs.phase.n_atoms for phase_runs, _ in runs])
    kT_eV = BOLTZMANN_EV_K * states[:, TEMPERATURE]
    values_kT = compute_size_term_kT(basis, fit.coefficients, states, sites, n_atoms)
    noises_kT = _SIZE_TERM_NOISE_KT * np.array([1.0 if means.held else 0.1 for _, means in runs])
    rows = smooth.multiply(smooth.tabulate_sites(sites), of_temperature(states))
    rows *= (n_atoms / (kT_eV * noises_kT))[:, None]
    unit_eV = np.mean(kT_eV / n_atoms)

    def expect_sizes_eV(size_kT: float) -> Array:
        return np.asarray(unit_eV * size_kT * np.where(smooth.factors[1], 0.3, 1.0))

    scaled = values_kT / noises_kT
    found = fit_surface(AtOrder(smooth, None), rows, scaled, expect_sizes_eV, [(0.3, 1.0)]).surface
    return smooth, replace(found, root=_SIZE_TERM_ERROR * found.coefficients[:, None])


def _share_errors(phase: FreeEnergy, lattice: str, size_term: Surface) -> FreeEnergy:
    """Return a free energy with its size term, and with the errors that its lattice shares."""
    terms = [
        term._replace(source=f"{term.name} of {lattice}")
        if term.name in (RUNS, SIZE, TIMESTEP)
        else term
        for term in phase.own_terms
    ]
    return replace(phase, own_terms=(*terms, Term(SIZE, f"fluctuations of {lattice}", size_term)))


def _judge_waves(runs: PhaseRuns) -> Iterator[JudgedState]:
    """Yield the states whose box tends to another order than it is held in."""
    fact = f"{runs.phase.name} has strong waves of composition near this state, as if it ordered"
    advice = "add the superstructure that is missing, or else compare with a box of more atoms"
    reason = Reason(Kind.ORDERS, f"{fact} otherwise or separated", advice)
    for means in runs.states.values():
        if means.held and means.held.wave > _STRONG_WAVE:
            yield JudgedState(means.state, (reason,), (np.log(RUNG), _WAVE_REACH))
