"""Members that live in Python, in LAMMPS on several ranks: the numbers of Python, and no hang."""

import os
import re
import signal
import subprocess

import numpy as np
import pytest
from test_fix_swap import blocks, check
from test_pair_quorum import compare

from hangs import until
from lammps_structures import structures
from lammps_tools import LMP, environment, run_lammps, single_point, write_data
from quorum_md.models import load_potential
from swap_chain import Chain, crystal

SPECIES = ["Ar", "Kr"]
MEMBERS = '''
import numpy as np
from ase.calculators.calculator import Calculator, all_changes
from ase.neighborlist import neighbor_list
from ase.stress import full_3x3_to_voigt_6_stress


class Pairs(Calculator):
    """Σ over pairs of c_i c_j (8 x⁶ − x³), x = 1 − r²/36 Å²."""

    implemented_properties = ["energy", "forces", "stress"]

    def __init__(self, scale, by_atom=True):
        super().__init__()
        self.scale, self.by_atom = scale, by_atom

    def calculate(self, atoms=None, properties=("energy",), system_changes=all_changes):
        super().calculate(atoms, properties, system_changes)
        i, j, r = neighbor_list("ijD", atoms, 6.0)
        if 99 in atoms.numbers:
            raise RuntimeError("no parameters for Es")
        charge = np.where(atoms.numbers == 18, 1.0, 1.5)
        x = 1 - (r**2).sum(axis=1) / 36
        strength = 0.1 * self.scale * charge[i] * charge[j]
        energies = 0.5 * np.bincount(i, strength * (8 * x**6 - x**3), len(atoms))
        slopes = (strength * (48 * x**5 - 3 * x**2) / 18)[:, None] * r  # −∂/∂r
        forces = -np.stack([np.bincount(i, s, len(atoms)) for s in slopes.T], axis=1)
        self.results = {"energy": energies.sum(), "forces": forces}
        if self.by_atom:
            self.results["energies"] = energies
        if all(atoms.pbc):
            stress = -0.5 * r.T @ slopes / atoms.get_volume()
            self.results["stress"] = full_3x3_to_voigt_6_stress(stress)


def members():
    return [Pairs(s) for s in (0.9, 1.0, 1.3)]
'''
TOTALS = MEMBERS.replace("Pairs(s)", "Pairs(s, by_atom=False)")


@pytest.fixture
def members(tmp_path):
    (tmp_path / "members.py").write_text(MEMBERS)
    (tmp_path / "totals.py").write_text(TOTALS)
    return load_potential(tmp_path / "members.py")


def start(atoms, folder, model="members.py", more=""):
    """The lines of a script that reads a structure."""
    write_data(folder / "box.data", atoms, SPECIES)
    return f"""
units metal
atom_style atomic
{more}
read_data box.data
pair_style quorum {model}
pair_coeff * * Ar Kr
"""


@pytest.mark.parametrize(
    "ranks", [pytest.param(1, marks=pytest.mark.slow), 2, pytest.param(4, marks=pytest.mark.slow)]
)
def test_equals_python(members, ranks, tmp_path):
    cases = structures(SPECIES)
    script = ""
    for name, atoms in cases.items():
        write_data(tmp_path / f"{name}.data", atoms, SPECIES)
        units = "real" if ranks == 2 else "metal"
        script += single_point("members.py", "Ar Kr", f"{name}.data", name, units)
    run = run_lammps(script, tmp_path, ranks)
    compare(run, run.tables(), list(cases), cases, members, units)
    assert run.output.count(f"members.py (SHA-256 {members.digest}) runs in Python") == len(cases)


@pytest.mark.parametrize("boundary", ["f f f", "p p f"])
def test_open_directions_and_totals_alone(members, boundary, tmp_path):
    """Without energies per atom, and without a stress in a cell that is open on one side."""
    atoms = structures(SPECIES)["box"]
    atoms.wrap()
    atoms.pbc = [letter == "p" for letter in boundary.split()]
    script = (
        start(atoms, tmp_path, "totals.py", f"boundary {boundary}")
        + """
compute members all pair quorum
thermo_style custom step pe c_members[*] pxx
thermo_modify format float %.17g
run 0
compute atoms all pe/atom
compute sum all reduce sum c_atoms
thermo_style custom step c_sum
run 0
"""
    )
    run = run_lammps(script, tmp_path, 2, check=False)
    want = members.evaluate(atoms)[0]
    table = run.tables()[0]
    assert table["PotEng"][0] == pytest.approx(want.energy_eV, rel=1e-12)
    got = [table[f"c_members[{k}]"][0] for k in (1, 2, 3)]
    np.testing.assert_allclose(got, want.member_energies_eV, rtol=1e-12)
    assert np.isnan(table["Pxx"][0]) == any(atoms.pbc)
    assert "totals.py gives no energies per atom; leave out pe/atom" in run.errors[0]


