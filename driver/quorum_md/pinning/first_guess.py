"""The first temperature of a run with a goal, from short runs of a small crystal."""

from __future__ import annotations

import math
import tempfile
from pathlib import Path
from typing import Any

import numpy as np
from ase import Atoms

from ..base.progress_log import logger
from ..lammps.plain_run import PlainRun
from ..lammps.stability import change_in_trajectory
from ..lammps.superheating import guess_by_superheating_K, guess_of_melting_K
from .crystal import Box, frame_of, open_box
from .input import PinFile, read_force_field

_N_ATOMS = 200  # at least, unless the box has fewer
_STEPS = 1200
_FRAME_STEPS = 20
_STRAIN = 0.01  # of the lengths, for the bulk modulus


def guess_melting_K(file: PinFile, box: Box, comm: Any) -> float:
    """Estimate the melting point within some 15 %, by superheating a small piece of the crystal.

    `comm` is an MPI communicator with a single rank.
    """
    atoms = _cut_small_box(box)
    potential = read_force_field(file)
    pressure_GPa = file.settings.state.pressure_GPa
    cell_freedom = "volume" if box.cubic else "edges"
    logger.info(f"heating {len(atoms)} atoms of the crystal, for a first temperature")
    with tempfile.TemporaryDirectory(prefix="quorum-pin-") as folder:

        def stays_solid(kelvin: float) -> bool:
            """Run the small crystal briefly at a temperature; return whether it stays intact."""
            state = kelvin, pressure_GPa, cell_freedom, file.settings.run.seeds[0] + 1
            lengths = _STEPS, _FRAME_STEPS, 2 * kelvin
            run = PlainRun(potential, Path(folder, "crystal"), atoms, *state, *lengths, comm=comm)
            dump = run.stem.with_suffix(".dump")
            return not (run.run("the crystal") or change_in_trajectory(dump, atoms, False, True))

        rough_K = guess_of_melting_K(_measure_bulk_energy_eV(file, atoms))
        return guess_by_superheating_K(stays_solid, rough_K)


def _cut_small_box(box: Box) -> Atoms:
    """Cut a nearly cubic crystal of whole cells out of the box, for short trial runs.

    It has at least `_N_ATOMS` atoms, unless an edge of the box is too short for that.
    """
    edge_A = np.cbrt(_N_ATOMS * box.atoms.get_volume() / len(box.atoms))
    repeats = np.minimum([math.ceil(edge_A / x) for x in box.cell], box.repeats)
    lengths_A = repeats * box.cell
    atoms = box.atoms[(box.atoms.positions + 1e-4 < lengths_A).all(axis=1)]
    atoms.set_cell(lengths_A)
    return atoms


def _measure_bulk_energy_eV(file: PinFile, atoms: Atoms) -> float:
    """Return the bulk modulus times the volume per atom of a static crystal, in eV.

    LAMMPS relaxes the volume of `atoms` at the pressure of the run. The result comes from the
    curvature of the energy when all lengths change by ±1 %.
    """
    with open_box(file, frame_of(file, atoms)) as filled:
        filled.relax_volume(file.settings.state.pressure_GPa, is_guess=False)
        cell_A = filled.cell_A
        energies_eV = []
        for strain in (-_STRAIN, 0.0, _STRAIN):
            filled.set_cell((1 + strain) * cell_A)
            energies_eV.append(filled.set_up())
    return abs(float(np.diff(energies_eV, n=2)[0])) / (3 * _STRAIN) ** 2 / len(atoms)
