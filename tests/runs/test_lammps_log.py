"""Logs of LAMMPS: every style of table, what a script says, restarts, and what is refused."""

import json
import os
import re
from pathlib import Path

import numpy as np
import pytest

import lammps_like as like
from ipi_like import harmonic_run
from lammps_like import write
from quorum_md.cli import main
from quorum_md.errors import QuorumError
from quorum_md.runs.lammps import load_run
from quorum_md.runs.lammps.log import read_log
from quorum_md.runs.pool import pooled

N = 2000
RUN = harmonic_run(N)
STEPS = range(0, N, 10)
DYNAMICS = f"run {N}\n"


@pytest.fixture
def log(tmp_path):
    return write(tmp_path, DYNAMICS, like.one(RUN, STEPS))


@pytest.mark.parametrize("style", [like.one, like.yaml, like.multi])
def test_every_style_gives_the_same(style, tmp_path):
    run = load_run(write(tmp_path, DYNAMICS, style(RUN, STEPS)))
    np.testing.assert_allclose(run.energies_eV, RUN["energies"][::10], rtol=0, atol=1e-9)
    np.testing.assert_array_equal(run.steps, STEPS)
    assert run.stride == 10 and run.temperature_K == 300 and run.reference == "mean"
    assert run.checked and run.constant_volume and run.notes == ()
    assert run.names() == ["PotEng", "Volume"]
    volume = run.reweight("vol")
    # ⟨volume⟩_i = 800 − 5 a_i/kT
    exact = 800 - 5 * RUN["slopes"] / RUN["kT"]
    assert np.abs((volume.members - exact) / volume.members_statistical_error).max() < 4
    assert volume.model_error == pytest.approx(exact.std(ddof=1), rel=0.25)
    assert run.observable("potential").name == "PotEng"


def test_real_units_are_kcal(log, tmp_path):
    script = like.SCRIPT.replace("metal", "real")
    table = like.one(RUN, STEPS, factor=1 / like.KCAL_MOL_EV)
    real = load_run(write(tmp_path, DYNAMICS, table, name="log.real", script=script))
    np.testing.assert_allclose(real.energies_eV, RUN["energies"][::10], rtol=1e-12)
    assert real.observable("pe").unit == "kcal/mol"
    eV = load_run(log).reweight("pe").mean
    assert real.reweight("pe").mean == pytest.approx(eV / like.KCAL_MOL_EV, rel=1e-9)
    assert real.average(real.observable("pe", "electronvolt")).mean == pytest.approx(eV, rel=1e-9)
    both = pooled([real, load_run(log)])
    assert both.reweight("pe").mean == pytest.approx(eV / like.KCAL_MOL_EV, rel=1e-9)


def test_columns_that_not_all_runs_have(tmp_path):
    first = like.columns(RUN)
    volume = first.pop("Volume")
    parts = [like.one(RUN, range(0, 500, 10), table=first), like.one(RUN, range(500, N, 10))]
    run = load_run(write(tmp_path, DYNAMICS, parts[0], DYNAMICS, parts[1]))
    assert len(run.steps) == 200 and not run.table.has("Volume")
    assert run.notes == ("left out: Volume, not in all runs; --runs chooses those that have it",)
    last = load_run(tmp_path / "log.lammps", runs=[2])
    np.testing.assert_array_equal(last.table.column("Volume").values, volume[500::10])
    assert pooled([run, last]).notes[-1] == "left out: Volume (not in all runs, or in other units)"


def test_what_is_on_the_screen_has_no_script(tmp_path):
    path = tmp_path / "screen.txt"
    path.write_text("LAMMPS (22 Jul 2025)\n" + like.one(RUN, STEPS))
    with pytest.raises(QuorumError, match="as on the screen: give the log"):
        load_run(path, temperature_K=300, units="metal")


def test_lines_between_rows_and_a_row_cut_short(tmp_path):
    noise = (
        "WARNING: Dangerous builds (src/neighbor.cpp:1)\n\n0.25 of the way\nWARNING: 1 2 3 4 5 6\n"
    )
    text = like.log(DYNAMICS, like.one(RUN, STEPS, extra=noise))
    path = tmp_path / "log.lammps"
    end = text.index("Loop time")
    for cut in (1, 20, 60):  # without its end, within a number, within the row
        path.write_text(text[: end - cut])
        run = load_run(path)
        np.testing.assert_array_equal(run.steps, STEPS[:-1])
        np.testing.assert_array_equal(run.energies_eV, RUN["energies"][::10][:-1])


