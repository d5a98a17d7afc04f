"""Positions of peaks and crossings against exact models: values, both errors, and verdicts."""

from dataclasses import replace

import numpy as np
import pytest
from scipy.optimize import brentq

from exact_transitions import K_EV, Ising, ThreeSpins, TwoStateLiquid, isobar, isotherm, two_phases
from quorum_md import QuorumError, Result, locate
from quorum_md.averages.ensemble import exchanges_of, known_weights
from quorum_md.averages.positions import exchange_drift, expected_acceptance, passes
from quorum_md.base.reasons import Kind
from quorum_md.base.tables import Column
from quorum_md.runs.departures import Departure
from quorum_md.runs.pool import pooled
from quorum_md.units import COULOMB_EV_A

SMOOTH = TwoStateLiquid(coupling=1.0, moves=1000)
SHARP = ThreeSpins(n_sites=40, moves=4000)
WIDE, AROUND = isobar(780, 1200, 7), isobar(880, 1120, 4)
HEAT, CROSSING = ("heat_capacity", "peak"), ("q", 0.5)


def kinds(result):
    return {*result.reason_kinds}


def with_column(runs, name, values_of):
    """Runs with one more column, which is a function of q."""
    columns = (Column(name, "", values_of(run.table.column("q").values)) for run in runs)
    return [
        replace(run, table=replace(run.table, columns=[*run.table.columns, column]))
        for run, column in zip(runs, columns, strict=True)
    ]


@pytest.fixture(scope="module")
def smooth():
    return SMOOTH.runs(WIDE, 700, 0)


@pytest.mark.parametrize(
    ("model", "states", "feature", "options"),
    [
        (SHARP, AROUND, HEAT, {}),
        (SHARP, AROUND, ("q", "steepest"), {"exchange": True}),
        (SHARP, isobar(900, 1140, 4, 1.0), CROSSING, {}),
        (SHARP, isotherm(-6, 6, 4), ("compressibility", "peak"), {}),
        (SHARP, isotherm(-6, 6, 4), CROSSING, {"exchange": True}),
    ],
)
def test_value_and_members_are_the_exact_ones(model, states, feature, options):
    """The members move this transition by about its width, and differ by several kT."""
    model = model.with_members(6, 0.05, 0.05)
    found = locate(model.runs(states, 700, 1, **options), *feature)
    assert isinstance(found, Result) and found.verdict == "ok", found.reasons
    assert found.unit == ("K" if states[0][0] < states[1][0] else "GPa")
    assert found.mean == pytest.approx(
        model.position(*feature, states), abs=3 * found.sampling_error
    )
    exact = model.shifts(*feature, states)
    assert found.sampling_error < 0.2 * exact.std()
    np.testing.assert_allclose(found.members - found.mean, exact, atol=0.1 * exact.std())
    assert found.model_error == pytest.approx(exact.std(ddof=1), rel=0.06)
    assert str(found).endswith("ok for a box of 40 atoms") and found.next_states == ()


def scores(model, states, feature, n_frames, n_seeds, **options):
    """Results for many seeds, and their errors over the claimed ones."""
    runs = (model.runs(states, n_frames, seed, discard=0.1, **options) for seed in range(n_seeds))
    found = [locate(own, *feature) for own in runs]
    exact = model.position(*feature, states)
    return found, np.array([(x.mean - exact) / x.sampling_error for x in found])


def test_the_curve_has_the_errors_of_pooled_averages():
    """These hold the noise of MBAR's free energies."""
    runs = SHARP.runs(isobar(930, 1060, 2), 700, 0)
    kelvin, mean, error = locate(runs, *CROSSING).curve[2]
    average = pooled(runs, kelvin).reweight("q")
    assert (mean, error) == pytest.approx((average.mean, average.sampling_error), rel=0.03)


@pytest.mark.slow
def test_sampling_errors_are_the_scatter_over_seeds():
    _, z = scores(replace(SHARP, moves=1000), isobar(930, 1060, 2), CROSSING, 700, 30)
    assert 0.7 < np.sqrt(np.mean(z**2)) < 1.3 and abs(z.mean()) < 0.55


