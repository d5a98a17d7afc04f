"""Observables get the masses that a run has used, although its trajectory names only elements."""

from dataclasses import replace
from pathlib import Path

import ase.io
import numpy as np
import pytest
from ase import Atoms

import ipi_like
import lammps_like
from quorum_md.analysis import load_runs
from quorum_md.analysis.score import read_steps_and_energies
from quorum_md.analysis.trajectories import along_trajectories, with_masses
from quorum_md.runs.ipi.settings import masses_of_input
from quorum_md.runs.records import write_records
from quorum_md.structures.read import read_frames
from quorum_md.structures.trajectory import Trajectory
from quorum_md.units import DALTON_ELECTRON_MASSES

WATER = Atoms("OH2", [[0, 0, 0], [1, 0, 0], [0, 1, 0]], cell=[5] * 3, pbc=True)
LIGHT, HEAVY, MIXED = [15.999, 1.008, 1.008], [17.999, 2.014, 2.014], [15.999, 1.008, 3.016]
OF_IPI = "# CELL(abcABC): 5 5 5 90 90 90 Step: 0 Bead: 0 positions{angstrom} cell{angstrom}"
IN_ELECTRONS = [mass * DALTON_ELECTRON_MASSES for mass in HEAVY]
BEADS = f"<beads><m>{IN_ELECTRONS}</m><names>[O, H, H]</names></beads>"
START = "<file mode='xyz'> sim.pos_0.xyz </file>"


@pytest.fixture(autouse=True)
def folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def masses_in(run, path):
    return with_masses(Trajectory(path), run).read().masses_Da[0].tolist()


def ipi_input(name, system):
    output = "<output prefix='sim'><trajectory filename='pos'> positions </trajectory></output>"
    ensemble = "<ensemble><temperature units='kelvin'> 300 </temperature></ensemble>"
    Path(name).write_text(f"<simulation>{output}<system>{system}{ensemble}</system></simulation>")


@pytest.mark.parametrize(
    ("start", "expected"),
    [
        (START, LIGHT),
        ("<file mode='ase'> heavy.xyz </file>", HEAVY),
        ("<file mode='xyz'> heavy.xyz </file>", LIGHT),  # this mode reads no masses
        ("<file mode='chk'> state.chk </file>", HEAVY),
        (f"{START}<masses mode='manual' units='dalton'> {HEAVY} </masses>", HEAVY),
        (f"{START}<masses mode='manual'> {IN_ELECTRONS} </masses>", HEAVY),
        (f"{START}<masses mode='manual' units='dalton' index='2'> [3.016] </masses>", MIXED),
        (f"{START}<masses mode='ase'> heavy.xyz </masses>", HEAVY),
        (None, HEAVY),  # a RESTART
    ],
)
def test_masses_of_i_pi(start, expected, tmp_path):
    WATER.write("sim.pos_0.xyz", "xyz", comment=OF_IPI)
    Atoms(WATER, masses=HEAVY).write("heavy.xyz")
    ipi_input("state.chk", BEADS)
    name = "in.xml" if start else "RESTART"
    ipi_input(name, f"<initialize nbeads='1'>{start}</initialize>" if start else BEADS)
    properties, committee = ipi_like.write_run(tmp_path, ipi_like.harmonic_run(200))
    files = {"committee": [committee], "discard": 0}
    (run,) = load_runs(properties, input_path=name, **files)
    (alone,) = load_runs(properties, temperature_K=300, **files)  # finds the input beside
    for each in (run, alone):
        assert masses_in(each, "sim.pos_0.xyz") == pytest.approx(expected, abs=1e-3)
    scored = next(read_steps_and_energies(Path("sim.pos_0.xyz"), {}))
    assert scored.get_masses() == pytest.approx(expected, abs=1e-3)
    write_records("run.h5", [run])
    Path(name).unlink()
    assert masses_in(load_runs("run.h5")[0], "sim.pos_0.xyz") == pytest.approx(expected, abs=1e-3)


def write_with_ipi(path, names):
    from ipi.engine.atoms import Atoms as IpiAtoms
    from ipi.engine.cell import Cell
    from ipi.utils.io import print_file

    atoms = IpiAtoms(len(names))
    atoms.names = names
    atoms.q = np.arange(3.0 * len(names))
    words = {"title": "Step: 0 Bead: 0 ", "key": "positions", "dimension": "length"}
    with open(path, "w") as file:
        print_file(path[-3:], atoms, Cell(40 * np.eye(3)), file, **words, units="angstrom")


@pytest.mark.filterwarnings("ignore:.*masses are from")
@pytest.mark.parametrize("mode", ["xyz", "pdb"])
def test_every_isotope_that_i_pi_names(mode):
    from ipi.utils.units import Elements

    names = [name for name in Elements.mass_list if not name.isalpha()] + ["D", "O"]
    expected_Da = pytest.approx([Elements.mass_list[name] for name in names], abs=1e-3)
    write_with_ipi(f"a.{mode}", names)
    (atoms,) = read_frames(f"a.{mode}")
    assert atoms.get_masses() == expected_Da and {"Cl", "Br"} < atoms.symbols.species()
    Atoms(atoms.numbers, atoms.positions).write("elements.extxyz")
    ipi_input("in.xml", f"<initialize nbeads='1'><file mode='{mode}'>a.{mode}</file></initialize>")
    trajectory = Trajectory("elements.extxyz", every=1).with_masses(masses_of_input("in.xml", ""))
    assert trajectory.read().masses_Da[0] == expected_Da


