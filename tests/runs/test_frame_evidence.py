"""The evidence in frames of extended XYZ reaches their verdict, also through `score`."""

from pathlib import Path

import ase.io
import numpy as np
import pytest
from ase import Atoms, units
from ase.build import bulk
from ase.md.verlet import VelocityVerlet

import quorum_md
from quorum_md.errors import QuorumError, QuorumWarning
from quorum_md.runs.extxyz import load_run

SPRINGS = """
from ase.calculators.calculator import Calculator

class Springs(Calculator):
    implemented_properties = ["energy"]

    def __init__(self, stiffness):
        super().__init__()
        self.stiffness = stiffness

    def calculate(self, atoms, *args):
        self.results = dict(energy=self.stiffness * ((atoms.positions % 3 - 1.5) ** 2).sum() / 2)

members = [Springs(3.9), Springs(4.1)]
"""
SITES_A = 3.0 * np.indices((2, 2, 2)).reshape(3, -1).T + 1.5


@pytest.fixture(autouse=True)
def folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("members.py").write_text(SPRINGS)


def sample_springs(kelvin, n_frames=200, seed=1):
    """Return exact samples with momenta. All runs begin with the same frame."""
    rng = np.random.default_rng(seed)
    frames = []
    for k in range(n_frames):
        positions_A = rng.normal(SITES_A, np.sqrt(units.kB * kelvin / 4) if k else 0)
        atoms = Atoms("Cu8", positions_A, cell=[6] * 3, pbc=True)
        atoms.set_momenta(rng.normal(0, np.sqrt(63.546 * units.kB * kelvin), (8, 3)))
        frames.append(atoms)
    return frames


def score(models="members.py", **options):
    return quorum_md.score("run.xyz", models, "scored.xyz", **({"driven_by": "mean"} | options))


def find_kinds(path, kelvin):
    return load_run(path, temperature_K=kelvin, discard=0).reweight("energy").reason_kinds


@pytest.mark.parametrize("program", ["ASE", "GPUMD"])
def test_scored_frames_show_their_temperature(program):
    frames = sample_springs(600)
    for k, atoms in enumerate(frames if program == "GPUMD" else ()):
        atoms.arrays["vel"] = atoms.get_velocities() * units.fs
        atoms.info["Time"] = 10.0 * k
        del atoms.arrays["momenta"]
    ase.io.write("run.xyz", frames)
    score()
    kelvins = load_run("scored.xyz", temperature_K=600).table.column("temperature").values
    assert kelvins.mean() == pytest.approx(600, abs=3 * 600 / np.sqrt(12 * len(kelvins)))
    assert "wrong_ensemble" not in find_kinds("scored.xyz", 600)
    with pytest.warns(QuorumWarning, match="but 300 K is used"):
        assert "wrong_ensemble" in find_kinds("scored.xyz", 300)


@pytest.mark.parametrize(
    ("key", "values", "is_one_state"),
    [
        ("target_temperature", [600], True),
        ("target_temperature", [600, 610], False),
        ("target_temperature", [610], False),
        ("target_pressure", [1.0], True),
        ("target_pressure", [1.0, 2.0], False),
    ],
)
def test_frames_of_another_state_are_invalid(key, values, is_one_state):
    frames = sample_springs(600)
    for k, atoms in enumerate(frames):
        atoms.info[key] = values[k % len(values)]
    ase.io.write("run.xyz", frames)
    score()
    assert ("wrong_ensemble" not in find_kinds("scored.xyz", 600)) == is_one_state


def test_score_resumes_only_the_same_frames_and_results():
    frames = sample_springs(300, 10)
    Path("my.py").write_text("def height(atoms): return atoms.positions[0, 2]")
    ase.io.write("run.xyz", frames[:6])
    assert score(properties=["my.py:height"]).n_frames == 6
    ase.io.write("run.xyz", frames)
    assert score(properties=["my.py:height"]).n_frames == 10
    stored = Path("scored.xyz").read_bytes()

    for others, step in ((sample_springs(900, 10), 1), (frames[:4], 4)):
        ase.io.write("run.xyz", others)
        with pytest.raises(QuorumError, match=f"other frames than run.xyz, from step {step} on"):
            score(properties=["my.py:height"])
    ase.io.write("run.xyz", frames)
    Path("my.py").write_text("def height(atoms): return -atoms.positions[0, 2]")
    with pytest.raises(QuorumError, match="holds another height"):
        score(properties=["my.py:height"])
    assert Path("scored.xyz").read_bytes() == stored


def test_score_notices_another_driving_model_under_the_same_name():
    ase.io.write("run.xyz", sample_springs(300, 3))
    Path("driver.py").write_text(SPRINGS)
    score(driven_by="driver.py")
    Path("driver.py").write_text(SPRINGS.replace("4.1", "5.1"))
    with pytest.raises(QuorumError, match="holds another driving_energy"):
        score(driven_by="driver.py")


@pytest.mark.filterwarnings("ignore:.*extrapolated beyond")
@pytest.mark.parametrize(("constant_A", "is_outside"), [(3.17, False), (2.7, True)])
def test_extrapolation_in_ase_reaches_the_verdict(constant_A, is_outside):
    atoms = bulk("W", "bcc", constant_A, cubic=True).repeat(2)
    atoms.set_momenta(np.random.default_rng(1).normal(0, 1.8, (16, 3)))
    atoms.calc = quorum_md.load_potential("nbmotaw3").calculator()
    dynamics = VelocityVerlet(atoms, 2 * units.fs)
    dynamics.attach(lambda: ase.io.write("run.xyz", atoms, append=True), interval=10)
    dynamics.run(1100)
    kelvins = [frame.get_temperature() for frame in ase.io.iread("run.xyz")]
    options = {"temperature_K": np.mean(kelvins), "discard": 0}

    def list_departures(path):
        return load_run(path, **options).departures

    assert bool(list_departures("run.xyz")) == is_outside

    # frames of another program have no mark, so `score` must look at them
    frames = ase.io.read("run.xyz", ":")
    for frame in frames:
        frame.info.clear()
    ase.io.write("run.xyz", frames)
    score("nbmotaw3")
    assert bool(list_departures("scored.xyz")) == is_outside
    if is_outside:
        result = load_run("scored.xyz", **options).reweight("energy")
        assert result.verdict == "invalid" and "outside_data" in result.reason_kinds
        assert list_departures("scored.xyz")[0].numbers()["element"] == "W"
