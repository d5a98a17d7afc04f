"""The plugin for a LAMMPS that is not pip's, for all users of a machine, and under launchers."""

import os
import shutil
import subprocess
import sys
import zipfile
from pathlib import Path

import pytest

from lammps_tools import LMP, NIOBIUM, environment
from quorum_md.base import native, programs
from quorum_md.cli import main
from quorum_md.errors import QuorumError
from quorum_md.lammps import plugin, trial
from quorum_md.lammps import program as lammps_program

HELP = """
Large-scale Atomic/Molecular Massively Parallel Simulator - 22 Jul 2025 - Update 5

C++ standard: C++17
MPI v3.1: Open MPI v5.0.11, package: Open MPI Distribution
-DLAMMPS_SMALLBIG
Installed packages:

KSPACE PLUGIN PLUMED
"""
RUN = f"""{NIOBIUM}
pair_style quorum nbmotaw
pair_coeff * * Nb
run 0
"""


@pytest.fixture(autouse=True)
def _no_plugin_path(monkeypatch):
    monkeypatch.delenv("LAMMPS_PLUGIN_PATH", raising=False)


def script(path, text):
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(f"#!/bin/sh\n{text}\n")
    path.chmod(0o755)
    return path


def installed(prefix, text=HELP, mpi="#define OPEN_MPI 1"):
    """An installation whose `lmp` prints a help text."""
    (prefix / "include").mkdir(parents=True)
    (prefix / "include" / "mpi.h").write_text(mpi)
    return script(prefix / "bin" / "lmp", f"cat <<END\n{text}END")


def headers(folder, update=None):
    folder.mkdir(parents=True)
    for name in ("lammps.h", "pair.h"):
        (folder / name).touch()
    if update is not None:
        lines = '#define LAMMPS_VERSION "22 Jul 2025"', f'#define LAMMPS_UPDATE "{update}"'
        (folder / "version.h").write_text("\n".join(lines))
    return folder


def test_the_build_follows_the_help_text(tmp_path):
    text = HELP.replace("C++17", "C++20").replace("SMALLBIG", "BIGBIG")
    lmp, own = installed(tmp_path, text), headers(tmp_path / "include" / "lammps")
    tools = plugin.toolchain(lmp)
    assert tools.lammps_includes == (own, tmp_path / "include")
    calls = plugin.commands(tools, tmp_path)
    for call in (calls[0], next(call for call in calls if "pair.cpp" in call)):
        assert [word for word in call if word.startswith("-std=")][-1] == "-std=c++20"
        assert "-DLAMMPS_BIGBIG" in call
    assert '-DQUORUM_LAMMPS_UPDATE="Update 5"' in calls[0]
    assert plugin.build_folder(lmp) != plugin.build_folder()


@pytest.mark.parametrize(
    ("old", "new", "sentence"),
    [
        ("PLUGIN", "", "cannot load plugins; take a LAMMPS with PKG_PLUGIN=on"),
        ("Open MPI v5.0.11, package: Open MPI", "LAMMPS MPI STUBS", "was built without MPI"),
        ("22 Jul 2025", "2 Aug 2023", "take 29 Aug 2024 or a later one"),
        ("Massively", "", "names no release of LAMMPS"),
        ("Update 5", "Development", "has no headers; give the source tree that it was built from"),
    ],
)
def test_a_lammps_that_cannot_be_served(tmp_path, capsys, old, new, sentence):
    lmp = installed(tmp_path, HELP.replace(old, new))
    assert main(["lammps", "build", "--lmp", str(lmp)]) == 2
    said = capsys.readouterr().err
    assert sentence in said and "pip install" not in said


def test_mpi_is_that_of_the_program(tmp_path, monkeypatch):
    lmp = installed(tmp_path / "lammps", mpi="#define MPICH 1")
    monkeypatch.setenv("PATH", f"{tmp_path}/mpi/bin:{os.environ['PATH']}")
    script(tmp_path / "mpi/bin/mpicxx", f"echo g++ -I{tmp_path}/mpi/include -lmpi")
    with pytest.raises(QuorumError, match="no mpi.h of Open MPI.*put the mpicxx of that MPI first"):
        plugin.toolchain(lmp)
    installed(tmp_path / "mpi")
    assert plugin.toolchain(lmp).lammps_includes[1] == tmp_path / "mpi/include"


