"""``quorum free-energy`` on runs of which every member's free energy is known."""

import json
from pathlib import Path

import numpy as np
import pytest

from ipi_like import INPUT, harmonic_run, write_run
from quorum_md.cli import main

ATOMS = 20


def quorum(*arguments):
    return main(["free-energy", *map(str, arguments)])


def write_phase(folder, seed, temperature_K=300.0):
    """V_i − V = offset_i + a_i q with q of unit variance: F_i − F = offset_i − a_i²/2kT."""
    folder.mkdir()
    run = harmonic_run(3000, seed=seed, temperature_K=temperature_K, spread_eV=0.004)
    write_run(folder, run, stride=1, committee_stride=1)
    (folder / "input.xml").write_text(INPUT.replace(">300<", f">{temperature_K:g}<"))
    return run["offsets"] - run["slopes"] ** 2 / (2 * run["kT"])


@pytest.fixture
def phases(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    return write_phase(tmp_path / "solid", 1), write_phase(tmp_path / "liquid", 2)


def numbers(*arguments):
    assert quorum(*arguments, "--json", "out.json") == 0
    return json.loads(Path("out.json").read_text())


@pytest.mark.parametrize("method", [[], ["--direct"]])
def test_one_run_and_two(phases, capsys, method):
    solid, liquid = phases
    single = numbers("solid/input.xml", *method)
    z = (np.array(single["members_eV"]) - solid) / single["statistical_errors_eV"]
    assert np.abs(z).max() < 3.5 and single["verdict"] == "ok" and single["mean_eV"] == 0
    both = numbers("solid/input.xml", "--minus", "liquid/input.xml", "--atoms", ATOMS, 10, *method)
    exact = solid / ATOMS - liquid / 10
    z = (np.array(both["members_eV"]) - exact) / both["statistical_errors_eV"]
    assert np.abs(z).max() < 3.5
    assert both["model_error_eV"] == pytest.approx(exact.std(ddof=1), rel=0.02)
    text = capsys.readouterr().out
    assert "F(member) − F(driving), eV" in text and "difference between the runs, eV per" in text


def test_melting_point_of_every_member(phases, capsys):
    solid, liquid = phases
    files = ["solid/input.xml", "--minus", "liquid/input.xml", "--atoms", ATOMS]
    report = numbers(*files, "--melting-point", 300, 4, "--enthalpy", 0.1, 0.01)
    exact = 300 * (1 - (solid - liquid) / ATOMS / 0.1)
    assert np.abs(np.array(report["members_K"]) - exact).max() < 0.5
    assert report["temperature_K"] == 300 and report["statistical_error_K"] == 4
    assert report["model_error_K"] == pytest.approx(exact.std(ddof=1), rel=0.03)
    assert "melting point 300.0 ± 4.0 (sampling) ± " in capsys.readouterr().out


def test_scan_of_temperatures(phases, tmp_path, capsys):
    """Δμ = s (T − T_m) + δμ_i, the same δμ_i at all temperatures."""
    rows, slope, shifts = ["# T Δμ error solid liquid\n"], 4e-4, []
    for k, T in enumerate((250.0, 300.0, 350.0)):
        names = [f"{T:g}-{phase}" for phase in ("solid", "liquid")]
        solid, liquid = (write_phase(tmp_path / name, k, T) for name in names)
        assert np.abs(solid - liquid).max() < 1e-12  # the same seed
        shifts.append(solid / ATOMS - liquid / (2 * ATOMS))
        paths = " ".join(f"{name}/input.xml" for name in names)
        rows.append(f"{T} {slope * (T - 310):.9f} 1e-5 {paths}\n")
    Path("points.txt").write_text("".join(rows).rstrip("\n"))  # as written by hand
    report = numbers("--scan", tmp_path / "points.txt", "--atoms", ATOMS, 2 * ATOMS)
    T = np.array([250.0, 300.0, 350.0])
    fits = [np.polyfit(T, slope * (T - 310) + d, 1) for d in np.array(shifts).T]
    np.testing.assert_allclose(report["members_K"], [-b / a for a, b in fits], atol=0.5)
    assert report["temperature_K"] == pytest.approx(310, abs=1e-6)
    assert report["slope_eV_K"] == pytest.approx(slope)


def test_runs_of_other_states(phases, tmp_path, capsys):
    """Free energies are compared at one temperature and pressure, without biases."""
    write_phase(tmp_path / "hot", 2, 330.0)
    text = Path("solid/input.xml").read_text().replace("'nvt'", "'npt'")
    for phase, bar in (("solid", 10), ("liquid", 5000)):
        pressure = f"</temperature><pressure units='bar'>{bar}</pressure>"
        Path(phase, "npt.xml").write_text(text.replace("</temperature>", pressure))
    Path("points.txt").write_text("310 1e-3 1e-4 solid/input.xml liquid/input.xml\n")
    minus = ["--minus", "liquid/input.xml", "--atoms", ATOMS, "--enthalpy", 0.1]
    for wrong, message in [
        (["solid/input.xml", "--minus", "hot/input.xml"], "is at 330 K, expected 300 K"),
        (["solid/npt.xml", "--minus", "liquid/npt.xml"], "is at 5000 bar, expected 10 bar"),
        (["solid/input.xml", *minus, "--melting-point", 330], "is at 300 K, expected 330 K"),
        (["--scan", "points.txt", "--atoms", ATOMS], "is at 300 K, expected 310 K"),
    ]:
        assert quorum(*wrong) == 2 and message in capsys.readouterr().err
    bias = "</temperature><bias><force forcefield='pin'/></bias>"
    Path("solid/pin.xml").write_text(text.replace("'npt'", "'nvt'").replace("</temperature>", bias))
    assert quorum("solid/pin.xml") == 0
    assert "<ensemble> (pin) acted, which changes free energies" in " ".join(
        "".join(capsys.readouterr()).split()
    )


def test_bad_input_is_a_sentence(phases, capsys):
    Path("points.txt").write_text("300 0.1 x a b\n")
    Path("empty.txt").write_text("# nothing\n")
    two = ["solid/input.xml", "--minus", "liquid/input.xml"]
    for wrong, message in [
        ([], "RUN: got none"),
        (["solid/input.xml", "--atoms", 3, 4], "--atoms: got 2 numbers"),
        (["solid/input.xml", "--atoms", 0], "expected a positive number of atoms"),
        ([*two, "--melting-point", 300], "expected --melting-point and --enthalpy"),
        ([*two, "--melting-point", 300, "--enthalpy", 0.1], "and --atoms"),
        (["--scan", "points.txt"], "expected --atoms with it"),
        (["--scan", "points.txt", "--atoms", 3], "points.txt, line 1: got 300 0.1 x a b"),
        (["--scan", "empty.txt", "--atoms", 3], "holds no rows"),
        (["none.xml"], "cannot be read"),
    ]:
        assert quorum(*wrong) == 2
        error = capsys.readouterr().err
        assert message in error and len(error.splitlines()) == 1, error
