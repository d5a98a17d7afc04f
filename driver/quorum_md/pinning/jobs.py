"""Jobs of interface pinning: their list, their stages, and the files in their folders.

docs/how-to/melting-points.md lists these files. potential_eV is the energy without the bias.
"""

from __future__ import annotations

import json
import os
import re
import zlib
from collections.abc import Iterable
from contextlib import suppress
from dataclasses import asdict, dataclass, field, fields, replace
from itertools import chain
from pathlib import Path
from typing import Any

import numpy as np

from ..base import files
from ..base.arrays import Array
from ..base.files import Format
from ..base.reasons import Reason
from ..base.run_file import from_table
from ..errors import QuorumError
from ..lammps.cells import FORMER_ANTIFLUORITE, correct_former_formula
from ..migrations.pickles import Restorable
from ..runs.departures import Departure, Outside, merge_warnings
from ..units import EV_A3_GPA, thermal_energy_eV
from .input import PinFile, label_K, label_x
from .plan import MeltPlan, Plan

JOB, SERIES, CHECKPOINT = "job.json", "series.dat", "checkpoint.json"
TEMPERATURES = "temperatures.json"
LOG = "log.lammps"
_PINNED_PER_BULK = 20  # steps of a pinned run per step of its bulk runs, in a run with a goal
# A checkpoint without a version lacks "outside_data". Only a job with walls has version 2.
_FORMAT = Format("quorum-md pin", 2)
# columns that an engine reports, before the member energies; pressures are as the barostat sees
ROW = (
    "temperature_K", "potential_eV", "volume_A3", "lx_A", "ly_A", "lz_A",
    "pxx_GPa", "pyy_GPa", "pzz_GPa", "q", "bias_eV",
)  # fmt: skip
COLUMNS = ("time_fs", *ROW)
_WALL_PREFIX = "wall_"  # start of the name of a wall's column


def name_wall_columns(n_walls: int) -> list[str]:
    """Return the names of the columns of the walls, which follow `COLUMNS` in series.dat.

    Each wall W(x) has three columns: its argument x, the slope dW/dx and the energy W.
    """
    ends = "argument", "slope_eV", "eV"
    return [f"{_WALL_PREFIX}{k}_{end}" for k in range(1, n_walls + 1) for end in ends]


# --- List of jobs ---------------------------------------------------------------------------------
# A pinned box has the edges of the solid. Its upper half is stretched to the volume of the liquid
# and melted while the lower is held. All jobs have equally many atoms, so that their Q compare.


@dataclass(frozen=True)
class Planned:
    """A job to run."""

    kind: str  # "solid", "liquid" or "pinned"
    temperature_K: float
    number: int = 0  # index of the seed, for pinned runs
    fraction: float | None = None  # first element's share of the melt; None: as in the crystal
    factor: float = 1.0  # multiplies κ in control runs
    steps: int = field(default=0, compare=False)  # recorded steps, if a goal has chosen them

    @property
    def name(self) -> str:
        """The name of the job and of its folder, such as "pinned-1350.0K-0"."""
        name = f"{self.kind}-{label_K(self.temperature_K)}"
        name += "" if self.fraction is None else f"-{label_x(self.fraction)}"
        name += f"-{self.number}" if self.kind == "pinned" else ""
        return name if self.factor == 1.0 else f"{name}-kappa{self.factor:g}x"


def temperatures(file: PinFile) -> tuple[float, ...]:
    """Return the temperatures of pin.toml in K; with "find", those that are chosen so far."""
    state, path = file.settings.state, file.folder / TEMPERATURES
    if state.temperatures_K != "find" or not path.exists():
        return state.first_K
    try:
        known = tuple(map(float, json.loads(path.read_text(encoding="utf-8"))))
    except (OSError, ValueError, TypeError) as error:
        raise QuorumError(f"{path}: cannot be read ({error}); remove it") from error
    if not set(known) & set(state.first_K):
        text = f"guess_K: got {state.guess_K:g}, but {path} has {words(known)} K; remove it"
        raise file.error("state", text)
    return known


