"""Reading structures: everything in a file is kept, and nothing is made up."""

import gzip

import numpy as np
import pytest
from ase import Atoms
from ase.build import bulk, make_supercell, molecule
from ase.cluster import Icosahedron
from ase.io import write

from observable_forms import dump_text
from quorum_md.cli import main
from quorum_md.errors import QuorumError, QuorumWarning
from quorum_md.ipi.model import read_template
from quorum_md.observables import compute
from quorum_md.structures.read import iter_frames, read_frames
from quorum_md.structures.trajectory import Trajectory

SCRIPT = """units metal
read_data alloy.data
pair_style eam/alloy
pair_coeff * * NbMo.eam.alloy Nb &
  Mo   # types 1 and 2
dump 1 all custom 10 {name} id type x y z
"""


@pytest.fixture
def alloy():
    """Two frames of a crystal of 16 atoms."""
    rng, frames = np.random.default_rng(0), []
    for step in (0, 10):
        atoms = bulk("Nb", cubic=True) * 2
        atoms.symbols = rng.choice(["Nb", "Mo"], len(atoms))
        atoms.positions += rng.normal(0, 0.05, atoms.positions.shape)
        atoms.info["step"] = step
        frames.append(atoms)
    return frames


def test_types_have_elements_and_units_of_the_log_beside(tmp_path, alloy):
    dump = tmp_path / "run.dump"
    dump.write_text(dump_text(alloy, "id type x y z", units=""))
    for read in (read_frames, lambda path: Trajectory(path, units="metal").read()):
        with pytest.raises(QuorumError, match="not say the elements|units are not in"):
            read(dump)
    (tmp_path / "log.other").write_text(SCRIPT.format(name="other.dump").replace("Mo ", "W "))
    (tmp_path / "in.alloy").write_text(SCRIPT.format(name="run.${T}.dump"))
    for name in ("run.300.dump", "run.300.dump.gz"):
        data = dump.read_bytes()
        (tmp_path / name).write_bytes(gzip.compress(data) if name.endswith("gz") else data)
        trajectory = Trajectory(tmp_path / name)
        assert list(trajectory.read().atoms(1).symbols) == list(alloy[1].symbols)
        with pytest.warns(QuorumWarning, match=r"elements Nb Mo are from .*in\.alloy"):
            assert list(read_frames(tmp_path / name)[1].symbols) == list(alloy[1].symbols)
    # another script that writes the same file says something else
    (tmp_path / "in.second").write_text(SCRIPT.format(name="run.300.dump").replace("Nb ", "W "))
    with pytest.raises(QuorumError, match="does not say the elements"):
        read_frames(tmp_path / "run.300.dump")
    stated = read_frames(tmp_path / "run.300.dump", elements=["nb", "MO"], units="metal")
    assert list(stated[0].symbols) == list(alloy[0].symbols)


def test_types_have_the_elements_of_their_masses(tmp_path, alloy):
    path = tmp_path / "a.dump"
    path.write_text(dump_text(alloy, "id type mass x y z"))
    assert list(read_frames(path)[0].symbols) == list(alloy[0].symbols)
    path.write_text(dump_text(alloy, "id type mass x y z").replace(" 92.906 ", " 1.0 "))
    with pytest.raises(QuorumError, match="does not say the elements"):
        read_frames(path)


def test_names_that_are_elements_and_others(tmp_path, alloy):
    path = tmp_path / "a.dump"
    text = dump_text(alloy)
    for nb, mo in (("NB", "mo"), ("41", "42"), ("Nb5+", "Mo_a")):
        path.write_text(text.replace(" Nb ", f" {nb} ").replace(" Mo ", f" {mo} "))
        assert list(read_frames(path)[1].symbols) == list(alloy[1].symbols)
    path.write_text(text.replace(" Nb ", " Qx "))
    assert "Qx" in Trajectory(path).read().elements  # averages need no element
    with pytest.raises(QuorumError, match=r"a\.dump: 'Qx' is not an element"):
        read_frames(path)


