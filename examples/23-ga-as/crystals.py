"""Relax rivals of the three crystals with the foundation model, and print their enthalpies."""

from ase import Atoms
from ase.build import bulk
from ase.filters import FrechetCellFilter
from ase.io import read
from ase.optimize import BFGS
from ase.spacegroup import crystal
from ase.units import GPa
from dft import calculator

PRESSURE_EV_A3 = 0.1 * GPa
RIGHT_ANGLES = 90, 90, 90
CRYSTALS = {
    "Ga": {
        "α": read("gallium.cif"),
        "β": crystal("Ga", [(0, 0.131, 0.25)], spacegroup=15, cellpar=[2.8, 8.1, 3.4, 90, 92, 90]),
        "fcc": bulk("Ga", "fcc", a=4.23),
        "bcc": bulk("Ga", "bcc", a=3.38),
        "hcp": bulk("Ga", "hcp", a=3.0),
    },
    "GaAs": {
        "zincblende": bulk("GaAs", "zincblende", a=5.75),
        "wurtzite": bulk("GaAs", "wurtzite", a=4.05),
        "rock salt": bulk("GaAs", "rocksalt", a=5.35),
    },
    "As": {
        "grey": read("arsenic.cif"),
        "black": crystal(
            "As", [(0, 0.11, 0.07)], spacegroup=64, cellpar=[3.7, 11.4, 4.7, *RIGHT_ANGLES]
        ),
        "simple cubic": bulk("As", "sc", a=2.73),
    },
}
MODEL = calculator(CRYSTALS["Ga"]["α"])


def relax_enthalpy_meV(atoms: Atoms) -> float:
    """Return the enthalpy per atom of the nearest minimum."""
    atoms.calc = MODEL
    cell = FrechetCellFilter(atoms, scalar_pressure=PRESSURE_EV_A3)
    BFGS(cell, logfile=None).run(fmax=0.01, steps=100)
    return 1e3 * cell.get_potential_energy() / len(atoms)


for formula, rivals in CRYSTALS.items():
    enthalpies_meV = [*map(relax_enthalpy_meV, rivals.values())]
    for name, enthalpy_meV in zip(rivals, enthalpies_meV, strict=True):
        print(f"{formula}, {name}: {enthalpy_meV - enthalpies_meV[0]:+.0f} meV per atom")
