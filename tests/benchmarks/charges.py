"""Cost of charges: time of a step of rock salt with them, over that of the same network without.

The network has the default sizes and 32 members, random weights and a cutoff of 6 Å. The two are
timed in turns, with one thread; the least processor time counts.

    python tests/benchmarks/charges.py
"""

import sys
import tempfile
import time
from functools import partial
from pathlib import Path

import numpy as np
from ase.build import bulk
from ase.io import write
from metatomic.torch import ModelMetadata

sys.path.pop(0)  # lammps.py of this folder would hide LAMMPS
sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
from density_models import random_potential
from lammps import lammps
from quorum_md.models import load_potential
from quorum_md.models.committee import save
from quorum_md.models.density._charged import export_with_charges
from quorum_md.models.density.charge_fit import by_number

ROUNDS, STEPS = 4, 5


def model_file(path, charges_e):
    potential = random_potential([11, 17], 32, (8, 2, 16, 8, (64, 64)), 6.0)
    save(export_with_charges(potential, [11, 17], ModelMetadata(), "float32", charges_e), path)
    return path


def in_python(model, atoms):
    potential = load_potential(model)
    return lambda: [potential.evaluate(atoms, virial=True) for _ in range(STEPS)]


def in_lammps(model, atoms, accuracy="1e-5", keywords=""):
    data = model.with_suffix(".data")
    options = {"specorder": ["Na", "Cl"], "masses": True, "atom_style": "charge"}
    write(data, atoms, format="lammps-data", parallel=False, **options)
    lmp = lammps(cmdargs=["-screen", "none", "-log", "none"])
    lmp.commands_list(["units metal", "atom_style charge", f"read_data {data}", "neighbor 1 bin"])
    is_charged = model.stem == "charged"
    lmp.command(f"pair_style quorum {model} outside ignore {keywords if is_charged else ''}")
    lmp.command("pair_coeff * * Na Cl")
    lmp.commands_list([f"kspace_style pppm {accuracy}"] * is_charged + ["run 0"])
    return lambda: lmp.command(f"run {STEPS} pre no post no")


def least_s(*works):
    """Time of one step of each."""
    times = np.zeros((ROUNDS, len(works)))
    for index in np.ndindex(times.shape):
        begun = time.process_time()
        works[index[1]]()
        times[index] = time.process_time() - begun
    return times.min(axis=0) / STEPS


ENGINES = {
    "LAMMPS, pppm 1e-5": in_lammps,
    "LAMMPS, pppm 1e-4": partial(in_lammps, accuracy="1e-4"),
    "ASE and i-PI": in_python,
}

if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as folder:
        plain = model_file(Path(folder, "plain.pt"), None)
        charged = model_file(Path(folder, "charged.pt"), by_number({"Na": 1.0, "Cl": -1.0}))
        print("engine               ions   µs per ion without   with   ratio")
        for n_cells in (3, 6, 9):
            atoms = bulk("NaCl", "rocksalt", a=5.9, cubic=True) * n_cells
            atoms.rattle(0.2)
            for name, engine in ENGINES.items():
                a, b = 1e6 * least_s(engine(plain, atoms), engine(charged, atoms)) / len(atoms)
                print(f"{name:18} {len(atoms):6} {a:20.1f} {b:6.1f} {b / a:7.1f}")