@pytest.mark.slow
@pytest.mark.parametrize(
    ("model", "states", "feature", "options"),
    [
        (SHARP, AROUND, HEAT, {}),
        (Ising(20), isobar(780, 1400, 5), ("q", "steepest"), {"exchange": True}),
    ],
)
def test_both_errors_of_peaks_over_seeds(model, states, feature, options):
    model = model.with_members(4, 0.03, 0.03)
    found, z = scores(model, states, feature, 1000, 25, **options)
    assert 0.65 < np.sqrt(np.mean(z**2)) < 1.35 and abs(z.mean()) < 0.6
    exact = model.shifts(*feature, states).std(ddof=1)
    assert np.mean([x.model_error for x in found]) == pytest.approx(exact, rel=0.1)


@pytest.mark.slow
def test_noise_of_the_members_is_no_model_error():
    """These members differ only in the bath, which does not move the transition."""
    found, _ = scores(SHARP.with_members(4, 0.0, 0.3), isobar(930, 1060, 2), CROSSING, 500, 24)
    spread, noise = np.array([(x.members.std(ddof=1), x.model_error_noise) for x in found]).T
    assert 0.7 < np.sqrt(np.mean(spread**2) / np.mean(noise**2)) < 1.3
    hidden = [x for x in found if x.model_error == 0]
    assert len(hidden) > 16 and all(x.model_error_bound > 0 for x in hidden)


def test_independent_members_are_judged_by_their_second_order():
    """A factor on the energy moves T in proportion, but the crossing of the energy not."""
    runs = SHARP.with_members(4, 0.05, 0.0, linear=False).runs(AROUND, 700, 0)
    assert locate(runs, *CROSSING).verdict == "ok"

    def with_squares(run):  # members that split the broad phase, with no first order
        squares = np.outer(np.cos(40 * run.table.column("q").values), [1, -1, 0.8, -0.8])
        squares *= (run.table.column("q").values < 0.5)[:, None] * 2000 * K_EV
        return replace(run, energies_eV=run.energies_eV.mean(axis=1, keepdims=True) + squares)

    assert Kind.HIGHER_ORDERS in kinds(locate([*map(with_squares, runs)], *CROSSING))


def test_an_observable_with_a_committee_of_its_own(smooth):
    offsets = np.array([-0.02, 0.0, 0.02])
    found = locate(
        with_column(smooth, "x_ensemble", lambda q: q[:, None] + offsets), "x_ensemble", 0.5
    )
    exact = [SMOOTH.position("q", 0.5 - offset, WIDE) for offset in offsets]
    assert found.model_error == pytest.approx(np.std(exact, ddof=1), rel=0.1)


@pytest.mark.slow
def test_a_dielectric_constant_with_a_committee_of_dipoles(smooth):
    """The variance of each component of the dipole is q e²Å², times the square of a factor."""
    rng, factors = np.random.default_rng(0), np.array([0.98, 1.0, 1.02])

    def dipoles(q):
        return factors[:, None] * np.sqrt(q)[:, None, None] * rng.normal(size=(len(q), 1, 3))

    def exact(kelvin, factor=1.0):
        variance = factor**2 * SMOOTH.exact("q", (kelvin, None))
        return 1 + 4 * np.pi * COULOMB_EV_A * variance / (800 * K_EV * kelvin)

    found = locate(with_column(smooth, "M_ensemble", dipoles), "dielectric_constant:M", exact(950))
    assert found.mean == pytest.approx(950, abs=3 * found.sampling_error)
    members = [brentq(lambda T, f=f: exact(T, f) - exact(950), 900, 1000) for f in factors]
    assert found.model_error == pytest.approx(np.std(members, ddof=1), rel=0.25)


def test_a_peak_and_a_dip_of_a_plain_average(smooth):
    runs = with_column(smooth, "x", lambda q: (q - 0.5) ** 2)
    dip = locate(runs, "x", "dip")
    assert dip.verdict == "ok" and dip.mean == pytest.approx(1000, abs=3 * dip.sampling_error + 3)
    assert kinds(locate(runs, "x", "peak")) == {Kind.NO_TRANSITION}
    twice = locate(runs, "x", 0.04)
    assert Kind.SEVERAL_TRANSITIONS in kinds(twice)
    assert locate(runs, "x", 0.04, between=(780, 1040)).mean < 1000


