"""The motion of atoms in a trajectory: their diffusion, swaps and fastest vibrations."""

from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from functools import cache, cached_property, partial

import numpy as np

from ..averages.timeseries import block_length
from ..base.arrays import Array
from ..base.reasons import Kind, Reason
from ..base.tables import in_order
from ..neighbours import complete_cells
from ..observables import Trajectory
from ..observables.frames import has_vacuum, measure_atomic_volume_A3, pairs_within
from ..observables.unit_cell import flips
from ..runs.conditions import Trait, vapour
from ..runs.relaxation import FEWEST_ROWS, Motion, motion_of, typical_motions
from ..runs.run import REPLICA, Run
from ..runs.swaps import UNCOUNTED, Turnover, find_rarest, rank_turnover, take_median_replica
from ..structures.density_waves import has_bragg_peaks
from ..structures.frames import Frames, join
from ..units import EV_DA
from .same_run import Watched

_MOST_FOR_PEAKS = 5000  # atoms; the cost of all density waves grows with their square
_SAMPLE_ATOMS, _SAMPLE_FRAMES = 400_000, 2000  # most atoms in all frames of the sample, and frames
_LATTICE_ATOMS = 4_000_000  # the same for a lattice model, whose fit needs some hundred frames
_LATTICE_FRAMES = 1200
_ATOMS_OF_STATES = 2_000_000  # most atoms in the samples of all states of an exchange
_TAIL = 32  # consecutive frames in which bonds are measured
_LONGEST_BOND_A = 4.0
_AMBIGUOUS_JUMP = 0.45  # of a cell vector between two frames; the atom may have gone the other way


class _Path:
    """The displacements and changes of the atoms of one replica, from its frames in order."""

    def __init__(self, has_swaps: bool) -> None:
        self._has_swaps = has_swaps
        self._is_followed = True  # False once the nearest image may not be the atom that has moved
        self.tail: Frames | None = None
        self.steps, self._squares_A2 = list[int](), list[Array]()

    def follow(self, frames: Frames) -> None:
        """Add the next frames."""
        if self.tail is None:
            self.tail = self._start = frames.part(np.array([0]))
            self._moved = np.zeros((frames.n_atoms, 3))
            # by element: atoms that left their sites, and atoms in all frames
            self.changes, self._n_seen = np.zeros((2, len(frames.elements)))
        path = join([self.tail.part(slice(-1, None)), frames])
        self.tail = join([self.tail, frames.part(slice(-_TAIL, None))]).part(slice(-_TAIL, None))
        if not (frames.tracked and (self._has_swaps or frames.pbc.all())):
            return
        cell_A = complete_cells(self._start.cells)[0]
        cells_A = complete_cells(path.cells)
        if frames.pbc.all():
            cells_A = np.asarray(np.linalg.solve(flips(cells_A, cell_A), cells_A), dtype=float)
        jumps = np.diff(path.positions @ np.linalg.inv(cells_A), axis=0)
        jumps -= np.rint(jumps) * frames.pbc
        self._is_followed &= bool(np.abs(jumps).max() < _AMBIGUOUS_JUMP)
        jumps -= jumps.mean(axis=1, keepdims=True)
        moved = self._moved + np.cumsum(jumps, axis=0)
        self._moved = moved[-1]
        squares_A2, species = ((moved @ cell_A) ** 2).sum(axis=2), self._start.species[0]
        means_A2 = [squares_A2[:, species == kind].mean(axis=1) for kind in np.unique(species)]
        self._squares_A2 += [*np.transpose(means_A2)]
        self.steps += frames.steps.tolist()
        if self._has_swaps:  # LAMMPS exchanges elements, and i-PI positions
            spacing_A = np.cbrt(self._atomic_volume_A3)
            has_jumped = np.linalg.norm(jumps @ cell_A, axis=2) > 0.7 * spacing_A
            has_changed = has_jumped | (path.species[1:] != path.species[:-1])
            count = partial(np.bincount, minlength=len(self.changes))
            self.changes += count(path.species[:-1][has_changed])
            self._n_seen += count(frames.species.ravel())

    @cached_property
    def _atomic_volume_A3(self) -> float:
        return measure_atomic_volume_A3(self._start)

    def spans(self, n_steps: int) -> bool:
        """False for frames of a small part of a run, which say little of it."""
        return len(self.steps) > 1 and bool(np.ptp(self.steps) >= n_steps / 2)

    def turnover(self, swapping: Sequence[str]) -> Turnover:
        """The changes per atom of the element with the fewest, among those that may swap."""
        n_atoms = self._n_seen / len(self.steps)
        counts = zip(self._start.elements, self.changes, n_atoms, strict=True)
        return find_rarest({name: float(n / atoms) for name, n, atoms in counts if atoms}, swapping)

    @cached_property
    def motions(self) -> tuple[Motion, ...]:
        """The motion of each element. Defects may hop in a crystal, which need not flow."""
        if self.tail is None or not self.tail.pbc.all():
            return ()
        start, atoms = self._start, self.tail.atoms(len(self.tail) - 1)
        names = [start.elements[kind] for kind in np.unique(start.species[0])]
        squares_A2 = np.array(self._squares_A2)[in_order(np.array(self.steps))]
        volume_A3 = measure_atomic_volume_A3(self.tail.part(slice(-1, None)))
        motions = [motion_of(*x, volume_A3) for x in zip(names, squares_A2.T, strict=True)]
        if not self._is_followed:  # a wrong image looks like a hop
            motions = [x._replace(state="unknown") if x.state == "creeps" else x for x in motions]
        if any(motion.state in ("creeps", "unknown") for motion in motions):
            parts = atoms, *(atoms[atoms.numbers == z] for z in np.unique(atoms.numbers))
            filled = volume_A3 * len(atoms) / atoms.get_volume()
            if any(has_bragg_peaks(part, filled) for part in parts if len(part) <= _MOST_FOR_PEAKS):
                motions = [
                    x if x.state == "flows" else x._replace(state="vibrates") for x in motions
                ]
        return (*motions,)


