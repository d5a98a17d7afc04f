"""The T–x diagram of two elements: its tie lines and its invariant points, with both errors."""

from __future__ import annotations

import copy
import itertools
from collections.abc import Iterator, Sequence
from dataclasses import replace
from functools import cached_property
from typing import Any, NamedTuple

import numpy as np

from ..._reasons import Kind, Reason, doubted
from ...arrays import Array
from ...averages._origin import Origin
from .._combination import LinearCombination
from .._domain import Domain
from .._free_energy import FreeEnergy
from .._results import TieLine, Transition
from .._surface import FRACTION, TEMPERATURE, Stencil, make_states
from .compositions import FRACTION_STEP, SMALLER_ERROR, judge_solubility, make_end_response
from .hull import Change, Field, Hulls
from .transitions import make_transition

_MOST_IMBALANCE = 0.01  # of the range: a change farther from its root is the end of a phase's range
_NARROW = 0.01  # width in x of a field that has just appeared
# Reactions of three phases, by whether the middle one decomposes on cooling, whether it is a melt,
# and the number of melts among the outer ones
_REACTIONS = {
    (True, True, 0): "eutectic",
    (True, True, 1): "monotectic",
    (True, False, 0): "eutectoid",
    (True, False, 1): "metatectic",
    (False, False, 0): "peritectoid",
    (False, False, 1): "peritectic",
    (False, False, 2): "syntectic",
}
_OWN_KINDS = ("eutectic", "monotectic", "peritectic")  # the others have the kind "three phases"


class _Reaction(NamedTuple):
    """A change of the stable phases, at which a sum of their free energies vanishes."""

    name: str
    temperature_K: float
    numbers: tuple[int, ...]  # of the phases
    fractions: tuple[float, ...]
    gap: LinearCombination
    reactants: tuple[int, ...] = ()  # see `Transition`
    products: tuple[int, ...] = ()

    @property
    def kind(self) -> str:
        return self.name if len(self.numbers) < 3 or self.name in _OWN_KINDS else "three phases"

    @property
    def key(self) -> tuple[Any, ...]:
        """What the same reaction has in the diagram of another potential."""
        return self.name, self.numbers, self.fractions[0] if self.name == "transition" else None


