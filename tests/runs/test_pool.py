"""Runs read from files, pooled, carried to other temperatures and freed of biases."""

from dataclasses import replace

import numpy as np
import pytest

from ipi_like import INPUT, write_run
from quorum_md.averages import reweight
from quorum_md.base.tables import Column
from quorum_md.errors import QuorumError, QuorumWarning
from quorum_md.runs.colvar import common_rows, read_time_fs
from quorum_md.runs.extxyz import load_run as load_extxyz
from quorum_md.runs.ipi import load_run
from quorum_md.runs.pool import pooled
from quorum_md.runs.read import Request, kind_of, read_runs
from quorum_md.units import BOLTZMANN_EV_K, KJ_MOL_EV
from run_tools import read_colvar, without_bias

DOF = 30
SLOPES = np.array([-0.004, 0.001, 0.003])


def oscillators(temperature_K, n=3000, seed=0, bias=0.0):
    """V = ½ Σ x² of 30 modes, members V + a_i x_0 at constant volume; a bias of ½ b x_0²."""
    rng = np.random.default_rng(seed)
    kT = BOLTZMANN_EV_K * temperature_K
    x = rng.normal(size=(n, DOF)) * np.sqrt(kT)
    x[:, 0] /= np.sqrt(1 + bias)
    potential = 0.5 * (x**2).sum(axis=1) - 40.0
    return {
        "x": x[:, 0],
        "potential": potential,
        "volume": np.full(n, 800.0),
        "energies": potential[:, None] + SLOPES * x[:, :1],
        "temperature": temperature_K * np.ones(n),
    }


def folder_of(path, temperature_K, **kwargs):
    path.mkdir()
    run = oscillators(temperature_K, **kwargs)
    write_run(path, run, stride=1, committee_stride=1)
    text = INPUT.replace(">300<", f">{temperature_K:g}<")
    (path / "input.xml").write_text(text)
    return run


def read(path):
    """The run in a folder, with x_0 as a column (i-PI writes none of its kind)."""
    run = load_run(
        path / "simulation.out",
        path / "simulation.committee_pot_0",
        input_path=path / "input.xml",
    )
    x = (run.energies_eV[:, 2] - run.energies_eV[:, 0]) / (SLOPES[2] - SLOPES[0])
    table = replace(run.table, columns=[*run.table.columns, Column("x", "", x)])
    return replace(run, table=table)


def test_energies_that_hardly_fluctuate_are_doubted(tmp_path):
    """A thermostat that is not canonical has this effect; every average gives the reason."""
    runs = []
    for T in (280, 310):
        folder_of(tmp_path / f"{T}", T, seed=T)
        runs.append(read(tmp_path / f"{T}"))
    assert not pooled(runs, 300).doubts
    calm = []
    for run in runs:
        mean = run.energies_eV.mean(axis=0)
        calm.append(replace(run, energies_eV=mean + 0.6 * (run.energies_eV - mean)))
    average = pooled(calm, 300).reweight("x")
    assert average.verdict == "doubtful" and "energies grow" in average.reasons[0]


@pytest.mark.slow
def test_two_temperatures_at_a_third(tmp_path):
    """⟨V⟩ = ½ d kT and ⟨x⟩_i = −a_i at any temperature, with honest errors."""
    z = []
    for seed in range(25):
        runs = []
        for T in (340, 280):
            folder_of(tmp_path / f"{seed}-{T}", T, seed=seed * 1000 + T, n=600)
            runs.append(read(tmp_path / f"{seed}-{T}"))
        for target in (310.0, 340.0):
            pool = pooled(runs, target)
            energy = pool.reweight("potential")
            exact = DOF / 2 * BOLTZMANN_EV_K * target - 40.0
            z.append([(energy.mean - exact) / energy.statistical_error])
            x = pool.reweight("x")
            np.testing.assert_allclose(x.members, -SLOPES, atol=5 * x.statistical_error)
    z = np.array(z)
    assert np.abs(z.mean()) < 0.6 and 0.7 < z.std() < 1.3
    assert pool.notes[0].startswith("2 run(s) at 280, 340 K give ")
    assert len(pool.weights.counts) == 2 and pool.weights.lengths == (600, 600)
    assert pool.temperature_K == 340.0 and pool.kT_eV == pytest.approx(BOLTZMANN_EV_K * 340)
    with pytest.raises(QuorumError, match="belong to all of them"):
        pool.part(np.arange(10))


