"""Readers for trajectories, which give chunks of frames as arrays.

Incomplete frames of killed runs are skipped with a note.
"""

from __future__ import annotations

import heapq
import io
import math
import os
from collections import defaultdict
from collections.abc import Iterator, Sequence
from copy import copy
from dataclasses import replace
from functools import cached_property
from itertools import chain
from typing import TYPE_CHECKING, Any

import numpy as np
from numpy.typing import NDArray

from ..base.arrays import Array, Integers
from ..base.elements import element_of_mass, ipi_isotopes_Da, spelled
from ..base.remedies import Remedy
from ..base.tables import PathLike, in_order
from ..base.text import COMPRESSION_SUFFIX
from ..errors import QuorumError, progress, warn
from .beside import DumpFacts, search_folder
from .dft_outputs import has_result
from .foreign import read_with_ase
from .formats import FrameHeader, Unusable, lost_cell
from .frames import Codes, Frames, frames_of, join
from .masses import Masses
from .scan import REPAIR, RawFrame, frame_format, scan
from .stated import VACUUM, Stated

if TYPE_CHECKING:
    from ase import Atoms


CHUNK_BYTES = 1 << 24  # text read at a time; numpy needs several times this memory
_FIRST_BYTES = 1 << 20

_OF_ATOMS = ("masses", "initial_charges")
_OF_LAMMPS = ("lammps_id", "lammps_type")
_WORDS = ("species", "Z", "lammps_type")
_TYPES = {"R": float, "I": int}
_TRUE = ("T", "t", "True", "true", "TRUE", "1")


class _FrameOfPart(RawFrame):
    """A frame that knows its file, for messages."""

    path: str

    def __new__(cls, frame: RawFrame, path: str) -> _FrameOfPart:
        own = super().__new__(cls, *frame)
        own.path = path
        return own


