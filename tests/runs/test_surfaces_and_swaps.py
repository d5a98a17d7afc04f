"""Slabs, held atoms, swaps in turn and trajectories in many files: real runs of LAMMPS."""

from pathlib import Path

import numpy as np
import pytest
from ase.build import bulk

import forked
import remd_tools
from lammps_tools import LMP
from quorum_md import QuorumError, average, load_runs
from quorum_md.observables.frames import measure_atomic_volume_A3
from quorum_md.runs.lammps import load_run
from quorum_md.runs.records import read_records, write_records
from quorum_md.structures.frames import frames_of

SLAB = """units metal
lattice fcc 3.6
region box block 0 2 0 2 -2 5
create_box 2 box
region slab block INF INF INF INF -0.1 2.9
create_atoms 1 region slab
mass * 63.546
region low block INF INF INF INF INF 0.7
group bottom region low
group mobile subtract all bottom
velocity mobile create 800 5
"""
MORSE = "pair_style morse 4.2\npair_coeff * * 0.45 1.5 2.6\nneighbor 0.6 bin\ntimestep 0.005\n"
HOLD = "fix hold bottom setforce 0 0 0\n"
NVT = "fix md all nvt temp 400 400 0.1\n"
BATH = "fix md all nve\nfix bath all langevin 150 150 0.1 5 zero yes\n"
OUTPUT = "thermo_style custom step temp pe vol\nthermo 20\n"
ALLOY = f"""units metal
lattice fcc 3.6
region box block 0 2 0 2 0 2
create_box 3 box
create_atoms 1 box
set type 1 type/subset 2 11 5
set type 1 type/subset 3 10 5
mass 1 58.69
mass 2 63.55
mass 3 195.08
{MORSE}{BATH}{OUTPUT}"""
ORDER = "short_range_order:{},shells=1"


@pytest.fixture
def run(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)

    def run(script, **options):
        Path("in.run").write_text(script)
        assert forked.run([str(LMP), "-in", "in.run", "-screen", "none"]).returncode == 0
        return load_run("log.lammps", **options)

    return run


@pytest.mark.parametrize(
    ("fixes", "percent"),
    [
        (HOLD + NVT, 47),
        (HOLD + NVT.replace("all", "mobile"), 0),
        (NVT.replace("all", "mobile"), 0),
        (HOLD + NVT + "fix_modify md temp own\n", 0),
        (HOLD + NVT + "fix_modify md temp thermo_temp\n", 47),
        (HOLD + NVT + "compute_modify md_temp extra/dof 48\n", 0),
        ("fix md mobile npt temp 400 400 0.1 x 0 0 1\n", 47),
        ("fix md mobile nve\nfix bath all temp/csvr 400 400 0.1 1\n", 47),
        ("fix md mobile nve\nfix bath all langevin 400 400 0.1 1\n", 0),
        ("group both union mobile bottom\n" + HOLD + NVT.replace("all", "both"), 47),
    ],
)
def test_the_stated_overheating_is_that_of_the_moving_atoms(run, fixes, percent):
    own = "compute own mobile temp\ncompute_modify own extra/dof 0\n"
    logged = run(SLAB + MORSE + own + fixes + OUTPUT.replace("vol", "vol c_own") + "run 2500\n")
    assert logged.table.column("c_own").values.mean() == pytest.approx(400 + 4 * percent, rel=0.07)
    write_records("run.h5", [logged])
    for each in (logged, *read_records("run.h5", discard=0)):
        assert each.moving_part == pytest.approx(2 / 3)
        doubts = [x for x in each.doubts if x.kind == "wrong_ensemble"]
        expected = [("invalid", True)] if percent else []
        assert [(x.level, f" {percent} % too hot" in str(x)) for x in doubts] == expected


