"""Checks of LAMMPS and MPI, and the time limit of a child process."""

from __future__ import annotations

import math
import os
import shutil
import subprocess
import sys
import time
from functools import cache
from typing import Any

from ...base.programs import environment, how_to_install_lammps, search_path
from ...base.run_file import InputFile
from ...lammps import plugin


@cache
def has_mpi() -> bool:
    """True if another process can load MPI, as that of free energies or of pinning must."""
    code = "import mpi4py; mpi4py.rc.initialize = False; import mpi4py.MPI"
    return not subprocess.run([sys.executable, "-c", code], capture_output=True).returncode


def check_mpi(file: InputFile[Any]) -> None:
    """Raise `QuorumError` if mpi4py cannot be loaded."""
    if not has_mpi():
        raise file.error("run", f"mpi4py or its MPI library is missing; {how_to_install_lammps()}")


def check_engine_and_folder(file: InputFile[Any], needs_lammps: bool) -> None:
    """Raise `QuorumError` if LAMMPS or MPI is needed and missing, or the folder is of no use."""
    needed = {"lmp": needs_lammps, "mpiexec": file.settings.run.ranks not in (1, "auto")}
    for program in (name for name, is_needed in needed.items() if is_needed):
        if not shutil.which(program, path=search_path()):
            raise file.error("run", f"{program} is not installed; {how_to_install_lammps()}")
    if needs_lammps and not plugin.is_built():
        plugin.toolchain()  # says what its build lacks
    folder = next(path for path in (file.folder, *file.folder.parents) if path.exists())
    if not (folder.is_dir() and os.access(folder, os.W_OK)):
        raise file.error("output", f"folder: {folder} is no folder to write to; give another")


@cache
def has_fix_gjf() -> bool:
    """False if LAMMPS lists its fixes, and gjf is not among them."""
    if (program := shutil.which("lmp", path=search_path())) is None:
        return True  # `check_programs` says so
    listed = subprocess.run([program, "-h"], capture_output=True, text=True, env=environment())
    return "langevin" not in listed.stdout or "gjf" in listed.stdout.split()


def time_limit(end: float) -> str:
    """The time until `end`, on the clock `time.monotonic`, as a run file takes it."""
    if not math.isfinite(end):
        return ""
    minutes, seconds = divmod(max(1, int(end - time.monotonic())), 60)
    return f"{minutes // 60}:{minutes % 60:02d}:{seconds:02d}"
