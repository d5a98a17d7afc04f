"""The barostat of the ring polymers moves only the parts of the cell that are free."""

import numpy as np

from quorum_md.ipi.ring_polymers import Conditions, RingPolymers

CELL_A = np.diag([8.0, 9.0, 10.0])


def evaluate(cell_A, positions_A):
    """Free atoms in a box with a stiff spring on each edge."""
    strains = np.log(cell_A.diagonal() / CELL_A.diagonal())
    return 250 * strains @ strains, np.zeros_like(positions_A), np.diag(-500 * strains)


def test_free_edges_leave_the_angles_alone():
    generator = np.random.default_rng(1)
    conditions = Conditions(600.0, 0.0, "edges", np.full(32, 24.3), 0.025, 2.0)
    positions_A = np.repeat(generator.random((1, 32, 3)) @ CELL_A, 2, axis=0)
    cell_A = RingPolymers(conditions, CELL_A, positions_A, evaluate, generator).advance(200)[0]
    assert np.abs(cell_A - np.diag(cell_A.diagonal())).max() < 1e-12
    assert 1e-4 < np.abs(cell_A - CELL_A).max() < 1.0
