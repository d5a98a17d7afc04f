"""The free energy of a committee's mean, from a run that a member or another potential drove.

It is expanded to the second cumulant. The third one is mostly hidden by noise, so it is estimated
from the distance ε of `distance`: the third cumulant of a potential that is stiffer by this
fraction adds kT ε³/2 to the free energy of an atom.
"""

from __future__ import annotations

from typing import NamedTuple

import numpy as np

from ..base.arrays import Array
from ..base.reasons import Kind, Reason
from .distance import DISTANCE_LIMIT, compute_distances
from .ensemble import CommitteeRun
from .timeseries import variance_of_mean

_SIGMAS = 3.0  # a measured third cumulant counts beyond so many standard errors


class Centring(NamedTuple):
    """The free energy per atom of the members' mean, minus that of the driving potential."""

    value_eV: float
    variance_eV2: float  # from sampling
    omitted_eV: float  # the size of the higher cumulants, which counts as an error
    distance: float  # largest ε of a member, or what its third cumulant implies if that is more

    def judge(self, where: str) -> list[Reason]:
        """Return a reason if a member is too far from the driving potential, else an empty list.

        Args:
            where: words that name the run in the message.
        """
        if self.distance <= DISTANCE_LIMIT:
            return []
        fact = (
            f"in {where}, a member is too far from the driving potential to reweight to their mean "
            f"(ε = {self.distance:.2f}, limit {DISTANCE_LIMIT:g})"
        )
        advice = "run the model without driven_by, or fit it to more data"
        level = "invalid" if self.distance > 2 * DISTANCE_LIMIT else "doubtful"
        return [Reason(Kind.HIGHER_ORDERS, fact, advice, level)]


def measure_centring(gaps_eV: Array, kT_eV: float, n_atoms: int) -> Centring:
    """Estimate the free energy per atom of the members' mean, relative to the driving potential.

    Args:
        gaps_eV: (n, K) energy of each member minus that of the driving potential, in n frames.
        n_atoms: number of atoms in a frame.
    """
    h = np.column_stack([gaps_eV, gaps_eV.mean(axis=1)]) / kT_eV
    centred = h - h.mean(axis=0)
    squares = centred**2 + variance_of_mean(h)  # about the true mean
    variances = squares.mean(axis=0)
    cubes = centred**3 - 3 * variances * centred
    noise = np.sqrt(np.maximum(variance_of_mean(cubes), 6 * variances**3 / len(h)))
    third_kT = (np.abs(cubes.mean(axis=0)) - _SIGMAS * noise) / (6 * n_atoms)
    distances = np.maximum(compute_distances(np.sqrt(variances), n_atoms), np.cbrt(2 * third_kT))
    series_eV = kT_eV * (h - squares / 2)[:, -1] / n_atoms
    return Centring(
        float(series_eV.mean()),
        float(variance_of_mean(series_eV)),
        float(kT_eV * distances[-1] ** 3 / 2),
        float(distances.max()),
    )


def judge_average(
    run: CommitteeRun, n_atoms: int, order: int, width: float, error: float
) -> list[Reason]:
    """Return a reason if an average cannot be reweighted to the mean of the members.

    This is so if the mean is too far from the driving potential, or if the orders that the cumulant
    expansion omits are estimated to exceed `error`. Otherwise the list is empty.

    Args:
        order: order of the cumulant expansion.
        width: the standard deviation of the observable, times its `thermal_share`.
        error: the sampling error and the model error of the average together.
        n_atoms: number of atoms in a frame.
    """
    sigma_h = np.sqrt(run.weights.values @ run.reduced(slice(None))[:, -1] ** 2)
    distance = float(compute_distances(sigma_h, n_atoms))
    omitted = width * sigma_h * distance**order
    if distance <= DISTANCE_LIMIT and omitted <= error:
        return []
    fact = (
        f"the mean of the members is at ε = {distance:.2f} from the driving potential, so "
        f"that reweighting leaves out about {omitted:.2g}"
    )
    return [Reason(Kind.HIGHER_ORDERS, fact, "let the mean or a closer potential drive")]


def centre_series(series: Array, gaps_eV: Array, kT_eV: float) -> Array:
    """Correct a series to first order, so that it averages as under the mean of the members.

    Args:
        series: (n, …) an observable in the frames of a run.
        gaps_eV: (n, K) energy of each member minus that of the driving potential.

    Returns:
        (n, …) the corrected series.
    """
    h = gaps_eV.mean(axis=1) / kT_eV
    return np.asarray(series - ((series - series.mean(axis=0)).T * (h - h.mean())).T)