def words(numbers: Iterable[float]) -> str:
    """Format numbers briefly, separated by spaces."""
    return " ".join(f"{x:g}" for x in numbers)


def planned_jobs(file: PinFile) -> list[Planned]:
    """List the jobs at all temperatures that are known so far, with the bulk runs first.

    Each melt is pinned at its own temperatures, and is compared with the bulk melts of all
    compositions. In a run with a goal, goal.json decides which jobs there are.
    """
    if file.settings.has_goal:
        return _list_jobs_of_goal(file)
    settings = file.settings
    liquid = settings.liquid
    known_K = temperatures(file)
    own_K: dict[Any, Any] = dict(zip(liquid.fractions, liquid.temperatures_K, strict=False))
    bulk, pinned = [], []
    for label, temperature_K in {label_K(t): t for t in chain(known_K, *own_K.values())}.items():
        for x in (None, *liquid.fractions):
            bulk.append(Planned("liquid", temperature_K, fraction=x))
            if label in map(label_K, own_K.get(x, known_K)):
                pinned += [
                    Planned("pinned", temperature_K, k, x) for k in range(len(settings.run.seeds))
                ]
                factors = settings.pin.control_kappas
                pinned += [Planned("pinned", temperature_K, 0, x, factor) for factor in factors]
        bulk.append(Planned("solid", temperature_K))
    return bulk + pinned


def _list_jobs_of_goal(file: PinFile) -> list[Planned]:
    """List the jobs that goal.json has asked for so far, with the bulk runs first.

    Longer pinned runs get longer bulk runs. Before goal.json exists, the jobs are those of the
    crystal's own melt at guess_K, and there are none without that key.
    """
    settings = file.settings
    run = settings.run
    first = [MeltPlan(None, (x,), (run.production_steps,)) for x in settings.state.first_K]
    bulk: dict[Planned, int] = {}
    pinned = []
    for melt in Plan.read(file.folder).melts or first:
        if melt.fraction not in (None, *settings.liquid.fractions):
            continue
        for kelvin, steps in zip(melt.temperatures_K, melt.steps, strict=True):
            n_rows = steps // _PINNED_PER_BULK // run.interval_steps
            jobs = [Planned("liquid", kelvin, fraction=x) for x in melt.bulk_fractions]
            for job in (*jobs, Planned("solid", kelvin)):
                bulk[job] = max(bulk.get(job, 0), run.bulk_steps, n_rows * run.interval_steps)
            starts = [(k, 1.0) for k in range(len(run.seeds))]
            starts += [(0, factor) for factor in settings.pin.control_kappas]
            pinned += [Planned("pinned", kelvin, k, melt.fraction, x, steps) for k, x in starts]
    return [*(replace(job, steps=steps) for job, steps in bulk.items()), *pinned]


@dataclass(frozen=True)
class Stage:
    """A stretch of dynamics under the same conditions."""

    name: str
    steps: int  # whole intervals
    temperature_K: float  # of the thermostat
    box: str  # which edges the barostat moves: "fixed", "iso", "aniso" or "z"
    n_held: int = 0  # the first n_held atoms do not move
    kappa_eV: float = 0.0  # spring constant of the bias; 0: Q is only measured
    center: float = 0.0
    recorded: bool = False  # rows go into series.dat
    fresh: bool = False  # begins with new velocities
    # Q must end beyond this value, seen from `order_from`; otherwise the stage is repeated hotter
    order: float | None = None
    order_from: float = 0.0  # Q of the crystal


