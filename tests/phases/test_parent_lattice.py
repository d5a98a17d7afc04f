"""One free energy for a parent lattice, against Ising models with known transitions.

The references are Monte Carlo runs of thousands of sites, whose order is free.
"""

import numpy as np
import pytest
from ase import Atoms
from ase.build import bulk
from ising_lattice import IsingRunner, compute_diagram, write_bcc_eam
from made_up_phases import K, write
from mpi4py import MPI
from scipy.special import xlogy

from quorum_md import Diagram
from quorum_md.diagram.boundaries.continuation import mark_ends_in_solution
from quorum_md.diagram.parent import compute_cluster_kT
from quorum_md.errors import QuorumError
from quorum_md.phases.blocks.store import Store
from quorum_md.phases.fit import phonons
from quorum_md.phases.fit.measurements import error_of, state_means
from quorum_md.phases.planning.jobs import Job
from quorum_md.phases.sampling.box import JobContext
from quorum_md.phases.sampling.chemistry import swaps
from quorum_md.phases.sampling.potential import read_potential
from quorum_md.phases.sampling.state_run import run_with_order
from quorum_md.phases.search.search import read_system
from quorum_md.phases.system.grid import State

BCC_K = 157.38  # the coupling for which B2 orders at 1000 K
FCC_K = 471.5
BRASS = """A2 = { structure = "bcc", formula = "CuAg", fractions = [0, 0.53] }
B2 = { structure = "cesiumchloride", formula = "CuAg", fractions = [0.3, 0.53] }"""
GAMMA = """A1 = { structure = "fcc", formula = "CuAg", fractions = [0, 0.25] }
L12 = { file = "L12.xyz", formula = "Cu3Ag", fractions = [0.15, 0.28] }"""
CHANGES = np.array([-0.01, 0.0, 0.01])  # of the couplings of the members


