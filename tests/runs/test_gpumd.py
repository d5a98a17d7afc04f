"""Files that GPUMD's `dump_observer observe` writes, of harmonic potentials."""

import json

import numpy as np
import pytest

from quorum_md.cli import main
from quorum_md.errors import QuorumError
from quorum_md.runs.read import Request, read_runs
from quorum_md.units import thermal_energy_eV

KELVIN, DEGREES, N_ROWS = 300.0, 60, 20_000
STIFFNESS = np.array([1.0, 1.05, 1.1])  # stiffness of each potential; the first drives


@pytest.fixture
def folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    rng = np.random.default_rng(3)
    drive = 0.5 * thermal_energy_eV(KELVIN) * rng.chisquare(DEGREES, N_ROWS)
    side = 10 + 0.01 * rng.normal(size=N_ROWS)
    for k, scale in enumerate(STIFFNESS):
        rows = np.zeros((N_ROWS, 18 if k else 12))
        rows[:, 0], rows[:, 1], rows[:, 2] = KELVIN, 1.0, scale * drive - 50.0
        rows[:, [9, 13, 17] if k else [9, 10, 11]] = side[:, None]
        np.savetxt(f"observer{k}.out", rows, "%20.10e", delimiter="")
    return tmp_path


def test_averages_of_every_potential(folder):
    """⟨V_i⟩ = f/2 kT for all, whichever drove."""
    words = ["reweight", "observer1.out", "--temperature", "300", "--json", "result.json"]
    assert main([*words, "--discard", "0"]) == 0
    row = json.loads((folder / "result.json").read_text())["observables"][0]
    exact = 0.5 * DEGREES * thermal_energy_eV(KELVIN) - 50.0
    z = (np.array(row["members"]) - exact) / row["sampling_error"]
    assert np.abs(z).max() < 3.5 and row["sampling_error"] < 0.002


def test_files_are_one_run(folder):
    run = read_runs(Request(("observer0.out",), temperature_K=KELVIN, discard=0, every=50))[0]
    assert (
        run.energies_eV.shape == (N_ROWS, 3)
        and run.reference[0] == run.energies_eV[0, 0]
        and run.stride == 50
    )
    assert run.table.column("volume").values.mean() == pytest.approx(1000, rel=1e-3)
    lines = (folder / "observer1.out").read_text().splitlines(keepends=True)
    (folder / "observer1.out").write_text("".join(lines[:-5]))
    with pytest.raises(QuorumError, match="one run"):
        read_runs(Request(("observer0.out",), temperature_K=KELVIN))[0]
    (folder / "observer1.out").unlink()
    with pytest.raises(QuorumError, match="observer1.out"):
        read_runs(Request(("observer0.out",), temperature_K=KELVIN))[0]


def test_deviations_are_no_energies(tmp_path):
    """DeePMD's model_devi.out: the sentence says what to write instead."""
    (tmp_path / "model_devi.out").write_text("#  step  max_devi_v  min_devi_v\n 0 0.1 0.1\n")
    with pytest.raises(QuorumError, match="compute pair"):
        read_runs(Request((tmp_path / "model_devi.out",), temperature_K=KELVIN))[0]
