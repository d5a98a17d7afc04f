"""A free energy in the compound energy formalism, in J per mole of atoms.

G = G₀ + Σ [y E + y (1 − y) Σ L_k (1 − 2y)^k + a RT (y ln y + (1 − y) ln(1 − y))], summed over the
sublattices on which two elements mix. y is the fraction of the second element on one of them, and
a its share of the atoms. An ordered phase has two, and takes the y that make G least.
If its order may vanish, its sublattices are equivalent, and `list_couplings` adds terms of both.

Other programs use such a function at all states. So the fit also keeps it above the stable phases
wherever the diagram does not know the phase.
"""

from __future__ import annotations

from dataclasses import dataclass
from functools import lru_cache
from typing import Any, NamedTuple

import numpy as np
from scipy.linalg import solve_triangular
from scipy.optimize import nnls
from scipy.spatial import KDTree
from scipy.special import expit, xlogy

from ...base.arrays import Array
from ...units import BOLTZMANN_EV_K, KJ_MOL_EV
from ..antisites import FixedOrder
from ..bases import Function
from ..boundaries.continuation import EXTRAPOLATION, continue_phase
from ..boundaries.hull import Hulls
from ..boundaries.ordering import get_minimum
from ..combination import LinearCombination
from ..free_energy import FreeEnergy
from ..parent import fix_order
from ..surface import FRACTION, TEMPERATURE, make_states

EV_J_MOL = 1000 / KJ_MOL_EV
TERMS = ("", "*T", "*T*LN(T)", "*T**2", "*T**3")  # of every parameter, as in `_evaluate_terms`
_GAS_J_MOL_K = BOLTZMANN_EV_K * EV_J_MOL
_MISFIT = 0.2  # of the sampling error, where a phase is stable; far above the hull it is 1
_LEAST_J_MOL = 1.0  # a misfit that is always allowed
_UNSTABLE = 0.03  # weight of states within `fractions` at which the phase is not known
_BEYOND_J_MOL = 1e4  # how loosely G follows the stable phases beyond `fractions`
_MARGIN_J_MOL = 500.0  # by which a phase that ends far above the stable ones stays above them
_N_ITERATIONS = 8  # for the site fractions of an ordered phase
# numbers of terms of G₀ and E, of orders k, and of terms of each L_k; the shortest series first
_SIZES = (
    *((3, 1, 1), (3, 1, 2), (3, 2, 2), (4, 2, 2), (4, 3, 2)),
    *((4, 4, 2), (4, 4, 3), (5, 5, 3), (5, 7, 3), (5, 9, 4)),
)


class Sublattice(NamedTuple):
    """Sites of one element, or of two that mix."""

    share: float  # of all atoms
    elements: tuple[str, ...]


@dataclass(frozen=True)
class Series:
    """The parameters of a phase, each as the coefficients of the first `TERMS`."""

    shares: tuple[float, ...]  # of the m sublattices on which elements mix
    base: Array  # (terms,) G₀
    slopes: Array  # (m, terms) E
    interactions: Array  # (m, orders, terms) L_k
    couplings: Array  # (couplings, terms) of `list_couplings`; empty unless the order may vanish

    def evaluate(self, kelvins: Array, sites: Array) -> Array:
        """Return G (n, …) at temperatures (n,) and site fractions (m, n, …)."""
        terms = _evaluate_terms(kelvins).reshape(len(kelvins), *[1] * (sites.ndim - 2), -1)
        total = terms[..., : len(self.base)] @ self.base
        for y, slope, orders in zip(sites, self.slopes, self.interactions, strict=True):
            factors = np.moveaxis(terms[..., : orders.shape[1]] @ orders.T, -1, 0)
            excess = np.polynomial.polynomial.polyval(1 - 2 * y, factors, tensor=False)
            total = total + y * (terms[..., : len(slope)] @ slope + (1 - y) * excess)
        if len(self.couplings):
            factors = np.moveaxis(terms[..., : self.couplings.shape[1]] @ self.couplings.T, -1, 0)
            products = list_couplings(sites, self.interactions.shape[1])
            total = total + sum(a * b for a, b in zip(factors, products, strict=True))
        return np.asarray(total + _compute_ideal_J_mol(self.shares, terms[..., 1], sites))

    def find_sites(self, states: Array) -> Array:
        """Return the site fractions (2, n) at which an ordered phase has the least G."""
        first, second = self.shares
        x = states[:, FRACTION, None]
        least = np.maximum((x - second) / first, 0)
        span = np.minimum(x / first, 1) - least
        logits = np.zeros_like(x)
        for reach in (20, 1, 0.05):
            tried = logits + np.linspace(-reach, reach, 41)
            y = least + span * expit(tried)
            sites = np.clip([y, (x - first * y) / second], 0, 1)
            best = self.evaluate(states[:, TEMPERATURE], sites).argmin(axis=1)[:, None]
            logits = np.take_along_axis(tried, best, 1)
        return np.take_along_axis(sites, best[None], 2)[..., 0]


