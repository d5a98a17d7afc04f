"""Built-in potentials with charges, and ionic structures for them."""

import numpy as np
from ase import Atoms
from ase.build import bulk
from metatomic.torch import ModelMetadata

from density_models import random_potential
from quorum_md.models.committee import save
from quorum_md.models.density._charged import export_with_charges
from quorum_md.models.density.charge_fit import by_number
from quorum_md.models.metatomic import quiet_metatomic

CHARGES_E = {"Na": 0.8123456789, "Cl": -0.8123456789}


def write_charged(path, charges_e=CHARGES_E, seed=0, n_members=4, strength=0.02):
    """Random weights for Na and Cl with a cutoff of 4.5 Å, and charges unless they are None."""
    potential = random_potential([11, 17], n_members, (3, 2, 4, 2, (6, 6)), 4.5, seed)
    potential.mean_weight *= strength  # dynamics holds if it is small
    potential.deviation_weight *= 0.02
    charges = charges_e and by_number(charges_e)
    with quiet_metatomic():
        save(export_with_charges(potential, [11, 17], ModelMetadata(), "float64", charges), path)
    return path


def salt(repeats=(2, 1, 1), seed=0) -> Atoms:
    """Shaken rock salt in a sheared cell, which is a lower triangle."""
    atoms = bulk("NaCl", "rocksalt", a=5.7, cubic=True) * repeats
    atoms.set_cell(atoms.cell @ [[1, 0, 0], [0.1, 1.05, 0], [-0.07, 0.12, 0.97]], scale_atoms=True)
    atoms.positions += np.random.default_rng(seed).normal(0, 0.2, atoms.positions.shape)
    atoms.wrap()
    return atoms


def cluster() -> Atoms:
    """Seven ions in open space."""
    atoms = salt((1, 1, 1))[:7]
    atoms.pbc = False
    return atoms
