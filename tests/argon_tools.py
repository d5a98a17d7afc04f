"""Runs of Lennard-Jones argon, and a second Lennard-Jones potential that stands in for DFT.

By corresponding states, the averages of the second potential follow exactly from the first.
"""

from pathlib import Path

from ase.calculators.lj import LennardJones

from lammps_tools import run_lammps

EPSILON_EV, SIGMA_A, KELVIN = 0.01032357, 3.405, 50.0
POTENTIAL = f"""\
pair_style lj/cut {2 * SIGMA_A}
pair_coeff 1 1 {EPSILON_EV} {SIGMA_A}
pair_modify shift yes
neighbor 1.0 bin
timestep 0.02
"""
SCRIPT = f"""\
log log.${{name}}
units metal
lattice fcc 5.4
region box block 0 ${{cells}} 0 ${{cells}} 0 ${{cells}}
create_box 1 box
create_atoms 1 box
mass 1 39.948
{POTENTIAL}
velocity all create {2 * KELVIN} ${{seed}} mom yes
fix move all nph iso 0 0 2.0 ptemp {KELVIN} pchain 1
fix bath all langevin {KELVIN} {KELVIN} 0.5 ${{seed}} zero yes
thermo_style custom step temp pe enthalpy vol press
thermo_modify norm no format float %.12g
thermo 25
dump positions all custom 25 ${{name}}.dump id element x y z
dump_modify positions element Ar sort id format float %.8g
run ${{steps}}
"""
PYTHON = f"""\
from ase.calculators.lj import LennardJones

def calculator(atoms=None):
    sigma = {SIGMA_A} * LENGTH
    return LennardJones(sigma=sigma, epsilon={EPSILON_EV} * ENERGY, rc=2 * sigma)

members = [calculator()]
"""


def argon(length: float = 1.0, energy: float = 1.0) -> LennardJones:
    """The potential of the runs, with all lengths and energies multiplied by these factors."""
    sigma_A = SIGMA_A * length
    return LennardJones(sigma=sigma_A, epsilon=EPSILON_EV * energy, rc=2 * sigma_A)


def write_python(path: Path, length: float = 1.0, energy: float = 1.0) -> None:
    """Write `argon` as a file that serves as --model, and as --dft FILE:calculator."""
    path.write_text(PYTHON.replace("LENGTH", str(length)).replace("ENERGY", str(energy)))


def run_argon(folder: Path, name: str, cells: int = 2, seed: int = 1, steps: int = 20_000) -> None:
    """Write log.NAME and NAME.dump of the crystal at 0 bar."""
    values = {"name": name, "cells": cells, "seed": seed, "steps": steps}
    run_lammps(SCRIPT, folder, 1, *(str(x) for pair in values.items() for x in ("-var", *pair)))
