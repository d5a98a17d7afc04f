"""Swaps with local energies, against LAMMPS, an enumeration, and an exact solution."""

import itertools

import numpy as np
import pytest
from made_up_phases import K, rms
from mpi4py import MPI
from scipy.special import comb, logit, softmax
from test_phases_swaps import ORDERING_EV, chain_eV

from quorum_md.averages.timeseries import variance_of_mean
from quorum_md.lammps.box import Frame
from quorum_md.phases.blocks.store import Store
from quorum_md.phases.fit.measurements import error_of, of_swaps, state_means
from quorum_md.phases.sampling.box import Box, JobContext
from quorum_md.phases.sampling.chemistry.local_swaps import (
    Constraint,
    find_swap_tables,
    sum_rates,
    transmute,
)
from quorum_md.phases.sampling.chemistry.swap_tables import SwapTables
from quorum_md.phases.sampling.chemistry.swaps import KAPPA_KT
from quorum_md.phases.sampling.potential import read_potential
from quorum_md.phases.sampling.start import ideal_frame
from quorum_md.phases.sampling.state_run import run_state
from quorum_md.phases.search.search import read_system
from quorum_md.phases.system.grid import State

TYPES = np.array([1, 2])
FCC = 'structure = "fcc", formula = "CuNi", lattice_A = 3.7'
SALT = 'structure = "rocksalt", formula = "(NaK)Cl", lattice_A = 6.0'
ALLOY = "pair_style eam/alloy\npair_coeff * * CuNi.eam.alloy Cu Ni\n"
IONS = """pair_style born/coul/long 7.0
pair_coeff * * 0.26 0.317 2.34 1.05 -0.5
pair_coeff 1 3 0.21 0.317 2.76 6.99 -8.68
pair_coeff 2 3 0.21 0.337 3.05 30.0 -45.6
pair_modify shift yes
kspace_style ewald 1e-4
set type * charge 1
set type 3 charge -1
"""
BUCKINGHAM = """pair_style buck/coul/long 7.0
pair_coeff * * 1200 0.32 10
pair_coeff 2 3 2500 0.32 30
""" + IONS[IONS.index("pair_modify") :]


def make_context(folder, script, crystal):
    elements = '["Na", "K", "Cl"]\natom_style = "charge"' if crystal == SALT else '["Cu", "Ni"]'
    (folder / "in.potential").write_text(script)
    (folder / "phases.toml").write_text(
        f'[potential]\nscript = "in.potential"\nelements = {elements}\n[run]\natoms = 64\n'
        f"[state]\ntemperatures_K = [700, 900]\n[phases]\na = {{ {crystal}, fractions = [0, 1] }}"
    )
    system = read_system(str(folder / "phases.toml"))
    store = Store(system, system.phases[0])
    return JobContext(system, read_potential(system.file), store, MPI.COMM_WORLD)


def open_skew_box(folder, script, crystal):
    """A box that is thinner than twice the cutoff, so that neighbours have several images."""
    context = make_context(folder, script, crystal)
    rng = np.random.default_rng(0)
    cell_A, scaled, types = ideal_frame(context, State(800, 0, 0.4), rng)
    frame = Frame(cell_A + np.tri(3, k=-1), scaled + rng.normal(0, 0.01, scaled.shape), types)
    return Box(context, "box", folder / "log", frame)


@pytest.mark.parametrize(
    "script, crystal",
    [
        (ALLOY, FCC),
        ("pair_style eam/fs\npair_coeff * * AlFe_mm.eam.fs Fe Al\n", FCC),
        ("pair_style eam/fs\npair_coeff * * NiAlH_jea.eam.fs Al Ni\n", FCC),
        ("pair_style eam\npair_coeff 1 1 Ag_u3.eam\npair_coeff 2 2 Pd_u3.eam\n", FCC),
        (IONS, SALT),
        (BUCKINGHAM, SALT),
    ],
)
def test_energies_are_those_of_lammps(tmp_path, script, crystal):
    with open_skew_box(tmp_path, script, crystal) as box:
        before_eV = box.set_up()
        tables = find_swap_tables(box, TYPES)
        assert box.energy_eV() == pytest.approx(before_eV, abs=1e-9)
        frame = box.look()[0]
        constraint = Constraint(TYPES, np.zeros(2), np.array([0.4, 0.6]), 50.0, 1.0)
        types, change_eV = transmute(tables, frame, constraint, seed=5)
        assert np.array_equal(types == 3, frame.types == 3)
        box.set_types(types)
        box.advance(1)  # without a new set-up, so that the ghosts need their types
        assert box.energy_eV() - before_eV == pytest.approx(change_eV, abs=5e-4)
        assert abs(change_eV) > 0.5


@pytest.mark.parametrize(
    "script",
    [IONS.replace("shift", "tail"), IONS.replace("-45.6", "-45.6 7.5")],
    ids=["tail correction", "unequal cutoffs"],
)
def test_other_energies_are_left_to_lammps(tmp_path, script):
    with open_skew_box(tmp_path, script, SALT) as box:
        assert find_swap_tables(box, TYPES) is None


