"""Quantum nuclei: what they add to the free energy of a phase, at all its states.

The addition is that of harmonic oscillators with the frequencies of the classical forces, times a
smooth factor near 1, which is measured.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from functools import cached_property

import numpy as np

from ....base.arrays import Array
from ....base.reasons import Kind, Reason
from ....diagram.bases import Joined
from ....diagram.correction import Correction, make_independent_terms
from ....diagram.domain import JudgedState
from ....diagram.free_energy import FreeEnergy
from ....diagram.nuclei import NUCLEI, FirstOrderNuclei, Oscillators, PathIntegralNuclei
from ....diagram.surface import Surface, fit_values
from ...system.grid import State
from ..phase_runs import PhaseRuns
from ..smooth import Datum, Smooth, basis_of, spread_states
from .harmonic import first_order_eV, fractions_at, quanta_eV
from .paths import MassIntegral

BIAS = "time step of the nuclei"  # name of a term
_BIAS = 0.002  # part of the addition that the time steps and the beads may leave
_SIZES = (0.02, 0.02, 0.02)  # expected changes of the factor over half the ranges
# Variance of ln ω by one look at one atom, 16 times too large: ω must follow trends only, as the
# few states of the factor cannot take wiggles out again.
_DULLNESS = 3.2
_UNMEASURED = 0.1  # error of the factor before it is measured


class Nuclei:
    """The nuclei of a phase that has held at some states, with their true masses."""

    def __init__(self, runs: PhaseRuns, masses_Da: Mapping[str, float]) -> None:
        settings = runs.system.file.settings
        self.runs, self.mode = runs, settings.state.nuclei
        self.masses_Da = np.array([masses_Da[name] for name in settings.potential.elements])

    @cached_property
    def oscillators(self) -> Oscillators:
        """An oscillator for each element. Beyond the held states, ω is that of their edge."""
        runs, surfaces = self.runs, {}
        places = np.array([means.state for means in runs.states.values()])
        blocks = {state: runs.store.blocks("state", state) for state in runs.states}
        quanta = np.array([quanta_eV(runs, *pair, self.masses_Da) for pair in blocks.items()])
        steps = np.array([means.steps for means in runs.states.values()])
        samples = runs.phase.n_atoms * fractions_at(runs, places) * steps[:, None] / 20
        for k in np.flatnonzero(quanta.any(axis=0)):
            has = quanta[:, k] > 0
            variances = _DULLNESS / samples[has, k]
            element = runs.system.file.settings.potential.elements[k]
            surfaces[element] = fit_values(places[has], np.log(quanta[has, k]), variances)
        basis = basis_of(runs)
        margins = np.array([0.0, 1e-3, 1e-3])  # for derivatives at the ends of a range
        limits = basis.lows - margins, basis.highs + margins
        return Oscillators(runs.phase.composition_at, surfaces, *limits)

    @property
    def _first_eV(self) -> Oscillators:
        return replace(self.oscillators, is_first_order=True)

    def _smooth(
        self, yardstick: Callable[[Array], Array], values_eV: dict[State, float], data: list[Datum]
    ) -> Smooth:
        sizes_eV = dict(zip(values_eV, yardstick(np.array([*values_eV])), strict=True))
        factors = {place: value / sizes_eV[place] for place, value in values_eV.items()}
        data = [
            datum._replace(variance=datum.variance / sizes_eV[datum.place] ** 2) for datum in data
        ]
        return Smooth(self.runs, factors, data, _SIZES)

    @cached_property
    def _first_factor(self) -> Smooth:
        values_eV, data, n_atoms = {}, [], self.runs.phase.n_atoms
        for state, means in self.runs.states.items():
            values_eV[means.state], variance = first_order_eV(self.runs, state, self.masses_Da)
            data.append(Datum("state", state, means.state, means.steps, n_atoms, variance))
        return self._smooth(self._first_eV, values_eV, data)

    @property
    def first_order(self) -> Surface:
        """The term in ħ², in eV per atom."""
        return self._first_factor.surface.times(self._first_eV)

    @cached_property
    def integrals(self) -> dict[State, MassIntegral]:
        """The integral over the mass at every held state; none without path integrals."""
        states = self.runs.states if self.mode == "path-integrals" else ()
        return {state: MassIntegral(self.runs, state, self.masses_Da) for state in states}

    @cached_property
    def done(self) -> list[MassIntegral]:
        return [
            integral
            for integral in self.integrals.values()
            if not integral.change and not integral.lacking
        ]

    @property
    def lacking(self) -> list[MassIntegral]:
        """The integrals that are wanted, and have a node that has not run."""
        if not self.integrals:
            return []
        low_K, high_K = self.runs.system.temperatures_K
        n_states = 3 if high_K < 2 * low_K else 5
        wanted = spread_states(self.runs, n_states, lambda state: not self.integrals[state].change)
        return [self.integrals[state] for state in wanted if self.integrals[state].lacking]

    @cached_property
    def factor(self) -> Smooth | None:
        """The measured factor of the mode of the run file; None if there is none."""
        if self.mode == "first-order":
            return self._first_factor
        found = {integral.place: integral.value_eV() for integral in self.done}
        values_eV = {place: value for place, (value, _) in found.items()}
        data = [datum for _, parts in found.values() for datum in parts]
        return self._smooth(self.oscillators, values_eV, data) if found else None

    @property
    def terms(self) -> dict[str, Surface]:
        """The terms that the free energy gets."""
        if self.mode == "classical":
            return {}
        bias = _BIAS * self.runs.system.file.settings.run.timestep_factor**2
        surfaces = {
            NUCLEI: self.factor.surface if self.factor else Surface.constant(1.0, _UNMEASURED),
            BIAS: Surface.constant(0.0, bias),
        }
        yardstick = self._first_eV if self.mode == "first-order" else self.oscillators
        return {name: surface.times(yardstick) for name, surface in surfaces.items()}

    def shifts(self, classical: Surface | None) -> Surface | None:
        """g_k − g of the members: the classical shifts, moved to those of the path integrals."""
        if classical is None or not self.done:
            return classical
        places = np.array([integral.place for integral in self.done])
        values, noises = map(
            np.array, zip(*(integral.shifts() for integral in self.done), strict=True)
        )
        change = fit_values(places, values - classical(places), noises)
        # the noise of the classical shifts cancels at these states
        root = np.vstack([np.zeros((len(classical.root), change.root.shape[1])), change.root])
        return Surface(
            Joined(classical.basis, change.basis),
            np.vstack([classical.coefficients, change.coefficients]),
            root,
        )

    def judge_integrals(self) -> tuple[JudgedState, ...]:
        """Return the finished and the failed path integrals; none unless one has finished."""
        name = self.runs.phase.name
        failed = [integral for integral in self.integrals.values() if integral.change]
        judged = []
        for integral in (*self.done, *failed) if self.done else ():
            where = f"at {integral.state.words(self.runs.phase, self.runs.system)}"
            if integral.change:
                fact = (
                    f"the path integrals of {name} are extrapolated, as {where} {integral.change}"
                )
                reasons = [Reason(Kind.EXTRAPOLATED, fact)]
            else:
                reasons = integral.outside.reasons(f"the beads of {name}", where)
            judged.append(JudgedState(integral.place, tuple(reasons)))
        return tuple(judged)


def make_nuclei_correction(phases: Sequence[tuple[FreeEnergy, Nuclei]]) -> Correction:
    """Return the correction of classical free energies for their quantum nuclei."""
    terms = {
        phase.name: make_independent_terms(phase.name, nuclei.terms) for phase, nuclei in phases
    }
    if phases[0][1].mode == "first-order":
        return FirstOrderNuclei(
            NUCLEI, terms, {phase.name: nuclei.oscillators for phase, nuclei in phases}
        )
    return PathIntegralNuclei(
        NUCLEI,
        terms,
        phases[0][0].domain,
        integrals={phase.name: nuclei.judge_integrals() for phase, nuclei in phases},
        member_shifts={phase.name: nuclei.shifts(phase.shifts) for phase, nuclei in phases},
        first_order={phase.name: nuclei.first_order for phase, nuclei in phases},
    )
