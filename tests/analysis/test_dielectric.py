"""The dielectric constant of dipoles whose fluctuations are known."""

from dataclasses import replace

import numpy as np
import pytest

import lammps_like
import quorum_md
from exact_series import ar1, assert_unit_normal
from lammps_tools import run_lammps
from quorum_md.base.tables import Column
from quorum_md.errors import QuorumError
from quorum_md.runs.records import read_records, write_records

VOLUME_A3, KT_EV = 2000.0, 300 * 8.617333262e-5
# ε − 1 of a variance of 1 (e Å)², in SI units: var M/(ε₀ V kT)
PER_VARIANCE = 1.602176634e-29**2 / (8.8541878128e-12 * VOLUME_A3 * 1e-30 * 1.380649e-23 * 300)
NAME = "dielectric_constant:M"


@pytest.fixture(scope="module")
def run_of(tmp_path_factory):
    """A function that makes a run of columns, and of member energies."""
    table = {"Temp": np.full(9, 300.0), "PotEng": np.arange(9.0), "Volume": np.full(9, VOLUME_A3)}
    script = "units metal\nthermo_style custom step temp pe vol\n"
    text = lammps_like.one(None, range(9), table=table)
    log = lammps_like.write(tmp_path_factory.mktemp("run"), text, script=script)
    (first,) = quorum_md.load_runs(log, discard=0)
    first = replace(first, relaxation=replace(first.relaxation, may_be_glass=False))

    def run_of(energies_eV=None, unit="", **columns):
        n = len(next(iter(columns.values())))
        own = [Column(name, unit, values) for name, values in columns.items()]
        table = replace(first.table, columns=[Column("Volume", "angstrom3", np.full(n, 2e3)), *own])
        energies_eV = np.zeros((n, 1)) if energies_eV is None else energies_eV
        return replace(first, table=table, steps=np.arange(n), energies_eV=energies_eV, doubts=())

    return run_of


def debye(rng, n, tau):
    """Dipoles (n, 3) of variance 20: nine tenths relax slowly, as in water."""
    return np.sqrt(18) * ar1(rng, tau, (n, 3)) + np.sqrt(2) * rng.normal(size=(n, 3))


@pytest.mark.slow
def test_value_and_error_with_a_slow_relaxation(run_of):
    rng = np.random.default_rng(0)
    results = [run_of(M=debye(rng, 2000, 10)).reweight(NAME, method="cumulant") for _ in range(120)]
    exact = 1 + 20 * PER_VARIANCE
    assert_unit_normal([(x.mean - exact) / x.sampling_error for x in results], low=0.8, high=1.2)
    assert np.mean([x.verdict == "ok" for x in results]) > 0.8


@pytest.mark.slow
def test_short_runs_are_not_ok_and_hardly_too_low(run_of):
    rng = np.random.default_rng(1)
    results = [run_of(M=debye(rng, 400, 20)).reweight(NAME, method="cumulant") for _ in range(60)]
    assert np.mean([x.verdict == "ok" for x in results]) < 0.1
    assert not any(reason.kind == "turning_dipole" for x in results for reason in x.reason_details)
    means = np.array([x.mean for x in results])  # the plain variance is 9 % too low
    assert abs(means.mean() - 1 - 20 * PER_VARIANCE) < 2 * means.std() / np.sqrt(60)


def test_the_tensor_of_a_polar_crystal_with_its_electrons(run_of):
    rng = np.random.default_rng(2)
    root = np.array([[1.0, 0, 0], [0.5, 1, 0], [0, -0.8, 2]])
    dipoles = rng.normal(size=(4000, 3)) @ root.T + [0, 0, 50]
    alpha = np.array([[600.0, 40, 0], [40, 700, 0], [0, 0, 800]])
    run = run_of(M=dipoles, alpha=alpha.ravel() + rng.normal(0, 5, (4000, 9)))
    result = run.reweight("dielectric_tensor:M,polarisability=alpha")
    exact = np.eye(3) + 4 * np.pi * alpha / VOLUME_A3 + PER_VARIANCE * root @ root.T
    z = (result.mean - exact[[0, 1, 2, 1, 0, 0], [0, 1, 2, 2, 2, 1]]) / result.sampling_error
    assert np.abs(z).max() < 3 and result.origin.parts == ("xx", "yy", "zz", "yz", "xz", "xy")
    assert result.sampling_error[0] == pytest.approx(PER_VARIANCE * np.sqrt(2 / 4000), rel=0.2)
    assert "ε∞ = 5.4" in "".join(result.notes) and "mean dipole is 50" in "".join(result.notes)


def test_members_of_potential_dipole_and_polarisability(run_of):
    """Members differ in stiffness, in the size of the dipole, and in the polarisability."""
    rng = np.random.default_rng(3)
    dipoles = rng.normal(size=(20_000, 3))
    stiffer, larger = np.array([-0.04, 0, 0.04]), np.array([0.97, 0.99, 1.01, 1.03])
    energies_eV = 0.5 * KT_EV * (dipoles**2).sum(axis=1)[:, None] * stiffer
    alphas = np.broadcast_to(np.multiply.outer([95, 105, 105, 95], np.eye(3)), (20_000, 4, 3, 3))
    run = run_of(energies_eV, M_ensemble=dipoles[:, None] * larger[:, None], a_ensemble=alphas)
    result = run.reweight(NAME + ",polarisability=a")
    of_potential = PER_VARIANCE / (1 + stiffer)
    of_properties = PER_VARIANCE * larger**2 + 4 * np.pi * alphas[0, :, 0, 0] / VOLUME_A3
    exact = np.hypot(of_potential.std(ddof=1), of_properties.std(ddof=1))
    assert result.model_error == pytest.approx(exact, rel=0.03) and result.members.shape == (3, 4)
    alone = replace(run, energies_eV=energies_eV[:, 1:2]).reweight(NAME + ",polarisability=a")
    assert alone.model_error == pytest.approx(of_properties.std(ddof=1), rel=0.03)


