"""Files and kinds of structures that disagree with a short fit to the forces."""

import re
from pathlib import Path

import ase.io
import numpy as np
import pytest
from ase import Atoms
from ase.build import bulk

from label_tools import OF_VASP, assert_same_labels, changed, copper
from quorum_md.errors import QuorumError
from quorum_md.structures.labels import take_results
from quorum_md.structures.lengths import length_mistake, usual_distance
from quorum_md.structures.outliers import outliers
from quorum_md.structures.read import read_frames
from quorum_md.structures.short_fit import Terms
from quorum_md.units import BOHR_A, EV_A3_GPA

OLD_AND_NEW = ["old"] * 32 + ["new"] * 16
SILICON = Path(__file__).parents[2] / "examples" / "11-from-dft" / "melting" / "labels.extxyz"


def with_new(info=None, **changes):
    frames = copper()
    return frames[:32] + changed(frames[32:], info, **changes)


def offset_meV(finding):
    value, error, side = re.search(r"lie (\S+) ± (\S+) meV/atom (\w+)", finding).groups()
    return float(value) * {"above": 1, "below": -1}[side], float(error)


def test_forces_and_virial_of_the_terms_are_derivatives_of_their_energies():
    atoms = bulk("Cu", a=3.7, cubic=True)
    atoms.numbers[:2] = 79, 47
    atoms.rattle(0.15, seed=1)
    terms, chosen = Terms(np.array([29, 47, 79]), 2.5), np.array([2, 0])
    _, virial, forces = terms.of(atoms, chosen)
    strain = np.array([[1.0, 2, 3], [2, 4, 5], [3, 5, 6]])
    moved = np.zeros((4, 3))
    moved[chosen] = [[1, -2, 3], [4, 5, -6]]

    def energy(step):
        other = atoms.copy()
        other.positions += step * moved
        other.set_cell(other.cell @ (np.eye(3) + step * strain), scale_atoms=True)
        return terms.of(other, chosen)[0]

    work = moved[chosen].ravel() @ forces + np.array([1, 4, 6, 10, 6, 4]) @ virial
    np.testing.assert_allclose((energy(-1e-6) - energy(1e-6)) / 2e-6, work, rtol=1e-5, atol=1e-5)


