"""Everything that can be wrong ends with one line that says what to do, and with no hang."""

import re
import shutil
import subprocess
from dataclasses import replace

import pytest

from lammps_structures import structures
from lammps_tools import (
    assert_refused,
    environment,
    run_lammps,
    run_one_by_one,
    write_data,
)
from quorum_md.base.files import sha256_of
from quorum_md.base.native import cache_folder, source_folder
from quorum_md.lammps import plugin as lammps_plugin
from quorum_md.models import load_potential
from quorum_md.models.known_files import is_known
from toy_models import LocalAlloy, export

SCRIPT = """
units {units}
atom_style atomic
{before}
read_data box.data
{pair}
{after}
run 0
"""
CASES = {
    "no file": ({"model": "nowhere.pt"}, ["nowhere.pt", "no such model file"]),
    "no model": ({"model": "text.pt"}, ["text.pt", "cannot be loaded as a metatomic model"]),
    "no model named": ({"model": ""}, ["no model", "pair_style quorum model.pt"]),
    "element": ({"coeff": "* * Zr"}, ["element Zr is not in", "it knows Ar", "pair_coeff"]),
    "no element": ({"coeff": "* * Xq"}, ["element Xq is not in"]),
    "count": ({"coeff": "* * Ar Ar"}, ["2 elements for 1 atom types"]),
    "units": ({"units": "lj"}, ["units lj", "use units metal or real"]),
    "newton": ({"before": "newton off"}, ["newton pair on", "-pk kokkos newton on neigh half"]),
    "keyword": ({"keywords": "speed high"}, ["unknown keyword speed", "expected device"]),
    "value": ({"keywords": "dtype"}, ["keyword dtype has no value"]),
    "dtype": ({"keywords": "dtype half"}, ["dtype: got half", "float32 or float64"]),
    "device": ({"keywords": "device tpu"}, ["device: got tpu", "cpu, cuda"]),
    "extensions": ({"keywords": "extensions none"}, ["the folder none does not exist"]),
    "members": (
        {"model": "weighted baseline", "keywords": "members off"},
        ["weighted baseline", "leave out"],
    ),
    "virial by atoms": (
        {
            "model": "two hops through positions",
            "coeff": "* * Ar",
            "after": "compute s all stress/atom NULL\nrun 0\n"
            "compute p all reduce sum c_s[1]\nthermo_style custom step c_p",
        },
        ["reads positions", "leave out stress/atom"],
    ),
    "exclusion": (
        {"after": "group a id 1:9\nneigh_modify exclude group a a"},
        ["neigh_modify exclude removes neighbours that the energies of", "remove it"],
    ),
    "exclusion in a run": (
        {"after": "run 1\ngroup a:b id 1:9\nneigh_modify exclude group a:b all\nrun 1 pre no"},
        ["neigh_modify exclude removes neighbours that the energies of", "remove it"],
    ),
    "inclusion": (
        {"after": "group a id 1:9\natom_modify first a\nneigh_modify include a"},
        ["neigh_modify include removes neighbours that the energies of", "remove it"],
    ),
    "ghosts of a group": (
        {"after": "group a id 1:9\natom_modify first a\ncomm_modify group a"},
        ["comm_modify group removes neighbours that the energies of", "remove it"],
    ),
    "pairs of types": (
        {
            "model": "two hops",
            "data": ["Ar", "Kr"],
            "pair": "pair_style hybrid quorum {model} zero 4.0\npair_coeff * * quorum Ar Kr",
            "after": "pair_coeff 1 2 zero",
        },
        ["a later pair_coeff, which gives some pairs of its types to another style"],
    ),
    "order of elements": (
        {"model": "two hops", "data": ["Ar", "Kr"], "coeff": "* * Kr Ar"},
        ["pair_coeff names the elements Kr Ar, but", "are those of Ar Kr; correct the order"],
    ),
    "pairwise forces": (
        {"after": "compute t all force/tally all\nthermo_style custom step c_t"},
        ["compute force/tally needs forces between pairs", "leave it out"],
    ),
    "current of heat": (
        {
            "after": "compute k all ke/atom\ncompute p all pe/atom\n"
            "compute w all stress/atom NULL virial\ncompute j all heat/flux k p w\n"
            "thermo_style custom step c_j[1]"
        },
        ["heat/flux with stress/atom is wrong", "give it a compute centroid/stress/atom"],
    ),
    "parts scaled": (
        {
            "model": "two hops",
            "data": ["Ar", "Kr"],
            "coeff": "* * Ar Kr",
            "after": "variable l equal 0.5\nfix a all adapt 0 pair quorum scale 1 1 v_l",
        },
        ["scale: 0.5 for some atom types and 1 for others", "use * *"],
    ),
    "ghosts": (
        {"model": "two hops", "after": "neighbor 1 multi\ncomm_modify mode multi"},
        ["one ghost cutoff for all atoms", "comm_modify mode single"],
    ),
}


