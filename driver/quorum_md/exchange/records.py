"""Journal of a running replica exchange, and its records in HDF5.

A journal has two files: ``journal.json`` describes the rows, and ``journal.bin`` holds them. Rows
have a fixed size and are appended, so that a crash costs at most the last one, and the journal can
be read at any time. Behind each row are eight bytes, the little-endian CRC-32 of all rows up to it.
Journals of version 1 do not have these.

Energies, volumes and columns of a row belong to the end of the dynamics before an attempt.
`replicas` is the permutation during this dynamics, `after` the one after the attempt.
"""

from __future__ import annotations

import contextlib
import json
import os
import re
import zlib
from collections.abc import Iterator
from dataclasses import asdict, dataclass, field, replace
from pathlib import Path
from typing import TYPE_CHECKING, Any, TextIO

import numpy as np
import numpy.typing as npt

from ..averages.ladders import reduced_energies
from ..base.files import GrowingFile, read_json, replacing, write_atomically, write_json, writing
from ..base.reasons import Reason
from ..base.run_file import from_table
from ..base.tables import Column, PathLike, Table
from ..errors import QuorumError
from ..runs.bias_actions import add_biases
from ..runs.columns import ColumnRoles
from ..runs.departures import Departure, merge_warnings, up_to
from ..runs.proposals import ACCEPTED
from ..runs.records import (
    LOG,
    SWAPS_PER_ATOM,
    add_logged_facts,
    open_record,
    write_dataset,
    write_records,
)
from ..runs.run import REPLICA, Bias, Run
from ..runs.windows import ENERGY_IN_WINDOWS
from ..units import EV_A3_BAR, EV_A3_GPA, thermal_energy_eV

if TYPE_CHECKING:
    import h5py

    from .windows import StateBiases


JournalRows = npt.NDArray[np.void]
FORMAT = "quorum-md journal"
VERSION = 2
TRAJECTORY = "trajectories/state-{:03d}.extxyz"  # in the folder of the record
_CHECKSUM = 8  # bytes of the checksum behind a row


@dataclass(frozen=True)
class JournalHeader:
    """Description of the rows of a journal."""

    temperatures_K: tuple[float, ...]  # (S,) temperatures of the states
    pressures_GPa: tuple[float | None, ...]  # (S,) pressures; None at constant volume
    n_members: int  # size of the committee; 0 without one
    columns: tuple[str, ...]  # names of further quantities of every state
    steps: int  # time steps between attempts
    timestep_fs: float
    seed: int  # seed of the exchanges
    scheme: str
    per_attempt: int
    # potential that drove the run, and biases: "mean" or "LAMMPS", "LAMMPS fix pin (plumed)"
    driven_by: str
    # (S,) numbers by which the potentials of the states differ
    parameters: dict[str, tuple[float, ...]] = field(default_factory=dict)
    # SHA-256 of the files that determine the forces; empty if they are not known
    files: dict[str, str] = field(default_factory=dict)

    def dtype(self) -> np.dtype[np.void]:
        """Return the numpy type of a row, without its checksum."""
        n = len(self.temperatures_K)
        return np.dtype(
            [
                ("attempt", "<i8"),
                ("step", "<i8"),
                ("energy_eV", "<f8", (n,)),
                ("volume_A3", "<f8", (n,)),
                ("kinetic_K", "<f8", (n,)),
                ("members_eV", "<f8", (n, self.n_members)),
                ("columns", "<f8", (n, len(self.columns))),
                # energy of the configuration of each state in every state; NaN if not computed
                ("crossed_eV", "<f8", (n, n) if self.parameters else (0, 0)),
                ("replicas", "<i4", (n,)),
                ("after", "<i4", (n,)),
            ]
        )


