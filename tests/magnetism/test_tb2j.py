"""Files that TB2J's own writer made in several versions, of one crystal: two Cr and an O."""

from pathlib import Path

import numpy as np
import pytest

from quorum_md.errors import QuorumError, QuorumWarning
from quorum_md.magnetism import read_couplings

FILES = Path(__file__).with_name("tb2j")
PAIRS = [[0, 1, -1, 0, 0], [0, 1, 0, 0, 0], [1, 0, 0, 0, 0], [1, 0, 1, 0, 0]]
TILTED = np.outer([0, 0.6, 0.8], [0, 0.6, 0.8])


@pytest.mark.parametrize(
    ("name", "anisotropy_meV"),
    [
        ("0.8.2-merged", [0 * TILTED, 0 * TILTED]),
        ("0.9.12-merged", [0 * TILTED, 0 * TILTED]),  # does not say that it was merged
        ("0.9.22-merged-k1", [5 * TILTED, 2 * TILTED]),  # nor does this one, of TB2J_edit
        ("0.9.22-merged-tensor", [np.diag([0, 0, 5.0]), 2 * TILTED]),
    ],
)
def test_merged_files(name, anisotropy_meV):
    """Energy of two spins by the formula of TB2J's manual, and the anisotropy of each atom."""
    couplings = read_couplings([str(FILES / f"{name}.out")])
    assert str(couplings.atoms.symbols) == "Cr2" and couplings.pairs.tolist() == PAIRS
    one, other = np.array([0.3, -0.2, 0.9]), np.array([0.1, 0.8, 0.5])
    J_ani = np.array([[0.5, 0.1, 0], [0.1, 0.1, 0.2], [0, 0.2, 0.3]])
    energy_meV = 10 * one @ other + one @ J_ani @ other + [0.1, 0.2, 0.3] @ np.cross(one, other)
    assert 1e3 * one @ couplings.tensors_eV[0, 1] @ other == pytest.approx(energy_meV)
    assert 1e3 * other @ couplings.tensors_eV[0, 2] @ one == pytest.approx(energy_meV)
    assert 1e3 * couplings.anisotropy_eV[0] == pytest.approx(np.array(anisotropy_meV))


@pytest.mark.parametrize("version", ["0.2.6", "0.9.22"])
def test_files_of_one_direction_of_the_spins(version):
    """Elements along the spins are noise there, so that J alone counts."""
    with pytest.warns(QuorumWarning, match="J alone is used"):
        couplings = read_couplings([str(FILES / f"{version}-one-direction.out")])
    assert couplings.isotropic and couplings.pairs.tolist() == PAIRS
    assert 1e3 * couplings.tensors_eV[0, :, 0, 0] == pytest.approx([-2, 10, 10, -2])


@pytest.mark.parametrize("last", ["Exchange:", "DMI: ( 0.1000"])
def test_files_cut_short(tmp_path, last):
    path = tmp_path / "exchange.out"
    path.write_text((FILES / "0.9.22-merged-k1.out").read_text().partition(last)[0] + last)
    with pytest.raises(QuorumError, match=r"not a complete exchange\.out"):
        read_couplings([str(path)])


def test_advice_to_merge_is_no_merge(tmp_path):
    path = tmp_path / "exchange.out"
    advice = "Repeat with spins along x, y, z. And then use TB2J_merge.py to get all.\nCell ("
    path.write_text((FILES / "0.9.22-one-direction.out").read_text().replace("Cell (", advice))
    with pytest.warns(QuorumWarning, match="J alone is used"):
        couplings = read_couplings([str(path)])
    assert 1e3 * couplings.tensors_eV[0, 1] == pytest.approx(10 * np.eye(3))
