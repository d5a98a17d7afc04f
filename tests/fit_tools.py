"""Small data and a small network for the tests of the fit."""

import copy

import numpy as np
import torch
import vesin
from ase import Atoms
from ase.build import bulk
from ase.calculators.singlepoint import SinglePointCalculator

from quorum_md.base.arrays import Array
from quorum_md.models.density.batches import TrainingBatch
from quorum_md.models.density.training import Trainee

CUTOFF_A = 4.5
SMALL: dict = dict(
    n_members=8,
    cutoff_A=CUTOFF_A,
    held_out_fraction=0.15,
    n_radial=6,
    n_mixed=10,
    n_partners=4,
    n_hidden=16,
)


def labelled(atoms: Atoms, group: str) -> Atoms:
    """A frame with energy, forces and stress of a Morse potential of two elements, depths 0.5, 0.4
    and 0.3 eV, that ends smoothly at the cutoff: body order two, so that it can be fitted."""
    box = np.where(np.asarray(atoms.pbc)[:, None], atoms.cell.array, 0.0)
    pairs, vectors = vesin.NeighborList(cutoff=CUTOFF_A, full_list=True).compute(
        atoms.positions, box, np.asarray(atoms.pbc), "PD"
    )
    r = torch.from_numpy(vectors).requires_grad_(True)
    gold = torch.from_numpy((atoms.numbers == 79).astype(float))[
        torch.from_numpy(pairs.astype(int))
    ]
    d = r.norm(dim=1)
    depth = 0.5 - 0.1 * gold.sum(1)
    well = torch.exp(-3.0 * (d - 2.6)) - 2 * torch.exp(-1.5 * (d - 2.6))
    energy = (0.5 * depth * well * (1 - (d / CUTOFF_A) ** 2) ** 3).sum() - 3.0 * len(atoms)
    energy = energy - float((atoms.numbers == 79).sum())
    forces, stress = np.zeros((len(atoms), 3)), np.zeros((3, 3))
    if len(d):
        (gradient,) = torch.autograd.grad(energy, r)
        np.add.at(forces, pairs[:, 0], 2 * gradient.numpy())
        stress = (vectors.T @ gradient.numpy()) / max(atoms.cell.volume, 1e-9)
    atoms = atoms.copy()
    results = {"energy": float(energy.detach()), "forces": forces}
    if all(atoms.pbc):
        results["stress"] = stress.flatten()[[0, 4, 8, 5, 2, 1]]
    atoms.calc = SinglePointCalculator(atoms, **results)
    atoms.info["config_type"] = group
    return atoms


def alloys() -> list[Atoms]:
    """Cu-Au alloys of 4 to 8 atoms: two groups."""
    rng = np.random.default_rng(0)
    result = []
    for k in range(160):
        atoms = bulk("Cu", "fcc", a=rng.uniform(3.5, 4.0), cubic=True)
        if k % 4 == 0:
            atoms = atoms * (2, 1, 1)
        atoms.numbers = rng.choice([29, 79], len(atoms))
        hot = k % 2 == 1
        atoms.rattle(0.15 if hot else 0.05, rng=rng)
        result.append(labelled(atoms, "hot" if hot else "cold"))
    return result


def rms(values: Array) -> float:
    return float(np.sqrt(np.mean(values**2)))


def fitted_trainee(batch: TrainingBatch, sizes: tuple = (6, 2, 10, 4, (16, 16))) -> Trainee:
    """A network in double precision with random weights."""
    from quorum_md.models.density import DensityNet

    trainee = Trainee(DensityNet(2, *sizes))
    single = copy.copy(batch)
    single.vectors = batch.vectors.float()
    trainee.initialise([single], torch.Generator().manual_seed(0))
    return trainee.double()
