"""Start structures and inputs of i-PI for water, made from those of `quorum new water`."""

import re
import subprocess
import sys
from pathlib import Path

import ase.io
from ase import Atoms

HERE = Path(__file__).resolve().parent
TEMPLATES = HERE.parents[1] / "inputs" / "ipi"
QUORUM = [sys.executable, "-m", "quorum_md.cli"]
LMP = Path(sys.executable).with_name("lmp")
HYDROGEN_DA = {"H2O": 1.00794, "D2O": 2.014102}


def call(folder: Path, *words: object) -> None:
    """Run a command in a folder. If it fails, it has said why, and the program ends."""
    command = [str(word) for word in words]
    if subprocess.run(command, cwd=folder, stdout=subprocess.DEVNULL).returncode:
        sys.exit(f"error: {' '.join(command)} has failed in {folder}")


def lammps(folder: Path, script: str, atoms: Atoms, *options: object, **variables: object) -> None:
    """Run a script of this example, whose start.data has these atoms."""
    folder.mkdir(parents=True, exist_ok=True)
    ase.io.write(folder / "start.data", atoms, format="lammps-data", specorder=["H", "O"])
    words = [word for pair in variables.items() for word in ("-var", *pair)]
    call(folder, LMP, "-in", HERE / script, *options, *words)


def write_input(folder: Path, atoms: Atoms, isotopes: str, **changes: object) -> None:
    """Write water.xml and water.xyz. *changes* give the keys of `patterns` other values."""
    patterns = {
        "model": r"(?<=model: )water",
        "temperature": r"(?<='kelvin'> )300",
        "pressure": r"(?<='bar'> )1",
        "beads": r"(?<=nbeads=')32|(?<=<batch_size> )32",
        "steps": r"(?<=<total_steps> )\d+",
        "stride": r"(?<='pos' stride=')\d+",
        "seed": r"(?<=<seed> )\d+",
        "thermostat": r"(?<=mode=')pile_g",
        "barostat": r"(?<=mode=')isotropic",
        "ensemble": r"(?<=<dynamics mode=')npt",
    }
    text = (TEMPLATES / "water.xml").read_text(encoding="utf-8")
    for name, value in changes.items():
        text, n = re.subn(patterns[name], str(value), text)
        assert n, f"water.xml has no {name}"
    atoms = Atoms(atoms.numbers, atoms.positions, cell=atoms.cell, pbc=True)
    atoms.set_masses([HYDROGEN_DA[isotopes] if z == 1 else None for z in atoms.numbers])
    folder.mkdir(parents=True, exist_ok=True)
    ase.io.write(folder / "water.xyz", atoms)
    (folder / "water.xml").write_text(text, encoding="utf-8")