def test_momenta_are_not_carried_to_another_temperature(tmp_path):
    """Weights of positions leave ⟨K⟩ = ½ d kT that of the run."""
    folder_of(tmp_path / "a", 300, n=200)
    run = read(tmp_path / "a")
    kinetic = np.random.default_rng(1).gamma(DOF / 2, size=200) * run.kT_eV
    columns = [*run.table.columns, Column("kinetic_md", "electronvolt", kinetic)]
    run = replace(run, table=replace(run.table, columns=columns))
    own = pooled([run, run], 300.0).reweight("kinetic_md")
    assert abs(own.mean - DOF / 2 * run.kT_eV) < 4 * own.statistical_error
    with pytest.raises(QuorumError, match="kinetic_md depends on momenta, .* to 330 K"):
        pooled([run], 330.0).reweight("kinetic_md")


def test_two_runs_of_one_temperature(tmp_path):
    for seed in (1, 2):
        folder_of(tmp_path / str(seed), 300, seed=seed, n=800)
    runs = [read(tmp_path / str(seed)) for seed in (1, 2)]
    pool = pooled(runs)
    assert pool.weights.lengths == (800, 800) and not len(pool.weights.counts)
    parts = [run.reweight("x") for run in runs]
    both = pool.reweight("x")
    assert both.mean == pytest.approx(np.mean([part.mean for part in parts]), rel=1e-5)
    # of 1600 independent frames, which the runs tell together
    exact = np.sqrt(BOLTZMANN_EV_K * 300 / 1600)
    assert both.statistical_error == pytest.approx(exact, rel=0.1)
    assert both.verdict == "ok"
    # a run that was not in equilibrium
    table = runs[1].table
    columns = [replace(c, values=c.values + 0.1) if c.name == "x" else c for c in table.columns]
    off = replace(runs[1], table=replace(table, columns=columns))
    wrong = pooled([runs[0], off]).reweight("x")
    assert wrong.verdict == "doubtful" and wrong.reason_kinds[0] == "runs_disagree"


def test_runs_that_do_not_belong_together(tmp_path):
    folder_of(tmp_path / "a", 300, n=50)
    run = read(tmp_path / "a")
    other = replace(run, energies_eV=run.energies_eV[:, :2])
    biased = without_bias(run, np.zeros(50), "b")
    for runs, message in [
        ([run, other], "has 2 members, but"),
        ([replace(run, n_atoms=11), replace(run, n_atoms=10)], "has 10 atoms, but .* has 11"),
        ([replace(run, n_beads=4)], "path integral of 4 beads"),
        ([run, biased], "is biased, and other runs"),
        ([run, replace(run, pressure_bar=1.0)], "not both at constant pressure"),
        ([run, resized(run, np.full(50, 801.0))], "its volume is 801"),
        ([resized(run, 800 + run.energies_eV[:, 0])], "but the pressure is not known"),
    ]:
        with pytest.raises(QuorumError, match=message):
            pooled(runs, 320.0)
    many = [replace(run, table=replace(run.table, files=(f"log.{k}",))) for k in range(5)]
    with pytest.raises(QuorumError, match="^log.0, log.1, log.2 and 2 more: has no column 'y'"):
        pooled(many).reweight("y")
    with pytest.raises(QuorumError, match="weighted already"):
        without_bias(biased, np.zeros(50), "b")


def resized(run, volume):
    columns = [replace(c, values=volume) if c.name == "volume" else c for c in run.table.columns]
    return replace(run, table=replace(run.table, columns=columns))


COLVAR = "#! FIELDS time x restraint.bias\n#! SET min_x -pi\n"


def write_colvar(path, run, bias, steps, step_ps=0.002):
    rows = "".join(
        f" {step_ps * t:.6f} {run['x'][t]:.8f} {0.5 * bias * run['x'][t] ** 2 / KJ_MOL_EV:.10f}\n"
        for t in steps
    )
    path.write_text(COLVAR + rows)


