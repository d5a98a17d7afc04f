"""quorum fit from the command line: a file that runs, a table, and input that cannot be used."""

import json
import subprocess
import sys
from pathlib import Path

import ase.io
import numpy as np
import pytest
from ase.build import bulk
from ase.calculators.emt import EMT
from ase.calculators.singlepoint import SinglePointCalculator

from quorum_md.cli import main

QUICK = ["--members", "4", "--epochs", "2", "--radial", "4", "--channels", "6", "--hidden", "8"]
QUICK += ["--threads", "1", "--cutoff", "4"]


@pytest.fixture(scope="module")
def data(tmp_path_factory: pytest.TempPathFactory) -> Path:
    rng = np.random.default_rng(0)
    frames = []
    for k in range(48):
        atoms = bulk("Cu", "fcc", a=rng.uniform(3.5, 3.8), cubic=True)
        atoms.rattle(0.05 + 0.1 * (k % 2), rng=rng)
        atoms.calc = EMT()
        results = {"energy": atoms.get_potential_energy(), "forces": atoms.get_forces()}
        atoms.calc = SinglePointCalculator(atoms, **results)
        atoms.info["config_type"] = f"group{k % 2}"
        frames.append(atoms)
    path = tmp_path_factory.mktemp("fit") / "data.extxyz"
    ase.io.write(path, frames)
    return path


def test_fit_writes_a_committee_and_prints_a_table(
    data: Path, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    out = tmp_path / "model.pt"
    assert main(["fit", str(data), "-o", str(out), *QUICK]) == 0
    printed = capsys.readouterr()
    assert "rms z" in printed.out and "group0" in printed.out and "4 members" in printed.out
    # no progress bar without a terminal; only a warning that the calibration has few data
    assert all(line.startswith("warning: fit: α rests on") for line in printed.err.splitlines())
    assert [p.name for p in tmp_path.iterdir()] == ["model.pt"]

    from quorum_md.models import load_potential

    potential = load_potential(out)
    assert potential.n_members == 4 and potential.species == ("Cu",)
    prediction = potential.evaluate(ase.io.read(data, 0))[0]
    assert prediction.energy_eV == pytest.approx(prediction.member_energies_eV.mean())


@pytest.mark.slow
def test_errors_are_drawn_and_the_data_known_again(
    data: Path, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """--plot draws fit against reference, and a calibration on training data gets a warning."""
    out, figure = tmp_path / "model.pt", tmp_path / "fit.png"
    assert main(["fit", str(data), "-o", str(out), "--plot", str(figure), *QUICK]) == 0
    printed = capsys.readouterr().out
    assert "48 structures with energy, forces" in printed and "Forces are off by" in printed
    assert figure.stat().st_size > 10_000
    again = ["calibrate", str(out), str(data), "-o", str(tmp_path / "again.pt")]
    assert main(again) == 0
    assert "was fitted to 44 or more of the 48 structures" in capsys.readouterr().err


def test_help_does_not_import_torch() -> None:
    code = (
        "import sys\n"
        "from quorum_md.cli import main\n"
        "try:\n    main(['fit', '--help'])\nexcept SystemExit:\n    pass\n"
        "assert 'torch' not in sys.modules and 'ase' not in sys.modules"
    )
    result = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True)
    assert result.returncode == 0, result.stderr
    assert "--held-out-fraction" in result.stdout


def spoiled(data: Path, folder: Path, spoil: str) -> Path:
    frames = ase.io.read(data, ":")
    atoms = frames[3]
    results = dict(atoms.calc.results)
    if spoil == "not finite":
        results["forces"] = np.full((4, 3), np.nan)
    elif spoil == "one structure":
        frames = frames[:1]
    elif spoil == "too few":
        frames = frames[:6]
    atoms.calc = SinglePointCalculator(atoms, **results)
    path = folder / "spoiled.extxyz"
    ase.io.write(path, frames)
    return path


@pytest.mark.parametrize(
    ("spoil", "message"),
    [
        ("not finite", "structure 3 (Cu4): its forces are not finite"),
        ("one structure", "got 1 structure"),
        ("too few", "got 6 structures, expected at least 8"),
    ],
)
def test_bad_data_is_one_sentence_and_writes_nothing(
    data: Path, tmp_path: Path, capsys: pytest.CaptureFixture[str], spoil: str, message: str
) -> None:
    bad = spoiled(data, tmp_path, spoil)
    before = sorted(tmp_path.iterdir())
    assert main(["fit", str(bad), "-o", str(tmp_path / "model.pt"), *QUICK]) == 2
    error = capsys.readouterr().err
    assert error.startswith("error: ") and error.count("\n") == 1 and message in error
    assert sorted(tmp_path.iterdir()) == before


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        (["missing.extxyz", "-o", "m.pt"], "missing.extxyz: cannot be read (No such file"),
        (["DATA", "-o", "nowhere/m.pt"], "nowhere/m.pt: cannot be written"),
        (["DATA", "-o", "."], "cannot be written"),
        (["DATA", "-o", "DATA"], "is also an input"),
        (["DATA", "-o", "m.pt", "--members", "2"], "members: got 2; expected 4 or more"),
        (["DATA", "-o", "m.pt", "--cutoff", "-3"], "cutoff: got -3"),
        (["DATA", "-o", "m.pt", "--epochs", "0"], "epochs: got 0"),
        (["DATA", "-o", "m.pt", "--threads", "0"], "--threads: got 0"),
        (
            ["DATA", "-o", "m.pt", "--held-out", "missing.xyz"],
            "missing.xyz: cannot be read",
        ),
    ],
)
def test_bad_arguments_are_one_sentence_and_write_nothing(
    data: Path,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
    arguments: list[str],
    message: str,
) -> None:
    monkeypatch.chdir(tmp_path)
    assert main(["fit", *(str(data) if a == "DATA" else a for a in arguments)]) == 2
    error = capsys.readouterr().err
    assert error.startswith("error: ") and error.count("\n") == 1 and message in error
    assert not list(tmp_path.iterdir())


