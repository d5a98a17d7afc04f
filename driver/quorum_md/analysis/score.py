"""Compute the energies of a committee for the frames of a finished run."""

import hashlib
import io
import re
import warnings
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import closing, suppress
from dataclasses import replace
from itertools import islice
from pathlib import Path
from typing import Any, NamedTuple

import ase.io
import numpy as np
from ase import Atoms

from ..base import files
from ..base.alarm_terms import OUTSIDE_KEY
from ..base.checks import at_least, expect
from ..base.tables import PathLike
from ..errors import QuorumError, QuorumWarning, progress
from ..models import Potential, load_potential
from ..models.alarm import FrameWatch, alarm_of
from ..models.load import load_quietly, output_named, output_of
from ..models.prediction import Prediction
from ..observables import load_function
from ..runs.extxyz import ASSUMED, DRIVING, MEMBERS, POTENTIALS, SCORED
from ..runs.frame_evidence import EVIDENCE_COLUMNS, EVIDENCE_KEYS
from ..runs.ipi.settings import find_writing_inputs, masses_beside
from ..runs.read import Request, read_runs
from ..runs.run import Run
from ..runs.thermostat import CANONICAL_KEY
from ..structures.beside import facts_beside, find_writing_logs
from ..structures.formats import STATE
from ..structures.read import iter_as_written, iter_frames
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

    The frames keep their momenta and set points, and are marked where they are outside the data of
    the built-in potential. A call that was interrupted goes on where it stopped, if the output has
    the same frames and results.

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
    settings = [source.resolve(), potential.digest, driven_by, stride, *properties]
    mark = hashlib.sha256(" ".join(map(str, settings)).encode()).hexdigest()[:12]
    scorer = _Scorer(source, potential, driving, functions, mark)

    n_frames, n_bytes = _count_scored(out, f" scored={mark}")
    frames = islice(read_steps_and_energies(source, reading or {}), 0, None, stride)
    if n_frames:
        _check_stored(out, n_frames, frames, scorer)
    bar = progress(None, str(source), "frames", done=n_frames)
    with closing(files.GrowingFile(out, n_bytes)) as file, bar:
        while batch := _next(frames, batch_size):
            text = io.StringIO()
            for scored in scorer.evaluate(batch):
                ase.io.write(text, scored, format="extxyz")
            file.append(text.getvalue())
            n_frames += len(batch)
            bar.update(len(batch))
    if not n_frames:
        raise QuorumError(f"{source}: has no frame; give a trajectory with at least one")
    return Scored(out, n_frames, n_members, _driving_in(out))


class _Scorer:
    """Makes the frames of the output from those of the trajectory, which are given in order."""

    def __init__(
        self,
        source: Path,
        potential: Potential,
        driving: Any,
        functions: Mapping[str, Callable[[Atoms], Any]],
        mark: str,
    ) -> None:
        self.source = source
        self.driving = driving  # as `_driving_eV` takes it
        self.functions = functions  # by their keys in the output
        self._potential = potential
        self._mark = mark
        self._run = _find_canonical_run(source)
        alarm = alarm_of(potential.name, potential.data_range, "warn")
        self._watch = alarm and FrameWatch(alarm)

    def evaluate(self, batch: list[Atoms]) -> Iterator[Atoms]:
        """Yield copies of frames with the energies of the members, and what a verdict needs."""
        predictions = self._potential.evaluate(batch, forces=False)
        energies_eV = _driving_eV(self.driving, batch, predictions)
        for atoms, prediction, energy_eV in zip(batch, predictions, energies_eV, strict=True):
            scored = Atoms(atoms.numbers, atoms.positions, cell=atoms.cell, pbc=atoms.pbc)
            scored.info = self._describe(atoms, prediction, energy_eV)
            for name in _find_kept_columns(atoms):
                scored.set_array(name, atoms.arrays[name])
            yield scored

    def _describe(
        self, atoms: Atoms, prediction: Prediction, driving_eV: float | None
    ) -> dict[str, Any]:
        """Return the keys and values of a frame of the output."""
        step = int(atoms.info["step"])
        info: dict[str, Any] = {"step": step}
        info |= {key: x for key, x in atoms.info.items() if key.lower() in STATE | EVIDENCE_KEYS}
        if run := self._run:
            is_within = run.steps[0] <= step < run.steps[-1] + run.stride
            info[CANONICAL_KEY] = run.temperature_K if is_within else 0.0
        if driving_eV is not None:
            info[SCORED] = float(driving_eV)
            if self.driving is None and _OF_ENGINE not in atoms.info:
                info.update([ASSUMED])
        elif self.driving == DRIVING:
            raise QuorumError(
                f"{self.source}: has no energy at step {step}; give --driven-by mean, a member or "
                "a model"
            )
        info |= {MEMBERS: prediction.member_energies_eV, "scored": self._mark}
        if names := self._potential.member_names:
            info[POTENTIALS] = " | ".join(names)
        if self._watch and (
            finding := self._watch.follow(atoms, step, prediction.atom_member_energies_eV)
        ):
            info[OUTSIDE_KEY] = finding
        return info | {key: np.asarray(f(atoms), dtype=float) for key, f in self.functions.items()}


