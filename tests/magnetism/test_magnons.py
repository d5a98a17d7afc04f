"""Magnon energies and stiffness against exact dispersions. Energies are in meV, lengths in Å."""

import json
from dataclasses import replace
from functools import cache
from itertools import product
from pathlib import Path

import numpy as np
import pytest
from ase import Atoms
from ase.build import bulk, graphene
from ase.calculators.singlepoint import SinglePointCalculator
from ase.io import write
from scipy.special import gammaincc

from described_keys import undescribed
from quorum_md.base.reasons import Kind
from quorum_md.cli import main
from quorum_md.errors import QuorumError
from quorum_md.magnetism import Couplings, magnons, read_couplings
from quorum_md.magnetism.curie import judge_order
from quorum_md.magnetism.magnon_verdict import of_sum
from quorum_md.magnetism.stiffness import LongWaves
from quorum_md.neighbours import NeighborList

CUBIC = Atoms("Fe", cell=[3, 3, 3], pbc=True)
CHAIN = Atoms("Fe", cell=[3, 20, 20], pbc=True)
WAVES = np.random.default_rng(0).uniform(-1.5, 1.5, (20, 3))
UP = np.diag([0, 0, 1e-3])
TB2J = Path(__file__).with_name("tb2j")


def coupled(atoms, reach, exchange, dm=None, members=(1.0,)):
    """J = exchange(distance, i, j) and D = dm(vector, i), times a factor for each member."""
    finder = NeighborList(cutoff=reach, full_list=True)
    i, j, cells, vectors = finder.compute(atoms.positions, atoms.cell.array, True, "ijSD")
    values = exchange(np.linalg.norm(vectors, axis=1), i, j) if callable(exchange) else exchange
    tensors = np.broadcast_to(values, len(i))[:, None, None] * np.eye(3)
    if dm is not None:
        tensors = tensors + np.cross(dm(vectors, i)[:, None], np.eye(3))
    pairs = np.column_stack([i, j, cells]).astype(np.int64)
    return Couplings(atoms, pairs, 1e-3 * np.multiply.outer(members, tensors))


def kinds(result):
    return {*result.reason_kinds}


@pytest.mark.parametrize(
    "atoms, reach, z, gamma",
    [
        (CUBIC * (2, 1, 3), 3.1, 6, np.cos(3 * WAVES).mean(axis=1)),
        (bulk("Fe", "bcc", a=3, cubic=True), 2.7, 8, np.cos(1.5 * WAVES).prod(axis=1)),
        (
            bulk("Ni", "fcc", a=3, cubic=True),
            2.2,
            12,
            (np.cos(1.5 * WAVES) * np.roll(np.cos(1.5 * WAVES), 1, axis=1)).mean(axis=1),
        ),
    ],
)
def test_cubic_ferromagnets(atoms, reach, z, gamma):
    """ħω = 2 g z J (1 − γ)/m and D = 2 g J a²/m, in one branch whatever the given cell."""
    couplings = coupled(atoms, reach, 10.0, members=(0.9, 1.0, 1.1))
    found = magnons(couplings, moments_muB=2.5, g_factor=2.1, path=WAVES)
    exact = (2 * 2.1 * z * 10 * (1 - gamma) / 2.5)[:, None]
    assert found.energies_meV.mean == pytest.approx(exact)
    assert found.energies_meV.model_error == pytest.approx(0.1 * exact)
    stiffness = found.stiffness_meV_A2
    assert stiffness.members == pytest.approx(2 * 2.1 * np.array([9, 10, 11]) * 9 / 2.5)
    assert (stiffness.model_error, stiffness.sampling_error) == pytest.approx((15.12, 0))
    assert (found.order, stiffness.verdict, found.gap_meV.mean) == ("ferromagnet", "ok", 0)
    # A = n J/a, with n = 1, 2 and 4 atoms in the cubic cell
    exact_J_m = {6: 1, 8: 2, 12: 4}[z] * 10 * 1.602177e-22 / 3e-10
    assert found.exchange_stiffness_pJ_m.mean == pytest.approx(1e12 * exact_J_m, rel=1e-5)