@pytest.mark.parametrize("style", [like.one, like.yaml])
def test_numbers_of_fix_print_are_no_rows(style, tmp_path):
    """`fix print` writes as many numbers as there are columns, at steps between the rows."""
    lines = style(RUN, STEPS).splitlines(keepends=True)
    first = next(k for k, line in enumerate(lines) if str(RUN["volume"][10])[:9] in line)
    lines.insert(first, "5" + " 1.5" * len(like.columns(RUN)) + "\n")
    text = "".join(lines)
    for one in (text, re.sub(r"(?m)^ +(?=\d)", " ", text)):  # thermo_modify format 1 " %d"
        run = load_run(write(tmp_path, DYNAMICS, one))
        np.testing.assert_array_equal(run.steps, STEPS)


@pytest.mark.parametrize(
    ("quote", "blanks", "field", "value"),
    [('"', "  ", "$x", "1.5"), ("'", "", "$((v_x+1)/2:%12.4f)", "      1.5000")],
)
def test_fix_print_in_the_columns_of_the_table(quote, blanks, field, value, tmp_path):
    """`fix print` writes more often than thermo, and its lines look like rows."""
    n = len(like.columns(RUN))
    text = f"{blanks}$(step:%8.0f)" + f" {field}" * n
    lines = like.one(RUN, STEPS).splitlines(keepends=True)
    for k in reversed(range(3, len(STEPS) + 2)):
        steps = 10 * k - 25, 10 * k - 20
        lines[k:k] = [f"{blanks}{step:8d}" + f" {value}" * n + "\n" for step in steps]
    fix = f"fix p all print 5 {quote}{text}{quote}\n"
    run = load_run(write(tmp_path, fix + DYNAMICS, "".join(lines)))
    np.testing.assert_array_equal(run.steps, STEPS)
    np.testing.assert_array_equal(run.energies_eV, RUN["energies"][::10])


def test_messages_and_echoes_before_variables_are_no_commands(tmp_path):
    said = (
        "pair_style quorum: committee.pt runs in kernel\n"
        "pair_coeff * * ${a} Mo\npair_coeff * * Nb Mo\n"
    )
    path = write(tmp_path, said + DYNAMICS, like.one(RUN, STEPS))
    commands = [words for table in read_log(path) for words in table.commands]
    assert [words[1] for words in commands if words[0] == "pair_style"] == ["quorum"]
    assert [words for words in commands if words[0] == "pair_coeff"] == [
        ("pair_coeff", "*", "*", "Nb", "Mo")
    ] * 2  # of the script, and again
    assert load_run(path).reference == "mean"


def test_restart_wins(tmp_path):
    """The steps after the checkpoint come twice; the abandoned branch has other energies."""
    wrong = {**RUN, "energies": RUN["energies"] + 1, "potential": RUN["potential"] + 1}
    wrong["energies"][:1001] -= 1
    wrong["potential"] = wrong["energies"].mean(axis=1)
    first = write(tmp_path, DYNAMICS, like.one(wrong, range(0, 1400, 10)), name="log.1")
    again = "read_restart r\n" + like.SCRIPT.split("\n", 2)[2]
    parts = (DYNAMICS, like.one(RUN, range(1000, N, 10)))
    second = write(tmp_path, *parts, name="log.2", script=again)
    for logs in ([first, second], [second, first]):
        run = load_run(logs)
        np.testing.assert_array_equal(run.steps, STEPS)
        np.testing.assert_array_equal(run.energies_eV, RUN["energies"][::10])
        assert any("40 rows whose steps a later run or restart repeated" in n for n in run.notes)
    # appended to the same file
    both = tmp_path / "log.lammps"
    both.write_text(first.read_text() + second.read_text())
    np.testing.assert_array_equal(load_run(both).energies_eV, RUN["energies"][::10])
    # the second alone does not know its units
    with pytest.raises(QuorumError, match="no command `units`.*--lammps-units"):
        load_run(second)
    assert load_run(second, units="metal").steps[0] == 1000


def test_independent_runs_are_not_one(log, tmp_path):
    other = write(tmp_path, DYNAMICS, like.one(RUN, STEPS), name="log.seed2")
    with pytest.raises(QuorumError, match="without read_restart"):
        load_run([log, other])


