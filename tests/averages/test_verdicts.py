"""Verdicts: runs that drift, few energies, single frames, members that differ by noise."""

import numpy as np
import pytest

from exact_series import KT, ar1, assert_unit_normal
from quorum_md.averages import bias_weights, heat_capacity, reweight
from quorum_md.averages.equilibration import drift, transient
from quorum_md.averages.expansion import spread, upper_bound
from quorum_md.units import BOLTZMANN_EV_K

ALONE = {"kT_eV": KT}


def average(x):
    return reweight(x, np.zeros((len(x), 1)), **ALONE)


def test_the_error_of_a_drift():
    """A drift of known size is found with its error; mere correlation is not taken for one."""
    z, calm = [], []
    t = (np.arange(2000) + 0.5) / 2000
    for seed in range(150):
        x = ar1(np.random.default_rng(seed), 5, (2000, 1))
        (change2,), (error2,) = drift([x])
        calm.append(change2 / error2)
        (change2,), (error2,) = drift([x + 2.0 * np.exp(-3 * t)[:, None]])
        z.append((np.sqrt(change2) - 2000 * 2.0) / np.sqrt(error2))
    assert_unit_normal(z)
    assert 0.8 < np.sqrt(np.mean(calm)) < 1.2 and np.mean(np.array(calm) > 2.75**2) < 0.03


def test_rare_large_values_near_the_start_are_no_drift():
    squares = np.random.default_rng(0).normal(size=(300, 4000)) ** 4
    change2, error2 = drift([squares])
    assert np.sum(change2 > 3.75**2 * error2) <= 1


def test_changes_of_several_runs_add():
    """Equal drifts show together, though not in any single run; opposite drifts cancel."""
    rng = np.random.default_rng(3)
    t = np.linspace(0, 1, 500)[:, None]
    runs = [ar1(rng, 2, (500, 1)) + 0.35 * np.exp(-3 * t) for _ in range(16)]
    alone = [np.sqrt(np.divide(*drift([run]))).item() for run in runs]
    assert np.median(alone) < 2 < 4 < np.sqrt(np.divide(*drift(runs))).item()
    opposite = [sign * run for sign, run in zip([1, -1] * 8, runs, strict=True)]
    assert np.sqrt(np.divide(*drift(opposite))).item() < 2.5


@pytest.mark.slow
@pytest.mark.parametrize("size, time", [(1, 0.4), (3, 0.4), (3, 0.2), (10, 0.2)])
def test_runs_that_still_relax(size, time):
    wrongly_ok, reasons = 0, set()
    for seed in range(40):
        x = ar1(np.random.default_rng(seed), 5, (2000, 1))[:, 0]
        x += size * np.exp(-np.arange(2000) / 2000 / time)
        result = average(x[transient(x) :])
        wrongly_ok += result.verdict == "ok" and abs(result.mean) > 3 * result.statistical_error
        reasons |= {reason.split(":")[0] for reason in result.reasons}
    assert wrongly_ok <= 10 and "it still drifts" in reasons


@pytest.mark.slow
def test_a_heat_capacity_needs_independent_energies():
    """Independent frames are counted by the energy, whose squares decorrelate twice as fast."""
    shape, numbers = 96, []
    for seed in range(40):
        g = ar1(np.random.default_rng(seed), 40, (1000, 1))[:, 0]
        V = KT * shape * (1 - 1 / (9 * shape) + g / (3 * shape**0.5)) ** 3
        energy = average(V)
        heat = heat_capacity(V[:, None], temperature_K=KT / BOLTZMANN_EV_K)
        assert heat.verdict != "ok" or energy.verdict == "ok"
        numbers.append(heat.independent_frames / energy.independent_frames)
    assert np.median(numbers) == pytest.approx(1, abs=0.01)


def test_one_frame_that_makes_an_error():
    """A frame that dominates an error is reported; the advice differs for the start of a run."""
    rng = np.random.default_rng(5)
    x = rng.normal(size=200)
    energies = KT * (0.3 * rng.normal(size=(200, 8)) + 0.1 * np.outer(x, rng.normal(size=8)))
    options = {"kT_eV": KT, "reference": np.zeros(200), "method": "cumulant"}
    assert reweight(x, energies, **options).verdict == "ok"
    for place, advice in ((0, "discard more of the start"), (120, "see if its structure is right")):
        outlier, spoiled = x.copy(), energies.copy()
        outlier[place] = 9.0
        spoiled[place] += KT * 5 * rng.normal(size=8)
        result = reweight(outlier, spoiled, **options)
        (reason,) = result.reasons
        assert result.verdict != "ok" and "of what members differ by" in reason and advice in reason
        outlier[place] = 40.0
        assert "of the sampling error" in average(outlier).reason_details[0].fact


def test_one_frame_may_make_noise_that_is_small_beside_the_sampling_error():
    """The differences in a variance are third moments, whose noise often comes from one frame."""
    kinds, z = [], []
    for seed in range(100):
        rng = np.random.default_rng(seed)
        x = rng.normal(size=(500, 1))
        gaps = np.array([-0.02, 0.0, 0.02])
        result = reweight(x[:, 0] ** 4, KT * x**2 * gaps, kT_eV=KT, reference=np.zeros(500))
        kinds += [x.kind for x in result.reason_details if "members" in x.fact]
        exact = np.std(3 / (1 + 2 * gaps) ** 2, ddof=1)
        z.append((result.model_error_uncorrected - exact) / result.statistical_error)
    assert len(kinds) <= 2 and np.abs(z).max() < 2


