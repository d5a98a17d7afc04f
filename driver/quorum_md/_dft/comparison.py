"""The comparison of a method's new results with those that were stored for it."""

from __future__ import annotations

from collections.abc import Sequence

import numpy as np
from ase import Atoms

from ..units import EV_A3_GPA
from .inputs import FINER_MESH, PURPOSE

# Largest differences of two results of one method, which are well below the errors of any fit.
_TOLERANCES = {"energy": (0.2, "meV per atom"), "forces": (0.005, "eV/Å"), "stress": (0.05, "GPa")}
_NOISE_FACTOR = 5.0  # on the range of repeated results; with three, noise exceeds it once in 70
_MOVED_EV_A = 0.05  # smaller forces are those of a perfect crystal
_THERMAL_EV_A = 0.5


def rank_for_comparison(results: Sequence[Atoms]) -> list[Atoms]:
    """Sort results so that the first is a small one with all elements and with thermal forces.

    Among equals the oldest comes first, as it also shows a change in the middle of a run.
    """

    def rank(atoms: Atoms) -> tuple[float, ...]:
        force_eV_A = min(np.abs(atoms.get_forces()).max(), _THERMAL_EV_A)
        return -len({*atoms.numbers}), force_eV_A < _MOVED_EV_A, len(atoms), -force_eV_A

    return sorted((x for x in results if x.info.get(PURPOSE) != FINER_MESH), key=rank)


def describe_differences(repeats: Sequence[Atoms], stored: Atoms) -> str:
    """Say in what new results of a structure differ from the stored one, beyond their scatter."""
    factors = {"energy": 1e3 / len(stored), "forces": 1.0, "stress": EV_A3_GPA}
    texts = []
    for name, (tolerance, unit) in _TOLERANCES.items():
        if all(name in x.calc.results for x in (stored, *repeats)):
            values = np.array([x.calc.results[name] for x in repeats])
            changes = factors[name] * (values - stored.calc.results[name])
            change = np.abs(changes.mean(axis=0)).max()
            if change > max(tolerance, _NOISE_FACTOR * np.ptp(changes, axis=0).max()):
                texts.append(f"the {name} by {change:.3g} {unit}")
    return ", ".join(texts)