def test_a_bias_from_colvar(tmp_path):
    """Sampled with ½ b x²: freed of it, ⟨x²⟩ = kT again."""
    run = folder_of(tmp_path / "b", 300, n=4000, seed=4, bias=0.5)
    write_colvar(tmp_path / "COLVAR", run, 0.5, range(0, 4000, 2))
    frames = read(tmp_path / "b")
    table = read_colvar(tmp_path / "COLVAR")
    rows, of_colvar = common_rows(table, frames.steps, frames.timestep_fs, read_time_fs("ps"))
    bias = table.column("restraint.bias").values[of_colvar]
    np.testing.assert_array_equal(frames.steps[rows], np.arange(0, 4000, 2))
    part = frames.part(rows)
    free = without_bias(part, bias * KJ_MOL_EV, "COLVAR")
    x2 = free.table.column("x").values ** 2
    result = reweight(
        x2, free.energies_eV, kT_eV=free.kT_eV, weights=free.weights, reference=free.reference
    )
    biased = reweight(x2, free.energies_eV, kT_eV=free.kT_eV, reference=free.reference)
    exact = free.kT_eV
    assert abs(result.mean - exact) < 3 * result.statistical_error
    assert abs(biased.mean - exact) > 8 * biased.statistical_error
    assert "are left" in free.notes[-1]


def test_colvar_of_a_restarted_and_killed_run(tmp_path):
    run = oscillators(300, n=50)
    path = tmp_path / "COLVAR"
    write_colvar(path, run, 1.0, range(30))
    first = path.read_text()
    write_colvar(path, run, 1.0, range(20, 50))
    path.write_text(first + path.read_text() + " 0.100000 0.3")
    table = read_colvar(path)
    np.testing.assert_allclose(table.column("time").values, 0.002 * np.arange(50), atol=1e-9)


def test_bad_colvar_is_a_sentence(tmp_path):
    path, steps = tmp_path / "COLVAR", np.arange(40)
    with pytest.raises(QuorumError, match="cannot be read"):
        read_colvar(path)
    path.write_text("1 2 3\n")
    with pytest.raises(QuorumError, match="has no line '#! FIELDS"):
        read_colvar(path)
    path.write_text(COLVAR + " 0.0 1 2\n" + "#! FIELDS time y z\n 0.002 1 2\n")
    with pytest.raises(QuorumError, match="another after a restart"):
        read_colvar(path)
    write_colvar(path, oscillators(300, n=40), 1.0, steps)
    table = read_colvar(path)
    with pytest.raises(QuorumError, match="has no column 'bias'"):
        table.column("bias")
    for timestep_fs, unit, wanted, message in [
        (1.7, "ps", steps, "is not a multiple of the time step of 1.7 fs"),
        (2.0, "hours", steps, "time unit: got 'hours'"),
        (1.0, "ps", steps[1::2], "files of one run"),
    ]:
        with pytest.raises(QuorumError, match=message):
            common_rows(table, wanted, timestep_fs, read_time_fs(unit))


def write_extxyz(path, run, **extra):
    lines = []
    for t in range(len(run["potential"])):
        members = " ".join(f"{e:.10f}" for e in run["energies"][t])
        info = {"energy": f"{run['energies'][t].mean():.10f}", "step": t, **extra}
        pairs = " ".join(f"{k}={v}" for k, v in info.items() if v is not None)
        lines.append(
            '1\nLattice="9 0 0 0 9 0 0 0 9" Properties=species:S:1:pos:R:3 '
            f'energy_ensemble="{members}" {pairs} x={run["x"][t]:.9f} pbc="T T T"\nW 0 0 0\n'
        )
    path.write_text("".join(lines))


def test_extended_xyz(tmp_path):
    run = oscillators(300, n=1500, seed=7)
    path = tmp_path / "run.xyz"
    write_extxyz(path, run)
    assert kind_of(path) == "extxyz"
    frames = read_runs(Request(files=(path,), temperature_K=300.0))[0]
    assert frames.checked and frames.names() == ["energy", "x"]
    result = frames.reweight("x")
    whole = reweight(run["x"], run["energies"], kT_eV=frames.kT_eV)
    np.testing.assert_allclose(result.members, whole.members, atol=1e-7)
    assert frames.observable("energy").committee == "paired" and frames.constant_volume
    # a last frame cut short, and a restart that repeats steps
    text = path.read_text()
    path.write_text(text + "".join(text.splitlines(keepends=True)[3 * 1000 : 3 * 1500]) + "1\nLat")
    again = load_extxyz(path, temperature_K=300.0)
    assert len(again.steps) == len(again.table.column("step").values) == 1500
    assert "left out: 500 frames" in again.notes[-1] and again.n_atoms == 1
    # a temperature that is not that of the frames
    write_extxyz(path, {k: v[:30] for k, v in run.items()}, temperature=300)
    with pytest.warns(QuorumWarning, match="averages to 300 .* but 600 K is used"):
        load_extxyz(path, temperature_K=600.0)
    # two runs in one file: no restart of the first
    path.write_text(text + text)
    with pytest.raises(
        QuorumError, match="begins anew at frame 1500 .* average the runs one by one"
    ):
        load_extxyz(path, temperature_K=300.0)