def data_text(atoms, masses):
    """A LAMMPS data file; types are Nb 1, Mo 2."""
    rows = "".join(
        f"{k} {1 + (name == 'Mo')} {x:.10f} {y:.10f} {z:.10f}\n"
        for k, (name, (x, y, z)) in enumerate(zip(atoms.symbols, atoms.positions, strict=True), 1)
    )
    lo_hi = "".join(f"0 {atoms.cell[k, k]} {x}lo {x}hi\n" for k, x in enumerate("xyz"))
    return (
        f"NbMo\n\n{len(atoms)} atoms\n2 atom types\n\n{lo_hi}\n{masses}\nAtoms # atomic\n\n{rows}"
    )


@pytest.mark.parametrize(
    "masses",
    [
        "Masses\n\n1 92.9\n2 95.95\n",
        "Masses\n\n1 1.0  # Nb\n2 1.0  # Mo\n",
        "Atom Type Labels\n\n1 Nb\n2 Mo\n\nMasses\n\n1 1\n2 1\n",
    ],
)
def test_lammps_data_files(tmp_path, alloy, masses):
    path = tmp_path / "start.data"
    path.write_text(data_text(alloy[0], masses))
    atoms = read_frames(path)[0]
    assert list(atoms.symbols) == list(alloy[0].symbols)
    np.testing.assert_allclose(atoms.positions, alloy[0].positions, atol=1e-9)
    np.testing.assert_allclose(atoms.cell, alloy[0].cell)
    path.write_text(data_text(alloy[0], ""))
    with pytest.raises(QuorumError, match="does not say the elements of the atom types 1 2"):
        read_frames(path)
    assert set(read_frames(path, elements=["W", "Ta"])[0].symbols) == {"W", "Ta"}


def without_cell(path, atoms, comment=""):
    rows = "".join(
        f"{name} {x:.6f} {y:.6f} {z:.6f}\n"
        for name, (x, y, z) in zip(atoms.symbols, atoms.positions, strict=True)
    )
    path.write_text(f"{len(atoms)}\n{comment}\n{rows}")


def test_a_crystal_without_its_cell_is_asked_for_it(tmp_path, capsys):
    path, crystal = tmp_path / "a.xyz", bulk("Cu", cubic=True) * 3
    small = bulk("Cu", cubic=True)
    liquid = Atoms("Ar200", np.random.default_rng(0).uniform(0, 20, (200, 3)))
    for atoms, comment, reason in (
        (small, " Atoms. Timestep: 10", "from LAMMPS"),
        (small, " i =        5, time =        2.500, E =       -17.16", "from CP2K"),
        (crystal, "", "a crystal or a liquid"),
        (liquid, "", "a crystal or a liquid"),
    ):
        without_cell(path, atoms, comment)
        with pytest.raises(QuorumError, match=f"has no cell, but is {reason}; give cell="):
            read_frames(path)
        known = read_frames(path, cell=[21.0, 21.0, 21.0])[0]
        assert known.pbc.all() and known.cell.lengths().tolist() == [21.0] * 3
        assert not read_frames(path, cell=[])[0].pbc.any()
        assert len(read_template(str(path))) == len(atoms)  # i-PI has the cell
    for atoms in (molecule("C60"), molecule("CH3CH2OH"), Icosahedron("Cu", 5), small):
        without_cell(path, atoms)
        with pytest.warns(QuorumWarning, match="taken to be in vacuum"):
            assert not read_frames(path)[0].pbc.any()
    without_cell(path, make_supercell(bulk("W", cubic=True), 3 * np.eye(3, dtype=int)), "W")
    assert main(["check", "nbmotaw", str(path), "--cell", "9.5", "9.5", "9.5"]) == 0
    assert "54" in capsys.readouterr().out
    assert main(["check", "nbmotaw", str(path), "--cell", "9.5", "9.5"]) == 2
    assert "--cell: got" in capsys.readouterr().err


def test_a_site_that_elements_share_is_refused(tmp_path):
    atoms = Atoms("Nb", [[0, 0, 0]], cell=[3.2] * 3, pbc=True)
    atoms.info["occupancy"] = {"0": {"Nb": 0.5, "Mo": 0.5}}
    atoms.arrays["spacegroup_kinds"] = np.zeros(1, dtype=int)
    write(tmp_path / "a.cif", atoms)
    with pytest.raises(QuorumError, match=r"a site has the occupancy Nb 0\.5, Mo 0\.5"):
        read_frames(tmp_path / "a.cif")


