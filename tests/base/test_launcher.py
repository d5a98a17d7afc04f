"""The ranks that a command starts by itself, with launchers that work and that fail."""

import os
import subprocess
import sys

import pytest

from quorum_md.base import cores, launch, programs
from quorum_md.base.mpi import limit_threads, run_on_all
from quorum_md.errors import LAUNCHED_FROM, QuorumError


@pytest.fixture(autouse=True)
def _four_cores(monkeypatch):
    monkeypatch.delenv("QUORUM_CORES")
    monkeypatch.setenv("OMP_NUM_THREADS", "1")
    monkeypatch.setattr(cores, "list_cores", lambda: range(4))
    monkeypatch.setattr(cores, "count_physical_cores", lambda _: 4)
    monkeypatch.setattr(cores, "list_quotas", lambda _: [])
    monkeypatch.setattr(cores, "_JOB_IDS", {})
    monkeypatch.setattr(launch, "try_ranks", launch.try_ranks.__wrapped__)


@pytest.fixture
def install(monkeypatch, tmp_path):
    """Put a shell script in the place of a program."""
    path = f"{tmp_path}{os.pathsep}{programs.search_path()}"
    monkeypatch.setattr(programs, "search_path", lambda: path)

    def write(name, text):
        (tmp_path / name).write_text(f"#!/bin/sh\n{text}\n")
        (tmp_path / name).chmod(0o755)

    return write


def test_ranks_in_a_step_of_slurm_do_not_call_srun(monkeypatch, install, tmp_path):
    install("srun", f"touch {tmp_path}/called; exit 1")
    job = {"JOBID": 7, "NODELIST": "localhost", "NNODES": 1, "TASKS_PER_NODE": 1, "CPUS_ON_NODE": 2}
    for name, value in job.items():
        monkeypatch.setenv(f"SLURM_{name}", str(value))
    assert launch.settle_ranks("auto") == 2
    assert not (tmp_path / "called").exists()


@pytest.mark.parametrize(
    ("n_nodes", "n_ranks", "is_seen"), [(2, 2, False), (2, 4, True), (1, 4, False)]
)
def test_mpiexec_sees_the_job_only_if_it_needs_other_nodes(monkeypatch, n_nodes, n_ranks, is_seen):
    monkeypatch.setenv("SLURM_CPUS_ON_NODE", "2")
    monkeypatch.setenv("SLURM_JOB_NUM_NODES", str(n_nodes))
    assert ("SLURM_CPUS_ON_NODE" in launch.make_rank_environment(n_ranks)) == is_seen


@pytest.mark.parametrize(
    ("hosts", "n_cpus", "n_threads", "n_ranks"),
    [("aaa", 1, 1, 3), ("aabb", 1, 1, 2), ("aa", 2, 2, 2), ("a", 3, 1, 3), ("a", 3, 3, 1)],
)
def test_the_ranks_of_a_pbs_job(monkeypatch, tmp_path, hosts, n_cpus, n_threads, n_ranks):
    (tmp_path / "nodes").write_text("\n".join(hosts))
    monkeypatch.setenv("PBS_NODEFILE", str(tmp_path / "nodes"))
    monkeypatch.setenv("NCPUS", str(n_cpus))
    monkeypatch.setenv("OMP_NUM_THREADS", str(n_threads))
    assert cores.find_rank_limit().number == n_ranks


def test_the_threads_that_pbs_sets_are_those_of_all_ranks(monkeypatch, tmp_path):
    """`qsub -l select=1:ncpus=4:mpiprocs=4` sets both variables to 4."""
    (tmp_path / "nodes").write_text("a\n" * 4)
    monkeypatch.setenv("PBS_NODEFILE", str(tmp_path / "nodes"))
    monkeypatch.setenv("NCPUS", "4")
    monkeypatch.setenv("OMP_NUM_THREADS", "4")
    assert cores.find_rank_limit().number == 4
    threads = [launch.make_rank_environment(n)["OMP_NUM_THREADS"] for n in (1, 4)]
    assert threads == ["4", "1"]


