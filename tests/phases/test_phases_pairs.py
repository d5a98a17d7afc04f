"""Free energies by way of a fitted pair potential: kernel, fit, trial and cycles."""

import shutil
from pathlib import Path

import numpy as np
import pytest
from ase import Atoms
from ase.build import bulk
from ase.neighborlist import neighbor_list
from made_up_phases import rms
from mpi4py import MPI
from test_phases_lammps import ARGON, EPSILON_K, FCC, SIGMA_A, diagram_of, wavelength_A, write

from quorum_md.errors import QuorumError, QuorumWarning
from quorum_md.lammps.box import Frame
from quorum_md.lammps.stability import MELTS, PhaseChanged
from quorum_md.phases import analyse, run
from quorum_md.phases.blocks.store import PAIR_TRIAL, Store
from quorum_md.phases.fit.carry import carry_free_energies
from quorum_md.phases.fit.fluctuations import compute_composition_term_kT
from quorum_md.phases.fit.measurements import anchor_of
from quorum_md.phases.fit.phase_runs import PhaseRuns
from quorum_md.phases.sampling.pairs import cycle, trial
from quorum_md.phases.sampling.pairs.fit import (
    PairTables,
    compute_width_A,
    find_pairs,
    fit_pair_tables,
    make_fine_grid_A,
    tabulate,
)
from quorum_md.phases.sampling.pairs.kernel import PairDynamics
from quorum_md.phases.sampling.start import separate_like_ions
from quorum_md.units import BOLTZMANN_EV_K as K

CUTOFF_A = 4.4
STRENGTHS = np.array([[1.0, 0.5], [0.5, 2.0]])
SMALL = "[run]\natoms = 108"
SALT = """set type 1 charge 1
set type 2 charge -1
pair_style born/coul/dsf 0.28 7.5
pair_coeff * * 0.21 0.317 2.755 0 0
pair_modify shift yes
"""
OF_SALT = 'elements = ["Na", "Cl"]\natom_style = "charge"'


def repulsion(distances_A):
    """A pair energy that ends at the cutoff, and its derivative."""
    rest = 1 - (distances_A / CUTOFF_A) ** 2
    return 30 * rest**5, -300 * rest**4 * distances_A / CUTOFF_A**2


def make_tables():
    grid_A = make_fine_grid_A(CUTOFF_A)
    polynomials = np.multiply.outer([1.0, 0.5, 2.0], tabulate(grid_A, *repulsion(grid_A)))
    return PairTables(CUTOFF_A, polynomials, np.array([[0, 1], [1, 2]]), np.full(3, 2.0))


def make_frame(repeats, seed=0):
    """A rattled, skew box of two types, some of whose atoms lie outside it."""
    atoms = bulk("Cu", a=3.8) * repeats
    atoms.rattle(0.2, seed)
    scaled = atoms.get_scaled_positions(wrap=False) - 0.3
    types = np.random.default_rng(0).integers(1, 3, len(atoms))
    return Frame(atoms.cell.standard_form()[0].array, scaled, types)


def compute_exact(frame, strengths=STRENGTHS):
    atoms = Atoms(scaled_positions=frame.scaled, cell=frame.cell_A, pbc=True)
    first, second, vectors_A, distances_A = neighbor_list("ijDd", atoms, CUTOFF_A)
    factors = strengths[frame.types[first] - 1, frame.types[second] - 1]
    energies, slopes = factors * repulsion(distances_A)
    forces = np.zeros((len(atoms), 3))
    np.add.at(forces, first, (slopes / distances_A)[:, None] * vectors_A)
    return energies.sum() / 2, forces


