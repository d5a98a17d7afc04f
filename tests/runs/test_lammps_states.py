"""Runs of a log are joined only if nothing changed the state between them: real runs of argon."""

import gzip
import re
import subprocess
import sys
from pathlib import Path

import numpy as np
import pytest
from ase.io import read

from quorum_md.analysis import averages_of
from quorum_md.errors import QuorumError, QuorumWarning
from quorum_md.runs.lammps import load_run
from quorum_md.runs.lammps.log import read_log
from quorum_md.runs.read import find_run
from quorum_md.runs.records import read_records, write_records
from quorum_md.structures.trajectory import Trajectory

pytest.importorskip("lammps")

POTENTIAL = "pair_style lj/cut 5.0\npair_coeff * * 0.0104 3.4\npair_coeff 2 2 0.02 3.4\n"
BOX = f"""\
units metal
lattice fcc 5.3
region box block 0 2 0 2 0 2
create_box 2 box
create_atoms 1 box
mass * 39.948
group some id 1:16
set group some type 2
{POTENTIAL}velocity all create 80 11 mom yes
"""
OUTPUT = "thermo_style custom step temp pe press\nthermo 10\n"
NVT = "fix md all nvt temp 40 40 0.2\n"
NPT = "fix md all npt temp 40 40 0.2 iso 0 0 1\n"
START = f"{BOX}timestep 0.01\n{OUTPUT}{NVT}"
RUN = "run 100\n"
RESTART = f"units metal\nread_restart saved\n{POTENTIAL}{OUTPUT}{NVT}"


def instead(fix):
    return f"unfix md\n{fix}"


