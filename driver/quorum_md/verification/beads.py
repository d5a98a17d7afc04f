"""The sample of a path integral, in which ΔV is the mean over the beads of a frame.

DFT computes two beads of a frame, which are drawn at random. Their mean is unbiased. Their
difference tells how much of its variance is due to that draw.
"""

import re
from collections.abc import Sequence
from dataclasses import dataclass, field, replace

import numpy as np
from ase import Atoms

from ..base.arrays import Array, Integers
from ..errors import QuorumError
from ..observables import Trajectory
from ..runs.run import Run
from .difference import Forces, Point, TwoBeads
from .frames import MOST_FRAMES, ModelResult, RunFrames, read_run_frames
from .sample import Sample

KINETIC = re.compile(r"kinetic_cv(?:\((?:atom=)?(\w*)\))?")  # with the label or number of atoms
_MOST_BEADS, _LEAST_FRAMES = (
    12_000,
    400,
)  # beads of one run that are read, in so many frames or more
_ALLOWED = 0.02  # part of a centroid virial by which the model may differ from the run


def read_beads(
    runs: Sequence[Run], files: Sequence[Sequence[Trajectory]]
) -> tuple[RunFrames, list[Atoms]]:
    """The M frames that the files of all P beads have, and their P · M structures, bead by bead."""
    most = int(np.clip(_MOST_BEADS // runs[0].n_beads, _LEAST_FRAMES, MOST_FRAMES))
    beads = [read_run_frames(runs, own, most) for own in zip(*files, strict=True)]
    places = [[*zip(x.runs.tolist(), x.steps.tolist(), strict=True)] for x in beads]
    common = set.intersection(*map(set, places))
    if len(common) < 0.9 * len(places[0]):
        text = f"only {len(common)} frames are in the files of all beads"
        raise QuorumError(f"{files[0][0].path}: {text}; give the files of one run")
    rows = [[row for row, place in enumerate(own) if place in common] for own in places]
    structures = [x.structures[row] for x, own in zip(beads, rows, strict=True) for row in own]
    first, own = beads[0], rows[0]
    frames = RunFrames(
        structures[: len(common)], first.runs[own], first.steps[own], first.keys[own]
    )
    return frames, structures


@dataclass
class BeadSample(Sample):
    """A sample with two single points in each frame. A key is an index of `beads`."""

    beads: list[Atoms] = field(default_factory=list)  # as `read_beads` gives them
    _singles: dict[int, tuple[Point, Array, Array]] = field(default_factory=dict)

    @property
    def n_beads(self) -> int:
        return len(self.beads) // len(self.energies_eV)

    @property
    def n_unpaired(self) -> int:
        n_usable = sum(self.row_of(key) not in self.failed.values() for key in self._singles)
        return n_usable - 2 * len(self.points)

    def keys(self, row: int) -> list[int]:
        """The beads of a frame for DFT. They stay the same if the run grows."""
        generator = np.random.default_rng([self.frames.runs[row], self.frames.steps[row]])
        drawn = generator.choice(self.n_beads, 2, replace=False)
        return [int(bead) * len(self.energies_eV) + row for bead in drawn]

    def structure(self, key: int) -> Atoms:
        return self.beads[key]

    def ring(self, row: int) -> list[Atoms]:
        return self.beads[row :: len(self.energies_eV)]

    def single(self, key: int) -> Point | None:
        return self._singles[key][0] if key in self._singles else None

    def find(self, results: Sequence[Atoms]) -> list[tuple[int, Atoms] | None]:
        keys = [key for row in range(len(self.energies_eV)) for key in self.keys(row)]
        found = replace(self.frames, structures=[self.beads[key] for key in keys]).find(results)
        return [place and (keys[place[0]], place[1]) for place in found]

    def take(self, key: int, result: Atoms) -> None:
        assert self.model is not None
        row, own = self.row_of(key), self.model.result_in(key)
        forces = result.calc.results.get("forces", np.nan) - own.forces_eV_A
        features = np.append(self.features.values(result), own.energy_eV)
        point = self.point(key, result, own.energy_eV, own)
        self._singles[key] = point, features, self._virials_eV(key, forces)
        if not all(x in self._singles for x in self.keys(row)):
            return
        points, both, kinetic_eV = zip(*(self._singles[x] for x in self.keys(row)), strict=True)
        energies_eV, virials_eV = np.array([x[1:3] for x in points]).T
        halves = (energies_eV[0] - energies_eV[1]) / 2, (both[0] - both[1]) / 2
        two = TwoBeads(self.n_beads, np.mean(both, axis=0), *halves, np.mean(kinetic_eV, axis=0))
        mean = None
        if all(x.forces for x in points):
            pairs = zip(points[0].forces, points[1].forces, strict=True)
            mean = Forces(*((first + second) / 2 for first, second in pairs))
        self.points[row] = Point(row, energies_eV.mean(), virials_eV.mean(), mean, two)

    def _virials_eV(self, key: int, forces: Array) -> Array:
        """(N,) −(r − centroid) · F / 2 of each atom of a bead."""
        own = self.beads[key]
        gaps_A = own.positions - [atoms.positions for atoms in self.ring(self.row_of(key))]
        cell_A = own.cell.complete().array
        gaps_A -= (gaps_A @ np.linalg.inv(cell_A)).round() * own.pbc @ cell_A
        return np.asarray(-0.5 * (gaps_A.mean(axis=0) * forces).sum(axis=1))

    def kinetic_atoms(self, name: str, values_eV: Array) -> Integers:
        """The atoms of a column `KINETIC` with these values (M,), which the model must give too."""
        match, symbols = KINETIC.fullmatch(name), self.beads[0].get_chemical_symbols()
        assert match is not None and self.model is not None
        chosen = (k for k, x in enumerate(symbols) if match[1] in (None, "", x, str(k)))
        atoms, row = np.array([*chosen], dtype=np.int64), int(values_eV.argmax())
        keys = range(row, len(self.beads), len(self.energies_eV))
        results: list[ModelResult] = [self.model.result_in(key) for key in keys]
        virials = [self._virials_eV(k, x.forces_eV_A) for k, x in zip(keys, results, strict=True)]
        classical_eV = 1.5 * self.kT_eV * len(atoms)
        own_eV = classical_eV + np.mean(virials, axis=0)[atoms].sum()
        if abs(own_eV - values_eV[row]) > _ALLOWED * abs(own_eV - classical_eV):
            raise QuorumError(
                f"{name}: is {values_eV[row]:.4g} eV at step {self.frames.steps[row]}, but the "
                f"beads and the model give {own_eV:.4g} eV; verify that of all atoms, or of an "
                "element, in a run without fixed atoms"
            )
        return atoms

    def kinetic_changes_eV(self, atoms: Integers, n: int | None) -> Array:
        """(n,) DFT less the model in the centroid virial of some atoms, in the first n frames."""
        points = (self.points[row].beads for row in self.rows[:n])
        changes_eV = np.array([x.kinetic_eV[atoms].sum() for x in points if x])
        if np.isnan(changes_eV).any():
            raise QuorumError("--dft: has no forces, which kinetic_cv is made of; compute them too")
        return changes_eV