def test_one_pinned_atom_is_harmless_and_a_restart_hides_the_sizes(run):
    pinned = "group one id 1\nfix hold one setforce 0 0 0\nwrite_restart saved\n"
    assert not run(SLAB + MORSE + pinned + NVT + OUTPUT + "run 100\n").doubts
    restart = f"units metal\nread_restart saved\n{MORSE}{HOLD}{NVT}{OUTPUT}run 100\n"
    assert "counts held atoms" in str(run(restart).doubts[0])
    assert not run(restart.replace("all nvt", "mobile nvt")).doubts


def test_replica_exchange_refuses_such_a_thermostat_until_it_is_corrected(tmp_path):
    script = MORSE + HOLD + remd_tools.THERMOSTATS["nvt"]
    remd_tools.write_run(tmp_path, SLAB, script, states={"temperatures_K": [400, 420]})
    assert "47 % too hot" in remd_tools.remd(tmp_path, code=2)
    advice = "\ncompute moving mobile temp\nfix_modify move temp moving\n"
    (tmp_path / "in.run").write_text(script + advice)
    remd_tools.remd(tmp_path)
    for state in read_records(tmp_path / "remd/records.h5", discard=0):
        assert not state.doubts and state.moving_part == pytest.approx(2 / 3)


@pytest.mark.parametrize("boundary", ["p p p", "p p f"])
def test_a_slab_of_b2_has_only_unlike_neighbours(run, boundary):
    """Both surfaces are of nickel, which so has fewer neighbours."""
    run(f"""units metal
        boundary {boundary}
        lattice bcc 2.88
        region box block 0 3 0 3 -1.2 7.8
        create_box 2 box
        region slab block INF INF INF INF -0.1 4.2
        create_atoms 1 region slab basis 2 2
        pair_style eam/alloy
        pair_coeff * * NiAlH_jea.eam.alloy Ni Al
        dump d all custom 20 run.dump id type x y z
        {BATH.replace("150", "20")}{OUTPUT}run 600""")
    alpha = average("log.lammps", ORDER.format("bcc"), trajectories="run.dump").mean
    assert np.ravel(alpha) == pytest.approx([-1] * 3, abs=0.02) and np.ptp(alpha) < 1e-9


def test_the_atomic_volume_does_not_count_vacuum():
    slab = bulk("Cu", a=3.6, cubic=True) * 3
    slab.center(vacuum=30, axis=2)
    slab.positions[0, 2] = 0  # an atom has evaporated
    volume_A3 = measure_atomic_volume_A3(frames_of([slab], np.zeros(1, int), ()))
    assert np.cbrt(4 * volume_A3) == pytest.approx(3.6, rel=0.06)


def test_a_heat_capacity_needs_the_chemical_potentials(run):
    swaps = "fix mc all atom/swap 10 1 5 150 semi-grand yes types 1 2 3 mu 0 0.01 0\n"
    with pytest.raises(QuorumError, match="needs its energy; run without it, and swap at a fixed"):
        run(ALLOY + swaps + "run 200\n").reweight("heat_capacity")


def swap_in_turn(*pairs):
    fix = "fix mc all atom/swap 20 10 {} 150 ke no types {}\n" + OUTPUT.replace(
        "vol", "vol f_mc[2]"
    )
    turns = [
        fix.format(k, x) + "run 400\nunfix mc\n" if x else OUTPUT + "run 400\n"
        for k, x in enumerate(pairs, 1)
    ]
    return ALLOY + "dump d all custom 20 run.dump id type x y z\nrun 400\n" + "".join(turns)


def test_pairs_that_swap_in_turn_give_the_random_alloy(run):
    """All types interact alike, so that every swap is accepted, and α = −1/(N − 1)."""
    joined = run(swap_in_turn(*["1 2", "2 3", "1 3"] * 12), discard=0)
    assert joined.steps[0] == 400 and len(joined.swapping) == 3
    assert joined.relaxation.rarest.per_atom == pytest.approx(24 * 200 * 3 / 32, rel=0.01)
    alpha = average("log.lammps", ORDER.format("fcc"), trajectories="run.dump")
    scores = (alpha.mean + 1 / 31) / alpha.sampling_error
    assert 0.3 < np.sqrt(np.mean(scores**2)) < 1.8


