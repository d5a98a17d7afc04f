"""The built-in potential on a GPU, by the CUDA kernels of ``lammps_plugin/src/gpu``.

They give the energies of the members and the forces of the mean, for a whole batch at once. What is
rare stays with the kernel of the CPU: the forces of single members, and the trials of swaps.
"""

from __future__ import annotations

import ctypes
import os
import threading
import weakref
from collections.abc import Mapping, Sequence
from contextlib import suppress
from importlib.util import find_spec
from pathlib import Path
from typing import Any

import numpy as np
from ase import Atoms

from ..base.arrays import Array
from ..base.native import cache_folder, make_folder
from ..errors import QuorumError, warn
from .built_in import has_built_in_code
from .compiled import CompiledPotential, call, describe_network, kernel_code, open_file
from .devices import read_gpu_number
from .kernel_batch import DOUBLES, INTS, Batch, Results, Struct
from .potential import Potential


class _GpuBatch(Struct):
    _fields_ = (
        ("n_systems", ctypes.c_int),
        ("first_atom", INTS),
        ("numbers", INTS),
        ("periodic", INTS),
        ("cells_A", DOUBLES),
        ("positions_A", DOUBLES),
        ("rows_eV", DOUBLES),
        ("forces_eV_A", DOUBLES),
        ("virials_eV", DOUBLES),
        ("remainders_eV", DOUBLES),
    )


def _find_packages() -> Path:
    """Return the folder of the packages in which pip has put NVIDIA's libraries, if it has."""
    spec = find_spec("nvidia")
    return Path(next(iter(spec and spec.submodule_search_locations or ()), "nvidia")).parent


def _make_cache() -> bytes:
    """Return the folder for compiled kernels; empty if this user has none."""
    with suppress(QuorumError, OSError):
        make_folder(cache_folder())
        return os.fsencode(cache_folder())
    return b""


class GpuPotential(CompiledPotential):
    """The built-in potential of a file on a GPU. `open_on_gpu` makes it.

    Raises `QuorumError` if the kernels cannot run there, or differ from that of the CPU.

    Attributes beyond those of `CompiledPotential`:
        device: "cuda" or "cuda:N"
        gpu: its number and model, as "cuda:0, NVIDIA H200"
    """

    def __init__(self, path: Path, digest: str, parameters: Mapping[str, Any], device: str) -> None:
        super().__init__(path, digest, parameters)
        self.device = device
        self._lock = threading.Lock()  # the GPU has only one set of buffers
        name = ctypes.create_string_buffer(100)
        place = read_gpu_number(device), os.fsencode(_find_packages()), _make_cache()
        handle = call("open_gpu", ctypes.byref(describe_network(parameters)), *place, name)
        self._handle = ctypes.c_void_p(handle)
        weakref.finalize(self, kernel_code().quorum_density_close_gpu, self._handle)
        self.gpu = name.value.decode()

    def __reduce__(self) -> tuple[Any, ...]:
        return open_on_gpu, (self.path, self.device, self.dtype)

    def _run(self, batch: Batch, *results: Array | None) -> None:
        """Evaluate a batch into the last arrays of `_GpuBatch`."""
        periodic, cells_A = map(np.array, zip(*batch.boxes, strict=True))
        given = np.array(batch.starts), batch.numbers, periodic, cells_A, batch.positions_A
        struct = _GpuBatch(len(cells_A), *given, *results)
        with self._lock:
            call("batch", self._handle, ctypes.byref(struct))

    def _evaluate_mean(self, batch: Batch, gradients: bool) -> list[Results]:
        rows_eV = np.empty((len(batch.numbers), self.n_members + 1))  # the last is the mean
        forces_eV_A = np.empty_like(batch.positions_A)
        virials_eV = np.empty((len(batch.boxes), 3, 3))
        self._run(batch, rows_eV, forces_eV_A, virials_eV, None)
        own = map(slice, batch.starts, batch.starts[1:])
        return [(rows_eV[x, :-1], forces_eV_A[x], virials_eV[k]) for k, x in enumerate(own)]

    def _compute_remainders_eV(self, structures: Sequence[Atoms]) -> Array:
        remainders_eV = np.empty((len(structures), self.n_members))
        self._run(Batch(self.kernel, structures), None, None, None, remainders_eV)
        return remainders_eV


def open_on_gpu(
    path: Path, device: str, dtype: str | None = None, extensions: str | Path | None = None
) -> Potential:
    """Open a metatomic file for a GPU: with the kernels if they can run it, else in TorchScript."""
    failure = None
    if read_gpu_number(device) is not None and has_built_in_code(path):
        on_cpu = open_file(path, "cpu", dtype, extensions)
        if isinstance(on_cpu, CompiledPotential) and on_cpu.dtype == "float32":
            try:
                return GpuPotential(path, on_cpu.digest, on_cpu.parameters, device)
            except QuorumError as error:
                failure = error
    potential = open_file(path, device, dtype, extensions)
    if failure:
        warn(
            f"{potential.name}: on {device}, the {failure}; TorchScript runs, which is much slower"
        )
    return potential