def fill(folder, model_files, **changes):
    species = changes.pop("data", ["Ar"])
    write_data(folder / "box.data", structures(species)["box"], species)
    (folder / "text.pt").write_text("no torch archive\n")
    values = {"units": "metal", "before": "", "keywords": "", "coeff": "* * Ar", "after": ""}
    values |= {"model": "lj"} | changes
    if values["model"] in model_files:
        values["model"] = model_files[values["model"]][0]
    pair = "pair_style quorum {model} {keywords}\npair_coeff {coeff}"
    return SCRIPT.format(pair=values.pop("pair", pair).format(**values), **values)


@pytest.fixture(scope="module")
def all_cases(model_files, tmp_path_factory):
    """Folders in which both ranks have written how LAMMPS ended."""
    folders = {}
    for case, (changes, _) in CASES.items():
        folders[case] = tmp_path_factory.mktemp("case")
        (folders[case] / "in.test").write_text(fill(folders[case], model_files, **changes))
    run_one_by_one(folders.values())
    return folders


@pytest.mark.parametrize("case", CASES)
def test_one_line_and_no_hang(case, all_cases):
    assert_refused(all_cases[case], CASES[case][1])


@pytest.mark.parametrize("case", ["no file", "current of heat"])
def test_lmp_ends_with_the_line(case, model_files, tmp_path):
    """As users see it."""
    changes, expected = CASES[case]
    run = run_lammps(fill(tmp_path, model_files, **changes), tmp_path, 2, check=False)
    assert run.code != 0
    assert len(run.errors) == 1, run.output
    for words in expected:
        assert words in run.errors[0]
    assert "terminate called" not in run.output


def test_ranks_that_read_other_files(model_files, two_disks, tmp_path):
    """As from copies on disks of their own: nothing runs, and file and rank are named."""
    script = fill(tmp_path, model_files, model="m.pt")
    run = run_lammps(script, tmp_path, 2, check=False, disks=two_disks)
    assert run.code != 0 and len(run.errors) == 1, run.output
    assert re.search(r"there/m.pt: rank 1 on \S+ reads another file than rank 0", run.errors[0])


def test_a_model_of_somebody_else(model_files, two_disks, tmp_path, capsys):
    """Said once, in the words of Python, whichever of the partitions comes first."""
    model = two_disks[0] / "m.pt"
    note = cache_folder() / f"model-{sha256_of(model)[:40]}.json"
    note.unlink()
    said = []
    for _ in range(2):
        script = fill(tmp_path, model_files, model=str(model))
        run = run_lammps(script, tmp_path, 4, "-partition", "2x2", "-screen", "none")
        said += [line for line in run.output.splitlines() if "is a program" in line]
    assert is_known(model)
    note.unlink()
    load_potential(model)
    assert capsys.readouterr().err.splitlines() == said and len(said) == 1


def test_neighbours_by_bonds_are_neighbours(model_files, tmp_path):
    """LAMMPS leaves them out by default, which matters only where the model's atoms have bonds."""
    script = f"""
units metal
atom_style bond
region box block 0 20 0 20 0 20
create_box 2 box bond/types 1 extra/bond/per/atom 2 extra/special/per/atom 4
create_atoms 1 single 5 5 5
create_atoms 1 single 9 5 5
create_atoms 2 single 5 12 5
create_atoms 2 single 9 12 5
mass * 40
bond_style zero
bond_coeff * 4.0
pair_style hybrid/overlay quorum {model_files["lj"][0]} zero 5.0
pair_coeff * * quorum Ar NULL
pair_coeff * 2 zero
neigh_modify exclude type 2 2
run 0
neigh_modify exclude none
group others type 2
neigh_modify exclude group others others
create_bonds single/bond 1 3 4
run 0
create_bonds single/bond 1 1 2
special_bonds lj/coul 1 1 1
run 0
special_bonds lj/coul 0 0 1
run 0
"""
    run = run_lammps(script, tmp_path, 2, check=False)
    energies = [table["E_pair"][0] for table in run.tables()]
    assert len(energies) == 3 and len(run.errors) == 1, run.output
    assert energies[0] < 0 and energies == [energies[0]] * 3
    assert "use special_bonds lj/coul 1 1 1" in run.errors[0]


