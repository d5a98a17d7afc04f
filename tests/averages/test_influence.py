"""Contributions of single frames to the model error, against `reweight`."""

import numpy as np
import pytest

from exact_series import KT, ar1
from quorum_md.averages import reweight
from quorum_md.averages.ensemble import ensemble
from quorum_md.averages.expansion import frame_influence
from quorum_md.averages.reweighting import with_mean


def series(n, seed=0, K=5):
    rng = np.random.default_rng(seed)
    x = ar1(rng, 4, (n, 3)) * np.sqrt(KT)
    V = 0.5 * (x**2).sum(axis=1)
    return x, V[:, None] + x @ rng.normal(size=(3, K)) * 0.05, rng


@pytest.mark.parametrize("method, order", [("cumulant", 1), ("cumulant", 2), ("direct", 1)])
@pytest.mark.parametrize("paired", [False, True])
@pytest.mark.parametrize("weighted", [False, True])
def test_influences_sum_to_the_shifts(method, order, paired, weighted):
    """The contributions of all frames add up exactly to each member's shift from the mean."""
    x, energies, rng = series(700, seed=2)
    energies = energies + 0.3 * rng.normal(size=energies.shape[1])  # constants of the members
    weights = rng.uniform(0.2, 1, size=700) if weighted else None
    run = ensemble(energies, KT, 2, weights)
    whole = reweight(
        energies if paired else x[:, :2], energies, kT_eV=KT, reference=2, method=method,
        order=order, weights=weights, committee="paired" if paired else None,
    )  # fmt: skip
    source = with_mean(energies) if paired else x[:, :2]
    _, (shifts,) = frame_influence(source, run, method=method, order=order)
    members = whole.members.reshape(5, -1)
    np.testing.assert_allclose(shifts, members - members.mean(axis=0), atol=1e-12)


def test_second_order_of_single_frames():
    """Each frame follows the formula. Sums alone would miss terms that add up to zero."""
    x, energies, _ = series(60, seed=6)
    h = (energies - energies.mean(axis=1, keepdims=True)) / KT
    da, dh = x[:, :1] - x[:, 0].mean(), h - h.mean(axis=0)
    c = da * (-dh + 0.5 * (dh**2 - (dh**2).mean(axis=0))) / 59
    run = ensemble(energies, KT, "mean", None)
    influence, _ = frame_influence(x[:, :1], run, method="cumulant", order=2)
    np.testing.assert_allclose(influence, c.std(axis=1, ddof=1), rtol=1e-9)


def test_one_frame_that_makes_the_model_error_is_seen():
    x, energies, _ = series(2000, seed=4)

    energies[1234] += np.array([1, -1, 0.5, -0.5, 0]) * 40 * KT
    x[1234, 0] = 10 * np.sqrt(KT)
    run = ensemble(energies, KT, "mean", None)
    spoiled, _ = frame_influence(x[:, :1], run, method="cumulant")
    assert spoiled.argmax() == 1234
    # one frame by hand: w δa (δh_i − mean) with ddof = 1
    h = (energies - energies.mean(axis=1, keepdims=True)) / KT
    dh = (h - h.mean(axis=0))[1234]
    c = (x[1234, 0] - x[:, 0].mean()) * (dh - dh.mean()) / (2000 - 1)
    assert spoiled[1234] == pytest.approx(np.sqrt((c**2).sum() / 4), rel=1e-9)
