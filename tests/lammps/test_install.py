"""Building, finding and reporting the plugin."""

import os
import re
import shlex
import shutil
import subprocess
import sys
import sysconfig
import tempfile
import tomllib
import zipfile
from pathlib import Path

import pytest

from lammps_tools import BIN, LMP, environment, run_lammps
from quorum_md.base import native
from quorum_md.base.native import TABLES_SOURCES, need_compiler
from quorum_md.cli import main
from quorum_md.errors import QuorumError
from quorum_md.lammps import plugin as lammps_plugin

ROOT = Path(__file__).parents[2]
SOURCES = ROOT / "lammps_plugin" / "src"
CMAKE = shutil.which("cmake", path=f"{BIN}:{os.environ['PATH']}") or "cmake"


@pytest.fixture(autouse=True)
def _no_plugin_path(monkeypatch):
    """`import lammps` has set it to the plugin in the user's own cache."""
    monkeypatch.delenv("LAMMPS_PLUGIN_PATH", raising=False)


def test_date_of_lammps():
    assert lammps_plugin.lammps_date("2025.7.22.4.0") == "22 Jul 2025"
    assert lammps_plugin.lammps_date("2026.12.3.0.0") == "3 Dec 2026"


def test_status_build_and_path(capsys):
    assert main(["lammps", "build"]) == 0
    assert main(["lammps"]) == 0
    shown = capsys.readouterr().out
    folder = lammps_plugin.build_folder()
    assert f"plugin            {folder}" in shown
    assert main(["lammps", "path"]) == 0
    assert capsys.readouterr().out.strip() == str(folder)
    assert lammps_plugin.plugin_folder() == str(folder)


def test_build_is_all_that_a_node_without_a_compiler_needs(tmp_path, monkeypatch):
    """The reader of PLUMED inputs too, which is asked before a run."""
    built = lammps_plugin.build()
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path))
    monkeypatch.setenv("CXX", "no-such-compiler")
    shutil.copytree(built, tmp_path / "quorum-md" / built.name)
    with pytest.raises(QuorumError, match=r"PLUMED inputs: no C\+\+ compiler"):
        lammps_plugin.build()


def test_unbuilt_is_empty_and_said(tmp_path, monkeypatch, capsys):
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path))
    assert lammps_plugin.plugin_folder() == ""
    assert main(["lammps"]) == 1
    assert "not built for these versions; run `quorum lammps build`" in capsys.readouterr().out
    assert main(["lammps", "path"]) == 2
    assert "quorum lammps build" in capsys.readouterr().err


def test_a_damaged_plugin_is_left_out_and_said(tmp_path, monkeypatch, capfd):
    """Where it would have ended every `lmp` at its start, or in the middle of a run."""
    built = lammps_plugin.build()
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path))
    copy = tmp_path / "quorum-md" / built.name
    shutil.copytree(built, copy)
    assert lammps_plugin.plugin_folder() == str(copy)
    part = copy / lammps_plugin.TORCH_PART
    os.truncate(part, part.stat().st_size // 2)
    assert lammps_plugin.plugin_folder() == ""
    assert f"left out: {copy}: is damaged; run `quorum lammps build`" in capfd.readouterr().err


def test_an_update_leaves_a_plugin_behind_and_that_is_said(tmp_path, monkeypatch, capfd):
    """On the first rank, by every program that loads LAMMPS; not where somebody else built it."""
    built = lammps_plugin.build()
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path))
    shutil.copytree(built, tmp_path / "quorum-md" / "lammps-former")
    script = tmp_path / "in.test"
    script.write_text("print hello\n")
    command = [BIN / "mpiexec", "-n", "2", BIN / "lmp", "-in", script, "-log", "none"]
    given = {k: v for k, v in os.environ.items() if k != "LAMMPS_PLUGIN_PATH"}
    done = subprocess.run(command, env=given, capture_output=True, text=True, check=True)
    said = [line for line in done.stderr.splitlines() if "pair_style quorum" in line]
    assert len(said) == 1 and "was updated" in said[0] and "`quorum lammps build`" in said[0]
    monkeypatch.setattr(lammps_plugin, "DATA", Path("/of/another/environment"))
    assert lammps_plugin.plugin_folder() == "" and capfd.readouterr().err == ""


