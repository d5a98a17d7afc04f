"""A sample: the frames of one state with what the model says of them, and its single points."""

import copy
from collections.abc import Sequence
from dataclasses import dataclass, field
from functools import cached_property
from pathlib import Path

import numpy as np
from ase import Atoms
from ase.calculators.singlepoint import SinglePointCalculator

from ..averages.ensemble import reference_energies
from ..base.arrays import Array, Integers
from ..base.reasons import Reason
from ..errors import QuorumError, progress
from ..models.dft.code import name_method
from ..models.dft.inputs import ELECTRONIC_TEMPERATURE, FINER_MESH, PURPOSE, bare
from ..runs.run import Run
from ..structures.absurd_labels import Miss, find_absurd_misses
from ..structures.labels import digest_of
from ..units import BOLTZMANN_EV_K
from .difference import Difference, Features, Forces, Point, difference_of
from .frames import Model, ModelResult, RunFrames
from .pushed import Pushed
from .shells import find_shells_A, measure_orders

CONFIG_TYPE = "verify"
_OF_ENERGY = "energy", "free_energy", "forces", "stress"


@dataclass
class Sample:
    """Frames of one state, from which single points are taken in the order of `choice`.

    A single point has a key, which for a classical run is the row of its frame.
    """

    name: str  # for messages
    frames: RunFrames
    energies_eV: Array  # (M,) of the driving potential
    kT_eV: float
    model: Model | None
    extreme_in: Array | None = None  # (M,) an observable whose extremes are chosen first
    points: dict[int, Point] = field(default_factory=dict)  # by row
    pressure_GPa: float = 0.0
    is_of_diagram: bool = False  # files may have results of cells that the diagram no longer needs
    # calculations without a result, by name: the row of their frame, or None if it is not known
    failed: dict[str, int | None] = field(default_factory=dict)
    doubts: list[Reason] = field(default_factory=list)  # against its results as a whole
    results: dict[int, Atoms] = field(default_factory=dict)  # of DFT, by key
    finer_results: dict[int, Atoms] = field(default_factory=dict)  # on a finer mesh of k-points
    tests_mesh: bool = False  # the error of its k-points is to be measured
    ordered_below_K: float = 0.0  # as in `Reference`
    stated_elements: frozenset[str] = frozenset()  # as in `Reference`
    phase: str = ""  # of a cell of a diagram
    calculator_name: str = ""  # as in `Reference`
    is_small: bool = False  # it stands for a bulk phase, but is too narrow to have its structure
    supercell: "Sample | None" = None  # frames of several such cells in one box
    pushed_path: Path | None = None  # of a run with swaps: the file that keeps `pushed`
    pushed: dict[str, Pushed] = field(default_factory=dict)  # by a digest of their single points
    pushed_energies_eV: dict[str, float] = field(default_factory=dict)  # of DFT, by their names
    _misses: dict[int, Miss] = field(default_factory=dict)  # of the results with forces, by key

    @property
    def method(self) -> str:
        """The name of the method of its single points."""
        return name_method(self.calculator_name, [*self.results.values()])

    @property
    def temperature_K(self) -> float:
        return self.kT_eV / BOLTZMANN_EV_K

    @property
    def n_atoms(self) -> int:
        """Number of atoms in a frame."""
        return len(self.frames.structures[0])

    @property
    def n_beads(self) -> int:
        return 1

    @property
    def points_word(self) -> str:
        """The name of its `points` in messages."""
        return "single points" if self.n_beads == 1 else "pairs of beads"

    @property
    def n_unpaired(self) -> int:
        """Number of results that are of no use, as the other bead of their frame has none."""
        return 0

    def row_of(self, key: int) -> int:
        """The row of the frame that a single point is of."""
        return key % len(self.energies_eV)

    def keys(self, row: int) -> list[int]:
        """The single points of a frame."""
        return [row]

    def structure(self, key: int) -> Atoms:
        return self.frames.structures[key]

    def ring(self, row: int) -> list[Atoms]:
        """All beads of a frame."""
        return [self.frames.structures[row]]

    def single(self, key: int) -> Point | None:
        """DFT less the model in one structure, if it is known."""
        return self.points.get(key)

    def find(self, results: Sequence[Atoms]) -> list[tuple[int, Atoms] | None]:
        """For each result its key, and its structure as `RunFrames.find` gives it; or None."""
        return self.frames.find(results)

    @cached_property
    def volumes_A3(self) -> Array:
        """(M,) volumes of the frames."""
        return np.array([atoms.get_volume() for atoms in self.frames.structures])

    @cached_property
    def choice(self) -> list[int]:
        """Rows of the frames that may be computed, best first."""
        frames, values = self.frames, self.extreme_in
        order = frames.evenly() if values is None else frames.extremes_first(values)
        rows = order.tolist()
        if not (self.model and self.model.fitted_to):
            return list(rows)
        return [row for row in rows if not any(map(self._is_fitted_to, self.ring(row)))]

    def wanted(self, n: int) -> list[tuple[int, Atoms]]:
        """The keys and structures that are still to be computed for n frames."""
        if n > len(self.choice):
            raise QuorumError(
                f"-n: got {n}, but {self.name} has {len(self.choice)} frames that the model was "
                "not fitted to; take fewer, or run longer"
            )
        rows = [row for row in self.choice if row not in self.points]
        keys = (key for row in rows[: max(0, n - len(self.points))] for key in self.keys(row))
        return [(key, self.for_dft(key)) for key in keys if self.single(key) is None]

    def for_dft(self, key: int) -> Atoms:
        """Return the structure of a single point as an input of DFT."""
        atoms = self.structure(key)
        state = {name: x for name, x in atoms.info.items() if name != "step"}  # charge and spin
        state.setdefault(ELECTRONIC_TEMPERATURE, round(self.temperature_K, 1))
        return bare(atoms, config_type=CONFIG_TYPE, step=atoms.info["step"], **state)

    def _is_fitted_to(self, atoms: Atoms) -> bool:
        seen = self.model.fitted_to if self.model else ()
        return bool(seen) and digest_of(atoms) in seen

    def add(self, key: int, result: Atoms) -> None:
        """Take a result of DFT, whose atoms are in the order of its frame."""
        if self._is_fitted_to(result):
            step = self.frames.steps[self.row_of(key)]
            raise QuorumError(
                f"{self.name}: the model was fitted to the frame at step {step}, "
                "so that it errs less there than elsewhere; let -o write other frames"
            )
        if result.info.get(PURPOSE) == FINER_MESH:
            self.finer_results[key] = result
        else:
            self.results[key] = result
            self.take(key, result)
            vars(self).pop("absurd", None)

    @cached_property
    def absurd(self) -> dict[int, str]:
        """The fault of each frame whose result cannot be right, by its row. It is left out."""
        keys = [*self._misses]
        faults = find_absurd_misses([*self._misses.values()])
        return {self.row_of(keys[k]): fault for k, fault in faults.items()}

    def describe_absurd(self) -> list[str]:
        """Return a sentence on each frame that is left out."""
        return [
            f"{self.name}: the frame at step {self.frames.steps[row]} is left out, as {fault}"
            for row, fault in self.absurd.items()
        ]

    def divide_results(self, scale: float) -> "Sample":
        """Return the same sample with the reference's energies, forces and stress over a factor."""
        other = copy.copy(self)  # with the features of its frames
        other._fits = {}
        other.points = {}
        other._misses = {}
        vars(other).pop("absurd", None)
        other.results = {}
        other.finer_results = {}
        other.ordered_below_K = self.ordered_below_K / scale
        for key, result in (*self.results.items(), *self.finer_results.items()):
            values = result.calc.results
            divided = {name: values[name] / scale for name in _OF_ENERGY if name in values}
            atoms = result.copy()
            atoms.calc = SinglePointCalculator(atoms, **values | divided)
            other.add(key, atoms)
        return other

    def fail(self, key: int, name: str) -> None:
        """Note that the calculation `name` has no result. The next frame takes its place."""
        if (row := self.row_of(key)) in self.choice:
            self.choice.remove(row)
            self.failed[name] = row

    def take(self, key: int, result: Atoms) -> None:
        own = self.model.result_in(key) if self.model else None
        # the zero of a model file may be another than that of the run
        self.points[key] = self.point(key, result, float(self.energies_eV[key]), own)

    def point(self, key: int, result: Atoms, model_eV: float, own: ModelResult | None) -> Point:
        """A result less the model, which has this energy and perhaps forces."""
        row = self.row_of(key)
        results = result.calc.results
        energy_eV = read_free_energy_eV(result) - model_eV
        if own is None:
            return Point(row, energy_eV)
        virial_eV, forces = np.nan, None
        if "stress" in results and np.any(results["stress"]):
            virial_eV = -np.trace(result.get_stress(voigt=False)) * result.get_volume()
        if "forces" in results:
            design, virials_eV = self.features.gradients(result)
            design = np.column_stack([design, own.forces_eV_A.ravel()])
            missed = results["forces"] - own.forces_eV_A
            self._misses[key] = Miss(
                result, energy_eV, virial_eV - own.virial_eV, missed, own.forces_eV_A
            )
            missed = missed.ravel()
            sizes = float(missed @ missed), float(np.sum(own.forces_eV_A**2))
            virials_eV = np.append(virials_eV, np.nan_to_num(own.virial_eV))
            forces = Forces(design.T @ design, design.T @ missed, *sizes, virials_eV)
        return Point(row, energy_eV, virial_eV - own.virial_eV, forces)

    @property
    def rows(self) -> Integers:
        """Rows of the single points, in the order of `choice`."""
        rows = [row for row in self.choice if row in self.points and row not in self.absurd]
        return np.array(rows, dtype=np.int64)

    def difference(self, n: int | None = None) -> Difference:
        """DFT less the model, from the first n single points or from all."""
        points = [self.points[row] for row in self.rows[:n]]
        key = tuple(map(id, points))  # which stay unique, as the cache holds the points
        if key not in self._fits:
            table = self.feature_table if all(point.forces for point in points) else None
            fit = difference_of(points, len(self.energies_eV), table, self.kT_eV, self.n_atoms)
            self._fits[key] = fit, points
        return self._fits[key][0]

    @cached_property
    def _fits(self) -> dict[tuple[int, ...], tuple[Difference, list[Point]]]:
        return {}

    @cached_property
    def features(self) -> Features:
        return Features(self.frames.structures[0], has_swaps=self.pushed_path is not None)

    @cached_property
    def feature_table(self) -> Array:
        """(M, P) features of all frames, as means over beads. The last is the model's energy."""
        return self._tabulate(self.features)

    @cached_property
    def shells_A(self) -> Array:
        """(S,) outer radii of the shells of neighbours."""
        return find_shells_A(self.frames.structures)

    @cached_property
    def order_table(self) -> Array:
        """(M, Q) the chemical order of all frames, as in `Pairs.measure_order`."""
        return measure_orders(self.frames.structures, self.shells_A)

    @cached_property
    def supercell_features(self) -> Array:
        """(frames, P) the same features in the `supercell`, for the atoms of one cell."""
        assert self.supercell is not None
        return self.supercell._tabulate(self.features) * self.n_atoms / self.supercell.n_atoms

    def _tabulate(self, features: Features) -> Array:
        rows = []
        with progress(len(self.energies_eV), self.name, "frames") as bar:
            for row in range(len(self.energies_eV)):
                rows.append(np.mean([features.values(x) for x in self.ring(row)], axis=0))
                bar.update()
        return np.column_stack([rows, self.energies_eV])


def read_free_energy_eV(result: Atoms) -> float:
    """Return the energy of a result whose derivatives are its forces."""
    results = result.calc.results
    return float(results.get("free_energy", results["energy"]))


def at_frames(frames: RunFrames, parts: Sequence[tuple[Integers, Array]]) -> Array:
    """(M, …) values in the frames, from the steps and the values of each run."""
    pieces = []
    for number, (steps, values) in enumerate(parts):
        own, order = frames.steps[frames.runs == number], np.argsort(steps, kind="stable")
        pieces.append(values[order[np.searchsorted(steps, own, sorter=order)]])
    return np.concatenate(pieces)


def driving_energies_eV(frames: RunFrames, runs: Sequence[Run]) -> Array:
    """(M,) energies of the potential that drove the frames."""
    return at_frames(
        frames, [(x.steps, reference_energies(x.energies_eV, x.reference)) for x in runs]
    )
