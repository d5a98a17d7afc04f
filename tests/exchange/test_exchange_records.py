"""Records of replica exchange: the journal comes back, and the states pool to known averages."""

import json
from dataclasses import replace

import h5py
import numpy as np
import pytest

from exact_series import ar1, assert_unit_normal
from exchange_rows import FREEDOM, KELVIN, carried_order, harmonic_rows, write_journal
from quorum_md.averages.reweighting import OF_DRIFT
from quorum_md.cli import main
from quorum_md.errors import QuorumError
from quorum_md.exchange.records import (
    NAME,
    read_exchange,
    read_rows,
    state_run,
    write_exchange_records,
)
from quorum_md.runs.assembly import count_transient_frames
from quorum_md.runs.extxyz import load_run as load_extxyz
from quorum_md.runs.pool import pooled
from quorum_md.runs.read import read_records
from quorum_md.units import BOLTZMANN_EV_K


@pytest.fixture(scope="module")
def folder(tmp_path_factory):
    folder = tmp_path_factory.mktemp("remd")
    header, rows, _ = harmonic_rows()
    write_journal(folder, header, rows)
    write_exchange_records(folder / NAME, *read_rows(folder))
    return folder


def test_round_trip(folder):
    header, rows = read_exchange(folder)
    again, same = read_exchange(folder / NAME)
    assert again == header
    np.testing.assert_array_equal(rows, same)
    with h5py.File(folder / NAME) as file:
        assert file["runs/2"].attrs["temperature_K"] == KELVIN[2]
        assert file["runs/2/columns/volume"].attrs["unit"] == "angstrom3"
        assert file["exchange/after"].shape == (2000, 4)


def test_averages_at_any_temperature(folder):
    """MBAR over the states: ⟨U⟩ = f/2 kT of the springs, and of every member with its own."""
    runs = read_records(folder / NAME)
    assert [run.temperature_K for run in runs] == list(KELVIN)
    assert all(run.reference == "mean" and run.constant_volume for run in runs)
    for kelvin in (310.0, 350.0):
        result = pooled(runs, kelvin).reweight("potential")
        exact = FREEDOM / 2 * BOLTZMANN_EV_K * kelvin
        assert abs(result.mean - exact) < 4 * result.statistical_error
        assert result.statistical_error < 0.01 * exact
        # a spring has f/2 kT whatever its stiffness
        assert abs(result.model_error) < 0.01 * exact


def test_on_the_command_line(folder, capsys):
    assert main(["reweight", str(folder / NAME), "--at-temperature", "350"]) == 0
    names = [line.split()[0] for line in capsys.readouterr().out.splitlines() if line]
    assert "potential/eV" in names and "volume/Å³" not in names and "temperature/K" not in names


@pytest.fixture(scope="module")
def alone(tmp_path_factory):
    """Of a potential without members, as EAM or MEAM are."""
    folder = tmp_path_factory.mktemp("alone")
    header, rows, _ = harmonic_rows(n=2000, n_members=0)
    write_journal(folder, header, rows)
    write_exchange_records(folder / NAME, *read_rows(folder))
    return folder, rows


def test_without_a_committee(alone):
    """One potential: the record has it as the only member."""
    folder, rows = alone
    run = read_records(folder / NAME)[1]
    np.testing.assert_array_equal(run.energies_eV[:, 0], rows["energy_eV"][:, 1])
    np.testing.assert_array_equal(read_exchange(folder / NAME)[1], rows)


@pytest.mark.slow
def test_sampling_errors_without_a_committee():
    """⟨U⟩ = f/2 kT and C_V = f/2 by MBAR over the states, at a temperature of none of them, from
    correlated frames: claimed errors are right, and the model error is not known."""
    header = replace(harmonic_rows(n=2, n_members=0)[0], columns=("f_x",))
    z, n, kelvin = [], 400, 345.0
    for seed in range(60):
        rng = np.random.default_rng(seed)
        rows = np.zeros(n, dtype=header.dtype())
        modes = ar1(rng, 3, (n, 4, FREEDOM))
        kT = BOLTZMANN_EV_K * np.array(KELVIN)
        rows["energy_eV"] = kT / 2 * (modes**2).sum(axis=2)
        rows["columns"][:, :, 0] = kT * modes[:, :, 0] ** 2  # of one spring: k x²
        rows["volume_A3"], rows["step"] = 1000.0, 10 * np.arange(n)
        frames = pooled([state_run("records.h5", header, rows, s) for s in range(4)], kelvin)
        kT = BOLTZMANN_EV_K * kelvin
        exact = {"potential": FREEDOM / 2 * kT, "heat_capacity": FREEDOM / 2, "f_x": kT}
        found = {name: frames.reweight(name) for name in exact}
        assert all(np.isnan(one.model_error) for one in found.values())
        z.append([(found[k].mean - exact[k]) / found[k].statistical_error for k in exact])
    assert_unit_normal(z)


