"""Shifts from a model to DFT, against exact answers without any atoms."""

import numpy as np
import pytest
from ase import Atoms
from ase.build import bulk

from exact_series import assert_unit_normal
from quorum_md.verification.difference import Difference, Features
from quorum_md.verification.frames import RunFrames
from quorum_md.verification.shifts import shift_of_average, shift_of_free_energy

KT, N_FRAMES, N_SEEDS = 0.1, 600, 150
# The model is kT/2 (x² + y²). DFT adds a force kT (F_X x + F_Y y), which moves ⟨x⟩ to −F_X, leaves
# the mean energy at kT/2 (2 − F²), and lowers the free energy by kT F²/2.
F_X, F_Y, OFFSET_EV = 0.8, 0.5, -7.0


def sampled(seed, n, fitted, extremes=False):
    """Frames (x, y), and the difference in n of them. A fit knows this part of the force on x."""
    x, y = np.random.default_rng(seed).normal(size=(2, N_FRAMES))
    frames = RunFrames([], x, x, np.arange(N_FRAMES) * 0.618034 % 1)
    rows = (frames.extremes_first(x) if extremes else frames.evenly())[:n]
    fit_eV = fitted * KT * F_X * (x - x.mean())
    rest_eV = OFFSET_EV + KT * (F_X * x + F_Y * y) - fit_eV
    unknown = np.full(n, np.nan)
    return x, y, Difference(rows, fit_eV, fit_eV[rows], rest_eV[rows], unknown, 0.0, True)


def z_score(value, shift, exact, sampling_error=0.0):
    error = np.sqrt(shift.point_error**2 + shift.run_error**2 + sampling_error**2)
    return float(((value + shift.value - exact) / error)[0])


@pytest.mark.parametrize("fitted", [0.0, 0.8])
def test_free_energy(fitted):
    """Without the variance, or with its sign changed, every seed would be off by three errors."""
    z, exact_eV = [], OFFSET_EV - KT * (F_X**2 + F_Y**2) / 2
    for seed in range(N_SEEDS):
        shift = shift_of_free_energy(sampled(seed, 80, fitted)[2], KT)
        z.append(z_score(0.0, shift, exact_eV))
    assert_unit_normal(np.array(z), low=0.8, high=1.25)
    assert KT * (F_X**2 + F_Y**2) / 2 > 3 * shift.point_error


@pytest.mark.parametrize("fitted", [0.0, 0.8])
def test_average_and_the_gain_of_extremes(fitted):
    errors = {}
    for extremes in (False, True):
        z, errors[extremes] = [], 0.0
        for seed in range(N_SEEDS):
            x, _, difference = sampled(seed, 20, fitted, extremes)
            shift = shift_of_average(x[:, None], difference, KT)
            z.append(z_score(x.mean(), shift, -F_X, N_FRAMES**-0.5))
            errors[extremes] += shift.point_error
        assert_unit_normal(np.array(z), low=0.8, high=1.25)
    assert errors[True] < 0.6 * errors[False]


def test_the_energy_changes_itself():
    """For a constant force the next order of the rest is 0, although the error allows for it."""
    misses_eV, errors_eV = [], []
    for seed in range(N_SEEDS):
        x, y, difference = sampled(seed, 80, 0.8)
        energies_eV = KT * (x**2 + y**2)[:, None] / 2
        shift = shift_of_average(energies_eV, difference, KT, share=1.0)
        exact_eV = OFFSET_EV + KT * (2 - F_X**2 - F_Y**2) / 2
        misses_eV.append(energies_eV.mean() + shift.value[0] - exact_eV)
        errors_eV.append(np.hypot(shift.point_error, shift.run_error))
    assert abs(np.mean(misses_eV)) < 4 * np.std(misses_eV) / N_SEEDS**0.5
    assert np.std(misses_eV) < np.mean(errors_eV) < 3 * np.std(misses_eV)


def test_a_number_that_no_single_point_has_seen_gets_a_bound():
    x, _, difference = sampled(0, 20, 0.0)
    rare = np.ones(N_FRAMES)
    rare[difference.rows] = 0.0
    shift = shift_of_average(np.column_stack([rare, 0 * x]), difference, KT)
    assert shift.value.tolist() == [0, 0] and shift.point_error[1] == 0
    assert shift.point_error[0] == pytest.approx(rare.std() * difference.rest_eV.std() / KT)


@pytest.mark.parametrize("formula", ["Cu16", "Cu8Ni5Al3", "HHeLiBeBCNOFNeNaMgAlSiPS"])
@pytest.mark.parametrize("pbc", [True, False])
def test_forces_and_virials_of_the_features(formula, pbc):
    crystal = bulk("Cu", cubic=True) * (2, 2, 1)
    atoms = Atoms(formula, crystal.positions, cell=crystal.cell, pbc=pbc)
    atoms.rattle(0.15, seed=1)
    features, step = Features(atoms), 1e-5
    forces, virials = features.gradients(atoms)
    direction = np.random.default_rng(0).normal(size=atoms.positions.shape)

    def moved(size):
        copy = atoms.copy()
        copy.positions += size * direction
        return features.values(copy)

    def strained(size):
        copy = atoms.copy()
        copy.set_cell(atoms.cell * (1 + size), scale_atoms=True)
        return features.values(copy)

    for change, exact in ((moved, direction.ravel() @ forces), (strained, virials)):
        np.testing.assert_allclose((change(-step) - change(step)) / (2 * step), exact, atol=1e-5)
    assert np.abs(virials).max() > 1