class Trajectory:
    """Trajectory file: xyz, extended XYZ, a LAMMPS text dump, or another format that ASE reads.

    Args:
        elements: element of each LAMMPS type. For other files, the order of the elements in the
            results; by default that of atomic numbers.
        units: `units` of the LAMMPS script, if a dump does not have them; "atomic" for plain xyz
            in bohr.
        every: steps between frames, for a file without steps.
        cell: cell for a file without one, as for `lost_cell`; empty puts any file in vacuum.
        chunk_bytes: size of the text that is read at a time.

    Units, elements and masses that a dump lacks are taken from the log or script beside it. An
    option that contradicts the file is refused; a cell yields to the file's, with a warning.

    Attributes:
        notes: after reading, sentences on frames that were skipped, and on facts from other files.
    """

    def __init__(
        self,
        path: PathLike,
        *,
        elements: Sequence[str] | None = None,
        units: str | None = None,
        every: int | None = None,
        cell: Sequence[float] | None = None,
        chunk_bytes: int = CHUNK_BYTES,
        together: Sequence[PathLike] = (),
    ) -> None:
        self.path = str(path)
        self.notes: list[str] = []
        self.elements = None if elements is None else tuple(map(spelled, elements))
        self.units, self.every, self.cell = units, every, cell
        self.needs_steps = True
        self._chunk_bytes = chunk_bytes
        self.first_frames: Frames | None = None
        self.stated = Stated(self.path, self.elements, units, cell, together)
        self._masses = Masses()  # of its run
        self.asks_for_cell = True  # False if the caller knows what a missing cell means
        self.places: Sequence[range] | None = None  # of the frames that are read; None for all
        self.steps: frozenset[int] | None = None  # of the frames that are read; None for all
        self.first_step = 0  # of a file without steps
        self.timestep_fs: float | None = None  # turns the key Time of GPUMD's frames into steps
        self.parts: Sequence[Trajectory] = ()  # its files in order, if it has several
        self._has_run = False
        self._facts_of_run: DumpFacts | None = None

    def with_run(self, facts: DumpFacts | None) -> Trajectory:
        """This trajectory with the facts of its run's log, which replace those of its folder.

        A record or the log of a restart has none. Then only files that name this dump count.
        """
        other = copy(self)
        other._has_run = True
        other._facts_of_run = facts
        other.first_frames = None
        return other

    def _find_facts(self) -> tuple[DumpFacts, Masses]:
        if self._facts_of_run:
            return self._facts_of_run, Masses()
        return search_folder(self.path, may_guess=not self._has_run)

    def with_places(self, places: Sequence[range]) -> Trajectory:
        """This trajectory with only the frames at some places in its file, in rising order."""
        other = copy(self)
        other.places = places
        other.first_frames = None
        return other

    def with_steps(self, steps: Integers) -> Trajectory:
        """This trajectory with only the frames at some steps."""
        other = copy(self)
        other.steps = frozenset(steps.tolist())
        other.first_frames = None
        return other

    def with_masses(self, masses: Masses) -> Trajectory:
        """This trajectory with the masses of its run, which count unless it has its own."""
        if not masses:
            return self
        other = copy(self)
        other._masses, other.first_frames = masses, None
        return other

    def first(self) -> Frames:
        """Frames at the start of the file, from about a megabyte of text."""
        if self.first_frames is None:
            self.first_frames = next(self.chunks(min(self._chunk_bytes, _FIRST_BYTES)))
        return self.first_frames

    def read(self) -> Frames:
        """Read all frames in the order of their steps, without those that a restart replaced."""
        frames = join(list(self.chunks()))
        return frames.part(in_order(frames.steps))

    def chunks(self, size: int | None = None) -> Iterator[Frames]:
        """Read all frames of the file in chunks, including those that a restart has repeated.

        `QuorumError` is raised if the file is damaged in the middle, or lacks a necessary fact.
        """
        self.notes, size = [], size or self._chunk_bytes
        if not frame_format(self.path):
            yield self._foreign()
            return
        reader = FrameReader(self, self.first_frames.elements if self.first_frames else ())
        n_all = sum(os.path.getsize(x.path) for x in self.parts or [self])
        total = None if COMPRESSION_SUFFIX.search(self.path) else n_all
        raw, n_bytes = list[RawFrame](), 0
        try:
            with progress(total, self.path, "B") as bar:
                for frame in self.scan():
                    reader.check(frame)
                    raw.append(frame)
                    n_bytes += len(frame.rows)
                    if n_bytes >= size:
                        yield reader.frames(raw)[0]
                        bar.update(n_bytes)
                        raw, n_bytes = [], 0
                if raw:
                    yield reader.frames(raw)[0]
            if reader.n_frames == 0:
                raise Unusable("holds no complete frame")
        except Unusable as error:
            raise QuorumError(f"{self.path}: {error}") from error

    def scan(self, grows: bool = True) -> Iterator[RawFrame]:
        """Find the frames without parsing their atoms, see `scan.scan`."""
        units = self.units or (lambda: self.facts_beside().units)
        if not self.parts:
            return self._select(scan(self.path, self.note, units, grows))
        return self._scan_parts(units, grows)

    def _scan_parts(self, units: Any, grows: bool) -> Iterator[RawFrame]:
        def scan_part(part: Trajectory) -> Iterator[RawFrame]:
            part.notes = self.notes
            for frame in part._select(scan(part.path, part.note, units, grows)):
                yield _FrameOfPart(frame, part.path)

        if self.parts[0].steps is None:
            return chain.from_iterable(map(scan_part, self.parts))
        # the files of replicas take turns
        return heapq.merge(*map(scan_part, self.parts), key=lambda frame: frame.header.step or 0)

    def _select(self, frames: Iterator[RawFrame]) -> Iterator[RawFrame]:
        places = self.places
        if self.timestep_fs:
            frames = map(self._number_by_time, frames)
        if (steps := self.steps) is not None:
            return (frame for frame in frames if frame.header.step in steps)
        if places is None:
            return frames
        numbered = zip(range(places[-1].stop), frames, strict=False)
        return (frame for k, frame in numbered if any(k in part for part in places))

    def _number_by_time(self, frame: RawFrame) -> RawFrame:
        assert self.timestep_fs
        if "Time" not in frame.header.pairs:
            return frame
        try:
            step = math.floor(float(frame.header.pairs["Time"]) / self.timestep_fs + 0.4)
        except (ValueError, OverflowError) as error:
            raise QuorumError(f"{self.path}, line {frame.line}: Time is no number") from error
        return frame._replace(header=replace(frame.header, step=step))

    def note(self, sentence: str) -> None:
        """Add a note about this file, unless it exists already."""
        if (text := f"{self.path}: {sentence}") not in self.notes:
            self.notes.append(text)

    def facts_beside(self) -> DumpFacts:
        """Units and elements from the log beside a dump, with a note on their source."""
        facts = self._find_facts()[0]
        known = [f"units {facts.units}"] if facts.units else []
        if facts.elements:
            known.append(f"elements {' '.join(facts.elements)}")
        if known:
            self.note(f"{' and '.join(known)} are from {facts.source}")
        return facts

    def images(self) -> list[Atoms]:
        """Read all structures with ASE, and apply the options."""
        images = read_with_ase(self.path, self.elements, self.units)
        if not images:
            raise QuorumError(f"{self.path}: no structures in it")
        self.stated.apply(images)
        # outputs of DFT without a cell were computed in vacuum
        has_no_cell = any(not x.cell.any() and x.calc is None and has_result(x) for x in images)
        if has_no_cell and not os.path.isdir(self.path):  # a folder of DeePMD-kit says `nopbc`
            self._note_vacuum()
        return images

    def _note_vacuum(self) -> None:
        if self.cell is None and self.asks_for_cell:
            self.note(f"{VACUUM}; {Remedy.CELL}")

    def _foreign(self) -> Frames:
        """Read all frames with ASE."""
        images = self.images()
        if len({len(atoms) for atoms in images}) != 1:
            raise QuorumError(f"{self.path}: expected frames with the same number of atoms")
        steps = [atoms.info.get("step") for atoms in images]
        if self.every is not None or not self.needs_steps:
            steps = [k * (self.every or 0) for k in range(len(images))]
        elif None in steps:
            raise QuorumError(f"{self.path}: its frames have no step; give --stride (every=…)")
        if ".pdb" in os.path.basename(self.path).lower():  # its masses are only those of names
            for atoms in (x for x in images if x.has("masses")):
                for place in self._masses.of_atoms.keys() & range(len(atoms)):
                    atoms.arrays["masses"][place] = self._masses.of_atoms[place]
        frames = frames_of(images, np.array(steps, dtype=np.int64), self.elements or ())
        return self._masses.given_to(frames, None, self.note)


