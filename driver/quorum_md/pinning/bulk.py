"""Averages of bulk and pinned runs, and Δμ from the mean order parameter of a pinned run."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from typing import Any

import numpy as np

from ..averages.centring import centre_series
from ..averages.equilibration import frames_to_discard
from ..averages.timeseries import variance_of_mean
from ..base.arrays import Array
from ..migrations.pickles import Restorable
from ..units import EV_A3_GPA, thermal_energy_eV
from .jobs import Job, name_wall_columns

# --------------------------------------------------------------------------------------------------
# The effect of walls on the mean of Q in a pinned run.
#
# A wall W(x) that is touched pushes its argument x back, and with it Q. Without the walls, Q and x
# of a pinned box are close to Gaussian, with a covariance Σ. Partial integration of the
# distribution with the walls (Stein's identity) then gives, for a wall of any stiffness,
#
#     ⟨Q⟩₀ − ⟨Q⟩ = Σ_Qx ⟨f⟩,    Σ_Qx = cov(Q, x) [1 − cov(f, x)]⁻¹,    f = W′(x)/kT.
#
# Reweighting by exp(W/kT) would fail here, since a run never samples what lies behind a stiff wall.

# The correction holds while the walls leave this part of the variance of their arguments, and move
# them by at most so many standard deviations. A hard wall at the mean gives 0.36 and 0.8.
_LEAST_VARIANCE, _MOST_DISPLACEMENT = 0.3, 1.0
_UNCERTAIN_PART = 0.25  # relative error of the correction, as the distribution is not Gaussian
_UNSEEN_TOUCHES = 2.0  # error of the number of touches, if a stiff wall acts in few frames


@dataclass(frozen=True)
class WallEffect(Restorable):
    """The effect of the walls on a pinned run."""

    touched_fraction: float  # of the frames
    energy_kT: float  # mean energy of all walls
    is_corrected: bool  # False if they press too hard; the next three are then 0
    corrections: Array  # (n,) terms to add to Q. Their mean is ⟨Q⟩₀ − ⟨Q⟩, and they have its noise
    further_error: float  # of their mean, beside that noise
    lost_variance: float  # of Q


def measure_walls(run: Job) -> WallEffect | None:
    """Estimate how the walls shift ⟨Q⟩ in an equilibrated run; None if it has no walls."""
    if not run.n_walls:
        return None
    table = np.array([run[name] for name in name_wall_columns(run.n_walls)]).T
    arguments, slopes_eV, energies_eV = (table[:, k::3] for k in range(3))
    touched_fraction = float((energies_eV > 0).any(axis=1).mean())
    energy_kT = float(energies_eV.sum(axis=1).mean()) / run.kT_eV
    n, m = arguments.shape
    mean_f = slopes_eV.mean(axis=0) / run.kT_eV
    f = slopes_eV / run.kT_eV - mean_f
    x = arguments - arguments.mean(axis=0)
    q = run["q"] - run["q"].mean()
    left = np.eye(m) - f.T @ x / n  # variance of x, relative to that without walls
    uncorrected = WallEffect(touched_fraction, energy_kT, False, np.zeros(n), 0.0, 0.0)
    if np.linalg.eigvals(left).real.min() < _LEAST_VARIANCE:
        return uncorrected
    pull = np.linalg.solve(left, mean_f)
    if (x @ mean_f) @ (x @ pull) / n > _MOST_DISPLACEMENT**2:
        return uncorrected
    covariance = np.linalg.solve(left.T, q @ x / n)  # Σ_Qx
    # the part of each frame in the correction, to first order
    noise = (q + f @ covariance) * (x @ pull) + f @ covariance
    shift = float(covariance @ mean_f)
    hardest_touch = float(np.abs(slopes_eV @ covariance).max()) / run.kT_eV / n
    error = float(np.hypot(_UNCERTAIN_PART * shift, _UNSEEN_TOUCHES * hardest_touch))
    corrections = shift + noise - noise.mean()
    lost_variance = float(q @ f @ covariance) / n
    return WallEffect(touched_fraction, energy_kT, True, corrections, error, lost_variance)


# --------------------------------------------------------------------------------------------------
# Averages of bulk and pinned runs, and Δμ from the mean order parameter of a pinned run.

FEWEST_FRAMES = 32  # rows needed for a mean with an error
SAME = 1e-3  # compositions that differ by less are equal


def equilibrated(job: Job, discard: str | float = "auto") -> Job:
    """Return a job without its equilibration; one with under `FEWEST_FRAMES` rows is kept whole.

    Args:
        discard: the number or fraction of rows to drop, or "auto" to detect the equilibration in Q,
            energy and volume.
    """
    if job.n_frames < FEWEST_FRAMES:
        return job
    series = (job[name] for name in ("q", "potential_eV", "volume_A3"))
    start = frames_to_discard(discard, *series, n_frames=job.n_frames)
    columns = {name: values[start:] for name, values in job.columns.items()}
    return replace(job, columns=columns, members_eV=job.members_eV[start:], start=start)


@dataclass(frozen=True)
class Mean(Restorable):
    """A mean, or a difference of means, and its sampling error."""

    value: float
    error: float
    independent: float = np.inf  # effective number of independent values, if known


def mean_of(series: Array) -> Mean:
    """Return the mean of a correlated series (n_frames,), with its standard error."""
    error2, variance = float(variance_of_mean(series)), float(series.var(ddof=1))
    # every frame of a constant counts as independent
    independent = variance / error2 if error2 > 0 else float(len(series))
    return Mean(float(series.mean()), error2**0.5, independent)


def block_averages(series: Array, n_blocks: int) -> tuple[Array, Array]:
    """Average a series (n_frames,) in at most `n_blocks` equal blocks.

    Fewer blocks are taken if they would have under 16 rows. Leftover rows are cut from the start.

    Returns:
        The mean of each block and its standard error, in the unit of the series.
    """
    n_blocks = max(1, min(n_blocks, len(series) // 16))
    length = len(series) // n_blocks
    parts = series[len(series) - n_blocks * length :].reshape(n_blocks, length).T
    return parts.mean(axis=0), np.sqrt(variance_of_mean(parts))


@dataclass(frozen=True)
class Bulk(Restorable):
    """Averages of one bulk run. All but the order parameter are per atom."""

    job: Job  # as read
    run: Job  # without the equilibration
    energy_eV: Mean
    enthalpy_eV: Mean  # U + P V without the kinetic part, which is 3/2 kT in both phases
    volume_A3: Mean
    q: Mean  # order parameter of the box


def bulk(job: Job, discard: str | float = "auto") -> Bulk:
    """Average a bulk solid or liquid after its equilibration; see `equilibrated` for `discard`."""
    run = equilibrated(job, discard)
    series = (run["potential_eV"], run.enthalpy_eV, run["volume_A3"])
    energy, enthalpy, volume = (mean_of(total / job.n_atoms) for total in series)
    return Bulk(job, run, energy, enthalpy, volume, mean_of(run["q"]))


@dataclass(frozen=True)
class Fusion(Restorable):
    """Changes on melting at one temperature: Δh and Δv per atom, and Δv/Δh in 1/GPa."""

    temperature_K: float
    enthalpy_eV: Mean
    volume_A3: Mean
    dT_over_T_dP: Mean

    def moved(self, enthalpy_eV: Mean, volume_A3: Mean) -> Fusion:
        """Return a copy with corrections per atom added to Δh and Δv, as independent errors."""
        h, v = (
            Mean(own.value + more.value, float(np.hypot(own.error, more.error)))
            for own, more in ((self.enthalpy_eV, enthalpy_eV), (self.volume_A3, volume_A3))
        )
        ratio = v.value / h.value / EV_A3_GPA
        error = np.hypot(v.error / EV_A3_GPA, ratio * h.error) / abs(h.value)
        return Fusion(self.temperature_K, h, v, Mean(ratio, float(error)))


def _centre(series: Callable[[Job], Array], run: Job) -> Array:
    """Return the quantity `series(run)`, corrected to average as under the committee's mean.

    The correction is needed only if a single member or a script has driven the run.
    """
    if not run.needs_centring:
        return series(run)
    of_mean = replace(run, columns=run.columns | {"potential_eV": run.members_eV.mean(axis=1)})
    return centre_series(series(of_mean), run.gaps_eV, run.kT_eV)


def fusion(solid: Bulk, melt: list[tuple[Bulk, float]]) -> Fusion:
    """Compute the changes of enthalpy and volume per atom on melting (melt minus crystal).

    Args:
        solid: the bulk crystal.
        melt: bulk liquids with their coefficients in a linear combination. These add up to 1.
    """

    def difference(series: Callable[[Job], Array]) -> Mean:
        """Return melt minus crystal, per atom, of the whole-box quantity `series(run)`."""
        parts = [(solid, -1.0), *melt]
        means = [(mean_of(_centre(series, x.run) / x.job.n_atoms), share) for x, share in parts]
        error2 = sum((share * mean.error) ** 2 for mean, share in means)
        return Mean(sum(share * mean.value for mean, share in means), error2**0.5)

    h, v = difference(lambda run: run.enthalpy_eV), difference(lambda run: run["volume_A3"])
    ratio = v.value / h.value / EV_A3_GPA
    # Δv and Δh come from the same runs, so their errors are correlated
    residual = difference(lambda run: run["volume_A3"] / EV_A3_GPA - ratio * run.enthalpy_eV)
    return Fusion(solid.job.temperature_K, h, v, Mean(ratio, residual.error / abs(h.value)))


# --- Stoichiometric crystal in a melt of another composition --------------------------------------
# The crystal has the fraction x_s of the first element, the melt x. The bias measures Δμ(x, T), see
# docs/how-to/melting-points.md. Averages of bulk melts (enthalpy, volume, δμ of members) are taken
# along their tangent at x: a plain difference would depend on the energy zeros of the elements. G.
# Imbalzano and M. Ceriotti, Phys. Rev. Mater. 5, 063804 (2021),
# doi:10.1103/PhysRevMaterials.5.063804.


def first_fraction(job: Job) -> float:
    """Return the atomic fraction of the potential's first element in the box of a job."""
    return job.counts.get(job.elements[0], 0) / job.n_atoms


