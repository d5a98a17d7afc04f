"""Shifts from the model to DFT, by perturbation theory in ΔV = g + r; β = 1/kT, δx = x − ⟨x⟩.

    ⟨a⟩_DFT − ⟨a⟩ = −β cov(a, ΔV) + β²/2 ⟨δa δΔV²⟩ − …
    G_DFT − G     = ⟨ΔV⟩ − β/2 var ΔV + β²/6 ⟨δΔV³⟩ − …

Terms of the fit g are averages over the run. Terms of the rest r are means over the single points.

Source: R. W. Zwanzig, J. Chem. Phys. 22, 1420 (1954), doi:10.1063/1.1740409.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

import numpy as np

from ..averages.timeseries import variance_of_mean
from ..base.arrays import Array
from ..errors import few
from .difference import Difference
from .sample import Sample

_NEXT_ORDER = 2.0  # the next order is about this times the distance times the last one
_ORDER_AFTER = 1.0  # the same for the order after that, which no run resolves


class Shift(NamedTuple):
    """DFT less the model, for m numbers."""

    value: Array  # (m,)
    parts: Array  # (n, m) the part of each single point in the error; they add in squares
    run_error: Array  # (m,) sampling error of the fit's terms, and the orders that are left out

    @property
    def point_error(self) -> Array:
        """(m,) the error that more single points reduce."""
        return np.asarray(np.linalg.norm(self.parts, axis=0))


class Barostat(NamedTuple):
    """Series (M,) of a run in which all lengths change at constant pressure."""

    pressures_eV_A3: Array  # of the model, with the kinetic part
    volumes_A3: Array


def shift_of_free_energy(
    difference: Difference, kT_eV: float, mean_of_fit: Shift | None = None
) -> Shift:
    """The shift of the free energy of the whole cell, in eV. The points must be spread evenly.

    `mean_of_fit` is ⟨g⟩ from another run, which then replaces the mean over this one and its error.
    """
    rest, parts = _rest_of_free_energy(difference, kT_eV)
    h = difference.fit_eV[:, None] / kT_eV
    second = rest - difference.rest_eV.mean() - kT_eV * h.var() / 2
    size = _NEXT_ORDER * difference.distance * np.abs([second])
    series, following = kT_eV * (h - h * h / 2), kT_eV * (h**3 - 3 * h.var() * h) / 6
    if mean_of_fit is None:
        of_fit, run_error = _with_next_order(series, following, size, difference)
        return Shift(rest + of_fit, parts, run_error)
    of_fit, run_error = _with_next_order(series - kT_eV * h, following, size, difference)
    return Shift(
        rest + of_fit + mean_of_fit.value,
        np.vstack([parts, mean_of_fit.parts]),
        np.hypot(run_error, mean_of_fit.run_error),
    )


def shift_of_average(
    values: Array,
    difference: Difference,
    kT_eV: float,
    share: float = 0.0,
    barostat: Barostat | None = None,
) -> Shift:
    """The shift of the average of an observable.

    Args:
        values: (M, m) the observable in the frames of the run.
        share: its derivative by the potential energy, per eV, if it contains that energy.
        barostat: lets the stress of DFT take the place of much of the noisy energy term.

    With `share` or `barostat` the points must be spread evenly, not taken from extremes.
    """
    a, h = values - values.mean(axis=0), difference.fit_eV[:, None] / kT_eV
    rest, parts = _rest_of_average(a, difference, kT_eV, barostat)
    size = _NEXT_ORDER * difference.distance * np.abs(rest - np.mean(a * h, axis=0))
    series, following = -a * h, a * (h * h - h.var()) / 2
    # the rest is a slope times the variance of `a`, which has a sampling error too
    unseen2 = variance_of_mean(a * a) * (rest / np.maximum(a.var(axis=0), 1e-300)) ** 2
    if share:
        # The energy itself changes by ΔV, whose average under DFT is ⟨ΔV⟩ − β var ΔV. The next
        # order of `a` gives back between none and all of this variance: half of it is counted
        # here, as in the free energy, and the other half is a part of the next order.
        of_energy, of_points = _rest_of_free_energy(difference, kT_eV)
        rest, parts = rest + share * of_energy, parts + share * of_points
        half = share * kT_eV * h * h / 2
        series, following = series + share * kT_eV * h - half, following - half
        size = np.hypot(size, half.mean())
        unseen2 += (share * (of_energy - difference.rest_eV.mean())) ** 2  # that half, of the rest
    of_fit, run_error = _with_next_order(series, following, size, difference)
    return Shift(rest + of_fit, parts, np.sqrt(run_error**2 + unseen2))


def shift_of_kinetic_energy(
    values_eV: Array, changes_eV: Array, difference: Difference, kT_eV: float
) -> Shift:
    """The shift of the centroid-virial kinetic energy K to first order: ⟨ΔK⟩ − β cov(K, ΔV).

    The second order is at most about that of the free energy, and enters the error.

    Args:
        values_eV: (M, 1) K in the frames of the run.
        changes_eV: (n,) DFT less the model in K, in the single points. They must be spread evenly.
    """
    a, n = values_eV - values_eV.mean(axis=0), len(changes_eV)
    rest, parts = _by_slope(a, difference, kT_eV)
    parts = parts + (changes_eV - changes_eV.mean())[:, None] / np.sqrt(n * (n - 1))
    series = -a * difference.fit_eV[:, None] / kT_eV
    unseen2 = variance_of_mean(a * a) * (rest / a.var(axis=0)) ** 2
    of_rest_eV = _rest_of_free_energy(difference, kT_eV)[0] - difference.rest_eV.mean()
    second_eV = of_rest_eV - difference.fit_eV.var() / (2 * kT_eV)
    of_fit2 = variance_of_mean(series) if series.any() else 0.0
    value = changes_eV.mean() + rest + series.mean(axis=0)
    return Shift(value, parts, np.sqrt(of_fit2 + unseen2 + second_eV**2))


def _rest_of_free_energy(difference: Difference, kT_eV: float) -> tuple[float, Array]:
    """⟨r⟩ − β cov(g, r) − β/2 var r in eV, and the part (n, 1) of each point in its error."""
    n, rest_eV = len(difference.rows), difference.rest_eV - difference.rest_eV.mean()
    second_eV = (difference.held_out_eV * rest_eV + rest_eV**2 / 2) / kT_eV * n / (n - 1)
    terms_eV = difference.rest_eV - second_eV + difference.bead_noise_eV2 / (2 * kT_eV)
    return float(terms_eV.mean()), (terms_eV - terms_eV.mean())[:, None] / np.sqrt(n * (n - 1))


def _rest_of_average(
    a: Array, difference: Difference, kT_eV: float, barostat: Barostat | None
) -> tuple[Array, Array]:
    """−β cov(a, r) (m,), and the part (n, m) of each point in its error.

    At constant pressure, β cov(P, r) is the mean pressure that r causes. So the part of `a` that
    follows the model's pressure P can be had from the stress too. Both ways are mixed so that the
    error is least.
    """
    value, parts = _by_slope(a, difference, kT_eV)
    n, virials_eV = len(difference.rows), difference.rest_virials_eV
    if barostat is None or not np.isfinite(virials_eV).all():
        return value, parts
    pressures = barostat.pressures_eV_A3 - barostat.pressures_eV_A3.mean()
    levers = -pressures @ a / (pressures @ pressures)
    terms = np.outer(virials_eV / (3 * barostat.volumes_A3[difference.rows]), levers)
    other, other_parts = _by_slope(a + np.outer(pressures, levers), difference, kT_eV)
    change = other + terms.mean(axis=0) - value
    changes = other_parts + (terms - terms.mean(axis=0)) / (n - 1) - parts
    mixing = -np.sum(parts * changes, axis=0) / np.maximum(np.sum(changes**2, axis=0), 1e-300)
    mixing = np.clip(mixing, 0.0, 1.0)
    # the mixing is fitted to the same points
    return value + mixing * change, (parts + mixing * changes) * np.sqrt(n / (n - 2))


def _by_slope(a: Array, difference: Difference, kT_eV: float) -> tuple[Array, Array]:
    """−β cov(a, r), as var(a) times the slope of r against a; errors by leaving out each point."""
    rows, n = difference.rows, len(difference.rows)
    x, rest_eV = a[rows] - a[rows].mean(axis=0), difference.rest_eV - difference.rest_eV.mean()
    squares = np.sum(x * x, axis=0)
    # A number that is the same in all points, as in the tail of a curve, has no known slope. Any
    # slope is possible up to that of a perfect correlation.
    is_known = squares > 1e-6 * a.var(axis=0)
    squares = np.where(is_known, squares, np.inf)
    slopes = rest_eV @ x / squares
    leverages = np.minimum(1 / n + x * x / squares, 1 - 1 / n**2)
    left_out = x * (rest_eV[:, None] - slopes * x) / (1 - leverages) / squares * a.var(axis=0)
    left_out = np.where(is_known, left_out, np.outer(rest_eV, a.std(axis=0)) / np.sqrt(n))
    return -a.var(axis=0) * slopes / kT_eV, -left_out / kT_eV


def _with_next_order(
    series: Array, following: Array, size: Array, difference: Difference
) -> tuple[Array, Array]:
    """Mean (m,) and error of an expansion. Its next order counts as far as the run resolves it.

    `size` is what is expected of that order beforehand. It becomes the error if the run is noisy,
    or if there is no fit.
    """
    if not series.any():
        return np.zeros(len(size)), size
    own, noise = variance_of_mean(series), variance_of_mean(following)
    own = own + (_ORDER_AFTER * difference.distance * size) ** 2
    weight = size**2 / np.maximum(size**2 + noise, 1e-300)
    return series.mean(axis=0) + weight * following.mean(axis=0), np.sqrt(own + weight * noise)


# --------------------------------------------------------------------------------------------------
# The finite-size correction of ΔG = G_reference − G_model of a small cell.
#
# A small cell has other pair and triplet correlations than the bulk, so the model errs by another
# amount in it. The fit g of ΔV is therefore averaged over a run of a supercell, which needs no
# calculation of the reference. Only the residual ΔV − g keeps its finite-size error.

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
