"""The allocator of steps against the closed forms for independent data."""

import numpy as np
import pytest

from quorum_md.phases.fit.smooth import Datum
from quorum_md.phases.planning.allocation import MARGIN, ErrorForecast, allocate_factors


def test_steps_follow_the_root_of_variance_over_cost():
    shares = np.array([[4.0], [1.0], [1.0], [1e-6]])
    costs = np.array([1.0, 1.0, 4.0, 1.0])
    data = [Datum("state", None, None, 1000, cost, 1.0) for cost in costs]
    factors = allocate_factors(data, shares, np.array([0.05]), np.array([0.15]))
    exact = np.sqrt(shares[:, 0] / costs) * np.sqrt(shares[:, 0] * costs).sum() / (0.1 * MARGIN)
    assert factors[:3] == pytest.approx(exact[:3], rel=0.1) and factors[3] == 1
    assert np.sum(shares[:, 0] / factors) <= 0.1 * MARGIN
    assert (allocate_factors(data, shares, np.zeros(1), np.array([6.1])) == 1).all()


def test_the_gain_of_a_block_is_the_fall_of_the_variances():
    generator = np.random.default_rng(0)
    rows = [*generator.normal(size=(2, 2, 4))]
    forecast = ErrorForecast(generator.normal(size=(3, 4)), rows, [1.0, 2.0], trial_steps=5)
    forecast.add(0, 3)
    before = forecast.variances
    weights = np.array([1.0, 0.0, 2.0])
    gain = forecast.compute_gains(weights)[1]
    forecast.add(1, 5)
    assert (before - forecast.variances) @ weights == pytest.approx(gain * 5 * 2.0)
    assert forecast.variances == pytest.approx(forecast.predict_variances([3, 5]))
