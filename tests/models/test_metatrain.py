"""Models trained by metatrain: PET and SOAP-BPNN with LLPR ensembles, the latter with extensions.

They are trained here for seconds: the files are real, their accuracy does not matter.
"""

import sys

import ase.io
import numpy as np
import pytest
from ase.build import bulk
from ase.calculators.emt import EMT
from ase.calculators.singlepoint import SinglePointCalculator

import forked
from ipi_tools import direct, read_members, read_properties, run_input, simulation, system
from lammps_tools import NKTV2P, read_dump, run_lammps, single_point, write_data
from quorum_md.cli import main
from quorum_md.models import load_potential
from quorum_md.models.checks.derivatives import finite_difference_forces, finite_difference_virial
from toy_models import of_centers

pytest.importorskip("metatrain", reason="needs the extra [train]")
pytestmark = [
    pytest.mark.slow,
    # metatrain's and metatensor's own, about which we can do nothing
    pytest.mark.filterwarnings("ignore:.*_mts_buffer_names"),
    pytest.mark.filterwarnings("ignore:.*declares an interaction range"),
]

PET = """
  name: pet
  model: {cutoff: 4.0, d_pet: 16, d_head: 16, d_node: 16, d_feedforward: 16, num_heads: 2,
          num_attention_layers: 1, num_gnn_layers: 2}
"""
SOAP = """
  name: soap_bpnn
  model: {soap: {cutoff: {radius: 4.0, width: 0.5}, max_angular: 3, max_radial: 3},
          bpnn: {num_neurons_per_layer: 8}}
"""
DATA = """
training_set:
  systems: {read_from: data.xyz, length_unit: angstrom}
  targets: {energy: {key: energy, unit: eV}}
validation_set: 0.2
test_set: 0.1
"""
LLPR = """
  name: llpr
  training: {model_checkpoint: base.ckpt, batch_size: 4}
  model: {num_ensemble_members: {energy: 8}}
"""


# `mtt train` in forks of one process: its start takes longer than these trainings
TRAIN = """
import os, sys
import metatrain.llpr, metatrain.pet, metatrain.soap_bpnn
from metatrain.__main__ import main

for folder in sys.argv[1:]:
    for name in ("base", "llpr"):
        if os.fork() == 0:
            os.chdir(folder)
            sys.argv = ["mtt", "train", f"{name}.yaml", "-o", f"{name}.pt"]
            sys.exit(main())
        assert os.wait()[1] == 0, (folder, name)
"""


def train(folders):
    """An architecture in each folder, then an LLPR ensemble on it."""
    short = "  training: {num_epochs: 10, batch_size: 8}\n"
    for folder, architecture in folders.items():
        for name, text in (("base", architecture + short), ("llpr", LLPR)):
            (folder / f"{name}.yaml").write_text("seed: 1\narchitecture:" + text + DATA)
    command = [sys.executable, "-c", TRAIN, *map(str, folders)]
    done = forked.run(command, capture_output=True, text=True)
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.fixture(scope="module")
def models(tmp_path_factory):
    rng = np.random.default_rng(0)
    frames = []
    for _ in range(20):
        atoms = bulk("Cu", "fcc", 3.7, cubic=True)
        atoms.symbols[rng.integers(0, 4, 2)] = "Ni"
        atoms.rattle(0.1, rng=rng)
        copy = atoms.copy()
        copy.calc = EMT()
        energy, forces = copy.get_potential_energy(), copy.get_forces()
        atoms.calc = SinglePointCalculator(atoms, energy=energy, forces=forces)
        frames.append(atoms)
    folders = {tmp_path_factory.mktemp(name): text for name, text in (("pet", PET), ("soap", SOAP))}
    for folder in folders:
        ase.io.write(folder / "data.xyz", frames)
    train(folders)
    return {name: folder / "llpr.pt" for name, folder in zip(("pet", "soap"), folders, strict=True)}


def native(path):
    """Folder of the extensions that were exported with a model, None if there are none."""
    folders = (path.parent / f"{path.stem}-extensions", path.parent / "extensions")
    return next((str(one) for one in folders if one.is_dir()), None)


@pytest.fixture
def alloy():
    atoms = bulk("Cu", "fcc", 3.6, cubic=True)
    atoms.symbols[0] = "Ni"
    atoms.rattle(0.1, seed=7)
    return atoms


@pytest.mark.parametrize("name, reach", [("pet", 12.0), ("soap", 4.0)])
def test_energies_forces_virial_members(models, alloy, name, reach):
    potential = load_potential(models[name], dtype="float64", extensions=native(models[name]))
    assert potential.n_members == 8 and potential.species == ("Ni", "Cu")
    assert potential.interaction_range_A == reach
    got = potential.evaluate([alloy, alloy[:3]], virial=True, member_forces=True)[0]
    assert got.energy_eV == pytest.approx(got.member_energies_eV.mean(), rel=1e-12)
    assert np.abs(got.forces_eV_A).max() > 1e-4
    numeric = finite_difference_forces(potential, alloy, np.arange(4), 1e-3)
    np.testing.assert_allclose(got.forces_eV_A, numeric, atol=1e-8)
    numeric = finite_difference_virial(potential, alloy, 1e-3)
    np.testing.assert_allclose(got.virial_eV, numeric, atol=1e-6)
    np.testing.assert_allclose(got.member_forces_eV_A.mean(axis=0), got.forces_eV_A, atol=1e-9)
    whole, halves = potential.evaluate([alloy])[0], ([0, 2], [1, 3])
    (some, forces), (rest, others) = (of_centers(potential, alloy, one) for one in halves)
    assert (some + rest).mean(axis=1).sum() == pytest.approx(whole.energy_eV, rel=1e-12)
    np.testing.assert_allclose(forces + others, whole.forces_eV_A, atol=1e-10)