def test_scripts_may_leave_the_folder_of_a_relative_path(tmp_path, lj_file):
    """Else the parts of the plugin would be looked for in whatever folder the script goes to."""
    shutil.copytree(lammps_plugin.build(), tmp_path / "plugins")
    (tmp_path / "elsewhere").mkdir()
    script = f"units metal\nshell cd elsewhere\npair_style quorum {lj_file}\n"
    run_lammps(script, tmp_path, plugins=Path("plugins"))


def test_entry_point_never_raises(monkeypatch):
    def broken():
        raise OSError("a disk that went away")

    monkeypatch.setattr(native, "source_folder", broken)
    assert lammps_plugin.plugin_folder() == ""


def test_what_is_missing_is_named(tmp_path, monkeypatch, capsys):
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path))
    with monkeypatch.context() as m:
        m.setenv("CXX", "no-such-compiler")
        with pytest.raises(QuorumError, match=r"no C\+\+ compiler .* set CXX"):
            lammps_plugin.build()
    with monkeypatch.context() as m:
        m.setattr(lammps_plugin, "find_mpi_header", lambda: None)
        with pytest.raises(QuorumError, match="pip install mpich"):
            lammps_plugin.build()
    with monkeypatch.context() as m:
        known = lammps_plugin.installed_version
        m.setattr(lammps_plugin, "installed_version", lambda n: None if n == "lammps" else known(n))
        m.setattr(lammps_plugin, "search_path", lambda: str(tmp_path))
        assert main(["lammps", "build"]) == 2
        assert "quorum-md[lammps,mpi]" in capsys.readouterr().err
    with monkeypatch.context() as m:
        m.setenv("CXX", "false")
        with pytest.raises(QuorumError, match="its messages are in"):
            lammps_plugin.build()
    assert not list((tmp_path / "quorum-md").glob("*-building-*"))


def quick_compiler(folder):
    """The compiler, which does not optimise whatever it is told: in half the time."""
    script = folder / "quick-compiler"
    script.write_text(f'#!/bin/sh\nexec {shlex.join(need_compiler("this test"))} "$@" -O0\n')
    script.chmod(0o755)
    return str(script)


PIP = [sys.executable, "-m", "pip", "--quiet", "--disable-pip-version-check"]


@pytest.fixture(scope="module")
def wheel(tmp_path_factory):
    """A wheel of this source tree."""
    folder = tmp_path_factory.mktemp("wheel")
    skip = shutil.ignore_patterns(".*", "build", "*.egg-info", "__pycache__", "tests", "examples")
    shutil.copytree(ROOT, folder / "source", ignore=skip)
    flags = ["--no-deps", "--no-build-isolation", "-w", folder]
    given = os.environ | {"CXX": quick_compiler(folder)}
    subprocess.run([*PIP, "wheel", ".", *flags], cwd=folder / "source", env=given, check=True)
    return next(folder.glob("*.whl"))


LOAD = """import sys
from ase import Atoms
import quorum_md
from quorum_md.models.load import output_named

site, *names = sys.argv[1:]
assert quorum_md.__file__.startswith(site)
for name in names:
    symbols, bond_A = ("OH2", 0.97) if name.startswith("water") else ("Mo3", 2.7)
    atoms = Atoms(symbols, [(0, 0, 0), (bond_A, 0, 0), (0, bond_A, 0)], cell=[9] * 3, pbc=True)
    if "-" in name:
        print(name, output_named(name)(atoms).sum())
    else:
        print(name, quorum_md.load_potential(name).evaluate([atoms])[0].member_energies_eV[1])
"""
NO_TORCH = """from importlib.machinery import PathFinder
find = PathFinder.find_spec
PathFinder.find_spec = staticmethod(lambda name, *x: None if name == "torch" else find(name, *x))
"""


@pytest.mark.slow
def test_every_shipped_model_loads_from_a_wheel_and_every_potential_without_torch(wheel, tmp_path):
    with zipfile.ZipFile(wheel) as archive:  # auditwheel refuses libraries in .data/purelib
        assert "quorum_md/libquorum_kernel.so" in archive.namelist()
    site = tmp_path / "site"
    subprocess.run([*PIP, "install", "--no-deps", "--target", site, wheel], check=True)
    data = ROOT / "driver" / "quorum_md" / "data"

    def values(script, paths):
        command = [sys.executable, "-c", script, site, *(path.stem for path in paths)]
        given = os.environ | {"PYTHONPATH": str(site)}
        done = subprocess.run(command, cwd=tmp_path, env=given, capture_output=True, text=True)
        assert done.returncode == 0, done.stderr
        return {name: float(x) for name, x in map(str.split, done.stdout.splitlines())}

    every = values(f"import torch\n{LOAD}", data.rglob("*.pt"))
    potentials = values(NO_TORCH + LOAD, data.glob("*.pt"))
    assert "water-dipole" in every and "water" in potentials
    assert potentials == pytest.approx({name: every[name] for name in potentials}, abs=1e-4)
    (notice,) = site.glob("*.dist-info/licenses/NOTICE")
    headings = re.findall(r"(?m)^([a-z].*)\n  \w", notice.read_text("utf-8"))
    assert {name for line in headings for name in line.split(", ")} == every.keys()


