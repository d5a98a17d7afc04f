"""Estimate the reference method's results for structures that only a cheap model has computed.

The cheap results are scaled, since foundation models are too soft, and the remaining difference is
fitted linearly. Such estimates only steady a fit: no error bar or verdict uses them.
"""

from __future__ import annotations

from collections.abc import Sequence

import numpy as np
from ase import Atoms
from ase.calculators.singlepoint import SinglePointCalculator

from ...base.arrays import Array
from ...models.dft.inputs import bare
from ...verification.difference import Features
from ...verification.sample import read_free_energy_eV

_ENERGY_WEIGHT_PER_A = 3.0
_VIRIAL_WEIGHT_PER_A = 0.1
_RIDGE = 1e-4
_SCALES = 0.5, 2.0  # limits of the factor, so that the cheap model's repulsion remains
_WEIGHT = 0.2  # of an estimate in a fit
_POOR_FORCE_PART = 0.2  # error of estimates that are no better than a fit without them
_KEPT_KEYS = "config_type", "displaced_A", "temperature_K"


def _list_numbers(result: Atoms) -> Array:
    """Return the energy, the trace of the virial or NaN, and the forces."""
    virial_eV = np.nan
    if "stress" in result.calc.results:
        virial_eV = -result.get_stress()[:3].sum() * result.get_volume()
    return np.r_[read_free_energy_eV(result), virial_eV, result.get_forces().ravel()]


class Transfer:
    """A fit to the results of both methods for the same structures.

    `force_error` is the rms error of its forces in these structures, over the rms force.
    """

    def __init__(self, cheap: Sequence[Atoms], reference: Sequence[Atoms]) -> None:
        self._features = Features(max(reversed(cheap), key=lambda atoms: len({*atoms.numbers})))
        self._elements = np.unique(np.concatenate([atoms.numbers for atoms in cheap]))
        before, after = (np.concatenate([*map(_list_numbers, x)]) for x in (cheap, reference))
        places = np.concatenate([np.arange(2 + 3 * len(atoms)) for atoms in cheap])
        is_force = places > 1
        ratio = np.linalg.norm(after[is_force]) / np.linalg.norm(before[is_force])
        self.scale = float(np.clip(ratio, *_SCALES))
        gaps = after - self.scale * before
        self._has_stress = bool(np.isfinite(gaps).all())
        weights = np.choose(places, [_ENERGY_WEIGHT_PER_A, _VIRIAL_WEIGHT_PER_A, 1.0], mode="clip")
        weights *= np.isfinite(gaps)
        design = weights[:, None] * np.vstack([*map(self._make_design, cheap)])
        sizes = np.sum(design[is_force] ** 2, axis=0)
        # a feature that these structures hardly have stays small; the zeros of energy are free
        sizes[: -len(self._elements)] += np.median(sizes)
        rows = np.vstack([design, np.diag(np.sqrt(_RIDGE * sizes))])
        values = np.r_[weights * np.nan_to_num(gaps), np.zeros(len(sizes))]
        self._coefficients = np.linalg.lstsq(rows, values, rcond=1e-12)[0]
        misses = (design @ self._coefficients - gaps)[is_force]
        self.force_error = float(np.linalg.norm(misses) / np.linalg.norm(after[is_force]))

    def _make_design(self, atoms: Atoms) -> Array:
        """Return the numbers of `_list_numbers` for each feature and each element's zero."""
        forces, virials = self._features.gradients(atoms)
        zeros = np.zeros((2 + len(forces), len(self._elements)))
        zeros[0] = np.sum(atoms.numbers[:, None] == self._elements, axis=0)
        return np.hstack([np.vstack([self._features.values(atoms), virials, forces]), zeros])

    def estimate_all(self, cheap: Sequence[Atoms], is_first_fit: bool) -> list[Atoms]:
        """Return the estimates that help a fit.

        Poor estimates of frames from runs would keep a committee far from the reference, so
        only the first fit gets them. The other structures still teach later fits the repulsion.
        """
        if is_first_fit or self.force_error <= _POOR_FORCE_PART:
            return [*map(self.estimate, cheap)]
        return [self.estimate(x, with_stress=False) for x in cheap if "temperature_K" not in x.info]

    def estimate(self, cheap: Atoms, with_stress: bool = True) -> Atoms:
        """Return a structure with the estimated results of the reference, and a low weight."""
        change = self._make_design(cheap) @ self._coefficients
        numbers = self.scale * _list_numbers(cheap) + change
        results = {"energy": numbers[0], "forces": numbers[2:].reshape(-1, 3)}
        if with_stress and self._has_stress:
            pressure_eV_A3 = change[1] / (3 * cheap.get_volume())
            results["stress"] = self.scale * cheap.get_stress() - np.repeat([pressure_eV_A3, 0], 3)
        info = {key: cheap.info[key] for key in _KEPT_KEYS if key in cheap.info}
        atoms = bare(cheap, config_weight=_WEIGHT, **info)
        atoms.calc = SinglePointCalculator(atoms, **results)
        return atoms