@pytest.fixture(scope="module", autouse=True)
def without_phonons():
    """These crystals have no frames, and need no term for their phonons."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(phonons, "UNKNOWN_TERM", phonons.PhononTerm(0.0, 0.5))
        yield


@pytest.fixture(scope="module")
def brass(tmp_path_factory):
    folder = tmp_path_factory.mktemp("brass")
    return compute_diagram(folder, BRASS, (650, 1100), [BCC_K], changes=CHANGES)


def test_a_cluster_of_two_sites_has_the_free_energy_of_the_quasichemical_model():
    first, second, bond_kT = 0.2, 0.7, 3.5
    factor = np.exp(-bond_kT)
    both = max(
        np.roots([1 - factor, 1 - (first + second) * (1 - factor), -factor * first * second])
    )
    pairs = np.array([both, first - both, second - both, 1 - first - second + both])
    sites = np.array([first, second, 1 - first, 1 - second])
    exact_kT = bond_kT * both + xlogy(pairs, pairs).sum() - xlogy(sites, sites).sum()
    assert compute_cluster_kT(np.array([[first, second]]), (bond_kT,)) == pytest.approx(exact_kT)


def test_a_cluster_has_no_kink_at_a_pure_element():
    sites = np.outer(1 - np.array([0, 1e-8, 1e-6]), np.ones(4))
    pure_kT, *dilute_kT = compute_cluster_kT(sites, (2.0,))[:, 0]
    assert (pure_kT - dilute_kT) / [1e-8, 1e-6] == pytest.approx(24, rel=0.02)


def _make_superstructure(name):
    if name == "D0_19":
        cell = bulk("Cu", "hcp", a=2.55) * (2, 2, 1)
        cell.symbols[[0, 5]] = "Ag"
        return cell
    cell = bulk("Cu", a=3.6, cubic=True) * (1, 1, 2 if name == "D0_22" else 1)
    cell.symbols[{"L1_2": [0], "L1_0": [0, 3], "D0_22": [0, 7]}[name]] = "Ag"
    return cell


@pytest.mark.parametrize(
    ("name", "lattice", "parent"),
    [
        ("L1_2", "fcc", "fcc"),
        ("L1_0", "fcc", "fcc"),
        ("D0_19", "hcp", "hcp"),
        ("D0_22", "fcc", None),
        ("L1_2", "hcp", None),
    ],
)
def test_only_a_superstructure_of_a_solution_shares_its_lattice(tmp_path, name, lattice, parent):
    cell: Atoms = _make_superstructure(name)
    x = cell.symbols.count("Ag") / len(cell)
    phases = f'A = {{ structure = "{lattice}", formula = "CuAg", fractions = [0, 0.2] }}\n'
    phases += f'B = {{ file = "B.xyz", formula = "CuAg", fractions = [{x - 0.03}, {x + 0.03}] }}'
    path = write(tmp_path, phases, "temperatures_K = [800, 900]")
    cell.write(tmp_path / "B.xyz")
    assert [x.parent and x.parent.name for x in read_system(path).phases] == [parent] * 2


def measure_slopes_kT(context, state, block):
    """Return the slopes of a block for both sublattices, and their errors."""
    slopes = state_means(context.store.phase, state, [block], False).held.slopes
    found_eV = [(x.value_eV, error_of(x, slopes)) for x in slopes]
    return np.transpose(found_eV) / (K * state.temperature_K)


def open_context(path, monkeypatch):
    system = read_system(path)
    monkeypatch.chdir(system.file.root)
    (phase,) = system.phases
    return JobContext(system, read_potential(system.file), Store(system, phase), MPI.COMM_WORLD)


@pytest.mark.parametrize("has_tables", [True, pytest.param(False, marks=pytest.mark.slow)])
def test_lammps_holds_the_sublattices_and_has_the_slopes_of_the_lattice_model(
    tmp_path, monkeypatch, has_tables
):
    path = write(tmp_path, BRASS, "temperatures_K = [800, 900]", "[run]\natoms = 128")
    write_bcc_eam(tmp_path, BCC_K)
    if not has_tables:
        monkeypatch.setattr(swaps, "find_swap_tables", lambda *_: None)
    context = open_context(path, monkeypatch)
    state = State(800.0, 0.0, 0.4)
    block = run_with_order(context, state, 0, 1000, {}, "order-55")
    assert block["site_fractions"].mean(axis=0) == pytest.approx(block["site_targets"], abs=0.04)
    job = Job("B2", "order-55", state, 0, (10_000,), 10_000)
    (exact,) = IsingRunner([BCC_K]).run_job(context, job, {})
    values_kT, errors_kT = measure_slopes_kT(context, state, block)
    exact_kT, exact_errors_kT = measure_slopes_kT(context, state, exact)
    assert np.ptp(exact_kT) > 1.5 and errors_kT.max() < (0.06 if has_tables else 0.2)
    # the mean field takes a slope to the other run's fraction on the neighbouring sublattice
    moved = block["site_fractions"].mean(axis=0) - exact["site_fractions"].mean(axis=0)
    exact_kT += 32 * BCC_K / state.temperature_K * moved[::-1]
    exact_errors_kT = np.hypot(exact_errors_kT, np.abs(moved).max())
    assert (np.abs(values_kT - exact_kT) < 3 * np.hypot(errors_kT, exact_errors_kT)).all()


@pytest.mark.slow
def test_the_swaps_of_a_model_find_no_excess_in_an_ideal_solution(tmp_path, monkeypatch):
    phases = BRASS.replace("fractions", "lattice_A = 3.3, fractions")
    path = write(tmp_path, phases, "temperatures_K = [900, 1000]", "[run]\natoms = 54")
    (tmp_path / "in.potential").write_text("pair_style quorum nbmotaw\npair_coeff * * Nb Nb\n")
    context = open_context(path, monkeypatch)
    state = State(1000.0, 0.0, 0.4)
    block = run_with_order(context, state, 0, 1000, {}, "order-55")
    assert block["site_fractions"].mean(axis=0) == pytest.approx(block["site_targets"], abs=0.03)
    values_kT, errors_kT = measure_slopes_kT(context, state, block)
    assert (np.abs(values_kT) < 3 * errors_kT).all() and errors_kT.max() < 0.15


@pytest.fixture(scope="module")
def gamma(tmp_path_factory):
    folder = tmp_path_factory.mktemp("gamma")
    return compute_diagram(folder, GAMMA, (874, 1020), [FCC_K, -0.2 * FCC_K], changes=CHANGES)


def test_the_solvus_of_l12_is_right_and_ok(gamma):
    """Members with couplings that are larger by a factor have the diagram at T over that factor."""
    diagram = gamma
    (line,) = diagram.tie_lines(2 * FCC_K)
    (colder,), (hotter,) = diagram.tie_lines(2 * FCC_K * 0.95), diagram.tie_lines(2 * FCC_K * 1.05)
    for k, (end, exact) in enumerate(zip(line.fractions, (0.1485, 0.197), strict=True)):
        assert abs(end.mean - exact) < 3 * end.sampling_error < 0.018 and end.verdict == "ok"
        rise = hotter.fractions[k].mean - colder.fractions[k].mean
        assert end.model_error == pytest.approx(rise / 10, rel=0.5)
    assert not diagram.unknown_fields


@pytest.mark.slow
def test_a_superstructure_that_orders_below_the_range_is_named(tmp_path):
    phases = GAMMA.replace("0.25]", "0.28]")  # else only the superstructure is known at the end
    diagram = compute_diagram(tmp_path, phases, (1600, 1800), [FCC_K, -0.2 * FCC_K])
    assert not diagram.unknown_fields
    assert not diagram.transitions and "may order below the range" in str(diagram)


@pytest.mark.slow
def test_an_fcc_model_with_free_antiphase_boundaries_is_right_or_not_ok(tmp_path):
    phases = GAMMA.replace("0.28]", "0.3]")
    (line,) = compute_diagram(tmp_path, phases, (620, 720), [FCC_K]).tie_lines(1.4 * FCC_K)
    for end, exact in zip(line.fractions, (0.187, 0.21), strict=True):
        assert end.verdict != "ok" or abs(end.mean - exact) < 3 * end.sampling_error


@pytest.mark.slow
@pytest.mark.parametrize(("x", "exact"), [(0.5, 6.354), (0.362, 5.50), (0.299, 4.52)])
def test_b2_orders_where_the_ising_model_does(brass, x, exact):
    point = brass.ordering_temperature("B2", x)
    assert abs(point.mean - exact * BCC_K) < point.sampling_error < 0.035 * point.mean
    assert point.verdict == "ok" and point.reaction == "ordering" and point.is_stable
    assert point.members / point.mean - 1 == pytest.approx(CHANGES, abs=0.003)


@pytest.mark.slow
@pytest.mark.parametrize("factor", [5, 20])
def test_a_stronger_coupling_opens_no_gap_where_the_order_sets_in(brass, factor):
    """A correction keeps the model's order. The last member has 1 % more coupling."""
    hulls = brass.equilibria.binary.hulls
    (table_eV,) = hulls.tabulate([x.shifts for x in hulls.phases])
    assert {len(row) for row in hulls.shift([factor * table_eV[..., -1]]).rows} == {1}


