"""Compute the energies of a committee for the frames of a finished run."""

import hashlib
import io
import re
from collections.abc import Iterator, Mapping, Sequence
from contextlib import closing
from itertools import islice
from pathlib import Path
from typing import Any, NamedTuple

import ase.io
import numpy as np
from ase import Atoms

from ..base import files
from ..base.checks import at_least, expect
from ..base.tables import PathLike
from ..errors import QuorumError, progress
from ..models import Potential, load_potential
from ..models.load import load_quietly, output_named, output_of
from ..observables import load_function
from ..runs.extxyz import ASSUMED, DRIVING, POTENTIALS, SCORED
from ..runs.ipi.settings import masses_beside
from ..structures.beside import facts_beside
from ..structures.formats import STATE
from ..structures.read import iter_frames, read_as_written
from ..structures.scan import frame_format, scan
from ..units import LAMMPS_UNITS

_ATOMS_PER_CALL = 2000
_OF_ENGINE = "energy of the run"  # key in `atoms.info` for the energy in eV that LAMMPS wrote
# of names of properties, by which a reader knows whose members these are
_ENDINGS = {None: "", "independent": "_ensemble", "paired": "_members"}


class Scored(NamedTuple):
    """A file of frames with the energies of all members: the result of `score`."""

    path: Path
    n_frames: int
    n_members: int
    # the driving potential is "known", "assumed" to be that of the frames' energy, or "unknown"
    driving: str = "known"


def score(
    trajectory: PathLike,
    models: Any,
    output: PathLike,
    *,
    driven_by: str | int | None = None,
    stride: int = 1,
    properties: Sequence[str] = (),
    batch_size: int | None = None,
    device: str = "cpu",
    dtype: str | None = None,
    extensions: str | None = None,
    reading: Mapping[str, Any] | None = None,
) -> Scored:
    """Write frames with the energies of all members, as extended XYZ that `averages_of` reads.

    A call that was interrupted goes on where it stopped.

    Args:
        trajectory: structures in any format.
        models, device, dtype, extensions: as in `load_potential`.
        driven_by: the driving potential: "mean", a member (from 0), another model, or "energy"
            for the energy in the frames. By default that is assumed, and averages are doubtful
            unless it is the energy of a member or of their mean, or LAMMPS wrote it.
        stride: take every n-th frame.
        properties: further values to store: outputs of the models ("dipole") or of another file
            ("a.pt:dipole"), or functions ("my.py:f").
        batch_size: frames per call of the model; by default those of 2000 atoms.
        reading: `elements`, `units` and `cell`, if the trajectory does not say them.

    Raises:
        QuorumError: no frames, a path integral, or an output that holds something else.
    """
    source, out = Path(trajectory), Path(output)
    at_least("--stride", stride)
    at_least("--batch", batch_size or 1)
    loading = (device, dtype, extensions)
    potential = load_potential(models, *loading)
    n_members = potential.n_members
    driving: Any = driven_by
    if isinstance(driving, int):
        expect(0 <= driving < n_members, "--driven-by", driving, f"0 to {n_members - 1}")
    elif driving not in (None, "mean", DRIVING):
        driving = load_quietly(driving, *loading)
    functions = {}
    for name in properties:
        function = _property(name, potential, device, extensions)
        key = name.partition(",")[0].rpartition(":")[2].removesuffix("_ensemble")
        functions[key + _ENDINGS[getattr(function, "committee", None)]] = function
    if len(functions) < len(properties):
        raise QuorumError("--property: got the same name twice; write one to another --output")
    names = potential.member_names
    settings = [source.resolve(), potential.digest, driven_by, stride, *properties]
    mark = hashlib.sha256(" ".join(map(str, settings)).encode()).hexdigest()[:12]

    n_frames, n_bytes = _count_scored(out, f" scored={mark}")
    if n_frames:
        _check_same_start(out, next(read_steps_and_energies(source, reading or {})))
    frames = islice(read_steps_and_energies(source, reading or {}), n_frames * stride, None, stride)
    bar = progress(None, str(source), "frames", done=n_frames)
    with closing(files.GrowingFile(out, n_bytes)) as file, bar:
        while batch := _next(frames, batch_size):
            predictions = potential.evaluate(batch, forces=False)
            energies, text = _driving_eV(driving, batch, predictions), io.StringIO()
            for atoms, prediction, energy in zip(batch, predictions, energies, strict=True):
                info: dict[str, Any] = {"step": int(atoms.info["step"])}
                info |= {key: x for key, x in atoms.info.items() if key.lower() in STATE}
                if energy is not None:
                    info[SCORED] = float(energy)
                    if driving is None and _OF_ENGINE not in atoms.info:
                        info.update([ASSUMED])
                elif driving == DRIVING:
                    raise QuorumError(
                        f"{source}: has no energy at step {info['step']}; give --driven-by mean, a "
                        "member or a model"
                    )
                info |= {"energy_ensemble": prediction.member_energies_eV, "scored": mark}
                info |= {POTENTIALS: " | ".join(names)} if names else {}
                info |= {key: np.asarray(f(atoms), dtype=float) for key, f in functions.items()}
                scored = Atoms(atoms.numbers, atoms.positions, cell=atoms.cell, pbc=atoms.pbc)
                scored.info = info
                for name in {"masses", "initial_charges"} & {*atoms.arrays}:
                    scored.set_array(name, atoms.arrays[name])
                ase.io.write(text, scored, format="extxyz")
            file.append(text.getvalue())
            n_frames += len(batch)
            bar.update(len(batch))
    if not n_frames:
        raise QuorumError(f"{source}: has no frame; give a trajectory with at least one")
    return Scored(out, n_frames, n_members, _driving_in(out))


