"""The frames of a run from which single points are taken: read, chosen, and found again."""

import json
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any, NamedTuple

import numpy as np
from ase import Atoms

from ..analysis.same_run import Watched, check_same_run, model_of
from ..base.arrays import Array, Integers
from ..base.model_notes import notes_in
from ..errors import QuorumError
from ..models import Potential
from ..models.built_in import SEEN_KEY
from ..models.dft.store import matched
from ..models.load import load_quietly
from ..models.one_member import OneMember
from ..models.potential import find_model
from ..observables import Series, Trajectory
from ..runs.run import ALLOWED_KT, Run, most_common_stride

MOST_FRAMES = 4000  # of one run; more would be correlated, and each costs milliseconds
_FEWEST_FRAMES = 50
_GOLDEN = (5**0.5 - 1) / 2
_ENDS = 0.06  # part of the frames that counts as each extreme of an observable
_WAVES = np.array([[1, 0, 0], [0, 1, 0], [0, 0, 1], [1, 1, 0], [0, 1, 1], [1, 0, 1], [1, 2, 3]])


@dataclass(frozen=True)
class RunFrames:
    """M frames of one or more runs of one state, in their order."""

    structures: list[Atoms]
    runs: Integers  # (M,) number of the run
    steps: Integers  # (M,)
    # (M,) between 0 and 1. The frames below any limit are spread evenly over their run. A frame
    # keeps its key if the run grows or more of its start is discarded.
    keys: Array

    def evenly(self) -> Integers:
        """All rows, in an order of which every beginning is spread evenly over the runs."""
        return np.argsort(self.keys, kind="stable")

    def extremes_first(self, values: Array) -> Integers:
        """All rows, beginning in turn with the lowest and the highest of the values (M,)."""
        bands = self._depths(values) // _ENDS
        is_high = self._ranks(values) >= 0.5
        turns = np.empty(len(values))
        for side in (is_high, ~is_high):
            rows = np.flatnonzero(side)
            turns[rows[np.lexsort((self.keys[rows], bands[rows]))]] = np.arange(len(rows))
        return np.lexsort((is_high, turns))

    def are_even(self, rows: Integers) -> bool:
        """True for frames from the beginning of `evenly`, or at equal distances in each run."""
        gaps = np.diff(np.sort(rows))
        is_regular = np.ptp(gaps) <= 1 and np.ptp(rows) > 0.7 * len(self.keys)
        return bool(is_regular or np.isin(rows, self.evenly()[: 2 * len(rows) + 5]).all())

    def are_extreme(self, rows: Integers, values: Array) -> bool:
        """True for frames from the beginning of `extremes_first`."""
        return bool(self._depths(values)[rows].max() < 2 * _ENDS + len(rows) / len(values))

    def _ranks(self, values: Array) -> Array:
        """(M,) between 0 for the lowest value and 1 for the highest."""
        return (np.argsort(np.lexsort((self.keys, values))) + 0.5) / len(values)

    def _depths(self, values: Array) -> Array:
        return 0.5 - np.abs(self._ranks(values) - 0.5)

    def find(self, results: Sequence[Atoms]) -> list[tuple[int, Atoms] | None]:
        """For each result the row of its frame, and the frame with its numbers; or None.

        The atoms of a result may be wrapped or sorted, and its cell turned.
        """
        marks = np.array([_fingerprint(atoms, atoms) for atoms in self.structures])
        return [self._find(result, marks) for result in results]

    def _find(self, result: Atoms, marks: Array) -> tuple[int, Atoms] | None:
        first = self.structures[0]
        if len(result) != len(first):
            return None
        for cell_of in (result, first):  # a code may write no cell, or other edges
            distances = np.abs(marks - _fingerprint(result, cell_of)).sum(axis=1)
            row = int(distances.argmin())
            try:
                return row, matched(self.structures[row], result)
            except QuorumError:
                continue
        return None


def _fingerprint(atoms: Atoms, cell_of: Atoms) -> Array:
    """Fourier components of the nuclear charge, which wrapping and sorting do not change."""
    edges = cell_of.cell.complete().array if cell_of.pbc.any() else 10 * np.eye(3)
    phases = 2 * np.pi * atoms.positions @ np.linalg.inv(edges) @ _WAVES.T
    return np.asarray(atoms.numbers @ np.hstack([np.cos(phases), np.sin(phases)]))


def read_run_frames(
    runs: Sequence[Run], trajectories: Sequence[Trajectory], most: int = MOST_FRAMES
) -> RunFrames:
    """The frames of runs whose positions are known; raises `QuorumError` if they cannot serve."""
    structures, numbers, keys = list[Atoms](), list[int](), list[float]()
    for number, (run, trajectory) in enumerate(zip(runs, trajectories, strict=True)):
        kept = _kept_frames(run, trajectory, number, most)
        structures += [atoms for _, atoms in kept]
        keys += [key for key, _ in kept]
        numbers += [number] * len(kept)
    where = trajectories[0].path
    if len(structures) < _FEWEST_FRAMES:
        raise QuorumError(
            f"{where}: has {len(structures)} frames at the steps that are averaged, expected "
            f"{_FEWEST_FRAMES} or more; write positions more often, or run longer"
        )
    if len({np.sort(atoms.numbers).tobytes() for atoms in structures}) > 1:
        raise QuorumError(
            f"{where}: the composition changes, and with it the zero of DFT's energy; verify a run "
            "at one composition"
        )
    steps = np.array([atoms.info["step"] for atoms in structures])
    return RunFrames(structures, np.array(numbers), steps, np.array(keys))


