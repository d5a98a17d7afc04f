"""The minima of the free energy of a parent lattice, and their fluctuations."""

from __future__ import annotations

import numpy as np

from ...base.arrays import Array
from ...diagram.antisites import FixedOrder
from ...diagram.parent import CRITICAL_DEPTH_KT, Minimum, ParentBasis, spread_over_sites
from ...diagram.surface import TEMPERATURE, Surface, make_states
from ...units import BOLTZMANN_EV_K
from ..sampling.chemistry.held_sites import LEAST_ORDER
from .phase_runs import PhaseRuns

_ORDERS = np.r_[np.arange(0, 3, 0.1), np.geomspace(3, 24, 34)]
_N_KELVINS = 41
_STEP = 0.005  # in x
_MARGIN = 0.02  # of the table, beyond the columns
# An order that the runs have not reached counts as higher by so many errors, beyond the least one.
_CAUTION = 3.0
_LEAST_ERROR_KT = 0.03
_CURVATURE_STEP = 2e-3
_QUARTIC = 0.3  # over the atoms: the square of the curvature at which a soft mode stops growing


def find_minimum(runs: PhaseRuns, basis: ParentBasis, fit: Surface) -> Minimum:
    """Return the order of least g for an ordered phase, across its columns."""
    phase = runs.phase
    assert phase.parent is not None
    places = [column.fraction for column in runs.columns.values()]
    first, last = np.rint((np.clip([places[0] - _MARGIN, places[-1] + _MARGIN], 0, 1)) / _STEP)
    fractions = _STEP * np.arange(max(first, 1), min(last + 1, 1 / _STEP))
    thermal = basis.of_temperature
    kelvins = np.linspace(thermal.lows[0], thermal.highs[0], _N_KELVINS)
    shape = len(fractions), len(_ORDERS)
    grid = make_states(1 / BOLTZMANN_EV_K, 0, fractions.repeat(len(_ORDERS)))
    order = FixedOrder(phase.stoichiometry, np.tile(_ORDERS, len(fractions)))
    of_sites = basis.tabulate_sites(spread_over_sites(order, grid, basis.n_sites))
    of_kelvins = thermal(make_states(kelvins, 0, 0)) / (BOLTZMANN_EV_K * kelvins[:, None])
    energies_kT = of_kelvins @ basis.arrange(fit.coefficients).T @ of_sites.T + order(grid)
    held_K = np.median([state.temperature_K for state in runs.states])
    middle = of_kelvins[[np.abs(kelvins - held_K).argmin()]]
    rows = (basis.multiply(of_sites, middle) @ fit.root).reshape(*shape, -1)
    errors_kT = np.linalg.norm(rows - rows[:, -1:], axis=-1)
    energies_kT = energies_kT.reshape(-1, *shape) + _CAUTION * (errors_kT - _LEAST_ERROR_KT).clip(0)
    is_continuous = phase.parent.is_continuous
    is_allowed = (0 if is_continuous else LEAST_ORDER - 1e-9) <= _ORDERS
    orders, least_kT = _minimise(_ORDERS[is_allowed], energies_kT[..., is_allowed])
    depths_kT = energies_kT[..., 0] - least_kT - is_continuous * CRITICAL_DEPTH_KT / phase.n_atoms
    limits_K = np.array([_find_limit_K(kelvins, own) for own in depths_kT.T])
    return Minimum(phase.stoichiometry, kelvins, fractions, orders**2, limits_K, is_continuous)


def _minimise(orders: Array, energies: Array) -> tuple[Array, Array]:
    """Return the order and the value of each minimum along the last axis, by a parabola."""
    lowest = energies.argmin(axis=-1)
    inner = lowest.clip(1, len(orders) - 2)
    left, middle, right = (
        np.take_along_axis(energies, inner[..., None] + k, -1)[..., 0] for k in (-1, 0, 1)
    )
    steps = (lowest == inner) * (left - right) / (2 * np.maximum(left - 2 * middle + right, 1e-300))
    least = energies.min(axis=-1) - steps * (left - right) / 4
    return np.interp(lowest + steps, np.arange(len(orders)), orders), least


def _find_limit_K(kelvins: Array, depths: Array) -> float:
    """Return where some depths first turn negative; 0 if all are, and infinity if none is."""
    if depths[0] < 0 or (depths >= 0).all():
        return 0.0 if depths[0] < 0 else np.inf
    last = int(np.argmax(depths < 0))
    return float(np.interp(0, depths[[last, last - 1]], kelvins[[last, last - 1]]))


def compute_size_term_kT(
    basis: ParentBasis, coefficients: Array, states: Array, sites: Array, n_atoms: Array
) -> Array:
    """Return the free energy (n,) that whole boxes lack, as the sublattices do not fluctuate.

    It is half the logarithm of the determinant of the curvature, over that of ideal mixing.
    """
    n_sites = basis.n_sites
    widths = _CURVATURE_STEP * np.sqrt(sites * (1 - sites))
    steps = widths[:, :, None] * np.eye(n_sites)
    signs = np.array([1, -1])
    one = steps[:, :, None] * signs[:, None]  # (n, m, 2, m)
    places = sites[:, None, None, None, None] + one[:, :, :, None, None] + one[:, None, None]
    of_sites = basis.tabulate_sites(places.reshape(-1, n_sites)).reshape(*places.shape[:-1], -1)
    own = basis.of_temperature(states) @ basis.arrange(coefficients).T
    own /= BOLTZMANN_EV_K * states[:, TEMPERATURE, None]
    excess = np.einsum("nsitja,na,i,j->nst", of_sites, own, signs, signs)
    curvatures = 1 + np.linalg.eigvalsh(n_sites * excess / (2 * _CURVATURE_STEP) ** 2)
    floors = _QUARTIC / n_atoms[:, None]
    return np.asarray(np.log(curvatures.clip(0) ** 2 + floors).sum(axis=1) / 4)
