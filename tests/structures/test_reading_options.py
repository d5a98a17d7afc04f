"""Each option of reading is used, agrees with the file, or gets a message, in every format."""

from pathlib import Path

import ase.io
import numpy as np
import pytest
from ase import Atoms
from ase.build import bulk
from ase.calculators.singlepoint import SinglePointCalculator

from quorum_md.analysis.trajectories import along_trajectories
from quorum_md.cli import main, parser_of
from quorum_md.cli.structures import unsaid
from quorum_md.errors import QuorumError, QuorumWarning
from quorum_md.structures.read import read_frames
from quorum_md.structures.trajectory import Trajectory
from quorum_md.units import BOHR_A, KCAL_MOL_EV

ATOMS = bulk("NaCl", "rocksalt", a=5.6, cubic=True)[[0, 2, 4, 6, 1, 3, 5, 7]]
OWN, OTHER = [5.6] * 3, [7.0, 8.0, 9.0]


@pytest.fixture(autouse=True)
def folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def rows(form, names=ATOMS.symbols):
    pairs = enumerate(zip(names, ATOMS.positions, strict=True), 1)
    return "".join(form.format(k=k, name=x, r=" ".join(map(str, r))) + "\n" for k, (x, r) in pairs)


def xyz(comment, names=ATOMS.symbols):
    return f"8\n{comment}\n" + rows("{name} {r}", names)


TYPES = [1] * 4 + [2] * 4
BOX = "ITEM: BOX BOUNDS pp pp pp\n" + "0 5.6\n" * 3
TEXTS = {
    "plain.xyz": xyz(""),
    "cp2k.xyz": xyz(" i = 0, time = 0.0, E = -1.0"),
    "types.xyz": xyz(" Atoms. Timestep: 0", TYPES),
    "ipi.xyz": xyz("# CELL(abcABC): 5.6 5.6 5.6 90 90 90 positions{angstrom} cell{angstrom}"),
    "a.dump": f"ITEM: UNITS\nmetal\nITEM: TIMESTEP\n0\nITEM: NUMBER OF ATOMS\n8\n{BOX}"
    + "ITEM: ATOMS id type x y z\n"
    + rows("{k} {name} {r}", TYPES),
    "a.cfg": "BEGIN_CFG\nSize\n8\nSupercell\n5.6 0 0\n0 5.6 0\n0 0 5.6\n"
    + "AtomData: id type cartes_x cartes_y cartes_z\n"
    + rows("{k} {name} {r}", [0] * 4 + [1] * 4)
    + "END_CFG\n",
}
WITH_CELL = "a.extxyz a.traj a.db a.cif POSCAR a.pdb a.data ipi.xyz a.dump a.cfg".split()
WITHOUT_CELL = "no.extxyz no.traj no.pdb plain.xyz cp2k.xyz types.xyz".split()
OF_TYPES = "a.data", "a.dump", "a.cfg", "types.xyz"


def written(name):
    """Write the crystal in a format, and return the options that the file needs."""
    atoms = ATOMS.copy()
    if name in WITHOUT_CELL:
        atoms.cell, atoms.pbc = None, False
    if name in TEXTS:
        Path(name).write_text(TEXTS[name])
    elif name == "a.data":
        atoms.write(name, "lammps-data", masses=True, specorder=["Na", "Cl"])
    else:
        atoms.write(name)
    needed = {"elements": ["Na", "Cl"]} if name in OF_TYPES else {}
    return needed | ({"cell": OWN} if name in WITHOUT_CELL else {})


def as_structure(name, **stated):
    return read_frames(name, **stated)[0]


def as_trajectory(name, **stated):
    trajectory = Trajectory(name, **stated)
    trajectory.needs_steps = False
    return trajectory.first().atoms(0)


