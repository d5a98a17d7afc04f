"""The links to run next: one in each column of a phase, then those that lower the errors most."""

from __future__ import annotations

from collections.abc import Sequence
from itertools import islice

import numpy as np

from ...base.arrays import Array
from ...base.reasons import Kind, kind_of
from ...diagram.domain import RUNG
from ...diagram.results import MetastablePhase
from ...diagram.surface import apply_each
from ...units import thermal_energy_eV
from ..blocks.store import Block, is_by_pairs
from ..fit.fitted_diagram import FittedDiagram
from ..fit.free_energy import PhaseFit
from ..fit.link.estimate import WIDEST_KT, estimate_link
from ..fit.link.term import Links, list_data
from ..fit.phase_runs import PhaseRuns
from ..sampling.link_run import LEAST_STEPS, LINK, count_evaluations
from ..system.grid import State
from ..system.input import has_surrogate
from ..system.phase import Phase
from ..system.surrogate_rounds import SurrogateRounds
from .allocation import GROWTH, ErrorForecast, choose_jobs
from .goals import ErrorTarget, list_error_targets, stack_responses
from .jobs import Job

_MOST_REFITS = 1
_OF_SURROGATE = Kind.RUN_FAILS, Kind.BOILS, Kind.COLLAPSES, Kind.STICKS  # losses of a whole phase
_MOST_FAILURES = 2  # of the links of a column
_LINK_PART = 0.5  # of the variance that a goal leaves to the links and the runs together
_LEAST_PART = 0.15  # of the goal's variance, if other errors leave less
_LONGEST_BLOCK = 6  # in shortest ones
_DEFAULT_SHARE = 0.06  # steps of the links over those of the surrogate, up to which a default holds
_LEAST_GAIN = 0.002  # part of the excess variances that a further block must remove
_FRACTION_STEP = 0.1  # is as far as one rung of the temperature


def make_link_job(runs: PhaseRuns, state: State, n_steps: int = LEAST_STEPS) -> Job:
    """Return the next block of a link. Without steps, the potential only scores frames."""
    number = runs.store.next_number(LINK, state)
    return Job(runs.phase.name, LINK, state, number, (n_steps,), count_evaluations(n_steps))


def fails_check(phase: Phase, state: State, block: Block) -> bool:
    """Return whether one block of a link, taken by itself, speaks against the surrogate."""
    if block["change"]:
        return bool(block["is_refuted"])
    return bool(block["recorded_steps"] and estimate_link(state, phase.n_atoms, [block]).fault)


def find_fault_of_surrogate(diagram: FittedDiagram) -> str:
    """Return the fact for which the surrogate is to be fitted again; "" if none, or if it was."""
    file = diagram.system.file
    if not has_surrogate(file) or SurrogateRounds.read(file.folder).n_refits >= _MOST_REFITS:
        return ""
    remote = {
        metastable.phase for metastable in diagram.metastable_phases if _is_beyond_links(metastable)
    }
    links = (fit.links for fit in diagram.fits if fit.links)
    decisive = (
        own_links
        for own_links in links
        if not (own_links.measured and own_links.runs.phase.name in remote)
    )
    facts = [fault.fact for own in decisive for fault in own.faults.values()]
    return next(iter([*facts, *list_losses_by_surrogate(diagram)]), "")


def _is_beyond_links(phase: MetastablePhase) -> bool:
    """Return whether a phase lies farther above the hull than any link could move it."""
    least_eV = phase.distance.mean - 2 * phase.distance.sampling_error
    return bool(least_eV > WIDEST_KT * thermal_energy_eV(phase.temperature_K))


def list_losses_by_surrogate(diagram: FittedDiagram) -> list[str]:
    """Return a fact for each failure by which the surrogate's own runs have lost a phase."""
    facts = []
    for runs in (runs for runs in diagram.all_runs if not runs.is_dispensable):
        blocks = runs.store.all_blocks("anchor" if runs.states else "state")
        changes = [block["change"] for block in blocks if not is_by_pairs(block)]
        kinds = (Kind.STICKS,) if runs.anchors else _OF_SURROGATE
        name = runs.phase.name
        facts += [
            f"the surrogate fails for {name}: {change}"
            for change in changes
            if kind_of(change) in kinds
        ]
    return facts


def plan_first_links(
    diagram: FittedDiagram, targets: Sequence[ErrorTarget] | None = None
) -> list[Job]:
    """Return the links that the phases of a diagram lack; none without a surrogate."""
    lacking = [fit.links for fit in diagram.fits if fit.links and plan_columns(fit.links)]
    targets = list_error_targets(diagram) if lacking and targets is None else targets
    return [job for links in lacking for job in plan_columns(links, targets or ())]


