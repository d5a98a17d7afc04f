"""Vectors and tensors that turn with the structure, and dipoles of periodic cells."""

import ase.io
import numpy as np
import pytest
from ase import Atoms
from ase.build import bulk
from scipy.spatial.transform import Rotation

from quorum_md.cli import main
from quorum_md.errors import QuorumError, QuorumWarning
from quorum_md.models.committee import save
from quorum_md.models.density import dipole_branches
from quorum_md.models.density.dipole_branches import find_reference_quanta
from quorum_md.models.density.tensors import fit_tensor
from quorum_md.models.metatomic import FileOutput
from quorum_md.neighbours import NeighborList
from water_like import bonds_of, water

CUTOFF_A = 3.0
WATER = {"O": -2, "H": 1}


def turned(atoms, matrix, rng):
    """A rotated, moved and wrapped copy with its atoms in another order, and this order."""
    order = rng.permutation(len(atoms))
    other = Atoms(atoms.numbers, atoms.positions @ matrix.T, cell=atoms.cell @ matrix.T, pbc=True)
    other.translate(rng.uniform(0, 5, 3))
    other.wrap()
    return other[order], order


@pytest.fixture(scope="module")
def shipped():
    return FileOutput("water-dipole"), FileOutput("water-polarisability")


@pytest.mark.parametrize("sign", [1, -1])
def test_shipped_models_turn_exactly(shipped, sign):
    rng = np.random.default_rng(0)
    atoms, matrix = water(rng), sign * Rotation.random(random_state=1).as_matrix()
    other, _ = turned(atoms, matrix, rng)
    dipole, polarisability = shipped
    assert dipole(atoms).shape == (32, 3) and polarisability(atoms).shape == (32, 3, 3)
    np.testing.assert_allclose(dipole(other), dipole(atoms) @ matrix.T, atol=1e-7)
    expected = matrix @ polarisability(atoms) @ matrix.T
    np.testing.assert_allclose(polarisability(other), expected, atol=1e-7)


def of_atoms(atoms):
    """A tensor (N, 3, 3) without symmetry: 2 + the product of two sums over neighbours."""
    finder = NeighborList(cutoff=CUTOFF_A, full_list=True)
    i, r, d = finder.compute(atoms.positions, atoms.cell.array, True, "iDd")
    sums = np.zeros((2, len(atoms), 3))
    for total, power in zip(sums, (1, 4), strict=True):
        np.add.at(total, i, r * ((1 - (d / CUTOFF_A) ** 2) ** 2 * (2 / d) ** power)[:, None])
    return 2 * np.eye(3) + sums[0][:, :, None] * sums[1][:, None]


def test_a_tensor_of_atoms_is_learnt_with_calibrated_members(tmp_path):
    rng = np.random.default_rng(0)
    frames = [bulk("Cu", "sc", 2.3) * (3, 3, 2) for _ in range(24)]
    for atoms in frames:
        atoms.rattle(0.25, rng=rng)
        atoms.arrays["born"] = of_atoms(atoms).reshape(-1, 9) + rng.normal(0, 0.003, (18, 9))
    fit = fit_tensor(frames[:16], "born", "tensor", cutoff_A=CUTOFF_A, n_members=16)
    save(fit.model, tmp_path / "born.pt")
    model = FileOutput(tmp_path / "born.pt", per_atom=True)
    members = np.concatenate([model(atoms) for atoms in frames[16:]], axis=1)
    exact = np.concatenate([of_atoms(atoms) for atoms in frames[16:]])
    errors = members.mean(axis=0) - exact
    antisymmetric = [(x - x.swapaxes(1, 2)).std() for x in (errors, exact)]
    assert errors.std() < 0.03 * (exact - 2 * np.eye(3)).std()
    assert antisymmetric[0] < 0.1 * antisymmetric[1]
    labels = np.concatenate([atoms.arrays["born"] for atoms in frames[16:]]).reshape(-1, 3, 3)
    z = (members.mean(axis=0) - labels) / members.std(axis=0, ddof=1)
    assert 0.7 < z.std() < 1.5

    matrix = -Rotation.random(random_state=2).as_matrix()
    other, order = turned(frames[20], matrix, rng)
    expected = matrix @ model(frames[20])[:, order] @ matrix.T
    np.testing.assert_allclose(model(other), expected, atol=1e-7)
    whole = FileOutput(tmp_path / "born.pt")(other)
    np.testing.assert_allclose(whole, expected.sum(axis=1), atol=1e-7)


