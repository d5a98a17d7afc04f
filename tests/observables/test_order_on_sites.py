"""Chemical order of hot crystals, against that of the same atoms at rest on their sites."""

from itertools import permutations

import numpy as np
import pytest
from ase import Atoms
from ase.build import bulk, make_supercell
from ase.io import write
from observable_tools import frames_of
from scipy.spatial.transform import Rotation

from quorum_md.base.reasons import Reason
from quorum_md.errors import QuorumError
from quorum_md.observables import compute
from quorum_md.observables.lattice_sites import LATTICES, SiteFinder
from quorum_md.observables.long_range_order import long_range_order
from quorum_md.observables.order import short_range_order

NEAREST_A = 2.5
SKEWED = [[4, 1, 0], [-1, 4, 1], [1, 0, 5]]


def find_constant_A(lattice):
    return NEAREST_A / np.sqrt(LATTICES[lattice].squared_radii[0])


def make_alloy(lattice, shape, rng):
    atoms = bulk("Ni", lattice, a=find_constant_A(lattice), cubic=lattice != "sc")
    atoms = make_supercell(atoms, SKEWED) if shape == "skewed" else atoms.repeat(6)
    atoms.symbols = rng.permutation(np.resize(["Ni", "Al", "Cr"], len(atoms)))
    if shape == "vacancies":
        del atoms[rng.choice(len(atoms), len(atoms) // 20, replace=False)]
    if shape == "particle":
        radii_A = np.linalg.norm(atoms.positions - atoms.positions.mean(axis=0), axis=1)
        atoms = atoms[radii_A < atoms.cell[0, 0] / 2]
    if shape in ("slab", "open slab", "particle"):
        atoms.center(vacuum=7.3, axis=(0, 1, 2) if shape == "particle" else 2)
        atoms.pbc[2] = shape != "open slab"
    return atoms


def heat(atoms, rng, sigma_A=0.2):
    """Return a copy that vibrates, is strained, has drifted, and is turned in space."""
    hot = atoms.copy()
    hot.positions += rng.normal(0, sigma_A, hot.positions.shape) + rng.uniform(0, 20, 3)
    hot.wrap()
    turn = Rotation.from_quat(rng.normal(size=4)).as_matrix()
    hot.set_cell(hot.cell[:] * rng.uniform(0.98, 1.03, 3) @ turn, scale_atoms=True)
    return hot


def compute_in_file(name, images, folder):
    for step, atoms in enumerate(images):
        atoms.info["step"] = step
    write(folder / "run.xyz", images, format="extxyz")
    return compute(name, folder / "run.xyz")


def list_doubts(series):
    return [x.kind for x in series.notes if isinstance(x, Reason)]


@pytest.mark.parametrize("shape", ["cube", "skewed", "vacancies", "slab", "open slab", "particle"])
@pytest.mark.parametrize("lattice", LATTICES)
def test_hot_crystals_have_the_order_of_their_sites(lattice, shape):
    rng = np.random.default_rng(1)
    ideal = make_alloy(lattice, shape, rng)
    radii_A = find_constant_A(lattice) * np.sqrt(LATTICES[lattice].squared_radii[:2])
    at_rest = frames_of(ideal)
    windows_A = np.column_stack([radii_A - 0.01, radii_A + 0.01])
    expected = short_range_order(at_rest, windows_A=windows_A).evaluate(at_rest)
    frames = frames_of([heat(ideal, rng) for _ in range(4)])
    alpha = short_range_order(frames, lattice).evaluate(frames)
    np.testing.assert_allclose(alpha, np.repeat(expected, 4, axis=0), atol=1e-12)


@pytest.mark.parametrize(("lattice", "other"), [*permutations(LATTICES, 2)])
@pytest.mark.parametrize("sigma_A", [0.0, 0.1, 0.2])
def test_no_crystal_passes_for_another_lattice(lattice, other, sigma_A):
    rng = np.random.default_rng(1)
    ideal = make_alloy(lattice, "skewed", rng)
    frames = frames_of([heat(ideal, rng, sigma_A) for _ in range(4)])
    assert not SiteFinder(frames, other).place(frames).is_crystal.any()


def test_a_particle_that_turns_in_its_box():
    rng = np.random.default_rng(2)
    ideal = make_alloy("bcc", "particle", rng)
    images = [ideal.copy() for _ in range(8)]
    for k, atoms in enumerate(images[1:], 1):
        atoms.rotate(k**2, (1, 2, 3), center="COP")
        atoms.rattle(0.2, seed=k)
    frames = frames_of(images)
    alpha = short_range_order(frames, "bcc").evaluate(frames)
    np.testing.assert_allclose(alpha, np.repeat(alpha[:1], 8, axis=0), atol=1e-12)


def make_b2(repeat=4):
    return bulk("NiAl", "cesiumchloride", a=find_constant_A("bcc")).repeat(repeat)


def test_a_hot_first_frame_is_not_taken_for_the_ideal_structure(tmp_path):
    rng = np.random.default_rng(3)
    images = [make_b2() for _ in range(3)]
    for atoms in images:
        atoms.rattle(0.2, rng=rng)
    series = compute_in_file("short_range_order:bcc,shells=1,sites=first", images, tmp_path)
    np.testing.assert_allclose(series.values, -1)
    assert not list_doubts(series)
    series = compute_in_file("short_range_order:windows_A=[[1,2.69]],sites=first", images, tmp_path)
    assert list_doubts(series) == ["wrong_symmetry"]


@pytest.mark.parametrize(("sigma_A", "doubts"), [(0.01, []), (0.15, ["wrong_symmetry"])])
def test_two_grains_are_doubted_if_their_shells_overlap(sigma_A, doubts, tmp_path):
    grain = make_b2(7)
    turned = grain.copy()
    turned.rotate(35, (1, 2, 0), center="COP")
    turned.translate([36, 0, 0])
    atoms = grain + turned
    atoms.center(vacuum=8)
    atoms.rattle(sigma_A, seed=1)
    series = compute_in_file("short_range_order:bcc,shells=1", [atoms], tmp_path)
    assert list_doubts(series) == doubts
    assert doubts or np.allclose(series.values, -1)


def make_ordered(name):
    if name in ("L12", "L10"):
        atoms = bulk("Cu", "fcc", a=find_constant_A("fcc"), cubic=True)
        atoms.symbols[: 1 if name == "L12" else 2] = "Au"
        return atoms.repeat(4)
    if name == "B32":
        atoms = make_b2()
        steps = np.rint(atoms.positions / find_constant_A("bcc") * 2).sum(axis=1)
        atoms.symbols = np.where(steps % 4 < 2, "Na", "Tl")
        return atoms
    if name == "B2":
        return make_b2()
    constant_A = 2 * NEAREST_A if name == "rocksalt" else find_constant_A("diamond")
    return bulk("ZnS", name, a=constant_A, cubic=True).repeat(3)


@pytest.mark.parametrize(
    ("name", "lattice", "vector", "expected"),
    [
        ("B2", "bcc", None, 1),
        ("B2", "bcc", (0.5, 0.5, 0.5), 0),
        ("B32", "bcc", (0.5, 0.5, 0.5), 1),
        ("B32", "bcc", None, 0),
        ("L12", "fcc", None, 1),
        ("L10", "fcc", None, 1),
        ("rocksalt", "sc", None, 1),
        ("zincblende", "diamond", None, 1),
    ],
)
def test_long_range_order_of_superlattices(name, lattice, vector, expected):
    rng = np.random.default_rng(4)
    frames = frames_of([heat(make_ordered(name), rng) for _ in range(3)])
    eta = long_range_order(frames, lattice, wave_vector=vector).evaluate(frames)
    np.testing.assert_allclose(eta, np.full((3, 2), expected), atol=1e-9)


def test_long_range_order_is_that_of_bragg_and_williams():
    """With w of the 64 sites of each sublattice wrong, S = 1 − 2w/64."""
    rng = np.random.default_rng(5)
    images = [make_b2() for _ in range(5)]
    for k, atoms in enumerate(images):
        atoms.symbols[: 16 * k] = ["Al", "Ni"] * (8 * k)
    frames = frames_of([heat(atoms, rng) for atoms in images])
    eta = long_range_order(frames, "bcc").evaluate(frames)
    np.testing.assert_allclose(eta[:, 0], [1, 0.75, 0.5, 0.25, 0], atol=1e-9)


def test_long_range_order_of_a_random_alloy():
    """Each of the N − 1 waves has the same share of c (1 − c), and fcc has three of them."""
    rng = np.random.default_rng(6)
    images = [make_ordered("L12") for _ in range(400)]
    for atoms in images:
        atoms.numbers = rng.permutation(atoms.numbers)
    frames = frames_of(images)
    squares = long_range_order(frames, "fcc").evaluate(frames)[:, 0] ** 2
    assert squares.mean() == pytest.approx(3 / 255, abs=3 * squares.std() / 20)


def test_long_range_order_refuses_what_has_none(tmp_path):
    gas = Atoms("Ni64Al64", np.random.default_rng(7).uniform(0, 11.5, (128, 3)), cell=[11.5] * 3)
    gas.pbc = True
    for name, atoms, words in (
        ("long_range_order:bcc", gas, "do not form a single bcc crystal"),
        ("long_range_order:fcc", make_b2(), "do not form a single fcc crystal"),
        ("long_range_order:bcc,wave_vector=(0.5,0.5,0.5)", make_b2(3), "no wave .* fits"),
        ("long_range_order:bcc,wave_vector=(1,1,0)", make_b2(), "no Bragg reflection of bcc"),
    ):
        with pytest.raises(QuorumError, match=words):
            compute_in_file(name, [atoms], tmp_path)
