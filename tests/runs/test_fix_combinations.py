"""Fixes of LAMMPS that are harmless or understood only with some arguments and other fixes."""

import subprocess
import sys
from pathlib import Path

import numpy as np
import pytest

import ipi_like
import lammps_like as like
from quorum_md.analysis import load_runs
from quorum_md.errors import QuorumError
from quorum_md.runs.conditions import Trait
from quorum_md.runs.lammps import load_run
from quorum_md.runs.lammps.script import CHARGES, Script, after
from quorum_md.units import thermal_energy_eV

RUN = ipi_like.harmonic_run(200)
STEPS = range(200)
GROUPS = "group low id 1:16\n16 atoms in group low\ngroup top subtract all low\n"
NVT = "fix md all nvt temp 300 300 0.1\n"
NPT = "fix md all npt temp 300 300 0.1 iso 0 0 1"
NVE = "fix md all nve\n"
BATH = "fix bath all langevin 300 300 0.1 5\n"
HOLD = "fix hold low setforce 0 0 0\n"
SWAP = "fix mc all atom/swap 10 1 5 300 types 1 2\n"
SHAKE = "fix water all shake 1e-6 20 0 b 1\n"
FIELD = "variable f atom -x\nvariable u atom x^2/2\n"
HMC = f"{NVE}fix h all hmc 1 5 300 resample yes\n"
OF_ENERGY = "fix p all plumed plumedfile energy.dat\nfix_modify p energy no\n"
PISTON = "fix p all press/langevin iso 0 0 1 temp 300 300 5"
OLD, NEW = (f"LAMMPS ({x})\nunits metal\n" for x in ("30 Sep 2026 - Update 3", "30 Dec 2026"))
TWO_RANKS = "  2 by 1 by 1 MPI processor grid\n"
WALL = "fix w all wall/region ball harmonic 1 1 2\n"

