"""The further blocks of states and anchors, where steps lower the errors most."""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Sequence
from typing import Any

import numpy as np

from ...averages.result_rows import rounded
from ...base.arrays import Array
from ...diagram.domain import HELD
from ..fit.fitted_diagram import FittedDiagram
from ..fit.free_energy import PhaseFit
from ..system.grid import temperatures
from .allocation import GROWTH, INCREMENT, ErrorForecast, choose_jobs
from .budget import count_steps_for_goals
from .doubts import PERIODS, confirm_doubts
from .goals import ErrorTarget, stack_responses
from .job_kinds import cost_of_step
from .jobs import (
    BLOCK_STEPS,
    Job,
    anchor_job,
    first_anchor_job,
    first_state_job,
    least_leg,
    least_steps,
    leg_range,
    whole_steps,
)

_NEAR_MELTING = 0.2  # in ln T


class _RunForecast(ErrorForecast):
    """The forecast for the states and anchors of one phase, or of all those of a parent lattice."""

    def __init__(self, phases: Sequence[PhaseFit], targets: list[ErrorTarget]) -> None:
        self.phase = phases[0]
        _, name, surface = self.phase.free_energy.own_terms[0]
        self._pairs = [
            (phase.runs, source)
            for phase in phases
            for source in phase.sources
            if source.kind != "anchor" or not phase.runs.anchors[source.state].has_failed
        ]
        super().__init__(
            stack_responses(targets, name, surface.root.shape[1]),
            [source.rows @ surface.root / source.steps**0.5 for _, source in self._pairs],
            [cost_of_step(runs, source.kind, source.state) for runs, source in self._pairs],
        )

    def predict_least_variances(self) -> Array:
        """Return the variances with a thousand times the steps."""
        return self.predict_variances([1e3 * source.steps for _, source in self._pairs])

    def choose_increment(self, job: int) -> float:
        """Return the steps that a job gets at once."""
        runs, source = self._pairs[job]
        least = least_steps(runs.phase, "state")
        if source.kind == "anchor":
            least = 2 * leg_range(runs, source.state)[0]
        return float(max(least, INCREMENT * (source.steps + self.added[job])))

    def make_jobs(self, of_round: Array) -> list[Job]:
        """Return jobs for the part of the added steps that the next round gets."""
        jobs = []
        every = zip(self._pairs, of_round, self.added, strict=True)
        for (runs, source), steps, in_all in every:
            number, name = runs.store.next_number(source.kind, source.state), runs.phase.name
            if steps and source.kind != "anchor":
                n = math.ceil(steps / (BLOCK_STEPS * runs.phase.slowness("state")))
                lengths = (whole_steps(steps / n),) * n
                jobs.append(
                    Job(
                        name, source.kind, source.state, number, lengths, sum(lengths), source.state
                    )
                )
            elif steps:
                anchor = runs.anchors[source.state]
                leg: float = np.clip(
                    (source.steps + in_all) / (2 * PERIODS),
                    least_leg(runs, anchor),
                    leg_range(runs, source.state)[1],
                )
                if runs.phase.is_quenched:  # more periods have more arrangements
                    leg = anchor.longest_leg
                # longer legs make the short ones drop out, unless they grow by steps
                n = max(round(steps / (2 * min(leg, 4 * anchor.longest_leg))), 1)
                legs = (whole_steps(steps / (2 * n)),)
                jobs += [anchor_job(runs, source.state, number + k, legs) for k in range(n)]
        return jobs


def _new_pressures(phase: PhaseFit, targets: list[ErrorTarget], is_limited: Any) -> list[Job]:
    """The first jobs at further pressures, if the gaps between those so far limit an error."""
    runs, is_held = phase.runs, []
    for target in targets:
        own = [stencil.states for part, stencil in target.balance.parts if part.name == phase.name]
        standings = (
            phase.free_energy.sampled.classify(own[0]).min(axis=1)
            if own
            else np.zeros(len(target.allowed))
        )
        is_held.append(standings == HELD)
    states = runs.between_pressures if (is_limited & np.concatenate(is_held)).any() else []
    return [first_state_job(runs, state, None) for state in states]


