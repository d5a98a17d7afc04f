"""Readers for structures from the files of any program, as `ase.Atoms` with all their data."""

from collections import deque
from collections.abc import Iterator, Sequence
from itertools import islice
from pathlib import Path
from typing import Any

import numpy as np
from ase import Atoms
from ase.calculators.calculator import all_properties
from ase.calculators.singlepoint import SinglePointCalculator

from ..base.arrays import VOIGT
from ..base.elements import symbols
from ..base.remedies import IN_THE_FILE, override_advice
from ..base.text import PathLike
from ..errors import QuorumError, warn
from ..units import LAMMPS_UNITS
from .foreign import check_sites, read_unchecked
from .formats import Unusable, value_of
from .masses import Masses
from .scan import RawFrame, frame_format
from .trajectory import FrameReader, Trajectory

_OF_ATOMS = ("forces", "stresses", "energies", "charges", "magmoms")  # ASE's results for atoms
_OF_HEADER = ("lattice", "pbc", "properties", "ipi_comment")  # keys that do not go into ``info``


def read_frames(path: PathLike, index: str = ":", **stated: Any) -> list[Atoms]:
    """Read structures from a file.

    Args:
        index: structures to read, as "0", "-1", ":" or "::10"
        stated: facts that the file lacks, as for `iter_frames`

    Raises:
        QuorumError: as `iter_frames`; also if there are no such structures.
    """
    return _structures(Trajectory(path, **stated), index)


def _structures(trajectory: Trajectory, index: str) -> list[Atoms]:
    raw = _frames(trajectory)
    if index == "0":
        raw = islice(raw, 1)
    frames = _chosen(list(deque(raw, maxlen=1 if index == "-1" else None)), index, trajectory.path)
    structures = [_atoms_of(trajectory, frame) for frame in frames]
    for note in trajectory.notes:
        warn(note)
    return structures


def read_without_options(path: PathLike, index: str = ":", **stated: Any) -> list[Atoms]:
    """Like `read_frames`, where the user has no options for elements, units or cell."""
    with override_advice(IN_THE_FILE):
        return read_frames(path, index, **stated)


def read_as_written(path: PathLike, index: str) -> list[Atoms]:
    """Like `read_without_options`, for a caller that knows what a missing cell means."""
    trajectory = Trajectory(path)
    trajectory.asks_for_cell = False
    with override_advice(IN_THE_FILE):
        return _structures(trajectory, index)


def iter_as_written(path: PathLike) -> Iterator[Atoms]:
    """Read the structures of a file one by one, as `read_as_written` does."""
    trajectory = Trajectory(path)
    trajectory.asks_for_cell = False
    return (_atoms_of(trajectory, frame) for frame in _frames(trajectory))


def read_sites(path: PathLike, index: str, may_mix: bool) -> list[Atoms]:
    """Like `read_as_written`. With `may_mix`, a site that elements share gets one of them."""
    if not may_mix or not Path(path).is_file() or frame_format(path):
        frames = read_as_written(path, index)
    else:
        with override_advice(IN_THE_FILE):
            frames = _chosen(read_unchecked(path, None, None), index, path)
    for atoms in frames:
        check_sites(atoms, path, may_mix)
    return frames


def _chosen(frames: list[Any], index: str, path: PathLike) -> list[Any]:
    """The frames of an index such as "-1" or "::10"; raises `QuorumError` if there are none."""
    first, *others = [int(word) if word else None for word in index.split(":")]
    frames = frames[slice(first, *others)] if others else frames[first:][:1]
    if not frames:
        raise QuorumError(f"{path}: no structures in it")
    return frames


def iter_frames(
    path: PathLike,
    *,
    elements: Sequence[str] | None = None,
    units: str | None = None,
    cell: Sequence[float] | None = None,
    masses: Masses | None = None,
) -> Iterator[Atoms]:
    """Read the structures of a file one by one, with their step in ``info`` if it is known.

    Args:
        path: extended XYZ, xyz of any program, a LAMMPS dump or data file, CIF, or another format
            that ASE reads; or training data of DeePMD-kit, MTP, VASP, CP2K or ABACUS. A file may be
            compressed.
        elements: element of each LAMMPS type, if neither the file nor the log beside it has them.
        units: `units` of the LAMMPS script, likewise; "metal" or "atomic" for data of n2p2 and
            for xyz that states no unit.
        cell: cell for a file without one: three lengths in Å, lengths and angles, or nine numbers;
            empty for atoms in vacuum, also if the file has a cell. Otherwise a file keeps its own
            cell, with a warning if that differs.

    Raises:
        QuorumError: the file cannot be read, or its elements, units or cell are not known,
            or `elements` or `units` contradicts it.
    """
    trajectory = Trajectory(path, elements=elements, units=units, cell=cell)
    trajectory = trajectory.with_masses(masses or Masses())
    for frame in _frames(trajectory):
        yield _atoms_of(trajectory, frame)
    for note in trajectory.notes:
        warn(note)


def _frames(trajectory: Trajectory) -> Iterator[RawFrame | Atoms]:
    """All frames. Those that this package reads are not parsed yet, as callers may skip some."""
    trajectory.needs_steps, n_frames = False, 0
    if not (kind := frame_format(trajectory.path)):
        yield from trajectory.images()
        return
    for frame in trajectory.scan(grows=kind == "dump"):
        n_frames += 1
        yield frame
    if not n_frames:
        raise QuorumError(f"{trajectory.path}: holds no complete frame; write it again")


def _atoms_of(trajectory: Trajectory, frame: RawFrame | Atoms) -> Atoms:
    """Make the structure of a frame, with ``info``, arrays and results by ASE's names."""
    if isinstance(frame, Atoms):
        return frame
    header = frame.header
    try:
        frames, others = FrameReader(trajectory).frames([frame], whole=True)
    except Unusable as error:
        raise QuorumError(f"{trajectory.path}: {error}") from error
    symbols(trajectory.path, frames.elements)  # this refuses names of other particles
    atoms: Atoms = frames.atoms(0)
    info = {k: value_of(x) for k, x in header.pairs.items() if k.lower() not in _OF_HEADER}
    info |= {} if header.step is None else {"step": header.step}
    atoms.info = info
    arrays = {name: values[0] for name, values in others.items()}
    results = {name: arrays.pop(name) for name in [*arrays] if name in _OF_ATOMS}
    # in ``info``, "energies" may be the axis of a spectrum
    whole = {*all_properties} - {*_OF_ATOMS}
    results |= {name: info.pop(name) for name in [*info] if name in whole}
    if np.size(results.get("stress", ())) == 9:
        results["stress"] = np.ravel(results["stress"])[VOIGT]
    if units := header.is_of_lammps and LAMMPS_UNITS.get(trajectory.units or ""):
        for known, name in ((info, "Potential_energy"), (results, "forces")):
            known |= {name: known[name] * units.energy_eV} if name in known else {}
    for name, values in arrays.items():
        atoms.set_array(name, values)
    if results:  # last: ASE drops results when initial moments or charges change
        atoms.calc = SinglePointCalculator(atoms, **results)
    trajectory.stated.check_header(header, atoms)
    return atoms
