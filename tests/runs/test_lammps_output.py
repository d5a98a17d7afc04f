"""Thermo output as LAMMPS prints it under all settings, in one file or in several."""

import re
import subprocess
import sys
from pathlib import Path

import numpy as np
import pytest

import lammps_like as like
from ipi_like import harmonic_run
from lammps_like import write
from quorum_md.errors import QuorumError
from quorum_md.runs.lammps import load_run
from quorum_md.runs.lammps.headings import Headings
from quorum_md.runs.lammps.log import read_log

N = 2000
RUN = harmonic_run(N)
STEPS = range(0, N, 10)
DYNAMICS = f"run {N}\n"

ARGON = """\
clear
units metal
lattice fcc 5.4
region box block 0 2 0 2 0 2
create_box 1 box
create_atoms 1 box
mass 1 39.948
pair_style lj/cut 5.0
pair_coeff * * 0.0103 3.4
velocity all create 120 4711
fix 1 all nvt temp 60 60 0.2
fix printed all print 4 "$(step) $(temp) $(pe) $(press)"
fix counted all print 10 "10 $(temp) $(pe) $(press)"
thermo_style custom step temp pe press
thermo 10
"""
SETTINGS = [
    "flush yes",
    "format 1 %4d",
    "format int %-3d format float %.9g",
    "format line '%05d, %+.10e, %.10f, %20.10g,'",
    "format line '%d %.8g %.10g %.8g'",
    "line yaml",
    "line multi format float %.9g",
    "colname pe 'E (eV), all' colname 1 step colname -1 Temp colname temp 'T K'",
    "line yaml colname press 'P bar'",
    "line multi colname press 'P bar' colname 3 E format float %.9g",
]


def test_one_run_under_all_settings(tmp_path):
    """The rows are mixed with lines of `fix print` that have a step and as many numbers."""
    pytest.importorskip("lammps")
    script = "".join(f"{ARGON}thermo_modify {setting}\nrun 1013\n" for setting in SETTINGS)
    (tmp_path / "in.argon").write_text(script)
    lmp = Path(sys.executable).parent / "lmp"
    subprocess.run([lmp, "-in", "in.argon"], cwd=tmp_path, check=True, capture_output=True)
    tables = read_log(tmp_path / "log.lammps")
    assert len(tables) == len(SETTINGS)
    for table in tables:
        assert table.steps.tolist() == [*range(0, 1011, 10), 1013]
        for name in ("Temp", "PotEng", "Press"):
            np.testing.assert_allclose(table.column(name), tables[0].column(name), rtol=2e-7)


@pytest.mark.parametrize(
    ("style", "changes", "shown", "names"),
    [
        ("custom step temp pe", "colname 3 E", "Step Temp E", "Step Temp PotEng"),
        ("custom step temp pe", "colname -1 E colname 1 t", "t Temp E", "Step Temp PotEng"),
        ("custom step c_T temp", "colname c_T Temp", "Step Temp Temp", "Step c_T Temp"),
        ("custom step c_x[*] f_y[*] vol", "colname 3 a colname 5 b colname f_y[1] c",
         "Step c_x[1] a c b Volume", "Step c_x[1] c_x[2] f_y[1] f_y[2] Volume"),
        ("custom c_x[2*3] step v_a", "colname 2 a", "c_x[2] a Step v_a",
         "c_x[2] c_x[3] Step v_a"),
        ("one", "colname epair E colname 6 P", "Step Temp E E_mol TotEng P Volume",
         "Step Temp E_pair E_mol TotEng Press Volume"),
        ("custom step pe", "colname pe E colname default", "Step PotEng", "Step PotEng"),
    ],
)  # fmt: skip
def test_names_that_the_script_changed(style, changes, shown, names):
    headings = Headings().after(f"thermo_style {style}").after(f"thermo_modify norm no {changes}")
    assert headings.columns_in(f"   {shown} ") == (tuple(names.split()), tuple(shown.split()))


