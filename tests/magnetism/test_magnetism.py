"""Spins against exact answers: two of them, and the simple cubic lattice."""

import json
from dataclasses import replace
from pathlib import Path

import numpy as np
import pytest
from ase import Atoms
from ase.build import bulk
from ase.io import write
from ase.neighborlist import neighbor_list
from scipy.special import logsumexp

from exact_series import ar1
from quorum_md.base.outputs import ReportFile, TableFile
from quorum_md.cli import main
from quorum_md.errors import QuorumError, QuorumWarning
from quorum_md.magnetism import Couplings, Lattice, Spins, curie_temperature, read_couplings
from quorum_md.magnetism.curie import judge
from quorum_md.magnetism.estimates import Pooled, with_errors
from quorum_md.magnetism.spins import Sampled
from quorum_md.units import BOLTZMANN_EV_K

KELVIN = np.array([300.0, 450.0, 700.0])


def pair(*tensors_meV):
    """Two spins; each tensor is a member."""
    atoms = Atoms("Fe2", [[0, 0, 0], [2, 0, 0]], cell=[9, 9, 9], pbc=True)
    there = np.array(tensors_meV) / 2e3  # the pair counts from both of its ends
    both = np.stack([there, there.transpose(0, 2, 1)], axis=1)
    return Couplings(atoms, np.array([[0, 1, 0, 0, 0], [1, 0, 0, 0, 0]]), both)


def exact(tensor_eV, anisotropies_eV, kT):
    """Mean energy of two spins with S·T S′, S·A S and S′·A′ S′, by quadrature."""
    cosine, weight = np.polynomial.legendre.leggauss(24)
    phi = np.arange(48) * 2 * np.pi / 48
    sine = np.sqrt(1 - cosine**2)[:, None]
    x, y = sine * np.cos(phi), sine * np.sin(phi)
    spins = np.stack([x, y, np.broadcast_to(cosine[:, None], x.shape)], axis=-1).reshape(-1, 3)
    one, other = (np.einsum("na,ab,nb->n", spins, matrix, spins) for matrix in anisotropies_eV)
    energy = -(spins @ tensor_eV @ spins.T) - one[:, None] - other
    weights = np.log(np.repeat(weight, 48))
    exponent = weights[:, None] + weights - energy / kT
    return float((np.exp(exponent - logsumexp(exponent)) * energy).sum())


@pytest.mark.slow
def test_energies_of_two_spins():
    """Exchange, Dzyaloshinskii-Moriya vector and anisotropies, which differ between atoms and
    members, at any temperature."""
    twist = np.array([[0, 20.0, -8], [-20, 0, 12], [8, -12, 0]])
    members = [60 * np.eye(3) + twist, 45 * np.eye(3) + np.diag([0, 5.0, -9])]
    easy, hard = 0.015 * np.outer([0, 0.6, 0.8], [0, 0.6, 0.8]), np.diag([0, -0.02, 0.01])
    anisotropies = np.array([[easy, hard], [easy, 0 * hard]])
    couplings = replace(pair(*members), anisotropy_eV=anisotropies)
    lattice = Lattice(couplings, (1, 1, 1))
    grid = 350.0, 600.0
    right = [
        [exact(1e-3 * one, of_atoms, BOLTZMANN_EV_K * T) for T in grid]
        for one, of_atoms in zip(members, anisotropies, strict=True)
    ]
    z = []
    for seed in range(5, 10):
        run = Spins(lattice, KELVIN, seed).run(1000)

        def energies(kept, run=run):
            pool = Pooled(run, kept)
            origin = run.energies_eV[kept].mean()
            weights = [(k, pool.weights(k, T)) for k in (0, 1, -1) for T in grid]
            return np.array([w @ pool.energies_eV[:, k] + origin for k, w in weights]).reshape(3, 2)

        found = with_errors(energies, 1000)
        z.append((found.members - right) / found.sampling_error)
    z = np.array(z)
    assert abs(z.mean()) < 0.6 and 0.7 < np.sqrt((z**2).mean()) < 1.5


def nearest(cell, kelvin=1000.0, between_layers=1.0):
    """Couplings J of all nearest neighbours, J/k_B in K."""
    closest = neighbor_list("d", cell, 3.1).min()
    i, j, shift, _ = neighbor_list("ijSd", cell, closest + 0.01)
    size = np.where(shift[:, 2] == 0, 1, between_layers) * kelvin * BOLTZMANN_EV_K / 2
    return Couplings(cell, np.column_stack([i, j, shift]), size[None, :, None, None] * np.eye(3))