@pytest.mark.parametrize("mode", ["xyz", "pdb"])
def test_numbered_sites_are_no_isotopes(mode):
    write_with_ipi(f"a.{mode}", ["O18", "H1", "H2"])
    assert read_frames(f"a.{mode}")[0].get_masses() == pytest.approx(LIGHT)


@pytest.mark.parametrize("mode", ["xyz", "pdb"])
def test_stated_masses_overrule_names_of_isotopes(mode):
    write_with_ipi(f"a.{mode}", ["O18", "H", "H"])
    start = f"<file mode='{mode}'>a.{mode}</file><masses mode='manual' units='dalton'>{MIXED}"
    ipi_input("in.xml", f"<initialize nbeads='1'>{start}</masses></initialize>")
    trajectory = Trajectory(f"a.{mode}").with_masses(masses_of_input("in.xml", ""))
    assert trajectory.read().masses_Da[0] == pytest.approx(MIXED)


def test_density_of_heavy_water(tmp_path):
    rows = "O 0 0 0\nH 1 0 0\nH 0 1 0\n"
    comments = (OF_IPI.replace("Step: 0", f"Step: {step}") for step in range(0, 200, 10))
    Path("sim.pos_0.xyz").write_text("".join(f"3\n{comment}\n{rows}" for comment in comments))
    ipi_input("RESTART", BEADS)
    properties, committee = ipi_like.write_run(tmp_path, ipi_like.harmonic_run(200))
    (run,) = load_runs(properties, input_path="RESTART", committee=[committee], discard=0)
    others = [column for column in run.table.columns if column.name not in ("volume", "density")]
    run = replace(run, table=replace(run.table, columns=others))
    _, density = along_trajectories([run], ["density"], [["sim.pos_0.xyz"]]).pooled("density")
    assert density.values == pytest.approx(sum(HEAVY) * 1.660539 / 125, rel=1e-6)


def write_dump(columns, types=(1, 2, 2)):
    head = "ITEM: UNITS\nmetal\nITEM: TIMESTEP\n0\nITEM: NUMBER OF ATOMS\n3\n"
    head += "ITEM: BOX BOUNDS pp pp pp\n" + "0 5\n" * 3 + f"ITEM: ATOMS id {columns} x y z\n"
    for k, (name, kind) in enumerate(zip("OHH", types, strict=True)):
        own = {"element": name, "type": kind, "mass": MIXED[k]}
        head += f"{k + 1} {' '.join(str(own[x]) for x in columns.split())} {k} 0 0\n"
    Path("a.dump").write_text(head)


MASSES = "create_box 2 box\nmass 1 17.999\nmass 2 2.014\n"
THREE = "create_box 3 box\nmass * 1.008\nmass 1 15.999\nmass 3 3.016\n"


@pytest.mark.parametrize(
    ("commands", "columns", "expected"),
    [
        (MASSES, "element", HEAVY),
        (MASSES, "type element", HEAVY),
        (MASSES, "element mass", MIXED),
        ("read_data heavy.data\n", "element", HEAVY),
        (
            "create_box 2 box\nlabelmap atom 1 O 2 H\nmass O 17.999\nmass H 2.014\n",
            "element",
            HEAVY,
        ),
        ("create_box 2 box\nmass 1 17.999\nmass 2 ${m}\nmass 2 2.014\n", "element", HEAVY),
        (f"{MASSES}pair_style eam/alloy\npair_coeff * * a.eam O H\n", "type", LIGHT),
        (f"{MASSES}pair_style quorum a.pt\npair_coeff * * O H\n", "type", HEAVY),
        (THREE, "type element", MIXED),
    ],
)
def test_masses_in_the_log_beside_a_dump(commands, columns, expected):
    Atoms(WATER, masses=HEAVY).write("heavy.data", "lammps-data", masses=True, specorder="OH")
    write_dump(columns, (1, 2, 3 if commands == THREE else 2))
    dump = f"dump 1 all custom 1 a.dump id {columns} x y z\ndump_modify 1 element O H\n"
    Path("log.lammps").write_text(f"{commands}{dump}run 10\nmass 2 50\n")
    assert Trajectory("a.dump").read().masses_Da[0] == pytest.approx(expected)


def test_isotopes_that_a_dump_does_not_tell_apart():
    write_dump("element")
    dump = "dump 1 all custom 1 a.dump id element x y z\ndump_modify 1 element O H H\n"
    Path("log.lammps").write_text(THREE + dump)
    (trajectory := Trajectory("a.dump")).read()
    assert "H has several masses" in trajectory.notes[0]


def test_masses_in_the_log_of_a_run(tmp_path):
    (tmp_path / "elsewhere").mkdir()
    part = lammps_like.one(ipi_like.harmonic_run(200), np.arange(200))
    script = lammps_like.SCRIPT + MASSES
    (run,) = load_runs(lammps_like.write(tmp_path / "elsewhere", part, script=script), discard=0)
    write_dump("type element")
    write_records("run.h5", [run])
    for each in (run, *load_runs("run.h5")):
        assert masses_in(each, "a.dump") == HEAVY


def test_isotopes_as_the_elements_of_a_data_file():
    ase.io.write("a.data", WATER, "lammps-data", specorder="OH")
    masses_Da = read_frames("a.data", elements=["O", "D"])[0].get_masses()
    assert masses_Da == pytest.approx([15.999, 2.014, 2.014], abs=1e-3)