class Binary:
    """The diagram of some phases.

    If it `is_rough`, the values of the members are of first order, and tie lines have no verdict.
    """

    def __init__(
        self, domain: Domain, phases: Sequence[FreeEnergy], origin: Origin, is_rough: bool
    ) -> None:
        self.phases = phases
        self.origin = origin
        self.hulls = Hulls(domain, phases)
        self._is_rough = is_rough

    @cached_property
    def _member_hulls(self) -> list[Hulls]:
        return self.make_member_hulls(is_centred=False)

    def make_member_hulls(self, is_centred: bool) -> list[Hulls]:
        """Return the hulls of each member; if `is_centred`, without the shift that all share."""
        shifts = [phase.shifts for phase in self.phases if phase.shifts is not None]
        if not shifts or self._is_rough:
            return []
        tables = self.hulls.tabulate(shifts)
        if is_centred:
            tables = [table - table.mean(axis=-1, keepdims=True) for table in tables]
        return [self.hulls.shift([x[..., k] for x in tables]) for k in range(tables[0].shape[-1])]

    def make_rough(self) -> Binary:
        """Return the same diagram for planning, which is quick as it needs no hulls of members."""
        other = copy.copy(self)
        other._is_rough = True
        other._member_hulls = []
        return other

    def draw_hulls(self, n: int) -> Iterator[Hulls]:
        """Yield n hulls of free energies that are drawn within their sampling errors."""
        generator = np.random.default_rng(0)
        normals: dict[str, Array] = {}  # by the source of the error
        tables: list[Any] = []
        for number, phase in enumerate(self.phases):
            states = self.hulls.make_grid(number, self.hulls.kelvins)
            tables.append(0.0)
            for _, source, surface in phase.terms:
                if source not in normals:
                    half = generator.normal(size=(surface.root.shape[1], (n + 1) // 2))
                    normals[source] = np.hstack([half, -half])  # so that bands are symmetric
                tables[-1] += surface.basis(states) @ (surface.root @ normals[source])
        return (self.hulls.shift([table[..., k] for table in tables]) for k in range(n))

    def find_tie_lines(self, kelvin: float) -> list[TieLine]:
        """Return the tie lines at a temperature, with rising x."""
        member_fields = [hulls.find_fields(kelvin) for hulls in self._member_hulls]
        return [
            self._make_tie_line(kelvin, left, right, member_fields)
            for left, right in itertools.pairwise(self.hulls.find_fields(kelvin))
            if not self.hulls.is_open_between(kelvin, left, right)
        ]

    def _make_tie_line(
        self, kelvin: float, left: Field, right: Field, member_fields: list[list[Field]]
    ) -> TieLine:
        phases = self.phases[left.phase], self.phases[right.phase]
        states = make_states(kelvin, self.hulls.pressure_GPa, [left.high, right.low])
        members = np.reshape([_find_nearest_ends(x, left, right) for x in member_fields], (-1, 2))
        has_all_members = len(members) and np.isfinite(members).all()
        responses = tuple(make_end_response(phases, states, side) for side in (0, 1))
        ends = []
        for side, response in enumerate(responses):
            end = response.make_result(
                replace(self.origin, name=f"x of {phases[side].name}"),
                states[side, FRACTION],
                members[:, side] if has_all_members else None,
                is_judged=not self._is_rough,
            )
            ends.append(judge_solubility(end, right.low - left.high))
        return TieLine(kelvin, (phases[0].name, phases[1].name), (ends[0], ends[1]), responses)

    def find_invariant_points(self) -> list[Transition]:
        """Return these and the transitions of the pure elements, with rising temperature."""
        member_reactions = [self._find_reactions(hulls) for hulls in self._member_hulls]
        points = []
        for reaction in self._find_reactions(self.hulls):
            _, kelvin, numbers, fractions, gap, reactants, products = reaction
            step_K = -gap.value[0] / gap.slope(TEMPERATURE)[0]
            ends = zip(numbers, fractions, strict=True)
            is_open = any(self.hulls.is_open(kelvin, *end) for end in ends)
            if is_open or not abs(step_K) < _MOST_IMBALANCE * np.ptp(self.hulls.kelvins):
                continue
            shifts_K = []
            for others in member_reactions:
                distances_K = (x.temperature_K - kelvin for x in others if x.key == reaction.key)
                shifts_K.append(min(distances_K, key=abs, default=np.nan))
            if not shifts_K and len(gap.sum_members()[0]):
                shifts_K = [np.nan]
            state = make_states(kelvin + step_K, self.hulls.pressure_GPa, fractions[0])
            point = make_transition(
                gap,
                state,
                TEMPERATURE,
                self.origin,
                state[TEMPERATURE] + np.array(shifts_K),
                kind=reaction.kind,
                reaction=reaction.name,
                reactants=reactants,
                products=products,
                phases=tuple(self.phases[k].name for k in numbers),
                fractions=fractions,
                is_stable=True,
            )
            points.append(point)
        return _judge_hidden_gaps(points)

    def _find_reactions(self, hulls: Hulls) -> list[_Reaction]:
        return [*filter(None, map(self._classify, hulls.find_changes()))]

    def _classify(self, change: Change) -> _Reaction | None:
        """Return the reaction behind a change of the stable phases, if there is one."""
        kelvin = change.temperature_K
        start, end = change.ends
        below, above = (row[start : len(row) - end] for row in (change.below, change.above))
        is_above = len(above) > len(below)  # the new fields are those above the temperature
        longer = change.above if is_above else change.below
        shorter = change.below if is_above else change.above
        n_new = len(longer) - len(shorter)
        if n_new == 0 and len(below) == 1 and below[0].low == below[0].high:
            pair = below[0].phase, above[0].phase
            return self._react_two("transition", kelvin, pair, below[0].low)
        if not shorter or len(above if is_above else below) != n_new:
            return None
        inner = longer[start]
        is_narrow = inner.high - inner.low < _NARROW
        if n_new == 2 or (start in (0, len(longer) - 1) and is_narrow):
            edge = inner.high if start else inner.low
            x = 0.5 * (inner.low + inner.high) if n_new == 2 else edge
            outer = min(shorter, key=lambda field: max(field.low - x, x - field.high))
            pair = (outer.phase, inner.phase) if is_above else (inner.phase, outer.phase)
            return self._react_two("transition" if x in (0, 1) else "congruent", kelvin, pair, x)
        if n_new != 1:
            return None
        if is_narrow and 0 < start < len(longer) - 1:
            return self._react_three(kelvin, longer[start - 1 : start + 2], is_above)
        left = longer[start - 1]
        if not start or left.phase != inner.phase:
            return None
        x = 0.5 * (left.high + inner.low)
        energy = LinearCombination.at(self.phases[left.phase], [kelvin, self.hulls.pressure_GPa, x])
        slope = energy.differentiate(FRACTION, FRACTION_STEP)
        curvature = slope.differentiate(FRACTION, FRACTION_STEP)
        return _Reaction("critical", kelvin, (left.phase,), (x,), curvature)

    def _react_two(
        self, kind: str, kelvin: float, pair: tuple[int, int], x: float
    ) -> _Reaction | None:
        """Return the reaction of one phase into another of the same composition."""
        first, second = (self.phases[k] for k in pair)
        gap = LinearCombination.between(first, second, [kelvin, self.hulls.pressure_GPa, x])
        return None if first is second else _Reaction(kind, kelvin, pair, (x, x), gap, (1,), (0,))

    def _react_three(self, kelvin: float, row: list[Field], is_above: bool) -> _Reaction:
        """Return the reaction of three phases, whose middle one is stable above it or below."""
        numbers = tuple(field.phase for field in row)
        fractions = row[0].high, 0.5 * (row[1].low + row[1].high), row[2].low
        share = (fractions[1] - fractions[0]) / (fractions[2] - fractions[0])
        states = make_states(kelvin, self.hulls.pressure_GPa, fractions)
        gap = LinearCombination(
            (self.phases[k], Stencil.at(state).times(weight))
            for k, state, weight in zip(numbers, states, (share - 1, 1, -share), strict=True)
        )
        left, middle, right = (self.phases[k].is_melt for k in numbers)
        name = _REACTIONS.get((is_above, middle, left + right), "three phases")
        if name == "eutectoid" and numbers[1] in numbers[::2]:
            name = "monotectoid"
        outer = (2, 0) if right and not left else (0, 2)  # a melt is named first
        sides = ((1,), outer) if is_above else (outer, (1,))
        return _Reaction(name, kelvin, numbers, fractions, gap, *sides)


def _judge_hidden_gaps(points: list[Transition]) -> list[Transition]:
    """Doubt the points of a miscibility gap that hardly rises above a third phase."""
    points = [*points]
    for (i, top), (j, foot) in itertools.permutations(enumerate(points), 2):
        if top.kind != "critical" or len(foot.phases) != 3:
            continue
        ends = [x for x, y in zip(foot.fractions, foot.phases, strict=True) if y in top.phases]
        is_above = len(ends) > 1 and ends[0] < top.fractions[0] < ends[-1]
        if is_above and abs(top.mean - foot.mean) < 2 * top.sampling_error:
            fact = (
                f"the miscibility gap of {top.phases[0]} rises by less than two standard errors "
                "above a third phase, so that the diagram may lack this point"
            )
            reason = Reason(Kind.UNRESOLVED_CROSSING, fact, SMALLER_ERROR)
            points[i] = doubted(top, reason)
            points[j] = doubted(foot, reason)
    return points


def _find_nearest_ends(fields: list[Field], left: Field, right: Field) -> tuple[float, float]:
    """Return the ends of a member's tie line that is nearest to one of the same phases, or NaN."""
    alike = [
        (first.high, second.low)
        for first, second in itertools.pairwise(fields)
        if (first.phase, second.phase) == (left.phase, right.phase)
    ]
    ends = np.array([left.high, right.low])
    return min(alike, key=lambda other: np.abs(ends - other).sum(), default=(np.nan, np.nan))
