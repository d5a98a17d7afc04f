"""Find the run in a folder, for commands that are given no file."""

import re
from contextlib import suppress
from pathlib import Path

from .._io.text import open_text
from ..errors import QuorumError, few
from .extxyz import MEMBERS
from .ipi_files import read_ipi_input
from .read import kind_of

_PACKED = [f"*.{kind}.{ending}" for kind in ("log", "extxyz") for ending in ("gz", "xz", "bz2")]
_LIKELY = ("log.*", "*.log", "*.xml", "*.extxyz", *_PACKED, "*.h5", "*/records.h5")
# words of which a file of each kind has at least one, if it holds a run
_MARKS = {"extxyz": (MEMBERS,), "LAMMPS": ("Step", "Per MPI rank memory", "Loop time of")}
_HEAD_CHARACTERS = 1 << 20


def find_run() -> str:
    """Path of the only run in the working folder: a log, i-PI input, record or scored
    trajectory. Raises `QuorumError` if there is none, or several."""
    files = dict.fromkeys(file for name in _LIKELY for file in sorted(Path().glob(name)))
    runs = [str(file) for file in files if file.is_file() and _is_run(file)]
    # the main log of `temper` stands for log.lammps.0, log.lammps.1, …, and a file for its copy
    plain = {re.sub(r"\.(gz|xz|bz2)$", "", run): run for run in sorted(runs, reverse=True)}
    runs = sorted(run for name, run in plain.items() if name.rpartition(".")[0] not in plain)
    if len(runs) == 1:
        return runs[0]
    if runs:
        raise QuorumError(f"this folder has {len(runs)} runs; name one of {few(runs)}")
    raise QuorumError("this folder has no run; give its LAMMPS log, i-PI input, XYZ file or record")


def _is_run(file: Path) -> bool:
    with suppress(QuorumError):
        if file.suffix == ".xml":  # an input counts if its output exists
            inputs = read_ipi_input(file)
            main = inputs.main
            return main is not None and any(inputs.file(main, x).is_file() for x in inputs.systems)
        if (kind := kind_of(file)) not in _MARKS:
            return kind == "record"
        with open_text(file, "the output of a run") as text:
            head = text.read(_HEAD_CHARACTERS)
        return any(mark in head for mark in _MARKS[kind])
    return False
