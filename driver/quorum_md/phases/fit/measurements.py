"""The numbers that the blocks of a state and of an anchor give, per atom, with their errors."""

from __future__ import annotations

import itertools
from collections.abc import Sequence
from dataclasses import dataclass
from typing import NamedTuple

import numpy as np
from scipy.special import chdtrc, logit

from ...averages.centring import Centring, centre_series, measure_centring
from ...averages.distance import measure_distances
from ...averages.members import are_linear
from ...averages.timeseries import variance_of_mean
from ...base.arrays import Array
from ...diagram.surface import FRACTION, PRESSURE, Stencil
from ...runs.departures import Outside
from ...structures.symmetry import FREEDOMS, Symmetry
from ...units import EV_A3_GPA, thermal_energy_eV
from ..blocks.reference import (
    GAS,
    QUICK_LOSS_KT,
    compute_fluid_correction_kT,
    of_fluid_eV,
    of_springs_eV,
)
from ..blocks.store import Block, has_fixed_fraction, is_by_pairs, needs_centring, outside_of
from ..sampling.chemistry.held_sites import HeldSites, Rows
from ..sampling.chemistry.swaps import KAPPA_KT, read_kappa_kT
from ..sampling.sites import find_new_symmetry
from ..system.grid import State
from ..system.phase import Phase

_SHORTEST_LEG = 0.2  # of the periods that count, over the longest: their bias is the largest
_POOLED = 30.0  # weight of a phase's mean inefficiency against a state's own, in independent rows
_SCATTER_CHANCE, _JUMP_CHANCE = 0.05, 1e-3
_WIDEST_SCATTER = 9.0  # variance of a hot random alloy over that at rest, beyond which it jumps
# The mean of two legs that dissipate d is too low by about this part of d, as in molten silicon.
_BIAS, MOST_DISSIPATED_KT = 0.1, 0.3
_HARMLESS_KT = 0.05  # up to this d, the bias is far below the noise
# Of the switches to a pair potential: degrees of freedom that the trial's friction counts for, and
# the bias over their dissipation, which may be that of a structure too slow to follow.
_TRIAL_FREEDOM, _SLOW_BIAS = 3, 0.15
_SKEW_BIAS = 0.5  # part of the dissipation beyond `QUICK_LOSS_KT` that is a further bias
# Bias of a molecular melt over its dissipation, as the way back from the ideal gas loses more.
_GAS_BIAS = 0.2
_LEAST_RATE = 20.0  # summed over the rows; below it, a few atoms decide Bennett's ratio
_BATCH_ROWS = 25
_FEW_INDEPENDENT = 4.0  # rows, at which a short state shows half of its variance


class Mean(NamedTuple):
    """The mean of a series, which is a derivative of g (of the positions) at a state."""

    kind: str
    stencil: Stencil
    value_eV: float
    variance_eV2: float  # of one row
    n_rows: int
    inefficiency: float  # rows per independent row
    is_slow: bool = False  # it may relax too slowly for a short run to show that


class Cumulant(NamedTuple):
    """A term of g_k − g for all members."""

    values_eV: Array  # (K,)
    noise_eV2: float  # variance over the members that sampling alone would give


class ThirdCumulants(NamedTuple):
    """The terms per atom that g_k − g leaves out, for each member and then for their average."""

    values_kT: Array  # (K + 1,)
    noises_kT2: Array  # (K + 1,) their variances


class MemberMeans(NamedTuple):
    """The terms of g_k − g at one state, and the distances of the members from its run."""

    first: Cumulant
    second: Cumulant  # with the step from another sampled potential to the members' mean
    whole_noise_eV2: float  # variance of one member's `second`, with the part that all share
    distances: Array  # (K,) ε
    third: ThirdCumulants | None  # None if the members are a linear response
    n_rows: int


class HeldMeans(NamedTuple):
    """The means of a run that has held the sublattices, for each of their classes."""

    fractions: Array
    slopes: list[Mean]  # of the excess free energy, for one atom of the class; without a stencil
    places: Array  # the fraction of its own class at which each slope holds
    wave: float  # the strongest free wave of the composition, over that of a random alloy

    @property
    def order(self) -> float:
        """See `TwoSublattices`."""
        return float(np.ptp(logit(self.fractions.clip(1e-6, 1 - 1e-6))))


