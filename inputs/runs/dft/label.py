"""``python label.py IN OUT``: one structure with the calculator of dft.py, for a job script.

It needs ASE and nothing of quorum-md, so that the Python of your DFT code can run it.
"""

import sys
from contextlib import suppress

import ase.io
from ase.calculators.singlepoint import SinglePointCalculator
from ase.units import GPa
from dft import calculator


def calculate(atoms):
    """Give a structure its results."""
    calc = calculator(atoms)
    atoms.calc = calc
    with suppress(NotImplementedError, AttributeError):  # the stress is optional
        atoms.get_stress()
    atoms.get_forces()
    converged = getattr(calc, "converged", True)
    if not (converged() if callable(converged) else converged in (True, None)):
        sys.exit("the calculation has not converged")
    names = ["energy", "free_energy", "forces", "stress"]
    if atoms.get_initial_magnetic_moments().any():
        names += ["magmoms", "magmom"]
    results = {name: calc.results[name] for name in names if calc.results.get(name) is not None}
    atoms.calc = SinglePointCalculator(atoms, **results)


def relax(atoms, pressure_GPa):
    """Relax a crystal of a search within this job, so that its steps do not wait in the queue."""
    from ase.filters import FrechetCellFilter
    from ase.optimize import BFGS

    cell = FrechetCellFilter(atoms, scalar_pressure=pressure_GPa * GPa)
    optimizer = BFGS(cell, logfile=None, maxstep=0.05 * len(atoms), alpha=20)
    for _ in range(40):
        if abs(cell.get_forces()).max() < 0.009:  # eV/Å
            break
        optimizer.step()
        calculate(atoms)


structure = ase.io.read(sys.argv[1])
calculate(structure)
if "relax_at_GPa" in structure.info:
    relax(structure, structure.info["relax_at_GPa"])
ase.io.write(sys.argv[2], structure, format="extxyz")