def test_a_hidden_part_of_the_potential_leaves_a_bound(run_of):
    """The members of the dipole differ by next to nothing, those of the potential by noise."""
    results = []
    for seed in range(8):
        rng = np.random.default_rng(seed)
        dipoles = rng.normal(size=(300, 1, 3)) * np.array([0.9999, 1.0, 1.0001])[:, None]
        run = run_of(0.5 * KT_EV * rng.normal(size=(300, 16)), M_ensemble=dipoles)
        results.append(run.reweight(NAME))
    assert any(x.model_error == 0 for x in results)
    assert all(x.model_error_or_bound > 0.1 * x.model_error_noise for x in results)


def test_units_and_jumps(run_of):
    dipoles = np.random.default_rng(4).normal(0, 0.2, (1000, 3))
    plain = run_of(M=dipoles).reweight(NAME)
    for unit, size in (("debye", 4.803205), ("atomic_unit", 1.889726)):
        assert run_of(M=size * dipoles, unit=unit).reweight(NAME).mean == pytest.approx(plain.mean)
    dipoles[500:502, 1] += np.cbrt(VOLUME_A3)
    assert "jumps by 12." in run_of(M=dipoles).reweight(NAME).reasons[0]


@pytest.mark.parametrize("directions", [np.eye(3), np.eye(3)[:1]])
def test_a_box_that_switches_between_domains_is_not_ok(run_of, directions):
    """Its variance is (P V)², so that ε would grow with the volume. One domain is ok."""
    rng = np.random.default_rng(5)
    domains = 10 * rng.choice(np.r_[directions, -directions], 1000)
    noise = rng.normal(size=(1000, 3))
    result = run_of(M=domains + 2 * noise).reweight(NAME)
    assert result.verdict == "doubtful" and result.reason_kinds[0] == "turning_dipole"
    assert run_of(M=domains[0] + noise * [1, 1, 5]).reweight(NAME).verdict == "ok"


def test_three_columns_with_a_stated_unit(run_of):
    dipoles = np.random.default_rng(4).normal(0, 0.2, (1000, 3))
    exact = run_of(M=dipoles).reweight(NAME).mean
    columns = dict(zip(("v_x", "v_y", "v_z"), 4.803205 * dipoles.T, strict=True))
    name = "dielectric_constant:v_x,v_y,v_z"
    assert run_of(**columns).reweight(f"{name},unit=debye").mean == pytest.approx(exact)
    assert run_of(**columns, unit="debye").reweight(name).mean == pytest.approx(exact)
    with pytest.raises(QuorumError, match="is in atomic_unit, but got unit=debye"):
        run_of(**columns, unit="atomic_unit").reweight(f"{name},unit=debye")


@pytest.mark.parametrize(
    "name, message",
    [
        ("dielectric_constant", "needs a dipole"),
        ("dielectric_constant:P", "has no column 'P', but Volume, M"),
        ("dielectric_constant:Volume", "has 1 numbers, expected 3"),
        (NAME + ",polarisability=M", "has 3 numbers, expected 9"),
        (NAME + ",crystal=fcc", "needs the positions of the ions"),
        (NAME + ",alpha=M", "expected one dipole, and polarisability="),
    ],
)
def test_sources_that_are_refused(run_of, name, message):
    with pytest.raises(QuorumError, match=message):
        run_of(M=np.ones((50, 3))).reweight(name)


# 8 pairs of ions of ±1 e, each with a spring of 4 eV/Å² and no length
OSCILLATORS = """
log log.lammps
units metal
atom_style full
lattice custom 6 basis 0 0 0 basis 0.01 0 0
region box block 0 2 0 2 0 2
create_box 2 box bond/types 1 extra/bond/per/atom 1 extra/special/per/atom 1
create_atoms 1 box basis 2 2
set type 1 charge 1
set type 2 charge -1
mass 1 64
mass 2 16
pair_style zero 1
pair_coeff * *
bond_style harmonic
bond_coeff 1 2 0
special_bonds lj/coul 0 1 1
create_bonds many all all 1 0 0.1
fix move all nve
fix bath all langevin 300 300 0.05 1 zero {}
timestep 0.002
compute dipole all dipole
thermo_style custom step temp pe vol c_dipole[*]
thermo 50
run 50000
"""


def test_shared_kicks_of_a_thermostat_heat_the_dipole(tmp_path):
    exact = PER_VARIANCE * VOLUME_A3 / 12**3 * 8 * KT_EV / 4
    results = []
    for zero in ("no", "yes"):
        run_lammps(OSCILLATORS.format(zero), tmp_path)
        write_records(tmp_path / "run.h5", quorum_md.load_runs(tmp_path / "log.lammps", discard=9))
        results.append(
            read_records(tmp_path / "run.h5")[0].reweight("dielectric_constant:c_dipole")
        )
    right, heated = results
    assert right.verdict == "ok" and abs(right.mean - 1 - exact) < 3 * right.sampling_error
    factor = (64 + 16) ** 2 / (4 * 64 * 16)
    assert abs(heated.mean - 1 - factor * exact) < 3 * heated.sampling_error < 0.2 * exact
    assert heated.verdict == "doubtful" and "zero yes" in heated.reasons[0]