class Journal(GrowingFile):
    """Journal to which a running exchange appends its rows.

    Args:
        n_rows: 0 begins a new journal. A continued run keeps the first `n_rows`.

    Raises:
        QuorumError: the kept rows are damaged, or belong to a run with other settings.
    """

    def __init__(self, folder: Path, header: JournalHeader, n_rows: int = 0) -> None:
        self.header = header
        path = folder / "journal.bin"
        self._sum = 0  # CRC-32 of all rows so far
        self._version = VERSION
        size = 0
        if n_rows == 0:
            content = {"format": FORMAT, "version": VERSION, **asdict(header)}
            write_json(folder / "journal.json", content)
        else:
            known, self._version = read_header(folder)
            now = vars(header) | {"files": known.files}  # checkpoints compare the files
            if not header.n_members:  # journals of version 1 may not name the biases
                now["driven_by"] = known.driven_by
            if different := [name for name, value in vars(known).items() if value != now[name]]:
                raise QuorumError(
                    f"{folder / 'journal.json'}: was written with other {', '.join(different)}; "
                    "change run.toml back, or start anew in another folder"
                )
            stored, _, self._sum = _check(path, known, self._version, n_rows)
            size = n_rows * stored.itemsize
        super().__init__(path, size)

    def add(self, rows: JournalRows) -> None:
        """Append rows; raises `QuorumError` if they cannot be written."""
        data = b""
        for row in rows:
            self._sum = zlib.crc32(row.tobytes(), self._sum)
            data += row.tobytes()
            if self._version > 1:
                data += self._sum.to_bytes(_CHECKSUM, "little")
        self.append(data)


def name_biases(folder: Path, driven_by: str, add: bool, mean_drives: bool) -> None:
    """Add the names of the biases to a journal of format version 1, which lacks them.

    A second call changes nothing, so that a crash between the two files does no harm.

    Args:
        driven_by: as in `JournalHeader`, with the biases.
        add: add the energy of the biases to the members, which lack it.
        mean_drives: whether the mean of the members drives the run. If not, the energy of the
            biases is not known, and `add` raises `QuorumError`.
    """
    known, version = read_header(folder)
    if version > 1 or known.driven_by != "mean" or known.driven_by == driven_by:
        return
    path = folder / "journal.bin"
    if add and not mean_drives:
        raise QuorumError(
            f"{path}: its members lack the energy of{driven_by.removeprefix('mean')}, which cannot "
            "be told from that of a weighted baseline; start anew in another folder"
        )
    if add:
        rows = np.fromfile(path, dtype=known.dtype())
        rows["members_eV"] += (rows["energy_eV"] - rows["members_eV"].mean(axis=2))[..., None]
        write_atomically(path, rows.tobytes())
    content = {"format": FORMAT, "version": version, **asdict(known), "driven_by": driven_by}
    write_json(folder / "journal.json", content)


def reduced_matrix(header: JournalHeader, row: JournalRows) -> npt.NDArray[np.float64]:
    """Compute the reduced energy (E + PV)/kT of each state's configuration in every state.

    Energies that were not computed are infinite.

    Args:
        row: one row of the journal.

    Returns:
        (S, S) matrix, indexed by the state that has the configuration and the target state.
    """
    energies = row["energy_eV"]
    if header.parameters:
        energies = np.where(np.isnan(row["crossed_eV"]), np.inf, row["crossed_eV"])
    return reduced_energies(energies, header.temperatures_K, header.pressures_GPa, row["volume_A3"])


def read_header(folder: str | os.PathLike[str]) -> tuple[JournalHeader, int]:
    """Read the header and format version of a folder's journal, or raise `QuorumError`."""
    path = Path(folder) / "journal.json"
    content = read_json(path, "give the run.toml, or the folder, of a run of `quorum remd`")
    version = content.pop("version", None)
    if content.pop("format", None) != FORMAT or version not in (1, VERSION):
        raise QuorumError(
            f"{path}: is not a journal of this version of quorum remd; use the one that wrote it"
        )
    return header_of(path, content), version


def header_of(where: str | os.PathLike[str], content: dict[str, Any]) -> JournalHeader:
    """Make a header from *content*, the parsed JSON of a journal or a record.

    If it is damaged, the `QuorumError` names the file *where*.
    """
    header = from_table(str(where), JournalHeader, content)
    n, members = len(header.temperatures_K), header.n_members
    lengths = {len(header.pressures_GPa), *map(len, header.parameters.values())}
    if not n or lengths != {n} or not 0 <= members < 1 << 20:
        raise QuorumError(f"{where}: is damaged; put it back from a copy, or start the run anew")
    return header