def first_structure(path: PathLike) -> Frames:
    """Read the first frame of a file, which need not have a step."""
    trajectory = Trajectory(path)
    trajectory.needs_steps = False
    return trajectory.first().part(slice(0, 1))


class FrameReader:
    """Parser that turns frames into arrays, and checks that all belong to one system."""

    def __init__(self, trajectory: Trajectory, known: tuple[str, ...] = ()) -> None:
        self.trajectory, self.path = trajectory, trajectory.path
        self.elements = known
        self.n_frames = 0
        self._first: FrameHeader | None = None
        self._identities: Integers | None = None

    def _locate(self, frame: RawFrame) -> str:
        return f"{frame.path if isinstance(frame, _FrameOfPart) else self.path}, line {frame.line}"

    def check(self, frame: RawFrame) -> None:
        """Raise `QuorumError` if a frame is not of the same system as the first."""
        header, first = frame.header, self._first or frame.header
        self._first = first
        for name in ("n_atoms", "pbc", "bead", "columns", "state"):
            value, expected = getattr(header, name), getattr(first, name)
            if value != expected:
                raise QuorumError(
                    f"{self._locate(frame)}: {name}: got {value}, expected {expected} as before"
                )

    def frames(self, raw: list[RawFrame], whole: bool = False) -> tuple[Frames, dict[str, Array]]:
        """Parse frames with the same columns.

        Returns:
            The frames and, if `whole`, further columns (F, N, …) that `Frames` has no place for, by
            their names.
        """
        headers = [frame.header for frame in raw]
        columns = headers[0].columns
        needed = {*columns.position, *columns.image, *_OF_ATOMS, "species", "Z", *_OF_LAMMPS}
        every = whole and "pos" in columns.position  # other columns of dumps are ignored
        names = [name for name, *_ in columns.fields if every or name in needed]
        table = self._by_identity(self.table(raw, names))

        def vectors(names: Sequence[str]) -> Array:
            parts = [table.pop(name).reshape(*shape, -1) for name in names]
            return np.concatenate(parts, axis=2).astype(float)

        shape = len(raw), headers[0].n_atoms
        positions = vectors(columns.position)
        good = np.isfinite(positions).all(axis=(1, 2))
        if not good.all():
            step = headers[int(good.argmin())].step
            raise Unusable(f"step {step} has positions that are not finite; cut the file before it")
        positions = positions * np.array([header.length_A for header in headers])[:, None, None]
        cells = np.array([header.cell for header in headers]).reshape(-1, 3, 3)
        if columns.scaled:
            positions = positions @ cells + np.array([header.origin for header in headers])[:, None]
        if columns.image:
            positions += vectors(columns.image) @ cells
        pbc = self._periodic(cells, headers[0], positions[0])
        if not whole:  # else its caller knows the results too
            self.trajectory.stated.check_header(headers[0])
        species, types = self._species(table, headers[0])
        per_atom = {name: table.pop(name) for name in _OF_ATOMS if name in table}
        frames = Frames(
            self._steps(headers),
            np.ascontiguousarray(positions),
            cells,
            pbc,
            self.elements,
            species,
            tracked=columns.tracked,
            continuous=columns.unwrapped,
            centroid=columns.centroid,
            per_atom={
                name: values[0].copy() if (values == values[0]).all() else values.copy()
                for name, values in per_atom.items()
            },
            state=headers[0].state,
            group=not whole and self._is_group,
        )
        self.n_frames += len(headers)
        masses = self.trajectory._masses
        if headers[0].is_of_lammps:
            facts, beside = self.trajectory._find_facts()
            named = {*facts.elements, *beside.of_elements}
            if not facts.elements or named >= {*self.elements}:  # else it is of another material
                masses = masses.over(beside)
        elif headers[0].bead is not None:  # written by i-PI
            isotopes_Da = ipi_isotopes_Da(self.elements)
            masses = masses.over(Masses("i-PI's names of isotopes", of_elements=isotopes_Da))
        return masses.given_to(frames, types, self.trajectory.note), table

    def _periodic(self, cells: Array, header: FrameHeader, positions_A: Array) -> Any:
        """(3,) periodic directions. Cells (F, 3, 3) that the file lacks are filled in."""
        trajectory = self.trajectory
        if header.lacks_unit and header.length_A != 1 and trajectory.units is None:
            trajectory.note(
                "states no unit, and is read in bohr as by i-PI; if it is in Å, write "
                "positions{angstrom} cell{angstrom} into its comments"
            )
        if cells.any():
            return trajectory.stated.periodic(cells, np.array(header.pbc))
        cells += lost_cell(header, positions_A, trajectory.cell if trajectory.asks_for_cell else ())
        if not self.n_frames:
            trajectory.stated.check_room(positions_A)
        if any(header.pbc) or "pbc" not in map(str.lower, header.pairs):
            trajectory._note_vacuum()
        return np.full(3, cells.any())

    def table(self, raw: list[RawFrame], names: list[str]) -> dict[str, Any]:
        """Parse some columns of the atoms, as arrays (F, N) or (F, N, width) by their names."""
        fields, first, used, dtype = raw[0].header.columns.fields, 0, list[int](), list[Any]()
        for name, kind, width in fields:
            if name in names:
                type_ = "S16" if name in _WORDS else _TYPES.get(kind, object)
                dtype.append((name, type_, (width,) if width > 1 else ()))
                used += range(first, first + width)
            first += width
        data = io.StringIO("".join(frame.rows for frame in raw))
        options: dict[str, Any] = {"usecols": used, "comments": None, "ndmin": 1}
        try:
            rows = np.loadtxt(data, dtype, encoding="latin-1", **options).reshape(
                len(raw), raw[0].header.n_atoms
            )
        except ValueError as error:
            if len(raw) > 1:
                for frame in raw:
                    self.table([frame], names)
            raise QuorumError(
                f"{self._locate(raw[0])}: the frame there cannot be read "
                f"({str(error).partition(';')[0]}); {REPAIR}"
            ) from error
        table = {name: rows[name] for name, *_ in dtype}
        texts = {name: values.astype(str) for name, values in table.items() if values.dtype == "O"}
        truths = {name for name, kind, _ in fields if kind == "L"} & {*texts}
        return table | texts | {name: np.isin(texts[name], _TRUE) for name in truths}

    def _species(self, table: dict[str, Any], header: FrameHeader) -> tuple[Codes, Integers | None]:
        """(F, N) indices into `elements`, and LAMMPS's types if the file has them."""
        numbers, types = table.pop("Z", None), table.pop("lammps_type", None)
        names = table.pop("species", numbers)
        if types is not None and not np.char.isdigit(types).all():  # labels of types
            names, types = types, None
        if names is not None and header.columns.types and np.char.isdigit(names).all():
            names, types = None, names
        if names is not None and types is not None and (types != types[0, 0]).any():
            if (names == b"C").all():  # without `dump_modify element`, LAMMPS writes C for all
                names = None
        kinds = None if types is None else types.astype(np.int64)
        if names is not None:
            return self._species_of_names(names), kinds
        if kinds is None:
            raise Unusable("does not say the elements of the atoms; dump them (column element)")
        return self._species_of_types(kinds - 1, table.get("masses")), kinds

    def _species_of_names(self, names: NDArray[np.bytes_]) -> Codes:
        """(F, N) indices into `elements`, from names (F, N)."""
        from ase.data import atomic_numbers

        known = {name: spelled(name.decode("latin1")) for name in set(names.ravel().tolist())}
        if not self.elements:
            by_number = sorted(known.values(), key=lambda x: (atomic_numbers.get(x, 999), x))
            self.elements = tuple(
                dict.fromkeys(self.trajectory.stated.order(by_number) or by_number)
            )
        if new := {*known.values()} - {*self.elements}:
            raise Unusable(
                f"has {', '.join(sorted(new))} in a later frame, or not as stated, beside "
                f"{', '.join(self.elements)}; {Remedy.ELEMENTS}"
                + (", or state none" if self.trajectory.elements else "")
            )
        species = np.zeros(names.shape, dtype=np.int16)
        for name, element in known.items():
            species[names == name] = self.elements.index(element)
        return species

    def _species_of_types(self, types: Integers, masses: Array | None) -> Codes:
        """(F, N) indices into `elements`, from LAMMPS types (F, N) that are counted from 0."""
        stated: Sequence[str] | None = self.trajectory.elements
        if stated is None:
            stated = self.trajectory.facts_beside().elements
        if not stated and masses is not None:
            by_type = dict(zip(types[0].tolist(), masses[0].tolist(), strict=True))
            by_mass = [element_of_mass(by_type.get(k, 0.0)) for k in range(max(by_type) + 1)]
            stated = [] if None in by_mass else [str(name) for name in by_mass]
        if not stated:
            raise Unusable(
                "does not say the elements of the atoms: it has LAMMPS types in place of elements; "
                f"{Remedy.ELEMENTS}"
            )
        if types.min() < 0 or types.max() >= len(stated):
            listed = " ".join(stated)
            raise Unusable(f"has {types.max() + 1} LAMMPS types, but the elements are {listed}")
        self.elements = tuple(dict.fromkeys(stated))  # several types may be one element
        return np.array([self.elements.index(name) for name in stated], dtype=np.int16)[types]

    @cached_property
    def _is_group(self) -> bool:
        """Return whether the file lacks atoms: ids exceed their number, or it dumps a group."""
        numbers = self._identities
        more = numbers is not None and int(numbers[-1]) > len(numbers)
        return more or self.trajectory._find_facts()[0].group

    def _by_identity(self, table: dict[str, Any]) -> dict[str, Any]:
        """Sort the atoms of a dump by their id."""
        if "lammps_id" not in table:
            return table
        identity = table.pop("lammps_id").astype(np.int64)
        order = np.argsort(identity, axis=1, kind="stable")
        identity = np.take_along_axis(identity, order, axis=1)
        if self._identities is None:
            self._identities = identity[0]
            if (most := int(identity[0, -1])) > (n := identity.shape[1]):
                self.trajectory.note(
                    f"has {n} atoms with numbers up to {most}; if they are a group, densities and "
                    "neighbours are those of the group alone"
                )
        if (identity != self._identities).any():
            raise Unusable("the numbers (id) of the atoms change; dump a constant group")
        return {name: np.take_along_axis(x, order, axis=1) for name, x in table.items()}

    def _steps(self, headers: list[FrameHeader]) -> Integers:
        """(F,) steps of the frames."""
        every, steps = self.trajectory.every, [header.step for header in headers]
        if not self.trajectory.needs_steps:
            return np.zeros(len(steps), dtype=np.int64)
        if every is not None and steps[0] is None:
            return self.trajectory.first_step + every * (self.n_frames + np.arange(len(steps)))
        if every is not None or None in steps:
            raise Unusable(
                "expected either step=NUMBER in every comment, or the steps between its frames "
                "stated (--stride, in Python every=…)"
            )
        return np.array(steps, dtype=np.int64)


