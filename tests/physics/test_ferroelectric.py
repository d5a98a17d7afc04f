"""The example of a ferroelectric: its shell model, and all its steps in a small form."""

import json
import os
import runpy
import subprocess
from pathlib import Path

import numpy as np
import pytest
from ase.calculators.fd import calculate_numerical_forces, calculate_numerical_stress
from ase.io import read

from lammps_tools import BIN, environment

EXAMPLE = Path(__file__).parents[2] / "examples" / "19-ferroelectric"


def test_the_labels_of_the_shell_model_agree_with_its_energy():
    calculator = runpy.run_path(str(EXAMPLE / "shell.py"))["calculator"]
    atoms, rng = read(EXAMPLE / "cubic.xyz"), np.random.default_rng(0)
    atoms.rattle(0.04, rng=rng)
    atoms.set_cell(atoms.cell + rng.normal(0, 0.02, (3, 3)), scale_atoms=True)
    atoms.calc = calculator
    forces = calculate_numerical_forces(atoms, 1e-3, iatoms=[1])
    stress = calculate_numerical_stress(atoms, 1e-3, force_consistent=False)
    np.testing.assert_allclose(atoms.get_forces()[[1]], forces, atol=1e-3)
    np.testing.assert_allclose(atoms.get_stress(), stress, atol=1e-4)
    energy_eV, dipole = atoms.get_potential_energy(), atoms.get_dipole_moment()
    double = atoms * (2, 1, 1)
    double.translate([0.7, -3.1, 1.0])
    assert calculator.get_potential_energy(double) == pytest.approx(2 * energy_eV, abs=1e-5)
    np.testing.assert_allclose(calculator.get_dipole_moment(double), 2 * dipole, atol=1e-3)


@pytest.mark.slow
def test_the_example_in_small(tmp_path):
    """At 20 K the crystal has the polarisation of the shell model at 0 K; hot, it has less."""
    command = ["bash", str(EXAMPLE / "run.sh"), "--quick"]
    variables = environment() | {"WORK": str(tmp_path)}
    variables["PATH"] = f"{BIN}{os.pathsep}{variables['PATH']}"
    done = subprocess.run(command, env=variables, capture_output=True, text=True)
    assert done.returncode == 0, done.stdout + done.stderr
    report = json.loads((tmp_path / "quick" / "results.json").read_text())
    (cold, stiff), (hot, soft) = (row["observables"] for row in report["temperatures"])
    shell, script = (runpy.run_path(str(EXAMPLE / name)) for name in ("shell.py", "cold.py"))
    atoms = script["relaxed"](shell["calculator"], (1, 1, 1))
    exact = 16.022 * atoms.get_dipole_moment() / atoms.get_volume()
    assert cold["mean"] == pytest.approx(exact, rel=0.15)
    assert hot["mean"][2] < 0.5 * cold["mean"][2] and soft["mean"] > 3 * stiff["mean"]
    assert min(cold["model_error_bound"]) > 0 and stiff["model_error_bound"] > 0
    assert (tmp_path / "quick" / "results.png").stat().st_size > 20_000
