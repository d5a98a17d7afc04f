"""Processes of DFT: with any executor, stopped, killed and adopted; and with a real Slurm."""

import os
import signal
import subprocess
import sys
import time
from concurrent.futures import ProcessPoolExecutor, ThreadPoolExecutor
from contextlib import closing
from multiprocessing import get_context
from pathlib import Path

import pytest

from hangs import until
from quorum_md.base.programs import ProcessGroup
from quorum_md.models.dft.code import Code
from quorum_md.models.dft.jobs import Job, side_by_side

# it notes its start, and ends once there is a file go
WAITS = "echo $$ >> starts; until [ -e go ]; do sleep 0.05; done; echo done > unfinished.extxyz"
RUN = "import sys, pathlib; from quorum_md.models.dft.jobs import Job; "
RUN += "Job(sys.argv[1:], pathlib.Path.cwd()).run()"


def starts(folder):
    return (folder / "starts").read_text().split() if (folder / "starts").exists() else []


def is_alive(pid):
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0] != "Z"
    except OSError:
        return False


def job_in(folder, script, **options):
    folder.mkdir(exist_ok=True)
    return Job(["sh", "-c", script], folder, **options)


@pytest.mark.parametrize(
    "command, expected",
    [
        ("sh -c 'a ${A:-${B}} ${input} {input}' {output}", "a ${A:-${B}} ${input} in"),
        ("sh -c 'awk {print} {input}' {output}", "awk {print} in"),
        ("sh -c 'a ${{A}} {input}' {output}", "a ${A} in"),
    ],
)
def test_other_braces_are_text(tmp_path, command, expected):
    assert Code(tmp_path, command).words(Path("in"), Path("out"))[2:] == [expected, "out"]


def test_workers_that_are_spawned_give_results_and_are_stopped(tmp_path):
    slow = job_in(tmp_path / "slow", WAITS)
    quick = job_in(tmp_path / "quick", "echo done > unfinished.extxyz")
    with ProcessPoolExecutor(1, mp_context=get_context("spawn")) as executor:
        with closing(side_by_side([quick, slow], executor, 1, lambda: None)) as ended:
            assert next(ended) == (quick, "") and (quick.folder / "output.extxyz").exists()
            (pid,) = until(lambda: starts(slow.folder))
        assert not is_alive(pid)


def killed_loop(words, folder):
    """Let a process begin a job, and kill it."""
    loop = subprocess.Popen([sys.executable, "-c", RUN, *words], cwd=folder)
    until(lambda: starts(folder))
    loop.kill()
    loop.wait()


def test_the_command_of_a_killed_loop_is_adopted(tmp_path):
    job = job_in(tmp_path, WAITS)
    killed_loop(job.words, tmp_path)
    with ThreadPoolExecutor(1) as pool:
        future = pool.submit(job.run)
        time.sleep(0.3)
        (tmp_path / "go").touch()
    assert future.result() == "" and len(starts(tmp_path)) == 1
    assert (tmp_path / "output.extxyz").read_text() == "done\n"


@pytest.mark.parametrize(
    "script, said",
    [
        ("echo x > unfinished.extxyz; echo bad basis; exit 2", "bad basis (exit code 2)"),
        ("true", "the command has not written {output} (exit code 0)"),
        (
            "printf 'Error in cdiaghg\\na\\nb\\nc\\nd' > pw.out; exit 1",
            "pw.out ends with: Error in",
        ),
    ],
)
def test_a_failure_has_its_reason(tmp_path, script, said):
    assert said in job_in(tmp_path, script).run() and not (tmp_path / "output.extxyz").exists()


@pytest.mark.parametrize("keep", [False, True])
def test_wave_functions_are_removed_unless_asked_for(tmp_path, keep):
    script = "mkdir a.save; touch WAVECAR a.wfc1 a.save/wfcup2.hdf5 OUTCAR unfinished.extxyz"
    assert job_in(tmp_path, script, keep_wave_functions=keep).run() == ""
    left = {path.name for path in tmp_path.rglob("*")}
    assert "OUTCAR" in left and len(left & {"WAVECAR", "a.wfc1", "wfcup2.hdf5"}) == 3 * keep


def test_wave_functions_of_the_user_are_left(tmp_path):
    (tmp_path / "start.gpw").touch()
    os.utime(tmp_path / "start.gpw", (0, 0))
    script = "ln -s start.gpw link.gpw; touch own.gpw unfinished.extxyz"
    assert job_in(tmp_path, script).run() == ""
    assert {path.name for path in tmp_path.glob("*.gpw")} == {"start.gpw", "link.gpw"}