def test_a_source_tree_must_be_of_the_program(tmp_path):
    lmp = installed(tmp_path / "lammps")
    right, _ = headers(tmp_path / "a/src", "Update 5"), headers(tmp_path / "b/src", "Update 4")
    assert plugin.toolchain(lmp, tmp_path / "a").lammps_includes[0] == right
    with pytest.raises(QuorumError, match="is LAMMPS 22 Jul 2025 Update 4, but .* is .* Update 5"):
        plugin.toolchain(lmp, tmp_path / "b")
    with pytest.raises(QuorumError, match="no src/pair.h; .* tag stable_22Jul2025_update5"):
        plugin.toolchain(lmp, tmp_path)
    # the tree in which a program was built needs no option
    assert plugin.toolchain(installed(tmp_path / "a")).lammps_includes[0] == right


def test_headers_come_from_the_wheel_of_the_same_update(tmp_path, monkeypatch):
    for name, value in {"XDG_CACHE_HOME": tmp_path, "PIP_FIND_LINKS": tmp_path}.items():
        monkeypatch.setenv(name, str(value))
    monkeypatch.setenv("PIP_NO_INDEX", "1")
    for version in ("2025.7.22.5.0", "2025.7.22.6.0"):
        with zipfile.ZipFile(tmp_path / f"lammps-{version}-py3-none-any.whl", "w") as wheel:
            facts = f"Metadata-Version: 2.1\nName: lammps\nVersion: {version}\n"
            wheel.writestr(f"lammps-{version}.dist-info/METADATA", facts)
            wheel.writestr(f"lammps-{version}.dist-info/WHEEL", "Wheel-Version: 1.0\n")
            for name in ("lammps.h", "pair.h"):
                wheel.writestr(f"lammps/include/lammps/{name}", version)
    program = lammps_program.ask(installed(tmp_path / "lammps"))
    assert lammps_program.fetch_headers(program) == "2025.7.22.5.0"
    assert (lammps_program.wheel_folder(program) / "pair.h").read_text() == "2025.7.22.5.0"


def test_the_trial_sees_a_wrong_number(tmp_path, monkeypatch):
    for name, value in environment().items():
        monkeypatch.setenv(name, value)
    trial.try_plugin(LMP, str(plugin.build()))
    wrong = script(tmp_path / "lmp", f"sed -i s/AT=2/AT=2.01/ bias.dat; exec '{LMP}' \"$@\"")
    with pytest.raises(QuorumError, match="the energy in LAMMPS differs from that in Python"):
        trial.try_plugin(wrong, str(plugin.build()))


def test_a_plugin_that_fails_its_trial_is_not_kept(tmp_path, monkeypatch):
    built, lmp = plugin.build(), installed(tmp_path)
    headers(tmp_path / "include" / "lammps")
    monkeypatch.setattr(plugin, "commands", lambda _, x: [["cp", *built.iterdir(), x]])

    def fails(*_):
        raise QuorumError("a force differs")

    monkeypatch.setattr(trial, "try_plugin", fails)
    with pytest.raises(QuorumError, match=r"\(a force differs\); .* with --source DIR"):
        plugin.build(lmp=lmp)
    assert not plugin.build_folder(lmp).exists()


def test_a_failed_build_suggests_the_source_tree(tmp_path, monkeypatch):
    lmp = installed(tmp_path)
    headers(tmp_path / "include" / "lammps")
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    monkeypatch.setattr(plugin, "commands", lambda *_: [["false"]])
    with pytest.raises(QuorumError, match=r"build.log; .* with --source DIR"):
        plugin.build(lmp=lmp)


def test_a_plugin_in_the_path_of_lammps_serves(tmp_path, monkeypatch, capsys):
    (tmp_path / "build").mkdir()
    shutil.copy(plugin.build() / plugin.PLUGIN, tmp_path / "build")
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path))
    monkeypatch.chdir(tmp_path)
    assert not plugin.is_built()
    monkeypatch.setenv("LAMMPS_PLUGIN_PATH", "elsewhere:build")
    assert plugin.is_built() and main(["lammps", "path"]) == 0
    assert capsys.readouterr().out.strip() == str(tmp_path / "build")
    plugin.export_plugin_path()  # for jobs in other folders
    assert os.environ["LAMMPS_PLUGIN_PATH"] == f"{tmp_path}/elsewhere:{tmp_path}/build"