# for the name that --harmless takes: commands that are unsupported, and a sound variant
CASES = [
    (
        "kspace",
        f"{NVT}variable s equal 0.5\npair_style hybrid/scaled v_s quorum m.pt 1 zero 5\n{CHARGES}\n"
        "kspace_style pppm 1e-5\nfix k all adapt 1 kspace v_t\nvariable t equal 0.7",
        ("kspace v_t", "kspace v_s"),
    ),
    ("momentum", NVT + "fix m low momentum 1 linear 1 1 1", ("m low", "m all")),
    ("momentum", f"{NVE}{BATH}{HOLD}fix m all momentum 1 linear 1 1 1", (HOLD, "")),
    (
        "momentum",
        NVT + "fix w all wall/lj93 zlo EDGE 1 1 2\nfix m all momentum 1 linear 1 1 1",
        ("linear 1 1 1", "linear 1 1 0"),
    ),
    ("recenter", NVT + "fix m low recenter INIT INIT 0", ("INIT 0", "INIT 0 shift all")),
    (
        "recenter",
        NVT + "fix s all spring/self 1 z\nfix m all recenter 0 0 0",
        ("0 0 0", "0 0 NULL"),
    ),
    ("setforce", NVE + HOLD + BATH, (HOLD + BATH, BATH + HOLD)),
    ("setforce", NVE + HOLD + BATH, ("bath all", "bath top")),
    ("setforce", NVE + HOLD + BATH, ("md all", "md top")),
    ("setforce", f"{NVE}fix bath all temp/csld 300 300 0.1 5\n{HOLD}", ("bath all", "bath top")),
    ("setforce", f"velocity low set 1 0 0\n{NVE}{BATH}{HOLD}", ("set 1 0", "set 0 0")),
    ("langevin", f"variable t atom 300+x\n{NVE}fix b all langevin v_t 0 1 5", ("300+x", "300")),
    (
        "nvt",
        f"compute t all temp/ramp vx 0 1 y 0 9\n{NVT}fix_modify md temp t",
        ("temp/ramp", "temp"),
    ),
    ("gle", f"fix md all gle 4 300 300 5 A\n{SHAKE}", (SHAKE, "")),
    ("dilate", f"{NPT} dilate top", ("dilate top", "dilate all")),
    (
        "npt",
        f"compute p all pressure NULL virial\n{NPT}\nfix_modify md press p",
        ("NULL virial", "t"),
    ),
    ("npt/cauchy", NPT.replace("npt", "npt/cauchy"), ("/cauchy", "")),
    ("tgnvt/drude", NVT.replace("nvt", "tgnvt/drude"), ("tgnvt/drude", "nvt")),
    ("press/langevin", f"{NEW}{NVT}{SHAKE}{PISTON}", (SHAKE, "")),
    ("press/langevin", f"{OLD}{NVT}{PISTON}", (OLD, NEW)),
    ("restrain", f"{NVT}fix r all restrain bond 1 2 9 9 2", ("fix md", "newton off\nfix md")),
    ("restrain", f"{OLD}{TWO_RANKS}{NVT}fix r all restrain bond 1 2 9 9 2", (OLD, NEW)),
    ("restrain", f"{TWO_RANKS}{NVT}fix r all restrain bond 1 2 9 9 2", ("2 by", "1 by")),
    ("atom/swap", f"{NVT}{SWAP[:-1]} semi-grand yes", ("grand yes", "grand no")),
    ("atom/swap", f"{TWO_RANKS}{NVT}{SWAP[:-1]} semi-grand yes", ("2 by", "1 by")),
    ("isochoric", f"{NPT} isochoric z", ("isochoric z", "couple xyz mtk yes dilate all")),
    ("kick", f"{NVE}{BATH[:-1]} kick yes", ("kick yes", "scale 1 2.0 zero no")),
    (
        "wall/lj93",
        f"{NPT}\nfix w all wall/lj93 zlo 0 1 1 2\nfix_modify w virial no",
        ("l no", "l yes"),
    ),
    (
        "non_conservative",
        f"pair_style metatomic pet.pt non_conservative on\n{NVT}",
        ("conservative on", "conservative off"),
    ),
    ("spring/self", f"{NPT}\nfix s low spring/self 1", (NPT, NVT)),
    ("mdi/qm", f"{NPT}\nfix q all mdi/qm virial no", ("virial no", "virial yes")),
    ("mdi/qm", f"{NVT}fix q all mdi/qm every 10", ("every", "add no every")),
    ("external", f"{NVT}fix e all external pf/callback 5 1", ("5 1", "1 1")),
    ("addforce", f"{NVT}fix f low addforce 1 0 0 every 2", ("every 2", "every 1")),
    ("addforce", f"{NVT}fix f low addforce 1 0 0 region r", (" region r", "")),
    ("addforce", f"{FIELD}{NVT}fix f all addforce v_f 0 0", ("v_f 0 0", "v_f 0 0 energy v_u")),
    (
        "efield",
        f"variable e equal 0.1\n{NVT}fix f all efield v_e 0 0\nfix_modify f energy yes",
        ("energy yes", "energy no"),
    ),
    ("efield", f"{NVT}{SWAP}fix f all efield 1 0 0\nfix_modify f energy no", ("y no", "y yes")),
    ("hmc", HMC.replace("yes", "no"), ("resample no", "resample yes")),
    ("hmc", HMC.replace("hmc 1", "hmc 10"), ("hmc 10", "hmc 1")),
    ("hmc", HMC + "fix s all spring/self 1", ("fix s all spring/self 1", "")),
    ("qeq/reaxff", NVT + "fix q all qeq/reaxff 10 0 10 1e-6 reaxff", ("reaxff 10", "reaxff 1")),
    ("qeq/point", NVT + "fix q all qeq/point 1 10 1e-6 100 own.qeq", ("own.qeq", "reaxff")),
    ("colvars", NVT + "fix c all colvars growing.in", ("growing", "static")),
    ("colvars", NVT + "fix c all colvars missing.in", ("missing", "static")),
    ("plumed", f"{NVE}{BATH}{OF_ENERGY}", (BATH + OF_ENERGY, OF_ENERGY + BATH)),
    ("plumed", f"{NVT}{OF_ENERGY.replace('y no', 'y yes')}", ("y yes", "y no")),
    ("METAD", NVT + OF_ENERGY.replace("energy.dat", "flying.dat"), ("flying", "energy")),
]
FILES = {
    "growing.in": "colvar { name d }\nmetadynamics {\n colvars d\n}\n",
    "static.in": "colvar {\n extendedLagrangian off\n}\n# abf {}\nharmonic { colvars d }\n",
    "energy.dat": "e: ENERGY\nRESTRAINT ARG=e AT=0 KAPPA=1\n",
    "flying.dat": "d: DISTANCE ATOMS=1,2\nMETAD ARG=d PACE=1 HEIGHT=1 FLYING_GAUSSIAN\n",
}