@dataclass(frozen=True)
class Job(Restorable):
    """One run: its settings from job.json, and its time series."""

    kind: str  # "solid", "liquid" or "pinned"
    temperature_K: float
    pressure_GPa: float
    counts: dict[str, int]  # atoms of each element
    n_atoms: int
    order_parameter: str  # description of the variable Q
    interval_fs: float
    elements: tuple[str, ...] = ()  # of the potential
    potential: str = ""  # file name and digest
    kappa_eV: float = 0.0  # κ of the bias κ/2 (Q − a)², in eV per square of Q
    center: float = 0.0  # a
    liquid_fraction: float | None = None  # first element's share of the melt, for a phase diagram
    control: str = ""  # "kappa2x" for a control with another κ
    seed: int = 0
    attempt: int = 0
    status: str = "done"  # or "running", or "failed" for a `reason`
    reason: str = ""
    folder: str = ""
    columns: dict[str, Array] = field(default_factory=dict)  # (n,) each, in the units of the names
    members_eV: Array = field(default_factory=lambda: np.empty((0, 0)))  # (n, K); K may be 0
    start: int = 0  # number of rows discarded as equilibration
    potential_files: dict[str, str] = field(default_factory=dict)  # digests, by file name
    departures: tuple[Departure, ...] = ()  # from the data of the model, in steps of the series
    _interval_steps: int = 1
    force_field: str = ""  # fingerprint of the commands of LAMMPS, if the job has one
    is_alloy: bool = False  # its crystal is a random alloy
    needs_centring: bool = False  # a member or a script drove it, in place of the mean
    side: int = 0  # it began with more (1) or less (−1) crystal than its bias holds; 0: not known
    is_surrogate: bool = False  # its potential stands in for another one, to which links lead

    def __getitem__(self, column: str) -> Array:
        """Return the time series (n_frames,) of a column of series.dat, such as "q"."""
        return self.columns[column]

    def list_extrapolations(self) -> list[Reason]:
        """Return the extrapolation warnings of the model that concern the frames of this job."""
        steps = self._interval_steps * (self.start + 1 + np.arange(self.n_frames))
        return Outside.at(self.departures, steps).reasons(self.name)

    @property
    def models(self) -> dict[str, str]:
        """The names of the potential's model files (.pt), keyed by the start of their SHA-256."""
        name, _, digest = self.potential.rpartition(" ")
        every = self.potential_files | {name: digest}
        return {digest: name for name, digest in every.items() if name.endswith(".pt")}

    @property
    def name(self) -> str:
        """The name of the job's folder."""
        return Path(self.folder).name

    @property
    def is_fourier_mode(self) -> bool:
        """Whether the order parameter Q is a Fourier mode of the density (rhok)."""
        return self.order_parameter.startswith("rhok ")

    @property
    def n_frames(self) -> int:
        """The number of rows of the time series, without the discarded ones."""
        return len(self.columns["q"])

    @property
    def n_members(self) -> int:
        """The number of committee members whose energies were recorded; may be 0."""
        return self.members_eV.shape[1]

    @property
    def n_walls(self) -> int:
        """The number of PLUMED walls whose columns were recorded."""
        return sum(name.startswith(_WALL_PREFIX) for name in self.columns) // 3

    @property
    def gaps_eV(self) -> Array:
        """Each member's energy minus that of the driving potential, shape (n_frames, n_members)."""
        return self.members_eV - self["potential_eV"][:, None]

    @property
    def kT_eV(self) -> float:
        """The thermal energy at the temperature of the job."""
        return thermal_energy_eV(self.temperature_K)

    @property
    def enthalpy_eV(self) -> Array:
        """The enthalpy U + PV of the box without kinetic energy, shape (n_frames,)."""
        return self["potential_eV"] + self.pressure_GPa / EV_A3_GPA * self["volume_A3"]


_JOB_KEYS = {f.name for f in fields(Job)} - {"folder", "columns", "members_eV", "start"}


