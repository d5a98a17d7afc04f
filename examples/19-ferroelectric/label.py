"""Label structures with the shell model, and write them to a file.

python label.py cells.extxyz                    made-up unit cells
python label.py chains.extxyz --chains          made-up larger cells
python label.py run.extxyz a.dump b.dump        the frames of dumps, but the first
"""

import sys
from pathlib import Path

import numpy as np
from ase import Atoms
from ase.calculators.singlepoint import SinglePointCalculator
from ase.io import read, write
from shell import calculator

CUBIC = read(Path(__file__).with_name("cubic.xyz"))
# Å along x, y and z of Ba, Ti and the three O in the polar mode
MODE = np.array([[0, 0, 0], [1, 1, 1], [-1, -0.5, -0.5], [-0.5, -1, -0.5], [-0.5, -0.5, -1]]) * 0.07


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


def labelled(atoms, kind):
    copy = Atoms(atoms.symbols, atoms.positions, cell=atoms.cell, pbc=True)
    calculator.calculate(copy)
    copy.calc = SinglePointCalculator(copy, **calculator.results)
    copy.info["config_type"] = kind
    return copy


if __name__ == "__main__":
    output, *sources = sys.argv[1:]
    rng = np.random.default_rng(0)
    if not sources:
        kind, frames = "unit_cell", [made_up((1, 1, 1), rng) for _ in range(150)]
    elif sources == ["--chains"]:
        kind, frames = "chains", [made_up(x, rng) for x in [(1, 1, 4)] * 15 + [(2, 2, 2)] * 20]
    else:
        kind, frames = "run", [x for dump in sources for x in read(dump, "1:", "lammps-dump-text")]
    write(output, [labelled(atoms, kind) for atoms in frames])
