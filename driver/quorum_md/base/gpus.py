"""Which GPU a process uses, and whether it shares a model there; by the standard library alone."""

from __future__ import annotations

import ctypes
import math
import os
from collections import defaultdict
from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple

from .checks import one_of

# environment variables in which launchers give the number of a process on its machine
_LOCAL_RANK = (
    *("MPI_LOCALRANKID", "OMPI_COMM_WORLD_LOCAL_RANK", "MV2_COMM_WORLD_LOCAL_RANK"),
    *("PMI_LOCAL_RANK", "PALS_LOCAL_RANKID", "SLURM_LOCALID"),
)
_VISIBLE = "CUDA_VISIBLE_DEVICES", "HIP_VISIBLE_DEVICES", "ROCR_VISIBLE_DEVICES"
JOB = "QUORUM_JOB"  # variable with a word that all processes which may share a model have in common


class GpuUse(NamedTuple):
    """What the input of a command says about GPUs."""

    is_asked: bool = False  # it mentions a GPU
    is_numbered: bool = False  # it names one by its number, so that every rank must see all
    ranks_per_job: int = 1


def read_local_rank() -> int | None:
    """Return the number of this process on its machine; None without a launcher."""
    return next((int(os.environ[name]) for name in _LOCAL_RANK if name in os.environ), None)


def _list_nvidia_gpus() -> list[str]:
    """Return the numbers of the GPUs that this process may open, as a batch system limits them."""
    nodes = (x for x in Path("/dev").glob("nvidia[0-9]*") if os.access(x, os.R_OK))
    return sorted((x.name.removeprefix("nvidia") for x in nodes), key=int)


def _list_visible() -> tuple[str, list[str]]:
    """Return the variable that limits the GPUs of this process, and its entries or else all."""
    for name in _VISIBLE:
        if name in os.environ:
            entries = (x.strip() for x in os.environ[name].split(","))
            return name, [x for x in entries if x not in ("", "-1")]
    return _VISIBLE[0], [str(k) for k in range(len(_list_nvidia_gpus()))]


def has_gpu() -> bool:
    """Return whether this process may see a GPU."""
    is_limited = any(name in os.environ for name in _VISIBLE)
    return bool(_list_visible()[1]) or (not is_limited and Path("/dev/kfd").exists())


def choose_gpu(rank: int, ranks_per_job: int = 1) -> None:
    """Let this process see only one of the visible GPUs, by its `rank` on the machine.

    The ranks of a job take the GPUs in turn. So do the first ranks of the jobs, which alone
    evaluate a model in Python. Nothing changes if the launcher has given every rank its own GPU.
    """
    name, gpus = _list_visible()
    if len(gpus) > 1:
        collides = math.gcd(ranks_per_job, len(gpus)) > 1
        shift = rank // math.lcm(ranks_per_job, len(gpus)) if collides else 0
        os.environ[name] = gpus[(rank + shift) % len(gpus)]


def name_gpu(device: str = "cuda", local_rank: int = 0) -> str:
    """Return a word that tells the GPU of a device from the others of the machine; "" for none."""
    visible = _list_visible()[1]
    if not visible:
        return ""
    entry = visible[int(device.partition(":")[2] or local_rank) % len(visible)]
    return (
        dict(enumerate(_list_nvidia_gpus())).get(int(entry), entry) if entry.isdecimal() else entry
    )


def describe_placement(places: Sequence[tuple[str, str]]) -> list[str]:
    """Return a line for each machine, from the machine and the GPU of each rank."""
    ranks: dict[str, dict[str, list[str]]] = defaultdict(lambda: defaultdict(list))
    for rank, (host, gpu) in enumerate(places):
        ranks[host][f"GPU {gpu}" if gpu else "no GPU"].append(str(rank))
    return [
        f"{host}: " + "; ".join(f"{gpu} for rank {', '.join(own)}" for gpu, own in of_host.items())
        for host, of_host in ranks.items()
    ]


def read_batches() -> str:
    """Return when a model is evaluated in batches: "on", "off", or "auto" for on a GPU."""
    value = os.environ.get("QUORUM_BATCHES") or "auto"
    one_of("QUORUM_BATCHES", value, ("auto", "on", "off"))
    return value


def wants_batches(device: str) -> bool:
    """Return whether a model on a device gets many structures in one call."""
    return read_batches() == "on" or (read_batches() == "auto" and not device.startswith("cpu"))


def may_share(model: str, device: str) -> bool:
    """Return whether a model may be one for the whole job. A Python file chooses its own device."""
    may_be_on_gpu = model.endswith(".py") and has_gpu()
    return JOB in os.environ and wants_batches("cuda" if may_be_on_gpu else device)


def has_used_gpu() -> bool:
    """Return whether any library of this process has begun to work on a GPU of NVIDIA."""
    try:
        driver = ctypes.CDLL("libcuda.so.1", os.RTLD_NOLOAD)
    except OSError:
        return False
    flags = ctypes.c_uint()
    is_active = ctypes.c_int()
    for number in range(len(_list_visible()[1])):
        driver.cuDevicePrimaryCtxGetState(number, ctypes.byref(flags), ctypes.byref(is_active))
        if is_active.value:
            return True
    return False
