"""Long spin waves: stiffness and velocity from the isotropic exchange, and the range of their sums.

A spiral with the small wave vector q costs ½ q·ρ q per cell, where ρ = Σ J σ_i σ_j r ⊗ r runs over
both ends of all pairs. Each spin of the cell also turns by an angle of its own, which makes ρ
least; so no virtual crystal is assumed. A ferro- or ferrimagnet has ħω = q·ρ q / |Σ σ s|, and an
antiferromagnet (ħω)² = q·ρ q / χ with its transverse susceptibility χ.

In a metal J r² falls as cos(kr)/r, and the sum converges only with a damping that is extrapolated
to 0 (Pajda et al., Phys. Rev. B 64, 174402 (2001), doi:10.1103/PhysRevB.64.174402). Here it is
exp(−η r²), and the extrapolation is the Taylor series of second order about a finite η.

A sum that no longer changes with the range need not have converged: it may be at the crest of a
slow oscillation. There is one if k is small, or near the length of a reciprocal lattice vector. The
error therefore includes that of complex waves that are fitted to the couplings, which have no
crests.
"""

from __future__ import annotations

from typing import NamedTuple

import numpy as np
from scipy.linalg import pinvh
from scipy.special import gammaincc

from ..base.arrays import Array
from .couplings import Couplings, average_members, compute_pair_vectors_A, exchange_eV

# η times the square of the range, which leaves 1 % of the farthest coupling; and the order
_DAMPING, _ORDER = 8.0, 2
_SHORTER = np.linspace(1, 0.5, 9)  # ranges whose sums give the error, in units of the whole range
# in nearest distances; below it, the damping reaches the nearest neighbours, and there are too few
# shells to tell a decay from an oscillation
_LEAST_RANGE = 3.0
_MOST_PHASE = 14.0  # largest wave number of the fit, times the nearest distance
_PHASE_STEP = 0.2  # step of the wave number, times the range
_DECAYS = np.array([0, 2, 4, 8, 16, 32])  # rates of decay of the fit, times the range
_RIDGE = 2e-3  # of waves that fit equally well, the fit takes the weakest
_N_WAVES = 3  # each is fitted to what the former ones leave
_ONE_SHELL = 1.05  # ratio of distances that count as one
_COMPENSATED = 0.01  # net moment of an antiferromagnet at most, over the sum of the sizes
_SINGULAR = 1e-9


class Sums(NamedTuple):
    """The sums of one member: ρ (3, 3) in eV Å², and the susceptibility χ."""

    rho: Array
    susceptibility_per_eV: float
    n_free: int  # groups of spins that turn against each other at no cost; 1 in a rigid order


def sums_of(one: Couplings, signs: Array, exchange_eV: Array, g_factor: float = 2.0) -> Sums:
    """The sums of one member with the couplings `exchange_eV` (P,) in place of its own."""
    n, vectors_A, (i, j) = len(signs), compute_pair_vectors_A(one), one.pairs.T[:2]
    weights = exchange_eV * signs[i] * signs[j]
    hessian, forces = np.diag(2 * np.bincount(i, weights, n)), np.zeros((n, 3))
    np.add.at(hessian, (i, j), -2 * weights)
    np.add.at(forces, i, 2 * weights[:, None] * vectors_A)
    inverse, rank = pinvh(hessian, _SINGULAR * np.abs(weights).sum(), 0, return_rank=True)
    turns_A = inverse @ forces
    twists_A = vectors_A + turns_A[j] - turns_A[i]
    momenta = signs * np.abs(one.moments_muB[0]) / g_factor
    return Sums((twists_A.T * weights) @ twists_A, float(momenta @ inverse @ momenta), n - rank)


def is_compensated(mean: Couplings, signs: Array) -> bool:
    """True for an antiferromagnet, whose moments cancel."""
    sizes = np.abs(mean.moments_muB[0])
    return bool(abs(signs @ sizes) < _COMPENSATED * sizes.sum())


