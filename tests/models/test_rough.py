"""The rough potential that labels the fence: its formulas, its fit, and its free atoms."""

from dataclasses import replace
from itertools import combinations
from pathlib import Path

import numpy as np
import pytest
from ase import Atoms
from ase.build import bulk, molecule
from ase.calculators.singlepoint import SinglePointCalculator
from ase.calculators.tersoff import Tersoff

from quorum_md.models.density.batches import TrainingStructure, structure
from quorum_md.models.density.rough import (
    Edges,
    RoughPotential,
    fit_rough,
    free_and_bound_eV,
    joined,
)

CUTOFF_A = 5.0
PAIRS = np.log([[0.3, 0.2], [2.6, 2.2], [4.0, 5.0], [2.8, 2.4]])
ROUGH = RoughPotential(
    free_eV=np.array([4.0, 3.0]),
    bound_eV=np.array([0.1, -0.2]),
    radii_A=np.array([1.11, 1.2]),
    cutoff_A=CUTOFF_A,
    parameters=np.vstack([PAIRS, [0.4, 0.7], [-1 / 3, -0.5]]),
    thin=1.6,
)


def converted(atoms: Atoms, energy_eV: float = 0.0, types=(14, 32)) -> TrainingStructure:
    atoms.calc = SinglePointCalculator(atoms, energy=energy_eV, forces=0 * atoms.positions)
    return structure(atoms, types, np.zeros(len(types)), CUTOFF_A, [0.01] * len(types))


def edges_of(atoms: Atoms) -> Edges:
    return joined([converted(atoms)])[0]


def cluster() -> Atoms:
    """Atoms with many neighbours, with few, and with one."""
    atoms = bulk("Si", cubic=True) * (2, 1, 1) + Atoms("Ge", [[-2.4, -0.9, -0.5]])
    atoms.pbc, atoms.numbers[::3] = False, 32
    atoms.rattle(0.2, seed=1)
    return atoms


@pytest.mark.parametrize("term", ["bonds", "angles", "floor"])
def test_forces_are_the_slopes_of_the_energy(term):
    atoms, function = cluster(), getattr(ROUGH, term)
    direction = np.random.default_rng(0).normal(size=(len(atoms), 3))
    energies_eV = []
    for step_A in (-1e-6, 1e-6):
        moved = Atoms(atoms.numbers, atoms.positions + step_A * direction)
        energies_eV.append(function(edges_of(moved))[0].sum())
    edges = edges_of(atoms)
    work = (edges.forces(function(edges)[1]) * direction).sum()
    assert abs(work) > 0.1 and np.diff(energies_eV)[0] / 2e-6 == pytest.approx(-work, rel=1e-6)


def test_angles_are_a_sum_over_pairs_of_bonds():
    edges = edges_of(cluster())
    x = edges.distances_A / ROUGH.contact_A(edges)
    g = np.exp(1.13 / np.minimum(x - 1.7, -1e-9) + 1.13 / 0.7)
    u = edges.vectors_A / edges.distances_A[:, None]
    expected = []
    for atom, (strength, c) in enumerate(ROUGH.parameters[4:, edges.species].T):
        pairs = combinations(np.flatnonzero(edges.first == atom), 2)
        expected.append(strength * sum(g[j] * g[k] * (u[j] @ u[k] - c) ** 2 for j, k in pairs))
    np.testing.assert_allclose(ROUGH.angles(edges)[0], expected, atol=1e-12)


def test_a_free_atom_has_its_energy_and_a_dimer_keeps_less_than_half_the_cohesion():
    assert ROUGH.labelled(edges_of(Atoms("Ge"))).energy_eV == pytest.approx(3.0)
    dimers = [Atoms("Si2", [[0, 0, 0], [0, 0, d]]) for d in np.linspace(1, 4.9, 40)]
    lowest_eV = min(ROUGH.labelled(edges_of(atoms)).energy_eV / 2 for atoms in dimers)
    assert 0.1 + 0.58 * 3.9 - 1e-9 < lowest_eV < 3.0


