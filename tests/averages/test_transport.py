"""Currents whose power at frequency zero is known, and systems whose conductivity is published."""

from dataclasses import replace

import numpy as np
import pytest
from scipy.signal import lfilter

from lammps_tools import run_lammps
from quorum_md import transport_of
from quorum_md.analysis.transport import CONDUCTIVITY, VISCOSITY, measure
from quorum_md.averages.currents import zero_frequency
from quorum_md.averages.expansion import spread
from quorum_md.base.outputs import ReportFile
from quorum_md.cli import main
from quorum_md.errors import QuorumError
from quorum_md.runs.lammps.log import ThermoTable
from quorum_md.runs.lammps.script import Script
from quorum_md.units import BOLTZMANN_EV_K


def current(rng, n):
    """Three components that relax and vibrate, and their S(0)."""
    total, power = np.zeros((n, 3)), 0.0
    # a relaxation of 50 frames, vibrations with periods of 12 and 7 that live for 60 and 30
    slow = np.exp(-1 / 50)
    parts = [(1.0, [1, -slow])]
    for size, period, life in ((0.5, 12, 60), (1.0, 7, 30)):
        r = np.exp(-1 / life)
        parts.append((size, [1, -2 * r * np.cos(2 * np.pi / period), r * r]))
    for size, filtered in parts:
        noise = rng.standard_normal((n + 2000, 3))
        total += size * lfilter([1], filtered, noise, axis=0)[2000:]
        power += (size / sum(filtered)) ** 2
    return total, power


@pytest.mark.parametrize(("runs", "length"), [(1, 20_000), (20, 1000)])
def test_errors_of_the_power_at_zero(runs, length):
    """Errors are right for one long run, and many short runs do not bias the power downwards."""
    rng, z = np.random.default_rng(1), []
    for _ in range(40):
        parts = [current(rng, length) for _ in range(runs)]
        level, error, times = zero_frequency([values for values, _ in parts])
        assert error < 0.4 and times > 50
        z.append(np.log(level / parts[0][1]) / error)
    assert abs(np.mean(z)) < 0.8 and 0.6 < np.sqrt(np.mean(np.square(z))) < 1.5


def relaxing(rng, times, weights, n, components=3):
    """A sum of relaxations, with their times in frames and parts of the mean square; its S(0)."""
    total, power = np.zeros((n, components)), 0.0
    for time, weight in zip(times, weights, strict=True):
        phi = np.exp(-1 / time)
        noise = np.sqrt(weight * (1 - phi**2)) * rng.standard_normal((n, components))
        noise[0] /= np.sqrt(1 - phi**2)
        total += lfilter([1], [1, -phi], noise, axis=0)
        power += weight * (1 + phi) / (1 - phi)
    return total, power


FREQUENCIES = np.arange(1, 11) / 10
CURRENTS = {
    # phonons: as many as the square of their frequency, each alive for a time ~ 1/frequency²
    "crystal": (5 / FREQUENCIES**2, FREQUENCIES**2 / (FREQUENCIES**2).sum()),
    "two relaxations": ((20, 600), (0.978, 0.022)),  # the slow one has 40 % of S(0)
    "long tail": (np.geomspace(5, 3000, 12), 0.6 * np.geomspace(5, 3000, 12) ** -1.5 * 5**1.5),
}


@pytest.mark.parametrize("times, weights", CURRENTS.values(), ids=CURRENTS)
def test_slow_parts_of_a_current(times, weights):
    """Slow parts count in value and error, although fast parts hold most of the mean square."""
    z, ratios = [], []
    for seed in range(30):
        current, power = relaxing(np.random.default_rng(seed), times, weights, 50_000)
        level, error, _ = zero_frequency([current])
        z.append(np.log(level / power) / error)
        ratios.append(level / power)
    assert 0.75 < np.sqrt(np.mean(np.square(z))) < 1.45 and np.max(np.abs(z)) < 4
    assert np.median(ratios) == pytest.approx(1, abs=0.12)