@pytest.mark.parametrize("K", [0.0, 0.7])
def test_antiferromagnet(K):
    """Néel order needs a larger cell than the given one. Both branches have one energy."""
    couplings = coupled(CUBIC, 3.1, -10.0, members=(0.9, 1.1))
    found = magnons(couplings, moments_muB=4, easy_axis_eV=K * UP, path=WAVES)
    exact = 0.5 * np.sqrt((120 + 2 * K) ** 2 - (120 * np.cos(3 * WAVES).mean(axis=1)) ** 2)
    assert found.energies_meV.mean == pytest.approx(np.column_stack([exact, exact]))
    assert found.gap_meV.mean == pytest.approx(0.5 * np.sqrt(2 * K * (240 + 2 * K)))
    assert found.velocity_meV_A.members == pytest.approx(60 * np.sqrt(3) * np.array([0.9, 1.1]))
    assert found.exchange_stiffness_pJ_m.mean == pytest.approx(1.602177 * 10 / 3, rel=1e-5)
    assert found.order == "antiferromagnet" and found.stiffness_meV_A2 is None
    assert found.energies_meV.verdict == "ok"


def test_order_of_nickel_oxide():
    """Parallel (111) planes, also from the cubic cell, which has other orders of one energy."""
    cell = bulk("Ni", "fcc", a=4.0, cubic=True)
    couplings = coupled(cell, 4.1, lambda r, *_: np.where(r > 3.5, -9.5, 0.7))
    found = magnons(couplings, moments_muB=2, path=WAVES, complete=True)
    assert len(found.atoms) == 2 and found.energies_meV.verdict == "ok"
    vectors = cell.positions[couplings.pairs[:, 1]] + couplings.pairs[:, 2:] @ cell.cell
    vectors, J = vectors[couplings.pairs[:, 0] == 0], couplings.tensors_eV[0, :, 0, 0]
    J = 1e3 * J[couplings.pairs[:, 0] == 0]
    domains = np.pi / 4 * np.array([[1, 1, 1], [-1, 1, 1], [1, -1, 1], [1, 1, -1]])

    def exact(k):
        top, own, shifted = (np.cos(q @ vectors.T) @ J for q in (k, WAVES, WAVES + k))
        return 2 * np.sqrt((top - own) * (top - shifted))

    assert sum(np.allclose(found.energies_meV.mean.T, exact(k)) for k in domains) == 1


def test_ferrimagnet():
    """Two sublattices with the spins a and b: an acoustic and an optical branch."""
    cell = bulk("GdFe", "cesiumchloride", a=3.0)
    found = magnons(coupled(cell, 2.7, -5.0), moments_muB={"Gd": 7, "Fe": 2}, path=WAVES)
    a, b, gamma = 3.5, 1.0, np.cos(1.5 * WAVES).prod(axis=1)
    root = np.sqrt((a - b) ** 2 + 4 * a * b * (1 - gamma**2))
    exact = 40 / (a * b) * np.column_stack([root - (a - b), root + (a - b)])
    assert found.energies_meV.mean == pytest.approx(exact)
    assert found.stiffness_meV_A2.mean == pytest.approx(4 * 5 * 9 / (a - b))
    assert found.order == "ferrimagnet" and found.moments_muB[:, 2] == pytest.approx([7, -2])


def test_honeycomb_layer():
    """Tilted, and across the face of its cell. The branches touch at K; D is that of the plane."""
    layer = graphene("Cr2", a=6.0, vacuum=10)
    layer.pbc = True
    layer.rotate(35, (1, 2, 0), rotate_cell=True)
    across = layer.copy()
    across.positions[1] += across.cell[2]
    for atoms in (layer, across):
        found = magnons(coupled(atoms, 3.5, 3.0), moments_muB=3, easy_axis_eV=0.3 * UP)
        at = {name: found.energies_meV.mean[index] - 0.4 for name, index in found.points}
        assert np.array([at[x] for x in "GMK"]).ravel() == pytest.approx([0, 24, 8, 16, 12, 12])
        assert found.along_axes.mean == pytest.approx([36, 36])  # 3 g J d²/(2 m)
        assert found.stiffness_meV_A2.mean == pytest.approx(36)
        assert found.exchange_stiffness_pJ_m is None