def test_masses_charges_and_spin_of_the_file(tmp_path):
    """Heavy water: density and vibrations go by the masses of the file."""
    rng, frames = np.random.default_rng(0), []
    for step in range(3):
        atoms = Atoms("H2O" * 8, rng.uniform(0, 6, (24, 3)), cell=[6.2] * 3, pbc=True)
        atoms.set_masses(np.where(atoms.numbers == 1, 2.014, 15.999))
        atoms.set_initial_charges(np.where(atoms.numbers == 1, 0.4, -0.8))
        atoms.info = {"step": step, "charge": -1, "spin": 2}
        frames.append(atoms)
    path = tmp_path / "d2o.extxyz"
    write(path, frames, format="extxyz")
    expected = 8 * (2 * 2.014 + 15.999) * 1.66053906660 / 6.2**3
    np.testing.assert_allclose(compute("density", path).values, expected, rtol=1e-9)
    for atoms in (read_frames(path)[1], Trajectory(path).read().atoms(1), read_template(str(path))):
        np.testing.assert_allclose(atoms.get_masses(), frames[0].get_masses())
        np.testing.assert_allclose(atoms.get_initial_charges(), frames[0].get_initial_charges())
        assert (atoms.info["charge"], atoms.info["spin"]) == (-1, 2)


# comments as these programs write them
CELL, COLUMNS = 'Lattice="4 0 0 0 5 0 0 0 6"', "Properties=species:S:1:pos:R:3:force:R:3"
COMMENTS = {
    "ASE": f'{CELL} {COLUMNS.replace("force", "forces")} energy=-1.5 pbc="T T T"',
    "GPUMD": f'{CELL.lower()} {COLUMNS.lower()} energy=-1.5 pbc="T T T"',
    "MACE": f'{CELL} {COLUMNS.replace("force", "REF_forces")} REF_energy=-1.5 pbc="T T T"',
    "quippy": f'{CELL} {COLUMNS} energy=-1.5 cutoff=-1.0 nneightol=1.2 pbc="T T T"',
    "OVITO": f'{CELL} Origin="0.0 0.0 0.0" {COLUMNS} Time=0.0 energy=-1.5',
    "a title": f'title="had Lattice=\\"1 0 0 0 1 0 0 0 1\\" before" {CELL} {COLUMNS} energy=-1.5',
    "brackets": f"Lattice=[[4,0,0],[0,5,0],[0,0,6]] {COLUMNS} energy=-1.5",
}


@pytest.mark.parametrize("program", COMMENTS)
def test_extended_xyz_of_many_programs(tmp_path, program):
    (tmp_path / "a.xyz").write_text(
        f"2\n{COMMENTS[program]}\nNb 0 0 0 1 2 3\nMo 2 2.5 3 -1 -2 -3\n"
    )
    (atoms,) = iter_frames(tmp_path / "a.xyz")
    np.testing.assert_allclose(atoms.cell, np.diag([4.0, 5.0, 6.0]))
    assert atoms.pbc.all() and str(atoms.symbols) == "NbMo"
    stored = {**atoms.info, **atoms.arrays, **(atoms.calc.results if atoms.calc else {})}
    energies = [value for key, value in stored.items() if "energy" in key]
    forces = [value for key, value in stored.items() if "force" in key]
    assert energies == [-1.5]
    np.testing.assert_array_equal(forces[0], [[1, 2, 3], [-1, -2, -3]])


def test_an_axis_called_energies_is_not_a_result(tmp_path):
    """Densities of states come with the energies that they run over."""
    info = {"energies": np.arange(3.0), "energy": -1.0, "step": 5}
    atoms = Atoms("Al", cell=[4, 4, 4], pbc=True, info=info)
    write(tmp_path / "a.extxyz", atoms, format="extxyz")
    (restored,) = read_frames(tmp_path / "a.extxyz")
    np.testing.assert_array_equal(restored.info["energies"], [0, 1, 2])
    assert restored.get_potential_energy() == -1.0 and restored.info.keys() == {"energies", "step"}
