"""Molecular phases of `quorum phases`, against free energies that are known without them."""

import itertools
import json
import re

import numpy as np
import pytest
from ase import Atoms
from ase.neighborlist import neighbor_list
from made_up_phases import write as write_tables
from mpi4py import MPI
from scipy.optimize import minimize
from scipy.spatial.transform import Rotation
from scipy.special import logsumexp

from quorum_md.cli import main
from quorum_md.errors import QuorumError
from quorum_md.lammps.stability import DOES_NOT_FLOW
from quorum_md.phases import analyse, run
from quorum_md.phases.execution.preparation import checked
from quorum_md.phases.execution.runner import LammpsRunner
from quorum_md.phases.sampling.molecular.reference import Reference, Repulsion, of_one_molecule_eV
from quorum_md.phases.sampling.molecular.watch import watch_of
from quorum_md.phases.search.search import read_system
from quorum_md.phases.system.choices import read_choices
from quorum_md.phases.system.input import read_phases
from quorum_md.phases.system.molecules import Molecule
from quorum_md.structures import ice
from quorum_md.units import BOLTZMANN_EV_K as K

ICE, WATER = 'ice = { structure = "ice-Ic" }', 'water = { melt = "H2O", molecular = true }'


def write(folder, phases, state="temperatures_K = 270", more="", script="", elements=("O", "H")):
    path = write_tables(folder, phases, state, more)
    text = (folder / "phases.toml").read_text()
    (folder / "phases.toml").write_text(text.replace('["Cu", "Ag"]', json.dumps(elements)))
    if script:
        (folder / "in.potential").write_text(script)
    return path


def of_momenta(masses_Da, kelvin):
    """Σ 3 ln Λ."""
    return 3 * np.log(17.4583 / np.sqrt(np.multiply(masses_Da, kelvin))).sum()


# --- Input and start ------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("phases", "named"),
    [
        (ICE + '\nwater = { melt = "H2O" }', "but water is not; give it molecular = true"),
        ('x = { melt = "H2O2", molecular = true }', "two or three atoms"),
        ('x = { melt = "H2O", molecular = true, atoms = 3 }', "expected at least 24"),
        ('x = { melt = "HO2", molecular = true }', 'add molecule = "FILE"'),
        ('x = { melt = "HO2", molecular = true, molecule = "one.xyz" }', "expected one HO2"),
        ('x = { melt = "H2O", molecule = "one.xyz" }', "with melt and molecular = true"),
        ('x = { structure = "fcc", formula = "O", molecular = true }', "a melt or a file"),
        (WATER + '\nx = { melt = "O2", molecular = true }', "water has molecules OHH, but x"),
        ('x = { file = "ions.xyz", molecular = true }', "expected two or three atoms"),
    ],
)
def test_bad_molecular_input_is_named(tmp_path, phases, named):
    ice("Ic", 8)[:3].write(tmp_path / "one.xyz")
    ice("Ic", 8)[1:].write(tmp_path / "ions.xyz")
    with pytest.raises(QuorumError, match=re.escape(named)):
        read_system(write(tmp_path, phases))


