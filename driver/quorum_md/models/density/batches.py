"""Data for the fit of the built-in potential, as tensors.

Neighbours are found once. Basis functions are computed anew in every step, which takes a tenth of
the memory that keeping them would.
"""

from __future__ import annotations

import ctypes
from collections.abc import Sequence
from dataclasses import dataclass
from functools import cache
from typing import Any

import numpy as np
import torch
from ase import Atoms
from ase.data import covalent_radii

from ...base.arrays import Array, Integers
from ...base.remedies import Remedy
from ...errors import QuorumError, warn
from ...neighbours import NeighborList, find_pairs, periodic_box
from ...structures.consistency import check_label_units
from ...structures.labels import fitted_weights
from ..compiled import call, kernel_code
from ..potential import check_cell
from . import REPULSION_OUTER, DensityNet, environments, repulsion, repulsion_tables

VOIGT = (0, 1, 2, 1, 0, 0), (0, 1, 2, 2, 2, 1)  # indices of xx yy zz yz xz xy, ASE's order
# The repulsion is a steep wall, which the network would have to undo where it meets the data. So it
# ends at this part of their least distance, but at no less than so many covalent radii.
_CLEARANCE, _LEAST_REACH = 0.92, 0.5


@dataclass
class TrainingStructure:
    """One structure of n atoms and E directed edges, sorted by centre."""

    species: Integers  # (n,) index into the list of elements
    energy_eV: float  # minus references and repulsion; NaN if not given
    forces_eV_A: Array  # (n, 3) minus repulsion; NaN where not given
    virial_eV: Array  # (6,) minus repulsion; NaN where not given or not periodic
    first: Integers  # (E,) atoms of an edge
    second: Integers
    vectors_A: Array  # (E, 3) from the first to the second atom
    label_weights: tuple[float, float, float] = (1.0, 1.0, 1.0)  # of energy, forces and virial


def check_frames(frames: Sequence[Atoms], n_members: int) -> None:
    """Raise QuorumError unless there are two frames for each member, with finite positions, cells,
    energies, and forces and stress where they are given, in units that can agree."""
    for index, atoms in enumerate(frames):
        results = atoms.calc.results if atoms.calc is not None else {}
        where = f"fit: structure {index} ({atoms.get_chemical_formula()})"
        if "energy" not in results and fitted_weights(atoms)[0] > 0:
            raise QuorumError(f"{where} has no energy; expected one in eV")
        given = {name: results[name] for name in ("energy", "forces", "stress") if name in results}
        for name, value in {"position": atoms.positions, **given}.items():
            if not np.isfinite(value).all():
                verb = "are" if name == "forces" else "is"
                raise QuorumError(f"{where}: its {name} {verb} not finite; remove the structure")
        check_cell(atoms, where)
    if len(frames) < 2 * n_members:
        raise QuorumError(
            f"fit: got {len(frames)} structures, expected at least {2 * n_members}; add some, or "
            f"{Remedy.FEWER_MEMBERS}"
        )
    check_label_units(frames, "fit")


def split(
    groups: Sequence[str], fraction: float, rng: np.random.Generator
) -> tuple[list[int], list[int]]:
    """Split structures into indices to train on and indices to hold out.

    ``fraction`` of each group is held out: at least two of a group of eight or more, and none of a
    group of fewer than four. None are held out if ``fraction`` is 0.
    """
    members: dict[str, list[int]] = {}
    for index, group in enumerate(groups):
        members.setdefault(group, []).append(index)
    kept: set[int] = set()
    for group in sorted(members):
        order = rng.permutation(members[group])
        n = round(fraction * len(order))
        if fraction > 0 and len(order) >= 4:
            n = max(n, 2 if len(order) >= 8 else 1)
        kept.update(int(i) for i in order[:n])
    return [i for i in range(len(groups)) if i not in kept], sorted(kept)


def atomic_references(frames: Sequence[Atoms], atomic_types: Sequence[int]) -> Array:
    """(S,) energy in eV of each element, by least squares over energies per atom. If there are
    several solutions, the smallest is returned."""
    counts = np.array([[np.sum(a.numbers == z) for z in atomic_types] for a in frames], dtype=float)
    energies = np.array([float(a.calc.results["energy"]) for a in frames])
    n = counts.sum(axis=1)
    return np.linalg.lstsq(counts / n[:, None], energies / n, rcond=1e-8)[0]


def measure_closest_distances(frames: Sequence[Atoms], atomic_types: Sequence[int]) -> Array:
    """(n, S) least distance of each element from any atom in each frame, in sums of their covalent
    radii; at most 1."""
    result = np.ones((len(frames), len(atomic_types)))
    reach_A = 2 * covalent_radii[list(atomic_types)].max()
    for row, atoms in zip(result, frames, strict=True):
        i, j, d = find_pairs(atoms, reach_A)
        radii_A = covalent_radii[atoms.numbers]
        species = np.searchsorted(atomic_types, atoms.numbers)
        np.minimum.at(row, species[i], d / (radii_A[i] + radii_A[j]))
    return result