@pytest.mark.parametrize("processor", ["generic", "avx2", "avx512"])
@pytest.mark.parametrize("repeats", [(5, 5, 5), (10, 5, 12), (9, 9, 9)])
def test_kernel_has_exact_forces_while_atoms_move_in_a_skew_box(monkeypatch, processor, repeats):
    if processor != "generic" and processor not in Path("/proc/cpuinfo").read_text():
        pytest.skip(f"this processor lacks {processor}")
    monkeypatch.setenv("QUORUM_KERNEL", processor)
    frame = make_frame(repeats)
    tables = make_tables()
    dynamics = PairDynamics(frame, tables, np.random.default_rng(0), fluid=tables.polynomials[0])
    dynamics.run(np.tile([0.1, 0.0], (103, 1)), 0.04, 0.01)
    (energies,) = dynamics.run(np.array([[0.7, 0.3]]), 0.0, 0.0)
    frame = frame._replace(scaled=dynamics.positions_A @ np.linalg.inv(frame.cell_A))
    (own, own_forces), (fluid, fluid_forces) = (
        compute_exact(frame, x) for x in (STRENGTHS, np.ones((2, 2)))
    )
    assert energies == pytest.approx([own, fluid], rel=1e-5)
    assert dynamics.forces == pytest.approx(0.7 * own_forces + 0.3 * fluid_forces, abs=5e-3)


def test_kernel_names_an_unknown_processor(monkeypatch):
    monkeypatch.setenv("QUORUM_KERNEL", "avx")
    with pytest.raises(QuorumError, match="QUORUM_KERNEL: got avx;"):
        PairDynamics(make_frame(5), make_tables(), np.random.default_rng(0))


def test_springs_have_their_exact_energy_at_a_long_step():
    dynamics = PairDynamics(make_frame(5), make_tables(), np.random.default_rng(0), spring=25.0)
    energies = dynamics.run(np.tile([0.0, 1.0], (10_100, 1)), 0.2, 1.0)[100:, 1]
    blocks = energies.reshape(50, -1).mean(axis=1)
    # the centre of mass would add 1.5
    assert abs(blocks.mean() - 1.5 * 124) < 3 * blocks.std() / 7 < 0.8
    assert energies.var() == pytest.approx(1.5 * 124, rel=0.08)


def test_fit_recovers_a_pair_potential():
    *frames, other = (make_frame(5, seed) for seed in range(9))
    tables = fit_pair_tables(frames, np.array([compute_exact(x)[1] for x in frames]))
    assert CUTOFF_A < tables.cutoff_A < compute_width_A(other) / 2
    dynamics = PairDynamics(other, tables, np.random.default_rng(0))
    energy, forces = compute_exact(other)
    assert dynamics.run(np.array([[1.0, 0.0]]), 0.0, 0.0)[0, 0] == pytest.approx(energy, rel=0.01)
    assert rms(dynamics.forces - forces) < 0.05 * rms(forces)
    assert not tables.has_overlap(other)
    other.scaled[1] = other.scaled[0] + 0.01
    assert tables.has_overlap(other)


def test_two_solutes_that_never_met_get_no_wall_between_them():
    types = np.ones(125, dtype=int)
    types[[0, 62]] = 2
    frames = [make_frame(5, seed)._replace(types=types) for seed in range(4)]
    tables = fit_pair_tables(frames, np.array([compute_exact(x)[1] for x in frames]))
    assert tables.shortest_A[tables.table_of_pair[1, 1]] < 2.5


@pytest.mark.parametrize(
    ("losses_kT", "direct_kT", "is_good"),
    [
        ((0.014, 0.019), 900, True),  # molten MgO
        ((0.032, 0.003), 20, True),  # a hot random alloy
        ((0.065, 0.046), 70, False),  # its melt, whose pair potential has another chemical order
        ((-0.32, -0.15), 900, False),  # overlapping ions
    ],
)
def test_a_switch_must_gain_from_more_steps(losses_kT, direct_kT, is_good):
    assert trial.is_converging(np.array(losses_kT), direct_kT) == is_good


# --- The finite-size term of the composition ------------------------------------------------------