def test_easy_plane_and_anisotropic_exchange():
    """ħω = (g/m) √(ε (ε + 2K)) for a hard axis; a larger J along the spins opens a gap."""
    plain, gamma = coupled(CUBIC, 3.1, 10.0), np.cos(3 * WAVES).mean(axis=1)
    found = magnons(plain, moments_muB=2, easy_axis_eV=-4 * UP, path=WAVES)
    exchange = 120 * (1 - gamma)
    assert found.energies_meV.mean[:, 0] == pytest.approx(np.sqrt(exchange * (exchange + 8)))
    assert found.gap_meV.mean == 0 and found.moments_muB[0, 2] == pytest.approx(0)
    # the mean has the easy axis x, and one member y
    stretched = np.array([np.diag([1.3, 1, 1]), np.diag([1, 1.1, 1])])[:, None]
    found = magnons(replace(plain, tensors_eV=plain.tensors_eV * stretched), moments_muB=2)
    assert found.gap_meV.members == pytest.approx([36, 12]) and found.gap_meV.verdict == "ok"


def test_dm_vectors_along_the_spins():
    """Waves to the left and to the right differ; test_spirit.py confirms the sign."""

    def chain(K):
        couplings = coupled(CHAIN, 3.1, 10.0, lambda r, _: np.outer(r[:, 0] / 3, [0, 0, 1.0]))
        return magnons(couplings, moments_muB=2, easy_axis_eV=K * UP, path=WAVES).energies_meV

    qa = 3 * WAVES[:, 0]
    assert chain(1).mean[:, 0] == pytest.approx(2 + 40 * (1 - np.cos(qa)) + 4 * np.sin(qa))
    limit = 2 * (np.hypot(10, 1) - 10)  # the lowest energy, near q = 0, is 0
    assert chain(1.01 * limit).verdict == "ok" and chain(0.99 * limit).verdict == "invalid"


def test_a_metastable_ferromagnet():
    """DM vectors across the spins leave the magnons as they are, but may favour a spiral."""
    couplings = coupled(CHAIN, 3.1, 10.0, lambda r, _: np.outer(r[:, 0] / 3, [0, 1.0, 0]))
    for K, reasons in ((0.25, set()), (0.15, {Kind.AMBIGUOUS_ORDER})):  # D²/J = 0.1 against K/2
        found = magnons(couplings, moments_muB=2, easy_axis_eV=K * UP)
        assert kinds(found.gap_meV) == reasons and found.gap_meV.mean == pytest.approx(2 * K)


def test_a_canted_antiferromagnet():
    """Staggered D: the spins lie across it, canted by ½ atan(D/J); ħω = (g/m) 4 √(2 R (R − J))."""
    couplings = coupled(
        CHAIN * (2, 1, 1), 3.1, -10.0, lambda _, i: np.outer(2.0 - 4 * i, [0, 0, 1])
    )
    found, R = magnons(couplings, moments_muB=2, path=np.zeros(3)), np.hypot(10, 2)
    assert found.energies_meV.mean[0] == pytest.approx([0, 4 * np.sqrt(2 * R * (R - 10))])
    net = np.linalg.norm(found.moments_muB.sum(axis=0))
    assert net == pytest.approx(4 * np.sin(np.arctan(0.2) / 2)) and found.gap_meV.verdict == "ok"


def frustrated(*second):
    """A chain with J = 10 meV to its neighbours, and a J to the next ones for each member."""
    members = [coupled(CHAIN, 6.1, lambda r, *_, J=J: np.where(r < 4, 10, J)) for J in second]
    tensors = np.concatenate([x.tensors_eV for x in members])
    return magnons(replace(members[0], tensors_eV=tensors), moments_muB=2, complete=True)


