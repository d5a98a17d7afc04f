"""The fence: made-up structures that keep the built-in potential physical outside its data.

Left alone, the network gives a free atom about the energy of an atom in the crystal, so that hot
matter boils away, and it may give close atoms any energy, so that they fall into each other. Each
step of the training therefore has some made-up structures, with labels by a rough
potential (`rough`). They count as little as that potential is accurate. They never enter the
members, the errors that a fit reports, or the range of its data.
"""

from __future__ import annotations

import copy
import math
from collections.abc import Callable, Sequence
from typing import NamedTuple, TypeVar

import numpy as np
import torch
from ase import Atoms

from ...base.arrays import Array
from ...neighbours import NeighborList, periodic_box
from ...structures.labels import is_free_atom
from . import REPULSION_INNER
from .batches import TrainingBatch, TrainingStructure
from .gradient import Loss
from .rough import Edges, RoughPotential, fit_rough, free_and_bound_eV, joined

# --------------------------------------------------------------------------------------------------
# Made-up structures around the data of a fit: where a run may get that leaves them.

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


# --------------------------------------------------------------------------------------------------
# The fence: made-up structures that keep the built-in potential physical outside its data.

_SAMPLE_ATOMS = 1200  # of the data, to which the rough potential is fitted
_N_COLLISIONS = 3  # structures with the closest atoms of each element, which are among them
_PARENT_ATOMS_MAX = 72  # larger structures are too dear to distort
_BATCH_ATOMS = 50  # least number in the batch of a step
# Batches come round again: there are this many at least and at most, and each has about so many
# turns in a long training. The network would learn fewer by heart, and keep holes between them.
_N_BATCHES, _TURNS = (200, 4000), 20
# relative errors of the rough potential far from the data, and its least one in cohesive energies
_ENERGY_DOUBT, _FORCE_DOUBT, _LEAST_DOUBT = 0.1, 0.25, 0.005
_ABOVE = 2.0  # factor on the doubt of an energy that is too high, which lures no run
_SIMPLEST = 0.3  # factor on that of free atoms and dimers, whose cohesion is known better
_LEAST_COHESION = 0.3  # part of the cohesive energy without which a model boils
_Model = Callable[[TrainingBatch], tuple[torch.Tensor, ...]]  # gives energies, forces, virials


class _SyntheticBatch(NamedTuple):
    """A batch of made-up structures, with the errors that their labels may have."""

    batch: TrainingBatch
    tolerance_eV: Array  # (B,) of the energies
    tolerance_eV_A: Array  # (N,) of the forces
    before_eV: Array | None  # (B,) energies by the model that a fine-tuning began with


