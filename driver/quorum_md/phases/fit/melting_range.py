"""Solidus, liquidus and partition coefficients of one alloy, with both errors.

At either end of the range one phase has the composition of the alloy. The other one has that at
which all chemical potentials are the same in both.
"""

from __future__ import annotations

from dataclasses import replace
from functools import cached_property
from typing import NamedTuple

import numpy as np
from scipy.optimize import minimize
from scipy.special import softmax

from ...averages.origin import Origin
from ...averages.result import PlainResult, from_members
from ...base.arrays import Array
from ...base.reasons import Kind, Reason, verdict_of
from ...diagram import MeltingRange, Transition
from ...diagram.combination import LinearCombination
from ...diagram.surface import TEMPERATURE, Stencil, Surface
from ...units import thermal_energy_eV
from ..blocks.store import outside_of
from .composition import Expansion
from .free_energy import MISFIT_DOUBTFUL

_NEAR_FRACTION, _NEAR_KELVIN = 0.07, 0.04  # of a run that tells of a point; the second is relative
_STRIDE, _WALL = 0.15, 300.0  # of the search beyond the fractions of all runs; stiffness in kT
_OTHER_PHASE = "a further phase may take part, as in a eutectic"
# relative errors of a temperature and of a coefficient, beyond which first order does not hold
_VAGUE_KELVIN, _VAGUE_PARTITION = 0.03, 0.35
_FARTHEST = 1.6  # factor on T₀
_MOST_STEPS, _SETTLED_K = 25, 1e-3  # of the search for a temperature


class End(NamedTuple):
    """The solidus or the liquidus."""

    new: Expansion  # the phase of which there is only a trace
    old: Expansion
    fractions: Array  # of the new phase
    temperature: PlainResult
    partition: PlainResult
    balance: LinearCombination  # response of the temperature to G at the alloy's composition
    own_errors: Array  # of the temperature and the partition coefficients, by the expansions
    is_measured: bool  # both phases were run near it
    is_vague: bool


