"""The committee `water`, its input of i-PI, and its example."""

import json
import os
import subprocess
import sys
from pathlib import Path

import numpy as np
import pytest
from ase.io import read
from ase.md.langevin import Langevin
from ase.neighborlist import neighbor_list
from ase.units import fs

from quorum_md.cli import main
from quorum_md.ipi import patches
from quorum_md.ipi.run import check_input
from quorum_md.models import load_potential
from quorum_md.models.checks.stability import examine
from quorum_md.units import DALTON_ELECTRON_MASSES

ROOT = Path(__file__).parents[2]


def test_it_errs_as_it_says():
    """Frames of the liquid that it was not fitted to, labelled by the network."""
    frames = read(Path(__file__).with_name("water.extxyz"), ":")
    found = list(zip(load_potential("water").evaluate(frames, virial=True), frames, strict=True))
    off_eV = np.array([ours.energy_eV - atoms.get_potential_energy() for ours, atoms in found])
    assert np.sqrt(np.mean((off_eV / [len(atoms) for atoms in frames]) ** 2)) < 0.6e-3
    assert 0.3 < np.sqrt(np.mean((off_eV / [ours.spread_eV for ours, _ in found]) ** 2)) < 2
    assert np.std(np.vstack([ours.forces_eV_A - a.get_forces() for ours, a in found])) < 0.045


@pytest.mark.parametrize(
    ("edits", "beads", "hydrogen_Da"),
    [
        ({}, 32, 1.008),
        ({"nbeads='32'": "nbeads='1'", "<batch_size> 32": "<batch_size> 1"}, 1, 1.008),
        ({"'ase'> water.xyz": "'ase'> heavy_water.xyz"}, 32, 2.014),
    ],
)
def test_the_edits_that_the_input_names(edits, beads, hydrogen_Da, tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    assert main(["new", "water"]) == 0
    assert "lammps" not in capsys.readouterr().out.lower()
    text = Path("water.xml").read_text()
    for old, new in edits.items():
        text = text.replace(old, new)
    Path("water.xml").write_text(text)
    assert check_input("water.xml")[1].startswith(f"1 systems, {beads} beads")
    with patches.quiet():
        ((_, system),) = patches.parse("water.xml")[1]
    masses_Da = np.asarray(system.beads.m)[:3] / DALTON_ELECTRON_MASSES
    assert masses_Da == pytest.approx([15.999, hydrogen_Da, hydrogen_Da], abs=1e-3)


@pytest.mark.slow
def test_it_is_sane_when_hot():
    liquid = read(ROOT / "inputs" / "ipi" / "water.xyz")
    result = examine(load_potential("water"), [liquid], temperature_K=600, seconds=np.inf)
    assert result.verdict == "sane", result.conclusion()


@pytest.mark.slow
def test_molecules_do_not_fall_into_each_other():
    """Thermal motion at 1000 K tries as many collisions as beads do in a far longer run."""
    atoms = read(ROOT / "inputs" / "ipi" / "water.xyz")
    atoms.set_masses([4.0 if z == 1 else 10.0 for z in atoms.numbers])
    atoms.calc = load_potential("water").calculator(outside="ignore")
    options = {"friction": 0.02 / fs, "fixcm": False, "rng": np.random.default_rng(0)}
    run = Langevin(atoms, fs, temperature_K=1000, **options)
    for _ in range(50):
        run.run(100)
        assert atoms.calc.results["energy_uncertainty"] < 1.0
        assert not len(neighbor_list("i", atoms, {("O", "O"): 2.0}))


@pytest.mark.slow
def test_the_example_goes_on_where_it_ended(tmp_path):
    """Deuterium has less kinetic energy than hydrogen's 150 meV, and more than 1/√2 of it."""
    pytest.importorskip("lammps")
    script = ROOT / "examples" / "16-water" / "run.py"
    for length_ps in (0.2, 0.4):
        words = script, "ih", "heavy-ih", "--ps", length_ps, "--folder", tmp_path, "--jobs", 1
        command = [sys.executable, *map(str, words)]
        subprocess.run(command, check=True, env=os.environ | {"OMP_NUM_THREADS": "1"})
    assert np.loadtxt(tmp_path / "run/heavy-ih/simulation.out")[:, 0].tolist() == [
        *range(0, 401, 10)
    ]
    assert "100 steps" in (tmp_path / "run/ih/log.1").read_text()
    results = json.loads((tmp_path / "results.json").read_text())
    assert 106 < results["heavy-ih kinetic H"][0] < 120
    assert results["heavy-ih density"][0] == pytest.approx(0.891 * 20.03 / 18.015, rel=0.03)