@pytest.mark.parametrize("poles", [(0.8, 0.5, 0.4, 0.4), (0.8, 0.6, 0.6, 0.6, 0.5, 0.5)])
def test_a_smooth_current_in_a_short_run(poles):
    """Value and error are right if rows are close in time, as those of argon every 40 fs."""
    rng, polynomial, z = np.random.default_rng(0), np.poly(poles), []
    for _ in range(100):
        current = lfilter([1], polynomial, rng.normal(size=1250))[500:, None]
        level, error, _ = zero_frequency([current])
        z.append(np.log(level * polynomial.sum() ** 2) / error)
    assert abs(np.mean(z)) < 0.5 and 0.8 < np.sqrt(np.mean(np.square(z))) < 1.3


def test_a_longer_run_knows_more():
    errors = []
    for n in (5000, 50_000, 500_000):
        estimates = [zero_frequency([relaxing(np.random.default_rng(k), [5], [1], n)[0]])
                 for k in range(5)]  # fmt: skip
        errors.append(np.median([error for _, error, _ in estimates]))
    assert errors[0] < 0.2 and errors[1] < 0.6 * errors[0] and errors[2] < 0.6 * errors[1]


def table(columns, *, path="log", script=None, n_atoms=None, step=10):
    """A run at constant energy with these `columns`; by default at 300 K and 1000 Å³."""
    n = len(next(iter(columns.values())))
    columns = {"Temp": np.full(n, 300.0), "Volume": np.full(n, 1000.0)} | columns
    script = script or Script(units="metal", timestep=0.002)
    values = np.column_stack([step * np.arange(n), *columns.values()])
    return ThermoTable(path, 1, "run", (), ("Step", *columns), values, n_atoms, script=script)


def axes(current, names="c_flux[{}]"):
    return {names.format(k + 1): x for k, x in enumerate(current.T)}


# κ in W/(m K) of S(0) = 1 (eV Å/ps)² at 300 K, in 1000 Å³, with a row every 0.02 ps
KAPPA = 0.02 / 2 / (1000 * BOLTZMANN_EV_K * 300**2) * 1602.18


@pytest.mark.parametrize("heating_K", [0, 150])
def test_a_crystal_that_heats_gets_a_warning_and_no_viscosity(heating_K):
    rng, n = np.random.default_rng(0), 20_000
    vibrations = lfilter([1, -1], [1, -0.6, 0.8], rng.standard_normal(n))
    columns = {"Temp": 1000 + 10 * vibrations + np.linspace(0, heating_K, n)}
    columns |= dict(zip(("Pxy", "Pxz", "Pyz"), relaxing(rng, [10], [1], n)[0].T, strict=True))
    viscosity = measure([table(columns)], VISCOSITY, None, None)
    assert not viscosity.values and "it is a solid" in viscosity.notes[-1]
    drift = "log: its temperature drifts from 1000 to 1150 K; shorten the time step"
    assert [note.startswith(drift) for note in viscosity.notes[:-1]] == [True] * bool(heating_K)


def test_the_mean_over_the_axes():
    """Mean and error are right for a non-cubic crystal with correlated currents along x and y."""
    z = []
    for seed in range(60):
        current, power = relaxing(np.random.default_rng(seed), [10], [1], 8000)
        mixed = current @ np.array([[1.0, 0.9, 0], [0, 0.4, 0], [0, 0, 0.5]])
        mean, *along = measure([table(axes(mixed))], CONDUCTIVITY, None, None).values
        assert mean[0] == pytest.approx(np.mean([value for value, _ in along]), rel=1e-9)
        exact = KAPPA * power * (1 + 0.9**2 + 0.4**2 + 0.5**2) / 3
        z.append((mean[0] - exact) / mean[1])
    assert 0.8 < np.std(z) < 1.25 and abs(np.mean(z)) < 0.5
    flat = current * [1, 1, 0]  # in two dimensions
    mean, x, y, nothing = measure([table(axes(flat))], CONDUCTIVITY, None, None).values
    assert nothing == (0, 0) and mean[0] == pytest.approx((x[0] + y[0]) / 2)