def read_jobs(folder: str | Path) -> list[Job]:
    """Read all jobs of an output folder that have begun to record their time series.

    Raises:
        QuorumError: the folder has no job, or a job is damaged or is a copy of another.
    """
    places = sorted(path.parent for path in Path(folder).glob(f"*/{JOB}"))
    if not places:
        raise QuorumError(f"{folder}: holds no job of interface pinning; give an output folder")
    jobs = [read_job(place) for place in places if b"\n" in _read_bytes(place / SERIES)]
    begun: dict[bytes, Job] = {}
    for job in jobs:  # a copy has the same first row, even if one of the two was extended
        first = np.array([x[:1] for x in job.columns.values()]).tobytes()
        if first and begun.setdefault(first, job) is not job:
            raise QuorumError(f"{job.folder}: is a copy of {begun[first].folder}; move one away")
    return jobs


def read_job(folder: str | Path) -> Job:
    """Read one job folder; raises `QuorumError` if its files are missing or damaged."""
    place = Path(folder)
    advice = f"put it back from a copy, or remove {folder} to run the job again"
    content = files.read_json(place / JOB, advice)
    check_former_sites(place, content)
    settings = {key: content[key] for key in _JOB_KEYS if content.get(key) is not None}
    job = from_table(str(place / JOB), Job, settings)
    # a job that was copied without its checkpoint has no checksum
    saved = _FORMAT.read(place / CHECKPOINT, advice) if (place / CHECKPOINT).exists() else {}
    try:
        data = (place / SERIES).read_bytes()
        if saved.get("crc32") is not None and zlib.crc32(data[: saved["bytes"]]) != saved["crc32"]:
            raise ValueError("it fails its checksum")
        names, numbers = _table(data)
    except (OSError, ValueError) as error:
        raise QuorumError(f"{place / SERIES}: cannot be read ({error}); {advice}") from error
    bad = np.argwhere(~np.isfinite(numbers))
    if len(bad):
        row, column = bad[0]
        reason = (
            f"{names[column]} of row {row + 1} is {numbers[row, column]}, expected finite numbers: "
            "this run blew up; run it again with a smaller time step"
        )
        job, numbers = replace(job, status="failed", reason=reason), numbers[:row]
    own = [*COLUMNS, *(name for name in names if name.startswith(_WALL_PREFIX))]
    columns = {name: numbers[:, names.index(name)] for name in own}
    members = numbers[:, [k for k, name in enumerate(names) if name not in own]]
    if job.is_surrogate:  # its members say nothing of the potential
        members = members[:, :0]
    departures = tuple(departures_in(place, saved))
    job = replace(
        job,
        departures=departures,
        _interval_steps=content.get("interval_steps", 1),
        is_alloy=content.get("is_alloy", False),
        needs_centring=content.get("needs_centring", False),
        force_field=content.get("force_field", ""),
    )
    return replace(job, folder=str(folder), columns=columns, members_eV=members)


def is_of_earlier_release(folder: Path) -> bool:
    """Return whether the jobs of a folder have the older job.json, which has no key "walls"."""
    for path in sorted(folder.glob(f"*/{JOB}")):
        with suppress(QuorumError):  # its job reports the damage
            return "walls" not in files.read_json(path, "")
    return False


def check_former_sites(folder: Path, content: dict[str, Any]) -> None:
    """Raise `QuorumError` if a stored job simulated an antifluorite with swapped elements.

    Args:
        folder: the folder of the job, for the message.
        content: the content of its job.json.
    """
    structure, _, formula = str(content.get("crystal", "")).partition(",")[0].partition(" ")
    if formula.isalnum() and correct_former_formula(structure, formula):
        raise QuorumError(
            f"{folder}: is not the crystal {formula} ({FORMER_ANTIFLUORITE}); run it again with "
            "another folder in [output]"
        )


