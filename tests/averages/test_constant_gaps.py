"""Members that differ only by constants say nothing about the model error."""

import numpy as np
import pytest

from quorum_md.averages import RunningAverage, free_energies, heat_capacity, reweight

KT_EV, N_FRAMES = 0.025852, 1000
RNG = np.random.default_rng(0)
X, OFFSETS_EV, SLOPES_EV = (
    RNG.normal(size=N_FRAMES),
    0.1 * RNG.normal(size=6),
    np.linspace(-1, 1, 6),
)
V_EV = KT_EV / 2 * (X**2 + RNG.chisquare(50, N_FRAMES))
PARALLEL_EV = V_EV[:, None] + OFFSETS_EV


def printed(values, digits):
    return np.char.mod(f"%.{digits}g", values).astype(float)


STORED = {
    "double": lambda x: x,
    "with all electrons": lambda x: x - 2.4e7,
    "single": lambda x: (x - 5000).astype(np.float32),
    "six digits": lambda x: printed(x - 500, 6),
    "hartree, and other forces": lambda x: (
        27.2114 * printed(x / 27.2114 - 3000, 9) + X[:, None] / 9
    ),
}


def kinds(result):
    return result.reason_kinds


@pytest.mark.parametrize("stored", STORED.values(), ids=STORED)
@pytest.mark.parametrize(("slope_eV", "expected"), [(0, ["constant_gaps"]), (0.005, [])])
def test_gaps_must_vary_by_more_than_rounding(stored, slope_eV, expected):
    energies_eV = stored(PARALLEL_EV + slope_eV * SLOPES_EV * X[:, None])
    running = RunningAverage(kT_eV=KT_EV)
    for rows in np.split(np.arange(N_FRAMES), 4):
        running.add(X[rows], energies_eV[rows])
    result = reweight(X, energies_eV, kT_eV=KT_EV)
    assert kinds(result) == kinds(running.result()) == expected
    assert result.verdict == ("doubtful" if expected else "ok")
    exact = slope_eV * SLOPES_EV.std(ddof=1) / KT_EV
    assert result.model_error == pytest.approx(exact, rel=0.15, abs=0.002)


def test_all_that_needs_reweighting_is_doubted():
    unseen_eV = PARALLEL_EV + np.outer(np.arange(N_FRAMES) < 50, SLOPES_EV * KT_EV)
    for result in [
        heat_capacity(PARALLEL_EV, temperature_K=300),
        reweight(X, PARALLEL_EV, kT_eV=KT_EV, reference=V_EV + 0.1 * KT_EV * X),
        reweight(X, unseen_eV, kT_eV=KT_EV, weights=np.arange(N_FRAMES) >= 50),
        reweight(np.tile(X[:, None], 6), PARALLEL_EV, kT_eV=KT_EV, committee="paired"),
        reweight(X[:, None] + OFFSETS_EV, PARALLEL_EV, kT_eV=KT_EV, committee="independent"),
    ]:
        assert kinds(result) == ["constant_gaps"]


def test_the_constants_are_the_model_error_of_energies():
    energy = reweight(PARALLEL_EV, PARALLEL_EV, kT_eV=KT_EV, committee="paired")
    for result in energy, free_energies(PARALLEL_EV, kT_eV=KT_EV):
        assert result.verdict == "ok"
        assert result.model_error == pytest.approx(OFFSETS_EV.std(ddof=1))


def test_what_needs_no_difference_stays_ok():
    two_states_eV = PARALLEL_EV + np.outer(X > 0, 0.01 * SLOPES_EV)
    assert reweight(X, two_states_eV, kT_eV=KT_EV).verdict == "ok"
    assert reweight(np.full(N_FRAMES, 800.0), PARALLEL_EV, kT_eV=KT_EV).verdict == "ok"
    assert reweight(X, V_EV[:, None], kT_eV=KT_EV).verdict == "ok"
