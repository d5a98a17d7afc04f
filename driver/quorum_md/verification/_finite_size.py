"""The finite-size correction of ΔG = G_reference − G_model of a small cell.

A small cell has other pair and triplet correlations than the bulk, so the model errs by another
amount in it. The fit g of ΔV is therefore averaged over a run of a supercell, which needs no
calculation of the reference. Only the residual ΔV − g keeps its finite-size error.
"""

from __future__ import annotations

from collections.abc import Sequence

import numpy as np

from ..errors import few
from ._difference import Difference
from ._sample import Sample
from ._shifts import Shift

# Finite-size errors, from the energies of large boxes in docs/theory/perturbation.md:
_RESIDUAL_PART = 0.4  # of a mean, over the standard deviation in the small cell
_SECOND_ORDER_PART = 0.15  # of the second cumulant of g, over its value


def can_correct_size(sample: Sample, difference: Difference) -> bool:
    """Return whether a cell has both a run of its supercell and a fit of ΔV."""
    return sample.supercell is not None and difference.fold_weights is not None


def compute_size_correction(sample: Sample, difference: Difference) -> Shift:
    """Return the mean of g in the supercell minus that in the small cell, in eV per small cell.

    The error of the fit is a jackknife over its folds. That of the run follows from the scatter of
    the independent small runs, which also shows disorder that is frozen within one run.
    It is at least that of uncorrelated frames of the supercell.
    """
    supercell = sample.supercell
    weights = difference.fold_weights
    assert supercell is not None and weights is not None
    series_eV = (sample.supercell_features - sample.feature_table.mean(axis=0)) @ weights.T
    changes_eV = series_eV.mean(axis=0)
    parts_eV = (changes_eV - changes_eV.mean()) * np.sqrt(1 - 1 / len(weights))
    runs = sample.frames.runs
    lengths = np.bincount(runs)
    means_eV = np.bincount(runs, sample.feature_table @ weights.mean(axis=0)) / lengths
    n_cells = supercell.n_atoms / sample.n_atoms
    n_equivalent_runs = n_cells * len(supercell.energies_eV) / lengths.mean()
    run_error_eV = means_eV.std(ddof=1, keepdims=True) / np.sqrt(n_equivalent_runs)
    least_error_eV = series_eV.mean(axis=1).std(ddof=1) / np.sqrt(len(series_eV))
    run_error_eV = np.maximum(run_error_eV, least_error_eV)
    return Shift(changes_eV.mean(keepdims=True), parts_eV[:, None], run_error_eV)


def estimate_size_error_eV(sample: Sample, n_points: int | None) -> float:
    """Return the finite-size error of ΔG per atom that remains; more single points do not lower it.

    It uses the first `n_points` single points, or all.
    """
    if not sample.is_small:
        return 0.0
    difference = sample.difference(n_points)
    is_corrected = can_correct_size(sample, difference)
    residuals_eV = difference.rest_eV if is_corrected else difference.energies_eV
    second_order_eV = difference.fit_eV.var() / (2 * sample.kT_eV)
    errors_eV = _RESIDUAL_PART * residuals_eV.std(ddof=1), _SECOND_ORDER_PART * second_order_eV
    return float(np.hypot(*errors_eV) / sample.n_atoms)


def describe_size_correction(sample: Sample, difference: Difference) -> list[str]:
    """Return a clause on what the supercell of a cell has given, if it has one."""
    if sample.supercell is None:
        return []
    if not can_correct_size(sample, difference):
        return ["the size of the cell cannot be corrected"]
    change_meV = 1e3 * compute_size_correction(sample, difference).value[0] / sample.n_atoms
    return [f"a supercell of {sample.supercell.n_atoms} atoms adds {change_meV:+.2f} meV per atom"]


def describe_uncorrected(samples: Sequence[Sample]) -> list[str]:
    """Return a sentence on the small cells that have no usable run of their supercell, if any."""
    names = [x.name for x in samples if x.is_small and x.supercell is None]
    fact = "no usable run of a supercell, so the finite size is not corrected and ± run is wider"
    return [f"{few(names)}: {fact}"] if names else []