@pytest.mark.parametrize(
    ("variables", "expected"),
    [
        ({}, None),
        ({"PMI_SIZE": "2"}, "1"),
        ({"PMI_SIZE": "2", "OMP_NUM_THREADS": "3"}, "3"),
        ({"PMI_SIZE": "2", "OMP_NUM_THREADS": "2,1"}, "2,1"),
        ({"SLURM_STEP_NUM_TASKS": "2", "SLURM_CPUS_PER_TASK": "2"}, "2"),
        ({"PMI_SIZE": "4", "SLURM_NTASKS": "4", "SLURM_CPUS_PER_TASK": "8"}, "8"),
        ({"PMI_SIZE": "4", "SLURM_NTASKS": "1", "SLURM_CPUS_PER_TASK": "8"}, "2"),
        ({"PMI_SIZE": "4", "SLURM_NTASKS": "1", "SLURM_CPUS_PER_TASK": "2"}, "1"),
    ],
)
def test_the_threads_of_ranks_that_the_user_starts(monkeypatch, variables, expected):
    monkeypatch.setattr(os, "environ", {**variables})
    limit_threads()
    assert os.environ.get("OMP_NUM_THREADS") == expected


def test_the_command_sets_its_threads_before_numpy_reads_them():
    code = "import sys, quorum_md.cli; sys.exit('numpy' in sys.modules)"
    subprocess.run([sys.executable, "-c", code], check=True)


@pytest.mark.parametrize(("name", "value"), [("OMP_NUM_THREADS", "4"), ("SLURM_CPUS_ON_NODE", "1")])
def test_auto_says_what_limits_it_to_one_rank(monkeypatch, said, name, value):
    monkeypatch.setenv(name, value)
    assert launch.settle_ranks(1) == launch.settle_ranks("auto") == 1
    (line,) = said
    assert f"{name} is {value}" in line


@pytest.mark.parametrize(
    ("script", "cause"),
    [
        ("echo ------; echo Not as root.; exit 1", "Not as root"),
        ('shift 2; exec "$@"', "each process sees itself alone"),
        (f"exec {sys.executable} -c 'import absent'", "No module named 'absent'"),
        ("exit 5", "code 5"),
        ("trap '' TERM; sleep 600", "not answered"),
    ],
    ids=["refuses", "another MPI", "no module", "silent", "hangs"],
)
def test_ranks_that_do_not_start(monkeypatch, install, said, script, cause):
    install("mpiexec", script)
    if "sleep" in script:
        monkeypatch.setattr(launch, "_TRIAL_S", 0.1)
    assert launch.settle_ranks("auto") == 1
    with pytest.raises(QuorumError, match=f"{cause}.*give ranks = 1"):
        launch.settle_ranks(2)
    (line,) = said
    assert cause in line


def test_a_job_of_several_ranks_cannot_continue_on_one(install):
    install("mpiexec", "exit 1")
    with pytest.raises(QuorumError, match="give ranks_per_job = 1"):
        launch.settle_ranks("auto", per_job=2)


@pytest.mark.parametrize("code", [0, 1, 2, 3])
def test_the_exit_code_of_the_ranks_is_passed_on(monkeypatch, install, code):
    monkeypatch.setenv(LAUNCHED_FROM, "log")
    install("mpiexec", f"exit {run_on_all('phases', False, lambda _: code)}")
    assert launch.launch_command(["phases"], 2) == code


@pytest.mark.parametrize("code", [1, 9, 137])
def test_the_exit_code_of_mpiexec_is_an_error(install, code):
    install("mpiexec", f"exit {code}")
    with pytest.raises(QuorumError, match=f"mpiexec ended with code {code}"):
        launch.launch_command(["phases"], 2)