def test_unstable_orders():
    """The chain becomes a spiral at J₂ = −J₁/4, at first with a very long period."""
    assert frustrated(-2.49).stiffness_meV_A2.verdict == "ok"
    for second in (-2.52, -4):
        found = frustrated(second)
        qa = 3 * found.wave_vectors_per_A[:, 0]
        exact = 40 * (1 - np.cos(qa)) + 4 * second * (1 - np.cos(2 * qa))
        assert found.energies_meV.mean[:, 0] == pytest.approx(exact) and exact.min() < 0
        for result in (found.energies_meV, found.stiffness_meV_A2, found.gap_meV):
            assert result.verdict == "invalid" and kinds(result) == {Kind.UNSTABLE_ORDER}
    found = frustrated(-1, -2.6, -2).energies_meV
    assert found.verdict == "doubtful" and kinds(found) == {Kind.UNSTABLE_MEMBERS}
    assert "1 of 3 members (1," in found.reasons[0]


def test_an_instability_beside_the_path():
    """The triangular antiferromagnet has 120° between its spins."""
    layer = Atoms("Mn", cell=[3, 3, 20, 90, 90, 120], pbc=True)
    couplings = coupled(layer, 3.1, -5.0)
    assert magnons(couplings, moments_muB=5, path=np.zeros(3)).gap_meV.verdict == "invalid"
    assert magnons(couplings, moments_muB=5, path="GKMG").energies_meV.mean.min() < -1


def test_orders_that_may_not_be_the_one_meant():
    two = Atoms("Fe2", [[0, 0, 0], [1, 7, 5]], cell=[3, 20, 20], pbc=True)
    apart = magnons(coupled(two, 3.1, 10.0), moments_muB=2)
    stated = replace(coupled(CHAIN * (2, 1, 1), 3.1, 10.0), moments_muB=np.array([2, -2]))
    for found in (apart, magnons(stated)):
        assert kinds(found.energies_meV) == {Kind.AMBIGUOUS_ORDER}
    assert magnons(replace(stated, tensors_eV=-stated.tensors_eV)).energies_meV.verdict == "ok"


def test_a_random_chain():
    """Springs in series: D has the harmonic mean of J, not that of a virtual crystal."""
    J = np.random.default_rng(0).uniform(1, 20, 12)
    chain = coupled(CHAIN * (12, 1, 1), 3.1, lambda _, i, j: J[np.where((i + 1) % 12 == j, i, j)])
    found = magnons(chain, moments_muB=2, path=[1e-4, 0, 0])
    assert found.stiffness_meV_A2.mean == pytest.approx(2 * 9 / np.mean(1 / J))
    assert found.energies_meV.mean[0, 0] / 1e-8 == pytest.approx(2 * 9 / np.mean(1 / J), rel=1e-4)


def alloy(seed, sign=1, cells=3):
    """Two elements at random on the bcc lattice, with J = 10 meV × a factor for each atom."""
    atoms = bulk("Fe", "bcc", a=3, cubic=True) * cells
    atoms.symbols[:] = np.random.default_rng(seed).choice(["Fe", "Ni"], len(atoms))
    factor = np.where(atoms.symbols == "Fe", 1.0, 0.5)
    return coupled(atoms, 2.7, lambda _, i, j: sign * 10 * factor[i] * factor[j])


@pytest.mark.parametrize("sign, power", [(1, 2), (-1, 1)])
def test_long_waves_of_a_random_alloy(sign, power):
    """The coefficient is the limit of the dispersion."""
    found = magnons(alloy(0, sign, 2), moments_muB={"Fe": 2, "Ni": 2}, path=1e-3 * np.eye(3))
    slope = found.stiffness_meV_A2 or found.velocity_meV_A
    limit = np.mean(found.energies_meV.mean[:, 0] ** (2 / power)) ** (power / 2) / 1e-3**power
    assert slope.mean == pytest.approx(limit, rel=1e-4)
    assert found.is_random and kinds(slope) == {Kind.FINITE_SIZE}


