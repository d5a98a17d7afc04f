"""The same couplings in another cell: the primitive one, or that of an antiferromagnet."""

from __future__ import annotations

import numpy as np

from ..arrays import Array, Integers
from .couplings import Couplings, _summed, _vectors_A
from .spins import directions

_SAME_SITE_A = 0.01
_SAME = 1e-3  # of the largest coupling, anisotropy or moment: files have few digits
_FULL = 0.9  # part of the pairs in a box of cells that a full list has; others are rounded to 0


def primitive(couplings: Couplings) -> Couplings:
    """The smallest cell that repeats atoms, moments, and the couplings of all members."""
    from ase import Atoms
    from ase.geometry import minkowski_reduce

    atoms = couplings.atoms
    steps, images = _translations(couplings)
    if len(steps) == 1:
        return couplings
    # Hermite's normal form, in which a cell vector without couplings stays without them
    along = directions(couplings)
    order = [*along, *(k for k in range(3) if k not in along)]
    steps, vectors = np.concatenate([steps, np.eye(3)]), np.eye(3)
    for place, k in enumerate(order):
        fitting = steps[(steps[:, k] > 0) & ~steps[:, order[place + 1 :]].any(axis=1)]
        vectors[k] = fitting[fitting[:, k].argmin()]
    cell_A = np.array(minkowski_reduce(vectors @ atoms.cell.array, np.isin(range(3), along))[0])
    kept, site = np.unique(images.min(axis=0), return_inverse=True)
    small = Atoms(atoms.numbers[kept], atoms.positions[kept], cell=cell_A, pbc=True)
    ends = site[couplings.pairs[:, :2]]
    within_A = small.positions[ends[:, 1]] - small.positions[ends[:, 0]]
    cells = np.rint((_vectors_A(couplings) - within_A) @ np.linalg.inv(cell_A)).astype(np.int64)
    pairs, tensors = _summed(np.column_stack([ends, cells]), couplings.tensors_eV / len(images))
    of_atoms = couplings.anisotropy_eV, couplings.moments_muB
    return Couplings(small, pairs, tensors, *(x[:, images[:, kept]].mean(axis=1) for x in of_atoms))


def _translations(couplings: Couplings) -> tuple[Array, Integers]:
    """Translations (t, 3) in cell vectors that change nothing, and where they put atoms (t, N)."""
    atoms, n = couplings.atoms, len(couplings.atoms)
    places = atoms.get_scaled_positions(wrap=False)
    images = {0: np.arange(n)}  # by the image of atom 0
    for other in np.flatnonzero(atoms.numbers == atoms.numbers[0]):
        if other in images or (image := _image(couplings, places[other] - places[0])) is None:
            continue
        new = list(images.values())
        while (new := [image[x] for x in new])[0][0] not in images:  # add all its multiples
            images |= {x[0]: x for x in new}
    count = len(images)  # so many steps of any translation make whole cells
    steps = np.rint(count * (places[list(images)] - places[0])) % count / count
    return steps, np.array(list(images.values()))


def _image(couplings: Couplings, step: Array) -> Integers | None:
    """(N,) where a translation (3,) puts each atom; None if it changes anything."""
    atoms, pairs, tensors = couplings.atoms, couplings.pairs, couplings.tensors_eV
    places = atoms.get_scaled_positions(wrap=False)
    image, crossed = np.zeros(len(atoms), dtype=np.int64), np.zeros((len(atoms), 3), dtype=np.int64)
    for k, place in enumerate(places):
        gaps = place + step - places
        distances_A = np.linalg.norm((gaps - gaps.round()) @ atoms.cell.array, axis=1)
        image[k] = distances_A.argmin()
        crossed[k] = gaps[image[k]].round()
        if distances_A.min() > _SAME_SITE_A or atoms.numbers[image[k]] != atoms.numbers[k]:
            return None
    i, j = pairs.T[:2]
    moved = np.column_stack([image[i], image[j], pairs[:, 2:] + crossed[j] - crossed[i]])
    changes = [(x - x[:, image], x) for x in (couplings.anisotropy_eV, couplings.moments_muB)]
    both, differences = _summed(np.vstack([pairs, moved]), np.hstack([tensors, -tensors]))
    if (reach := _reach_of_box(couplings)) is not None:  # beyond it, J is unknown and not 0
        first, second = np.argsort(image)[both.T[:2]]
        before = both[:, 2:] - crossed[second] + crossed[first]
        differences[:, (np.maximum(abs(before), abs(both[:, 2:])) > reach).any(axis=1)] = 0
    changes.append((differences, tensors))
    return image if all(abs(d).max() <= _SAME * abs(x).max() for d, x in changes) else None


def _reach_of_box(couplings: Couplings) -> Integers | None:
    """(3,) the farthest cell, if the pairs fill a box of cells as those of TB2J's k-mesh do."""
    reach: Integers = np.abs(couplings.pairs[:, 2:]).max(axis=0)
    is_full = len(couplings.pairs) >= _FULL * len(couplings.atoms) ** 2 * np.prod(2 * reach + 1)
    return reach if is_full and reach.min() >= 2 else None


def doubled(couplings: Couplings, flips: Integers) -> Couplings:
    """The cell of an order that changes its sign along the cell vectors where `flips` (3,) is 1.

    The N atoms are followed by their N images, whose spins are reversed.
    """
    from ase import Atoms

    atoms, n, axis = couplings.atoms, len(couplings.atoms), int(flips.argmax())
    step = np.eye(3, dtype=np.int64)[axis]
    vectors = np.eye(3, dtype=np.int64) + np.outer(flips, step)
    positions_A = np.vstack([atoms.positions, atoms.positions + atoms.cell[axis]])
    large = Atoms(np.tile(atoms.numbers, 2), positions_A, cell=vectors @ atoms.cell.array, pbc=True)
    pairs = []
    for half in (0, 1):
        cells = couplings.pairs[:, 2:] + half * step
        other = cells @ flips % 2
        cells = np.rint((cells - np.outer(other, step)) @ np.linalg.inv(vectors)).astype(np.int64)
        i, j = couplings.pairs.T[:2]
        pairs.append(np.column_stack([i + n * half, j + n * other, cells]))
    arrays = couplings.tensors_eV, couplings.anisotropy_eV, couplings.moments_muB
    return Couplings(large, np.vstack(pairs), *(np.hstack([x, x]) for x in arrays))
