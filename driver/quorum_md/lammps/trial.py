"""A short run of all styles of the plugin, compared with Python's numbers for the same atoms.

Headers that do not fit a LAMMPS give a plugin that reads the wrong members of its classes.
"""

import subprocess
import tempfile
from pathlib import Path

import numpy as np
from ase import Atoms

from ..errors import QuorumError
from ..models import load_potential
from ..units import EV_A3_GPA
from .program import alone

_MODEL, _SIDE_A, _KAPPA_EV_A2 = "nbmotaw3", 9.72, 2.0
_BIAS = (
    f"UNITS LENGTH=A ENERGY=eV\nd: DISTANCE ATOMS=1,2\nRESTRAINT ARG=d AT=2 KAPPA={_KAPPA_EV_A2}\n"
)
_SCRIPT = f"""units metal
lattice bcc {_SIDE_A / 3}
region box block 0 3 0 3 0 3
create_box 2 box
create_atoms 1 box basis 2 2
mass 1 92.906
mass 2 95.95
pair_style quorum {_MODEL}
pair_coeff * * Nb Mo
velocity all create 600 1
fix move all nve
fix swap all quorum/swap 5 5 1 3000
fix bias all quorum/bias file bias.dat
compute members all pair quorum
compute virial all pressure NULL pair
compute energies all pe/atom pair
compute sum all reduce sum c_energies
thermo_style custom step pe c_sum c_members[1] c_virial f_bias
run 10
print "$(pe:%.15g) $(c_sum:%.15g) $(c_members[1]:%.15g) $(c_virial:%.15g)" file numbers
write_dump all custom atoms type x y z fx fy fz modify sort id format float %.15g
"""


def try_plugin(program: Path, plugins: str) -> None:
    """Run 10 steps with the plugin; raise `QuorumError` if they fail or differ from Python.

    Args:
        program: The LAMMPS executable.
        plugins: The value of LAMMPS_PLUGIN_PATH.
    """
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        (folder / "bias.dat").write_text(_BIAS)
        (folder / "in.trial").write_text(_SCRIPT)
        try:
            done = subprocess.run(
                [program, "-in", "in.trial"],
                cwd=folder,
                env=alone() | {"LAMMPS_PLUGIN_PATH": plugins},
                capture_output=True,
                text=True,
                errors="replace",
                timeout=300,
            )
        except subprocess.TimeoutExpired as error:
            raise QuorumError("10 steps do not end") from error
        if done.returncode != 0:
            errors = [line for line in done.stdout.splitlines() if line.startswith("ERROR")]
            said = errors[0] if errors else done.stderr.strip().partition("\n")[0]
            raise QuorumError(
                f"LAMMPS ends with exit code {done.returncode}: {said or 'no message'}"
            )
        energy_eV, sum_eV, member_eV, pressure_bar = np.loadtxt(folder / "numbers")
        rows = np.loadtxt(folder / "atoms", skiprows=9)
    atoms = Atoms(numbers=40 + rows[:, 0].astype(int), positions=rows[:, 1:4])
    atoms.cell, atoms.pbc = np.eye(3) * _SIDE_A, True
    exact = load_potential(_MODEL).evaluate(atoms, forces=True, virial=True)[0]
    assert exact.forces_eV_A is not None and exact.virial_eV is not None
    bond_A = atoms.get_distance(0, 1, mic=True, vector=True)
    length_A = np.linalg.norm(bond_A)
    forces_eV_A = exact.forces_eV_A.copy()
    forces_eV_A[:2] += np.outer([1, -1], bond_A) * _KAPPA_EV_A2 * (1 - 2 / length_A)
    virial_eV = 3 * atoms.get_volume() * pressure_bar / 1e4 / EV_A3_GPA
    differences = {
        "the energy": energy_eV - exact.energy_eV - _KAPPA_EV_A2 / 2 * (length_A - 2) ** 2,
        "the sum of the energies of atoms": sum_eV - exact.energy_eV,
        "the energy of a member": member_eV - exact.member_energies_eV[0],
        "the virial": (virial_eV - np.trace(exact.virial_eV)) / len(atoms),
        "a force": np.abs(rows[:, 4:] - forces_eV_A).max(),
    }
    for what, difference in differences.items():
        if not abs(difference) < 1e-3:  # in eV and Å; the model has single precision
            raise QuorumError(f"{what} in LAMMPS differs from that in Python by {difference:.3g}")
