"""The reference of the committee `water`: the revPBE0-D3 network of Cheng et al., in LAMMPS.

Two variables of the environment say where things are:

    WATER_NETWORK   folder with input.nn, scaling.data, weights.001.data and weights.008.data
    WATER_LMP       a LAMMPS with `pair_style hdnnp`, such as conda-forge's; by default lmp
"""

import os
import subprocess
import tempfile
from pathlib import Path

import ase.io
import numpy as np
from ase import Atoms, units
from ase.calculators.calculator import Calculator
from ase.calculators.lammps import Prism
from ase.calculators.singlepoint import SinglePointCalculator
from ase.stress import full_3x3_to_voigt_6_stress, voigt_6_to_full_3x3_stress

ZERO_EV = -469.0  # of a molecule; subtracted, so that single precision holds the energies of a cell
FILES = "input.nn", "scaling.data", "weights.001.data", "weights.008.data"
SINGLE_POINT = """
clear
units metal
read_data {k}.data
pair_style hdnnp 6.36 dir network showew no showewsum 0 resetew yes maxew 100000000 &
    cflength 1.8897261328 cfenergy 0.0367493254
pair_coeff * * H O
thermo_style custom pe pxx pyy pzz pyz pxz pxy
dump forces all custom 1 {k}.forces fx fy fz
dump_modify forces sort id format float %.8g
run 0 post no
print "$(pe:%.8f) $(pxx) $(pyy) $(pzz) $(pyz) $(pxz) $(pxy)" file {k}.energy
"""


def labelled(frames: list[Atoms], network: str | Path) -> list[Atoms]:
    """Copies of periodic structures, with energy, forces and stress by the network in a folder."""
    for name in FILES:
        if not Path(network, name).is_file():
            raise SystemExit(f"{network}: found no {name}; expected the folder NN-potential")
    with tempfile.TemporaryDirectory() as temporary:
        folder = Path(temporary)
        (folder / "network").symlink_to(Path(network).resolve())
        for k, atoms in enumerate(frames):
            bare = Atoms(atoms.numbers, atoms.get_positions(wrap=True), cell=atoms.cell, pbc=True)
            options = {"format": "lammps-data", "specorder": ["H", "O"], "masses": True}
            ase.io.write(folder / f"{k}.data", bare, **options)
        (folder / "in").write_text("".join(SINGLE_POINT.format(k=k) for k in range(len(frames))))
        command = [os.environ.get("WATER_LMP", "lmp"), "-in", "in", "-log", "none"]
        run = subprocess.run(command, cwd=folder, capture_output=True, text=True)
        if run.returncode:
            errors = [line for line in run.stdout.splitlines() if "ERROR" in line] or [run.stderr]
            raise SystemExit(f"{command[0]}: {errors[0]}; set WATER_LMP to a LAMMPS with hdnnp")
        return [with_results(atoms, folder / str(k)) for k, atoms in enumerate(frames)]


def with_results(atoms: Atoms, stem: Path) -> Atoms:
    """A copy of a structure with the results that LAMMPS wrote, turned back into its own axes."""
    prism = Prism(atoms.cell.array)
    energy_eV, *pressure_bar = np.loadtxt(f"{stem}.energy")
    stress = -units.bar * voigt_6_to_full_3x3_stress(np.array(pressure_bar))
    copy = atoms.copy()
    copy.calc = SinglePointCalculator(
        copy,
        energy=energy_eV - ZERO_EV * len(atoms) / 3,
        forces=prism.vector_to_ase(np.loadtxt(f"{stem}.forces", skiprows=9)),
        stress=full_3x3_to_voigt_6_stress(prism.tensor2_to_ase(stress)),
    )
    return copy


class Network(Calculator):
    """The network as a calculator of ASE."""

    implemented_properties = ("energy", "forces", "stress")

    def calculate(self, atoms=None, properties=None, system_changes=None):
        super().calculate(atoms)
        self.results = labelled([self.atoms], os.environ["WATER_NETWORK"])[0].calc.results


def calculator(atoms: Atoms) -> Network:
    """For `quorum verify --dft network.py:calculator`."""
    if "WATER_NETWORK" not in os.environ:
        raise SystemExit("WATER_NETWORK is not set; expected the folder NN-potential")
    return Network()