def molecular_dipoles(atoms):
    """(molecules, 3) dipoles of bonds whose charges grow with their length."""
    bonds = bonds_of(atoms)
    return (bonds * (0.3 + 0.2 * np.linalg.norm(bonds, axis=2, keepdims=True))).sum(axis=1)


@pytest.fixture(scope="module")
def liquid():
    """Wrapped frames with the dipoles of the cell, each on a branch by chance, and of molecules."""
    rng = np.random.default_rng(1)
    frames = [water(rng) for _ in range(44)]
    for atoms in frames:
        dipoles = molecular_dipoles(atoms)
        atoms.info["M"] = dipoles.sum(axis=0) + rng.integers(-1, 2, 3) @ atoms.cell.array
        atoms.arrays["mu"] = np.where(atoms.numbers[:, None] == 8, dipoles.repeat(3, 0), np.nan)
        atoms.wrap()
    return frames


def test_dipoles_on_any_branch_and_in_debye(liquid, tmp_path, capsys):
    frames = [atoms.copy() for atoms in liquid[:40]]
    for atoms in frames:
        atoms.info["M"] = atoms.info["M"] * 4.803205
        del atoms.arrays["mu"]
    ase.io.write(tmp_path / "dft.extxyz", frames)
    words = f"fit {tmp_path}/dft.extxyz -o {tmp_path}/M.pt --property M --as dipole --members 4"
    words += " --formal-charges o=-2,H=1 --cutoff 1.4"
    assert main(words.split()) == 2
    assert "on no branch do the dipoles follow" in capsys.readouterr().err
    assert main([*words.split(), "--property-unit", "debye"]) == 0
    printed = capsys.readouterr()
    assert "of 40 dipoles were on another branch" in printed.err
    assert 0 < float(printed.out.partition("off by ")[2].split()[0]) < 5
    model = FileOutput(tmp_path / "M.pt", "M")
    for atoms in liquid[40:]:
        exact = molecular_dipoles(atoms).sum(axis=0)
        np.testing.assert_allclose(model(atoms).mean(axis=0), exact, atol=0.01)


def test_dipoles_of_molecules_at_their_centres(liquid):
    options = {"cutoff_A": 1.4, "n_members": 4}
    with pytest.raises(QuorumError, match="name them with --centres"):
        fit_tensor(liquid[:12], "mu", "dipole", **options)
    fit = fit_tensor(liquid[:12], "mu", "dipole", centres=["O"], **options)
    assert fit.errors.shape == (12 * 8, 3) and fit.errors.std() < 0.003 * fit.size.mean()


def test_an_ionic_crystal_with_anomalous_charges():
    """Born charges ±1.3 about a centrosymmetric crystal; labels are reduced as a Berry phase is."""
    rng, frames, local = np.random.default_rng(0), [], []
    for _ in range(30):
        atoms = bulk("NaCl", "rocksalt", 5.6) * (3, 1, 1)
        charges, moves = np.where(atoms.numbers == 11, 1, -1), rng.normal(0, 0.03, (6, 3))
        atoms.positions += moves
        local.append(0.3 * charges @ moves)
        reduced = (charges @ atoms.positions + local[-1]) @ np.linalg.inv(atoms.cell)
        atoms.info["M"] = (reduced - np.rint(reduced)) @ atoms.cell.array
        atoms.wrap()
        frames.append(atoms)
    options = {"cutoff_A": 3.5, "n_members": 4}
    with pytest.warns(QuorumWarning, match="another branch"):
        fit = fit_tensor(frames, "M", "dipole", formal_charges={"Na": 1, "Cl": -1}, **options)
    assert np.sqrt(6) * fit.errors.std() < 0.05 * np.std(local)
    with pytest.raises(QuorumError, match="on no branch|between two branches"):
        fit_tensor(frames, "M", "dipole", formal_charges={"Na": 0, "Cl": 0}, **options)


