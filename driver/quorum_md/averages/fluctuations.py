"""Functions of the means and covariances of some variables: heat capacities, moduli, expansion.

Such a function is linearised, which makes it the average of a quadratic form of the variables'
deviations from their means. That average is reweighted as any other. In the cumulant expansion the
shift of the means under a member enters with its square, as terms of second and third order.
Subtracting ⟨x⟩² from ⟨x²⟩, each of them expanded by itself, would mix the orders and leave an error
that grows with the system.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import fields, replace
from functools import cache
from typing import Any, NamedTuple

import numpy as np
from numpy.typing import ArrayLike

from ..base.arrays import Array
from ..units import EV_A3_BAR, EV_A3_GPA, thermal_energy_eV
from .distance import select_heaviest_run
from .ensemble import CommitteeRun, FrameWeights, check_method, ensemble, finite
from .expansion import (
    MemberAverages,
    Overlap,
    evaluate,
    memory,
    overlap,
    relaxations_of_runs,
    sum_over_blocks,
)
from .reweighting import Reweighted, by_method, summarise
from .tails import allow_for_missed_tails

_STEP = 2.0**-13  # finite-difference step, in standard deviations of the variables
_CLOSER = 2.0**-10  # factor on the members' deviations, which leaves only their first order
_CHUNK = 1 << 23  # numbers in an array over frames, members and components: 64 MB


class Response(NamedTuple):
    """A quantity that follows from the fluctuations of d variables."""

    variables: Array  # (n, K, d) for each member, or (n, 1, d) if all have the same
    formula: Callable[[Array, Array], Array]  # means (R, d), covariances (R, d, d) -> (R, …)
    is_heat: bool = False  # the only variable is an energy or enthalpy over kT


class _Linearised:
    """A response to first order in the moments, for K members and, last, for their mean."""

    def __init__(self, response: Response, run: CommitteeRun, method: str) -> None:
        """Evaluate the formula of a response, and its slopes, for each member and for their mean.

        With the `method` "direct", this is done at each member's reweighted means and covariances.
        Any other method takes them with the weights of the run.
        """
        variables = response.variables
        if variables.shape[1] > 1:
            variables = np.concatenate([variables, variables.mean(axis=1, keepdims=True)], axis=1)
        self._variables = np.broadcast_to(
            variables, (run.n_frames, run.n_members + 1, variables.shape[2])
        )
        h = run.reduced(slice(None))
        own = run.weights.values[:, None]
        with np.errstate(divide="ignore"):
            logarithms = np.log(own) - (h if method == "direct" else 0 * h)
        weights = np.exp(logarithms - logarithms.max(axis=0))
        weights /= weights.sum(axis=0)
        self._means = variables[0] + np.einsum(
            "nr,nrd->rd", weights, self._variables - variables[0]
        )
        covariances, shifts, bends = list[Array](), list[Array](), list[Array]()
        for k, column in enumerate(weights.T):
            deviations = self._variables[:, k] - self._means[k]
            covariances.append((column * deviations.T) @ deviations)
            # a mean changes by −shift in first order, and by ½ bend in second
            centred = h[:, k] - column @ h[:, k]
            for moments, power in ((shifts, centred), (bends, centred**2)):
                moments.append((column * power) @ deviations / (1 - own[:, 0] @ own[:, 0]))
        # a member whose weight is all in one frame has no covariance; its verdict says so
        self._covariances = np.array(covariances)
        flat = (weights**2).sum(axis=0) > 1 / (variables.shape[2] + 1)
        self._covariances[flat] += np.atleast_2d(np.cov(variables[:, -1].T)) * _STEP**0.5
        values = np.asarray(response.formula(self._means, self._covariances))
        self.shape = values.shape[1:]
        self.values = values.reshape(len(values), -1)
        self._by_mean, self._by_covariance = _slopes(response, self._means, self._covariances)
        # (K + 1, m) second and third order of the formula, from the shift of the means
        self.curvature = -np.einsum("rmij,ri,rj->rm", self._by_covariance, shifts, shifts)
        self.third = np.einsum("rmij,ri,rj->rm", self._by_covariance, shifts, bends)
        if method == "direct":
            self.curvature = self.third = np.zeros_like(self.curvature)

    def in_frames(self, components: slice = slice(None)) -> Array:
        """Return values (n, K + 1, m) in each frame whose averages are the response.

        `components` selects the m components from the flattened response; the default is all.
        """
        columns = []
        for k, covariance in enumerate(self._covariances):
            deviations = self._variables[:, k] - self._means[k]
            own = self.values, self._by_mean, self._by_covariance
            columns.append(_in_frames(deviations, covariance, *(x[k, components] for x in own)))
        return np.stack(columns, axis=1)


def _in_frames(
    deviations: Array, covariance: Array, values: Array, by_mean: Array, by_covariance: Array
) -> Array:
    """Return values (n, m) in each frame whose average is a linearised response of one potential.

    Args:
        deviations: (n, d) the fluctuating variables minus their means.
        covariance: (d, d) covariance of the variables.
        values: (m,) the response at these means and covariances.
        by_mean, by_covariance: (m, d) and (m, d, d) its derivatives with respect to them.
    """
    products = deviations[:, :, None] * deviations[:, None] - covariance
    slopes = by_covariance.reshape(len(by_covariance), -1)
    quadratic = products.reshape(len(products), -1) @ slopes.T
    return np.asarray(values + deviations @ by_mean.T + quadratic)


def values_of_one(response: Response, weights: Array) -> Array:
    """Return values (n, m) in each frame whose weighted average is the response of one potential.

    Args:
        weights: (n,) weights of the frames; their sum is 1.
    """
    variables = response.variables[:, 0]
    means = variables[0] + weights @ (variables - variables[0])
    deviations = variables - means
    covariance = (weights * deviations.T) @ deviations
    values = np.reshape(response.formula(means[None], covariance[None]), (1, -1))
    by_mean, by_covariance = _slopes(response, means[None], covariance[None])
    return _in_frames(deviations, covariance, values[0], by_mean[0], by_covariance[0])


def _slopes(response: Response, means: Array, covariances: Array) -> tuple[Array, Array]:
    """Differentiate the formula of a response by central differences, for R potentials.

    Args:
        means, covariances: (R, d) and (R, d, d) moments of the variables at which to do so.

    Returns:
        The derivatives of its m components with respect to the means (R, m, d) and to the
        covariances (R, m, d, d).
    """
    n_rows, size = means.shape
    widths = np.sqrt(np.einsum("rii->ri", covariances))
    widths = np.where(widths > 0, widths, 1.0)

    def difference(of_means: Any, of_covariances: Any) -> Array:
        """Return half the change (R, m) of the formula between a step down and a step up.

        The arguments are the steps in the means and in the covariances.
        """
        up = response.formula(means + of_means, covariances + of_covariances)
        down = response.formula(means - of_means, covariances - of_covariances)
        return np.reshape(up - down, (n_rows, -1)) / 2

    steps = _STEP * widths[:, None] * np.eye(size)  # (R, d, d): a step along each variable
    by_mean = [difference(steps[:, i], 0.0) / steps[:, i, i, None] for i in range(size)]
    by_covariance = np.empty((*by_mean[0].shape, size, size))
    for i, j in zip(*np.triu_indices(size), strict=True):
        step = np.zeros_like(covariances)
        step[:, i, j] = step[:, j, i] = _STEP * widths[:, i] * widths[:, j]
        slope = difference(0.0, step) / step.sum(axis=(1, 2))[:, None]
        by_covariance[..., i, j] = by_covariance[..., j, i] = slope
    return np.stack(by_mean, axis=-1), by_covariance


def values_in_frames(response: Response, run: CommitteeRun, method: str) -> Array:
    """Linearise a response, so that it becomes the average of a value in each frame.

    Args:
        method: "direct" linearises about each member's reweighted moments, any other method about
            the moments of the run.

    Returns:
        (n, K + 1, m) the m components under the K members and, last, under their mean.
    """
    return _Linearised(response, run, method).in_frames()


def average_response(
    response: Response, run: CommitteeRun, *, method: str = "auto", order: int = 1
) -> Reweighted:
    """Compute a response with both errors and a verdict; `method`, `order` as in `reweight`."""
    return response_and_noise(response, run, method, order)[0]


def response_and_noise(
    response: Response, run: CommitteeRun, method: str, order: int
) -> tuple[Reweighted, Array]:
    """Compute a response as `average_response` does, and the noise between its members.

    Returns:
        The result, and the sampling errors (K, m) of each member minus the mean over the members.
    """
    method = check_method(method, order)
    overlaps = overlap(run)
    noises: dict[str, Array] = {}  # by method
    # products have half the memory of their variables, but no more independent frames
    variables = response.variables.mean(axis=1).T
    memories = [memory(sum_over_blocks(x[:, None], run, direct=False)) for x in variables]
    inefficiency = max(x["inefficiency"] for x in memories)
    relaxations = min(x["relaxations"] for x in memories)
    relaxations = min(relaxations, *(relaxations_of_runs(x[:, None], run) for x in variables))
    method = "cumulant" if method == "auto" and run.is_linear else method
    heaviest = variables[:, select_heaviest_run(run)]

    def average(method: str) -> Reweighted:
        """Compute the result by one method, and store the noise between its members in `noises`."""
        averages, least, shape = _averages(response, run, overlaps, method, order)
        if run.is_linear and (method, order) == ("cumulant", 1):
            averages = _to_first_order(averages, response, run, overlaps)
        n_independent = run.n_frames / max(inefficiency, 1)
        averages = allow_for_missed_tails(averages, heaviest, n_independent, response.is_heat)
        more: dict[str, Any] = {"inefficiency": inefficiency, "relaxations": relaxations}
        about = run.kT_eV, run.n_frames, method, order, shape
        noises[method] = np.sqrt(averages.sampling_centred)
        return summarise(averages, overlaps, *about, least_error2=least, **more)

    result = by_method(method, average)
    return result, noises[result.method]


def _averages(
    response: Response, run: CommitteeRun, overlaps: Overlap, method: str, order: int
) -> tuple[MemberAverages, Array, tuple[int, ...]]:
    """Average a linearised response under all members; `method`, `order` are as in `evaluate`.

    Returns:
        The averages of its m flattened components, the lower limits (m,) that the weights of the
        frames set to their squared errors, and the shape of the response.
    """
    size = max(1, _CHUNK // (run.n_frames * (run.n_members + 1)))
    linearised = _Linearised(response, run, method)
    parts = []
    least = []
    for start in range(0, linearised.curvature.shape[1], size):
        components = slice(start, start + size)
        values = linearised.in_frames(components)
        own = {
            "curvature": linearised.curvature[:, components],
            "third_order": linearised.third[:, components],
        }
        sums = sum_over_blocks(values, run, direct=method == "direct")
        parts.append(evaluate(sums, method=method, order=order, **own, own_runs=run.own_runs))
        least += [_least_squared_error(series, run, overlaps) for series in values[:, -1].T]
    names = [array.name for array in fields(MemberAverages)]
    joined = (np.concatenate([getattr(part, x) for part in parts], axis=-1) for x in names)
    return MemberAverages(*joined), np.array(least), linearised.shape


def _to_first_order(
    averages: MemberAverages, response: Response, run: CommitteeRun, overlaps: Overlap
) -> MemberAverages:
    """Return the `averages` of a response with only the part that is linear in the members.

    This serves members that are a linear response and have their own variables, such as energies.
    The linear part is found from members that are scaled towards their mean, and the rest is
    counted as second order. If all members share the variables, `averages` is returned unchanged.
    """
    if response.variables.shape[1] == 1:
        return averages

    def closer(values: Array) -> Array:
        """Shrink the deviations of the members (axis 1) from their mean by `_CLOSER`."""
        mean = values.mean(axis=1, keepdims=True)
        return np.asarray(mean + _CLOSER * (values - mean))

    near = ensemble(closer(run.energies_eV), run.kT_eV, "mean", run.weights)
    response = response._replace(variables=closer(response.variables))
    small = _averages(response, near, overlaps, "cumulant", 1)[0]
    first = small.first / _CLOSER
    higher = averages.higher.copy()
    higher[0, 0] += averages.first - first
    return replace(
        averages,
        values=averages.values[-1] + np.pad(first, [(0, 1), (0, 0)]),
        first=first,
        higher=higher,
        sampling_centred=small.sampling_centred / _CLOSER**2,
    )


def _least_squared_error(y: Array, run: CommitteeRun, overlap: Overlap) -> float:
    """Return the least squared error that a weighted mean of `y` has with independent frames.

    `y` (n,) is a linearised response, made of products of fluctuations. If energies are linear in
    the logarithm of the weights w, their squares are quadratic in it: both terms are fitted. The
    result is 0 if all weights are equal.
    """
    w = run.weights.values
    if not np.ptp(w):
        return 0.0
    x = np.log(np.where(w > 0, w / w.max(), 1.0))[:, None] ** np.arange(3)
    fit = x.T @ (w[:, None] * x)
    target = x.T @ (w * y)
    coefficients = np.linalg.lstsq(fit, target, rcond=1e-12)[0]
    # a x + b (x² − ⟨x²⟩) of x = ln w less its mean; weights sum to one
    a = coefficients[1] + 2 * fit[0, 1] * coefficients[2]
    b = coefficients[2]
    with_w, with_w2 = overlap.moments
    by_w, by_w2 = (
        a**2 * m[1]
        + 2 * a * b * (m[2] - with_w[1] * m[0])
        + b**2 * (m[3] - 2 * with_w[1] * m[1] + with_w[1] ** 2)
        for m in (with_w, with_w2)
    )
    variance = float(w @ y**2 - (w @ y) ** 2)
    return (max(0.0, variance - by_w) + by_w2) / max(overlap.expected[-1], 1.0)


# --- Thermodynamics -------------------------------------------------------------------------------


def heat_capacity(
    member_energies_eV: ArrayLike,
    *,
    temperature_K: float,
    volume_A3: ArrayLike | None = None,
    pressure_bar: float = 0.0,
    reference: str | int | ArrayLike = "mean",
    method: str = "auto",
    weights: ArrayLike | FrameWeights | None = None,
    order: int = 1,
) -> Reweighted:
    """Compute the configurational heat capacity in k_B: var(V)/(kT)², or var(V + pΩ)/(kT)².

    For each member it is made of the member's own energy. Classical nuclei add ½ per momentum (3N/2
    for N atoms without constraints), which has no model error. Divide by N for a value per atom.

    Args:
        member_energies_eV: (n, K) energies of the members.
        temperature_K: temperature of the run.
        volume_A3: (n,) volumes of a run at constant pressure; None at constant volume.
        pressure_bar: pressure of that run.
        reference, method, weights, order: as in `reweight`.
    """
    run = ensemble(member_energies_eV, thermal_energy_eV(temperature_K), reference, weights)
    volumes_A3 = None if volume_A3 is None else finite("volume_A3", volume_A3, run.n_frames)
    response = heat_response(run.energies_eV, volumes_A3, pressure_bar, run.kT_eV)
    return average_response(response, run, method=method, order=order)


def heat_response(
    energies_eV: Array, volumes_A3: Array | None, pressure_bar: float, kT_eV: float
) -> Response:
    """Return the `Response` for the configurational heat capacity in k_B.

    Args:
        energies_eV: (n, K) energies of the members.
        volumes_A3: (n,) volumes at constant pressure; None at constant volume.
    """
    enthalpies = _enthalpies_eV(energies_eV, volumes_A3, pressure_bar) / kT_eV
    return Response(enthalpies[..., None], lambda _, covariances: covariances[:, 0, 0], True)


def compressibility(volumes_A3: Array, kT_eV: float) -> Response:
    """Return the `Response` for the isothermal compressibility in 1/GPa, from volumes (n,).

    It is valid for path integrals too.
    """
    return Response(
        volumes_A3[:, None, None],
        lambda means, covariances: covariances[:, 0, 0] / means[:, 0] / (kT_eV * EV_A3_GPA),
    )


def pressure_slope(volumes_A3: Array, pressures_GPa: Array, power: int) -> Response:
    """Return the `Response` for a power of the bulk modulus in GPa, −V cov(P, V)/var V.

    As cov(P, V) = −kT, the modulus equals kT ⟨V⟩/var V, but in this form most of the noise cancels.

    Args:
        volumes_A3: (n,) volumes of a run at constant pressure.
        pressures_GPa: (n, K or 1) instantaneous pressures.
        power: 1 gives the bulk modulus, −1 the compressibility.
    """

    def formula(means: Array, covariances: Array) -> Array:
        """Return −⟨V⟩ cov(P, V)/var V to the given power, from the moments of (V, P)."""
        return np.asarray((-means[:, 0] * covariances[:, 0, 1] / covariances[:, 0, 0]) ** power)

    return Response(np.stack(np.broadcast_arrays(volumes_A3[:, None], pressures_GPa), -1), formula)


def thermal_expansion(
    energies_eV: Array, volumes_A3: Array, pressure_bar: float, temperature_K: float
) -> Response:
    """Return the `Response` for d ln⟨V⟩/dT in 1/K; each member uses its own enthalpy.

    Args:
        energies_eV: (n, K) energies of the members.
        volumes_A3: (n,) volumes of a run at constant pressure.
    """
    enthalpies_eV = _enthalpies_eV(energies_eV, volumes_A3, pressure_bar)
    variables = np.stack(np.broadcast_arrays(volumes_A3[:, None], enthalpies_eV), axis=-1)
    divisor = thermal_energy_eV(temperature_K) * temperature_K
    return Response(
        variables, lambda means, covariances: covariances[:, 0, 1] / means[:, 0] / divisor
    )


def _enthalpies_eV(energies_eV: Array, volumes_A3: Array | None, pressure_bar: float) -> Array:
    """Return the enthalpies (n, K) of the members, minus a constant.

    `volumes_A3` (n,) is None at constant volume; no term PV is then added to the energies.
    """
    work_eV = 0.0 if volumes_A3 is None else pressure_bar / EV_A3_BAR * volumes_A3[:, None]
    return np.asarray(energies_eV - energies_eV[0, 0] + work_eV)


# --------------------------------------------------------------------------------------------------
# Elastic constants from the fluctuations of a box at constant pressure.
#
# The compliance is S = V ⟨δε δε⟩/kT, with the Lagrangian strain ε against the mean box: Parrinello
# & Rahman, J. Chem. Phys. 76, 2662 (1982), doi:10.1063/1.443248. Its inverse has the isothermal
# constants that relate stress to strain, also under pressure. No stress enters, so each member's
# constants follow from its energies alone.
#
# The driving potential has stresses too. Their regression on the strain gives the same constants in
# a much shorter run: Gusev, Zehnder & Suter, Phys. Rev. B 54, 1 (1996), doi:10.1103/PhysRevB.54.1.
#
# Symmetric tensors are vectors in Mandel's notation here, in which rotations are orthogonal.

_ROWS, _COLUMNS = np.array([(0, 0), (1, 1), (2, 2), (1, 2), (0, 2), (0, 1)]).T  # Voigt's order
_MANDEL = np.sqrt([1, 1, 1, 2, 2, 2])
_ALL = " ".join(f"{i}{j}" for i in range(1, 7) for j in range(i, 7))
# for each symmetry its independent constants, and its rotations as (axis, order)
SYMMETRIES: dict[str, tuple[str, tuple[tuple[int, int], ...]]] = {
    "cubic": ("11 12 44", ((2, 4), (0, 4))),
    "hexagonal": ("11 12 13 33 44", ((2, 6), (0, 2))),
    "trigonal": ("11 12 13 14 15 33 44", ((2, 3),)),  # a twofold axis along x makes C15 vanish
    "tetragonal": ("11 12 13 33 44 66", ((2, 4), (0, 2))),
    "orthorhombic": ("11 12 13 22 23 33 44 55 66", ((2, 2), (0, 2))),
    "triclinic": (_ALL, ()),
}


def names_of(symmetry: str) -> tuple[str, ...]:
    """Return the names of the independent elastic constants, such as "C11", for a symmetry."""
    return tuple(f"C{pair}" for pair in SYMMETRIES[symmetry][0].split())


def metrics_of(boxes: Array) -> Array:
    """Return the metric tensors (n, 6), in Mandel's notation, of boxes (n, 3, 3) of row vectors."""
    return _vector(boxes @ boxes.swapaxes(1, 2))


