"""A vector or a tensor of rank 2 that is linear in products of the neighbour density.

The density of an atom i is that of the potential, on radial functions that are finest at the length
of a bond, and mixed to its principal components q:

    c_i[lm, q] = Σ_j Σ_n V[Z_i, l, Z_j n, q] R_n(d_ij) Y_lm(u_ij)

A vector has the order λ = 1. A tensor has parts of the orders 0, 2 and, unless it is symmetric, 1.
The features of an order are c_i[λμ, q], and the products of c_i[l] and c_i[l′] that Clebsch–Gordan
coefficients couple to λ with the right parity. All components μ share their weights, which makes
the result turn exactly with the structure: A. Grisafi, D. M. Wilkins, G. Csányi and M. Ceriotti,
Phys. Rev. Lett. 120, 036002 (2018), doi:10.1103/PhysRevLett.120.036002.

A dipole also has the term Σ q r of formal charges, with the positions as they are given.
"""

import math
from collections.abc import Sequence
from functools import cache
from typing import Dict, List, Optional, Tuple

import numpy as np
import torch
from metatensor.torch import Labels, TensorBlock, TensorMap
from metatomic.torch import ModelOutput, NeighborListOptions, System
from scipy.spatial.transform import Rotation

from ...base.arrays import Array
from . import L_MAX, environments, spherical_harmonics

N_RADIAL = 7


def _harmonics(u: Array, order: int) -> Array:
    """(M, 2l + 1) harmonics of unit vectors (M, 3)."""
    return spherical_harmonics(torch.as_tensor(u)[None])[0, order**2 : (order + 1) ** 2].T.numpy()


def _directions() -> Array:
    """Unit vectors in general position, enough to tell all harmonics apart."""
    return np.asarray(Rotation.random(24, 0).apply([0.0, 0.0, 1.0]))


@cache
def _coupling(orders: tuple[int, int, int]) -> Array:
    """Clebsch–Gordan coefficients of real harmonics: the array that rotations leave as it is."""
    u, conditions = _directions(), []
    for rotation in Rotation.random(2, 1):
        a, b, c = (
            np.linalg.lstsq(_harmonics(u, n), _harmonics(rotation.apply(u), n), rcond=None)[0]
            for n in orders
        )
        product = np.kron(np.kron(a, b), c)
        conditions.append(product - np.eye(len(product)))
    stacked = np.vstack(conditions)
    invariant = np.linalg.eigh(stacked.T @ stacked)[1][:, 0]
    return np.asarray(invariant.reshape([2 * n + 1 for n in orders]) * np.sqrt(2 * orders[2] + 1))


def cartesian_basis(rank: int, order: int) -> Array:
    """Orthonormal vectors (2λ + 1, 3), or flat tensors (2λ + 1, 9), that turn as the harmonics."""
    u = _directions()
    products = u if rank == 1 or order == 1 else np.einsum("na,nb->nab", u, u).reshape(-1, 9)
    basis = np.linalg.lstsq(products, _harmonics(u, order), rcond=None)[0].T
    if rank == 2 and order == 1:  # the antisymmetric tensor of an axial vector
        basis = np.cross(basis[:, None], np.eye(3)).reshape(3, 9)
    return np.asarray(basis / np.linalg.norm(basis, axis=1, keepdims=True))