def alike(one: Job, other: Job) -> bool:
    """Return whether the boxes of two jobs have the same fraction of the first element."""
    return abs(first_fraction(one) - first_fraction(other)) < SAME


def melt_fraction(box: Job, solid: Job, fraction: float) -> float:
    """Return the fraction of the first element in the melt of a two-phase box.

    Args:
        box: the pinned job, which gives the overall composition.
        solid: the bulk solid, which gives the composition of the crystal.
        fraction: the fraction of the atoms of the box that are crystal.
    """
    return float((first_fraction(box) - fraction * first_fraction(solid)) / (1 - fraction))


def stiffening(box: Job, solid: Job, fraction: float, delta_q: float) -> float:
    """Return the curvature d²G/dQ² in eV that arises as the growing crystal changes the melt.

    The melt is taken as an ideal solution. When a further fraction df of the box crystallises, x
    changes by dx = (x − x_s)/(1 − f) df, and Δμ by kT (x − x_s)/[x (1 − x)] dx.

    Args:
        box: the pinned job.
        solid: the bulk solid.
        fraction: the fraction f of the box that is crystal.
        delta_q: Q of the solid minus Q of the liquid.
    """
    if box.liquid_fraction is None or not 0 < fraction < 1:
        return 0.0
    x, x_s = melt_fraction(box, solid, fraction), first_fraction(solid)
    if not 0 < x < 1:
        return 0.0
    kT = thermal_energy_eV(box.temperature_K)
    return box.n_atoms / delta_q**2 * kT * (x - x_s) ** 2 / (x * (1 - x) * (1 - fraction))


