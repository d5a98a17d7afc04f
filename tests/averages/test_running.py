"""Averages that grow with the run equal those of the whole run."""

import numpy as np
import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

from exact_series import KT, ar1
from quorum_md.averages import RunningAverage, convergence, reweight
from quorum_md.averages.equilibration import drift
from quorum_md.averages.timeseries import variance_of_mean
from quorum_md.errors import QuorumError


def run(n, seed=0):
    rng = np.random.default_rng(seed)
    x = ar1(rng, 5, (n, 3)) * np.sqrt(KT)
    V = 0.5 * (x**2).sum(axis=1) - 300.0
    energies = V[:, None] + x @ rng.normal(size=(3, 4)) * 0.03
    return x, energies, rng


@given(
    seed=st.integers(0, 1000),
    cuts=st.lists(st.integers(0, 700), max_size=6),
    method=st.sampled_from(["cumulant", "direct"]),
    order=st.sampled_from([1, 2]),
    reference=st.sampled_from(["mean", 2]),
    weighted=st.booleans(),
    paired=st.booleans(),
)
@example(  # a run that drifts by chance
    seed=577, cuts=[], method="cumulant", order=1, reference="mean", weighted=False, paired=True
)
@settings(max_examples=25, deadline=None, derandomize=True)
def test_equals_the_whole(seed, cuts, method, order, reference, weighted, paired):
    x, energies, rng = run(700, seed)
    observable = energies if paired else x.reshape(700, 3, 1)
    w = np.exp(0.8 * rng.normal(size=700)) if weighted else np.ones(700)
    whole = reweight(
        observable, energies, kT_eV=KT, reference=reference, method=method, order=order, weights=w,
        committee="paired" if paired else None,
    )  # fmt: skip
    growing = RunningAverage(
        kT_eV=KT, reference=reference, method=method, order=order, paired=paired
    )
    edges = [0, *sorted(cuts), 700]
    for start, stop in zip(edges, edges[1:], strict=False):
        part = slice(start, stop)
        growing.add(observable[part], energies[part], w[part] if weighted else None)
    result = growing.result()
    for name in ("mean", "members", "model_error_uncorrected", "statistical_error", "sigma_h",
                 "effective_samples", "members_statistical_error", "reference_mean"):  # fmt: skip
        np.testing.assert_allclose(
            getattr(result, name), getattr(whole, name), rtol=1e-7, atol=1e-10, err_msg=name
        )
    assert result.verdict == whole.verdict


@pytest.mark.parametrize("weight", [1e-6, 1.0, 1e3])
def test_a_possible_drift_adds_its_bias_to_the_error_at_any_scale_of_the_weights(weight):
    """Independent frames relax by 3.5 standard errors, so that the whole bias counts."""
    n = 4000
    relaxation = np.exp(-3 * (np.arange(n) + 0.5) / n)
    shape = relaxation - relaxation.mean()
    noise = np.random.default_rng(0).normal(size=n)
    noise -= shape * (shape @ noise) / (shape @ shape)
    excess = 3.5 * np.sqrt(drift([noise[:, None] / n])[1, 0]) * relaxation
    growing = RunningAverage(kT_eV=KT)
    growing.add(noise + excess, np.zeros((n, 1)), np.full(n, weight))
    result = growing.result()
    assert result.verdict == "ok"
    expected = np.sqrt(variance_of_mean(noise + excess) + excess.mean() ** 2)
    assert result.sampling_error == pytest.approx(expected, rel=1e-4)


def test_a_long_run_is_kept_short(monkeypatch):
    """Blocks double in length; their errors stay close to those of the full series."""
    monkeypatch.setattr(convergence, "MAX_BLOCKS", 256)
    x, energies, _ = run(30_001, 5)
    growing = RunningAverage(kT_eV=KT)
    rng = np.random.default_rng(1)
    start = 0
    while start < len(x):
        stop = start + int(rng.integers(1, 97))
        growing.add(x[start:stop, 0], energies[start:stop])
        start = stop
    assert sum(map(len, growing._blocks)) <= 2 * 256 + 1
    assert growing.n_frames == len(x) and growing._length > 1
    whole, result = reweight(x[:, 0], energies, kT_eV=KT), growing.result()
    np.testing.assert_allclose(result.members, whole.members, rtol=1e-9)
    np.testing.assert_allclose(
        result.members_statistical_error, whole.members_statistical_error, rtol=0.25
    )


def test_results_on_the_way():
    x, energies, _ = run(400)
    growing = RunningAverage(kT_eV=KT)
    for part in (slice(0, 150), slice(150, 400)):
        growing.add(x[part, 0], energies[part])
        whole = reweight(x[: part.stop, 0], energies[: part.stop], kT_eV=KT)
        np.testing.assert_allclose(growing.result().members, whole.members, atol=1e-12)


def test_bad_chunks_change_nothing():
    x, energies, _ = run(100)
    growing = RunningAverage(kT_eV=KT)
    growing.add(x[:50, 0], energies[:50])
    for bad, message in [
        (lambda: growing.add(x[:5, 0], energies[:6]), "observable: got shape"),
        (lambda: growing.add(x[:5, 0] * np.nan, energies[:5]), "observable: 5 value"),
        (lambda: growing.add(x[:5, 0], energies[:5, :2]), "member_energies_eV: got shape"),
        (lambda: growing.add(x[:5, 0], energies[:5], x[:6, 0]), "weights: got shape"),
    ]:
        with pytest.raises(QuorumError, match=message):
            bad()
    assert growing.n_frames == 50
    with pytest.raises(QuorumError, match="running average: got 0 frame"):
        RunningAverage(kT_eV=KT).result()
    with pytest.raises(QuorumError, match="identical in every frame"):
        same = RunningAverage(kT_eV=KT)
        same.add(x[:, 0], energies[:, :1].repeat(3, axis=1))
        same.result()
