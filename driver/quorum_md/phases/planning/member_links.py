"""The runs of members that are too far to reweight: first at each transition, then where needed."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import NamedTuple

import numpy as np

from ...averages.members import MOST_MEMBERS
from ...base.arrays import Array
from ...base.reasons import Kind, kind_of
from ...diagram import Transition
from ...diagram.boundaries.linked_members import (
    estimate_noise,
    find_most_noise,
    measure_miss,
    measure_misses,
)
from ...diagram.combination import LinearCombination, list_states
from ...diagram.distances import LINK_REACH, MemberLink
from ...diagram.domain import RUNG
from ..blocks.store import has_frames
from ..fit.fitted_diagram import FittedDiagram
from ..fit.link.member_term import (
    MemberRun,
    count_member_cost,
    make_link,
    may_link,
    read_member_runs,
    sum_member_costs,
)
from ..fit.members import lacks_plugin
from ..fit.phase_runs import PhaseRuns
from ..sampling.member_run import RECORDED_STEPS, count_link_steps, name_kind, read_member_start
from ..system.grid import State
from ..system.input import has_surrogate
from .jobs import Job

_LARGEST_SHARE = 0.25  # cost of these runs, over that of all states and anchors by the potential
_WIDEST_GUESS = 1.3  # factor from the mean's temperature to that of a member, by reweighting
_WIDEST_RATIO = 1.8  # the same after a run of that member
_RETREAT = 1.15  # factor from a temperature at which a member has left its phase to the next try
_TOO_HOT = Kind.MELTS, Kind.BOILS, Kind.DISORDERS, Kind.BREAKS_MOLECULE
_TOO_COLD = Kind.FREEZES, Kind.DOES_NOT_FLOW
_MOST_FAILURES = 3  # of one member near one state
_SAME_TEMPERATURE = 0.05  # in ln T; a failed run is not repeated within this
_FRACTION_STEP = 0.03  # is as far as one rung of the temperature
_NEW_FRAMES = 1.5  # rungs by which a state with stored frames may lie farther
_N_TIE_LINES = 9


class _Request(NamedTuple):
    """A link that is wanted near a state of a phase."""

    phase: str
    state: Array  # (3,)
    member: int
    ratio: float  # of the member's temperature to that of the state


def plan_member_links(diagram: FittedDiagram) -> list[Job]:
    """Return the next runs of far members; none if no result needs them, or their share is spent.

    A few members get their first run at each transition at any cost.
    """
    distances = (phase.distances for phase in diagram.free_energies if phase.distances)
    if not any((own.values > own.limit).any() for own in distances):
        return []
    if not may_link(diagram.system) or lacks_plugin(diagram.potential.table):
        return []
    plan = _Plan(diagram)
    points = [
        point
        for point in diagram.transitions
        if (point.is_stable or point is diagram.observed_melting) and not point.is_extrapolated
    ]
    for point in sorted(points, key=plan.measure_distance_from_columns):
        plan.link(point.balance, _predict_ratios(point), is_needed=True)
    if plan.jobs:
        return plan.jobs
    for point in points:
        plan.move_links(point)
    for point in () if plan.jobs else points:  # its doubt weighs more than that of a tie line
        plan.refine(point, 1.0)
    for balance in () if plan.jobs else _list_other_results(diagram):
        plan.link(balance, None, is_needed=not points)
    for point in () if plan.jobs else points:
        plan.refine(point, 0.5)
    return plan.jobs


def _predict_ratios(point: Transition) -> Array:
    """Return the temperatures (K,) of the members' own transitions, over that of the mean."""
    if point.unit != "K":
        return np.ones(len(point.members))
    return np.asarray(np.nan_to_num(point.members / point.mean, nan=1.0))


