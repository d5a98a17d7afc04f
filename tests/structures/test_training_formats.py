"""Training data in the formats of other programs."""

import gzip
import shutil
import sys

import ase.db
import ase.io
import numpy as np
import pytest

from label_tools import OF_VASP, assert_same_labels, changed, copper
from quorum_md.errors import QuorumError, QuorumWarning
from quorum_md.structures.dft_steps import converged_steps
from quorum_md.structures.labels import groups_of, take_results
from quorum_md.structures.read import read_frames
from quorum_md.units import BOHR_A, EV_A3_GPA, HARTREE_EV


@pytest.fixture
def frames(tmp_path, monkeypatch):
    """Three structures of two elements; the test runs in an empty folder."""
    monkeypatch.chdir(tmp_path)
    frames = copper()[:3]
    for atoms in frames:
        atoms.numbers[3] = 79
    return changed(frames)


def rows(values):
    return "\n".join(" ".join(f"{x:.12g}" for x in row) for row in np.atleast_2d(values))


def write(name, text):
    with open(name, "w", encoding="utf-8") as file:
        file.write(text)
    return name


@pytest.mark.parametrize("name", ["Mo@300K.traj", "Pt@1.traj", "mysql.traj", "a@b.db"])
def test_any_name_of_a_file(frames, name):
    plain = "plain." + name.rpartition(".")[2]
    ase.io.write(plain, frames)
    assert_same_labels(read_frames(shutil.copy(plain, name)), frames)


@pytest.mark.parametrize("name", ["a.db", "a.json"])
def test_keys_and_data_of_a_database(frames, name):
    with ase.db.connect(name) as database:
        for atoms, kind in zip(frames, ("bulk", "bulk", "strained"), strict=True):
            data = {f"dft_{key}": np.asarray(x).tolist() for key, x in atoms.calc.results.items()}
            database.write(atoms.copy(), config_type=kind, data=data)
    read = read_frames(name)
    assert take_results(read, name) == ("dft_energy", "dft_forces", "dft_stress")
    assert groups_of(read) == ["bulk", "bulk", "strained"]
    assert_same_labels(read, frames)


def n2p2(frames, length_A=1.0, energy_eV=1.0):
    lines = []
    for atoms in frames:
        lines += ["begin", *(f"lattice {rows(edge / length_A)}" for edge in atoms.cell)]
        for atom, force in zip(atoms, atoms.get_forces() * length_A / energy_eV, strict=True):
            lines.append(f"atom {rows(atom.position / length_A)} {atom.symbol} 0 0 {rows(force)}")
        lines += [f"energy {atoms.get_potential_energy() / energy_eV}", "charge 0", "end"]
    return write("input.data", "\n".join(lines) + "\n")


def test_units_of_n2p2(frames):
    frames = changed(frames, stress=None)
    with pytest.raises(QuorumError, match="too close .*units=.metal"):
        read_frames(n2p2(frames))
    with pytest.raises(QuorumError, match="units: got real"):
        read_frames("input.data", units="real")
    assert_same_labels(read_frames("input.data", units="metal"), frames)
    assert_same_labels(read_frames(n2p2(frames, BOHR_A, HARTREE_EV), units="atomic"), frames, 1e-5)
    with pytest.warns(QuorumWarning, match="read in hartree and bohr"):
        assert_same_labels(read_frames("input.data"), frames, 1e-5)


def mtp(frames):
    text = ""
    for atoms in frames:
        table = np.column_stack([range(1, 5), [0, 0, 0, 1], atoms.positions, atoms.get_forces()])
        virial_eV = -atoms.get_volume() * atoms.get_stress()
        text += (
            f"BEGIN_CFG\n Size\n 4\n Supercell\n{rows(atoms.cell)}\n"
            f" AtomData: id type cartes_x cartes_y cartes_z fx fy fz\n{rows(table)}\n"
            f" Energy\n {atoms.get_potential_energy()}\n"
            f" PlusStress: xx yy zz xy yz xz\n{rows(virial_eV[OF_VASP])}\n"
            " Feature EFS_by VASP\nEND_CFG\n\n"
        )
    return text


def test_cfg_of_mtp(frames):
    path = write("train.cfg", mtp(frames))
    assert_same_labels(read_frames(path, elements=["Cu", "Au"]), frames)
    for elements in (None, ["Cu"]):
        with pytest.raises(QuorumError, match="elements="):
            read_frames(path, elements=elements)
    with pytest.raises(QuorumError, match="structure 2 is incomplete"):
        read_frames(write(path, mtp(frames)[:-40]), elements=["Cu", "Au"])