def elastic_constants(boxes: Array, kT_eV: float, symmetry: str) -> Response:
    """Return the `Response` for the elastic constants in GPa, from the fluctuations of the box.

    x is along the first vector of the mean box, and the second lies in the xy plane.

    Args:
        boxes: (n, 3, 3) cell vectors as rows, in Å.
        symmetry: a key of `SYMMETRIES`. The constants are in the order of `names_of`.
    """

    def formula(means: Array, covariances: Array) -> Array:
        """Return the elastic constants (R, m) in GPa, from the moments of the metric tensor."""
        strains, volumes_A3 = _strains(means, covariances)
        stiffness = np.linalg.inv(_symmetrise(strains, symmetry))
        return _constants(EV_A3_GPA * kT_eV / volumes_A3[:, None, None] * stiffness, symmetry)

    return Response(metrics_of(boxes)[:, None], formula)


def stress_on_strain(boxes: Array, pressures_GPa: Array, symmetry: str) -> Response:
    """Return the `Response` for the elastic constants in GPa, by regression of stress on strain.

    Args:
        boxes, symmetry: as in `elastic_constants`.
        pressures_GPa: (n, 3, 3) pressure tensors. The constants are those of the one potential that
            has these pressures.
    """

    def formula(means: Array, covariances: Array) -> Array:
        """Return the elastic constants (R, m) in GPa, from the moments of metric and pressure."""
        strains, _ = _strains(means[:, :6], covariances[:, :6, :6])
        stresses = -covariances[:, 6:, :6] @ _to_strain(means[:, :6]).swapaxes(1, 2)
        slopes = _symmetrise(stresses, symmetry) @ np.linalg.inv(_symmetrise(strains, symmetry))
        return _constants((slopes + slopes.swapaxes(1, 2)) / 2, symmetry)

    return Response(np.hstack([metrics_of(boxes), _vector(pressures_GPa)])[:, None], formula)


