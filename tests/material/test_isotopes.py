"""The masses in the file of a crystal become those of its run file."""

from pathlib import Path

import pytest
from ase.build import bulk

from quorum_md.base.files import write_json
from quorum_md.errors import QuorumError, QuorumWarning
from quorum_md.learning.averages.crystal import read_cell
from quorum_md.learning.averages.input import read_learn
from quorum_md.phases.search.search import read_system
from quorum_md.pinning.input import read_pin

LIH, LID, ENRICHED = (6.94, 1.008), (6.94, 2.014), (6.015, 1.008)
READERS = {"phases": lambda path: read_system(path).file, "pin": read_pin}
REST = {"phases": "", "pin": "timestep_fs = 1\n[run]\nproduction_steps = 2000"}


@pytest.fixture(autouse=True)
def folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def masses_of(command, of_file, script="", keys='elements = ["Li", "H"]', phase='file = "a.xyz"'):
    atoms = bulk("LiH", "rocksalt", a=4.0, cubic=True)
    atoms.set_masses(of_file * (8 // len(of_file)))
    atoms.write("a.xyz")
    Path("in.pair").write_text(f"pair_style zero 4\npair_coeff * *\n{script}\n")
    text = f"phases.x = {{ {phase} }}\nstate.temperatures_K = [900, 1000]\n"
    Path("x.toml").write_text(f'{text}[potential]\nscript = "in.pair"\n{keys}\n{REST[command]}')
    return READERS[command]("x.toml").settings.potential.masses_Da


@pytest.mark.parametrize("command", READERS)
def test_masses_of_a_file(command):
    assert masses_of(command, LIH) == ()
    assert masses_of(command, LID) == LID
    assert masses_of(command, ENRICHED) == ENRICHED
    assert masses_of(command, LID, "mass 1 7.016") == (7.016, 2.014)
    assert masses_of(command, LID, "mass 1 7\nmass 2 2") == ()  # the script has them
    assert masses_of(command, LID, keys='elements = ["Li", "H"]\nmasses_Da = [7, 3]') == (7, 3)
    assert masses_of(command, LID, keys='elements = ["Li", "D"]') == pytest.approx(LID, abs=1e-3)


@pytest.mark.parametrize(("of_file", "script"), [(LIH + LID, ""), (LID, "mass 2 1.008")])
def test_masses_that_disagree(of_file, script):
    with pytest.raises(QuorumError, match="H has .*; give masses_Da"):
        masses_of("phases", of_file, script)
    with pytest.warns(QuorumWarning, match="give masses_Da"):
        assert masses_of("pin", of_file, script) == ()


def test_a_pinning_goes_on_with_the_masses_that_it_had():
    Path("pin/job").mkdir(parents=True)
    write_json(Path("pin/job/job.json"), {"status": "running"})
    assert masses_of("pin", LID) == ()


@pytest.mark.parametrize(
    "phase",
    [
        *(f'melt = "{formula}"' for formula in ("D2O", "ND3", "LiT")),
        'structure = "fcc", formula = "D"',
        'structure = "ice-Ih", formula = "D2O"',
    ],
)
def test_a_formula_with_an_isotope_names_the_key(phase):
    with pytest.raises(QuorumError, match="masses_Da"):
        masses_of("phases", LIH, phase=phase)


def test_learn_gives_no_density_of_natural_masses_for_isotopes():
    masses_of("phases", LID)
    Path("dft.py").write_text("from ase.calculators.emt import EMT as calculator")
    text = 'structure.file = "a.xyz"\ndft.calculator = "dft.py:calculator"\n'
    text += 'state.temperatures_K = [300]\naverage = { observable = "density", error = 0.01 }\n'
    Path("learn.toml").write_text(text)
    with pytest.raises(QuorumError, match="has isotopes"):
        read_cell(read_learn("learn.toml"))