class Partition:
    """A crystal and the melt of its composition, whose free energies are equal at `crossing`."""

    def __init__(
        self, crystal: Expansion, melt: Expansion, crossing: Transition, origin: Origin
    ) -> None:
        self.crystal = crystal
        self.melt = melt
        self.crossing = crossing
        self._origin = origin

    @cached_property
    def ends(self) -> list[End]:
        """The solidus and the liquidus, as far as they are found."""
        if not (self.crystal.blocks and self.melt.blocks):
            return []
        pairs = (self.melt, self.crystal), (self.crystal, self.melt)
        return [self._end(*pair, *found) for pair in pairs if (found := self._solved(*pair))]

    @property
    def melting_range(self) -> MeltingRange | None:
        """The result, if an end is found."""
        if not self.ends:
            return None
        (solidus, at_solidus), (liquidus, at_liquidus) = map(
            self._results, (self.melt, self.crystal)
        )
        names = self.crystal.phase.name, self.melt.phase.name
        return MeltingRange(names, self.melt.elements, solidus, liquidus, at_solidus, at_liquidus)

    def _results(self, new: Expansion) -> tuple[PlainResult, PlainResult]:
        """Temperature and coefficients of the end at which a phase is new; NaN if there is none."""
        if end := next((other for other in self.ends if other.new is new), None):
            return end.temperature, end.partition
        text = f"no composition of {new.phase.name} is in equilibrium with the alloy"
        nothing = np.full(1 + len(new.elements), np.nan)
        members = np.full((len(self.crossing.members), len(nothing)), np.nan)
        doubts = [Reason(Kind.NO_TRANSITION, text, _OTHER_PHASE, "invalid")]
        return self._as_results(new, (nothing, nothing, members, nothing), doubts)

    def _as_results(
        self, new: Expansion, numbers: tuple[Array, Array, Array, Array], doubts: list[Reason]
    ) -> tuple[PlainResult, PlainResult]:
        """The two results from values, errors, members and noise (…, 1 + elements)."""
        name = f"{'liquidus' if new is self.crystal else 'solidus'} of {self.crystal.phase.name}"
        of_others = (Kind.MISSING_PHASE, Kind.UNFINISHED_RUN)
        shared = (reason for reason in self.crossing.reason_details if reason.kind in of_others)
        doubts = [*doubts, *shared]

        def result(which: int | slice, name: str, unit: str) -> PlainResult:
            origin = replace(self._origin, name=name, unit=unit, parts=() if unit else new.elements)
            own = (values[..., which][()] for values in numbers)
            verdict = verdict_of(doubts)
            return from_members(*own, verdict=verdict, reason_details=doubts, origin=origin)

        return result(0, name, "K"), result(slice(1, None), f"partition at the {name}", "")

    def _between(
        self, new: Expansion, old: Expansion, kelvin: float, n: int = 1
    ) -> LinearCombination:
        states = np.tile([kelvin, self.crossing.pressure_GPa, 0.0], (n, 1))
        return LinearCombination.between(old.phase, new.phase, states)

    def _gaps_eV(self, new: Expansion, old: Expansion, kelvin: float, logs: Array) -> Array:
        """The chemical potentials of the new phase minus those of the old one, without G."""
        return new.potentials_eV(kelvin, softmax(logs)) - old.potentials_eV(kelvin, old.fractions)

    def _solved(self, new: Expansion, old: Expansion) -> tuple[float, Array] | None:
        """The temperature at which the best composition of the new phase gains nothing, and the
        logarithms of its fractions."""
        kelvin, logs = self.crossing.temperature_K, np.log(old.fractions)
        limits_K = kelvin / _FARTHEST, kelvin * _FARTHEST
        # far from all runs the polynomial may have false minima
        trusted = new.points[:, 1:].min(axis=0) - _STRIDE, new.points[:, 1:].max(axis=0) + _STRIDE

        def cost(logs: Array, kelvin: float) -> tuple[float, Array]:
            gaps = self._gaps_eV(new, old, kelvin, logs) / thermal_energy_eV(kelvin)
            fractions = softmax(logs)
            excess = fractions - np.clip(fractions, *trusted)
            slopes = gaps + 2 * _WALL * excess
            gradient = fractions * (slopes - fractions @ slopes)
            return fractions @ gaps + _WALL * excess @ excess, gradient

        bounds = [(-15, 5)] * len(logs)
        for _ in range(_MOST_STEPS):
            logs = minimize(cost, logs, (kelvin,), jac=True, bounds=bounds, tol=1e-12).x
            here_eV, there_eV = (
                softmax(logs) @ self._gaps_eV(new, old, kelvin + k, logs) for k in (0, 1)
            )
            gap = self._between(new, old, kelvin)
            step_K = -(here_eV + gap.value[0]) / (there_eV - here_eV + gap.slope(TEMPERATURE)[0])
            if abs(step_K) < _SETTLED_K:
                return kelvin, logs
            kelvin = float(np.clip(kelvin + step_K, *limits_K))
        return None

    def responses(self, new: Expansion, old: Expansion, kelvin: float, logs: Array) -> Array:
        """(1 + elements, elements) changes of the temperature and of the logarithms of the
        fractions, for a unit change of each difference of the chemical potentials."""
        here, slope = np.r_[kelvin, logs], self._between(new, old, kelvin).slope(TEMPERATURE)[0]
        columns = []
        for step in np.diag(np.r_[1.0, np.full(len(logs), 1e-3)]):
            above, below = (
                self._gaps_eV(new, old, point[0], point[1:]) for point in (here + step, here - step)
            )
            columns.append((above - below) / (2 * step.sum()) + slope * step[0])
        jacobian = np.vstack([np.transpose(columns), np.r_[0.0, softmax(logs)]])
        return np.asarray(-np.linalg.inv(jacobian)[:, :-1])

    def _end(self, new: Expansion, old: Expansion, kelvin: float, logs: Array) -> End:
        fractions, sign = softmax(logs), 1 if new is self.crystal else -1
        values = np.r_[kelvin, (fractions / old.fractions) ** sign]
        responses = np.r_[1.0, sign * values[1:]][:, None] * self.responses(new, old, kelvin, logs)
        balance = self._between(new, old, kelvin, len(values)).times(responses.sum(axis=1))
        parts = [(new, fractions, responses), (old, old.fractions, -responses)]
        (shifts, noise), own_variance = balance.sum_members(), 0 * values
        for phase, own, weights in parts:
            stencil = phase.stencil(kelvin, own)
            own_variance = own_variance + _variance(phase.fit, stencil, weights)
            if phase.shifts is not None:
                shifts = shifts + (weights @ stencil.apply(phase.shifts)).T
                noise = np.sqrt(noise**2 + _variance(phase.shifts, stencil, weights))
        errors, members = np.sqrt(balance.sampling_error**2 + own_variance), values + shifts
        of_kelvin = self._between(new, old, kelvin).times(responses[0].sum())
        far = [reason for phase, own, _ in parts for reason in _doubts_if_far(phase, kelvin, own)]
        doubts = [
            *of_kelvin.judge("K"),
            # the chemical potentials of a member are reweighted, whatever its own runs give
            *(of_kelvin.judge_members(counts_links=False) if of_kelvin.has_links else ()),
            *far,
            *_doubts(new),
            *_doubts(old),
            *_if_split(old, kelvin),
        ]
        own_errors = np.sqrt(own_variance)
        limits = np.r_[_VAGUE_KELVIN, np.full(len(logs), _VAGUE_PARTITION)]
        if is_vague := bool((own_errors > limits * values).any()):
            text = "the chemical potentials fix this end too vaguely for its errors to be valid"
            doubts.append(Reason(Kind.NONLINEAR_FORMULA, text, _OTHER_PHASE))
        results = self._as_results(new, (values, errors, members, noise), doubts)
        return End(new, old, fractions, *results, of_kelvin, own_errors, not far, is_vague)


