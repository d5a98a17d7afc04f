"""`surrogate = true` in `quorum remd`. tests/ensembles/test_surrogate.py has its exact averages."""

import json
import re
import subprocess
import time
from dataclasses import replace

import numpy as np
import pytest

from ensembles import plan, surrogate_runs, survey
from ensembles.surrogate_runs import NPT, SWAPS, VARIABLE
from quorum_md import cli
from quorum_md.base.reasons import Kind
from quorum_md.errors import QuorumError
from quorum_md.exchange.input import check_scripts, read_remd
from quorum_md.exchange.records import JournalHeader, state_run
from quorum_md.exchange.surrogate_limits import check_surrogate
from quorum_md.lammps import plugin
from quorum_md.learning.common.label_counts import count_labels
from quorum_md.runs.assembly import assemble
from quorum_md.runs.proposals import ACCEPTED
from remd_tools import CUNI, THERMOSTATS, box, command, environment, remd, rows, write_run

NVT = THERMOSTATS["nvt"] + "\n"
WITH_SURROGATE = {"potential": {"surrogate": True}}


@pytest.mark.parametrize(
    ("lines", "tables", "words"),
    [
        ("dump d all atom 10 ${replica}.dump\ndump_modify d append yes", {}, "rejected frames"),
        ("group moving dynamic all every 10", {}, "dynamic groups"),
        ("", {"output": {"columns": ["press", "f_move"]}}, "f_move counts steps or fixes"),
        ("fix s all spring/self ${replica}\nfix_modify s energy yes", {}, "differ in their pot"),
    ],
)
def test_scripts_that_a_surrogate_cannot_serve_are_refused(lines, tables, words, tmp_path):
    write_run(tmp_path, box(), CUNI + NVT + lines, **WITH_SURROGATE, **tables)
    with pytest.raises(QuorumError, match=words):
        check_surrogate(check_scripts(read_remd(str(tmp_path / "run.toml"))))


def test_a_fix_that_its_moves_do_not_replace_is_refused_before_any_label(tmp_path):
    wall = "fix pull all spring/self 0.5\nfix_modify pull energy yes"
    write_run(tmp_path, box(), CUNI + NVT + wall, **WITH_SURROGATE)
    assert "held atoms, but not fix pull" in remd(tmp_path, 1, code=2)
    assert not (tmp_path / "remd/surrogate").exists()


def test_only_a_surrogate_needs_neither_steps_nor_a_second_state(tmp_path):
    for tables in {"exchange": {"steps": 0}}, {"states": {"temperatures_K": [600]}}:
        write_run(tmp_path, box(), CUNI + NVT, **tables, **WITH_SURROGATE)
        assert read_remd(str(tmp_path / "run.toml")).settings.potential.surrogate
        write_run(tmp_path, box(), CUNI + NVT, **tables)
        with pytest.raises(QuorumError, match=r"steps: got 0|two or more states"):
            read_remd(str(tmp_path / "run.toml"))


def test_a_cheap_teacher_gets_many_labels_and_dft_a_dozen():
    assert [count_labels(call_s, 128) for call_s in (0.01, 2.0, 30.0, 600.0)] == [200, 200, 48, 12]
    assert count_labels(0.01, 1000) == 40


@pytest.mark.parametrize(
    ("acceptance", "n_stuck", "kinds"),
    [(0.6, 0, []), (0.15, 0, [Kind.POOR_SURROGATE]), (0.6, 300, [Kind.SHORT_RUN])],
)
def test_a_chain_that_sticks_is_doubted(acceptance, n_stuck, kinds):
    header = JournalHeader((500.0,), (None,), 0, (ACCEPTED,), 10, 1.0, 1, "neighbors", 1, "LAMMPS")
    rng = np.random.default_rng(1)
    is_accepted = rng.random(1000) < acceptance
    is_accepted[400 : 400 + n_stuck] = False
    journal = np.zeros(1000, header.dtype())
    journal["step"] = 10 * np.arange(1000)
    journal["columns"][:, 0, 0] = is_accepted.cumsum()
    journal["energy_eV"][:, 0] = rng.normal(size=1001)[is_accepted.cumsum()]
    journal["kinetic_K"] = 500
    run = assemble(replace(state_run("records.h5", header, journal, 0), n_atoms=100), 0)
    assert [doubt.kind for doubt in run.doubts] == kinds


def write_springs(folder):
    plugin.build()
    tables = {"states": {"pressure_GPa": 0.1}, "exchange": {"attempts": 60}}
    script = NPT.replace("AXES", "iso") + SWAPS
    return surrogate_runs.write_run(folder, script, output={"columns": ["press", "ke"]}, **tables)


def kill_at(folder, path, *arguments):
    """Run one rank, and kill it once a file exists."""
    words = command(1, *arguments)[3:]
    with subprocess.Popen(words, cwd=folder, env=environment()) as process:
        while not (folder / "remd" / path).exists():
            assert process.poll() is None
            time.sleep(0.02)
        process.kill()


@pytest.mark.slow
def test_a_killed_run_resumes_to_the_same_rows_on_other_ranks(tmp_path, capsys):
    whole, killed = (write_springs(tmp_path / name) for name in ("whole", "killed"))
    plan.run_program(["quorum", "remd", "run.toml"], whole)
    kill_at(killed, "surrogate/round-01/model.pt")
    assert "the surrogate is learning" in remd(killed, 1, "--status")
    assert "continue it with --resume" in remd(killed, 1, code=2)
    kill_at(killed, "checkpoints/000020", "--resume")
    remd(killed, 2, "--resume")
    found = rows(whole)
    assert len(found) == 60
    for name in found.dtype.names:
        np.testing.assert_array_equal(rows(killed)[name], found[name])
    plans = [json.loads((x / "remd/surrogate/plan.json").read_text()) for x in (whole, killed)]
    assert plans[0] == plans[1]

    # a column belongs to the frame and the state of its row, also after a rejection
    kinetic_eV = found["kinetic_K"] * 8.617333e-5 * 21 / 2
    np.testing.assert_allclose(found["columns"][..., 1], kinetic_eV, rtol=1e-4)
    assert cli.main(["remd", str(whole / "run.toml"), "--status"]) == 0
    assert re.search(r"accepted \d+( to \d+)? % of the surrogate's", capsys.readouterr().out)
    words = ["remd/records.h5", "--observable", "spectrum:volume"]
    assert "follows atoms in time" in survey.ask(plan.Question(words, []), whole)["refusal"]


@pytest.mark.slow
def test_a_potential_that_no_fit_can_follow_is_refused_before_the_run(tmp_path, monkeypatch):
    plugin.build()
    surrogate_runs.write_run(tmp_path, NVT)
    monkeypatch.setenv(VARIABLE, "rough")
    done = subprocess.run(command(1), cwd=tmp_path, capture_output=True, text=True)
    assert done.returncode == 2
    assert re.search(r"errs by [4-9]\.\d kT for 8 atoms; run this potential without", done.stderr)
    assert not (tmp_path / "remd/journal.bin").exists()
