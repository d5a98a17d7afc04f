"""The texts of --explain state the numbers of the average, and their advice holds."""

import re
from dataclasses import replace

import numpy as np
import pytest

from exact_series import KT, ar1
from quorum_md.averages import bias_weights, known_weights, reweight
from quorum_md.averages.explain import explain, second_order


def oscillator(n=4000, slope=0.02, tau=5, seed=0, K=8, noise=1.0):
    """⟨x⟩ of member i is shifted by −slope_i/kT."""
    rng = np.random.default_rng(seed)
    x = noise * ar1(rng, tau, (n, 2)) * np.sqrt(KT)
    V = 0.5 * (x**2).sum(axis=1)
    slopes = rng.normal(size=K)
    slopes *= slope / slopes.std(ddof=1)
    return x[:, 0], V[:, None] + x[:, :1] * slopes, rng


def flat(text):
    assert max(map(len, text.splitlines())) <= 98
    assert len(text) < 2600
    return " ".join(text.split())


def number(pattern, text):
    match = re.search(pattern, text)
    assert match, (pattern, text)
    return float(match[1])


def test_a_dominant_model_error():
    x, energies, _ = oscillator(20_000)
    result = reweight(x, energies, kT_eV=KT)
    text = flat(explain(result, "x", unit="Å"))
    assert result.verdict == "ok" and "Verdict ok" in text
    assert number(r"Model error, ([\d.]+) Å", text) == pytest.approx(result.model_error, rel=0.05)
    assert number(r"Sampling error, ([\d.]+) Å", text) == pytest.approx(
        result.statistical_error, rel=0.05
    )
    ratio = result.model_error / result.statistical_error
    assert number(r"The model error is ([\d.]+) times", text) == pytest.approx(ratio, rel=0.01)
    # 8 members: 1/√14
    assert "known to 27 %" in text
    assert "driven by the mean of the members" in text and "by direct reweighting" in text
    expansion = reweight(x, energies, kT_eV=KT, method="cumulant")
    assert "cumulant expansion to first order" in flat(explain(expansion, "x"))
    independent = 20_000 / result.statistical_inefficiency
    assert result.independent_frames == pytest.approx(independent, rel=0.01)
    assert number(r"hold ([\d.]+) independent", text) == pytest.approx(independent, rel=0.01)
    least = result.effective_samples.min()
    assert number(r"leaves (\d+) to", text) == pytest.approx(least, rel=0.01)


def test_a_second_order_within_its_noise_is_not_called_zero():
    x, energies, _ = oscillator()
    result = reweight(x, energies, kT_eV=KT, method="cumulant")
    notes = [second_order([replace(result, second_to_first_order=ratio)]) for ratio in (0.0, 0.1)]
    assert notes == [
        "the second order is lost in noise",
        "the second order is up to 10 % of the first",
    ]
    text = flat(explain(replace(result, second_to_first_order=0.0), "x"))
    assert "here it is not resolved." in text


def test_a_model_error_below_the_noise():
    for seed in range(10):  # half of such runs have a scatter below their noise
        x, energies, rng = oscillator(1000, slope=0.0, seed=seed)
        energies = energies + 0.3 * KT * rng.normal(size=energies.shape)  # nothing to do with x
        result = reweight(x, energies, kT_eV=KT)
        if result.model_error == 0:
            break
    text = flat(explain(result, "x", unit="Å"))
    assert "model error < " in text and "below what this run resolves" in text
    bound = result.model_error_bound / result.statistical_error
    assert number(r"is at most ([\d.]+) times the", text) == pytest.approx(bound, rel=0.01)


def test_an_invalid_expansion_and_direct_reweighting():
    # ⟨x²⟩ changes with the square of the slopes only
    x, energies, _ = oscillator(4000, slope=0.3, seed=2)
    driving = energies.mean(axis=1)
    result = reweight(x**2, energies, kT_eV=KT, reference=driving, method="cumulant")
    text = flat(explain(result, "x2", reference="PotEng"))
    assert result.verdict == "invalid" and "do not use the model error" in text
    assert result.reasons[0] in text and "driven by PotEng" in text
    ratio = number(r"error: here it is (\d+) %", text)
    assert ratio == pytest.approx(100 * result.second_to_first_order, abs=1)
    direct = reweight(x**2, energies, kT_eV=KT, reference=0, method="direct")
    text = flat(explain(direct, "x2", reference="0"))
    assert "by direct reweighting" in text and "driven by member 0" in text
    least = direct.effective_samples.min()
    assert number(r"which leaves ([\d.]+) to", text) == pytest.approx(least, rel=0.01)


def test_weights_and_pools():
    x, energies, _ = oscillator(2000)
    weights = bias_weights(0.2 * x**2, kT_eV=KT, lengths=(1000, 1000))
    text = flat(explain(reweight(x, energies, kT_eV=KT, weights=weights), "x", weights=weights))
    w = weights.values / weights.values.sum()
    effective = 1 / (w @ w)
    assert number(r"the weights leave ([\d.]+) of 2000", text) == pytest.approx(effective, rel=0.05)
    even = known_weights(np.ones(2000))
    assert "Frames are weighted" not in explain(
        reweight(x, energies, kT_eV=KT, weights=even), "x", weights=even
    )


def test_curves_and_independent_frames():
    x, energies, rng = oscillator(3000, tau=0.5)
    curve = x[:, None] * np.array([1.0, 0.1]) + 0.01 * rng.normal(size=(3000, 2))
    result = reweight(curve, energies, kT_eV=KT)
    text = flat(explain(result, "rdf"))
    assert text.startswith("rdf: 2 numbers")
    rms = np.sqrt(np.mean(result.model_error**2))
    assert number(r"Model error, ([\d.]+):", text) == pytest.approx(rms, rel=0.05)
    assert number(r"hold ([\d.]+) independent", text) > 2000
