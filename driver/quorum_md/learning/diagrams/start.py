"""The start of a phases.toml with [dft]: its checks, its lock, the search and then the loop."""

from __future__ import annotations

from collections.abc import Callable
from concurrent.futures import Executor
from contextlib import nullcontext
from dataclasses import replace

from ...base.files import CONTINUE, STOPPED, lock, write_atomically, writing
from ...base.mpi import count_started_ranks
from ...base.progress_log import logger
from ...errors import QuorumError, few
from ...models.dft.code import Code
from ...models.dft.labeller import NeedsUser, OutOfTime, Submitted
from ...models.dft.reference import describe_spin
from ...phases.execution.ranks import describe_idle_cores
from ...phases.search.by_reference import searched
from ...phases.system.prototypes import elements_in
from ..common.fitter import find_start
from ..common.loop import CONVERGED, LOCK, NEEDS_USER, end_of
from ..common.programs import check_engine_and_folder, check_mpi, has_fix_gjf
from ..common.tables import make_reference, naming_teacher
from .crystals import read_file_moments
from .exploration import adopt_folder, describe_adoption, make_loop, naming_start
from .input import DiagramFile, check_named_crystals, make_start_file, read_diagram, read_search
from .loop import DiagramLoop
from .state import check_same_dft

# --------------------------------------------------------------------------------------------------
# The check of the programs that a phases.toml with [dft] needs.


def check_codes(file: DiagramFile, check: Callable[[Code], None]) -> None:
    """Apply a check to the reference and to `start`; its `QuorumError` then names the table."""
    files = [file, make_start_file(file)] if file.settings.dft.start else [file]
    for own in files:
        try:
            check(replace(make_reference(own).code, is_start=own is not file))
        except QuorumError as error:
            raise file.error("dft", str(error)) from error


def check_programs(file: DiagramFile) -> None:
    """Raise `QuorumError` if DFT, LAMMPS, the first model or the folder cannot be used."""
    if (n_started := count_started_ranks()) > 1:
        raise QuorumError(
            f"{file.path}: was started {n_started} times, but with [dft] the command starts its "
            f"own ranks; leave out the launcher, and give ranks = {n_started} in [run]"
        )
    check_codes(file, lambda code: code.check(file.folder / "dft" / "name"))
    check_engine_and_folder(file, needs_lammps=True)
    if not has_fix_gjf():
        raise file.error("run", "LAMMPS lacks fix gjf, which it has since 22 Jul 2025; update it")
    check_mpi(file)
    if file.settings.potential.model:
        from ...models.density.properties import potential_of

        try:
            potential_of(find_start(file))
        except QuorumError as error:
            raise file.error("potential", f"model: cannot be fine-tuned: {error}") from error


# --------------------------------------------------------------------------------------------------
# The start of a phases.toml with [dft]: its checks, its lock, the search and then the loop.

_QUEUED = "queued.txt"  # the numbers of the batch jobs that the last start has left to wait for


def run_diagram(path: str, executor: Executor | None) -> int:
    """Run a phases.toml with [dft] to its end; returns the exit code, as `learn` does."""
    return opened_and_run(path, executor)[0]


def opened_and_run(
    path: str, executor: Executor | None, submits_only: bool = False
) -> tuple[int, DiagramLoop | None]:
    """As `run_diagram`, and the loop unless it has not begun or waits for a queue.

    With `submits_only`, it returns as soon as a batch of calculations is in the queue.
    """
    try:
        return run_loop(path, executor, submits_only)
    except NeedsUser as error:
        logger.info(f"needs manual action: {error}")
        return NEEDS_USER, None


def run_loop(
    path: str, executor: Executor | None, submits_only: bool = False
) -> tuple[int, DiagramLoop | None]:
    """As `opened_and_run`, but raises `NeedsUser`."""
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
        logger.info(
            f"{n_ranks} processes share the calculations of the model; at_once in [dft] sets this"
        )
    if sentence := describe_idle_cores(file):
        logger.info(sentence)
    with writing(file.folder, CONTINUE):
        file.folder.mkdir(parents=True, exist_ok=True)
    end = end_of(file)
    with lock(file.folder / LOCK), naming_teacher(file):
        (file.folder / _QUEUED).unlink(missing_ok=True)
        try:
            adopt_folder(file)
            if not is_searched:
                logger.info(describe_spin(for_search, elements_in(file.settings.search.formula)))
            with nullcontext() if start is file else naming_start(file):
                search = searched(start, for_search, end)
            loop = make_loop(file, search, reference, end)
            for warning in loop.list_warnings():
                logger.info(warning)
            code = loop.run_steps()
        except Submitted as jobs:
            write_atomically(file.folder / _QUEUED, "".join(f"{x}\n" for x in jobs.args))
            fact = "no DFT job is in the queue; when Slurm takes jobs again"
            if jobs.args:
                listed = f"{len(jobs.args)} DFT jobs ({few(jobs.args)})"
                fact = f"in the queue: {listed}; when they have ended"
            logger.info(f"{fact}, resume with `quorum phases {path} --submit`")
            return STOPPED, None
        except OutOfTime:
            logger.info(f"stopped in the search for crystals; resume with `quorum phases {path}`")
            return STOPPED, None
        return (loop.code_of_end if code == CONVERGED else code), loop