def read_rows(folder: str | os.PathLike[str]) -> tuple[JournalHeader, JournalRows]:
    """Read the header and all complete rows of a journal; raises `QuorumError` if it is damaged."""
    header, version = read_header(folder)
    row = header.dtype()
    path = Path(folder) / "journal.bin"
    stored, n_intact, _ = _check(path, header, version)
    if not n_intact:
        return header, np.zeros(0, dtype=row)
    rows: JournalRows = np.memmap(path, dtype=stored, mode="r", shape=(n_intact,))[
        list(row.names or ())
    ]
    states = np.arange(len(header.temperatures_K))
    if version == 1 and (np.sort(rows["after"], axis=1) != states).any():  # in place of a checksum
        raise QuorumError(f"{path}: its rows do not fit journal.json; put both back from a copy")
    return header, rows


def _check(
    path: Path, header: JournalHeader, version: int, n: int | None = None
) -> tuple[np.dtype[np.void], int, int]:
    """Check the rows of the journal file *path* by their checksums.

    Args:
        version: format of the journal. Format 1 has no checksums, and all complete rows count.
        n: number of rows that must be intact. If None, all but the last must be: it may be just
            being written.

    Returns:
        The type of a row in the file, the number of intact rows, and the checksum of the last.

    Raises:
        QuorumError: a row that must be intact is damaged or missing.
    """
    stored = header.dtype()
    if version > 1:
        stored = np.dtype([*stored.descr, ("checksum", f"V{_CHECKSUM}")])
    checksum = 0
    n_intact = 0
    size = stored.itemsize
    available = path.stat().st_size // size if path.exists() else 0
    if n is None:
        n_required = available - 1
    else:
        n_required = n
        available = min(n, available)
    if version == 1:
        n_intact = available
    elif available:
        with open(path, "rb") as stream:
            while n_intact < available:
                row = stream.read(size)
                now = zlib.crc32(row[:-_CHECKSUM], checksum)
                if row[-_CHECKSUM:] != now.to_bytes(_CHECKSUM, "little"):
                    break
                checksum = now
                n_intact += 1
    if n_intact < n_required:
        raise QuorumError(
            f"{path}: row {n_intact + 1} is damaged or missing; put the file back, or remove the "
            f"checkpoints after attempt {n_intact} and continue from the one before"
        )
    return stored, n_intact, checksum


# --- Records in HDF5 ------------------------------------------------------------------------------
# docs/reference/records.md has the layout.
# From this file, ``quorum reweight records.h5`` pools the states by MBAR, as other programs can.

NAME = "records.h5"
_QUANTITIES = {  # name in a record, its unit there, and name in a journal
    "potential": ("electronvolt", "energy_eV"),
    "volume": ("angstrom3", "volume_A3"),
    "temperature": ("kelvin", "kinetic_K"),
}
_PRESSURES = "press Press pxx pyy pzz pxy pxz pyz Pxx Pyy Pzz Pxy Pxz Pyz".split()
_POSITIONS = "volume vol Volume density Density lx ly lz Lx Ly Lz xy xz yz Xy Xz Yz".split()
_ROLES = ColumnRoles(  # columns of LAMMPS's thermo output, by both of their names
    driving="potential",
    temperature="temperature",
    volume="volume",
    positions=tuple(_POSITIONS),
    with_driving=("pe", "PotEng", "etotal", "TotEng", "enthalpy", "Enthalpy"),
    with_members=("epair", "E_pair", "evdwl", "E_vdwl"),
    no_observable=(REPLICA, "ecouple", "Ecouple", "econserve", "Econserve"),
    momenta=tuple("temperature temp Temp ke KinEng etotal TotEng enthalpy Enthalpy".split())
    + tuple(_PRESSURES),
    forces=(*_PRESSURES, "enthalpy", "Enthalpy"),
    energies=("potential",),
)