@pytest.mark.slow
def test_the_first_run_from_a_wheel_without_torch(wheel, tmp_path):
    """With what without-torch.txt names, but without a compiler and without the source tree."""
    listed = [x for x in (ROOT / "without-torch.txt").read_text().splitlines() if x[0] != "#"]
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    extras = project["optional-dependencies"]
    assert set(listed) < {*project["dependencies"], *extras["ipi"], *extras["plot"]}
    subprocess.run([sys.executable, "-m", "venv", "--without-pip", tmp_path / "env"], check=True)
    (site,) = (tmp_path / "env").glob("lib/*/site-packages")
    for path in Path(sysconfig.get_path("purelib")).iterdir():
        if not re.match("torch|metat|quorum|__editable|distutils", path.name):
            (site / path.name).symlink_to(path)
    programs = tmp_path / "env" / "bin"
    pip = [*PIP, "--python", programs / "python", "install", "--no-deps", "--no-index", wheel]
    subprocess.run(pip, check=True)

    (tmp_path / "run").mkdir()
    given = {k: v for k, v in os.environ.items() if k != "PYTHONPATH"}
    given |= {"CXX": "no-such-compiler", "XDG_CACHE_HOME": str(tmp_path / "cache")}

    def quorum(*words):
        command = [programs / "quorum", *words]
        done = subprocess.run(
            command, cwd=tmp_path / "run", env=given, capture_output=True, text=True
        )
        return done.returncode, done.stdout + done.stderr

    assert quorum("new", "i-pi-npt")[0] == 0
    file = tmp_path / "run" / "npt.xml"
    file.write_text(re.sub("<total_steps>[^<]*", "<total_steps> 200 ", file.read_text()))
    code, said = quorum("i-pi", "npt.xml")
    assert code == 0, said
    code, said = quorum("reweight", "--input", "npt.xml", "--plot", "averages.png", "--verbose")
    assert code == 0 and "32 members" in said and re.search("^volume", said, flags=re.M), said
    code, said = quorum("check", "nbmotaw", "start.xyz")
    assert code == 0 and "compiled kernel" in said, said
    code, said = quorum("fit", "start.xyz", "-o", "model.pt")
    assert code == 2 and "not installed; run `pip install quorum-md`" in said, said


@pytest.mark.slow
def test_wheel_has_the_sources_and_lammps_finds_it(wheel, tmp_path, monkeypatch, lj_file):
    """A wheel, installed beside everything else: the style is there with nothing set."""
    monkeypatch.setenv("CXX", quick_compiler(tmp_path))
    site = tmp_path / "site"
    subprocess.run([*PIP, "install", "--no-deps", "--target", site, wheel], check=True)
    names, here = (
        {path.relative_to(folder) for path in folder.rglob("*.*")}
        for folder in (site / "quorum_md" / "lammps" / "plugin_src", SOURCES)
    )
    assert names == here

    (tmp_path / "in.test").write_text(f"units metal\npair_style quorum {lj_file}\n")
    given = {k: v for k, v in os.environ.items() if k != "LAMMPS_PLUGIN_PATH"}
    given |= {"PYTHONPATH": str(site), "OMP_NUM_THREADS": "1"}
    lmp = [str(BIN / "lmp"), "-in", "in.test", "-log", "none"]

    def run(command):
        return subprocess.run(command, cwd=tmp_path, env=given, capture_output=True, text=True)

    assert run([sys.executable, "-m", "quorum_md.cli", "new", "pin", "new"]).returncode == 0

    # order parameters came compiled
    reference = ROOT / "tests" / "order_parameters" / "reference"
    files = [str(reference / name) for name in ("fccubic.plumed.dat", "lj_solid.extxyz")]
    evaluated = subprocess.run(
        [sys.executable, "-m", "quorum_md.cli", "cv", *files],
        cwd=tmp_path,
        env=given | {"CXX": "no-such-compiler", "XDG_CACHE_HOME": str(tmp_path / "cache")},
        capture_output=True,
        text=True,
    )
    assert "cv.mean      0.8348789" in evaluated.stdout, evaluated.stderr

    # the cache has the plugin of the source tree, which names another folder of data
    before = run(lmp)
    assert "Unrecognized pair style 'quorum'" in before.stdout, before.stdout + before.stderr
    built = run([sys.executable, "-m", "quorum_md.cli", "lammps", "build"])
    assert built.returncode == 0, built.stderr
    assert "LAMMPS loads it by itself" in built.stdout
    after = run(lmp)
    assert after.returncode == 0 and "Loaded 1 plugins" in after.stdout, after.stdout


