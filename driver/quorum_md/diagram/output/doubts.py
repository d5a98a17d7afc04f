"""The distinct doubts on a T–x diagram, each with one thing to do.

Reasons are one doubt if they have the same kind and are about the same phase.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field

import numpy as np

from ...averages.result import Result
from ...base.arrays import Array
from ...base.reasons import Kind, Problem, Reason, Sentence, problem_in
from ..boundaries.continuation import find_passed_end, mark_replaced
from ..boundaries.grey_fields import GreyField, describe_limits, find_nearest_field
from ..domain import JudgedState
from ..equilibria import Equilibria
from ..free_energy import FreeEnergy
from ..results import Transition
from ..surface import FRACTION, TEMPERATURE
from .selection import list_orderings, list_table_temperatures_K

_Key = tuple[Kind, str]  # with the name of the phase, or ""
_BESIDE = 0.1  # in ln T plus x: a failure may be so much farther from a state than a sound run
_WIDEN_RANGE = "widen temperatures_K in [state], which keeps what has run"
_ADD_PHASE = "add the phase that {name} turns into there"
_CHECK_POTENTIAL = "check the potential for {name} at that state"
# by the change that ends a phase; any other asks for the phase that it turns into
_ACTIONS = {
    Kind.MELTS: "give {name} atoms = {n_atoms}, under a new name",
    Kind.DOES_NOT_FLOW: "rely on the errors of the extrapolation, as no run can sample a glass",
    Kind.NO_SWAPS: "give {name} no fractions, as its atoms differ too much for swaps",
    Kind.BOILS: "raise pressure_GPa in [state]",
    Kind.RUN_FAILS: _CHECK_POTENTIAL,
    Kind.COLLAPSES: _CHECK_POTENTIAL,
}


@dataclass
class Doubt:
    """A fact against a diagram, with the one thing to do, and the points that it concerns."""

    fact: str
    action: str
    points: list[Transition] = field(default_factory=list)


@dataclass
class _Group:
    """All occurrences of one doubt."""

    reasons: list[Reason] = field(default_factory=list)
    kelvins: list[float] = field(default_factory=list)  # of the results that have it
    points: list[Transition] = field(default_factory=list)
    fields: list[GreyField] = field(default_factory=list)
    shortfall: Reason | None = None  # the words of the run on it


def list_doubts(diagram: Equilibria, shortfalls: Sequence[Sentence]) -> list[Doubt]:
    """Return the doubts on the equilibria and all shortfalls, the most urgent one first.

    Until a run has finished, the only thing to do is to resume it.
    """
    groups = _group_reasons(diagram)
    others = []
    for shortfall in shortfalls:
        if not isinstance(shortfall, Reason):
            others.append(shortfall)
        elif shortfall.kind != Kind.EXTRAPOLATED or not diagram.grey_fields:
            is_missing = shortfall.phase and shortfall.phase not in diagram.phases
            key = Kind.MISSING_PHASE if is_missing else shortfall.kind, shortfall.phase
            groups.setdefault(key, _Group()).shortfall = shortfall
    unfinished = groups.pop((Kind.UNFINISHED_RUN, ""), None)
    keys = sorted(groups, key=lambda key: _rank(groups[key]))
    doubts = [*map(_convert_sentence, others), *(_describe(diagram, x, groups[x]) for x in keys)]
    doubts += [_convert_sentence(x.sentence) for x in diagram.grey_fields if not x.needs]
    doubts += (Doubt(note.fact, _WIDEN_RANGE) for note in diagram.range_notes)
    if unfinished is None:
        return doubts
    first = _describe(diagram, (Kind.UNFINISHED_RUN, ""), unfinished)
    return [first, *(Doubt(doubt.fact, "", doubt.points) for doubt in doubts)]


def _convert_sentence(sentence: str) -> Doubt:
    problem = problem_in(sentence)
    return Doubt(str(Problem(problem.fact, subject=problem.subject)), problem.advice)


def _rank(group: _Group) -> tuple[bool, bool, bool, int]:
    """Return a key that sorts shortfalls first, then what is invalid, grey, or at most points."""
    is_invalid = any(reason.level == "invalid" for reason in group.reasons)
    return not group.shortfall, not is_invalid, not group.fields, -len(group.points)


def _list_results(diagram: Equilibria) -> Iterator[tuple[Result, float, float, Transition | None]]:
    """Yield the printed equilibria, each with its T and x, and its invariant point if any."""
    for point in diagram.placed_transitions:
        for result in (point, *point.compositions):
            yield result, point.temperature_K, float(np.mean(point.fractions)), point
    for kelvin in list_table_temperatures_K(diagram.domain):
        for end in (end for line in diagram.tie_lines(kelvin) for end in line.fractions):
            yield end, kelvin, float(end.mean), None
    for ordering in list_orderings(diagram):
        yield ordering, ordering.temperature_K, ordering.fractions[0], None
    for phase in diagram.metastable_phases:
        yield phase.distance, phase.temperature_K, phase.fraction, None


def _group_reasons(diagram: Equilibria) -> dict[_Key, _Group]:
    groups: dict[_Key, _Group] = {}
    fields = [grey for grey in diagram.grey_fields if grey.needs]
    for grey in fields:
        for name in grey.phases:
            groups.setdefault((Kind.EXTRAPOLATED, name), _Group()).fields.append(grey)
    for result, kelvin, fraction, point in _list_results(diagram):
        for reason in result.reason_details:
            name = reason.phase
            if reason.kind == Kind.EXTRAPOLATED and fields and not name:
                name = fields[find_nearest_field(fields, kelvin, fraction)].phases[0]
            group = groups.setdefault((reason.kind, name), _Group())
            group.reasons.append(reason)
            group.kelvins.append(kelvin)
            if result is point and point not in group.points:
                group.points.append(point)
    return groups


def _describe(diagram: Equilibria, key: _Key, group: _Group) -> Doubt:
    kind, name = key
    if kind == Kind.EXTRAPOLATED and name and (states := _list_states(name, group)):
        return _describe_extrapolation(diagram, diagram.phase(name), states, group)
    if group.shortfall:
        return Doubt(group.shortfall.fact, group.shortfall.advice, group.points)
    reason = max(group.reasons, key=lambda x: (x.level == "invalid", bool(x.advice)))
    action = reason.advice
    if kind == Kind.UNRESOLVED_CROSSING:
        action = f"give [goal] a smaller {'error_K' if diagram.reference else 'error_meV'}"
    return Doubt(f"{_describe_kelvins(group)}: {reason.fact}", action, group.points)


def _describe_kelvins(group: _Group) -> str:
    ends = dict.fromkeys(f"{kelvin:.0f}" for kelvin in (min(group.kelvins), max(group.kelvins)))
    return f"at {' to '.join(ends)} K"


def _list_states(name: str, group: _Group) -> list[Array]:
    """Return the states at which a phase is extrapolated: in grey fields, or else in results."""
    needs = (need for grey in group.fields for need in grey.needs)
    states = [state for phase, state in needs if phase.name == name]
    return states or [np.array(reason.state) for reason in group.reasons if reason.state]


def _describe_extrapolation(
    diagram: Equilibria, phase: FreeEnergy, states: Sequence[Array], group: _Group
) -> Doubt:
    """Return the doubt on a phase beyond its sampled states, with what has ended these."""
    state = sorted(states, key=lambda x: (x[TEMPERATURE], x[FRACTION]))[len(states) // 2]
    failure = _find_failure(phase, state)
    action = _choose_action(diagram, phase, state, failure)
    fact = f"{phase.name} is extrapolated beyond its sampled states"
    if failure:
        where = phase.describe(failure.state)
        fact = f"{phase.name} is extrapolated beyond {where}, where {failure.reasons[0].fact}"
    if not group.fields:
        return Doubt(f"{_describe_kelvins(group)}: {fact}", action, group.points)
    kelvins = [kelvin for grey in group.fields for kelvin in grey.temperatures_K]
    fractions = [x for grey in group.fields for x in grey.fractions]
    place = describe_limits((min(kelvins), max(kelvins)), (min(fractions), max(fractions)))
    count = "grey field at" if len(group.fields) == 1 else f"{len(group.fields)} grey fields within"
    return Doubt(f"{count} {place}: {fact}", action, group.points)


def _find_failure(phase: FreeEnergy, state: Array) -> JudgedState | None:
    """Return the change of a phase that lies between its sampled states and another, if any."""
    if not phase.failures:
        return None

    def measure_distances(others: Array) -> Array:
        along_T = np.log(others[:, TEMPERATURE] / state[TEMPERATURE])
        return np.asarray(np.abs(along_T) + np.abs(others[:, FRACTION] - state[FRACTION]))

    distances = measure_distances(np.array([failure.state for failure in phase.failures]))
    is_near = distances.min() < measure_distances(phase.held_states).min() + _BESIDE
    return phase.failures[distances.argmin()] if is_near else None


def _choose_action(
    diagram: Equilibria, phase: FreeEnergy, state: Array, failure: JudgedState | None
) -> str:
    """Return the one thing that helps a phase to be known at a state."""
    low_K, high_K = diagram.domain.temperatures_K
    if not low_K - 1e-6 < state[TEMPERATURE] < high_K + 1e-6:
        return _WIDEN_RANGE
    end = find_passed_end(phase, state[FRACTION])
    if end is not None and np.isfinite(phase.sampled.limits_K[-end, 0]):
        return f"give {phase.name} wider fractions"
    if failure is None:
        is_recorded = phase.failures is not None
        return 'give states = "all" in [run]' if is_recorded else _ADD_PHASE.format(name=phase.name)
    kind = failure.reasons[0].kind
    is_replaced = mark_replaced(phase, diagram.free_energies, np.array(failure.state))
    if kind == Kind.DISORDERS and is_replaced:
        return "rely on the errors of the extrapolation, as its solution is in the diagram"
    return _ACTIONS.get(kind, _ADD_PHASE).format(name=phase.name, n_atoms=2 * phase.n_atoms)
