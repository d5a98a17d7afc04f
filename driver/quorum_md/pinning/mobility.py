"""Tests of the motion of the interfaces in pinned runs, on which their error depends.

An interface may take a hundred times longer to move than Q takes to vibrate. A shorter run keeps
the offset with which it started, and shows only the small error of the vibrations. If runs start
from both sides (with too much and with too little crystal), the offset shows as scatter between
them. Runs from one side need more evidence.
"""

from __future__ import annotations

from collections.abc import Sequence

import numpy as np

from ..averages.timeseries import variance_of_mean
from ..averages.verdict import INDEPENDENT_DOUBTFUL
from ..base.reasons import Kind, Reason
from .bulk import Mean, PinnedRun, mean_of

_INDEPENDENT_FROM_ONE_SIDE = 50.0  # values of a count of crystalline atoms
_LEAST_VARIANCE = 0.85  # of Q over kT/κ, two standard errors above the measured one
_LEAST_MOTION = 0.25  # part of the variance that a free interface gives to the energy
_OF_COMPOUND_PS = 200  # least length of a run from one side; NiAl relaxes in about half of that
_GAP_ERRORS = 3.0  # standard errors by which the two sides may differ
_ADVICE = "run longer, or give [goal], whose runs start from both sides"


def has_both_sides(runs: Sequence[PinnedRun]) -> bool:
    """Return whether some runs began with too much crystal, and others with too little."""
    return {run.run.side for run in runs} >= {-1, 1}


def _measure_gap(runs: Sequence[PinnedRun]) -> Mean:
    """Return Δμ in eV of the runs that began with too little crystal, minus that of the others."""
    values_eV, variances_eV2 = [], []
    for side in (-1, 1):
        own = [run for run in runs if run.run.side == side]
        values_eV.append(np.mean([run.delta_mu_eV for run in own]))
        variances_eV2.append(np.mean([run.own_error_eV**2 for run in own]) / len(own))
    return Mean(float(values_eV[0] - values_eV[1]), float(np.sqrt(sum(variances_eV2))))


def measure_lag_eV(runs: Sequence[PinnedRun]) -> float:
    """Estimate the error of Δμ per atom that is due to interfaces that lag behind the bias.

    It is half the difference between the runs that began with too much and with too little crystal,
    after the sampling noise is subtracted in quadrature. It is 0 without both kinds of run.
    """
    if not has_both_sides(runs):
        return 0.0
    gap = _measure_gap(runs)
    return max(gap.value**2 - gap.error**2, 0.0) ** 0.5 / 2


def _describe_gap(runs: Sequence[PinnedRun]) -> str:
    """Return a phrase if Δμ depends on whether runs began with too much or too little crystal.

    The result is "" if the two kinds of run differ by less than three standard errors.
    """
    gap = _measure_gap(runs)
    if abs(gap.value) < _GAP_ERRORS * gap.error:
        return ""
    return f"the two sides differ by {1e3 * gap.value:.2g} ± {1e3 * gap.error:.2g} meV"


def judge_mobility(runs: Sequence[PinnedRun]) -> list[Reason]:
    """Return a reason for doubt if the runs of one state are too short for their interfaces."""
    place = f"{runs[0].run.temperature_K:g} K"
    is_two_sided = has_both_sides(runs)
    is_wave = runs[0].run.is_fourier_mode
    least = INDEPENDENT_DOUBTFUL if is_two_sided or is_wave else _INDEPENDENT_FROM_ONE_SIDE
    independent = sum(run.q.independent for run in runs)
    if independent < least:
        fact = (
            f"{place}: only {independent:.1f} independent values of Q in all runs (limit "
            f"{least:.0f}), so that the error is uncertain"
        )
    else:
        if is_two_sided:
            fact = _describe_gap(runs) or ("" if is_wave else _describe_variance(runs))
        elif is_wave:
            fact = _describe_energy(runs) or _describe_length(runs)
        else:
            fact = _describe_variance(runs) or _describe_length(runs)
        fact = fact and f"{place}: {fact}, so that the interfaces may not have left their start"
    advice = "run longer" if is_two_sided else _ADVICE
    return [Reason(Kind.SHORT_RUN, fact, advice)] if fact else []


def _describe_length(runs: Sequence[PinnedRun]) -> str:
    """Return a phrase if the crystal has several elements and a run is short; else "".

    Its layers wait for the right atoms. Under a stiff bias, Q and the energy then look like those
    of a fast interface until the first layers have moved.
    """
    if sum(n_atoms > 0 for n_atoms in runs[0].solid.job.counts.values()) < 2:
        return ""
    length_ps = min((x.run.start + x.run.n_frames) * x.run.interval_fs for x in runs) / 1000
    if round(length_ps) >= _OF_COMPOUND_PS:
        return ""
    limit = f"limit {_OF_COMPOUND_PS}"
    return f"a crystal of several elements has run for only {length_ps:.3g} ps ({limit})"


def _describe_variance(runs: Sequence[PinnedRun]) -> str:
    """Return a phrase if var Q is clearly below kT/κ, which implies a slower motion; else ""."""
    squares = [(run.run["q"] - run.run["q"].mean()) ** 2 for run in runs]
    error = np.sqrt(sum(variance_of_mean(x) / x.mean() ** 2 for x in squares)) / len(runs)
    ratio = np.mean([run.variance_ratio for run in runs])
    if ratio * (1 + 2 * error) >= _LEAST_VARIANCE:
        return ""
    return f"var Q is only {ratio:.2f} ± {ratio * error:.2f} of kT/κ"


def _describe_energy(runs: Sequence[PinnedRun]) -> str:
    """Return a phrase if the energy shows too few moves of the interfaces; else "".

    In a Fourier mode, the noise of the melt hides these moves. The same noise lets the interfaces
    wander by as much, and so adds a known variance to the energy.
    """
    independent = sum(mean_of(run.run["potential_eV"]).independent for run in runs)
    if independent < INDEPENDENT_DOUBTFUL:
        limit = f"limit {INDEPENDENT_DOUBTFUL:.0f}"
        return f"the energy has only {independent:.1f} independent values ({limit})"
    seen_eV2, expected_eV2, of_bulk_eV2 = np.mean([_split_variance(run) for run in runs], axis=0)
    # a narrow range of positions would hide in the noise of the bulk
    if expected_eV2 > of_bulk_eV2 / 2 and seen_eV2 < _LEAST_MOTION * expected_eV2:
        part = max(seen_eV2 / expected_eV2, 0)
        return f"the energy has only {100 * part:.0f} % of the variance of moving interfaces"
    return ""


def _split_variance(box: PinnedRun) -> tuple[float, float, float]:
    """Return variances of the energy in eV², for a run that is pinned by a Fourier mode.

    Returns:
        The measured excess over the bulk phases, the excess that is expected of freely moving
        interfaces, and the variance of the bulk phases.
    """
    run = box.run
    solid = box.solid
    liquid = box.liquid
    parts = np.array([box.solid_fraction, 1 - box.solid_fraction])
    of_bulk_eV2 = parts @ [phase.run["potential_eV"].var() for phase in (solid, liquid)]
    noise = parts @ [solid.run["q"].var(), np.mean(liquid.run["q"] ** 2) / 2]
    slope_eV = run.n_atoms * (solid.energy_eV.value - liquid.energy_eV.value) / box.delta_q
    expected_eV2 = (run.kT_eV / run.kappa_eV + noise) * slope_eV**2
    return run["potential_eV"].var() - of_bulk_eV2, expected_eV2, of_bulk_eV2
