"""Virials lower the noise of the members, and leave their exact averages as they are."""

from dataclasses import replace
from types import SimpleNamespace

import numpy as np
import pytest
from ase.build import bulk

from lammps_tools import run_lammps
from quorum_md import average, load_runs
from quorum_md.analysis import control_variates
from quorum_md.analysis.control_variates import ControlVariates
from quorum_md.base.tables import Column, Table
from quorum_md.runs.ipi import WORDS
from quorum_md.runs.run import Run
from quorum_md.structures.frames import Frames
from quorum_md.units import EV_A3_BAR, EV_A3_GPA, thermal_energy_eV

SITES = bulk("Cu", a=3.6, cubic=True) * 2
N, KT_EV, VOLUME_A3 = len(SITES), thermal_energy_eV(300), SITES.get_volume()
SPRING_EV, BULK_EV, SHEAR_EV = 300.0, 300.0, 600.0
CHANGES = np.random.default_rng(0).normal(size=(4, 8))
SPRINGS, BULKS, SWELLINGS, STRETCHES = CHANGES - CHANGES.mean(axis=1, keepdims=True)
SPRINGS, BULKS = SPRING_EV * (1 + 0.08 * SPRINGS), BULK_EV * (1 + 0.05 * BULKS)
SWELLINGS, STRETCHES = 0.5 * SWELLINGS, 0.5 * STRETCHES


def energies_eV(atoms):
    """Springs on scaled displacements, on x = ln V/V₀ and on y = ln c/a, for each member."""
    moved = atoms.get_scaled_positions(wrap=False) - SITES.get_scaled_positions()
    x, y = np.log([atoms.get_volume() / VOLUME_A3, atoms.cell[2, 2] / atoms.cell[0, 0]])
    of_cell = BULKS * x**2 / 2 - SWELLINGS * x + SHEAR_EV * y**2 / 2 - STRETCHES * y
    return SPRINGS * N * moved.var(axis=0).sum() / 2 + of_cell


@pytest.fixture
def sampled(monkeypatch):
    """Independent frames of the mean at zero pressure."""
    rng, n = np.random.default_rng(1), 300
    x = rng.normal((N + 1) * KT_EV / BULK_EV, (KT_EV / BULK_EV) ** 0.5, n)
    y = rng.normal(0, (KT_EV / SHEAR_EV) ** 0.5, n)
    edges_A = 7.2 * np.exp(np.column_stack([x - y, x - y, x + 2 * y]) / 3)
    scaled = SITES.get_scaled_positions() + rng.normal(0, (KT_EV / SPRING_EV) ** 0.5, (n, N, 3))
    cells, species = edges_A[:, None] * np.eye(3), np.zeros((n, N), np.uint8)
    frames = Frames(np.arange(n), scaled @ cells, cells, SITES.pbc, ("Cu",), species)
    members_eV = np.array([energies_eV(frames.atoms(k)) for k in range(n)])
    pressures_bar = (N * KT_EV - BULK_EV * x) / frames.volumes_A3 * EV_A3_BAR
    columns = [
        Column("potential", "electronvolt", members_eV.mean(axis=1)),
        Column("volume", "angstrom3", frames.volumes_A3),
        Column("pressure_md", "bar", pressures_bar + rng.normal(0, 1000, n)),
        Column("Lz", "angstrom", edges_A[:, 2]),
    ]

    def evaluate(structures, forces):
        return [SimpleNamespace(member_energies_eV=energies_eV(atoms)) for atoms in structures]

    monkeypatch.setattr(control_variates, "model_of", lambda _: "model")
    model = SimpleNamespace(evaluate=evaluate)
    monkeypatch.setattr("quorum_md.models.load.load_quietly", lambda _: model)
    table = Table(("run",), columns)
    return Run(table, frames.steps, members_eV, 300.0, WORDS, pressure_bar=0.0, n_atoms=N), frames


X, Y = ((N + 1) * KT_EV + SWELLINGS) / BULKS, STRETCHES / SHEAR_EV
VOLUMES_A3 = VOLUME_A3 * np.exp(X + KT_EV / BULKS / 2)
EXACT = {
    "volume": VOLUMES_A3,
    "Lz": 7.2 * np.exp((X + 2 * Y) / 3),
    "potential": (3 * N - 1) / 2 * KT_EV + BULKS * X**2 / 2 - SWELLINGS * X - STRETCHES * Y / 2,
    "bulk_modulus": BULKS / VOLUMES_A3 * EV_A3_GPA,
    "heat_capacity": (3 * N - 1) / 2 + (N + 1) ** 2 * KT_EV / BULKS,
}


@pytest.mark.parametrize("name", EXACT)
def test_members_come_closer_to_their_exact_averages(sampled, name):
    run, frames = sampled
    plain = run.reweight(name)
    sharp = ControlVariates.of(run, frames).sharpened(run, run.observable(name), plain, "auto")
    assert (sharp.mean, sharp.sampling_error) == (plain.mean, plain.sampling_error)
    assert abs(sharp.mean - EXACT[name].mean()) < 3 * sharp.sampling_error
    misses = [np.std(x.members - EXACT[name], ddof=1) for x in (plain, sharp)]
    assert misses[1] < misses[0] / 3 and misses[1] < 3 * sharp.model_error_noise


def test_a_run_with_other_forces_keeps_its_plain_result(sampled):
    run, frames = sampled
    run = replace(run, energies_eV=run.energies_eV + 0.01 * frames.volumes_A3[:, None])
    plain, controls = run.reweight("volume"), ControlVariates.of(run, frames)
    assert controls.sharpened(run, run.observable("volume"), plain, "auto") is plain


def test_the_pressure_sharpens_a_modulus_and_shows_a_wrong_shape(sampled):
    run = sampled[0]
    result = run.reweight("bulk_modulus")
    assert result.sampling_error < 0.01 * result.mean
    assert run.reweight("compressibility").mean == pytest.approx(1 / result.mean)
    along_z = Column("Pzz", "bar", 1.3 * run.table.column("pressure_md").values)
    stiff = replace(run, table=replace(run.table, columns=[*run.table.columns, along_z]))
    assert stiff.reweight("bulk_modulus").reason_kinds[0] == "strained"


ARGON = """
units metal
lattice fcc 5.3
region box block 0 3 0 3 0 3
create_box 1 box
create_atoms 1 box
mass 1 39.95
pair_style lj/smooth/linear 6.0
pair_coeff * * 0.0103 3.4
neighbor 0.8 bin
timestep {step_ps}
velocity all create 60 1
fix move all nph iso {bar} {bar} 4 ptemp 30 pchain 1
fix bath all langevin 30 30 1 7 zero yes
thermo_style custom step temp pe vol press
thermo 10
run 40000
"""


@pytest.mark.slow
def test_the_time_step_does_not_bias_the_modulus(tmp_path):
    """The reference is −V ΔP/ΔV of two runs. 40 fs is a twelfth of the shortest period."""

    def run(step_ps, bar):
        run_lammps("log log.lammps\n" + ARGON.format(step_ps=step_ps, bar=bar), tmp_path)
        return load_runs(tmp_path / "log.lammps")

    low, high = (average(run(0.01, bar), "vol").mean for bar in (800, 1200))
    expected_GPa = 0.04 / np.log(low / high)
    for step_ps in (0.01, 0.04):
        found = average(run(step_ps, 1000), "bulk_modulus")
        assert abs(found.mean - expected_GPa) < 2 * found.sampling_error < 0.03 * expected_GPa
