"""Functions of averages: heat capacities of harmonic committees are known exactly."""

import numpy as np
import pytest

from exact_series import ar1
from quorum_md.averages import function_of_average, heat_capacity, reweight
from quorum_md.errors import QuorumError
from quorum_md.units import BOLTZMANN_EV_K, EV_A3_BAR

T = 400.0
KT = BOLTZMANN_EV_K * T


@pytest.mark.slow
def test_heat_capacity_and_its_sampling_error():
    """½ k_B per degree of freedom, whatever the zero of energy; z-scores are unit normal."""
    dof, z = 8, []
    for seed in range(250):
        q = ar1(np.random.default_rng(seed), 3, (1500, dof))
        V = KT / 2 * (q**2).sum(axis=1) - 1e5
        energies = V[:, None] + 1e-3 * np.array([-1, 1]) * q[:, :1]
        result = heat_capacity(energies, temperature_K=T)
        z.append((result.mean - dof / 2) / result.statistical_error)
    z = np.array(z)
    assert 0.60 < np.mean(np.abs(z) < 1) < 0.76
    assert 0.85 < z.std() < 1.2
    assert abs(z.mean()) < 0.35  # skewed at this length, and low by 1/(independent frames)


def test_plain_variance_without_committee_effects():
    ratios = []
    for seed in range(10):
        rng = np.random.default_rng(seed)
        x = rng.normal(size=4000)
        members = KT * (x[:, None] + rng.normal(size=(4000, 3)) * 1e-6)
        x = members.mean(axis=1) / KT
        result = heat_capacity(members, temperature_K=T)
        assert result.mean == pytest.approx(x.var(), rel=1e-12)
        fourth = np.mean((x - x.mean()) ** 4)
        ratios.append(result.statistical_error / np.sqrt((fourth - x.var() ** 2) / len(x)))
    assert np.mean(ratios) == pytest.approx(1.0, rel=0.1)


GRID = np.linspace(-8, 8, 20001)


def quartic(strength):
    return GRID**2 / 2 + (0.1 + strength) * GRID**4 / 4


def exact_heat_capacity(strength):
    V = quartic(strength)
    w = np.exp(-V) / np.exp(-V).sum()
    return w @ V**2 - (w @ V) ** 2


def anharmonic_frames(uniform, strengths):
    """Frames of the mean potential, by inversion of its distribution, and member energies."""
    cumulative = np.cumsum(np.exp(-quartic(0.0)))
    cumulative -= cumulative[0] / 2 + np.exp(-quartic(0.0)) / 2  # midpoints
    x = np.interp(uniform, cumulative / cumulative[-1], GRID)
    V = x**2 / 2 + 0.1 * x**4 / 4
    return KT * (V[:, None] + np.asarray(strengths) * x[:, None] ** 4 / 4) - 5e3


def test_member_heat_capacities_of_an_anharmonic_committee():
    strengths = np.array([-0.04, 0.04, 0.015, -0.015])
    energies = anharmonic_frames(np.random.default_rng(2).random(60_000), strengths)
    exact = np.array([exact_heat_capacity(s) for s in strengths])
    direct = heat_capacity(energies, temperature_K=T, method="direct")
    assert np.all(np.abs(direct.members - exact) < 4 * direct.members_statistical_error)
    assert direct.members_statistical_error.max() < 0.01
    assert direct.verdict == "ok"
    # the first-order change vanishes here, so only the mean of the expansion is checked
    linear = heat_capacity(energies, temperature_K=T)
    assert linear.mean == pytest.approx(exact_heat_capacity(0.0), abs=4 * linear.statistical_error)


def test_linear_response_of_a_heat_capacity():
    """Without sampling noise (a grid with Boltzmann weights) the first order is the derivative."""
    step = 0.004
    strengths = np.array([-step, step])
    energies = KT * (quartic(0.0)[:, None] + strengths * GRID[:, None] ** 4 / 4)
    weights = np.exp(-quartic(0.0))
    result = heat_capacity(energies, temperature_K=T, weights=weights, method="cumulant")
    exact = np.array([exact_heat_capacity(s) for s in strengths])
    assert result.mean == pytest.approx(exact_heat_capacity(0.0), rel=1e-9)
    # covariances over about 3000 effective points have a factor n/(n - 1)
    assert np.diff(result.members) == pytest.approx(np.diff(exact), rel=0.003)
    second = heat_capacity(energies, temperature_K=T, weights=weights, order=2)
    first_error, second_error = (np.abs(r.members - exact).max() for r in (result, second))
    assert second_error < 0.1 * first_error


def test_size_consistency():
    """A shift of the energy that grows with the system must not enter its variance."""
    rng = np.random.default_rng(3)
    n, dof = 20_000, 2000
    V = KT / 2 * rng.chisquare(dof, size=n)
    change = 0.05 * np.array([-1, 1])
    result = heat_capacity(V[:, None] * (1 + change), temperature_K=T)
    # (1 + e) V at kT has the heat capacity of V: ½ per mode for every member, up to e²
    assert np.all(
        np.abs(result.members - dof / 2) < 4 * result.members_statistical_error + 0.02 * dof
    )
    # inserting first-order averages in m2 - m1² would miss the square of a shift of 50 kT
    assert (change[0] * dof / 2) ** 2 > dof / 2
    assert result.verdict == "ok"