@pytest.mark.parametrize(
    ("pairs", "more", "first_step"),
    [
        (["1 2", "2 3"], "", 800),
        (["1 2", "", "1 2", ""], "", 400),
        (["1 2", "", "1 2"], OUTPUT + "run 1000\n", 1600),
    ],
    ids=["once", "with dynamics", "then quenched"],
)
def test_only_swaps_that_recur_are_joined(run, pairs, more, first_step):
    assert run(swap_in_turn(*pairs) + more, discard=0).steps[0] == first_step


def test_files_of_single_frames_and_of_restarts_are_one_trajectory(run):
    dump = "dump {0} all custom 20 {1} id type x y z\n".format
    dumps = dump("a", "whole.dump") + dump("b", "frame.*") + dump("c", "b.dump")
    run(f"{ALLOY}{dumps}run 600\nundump c\n{dump('c', 'a.dump')}run 600\n")
    frames = sorted(Path().glob("frame.*"))
    whole, *others = (
        average("log.lammps", "coordination:Ni-Cu,cutoff_A=2.55", trajectories=files)
        for files in ("whole.dump", frames, [frames], "frame.*", ["a.dump", "b.dump"])
    )
    assert {(x.mean, x.sampling_error) for x in others} == {(whole.mean, whole.sampling_error)}
    with pytest.raises(QuorumError, match="both begin at step 0"):
        average("log.lammps", "density", trajectories="*.dump")


def test_pooled_runs_with_other_boxes_share_the_default_range_of_rdf(run):
    style = "pair_style hybrid/scaled {0} morse 4.2 {1} morse 4.2\n"
    style += "pair_coeff * * morse 1 0.45 1.5 2.6\npair_coeff * * morse 2 0.46 1.5 2.6\n"
    style += "compute e1 all pair morse 1\ncompute e2 all pair morse 2\n"
    names = "mean", "again", "member"
    for seed, (name, weight) in enumerate(zip(names, (0.5, 0.5, 1.0), strict=True), 1):
        Path("in.own").write_text(
            "units metal\nlattice fcc 3.6\nregion box block 0 2 0 2 0 2\ncreate_box 1 box\n"
            f"create_atoms 1 box\nmass 1 63.546\n{style.format(weight, 1 - weight)}"
            f"velocity all create 600 {seed}\nfix md all npt temp 300 300 0.1 iso 0 0 0.5\n"
            "timestep 0.005\nthermo_style custom step temp pe vol c_e1 c_e2\nthermo 10\n"
            "thermo_modify format float %.15g\nrun 200\n"
            f"dump d all atom 10 {name}.dump\nrun 600\n"
        )
        forked.run([LMP, "-in", "in.own", "-log", name, "-screen", "none"], check=True)
    runs = load_runs("mean", pool=names[1:], discard=0)
    pooled = average(runs, "rdf", trajectories=[f"{name}.dump" for name in names])
    alone = average(runs[:1], "rdf", trajectories="mean.dump")
    assert pooled.own_runs == (0,) and pooled.n_frames == 2 * alone.n_frames
    assert pooled.origin.axes[0]["values"] == pytest.approx(alone.origin.axes[0]["values"])


@pytest.mark.parametrize("name", ["${name}.dump", "run.dump"])
def test_no_fact_comes_from_another_script(run, name):
    Path("in.other").write_text(f"units real\nmass 1 92.906\ndump d some atom 1 {name}\n")
    eam = "pair_style eam/alloy\npair_coeff * * Cu_mishin1.eam.alloy Cu Cu Cu\n"
    run(f"{ALLOY}{eam}dump d all atom 20 run.dump\nrun 200\n")
    density = average("log.lammps", "density", trajectories="run.dump")
    assert density.mean == pytest.approx(4 * 63.546 * 1.66054 / 3.6**3, rel=1e-4)
