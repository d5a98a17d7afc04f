"""The free energy per atom of one phase, as a function of the state, for every member."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, replace
from functools import cached_property
from typing import Any

import numpy as np
from scipy.special import xlogy

from ..base.arrays import Array
from ..base.reasons import Kind, Reason
from ..migrations.pickles import Restorable
from ..units import BOHR_A, BOLTZMANN_EV_K, DALTON_ELECTRON_MASSES, HARTREE_EV
from .antisites import TwoSublattices
from .correction import Correction, Term
from .distances import MemberDistances
from .domain import HELD, NEAR, OUTSIDE, Domain, JudgedState, SampledRange
from .solubility import Defect, Solute
from .surface import FRACTION, TEMPERATURE, Surface

HBAR2_EV_DA_A2 = HARTREE_EV * BOHR_A**2 / DALTON_ELECTRON_MASSES  # ħ²
_BESIDE_KINK = np.geomspace(1e-5, 0.02, 30)  # distances in x from the stoichiometry


def compute_momentum_term_eV(mass_Da: float, kT_eV: Any) -> Any:
    """Return 3kT ln Λ, with the thermal wavelength Λ in Å."""
    return 1.5 * kT_eV * np.log(2 * np.pi * HBAR2_EV_DA_A2 / (mass_Da * kT_eV))


@dataclass(frozen=True)
class ElementFractions(Restorable):
    """The fractions of the elements of a phase."""

    elements: tuple[str, ...]
    fixed: tuple[float, ...]  # of each element; empty for a solution, whose second element has x
    # of a solution in a pseudo-binary: the elements that do not mix, with their fractions
    shared: tuple[tuple[str, float], ...] = ()

    @property
    def mixing_share(self) -> float:
        """The fraction of the atoms that x refers to."""
        return 1.0 - sum(fraction for _, fraction in self.shared)

    def __call__(self, x: Array) -> dict[str, Array]:
        """Return the fraction of each element at the places x of the composition axis."""
        fractions = [np.full_like(x, fraction) for fraction in self.fixed]
        fractions = fractions or [self.mixing_share * (1 - x), self.mixing_share * x]
        shared = {name: np.full_like(x, fraction) for name, fraction in self.shared}
        return dict(zip(self.elements, fractions, strict=True)) | shared


@dataclass(frozen=True)
class AnalyticPart(Restorable):
    """The part of a free energy that is not fitted, in eV per atom."""

    composition: ElementFractions
    masses_Da: Mapping[str, float]
    offset_eV: float
    middle_K: float  # at which the term of a harmonic crystal vanishes
    mixes: bool  # it has the entropy of ideal mixing
    residual_entropy_k: float
    mixes_on_sublattice: bool = False  # the shared elements of a pseudo-binary keep their sites
    antisites: TwoSublattices | None = None  # of an ordered phase with a range; replaces the mixing

    def compute_mixing_eV(self, states: Array) -> Array:
        """Return kT Σ c ln c for a melt or the mixed sites of a solution, and 0 for others."""
        kT_eV = BOLTZMANN_EV_K * states[..., TEMPERATURE]
        x = np.clip(states[..., FRACTION], 0, 1)
        fractions = [*self.composition(x).values()]
        if self.mixes_on_sublattice:
            kT_eV = kT_eV * self.composition.mixing_share
            fractions = [1 - x, x]
        return np.asarray(kT_eV * (sum(xlogy(c, c) for c in fractions) if self.mixes else 0))

    def compute_configurational_eV(self, states: Array) -> Array:
        """Return the part that belongs to the positions: ideal mixing, and a harmonic crystal."""
        kelvins = states[..., TEMPERATURE]
        harmonic_eV = -1.5 * BOLTZMANN_EV_K * kelvins * np.log(kelvins / self.middle_K)
        mixing_eV = self.antisites(states) if self.antisites else self.compute_mixing_eV(states)
        return np.asarray(self.offset_eV + harmonic_eV + mixing_eV)

    def compute_momenta_eV(self, states: Array) -> Array:
        """Return the part that belongs to the momenta."""
        kT_eV = BOLTZMANN_EV_K * states[..., TEMPERATURE]
        fractions = self.composition(states[..., FRACTION]).items()
        return np.asarray(
            sum(c * compute_momentum_term_eV(self.masses_Da[name], kT_eV) for name, c in fractions)
        )

    def __call__(self, states: Array) -> Array:
        residual_eV = BOLTZMANN_EV_K * states[..., TEMPERATURE] * self.residual_entropy_k
        configurational_eV = self.compute_configurational_eV(states)
        return np.asarray(configurational_eV + self.compute_momenta_eV(states) - residual_eV)


@dataclass(frozen=True, eq=False)
class FreeEnergy(Restorable):
    """g = `analytic` + `terms`. Member k has g + `shifts`[k]."""

    name: str
    domain: Domain
    analytic: AnalyticPart
    own_terms: tuple[Term, ...]  # without corrections; the first one is the fit to the runs
    shifts: Surface | None  # None without a committee
    # the term of the third cumulant; only stored diagrams that lack `distances` are judged by it
    third: Surface | None
    sampled: SampledRange
    held_states: Array  # (m, 3) at which it was sampled
    fractions: tuple[float, float]  # least and largest x
    n_atoms: int
    is_melt: bool
    is_metastable: bool  # a random alloy that is also there with its order in equilibrium
    is_alloy: bool  # of one composition
    alloy_lattice: tuple[str, ...]  # the same for one crystalline alloy with and without order
    reasons: tuple[Reason, ...]  # against it at all states
    local_reasons: tuple[JudgedState, ...]  # against it near some states
    how_to_keep: str  # advice for a phase that changes too soon
    corrections: tuple[Correction, ...] = ()
    solutes: tuple[Solute, ...] = ()  # of a line in a T–x diagram
    volumes_A3: Array | None = None  # (m, 2) per atom at the `held_states`, and their errors
    # the names of the disordered solutions that it has taken in, each with the x of its element
    aliases: tuple[tuple[str, float], ...] = ()
    distances: MemberDistances | None = None
    lattice: str = ""  # the same for all parts of one solution; "" for other phases
    # the states at which it was unstable, each with its change; None in earlier formats
    failures: tuple[JudgedState, ...] | None = None
    defects: tuple[Defect, ...] = ()  # of a crystal in a T–x diagram; its runs lack them

    @property
    def has_members(self) -> bool:
        """False without a committee, and as long as no link has measured its members."""
        is_measured = self.distances is None or len(self.distances.states) > 0
        return self.shifts is not None and is_measured

    @property
    def is_solution(self) -> bool:
        """True for a phase with a range of compositions."""
        return not self.analytic.composition.fixed

    @property
    def stoichiometry(self) -> float | None:
        """x of the perfect crystal of an ordered phase with a range; None for other phases."""
        return self.analytic.antisites.stoichiometry if self.analytic.antisites else None

    @property
    def nodes(self) -> Array:
        """The x that a grid needs: both ends, and those that resolve a kink at stoichiometry."""
        if self.stoichiometry is None:
            return np.array(self.fractions)
        near = self.stoichiometry + np.r_[-_BESIDE_KINK, 0, _BESIDE_KINK]
        return np.unique(np.r_[self.fractions, np.clip(near, *self.fractions)])

    def find_smoothness(self, state: Array) -> float:
        """Return the factor on the step of a derivative along x; below 1 near a kink."""
        if self.analytic.antisites is None:
            return 1.0
        return float(np.clip(10 * self.analytic.antisites.compute_concentration(state), 1e-3, 1))

    @property
    def fit(self) -> Surface:
        """The fit to the runs."""
        return self.own_terms[0].surface

    @cached_property
    def terms(self) -> list[Term]:
        """Its own terms and those of its corrections."""
        added = (term for x in self.corrections for term in x.terms.get(self.name, ()))
        return [*self.own_terms, *added]

    def __call__(self, states: Array) -> Array:
        surfaces = (term.surface for term in self.terms if term.surface.coefficients.any())
        return self.analytic(states) + sum(surface(states) for surface in surfaces)

    def correct(self, correction: Correction) -> FreeEnergy:
        """Return this free energy with one more correction."""
        shifts = correction.correct_members(self.name, self.shifts)
        corrected = replace(self, corrections=(*self.corrections, correction), shifts=shifts)
        return replace(corrected, third=None, distances=None) if shifts is None else corrected

    def is_known(self, states: Array) -> Any:
        """Return True for each state at or near those at which the phase has held."""
        return self.sampled.classify(states) > OUTSIDE

    def has_held(self, states: Array) -> Any:
        """Return True for each state between those at which the phase has held."""
        return self.sampled.classify(states) == HELD

    def shares_lattice(self, other: FreeEnergy) -> bool:
        """Return whether both phases are parts of one solution."""
        return bool(self.lattice) and self.lattice == other.lattice

    def describe(self, state: Any) -> str:
        """Return a state of this phase in words."""
        return self.domain.describe(state, self.is_solution)

    def find_middle_state(self) -> Array:
        """Return the held state that is nearest to the middle of the ranges."""
        ranges = np.vstack([self.domain.ranges, self.fractions])
        middle = np.asarray(ranges.mean(axis=1))
        if self.has_held(middle):
            return middle
        distances = np.abs((self.held_states - middle) / (np.ptp(ranges, axis=1) + 1e-9))
        return np.asarray(self.held_states[distances.sum(axis=1).argmin()])

    def judge(self, state: Array) -> list[Reason]:
        """Return the reasons against the uncorrected free energy at one state (3,)."""
        reasons = [*self.reasons]
        standing = self.sampled.classify(state)
        if standing != HELD:
            fact = (
                f"{self.name} was not sampled as (meta)stable at {self.describe(state)}, where its "
                "free energy is extrapolated"
            )
            low_K, high_K = self.domain.temperatures_K
            advice = self.how_to_keep if self.domain.contains(state) else "widen pressure_GPa"
            if not low_K - 1e-6 < state[TEMPERATURE] < high_K + 1e-6:
                advice = "widen temperatures_K"
            level = "doubtful" if standing == NEAR else "invalid"
            reasons.append(Reason(Kind.EXTRAPOLATED, fact, advice, level))
        reach_GPa = np.ptp(self.domain.pressures_GPa) / 3 + 1e-9
        for place, local_reasons, (in_T, in_x) in self.local_reasons:
            gaps = np.r_[np.log(place[0] / state[0]), np.subtract(place, state)[1:]]
            if (np.abs(gaps) < [in_T, reach_GPa, in_x]).all():
                reasons += local_reasons
        return [reason.locate(self.name, state) for reason in reasons]
