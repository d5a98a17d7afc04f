"""Labels (energies, forces, stress) in files of structures, compressed or not."""

import bz2
import gzip
import lzma
from itertools import pairwise

import ase.io
import numpy as np
import pytest
from ase import Atoms
from ase.build import bulk
from ase.calculators.emt import EMT
from ase.calculators.singlepoint import SinglePointCalculator

from quorum_md.errors import QuorumError, QuorumWarning
from quorum_md.structures.consistency import check_label_units, work
from quorum_md.structures.labels import groups_of, take_results
from quorum_md.structures.read import read_frames


@pytest.fixture
def data(tmp_path):
    frames = []
    for i in range(3):
        atoms = bulk("Nb", "bcc", 3.3 + 0.01 * i)
        atoms.calc = SinglePointCalculator(atoms, energy=-10.0 - i)
        if i:
            atoms.info["config_type"] = "strained"
        frames.append(atoms)
    path = tmp_path / "a.extxyz"
    ase.io.write(path, frames)
    return path


@pytest.mark.parametrize("opener", [lzma.open, gzip.open, bz2.open])
def test_packed_files_read_like_plain_ones(data, opener):
    suffix = {lzma.open: ".xz", gzip.open: ".gz", bz2.open: ".bz2"}[opener]
    packed = data.with_name(data.name + suffix)
    with opener(packed, "wt") as handle:
        handle.write(data.read_text())
    plain, unpacked = read_frames(data), read_frames(packed)
    assert take_results(unpacked, packed) == ("energy",)
    assert [atoms.get_potential_energy() for atoms in unpacked] == [-10, -11, -12]
    assert groups_of(unpacked) == ["ungrouped", "strained", "strained"]
    for a, b in zip(plain, unpacked, strict=True):
        np.testing.assert_array_equal(a.cell, b.cell)


@pytest.mark.parametrize(
    ("energy", "forces", "stress"),
    [
        ("energy", "forces", "stress"),
        ("REF_energy", "REF_forces", "REF_stress"),  # of MACE
        ("dft_energy", "dft_force", "dft_virial"),  # of GAP
        ("TotEnergy", "force", ""),
        ("REF_energy", "REF_forces", "REF_virials"),
        ("Energy_DFT", "DFTforces", "virial-dft"),
    ],
)
def test_results_by_any_usual_name(tmp_path, energy, forces, stress):
    """Labels are found even beside another model's results under ASE's names."""
    rng = np.random.default_rng(0)
    atoms = bulk("Nb", "bcc", 3.3, cubic=True)
    f, tensor = rng.normal(size=(2, 3)), rng.normal(size=(3, 3))
    tensor = tensor + tensor.T
    if energy != "energy":
        if energy != "TotEnergy":
            atoms.calc = SinglePointCalculator(atoms, energy=1.0, forces=-f, stress=np.ones(6))
        atoms.info[energy] = -20.0
        atoms.arrays[forces] = f
        if stress:
            volume = atoms.get_volume() if "virial" in stress else -1.0
            atoms.info[stress] = -tensor * volume
    else:
        voigt = tensor.ravel()[[0, 4, 8, 5, 2, 1]]
        atoms.calc = SinglePointCalculator(atoms, energy=-20.0, forces=f, stress=voigt)
    path = tmp_path / "a.extxyz"
    ase.io.write(path, atoms)
    frames = read_frames(path)
    assert take_results(frames, path) == tuple(filter(None, (energy, forces, stress)))
    assert frames[0].get_potential_energy() == -20.0
    np.testing.assert_allclose(frames[0].get_forces(), f, atol=1e-7)
    if stress:
        np.testing.assert_allclose(frames[0].get_stress(voigt=False), tensor, atol=1e-7)


def test_results_that_only_some_structures_have(tmp_path):
    """An isolated atom has no stress, a crystal of the same file has."""
    alone, crystal = Atoms("Nb", cell=[9, 9, 9]), bulk("Nb", "bcc", 3.3)
    alone.calc = SinglePointCalculator(alone, energy=-1.0, forces=[[0, 0, 0]])
    given = {"energy": -10.0, "forces": [[0, 0, 0]], "stress": np.arange(6.0)}
    crystal.calc = SinglePointCalculator(crystal, **given)
    for atoms in (alone, crystal):  # and energies of another source
        atoms.info["total_energy_dft"] = 2 * atoms.get_potential_energy()
        atoms.arrays["total_forces_dft"] = np.ones((1, 3))
    ase.io.write(tmp_path / "a.extxyz", [alone, crystal])
    frames = read_frames(tmp_path / "a.extxyz")
    assert take_results(frames, "a", "energy") == ("energy", "forces", "stress")
    np.testing.assert_allclose(frames[1].get_stress(), np.arange(6.0))
    frames = read_frames(tmp_path / "a.extxyz")
    assert take_results(frames, "a") == ("total_energy_dft", "total_forces_dft")
    assert frames[0].get_potential_energy() == -2.0 and (frames[0].get_forces() == 1).all()


