"""A thermostat on each atom makes observables of motion invalid, unless its time is long enough."""

from dataclasses import replace

import h5py
import numpy as np
import pytest
from scipy.signal import lfilter

import hangs
from lammps_tools import BIN
from quorum_md.analysis import average, averages_of, load_runs
from quorum_md.runs.ipi.files import read_ipi_input
from quorum_md.runs.records import read_records, write_records
from quorum_md.structures.trajectory import Trajectory

KT_OVER_MASS = 2.49758  # of argon at 120 K, Å²/ps²


def write_log(path, fixes, units="metal", n_rows=50):
    """A log at 120 K with a row every 0.1 ps."""
    timestep = {"metal": 0.01, "real": 10}[units]
    head = f"LAMMPS (22 Jul 2025)\nunits {units}\ntimestep {timestep}\n{fixes}\nrun 1\nStep PotEng"
    energies = np.random.default_rng(0).normal(-7, 0.1, n_rows)
    rows = np.column_stack([10 * np.arange(n_rows), energies])
    np.savetxt(path, rows, "%d %.8f", header=head, comments="")
    return path


NVE = "fix 1 all nve\nfix 2 all "
FIXES = {  # fixes at 120 K: do they damp each atom, and within how many units of time
    NVE + "langevin 120 120 0.1 3 zero yes": (True, 0.1),
    NVE + "langevin/kk 120 120 50 3": (True, 50),
    NVE + "langevin 120 120 50 3 scale 1 4 scale 2 0.01": (True, 0.5),
    NVE + "langevin 120 120 50 3\nfix 3 wall langevin 120 120 2 4": (True, 2),
    NVE + "temp/csld 120 120 0.3 3": (True, 0.3),
    "fix 1 all gjf 120 120 7 3": (True, 7),
    "fix 1 all ffl 40 120 120 3": (True, 40),
    "fix 1 all rigid/small molecule langevin 120 120 6 3": (True, 6),
    "fix 1 all gle 6 120 120 3 smart.A": (True, None),
    NVE + "langevin 120 120 50 3\nfix 3 all gle 6 120 120 4 smart.A": (True, None),
    NVE + "temp/csvr 120 120 0.1 3": (False, None),
    "fix 1 all nvt temp 120 120 0.1": (False, None),
}


@pytest.mark.parametrize(("units", "unit_fs"), [("metal", 1000), ("real", 1)])
def test_times_of_lammps_and_of_records(tmp_path, units, unit_fs):
    runs = [load_runs(write_log(tmp_path / "log", fixes, units))[0] for fixes in FIXES]
    expected = [(damped, time and pytest.approx(time * unit_fs)) for damped, time in FIXES.values()]
    assert [(run.damped, run.damping_time_fs) for run in runs] == expected
    write_records(tmp_path / "runs.h5", runs)
    stored = read_records(tmp_path / "runs.h5")
    assert [(run.damped, run.damping_time_fs) for run in stored] == expected


def bath(mode, tau="<tau units='picosecond'> 2 </tau>"):
    return f"<thermostat mode='{mode}'> {tau} </thermostat>"


@pytest.mark.parametrize(
    ("thermostats", "expected"),
    [
        (bath("langevin"), (True, 2000)),
        (bath("pile_l", "<tau> 41341.374 </tau>"), (True, 1000)),  # in atomic units
        (bath("multi", bath("svr") + bath("ffl")), (True, 2000)),
        (bath("gle", ""), (True, None)),
        (bath("nm_gle_g"), (True, None)),  # its <tau> is that of the global part
        (bath("pile_g"), (False, None)),
        (
            bath("svr") + f"<barostat mode='isotropic'> {bath('langevin')} </barostat>",
            (False, None),
        ),
    ],
)
def test_times_of_ipi(tmp_path, thermostats, expected):
    dynamics = f"<motion mode='dynamics'><dynamics mode='npt'>{thermostats}</dynamics></motion>"
    (tmp_path / "input.xml").write_text(f"<simulation><system>{dynamics}</system></simulation>")
    (system,) = read_ipi_input(tmp_path / "input.xml").systems
    assert (system.damped, system.damping_time_fs) == pytest.approx(expected)


