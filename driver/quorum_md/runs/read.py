"""Recognise the files of a run, and pass them to the reader for their format."""

from __future__ import annotations

import os
import re
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

import numpy as np

from ..base.join import Rows, join_rows
from ..base.tables import PathLike
from ..base.text import COMPRESSION_SUFFIX, is_text, open_text, read_head
from ..errors import QuorumError, few
from ..structures.torch_sim import is_of_torch_sim
from . import extxyz, ipi, lammps, torch_sim
from .extxyz import MEMBERS
from .gpumd import runs as gpumd
from .ipi.files import read_ipi_input
from .join import add_members, add_members_of_replicas
from .lammps.temper import is_main_log
from .other_files import read_members
from .records import read_records
from .run import Run

_NUMBER = re.compile(r"[-+]?[\d.]+([eE][-+]?\d+)?")
_WHY_NO_RUN = {  # why a kind of file holds no run
    "deviations": "holds deviations of forces, not the energy of each member; write these with "
    "`compute pair` for every model (inputs/lammps/in.potentials), or use `quorum score`",
    "input": "is an input of LAMMPS; give the log of its run",
    "unknown": "is not a LAMMPS log, i-PI properties file, record or extended XYZ; for a "
    "trajectory run `quorum score` first",
}


@dataclass(frozen=True)
class Request:
    """The files of a run, and options for `load_run` of `ipi`, `lammps` or `extxyz`."""

    files: tuple[PathLike, ...]  # one run with its restarts, or an i-PI input
    committee: tuple[PathLike, ...] = ()  # files with the member energies
    input_path: PathLike | None = None  # i-PI's input
    temperature_K: float | None = None
    reference: str | int | None = None
    discard: str | float = "auto"
    committee_unit: str = "hartree"
    members: str | None = None
    lammps_units: str | None = None
    runs: tuple[int, ...] | None = None
    every: int | None = None
    all_replicas: bool = True
    each: str | None = None  # split LAMMPS logs into several runs; see `lammps.load_runs`
    is_single: bool = False  # leave out the members that an input of i-PI names


def kind_of(path: PathLike) -> str:
    """Recognise the format of a file from its name and its first lines.

    Returns:
        "record", "extxyz", "deviations" (of forces, as in model_devi.out), "LAMMPS" (a log),
        "input" (of LAMMPS), "i-PI", "GPUMD", "torch-sim" or "unknown".

    Raises:
        QuorumError: the file cannot be read.
    """
    name = COMPRESSION_SUFFIX.sub("", Path(path).name)
    by_name = name.startswith("log.") or name.endswith((".log", ".lammps"))
    head = read_head(path, "the output of a run")
    if head.startswith(b"\x89HDF\r\n\x1a\n"):
        return "torch-sim" if is_of_torch_sim(path) else "record"
    if gpumd.find_input(path):
        return "GPUMD"
    if not is_text(head) and not by_name:
        return "unknown"
    with open_text(path, "a log, i-PI properties, a record or extended XYZ") as lines:
        text = lines.read(1 << 20)
    first, second = [*text.lstrip().split("\n", 2), ""][:2]
    has_keys = re.search(r"\b(properties|lattice)\s*=", second, re.IGNORECASE)
    if extxyz.GPUMD_FILE.fullmatch(name) or (first.strip().isdecimal() and has_keys):
        return "extxyz"
    if "max_devi" in first[:1000]:  # model_devi.out of DeePMD, and of `pair_style quorum`
        return "deviations"
    marks = "\nLAMMPS (", "Per MPI rank memory allocation", "\nkeywords: ['Step'"
    if any(mark in f"\n{text}" for mark in marks) or (by_name and first[:1] != "#"):
        return "LAMMPS"
    if re.search(r"^\s*(pair_style|read_data|units)\s", text, re.M):
        return "input"
    rows = [line.split() for line in text.lstrip().split("\n", 3)[:3]]
    is_table = len({*map(len, rows)}) == 1 and all(map(_NUMBER.fullmatch, rows[0] + rows[-1]))
    return "i-PI" if first[:1] in ("", "#") or is_table else "unknown"