def test_two_peaks_are_told_apart_by_a_range(smooth):
    runs = with_column(smooth, "x", lambda q: -np.cos(5 * np.pi * (q - 0.5)) + 0.2 * q)
    assert Kind.SEVERAL_TRANSITIONS in kinds(locate(runs, "x", "peak"))
    lower = locate(runs, "x", "peak", between=(780, 1040))
    assert Kind.SEVERAL_TRANSITIONS not in kinds(lower) and 880 < lower.mean < 980


def test_a_higher_edge_is_not_passed_over(smooth):
    runs = with_column(smooth, "x", lambda q: np.exp(-(((q - 0.25) / 0.1) ** 2)) + 3 * q**4)
    found = locate(runs, "x", "peak")
    assert Kind.SEVERAL_TRANSITIONS in kinds(found) and min(found.next_states[-2:]) > 1200


@pytest.mark.parametrize(("feature", "between"), [(HEAT, (780, 910)), (("q", "peak"), None)])
def test_a_curve_that_rises_to_its_end_has_no_peak(smooth, feature, between):
    found = locate(smooth, *feature, between=between)
    assert (found.verdict, kinds(found)) == ("invalid", {Kind.NO_TRANSITION})
    assert np.isnan(found.mean) and min(found.next_states) > found.states[-1]
    assert str(found).startswith("not found, invalid")


def test_a_level_that_is_not_reached_or_hardly(smooth):
    found = locate(smooth, "q", 0.01)
    assert kinds(found) == {Kind.NO_TRANSITION} and max(found.next_states) < 780
    hardly = locate(smooth, "q", found.curve[-1, 1] - found.curve[-1, 2])
    assert Kind.UNRESOLVED_TRANSITION in kinds(hardly) and max(hardly.next_states) > 1200


def test_noise_has_no_peak():
    for seed in range(4):
        runs = replace(SMOOTH, noise=1e4).runs(isobar(900, 1100, 4), 500, seed)
        assert locate(runs, "q", "peak").verdict != "ok"
        assert locate(runs, "q", 0.5).verdict != "ok"


def test_distant_states_bracket_a_crossing_and_the_advised_ones_find_it():
    model, states = replace(SMOOTH, n_modes=600), isobar(850, 1150, 2)
    found = locate(model.runs(states, 700, 0), *CROSSING)
    assert (found.verdict, kinds(found)) == ("invalid", {Kind.DISTANT_STATES})
    assert found.sampling_error == 150 and np.isnan(found.model_error)
    # MBAR alone would find a high peak in the gap
    assert np.isnan(locate(model.runs(states, 700, 0), *HEAT).mean)
    states += [(kelvin, None) for kelvin in found.next_states]
    found = locate(model.runs(states, 700, 0), *CROSSING)
    assert found.verdict == "ok" and found.mean == pytest.approx(1000, abs=3 * found.sampling_error)


def test_a_gap_elsewhere_matters_for_a_peak_only():
    runs = SHARP.runs([*AROUND, (2500.0, None)], 700, 1)
    assert locate(runs, *CROSSING).verdict == "ok"
    assert kinds(locate(runs, *HEAT)) == {Kind.DISTANT_STATES}


def test_a_staircase_that_hardly_passes():
    states = isobar(940, 1060, 5)
    runs = replace(SHARP, n_sites=100, moves=300).runs(
        [*states, *states[-2::-1]], 400, 0, staircase=True
    )
    found = locate(runs, *CROSSING)
    assert Kind.FEW_PASSES in kinds(found) and found.verdict != "ok"
    assert min(abs(x - found.mean) for x in found.next_states) < 1


def test_phases_that_never_change_behind_a_large_bath():
    """The enthalpy vibrates widely, and the states overlap. Only the comparison of each run
    with the others shows that the peak is where the runs were started anew, not the true one."""
    model = TwoStateLiquid(20000, coupling=6.0, n_sites=30, moves=40)
    states = isobar(1100, 1140, 4)
    cold = model.runs([(500.0, None), *states[:2]], 4000, 0)[1:]
    hot = model.runs([(3000.0, None), *states[2:]], 4000, 1)[1:]
    found = locate([*cold, *hot], *HEAT)
    assert found.mean > 1080 and found.passes == (0, 0)
    assert (found.verdict, kinds(found)) == ("invalid", {Kind.HYSTERESIS})


