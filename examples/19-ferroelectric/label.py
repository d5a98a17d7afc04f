"""Label structures with the truth: those of dumps, or without a dump made-up ones.

python label.py shell.py first.extxyz
python label.py shell.py second.extxyz small.dump large.dump
"""

import runpy
import sys
from pathlib import Path

import numpy as np
from ase.calculators.singlepoint import SinglePointCalculator
from ase.io import read, write

CUBIC = read(Path(__file__).with_name("cubic.xyz"))
# Å along x, y and z of Ba, Ti and the three O in the polar mode
MODE = np.array([[0, 0, 0], [1, 1, 1], [-1, -0.5, -0.5], [-0.5, -1, -0.5], [-0.5, -0.5, -1]]) * 0.07
COUNTS = {(1, 1, 1): 150, (1, 1, 4): 15, (2, 2, 2): 20}


def made_up(repeats, rng):
    """A strained and shaken crystal. Each chain of titanium and oxygen is polar along itself."""
    polar = rng.uniform(0, 1.5, 3) * (rng.random(3) < 0.75)
    chains = [np.where(np.arange(3) == axis, 1, repeats) for axis in range(3)]
    signs = [np.broadcast_to(rng.choice([-1, 1], size), repeats).ravel() for size in chains]
    atoms = CUBIC * repeats
    atoms.positions += (np.transpose(signs)[:, None] * polar * MODE).reshape(-1, 3)
    atoms.rattle(rng.uniform(0.005, 0.03 if len(atoms) == 5 else 0.07), rng=rng)
    shear = rng.normal(0, 0.002, (3, 3))
    strain = np.diag(0.014 * polar**2 - 0.004 + rng.normal(0, 0.007, 3)) + shear + shear.T
    atoms.set_cell(atoms.cell @ (np.eye(3) + strain), scale_atoms=True)
    return atoms


def labelled(atoms, calculator, source):
    copy = type(atoms)(atoms.symbols, atoms.positions, cell=atoms.cell, pbc=True)
    calculator.get_stress(copy)
    known = {"energy", "forces", "stress", "dipole"} & {*calculator.results}
    copy.calc = SinglePointCalculator(copy, **{name: calculator.results[name] for name in known})
    copy.info["config_type"] = "unit_cell" if len(atoms) == 5 else source
    return copy


if __name__ == "__main__":
    truth, output, *dumps = sys.argv[1:]
    calculator, rng = runpy.run_path(truth)["calculator"], np.random.default_rng(0)
    if dumps:
        frames = [atoms for dump in dumps for atoms in read(dump, "1:", "lammps-dump-text")]
    else:
        frames = [made_up(repeats, rng) for repeats, n in COUNTS.items() for _ in range(n)]
    write(output, [labelled(x, calculator, "run" if dumps else "made_up") for x in frames])
