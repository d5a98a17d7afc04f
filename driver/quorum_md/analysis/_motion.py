"""The motion of atoms in a trajectory: their diffusion, swaps and fastest vibrations."""

from collections.abc import Iterator
from dataclasses import replace

import numpy as np

from .._reasons import Kind, Reason
from ..arrays import Array
from ..neighbours import complete_cells
from ..observables import Trajectory
from ..observables._crystal import flips
from ..observables.frames import pairs_within
from ..runs._conditions import Trait, vapour
from ..runs._relaxation import FEWEST_ROWS, Motion, motion_of
from ..runs.run import Run
from ..structures._density_waves import has_bragg_peaks
from ..structures.frames import Frames, join
from ..tables import in_order
from ..units import _EV_DA
from ._same_run import Watched

_MOST_FOR_PEAKS = 5000  # atoms; the cost of all density waves grows with their square
_SAMPLE_ATOMS, _SAMPLE_FRAMES = 400_000, 2000  # most atoms in all frames of the sample, and frames
_TAIL = 32  # consecutive frames in which bonds are measured
_LONGEST_BOND_A = 4.0
_VACUUM_A = 6.0  # layered crystals have thinner gaps


class Survey(Watched):
    """A trajectory that follows the atoms over the averaged steps of a run, while it is read."""

    def __init__(self, trajectory: Trajectory, run: Run) -> None:
        super().__init__(trajectory)
        self._run = run

    def chunks(self, size: int | None = None) -> Iterator[Frames]:
        """Read the frames as `Trajectory.chunks` does."""
        self._tail: Frames | None = None
        self._steps, self._squares_A2 = list[int](), list[Array]()
        self._sample: list[Frames] = []
        self._n_on_rows, self._thinning, self._changes = 0, 1, 0.0
        first, last = self._run.steps.min(), self._run.steps.max()
        for frames in super().chunks(size):
            if len(own := frames.part((first <= frames.steps) & (frames.steps <= last))):
                self._follow(own)
                self._keep(own)
            yield frames

    def _follow(self, frames: Frames) -> None:
        if self._tail is None:
            self._tail = self._start = frames.part(np.array([0]))
            self._moved = np.zeros((frames.n_atoms, 3))
        path = join([self._tail.part(slice(-1, None)), frames])
        self._tail = join([self._tail, frames.part(slice(-_TAIL, None))]).part(slice(-_TAIL, None))
        if not (frames.tracked and frames.pbc.all()):
            return
        cell_A = self._start.cells[0]
        cells_A = np.linalg.solve(flips(path.cells, cell_A), path.cells)
        jumps = np.diff(path.positions @ np.linalg.inv(cells_A), axis=0)
        jumps -= np.rint(jumps)
        jumps -= jumps.mean(axis=1, keepdims=True)
        moved = self._moved + np.cumsum(jumps, axis=0)
        self._moved = moved[-1]
        squares_A2, species = ((moved @ cell_A) ** 2).sum(axis=2), self._start.species[0]
        means_A2 = [squares_A2[:, species == kind].mean(axis=1) for kind in np.unique(species)]
        self._squares_A2 += [*np.transpose(means_A2)]
        self._steps += frames.steps.tolist()
        if Trait.SWAPS in self._run._traits:  # LAMMPS exchanges elements, and i-PI positions
            spacing_A = np.cbrt(self._start.volumes_A3[0] / frames.n_atoms)
            has_jumped = np.linalg.norm(jumps @ cell_A, axis=2) > 0.7 * spacing_A
            has_changed = has_jumped | (path.species[1:] != path.species[:-1])
            self._changes += has_changed.sum() / frames.n_atoms

    def _keep(self, frames: Frames) -> None:
        """Keep evenly spaced frames among those that have a row of the run."""
        most = max(2, min(_SAMPLE_FRAMES, _SAMPLE_ATOMS // frames.n_atoms))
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

    def informed(self, n_files: int) -> Run:
        """The run with what this trajectory adds to it; `n_files` is the number of beads given."""
        run, first = self._run, self.first()
        is_part = first.group or first.n_atoms < (run.n_atoms or 0)
        found = {
            Trait.CENTROIDS: run.n_beads > 1 and first.centroid,
            Trait.ONE_BEAD: n_files < run.n_beads and not first.centroid,
            Trait.SOME_ATOMS: is_part,
            Trait.OPEN_BOUNDARY: not first.pbc.all() or (not is_part and _has_vacuum(self._tail)),
        }
        run = replace(run, _traits=run._traits | {trait for trait in found if found[trait]})
        if is_part:
            return run.with_note(f"{self.path}: has only a group of {first.n_atoms} atoms")
        volume_A3 = first.volumes_A3[0] / first.n_atoms if first.pbc.all() else np.inf
        if reason := vapour(run.table.models, volume_A3):
            run = replace(run, doubts=(*run.doubts, reason))
        relaxation = run._relaxation
        # frames of a small part of the run say little of it
        if not relaxation or len(self._steps) < 2 or np.ptp(self._steps) < relaxation.n_steps / 2:
            return run
        if np.isnan(relaxation.swaps) and len(self._steps) >= FEWEST_ROWS:
            relaxation = replace(relaxation, swaps=self._changes)
        motions = self._motions()
        if any(motion.state != "unknown" for motion in motions):
            relaxation = replace(relaxation, motions=motions)
        return replace(run, _relaxation=relaxation)

    def _motions(self) -> tuple[Motion, ...]:
        """The motion of each element. Defects may hop in a crystal, which need not flow."""
        assert self._tail is not None
        start, atoms = self._start, self._tail.atoms(len(self._tail) - 1)
        names = [start.elements[kind] for kind in np.unique(start.species[0])]
        squares_A2 = np.array(self._squares_A2)[in_order(np.array(self._steps))]
        volume_A3 = atoms.get_volume() / len(atoms)
        motions = [motion_of(*x, volume_A3) for x in zip(names, squares_A2.T, strict=True)]
        if any(motion.state in ("creeps", "unknown") for motion in motions):
            parts = atoms, *(atoms[atoms.numbers == z] for z in np.unique(atoms.numbers))
            if any(has_bragg_peaks(part) for part in parts if len(part) <= _MOST_FOR_PEAKS):
                motions = [
                    x if x.state == "flows" else x._replace(state="vibrates") for x in motions
                ]
        return (*motions,)

    def aliasing(self, timestep_fs: float | None) -> Reason | None:
        """The reason against a spectrum whose frames are too rare for the stiffest bonds.

        Their frequency follows from equipartition, ω² = kT/(μ var r), at any interval of frames.
        """
        tail = self._tail
        if not timestep_fs or tail is None or len(tail) < _TAIL or not tail.tracked:
            return None
        interval_fs, found = timestep_fs * float(np.median(np.diff(tail.steps))), []
        for name, inertia_Da_A2 in _bond_inertias(tail):
            period_fs = 2e3 * np.pi * np.sqrt(inertia_Da_A2 / (self._run.kT_eV * _EV_DA))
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


def _has_vacuum(frames: Frames | None) -> bool:
    """True if the last frame has a nearly empty layer, as a periodic slab or a droplet has."""
    if frames is None:
        return False
    inverse = np.linalg.inv(frames.cells[-1])
    fractions = np.sort(frames.positions[-1] @ inverse % 1, axis=0)
    n_vapour = frames.n_atoms // 100  # atoms that the layer may hold
    widths = ((np.roll(fractions, -1 - n_vapour, axis=0) - fractions) % 1).max(axis=0)
    is_thick = widths / np.linalg.norm(inverse, axis=0) > _VACUUM_A
    # a gas has such gaps by chance, but few atoms are missing from them
    return bool((is_thick & (widths * frames.n_atoms > 30 + 10 * n_vapour)).any())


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