def test_three_elements_are_sampled_as_the_enumeration_has_them():
    """A ring of six atoms, with F = ρ², and densities that depend on both elements."""
    rng = np.random.default_rng(0)
    pairs_eV, densities = rng.uniform(0, 0.6, (2, 3, 3))
    pairs_eV = pairs_eV + pairs_eV.T
    radial = np.stack([np.stack([pairs_eV, densities], axis=-1)] * 2)
    tables = SwapTables(1.5, 1e-3, radial, np.tile((1e-3 * np.arange(2000)) ** 2, (3, 1)))
    ensemble = Constraint(np.array([3, 1, 2]), rng.normal(0, 0.3, 3), np.r_[0.5, 0.3, 0.2], 2, 0.7)

    def measure(kinds):
        left, right = (np.roll(kinds, step, axis=1) for step in (1, -1))
        atoms_eV = pairs_eV[kinds, left] + (densities[left, kinds] + densities[right, kinds]) ** 2
        fractions = np.mean(kinds[..., None] + 1 == ensemble.types, axis=1)
        return np.column_stack([atoms_eV.sum(axis=1), fractions])

    every = measure(np.array([*itertools.product(range(3), repeat=6)]))
    bias_eV = (every[:, 1:] - ensemble.targets) ** 2 - ensemble.mu_eV * every[:, 1:]
    exact = softmax(-(every[:, 0] + 6 * bias_eV.sum(axis=1)) / 0.7) @ every
    chain = [np.ones(6, int)]
    for seed in range(6000):
        frame = Frame(6 * np.eye(3), np.outer(np.arange(6) / 6, [1, 0, 0]), chain[-1])
        chain.append(transmute(tables, frame, ensemble, seed)[0])
    found = measure(np.array(chain[20:]) - 1)
    errors = np.sqrt(variance_of_mean(found))
    assert (np.abs(found.mean(axis=0) - exact) < 3 * errors).all()
    assert errors[1:].max() < 0.004


def test_bennetts_slope_is_that_of_a_ring_of_ising_spins():
    n_atoms = 200
    radial = np.zeros((2, 2, 2, 2))
    radial[:, [0, 1], [1, 0], 0] = ORDERING_EV
    tables = SwapTables(1.5, 1.0, radial, np.empty((2, 0)))
    kT_eV = K * 300
    ensemble = Constraint(TYPES, np.r_[0, -0.06], np.r_[0.7, 0.3], KAPPA_KT * kT_eV, kT_eV)
    scaled = np.outer(np.arange(n_atoms) / n_atoms, [1, 0, 0])
    frame = Frame(n_atoms * np.eye(3), scaled, np.ones(n_atoms, int))
    rows = []
    for seed in range(2100):
        frame = frame._replace(types=transmute(tables, frame, ensemble, seed)[0])
        rows.append([np.mean(frame.types == 2), *sum_rates(tables, frame, ensemble)])
    # The ring has N/k C(n − 1, k − 1) C(N − n − 1, k − 1) states of n atoms in k domains.
    n, k = np.mgrid[1:n_atoms, 1 : n_atoms // 2]
    bias_eV = n_atoms * ensemble.kappa_eV * (n / n_atoms - 0.3) ** 2 + 0.06 * n
    weights = comb(n - 1, k - 1) * comb(n_atoms - n - 1, k - 1) / k
    mean = np.average(n, weights=weights * softmax(-(2 * k * ORDERING_EV + bias_eV) / kT_eV))
    state = State(300, 0, 0.3)

    def compute_infinite_eV(x):
        return (chain_eV(300, x + 1e-5) - chain_eV(300, x - 1e-5)) / 2e-5

    limit_eV = of_swaps(state, np.full(9, mean / n_atoms), -0.06, n_atoms).value_eV
    of_size_eV = limit_eV - compute_infinite_eV(mean / n_atoms)
    assert abs(of_size_eV) < 2 * kT_eV / n_atoms
    found = []
    for run in np.reshape(rows[100:], (20, 100, 3)):
        exact_eV = compute_infinite_eV(run[:, 0].mean()) + of_size_eV
        for rates in (run[:, 1:], None):
            slope = of_swaps(state, run[:, 0], -0.06, n_atoms, rates=rates)
            found.append((slope.value_eV - exact_eV, error_of(slope, [slope])))
    misses_eV, errors_eV = np.transpose(found)
    assert 0.6 < rms(misses_eV[::2] / errors_eV[::2]) < 1.4
    assert rms(misses_eV[::2]) < 0.5 * rms(misses_eV[1::2])


def measure_slope(context, fraction, n_steps):
    """Return ∂g/∂x minus that of an ideal solution, and its error, both in kT."""
    state = State(800, 0.0, fraction)
    block = run_state(context, state, 0, n_steps, None)
    means = state_means(context.store.phase, state, [block], False)
    slope = means.means[0]
    ideal = logit(means.state.fraction)
    return slope.value_eV / (K * 800) - ideal, error_of(slope, [slope]) / (K * 800)


def test_two_names_of_copper_are_an_ideal_solution(tmp_path):
    context = make_context(tmp_path, ALLOY.replace("Cu Ni", "Cu Cu"), FCC)
    excess, error = measure_slope(context, 0.2, 1000)
    assert abs(excess) < 3 * error < 0.3


@pytest.mark.slow
def test_an_alloy_has_the_same_slopes_as_by_the_swaps_of_lammps(tmp_path, monkeypatch):
    context = make_context(tmp_path, ALLOY, FCC)
    fractions = 0.1, 0.3, 0.5, 0.7, 0.9
    local = np.array([measure_slope(context, x, 4000) for x in fractions])
    monkeypatch.setattr(
        "quorum_md.phases.sampling.chemistry.swaps.find_swap_tables", lambda *_: None
    )
    whole = np.array([measure_slope(context, x, 4000) for x in fractions])
    assert 0.3 < rms((local - whole)[:, 0] / np.hypot(local, whole)[:, 1]) < 1.7
    assert local[:, 1].mean() < whole[:, 1].mean() < 0.1
