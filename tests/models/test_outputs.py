"""Outputs of models besides energies, with a committee or without."""

import json
from unittest.mock import patch

import ase.io
import numpy as np
import pytest
import torch
from ase import Atoms
from metatomic.torch import AtomisticModel, ModelCapabilities, ModelMetadata, ModelOutput

from quorum_md.cli import main
from quorum_md.errors import QuorumError
from quorum_md.models.metatomic import FileOutput
from quorum_md.runs.extxyz import load_run
from quorum_md.units import thermal_energy_eV
from toy_models import Dipole

SCALES = [0.8, 1.0, 1.3]


@pytest.fixture(scope="module")
def file(tmp_path_factory):
    """A metatomic file with dipoles and charges, and no energy."""
    outputs = {
        "mtt::dipole": ModelOutput(unit="", sample_kind="system"),
        "mtt::aux::dipole_ensemble": ModelOutput(unit="", sample_kind="system"),
        "mtt::charge": ModelOutput(unit="", sample_kind="atom"),
    }
    capabilities = ModelCapabilities(
        outputs=outputs,
        atomic_types=[1, 8],
        interaction_range=0.0,
        length_unit="angstrom",
        supported_devices=["cpu"],
        dtype="float64",
    )
    path = tmp_path_factory.mktemp("dipole") / "dipole.pt"
    # native code that other tests have loaded is none of its own
    with patch.object(torch.ops, "loaded_libraries", set()):
        AtomisticModel(Dipole(SCALES).eval(), ModelMetadata(), capabilities).save(str(path))
    return path


def test_of_a_structure_of_its_atoms_and_of_an_ensemble(file):
    atoms = Atoms("OHH", [[0.1, 0, 0], [1, 0.5, 0], [0, 0, 2]])
    dipole = atoms.numbers @ atoms.positions
    found = FileOutput(file, "dipole")
    assert found.committee == "independent"
    np.testing.assert_allclose(found(atoms), np.outer(SCALES, dipole))
    one = FileOutput(file, "mtt::dipole")
    assert one.committee is None
    np.testing.assert_allclose(one(atoms), dipole)
    np.testing.assert_allclose(FileOutput(file, "charge", per_atom=True)(atoms), [64, 1, 1])
    with pytest.raises(QuorumError, match=r"no output charges, but charge, dipole"):
        FileOutput(file, "charges")


@pytest.mark.slow
def test_both_errors_of_a_property(file, tmp_path, monkeypatch, capsys):
    """An atom on a spring, whose dipole has several scales: exact averages.

    The dipole is taken along the trajectory, or written by `quorum score` and read again.
    """
    monkeypatch.chdir(tmp_path)
    kT, x0 = thermal_energy_eV(300), 2.0
    # members pull to other places: ⟨x⟩ of a member is x0 + pull
    (tmp_path / "springs.py").write_text(
        "import numpy as np\n"
        "from ase.calculators.calculator import Calculator\n"
        "class Spring(Calculator):\n"
        "    implemented_properties = ['energy', 'stretch']\n"
        "    def __init__(self, pull): super().__init__(); self.pull = pull\n"
        "    def calculate(self, atoms=None, properties=(), changes=()):\n"
        "        super().calculate(atoms, properties, changes)\n"
        "        x = self.atoms.positions[0, 0] - 2.0\n"
        "        self.results = {'energy': 0.5 * x**2 - self.pull * x, 'stretch': x - self.pull}\n"
        "members = [Spring(pull) for pull in (-0.02, 0.0, 0.02)]\n"
    )
    rng = np.random.default_rng(5)
    frames = []
    for step, x in enumerate(x0 + np.sqrt(kT) * rng.standard_normal(700)):
        frames.append(Atoms("H", [[x, 0, 0]], info={"step": step}))
    ase.io.write("run.extxyz", frames)
    words = ["--models", "springs.py", "--driven-by", "mean", "-o", "scored.extxyz"]
    words += ["--property", f"{file}:dipole", "--property", "stretch"]
    assert main(["score", "run.extxyz", *words]) == 0

    run = load_run("scored.extxyz", temperature_K=300)
    along = run.average(run.observable("dipole"))
    # ⟨x⟩ under the members: x0 + (−0.02, 0, 0.02); scales 0.8, 1, 1.3
    scale = np.mean(SCALES)
    assert abs(along.mean[0] - scale * x0) < 4 * along.statistical_error[0]
    of_scales, of_places = np.std(SCALES, ddof=1) * x0, 0.02 * scale
    expected = np.hypot(of_scales, of_places)  # independent of each other
    assert along.model_error[0] == pytest.approx(expected, rel=0.01)
    # paired: every member measures from its own place, and all agree
    stretch = run.average(run.observable("stretch"))
    assert stretch.model_error < 0.002 < 0.015 < np.std([-0.02, 0, 0.02], ddof=1)
    assert abs(stretch.mean) < 4 * stretch.statistical_error

    capsys.readouterr()
    words = ["--temperature", "300", "--trajectory", "run.extxyz", "--json", "found.json"]
    assert main(["reweight", "scored.extxyz", *words, "--observable", f"{file}:dipole"]) == 0
    (one,) = json.loads((tmp_path / "found.json").read_text())["observables"]
    np.testing.assert_allclose(one["mean"], along.mean)
    np.testing.assert_allclose(one["model_error"][0], along.model_error[0])
    assert main(["reweight", "scored.extxyz", "--temperature", "300", "--plot", "a.png"]) == 0
    assert "dipole_ensemble" in capsys.readouterr().out