def read_runs(request: Request) -> list[Run]:
    """Read the runs in the files of a request: one, unless it is a record or `each` is set.

    Raises `QuorumError` as the readers do, and for files or options that do not belong together.
    """
    request = _with_input(request)
    files = request.files
    name = files[0] if files else request.input_path
    kind = kind_of(files[0]) if files else "i-PI"
    if kind == "record":
        others = *files[1:], *request.committee, request.input_path, request.temperature_K
        if any(option is not None for option in (*others, request.reference)):
            raise QuorumError(
                f"{name}: is a record; give it alone, and leave out --temperature and --driven-by"
            )
        runs = read_records(files[0], discard=request.discard)
        return [extxyz.with_doubt_of_driving(run) for run in runs]
    kind = kind if request.input_path is None else "i-PI"
    if kind in _WHY_NO_RUN:
        raise QuorumError(f"{name}: {_WHY_NO_RUN[kind]}")
    if files and os.path.isfile(files[0]) and not os.path.getsize(files[0]):
        raise QuorumError(f"{name}: is empty; run longer, or give another file")
    if request.committee and read_head(request.committee[0], "members").startswith(b"ITEM:"):
        raise QuorumError(f"{request.committee[0]}: has no members; add them with `quorum score`")
    if request.committee and _needs_join(kind, request.committee[0]):
        return _join_members(request)
    common: dict[str, Any] = {
        "temperature_K": request.temperature_K,
        "reference": request.reference,
        "discard": request.discard,
    }
    committee, members, units = request.committee, request.members, request.lammps_units
    if kind == "LAMMPS":
        common |= {"committee": committee, "members": members, "units": units, "runs": request.runs}
        if request.each:
            return lammps.load_runs(files, request.each, **common)
        return [lammps.load_run(files, **common)]
    if len(files) > 1:
        raise QuorumError(f"{files[-1]}: is a second file; give extras of i-PI after --committee")
    if kind == "GPUMD" and (script := gpumd.find_input(files[0])):
        if request.reference not in (None, 0, extxyz.DRIVING):
            raise QuorumError(f"{script}: its first potential drove it; leave out --driven-by")
        del common["reference"]
        return gpumd.load_runs(script, each=request.each, numbers=request.runs, **common)
    if kind == "torch-sim":
        return [torch_sim.load_run(files[0], request.temperature_K, request.discard)]
    if kind == "extxyz":
        common |= {"members": members, "units": units, "every": request.every}
        return [extxyz.load_run(files[0], **common)]
    lammps_options = {"member-column": members, "lammps-units": units, "runs": request.runs}
    for option, value in lammps_options.items():
        if value is not None:
            raise QuorumError(f"{name}: is not a LAMMPS log, but got --{option}; leave it out")
    common |= {"committee_unit": request.committee_unit, "all_replicas": request.all_replicas}
    properties = files[0] if files else None
    common |= {"input_path": request.input_path, "ratio": request.every}
    return [ipi.load_run(properties, None if request.is_single else committee, **common)]


def _needs_join(kind: str, members: PathLike) -> bool:
    """Return whether the file `members` must be read separately, and joined to its run by steps.

    This is so if the reader for `kind`, the run's format as `kind_of` names it, does not take such
    a file.
    """
    return kind not in ("LAMMPS", "i-PI") or kind_of(members) in ({"extxyz", "i-PI"} - {kind})


def _join_members(request: Request) -> list[Run]:
    """Read runs without their members, and join these from the file of `committee`."""
    stated = request.reference
    is_column = isinstance(stated, str) and stated != "mean"
    alone = replace(request, committee=(), members=None, is_single=True)
    runs = read_runs(replace(alone, reference=stated if is_column else None))
    options = {"members": request.members, "every": request.every, "units": request.lammps_units}
    files = [
        read_members(path, kind_of(path) == "extxyz", runs[0], request.committee_unit, **options)
        for path in request.committee
    ]
    if runs[0].exchange:
        return [add_members_of_replicas(run, files, stated) for run in runs]
    if files[1:]:
        raise QuorumError(f"--committee: got {len(files)} files, expected one with all members")
    return [add_members(run, files[0], stated) for run in runs]


def _with_input(request: Request) -> Request:
    """Return the request with its file moved to `input_path`, if that is one XML input of i-PI."""
    if len(request.files) == 1 and Path(request.files[0]).suffix == ".xml":
        return replace(request, files=(), input_path=request.files[0])
    return request


def read_pool(
    first: Request, others: Sequence[Sequence[PathLike]], *, every_state: bool = False
) -> list[Run]:
    """Read several runs that are to be pooled; raises `QuorumError` if one is given twice.

    `others` are the files of further runs, which are read with the options of `first`. An i-PI
    input among them stands for all its systems. With `every_state`, so does one in `first`.
    """
    requests = _systems(first) if every_state else [first]
    runs = [run for request in requests for run in read_runs(request)]
    common = replace(first, files=(), committee=(), input_path=None, temperature_K=None, runs=None)
    for files in others:
        systems = _systems(replace(common, files=tuple(files)))
        added = [run for system in systems for run in read_runs(system)]
        if systems[0].input_path is not None:  # one of its systems may be the first run
            added = [run for run in added if _shared(run, runs) < 1]
        if not added or any(_shared(run, runs) > 0.1 for run in added):  # more than by chance
            raise QuorumError(f"{files[0]}: is given twice, at least in part; give each run once")
        runs += added
    return runs