def _check_same_start(out: Path, first: Atoms) -> None:
    """Refuse to continue a file whose frames were read with other elements, units or cell."""
    (stored,) = read_as_written(out, "0")
    same = all(np.array_equal(getattr(stored, x), getattr(first, x)) for x in ("numbers", "pbc"))
    old_A, new_A = (np.vstack([atoms.cell, atoms.positions]) for atoms in (stored, first))
    if not (same and np.allclose(old_A, new_A, atol=1e-6)):
        raise QuorumError(f"{out} holds other frames, models or options; give another -o")


def _driving_in(out: Path) -> str:
    """`Scored.driving` of a file, some of which an earlier call may have written."""
    pairs = next(scan(out, lambda _: None)).header.pairs
    return "unknown" if SCORED not in pairs else pairs.get(ASSUMED[0], "known")


def _property(name: str, potential: Potential, device: str, extensions: str | None) -> Any:
    """The function of atoms that a value of --property names."""
    options: dict[str, Any] = {"device": device, "extensions": extensions}
    output = output_named(name, **options)
    if output is not None:
        return output
    if ":" in name.replace("::", ""):
        return load_function(name)
    return output_of(potential, name, **options)


def _count_scored(out: Path, mark: str) -> tuple[int, int]:
    """Number of whole frames that a stopped run has written, and their size in bytes."""
    if not out.exists():
        return 0, 0
    done = end = 0
    with files.reading(out), open(out, "rb") as file:
        while first := file.readline():
            comment = file.readline()
            whole = comment.endswith(b"\n")
            if not first.strip().isdigit() or (whole and mark.encode() not in comment):
                raise QuorumError(f"{out} holds other frames, models or options; give another -o")
            rows = [file.readline() for _ in range(int(first))]
            if not rows[-1].endswith(b"\n"):
                break
            done, end = done + 1, file.tell()
    return done, end


def read_steps_and_energies(source: Path, reading: Mapping[str, Any]) -> Iterator[Atoms]:
    """Structures with the step in ``info``, and with the energy of the run where it is known."""
    first = next(scan(source, lambda _: None), None) if frame_format(source) == "xyz" else None
    if first is not None:
        bead = first.header.bead
        second = Path(re.sub(r"(_0*)0(\.\w+)$", r"\g<1>1\2", str(source)))
        several = bead is not None and (bead > 0 or (second != source and second.exists()))
        if several or first.header.columns.centroid:
            raise QuorumError(
                f"{source}: is of a path integral, whose averages need the energies of all beads; "
                "let i-PI write those of the committee (inputs/ipi/path_integrals.xml)"
            )
    # i-PI's own replica exchange lets files follow replicas
    for record in [*source.parent.glob("*.remd_idx"), *source.parent.glob("*.PARATEMP")]:
        follows = f"_{record.stem}." in f"_{source.name}" and source.name[:4] != "SRT_"
        if follows and record.stat().st_size:
            raise QuorumError(
                f"{source}: changes its temperature as {record} says; run i-pi-remdsort first"
            )
    # `dump extxyz` has the energy in the units of its run
    of_lammps = first is not None and "Timestep" in first.header.pairs
    name = (reading.get("units") or facts_beside(str(source)).units) if of_lammps else None
    if has_units := name in LAMMPS_UNITS:
        reading = {**reading, "units": name}
    of_ipi = masses_beside(source) if first is not None and first.header.bead is not None else None
    for index, atoms in enumerate(iter_frames(source, **reading, masses=of_ipi)):
        atoms.info.setdefault("step", index)
        if has_units and "Potential_energy" in atoms.info:
            atoms.info[_OF_ENGINE] = atoms.info["Potential_energy"]
        yield atoms


def _next(frames: Iterator[Atoms], size: int | None) -> list[Atoms]:
    """Frames for one call of the model; empty at the end."""
    first = next(frames, None)
    if first is None:
        return []
    size = size or _ATOMS_PER_CALL // len(first) or 1
    return [first, *islice(frames, size - 1)]


def _driving_eV(driving: Any, batch: list[Atoms], predictions: list[Any]) -> list[Any]:
    """Energies that drove the frames: those in them, of the mean or a member, or of a potential."""
    if driving is None or driving == DRIVING:
        known = [atoms.info | (atoms.calc.results if atoms.calc else {}) for atoms in batch]
        return [info.get(_OF_ENGINE, info.get(DRIVING)) for info in known]
    if driving == "mean":
        return [prediction.energy_eV for prediction in predictions]
    if isinstance(driving, int):
        return [prediction.member_energies_eV[driving] for prediction in predictions]
    return [prediction.energy_eV for prediction in driving.evaluate(batch, forces=False)]
