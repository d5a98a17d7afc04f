"""The tables of LAMMPS's fixes and i-PI's fields are complete, and nothing else is harmless."""

import json
import re
import subprocess
from pathlib import Path

import numpy as np
import pytest

import ipi_like
import lammps_like as like
from quorum_md.analysis import load_runs
from quorum_md.cli import main
from quorum_md.errors import QuorumError, QuorumWarning
from quorum_md.runs.ipi.fields import FIELDS, PARENTS
from quorum_md.runs.ipi.files import read_ipi_input
from quorum_md.runs.lammps.fix_styles import FIX_STYLES
from quorum_md.runs.lammps.script import ACCELERATOR
from quorum_md.runs.pool import pooled

ROOT = Path(__file__).parents[2]
RUN = ipi_like.harmonic_run(1000)
STEPS = range(1000)


def test_the_table_has_every_fix_of_the_installed_lammps():
    from lammps import executable

    program = Path(executable.__file__).with_name("lmp")
    text = subprocess.run([program, "-h"], capture_output=True, text=True, check=True).stdout
    styles = text.partition("* Fix styles")[2].partition("\n* ")[0].split()
    plugin = re.findall(r'\{"(quorum/\w+)"', (ROOT / "lammps_plugin/src/plugin.cpp").read_text())
    assert len(styles) > 200 and len(plugin) > 4
    assert {ACCELERATOR.sub("", x) for x in styles + plugin} - FIX_STYLES.keys() == set()


def list_fields(tag, kind, seen):
    """The keys of `FIELDS` for an element of i-PI's input, and for those within it."""
    if (tag, kind) in seen or tag not in PARENTS:
        return
    seen.add((tag, kind))
    for name, (_, options) in kind.attribs.items():
        if name == "mode":
            yield from (f"{tag}={mode}" for mode in options.get("options", ()) if mode)
        else:
            yield f"{tag}/@{name}"
    for name, (inner, _) in (kind.fields | kind.dynamic).items():
        yield f"{tag}/{name}"
        yield from list_fields(name, inner, seen)


def test_the_table_has_every_field_of_the_installed_ipi():
    from ipi.inputs.simulation import InputSimulation

    assert {*list_fields("simulation", InputSimulation, set())} ^ FIELDS.keys() == set()


def test_no_shipped_input_of_ipi_is_unsupported():
    paths = [*ROOT.glob("inputs/**/*.xml"), *ROOT.glob("examples/[0-9]*/*.xml")]
    assert len(paths) > 5
    for path in paths:
        assert not [x for own in read_ipi_input(path).systems for x in own.sampling.unsupported]


def write_log(folder, fix):
    return like.write(folder, "run 999\n", like.one(RUN, STEPS), thermostat=f"{like.NVT}{fix}\n")


@pytest.mark.parametrize(
    ("fix", "name"),
    [
        ("fix x all ttm 1 2 3", "ttm"),
        ("fix x all of/next/year", "of/next/year"),
        ("fix x all wall/gran hooke", "wall/gran"),
        ("fix x all setforce 0.1 NULL NULL", "setforce"),
        ("fix nvt all nvt temp 300 300 0.1 drag 0.2", "drag"),
        ("fix x all reaxff/species 1 1 1 out delete gone", "delete"),
        ("fix nvt all nvt temp 300 300 0.1 drag 0.0", None),
        ("fix x all qeq/reaxff/omp 1 0 10 1e-6 reaxff", None),
        ("fix x all ave/time 1 1 1 c_x", None),
        ("unfix nvt\nfix x all baoab 300 300 0.1 5", None),
    ],
)
def test_an_unsupported_fix_is_named_until_the_user_vouches(tmp_path, fix, name):
    log = write_log(tmp_path, fix)
    result = load_runs(log)[0].reweight("PotEng")
    if name:
        assert result.reason_kinds == ["unsupported"] and f"--harmless {name} " in result.reasons[0]
        result = load_runs(log, harmless=[name])[0].reweight("PotEng")
    assert result.verdict == "ok"


