"""A melting point as the aim of the loop."""

import json
from dataclasses import asdict
from pathlib import Path
from types import SimpleNamespace

import numpy as np
import pytest
from ase.build import bulk
from ase.calculators.singlepoint import SinglePointCalculator
from ase.io import write

from quorum_md.base.files import write_json
from quorum_md.cli import main
from quorum_md.errors import QuorumError
from quorum_md.learning.averages.input import Average, Dynamics
from quorum_md.learning.averages.runs.melting import MeltingRun, early_melting_point, shift_by_dft
from quorum_md.learning.averages.state.rounds import Value
from quorum_md.learning.common.committee import Conditions
from quorum_md.pinning.input import read_pin
from quorum_md.pinning.prepare import prepare_input
from quorum_md.units import thermal_energy_eV


def test_a_melting_point_has_one_guess():
    with pytest.raises(QuorumError, match="temperatures_K: .* expected one for a melting point"):
        Average("melting_point", (1000.0, 1200.0), 20.0)


def test_heats_of_fusion_tell_the_first_model_error():
    """Three members with 0.4, 0.5 and 0.6 eV per atom: 20 % off, and so the melting point."""
    heats_eV = np.array([0.4, 0.5, 0.6])

    def evaluate(frames, forces):
        parts = [heats_eV * (x.info.get("config_type") == "melt") - 5.0 for x in frames]
        return [
            SimpleNamespace(member_energies_eV=len(x) * part)
            for x, part in zip(frames, parts, strict=True)
        ]

    frames = []
    for phase in ("crystal", "melt", "melt", "strained_melt", None):
        frames.append(bulk("Si", cubic=True) * (1, 1, len(frames) + 1))
        frames[-1].info["config_type"] = phase
    value = early_melting_point(frames, SimpleNamespace(evaluate=evaluate), 1500.0)
    assert value.model_error == pytest.approx(300.0) and np.isnan(value.mean)
    assert "the model error would be 300 K" in value.reasons[0]


@pytest.mark.slow
def test_held_out_errors_give_the_shift_of_the_free_energy():
    """A Gaussian error of mean m and width s changes a free energy by m − s²/2kT, exactly."""
    kT_eV, rng, cell = thermal_energy_eV(1500.0), np.random.default_rng(0), bulk("Si") * 2
    errors_eV = {"crystal": (0.05, 0.03), "melt": (-0.04, 0.15)}  # of a cell: mean and width
    true_eV = {kind: (m - s**2 / 2 / kT_eV) / len(cell) for kind, (m, s) in errors_eV.items()}
    zero = SimpleNamespace(evaluate=lambda x, forces: [SimpleNamespace(energy_eV=0.0)] * len(x))

    def labelled(kind, held_out):
        atoms = cell.copy()
        atoms.info = {"config_type": kind, "held_out": held_out}
        energy_eV = rng.normal(*errors_eV[kind]) + 100 * (not held_out)
        atoms.calc = SinglePointCalculator(atoms, energy=energy_eV)
        return atoms

    z = []
    for _ in range(100):
        frames = [labelled(kind, k > 0) for kind in errors_eV for k in range(41)]
        shift_eV, error_eV = shift_by_dft(frames, zero, 1500.0)
        z.append((shift_eV - true_eV["melt"] + true_eV["crystal"]) / error_eV)
    assert abs(np.mean(z)) < 0.4 and 0.8 < np.std(z) < 1.3
    assert np.isnan(shift_by_dft(frames[:43], zero, 1500.0)).all()


def melting_run(folder, guess_K, engine="lammps"):
    state, model = Conditions(guess_K, 0.0, 1.0, 16), folder / "model.pt"
    settings = state, Dynamics(engine), 500, "100", np.inf, (0.0, 0.0)
    return MeltingRun(folder / "melting", model, bulk("Cu", cubic=True), *settings)


@pytest.mark.parametrize("engine", ["lammps", "i-pi"])
def test_runs_are_added_where_a_member_melts(tmp_path, engine):
    """A melting point beyond 5 % of all runs would be doubtful, however long these are."""
    melting, folder = melting_run(tmp_path, 1000.0, engine), tmp_path / "melting" / "1000K"
    melting.model.touch()

    def temperatures_K():
        melting.prepare(folder, 1000, 10_000)
        return prepare_input(read_pin(str(folder / "pin.toml"))).file.settings.state.temperatures_K

    assert temperatures_K() == (975.0, 1025.0)
    value = Value(1000, 1000.0, 5.0, 30.0, members=[873.0, 1000.0, 1070.0])
    write_json(melting.folder / "part-01.json", asdict(value))
    assert temperatures_K() == temperatures_K() == (900.0, 975.0, 1025.0)


@pytest.mark.parametrize(("guess_K", "runs_K"), [(1010, [1010]), (700, [700, 805, 926, 1000])])
def test_runs_move_to_a_melting_point_that_is_far(tmp_path, monkeypatch, guess_K, runs_K):
    """They move by 15 % at most, and the next part doubles their length where they ended."""
    calls = []

    def run(self, kelvin, steps):
        calls.append((kelvin, steps))
        return Value(kelvin, 1000.0, 5.0, 5.0), 1000.0

    monkeypatch.setattr(MeltingRun, "_run", run)
    melting = melting_run(tmp_path, guess_K)
    melting.folder.mkdir()
    melting.go_on(1000)
    melting.go_on(1000)
    assert calls == [*((kelvin, 1000) for kelvin in runs_K), (runs_K[-1], 2000)]
    assert melting.n_parts == 2 and not melting.has_left
    assert json.loads((melting.folder / "part-02.json").read_text())["version"] == 3


DFT = """from ase.calculators.eam import EAM


def calculator(atoms):
    return EAM(potential="{potential}")
"""
INPUT = """[structure]
file = "cell.xyz"
[dft]
calculator = "dft.py:calculator"
atoms = 32
at_once = 2
calculations = 300
[average]
observable = "melting_point"
temperatures_K = [1150]
error = 20
[run]
timestep_fs = 4
ranks = 2
"""


@pytest.mark.slow
@pytest.mark.parametrize("method", ["auto", "pinning"])
def test_the_melting_point_of_copper_from_nothing(tmp_path, method):
    """Mishin's potential plays DFT, and the guess is 13 % too low."""
    import lammps

    potential = Path(lammps.__file__).parent / "share/lammps/potentials/Cu_mishin1.eam.alloy"
    write(tmp_path / "cell.xyz", bulk("Cu", cubic=True), format="extxyz")
    (tmp_path / "dft.py").write_text(DFT.format(potential=potential))
    (tmp_path / "learn.toml").write_text(f'{INPUT}[transition]\nmethod = "{method}"\n')
    assert main(["learn", str(tmp_path / "learn.toml")]) == 0
    entry = json.loads((tmp_path / "learn" / "rounds.json").read_text())["rounds"][-1]
    (value,), (own,) = entry["values"], entry["verification"]["corrections"]
    # by `quorum pin` with the potential itself, in a box of the same size
    truth_K, error_K = 1337.8, 7.5
    assert any(tmp_path.glob("learn/round-*/melting")) == (method == "pinning")
    if method == "auto":  # free energies are those of the infinite phases
        truth_K, error_K = 1320.5, 3.0  # between the two sources on the page of validation
    miss_K, error_K = value["mean"] - truth_K, np.hypot(error_K, value["sampling_error"])
    assert abs(miss_K) < 3 * np.hypot(error_K, value["model_error"])
    error_K = np.linalg.norm([error_K, own["single_point_error"], own["run_error"]])
    assert abs(miss_K + own["shift"]) < 3 * error_K
