"""Read any supported file as a `Run`; write and read records in HDF5; read PLUMED's COLVAR."""

from __future__ import annotations

import io
import json
import os
import re
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import asdict, dataclass, replace
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any

import numpy as np
from numpy.typing import NDArray

from .. import tables
from ..arrays import Array, Integers
from ..averages.ensemble import reference_energies
from ..errors import QuorumError
from ..files import add_seal, check_seal, write_atomically
from ..outputs import RECORD_FORMAT, RecordFile
from ..tables import Column, PathLike, Table
from ..text import encoding_of, open_bytes, open_text
from ..units import ipi_unit
from . import extxyz, ipi, lammps
from .ipi_files import read_ipi_input
from .lammps_script import ALIASES
from .run import Bias, Run, Vocabulary, assemble

if TYPE_CHECKING:
    import h5py

_NO_RUN = {  # files that hold no run, by `kind_of`
    "deviations": "holds deviations of forces, not the energy of each member; write these with "
    "`compute pair` for every model (inputs/lammps/in.potentials), or use `quorum score`",
    "input": "is an input of LAMMPS; give the log of its run",
    "unknown": "is no LAMMPS log, i-PI properties file, record or extended XYZ; for a trajectory "
    "run `quorum score` first",
}


@dataclass(frozen=True)
class Request:
    """Files of a run, and options as of `load_run` in `ipi`, `lammps` and `extxyz`."""

    files: tuple[PathLike, ...]  # of one run with its restarts; or an i-PI input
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
    each: str | None = None  # of LAMMPS logs a run of each "temperature", or "potential"


def kind_of(path: PathLike) -> str:
    """ "record", "extxyz", "deviations", "LAMMPS", "input" (of LAMMPS), "i-PI" or "unknown"; raises
    `QuorumError` for a file that cannot be read."""
    name = re.sub(r"\.(gz|xz|bz2)$", "", Path(path).name)
    by_name = name.startswith("log.") or name.endswith((".log", ".lammps"))
    with open_bytes(path, "the output of a run") as file:
        head = file.peek(1 << 12)
    if head.startswith(b"\x89HDF\r\n\x1a\n"):
        return "record"
    if encoding_of(head) is None and not by_name:
        return "unknown"
    with open_text(path, "a log, i-PI properties, a record or extended XYZ") as lines:
        text = lines.read(1 << 20)
    first, second = [*text.lstrip().split("\n", 2), ""][:2]
    of_gpumd = re.fullmatch(r"observer[0-9]+\.out", name)
    has_keys = re.search(r"\b(properties|lattice)\s*=", second, re.IGNORECASE)
    if of_gpumd or (first.strip().isdecimal() and has_keys):
        return "extxyz"
    if "max_devi" in first[:1000]:  # model_devi.out of DeePMD, and of `pair_style quorum`
        return "deviations"
    marks = "\nLAMMPS (", "Per MPI rank memory allocation", "\nkeywords: ['Step'"
    if any(mark in f"\n{text}" for mark in marks) or (by_name and first[:1] != "#"):
        return "LAMMPS"
    if re.search(r"^\s*(pair_style|read_data|units)\s", text, re.M):
        return "input"
    return "i-PI" if first[:1] in ("", "#") else "unknown"


def read_runs(request: Request) -> list[Run]:
    """Read all runs of a record, or the run in other files.

    Raises `QuorumError` as the readers, and for files or options that do not belong together.
    """
    request = _with_input(request)
    files, name = request.files, request.files[0] if request.files else request.input_path
    kind = kind_of(files[0]) if files else "i-PI"
    if kind == "record":
        others = *files[1:], *request.committee, request.input_path, request.temperature_K
        if any(one is not None for one in (*others, request.reference)):
            raise QuorumError(
                f"{name}: is a record; give it alone, and leave out --temperature and --driven-by"
            )
        return read_records(files[0], discard=request.discard)
    kind = kind if request.input_path is None else "i-PI"
    if kind in _NO_RUN:
        raise QuorumError(f"{name}: {_NO_RUN[kind]}")
    if files and os.path.isfile(files[0]) and not os.path.getsize(files[0]):
        raise QuorumError(f"{name}: is empty; run longer, or give another file")

    def options(*names: str) -> dict[str, Any]:
        every = ("temperature_K", "reference", "discard", *names)
        return {name: getattr(request, name) for name in every}

    if kind == "LAMMPS":
        more = options("committee", "members", "runs")
        if request.each:
            return lammps.load_runs(files, request.each, units=request.lammps_units, **more)
        return [lammps.load_run(files, units=request.lammps_units, **more)]
    if len(files) > 1:
        raise QuorumError(f"{files[-1]}: is a second file; give extras of i-PI after --committee")
    if request.committee and kind == "extxyz":
        raise QuorumError(f"{name}: write member energies into its frames, not into --committee")
    if kind == "extxyz":
        units = request.lammps_units
        return [extxyz.load_run(files[0], units=units, **options("members", "every"))]
    of_logs = {"member-column": request.members, "lammps-units": request.lammps_units}
    for option, value in {**of_logs, "runs": request.runs}.items():
        if value is not None:
            raise QuorumError(f"{name}: is no LAMMPS log, but got --{option}; leave it out")
    more = options("committee", "input_path", "committee_unit", "all_replicas")
    return [ipi.load_run(files[0] if files else None, **more)]