def test_a_harmless_fix_does_not_hide_a_missing_thermostat(tmp_path):
    fixes = "unfix nvt\nfix md all nve\nfix q all qeq/reaxff 1 0 10 1e-6 reaxff"
    with pytest.raises(QuorumError, match="constant energy"):
        load_runs(write_log(tmp_path, fixes), temperature_K=300)


def test_vouching_on_the_command_line_and_in_records(tmp_path):
    log = write_log(tmp_path, "fix x all ttm 1\nfix y all oneway 1 box x")

    def list_kinds(*words):
        assert main(["reweight", *map(str, words), "--json", str(tmp_path / "out.json")]) == 0
        return json.loads((tmp_path / "out.json").read_text())["observables"][0]["reason_kinds"]

    record = tmp_path / "run.h5"
    assert list_kinds(log) == ["unsupported", "unsupported"]
    assert list_kinds(log, "--harmless", "TTM", "--record", record) == ["unsupported"]
    assert list_kinds(record) == ["unsupported"]
    assert list_kinds(record, "--harmless", "oneway") == []
    with pytest.warns(QuorumWarning, match="got tmm, expected ttm or oneway"):
        load_runs(log, harmless=["tmm"])


def test_a_pool_keeps_the_doubt_of_each_run(tmp_path):
    logs = []
    for seed, fix in enumerate(["", "fix x all ttm 1\n"]):
        run = ipi_like.harmonic_run(1000, seed=seed) | {"volume": np.full(1000, 800.0)}
        rows = like.one(run, STEPS)
        logs.append(
            like.write(tmp_path, rows, name=f"log.{seed}", thermostat=f"{like.NVT}{fix}run 9\n")
        )
    assert (
        "unsupported" in pooled(load_runs(logs[0], pool=logs[1:])).reweight("PotEng").reason_kinds
    )


SYSTEM = "<ensemble>"
BATH = "<thermostat mode='langevin'/>"
SWAPS = "<motion mode='atomswap'><atomswap><names>[H, D]</names></atomswap></motion>"
BIAS = "<bias><force forcefield='ff'/></bias>"


@pytest.mark.parametrize(
    ("old", "new", "name"),
    [
        (
            SYSTEM,
            f"<normal_modes><open_paths>[0]</open_paths></normal_modes>{SYSTEM}",
            "open_paths",
        ),
        (
            SYSTEM,
            f"<normal_modes><open_paths shape='(0)'> [ ] </open_paths></normal_modes>{SYSTEM}",
            None,
        ),
        (BATH, "<thermostat mode='cl'><intau>100</intau></thermostat>", "intau"),
        (BATH, "<thermostat mode='cl'><intau> 0.0e+00 </intau></thermostat>", None),
        (BATH, "<thermostat mode='next_year'/>", "next_year"),
        (SYSTEM, f"{SYSTEM}<field>3</field>", "field"),
        ("<system>", "<ffnew name='x'><a>1</a></ffnew><system>", "ffnew"),
    ],
)
def test_an_unsupported_field_of_ipi(tmp_path, old, new, name):
    ipi_like.write_run(tmp_path, RUN, stride=1, committee_stride=1)
    ipi_like.damage(tmp_path / "input.xml", old, new)
    result = load_runs(tmp_path / "input.xml")[0].reweight("potential")
    if name:
        assert result.reason_kinds == ["unsupported"]
        result = load_runs(tmp_path / "input.xml", harmless=[name])[0].reweight("potential")
    assert result.verdict == "ok"