def repulsion_reach(closest: Array) -> list[float]:
    """End of the repulsion of each element in covalent radii, by its closest distances."""
    reach = np.clip(_CLEARANCE * closest.min(axis=0), _LEAST_REACH, REPULSION_OUTER)
    return reach.round(3).tolist()


def given_forces(atoms: Atoms) -> Array:
    """(n, 3) forces of a frame in eV/Å; NaN if it has none. An atom that is alone in its cell has
    the force 0, by symmetry."""
    unknown = np.full((len(atoms), 3), 0.0 if len(atoms) == 1 else np.nan)
    return np.array(atoms.calc.results.get("forces", unknown), dtype=float)


def structure(
    atoms: Atoms,
    atomic_types: Sequence[int],
    reference_eV: Array,
    cutoff_A: float,
    reach: Sequence[float] | None = None,
) -> TrainingStructure:
    """Convert a frame to arrays, with the energies of the elements and the repulsion subtracted.
    ``reach`` is that of `repulsion_tables`."""
    # one thread: tiny structures, and the order of edges must not depend on the machine
    neighbours = NeighborList(cutoff=cutoff_A, full_list=True, n_threads=1)
    box = periodic_box(atoms)
    i, j, shifts, vectors = neighbours.compute(atoms.positions, box, atoms.pbc, "ijSD")
    i, j, s = i.astype(np.int64), j.astype(np.int64), shifts.astype(np.int64)
    order = np.lexsort((s[:, 2], s[:, 1], s[:, 0], j, i))
    i, j, vectors = i[order], j[order], vectors[order]
    species = np.searchsorted(np.asarray(atomic_types), atoms.numbers)
    results = atoms.calc.results

    # repulsion of all edges, half a pair each
    r = torch.as_tensor(vectors).requires_grad_(True)
    pairs = repulsion_tables(atomic_types, cutoff_A, reach)[:, species[i], species[j]]
    core = 0.5 * repulsion(r.norm(dim=1), pairs).sum()
    edge_gradient = torch.autograd.grad(core, r)[0].numpy()
    forces = given_forces(atoms)
    np.subtract.at(forces, i, 2 * edge_gradient)
    virial = np.full(6, np.nan)
    if "stress" in results and all(atoms.pbc):
        stress = np.asarray(results["stress"], dtype=float)
        stress = stress[VOIGT] if stress.shape == (3, 3) else stress
        virial = -stress * atoms.cell.volume + (vectors.T @ edge_gradient)[VOIGT]
    energy = float(results.get("energy", np.nan))
    energy = energy - float(reference_eV[species].sum()) - float(core.detach())
    return TrainingStructure(species, energy, forces, virial, i, j, vectors, fitted_weights(atoms))


