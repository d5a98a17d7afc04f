"""What `quorum phases` shows while it runs, and the ranks that it starts."""

import signal
import subprocess
from pathlib import Path
from types import SimpleNamespace

import pytest
import test_phases_lammps as real
from made_up_phases import Alone, use, write
from test_phases_ranks import MODELS, PHASES, RANGE

from quorum_md.base import cores, launch
from quorum_md.base.programs import ProcessGroup
from quorum_md.cli import main
from quorum_md.cli.phases import signals_as_ctrl_c
from quorum_md.phases import run
from quorum_md.phases.execution import progress as _progress
from quorum_md.phases.execution import ranks as _ranks
from quorum_md.phases.execution import workflow as _workflow
from quorum_md.phases.planning import job_kinds
from quorum_md.phases.sampling.box import StoppedError


def test_one_bar_foresees_the_whole_first_pass(monkeypatch, tmp_path):
    """Every step takes one second of a made-up clock."""
    use(monkeypatch, MODELS)
    clock = SimpleNamespace(now=0, monotonic=lambda: clock.now)
    bars, totals = [], []
    run_job = _workflow.Workflow._run_job

    def make_bar(_):
        bar = SimpleNamespace(n=0, mininterval=0, update=lambda _: totals.append(bar.total))
        bar.close = bar.set_description_str = lambda *_, **__: None
        bars.append(bar)
        return bar

    def run_timed(workflow, job):
        clock.now += job.steps
        return run_job(workflow, job)

    monkeypatch.setattr(_progress, "time", clock)
    monkeypatch.setattr(_progress, "progress_in_time", make_bar)
    monkeypatch.setattr(_workflow.Workflow, "_run_job", run_timed)
    assert run(write(tmp_path, PHASES, RANGE, "[goal]\nerror_K = 60"), Alone()) == 0
    assert len(bars) == 1 and len(totals) > 15
    assert totals == pytest.approx([clock.now] * len(totals), rel=0.25)


def test_a_stopped_run_leaves_table_figure_and_log(monkeypatch, tmp_path, capsys):
    use(monkeypatch, MODELS)
    run_anchor = job_kinds.run_anchor

    def stop_in_second_pass(context, state, number, *others):
        if number > 1:
            raise StoppedError
        return run_anchor(context, state, number, *others)

    monkeypatch.setattr(job_kinds, "run_anchor", stop_in_second_pass)
    monkeypatch.setattr(_ranks, "find_rank_limit", lambda: cores.Limit(8, ""))
    monkeypatch.chdir(tmp_path)
    words = ["phases", write(Path("job"), PHASES, RANGE, "[goal]\nerror_K = 4"), "--plot", "a.png"]
    assert main(words) == 3 and Path("a.png").exists()
    table = Path("job/phases/results.txt")
    assert table.read_text().startswith("not finished") and "fcc → melt" in table.read_text()
    assert "melt is unstable" in Path("job/phases/events.log").read_text()
    monkeypatch.setattr(job_kinds, "run_anchor", run_anchor)
    assert main(words) == 0 and table.read_text().startswith("transition")
    printed = capsys.readouterr().out
    assert printed.count("one of 8 cores") == 1 and "is unstable" not in printed


