"""A CIF gives the crystal that it describes, or is refused."""

import ase.io
import pytest

from quorum_md.errors import QuorumError, QuorumWarning
from quorum_md.structures.read import read_frames, read_sites
from quorum_md.structures.symmetry import symmetry_of

CUBE, HEXAGONAL = (5.4, 5.4, 5.4, 90, 90, 90), (3.2, 3.2, 5.2, 90, 90, 120)
SILICON = "_chemical_formula_sum Si\n_cell_formula_units_Z 8"
CENTRE, CORNER = "Si 0.125 0.125 0.125", "Si 0 0 0"


@pytest.fixture
def read(tmp_path):
    def read(group, sites, items="", cell=CUBE, column=""):
        names = "length_a length_b length_c angle_alpha angle_beta angle_gamma".split()
        lines = ["data_x", *(f"_cell_{name} {x}" for name, x in zip(names, cell, strict=True))]
        lines += [f"_symmetry_space_group_name_H-M '{group}'", items, "loop_"]
        lines += [
            f"_atom_site_{x}" for x in f"type_symbol fract_x fract_y fract_z {column}".split()
        ]
        (tmp_path / "a.cif").write_text("\n".join([*lines, sites, ""]))
        return read_frames(tmp_path / "a.cif")[0]

    return read


@pytest.mark.parametrize(
    ("group", "site", "items"),
    [
        ("F d -3 m :2", CENTRE, ""),
        ("F d -3 m Z", CENTRE, "_symmetry_Int_Tables_number 227"),
        ("F 41/d -3 2/m (origin choice 2)", CENTRE, ""),
        ("Fd-3m", CENTRE, "_space_group_IT_coordinate_system_code 2"),
        ("Fd-3m", CENTRE, "_space_group_name_Hall '-F 4vw 2vw 3'"),
        ("Fd-3m", CENTRE, SILICON),
        ("Fd3m", CORNER, SILICON),
        ("F d -3 m :1", CORNER, "_space_group_crystal_system cubic"),
        ("F d -3 m S", CORNER, "_chemical_formula_sum Si8\n_cell_formula_units_Z 8"),
    ],
)
def test_origins_of_diamond(read, group, site, items):
    atoms = read(group, site, items)
    assert len(atoms) == 8 and symmetry_of(atoms).number == 227


def test_atoms_have_the_order_of_ase(read, tmp_path):
    atoms = read("F m -3 m", "Si 0.1 0.1 0.1")
    assert atoms.positions == pytest.approx(ase.io.read(tmp_path / "a.cif").positions)


def test_an_open_origin(read):
    with pytest.warns(QuorumWarning, match="two origins"):
        assert len(read("F d -3 m", CORNER)) == 8
    assert len(read("F d -3 m", f"{CENTRE} 8", column="symmetry_multiplicity")) == 8


def test_axes_that_are_not_standard(read):
    cell, number = (5.3, 5.6, 7.6, 90, 90, 90), "_space_group_IT_number 62"
    atoms = read("P b n m", "Gd 0.98 0.06 0.25", number, cell)  # the mirror is normal to c
    assert sorted(atoms.get_scaled_positions()[:, 2]) == pytest.approx([0.25, 0.25, 0.75, 0.75])
    atoms = read("P 21/n", "S 0.1 0.2 0.3", "_space_group_IT_number 14", (5, 6, 7, 90, 99, 90))
    assert [0.4, 0.7, 0.2] in atoms.get_scaled_positions().round(6).tolist()
    with pytest.raises(QuorumError, match="not known as a setting of number 62"):
        read("C m c m", "Gd 0.98 0.06 0.25", number, cell)


def test_the_cell_tells_rhombohedral_from_hexagonal_axes(read):
    trigonal = "_space_group_crystal_system trigonal"
    assert len(read("R -3 m", "Bi 0 0 0.234", trigonal, (4.5, 4.5, 11.9, 90, 90, 120))) == 6
    assert len(read("R -3 m", "Bi 0.234 0.234 0.234", "", (4.7, 4.7, 4.7, 57, 57, 57))) == 2


@pytest.mark.parametrize("site", ["0.333 0.667", "0.33 0.67", "0.3333 0.6667"])
def test_rounded_thirds(read, site):
    atoms = read("P 63/m m c", f"Mg {site} 0.25", cell=HEXAGONAL)
    assert len(atoms) == 2
    assert atoms.get_scaled_positions()[0] == pytest.approx([1 / 3, 2 / 3, 0.25], abs=1e-4)


def test_atoms_that_contradict_the_file(read):
    with pytest.raises(QuorumError, match="give Si16, expected 8 times its formula Si"):
        read("F d -3 m :1", CENTRE, SILICON)
    with pytest.raises(QuorumError, match="give O8, expected its formula H2 O"):
        read("F d -3 m :1", "O 0 0 0", "_chemical_formula_sum 'H2 O'")
    with pytest.raises(QuorumError, match="has 16 atoms, expected its multiplicity 8"):
        read("F d -3 m :1", f"{CENTRE} 8", column="symmetry_multiplicity")


def test_symbols_and_isotopes(read):
    atoms = read("F m -3 m", "LI1+ 0 0 0\nT 0.5 0.5 0.5", "_chemical_formula_sum 'Li T'")
    assert atoms.get_chemical_formula() == "H4Li4"
    assert atoms.get_masses()[[0, -1]] == pytest.approx([6.94, 3.016], abs=1e-3)


@pytest.mark.parametrize("second", ["0 0 0", "0.5 0.5 0"])
def test_two_valences_fill_one_site(read, second):
    atoms = read("Fm-3m", f"Mn3+ 0 0 0 0.7\nMn4+ {second} 0.3", column="occupancy")
    assert atoms.get_chemical_formula() == "Mn4"
    with pytest.raises(QuorumError, match="Mn 0.9"):
        read("Fm-3m", f"Mn3+ 0 0 0 0.7\nMn4+ {second} 0.2", column="occupancy")


def test_rounded_shares_fill_one_site(read, tmp_path):
    elements = "Al Co Cr Cu Fe Ni".split()
    with pytest.raises(QuorumError):  # it is no single structure
        read("Fm-3m", "\n".join(f"{x} 0 0 0 0.17" for x in elements), column="occupancy")
    (atoms,) = read_sites(tmp_path / "a.cif", "-1", True)
    assert atoms.info["occupancy"]["0"] == pytest.approx(dict.fromkeys(elements, 1 / 6))