def test_a_column_is_found_under_its_new_name(tmp_path):
    style = "thermo_modify colname pe 'E pot' colname vol V\n"
    text = like.one(RUN, STEPS).replace("PotEng", "E pot").replace("Volume", "V")
    run = load_run(write(tmp_path, style, DYNAMICS, text))
    assert run.names() == ["PotEng", "Volume"] and run.reference == "mean"
    assert run.observable("E pot").name == "PotEng" and run.observable("V").unit == "angstrom3"


def in_two_files(folder, *, reset=False):
    """A run that settles, and goes on after `log log.next`."""
    first = [DYNAMICS, like.one(RUN, range(0, 1000, 10)), "reset_timestep 0\n" * reset]
    write(folder, *first, "log log.next append\n", name="log.first")
    start = 0 if reset else 1000
    moved = {k: np.roll(v, start - 1000) for k, v in like.columns(RUN).items()}
    text = DYNAMICS + like.one(RUN, range(start, start + 1000, 10), table=moved)
    (folder / "log.next").write_text(text)
    return folder / "log.first", folder / "log.next"


def test_a_run_in_two_files(tmp_path):
    first, second = in_two_files(tmp_path)
    for logs in ([first, second], [second, first]):
        run = load_run(logs)
        np.testing.assert_array_equal(run.steps, STEPS)
        np.testing.assert_array_equal(run.energies_eV, RUN["energies"][::10])
        assert run.temperature_K == 300 and run.notes == ()
    alone = load_run(second)
    np.testing.assert_array_equal(alone.steps, STEPS[100:])
    assert alone.temperature_K == 300 and alone.reference == "mean"
    assert "continues the script of" in alone.notes[0]
    (tmp_path / "log.last").write_text(second.read_text())
    second.write_text("unfix nvt\nfix nvt all nvt temp 400 400 0.1\nlog log.last\n")
    with pytest.warns(Warning, match="but 400 K is used"):
        assert load_run(tmp_path / "log.last").temperature_K == 400


def test_a_script_that_chooses_its_log_first(tmp_path):
    """The default log then ends at that command. Logs that name each other cause no loop."""
    start, _, rest = like.log(DYNAMICS, like.one(RUN, STEPS)).partition("units")
    (tmp_path / "log.lammps").write_text(f"{start}log my.log\n")
    (tmp_path / "my.log").write_text(f"units{rest}")
    for logs in (["my.log"], ["log.lammps", "my.log"], ["my.log", "log.lammps"]):
        run = load_run([tmp_path / name for name in logs])
        assert run.notes == () and len(run.steps) == len(STEPS)
    (tmp_path / "log.lammps").write_text("run 10\nlog my.log\n")
    (tmp_path / "my.log").write_text(f"units{rest}log log.lammps append\n")
    assert len(load_run(tmp_path / "my.log").steps) == len(STEPS)


def test_what_settles_before_the_second_file(tmp_path):
    """The steps of the equilibration repeat after `reset_timestep`."""
    first, second = in_two_files(tmp_path, reset=True)
    for logs in ([first, second], [second, first], [second]):
        run = load_run(logs)
        np.testing.assert_array_equal(run.steps, range(0, 1000, 10))
        np.testing.assert_array_equal(run.energies_eV, RUN["energies"][1000::10])


def test_a_log_that_was_cut_in_the_middle(tmp_path):
    """A row that a killed run left unfinished stands before the start of the next."""
    text = like.log(DYNAMICS, like.one(RUN, range(0, 1000, 10)))
    end = text.index("Loop time")
    again = "read_restart r\n" + like.SCRIPT.split("\n", 2)[2]
    for cut in (5, 20, 100):
        path = write(tmp_path, DYNAMICS, like.one(RUN, range(900, N, 10)), script=again)
        path.write_text(text[: end - cut] + path.read_text())
        run = load_run(path)
        np.testing.assert_array_equal(run.steps, STEPS)
        np.testing.assert_array_equal(run.energies_eV, RUN["energies"][::10])
    lines = text.splitlines(keepends=True)
    path.write_text("".join(lines[:50] + lines[80:]))
    assert len(load_run(path).steps) == 70


def test_texts_that_look_like_commands(tmp_path):
    """Printed text is taken neither for a command nor for a header."""
    said = "run 3 done\nunits real\nset type 1 type 2\nlog x\nStep by step\n1 2 3\n"
    run = load_run(write(tmp_path, DYNAMICS, like.one(RUN, STEPS, extra=said), DYNAMICS,
                         like.one(RUN, range(N - 10, N))))  # fmt: skip
    np.testing.assert_array_equal(run.steps, STEPS)


