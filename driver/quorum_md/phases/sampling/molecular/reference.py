"""The reference of a molecular phase, whose free energy is known.

Springs hold the distances within each molecule. The molecules form an ideal gas, or an Einstein
crystal in which further springs hold their arms. docs/theory/free-energies.md has the formulas.
"""

from __future__ import annotations

from typing import Any

import numpy as np
from scipy.sparse import csr_matrix
from scipy.special import i0e, logsumexp

from ....base.arrays import Array, Integers
from ....neighbours import NeighborList
from ...blocks.reference import of_springs_eV
from ...blocks.store import Block
from ...system.molecules import Molecule

OF_REFERENCE = ("lengths_A", "bonds_eV_A2", "closest_A", "spring_eV_A2", "arms_eV_A2")
_WIDTHS = 6.5  # standard deviations of a distance, to either side of its mean
_SKIN_A = 1.0
# The repulsion is so many kT at the closest approach of two kinds of atoms, and ends farther out.
_REPULSION_KT, _REPULSION_REACH = 4.0, 1.12
_FARTHEST_A = 5.0  # largest closest approach
_USUAL_STRUCTURE_FACTOR = 0.04  # N var(V)/V² of a liquid; a fixed volume does not tell it


def fitted_reference(
    molecule: Molecule, frames_A: Array, cell_A: Array, sites_A: Array | None, kT_eV: float
) -> dict[str, Any]:
    """The parameters that suit whole molecules (frames, M, n, 3), and a crystal's mean sites."""
    distances_A = molecule.distances(frames_A).reshape(-1, len(molecule.pairs[0]))
    if molecule.size == 3 and molecule.symmetry_number == 2:
        distances_A = np.vstack([distances_A, distances_A[:, [1, 0, 2]]])
    found = {"lengths_A": distances_A.mean(axis=0), "bonds_eV_A2": kT_eV / distances_A.var(axis=0)}
    if sites_A is None:
        return found | {"closest_A": _closest_A(molecule, frames_A, cell_A)}
    steps = molecule.centres(frames_A - sites_A) @ np.linalg.inv(cell_A)
    steps -= steps[:, :1]
    steps -= steps.round()
    of_centres_A2 = (steps @ cell_A).var(axis=1).sum(axis=1).mean()
    of_arms_A2 = (molecule.arms(frames_A - sites_A) ** 2).sum(axis=(2, 3)).mean()
    n_turns = molecule.size  # two atoms turn in two ways, and three in three
    springs = {"spring_eV_A2": 3 / of_centres_A2, "arms_eV_A2": n_turns / of_arms_A2}
    return found | {key: kT_eV * value for key, value in springs.items()}


def _closest_A(molecule: Molecule, frames_A: Array, cell_A: Array) -> Array:
    """(n, n) least distances between the atoms of different molecules."""
    n, finder = molecule.size, NeighborList(cutoff=_FARTHEST_A, full_list=True)
    closest_A = np.full((n, n), _FARTHEST_A)
    for frame_A in frames_A:
        i, j, distances_A = finder.compute(frame_A.reshape(-1, 3), cell_A, [True] * 3, "ijd")
        apart = i // n != j // n
        np.minimum.at(closest_A, (i[apart] % n, j[apart] % n), distances_A[apart])
    if molecule.symmetry_number == 2:
        order = [*range(n - 2), n - 1, n - 2]
        closest_A = np.minimum(closest_A, closest_A[order])
        closest_A = np.minimum(closest_A, closest_A[:, order])
    return closest_A


def _shapes_A(distances_A: Array) -> Array:
    """(…, n, 2) positions in their plane of atoms with these distances (…, pairs)."""
    first = distances_A[..., 0]
    points = [(0 * first, 0 * first), (first, 0 * first)]
    if distances_A.shape[-1] == 3:
        second, third = distances_A[..., 1], distances_A[..., 2]
        along = (first**2 + second**2 - third**2) / (2 * first)
        points.append((along, np.sqrt(np.maximum(second**2 - along**2, 0.0))))
    return np.moveaxis(np.array(points), (0, 1), (-2, -1))


def _nodes(low: Any, high: Any, n: int) -> tuple[Array, Array]:
    """Nodes (…, n) and weights of Gauss and Legendre between limits (…)."""
    nodes, weights = np.polynomial.legendre.leggauss(n)
    low, high = np.asarray(low)[..., None], np.asarray(high)[..., None]
    return low + (high - low) * (nodes + 1) / 2, np.maximum(high - low, 0.0) * weights / 2