def test_names_of_other_programs():
    """Labels of GPUMD (capitals, a flat virial), quippy (partial forces) and MACE are found."""
    atoms = bulk("Nb", "bcc", 3.3)
    atoms.info |= {"Energy": -10.0, "Virial": np.arange(9.0), "Config_type": "hot"}
    atoms.arrays["forces"] = np.zeros((1, 3))
    assert take_results([atoms], "a") == ("Energy", "forces", "Virial")
    assert groups_of([atoms]) == ["hot"]
    atoms = bulk("Nb", "bcc", 3.3)
    atoms.info |= {"energy": -10.0, "energy_sigma": 0.1, "cut_off_energy": "650 eV"}
    atoms.arrays |= {f"{x}force": np.ones((1, 3)) for x in ("ewald_", "", "constraint_")}
    assert take_results([atoms], "a") == ("energy", "force")
    atoms = bulk("Nb", "bcc", 3.3)
    atoms.info |= {"REF_energy": -10.0, "MACE_energy": -11.0, "energy": -12.0}
    atoms.arrays |= {"MACE_forces": np.ones((1, 3)), "REF_forces": np.zeros((1, 3))}
    assert take_results([atoms], "a") == ("REF_energy", "REF_forces")


def test_results_of_two_sources_are_not_mixed():
    """DFT energies are not combined with the forces of a model."""
    atoms = bulk("Nb", "bcc", 3.3)
    atoms.calc = SinglePointCalculator(atoms, energy=-9.0, forces=[[0, 0, 1.0]], stress=np.ones(6))
    atoms.info["dft_energy"] = -10.0
    with pytest.raises(QuorumError, match="got forces, expected some that belong to dft_energy; g"):
        take_results([atoms], "a.xyz")
    assert take_results([atoms.copy()], "a.xyz", forces_key="") == ("dft_energy",)
    assert take_results([atoms], "a.xyz", forces_key="forces") == ("dft_energy", "forces")


def test_corrected_energies_have_the_forces_of_the_others():
    atoms = bulk("Nb", "bcc", 3.3)
    atoms.info |= {"energy": -10.0, "energy_corrected": -12.0}
    atoms.arrays["forces"] = np.zeros((1, 3))
    assert take_results([atoms], "a") == ("energy", "forces")
    assert take_results([atoms], "a", "energy_corrected") == ("energy_corrected", "forces")


def test_energies_are_those_that_forces_belong_to():
    """With smeared occupations, the free energy is taken if all structures have one."""
    atoms = bulk("Nb", "bcc", 3.3)
    atoms.calc = SinglePointCalculator(atoms, energy=-10.0, free_energy=-10.1, forces=[[0] * 3])
    assert take_results([atoms], "a") == ("free_energy", "forces")
    assert atoms.get_potential_energy() == -10.1


def test_free_energies_that_some_structures_lack():
    full, part, same = (bulk("Nb", "bcc", 3.3) for _ in range(3))
    full.calc = SinglePointCalculator(full, energy=-10.0, free_energy=-10.1)
    part.calc = SinglePointCalculator(part, energy=-10.0)
    same.calc = SinglePointCalculator(same, energy=-10.0, free_energy=-10.0)
    with pytest.warns(
        QuorumWarning, match="1 structures have no free_energy, so that energy is ta"
    ):
        assert take_results([full, part], "a") == ("energy",)
    assert take_results([same, part], "a") == ("energy",)


def test_results_that_cannot_be_guessed(tmp_path):
    atoms = bulk("Nb", "bcc", 3.3)
    atoms.info |= {"energy_pbe": -10.0, "energy_scan": -12.0, "energy_per_atom": -10.0}
    with pytest.raises(QuorumError, match="got energy_pbe, energy_scan, expected one; give"):
        take_results([atoms], "a.xyz")
    assert take_results([atoms], "a.xyz", "energy_scan") == ("energy_scan",)
    assert atoms.get_potential_energy() == -12.0


def test_files_that_hold_nothing_usable(data, tmp_path):
    with pytest.raises(QuorumError, match="No such file"):
        read_frames(tmp_path / "none.xyz")
    broken = tmp_path / "broken.extxyz.xz"
    broken.write_bytes(b"not xz")
    with pytest.raises(QuorumError, match="ASE cannot read it"):
        read_frames(broken)
    empty = tmp_path / "empty.xyz"
    empty.write_text("")
    with pytest.raises(QuorumError, match=r"empty\.xyz"):
        read_frames(empty)
    endless = tmp_path / "endless.xyz"  # ASE would read or allocate without end
    for number, columns, problem in (
        ("99999999999999999999", "3", "holds no complete frame"),
        ("1", "99999999999999999999", "more than 10000 columns"),
    ):
        endless.write_text(f"{number}\nProperties=species:S:1:pos:R:{columns}\nAr 0 0 0\n")
        with pytest.raises(QuorumError, match=problem):
            read_frames(endless)
    with pytest.raises(QuorumError, match="structure 0 has no 'free'"):
        take_results(read_frames(data), data, "free")
    text = data.read_text().replace("energy=-11.0", "energy=nan")
    data.write_text(text)
    with pytest.raises(QuorumError, match="energy of structure 1 is nan"):
        take_results(read_frames(data), data)