def test_the_noise_between_heat_capacities_is_not_too_small():
    """All members are harmonic, and so have the same heat capacity."""
    runs_eV = KT * np.random.default_rng(0).gamma(3.0, size=(3000, 400, 1))

    def compare(run_eV):
        result = heat_capacity(run_eV * [0.96, 1, 1.04], temperature_K=KT / BOLTZMANN_EV_K)
        return result.model_error_uncorrected / result.model_error_noise

    ratios = [*map(compare, runs_eV[:120])]
    assert np.sqrt(np.mean(np.square(ratios))) == pytest.approx(1, abs=0.12)
    without_tail = np.argsort(runs_eV.max(axis=1)[:, 0])[:20]
    assert max(map(compare, runs_eV[without_tail])) < 4


def test_a_heat_capacity_of_few_atoms_is_rarely_far_too_low():
    """A run that lacks the high energies has too small a heat capacity, and too small an error."""
    runs_eV = KT * np.random.default_rng(0).gamma(2.0, size=(3000, 400, 1))
    lowest = np.argsort(runs_eV.var(axis=1)[:, 0])[:30]
    results = [heat_capacity(runs_eV[k], temperature_K=KT / BOLTZMANN_EV_K) for k in lowest]
    z = np.array([(x.mean - 2) / x.sampling_error for x in results])
    assert np.sum(z < -4) == 0  # of 3000; plain errors give 9


def test_the_noise_of_a_model_error_covers_runs_that_find_it_too_small():
    """Harmonic members differ in their stiffness, so the spread and its noise shrink together."""
    stiffnesses = np.array([0.97, 1.005, 1.025])
    runs_eV = KT * np.random.default_rng(1).gamma(6.0, size=(3000, 200, 1))
    exact_eV = np.std(6 * KT / stiffnesses, ddof=1)

    def score(run_eV):
        result = reweight(run_eV[:, 0], run_eV * stiffnesses, kT_eV=KT)
        return (result.model_error - exact_eV) / result.model_error_noise

    lowest = np.argsort(runs_eV.var(axis=1)[:, 0])[:20]
    assert sum(score(x) < -4 for x in runs_eV[lowest]) <= 1  # of 3000
    assert 0.6 < np.std([*map(score, runs_eV[:100])]) < 1


def test_a_drift_that_may_be_chance_widens_the_error():
    """Without a doubt, the error covers what a real relaxation of that size adds to the mean."""
    relaxation = np.exp(-3 * (np.arange(1000) + 0.5) / 1000)
    shape = relaxation - relaxation.mean()
    noise = np.random.default_rng(4).normal(size=1000)
    noise -= noise.mean() + shape * (shape @ noise) / (shape @ shape)
    results = {z: average(noise + z * relaxation / np.linalg.norm(shape)) for z in (0, 2, 3.3, 5)}
    assert results[2].sampling_error < 1.3 * results[0].sampling_error
    assert results[3.3].verdict == "ok" and results[3.3].notes
    assert results[3.3].mean / results[3.3].sampling_error == pytest.approx(1, abs=0.2)
    assert results[5].verdict != "ok"


def test_a_possible_slow_relaxation_widens_the_error_of_many_frames():
    """The slow part has a hundredth of the variance, but most of the error."""
    z, n_ok = [], 0
    for seed in range(150):
        rng = np.random.default_rng(seed)
        result = average(rng.normal(size=2000) + 0.15 * ar1(rng, 100, (2000, 1))[:, 0])
        n_ok += "short_run" not in result.reason_kinds
        z += [result.mean / result.sampling_error] * (result.verdict == "ok")
    assert n_ok > 110
    assert np.sqrt(np.mean(np.square(z))) == pytest.approx(1, abs=0.25)


@pytest.mark.slow
def test_runs_that_froze_in_differently():
    """The scatter between runs enlarges the error, which would be three times too small."""
    z = []
    for seed in range(60):
        rng = np.random.default_rng(seed)
        x = np.concatenate([ar1(rng, 10, (1000, 1))[:, 0] + 0.5 * rng.normal() for _ in range(6)])
        weights = bias_weights(np.zeros(6000), kT_eV=KT, lengths=[1000] * 6)
        result = reweight(x, np.zeros((6000, 1)), weights=weights, **ALONE)
        z.append(result.mean / result.statistical_error)
    assert 0.8 < np.std(z) < 1.5


def test_a_model_error_is_not_chance():
    """Members that differ by noise alone rarely show a number; a hidden one is below its bound."""
    rng = np.random.default_rng(6)
    for n_members in (4, 8, 32):
        for true in (0.0, 0.5, 1.0, 2.0):
            members = np.hypot(true, 1) * rng.normal(size=(n_members, 4000))
            noise2 = np.full(members.shape, 1 - 1 / n_members)
            model, uncorrected, noise = spread(members, noise2)
            assert noise == pytest.approx(1.0)
            bound = upper_bound(uncorrected, noise, n_members)
            above = np.mean((model == 0) & (bound < true))
            assert above < 0.12
            if (n_members, true) == (4, 2.0):  # where few runs resolve it
                assert above == pytest.approx(0.1, abs=0.02)
            if not true:
                assert np.mean(model > 0) == pytest.approx(0.1, abs=0.02)
