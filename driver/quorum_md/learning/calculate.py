"""``python calculate.py dft.py:calculator IN OUT``: DFT of one structure.

`calculator` is a function of the atoms that returns an ASE calculator. The process ends with 1, and
a sentence, if there is no result, or none that has converged.

The Python of a DFT code may have nothing but ASE, so this imports nothing else.
"""

import importlib.util
import sys
from pathlib import Path
from typing import Any

import ase.io
from ase import Atoms
from ase.calculators.singlepoint import SinglePointCalculator


def load(place: str) -> Any:
    """The function that FILE.py:NAME names."""
    path, _, name = place.rpartition(":")
    sys.path.insert(0, str(Path(path).resolve().parent))  # for modules beside it
    spec = importlib.util.spec_from_file_location(Path(path).stem, path)
    if spec is None or spec.loader is None:
        raise ValueError(f"{path}: is not a Python file")
    module = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(module)
    return getattr(module, name)


def calculate(atoms: Atoms, calculator: Any) -> Atoms:
    """A copy of the structure with its results; raises RuntimeError if they have not converged."""
    atoms.calc = calculator
    results = {"energy": atoms.get_potential_energy(), "forces": atoms.get_forces()}
    if "stress" in getattr(calculator, "implemented_properties", ()) and atoms.pbc.all():
        results["stress"] = atoms.get_stress()
    if "free_energy" in calculator.results:  # forces are its derivatives
        results["free_energy"] = calculator.results["free_energy"]
    converged = getattr(calculator, "converged", True)
    if not (converged() if callable(converged) else converged in (True, None)):
        raise RuntimeError("the calculation has not converged")
    labelled = atoms.copy()
    labelled.calc = SinglePointCalculator(labelled, **results)
    return labelled


def main(place: str, source: str, target: str) -> None:
    """Calculate the structure of one file, and write it with its results into another."""
    atoms = ase.io.read(source)
    ase.io.write(target, calculate(atoms, load(place)(atoms)), format="extxyz")


if __name__ == "__main__":
    sys.path.pop(0)  # modules beside this file have names that others may have
    try:
        main(*sys.argv[1:])
    except Exception as error:  # noqa: BLE001 - whatever is wrong is the reason
        sys.exit(f"{type(error).__name__}: {error}")