def departures_in(folder: Path, checkpoint: dict[str, Any]) -> list[Departure]:
    """Return the intervals of steps in which a job had extrapolation warnings.

    Args:
        folder: the folder of the job. Its log is searched if the checkpoint has no such list.
        checkpoint: the content of checkpoint.json.
    """
    if "outside_data" in checkpoint:
        return [
            from_table(str(folder / CHECKPOINT), Departure, x) for x in checkpoint["outside_data"]
        ]
    # every block echoes its stage, and each attempt ends with the blocks of the production
    log = _read_bytes(folder / LOG).decode(errors="replace")
    production = re.split("(?m)^# stage (?!produce)", log)[-1].partition("# stage produce")[2]
    first = re.search(r"(?m)^ *Step .*\n *(\d+)", production)
    return (
        [x.moved(-int(first[1])) for x in merge_warnings(production.splitlines())] if first else []
    )


def _read_bytes(path: Path) -> bytes:
    """Return the content of a file, which is empty if the file does not exist."""
    return path.read_bytes() if path.exists() else b""


def _table(data: bytes) -> tuple[list[str], Array]:
    """Parse series.dat into the names of its columns and an array (n_rows, n_columns).

    A last row that is still being written is left out.
    """
    lines = data[: data.rfind(b"\n") + 1].decode().splitlines()
    header = [line for line in lines if line.startswith("#")] or [""]
    names = header[-1].lstrip("# ").split()
    if missing := set(COLUMNS) - set(names):
        raise ValueError(f"its header has no column {min(missing)}")
    rows = [line for line in lines if line and not line.startswith("#")]
    numbers = np.loadtxt(rows, ndmin=2) if rows else np.empty((0, len(names)))
    if numbers.shape[1] != len(names):
        raise ValueError(f"{numbers.shape[1]} numbers in a row, {len(names)} in its header")
    return names, numbers


@dataclass
class Checkpoint:
    """The point from which a job continues."""

    stage: int = 0
    done: int = 0  # steps of the stage
    block: int = 0  # number of blocks so far, which enters the seed of the noise
    bytes: int = 0  # length of series.dat
    crc32: int | None = None  # checksum of these bytes; stored checkpoints may lack it
    state: str = ""  # file of the configuration
    hotter: int = 0  # repetitions of the current stage because the crystal did not melt
    attempt: int = 0  # number of attempts that the analysis refused
    refused: list[dict[str, Any]] = field(default_factory=list)  # the reasons for each
    departures: list[Departure] = field(default_factory=list)  # as those of a `Job`