def plan_anchors_at_melting(diagram: FittedDiagram) -> list[Job]:
    """Return an anchor for each crystal of an element that has none near its melting point.

    Its heat capacity may peak there, which the few states of a T–x diagram do not resolve.
    """
    is_new = diagram.system.is_near_hull and diagram.system.choices.has_parents
    jobs = []
    for point in (point for point in diagram.transitions if is_new and point.kind == "transition"):
        runs, other = map(diagram.get_runs, point.phases)
        own = [state for state in runs.states if state.fraction == point.fractions[0]]
        near = [
            state for state in own if abs(np.log(state.temperature_K / point.mean)) < _NEAR_MELTING
        ]
        if other.phase.is_melt and runs.anchors.keys().isdisjoint(near):
            jobs += [
                first_anchor_job(runs, state) for state in sorted(filter(runs.may_anchor, near))[:1]
            ]
    return jobs


def further_jobs(diagram: FittedDiagram, targets: list[ErrorTarget]) -> tuple[list[Job], int]:
    """The jobs of the next round, and the steps that the goals would still take."""
    if not targets:
        return [], 0
    by_source = defaultdict(list)
    for phase in diagram.fits:
        by_source[phase.free_energy.own_terms[0].source].append(phase)
    forecasts = [_RunForecast(phases, targets) for phases in by_source.values()]
    # no steps tell of states at which a phase does not hold
    floors = [2 * forecast.predict_least_variances() for forecast in forecasts]
    wanted = np.concatenate([target.allowed for target in targets])
    spent = sum(runs.steps for runs in diagram.all_runs)
    most = min(GROWTH * spent, count_steps_for_goals(diagram.all_runs))
    if most > 0 and (sum(forecast.variances for forecast in forecasts) > wanted).any():
        pairs = zip((forecast.phase for forecast in forecasts), floors, strict=True)
        if jobs := [
            job for fit, own in pairs for job in _new_pressures(fit, targets, own > wanted)
        ]:
            return jobs, sum(job.steps for job in jobs) * len(
                temperatures(*diagram.system.temperatures_K)
            )
    allowed = np.maximum(wanted, sum(floors))
    is_met = (sum(forecast.variances for forecast in forecasts) <= allowed).all()
    # near the hull, the goals might leave no steps for a phase whose runs disagree
    doubted = (
        fit for fit in diagram.fits if is_met or (diagram.system.is_near_hull and fit.is_uneven)
    )
    jobs = [job for phase in doubted for job in confirm_doubts(phase)]
    if 0 < (steps := sum(job.steps for job in jobs)) <= most:
        return jobs, steps
    if is_met:
        return [], 0
    total = 0.0
    of_round = {forecast: forecast.added.copy() for forecast in forecasts}
    for forecast, job, _ in choose_jobs(forecasts, allowed):
        forecast.add(job, increment := forecast.choose_increment(job))
        if total < most:
            of_round[forecast] = forecast.added.copy()
        total += increment
        if total >= 1e3 * spent:
            break
    return [job for forecast in forecasts for job in forecast.make_jobs(of_round[forecast])], int(
        total
    )


def describe_standing(diagram: FittedDiagram, targets: Sequence[ErrorTarget], steps: int) -> str:
    """Return a line on the target that is farthest from its goal."""
    target = max(targets, key=lambda target: target.error / target.goal)
    spent = sum(runs.steps for runs in diagram.all_runs)
    if target.error <= target.goal:
        return f"after {spent} steps: the goals are met; {steps} more to test doubtful runs"
    found = [point.mean for point in diagram.transitions if point.balance is target.balance]
    value = f" {rounded(found[0], target.error, np.nan, 0.0)[0]}" if found else ""
    errors = f"± {target.error:.2g} {target.unit}".rstrip() + f", goal {target.goal:.2g}"
    n_rounded = float(f"{steps:.2g}")
    line = f"after {spent} steps: {target.name}{value} {errors}; about {n_rounded:.0f} more"
    n_allowed = count_steps_for_goals(diagram.all_runs)
    return f"{line}, but the limit allows only {n_allowed}" if n_allowed < steps else line
