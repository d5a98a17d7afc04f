"""Data for fits of properties: units, checks of files, and the forms of DeePMD-kit and NEP."""

from pathlib import Path

import ase.io
import numpy as np
import pytest
from ase import Atoms
from scipy.spatial.transform import Rotation

from quorum_md.base import electric
from quorum_md.cli import main
from quorum_md.errors import QuorumError, QuorumWarning
from quorum_md.models.density.properties import fit_property
from quorum_md.models.density.property_data import is_molecule, read_labelled
from quorum_md.models.density.tensors import fit_tensor
from quorum_md.models.metatomic import FileOutput
from quorum_md.structures.read import read_frames
from water_like import MOLECULE, bonds_of, water

CHARGES_E, DEBYE, BOHR = np.array([-0.66, 0.33, 0.33]), 0.2081943, 0.5291772
OPTIONS = {"cutoff_A": 1.4, "n_members": 4}


@pytest.fixture(autouse=True)
def here(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def molecules(name="mu", size=1.0, **info):
    """Molecules of water with dipoles of 1.87 debye, in a unit of this size."""
    rng, frames = np.random.default_rng(0), []
    for matrix in Rotation.random(16, random_state=rng).as_matrix():
        positions = MOLECULE @ matrix + rng.normal(0, 0.005, (3, 3))
        frames.append(Atoms("OH2", positions, info={name: CHARGES_E @ positions / size, **info}))
    return frames


def fit(words):
    return main(f"fit {words} --as dipole --members 4 --cutoff 1.4 -o mu.pt".split())


def assert_right_dipole():
    dipole = FileOutput("mu.pt")(Atoms("OH2", MOLECULE)).mean(axis=0)
    np.testing.assert_allclose(dipole, CHARGES_E @ MOLECULE, atol=1e-3)


def test_each_file_has_its_own_units_and_loses_its_bad_structures(capsys):
    first = molecules(size=DEBYE, mu_unit="Debye")
    first[0].info |= {"scf_converged": False, "mu": np.full(3, 50.0)}
    first[1].info |= {"config_mu_weight": 0.0, "mu": np.full(3, 50.0)}
    second = molecules(size=BOHR, dipole_units="a.u.", length_unit="bohr")
    for atoms in second:
        atoms.positions /= BOHR
    ase.io.write("first.extxyz", first)
    ase.io.write("second.extxyz", second)
    assert fit("first.extxyz second.extxyz --property mu") == 0
    printed = capsys.readouterr().out
    assert "in Debye (mu_unit) and a.u. (dipole_units)" in printed and "1.87 debye" in printed
    assert "fitted to 30 structures" in printed
    assert_right_dipole()
    assert fit("first.extxyz --property mu --property-unit atomic") == 2
    assert "Debye by mu_unit, atomic by --property-unit" in capsys.readouterr().err
    assert fit("first.extxyz --property mu --units atomic") == 2
    assert "--property-unit atomic" in capsys.readouterr().err


def test_lengths_in_another_unit_are_noticed():
    frames = molecules()
    ase.io.write("nm.extxyz", [Atoms("OH2", x.positions / 10, info=x.info) for x in frames])
    ase.io.write("bohr.extxyz", [Atoms("OH2", x.positions / BOHR, info=x.info) for x in frames])
    with pytest.raises(QuorumError, match="length_unit=nm"):
        read_labelled("nm.extxyz", "mu", "dipole")
    with pytest.warns(QuorumWarning, match="length_unit=bohr"):
        read_labelled("bohr.extxyz", "mu", None)


def test_a_file_without_weight_is_refused():
    ase.io.write("none.extxyz", molecules(config_weight=0))
    with pytest.raises(QuorumError, match="weight 0 in all"):
        read_labelled("none.extxyz", "mu", None)


def test_units_in_names_and_of_other_labels():
    named = fit_tensor(molecules("mu_debye", DEBYE), "mu_debye", "dipole", **OPTIONS)
    other = fit_tensor(molecules(dipole=1.0, dipole_unit="debye"), "mu", "dipole", **OPTIONS)
    assert "1.87 debye" in named.labels and "1.87 debye" in other.labels


def test_labels_that_are_not_converted_have_one_unit():
    frames = molecules(mu_unit="meV")
    fitted = fit_tensor(frames, "mu", "vector", **OPTIONS)
    assert fitted.model.capabilities().outputs["mtt::mu"].unit == "meV"
    with pytest.warns(QuorumWarning, match="stays in ppm"):
        fit_tensor(molecules(), "mu", "vector", unit="ppm", **OPTIONS)
    frames[3].info["mu_unit"] = "eV"
    with pytest.raises(QuorumError, match="eV by mu_unit of structure 3"):
        fit_property("water", frames, "mu", n_members=4)


def test_sizes_of_units():
    assert electric.unit_size("polarisability", "e Å²/V", "") == pytest.approx(14.39965)
    for unit, size in (("C/m²", 0.06241509), ("µC/cm^2", 6.241509e-4), ("e/bohr^2", 3.571065)):
        assert electric.unit_size("dipole", unit, "", 100.0) == pytest.approx(100 * size)
    with pytest.raises(QuorumError, match="only for labels of whole periodic cells"):
        fit_tensor(molecules(), "mu", "dipole", unit="C/m^2", **OPTIONS)


def test_a_polarisation_in_cells_of_several_volumes():
    rng = np.random.default_rng(0)
    frames = [water(rng, spacing_A) for spacing_A in np.linspace(3.2, 4.0, 30)]
    dipoles = np.array([0.33 * bonds_of(atoms).sum(axis=(0, 1)) for atoms in frames])
    for atoms, dipole in zip(frames, dipoles, strict=True):
        atoms.info["P"] = 16.021766 * dipole / atoms.cell.volume
    charges = {"O": 0, "H": 0}
    fitted = fit_tensor(frames, "P", "dipole", unit="C/m^2", formal_charges=charges, **OPTIONS)
    assert fitted.errors.std() < 0.005 * fitted.size.mean()
    each_D = np.sqrt((dipoles**2).sum(axis=1).mean() / 8) / DEBYE
    size = np.sqrt(np.mean([atoms.info["P"] @ atoms.info["P"] for atoms in frames]))
    assert f"{each_D:.3g} debye for each H2O" in fitted.labels
    assert f"{size:.3g} C/m²" in fitted.labels


@pytest.mark.slow
def test_molecules_in_boxes_need_no_formal_charges():
    frames = molecules()
    for atoms in frames:
        atoms.cell, atoms.pbc = [100, 100, 100], True
        atoms.wrap()  # the molecule is at a corner
    ase.io.write("nep.xyz", frames)
    assert fit("nep.xyz --property mu") == 0
    assert_right_dipole()
    assert not is_molecule(Atoms("OH2", MOLECULE, cell=[100, 100, 3], pbc=True))


def test_an_element_of_one_structure_is_named():
    frames = [*molecules(), Atoms("SH2", MOLECULE)]
    for k, atoms in enumerate(frames):
        atoms.info["alpha"] = (1 + 0.01 * k) * np.eye(3)
    with pytest.raises(QuorumError, match="share of S;"):
        fit_tensor(frames, "alpha", "polarisability", **OPTIONS)


def test_a_shipped_dipole_is_no_potential(capsys):
    assert main(["check", "water-dipole"]) == 2
    assert "infrared:water-dipole" in capsys.readouterr().err


def deepmd(folder, frames, is_raw=False, **labels):
    """Write a system of molecules without energies, in two sets unless it is raw."""
    pytest.importorskip("dpdata")
    Path(folder).mkdir(parents=True)
    for name, text in {"type.raw": "0\n1\n1\n", "type_map.raw": "O\nH\n", "nopbc": ""}.items():
        Path(folder, name).write_text(text)
    for name, values in (labels | {"coord": [x.positions for x in frames]}).items():
        rows = np.reshape(values, (len(frames), -1))
        if is_raw:
            np.savetxt(f"{folder}/{name}.raw", rows)
            continue
        for k, part in enumerate(np.split(rows, [5])):
            Path(folder, f"set.00{k}").mkdir(exist_ok=True)
            np.save(f"{folder}/set.00{k}/{name}.npy", part)


@pytest.mark.parametrize("is_raw", [False, True])
@pytest.mark.parametrize("name, width", [("dipole", 3), ("polarizability", 9)])
def test_tensors_of_deepmd(name, width, is_raw):
    frames, values = molecules(), np.random.default_rng(0).normal(size=(16, 3, width))
    deepmd("whole", frames, is_raw, **{name: values[:, 0]})
    np.testing.assert_allclose([x.info[name] for x in read_frames("whole")], values[:, 0])
    for folder, rows in (("all", [0, 1, 2]), ("oxygen", [0]), ("hydrogen", [1, 2])):
        deepmd(folder, frames, is_raw, **{f"atomic_{name}": values[:, rows]})
        exact, found = values * np.isin(range(3), rows)[:, None], read_frames(folder)
        np.testing.assert_allclose([x.arrays[f"atomic_{name}"] for x in found], exact)
        np.testing.assert_allclose([x.info[name] for x in found], exact.sum(axis=1))
    deepmd("short", frames, is_raw, **{name: values[:, 0, :2]})
    with pytest.warns(QuorumWarning, match="is left out: has 32 numbers"):
        assert name not in read_frames("short")[0].info


def test_a_fit_to_systems_of_deepmd(capsys):
    frames = molecules()
    dipoles = [atoms.info["mu"] for atoms in frames]
    deepmd("data/whole", frames, dipole=dipoles)
    deepmd("data/atoms", frames, atomic_dipole=dipoles)
    assert fit("data --property dipole") == 0
    assert_right_dipole()
    assert fit("data/atoms --property atomic_dipole") == 0
    assert "at an atom of O is 1.87 debye" in capsys.readouterr().out