def _list_other_results(diagram: FittedDiagram) -> Iterator[LinearCombination]:
    """Yield the tie lines of a T–x diagram, and then the free energies that are printed."""
    for kelvin in np.linspace(*diagram.system.temperatures_K, _N_TIE_LINES)[::-1]:
        yield from (line.responses[0] for line in diagram.tie_lines(kelvin))
    for phase in diagram.free_energies:
        yield LinearCombination.at(phase, phase.find_middle_state())


class _Plan:
    """The jobs of one round, and the cost that is left for them."""

    def __init__(self, diagram: FittedDiagram) -> None:
        self.jobs: list[Job] = []
        self._diagram = diagram
        self._done = {fit.name: read_member_runs(fit.runs) for fit in diagram.fits}
        self._planned: dict[str, list[MemberLink]] = {name: [] for name in self._done}
        n_steps = sum(runs.steps for runs in diagram.all_runs)
        self._cost_left = _LARGEST_SHARE * n_steps - sum(map(sum_member_costs, diagram.all_runs))

    def measure_distance_from_columns(self, point: Transition) -> float:
        """Return the distance in GPa of a point from the nearest sampled pressure."""
        states = self._diagram.get_runs(point.phases[0]).states
        return min(abs(state.pressure_GPa - point.pressure_GPa) for state in states)

    def link(self, balance: LinearCombination, ratios: Array | None, is_needed: bool) -> None:
        """Give the far members of a result a link near each of its states that lacks one.

        `ratios` (K,) lead from the sampled temperatures to those of the members.
        """
        requests = []
        is_first = True
        for member in balance.find_far_members():
            places = [
                (name, state)
                for name, state in _list_places(balance)
                if all(run.link.fault for run in self._list_near(name, member, state))
            ]
            is_first &= not any(self._list_near(name, member, state) for name, state in places)
            has_run = any(links for _, links in balance.list_links(member))
            widest = _WIDEST_RATIO if has_run or ratios is None else _WIDEST_GUESS
            for name, state in places:
                ratio = self._recall_ratio(member, state) if ratios is None else ratios[member]
                requests.append(_Request(name, state, member, np.clip(ratio, 1 / widest, widest)))
        is_few = len(balance.sum_members()[0]) <= MOST_MEMBERS
        self._add(requests, is_free=is_needed and is_first and is_few)

    def move_links(self, point: Transition) -> None:
        """Run a member again at its own transition, if its links have placed that far from them."""
        balance = point.balance
        if point.unit != "K" or not balance.has_links or balance.find_far_members():
            return
        ratios = np.clip(_predict_ratios(point), 1 / _WIDEST_RATIO, _WIDEST_RATIO)
        for member in np.argsort(-measure_misses(balance, ratios * point.mean)).tolist():
            requests = []
            for name, state in _list_places(balance):
                links = [run.link for run in self._list_near(name, member, state)]
                if measure_miss(links, ratios[member] * point.mean) > LINK_REACH / 2:
                    requests.append(_Request(name, state, member, ratios[member]))
            self._add(requests)

    def refine(self, point: Transition, part: float) -> None:
        """Add links with large errors, if a model error has more than a part of its most noise."""
        balance = point.balance
        if not balance.has_links or balance.find_far_members():
            return
        if estimate_noise(point) <= part * find_most_noise(point):
            return
        ratios = np.clip(_predict_ratios(point), 1 / _WIDEST_RATIO, _WIDEST_RATIO)
        variances = []
        for member in balance.find_far_members(counts_links=False):
            for name, state in _list_places(balance):
                estimates = [
                    run.estimate for run in self._list_near(name, member, state) if run.estimate
                ]
                if weight := sum(own.difference.error**-2 for own in estimates):
                    variances.append((1 / weight, _Request(name, state, member, ratios[member])))
        variances.sort(key=lambda row: -row[0])
        for variance, request in variances:
            if variance > variances[0][0] / 2:
                self._add([request])

    def _list_near(self, name: str, member: int, state: Array) -> list[MemberRun]:
        """Return the runs of a member that serve a state, or that were planned to."""
        return [
            run
            for run in self._done[name]
            if run.link.member == member
            if run.link.reaches(state) or run.link._replace(state=run.planned).reaches(state)
        ]

    def _recall_ratio(self, member: int, state: Array) -> float:
        """Return the ratio of the temperatures in the nearest sound link of a member, or 1."""
        links = [run.link for own in self._done.values() for run in own if not run.link.fault]
        nearest = min(
            (link for link in links if link.member == member),
            key=lambda link: np.abs(link.state - state)[1:].sum(),
            default=None,
        )
        return nearest.temperature_K / nearest.state[0] if nearest else 1.0

    def _add(self, requests: Sequence[_Request], is_free: bool = False) -> None:
        """Plan the links for some requests, if their cost allows all of them."""
        chosen: list[tuple[PhaseRuns, MemberLink]] = []
        for name, state, member, ratio in requests:
            runs = self._diagram.get_runs(name)
            others = [*self._planned[name], *(link for own, link in chosen if own is runs)]
            is_planned = any(own.member == member and own.reaches(state) for own in others)
            if not is_planned and (link := self._choose_link(runs, member, state, ratio)):
                chosen.append((runs, link))
        counts = [_count_steps(runs, link) for runs, link in chosen]
        cost = sum(
            count_member_cost(runs, *own) for (runs, _), own in zip(chosen, counts, strict=True)
        )
        if cost > self._cost_left and not is_free:
            return
        self._cost_left -= cost
        for (runs, link), own in zip(chosen, counts, strict=True):
            kind = name_kind(link.member)
            base = State(*link.state)
            lengths = (RECORDED_STEPS * runs.phase.slowness("state"),)
            job = runs.phase.name, kind, base, runs.store.next_number(kind, base), lengths
            self.jobs.append(Job(*job, sum(own), member=link.member, member_K=link.temperature_K))
            self._planned[runs.phase.name].append(link)

    def _choose_link(
        self, runs: PhaseRuns, member: int, state: Array, ratio: float
    ) -> MemberLink | None:
        """Return a link near a state that may succeed. Stored frames serve one link each."""
        failed = [run for run in self._list_near(runs.phase.name, member, state) if run.link.fault]
        if len(failed) >= _MOST_FAILURES:
            return None
        held = [*runs.states]
        gaps = (np.array(held) - state) / [state[0], 1, 1]
        steps = RUNG - 1, np.ptp(runs.system.pressures_GPa) / 20 + 1e-9, _FRACTION_STEP
        distances = np.linalg.norm(gaps / steps, axis=1)
        if not has_surrogate(runs.system.file):
            starts = (read_member_start(runs.store, own, member) for own in held)
            distances += [_NEW_FRAMES * (not has_frames(start)) for start in starts]
        base = held[distances.argmin()]
        kelvin = ratio * state[0]
        for run in failed:
            if kind_of(run.block["change"]) in _TOO_HOT:
                kelvin = min(kelvin, run.link.temperature_K / _RETREAT)
            elif kind_of(run.block["change"]) in _TOO_COLD:
                kelvin = max(kelvin, run.link.temperature_K * _RETREAT)
        link = make_link(runs, member, base, float(round(kelvin, 1)))
        is_tried = any(
            abs(np.log(run.link.temperature_K / kelvin)) < _SAME_TEMPERATURE for run in failed
        )
        is_planned = any(own[:2] == link[:2] for own in self._planned[runs.phase.name])
        return link if link.reaches(state) and not (is_tried or is_planned) else None


def _list_places(balance: LinearCombination) -> list[tuple[str, Array]]:
    """Return the name of the phase and the state (3,) for each free energy of a result."""
    return [(phase.name, state) for phase, own in balance.parts for state in list_states(own)]


def _count_steps(runs: PhaseRuns, link: MemberLink) -> tuple[int, int]:
    start = read_member_start(runs.store, State(*link.state), link.member)
    return count_link_steps(runs.phase, has_frames(start), has_surrogate(runs.system.file))
