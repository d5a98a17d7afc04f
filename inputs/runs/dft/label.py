"""``python label.py IN OUT``: one structure with the calculator of dft.py, for a job script.

It needs ASE and nothing of quorum-md, so that the Python of your DFT code can run it.
"""

import sys
from contextlib import suppress

import ase.io
from ase.calculators.singlepoint import SinglePointCalculator
from dft import calculator

atoms = ase.io.read(sys.argv[1])
atoms.calc = calc = calculator(atoms)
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
ase.io.write(sys.argv[2], atoms, format="extxyz")