@pytest.mark.parametrize("feature", [HEAT, CROSSING, ("pe", "steepest"), ("q", 2.0)])
def test_heating_and_cooling_in_two_phases_points_to_free_energies(feature):
    states = isobar(850, 1200, 6)
    model = TwoStateLiquid(600, coupling=9.0, n_sites=30)
    found = locate(two_phases(model, states[:-1], states[1:], 300), *feature)
    assert (found.verdict, kinds(found)) == ("invalid", {Kind.HYSTERESIS})
    assert found.passes in (None, (0, 0)) and not found.next_states
    assert "`quorum phases`" in found.reasons[0]


def test_what_speaks_against_a_run_speaks_against_the_transition(smooth):
    left = replace(smooth[3], departures=(Departure(0, 10**6, "atom 1 (H) is far out"),))
    for feature in (CROSSING, ("q", 0.99)):
        found = locate([*smooth[:3], left, *smooth[4:]], *feature)
        assert (found.verdict, kinds(found)) == ("invalid", {Kind.OUTSIDE_DATA})


def test_passes_follow_replicas_and_not_states():
    """Two replicas change places all the time, but stay in their phases."""
    steps, replica = np.arange(100), np.arange(100) % 2
    order, weights = np.concatenate([replica, 1 - replica]) * 1.0, np.full(200, 0.005)
    plain = known_weights(np.ones(200), [100, 100])
    assert passes(order, weights, plain) == (99, 99)
    for labels, expected in (([replica, 1 - replica], (0, 0)), ([None, None], None)):
        pool = replace(plain, exchanges=exchanges_of(["a", "a"], [steps, steps], labels))
        assert passes(order, weights, pool) == expected


def test_noise_within_the_frequent_phase_is_no_pass():
    order = 0.05 * np.random.default_rng(0).normal(size=1000)
    order[400:450] += 1
    assert passes(order, np.full(1000, 1e-3), known_weights(np.ones(1000))) == (1, 1)


def test_replicas_that_relax_together_drift():
    steps, noise = np.arange(400), np.random.default_rng(0).normal(size=800)
    exchanges = exchanges_of(["a", "a"], [steps, steps], [0 * steps, 0 * steps + 1])
    pool = replace(known_weights(np.ones(800), [400, 400]), exchanges=exchanges)
    assert exchange_drift(noise, np.full(800, 1 / 800), pool) < 2.75
    assert exchange_drift(noise + np.tile(np.exp(-steps / 150), 2), np.full(800, 1 / 800), pool) > 4


def test_overlap_is_the_acceptance_of_gaussian_energies():
    lower, upper = np.random.default_rng(0).normal(size=(2, 20000))
    assert expected_acceptance(lower, upper + 2) == pytest.approx(0.1573, abs=0.008)  # erfc(1)


def test_runs_that_are_refused(smooth):
    both = SHARP.runs([(900.0, 0.0), (950.0, 0.0), (950.0, 1.0)], 50, 0)
    weighted = [replace(run, weights=known_weights(np.ones(len(run.steps)))) for run in smooth]
    other = [replace(run, reference=1.5 * run.energies_eV[:, 0]) for run in smooth]
    parts = with_column(smooth, "x", lambda q: np.column_stack([q, 2 * q]))
    for runs, name, what, words in [
        (both, "q", 0.5, "give --each pressure"),
        (smooth[:1], "q", 0.5, "has one state"),
        (weighted, "q", 0.5, "leave out --bias"),
        (other, "q", 0.5, "run with the mean"),
        (parts, "x", 0.5, r"name it, as x\[0\]"),
        (smooth, "q", "top", "expected peak, dip, steepest"),
        (smooth, "q", np.inf, "expected peak, dip, steepest"),
    ]:
        with pytest.raises(QuorumError, match=words):
            locate(runs, name, what)
    with pytest.raises(QuorumError, match="two or more of the states from 780 to 1200 K"):
        locate(smooth, "q", 0.5, between=(1, 800))
