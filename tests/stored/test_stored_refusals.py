"""A folder continues with a warning if it was begun with input that a new folder refuses.

Correcting that input would make the folder refuse its potential.
"""

import shutil
from pathlib import Path

import pytest
from test_stored_workflows import unpacked

from quorum_md.cli import main
from quorum_md.lammps import atom_types
from quorum_md.lammps.box_probe import read_probed_frame
from quorum_md.lammps.plugin import build
from quorum_md.phases import analyse
from quorum_md.phases.sampling import checks
from quorum_md.pinning import probe

HERE = Path(__file__).parent
# script, keys of [potential] and of the crystal, and words of the refusal
WRONG_ORDER = (
    'variable order string "C Si"\npair_style tersoff\npair_coeff * * SiC.tersoff ${order}\n'
    "mass 1 28.085\nmass 2 12.011\ntimestep 0.001\n",
    'elements = ["Si", "C"]',
    'structure = "zincblende"\nformula = "SiC"\nlattice_A = 4.33',
    "give both in one order",
)
NET_CHARGE = (
    "pair_style born/coul/dsf 0.3 7.0\npair_coeff * * 0.2 0.317 2.755 0 0\npair_modify shift yes\n"
    "set type 1 charge 1.0\nset type 2 charge -0.9\nmass 1 22.99\nmass 2 35.45\ntimestep 0.002\n",
    'elements = ["Na", "Cl"]\natom_style = "charge"',
    'structure = "rocksalt"\nformula = "NaCl"\nlattice_A = 5.7',
    "expected a neutral box",
)
PHASES = """[phases.crystal]
{crystal}
atoms = 64
[state]
temperatures_K = 300
[goal]
most_steps = 1000
"""
PIN = """[crystal]
{crystal}
[box]
repeats = [2, 2, 4]
[state]
temperatures_K = [300]
[run]
production_steps = 200
bulk_steps = 200
equilibration_steps = 20
interval_steps = 10
block_steps = 100
"""
REMD = """[states]
temperatures_K = [300, 320]
[lammps]
structure = "in.structure"
script = "in.bath"
[exchange]
attempts = 2
steps = 2
[run]
seed = 1
"""
STRUCTURE = """units metal
lattice diamond 4.33
region box block 0 2 0 2 0 2
create_box 2 box
create_atoms 1 box basis 5 2 basis 6 2 basis 7 2 basis 8 2
mass 1 28.085
mass 2 12.011
velocity all create ${temperature} ${seed}
"""
BATH = "fix move all nve\nfix bath all langevin ${temperature} ${temperature} 0.5 ${seed}\n"


@pytest.mark.parametrize(
    ("command", "tables", "fault"),
    [
        pytest.param("phases run.toml", PHASES, WRONG_ORDER, id="phases-order"),
        pytest.param("phases run.toml", PHASES, NET_CHARGE, id="phases-charge"),
        pytest.param("pin run run.toml --only 1", PIN, WRONG_ORDER, id="pin-order"),
        pytest.param("pin run run.toml --only 1", PIN, NET_CHARGE, id="pin-charge"),
        pytest.param("remd run.toml", REMD, WRONG_ORDER, id="remd-order"),
    ],
)
def test_only_a_new_folder_is_refused(command, tables, fault, tmp_path, monkeypatch, capsys):
    script, keys, crystal, words = fault
    monkeypatch.chdir(tmp_path)
    Path("in.potential").write_text(script)
    Path("in.structure").write_text(STRUCTURE)
    Path("in.bath").write_text(BATH)
    potential = f'[potential]\nscript = "in.potential"\n{keys}\n'
    Path("run.toml").write_text(potential + tables.format(crystal=crystal))
    assert main(command.split()) == 2
    assert words in capsys.readouterr().err
    shutil.rmtree(command.split()[0], ignore_errors=True)
    with monkeypatch.context() as former:  # releases up to 0.5.0 had neither check, nor a probe
        former.setattr(atom_types, "describe_wrong_order", lambda *_: "")
        for module in checks, probe:
            former.setattr(module, "describe_net_charge", lambda *_: "")
        assert main(command.split()) == 0
    for path in Path().rglob("probe.json"):
        path.unlink()
    text = Path("run.toml").read_text()
    for n_attempts in 4, 6:  # the second start finds the probe of the first
        Path("run.toml").write_text(text.replace("attempts = 2", f"attempts = {n_attempts}"))
        capsys.readouterr()
        assert main(command.replace("remd", "remd --resume").split()) == 0
        assert words in capsys.readouterr().err
    if command.startswith("phases"):
        assert "other_potential" in analyse("run.toml").free_energy("crystal", 300).reason_kinds
    elif command.startswith("pin"):
        (fault,) = read_probed_frame(Path("pin")).probe.faults
        assert words in fault


def test_a_dtype_that_calculators_ignore_does_not_stop_a_run(tmp_path, monkeypatch):
    """The script has `dtype float64`, and the run was stopped after two of four attempts."""
    build()
    monkeypatch.chdir(unpacked(HERE / "0.5.0/results/dtype.tar.xz", tmp_path))
    table = Path("remd/tables/state-000.dat")
    before = table.read_text()
    assert main(["remd", "run.toml", "--resume"]) == 0
    assert table.read_text().startswith(before) and table.read_text() != before