def along_replicas(runs: Sequence[Run], samples: Sequence[Frames | None]) -> list[Run]:
    """Add to the states of replica exchanges what their frames show, sorted by replica."""
    pieces: dict[tuple[str, int], list[Frames]] = {}
    for run, frames in zip(runs, samples, strict=True):
        if frames:
            replicas = run.replicas[np.searchsorted(run.steps, frames.steps)]
            for k in np.unique(replicas):
                pieces.setdefault((run.exchange, k), []).append(frames.part(replicas == k))

    @cache
    def path_of(exchange: str, replica: int) -> _Path:
        path = _Path(any(Trait.SWAPS in run.traits for run in runs))
        if own := pieces.pop((exchange, replica), None):
            frames = join([with_elements(piece, own) for piece in own])
            path.follow(frames.part(np.unique(frames.steps, return_index=True)[1]))
        return path

    return [
        _with_paths(run, partial(path_of, run.exchange)) if frames else run
        for run, frames in zip(runs, samples, strict=True)
    ]


def with_elements(frames: Frames, pieces: Sequence[Frames]) -> Frames:
    """Frames whose species are numbered alike for pieces of several files."""
    elements = sorted({name for piece in pieces for name in piece.elements})
    numbers = np.searchsorted(elements, frames.elements).astype(np.int16)
    return replace(frames, elements=tuple(elements), species=numbers[frames.species])


def _with_paths(run: Run, path_of: Callable[[int], _Path]) -> Run:
    """A run with the motions of its replicas, and with their changes unless it counts swaps."""
    if not (relaxation := run.relaxation):
        return run
    paths = {k: path_of(k) for k in np.unique(run.replicas)}
    if relaxation.lacks_counts and any(len(path.steps) > 1 for path in paths.values()):
        # changes in a part of the run are a lower bound
        rarest = take_median_replica(
            run.replicas,
            lambda k: paths[k].turnover(run.swapping) if paths[k].steps else UNCOUNTED,
            rank_turnover,
        )
        relaxation = replace(relaxation, rarest=rarest)
    whole = {k: path for k, path in paths.items() if path.spans(relaxation.n_steps)}
    motions = typical_motions(run.replicas, lambda k: whole[k].motions if k in whole else ())
    if any(motion.state != "unknown" for motion in motions):
        relaxation = replace(relaxation, motions=motions)
    return replace(run, relaxation=relaxation)