@pytest.mark.slow
def test_the_error_of_a_random_alloy_is_its_scatter():
    moments = {"Fe": 2.5, "Ni": 2.0}
    found = [magnons(alloy(k), moments_muB=moments, path=WAVES[0]) for k in range(60)]
    for name in ("stiffness_meV_A2", "exchange_stiffness_pJ_m"):
        results = [getattr(x, name) for x in found]
        values, errors = np.array([(x.mean, x.sampling_error) for x in results]).T
        assert 0.7 < values.std(ddof=1) / errors.mean() < 1.3


@cache
def shells_of_bcc():
    """Distances up to 50 lattice parameters, and the weights of their J in a damped sum for D."""
    n = np.arange(-100, 101)
    x, y, z = np.meshgrid(n, n, n, sparse=True)
    counts = np.bincount((x * x + y * y + z * z)[(x % 2 == y % 2) & (y % 2 == z % 2)])[1:10_000]
    far = np.sqrt(np.arange(1, 10_000)) / 2
    return far, counts * far**2 * gammaincc(4, 20 * (far / 50) ** 2) / 3


def metal(size, k, phase, reach):
    """Couplings of bcc with J = Σ size × cos(kr + φ)/r³ beside the nearest J, and the limit D."""

    def exchange(r, *_):
        waves = sum(a * np.cos(b * r + c) for a, b, c in np.column_stack([size, k, phase]))
        return 10 * (abs(r - 0.866) < 0.01) + waves / r**3

    couplings = coupled(bulk("Fe", "bcc", a=1.0), reach + 0.01, exchange)
    far, weights = shells_of_bcc()
    return replace(couplings, moments_muB=2.0), exchange(far) @ weights


def test_the_sum_of_a_metal():
    rows = []
    for k, phase in np.random.default_rng(0).uniform([2, 0], [7, 2 * np.pi], (30, 2)):
        couplings, exact = metal(2, k, phase, 7)
        long = LongWaves(couplings, np.ones(1), 2.0, complete=False)
        numbers = long.values[-1, 0, 0], long.range_error[0, 0], long.plain[-1]
        rows.append(1e3 * np.array(numbers) / exact)
    value, error, plain = np.array(rows).T
    assert np.median(abs(value - 1)) < 0.02 and np.median(abs(plain - 1)) > 0.1
    assert (abs(value - 1) < 2 * error).all() and np.median(error) < 0.05


@pytest.mark.parametrize(
    "size, k, phase, reach",
    [
        (1, 7.98, 2.4, 5),  # beats with the reciprocal lattice vectors of length 8.89
        (0.5, 9.18, 5.83, 5),
        (2, 11.97, 5.16, 7),  # and with those of 12.57
        (0.2, 12.48, 2.12, 7),  # less than a tenth of a beat: only the rest of the series shows it
    ],
)
def test_a_sum_at_the_crest_of_a_slow_oscillation(size, k, phase, reach):
    """These sums change by less than 5 % with their range, and are 26 to 62 % off."""
    couplings, exact = metal(size, k, phase, reach)
    long = LongWaves(couplings, np.ones(1), 2.0, complete=False)
    value, error = 1e3 * long.values[-1, 0, 0], 1e3 * long.range_error[0, 0]
    assert 0.25 * exact < abs(value - exact) < 3 * error
    (reason,) = of_sum(value, error, long.range_A, long.is_short, 0.0)
    assert reason.kind == Kind.UNCONVERGED_SUM


@pytest.mark.parametrize(
    "waves",
    [((0.24, 0.2), (3.92, 8.32), (5.85, 1.98)), ((0.11, 0.96), (0.79, 4.59), (4.88, 3.35))],
)
def test_a_slow_oscillation_beneath_a_stronger_wave(waves):
    couplings, exact = metal(*waves, 7)
    long = LongWaves(couplings, np.ones(1), 2.0, complete=False)
    value, error = 1e3 * long.values[-1, 0, 0], 1e3 * long.range_error[0, 0]
    assert 0.06 * exact < abs(value - exact) < 2 * error
    assert of_sum(value, error, long.range_A, long.is_short, 0.0)