def test_fluxes_over_the_volume():
    """v_Jx, v_Jy, v_Jz as in LAMMPS's own example, with their formulas or without."""
    current, _ = relaxing(np.random.default_rng(1), [10], [1], 2000)
    (exact, _), *_ = measure([table(axes(current))], CONDUCTIVITY, None, None).values
    metal = Script(units="metal", timestep=0.002, computes={"f": ("heat/flux", "k", "p", "w")})
    for formula, divisor in (("", 1000), ("c_f[1]/vol", 1000), ("c_f[1]/500", 500), ("c_f[1]", 1),
                          ("c_f[1]/v_V", 1000), ("c_f[1]/(lx*ly*lz)", 1000),
                          ("1.6e3 * c_f[1] / v_V^2", 1000 / 1.6)):  # fmt: skip
        variables = {f"v_J{x}": formula.replace("[1]", f"[{k}]") for k, x in enumerate("xyz", 1)}
        variables = variables | {"v_V": "vol"} if formula else {}
        script = replace(metal, variables=variables)
        columns = dict(zip(("v_Jx", "v_Jy", "v_Jz"), current.T / divisor, strict=True))
        for flux in (None, "v_J"):
            measured = measure([table(columns, script=script)], CONDUCTIVITY, flux, None)
            assert measured.values[0][0] == pytest.approx(exact)
            assert measured.verdict == ("ok" if formula or flux else "doubtful")
    with pytest.raises(QuorumError, match="has no v_q"):
        measure([table(columns)], CONDUCTIVITY, "v_q", None)


def test_runs_of_one_state():
    """Mean temperatures scatter by T √(k/C) at constant energy; other states are refused."""
    rng = np.random.default_rng(2)

    def run(kelvin, path, **options):
        current, _ = relaxing(rng, [5], [1], 500)
        return table({"Temp": np.full(500, kelvin), **axes(current)}, path=path, **options)

    kelvins = 70 * (1 + rng.standard_normal(8) / np.sqrt(3 * 108))
    assert np.ptp(kelvins) > 0.1 * 70
    runs = [run(T, f"log.{k}", n_atoms=108) for k, T in enumerate(kelvins)]
    assert measure(runs, CONDUCTIVITY, None, None).values
    for other in (run(100.0, "log.x", n_atoms=108), run(70.0, "log.x", n_atoms=108, step=20)):
        with pytest.raises(QuorumError, match="give those of one state"):
            measure([*runs, other], CONDUCTIVITY, None, None)
        # a run of another state is left out if it is not the last of its log
        earlier = replace(other, path="log.0", line=0)
        measured = measure([earlier, *runs], CONDUCTIVITY, None, None)
        assert "run 0 (log.0, line 0): left out" in measured.notes[0]
        assert measured.values == measure(runs, CONDUCTIVITY, None, None).values


def liquid_mixture(rng, n, zero):
    """Columns of a mixture whose diffusion carries the energy `zero`, and its velocities."""
    heat, power = relaxing(rng, [10], [1], n)
    diffusion, _ = relaxing(rng, [15], [1], n)
    temperature, _ = relaxing(rng, [40], [1], n, 1)
    columns = {"Temp": 300 + temperature[:, 0], **axes(heat + zero * diffusion)}
    velocities = dict(zip(("v_ux", "v_uy", "v_uz"), 0.01 * diffusion.T, strict=True))
    return columns, velocities, power


def test_diffusion_in_a_mixture():
    """Diffusion is subtracted for any zeros of energy; without velocities there is no result."""
    pair = (("eam/alloy",), ("*", "*", "AlCu.eam.alloy", "Al", "Cu"))
    formulas = {f"v_u{x}": f"vcm(copper, {x})" for x in "xyz"}
    script = Script(units="metal", timestep=0.002, pair=pair, formulas=formulas)
    z = []
    for seed in range(40):
        columns, velocities, power = liquid_mixture(np.random.default_rng(seed), 8000, 30.0)
        run = table(columns | velocities, script=script)
        mean, *_ = measure([run], CONDUCTIVITY, None, None).values
        z.append((mean[0] - KAPPA * power) / mean[1])
    assert 0.8 < np.std(z) < 1.25 and abs(np.mean(z)) < 0.5
    atoms = (("create_box", "2", "box"), ("create_atoms", "1", "box"), ("create_atoms", "2", "box"))
    without = measure(
        [replace(table(columns, script=script), commands=atoms)], CONDUCTIVITY, None, None
    )
    assert not without.values and "2 kinds of atoms diffuse" in without.notes[0]
    alone = replace(script, pair=(("eam",), ("*", "*", "Cu_u3.eam")))
    assert measure([table(columns, script=alone)], CONDUCTIVITY, None, None).values


