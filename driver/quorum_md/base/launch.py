"""Start MPI ranks from a command that is not itself a rank."""

from __future__ import annotations

import re
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Callable, Sequence
from functools import cache
from typing import Any, Literal

from ..errors import LAUNCHED_FROM, QuorumError, has_terminal
from .cores import are_local, choose_rank_threads, find_rank_limit
from .crashes import repeat_after_crashes
from .files import STOPPED
from .mpi import MISSED_GOAL
from .programs import ProcessGroup, environment, how_to_install_lammps, search_path
from .progress_log import logger

# beginnings of the names of variables
_OF_RANK = ("PMI_", "PMIX_")
_OF_BATCH = ("SLURM_", "PBS_", "LSB_", "SGE_", "PE_HOSTFILE")
_OF_REMOTE_START = ("HYDRA_BOOTSTRAP", "HYDRA_LAUNCHER", "I_MPI_HYDRA_BOOTSTRAP")
# Open MPI would bind the ranks of all commands to the same first cores
_BINDINGS = ("PRTE_MCA_hwloc_default_binding_policy", "OMPI_MCA_hwloc_base_binding_policy")
_TRIAL = """import sys
from mpi4py import MPI
if MPI.COMM_WORLD.allreduce(1) != {}:
    sys.exit("each process sees itself alone, as mpi4py belongs to another MPI")
"""
_TRIAL_S = 60.0
_EXIT_CODES = {0: 0, MISSED_GOAL: 1, 2: 2, STOPPED: STOPPED}  # of the command, by that of its ranks


def make_rank_environment(n_ranks: int) -> dict[str, str]:
    """Return the variables with which mpiexec starts local ranks as plain children.

    They hide the batch system. MPICH would ask it for the cores that this process already holds,
    and Open MPI would count the tasks of the job in place of its cores.
    """
    variables = {name: x for name, x in environment().items() if not name.startswith(_OF_RANK)}
    variables |= choose_rank_threads() if n_ranks > 1 else {}
    if n_ranks == 1 or not are_local(n_ranks):
        return variables
    hidden = *_OF_BATCH, *_OF_REMOTE_START
    kept = {name: x for name, x in variables.items() if not name.startswith(hidden)}
    return dict.fromkeys(_BINDINGS, "none") | kept


def start_ranks(
    words: Sequence[str], n_ranks: int, variables: dict[str, str] | None = None, **options: Any
) -> ProcessGroup:
    """Start a program on some ranks, with further `variables` and the `options` of `Popen`."""
    launcher = ["mpiexec", "-n", str(n_ranks)] if n_ranks > 1 else []
    variables = make_rank_environment(n_ranks) | (variables or {})
    return ProcessGroup([*launcher, *words], env=variables, stdin=subprocess.DEVNULL, **options)


def settle_ranks(
    asked: int | Literal["auto"],
    count_useful: Callable[[], int] = lambda: sys.maxsize,
    per_job: int = 1,
) -> int:
    """Return a number of ranks that have started in a trial; for "auto", a multiple of `per_job`.

    If "auto" gives one rank, the cause is logged. Raises `QuorumError` if several ranks are
    required, but do not start.
    """
    n_ranks, cause = find_rank_limit() if asked == "auto" else (asked, "")
    if asked == "auto":
        if n_ranks > 1:
            n_ranks = min(n_ranks, count_useful())
            cause = "there is no work for more"
        n_ranks = per_job * max(n_ranks // per_job, 1)
    if n_ranks > 1 and (failure := try_ranks(n_ranks)):
        cause = f"mpiexec does not start {n_ranks} ranks ({failure})"
        if asked != "auto" or per_job > 1:
            key = "ranks" if asked != "auto" else "ranks_per_job"
            raise QuorumError(f"{key}: {cause}; correct that, or give {key} = 1")
        n_ranks = 1
    if n_ranks == 1 and cause:
        logger.info(f"using one MPI rank, as {cause}")
    return n_ranks


@cache
def try_ranks(n_ranks: int) -> str:
    """Start ranks that count each other. Return why that has failed, or ""."""
    if not shutil.which("mpiexec", path=search_path()):
        return f"it is not installed: {how_to_install_lammps()}"
    words = [sys.executable, "-P", "-c", _TRIAL.format(n_ranks)]
    with tempfile.TemporaryFile("w+", errors="replace") as output:
        try:
            ranks = start_ranks(words, n_ranks, stdout=output, stderr=output)
        except OSError as error:
            return str(error)
        try:
            code = ranks.wait(_TRIAL_S)
        except subprocess.TimeoutExpired:
            ranks.kill()
            return f"they have not answered within {_TRIAL_S:g} s"
        finally:
            ranks.end()
        output.seek(0)
        message = re.search(r"(?m)^(?!Traceback)[\w\[/].*", output.read())
    if code and message:
        return message[0].rstrip(". ")
    return f"it ends with code {code}" if code else ""


def launch_command(words: Sequence[str], n_ranks: int) -> int:
    """Run `quorum WORDS` on some ranks and return its exit code. They end with this process.

    They are started again after a crash of a job. Raises `QuorumError` if a rank or mpiexec
    itself has died otherwise.
    """
    variables = {LAUNCHED_FROM: "terminal" if has_terminal() else "log"}
    command = [sys.executable, "-P", "-m", "quorum_md.cli", *words]

    def run(of_restart: dict[str, str]) -> int:
        ranks = start_ranks(command, n_ranks, variables | of_restart)
        try:
            return ranks.wait()
        finally:
            ranks.end()

    code = repeat_after_crashes(run)
    if code not in _EXIT_CODES:
        raise QuorumError(
            f"ranks: mpiexec ended with code {code}, as when a rank crashes or is killed for lack "
            "of memory; resume with the same command, or with fewer --ranks"
        )
    return _EXIT_CODES[code]