class Density(torch.nn.Module):
    """The densities c of atoms. `mixing` (S, 16, S·n, Q) and `shift` (S, Q), which centres the
    order 0, are by the element of the centre; until they are set, the density is not mixed."""

    def __init__(self, atomic_types: Sequence[int], cutoff_A: float, shortest_A: float):
        super().__init__()
        self.cutoff_A, self.shortest_A = float(cutoff_A), float(shortest_A)
        self.n_species = len(atomic_types)
        index = torch.zeros(max(atomic_types) + 1, dtype=torch.int64)
        index[torch.tensor(list(atomic_types))] = torch.arange(self.n_species)
        size = self.n_species * N_RADIAL
        same = torch.eye(size, dtype=torch.float64).expand(self.n_species, (L_MAX + 1) ** 2, -1, -1)
        self.register_buffer("species_of_type", index)
        self.register_buffer("waves", torch.arange(N_RADIAL, dtype=torch.float64).reshape(1, -1, 1))
        self.register_buffer("mixing", same)
        self.register_buffer("shift", torch.zeros(self.n_species, size, dtype=torch.float64))
        self.request = NeighborListOptions(cutoff=self.cutoff_A, full_list=True, strict=True)

    def requested_neighbor_lists(self) -> List[NeighborListOptions]:
        """The neighbour list that metatomic provides."""
        return [self.request]

    def radial(self, d: torch.Tensor) -> torch.Tensor:
        """Radial functions (N, n, M) of distances (N, M): cosines of d^0.3. Far neighbours and
        fast waves are made small, so that the fit uses them only if the data demand it."""
        x = d / self.cutoff_A
        start = (0.7 * self.shortest_A / self.cutoff_A) ** 0.3
        angle = math.pi * (x**0.3 - start) / (1.0 - start)
        envelope = torch.clamp(1.0 - x * x, min=0.0) ** 2 / d**1.5
        return torch.cos(self.waves * angle.unsqueeze(1)) * envelope.unsqueeze(1) / (1 + self.waves)

    def forward(self, system: System) -> Tuple[torch.Tensor, torch.Tensor]:
        """Densities (N, 16, Q) and elements (N,) of the atoms."""
        block = system.get_neighbor_list(self.request)
        pairs = block.samples.values[:, :2].to(torch.int64)
        species = self.species_of_type[system.types.to(torch.int64)]
        index, vectors = environments(
            block.values.reshape(-1, 3), pairs[:, 0], len(system), self.cutoff_A
        )
        d = torch.sqrt((vectors * vectors).sum(dim=2))
        neighbour = torch.cat([species[pairs[:, 1]], species.new_zeros([1])])[index]
        kind = torch.nn.functional.one_hot(neighbour, self.n_species).transpose(1, 2).to(d.dtype)
        radial = (kind.unsqueeze(2) * self.radial(d).unsqueeze(1)).flatten(1, 2)
        plain = torch.bmm(spherical_harmonics(vectors / d.unsqueeze(2)), radial.transpose(1, 2))
        mixed = plain.new_zeros([plain.shape[0], plain.shape[1], self.shift.shape[1]])
        for s in range(self.n_species):
            rows = torch.nonzero(species == s).flatten()
            mixed[rows] = torch.bmm(plain[rows].transpose(0, 1), self.mixing[s]).transpose(0, 1)
        mixed[:, 0] += self.shift[species]
        return mixed, species


class Part(torch.nn.Module):
    """The part of one order λ. `weight` (centres, P, 1 + K) has the mean, and the deviations of the
    members from it. The first `n_linear` features are the density, and for λ = 0 the last is 1."""

    def __init__(self, rank: int, order: int, n_channels: int):
        super().__init__()
        self.order, self.n_linear = order, n_channels if order % 2 == rank % 2 else 0
        self.pairs: List[Tuple[int, int]] = [
            (a, b)
            for a in range(L_MAX + 1)
            for b in range(a, L_MAX + 1)
            if b - a <= order <= a + b and (a + b) % 2 == rank % 2
        ]
        size = 2 * L_MAX + 1
        couplings = np.zeros((len(self.pairs), size, size, 2 * order + 1))
        kept = [np.ones(self.n_linear, dtype=bool)]
        for k, (a, b) in enumerate(self.pairs):
            couplings[k, : 2 * a + 1, : 2 * b + 1] = _coupling((a, b, order))
            every = np.ones((n_channels, n_channels), dtype=bool)
            # products within one l are symmetric in the channels, or antisymmetric for an odd λ
            kept.append((np.triu(every, order % 2) if a == b else every).ravel())
        self.register_buffer("couplings", torch.as_tensor(couplings))
        self.register_buffer("kept", torch.as_tensor(np.flatnonzero(np.concatenate(kept))))
        self.register_buffer("basis", torch.as_tensor(cartesian_basis(rank, order)))
        self.register_buffer("weight", torch.zeros(1, 1, 1, dtype=torch.float64))

    def features(self, c: torch.Tensor) -> torch.Tensor:
        """Features (B, 2λ + 1, P) of B groups of n atoms, from their densities (B, n, 16, Q)."""
        n_groups, n_channels, order = c.shape[0], c.shape[3], self.order
        parts = [c[:, :, order * order : (order + 1) * (order + 1), : self.n_linear].sum(dim=1)]
        for k, (a, b) in enumerate(self.pairs):
            left = c[:, :, a * a : (a + 1) * (a + 1)].flatten(2)
            right = c[:, :, b * b : (b + 1) * (b + 1)].flatten(2)
            products = torch.bmm(left.transpose(1, 2), right)
            products = products.reshape(n_groups, 2 * a + 1, n_channels, 2 * b + 1, n_channels)
            coupling = self.couplings[k, : 2 * a + 1, : 2 * b + 1]
            coupled = torch.tensordot(products, coupling, dims=([1, 3], [0, 1]))
            parts.append(coupled.permute(0, 3, 1, 2).flatten(2))
        x = torch.cat(parts, dim=2).index_select(2, self.kept)
        if order == 0:
            x = torch.cat([x, x.new_full([n_groups, 1, 1], float(c.shape[1]))], dim=2)
        return x

    def forward(self, c: torch.Tensor, centre: int) -> torch.Tensor:
        """Cartesian components (B, 3 or 9, 1 + K) for groups of atoms of one element."""
        return torch.matmul(self.basis.T, torch.matmul(self.features(c), self.weight[centre]))