class JobFolder:
    """The files of a job; written by the first rank of its group."""

    def __init__(self, root: Path, job: Planned) -> None:
        """Refer to the folder of `job` within the output folder `root`, without creating it."""
        self.path, self.job = root / job.name, job

    def lock(self) -> Any:
        """Create the folder and lock it against other runs, until the returned lock is closed."""
        with files.writing(self.path, files.CONTINUE):
            self.path.mkdir(parents=True, exist_ok=True)
        return files.lock(self.path / ".lock")

    def status(self) -> str:
        """Return the status of the job: "new", "running", "done" or "failed"."""
        return str(self.content().get("status", "new"))

    def content(self) -> dict[str, Any]:
        """Read job.json; the result is empty if there is no such file yet."""
        if not (self.path / JOB).exists():
            return {}
        return files.read_json(self.path / JOB, f"remove {self.path} to run the job again")

    def write(self, content: dict[str, Any]) -> None:
        """Replace job.json with the given content."""
        files.write_json(self.path / JOB, content)

    def checkpoint(self) -> Checkpoint | None:
        """Read the last checkpoint; return None if the job has none yet.

        If the job was killed at the start of a new attempt, this also moves the files of the
        previous attempt aside. `QuorumError` is raised if the checkpoint or its files are damaged.
        """
        path = self.path / CHECKPOINT
        if not path.exists():
            return None
        content = _FORMAT.read(path, "put the file back, or remove its folder")
        try:
            digest, departures = content.pop("sha256"), departures_in(self.path, content)
            content.pop("outside_data", None)
            checkpoint = Checkpoint(**content, departures=departures if content["bytes"] else [])
            if checkpoint.state and digest != self._hash(checkpoint.state):
                raise ValueError(f"{checkpoint.state} is not what it was")
            data = _read_bytes(self.path / SERIES)[: checkpoint.bytes]
            if len(data) != checkpoint.bytes or checkpoint.crc32 not in (None, zlib.crc32(data)):
                raise ValueError(f"{SERIES} is not what it was")
            checkpoint.crc32 = zlib.crc32(data)
        except (OSError, ValueError, KeyError, TypeError) as error:
            raise QuorumError(
                f"{path}: cannot be read ({error}); put the file back, or remove its folder"
            ) from error
        if not checkpoint.state and checkpoint.attempt and (self.path / SERIES).exists():
            self._set_aside(checkpoint.attempt - 1)  # killed at the start of a new attempt
        return checkpoint

    def n_rows(self, at: Checkpoint) -> int:
        """Count the rows that series.dat had at the checkpoint `at`."""
        lines = _read_bytes(self.path / SERIES)[: at.bytes].splitlines()
        return sum(not line.startswith(b"#") for line in lines)

    def finish_block(self, new: Checkpoint, rows: list[str], head: str) -> None:
        """Append the rows of a block to series.dat, and then write the checkpoint.

        Args:
            new: the checkpoint after the block. Its state file must exist. Its length and checksum
                of series.dat are updated in place.
            rows: lines of text, each with its newline.
            head: the header, which is written only if series.dat is still empty.
        """
        data = ((head if new.bytes == 0 else "") + "".join(rows)).encode()
        if data:
            series = files.GrowingFile(self.path / SERIES, new.bytes)
            series.append(data)
            previous_crc32 = (new.crc32 or 0) if new.bytes else 0
            new.crc32 = zlib.crc32(data, previous_crc32)
            new.bytes = series.sync()
        with files.writing(self.path / new.state, files.CONTINUE):
            digest = self._hash(new.state)
        self._write_checkpoint(new, digest)
        self._remove_states(Path(new.state).stem)

    def begin_again(self, new: Checkpoint) -> None:
        """Write `new`, the first checkpoint of a new attempt, and set the previous attempt aside.

        The old job.json and series.dat go into a folder refused-N, which the analysis does not
        read.
        """
        self._write_checkpoint(new, "")
        self._set_aside(new.attempt - 1)

    def _write_checkpoint(self, new: Checkpoint, digest: str) -> None:
        """Write `new` to checkpoint.json, in format 2 if the job has walls and otherwise in 1.

        `digest` is the SHA-256 of the files of its configuration, or "" if it has none yet.
        """
        own_format = _FORMAT if self.content().get("walls") else _FORMAT._replace(version=1)
        content = own_format.stamped(asdict(new) | {"sha256": digest})
        content["outside_data"] = content.pop("departures")
        files.write_json(self.path / CHECKPOINT, content)

    def _hash(self, state: str) -> str:
        """Flush the files of a saved configuration to disk, and return their joint SHA-256.

        These are the file named `state`, which must exist, and all that differ only in suffix.
        """
        (self.path / state).stat()  # raises if it is missing
        return files.sync_and_hash(*sorted(self.path.glob(f"{Path(state).stem}.*")))

    def _set_aside(self, attempt: int) -> None:
        """Move job.json and series.dat into refused-<attempt>, and delete all configurations."""
        place = self.path / f"refused-{attempt}"
        place.mkdir(exist_ok=True)
        for name in (JOB, SERIES):
            if (self.path / name).exists():
                os.replace(self.path / name, place / name)
        self._remove_states()

    def _remove_states(self, keep: str = "") -> None:
        """Delete the saved configurations (state-*), except files whose stem is `keep`."""
        for old in self.path.glob("state-*"):
            if old.stem != keep:  # an engine may have more than one file
                old.unlink(missing_ok=True)
