"""The number of MPI ranks that a command may start on this machine."""

from __future__ import annotations

import os
import shutil
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

from .programs import list_cores, search_path

_JOB_IDS = {"sbatch": "SLURM_JOB_ID", "qsub": "PBS_JOBID", "bsub": "LSB_JOBID"}
_JOB_CORES = ("SLURM_CPUS_ON_NODE", "NCPUS", "LSB_DJOB_NUMPROC")  # variables
_OF_SLURM_NODE = ("SLURM_CPUS_ON_NODE", "SLURMD_NODENAME")  # salloc sets neither


class Limit(NamedTuple):
    """A largest number of cores or ranks, and its cause as a clause."""

    number: int
    cause: str


def find_rank_limit(root: Path = Path("/")) -> Limit:
    """Return the ranks that affinity, quota and batch system allow; one on a login node.

    `root` is the folder that has /proc and /sys.
    """
    queue = next(filter(shutil.which, _JOB_IDS), None)
    if queue and not any(x in os.environ for x in _JOB_IDS.values()):
        return Limit(1, f"a machine with {queue} counts as a login node outside a job")
    if _is_beside_allocation():
        return Limit(1, "the shell of salloc is on a login node, and not on a node of the job")
    if not shutil.which("mpiexec", path=search_path()):
        return Limit(1, "mpiexec is not installed")
    n_physical = count_physical_cores(root)
    cores = min(
        [
            Limit(n_physical, f"this process may use {n_physical} physical core(s)"),
            *(Limit(n, f"the CPU quota is below {n + 1} core(s)") for n in list_quotas(root)),
            *_list_job_cores(),
            *_read_limits("QUORUM_CORES"),
        ]
    )
    n_threads = _count_threads()
    if n_threads > 1 and cores.number > 1:
        cause = f"{cores.cause} and OMP_NUM_THREADS is {n_threads}"
        return Limit(max(cores.number // n_threads, 1), cause)
    return Limit(max(cores.number, 1), cores.cause)


def are_local(n_ranks: int) -> bool:
    """Return whether ranks belong on this machine: they fit on it, or the job has no other."""
    if _is_beside_allocation():
        return False
    n_cores = min([len(list_cores()), *(limit.number for limit in _list_job_cores())])
    return n_ranks * _count_threads() <= n_cores or _read_count("SLURM_JOB_NUM_NODES") == 1


def _is_beside_allocation() -> bool:
    """Return whether this process belongs to a job of Slurm, but runs on none of its nodes."""
    return "SLURM_JOB_ID" in os.environ and not any(x in os.environ for x in _OF_SLURM_NODE)


def _list_job_cores() -> list[Limit]:
    """Return the cores that a batch job has on this machine."""
    if (n_processes := _count_pbs_processes()) > 1:
        return [Limit(n_processes * _count_threads(), f"PBS_NODEFILE has {n_processes} processes")]
    # LSF lists each host with its cores, this one first, and its LSB_DJOB_NUMPROC is for all
    words = os.environ.get("LSB_MCPU_HOSTS", "").split()
    pairs = zip(words[::2], words[1::2], strict=False)
    if n_cores := sum(int(n) for host, n in pairs if host == words[0] and n.isdecimal()):
        return [Limit(n_cores, f"LSB_MCPU_HOSTS has {n_cores} core(s) on {words[0]}")]
    return _read_limits(*_JOB_CORES)


def _read_limits(*variables: str) -> list[Limit]:
    return [Limit(n, f"{name} is {n}") for name in variables if (n := _read_count(name))]


def _count_pbs_processes() -> int:
    """Return the MPI processes of a PBS job on this machine, which its file lists first."""
    hosts = _read_text(Path(os.environ.get("PBS_NODEFILE", ""))).split()
    return hosts.count(hosts[0]) if hosts else 0


def _count_threads() -> int:
    """Return the threads of each of several ranks."""
    n_threads = _read_count("OMP_NUM_THREADS") or 1
    n_processes = _count_pbs_processes()
    # by default, PBS sets both variables to the cores of all processes of the machine
    if 1 < n_processes <= n_threads == _read_count("NCPUS"):
        return n_threads // n_processes
    return n_threads


def choose_rank_threads() -> dict[str, str]:
    """Return the variable with which each of several ranks keeps to its own cores.

    Without it, OpenMP, OpenBLAS and torch would each take a thread for every core of the machine.
    """
    if not os.environ.get("OMP_NUM_THREADS"):
        return {"OMP_NUM_THREADS": "1"}
    if _read_count("OMP_NUM_THREADS"):
        return {"OMP_NUM_THREADS": str(_count_threads())}
    return {}


def _read_count(variable: str) -> int:
    text = os.environ.get(variable, "")
    return int(text) if text.isdecimal() else 0


def _read_text(path: Path) -> str:
    try:
        return path.read_text()
    except OSError:
        return ""


def count_physical_cores(root: Path) -> int:
    """Count hardware threads of one core once, as Open MPI starts no more ranks than that."""
    siblings = "sys/devices/system/cpu/cpu{}/topology/thread_siblings_list"
    return len({_read_text(root / siblings.format(core)) or core for core in list_cores()})


def list_quotas(root: Path) -> Iterator[int]:
    """Yield the cores that the control groups of this process and their parents allow."""
    for line in _read_text(root / "proc/self/cgroup").splitlines():
        _, controllers, name = line.split(":", 2)
        group = Path(name.lstrip("/"))
        for folder in (root / "sys/fs/cgroup" / controllers / x for x in (group, *group.parents)):
            names = "cpu.max", "cpu.cfs_quota_us", "cpu.cfs_period_us"
            words = " ".join(_read_text(folder / x) for x in names).split()
            if len(words) == 2 and words[0].isdecimal():
                yield int(words[0]) // int(words[1])