@pytest.mark.parametrize(
    ("formula", "order", "symmetry_number"),
    [("H2O", "OHH", 2), ("CO2", "COO", 2), ("N2", "NN", 2), ("HF", "FH", 1), ("N2O", "NON", 1)],
)
def test_a_melt_begins_as_whole_molecules_that_do_not_overlap(
    tmp_path, formula, order, symmetry_number
):
    line = f'x = {{ melt = "{formula}", molecular = true }}'
    (phase,) = read_system(write(tmp_path, line, elements=[*"OHCNF"])).phases
    assert "".join(phase.atoms.symbols) == order * (phase.n_atoms // len(order))
    assert phase.n_atoms >= 200 and phase.molecule.symmetry_number == symmetry_number
    i, j = neighbor_list("ij", phase.atoms, 1.599)
    assert (i // len(order) == j // len(order)).all()


def test_the_molecules_of_a_file_are_found(tmp_path):
    cell = ice("Ih", 8)
    shuffled = cell[np.random.default_rng(0).permutation(24)]
    shuffled.wrap()
    shuffled.write(tmp_path / "cell.xyz")
    line = 'x = { file = "cell.xyz", molecular = true }'
    (phase,) = read_system(write(tmp_path, line, "temperatures_K = 99\nvolume_A3 = 9")).phases
    distances_A = phase.molecule.distances(phase.atoms.positions.reshape(-1, 3, 3))
    assert np.abs(distances_A - [0.98, 0.98, 1.565]).max() < 1e-3
    assert phase.atoms.get_volume() == pytest.approx(9 * phase.n_atoms)


def test_the_watch_of_ice_allows_a_flip_but_no_turn_and_no_hop(tmp_path):
    (phase,) = read_system(write(tmp_path, ICE)).phases
    cell_A, sites = phase.atoms.cell.array, phase.atoms.get_scaled_positions(wrap=False)

    def has_strays(scaled, n_rows):
        watch = watch_of(phase, cell_A)
        for _ in range(n_rows):
            watch.displacements(scaled[watch.order_of(scaled, cell_A)] % 1, cell_A)
        return watch.has_strays

    flipped, turned, hopped = sites.copy(), sites.copy(), sites.copy()
    flipped[1:3] = sites[2:0:-1]
    turn = Rotation.from_rotvec(2.1 / 0.98 * (sites[1] - sites[0]) @ cell_A)
    turned[2] = sites[0] + turn.apply((sites[2] - sites[0]) @ cell_A) @ np.linalg.inv(cell_A)
    hopped[1] += 0.8 * (sites[1] - sites[0])
    assert not has_strays(flipped, 60) and not has_strays(turned, 5) and has_strays(turned, 60)
    watch = watch_of(phase, cell_A)
    assert not watch.of_frame(turned % 1, cell_A)
    assert str(watch.of_frame(hopped % 1, cell_A)) == "it breaks a molecule"


def test_molecules_that_only_turn_do_not_flow(tmp_path):
    (phase,) = read_system(write(tmp_path, WATER)).phases
    cell_A = phase.atoms.cell.array
    steps = np.random.default_rng(0).normal(0, 0.2, (phase.n_atoms, 3))
    assert not watch_of(phase, cell_A).of_flow(steps, cell_A)
    steps[::3] = 0
    assert watch_of(phase, cell_A).of_flow(steps, cell_A) == DOES_NOT_FLOW


# --- The reference --------------------------------------------------------------------------------


@pytest.mark.parametrize("is_held", [False, True])
@pytest.mark.parametrize(
    ("symbols", "lengths_A"),
    [("OHH", [1, 1, 1.6]), ("CNH", [1.2, 1, 2.15]), ("NN", [1.1]), ("FH", [0.9])],
)
def test_the_integral_of_a_molecule_is_that_over_its_atoms(symbols, lengths_A, is_held):
    """Monte Carlo in Cartesian coordinates, with the energy that the dynamics use."""
    n, n_draws, generator = len(symbols), 200_000, np.random.default_rng(0)
    shape_A = np.array([[0, 0, 0], [lengths_A[0], 0, 0], [0, 0, 0]], dtype=float)[:n]
    if n == 3:
        along = (lengths_A[0] ** 2 + lengths_A[1] ** 2 - lengths_A[2] ** 2) / (2 * lengths_A[0])
        shape_A[2, :2] = along, (lengths_A[1] ** 2 - along**2) ** 0.5
    molecule = Molecule(tuple(symbols), shape_A)
    springs = {"lengths_A": np.array(lengths_A), "bonds_eV_A2": np.full(len(lengths_A), 30.0)}
    springs |= {"arms_eV_A2": 25.0} if is_held else {}
    width_A, means_A = (0.3, shape_A[1:]) if is_held else (0.8, 0.0)
    noise = generator.normal(size=(n_draws, n - 1, 3))
    atoms_A = np.pad(means_A + width_A * noise, ((0, 0), (1, 0), (0, 0)))
    energies = 15 * ((molecule.distances(atoms_A) - lengths_A) ** 2).sum(axis=1)
    if is_held:
        energies += 12.5 * (molecule.arms(atoms_A - shape_A) ** 2).sum(axis=(1, 2))
    logs = (noise**2).sum(axis=(1, 2)) / 2 + 1.5 * (n - 1) * np.log(2 * np.pi * width_A**2)
    logs -= energies + (0 if is_held else np.log(molecule.symmetry_number))
    found = logsumexp(logs) - np.log(n_draws)
    error = np.exp(logs - found).std() / n_draws**0.5
    assert abs(found + of_one_molecule_eV(molecule, springs, 1.0)) < 3 * error < 0.1


def test_the_forces_of_the_reference_are_those_of_its_energy():
    atoms, generator = ice("Ic", 8), np.random.default_rng(0)
    start = {
        **{"cell_A": atoms.cell.array, "scaled": atoms.get_scaled_positions(), "types": [0] * 24},
        **{"lengths_A": np.array([1, 1, 1.6]), "bonds_eV_A2": np.array([40.0, 40, 9])},
        **{"spring_eV_A2": 0.6, "arms_eV_A2": 1.1, "closest_A": np.full((3, 3), 2.3)},
    }
    reference = Reference(Molecule(("O", "H", "H"), atoms.positions[:3]), start)
    positions_A, step_A = atoms.positions + generator.normal(0, [[[0.1]], [[1e-6]]], (2, 24, 3))
    step_A -= atoms.positions
    for evaluate in (reference.evaluate, Repulsion(start, 0.025).evaluate):
        energy_eV, forces = evaluate(positions_A)
        change_eV = evaluate(positions_A + step_A)[0] - energy_eV
        assert change_eV == pytest.approx(-np.vdot(forces, step_A), rel=1e-3)
        flipped_A = positions_A[[0, 2, 1, *range(3, 24)]] + 1.0
        assert evaluate(flipped_A)[0] == pytest.approx(energy_eV)


# --- Harmonic ice ---------------------------------------------------------------------------------

# Gaussian wells of each pair of elements: distances in Å, and depths in eV
WELLS = {
    (8, 8): [(2.76, 0.3), (4.51, 0.05)],
    (8, 1): [(0.98, 2.0), (1.78, 0.2)],
    (1, 1): [(1.565, 0.6), (2.3, 0.08)],
}
WIDTH_A, REACH_A, COLD_K = 0.22, 5.7, 10.0


def wells(pair, r):
    """The energy of a pair, and its first two derivatives."""
    x = np.array([(r - place) / WIDTH_A for place, _ in WELLS[pair]])
    bells = np.array([[depth] for _, depth in WELLS[pair]]) * np.exp(-x * x / 2)
    return np.sum([-bells, bells * x / WIDTH_A, bells * (1 - x * x) / WIDTH_A**2], axis=1)


def script_of_wells(folder):
    r, text = np.linspace(0.2, REACH_A, 4000), ""
    for pair in WELLS:
        energies, slopes, _ = wells(pair, r)
        rows = (f"{k + 1} {r[k]:.10f} {energies[k]:.12e} {-slopes[k]:.12e}" for k in range(len(r)))
        text += f"P{pair[0]}{pair[1]}\nN {len(r)}\n\n" + "\n".join(rows) + "\n\n"
    (folder / "wells.table").write_text(text)
    pairs = zip(("1 1", "1 2", "2 2"), ("P88", "P81", "P11"), strict=True)
    lines = [f"pair_coeff {types} wells.table {name}" for types, name in pairs]
    return "\n".join(["pair_style table spline 4000", *lines, ""])


def harmonic_free_energy_eV(atoms, n_waves):
    """F of the positions per molecule, in the infinite crystal of this box."""
    i, j, at_start_A = neighbor_list("ijD", atoms, REACH_A)
    pairs, n = np.sort(atoms.numbers[[i, j]], axis=0)[::-1].T, len(atoms)

    def laws(x):
        bonds_A = at_start_A + x.reshape(n, 3)[j] - x.reshape(n, 3)[i]
        r, values = np.linalg.norm(bonds_A, axis=1), np.zeros((3, len(i)))
        for pair in WELLS:
            own = (pairs == pair).all(axis=1)
            values[:, own] = wells(pair, r[own])
        return bonds_A, r, *values

    def energy(x):
        bonds_A, r, energies, slopes, _ = laws(x)
        gradient = [np.bincount(j, slopes / r * column, n) for column in bonds_A.T]
        return energies.sum() / 2, np.transpose(gradient).ravel()

    rest = minimize(energy, np.zeros(3 * n), jac=True, method="L-BFGS-B", tol=1e-13)
    bonds_A, r, _, slopes, curvatures = laws(rest.x)
    along = np.einsum("bi,bj,b->bij", bonds_A, bonds_A, r**-2)
    blocks = curvatures[:, None, None] * along + (slopes / r)[:, None, None] * (np.eye(3) - along)
    mesh, logs = (np.arange(n_waves) + 0.5) / n_waves, []
    for wave in itertools.product(mesh[: n_waves // 2], mesh, mesh):
        phases = np.exp(2j * np.pi * bonds_A @ (wave @ atoms.cell.reciprocal()))
        matrix = np.zeros((n, n, 3, 3), dtype=complex)
        np.add.at(matrix, (i, j), -blocks * phases[:, None, None])
        np.add.at(matrix, (i, i), blocks)
        matrix = matrix.transpose(0, 2, 1, 3).reshape(3 * n, -1) / (2 * np.pi * K * COLD_K)
        logs.append(np.linalg.slogdet(matrix)[1] / 2)
    return (rest.fun + K * COLD_K * np.mean(logs)) / (n // 3)


def miss_of_harmonic_ice(folder, n_atoms, seed):
    """The miss of F and its error, in kT."""
    state = f"temperatures_K = {COLD_K}\nvolume_A3 = 10.79"
    folder.mkdir()
    more = f"[run]\natoms = {n_atoms}\nseed = {seed}"
    path = write(folder, ICE, state, more, script_of_wells(folder))
    assert run(path, MPI.COMM_WORLD) == 0
    found = analyse(path).free_energy("ice", COLD_K)
    assert found.unit == "eV/molecule"
    exact_eV = harmonic_free_energy_eV(read_system(path).phases[0].atoms, 4 if n_atoms < 99 else 2)
    exact_eV += K * COLD_K * (of_momenta([15.999, 1.008, 1.008], COLD_K) - np.log(1.50685))
    return np.array([found.mean - exact_eV, found.sampling_error]) / (K * COLD_K)


def test_the_scatter_of_protons_is_that_of_relaxed_boxes(tmp_path):
    """ASE's optimiser gives 0.53 meV per molecule for eight boxes of 32 molecules."""
    path = tmp_path / "phases.toml"
    tables = '[potential]\nmodel = "water"\n[state]\ntemperatures_K = 250\n[run]\natoms = 96'
    path.write_text(f"{tables}\n[phases]\n{ICE}\n")
    *_, facts = checked(
        LammpsRunner(), read_phases(str(path)), read_choices(tmp_path), MPI.COMM_WORLD
    )
    assert 3 * facts["ice"]["proton_scatter_eV"] == pytest.approx(0.53e-3, rel=0.5)


@pytest.mark.slow
def test_harmonic_ice_has_its_phonons_and_the_entropy_of_its_protons(tmp_path, capsys):
    miss, error = miss_of_harmonic_ice(tmp_path / "ice", 24, 1)
    assert abs(miss) < min(2.5 * error, 0.3)
    assert 1 / 8 < error < np.hypot(1 / 8, 0.1)  # its phonons are not known: kT for 8 molecules
    path, report = str(tmp_path / "ice/phases.toml"), tmp_path / "ice.json"
    found = analyse(path).free_energy("ice", COLD_K)
    assert main(["phases", path, "--analyse", "--json", str(report)]) == 0
    assert "are per molecule" in capsys.readouterr().out
    numbers = json.loads(report.read_text())
    assert (numbers["per"], numbers["phases"]["ice"]["n_molecules"]) == ("molecule", 8)
    row = (tmp_path / "ice/phases/free_energy.csv").read_text().splitlines()[1].split(",")
    assert [*map(float, row[4:6])] == pytest.approx([found.mean, found.sampling_error], abs=1e-7)
    assert main(["verify", path, "-o", str(tmp_path / "check.extxyz")]) == 2
    assert "--per-molecule" in capsys.readouterr().err


@pytest.mark.slow
def test_errors_of_harmonic_ice_are_true(tmp_path, monkeypatch):
    """The exact value is that of the simulated arrangement, so the others add no error."""
    monkeypatch.setattr("quorum_md.phases.sampling.checks.measure_proton_scatter_eV", lambda *_: 0)
    misses, errors = np.transpose(
        [miss_of_harmonic_ice(tmp_path / f"{k}", 192, k) for k in range(6)]
    )
    assert errors.max() < 0.05 and abs((misses / errors).mean()) < 1.1
    assert 0.3 < np.sqrt(np.mean((misses / errors) ** 2)) < 1.7


# --- A fluid whose centres do not feel the other atoms --------------------------------------------

HOT_K, STATE = 200.0, "temperatures_K = 200\npressure_GPa = 0.1"
ARGON = "pair_coeff 1 1 lj/cut 0.0103408 3.405\npair_modify shift yes\n"
BONDS = {"1 2": (1.5, 2.0, 0.5), "2 2": (0.8, 1.5, 0.8)}  # Morse's depth in eV, rate in 1/Å, length


def of_inner_motion():
    """−ln of the integral over the two H of ArH2, in which their exchange counts once."""

    def morse(r, depth, rate, length):
        return depth * (
            (1 - np.exp(-rate * (r - length))) ** 2 - (1 - np.exp(-rate * (1.2 - length))) ** 2
        )

    r, cosines = np.linspace(0.25, 0.8, 56), np.linspace(-1, 1, 401)
    a, b, c = np.meshgrid(r, r, (cosines[1:] + cosines[:-1]) / 2, sparse=True)
    energies_eV = morse(a, *BONDS["1 2"]) + morse(b, *BONDS["1 2"])
    energies_eV = energies_eV + morse(np.sqrt(a * a + b * b - 2 * a * b * c), *BONDS["2 2"])
    return -logsumexp(-energies_eV / (K * HOT_K), b=4 * np.pi**2 * (a * b * 0.01) ** 2 * 0.005)


def fluid(folder, phase, script, more, elements):
    folder.mkdir()
    Atoms("ArH2", [[0, 0, 0], [0.5, 0, 0], [-0.14, 0.48, 0]]).write(folder / "one.xyz")
    path = write(folder, f"melt = {{ {phase} }}", STATE, more, script, elements)
    assert run(path, MPI.COMM_WORLD) == 0
    found = analyse(path).free_energy("melt", HOT_K)
    return np.array([found.mean, found.sampling_error]) / (K * HOT_K)


@pytest.mark.slow
def test_a_fluid_of_molecules_has_the_free_energy_of_its_centres_and_their_inner_motion(tmp_path):
    script, goal = f"pair_style hybrid lj/cut 5.5\n{ARGON}", "[goal]\nerror_meV = 0.12"
    of_atoms, own_error = fluid(tmp_path / "atoms", 'melt = "Ar"', script, goal, ["Ar"])
    exact = of_atoms + of_inner_motion() + of_momenta([1.008] * 2, HOT_K)
    script = "pair_style hybrid lj/cut 5.5 morse 1.2\n"
    script += "".join(f"pair_coeff {k} morse {' '.join(map(str, x))}\n" for k, x in BONDS.items())
    phase = 'melt = "ArH2", molecular = true, molecule = "one.xyz", atoms = 192'
    means, errors = np.transpose([
        fluid(tmp_path / f"{k}", phase, script + ARGON, f"[run]\nseed = {k}", ["Ar", "H"])
        for k in range(4)
    ])  # fmt: skip
    error = np.hypot(own_error, np.linalg.norm(errors) / len(errors))
    assert abs(means.mean() - exact) < 2.5 * error < 0.055
    assert 0.3 < np.sqrt(np.mean(((means - exact) / errors) ** 2)) < 1.7
