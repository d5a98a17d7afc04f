"""The guides that print the output of an example, or of runs that they only describe, are ok.

tests/verification/test_verify_examples.py replays the guide to phases from DFT.
"""

import re
import shutil
from pathlib import Path

import pytest
from test_guides import ROOT, find_block, run_shell

import lammps

pytestmark = pytest.mark.slow
VERDICT = re.compile(r"\d.*(?:  |, )(ok|doubtful|invalid)(?: \(.+\)| for a box.*)?$", re.M)


def copy_example(name, folder):
    """Copy an example, and return its folder."""
    return shutil.copytree(ROOT / "examples" / name, folder / name)


def assert_ok_as_printed(guide, words, script, folder):
    """Run commands; all their verdicts are ok, as in the block of a guide that has some words."""
    run_shell(f"({script}\n) > output.txt", folder)
    output = (folder / "output.txt").read_text()
    printed = find_block(f"docs/how-to/{guide}.md", words)
    assert {*VERDICT.findall(output)} == {*VERDICT.findall(printed)} == {"ok"}, output


def test_the_melting_range_of_an_alloy(tmp_path):
    script = find_block("examples/15-phase-diagrams/alloy/README.md", "quorum phases")
    folder = copy_example("15-phase-diagrams/alloy", tmp_path)
    assert_ok_as_printed("alloys", "solidus   ", script.partition("\n")[0], folder)


def test_an_ordering_temperature(tmp_path):
    script = find_block("examples/04-cantor-remd/README.md", "--locate")
    folder = copy_example("04-cantor-remd/ordering", tmp_path)
    assert_ok_as_printed("transitions", "crosses", script, folder)


def test_a_binary_diagram(tmp_path):
    folder = copy_example("15-phase-diagrams/binary", tmp_path)
    command = "python join_eam.py\nquorum phases cuag.toml --plot cuag.png"
    assert_ok_as_printed("binary-diagrams", "Summary of", command, folder)
    script = find_block("docs/how-to/verify.md", "verify phases.toml").replace("phases.", "cuag.")
    further = "printf '[run]\\nstates = \"all\"\\n' >> cuag.toml; quorum phases cuag.toml > said\n"
    script = further + script.replace("\n", SCALED_EAM, 1)
    assert_ok_as_printed("verify", "critical (fcc)", script, folder)


SCALED_EAM = """
python - <<END
import ase.io
from ase.calculators.singlepoint import SinglePointCalculator
from ase.calculators.eam import EAM

eam = EAM(potential="CuAg.eam.alloy")
frames = ase.io.read("check.extxyz", ":")
for atoms in frames:
    results = {x: 1.05 * eam.get_property(x, atoms) for x in ("energy", "forces", "stress")}
    atoms.calc = SinglePointCalculator(atoms, **results)
ase.io.write("check-done.extxyz", frames)
END
"""


def test_a_tuned_committee(tmp_path):
    copy_example("11-from-dft", tmp_path)
    folder = copy_example("21-measured-values", tmp_path)
    assert_ok_as_printed("tune", "quorum tune", "./run.sh", folder)


def test_a_surrogate(tmp_path):
    (tmp_path / "phases.toml").write_text(find_block("docs/how-to/surrogate.md", "Ta06A"))
    for path in Path(lammps.__file__).parent.glob("share/lammps/potentials/Ta06A.*"):
        shutil.copy(path, tmp_path)
    script = "echo include Ta06A.snap > in.potential\nquorum phases phases.toml"
    assert_ok_as_printed("surrogate", "bcc → melt", script, tmp_path)


MOLYBDENUM = """units metal
lattice bcc 3.17
region box block 0 4 0 4 0 4
create_box 1 box
create_atoms 1 box
group gone id <= ${n_vacancies}
delete_atoms group gone
mass 1 95.95
pair_style quorum nbmotaw2
pair_coeff * * Mo
compute members all pair quorum
velocity all create 600 ${seed}
timestep 0.002
fix baths all npt temp 300 300 0.1 iso 0 0 1
thermo_style custom step temp pe vol press c_members[*]
thermo 20
run 20000
"""


def test_a_formula_of_two_runs(tmp_path):
    (tmp_path / "in.mo").write_text(MOLYBDENUM)
    script = """lmp -in in.mo -screen none -log log.bulk -var n_vacancies 0 -var seed 1
lmp -in in.mo -screen none -log log.vacancy -var n_vacancies 1 -var seed 2
"""
    script += find_block("docs/how-to/combine.md", "E_f").partition("\n")[0]
    assert_ok_as_printed("combine", "E_f", script, tmp_path)


ARGON = """units metal
lattice fcc 5.4
region box block 0 2 0 2 0 2
create_box 1 box
create_atoms 1 box
mass 1 39.948
pair_style lj/cut 8.5
pair_coeff 1 1 0.0104 3.4
pair_modify shift yes
velocity all create 50 1
timestep 0.01
fix move all nph iso 0 0 5 ptemp 50
fix bath all langevin 50 50 1 1 zero yes
thermo_style custom step temp pe vol press
thermo 100
dump frames all custom 100 run.dump id type x y z
run 100000
"""
LARGER_ARGON = """python - <<END
import ase.io
from ase.calculators.lj import LennardJones

frames = ase.io.read("check.extxyz", ":")
for atoms in frames:
    atoms.calc = LennardJones(epsilon=0.0104, sigma=3.4 * 1.005, rc=8.5 * 1.005)
    atoms.get_stress()
ase.io.write("check-done.extxyz", frames)
END
"""


def test_an_average_that_is_verified_in_two_steps(tmp_path):
    (tmp_path / "in.argon").write_text(ARGON)
    first, second = (
        find_block("docs/how-to/verify.md", words).splitlines(keepends=True)[0]
        for words in ("-o check.extxyz", "--dft check-done.extxyz")
    )
    script = f"lmp -in in.argon -screen none\n{first}{LARGER_ARGON}{second}"
    assert_ok_as_printed("verify", "1323.4", script, tmp_path)


def test_magnons(tmp_path):
    folder = copy_example("10-curie-temperature", tmp_path)
    script = find_block("docs/how-to/magnons.md", "--plot magnons.png")
    assert_ok_as_printed("magnons", "spin stiffness ", script, folder)
