"""The liquidus of a regular solution, fitted to Δμ of all melts."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Sequence
from typing import Any

import numpy as np
from scipy.special import xlogy

from ..averages import free_energy
from ..averages.melting import excess_scatter, least_squares
from ..base.arrays import Array
from ..base.reasons import Kind, Reason
from ..units import BOLTZMANN_EV_K
from .bulk import SAME, Fusion
from .melting import Branch, Liquidus, columns, list_model_doubts

# Every melt has a root of its own (`branch`), with no model of the melt. Between them, Δμ of a
# regular solution is fitted to all points at once,
#
#     Δμ(x, T) = p(T) − kT [x_s ln(x/x_s) + (1 − x_s) ln((1 − x)/(1 − x_s))] − Ω (x − x_s)² ,
#
# p(T) is Δμ of the crystal in a melt of its own composition x_s: a parabola if Δh is known at two
# temperatures, else a line. docs/how-to/melting-points.md lists the assumptions.

_GRID = 61


def ideal(x: Array, x_s: float) -> Array:
    """Return x_s ln(x/x_s) + (1 − x_s) ln((1 − x)/(1 − x_s)), which is never positive.

    Times −kT, this is the part of Δμ from ideal mixing, for a crystal x_s in a melt x.
    """
    own = xlogy(x_s, x_s) + xlogy(1 - x_s, 1 - x_s)
    return xlogy(x_s, x) + xlogy(1 - x_s, 1 - x) - own


def fit_liquidus(
    branches: Sequence[Branch], x_s: float, fusions: Sequence[Fusion] = ()
) -> Liquidus | None:
    """Fit the liquidus of a regular solution; None for under three melts or too few points.

    Args:
        branches: the results of each melt.
        x_s: the fraction of the first element in the crystal.
        fusions: the changes on melting of the crystal into a melt of its own composition, at
            temperatures without a pinned run in that melt.
    """
    points = [p for b in branches for p in b.used]
    if len({p.liquid_fraction for p in points}) < 3:
        return None
    names = ("melt_fraction", "temperature_K", "delta_mu_eV", "error_eV")
    melts, T, mu, error = columns(points, *names)
    own = [p.fusion for p in points if abs(p.melt_fraction - x_s) < SAME and p.fusion]
    own += fusions
    center, own_K = float(T.mean()), np.array([h.temperature_K for h in own])
    # four coefficients: three of p, highest power first, and Ω; the first needs Δh at two T
    known = slice(0 if len(np.unique(own_K)) > 1 else 1, 4)

    def rows(x: Array | float, T: Array) -> Array:
        """Return the factors (n, 4) of the four coefficients in Δμ, for melts x at T."""
        t = T - center
        return np.stack([t**2, t, np.ones(len(t)), np.zeros(len(t)) - (x - x_s) ** 2], axis=1)

    def curve(x: Array, coefficients: Array) -> tuple[Array, Array]:
        """Return for each melt x the T where Δμ rises through 0 (or NaN), and dΔμ/dT there."""
        entropy = BOLTZMANN_EV_K * ideal(x, x_s)
        a, b, c, omega = coefficients
        b, c = b - entropy, c - omega * (x - x_s) ** 2 - entropy * center
        with np.errstate(invalid="ignore", divide="ignore"):
            slope = np.sqrt(b**2 - 4 * a * c)
            t = -2 * c / (b + slope)
            return np.where((t > -center / 2) & (t < center), center + t, np.nan), slope

    # Δh = T dΔμ/dT − Δμ; the difference is exact for a parabola
    h_rows = own_K[:, None] * (rows(x_s, own_K + 1) - rows(x_s, own_K - 1)) / 2 - rows(x_s, own_K)
    fitted = np.vstack([rows(melts, T), h_rows])[:, known]
    values = np.append(mu + BOLTZMANN_EV_K * T * ideal(melts, x_s),
                       [h.enthalpy_eV.value for h in own])  # fmt: skip
    weight = np.append(error, [h.enthalpy_eV.error for h in own]) ** -2.0
    freedom = len(values) - fitted.shape[1]
    if freedom < 0 or np.linalg.matrix_rank(fitted / abs(fitted).max(axis=0)) < fitted.shape[1]:
        return None
    fit, covariance = least_squares(fitted, weight)
    coefficients = np.zeros(4)
    coefficients[known] = fit @ values
    chi2 = float(weight @ (values - fitted @ coefficients[known]) ** 2)
    scatter = excess_scatter(chi2, freedom)
    x = np.linspace(min(melts), max(melts), _GRID)
    x = np.unique(np.append(x, x_s)) if x.min() < x_s < x.max() else x
    kelvin, slope = curve(x, coefficients)
    at_root = rows(x, kelvin)
    variance = np.einsum("nc,cd,nd->n", at_root[:, known], covariance, at_root[:, known])
    members, model = np.empty((0, len(x))), np.full(len(x), np.nan)
    shifts = [p.shift.members_eV for p in points if p.shift is not None]
    if len(shifts) == len(points):
        # members have no enthalpies of their own: fit their δμ linearly in T
        root = np.sqrt(weight[: len(T)])
        shares = np.linalg.pinv(rows(melts, T)[:, 1:] * root[:, None]) * root
        moved = coefficients + np.pad(np.transpose(shifts) @ shares.T, ((0, 0), (1, 0)))
        members = np.array([curve(x, row)[0] for row in moved])
        # the noise that one bulk run gives to several points is summed before it is squared
        by_run: dict[str, Any] = defaultdict(float)
        for share, p in zip((at_root[:, 1:] @ shares).T, points, strict=True):
            for run, noise in p.shift_noise_eV.items():
                by_run[run] = by_run[run] + share[:, None] * noise
        noise2 = sum((row**2).sum(axis=1) for row in by_run.values())
        noise2 = noise2 / (len(members) - 1) / slope**2
        model = np.sqrt(np.maximum(members.var(axis=0, ddof=1) - noise2, 0.0))
    reasons = list_model_doubts(points)
    reasons += free_energy.judge_far_members([p.shift for p in points if p.shift is not None])
    if scatter > 1:
        reasons.append(
            Reason(
                Kind.UNEVEN_STATES,
                f"the melt is not a regular solution within the errors (χ² = {chi2:.1f} for "
                f"{freedom} degrees of freedom), so that the sampling errors are multiplied by "
                f"{scatter:.1f}",
                "trust the melts that were run, not the curve",
            )
        )
    omega, omega_error = float(coefficients[-1]), scatter * float(covariance[-1, -1]) ** 0.5
    errors_eV = np.hypot(scatter * np.sqrt(variance), np.mean([p.size_error_eV for p in points]))
    return Liquidus(
        x_s, omega, omega_error, x, kelvin, errors_eV / slope, model, members,
        chi2, freedom, reasons,
    )  # fmt: skip
