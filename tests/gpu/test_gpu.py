"""A GPU gives the energies, forces and virials of the CPU: in Python, LAMMPS and i-PI.

QUORUM_TEST_DEVICE=cpu runs the same tests with TorchScript on the CPU in place of the GPU.
"""

import os

import numpy as np
import pytest
import torch
from ase.build import bulk

from ipi_tools import direct, read_properties, run_input, simulation, system
from lammps_tools import read_dump, run_lammps, write_data
from quorum_md.models import load_potential
from quorum_md.models.metatomic import MetatomicPotential
from quorum_md.models.potential import find_model
from quorum_md.units import EV_A3_BAR

DEVICE = os.environ.get("QUORUM_TEST_DEVICE", "cuda")
ELEMENTS = ["Nb", "Mo", "Ta", "W"]
# errors of single precision: eV per atom for energies and virials, eV/Å for forces
ENERGY_EV, FORCE_EV_A, VIRIAL_EV = 2e-5, 5e-4, 2e-4
pytestmark = [
    pytest.mark.gpu,
    pytest.mark.skipif(
        DEVICE != "cpu" and not torch.cuda.is_available(),
        reason=f"torch {torch.__version__} sees no GPU",
    ),
]


def alloy(repeats, seed=0):
    """NbMoTaW of 2 · repeats³ atoms."""
    atoms = bulk("W", a=3.24, cubic=True) * repeats
    atoms.symbols = np.random.default_rng(seed).choice(ELEMENTS, len(atoms))
    atoms.rattle(0.05, seed=seed)
    atoms.wrap()
    return atoms


def assert_as_on_the_cpu(atoms, members_eV, forces_eV_A, virial_eV, factor=1.0):
    """Compare with the compiled kernel in double precision."""
    (exact,) = load_potential("nbmotaw", dtype="float64").evaluate(atoms, virial=True)
    assert np.abs(members_eV - exact.member_energies_eV).max() < factor * ENERGY_EV * len(atoms)
    assert np.abs(forces_eV_A - exact.forces_eV_A).max() < factor * FORCE_EV_A
    assert np.abs(virial_eV - exact.virial_eV).max() < factor * VIRIAL_EV * len(atoms)


@pytest.mark.parametrize(("dtype", "factor"), [("float32", 1.0), ("float64", 1e-3)])
def test_a_batch_in_python(dtype, factor):
    structures = [alloy(repeats, repeats) for repeats in (2, 3, 6)]
    potential = MetatomicPotential(find_model("nbmotaw"), DEVICE, dtype)
    assert potential.device.type == DEVICE.partition(":")[0]
    for atoms, x in zip(structures, potential.evaluate(structures, virial=True), strict=True):
        assert_as_on_the_cpu(atoms, x.member_energies_eV, x.forces_eV_A, x.virial_eV, factor)


@pytest.mark.parametrize(
    ("repeats", "ranks"), [(10, 1), (10, 2), (22, 1), (22, 2), (46, 1), (46, 2)], ids=str
)
def test_lammps(tmp_path, repeats, ranks):
    """About 2 000, 20 000 and 200 000 atoms; all ranks share one GPU."""
    atoms = alloy(repeats)
    write_data(tmp_path / "start.data", atoms, ELEMENTS)
    members = " ".join(f"$(c_members[{k}]:%.17g)" for k in range(1, 33))
    pressures = " ".join(f"$(p{x}:%.17g)" for x in "xx xy xz xy yy yz xz yz zz".split())
    script = f"""units metal
read_data start.data
pair_style quorum nbmotaw device {"cuda:0" if DEVICE == "cuda" else DEVICE} kernel off
pair_coeff * * {" ".join(ELEMENTS)}
compute members all pair quorum
thermo_style custom step pe pxx c_members[1]
thermo_modify norm no
dump forces all custom 1 forces.dump id fx fy fz
dump_modify forces format float %.17g
run 0
print "{members} {pressures}" file numbers.dat
"""
    run_lammps(script, tmp_path, ranks, timeout_s=300)
    numbers = np.loadtxt(tmp_path / "numbers.dat")
    virial_eV = numbers[32:].reshape(3, 3) * atoms.get_volume() / EV_A3_BAR
    assert_as_on_the_cpu(atoms, numbers[:32], read_dump(tmp_path / "forces.dump", 3), virial_eV)


def test_30_replicas_of_i_pi_in_one_batch(tmp_path):
    """With the same random numbers, they take the steps that they take one by one on the CPU."""
    energies_eV = []
    for name, batch, device in (("batch", 30, DEVICE), ("one-by-one", 1, "cpu")):
        (folder := tmp_path / name).mkdir()
        alloy(3).write(folder / "start.xyz")
        field = direct(batch, model="nbmotaw", device=device)
        run_input(folder, simulation(force_field=field, systems=system(beads=30), members=False))
        energies_eV.append(read_properties(folder / "simulation.out")["potential"])
    assert np.ptp(energies_eV[1]) > 0.01
    np.testing.assert_allclose(*energies_eV, rtol=0, atol=54 * ENERGY_EV)
