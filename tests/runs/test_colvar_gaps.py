"""Rows of COLVAR may be missing by the clock, but not by their values."""

import numpy as np
import pytest

from quorum_md.base.tables import Column, Table
from quorum_md.errors import QuorumError
from quorum_md.runs.colvar import common_rows

STEPS = np.arange(0, 10_000, 10)


def match(printed):
    table = Table(("COLVAR",), [Column("time", "", printed * 0.001)], "")
    return common_rows(table, STEPS, 1.0, 1000.0)


@pytest.mark.parametrize(
    "printed",
    [
        STEPS[::2],
        np.append(STEPS[:400], STEPS[400::2]),  # another stride after a restart
        np.delete(STEPS, [*range(200, 260), *range(700, 760)]),  # two kills lose their buffers
        np.delete(STEPS, range(50, 1000, 100)),
    ],
)
def test_strides_and_restarts_are_matched(printed):
    frames, _ = match(printed)
    np.testing.assert_array_equal(STEPS[frames], printed)


def test_rows_that_a_condition_has_chosen_are_refused():
    distances = np.convolve(np.random.default_rng(0).normal(size=1000), np.ones(20), "same")
    with pytest.raises(QuorumError, match="gaps between its rows.*UPDATE_IF"):
        match(STEPS[distances > np.quantile(distances, 0.3)])