@pytest.mark.parametrize("is_killed", [False, True])
def test_the_program_behind_a_starter_ends_too(tmp_path, is_killed):
    """pip's lmp only starts LAMMPS. The end of the guard's pipe is all that a kill leaves."""
    process = ProcessGroup(["sh", "-c", f"sh -c '{WAITS}'; true"], cwd=tmp_path)
    (pid,) = until(lambda: starts(tmp_path))
    if is_killed:
        process._guard.communicate()
        until(lambda: not is_alive(pid))
    process.end()
    until(lambda: not is_alive(pid))


# --- Slurm ----------------------------------------------------------------------------------------


@pytest.fixture
def batch(tmp_path, slurm):
    """Writes a job script; returns the words that submit it."""

    def words(script, *options):
        (tmp_path / "job.sh").write_text(f"#!/bin/sh\n#SBATCH --output=job-%j\n{script}\n")
        return ["sbatch", "--time=5", *options, str(tmp_path / "job.sh")]

    yield words
    (tmp_path / "go").touch()


def queued(folder):
    words = ["squeue", "-h", "-t", "pending,running", "-o", "%Z"]
    return subprocess.check_output(words, text=True).split().count(str(folder))


@pytest.mark.slow
@pytest.mark.parametrize("options", [["--wait"], ["--wait", "--parsable"], []])
def test_ctrl_c_cancels_the_batch_job(tmp_path, batch, options):
    job = Job(batch(WAITS, *options), tmp_path)

    def left_s():
        until(lambda: starts(tmp_path))
        raise KeyboardInterrupt

    with pytest.raises(KeyboardInterrupt):
        next(side_by_side([job], None, 1, left_s))
    assert queued(tmp_path) == 0
    until(lambda: not is_alive(starts(tmp_path)[0]))
    (tmp_path / "go").touch()
    assert [problem for _, problem in side_by_side([job], None, 1, lambda: None)] == [""]
    assert len(starts(tmp_path)) == 2


@pytest.mark.slow
@pytest.mark.parametrize("options", [["--wait"], ["--wait", "--parsable"], []])
def test_a_batch_job_outlives_the_time_limit(tmp_path, batch, options):
    job = Job(batch(WAITS, *options), tmp_path)
    with pytest.raises(TimeoutError):
        next(side_by_side([job], None, 1, lambda: until(lambda: starts(tmp_path)) and 0.0))
    assert queued(tmp_path) == 1
    (tmp_path / "go").touch()
    assert [problem for _, problem in side_by_side([job], None, 1, lambda: None)] == [""]
    assert len(starts(tmp_path)) == 1


@pytest.mark.parametrize(("written", "n_starts"), [("done\n", 1), ("do", 2), ("", 2)])
def test_a_batch_job_that_slurm_has_forgotten(tmp_path, monkeypatch, written, n_starts):
    monkeypatch.setattr("quorum_md.models.dft.slurm.jobs_of", lambda *_: {})
    script = "echo $$ >> starts; echo Submitted batch job 7; exec sleep 600"
    job = job_in(tmp_path, script, n_attempts=2, submits_only=True)
    assert job.run() == "7"
    (tmp_path / "unfinished.extxyz").write_text(written)
    assert job.run() == ("" if n_starts == 1 else "7")
    job.run()  # no attempt is left
    assert len(starts(tmp_path)) == n_starts


@pytest.mark.slow
def test_a_batch_job_is_adopted_when_all_else_was_killed(tmp_path, batch):
    words = batch(WAITS, "--wait")
    killed_loop(words, tmp_path)
    os.killpg(int((tmp_path / ".lock").read_text().split()[1]), signal.SIGKILL)
    with ThreadPoolExecutor(1) as pool:
        future = pool.submit(Job(words, tmp_path).run)
        time.sleep(3)
        n_queued = queued(tmp_path)
        (tmp_path / "go").touch()
    assert (n_queued, future.result(), len(starts(tmp_path))) == (1, "", 1)


@pytest.mark.slow
def test_a_failed_batch_job_shows_its_own_output(tmp_path, batch):
    reason = Job(batch("echo no pseudopotential; exit 1", "--wait"), tmp_path).run()
    assert "ended as FAILED" in reason and "ends with: no pseudopotential" in reason
