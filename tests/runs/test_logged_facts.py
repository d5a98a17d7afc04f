"""Degrees of freedom, steps of dumps and warnings in logs of LAMMPS, and runs without an energy."""

import json
from pathlib import Path

import ase.io
import numpy as np
import pytest
from ase import Atoms

from lammps import lammps
from quorum_md import average, load_runs
from quorum_md.analysis.trajectories import open_files
from quorum_md.cli import main
from quorum_md.errors import QuorumError, QuorumWarning
from quorum_md.figures.series import read_series
from quorum_md.runs.records import read_records, write_records
from quorum_md.units import thermal_energy_eV

MOLECULE = """A bent molecule

3 atoms
2 bonds
1 angles

Coords

1 0 0 0
2 1 0 0
3 -0.333313 0.942816 0

Types

1 1
2 1
3 1

Bonds

1 1 1 2
2 1 1 3

Angles

1 1 2 1 3
"""
# 27 molecules that hardly interact, so that only their momenta have a heat capacity
GAS = """units real
atom_style molecular
lattice sc 4
region box block 0 3 0 3 0 3
create_box 1 box bond/types 1 angle/types 1 extra/bond/per/atom 2 extra/angle/per/atom 1 &
    extra/special/per/atom 2
mass 1 16
molecule bent bent.mol
create_atoms 0 box mol bent 1
pair_style soft 2.0
pair_coeff * * 0.002
bond_style harmonic
bond_coeff 1 0 1.0
angle_style zero
angle_coeff 1 109.47
group some molecule 1:18
timestep 2
thermo 10
"""
COPPER = """units metal
lattice fcc 3.7
region box block 0 2 0 2 0 2
create_box 1 box
create_atoms 1 box
mass 1 63.546
pair_style morse 3.2
pair_coeff * * 0.5 1.5 2.62
neighbor 0.3 bin
timestep 0.005
thermo 10
"""
BATH = "fix move {0} nve\nfix bath {0} langevin 300 300 $(20*dt) 5\n"
NVT = BATH.format("all")
SHAKE = "fix stiff all shake 1e-5 50 0 b 1 a 1\n"
COLUMNS = "thermo_style custom step temp pe ke\n"
NO_ENERGY = "thermo_style custom step temp press\n"
DUMP = "dump d all custom {} {} id element x y z\ndump_modify d element Cu {}\n"


@pytest.fixture(autouse=True)
def _in_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("bent.mol").write_text(MOLECULE)


def simulate(script, log="log.lammps"):
    Path("in.run").write_text(script)
    with lammps(cmdargs=["-screen", "none", "-nocite", "-log", log]) as engine:
        engine.file("in.run")
    return log


def add_momenta(*words):
    """Return what --with-momenta adds for each atom, and the error that it adds."""
    assert main(["reweight", *words, "--observable", "heat_capacity", "--json", "c.json"]) == 0
    (whole,), (part,) = (read_series(["c.json"], n_atoms=None, momenta=x).values() for x in (1, 0))
    return (whole.mean - part.mean).item(), (whole.sampling**2 - part.sampling**2).item() ** 0.5


MOMENTA = {
    "free": (COPPER + NVT, 1.5),
    "held": (f"{COPPER}group some id 1:24\n{BATH.format('some')}", 1.125),
    "held along z": (f"{COPPER}{NVT}fix flat all setforce NULL NULL 0\n", 1.0),
    "shake": (GAS + NVT + SHAKE + COLUMNS, 1.0),
    "default columns": (GAS + NVT + SHAKE, 1.0),
    "per atom": (f"{GAS}{NVT}{SHAKE}{COLUMNS}thermo_modify norm yes\n", 1.0),
    "bonds alone": (GAS + NVT + SHAKE.replace(" a 1", ""), 7 / 6),
    "bodies": (f"{GAS}fix move all rigid/small molecule langevin 300 300 40 5\n", 1.0),
    "shake and held": (GAS + BATH.format("some") + SHAKE.replace("all", "some"), 2 / 3),
}