@pytest.mark.slow
@pytest.mark.parametrize("ranks", [1, 2])
def test_swaps_are_the_chain_of_full_energies(members, ranks, tmp_path):
    atoms = crystal((3, 3, 2), SPECIES, lattice_A=3.6)
    write_data(tmp_path / "box.data", atoms, SPECIES)
    run = run_lammps(blocks("box.data", "totals.py", SPECIES, "1 15 11 900.0", 2), tmp_path, ranks)
    check(run, atoms, SPECIES, Chain(members, atoms.copy(), SPECIES, 900.0, 11), 15, 2)
    said = re.findall("every trial takes the energy of the whole system, up to", run.output)
    assert len(said) == 1


@pytest.mark.slow
def test_dynamics_pressure_restart_and_minimum(members, tmp_path):
    """Energy is conserved; two ranks go where one goes, through a barostat and a restart."""
    atoms = structures(SPECIES)["small"]
    atoms = atoms.repeat((2, 1, 1))
    script = (
        start(atoms, tmp_path)
        + """
thermo_style custom step etotal pe vol
thermo_modify norm no format float %.17g
velocity all create 300 4711 loop geom
timestep 0.002
fix nve all nve
thermo 5
run 20
unfix nve
fix npt all npt temp 300 300 0.1 aniso 0 0 1.0
run 10
write_restart middle
run 10
clear
read_restart middle
pair_style quorum members.py
pair_coeff * * Ar Kr
fix npt all npt temp 300 300 0.1 aniso 0 0 1.0
thermo_style custom step etotal pe vol
thermo_modify norm no format float %.17g
run 10
unfix npt
minimize 0 1e-3 5 20
"""
    )
    one, two = (run_lammps(script, tmp_path, ranks) for ranks in (1, 2))
    nve, npt, gone_on, again, least = one.tables()
    assert np.ptp(nve["TotEng"]) < 2e-3 * np.ptp(nve["PotEng"])
    assert again["PotEng"][-1] == pytest.approx(gone_on["PotEng"][-1], rel=1e-8)
    assert npt["Volume"][-1] != npt["Volume"][0]
    assert least["PotEng"][-1] < least["PotEng"][0]
    for a, b in zip(one.tables()[:4], two.tables()[:4], strict=True):
        np.testing.assert_allclose(b["PotEng"], a["PotEng"], rtol=1e-6)
    assert len(re.findall(r"members.py takes \S+ ms per step", one.output)) == 2  # of two styles


WRONG = {
    "package": ("import nowhere", {}, "No module named 'nowhere'"),
    "no members": ("calculators = []", {}, "defines no members"),
    "raises": (MEMBERS.replace("99", "18"), {}, "no parameters for Es"),
    "not finite": (MEMBERS.replace("energies.sum()", "np.nan"), {}, "not finite"),
    "ends": (MEMBERS.replace("raise ", "exit()  # ").replace("99", "18"), {}, "has ended"),
    "no Python": (MEMBERS, {"QUORUM_PYTHON": "/no/python"}, "variable QUORUM_PYTHON"),
    "another Python": (MEMBERS, {"QUORUM_PYTHON": "/bin/false"}, "variable QUORUM_PYTHON"),
}


@pytest.mark.parametrize("case", WRONG)
def test_what_goes_wrong_ends_the_run_with_one_line(case, tmp_path, monkeypatch):
    text, variables, words = WRONG[case]
    (tmp_path / "members.py").write_text(text)
    for name, value in variables.items():
        monkeypatch.setenv(name, value)
    script = start(structures(SPECIES)["small"], tmp_path) + "run 0"
    run = run_lammps(script, tmp_path, 2, check=False, timeout_s=60)
    assert run.code != 0
    assert len(run.errors) == 1 and words in run.errors[0]


def test_python_ends_with_lammps(tmp_path):
    """A killed LAMMPS leaves no process behind, even in the middle of an evaluation."""
    wait = "open('pid', 'w').write(str(os.getpid())); time.sleep(100)"
    slow = "import os, time\n" + MEMBERS.replace("charge = ", f"{wait}; charge = ", 1)
    (tmp_path / "members.py").write_text(slow)
    (tmp_path / "in.test").write_text(start(structures(SPECIES)["small"], tmp_path) + "run 1")
    lmp = subprocess.Popen(
        [LMP, "-in", "in.test"], cwd=tmp_path, env=environment(), stdout=subprocess.DEVNULL
    )
    pid = tmp_path / "pid"
    until(lambda: pid.exists() and pid.read_text())
    number = int(pid.read_text())
    os.kill(number, 0)  # it is there
    lmp.send_signal(signal.SIGKILL)
    lmp.wait()
    until(lambda: not _is_running(number))


def _is_running(number):
    try:
        with open(f"/proc/{number}/stat") as file:
            return file.read().rsplit(")")[1].split()[0] != "Z"
    except OSError:
        return False
