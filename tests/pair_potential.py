"""Pair potentials in numpy, whose dimers and crystals are known exactly."""

import numpy as np

from quorum_md.models.potential import Evaluation, Potential
from quorum_md.neighbours import NeighborList, periodic_box


class Pairs(Potential):
    """E = ½ Σ energy(d, Z, Z′) + Σ zero(Z), over all pairs within the cutoff."""

    name, n_members = "pairs", 1

    def __init__(self, species, energy, cutoff_A, zero=lambda z: -0.1 * z):
        self.species, self.interaction_range_A = tuple(species), cutoff_A
        self.energy, self.zero = energy, zero
        self.neighbours = NeighborList(cutoff=cutoff_A, full_list=True, n_threads=1)

    def forward(self, structures, gradients):
        energies, forces, virials = [], [], []
        for atoms in structures:
            i, j, d, vectors = self.neighbours.compute(
                atoms.positions, periodic_box(atoms), atoms.pbc, "ijdD"
            )
            i, z = i.astype(int), atoms.numbers
            pairs = self.energy(d + 1e-20j, z[i], z[j])  # its imaginary part is the slope
            edges = vectors * (1e20 * pairs.imag / d)[:, None]
            energies.append([0.5 * pairs.real.sum() + self.zero(z).sum()])
            forces.append(np.transpose([np.bincount(i, x, len(atoms)) for x in edges.T]))
            virials.append(-0.5 * vectors.T @ edges)
        return Evaluation(np.array(energies), None, lambda _: (forces, virials))


def morse(d, depth_eV, bond_A, steepness=5.0):
    """Morse's potential, switched off between 1.15 and 1.35 bonds: fcc has 12 neighbours in it."""
    x, t = np.exp(steepness * (1 - d / bond_A)), (1.35 - d / bond_A) / 0.2
    switch = np.where(t.real > 1, 1, np.where(t.real < 0, 0, t * t * (3 - 2 * t)))
    return depth_eV * (x * x - 2 * x) * switch


def bump(d, height_eV, at_A, width_A):
    """A Gaussian to add to a potential."""
    return height_eV * np.exp(-(((d - at_A) / width_A) ** 2))
