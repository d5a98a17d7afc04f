"""Models with a range of their data, and structures inside and outside it."""

import numpy as np
from ase.build import bulk
from metatomic.torch import ModelMetadata

from quorum_md.models import load_potential
from quorum_md.models.committee import save
from quorum_md.models.data_range import RANGE_KEY, measure
from quorum_md.models.density import export
from quorum_md.models.density.properties import potential_of
from quorum_md.models.metatomic import quiet_metatomic
from quorum_md.neighbours import NeighborList, periodic_box

ELEMENTS = ["Nb", "Mo", "Ta", "W"]


def alloy(repeats=(3, 3, 3), rattle_A=0.05, seed=0, lattice_A=3.24):
    """A random alloy of NbMoTaW."""
    atoms = bulk("Mo", "bcc", a=lattice_A, cubic=True) * repeats
    rng = np.random.default_rng(seed)
    atoms.symbols = rng.permutation(np.resize(ELEMENTS, len(atoms)))
    atoms.positions += rng.normal(0, rattle_A, (len(atoms), 3))
    atoms.wrap()
    return atoms


def with_free_atom(repeats=(2, 2, 2)):
    """A slab of the alloy whose last atom is alone in the vacuum."""
    atoms = alloy(repeats, rattle_A=0.0)
    atoms.cell[2, 2] += 24.0
    atoms.positions[-1, 2] += 12.0
    atoms.positions += 0.5
    return atoms


def range_of(model, frames):
    """The range that a model would have if these were its training data."""
    potential = load_potential(model)
    finder = NeighborList(cutoff=potential.cutoff_A, full_list=True)
    numbers, spreads_eV, first, distances_A = [], [], [], []
    for atoms in frames:
        i, d = finder.compute(atoms.positions, periodic_box(atoms), atoms.pbc, "id")
        first.append(i.astype(int) + sum(map(len, numbers)))
        distances_A.append(d)
        numbers.append(atoms.numbers)
        (prediction,) = potential.evaluate(atoms, forces=False)
        spreads_eV.append(prediction.atom_member_energies_eV.std(axis=1, ddof=1))
    arrays = map(np.concatenate, (numbers, spreads_eV, first, distances_A))
    return measure(*arrays, potential.cutoff_A)


def with_range(model, path, text):
    """Write a built-in potential again, with a text as the range of its data."""
    module, types = potential_of(model)
    with quiet_metatomic():
        save(export(module, types, ModelMetadata(extra={RANGE_KEY: text}), "float64"), path)
    return path