def test_runs_with_other_settings_are_left_out(tmp_path):
    no_members = {k: v for k, v in like.columns(RUN).items() if not k.startswith("c_")}
    path = write(
        tmp_path,
        "minimize 0 1e-6 100 100\n" + like.one(RUN, range(5)) + "Minimization stats:\n",
        DYNAMICS + like.one(RUN, range(10, 200, 10), table=no_members),
        "fix nvt all nvt temp 900 900 0.1\n",
        DYNAMICS + like.one({**RUN, "temperature": 3 * RUN["temperature"]}, range(200, 400, 10)),
        "unfix nvt\nfix l all langevin 300 300 0.1 4711\nfix nve all nve\n",
        DYNAMICS + like.one(RUN, range(400, 1000, 10)),
        "run 0\n" + like.one(RUN, [990]),
        DYNAMICS + like.one(RUN, [990, *range(1000, 1500, 10), 1507]),
    )
    run = load_run(path)
    np.testing.assert_array_equal(run.steps, range(400, 1500, 10))
    text = "\n".join(run.notes)
    assert "run 1 (5 rows), no molecular dynamics: minimize" in text
    assert "run 2 (19 rows), without c_members[1]" in text
    assert "run 3 (20 rows), with other settings (900 K, constant volume" in text
    assert "1 rows between the regular output every 10 steps" in text
    hot = load_run(path, temperature_K=900)
    np.testing.assert_array_equal(hot.steps, range(200, 400, 10))
    assert hot.temperature_K == 900
    np.testing.assert_array_equal(load_run(path, runs=[3]).steps, hot.steps)
    with pytest.raises(QuorumError, match="at 900 K; .* at 300 K; nothing is left"):
        load_run(path, temperature_K=600)


@pytest.mark.parametrize("mode", ["deform", "ramp"])
def test_equilibration_of_no_ensemble_is_left_out(mode, tmp_path):
    """The equilibration strains the box, or ramps the pressure."""
    npt = "fix npt all npt temp 300 300 0.1 iso {} 5000 1\n"
    before, after = like.NVT + "fix d all deform 1 x erate 0.1\n", "unfix d\n"
    if mode == "ramp":
        before, after = npt.format(0), npt.format(5000)
    parts = (DYNAMICS, like.one(RUN, range(0, 1000, 10)), after)
    parts += (DYNAMICS, like.one(RUN, range(1000, N, 10)))
    run = load_run(write(tmp_path, *parts, thermostat=before))
    assert run.steps[0] == 1000 and mode in run.notes[0]


def test_a_loop_over_factors(tmp_path):
    """Rows of two potentials are not one run, whether a variable or its column tells."""
    scaled = like.SCRIPT + "fix scale all adapt 0 pair quorum scale * * v_l\n"
    half = {k: v * (0.5 if k.startswith(("c_", "P")) else 1) for k, v in like.columns(RUN).items()}
    for column in (False, True):
        tables = [half | {"v_l": np.full(N, 0.5)}, like.columns(RUN) | {"v_l": np.ones(N)}]
        tables = [{k: v for k, v in t.items() if column or k != "v_l"} for t in tables]
        said = ["", ""] if column else ["variable l equal 0.5\n", "variable l equal 1.0\n"]
        parts = [said[0], DYNAMICS, like.one(RUN, range(0, 1000, 10), table=tables[0]),
                 said[1], DYNAMICS, like.one(RUN, range(1000, N, 10), table=tables[1])]  # fmt: skip
        run = load_run(write(tmp_path, *parts, script=scaled))
        assert run.steps[0] == 1000 and run.checked
        np.testing.assert_array_equal(run.energies_eV, RUN["energies"][run.steps])


def test_equilibration_before_reset_timestep_is_left_out(tmp_path):
    path = write(
        tmp_path,
        DYNAMICS + like.one(RUN, range(0, 500, 10)) + "reset_timestep 0\n",
        DYNAMICS + like.one(RUN, range(0, 300, 10)),
    )
    run = load_run(path)
    np.testing.assert_array_equal(run.steps, range(0, 300, 10))
    assert "same steps" in load_run(path, runs=[1]).notes[0]


