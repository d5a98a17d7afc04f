"""Made-up structures around the data of a fit: where a run may get that leaves them."""

from __future__ import annotations

import math
from collections.abc import Sequence
from typing import TypeVar

import numpy as np
from ase import Atoms

from ...neighbours import NeighborList, periodic_box
from . import REPULSION_INNER
from ._rough import Edges, RoughPotential, joined
from .batches import TrainingStructure

_Item = TypeVar("_Item")
_COLLIDING = 0.35  # part of the structures in which two atoms are pushed together
_CLOSE = 0.8  # their largest distance, over that of contact


class Maker:
    """Source of free atoms, dimers, clusters, random packings and distorted training structures.

    Atoms have the index of their element as their number.

    Args:
        rough: potential by which atoms settle
        sample: structures of the data, which give compositions, densities and clusters
        parents: small structures of the data, to be distorted
    """

    def __init__(
        self, rough: RoughPotential, sample: Sequence[TrainingStructure], parents: Sequence[Atoms]
    ):
        self.rough, self.sample, self.parents = rough, sample, parents
        self.neighbours = NeighborList(cutoff=rough.cutoff_A, full_list=True, n_threads=1)
        edges, _ = joined(sample)
        n_neighbours = np.quantile(np.bincount(edges.first, minlength=len(edges.species)), 0.75)
        self.contact_A = 2 * float(rough.radii_A[edges.species].mean())
        sphere_A3 = 4 / 3 * math.pi * rough.cutoff_A**3
        self.volume_A3 = min(sphere_A3 / (n_neighbours + 1), 3 * self.contact_A**3)  # per atom
        self.rng = np.random.default_rng(0)

    def make(self, rng: np.random.Generator) -> Edges:
        """A new structure. No atoms are so close that the nuclear repulsion alone decides."""
        self.rng = rng
        kinds = [self._pair] * 3 + [self._cluster] * 2 + [self._packing] * 3
        if self.parents:
            kinds += [self._distorted] * 2
        for _ in range(100):
            atoms = self._one_of(kinds)()
            if len(atoms) > 2 and rng.random() < _COLLIDING:
                self._push_together(atoms)
            edges = self._edges(atoms)
            radii_A = self.rough.radii_A[edges.species]
            least_A = 0.9 * REPULSION_INNER * (radii_A[edges.first] + radii_A[edges.second])
            if (edges.distances_A > least_A).all():
                return edges
        return self._edges(atoms[:1])

    def _edges(self, atoms: Atoms) -> Edges:
        box = periodic_box(atoms)
        i, j, vectors_A = self.neighbours.compute(atoms.positions, box, atoms.pbc, "ijD")
        order = np.argsort(i, kind="stable")
        i, j = i[order].astype(np.int64), j[order].astype(np.int64)
        return Edges(atoms.numbers.astype(np.int64), i, j, vectors_A[order])

    def _one_of(self, items: Sequence[_Item]) -> _Item:
        return items[int(self.rng.integers(len(items)))]

    def _between(self, low: float, high: float) -> float:
        """A random number whose logarithm is uniform."""
        return float(low * (high / low) ** self.rng.random())

    def _settle(self, atoms: Atoms, n_steps: int) -> None:
        """Move the atoms downhill, in at most ten steps that become shorter."""
        for step in range(n_steps):
            edges = self._edges(atoms)
            forces = edges.forces(self.rough.model(edges)[1])
            size = np.linalg.norm(forces, axis=1, keepdims=True)
            step_A = 0.2 * 0.81**step * self.contact_A
            atoms.positions += step_A * forces / (size + 0.3 * self.rough.cohesion_eV.mean())

    def _push_together(self, atoms: Atoms) -> None:
        """Move one atom and one of its nearest neighbours towards each other."""
        edges = self._edges(atoms)
        i, j, distances_A = edges.first, edges.second, edges.distances_A
        own = np.flatnonzero((i == self.rng.integers(len(atoms))) & (i != j))
        if len(own):
            k = self._one_of(own[np.argsort(distances_A[own])[:4]].tolist())
            pair = [i[k], j[k]]
            contact_A = self.rough.radii_A[atoms.numbers[pair]].sum()
            wanted_A = self.rng.uniform(REPULSION_INNER, _CLOSE) * contact_A
            move_A = edges.vectors_A[k] * max(1 - wanted_A / max(distances_A[k], 1e-6), 0)
            part = self.rng.random()
            atoms.positions[pair] += [part * move_A, (part - 1) * move_A]

    def _pair(self) -> Atoms:
        """A free atom, or two atoms at any distance."""
        kinds = self.rng.integers(len(self.rough.radii_A), size=2)
        d_A = self._between(REPULSION_INNER * self.rough.radii_A[kinds].sum(), self.rough.cutoff_A)
        n = 1 + (self.rng.random() < 0.75)
        return Atoms(kinds[:n], [[0, 0, 0], [0, 0, d_A]][:n])

    def _cluster(self) -> Atoms:
        """An atom of the data with some of its nearest neighbours."""
        s = self._one_of(self.sample)
        centre = self.rng.integers(len(s.species))
        own = np.flatnonzero(s.first == centre)
        own = own[np.argsort(np.linalg.norm(s.vectors_A[own], axis=1))[: self.rng.integers(2, 13)]]
        positions_A = np.vstack([np.zeros(3), s.vectors_A[own]]) * self._between(0.85, 1.3)
        positions_A += self.rng.normal(0, 0.07 * self.contact_A, positions_A.shape)
        return Atoms([s.species[centre], *s.species[s.second[own]]], positions_A)

    def _packing(self) -> Atoms:
        """Atoms at random places, more or less settled: melts, foams and gases."""
        n = int(self.rng.integers(8, 21))
        if self.rng.random() < 0.5:  # the composition of one structure, or any
            kinds = self.rng.choice(self._one_of(self.sample).species, n).tolist()
        else:
            kinds = self.rng.integers(len(self.rough.radii_A), size=n).tolist()
        swelling = self._between(0.7, 1.5) if self.rng.random() < 0.6 else self._between(1.5, 5)
        lengths_A = np.exp(self.rng.normal(0, 0.1, 3))
        lengths_A *= (n * swelling * self.volume_A3 / lengths_A.prod()) ** (1 / 3)
        atoms = Atoms(kinds, self.rng.random((n, 3)) * lengths_A, cell=lengths_A, pbc=True)
        self._settle(atoms, int(self.rng.integers(4, 11)))
        return atoms

    def _distorted(self) -> Atoms:
        """A structure of the data that is stretched, squeezed, has lost atoms, or is shaken."""
        atoms, way = self._one_of(self.parents).copy(), self.rng.random()
        factor, shake = self._between(0.96, 1.08), self._between(0.01, 0.08)
        if way < 0.25:
            factor = self._between(1.08, 1.7)
        elif way < 0.35:
            factor = self._between(0.8, 0.93)
        elif way < 0.65 and len(atoms) > 3:
            atoms = atoms[self.rng.permutation(len(atoms))[int(self._between(1, len(atoms) / 2)) :]]
        else:
            shake = self._between(0.06, 0.2)
        atoms.positions, atoms.cell = atoms.positions * factor, atoms.cell.array * factor
        atoms.positions += self.rng.normal(0, shake * self.contact_A, (len(atoms), 3))
        self._settle(atoms, int(shake > 0.12))
        return atoms
