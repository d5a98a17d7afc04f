"""A file that a script names is sought beside that script before the folder of LAMMPS."""

from pathlib import Path

import pytest

import remd_tools
from quorum_md.cli import main

# the cohesive energy is 2ε = 5.2 eV; that of the file of LAMMPS is 4.34 eV
SW = "Si Si Si 2.6 2.0951 1.8 21.0 1.2 -0.333333333333 7.049556277 0.6022245584 4.0 0.0 0.0\n"
PHASES = """[potential]
script = "own files/in.potential"
[state]
temperatures_K = 300
[phases]
diamond = { structure = "diamond", formula = "Si", atoms = 64 }
"""


@pytest.fixture
def own(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (folder := Path("own files")).mkdir()
    (folder / "Si.sw").write_text(SW)
    (folder / "in.potential").write_text("pair_style sw\ninclude in.coefficients\n")
    (folder / "in.coefficients").write_text("pair_coeff * * Si.sw Si\n")
    return folder


def test_the_file_that_is_taken_is_named(own, capsys):
    Path("phases.toml").write_text(PHASES)
    assert main(["phases", "phases.toml", "--check"]) == 0
    assert "own files/Si.sw\n" in capsys.readouterr().out
    (own / "Si.sw").write_text(SW.replace("2.6", "x"))
    assert main(["phases", "phases.toml", "--check"]) == 2
    assert "own files/Si.sw, so check that file" in capsys.readouterr().err
    (own / "Si.sw").unlink()
    assert main(["phases", "phases.toml", "--check"]) == 0
    assert "Si.sw of LAMMPS" in capsys.readouterr().out


def test_replica_exchange_runs_that_file(own, tmp_path):
    structure = "units metal\nlattice diamond 5.431\nregion b block 0 2 0 2 0 2\ncreate_box 1 b\n"
    structure += "create_atoms 1 box\nmass 1 28.085\n"
    script = f'include "{own}/in.potential"\n{remd_tools.THERMOSTATS["langevin"]}'
    tables = {"lammps": {"elements": ["Si"]}, "states": {"temperatures_K": [10, 11]}}
    remd_tools.write_run(tmp_path, structure, script, **tables)
    assert "own files/Si.sw" in remd_tools.remd(tmp_path)
    assert remd_tools.rows(tmp_path)["energy_eV"] / 64 == pytest.approx(-5.2, abs=0.005)