def test_energies_per_atom(tmp_path):
    table = like.one(RUN, STEPS, factor=1 / 216)
    path = write(tmp_path, "thermo_modify norm yes\n", DYNAMICS, table)
    run = load_run(path)
    np.testing.assert_allclose(run.energies_eV, RUN["energies"][::10], rtol=1e-12)
    np.testing.assert_allclose(run.observable("pe").values, run.energies_eV)
    assert "of 216 atoms" in run.notes[0]
    # so that the runs before and after differ
    more = "thermo_style custom step pe\n", DYNAMICS, like.one(RUN, range(1000, N, 10))
    half = like.one(RUN, range(0, 1000, 10), factor=1 / 216)
    both = load_run(write(tmp_path, "thermo_modify norm yes\n", DYNAMICS, half, *more))
    np.testing.assert_array_equal(both.energies_eV, RUN["energies"][1000::10])
    assert "energies per atom" in both.notes[0]
    write(tmp_path, "thermo_modify norm yes\n", DYNAMICS, table)
    # a run that goes on does not say at its end how many atoms there are
    deleted = "delete_atoms group g\nDeleted 116 atoms, new total = 100\n"
    part = write(tmp_path, deleted, "thermo_modify norm yes\n", DYNAMICS, table.split("Loop")[0])
    np.testing.assert_allclose(load_run(part).energies_eV, run.energies_eV * 100 / 216)
    write(tmp_path, "thermo_modify norm yes\n", DYNAMICS, table)
    # a later thermo_style forgets it
    path.write_text(path.read_text().replace("norm yes\n", "norm yes\nthermo_style custom step\n"))
    assert load_run(path).energies_eV.mean() == pytest.approx(
        RUN["potential"].mean() / 216, rel=0.01
    )
    path.write_text(like.log("thermo_modify norm yes\n", DYNAMICS, table).replace("216 atoms", ""))
    with pytest.raises(QuorumError, match="does not say how many atoms"):
        load_run(path)


def test_pressure_of_npt_and_heat_capacity(tmp_path):
    npt = "fix npt all npt temp 300 300 0.1 iso 5000 5000 1.0\n"
    run = load_run(write(tmp_path, DYNAMICS, like.one(RUN, STEPS), thermostat=npt))
    assert run.pressure_bar == 5000 and run.constant_volume is False
    assert run.reweight("heat_capacity").mean > 0
    real = like.SCRIPT.replace("metal", "real")
    parts = (DYNAMICS, like.one(RUN, STEPS, factor=1 / like.KCAL_MOL_EV))
    run = load_run(write(tmp_path, *parts, thermostat=npt, script=real))
    assert run.pressure_bar == pytest.approx(5000 * 1.01325)
    drift = npt.replace("5000 5000", "0 5000")
    with pytest.raises(QuorumError, match="ramps the pressure from 0 to 5000"):
        load_run(write(tmp_path, DYNAMICS, like.one(RUN, STEPS), thermostat=drift))


@pytest.mark.parametrize(
    "fixes",
    [
        "rigid/npt/small molecule temp 300 300 1 iso 500 500 5",
        "rigid/npt/small/omp molecule temp 300 300 1 x 500 500 5 y 500 500 5 z 500 500 5",
        "rigid/nph/small molecule iso 500 500 5\nfix 2 all langevin 300 300 1 5",
        "rigid/nph molecule aniso 500 500 5 langevin 300 300 1 5",
        "npt/sphere temp 300 300 1 iso 500 500 5",
        "nph/asphere iso 500 500 5\nfix 2 all temp/csvr 300 300 1 5",
    ],
)
def test_relatives_of_npt_are_barostats(fixes, tmp_path):
    thermostat = f"fix 1 all {fixes}\n"
    run = load_run(write(tmp_path, DYNAMICS, like.one(RUN, STEPS), thermostat=thermostat))
    assert (run.temperature_K, run.pressure_bar, run.constant_volume) == (300, 500, False)
    assert run.notes == ()


def test_other_digits_are_no_fluctuation(tmp_path):
    """A restart with more digits: a constant volume stays constant, and `auto` keeps the frames."""
    table = like.columns(RUN) | {"Volume": np.full(N, 272.0977921)}
    first = write(tmp_path, DYNAMICS, like.one(RUN, range(0, 1000, 10), table=table,
                                               number="{:.6g}"), name="log.1")  # fmt: skip
    again = "read_restart r\n" + like.SCRIPT
    parts = (DYNAMICS, like.one(RUN, range(1000, N, 10), table=table))
    second = write(tmp_path, *parts, name="log.2", script=again)
    run = load_run([first, second], discard="auto")
    assert run.names() == ["PotEng"] and run.n_discarded < 30
    assert run.reweight("vol").statistical_error == 0