def test_swaps_of_plain_ipi_ignore_a_bias(tmp_path):
    ipi_like.write_run(tmp_path, RUN)
    path = tmp_path / "input.xml"
    ipi_like.damage(
        path, "<motion mode='dynamics'>", f"<motion mode='multi'>{SWAPS}<motion mode='dynamics'>"
    )
    ipi_like.damage(path, "</dynamics></motion>", "</dynamics></motion></motion>")
    assert not load_runs(path)[0].sampling.unsupported
    ipi_like.damage(path, SYSTEM, SYSTEM + BIAS)
    assert [x.name for x in load_runs(path)[0].sampling.unsupported] == ["atomswap"]
    (tmp_path / "simulation.swaps").write_text("# step trials\n0 0\n")  # of `quorum i-pi`
    assert not load_runs(path)[0].sampling.unsupported


@pytest.mark.parametrize(
    ("names", "is_named"), [("H, D", False), ("O, O18", False), ("Cu, Ni", True)]
)
def test_alchemy_of_ipi_is_for_isotopes(tmp_path, names, is_named):
    motion = SWAPS.replace("atomswap", "alchemy").replace("H, D", names)
    path = tmp_path / "input.xml"
    path.write_text(re.sub("<motion.*</motion>", motion, ipi_like.INPUT, flags=re.S))
    (system,) = read_ipi_input(path).systems
    assert [x.name for x in system.sampling.unsupported] == ["alchemy"] * is_named


@pytest.mark.parametrize(
    ("n_beads", "factor", "is_cold"), [(4, 0, True), (4, 0.5, False), (1, 0, False)]
)
def test_ring_polymers_need_friction(tmp_path, n_beads, factor, is_cold):
    bath = f"<thermostat mode='pile_l'><pile_lambda>{factor}</pile_lambda></thermostat>"
    path = tmp_path / "input.xml"
    text = ipi_like.INPUT.replace(BATH, bath)
    path.write_text(text.replace(SYSTEM, f"<initialize nbeads='{n_beads}'/>{SYSTEM}"))
    assert ("inside ring polymers" in str(read_ipi_input(path).systems[0].doubt)) == is_cold


def test_a_replay_needs_its_driving_potential(tmp_path):
    ipi_like.write_run(tmp_path, RUN, stride=1, committee_stride=1)
    path = tmp_path / "input.xml"
    path.write_text(
        re.sub("<motion.*</motion>", "<motion mode='replay'/>", ipi_like.INPUT, flags=re.S)
    )
    assert load_runs(path)[0].reweight("potential").reason_kinds == ["other_potential"]
    assert load_runs(path, driven_by="mean")[0].reweight("potential").verdict == "ok"


def test_swaps_on_a_fixed_lattice_have_no_temperature_to_check(tmp_path):
    table = {"Temp": np.zeros(1000), "PotEng": RUN["potential"], "f_mc[2]": 50.0 * np.arange(1000)}
    script = "units metal\ncreate_box 2 box\npair_style eam\n"
    fix = "fix mc all atom/swap 1 80 29 600 types 1 2\nrun 999\n"
    log = like.write(tmp_path, like.one(RUN, STEPS, table=table), script=script, thermostat=fix)
    (run,) = load_runs(log)
    assert run.reweight("PotEng").verdict == "ok"
    assert run.momenta.capacity_kB == 0


def test_columns_that_lammps_has_named(tmp_path):
    table = {"PotEng": RUN["potential"], "c_top:max(c_e)": RUN["volume"]}
    table |= {"c_two:sum(x)": RUN["volume"] + 1, "c_two:sum(y)": RUN["volume"] + 2}
    script = "units metal\nthermo_style custom step pe c_top c_two[*]\nthermo_modify colname auto\n"
    log = like.write(tmp_path, "run 999\n", like.one(RUN, STEPS, table=table), script=script)
    (run,) = load_runs(log, discard=0)
    for name, shift in (("c_top", 0), ("c_top:max(c_e)", 0), ("c_two[2]", 2)):
        assert run.reweight(name).mean == pytest.approx(RUN["volume"].mean() + shift)
