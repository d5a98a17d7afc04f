"""Every kind of model gives the results of the CPU on a device that refuses what CUDA refuses.

test_pretend_device.py runs these tests in a process of their own.
"""

from pretend_device import DEVICE, NAME  # isort: skip

import warnings
from pathlib import Path

import numpy as np
import pytest
import torch
from ase.build import bulk, molecule

from quorum_md import cli
from quorum_md.ipi.model import IpiModel
from quorum_md.models import load_potential, metatomic, probe
from quorum_md.models.committee import save
from quorum_md.models.density.properties import fit_property
from quorum_md.models.electrons import with_hot_electrons
from quorum_md.models.metatomic import FileOutput, MetatomicPotential
from quorum_md.models.potential import find_model
from random_mace import write_mace

ROOT = Path(__file__).parents[2]
SHIPPED = "nbmotaw", "nbmotaw2", "nbmotaw3", "hea25", "hea25v2", "water"
STORED = (f"tests/stored/c219a29/models/{x}.pt" for x in ("calibrated", "joined", "safe"))
OTHERS = [ROOT / name for name in (*STORED, "examples/19-ferroelectric/batio3.pt")]


@pytest.fixture(autouse=True)
def _pretend(monkeypatch, tmp_path):
    monkeypatch.setattr(metatomic, "_device", lambda name, *_: torch.device(name))
    monkeypatch.setattr(probe, "locate_facts", lambda digest: tmp_path / digest)  # probe it there
    monkeypatch.chdir(tmp_path)


def make_crystal(species, seed=0):
    atoms = bulk("W", a=3.2, cubic=True) * 2
    atoms.symbols = np.resize(species[:4], len(atoms))
    if "Ba" in species:
        atoms = bulk("BaTi", "cesiumchloride", a=4.0)
        atoms.extend(bulk("O", "fcc", a=4.0, cubic=True)[1:])
    atoms.rattle(0.05, seed=seed)
    return atoms


def assert_same_results(on_device, on_cpu):
    atoms = make_crystal(on_cpu.species or ("Cu", "Au"))  # a calculator names none
    own, exact = (x.evaluate([atoms, atoms], virial=True)[0] for x in (on_device, on_cpu))
    assert np.abs(exact.forces_eV_A).max() > 1e-3
    for key in ("member_energies_eV", "forces_eV_A", "virial_eV"):
        np.testing.assert_allclose(getattr(own, key), getattr(exact, key), rtol=1e-5, atol=1e-4)


def compare_file(path):
    potentials = [MetatomicPotential(find_model(path), device) for device in (NAME, "cpu")]
    tensors = *potentials[0].model.parameters(), *potentials[0].model.buffers()
    assert {tensor.device for tensor in tensors} == {DEVICE}
    assert_same_results(*potentials)
    return potentials


def test_the_device_refuses_mistakes():
    own = torch.ones(3, device=NAME)
    for mistake in (own.numpy, lambda: own + torch.ones(3), lambda: torch.ones(3)[own.long()]):
        with pytest.raises(RuntimeError):
            mistake()


@pytest.mark.parametrize("name", [*SHIPPED, *OTHERS], ids=lambda name: Path(name).stem)
def test_potentials(name):
    potentials = compare_file(name)
    atoms = make_crystal(potentials[0].species)
    totals_eV = (potential.frozen(atoms).totals(atoms.numbers) for potential in potentials)
    np.testing.assert_allclose(*totals_eV, rtol=1e-5)


@pytest.mark.parametrize("name", ["water-dipole", "water-polarisability"])
def test_properties(name):
    atoms = molecule("H2O", vacuum=5.0)
    values = (FileOutput(name, device=device)(atoms) for device in (NAME, "cpu"))
    np.testing.assert_allclose(*values, atol=1e-8)


def test_hot_electrons():
    species = "Nb", "Mo", "Ta", "W"
    grid_eV = np.linspace(-6, 10, 81)
    frames = [make_crystal(species, seed) for seed in range(130)]
    for atoms in frames:
        centre_eV = atoms.get_all_distances(mic=True)[0, 1:].min() - 2
        dos = len(atoms) * np.exp(-((grid_eV - centre_eV) ** 2) / 8)
        atoms.info |= {"dos": dos, "grid": grid_eV}
    save(fit_property("nbmotaw", frames, "dos", axis="grid").model, Path("dos.pt"))
    save(with_hot_electrons("nbmotaw", "dos.pt", 8000, dict.fromkeys(species, 2)), Path("hot.pt"))
    hot, _ = compare_file("hot.pt")
    hot_eV, cold_eV = (x.evaluate(frames[0])[0].energy_eV for x in (hot, load_potential("nbmotaw")))
    assert hot_eV < cold_eV - 1


@pytest.fixture
def mace_file():
    pytest.importorskip("mace", reason="needs the extra [train]")
    dtype = torch.get_default_dtype()
    with warnings.catch_warnings(action="ignore"):
        yield write_mace("mace.model")
    torch.set_default_dtype(dtype)


def test_an_imported_mace(mace_file):
    assert cli.main(["import", mace_file, "-o", "mace.pt"]) == 0
    compare_file("mace.pt")


def test_the_calculator_of_mace(mace_file, monkeypatch):
    """MACE and torch.load know only real devices."""
    load = torch.load
    monkeypatch.setattr("mace.tools.torch_tools.init_device", torch.device)
    monkeypatch.setattr(
        torch, "load", lambda *x, **keys: load(*x, **keys | {"map_location": "cpu"})
    )
    on_device, on_cpu = (load_potential(mace_file, device) for device in (NAME, "cpu"))
    calculator = on_device.calculator_
    assert next(calculator.models[0].parameters()).device == DEVICE
    assert_same_results(on_device, on_cpu)


def test_i_pi_ase_and_commands():
    atoms = make_crystal(("Nb", "Mo", "Ta", "W"))
    atoms.write("start.xyz")
    model = IpiModel("nbmotaw", Path("start.xyz"), NAME, "float64", member_forces=True)
    assert len(model.evaluate([atoms] * 3)) == 3
    on_device = ["--device", NAME, "--debug"]
    words = ["start.xyz", "--models", "nbmotaw", "--driven-by", "mean", "-o", "scored.extxyz"]
    assert cli.main(["score", *words, *on_device]) == 0
    assert cli.main(["check", "nbmotaw", "start.xyz", "--seconds", "0.2", *on_device]) == 0
    stresses = (load_potential("nbmotaw", x).calculator().get_stress(atoms) for x in (NAME, "cpu"))
    np.testing.assert_allclose(*stresses, atol=1e-5)
