"""Ranks on too few cores, copies of a process, and a signal while a run starts."""

import os
import shutil
import sys
from pathlib import Path

import pytest

import hangs
from quorum_md.base.mpi import warn_of_shared_cores
from quorum_md.errors import QuorumError, QuorumWarning
from quorum_md.ipi.run import run_ipi
from remd_tools import CUNI, THERMOSTATS, box, command, environment, rows, write_run

# `quorum`, which gets SIGUSR1 when it imports numpy
SIGNALLED = """
import signal, sys
from quorum_md.cli import main

assert "numpy" not in sys.modules
sys.addaudithook(
    lambda event, x: event == "import" and x[0] == "numpy" and signal.raise_signal(signal.SIGUSR1)
)
sys.exit(main())
"""


def run(words, folder):
    options = {"capture_output": True, "text": True, "timeout": 120}
    return hangs.run(words, cwd=folder, env=environment(), **options)


@pytest.fixture
def folder(tmp_path):
    script = CUNI + THERMOSTATS["langevin"]
    tables = {"states": {"temperatures_K": [600, 610]}, "exchange": {"attempts": 2}}
    return write_run(tmp_path, box("2 2 2"), script, **tables)


@pytest.mark.skipif(not shutil.which("taskset"), reason="no taskset")
def test_two_ranks_on_one_core(folder):
    done = run(["taskset", "-c", str(min(os.sched_getaffinity(0))), *command(2)], folder)
    assert done.returncode == 0 and done.stderr.count("warning: 2 ranks share 1 core,") == 1


@pytest.mark.parametrize(
    ("cores", "n_threads", "words"),
    [
        ([{0}, {1}], 1, None),
        ([{0, 1}, {0, 1}], 1, None),
        ([{0, 1}, {2, 3}], 2, None),
        ([{0, 1}] * 3, 1, "3 ranks share 2 cores"),
        ([{0}, {0}, {1, 2, 3}], 1, "2 ranks share 1 core"),
        ([{0, 1, 2, 3}] * 2, 4, "2 ranks of 4 threads share 4 cores"),
    ],
)
def test_shared_cores(monkeypatch, cores, n_threads, words):
    monkeypatch.setenv("OMP_NUM_THREADS", str(n_threads))
    monkeypatch.setenv("SLURM_JOB_ID", "1")
    monkeypatch.setattr(os, "cpu_count", lambda: 64)
    cores = [frozenset(own) for own in cores]
    if words is None:
        warn_of_shared_cores(cores)  # a warning would be an error
    else:
        with pytest.warns(QuorumWarning, match=f"{words}.*srun --mpi=pmi2"):
            warn_of_shared_cores(cores)


@pytest.mark.parametrize("name", ["SLURM_STEP_NUM_TASKS", "PMI_SIZE", "OMPI_COMM_WORLD_SIZE"])
def test_copies_of_i_pi(tmp_path, monkeypatch, name):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("SLURM_NTASKS", "6")  # a batch script, which runs its commands once
    with pytest.raises(QuorumError, match="no such"):
        run_ipi("input.xml")
    monkeypatch.setenv(name, "6")
    with pytest.warns(QuorumWarning, match="6 copies"), pytest.raises(QuorumError, match="no such"):
        run_ipi("input.xml")


def test_a_signal_during_the_start_leaves_a_checkpoint(folder):
    done = run([sys.executable, "-c", SIGNALLED, "remd", "run.toml"], folder)
    assert done.returncode == 3 and len(rows(folder)) == 1, done.stderr


def test_slow_tests_submit_every_job_script():
    names = "test_job_scripts.py", "test_phases_in_a_queue.py"
    text = "".join(Path(__file__).with_name(name).read_text() for name in names)
    scripts = Path(__file__).parents[2] / "inputs" / "slurm"
    assert [path.name for path in scripts.glob("*.sh") if f'"{path.name}"' not in text] == []