def _kept_frames(
    run: Run, trajectory: Trajectory, number: int, most: int
) -> list[tuple[float, Atoms]]:
    """The frames of one run with the lowest keys, by step, each with its key."""
    watched, first = Watched(trajectory), trajectory.first()
    if first.group or run.n_atoms not in (None, first.n_atoms):
        raise QuorumError(f"{trajectory.path}: lacks atoms of the run, but DFT needs all; dump all")
    stride, kept = int(np.lcm(most_common_stride(first.steps) or 1, run.stride)), {}
    for frames in watched.chunks():
        for row in np.flatnonzero(np.isin(frames.steps, run.steps)):
            step = int(frames.steps[row])  # of a step that a restart repeats, the last counts
            # step 0 comes last: it is where the run was put, often a perfect crystal
            key = (step / stride + number / np.pi) * _GOLDEN % 1 if step else 1.0
            kept[step] = (key, frames.atoms(int(row)))
        if len(kept) > most:
            kept = dict(sorted(kept.items(), key=lambda item: item[1][0])[:most])
    steps, volumes = np.array(sorted(kept), dtype=np.int64), None
    if kept and first.pbc.all():
        volumes = Series("volume", steps, np.array([kept[x][1].get_volume() for x in steps]), "")
    check_same_run(run, watched, volumes)
    return [kept[step] for step in steps]


# --------------------------------------------------------------------------------------------------
# Forces and virials of the potential that drove a run.

_N_COMPARED = 6  # frames in which a model must give the energies of the run
_ALLOWED = 0.02  # scatter of its energies about those of the run, over the fluctuation of these


class ModelResult(NamedTuple):
    """The model's numbers in one frame."""

    forces_eV_A: Array
    virial_eV: float  # the trace; NaN if the model has none
    energy_eV: float = np.nan  # on the zero of the run


class Model(NamedTuple):
    """The potential that drove a run."""

    result_in: Callable[[int], ModelResult]  # takes the row of a frame
    name: str = ""  # of its file, for `quorum fit --fine-tune`; empty if that cannot take it
    fitted_to: frozenset[str] = frozenset()  # digests of its training data, as far as it says them
    potential: Potential | None = None  # if it can evaluate other structures than the frames
    zero_eV: float = 0.0  # its energy less that of the run


def driving_model(
    source: Any, run: Run, structures: Sequence[Atoms], energies_eV: Array
) -> Model | None:
    """The model `source`, or else the one that the run names; None if there is neither.

    `energies_eV` (M,) are those that drove the structures; of a path integral these are P · M, bead
    by bead. Raises `QuorumError` unless `source`, or one of its members, gives the energies up to a
    constant.
    """
    named = model_of(run) if source is None else None
    if source is None and named is None:
        return None
    potential = load_quietly(named or source)
    n_frames = len(energies_eV)
    rows = np.linspace(0, n_frames - 1, _N_COMPARED).astype(int)
    candidates_eV = np.array([_energies_eV(potential, structures[row::n_frames]) for row in rows])
    scatters_eV = np.std(candidates_eV - energies_eV[rows, None], axis=0, ddof=1)
    best = int(scatters_eV.argmin()) if potential.n_members > 1 else 0
    if not scatters_eV[best] < max(_ALLOWED * energies_eV.std(), ALLOWED_KT * run.kT_eV):
        if named is not None:  # it was only a part of the potential
            return None
        beads = ", and the trajectory of each bead once" if run.n_beads > 1 else ""
        raise QuorumError(
            f"--model: {potential.name} differs by {scatters_eV[best]:.2g} eV from frame to frame "
            f"from the energies in {run.table.path}; give the potential that drove this run{beads}"
        )
    member, path = (best - 1 if best else None), _file_of(named or source)
    can_be_tuned = path is not None and potential.data_range is not None and member is None
    zero_eV = float(np.mean(candidates_eV[:, best] - energies_eV[rows]))
    return Model(
        lambda row: _result(potential, structures[row], member, zero_eV),
        _short(path) if path and can_be_tuned else "",
        _fitted_to(path),
        potential if member is None else OneMember(potential, member),
        zero_eV,
    )


def _energies_eV(potential: Potential, beads: Sequence[Atoms]) -> Array:
    """(1 + K,) energies of the mean and of the members, averaged over the beads of a frame."""
    predictions = (potential.evaluate(atoms, forces=False)[0] for atoms in beads)
    return np.asarray(np.mean([[x.energy_eV, *x.member_energies_eV] for x in predictions], axis=0))


def _result(potential: Potential, atoms: Atoms, member: int | None, zero_eV: float) -> ModelResult:
    has_virial = potential.has_virial and bool(atoms.pbc.all())
    forces: Any
    virial: Any
    if member is None:
        (own,) = potential.evaluate(atoms, virial=has_virial)
        forces, virial = own.forces_eV_A, own.virial_eV
    else:
        (own,) = potential.evaluate(atoms, member_forces=True, member_virials=has_virial)
        every = own.member_forces_eV_A, own.member_virials_eV
        forces, virial = (None if values is None else values[member] for values in every)
    energy_eV = own.energy_eV if member is None else own.member_energies_eV[member]
    return ModelResult(forces, np.trace(virial) if has_virial else np.nan, energy_eV - zero_eV)


def _file_of(source: Any) -> Path | None:
    with suppress(QuorumError, TypeError):
        return find_model(source)
    return None


def _short(path: Path) -> str:
    """The name of a shipped model, or else the path."""
    return path.stem if _file_of(path.stem) == path else str(path)


def _fitted_to(path: Path | None) -> frozenset[str]:
    """Digests of the training data in the metadata of a metatomic file, read without torch."""
    return frozenset(json.loads(notes_in(path).get(SEEN_KEY, "[]")) if path else ())
