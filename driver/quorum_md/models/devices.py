"""Models on GPUs: the choice of a device, its precision, and the size of a batch that it holds."""

from __future__ import annotations

import gc
import math
import os
import re
import sys
from collections.abc import Callable, Sequence
from typing import TypeVar

from ase import Atoms

from ..errors import QuorumError, warn

_T = TypeVar("_T")
_TF32 = "TORCH_ALLOW_TF32_CUBLAS_OVERRIDE"  # torch's own variable


def read_gpu_number(device: str) -> int | None:
    """Return N of "cuda:N", 0 for "cuda", and None for any other device."""
    gpu = re.fullmatch(r"cuda(?::(\d+))?", device)
    return int(gpu[1] or 0) if gpu else None


def check_gpu(device: str) -> None:
    """Raise QuorumError if a device is a GPU ("cuda" or "cuda:N") that torch does not see."""
    if (number := read_gpu_number(device)) is None:
        return
    import torch

    n_gpus = torch.cuda.device_count() if torch.cuda.is_available() else 0
    if not n_gpus:  # the version shows builds that are for CPUs alone
        raise QuorumError(f"device: torch {torch.__version__} sees no GPU; use device cpu")
    if number >= n_gpus:
        seen = f"torch sees {n_gpus} GPU{'s' if n_gpus > 1 else ''}, counted from 0"
        raise QuorumError(f"device: got {device}, but {seen}; use device cuda")


def number_device(device: str, local_rank: int) -> str:
    """Return a device, and for "cuda" the number of the GPU that a rank of this machine uses."""
    if device != "cuda" or not local_rank:
        return device
    import torch

    return f"cuda:{local_rank % max(torch.cuda.device_count(), 1)}"


def wants_tf32() -> bool:
    """Return whether the user allows products of matrices with only ten bits."""
    return os.environ.get(_TF32) == "1"


def keep_full_precision(name: str) -> None:
    """Switch TF32 off, which some packages switch on as they load a model, unless it is wanted.

    It rounds to 5e-4, which Monte Carlo moves and the differences of members would take for real.
    """
    torch = sys.modules.get("torch")
    if torch is None or not torch.cuda.is_initialized():
        return
    if wants_tf32():
        warn(f"{name}: runs with TF32, which rounds products to 5e-4, as {_TF32} is 1")
        return
    torch.backends.cuda.matmul.allow_tf32 = False
    torch.backends.cudnn.allow_tf32 = False


class BatchLimit:
    """The most atoms in one call of a model, which halve whenever the memory runs out."""

    def __init__(self) -> None:
        self.n_atoms = math.inf

    def in_parts(
        self, structures: Sequence[Atoms], work: Callable[[Sequence[Atoms]], list[_T]]
    ) -> list[_T]:
        """Return the result of some work for each structure, from as few calls as fit."""
        results: list[_T] = []
        while len(results) < len(structures):
            part = self._fit(structures[len(results) :])
            try:
                results += work(part)
                continue
            except (RuntimeError, QuorumError) as error:
                if len(part) == 1 or "out of memory" not in str(error):
                    raise
            self.n_atoms = sum(map(len, part)) // 2
            gc.collect()  # the traceback may have held tensors
        return results

    def _fit(self, structures: Sequence[Atoms]) -> Sequence[Atoms]:
        """Return the first structures that fit, and at least one."""
        n_atoms = 0
        for k, atoms in enumerate(structures if self.n_atoms < math.inf else ()):
            n_atoms += len(atoms)
            if k and n_atoms > self.n_atoms:
                return structures[:k]
        return structures