def plan_columns(links: Links, error_targets: Sequence[ErrorTarget] = ()) -> list[Job]:
    """Return a link for each column that lacks one, at the state that is nearest to the targets.

    In a column without swaps, the members of a committee then score frames at a second state,
    which gives their entropies.
    """
    runs = links.runs
    name = runs.phase.name
    targets = [
        target.balance.stencils[name].states[:, 0]
        for target in error_targets
        if name in target.balance.stencils
    ]
    has_members = links.count_members() > 1
    jobs = []
    for column in (column for column in runs.columns.values() if column.held):
        n_wanted = 2 if has_members and not runs.phase.has_swaps_at(column.fraction) else 1
        is_linked = any(state in links.measured for state in column.held)
        n_scored = sum(state in links.scored for state in column.held)
        n_failed = sum(state in links.failed for state in column.held)
        untried = [state for state in column.held if state not in links.blocks]
        if untried and (n_scored < n_wanted or not is_linked) and n_failed < _MOST_FAILURES:
            places = np.vstack(targets or [np.mean(column.held, axis=0)])
            distances = _measure_distances(runs, untried, places)
            distances += [*map(links.is_at_edge, untried)]
            n_steps = 0 if is_linked else LEAST_STEPS
            jobs.append(make_link_job(runs, untried[distances.argmin()], n_steps))
    return jobs


def _measure_distances(runs: PhaseRuns, states: Sequence[State], places: Array) -> Array:
    """Return the distance of each state from the nearest of some places, in rungs."""
    gaps = np.array(states)[:, None] - places
    gaps[..., 0] /= places[:, 0]
    steps = RUNG - 1, np.ptp(runs.system.pressures_GPa) / 10 + 1e-9, _FRACTION_STEP
    return np.asarray(np.linalg.norm(gaps / steps, axis=-1).min(axis=1))


class _LinkForecast(ErrorForecast):
    """The forecast for the links of a phase. A state has the errors of the nearest link."""

    def __init__(self, fit: PhaseFit, links: Links, targets: Sequence[ErrorTarget]) -> None:
        self.runs = runs = fit.runs
        self.states = [state for state in runs.states if state not in links.failed]
        _, source, surface = next(term for term in fit.free_energy.own_terms if term.name == LINK)
        known = [*links.measured]
        rows = []
        for state in self.states:
            nearest = known[_measure_distances(runs, known, np.array([state])).argmin()]
            link = links.measured[nearest]
            data = list_data(link, state, runs.states[state].volume_A3, runs)
            stencils, _, errors = zip(*data, strict=True)
            weights = link.steps**-0.5 / np.array(errors)[:, None]
            rows.append(weights * apply_each(stencils, surface.basis) @ surface.root)
        responses = stack_responses(targets, source, surface.root.shape[1])
        # the first block at a new state may tell all that it can, so whole blocks are compared
        super().__init__(responses, rows, [1 / LEAST_STEPS] * len(rows), LEAST_STEPS)


def plan_further_links(diagram: FittedDiagram, targets: Sequence[ErrorTarget]) -> list[Job]:
    """Return further blocks until the links leave room for the runs in each goal."""
    linked = [(fit, fit.links) for fit in diagram.fits if fit.links]
    # no steps of the potential mend a phase whose links have all failed their checks
    sound = [(fit, links) for fit, links in linked if links.measured.keys() - links.faults.keys()]
    if not (targets and sound):
        return []
    forecasts = [_LinkForecast(fit, links, targets) for fit, links in sound]
    allowed = np.concatenate([*map(_allow_variances, targets)])
    n_blocks = sum(link.steps for _, own in linked for link in own.measured.values()) // LEAST_STEPS
    n_most = int(GROWTH * n_blocks)
    if not any(target.is_asked for target in targets):
        steps = _DEFAULT_SHARE * sum(runs.steps for runs in diagram.all_runs)
        n_most = min(n_most, int(steps / LEAST_STEPS) - n_blocks)
    for forecast, job, gain in islice(choose_jobs(forecasts, allowed, margin=1.0), max(n_most, 0)):
        if gain <= _LEAST_GAIN or forecast.added[job] == _LONGEST_BLOCK * LEAST_STEPS:
            break
        forecast.add(job, LEAST_STEPS)
    return [
        make_link_job(forecast.runs, state, int(steps))
        for forecast in forecasts
        for state, steps in zip(forecast.states, forecast.added, strict=True)
        if steps
    ]


def _allow_variances(target: ErrorTarget) -> Array:
    """Return the variances (m,) that the links may give to a target."""
    lasting = target.balance.fixed_variance - target.balance.sum_variances(LINK)
    least = _LEAST_PART * np.maximum(target.goal**2, lasting)
    return np.asarray(np.maximum(_LINK_PART * (target.goal**2 - lasting), least))