def test_a_value_that_is_not_finite(tmp_path):
    """A column with a NaN is not taken for a constant one."""
    run = folder_of(tmp_path / "a", 300, n=50) | {"volume": np.linspace(799, 801, 50)}
    run["volume"][7] = np.nan
    write_run(tmp_path / "a", run, stride=1, committee_stride=1)
    frames = read(tmp_path / "a")
    assert not [name for name in frames.names() if "volume" in name]
    with pytest.raises(QuorumError, match="step 7 holds a value of volume that is not finite"):
        frames.reweight("volume")
    with pytest.raises(QuorumError, match="the volume fluctuates"):
        frames.reweight("heat_capacity")


def test_extended_xyz_written_by_ase(tmp_path):
    ase_io = pytest.importorskip("ase.io")
    from ase import Atoms

    run = oscillators(300, n=40, seed=3)
    frames = []
    for t in range(40):
        atoms = Atoms(
            "W2", positions=[[0, 0, 0], [2, 0, 0]], cell=[9, 9, 9 + run["x"][t]], pbc=True
        )
        atoms.info.update(
            energy_ensemble=run["energies"][t], energy=run["energies"][t].mean(), step=10 * t
        )
        frames.append(atoms)
    ase_io.write(tmp_path / "a.xyz", frames, format="extxyz")
    read = load_extxyz(tmp_path / "a.xyz", temperature_K=300.0)
    np.testing.assert_allclose(read.energies_eV, run["energies"], atol=1e-7)
    volume = read.table.column("volume")
    np.testing.assert_allclose(volume.values, 81 * (9 + run["x"]), rtol=1e-6)
    assert volume.unit == "angstrom3" and read.stride == 10


FORMS = {
    "array": np.array,
    "list": list,
    "column": lambda e: e[:, None],
    "row": lambda e: e[None].tolist(),
    "text": str,
    "text of numbers": lambda e: str(list(e)),
    "dictionary": lambda e: dict(zip("abcdef", e.tolist(), strict=False)),
}


@pytest.mark.parametrize("form", FORMS)
def test_member_energies_as_ase_writes_them(form, tmp_path):
    """Any container in atoms.info is read, also without steps or with steps that are floats."""
    ase_io = pytest.importorskip("ase.io")
    from ase import Atoms

    run = oscillators(300, n=30, seed=3)
    frames = []
    for t, energies in enumerate(run["energies"]):
        atoms = Atoms("W", cell=[9, 9, 9], pbc=True)
        # after a comma in the name, a key of `mtt eval`
        name = "energy_ensemble" if form != "list" else "energy_ensemble/pbe"
        atoms.info = {name: FORMS[form](energies), "energy": energies.mean()}
        atoms.info |= {"step": 10.0 * t} if form == "array" else {}
        frames.append(atoms)
    ase_io.write(tmp_path / "a.xyz", frames, format="extxyz")
    read = load_extxyz(tmp_path / "a.xyz", temperature_K=300.0, every=10, discard=0)
    np.testing.assert_allclose(read.energies_eV, run["energies"], rtol=1e-7)
    assert read.steps.tolist() == list(range(0, 300, 10)) and read.checked
    assert any("counted with 10 steps" in note for note in read.notes) == (form != "array")