@pytest.mark.parametrize("read", [as_structure, as_trajectory])
@pytest.mark.parametrize("name", WITH_CELL + WITHOUT_CELL)
def test_every_option_in_every_format(name, read):
    needed = written(name)

    def with_option(**stated):
        return read(name, **needed | stated)

    for agreeing in ({"cell": OWN}, {"elements": ["Na", "Cl"]}, {"units": "metal"}):
        atoms = with_option(**agreeing)
        assert atoms.pbc.all() and [*atoms.symbols] == [*ATOMS.symbols]
        np.testing.assert_allclose(atoms.cell, ATOMS.cell, atol=1e-9)
        np.testing.assert_allclose(atoms.positions, ATOMS.positions, atol=1e-9)
    assert not with_option(cell=()).pbc.any()
    refused = [{"units": "lj"}, {"cell": [5.6, 0, 5.6]}, {"cell": [5, 5, 5, 10, 10, 170]}]
    if name in WITHOUT_CELL:
        assert with_option(cell=OTHER).cell.lengths().tolist() == OTHER
    else:
        with pytest.warns(QuorumWarning, match="cell: got 7 8 9"):
            assert with_option(cell=OTHER).cell.lengths() == pytest.approx(OWN)
    if name in OF_TYPES:
        assert with_option(elements=["K", "Br"]).symbols.species() == {"K", "Br"}
    else:
        refused.append({"elements": ["K", "Br"]})
    if name == "plain.xyz":
        np.testing.assert_allclose(with_option(units="atomic").positions, BOHR_A * ATOMS.positions)
    else:
        refused.append({"units": "atomic"})
    for stated in refused:
        with pytest.raises(QuorumError, match=[*stated][0]):
            with_option(**stated)


@pytest.mark.parametrize("name", ["no.traj", "no.pdb", "plain.xyz"])
def test_vacuum_is_said_unless_it_is_stated(name):
    written(name)
    with pytest.warns(QuorumWarning, match="taken to be in vacuum"):
        assert not as_structure(name).pbc.any()
    written("no.extxyz")
    assert not as_structure("no.extxyz").pbc.any()  # it has pbc="F F F"


@pytest.mark.parametrize("name", ["a.extxyz", "a.traj"])
def test_results_stay_and_have_their_units(name):
    atoms = ATOMS.copy()
    atoms.calc = SinglePointCalculator(atoms, energy=-3.0)
    atoms.write(name)
    assert as_structure(name, cell=(), units="metal").get_potential_energy() == -3.0
    with pytest.raises(QuorumError, match="units: got real"):
        as_structure(name, units="real")


def test_units_of_a_dump_in_extended_xyz():
    comment = 'Lattice="5.6 0 0 0 5.6 0 0 0 5.6" Timestep=0 Potential_energy=-100'
    Path("a.xyz").write_text(xyz(comment))
    energy_eV = as_structure("a.xyz", units="real").info["Potential_energy"]
    assert energy_eV == pytest.approx(-100 * KCAL_MOL_EV)


def test_an_option_may_be_for_another_file_of_a_fit():
    def read(files, options):
        for name in files:
            written(name)
        args = parser_of("fit").parse_args([*files, "-o", "x.pt", *options.split()])
        return [read_frames(name, **unsaid(args))[0] for name in files]

    crystal, other = read(["a.traj", "no.extxyz"], "--cell 7 8 9")
    assert [crystal.cell[0, 0], other.cell[0, 0]] == [5.6, 7]
    assert [x.pbc.any() for x in read(["a.extxyz", "no.pdb"], "--cell none")] == [True, False]
    assert [x[0].symbol for x in read(["a.extxyz", "a.cfg"], "--elements K Br")] == ["Na", "K"]
    with pytest.warns(QuorumWarning, match="cell: got 7 8 9"):
        read(["a.traj", "a.extxyz"], "--cell 7 8 9")


def test_a_cell_may_be_for_some_frames_of_a_file():
    written("a.extxyz")
    Path("both.xyz").write_text(Path("a.extxyz").read_text() + TEXTS["plain.xyz"])
    assert [x.pbc.any() for x in read_frames("both.xyz", cell=())] == [True, False]
    assert [x.cell[0, 0] for x in read_frames("both.xyz", cell=OTHER)] == [5.6, 7]


def test_options_without_positions_are_named():
    class Run:
        trajectories = ()

    with pytest.warns(QuorumWarning, match="--cell: is not used"):
        assert along_trajectories([Run()], [], reading={"cell": OWN}) is None


def test_score_does_not_keep_frames_that_had_another_cell(capsys):
    bulk("Mo", cubic=True).write("a.xyz", format="xyz")
    command = "score a.xyz --models nbmotaw2 --driven-by mean -o out.extxyz --cell".split()
    assert main([*command, "none"]) == main([*command, "none"]) == 0
    assert main([*command, "3.1", "3.1", "3.1"]) == 2
    assert "other frames" in capsys.readouterr().err
    assert not ase.io.read("out.extxyz").pbc.any()


# --- Start files of i-PI, and PDB -----------------------------------------------------------------

