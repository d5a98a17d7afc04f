"""The committee for i-PI and ASE: eight atoms on springs, with a lattice gas and an elastic cell.

Each atom is tied to the mean displacement from the sites of a simple cubic lattice. All vibrations
then have one frequency, for which global thermostats sample the energy correctly, and the splitting
BAOAB has no bias of the time step. Ring polymers are solved in their normal modes.
"""

from __future__ import annotations

from itertools import product

import numpy as np

from quorum_md.base.arrays import Array

from .exact import N_SITES, State, Terms, list_arrangements, list_cells, sum_terms
from .geometry import BONDS, count_unlike_bonds, locate_atoms

EDGE_A = 8.0
MASS_DA = 1.0  # of both elements
ELEMENTS = ("H", "He")
CHEMICAL_POTENTIAL_EV = 0.28
FREQUENCY_PER_FS = 0.139
SITES_A = np.array(list(product((0.25, 0.75), repeat=3))) * EDGE_A
_HBAR2_EV_DA_A2 = 4.180159286e-3
# The energy is linear in these numbers: the stiffness of the atoms and of the cell (eV/Å²), a force
# on each edge (eV/Å), and the energies (eV) of an unlike bond, of the second element and of all.
MEMBERS = np.array(
    [
        (1.94, 12.0, 0.025, -0.0212, 0.302, 0.002),
        (2.01, 12.4, -0.035, -0.0184, 0.297, -0.003),
        (2.05, 11.6, 0.010, -0.0204, 0.301, 0.001),
    ]
)
STIFFER = MEMBERS.mean(axis=0) * (1.2, 1, 1, 1, 1, 1)  # a potential outside the committee
BIAS = np.array([0.2, 0, 0, 0, 0, 0])


def evaluate(
    rows: Array, positions_A: Array, cell_A: Array, is_second: Array
) -> tuple[Array, Array, Array]:
    """Return the energies of rows like `MEMBERS` in eV, and the forces and virial of the first."""
    sites, displacements_A = locate_atoms(positions_A, cell_A)
    strains_A = cell_A - EDGE_A * np.eye(3)
    products_A2 = displacements_A.T @ displacements_A
    terms = (
        *(products_A2.trace() / 2, (strains_A**2).sum() / 2, strains_A.trace()),
        *(count_unlike_bonds(sites, is_second), is_second.sum(), 1),
    )
    atoms_eV_A2, cell_eV_A2, force_eV_A = rows[0, :3]
    slopes_eV_A = cell_eV_A2 * strains_A + force_eV_A * np.eye(3)
    virial_eV = -atoms_eV_A2 * products_A2 - slopes_eV_A.T @ cell_A
    return rows @ terms, -atoms_eV_A2 * displacements_A, virial_eV


def compute_averages(
    member: Array, state: State, n_beads: int = 1, n_fixed: int = 0
) -> dict[str, float]:
    """Return the exact averages of one row like those of `MEMBERS`, with atoms fixed at sites."""
    atoms_eV_A2, cell_eV_A2, force_eV_A, bond_eV, cost_eV, constant_eV = member
    hessian = (np.eye(N_SITES) - 1 / N_SITES)[n_fixed:, n_fixed:]
    modes_eV_A2 = atoms_eV_A2 * np.array([x for x in np.linalg.eigvalsh(hessian) if x > 1e-9])
    chain_eV_A2 = MASS_DA * (2 * n_beads * state.kT_eV) ** 2 / _HBAR2_EV_DA_A2
    rings_eV_A2 = chain_eV_A2 * np.sin(np.pi * np.arange(n_beads) / n_beads)[:, None] ** 2
    vibrations_eV = 1.5 * state.kT_eV * (modes_eV_A2 / (modes_eV_A2 + rings_eV_A2)).sum()
    cells_A, log_measure = list_cells(state, EDGE_A, cell_eV_A2)
    strains_A = cells_A - EDGE_A
    edges_eV = (0.5 * cell_eV_A2 * strains_A**2 + force_eV_A * strains_A).sum(axis=1)
    elements = list_arrangements(state)
    n_unlike = (elements[:, BONDS[:, 0]] != elements[:, BONDS[:, 1]]).sum(axis=1)
    lattice_eV = edges_eV[:, None] + bond_eV * n_unlike + cost_eV * elements.sum(axis=1)
    terms = Terms(
        log_measure[:, None] - lattice_eV / state.kT_eV,
        lattice_eV + vibrations_eV + constant_eV,
        state.kT_eV * vibrations_eV,  # true without beads, and nothing asks for it with them
        {"spread": 2 * vibrations_eV / atoms_eV_A2 / N_SITES, "unlike": n_unlike},
    )
    return sum_terms(terms, cells_A, state)
