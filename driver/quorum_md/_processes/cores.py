"""The number of MPI ranks that a command may start on this machine."""

from __future__ import annotations

import os
import shutil
from collections.abc import Iterator
from pathlib import Path

from .programs import list_cores, search_path

_JOB_IDS = {"sbatch": "SLURM_JOB_ID", "qsub": "PBS_JOBID", "bsub": "LSB_JOBID"}
_LIMITS = ("QUORUM_CORES", "SLURM_CPUS_ON_NODE", "NCPUS", "LSB_DJOB_NUMPROC")  # variables


def count_allowed_ranks(root: Path = Path("/")) -> int:
    """Return the ranks that affinity, quota and batch system allow; one on a login node.

    `root` is the folder that has /proc and /sys.
    """
    has_queue = any(map(shutil.which, _JOB_IDS))
    is_login_node = has_queue and not any(x in os.environ for x in _JOB_IDS.values())
    if is_login_node or not shutil.which("mpiexec", path=search_path()):
        return 1
    limits = filter(None, map(_read_count, _LIMITS))
    n_cores = min([_count_physical_cores(root), *_list_quotas(root), *limits])
    return max(n_cores // (_read_count("OMP_NUM_THREADS") or 1), 1)


def _read_count(variable: str) -> int:
    text = os.environ.get(variable, "")
    return int(text) if text.isdecimal() else 0


def _read_text(path: Path) -> str:
    try:
        return path.read_text()
    except OSError:
        return ""


def _count_physical_cores(root: Path) -> int:
    """Count hardware threads of one core once, as Open MPI starts no more ranks than that."""
    siblings = "sys/devices/system/cpu/cpu{}/topology/thread_siblings_list"
    return len({_read_text(root / siblings.format(core)) or core for core in list_cores()})


def _list_quotas(root: Path) -> Iterator[int]:
    """Yield the cores that the control groups of this process and their parents allow."""
    for line in _read_text(root / "proc/self/cgroup").splitlines():
        _, controllers, name = line.split(":", 2)
        group = Path(name.lstrip("/"))
        for folder in (root / "sys/fs/cgroup" / controllers / x for x in (group, *group.parents)):
            names = "cpu.max", "cpu.cfs_quota_us", "cpu.cfs_period_us"
            words = " ".join(_read_text(folder / x) for x in names).split()
            if len(words) == 2 and words[0].isdecimal():
                yield int(words[0]) // int(words[1])
