"""Reasons against a transport coefficient, from the rows of its runs."""

from collections.abc import Iterator, Sequence

import numpy as np

from .._messages.reasons import Kind, Reason
from ..arrays import Array
from ..averages.currents import zero_frequency
from ..runs._departures import reason_of
from ..runs._relaxation import advice_in_steps
from ._currents import Sample

_TIMES_DOUBTFUL, _TIMES_INVALID = 50, 10  # fewest relaxation times
# Relative error. An error is in proportion to its value: a value that is far too small has a small
# one too, and the count of relaxation times, which follows from the value, is too large.
_MOST_ERROR = 1 / 3
_MOST_ALIASED = 0.2  # power at the highest frequencies over S(0); one relaxation is then 8 % off
_MOST_OFFSET = 6.0  # mean of a current, in standard errors
_MOST_DRIFT = 0.05  # of the temperature, from the start of a run to its end
_MOST_EXCHANGE = 0.5  # fluctuation of the total energy over that of the kinetic energy
_FEWEST_PERIODS = 150  # of vibration, in a run of a solid
_FEWEST_ORDINATES = 8  # points of a spectrum at low frequencies
_GAP = 0.4  # largest power of a solid's temperature at low frequencies, over that of its vibrations


def faults_of_runs(samples: Sequence[Sample]) -> list[Reason]:
    """Reasons that do not depend on the current, each for the first run that has it."""
    checks = _departure, _drift, _exchange
    found = [next(filter(None, map(check, samples)), None) for check in checks]
    return [fault for fault in found if fault]


def _departure(sample: Sample) -> Reason | None:
    """A fault if a run has left the data of its model."""
    reason = reason_of(sample.table.departures, sample.table.steps)
    return reason and reason.about(sample.table.path)


def _drift(sample: Sample) -> Reason | None:
    """A fault if a run heats or cools by more than its temperature fluctuates."""
    trend_K = _trend(sample.temperature_K)
    limit_K = max(_MOST_DRIFT * trend_K.mean(), 2 * np.std(sample.temperature_K - trend_K))
    if not abs(trend_K[-1] - trend_K[0]) > limit_K:
        return None
    return Reason(
        Kind.DRIFT,
        f"{sample.table.path}: its temperature drifts from {trend_K[0]:.4g} to {trend_K[-1]:.4g} K",
        "shorten the time step, or equilibrate longer",
    )


