"""The weights of another state must not hide the slow relaxations of the runs that carry them."""

from unittest import mock

import numpy as np
import pytest
from scipy.signal import lfilter

from quorum_md.averages import mbar_weights, reweight, reweighting, temperature_weights

N_FRAMES, SLOW = 1000, 0.03  # the part of the variance that relaxes slowly


def ringing(seed, tau):
    """A series of variance 1 that rings like a volume, and relaxes in `tau` frames."""
    white = np.random.default_rng(seed).normal(size=(2, N_FRAMES + 2000))
    memory = np.exp(-1 / tau)
    slow = lfilter([np.sqrt(1 - memory**2)], [1, -memory], white[0])
    fast = (white[1] - np.roll(white[1], 2)) / np.sqrt(2)
    return (np.sqrt(SLOW) * slow + np.sqrt(1 - SLOW) * fast)[-N_FRAMES:]


def is_short(x, weights=None):
    """Return whether an average has too few relaxations, and so a doubt or a wider error."""
    with mock.patch.object(reweighting, "allow_for_slow_relaxations", lambda _, n: (1.0, n)):
        result = reweight(x, np.zeros((len(x), 1)), kT_eV=1.0, weights=weights)
    return "short_run" in result.reason_kinds


def pool(runs, pressures, target):
    """Runs of u = x²/2 + px, and their weights at the pressure `target`."""
    x = np.concatenate([run - p for run, p in zip(runs, pressures, strict=True)])
    return x, mbar_weights(np.outer(pressures, x), [N_FRAMES] * len(runs), target * x)


def test_one_run_stays_too_short_at_another_state():
    """It holds N/2τ = 5 relaxations."""
    runs = [ringing(seed, 100) for seed in range(10)]
    alone = [is_short(x) for x in runs]
    carried = [is_short(x, temperature_weights(x, kT_eV=1.0, target_kT_eV=0.67)) for x in runs]
    assert sum(alone) >= 7 and np.all(np.array(carried) >= alone)


def test_an_error_that_rests_on_five_relaxations_is_doubted_or_nearly_right():
    results = [
        reweight(ringing(seed, 100), np.zeros((N_FRAMES, 1)), kT_eV=1.0) for seed in range(200)
    ]
    z = np.array([x.mean / x.sampling_error for x in results if x.verdict == "ok"])
    assert len(z) < 120 and np.sqrt(np.mean(z**2)) < 1.5


@pytest.mark.slow
def test_only_runs_with_weight_add_their_relaxations():
    short = [ringing(seed, 100) for seed in range(12)]
    long = [ringing(seed, 2) for seed in range(103, 106)]
    for x in short:
        assert is_short(*pool([x, *long[:3]], [0, 2, 4, 6], 0)) >= is_short(x)
    assert is_short(short[-1]) and not is_short(*pool([short[-1], *long[:3]], [0, 2, 4, 6], 6))
    # twelve runs with the same weight hold 60
    assert not is_short(*pool(short, np.linspace(-0.3, 0.3, 12), 0))