@pytest.mark.parametrize(
    ("built_for", "words"),
    [
        ({"lammps_date": "21 Jun 2024"}, "21 Jun 2024 - Update 4 SMALLBIG"),
        ({"lammps_update": "Update 1"}, "22 Jul 2025 - Update 1 SMALLBIG"),
        ({"lammps_update": ""}, "22 Jul 2025 SMALLBIG"),
        ({"lammps_sizes": "BIGBIG"}, "22 Jul 2025 - Update 4 BIGBIG"),
    ],
)
def test_plugin_of_another_lammps_is_refused(model_files, built_for, words, tmp_path):
    """Classes change between updates of a release, and integers between builds."""
    plugins = tmp_path / "plugins"
    shutil.copytree(environment()["LAMMPS_PLUGIN_PATH"], plugins)
    tools = replace(lammps_plugin.toolchain(), **built_for)
    command = lammps_plugin.commands(tools, plugins)[0]
    subprocess.run([*command, "-O0"], cwd=source_folder(), check=True)
    run = run_lammps(fill(tmp_path, model_files), tmp_path, 2, check=False, plugins=plugins)
    assert run.code != 0 and len(run.errors) == 1, run.output
    this = "22 Jul 2025 - Update 4 SMALLBIG"
    assert f"built for LAMMPS {words}, but this is LAMMPS {this}; build it again" in run.errors[0]
    assert "quorum lammps build" in run.errors[0]


@pytest.mark.parametrize("missing", ["torch", "pair"])
def test_missing_part_is_named(model_files, missing, tmp_path):
    plugins = tmp_path / "plugins"
    shutil.copytree(environment()["LAMMPS_PLUGIN_PATH"], plugins)
    (plugins / f"libquorum_{missing}.so").unlink()
    run = run_lammps(fill(tmp_path, model_files), tmp_path, 2, check=False, plugins=plugins)
    assert run.code != 0 and len(run.errors) == 1, run.output
    assert f"{missing} part cannot be opened" in run.errors[0]
    assert "quorum lammps build --force" in run.errors[0]


def test_what_lammps_loads_by_itself_needs_no_class_of_lammps():
    """Else another LAMMPS could not load it, and would not know the style rather than say why."""
    plugin = f"{environment()['LAMMPS_PLUGIN_PATH']}/{lammps_plugin.PLUGIN}"
    done = subprocess.run(["nm", "-D", "--undefined-only", plugin], capture_output=True, text=True)
    assert done.returncode == 0 and "lammps_extract_setting" in done.stdout
    assert "LAMMPS_NS" not in done.stdout


MOVING = """
units metal
atom_style atomic
boundary f f f
processors 1 2 1
region box block 0 60 0 40 0 40
create_box 1 box
create_atoms 1 single 3 5 5
create_atoms 1 single 5 6 5
create_atoms 1 single 30 {one}
create_atoms 1 single 30 {other}
mass 1 40
pair_style quorum {model}
pair_coeff * * Ar
neighbor 1.0 bin
timestep 0.01
group fast id 3 4
velocity fast set 0 {v}
fix nve all nve
thermo 1
run 60
"""


@pytest.mark.parametrize("where", ["one rank", pytest.param("all ranks", marks=pytest.mark.slow)])
@pytest.mark.parametrize("trap", ["raise", "nan", "slope"])
def test_failing_in_the_middle_of_a_run(trap, where, tmp_path):
    """Two ranks: one of them, or both, meet what the model cannot do."""
    module = LocalAlloy(3.0, [0.05, -0.1, 0.1, 0.1, 0.0], 36, [0.9, 1.1], trap)
    export(module, tmp_path / "trap.pt", [18, 36], 3.0)
    if where == "one rank":
        values = {"one": "34 5", "other": "32 5", "v": "5 0"}
    else:  # either is a ghost of the other rank
        values = {"one": "21 34", "other": "19 34", "v": "0 5"}
    script = MOVING.format(model="trap.pt", **values)
    run = run_lammps(script, tmp_path, 2, check=False)
    assert run.code != 0 and len(run.errors) == 1, run.output
    expected = {
        "raise": "the model does not run: an atom went astray",
        "nan": "its energy is not finite",
        "slope": "its forces are not finite",
    }
    assert f"trap.pt: {expected[trap]}" in run.errors[0]
    assert "terminate called" not in run.output
    assert "\n        10 " in run.output  # it was on its way