def list_couplings(sites: Array, n_orders: int) -> list[Array]:
    """Return the symmetric functions of two sublattices (2, …) that are no sums over them.

    These are y y′, the reciprocal term, and each L_k with the second element on the other sites.
    """
    first, second = sites
    mixed = sites * (1 - sites)
    crossed = ((mixed * (1 - 2 * sites) ** k * sites[::-1]).sum(axis=0) for k in range(n_orders))
    return [first * second, mixed[0] * mixed[1], *crossed]


class _Orders(NamedTuple):
    """The free energy of a phase at n states whose order is not that of the minimum."""

    kelvins: Array
    sites: Array  # (2, n)
    values_J_mol: Array
    allowed_J_mol: Array


class _Data(NamedTuple):
    """The target values to which a series is fitted at n states."""

    states: Array
    values_J_mol: Array
    allowed_J_mol: Array
    is_known: Any  # elsewhere the values only tame the series
    floors_J_mol: Array  # −∞ where G has no lower bound
    margins_J_mol: Array  # by which it is to stay above them


def list_sublattices(phase: FreeEnergy) -> list[Sublattice]:
    """Return the sublattices of a phase; those on which elements mix come first."""
    composition = phase.analytic.composition
    if not phase.is_solution:
        pairs = sorted(zip(composition.elements, composition.fixed, strict=True))
        return [Sublattice(share, (element,)) for element, share in pairs]
    shares = [composition.mixing_share]
    if antisites := phase.analytic.antisites:
        shares = [1 - antisites.stoichiometry, antisites.stoichiometry]
    mixing = [Sublattice(share, composition.elements) for share in shares]
    return mixing + [Sublattice(share, (element,)) for element, share in composition.shared]


def fit_series(phase: FreeEnergy, hulls: Hulls | None) -> tuple[Series, float]:
    """Return the shortest series that is near enough to a free energy, or else the nearest.

    The second value is its largest misfit in J/mol, where the phase is known. `hulls` are those of
    a T–x diagram.
    """
    data = _collect_data(phase, hulls)
    shares = tuple(x.share for x in list_sublattices(phase) if len(x.elements) > 1)
    start = np.tile(data.states[:, FRACTION], (len(shares), 1))
    if antisites := phase.analytic.antisites:
        on_first, on_second = antisites.compute_site_fractions(data.states)
        start = np.array([on_first, 1 - on_second])
    orders = _collect_orders(phase, data) if get_minimum(phase) else None
    tried = []
    for size in _SIZES:
        visited = [start]
        for _ in range(_N_ITERATIONS if antisites else 1):
            series = _solve(data, shares, visited, size, orders)
            visited.append(series.find_sites(data.states) if antisites else start)
            found_J_mol = series.evaluate(data.states[:, TEMPERATURE], visited[-1])
            gaps_J_mol = np.abs(found_J_mol - data.values_J_mol) * data.is_known
            lacks = 2 - 2 * (found_J_mol - data.floors_J_mol) / data.margins_J_mol
            misfit = max((gaps_J_mol / data.allowed_J_mol).max(), lacks.max())
            tried.append((misfit, series, float(gaps_J_mol.max())))
            if misfit <= 1:
                return tried[-1][1:]
            if np.allclose(visited[-2], visited[-1], rtol=0, atol=1e-4):
                break
    return min(tried, key=lambda attempt: attempt[0])[1:]