SKEW = np.array([[8, 0, 0], [0.5, 9, 0], [0.2, 0.6, 7]])
IN_A = "positions{angstrom} cell{angstrom}"


@pytest.mark.parametrize(
    ("comment", "cell_A", "length_A"),
    [
        (f"# CELL{{H}}: 8 0.5 0.2 0 9 0.6 0 0 7 {IN_A}", SKEW, 1),
        (f"#CELL[GENH]: 8 0 0 0.5 9 0 0.2 0.6 7 {IN_A}", SKEW, 1),
        ("# CELL(H): 8 0.5 0.2 0 9 0.6 0 0 7 positions{angstrom}", BOHR_A * SKEW, 1),
        (f"# salt {IN_A} CELL{{abcABC}}: 9 9 9 90 90 90", 9 * np.eye(3), 1),
        ("CELL(abcABC): 9 9 9 90 90 90 cell{angstrom} positions{}", 9 * np.eye(3), None),
        ("# CELL(abcABC): 9 9 9 90 90 90 Traj: positions Step: 5", 9 * BOHR_A * np.eye(3), None),
    ],
)
def test_comments_of_i_pi(comment, cell_A, length_A):
    Path("a.xyz").write_text(xyz(comment))
    if length_A is None:
        np.testing.assert_allclose(as_structure("a.xyz", units="metal").positions, ATOMS.positions)
        with pytest.warns(QuorumWarning, match="bohr"):
            atoms = as_structure("a.xyz")
    else:
        atoms = as_structure("a.xyz")
    assert atoms.pbc.all()
    np.testing.assert_allclose(atoms.cell, cell_A, atol=1e-12)
    np.testing.assert_allclose(atoms.positions, (length_A or BOHR_A) * ATOMS.positions)


@pytest.mark.parametrize("quantity", ["velocities{atomic_unit}", "Traj: forces"])
def test_other_quantities_of_i_pi_are_no_positions(quantity):
    Path("a.xyz").write_text(xyz(f"CELL(abcABC): 9 9 9 90 90 90 {quantity}"))
    with pytest.raises(QuorumError, match="expected positions"):
        read_frames("a.xyz")


def test_cells_units_and_isotopes_of_pdb():
    atom = "ATOM      1    D   1     1       1.000   2.000   3.000  0.00  0.00             0\nEND\n"
    cell = "CRYST1{0:9.3f}{0:9.3f}{0:9.3f}  90.00  90.00  90.00 P 1           1\n".format
    Path("a.pdb").write_text(cell(9) + 2 * atom)
    assert [x.cell.volume for x in read_frames("a.pdb")] == pytest.approx([729, 729])
    title = "TITLE   cell{atomic_unit}  Traj: positions{atomic_unit} Step:  10  Bead:  0\n"
    Path("a.pdb").write_text(title + cell(9) + atom)
    frames = Trajectory("a.pdb").read()
    assert frames.steps.tolist() == [10] and frames.masses_Da[0] == pytest.approx(2.0141, abs=1e-4)
    assert [frames.cells[0, 0, 0], frames.positions[0, 0, 0]] == pytest.approx([9 * BOHR_A, BOHR_A])
    Path("a.pdb").write_text(cell(1) + atom)
    with pytest.warns(QuorumWarning, match="vacuum"):
        assert not as_structure("a.pdb").pbc.any()


@pytest.mark.parametrize("name", ["a.xyz", "a.pdb"])
def test_the_cell_of_one_unit_is_refused_for_a_larger_crystal(tmp_path, name):
    crystal = bulk("Ni", a=3.52, cubic=True) * 2
    Atoms(crystal.symbols, crystal.positions).write(tmp_path / name)
    assert read_frames(tmp_path / name, cell=[7.04] * 3)[0].pbc.all()
    with pytest.raises(QuorumError, match="on the images of others"):
        read_frames(tmp_path / name, cell=[3.52] * 3)


@pytest.mark.parametrize("name", ["a.extxyz", "a.traj"])
def test_a_run_at_constant_pressure_keeps_its_cells_with_one_warning(name):
    lengths_A = [5.6, 5.7, 5.8]
    ase.io.write(name, [bulk("NaCl", "rocksalt", a=a_A, cubic=True) for a_A in lengths_A])
    with pytest.warns(QuorumWarning) as warned:
        frames = read_frames(name, cell=OWN)
    assert [atoms.cell[0, 0] for atoms in frames] == pytest.approx(lengths_A)
    assert len(warned) == 1