def parabola(fractions: Sequence[float], at: list[float]) -> Array | None:
    """Return the weights of bulk melts that give a slope or tangent of a parabola in composition.

    Args:
        fractions: compositions of the bulk melts, shape (n_melts,).
        at: factors of the parabola's coefficients, highest power first: [2x, 1, 0] for the slope at
            x, [x² + 2x (x_s − x), x_s, 1] for the tangent at x, taken at x_s.

    Returns:
        Weights (n_melts,) to multiply with any average of the melts, for its least-squares
        parabola; None with fewer than three different compositions.
    """
    if len(np.unique(fractions)) < 3:
        return None
    return np.array(at) @ np.linalg.pinv(np.vander(fractions, 3))


# A box with fixed numbers of atoms and a solid fraction f has u = f u_s + (1 − f) u_l(x). Since x
# changes with f, du/df = u_s − u_l − (x_s − x) u_l′. Add u_l′ (x_box − x_s) to u_s and u_l′ (x_box
# − x) to u_l: then their difference is du/df, and u lies between them at f.


def phases_in_box(box: Job, solid: Bulk, liquid: Bulk, melts: Sequence[Bulk]) -> tuple[Bulk, Bulk]:
    """Return solid and liquid with the averages that they have in a box of fixed composition.

    If melt and crystal differ in composition, energy, enthalpy and volume are shifted along the
    slope of the melts. Without melts of three compositions, energy and enthalpy are then NaN.

    Args:
        box: the job whose numbers of atoms are fixed.
        solid: the bulk crystal.
        liquid: the bulk melt of the nominal composition.
        melts: the bulk melts of all compositions at this temperature.
    """
    if alike(solid.job, liquid.job):
        return solid, liquid
    x, x_s, x_box = (first_fraction(job) for job in (liquid.job, solid.job, box))
    shares = parabola([first_fraction(melt.job) for melt in melts], [2 * x, 1.0, 0.0])

    def in_box(phase: Bulk, dx: float) -> Bulk:
        """Return a phase with energy, enthalpy and volume moved by `dx` along the melts' slope.

        `dx` is the fraction of the first element in the box minus that in the phase. If the slope
        is unknown, energy and enthalpy become NaN.
        """
        if shares is None:
            unknown = Mean(np.nan, np.nan, 0.0)
            return replace(phase, energy_eV=unknown, enthalpy_eV=unknown)
        moved: dict[str, Any] = {}
        for name in ("energy_eV", "enthalpy_eV", "volume_A3"):
            own, means = getattr(phase, name), [getattr(melt, name) for melt in melts]
            slope = float(shares @ [mean.value for mean in means])
            error = float(np.sqrt(shares**2 @ np.array([mean.error for mean in means]) ** 2))
            error = float(np.hypot(own.error, dx * error))
            moved[name] = Mean(own.value + dx * slope, error, own.independent)
        return replace(phase, **moved)

    return in_box(solid, x_box - x_s), in_box(liquid, x_box - x)


