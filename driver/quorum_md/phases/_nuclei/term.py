"""Quantum nuclei: what they add to the free energy of a phase, at all its states.

The addition is that of harmonic oscillators with the frequencies of the classical forces, times a
smooth factor near 1, which is measured.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from functools import cached_property

import numpy as np

from ..._reasons import Kind, Reason
from ...arrays import Array
from ...units import BOLTZMANN_EV_K
from .._fit.smooth import Datum, Smooth, basis_of, spread_states, times
from .._fit.surface import Stencil, Surface, of_values
from .._fit.survey import Survey
from .._grid import State
from .harmonic import first_order_eV, fractions_at, oscillator, quanta_eV
from .paths import MassIntegral

TERM, BIAS = "nuclei", "time step of the nuclei"  # names among the terms of a free energy
_BIAS = 0.002  # part of the addition that the time steps and the beads may leave
_SPECTRUM = 1.25  # ⟨ω⁴⟩/⟨ω²⟩² of an fcc crystal with springs along its bonds; Debye has 1.19
_UNLIKE = 0.3  # part of the orders beyond ħ² that does not cancel between two phases
# those orders over the sampling error; in molten neon they are 2.5 times the harmonic ones
_DOUBTFUL, _INVALID = 0.4, 4.0
_SIZES = (0.02, 0.02, 0.02)  # expected changes of the factor over half the ranges
# Variance of ln ω by one look at one atom, 16 times too large: ω must follow trends only, as the
# few states of the factor cannot take wiggles out again.
_DULLNESS = 3.2
_UNMEASURED = 0.1  # error of the factor before it is measured
_PATHS = 'set nuclei = "path-integrals" in [state]'


class Nuclei:
    """The nuclei of a phase that has held at some states, with their true masses."""

    def __init__(self, survey: Survey, masses_Da: Mapping[str, float]) -> None:
        settings = survey.system.file.settings
        self.survey, self.mode = survey, settings.state.nuclei
        self.masses_Da = np.array([masses_Da[name] for name in settings.potential.elements])

    @cached_property
    def _logarithms(self) -> dict[int, Surface]:
        """ln ħω of each atom type that is there."""
        survey, surfaces = self.survey, {}
        places = np.array([means.state for means in survey.states.values()])
        blocks = {state: survey.store.blocks("state", state) for state in survey.states}
        quanta = np.array([quanta_eV(survey, *x, self.masses_Da) for x in blocks.items()])
        steps = np.array([means.steps for means in survey.states.values()])
        samples = survey.phase.n_atoms * fractions_at(survey, places) * steps[:, None] / 20
        for k in np.flatnonzero(quanta.any(axis=0)):
            has = quanta[:, k] > 0
            variances = _DULLNESS / samples[has, k]
            surfaces[int(k)] = of_values(places[has], np.log(quanta[has, k]), variances)
        return surfaces

    def xs(self, states: Array) -> Array:
        """(…, types) ħω/kT. Beyond the held states, ω is that of their edge."""
        basis, xs = basis_of(self.survey), np.zeros((*states.shape[:-1], len(self.masses_Da)))
        margins = np.array([0.0, 1e-3, 1e-3])  # for derivatives at the ends of a range
        inside = np.clip(states, basis.lows - margins, basis.highs + margins)
        for k, surface in self._logarithms.items():
            xs[..., k] = np.exp(surface(inside)) / (BOLTZMANN_EV_K * states[..., 0])
        return xs

    def _of_oscillators(self, function: Callable[[Array], Array], states: Array) -> Array:
        weighted = function(self.xs(states)) * fractions_at(self.survey, states)
        return np.asarray(3 * BOLTZMANN_EV_K * states[..., 0] * weighted.sum(axis=-1))

    def _first_eV(self, states: Array) -> Array:
        return self._of_oscillators(lambda x: x**2 / 24, states)

    def _whole_eV(self, states: Array) -> Array:
        return self._of_oscillators(oscillator, states)

    def left_out_eV(self, states: Array) -> Array:
        """All orders beyond ħ², as in a harmonic crystal."""
        return _SPECTRUM * (self._whole_eV(states) - self._first_eV(states))

    def _smooth(
        self, yardstick: Callable[[Array], Array], values_eV: dict[State, float], data: list[Datum]
    ) -> Smooth:
        sizes_eV = dict(zip(values_eV, yardstick(np.array([*values_eV])), strict=True))
        factors = {place: value / sizes_eV[place] for place, value in values_eV.items()}
        data = [x._replace(variance=x.variance / sizes_eV[x.place] ** 2) for x in data]
        return Smooth(self.survey, factors, data, _SIZES)

    @cached_property
    def _first_factor(self) -> Smooth:
        values_eV, data, n_atoms = {}, [], self.survey.phase.n_atoms
        for state, means in self.survey.states.items():
            values_eV[means.state], variance = first_order_eV(self.survey, state, self.masses_Da)
            data.append(Datum("state", state, means.state, means.steps, n_atoms, variance))
        return self._smooth(self._first_eV, values_eV, data)

    @property
    def first_order(self) -> Surface:
        """The term in ħ², in eV per atom."""
        return times(self._first_factor.surface, self._first_eV)

    @cached_property
    def integrals(self) -> dict[State, MassIntegral]:
        """The integral over the mass at every held state; none without path integrals."""
        states = self.survey.states if self.mode == "path-integrals" else ()
        return {state: MassIntegral(self.survey, state, self.masses_Da) for state in states}

    @cached_property
    def done(self) -> list[MassIntegral]:
        return [x for x in self.integrals.values() if not x.change and not x.lacking]

    @property
    def lacking(self) -> list[MassIntegral]:
        """The integrals that are wanted, and have a node that has not run."""
        if not self.integrals:
            return []
        low_K, high_K = self.survey.system.temperatures_K
        n_states = 3 if high_K < 2 * low_K else 5
        wanted = spread_states(self.survey, n_states, lambda x: not self.integrals[x].change)
        return [self.integrals[state] for state in wanted if self.integrals[state].lacking]

    @cached_property
    def factor(self) -> Smooth | None:
        """The measured factor of the mode of the run file; None if there is none."""
        if self.mode == "first-order":
            return self._first_factor
        found = {x.place: x.value_eV() for x in self.done}
        values_eV = {place: value for place, (value, _) in found.items()}
        data = [datum for _, parts in found.values() for datum in parts]
        return self._smooth(self._whole_eV, values_eV, data) if found else None

    @property
    def terms(self) -> dict[str, Surface]:
        """The terms that the free energy gets."""
        if self.mode == "classical":
            return {}
        bias = _BIAS * self.survey.system.file.settings.run.timestep_factor**2
        surfaces = {
            TERM: self.factor.surface if self.factor else _constant(1.0, _UNMEASURED),
            BIAS: _constant(0.0, bias),
        }
        yardstick = self._first_eV if self.mode == "first-order" else self._whole_eV
        return {name: times(surface, yardstick) for name, surface in surfaces.items()}

    def shifts(self, classical: Surface | None) -> Surface | None:
        """g_k − g of the members: the classical shifts, moved to those of the path integrals."""
        if classical is None or not self.done:
            return classical
        places = np.array([x.place for x in self.done])
        values, noises = map(np.array, zip(*(x.shifts() for x in self.done), strict=True))
        change = of_values(places, values - classical(places), noises)
        # the noise of the classical shifts cancels at these states
        root = np.vstack([np.zeros((len(classical.root), change.root.shape[1])), change.root])
        return Surface(
            lambda at: np.concatenate([classical.basis(at), change.basis(at)], axis=-1),
            np.vstack([classical.coefficients, change.coefficients]),
            root,
        )

    def doubts_at(self, state: Array) -> list[Reason]:
        """Reasons against the path integrals at one state (3,)."""
        survey, name = self.survey, self.survey.phase.name
        if self.mode != "path-integrals":
            return []
        if not self.done:
            return [
                Reason(
                    Kind.NOT_RUN,
                    f"{name} has no path integrals; its nuclei are oscillators",
                    level="invalid",
                )
            ]
        spans = np.array([state[0], np.ptp(survey.system.pressures_GPa) + 1e-9, 1.0])
        tried = [*self.done, *(x for x in self.integrals.values() if x.change)]
        nearest = min(tried, key=lambda x: np.abs((x.place - state) / spans).sum())
        words = nearest.state.words(survey.phase, survey.system)
        if nearest.change:
            text = f"the path integrals of {name} are extrapolated, as at {words} {nearest.change}"
            return [Reason(Kind.EXTRAPOLATED, text)]
        return nearest.outside.reasons(f"the beads of {name}", f"at {words}")


def _constant(value: float, error: float) -> Surface:
    return Surface(lambda at: np.ones_like(at[..., :1]), np.array([value]), np.array([[error]]))


def doubts_on_order(parts: Sequence[tuple[Nuclei, Stencil]], errors: Array) -> list[Reason]:
    """The reason against m sums of free energies in which the term in ħ² is not enough."""
    if parts[0][0].mode != "first-order":
        return []
    each = np.array([stencil.of(nuclei.left_out_eV) for nuclei, stencil in parts])
    unlike = _UNLIKE * np.abs(each).sum(axis=0) / 2
    ratio = (np.maximum(np.abs(each.sum(axis=0)), unlike) / np.maximum(errors, 1e-30)).max()
    if ratio < _DOUBTFUL:
        return []
    x = max(nuclei.xs(stencil.states).max() for nuclei, stencil in parts)
    text = (
        f"the term in ħ² is not enough: at ħω/kT = {x:.2g} the higher orders are "
        f"{float(f'{ratio:.2g}'):g} sampling errors, and more in soft phases"
    )
    return [
        Reason(Kind.QUANTUM_ORDERS, text, _PATHS, "invalid" if ratio > _INVALID else "doubtful")
    ]
