"""The rules that decide what `quorum phases` does next.

`decide` asks the `RULES` in their order, and the first one that has work gets the round. A rule
only reads its `Evidence`. So the run, `--status` and `--analyse` ask the same function.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from enum import Enum, auto
from typing import NamedTuple

from ...averages.distance import name_members
from ...base.reasons import Kind
from ...errors import few
from ..fit.fitted_diagram import FittedDiagram
from ..fit.link.term import Links
from ..fit.nuclei.term import Nuclei
from ..system.input import has_surrogate
from .additions import farthest, first_additions, plan_further_paths, plan_further_vacancies
from .adoption import adopt_crystal
from .boxes import change_transformed_box, change_unstable_box
from .bridges import plan_bridges
from .candidates import is_time_for_candidates, judge_candidates, plan_candidate, reopen_candidates
from .compositions import composition_jobs
from .evidence import Decision, Evidence
from .first_estimate import estimate_melting_K, needs_estimate, plan_estimate
from .job_kinds import get_job_kind
from .jobs import Job, complete_short_states, first_jobs, first_state_job, slower_jobs
from .links import find_fault_of_surrogate, plan_columns, plan_first_links, plan_further_links
from .member_links import plan_member_links
from .ranges import (
    Change,
    bound_low_meltings_K,
    early_range,
    estimated_range,
    keep_to_line,
    list_changes,
    other_range,
    range_of_ends,
    widen_early,
)
from .refinement import describe_standing, further_jobs, plan_anchors_at_melting
from .stranded import plan_stranded_states
from .widening import find_states_in_gaps, list_steps_between_unswapped, list_steps_to_threats


class Scope(Enum):
    """The runs that a rule needs. A command for one phase asks only the rules of `PHASE`."""

    PHASE = auto()  # those of each phase by itself
    RANGE = auto()  # the states of all phases
    HULL = auto()  # the free energies of a T–x diagram that is sampled near its hull
    DIAGRAM = auto()  # the whole first pass


class Voice(Enum):
    """The place in which a run gives the message of a decision."""

    TERMINAL = auto()
    LOG = auto()
    NONE = auto()


class Rule(NamedTuple):
    """A function that returns a `Decision`, or None if it has no work."""

    propose: Callable[[Evidence], Decision | None]
    scope: Scope
    # The sentence of `--status`, with the {message} of the decision, the kinds of its {jobs}, or
    # a remark on the {untried} candidates.
    status: str = "{message}"
    needs_budget: bool = False  # it is skipped once `most_steps` are spent
    voice: Voice = Voice.TERMINAL


def _run(jobs: Sequence[Job], message: str = "") -> Decision | None:
    return Decision(jobs, message=message) if jobs else None


def _restart(change: Change | None) -> Decision | None:
    if change is None:
        return None
    choices, message = change
    return Decision(choices=choices, message=message)


def _needs_estimate(evidence: Evidence) -> bool:
    has_work_for_all = evidence.n_groups <= 2 * len(evidence.all_runs)
    return has_work_for_all and needs_estimate(evidence.system, evidence.all_runs)


def sample_first_estimate(evidence: Evidence) -> Decision | None:
    """Run one state and one integration of each phase, before a guessed range is run whole."""
    return _run(plan_estimate(evidence.all_runs)) if _needs_estimate(evidence) else None


def move_range_to_estimate(evidence: Evidence) -> Decision | None:
    """Move a guessed range that misses the melting point of the first estimate."""
    if not _needs_estimate(evidence):
        return None
    return _restart(estimated_range(evidence.system, estimate_melting_K(evidence.all_runs)))


def move_range_by_failures(evidence: Evidence) -> Decision | None:
    """Move a range in which all crystals melt or all melts freeze, before its integrations run."""
    return _restart(early_range(evidence.system, evidence.all_runs))


def sample_first_pass(evidence: Evidence) -> Decision | None:
    """Run the states that each phase lacks, and then its thermodynamic integrations."""
    return _run([job for runs in evidence.all_runs for job in first_jobs(runs)])


def reduce_to_line(evidence: Evidence) -> Decision | None:
    """Keep a crystal at one composition if its first swaps fail."""
    return _restart(keep_to_line(evidence.system, evidence.all_runs))


def move_range_to_ends(evidence: Evidence) -> Decision | None:
    """Take the range of a T–x diagram from the melting points of its elements and compounds."""
    if evidence.first_meltings is None:
        return None
    kelvins = [melting.temperature_K for melting in evidence.first_meltings]
    kelvins += bound_low_meltings_K(evidence.all_runs)
    return _restart(range_of_ends(evidence.system, kelvins))


def widen_stable_solutions(evidence: Evidence) -> Decision | None:
    """Widen each solution whose last fraction lies on the hull."""
    _, open_ends = evidence.near_hull
    return _restart(widen_early(evidence.system, open_ends, evidence.fits)) if open_ends else None


def sample_near_hull(evidence: Evidence) -> Decision | None:
    """Extend the states of each phase as far as it comes near the hull."""
    steps, _ = evidence.near_hull
    return _run([first_state_job(*step) for step in steps])


def sample_first_corrections(evidence: Evidence) -> Decision | None:
    """Begin the path integrals, vacancies and tests of solubility of phases with a free energy."""
    jobs = []
    for runs in evidence.all_runs:
        if runs.anchors:
            jobs += first_additions(Nuclei(runs, runs.store.facts({})["masses_Da"]))
    return _run(jobs)


def stop_for_refit(evidence: Evidence) -> Decision | None:
    """End the runs of a surrogate that has failed a check, so that it is fitted again."""
    fault = find_fault_of_surrogate(evidence.diagram)
    return Decision(message=fault) if fault else None


def complete_separating_melts(evidence: Evidence) -> Decision | None:
    """Give full states to a melt that separates at some fraction, as it does so slowly."""
    melts = (runs for runs in evidence.all_runs if runs.phase.is_melt)
    jobs = [
        job
        for runs in melts
        if runs.phase.has_short_states and Kind.ORDERS in list_changes(runs)
        for job in complete_short_states(runs)
        if runs.phase.has_swaps_at(job.state.fraction)
    ]
    return _run(jobs)


def integrate_stranded_states(evidence: Evidence) -> Decision | None:
    """Give a free energy to each part of a solid solution that has lost its reference state."""
    jobs = [job for fit in evidence.diagram.fits for job in plan_stranded_states(fit)]
    if not jobs:
        return None
    return _run(jobs, f"some states of {jobs[0].phase} are cut off from its free energy")


def adopt_products(evidence: Evidence) -> Decision | None:
    """Try the crystal into which a phase has transformed or ordered, if the run lacks it."""
    return _restart(adopt_crystal(evidence.system, evidence.all_runs))


def estimate_candidates(evidence: Evidence) -> Decision | None:
    """Give short runs to the untried crystals once the range is settled, and then judge them."""
    diagram = evidence.diagram
    untried = evidence.system.untried
    if not evidence.candidates:
        if not untried or (evidence.has_budget and not is_time_for_candidates(diagram)):
            return None
        names = ", ".join(phase.name for phase in untried)
        opening = Decision(message=f"estimating the free energy of {names}", opens_candidates=True)
        return _run(plan_first_links(diagram)) or opening
    if change := adopt_crystal(evidence.system, evidence.candidates):
        return _restart(change)
    jobs = [job for runs in evidence.candidates for job in plan_candidate(diagram, runs)]
    if has_surrogate(evidence.system.file) and not jobs:
        links = (Links(runs) for runs in evidence.candidates if runs.anchors)
        jobs = [job for own in links for job in plan_columns(own)]
    return _run(jobs) or _restart(judge_candidates(diagram, evidence.candidates))


def repeat_unproven_estimates(evidence: Evidence) -> Decision | None:
    """Estimate a candidate again that an earlier release has left out without proof."""
    return _restart(reopen_candidates(evidence.diagram))


def hold_transformed_crystals(evidence: Evidence) -> Decision | None:
    """Change the box of a crystal that transforms at all states."""
    return None if evidence.has_glass else _restart(change_transformed_box(evidence.diagram))


def move_range_to_transition(evidence: Evidence) -> Decision | None:
    """Move the temperatures, or widen the fractions, if they miss a transition."""
    return _restart(other_range(evidence.diagram))


def enlarge_unstable_boxes(evidence: Evidence) -> Decision | None:
    """Change the box of a phase that is unstable where the diagram needs it."""
    return None if evidence.has_glass else _restart(change_unstable_box(evidence.diagram))


def integrate_near_melting(evidence: Evidence) -> Decision | None:
    """Add a thermodynamic integration near the melting point of each element of a T–x diagram."""
    return _run(plan_anchors_at_melting(evidence.diagram))


def link_surrogate(evidence: Evidence) -> Decision | None:
    """Measure the free-energy difference from a surrogate to the potential, where none is known."""
    jobs = plan_first_links(evidence.diagram)
    return _run(jobs, f"linking the surrogate to {evidence.potential.name}")


def slow_down_switches(evidence: Evidence) -> Decision | None:
    """Lengthen the switches of each thermodynamic integration that dissipates too much."""
    jobs = [job for runs in evidence.all_runs for job in slower_jobs(runs)]
    if not jobs:
        return None
    return _run(jobs, f"the switches of {jobs[0].phase} dissipate too much, and get more steps")


def sample_partial_order(evidence: Evidence) -> Decision | None:
    """Sample between order and disorder, to connect a superstructure with its solid solution."""
    jobs = [job for fit in evidence.diagram.fits for job in plan_bridges(fit)]
    if not jobs:
        return None
    names = few([job.phase for job in jobs])
    return _run(jobs, f"adding states between order and disorder for {names}")


def divide_unswapped_melts(evidence: Evidence) -> Decision | None:
    """Add compositions along the boundaries of a melt that accepts no swaps."""
    jobs = [first_state_job(*step) for step in list_steps_between_unswapped(evidence.diagram)]
    places = dict.fromkeys(f"{job.phase} at x = {job.state.fraction:g}" for job in jobs)
    return _run(jobs, f"a melt without swaps needs more compositions; adding {few([*places])}")


def locate_ends_of_solutions(evidence: Evidence) -> Decision | None:
    """Add states where a solid solution becomes unstable close to one of its phase boundaries."""
    jobs = [first_state_job(*pair, None) for pair in find_states_in_gaps(evidence.diagram)]
    places = dict.fromkeys(f"{job.phase} at x = {job.state.fraction:g}" for job in jobs)
    return _run(jobs, f"a solution ends near its boundary; adding states of {' and '.join(places)}")


def replace_extrapolations(evidence: Evidence) -> Decision | None:
    """Sample each phase at the states where its extrapolation decides an equilibrium."""
    jobs = [first_state_job(*step) for step in list_steps_to_threats(evidence.diagram)]
    if not jobs:
        return None
    names = few([*dict.fromkeys(job.phase for job in jobs)])
    return _run(jobs, f"{names} may be stable beyond the sampled states; adding states there")


def link_far_members(evidence: Evidence) -> Decision | None:
    """Run each member that is too far to reweight by itself, near its own transitions."""
    jobs = plan_member_links(evidence.diagram)
    members = sorted({job.member for job in jobs if job.member is not None})
    if not members:
        return None
    verb, pronoun = ("are", "their") if members[1:] else ("is", "its")
    fact = f"{name_members(members)} {verb} too far for reweighting"
    return _run(jobs, f"{fact}; linking {pronoun} own short runs")


def refine_links(evidence: Evidence) -> Decision | None:
    """Give more steps to the links of a surrogate, until they meet their share of each goal."""
    jobs = plan_further_links(evidence.diagram, evidence.targets)
    n_steps = sum(job.steps for job in jobs)
    return _run(jobs, f"the links get {n_steps} more steps of {evidence.potential.name}")


def refine_corrections(evidence: Evidence) -> Decision | None:
    """Give more steps to path integrals, vacancies and melting ranges, which share one round."""
    diagram = evidence.diagram
    proposals = [plan_further_paths(diagram, evidence.targets)]
    for vacancy in diagram.vacancies.values():
        name, error_meV, goal_meV = farthest(vacancy)
        message = f"{name}: ± {error_meV:.2g} meV, goal {goal_meV:.2g}"
        proposals.append((plan_further_vacancies(vacancy), message))
    proposals.append(composition_jobs(diagram))
    first_message = next((message for jobs, message in proposals if jobs), "")
    return _run([job for jobs, _ in proposals for job in jobs], first_message)


def refine_free_energies(evidence: Evidence) -> Decision | None:
    """Continue the states and integrations that lower the errors most for their cost."""
    jobs, n_steps_to_goals = further_jobs(evidence.diagram, evidence.targets)
    if not jobs:
        return None
    return _run(jobs, describe_standing(evidence.diagram, evidence.targets, n_steps_to_goals))


_NOT_RUN = "Some {jobs} have not run"
_FIRST_PASS = "Some states or thermodynamic integrations have not run{untried}"
_RESTART = "Further states are needed, as {message}"
_NEW_ESTIMATE = "A new estimate is needed, as {message}"
RULES = (
    # Find the range with as few runs as possible, and give each phase a free energy in it.
    Rule(sample_first_estimate, Scope.PHASE, _FIRST_PASS),
    Rule(move_range_to_estimate, Scope.PHASE, _RESTART),
    Rule(move_range_by_failures, Scope.RANGE, _RESTART),
    Rule(sample_first_pass, Scope.PHASE, _FIRST_PASS),
    Rule(reduce_to_line, Scope.HULL, _RESTART),
    Rule(complete_separating_melts, Scope.HULL, _NOT_RUN, needs_budget=True),
    Rule(move_range_to_ends, Scope.HULL, _RESTART),
    Rule(widen_stable_solutions, Scope.HULL, _RESTART, needs_budget=True, voice=Voice.LOG),
    Rule(sample_near_hull, Scope.HULL, _FIRST_PASS),
    Rule(sample_first_corrections, Scope.PHASE, _NOT_RUN),
    # Settle the phases, ranges and boxes, because steps outside the final ones are wasted.
    Rule(stop_for_refit, Scope.DIAGRAM, "Another fit is needed, as {message}", voice=Voice.NONE),
    Rule(integrate_stranded_states, Scope.DIAGRAM, _NOT_RUN, needs_budget=True),
    Rule(adopt_products, Scope.DIAGRAM, _NEW_ESTIMATE, needs_budget=True),
    Rule(estimate_candidates, Scope.DIAGRAM, _FIRST_PASS),
    Rule(repeat_unproven_estimates, Scope.DIAGRAM, _NEW_ESTIMATE),
    Rule(hold_transformed_crystals, Scope.DIAGRAM, _RESTART, needs_budget=True),
    Rule(move_range_to_transition, Scope.DIAGRAM, _RESTART, needs_budget=True),
    Rule(enlarge_unstable_boxes, Scope.DIAGRAM, _RESTART, needs_budget=True),
    # Then remove the systematic errors, which longer runs would not reduce.
    Rule(integrate_near_melting, Scope.DIAGRAM, _NOT_RUN, needs_budget=True),
    Rule(link_surrogate, Scope.DIAGRAM),  # a result without links is invalid
    Rule(slow_down_switches, Scope.DIAGRAM, needs_budget=True),
    Rule(sample_partial_order, Scope.DIAGRAM, needs_budget=True),
    Rule(divide_unswapped_melts, Scope.DIAGRAM, needs_budget=True),
    Rule(locate_ends_of_solutions, Scope.DIAGRAM, needs_budget=True),
    Rule(replace_extrapolations, Scope.DIAGRAM, needs_budget=True),
    Rule(link_far_members, Scope.DIAGRAM, _NOT_RUN, needs_budget=True),
    # Reduce the noise last. The corrections come first, as the runs get what they leave of a goal.
    Rule(refine_links, Scope.DIAGRAM, needs_budget=True),
    Rule(refine_corrections, Scope.DIAGRAM, needs_budget=True),
    Rule(refine_free_energies, Scope.DIAGRAM, needs_budget=True),
)


def _applies(rule: Rule, evidence: Evidence) -> bool:
    if evidence.is_partial and rule.scope is not Scope.PHASE:
        return False
    if rule.scope is Scope.HULL and not evidence.system.is_near_hull:
        return False
    return not rule.needs_budget or evidence.has_budget


def decide(evidence: Evidence) -> tuple[Rule, Decision] | None:
    """Return the first rule that has work, with its decision; None if the run is finished."""
    for rule in RULES:
        if rule.propose not in evidence.idle_rules and _applies(rule, evidence):
            if decision := rule.propose(evidence):
                return rule, decision
            evidence.idle_rules.add(rule.propose)
    return None


def describe_next_round(diagram: FittedDiagram) -> str:
    """Return a sentence on what a run would do next; "" if it is finished."""
    if not (outcome := decide(Evidence.from_diagram(diagram))):
        return ""
    rule, decision = outcome
    kinds = dict.fromkeys(get_job_kind(job.kind).plural for job in decision.jobs)
    names = ", ".join(phase.name for phase in diagram.system.untried)
    untried = f", including those of {names}" if names else ""
    return rule.status.format(message=decision.message, jobs=" and ".join(kinds), untried=untried)