def ml_ab(frames):
    def section(title, text, mark="="):
        return f"{mark * 50}\n     {title}\n{'-' * 50}\n{text}\n"

    text = " 1.0 Version\n" + section("The number of configurations", len(frames), "*")
    for k, atoms in enumerate(frames, 1):
        stress_kbar = -10 * EV_A3_GPA * atoms.get_stress()[OF_VASP]
        text += f"{'*' * 50}\n     Configuration num.      {k}\n" + section("System name", "CuAu")
        text += section("Atom types and atom numbers", " Cu 3\n Au 1", "*")
        text += section("Primitive lattice vectors (ang.)", rows(atoms.cell))
        text += section("Atomic positions (ang.)", rows(atoms.positions))
        text += section("Total energy (eV)", atoms.get_potential_energy())
        text += section("Forces (eV ang.^-1)", rows(atoms.get_forces()))
        text += section("Stress (kbar)", f" XX YY ZZ\n{'-' * 50}\n{rows(stress_kbar[:3])}")
        text += section("XY YZ ZX", rows(stress_kbar[3:]), "-")
    return text


def test_ml_ab_of_vasp(frames):
    with gzip.open("ML_AB.gz", "wt") as file:
        file.write(ml_ab(frames))
    assert_same_labels(read_frames("ML_AB.gz"), frames)
    with pytest.raises(QuorumError, match="has 2 structures, expected 3"):
        read_frames(write("ML_AB", ml_ab(frames).rpartition("Configuration")[0]))


# iterations of a step, with NELM = 5, and the last change of its energy
STEPS = [(4, 1e-7), (5, 0.8), (5, 1e-7)]


def outcar(steps):
    lines = [" POTCAR:    PAW_PBE Cu 22Jun2005"] * 2 + ["   ions per type =   1", "   ISPIN  =  1"]
    lines += ["   NELM   =      5;   NELMIN=  2; NELMDL= -5", "   EDIFF  = 0.1E-05   stopping"]
    for step, (n_iterations, change_eV) in enumerate(steps, 1):
        for k in range(1, n_iterations + 1):
            lines.append(f"------- Iteration {step:6d}({k:4d})  -------")
            lines.append(f" total energy-change (2. order) :{-change_eV:14.7E}  ( 0.1E-08)")
        lines += ["--- aborting loop because EDIFF is reached ---", " direct lattice vectors"]
        lines += [rows(2.5 * np.eye(3)), " POSITION          TOTAL-FORCE", " ---", " 0 0 0 0 0 0"]
        lines += ["  FREE ENERGIE OF THE ION-ELECTRON SYSTEM (eV)", "  ---"]
        lines += [f"  free  energy   TOTEN  = {-step} eV", ""]
        lines += [f"  energy  without entropy= {-step}  energy(sigma->0) = {-step}", ""]
    return write("OUTCAR", "\n".join(lines) + "\n")


def test_unconverged_steps_of_an_outcar_are_no_data(frames):
    read = read_frames(outcar(STEPS))
    assert len(read) == 3  # as structures, they are good
    with pytest.warns(QuorumWarning, match=r"not converged in 1 of 3 structures \(1\)"):
        take_results(read, "OUTCAR")
    assert [atoms.get_potential_energy() for atoms in read] == [-1, -3]
    with pytest.raises(QuorumError, match="larger NELM"):
        take_results(read_frames(outcar(STEPS[1:2])), "OUTCAR")


def test_unconverged_steps_of_a_vasprun(frames):
    text = '<modeling><i name="NELM"> 5</i><i name="EDIFF">1e-6</i><i name="NELM">1</i>'
    iteration = '<scstep><energy><i name="e_fr_energy">{}</i></energy></scstep>'
    for n_iterations, change_eV in STEPS:
        iterations = "".join(iteration.format(k * change_eV) for k in range(n_iterations))
        text += f"<calculation>{iterations}</calculation>"
    assert converged_steps(write("vasprun.xml", text), "vasp-xml") == [True, False, True]


def deepmd(frames, folder, kind):
    dpdata = pytest.importorskip("dpdata")
    data = {"atom_names": ["Cu", "Au"], "atom_numbs": [3, 1], "atom_types": np.array([0, 0, 0, 1])}
    data |= {
        "orig": np.zeros(3),
        "cells": np.array([atoms.cell.array for atoms in frames]),
        "coords": np.array([atoms.positions for atoms in frames]),
        "energies": np.array([atoms.get_potential_energy() for atoms in frames]),
        "forces": np.array([atoms.get_forces() for atoms in frames]),
        "virials": np.array([-a.get_volume() * a.get_stress(voigt=False) for a in frames]),
    }
    system = dpdata.LabeledSystem(data=data)
    (dpdata.MultiSystems(system) if "mixed" in kind else system).to(kind, folder)


