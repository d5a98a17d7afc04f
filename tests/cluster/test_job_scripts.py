"""Every script of inputs/slurm, submitted to a real Slurm."""

import os
import re
import shutil
from pathlib import Path

import ase.io
import numpy as np
import pytest
from ase.build import bulk
from ase.calculators.emt import EMT

import hangs
from hangs import until
from lammps_tools import BIN, environment
from pin_tools import write_run as write_pin
from quorum_md.pinning.jobs import read_jobs
from remd_tools import CUNI, THERMOSTATS, box, rows, write_run
from slurm_tools import exit_code, facts, say, submit

pytestmark = [pytest.mark.slow, pytest.mark.usefixtures("slurm")]
INPUTS = Path(__file__).parents[2] / "inputs"
SCRIPTS = INPUTS / "slurm"
TWO_RANKS = "--ntasks-per-node=2"
LAUNCHERS = ["mpiexec", "srun"]
ENDLESS = 1_000_000
ARGON = "pair_style lj/cut 5.5\npair_coeff * * 0.01034 3.405\npair_modify shift yes\n"
PHASES = """[potential]
script = "in.phases"
[state]
temperatures_K = [20, 30]
[phases]
fcc = { structure = "fcc", formula = "Ar" }
[goal]
error_meV = 1
[run]
atoms = 108
"""


def copy_script(name, folder, launcher="mpiexec"):
    """A script for two ranks, with the first or the second of its launchers."""
    text = re.sub(r"--ntasks-per-node=(6|32)\b", TWO_RANKS, (SCRIPTS / name).read_text())
    if launcher == "srun":
        assert '# launcher="srun --mpi=pmi2' in text
        text = text.replace("# launcher=", "launcher=")
    (folder / name).write_text(text)


def ladder(folder, attempts=6):
    """Two states of 32 atoms."""
    return write_run(
        folder,
        box("2 2 2"),
        CUNI + THERMOSTATS["langevin"],
        states={"temperatures_K": [600, 660]},
        exchange={"attempts": attempts},
        checkpoint={"every": ENDLESS},
    )


@pytest.fixture
def env(slurm):
    return environment() | {"PATH": f"{BIN}{os.pathsep}{os.environ['PATH']}"}


def with_hook(env, folder, condition, action):
    """An environment whose ranks do something at an audit `event` with the arguments `x`."""
    (folder / "hook").mkdir()
    (folder / "hook" / "sitecustomize.py").write_text(
        "import os, signal, sys, time\n"
        f"if 'PMI_RANK' in os.environ: sys.addaudithook(lambda event, x: {condition} and {action})"
    )
    paths = [str(folder / "hook"), *filter(None, [env.get("PYTHONPATH")])]
    return env | {"PYTHONPATH": os.pathsep.join(paths)}


def output(folder):
    return "".join(path.read_text() for path in sorted(folder.glob("slurm*.out")))


def journal_bytes(folder):
    return sum(path.stat().st_size for path in (folder / "remd").glob("journal*"))


def wait_for_attempts(folder):
    """Wait until the run in a folder has made further attempts."""
    for _ in range(3):
        before = journal_bytes(folder)
        until(lambda: journal_bytes(folder) > before)  # noqa: B023


def checkpoints(folder):
    """Attempts of the checkpoints."""
    names = [path.name for path in (folder / "remd" / "checkpoints").iterdir()]
    return sorted(int(name) for name in names if name.isdecimal())


@pytest.mark.parametrize("launcher", LAUNCHERS)
def test_signal_requeue_and_cancel_leave_a_checkpoint(tmp_path, env, launcher):
    folder = ladder(tmp_path, ENDLESS)
    copy_script("remd.sh", folder, launcher)
    # a checkpoint takes seconds, as that of a large system
    env = with_hook(env, folder, 'event == "os.rename" and "checkp" in str(x)', "time.sleep(1)")

    job = submit(folder, "remd.sh", env=env)
    wait_for_attempts(folder)
    say("scancel", "--signal=USR1", job)
    assert exit_code(job) == "3:0", output(folder)
    signalled = checkpoints(folder)[-1]
    assert signalled == len(rows(folder)) > 0

    job = submit(folder, "remd.sh", env=env)
    wait_for_attempts(folder)
    say("scontrol", "requeue", job)
    until(lambda: facts(job)["JobState"] == "PENDING")
    requeued, said = checkpoints(folder)[-1], output(folder)
    assert requeued == len(rows(folder)) > signalled
    say("scontrol", "update", f"JobId={job}", "StartTime=now")

    wait_for_attempts(folder)
    say("scancel", job)
    exit_code(job)
    last = checkpoints(folder)[-1]
    assert last > requeued and output(folder).startswith(said) and output(folder) != said
    np.testing.assert_array_equal(rows(folder)["attempt"], np.arange(1, last + 1))


def test_a_job_of_two_minutes_ends_with_a_checkpoint(tmp_path, env):
    """Slurm's own signal, which comes here while the ranks still start."""
    folder = ladder(tmp_path, ENDLESS)
    copy_script("remd.sh", folder)
    env = with_hook(env, folder, 'event == "import" and x[0] == "numpy"', "signal.pause()")
    job = submit(folder, "--time=2", "remd.sh", env=env)
    assert exit_code(job) == "3:0", output(folder)
    assert checkpoints(folder)[-1] == len(rows(folder)) > 0