def test_members_are_found_or_chosen(tmp_path):
    script = like.SCRIPT.replace("compute members all pair quorum\n", "").replace("c_mem", "c_some")
    table = {**like.columns(RUN, "c_some"), **{f"c_x[{k}]": RUN["volume"] for k in (1, 2)}}
    path = write(tmp_path, DYNAMICS, like.one(RUN, STEPS, table=table), script=script)
    run = load_run(path)
    np.testing.assert_array_equal(run.energies_eV, RUN["energies"][::10])
    assert run.names() == ["PotEng", "Volume", "c_x[1]", "c_x[2]"]
    assert run.expand("c_x") == ["c_x[1]", "c_x[2]"]
    twice = {**table, **like.columns(RUN, "f_copy")}
    path = write(tmp_path, DYNAMICS, like.one(RUN, STEPS, table=twice), script=script)
    with pytest.raises(QuorumError, match="c_x, f_copy; choose .* --member-column"):
        load_run(path)
    for name in ("f_copy", "copy", "copy[*]"):
        assert load_run(path, members=name).energies_eV.shape == (200, 6)
    with pytest.raises(QuorumError, match="c_x, f_copy; choose .* --member-column"):
        load_run(path, members="mine")


def test_coarse_digits_are_said(tmp_path):
    run = {**RUN, "energies": RUN["energies"] * 1e4, "potential": RUN["potential"] * 1e4}
    path = write(tmp_path, DYNAMICS, like.one(run, STEPS, number="{:.8g}"))
    assert any("printed to 0.1 eV (3.9 kT)" in note for note in load_run(path).notes)


def test_members_of_a_rerun(tmp_path):
    """A foreign potential drove; a rerun of its dump has the members."""
    drive = RUN["potential"] + 0.05 * np.random.default_rng(5).normal(size=N)
    table = {"Temp": RUN["temperature"], "PotEng": drive, "Volume": RUN["volume"]}
    eam = like.SCRIPT.replace("pair_style quorum committee.pt", "pair_style eam/alloy")
    first = write(tmp_path, DYNAMICS, like.one(RUN, STEPS, table=table), script=eam)
    steps = range(0, N, 20)
    second = write(tmp_path, "rerun d dump x y z\n", like.one(RUN, steps), name="log.rerun",
                   thermostat="")  # fmt: skip
    run = load_run(first, committee=[second])
    np.testing.assert_array_equal(run.steps, steps)
    np.testing.assert_allclose(run.reference, drive[::20])
    np.testing.assert_array_equal(run.energies_eV, RUN["energies"][::20])
    np.testing.assert_array_equal(run.observable("vol").values, RUN["volume"][::20])
    assert run.committee_paths == (str(second),)
    # the same from a log for each member, whose potential energy is its own
    logs = []
    for k in range(RUN["energies"].shape[1]):
        alone = {"PotEng": RUN["energies"][:, k]}
        table = like.one(RUN, steps, table=alone)
        logs.append(write(tmp_path, "rerun d dump x y z\n", table, name=f"log.{k}", script=eam,
                          thermostat=""))  # fmt: skip
    each = load_run(first, committee=logs)
    np.testing.assert_array_equal(each.energies_eV, run.energies_eV)
    np.testing.assert_array_equal(each.reference, run.reference)
    logs[0].write_text(logs[0].read_text().replace("rerun d", "fix s all plumed\nrerun d"))
    with pytest.raises(QuorumError, match=r"log.0: PotEng holds the energy of fix s \(plumed\)"):
        load_run(first, committee=logs)
    other = harmonic_run(N, seed=9)
    write(tmp_path, "rerun d dump x y z\n", like.one(other, steps), name="log.rerun")
    with pytest.raises(QuorumError, match="have a correlation of"):
        load_run(first, committee=[second])