def test_the_fit_finds_a_potential_of_its_own_form():
    rng, sample = np.random.default_rng(0), []
    truth = replace(ROUGH, free_eV=np.array([4.0, 3.0]), bound_eV=np.zeros(2))
    for _ in range(20):
        atoms = bulk("Si", a=rng.uniform(4.9, 5.3), cubic=True)
        atoms.numbers = rng.choice([14, 32], 8)
        atoms.rattle(0.15, rng=rng)
        entry, edges = converted(atoms), edges_of(atoms)
        energies_eV, gradient = truth.model(edges)
        entry.energy_eV, entry.forces_eV_A = energies_eV.sum(), edges.forces(gradient)
        sample.append(entry)
    rough = fit_rough(sample, [14, 32], truth.free_eV, truth.bound_eV, CUTOFF_A)
    size_eV_A = np.concatenate([entry.forces_eV_A for entry in sample]).std()
    assert rough.error_eV_A < 0.03 * size_eV_A and rough.error_eV < 0.01
    np.testing.assert_allclose(rough.parameters[4], [0.4, 0.7], rtol=0.15)


def test_elements_that_never_touch_themselves_keep_sensible_dimers():
    """Bonds in ordered SiC tell only the means of the numbers of Si and C."""
    import lammps

    calculator = Tersoff.from_lammps(
        Path(lammps.__file__).parent / "share/lammps/potentials/SiC.tersoff"
    )
    rng, sample = np.random.default_rng(0), []
    for _ in range(12):
        atoms = bulk("SiC", "wurtzite", 3.06 * rng.uniform(0.97, 1.04)) * (2, 1, 1)
        atoms.rattle(0.08, rng=rng)
        atoms.calc = calculator
        atoms.get_stress()
        sample.append(structure(atoms, [6, 14], np.array([-6.1, -6.1]), CUTOFF_A))
    free_eV = np.full(2, 6.1)
    rough = fit_rough(sample, [6, 14], free_eV, np.zeros(2), CUTOFF_A)
    for symbols, bond_A in (("C2", 1.5), ("Si2", 2.3)):
        dimer = converted(Atoms(symbols, [[0, 0, 0], [0, 0, bond_A]]), types=[6, 14])
        assert 0 < rough.model(joined([dimer])[0])[0][0] < 6.1


def test_the_floor_stays_below_molecules_among_solids():
    """O₂ is as low as the rest of the data, with one neighbour."""
    solids = [converted(bulk("O", "fcc", a=a, cubic=True), 0.0, [8]) for a in (3.3, 3.4, 3.5)]
    gas = converted(molecule("O2"), 0.0, [8])
    above_eV = [
        fit_rough(sample, [8], np.array([2.6]), np.zeros(1), CUTOFF_A).floor(joined([gas])[0])[0][0]
        for sample in (solids, [*solids, gas])
    ]
    assert above_eV[0] > 1.3 and above_eV[1] < 0.07


def test_free_atoms_lie_above_the_lowest_pure_structure():
    data = [converted(bulk("Si"), 2 * energy_eV) for energy_eV in (-0.4, 0.1, 0.3)]
    data += [converted(bulk("Ge"), 2.0), converted(Atoms("Ge"), 6.0)]
    free_eV, bound_eV = free_and_bound_eV(data, [False] * 4 + [True], [14, 32])
    np.testing.assert_allclose(free_eV, [-0.4 + 4.63, 6.0])  # by the table; by the data
    np.testing.assert_allclose(bound_eV, [0.0, 1.0], atol=1e-12)


@pytest.mark.parametrize(
    "free, binding_eV",
    [({}, 4.63 + 3.85), ({"Si": 7.0}, 4.63 + 3.85), ({"Si": 7.0, "Ge": 2.0}, 12.0)],
)
def test_a_compound_is_bound_as_its_free_atoms_say(free, binding_eV):
    """One composition does not tell its elements apart, whatever their zeros of energy."""
    data = [converted(bulk("SiGe", "zincblende", a=5.5), -3.0)]
    data += [converted(Atoms(element), energy_eV) for element, energy_eV in free.items()]
    free_eV, bound_eV = free_and_bound_eV(data, [False] + [True] * len(free), [14, 32])
    assert bound_eV.sum() == pytest.approx(-3.0)
    assert free_eV.sum() + 3.0 == pytest.approx(binding_eV, abs=0.01)
    assert (free_eV - bound_eV).min() > 3.8