def of_one_molecule_eV(molecule: Molecule, parameters: Block, kT_eV: float) -> float:
    """−kT ln of the integral over the shapes and orientations of a molecule, in Å.

    A free molecule counts each exchange of like atoms once, and so does one whose arms are held.
    """
    lengths_A, springs = parameters["lengths_A"], parameters["bonds_eV_A2"] / kT_eV
    lows_A = np.maximum(lengths_A - _WIDTHS / np.sqrt(springs), 0.0)
    highs_A = lengths_A + _WIDTHS / np.sqrt(springs)
    bonds_A, weights = _nodes(lows_A, highs_A, 24)
    if molecule.size == 2:
        distances_A, weights = bonds_A.T, 4 * np.pi * weights[0] * bonds_A[0] ** 2
    else:
        first, second = bonds_A[0][:, None], bonds_A[1]
        low_A = np.maximum(np.abs(first - second), lows_A[2])
        third, own = _nodes(low_A, np.minimum(first + second, highs_A[2]), 24)
        every = np.broadcast_arrays(first[..., None], second[:, None], third)
        distances_A = np.stack(every, axis=-1).reshape(-1, 3)
        weights = (np.outer(*weights[:2])[..., None] * own).ravel()
        weights *= 8 * np.pi**2 * distances_A.prod(axis=1)
    exponents = -0.5 * (distances_A - lengths_A) ** 2 @ springs
    if "arms_eV_A2" not in parameters:
        return float(-kT_eV * logsumexp(exponents, b=weights / molecule.symmetry_number))
    arms_A, held_A = (molecule.arms(_shapes_A(sizes_A)) for sizes_A in (distances_A, lengths_A))
    stiffness = parameters["arms_eV_A2"] / kT_eV
    exponents -= stiffness / 2 * ((arms_A**2).sum(axis=(1, 2)) + (held_A**2).sum())
    exponents += _over_rotations(stiffness * held_A.T @ arms_A)
    return float(-kT_eV * logsumexp(exponents, b=weights))


def _over_rotations(matrices: Array) -> Array:
    """ln ⟨exp tr(R M)⟩ over all rotations R in space, for matrices M (m, 2, 2) in one plane."""
    large, small = np.linalg.svd(matrices, compute_uv=False).T[..., None]
    angles, weights = _nodes(0.0, np.pi / 2, 32)
    reach = 30 / np.maximum(small, 15)  # the integrand falls as exp(−small y), from y = 0 to 2
    y = reach * np.sin(angles) ** 2
    terms = i0e((large - small) * y / 2) * i0e((large + small) * (2 - y) / 2) * np.exp(-small * y)
    means = (reach * terms / 2) @ (weights * np.sin(2 * angles))
    return np.asarray((large + small)[:, 0] + np.log(means))


def free_energy_eV(molecule: Molecule, start: Block, kT_eV: float) -> float:
    """Free energy per atom of the positions in the reference of an anchor."""
    n_molecules = len(start["types"]) // molecule.size
    if "spring_eV_A2" in start:
        of_centre_eV = of_springs_eV(start["spring_eV_A2"], kT_eV, n_molecules)
    else:
        volume_A3 = np.linalg.det(start["cell_A"]) / n_molecules
        measured = start["structure_factor"] / molecule.size
        structure_factor = measured if measured > 1e-9 else _USUAL_STRUCTURE_FACTOR
        of_size = -np.log(structure_factor) / (2 * n_molecules)
        of_centre_eV = kT_eV * (-np.log(volume_A3) - 1 + of_size)
    return (of_centre_eV + of_one_molecule_eV(molecule, start, kT_eV)) / molecule.size


class _Springs:
    """Springs between pairs of atoms, each with the lattice vector between them.

    Args:
        only_push: a spring that is longer than at rest has no force.
    """

    def __init__(
        self,
        pairs: tuple[Integers, Integers],
        shifts_A: Any,
        n_atoms: int,
        lengths_A: Array,
        springs_eV_A2: Array,
        only_push: bool = False,
    ) -> None:
        n = len(lengths_A)
        rows, signs = np.tile(np.arange(n), 2), np.repeat([-1.0, 1.0], n)
        self._gaps = csr_matrix((signs, (rows, np.concatenate(pairs))), shape=(n, n_atoms))
        self._sums, self._shifts_A = self._gaps.T.tocsr(), shifts_A
        self._lengths_A, self._springs_eV_A2 = lengths_A, springs_eV_A2
        self._least_A = 0.0 if only_push else -np.inf

    def evaluate(self, positions_A: Array) -> tuple[float, Array]:
        """Energy in eV, and forces (N, 3) in eV/Å."""
        gaps_A = self._gaps @ positions_A + self._shifts_A
        distances_A = np.sqrt(np.einsum("px,px->p", gaps_A, gaps_A))
        depths_A = np.maximum(self._lengths_A - distances_A, self._least_A)
        pushes = self._springs_eV_A2 * depths_A
        return float(pushes @ depths_A) / 2, self._sums @ ((pushes / distances_A)[:, None] * gaps_A)