def test_a_range_too_short_to_show_an_oscillation():
    couplings, exact = metal(0.3, 1.56, 5.17, 2)
    found = magnons(couplings, path=np.zeros(3)).stiffness_meV_A2
    assert found.sampling_error < 0.02 * found.mean and found.mean > 1.1 * exact
    assert kinds(found) == {Kind.UNCONVERGED_SUM}


def test_the_verdict_on_the_range():
    """A sum that has converged is not damped; one that has not is doubtful, unless it is whole."""

    def stiffness(reach, **options):
        couplings = coupled(CUBIC, reach, lambda r, *_: 10 * np.exp(3 - r))
        return magnons(couplings, moments_muB=2, path="GX", **options)

    long, short = stiffness(24.1), stiffness(6.1).stiffness_meV_A2
    assert long.stiffness_meV_A2.verdict == "ok" and not long.is_damped
    assert kinds(short) == {Kind.UNCONVERGED_SUM}
    assert 0.3 < (long.stiffness_meV_A2.mean - short.mean) / short.sampling_error < 2
    assert not stiffness(9.1).is_damped  # that would weaken the nearest couplings
    whole = stiffness(6.1, complete=True).stiffness_meV_A2
    assert (whole.verdict, whole.sampling_error) == ("ok", 0)


def test_moments_from_files(tmp_path):
    """Each member has its own. The guesses that ASE writes for iron are no moments."""
    text = (TB2J / "0.9.22-merged-k1.out").read_text()
    collinear = text.replace("0.0000    0.0000    3.1000", "2.9").replace(
        "0.0000    0.0000    3.0000", "-2.8"
    )
    (tmp_path / "one.out").write_text(collinear)
    (tmp_path / "other.out").write_text(text.replace("0.0000    3.0000", "-1.8000 -2.4000"))
    found = read_couplings([str(tmp_path / "one.out"), str(tmp_path / "other.out")])
    assert found.moments_muB == pytest.approx(np.array([[2.9, -2.8], [3.1, -3.0]]))
    (tmp_path / "j.dat").write_text("2.6 10\n")
    atoms, table = bulk("Fe", a=3.0), [str(tmp_path / "j.dat")]
    with pytest.raises(QuorumError, match="--moments Fe="):
        magnons(read_couplings(table, atoms))
    atoms.calc = SinglePointCalculator(atoms, magmoms=[2.0])
    couplings = read_couplings(table * 2, atoms)
    assert magnons(couplings).stiffness_meV_A2.mean == pytest.approx(180)
    unlike = magnons(replace(couplings, moments_muB=np.array([[2.0], [3.0]])))
    assert unlike.stiffness_meV_A2.members == pytest.approx([180, 120])


