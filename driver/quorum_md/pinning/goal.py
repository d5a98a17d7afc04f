"""The decisions of a run with a goal: where each melt is pinned next, and for how long.

The crystal's own melt comes first, and every other one starts from its neighbour. Short runs find
the temperature by Newton's method. Those at the last temperature then grow until the goal is met.
"""

from __future__ import annotations

import math
from collections.abc import Iterator
from dataclasses import replace

import numpy as np

from ..base.progress_log import logger
from ..base.reasons import Kind
from ..units import BOLTZMANN_EV_K
from .checks import TOO_SHORT
from .input import PinInput
from .liquidus import ideal
from .melting import Branch, Point
from .plan import MeltPlan, Plan
from .report import Report, find_next_temperature_K

DEFAULT_ERROR = 0.01  # relative
_NEAR = 0.045  # largest relative distance over which enthalpies extrapolate to the root
_LONGEST_STEP = 0.12  # relative, from one temperature to the next
_LENGTH_FACTORS = 1.4, 3.0  # least and largest factor on the length of a run
_MIN_SAMPLING_FRACTION = 0.3  # of the target error; allowed for noise, even if the box leaves less
_ESTIMATING = TOO_SHORT | {"window"}  # refusals of runs that still point to the root
_SLOW = Kind.SHORT_RUN, Kind.RUNS_DISAGREE


def advance(plan: Plan, settings: PinInput, report: Report) -> bool:
    """Extend a plan in place with the runs that the results so far call for.

    These may be longer runs, further temperatures and further melts.

    Args:
        report: the analysis of all jobs so far.

    Returns:
        True if there is more to run.
    """
    branches = {x.liquid_fraction: x for x in report.branches}
    is_changed = False
    settled = {}  # the branches whose temperature is found, or cannot be
    for melt in (x for x in plan.melts if x.fraction in (None, *settings.liquid.fractions)):
        n_temperatures = len(melt.temperatures_K)
        if not any(
            p.temperature_K == melt.temperatures_K[-1] for p in _list_points(branches, melt)
        ):
            melt.ending = (
                f"no pinned run can begin at {melt.temperatures_K[-1]:g} K; see prepared.dat"
            )
            continue
        branch = branches[melt.fraction]
        needs_more_runs = _advance_melt(melt, branch, settings)
        is_changed |= needs_more_runs
        fit = branch.melting if len(melt.temperatures_K) == n_temperatures else None
        is_known = fit and not _is_slow(branch) and fit.sampling_error < _NEAR / 2 * fit.mean
        if is_known or not needs_more_runs:
            settled[melt.fraction] = branch
    for melt in _begin_neighbours(plan, settings, settled, report):
        plan.melts.append(melt)
        is_changed = True
    return is_changed


def _is_slow(branch: Branch) -> bool:
    """Return whether a melting point rests on runs that are too short for their interfaces."""
    reasons = branch.melting.reason_details if branch.melting else []
    return any(reason.kind in _SLOW for reason in reasons)


def _list_points(branches: dict[float | None, Branch], melt: MeltPlan) -> list[Point]:
    """Return the analysed points (one per temperature) of a melt; empty if it has none yet.

    `branches` has the results of all melts, keyed by their requested composition.
    """
    return branches[melt.fraction].points if melt.fraction in branches else []


def name_melt(fraction: float | None) -> str:
    """Name a melt in a message; None stands for the composition of the crystal."""
    return "the crystal's melt" if fraction is None else f"the melt at x = {fraction:g}"


