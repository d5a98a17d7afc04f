"""Checks of forces and stress against the energy, and of the energy against the size."""

from __future__ import annotations

import math
import time
from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Any

import numpy as np
from ase import Atoms

from ...base.arrays import Array, Integers
from ...units import BOHR_A, EV_A3_GPA, HARTREE_EV
from ..potential import Potential

if TYPE_CHECKING:
    from ..potential import Potential


# --------------------------------------------------------------------------------------------------
# Tests of what a model returns: its stress against its energy, and its energy against its size.
#
# Each takes a few evaluations, by any engine, and returns a sentence on the fault or "".

_STRAIN = 0.01  # of the logarithm of the lengths, to either side
# Share of the change of the energy that the work may miss. A jump at the cutoff stays below it.
_MOST_MISSED = 0.4
_ROUNDING = 3e-6  # relative, of an energy in single precision
_LEAST_WORK_EV = 1e-5  # per atom
_MOST_SIZE_EFFECT_EV = 2e-3  # per atom
_STRESS_UNITS = {  # the number of each in 1 eV/Å³
    "GPa": EV_A3_GPA,
    "kbar": 10 * EV_A3_GPA,
    "bar": 1e4 * EV_A3_GPA,
    "Hartree/Bohr³": BOHR_A**3 / HARTREE_EV,
}


def describe_wrong_stress(evaluate: Callable[[float], tuple[float, float]]) -> str:
    """Compare the work of the stress with the change of the energy, in compression and tension.

    `evaluate` gets a factor on all lengths, and returns the energy and 3PV in eV per atom.
    """
    strains = np.linspace(-_STRAIN, _STRAIN, 5)
    energies_eV, virials_eV = np.transpose([evaluate(math.exp(x)) for x in strains])
    changes_eV = np.diff(energies_eV[::2])
    works_eV = -_STRAIN / 6 * (virials_eV[:-1:2] + 4 * virials_eV[1::2] + virials_eV[2::2])
    allowed_eV = _MOST_MISSED * abs(changes_eV).sum() + _LEAST_WORK_EV
    allowed_eV += _ROUNDING * abs(energies_eV).max()
    if not abs(works_eV - changes_eV).sum() > allowed_eV:  # also if it has no stress
        return ""
    factor = works_eV @ changes_eV / (changes_eV @ changes_eV or math.nan)
    units = (name for name, x in _STRESS_UNITS.items() if abs(abs(factor) / x - 1) < 0.1)
    cause = "".join(f", as if it were in {name}" for name in units)
    rounded = float(f"{factor:.2g}") + 0.0  # without an exponent, and without -0
    return (
        f"its stress is {rounded:g} times the slope of its energy{cause}; let the calculator "
        "return eV/Å³ with the sign of ASE (MatGL and DIEP have stress_unit for that)"
    )


def describe_wrong_size(energy_eV: float, doubled_eV: float) -> str:
    """Compare the energies per atom of a periodic cell and of the same crystal in two cells."""
    if abs(doubled_eV - energy_eV) <= _MOST_SIZE_EFFECT_EV + _ROUNDING * abs(energy_eV):
        return ""
    return (
        f"its energy per atom is {energy_eV:.6g} eV, but {doubled_eV:.6g} eV in a doubled cell; "
        "update the calculator, or wrap it so that it starts anew for another number of atoms"
    )


def check_stress(potential: Potential, atoms: Atoms) -> str:
    """Return `describe_wrong_stress` for a potential; "" without a stress or a periodic cell."""

    def evaluate(factor: float) -> tuple[float, float]:
        scaled = atoms.copy()
        scaled.set_cell(factor * atoms.cell.array, scale_atoms=True)
        (found,) = potential.evaluate(scaled, virial=True)
        assert found.virial_eV is not None
        return found.energy_eV / len(atoms), float(np.trace(found.virial_eV)) / len(atoms)

    return describe_wrong_stress(evaluate) if potential.has_virial and atoms.pbc.all() else ""


def check_size(potential: Potential, atoms: Atoms) -> str:
    """Return `describe_wrong_size` for a potential; "" for a cell that is open or charged."""
    if not atoms.pbc.all() or atoms.info.get("charge") or atoms.info.get("spin", 1) > 1:
        return ""
    cells = atoms, atoms * (2, 1, 1)
    return describe_wrong_size(
        *(potential.evaluate(x, forces=False)[0].energy_eV / len(x) for x in cells)
    )


