"""Commands that only look leave all files as they are, whatever a PLUMED input writes."""

import ctypes.util
import gc
import re
import sys
from pathlib import Path
from types import SimpleNamespace

import pytest
from ase import Atoms

from ipi_tools import argon, direct, simulation, system
from quorum_md.cli import main
from quorum_md.errors import QuorumError
from quorum_md.ipi import BIAS_FILE
from quorum_md.order_parameters import find_kernel, open_variables
from quorum_md.order_parameters.pinned import PlumedVariable, named

HEAD = "RESTART\nUNITS LENGTH=A ENERGY=eV\nd: DISTANCE ATOMS=1,2\n"
METAD = "m: METAD ARG=d SIGMA=0.05 HEIGHT=0.01 PACE=1 "
HILLS = "#! FIELDS time d sigma_d height biasf\n#! SET multivariate false\n0 2.8 0.05 0.25 -1\n"
DIMER = Atoms("Ar2", [[0, 0, 0], [2.8, 0, 0]], cell=[20] * 3, pbc=True)


class Kernel:
    """A stand-in for PLUMED. Its bias is the sum of the heights in the file of hills, and it
    appends to every file that an action names, at each step and at its end."""

    def __init__(self, kernel):
        self.files, self.bias, self.values = [], 0.0, None

    def cmd(self, command, value=None):
        if command == "readInputLine":
            words = {k: v.strip("{}") for k, v in re.findall(r"(\w+)=(\{.*?\}|\S+)", value)}
            if value.startswith("PRINT"):
                self.values = Path(words["FILE"])
            elif "METAD" in value:
                hills = Path(words.get("WALKERS_DIR", ""), words.pop("FILE", "HILLS"))
                hills = Path(f"{hills}.0") if "WALKERS_DIR" in words else hills
                self.bias = float(hills.read_text().splitlines()[2].split()[3])
                self.files.append(hills)
            if not value.startswith("PRINT"):
                self.files += [Path(name) for key, name in words.items() if "FILE" in key]
        elif command == "calc":
            self.finalize()
            with self.values.open("a") as file:
                file.write(f"#! FIELDS time x\n0 {self.bias}\n")
        elif command == "getBias":
            value[0] = self.bias

    def finalize(self):
        for path in self.files:
            with path.open("a") as file:
                file.write("1 9 0.05 0.01 -1\n")


@pytest.fixture(params=["stand-in", pytest.param("real", marks=pytest.mark.plumed)])
def files(request, tmp_path, monkeypatch):
    """Works in the folder of a run; returns a function that reads all files around it."""
    if request.param == "stand-in":
        monkeypatch.setenv("PLUMED_KERNEL", ctypes.util.find_library("m"))
        monkeypatch.setitem(sys.modules, "plumed", SimpleNamespace(Plumed=Kernel))
    elif find_kernel() is None:
        pytest.skip("no PLUMED kernel")
    for name in ("run/HILLS", "run/out/H", "run/grid", "H", "a b/H", "walkers/HILLS.0"):
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).write_text(HILLS)
    (tmp_path / "walkers/HILLS.1").touch()
    monkeypatch.chdir(tmp_path / "run")
    Path("link").symlink_to("../H")
    DIMER.write("dimer.extxyz")

    def contents():
        gc.collect()  # kernels end
        return {path: path.is_file() and path.read_bytes() for path in tmp_path.rglob("*")}

    return contents


@pytest.mark.parametrize(
    "words",
    [
        "",
        "FILE=out/H",
        "FILE=../H",
        "FILE=link",
        "FILE=ROOT/H",
        "FILE={ROOT/a b/H}",
        f"FILE={'../' * 40}ROOT/H",
        "WALKERS_N=2 WALKERS_ID=0 WALKERS_DIR=../walkers WALKERS_RSTRIDE=1",
        "GRID_MIN=1 GRID_MAX=5 GRID_BIN=400 GRID_WFILE=grid GRID_WSTRIDE=1",
        "\nDUMPATOMS ATOMS=1,2 FILE=new.xyz\nDUMPFORCES ARG=d FILE=ROOT/new",
    ],
)
def test_cv_reads_hills_and_writes_nothing(files, tmp_path, capsys, words):
    words = words.replace("ROOT", str(tmp_path))
    Path("plumed.dat").write_text(f"{HEAD}{METAD}{words}\nPRINT ARG=m.bias FILE=COLVAR\n")
    before = files()
    assert main(["cv", "plumed.dat", "dimer.extxyz"]) == 0
    assert float(capsys.readouterr().out.split()[-1]) == pytest.approx(0.25, rel=1e-3)
    assert files() == before and Path.cwd() == tmp_path / "run"


def test_a_run_writes_its_hills(files):
    Path("plumed.dat").write_text(f"{HEAD}{METAD}\nPRINT ARG=m.bias\n")
    before, variables = files(), open_variables("plumed.dat")
    for _ in range(3):
        variables.evaluate(DIMER)
    del variables
    assert files() != before


def test_an_input_within_an_input_is_refused(files, capsys):
    Path("plumed.dat").write_text(f"{HEAD}PLUMED FILE=other.dat\n")
    assert main(["cv", "plumed.dat", "dimer.extxyz"]) == 2
    assert "line 4: [PLUMED] runs another input" in capsys.readouterr().err


def test_check_of_i_pi(files, lj_file):
    Path("plumed.dat").write_text(f"{HEAD}{METAD}\nPRINT ARG=m.bias\n")
    argon().write("start.xyz")
    field = f"""<ffdirect name='bias'> <pes>custom</pes> <pes_path>{BIAS_FILE}</pes_path>
        <parameters> {{plumed: plumed.dat, template: start.xyz}} </parameters> </ffdirect>"""
    text = simulation(force_field=direct(model=lj_file) + field, systems=system())
    bias = "<bias> <force forcefield='bias'/> </bias></ensemble>"
    Path("input.xml").write_text(text.replace("</ensemble>", bias))
    before = files()
    assert main(["i-pi", "input.xml", "--check"]) == 0
    assert files() == before


def test_variable_of_pinning(files):
    Path("plumed.dat").write_text(f"{HEAD}DUMPATOMS ATOMS=1,2 FILE=new.xyz\n")
    assert "DUMPATOMS" not in named("plumed.dat", "d").biased(1.0, 0.0)
    Path("plumed.dat").write_text(HEAD + METAD)
    with pytest.raises(QuorumError, match="line 4: is a bias; remove METAD"):
        named("plumed.dat", "d")
    before = files()
    PlumedVariable("plumed.dat", "d").evaluate(DIMER)
    assert files() == before
