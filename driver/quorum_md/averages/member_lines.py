"""The shift δμ of each member against the temperature, from its own enthalpy of fusion.

A member may melt far from the temperatures that were run. Runs at close temperatures give the slope
of δμ only with much noise, but δh = T dδμ/dT − δμ gives it in each of them.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

import numpy as np

from ..base.arrays import Array
from ..units import BOLTZMANN_EV_K
from .distance import HARMONIC_HEAT_KB
from .timeseries import variance_of_mean

_LEAST_ERROR_EV = 1e-9  # for members that differ by constants


class Shifts(NamedTuple):
    """A quantity per atom of each member, minus that of their mean."""

    values_eV: Array  # (K,)
    errors_eV: Array  # (K,) from sampling


class MemberLines(NamedTuple):
    """The slope in eV/K and the value in eV of δμ at a central temperature, for each member."""

    coefficients: Array  # (K, 2)
    covariances: Array  # (K, 2, 2) from sampling


def measure_enthalpy_shifts(
    members_eV: Array, work_eV: Array, kT_eV: float, n_atoms: int
) -> Shifts:
    """Compute each member's enthalpy per atom minus that of their mean, to first order.

    Args:
        members_eV: (n, K) energies of the members in a run that their mean drove.
        work_eV: (n,) pressure times volume.
    """
    mean_eV = members_eV.mean(axis=1)
    gaps_eV = members_eV - mean_eV[:, None]
    enthalpy_eV = mean_eV + work_eV
    products_eV2 = (enthalpy_eV - enthalpy_eV.mean())[:, None] * (gaps_eV - gaps_eV.mean(axis=0))
    series_eV = (gaps_eV - products_eV2 / kT_eV) / n_atoms
    return Shifts(series_eV.mean(axis=0), np.sqrt(variance_of_mean(series_eV)))


def add_shifts(parts: Sequence[tuple[Shifts, float]]) -> Shifts:
    """Form a linear combination of (shifts, factor) pairs from independent runs."""
    values_eV = np.sum([factor * part.values_eV for part, factor in parts], axis=0)
    variances_eV2 = np.sum([(factor * part.errors_eV) ** 2 for part, factor in parts], axis=0)
    return Shifts(values_eV, np.sqrt(variances_eV2))


def fit_member_lines(
    temperatures_K: Array,
    center_K: float,
    potentials: Sequence[Shifts],
    enthalpies: Sequence[Shifts],
    distances: Array,
) -> MemberLines:
    """Fit a straight line δμ(T) for each member, to its chemical potentials and enthalpies.

    The enthalpies lack their second order, of about 1.5 kT ε². This lowers their weight against
    runs at distant temperatures.

    Args:
        temperatures_K: (n,) temperatures of the runs.
        center_K: the temperature at which the value of each line is given.
        potentials: δμ of the crystal minus the melt, at each temperature.
        enthalpies: δh of the melt minus the crystal, at each temperature.
        distances: (K,) distance ε of each member; see the module `distance`.
    """
    n_runs = len(temperatures_K)
    of_potentials = np.column_stack([temperatures_K - center_K, np.ones(n_runs)])
    rows = np.vstack([of_potentials, np.tile([center_K, -1.0], (n_runs, 1))])
    values_eV, errors_eV = np.transpose([*potentials, *enthalpies], (1, 2, 0))  # (K, 2 n)
    omitted_eV = HARMONIC_HEAT_KB * BOLTZMANN_EV_K * center_K * distances**2
    widths_eV = np.hypot(errors_eV, np.outer(omitted_eV, np.repeat([0, 1], n_runs)))
    widths_eV = np.maximum(widths_eV, _LEAST_ERROR_EV)
    fits = np.linalg.pinv(rows / widths_eV[:, :, None]) / widths_eV[:, None]
    covariances = np.einsum("kin,kn,kjn->kij", fits, errors_eV**2, fits)
    return MemberLines(np.einsum("kin,kn->ki", fits, values_eV), covariances)
