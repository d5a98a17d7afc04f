"""A failed correction at one state of a run casts doubt on its other states."""

import shutil
from dataclasses import replace

import pytest

from argon_tools import SCRIPT, argon
from lammps_tools import run_lammps
from quorum_md import load_runs, verify
from quorum_md.verification.other_states import Ladder, read_outcomes

COLDER = """fix move all nph iso 0 0 2.0 ptemp 40 pchain 1
fix bath all langevin 40 40 0.5 2 zero yes
run ${steps}
"""
NEAR = argon(1.002)
FAR = argon(energy=2.0)


@pytest.fixture(scope="module")
def runs(tmp_path_factory):
    folder = tmp_path_factory.mktemp("states")
    for name, script in ("both", SCRIPT + COLDER), ("one", SCRIPT):
        words = f"-var name {name} -var cells 2 -var seed 1 -var steps 10000"
        run_lammps(script, folder, 1, *words.split())
    return folder


@pytest.fixture(autouse=True)
def here(runs, tmp_path, monkeypatch):
    monkeypatch.chdir(shutil.copytree(runs, tmp_path / "runs"))


def read_states(name):
    return load_runs(f"log.{name}", each="state")


def correct(kelvin, dft, name="both", **options):
    options |= {"trajectories": f"{name}.dump", "model": argon(), "at_K": kelvin}
    return verify(read_states(name), "vol", dft, **options)


def test_the_doubt_lasts_as_long_as_the_failure():
    before = correct(50, NEAR).results["Volume"]
    assert before.verdict == "ok"
    assert any("at 50 K doubtful" in note for note in correct(40, FAR).notes)
    again = correct(50, NEAR, error=0.99 * before.sampling_error)
    result = again.results["Volume"]
    assert (result.verdict, [*result.reason_kinds]) == ("doubtful", ["far_from_dft"])
    assert result.mean == before.mean and again.n_single_points == 20 and not again.is_met
    assert correct(40, NEAR).results["Volume"].verdict == "ok"
    assert correct(50, NEAR).results["Volume"].verdict == "ok"


def test_a_correction_that_is_added_to_the_run_counts_too(tmp_path):
    correct(50, FAR, "one", add_to=read_states("both"))
    assert correct(40, NEAR).results["Volume"].verdict == "doubtful"
    assert not [*tmp_path.glob("runs/log.one.*")]
    cold, hot = sorted(read_states("both"), key=lambda x: x.temperature_K)
    refitted = replace(hot, table=replace(hot.table, models={"0123": "refitted.pt"}))
    assert [len([*read_outcomes([Ladder(cold, [x])])]) for x in (hot, refitted)] == [1, 0]