def test_constant_pressure_adds_the_work():
    rng = np.random.default_rng(4)
    V = KT / 2 * rng.chisquare(20, size=5000)
    energies = V[:, None] * (1 + 0.01 * np.array([-1, 1]))
    volume = 1000 + rng.normal(size=5000)
    pressure = 20_000.0
    result = heat_capacity(energies, temperature_K=T, volume_A3=volume, pressure_bar=pressure)
    enthalpy = energies.mean(axis=1) + pressure / EV_A3_BAR * volume
    assert result.mean == pytest.approx(enthalpy.var() / KT**2, rel=1e-10)
    with pytest.raises(QuorumError, match="volume_A3: got shape"):
        heat_capacity(energies, temperature_K=T, volume_A3=volume[:10])


def test_a_linear_function_is_reweight():
    rng = np.random.default_rng(5)
    x = rng.normal(size=1000)
    energies = KT * rng.normal(size=5) * 0.2 * x[:, None] + KT * rng.normal(size=(1000, 5)) * 0.2
    for method in ("cumulant", "direct"):
        plain = reweight(2 * x + 1, energies, kT_eV=KT, method=method)
        function, _ = function_of_average(lambda m: 2 * m + 1, x, energies, kT_eV=KT, method=method)
        np.testing.assert_allclose(function.members, plain.members, rtol=1e-9, atol=1e-9)
        assert function.model_error == pytest.approx(plain.model_error, rel=1e-6)
        assert function.statistical_error == pytest.approx(plain.statistical_error, rel=1e-6)


def test_bad_functions():
    rng = np.random.default_rng(6)
    x, energies = rng.normal(size=100), rng.normal(size=(100, 3)) * KT
    with pytest.raises(QuorumError, match="function: 1 value"):
        function_of_average(lambda m: np.nan, x, energies, kT_eV=KT)
    with pytest.raises(QuorumError, match="function: failed on an average of shape"):
        function_of_average(lambda m: m["x"], x, energies, kT_eV=KT)
    nothing = heat_capacity(np.ones((100, 1)), temperature_K=T)
    assert nothing.mean == nothing.statistical_error == 0


@pytest.mark.slow
def test_function_of_one_average_with_both_committees():
    """f = log⟨a⟩ · (1, 2) with a = c_j e^{x}: exact under springs that pull to other places."""
    pulls, factors = 0.1 * np.array([-1.5, -0.5, 0.5, 1.5]), np.array([0.9, 1.0, 1.1])
    z, ratios = [], []
    for seed in range(60):
        x = ar1(np.random.default_rng(seed), 2, (2000, 1))
        energies = KT * (x**2 / 2 - x * pulls)
        a = np.exp(x) * factors
        result, values = function_of_average(
            lambda mean: np.log(mean) * np.array([1, 2]), a, energies, kT_eV=KT,
            committee="independent",
        )  # fmt: skip
        assert values.shape == (2000, 3, 2) and result.members.shape == (4, 3, 2)
        z.append((result.mean[0] - 0.5) / result.statistical_error[0])
        assert result.mean[1] == pytest.approx(2 * result.mean[0])
        # ⟨e^x⟩ of a member is e^{½ + pull}, so that f has the spread of the pulls
        of_pulls, of_factors = pulls.var(ddof=1), np.log(factors).var(ddof=1)
        exact = np.sqrt(of_factors + of_pulls)
        ratios.append(result.model_error[0] / exact)
    assert 0.8 < np.std(z) < 1.25 and abs(np.mean(z)) < 0.4
    assert np.mean(ratios) == pytest.approx(1, abs=0.05)
    expected = 0.5 + pulls[:, None] + np.log(factors)
    np.testing.assert_allclose(result.members[:, :, 0], expected, atol=0.15)


def alloy(seed, force, gap_change, n=15_000):
    """Member energies (n, 16) of 324 harmonic modes and 400 sites with two levels; and their exact
    heat capacities.

    Each member pushes on a mode by `force` and so differs by as many kT, which leaves its heat
    capacity. It also changes the gap of 4 kT between the levels, by up to `gap_change`.
    """
    rng, gaps = np.random.default_rng(seed), 4 + gap_change * np.linspace(-1, 1, 16)
    q = rng.standard_normal((n, 8))
    modes = ((q**2).sum(axis=1) + rng.chisquare(316, n)) / 2
    excited = rng.binomial(400, 1 / (1 + np.exp(4)), n)
    energies = modes[:, None] + force * np.hstack([q, -q]) + np.outer(excited, gaps)
    return KT * energies, 162 + 400 * (gaps / 2 / np.cosh(gaps / 2)) ** 2


def test_members_far_apart_have_the_right_heat_capacities():
    """The shift of the mean energy under a member is no third order of its variance."""
    z, of_mean, ratios = [], [], []
    for seed in range(8):
        energies, exact = alloy(seed, 3.0, 0.4)
        result = heat_capacity(energies, temperature_K=T)
        assert result.method == "cumulant" and result.verdict != "invalid"
        # the second order, which is left out, is the same for all members
        z.append((result.members - exact).std(ddof=1) / result.model_error_noise)
        of_mean.append((result.mean - 162 - 400 * (2 / np.cosh(2)) ** 2) / result.sampling_error)
        ratios.append(result.model_error_or_bound / exact.std(ddof=1))
    assert 0.7 < np.sqrt(np.mean(np.square(z))) < 1.3 and np.abs(of_mean).max() < 3
    assert np.median(ratios) == pytest.approx(1, abs=0.3)
    # with gaps from 1 to 7 kT the expansion does fail
    energies, exact = alloy(0, 3.0, 3.0)
    result = heat_capacity(energies, temperature_K=T, method="cumulant")
    assert result.verdict == "invalid" and result.model_error > 1.5 * exact.std(ddof=1)