def test_forces_agree_with_metatomics_own_calculator(models, alloy):
    from metatomic_ase import MetatomicCalculator

    got = load_potential(models["pet"], extensions=native(models["pet"])).evaluate([alloy])[0]
    alloy.calc = MetatomicCalculator(
        str(models["pet"]), uncertainty_threshold=None, extensions_directory=native(models["pet"])
    )
    np.testing.assert_allclose(alloy.get_forces(), got.forces_eV_A, atol=1e-6)


def test_calibrated_file_brings_its_extensions(models, alloy, tmp_path):
    """A file assembled from a model with extensions runs in a fresh process, forces included."""
    data = tmp_path / "held.extxyz"
    frames = ase.io.read(models["soap"].parent / "data.xyz", ":")
    ase.io.write(data, frames)
    out = tmp_path / "calibrated.pt"
    words = [str(models["soap"]), str(data), "--extensions", native(models["soap"])]
    assert main(["calibrate", *words, "-o", str(out)]) == 0
    assert (tmp_path / "calibrated-extensions").is_dir()
    ase.io.write(tmp_path / "a.extxyz", alloy)
    command = [sys.executable, "-m", "quorum_md.cli", "check", str(out), "a.extxyz", "--json"]
    command += ["--seconds", "0.1"]
    command += ["--extensions", native(out)]
    done = forked.run(command, cwd=tmp_path, capture_output=True, text=True)
    assert done.returncode == 0, done.stderr
    import json

    report = json.loads(done.stdout)
    assert report["n_members"] == 8 and report["max_force_error_eV_A"] < 1e-6


def test_wrong_forces_of_an_extension_without_gradients_are_refused(models):
    """In a process where the extension's Python module is not loaded, backward is silently wrong
    (torch only warns); such a model must not be used."""
    code = (
        "import sys, importlib, warnings; warnings.simplefilter('ignore')\n"
        "from quorum_md.models.metatomic import MetatomicPotential\n"
        "importlib.import_module = lambda name: None\n"
        f"MetatomicPotential({str(models['soap'])!r}, extensions={native(models['soap'])!r})"
    )
    done = forked.run([sys.executable, "-c", code], capture_output=True, text=True)
    assert done.returncode == 1
    assert "forces are not the gradient of its energy" in done.stderr


def test_committee_of_different_architectures(models, alloy, tmp_path):
    out = tmp_path / "both.pt"
    files = [str(models["pet"]), str(models["soap"]), "--extensions", native(models["soap"])]
    assert main(["import", *files, "-o", str(out)]) == 0
    parts = [
        load_potential(m, dtype="float64", extensions=native(m)).evaluate([alloy])[0]
        for m in (*models.values(), out)
    ]
    got = parts.pop()
    energies = np.concatenate([p.member_energies_eV for p in parts])
    np.testing.assert_allclose(got.member_energies_eV, energies, rtol=1e-10)
    mean = np.mean([p.forces_eV_A for p in parts], axis=0)
    np.testing.assert_allclose(got.forces_eV_A, mean, atol=1e-10)


def test_i_pi_runs_them(models, alloy, tmp_path):
    """Real i-PI on PET and on a model with an extensions folder: members average to U."""
    from ipi.utils.units import unit_to_user

    for name, model in models.items():
        folder = tmp_path / name
        folder.mkdir()
        ase.io.write(folder / "start.xyz", alloy)
        more = {"extensions": native(model)} if native(model) else {}
        text = simulation(
            force_field=direct(model=model, **more),
            systems=system(kelvin=300),
            steps=5,
            safe_stride=5,
        )
        run_input(folder, text)
        potential = read_properties(folder / "simulation.out")["potential"]
        members = read_members(folder / "simulation.committee_pot_0")[1]
        assert members.shape == (6, 8)
        mean = unit_to_user("energy", "electronvolt", members.mean(axis=1))
        np.testing.assert_allclose(mean, potential, rtol=1e-12)


@pytest.mark.parametrize("name", ["pet", "soap"])
def test_under_lammps(models, name, tmp_path):
    """PET passes messages beyond the range it declares and reads positions through cell shifts;
    the extension of SOAP-BPNN has gradients in Python only, and so from the plugin."""
    atoms = bulk("Cu", "fcc", 3.7, cubic=True) * 2
    atoms.symbols[::3] = "Ni"
    atoms.rattle(0.1, seed=3)
    write_data(tmp_path / "x.data", atoms, ["Cu", "Ni"])
    words = "dtype float64"
    if native(models[name]):
        words += f" extensions {native(models[name])}"
    script = single_point(str(models[name]), "Cu Ni", "x.data", "x", "metal", words)
    run = run_lammps(script, tmp_path, 2)
    want = load_potential(models[name], dtype="float64", extensions=native(models[name])).evaluate(
        [atoms], virial=True
    )[0]
    got = {column: values[0] for column, values in run.thermo().items()}
    assert got["PotEng"] == pytest.approx(want.energy_eV, rel=1e-10)
    members = [got[f"c_members[{k + 1}]"] for k in range(8)]
    np.testing.assert_allclose(members, want.member_energies_eV, rtol=1e-10)
    dump = read_dump(tmp_path / "x.dump", 5)
    scale = np.abs(want.forces_eV_A).max()
    np.testing.assert_allclose(dump[:, :3], want.forces_eV_A, atol=1e-10 * scale)
    virial = [got[c] * atoms.get_volume() / NKTV2P["metal"] for c in ("Pxx", "Pyy", "Pxy")]
    expected = want.virial_eV[[0, 1, 0], [0, 1, 1]]
    np.testing.assert_allclose(virial, expected, atol=1e-10 * np.abs(want.virial_eV).max())
