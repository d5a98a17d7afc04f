"""Units and labels above a table of couplings, for the first shells of bcc iron."""

import pytest
from ase.build import bulk

from quorum_md.errors import QuorumError, QuorumWarning
from quorum_md.magnetism import read_couplings

MRY_MEV = 13.605693


def read_largest_meV(folder, text):
    path = folder / "j.dat"
    path.write_text(text, encoding="utf-8")
    couplings = read_couplings([str(path)], bulk("Fe", "bcc", a=2.87))
    return 1e3 * couplings.tensors_eV.max(axis=(1, 2, 3))


@pytest.mark.parametrize(
    ("text", "expected_meV"),
    [
        ("# J (mRy)\n2.485 1", [MRY_MEV]),
        ("# r  J_ij [mRyd]\n# ---\n2.485 1 2", [MRY_MEV, 2 * MRY_MEV]),
        ("# the couplings are given in eV\n\n2.485 0.02", [20]),
        ("# r (bohr)  J/k_B (K)\n4.696 100", [8.617333]),
        ("# d/nm  GGA/mRy  LDA/meV\n0.2485 1 2", [MRY_MEV, 2]),
        ("# r_pm J_mRy\n248.5 1", [MRY_MEV]),
        ("# Å, mRy\n2.485 1", [MRY_MEV]),
        ("# J in meV, converted from mRy\n2.485 1", [1]),
        ("# the paper has J in mRy\n# r/A J/meV\n2.485 1", [1]),
        ("# J/k = 1000 K, cutoff 500 eV, 20 k-points\n2.485 1", [1]),
        ("# r  N  J (mRy)\n2.485 8 1\n2.87 6 0.5", [MRY_MEV]),
        ("# r J1 J2\n2.485 8 9\n2.87 6 5", [8, 9]),
    ],
)
def test_the_header_is_used(tmp_path, text, expected_meV):
    assert read_largest_meV(tmp_path, text) == pytest.approx(expected_meV)


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("# J in mRy\n# J in meV\n2.485 1", "mRy and meV"),
        ("# J (mRy)\n2.485 8 1\n2.87 6 0.5", "numbers of neighbours"),
        ("# r N\n2.485 8", "expected J"),
    ],
)
def test_unclear_columns_are_refused(tmp_path, text, message):
    with pytest.raises(QuorumError, match=message):
        read_largest_meV(tmp_path, text)


def test_a_unit_that_may_be_of_something_else_is_named(tmp_path):
    with pytest.warns(QuorumWarning, match="names eV"):
        assert read_largest_meV(tmp_path, "# U (eV): 4\n2.485 1") == pytest.approx([1])