@pytest.mark.slow
@pytest.mark.parametrize("tau", [3, 60, 400])
def test_memory_that_replicas_carry(tau):
    """⟨order⟩ = ½ in every state, in errors of the pool and of one state alone. States taken for
    independent runs give z-scores of width 3 to 8 for slow memory."""
    header, rows = carried_order(30, 1000, tau)
    z, blind = [], []
    for one in rows:
        runs = [state_run("records.h5", header, one, s) for s in range(4)]
        pool = pooled(runs, 345.0)
        found = [pool.reweight("order"), runs[1].reweight("order")]
        z.append([(r.mean - 0.5) / r.statistical_error for r in found])
        ignorant = replace(pool, weights=replace(pool.weights, exchanges=()))
        blind.append((found[0].mean - 0.5) / ignorant.reweight("order").statistical_error)
    width = np.sqrt(np.mean(np.square(z), axis=0))
    assert (width < 1.45).all() and (width > 0.6).all(), width
    assert tau == 3 or np.std(blind) > 1.8


def test_trajectories_of_states_are_of_one_exchange(tmp_path):
    """Given one by one, as `quorum remd` writes them."""
    header, (rows,) = carried_order(1, 40, 5)
    for s in range(4):
        lines = [
            f"1\nProperties=species:S:1:pos:R:3 step={row['step']} replica={row['replicas'][s]} "
            f"energy={row['energy_eV'][s]:.15g}\nH 0 0 0\n"
            for row in rows
        ]
        (tmp_path / f"state-00{s}.extxyz").write_text("".join(lines))
    runs = [
        load_extxyz(tmp_path / f"state-00{s}.extxyz", temperature_K=KELVIN[s], discard=5 * s)
        for s in range(4)
    ]
    (exchange,) = pooled(runs, 345.0).weights.exchanges
    assert exchange.followed and exchange.frames.shape == (40, 4)
    assert (exchange.frames >= 0).sum() == 160 - 30
    assert pooled(runs, 345.0).reweight("energy").statistical_error > 0


def test_tables_without_a_committee(alone, capsys, tmp_path):
    folder, _ = alone
    paths = [tmp_path / name for name in ("out.json", "out.dat", "out.png")]
    options = [
        f"--{one}={path}" for one, path in zip(("json", "table", "plot"), paths, strict=True)
    ]
    what = ["--observable", "potential", "--observable", "heat_capacity", "--explain"]
    assert main(["reweight", str(folder / NAME), "--at-temperature", "350", *what, *options]) == 0
    captured = capsys.readouterr()
    lines = captured.out.splitlines()
    assert lines[0].startswith("no committee, hence no model error") and captured.err == ""
    for line in lines[2:4]:
        words = line.split()
        assert words[3] == "–" and words[-1] == "ok" and float(words[2]) > 0
    assert "second order" not in captured.out and "members:" not in captured.out
    assert "Model error: not known." in captured.out and "nan" not in captured.out
    report = json.loads(paths[0].read_text())
    assert report["inputs"]["n_members"] == 1
    for one in report["observables"]:
        assert one["model_error"] is None and one["members"] is None and one["sampling_error"] > 0
    table = np.loadtxt(paths[1])
    assert np.isnan(table[:, 5]).all() and (table[:, 4] > 0).all()
    assert paths[2].stat().st_size > 10_000


def test_a_bias_on_all_states(tmp_path, capsys):
    """One of the springs k x²/2 was stiffer by k/2: freed of that, ⟨U⟩ = f/2 kT and ⟨k x²⟩ = kT
    at a temperature between the states."""
    header, rows, _ = harmonic_rows(n=4000)
    header = replace(header, columns=("f_pin", "x2"), driven_by="mean fix pin (spring)")
    kT, rng = BOLTZMANN_EV_K * np.array(KELVIN), np.random.default_rng(2)
    more = np.zeros(len(rows), dtype=header.dtype())
    for name in rows.dtype.names:
        if name != "columns":
            more[name] = rows[name]
    x2 = rng.normal(size=(len(rows), 4)) ** 2 * kT / 1.5  # k x²
    more["columns"] = np.stack([x2 / 4, x2], axis=2)
    more["energy_eV"] += 0.75 * x2
    more["members_eV"] += 0.75 * x2[:, :, None]
    write_journal(tmp_path, header, more)
    write_exchange_records(tmp_path / NAME, *read_rows(tmp_path))
    command = ["reweight", str(tmp_path / NAME), "--at-temperature", "345", "--json", "-"]
    command += ["--observable", "potential", "--observable", "x2", "--bias"]
    assert main([*command, "f_pin", "--bias-unit", "ev"]) == 0
    energy, found = json.loads(capsys.readouterr().out)["observables"]
    kT = BOLTZMANN_EV_K * 345
    for one, exact in ((energy, (FREEDOM + 1) / 2 * kT), (found, kT)):
        assert abs(one["mean"] - exact) < 4 * one["sampling_error"] < 0.2 * exact
    assert main([*command, "COLVAR:pin.bias"]) == 2
    assert "or a column of one replica exchange, got 4 runs" in capsys.readouterr().err