@pytest.mark.parametrize(
    ("programs", "variables", "files", "expected"),
    [
        ("mpiexec", {}, {}, 8),
        ("", {}, {}, 1),
        ("mpiexec", {"OMP_NUM_THREADS": "3"}, {}, 2),
        ("mpiexec sbatch", {}, {}, 1),
        ("mpiexec sbatch", {"SLURM_JOB_ID": "7", "SLURM_CPUS_ON_NODE": "6"}, {}, 6),
        ("mpiexec sbatch", {"SLURM_JOB_ID": "7", "SLURM_JOB_CPUS_PER_NODE": "6"}, {}, 1),
        ("mpiexec bsub", {"LSB_JOBID": "7", "LSB_DJOB_NUMPROC": "6"}, {}, 6),
        (
            "mpiexec bsub",
            {"LSB_JOBID": "7", "LSB_DJOB_NUMPROC": "6", "LSB_MCPU_HOSTS": "one 2 two 4 "},
            {},
            2,
        ),
        ("mpiexec", {}, {"a/cpu.max": "350000 100000", "a/b/cpu.max": "max 100000"}, 3),
        ("mpiexec", {}, {"cpu/cpu.cfs_quota_us": "50000", "cpu/cpu.cfs_period_us": "100000"}, 1),
        ("mpiexec", {}, {"cpu/cpu.cfs_quota_us": "-1", "cpu/cpu.cfs_period_us": "100000"}, 8),
    ],
)
def test_the_ranks_that_a_machine_allows(
    monkeypatch, tmp_path, programs, variables, files, expected
):
    files = {f"sys/fs/cgroup/{name}": text for name, text in files.items()}
    files["proc/self/cgroup"] = "1:cpu:/\n0::/a/b\n"
    for k in range(16):
        files[f"sys/devices/system/cpu/cpu{k}/topology/thread_siblings_list"] = (
            f"{k % 8},{k % 8 + 8}"
        )
    for name, text in files.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text)
    monkeypatch.setattr(cores, "list_cores", lambda: range(16))
    monkeypatch.setattr(cores, "os", SimpleNamespace(environ=variables))
    monkeypatch.setattr(cores.shutil, "which", lambda name, path=None: name in programs)
    assert cores.find_rank_limit(tmp_path).number == expected


@pytest.mark.parametrize(
    ("variables", "expected"),
    [
        ({"SLURM_JOB_ID": "7", "SLURM_JOB_NUM_NODES": "1"}, False),
        ({"SLURM_JOB_ID": "7", "SLURM_JOB_NUM_NODES": "1", "SLURMD_NODENAME": "one"}, True),
        ({"LSB_DJOB_NUMPROC": "6", "LSB_MCPU_HOSTS": "one 2 two 4"}, False),
        ({"LSB_DJOB_NUMPROC": "6", "LSB_MCPU_HOSTS": "one 4 two 2"}, True),
    ],
)
def test_ranks_stay_on_this_machine_only_if_the_job_has_them_here(monkeypatch, variables, expected):
    monkeypatch.setattr(cores, "list_cores", lambda: range(16))
    monkeypatch.setattr(cores, "os", SimpleNamespace(environ=variables))
    assert cores.are_local(4) is expected


def test_no_more_ranks_than_are_useful(monkeypatch, tmp_path, capsys):
    monkeypatch.setattr(launch, "find_rank_limit", lambda: cores.Limit(128, ""))
    monkeypatch.setattr(launch, "try_ranks", lambda _: "")
    path = write(tmp_path, PHASES, RANGE, '[run]\nranks = "Auto"')
    assert 8 < _ranks.choose_ranks(path, None) < 32
    assert _ranks.choose_ranks(path, 3) == 3
    assert main(["phases", path, "--ranks", "all"]) == 2
    assert '--ranks: got "all", expected a whole number or "auto"' in capsys.readouterr().err


def test_a_signal_during_the_start_of_a_program_ends_it(monkeypatch):
    started = []
    start = subprocess.Popen.__init__

    def start_interrupted(process, *arguments, **options):
        start(process, *arguments, **options)
        started.append(process)
        signal.raise_signal(signal.SIGUSR1)

    monkeypatch.setattr(subprocess.Popen, "__init__", start_interrupted)
    with pytest.raises(KeyboardInterrupt), signals_as_ctrl_c():
        ProcessGroup(["sleep", "30"])
    assert started[0].poll() == -signal.SIGTERM


def test_own_ranks_stop_at_a_signal_and_resume(tmp_path):
    path = real.write(tmp_path, real.ARGON, "temperatures_K = [20]", real.FCC, "[run]\natoms = 32")
    words = [real.BIN / "quorum", "phases", path, "--ranks", "2"]
    with subprocess.Popen(words, stdout=subprocess.PIPE, text=True) as process:
        assert process.stdout.readline() == "starting 2 MPI ranks\n"
        process.send_signal(signal.SIGUSR1)
        assert process.wait(120) == 3
    done = subprocess.run(words, capture_output=True, text=True, timeout=300)
    assert done.returncode == 0 and done.stdout.count("G / eV") == 1, done.stderr
