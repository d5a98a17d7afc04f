"""The error and the verdict follow the distance from the reference, with solid argon by LAMMPS."""

from contextlib import closing
from pathlib import Path

import numpy as np
import pytest
from ase.calculators.lammpslib import LAMMPSlib
from mpi4py import MPI  # noqa: F401  # LAMMPS needs its library

import lammps
from quorum_md import verify
from quorum_md.units import thermal_energy_eV
from quorum_md.verification.difference import Forces, Point, difference_of
from quorum_md.verification.shifts import shift_of_free_energy

SCRIPT = """\
units metal
lattice fcc 5.52
region box block 0 2 0 2 0 2
create_box 1 box
create_atoms 1 box
mass 1 39.948
pair_style lj/smooth/linear 7.3
pair_coeff 1 1 0.0103 3.4
neighbor 0.8 bin
timestep 0.02
velocity all create 55 1 mom yes
fix move all nph iso 0 0 4.0 ptemp 55
fix bath all langevin 55 55 0.8 7 zero yes
run 2000
thermo_style custom step temp pe vol press
thermo_modify format float %.12g
thermo 40
dump atoms all custom 40 run.dump id element x y z
dump_modify atoms sort id units yes element Ar format float %.9g
run 60000
"""


def make_argon(style, sigma_A=3.4):
    commands = [f"pair_style {style}", f"pair_coeff 1 1 0.0103 {sigma_A}", "pair_modify shift yes"]
    return LAMMPSlib(lmpcmds=commands, atom_types={"Ar": 1}, keep_alive=True)


@pytest.fixture(scope="module")
def verify_against(tmp_path_factory):
    """A function that gives the verification of one shared run, for a reference."""
    folder = tmp_path_factory.mktemp("argon")
    log, dump, script = (str(folder / name) for name in ("log.lammps", "run.dump", "in.run"))
    Path(script).write_text(SCRIPT.replace("run.dump", dump))
    with closing(lammps.lammps(cmdargs=["-screen", "none", "-log", log])) as engine:
        engine.file(script)
    model = make_argon("lj/smooth/linear 7.3")
    return lambda dft: verify(log, ["vol", "free_energy"], dft, trajectories=dump, model=model)


@pytest.mark.slow
def test_a_long_ranged_attraction_is_within_the_error(verify_against):
    """A run of the reference gives the volume, and Bennett's method the free energy."""
    found = verify_against(make_argon("lj/cut 11"))
    assert found.force_error < 0.01 and found.distance > 0.1
    for result, right in zip(found.results.values(), (1251.8, -0.7395), strict=True):
        assert abs(result.mean - right) < 3 * result.sampling_error


@pytest.mark.slow
def test_forces_that_are_off_by_a_quarter_give_exact_values(verify_against):
    """All lengths of the reference are 1.3 % larger."""
    found = verify_against(make_argon("lj/smooth/linear 7.3949", 3.4442))
    assert 0.2 < found.force_error < 0.3
    volume_A3 = next(iter(found.results.values())).of_model.mean * 1.013**3
    exact = volume_A3, -96 * thermal_energy_eV(55) * np.log(1.013)
    for result, right in zip(found.results.values(), exact, strict=True):
        assert result.verdict == "ok" and abs(result.mean - right) < 3 * result.sampling_error


def test_a_slow_mode_that_no_force_shows_is_within_the_error():
    """ΔV/kT = s x for x from a gamma distribution of shape k has ΔG/kT = k ln(1 + s)."""
    shape = 64
    strength = 0.3
    z = []
    for rng in map(np.random.default_rng, range(40)):
        x = rng.gamma(shape, size=(20_000, 1))
        forces = Forces(np.eye(1), np.full(1, strength), strength**2, 1e4, np.zeros(1))
        points = [Point(row, strength * x[row, 0], forces=forces) for row in range(20)]
        difference = difference_of(points, len(x), x, 1.0, 32)
        assert difference.force_error < 0.01
        shift = shift_of_free_energy(difference, 1.0)
        miss = shift.value - shape * np.log1p(strength)
        z.append(miss / np.hypot(shift.point_error, shift.run_error))
    assert 0.3 < np.sqrt(np.mean(np.square(z))) < 1.3
