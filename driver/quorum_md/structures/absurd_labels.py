"""Single labels that cannot be right, such as a spike of one force or the energy of a failed SCF.

A large force is real where atoms are close, and a real difference in energy or stress comes with
one in the forces. So a structure that a model merely describes badly is not absurd.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

import numpy as np
from ase import Atoms

from ..base.arrays import Array, Integers
from ..neighbours import find_pairs
from ..units import EV_A3_GPA
from .consistency import get_stress_tensor, is_sound
from .labels import groups_of
from .outliers import DOUBT
from .short_fit import MOST_ATOMS, short_fit

FEWEST = 10  # structures among which one can stand out
_FORCE_FACTOR = 4.0  # on the usual largest force of atoms that are as close to a neighbour
_CLOSER = 0.97  # factor within which two distances count as equal
_REACH_A = 4.0
_DEVIATIONS = 10.0  # of an energy or a virial, in its robust scatter
_LENGTH_A = 0.1  # times the norm of the forces, it gives about the thermal scatter of the energy
_MOST_MISS = 2.0  # of the forces over their median, in a structure with an absurd energy or stress
_NOISE_EV = 5e-3  # of a short fit's energies per atom, for forces of 1 eV/Å
_LEAST_GPA = 10.0  # of an absurd stress without a model


class Miss(NamedTuple):
    """A label less the prediction of a model."""

    structure: Atoms
    energy_eV: float
    virial_eV: float  # NaN if it is not known
    forces_eV_A: Array  # (N, 3)
    model_forces_eV_A: Array  # (N, 3)


def find_absurd_misses(misses: Sequence[Miss]) -> dict[int, str]:
    """Return the index and the fault of each absurd label, among frames of one state."""
    if len(misses) < FEWEST:
        return {}
    structures, energies_eV, virials_eV, missed, forces = zip(*misses, strict=True)
    largest_eV_A = float(np.linalg.norm(forces, axis=-1).max())
    faults = _find_spikes(structures, missed, largest_eV_A)
    errors = np.linalg.norm(missed, axis=(1, 2))
    least_eV = _LENGTH_A * np.median(np.linalg.norm(forces, axis=(1, 2)))
    # a virial is about ten times as sensitive as the energy
    for name, values_eV, factor in ("energy", energies_eV, 1), ("virial", virials_eV, 10):
        off_eV = values_eV - np.median(values_eV)
        is_far = np.abs(off_eV) > max(_DEVIATIONS * _measure_scatter(off_eV), factor * least_eV)
        for k in np.flatnonzero(is_far & (errors <= _MOST_MISS * np.median(errors))).tolist():
            faults[k] = f"its {name} is off by {off_eV[k]:.3g} eV, although its forces are usual"
    return _keep_if_rare(faults, len(misses))


def find_absurd_labels(results: Sequence[Atoms]) -> dict[int, str]:
    """Return the index and the fault of each absurd label, among data for a fit."""
    usable = [k for k, x in enumerate(results) if 1 < len(x) <= MOST_ATOMS and is_sound(x)]
    if len(usable) < FEWEST:
        return {}
    frames = [results[k] for k in usable]
    forces = [x.calc.results["forces"] for x in frames]
    usual_eV_A = np.quantile([np.linalg.norm(x, axis=1).max() for x in forces], 0.5)
    faults = _find_stresses(frames) | _find_spikes(frames, forces, float(usual_eV_A))
    sound = [k for k in range(len(frames)) if k not in faults]
    faults |= {sound[k]: x for k, x in _find_energy([frames[k] for k in sound]).items()}
    return {usable[k]: x for k, x in _keep_if_rare(faults, len(frames)).items()}


def _keep_if_rare(faults: dict[int, str], n_labels: int) -> dict[int, str]:
    """Return no faults if they are so many that they rather show something real."""
    return faults if len(faults) <= n_labels // FEWEST else {}


def _measure_scatter(deviations: Array) -> float:
    """Return the standard deviation of a normal distribution with the same median deviation."""
    return float(1.48 * np.median(np.abs(deviations)))


def _measure_contacts_A(atoms: Atoms, elements: Integers) -> Array:
    """Return the distances (N, S) of each atom from the nearest one of each element."""
    i, j, distances_A = find_pairs(atoms, _REACH_A)
    contacts_A = np.full((len(atoms), len(elements)), _REACH_A)
    np.minimum.at(contacts_A, (i, np.searchsorted(elements, atoms.numbers[j])), distances_A)
    return contacts_A


def _find_spikes(
    structures: Sequence[Atoms], forces_eV_A: Sequence[Array], least_eV_A: float
) -> dict[int, str]:
    """Return the structures with a force far above those of like atoms in the other ones."""
    sizes_eV_A = np.linalg.norm(np.concatenate(forces_eV_A), axis=1)
    if sizes_eV_A.max() <= least_eV_A:
        return {}
    numbers = np.concatenate([x.numbers for x in structures])
    owners = np.repeat(np.arange(len(structures)), [len(x) for x in structures])
    contacts_A = np.concatenate([_measure_contacts_A(x, np.unique(numbers)) for x in structures])
    faults = {}
    for k in np.unique(owners[sizes_eV_A > least_eV_A]).tolist():
        atom = int(np.argmax(sizes_eV_A * (owners == k)))
        is_alike = (numbers == numbers[atom]) & (owners != k)
        # for each element, some like atoms must show what so close a neighbour does
        is_as_close = is_alike[:, None] & (_CLOSER * contacts_A <= contacts_A[atom])
        is_alike &= (contacts_A > _CLOSER**2 * contacts_A[atom]).all(axis=1)
        if min(len(np.unique(owners[x])) for x in is_as_close.T) < FEWEST // 2:
            continue
        largest_eV_A = np.zeros(len(structures))
        np.maximum.at(largest_eV_A, owners[is_alike], sizes_eV_A[is_alike])
        usual_eV_A = np.sort(largest_eV_A)[-2]  # another label may be absurd too
        if np.count_nonzero(largest_eV_A) >= FEWEST // 2:
            if sizes_eV_A[atom] > max(_FORCE_FACTOR * usual_eV_A, least_eV_A):
                faults[k] = (
                    f"the force on atom {atom - np.argmax(owners == k)} is off by "
                    f"{sizes_eV_A[atom]:.3g} eV/Å, although no neighbour is unusually close"
                )
    return faults


def _find_stresses(frames: Sequence[Atoms]) -> dict[int, str]:
    """Return the structures with a stress far above that of all others with such forces."""
    tensors = [get_stress_tensor(x) for x in frames]
    sizes_GPa = EV_A3_GPA * np.array([0.0 if x is None else np.abs(x).max() for x in tensors])
    forces_eV_A = np.array([x.calc.results["forces"].std() for x in frames])
    worst = int(sizes_GPa.argmax())
    others_GPa = np.delete(sizes_GPa, worst)
    is_far = sizes_GPa[worst] > max(_FORCE_FACTOR * others_GPa.max(), _LEAST_GPA)
    has_usual_forces = 0 < forces_eV_A[worst] < _MOST_MISS * np.delete(forces_eV_A, worst).max()
    is_dense = _find_density(frames[worst]) > 1.1 * np.quantile([*map(_find_density, frames)], 0.9)
    if is_far and others_GPa.any() and has_usual_forces and not is_dense:
        return {worst: f"its stress is {sizes_GPa[worst]:.3g} GPa, although its forces are usual"}
    return {}


def _find_density(atoms: Atoms) -> float:
    return len(atoms) / atoms.cell.volume if atoms.pbc.all() else 0.0


def _find_energy(frames: Sequence[Atoms]) -> dict[int, str]:
    """Return the structure whose energy contradicts a short fit to all else, if there is one."""
    if len(frames) < FEWEST or (fit := short_fit(frames)) is None:
        return {}
    n_atoms = np.array([len(x) for x in frames])
    forces_eV_A = np.array([x.calc.results["forces"].std() for x in frames])
    off_eV = [x.calc.results["energy"] for x in frames] / n_atoms - fit.energy_terms @ fit.weights
    elements = np.unique(np.concatenate([x.numbers for x in frames]))
    shares = np.array([(x.numbers[:, None] == elements).mean(axis=0) for x in frames])
    off_eV -= shares @ np.linalg.lstsq(shares, off_eV, rcond=1e-8)[0]
    kinds = np.array(groups_of(frames))
    changes_eV = DOUBT * fit.energy_terms @ fit.freedom
    # each element and each kind of structures has a zero of its own, within about 1 eV
    covariance = changes_eV @ changes_eV.T + 1e2 * shares @ shares.T + (kinds[:, None] == kinds)
    covariance += np.diag((_NOISE_EV * np.hypot(0.3, forces_eV_A)) ** 2)

    def predict_each(rows: Integers) -> tuple[Array, Array]:
        """Return the miss of each energy by a fit to the others, and that over its error."""
        precision = np.linalg.inv(covariance[np.ix_(rows, rows)])
        misses_eV = precision @ off_eV[rows] / np.diag(precision)
        return misses_eV, misses_eV * np.sqrt(np.diag(precision))

    every = np.arange(len(frames))
    misses_eV, scores = predict_each(every)
    worst = int(np.abs(scores).argmax())
    of_others = predict_each(np.delete(every, worst))[1]
    usual = max(_measure_scatter(of_others), np.abs(of_others).max() / _FORCE_FACTOR, 1.0)
    miss_eV = misses_eV[worst] * n_atoms[worst]
    least_eV = _LENGTH_A * np.sqrt(3 * n_atoms[worst]) * forces_eV_A[worst]
    has_usual_forces = fit.force_errors[worst] < _MOST_MISS * np.median(fit.force_errors)
    if abs(scores[worst]) > _DEVIATIONS * usual and abs(miss_eV) > least_eV and has_usual_forces:
        return {worst: f"its energy is off by {miss_eV:.3g} eV, although its forces are usual"}
    return {}