def brownian_atoms(folder, own_ps, damping_ps, seed=0):
    """Run and trajectory of atoms that lose their velocity within `own_ps` without a thermostat.

    Their diffusion coefficient without it is exactly `own_ps` kT/m.
    """
    n_frames, n_atoms = 2000, 10
    kept = np.exp(-0.01 * (1 / own_ps + 1 / damping_ps))  # in a step
    kicks = np.random.default_rng(seed).standard_normal((10 * n_frames, n_atoms, 3))
    velocities = lfilter([np.sqrt(KT_OVER_MASS * (1 - kept**2))], [1, -kept], kicks, axis=0)
    # taking off the centre of mass leaves 1 − 1/N of the squares
    positions = 0.01 * np.cumsum(velocities, axis=0)[::10] / np.sqrt(1 - 1 / n_atoms)
    head = f"ITEM: NUMBER OF ATOMS\n{n_atoms}\nITEM: BOX BOUNDS pp pp pp\n" + "0 30\n" * 3
    head += "ITEM: ATOMS id element xu yu zu\n"
    atoms = "".join(f"{k + 1} Ar %.4f %.4f %.4f\n" for k in range(n_atoms))
    frames = (
        f"ITEM: TIMESTEP\n{10 * k}\n{head}{atoms % tuple(x.ravel())}"
        for k, x in enumerate(positions)
    )
    (folder / f"{seed}.dump").write_text("ITEM: UNITS\nmetal\n" + "".join(frames))
    log = write_log(folder / "log", NVE + f"langevin 120 120 {damping_ps} 3", n_rows=n_frames)
    return load_runs(log, discard=0)[0], Trajectory(folder / f"{seed}.dump")


DIFFUSION = "diffusion:Ar,window_ps=(1,3)"


@pytest.mark.slow
def test_a_long_time_leaves_the_diffusion(tmp_path):
    z = []
    for seed in range(6):
        run, trajectory = brownian_atoms(tmp_path, 0.1, 30, seed)
        result = average(run, DIFFUSION, trajectories=trajectory)
        assert result.verdict != "invalid" and "thermostat" not in str(result.reasons)
        z.append((result.mean - 0.1 * KT_OVER_MASS) / result.sampling_error)
    assert np.max(np.abs(z)) < 3 and abs(np.mean(z)) < 1.2 and result.sampling_error < 0.02


@pytest.mark.slow
def test_limits_of_each_observable(tmp_path):
    """A gas keeps its velocities for long, and a fine spectrum its vibrations."""

    def spoiled(run, names):
        (section,) = averages_of(run, names, trajectories=trajectory)
        return [
            result.verdict == "invalid" and result.reason_kinds[0] == "disturbed_dynamics"
            for _, result in section.results
        ]

    names = [DIFFUSION, "msd", "vibrations", "vibrations:resolution_THz=0.02", "rdf"]
    run, trajectory = brownian_atoms(tmp_path, 0.5, 30)
    assert spoiled(run, names) == [True, True, False, True, False]
    assert spoiled(replace(run, damping_time_fs=150e3), names) == [False] * 5
    assert spoiled(replace(run, damping_time_fs=9e3), names) == [True] * 4 + [False]
    # a record that does not have the time
    write_records(tmp_path / "run.h5", [replace(run, damping_time_fs=None)])
    with h5py.File(tmp_path / "run.h5") as file:
        assert "damping_time_fs" not in file["runs/0"].attrs
    assert spoiled(read_records(tmp_path / "run.h5"), ["vibrations"]) == [True]


def test_one_damped_run_among_others_and_functions(tmp_path):
    damped, trajectory = brownian_atoms(tmp_path, 0.1, 0.1)
    free = replace(damped, damped=False, damping_time_fs=None)
    assert average(free, DIFFUSION, trajectories=trajectory).verdict != "invalid"
    options = {"trajectories": [trajectory] * 2, "function": np.log}
    result = average([free, damped], DIFFUSION, **options)
    assert result.verdict == "invalid" and "every atom within 0.1 ps" in result.reasons[0]


ARGON = """units metal
lattice fcc 5.85
region box block 0 3 0 3 0 3
create_box 1 box
create_atoms 1 box
mass 1 39.948
pair_style lj/cut 7.0
pair_coeff 1 1 0.0103 3.4
timestep 0.01
velocity all create 400 3 mom yes
fix nve all nve
fix bath all {bath}
thermo_style custom step temp pe vol
thermo 50
dump d all custom 50 argon.dump id element xu yu zu
dump_modify d element Ar sort id units yes
run 15000
"""


@pytest.mark.slow
def test_liquid_argon(tmp_path):
    """600 ps with a global thermostat give 0.358 ± 0.006 Å²/ps; friction leaves a sixth of it."""
    results = []
    for thermostat in ("temp/csvr 120 120 0.1 4", "langevin 120 120 0.1 3 zero yes"):
        (tmp_path / "in.argon").write_text(ARGON.format(bath=thermostat))
        command = [BIN / "lmp", "-in", "in.argon", "-screen", "none"]
        hangs.run(command, cwd=tmp_path, check=True, timeout=120)
        runs = load_runs(tmp_path / "log.lammps", discard=20)
        name = "diffusion:Ar,window_ps=(1.5,4)"
        results.append(average(runs, name, trajectories=tmp_path / "argon.dump"))
    free, damped = results
    assert abs(free.mean - 0.358) < 3.5 * np.hypot(free.sampling_error, 0.006) < 0.06
    assert free.verdict != "invalid"
    assert damped.mean < 0.1 and damped.verdict == "invalid" and "temp/csvr" in damped.reasons[0]