THERMOSTATS = {
    "ramps the temperature from 300 to 600 K": "fix 1 all nvt temp 300 600 0.1\n",
    "was run at constant energy": "fix 1 all nve\nfix 2 all ave/time 1 1 1 c_thermo_temp\n",
    "echoes no thermostat": "fix 1 all nve\nfix 2 all langevin v_T v_T 0.1 1\n",
    "berendsen. does not sample": "fix 1 all nve\nfix 2 all temp/berendsen 300 300 0.1\n",
    "press/berendsen. does not sample": (
        "fix 1 all nvt temp 300 300 1\nfix 2 all press/berendsen iso 0 0 1\n"
    ),
    "is at 300 K, but fix 2 .atom/swap. at 600 K": (
        "fix 1 all nvt temp 300 300 1\nfix 2 all atom/swap 10 1 29494 600 types 1 2\n"
    ),
    "deform. does not sample": "fix 1 all nvt temp 300 300 1\nfix 2 all deform 1 x erate 0.1\n",
    "follows v_T .ramp": (
        "variable T equal ramp(300,600)\nfix 1 all nve\nfix 2 all langevin v_T 0 0.1 1\n"
    ),
    "follows v_x .changes": "fix 1 all nvt temp 300 300 1\nfix 2 all addforce v_x 0 0\n",
    "add v_l to thermo_style": "fix 1 all nvt temp 300 300 1\nfix 2 all adapt 1 pair q a * * v_l\n",
    "at constant energy": "fix 1 all nve\nfix 2 all spring/self 1.0\n",
    "at constant energy .fix nve": "fix 1 all nve\nfix 2 all shake 1e-4 20 0 b 1\n",
    "at constant enthalpy .fix nph": "fix 1 all nph iso 0 0 1\n",
    "at constant enthalpy .fix rigid/nph/small": "fix 1 all rigid/nph/small molecule iso 0 0 1\n",
    "at constant energy .fix rigid/nve": "fix 1 all rigid/nve molecule\n",
}


@pytest.mark.parametrize("match", THERMOSTATS)
def test_what_is_no_canonical_ensemble(match, tmp_path):
    table = like.columns(RUN) | {"v_x": np.arange(N)}
    path = write(
        tmp_path, DYNAMICS, like.one(RUN, STEPS, table=table), thermostat=THERMOSTATS[match]
    )
    with pytest.raises(QuorumError, match=match):
        load_run(path, temperature_K=300 if "at constant" in match else None)


@pytest.mark.parametrize(
    "thermostat",
    [
        "fix 1 all nve\nfix 2 all langevin 300 300.0 0.1 4711\n",
        "fix 1 all nvt/omp temp 300 300 0.1\n",
        "fix 1 all nph iso 0 0 1\nfix 2 all temp/csvr 300 300 0.1 1\n",
        "fix 1 all nve\nfix 2 all gle 6 300 300 31415 smart.A\n",
        "fix 1 all nvt temp 300 300 1\nfix 2 all atom/swap 10 1 29494 300 types 1 2\n",
        "fix 1 all nvt temp 300 300 1\n"
        "fix 2 all atom/swap 9 1 5 300\nfix 3 all atom/swap 9 1 5 300\n",
        "variable T equal 300\nfix 1 all nve\nfix 2 all langevin v_T 0 0.1 4711\n",
        "fix 1 all hmc 10 4711 300 rigid no\n",
        "variable l equal 0.5\nfix 1 all nvt temp 300 300 1\nfix 2 all adapt 1 pair q a * * v_l\n",
    ],
)
def test_thermostats(thermostat, tmp_path):
    path = write(tmp_path, DYNAMICS, like.one(RUN, STEPS), thermostat=thermostat)
    run = load_run(path)
    assert run.temperature_K == 300
    assert run.damped == any(one in thermostat for one in (" langevin ", " gle "))
    one_seed = any("fix 3 (atom/swap) has the random numbers of fix 2" in n for n in run.notes)
    assert one_seed == ("fix 3" in thermostat)