@pytest.mark.parametrize("given", ["total", "per atom"])
def test_energies_that_do_not_grow_with_the_structure(given):
    """Energies per atom are detected from the sizes of the structures alone."""
    rng, frames = np.random.default_rng(0), []
    for k in range(20):
        atoms = bulk("Nb", "bcc", 3.3, cubic=True) * (1, 1, 1 + k % 4)
        atoms.symbols = rng.choice(["Nb", "W"], len(atoms))
        energy = -10.0 * atoms.symbols.count("Nb") - 12.5 * atoms.symbols.count("W") + rng.normal()
        energy /= len(atoms) if given == "per atom" else 1
        atoms.calc = SinglePointCalculator(atoms, energy=energy)
        frames.append(atoms)
    if given == "total":
        check_label_units(frames, "data")
    else:
        with pytest.raises(QuorumError, match="do not grow .*energy_unit=eV/atom"):
            check_label_units(frames, "data")


@pytest.mark.parametrize("other", ["prefactor_energy", "energy_preferred", "tddft_energy"])
def test_ref_within_a_word_names_no_reference(other):
    atoms = bulk("Nb", "bcc", 3.3)
    atoms.info |= {other: 1.0, "energy": -170.5}
    assert take_results([atoms], "a") == ("energy",)
    assert atoms.get_potential_energy() == -170.5


@pytest.mark.parametrize("other", ["refit_energy", "dftb_energy"])
def test_a_word_that_begins_like_a_reference_is_not_guessed(other):
    atoms = bulk("Nb", "bcc", 3.3)
    atoms.info |= {other: 1.0, "energy": -170.5}
    with pytest.raises(QuorumError, match="give energy_key"):
        take_results([atoms], "a")


@pytest.mark.parametrize(
    ("weights", "left"),
    [
        ({"config_stress_weight": 0.0}, {"energy", "forces"}),
        ({"config_virials_weight": 0}, {"energy", "forces"}),
        ({"config_stress_weight": 1, "config_virials_weight": 0}, {"energy", "forces", "stress"}),
        ({"config_forces_weight": 0.0, "config_weight": 3}, {"energy", "stress"}),
        ({"config_energy_weight": 0.0}, {"forces", "stress"}),
        ({"Weight": 0.0}, set()),
    ],
)
def test_labels_of_weight_zero_are_absent(weights, left):
    atoms = bulk("Nb", "bcc", 3.3)
    atoms.info |= {"REF_energy": 0.0, "REF_stress": np.zeros(6)} | weights
    atoms.arrays["REF_forces"] = np.zeros((1, 3))
    assert {*weights} <= {*take_results([atoms], "a", needs_energy=False)}
    assert {*atoms.calc.results} == left


def test_energies_of_weight_zero_judge_no_model(data):
    frames = read_frames(data)
    frames[1].info["config_energy_weight"] = 0.0
    with pytest.warns(QuorumWarning, match=r"weight 0 in 1 of 3 structures \(1\)"):
        take_results(frames, "a")
    assert [atoms.get_potential_energy() for atoms in frames] == [-10, -12]


@pytest.mark.parametrize(
    ("key", "value"),
    [
        ("config_weight", -1),
        ("config_forces_weight", "high"),
        ("stress_order", "xx,yy,zz"),
        ("length_unit", "inch"),
    ],
)
def test_statements_that_make_no_sense(data, key, value):
    frames = read_frames(data)
    frames[2].info[key] = value
    with pytest.raises(QuorumError, match=f"{key}: got {value}, expected"):
        take_results(frames, "a")


def test_far_displacements_at_a_small_strain_do_not_reverse_the_stress():
    """The work of the forces is then less exact than the work of the stress is large."""
    frames = []
    for seed, scale in enumerate([1.0, 1.012, 1.0, 1.012]):
        atoms = bulk("Cu", a=3.59 * scale, cubic=True) * 2
        atoms.rattle(0.02 + 0.14 * (seed % 2), seed=seed)
        atoms.calc = EMT()
        atoms.get_stress()
        frames.append(atoms)
    assert not any(work(*pair) for pair in pairwise(frames))
    strained = frames[0].copy()
    strained.set_cell(1.012 * strained.cell, scale_atoms=True)
    strained.calc = EMT()
    strained.get_stress()
    _, given_eV, implied_eV, *_ = work(frames[0], strained)
    assert given_eV == pytest.approx(implied_eV, rel=0.1)