def test_a_superstructure_ends_within_a_solution_only_if_that_covers_its_end(gamma):
    solution, ordered = gamma.equilibria.free_energies
    assert mark_ends_in_solution(ordered, [solution, ordered]).tolist() == [True, False]
    assert not mark_ends_in_solution(solution, [solution, ordered]).any()


@pytest.mark.slow
def test_a_continuous_transition_is_stored_and_drawn_as_a_dashed_line(brass, tmp_path):
    assert not brass.unknown_fields and not any(map(brass.tie_lines, (700, 850, 980)))
    brass.save(tmp_path / "diagram.json")
    loaded = Diagram.load(tmp_path / "diagram.json")
    assert str(loaded.ordering_temperature("A2", 0.4)) == str(brass.ordering_temperature("B2", 0.4))
    ax = loaded.plot()
    (line,) = [x for x in ax.lines if x.get_gid() == "ordering"]
    assert line.is_dashed() and line.get_ydata().max() == pytest.approx(1000, abs=20)
    assert {"A2", "B2"} <= {x.get_text() for x in ax.texts}
    with pytest.raises(QuorumError, match="does not order at x = 0.1"):
        loaded.ordering_temperature("B2", 0.1)


@pytest.mark.slow
def test_the_database_orders_on_the_same_line(brass, tmp_path):
    from pycalphad import Database, equilibrium, variables

    brass.to_tdb(tmp_path / "g.tdb")
    for x in (0.35, 0.48):
        kelvins = brass.ordering_temperature("B2", x).mean * np.array([0.92, 1.09])
        conditions = {variables.T: kelvins, variables.P: 1e5, variables.X("AG"): x, variables.N: 1}
        found = equilibrium(Database(tmp_path / "g.tdb"), ["AG", "CU"], ["B2"], conditions)
        sites = found.Y.squeeze().values[:, 0]
        colder, hotter = np.abs(sites[:, 0] - sites[:, 2])
        assert colder > 0.2 and hotter < 0.01
        exact_J_mol = 96485.332 * brass.free_energy("B2", kelvins, fraction=x).mean
        assert found.GM.squeeze().values == pytest.approx(exact_J_mol, abs=30)