def _evaluate_terms(kelvins: Array) -> Array:
    return np.column_stack([kelvins**0, kelvins, kelvins * np.log(kelvins), kelvins**2, kelvins**3])


def _compute_ideal_J_mol(shares: tuple[float, ...], kelvins: Array, sites: Array) -> Any:
    mixing = (a * (xlogy(y, y) + xlogy(1 - y, 1 - y)) for a, y in zip(shares, sites, strict=True))
    return _GAS_J_MOL_K * kelvins * sum(mixing)


def _collect_data(phase: FreeEnergy, hulls: Hulls | None) -> _Data:
    domain = phase.domain
    kelvins = np.union1d(np.linspace(*domain.temperatures_K, 21), phase.held_states[:, TEMPERATURE])
    if hulls:  # the runs of an anchored diagram may lie far beyond its range
        kelvins = np.array([kelvin for kelvin in kelvins if hulls.find_fields(kelvin)])
    low, high = phase.fractions
    fractions = np.linspace(low, high, 41)
    if antisites := phase.analytic.antisites:  # G has nearly a kink there
        steps = np.outer([-1, 1], np.r_[0, np.geomspace(3e-4, 0.02, 5)])
        fractions = np.r_[fractions, antisites.stoichiometry + steps.ravel()]
    if phase.is_solution:
        fractions = np.r_[fractions, np.linspace(0, 1, 51)]
    fractions = np.unique(fractions.round(9))
    grid = make_states(kelvins[:, None], domain.pressures_GPa[0], fractions)
    floors_J_mol: Array = np.full(grid.shape[:2], -np.inf)
    is_known = phase.is_known(grid)
    if hulls:
        floors_J_mol = EV_J_MOL * np.array([_find_floor_eV(hulls, x, fractions) for x in kelvins])
        for row, kelvin in zip(is_known, kelvins, strict=True):
            for number, first, last in hulls.find_fields(kelvin):
                if hulls.phases[number].name == phase.name:
                    row |= (fractions > first - 1e-8) & (fractions < last + 1e-8)
    states = grid.reshape(-1, 3)
    is_known = is_known.ravel()
    floors_J_mol = floors_J_mol.ravel()
    is_inside = is_known | (
        np.abs(states[:, FRACTION] - (low + high) / 2) < (high - low) / 2 + 1e-8
    )
    continued = continue_phase(phase, (0, 1)) if hulls else phase
    energy = LinearCombination.at(continued, states[is_inside]).times(EV_J_MOL)
    # the errors of corrections may cancel between the phases, which misfits do not
    errors_J_mol = np.sqrt(
        energy.sum_variances(EXTRAPOLATION, *(term.name for term in phase.own_terms))
    )
    values_J_mol = np.zeros(len(states))
    values_J_mol[is_inside] = energy.value
    allowed_J_mol = np.full(len(states), _BEYOND_J_MOL)
    heights_J_mol = np.nan_to_num(values_J_mol - floors_J_mol, posinf=0.0).clip(0)
    loose_J_mol = _MISFIT * (errors_J_mol + heights_J_mol[is_inside])
    allowed_J_mol[is_inside] = np.maximum(np.minimum(loose_J_mol, errors_J_mol), _LEAST_J_MOL)
    allowed_J_mol[is_inside & ~is_known] /= _UNSTABLE
    places = np.column_stack([np.log(states[:, TEMPERATURE]), states[:, FRACTION]])
    distances, nearest = KDTree(places[is_known]).query(places)
    heights_J_mol = heights_J_mol[is_known][nearest]
    margins_J_mol = np.minimum(heights_J_mol / 2, _MARGIN_J_MOL)
    margins_J_mol += _GAS_J_MOL_K * states[:, TEMPERATURE] * distances**2 + 1e-3
    beyond_J_mol = floors_J_mol + margins_J_mol + heights_J_mol
    beyond_J_mol = np.where(
        np.isfinite(beyond_J_mol), beyond_J_mol, values_J_mol[is_known][nearest]
    )
    values_J_mol[~is_inside] = beyond_J_mol[~is_inside]
    floors_J_mol[is_known] = -np.inf
    return _Data(states, values_J_mol, allowed_J_mol, is_known, floors_J_mol, margins_J_mol)