def write_exchange_records(
    path: PathLike,
    header: JournalHeader,
    rows: JournalRows,
    n_atoms: int | None = None,
    biases: StateBiases | None = None,
    doubts: tuple[Reason, ...] = (),
    notes: tuple[str, ...] = (),
) -> None:
    """Write the rows of a journal to an HDF5 record; raises `QuorumError` if that fails.

    The former file is replaced only when the new one is complete. A journal does not have the
    number of atoms: without *n_atoms*, that of the former file is kept.

    Args:
        biases: the biases of the states, which are stored with them.
        doubts: reasons to distrust the run; they are stored with every state.
        notes: further sentences that are stored with every state.
    """
    if n_atoms is None:
        with contextlib.suppress(QuorumError), open_record(path) as former:
            n_atoms = int(former["runs/0"].attrs.get("n_atoms", 0)) or None

    def more(file: h5py.File) -> None:
        """Add the group ``exchange`` to the record: header, permutations and any cross energies."""
        group = file.create_group("exchange")
        group.attrs["header"] = json.dumps(asdict(header))
        for name in ("attempt", "step", "replicas", "after"):
            write_dataset(group, name, np.asarray(rows[name]), "")
        if header.parameters:
            write_dataset(group, "crossed_eV", np.asarray(rows["crossed_eV"]), "eV")

    runs = [state_run(path, header, rows, s) for s in range(len(header.temperatures_K))]
    for state, run in enumerate(runs):
        departures = _departures_of(Path(path).parent, header, state)
        departures = up_to(departures, int(run.steps.max(initial=0)))
        run = replace(run, doubts=doubts, notes=(*run.notes, *notes))
        runs[state] = replace(run, n_atoms=n_atoms, departures=departures)
        if biases:
            runs[state] = add_window(runs[state], biases, rows, state)
    # the counts are in the columns already
    runs = [replace(run, swaps=None) for run in add_logged_facts(runs, Path(path).parent)]
    write_records(path, runs, more)


def add_window(run: Run, biases: StateBiases, rows: JournalRows, state: int) -> Run:
    """Return the *run* of a state with its biases and, for umbrella windows, cross energies.

    The cross energies are the energies of each frame in every window minus that in its own, in eV.
    """
    run = add_biases(run, biases.by_state[state])
    if not biases.are_windows:
        return run
    crossed_eV = np.array(rows["crossed_eV"])
    differences_eV = crossed_eV[:, state] - crossed_eV[:, state, [state]]
    differences_eV[np.isnan(crossed_eV).any(axis=(1, 2))] = (
        np.nan
    )  # all states keep the same attempts
    columns = [*run.table.columns, Column(ENERGY_IN_WINDOWS, "", differences_eV)]
    return replace(run, table=replace(run.table, columns=columns), window=state)


def _departures_of(folder: Path, header: JournalHeader, state: int) -> tuple[Departure, ...]:
    """Read from its LAMMPS log the intervals in which a state's model was extrapolating.

    *folder* is the output folder of the run. The result is empty if the log cannot be read.
    """
    try:
        with open(folder / LOG.format(state), encoding="utf-8", errors="replace") as lines:
            return merge_warnings(lines, header.steps)
    except OSError:  # the logs were removed
        return ()


def list_first_departure(folder: Path, header: JournalHeader) -> list[str]:
    """Return a warning on the first state in which the model extrapolated, or an empty list."""
    for state, kelvin in enumerate(header.temperatures_K):
        if departures := _departures_of(folder, header, state):
            return [f"warning: state {state} ({kelvin:g} K): {departures[0].sentence}"]
    return []


def state_run(path: PathLike, header: JournalHeader, rows: JournalRows, state: int) -> Run:
    """Convert the samples of one state to a `Run`.

    Without a committee, the potential is the only member.

    Args:
        path: the HDF5 record, which need not exist. It names the run and locates its trajectory.
    """
    driving = np.array(rows["energy_eV"][:, state])
    members = np.array(rows["members_eV"][:, state]) if header.n_members else driving[:, None]
    columns = [
        *(Column(x, unit, np.array(rows[y][:, state])) for x, (unit, y) in _QUANTITIES.items()),
        Column(REPLICA, "", np.array(rows["replicas"][:, state], dtype=float)),
        *(Column(x, "", rows["columns"][:, state, k]) for k, x in enumerate(header.columns)),
    ]
    pressure = header.pressures_GPa[state]
    trajectory = Path(path).parent / TRAJECTORY.format(state)
    name = "potential"
    if header.parameters:  # a name of its own, so that it is not pooled with other potentials
        words = [f"{key} = {values[state]:g}" for key, values in header.parameters.items()]
        name = f"potential with {', '.join(words)}"
    # the mean of the members drives the run, unless the script adds a potential or a bias
    difference = members.mean(axis=1) - driving
    kT_eV = thermal_energy_eV(header.temperatures_K[state])
    is_rounding_only = np.ptp(difference) <= 0.01 * kT_eV + 1e-9 * np.abs(driving).max()
    is_rounding_only &= np.abs(difference).max() <= 1e-6 * np.abs(driving).max()
    mean_drives = header.n_members and not header.parameters and is_rounding_only
    biases = filter(None, header.driven_by.partition(" ")[2].split(", "))
    counters = tuple(name for name in header.columns if name.startswith((SWAPS_PER_ATOM, ACCEPTED)))
    return Run(
        Table(
            (str(path),),
            columns,
            models={digest: file for file, digest in header.files.items() if file.endswith(".pt")},
        ),
        np.array(rows["step"]),
        members,
        header.temperatures_K[state],
        replace(_ROLES, no_observable=_ROLES.no_observable + counters),
        reference="mean" if mean_drives else driving,
        reference_name="mean" if mean_drives else name,
        checked=True,
        pressure_bar=None if pressure is None else pressure * EV_A3_BAR / EV_A3_GPA,
        constant_volume=pressure is None,
        timestep_fs=header.timestep_fs,
        exchange=str(path),
        biases=tuple(Bias(name, f"f_{name.split()[1]}", True) for name in biases),
        trajectories=(str(trajectory),) if trajectory.is_file() else (),
    )


