"""The part of the results that concerns the runs of far members."""

from __future__ import annotations

from typing import Any

from ...averages.distance import name_members
from ..fit.fitted_diagram import FittedDiagram
from ..fit.link.member_term import MemberRun, read_member_runs, sum_member_costs
from ..fit.phase_runs import PhaseRuns
from ..sampling.member_run import MEMBER


def describe_member_links(diagram: FittedDiagram) -> list[str]:
    """Return a sentence on the members that have run by themselves, if any have."""
    if not (members := diagram.linked_members):
        return []
    cost = sum(map(sum_member_costs, diagram.all_runs))
    verb, pronoun = ("are", "their") if members[1:] else ("is", "its")
    return [
        f"{name_members(members)} {verb} taken from {pronoun} own runs where ε is too large; all "
        f"runs of members have cost as much as {cost:.0f} steps of the potential"
    ]


def describe_member_steps(runs: PhaseRuns) -> list[str]:
    """Return a line of the status on the runs of members in a phase, if there are any."""
    if not (blocks := runs.store.all_blocks(MEMBER)):
        return []
    members = name_members(sorted({int(block["member"]) for block in blocks}))
    n_steps = sum(int(block["steps"]) for block in blocks)
    return [f"in {runs.phase.name}, the own runs of {members} have taken {n_steps} steps"]


def collect_member_links(runs: PhaseRuns) -> dict[str, Any]:
    """Return the runs of the members in a phase for JSON."""
    return {"member_links": [*map(_collect_run, read_member_runs(runs))]}


def _collect_run(run: MemberRun) -> dict[str, Any]:
    estimate = run.estimate
    return run.planned._asdict() | {
        "member": run.link.member,
        "member_temperature_K": run.link.temperature_K,
        "distance": estimate.distance if estimate else None,
        "sampling_error_kT": estimate.difference.error if estimate else None,
        "steps": int(run.block["steps"]),
        "fault": run.link.fault or None,
    }