def test_a_chain_waits_for_its_own_jobs_only(tmp_path, env):
    own, other = ladder(tmp_path / "own run"), ladder(tmp_path / "other")
    for folder in (own, other):
        copy_script("remd.sh", folder)
    copy_script("chain.sh", own)
    stranger, first = (submit(x, "--hold", "remd.sh", env=env) for x in (other, own))
    said = say("bash", "chain.sh", "2", cwd=own, env=env)
    second, third = (line.split()[-1] for line in said.splitlines())
    for job, earlier in ((second, first), (third, second)):
        assert facts(job)["Dependency"] == f"afterany:{earlier}(unfulfilled)"
    say("scancel", first)  # a job that failed does not block the next
    assert [exit_code(job) for job in (second, third)] == ["0:0"] * 2, output(own)
    assert len(rows(own)) == 6 and facts(stranger)["JobState"] == "PENDING"


def test_an_array_of_runs(tmp_path, env):
    folders = [ladder(tmp_path / f"run-{k}", 2 * k) for k in (1, 2)]
    copy_script("array.sh", tmp_path, "srun")
    job = submit(tmp_path, "--array=1-2%1", TWO_RANKS, "array.sh", env=env)
    for k, folder in enumerate(folders, 1):
        assert exit_code(f"{job}_{k}") == "0:0", output(folder)
        assert len(rows(folder)) == 2 * k


def test_the_script_for_gpus_on_a_node_without_them(tmp_path, env):
    folder = ladder(tmp_path)
    lines = (SCRIPTS / "gpu.sh").read_text().splitlines(keepends=True)
    (folder / "gpu.sh").write_text("".join(x for x in lines if not x.startswith("#SBATCH --gpu")))
    assert exit_code(submit(folder, TWO_RANKS, "gpu.sh", env=env)) == "0:0", output(folder)
    assert len(rows(folder)) == 6


def test_pinning_in_one_job_with_a_signal_and_as_an_array(tmp_path, env):
    single, array = (tmp_path / name for name in ("single", "array"))
    for folder in (single, array):
        steps = {
            "bulk_steps": 400,
            "melt_steps": 200,
            "thermostat_steps": 30,
            "barostat_steps": 100,
        }
        write_pin(folder, run=steps | {"melt_K": 300, "attempts": 1})
        (folder / "run.toml").rename(folder / "pin.toml")
    copy_script("pin.sh", single, "srun")
    job = submit(single, "pin.sh", env=env)
    until((single / "pin").exists)
    say("scancel", "--signal=USR1", job)
    assert exit_code(job) == "3:0", output(single)
    assert exit_code(submit(single, "pin.sh", env=env)) == "0:0", output(single)

    copy_script("pin_array.sh", array)
    bulk_runs = submit(array, "--array=0-1", "pin_array.sh", env=env)
    job = submit(array, f"--dependency=afterany:{bulk_runs}", "--array=2", "pin_array.sh", env=env)
    assert exit_code(f"{job}_2") == "0:0", output(array)
    for folder in (single, array):
        assert [one.status for one in read_jobs(folder / "pin")] == ["done"] * 3


def test_phases_with_a_signal_at_their_start(tmp_path, env):
    (tmp_path / "in.phases").write_text(ARGON)
    (tmp_path / "phases.toml").write_text(PHASES)
    copy_script("phases.sh", tmp_path, "srun")
    at_numpy = 'event == "import" and x[0] == "numpy"'
    signalled = with_hook(env, tmp_path, at_numpy, "signal.raise_signal(signal.SIGUSR1)")
    assert exit_code(submit(tmp_path, "phases.sh", env=signalled)) == "3:0", output(tmp_path)
    assert exit_code(submit(tmp_path, "phases.sh", env=env)) == "0:0", output(tmp_path)
    assert "fcc" in (tmp_path / "phases.json").read_text() and (tmp_path / "phases.png").exists()


def test_a_calculation_of_dft(tmp_path, env):
    copy_script("dft.sh", tmp_path)
    shutil.copy(INPUTS / "runs" / "dft" / "label.py", tmp_path)
    (tmp_path / "dft.py").write_text(
        "from ase.calculators.emt import EMT\ndef calculator(atoms): return EMT()\n"
    )
    folder = tmp_path / "learn" / "dft" / "one"
    folder.mkdir(parents=True)
    atoms = bulk("Cu", a=3.7)
    atoms.write(folder / "in.xyz")
    job = submit(folder, tmp_path / "dft.sh", "in.xyz", "out.xyz", env=env)
    assert exit_code(job) == "0:0", output(folder)
    found = ase.io.read(folder / "out.xyz").get_potential_energy()
    assert found == pytest.approx(EMT().get_potential_energy(atoms), abs=1e-7)


def test_copies_by_srun_without_pmi_are_noticed(tmp_path, env):
    def srun(*words):
        command = ["srun", "-n", "2", "quorum", *words]
        options = {"capture_output": True, "text": True, "timeout": 180}
        return hangs.run(command, cwd=tmp_path, env=env, **options).stderr

    ladder(tmp_path)
    assert "2 processes were started" in srun("remd", "run.toml")
    assert not (tmp_path / "remd").exists()
    assert "2 copies of i-PI" in srun("i-pi", "input.xml")
