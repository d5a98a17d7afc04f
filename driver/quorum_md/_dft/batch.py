"""A batch of calculations, in as many portions as the limits of a queue require."""

from __future__ import annotations

from collections.abc import Callable, Generator, Sequence
from contextlib import closing
from time import sleep

from .._io.files import OutOfTime as OutOfTime
from ..errors import QuorumError, progress
from .jobs import Deferred, InQueue, Job, Refused, side_by_side
from .reference import Reference

_RETRY_S = 60.0  # after a portion of which Slurm has accepted nothing


class NeedsPerson(QuorumError):
    """The loop cannot go on by itself."""


class Submitted(OutOfTime):
    """Batch jobs, whose numbers are the arguments, are in the queue, and nobody waits for them."""


def run_batch(
    jobs: Sequence[Job],
    reference: Reference,
    left_s: Callable[[], float | None],
    tell: Callable[[str], None],
) -> Generator[tuple[str, str], None, None]:
    """Run jobs, and yield the name and the problem of each one that ends.

    Raises:
        OutOfTime: `left_s()` seconds have passed.
        Submitted: the reference only submits, and jobs are in the queue or wait for a place there.
        NeedsPerson: Slurm refuses a job for a reason that will not pass.
    """
    earlier = {number for job in jobs for number in job.read_submitted()}
    with progress(len(jobs), "DFT", "structures") as bar:
        while jobs:
            queued: dict[str, Job] = {}
            deferred: list[Job] = []
            with closing(_run_portion(jobs, reference, left_s)) as ended:
                for job, outcome in ended:
                    if isinstance(outcome, InQueue):
                        queued |= dict.fromkeys(outcome.split(), job)
                    elif isinstance(outcome, Deferred):
                        if not deferred:
                            tell(
                                f"Slurm takes no more jobs now ({outcome}); the rest follows later"
                            )
                        deferred.append(job)
                    else:
                        yield job.folder.name, outcome
                        bar.update()
            if reference.submits_only and (queued or deferred):
                numbers = sorted(queued, key=int)
                # a full queue needs a place for the job that continues the run
                can_spare = deferred and len(numbers) > 1 and numbers[-1] not in earlier
                if can_spare and queued[numbers[-1]].withdraw():
                    numbers.pop()
                raise Submitted(*numbers)
            if len(deferred) == len(jobs):
                if (seconds := left_s()) is not None and seconds < _RETRY_S:
                    raise OutOfTime
                sleep(_RETRY_S)
            jobs = deferred


def _run_portion(
    jobs: Sequence[Job], reference: Reference, left_s: Callable[[], float | None]
) -> Generator[tuple[Job, str], None, None]:
    """Yield each job with its outcome. A refusal is raised last, so as to cancel no other job."""
    refusal = ""
    try:
        with closing(side_by_side(jobs, reference.executor, reference.n_parallel, left_s)) as ended:
            for job, outcome in ended:
                if isinstance(outcome, Refused):
                    refusal = f"{job.folder}: Slurm has refused the job ({outcome})"
                else:
                    yield job, outcome
    except TimeoutError:
        raise OutOfTime from None
    if refusal:
        raise NeedsPerson(f"{refusal}; correct its script or options, and start again")