@pytest.mark.parametrize("n_atoms", [200, 800])
@pytest.mark.parametrize("n_elements", [2, 5, 12])
def test_composition_term_vanishes_in_an_ideal_mixture_that_hardly_moves(n_atoms, n_elements):
    generator = np.random.default_rng(n_elements)
    types = 1 + np.arange(n_atoms) % n_elements
    terms_kT = [
        n_atoms * compute_composition_term_kT(2 * [Frame(15 * np.eye(3), scaled, types)])
        for scaled in generator.random((30, n_atoms, 3))
    ]
    assert abs(np.mean(terms_kT)) < 3 * np.std(terms_kT) / 30**0.5
    assert rms(terms_kT) < 0.5  # which the error of every mixed melt allows for


@pytest.mark.parametrize("n_pairs", [100, 800])
@pytest.mark.parametrize("n_cations", [1, 2])
def test_composition_term_of_bound_ions(n_pairs, n_cations):
    """An ideal gas of pairs with a normal bond vector has S = 1 − exp(−k² σ²/2) for its charge."""
    generator = np.random.default_rng(0)
    edge_A = 4 * n_pairs ** (1 / 3)
    types = np.r_[2 + np.arange(n_pairs) % n_cations, np.ones(n_pairs, dtype=int)]
    frames = [
        Frame(edge_A * np.eye(3), np.r_[x, x + generator.normal(0, 0.3 / edge_A, x.shape)], types)
        for x in generator.random((40, n_pairs, 3))
    ]
    exact = -np.log(-np.expm1(-((2 * np.pi * 0.3 / edge_A) ** 2) / 2)) / 2
    assert 2 * n_pairs * compute_composition_term_kT(frames) == pytest.approx(exact, abs=0.15)


@pytest.mark.slow
def test_a_molten_salt_has_one_free_energy_in_boxes_of_two_sizes(tmp_path, monkeypatch):
    phases = "\n".join(f'n{n} = {{ melt = "NaCl", atoms = {n} }}' for n in (96, 432))
    state = "temperatures_K = 1500\npressure_GPa = 0.5"
    # a goal for both would leave the large box as uncertain as the small one is by its size
    path = write(tmp_path, SALT, state, phases.split("\n")[1], "[goal]\nerror_meV = 0.35", OF_SALT)
    run(path, MPI.COMM_WORLD)
    write(tmp_path, SALT, state, phases, "[goal]\nerror_meV = 0.75", OF_SALT)
    run(path, MPI.COMM_WORLD)
    gap = analyse(path).difference("n96", "n432", 1500)
    monkeypatch.setattr(PhaseRuns, "_compute_composition_term_eV", lambda *_: 0.0)
    without = analyse(path).difference("n96", "n432", 1500)
    assert abs(gap.mean) < 1.5 * gap.sampling_error < without.mean


def test_a_salt_without_a_crystal_begins_with_unlike_neighbours():
    atoms = bulk("NaCl", "cesiumchloride", a=4.0) * 5
    assert (separate_like_ions(atoms) == np.arange(250)).all()
    atoms.numbers = np.random.default_rng(0).permutation(atoms.numbers)
    first, second = atoms.numbers[separate_like_ions(atoms)][[*neighbor_list("ij", atoms, 3.6)],]
    assert np.mean(first == second) < 0.35


# --- Whole runs -----------------------------------------------------------------------------------


def anchor_in(diagram):
    (anchor,) = diagram.fitted.all_runs[0].anchors.values()
    return anchor


@pytest.mark.parametrize("is_from_gas", [False, True])
def test_both_references_of_a_melt_give_the_equation_of_state(tmp_path, monkeypatch, is_from_gas):
    """Lennard-Jones has the excess −2.529 kT at T* = 1 and ρ* = 0.85: doi:10.1063/1.4945000.

    The tail takes g(r) as 1, which is right on average only if the cutoff is at a peak of g.
    """
    if is_from_gas:
        monkeypatch.setattr(trial, "_FLUID_CUTOFF", np.inf)
    script = (
        f"pair_style lj/cut 10.2\npair_coeff * * {EPSILON_K * K} {SIGMA_A}\npair_modify tail yes"
    )
    volume_A3 = SIGMA_A**3 / 0.85
    state = f"temperatures_K = 120\nvolume_A3 = {volume_A3}"
    diagram = diagram_of(
        tmp_path, script, state, 'melt = { melt = "Ar" }', "[goal]\nerror_meV = 0.12"
    )
    found = diagram.free_energy("melt", 120) / (K * 120)
    exact = np.log(wavelength_A(39.948, 120) ** 3 / volume_A3) - 1 - 2.529
    assert anchor_in(diagram).step_ratio and anchor_in(diagram).is_from_gas == is_from_gas
    assert abs(found.mean - exact) < 3 * found.sampling_error < 0.04
    # the constant and the shells of the fluid matter only if the melt was switched to it
    for name in ("blocks.reference._FLUID_EXCESS_KT", "fit.shells.FLUID_POLE"):
        with monkeypatch.context() as patch:
            patch.setattr(f"quorum_md.phases.{name}", 7.0)
            other_eV = anchor_in(analyse(str(tmp_path / "phases.toml"))).value_eV
        assert (other_eV == pytest.approx(anchor_in(diagram).value_eV)) == is_from_gas


