"""Training data with the results of ASE's EMT, and copies of them with mistakes."""

from functools import cache

import numpy as np
from ase.build import bulk
from ase.calculators.emt import EMT
from ase.calculators.singlepoint import SinglePointCalculator

OF_VASP = [0, 1, 2, 5, 3, 4]  # xx yy zz xy yz zx, from ASE's order


@cache
def _copper(n, rattle_A):
    rng, frames = np.random.default_rng(n), []
    for _ in range(n):
        atoms, strain = bulk("Cu", a=3.58, cubic=True), rng.normal(0, 0.02, (3, 3))
        atoms.set_cell(atoms.cell @ (np.eye(3) + (strain + strain.T) / 2), scale_atoms=True)
        atoms.rattle(rattle_A, rng=rng)
        atoms.calc = EMT()
        energy, forces = atoms.get_potential_energy() - 14.0, atoms.get_forces()
        results = {"energy": energy, "forces": forces, "stress": atoms.get_stress()}
        atoms.calc = SinglePointCalculator(atoms, **results)
        frames.append(atoms)
    return frames


def copper(n=48, rattle_A=0.06):
    """Strained cells of four displaced atoms."""
    return changed(_copper(n, rattle_A))


def changed(frames, info=None, **changes):
    """Copies with more ``info``, and with a function applied to some results; None removes one."""
    copies = []
    for atoms in frames:
        results = dict(atoms.calc.results)
        for name, change in changes.items():
            value = results.pop(name)
            if change is not None:
                results[name] = change(value)
        copy = atoms.copy()
        copy.info |= info or {}
        copy.calc = SinglePointCalculator(copy, **results)
        copies.append(copy)
    return copies


def assert_same_labels(frames, expected, atol=1e-6):
    for atoms, right in zip(frames, expected, strict=True):
        assert atoms.symbols.formula == right.symbols.formula
        np.testing.assert_allclose(atoms.positions, right.positions, atol=atol)
        np.testing.assert_allclose(atoms.cell.array, right.cell.array, atol=atol)
        assert {*atoms.calc.results} == {*right.calc.results}
        for name, value in right.calc.results.items():
            np.testing.assert_allclose(atoms.calc.results[name], value, atol=atol)
