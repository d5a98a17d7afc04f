"""The four phases at 0 K: python cold.py shell.py committee.pt"""

import runpy
import sys
from pathlib import Path

import numpy as np
from ase.filters import FrechetCellFilter
from ase.io import read
from ase.optimize import BFGS

PHASES = {"C": (0, 0, 0), "T": (0, 0, 1), "O": (0, 1, 1), "R": (1, 1, 1)}  # and their directions


def calculator_of(name):
    if name.endswith(".py"):
        return runpy.run_path(name)["calculator"]
    from quorum_md import load_potential

    return load_potential(name).calculator()


def relaxed(calculator, direction):
    """The unit cell whose titanium has moved along a direction. Forces keep that symmetry."""
    atoms = read(Path(__file__).with_name("cubic.xyz"))
    atoms.positions += np.outer([0, 0.05, -0.04, -0.04, -0.04], direction)
    atoms.calc = calculator
    BFGS(FrechetCellFilter(atoms), logfile=None, maxstep=0.03).run(fmax=1e-3, steps=80)
    return atoms


if __name__ == "__main__":
    for name in sys.argv[1:]:
        calculator, cubic_eV = calculator_of(name), None
        print(f"{name}\n  phase   meV per BaTiO3   a, b, c / Å")
        for phase, direction in PHASES.items():
            atoms = relaxed(calculator, direction)
            energy_eV = atoms.get_potential_energy()
            cubic_eV = energy_eV if cubic_eV is None else cubic_eV
            edges = " ".join(f"{x:.3f}" for x in atoms.cell.lengths())
            print(f"  {phase:5} {1000 * (energy_eV - cubic_eV):16.1f}   {edges}")
