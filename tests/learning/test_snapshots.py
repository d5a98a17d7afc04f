"""Short runs of small cells, which give the structures for DFT."""

from dataclasses import replace
from types import SimpleNamespace

import numpy as np
import pytest
from ase import Atoms
from ase.build import bulk
from ase.calculators.calculator import Calculator

from quorum_md.learning.averages.runs.snapshots import SmallRun, snapshot
from quorum_md.learning.common.committee import CRYSTAL, HALTED, MELT, STRAINED_MELT, Conditions
from quorum_md.models import load_potential
from quorum_md.units import EV_A3_GPA, thermal_energy_eV


class IdealGas(Calculator):
    implemented_properties = ("energy", "forces")

    def calculate(self, atoms, properties, system_changes):
        self.results = {"energy": 0.0, "forces": np.zeros((len(atoms), 3))}


def test_the_volume_of_an_ideal_gas():
    """V has a gamma distribution: its mean is (N + 1) kT/P, its variance (N + 1) (kT/P)²."""
    state, rng, means = Conditions(1000.0, 0.5, 1.0, 2), np.random.default_rng(0), []
    unit_A3 = thermal_energy_eV(1000.0) / (0.5 / EV_A3_GPA)
    for _ in range(400):  # exact draws, which a right step leaves as they are distributed
        atoms = Atoms("Ar", cell=[(unit_A3 * rng.gamma(2)) ** (1 / 3)] * 3, pbc=True)
        run = SmallRun(SimpleNamespace(calculator=IdealGas), atoms, state, 2.0, rng)
        before = np.log(atoms.get_volume())
        for _ in range(20):
            run.try_volume((0.0, np.inf))
        means.append(np.log(atoms.get_volume()) - before)
    assert np.std(means) > 0.3 and abs(np.mean(means)) < 3 * np.std(means) / 400**0.5


class Certain(IdealGas):
    implemented_properties = ("energy", "forces", "energy_ensemble")

    def calculate(self, atoms, properties, system_changes):
        super().calculate(atoms, properties, system_changes)
        self.results |= {"energy_ensemble": np.zeros(2), "energy_uncertainty": 0.0}


@pytest.mark.parametrize("element", ["H", "Li"])
def test_light_atoms_take_the_path_of_oxygen_in_a_shorter_time(element):
    """Steps that shrink with √m give the same frame, if duration and friction shrink alike."""
    frames, state = [], Conditions(300.0, 0.0, 1.0, 2)
    for symbol in (element, "O"):
        cell = bulk(symbol, "fcc", a=40.0, cubic=True)
        step_fs, rng = 2 * (cell.get_masses()[0] / 16) ** 0.5, np.random.default_rng(0)
        frames.append(snapshot(SimpleNamespace(calculator=Certain), cell, state, step_fs, rng))
    assert displacement_A(frames[1], cell) > 0.5
    assert frames[0].positions == pytest.approx(frames[1].positions, abs=0.005)


def displacement_A(atoms, cell):
    moved = (atoms.get_scaled_positions(wrap=False) - cell.get_scaled_positions()) @ atoms.cell
    return np.sqrt(moved.var(axis=0).sum())


@pytest.mark.slow
def test_a_melt_has_melted_and_a_crystal_has_not():
    cell, potential = bulk("W", cubic=True) * 2, load_potential("nbmotaw3")
    state, rng = Conditions(5000.0, 0.0, 1.0, 32), np.random.default_rng(0)
    melt = snapshot(potential, cell, state, 4.0, rng, kind=MELT, barostat=True)
    crystal = snapshot(potential, cell, replace(state, temperature_K=1500), 4.0, rng, barostat=True)
    assert displacement_A(crystal, cell) < 0.5 < 1.8 < displacement_A(melt, cell)
    assert [atoms.info["config_type"] for atoms in (crystal, melt)] == [CRYSTAL, MELT]
    assert 0.98 < crystal.get_volume() / cell.get_volume() < 1.1


@pytest.mark.slow
def test_a_melt_that_freezes_or_boils_loses_its_name():
    """Tungsten melts near 3700 K. The melt of `nbmotaw` has no cohesion."""
    cell, rng = bulk("W", cubic=True) * 2, np.random.default_rng(0)
    for model, kelvin, kind in (("nbmotaw", 4000, "strained_melt"), ("nbmotaw3", 2600, "frozen")):
        state, potential = Conditions(kelvin, 0.0, 1.0, 32), load_potential(model)
        melt = snapshot(potential, cell, state, 4.0, rng, kind=MELT, barostat=True)
        assert melt.info["config_type"] == kind


def test_a_run_ends_before_the_members_disagree():
    cell, potential = bulk("W", cubic=True) * 2, load_potential("nbmotaw")
    limit_eV = 4 * potential.evaluate([cell])[0].spread_eV / len(cell)
    state, rng = Conditions(4000.0, 0.0, limit_eV, 32), np.random.default_rng(0)
    atoms = snapshot(potential, cell, state, 2.0, rng, kind=MELT)
    assert atoms.info["config_type"] == HALTED and 0 < displacement_A(atoms, cell) < 1.8
    assert potential.evaluate([atoms])[0].spread_eV / len(cell) < limit_eV


@pytest.mark.slow
def test_strained_melts_have_other_densities():
    cell, rng = bulk("W", cubic=True) * 2, np.random.default_rng(0)
    potential, state = load_potential("nbmotaw2"), Conditions(4000.0, 0.0, 1.0, 32)
    melts = [snapshot(potential, cell, state, 4.0, rng, kind=STRAINED_MELT) for _ in range(4)]
    assert {atoms.info["config_type"] for atoms in melts} == {STRAINED_MELT}
    assert np.ptp([atoms.get_volume() / cell.get_volume() for atoms in melts]) > 0.2