def read(folder, commands, table=None):
    for name, text in FILES.items():
        (folder / name).write_text(text)
    rows = like.one(RUN, STEPS, table=table)
    log = like.write(folder, "run 199\n", rows, thermostat=f"{GROUPS}{commands}\n")
    return load_run(log, temperature_K=300, discard=0)


@pytest.mark.parametrize(("name", "commands", "cure"), CASES)
def test_only_the_unsound_variant_is_named(tmp_path, name, commands, cure):
    run = read(tmp_path, commands)
    assert [x.name for x in run.sampling.unsupported] == [name]
    assert "unsupported" in run.reweight("PotEng").reason_kinds
    assert not read(tmp_path, commands.replace(*cure)).sampling.unsupported


@pytest.mark.parametrize(
    ("commands", "cure", "words"),
    [
        (NVT + "fix r all restrain bond 1 2 0 9 2.0", ("0 9", "9 9"), "restraint from 0 to 9"),
        (NVT + "fix r all restrain lbound 1 2 9 9 2 3", ("2 3", "2"), "restraint from 2 to 3"),
        (
            NVT + "fix r all restrain bond 1 2 9 9 2 dihedral 1 2 3 4 5 6 120",
            ("5 6", "5 5"),
            "restraint from 5 to 6",
        ),
        (f"{NPT} couple xy xy 0 900 1", ("0 900", "0 0"), "shear stress from 0 to 900"),
        (f"{NVT}region ball sphere 0 0 0 9 move v_x NULL NULL\n{WALL}", None, "follows v_x"),
        (f"{NVT}region a sphere 0 0 0 v_x\nregion ball union 2 a b\n{WALL}", None, "follows v_x"),
        (NVT + 'fix f all efield/lepton "-v_x*z"', None, "follows v_x"),
    ],
)
def test_a_bias_or_stress_that_changes_is_refused(tmp_path, commands, cure, words):
    commands = "variable x equal ramp(0,9)\n" + commands
    with pytest.raises(QuorumError, match=words):
        read(tmp_path, commands)
    assert read(tmp_path, commands.replace(*(cure or ("ramp(0,9)", "9")))).temperature_K == 300


@pytest.mark.parametrize(
    ("commands", "is_hot"),
    [
        ("fix m all momentum 10 linear 1 1 1 angular", True),
        ("fix m all momentum 10 angular\ncompute_modify md_temp extra/dof 6", False),
        ("fix m all momentum 10 linear 1 1 1", False),
        ("boundary s s s\nvelocity all create 300 1 rot yes", True),
        ("boundary s s s\nvelocity all create 300 1\nvelocity all zero angular", True),
        ("boundary s s s\nvelocity all create 300 1", False),
        ("orthogonal box = (0 0 0) to (50 50 50)\nvelocity all create 300 1 rot yes", True),
        ("orthogonal box = (0 0 0) to (9 9 9)\nvelocity all create 300 1 rot yes", False),
        ("boundary p p s\nvelocity all create 300 1 rot yes", False),
    ],
)
def test_a_cluster_that_cannot_rotate_is_too_hot(tmp_path, commands, is_hot):
    """The thermostat fills 36 degrees of freedom of 13 atoms, of which 33 move."""
    log = like.write(tmp_path, "run 199\n", like.one(RUN, STEPS), thermostat=f"{NVT}{commands}\n")
    assert not load_run(log, discard=0).sampling.unsupported  # 216 atoms hardly feel it
    log.write_text(log.read_text().replace("216 atoms", "13 atoms"))
    facts = [x.fact for x in load_run(log, discard=0).sampling.unsupported]
    assert ["9 % too hot" in fact for fact in facts] == [True] * is_hot


@pytest.mark.parametrize(
    ("commands", "factor"),
    [
        ("compute m all msd\nvelocity all create 300 1\nrun 100", 2),
        ("velocity all create 300 1\nrun 0\ncompute m all msd\nrun 100", 2),
        ("velocity all create 300 1\nrun 100\ncompute m all msd", 1),
        ("read_restart hot\ncompute m all msd\nvelocity all create 300 1", 1),
    ],
)
def test_displacements_from_the_sites_show_half_of_the_heat(tmp_path, commands, factor):
    plateau_A2 = np.random.default_rng(0).normal(0.1, 0.002, 200)
    run = read(tmp_path, NVT + commands, like.columns(RUN) | {"c_m[4]": plateau_A2})
    spacing_A = np.cbrt(run.table.column("Volume").values.mean() / run.n_atoms)
    (motion,) = run.relaxation.motions
    assert motion.amplitude2 == pytest.approx(factor * 0.1 / spacing_A**2, rel=0.02)