def _with_input(request: Request) -> Request:
    """Move an i-PI input from `files` to `input_path`."""
    if len(request.files) == 1 and Path(request.files[0]).suffix == ".xml":
        return replace(request, files=(), input_path=request.files[0])
    return request


def read_pool(
    first: Request, others: Sequence[Sequence[PathLike]], *, every_state: bool = False
) -> list[Run]:
    """Read several runs that are to be pooled; raises `QuorumError` for one that is given twice.

    The options of the first hold for the others, whose files are given. There an i-PI input stands
    for all of its systems, and by `every_state` for the first as well.
    """
    requests = _systems(first) if every_state else [first]
    runs = [run for request in requests for run in read_runs(request)]
    common = replace(first, files=(), committee=(), input_path=None, temperature_K=None, runs=None)
    for files in others:
        systems = _systems(replace(common, files=tuple(files)))
        added = [run for one in systems for run in read_runs(one)]
        if systems[0].input_path is not None:  # one of its systems may be the first run
            added = [run for run in added if _shared(run, runs) < 1]
        if not added or any(_shared(run, runs) > 0.1 for run in added):  # not by chance
            raise QuorumError(f"{files[0]}: is given twice, at least in part; give each run once")
        runs += added
    return runs


def _systems(request: Request) -> list[Request]:
    """Requests for all systems of an i-PI input, if no file of a system is given."""
    request = _with_input(request)
    if not request.files and request.input_path is not None:
        facts = read_ipi_input(request.input_path)
        if len({one.forces for one in facts.systems}) > 1:
            raise QuorumError(
                f"{facts.path}: its systems have other forces each; give the properties file of one"
            )
        if len(facts.systems) > 1 and facts.main is not None:
            files = [facts.file(facts.main, system) for system in facts.systems]
            return [replace(request, files=(file,)) for file in files]
    return [request]


def _shared(run: Run, others: Sequence[Run]) -> float:
    """Fraction of the steps that a run shares with another at which the energies are equal.

    The first step is left out, as independent runs may begin with the same structure.
    """
    parts = [0.0]
    for other in others:
        here, there = tables.match_steps(("", run.steps), ("", other.steps), least=0)
        one, two = run.energies_eV[here], other.energies_eV[there]
        if len(one) > 1 and one.shape == two.shape:
            same = np.isclose(one, two, rtol=1e-8, atol=0)[1:].all(axis=1)
            parts.append(float(same.mean()))
    return max(parts)


# --- Records --------------------------------------------------------------------------------------
# Frames and member energies of runs in one HDF5 file:
#
# /                      attributes: format = "quorum-md records", version, checksum
# /runs/0, /runs/1, …    one uninterrupted series each, in one thermodynamic state
#     attributes         temperature_K, pressure_bar (NaN at constant volume), n_beads,
#                        n_atoms (0 if not known),
#                        timestep_fs (NaN if not known), driven_by, notes, exchange (the same
#                        words for all states of one replica exchange, "" if of none), potentials
#                        (names of the members, if they have any), models (JSON: names of model
#                        files by their SHA-256), trajectories (files with
#                        the positions, one per bead), folder (of the record when it was written)
#     step               (n,) whole numbers, increasing
#     member_energies    (n, K), attribute unit = "eV"
#     driving_energy     (n,), unit = "eV": of the potential that drove the run
#     columns/NAME       (n,) or (n, m), attribute unit; all else that was recorded
# /exchange              of replica exchange (`exchange.records`): run s is that of state s
#
# Behind the end of the HDF5 file stands a line with its SHA-256 (`files.seal`), which others pass
# over. Records of earlier versions have none.

FORMAT = RECORD_FORMAT
VERSION = 1
_FILES = "trajectories"
_OTHERS = ("notes", "potentials", _FILES)
_LISTS = tuple(  # of a `Vocabulary`
    "positions with_driving with_members no_observable momenta forces energies pressures".split()
)


