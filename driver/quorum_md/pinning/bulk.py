"""Averages of bulk and pinned runs, and Δμ from the mean order parameter of a pinned run."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from typing import Any

import numpy as np

from ..arrays import Array
from ..averages.equilibration import frames_to_discard
from ..averages.timeseries import variance_of_mean
from ..units import EV_A3_GPA, thermal_energy_eV
from .jobs import Job

FEWEST_FRAMES = 32  # rows needed for a mean with an error
SAME = 1e-3  # compositions that differ by less are equal


def equilibrated(job: Job, discard: str | float = "auto") -> Job:
    """Cut the equilibration: "auto" (by Q, energy and volume), a number of rows, or a fraction."""
    if job.n_frames < FEWEST_FRAMES:
        return job
    series = (job[name] for name in ("q", "potential_eV", "volume_A3"))
    start = frames_to_discard(discard, *series, n_frames=job.n_frames)
    columns = {name: values[start:] for name, values in job.columns.items()}
    return replace(job, columns=columns, members_eV=job.members_eV[start:], start=start)


@dataclass(frozen=True)
class Mean:
    """A mean, or a difference of means, and its sampling error."""

    value: float
    error: float
    independent: float = np.inf  # number of values that it is from, where that is known


def mean_of(series: Array) -> Mean:
    """The mean of one correlated series (n,)."""
    error2, variance = float(variance_of_mean(series)), float(series.var(ddof=1))
    # every frame of a constant counts as independent
    independent = variance / error2 if error2 > 0 else float(len(series))
    return Mean(float(series.mean()), error2**0.5, independent)


def block_averages(series: Array, n_blocks: int) -> tuple[Array, Array]:
    """Means of equal parts, of at least 16 rows each, and their errors; first rows may be left."""
    n_blocks = max(1, min(n_blocks, len(series) // 16))
    length = len(series) // n_blocks
    parts = series[len(series) - n_blocks * length :].reshape(n_blocks, length).T
    return parts.mean(axis=0), np.sqrt(variance_of_mean(parts))


@dataclass(frozen=True)
class Bulk:
    """Averages of one bulk run, per atom but for the order parameter."""

    job: Job  # as read
    run: Job  # without the equilibration
    energy_eV: Mean
    enthalpy_eV: Mean  # U + P V without the kinetic part, which is 3/2 kT in both phases
    volume_A3: Mean
    q: Mean  # order parameter of the box


def bulk(job: Job, discard: str | float = "auto") -> Bulk:
    """Average a bulk run; `discard` as in `equilibrated`."""
    run = equilibrated(job, discard)
    series = (run["potential_eV"], run.enthalpy_eV, run["volume_A3"])
    energy, enthalpy, volume = (mean_of(one / job.n_atoms) for one in series)
    return Bulk(job, run, energy, enthalpy, volume, mean_of(run["q"]))


@dataclass(frozen=True)
class Fusion:
    """Liquid less solid at one temperature, per atom: h, v, and Δv/Δh in 1/GPa."""

    temperature_K: float
    enthalpy_eV: Mean
    volume_A3: Mean
    dT_over_T_dP: Mean


def fusion(solid: Bulk, melt: list[tuple[Bulk, float]]) -> Fusion:
    """Differences of a melt, made of bulk liquids by shares that add up to 1, from a crystal."""

    def difference(series: Callable[[Job], Array]) -> Mean:
        """Of a series of the whole box."""
        parts = [(solid, -1.0), *melt]
        means = [(mean_of(series(one.run) / one.job.n_atoms), share) for one, share in parts]
        error2 = sum((share * one.error) ** 2 for one, share in means)
        return Mean(sum(share * one.value for one, share in means), error2**0.5)

    h, v = difference(lambda run: run.enthalpy_eV), difference(lambda run: run["volume_A3"])
    ratio = v.value / h.value / EV_A3_GPA
    # Δv and Δh are from the same runs
    apart = difference(lambda run: run["volume_A3"] / EV_A3_GPA - ratio * run.enthalpy_eV)
    return Fusion(solid.job.temperature_K, h, v, Mean(ratio, apart.error / abs(h.value)))


# --- Stoichiometric crystal in a melt of another composition --------------------------------------
# Crystal of x_s (fraction of the first element) in a melt of x: inputs/runs/README.md has Δμ(x, T),
# which is what the bias measures. Averages of bulk melts (enthalpies, volumes, δμ of members) are
# taken along the tangent to the melts at x: a plain difference would keep offsets of the energies
# of the elements. G. Imbalzano and M. Ceriotti, Phys. Rev. Mater. 5, 063804 (2021),
# doi:10.1103/PhysRevMaterials.5.063804.


def first_fraction(job: Job) -> float:
    """Fraction of the first element of the system in the box."""
    return job.counts.get(job.elements[0], 0) / job.n_atoms


def alike(one: Job, other: Job) -> bool:
    """Whether two boxes have the same composition."""
    return abs(first_fraction(one) - first_fraction(other)) < SAME


def melt_fraction(box: Job, solid: Job, fraction: float) -> float:
    """Fraction of the first element in the melt beside a crystal that is `fraction` of the box."""
    return float((first_fraction(box) - fraction * first_fraction(solid)) / (1 - fraction))


def stiffening(box: Job, solid: Job, fraction: float, delta_q: float) -> float:
    """d²G/dQ² in eV of an ideal melt that changes as the crystal grows.

    With df of the box crystallised x changes by (x − x_s)/(1 − f) df, and Δμ by
    kT (x − x_s)/[x (1 − x)] dx.
    """
    if box.liquid_fraction is None or not 0 < fraction < 1:
        return 0.0
    x, x_s = melt_fraction(box, solid, fraction), first_fraction(solid)
    if not 0 < x < 1:
        return 0.0
    kT = thermal_energy_eV(box.temperature_K)
    return box.n_atoms / delta_q**2 * kT * (x - x_s) ** 2 / (x * (1 - x) * (1 - fraction))


def parabola(fractions: Sequence[float], at: list[float]) -> Array | None:
    """(n,) shares of melts in a sum over the coefficients of a parabola through them.

    Args:
        fractions: (n,) compositions of the bulk melts; None comes back for fewer than three.
        at: factors of the coefficients, that of the square first: [2x, 1, 0] for the slope at x,
            [x² + 2x (x_s − x), x_s, 1] for the tangent at x, taken at x_s.
    """
    if len(np.unique(fractions)) < 3:
        return None
    return np.array(at) @ np.linalg.pinv(np.vander(fractions, 3))


# A box of given numbers of atoms, a part f of it crystal, has u = f u_s + (1 − f) u_l(x), and, as x
# changes with f, du/df = u_s − u_l − (x_s − x) u_l′. With u_l′ (x_box − x_s) added to u_s, and
# u_l′ (x_box − x) to u_l, their difference is du/df, and u lies between them at f.


def phases_in_box(box: Job, solid: Bulk, liquid: Bulk, melts: Sequence[Bulk]) -> tuple[Bulk, Bulk]:
    """Solid and liquid with the averages that they have in a box of given numbers of atoms.

    Energies are NaN for a melt of another composition than the crystal, unless `melts` have three.
    """
    if alike(solid.job, liquid.job):
        return solid, liquid
    x, x_s, here = (first_fraction(job) for job in (liquid.job, solid.job, box))
    shares = parabola([first_fraction(one.job) for one in melts], [2 * x, 1.0, 0.0])

    def in_box(one: Bulk, by: float) -> Bulk:
        if shares is None:
            unknown = Mean(np.nan, np.nan, 0.0)
            return replace(one, energy_eV=unknown, enthalpy_eV=unknown)
        moved: dict[str, Any] = {}
        for name in ("energy_eV", "enthalpy_eV", "volume_A3"):
            own, each = getattr(one, name), [getattr(melt, name) for melt in melts]
            slope = float(shares @ [mean.value for mean in each])
            error = float(np.sqrt(shares**2 @ np.array([mean.error for mean in each]) ** 2))
            error = float(np.hypot(own.error, by * error))
            moved[name] = Mean(own.value + by * slope, error, own.independent)
        return replace(one, **moved)

    return in_box(solid, here - x_s), in_box(liquid, here - x)


# --- Chemical potential from the mean of a pinned order parameter ---------------------------------
# docs/theory/pinning.md has Δμ = −κ (⟨Q⟩ − a)(Q_s − Q_l)/N; var Q is kT/κ. U. R. Pedersen et al.,
# Phys. Rev. B 88, 094101 (2013), doi:10.1103/PhysRevB.88.094101.
#
# A run of few autocorrelation times finds too small a var Q, and so too small an error (by 1.8 at
# five independent values). Times (kT/κ)/var Q, where that is above 1, the error is right.


@dataclass(frozen=True)
class PinnedRun:
    """A pinned run beside the bulk phases of its temperature, and the Δμ per atom that it gives.

    Whether Δμ may be believed is decided by `checks`.
    """

    run: Job  # without its equilibration
    solid: Bulk  # with the averages that it has in this box (`phases_in_box`)
    liquid: Bulk
    q: Mean  # ⟨Q⟩, with an error that makes use of the known var Q
    q_liquid: float  # Q_l; 0 for rhok, whose noise in a melt is lost beside half a crystal
    delta_q: float  # Q_s − Q_l
    delta_q_error: float
    variance_ratio: float  # var Q over kT/κ; a melt that changes adds to κ (`stiffening`)
    solid_fraction: float  # (⟨Q⟩ − Q_l)/(Q_s − Q_l)
    delta_mu_eV: float  # μ_solid − μ_liquid
    own_error_eV: float  # part of its error that is from this run alone
    error_eV: float  # sampling error, bulk runs included
    weight: float  # inverse of the variance of Δμ expected from length and κ of the run


def pinned_run(run: Job, solid: Bulk, liquid: Bulk) -> PinnedRun:
    """Δμ of a run without its equilibration, for phases that Q tells apart."""
    noise = run.order_parameter.startswith("rhok ")
    q_l, q_l_error = (0.0, 0.0) if noise else (liquid.q.value, liquid.q.error)
    span, span_error = solid.q.value - q_l, float(np.hypot(solid.q.error, q_l_error))
    q = mean_of(run["q"])
    fraction = (q.value - q_l) / span
    kappa = run.kappa_eV + stiffening(run, solid.job, fraction, span)
    ratio = float(run["q"].var()) * kappa / run.kT_eV
    less = min(1.0, max(ratio, 1e-3))
    q = Mean(q.value, q.error / less, q.independent * less)
    force = run.kappa_eV * (q.value - run.center) / run.n_atoms
    own = run.kappa_eV * abs(span) / run.n_atoms * q.error
    error = float(np.hypot(own, force * span_error))
    weight = run.n_frames * run.interval_fs / (run.kappa_eV * (span / run.n_atoms) ** 2)
    return PinnedRun(
        run, solid, liquid, q, q_l, span, span_error, ratio, fraction, -force * span, own, error,
        weight,
    )  # fmt: skip


def member_shifts(box: PinnedRun) -> tuple[Array, Array]:
    """(K,) shifts of Δμ by the members, about their mean and to first order, and their errors.

    Member k moves ⟨Q⟩ by −β cov(Q, V_k − V̄). With var Q = kT/κ put in, Δμ moves by the slope of
    V_k − V̄ against Q times (Q_s − Q_l)/N, which is less noisy.
    """
    run, per_atom = box.run, box.delta_q / box.run.n_atoms
    shift = run.members_eV - run.members_eV.mean(axis=1, keepdims=True)
    shift = shift - shift.mean(axis=0)
    q = run["q"] - run["q"].mean()
    variance = float((q**2).mean())
    slope = q @ shift / len(q) / variance
    left = q[:, None] * (shift - q[:, None] * slope)
    return per_atom * slope, abs(per_atom) * np.sqrt(variance_of_mean(left)) / variance