def _advance_melt(melt: MeltPlan, branch: Branch, settings: PinInput) -> bool:
    """Change a melt's plan in place to longer runs or another temperature, if it needs either.

    Args:
        branch: the results of this melt so far.

    Returns:
        True if there is more to run. False if the search has ended, in which case `melt.ending` is
        empty if the goal is met, and otherwise says why it is not.
    """
    last = next(p for p in branch.points if p.temperature_K == melt.temperatures_K[-1])
    kinds = {refusal.kind for run in last.runs for refusal in run.refused}
    fit = branch.melting
    melt.ending = ""
    root_K = _estimate_root_K(last)
    # the sampling error of the root widens the range in which it counts as near the runs
    reach_K = _NEAR * last.temperature_K + (fit.sampling_error if fit else 0.0)
    if kinds and kinds <= TOO_SHORT and not (root_K and _is_far(last, root_K)):
        return _extend(melt, settings, 2.0, "its runs are too short for their interfaces")
    if fit is None or not last.good or abs(fit.mean - last.temperature_K) > reach_K:
        return _move(melt, branch, last, settings)
    goal_K = settings.goal.error_K or DEFAULT_ERROR * fit.mean
    irreducible_K = math.hypot(branch.size_error_K, last.link_error_eV / fit.slope_eV_K)
    statistical_K = math.sqrt(max(fit.sampling_error**2 - irreducible_K**2, 0))
    allowed_K = math.sqrt(max(goal_K**2 - irreducible_K**2, (_MIN_SAMPLING_FRACTION * goal_K) ** 2))
    state = f"{fit.mean:.5g} ± {fit.sampling_error:.2g} K, goal {goal_K:.2g}"
    if statistical_K <= allowed_K:
        state += ", but its interfaces have moved too little"
    if statistical_K > allowed_K or _is_slow(branch):
        return _extend(melt, settings, 1.1 * (statistical_K / allowed_K) ** 2, state)
    if abs(fit.mean - last.temperature_K) > _NEAR * last.temperature_K:
        return _move(melt, branch, last, settings)
    if fit.sampling_error > goal_K:
        causes = "its box and its links leave" if last.link_error_eV else "its box alone leaves"
        melt.ending = f"{causes} {irreducible_K:.2g} K; give [run] more atoms, or allow that error"
    return False


def _estimate_root_K(point: Point) -> float | None:
    """Estimate the temperature at which Δμ = 0, by one Newton step from the runs of a point.

    Refused runs count too, if their Δμ could be computed. The result is None if no run has a Δμ, or
    if the enthalpy of fusion, which gives the slope, is unknown.
    """
    values_eV = [run.mean.delta_mu_eV for run in point.runs if run.mean]
    if not (values_eV and point.fusion):
        return None
    enthalpy_eV = point.fusion.enthalpy_eV.value
    delta_mu_eV = max(float(np.mean(values_eV)) + point.link_shift_eV, -enthalpy_eV / 2)
    return point.temperature_K * enthalpy_eV / (enthalpy_eV + delta_mu_eV)


def _is_far(point: Point, root_K: float) -> bool:
    """Return whether all runs of a point put Δμ = 0 over 4.5 % away in T, on the same side.

    `root_K` is the estimate from all runs together. It stands in for a run that gives none.
    """
    roots_K = [_estimate_root_K(replace(point, runs=[run])) or root_K for run in point.runs]
    distances = np.array(roots_K) / point.temperature_K - 1
    return bool(distances.min() > _NEAR or distances.max() < -_NEAR)


def _extend(melt: MeltPlan, settings: PinInput, factor: float, state: str) -> bool:
    """Lengthen the planned pinned runs at a melt's last temperature, in place.

    Args:
        factor: the wanted ratio of new to old length, which is clipped to `_LENGTH_FACTORS`.
        state: a phrase on the result so far, for the log.

    Returns:
        False if the runs already have the most_steps of [goal]; `melt.ending` then says so.
    """
    run = settings.run
    growth = float(np.clip(factor, *_LENGTH_FACTORS))
    wanted = min(growth * melt.steps[-1], settings.goal.most_steps)
    steps = math.ceil(wanted / run.interval_steps) * run.interval_steps
    if steps <= melt.steps[-1]:
        melt.ending = f"its runs have {melt.steps[-1]} steps; raise most_steps in [goal]"
        return False
    melt.steps = *melt.steps[:-1], steps
    logger.info(f"{name_melt(melt.fraction)}: {state}; continuing to {steps} steps")
    return True


