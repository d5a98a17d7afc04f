"""PLUMED's kernel is found, loaded and described, or the reason is given."""

import ctypes.util
import os
import subprocess
import sys
from pathlib import Path

import pytest

from lammps_tools import BIN, LMP, NIOBIUM, environment, run_lammps
from plumed_tools import needs_kernel
from quorum_md.base import plumed
from quorum_md.errors import QuorumError

INPUT = "UNITS LENGTH=A\nd: DISTANCE ATOMS=1,2\nt: TORSION ATOMS=1-4\nPRINT ARG=d FILE=COLVAR\n"
SCRIPT = f"""{NIOBIUM}
fix b all quorum/bias file plumed.dat
thermo_style custom step f_b[1]
run 0
"""


def test_a_kernel_of_conda_is_found_and_a_bad_one_is_named(tmp_path, monkeypatch):
    kernel = tmp_path / "lib" / "libplumedKernel.so"
    kernel.parent.mkdir()
    kernel.write_text("no library")
    monkeypatch.delenv("PLUMED_KERNEL", raising=False)
    monkeypatch.setenv("CONDA_PREFIX", str(tmp_path))
    assert plumed.find_kernel() == str(kernel)
    with pytest.raises(QuorumError, match=f"{kernel} cannot be loaded .*; set PLUMED_KERNEL to"):
        plumed.describe(str(kernel))
    (tmp_path / "plumed.dat").write_text(INPUT)
    assert f"kernel: {kernel} cannot be opened" in run_lammps(SCRIPT, tmp_path, check=False).output
    with pytest.raises(QuorumError, match="is not a kernel of PLUMED"):
        plumed.describe(ctypes.util.find_library("m"))


@pytest.mark.plumed
@needs_kernel
def test_version_and_actions():
    version, lacking = plumed.describe(plumed.find_kernel(), ["DISTANCE", "NO_SUCH_ACTION"])
    assert version.startswith("2.") and lacking == ["NO_SUCH_ACTION"]


@pytest.mark.plumed
@needs_kernel
def test_a_kernel_gets_its_runtime_or_the_cure_is_named(tmp_path, monkeypatch):
    """Without LD_PRELOAD: the script `lmp` and Python load it, LAMMPS's bare program cannot."""
    monkeypatch.delenv("LD_PRELOAD", raising=False)
    (tmp_path / "plumed.dat").write_text(INPUT)
    (tmp_path / "in.test").write_text(SCRIPT)

    def said(*command, **variables):
        given = environment() | variables
        done = subprocess.run(command, cwd=tmp_path, env=given, capture_output=True, text=True)
        return done.stdout + done.stderr

    assert "2.8752043" in said(BIN / "lmp", "-in", "in.test")  # 3.32 √3/2
    code = "import quorum_md.base.plumed as p, numpy; p.load(p.find_kernel()); print('loaded')"
    assert said(sys.executable, "-c", code) == "loaded\n"
    if runtime := plumed.needed_runtime(plumed.find_kernel()):
        assert Path(runtime).parent == Path(os.environ["PLUMED_KERNEL"]).parent
        assert f"; export LD_PRELOAD={runtime}" in said(LMP, "-in", "in.test")
        assert f"; export LD_PRELOAD={runtime}" in said(
            sys.executable, "-c", f"import numpy; {code}"
        )
        assert "2.8752043" in said(LMP, "-in", "in.test", LD_PRELOAD=runtime)