def test_start_up_is_not_slowed(tmp_path):
    """Without the style: the same output, and no torch in the process (memory within 10 MB)."""
    script = tmp_path / "in.test"
    script.write_text('print "hello"\n')
    with_plugin = environment()
    without = {k: v for k, v in with_plugin.items() if k != "LAMMPS_PLUGIN_PATH"}
    peaks = []
    for env in (without, with_plugin):
        code = (
            "import resource, subprocess, sys\n"
            f"r = subprocess.run([{str(LMP)!r}, '-in', {str(script)!r}, '-log', 'none'], "
            "capture_output=True, text=True)\n"
            "assert r.returncode == 0 and 'hello' in r.stdout, r.stdout + r.stderr\n"
            "print(resource.getrusage(resource.RUSAGE_CHILDREN).ru_maxrss / 1024)\n"
        )
        done = subprocess.run(
            [sys.executable, "-c", code], env=env, capture_output=True, text=True, cwd=tmp_path
        )
        assert done.returncode == 0, done.stderr
        peaks.append(float(done.stdout))
    assert peaks[1] - peaks[0] < 10.0


def configure_with_cmake(folder):
    """For a LAMMPS of one's own; here the headers of the wheel stand for its source tree."""
    headers = lammps_plugin.toolchain().lammps_includes
    tree = folder / "lammps" / "src"
    shutil.copytree(headers[0], tree)
    release = '#define LAMMPS_VERSION "22 Jul 2025"\n#define LAMMPS_UPDATE "Update 4"\n'
    (tree / "version.h").write_text(release)
    configure = [
        *(CMAKE, "-S", str(ROOT / "lammps_plugin"), "-B", str(folder / "build")),
        *(f"-DLAMMPS_SOURCE_DIR={tree.parent}", f"-DPython_EXECUTABLE={sys.executable}"),
        f"-DMPI_INCLUDE_DIR={headers[1]}",
    ]
    subprocess.run(configure, check=True, capture_output=True)
    return folder / "build"


def test_every_source_is_part_of_a_library(tmp_path):
    """CMake builds what `quorum lammps build` does, and configuring finds what it needs."""
    text = (ROOT / "lammps_plugin" / "CMakeLists.txt").read_text()
    units = set(re.findall(r"src/(\w+\.cpp)", text))
    units |= {*TABLES_SOURCES}  # only Python loads this library
    assert units == {path.name for path in SOURCES.glob("*.cpp")}
    included = re.findall(
        r'#include "(.*\.cpp)"', "".join(p.read_text() for p in SOURCES.rglob("*.cpp"))
    )
    below = {path.relative_to(SOURCES).as_posix() for path in SOURCES.glob("*/*.cpp")}
    assert below == set(included)
    build = configure_with_cmake(tmp_path)
    flags = "".join(p.read_text() for p in build.rglob("flags.make"))
    assert "22 Jul 2025" in flags and "Update 4" in flags and "-std=c++17" in flags
    subprocess.run([CMAKE, "-DCMAKE_CXX_STANDARD=20", build], check=True, capture_output=True)
    assert "-std=c++20" in (build / "CMakeFiles/quorum_pair.dir/flags.make").read_text()


@pytest.mark.slow
def test_cmake_builds_the_same(tmp_path):
    build = configure_with_cmake(tmp_path)
    subprocess.run([CMAKE, "--build", str(build)], check=True, capture_output=True)
    with tempfile.TemporaryDirectory(dir=tmp_path) as folder:
        script = Path(folder) / "in.test"
        script.write_text("units metal\npair_style quorum nbmotaw\n")
        env = environment() | {"LAMMPS_PLUGIN_PATH": str(build)}
        done = subprocess.run([str(LMP), "-in", script, "-log", "none"], env=env, cwd=folder)
        assert done.returncode == 0
