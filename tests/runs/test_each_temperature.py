"""One log with runs at several temperatures: an average at each, as a table and as a curve."""

import json
from pathlib import Path

import numpy as np
import pytest

import lammps_like as like
from ipi_like import harmonic_run
from quorum_md.cli import main
from quorum_md.errors import QuorumWarning
from quorum_md.runs.lammps import load_run, load_runs

N = 2000
KELVINS = (600, 300, 900)
# by temperature: 60 harmonic modes, hence ⟨V⟩ = 30 kT − 250 eV, and 30 k_B of heat capacity
TOYS = {kelvin: harmonic_run(N, temperature_K=float(kelvin)) for kelvin in KELVINS}


def part(kelvin, first, *, members=True, n=N, hot=0):
    """A run from a step on, and the commands before it; its first frames may be too hot."""
    toy = TOYS[kelvin]
    columns = like.columns(toy) | {"Volume": np.full(N, 800.0)}
    table = {name: np.concatenate([np.zeros(first), x[:n]]) for name, x in columns.items()}
    for name in table:
        if name[0] in "Pc":  # energies
            table[name][first : first + 10 * hot] += 5.0
    table = {name: x for name, x in table.items() if members or name[0] != "c"}
    command = f"fix nvt all nvt temp {kelvin} {kelvin} 0.1\nrun {n}\n"
    return command + like.one(toy, range(first, first + n, 10), table=table)


def write(folder, *parts):
    return str(like.write(folder, *parts, thermostat=""))


def test_each_temperature_has_its_average(tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    start = "minimize 0 1e-6 100 100\n" + like.one(TOYS[300], range(5)) + "Minimization stats:\n"
    log = write(tmp_path, start, *(part(kelvin, k * N) for k, kelvin in enumerate(KELVINS)))
    runs = load_runs([log])
    assert [run.temperature_K for run in runs] == [*KELVINS]
    for run in runs:
        alone = load_run(log, temperature_K=run.temperature_K)
        np.testing.assert_array_equal(run.energies_eV, alone.energies_eV)
        assert "left out: run 1 (5 rows), no molecular dynamics" in run.notes[0]
    what = ["--each", "temperature", "--observable", "heat_capacity", "--observable", "pe"]
    assert main(["reweight", log, *what, "--json", "all.json", "--record", "all.h5"]) == 0
    lines = capsys.readouterr().out.splitlines()
    assert lines[0].split()[:3] == ["observable", "T/K", "mean"]
    assert [line[17:24].strip() for line in lines[1:4]] == ["300", "600", "900"]
    per_atom = next(line for line in lines if "per atom" in line).split()
    assert float(per_atom[3]) == pytest.approx(30 / 216, abs=5 * float(per_atom[4]))
    found = json.loads(Path("all.json").read_text())["temperatures"]
    for one, kelvin in zip(found, (300, 600, 900), strict=True):
        heat, energy = one["observables"]
        assert one["inputs"]["temperature_K"] == kelvin
        assert heat["mean"] == pytest.approx(30, abs=5 * heat["sampling_error"])
        exact = 30 * TOYS[kelvin]["kT"] - 250
        assert energy["mean"] == pytest.approx(exact, abs=5 * energy["sampling_error"])
    assert main(["plot", log, "--observable", "heat_capacity", "-o", "c.png"]) == 0
    assert "left out: run 1 (5 rows)" in capsys.readouterr().err
    drawn = np.loadtxt("c.png.dat")
    np.testing.assert_allclose(drawn[:, 0], [300, 600, 900])
    np.testing.assert_allclose(drawn[:, 1], [one["observables"][0]["mean"] for one in found])


def test_a_run_that_returns_to_its_temperature(tmp_path):
    """The hot run may have melted the crystal, so the others are joined only if they are named.
    Frames after the return are of another temperature, as those at the start may be."""
    parts = part(300, 0, hot=5), part(900, N), part(300, 2 * N, hot=8)
    log = write(tmp_path, *parts)
    for run in (load_run(log), load_runs([log])[0]):
        assert run.steps[0] >= 2 * N and "run 1 (200 rows), before a change" in run.notes[-1]
    for run in (load_run(log, runs=[1, 3]), load_runs([log], runs=[1, 3])[0]):
        assert run.temperature_K == 300 and 13 <= run.n_discarded <= 16
        assert 50 <= run.steps[0] <= 70 and not np.isin(2 * N + np.arange(80), run.steps).any()
        energy = run.reweight("pe")
        exact = 30 * TOYS[300]["kT"] - 250
        assert energy.mean == pytest.approx(exact, abs=5 * energy.statistical_error)
    assert load_run(log, discard=3).n_discarded == 3


def test_runs_that_differ_in_more(tmp_path):
    """A last run may have just begun, and a run without members has only a sampling error."""
    cut = part(600, 2 * N, n=10).rpartition("Loop")[0]
    log = write(tmp_path, part(300, 0, members=False), part(900, N), cut)
    with pytest.warns(QuorumWarning, match="left out: run 3 .* has 1 row"):
        runs = load_runs([log])
    assert [run.energies_eV.shape[1] for run in runs] == [1, 6]
    other = "unfix nvt\nfix nvt all npt temp 300 300 0.1 iso 0 0 1\nrun 2000\n"
    log = write(tmp_path, part(600, 0), part(900, N), other + like.one(TOYS[300], range(0, N, 10)))
    (run,) = load_runs([log])
    assert run.pressure_bar == 0 and "left out: runs 1, 2 (400 rows), differ" in run.notes[0]
