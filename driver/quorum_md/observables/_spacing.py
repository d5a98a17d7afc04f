"""The distance between atoms in a box that may have vacuum."""

import numpy as np

from ..arrays import Array
from ..structures.frames import Frames
from .frames import neighbours_within

_VACUUM_A = 6.0  # layered crystals have thinner gaps
_N_NEAR = 26  # neighbours that tell the density around an atom


def has_vacuum(frames: Frames) -> bool:
    """Return whether the last frame is open or has a nearly empty layer, as beside a slab."""
    if not frames.pbc.all():
        return True
    inverse = np.linalg.inv(frames.cells[-1])
    fractions = np.sort(frames.positions[-1] @ inverse % 1, axis=0)
    n_vapour = frames.n_atoms // 100  # atoms that the layer may hold
    widths = ((np.roll(fractions, -1 - n_vapour, axis=0) - fractions) % 1).max(axis=0)
    is_thick = widths / np.linalg.norm(inverse, axis=0) > _VACUUM_A
    # a gas has such gaps by chance, but few atoms are missing from them
    return bool((is_thick & (widths * frames.n_atoms > 30 + 10 * n_vapour)).any())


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
