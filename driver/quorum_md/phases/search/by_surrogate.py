"""The screening of many crystals by a surrogate, which spares an expensive potential most steps.

The surrogate is fitted to the potential's results for the very cells that it is to relax. A
crystal is given up if the potential confirms that its relaxed cell lies far above the hull.
"""

from __future__ import annotations

import math
import tempfile
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import TYPE_CHECKING

import numpy as np
from ase import Atoms
from ase.stress import full_3x3_to_voigt_6_stress

from ...lammps.external import own_blas
from ...units import EV_A3_GPA
from .relaxation import MOST_STEPS, SCREENED_EV, KnownResults, Relaxation

if TYPE_CHECKING:
    from ...models import Potential

Calculate = Callable[[Sequence[Relaxation]], list[Atoms | None]]  # None where it fails
FEWEST_CRYSTALS = 30  # that are worth a fit
_NEIGHBOURS = 40  # within the cutoff
_EPOCHS = 30
_HIGHEST_EV = 1.5  # above the hull, of a cell that is fitted
_FAR_EV = 2 * SCREENED_EV  # above the hull: the potential relaxes only what may come so near


def screen_with_surrogate(
    relaxations: Sequence[Relaxation], known: Sequence[Atoms], calculate: Calculate, seed: int
) -> dict[Relaxation, Atoms]:
    """End the relaxations that stay far above the hull, and return the others' first results.

    `known` are earlier results of the potential, and `calculate` gives those of present cells.
    """
    starts = calculate(relaxations)
    pairs = [
        (relaxation, start)
        for relaxation, start in zip(relaxations, starts, strict=True)
        if start is not None
    ]
    labels = [
        start for relaxation, start in pairs if _measure_height_eV(relaxation, start) < _HIGHEST_EV
    ]
    trials = [
        Relaxation(
            relaxation.candidate, relaxation.fraction, relaxation.pressure_GPa, relaxation.hull_eV
        )
        for relaxation, _ in pairs
    ]
    _relax_together(trials, _fit_surrogate([*known, *labels], seed))
    firsts = {}
    for (relaxation, start), trial, end in zip(pairs, trials, calculate(trials), strict=True):
        is_far = False
        if end is not None and not trial.failure:
            ends_eV = _measure_height_eV(trial, end), trial.enthalpy_eV - trial.hull_eV
            lowest_eV = min(min(ends_eV) - np.ptp(ends_eV), _measure_height_eV(relaxation, start))
            is_far = lowest_eV > _FAR_EV
        if is_far:
            relaxation.take(start, is_last=True)
        else:  # the surrogate's own end may lie in another valley, so nothing continues from it
            firsts[relaxation] = start
    return firsts


def _measure_height_eV(relaxation: Relaxation, result: Atoms) -> float:
    """Return the enthalpy per atom of a result, above the hull that a relaxation knows."""
    work_eV = relaxation.pressure_GPa / EV_A3_GPA * result.get_volume()
    return float((result.get_potential_energy() + work_eV) / len(result) - relaxation.hull_eV)


def _fit_surrogate(labels: Sequence[Atoms], seed: int) -> Potential:
    with own_blas():
        from ...models import load_potential
        from ...models.density.fit import fit_potential
        from ...models.density.training import Training
    volume_A3 = np.median([atoms.get_volume() / len(atoms) for atoms in labels])
    result = fit_potential(
        labels,
        n_members=4,
        last_layer=True,
        threads=1,
        shown=True,
        seed=seed,
        cutoff_A=round(math.cbrt(3 * _NEIGHBOURS * volume_A3 / (4 * math.pi)), 1),
        n_hidden=32,
        n_mixed=12,
        training=Training(epochs=_EPOCHS),
    )
    with tempfile.TemporaryDirectory(prefix="quorum-") as folder:
        result.save(path := Path(folder, "screening.pt"))
        return load_potential(path)


def _relax_together(relaxations: Sequence[Relaxation], surrogate: Potential) -> None:
    """Relax crystals with one call of the surrogate for each step."""
    for step in range(1, MOST_STEPS + 1):
        running = [relaxation for relaxation in relaxations if relaxation.is_running]
        cells = [relaxation.atoms.copy() for relaxation in running]
        predictions = surrogate.evaluate(cells, virial=True, member_energies=False)
        for relaxation, cell, prediction in zip(running, cells, predictions, strict=True):
            assert prediction.virial_eV is not None
            stress = full_3x3_to_voigt_6_stress(-prediction.virial_eV / cell.get_volume())
            cell.calc = KnownResults(
                cell, energy=prediction.energy_eV, forces=prediction.forces_eV_A, stress=stress
            )
            relaxation.take(cell, step == MOST_STEPS)
