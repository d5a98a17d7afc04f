"""Logged members belong to the logged configuration, with all commands that the manual lists."""

import re
from pathlib import Path
from typing import NamedTuple

import ase.io
import numpy as np
import pytest

from lammps_tools import run_lammps
from quorum_md.averages.members import are_linear
from quorum_md.models import load_potential
from quorum_md.runs.lammps.log import read_log, with_scripts
from quorum_md.runs.members import restore_linear_relation

MODEL = "nbmotaw3"  # its members are computed only at some steps
STYLE = f"pair_style quorum {MODEL} outside ignore\npair_coeff * * Nb W"
PART = f"quorum {MODEL} outside ignore"
OVERLAY = (
    f"pair_style hybrid/overlay {PART} soft 3\npair_coeff * * quorum Nb W\npair_coeff * * soft 1"
)
NVE = "fix i all nve\n"
NVT = "fix i all nvt temp 600 600 0.1\n"
TILTED = "change_box all triclinic\n"
VIRIAL = "compute p all pressure NULL virial\n"
BONDS = "bond_style zero\nbond_coeff *\nspecial_bonds lj/coul 1 1 1\n"
HMC = f"timestep 0.03\n{NVE}fix h all hmc 2 1 600 resample yes\n"
SCRIPT = """clear
units metal
atom_style {case.atom_style}
atom_modify map array sort 1 2.0
lattice bcc 3.24
region box block 0 2 0 2 0 2
create_box 2 box {room}
create_atoms 1 box
set atom 1*7 type 2
mass 1 92.906
mass 2 183.84
displace_atoms all random 0.03 0.03 0.03 1
velocity all create 600 1
{case.style}
compute members all pair quorum
{case.lines}
thermo_style custom step {case.columns} pe c_members c_members[*]
thermo_modify norm no format float %.15g
thermo 4
dump d all custom 4 {name}.dump id element x y z
dump_modify d element Nb W format float %.15g
{case.action}
"""


class Case(NamedTuple):
    lines: str = NVE
    columns: str = ""  # evaluated before the members
    action: str = "run 8"
    style: str = STYLE
    atom_style: str = "atomic"
    factor: float = 1.0  # of the members


def between_runs(command):
    return Case(f"{NVE}run 0\n{command}")


