"""Reliability of a committee's spread: calibration, z-scores, and the frames to label next."""

from __future__ import annotations

import math
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from functools import lru_cache

import numpy as np
from numpy.typing import ArrayLike, NDArray

from ..base.arrays import Array
from ..errors import QuorumError
from .ensemble import finite

_DRAWS = 2_000_000  # random numbers for the confidence interval of a group
_FEWEST_SETS, _MOST_SETS = 500, 20_000  # limits on the number of sets that are made of them
# Two structures count as the same if the members' spread of their energy difference is smaller than
# this part of the spread of their energies.
_SAME = 0.01
_LEAST_DEGREES_OF_FREEDOM = 5  # degrees of freedom that must remain after offsets were fitted
LEAST_OFFSET_EV = 1e-3  # per atom; smaller offsets are not reported
_FAR = 3.0  # standard deviations beyond which an offset is not explained by errors of the committee
_TAILS = ((1 - 0.95) / 2, 1 - (1 - 0.95) / 2)  # quantiles of a 95 % interval


# --- Calibration of the spread --------------------------------------------------------------------


@dataclass(frozen=True)
class Score:
    """Errors and spread of one group of structures, with energies per atom."""

    group: str
    n: int  # structures
    energy_rmse_meV: float
    force_rmse_eV_A: float
    spread_meV: float
    # root mean square of z = (y − ȳ)/s: 1 if the spread s is as large as the errors, more if it is
    # too small. For Gaussian errors √((1 + 1/K) (K − 1)/(K − 3)) is expected, 1.05 at K = 32
    rms_z: float
    # standard error of `rms_z`, from the scatter of z² and the number of independent errors. It is
    # at least that of Gaussian errors, as a few z² may agree by chance
    rms_z_error: float


def same_composition(composition: ArrayLike) -> NDArray[np.int64]:
    """Return the indices (m, 2) of pairs of structures with equal rows in ``composition`` (n, …).

    The pairs form a chain through all structures of a composition. Its order is random, because
    successive frames of a run are nearly the same.
    """
    kind = np.unique(np.asarray(composition), axis=0, return_inverse=True)[1].ravel()
    order = np.lexsort((np.random.default_rng(0).permutation(len(kind)), kind))
    pairs = np.column_stack([order[:-1], order[1:]])
    return pairs[kind[pairs[:, 0]] == kind[pairs[:, 1]]]


def _likeliest_square(z: Array, freedoms: Iterable[float]) -> float:
    """Fit c by maximum likelihood, if z (n,) are √c times numbers from Student's distribution.

    Each number of degrees of freedom in `freedoms` is tried, and the c of the likeliest is
    returned. The mean of z² would be a poor estimate: below five degrees of freedom, it has no
    finite variance.
    """
    best = (-np.inf, 0.0)
    squares = z**2
    for freedom in freedoms:
        c = float(np.mean(squares)) + 1e-300
        for _ in range(60):
            before = c
            c = (freedom + 1) * float(np.mean(squares / (freedom + squares / c))) + 1e-300
            if abs(c - before) < 1e-12 * c:
                break
        # written out, as scipy.stats takes seconds to import
        norm = math.lgamma((freedom + 1) / 2) - math.lgamma(freedom / 2) - math.log(freedom * c) / 2
        likelihood = norm - (freedom + 1) / 2 * float(np.log1p(squares / (freedom * c)).mean())
        best = max(best, (likelihood, c))
    return best[1]