# --------------------------------------------------------------------------------------------------
# Checks of a potential's forces and virial against finite differences of its energy.


def finite_difference_forces(
    potential: Potential, atoms: Atoms, indices: Integers, step_A: float
) -> Array:
    """(len(indices), 3) forces on the chosen atoms by central differences of the energy."""
    moves = []
    for i in indices:
        for axis in range(3):
            moves.append((np.zeros((len(atoms), 3)), np.zeros((3, 3))))
            moves[-1][0][i, axis] = 1.0
    return -slopes(potential, atoms, moves, step_A).reshape(-1, 3)


def finite_difference_virial(potential: Potential, atoms: Atoms, step: float) -> Array:
    """(3, 3) virial −dE/dε by central differences over symmetric strains of size ``step``."""
    rows, columns = np.triu_indices(3)
    unit = np.eye(3)[rows][:, :, None] * np.eye(3)[columns][:, None]
    strains = (unit + unit.swapaxes(1, 2)) / 2
    moves = [(atoms.positions @ strain, atoms.cell.array @ strain) for strain in strains]
    virial = np.zeros((3, 3))
    virial[rows, columns] = virial[columns, rows] = -slopes(potential, atoms, moves, step)
    return virial


def slopes(
    potential: Potential, atoms: Atoms, moves: Sequence[tuple[Array, Array]], step: float
) -> Array:
    """Slopes of the energy along moves of positions and cell, with errors of O(step⁴)."""
    moved = []
    for positions, cell in moves:
        for n in (1, -1, 2, -2):
            moved.append(atoms.copy())
            moved[-1].positions += n * step * positions
            moved[-1].cell += n * step * cell
    batch = max(1, 4096 // len(atoms))
    energies: list[float] = []
    for start in range(0, len(moved), batch):
        chunk = moved[start : start + batch]
        energies += [p.energy_eV for p in potential.evaluate(chunk, forces=False)]
    e = np.array(energies).reshape(-1, 4)
    return (8 * (e[:, 0] - e[:, 1]) - (e[:, 2] - e[:, 3])) / (12 * step)


def check_model(potential: Potential, reference: Potential, atoms: Atoms) -> dict[str, Any]:
    """Check speed, virial and forces of a potential for a structure.

    Forces are checked on up to 20 atoms, or fewer if the model is slow.

    Args:
        potential: the potential whose speed is measured
        reference: the same potential in double precision, for numerical derivatives; in single
            precision they would only show rounding errors

    Returns:
        Numbers by their names with units; None for those that do not exist.
    """
    times = []
    prediction = potential.evaluate([atoms])[0]
    for shift_A in 1e-3 * np.arange(1, 8):  # ASE calculators remember results for equal positions
        moved = atoms.copy()
        moved.positions += shift_A
        start = time.perf_counter()
        potential.evaluate([moved])
        times.append(time.perf_counter() - start)
    periodic = bool(all(atoms.pbc)) and reference.has_virial
    exact = reference.evaluate([atoms], virial=periodic)[0]
    assert exact.forces_eV_A is not None
    # as many atoms as take 20 s, with 12 energies for each
    n_chosen = int(np.clip(20.0 / (12 * min(times)), 2, 20))
    chosen = np.sort(np.random.default_rng(0).permutation(len(atoms))[:n_chosen])
    numeric = finite_difference_forces(reference, atoms, chosen, 1e-3)
    force_error = float(np.abs(numeric - exact.forces_eV_A[chosen]).max())
    virial_error = math.nan
    if exact.virial_eV is not None:
        numeric = finite_difference_virial(reference, atoms, 1e-3)
        virial_error = float(np.abs(numeric - exact.virial_eV).max())
    results = {
        "n_atoms": len(atoms),
        "n_members": potential.n_members,
        "interaction_range_A": potential.interaction_range_A,
        "energy_eV": prediction.energy_eV,
        "spread_eV": prediction.spread_eV,
        "max_force_error_eV_A": force_error,
        "max_virial_error_eV": virial_error,
        "time_per_atom_us": 1e6 * min(times[2:]) / len(atoms),  # the first two warm up
    }
    return {name: value if math.isfinite(value) else None for name, value in results.items()}
