"""Find biases that change with time, and the start of a run in which they change fast.

The weights e^{+V/kT} undo a static bias. PLUMED's manual reweights metadynamics with rbias and OPES
with its bias, both without the start, in which the bias is not yet quasi-static.
"""

from __future__ import annotations

from collections.abc import Iterator

import numpy as np

from ..averages.equilibration import transient
from ..averages.timeseries import variance_of_mean
from ..base.arrays import Array
from ..base.reasons import Kind, Reason
from ..base.tables import Column, fluctuates
from .assembly import count_transient_frames
from .bias import Source
from .bias_actions import CURE, list_changing
from .bias_energy import StatedBias
from .run import Run, rms

_MIN_FRAMES = 80  # shorter runs are not tested
_MAX_DRIFT_IN_ERRORS = 4.5  # standard errors between the first and the last quarter of a run
_HARMLESS_KT = 0.2  # change of a bias over a run that does not count
_UNCERTAIN_KT = 1.0  # the same for c(t), which is only an estimate, and the same for all states
_FILLING_RATE_RATIO = (
    8.0  # rate at which c(t) changes during the start, relative to the second half of the run
)
_WINDOW_FRAMES = 8  # frames over which a moving restraint counts as fixed


def doubt_of_change(run: Run, stated: StatedBias | None) -> Reason | None:
    """Return a reason if the bias energy changes in time in a way that the weights ignore.

    Args:
        run: The run before any bias is removed.
        stated: The bias that is to be removed, if any.
    """
    return next(_find_doubts(run, stated), None)


def _find_doubts(run: Run, stated: StatedBias | None) -> Iterator[Reason]:
    """Yield a reason for each sign in the data that a bias changes with time.

    The signs are a drift of the bias or of its weights, and a restraint that moves. Nothing is
    yielded if the PLUMED input itself shows a change that the weights ignore, as `judge_changes`
    reports that.

    Args:
        stated: The bias that is to be removed; with None, the run's own bias columns are tested.
    """
    normalised = stated.normalised if stated else ()
    if list_changing(run, run.biases) and not (normalised or (stated and stated.is_opes)):
        return  # `judge_changes` names the action
    if stated is None:
        for bias in run.biases:
            has_memory = bias.source != Source.FIX
            column = run.table.get(bias.column)
            if has_memory and column and (unit_eV := run.unit_eV(column)):
                yield from _drift(bias.column, column.values * unit_eV, run.kT_eV)
    elif normalised or stated.is_opes:
        yield from _check_drift_of_weights(stated, run.kT_eV)
    else:
        yield from _drift(stated.name, stated.weighting_eV, run.kT_eV)
    for column in stated.columns if stated else ():
        moves = column.name.endswith(("_cntr", "_kappa")) and fluctuates(column)
        if moves or (stated and not stated.is_opes and _is_moving(stated, column, run.kT_eV)):
            yield (
                Reason(
                    Kind.CHANGING_BIAS,
                    f"the bias on {column.name} changes with time, but is taken for a static one",
                    f"run with a bias that is held fixed, or {CURE}",
                )
            )


def _drift(name: str, bias_eV: Array, kT_eV: float) -> Iterator[Reason]:
    """Yield a reason if the mean of a bias differs between the first and the last quarter.

    `bias_eV` (n,) is its energy in each frame, and `name` is for the message. Short runs are not
    tested.
    """
    if len(bias_eV) < _MIN_FRAMES:
        return
    (first_eV, first_error), (last_eV, last_error) = map(_mean, np.array_split(bias_eV, 4)[::3])
    change_eV, error_eV = last_eV - first_eV, float(np.hypot(first_error, last_error))
    if abs(change_eV) > max(_MAX_DRIFT_IN_ERRORS * error_eV, _HARMLESS_KT * kT_eV):
        yield (
            Reason(
                Kind.CHANGING_BIAS,
                f"the bias {name} changes by {change_eV / kT_eV:.2g} ± {error_eV / kT_eV:.1g} kT "
                "during the run, but is taken for a static one",
                f"--discard more, or {CURE}",
            )
        )