SIMPLE_CUBIC = Atoms("Fe", cell=[3, 3, 3], pbc=True)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("n_spins", "seeds", "largest_error"),
    [(64, range(2), 0.03), (512, range(8), 0.01)],
)
def test_exact_curie_temperatures(n_spins, seeds, largest_error):
    """Heisenberg's model: 1.4429, 2.054 and 3.176 J/k_B; the error bars hold the finite size."""
    lattices = {
        1442.9: SIMPLE_CUBIC,
        2054.0: bulk("Fe", "bcc", a=3.0),
        3176.0: bulk("Fe", "fcc", a=3.0),
    }
    z = []
    for right, cell in lattices.items():
        for seed in seeds:
            found = curie_temperature(nearest(cell), n_spins=n_spins, n=800, seed=seed)
            z.append((found.curie_K.value - right) / found.curie_K.sampling_error)
            assert found.curie_K.sampling_error < largest_error * right
    assert abs(np.mean(z)) < 0.8 and 0.3 < np.sqrt(np.mean(np.square(z))) < 1.4


@pytest.mark.parametrize(
    "tau, start, size_error_K, verdict, advice",
    [
        (2, 0, 10, "ok", ""),
        (2, 0, 30, "doubtful", "--spins"),
        (2, 30, 10, "doubtful", "relaxes"),
        (2000, 0, 10, "invalid", "--measurements"),
    ],
)
def test_verdict(tau, start, size_error_K, verdict, advice):
    """It rests on the order at the temperature that is nearest to the transition."""
    rng = np.random.default_rng(0)
    order2 = 1 + 0.01 * rng.normal(size=(1000, 3))
    order2[:, 1] = 1 + 0.01 * (ar1(rng, tau, (1000,)) + start * np.exp(-np.arange(1000) / 100))
    run = Sampled(np.array([800.0, 990.0, 1200.0]), np.zeros((1000, 3, 1)), order2, 512)
    found, reasons = judge(run, 1000.0, size_error_K)
    assert found == verdict
    assert advice in " ".join(map(str, reasons)) and bool(reasons) == bool(advice)


@pytest.mark.slow
def test_weakly_coupled_layers():
    """J′ = J/20: 783 K for J/k_B = 1000 K, by cluster updates of up to 13824 spins."""
    layers = nearest(SIMPLE_CUBIC, between_layers=0.05)
    results = [curie_temperature(layers, n=200, seed=seed).curie_K for seed in range(3)]
    z = [(result.value - 783) / result.sampling_error for result in results]
    # chains differ between processors, so that one seed is beyond two errors on some of them
    assert abs(np.sum(z)) < 3 * len(z) ** 0.5 and max(x.sampling_error for x in results) < 20
    with pytest.raises(QuorumWarning, match="--spins 25000"):  # warnings are errors here
        curie_temperature(nearest(SIMPLE_CUBIC, between_layers=1e-3))


@pytest.mark.slow
@pytest.mark.parametrize("sign", [1, -1])
def test_curie_temperature_of_the_simple_cubic_lattice(tmp_path, sign):
    """1.4429 J/k_B, of parallel and of antiparallel order; doi:10.1103/PhysRevB.48.3249."""
    unit = 1e3 * BOLTZMANN_EV_K  # of 1 K in meV
    table = tmp_path / "couplings.dat"
    table.write_text(f"# Å, meV\n3.0 {sign * 480 * unit} {sign * 520 * unit}\n")
    cell = Atoms("Fe", cell=[3, 3, 3], pbc=True)
    found = curie_temperature(read_couplings([str(table)], cell), n_spins=512, n=800, seed=3)
    assert abs(found.curie_K.value - 1442.9) < 3 * found.curie_K.sampling_error < 60
    # both members are exactly 4 % from the mean
    assert found.curie_K.members == pytest.approx([1385.2, 1500.6], abs=25)
    assert found.curie_K.model_error == pytest.approx(81.6, abs=8)
    assert found.mean_field_K == pytest.approx([1920, 2080])
    assert found.curves.value[0, 0] > 0.7 > 0.3 > found.curves.value[-1, 0]


