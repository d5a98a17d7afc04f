"""The runs of a verification must have one pressure, in whichever unit it was given."""

from types import SimpleNamespace

import pytest

from quorum_md.verification.averages import share_pressure


@pytest.mark.parametrize(
    ("pressures_bar", "is_shared"),
    [
        ((1.5e6, 1500000.0000000002), True),  # 150 GPa in a log, and in a replica exchange
        ((None, None), True),
        ((1.5e6, 1.501e6), False),
        ((0.0, 1.0), False),
        ((0.0, None), False),
    ],
)
def test_only_rounding_may_separate_the_pressures(pressures_bar, is_shared):
    assert share_pressure([SimpleNamespace(pressure_bar=x) for x in pressures_bar]) == is_shared