@pytest.fixture(scope="module")
def argon(tmp_path_factory):
    return diagram_of(tmp_path_factory.mktemp("argon"), ARGON, "temperatures_K = 40", FCC, SMALL)


def assert_same_by_direct_route(diagram, argon):
    direct, by_pairs = anchor_in(diagram), anchor_in(argon)
    assert by_pairs.step_ratio and not direct.step_ratio and not direct.has_failed
    assert (direct.value_eV - by_pairs.value_eV) ** 2 < 9 * (
        direct.variance_eV2 + by_pairs.variance_eV2
    )
    assert diagram.free_energy("fcc", 40).verdict == "ok"


def test_more_cycles_do_not_average_a_slow_structure_away(argon):
    runs = argon.fitted.all_runs[0]
    (state,) = runs.states
    loss_eV = np.array([-0.06, 0.06]) * K * 40
    cycles = [{**x, "works_eV": x["works_eV"] + loss_eV} for x in runs.store.read_cycles(state)]
    assert anchor_of(runs.phase, state, 50 * cycles).variance_eV2 ** 0.5 > loss_eV[1] / 3


def test_cycles_go_the_whole_way_if_the_pair_potential_fails(tmp_path, monkeypatch, argon):
    run_stages = cycle.run_stages

    def melt_after_the_first(context, switches, start, number, leg_steps):
        if number:
            raise PhaseChanged(MELTS)
        return run_stages(context, switches, start, number, leg_steps)

    monkeypatch.setattr(cycle, "run_stages", melt_after_the_first)
    assert_same_by_direct_route(
        diagram_of(tmp_path, ARGON, "temperatures_K = 40", FCC, SMALL), argon
    )


def test_a_machine_without_a_compiler_gets_the_same_result(tmp_path, monkeypatch, argon):
    monkeypatch.setattr(trial, "load_kernel", trial.load_kernel.__wrapped__)
    monkeypatch.setenv("CXX", "missing-compiler")
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    with pytest.warns(QuorumWarning, match="no C.. compiler"):
        diagram = diagram_of(tmp_path, ARGON, "temperatures_K = 40", FCC, SMALL)
    assert_same_by_direct_route(diagram, argon)


def test_a_removed_pair_potential_is_fitted_again(tmp_path, argon):
    folder = shutil.copytree(Path(argon.fitted.run_file).parent, tmp_path / "copy")
    shutil.rmtree(folder / "phases/fcc/pairs-40K-0GPa")
    run(path := str(folder / "phases.toml"), MPI.COMM_WORLD)
    assert anchor_in(analyse(path)) == anchor_in(argon)


def test_a_covalent_melt_keeps_the_direct_route(tmp_path):
    script = "pair_style sw\npair_coeff * * Si.sw Si"
    diagram = diagram_of(tmp_path, script, "temperatures_K = 2200", 'x = { melt = "Si" }', SMALL)
    (block,) = diagram.fitted.all_runs[0].store.all_blocks(PAIR_TRIAL)
    assert not anchor_in(diagram).step_ratio and block["steps"] <= trial.TRIAL_STEPS


