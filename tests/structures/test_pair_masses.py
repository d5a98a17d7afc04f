"""The masses in the files of pair styles are those that LAMMPS takes from them."""

import shutil
from pathlib import Path

import pytest

import lammps
from lammps_tools import run_lammps
from quorum_md import average
from quorum_md.structures.beside import masses_of

POTENTIALS = Path(lammps.__file__).with_name("share") / "lammps" / "potentials"
BOX = """units metal
lattice fcc 3.6
region box block 0 2 0 2 0 2
create_box 2 box
create_atoms 1 box
mass * 5
"""


@pytest.mark.parametrize(
    "lines",
    [
        "eam; 1 1 Cu_u3.eam; 2 2 Au_u3.eam",
        "eam/alloy; * * NiAlH_jea.eam.alloy H Al",
        "eam/fs; * * NiAlH_jea.eam.fs Al H",
        "eam/he; * * PdHHe.eam.he He Pd",
        "adp; * * AlCu.adp Cu Al",
        "meam; * * library.meam Si C SiC.meam C Si",
        "hybrid eam/alloy lj/cut 5; * * eam/alloy CuNi.eam.alloy NULL Ni; 1 * lj/cut 1 1",
        "hybrid/scaled 0.5 eam 0.5 eam; * * eam 1 Cu_u3.eam; * * eam 2 Pt_u3.eam",
    ],
)
def test_as_lammps_reads_them(lines, tmp_path):
    style, *coefficients = lines.split("; ")
    commands = [
        *BOX.splitlines(),
        f"pair_style {style}",
        *(f"pair_coeff {x}" for x in coefficients),
    ]
    for name in {*" ".join(coefficients).split()}:
        if "." in name and (POTENTIALS / name).is_file():
            shutil.copy(POTENTIALS / name, tmp_path)
    with lammps.lammps(cmdargs=["-log", "none", "-screen", "none"]) as instance:
        instance.commands_list([f"shell cd {tmp_path}", *commands, f"shell cd {Path.cwd()}"])
        exact_Da = instance.extract_atom("mass")[1:3]
    masses = masses_of([line.split() for line in commands], tmp_path / "in.run")
    assert [masses.of_types[1], masses.of_types[2]] == pytest.approx(exact_Da)
    assert not masses.hidden_by


def test_the_density_has_the_mass_of_the_file_or_is_doubted(tmp_path):
    text = (POTENTIALS / "Cu_u3.eam").read_text()
    (tmp_path / "heavy.eam").write_text(text.replace("63.550", "64.928"))
    script = f"""{BOX.replace("create_box 2", "create_box 1")}pair_style eam
pair_coeff * * heavy.eam
velocity all create 600 1
fix move all nph iso 0 0 1 ptemp 300
fix bath all langevin 300 300 0.1 1 zero yes
thermo_style custom step temp pe vol density
thermo 50
dump frames all custom 50 run.dump id element x y z
dump_modify frames element Cu
run 20000
"""
    run_lammps(f"log log.lammps\n{script}", tmp_path)
    log, dump = tmp_path / "log.lammps", tmp_path / "run.dump"
    exact = average(log, "Density")
    (tmp_path / "log.lammps").write_text(log.read_text().replace("Density", "v_other"))
    found = average(log, "density", trajectories=dump)
    assert found.mean == pytest.approx(exact.mean, rel=1e-4) and found.verdict == "ok"
    (tmp_path / "heavy.eam").unlink()
    assert "masses of `pair_coeff`" in " ".join(average(log, "density", trajectories=dump).reasons)