class Repulsion:
    """Keeps the atoms of different molecules about as far apart as they are in a melt.

    The box is fixed, and the atoms move on without being wrapped into it.
    """

    def __init__(self, start: Block, kT_eV: float) -> None:
        self._cell_A, closest_A = start["cell_A"], start["closest_A"]
        self._ends_A = _REPULSION_REACH * closest_A
        self._springs_eV_A2 = 2 * _REPULSION_KT * kT_eV / (self._ends_A - closest_A) ** 2
        self.stiffness_eV_A2 = float(self._springs_eV_A2.max())
        self._finder = NeighborList(cutoff=self._ends_A.max() + _SKIN_A, full_list=False)
        self._listed_A: Any = np.inf

    def evaluate(self, positions_A: Array) -> tuple[float, Array]:
        """Energy in eV, and forces (N, 3) in eV/Å."""
        moved_A = positions_A - self._listed_A
        if np.einsum("ax,ax->a", moved_A, moved_A).max() > _SKIN_A**2 / 4:
            self._springs, self._listed_A = self._near(positions_A), positions_A.copy()
        return self._springs.evaluate(positions_A)

    def _near(self, positions_A: Array) -> _Springs:
        i, j, gaps_A = self._finder.compute(positions_A, self._cell_A, [True] * 3, "ijD")
        i, j, n = i.astype(int), j.astype(int), len(self._ends_A)
        is_near = np.linalg.norm(gaps_A, axis=1) < self._ends_A[i % n, j % n] + _SKIN_A
        i, j, gaps_A = (values[is_near & (i // n != j // n)] for values in (i, j, gaps_A))
        shifts_A, kinds = gaps_A - positions_A[j] + positions_A[i], (i % n, j % n)
        laws = self._ends_A[kinds], self._springs_eV_A2[kinds]
        return _Springs((i, j), shifts_A, len(positions_A), *laws, only_push=True)


class Reference:
    """The reference of an anchor, for whole molecules at the periodic images of their sites."""

    def __init__(self, molecule: Molecule, start: Block) -> None:
        self._molecule, self._start = molecule, start
        firsts = np.arange(0, len(start["types"]), molecule.size)[:, None]
        i, j = ((firsts + atoms).ravel() for atoms in molecule.pairs)
        lengths_A, springs = (
            np.tile(start[key], len(firsts)) for key in ("lengths_A", "bonds_eV_A2")
        )
        self._bonds = _Springs((i, j), 0.0, len(start["types"]), lengths_A, springs)
        if "spring_eV_A2" in start:
            sites_A = molecule.whole(start["scaled"]) @ start["cell_A"]
            self._centres_A = molecule.centres(sites_A)
            # every molecule is held in the one shape that the integral is for
            shape_A = molecule.arms(_shapes_A(start["lengths_A"]))
            left, _, right = np.linalg.svd(shape_A.T @ molecule.arms(sites_A), full_matrices=False)
            self._arms_A = shape_A @ left @ right

    def evaluate(self, positions_A: Array) -> tuple[float, Array]:
        """Energy in eV, and forces (N, 3) in eV/Å. The sites move with the mean of all centres."""
        energy_eV, forces = self._bonds.evaluate(positions_A)
        if "spring_eV_A2" not in self._start:
            return energy_eV, forces
        molecule, molecules_A = self._molecule, positions_A.reshape(self._arms_A.shape)
        steps_A = molecule.centres(molecules_A) - self._centres_A
        arms_A = molecule.arms(molecules_A)
        steps_A -= steps_A.mean(axis=0)
        held_A = self._arms_A.reshape(-1, 3)[molecule.order_like(arms_A, self._arms_A)]
        swings_A = arms_A - held_A.reshape(arms_A.shape)
        pulls, turns = self._start["spring_eV_A2"] * steps_A, self._start["arms_eV_A2"] * swings_A
        own = molecule.weights[:, None] * (turns.sum(axis=1) - pulls)[:, None] - turns
        energy_eV += float(np.vdot(pulls, steps_A) + np.vdot(turns, swings_A)) / 2
        return energy_eV, forces + own.reshape(-1, 3)