def alpha_squared(
    reference_eV: ArrayLike,
    member_energies_eV: ArrayLike,
    composition: ArrayLike | None = None,
    *,
    fitted: bool = False,
) -> float:
    """Estimate α², where the factor α makes the spread of a committee as large as its errors.

    Members and truth are taken to scatter about a common centre, the truth α times as much. The
    error (y − ȳ)/s is then √(α² + 1/K) times a number from Student's distribution with K − 1
    degrees of freedom. The result is the likeliest α². It is negative if the members spread far
    more than they err.

    Args:
        reference_eV: (n,) true energies y of structures that no member was trained on.
        member_energies_eV: (n, K) predictions, with mean ȳ and standard deviation s.
        composition: (n, …) numbers that are equal for structures of one composition. If given,
            energy differences between these structures count as well: averages depend on them, and
            members often agree on them more than they should.
        fitted: whether the spread was fitted to the errors of the mean, as by `quorum fit`. Then ȳ
            has no error due to the limited number of members. The uncertainty of s depends on the
            data of the fit too, so that the likeliest number of degrees of freedom from (K − 1)/2
            on is taken.

    Raises:
        QuorumError: fewer than four members, or too few structures.

    Source: model of Imbalzano et al., J. Chem. Phys. 154, 074102 (2021), doi:10.1063/5.0036522,
    after Musil et al., J. Chem. Theory Comput. 15, 906 (2019), doi:10.1021/acs.jctc.8b00959, who
    take the mean of (y − ȳ)²/s².
    """
    members = finite("member_energies_eV", member_energies_eV, "structures", "members")
    y = finite("reference_eV", reference_eV, len(members))
    n, k = members.shape
    if k <= 3 or n < (1 if fitted else 2):
        raise QuorumError(f"calibration: got {n} structures, {k} members; expected 2, 4 or more")
    spread = members.std(axis=1, ddof=1)
    if not (spread > 0).all():
        raise QuorumError(
            f"calibration: all members agree on structure {spread.argmin()}; leave it out"
        )
    freedoms = 1 / np.linspace(1 / max(3, (k - 1) / 2), 1e-4, 9) if fitted else [k - 1]
    error = y - members.mean(axis=1)
    square = _likeliest_square(error / spread, freedoms)
    if composition is not None:
        first, second = same_composition(composition).T
        of_pairs = (members[second] - members[first]).std(axis=1, ddof=1)
        # the difference of nearly equal structures is only noise of the reference
        different = of_pairs > _SAME * np.hypot(spread[first], spread[second])
        if m := int(different.sum()):
            z = (error[second] - error[first])[different] / of_pairs[different]
            square = (n * square + m * _likeliest_square(z, freedoms)) / (n + m)
    return square if fitted else square - 1 / k


def alpha_error(alpha: float, member_energies_eV: Array, *, fitted: bool = False) -> float:
    """Estimate the standard error of an α that `alpha_squared` found from these energies (n, K).

    The errors of structures have the same correlations ρ as the deviations of the members. So n
    structures hold m = n²/Σ ρ² independent errors, and the relative variance of α² + 1/K is
    2/m · (K + 2)/(K − 1). With ``fitted`` this is the relative variance of α², plus 8/(3m) for the
    unknown degrees of freedom. For α = 0 the root of the error of α² is returned.
    """
    k = member_energies_eV.shape[1]
    parts = (k + 2) / (k - 1) + (4 / 3 if fitted else 0.0)
    relative = math.sqrt(2 / _count_independent_errors(member_energies_eV) * parts)
    of_square = relative * (alpha**2 + (0.0 if fitted else 1 / k))
    return of_square / max(2 * alpha, math.sqrt(of_square), 1e-300)


def _count_independent_errors(members: Array) -> float:
    """Estimate how many independent errors n structures hold, from the members' energies (n, K).

    The result is n²/Σ ρ², between 1 and n. ρ is the correlation of the members' deviations between
    two structures; the part that K members give by chance is taken out.
    """
    n, k = members.shape
    deviations = members - members.mean(axis=1, keepdims=True)
    deviations /= np.maximum(np.linalg.norm(deviations, axis=1, keepdims=True), 1e-300)
    squares = float(((deviations.T @ deviations) ** 2).sum())  # Σ r² over all pairs of structures
    return n**2 / float(np.clip(((k - 1) * squares - n**2) / (k - 2), n, n**2))


