"""Weighted sums of free energies, of one phase or of several, with both errors."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from functools import cached_property
from typing import Any

import numpy as np

from ..averages.distance import find_far_members, judge_distances
from ..averages.members import MOST_MEMBERS
from ..averages.origin import Origin
from ..averages.result import PlainResult, from_members
from ..averages.verdict import SECOND_TO_FIRST_DOUBTFUL, SECOND_TO_FIRST_INVALID
from ..base.arrays import Array
from ..base.reasons import Kind, Reason, verdict_of
from .correction import RUNS, Correction
from .distances import MemberLink, weigh_distances
from .free_energy import FreeEnergy
from .surface import FRACTION, TEMPERATURE, Stencil


class LinearCombination:
    """m sums per atom, such as the difference of two phases at m states.

    The *response* of a result is the combination that gives its change, to first order, when the
    free energies change. All errors of a diagram come from such responses.
    """

    def __init__(self, parts: Iterable[tuple[FreeEnergy, Stencil]]) -> None:
        merged: dict[str, tuple[FreeEnergy, Stencil]] = {}
        for phase, stencil in parts:
            known = merged.get(phase.name)
            merged[phase.name] = phase, known[1].plus(stencil) if known else stencil
        self.parts = [*merged.values()]

    @classmethod
    def at(cls, phase: FreeEnergy, states: Any) -> LinearCombination:
        """Return g of one phase at some states."""
        return cls([(phase, Stencil.at(states))])

    @classmethod
    def between(cls, first: FreeEnergy, second: FreeEnergy, states: Any) -> LinearCombination:
        """Return g of the second phase minus that of the first."""
        return cls([(first, Stencil.at(states).times(-1)), (second, Stencil.at(states))])

    def times(self, factors: Any) -> LinearCombination:
        return LinearCombination((phase, stencil.times(factors)) for phase, stencil in self.parts)

    def plus(self, other: LinearCombination) -> LinearCombination:
        return LinearCombination([*self.parts, *other.parts])

    def move(self, step: Array) -> LinearCombination:
        """Return the same sums at states that lie a step (3,) away."""
        return LinearCombination(
            (phase, stencil._replace(states=stencil.states + step)) for phase, stencil in self.parts
        )

    def substitute(self, phases: Sequence[FreeEnergy]) -> LinearCombination:
        """Return the same sums of other free energies that have the same names."""
        by_name = {phase.name: phase for phase in phases}
        return LinearCombination((by_name[phase.name], stencil) for phase, stencil in self.parts)

    def differentiate(self, axis: int, relative_step: float = 1e-4) -> LinearCombination:
        """Return the derivatives of the sums along an axis."""
        return LinearCombination(
            (phase, stencil.differentiate(axis, relative_step)) for phase, stencil in self.parts
        )

    def follow_tangent(self, axis: int, distances: Array) -> LinearCombination:
        """Return the sums as their tangents continue them over distances (m,) along an axis."""
        return self.plus(self.differentiate(axis).times(distances))

    def slope(self, axis: int) -> Array:
        """Return the values (m,) of the derivatives along an axis."""
        return self.differentiate(axis).value

    @property
    def stencils(self) -> dict[str, Stencil]:
        """The part of each phase, by its name."""
        return {phase.name: stencil for phase, stencil in self.parts}

    @property
    def value(self) -> Array:
        """(m,) for the driving potential."""
        return np.asarray(sum(stencil.apply(phase) for phase, stencil in self.parts))

    def sum_correction(self, correction: Correction) -> Array:
        """Return the part (m,) of the sums that a correction gives."""
        total = np.zeros(len(self.parts[0][1].weights))
        for phase, stencil in self.parts:
            for term in correction.terms.get(phase.name, ()):
                total += stencil.apply(term.surface)
        return total

    @cached_property
    def error_rows(self) -> dict[str, Array]:
        """The derivatives (m, q) of the sums by the standard normal numbers of each source."""
        rows: dict[str, Any] = {}
        for phase, stencil in self.parts:
            for _, source, surface in phase.terms:
                rows[source] = rows.get(source, 0.0) + stencil.apply(surface.basis) @ surface.root
        return rows

    @cached_property
    def variances(self) -> dict[str, Array]:
        """The independent parts (m,) of the squared sampling error, by the name of their term."""
        names: dict[str, str] = {}
        for term in (term for phase, _ in self.parts for term in phase.terms):
            names.setdefault(term.source, term.name)
        rows = self.error_rows
        variances: dict[str, Any] = {}
        for source, name in names.items():
            variances[name] = variances.get(name, 0.0) + (rows[source] ** 2).sum(axis=1)
        return variances

    def sum_variances(self, *names: str) -> Array:
        """Return the part (m,) of the squared sampling error that comes from these terms."""
        parts = (self.variances.get(name, 0.0) for name in names)
        return np.asarray(sum(parts, np.zeros_like(self.variances[RUNS])))

    @property
    def fixed_variance(self) -> Array:
        """(m,) the part of the squared sampling error that longer runs do not lower."""
        return self.sum_variances(*(name for name in self.variances if name != RUNS))

    @property
    def sampling_error(self) -> Array:
        """(m,) the standard error from all terms."""
        return np.sqrt(self.variances[RUNS] + self.fixed_variance)

    def sum_members(self, kind: str = "shifts") -> tuple[Array, Array]:
        """Return the "shifts" or the "third" terms (K, m) of the members, and their noise (m,)."""
        surfaces = [(getattr(phase, kind), stencil) for phase, stencil in self.parts]
        if surfaces[0][0] is None:
            n_sums = len(self.parts[0][1].weights)
            return np.empty((0, n_sums)), np.zeros(n_sums)
        values = sum(stencil.apply(surface) for surface, stencil in surfaces)
        noise = np.sqrt(sum(surface.variance(stencil) for surface, stencil in surfaces))
        return np.transpose(values), noise

    @property
    def spread(self) -> Array:
        """(m,) the standard deviation of the members; 0 without a committee."""
        shifts, noise = self.sum_members()
        return np.asarray(shifts.std(axis=0, ddof=1) if len(shifts) else noise)

    @property
    def has_members(self) -> bool:
        """True if the members of all its phases are known."""
        return all(phase.has_members for phase, _ in self.parts)

    @property
    def distances(self) -> Array | None:
        """(K,) the largest ε of each member at the states of the sums; None if it is not known."""
        return self._find_distances(counts_links=False)

    def _find_distances(self, counts_links: bool) -> Array | None:
        """Return the `distances`. If it `counts_links`, ε is 0 at the states that a link serves."""
        by_phase = []
        for phase, stencil in self.parts:
            if phase.distances and self.has_members:
                states = list_states(stencil)
                values = phase.distances.interpolate(states, phase.domain)
                are_linked = counts_links & phase.distances.mark_linked(states)
                by_phase.append(np.where(are_linked, 0.0, values).max(axis=0))
        return np.max(by_phase, axis=0) if by_phase else None

    @property
    def distance_limit(self) -> float:
        """The largest ε of a member that may be reweighted."""
        limits = (phase.distances.limit for phase, _ in self.parts if phase.distances)
        return max(limits, default=np.inf)

    @property
    def has_links(self) -> bool:
        """True if a member has run by itself in one of the phases."""
        return any(phase.distances and phase.distances.links for phase, _ in self.parts)

    def list_links(self, member: int) -> list[tuple[FreeEnergy, list[MemberLink]]]:
        """Return each phase with the links of a member near its states."""
        return [
            (phase, phase.distances.list_links(member, list_states(stencil)))
            for phase, stencil in self.parts
            if phase.distances
        ]

    def find_far_members(self, counts_links: bool = True) -> list[int]:
        """Return the members that are too far to reweight, and that no link serves."""
        limit = self.distance_limit
        if np.isinf(limit) or (distances := self.distances) is None:
            return []
        unlinked = self._find_distances(counts_links)
        assert unlinked is not None
        if len(distances) > MOST_MEMBERS and weigh_distances(unlinked, distances) <= limit:
            return []  # the largest of many is far by chance, and hardly moves their spread
        return find_far_members(unlinked, limit)

    def judge_members(self, counts_links: bool = True) -> list[Reason]:
        """Return the reasons against the model errors alone, by members that are too far.

        A result that has further reweighted terms must not count the links of such members.
        """
        own = [phase.distances for phase, _ in self.parts if phase.distances]
        if not own:
            return judge_cumulants(self.sum_members()[0], *self.sum_members("third"))
        if not (far := self.find_far_members(counts_links)):
            return []
        distances = self.distances
        assert distances is not None
        faults = {k: fault for k in far if counts_links and (fault := self._find_fault(k))}
        reasons = [
            Reason(
                Kind.FAR_MEMBERS,
                f"member {k} is too far from the sampled potential for reweighting (ε = "
                f"{distances[k]:.2f}), and its own run has failed {fault}",
                own[0].advice,
            )
            for k, fault in faults.items()
        ]
        is_unlinked = [k in far and k not in faults for k in range(len(distances))]
        return reasons + judge_distances(
            distances * is_unlinked, own[0].advice, limit=self.distance_limit
        )

    def _find_fault(self, member: int) -> str:
        """Return the first failure of a member in a phase in which it has no sound link, or ""."""
        for phase, links in self.list_links(member):
            if links and all(link.fault for link in links):
                return f"in {phase.name} at {links[0].temperature_K:.0f} K: {links[0].fault}"
        return ""

    def judge(self, unit: str) -> list[Reason]:
        """Return the reasons against any of the sums, which have this unit."""
        reasons: list[Reason] = []
        for phase, stencil in self.parts:
            reasons += keep_first_of_kind(
                reason for state in list_states(stencil) for reason in phase.judge(state)
            )
        reasons += self.judge_members()
        for correction in self.parts[0][0].corrections:
            reasons = correction.judge(reasons, self.stencils, self.sampling_error, unit)
        return reasons

    def make_result(
        self, origin: Origin, mean: Any = None, members: Any = None, is_judged: bool = True
    ) -> PlainResult:
        """Return the sums as a result.

        Args:
            origin: its name, unit and sources.
            mean: replaces the values of the sums, and gives the result its shape.
            members: (K, …) replace the members' values, which else are `mean` plus their shifts.
            is_judged: False leaves out the verdict, which takes time.
        """
        mean = self.value if mean is None else np.asarray(mean, dtype=float)
        shifts, noise = self.sum_members()
        if not self.has_members:
            members = np.empty((0, *mean.shape))
        elif members is None:
            members = mean + shifts.reshape(-1, *mean.shape)
        reasons = self.judge(origin.unit) if is_judged else []
        return from_members(
            mean[()],
            self.sampling_error.reshape(mean.shape)[()],
            members,
            noise.reshape(mean.shape),
            verdict=verdict_of(reasons),
            reason_details=reasons,
            origin=origin,
        )


def list_states(stencil: Stencil) -> Array:
    """Return the distinct states (n, 3) of a stencil; one stands for those of a derivative."""
    has_fractions = np.ptp(stencil.states[..., FRACTION]) > 1e-3
    states = stencil.states if has_fractions else stencil.states[:, :1]
    steps = np.abs(states - states[:, :1]) < [1e-3 * states[0, 0, TEMPERATURE], 0, 0]
    states = np.where(steps, states[:, :1], states)  # a derivative in T may reach beyond the range
    return np.unique(states.reshape(-1, 3).round(4), axis=0)


def keep_first_of_kind(reasons: Iterable[Reason]) -> list[Reason]:
    """Return the first reason of each kind and level."""
    first: dict[tuple[Kind, str], Reason] = {}
    for reason in reasons:
        first.setdefault((reason.kind, reason.level), reason)
    return [*first.values()]


def judge_cumulants(shifts: Array, thirds: Array, noise: Array) -> list[Reason]:
    """Return a reason against shifts (K, m) whose third cumulants, with noise (m,), are large.

    It serves where ε cannot: for the few atoms around a vacancy, and in diagrams stored without ε.
    """
    if not len(thirds):
        return []
    size = np.sqrt(np.maximum((thirds**2).mean(axis=0) - 3 * noise**2, 0.0))
    ratio = (size / np.maximum(shifts.std(axis=0, ddof=1), 1e-9)).max()
    if ratio < SECOND_TO_FIRST_DOUBTFUL:
        return []
    fact = (
        f"the third cumulant, which is left out, is {ratio:.2g} times the spread of the "
        "members: they differ too much for one run to tell of all"
    )
    level = "invalid" if ratio > SECOND_TO_FIRST_INVALID else "doubtful"
    return [Reason(Kind.HIGHER_ORDERS, fact, "fit them to more data", level)]