@pytest.mark.slow
def test_a_steep_core_gets_shorter_steps_on_the_direct_route(tmp_path, monkeypatch):
    """The melt never reaches this wall, so that it has the free energy of plain Lennard-Jones."""
    distances_A = np.linspace(0.5, 5.5, 3000)
    powers = (SIGMA_A / distances_A) ** 6
    depths_A = np.maximum(2.9 - distances_A, 0)
    energies = 4 * EPSILON_K * K * (powers**2 - powers) + 3000 * depths_A**3
    rows = np.c_[1:3001, distances_A, energies - energies[-1], -np.gradient(energies, distances_A)]
    np.savetxt(tmp_path / "steep", rows, "%d %.12g %.12g %.12g", header="A\nN 3000\n", comments="")
    given = "temperatures_K = 120\nvolume_A3 = 48", 'x = { melt = "Ar" }', SMALL
    plain = diagram_of(tmp_path / "plain", ARGON, *given).free_energy("x", 120)
    monkeypatch.setattr(Store, "needs_pair_trial", lambda *_: False)
    diagram = diagram_of(tmp_path, "pair_style table linear 3000\npair_coeff * * steep A", *given)
    gap = diagram.free_energy("x", 120) - plain
    assert max(x["substeps"] for x in diagram.fitted.all_runs[0].store.all_blocks("anchor")) > 1
    assert abs(gap.mean) < 3 * gap.sampling_error < 0.15 * K * 120


@pytest.mark.parametrize("phase", [FCC, 'x = { melt = "Ar" }'])
def test_a_carried_free_energy_is_stored_as_in_former_folders(tmp_path, phase):
    """These lack the phonons of a crystal, and have the published constant of the fluid."""
    kelvin = 40 if phase == FCC else 120
    state = f"temperatures_K = {kelvin}\nvolume_A3 = {40 if phase == FCC else 48}"
    diagram = diagram_of(tmp_path, ARGON, state, phase, "[run]\natoms = 200")
    runs = diagram.fitted
    assert carry_free_energies(runs, runs, lambda x: np.zeros(len(x))) == 1
    (phase_runs,) = analyse(str(tmp_path / "phases.toml")).fitted.all_runs
    ((state, (value_eV, _)),) = phase_runs.carried.items()
    assert value_eV == pytest.approx(anchor_in(diagram).value_eV, abs=1e-12)
    (block,) = phase_runs.store.all_blocks("carried")
    lacking_kT = phase_runs.measure_phonon_term_kT(state) if phase == FCC else 0.0019
    assert (value_eV - block["value_eV"]) / (K * kelvin) == pytest.approx(lacking_kT) != 0


def test_a_similar_potential_inherits_a_free_energy(tmp_path, argon):
    """Wells that are 3 % deeper lower g by half a kT."""
    deeper = ARGON.replace(str(EPSILON_K * K), str(1.03 * EPSILON_K * K))
    diagram = diagram_of(tmp_path, deeper, "temperatures_K = 40", FCC, SMALL)

    def compute_gap_eV(atoms):
        frame = Frame(atoms.cell.array, atoms.get_scaled_positions(), atoms.numbers)
        powers = (SIGMA_A / np.r_[find_pairs(frame, 5.5, "d")[0], 5.5]) ** 6
        energies_eV = 0.03 * 4 * EPSILON_K * K * (powers**2 - powers)
        return (energies_eV - energies_eV[-1]).sum()

    for n_new in (1, 0):
        runs = analyse(str(tmp_path / "phases.toml")).fitted
        gaps = lambda structures: np.array([*map(compute_gap_eV, structures)])  # noqa: E731
        assert carry_free_energies(argon.fitted, runs, gaps) == n_new
    ((value_eV, variance_eV2),) = runs.all_runs[0].carried.values()
    own = anchor_in(diagram)
    assert (
        abs(value_eV - own.value_eV) < 3 * (variance_eV2 + own.variance_eV2) ** 0.5 < 0.04 * K * 40
    )
    before, after = (x.free_energy("fcc", 40).sampling_error for x in (diagram, runs))
    assert after < before