def _collect_orders(phase: FreeEnergy, data: _Data) -> _Orders:
    """Return g beside its minimum, which keeps the series from ordering at other states."""
    minimum = get_minimum(phase)
    assert minimum is not None
    is_used = data.is_known & phase.is_known(data.states)
    states = data.states[is_used]
    best = minimum.compute_order(states)
    parts = []
    for order in (best / 2, best + 1):
        surfaces: list[Function] = [phase.analytic, *(term.surface for term in phase.terms)]
        values_J_mol = EV_J_MOL * sum(fix_order(surface, order)(states) for surface in surfaces)
        first, second = FixedOrder(minimum.stoichiometry, order).compute_site_fractions(states)
        rises_J_mol = np.abs(values_J_mol - data.values_J_mol[is_used])
        allowed_J_mol = 2 * data.allowed_J_mol[is_used] + _MISFIT * rises_J_mol
        parts.append((states[:, TEMPERATURE], [first, 1 - second], values_J_mol, allowed_J_mol))
    return _Orders(*map(np.hstack, zip(*parts, strict=True)))


def _find_floor_eV(hulls: Hulls, kelvin: float, fractions: Array) -> Array:
    """Return the least g at some fractions that leaves all equilibria of a temperature in place.

    It is the highest of their tangents: the hull itself where that is determined.
    """
    x, g_eV, slopes_eV = _list_tangents(hulls, kelvin)
    return np.asarray((g_eV + (fractions[:, None] - x) * slopes_eV).max(axis=1, initial=-np.inf))


@lru_cache(64)
def _list_tangents(hulls: Hulls, kelvin: float) -> Array:
    """Return x, g and the slope (3, n) of tangents to the hull, which all phases share."""

    def evaluate(number: int, x: Any) -> Array:
        return hulls.phases[number](make_states(kelvin, hulls.pressure_GPa, x))

    fields = hulls.find_fields(kelvin)
    tangents = [np.empty((3, 0))]
    for left, right in zip(fields, [*fields[1:], None], strict=True):
        chords = []
        if left.high - left.low > 1e-5:
            x = np.linspace(left.low, left.high - 1e-6, 60)
            chords.append((x, evaluate(left.phase, x), x + 1e-6, evaluate(left.phase, x + 1e-6)))
        if right and right.low > left.high and not hulls.is_open_between(kelvin, left, right):
            x, other = np.array([[left.high], [right.low]])
            chords.append((x, evaluate(left.phase, x), other, evaluate(right.phase, other)))
        for x, g, other, other_g in chords:
            tangents.append(np.array([x, g, (other_g - g) / (other - x)]))
    return np.hstack(tangents)