# commands between two runs that change the state, and the cause that the note names
CHANGES = {
    "barostat": (instead(NPT) + RUN + instead(NVT), "fix md (npt) of run 2 changed the box"),
    "deform": (f"fix d all deform 1 x scale 1.01\n{RUN}unfix d\n", "(deform) of run 2"),
    "relaxed box": ("fix r all box/relax iso 0\nminimize 0 0 5 50\nunfix r\n", "(box/relax)"),
    "melt": (instead(NVT.replace("40", "400")) + RUN + instead(NVT), "run 2 had other settings"),
    "minimize": ("minimize 0 0 5 50\n", "`minimize` (run 2)"),
    "change_box": ("change_box all x scale 1.01 remap\n", "box"),
    "vacancy": ("group one id 3\ndelete_atoms group one\n", "box"),
    "types": ("set atom 20 type 2\n", "box"),
    "positions": ("set atom 1 x 0.4\n", "`set atom 1 x`"),
    "displace": ("displace_atoms all random 0.1 0.1 0.1 5\n", "`displace_atoms`"),
    "hot": ("velocity all create 900 5\n", "`velocity all create 900`"),
    "mass": ("mass 1 4.0\n", "`mass 1 4.0`"),
    "pair_coeff": ("pair_coeff 1 1 0.011 3.4\n", "pair_coeff 1 1 0.011"),
    "pair_modify": ("pair_modify tail yes\n", "`pair_modify tail yes`"),
    "exclude": ("neigh_modify exclude type 1 2\n", "`neigh_modify exclude"),
    "swaps": ("fix mc all atom/swap 10 1 5 40 types 1 2\n", "fix mc (atom/swap) was added"),
    "swaps between": (
        f"fix mc all atom/swap 10 1 5 40 types 1 2\n{RUN}unfix mc\n",
        "fix mc (atom/swap) was removed",
    ),
    "frozen": ("fix f some setforce 0 0 0\n", "fix f (setforce) was added"),
    "fewer move": (instead(NVT.replace("all", "some")), "fix md (nvt) was added or changed"),
    "friction": (instead("fix md all nve\nfix l all langevin 40 40 1 5\n"), "fix l (langevin)"),
    "not echoed": ("echo none\npair_coeff 1 1 0.02 3.4\necho log\n", "energy jumped"),
    "clear": (f"clear\n{START}reset_timestep 100\n", "box"),
    "later restart": (f"clear\n{RESTART.replace('saved', 'at.110')}", "`read_restart` brought"),
    "other restart": (f"clear\n{RESTART.replace('saved', 'at.100')}", "energy jumped"),
}
# commands between two runs that leave it
NO_CHANGES = {
    "nothing": "",
    "same thermostat": instead("fix bath all nvt temp 40.0 40.0 0.5\n"),
    "other thermostat": instead("fix md all nve\nfix t all temp/csvr 40 40 0.2 5\n"),
    "observers": (
        "group more type 1\ncompute t more temp\nfix a all ave/time 10 1 10 c_t\n"
        "neigh_modify every 2\nfix m all momentum 50 linear 1 1 1\nwrite_data out.data\n"
    ),
    "velocities": "velocity all create 40 5\nvelocity all zero linear\n",
    "repeated": "pair_coeff 2 2 0.02 3.4\nmass * 39.948\n",
    "evaluation": f"{instead(NPT)}run 0\n{instead(NVT)}",
    "restart": f"write_restart saved\nclear\n{RESTART.removeprefix('units metal')}",
    "default columns": "thermo_style one\n",
}
SCRIPTS = {
    name: f"{START}{RUN}{commands}{RUN}"
    for name, commands in ({k: x[0] for k, x in CHANGES.items()} | NO_CHANGES).items()
}
HOT = instead(NVT.replace("40", "60"))
SCRIPTS |= {
    "couplings": f"{START}{instead(NPT)}{RUN}{instead(NPT.replace('iso', 'aniso'))}{RUN}",
    "npt after melt": f"{START}{instead(NPT)}{RUN}{HOT}{RUN}{instead(NPT)}{RUN}",
    "step": f"{START}run 95\n{HOT}run 203\n",
    "time": f"{START}run 95\n{HOT}thermo_style custom time temp pe\nrun 203\n",
    "no clock": f"{START}thermo_style custom temp pe\nrun 95\n{HOT}run 203\n",
    "yaml": f"{START}run 95\n{HOT}thermo_style custom pe temp\nthermo_modify line yaml\nrun 203\n",
    "uncounted": (
        f"{START}{RUN}{HOT}variable s equal logfreq(10,3,10)\nthermo v_s\n"
        f"thermo_style custom temp pe\nrun 300\n"
    ),
    "default output": f"{BOX}{NPT}run 1000\nthermo_style custom step pe vol\nthermo 10\n{RUN}",
    "redefined": (
        f"{START}variable a equal pe\nthermo_style custom step temp pe v_a\n{RUN}"
        f"variable a equal temp\n{RUN}"
    ),
    "default step": f"{START}run 0\nclear\n{BOX}{OUTPUT}{NVT}{RUN}",
    "units last": f"timestep 0.01\n{BOX}{OUTPUT}{NVT}{RUN}",
    "restored step": f"{START}write_restart saved\ntimestep 0.002\nrun 0\nclear\n{RESTART}{RUN}",
    "hidden step": (
        f"{START}echo none\ntimestep 0.002\necho log\nthermo_style custom step time pe\n{RUN}"
    ),
    "running": f"""{START}
fix mean all ave/time 10 1 10 c_thermo_pe ave running
fix window all ave/time 10 1 10 c_thermo_pe c_thermo_temp ave window 5
fix block all ave/time 2 5 10 c_thermo_press
variable p equal pxy
fix acf all ave/correlate 1 5 10 v_p ave running
variable n equal 2
variable area equal trap(f_acf[3])*${{n}}
variable eta equal 3*v_area
thermo_style custom step pe press f_mean f_window[*] f_block v_eta
run 1000
""",
}


