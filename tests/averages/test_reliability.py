"""Reliability of committees whose spread is right, or off by a known factor."""

import numpy as np
import pytest
from scipy import stats

from exact_series import committee
from quorum_md.averages.reliability import group_table, mean_squares, reliability
from quorum_md.errors import QuorumError


@pytest.mark.parametrize("K", [4, 12])
@pytest.mark.parametrize("ratio", [0.5, 2.0])
def test_over_and_underconfident_by_two(K, ratio):
    result = reliability(*committee(40_000, K, ratio), K)
    # (y − ȳ)/s is t times √(ratio² + 1/K), held against t times √(1 + 1/K)
    stretch = np.sqrt((ratio**2 + 1 / K) / (1 + 1 / K))
    law = stats.t(K - 1)
    (whole,) = result.groups
    if K > 5:  # ⟨z²⟩ of fewer members has no variance; the interval knows
        assert whole.rms_z == pytest.approx(ratio, rel=0.03)
    # the interval of 99 %: those of 95 % are tested below
    middle, wider = np.sqrt(whole.low * whole.high), stats.norm.ppf(0.995) / stats.norm.ppf(0.975)
    low, high = (middle * (end / middle) ** wider for end in (whole.low, whole.high))
    assert low < ratio < high and not low < 1 < high
    assert whole.outside == pytest.approx(2 * law.sf(law.ppf(0.975) / stretch), rel=0.1)
    text = group_table(result)
    assert ("overconfident" if ratio > 1 else "underconfident") in text
    assert f"{whole.rms_z:.2f}" in text.splitlines()[2]


@pytest.mark.parametrize("K, ratio", [(4, 1.0), (4, 2.0), (7, 1.0)])
def test_intervals_of_groups_cover(K, ratio):
    """200 sets of a group of 40: the 95 % intervals hold the truth as often as they say."""
    covered = []
    for seed in range(200):
        (group,) = reliability(*committee(40, K, ratio, seed=1000 * K + seed), K).groups
        covered.append(group.low <= ratio <= group.high)
    assert abs(np.mean(covered) - 0.95) < 3.5 * np.sqrt(0.95 * 0.05 / 200)


def test_ratio_is_that_of_calibration():
    """rms z = √(−1/K + (K − 3)/(K − 1) ⟨z²⟩), the estimate of α; and 1 after scaling by α."""
    y, mean, s = committee(500, 8, 1.7, seed=5)
    (before,) = reliability(y, mean, s, 8).groups
    alpha = np.sqrt(-1 / 8 + 5 / 7 * np.mean(((y - mean) / s) ** 2))
    assert before.rms_z == pytest.approx(alpha, rel=1e-12)
    after = reliability(y, mean, alpha * s, 8, alpha=alpha)
    assert after.groups[0].rms_z == pytest.approx(1, rel=1e-12)
    # after scaling, 5 % of the errors lie outside the 95 % interval
    y, mean, s = committee(20_000, 5, 2.0, seed=1)
    assert reliability(y, mean, 2 * s, 5, alpha=2.0).groups[0].outside == pytest.approx(
        0.05, abs=0.006
    )


def test_intervals_become_those_of_chi_squared():
    for n in (5, 50):
        quantiles = np.quantile(mean_squares(n, 100_000), (0.025, 0.16, 0.84, 0.975))
        exact = stats.chi2.ppf((0.025, 0.16, 0.84, 0.975), n) / n
        np.testing.assert_allclose(quantiles, exact, rtol=0.05)
    single = np.quantile(mean_squares(1, 5), (0.16, 0.5, 0.84))
    np.testing.assert_allclose(single, stats.f(1, 5).ppf((0.16, 0.5, 0.84)), rtol=0.1)


def test_a_group_that_is_wrong_shows():
    y, mean, s = committee(600, 16, seed=2)
    y[:60] = mean[:60] + 6 * (y[:60] - mean[:60])
    result = reliability(y, mean, s, 16, groups=["cracks"] * 60 + ["bulk"] * 540)
    whole, cracks, bulk = result.groups
    assert [g.name for g in result.groups] == ["all", "cracks", "bulk"]
    assert (whole.n, cracks.n, bulk.n) == (600, 60, 540)
    assert cracks.low > 4 and cracks.low < 6.3 < cracks.high + 1
    assert bulk.low < 1 < bulk.high
    assert cracks.outside > 0.6 and bulk.outside < 0.08
    text = group_table(result)
    assert text.splitlines()[3].split()[:2] == ["cracks", "60"]


def test_errors_against_spreads():
    """Spreads of many members are exact, so the errors of each bin follow them."""
    sigma = np.repeat(np.geomspace(0.01, 10, 10), 500)
    result = reliability(*committee(5000, 500, seed=3, spreads=sigma), 500)
    spread, error, low, high = result.bins
    np.testing.assert_allclose(spread, np.geomspace(0.01, 10, 10), rtol=0.01)
    z = (error / spread - 1) * np.sqrt(2 * 500)
    assert np.abs(z).max() < 3.5 and 0.4 < z.std() < 1.7
    assert ((low < spread) & (spread < high)).sum() >= 8
    assert reliability(*committee(35, 8), 8).bins.shape == (4, 3)


@pytest.mark.parametrize(
    "change, message",
    [
        ({"n_members": 3}, "and 3 members, expected"),
        ({"reference": np.ones(3)}, "mean: got shape"),
        ({"spread": np.r_[0.0, np.ones(9)]}, "expected positive"),
        ({"mean": np.full(10, np.nan)}, "mean: 10 value.s. are not finite"),
        ({"groups": ["a"]}, "10 structures, 1 groups"),
        ({"alpha": 0.0}, "alpha 0, expected positive"),
    ],
)
def test_bad_input(change, message):
    good = {"reference": np.arange(10.0), "mean": np.zeros(10), "spread": np.ones(10),
            "n_members": 8}  # fmt: skip
    with pytest.raises(QuorumError, match=message):
        reliability(**(good | change))
    with pytest.raises(QuorumError, match="got 1 structures"):
        reliability([1.0], [0.0], [1.0], 8)
