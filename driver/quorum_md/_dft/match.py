"""A result of DFT in the order and the cell of its input.

Codes wrap atoms into the cell, sort them by element, and may turn the cell or take other edges.
"""

from __future__ import annotations

import numpy as np
from ase import Atoms
from ase.calculators.singlepoint import SinglePointCalculator
from ase.stress import full_3x3_to_voigt_6_stress, voigt_6_to_full_3x3_stress

from ..arrays import Array, Integers
from ..errors import QuorumError

SAME_A = 1e-3  # largest distance between two statements of one position
_OTHER = "the output has another structure than the input"


def matched(asked: Atoms, result: Atoms) -> Atoms:
    """A copy of `asked` with the results of `result`, which is the same structure in any form.

    Raises `QuorumError`, with what differs, if it is another structure.
    """
    if sorted(asked.numbers) != sorted(result.numbers):
        formulas = result.get_chemical_formula(), asked.get_chemical_formula()
        raise QuorumError(f"{_OTHER}: {formulas[0]} in place of {formulas[1]}")
    rotation = _rotation(asked, result)
    order, distances_A = nearest_atoms(asked, result.numbers, result.positions @ rotation)
    if not distances_A.max() <= SAME_A or len(set(order)) < len(order):
        atom = int(np.argmax(distances_A))
        raise QuorumError(f"{_OTHER}: atom {atom} has moved by {distances_A[atom]:.3g} Å")
    results = dict(result.calc.results if result.calc else {})
    for name in {"forces", "magmoms"} & results.keys():
        results[name] = np.asarray(results[name])[order]
    if "forces" in results:
        results["forces"] = results["forces"] @ rotation
    if "stress" in results:
        stress = rotation.T @ voigt_6_to_full_3x3_stress(results["stress"]) @ rotation
        results["stress"] = full_3x3_to_voigt_6_stress(stress)
    labelled = asked.copy()
    labelled.calc = SinglePointCalculator(labelled, **results)
    return labelled


def nearest_atoms(atoms: Atoms, numbers: Integers, positions_A: Array) -> tuple[Integers, Array]:
    """For each atom the nearest of these positions that has its element, and their distance in Å.

    Periodic images count. Only distances well below the size of the cell are exact.
    """
    cell = atoms.cell.complete().array
    inverse, order, distances_A = np.linalg.inv(cell), [], []
    for number, position_A in zip(atoms.numbers, atoms.positions, strict=True):
        steps = (positions_A - position_A) @ inverse
        lengths_A = np.linalg.norm((steps - np.rint(steps) * atoms.pbc) @ cell, axis=1)
        lengths_A[numbers != number] = np.inf
        order.append(np.argmin(lengths_A))
        distances_A.append(lengths_A[order[-1]])
    return np.array(order), np.array(distances_A)


def _rotation(asked: Atoms, result: Atoms) -> Array:
    """The matrix that turns vectors of the result into those of the input."""
    if result.cell.rank < 3 or not asked.pbc.all():  # the output does not repeat the cell
        return np.eye(3)
    own, other = asked.cell.array, result.cell.array
    steps = np.rint(other @ np.linalg.inv(own))
    if round(abs(np.linalg.det(steps))) == 1 and np.abs(steps @ own - other).max() <= SAME_A:
        return np.eye(3)
    left, _, right = np.linalg.svd(other.T @ own)
    if np.abs(other @ left @ right - own).max() <= SAME_A:
        return np.asarray(left @ right)
    raise QuorumError(f"{_OTHER}: its cell differs by {np.abs(other - own).max():.3g} Å")
