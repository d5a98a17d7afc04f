"""The correction for quantum nuclei: harmonic oscillators times a measured factor near 1."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, replace
from typing import Any

import numpy as np

from ..base.arrays import Array
from ..base.reasons import Kind, Reason
from ..migrations.pickles import Restorable
from ..units import BOLTZMANN_EV_K
from .combination import keep_first_of_kind, list_states
from .correction import Correction
from .domain import Domain, JudgedState, find_nearest
from .free_energy import ElementFractions
from .surface import FRACTION, TEMPERATURE, Stencil, Surface

NUCLEI = "nuclei"  # name of the correction, and of its main term
_SMALL = 1e-2  # ħω/kT below which the series have more digits than the closed forms
_SPECTRUM = 1.25  # ⟨ω⁴⟩/⟨ω²⟩² of an fcc crystal with springs along its bonds; Debye has 1.19
_UNCANCELLED = 0.3  # part of the orders beyond ħ² that does not cancel between two phases
# Those orders over the sampling error. In molten neon they are 2.5 times the harmonic ones.
_RATIO_DOUBTFUL = 0.4
_RATIO_INVALID = 4.0


def compute_oscillator_kT(x: Any, n_beads: float = np.inf) -> Array:
    """Return the free energy of a harmonic ring polymer minus the classical one; x is ħω/kT."""
    large = np.maximum(x, _SMALL)
    half = large / 2 if np.isinf(n_beads) else n_beads * np.arcsinh(large / (2 * n_beads))
    whole = half + np.log(-np.expm1(-2 * half) / large)
    return np.where(x < _SMALL, (1 - n_beads**-2.0) * np.square(x) / 24, whole)


@dataclass(frozen=True)
class Oscillators(Restorable):
    """The quantum free energy per atom of one oscillator for each element of a phase, in eV."""

    composition: ElementFractions
    log_quanta: Mapping[str, Surface]  # ln(ħω/eV) by element
    lows: Array  # (3,) beyond these limits, ω is that at the limit
    highs: Array
    is_first_order: bool = False  # only the term in ħ²

    def compute_quanta_kT(self, states: Array) -> Array:
        """Return ħω/kT (elements, …)."""
        inside = np.clip(states, self.lows, self.highs)
        quanta_eV = np.exp([surface(inside) for surface in self.log_quanta.values()])
        return np.asarray(quanta_eV / (BOLTZMANN_EV_K * states[..., TEMPERATURE]))

    def __call__(self, states: Array) -> Array:
        quanta_kT = self.compute_quanta_kT(states)
        energies_kT = quanta_kT**2 / 24 if self.is_first_order else compute_oscillator_kT(quanta_kT)
        fractions = self.composition(np.clip(states[..., FRACTION], 0, 1))
        mean_kT = (energies_kT * np.array([fractions[x] for x in self.log_quanta])).sum(axis=0)
        return np.asarray(3 * BOLTZMANN_EV_K * states[..., TEMPERATURE] * mean_kT)

    def estimate_higher_orders_eV(self, states: Array) -> Array:
        """Return all orders beyond ħ², as in a harmonic crystal."""
        return _SPECTRUM * (self(states) - replace(self, is_first_order=True)(states))


@dataclass(frozen=True, eq=False)
class FirstOrderNuclei(Correction):
    """The term in ħ², which all members share."""

    oscillators: Mapping[str, Oscillators]  # by the name of the phase

    def judge(
        self, reasons: list[Reason], stencils: Mapping[str, Stencil], errors: Array, unit: str
    ) -> list[Reason]:
        parts = [(self.oscillators[name], stencil) for name, stencil in stencils.items()]
        by_phase = np.array([stencil.apply(x.estimate_higher_orders_eV) for x, stencil in parts])
        uncancelled = _UNCANCELLED * np.abs(by_phase).sum(axis=0) / 2
        omitted = np.maximum(np.abs(by_phase.sum(axis=0)), uncancelled)
        ratio = (omitted / np.maximum(errors, 1e-30)).max()
        if ratio < _RATIO_DOUBTFUL:
            return reasons
        quantum_kT = max(x.compute_quanta_kT(stencil.states).max() for x, stencil in parts)
        fact = (
            f"the term in ħ² is not enough: at ħω/kT = {quantum_kT:.2g} the higher orders are "
            f"{float(f'{ratio:.2g}'):g} sampling errors, and more in soft phases"
        )
        advice = 'set nuclei = "path-integrals" in [state]'
        level = "invalid" if ratio > _RATIO_INVALID else "doubtful"
        return [*reasons, Reason(Kind.QUANTUM_ORDERS, fact, advice, level)]

    def describe(self) -> str:
        return "for quantum nuclei to order ħ²"


@dataclass(frozen=True, eq=False)
class PathIntegralNuclei(Correction):
    """All orders, by path integrals at a few states. The mappings are by the name of the phase."""

    domain: Domain
    integrals: Mapping[str, tuple[JudgedState, ...]]  # empty for a phase that has none
    member_shifts: Mapping[str, Surface | None]
    first_order: Mapping[str, Surface]  # the term in ħ², for comparison

    def correct_members(self, phase: str, shifts: Surface | None) -> Surface | None:
        return None if shifts is None else self.member_shifts[phase]

    def judge(
        self, reasons: list[Reason], stencils: Mapping[str, Stencil], errors: Array, unit: str
    ) -> list[Reason]:
        reasons = [*reasons]
        for name, stencil in stencils.items():
            integrals = self.integrals[name]
            if integrals:
                nearest = (find_nearest(integrals, x, self.domain) for x in list_states(stencil))
                reasons += keep_first_of_kind(reason for x in nearest for reason in x.reasons)
            else:
                fact = f"{name} has no path integrals; its nuclei are oscillators"
                reasons.append(Reason(Kind.NOT_RUN, fact, level="invalid"))
        return reasons

    def describe(self) -> str:
        return "for quantum nuclei by path integrals"