def _find_canonical_run(trajectory: Path) -> Run | None:
    """Return the run whose log or input lies beside a trajectory, if nothing is against it."""
    request = Request(tuple(find_writing_logs(str(trajectory))), discard=0)
    if not request.files and len(inputs := find_writing_inputs(trajectory)) == 1 and inputs[0].main:
        properties = inputs[0].file(inputs[0].main, inputs[0].system_of(trajectory))
        request = replace(request, files=(properties,), input_path=inputs[0].path)
    with suppress(QuorumError), warnings.catch_warnings():
        warnings.simplefilter("ignore", QuorumWarning)
        for run in read_runs(request) if request.files else ():
            if not (run.doubts or run.biases or run.sampling.replica_files or run.stages.stages):
                return run
    return None


def _find_kept_columns(atoms: Atoms) -> list[str]:
    """Return the names of the arrays of a frame that the output keeps."""
    names = EVIDENCE_COLUMNS | {"initial_charges"}
    if "Timestep" in atoms.info:  # the copy would not show that LAMMPS has set the unit of vel
        names -= {"vel"}
    return sorted(names & {*atoms.arrays})


def _check_stored(out: Path, n_frames: int, frames: Iterator[Atoms], scorer: _Scorer) -> None:
    """Refuse to continue an output unless it has the first `n_frames` of `frames`, which are taken.

    The last one is scored again, since a model or a function may have changed under its name.
    """
    advice = "delete it, or give another -o"
    for stored in islice(iter_as_written(out), n_frames):
        atoms = next(frames, None)
        if atoms is None or not _is_same_frame(stored, atoms, scorer.driving):
            raise QuorumError(
                f"{out} holds other frames than {scorer.source}, from step {stored.info['step']} "
                f"on; {advice}"
            )
        last = atoms
    (again,) = scorer.evaluate([last])
    # ASE's reader takes a key such as "dipole" for a result
    known = stored.info | (stored.calc.results if stored.calc else {})
    for key in (MEMBERS, SCORED, *scorer.functions):
        if not _are_close(known.get(key), again.info.get(key)):
            raise QuorumError(
                f"{out} holds another {key} than the models and functions give now; {advice}"
            )


def _is_same_frame(stored: Atoms, atoms: Atoms, driving: Any) -> bool:
    """Return whether a frame of the output was made from a frame of the trajectory."""
    if driving in (None, DRIVING) and not _are_close(stored.info.get(SCORED), _own_eV(atoms)):
        return False
    return (
        stored.info["step"] == atoms.info["step"]
        and np.array_equal(stored.numbers, atoms.numbers)
        and np.array_equal(stored.pbc, atoms.pbc)
        and np.allclose(stored.cell, atoms.cell, atol=1e-6)
        and np.allclose(stored.positions, atoms.positions, atol=1e-6)
    )


def _are_close(stored: Any, again: Any) -> bool:
    """Return whether two results agree within the rounding of single precision, or both lack."""
    if stored is None or again is None:
        return stored is again
    old, new = np.ravel(stored), np.ravel(again)
    allowed = 1e-4 + 1e-5 * np.nan_to_num(np.abs(new)).max(initial=0.0)
    return old.shape == new.shape and np.allclose(old, new, 0, allowed, equal_nan=True)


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


def _own_eV(atoms: Atoms) -> Any:
    """Return the energy that a frame of the trajectory has, or None."""
    known = atoms.info | (atoms.calc.results if atoms.calc else {})
    return known.get(_OF_ENGINE, known.get(DRIVING))


def _driving_eV(driving: Any, batch: list[Atoms], predictions: list[Any]) -> list[Any]:
    """Energies that drove the frames: those in them, of the mean or a member, or of a potential."""
    if driving is None or driving == DRIVING:
        return [_own_eV(atoms) for atoms in batch]
    if driving == "mean":
        return [prediction.energy_eV for prediction in predictions]
    if isinstance(driving, int):
        return [prediction.member_energies_eV[driving] for prediction in predictions]
    return [prediction.energy_eV for prediction in driving.evaluate(batch, forces=False)]
