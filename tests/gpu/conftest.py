"""A GPU for the CUDA kernels: a real one in tests that are marked `gpu`, else an emulated one."""

import ctypes
import os
import subprocess
from pathlib import Path

import pytest
import torch

from quorum_md.base.gpus import has_gpu
from quorum_md.base.native import need_compiler

HERE = Path(__file__).resolve().parent


@pytest.fixture(scope="session")
def emulator(tmp_path_factory):
    """The folder of the libraries of emulated_cuda.cpp. This process has them open."""
    if torch.version.cuda:
        pytest.skip("the NVRTC of this torch would take the place of the emulated one")
    folder = tmp_path_factory.mktemp("cuda")
    compile_ = [*need_compiler("this test"), "-std=c++17", "-shared", "-fPIC", "-w"]
    nvrtc, driver = folder / "libnvrtc.so.13", folder / "libcuda.so.1"
    source = [HERE / "emulated_cuda.cpp", f'-DEMULATION_FOLDER="{HERE}"']
    subprocess.run([*compile_, *source, f"-Wl,-soname,{nvrtc.name}", "-o", nvrtc], check=True)
    links = f"-Wl,-soname,{driver.name},--no-as-needed,-rpath,{folder}"
    subprocess.run([*compile_, links, nvrtc, "-o", driver], check=True)
    ctypes.CDLL(str(driver))
    return folder


@pytest.fixture
def emulated(emulator, monkeypatch):
    """Two emulated GPUs, for this process and those that it starts."""
    monkeypatch.setenv("CUDA_VISIBLE_DEVICES", "0,1")
    monkeypatch.setenv("LD_LIBRARY_PATH", f"{emulator}:{os.environ.get('LD_LIBRARY_PATH', '')}")


@pytest.fixture(params=["emulated", pytest.param("real", marks=pytest.mark.gpu)])
def gpu(request):
    """The kind of the GPU."""
    if request.param == "emulated":
        request.getfixturevalue("emulated")
    elif not has_gpu():
        pytest.skip("this machine has no GPU")
    return request.param
