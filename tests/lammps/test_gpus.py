"""Which GPU a rank uses, and what is said where there is none: launchers and GPUs are imitated."""

import os
import re
import subprocess
import sys
from contextlib import nullcontext
from types import ModuleType, SimpleNamespace

import numpy as np
import pytest
import torch

from lammps_tools import run_lammps
from quorum_md.base import gpus
from quorum_md.base.mpi import run_on_all
from quorum_md.base.native import need_compiler
from quorum_md.base.run_file import read_gpu_use
from quorum_md.cli import main
from quorum_md.errors import LAUNCHED_FROM, QuorumError, QuorumWarning
from quorum_md.lammps.plugin import package_folder
from quorum_md.models import load_potential
from quorum_md.models.devices import number_device
from quorum_md.models.systems import call_model
from remd_tools import CUNI, THERMOSTATS, box, remd, write_run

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


@pytest.mark.parametrize("n_gpus", [2, 3, 4, 8])
@pytest.mark.parametrize("ranks_per_job", [1, 2, 3, 4, 8])
def test_the_ranks_of_a_job_and_the_first_ranks_of_the_jobs_fill_all_gpus(
    monkeypatch, n_gpus, ranks_per_job
):
    chosen = []
    for rank in range(n_gpus * ranks_per_job):
        monkeypatch.setenv("CUDA_VISIBLE_DEVICES", ",".join(map(str, range(n_gpus))))
        gpus.choose_gpu(rank, ranks_per_job)
        chosen.append(int(os.environ["CUDA_VISIBLE_DEVICES"]))
    jobs = np.reshape(chosen, (n_gpus, ranks_per_job))
    assert {*jobs[:, 0]} == {*range(n_gpus)}
    assert {len({*job}) for job in jobs} == {min(n_gpus, ranks_per_job)}
    assert np.bincount(chosen).tolist() == [ranks_per_job] * n_gpus


@pytest.mark.parametrize(
    ("name", "text", "use"),
    [
        ("in.run", "pair_style eam  # or device cuda:1", (False, False, 4)),
        ("in.run", "pair_style quorum a.pt device cuda:1", (True, True, 4)),
        ("members.py", 'members = [MACE(device="cuda:2")]', (True, True, 4)),
        ("members.py", 'members = [MACE(device="cuda:0")]', (True, False, 4)),
    ],
)
def test_a_gpu_that_a_script_names_stays_visible(tmp_path, name, text, use):
    (tmp_path / name).write_text(text)
    (tmp_path / "in.toml").write_text(f'[potential]\nscript = "{name}"\nranks_per_job = 4\n')
    assert read_gpu_use(str(tmp_path / "in.toml")) == use


def test_a_gpu_is_named_by_its_device_if_each_task_calls_its_own_0(monkeypatch):
    monkeypatch.setenv("CUDA_VISIBLE_DEVICES", "0")
    monkeypatch.setattr(gpus, "_list_nvidia_gpus", lambda: ["3"])
    assert gpus.name_gpu() == "3"


@pytest.mark.parametrize(("visible", "is_warned"), [("2,3", False), ("2", True)])
def test_the_output_says_which_rank_has_which_gpu(tmp_path, monkeypatch, visible, is_warned):
    """MPICH starts all ranks in one task of Slurm, which gets only --gpus-per-task."""
    monkeypatch.setenv("CUDA_VISIBLE_DEVICES", visible)
    monkeypatch.setenv("SLURM_GPUS_ON_NODE", "2")
    script = f"{CUNI}\n{THERMOSTATS['nvt']}\nvariable device index cuda\n"
    output = remd(write_run(tmp_path, box(), script, exchange={"attempts": 1}), 2)
    assert ("GPU 2 for rank 0, 1" if is_warned else "GPU 2 for rank 0; GPU 3 for rank 1") in output
    assert ("2 ranks use only 1 of the 2 GPUs" in output) == is_warned


def test_clients_under_one_mpiexec_take_different_gpus(monkeypatch, tmp_path):
    monkeypatch.setenv("CUDA_VISIBLE_DEVICES", "4,5")
    monkeypatch.setenv("PALS_LOCAL_RANKID", "1")
    monkeypatch.setenv("PMI_SIZE", "2")
    words = ["--unix", "none", "--model", "nbmotaw", "--template", str(tmp_path / "missing.xyz")]
    assert main(["client", *words]) == 2
    assert os.environ["CUDA_VISIBLE_DEVICES"] == "5"


@pytest.mark.parametrize("is_asked", [False, True])
def test_tf32_stays_off_unless_the_user_asks(monkeypatch, request, tmp_path, is_asked):
    monkeypatch.setattr(torch.cuda, "is_initialized", lambda: True)
    request.addfinalizer(lambda: setattr(torch.backends.cuda.matmul, "allow_tf32", False))
    monkeypatch.setenv("TORCH_ALLOW_TF32_CUBLAS_OVERRIDE", str(int(is_asked)))
    text = "import torch\ntorch.backends.cuda.matmul.allow_tf32 = True\n"
    (tmp_path / "members.py").write_text(f"{text}members = ['nbmotaw']\n")
    with pytest.warns(QuorumWarning, match="runs with TF32") if is_asked else nullcontext():
        load_potential(tmp_path / "members.py")
    assert torch.backends.cuda.matmul.allow_tf32 == is_asked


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
