"""The runs at other compositions that a melting range needs: at its ends, as far as known."""

from __future__ import annotations

import math

import numpy as np

from ...base.arrays import Array
from ..fit.composition import Expansion
from ..fit.fitted_diagram import FittedDiagram
from ..fit.melting_range import End, Partition
from ..sampling.lengths import count_settling_steps
from ..sampling.state_run import COMPOSITION
from ..system.grid import State
from .goals import COMPOSITION_PART, goal_of_temperature
from .jobs import Job

_LEAST_STEPS, _BLOCK_STEPS = 2000, 8000  # of a job at one place, and of a block
_GROWTH = 2.0  # most steps of a round, over those so far
_MOST_FAILURES = 3  # of a phase, after which it gets no more runs
_MOST_VAGUE = 14  # blocks of its new phase, after which a vague end gets no more
_PARTITION_ERROR = 0.03  # relative
_ASIDE = 0.06  # times √c: a run lies so far beside its place, so that the runs tell the curvature
_WIDE = 0.06  # change of a fraction for which the middle of the way is run too
_LEAST_ATOMS = 3  # of an element in a box

_Place = tuple[Expansion, float, Array]  # a phase with a temperature and fractions


def composition_jobs(diagram: FittedDiagram) -> tuple[list[Job], str]:
    """The jobs of the next round, and a line on what they are for."""
    jobs: list[Job] = []
    line = ""
    for partition in diagram.partitions:
        phases = partition.crystal, partition.melt
        if max(len(expansion.failed) for expansion in phases) >= _MOST_FAILURES:
            continue
        places, factor, own_line = _next_places(diagram, partition)
        for phase, kelvin, fractions in places:
            n_places = sum(place[0] is phase for place in places)
            spent = sum(int(block["recorded_steps"]) for block in phase.blocks)
            steps = max(min(factor - 1, _GROWTH) * spent / n_places, _LEAST_STEPS)
            for _ in range(n := math.ceil(steps / _BLOCK_STEPS)):
                jobs.append(
                    _job(phase, kelvin, fractions, 100 * math.ceil(steps / (100 * n)), jobs)
                )
        line = line or own_line
    return jobs, line


def _next_places(diagram: FittedDiagram, partition: Partition) -> tuple[list[_Place], float, str]:
    """The places to run at, the factor on the steps that the goals need, and a line on that."""
    kelvin = partition.crossing.temperature_K
    if lacking := [
        expansion for expansion in (partition.crystal, partition.melt) if not expansion.blocks
    ]:
        line = f"next are the chemical potentials at {kelvin:.0f} K"
        return [(expansion, kelvin, expansion.fractions) for expansion in lacking], 1.0, line
    # an end that stays vague runs away, as where the crystal cannot dissolve an element
    ends = [
        end for end in partition.ends if not (end.is_vague and len(end.new.blocks) > _MOST_VAGUE)
    ]
    excesses = [_excess(diagram, end) for end in ends]
    factor, line = max(excesses, default=(0.0, ""))
    if any(end.is_vague for end in ends):  # find the place before many steps are spent there
        factor = 1.0
    elif factor <= 1 and all(end.is_measured for end in ends):
        return [], 1.0, ""
    places: list[_Place] = []
    for end in ends:
        kelvin, own, fractions = float(end.temperature.mean), end.old.fractions, end.fractions
        places += [(end.new, kelvin, fractions), (end.old, kelvin, own)]
        if np.abs(fractions - own).max() > _WIDE:
            places.append((end.new, kelvin, (fractions + own) / 2))
    return places, 1.15 * factor, line


def _excess(diagram: FittedDiagram, end: End) -> tuple[float, str]:
    """The largest variance by the chemical potentials over what is allowed, and a line on it."""
    goal_K, found = goal_of_temperature(diagram, end.temperature), end.partition
    halves = np.nan_to_num(found.model_error / found.mean / 2)
    goals = diagram.system.file.settings.goal.partition_error or np.maximum(
        _PARTITION_ERROR, halves
    )
    of_kelvin = (end.own_errors[0] / goal_K) ** 2 / COMPOSITION_PART
    relative = end.own_errors[1:] / found.mean
    line = (
        f"{end.temperature.origin.name}: {end.temperature.mean:.0f} ± "
        f"{end.temperature.sampling_error:.3g} K, goal {goal_K:.2g}; partition coefficients to "
        f"{relative.max():.0%}, goal {np.min(goals):.0%}"
    )
    return float(max(of_kelvin, np.max(relative / goals) ** 2)), line


def _job(phase: Expansion, kelvin: float, fractions: Array, steps: int, jobs: list[Job]) -> Job:
    """A job whose block follows those of `jobs`."""
    runs, name = phase.runs, phase.phase.name
    state = State(float(round(kelvin)), runs.system.pressures_GPa[0], 0.0)
    number = runs.store.next_number(COMPOSITION, state)
    number += sum((job.phase, job.state) == (name, state) for job in jobs)
    signs = np.random.default_rng([len(phase.blocks), len(jobs)]).choice([-1, 1], len(fractions))
    targets = fractions + _ASIDE * bool(phase.blocks) * signs * np.sqrt(fractions)
    targets = np.maximum(targets, _LEAST_ATOMS / runs.phase.n_atoms)
    targets /= targets.sum()
    start = min(runs.states, key=lambda other: abs(other.temperature_K - kelvin))
    knows_mu = phase.blocks and not runs.states[start].centring  # a driver finds its own
    mu_eV = phase.potentials_eV(kelvin, targets).tolist() if knows_mu else []
    in_all = steps + count_settling_steps(runs.phase)
    return Job(name, COMPOSITION, state, number, (steps,), in_all, start, (*targets,), (*mu_eV,))