def test_members_with_runs_of_their_own():
    """The noise of the members' own runs is removed from their spread."""
    rng, variances = np.random.default_rng(2), []
    for _ in range(300):
        true = 10 + 2 * rng.standard_normal(8)
        model_error, _, noise = spread(true + rng.standard_normal(8), np.full(8, 7 / 8))
        variances.append(model_error**2)
        assert noise == pytest.approx(1.0)
    assert np.mean(variances) == pytest.approx(4, rel=0.1)  # and 5 with the noise
    assert np.isnan(spread(np.empty(0), np.empty(0))).all()


def test_command(tmp_path, capsys):
    """Units: κ = S(0) Δt/(2 V k T²), η = V S(0) Δt/(2 k T); and a crystal that is not cubic."""
    values, power = current(np.random.default_rng(3), 20_000)
    along = np.array([0.5, 1, 1.5])  # κ over its mean
    flux, state = values * np.sqrt(along), np.full((20_000, 2), (300.0, 1000.0))
    rows = np.column_stack([np.arange(20_000) * 5, state, flux, 100 * values])
    head = "LAMMPS (22 Jul 2025)\nunits metal\ntimestep 0.002\nfix 1 all nve\nrun 99995\n"
    names = "Step Temp Volume c_flux[1] c_flux[2] c_flux[3] Pxy Pxz Pyz"
    with open(tmp_path / "log.lammps", "w") as file:
        np.savetxt(file, rows, "%d" + " %.8g" * 8, header=head + names, comments="")
        file.write("Loop time of 1 on 1 procs for 99995 steps with 100 atoms\n")
    log = str(tmp_path / "log.lammps")
    report = ReportFile(tmp_path / "report.json")
    # backwards in time, a run has the same spectrum
    backwards = np.column_stack([rows[:, 0], rows[::-1, 1:]])
    np.savetxt(tmp_path / "other", backwards, "%d" + " %.8g" * 8, header=head + names, comments="")
    members = "--member", log, "--member", str(tmp_path / "other")
    assert main(["transport", log, *members, "--json", report]) == 0
    report.check()  # the same command may replace it
    heat, *each, shear = capsys.readouterr().out.splitlines()
    kappa = power * 0.01 / 2 / (1000 * BOLTZMANN_EV_K * 300**2) * 1602.18  # 1 eV/(ps Å K)
    assert float(heat.split()[2]) == pytest.approx(kappa, rel=0.3) and "model error < " in heat
    np.testing.assert_allclose([float(x.split()[4]) for x in each], kappa * along, rtol=0.4)
    eta = 1000 / (BOLTZMANN_EV_K * 300) * (100 / 1.602177e6) ** 2 * power * 0.01 / 2  # eV ps/Å³
    assert float(shear.split()[4]) == pytest.approx(eta * 160.218e-3 * 1e3, rel=0.3)
    with open(tmp_path / "log.lammps", "w") as file:  # the same, printed too rarely
        np.savetxt(file, rows[::50], "%d" + " %.8g" * 8, header=head + names, comments="")
    assert main(["transport", log]) == 0
    assert "viscosity (of a liquid): comes out too large" in capsys.readouterr().err
    text = (
        (tmp_path / "log.lammps").read_text().replace("nve", "nve\nfix 2 all temp/berendsen 9 9 1")
    )
    (tmp_path / "log.lammps").write_text(text)
    assert main(["transport", log]) == 2 and "no 100 rows at" in capsys.readouterr().err
    assert main(["transport"]) == 2
    with pytest.raises(QuorumError, match="100"):
        zero_frequency([values[:50]])