@pytest.mark.parametrize("name", MOMENTA)
def test_momenta_add_half_k_for_each_degree_of_freedom(name, capsys):
    script, exact_kB = MOMENTA[name]
    log = simulate(f"{script}run 1500")
    assert add_momenta(log, "--record", "run.h5") == pytest.approx((exact_kB, 0))
    assert f"momenta add {exact_kB:.4g} per atom, exactly" in capsys.readouterr().out
    assert add_momenta("run.h5") == pytest.approx((exact_kB, 0))


def test_momenta_of_atoms_that_are_both_held_and_constrained_are_measured():
    added_kB, error_kB = add_momenta(simulate(f"{GAS}{BATH.format('some')}{SHAKE}run 4000"))
    assert abs(added_kB - 2 / 3) < 3 * error_kB < 0.04


@pytest.mark.parametrize(
    "output", ["thermo_style custom step temp pe", "compute t some temp\nthermo_modify temp t"]
)
def test_unknown_momenta_are_refused(output):
    with pytest.raises(QuorumError, match="print the kinetic energy of all atoms"):
        add_momenta(simulate(f"{GAS}{NVT}{SHAKE}{output}\nrun 500"))


def write_ipi(columns, motion="dynamics", held=""):
    """Write the input and the properties of 30 atoms at 300 K."""
    ase.io.write("run.pos_0.xyz", Atoms("Ar30"), format="xyz")
    Path("input.xml").write_text(
        f"""<simulation><output prefix='run'><trajectory filename='pos'>positions</trajectory>
        <properties filename='out'>[step, {", ".join(columns)}]</properties></output>
        <system><initialize nbeads='1'/>
        <ensemble><temperature units='kelvin'>300</temperature></ensemble>
        <motion mode='{motion}'>{held}<{motion} mode='nvt'><thermostat mode='svr'/></{motion}>
        </motion></system></simulation>"""
    )
    header = "\n".join(f"column {k} --> {x} : a" for k, x in enumerate(["step", *columns], 1))
    values = np.column_stack([*columns.values()])
    np.savetxt("run.out", np.column_stack([np.arange(len(values)), values]), header=header)
    return "input.xml"


def test_momenta_in_i_pi():
    """The kinetic energy of 60 degrees of freedom has a gamma distribution."""
    energies_eV = np.random.default_rng(1).gamma(30, thermal_energy_eV(300), (2, 2000))
    columns = {
        "potential{electronvolt}": energies_eV[0],
        "kinetic_md{electronvolt}": energies_eV[1],
    }
    added_kB, error_kB = add_momenta(write_ipi(columns, "constrained_dynamics"))
    assert abs(added_kB - 1) < 3 * error_kB
    assert error_kB == pytest.approx((30 * 1800) ** -0.5, rel=0.2)
    held = f"<fixatoms>{[*range(10)]}</fixatoms>"
    assert add_momenta(write_ipi(columns, held=held)) == pytest.approx((1, 0))


def list_frames(run, files="frame.*"):
    return [frame.header.step for frame in open_files(run, [files])[0].scan()]


@pytest.mark.parametrize(
    ("script", "steps"),
    [
        (DUMP.format(20, "frame.*", "") + "run 80", [0, 20, 40, 60, 80]),
        (DUMP.format(10, "frame.*", "every 40") + "run 80", [0, 40, 80]),
        (DUMP.format(10, "frame.*", "delay 55") + "run 80", [60, 70, 80]),
        (f"run 30\n{DUMP.format(20, 'frame.*', 'first yes')}run 50", [30, 40, 60, 80]),
        (DUMP.format(10, "frame.*", "") + "run 20\nundump d\nrun 60", [0, 10, 20]),
    ],
    ids=["interval", "every", "delay", "first", "undump"],
)
def test_files_of_an_earlier_run_are_left_out(script, steps):
    simulate(COPPER + NVT + DUMP.format(10, "frame.*", "") + "run 100")
    runs = load_runs(simulate(COPPER + NVT + script), discard=0)
    write_records("run.h5", runs)
    for run in (*runs, *read_records("run.h5", discard=0)):
        with pytest.warns(QuorumWarning, match="left out: frame"):
            assert list_frames(run) == steps