def lammps(folder, script, log="log.lammps"):
    (folder / "in.argon").write_text(script)
    command = [Path(sys.executable).parent / "lmp", "-in", "in.argon", "-log", log]
    done = subprocess.run(command, cwd=folder, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout[-500:]
    return folder / log


@pytest.fixture(scope="module")
def logs(tmp_path_factory):
    """A log for each script, all from one process."""
    folder = tmp_path_factory.mktemp("argon")
    parts = (f"log none\nclear\nlog {k}.out\n{text}" for k, text in enumerate(SCRIPTS.values()))
    other = f"{START}velocity all create 300 7\nrestart 10 at.*\nrun 110\n"
    lammps(folder, other + "".join(parts))
    paths = {name: folder / f"{k}.out" for k, name in enumerate(SCRIPTS)}
    for path in paths.values():
        path.write_text(f"LAMMPS (22 Jul 2025)\n{path.read_text()}")
    return paths


def is_last_run(run, log):
    last = read_log(log)[-1]
    return np.array_equal(run.energies_eV[:, 0], last.column("PotEng")[last.steps % 10 == 0])


@pytest.mark.filterwarnings("ignore:.*averages to")
@pytest.mark.parametrize("name", CHANGES)
def test_a_change_of_the_state_separates_runs(name, logs):
    run = load_run(logs[name], discard=0)
    assert is_last_run(run, logs[name])
    (note,) = (note for note in run.notes if re.match("left out: runs? 1[ ,]", note))
    assert CHANGES[name][1] in note


@pytest.mark.parametrize("name", NO_CHANGES)
def test_runs_of_one_state_are_joined(name, logs):
    run = load_run(logs[name], discard=0)
    np.testing.assert_array_equal(run.steps, range(0, 201, 10))
    np.testing.assert_allclose(
        run.energies_eV[:11, 0], read_log(logs[name])[0].column("PotEng"), rtol=1e-7
    )


def test_named_runs_are_joined_unless_their_systems_differ(logs):
    for name, first in (("melt", 0), ("npt after melt", 0), ("barostat", 200)):
        assert load_run(logs[name], discard=0).steps[0] == 200
        assert load_run(logs[name], runs=[1, 3], discard=0).steps[0] == first
    assert load_run(logs["couplings"], runs=[1, 2], discard=0).steps[0] == 100


def test_restarts_in_other_processes(tmp_path):
    first = lammps(tmp_path, f"{START}{RUN}write_restart saved\n{RUN}", "log.1")
    same = lammps(tmp_path, f"{RESTART}mass * 39.948\nrun 200\n", "log.2")
    run = load_run([first, same], discard=0)
    assert run.steps.tolist() == [*range(0, 301, 10)] and run.timestep_fs == 10
    assert run.notes[-1].endswith("repeated (run 2)")
    strained = lammps(tmp_path, f"{RESTART}change_box all x scale 1.01 remap\n{RUN}", "log.3")
    run = load_run([first, strained], discard=0)
    assert is_last_run(run, strained) and "`change_box`" in run.notes[0]


def test_numbers_tell_a_change_that_no_command_shows(logs, tmp_path):
    """The log of the run at constant pressure between two others is not given."""
    style = "thermo_style custom step pe vol\n"
    script = f"{START}{style}{RUN}log none\n{instead(NPT)}{RUN}{instead(NVT)}"
    log = lammps(tmp_path, f"{script}log log.lammps append\n{RUN}")
    run = load_run(log, runs=[1, 2], discard=0)
    assert is_last_run(run, log) and "the volume went from 1191.016 to" in run.notes[0]
    log.write_text(logs["nothing"].read_text().replace("with 32 atoms", "with 33 atoms", 1))
    assert "from 33 to 32 atoms" in load_run(log).notes[0]


@pytest.mark.parametrize("name", ["time", "no clock", "yaml"])
def test_steps_are_counted_without_their_column(name, logs):
    run, twin = (load_run(logs[x], discard=0) for x in (name, "step"))
    assert run.temperature_K == 60 and run.steps[0] == 100
    np.testing.assert_array_equal(run.steps, twin.steps)
    np.testing.assert_allclose(run.energies_eV, twin.energies_eV, rtol=1e-7)


def test_a_killed_run_without_step_needs_a_clock(logs, tmp_path):
    for name in ("time", "no clock"):
        lines = logs[name].read_text().rpartition("Loop time")[0].splitlines(keepends=True)
        (tmp_path / name).write_text("".join(lines[:-2]))
    assert load_run(tmp_path / "time", discard=0).steps.tolist() == [*range(100, 281, 10)]
    with pytest.raises(QuorumError, match="run 2 .* without a column Step"):
        load_run(tmp_path / "no clock")
    lines = (tmp_path / "time").read_text().splitlines(keepends=True)
    (tmp_path / "time").write_text("".join(lines[:-5] + lines[-4:]))
    with pytest.raises(QuorumError, match="cannot be counted"):
        load_run(tmp_path / "time")


def test_a_run_that_cannot_be_read_is_named(logs, tmp_path):
    foreign, killed = tmp_path / "foreign", tmp_path / "killed"
    foreign.write_text(" Cycle ".join(logs["step"].read_text().rsplit(" Step ", 1)))
    killed.write_text(foreign.read_text().rpartition("Loop time")[0])
    absurd = tmp_path / "absurd"
    absurd.write_text(logs["time"].read_text().replace("run 203", f"thermo {10**20}\nrun 203"))
    for log in (logs["uncounted"], foreign, killed, absurd):
        with pytest.raises(QuorumError, match="run 2 .*Step.*--runs"):
            load_run(log)
        assert load_run(log, runs=[1]).temperature_K == 40
        assert load_run(log, temperature_K=40).notes[0].startswith("left out: run 2 (line")
        with pytest.warns(QuorumWarning, match="left out: the run at .*Step"):
            assert len(read_log(log)) == 1


def test_old_headers_call_computes_by_their_ids(logs, tmp_path):
    text = logs["nothing"].read_text().replace("pe press", "pe c_2[8]").replace(" Press ", " 2[8] ")
    (tmp_path / "old").write_text(text)
    run = load_run(tmp_path / "old", discard=0)
    pressure = load_run(logs["nothing"], discard=0).observable("press").values
    for name in ("c_2[8]", "2[8]"):
        np.testing.assert_array_equal(run.observable(name).values, pressure)


def test_other_output_before_the_production_run(logs):
    run = load_run(logs["default output"], discard=0)
    assert is_last_run(run, logs["default output"]) and "run 1 (2 rows)" in run.notes[0]
    with pytest.raises(QuorumError, match="no column 'v_a'.*--runs"):
        load_run(logs["redefined"]).observable("v_a")
    assert 10 < load_run(logs["redefined"], runs=[2]).reweight("v_a").mean < 80


@pytest.mark.parametrize(
    ("name", "timestep_fs"),
    [("default step", 1), ("units last", 1), ("restored step", 10), ("hidden step", None)],
)
def test_time_step(name, timestep_fs, logs):
    assert load_run(logs[name]).timestep_fs == timestep_fs


def test_running_averages_are_no_samples(logs, tmp_path):
    run = load_run(logs["running"])
    write_records(tmp_path / "run.h5", [run])
    for frames in (run, *read_records(tmp_path / "run.h5")):
        assert frames.names() == ["PotEng", "f_block"]
        for name in ("f_mean", "f_window[2]", "v_eta"):
            result = frames.reweight(name)
            assert result.verdict == "invalid" and result.reason_kinds[0] == "running_average"


@pytest.mark.parametrize("thermo", [10, 1])  # with 1, the log has a row for the odd frame
def test_motion_leaves_out_the_frames_of_a_minimisation(thermo, tmp_path):
    """LAMMPS writes a frame at the step at which a minimisation has converged."""
    minimize = "displace_atoms all random 0.3 0.3 0.3 5\nminimize 1e-7 0 500 5000\n"
    dump = f"thermo {thermo}\ndump d all custom 20 run.dump id type xu yu zu\n"
    log = lammps(tmp_path, f"{START}{dump}{minimize}{NO_CHANGES['velocities']}run 4000\n{minimize}")
    path, run = tmp_path / "run.dump", load_run(log, discard=0)
    frames = {x.info["timestep"]: x.positions for x in read(path, ":", format="lammps-dump-text")}
    first, last = read_log(log)[1].steps[[0, -1]]
    assert first in frames and first % 20
    regular = [x for step, x in frames.items() if first < step <= last and step % 20 == 0]
    paths = np.array([positions - positions.mean(axis=0) for positions in regular])
    exact = ((paths[1:] - paths[:-1]) ** 2).sum(axis=2).mean()
    write_records(tmp_path / "run.h5", [run])
    for source in ([run], read_records(tmp_path / "run.h5", discard=0)):
        names = ["msd:max_lag=1", "spectrum:volume,resolution_THz=0.2"]
        (section,) = averages_of(
            source, names, trajectories=Trajectory(path, elements=["Ar", "Ar"])
        )
        (observable, msd), _ = section.results
        assert msd.mean == pytest.approx([exact], rel=1e-4)
        assert f" {len(frames) - len(regular)} frames outside the run" in observable.note


@pytest.mark.parametrize("name", ["log.lammps.gz", "argon.log.gz"])
def test_a_packed_log_is_found(name, logs, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path(name).write_bytes(gzip.compress(logs["no clock"].read_bytes()))
    assert find_run() == name
    Path(name[:-3]).write_bytes(logs["no clock"].read_bytes())
    assert find_run() == name[:-3]
