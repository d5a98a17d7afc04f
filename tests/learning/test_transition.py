"""A transition between two crystals as the goal of the loop, and the choice of a method."""

from pathlib import Path

import numpy as np
import pytest
from ase import Atoms
from ase.build import bulk
from dft_tools import change, prepare, run_loop

from quorum_md import QuorumError
from quorum_md.cli import main
from quorum_md.learning.averages.input import read_learn
from quorum_md.learning.averages.runs import by_phases as _by_phases
from quorum_md.learning.common import programs

TABLE = '[transition]\nfile = "bcc.xyz"\nnames = ["fcc", "bcc"]\nk_points = [4, 4, 4]\n'


@pytest.fixture
def folder(tmp_path, monkeypatch):
    monkeypatch.chdir(prepare(tmp_path))
    monkeypatch.setattr(_by_phases, "has_fix_gjf", lambda: True)
    bulk("Cu", "bcc", a=2.87).write("bcc.xyz", format="extxyz")
    bulk("Ag", "bcc", a=3.3).write("silver.xyz", format="extxyz")
    change("learn.toml", "lattice_parameter:fcc", "transition_temperature")
    change("learn.toml", "atoms = 4", "atoms = 4\nk_points = [8, 8, 8]")
    change("learn.toml", '[run]\nengine = "i-pi"\n', TABLE)
    return tmp_path


@pytest.mark.parametrize(
    ("old", "new", "message"),
    [
        ('file = "bcc.xyz"', "", 'for the melt observable = "melting_point"'),
        ("bcc.xyz", "bbc.xyz", "[transition]: file: bbc.xyz is not there"),
        ("bcc.xyz", "silver.xyz", "has Ag, expected Cu"),
        ("bcc.xyz", "cell.xyz", "has the crystal of [structure]"),
        ('"fcc", "bcc"', '"a", "A"', "two different ones"),
        ('"fcc", "bcc"', '"a", "../b"', "two different ones"),
        ("k_points = [4, 4, 4]", "", "here and in [dft]"),
        ("[4, 4, 4]", "[3, 3, 3]", "[transition]: k_points: no cell of 4 atoms"),
        ("[transition]", '[transition]\nmethod = "pinning"', "cannot be pinned"),
        ("[transition]", '[run]\nengine = "i-pi"\n[transition]', "need LAMMPS as the engine"),
        ("transition_temperature", "density", "[transition]: file: is not for this observable"),
        ("[300]", "[300, 400]", "one for a transition temperature"),
        ("[dft]", 'phase = "melt"\n[dft]', "phase: is not for a transition temperature"),
    ],
)
def test_bad_input_starts_nothing(folder, capsys, old, new, message):
    change("learn.toml", old, new)
    assert main(["learn", "learn.toml"]) == 2
    assert message in " ".join(capsys.readouterr().err.split()) and not Path("learn").exists()


def test_both_crystals_get_their_own_k_points_which_must_stay(folder):
    change("learn.toml", "calculations = 9", "calculations = 16")
    change("learn.toml", "error = 0.005", "error = 20")
    code, _, inputs = run_loop(folder)
    assert code == 3 and {len(atoms.info["kpts"]) for atoms in inputs} == {8**3 // 4, 4**3 // 4}
    change("learn.toml", "[4, 4, 4]", "[8, 8, 8]")
    with pytest.raises(QuorumError, match=r"\[transition\]: k_points: has changed"):
        run_loop(folder)


def test_obstacles_to_free_energies_are_known_before_any_run(folder, monkeypatch):
    def obstacle(cell):
        return _by_phases.first_obstacle(read_learn("learn.toml").settings, {"crystal": cell})

    for cell in (bulk("Ar"), bulk("Si"), bulk("NaCl", "rocksalt", a=5.64)):
        assert not obstacle(cell)
    assert "molecules" in obstacle(Atoms("N2", [(0, 0, 0), (0, 0, 1.1)], cell=[4] * 3, pbc=True))
    alloy = bulk("Cu", cubic=True) * 2
    alloy.symbols[np.random.default_rng(0).permutation(32)[:16]] = "Ni"
    assert obstacle(alloy).startswith("crystal is disordered")
    monkeypatch.setattr(_by_phases, "has_fix_gjf", lambda: False)
    assert "fix gjf" in obstacle(bulk("Cu"))


def test_the_fixes_of_lammps_are_read_from_its_help(tmp_path, monkeypatch):
    assert programs.has_fix_gjf.__wrapped__()
    (older := tmp_path / "lmp").write_text("#!/bin/sh\necho '* Fix styles' heat langevin nph\n")
    older.chmod(0o755)
    monkeypatch.setattr(programs, "search_path", lambda: str(tmp_path))
    assert not programs.has_fix_gjf.__wrapped__()
