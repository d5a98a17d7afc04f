"""Every kind of model in every place: the manual says that all of them run."""

import sys
from pathlib import Path

import ase.io
import numpy as np
import pytest
from ase import units
from ase.build import bulk
from ase.md.verlet import VelocityVerlet

from ipi_tools import direct, run_input, simulation
from lammps_tools import run_lammps, write_data
from quorum_md.cli import main
from quorum_md.models import load_potential
from quorum_md.swaps.chain import SwapMonteCarlo
from swap_tools import OURS, dynamics, remd, system
from toy_models import LocalAlloy, export

MEMBERS = "from ase.calculators.emt import EMT\nmembers = [EMT(), EMT(asap_cutoff=True)]\n"

pytestmark = pytest.mark.filterwarnings("ignore:.*interaction range")


def shipped(folder):
    return "nbmotaw", "Nb Mo"


def metatomic(folder):
    module = LocalAlloy(3.5, [0.0, 0.15, -0.2, 0.02, 0.01], 28, [0.9, 1.1], "")
    return export(module, folder / "model.pt", [28, 29], 3.5).name, "Cu Ni"


def calculators(folder):
    (folder / "members.py").write_text(MEMBERS)
    return "members.py", "Cu Ni"


def another_python(folder):
    python = folder / "python"
    python.write_text(f'#!/bin/sh\nexec {sys.executable} "$@"\n')
    python.chmod(0o755)
    (folder / "members.py").write_text(f"#!{python}\n{MEMBERS}")
    return "members.py", "Cu Ni"


KINDS = {
    "`nbmotaw`, `hea25`, files of `quorum fit`": shipped,
    "metatomic files": metatomic,
    "ASE calculators in `members.py`": calculators,
    "the same, in another Python": another_python,
}


def in_ase(model, atoms):
    atoms.calc = load_potential(model).calculator()
    before = atoms.positions.copy()
    VelocityVerlet(atoms, 2 * units.fs).run(3)
    assert np.abs(atoms.positions - before).max() > 1e-6


def in_ipi(model, atoms):
    systems = system(dynamics(2, 20), kelvin=300)
    text = simulation(force_field=direct(model=model), systems=systems, steps=3)
    run_input(Path(), text, OURS)
    assert np.loadtxt("simulation.committee_pot_0", comments="#").shape[0] == 4


def in_lammps(model, atoms):
    species = list(dict.fromkeys(atoms.symbols))
    write_data(Path("start.data"), atoms, species)
    script = f"""units metal
read_data start.data
pair_style quorum {model}
pair_coeff * * {" ".join(species)}
fix nve all nve
run 3"""
    run_lammps(script, Path())


def swaps(model, atoms):
    chain = SwapMonteCarlo(atoms, model, temperature_K=3000, seed=1)
    chain.run(10)
    assert chain.attempts == 10 and chain.member_energies_eV.shape[0] > 1


def exchange(model, atoms):
    states = [system(dynamics(2, 20), kelvin=t, prefix=f"T{t}") for t in (300, 310)]
    text = simulation(force_field=direct(model=model), systems=remd() + "".join(states), steps=3)
    run_input(Path(), text, OURS)
    assert np.loadtxt("simulation.remd", ndmin=2).shape[1] == 3


def reweighting(model, atoms):
    frames = [atoms.copy() for _ in range(40)]
    for seed, frame in enumerate(frames):
        frame.rattle(0.05, seed=seed)
    ase.io.write("run.extxyz", frames)
    words = ["run.extxyz", "--models", model, "--driven-by", "mean", "-o", "scored.extxyz"]
    assert main(["score", *words]) == 0
    assert main(["reweight", "scored.extxyz", "--temperature", "300"]) == 0


ROUTES = {
    "ASE": in_ase,
    "i-PI": in_ipi,
    "LAMMPS": in_lammps,
    "swaps": swaps,
    "replica exchange": exchange,
    "reweighting": reweighting,
}


@pytest.mark.parametrize("route", ROUTES)
@pytest.mark.parametrize("kind", KINDS)
def test_runs(kind, route, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    model, elements = KINDS[kind](tmp_path)
    first, second = elements.split()
    atoms = bulk(first, "fcc", 4.1 if first == "Nb" else 3.6, cubic=True) * 2
    atoms.symbols[::2] = second
    atoms.rattle(0.05, seed=1)
    ase.io.write("start.xyz", atoms)
    ROUTES[route](model, atoms)