@pytest.mark.parametrize("n", [2, 3, 8, 20, 48])
def test_good_data_are_silent(n):
    """Also where the second file is hotter, so that its energies are higher by right."""
    frames = copper()[:n] + copper(12, 0.15)[: n // 2]
    assert outliers(frames, ["old"] * n + ["new"] * (len(frames) - n)) == []


@pytest.mark.parametrize("n", [10, 24, 108, 224])
def test_data_of_a_learning_loop_are_silent(n):
    frames = read_frames(SILICON, f":{n}")
    assert outliers(frames, ["labels"] * n) == []


@pytest.mark.parametrize("shift_meV", [100, -15])
def test_a_file_with_another_zero_of_energy(shift_meV):
    frames = with_new(energy=lambda energy: energy + 4e-3 * shift_meV)
    (finding,) = outliers(frames, OLD_AND_NEW)
    assert finding.startswith("new: energies") and " in old," in finding
    value, error = offset_meV(finding)
    assert abs(value - shift_meV) < 3 * error < 2
    assert outliers(changed(frames[32:], energy=None) + frames[:32], OLD_AND_NEW[::-1]) == []


def test_a_hotter_kind_with_another_zero():
    hot = changed(copper(12, 0.15), {"config_type": "hot"}, energy=lambda energy: energy - 0.2)
    (finding,) = outliers(copper() + hot, ["a"] * 60)
    assert finding.startswith("a, config_type hot: ")
    value, error = offset_meV(finding)
    assert abs(value + 50) < 3 * error < 15


def test_three_zeros():
    frames = with_new(energy=lambda energy: energy + 0.4)
    frames[:10] = changed(frames[:10], energy=lambda energy: energy - 8000.0)
    findings = outliers(frames, ["other"] * 10 + OLD_AND_NEW[10:])
    assert [finding.partition(":")[0] for finding in findings] == ["other", "new"]


def test_the_only_file_with_an_element_has_no_offset():
    frames = with_new(energy=lambda energy: energy + 4.0)
    for atoms in frames[32:]:
        atoms.numbers[:] = 28
    assert outliers(frames, OLD_AND_NEW) == []


@pytest.mark.parametrize(
    ("order", "names"),
    [
        (OF_VASP, "xx,yy,zz,xy,yz,xz"),
        ([0, 1, 2, 5, 4, 3], "xx,yy,zz,xy,xz,yz"),
        ([0, 1, 2, 4, 3, 5], "xx,yy,zz,xz,yz,xy"),
        ([2, 1, 0, 3, 4, 5], "zz,yy,xx,yz,xz,xy"),
        ([0, 5, 4, 1, 3, 2], "xx,xy,xz,yy,yz,zz"),
    ],
)
def test_another_order_is_refused_and_can_be_stated(tmp_path, order, names):
    frames = changed(copper(), stress=lambda stress: stress[order])
    with pytest.raises(QuorumError, match=f"^a: .*state stress_order={names} "):
        outliers(frames, ["a"] * 48)
    assert outliers(frames, ["a"] * 48, stress=False) == []
    ase.io.write(tmp_path / "a.extxyz", changed(frames, {"stress_order": names}))
    frames = read_frames(tmp_path / "a.extxyz")
    for _ in range(2):
        take_results(frames, "a")
        assert_same_labels(frames, copper())


@pytest.mark.parametrize(
    ("order", "factor", "keys"),
    [
        (OF_VASP, -10 * EV_A3_GPA, "stress_unit=-kbar stress_order=xx,yy,zz,xy,yz,xz"),
        (OF_VASP, -1, "stress_unit=-eV/Å^3 stress_order=xx,yy,zz,xy,yz,xz"),
        ([0, 1, 2, 5, 4, 3], -1e4 * EV_A3_GPA, "stress_unit=-bar stress_order=xx,yy,zz,xy,xz,yz"),
    ],
    ids=["as VASP prints it", "sign", "as LAMMPS prints it"],
)
def test_another_order_with_another_unit(order, factor, keys):
    def printed(stress):
        return factor * stress[order]

    frames = changed(copper(), stress=printed)
    with pytest.raises(QuorumError, match=f"^a: .*{re.escape(keys)}$"):
        outliers(frames, ["a"] * 48)
    frames = changed(frames, dict(key.split("=") for key in keys.split()))
    take_results(frames, "a")
    assert_same_labels(frames, copper())
    with pytest.raises(QuorumError, match=f"^new: .*{re.escape(keys)}$"):
        outliers(with_new(stress=printed), OLD_AND_NEW)


def test_a_huge_stress_that_follows_no_forces():
    rng = np.random.default_rng(0)
    frames = changed(copper(), stress=lambda _: rng.normal(0, 20, 6))
    with pytest.raises(QuorumError, match=r"^a: the stress is \d+ times .* stress_unit=-kbar"):
        outliers(frames, ["a"] * 48)
    (finding,) = outliers(changed(frames, {"stress_unit": "eV/Å^3"}), ["a"] * 48)
    assert "times as large" in finding  # a statement is believed


def test_another_order_in_one_kind():
    frames = with_new({"config_type": "elastic"}, stress=lambda stress: stress[OF_VASP])
    with pytest.raises(QuorumError, match="^a, config_type elastic: .* stress_order"):
        outliers(frames, ["a"] * 48)
    (finding,) = outliers(changed(frames, {"stress_order": "xx,yy,zz,yz,xz,xy"}), ["a"] * 48)
    assert "stress_order=xx,yy,zz,xy,yz,xz" in finding  # a statement is believed


@pytest.mark.parametrize(
    ("change", "words"),
    [
        (lambda x: x * [1, 1, 1, -1, -1, -1], "yz xz xy of the stress are -"),
        (lambda x: x * [1, 1, 1, 2, 2, 2], "yz xz xy of the stress are 2 times"),
        (lambda x: x * EV_A3_GPA, "stress_unit=GPa"),
        (lambda x: x * 0, "expected the stress that the forces imply"),
        (lambda x: x - np.repeat([2 / EV_A3_GPA, 0], 3), "pressure lies 2 GPa above"),
    ],
)
def test_a_file_with_another_stress(change, words):
    (finding,) = outliers(with_new(stress=change), OLD_AND_NEW)
    assert finding.startswith("new") and words in finding


def test_mistakes_in_structures_that_nothing_tells_apart():
    (finding,) = outliers(with_new(stress=lambda stress: stress[OF_VASP]), ["a"] * 48)
    assert "stress_order=xx,yy,zz,xy,yz,xz" in finding
    (finding,) = outliers(with_new(energy=lambda _: 0.0), ["a"] * 48)
    assert finding.startswith("a, structures whose energy is exactly 0: ")


def in_unit(length_A):
    frames = copper()
    for atoms in frames:
        atoms.set_cell(atoms.cell / length_A, scale_atoms=True)
    return changed(frames)


def test_lengths_in_nm_are_refused_before_neighbours_fill_the_memory():
    with pytest.raises(QuorumError, match="length_unit=nm"):
        take_results(in_unit(10.0), "a")
    assert take_results(in_unit(BOHR_A), "a")  # no atoms are within the pair potential's cutoff


@pytest.mark.parametrize(("unit", "length_A"), [("bohr", BOHR_A), ("nm", 10.0)])
def test_lengths_in_another_unit(unit, length_A):
    (finding,) = outliers(in_unit(length_A), ["a"] * 48)
    assert f"length_unit={unit}" in finding
    frames = changed(in_unit(length_A), {"length_unit": unit})
    for _ in range(2):
        take_results(frames, "a")
        assert_same_labels(frames, copper())


@pytest.mark.parametrize("bond_A", [0.74, 1.0, 1.25])
def test_hydrogen_is_in_angstrom_as_molecules_and_as_a_metal(bond_A):
    def mistake(factor):
        pairs = Atoms("H2", [[0, 0, 0], [bond_A, 0, 0]], cell=[2.5, 1.6, 1.6], pbc=True) * 2
        pairs.set_cell(factor * pairs.cell, scale_atoms=True)
        return length_mistake(usual_distance([pairs]))

    assert not mistake(1.0) and "length_unit=bohr" in mistake(1 / BOHR_A)