def test_a_ferroelectric_whose_dipole_exceeds_the_quantum():
    """A third of the structures are nearly centrosymmetric, the others in two polar states."""
    rng = np.random.default_rng(0)
    features = rng.normal(0, 0.02, (60, 3, 1))
    features[:, 2, 0] += np.repeat([0, 1, -1], 20)
    exact = 5.2 * features[..., 0]
    frames, labels = [Atoms("H", cell=[4, 4, 4], pbc=True)] * 60, (exact + 2) % 4 - 2
    local, n_moved = dipole_branches.on_one_branch(frames, labels, 0 * labels, features, "M")
    np.testing.assert_allclose(local, exact, atol=1e-12)
    assert n_moved == 40


def test_branches_that_the_data_do_not_decide():
    """Two polar states with nothing between them may differ by any number of quanta."""
    frames = [Atoms("H", cell=[4, 4, 4], pbc=True)] * 20
    features = np.zeros((20, 3, 1))
    features[:, 0, 0] = np.repeat([1, -1], 10)
    with pytest.raises(QuorumError, match="structure 10: its M fits on two branches"):
        dipole_branches.on_one_branch(
            frames, 3 * features[..., 0], np.zeros((20, 3)), features, "M"
        )


def domains(signs, quanta, spread):
    """Frames, Berry phases, exact dipoles and features of domains whose dipole is some quanta."""
    rng = np.random.default_rng(0)
    features = rng.normal(0, spread, (60, 3, 1))
    features[:, 2, 0] += np.resize(signs, 60)
    exact = 4 * quanta * features[..., 0] + rng.normal(0, 0.02, (60, 3))
    return [Atoms("H", cell=[4, 4, 4], pbc=True)] * 60, (exact + 2) % 4 - 2, exact, features


@pytest.mark.parametrize("signs", [[1], [1, -1]])
@pytest.mark.parametrize("quanta", [1.2, 2.5, 7.9])
def test_domains_that_are_many_quanta_from_their_labels(signs, quanta):
    frames, labels, exact, features = domains(signs, quanta, 0.02)
    local, _ = dipole_branches.on_one_branch(frames, labels, 0 * labels, features, "M")
    np.testing.assert_allclose(local, exact, atol=1e-12)


def test_a_domain_that_does_not_tell_its_branch():
    frames, labels, _, features = domains([1], 1.2, 0.004)
    with pytest.raises(QuorumError, match="about as well if all labels move"):
        dipole_branches.on_one_branch(frames, labels, 0 * labels, features, "M")


@pytest.mark.parametrize("signs", [[1], [1, -1]])
@pytest.mark.parametrize("halves", [[0.5, 0.5, 0.5], [0, 0, 0.5]])
def test_labels_with_or_without_the_half_quantum_of_the_reference(signs, halves):
    frames, labels, exact, features = domains(signs, 2.2, 0.04)
    reference = np.tile(halves, (60, 1))
    others = 4 * reference, features, "M", reference
    with pytest.warns(QuorumWarning, match="counted from a centrosymmetric"):
        without, _ = dipole_branches.on_one_branch(frames, labels, *others)
    whole, _ = dipole_branches.on_one_branch(frames, labels + 4 * reference, *others)
    np.testing.assert_allclose([without, whole], [exact, exact], atol=1e-12)


