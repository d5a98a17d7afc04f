"""The start of a phases.toml with [dft]: its checks, its lock, the search and then the loop."""

from __future__ import annotations

from collections.abc import Callable
from concurrent.futures import Executor
from dataclasses import replace

from .._active_learning.loop import LOCK, MET, PERSON, end_of
from .._active_learning.reference import make_reference
from .._dft.labeller import NeedsPerson, OutOfTime, Submitted
from .._dft.reference import describe_spin
from .._io.files import CONTINUE, STOPPED, lock, write_atomically, writing
from ..errors import QuorumError, few
from ..phases._inner import describe_idle_cores, elements_in, searched
from .crystals.moments import read_file_moments
from .input import check_named_crystals, make_start_file, read_diagram, read_search
from .programs import check_programs
from .rounds.adoption import adopt_folder, describe_adoption
from .rounds.exploration import make_loop, tell_as_start
from .rounds.loop import DiagramLoop
from .state import check_same_dft

Tell = Callable[[str], None]
_QUEUED = "queued.txt"  # the numbers of the batch jobs that the last start has left to wait for


def run_diagram(path: str, executor: Executor | None, tell: Tell) -> int:
    """Run a phases.toml with [dft] to its end; returns the exit code, as `learn` does."""
    return opened_and_run(path, executor, tell)[0]


def opened_and_run(
    path: str, executor: Executor | None, tell: Tell, submits_only: bool = False
) -> tuple[int, DiagramLoop | None]:
    """As `run_diagram`, and the loop unless it has not begun or waits for a queue.

    With `submits_only`, it returns as soon as a batch of calculations is in the queue.
    """
    try:
        return run_loop(path, executor, tell, submits_only)
    except NeedsPerson as error:
        tell(f"needs manual action: {error}")
        return PERSON, None


def run_loop(
    path: str, executor: Executor | None, tell: Tell, submits_only: bool = False
) -> tuple[int, DiagramLoop | None]:
    """As `opened_and_run`, but raises `NeedsPerson`."""
    file = read_diagram(path)
    if submits_only and not file.settings.dft.command:
        raise QuorumError(
            f"--submit: {path} has a calculator, expected a command that submits a job; give "
            'command = "sbatch --wait dft.sh {input} {output}" in its place, with the '
            "scripts of `quorum new phases --code espresso`"
        )
    check_programs(file)
    check_named_crystals(file)
    is_searched = read_search(file) is not None  # raises for a fault in [search]
    if not describe_adoption(file):
        check_same_dft(file)
    reference = replace(make_reference(file, executor), submits_only=submits_only)
    start = make_start_file(file)
    for_search = read_file_moments(file).add_to(
        reference if start is file else make_reference(start)
    )
    if (n_ranks := max(reference.n_ranks, for_search.n_ranks)) > 1:
        tell(f"{n_ranks} processes share the calculations of the model; at_once in [dft] sets this")
    if sentence := describe_idle_cores(file):
        tell(sentence)
    with writing(file.folder, CONTINUE):
        file.folder.mkdir(parents=True, exist_ok=True)
    end = end_of(file)
    with lock(file.folder / LOCK):
        (file.folder / _QUEUED).unlink(missing_ok=True)
        try:
            adopt_folder(file, tell)
            if not is_searched:
                tell(describe_spin(for_search, elements_in(file.settings.search.formula)))
            search = searched(
                start, for_search, end, tell if start is file else tell_as_start(file, tell)
            )
            loop = make_loop(file, search, reference, tell, end)
            for warning in loop.list_warnings():
                tell(warning)
            code = loop.run_steps()
        except Submitted as jobs:
            write_atomically(file.folder / _QUEUED, "".join(f"{x}\n" for x in jobs.args))
            fact = "no DFT job is in the queue; when Slurm takes jobs again"
            if jobs.args:
                listed = f"{len(jobs.args)} DFT jobs ({few(jobs.args)})"
                fact = f"in the queue: {listed}; when they have ended"
            tell(f"{fact}, resume with `quorum phases {path} --submit`")
            return STOPPED, None
        except OutOfTime:
            tell(f"stopped in the search for crystals; resume with `quorum phases {path}`")
            return STOPPED, None
        return (loop.code_of_end if code == MET else code), loop
