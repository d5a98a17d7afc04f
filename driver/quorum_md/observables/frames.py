"""Series of observables, and pairs of atoms within a cutoff."""

from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import Any

import numpy as np
from numpy.typing import ArrayLike, NDArray

from ..base.arrays import Array, Integers
from ..base.checks import expect
from ..base.join import Rows, join_rows
from ..base.reasons import Problem, Sentence, problem_in
from ..errors import QuorumError
from ..migrations.pickles import Restorable
from ..neighbours import NeighborList, complete_cells
from ..structures.frames import Frames

# --- Series ---------------------------------------------------------------------------------------


@dataclass(frozen=True)
class Axis(Restorable):
    """Labels along one dimension of an observable."""

    name: str  # "r", "shell", "pair"
    unit: str  # unit of numerical values ("Å"); empty for names
    values: tuple[float, ...] | tuple[str, ...]  # centres of bins, or names
    units: tuple[str, ...] = ()  # unit of the observable for each name, if these differ

    @property
    def labels(self) -> tuple[str, ...]:
        """A label for each value: "Nb-Mo" for a name, "shell 2" for a numeral, or "r = 2.5 Å"."""
        if not isinstance(self.values[0], str):
            return tuple(f"{self.name} = {x:g} {self.unit}".rstrip() for x in self.values)
        return tuple(f"{self.name} {x}" if str(x).isdigit() else str(x) for x in self.values)


@dataclass(frozen=True)
class PerFrame:
    """An observable that is computed frame by frame. The other fields are as in `Series`."""

    evaluate: Callable[[Frames], Array]  # F frames -> (F, …)
    unit: str
    axes: tuple[Axis, ...] = ()
    notes: tuple[Sentence, ...] = ()
    committee: str | None = None
    finish: Callable[["Series"], "Series"] | None = None  # applied to the whole series
    undefined: str = ""


@dataclass(frozen=True)
class Series(Restorable):
    """An observable along a trajectory."""

    name: str  # as requested
    steps: Integers  # (n,) increasing
    values: Array  # (n, …)
    unit: str  # "1" for a pure number
    axes: tuple[Axis, ...] = ()  # one per dimension after the first
    # conventions, assumptions, frames that were left out; a `Reason` enters the verdict
    notes: tuple[Sentence, ...] = ()
    committee: str | None = None  # as in `tables.Column`; members are the second axis
    span: int = 0  # number of steps after its own over which a value follows the atoms
    mass_Da: float | None = None  # mean mass of the atoms, if the values are of their displacements
    undefined: str = ""  # the reason for values that are NaN, if there may be any

    def match(self, steps: ArrayLike) -> tuple[NDArray[np.intp], Array]:
        """Find the frames that this series shares with a run, given the run's steps (N,).

        Returns:
            rows (m,) of the run and values (m, …) of the observable, both in the order of steps:
            ``rows, a = series.match(run.steps)``, then ``reweight(a, run.energies_eV[rows], …)``.

        Raises:
            QuorumError: fewer than two steps are shared, a step is repeated, or the observable
                has no value at one of them.
        """
        run_steps = np.asarray(steps, dtype=np.int64)
        if len(np.unique(run_steps)) != len(run_steps):
            raise QuorumError("steps: some are repeated; drop rows that a restart replaced")
        own_rows, rows = join_rows(
            Rows.at(f"{self.name}: the trajectory", self.steps),
            Rows.at("the member energies", run_steps),
        )
        self.check_defined(own_rows)
        return rows, self.values[own_rows]

    def check_defined(self, rows: NDArray[np.intp], *, anywhere: bool = False) -> None:
        """Raise `QuorumError` unless all of these rows have a value; with `anywhere`, one."""
        if not self.undefined:
            return
        problem = problem_in(self.undefined)
        missing = rows[np.isnan(self.values[rows].reshape(len(rows), -1)).any(axis=1)]
        if len(missing) == len(rows):
            raise QuorumError(problem.about(self.name))
        if len(missing) and not anywhere:
            first, last = self.steps[missing[[0, -1]]]
            where = f"in {len(missing)} of {len(rows)} frames (steps {first} to {last})"
            raise QuorumError(Problem(f"{where} {problem.fact}", problem.advice, self.name))


# --- Neighbours -----------------------------------------------------------------------------------

Bonds = tuple[Integers, Integers, Array]  # atoms, numbered through all frames, and vectors


def pairs_within(
    positions: Array, cells: Array, pbc: NDArray[np.bool_], cutoff_A: float
) -> Iterator[tuple[Integers, Integers, Array, Array]]:
    """Find pairs of atoms within a cutoff, frame by frame, each pair and image once.

    Positions, cells and pbc are as in `Frames`; the cutoff may exceed the cell. Returns i (m,), j
    (m,), distances (m,) in Å and vectors (m, 3) from i to the image of j, which may be i itself.
    """
    for i, j, distance, vector in listed(positions, cells, pbc, cutoff_A, "ijdD"):
        near = distance < cutoff_A
        yield i[near].astype(np.int64), j[near].astype(np.int64), distance[near], vector[near]