def _solve(
    data: _Data,
    shares: tuple[float, ...],
    visited: list[Array],
    size: tuple[int, int, int],
    orders: _Orders | None,
) -> Series:
    """Fit the values at the last of some site fractions, and keep the lower bounds at all.

    With `orders` the series is symmetric, and is fitted to these too.
    """
    n_end_terms, n_orders, n_terms = size
    kelvins = data.states[:, TEMPERATURE]
    groups = np.ones((1, 2)) if orders else np.eye(len(shares))  # of equivalent sublattices

    def make_rows(sites: Array, kelvins: Array = kelvins) -> Array:
        terms = _evaluate_terms(kelvins)
        sites = np.reshape(sites, (len(shares), len(kelvins)))
        ends = [y[:, None] * terms[:, :n_end_terms] for y in (kelvins**0, *(groups @ sites))]
        powers = [groups @ (sites * (1 - sites) * (1 - 2 * sites) ** k) for k in range(n_orders)]
        factors = [x for own in zip(*powers, strict=True) for x in own]
        factors += list_couplings(sites, n_orders) if orders else []
        return np.hstack([*ends, *(x[:, None] * terms[:, :n_terms] for x in factors)])

    ideal_J_mol = [_compute_ideal_J_mol(shares, kelvins, sites) for sites in visited]
    has_floor = np.isfinite(data.floors_J_mol)
    least_J_mol = data.floors_J_mol + data.margins_J_mol
    rows = make_rows(visited[-1]) / data.allowed_J_mol[:, None]
    values = (data.values_J_mol - ideal_J_mol[-1]) / data.allowed_J_mol
    if orders:
        own_J_mol = orders.values_J_mol - _compute_ideal_J_mol(shares, orders.kelvins, orders.sites)
        own_rows = make_rows(orders.sites, orders.kelvins)
        rows = np.vstack([rows, own_rows / orders.allowed_J_mol[:, None]])
        values = np.r_[values, own_J_mol / orders.allowed_J_mol]
    coefficients = fit_above_bounds(
        rows,
        values,
        np.vstack([make_rows(sites)[has_floor] for sites in visited]),
        np.concatenate([(least_J_mol - ideal)[has_floor] for ideal in ideal_J_mol]),
    )
    ends, others = np.split(coefficients, [n_end_terms * (1 + len(groups))])
    ends = ends.reshape(-1, n_end_terms)
    interactions, couplings = np.split(others.reshape(-1, n_terms), [len(groups) * n_orders])
    interactions = interactions.reshape(len(groups), n_orders, n_terms)
    of_sites = np.tensordot(groups.T, interactions, 1)
    return Series(shares, ends[0], groups.T @ ends[1:], of_sites, couplings)


def fit_above_bounds(rows: Array, values: Array, bound_rows: Array, bounds: Array) -> Array:
    """Return the c that minimises |rows c − values| with bound_rows c ≥ bounds.

    This is the problem LSI of Lawson and Hanson, Solving Least Squares Problems, chapter 23.
    """
    sizes = np.linalg.norm(rows, axis=0)
    ridge = 1e-10 * np.eye(len(sizes), len(sizes) + 1)
    augmented = np.vstack([np.column_stack([rows / sizes, values]), ridge])
    triangle = np.asarray(np.linalg.qr(augmented, mode="r"))
    inverse = solve_triangular(triangle[:-1, :-1], np.eye(len(sizes))) / sizes[:, None]
    best = inverse @ triangle[:-1, -1]
    lacks = bounds - bound_rows @ best
    if not (lacks > 0).any():
        return np.asarray(best)
    # the shortest step that meets the bounds, in coordinates in which the misfit is its length
    normals = bound_rows @ inverse
    lengths = np.linalg.norm(normals, axis=1)
    scale = (lacks / lengths).max()
    dual = np.vstack([normals.T, lacks / scale]) / lengths
    unit = np.eye(len(dual))[-1]
    residual = -unit
    # few bounds are active, so only the most violated ones enter the problem
    is_used = np.zeros(len(bounds), dtype=bool)
    while (slacks := np.where(is_used, 0.0, residual @ dual)).min() < 0:
        is_used[np.argsort(slacks)[: 4 * len(dual)]] = True
        used = dual[:, is_used]
        residual = used @ nnls(used, unit, maxiter=50 * len(bounds))[0] - unit
    return np.asarray(best - scale * inverse @ residual[:-1] / residual[-1])