def test_constant_pressure(tmp_path):
    header, rows, _ = harmonic_rows(n=100)
    rows["volume_A3"] += np.random.default_rng(1).normal(size=(100, 4))
    write_journal(tmp_path, replace(header, pressures_GPa=(0.1,) * 4), rows)
    write_exchange_records(tmp_path / NAME, *read_rows(tmp_path))
    run = read_records(tmp_path / NAME)[3]
    assert run.pressure_bar == pytest.approx(1000.0) and run.constant_volume is False
    assert "volume" in run.names() and "press" not in run.names()


def test_potentials_that_differ_are_not_pooled(tmp_path):
    header, rows, _ = harmonic_rows(n=100)
    header = replace(header, parameters={"k": (1.0, 2.0, 3.0, 4.0)})
    more = np.zeros(100, dtype=header.dtype())
    for name in rows.dtype.names:
        if name != "crossed_eV":
            more[name] = rows[name]
    more["crossed_eV"] = np.nan
    write_journal(tmp_path, header, more)
    write_exchange_records(tmp_path / NAME, *read_rows(tmp_path))
    again, same = read_exchange(tmp_path / NAME)
    assert again == header
    for name in more.dtype.names:  # NaN is equal to itself here
        np.testing.assert_array_equal(same[name], more[name])
    runs = read_records(tmp_path / NAME)
    assert runs[1].reference_name == "potential with k = 2"
    with pytest.raises(QuorumError, match="was driven by"):
        pooled(runs, 300.0)


def test_refused(folder, tmp_path):
    with pytest.raises(QuorumError, match="journal.json: cannot be read"):
        read_exchange(tmp_path)
    with h5py.File(tmp_path / "other.h5", "w") as file:
        file.attrs["format"] = "something else"
    with pytest.raises(QuorumError, match="is not a record of quorum-md"):
        read_exchange(tmp_path / "other.h5")
    whole = (folder / NAME).read_bytes()
    (tmp_path / "half.h5").write_bytes(whole[: len(whole) // 2])
    with pytest.raises(QuorumError, match="cannot be read as a record"):
        read_exchange(tmp_path / "half.h5")


@pytest.mark.parametrize("state", [0, 3])
def test_an_early_outlier_of_any_replica_belongs_to_the_start(state):
    header, (rows,) = carried_order(1, 400, 3)
    rows["energy_eV"][8, state] += 20 * rows["energy_eV"][:, state].std()
    run = state_run(NAME, header, rows, state)
    result = run.reweight("heat_capacity")
    assert "bad_start" in result.reason_kinds
    assert 9 <= count_transient_frames(run) < 20


def test_replicas_that_relax_together_drift():
    """The means of the states differ, and so do their first rows: neither is a drift."""
    header, many = carried_order(40, 400, 3)
    n_drifting = np.zeros(2)
    for rows in many:
        rows["columns"][..., 0] += 0.3 * np.arange(4)
        for k, size in enumerate((0.0, 0.5)):
            rows["columns"][..., 0] += size * np.exp(-np.arange(400) / 130)[:, None]
            runs = [state_run(NAME, header, rows[10 * s :], s) for s in range(4)]
            result = pooled(runs, 345.0).reweight("order")
            n_drifting[k] += "drift" in result.reason_kinds or OF_DRIFT in result.notes
    assert n_drifting[0] <= 1 and n_drifting[1] >= 12  # a larger drift counts as a short run


@pytest.mark.parametrize(("n_rows", "expected"), [(60, []), (180, ["short_run"])])
def test_an_exchange_that_relaxes_half_way_is_too_short(tmp_path, n_rows, expected):
    header, rows, _ = harmonic_rows(400, 0)
    rows["energy_eV"][:n_rows] += 2.0
    write_exchange_records(tmp_path / NAME, header, rows)
    result = pooled(read_records(tmp_path / NAME), 345.0).reweight("potential")
    assert result.reason_kinds == expected