@pytest.mark.parametrize(
    ("formula", "of_cations_e"), [("KNbO3", (1, 5)), ("PbTiO3", (2, 4)), ("BiFeO3", (3, 3))]
)
def test_the_reference_of_a_polar_perovskite_is_the_cubic_one(formula, of_cations_e):
    sites = np.array([[0, 0, 0], [1, 1, 1], [1, 1, 0], [1, 0, 1], [0, 1, 1]]) / 2
    unit = Atoms(formula, scaled_positions=sites, cell=[4, 4, 4.2], pbc=True)
    charges_e = np.zeros(100)
    charges_e[unit.numbers[:3]] = *of_cations_e, -2
    frames = [unit * repeats for repeats in (1, 2, 3, (1, 1, 2))]
    exact = [np.round(charges_e[x.numbers] @ x.get_scaled_positions(), 6) % 1 for x in frames]
    for atoms in frames:
        atoms.positions[:, 2] += 0.7 + np.resize([0, 0.16, 0.46, 0.48, 0.48], len(atoms))
        atoms.rattle(0.08)
    np.testing.assert_array_equal(find_reference_quanta(frames, charges_e), exact)


def test_six_numbers_are_in_the_order_of_voigt(liquid):
    frames = [atoms.copy() for atoms in liquid[:30]]
    for atoms in frames:
        bonds = bonds_of(atoms).reshape(-1, 3)
        atoms.info["alpha"] = (bonds.T @ bonds)[[0, 1, 2, 1, 0, 0], [0, 1, 2, 2, 2, 1]]
    fit = fit_tensor(frames, "alpha", "polarisability", cutoff_A=1.4, n_members=4)
    assert fit.errors.std() < 0.01 * fit.size.mean()


def test_a_label_between_two_branches(liquid):
    frames = [atoms.copy() for atoms in liquid]
    frames[7].info["M"] = frames[7].info["M"] + 0.45 * frames[7].cell[0]
    with pytest.raises(QuorumError, match="structure 7: its M lies between two branches"):
        fit_tensor(frames, "M", "dipole", formal_charges=WATER, cutoff_A=1.4, n_members=4)


@pytest.mark.parametrize(
    "name, kind, options, message",
    [
        ("M", "dipole", {}, "periodic structure needs them"),
        ("M", "dipole", {"formal_charges": {"O": -2}}, "all of H, O"),
        ("M", "dipole", {"formal_charges": {"O": -0.8, "H": 0.4}}, "whole numbers"),
        ("M", "dipole", {"formal_charges": {"O": -1, "H": 1}}, "add up to 8"),
        ("M", "dipole", {"unit": "nm"}, "expected e\\*angstrom, debye"),
        ("M", "vector", {"formal_charges": WATER}, "expected dipole"),
        ("M", "vector", {"centres": ["C"]}, "--centres"),
        ("M", "vector", {"n_members": 32}, "44 labels are too few.* or --members 22"),
        ("M", "vector", {"cutoff_A": 0.3}, "some neighbours are within"),
        ("M", "tensor", {}, "has 3 numbers, expected 6 or 9"),
        ("dipole", "vector", {}, "has no dipole, but mu, M"),
    ],
)
def test_fits_that_are_refused(liquid, name, kind, options, message):
    with pytest.raises(QuorumError, match=message):
        fit_tensor(liquid, name, kind, **{"n_members": 4, **options})


@pytest.mark.parametrize(
    "words, message",
    [
        ("--property M", "or --as for a vector"),
        ("--as dipole", "needs --property"),
        ("--property M --centres O", "--centres: needs --as"),
        ("--property M --as vector --held-out other.extxyz", "--held-out: is not used"),
        ("--property M --as Polarizability --json", "--json: is not used"),
        ("--property M --as vector --features hea25", "--features: is not used"),
    ],
)
def test_options_that_do_not_go_together(words, message, tmp_path, capsys):
    assert main(["fit", "dft.extxyz", "-o", str(tmp_path / "M.pt"), *words.split()]) == 2
    assert message in capsys.readouterr().err