# --- Chemical potential from the mean of a pinned order parameter ---------------------------------
# docs/theory/pinning.md has Δμ = −κ (⟨Q⟩ − a)(Q_s − Q_l)/N; var Q is kT/κ. U. R. Pedersen et al.,
# Phys. Rev. B 88, 094101 (2013), doi:10.1103/PhysRevB.88.094101.
#
# A run of few autocorrelation times underestimates var Q, and so its error (by a factor of 1.8 at
# five independent values). The error is therefore multiplied by (kT/κ)/var Q, if that exceeds 1.


@dataclass(frozen=True)
class PinnedRun(Restorable):
    """A pinned run, the bulk phases at its temperature, and the Δμ per atom that they give.

    The module `checks` decides whether this Δμ can be trusted.
    """

    run: Job  # without its equilibration
    solid: Bulk  # with the averages that it has in this box (`phases_in_box`)
    liquid: Bulk
    q: Mean  # ⟨Q⟩ without walls, with an error that makes use of the known var Q
    q_liquid: float  # Q_l; 0 for rhok: a melt gives only noise, which half a crystal drowns
    delta_q: float  # Q_s − Q_l
    delta_q_error: float
    variance_ratio: float  # var Q over kT/κ; a melt that changes adds to κ (`stiffening`)
    solid_fraction: float  # (⟨Q⟩ − Q_l)/(Q_s − Q_l)
    delta_mu_eV: float  # μ_solid − μ_liquid
    own_error_eV: float  # the part of the error of Δμ from this run alone
    error_eV: float  # sampling error, bulk runs included
    weight: float  # inverse of the variance of Δμ expected from length and κ of the run
    walls: WallEffect | None = None


