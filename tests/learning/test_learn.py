"""The whole loop, with a pair potential as DFT, whose averages LAMMPS computes by itself."""

import json
import os
import re
import shutil
import signal
import subprocess
import sys
from pathlib import Path

import numpy as np
import pytest
from ase.build import bulk
from ase.io import write

from quorum_md.cli import main

DFT = Path(__file__).with_name("pair_dft.py")
# lattice parameters/Å at 300 K and 600 K, by 600 ps of 108 atoms with the potential itself
TRUTH_A = {300: 3.64471, 600: 3.66482}
INPUT = """[structure]
file = "cell.xyz"
atoms = 108
[dft]
command = "{python} pair_dft.py {{input}} {{output}}"
at_once = 2
calculations = 250
[average]
observable = "lattice_parameter:fcc"
temperatures_K = {kelvins}
error = {error}
[committee]
members = 16
cutoff_A = 4.6
epochs = {epochs}
[run]
steps = 4000
seed = {seed}
"""


def start(folder, kelvins=(300,), error=0.02, epochs=20, seed=1):
    folder.mkdir(exist_ok=True)
    write(folder / "cell.xyz", bulk("Cu", a=3.5), format="extxyz")  # 4 % too short
    shutil.copy(DFT, folder)
    settings = {"kelvins": [*kelvins], "error": error, "epochs": epochs, "seed": seed}
    text = INPUT.format(python=sys.executable, **settings)
    (folder / "learn.toml").write_text(text)
    return str(folder / "learn.toml")


def rounds_of(folder):
    return json.loads((folder / "learn" / "rounds.json").read_text())["rounds"]


def z_scores(folder):
    """Value less truth over the claimed errors, for the committee and for DFT."""
    entry, z = rounds_of(folder)[-1], []
    corrections = entry["verification"]["corrections"]
    if entry["verification"]["uncovered"]:  # the loop says that it has not verified them
        corrections = [dict.fromkeys(("shift", "single_point_error", "run_error"), np.nan)] * 2
    for value, own in zip(entry["values"], corrections, strict=True):
        miss_A, sampling_A = (
            value["mean"] - TRUTH_A[value["temperature_K"]],
            value["sampling_error"],
        )
        error_A = np.linalg.norm([sampling_A, own["single_point_error"], own["run_error"]])
        z.append(
            [miss_A / np.hypot(sampling_A, value["model_error"]), (miss_A + own["shift"]) / error_A]
        )
    return z


@pytest.mark.slow
def test_the_average_is_found_by_one_command(tmp_path, capsys):
    path = start(tmp_path)
    assert main(["learn", path]) == 0
    said = capsys.readouterr().out
    last = r"reached: lattice_parameter:fcc to ± 0.02: DFT 3.6\d+ ± .* Å at 300 K; the potential is"
    assert re.match(last, said.splitlines()[-1]) and "running Cu108 at 300 K: 4000 steps" in said
    assert np.abs(z_scores(tmp_path)).max() < 4
    assert re.findall(r"(?m)^round (\d)", said) == ["1", "2"]
    assert (tmp_path / "learn" / "errors.png").stat().st_size > 5000
    assert main(["learn", path, "--status"]) == 0
    assert capsys.readouterr().out.splitlines()[-1] in said


@pytest.mark.slow
def test_killed_at_any_moment_it_goes_on(tmp_path):
    """The end is that of a loop which nobody disturbed, and no result was computed twice."""
    start(quiet := tmp_path / "quiet")
    path = start(disturbed := tmp_path / "disturbed")
    assert main(["learn", str(quiet / "learn.toml")]) == 0
    rng, n_kills, code = np.random.default_rng(0), 0, None
    command = [sys.executable, "-m", "quorum_md.cli", "learn", path]
    while code is None:
        loop = subprocess.Popen(command, start_new_session=True)
        try:
            code = loop.wait(rng.uniform(2, 10 + 5 * n_kills))
        except subprocess.TimeoutExpired:
            os.killpg(loop.pid, signal.SIGKILL if n_kills % 2 else signal.SIGTERM)
            n_kills += 1
            if loop.wait() == 0:
                code = 0
    assert code == 0 and n_kills > 4
    calls = (disturbed / "calls.txt").read_text().splitlines()
    assert len(calls) - len({*calls}) <= 2 * n_kills  # those that a kill took from it
    results = [rounds_of(folder) for folder in (quiet, disturbed)]
    assert [r["n_calculations"] for r in results[0]] == [r["n_calculations"] for r in results[1]]
    for one, other in zip(*results, strict=True):
        for value, again in zip(one["values"], other["values"], strict=True):
            error = np.hypot(value["sampling_error"], value["model_error"])
            assert abs(value["mean"] - again["mean"]) < 3 * error


@pytest.mark.slow
def test_errors_are_true(tmp_path):
    """Over several seeds: value less truth over the claimed errors."""
    z = []
    for seed in range(6):
        path = start(folder := tmp_path / str(seed), (300, 600), 0.002, epochs=30, seed=seed)
        assert main(["learn", path]) == 0
        z += z_scores(folder)
    assert np.isnan(z).sum() <= 2  # a run of 8 atoms may leave the data of its committee
    assert np.nanmax(np.abs(z)) < 3.5 and np.sqrt(np.nanmean(np.square(z), axis=0)).max() < 1.6, z
