"""Count the steps of a thermo table that has no column Step."""

import numpy as np

from ...arrays import Array
from .script import Words

_CLOCKS = ("Time", "Elapsed", "Elaplong")  # columns that grow in proportion to the step


def counted_steps(
    names: Words, values: Array, first: int | None, interval: int | None, n_steps: int | None
) -> Array | None:
    """(n,) steps of the rows, by the commands; None unless the table confirms them.

    LAMMPS prints the `first` step, the multiples of the `interval`, and the last step. `n_steps` is
    the length of the run; None if it was killed. The number of rows must fit that length, and a
    column of time must fit the steps. At least one of both must be there.
    """
    clocks = [values[:, names.index(name)] for name in _CLOCKS if name in names]
    if first is None or (n_steps is None and not (clocks and interval)):
        return None
    steps = np.array([first])
    if interval:
        steps = np.append(steps, (first // interval + np.arange(1, len(values) + 1)) * interval)
    if n_steps is None:
        steps = steps[: len(values)]
    else:
        steps = np.append(steps[steps < first + n_steps], first + n_steps)
    if len(steps) != len(values):
        return None
    for clock in clocks[:1] if len(steps) > 2 else ():
        places = np.interp(clock, clock[[0, -1]], steps[[0, -1]])
        if not np.abs(places - steps).max() < 0.5 * (interval or 1):
            return None
    return steps.astype(float)