def pinned_run(run: Job, solid: Bulk, liquid: Bulk) -> PinnedRun:
    """Compute Δμ and its error from the mean of Q in a pinned run.

    Args:
        run: the pinned job without its equilibration.
        solid: the bulk crystal, from `phases_in_box`.
        liquid: the bulk melt, likewise. Q must tell it from the crystal.
    """
    q_l, q_l_error = (0.0, 0.0) if run.is_fourier_mode else (liquid.q.value, liquid.q.error)
    delta_q = solid.q.value - q_l
    delta_q_error = float(np.hypot(solid.q.error, q_l_error))
    q = mean_of(run["q"])
    fraction = (q.value - q_l) / delta_q
    kappa = run.kappa_eV + stiffening(run, solid.job, fraction, delta_q)
    variance = float(run["q"].var())
    if walls := measure_walls(run):
        free = mean_of(run["q"] + walls.corrections)
        error = float(np.hypot(free.error, walls.further_error))
        q = Mean(free.value, error, q.independent)
        variance += walls.lost_variance
    variance_ratio = variance * kappa / run.kT_eV
    seen_share = min(1.0, max(variance_ratio, 1e-3))
    q = Mean(q.value, q.error / seen_share, q.independent * seen_share)
    force = run.kappa_eV * (q.value - run.center) / run.n_atoms
    own_error_eV = run.kappa_eV * abs(delta_q) / run.n_atoms * q.error
    error = float(np.hypot(own_error_eV, force * delta_q_error))
    weight = run.n_frames * run.interval_fs / (run.kappa_eV * (delta_q / run.n_atoms) ** 2)
    return PinnedRun(
        run, solid, liquid, q, q_l, delta_q, delta_q_error, variance_ratio, fraction,
        -force * delta_q, own_error_eV, error, weight, walls,
    )  # fmt: skip


def member_shifts(box: PinnedRun) -> tuple[Array, Array]:
    """Estimate to first order how each member shifts Δμ from that of the committee's mean.

    Member k moves ⟨Q⟩ by −β cov(Q, V_k − V̄). Inserting var Q = kT/κ gives a less noisy form: Δμ
    moves by the slope of V_k − V̄ against Q, times (Q_s − Q_l)/N.

    Returns:
        The shifts and their standard errors in eV per atom, each of shape (n_members,).
    """
    run = box.run
    per_atom = box.delta_q / run.n_atoms
    shift = run.members_eV - run.members_eV.mean(axis=1, keepdims=True)
    shift = shift - shift.mean(axis=0)
    q = run["q"] - run["q"].mean()
    variance = float((q**2).mean())
    slope = q @ shift / len(q) / variance
    residual = q[:, None] * (shift - q[:, None] * slope)
    return per_atom * slope, abs(per_atom) * np.sqrt(variance_of_mean(residual)) / variance