def test_pairs_given_from_one_end_and_atoms_without_spins(tmp_path):
    """Each pair still counts twice; an atom without couplings has no spin."""
    atoms = Atoms("OFeFe", [[1, 1, 1], [0, 0, 0], [2, 0, 0]], cell=[4, 4, 4], pbc=True)
    pairs = np.array([[1, 2, 0, 0, 0], [1, 1, 0, 1, 0], [2, 1, 0, 0, 0]])
    found = []
    for n in (2, 3):
        atoms.info |= {"exchange_pairs": pairs[:n], "exchange": np.array([7.0, 5.0, 7.0])[:n]}
        write(tmp_path / "one.extxyz", atoms)
        found.append(read_couplings([str(tmp_path / "one.extxyz")]))
        assert str(found[-1].atoms.symbols) == "Fe2" and len(found[-1].pairs) == 4
    assert (found[0].pairs == found[1].pairs).all()
    assert found[0].tensors_eV == pytest.approx(found[1].tensors_eV)
    atoms.info["exchange_unit"] = "eV"
    write(tmp_path / "one.extxyz", atoms)
    in_eV = read_couplings([str(tmp_path / "one.extxyz")])
    assert in_eV.tensors_eV == pytest.approx(1e3 * found[1].tensors_eV)


@pytest.mark.slow
def test_order_with_several_equivalent_patterns():
    """Antiparallel second neighbours on the fcc lattice, as in NiO, with the rounding of a file."""
    cell = bulk("Ni", "fcc", a=4.0, cubic=True)
    i, j, shift, d = neighbor_list("ijSd", cell, 4.1)
    values = np.where(d > 3.5, -19.0, 1.0) + 1e-3 * np.random.default_rng(0).standard_normal(len(d))
    pairs = np.column_stack([i, j, shift])
    couplings = Couplings(cell, pairs, 1e-3 * values[None, :, None, None] * np.eye(3))
    lattice = Lattice(couplings, (2, 2, 2))
    assert lattice.patterns.shape[1] == 4
    assert lattice.mean_field_K == pytest.approx(2 * 6 * 19e-3 / 3 / BOLTZMANN_EV_K, rel=1e-3)
    found = curie_temperature(couplings, n_spins=256, n=300)
    # nearly four simple cubic lattices, which hardly see each other: 0.72 of mean-field theory
    assert 0.6 < found.curie_K.value / lattice.mean_field_K[0] < 0.8
    assert found.curves.value[0, 0] > 0.7


def test_weak_spins_count_in_the_magnetisation():
    """Parallel spins have m = 1, also where one sublattice is held ten times as strongly."""
    cell = bulk("FeCo", "cesiumchloride", a=2.9)
    i, j, shift, d = neighbor_list("ijSd", cell, 3.0)
    values = np.where((i == 0) & (j == 0), 10.0, np.where(i == j, 0.0, 1.0))
    pairs = np.column_stack([i, j, shift])
    lattice = Lattice(
        Couplings(cell, pairs, 1e-3 * values[None, :, None, None] * np.eye(3)), [2] * 3
    )
    assert Spins(lattice, np.array([0.1, 0.2]), 0).run(5).order2 == pytest.approx(1, abs=0.01)


def layer(*, chain=False):
    """One atom with J = 80 meV a pair to its neighbours in a square lattice."""
    cell = Atoms("Fe", cell=[3, 3, 15], pbc=True)
    pairs = np.array([[0, 0, 1, 0, 0], [0, 0, 0, 1, 0]])[: 1 if chain else 2]
    pairs = np.concatenate([pairs, -pairs])
    return Couplings(cell, pairs, 0.04 * np.ones((1, len(pairs), 1, 1)) * np.eye(3))


UP = np.diag([0, 0, 1.0])


@pytest.mark.slow
def test_a_layer_orders_with_an_easy_axis_only():
    """A strong one makes it nearly Ising's model: kT = 2 J/ln(1 + √2) with J = 80 meV a pair."""
    cases = [
        layer(),
        replace(layer(), anisotropy_eV=-0.01 * UP),  # an easy plane
        replace(layer(), tensors_eV=layer().tensors_eV * np.diag([1.1, 1.1, 1])),
    ]
    for couplings in cases:
        with pytest.raises(QuorumError, match="easy-axis"):
            curie_temperature(couplings, n_spins=64)
    with pytest.raises(QuorumError, match="chain"):
        curie_temperature(layer(chain=True), n_spins=64, easy_axis_eV=UP)
    found = curie_temperature(replace(layer(), anisotropy_eV=3 * UP), n_spins=144, n=600)
    assert found.n_spins == (36, 144)
    assert 0.92 < found.curie_K.value / (0.16 / np.log(1 + 2**0.5) / BOLTZMANN_EV_K) < 0.98


