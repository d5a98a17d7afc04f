"""The crashes of LAMMPS in the jobs of `quorum phases`.

Each leaves an empty file in the folder of its job, until the block is written. A block that has
crashed twice is not run again: it fails like one whose dynamics explode.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import replace
from typing import Any

from ...base.crashes import restart_after_crash
from ...base.files import CONTINUE, writing
from ...base.reasons import Problem
from ...errors import QuorumError
from ...lammps.stability import change_by
from ..blocks.store import Block
from ..planning.jobs import Job
from ..sampling.box import JobContext
from .runner import JobRunner

_MOST_CRASHES = 2
CRASHED = change_by(QuorumError("LAMMPS has crashed twice"))
_ADVICE = "resume with the same command, which leaves out a job that has crashed twice"


def run_despite_crashes(
    runner: JobRunner, context: JobContext, job: Job, facts: Mapping[str, Any]
) -> Iterator[Block]:
    """Yield the blocks of `runner.run_job`. A crash starts the command again, if it can."""
    folder = context.store.folder(job.kind, job.state)
    where = f"{job.phase} at {job.state.words(context.store.phase, context.system)}"
    problem = Problem(f"{where}: LAMMPS has crashed in the job {folder}", _ADVICE)
    potential = context.potential.fingerprint()  # a folder without blocks accepts another one
    is_root = context.comm.rank == 0
    blocks = iter(runner.run_job(context, job, facts))
    for k, number in enumerate(range(job.number, job.number + len(job.lengths))):
        # all ranks of a job may crash together, and then create the same file
        marks = [folder / f"crash-{number}-{potential}-{n + 1}" for n in range(_MOST_CRASHES)]
        if is_root:
            with writing(folder, CONTINUE):
                folder.mkdir(parents=True, exist_ok=True)
        n_crashes = context.comm.bcast(sum(path.exists() for path in marks) if is_root else None)
        if n_crashes < _MOST_CRASHES:
            with restart_after_crash(problem, marks[n_crashes]):
                block = next(blocks)
        else:
            rest = replace(job, number=number, lengths=job.lengths[k:])
            block = next(runner.run_job(replace(context, failure=CRASHED), rest, facts))
        try:
            yield block
        finally:
            for mark in marks[:n_crashes] if is_root else ():
                mark.unlink(missing_ok=True)
