"""Umbrella windows: states of one replica exchange that differ in their biases.

MBAR needs the energy of every frame in every window, which `quorum remd` records.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from itertools import combinations
from math import isqrt

import numpy as np

from ..averages.ensemble import FrameWeights, mbar_weights
from ..averages.positions import overlap_of
from ..base.arrays import Array
from ..base.reasons import Kind, Reason
from ..units import thermal_energy_eV
from .overlaps import LEAST_LINK
from .run import Run

# Column (n, S) with the energy in eV that a frame would gain in each state. It is NaN in the frames
# for which it was not computed, and infinite where a state forbids the frame.
ENERGY_IN_WINDOWS = "energy_in_windows"
_FORBIDDEN_KT = 1e3  # stands for any higher energy
# Limits of `_measure_tail`, which is 0 if the windows cover the distribution. From 0.5 on, weights
# have no variance, and its estimate scatters by 0.1.
_NO_TAIL = 0.05
_HEAVY_TAIL = 0.4
_ONE_BY_ONE = "average the states one by one (--each potential)"


def are_windows(runs: Sequence[Run]) -> bool:
    """Return whether some runs are several windows of one exchange."""
    has_numbers = all(run.window is not None for run in runs)
    return len(runs) > 1 and has_numbers and len({run.exchange for run in runs}) == 1


def select_complete(run: Run) -> Run:
    """Keep the frames of a window whose energy is known in all windows, if at least two are."""
    column = run.table.get(ENERGY_IN_WINDOWS)
    frames = np.flatnonzero(~np.isnan(column.values).any(axis=1)) if column else np.arange(0)
    if not 1 < len(frames) < len(run.steps):
        return run
    note = f"{len(frames)} of {len(run.steps)} frames have their energy in all windows"
    return run.part(frames).with_note(note)


def describe_obstacle(run: Run, first: Run) -> str:
    """Explain why `run`, a state of an exchange, cannot be pooled with the state `first`.

    The two states differ in their potential. The text is empty if they are umbrella windows that
    differ only in their removed biases, and so can be pooled.
    """
    difference = (
        f"was driven by {run.reference_name}, but {first.table.path} by {first.reference_name}"
    )
    if not are_windows([run, first]):
        return (
            f"{difference}; {_ONE_BY_ONE}, or if they differ in a bias alone, run with its energy "
            "in [output] columns"
        )
    if differing := [bias.column for bias in run.biases if bias not in first.biases]:
        columns = ",".join([*(bias.column for bias in run.removed_biases), *differing])
        return f"{difference}; pool the windows by --bias {columns}, or {_ONE_BY_ONE}"
    if run.bias_eV is not None and np.isnan(run.table.column(ENERGY_IN_WINDOWS).values).any():
        return f"some frames lack their energy in other windows; run longer, or {_ONE_BY_ONE}"
    return ""


def weigh_windows(
    runs: Sequence[Run],
    enthalpy: Callable[[float], Array],
    target_K: float,
    target_bar: float | None,
) -> tuple[FrameWeights, list[Reason]]:
    """Compute MBAR weights for the frames of umbrella windows, at an unbiased target state.

    Args:
        runs: The windows, each with its bias removed.
        enthalpy: Gives the unbiased enthalpy (n,) in eV of all frames at a pressure in bar.
        target_bar: None at constant volume.

    Returns:
        The weights of the concatenated frames, and reasons if the windows do not overlap or do not
        cover the unbiased distribution.
    """
    own_eV = np.concatenate([run.bias_eV for run in runs if run.bias_eV is not None])
    reduced = [
        (enthalpy(run.pressure_bar or 0.0) + own_eV + gain_eV) / run.kT_eV
        for run, gain_eV in zip(runs, _gather_gains_eV(runs), strict=True)
    ]
    target = enthalpy(target_bar or 0.0) / thermal_energy_eV(target_K)
    weights = mbar_weights(reduced, [len(run.steps) for run in runs], target)
    reasons = [*_check_overlaps(runs, reduced)]
    tail = _measure_tail(weights.values)
    if tail > _HEAVY_TAIL:
        fact = "the windows do not cover the distribution without the bias, so rare frames decide"
        advice = "run with windows beyond and between these"
        reasons.append(Reason(Kind.FEW_WEIGHTED_FRAMES, fact, advice))
    return replace(weights, is_bounded=tail < _NO_TAIL), reasons


def _measure_tail(weights: Array) -> float:
    """Return Hill's estimate of k, for weights that exceed w with the probability w^(−1/k)."""
    largest = np.log(np.maximum(np.sort(weights)[-isqrt(len(weights)) - 1 :], 1e-300))
    return float(largest[1:].mean() - largest[0])


def _gather_gains_eV(runs: Sequence[Run]) -> Array:
    """Return the energy (S, n) that the frames of all runs would gain in each of these runs."""
    every_eV = np.concatenate([run.table.column(ENERGY_IN_WINDOWS).values for run in runs])
    highest_eV = _FORBIDDEN_KT * max(run.kT_eV for run in runs)
    return np.asarray(np.minimum(every_eV[:, [run.window or 0 for run in runs]].T, highest_eV))


def _check_overlaps(runs: Sequence[Run], reduced: Sequence[Array]) -> Iterator[Reason]:
    """Yield a reason if windows fall into groups without overlap, whose weights MBAR cannot find.

    `reduced` are the energies (S, n) of all frames in each window, in kT.
    """
    ends = np.cumsum([len(run.steps) for run in runs])
    frames = [slice(end - len(run.steps), end) for run, end in zip(runs, ends, strict=True)]
    groups = np.arange(len(runs))
    for a, b in sorted(combinations(range(len(runs)), 2), key=lambda pair: pair[1] - pair[0]):
        if groups[a] != groups[b]:
            difference = reduced[a] - reduced[b]
            if overlap_of(difference[frames[a]], difference[frames[b]]) >= LEAST_LINK:
                groups[groups == groups[b]] = groups[a]
    if apart := [run.window for run, x in zip(runs, groups, strict=True) if x != groups[0]]:
        fact = f"no chain of overlapping windows joins state {runs[0].window} and state {apart[0]}"
        yield Reason(Kind.DISTANT_STATES, fact, "run with windows in between, or a softer bias")
