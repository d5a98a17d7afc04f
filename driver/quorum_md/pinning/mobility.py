"""Whether the interfaces of pinned runs have moved enough for their error to hold.

An interface may take a hundred times longer to move than Q takes to vibrate. A run that is shorter
than that keeps the offset of its start, and shows only the small error of the vibrations. Starts
from both sides turn that offset into scatter. Runs from one side need more evidence.
"""

from __future__ import annotations

from collections.abc import Sequence

import numpy as np

from ..averages.timeseries import variance_of_mean
from ..averages.verdict import INDEPENDENT_DOUBTFUL
from ..base.reasons import Kind, Reason
from .bulk import PinnedRun, mean_of

_INDEPENDENT_FROM_ONE_SIDE = 50.0  # values of a count of crystalline atoms
_LEAST_VARIANCE = 0.85  # of Q over kT/κ, two standard errors above the measured one
_LEAST_MOTION = 0.25  # part of the variance that a free interface gives to the energy
_ADVICE = "run longer, or give [goal], whose runs start from both sides"


def judge_mobility(runs: Sequence[PinnedRun]) -> list[Reason]:
    """Return the doubt against the runs of one state if they are too short for their interfaces."""
    place = f"{runs[0].run.temperature_K:g} K"
    has_both_sides = {run.run.side for run in runs} >= {-1, 1}
    is_wave = runs[0].run.is_fourier_mode
    least = INDEPENDENT_DOUBTFUL if has_both_sides or is_wave else _INDEPENDENT_FROM_ONE_SIDE
    independent = sum(run.q.independent for run in runs)
    if independent < least:
        fact = (
            f"{place}: only {independent:.1f} independent values of Q in all runs (limit "
            f"{least:.0f}), so that the error is uncertain"
        )
    elif has_both_sides:
        return []
    else:
        fact = _describe_energy(runs) if is_wave else _describe_variance(runs)
        fact = fact and f"{place}: {fact}, so that the interfaces may not have left their start"
    return [Reason(Kind.SHORT_RUN, fact, "run longer" if has_both_sides else _ADVICE)] * bool(fact)


def _describe_variance(runs: Sequence[PinnedRun]) -> str:
    """Return words if Q lacks a part of its variance, which a slower motion must then have."""
    squares = [(run.run["q"] - run.run["q"].mean()) ** 2 for run in runs]
    error = np.sqrt(sum(variance_of_mean(x) / x.mean() ** 2 for x in squares)) / len(runs)
    ratio = np.mean([run.variance_ratio for run in runs])
    if ratio * (1 + 2 * error) >= _LEAST_VARIANCE:
        return ""
    return f"var Q is only {ratio:.2f} ± {ratio * error:.2f} of kT/κ"


def _describe_energy(runs: Sequence[PinnedRun]) -> str:
    """Return words unless the energy shows many moves of the interfaces.

    The noise of the melt hides these in a Fourier mode. It also lets the interfaces wander by as
    much, and so adds a known variance to the energy.
    """
    independent = sum(mean_of(run.run["potential_eV"]).independent for run in runs)
    if independent < INDEPENDENT_DOUBTFUL:
        return f"the energy has only {independent:.1f} independent values (limit 20)"
    seen_eV2, expected_eV2, of_bulk_eV2 = np.mean([_split_variance(run) for run in runs], axis=0)
    # a narrow range of positions would hide in the noise of the bulk
    if expected_eV2 > of_bulk_eV2 / 2 and seen_eV2 < _LEAST_MOTION * expected_eV2:
        part = max(seen_eV2 / expected_eV2, 0)
        return f"the energy has only {100 * part:.0f} % of the variance of moving interfaces"
    return ""


def _split_variance(box: PinnedRun) -> tuple[float, float, float]:
    """Return variances of the energy in eV²: seen beyond the bulk, expected so, and of the bulk."""
    run, solid, liquid = box.run, box.solid, box.liquid
    parts = np.array([box.solid_fraction, 1 - box.solid_fraction])
    of_bulk_eV2 = parts @ [phase.run["potential_eV"].var() for phase in (solid, liquid)]
    noise = parts @ [solid.run["q"].var(), np.mean(liquid.run["q"] ** 2) / 2]
    slope_eV = run.n_atoms * (solid.energy_eV.value - liquid.energy_eV.value) / box.delta_q
    expected_eV2 = (run.kT_eV / run.kappa_eV + noise) * slope_eV**2
    return run["potential_eV"].var() - of_bulk_eV2, expected_eV2, of_bulk_eV2