@pytest.mark.parametrize("change", [r"step=\1", r"\1fs"])
def test_words_within_rows_are_refused(change, tmp_path):
    path = write(tmp_path, "thermo 10\n", DYNAMICS, like.one(RUN, STEPS))
    path.write_text(re.sub(r"(?m)^ +(\d+)(?= )", change, path.read_text()))
    with pytest.raises(QuorumError, match="expected rows of 10 numbers below this header"):
        read_log(path)


DAMAGES = {
    "too few columns": lambda words: words[:5],
    "too many columns": lambda words: [words[0], *words],
    "a letter in a number": lambda words: [*words[:2], words[2][:-2] + "O2", *words[3:]],
    "a letter in the step": lambda words: [words[0][0] + "x", *words[1:]],
    "a letter before the step": lambda words: ["x" + words[0], *words[1:]],
    "two lines of another process": lambda words: [*words[:3], "Killed\n7 5", *words[3:]],
}


@pytest.mark.parametrize("thermo", ["thermo 10\n", ""])
@pytest.mark.parametrize("place", [0, 1, 57, -1])
@pytest.mark.parametrize("damage", DAMAGES)
def test_a_damaged_row_is_refused(damage, place, thermo, tmp_path):
    """A damaged row is told from a line of `fix print`, which may have any numbers."""
    lines = like.log(thermo, DYNAMICS, like.one(RUN, STEPS, extra="30 1.5 2\n")).splitlines()
    first = next(k for k, line in enumerate(lines) if line.split()[:1] == ["Step"]) + 1
    row = first + place + (place > 3) if place >= 0 else first + len(STEPS)
    lines[row] = "  " + " ".join(DAMAGES[damage](lines[row].split()))
    path = tmp_path / "log.lammps"
    path.write_text("\n".join(lines) + "\n")
    with pytest.raises(QuorumError, match=rf"log\.lammps, line {row + 1}: a row is damaged"):
        load_run(path)
    del lines[row]  # as the message says
    path.write_text("\n".join(line for line in lines if line != "7 5") + "\n")
    assert len(load_run(path).steps) == len(STEPS) - 1


def test_zeros_of_a_full_disk_are_refused(tmp_path):
    lines = like.log("thermo 10\n", DYNAMICS, like.one(RUN, STEPS)).splitlines()
    lines[99] = "\0" * len(lines[99])
    path = tmp_path / "log.lammps"
    path.write_text("\n".join(lines) + "\n")
    with pytest.raises(QuorumError, match=r"log\.lammps, line 100: a row is damaged"):
        load_run(path)


def test_a_damaged_row_at_the_end_of_a_killed_run(tmp_path):
    text = like.log("thermo 10\n", DYNAMICS, like.one(RUN, STEPS))
    path = tmp_path / "log.lammps"
    path.write_text(text[: text.index("Loop time") - 30] + "slurmstepd: error: cancelled\n")
    with pytest.warns(Warning, match="left out: 1 line.s. at its end"):
        np.testing.assert_array_equal(load_run(path).steps, STEPS[:-1])


def test_what_counts_is_no_average(tmp_path):
    """Counts of swaps and acceptance ratios are not averaged, whatever their names."""
    names = {"v_part": np.linspace(0.2, 0.4, N), "f_mc[1]": np.arange(N) * 3.0}
    names |= {"c_count": np.arange(N) // 7 + 0.0, "c_near": np.random.default_rng(0).poisson(4, N)}
    script = like.SCRIPT + "fix mc all quorum/swap 10 3 1 300\n"
    script += "variable part equal f_mc[2]/(f_mc[1]+1e-9)\n"
    table = like.columns(RUN) | names
    path = write(tmp_path, "run 1990\n", like.one(RUN, range(0, N, 10), table=table), script=script)
    run = load_run(path)
    assert run.names() == ["PotEng", "Volume", "c_near"]
    assert {"v_part", "f_mc[1]", "c_count"} < {*run.left_out()}