class Fence:
    """Made-up structures around training data. A batch is made when it is first needed, and
    depends only on the seed and its number.

    Args:
        frames: the training data
        structures: the same as the fit sees them
        groups: the group of each; all groups count alike
        closest: (n, S) least distance of each element from any atom, in each frame
        atomic_types: atomic numbers of the elements
        cutoff_A: cutoff of the potential
        n_steps: length of the training
        seed: of all random numbers
    """

    def __init__(
        self,
        frames: Sequence[Atoms],
        structures: Sequence[TrainingStructure],
        groups: Sequence[str],
        closest: Array,
        atomic_types: Sequence[int],
        cutoff_A: float,
        n_steps: int,
        seed: int,
    ):
        self._seed, self._cutoff_A = seed, cutoff_A
        self._n_batches = int(np.clip(n_steps // _TURNS, *_N_BATCHES))
        self._n_species = len(atomic_types)
        self._before: _Model | None = None  # the model that a fine-tuning began with
        self._posts: dict[int, _SyntheticBatch] = {}
        is_free = [is_free_atom(atoms) for atoms in frames]
        _, group, sizes = np.unique(groups, return_inverse=True, return_counts=True)
        chance = np.random.default_rng(seed).exponential(size=len(frames))
        order = np.lexsort((chance * sizes[group], np.array(is_free)))  # free atoms come last
        order = order[: max(is_free.count(False), 1)]
        n = np.searchsorted(np.cumsum([len(frames[k]) for k in order]), _SAMPLE_ATOMS) + 1
        # the rare collisions of the data tell how atoms repel
        collisions = closest[order].argsort(axis=0)[:_N_COLLISIONS]
        sample = [structures[k] for k in np.union1d(order[:n], order[collisions])]
        energies_eV = free_and_bound_eV(structures, is_free, atomic_types)
        self.rough = fit_rough(sample, atomic_types, *energies_eV, cutoff_A)
        small = [k for k in order if len(frames[k]) <= _PARENT_ATOMS_MAX][:_SAMPLE_ATOMS]
        parents = [
            Atoms(structures[k].species, atoms.positions, cell=atoms.cell, pbc=atoms.pbc)
            for k, atoms in ((k, frames[k]) for k in small)
        ]
        self._maker = Maker(self.rough, sample, parents)

    def batch(self, step: int) -> TrainingBatch:
        """The made-up structures of a step of the training."""
        return self._make_batch(step).batch

    def guard(self, model: torch.nn.Module) -> bool:
        """Only keep energies from sinking below both their labels and the fitted model that the
        training begins with, which may know better; and those of free atoms also from rising above
        both. Returns whether that model has cohesion."""
        self._before = copy.deepcopy(model).requires_grad_(False)
        edges = np.zeros(0, int), np.zeros(0, int), np.zeros((0, 3))
        free = [self.rough.labelled(Edges(np.array([k]), *edges)) for k in range(self._n_species)]
        above_eV = self._before(self._posted(free).batch)[0].detach().numpy() - self.rough.bound_eV
        return bool((above_eV > _LEAST_COHESION * self.rough.cohesion_eV).all())

    @property
    def is_guard(self) -> bool:
        """True after `guard`."""
        return self._before is not None

    def measure_loss(
        self, step: int, energy_eV: Array, forces_eV_A: Array, virial_eV: Array
    ) -> Loss:
        """Return the mean error of predictions for `batch` over their doubt, squared if small."""
        batch, tolerance_eV, tolerance_eV_A, before_eV = self._make_batch(step)
        label_eV = batch.energy.numpy()
        if before_eV is not None:
            is_free = batch.n_atoms.numpy() == 1
            lowest_eV = np.minimum(before_eV, label_eV) - tolerance_eV
            highest_eV = np.where(is_free, np.maximum(before_eV, label_eV) + tolerance_eV, np.inf)
            value, slope = soften(
                (energy_eV - energy_eV.clip(lowest_eV, highest_eV))[None], tolerance_eV
            )
            return Loss(value, (slope[0], 0 * forces_eV_A, 0 * virial_eV))
        tolerance_eV = np.where(energy_eV > label_eV, _ABOVE * tolerance_eV, tolerance_eV)
        of_energy, energy_slope = soften((energy_eV - label_eV)[None], tolerance_eV)
        of_forces, force_slope = soften(forces_eV_A - batch.forces.numpy(), tolerance_eV_A)
        return Loss(of_energy + of_forces, (energy_slope[0], force_slope, 0 * virial_eV))

    def _make_batch(self, step: int) -> _SyntheticBatch:
        number = step % self._n_batches
        if number not in self._posts:
            rng = np.random.default_rng([self._seed, number])
            made: list[TrainingStructure] = []
            while sum(len(s.species) for s in made) < _BATCH_ATOMS:
                made.append(self.rough.labelled(self._maker.make(rng)))
            self._posts[number] = self._posted(made)
        return self._posts[number]

    def _posted(self, made: Sequence[TrainingStructure]) -> _SyntheticBatch:
        rough = self.rough
        batch = TrainingBatch(made, range(len(made)), np.ones(len(made)), self._cutoff_A)
        bound_eV = batch.sum(torch.as_tensor(rough.bound_eV, dtype=torch.float32)[batch.centers])
        least = _LEAST_DOUBT * float(rough.cohesion_eV.mean())
        tolerance_eV = (least + rough.error_eV) * batch.n_atoms
        tolerance_eV += _ENERGY_DOUBT * (batch.energy - bound_eV).abs()
        tolerance_eV[batch.n_atoms <= 2] *= _SIMPLEST
        tolerance_eV_A = (
            least + rough.error_eV_A + _FORCE_DOUBT * batch.forces.square().mean(0).sqrt()
        )
        before_eV = None if self._before is None else self._before(batch)[0].detach().numpy()
        return _SyntheticBatch(batch, tolerance_eV.numpy(), tolerance_eV_A.numpy(), before_eV)


def soften(errors: Array, doubts: Array) -> tuple[float, Array]:
    """Return the mean of √(1 + x²) − 1, and its derivatives by `errors` (components, n).

    x is the rms of the components, over `doubts` (n,).
    """
    scaled = errors / doubts
    roots = np.sqrt(1 + (scaled * scaled).sum(axis=0) / len(errors))
    return float(roots.sum()) / len(roots) - 1, scaled / (roots * doubts * errors.size)