def test_output_is_checked_before_the_data_is_read(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    assert main(["fit", "missing.extxyz", "-o", str(tmp_path / "no" / "m.pt")]) == 2
    assert "m.pt: cannot be written" in capsys.readouterr().err


@pytest.mark.slow
def test_numbers_for_programs(
    data: Path, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """Only JSON is on standard output, and structures of --add count for the members."""
    few, more = tmp_path / "few.extxyz", tmp_path / "more.extxyz"
    frames = ase.io.read(data, ":")
    ase.io.write(few, frames[:7])
    ase.io.write(more, frames[7:])
    command = ["fit", str(few), "--add", str(more), "-o", str(tmp_path / "model.pt"), *QUICK]
    assert main([*command, "--held-out-fraction", "0.3", "--json", "-"]) == 0
    numbers = json.loads(capsys.readouterr().out)
    assert numbers["n_train"] + numbers["n_held_out"] == 48 and numbers["n_members"] == 4
    assert numbers["held_out"][0]["n"] == numbers["n_held_out"] > 0
    assert numbers["alpha"] > 0 and numbers["alpha_error"] > 0
    assert numbers["held_out"][0]["force_rmse_eV_A"] > 0


@pytest.mark.slow
def test_a_fit_ends_with_the_verdict_on_the_saved_model(
    data: Path, tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    """It is that of `quorum check`. A fault is told, and the fit still succeeds."""
    monkeypatch.setattr("quorum_md.models.checks.stability._deepest_eV", lambda *_: -1e9)
    out, report = tmp_path / "model.pt", tmp_path / "fit.json"
    assert main(["fit", str(data), "-o", str(out), "--json", str(report), *QUICK]) == 0
    printed = capsys.readouterr().out
    assert f"verdict: {out} fails the stability tests" in printed and "What helps" in printed
    sanity = json.loads(report.read_text())["sanity"]
    assert main(["check", str(out), str(data), "--json", "--seconds", "0.5"]) == 0
    checked = json.loads(capsys.readouterr().out)["sanity"]
    assert sanity["verdict"] == "not sane" and sanity["structures"][0]["name"] == "Cu4"
    assert (sanity["structures"], sanity["dimers"]) == (checked["structures"], checked["dimers"])