CASES = {
    "nve": Case(),
    "nvt": Case(NVT),
    "npt": Case("fix i all npt temp 600 600 0.1 iso 0 0 0.1"),
    "nph": Case("fix i all nph iso 0 0 0.1"),
    "langevin": Case(NVE + "fix t all langevin 600 600 0.1 1"),
    "csvr": Case(NVE + "fix t all temp/csvr 600 600 0.1 1"),
    "piston": Case(NVE + "fix t all press/langevin iso 0 0 0.1 temp 600 600 1"),
    "rigid": Case("group body id 1:4\nfix i body rigid single"),
    # fix deform changes the box after the forces, and so is kept off the steps with output
    "deform": Case(NVE + "fix t all deform 3 x erate 1"),
    "sllod": Case(
        TILTED + "fix i all nvt/sllod temp 600 600 0.1\nfix t all deform 3 xy erate 1 remap v"
    ),
    "uef": Case(TILTED + "fix i all nvt/uef temp 600 600 0.1 erate 0.5 -0.5"),
    "msst": Case("fix i all msst z 60 q 40 tscale 0.01"),
    "hmc": Case(HMC, "f_h", "run 24\nrun 24"),
    "hmc_hybrid": Case(HMC, "f_h", "run 48", OVERLAY),
    "hmc_copied": Case(HMC + "fix a all ave/time 4 1 4 c_members[1]", "f_h f_a", "run 48"),
    "rhok": Case(NVE + "fix t all rhok 4 0 0 1 2"),
    "spring": Case(NVE + "fix t all ti/spring 1 4 2"),
    "minimize": Case("", action="minimize 0 0 8 100"),
    "relax": Case("fix t all box/relax iso 0", action="minimize 0 0 8 100"),
    "numdiff": Case(NVE + "group one id 1\nfix t one numdiff 4 0.01"),
    "phonons": between_runs("group one id 1\ndynamical_matrix one regular 0.01 file matrix"),
    "third": between_runs("group one id 1\nthird_order one regular 0.01 file third"),
    "born": Case(NVE + VIRIAL + "compute b all born/matrix numdiff 1e-3 p", "c_b[1]"),
    "born_averaged": Case(
        NVE + VIRIAL + "compute b all born/matrix numdiff 1e-3 p\nfix a all ave/time 4 1 4 c_b[1]"
    ),
    "hma": Case(NVT + "compute h all hma i u", "c_h[1]"),
    "gcmc": Case("fix g all gcmc 1 2 2 1 1 600 -14 0.1 full_energy overlap_cutoff 1.5"),
    "widom": Case(NVE + "fix g all widom 1 2 1 1 600 full_energy"),
    "regulation": Case(
        NVE + "fix g all charge/regulation 1 2 nevery 1 nmc 2 temp 600 seed 1 onlysalt yes 1 -1",
        atom_style="charge",
    ),
    "swap": Case(NVE + "fix s all atom/swap 1 2 1 600 types 1 2"),
    "molecules": Case(
        NVE + "set atom 1*6 mol 1\nset atom 7*16 mol 2\nfix s all mol/swap 1 2 1 2 1 600",
        atom_style="bond",
    ),
    "neighbours": Case(
        NVE
        + "compute v all voronoi/atom neighbors yes\n"
        + "fix s all neighbor/swap 1 2 1 600 3 v types 1 2"
    ),
    "deposit": Case(NVE + "fix t all deposit 1 1 4 1 region box near 1.5 attempt 1000 units box"),
    "evaporate": Case(NVE + "fix t all evaporate 4 1 box 1"),
    "delete": between_runs("group one id 1\ndelete_atoms group one"),
    "create": between_runs("create_atoms 1 single 0.5 0.25 0"),
    "set": between_runs("set type 2 type 1"),
    "replicate": between_runs("replicate 2 1 1"),
    "box": between_runs("change_box all x scale 1.02 remap"),
    "rerun": Case("", action="rerun nve.dump dump x y z"),
    "adapt": Case(
        NVE + "variable l equal 0.5\nfix a all adapt 1 pair quorum scale * * v_l", factor=0.5
    ),
    "fep": Case(
        NVE + "variable l equal 0.01\ncompute f all fep 600 pair quorum scale * * v_l", "c_f[1]"
    ),
    "area": Case(NVE + "compute f all fep/ta 600 xy 1.01", "c_f[1]"),
    "ti": Case(NVE + "variable l equal 1\ncompute t all ti quorum 1*2 v_l v_l", "c_t"),
    "atoms": Case(
        NVE
        + "compute e all pe/atom\ncompute s all stress/atom NULL\n"
        + "compute r all reduce sum c_e c_s[1]",
        "c_r[*]",
    ),
    "overlay": Case(
        NVE + "set atom 1 charge 1\nset atom 2 charge -1\nkspace_style ewald 1e-3",
        style=OVERLAY.replace("soft 3", "coul/long 5").replace("soft 1", "coul/long"),
        atom_style="charge",
    ),
    "scaled": Case(style=f"pair_style hybrid/scaled 0.5 {PART}\npair_coeff * * quorum Nb W"),
    "hybrid": Case(style=f"pair_style hybrid {PART}\npair_coeff * * quorum Nb W"),
    "lists": Case(NVE + "neighbor 0.5 nsq\nneigh_modify every 2 check no\ncomm_modify cutoff 8"),
    "balance": Case(NVE + "neighbor 0.5 bin\ncomm_style tiled\nfix b all balance 2 0.9 rcb"),
    "threads": Case("suffix omp\n" + NVE + "suffix off"),
    "respa": Case(NVE + "run_style respa 2 2 pair 1"),
    "bonds": Case(
        NVE
        + BONDS
        + "fix c all bond/create 2 1 2 2.9 1 iparam 1 1 jparam 1 2\nfix b all bond/break 4 1 2.7",
        atom_style="bond",
    ),
    "files": between_runs("write_restart saved\nwrite_data data\nwrite_coeff coefficients"),
}
MOVED = "displace_atoms all random 0.01 0.01 0.01 ${world}\n"
OF_PARTITIONS = {
    "neb": Case("fix n all neb 1\nmin_style quickmin", action="neb 0 0 8 0 4 final end.txt"),
    "temper": Case(MOVED + NVT, action="temper 8 4 600 i 0 1"),
    "pimd": Case(MOVED + "fix i all pimd/nvt method nmpimd temp 600"),
    "pile": Case(MOVED + "fix i all pimd/langevin ensemble nvt temp 600 thermostat PILE_L 1"),
    "alchemy": Case(NVE + "variable l equal 0.5\nfix a all alchemy v_l"),
}
ON_TWO_RANKS = ("hmc", "hmc_hybrid", "born", "fep", "balance")