def read_exchange(path: PathLike) -> tuple[JournalHeader, JournalRows]:
    """Read the header and rows of a replica exchange from its record or from its folder.

    Records without a replica exchange raise `QuorumError`.
    """
    if os.path.isdir(path):
        return read_rows(path)
    with open_record(path) as file:
        if "exchange" not in file:
            raise QuorumError(f"{path}: has no replica exchange; give records.h5 of `quorum remd`")
        group = file["exchange"]
        header = header_of(path, json.loads(group.attrs["header"]))
        rows = np.zeros(len(group["attempt"]), dtype=header.dtype())
        for name in ("attempt", "step", "replicas", "after"):
            rows[name] = group[name][()]
        if header.parameters:
            rows["crossed_eV"] = group["crossed_eV"][()]
        for s in range(len(header.temperatures_K)):
            run = file[f"runs/{s}"]
            for name, (_, key) in _QUANTITIES.items():
                rows[key][:, s] = run[f"columns/{name}"][()]
            if header.n_members:
                rows["members_eV"][:, s] = run["member_energies"][()]
            for k, name in enumerate(header.columns):
                rows["columns"][:, s, k] = run[f"columns/{name}"][()]
    return header, rows


# --- Trajectories of replicas ---------------------------------------------------------------------

_NUMBERS = re.compile(r"\battempt=(\d+) .*\breplica=(\d+)\b")


def by_replica(folder: str | os.PathLike[str]) -> list[Path]:
    """Sort the trajectories of a run's states into one file for each replica.

    Returns:
        The files ``replica-NNN.extxyz``, in the folder of the trajectories.

    Raises:
        QuorumError: no trajectories, or frames that do not belong to the same attempts.
    """
    place = Path(folder) / "trajectories"
    states = sorted(place.glob("state-*.extxyz"))
    if not states:
        raise QuorumError(f"{place}: has none; set trajectory = 10 in [output] of run.toml")
    targets = [place / path.name.replace("state", "replica") for path in states]
    with writing(place), contextlib.ExitStack() as stack:
        sources = [stack.enter_context(open(path, encoding="utf-8")) for path in states]
        writers = [stack.enter_context(replacing(target)) for target in targets]
        # a running exchange may not have written the last frame of all states yet
        for frames in zip(*map(_frames, sources), strict=False):
            attempts, numbers = zip(*(_NUMBERS.findall(text)[0] for text in frames), strict=True)
            if set(map(int, numbers)) != set(range(len(states))) or len(set(attempts)) > 1:
                raise QuorumError(f"{place}: frames of the states are not of one run; sort by run")
            for number, text in zip(numbers, frames, strict=True):
                writers[int(number)].write(text.encode())
    return targets


def _frames(stream: TextIO) -> Iterator[str]:
    """Yield the text of each complete frame of an extended XYZ file."""
    while first := stream.readline():
        lines = [first, *(stream.readline() for _ in range(int(first) + 1))]
        if not lines[-1].endswith("\n"):
            return
        yield "".join(lines)