def _constants(matrices: Array, symmetry: str) -> Array:
    """Pick the independent elastic constants (R, m) of a symmetry from stiffness matrices.

    The matrices (R, 6, 6) are in Mandel's notation. The constants are in Voigt's, in the order of
    `names_of`.
    """
    rows, columns = np.array([[int(k) - 1 for k in name[1:]] for name in names_of(symmetry)]).T
    return np.asarray((matrices / np.outer(_MANDEL, _MANDEL))[:, rows, columns])


def asymmetry(boxes: Array, symmetry: str) -> Response:
    """Return the `Response` for the relative deviations (21,) of the compliances from a symmetry.

    The arguments are as in `elastic_constants`.
    """

    def formula(means: Array, covariances: Array) -> Array:
        """Return the 21 relative deviations of the strain covariance from its symmetrised form."""
        strains, _ = _strains(means, covariances)
        inverse = np.linalg.inv(np.linalg.cholesky(_symmetrise(strains, symmetry)))
        deviations = inverse @ strains @ inverse.swapaxes(1, 2) - np.eye(6)
        return np.asarray(deviations[(..., *np.triu_indices(6))])

    return Response(metrics_of(boxes)[:, None], formula)


def _strains(means: Array, covariances: Array) -> tuple[Array, Array]:
    """Convert the means (R, 6) and covariances (R, 6, 6) of the box's metric tensor to strains.

    Returns:
        The covariances (R, 6, 6) of the Lagrangian strain against the mean box, in Mandel's
        notation, and the volumes (R,) of that box in Å³.
    """
    to_strain = _to_strain(means)
    volumes_A3 = np.sqrt(np.linalg.det(_tensor(means)))
    return to_strain @ covariances @ to_strain.swapaxes(1, 2), volumes_A3


