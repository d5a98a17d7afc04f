"""The inputs for elastic constants and for a melt, followed to their numbers."""

import json
import shlex
from pathlib import Path

import numpy as np
import pytest

import quorum_md
from lammps_tools import run_lammps
from quorum_md.cli import main

ELASTIC = (Path(__file__).parents[2] / "inputs" / "lammps" / "in.elastic").read_text()


def log_of(text, folder, **variables):
    folder.mkdir(exist_ok=True)
    words = [word for name, x in variables.items() for word in ("-var", name, str(x))]
    run_lammps("log log.lammps\n" + text, folder, 1, *words, timeout_s=900)
    return folder / "log.lammps"


def test_the_elastic_input_has_box_and_stress(tmp_path):
    result = quorum_md.average(log_of(ELASTIC, tmp_path, steps=400), "elastic_constants:cubic")
    assert result.members.shape == (32, 3) and result.verdict != "ok"
    assert not any("pxx" in note for note in result.notes)


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["elastic", "melt"])
def test_the_next_commands_give_numbers(kind, tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    assert main(["new", kind]) == 0
    commands = [
        line.split(None, 2)[2]
        for line in capsys.readouterr().out.splitlines()
        if line.startswith("Then:")
    ]
    log_of(Path(f"in.{kind}").read_text(), tmp_path, steps=6000)
    means = {}
    for command in commands:
        assert main([*shlex.split(command), "--json", "out.json"]) == 0
        means |= {
            x["name"]: x["mean"] for x in json.loads(Path("out.json").read_text())["observables"]
        }
    if kind == "elastic":
        np.testing.assert_allclose(means["elastic_constants:cubic"], [327, 163, 68], rtol=0.1)
    else:  # a liquid metal
        assert 0.4 < means["diffusion"] < 1.5 and 7 < means["density"] < 9.5
        assert 2 < max(means["rdf"]) < 3.5


@pytest.mark.slow
def test_fluctuations_against_strained_runs_and_runs_of_members(tmp_path):
    script = ELASTIC.replace("nbmotaw3", "nbmotaw2")  # whose heads are its members, and can be run
    run = quorum_md.load_runs(log_of(script, tmp_path, steps=80000))
    constants = quorum_md.average(run, "elastic_constants:cubic")
    scores = {}

    def compare(name, first, second):
        scores[name] = (first.mean - second.mean) / np.hypot(
            first.sampling_error, second.sampling_error
        )

    # derivatives of the volume
    def volume(name, **state):
        return quorum_md.average(log_of(script, tmp_path / name, steps=8000, **state), "vol")

    low, high = volume("low", pressure=-10000), volume("high", pressure=10000)
    compare("bulk", quorum_md.average(run, "bulk_modulus"), 2 / (low / high).apply(np.log))
    cold, hot = volume("cold", temperature=500), volume("hot", temperature=700)
    compare(
        "expansion", quorum_md.average(run, "thermal_expansion"), (hot / cold).apply(np.log) / 200
    )

    # stresses of boxes with a strain of ±1 % along x and in yz
    edge_A = quorum_md.average(run, "vol").mean ** (1 / 3)
    stresses = []
    for strain in (-0.01, 0.01):
        box = f"x final 0 {edge_A * (1 + strain)} y final 0 {edge_A} z final 0 {edge_A}"
        fixed = (
            f"change_box all {box} yz final {edge_A * strain} remap units box\nfix move all nve\n#"
        )
        log = log_of(
            script.replace("fix             npt", fixed), tmp_path / f"{strain}", steps=8000
        )
        stresses.append([quorum_md.average(log, name) for name in ("pxx", "pyy", "pyz")])
    for name, less, more in zip(("C11", "C12", "C44"), *stresses, strict=True):
        compare(name, constants.part(name), (less - more) / 0.02 / 1e4)

    # a soft and a stiff member, each in a run of its own
    for k in (24, 16):
        model = tmp_path / f"member-{k}.pt"
        assert main(["import", "nbmotaw2", "--member", str(k), "-o", str(model)]) == 0
        text = script.replace("quorum nbmotaw2", f"quorum {model}").replace(" c_members[*]", "")
        text = text.replace("compute         members", "#")
        own = quorum_md.average(
            log_of(text, tmp_path / f"{k}", steps=15000), "elastic_constants:cubic"
        )
        error = np.hypot(own.sampling_error, constants.members_statistical_error[k])
        scores[f"member {k}"] = (constants.members[k] - own.mean) / error
        # the comparison tells a member from the mean
        assert np.abs((own.mean - constants.mean) / error).max() > 3.5
    z = np.hstack([*scores.values()])
    assert np.abs(z).max() < 3.5 and np.sqrt(np.mean(z**2)) < 1.8, scores