@dataclass(frozen=True)
class Offsets:
    """Constant energies per element between a reference and a committee, and energies without them.

    Such offsets come from another code or pseudopotential. They change no average, and are not
    errors of the committee. Offsets of each member from the mean are subtracted from the members in
    the same way, so that α is not biased.
    """

    offsets_eV: Array  # (S,) reference minus mean of the members, for each element
    differ: bool  # True if the offsets are larger than errors of this committee
    reference_eV: Array  # (m,) reference energies of the kept structures, without offsets
    member_energies_eV: Array  # (m, K) energies of the members, without offsets
    # (n,) structures that show errors; a structure that alone has some element only fits its offset
    kept: NDArray[np.bool_]


def offset_solver(counts: Array) -> tuple[Array, Array, NDArray[np.bool_]]:
    """Set up the least-squares fit of one energy per element, from numbers of atoms (n, S).

    Returns:
        The fractions (n, S) of the S elements in the n structures; the matrix (S, n) that turns
        energies per atom into energies of the elements; and a mask (n,) that is False for
        structures which the fit reproduces exactly, so that they show no error.
    """
    per_atom = counts / counts.sum(axis=1, keepdims=True)
    inverse = np.linalg.pinv(per_atom, rcond=1e-8)
    return per_atom, inverse, np.einsum("ns,sn->n", per_atom, inverse) < 1 - 1e-6


def element_offsets(
    composition: ArrayLike,
    reference_eV: ArrayLike,
    member_energies_eV: ArrayLike,
    *,
    fitted: bool = False,
) -> Offsets | None:
    """Fit `Offsets` by least squares over energies per atom.

    Args:
        composition: (n, S) number of atoms of each element.
        reference_eV, member_energies_eV, fitted: as in `alpha_squared`.

    Returns:
        None if there are too few structures to tell offsets from errors: there must be five more
        than elements.
    """
    counts = finite("composition", composition, "structures", "elements")
    members = finite("member_energies_eV", member_energies_eV, len(counts), "members")
    y = finite("reference_eV", reference_eV, len(counts))
    mean = members.mean(axis=1)
    per_atom, inverse, kept = offset_solver(counts)
    if kept.sum() < np.linalg.matrix_rank(per_atom[kept], 1e-8) + _LEAST_DEGREES_OF_FREEDOM:
        return None
    of_reference, *of_members = (
        inverse @ (x / counts.sum(axis=1)) for x in (y - mean, *(members.T - mean))
    )
    centred = members - counts @ np.array(of_members).T
    reference = y - counts @ of_reference
    alpha2 = alpha_squared(reference[kept], centred[kept], fitted=fitted)
    own = np.mean((per_atom @ np.array(of_members).T) ** 2) * members.shape[1]
    expected = np.sqrt(max(alpha2, 1 / members.shape[1]) * own / (members.shape[1] - 1))
    size = np.sqrt(np.mean((per_atom @ of_reference) ** 2))
    differ = bool(size > _FAR * max(expected, LEAST_OFFSET_EV))
    return Offsets(of_reference, differ, reference[kept], centred[kept], kept)


def rescaled(member_energies_eV: Array, alpha: float) -> Array:
    """Return the energies (…, K) with the members' deviations from their mean multiplied by α."""
    mean = member_energies_eV.mean(axis=-1, keepdims=True)
    return mean + alpha * (member_energies_eV - mean)


def split_by_group(n: int, groups: Sequence[str]) -> list[tuple[str, NDArray[np.bool_]]]:
    """Return the name of each group of n structures, with a mask (n,) of its structures.

    The first group is "all", with every structure. `groups` names the group of each structure, or
    is empty.
    """
    labels = np.asarray(groups, dtype=object)
    return [("all", np.ones(n, bool)), *((str(g), labels == g) for g in dict.fromkeys(groups))]