@pytest.mark.parametrize(("release", "is_added"), [("29 Oct 2020", False), ("29 Sep 2021", True)])
def test_old_releases_keep_the_bias_of_plumed_out_of_the_energy(release, is_added):
    script = after(Script(release=release), ("fix", "p", "all", "plumed"), seen_table=False)
    assert script.fixes["p"].in_energy == is_added


def test_a_sheared_cell_has_no_pressure(tmp_path):
    assert read(tmp_path, f"{NPT} xy 0 0 1").pressure_bar == 0
    assert read(tmp_path, f"{NPT} xy 900 900 1").pressure_bar is None


@pytest.mark.parametrize(
    ("options", "is_wrong"), [("600", True), ("300", False), ("600 pchain 0", False)]
)
def test_the_barostat_needs_the_temperature_of_the_atoms(tmp_path, options, is_wrong):
    run = read(tmp_path, f"{BATH}fix md all nph iso 0 0 1 ptemp {options}")
    assert any("is 2 kT" in str(doubt) for doubt in run.doubts) == is_wrong


def test_gld_shares_its_kicks_as_langevin_does(tmp_path):
    run = read(tmp_path, "fix md all gld 300 300 1 5 pprony 1 1 zero yes")
    assert Trait.SHARED_KICKS in run.traits


def test_a_mean_over_steps_cannot_be_reweighted(tmp_path):
    fixes = "fix one all ave/time 1 1 1 c_x\nfix block all ave/time 1 5 5 c_x\n"
    fixes += "variable twice equal 2*f_block\nfix m all ave/moments 1 9 1 c_x mean"
    names = "f_one", "f_block", "v_twice", "f_m[1]"
    columns = dict.fromkeys(names, RUN["volume"])
    run = read(tmp_path, NVT + fixes, like.columns(RUN) | columns)
    kinds = [run.reweight(name).reason_kinds for name in names]
    assert ["no_reweighting" in x for x in kinds[:3]] == [False, True, True]
    assert kinds[3][0] == "running_average"
    alone = read(tmp_path, NVT + fixes, {"PotEng": RUN["potential"]} | columns)
    assert "no_reweighting" not in alone.reweight("f_block").reason_kinds


SPRINGS = """units metal
lattice sc 4
region box block 0 {cells} 0 {cells} 0 {cells}
create_box 2 box
create_atoms 1 box
set group all type/ratio 2 0.5 1
mass 1 60
mass 2 {mass_Da}
pair_style zero 1
pair_coeff * *
group few id 1 2
velocity all create 300 1
timestep 0.005
fix springs all spring/self 2
fix_modify springs energy yes
fix md all nve
fix bath all langevin 300 300 0.2 5
{fix}
thermo_style custom step temp pe
thermo 20
run 20000
"""
KEEPS_VELOCITIES = "fix mc all atom/swap 20 8 3 300 ke no types 1 2"


@pytest.mark.parametrize(
    ("cells", "mass_Da", "fix", "kind"),
    [
        (4, 180, KEEPS_VELOCITIES, "wrong_ensemble"),
        (4, 60, KEEPS_VELOCITIES, ""),
        (4, 180, KEEPS_VELOCITIES.replace("ke no", "ke yes"), ""),
        (2, 180, "fix m few recenter INIT INIT INIT", "unsupported"),
    ],
)
def test_springs_are_ok_only_with_their_exact_energy(tmp_path, cells, mass_Da, fix, kind):
    (tmp_path / "in.run").write_text(SPRINGS.format(cells=cells, mass_Da=mass_Da, fix=fix))
    command = [Path(sys.executable).with_name("lmp"), "-in", "in.run"]
    subprocess.run(command, cwd=tmp_path, capture_output=True, check=True)
    result = load_runs(tmp_path / "log.lammps")[0].reweight("PotEng")
    exact_eV = 1.5 * cells**3 * thermal_energy_eV(300)
    assert (np.abs(result.mean - exact_eV) > 4 * result.sampling_error) == bool(kind)
    assert {*result.reason_kinds} & {"wrong_ensemble", "unsupported"} == {kind} - {""}