def _move(melt: MeltPlan, branch: Branch, last: Point, settings: PinInput) -> bool:
    """Add the next temperature to a melt's plan, at most 12 % away from the last one.

    Args:
        branch: the results of this melt so far.
        last: its result at the last temperature of the plan.

    Returns:
        False if no new temperature can be chosen, or the melt already has as many as at_most of
        [state] allows. `melt.ending` then gives the reason.
    """
    kinds = {refusal.kind for run in last.runs for refusal in run.refused}
    next_K = _estimate_root_K(last) if last.good or kinds <= _ESTIMATING else None
    next_K = next_K or _leave_one_phase_K(last)
    next_K = next_K or find_next_temperature_K(branch, _LONGEST_STEP / 2)
    if next_K is None:
        melt.ending = "no further temperature can be chosen"
        return False
    ends_K = last.temperature_K * (1 + _LONGEST_STEP * np.array([-1, 1]))
    next_K = round(float(np.clip(next_K, *ends_K)), 1)
    if next_K in melt.temperatures_K or len(melt.temperatures_K) >= settings.state.at_most:
        melt.ending = f"the next temperature would be {next_K:g} K; raise at_most in [state]"
        return False
    melt.temperatures_K += (next_K,)
    melt.steps += (settings.run.production_steps,)
    logger.info(f"{name_melt(melt.fraction)}: next temperature {next_K:g} K")
    return True


def _leave_one_phase_K(point: Point) -> float | None:
    """Return another temperature if both bulk runs of a point have ended in the same phase.

    It is 12 % lower if the crystal has melted, and otherwise 12 % higher. The result is None if no
    run of the point was refused because its bulk phases are alike.
    """
    for refusal in (x for run in point.runs for x in run.refused if "q_solid" in x.numbers):
        job = point.runs[0].job
        # Q counts crystalline atoms, or is the root of their number
        crystal = job.n_atoms**0.5 if job.is_fourier_mode else job.n_atoms
        has_melted = refusal.numbers["q_solid"] < crystal / 4
        return point.temperature_K * (1 - _LONGEST_STEP if has_melted else 1 + _LONGEST_STEP)
    return None


def _begin_neighbours(
    plan: Plan, settings: PinInput, settled: dict[float | None, Branch], report: Report
) -> Iterator[MeltPlan]:
    """Yield a plan for each requested melt that has not begun and can begin now.

    A melt waits until its neighbour in composition, on the side of the crystal, is settled. Its
    first temperature is extrapolated from the nearest melt on that side that has a melting point.
    If there is none, it is the last temperature of the crystal's own melt.

    Args:
        settled: the results of the melts whose temperature is found or cannot be found, keyed by
            their composition; None stands for that of the crystal.
    """
    x_s = report.solid_fraction
    fractions = settings.liquid.fractions
    for x in (x for x in fractions if plan.find(x) is None):
        inner = [y for y in fractions if 0 <= (y - x_s) / (x - x_s or math.inf) < 1 and y != x]
        chain = [*sorted(inner, key=lambda y: abs(y - x)), None]
        if chain[0] not in settled:
            continue
        known = (settled[y] for y in chain if y in settled and settled[y].melting)
        neighbour = next(known, None)
        if neighbour is None:
            kelvin = plan.melts[0].temperatures_K[-1]
        else:
            kelvin = _extrapolate_K(neighbour, x, x_s)
        logger.info(f"{name_melt(x)}: beginning at {kelvin:g} K")
        yield MeltPlan(x, (kelvin,), (settings.run.production_steps,))


def _extrapolate_K(neighbour: Branch, x: float, x_s: float) -> float:
    """Extrapolate the liquidus temperature from a neighbouring melt, as for an ideal solution.

    Args:
        neighbour: the results of a melt that has a melting point.
        x: the fraction of the first element in the new melt.
        x_s: that fraction in the crystal.
    """
    assert neighbour.melting is not None
    fractions = np.clip([neighbour.melt_fraction, x], 0.01, 0.99)
    entropy_eV_K = -BOLTZMANN_EV_K * np.diff(ideal(fractions, x_s))[0]
    slope_eV_K = neighbour.melting.slope_eV_K
    return round(neighbour.melting.mean * slope_eV_K / (slope_eV_K + entropy_eV_K), 1)
