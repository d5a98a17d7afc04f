"""The interface between the planning of `quorum phases` and whatever runs its jobs."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Any, Protocol

from ..blocks.store import Block
from ..planning.job_kinds import get_job_kind
from ..planning.jobs import Job
from ..sampling.box import JobContext
from ..sampling.checks import checked_facts
from ..sampling.turns import list_turn_commands
from .cost import STEP_S, TURN_S, time_step_s


class JobRunner(Protocol):
    """A source of the blocks from which the workflow fits its free energies."""

    def check_phase(self, context: JobContext) -> dict[str, Any]:
        """Return the facts of a phase for phase.json; raise `QuorumError` if it cannot run."""

    def run_job(self, context: JobContext, job: Job, facts: Mapping[str, Any]) -> Iterator[Block]:
        """Yield a block for each of the lengths of a job, or raise `StoppedError`.

        All ranks of the job call this. The workflow stores each block before it asks for the next
        one, and asks for none after a block that has left its phase.
        """


class LammpsRunner:
    """Runs the jobs by molecular dynamics in LAMMPS."""

    def check_phase(self, context: JobContext) -> dict[str, Any]:
        styles = [
            line.words[1] for line in context.potential.lines if line.words[0] == "pair_style"
        ]
        facts = checked_facts(context) | {
            "is_eam": any(style.startswith("eam") for style in styles[-1:])
        }
        if context.potential.has_model and facts["n_members"] > 1:
            facts[TURN_S] = time_step_s(context, facts, *list_turn_commands(context))
        return facts | {STEP_S: time_step_s(context, facts)}

    def run_job(self, context: JobContext, job: Job, facts: Mapping[str, Any]) -> Iterator[Block]:
        kind = get_job_kind(job.kind)
        start = share_start(context, job, facts)
        run_block = kind.choose_runner(context, job)
        for number, length in enumerate(job.lengths, job.number):
            block = run_block(context, job.state, number, length, start)
            yield block
            start = start if kind.restarts else block


def share_start(context: JobContext, job: Job, facts: Mapping[str, Any]) -> Any:
    """Return the start of a job on all its ranks; the first one reads it."""
    read_start = get_job_kind(job.kind).read_start
    return context.comm.bcast(read_start(context, job, facts) if context.comm.rank == 0 else None)