@dataclass(frozen=True)
class StateMeans:
    """A state at which the phase has held."""

    planned: State
    state: State  # with the mean fraction of its run
    steps: int  # that were recorded
    volume_A3: float
    means: list[Mean]  # hardly correlated with each other
    members: MemberMeans | None  # None without a committee
    outside: Outside
    has_strays: bool
    shear_GPa: float  # largest difference of the pressures along two axes
    of_volume: Mean  # in Å³ in place of eV
    is_restrained: bool = False  # a solution that was kept from ordering
    new_symmetry: Symmetry | None = None  # of the mean sites, if it is not the given one
    centring: Centring | None = None  # if a member or a script drove; the `means` are its own
    held: HeldMeans | None = None

    @property
    def order(self) -> float:
        """The order that the run of the state has held; infinite if it has held none."""
        return self.held.order if self.held else np.inf


def rows_of(blocks: Sequence[Block], key: str) -> Array:
    """The rows of a series, without the first tenth if the run was extended."""
    rows = np.concatenate([block[key] for block in blocks])
    return rows[len(rows) // 10 if len(blocks) > 1 else 0 :]


def without(series: Array, others: Sequence[Array]) -> tuple[Array, Array]:
    """A series less its linear dependence on others, with its mean; and the slopes."""
    if not others:
        return series, np.empty(0)
    centred = np.column_stack(others) - np.mean(others, axis=1)
    slopes = np.linalg.lstsq(centred, series - series.mean(axis=0), rcond=None)[0]
    return series - centred @ slopes, slopes


def mean_of(kind: str, stencil: Stencil, series: Array) -> Mean:
    variance = float(series.var(ddof=1)) + 1e-20
    inefficiency = max(float(variance_of_mean(series)) * len(series) / variance, 0.2)
    return Mean(kind, stencil, float(series.mean()), variance, len(series), inefficiency)


def _mean_of_melt(kind: str, stencil: Stencil, series: Array) -> Mean:
    """Return a mean whose error is at least that by the scatter of batches.

    The spectrum of a short run hides the relaxation of the structure behind the vibrations.
    """
    mean = mean_of(kind, stencil, series)
    batches = np.array_split(series, max(len(series) // _BATCH_ROWS, 2))
    variance = np.var([batch.mean() for batch in batches], ddof=1) / len(batches)
    least = float(variance * len(series) / mean.variance_eV2)
    return mean._replace(inefficiency=max(mean.inefficiency, least), is_slow=True)


def allow_for_shortness(mean: Mean) -> Mean:
    """Return a mean with the inefficiency that a longer run would be expected to show.

    A run of a few correlation times misses the slow part of its own fluctuations.
    """
    factor = 1 + (_FEW_INDEPENDENT * mean.inefficiency / mean.n_rows) ** 2
    return mean._replace(inefficiency=min(factor * mean.inefficiency, 2.0 * mean.n_rows))


def error_of(mean: Mean, every: list[Mean]) -> float:
    """The error of a mean. A short run's inefficiency leans on those of the phase's other runs."""
    others = [other.inefficiency for other in every if other.kind == mean.kind]
    pooled = np.mean(others) if mean.is_slow else np.median(others)
    own = mean.n_rows / mean.inefficiency
    leaning = (own * mean.inefficiency + _POOLED * pooled) / (own + _POOLED)
    # slow relaxation at one state, as near freezing, must not be averaged away
    inefficiency = max(leaning, 0.7 * mean.inefficiency)
    return float(np.sqrt(mean.variance_eV2 * inefficiency / mean.n_rows)) + 1e-9


def state_means(
    phase: Phase, planned: State, blocks: Sequence[Block], by_pressure: bool
) -> StateMeans:
    """Sum up the blocks of a state; with `by_pressure` its volume is one of the means."""
    n, kT_eV, state = phase.n_atoms, thermal_energy_eV(planned.temperature_K), planned
    enthalpies_eV, volumes_A3 = (rows_of(blocks, key) / n for key in ("enthalpy_eV", "volume_A3"))
    has_strays = any(block.get("has_strays", False) for block in blocks)
    means, fractions = [], []
    average = _mean_of_melt if phase.is_melt else mean_of
    if has_fixed_fraction(blocks[0]):
        state = planned._replace(fraction=float(blocks[0]["fixed_fraction"]))
    held = _measure_held(phase, planned, blocks) if "site_fractions" in blocks[0] else None
    if held:
        fractions = [*rows_of(blocks, "site_fractions").T]
        state = planned._replace(fraction=float(rows_of(blocks, "fraction").mean()))
    elif "fraction" in blocks[0]:
        fractions = [rows_of(blocks, "fraction")]
        state = planned._replace(fraction=float(fractions[0].mean()))
        means.append(measure_slope(phase, planned, blocks))
    if not phase.is_melt:
        # the box lacks the three modes of its centre of mass, and has those of its cell
        enthalpies_eV += (3 - FREEDOMS[phase.freedom]) * kT_eV / (2 * n)
    if not phase.is_melt and not has_strays:
        # the virial has the mean 0, and follows the harmonic part of the energy
        enthalpies_eV += rows_of(blocks, "virial_eV") / (2 * n)
    enthalpies_eV, stencil = without(enthalpies_eV, fractions)[0], Stencil.for_enthalpy(state)
    if by_pressure:
        volume = Stencil.at(state).differentiate(PRESSURE)
        energies_eV = without(volumes_A3, fractions)[0] / EV_A3_GPA  # times 1 GPa
        means.append(average("volume", volume, energies_eV))
        (slope,) = without(enthalpies_eV, [energies_eV])[1]
        enthalpies_eV, stencil = (
            enthalpies_eV - slope * energies_eV,
            stencil.plus(volume.times(-slope)),
        )
    means.append(average("enthalpy", stencil, enthalpies_eV))
    gaps_eV = rows_of(blocks, "gaps_eV")
    gaps_eV = without(gaps_eV, fractions)[0] if gaps_eV.size else gaps_eV
    centring = measure_centring(gaps_eV, kT_eV, n) if needs_centring(blocks[0]) else None
    members = None
    if gaps_eV.shape[1] > 1:
        own_eV = gaps_eV - gaps_eV.mean(axis=1, keepdims=True) if centring else gaps_eV
        shifts_eV = cumulant_rows(gaps_eV, kT_eV, bool(centring))[0]
        members = measure_members(gaps_eV, own_eV, shifts_eV, kT_eV, n)
    n_rows = [len(block["volume_A3"]) for block in blocks]
    pressures_GPa = np.average([block["pressures_GPa"] for block in blocks], axis=0, weights=n_rows)
    outside = outside_of(blocks)
    steps = sum(int(block["recorded_steps"]) for block in blocks)
    centred_A3 = centre_series(volumes_A3, gaps_eV, kT_eV) if centring else volumes_A3
    of_volume = average("volume", stencil, centred_A3)
    if of_volume.is_slow:  # its ringing hides the slow part even better than the enthalpy does
        factor = 1 + 2 * means[-1].inefficiency / of_volume.n_rows
        of_volume = of_volume._replace(inefficiency=factor * of_volume.inefficiency)
    if phase.has_short_states:
        means = [*map(allow_for_shortness, means)]
        held = held and held._replace(slopes=[*map(allow_for_shortness, held.slopes)])
    is_restrained = any(block.get("is_restrained") for block in blocks)
    symmetry = None if has_strays else find_new_symmetry(phase, blocks)
    return StateMeans(planned, state, steps, float(volumes_A3.mean()), means, members,
                      outside, has_strays, float(np.ptp(pressures_GPa)), of_volume,
                      is_restrained, symmetry, centring, held)  # fmt: skip


def _measure_held(phase: Phase, planned: State, blocks: Sequence[Block]) -> HeldMeans:
    sites = HeldSites(phase, planned, blocks[0])
    fractions = rows_of(blocks, "site_fractions")
    rates = rows_of(blocks, "rates") if all("rates" in block for block in blocks) else None
    slopes = sites.measure_slopes(Rows(fractions, rates), _LEAST_RATE)
    means = []
    for k, is_by_rates in enumerate(slopes.are_by_rates):
        kind = f"slope of class {k}" + (" by rates" if is_by_rates else "")
        mean = mean_of(kind, Stencil.at(planned), sites.kT_eV * slopes.series_kT[:, k])
        if not is_by_rates:  # rare swaps have a long memory, however short that of the series looks
            least = 4 * fractions[:, k].var() / (np.mean(np.diff(fractions[:, k]) ** 2) + 1e-12) - 1
            mean = mean._replace(inefficiency=max(mean.inefficiency, least))
        means.append(mean)
    wave = np.average(
        [block["wave"] for block in blocks], weights=[block["recorded_steps"] for block in blocks]
    )
    return HeldMeans(fractions.mean(axis=0), means, slopes.places, float(wave))


def measure_slope(phase: Phase, planned: State, blocks: Sequence[Block]) -> Mean:
    """Return ∂g/∂x per atom from blocks with swaps."""
    sublattices = None
    if "occupancies" in blocks[0]:
        shares = [1 - phase.stoichiometry, phase.stoichiometry]
        sublattices = np.array([shares, rows_of(blocks, "occupancies").mean(axis=0)])
    fractions = rows_of(blocks, "fraction")
    mu_eV = float(blocks[0]["mu_eV"])
    rates = rows_of(blocks, "rates") if all("rates" in block for block in blocks) else None
    kappa_kT = read_kappa_kT(blocks[0])
    mean = of_swaps(planned, fractions, mu_eV, phase.n_mixing, sublattices, rates, kappa_kT)
    share = phase.mixing_share
    return mean._replace(value_eV=share * mean.value_eV, variance_eV2=share**2 * mean.variance_eV2)


def of_swaps(
    planned: State,
    fractions: Array,
    mu_eV: float,
    n_atoms: int,
    sublattices: Array | None = None,
    rates: Array | None = None,
    kappa_kT: float = KAPPA_KT,
) -> Mean:
    """∂g/∂x per atom that swaps, at the mean fraction.

    `sublattices` (2, 2) are the shares of two, and the fraction of the second element on each.
    `rates` (rows, 2) are Bennett's sums for a rise and for a fall of x.
    """
    kT_eV, x = thermal_energy_eV(planned.temperature_K), float(fractions.mean())
    shares, y = np.array([[1.0], [x]]) if sublattices is None else sublattices
    # the second and third cumulant of ideal mixing on each
    second, third = shares @ (y * (1 - y)) + 1e-12, shares @ (y * (1 - y) * (1 - 2 * y))
    stiffness = 2 * kappa_kT + 1 / second  # with the constraint, in kT
    slope_eV = mu_eV - 2 * kappa_kT * kT_eV * (x - planned.fraction)
    # the constraint takes away fluctuations, which the infinite solution has
    slope_eV -= kT_eV * third / (2 * n_atoms * second**2) * 2 * kappa_kT / stiffness
    stencil = Stencil.at(planned._replace(fraction=x)).differentiate(FRACTION)
    if rates is not None and rates.sum(axis=0).min() > _LEAST_RATE:
        # Bennett's ratio is the force that is left on x, whose mean is 0 by detailed balance
        rising, falling = rates.mean(axis=0)
        # the part of it that follows x moves the state, and is no error
        noise_kT = without(rates @ [1 / rising, -1 / falling], [fractions])[0]
        slopes_eV = slope_eV - kT_eV * (np.log(rising / falling) + noise_kT)
        return mean_of("slope by rates", stencil, slopes_eV)
    # Rare swaps may still be on their way. Those up and down are then as exp(force / kT) to 1.
    steps = n_atoms * np.diff(fractions)
    n_swaps = float(steps @ steps) + 1
    slope_eV -= 2 * kT_eV * np.arctanh(np.clip(steps.sum() / n_swaps, -0.99, 0.99))
    mean = mean_of("slope", stencil, fractions)
    # a solution that orders is stiffer, and its x varies less
    stiffness = max(stiffness, 1 / (n_atoms * mean.variance_eV2))
    # n swaps tell the force to 2kT/√n at best, however short the memory of the series looks
    least = 4 * n_atoms / stiffness * len(steps) / n_swaps - 1
    return mean._replace(
        value_eV=float(slope_eV),
        variance_eV2=kT_eV**2 * stiffness / n_atoms,
        inefficiency=max(mean.inefficiency, least),
    )


def measure_members(
    gaps_eV: Array, first_eV: Array, shifts_eV: Array, kT_eV: float, n_atoms: int
) -> MemberMeans:
    """Sum up series (rows, K) of the members in a whole box.

    Args:
        gaps_eV: their energies less the one from which their distances are measured.
        first_eV: their energies less that of their mean.
        shifts_eV: the series whose mean is g_k − g, by `cumulant_rows`.
    """
    second_eV = (shifts_eV - first_eV) / n_atoms
    distances = measure_distances(gaps_eV, kT_eV, n_atoms)
    third = None if are_linear(gaps_eV) else _measure_third(gaps_eV / kT_eV, n_atoms)
    second = Cumulant(np.zeros(len(distances)), 0.0)
    whole_eV2 = 0.0
    if second_eV.any():
        second = cumulant_of(second_eV)
        whole_eV2 = float(variance_of_mean(second_eV).mean())
    first = cumulant_of(first_eV / n_atoms)
    return MemberMeans(first, second, whole_eV2, distances, third, len(gaps_eV))


def _measure_third(gaps_kT: Array, n_atoms: int) -> ThirdCumulants:
    series_kT = cumulant_rows(gaps_kT, 1.0)[1]
    series_kT = np.column_stack([series_kT, series_kT.mean(axis=1)])
    # a short run that has missed the large gaps has less than the noise of a Gaussian
    cubes = np.cov(gaps_kT.T) ** 3
    least_kT2 = np.r_[cubes.diagonal(), cubes.mean()] / (6 * len(gaps_kT))
    noises_kT2 = np.maximum(variance_of_mean(series_kT), least_kT2)
    return ThirdCumulants(series_kT.mean(axis=0) / n_atoms, noises_kT2 / n_atoms**2)


def cumulants(
    gaps_eV: Array, kT_eV: float, n_atoms: int, about_mean: bool = False
) -> tuple[Cumulant, Cumulant]:
    """g_k − g by two cumulants of the gaps U_k − U (rows, K), and the term of the third."""
    shifts, third = (
        cumulant_of(row / n_atoms) for row in cumulant_rows(gaps_eV, kT_eV, about_mean)
    )
    return shifts, third


def cumulant_rows(gaps_eV: Array, kT_eV: float, about_mean: bool = False) -> tuple[Array, Array]:
    """Series (rows, K) whose means are the terms of `cumulants` for the whole box.

    Members that are a linear response get the first cumulant alone. With `about_mean`, g is that
    of the members' mean, although another potential has driven the run.
    """
    if about_mean:
        own_eV = gaps_eV - gaps_eV.mean(axis=1, keepdims=True)
        shifts_eV, third_eV = cumulant_rows(own_eV, kT_eV)
        return shifts_eV + centre_series(own_eV, gaps_eV, kT_eV) - own_eV, third_eV
    centred = gaps_eV - gaps_eV.mean(axis=0)
    squares = centred**2 + variance_of_mean(gaps_eV)  # about the true mean
    cubes = centred**3 - 3 * squares.mean(axis=0) * centred  # with the noise of the mean
    shifts_eV = gaps_eV if are_linear(gaps_eV) else gaps_eV - squares / (2 * kT_eV)
    return shifts_eV, cubes / (6 * kT_eV**2)


def cumulant_of(series: Array) -> Cumulant:
    """The mean of one of the `cumulant_rows`."""
    own = series - series.mean(axis=1, keepdims=True)
    noise = variance_of_mean(own).sum() / (series.shape[1] - 1)
    return Cumulant(series.mean(axis=0), float(noise))


@dataclass(frozen=True)
class Anchor:
    """The free energy of the positions at one state, by the periods of its anchor."""

    planned: State
    state: State
    value_eV: float
    variance_eV2: float
    steps: int  # of the legs that count
    longest_leg: int
    dissipated_eV: float  # in such a leg
    spring_eV_A2: float  # NaN for a melt
    has_jumped: bool  # the periods scatter far more than their dissipation allows
    has_failed: bool  # a further period has left the phase
    n_periods: int  # that count
    step_ratio: int = 0  # steps of the pair potential for each step of the potential; 0 without
    is_from_gas: bool = False  # its pair potential is switched to the ideal gas

    @property
    def dissipated_kT(self) -> float:
        return self.dissipated_eV / thermal_energy_eV(self.state.temperature_K)

    @property
    def is_too_fast(self) -> bool:
        """True if even the longest legs are so far from equilibrium that their mean is biased."""
        return self.dissipated_kT > MOST_DISSIPATED_KT


def anchor_of(
    phase: Phase, planned: State, blocks: Sequence[Block], scatter_eV: float = 0.0
) -> Anchor | None:
    """Sum up the periods of an anchor; None unless two of them, and most, have kept the phase.

    A leg of L steps dissipates d = D/L per atom, and the mean of two has the variance kT d / N.
    D is the most likely one, for the differences of the legs and the scatter of their means.
    The periods of a random alloy have other arrangements, which scatter by `scatter_eV` besides.
    """
    good = [block for block in blocks if not block["change"]]
    if len(good) < max(2, 0.75 * len(blocks)):
        return None
    legs = np.array([block["leg_steps"] for block in good], dtype=float)
    counts = legs >= _SHORTEST_LEG * np.sort(legs)[-2]
    counted = [*itertools.compress(good, counts)]
    legs = legs[counts]
    both_eV = np.array([block["works_eV"] for block in counted])
    works = both_eV.mean(axis=1)
    state, n = State(*good[0]["state"].tolist()), phase.n_atoms
    kT_eV = thermal_energy_eV(state.temperature_K)
    unit = kT_eV / n
    outer = 0.0
    if is_by_pairs(good[0]):
        outer, inner = _fit_stage_frictions(counted, legs, unit, phase.is_quenched)
        friction = outer + inner
    else:
        friction = _fit_friction(both_eV, legs, unit, phase.is_quenched)
    weights = 1 / (unit * friction / legs + scatter_eV**2)
    work_eV = np.average(works, weights=weights)
    chi2 = weights @ (works - work_eV) ** 2
    chance = chdtrc(len(legs) - 1, chi2)
    factor = chi2 / (len(legs) - 1) if chance < _SCATTER_CHANCE else 1.0
    bias_eV = kT_eV * np.average(_estimate_biases_kT(friction / legs / kT_eV), weights=weights)
    outer_eV = np.average(outer / legs, weights=weights)
    bias_eV += _SLOW_BIAS * outer_eV + _SKEW_BIAS * max(outer_eV - QUICK_LOSS_KT * kT_eV, 0.0)
    if phase.molecule and phase.is_melt:
        bias_eV += _GAS_BIAS * np.average(friction / legs, weights=weights)
    volume_A3 = np.linalg.det(good[0]["cell_A"]) / n
    is_from_gas = good[0].get("reference") == GAS
    if phase.molecule:
        reference_eV = good[0]["reference_eV"]
    elif phase.is_melt:
        reference_eV = of_fluid_eV(volume_A3, kT_eV, n, good[0]["structure_factor"])
        if is_from_gas:
            reference_eV -= kT_eV * compute_fluid_correction_kT()
    else:
        reference_eV = of_springs_eV(good[0]["spring_eV_A2"], kT_eV, n)
    return Anchor(
        planned,
        state,
        float(reference_eV + work_eV + state.pressure_GPa / EV_A3_GPA * volume_A3),
        float(factor / weights.sum() + bias_eV**2),
        int(2 * legs.sum()),
        int(legs.max()),
        float(friction / legs.max()),
        float(good[0].get("spring_eV_A2", np.nan)),
        bool(chance < _JUMP_CHANCE and (factor > _WIDEST_SCATTER or not phase.is_quenched)),
        len(good) < len(blocks),
        len(legs),
        int(good[0].get("step_ratio", 0)),
        is_from_gas,
    )


def _estimate_biases_kT(dissipated_kT: Array) -> Array:
    return _BIAS * np.maximum(dissipated_kT - _HARMLESS_KT, 0.0)


def _fit_friction(
    works_eV: Array, legs: Array, unit_eV: float, is_quenched: bool, expected_eV: float = 0.0
) -> float:
    """Return the most likely D of works (cycles, 2), where `unit_eV` is kT/N.

    The scatter of a random alloy's cycles is not used. `expected_eV` is a prior estimate, if any.
    """
    means_eV = works_eV.mean(axis=1)
    squares = legs @ (works_eV[:, 1] - means_eV) ** 2 / unit_eV
    freedom = len(legs)
    if not is_quenched:
        squares += legs @ (means_eV - np.average(means_eV, weights=legs)) ** 2 / unit_eV
        freedom += len(legs) - 1
    if expected_eV:
        squares += _TRIAL_FREEDOM * expected_eV
        freedom += _TRIAL_FREEDOM
    root = np.sqrt(freedom**2 + 4 * squares * (1 / legs).sum() / unit_eV)
    return float(max(2 * squares / (freedom + root), 1e-12))


def _fit_stage_frictions(
    cycles: Sequence[Block], legs: Array, unit_eV: float, is_quenched: bool
) -> tuple[float, float]:
    """Return D of the switches to a pair potential and of those beyond, per step of the former."""
    inner_eV = [block["inner_works_eV"] for block in cycles]
    outer_eV = np.array(
        [block["works_eV"] - block["inner_works_eV"].mean(axis=0) for block in cycles]
    )
    n_inner = [len(works) for works in inner_eV]
    inner_legs = np.repeat(legs / n_inner, n_inner)
    return (
        _fit_friction(outer_eV, legs, unit_eV, is_quenched, cycles[0]["expected_friction_eV"]),
        _fit_friction(np.vstack(inner_eV), inner_legs, unit_eV, is_quenched),
    )