def scores(
    reference_eV: Array,
    member_energies_eV: Array,
    n_atoms: Array,
    groups: Sequence[str],
    force_squares: Array | None = None,
) -> list[Score]:
    """Return a `Score` for all structures ("all"), and one per group in order of first appearance.

    Args:
        reference_eV: (n,) reference energies.
        member_energies_eV: (n, K) energies of the members.
        n_atoms: (n,) numbers of atoms.
        groups: (n,) name of the group of each structure.
        force_squares: (n,) sum of squared force errors of each structure; NaN without forces.
    """
    members = member_energies_eV
    error = (reference_eV - members.mean(axis=1)) / n_atoms
    spread = members.std(axis=1, ddof=1) / n_atoms
    squares = np.full(len(error), np.nan) if force_squares is None else force_squares
    table = []
    for group, chosen in split_by_group(len(error), groups):
        known = chosen & np.isfinite(squares)
        with np.errstate(divide="ignore", invalid="ignore"):
            z2 = (error[chosen] / spread[chosen]) ** 2
            rms = float(np.sqrt(np.mean(z2)))
            scatter = float(np.std(z2) / np.mean(z2)) if rms > 0 else 0.0
            force_rmse = float(np.sqrt(squares[known].sum() / (3 * n_atoms[known].sum())))
        table.append(
            Score(
                group,
                int(chosen.sum()),
                1e3 * float(np.sqrt(np.mean(error[chosen] ** 2))),
                force_rmse,
                1e3 * float(np.sqrt(np.mean(spread[chosen] ** 2))),
                rms,
                # δ√q = δq/(2√q) for q = ⟨z²⟩; z² of a Gaussian z has the relative variance 2
                0.5
                * rms
                * max(scatter, np.sqrt(2.0))
                / np.sqrt(_count_independent_errors(members[chosen])),
            )
        )
    return table


def report(
    before: Sequence[Score], after: Sequence[Score], alpha: float, error: float | None = None
) -> str:
    """Format a table of RMSE, spread and rms z-score of each group, before and after scaling by α.

    `error` is the standard error of `alpha`, if it is known.
    """
    width = max(5, *(len(s.group) for s in before))
    value = f"{alpha:.4g}" + ("" if error is None else f" ± {error:.2g}")
    lines = [
        f"# alpha = {value}; energies per atom in meV; rms z = 1 where the spread is right",
        f"# {'group':{width}}  {'n':>5}  {'rmse':>8}  {'spread':>8} -> {'':8}  "
        f"{'rms z':>7} -> {'':7}  {'error':>5}",
    ]
    for b, a in zip(before, after, strict=True):
        lines.append(
            f"  {b.group:{width}}  {b.n:5d}  {b.energy_rmse_meV:8.3f}  {b.spread_meV:8.3f} -> "
            f"{a.spread_meV:8.3f}  {b.rms_z:7.2f} -> {a.rms_z:7.2f}  {a.rms_z_error:5.2f}"
        )
    return "\n".join(lines)


# --- Reliability ----------------------------------------------------------------------------------


@dataclass(frozen=True)
class Group:
    """How well the spread predicts the errors of one group of structures."""

    name: str
    n: int  # structures
    # actual over predicted error, rms: 2 if errors are twice as large as predicted. The error that
    # the mean of few members has by itself is taken out; 0 if nothing else remains
    rms_z: float
    low: float  # 95 % interval of `rms_z`, if the errors of the structures are independent
    high: float
    outside: float  # part of the structures whose error is outside its own 95 % interval


@dataclass(frozen=True)
class Reliability:
    """Predicted and actual errors of n structures."""

    n_members: int
    predicted: Array  # (n,) standard deviations of the errors
    error: Array  # (n,)
    # (4, B) root mean squares of predicted and of actual errors, and low and high end of the 95 %
    # interval of the actual ones. Bins have equal numbers of structures, sorted by predicted error
    bins: Array
    groups: tuple[Group, ...]  # "all" first, then in order of first appearance