class TensorModel(torch.nn.Module):
    """A metatomic module with the outputs ``mtt::NAME`` and ``mtt::aux::NAME_ensemble``.

    Args:
        centres: the elements, as numbers of the density, whose atoms contribute.
        charges_e: formal charge of each element; their dipole is added to that of a structure.
    """

    def __init__(
        self,
        density: Density,
        parts: Sequence[Part],
        centres: Sequence[int],
        charges_e: Sequence[float],
    ):
        super().__init__()
        self.density = density
        self.parts = torch.nn.ModuleList(parts)
        self.centres: List[int] = list(centres)
        self.n_components: int = parts[0].basis.shape[1]
        self.n_members: int = parts[0].weight.shape[2] - 1
        self.register_buffer("charges", torch.tensor(list(charges_e), dtype=torch.float64))

    def of_system(self, system: System, chosen: torch.Tensor, per_atom: bool) -> torch.Tensor:
        """Mean and deviations (rows, 3 or 9, 1 + K) of the chosen atoms (N,), or of their sum."""
        c, species = self.density(system)
        table = c.new_zeros([len(system) if per_atom else 1, self.n_components, 1 + self.n_members])
        for centre, s in enumerate(self.centres):
            rows = torch.nonzero(chosen & (species == s)).flatten()
            for part in self.parts:
                if per_atom:
                    table = table.index_add(0, rows, part(c[rows].unsqueeze(1), centre))
                else:
                    table = table + part(c[rows].unsqueeze(0), centre)
        if per_atom:
            return table[chosen]
        if self.n_components == 3:
            table[0, :, 0] += torch.matmul(self.charges[species][chosen], system.positions[chosen])
        return table

    def forward(
        self,
        systems: List[System],
        outputs: Dict[str, ModelOutput],
        selected_atoms: Optional[Labels],
    ) -> Dict[str, TensorMap]:
        """Named outputs of the systems, as metatomic requests them."""
        results: Dict[str, TensorMap] = {}
        device = self.charges.device
        for name, output in outputs.items():
            per_atom = output.sample_kind == "atom"
            tables: List[torch.Tensor] = []
            rows: List[torch.Tensor] = []
            for number, system in enumerate(systems):
                chosen = torch.ones(len(system), dtype=torch.bool, device=device)
                if selected_atoms is not None:
                    pairs = selected_atoms.values.to(device=device, dtype=torch.int64)
                    chosen = torch.zeros_like(chosen)
                    chosen[pairs[pairs[:, 0] == number][:, 1]] = True
                tables.append(self.of_system(system, chosen, per_atom))
                atoms = torch.nonzero(chosen)
                if not per_atom:
                    atoms = atoms.new_zeros([1, 0])
                rows.append(torch.nn.functional.pad(atoms, [1, 0], value=float(number)))
            table = torch.cat(tables)
            values, columns = table[:, :, :1], "value"
            if name.endswith("_ensemble"):
                values, columns = values + table[:, :, 1:], "ensemble_member"
            axes = [_counted("xyz", 3, device)]
            if self.n_components == 9:
                axes = [_counted("xyz_1", 3, device), _counted("xyz_2", 3, device)]
                values = values.reshape(values.shape[0], 3, 3, values.shape[2])
            names = ["system", "atom"] if per_atom else ["system"]
            samples = Labels(names, torch.cat(rows).to(torch.int32))
            block = TensorBlock(values, samples, axes, _counted(columns, values.shape[-1], device))
            results[name] = TensorMap(_counted("_", 1, device), [block])
        return results


def _counted(name: str, size: int, device: torch.device) -> Labels:
    return Labels([name], torch.arange(size, dtype=torch.int32, device=device).reshape(-1, 1))