@pytest.mark.filterwarnings("ignore")
def test_the_effect_of_a_scaled_member_is_scaled_back(tmp_path):
    def log_of(name, seed, factor, scale=None):
        values, _ = current(np.random.default_rng(seed), 20_000)
        rows = np.c_[np.arange(20_000) * 5, np.full((20_000, 2), (300, 1000)), values * factor**0.5]
        line = f"  quorum: a member whose deviation is scaled by {scale}\n" * bool(scale)
        head = f"LAMMPS (22 Jul 2025)\nunits metal\npair_style quorum {name}.pt\n{line}"
        head += "timestep 0.002\nfix 1 all nve\nrun 99995\n"
        head += "Step Temp Volume c_flux[1] c_flux[2] c_flux[3]"
        tail = "Loop time of 1 on 1 procs for 99995 steps with 100 atoms"
        np.savetxt(tmp_path / name, rows, "%.8g", header=head, footer=tail, comments="")
        return [tmp_path / name]

    def conductivity(scale):
        members = [log_of("low", 1, 0.5, scale), log_of("high", 2, 1.5, scale)]
        return transport_of(log_of("mean", 3, 1), members)["thermal conductivity"]

    plain, scaled = conductivity(None), conductivity(0.4)
    assert scaled.mean == plain.mean and plain.model_error > 0.4 * plain.mean
    assert scaled.model_error == pytest.approx(plain.model_error / 0.4)
    with pytest.raises(QuorumError, match="different --scale"):
        transport_of([], [log_of("one", 1, 1), log_of("two", 2, 1, 0.4)])


# unit of κ for argon, k_B/σ² √(ε/m) in W/(m K)
REDUCED = 1.380649e-23 / 3.405e-10**2 * (0.0103234 * 1.602177e-19 / (39.948 * 1.660539e-27)) ** 0.5
ARGON = """
units metal
lattice fcc {lattice_A}
region r block 0 {cells} 0 {cells} 0 {cells}
create_box 1 r
create_atoms 1 box
mass 1 39.948
pair_style lj/cut {cutoff_A}
pair_coeff 1 1 0.0103234 3.405
velocity all create {start_K} 4
timestep {timestep_ps}
fix 1 all nvt temp {temperature_K} {temperature_K} 0.5
run 3000
unfix 1
fix 1 all nve
compute ke all ke/atom
compute pe all pe/atom
compute w all stress/atom NULL virial
compute flux all heat/flux ke pe w
thermo_style custom step temp vol pxy pxz pyz c_flux[*]
thermo 10
run {steps}
"""
FLUID = {"lattice_A": 6.408455, "cells": 3, "cutoff_A": 8.5125, "start_K": 161.73}
FLUID |= {"timestep_ps": 0.01, "temperature_K": 161.73, "steps": 90_000}
SOLID = {"lattice_A": 5.376, "cells": 3, "cutoff_A": 10.215, "start_K": 140}
SOLID |= {"timestep_ps": 0.01, "temperature_K": 70, "steps": 50_000}
CRYSTAL = {"lattice_A": 5.284, "cells": 5, "cutoff_A": 10.215, "start_K": 40}
CRYSTAL |= {"timestep_ps": 0.005, "temperature_K": 20, "steps": 400_000}


@pytest.mark.slow
@pytest.mark.parametrize(
    ("state", "kappa", "largest_error"),
    [
        # ρ* = 0.6, T* = 1.35, κ* = 3.4: Evans, doi:10.1103/PhysRevA.34.1449
        (FLUID, 3.4 * REDUCED, 0.6 * REDUCED),
        # examples of LAMMPS, documentation of compute heat/flux
        (SOLID, 0.29, 0.09),
        # by a driven heat current: Fan, github.com/brucefan1983/Molecular-Dynamics-Simulation
        (CRYSTAL, 1.5, 0.5),
    ],
    ids=["fluid", "solid", "crystal"],
)
def test_lennard_jones_argon(tmp_path, capsys, state, kappa, largest_error):
    run_lammps("log log.lammps\n" + ARGON.format(**state), tmp_path, timeout_s=1800)
    assert main(["transport", str(tmp_path / "log.lammps")]) == 0
    printed = capsys.readouterr()
    value, error = (float(printed.out.split()[k]) for k in (2, 4))
    assert 0.6 < value / kappa < 1.5
    assert error < largest_error and abs(value - kappa) < 3.5 * error
    solid = state is not FLUID
    assert ("viscosity" in printed.out) != solid and ("it is a solid" in printed.err) == solid
