"""Frames for DFT that `frames_to_label` chooses, against frames taken at random.

The Stillinger-Weber potential of silicon stands for DFT, so that the lattice parameter at 300 K is
known. A committee is fitted to 21 structures. The last frames of 12 short runs are added: the first
12 of 36, or those that take most from the model error of the lattice parameter. Printed for both:
errors on 48 other structures, the model error of the lattice parameter, and how far off it is.

    python -P tests/benchmarks/chosen_frames.py [--seeds 4]
"""

import argparse
import tempfile
import warnings
from pathlib import Path

import numpy as np
from ase.build import bulk
from ase.calculators.lammpslib import LAMMPSlib
from ase.calculators.singlepoint import SinglePointCalculator
from mpi4py import MPI  # noqa: F401

import lammps
from quorum_md.averages.reliability import frames_to_label
from quorum_md.learning.averages.input import Dynamics
from quorum_md.learning.averages.runs.averaged import LammpsRun
from quorum_md.learning.averages.runs.snapshots import snapshot
from quorum_md.learning.common.cells import (
    disordered,
    large_cell,
    near_structures,
    scaled,
    small_cells,
)
from quorum_md.learning.common.committee import Conditions
from quorum_md.models import load_potential
from quorum_md.models.density.fit import fit_potential
from quorum_md.models.density.training import Training

FILE = Path(lammps.__file__).parent / "share" / "lammps" / "potentials" / "Si.sw"
N_RUNS, N_ADDED, KELVIN = 36, 12, 300.0
TRUTH_A = 5.43744  # 64 atoms, 0.6 ns


def label(atoms):
    """A copy with energy, forces and stress."""
    commands = ["pair_style sw", f"pair_coeff * * {FILE} Si"]
    copy = atoms.copy()
    atoms.calc = LAMMPSlib(lmpcmds=commands, atom_types={"Si": 1}, log_file=None)
    results = {"energy": atoms.get_potential_energy(), "forces": atoms.get_forces()}
    copy.calc = SinglePointCalculator(copy, **results, stress=atoms.get_stress())
    return copy


def fitted(folder, name, data, held_out, seed):
    """A committee in a file, and its errors on the held-out structures."""
    n_members, training = min(16, len(data) // 2), Training(epochs=60)
    how = {"n_members": n_members, "training": training, "seed": seed, "held_out_fraction": 0.0}
    result = fit_potential(data, held_out=held_out, **how)
    result.save(folder / f"{name}.pt")
    return folder / f"{name}.pt", result.report


def lattice(folder, model, crystal, seed):
    """The lattice parameter by all members."""
    potential = load_potential(model)
    state = Conditions(KELVIN, 0.0, 1.0, potential.n_members)
    place, name = folder / f"{model.stem}-run", "lattice_parameter:diamond"
    run = LammpsRun(place, model, crystal, state, Dynamics(seed=seed), name)
    run.go_on(10_000)
    return run.value()


def main(n_seeds):
    warnings.simplefilter("ignore")
    cell = bulk("Si", a=5.431)
    cells, crystal = small_cells(cell, 8), large_cell(cell, 64)
    print("seed  frames   meV/atom   eV/Å   ± model/mÅ   off/mÅ")
    for seed in range(n_seeds):
        rng = np.random.default_rng(seed)
        folder = Path(tempfile.mkdtemp())
        perfect = [scaled(cells[0], 1 + x) for x in np.linspace(-0.03, 0.03, 7)]
        data = [*perfect, *near_structures(cells[0], 5, rng), *disordered(cells, 9, rng)]
        data = [label(atoms) for atoms in data]
        path, _ = fitted(folder, "start", data, None, seed)

        def last_frames(n, path=path, rng=rng):
            potential = load_potential(path)
            kelvins = KELVIN * rng.uniform(1.0, 1.2, n)
            places = rng.integers(len(cells), size=n)
            return [
                snapshot(
                    potential, cells[k], Conditions(t, 0.0, 0.1, potential.n_members), 2.0, rng
                )
                for k, t in zip(places, kelvins, strict=True)
            ]

        held_out = [label(atoms) for atoms in last_frames(48)]
        frames = last_frames(N_RUNS)
        averages = np.array(lattice(folder, path, crystal, seed).members)
        energies = [x.member_energies_eV for x in load_potential(path).evaluate(frames)]
        chosen, _ = frames_to_label(averages, np.array(energies), N_ADDED)
        for name, rows in (("random", range(N_ADDED)), ("chosen", chosen)):
            more = [label(frames[k]) for k in rows]
            model, (report, *_) = fitted(folder, name, data + more, held_out, seed)
            result = lattice(folder, model, crystal, seed)
            errors = f"{report.energy_rmse_meV:8.2f}   {report.force_rmse_eV_A:.3f}"
            off_mA = 1e3 * (result.mean - TRUTH_A)
            print(f"{seed:4}  {name}   {errors}   {1e3 * result.model_error:10.2f}   {off_mA:6.2f}")


if __name__ == "__main__":
    parser = argparse.ArgumentParser()
    parser.add_argument("--seeds", type=int, default=4)
    main(parser.parse_args().seeds)
