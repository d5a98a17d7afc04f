"""The fence: made-up structures that keep the built-in potential physical outside its data.

Left alone, the network gives a free atom about the energy of an atom in the crystal, so that hot
matter boils away, and it may give close atoms any energy, so that they fall into each other. Each
step of the training therefore has some made-up structures (`_made_up`), with labels by a rough
potential (`_rough`). They count as little as that potential is accurate. They never enter the
members, the errors that a fit reports, or the range of its data.
"""

from __future__ import annotations

import copy
from collections.abc import Callable, Sequence
from typing import NamedTuple

import numpy as np
import torch
from ase import Atoms

from ...arrays import Array
from ...structures.labels import is_free_atom
from ._gradient import Loss
from ._made_up import Maker
from ._rough import Edges, fit_rough, free_and_bound_eV
from .batches import TrainingBatch, TrainingStructure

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


class _Post(NamedTuple):
    """A batch of made-up structures, with the errors that their labels may have."""

    batch: TrainingBatch
    doubt_eV: Array  # (B,) of the energies
    doubt_eV_A: Array  # (N,) of the forces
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
        self._posts: dict[int, _Post] = {}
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
        return self._post(step).batch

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
        batch, doubt_eV, doubt_eV_A, before_eV = self._post(step)
        label_eV = batch.energy.numpy()
        if before_eV is not None:
            is_free = batch.n_atoms.numpy() == 1
            lowest_eV = np.minimum(before_eV, label_eV) - doubt_eV
            highest_eV = np.where(is_free, np.maximum(before_eV, label_eV) + doubt_eV, np.inf)
            value, slope = _soften(
                (energy_eV - energy_eV.clip(lowest_eV, highest_eV))[None], doubt_eV
            )
            return Loss(value, (slope[0], 0 * forces_eV_A, 0 * virial_eV))
        doubt_eV = np.where(energy_eV > label_eV, _ABOVE * doubt_eV, doubt_eV)
        of_energy, energy_slope = _soften((energy_eV - label_eV)[None], doubt_eV)
        of_forces, force_slope = _soften(forces_eV_A - batch.forces.numpy(), doubt_eV_A)
        return Loss(of_energy + of_forces, (energy_slope[0], force_slope, 0 * virial_eV))

    def _post(self, step: int) -> _Post:
        number = step % self._n_batches
        if number not in self._posts:
            rng = np.random.default_rng([self._seed, number])
            made: list[TrainingStructure] = []
            while sum(len(s.species) for s in made) < _BATCH_ATOMS:
                made.append(self.rough.labelled(self._maker.make(rng)))
            self._posts[number] = self._posted(made)
        return self._posts[number]

    def _posted(self, made: Sequence[TrainingStructure]) -> _Post:
        rough = self.rough
        batch = TrainingBatch(made, range(len(made)), np.ones(len(made)), self._cutoff_A)
        bound_eV = batch.sum(torch.as_tensor(rough.bound_eV, dtype=torch.float32)[batch.centers])
        least = _LEAST_DOUBT * float(rough.cohesion_eV.mean())
        doubt_eV = (least + rough.error_eV) * batch.n_atoms
        doubt_eV += _ENERGY_DOUBT * (batch.energy - bound_eV).abs()
        doubt_eV[batch.n_atoms <= 2] *= _SIMPLEST
        doubt_eV_A = least + rough.error_eV_A + _FORCE_DOUBT * batch.forces.square().mean(0).sqrt()
        before_eV = None if self._before is None else self._before(batch)[0].detach().numpy()
        return _Post(batch, doubt_eV.numpy(), doubt_eV_A.numpy(), before_eV)


def _soften(errors: Array, doubts: Array) -> tuple[float, Array]:
    """Return the mean of √(1 + x²) − 1, and its derivatives by `errors` (components, n).

    x is the rms of the components, over `doubts` (n,).
    """
    scaled = errors / doubts
    roots = np.sqrt(1 + (scaled * scaled).sum(axis=0) / len(errors))
    return float(roots.sum()) / len(roots) - 1, scaled / (roots * doubts * errors.size)