def write_records(
    path: PathLike, runs: Sequence[Run], more: Callable[[h5py.File], None] | None = None
) -> None:
    """Write runs to a record, without the frames that were discarded; all or nothing.

    `more` writes further groups, which `read_records` ignores. Raises `QuorumError` for runs that
    are pooled or freed of a bias, and if the file cannot be written or holds other data.
    """
    import h5py

    for run in runs:
        if run.weights is not None:
            raise QuorumError(f"{run.table.path}: its frames are weighted; write runs as sampled")
    content = io.BytesIO()
    with h5py.File(content, "w") as file:
        file.attrs["format"], file.attrs["version"] = FORMAT, VERSION
        file.attrs["checksum"] = "SHA-256 behind the end of the file"
        for number, run in enumerate(runs):
            group = file.create_group(f"runs/{number}")
            group.attrs["folder"] = os.path.dirname(os.path.abspath(path))
            _write(group, run)
        if more is not None:
            more(file)
    add_seal(content)
    # a record with `more` belongs to its run, which writes it again and again
    write = RecordFile(path).write if more is None else partial(write_atomically, path)
    write(content.getvalue())


def read_records(path: PathLike, *, discard: str | float = "auto") -> list[Run]:
    """Read the runs of a record; raises `QuorumError` if it is none, or damaged.

    `discard`: frames to leave out at the start of each: "auto", a number, or a fraction below 1.
    """
    with open_record(path) as file:
        groups = sorted(file["runs"], key=int)
        runs = [_read(path, file["runs"][name], name) for name in groups]
        if "exchange" in file:
            runs = [replace(run, exchange=str(path)) for run in runs]
    return [assemble(run, discard) for run in runs]


@contextmanager
def open_record(path: PathLike) -> Iterator[h5py.File]:
    """Open a record to read it; raises `QuorumError` as `read_records`."""
    import h5py

    sealed = False
    try:
        sealed = check_seal(path)
        with h5py.File(path, "r") as file:
            found = file.attrs.get("format"), file.attrs.get("version")
            if found != (FORMAT, VERSION):
                raise QuorumError(
                    f"{path}: is no record of quorum-md in version {VERSION}, but has the format "
                    f"{found[0]}, version {found[1]}"
                )
            if "checksum" in file.attrs and not sealed:
                raise ValueError("its last line, the checksum, is missing")
            yield file
    except QuorumError:
        raise
    except Exception as error:  # h5py has one for each kind of damage
        if sealed and not isinstance(error, OSError):
            raise  # the file is as it was written: this is a mistake of ours
        raise QuorumError(
            f"{path}: cannot be read as a record ({error}); write it again from its run"
        ) from error


def _write(group: h5py.Group, run: Run) -> None:
    for name in ("temperature_K", "n_beads", "checked", "exchange", "damped"):
        group.attrs[name] = getattr(run, name)
    group.attrs["pressure_bar"] = np.nan if run.pressure_bar is None else run.pressure_bar
    if run.constant_volume is not None:
        group.attrs["constant_volume"] = run.constant_volume
    group.attrs["timestep_fs"] = np.nan if run.timestep_fs is None else run.timestep_fs
    group.attrs["n_atoms"] = run.n_atoms or 0
    group.attrs["driven_by"] = run.reference_name
    group.attrs["notes"] = list(run.notes)
    group.attrs["trajectories"] = [os.path.abspath(one) for one in run.trajectories]
    group.attrs["potentials"] = list(run.potentials)
    group.attrs["biases"] = json.dumps([asdict(bias) for bias in run.biases])
    group.attrs["models"] = json.dumps(run.table.models)
    group.attrs["driving_column"] = run.words.driving
    group.attrs["volume_column"] = run.words.volume
    group.attrs["temperature_column"] = run.words.temperature
    for name in _LISTS:
        group.attrs[name] = list(getattr(run.words, name))
    write_dataset(group, "step", run.steps, "")
    write_dataset(group, "member_energies", run.energies_eV, "eV")
    write_dataset(group, "driving_energy", reference_energies(run.energies_eV, run.reference), "eV")
    for column in run.table.columns:
        if "/" not in column.name:
            write_dataset(group, f"columns/{column.name}", column.values, column.unit)


def write_dataset(group: h5py.Group, name: str, values: NDArray[Any], unit: str) -> None:
    """Write a compressed dataset with its unit."""
    created = group.create_dataset(name, data=values, compression=1, shuffle=True)  # gzip
    created.attrs["unit"] = unit