def listed(
    positions: Array, cells: Array, pbc: NDArray[np.bool_], cutoff_A: float, quantities: str
) -> Iterator[Any]:
    """The arrays of vesin's list of pairs for each frame. The next frame overwrites them."""
    expect(0 < cutoff_A < np.inf, "cutoff", cutoff_A, "a positive number of Å")
    cells = np.where(np.asarray(pbc)[:, None], cells, 0.0)
    whole = complete_cells(cells)
    sides = np.linalg.norm(whole, axis=2).prod(axis=1)
    flat = np.abs(np.linalg.det(whole)) < 1e-9 * sides
    if flat.any() or (cells.any(axis=2) != pbc).any():
        raise QuorumError("cell: expected vectors of all periodic directions, not in one plane")
    finder = NeighborList(cutoff=cutoff_A, full_list=False, n_threads=1)
    for place, cell in zip(positions, cells, strict=True):
        yield finder.compute(place, cell, pbc, quantities, copy=False)


def neighbours_within(
    positions: Array, cells: Array, pbc: NDArray[np.bool_], cutoff_A: float
) -> Bonds:
    """Find pairs within the cutoff, each in both directions: i (m,), j (m,), vectors (m, 3) Å.

    Atom k of frame f has the number f·N + k. See `pairs_within`.
    """
    parts = []
    for row, (i, j, _, vector) in enumerate(pairs_within(positions, cells, pbc, cutoff_A)):
        i, j = i + row * positions.shape[1], j + row * positions.shape[1]
        parts += [(i, j, vector), (j, i, -vector)]
    i, j, vectors = (np.concatenate(column) for column in zip(*parts, strict=True))
    return i, j, vectors


def nearest_neighbours(positions: Array, cells: Array, pbc: NDArray[np.bool_], count: int) -> Bonds:
    """Find the `count` nearest neighbours of every atom, with images; see `neighbours_within`."""
    n_frames, n_atoms, _ = positions.shape
    if not pbc.any() and n_atoms <= count:
        raise QuorumError(f"{count} neighbours: there are {n_atoms} atoms and no periodicity")
    cutoff_A, fewest = 3.0, 0
    while fewest < count:
        cutoff_A *= 1.3
        i, j, vectors = neighbours_within(positions, cells, pbc, cutoff_A)
        numbers = np.bincount(i, minlength=n_frames * n_atoms)
        fewest = int(numbers.min())
    order = np.lexsort((np.linalg.norm(vectors, axis=1), i))
    starts = np.cumsum(numbers) - numbers
    chosen = order[(starts[:, None] + np.arange(count)).ravel()]
    return i[chosen], j[chosen], vectors[chosen]


# --------------------------------------------------------------------------------------------------
# The distance between atoms in a box that may have vacuum.

_VACUUM_A = 6.0  # layered crystals have thinner gaps
_N_NEAR = 26  # neighbours that tell the density around an atom


def has_vacuum(frames: Frames) -> bool:
    """Return whether the last frame is open or has a nearly empty layer, as beside a slab."""
    return not frames.pbc.all() or bool(find_open_directions(frames).any())


def find_open_directions(frames: Frames) -> NDArray[np.bool_]:
    """Return the directions (3,) in which the last frame is not periodic, or has such a layer."""
    (cell,) = complete_cells(np.where(frames.pbc[:, None], frames.cells[-1:], 0.0))
    inverse = np.linalg.inv(cell)
    fractions = np.sort(frames.positions[-1] @ inverse % 1, axis=0)
    n_vapour = frames.n_atoms // 100  # atoms that the layer may hold
    widths = ((np.roll(fractions, -1 - n_vapour, axis=0) - fractions) % 1).max(axis=0)
    is_thick = widths / np.linalg.norm(inverse, axis=0) > _VACUUM_A
    # a gas has such gaps by chance, but few atoms are missing from them
    return np.asarray(~frames.pbc | (is_thick & (widths * frames.n_atoms > 30 + 10 * n_vapour)))


def measure_distances_A(frame: Frames, n_neighbours: int) -> Array:
    """Return the distances (atoms, n) of the nearest neighbours in one frame.

    Up to a tenth of the atoms are left out, so that one that has evaporated needs no wide search.
    """
    n = n_neighbours if frame.pbc.any() else min(n_neighbours, frame.n_atoms - 1)
    cutoff_A = 3.0
    counts = np.full(1, -1)
    while np.mean(counts >= n) < 0.9:
        cutoff_A *= 1.3
        first, _, vectors = neighbours_within(frame.positions, frame.cells, frame.pbc, cutoff_A)
        counts = np.bincount(first, minlength=frame.n_atoms)
    lengths_A = np.linalg.norm(vectors, axis=1)
    starts = (np.cumsum(counts) - counts)[counts >= n]
    return np.asarray(lengths_A[np.lexsort((lengths_A, first))][starts[:, None] + np.arange(n)])


def measure_atomic_volume_A3(frame: Frames) -> float:
    """Return the volume per atom of one frame. Beside vacuum, it is that of the inner atoms."""
    if not has_vacuum(frame):
        return float(frame.volumes_A3[0] / frame.n_atoms)
    spheres_A3 = 4 * np.pi / 3 * measure_distances_A(frame, _N_NEAR) ** 3
    return float(np.quantile(spheres_A3.mean(axis=1), 0.25) / (spheres_A3.shape[1] / 2 + 1))
