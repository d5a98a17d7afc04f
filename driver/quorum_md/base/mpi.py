"""Start and end of a job on several MPI ranks, with its GPUs and files."""

from __future__ import annotations

import os
import secrets
import socket
import sys
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, nullcontext
from importlib import metadata
from typing import Any

from ..errors import LAUNCHED_FROM, ModelLostError, QuorumError, as_sentence, warn
from . import gpus
from .cores import choose_rank_threads
from .programs import how_to_install_lammps, list_cores

# environment variables in which launchers give the number of processes
_LAUNCHED = ("OMPI_COMM_WORLD_SIZE", "PMI_SIZE", "MV2_COMM_WORLD_SIZE")
# The ranks that a command has started end with this in place of 1, the code of a failed mpiexec.
MISSED_GOAL = 64


def run_on_all(
    command: str,
    debug: bool,
    work: Callable[[Any], int],
    *,
    gpu_use: gpus.GpuUse = gpus.GpuUse(),  # noqa: B008
    has_script: bool = True,
) -> int:
    """Call `work(world)` on all ranks, with the MPI communicator of the job.

    A rank that fails prints its error and ends the others, which may be waiting for it.

    Args:
        command: name of the command, for errors.
        debug: print tracebacks.
        gpu_use: what the input says about GPUs.
        has_script: LAMMPS may get commands of the user, which may need other packages' plugins.

    Returns:
        The exit code of `work`.

    Raises:
        QuorumError: mpi4py or LAMMPS is missing, or the launcher belongs to another MPI.
    """
    if int(os.environ.get("MPI_LOCALNRANKS", "1")) > (os.cpu_count() or 1):
        # MPICH's collectives in shared memory occupy a core while they wait, which other ranks need
        os.environ.setdefault("MPIR_CVAR_DEVICE_COLLECTIVES", "none")
    local_rank = gpus.read_local_rank()
    chooses_gpu = not gpu_use.is_numbered
    # before MPI starts: if it supports GPUs, it looks for them then. A lone process keeps them all
    if chooses_gpu and local_rank is not None and (local_rank or count_started_ranks() > 1):
        gpus.choose_gpu(local_rank, gpu_use.ranks_per_job)
    try:
        import h5py  # noqa: F401 - before LAMMPS, whose HDF5 it would take for its own
        from mpi4py import MPI  # before LAMMPS, so that it uses the same library

        with nullcontext() if has_script else _hide_other_plugins():
            import lammps  # noqa: F401
    except (ImportError, RuntimeError) as error:  # the second if mpi4py finds no MPI library
        fact = str(error).partition("\n")[0]
        raise QuorumError(f"{command}: {fact}; {how_to_install_lammps()}") from error
    world = MPI.COMM_WORLD
    if world.size == 1 and (n_started := count_started_ranks()) > 1:
        raise QuorumError(
            f"{command}: {n_started} processes were started, but each sees itself alone: use the "
            "mpiexec of mpi4py, or `srun --mpi=pmi2` with MPICH"
        )
    try:
        machine = world.Split_type(MPI.COMM_TYPE_SHARED)  # ranks of this machine
        if chooses_gpu and local_rank is None and (machine.rank or machine.size > 1):
            gpus.choose_gpu(machine.rank, gpu_use.ranks_per_job)
        if chooses_gpu and gpu_use.is_asked:
            _tell_gpus(world)
        if machine.size > 1:
            cores = machine.allgather(list_cores())
            if machine.rank == 0:
                warn_of_shared_cores(cores)
        with _name_job(world):
            code = work(world)
        return MISSED_GOAL if code == 1 and LAUNCHED_FROM in os.environ else code
    except (Exception, KeyboardInterrupt) as error:
        if world.size == 1:
            raise
        # mostly all ranks fail for the same reason: let the first one report it and end the others
        time.sleep(min(0.5 * world.rank, 1.0))
        sentence = as_sentence(error)
        if debug or sentence is None:
            sys.excepthook(type(error), error, error.__traceback__)
        else:
            sys.stderr.write(f"error: {sentence}\n")
        sys.stdout.flush()
        sys.stderr.flush()
        time.sleep(0.3)  # launchers lose output that is printed just before the end
        world.Abort(2)
        return 2


def _tell_gpus(world: Any) -> None:
    """Print the GPU of each rank, and warn if the ranks of a machine see only some of the job's."""
    own = socket.gethostname(), gpus.name_gpu()
    places = world.gather(own) if world.size > 1 else [own]
    if world.rank or not own[1]:
        return
    for line in gpus.describe_placement(places):
        sys.stderr.write(f"{line}\n")
    here = [gpu for host, gpu in places if host == own[0]]
    n_given = os.environ.get("SLURM_GPUS_ON_NODE", "")
    if n_given.isdecimal() and len({*here}) < min(int(n_given), len(here)):
        warn(
            f"{len(here)} ranks use only {len({*here})} of the {n_given} GPUs of {own[0]}; give "
            "--gpus-per-node and --gpu-bind=none in place of --gpus-per-task"
        )