def test_one_anisotropy_is_stated_once():
    """An anisotropy in the couplings acts as the option does; both together are refused."""
    own = replace(layer(), anisotropy_eV=0.01 * UP)
    found = curie_temperature(own, n_spins=64, n=100)
    other = curie_temperature(layer(), n_spins=64, n=100, easy_axis_eV=0.01 * UP)
    assert found.curie_K.value == other.curie_K.value
    with pytest.raises(QuorumError, match="already"):
        curie_temperature(own, n_spins=64, n=100, easy_axis_eV=0.01 * UP)


def test_progress_in_a_log(monkeypatch, capsys):
    """Lines for the whole job, not for each of its runs."""
    monkeypatch.setattr("quorum_md.errors._LINE_S", 0)
    curie_temperature(layer(), n_spins=64, n=100, easy_axis_eV=0.1 * UP)
    lines = capsys.readouterr().err.splitlines()
    percent = [int(line.split()[2]) for line in lines if "of 100 %" in line]
    assert len(percent) > 10 and percent == sorted(percent) and percent[-1] == 100


def test_couplings_that_cannot_be_used(tmp_path):
    path, cell = tmp_path / "couplings.dat", Atoms("Fe", cell=[3, 3, 3], pbc=True)
    cases = {"3.0 ten\n": "distance", "2.0 10\n": "2 Å apart", "3.0 10\n": "--structure"}
    cases["3.0 0\n"] = "nothing orders"
    for text, word in cases.items():
        path.write_text(text)
        with pytest.raises(QuorumError, match=word):
            read_couplings([str(path)], None if "structure" in word else cell)
    path.write_text("Exchange:\nnothing\n")
    with pytest.raises(QuorumError, match="TB2J"):
        read_couplings([str(path)])


def test_an_error_below_one_kelvin_is_not_zero(tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    write("cell.cif", Atoms("Fe", cell=[3, 3, 3], pbc=True))
    Path("j.dat").write_text("3.0 0.041 0.043\n")  # orders at 1.4 K
    words = ["curie", "j.dat", "--structure", "cell.cif", "--spins", "64", "--measurements", "100"]
    assert main(words) == 0
    assert capsys.readouterr().out.count(" ± 0.") == 2


def test_command(tmp_path, monkeypatch, capsys):
    """Figure, columns and numbers; impossible requests are refused before the run."""
    monkeypatch.chdir(tmp_path)
    write("cell.cif", Atoms("Fe", cell=[3, 3, 3], pbc=True))
    Path("j.dat").write_text("3.0 41 43\n")
    words = ["curie", "j.dat", "--spins", "64", "--measurements", "100"]
    assert main(words) == 2
    assert "--structure" in capsys.readouterr().err
    words += ["--structure", "cell.cif", "--range", "700", "2000"]
    assert main([*words, "--plot", "curie.png", "--table", "curie.dat"]) == 0
    said = capsys.readouterr().out
    assert "(model)" in said and "upper bound" in said and "lattices of 8 and 64 spins" in said
    TableFile("curie.dat").check()  # the same command may replace it
    assert np.loadtxt("curie.dat").shape == (3 * 40, 6)
    assert Path("curie.png").stat().st_size > 20_000
    assert main([*words, "--easy-axis", "5", "0", "0", "1", "--json", "curie.json"]) == 0
    ReportFile("curie.json").check()
    found = json.loads(Path("curie.json").read_text())
    capsys.readouterr()
    assert 1000 < found["curie_temperature_K"] < 2000 and len(found["members_K"]) == 2
    assert (found["mean"], found["members"]) == (found["curie_temperature_K"], found["members_K"])
    assert (found["verdict"] == "ok") == (not found["reasons"])
    assert main([*words[:-2], "100", "200"]) == 2
    assert "--range" in capsys.readouterr().err
