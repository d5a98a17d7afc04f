"""Swaps that evaluate the whole box, if several ranks share that.

They replace `fix atom/swap semi-grand yes`. Before LAMMPS 30 Sep 2026, update 2, all its ranks draw
the same random numbers, so that the composition varies too much.
"""

from __future__ import annotations

import numpy as np

from ....base.arrays import Integers
from ..box import Box
from .local_swaps import Constraint


def compute_bias_eV(constraint: Constraint, types: Integers) -> float:
    """Return the energy that a constraint adds to a box with these types (N,)."""
    marks = types[:, None] == constraint.types
    groups = np.zeros_like(types) if constraint.groups is None else constraint.groups
    counts = np.array([marks[groups == k].sum(axis=0) for k in range(groups.max() + 1)])
    sizes = counts.sum(axis=1, keepdims=True)
    squares = sizes * (counts / sizes - constraint.targets) ** 2
    return float(np.sum(constraint.kappa_eV * squares / 2 - constraint.mu_eV * counts))


def try_changes(
    box: Box, constraint: Constraint, n_trials: int, generator: np.random.Generator
) -> None:
    """Try to change the element of single atoms, between two steps of a box."""
    types = box.look()[0].types
    atoms = np.flatnonzero(np.isin(types, constraint.types))
    with box.keep_bath_forces():
        energy_eV = box.set_up() + compute_bias_eV(constraint, types)
        for atom in generator.choice(atoms, n_trials):
            tried = types.copy()
            tried[atom] = generator.choice(constraint.types[constraint.types != types[atom]])
            box.set_types(tried)
            tried_eV = box.set_up() + compute_bias_eV(constraint, tried)
            if box.comm.bcast(tried_eV - energy_eV < constraint.kT_eV * generator.exponential()):
                types = tried
                energy_eV = tried_eV
        box.set_types(types)
        box.set_up()
