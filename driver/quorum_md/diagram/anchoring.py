"""A T–x diagram whose free energies of fusion are the measured ones.

With Δg = g_melt − g_crystal at the composition of a substance, the measured Δg is L (1 − T/T_m).
For a component the melt gets the difference, in proportion to that component's fraction. So its
excess and all equilibria of crystals stay as computed. For a compound the crystal gets it. Each
invariant point that is a target adds one Redlich–Kister term to the melt.

All steps are linear in the computed terms, so errors that cancel do so exactly.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any

import numpy as np
from scipy.linalg import block_diag

from ..averages.origin import Origin
from ..base.arrays import Array
from ..base.reasons import Kind, Reason
from ..errors import QuorumError
from ..migrations.pickles import Restorable
from .bases import Function, Joined
from .boundaries.binary import Binary
from .boundaries.continuation import (
    EXTRAPOLATION,
    compute_thermal_bend_eV,
    continue_phase,
    find_limits,
)
from .combination import LinearCombination
from .correction import MEASURED, Correction, Term
from .domain import Domain
from .free_energy import FreeEnergy
from .measurements import MELTING, REACTIONS, Measurement, has_fraction
from .reference import ReferenceCorrection
from .results import Transition
from .surface import FRACTION, TEMPERATURE, Stencil, Surface, make_states

# Heat capacities per atom that are left out, as standard errors in k:
_OF_FUSION_K = 0.3
_OF_MIXING_K = 0.5  # at x = 1/2, beyond the sampled temperatures
_ROOM = 0.9, 1.08  # least range of temperatures, over the measured ones
_MOST_ITERATIONS = 12
_MOST_STEP_EV = 0.15  # of a Redlich–Kister coefficient
MET_K = 0.5  # a target within this distance is met
ANCHORED = Reason(
    Kind.ANCHORED,
    "the melting is adjusted to measured values, but no error covers how far the computed mixing "
    "and formation energies are from nature",
    "compare with measured points that were no targets",
)
Phases = dict[str, FreeEnergy]


@dataclass(frozen=True, eq=False)
class Anchoring(Correction):
    """Marks a diagram as anchored. `anchor_phases` derives its terms from the measurements."""

    def judge(
        self, reasons: list[Reason], stencils: Mapping[str, Stencil], errors: Array, unit: str
    ) -> list[Reason]:
        return [ANCHORED, *reasons]

    def describe(self) -> str:
        return "to measured values"


ANCHORING = Anchoring(MEASURED, {})


def get_characteristic_place(point: Transition, melts: Sequence[str]) -> int:
    """Return the place of the phase whose x names a point: its one melt, or else the middle one."""
    places = [k for k, name in enumerate(point.phases) if name in melts]
    return places[0] if len(places) == 1 else len(point.phases) // 2


def list_matches(
    measured: Measurement, points: Sequence[Transition], melts: Sequence[str]
) -> list[Transition]:
    """Return the computed points that a measurement may refer to."""
    if measured.reaction == MELTING:
        near = [
            x
            for x in points
            if is_melting(x, melts)
            and abs(_get_nominal_fraction(x) - measured.fraction) < 0.02
            and (x.phases[0] == measured.phase if measured.phase else x.is_stable)
        ]
        return sorted(near, key=lambda x: abs(_get_nominal_fraction(x) - measured.fraction))[:1]
    alike = [x for x in points if x.reaction == measured.reaction]
    if math.isnan(measured.fraction) or not alike:
        return alike
    fractions = np.array([x.fractions[get_characteristic_place(x, melts)] for x in alike])
    return [alike[np.abs(fractions - measured.fraction).argmin()]]


def _get_nominal_fraction(point: Transition) -> float:
    """Return x of a melting point; for a compound with a range, that of its formula."""
    ideal = (x.stoichiometry for x, _ in point.balance.parts if x.stoichiometry is not None)
    x = float(point.state[FRACTION])
    return float(next(ideal, x)) if 0 < x < 1 else x


def is_melting(point: Transition, melts: Sequence[str]) -> bool:
    """Return whether a crystal melts without a change of composition at this temperature."""
    return point.unit == "K" and [x in melts for x in point.phases] == [False, True]


def anchor_phases(
    computed: Sequence[FreeEnergy], points: Sequence[Transition], measured: Sequence[Measurement]
) -> list[FreeEnergy]:
    """Return anchored free energies, whose domain has other temperatures; raises `QuorumError`.

    `points` are the transitions of the `computed` ones.
    """
    melts = [x.name for x in computed if x.is_melt]
    if not melts:
        raise QuorumError("[measured]: the melt has no free energy; finish the run first")
    (melt,) = melts
    targets = [x for x in measured if x.is_target]
    meltings = [_with_crystal(x, computed, points) for x in targets if x.reaction == MELTING]
    domain = _choose_domain(computed[0].domain, points, melts, measured)
    crystals = {x.phase for x in meltings}
    continued = {x.name: _continue_along_T(x, domain, x.name in crystals) for x in computed}
    molten = continued[melt]
    for x in (x for x in meltings if x.fraction in (0, 1)):
        weights = -(1 - x.fraction), 1 - 2 * x.fraction
        molten = _add_fusion_gap(molten, continued[melt], continued[x.phase], x, weights)

    def attach_compounds(own: FreeEnergy) -> Phases:
        phases = continued | {melt: own}
        for x in (x for x in meltings if 0 < x.fraction < 1):
            phases[x.phase] = _add_fusion_gap(phases[x.phase], own, phases[x.phase], x, (1.0, 0.0))
        return phases

    if invariants := [x for x in targets if x.reaction != MELTING]:
        molten = _fit_excess(molten, attach_compounds, invariants)
    return [*attach_compounds(molten).values()]


def _with_crystal(
    measured: Measurement, phases: Sequence[FreeEnergy], points: Sequence[Transition]
) -> Measurement:
    """Return a melting point with the name of its crystal."""
    is_component = measured.fraction in (0, 1)
    names = [
        x.name
        for x in phases
        if not x.is_melt and has_fraction(x, measured.fraction) and measured.phase in ("", x.name)
        if is_component or not x.is_solution or x.stoichiometry is not None
    ]
    melts = [x.name for x in phases if x.is_melt]
    melting = [x.phases[0] for x in list_matches(measured, points, melts) if x.phases[0] in names]
    if not names:
        raise QuorumError(
            f"[measured]: {measured.name}: no ordered crystal of this composition has a free "
            "energy; add one, or give this entry target = false"
        )
    if len(melting or names) > 1:
        raise QuorumError(
            f"[measured]: {measured.name}: may melt from {' or '.join(names)}; name one as phase"
        )
    return measured._replace(phase=(melting or names)[0])


def _choose_domain(
    domain: Domain,
    points: Sequence[Transition],
    melts: Sequence[str],
    measured: Sequence[Measurement],
) -> Domain:
    """Return a domain whose temperatures have moved as the melting points do."""
    ratios = {point: 1.0 for point in points if is_melting(point, melts)}
    for x in (x for x in measured if x.is_target):
        ratios |= {point: x.temperature_K / point.mean for point in list_matches(x, points, melts)}
    kelvins = [x.temperature_K for x in measured]
    low_K, high_K = domain.temperatures_K
    low_K = min(low_K * min(ratios.values(), default=1), _ROOM[0] * min(kelvins))
    high_K = max(high_K * max(ratios.values(), default=1), _ROOM[1] * max(kelvins))
    return replace(domain, temperatures_K=(float(f"{low_K:.2g}"), float(f"{high_K:.3g}")))


def _continue_along_T(phase: FreeEnergy, domain: Domain, is_target: bool) -> FreeEnergy:
    """Return a corrected phase for all temperatures of a domain, at its sampled compositions."""
    continued = continue_phase(phase, phase.fractions)
    terms = [*continued.terms]
    if phase.is_solution and phase.stoichiometry is None:
        surface = Surface(
            _MixingBend(find_limits(phase)[0]), np.zeros(1), np.array([[_OF_MIXING_K]])
        )
        terms.append(Term(EXTRAPOLATION, f"heat capacity of mixing in {phase.name}", surface))
    references = (x for x in phase.corrections if isinstance(x, ReferenceCorrection))
    doubts = [
        reason
        for x in references
        for cell in x.cells
        for reason in x.adapt_advice(cell.reasons)
        if cell.phase == phase.name
    ]
    return replace(
        phase,
        domain=domain,
        own_terms=tuple(terms),
        shifts=continued.shifts,
        third=None,
        sampled=replace(phase.sampled, limits_K=extend_limits_K(phase, domain, is_target)),
        reasons=(*phase.reasons, *doubts),
        corrections=(ANCHORING,),
        solutes=(),
    )


def extend_limits_K(phase: FreeEnergy, domain: Domain, is_target: bool) -> Array:
    """Return the temperatures of a domain as the limits of each sampled column.

    Equilibria among crystals do not move, so a crystal still ends where it ordered or disordered.
    """
    sampled = phase.sampled
    limits_K: Array = 0 * sampled.limits_K + np.tile(domain.temperatures_K, 2)
    if sampled.disorder_K is not None and not is_target:
        has_disordered = np.isfinite(sampled.disorder_K)
        limits_K[has_disordered, 1::2] = sampled.limits_K[has_disordered, 1::2]
    if phase.is_solution and not phase.is_melt:
        is_mixed = (sampled.places > 0) & (sampled.places < 1)
        has_cold_end = is_mixed & (sampled.limits_K[:, 2] < sampled.limits_K[:, 0])
        limits_K[has_cold_end, ::2] = sampled.limits_K[has_cold_end, ::2]
    return limits_K


@dataclass(frozen=True)
class AtFraction(Restorable):
    """A basis at one composition, times a + b x."""

    basis: Function
    fraction: float
    weights: tuple[float, float]

    def __call__(self, states: Array) -> Array:
        flat = states.reshape(-1, 3)
        kelvins, places = np.unique(flat[:, TEMPERATURE], return_inverse=True)
        values = self.basis(make_states(kelvins, flat[0, 1], self.fraction))
        factors = self.weights[0] + self.weights[1] * flat[:, FRACTION, None]
        return np.reshape(factors * values[places], (*states.shape[:-1], -1))


@dataclass(frozen=True)
class _MixingBend(Restorable):
    """The free energy in eV that a heat capacity of 4x(1 − x) k adds beyond two temperatures."""

    limits_K: tuple[float, float]

    def __call__(self, states: Array) -> Array:
        bends_eV = compute_thermal_bend_eV(states[..., TEMPERATURE], self.limits_K)
        return 4 * _RedlichKister(1)(states) * bends_eV[..., None]


@dataclass(frozen=True)
class _RedlichKister(Restorable):
    """The functions x (1 − x) (1 − 2x)^k."""

    n_terms: int

    def __call__(self, states: Array) -> Array:
        x = states[..., FRACTION, None]
        return np.asarray(x * (1 - x) * (1 - 2 * x) ** np.arange(self.n_terms))


@dataclass(frozen=True)
class _FusionGap(Restorable):
    """The analytic free energy of fusion minus the measured one, and the bend of the latter."""

    of_melt: Function
    of_crystal: Function
    measured: Measurement

    def __call__(self, states: Array) -> Array:
        kelvins = states[..., TEMPERATURE]
        melting_K = self.measured.temperature_K
        fusion_eV = self.measured.latent_eV * (1 - kelvins / melting_K)
        gap_eV = self.of_melt(states) - self.of_crystal(states) - fusion_eV
        return np.stack([gap_eV, compute_thermal_bend_eV(kelvins, (melting_K, melting_K))], -1)


def _add_terms(phase: FreeEnergy, terms: Sequence[Term], shifts: Surface | None) -> FreeEnergy:
    """Return a phase with further terms, and with further shifts of its members."""
    if phase.shifts is not None and shifts is not None:
        joined = Surface(
            Joined(phase.shifts.basis, shifts.basis),
            np.vstack([phase.shifts.coefficients, shifts.coefficients]),
            block_diag(phase.shifts.root, shifts.root),
        )
        phase = replace(phase, shifts=joined)
    return replace(phase, own_terms=(*phase.own_terms, *terms))


def _add_fusion_gap(
    phase: FreeEnergy,
    melt: FreeEnergy,
    crystal: FreeEnergy,
    measured: Measurement,
    weights: tuple[float, float],
) -> FreeEnergy:
    """Add a + b x times the computed free energy of fusion minus the measured one."""

    def pin(surface: Surface, sign: int) -> Surface:
        signed = sign * weights[0], sign * weights[1]
        return replace(surface, basis=AtFraction(surface.basis, measured.fraction, signed))

    for other, sign in (melt, 1), (crystal, -1):
        terms = [x._replace(surface=pin(x.surface, sign)) for x in other.terms]
        phase = _add_terms(phase, terms, other.shifts and pin(other.shifts, sign))
    gap = _FusionGap(melt.analytic, crystal.analytic, measured)
    rest = Surface(gap, np.array([1.0, 0.0]), np.array([[0.0], [_OF_FUSION_K]]))
    return _add_terms(phase, [Term(MEASURED, f"fusion of {measured.name}", pin(rest, 1))], None)


def _fit_excess(
    melt: FreeEnergy, complete: Callable[[FreeEnergy], Phases], targets: Sequence[Measurement]
) -> FreeEnergy:
    """Return the melt whose invariant points have their measured temperatures, by Newton's method.

    `complete` gives all phases that go with a melt.
    """
    n_terms = len(targets)
    basis = _RedlichKister(n_terms)
    coefficients_eV = np.zeros(n_terms)
    source = f"excess of {melt.name}"
    for _ in range(_MOST_ITERATIONS):
        # by this root, the errors of a point from this source are its derivatives
        probe = Term(MEASURED, source, Surface(basis, coefficients_eV, np.eye(n_terms)))
        phases = [*complete(_add_terms(melt, [probe], None)).values()]
        points = Binary(melt.domain, phases, Origin(), is_rough=True).find_invariant_points()
        own = [_find_target(x, points, melt.name) for x in targets]
        responses = [point.balance for point in own]
        gains = -np.linalg.pinv(np.vstack([x.error_rows[source] for x in responses]))
        misses_K = [point.mean - x.temperature_K for point, x in zip(own, targets, strict=True)]
        step_eV = gains @ misses_K
        coefficients_eV = coefficients_eV + step_eV / max(np.abs(step_eV).max() / _MOST_STEP_EV, 1)
        if np.abs(misses_K).max() < MET_K:
            names = {x.source: x.name for y in phases for x in y.terms if x.source != source}
            fitted = Surface(basis, coefficients_eV, np.zeros((n_terms, 1)))
            melt = _add_terms(melt, [probe._replace(surface=fitted)], None)
            return _condition_errors(melt, responses, gains, names)
    raise QuorumError(
        f"[measured]: {', '.join(x.name for x in targets)}: no change of the melt's mixing gives "
        "this; check the temperature, or give target = false"
    )


def _condition_errors(
    melt: FreeEnergy, responses: Sequence[LinearCombination], gains: Array, names: Mapping[str, str]
) -> FreeEnergy:
    """Let the fitted coefficients follow each source of error and each member, as a refit would."""
    basis = _RedlichKister(len(responses))
    terms = []
    for source, name in names.items():
        rows: list[Any] = [x.error_rows.get(source, np.zeros((1, 1))) for x in responses]
        if (root := gains @ np.vstack(np.broadcast_arrays(*rows))).any():
            terms.append(Term(name, source, Surface(basis, np.zeros(len(root)), root)))
    of_members = gains @ np.hstack([x.sum_members()[0] for x in responses]).T
    return _add_terms(melt, terms, Surface(basis, of_members, np.zeros((len(gains), 1))))


def _find_target(measured: Measurement, points: Sequence[Transition], melt: str) -> Transition:
    matches = list_matches(measured, [x for x in points if melt in x.phases], [melt])
    if len(matches) == 1:
        return matches[0]
    fact = f"the diagram has {len(matches)} such points; give its fraction"
    if not matches:
        others = {x.reaction for x in points if melt in x.phases} & {*REACTIONS}
        only = f" (it has: {', '.join(sorted(others))})" if others else ""
        fact = (
            f"the diagram has no such point with the melt{only}, or loses it on the way to "
            f"{measured.temperature_K:g} K, so nothing is anchored; check it, or give it "
            "target = false"
        )
    raise QuorumError(f"[measured]: {measured.name}: {fact}")