def _exchange(sample: Sample) -> Reason | None:
    """A fault if the total energy fluctuates, although the commands say that it is constant."""
    table = sample.table
    potential = next((name for name in ("PotEng", "E_pair") if name in table.names), None)
    if potential is None or "TotEng" not in table.names:
        return None
    total = table.column("TotEng")
    # changes within a hundredth of the run, to which a slow drift adds little
    lag = max(1, len(total) // 100)
    changes = [np.std(x[lag:] - x[:-lag]) for x in (total, total - table.column(potential))]
    if not changes[0] > _MOST_EXCHANGE * changes[1] > 0:
        return None
    return Reason(
        Kind.WRONG_ENSEMBLE,
        f"{table.path}: TotEng fluctuates {changes[0] / changes[1]:.2g} times as much as the "
        "kinetic energy",
        "remove fixes that heat or push atoms, or shorten the time step",
    )


def faults_of_currents(
    currents: Sequence[Array], level: float, error: float, times: float, step_fs: float, heat: bool
) -> Iterator[Reason]:
    """Reasons against S(0) of some runs.

    Args:
        currents: (n, 3) for each run.
        level, error, times: S(0), its error, and the relaxation times held; see `zero_frequency`.
        step_fs: time between rows.
        heat: the currents are heat fluxes, not shear stresses.
    """
    if (offset := _offset(currents)) > _MOST_OFFSET:  # it also looks like a slow relaxation
        remedy = "stop any drift of all atoms by `velocity all zero linear`, or run longer"
        remedy = remedy if heat else f"see that the system is a liquid, {remedy}"
        yield Reason(
            Kind.WRONG_CURRENT,
            f"the mean of its current is {offset:.0f} standard errors from 0",
            remedy,
            level="invalid",
        )
    elif times < _TIMES_DOUBTFUL:
        yield Reason(
            Kind.SHORT_RUN,
            f"the runs hold {int(times)} relaxation times, fewer than {_TIMES_DOUBTFUL}, so that "
            "it may be too small by more than its error",
            "run longer",
            level="invalid" if times < _TIMES_INVALID else "doubtful",
        )
    elif error > _MOST_ERROR * level:
        yield Reason(
            Kind.SHORT_RUN,
            "its error is more than a third of it, so that it may be too small by many standard "
            "errors",
            "run longer",
        )
    # aliasing: rare rows add about as much to S(0) as there is at the highest frequencies
    ends = [np.abs(np.fft.rfft(x, axis=0)[-1 - len(x) // 20 :]) ** 2 / len(x) for x in currents]
    if np.concatenate(ends).mean() > _MOST_ALIASED * level:
        yield Reason(
            Kind.RARE_FRAMES,
            "comes out too large, as the current changes faster than rows are printed (every "
            f"{step_fs:g} fs)",
            "print them more often",
        )


def _offset(currents: Sequence[Array]) -> float:
    """Largest mean of a component in a run, in standard errors. At equilibrium the mean is 0."""
    largest = 0.0
    for axis in range(3):
        along = [current[:, axis : axis + 1] for current in currents]
        if any(np.ptp(x) for x in along):
            level, _, _ = zero_frequency([x - x.mean() for x in along])
            largest = max(largest, *(len(x) * float(x.mean()) ** 2 / level for x in along))
    return float(np.sqrt(largest))


def _trend(values: Array) -> Array:
    """The straight line that fits a series best."""
    rows = np.arange(len(values))
    return np.asarray(np.polyval(np.polyfit(rows, values, 1), rows), dtype=float)


def _spectrum(temperatures: Sequence[Array]) -> tuple[Array, Array] | None:
    """Frequencies per row, and the power of the temperature there; None if it is constant."""
    frequencies, powers = [], []
    for values in temperatures:
        frequencies.append(np.fft.rfftfreq(len(values))[1:])
        powers.append(np.abs(np.fft.rfft(values - _trend(values))[1:]) ** 2 / len(values))
    power = np.concatenate(powers)
    varies = power.all() and power.mean() > (1e-9 * temperatures[0].mean()) ** 2  # beyond rounding
    return (np.concatenate(frequencies), power) if varies else None


def too_short_for_phonons(samples: Sequence[Sample]) -> Reason | None:
    """The reason against the conductivity of a solid whose phonons may outlive its longest run."""
    longest = max(samples, key=lambda sample: len(sample.temperature_K))
    if not (spectrum := _spectrum([longest.temperature_K])):
        return None
    # the kinetic energy oscillates twice in a period
    periods = np.average(spectrum[0], weights=spectrum[1]) * len(longest.temperature_K) / 2
    if periods >= _FEWEST_PERIODS:
        return None
    return Reason(
        Kind.SHORT_RUN,
        f"a run lasts only {periods:.0f} periods of vibration (limit {_FEWEST_PERIODS}), and the "
        "phonons of a solid may live longer",
        advice_in_steps(2 * np.ptp(longest.table.steps) * _FEWEST_PERIODS / periods),
    )


def is_liquid(temperatures: Sequence[Array]) -> bool | None:
    """Tell a liquid (True) from a solid at constant energy; None if the runs are too short.

    The kinetic energy of a solid changes as fast as its atoms vibrate: its power spectrum has a gap
    at low frequencies, where less than a tenth is left. In a liquid it also follows the structure.
    """
    if not (spectrum := _spectrum(temperatures)):
        return None
    frequency, power = spectrum
    typical = frequency @ power / power.sum()
    low, middle, high = (
        power[(begin < frequency) & (frequency < end)]
        for begin, end in ((0, typical / 8), (typical / 2, 1.5 * typical), (0.45, 1))
    )
    # if rows are too far apart, aliasing puts vibrations at any frequency
    if len(low) < _FEWEST_ORDINATES or high.mean() > 0.6 * middle.mean():
        return None
    # means of the logarithm, which a drift of the temperature hardly changes
    return bool(np.log(low).mean() > np.log(middle).mean() + np.log(_GAP))
