"""Write bulk.extxyz with crystals and melts of NaCl, and pairs.extxyz with pairs and free ions.

The labels are those of the Tosi–Fumi model.
"""

import warnings
from pathlib import Path

import numpy as np
from ase import Atoms
from ase.calculators.singlepoint import SinglePointCalculator
from ase.io import write
from ase.units import bar

from lammps import lammps

TRUTH = Path(__file__).with_name("in.truth")
START = """units metal
atom_style charge
atom_modify map yes
lattice custom 5.85 {sites}
region box block 0 {n} 0 {n} 0 {n}
create_box 2 box
create_atoms 1 box basis 5 2 basis 6 2 basis 7 2 basis 8 2
mass 1 22.99
mass 2 35.45
include "{truth}"
neighbor 1.0 bin
timestep 0.005
velocity all create 1500 1
compute virial all pressure NULL virial
thermo_style custom step pe c_virial[*]
"""
FCC = np.array([[0, 0, 0], [0, 0.5, 0.5], [0.5, 0, 0.5], [0.5, 0.5, 0]])
SITES = " ".join(f"basis {x} {y} {z}" for x, y, z in [*FCC, *(FCC + 0.5) % 1])
# name, K, bar; the hottest state melts the crystal
STATES = [("crystal", 700, 0), ("crystal", 1000, 5000), ("crystal", 1100, 0), ("crystal", 1200, 0)]
STATES += [("hot", 4000, 30000), ("hot", 2500, 8000), ("melt", 1600, 2000), ("melt", 1300, 0)]
STATES += [("melt", 1100, 0), ("melt", 1000, 2000)]


def pair_eV(r_A):
    """Energy of Na⁺ and Cl⁻ at a distance, by the numbers of in.truth."""
    line = next(x for x in TRUTH.read_text().splitlines() if x.split()[1:3] == ["1", "2"])
    a, rho, sigma, c, d = map(float, line.split()[3:])
    return a * np.exp((sigma - r_A) / rho) - c / r_A**6 + d / r_A**8 - 14.399645 / r_A


def ion_pairs(distances_A):
    for r_A in distances_A:
        atoms = Atoms("NaCl", [[0, 0, 0], [0, 0, r_A]], info={"config_type": "pair"})
        slope = (pair_eV(r_A + 1e-5) - pair_eV(r_A - 1e-5)) / 2e-5
        forces = [[0, 0, slope], [0, 0, -slope]]
        atoms.calc = SinglePointCalculator(atoms, energy=pair_eV(r_A), forces=forces)
        yield atoms


def free_ions():
    for name in ("Na", "Cl"):
        atoms = Atoms(name, info={"config_type": "pair"})
        atoms.calc = SinglePointCalculator(atoms, energy=0.0, forces=[[0, 0, 0]])
        yield atoms


def frame_of(lmp, name):
    symbols = [("Na", "Cl")[kind - 1] for kind in lmp.gather_atoms("type", 0, 1)]
    positions, forces = (np.reshape(lmp.gather_atoms(x, 1, 3), (-1, 3)) for x in "xf")
    low, high = np.array(lmp.extract_box()[:2])
    atoms = Atoms(symbols, positions - low, cell=high - low, pbc=True, info={"config_type": name})
    stress = -bar * lmp.numpy.extract_compute("virial", 0, 1)[[0, 1, 2, 5, 4, 3]]
    energy = lmp.get_thermo("pe")
    atoms.calc = SinglePointCalculator(atoms, energy=energy, forces=forces, stress=stress)
    return atoms


def bulk_frames(n_cells, n_per_state):
    """Frames of one run through all states, in a cube of 8 n³ ions."""
    with lammps(cmdargs=["-screen", "none", "-log", "none"]) as lmp:
        lmp.commands_string(START.format(sites=SITES, n=n_cells, truth=TRUTH))
        for name, kelvin, pressure in STATES:
            lmp.command(f"fix move all npt temp {kelvin} {kelvin} 0.2 iso {pressure} {pressure} 1")
            lmp.command(f"run {600 if kelvin > 3000 else 200} post no")
            for _ in range(n_per_state):
                lmp.command("run 40 post no")
                yield frame_of(lmp, name)
            lmp.command("unfix move")


if __name__ == "__main__":
    warnings.filterwarnings("ignore", "MPI was initialized in ase.parallel")
    bulk = [*bulk_frames(2, 30), *bulk_frames(3, 3)]
    pairs = [*ion_pairs(np.linspace(2.0, 5.0, 20)), *free_ions()]
    for name, frames in {"bulk.extxyz": bulk, "pairs.extxyz": pairs}.items():
        write(name, frames)
        print(f"{name}: {len(frames)} structures")
