"""A run shows how its atoms move without a further line: by its engine, or by the dump it names."""

import numpy as np
import pytest
from ase.build import bulk

import quorum_md
from ipi_tools import direct, run_input, simulation, system
from lammps_tools import run_lammps
from quorum_md.analysis.named_frames import add_named_motions
from quorum_md.runs.displacements import Displacements, judge_displacements, parse_line
from quorum_md.runs.records import write_records
from quorum_md.structures.trajectory import Trajectory

ALLOY = """log log.lammps
units metal
lattice bcc 3.2
region box block 0 3 0 3 0 3
create_box 2 box
create_atoms 1 box basis 2 2
mass 1 95.95
mass 2 180.95
pair_style quorum nbmotaw
pair_coeff * * Mo Ta
velocity all create 1200 1
timestep 0.004
fix move all nve
fix bath all langevin 1200 1200 0.2 2
thermo_style custom step temp pe
thermo 8
dump frames all custom 16 run.dump id type xu yu zu
dump_modify frames sort id format float %.8f
run 640
"""
# A Kob–Andersen mixture with the size and energy of argon
MIXTURE = """log {log}
units metal
lattice fcc 5.086
region box block 0 3 0 3 0 3
create_box 2 box
create_atoms 1 box
set type 1 type/subset 2 22 1
mass * 39.948
pair_style lj/cut 7.0
pair_coeff 1 1 0.010324 3.405
pair_coeff 1 2 0.015486 2.724
pair_coeff 2 2 0.005162 2.996
pair_modify shift yes
neighbor 0.6 bin
timestep 0.015
fix move all nve
fix bath all langevin 400 400 0.5 {seed}
run 1000
fix bath all langevin {kelvin} {kelvin} 0.3 {seed}1
run 1000
thermo_style custom step temp pe vol
thermo 20
{dump}
run 6000
"""
DUMP = "dump frames all atom 100 run.dump"


def run_mixture(folder, kelvin, seed=1, dump="", log="log.lammps"):
    run_lammps(MIXTURE.format(log=log, kelvin=kelvin, seed=seed, dump=dump), folder)
    return folder / log


@pytest.mark.parametrize("ranks", [1, 2])
def test_the_pair_style_records_the_displacements_of_its_dump(tmp_path, ranks):
    run_lammps(ALLOY, tmp_path, ranks)
    (run,) = quorum_md.load_runs(tmp_path / "log.lammps")
    frames = Trajectory(tmp_path / "run.dump").read()
    shifts_A = frames.positions - frames.positions[-1]
    squares_A2 = ((shifts_A - shifts_A.mean(axis=1, keepdims=True)) ** 2).sum(axis=2)
    assert [x.name for x in run.sampling.displacements] == ["1", "2"]
    for kind, recorded in enumerate(run.sampling.displacements):
        exact_A2 = squares_A2[:, frames.species[0] == kind].mean(axis=1)
        assert recorded[1:4] == (pytest.approx(3.2**3 / 2, rel=1e-3), 0, 16)
        np.testing.assert_allclose(recorded.squares_A2, exact_A2, rtol=6e-3)
    assert run.relaxation.is_solid
    write_records(tmp_path / "run.h5", [run])
    assert quorum_md.load_runs(tmp_path / "run.h5")[0].relaxation.is_solid


def test_i_pi_records_a_crystal_although_its_atoms_swap(tmp_path):
    atoms = bulk("Mo", a=3.2, cubic=True) * 2
    atoms.symbols[::2] = "W"
    atoms.write(tmp_path / "start.xyz")
    swaps = "<motion mode='atomswap'><atomswap><names>[Mo, W]</names></atomswap></motion>"
    text = system(kelvin=1500, timestep_fs=4).replace("</motion>", f"</motion>{swaps}</motion>")
    text = text.replace("<motion mode='dyn", "<motion mode='multi'><motion mode='dyn")
    text = simulation(force_field=direct(model="nbmotaw"), systems=text, steps=320, stride=4)
    run_input(tmp_path, text, ("quorum", "i-pi"))
    (run,) = quorum_md.load_runs(tmp_path / "input.xml")
    assert run.relaxation.rarest.per_atom > 3
    assert run.relaxation.is_solid


def test_a_short_job_shows_a_melt_but_no_solid():
    steps = np.arange(0, 10_000, 10)
    times = np.arange(40.0)[::-1]
    plateau = Displacements("1", 27.0, 9000, 25, (0.1 * (times > 0)).tolist())
    assert judge_displacements([plateau], steps) == ()
    assert judge_displacements([plateau], steps[800:])[0].state == "vibrates"
    flow = plateau._replace(squares_A2=times.tolist())
    assert judge_displacements([flow], steps)[0].state == "flows"


def test_a_line_is_read_only_if_it_is_whole():
    recorded = Displacements("Mo", 16.4, 100, 8, (0.25, 0.5, 0.125, 0.0))
    line = recorded.format_line()
    assert [*parse_line(f"# {line}\r")] == [recorded]
    assert not [*parse_line(line[:-2])]
    assert not [*parse_line(line.replace("0.5", "0.5x"))]


def test_the_dump_that_a_log_names_is_read_unless_another_log_names_it(tmp_path):
    log = run_mixture(tmp_path, 400, dump=DUMP)
    (run,) = quorum_md.load_runs(log)
    assert not run.relaxation.motions
    assert add_named_motions(run).relaxation.is_liquid
    run_mixture(tmp_path, 5, dump=DUMP, log="log.cold")
    assert not add_named_motions(run).relaxation.motions


def test_a_damaged_dump_that_nobody_asked_for_refuses_nothing(tmp_path):
    log = run_mixture(tmp_path, 400, dump=DUMP)
    (tmp_path / "run.dump").write_text("ITEM: TIMESTEP\nnothing\n")
    damaged = quorum_md.average(log, "pe")
    (tmp_path / "run.dump").unlink()
    assert str(damaged) == str(quorum_md.average(log, "pe"))


@pytest.mark.slow
@pytest.mark.parametrize("dump", ["", DUMP], ids=["without positions", "with its dump"])
def test_glasses_that_are_ok_agree(tmp_path, dump):
    """Their seeds scatter by 0.03 eV, although some have an error of only 0.003 eV."""
    results = [quorum_md.average(run_mixture(tmp_path, 42, k, dump), "pe") for k in range(1, 11)]
    assert np.std([x.mean for x in results]) > 0.02
    accepted = [x for x in results if x.verdict == "ok"]
    for first in accepted:
        for second in accepted:
            error_eV = np.hypot(first.sampling_error, second.sampling_error)
            assert abs(first.mean - second.mean) < 5 * error_eV