def _variance(surface: Surface, stencil: Stencil, weights: Array) -> Array:
    """(m,) of weighted sums (m, elements) of chemical potentials."""
    return np.asarray(((weights @ stencil.apply(surface.basis) @ surface.root) ** 2).sum(axis=1))


def _doubts_if_far(phase: Expansion, kelvin: float, fractions: Array) -> list[Reason]:
    spans = np.r_[_NEAR_KELVIN * kelvin, np.full(len(fractions), _NEAR_FRACTION)]
    distance = np.abs((phase.points - np.r_[kelvin, fractions]) / spans).max(axis=1).min()
    if distance < 1:
        return []
    formula = "".join(f"{name}{x:.2f}" for name, x in zip(phase.elements, fractions, strict=True))
    text = f"{phase.phase.name} has no run near {formula} and {kelvin:.0f} K"
    text += f", as {phase.failed[-1]['change']}" if phase.failed else ""
    return [Reason(Kind.EXTRAPOLATED, text, level="invalid" if distance > 2 else "doubtful")]


def _doubts(phase: Expansion) -> list[Reason]:
    name = phase.phase.name
    doubts = [*outside_of(phase.blocks).reasons(name, "at other compositions")]
    if phase.widening**2 > MISFIT_DOUBTFUL:
        distance = f"{phase.widening:.1f} standard errors"
        text = f"the chemical potentials of {name} lie {distance} from a smooth g"
        doubts.append(Reason(Kind.UNEVEN_STATES, f"{text}: it may order or separate"))
    if any(block["change"].kind == Kind.ORDERS for block in phase.failed):
        text = f"{name} has ordered or separated in a run at another composition"
        doubts.append(Reason(Kind.ORDERS, text, _OTHER_PHASE))
    return doubts


def _if_split(phase: Expansion, kelvin: float) -> list[Reason]:
    text = f"at {kelvin:.0f} K, {phase.phase.name} would separate into two compositions"
    return [] if phase.is_stable(kelvin) else [Reason(Kind.ORDERS, text)]