@pytest.mark.parametrize("kind", ["deepmd/raw", "deepmd/npy", "deepmd/npy/mixed"])
def test_folders_of_deepmd(frames, kind):
    deepmd(frames[:2], "data/first", kind)
    deepmd(frames[2:], "data/later/second", kind)
    assert_same_labels(read_frames("data"), frames, 1e-5)


def test_deepmd_without_elements_or_dpdata(frames, tmp_path, monkeypatch):
    deepmd(frames, "data", "deepmd/npy")
    (tmp_path / "data" / "type_map.raw").unlink()
    with pytest.raises(QuorumError, match="elements="):
        read_frames("data")
    assert_same_labels(read_frames("data", elements=["Cu", "Au"]), frames, 1e-5)
    monkeypatch.setitem(sys.modules, "dpdata", None)
    with pytest.raises(QuorumError, match="DeePMD-kit.*pip install dpdata"):
        read_frames("data")


CP2K = """ DBCSR| CPU Multiplication driver  XSMM
 CELL| Vector a [angstrom]:  6.0 0.0 0.0
 CELL| Vector b [angstrom]:  0.0 6.0 0.0
 CELL| Vector c [angstrom]:  0.0 0.0 6.0
  1. Atomic kind: Fe1   Number of atoms: 2
  Atom  Kind  Element  X  Y  Z

   1  1 Fe 26  0.0 0.0 0.0
   2  1 Fe 26  0.0 0.0 2.1

  *** SCF run converged in 9 steps ***
 ENERGY| Total FORCE_EVAL ( QS ) energy (a.u.):  -2.0
 # Atom   Kind   Element  X  Y  Z
   1  1  Fe  0.0 0.0 0.01
   2  1  Fe  0.0 0.0 -0.01
 SUM OF ATOMIC FORCES
"""


def test_output_of_cp2k(frames):
    (atoms,) = read_frames(write("cp2k.out", CP2K))
    assert str(atoms.symbols) == "Fe2" and atoms.positions[1, 2] == pytest.approx(2.1)
    assert atoms.get_potential_energy() == pytest.approx(-2 * HARTREE_EV)
    assert atoms.get_forces()[0, 2] == pytest.approx(0.01 * HARTREE_EV / BOHR_A)
    failed = read_frames(write("cp2k.out", CP2K.replace("converged in", "NOT converged in")))
    with pytest.raises(QuorumError, match="not converged"):
        take_results(failed, "cp2k.out")
    with pytest.raises(QuorumError, match="has 2 steps, expected one"):
        read_frames(write("cp2k.out", CP2K + CP2K[CP2K.index(" ENERGY|") :]))


@pytest.mark.parametrize(
    ("calculation", "kind"), [("scf", "scf"), ("md", "md"), ("cell-relax", "relax")]
)
def test_an_empty_folder_of_abacus(frames, tmp_path, calculation, kind):
    pytest.importorskip("dpdata")
    (tmp_path / "OUT.ABACUS").mkdir()
    write("INPUT", f"INPUT_PARAMETERS\ncalculation {calculation}\n")
    with pytest.raises(QuorumError, match=f"abacus/{kind}|no converged result of ABACUS"):
        read_frames(".")


@pytest.mark.parametrize("key", ["Lattice", "Properties"])
def test_something_before_a_key_of_extended_xyz(frames, tmp_path, key):
    ase.io.write("a.extxyz", frames)
    text = (tmp_path / "a.extxyz").read_text()
    for coloured in (f"\x1b[0m{key}=", f"\x1b[01;31m\x1b[K{key}\x1b[m\x1b[K=", f'"{key}='):
        assert_same_labels(
            read_frames(write("a.extxyz", text.replace(f"{key}=", coloured))), frames
        )
    for junk in ("#", "\x07", "step=3", "^[[0m", "\ufeff"):
        with pytest.raises(QuorumError, match=f"line 1: .*expected {key}="):
            read_frames(write("a.extxyz", text.replace(f"{key}=", f"{junk}{key}=", 1)))


def test_a_molecule_may_name_another_lattice(frames):
    comment = 'parent_lattice="3 0 0 0 3 0 0 0 3" sublattice=1'
    with pytest.warns(QuorumWarning, match="taken to be in vacuum"):
        assert not read_frames(write("a.xyz", f"1\n{comment}\nCu 0 0 0\n"))[0].pbc.any()