def bad_logs():
    """Name, text, and what the one sentence says."""
    good = like.log(DYNAMICS, like.one(RUN, STEPS))
    table = like.columns(RUN)

    gap = {k: v for k, v in table.items() if k != "c_members[2]"}
    lost = {**table, "c_members[3]": np.where(np.arange(N) == 500, np.nan, RUN["energies"][:, 2])}
    two = {**table, "c_members[3]": RUN["energies"][:, 2] + 1}
    norm = "thermo_modify norm yes\n"

    def with_table(table):
        return like.log(DYNAMICS, like.one(RUN, STEPS, table=table))

    return {
        "empty": ("", "is empty; run longer"),
        "prose": ("Nothing of the kind.\n", "no thermo table"),
        "stopped before its first row": (
            good[: good.index("   Step ") + 300].rsplit("\n", 1)[0] + "\n",
            "no rows in it yet",
        ),
        "a member left out": (with_table(gap), "write c_members[*] in thermo_style"),
        "damaged": (
            good.replace(f"{RUN['energies'][50, 0]:.17g}", "1e400"),
            "step 50 holds a member energy that is not finite",
        ),
        "broken down": (with_table(lost), "step 500 holds a member energy that is not finite"),
        "units lj": (good.replace("units metal", "units lj"), "has `units lj`; expected metal"),
        "minimised only": (good.replace(DYNAMICS, "minimize 0 0 9 9\n"), "no molecular dynamics"),
        "tempering": (good.replace(DYNAMICS, "temper 9 9 300 nvt 1 1\n"), "no molecular dynamics"),
        "no step": (good.replace("   Step  ", "   Cycle "), "no thermo table with a column Step"),
        "one row": (like.log(DYNAMICS, like.one(RUN, [0])), "1 row(s) of thermo output"),
        "per atom": (
            like.log(norm, DYNAMICS, like.one(RUN, STEPS)).replace("216 atoms", "atoms"),
            "does not say how many atoms there are",
        ),
        "not the mean": (
            with_table(two).replace("pair_style quorum", "pair_style deepmd"),
            "PotEng is not the mean of the members (pair_style deepmd)",
        ),
    }


@pytest.mark.parametrize("more", [{}, {"f_mc[1]": np.arange(N)}, {"c_members[1]": None}])
def test_without_a_committee(more, tmp_path):
    """A potential without members, or with a single one: the average, and no model error."""
    table = {k: v for k, v in like.columns(RUN).items() if not k.startswith("c_")}
    table |= {k: RUN["potential"] if v is None else v for k, v in more.items()}
    script = like.SCRIPT if "c_members[1]" in more else like.SCRIPT.replace("quorum", "eam")
    run = load_run(write(tmp_path, DYNAMICS, like.one(RUN, STEPS, table=table), script=script))
    np.testing.assert_array_equal(run.energies_eV[:, 0], RUN["potential"][::10])
    energy, volume = run.reweight("pe"), run.reweight("vol")
    assert energy.mean == pytest.approx(-250 + 30 * RUN["kT"], abs=4 * energy.statistical_error)
    assert volume.mean == pytest.approx(800, abs=4 * volume.statistical_error)
    assert np.isnan(energy.model_error) and np.isnan(volume.model_error)
    if not more:
        assert run.reference_name == "PotEng" and run.committee_paths == ()


