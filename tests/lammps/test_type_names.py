"""The elements that commands give the atom types, and what DeePMD's commands leave open."""

import pytest

from quorum_md.base.lammps_words import words_of
from quorum_md.lammps.atom_types import name_loaded_types
from quorum_md.lammps.probe import list_deepmd_warnings

GAP = 'gap.xml "Potential xml_label=GAP_2014_5_8"'


def split(script):
    return [words_of(x, keep_quotes=True) for x in script.split("; ")]


@pytest.mark.parametrize(
    ("script", "names"),
    [
        ("labelmap atom 2 Ar 1 Kr; pair_style lj/cut 8", "Kr Ar"),
        ("labelmap atom 1 Si; labelmap atom 2 O1; labelmap bond 1 Ar", "Si O1"),
        ("labelmap atom 1 CA 2 HO", ""),
        ("labelmap atom 2 Ar", ""),
        ("labelmap atom 1 Ni 2 Cu; pair_style eam/alloy; pair_coeff * * x.eam Cu Ni", "Cu Ni"),
        (f"pair_style quip; pair_coeff * * {GAP} 14 8", "Si O"),
        (f"pair_style hybrid/scaled 0.5 quip 0.5 quip; pair_coeff * * quip 2 {GAP} 8", "O"),
        (f"pair_style quip; pair_coeff * * {GAP} 14 200", ""),
        (f"pair_style quip; pair_coeff * * {GAP} 14; pair_style morse 5; pair_coeff * * 1 2 3", ""),
    ],
)
def test_labels_and_atomic_numbers_name_the_types(script, names):
    assert name_loaded_types(split(script)) == names.split()


@pytest.mark.parametrize(
    ("script", "expected"),
    [
        ("pair_style deepmd a.pb; pair_coeff * * Cu Ni", []),
        ("pair_style deepmd a.pb out_file x.json; pair_coeff * *", ["type_map"]),
        ("pair_style deepmd a.pb b.pth out_freq 10; pair_coeff * * Cu", ["a.pb alone"]),
        ("pair_style hybrid/scaled 0.5 deepmd a.pb 0.5 deepmd b.pb; pair_coeff * * deepmd 1 O", []),
        ("pair_style hybrid/overlay deepmd a.pb zero 5; pair_coeff * * deepmd", ["type_map"]),
        ("pair_style hybrid/overlay deepmd a.pb zero 5; pair_coeff * * zero", []),
        ("pair_style deepmd a.pb b.pb; pair_style zero 5; pair_coeff * *", []),
    ],
)
def test_deepmd_is_warned_of(script, expected):
    warnings = list_deepmd_warnings(split(script))
    assert all(words in x for words, x in zip(expected, warnings, strict=True))
