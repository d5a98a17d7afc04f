"""Density, volume and lattice parameters."""

import numpy as np
import pytest
from ase import Atoms
from ase.build import bulk, fcc100
from observable_tools import frames_of

from quorum_md.base.elements import mass_Da
from quorum_md.errors import QuorumError
from quorum_md.neighbours import complete_cells
from quorum_md.observables.structure import cell, composition, density, lattice_parameter, volume


def test_densities_of_known_crystals():
    """Lattice constants at room temperature and densities of the CRC handbook, g/cm³."""
    for name, structure, a, expected in (
        ("W", "bcc", 3.1652, 19.25),
        ("Cu", "fcc", 3.6149, 8.93),
        ("Si", "diamond", 5.4310, 2.329),
    ):
        atoms = bulk(name, structure, a=a).repeat(2)
        frames = frames_of([atoms, atoms])
        assert density(frames).evaluate(frames) == pytest.approx([expected] * 2, rel=2e-3)
        assert lattice_parameter(frames, lattice=structure).evaluate(frames) == pytest.approx(
            [a, a], rel=1e-12
        )


def test_density_follows_the_species():
    atoms = bulk("NaCl", "rocksalt", a=5.64, cubic=True)
    other = atoms.copy()
    other.symbols[0] = "Cl"
    other.set_cell(other.cell * 1.1)
    frames = frames_of([atoms, other])
    masses = [a.get_masses().sum() / a.cell.volume * 1.66053906660 for a in (atoms, other)]
    assert density(frames).evaluate(frames) == pytest.approx(masses, rel=1e-4)
    assert volume(frames).evaluate(frames) == pytest.approx([5.64**3, (1.1 * 5.64) ** 3])


def test_lengths_and_angles():
    rng = np.random.default_rng(1)
    unit = [Atoms("H", cell=[3, 4, 5, *rng.uniform(70, 110, 3)], pbc=True) for _ in range(4)]
    frames = frames_of(unit)
    expected = [a.cell.cellpar() for a in unit]
    np.testing.assert_allclose(cell(frames).evaluate(frames), expected)


def test_missing_vectors_are_completed():
    cells = np.array([[[3.0, 1, 0], [0, 0, 0], [0, 0, 0]], np.zeros((3, 3)), np.eye(3)])
    whole = complete_cells(cells)
    np.testing.assert_array_equal(whole[[0], [0]], cells[[0], [0]])
    for matrix, n in ((whole[0], 10.0), (whole[1], 1.0)):
        assert np.linalg.det(matrix) ** 2 == pytest.approx(n)


def test_masses():
    assert mass_Da("Nb") == pytest.approx(92.906, rel=1e-5)
    assert mass_Da("D") == pytest.approx(2.0141, rel=1e-4)
    for name in ("X", "Cg"):
        with pytest.raises(QuorumError, match=f"'{name}' is not an element"):
            mass_Da(name)


def test_bad_options():
    frames = frames_of(bulk("Cu").repeat(3))
    for options, sentence in (
        ({"lattice": "hcp"}, "lattice='hcp'"),
        ({"atoms_per_cell": 4}, "a divisor of the 27 atoms"),
        ({}, "expected the lattice"),
    ):
        with pytest.raises(QuorumError, match=sentence):
            lattice_parameter(frames, **options)
    atoms = Atoms("H", pbc=False)
    with pytest.raises(QuorumError, match="density: the trajectory is not periodic"):
        density(frames_of(atoms))


@pytest.mark.parametrize("periodic", [True, False])
def test_composition_of_a_slab_by_layer(periodic):
    """Wherever the slab is in its cell, and although it vibrates."""
    rng = np.random.default_rng(3)
    slab = fcc100("Cu", (4, 4, 6), a=3.6, vacuum=6.0, periodic=periodic)
    layer = slab.get_tags() - 1
    n_gold = np.array([8, 4, 1, 0, 2, 16])
    images, shifts = [], rng.uniform(-30, 30, 12)
    for shift in shifts:
        atoms = slab.copy()
        for k, n in enumerate(n_gold):
            atoms.symbols[rng.permutation(np.flatnonzero(layer == k))[:n]] = "Au"
        atoms.rattle(0.1, rng=rng)
        atoms.positions[:, 2] += shift
        if periodic:
            atoms.wrap()
        images.append(atoms)
    frames = frames_of(images)
    gold = frames.elements.index("Au")
    observable = composition(frames, layers=6)
    found = observable.evaluate(frames)
    upwards = n_gold[::-1] / 16  # the first tag is the top layer
    np.testing.assert_allclose(found[:, gold], np.tile(upwards, (12, 1)))
    np.testing.assert_allclose(found.sum(axis=1), 1)
    assert [len(axis.values) for axis in observable.axes] == [2, 6]
    if periodic:
        with pytest.raises(QuorumError, match="no vacuum along a"):
            composition(frames, layers=6, along="a")
    for wrong in (
        {"layers": 7},
        {"layers": 6.0},
        {"along": "z"},
    ):
        with pytest.raises(QuorumError, match=r"layers: got|along: got"):
            composition(frames, **wrong)