def test_frames_at_steps_of_a_variable_are_kept():
    dump = "variable next equal stride(0,999,10)\n" + DUMP.format(40, "frame.*", "every v_next")
    (run,) = load_runs(simulate(f"{COPPER}{NVT}{dump}run 40"), discard=0)
    assert list_frames(run) == [10, 20, 30, 40]


def test_earlier_frames_in_an_appended_dump_are_left_out():
    dump = DUMP.format(10, "all.dump", "append yes")
    simulate(f"{COPPER}{NVT}{dump}run 50")
    (run,) = load_runs(simulate(f"{COPPER}{NVT}run 60\n{dump}run 20"), discard=0)
    with pytest.warns(QuorumWarning, match="before step 60"):
        assert list_frames(run, "all.dump") == [60, 70, 80]


def test_two_integrators_are_named_as_the_cause():
    script = f"{COPPER}{NVT}run 200\nfix again all nvt temp 300 300 0.1\nrun 9\nrun 1991 pre no\n"
    result = average(simulate(script), "pe")
    pairs = zip(result.reason_kinds, result.reasons, strict=True)
    (reason,) = (text for kind, text in pairs if kind == "wrong_ensemble")
    assert "`unfix`" in reason
    (repaired,) = load_runs(simulate(f"{script}unfix again\nrun 2000"))
    assert repaired.first_step == 2200
    assert "wrong_ensemble" not in average(repaired, "pe").reason_kinds


def test_an_average_needs_no_energy():
    output = "compute motion all msd\nthermo_style custom step temp press vol c_motion[4]"
    logs = [simulate(f"{COPPER}{NVT}{output} {x}\nrun 4000", f"log.{x}1") for x in ("", "pe")]
    without, whole = (average(load_runs(log, discard=20), "press") for log in logs)
    assert (without.mean, without.sampling_error) == (whole.mean, whole.sampling_error)
    assert without.verdict == "ok"


def test_an_average_of_i_pi_without_an_energy_loses_its_transient():
    pressures = np.random.default_rng(2).normal(size=2000) + 50 * np.exp(-np.arange(2000) / 20)
    result = average(write_ipi({"pressure_md{bar}": pressures}), "pressure_md")
    assert result.verdict == "ok" and abs(result.mean) < 3 * result.sampling_error
    assert result.sampling_error == pytest.approx(1900**-0.5, rel=0.2)


def test_runs_without_energies_are_told_apart(capsys):
    for seed in "67":
        simulate(f"{COPPER}{NVT.replace(' 5', ' ' + seed)}{NO_ENERGY}run 990", f"log.{seed}")
    words = ["reweight", "log.6", "--observable", "press", "--discard", "0", "--json", "p.json"]
    assert main([*words, "--pool", "log.7"]) == 0
    assert json.loads(Path("p.json").read_text())["inputs"]["n_frames"] == 200
    assert main([*words, "--pool", "log.6"]) == 2 and "twice" in capsys.readouterr().err
    assert load_runs("log.6")[0].digests != load_runs("log.7")[0].digests


@pytest.mark.parametrize(
    "command",
    [
        "reweight --observable press --at-temperature 310",
        "reweight --observable heat_capacity",
        "reweight --observable press --record run.h5",
        "free-energy",
    ],
)
def test_what_needs_the_energy_asks_for_it(command, capsys):
    name, *options = command.split()
    assert main([name, simulate(f"{COPPER}{NVT}{NO_ENERGY}run 300"), *options]) == 2
    assert "needs; add pe to thermo_style" in capsys.readouterr().err
