"""Compute the cubic cells of in.cells with DFT, and append them to a file:
python label.py cells.dump CONFIG_TYPE labels.extxyz"""

import sys
from contextlib import chdir
from tempfile import TemporaryDirectory

from ase import Atoms
from ase.calculators.singlepoint import SinglePointCalculator
from ase.io import read, write
from dft import calculator, make_k_points


def labelled(frame: Atoms, n: int = 2, **changes: float) -> Atoms:
    """A copy of a cubic cell with the results of DFT."""
    atoms = Atoms(frame.numbers, frame.positions, cell=frame.cell, pbc=True)
    atoms.info["k_weighted"] = make_k_points(n)
    with TemporaryDirectory() as folder, chdir(folder):
        atoms.calc = calculator(atoms, **changes)
        results = {x: atoms.calc.get_property(x, atoms) for x in ("energy", "forces", "stress")}
    atoms.info, atoms.calc = {}, SinglePointCalculator(atoms, **results)
    return atoms


if __name__ == "__main__":
    source, kind, target = sys.argv[1:]
    for frame in read(source, ":"):
        result = labelled(frame)
        result.info["config_type"] = kind
        write(target, result, append=True)
