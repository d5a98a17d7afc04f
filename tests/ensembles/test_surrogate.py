"""A surrogate that has learned another potential still gives the exact averages."""

import shutil
from dataclasses import replace

import numpy as np
import pytest

import remd_tools
from quorum_md.exchange.surrogate_plan import load_plan
from quorum_md.lammps import plugin

from . import plan, springs, surrogate_runs, survey
from .exact import State
from .surrogate_runs import NPT, OTHER, SWAPS, VARIABLE

pytestmark = pytest.mark.slow
HELD = "group held id 1\nfix hold held setforce 0 0 0\n"
CASES = {
    "ladder": ([400, 520], NPT.replace("AXES", "iso") + SWAPS, "iso", 1600, 1.0),
    "one state": ([450], HELD + NPT.replace("AXES", "z") + SWAPS, "z", 2500, 0.6),
}
NAMES = {"potential": "energy", "volume": "volume", "spread": "spread", "unlike": "unlike"}


@pytest.mark.parametrize("case", CASES)
def test_a_wrong_surrogate_gives_the_exact_averages(case, tmp_path, monkeypatch):
    kelvins, script, edges, n_attempts, share = CASES[case]
    plugin.build()
    states = {"temperatures_K": kelvins, "pressure_GPa": 0.1}
    tables = {"exchange": {"attempts": 1, "steps": 30}, "checkpoint": {"every": 1000}}
    surrogate_runs.write_run(tmp_path, script, states=states, **tables)
    command = ["quorum", "remd", "run.toml"]
    monkeypatch.setenv(VARIABLE, "other")
    plan.run_program(command, tmp_path)
    monkeypatch.delenv(VARIABLE)
    path = tmp_path / "remd"
    replace(load_plan(path), share=share).write(path)
    shutil.rmtree(tmp_path / "remd/checkpoints/000001")
    remd_tools.change(tmp_path, "attempts = 1\n", f"attempts = {n_attempts}\n")
    plan.run_program([*command, "--resume"], tmp_path)

    observables = ["potential", "volume", f"{plan.GEOMETRY}:spread", f"{plan.GEOMETRY}:unlike"]
    words = ["remd/records.h5", *(x for name in observables for x in ("--observable", name))]
    words += ["--at-temperature", *map(str, kelvins)]
    answer = survey.ask(plan.Question(words, []), tmp_path)
    misses, misses_of_surrogate = [], []
    for kelvin, row in zip(kelvins, answer["found"], strict=True):
        state = State(kelvin, 0.1, edges, "canonical")
        exact, wrong = (
            springs.compute_averages(x.mean(axis=0), state, n_fixed=int(HELD in script))
            for x in (springs.MEMBERS, OTHER)
        )
        for name, found in zip(NAMES.values(), row, strict=True):
            assert found["verdict"] == "ok", found
            misses.append((found["mean"] - exact[name]) / found["sampling_error"])
            if name != "energy":
                misses_of_surrogate.append((wrong[name] - exact[name]) / found["sampling_error"])
    assert np.abs(misses).max() < 3.5 and 0.3 < np.sqrt(np.mean(np.square(misses))) < 1.8
    assert np.abs(misses_of_surrogate).min() > 3.5  # its own averages would fail
