"""The T–x diagram of two elements: its tie lines and its invariant points, with both errors."""

from __future__ import annotations

import copy
import itertools
from collections.abc import Sequence
from dataclasses import replace
from functools import cached_property, lru_cache
from typing import Any

import numpy as np

from ...averages.origin import Origin
from ...base.arrays import Array
from ...base.reasons import Kind, Reason, doubted
from ..domain import Domain
from ..free_energy import FreeEnergy
from ..results import MetastablePhase, TieLine, Transition
from ..surface import FRACTION, TEMPERATURE, make_states
from .compositions import judge_solubility, make_end_response
from .extrapolation import Extrapolation, Threat, measure_height
from .field_names import FieldNames
from .gap_size import widen_end, widen_top
from .grey_fields import MOST_ERROR
from .hull import Field, Hulls, make_hulls
from .ordering import find_tops
from .reactions import Reaction, find_reactions
from .thin_fields import judge_thin_fields
from .transitions import make_transition

_MOST_IMBALANCE = 0.01  # of the range: a change farther from its root is the end of a phase's range
_SAME = 1e-3  # of the range: the same point on two hulls
_BESIDE_REACTION = 0.04  # relative to T: twice the widest default goal of an invariant point
_UNDETERMINED = Reason(
    Kind.EXTRAPOLATED, "the extrapolation is too uncertain to place this point", level="invalid"
)
_REMOVED = Reason(
    Kind.EXTRAPOLATED,
    "the diagram lacks this point if its phases are extrapolated beyond their sampled states",
    "see the advice on the unknown field around it",
)
_extrapolate = lru_cache(1)(Extrapolation)


