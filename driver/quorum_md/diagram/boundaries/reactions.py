"""The reactions of a T–x diagram, from the changes of its row of stable phases."""

from __future__ import annotations

from typing import Any, NamedTuple

from ..combination import LinearCombination
from ..surface import FRACTION, Stencil, make_states
from .compositions import FRACTION_STEP
from .hull import Change, Field, Hulls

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


class Reaction(NamedTuple):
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
        """The key that identifies this reaction in the diagram of another potential."""
        return self.name, self.numbers, self.fractions[0] if self.name == "transition" else None


def find_reactions(hulls: Hulls) -> list[Reaction]:
    """Return the reactions of some hulls, with rising temperature."""
    return [*filter(None, (_classify(hulls, change) for change in hulls.find_changes()))]


def _classify(hulls: Hulls, change: Change) -> Reaction | None:
    """Return the reaction behind a change of the stable phases, if there is one."""
    kelvin = change.temperature_K
    start, end = change.ends
    below, above = (row[start : len(row) - end] for row in (change.below, change.above))
    is_above = len(above) > len(below)  # the new fields are those above the temperature
    longer = change.above if is_above else change.below
    shorter = change.below if is_above else change.above
    n_new = len(longer) - len(shorter)
    if n_new == 0 and len(below) == 1 and below[0].high - below[0].low < _NARROW:
        pair = below[0].phase, above[0].phase
        return _react_two(hulls, "transition", kelvin, pair, below[0].low)
    if not shorter or len(above if is_above else below) != n_new:
        return None
    inner = longer[start]
    is_narrow = inner.high - inner.low < _NARROW
    if n_new == 2 or (start in (0, len(longer) - 1) and is_narrow):
        edge = inner.high if start else inner.low
        x = 0.5 * (inner.low + inner.high) if n_new == 2 else edge
        outer = min(shorter, key=lambda field: max(field.low - x, x - field.high))
        pair = (outer.phase, inner.phase) if is_above else (inner.phase, outer.phase)
        return _react_two(hulls, "transition" if x in (0, 1) else "congruent", kelvin, pair, x)
    if n_new != 1:
        return None
    if is_narrow and 0 < start < len(longer) - 1:
        return _react_three(hulls, kelvin, longer[start - 1 : start + 2], is_above)
    left = longer[start - 1]
    if not start or left.phase != inner.phase:
        return None
    x = 0.5 * (left.high + inner.low)
    energy = LinearCombination.at(hulls.phases[left.phase], [kelvin, hulls.pressure_GPa, x])
    slope = energy.differentiate(FRACTION, FRACTION_STEP)
    curvature = slope.differentiate(FRACTION, FRACTION_STEP)
    return Reaction("critical", kelvin, (left.phase,), (x,), curvature)


def _react_two(
    hulls: Hulls, kind: str, kelvin: float, pair: tuple[int, int], x: float
) -> Reaction | None:
    """Return the reaction of one phase into another of the same composition."""
    first, second = (hulls.phases[k] for k in pair)
    gap = LinearCombination.between(first, second, [kelvin, hulls.pressure_GPa, x])
    return None if first is second else Reaction(kind, kelvin, pair, (x, x), gap, (1,), (0,))


def _react_three(hulls: Hulls, kelvin: float, row: list[Field], is_above: bool) -> Reaction:
    """Return the reaction of three phases, whose middle one is stable above it or below."""
    numbers = tuple(field.phase for field in row)
    fractions = row[0].high, 0.5 * (row[1].low + row[1].high), row[2].low
    share = (fractions[1] - fractions[0]) / (fractions[2] - fractions[0])
    states = make_states(kelvin, hulls.pressure_GPa, fractions)
    gap = LinearCombination(
        (hulls.phases[k], Stencil.at(state).times(weight))
        for k, state, weight in zip(numbers, states, (share - 1, 1, -share), strict=True)
    )
    left, middle, right = (hulls.phases[k].is_melt for k in numbers)
    name = _REACTIONS.get((is_above, middle, left + right), "three phases")
    if name == "eutectoid" and numbers[1] in numbers[::2]:
        name = "monotectoid"
    outer = (2, 0) if right and not left else (0, 2)  # a melt is named first
    sides = ((1,), outer) if is_above else (outer, (1,))
    return Reaction(name, kelvin, numbers, fractions, gap, *sides)