class MotionTracker(Watched):
    """A trajectory that follows the atoms over the averaged steps of a run, while it is read."""

    def __init__(self, trajectory: Trajectory, run: Run, for_lattice: bool = False) -> None:
        super().__init__(trajectory)
        self._for_lattice = for_lattice
        self._run = run

    def chunks(self, size: int | None = None) -> Iterator[Frames]:
        """Read the frames as `Trajectory.chunks` does."""
        self._path = _Path(Trait.SWAPS in self._run.traits)
        self._sample: list[Frames] = []
        self._n_on_rows, self._thinning = 0, 1
        first, last = self._run.steps.min(), self._run.steps.max()
        for frames in super().chunks(size):
            if len(own := frames.part((first <= frames.steps) & (frames.steps <= last))):
                self._path.follow(own)
                self._keep(own)
            yield frames

    def _keep(self, frames: Frames) -> None:
        """Keep evenly spaced frames among those that have a row of the run."""
        most = max(2, min(_SAMPLE_FRAMES, _SAMPLE_ATOMS // frames.n_atoms))
        if self._for_lattice:
            most = max(most, min(_LATTICE_FRAMES, _LATTICE_ATOMS // frames.n_atoms))
        for row in np.flatnonzero(np.isin(frames.steps, self._run.steps)):
            if self._n_on_rows % self._thinning == 0:
                self._sample.append(frames.part(np.array([row])))
            self._n_on_rows += 1
            if len(self._sample) > most:
                self._sample, self._thinning = self._sample[::2], 2 * self._thinning

    def sample(self) -> Frames | None:
        """Evenly spaced frames that have a row of the run, if there are any."""
        frames = join(self._sample) if self._sample else None
        return frames and frames.part(in_order(frames.steps))

    def sample_of_state(self, n_states: int) -> Frames | None:
        """The frames for `along_replicas`; None unless the rows of the run name their replicas."""
        first = self.first()
        is_whole = not first.group and first.n_atoms >= (self._run.n_atoms or 0)
        frames = self.sample() if is_whole and self._run.table.has(REPLICA) else None
        most = max(2 * FEWEST_ROWS, _ATOMS_OF_STATES // (n_states * first.n_atoms))
        return frames and frames.part(np.arange(0, len(frames), block_length(len(frames), most)))

    def informed(self, n_files: int) -> Run:
        """The run with what this trajectory adds to it; `n_files` is the number of beads given."""
        run, first = self._run, self.first()
        is_part = first.group or first.n_atoms < (run.n_atoms or 0)
        path = self._path
        found = {
            Trait.CENTROIDS: run.n_beads > 1 and first.centroid,
            Trait.ONE_BEAD: n_files < run.n_beads and not first.centroid,
            Trait.SOME_ATOMS: is_part,
            Trait.OPEN_BOUNDARY: not first.pbc.all()
            or (not is_part and path.tail is not None and has_vacuum(path.tail)),
        }
        run = replace(run, traits=run.traits | {trait for trait in found if found[trait]})
        if is_part:
            return run.with_note(f"{self.path}: has only a group of {first.n_atoms} atoms")
        volume_A3 = first.volumes_A3[0] / first.n_atoms if first.pbc.all() else np.inf
        if reason := vapour(run.table.models, volume_A3):
            run = replace(run, doubts=(*run.doubts, reason))
        if run.exchange or not (relaxation := run.relaxation):  # see `along_replicas`
            return run
        if Trait.OPEN_BOUNDARY in run.traits:
            relaxation = replace(relaxation, may_be_glass=False)
        is_long = len(path.steps) >= FEWEST_ROWS and path.spans(relaxation.n_steps)
        if np.isnan(relaxation.swaps) and is_long and relaxation.lacks_counts:
            relaxation = replace(relaxation, swaps=path.changes.sum() / first.n_atoms)
        return _with_paths(replace(run, relaxation=relaxation), lambda _: path)

    def keeps_elements(self) -> bool:
        """Return whether the run has no swaps, and each atom ends as the element that it was."""
        path = self._path
        if path.tail is None or Trait.SWAPS in self._run.traits:
            return False
        first, last = (np.array(x.elements)[x.species[-1]] for x in (path._start, path.tail))
        return bool(np.array_equal(first, last))

    def aliasing(self, timestep_fs: float | None) -> Reason | None:
        """The reason against a spectrum whose frames are too rare for the stiffest bonds.

        Their frequency follows from equipartition, ω² = kT/(μ var r), at any interval of frames.
        """
        tail = self._path.tail
        if not timestep_fs or tail is None or len(tail) < _TAIL or not tail.tracked:
            return None
        interval_fs, found = timestep_fs * float(np.median(np.diff(tail.steps))), []
        for name, inertia_Da_A2 in _bond_inertias(tail):
            period_fs = 2e3 * np.pi * np.sqrt(inertia_Da_A2 / (self._run.kT_eV * EV_DA))
            if np.pi * timestep_fs < period_fs < 2 * interval_fs:  # a stiffer bond is a constraint
                found.append((period_fs, name))
        if not found:
            return None
        period_fs, name = min(found)
        fact = (
            f"frames are {interval_fs:g} fs apart, but {name} bonds vibrate with a period of about "
            f"{period_fs:.0f} fs, so that their band is aliased"
        )
        steps = max(1, int(period_fs / 6 / timestep_fs))
        advice = f"write frames more often, every {steps} steps"
        return Reason(Kind.RARE_FRAMES, fact, advice, "invalid")


def _bond_inertias(frames: Frames) -> Iterator[tuple[str, float]]:
    """For each pair of elements, the mean μ var r in Da Å² of nearest neighbours."""
    last = frames.part(slice(-1, None))
    ((i, j, lengths_A, _),) = pairs_within(last.positions, last.cells, last.pbc, _LONGEST_BOND_A)
    pairs = np.column_stack([i, j])[np.argsort(lengths_A)]
    pairs = pairs[pairs[:, 0] != pairs[:, 1]]
    i, j = pairs[np.unique(pairs.ravel(), return_index=True)[1] // 2].T
    cells_A = complete_cells(frames.cells)
    bonds = (frames.positions[:, i] - frames.positions[:, j]) @ np.linalg.inv(cells_A)
    variances_A2 = np.linalg.norm((bonds - np.rint(bonds) * frames.pbc) @ cells_A, axis=2).var(0)
    masses_Da, kinds = last.masses_Da[0], np.sort(last.species[0][[i, j]], axis=0).T
    inertias = variances_A2 / (1 / masses_Da[i] + 1 / masses_Da[j])
    for kind in np.unique(kinds, axis=0):
        own = inertias[(kinds == kind).all(axis=1)]
        if len(own) >= 8:  # the energy of fewer bonds is far from its mean
            yield "–".join(frames.elements[k] for k in kind), float(own.mean())
