"""`quorum learn --check` refuses all that can be known before the first calculation."""

import re
import sys
from pathlib import Path

import pytest
from dft_tools import change

from quorum_md.cli import main
from quorum_md.errors import QuorumError, QuorumWarning
from quorum_md.lammps import plugin
from quorum_md.learning.averages.input import read_learn
from quorum_md.learning.averages.plan import check_programs

CALCULATOR = 'calculator = "dft.py:calculator"'


@pytest.fixture(autouse=True)
def template(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    main(["new", "learn"])


@pytest.mark.parametrize(
    "name, old, new, said",
    [
        ("learn.toml", "lattice_parameter:fcc", "latice_parameter:fcc", 'mean "lattice_parameter"'),
        ("learn.toml", "lattice_parameter:fcc", "lattice_parameter:bcc", "crystal bcc"),
        ("learn.toml", "lattice_parameter:fcc", "rdf:Cu-Cu", "numbers"),
        ("learn.toml", "lattice_parameter:fcc", "Enthalpy", "column 'Enthalpy'"),
        ("learn.toml", "lattice_parameter:fcc", "melting point", 'mean "melting_point"'),
        ("learn.toml", "lattice_parameter:fcc", "mine.py:ratio", "mine.py"),
        ("learn.toml", "dft.py:", "dtf.py:", "dtf.py is not there"),
        ("learn.toml", '# results = "labels', 'results = "old', "old.extxyz is not there"),
        ("learn.toml", '# python = "/usr/bin/', 'python = "/no/', "/no/python3 cannot be started"),
        ("learn.toml", CALCULATOR, 'command = "no-dft {input} {output}"', "no-dft cannot be"),
        ("learn.toml", CALCULATOR, 'command = "sh no.sh {input} {output}"', "no.sh is not there"),
        ("learn.toml", CALCULATOR, 'command = "cat < {input} > {output}"', "no shell"),
        ("learn.toml", CALCULATOR, 'command = "sh -c \'{input} {output}"', "quotes"),
        ("learn.toml", "# [run]\n# atoms = 64 ", "[run]\natoms = 1000000000", "at most"),
        ("learn.toml", "atoms = 8 ", "atoms = 2", "the cell has 4"),
        ("learn.toml", "# k_points = [8, 8, 8]", "k_points = [3, 3, 3]", "multiples of 2"),
        ("learn.toml", 'folder = "learn"', 'folder = "dft.py/learn"', "no folder"),
        ("cell.xyz", 'Lattice="3.6 0.0 0.0 0.0 3.6 0.0 0.0 0.0 3.6"', "", "cell"),
        ("cell.xyz", "Cu 0.0 1.8 1.8", "Cu 0.0 3.6 3.6", "less than 0.5 Å apart"),
    ],
)
def test_a_mistake_is_refused_before_any_calculation(name, old, new, said, capsys):
    change(name, old, new)
    for options in (["--check"], []):
        assert main(["learn", "learn.toml", *options]) == 2
        assert said in capsys.readouterr().err and not Path("learn").exists()


def test_the_plane_of_a_melting_point_is_checked(capsys):
    for old, new in [
        ("lattice_parameter:fcc", "melting_point"), ("300, 600", "1300"),
        ("atoms = 8 ", "atoms = 16"), ('# interface = "100"', 'interface = "000"'),
    ]:  # fmt: skip
        change("learn.toml", old, new)
    assert main(["learn", "learn.toml", "--check"]) == 2
    assert "learn.toml: [phases]: fcc: interface" in capsys.readouterr().err


def test_only_a_transition_needs_mpi(monkeypatch):
    monkeypatch.setattr("quorum_md.learning.common.programs.has_mpi", lambda: False)
    check_programs(read_learn("learn.toml"))
    change("learn.toml", "lattice_parameter:fcc", "melting_point")
    change("learn.toml", "300, 600", "1300")
    with pytest.raises(QuorumError, match="MPI library is missing"):
        check_programs(read_learn("learn.toml"))


def test_hydrogen_needs_a_shorter_time_step(capsys):
    """With the default, runs of dense hydrogen explode, which the loop takes for a lack of data."""
    change("learn.toml", "lattice_parameter:fcc", "density")
    assert main(["learn", "learn.toml", "--check"]) == 0
    assert "timestep_fs" not in capsys.readouterr().err
    change("cell.xyz", "Cu 0.0 1.8 1.8", "H 0.0 1.8 1.8")
    with pytest.warns(QuorumWarning, match=r"\[potential\]: timestep_fs: got 2, expected 1 or"):
        check_programs(read_learn("learn.toml"))
    change("learn.toml", "# [potential]", "[potential]\ntimestep_fs = 0.5")
    check_programs(read_learn("learn.toml"))


def test_a_plugin_that_cannot_be_built_is_told(monkeypatch, capsys):
    def toolchain():
        raise QuorumError("LAMMPS plugin: no compiler")

    monkeypatch.setattr(plugin, "is_built", lambda: False)
    monkeypatch.setattr(plugin, "toolchain", toolchain)
    assert main(["learn", "learn.toml", "--check"]) == 2
    assert "no compiler" in capsys.readouterr().err


def test_the_calculator_is_loaded(capsys):
    change("dft.py", "ase.calculators", "ase.calculater")
    assert main(["learn", "learn.toml", "--check"]) == 2
    assert "No module named 'ase.calculater'" in capsys.readouterr().err


def test_one_calculation_tells_the_time_and_the_budget_is_judged(capsys):
    """The trial is not kept, so that the settings may still change."""
    dft = Path(__file__).with_name("pair_dft.py").read_text()
    Path("pair_dft.py").write_text(dft)
    change(
        "learn.toml", CALCULATOR, f'command = "{sys.executable} pair_dft.py {{input}} {{output}}"'
    )
    change("learn.toml", "= 150", "= 63")
    assert main(["learn", "learn.toml", "--check", "--dft"]) == 3
    said = capsys.readouterr().out
    assert re.search(r"it took .*forces, stress\n.*2 at once: .* for the 64 calculations", said)
    assert "allow 64 or more" in said and not Path("learn/labels.extxyz").exists()
    assert len(Path("calls.txt").read_text().splitlines()) == 1
    change("learn.toml", "= 63", "= 64")
    assert main(["learn", "learn.toml", "--check"]) == 0
