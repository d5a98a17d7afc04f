"""Runs of GPUMD by their run.in. The tables are made up, of a harmonic crystal."""

import numpy as np
import pytest

from quorum_md import QuorumError, average, averages_of, load_runs
from quorum_md.runs.conditions import Trait
from quorum_md.units import thermal_energy_eV

N_ATOMS, N_ROWS = 64, 1000
HEAD = "potential nep.txt  # a comment\nvelocity 300\ntime_step 2\n"


def draw_energies_eV(kelvin, seed, shape=N_ROWS):
    return thermal_energy_eV(kelvin) * np.random.default_rng(seed).gamma(1.5 * N_ATOMS, size=shape)


def write_job(folder, *stages):
    """Write run.in and thermo.out; each stage is its temperature and its commands."""
    script, tables = HEAD, []
    for seed, (kelvin, commands) in enumerate(stages):
        script += f"{commands}\ndump_thermo 10\nrun {10 * N_ROWS}\n"
        rows = np.zeros((N_ROWS, 12))
        rows[:, 1] = draw_energies_eV(kelvin, 100 + seed)
        rows[:, 0] = rows[:, 1] / thermal_energy_eV(1.5 * N_ATOMS)
        rows[:, 2] = draw_energies_eV(kelvin, seed)
        rows[:, 9:] = 10.0
        tables.append(rows)
    (folder / "run.in").write_text(script)
    np.savetxt(folder / "thermo.out", np.concatenate(tables), "%20.10e")
    return folder / "run.in"


def assert_harmonic(result, kelvin):
    exact_eV = thermal_energy_eV(1.5 * N_ATOMS * kelvin)
    error_eV = exact_eV / np.sqrt(1.5 * N_ATOMS * result.n_frames)
    assert abs(result.mean - exact_eV) < 3.5 * error_eV
    assert result.sampling_error == pytest.approx(error_eV, rel=0.3)


def test_the_last_canonical_run_is_taken_with_its_state(tmp_path):
    ramp, cold = (450, "ensemble nvt_lan 600 300 100"), (300, "ensemble nvt_bdp 300 300 100")
    path = write_job(
        tmp_path, (600, "ensemble nvt_nhc 600 600 100"), ramp, cold, (300, "ensemble nve")
    )
    (run,) = load_runs(tmp_path / "thermo.out", discard=0)
    assert (run.temperature_K, run.n_atoms, run.timestep_fs) == (300, N_ATOMS, 2)
    assert run.constant_volume and run.steps[[0, -1]].tolist() == [20_010, 30_000]
    assert "from 600 to 300 K" in " ".join(run.notes)
    for section in averages_of(path, "pe", each="temperature"):
        assert_harmonic(section.result("pe"), section.frames.temperature_K)


@pytest.mark.parametrize(
    ("ensemble", "pressure_GPa"),
    [
        ("npt_scr 300 300 100 2 50 1000", 2),
        ("npt_scr 300 300 100 1 1 1 50 50 50 1000", 1),
        ("npt_scr 300 300 100 1 1 0 50 50 50 1000", None),
        ("npt_mttk temp 300 300 iso 3 3", 3),
    ],
)
def test_the_pressure_is_known_if_it_is_hydrostatic(tmp_path, ensemble, pressure_GPa):
    (run,) = load_runs(write_job(tmp_path, (300, f"ensemble {ensemble}")))
    assert run.pressure_GPa == (pressure_GPa and pytest.approx(pressure_GPa))


@pytest.mark.parametrize(
    "commands",
    ["ensemble nvt_ber 300 300 100", "ensemble nve", "ensemble npt_scr 300 300 1e20 0 50 1000"],
)
def test_a_run_that_is_not_canonical_is_refused(tmp_path, commands):
    with pytest.raises(QuorumError, match="expected dump_thermo in a run such as"):
        load_runs(write_job(tmp_path, (300, commands)))


@pytest.mark.parametrize("command", ["compute_hnemd 1000 0 0 1e-4", "add_force 0 0 1 0 0"])
def test_a_command_that_may_change_the_ensemble_is_doubted(tmp_path, command):
    path = write_job(tmp_path, (300, f"ensemble nvt_bdp 300 300 100\n{command}"))
    result = average(path, "pe")
    assert result.verdict != "ok" and command.split()[0] in result.reasons[0]


def test_rows_of_an_earlier_job_are_not_taken_for_this_one(tmp_path):
    path = write_job(tmp_path, (300, "ensemble nvt_bdp 300 300 100"))
    table = tmp_path / "thermo.out"
    table.write_text(2 * table.read_text())
    with pytest.raises(QuorumError, match="has 2000 rows, expected 1000"):
        load_runs(path)


def test_swaps_that_are_never_accepted_are_doubted(tmp_path):
    path = write_job(tmp_path, (300, "ensemble nvt_bdp 300 300 100\nmc canonical 100 50 300 300"))
    for share, is_doubted in ((0.0, True), (0.4, False)):
        np.savetxt(tmp_path / "mcmd.out", [[100 * k, share] for k in range(1, 101)])
        (run,) = load_runs(path, discard=0)
        assert Trait.SWAPS in run.traits
        assert ("few_swaps" in average(run, "pe").reason_kinds) == is_doubted


def test_the_replicas_of_an_exchange_are_sorted_into_states(tmp_path):
    script = (
        f"{HEAD}ensemble nvt_bdp 300 300 100\nmulti_replica remd exchange 10\nrun {10 * N_ROWS}"
    )
    (tmp_path / "run.in").write_text(script)
    kelvins = np.random.default_rng(0).permuted(np.tile([300.0, 320.0, 340.0], (N_ROWS, 1)), axis=1)
    columns = kelvins, kelvins * draw_energies_eV(1, 2, kelvins.shape), np.full(kelvins.shape, 1e3)
    rows = np.stack(columns, axis=2).reshape(N_ROWS, -1)
    np.savetxt(tmp_path / "remd_thermo.out", np.column_stack([10 * np.arange(1, N_ROWS + 1), rows]))
    sections = averages_of(tmp_path / "run.in", "pe", each="temperature")
    assert [x.frames.temperature_K for x in sections] == [300, 320, 340]
    for section in sections:
        assert_harmonic(section.result("pe"), section.frames.temperature_K)