def _read(path: PathLike, group: h5py.Group, name: str) -> Run:
    steps = group["step"][()].astype(np.int64)
    energies = group["member_energies"][()].astype(float)
    driving = group["driving_energy"][()].astype(float)
    for what, array in {"member_energies": energies, "driving_energy": driving}.items():
        if len(array) != len(steps) or not np.isfinite(array).all():
            raise QuorumError(f"{path}: runs/{name}/{what} is not finite, or not as long as step")
    columns = [
        Column(key, str(data.attrs.get("unit", "")), data[()].astype(float))
        for key, data in group.get("columns", {}).items()
    ]
    attributes = group.attrs
    lists = {key: tuple(map(str, attributes.get(key, ()))) for key in (*_LISTS, *_OTHERS)}
    kinds: Any = {key: lists[key] for key in _LISTS}
    pressure, timestep = (float(attributes[key]) for key in ("pressure_bar", "timestep_fs"))
    constant = attributes.get("constant_volume")
    # trajectories may have been moved together with the record
    before, now = str(attributes.get("folder", ".")), Path(path).parent
    moved = {one: os.path.normpath(now / os.path.relpath(one, before)) for one in lists[_FILES]}
    driven_by = str(attributes["driven_by"])
    off = np.abs(energies.mean(axis=1) - driving).max()
    by_mean = driven_by == "mean" and off <= 1e-12 * np.abs(driving).max()
    where = f"{path}" if name == "0" else f"{path} (run {name})"
    models = json.loads(attributes.get("models", "{}"))
    driving_column, temperature, volume = (
        str(attributes.get(f"{x}_column", "")) for x in ("driving", "temperature", "volume")
    )
    return Run(
        Table((where,), columns, "record {} with the run", ALIASES, models),
        steps,
        energies,
        float(attributes["temperature_K"]),
        Vocabulary(driving_column, temperature, volume, **kinds),
        reference="mean" if by_mean else driving,
        reference_name=driven_by,
        checked=True,
        committee_paths=(str(path),),
        pressure_bar=None if np.isnan(pressure) else pressure,
        constant_volume=None if constant is None else bool(constant),
        n_beads=int(attributes["n_beads"]),
        n_atoms=int(attributes.get("n_atoms", 0)) or None,
        notes=lists["notes"],
        potentials=lists["potentials"],
        timestep_fs=None if np.isnan(timestep) else timestep,
        exchange=str(attributes.get("exchange", "")),
        damped=bool(attributes.get("damped", False)),
        biases=tuple(Bias(**one) for one in json.loads(attributes.get("biases", "[]"))),
        trajectories=tuple(one if os.path.exists(one) else new for one, new in moved.items()),
    )


# --- COLVAR files written by PLUMED's PRINT -------------------------------------------------------
#     #! FIELDS time q6 restraint.bias
#     #! SET min_x -pi
#      0.000000 0.351 0.0021
#
# A run that was restarted writes its header again and repeats times; the later branch counts. Time
# and energies are in the units of PLUMED's input (by default ps and kJ/mol), which it does not say.


def read_colvar(path: PathLike) -> Table:
    """Columns of a COLVAR file, without units; raises `QuorumError` if it is none."""
    comments, values = tables.read_rows(path, "PLUMED")
    headers = [text.split()[2:] for text in comments if text.split()[:2] == ["#!", "FIELDS"]]
    names = headers[0] if headers else []
    if len(names) != values.shape[1] or any(one != names for one in headers):
        raise QuorumError(
            f"{path}: has no line '#! FIELDS time …' of PLUMED for {values.shape[1]} columns, or "
            "another after a restart; split the file there"
        )
    if "time" in names:
        values = values[tables.current_branch(values[:, names.index("time")])]
    columns = [Column(name, "", values[:, k]) for k, name in enumerate(names)]
    return Table((str(path),), columns, "add {} to ARG of PRINT")


def at_steps(
    table: Table, name: str, steps: Integers, *, timestep_fs: float, time_unit: str
) -> tuple[NDArray[np.intp], Array]:
    """A column of a COLVAR file at the steps of a run: indices of those that it has, and values.

    The unit of time in the file is fs, ps, ns or as i-PI spells it. Raises `QuorumError` without a
    clock, for an unknown unit, times between steps, or hardly any step in common.
    """
    short = {"fs": "femtosecond", "ps": "picosecond", "ns": "nanosecond"}
    unit = time_unit.lower()
    unit_fs = ipi_unit("time", short.get(unit, unit))
    if unit_fs is None:
        raise QuorumError(f"time unit: got {time_unit!r}, expected one of {', '.join(short)}")
    ratio = table.column("time").values * unit_fs / timestep_fs
    clock = tables.whole_numbers(table.path, "time", np.rint(ratio))
    if np.abs(ratio - clock).max() > 0.05:
        raise QuorumError(
            f"{table.path}: column time is no multiple of the time step of {timestep_fs:g} fs; "
            "give the unit of TIME in its PLUMED input, or ps (--bias-unit kj/mol,ps)"
        )
    least = max(2, (min(len(steps), len(clock)) + 1) // 2)
    here, there = tables.match_steps(("the run", steps), (table.path, clock), least=least)
    return here, table.column(name).values[there]