def test_energies_under_other_names(tmp_path):
    """A copy of the energy has its model error; members may be numbers; one potential has none."""
    run = oscillators(300, n=400, seed=5)
    run["energies"] = run["energies"] + 0.1 * np.arange(run["energies"].shape[1])
    path = tmp_path / "run.xyz"
    write_extxyz(path, run)
    lines = path.read_text().splitlines(keepends=True)
    mean = run["energies"].mean(axis=1)
    for t, energies in enumerate(run["energies"]):
        names = " ".join(f"m{k}_energy={e:.10f}" for k, e in enumerate(energies))
        copies = f"free_energy={mean[t]:.10f} Potential={mean[t]:.8f} per_atom={mean[t] / 54:.9f}"
        copies += f" U={mean[t] - 2.4e7:.8f}"  # with all electrons
        lines[3 * t + 1] = lines[3 * t + 1].replace("pbc=", f"{copies} {names} pbc=")
    path.write_text("".join(lines))
    frames = load_extxyz(path, temperature_K=300.0)
    energy = frames.reweight("energy")
    assert energy.model_error > 3 * energy.model_error_noise
    for name, factor in (("free_energy", 1), ("Potential", 1), ("per_atom", 54), ("U", 1)):
        copy = frames.reweight(name)
        assert copy.model_error * factor == pytest.approx(energy.model_error, rel=1e-4)
        assert name not in frames.names()
    assert "members differ by" in frames.observable("x").note
    text = path.read_text().replace("energy_ensemble", "other")
    path.write_text(text)
    alone = load_extxyz(path, temperature_K=300.0)
    assert alone.energies_eV.shape == (400, 1) and np.isnan(alone.reweight("energy").model_error)
    named = load_extxyz(path, temperature_K=300.0, members="m0_energy,m1_energy,m2_energy")
    np.testing.assert_allclose(named.energies_eV, frames.energies_eV, atol=1e-9)
    path.write_text(text.replace(" energy=", " e="))
    with pytest.raises(QuorumError, match="--member-column m0_energy,m1_energy"):
        load_extxyz(path, temperature_K=300.0)


def test_bad_extended_xyz_is_a_sentence(tmp_path):
    path, run = tmp_path / "run.xyz", oscillators(300, n=30)
    other = dict(run, energies=run["energies"] + 0.0)
    for extra, kwargs, message in [
        ({}, {}, "does not state its temperature; give --temperature in K"),
        ({"step": 0.5}, {"temperature_K": 300}, "column step holds 0.5"),
        ({}, {"temperature_K": 300, "members": "mace*"}, "has .*energy_ensemble.*--member-column"),
        ({"energy": None}, {"temperature_K": 300}, "it is not known what drove them"),
        ({"energy_ensemble": "junk"}, {"temperature_K": 300}, "line 2: got junk"),
        ({}, {"temperature_K": 300, "reference": 0}, "against member 0"),
        ({"driving_energy": "nan"}, {"temperature_K": 300}, "step 0 holds a driving_energy that"),
    ]:
        write_extxyz(path, other, **extra)
        with pytest.raises(QuorumError, match=message):
            load_extxyz(path, **kwargs)
    write_extxyz(path, run, energy=None)
    assert not load_extxyz(path, temperature_K=300, reference="mean").checked
    path.write_text(path.read_text() + "2\nenergy=1 step=30\nW 0 0 0\nW 1 0 0\n")
    with pytest.raises(QuorumError, match="got 2 atoms, expected 1 as before"):
        load_extxyz(path, temperature_K=300, reference="mean")
    path.write_text("1\nLattice\nW 0 0 0\nx\n")
    with pytest.raises(QuorumError, match="line 4: .x. after a frame"):
        load_extxyz(path, temperature_K=300)


@pytest.mark.parametrize(("units", "factor"), [("metal", 1.0), ("real", 0.0433641153087705)])
def test_energies_of_lammps_have_the_units_of_its_run(tmp_path, units, factor):
    """`dump extxyz` writes them without saying so; the log beside it knows."""
    energies = np.random.default_rng(0).normal(-10, 0.1, 40)
    path = tmp_path / "run.extxyz"
    path.write_text(
        "".join(
            f'1\nTimestep={k} Time=0.1 pbc="T T T" Lattice="9 0 0 0 9 0 0 0 9" '
            f"Potential_energy={x!r} Temperature=300 Properties=species:S:1:pos:R:3\nW 0 0 0\n"
            for k, x in enumerate(energies.tolist())
        )
    )
    with pytest.raises(QuorumError, match="give --lammps-units metal or real"):
        load_extxyz(path, temperature_K=300.0)
    (tmp_path / "in.run").write_text(f"units {units}\ndump 1 all extxyz 1 run.extxyz\n")
    run = load_extxyz(path, temperature_K=300.0, discard=0)
    np.testing.assert_allclose(run.energies_eV[:, 0], factor * energies)
    np.testing.assert_allclose(run.table.column("energy").values, factor * energies)
    assert "eV, lengths" not in " ".join(run.notes)
    as_written = {"members": "Potential_energy", "reference": "mean"}
    run = load_extxyz(path, temperature_K=300.0, discard=0, **as_written)
    np.testing.assert_allclose(run.energies_eV[:, 0], factor * energies)
