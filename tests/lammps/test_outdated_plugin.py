"""A command builds an outdated plugin again if it needs it, and otherwise does not mention it."""

import os
import re
import shutil
import subprocess
import tarfile
from pathlib import Path

import pytest

from lammps_tools import BIN
from quorum_md.lammps import plugin
from quorum_md.lammps.scripts import names_plugin

ROOT = Path(__file__).parents[2]
NEWS = "building pair_style quorum again"
PHASES = """[potential]
{potential}
[phases]
bcc = {{ structure = "bcc", formula = "Nb", atoms = 54, lattice_A = 3.3 }}
[state]
temperatures_K = 300
[output]
folder = "{name}"
time_limit = "00:00:01"
"""
MODEL = 'model = "nbmotaw"'
CLASSICAL = "pair_style morse/smooth/linear 6\npair_coeff * * 0.6 1.2 3.1\n"


@pytest.fixture
def start(tmp_path, monkeypatch):
    """A function that starts `quorum phases` with a cache whose plugin is outdated.

    That plugin has today's sources, so a new build compiles only its smallest library.
    """
    built = plugin.build()
    cache = tmp_path / "cache" / "quorum-md"
    shutil.copytree(built, cache / f"{built.name[:-8]}00000000")
    for library in plugin.build_for_python():
        shutil.copytree(library.parent, cache / library.parent.name)
    monkeypatch.setenv("XDG_CACHE_HOME", str(cache.parent))
    monkeypatch.delenv("LAMMPS_PLUGIN_PATH", raising=False)
    monkeypatch.chdir(tmp_path)
    Path("in.classical").write_text(CLASSICAL)
    assert not plugin.is_built()

    def start_phases(potential, *options, name="run", launcher=(), **variables):
        Path(f"{name}.toml").write_text(PHASES.format(potential=potential, name=name))
        words = [*launcher, BIN / "quorum", "phases", f"{name}.toml", *options]
        streams = {"stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
        return subprocess.Popen(words, env=os.environ | variables, text=True, **streams)

    return start_phases


def finish(process):
    said = process.communicate()[0]
    return process.returncode, said


@pytest.mark.slow
def test_commands_that_start_at_once_share_one_build(start):
    Path("in.outer").write_text("include in.inner\n")
    Path("in.inner").write_text("pair_style quorum nbmotaw\npair_coeff * * Nb\n")
    potentials = {"model": MODEL, "script": 'script = "in.outer"'}
    ends = [*map(finish, [start(x, "--check", name=name) for name, x in potentials.items()])]
    assert [code for code, _ in ends] == [0, 0], ends
    assert any(NEWS in said for _, said in ends) and plugin.is_built()


@pytest.mark.slow
@pytest.mark.usefixtures("start")
def test_a_stored_replica_exchange_continues():
    with tarfile.open(ROOT / "tests/stored/0.6.0/workflows/remd_driven.tar.xz") as content:
        content.extractall(filter="data")
    words = [BIN / "quorum", "remd", "remd_driven/run.toml", "--resume"]
    done = subprocess.run(words, capture_output=True, text=True)
    assert done.returncode == 0 and done.stderr.count(NEWS) == 1, done.stderr


@pytest.mark.slow
def test_a_command_builds_before_it_launches_its_ranks(start):
    code, said = finish(start(MODEL, "--ranks", "2"))
    assert code == 3 and said.count(NEWS) == 1 and "starting 2 MPI ranks" in said, said


@pytest.mark.slow
@pytest.mark.parametrize("options", [["--check"], ["--ranks", "2"]], ids=["one", "two"])
def test_a_command_without_a_model_says_nothing(start, options):
    code, said = finish(start('script = "in.classical"', *options))
    assert code in (0, 3) and "pair_style quorum" not in said and not plugin.is_built(), said


@pytest.mark.slow
@pytest.mark.parametrize(
    "keys", [{"CXX": "no-compiler"}, {"launcher": [BIN / "mpiexec", "-n", "2"]}], ids=["cxx", "mpi"]
)
def test_a_command_that_cannot_build_gives_the_advice(start, keys):
    code, said = finish(start(MODEL, **keys))
    assert code == 2 and "run `quorum lammps build`" in said and NEWS not in said, said


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("pair_style quorum nbmotaw", True),
        ("units metal\npair_style hybrid/scaled 0.5 eam &\n 0.5 quorum a.pt\n", True),
        ("fix swaps all quorum/swap 10 1 1 300", True),
        ("include in.loop", False),
        ("include in.outer", True),
        ("pair_style eam  # pair_style quorum is slower", False),
        ("compute members all pair quorum", False),
        ("if \"$a > 1\" then 'pair_style quorum a.pt'", True),
        ("region quorum_box block 0 1 0 1 0 1", False),
    ],
)
def test_the_commands_that_need_the_plugin(text, expected, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("in.loop").write_text("include in.loop\ninclude in.missing\n")
    Path("in.outer").write_text("include in.inner\n")
    Path("in.inner").write_text("fix bias all quorum/bias plumed.dat\n")
    assert names_plugin(text) is expected


def test_every_way_to_install_gets_the_releases_of_the_tests():
    """Otherwise a later command of pip may change one, and so outdate the plugin."""
    pins = dict(re.findall(r"(?m)^([\w-]+)==(\S+)$", (ROOT / "constraints.txt").read_text()))
    assert {*plugin.NEEDED} <= pins.keys()
    for name, version in re.findall(r'"([\w-]+)==([^"]+)"', (ROOT / "pyproject.toml").read_text()):
        assert name in ("ruff", "mypy") or pins[name] == version
    calls = re.findall(r"(?m)^\t\$\(PIP\) (.*)", (ROOT / "Makefile").read_text())
    assert calls and all("-c constraints.txt" in x or x == "--no-deps -e ." for x in calls)