def extended_axes(mean: Couplings, signs: Array) -> Array:
    """(d, 3) principal axes of ρ, among the directions in which coupled spins go on without end."""
    (i, j), exchange = mean.pairs.T[:2], exchange_eV(mean)[0]
    linked = sums_of(mean, signs, signs[i] * signs[j] * (exchange != 0)).rho
    sizes_A2, axes = np.linalg.eigh(linked)
    axes = axes[:, sizes_A2 > 1e-6]
    rho = axes.T @ sums_of(mean, signs, exchange).rho @ axes
    tie_break = _SINGULAR * np.abs(rho).sum() * axes.T @ np.diag([1.0, 2.0, 3.0]) @ axes
    axes = (axes @ np.linalg.eigh(rho + tie_break)[1]).T
    return np.asarray(axes * np.sign(axes[range(len(axes)), np.abs(axes).argmax(axis=1)])[:, None])


def _fitted_wave(distances_A: Array, exchange_eV: Array, range_A: float, nearest_A: float) -> Array:
    """(P,) a exp(ikr − γr)/r³ whose real part fits J r² best in the outer half of the range."""
    outer = (distances_A > range_A / 2) & (distances_A < range_A + 1e-6)
    _, shell, counts = np.unique(distances_A[outer].round(2), False, True, True)
    shells_A = np.bincount(shell, distances_A[outer]) / counts
    terms = np.bincount(shell, exchange_eV[outer]) * shells_A**2
    k_per_A = np.arange(1 / range_A, _MOST_PHASE / nearest_A, _PHASE_STEP / range_A)
    waves = np.exp(1j * np.outer(k_per_A, shells_A))
    envelopes = np.exp(-np.outer(shells_A, _DECAYS) / range_A) / shells_A[:, None]
    # the normal equation for each k and γ is: norms a + squares a* = 2 overlaps
    overlaps, squares = (
        (waves * terms).conj() @ envelopes,
        (waves**2 * counts).conj() @ envelopes**2,
    )
    norms = (1 + _RIDGE) * counts @ envelopes**2
    amplitudes = 2 * (norms * overlaps - squares * overlaps.conj()) / (norms**2 - abs(squares) ** 2)
    best = np.unravel_index((amplitudes * overlaps.conj()).real.argmax(), amplitudes.shape)
    decay = _DECAYS[best[1]] * np.maximum(distances_A / range_A, 0.5)  # no growth where not fitted
    wave_eV = (
        amplitudes[best] * np.exp(1j * k_per_A[best[0]] * distances_A - decay) / distances_A**3
    )
    return np.asarray(wave_eV * (distances_A > nearest_A))


def _remainder(sums: Array) -> float:
    """Size of the rest of the geometric series whose last partial sums are sums[2], [1] and [0]."""
    last, former = sums[0] - sums[1], sums[1] - sums[2]
    return float(abs(last) ** 2 / abs(former - last)) if former != last else 0.0