def write_script(name, case):
    room = "bond/types 1 extra/bond/per/atom 4 extra/special/per/atom 20"
    script = SCRIPT.format(name=name, case=case, room=room if case.atom_style == "bond" else "")
    if "suffix omp" in script:
        script = script.replace("units metal", "package omp 1\nunits metal")
    return f"log {name}.log\n{script}"


@pytest.fixture(scope="module")
def potential():
    return load_potential(MODEL)


@pytest.fixture(scope="module")
def folder(tmp_path_factory):
    """A folder with the log and the dump of each case."""
    folder = tmp_path_factory.mktemp("members")
    run_lammps("".join(write_script(*item) for item in CASES.items()), folder)
    return folder


def check_members(folder, name, case, potential):
    """Compare the rows of a log with the members of the dumped frames."""
    frames = ase.io.read(folder / f"{name}.dump", ":", format="lammps-dump-text")
    steps = re.findall(r"TIMESTEP\n(\d+)", (folder / f"{name}.dump").read_text())
    predictions = dict(zip(map(int, steps), potential.evaluate(frames, forces=False), strict=True))
    assert len(predictions) >= 3
    tables = [table for table in read_log(folder / f"{name}.log") if "c_members" in table.names]
    assert tables
    for table in tables:
        logged_eV = table.values[:, -potential.n_members :]
        exact_eV = case.factor * np.array([predictions[k].member_energies_eV for k in table.steps])
        np.testing.assert_allclose(logged_eV, exact_eV, rtol=3e-7, atol=1e-4, err_msg=name)
        np.testing.assert_allclose(logged_eV.mean(axis=1), table.column("c_members"), atol=1e-6)
        if "f_h" in table.names:
            assert 0.1 < table.column("f_h")[-1] < 0.9  # some moves are rejected
        if "f_a" in table.names:
            np.testing.assert_array_equal(table.column("f_a"), logged_eV[:, 0])


@pytest.mark.filterwarnings("ignore:left out")  # dynamical_matrix is a run without rows
@pytest.mark.parametrize("name", CASES)
def test_members_are_those_of_the_dumped_frame(folder, potential, name):
    check_members(folder, name, CASES[name], potential)


def test_members_on_two_ranks(tmp_path, potential):
    run_lammps("".join(write_script(name, CASES[name]) for name in ON_TWO_RANKS), tmp_path, 2)
    for name in ON_TWO_RANKS:
        check_members(tmp_path, name, CASES[name], potential)


def test_members_of_partitions(tmp_path, potential):
    (tmp_path / "end.txt").write_text("1\n2 1.8 1.8 1.8\n")
    script = "variable world world 1 2\n"
    script += "".join(write_script(name + "${world}", x) for name, x in OF_PARTITIONS.items())
    run_lammps(script, tmp_path, 2, "-partition", "2x1")
    for name, case in OF_PARTITIONS.items():
        for world in "12":
            check_members(tmp_path, name + world, case, potential)


def test_the_log_states_the_kind_of_members(folder):
    (table,) = with_scripts([read_log(folder / "nve.log")])
    assert table.script.member_kind == "from all weights"
    # copies of the cell with 96 000 atoms, printed with 8 digits
    tables = [read_log(folder / f"{name}.log")[0] for name in ("nve", "hmc_copied")]
    rounded_eV = np.vstack([6000 * table.values[:, -32:] for table in tables]).round(1)
    rounded_eV = (rounded_eV[0] + (rounded_eV - rounded_eV[0]) / 6000**0.5).round(1)
    assert not are_linear(rounded_eV) and are_linear(restore_linear_relation(rounded_eV, 0.1))


def test_every_command_that_the_manual_marks_has_a_case():
    manual = (Path(__file__).parents[2] / "lammps_plugin" / "README.md").read_text()
    marked = " ".join(re.findall(r"^\| (.*) \| ✓", manual, re.M))
    words = {*" ".join(re.findall("`(.*?)`", marked)).split()} - {"…"}
    scripts = "".join(write_script(*item) for item in (CASES | OF_PARTITIONS).items())
    assert len(words) > 60 and not words - {*scripts.split()}