@contextmanager
def _name_job(world: Any) -> Iterator[None]:
    """Give all ranks one new word in `gpus.JOB`, by which they find the models of this job."""
    if gpus.read_batches() == "off" or not (gpus.has_gpu() or gpus.wants_batches("cpu")):
        yield
        return
    word = secrets.token_hex()
    os.environ[gpus.JOB] = world.bcast(word) if world.size > 1 else word
    try:
        yield
    except ModelLostError as error:
        raise as_sentence(error) or error from error
    finally:
        os.environ.pop(gpus.JOB, None)


@contextmanager
def _hide_other_plugins() -> Iterator[None]:
    """Let the import of pip's LAMMPS find only our plugin; that of DeePMD imports TensorFlow."""
    find_all = metadata.entry_points

    def find_own(**selection: Any) -> Any:
        points: Any = find_all(**selection)
        if selection.get("group") != "lammps.plugins":
            return points
        return [point for point in points if point.value.startswith("quorum_md.")]

    metadata.entry_points = find_own
    try:
        yield
    finally:
        metadata.entry_points = find_all


def limit_threads() -> None:
    """Keep a rank that the user has started to its own cores; call this before numpy is loaded."""
    if (n_ranks := count_started_ranks()) > 1:
        n_cores = os.environ.get("SLURM_CPUS_PER_TASK", "")
        n_tasks = os.environ.get("SLURM_NTASKS", "")
        if n_cores.isdecimal():
            # mpiexec may start several ranks within one task of Slurm
            share = min(1.0, int(n_tasks) / n_ranks) if n_tasks.isdecimal() else 1.0
            os.environ.setdefault("OMP_NUM_THREADS", str(max(1, int(share * int(n_cores)))))
        os.environ.update(choose_rank_threads())


def count_started_ranks() -> int:
    """Number of processes that the launcher of this process has started; 1 without a launcher."""
    # a shell from `srun --pty bash` is the first of several tasks, but runs a command once
    names = _LAUNCHED if "SLURM_PTY_PORT" in os.environ else (*_LAUNCHED, "SLURM_STEP_NUM_TASKS")
    counts = [os.environ.get(name, "") for name in names]
    return max((int(count) for count in counts if count.isdecimal()), default=1)


def has_launcher() -> bool:
    """Return whether mpiexec has started this process, or srun as one of several tasks."""
    of_mpiexec = "MPI_LOCALNRANKS", "OMPI_COMM_WORLD_SIZE", "MV2_COMM_WORLD_SIZE", LAUNCHED_FROM
    return count_started_ranks() > 1 or any(name in os.environ for name in of_mpiexec)


def warn_of_shared_cores(cores_of_ranks: Sequence[frozenset[int]]) -> None:
    """Warn if ranks of one machine, or their OMP_NUM_THREADS, outnumber the cores they may use."""
    given = os.environ.get("OMP_NUM_THREADS", "")
    n_threads = max(int(given), 1) if given.isdecimal() else 1
    all_cores = frozenset().union(*cores_of_ranks)
    for cores in (all_cores, *dict.fromkeys(cores_of_ranks)):
        n_ranks = sum(own <= cores for own in cores_of_ranks)
        if n_ranks > 1 and n_ranks * n_threads > len(cores):
            ranks = (
                f"{n_ranks} ranks of {n_threads} threads" if n_threads > 1 else f"{n_ranks} ranks"
            )
            shared = "1 core" if len(cores) == 1 else f"{len(cores)} cores"
            advice = "start fewer ranks or threads, or give them more cores"
            if "SLURM_JOB_ID" in os.environ and len(cores) < (os.cpu_count() or 1):
                advice = "start them with `srun --mpi=pmi2`, which gives each rank its own"
            warn(f"{ranks} share {shared}, which makes all of them slower; {advice}")
            return


def same_files(world: Any, files: Mapping[str, str]) -> None:
    """Raise `QuorumError` on all ranks unless they read identical files.

    Machines with their own disks may have different copies of a model.

    Args:
        files: SHA-256 of the files of this rank, by name.
    """
    if world.size == 1:
        return
    hosts = world.allgather((socket.gethostname(), dict(files)))
    first_host, first_files = hosts[0]
    for rank, (host, host_files) in enumerate(hosts):
        for name, digest in first_files.items():
            if host_files.get(name) != digest:
                raise QuorumError(
                    f"{name}: rank {rank} on {host} reads another file than rank 0 on "
                    f"{first_host}; copy one to all machines, or give a path that they share"
                )
