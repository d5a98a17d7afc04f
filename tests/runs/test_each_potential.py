"""Averages of several potentials: by reweighting, or by their own runs where that fails."""

import json
from pathlib import Path

import numpy as np
import pytest

import lammps_like as like
from quorum_md.analysis.sections import potential_sources
from quorum_md.cli import main
from quorum_md.runs.lammps import load_runs

KT = 8.617333262145179e-05 * 300
STEPS = range(0, 20000, 10)
MINIMA = {"near.eam": 0.3, "far.eam": 12.0}  # the minimum of drives.eam is at 0
SCRIPT = """\
units metal
read_data copper.data
  4 atoms
pair_style hybrid/scaled 1 eam/alloy 0 eam/alloy 0 eam
pair_coeff * * eam/alloy 1 ${P}/drives.eam Cu
pair_coeff * * eam/alloy 1 /path/drives.eam Cu
pair_coeff * * eam/alloy 2 near.eam Cu
pair_coeff 1 1 eam far.eam
compute e1 all pair eam/alloy 1
compute e2 all pair eam/alloy 2
compute e3 all pair eam
"""


def table(minimum, *, members=True):
    """An oscillator V = kT (x − minimum)²/2, whose volume is 800 + x."""
    x = np.random.default_rng(0).normal(minimum, 1, STEPS[-1] + 1)
    energy = {name: KT / 2 * (x - at) ** 2 - 10 for name, at in {"": 0.0, **MINIMA}.items()}
    columns = {"Temp": np.full(len(x), 300.0), "PotEng": KT / 2 * (x - minimum) ** 2 - 10}
    columns |= {"Volume": 800 + x, "Press": 100 * x}
    if members:
        columns |= {f"c_e{k + 1}": one for k, one in enumerate(energy.values())}
    return f"run {STEPS[-1]}\n" + like.one(None, STEPS, table=columns, vector="c_e")


@pytest.fixture
def logs(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    like.write(tmp_path, table(0.0), script=SCRIPT, name="log.drives")
    alone = (
        "units metal\nread_data copper.data\n  4 atoms\npair_style eam\npair_coeff 1 1 far.eam\n"
    )
    like.write(tmp_path, table(12.0, members=False), script=alone, name="log.far")
    return "log.drives", "log.far"


def averages(capsys, *words):
    """Text of `quorum reweight --each potential`, and its numbers by potential."""
    words = [*words, "--each", "potential", "--observable", "vol", "--observable", "press"]
    assert main(["reweight", *words, "--json", "out.json"]) == 0
    found = json.loads(Path("out.json").read_text())["potentials"]
    return capsys.readouterr().out, {x["inputs"]["potential"]: x["observables"] for x in found}


def test_potentials_have_their_names_and_averages(logs, capsys):
    text, found = averages(capsys, logs[0])
    assert list(found) == ["drives.eam", "near.eam", "far.eam"]
    for name, minimum in (("drives.eam", 0.0), ("near.eam", 0.3)):
        volume = found[name][0]
        assert volume["verdict"] == "ok"
        assert volume["mean"] == pytest.approx(800 + minimum, abs=4 * volume["sampling_error"])
    assert found["far.eam"][0]["verdict"] == "invalid" and "run it by itself" in text
    assert "calibrate" not in text
    # a pressure is that of the potential whose forces moved the atoms
    assert [one[1]["verdict"] for one in found.values()] == ["ok", "invalid", "invalid"]


def test_a_function_of_an_average_has_its_own_name(logs, capsys, tmp_path):
    (tmp_path / "f.py").write_text("def twice(x):\n    return 2 * x\n")
    words = ["--each", "potential", "--observable", "vol", "--function", "f.py:twice"]
    assert main(["reweight", logs[0], *words]) == 0
    assert "twice(Volume)" in capsys.readouterr().out


def test_a_run_of_its_own_is_taken(logs, capsys):
    text, found = averages(capsys, *logs)
    far = found["far.eam"]
    assert [one["verdict"] for one in far] == ["ok", "ok"] and len(found) == 3
    assert far[0]["mean"] == pytest.approx(812, abs=4 * far[0]["sampling_error"])
    runs = load_runs(logs, "potential")
    assert [run.potentials[-1] for run in runs] == ["far.eam", "far.eam"]
    assert [one.run is runs[1] for one in potential_sources(runs)] == [False, False, True]


def test_members_of_a_python_file_have_names(tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    calculators = "{'weak': LennardJones(epsilon=0.01), 'strong': LennardJones(epsilon=0.011)}"
    Path("members.py").write_text(
        f"from ase.calculators.lj import LennardJones\nmembers = {calculators}\n"
    )
    frames = (
        f"2\nstep={k} pbc=F\nAr 0 0 0\nAr 0 0 {1.1 + 0.1 * np.sin(k):.4f}\n" for k in range(60)
    )
    Path("run.xyz").write_text("".join(frames))
    score = ["score", "run.xyz", "--models", "members.py", "--driven-by", "0", "-o", "s.extxyz"]
    assert main(score) == 0
    command = ["reweight", "s.extxyz", "--temperature", "300", "--each", "potential"]
    assert main([*command, "--record", "s.h5"]) == 0
    assert main(["reweight", "s.h5", "--each", "potential"]) == 0
    text = capsys.readouterr().out
    assert text.count("energy/eV    weak") == 2 and text.count("strong") == 2


def test_each_is_given_once(capsys):
    with pytest.raises(SystemExit) as ended:
        main(["reweight", "log.lammps", "--each", "potential", "--each", "temperature"])
    assert ended.value.code == 2 and "--each: got it twice" in capsys.readouterr().err
