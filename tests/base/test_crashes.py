"""Crashes within LAMMPS: `phases` continues, and `pin` and `remd` name the job."""

import os
import signal
import subprocess
import sys
import time
from dataclasses import replace
from pathlib import Path

import pytest
from mpi4py import MPI

import hangs
import pin_tools
import remd_tools
from quorum_md.base import crashes
from quorum_md.base.reasons import Kind, kind_of
from quorum_md.phases import analyse, run
from quorum_md.phases.execution.crashes import CRASHED
from quorum_md.phases.execution.runner import LammpsRunner
from quorum_md.phases.execution.workflow import run_with

QUORUM = [sys.executable, "-m", "quorum_md.cli"]
MPIEXEC = [str(Path(sys.executable).with_name("mpiexec")), "-n", "2"]
PHASES = """
[potential]
script = "in.lj"
{potential}
[state]
temperatures_K = [30, 45]
[phases]
fcc = {{ structure = "fcc", formula = "Ar", atoms = 108{more} }}
[goal]
error_meV = 5
"""
# Python runs this at its start. It lets the dynamics of one job end the process by a signal.
SITECUSTOMIZE = """
import ctypes, os, sys
if "quorum_md.cli" in sys.orig_argv or "quorum_md.learning.surrogate.alone" in sys.orig_argv:
    from quorum_md.lammps.replica import Replica
    advance = Replica.advance
    def crash(self, steps):
        if {job!r} in self.label:
            getattr(ctypes.CDLL(None), "raise")({number})
        advance(self, steps)
    Replica.advance = crash
"""


def write_phases(folder, potential="", more=""):
    (folder / "in.lj").write_text(pin_tools.LJ)
    (folder / "phases.toml").write_text(PHASES.format(potential=potential, more=more))
    return str(folder / "phases.toml")


def run_crashing(folder, words, job, number=signal.SIGSEGV):
    """Run a command in which LAMMPS gets a signal in every job that has these words in its name."""
    (folder / "site").mkdir(exist_ok=True)
    (folder / "site/sitecustomize.py").write_text(SITECUSTOMIZE.format(job=job, number=int(number)))
    path = os.pathsep.join([str(folder / "site"), os.environ.get("PYTHONPATH", "")])
    variables = os.environ | {"OMP_NUM_THREADS": "1", "PYTHONPATH": path}
    return hangs.run(words, cwd=folder, env=variables, capture_output=True, text=True, timeout=240)


def assert_is_left_out(folder):
    events = (folder / "phases/events.log").read_text()
    assert "fcc is unstable at 46.9 K: its run fails (LAMMPS has crashed twice)" in events
    assert not [*folder.glob("phases/*/*/crash-*")]
    (runs,) = analyse(str(folder / "phases.toml")).fitted.all_runs
    assert runs.anchors and 46.9 not in [x.temperature_K for x in runs.states]


@pytest.mark.parametrize("name", ["SIGSEGV", "SIGABRT", "SIGBUS", "SIGFPE"])
def test_each_signal_of_a_crash_leaves_its_mark(tmp_path, name):
    program = (
        "import signal; from pathlib import Path\n"
        "from quorum_md.base.reasons import Problem\n"
        "from quorum_md.base.crashes import restart_after_crash as guard\n"
        f"with guard(Problem('crash', 'resume'), Path('mark')): signal.raise_signal(signal.{name})"
    )
    done = subprocess.run([sys.executable, "-c", program], cwd=tmp_path, capture_output=True)
    assert (done.returncode, done.stderr) == (2, b"error: crash; resume\n")
    assert (tmp_path / "mark").exists()


def test_a_new_start_counts_the_time_of_the_first(monkeypatch):
    monkeypatch.setenv(crashes.FIRST_START, repr(time.time() - 1e6))
    assert time.monotonic() - crashes.find_first_start() == pytest.approx(1e6, rel=0.01)