def _to_strain(means: Array) -> Array:
    """Return the matrices (R, 6, 6) that turn a change of the metric tensor into a strain.

    `means` (R, 6) are the metric tensors of the unstrained boxes. All is in Mandel's notation.
    """
    return _acting(np.linalg.inv(np.linalg.cholesky(_tensor(means)))) / 2


def _vector(tensors: Array) -> Array:
    """Convert symmetric tensors (…, 3, 3) to vectors (…, 6) in Mandel's notation."""
    return np.asarray(tensors[..., _ROWS, _COLUMNS] * _MANDEL)


def _tensor(vectors: Array) -> Array:
    """Convert vectors (…, 6) in Mandel's notation to symmetric tensors (…, 3, 3)."""
    tensors = np.empty((*vectors.shape[:-1], 3, 3))
    tensors[..., _ROWS, _COLUMNS] = tensors[..., _COLUMNS, _ROWS] = vectors / _MANDEL
    return tensors


def _acting(matrices: Array) -> Array:
    """Return the matrices (…, 6, 6) that turn a symmetric tensor T into M T Mᵀ.

    `matrices` (…, 3, 3) are the M, such as rotations. The result acts on T as a vector in Mandel's
    notation.
    """
    matrices = matrices[..., None, :, :]
    return _vector(matrices @ _tensor(np.eye(6)) @ matrices.swapaxes(-1, -2)).swapaxes(-1, -2)


def _symmetrise(matrices: Array, symmetry: str) -> Array:
    """Average matrices (R, 6, 6) over the rotations of a symmetry."""
    return np.asarray(matrices.reshape(-1, 36) @ _projection(symmetry)).reshape(matrices.shape)


@cache
def _projection(symmetry: str) -> Array:
    """Return the projection (36, 36) onto the matrices that a symmetry leaves unchanged."""
    from scipy.linalg import null_space
    from scipy.spatial.transform import Rotation

    changes = [np.zeros((1, 36))]
    for axis, order in SYMMETRIES[symmetry][1]:
        rotation = _acting(Rotation.from_rotvec(2 * np.pi / order * np.eye(3)[axis]).as_matrix())
        changes.append(np.kron(rotation, rotation) - np.eye(36))
    basis = null_space(np.concatenate(changes), rcond=1e-9)
    return np.asarray(basis @ basis.T)