@pytest.mark.parametrize("name", bad_logs())
def test_bad_logs_are_one_sentence(name, tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    text, match = bad_logs()[name]
    Path("log.lammps").write_text(text)
    refused(capsys, match, "log.lammps")


def refused(capsys, match, *arguments):
    before = sorted(os.listdir())
    assert main(["reweight", *map(str, arguments), "--json", "out.json"]) == 2
    captured = capsys.readouterr()
    assert captured.out == ""
    assert captured.err.startswith("error: ") and captured.err.count("\n") == 1
    assert match in captured.err
    assert sorted(os.listdir()) == before


def test_bad_arguments(log, tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    Path("log.binary").write_bytes(bytes(range(256)) * 10)
    refused(capsys, "log.binary: is not text", "log.binary")
    refused(capsys, "log.missing: cannot be read", "log.missing")
    refused(capsys, "at 300 K; nothing is left", "log.lammps", "--temperature", 400)
    refused(capsys, "expected a positive number", "log.lammps", "--temperature", -1)
    refused(capsys, "has `units metal`", "log.lammps", "--lammps-units", "real")
    refused(capsys, "has no run 3, expected 1 to 1", "log.lammps", "--runs", 3)
    refused(capsys, '--runs: got "x"', "log.lammps", "--runs", "x")
    refused(capsys, "a member below 6", "log.lammps", "--driven-by", 6)
    refused(capsys, "--driven-by 2 differs", "log.lammps", "--driven-by", 2)
    refused(capsys, "column Volume is in angstrom3", "log.lammps", "--driven-by", "vol")
    refused(capsys, "has no column 'density'; it has Step, Temp, PotEng, Volume; add it to "
            "thermo_style custom", "log.lammps", "--observable", "density")  # fmt: skip
    refused(capsys, "out: cannot be read (No such file", "out", "--runs", 1)
    Path("out").write_text("# column 1 --> step : The current simulation time step.\n")
    refused(capsys, "is not a LAMMPS log, but got --runs", "out", "--runs", 1)
    refused(capsys, "have 0 step(s) in common", "log.lammps", "--committee", shifted(tmp_path))


def shifted(folder):
    path = folder / "log.shifted"
    path.write_text(like.log(DYNAMICS, like.one(RUN, range(5, N, 10))))
    return path.name


def test_the_table_is_that_of_i_pi(log, tmp_path, monkeypatch, capsys):
    """The same numbers, from i-PI's files and from a log."""
    from ipi_like import write_run

    monkeypatch.chdir(tmp_path)
    write_run(tmp_path, RUN, stride=10, committee_stride=10)
    assert main(["reweight", "log.lammps", "--json", "a.json"]) == 0
    ours = capsys.readouterr().out.splitlines()
    i_pi = ["simulation.out", "--committee", "simulation.committee_pot_0"]
    i_pi += ["--temperature", "300", "--observable", "potential", "--observable", "volume"]
    assert main(["reweight", *i_pi, "--json", "b.json"]) == 0
    theirs = capsys.readouterr().out.splitlines()
    assert ours[0].split() == theirs[0].split()
    assert ours[1].split()[1:] == theirs[1].split()[1:] and ours[1].startswith("PotEng/eV")
    assert ours[2].split()[1:] == theirs[2].split()[1:] and ours[2].startswith("Volume/Å³")
    a, b = (json.loads(Path(name).read_text()) for name in ("a.json", "b.json"))
    assert a["inputs"].keys() == b["inputs"].keys()
    for x, y in zip(a["observables"], b["observables"], strict=True):
        assert x.keys() == y.keys() and x["unit"] == y["unit"]
        assert x["model_error"] == pytest.approx(y["model_error"], rel=1e-5)


def test_units_of_a_vector_and_of_time(tmp_path):
    """The vector of a temperature holds energies; `fix dt/reset` changes the time step."""
    table = like.columns(RUN) | {"c_T": RUN["temperature"], "c_T[1]": RUN["volume"]}
    said = "timestep 0.002\ncompute T all temp\n"
    parts = DYNAMICS, like.one(RUN, STEPS, table=table)
    run = load_run(write(tmp_path, said, *parts))
    assert [run.table.column(x).unit for x in ("c_T", "c_T[1]")] == ["kelvin", "electronvolt"]
    assert run.timestep_fs == 2
    more = "timestep 0.001\n", DYNAMICS, like.one(RUN, range(N - 10, N), table=table)
    assert load_run(write(tmp_path, said, *parts, *more)).timestep_fs is None
    said += "fix dt all dt/reset 10 1e-5 0.01 0.1\n"
    assert load_run(write(tmp_path, said, *parts)).timestep_fs is None


def test_tables_know_where_they_are(log):
    (table,) = read_log(log)
    assert table.command == "run" and table.n_atoms == 216
    assert log.read_text().splitlines()[table.line - 1].split()[0] == "Step"


def cut_off(table):
    """Return a table as a killed run leaves it."""
    return table[: table.index("Loop time")]


@pytest.mark.parametrize("style", [like.one, like.yaml, like.multi])
def test_a_log_that_ends_within_its_run_gets_a_note(style, tmp_path):
    run = load_run(write(tmp_path, DYNAMICS, cut_off(style(RUN, STEPS))))
    assert run.notes == ("the log ends within run 1, after step 1990",)
    np.testing.assert_array_equal(run.steps, STEPS)


@pytest.mark.parametrize(
    ("steps", "thermostat"), [([0], like.NVT), (STEPS, "fix nvt all nvt temp 100 300 0.1\n")]
)
def test_a_log_that_ends_before_the_production_advises_to_go_on(steps, thermostat, tmp_path):
    whole = like.one(RUN, steps)
    with pytest.raises(QuorumError, match="; the log ends within this run, so let LAMMPS go on"):
        load_run(write(tmp_path, DYNAMICS, cut_off(whole), thermostat=thermostat))
    with pytest.raises(QuorumError, match="; choose .* by --runs"):
        load_run(write(tmp_path, DYNAMICS, whole, thermostat=thermostat))


@pytest.mark.parametrize(
    ("word", "advice"),
    [("maen", 'did you mean "mean"'), ("PotEgn", 'did you mean "PotEng"'), ("c_base", "add it to")],
)
def test_a_misspelt_driving_potential_gets_the_nearest_word(log, word, advice):
    with pytest.raises(QuorumError, match=advice):
        load_run(log, reference=word)