# --------------------------------------------------------------------------------------------------
# Trajectories that lie in many files: one for each frame, or one for each restart.


def join_files(files: Sequence[Trajectory]) -> list[Trajectory]:
    """Return one trajectory for each bead, whose files are ordered by their first steps."""
    beads: dict[int, dict[int, Trajectory]] = defaultdict(dict)
    for file in files:
        is_empty = os.path.isfile(file.path) and not os.path.getsize(file.path)
        is_text = not is_empty and frame_format(file.path)
        frame = next(file.scan(), None) if is_text else None
        if frame is None and (is_text or is_empty):
            warn(f"{file.path}: holds no complete frame, and is left out")
            continue
        if frame is None or frame.header.step is None:
            raise QuorumError(
                f"--trajectory: got {len(files)} files, but {file.path} states no step to order "
                "them by; join them into one, or for beads give i-PI's --input"
            )
        other = beads[frame.header.bead or 0].setdefault(frame.header.step, file)
        if other is not file:
            raise QuorumError(
                f"--trajectory: {other.path} and {file.path} both begin at step "
                f"{frame.header.step}, expected parts of one run; give one of them, or a "
                "--trajectory for each run"
            )
    joined = []
    for _, by_step in sorted(beads.items()):
        whole = copy(by_step[min(by_step)])
        whole.parts = [by_step[step] for step in sorted(by_step)]
        whole.first_frames = None
        joined.append(whole)
    return joined