class LongWaves:
    """The coefficients of long waves for all members of symmetrised couplings with moments.

    Attributes:
        axes: (d, 3) principal axes of the mean.
        is_linear: the order is antiferromagnetic, so that ħω = c q in place of ħω = D q².
        range_A: distance up to which all members have couplings.
        is_damped: the sums are damped and extrapolated, because that gives the smaller error.
        values: (K + 1, 2, 1 + d) of the members and their mean: D in eV Å² or c in eV Å, and ρ;
            averaged over the directions, and along each axis.
        plain: (K + 1,) D or c from the couplings as they are.
        range_error: (2, 1 + d) largest change of the mean's values if the range is cut by up to
            a half, or the error of the fitted waves if that is larger; 0 for complete couplings.
        is_short: the couplings are not complete, and too short to show whether they oscillate.
        site_scatter: (2,) relative error of both coefficients if the atoms are a random sample.
        n_free: as in `Sums`.
    """

    def __init__(self, couplings: Couplings, signs: Array, g_factor: float, complete: bool) -> None:
        everyone = range(couplings.n_members)
        members = [
            *(average_members(couplings, [k]) for k in everyone),
            average_members(couplings, everyone),
        ]
        mean, self._signs, self._g_factor = members[-1], signs, g_factor
        self.axes, self.is_linear = extended_axes(mean, signs), is_compensated(mean, signs)
        distances_A = np.linalg.norm(compute_pair_vectors_A(mean), axis=1)
        is_coupled = exchange_eV(couplings) != 0
        self.range_A = float(np.where(is_coupled, distances_A, 0).max(axis=1).min())
        nearest_A = _ONE_SHELL * distances_A[is_coupled.any(axis=0)].min()
        plain = np.array([self._values(one, 1.0) for one in members])
        self.plain, self.values, self.is_damped = plain[:, 0, 0], plain, False
        self.range_error, window = np.zeros(plain.shape[1:]), np.ones(len(distances_A))
        is_cut = not complete and distances_A.max() > nearest_A
        self.is_short = bool(is_cut and self.range_A <= _LEAST_RANGE * nearest_A)
        if is_cut:
            ranges_A = np.maximum(_SHORTER * self.range_A + 1e-6, nearest_A)[:, None]
            cuts = distances_A < ranges_A
            cut = np.array([self._values(mean, kept) for kept in cuts])
            self.range_error = np.abs(cut - plain[-1]).max(axis=0)
        if is_cut and not self.is_short:
            windows = gammaincc(_ORDER + 1, _DAMPING * (distances_A / ranges_A) ** 2)
            damped = np.array([self._values(mean, x) for x in windows])
            damped_error = np.abs(damped - damped[0]).max(axis=0)
            if damped_error[1, 0] < self.range_error[1, 0]:
                window, self.range_error, self.is_damped = windows[0], damped_error, True
                self.values = np.array([self._values(one, window) for one in members])
            rest_eV, on_trace = exchange_eV(mean)[0], 0.0
            for _ in range(_N_WAVES):
                wave_eV = _fitted_wave(distances_A, rest_eV, self.range_A, nearest_A)
                rest_eV = rest_eV - wave_eV.real
                terms = wave_eV * signs[mean.pairs[:, :2]].prod(axis=1) * distances_A**2
                sums = (windows if self.is_damped else cuts) @ terms
                change = max(np.abs(sums - sums[0]).max(), _remainder(windows @ terms))
                on_trace = float(np.hypot(on_trace, change))
            self.range_error = np.maximum(self.range_error, self._errors_from(on_trace))
        self.n_free = sums_of(mean, signs, exchange_eV(mean)[0]).n_free
        self.site_scatter = self._site_scatter(mean, window)

    def _values(self, one: Couplings, window: Array | float) -> Array:
        sums = sums_of(one, self._signs, window * exchange_eV(one)[0], self._g_factor)
        along = np.einsum("da,ab,db->d", self.axes, sums.rho, self.axes)
        rho = np.append(along.mean(), along)
        if not self.is_linear:
            return np.array([rho * self._g_factor / abs(self.momenta(one).sum()), rho])
        squares = rho / sums.susceptibility_per_eV if sums.susceptibility_per_eV else 0 * rho
        return np.array([np.sign(squares) * np.sqrt(np.abs(squares)), rho])

    def _errors_from(self, on_trace_eV_A2: float) -> Array:
        """(2, 1 + d) errors of the mean's values from an error of the trace of ρ."""
        sizes = np.abs(self.values[-1])
        relative = on_trace_eV_A2 / (sizes[1, 1:].sum() or 1.0)
        return np.asarray(relative * sizes * [[0.5 if self.is_linear else 1.0], [1.0]])

    def momenta(self, one: Couplings) -> Array:
        return np.asarray(self._signs * np.abs(one.moments_muB[0]))

    def _site_scatter(self, mean: Couplings, window: Array) -> Array:
        """Standard error of a sum over pairs: an atom acts on both ends of each of its pairs."""
        momenta = np.abs(self.momenta(mean)) if self.is_linear else self.momenta(mean)
        (i, j), squares_A2 = mean.pairs.T[:2], (compute_pair_vectors_A(mean) ** 2).sum(axis=1)
        terms = window * exchange_eV(mean)[0] * self._signs[i] * self._signs[j] * squares_A2
        on_rho = 2 * np.bincount(i, terms, len(momenta)) * len(momenta) / (terms.sum() or 1.0)
        influences = np.array([on_rho - momenta / momenta.mean(), on_rho])
        return np.asarray(influences.std(axis=1) / np.sqrt(len(momenta)))