class TrainingBatch:
    """Constant tensors of B structures with N atoms, each with at most M neighbours.

    Attributes:
        centers (N,), owner (N,): element and structure of each atom
        n_atoms (B,), energy (B,), forces (3, N), virial (B, 6): in eV and Å
        has_energy (B,), has_forces (N,), has_virial (B,): 1 where they are given, else 0
        weight (B,): weight of the structure in the loss
        label_weights (3, B): further factors for its energy, forces and virial
        indices: places of the structures in the list that the batch was made from
    """

    def __init__(
        self,
        structures: Sequence[TrainingStructure],
        indices: Sequence[int],
        weights: Array,
        cutoff_A: float,
        dtype: torch.dtype = torch.float32,
    ):
        chosen = [structures[k] for k in indices]
        self.indices = list(indices)
        self.cutoff_A = cutoff_A
        counts = [len(s.species) for s in chosen]
        starts = np.cumsum([0, *counts]).tolist()
        species = np.concatenate([s.species for s in chosen])
        first = np.concatenate([s.first + n for s, n in zip(chosen, starts, strict=False)])
        second = np.concatenate([s.second + n for s, n in zip(chosen, starts, strict=False)])

        def column(values: Sequence[Any] | Array) -> torch.Tensor:
            return torch.as_tensor(np.asarray(values), dtype=dtype)

        # (E, 3) from a centre to its neighbours, edges sorted by centre
        self.vectors = column(np.concatenate([s.vectors_A for s in chosen]))
        self.first, self.second = torch.as_tensor(first), torch.as_tensor(second)
        self.neighbor = torch.as_tensor(species[second])  # elements of the neighbours
        self.starts = torch.as_tensor(np.searchsorted(first, np.arange(len(species) + 1)))
        self.centers = torch.as_tensor(species)
        self.owner = torch.as_tensor(np.repeat(np.arange(len(chosen)), counts))
        self.n_atoms = column(counts)
        energies = np.array([s.energy_eV for s in chosen])
        self.has_energy = column(np.isfinite(energies))
        self.energy = column(np.nan_to_num(energies))
        forces = np.concatenate([s.forces_eV_A for s in chosen])
        self.has_forces = column(np.isfinite(forces).all(axis=1))
        self.forces = column(np.nan_to_num(forces).T).contiguous()
        virial = np.array([s.virial_eV for s in chosen])
        self.has_virial = column(np.isfinite(virial).all(axis=1))
        self.virial = column(np.nan_to_num(virial))
        self.weight = column(weights[list(indices)])
        self.label_weights = column([s.label_weights for s in chosen]).T.contiguous()

    def structure(self, place: int) -> TrainingStructure:
        """One of its structures; labels that it lacks are 0."""
        first, end = np.searchsorted(self.owner.numpy(), [place, place + 1])
        edges = slice(self.starts[first], self.starts[end])
        i, j, vectors_A = (x[edges].numpy() for x in (self.first, self.second, self.vectors))
        forces_eV_A = self.forces.T[first:end].numpy()
        labels = float(self.energy[place]), forces_eV_A, self.virial[place].numpy()
        species = self.centers[first:end].numpy()
        return TrainingStructure(species, *labels, i - first, j - first, vectors_A)

    def density(self, net: DensityNet) -> torch.Tensor:
        """Neighbour density (16, N, A·n) of the atoms, with the embedding of a network."""
        if torch.is_grad_enabled() or not has_kernel():
            return self._density(net, self.vectors)
        shape = 16, len(self.centers), net.embedding.shape[1] * net.n_radial
        density = net.embedding.new_empty(shape)
        self.call(net.embedding, net.n_radial, density=density)
        return density

    def edges(self, net: DensityNet, slope: torch.Tensor) -> torch.Tensor:
        """∂E/∂r (E, 3) of the vectors in eV/Å, from ``slope``, ∂E/∂density (16, N, A·n) in eV."""
        vectors = self.vectors.detach().requires_grad_()
        density = self._density(net, vectors)
        return torch.autograd.grad(density, vectors, slope, create_graph=True)[0]

    def _density(self, net: DensityNet, vectors: torch.Tensor) -> torch.Tensor:
        index, padded = environments(vectors, self.first, len(self.centers), self.cutoff_A)
        neighbor = torch.cat([self.neighbor, self.neighbor.new_zeros(1)])[index]
        d = padded.norm(dim=2)
        return net.density(padded / d.unsqueeze(2), d, neighbor, self.cutoff_A)

    def call(self, embedding: torch.Tensor, n_radial: int, **arrays: torch.Tensor) -> None:
        """Call the compiled code for these edges; ``arrays`` have the names of `_Still`."""
        arrays["embedding"] = embedding.detach().contiguous()
        known = {"starts": self.starts, "neighbor": self.neighbor, "vectors": self.vectors}
        pointers = {name: x.data_ptr() for name, x in (known | arrays).items()}
        sizes = *embedding.shape, n_radial, self.cutoff_A, len(self.centers)
        call("train", ctypes.byref(_Still(self.vectors.dtype == torch.float32, *sizes, **pointers)))

    def forces_of(self, edges: torch.Tensor) -> torch.Tensor:
        """(3, N) forces in eV/Å from ∂E/∂r (E, 3) of the vectors."""
        forces = edges.new_zeros((len(self.centers), 3)).index_add(0, self.first, edges)
        return forces.index_add(0, self.second, -edges).T

    def virial_of(self, edges: torch.Tensor) -> torch.Tensor:
        """(B, 6) virials −Σ r ⊗ ∂E/∂r in eV."""
        of_edges = -self.vectors[:, VOIGT[0]] * edges[:, VOIGT[1]]
        zeros = edges.new_zeros((len(self.n_atoms), 6))
        return zeros.index_add(0, self.owner[self.first], of_edges)

    def sum(self, atomic: torch.Tensor) -> torch.Tensor:
        """Sum over the atoms of each structure, (N, …) → (B, …)."""
        zeros = atomic.new_zeros((len(self.n_atoms), *atomic.shape[1:]))
        return zeros.index_add(0, self.owner, atomic)


# --- The density by compiled code -----------------------------------------------------------------


class _Still(ctypes.Structure):
    """Arguments of the compiled training code: the struct QuorumStill of density.cpp."""

    _fields_ = (
        *((name, ctypes.c_int) for name in ("single", "n_species", "n_alchemical", "n_radial")),
        ("cutoff_A", ctypes.c_double),
        ("n_atoms", ctypes.c_int64),
        *((name, ctypes.c_void_p) for name in ("starts", "neighbor", "vectors", "embedding")),
        *((name, ctypes.c_void_p) for name in ("directions", "cotangent")),
        *((name, ctypes.c_void_p) for name in ("density", "to_embedding", "gradient")),
    )


@cache
def has_kernel() -> bool:
    """True if there is compiled code for the density; a warning says if there is not."""
    try:
        kernel_code()
    except (QuorumError, OSError) as error:
        warn(f"{error}; the fit takes several times as long without")
        return False
    return True