def _check_drift_of_weights(stated: StatedBias, kT_eV: float) -> Iterator[Reason]:
    """Yield a reason if the mean weight differs between the first and the last quarter.

    Weights that allow for the growth of a bias have the same mean in all parts of a run.
    """
    if len(stated.weighting_eV) < _MIN_FRAMES:
        return
    logarithms, errors = [], []
    for part_eV in np.array_split(stated.weighting_eV, 4)[::3]:
        mean, error = _mean(np.exp((part_eV - part_eV.max()) / kT_eV))
        logarithms.append(np.log(mean) + part_eV.max() / kT_eV)
        errors.append(error / mean)
    change, error = logarithms[1] - logarithms[0], float(np.linalg.norm(errors))
    if abs(change) > max(_MAX_DRIFT_IN_ERRORS * error, _UNCERTAIN_KT):
        yield (
            Reason(
                Kind.DRIFT,
                f"the bias {stated.name} has not converged: c(t) of its weights changes by "
                f"{change:.2g} ± {error:.1g} kT during the run",
                "--discard more, or run longer",
            )
        )


def _mean(series: Array) -> tuple[float, float]:
    """Return the mean of a series, and its standard error after removing a linear trend."""
    time = np.linspace(-1, 1, len(series))
    scatter = series - time * (time @ series) / (time @ time)
    return float(series.mean()), float(variance_of_mean(scatter)) ** 0.5


def _is_moving(stated: StatedBias, variable: Column, kT_eV: float) -> bool:
    """Return whether a bias looks like a harmonic restraint that moves along a variable.

    Such a bias is a parabola in the variable over a few frames, but is not one function of it over
    the whole run.
    """
    every = max(1, len(variable.values) // 1000)
    values, bias_eV = variable.values[::every], stated.weighting_eV[::every]
    if stated.normalised or len(values) < 5 * _MIN_FRAMES or not np.isfinite(values).all():
        return False
    roughness_eV = rms(np.diff(bias_eV[np.argsort(values)])) / 2**0.5
    if roughness_eV < max(0.3 * bias_eV.std(), _HARMLESS_KT * kT_eV):
        return False
    n = len(values) // _WINDOW_FRAMES * _WINDOW_FRAMES
    x, windows_eV = (series[:n].reshape(-1, _WINDOW_FRAMES, 1) for series in (values, bias_eV))
    x = (x - x.mean(axis=1, keepdims=True)) / np.maximum(x.std(axis=1, keepdims=True), 1e-300)
    powers = x ** np.arange(3)
    rest_eV = windows_eV - powers @ (np.linalg.pinv(powers) @ windows_eV)
    # frames that follow each other closely lie on a parabola in any variable
    are_apart = rms(np.diff(bias_eV)) > 0.5 * bias_eV.std()
    return are_apart and bool(np.mean(rest_eV.var(axis=1) < 0.05 * windows_eV.var(axis=1)) > 0.5)


def frames_of_filling(stated: StatedBias, kT_eV: float) -> int:
    """Count the initial frames in which a growing bias still fills its basins, at most half.

    These are the frames in which its offset c(t) changes fast. The result is 0 if c(t) is not
    known, or changes by less than `kT_eV` in these frames.
    """
    if stated.rct_eV is None or len(stated.rct_eV) < _MIN_FRAMES:
        return 0
    blocks = np.array_split(stated.rct_eV, min(100, len(stated.rct_eV) // 8))
    changes_eV = np.diff([block.mean() for block in blocks], prepend=blocks[0][0])
    # c(t) of metadynamics only rises, but has noise if it is from an energy that is a step late
    way_eV = np.cumsum(changes_eV if stated.normalised else np.abs(changes_eV))
    half = len(blocks) // 2
    late_rate_eV = (way_eV[-1] - way_eV[half]) / (len(blocks) - 1 - half)
    lead_eV = (way_eV - _FILLING_RATE_RATIO * late_rate_eV * np.arange(1, len(blocks) + 1))[:half]
    end = int(np.argmax(lead_eV))
    return sum(map(len, blocks[: end + 1])) if lead_eV[end] > 0 and way_eV[end] > kT_eV else 0


def frames_of_start(freed: Run, stated: StatedBias) -> int:
    """Count the initial frames to discard from a biased run.

    They last until the bias has filled its basins, and both it and the run have equilibrated.

    Args:
        freed: The run after the removal of the bias.
        stated: The bias that was removed.
    """
    filling = frames_of_filling(stated, freed.kT_eV)
    return max(filling, transient(stated.weighting_eV), count_transient_frames(freed))