class Binary:
    """The diagram of some phases.

    If it `is_rough`, the values of the members are of first order, and tie lines have no verdict.
    """

    def __init__(
        self, domain: Domain, phases: Sequence[FreeEnergy], origin: Origin, is_rough: bool
    ) -> None:
        self.phases = phases
        self.origin = origin
        self.hulls = make_hulls(domain, *phases)
        self.field_names = FieldNames(self.hulls)
        self._is_rough = is_rough

    @cached_property
    def extrapolation(self) -> Extrapolation:
        """The phases beyond their sampled states."""
        return _extrapolate(self.hulls)

    @property
    def extrapolated(self) -> Hulls:
        """The hulls with extrapolated phases; `hulls` itself if these change nothing."""
        return self.extrapolation.hulls

    @property
    def span(self) -> tuple[float, float]:
        """The least and the largest x of any phase."""
        return self.extrapolation.span

    def mark_unknown(self, kelvins: Array, fractions: Array) -> Any:
        """Return True (temperatures, fractions) where the stable phases are not known."""
        return self.extrapolation.mark_unknown(kelvins, fractions)

    def is_determined(self, point: Transition) -> bool:
        """Return whether a point needs no extrapolation, and touches a field that is known."""
        kelvins = point.mean + _SAME * np.ptp(self.hulls.kelvins) * np.array([-1, 1])
        middle = np.mean(point.fractions, keepdims=True)
        return not (point.is_extrapolated or self.mark_unknown(kelvins, middle).all())

    @cached_property
    def _member_hulls(self) -> list[Hulls]:
        return self._make_member_hulls(self.hulls)

    def _make_member_hulls(self, hulls: Hulls) -> list[Hulls]:
        shifts = [phase.shifts for phase in hulls.phases if phase.shifts is not None]
        if not shifts or self._is_rough:
            return []
        tables = hulls.tabulate(shifts)
        return [hulls.shift([x[..., k] for x in tables]) for k in range(tables[0].shape[-1])]

    def make_rough(self) -> Binary:
        """Return the same diagram for planning, which is quick as it needs no hulls of members."""
        other = copy.copy(self)
        other._is_rough = True
        other._member_hulls = []
        return other

    def find_tie_lines(self, kelvin: float) -> list[TieLine]:
        """Return the tie lines at a temperature, with rising x."""
        return [
            self._make_tie_line(kelvin, left, right)
            for left, right in itertools.pairwise(self.hulls.find_fields(kelvin))
            if not self.hulls.is_open_between(kelvin, left, right)
        ]

    def _make_tie_line(self, kelvin: float, left: Field, right: Field) -> TieLine:
        phases = self.phases[left.phase], self.phases[right.phase]
        states = make_states(kelvin, self.hulls.pressure_GPa, [left.high, right.low])
        members = np.array([_find_nearest_ends(x, kelvin, left, right) for x in self._member_hulls])
        has_all_members = len(members) and np.isfinite(members).all()
        responses = tuple(make_end_response(phases, states, side) for side in (0, 1))
        rivals = self._judge_rivals((left.phase, right.phase), states)
        ends = []
        for side, response in enumerate(responses):
            end = response.make_result(
                replace(self.origin, name=f"x of {phases[side].name}"),
                states[side, FRACTION],
                members[:, side] if has_all_members else None,
                is_judged=not self._is_rough,
            )
            if left.phase == right.phase:
                end = widen_end(end, right.low - left.high, phases[side].n_atoms)
            both = response, responses[1 - side]
            ends.append(judge_solubility(doubted(end, *rivals), right.low - left.high, both))
        names = phases[0].name, phases[1].name
        labels = (*map(self.field_names.name_state, (left.phase, right.phase), states),)
        return TieLine(kelvin, names, (ends[0], ends[1]), responses, labels)

    def _judge_rivals(self, numbers: Sequence[int], states: Array) -> list[Reason]:
        """Return a reason for each phase that may replace an equilibrium between two states."""
        if self._is_rough:
            return []
        threats = [*self.extrapolation.find_threats(numbers, states)]
        others = [threat.phase for threat in threats]
        ties = (x for x in self.extrapolation.find_ties(numbers, states) if x.phase not in others)
        if np.ptp(states[:, FRACTION]) and len(numbers) == 2:
            ties = (x for x in ties if not self._is_at_reaction(numbers, x))
        return [threat.reason for threat in (*threats, *ties)]

    @cached_property
    def _reactions(self) -> list[Reaction]:
        return find_reactions(self.hulls)

    def _is_at_reaction(self, numbers: Sequence[int], tie: Threat) -> bool:
        """Return whether a third phase ties with a tie line only as their reaction is near.

        The error of that invariant point says so already, and no run would remove such a tie.
        """
        involved = {*numbers, self.phases.index(tie.phase)}
        kelvin = tie.state[TEMPERATURE]
        return any(
            {*reaction.numbers} == involved
            and abs(reaction.temperature_K - kelvin) < _BESIDE_REACTION * kelvin
            for reaction in self._reactions
        )

    def find_invariant_points(self) -> list[Transition]:
        """Return these and the transitions of the pure elements, with rising temperature.

        Those that need an extrapolated phase are among them, as are those that it would remove.
        """
        points = self._find_points(self.hulls, self._member_hulls)
        if (hulls := self.extrapolated) is not self.hulls:
            others = self._find_points(hulls, self._make_member_hulls(hulls))
            extra = [x for x in others if not self._is_among(x, points)]
            points = [x if self._is_among(x, others) else doubted(x, _REMOVED) for x in points]
            points = sorted([*points, *extra], key=lambda point: point.mean)
        points = [*judge_thin_fields(points), *find_tops(self.hulls, self.origin)]
        return sorted(points, key=lambda point: point.mean)

    def _is_among(self, point: Transition, others: Sequence[Transition]) -> bool:
        return any(
            (other.reaction, other.phases) == (point.reaction, point.phases)
            and abs(other.mean - point.mean) < _SAME * np.ptp(self.hulls.kelvins)
            and np.allclose(other.fractions, point.fractions, atol=0.02)
            for other in others
        )

    def _is_open(self, hulls: Hulls, reaction: Reaction) -> bool:
        """Return whether a reaction only marks where the known states of a solution end."""
        _, kelvin, numbers, fractions, *_ = reaction
        phases = [hulls.phases[k] for k in numbers]
        is_at_end = reaction.name == "congruent" and np.isclose(fractions[0], self.span).any()
        if is_at_end and not all(phase.is_solution for phase in phases):
            # a compound at an end of the diagram needs no state beyond that end
            state = make_states(kelvin, hulls.pressure_GPa, fractions)[0]
            if all(phase.is_known(state) for phase in phases):
                return False
        return any(map(hulls.is_open, itertools.repeat(kelvin), numbers, fractions))

    def _is_equilibrium(self, hulls: Hulls, reaction: Reaction, member: int | None = None) -> bool:
        """Return False if the stable phases change only because one of them ceases to be known."""
        gap = reaction.gap
        imbalance = gap.value[0] + (0 if member is None else gap.sum_members()[0][member, 0])
        allowed = _MOST_IMBALANCE * np.ptp(hulls.kelvins) * abs(gap.slope(TEMPERATURE)[0])
        return bool(abs(imbalance) < allowed) and not self._is_open(hulls, reaction)

    def _find_points(self, hulls: Hulls, member_hulls: Sequence[Hulls]) -> list[Transition]:
        member_reactions = [
            [x for x in find_reactions(own) if self._is_equilibrium(own, x, member)]
            for member, own in enumerate(member_hulls)
        ]
        points = []
        for reaction in (x for x in find_reactions(hulls) if self._is_equilibrium(hulls, x)):
            _, kelvin, numbers, fractions, gap, reactants, products = reaction
            step_K = -gap.value[0] / gap.slope(TEMPERATURE)[0]
            shifts_K = []
            for others in member_reactions:
                distances_K = (x.temperature_K - kelvin for x in others if x.key == reaction.key)
                shifts_K.append(min(distances_K, key=abs, default=np.nan))
            if not shifts_K and len(gap.sum_members()[0]):
                shifts_K = [np.nan]
            states = make_states(kelvin + step_K, hulls.pressure_GPa, fractions)
            are_known = (self.phases[k].is_known(x) for k, x in zip(numbers, states, strict=True))
            point = make_transition(
                gap,
                states[0],
                TEMPERATURE,
                self.origin,
                kelvin + step_K + np.array(shifts_K),
                kind=reaction.kind,
                reaction=reaction.name,
                reactants=reactants,
                products=products,
                phases=tuple(self.phases[k].name for k in numbers),
                labels=(*map(self.field_names.name_state, numbers, states),),
                fractions=fractions,
                is_stable=True,
                is_extrapolated=hulls is not self.hulls and not all(are_known),
            )
            if reaction.kind == "critical":
                point = widen_top(point, self.phases[numbers[0]].n_atoms)
            if fractions in ((0, 0), (1, 1)):  # `quorum combine` finds it by this name
                names = map(self.field_names.name_element, numbers, fractions)
                point = replace(point, origin=replace(point.origin, name=" → ".join(names)))
            rivals = [] if point.is_extrapolated else self._judge_rivals(numbers, states[[0, -1]])
            if point.is_extrapolated and point.sampling_error > MOST_ERROR * point.mean:
                rivals = [_UNDETERMINED]
            points.append(doubted(point, *rivals))
        return points

    def find_metastable_phases(self) -> list[MetastablePhase]:
        """Return the phases that are stable nowhere, each where it is nearest to the hull."""
        found = []
        for number in self.extrapolation.stable_nowhere:
            phase = self.phases[number]
            state = self.extrapolation.find_nearest_state(number)
            kelvin, pressure_GPa, x = state.tolist()
            fields = self.hulls.find_fields(kelvin)
            left = [field for field in fields if field.low <= x + 1e-9][-1]
            right = next(field for field in fields if field.high >= x - 1e-9)
            numbers = left.phase, right.phase
            states = make_states(kelvin, pressure_GPa, [min(left.high, x), max(right.low, x)])
            height = measure_height(phase, state[None], [self.phases[k] for k in numbers], states)
            origin = replace(self.origin, name=f"{phase.name} above the hull", unit="eV")
            distance = height.make_result(origin, height.value[0], is_judged=not self._is_rough)
            # a stable phase that ties with the hull leaves the distance as it is
            threats = self.extrapolation.find_threats((left.phase, number, right.phase), states)
            reasons = [] if self._is_rough else [threat.reason for threat in threats]
            if distance.mean < 2 * distance.sampling_error:
                reasons.append(Threat(phase, state, distance.mean, distance.sampling_error).reason)
            distance = doubted(distance, *reasons)
            found.append(MetastablePhase(phase.name, kelvin, x, distance, height))
        return found

    def find_cut_ends(self) -> dict[int, str]:
        """Return the name of a phase for each end of the temperatures that cuts off the melting.

        That is a melt which is stable at the lowest (0), or a crystal at the highest one (1).
        """
        cut = {}
        for end in (0, 1) if len({phase.is_melt for phase in self.phases}) > 1 else ():
            fields = self.extrapolated.rows[-end]
            names = (x.name for field in fields if (x := self.phases[field.phase]).is_melt != end)
            if name := next(names, ""):
                cut[end] = name
        return cut


def _find_nearest_ends(
    hulls: Hulls, kelvin: float, left: Field, right: Field
) -> tuple[float, float]:
    """Return the ends of a member's tie line that is nearest to one of the same phases, or NaN."""
    alike = [
        (first, second)
        for first, second in itertools.pairwise(hulls.find_fields(kelvin))
        if (first.phase, second.phase) == (left.phase, right.phase)
    ]
    alike.sort(key=lambda pair: abs(pair[0].high - left.high) + abs(pair[1].low - right.low))
    if not alike or hulls.is_open_between(kelvin, *alike[0]):
        return np.nan, np.nan
    return alike[0][0].high, alike[0][1].low
