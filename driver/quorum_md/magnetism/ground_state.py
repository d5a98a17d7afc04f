"""The order of the spins at 0 K: collinear by the exchange, and canted by anisotropic couplings.

The search need not be exhaustive. If isotropic couplings give a collinear order no negative magnon
energy, no other order of any kind has a lower energy (Luttinger and Tisza's bound, with a
multiplier for each atom).
"""

from __future__ import annotations

from itertools import product

import numpy as np

from ..base.arrays import Array, Integers
from .couplings import Couplings, compute_pair_vectors_A, dm_vectors, exchange_eV, summed
from .spin_waves import ROUNDING, across
from .spins import directions

_COMPONENTS, _SWEEPS = 4, 60  # of the search: spins with more components are not trapped
_STEPS, _LARGEST_TURN, _AT_REST = 300, 0.2, 1e-12  # of the relaxation


def collinear_order(mean: Couplings) -> tuple[Integers, Array]:
    """The collinear order of lowest energy that repeats after one cell or two.

    Returns:
        (3,) 1 for each cell vector along which the spins alternate, and (N,) ±1 for the atoms of
        the cell. Among orders of one energy, that of the signs of the moments is taken.
    """
    n, along, exchange = len(mean.atoms), directions(mean), exchange_eV(mean)[0]
    least_gain_eV = ROUNDING * np.abs(exchange).sum()
    best, best_eV = (np.zeros(3, dtype=np.int64), np.ones(n)), -np.inf
    for flips in map(np.array, product(*[(0, 1) if k in along else (0,) for k in range(3)])):
        matrix = np.zeros((n, n))
        np.add.at(matrix, (*mean.pairs.T[:2],), exchange * (-1.0) ** (mean.pairs[:, 2:] @ flips))
        for signs in (np.sign(mean.moments_muB[0]), _best_signs(matrix)):
            if (gain_eV := float(signs @ matrix @ signs)) > best_eV + least_gain_eV:
                best, best_eV = (flips, signs), gain_eV
    flips, signs = best
    net = signs @ np.abs(mean.moments_muB[0])
    return flips, signs * (np.sign(net) if abs(net) > 1e-6 else signs[0])


def _best_signs(matrix: Array) -> Array:
    """(N,) σ = ±1 with a large σ·matrix σ: free vectors are relaxed, and then projected."""
    between = matrix - np.diag(np.diag(matrix))
    vectors = np.random.default_rng(0).standard_normal((len(matrix), _COMPONENTS))
    for _, i in product(range(_SWEEPS), range(len(matrix))):
        field = between[i] @ vectors
        vectors[i] = field / size if (size := np.sqrt(field @ field)) else vectors[i]
    signs = np.where(np.linalg.svd(vectors, full_matrices=False)[0][:, 0] < 0, -1.0, 1.0)
    while (gains := -signs * (between @ signs)).max() > 1e-12:
        signs[gains.argmax()] *= -1
    return signs


def _cell_tensors(one: Couplings) -> Array:
    """(N, 3, N, 3) M of one member, where spins that repeat with the cell have E = −S·M S."""
    n = len(one.atoms)
    tensors = np.zeros((n, n, 3, 3))
    np.add.at(tensors, (*one.pairs.T[:2],), one.tensors_eV[0])
    tensors[range(n), range(n)] += one.anisotropy_eV[0]
    return tensors.transpose(0, 2, 1, 3)


def along_easy_axis(one: Couplings, signs: Array) -> Array:
    """(N, 3) collinear spins along their best axis; that is z if the energy leaves it open."""
    tensors = _cell_tensors(one)
    preference = np.einsum("i,iajb,j->ab", signs, tensors, signs)
    tie_break = 1e-10 * np.abs(tensors).sum() * np.diag([0.5, 0, 1])
    axis = np.linalg.eigh(preference + tie_break)[1][:, 2]
    return np.outer(signs, axis * np.sign(axis[np.abs(axis).argmax()]))


def relaxed(one: Couplings, spins: Array) -> tuple[Array, bool]:
    """Spins (N, 3) in the nearest minimum of the energy, and whether it was reached.

    Newton's method, downhill also where the curvature is negative. Isotropic couplings exert no
    torque on collinear spins, which therefore stay.
    """
    if one.isotropic and not one.anisotropy_eV.any():
        return spins, True
    n, tensors = len(spins), _cell_tensors(one)
    tensors = tensors / (np.abs(one.tensors_eV).sum() + np.abs(one.anisotropy_eV).sum()) * n
    for _ in range(_STEPS):
        fields, frames = 2 * np.einsum("iajb,jb->ia", tensors, spins), across(spins)
        hessian = -2 * np.einsum("isa,iajb,jtb->isjt", frames, tensors, frames, optimize=True)
        hessian = hessian.reshape(2 * n, -1) + np.diag(np.repeat((fields * spins).sum(axis=1), 2))
        curvatures, modes = np.linalg.eigh(hessian)
        torques = np.einsum("isa,ia->is", frames, fields).ravel() @ modes
        if (torque := np.abs(torques).max()) > _AT_REST:
            turns = modes @ (torques / (np.abs(curvatures) + torque))
        elif curvatures[0] < -ROUNDING / 10:  # a saddle
            turns = modes[:, 0] * np.sqrt(n)
        else:
            return spins, True
        turns *= min(1.0, _LARGEST_TURN / np.abs(turns).max())
        spins = spins + np.einsum("is,isa->ia", turns.reshape(n, 2), frames)
        spins /= np.linalg.norm(spins, axis=1, keepdims=True)
    return spins, torque < ROUNDING


def spiral_gain_eV(one: Couplings, signs: Array, spins: Array) -> float:
    """Energy per spin that a flat spiral gains over `spins`; 0 if none is found that gains.

    Dzyaloshinskii-Moriya vectors across the spins leave the magnons stable, also where they favour
    a spiral. The spirals that are tried follow the singular vectors of Σ D ⊗ r.
    """
    vectors_A, (i, j) = compute_pair_vectors_A(one), one.pairs.T[:2]
    tensors = one.tensors_eV[0] * (signs[i] * signs[j])[:, None, None]
    twists = dm_vectors(tensors)
    axes, _, waves = np.linalg.svd(twists.T @ vectors_A)
    now_eV = best_eV = float(np.einsum("ia,iajb,jb->", spins, _cell_tensors(one), spins))
    for axis, wave in zip(axes.T, waves, strict=True):
        plane = (np.eye(3) - np.outer(axis, axis)) / 2
        phases = np.outer(np.geomspace(1e-4, 1.0, 100), vectors_A @ wave)
        gains_eV = np.cos(phases) @ np.einsum("pab,ab->p", tensors, plane)
        gains_eV += np.sin(phases) @ (twists @ axis) + np.sum(one.anisotropy_eV[0] * plane)
        best_eV = max(best_eV, float(gains_eV.max()))
    return (best_eV - now_eV) / len(spins)


# --------------------------------------------------------------------------------------------------
# The same couplings in another cell: the primitive one, or that of an antiferromagnet.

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
    cells = np.rint((compute_pair_vectors_A(couplings) - within_A) @ np.linalg.inv(cell_A)).astype(
        np.int64
    )
    pairs, tensors = summed(np.column_stack([ends, cells]), couplings.tensors_eV / len(images))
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
    both, differences = summed(np.vstack([pairs, moved]), np.hstack([tensors, -tensors]))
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
