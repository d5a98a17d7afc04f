"""Put the atoms of a cubic crystal on the sites of its lattice, frame by frame.

The box may have any orientation, strain and origin, and the crystal may have vacancies or surfaces.
Its orientation is found from the vectors between nearest neighbours. Along a direction in which the
crystal is periodic, the vector of the box is a vector of the lattice, and so is known exactly.
Along the others, it is fitted to the positions.

Lengths without a unit are in lattice parameters, along the axes of the cubic cell.
"""

from collections.abc import Iterator
from dataclasses import replace
from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

from ..base.arrays import Array
from ..neighbours import complete_cells
from ..structures.frames import Frames
from .frames import (
    find_open_directions,
    measure_atomic_volume_A3,
    measure_distances_A,
    neighbours_within,
)


class CubicLattice(NamedTuple):
    """A lattice with a cubic cell of edge 1."""

    volume: float  # per site
    squared_radii: tuple[float, ...]  # of the shells
    n_nearest: int
    # Rows are the primitive vectors of a Bravais lattice that has all sites. That of diamond is bcc
    # with half the edge, and is half empty.
    primitive: Array


_BCC = np.array([[-1, 1, 1], [1, -1, 1], [1, 1, -1]]) / 2
_FCC = np.array([[0, 1, 1], [1, 0, 1], [1, 1, 0]]) / 2
LATTICES = {
    "sc": CubicLattice(1.0, (1, 2, 3, 4, 5, 6, 8), 6, np.eye(3)),
    "bcc": CubicLattice(1 / 2, (3 / 4, 1, 2, 11 / 4, 3, 4, 19 / 4), 8, _BCC),
    "fcc": CubicLattice(1 / 4, (1 / 2, 1, 3 / 2, 2, 5 / 2, 3, 7 / 2), 12, _FCC),
    "diamond": CubicLattice(
        1 / 8, (3 / 16, 1 / 2, 11 / 16, 1, 19 / 16, 3 / 2, 27 / 16), 4, _BCC / 2
    ),
}

# An atom is astray beyond this distance from its site, in cube roots of the primitive volume. So
# are 2 % of the atoms of a crystal that is about to melt, and 62 % of a melt.
_RADIUS = 0.45
_MOST_ASTRAY = 0.05  # fraction of the atoms, in a large box
_MOST_STRAIN = 0.15  # logarithmic, at equal volume; from bcc to fcc it is 0.23
_OCCUPATION = 0.7, 1.3  # atoms per site; beside vacuum, the volume of an atom is only estimated
_N_ORIENTATIONS = 400  # one of them is within 10° of any orientation of a cube
_N_BONDS_OF_SEARCH = 200
_MOST_BONDS = 50_000
_N_FITS = 3  # rounds of assigning vectors to the lattice, and fitting it to them
_MOST_WAIT = 16  # frames between two searches, while these fail


class OnSites(NamedTuple):
    """The frames of a trajectory that are crystalline, with their atoms moved to their sites."""

    is_crystal: NDArray[np.bool_]  # (F,)
    frames: Frames  # those of `is_crystal`, in lattice parameters; periodic as far as the crystal