@pytest.mark.slow
@pytest.mark.parametrize(("ranks", "per_job"), [(1, 1), (2, 1), (2, 2)])
def test_phases_continues_without_a_state_that_has_crashed_twice(tmp_path, ranks, per_job):
    write_phases(tmp_path, f"ranks_per_job = {per_job}")
    done = run_crashing(
        tmp_path, [*QUORUM, "phases", "phases.toml", f"--ranks={ranks}"], "at 46.9 K"
    )
    assert done.returncode in (0, 1), done.stderr
    assert 2 <= done.stderr.count("warning: fcc at 46.9 K: LAMMPS has crashed") <= 2 * per_job
    assert_is_left_out(tmp_path)


@pytest.mark.slow
def test_phase_diagram_continues_too(tmp_path):
    write_phases(tmp_path)
    program = "import quorum_md; quorum_md.phase_diagram('phases.toml')"
    run_crashing(tmp_path, [sys.executable, "-c", program], "at 46.9 K")
    assert_is_left_out(tmp_path)


@pytest.mark.slow
def test_under_a_launcher_of_the_user_the_third_start_gets_beyond_it(tmp_path):
    write_phases(tmp_path)
    words = [*MPIEXEC, *QUORUM, "phases", "phases.toml"]
    for _ in range(2):
        done = run_crashing(tmp_path, words, "at 46.9 K", signal.SIGABRT)
        assert done.returncode == 2
        assert "error: fcc at 46.9 K: LAMMPS has crashed" in done.stderr and "resume" in done.stderr
    run_crashing(tmp_path, words, "at 46.9 K", signal.SIGABRT)
    assert_is_left_out(tmp_path)


@pytest.mark.slow
def test_a_kill_is_no_crash(tmp_path):
    path = write_phases(tmp_path)
    for number in (signal.SIGKILL, signal.SIGXCPU):
        done = run_crashing(tmp_path, [*QUORUM, "phases", "phases.toml"], "at 46.9 K", number)
        assert done.returncode == -number
    assert run(path, MPI.COMM_WORLD) == 0
    (runs,) = analyse(path).fitted.all_runs
    assert 46.9 in [x.temperature_K for x in runs.states]


class _Failing(LammpsRunner):
    """Treats the jobs of one kind as if they had crashed twice."""

    def __init__(self, kind):
        self.kind = kind
        self.blocks = []

    def run_job(self, context, job, facts):
        is_failing = job.kind.startswith(self.kind)
        context = replace(context, failure=CRASHED) if is_failing else context
        for block in super().run_job(context, job, facts):
            self.blocks += [block] if is_failing else []
            yield block


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["pairs", "anchor", "vacancy", "paths"])
def test_a_run_ends_and_is_analysed_if_any_other_job_has_crashed_twice(tmp_path, kind):
    path = write_phases(tmp_path, more=", vacancy = true" if kind == "vacancy" else "")
    text = Path(path).read_text().replace("[30, 45]", "[30]")
    if kind == "paths":
        text = text.replace("[phases]", 'nuclei = "path-integrals"\n[phases]')
    Path(path).write_text(text)
    runner = _Failing(kind)
    assert run_with(runner, path, MPI.COMM_WORLD) == 0
    assert runner.blocks
    assert all("rejection" in x or kind_of(x["change"]) == Kind.RUN_FAILS for x in runner.blocks)
    assert bool(analyse(path).shortfalls) == (kind != "pairs")


@pytest.mark.slow
def test_pin_names_the_job(tmp_path):
    pin_tools.write_run(tmp_path)
    done = run_crashing(tmp_path, [*QUORUM, "pin", "run", "run.toml"], "liquid", signal.SIGBUS)
    assert done.returncode == 2
    assert "error: liquid-0090.0K: LAMMPS has crashed" in done.stderr and "resume" in done.stderr


@pytest.mark.slow
def test_remd_names_the_state(tmp_path):
    script = remd_tools.CUNI + remd_tools.THERMOSTATS["langevin"]
    remd_tools.write_run(tmp_path, remd_tools.box(), script)
    done = run_crashing(tmp_path, remd_tools.command(2), "720 K", signal.SIGFPE)
    assert done.returncode == 2
    assert "error: state 2 (720 K): LAMMPS has crashed" in done.stderr
    remd_tools.remd(tmp_path, 1, "--resume")