@pytest.fixture
def iron(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    write("fe.cif", bulk("Fe", a=3.0, cubic=True))
    Path("j.dat").write_text("2.6 9 11\n")
    return ["curie", "j.dat", "--structure", "fe.cif"]


def test_command(iron, capsys):
    words = [*iron, "--magnons", "--moments", "fe=2", "--path", "Γ-H-N,PG"]
    for _ in range(2):  # it may replace its own files
        assert main([*words, "--plot", "m.png", "--table", "m.dat", "--json", "m.json"]) == 0
    found = json.loads(Path("m.json").read_text())
    assert not undescribed(found, "json.md", "quorum-curie---magnons")
    assert found["stiffness"]["members"] == pytest.approx([162, 198])
    assert [point["name"] for point in found["points"]] == list("GHNPG")
    at_H = found["points"][1]["index"]
    assert np.loadtxt("m.dat")[at_H] == pytest.approx([2 * np.pi / 3, 320, 0, 45.2548, 288, 352])
    assert Path("m.png").stat().st_size > 20_000
    assert main(words) == 0
    rows = [line.split() for line in capsys.readouterr().out.splitlines()]
    assert "spin stiffness 180 0 25 meV Å² ok".split() in rows


@pytest.mark.parametrize(
    "words, said",
    [
        ("--magnons", "give --moments Fe="),
        ("--spirit out", "give --moments Fe="),
        ("--magnons --moments Co=2", "got Co"),
        ("--magnons --moments 0", "--moments: got 0"),
        ("--magnons --moments 2 --g-factor 0", "--g-factor"),
        ("--magnons --moments 2 --path GX", "points G H N P"),
        ("--magnons --moments 2 --path G", "points G H N P"),
        ("--magnons --moments 2 --range 1 2", "--range"),
        ("--moments 2", "add --magnons"),
        ("--spirit out --moments 2 --plot m.png", "add --magnons"),
        ("--spirit j.dat --moments 2", "is a file, expected a folder"),
        ("--spirit j.dat/out --moments 2", "cannot be written"),
    ],
)
def test_refusals(iron, capsys, words, said):
    assert main([*iron, *words.split()]) == 2
    assert said in capsys.readouterr().err
    assert not Path("out").exists()


def test_couplings_without_waves():
    dimer = Atoms("FeCo", [[-1, 0, 0], [1, 0, 0]], cell=[9, 9, 9], pbc=True)
    with pytest.raises(QuorumError, match="one number for 2 elements"):
        magnons(coupled(dimer, 3, 10.0), moments_muB=2)
    with pytest.raises(QuorumError, match="finite groups"):
        magnons(coupled(dimer, 3, 10.0), moments_muB={"Fe": 2, "Co": 2})


@pytest.mark.parametrize("n_atoms", [1, 2])
@pytest.mark.parametrize("exchange_meV", [10.0, -10.0])
def test_parallel_moments_of_a_file_state_a_ferromagnet(n_atoms, exchange_meV):
    bare = coupled(CHAIN * (n_atoms, 1, 1), 3.1, exchange_meV)
    of_file = replace(bare, moments_muB=np.array(2.0))
    expected = {Kind.AMBIGUOUS_ORDER} if exchange_meV < 0 else set()
    assert kinds(magnons(of_file).gap_meV) == {x.kind for x in judge_order(of_file)} == expected
    assert magnons(bare, moments_muB=2).gap_meV.verdict == "ok" and not judge_order(bare)


def test_the_path_of_a_cell_with_three_decimals():
    iron = bulk("Fe", "bcc", a=2.848)
    iron.rotate(25, (1, 2, 3), rotate_cell=True)
    iron.cell = iron.cell.array.round(3)
    found = magnons(coupled(iron, 2.6, 10.0), moments_muB=2)
    assert found.energies_meV.mean[dict(found.points)["H"]] == pytest.approx([320])
    strained = Atoms("Fe", cell=[3, 3, 3.003], pbc=True)  # keeps its own points too
    found = magnons(coupled(strained, 3.1, 10.0), moments_muB=2, path="GZ")
    assert found.energies_meV.mean[-1] == pytest.approx([80])


def test_pairs_that_fill_a_box_of_cubic_cells_have_the_path_of_bcc():
    iron = bulk("Fe", "bcc", a=3, cubic=True)
    pairs = np.array([*product((0, 1), (0, 1), *[range(-2, 3)] * 3)])
    distances_A = 3 * np.linalg.norm(pairs[:, 2:] + np.diff(pairs[:, :2]) / 2, axis=1)
    pairs = pairs[distances_A > 0]
    exchange_meV = 100 / distances_A[distances_A > 0] ** 3
    tensors_eV = 1e-3 * exchange_meV[None, :, None, None] * np.eye(3)
    found = magnons(Couplings(iron, pairs, tensors_eV), moments_muB=2, path="GH")
    at_H_meV = 2 * exchange_meV[pairs[:, 0] != pairs[:, 1]].sum()
    assert found.energies_meV.mean[-1] == pytest.approx([at_H_meV])
    tensors_eV[0, ~pairs[:, :2].any(axis=1)] *= 1.1  # the two atoms differ
    assert len(magnons(Couplings(iron, pairs, tensors_eV), moments_muB=2).atoms) == 2
