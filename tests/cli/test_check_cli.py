"""quorum check: verdicts on the shipped models, exit codes, and errors against a file's results."""

import json

import ase.io
import numpy as np
import pytest
from ase import Atoms
from ase.build import bulk
from ase.calculators.singlepoint import SinglePointCalculator

from pair_potential import Pairs, morse
from quorum_md.cli import main
from quorum_md.errors import QuorumWarning
from quorum_md.models import load_potential
from quorum_md.models.checks import hot_run
from quorum_md.models.checks.accuracy import compare


@pytest.fixture(autouse=True)
def short_runs_in_a_folder(monkeypatch, tmp_path):
    monkeypatch.setattr(hot_run, "N_STEPS", 200)
    monkeypatch.chdir(tmp_path)


def check(capsys, words, code=0):
    assert main(["check", *words.split(), "--json"]) == code
    return json.loads(capsys.readouterr().out)


def labelled(potential, n, factor=1.0, zeros_eV=(0.0, 0.0), noise_eV=0.0):
    """Nb-Mo cells with the results of a potential: other zeros, forces times a factor."""
    rng, frames = np.random.default_rng(0), []
    for k in range(n):
        atoms = bulk("Nb", "bcc", 3.2, cubic=True).repeat((2, 1, 1))
        atoms.symbols[: 1 + k // 2 % 3] = "Mo"
        atoms.rattle(0.05, rng=rng)
        (result,) = potential.evaluate(atoms)
        energy = result.energy_eV + np.take(zeros_eV, atoms.numbers - 41).sum()
        energy += 4 * noise_eV * (-1) ** k
        forces = result.forces_eV_A * (factor if k % 2 else 1.0)
        atoms.calc = SinglePointCalculator(atoms, energy=energy, forces=forces)
        atoms.info["config_type"] = "odd" if k % 2 else "even"
        frames.append(atoms)
    return frames


def test_nbmotaw_has_no_cohesion(capsys, tmp_path):
    sanity = check(capsys, "nbmotaw --plot check.png", code=1)["sanity"]
    assert sanity["verdict"] == "not sane" and "free atoms lie only" in sanity["faults"][0]
    free = {s["name"]: s["cohesive_energy_eV"] for s in sanity["structures"]}
    assert [free[x] for x in ("Nb", "Mo", "Ta", "W")] == pytest.approx([0.055] * 4, abs=0.02)
    assert len(sanity["dimers"]) == 10
    assert (tmp_path / "check.png").stat().st_size > 10_000
    assert main(["check", "nbmotaw", "--elements", "mo"]) == 1
    text = capsys.readouterr().out
    assert "verdict: nbmotaw fails the stability tests" in text
    assert "Mo-Mo" in text and "Nb-Nb" not in text


@pytest.mark.slow
def test_hea25_is_sane(capsys):
    assert main(["check", "hea25", "--strict"]) == 0
    text = capsys.readouterr().out
    assert "the 10 lowest of 325" in text and "hea25 passes the stability tests" in text


def test_with_a_structure_only_strict_fails(capsys):
    ase.io.write("a.extxyz", bulk("Mo", cubic=True))
    report = check(capsys, "nbmotaw a.extxyz")
    assert report["sanity"]["verdict"] == "not sane" and "errors" not in report
    assert report["sanity"]["hot_run"]["name"] == "Mo2"
    check(capsys, "nbmotaw a.extxyz --strict", code=1)


@pytest.mark.parametrize(
    ("words", "message"),
    [
        ("--elements Zr", "--elements: element Zr is not in nbmotaw"),
        ("--temperature -5", "--temperature: got -5"),
        ("--seconds 0", "--seconds: got 0"),
        ("a.extxyz --energy-key mine", "has no 'mine'"),
    ],
)
def test_words_that_cannot_be_used(words, message, capsys):
    ase.io.write("a.extxyz", bulk("Mo", cubic=True))
    assert main(["check", "nbmotaw", *words.split()]) == 2
    assert message in capsys.readouterr().err


def test_errors_and_slope_for_each_group(capsys):
    """The file has twice the forces in one group, other zeros, and energies off by ±10 meV."""
    frames = labelled(load_potential("hea25"), 24, 2.0, (3.0, -7.0), 0.01)
    lone = Atoms("Nb", cell=[20] * 3, pbc=True)
    lone.calc = SinglePointCalculator(lone, energy=50.0, forces=np.zeros((1, 3)))
    foreign = bulk("Si")
    foreign.calc = SinglePointCalculator(foreign, energy=-10.0, forces=np.zeros((2, 3)))
    ase.io.write("dft.extxyz", [lone, foreign, *frames])
    errors = check(capsys, "hea25 dft.extxyz")["errors"]
    whole, even, odd = errors["groups"]
    assert [(g["group"], g["n"]) for g in errors["groups"]] == [
        ("all", 24),
        ("even", 12),
        ("odd", 12),
    ]
    assert (even["force_slope"], odd["force_slope"]) == pytest.approx((1.0, 0.5), abs=1e-4)
    size = np.sqrt(np.mean([atoms.get_forces() ** 2 for atoms in frames[1::2]]))
    assert odd["force_rms_eV_A"] == pytest.approx(size, rel=1e-4)
    assert odd["force_rmse_eV_A"] == pytest.approx(size / 2, rel=1e-4)
    assert errors["offsets_eV"] == pytest.approx({"Nb": 3.0, "Mo": -7.0}, abs=1e-4)
    assert whole["energy_rmse_meV"] == pytest.approx(10 * (24 / 22) ** 0.5, rel=1e-3)
    assert main(["check", "hea25", "dft.extxyz"]) == 0
    printed = capsys.readouterr()
    assert "too soft" in printed.out and "Nb +3.000, Mo -7.000 eV" in printed.out
    assert "structures with Si are left out" in printed.err


def test_errors_of_a_single_model():
    potential = Pairs(["Nb", "Mo"], lambda d, *_: morse(d, 1.0, 2.8), 4.0)
    accuracy = compare(potential, labelled(potential, 12, 0.5, noise_eV=0.02), "file")
    assert accuracy.offsets_eV == {} and accuracy.groups[2].force_slope == pytest.approx(2.0)
    assert accuracy.groups[0].energy_rmse_meV == pytest.approx(20.0)
    one = compare(potential, labelled(potential, 12), "file", seconds=0)
    assert "1 of 12 structures" in one.table() and "too few to tell" in one.table()
    frames = labelled(potential, 12)
    for atoms in frames:
        atoms.calc.results = {"energy": atoms.calc.results["energy"] / 27.211386}
    with pytest.warns(QuorumWarning, match="energies agree if they are in"):
        assert np.isnan(compare(potential, frames, "file").groups[0].force_slope)


def test_results_that_cannot_be_told_apart_do_not_stop_it(capsys):
    atoms = bulk("Mo", cubic=True)
    atoms.info = {"pbe_energy": -21.0, "scan_energy": -60.0}
    ase.io.write("a.extxyz", atoms)
    assert main(["check", "hea25", "a.extxyz"]) == 0
    assert "give --energy-key" in capsys.readouterr().err
    report = check(capsys, "hea25 a.extxyz --energy-key pbe_energy")
    off_meV = 1e3 * abs(report["energy_eV"] + 21.0) / 2
    assert report["errors"]["groups"][0]["energy_rmse_meV"] == pytest.approx(off_meV, rel=1e-5)


def test_forces_are_tested_on_a_structure_that_has_some(capsys):
    """Data for a fit often end with free atoms."""
    crystal = bulk("Mo", cubic=True) * 2
    ase.io.write("data.extxyz", [crystal, Atoms("Mo", cell=[12] * 3, pbc=True)])
    assert check(capsys, "nbmotaw2 data.extxyz --seconds 0.2")["n_atoms"] == 16


def test_options_may_stand_between_model_and_structure(capsys):
    ase.io.write("a.extxyz", bulk("Mo", cubic=True) * 2)
    assert check(capsys, "nbmotaw2 --dtype float64 --seconds 0.2 a.extxyz")["n_atoms"] == 16


def test_water_is_checked_on_the_structure_of_the_package(capsys):
    assert check(capsys, "water --seconds 5")["sanity"]["verdict"] == "sane"