def _systems(request: Request) -> list[Request]:
    """Expand a request into one for each system of an i-PI input.

    A request for the file of one system stays as it is. The main log of LAMMPS's `temper` stands
    for all its temperatures.
    """
    request = _with_input(request)
    is_open = request.files and request.temperature_K is None and request.input_path is None
    if is_open and not request.each and is_main_log(request.files[0]):
        return [replace(request, each="temperature")]
    if not request.files and request.input_path is not None:
        inputs = read_ipi_input(request.input_path)
        if len({system.forces for system in inputs.systems}) > 1:
            raise QuorumError(
                f"{inputs.path}: its systems have different forces; give the properties file of one"
            )
        if len(inputs.systems) > 1 and inputs.main is not None:
            files = [inputs.file(inputs.main, system) for system in inputs.systems]
            return [replace(request, files=(file,)) for file in files]
    return [request]


def _shared(run: Run, others: Sequence[Run]) -> float:
    """Return the largest fraction of common steps at which a run repeats another's energies.

    The first step is left out, as independent runs may begin with the same structure.
    """
    fractions = [0.0]
    for other in others:
        here, there = join_rows(Rows.at("", run.steps), Rows.at("", other.steps), least=0)
        ours, theirs = run.fingerprints[here], other.fingerprints[there]
        if len(ours) > 1 and ours.shape == theirs.shape:
            same = np.isclose(ours, theirs, rtol=1e-8, atol=0)[1:].all(axis=1)
            fractions.append(float(same.mean()))
    return max(fractions)


# --------------------------------------------------------------------------------------------------
# Find the run in a folder, for commands that are given no file.

_COMPRESSED_PATTERNS = [
    f"*.{kind}.{ending}" for kind in ("log", "extxyz") for ending in ("gz", "xz", "bz2")
]
_RUN_PATTERNS = (
    "log.*",
    "*.log",
    "*.xml",
    "*.extxyz",
    *_COMPRESSED_PATTERNS,
    "*.h5",
    "*/records.h5",
    gpumd.INPUT,
)
# words of which a file of each kind has at least one, if it holds a run
_MARKS = {"extxyz": (MEMBERS,), "LAMMPS": ("Step", "Per MPI rank memory", "Loop time of")}
_HEAD_CHARACTERS = 1 << 20


def find_run() -> str:
    """Return the path of the only run in the working folder.

    A run is a log, an i-PI input, a record or a scored trajectory. Raises `QuorumError` if there is
    none, or several.
    """
    files = dict.fromkeys(file for name in _RUN_PATTERNS for file in sorted(Path().glob(name)))
    runs = [str(file) for file in files if file.is_file() and _is_run(file)]
    # the main log of `temper` stands for log.lammps.0, log.lammps.1, …, and a file for its copy
    plain = {COMPRESSION_SUFFIX.sub("", run): run for run in sorted(runs, reverse=True)}
    runs = sorted(run for name, run in plain.items() if name.rpartition(".")[0] not in plain)
    if len(runs) == 1:
        return runs[0]
    if runs:
        raise QuorumError(f"this folder has {len(runs)} runs; name one of {few(runs)}")
    raise QuorumError("this folder has no run; give its LAMMPS log, i-PI input, XYZ file or record")


def _is_run(file: Path) -> bool:
    """Return whether a file holds a run that `find_run` may choose; False if it cannot be read.

    An input of i-PI counts if its output exists, a LAMMPS log if it shows signs of a run, and
    extended XYZ if it has member energies. Records and the files of torch-sim and GPUMD always
    count.
    """
    with suppress(QuorumError):
        if file.suffix == ".xml":  # an input counts if its output exists
            inputs = read_ipi_input(file)
            main = inputs.main
            return main is not None and any(inputs.file(main, x).is_file() for x in inputs.systems)
        if (kind := kind_of(file)) not in _MARKS:
            return kind in ("record", "torch-sim", "GPUMD")
        with open_text(file, "the output of a run") as text:
            head = text.read(_HEAD_CHARACTERS)
        return any(mark in head for mark in _MARKS[kind])
    return False