def reliability(
    reference: ArrayLike,
    mean: ArrayLike,
    spread: ArrayLike,
    n_members: int,
    *,
    groups: Sequence[str] | None = None,
    alpha: float = 1.0,
    fitted: bool = False,
) -> Reliability:
    """Compare errors with those that the spread of a committee predicts, for groups of structures.

    Args:
        reference: (n,) true values of structures that no member was trained on.
        mean, spread: (n,) mean and standard deviation (ddof = 1) of the K members, in the same
            unit. If structures differ in size, give all values per atom.
        groups: (n,) name of the group of each structure.
        alpha: factor by which a calibration has multiplied the spread already. The mean of K
            members has an error of its own, with the variance (spread/α)²/K.
        fitted: as in `alpha_squared`.
    """
    from scipy.special import chdtri, stdtrit

    y = finite("reference", reference, "structures")
    centre = finite("mean", mean, len(y))
    s = finite("spread", spread, len(y))
    n = len(y)
    K = n_members
    n_groups = len(y if groups is None else groups)
    if n < 2 or K < 4 or n_groups != n:
        raise QuorumError(
            f"reliability: got {n} structures, {n_groups} groups and {K} members, expected at "
            "least 2 structures, a group for each, and 4 members"
        )
    if not (s > 0).all() or not 0 < alpha < np.inf:
        raise QuorumError(f"reliability: spread {s.min():g}, alpha {alpha:g}, expected positive")
    own_noise = 0.0 if fitted else 1 / (K * alpha**2)  # variance of the mean, over s²
    freedom = 10**6 if fitted else K - 1  # degrees of freedom of s²
    predicted = s * np.sqrt(1 + own_noise)
    error = y - centre

    def group(name: str, z: Array) -> Group:
        """Summarise one group of structures, from the ratios z of actual to predicted errors."""
        square = float(np.mean(z**2))
        low, high = np.quantile(mean_squares(len(z), freedom), _TAILS)
        variances = np.array([square * (1 - 2 / freedom), square / high, square / low])
        # without the variance that the mean of few members has by itself
        variances = np.maximum(0.0, variances * (1 + own_noise) - own_noise)
        outside = float(np.mean(np.abs(z) > stdtrit(freedom, 0.975)))
        ratio, low, high = np.sqrt(variances).tolist()
        return Group(name, len(z), ratio, low, high, outside)

    z = error / predicted
    by_group = [group(name, z[members]) for name, members in split_by_group(n, groups or ())]
    parts = np.array_split(np.argsort(predicted, kind="stable"), max(1, min(10, n // 10)))
    rms = [np.sqrt([np.mean(x[part] ** 2) for part in parts]) for x in (predicted, error)]
    sizes = np.array([len(part) for part in parts])
    limits = [rms[1] * np.sqrt(sizes / chdtri(sizes, 1 - q)) for q in reversed(_TAILS)]
    return Reliability(K, predicted, error, np.array([*rms, *limits]), tuple(by_group))


def group_table(result: Reliability) -> str:
    """Format a table of each group's rms z, its 95 % interval and its fraction of outliers.

    An outlier is a structure whose error is outside its predicted 95 % interval. A last line says
    whether the spread is over- or underconfident.
    """
    width = max(5, *(len(group.name) for group in result.groups))
    lines = [
        f"# rms z: errors over what the spread of {result.n_members} members predicts, 1 where it "
        "is right; the interval is too narrow if structures are alike",
        f"# {'group':{width}}  {'n':>5}  {'rms z':>6}    95 % interval  outside own 95 %",
    ]
    for group in result.groups:
        limits = f"{group.low:.2f} … {group.high:.2f}"
        lines.append(
            f"  {group.name:{width}}  {group.n:5d}  {group.rms_z:6.2f}  {limits:>15}  "
            f"{100 * group.outside:13.1f} %"
        )
    whole = result.groups[0]
    verdict = "overconfident" if whole.rms_z > 1 else "underconfident"
    if whole.low <= 1 <= whole.high:
        verdict = "as wide as the errors on the whole"
    larger = [
        f"{group.name} ({group.rms_z:.2g} times)" for group in result.groups[1:] if group.low > 1
    ]
    if larger:
        verdict += f"; errors are larger for {', '.join(larger)}"
    return "\n".join([*lines, f"the spread is {verdict}"])


@lru_cache(maxsize=256)  # many groups have one size
def mean_squares(n: int, freedom: int) -> Array:
    """Draw many means of n squared numbers from Student's distribution, to find their quantiles.

    These have no closed form. The seed is fixed.
    """
    rng = np.random.default_rng(20210823)
    sets = int(np.clip(_DRAWS // n, _FEWEST_SETS, _MOST_SETS))
    return np.array([np.mean(rng.standard_t(freedom, n) ** 2) for _ in range(sets)])


# --- Frames to label next -------------------------------------------------------------------------


def frames_to_label(
    averages: ArrayLike,
    energies_eV: ArrayLike,
    n_wanted: int,
    *,
    error_eV: float | None = None,
    alike: ArrayLike | None = None,
) -> tuple[NDArray[np.intp], Array]:
    """Choose the frames whose reference energies reduce the model error of some averages most.

    The members' energies V(t) in frame t and their averages A are taken as samples of a Gaussian
    distribution. If V(t) gets known to within σ, the variance of A falls by
    cov(A, V(t))²/(var V(t) + σ²). The frame with the largest reduction is chosen. Energies and
    averages are then updated as if it had been labelled, and the next frame is sought: so frames
    that resemble each other are not chosen twice.

    Args:
        averages: (K,) or (K, m) averages under every member, in units in which their errors are
            equally important.
        energies_eV: (n, K) energies of the members in all frames.
        n_wanted: number of frames to choose.
        error_eV: error σ with which a fit learns a label. None: the usual disagreement of members.
        alike: (n,) numbers that are equal for frames that resemble each other, such as neighbours
            in time. A second frame with a number is chosen only after every number had its first.

    Returns:
        The chosen frames (n_wanted,), the best first; and the model error that remains after each
        label (n_wanted + 1,), relative to that before the first.

    Source: J. S. Whitaker and T. M. Hamill, Mon. Weather Rev. 130, 1913 (2002),
    doi:10.1175/1520-0493(2002)130<1913:EDAWPO>2.0.CO;2.
    """
    energies = finite("energies_eV", energies_eV, "frames", "members")
    n_frames, K = energies.shape
    A = finite("averages", averages, K, "…").reshape(K, -1)
    if K < 2:
        raise QuorumError("energies_eV: got 1 member, expected a committee")
    # structures that occur twice, as after a rejected exchange, are labelled once
    free = np.zeros(n_frames, dtype=bool)
    free[np.unique(energies.round(6), axis=0, return_index=True)[1]] = True
    if not 0 < n_wanted <= free.sum():
        raise QuorumError(f"different frames: {free.sum()}, but {n_wanted} are wanted; lower -n")
    A = A - A.mean(axis=0)
    X = energies - energies.mean(axis=1, keepdims=True)
    whole = float((A**2).sum())
    if not whole > 0:
        raise QuorumError("averages: all members agree, so no label can help; choose another")
    if error_eV is None:
        # a disagreement that is the same in all frames does not count
        error_eV = float(np.sqrt(((X - X.mean(axis=0)) ** 2).sum() / (n_frames * (K - 1))))
    labels = np.arange(n_frames) if alike is None else np.asarray(alike)
    rows = np.empty(n_wanted, dtype=np.intp)
    remaining = np.ones(n_wanted + 1)
    others = free.copy()  # free frames whose number in `alike` has not had its turn
    for k in range(n_wanted):
        if not others.any():
            others = free.copy()
        variance = (X**2).sum(axis=1) / (K - 1) + max(error_eV, 1e-12) ** 2
        gain = ((X @ A) ** 2).sum(axis=1) / variance
        best = int(np.argmax(np.where(others, gain, -1.0)))
        rows[k], free[best] = best, False
        others &= labels != labels[best]
        known = X[best].copy()
        step = 1 / (K - 1) / variance[best] / (1 + error_eV / np.sqrt(variance[best]))
        X -= step * np.outer(X @ known, known)
        A -= step * np.outer(known, known @ A)
        remaining[k + 1] = np.sqrt((A**2).sum() / whole)
    return rows, remaining
