"""Which GPU a rank uses, and what is said where there is none: launchers and GPUs are imitated."""

import os
import re
import shutil
import subprocess
import sys
from pathlib import Path
from types import ModuleType, SimpleNamespace

import pytest
import torch

from lammps_tools import run_lammps
from quorum_md.base.mpi import run_on_all
from quorum_md.base.native import need_compiler
from quorum_md.cli import main
from quorum_md.errors import LAUNCHED_FROM, QuorumError
from quorum_md.lammps.plugin import package_folder
from quorum_md.models import load_potential
from quorum_md.models.devices import number_device
from quorum_md.models.systems import call_model

GPU_SCRIPT = Path(__file__).parents[2] / "inputs" / "slurm" / "gpu.sh"
LAUNCHERS = ("MPI_", "OMPI_", "MV2_", "PMI_", "SLURM_")
# torch on a machine with one GPU, or with the driver of which it says something
TORCH = """
#include <c10/util/Exception.h>
#include <cstdlib>
namespace torch::cuda {
bool is_available()
{
  const char *said = std::getenv("TORCH_SAYS");
  if (said) TORCH_WARN(said);
  return !said;
}
signed char device_count() { return 1; }
}
"""


@pytest.fixture
def mpi(monkeypatch):
    """An MPI of one rank, the third of its machine; GPUs that were visible when it started."""
    for name in [name for name in os.environ if name.startswith(LAUNCHERS)]:
        monkeypatch.delenv(name)
    monkeypatch.setenv("CUDA_VISIBLE_DEVICES", "4,5,6,7")
    here = SimpleNamespace(rank=2, size=1)
    world = SimpleNamespace(rank=0, size=1, Split_type=lambda kind: here)
    visible = []

    class Module(ModuleType):
        def __getattr__(self, name):
            if name != "MPI":
                raise AttributeError(name)
            visible.append(os.environ["CUDA_VISIBLE_DEVICES"])
            return SimpleNamespace(COMM_WORLD=world, COMM_TYPE_SHARED=0)

    monkeypatch.setitem(sys.modules, "mpi4py", Module("mpi4py"))
    return visible


@pytest.mark.parametrize(
    ("launcher", "before", "after"),
    [
        ({"MPI_LOCALRANKID": "5", "SLURM_LOCALID": "0"}, "5", "5"),  # mpiexec in a batch script
        ({"OMPI_COMM_WORLD_LOCAL_RANK": "3"}, "7", "7"),
        ({"SLURM_LOCALID": "1"}, "5", "5"),
        ({}, "4,5,6,7", "6"),
    ],
)
def test_the_gpu_is_chosen_before_mpi_starts(mpi, monkeypatch, launcher, before, after):
    """An MPI that knows GPUs looks at them then."""
    for name, value in launcher.items():
        monkeypatch.setenv(name, value)
    assert run_on_all("remd", False, lambda world: 7) == 7
    assert mpi == [before] and os.environ["CUDA_VISIBLE_DEVICES"] == after


@pytest.mark.parametrize("launcher", [{}, {"SLURM_LOCALID": "0"}, {"MPI_LOCALRANKID": "0"}])
def test_a_lone_process_sees_all_gpus(monkeypatch, launcher):
    monkeypatch.setenv("CUDA_VISIBLE_DEVICES", "4,5")
    for name, value in launcher.items():
        monkeypatch.setenv(name, value)
    assert run_on_all("phases", False, lambda world: 7) == 7
    assert os.environ["CUDA_VISIBLE_DEVICES"] == "4,5"


@pytest.mark.parametrize("words", [["phases"], ["pin", "run"], ["remd"]])
@pytest.mark.parametrize(("device", "visible"), [("cuda", "5"), ("cuda:1", "4,5")])
def test_a_numbered_device_is_not_hidden_from_any_rank(
    monkeypatch, tmp_path, words, device, visible
):
    monkeypatch.setenv("CUDA_VISIBLE_DEVICES", "4,5")
    monkeypatch.setenv("MPI_LOCALRANKID", "1")
    monkeypatch.setenv(LAUNCHED_FROM, "log")
    (tmp_path / "in.toml").write_text(f'[potential]\ndevice = "{device}"\n')
    assert main([*words, str(tmp_path / "in.toml")]) == 2  # it has no model
    assert os.environ["CUDA_VISIBLE_DEVICES"] == visible


def test_a_shell_of_slurm_is_one_process(mpi, monkeypatch):
    """`srun -n 6 --pty bash`, and the command without a launcher."""
    monkeypatch.setenv("SLURM_STEP_NUM_TASKS", "6")
    with pytest.raises(QuorumError, match="6 processes were started, but each sees itself alone"):
        run_on_all("remd", False, lambda world: 7)
    monkeypatch.setenv("SLURM_PTY_PORT", "45418")
    assert run_on_all("remd", False, lambda world: 7) == 7