def test_a_plugin_built_after_the_import_of_lammps_serves(tmp_path):
    plugin.build()
    program = f"""
import os
from pathlib import Path
from mpi4py import MPI
import lammps
from quorum_md.lammps.replica import Replica

os.environ["XDG_CACHE_HOME"] = {os.environ["XDG_CACHE_HOME"]!r}
Replica(MPI.COMM_SELF, "state", Path("log"), {{}}).open()
assert lammps.lammps(cmdargs=["-log", "none"]).has_style("pair", "quorum")
"""
    empty_cache = os.environ | {"XDG_CACHE_HOME": str(tmp_path)}
    subprocess.run([sys.executable, "-c", program], env=empty_cache, cwd=tmp_path, check=True)


def test_one_build_serves_all_users(tmp_path, monkeypatch):
    """They need no compiler and no cache, for LAMMPS, i-PI or ASE."""
    plugin.build()
    monkeypatch.setattr(native, "SHARED", tmp_path / "libs")
    before = os.umask(0o077)
    try:
        assert main(["lammps", "build", "--shared"]) == 0
    finally:
        os.umask(before)
    files = [tmp_path / "libs", *(tmp_path / "libs").rglob("*")]
    assert {path.stat().st_mode & 0o777 for path in files} == {0o755}
    monkeypatch.setenv("XDG_CACHE_HOME", "/dev/null")
    monkeypatch.setenv("CXX", "no-such-compiler")
    assert Path(plugin.plugin_folder()).parent == tmp_path / "libs"
    for library in (native.open_order_library(), native.open_kernel_library()):
        assert Path(library._name).parents[1] == tmp_path / "libs"
    assert plugin.build() == plugin.build_folder()
    with pytest.raises(QuorumError, match="is built for all users; its owner can give --shared"):
        plugin.build(force=True)


def test_advice_replaces_no_installed_program(tmp_path, monkeypatch):
    monkeypatch.setattr(sys, "prefix", str(tmp_path))
    monkeypatch.setenv("PATH", "")
    assert "pip install 'quorum-md[lammps,mpi]'" in programs.how_to_install_lammps()
    script(tmp_path / "bin/lmp", "")
    assert "make install-python" in programs.how_to_install_lammps()
    script(tmp_path / "conda-meta/mpi-1.0.1-openmpi.json", "")
    assert "conda install" in programs.how_to_install_lammps()


def run(folder, **variables):
    (folder / "in.test").write_text(RUN)
    given = environment() | variables
    command = [LMP, "-in", "in.test"]
    done = subprocess.run(command, cwd=folder, env=given, capture_output=True, text=True)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def test_a_lammps_with_a_blas_in_copies(tmp_path):
    """torch keeps its own BLAS; and `srun -n 2` without PMI has started this LAMMPS twice."""
    (tmp_path / "blas.cpp").write_text('extern "C" void cblas_sgemm_batch() { __builtin_trap(); }')
    compiler = native.need_compiler("this test")
    subprocess.run([*compiler, "-shared", "blas.cpp", "-o", "blas.so"], cwd=tmp_path, check=True)
    said = run(tmp_path, LD_PRELOAD=str(tmp_path / "blas.so"), SLURM_STEP_NUM_TASKS="2")
    assert said.count("2 processes were started, but each is a LAMMPS of its own") == 1
    assert "processes were" not in run(tmp_path, SLURM_STEP_NUM_TASKS="2", SLURM_PTY_PORT="1")


def test_lammps_in_python_needs_no_import_of_mpi4py():
    code = "from lammps import lammps; print(lammps(cmdargs=['-log', 'none']).get_natoms())"
    given = {name: x for name, x in os.environ.items() if name != "LD_LIBRARY_PATH"}
    done = subprocess.run([sys.executable, "-c", code], env=given, capture_output=True, text=True)
    assert done.returncode == 0, done.stderr


def test_cores_and_files_without_the_calls_of_linux(tmp_path, monkeypatch):
    from quorum_md.base.files import write_atomically
    from quorum_md.models.committee import scratch_file

    for name in ("sched_getaffinity", "O_TMPFILE", "memfd_create"):
        monkeypatch.delattr(os, name)
    assert programs.n_cores() == os.cpu_count()
    write_atomically(tmp_path / "a", "text")
    assert [path.read_text() for path in tmp_path.iterdir()] == ["text"]
    with scratch_file() as (file, name):
        Path(name).write_text("model")
        assert file.read() == b"model"
