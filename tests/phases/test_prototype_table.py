"""Every row of the table of binary prototypes, built as the compound that it was measured for."""

import re
from collections import Counter
from functools import cache

import numpy as np
import pytest
from ase.data import atomic_numbers, covalent_radii

from quorum_md.neighbours import NeighborList
from quorum_md.phases.search import library
from quorum_md.structures.symmetry import symmetry_of

LINES = library.TABLE.read_text(encoding="utf-8").splitlines()
ROWS = [x.split() for x in LINES if not x.startswith("#")]
# ASE's radii of these are from complexes, and too large for their metals.
METALLIC_A = {"Li": 1.23, "Ti": 1.47, "V": 1.31, "Mn": 1.27, "Zr": 1.60, "W": 1.37, "U": 1.54}
# The first shells of the compounds whose sites are misprinted in some editions of the library:
# the length in Å that ends them, and the neighbours of each element within it.
SHELLS = {
    "AB_mP4_11_e_e": (2.45, {"Ni": "", "Ti": ""}),
    "AB2_hP24_194_ef_fgh": (3.1, {"Mg": "Mg4Ni12", "Ni": "Mg6Ni6"}),
    "AB2_oF72_43_ab_3b": (3.0, {"Ge": "S4", "S": "Ge2"}),
    "A2B_oP24_61_2c_c": (2.2, {"Ti": "O6", "O": "Ti3"}),
    "A2B_tI12_141_e_a": (2.2, {"Ti": "O6", "O": "Ti3"}),
    "A2B_hP18_180_fi_bd": (2.8, {"Mg": "Ni4", "Ni": "Mg8Ni2"}),
    "AB_mC8_15_c_e": (2.2, {"Cu": "O4", "O": "Cu4"}),
    "A2B_oC12_36_2a_a": (2.8, {"Hg": "Br2", "Br": "Hg"}),
    "AB_tP4_131_c_e": (2.5, {"Pt": "S4", "S": "Pt4"}),
}
SILICA = 2.2, {"Si": "O4", "O": "Si2"}


@cache
def build_compound(number):
    *elements, volume_A3 = ROWS[number][1].split(",")
    atoms = library.read_table()[number][0].built(elements)
    factor = np.cbrt(float(volume_A3) * len(atoms) / atoms.get_volume())
    atoms.set_cell(factor * atoms.cell, scale_atoms=True)
    return atoms


def list_bonds(atoms, reach_A):
    finder = NeighborList(cutoff=reach_A, full_list=True)
    return finder.compute(atoms.positions, atoms.cell.array, True, "ijd")


def test_every_row_has_the_formula_the_cell_and_the_space_group_of_its_label():
    assert len(ROWS) == 152
    for number, (label, compound, _, ratio, *_) in enumerate(ROWS):
        atoms = build_compound(number)
        formula, pearson, group = label.split("_")[:3]
        counts = [int(n or 1) for n in re.fullmatch(r"A(\d*)B(\d*)", formula).groups()]
        n_atoms = int(pearson[2:]) * (3 if pearson[1] == "R" else 1)
        found = [atoms.symbols.count(x) for x in compound.split(",")[:2]]
        assert found == [n * n_atoms // sum(counts) for n in counts], label
        assert ratio == "{}:{}".format(*counts), label
        assert symmetry_of(atoms, 1e-3).number == int(group), label


def test_every_atom_has_a_plausible_shortest_bond():
    radii_A = covalent_radii.copy()
    radii_A[[atomic_numbers[x] for x in METALLIC_A]] = [*METALLIC_A.values()]
    for number, (label, compound, *_) in enumerate(ROWS):
        atoms = build_compound(number)
        first, second, lengths_A = list_bonds(atoms, 4.5)
        own_A = radii_A[atoms.numbers]
        shortest = np.full(len(atoms), np.inf)
        np.minimum.at(shortest, first, lengths_A / (own_A[first] + own_A[second]))
        least = 0.74 if compound.startswith("C,O,") else 0.85  # a triple bond
        assert least < shortest.min() and shortest.max() < 1.35, label


def test_silica_and_the_corrected_compounds_have_their_coordination():
    n_checked = 0
    for number, (label, compound, *_) in enumerate(ROWS):
        if shell := SILICA if compound.startswith("O,Si,") else SHELLS.get(label):
            atoms = build_compound(number)
            first, second, _ = list_bonds(atoms, shell[0])
            for k, symbol in enumerate(atoms.symbols):
                assert atoms[second[first == k]].get_chemical_formula() == shell[1][symbol], label
            n_checked += 1
    assert n_checked == len(SHELLS) + 9


@pytest.mark.parametrize(
    ("name", "labels"),
    [
        ("oP8", "AB_oP8_33_a_a AB_oP8_57_d_d"),
        ("oI6", "AB2_oI6_71_a_g AB2_oI6_71_a_i"),
        ("C22", "A2B_hP9_189_fg_bc A2B_hP9_150_ef_bd"),
        ("hP9", "A2B_hP9_152_c_a AB2_hP9_162_ad_k"),
        ("tI18", "A4B5_tI18_139_i_ah A8B_tI18_139_hi_a A4B5_tI18_87_h_ah"),
    ],
)
def test_rows_of_one_name_keep_the_order_by_which_leave_out_numbers_them(name, labels):
    assert [x[0] for x in ROWS if x[2] == name] == labels.split()


def test_no_further_row_shares_a_name():
    counts = Counter(x[2] for x in ROWS)
    assert {x for x, n in counts.items() if n > 1} == {"oP8", "oI6", "C22", "hP9", "tI18"}
    assert not counts.keys() & {*library.WITHDRAWN}