class SiteFinder:
    """Finds the sites of the atoms in the frames of one trajectory, which are given in order."""

    def __init__(self, first: Frames, lattice: str) -> None:
        self._lattice = LATTICES[lattice]
        self._is_open = find_open_directions(first.part(slice(0, 1)))
        primitive = self._lattice.primitive
        self._reciprocal = np.linalg.inv(primitive)  # columns are vectors, without 2π
        self._squared_radius = (_RADIUS * np.cbrt(abs(np.linalg.det(primitive)))) ** 2
        # the Bravais lattice is a simple cubic one with this edge, and a basis
        self._edge = 0.5 if lattice == "diamond" else 1.0
        self._basis = np.unique(np.vstack([np.zeros(3), primitive]) % self._edge, axis=0)
        self._repeats: Array | None = None  # (3, 3) vectors of the latest box on the lattice
        self._n_to_wait = 0
        self._n_failures = 0

    def place(self, frames: Frames) -> OnSites:
        """Move the atoms of the next frames to their sites."""
        is_crystal = np.zeros(len(frames), dtype=bool)
        sites = np.empty_like(frames.positions)
        boxes = np.empty_like(frames.cells)
        for row, (fractions, box_A) in enumerate(self._gather(frames)):
            found = None if self._repeats is None else self._fit(fractions, box_A, self._repeats)
            found = found or self._search(frames.part(slice(row, row + 1)), fractions, box_A)
            if found:
                sites[row], self._repeats = found
                boxes[row] = self._repeats
                is_crystal[row] = True
        placed = replace(frames, positions=sites, cells=boxes, pbc=~self._is_open)
        return OnSites(is_crystal, placed.part(is_crystal))

    def _gather(self, frames: Frames) -> Iterator[tuple[Array, Array]]:
        """Yield the fractional coordinates (N, 3) and the box in Å of each frame.

        A slab or a particle that crosses a periodic border is put together.
        """
        boxes_A = complete_cells(np.where(frames.pbc[:, None], frames.cells, 0.0))
        has_gap = self._is_open & frames.pbc
        for positions_A, box_A in zip(frames.positions, boxes_A, strict=True):
            fractions = positions_A @ np.linalg.inv(box_A)
            if has_gap.any():
                centred = fractions[:, has_gap] - _find_phases(fractions[:, has_gap])
                fractions[:, has_gap] = centred - np.rint(centred)
            yield fractions, box_A

    def _round(self, points: Array) -> Array:
        """Return the nearest point of the Bravais lattice for each of `points` (n, 3)."""
        moves = points - self._basis[:, None]
        moves -= self._edge * np.rint(moves / self._edge)
        nearest = np.einsum("bnx,bnx->bn", moves, moves).argmin(axis=0)
        return np.asarray(points - moves[nearest, np.arange(len(points))])

    def _fit(self, fractions: Array, box_A: Array, repeats: Array) -> tuple[Array, Array] | None:
        """Return the sites (N, 3) and refined `repeats`; None unless the atoms are near sites."""
        repeats = repeats.copy()
        if _measure_strain(np.linalg.inv(box_A) @ repeats) > _MOST_STRAIN:
            return None
        for n_left in reversed(range(_N_FITS if self._is_open.any() else 1)):
            points = fractions @ repeats
            points -= _find_phases(points @ self._reciprocal) @ self._lattice.primitive
            sites = self._round(points)
            if n_left:
                heights = fractions[:, self._is_open]
                slopes, *_ = np.linalg.lstsq(
                    heights - heights.mean(axis=0), sites - points, rcond=None
                )
                repeats[self._is_open] += slopes
        n_astray = (((points - sites) ** 2).sum(axis=1) > self._squared_radius).sum()
        if n_astray > _MOST_ASTRAY * len(sites) + np.sqrt(len(sites)) / 2:
            return None
        return sites, repeats

    def _search(self, frame: Frames, fractions: Array, box_A: Array) -> tuple[Array, Array] | None:
        """Return what `_fit` does, without a guess. A melt is searched ever more rarely."""
        if self._n_to_wait:
            self._n_to_wait -= 1
            return None
        repeats = box_A @ self._find_axes(frame)
        repeats[~self._is_open] = self._round(repeats)[~self._is_open]
        found = self._fit(fractions, box_A, repeats)
        if found and not self._is_filled(frame, box_A, *found):
            found = None
        self._n_failures = 0 if found else self._n_failures + 1
        self._n_to_wait = min(self._n_failures // 4, _MOST_WAIT)
        return found

    def _is_filled(self, frame: Frames, box_A: Array, sites: Array, repeats: Array) -> bool:
        """Return whether each site has about one atom, as part of a lattice may be another one.

        Half of sc is fcc, and half of bcc is diamond or sc.
        """
        if len(np.unique(np.rint(2 * sites / self._edge) % 2, axis=0)) < len(self._basis):
            return False
        site_A3 = self._lattice.volume * abs(np.linalg.det(box_A) / np.linalg.det(repeats))
        least, most = _OCCUPATION
        return bool(least < site_A3 / measure_atomic_volume_A3(frame) < most)

    def _find_axes(self, frame: Frames) -> Array:
        """Return the matrix (3, 3) in 1/Å that takes the bonds of a frame to lattice vectors."""
        from scipy.spatial.transform import Rotation

        constant_A = measure_constant_A(frame, self._lattice)
        # up to the third shell of bcc, and the second of the others
        cutoff_A = 1.35 * constant_A * np.sqrt(self._lattice.squared_radii[0])
        *_, bonds_A = neighbours_within(frame.positions, frame.cells, frame.pbc, cutoff_A)
        rng = np.random.default_rng(0)
        bonds_A = bonds_A[rng.permutation(len(bonds_A))[:_MOST_BONDS]]
        guesses = Rotation.from_quat(rng.normal(size=(_N_ORIENTATIONS, 4))).as_matrix() / constant_A
        points = (bonds_A[:_N_BONDS_OF_SEARCH] @ guesses).reshape(-1, 3)
        misfits = ((points - self._round(points)) ** 2).reshape(len(guesses), -1).sum(axis=1)
        axes = guesses[misfits.argmin()]
        for _ in range(_N_FITS):
            # noise in the regressors would shrink the slopes, so the bonds are the response
            cell_A, *_ = np.linalg.lstsq(self._round(bonds_A @ axes), bonds_A, rcond=None)
            axes = np.linalg.pinv(cell_A)
        return np.asarray(axes)


def measure_constant_A(frame: Frames, lattice: CubicLattice) -> float:
    """Return the lattice parameter that the distance of nearest neighbours in one frame gives."""
    distance_A = np.median(measure_distances_A(frame, lattice.n_nearest))
    return float(distance_A / np.sqrt(lattice.squared_radii[0]))


def _find_phases(fractions: Array) -> Array:
    """Return the circular mean (k,) of coordinates (N, k) with the period 1."""
    angles = (2 * np.pi * (fractions - np.rint(fractions))).astype(np.float32)
    phases = np.arctan2(np.sin(angles).sum(axis=0), np.cos(angles).sum(axis=0))
    return np.asarray(phases / (2 * np.pi), dtype=float)


def _measure_strain(axes: Array) -> float:
    """Return the largest logarithmic strain, at equal volume, of a matrix (3, 3)."""
    logarithms = np.log(np.maximum(np.linalg.svd(axes, compute_uv=False), 1e-30))
    return float(np.abs(logarithms - logarithms.mean()).max())