def test_the_daemon_of_mps_counts_gpus_from_0(tmp_path):
    """The job has the GPUs 4 and 5 of its machine."""
    for name, text in {
        "nvidia-cuda-mps-control": 'echo "daemon $* $CUDA_VISIBLE_DEVICES $([ $# = 0 ] && cat)"',
        "mpiexec": 'echo "ranks $CUDA_VISIBLE_DEVICES"; exit 3',
    }.items():
        (tmp_path / name).write_text(f"#!/bin/sh\n{text}\n")
        (tmp_path / name).chmod(0o755)
    shutil.copy(GPU_SCRIPT, tmp_path)
    given = os.environ | {"PATH": f"{tmp_path}:{os.environ['PATH']}", "SLURM_GPUS_ON_NODE": "2"}
    given |= {"CUDA_VISIBLE_DEVICES": "4,5", "TMPDIR": str(tmp_path)}

    def run():
        command = ["bash", "gpu.sh"]
        done = subprocess.run(command, cwd=tmp_path, env=given, capture_output=True, text=True)
        assert done.returncode == 3, done.stderr
        return [line.split() for line in done.stdout.splitlines()]

    assert run() == [["ranks", "4,5"]]
    text = (tmp_path / "gpu.sh").read_text()
    (tmp_path / "gpu.sh").write_text(text.replace("mps=off", "mps=on "))
    assert run() == [["daemon", "-d", "4,5"], ["ranks", "0,1"], ["daemon", "0,1", "quit"]]


@pytest.fixture(scope="module")
def one_gpu(tmp_path_factory):
    """A library that takes the place of a part of torch."""
    source = tmp_path_factory.mktemp("torch") / "torch.cpp"
    source.write_text(TORCH)
    folder, library = package_folder("torch"), source.with_suffix(".so")
    command = [*need_compiler("this test"), "-std=c++17", "-shared", "-fPIC", source, "-o", library]
    command += [f"-I{folder}/include", f"-L{folder}/lib", f"-Wl,-rpath,{folder}/lib", "-lc10"]
    subprocess.run(command, check=True)
    return library


TOO_OLD = (
    "CUDA initialization: The NVIDIA driver on your system is too old (found version 11040). "
    "Please update your GPU driver by downloading and installing a new version from the URL: …"
)


@pytest.mark.parametrize(
    ("device", "says", "words"),
    [
        ("cuda:3", None, "device: got cuda:3, but torch sees 1 GPU, counted from 0; use device"),
        ("cuda", TOO_OLD, "torch sees no GPU (CUDA initialization: The NVIDIA driver on your "),
        ("cuda:x", None, "device: got cuda:x; expected cpu, cuda or cuda:N"),
    ],
)
def test_a_gpu_that_cannot_be_used(one_gpu, device, says, words, monkeypatch, tmp_path):
    monkeypatch.setenv("LD_PRELOAD", str(one_gpu))
    if says:
        monkeypatch.setenv("TORCH_SAYS", says)
    script = "units metal\nregion b block 0 9 0 9 0 9\ncreate_box 1 b\n"
    script += f"pair_style quorum nbmotaw device {device}\npair_coeff * * W\n"
    run = run_lammps(script, tmp_path, 2, check=False)
    assert run.code != 0 and len(run.errors) == 1, run.output
    assert words in run.errors[0] and "Please" not in run.errors[0]
    if says:
        assert "is too old (found version 11040)); use device cpu" in run.errors[0]


def test_the_gpu_of_members_in_python(monkeypatch):
    monkeypatch.setattr(torch.cuda, "device_count", lambda: 2)
    assert number_device("cuda", 5) == "cuda:1" and number_device("cuda:0", 5) == "cuda:0"
    assert number_device("cpu", 5) == "cpu"
    monkeypatch.setattr(torch.cuda, "is_available", lambda: True)
    with pytest.raises(QuorumError, match="got cuda:2, but torch sees 2 GPUs, counted from 0"):
        load_potential("nbmotaw", number_device("cuda:2", 0))
    monkeypatch.setattr(torch.cuda, "is_available", lambda: False)
    with pytest.raises(QuorumError, match=f"torch {re.escape(torch.__version__)} sees no GPU"):
        load_potential("nbmotaw", "cuda")


def test_torchscript_compiles_nothing_for_a_gpu():
    """It would do so for every number of pairs, and take minutes."""
    system = SimpleNamespace(device=torch.device("cuda"))
    seen = call_model(lambda *_, **__: torch._C._get_graph_executor_optimize(), [system], None)
    assert seen is False
