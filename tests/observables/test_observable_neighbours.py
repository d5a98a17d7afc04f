"""Neighbours in any cell, against ASE, and every image counted."""

import numpy as np
import pytest
from ase import Atoms
from ase.build import bulk
from ase.neighborlist import neighbor_list
from hypothesis import assume, given, settings
from hypothesis import strategies as st
from observable_tools import frames_of

from quorum_md import neighbours
from quorum_md.errors import QuorumError
from quorum_md.observables.frames import nearest_neighbours, pairs_within


def listed(frames, cutoff):
    """Sorted (frame, i, j, distance, vector) from either side."""
    rows = []
    found = pairs_within(frames.positions, frames.cells, frames.pbc, cutoff)
    for row, (i, j, distance, vector) in enumerate(found):
        number = np.full(len(i), row)
        rows.append(np.column_stack([number, i, j, distance, vector]))
        rows.append(np.column_stack([number, j, i, distance, -vector]))
    table = np.round(np.concatenate(rows), 6) + 0.0
    return table[np.lexsort(table.T[::-1])]


@pytest.mark.slow
@settings(max_examples=60, deadline=None, derandomize=True)
@given(
    st.integers(0, 2**32 - 1),
    st.integers(1, 10),
    st.lists(st.booleans(), min_size=3, max_size=3),
    st.floats(0.5, 8.0),
)
def test_any_cell_and_cutoff_as_ase(seed, n_atoms, pbc, cutoff):
    """Skewed cells much smaller than the cutoff, atoms outside the cell, open directions."""
    rng = np.random.default_rng(seed)
    cell = 3 * np.eye(3) + 1.2 * rng.normal(size=(3, 3))
    assume(abs(np.linalg.det(cell)) > 6)
    images = [
        Atoms(f"H{n_atoms}", 5 * rng.normal(size=(n_atoms, 3)), cell=cell * scale, pbc=pbc)
        for scale in (1.0, 1.1)
    ]
    expected = []
    for k, atoms in enumerate(images):
        i, j, d, vectors = neighbor_list("ijdD", atoms, cutoff)
        expected.append(np.column_stack([np.full(len(i), k), i, j, d, vectors]))
    table = np.round(np.concatenate(expected), 6) + 0.0
    table = table[np.lexsort(table.T[::-1])]
    np.testing.assert_allclose(listed(frames_of(images), cutoff), table, atol=2e-6)


def test_nearest_neighbours():
    rng = np.random.default_rng(0)
    for pbc in ([True] * 3, [True, False, True], [False] * 3):
        cell = np.array([[3.0, 0, 0], [1.0, 3, 0], [-1, 0.5, 4]])
        atoms = Atoms("H20", 6 * rng.random((20, 3)), cell=cell, pbc=pbc)
        place = np.tile(atoms.positions, (2, 1, 1)), np.tile(atoms.cell[:], (2, 1, 1)), atoms.pbc
        owner, other, vectors = nearest_neighbours(*place, 9)
        np.testing.assert_array_equal(owner, np.repeat(np.arange(40), 9))
        other, vectors = other[180:].reshape(20, 9) - 20, vectors[180:].reshape(20, 9, 3)
        i, j, d = neighbor_list("ijd", atoms, 12.0)
        for atom in range(20):
            order = np.argsort(d[i == atom])[:9]
            np.testing.assert_allclose(
                np.sort(np.linalg.norm(vectors[atom], axis=1)), d[i == atom][order], atol=1e-9
            )
            assert sorted(other[atom]) == sorted(j[i == atom][order])
    with pytest.raises(QuorumError, match="there are 20 atoms and no periodicity"):
        nearest_neighbours(*place, 20)


def test_bad_cells_and_cutoffs():
    atoms = bulk("Cu", cubic=True)
    frames = frames_of(atoms)
    for cutoff in (0.0, -1.0, np.nan, np.inf):
        with pytest.raises(QuorumError, match="cutoff"):
            listed(frames, cutoff)
    atoms.cell[2] = 0
    with pytest.raises(QuorumError, match="expected vectors of all periodic directions"):
        listed(frames_of(atoms), 3.0)
    atoms.cell[2] = atoms.cell[0]
    with pytest.raises(QuorumError, match="not in one plane"):
        listed(frames_of(atoms), 3.0)


def in_order(finder, *place):
    """Pairs with their shifts, and their vectors, in one order."""
    i, j, shifts, vectors = finder.compute(*place, "ijSD")
    rows = np.column_stack([i, j, shifts]).astype(int)
    order = np.lexsort(rows.T)
    return rows[order], vectors[order]


@pytest.mark.parametrize("full", [True, False])
@pytest.mark.parametrize("pbc", [(1, 1, 1), (1, 1, 0), (0, 1, 0), (0, 0, 0)])
def test_ase_finds_what_vesin_finds(pbc, full, monkeypatch):
    """In flat, skewed and left-handed cells, of atoms outside of them as well."""
    pbc, rng = np.array(pbc, dtype=bool), np.random.default_rng(3)
    for cell in (np.diag([3.1, 30, 31]), [[3.1, 0, 0], [2.5, 8, 0], [1, 7, -9.3]]):
        place = rng.uniform(-30, 30, (70, 3)), np.where(pbc[:, None], cell, 0.0), pbc
        finder = neighbours.NeighborList(cutoff=6.0, full_list=True, n_threads=1)
        pairs, vectors = in_order(finder, *place)
        monkeypatch.setattr(neighbours, "_MOST_CELLS", 0)
        finder.full_list = full
        found, others = in_order(finder, *place)
        monkeypatch.undo()
        if full:
            np.testing.assert_array_equal(found, pairs)
            np.testing.assert_allclose(others, vectors, atol=1e-9)
        else:  # either end may be the first
            turned = found[:, [1, 0, 2, 3, 4]] * [1, 1, -1, -1, -1]
            both = np.concatenate([found, turned])
            np.testing.assert_array_equal(both[np.lexsort(both.T)], pairs)


@pytest.mark.parametrize(
    ("sides", "pbc"),
    [
        ((10, 2e4, 2e4), (1, 1, 1)),
        ((2e4, 2e4, 10), (1, 1, 0)),
        ((10, 0, 0), (1, 0, 0)),
        ((2e4, 2e4, 2e4), (1, 1, 1)),
    ],
)
def test_boxes_of_20000_angstrom(sides, pbc):
    """A film, a wire and a gas in vacuum: vesin alone ends the process in all but the last."""
    rng = np.random.default_rng(5)
    x = rng.uniform(0, 1, (40, 3)) * np.where(sides, sides, 2e4)
    x[1] = x[0] + [0.0, 2.0, 0.0]
    finder = neighbours.NeighborList(cutoff=6.0, full_list=True, skin=1.0, n_threads=1)
    i, j = finder.compute(x, np.diag(sides), np.array(pbc, dtype=bool), "ij")
    assert {(0, 1), (1, 0)} <= set(zip(i.tolist(), j.tolist(), strict=True))
    assert len(i) == 2
