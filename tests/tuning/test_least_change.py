"""The step of a tuning in Gaussian models, whose response is known exactly."""

import numpy as np
import pytest

from quorum_md.averages.origin import Origin
from quorum_md.averages.result import from_members
from quorum_md.tuning import Tuned
from quorum_md.tuning.least_change import LeastChange
from quorum_md.tuning.responses import derivatives_of_average
from quorum_md.tuning.workflow import corrected

KT_EV, N_WEIGHTS = 0.5, 48
MIXING = np.random.default_rng(0).normal(size=(N_WEIGHTS, N_WEIGHTS)) / N_WEIGHTS**0.5


def frames(seed, n=320):
    """Hidden units that are linear in independent coordinates, of which the first is averaged."""
    x = np.random.default_rng(seed).normal(size=(n, N_WEIGHTS))
    return x, x @ MIXING.T


def test_a_step_reaches_its_target_in_the_mean_and_has_the_error_that_it_states():
    exact, cost = -MIXING[:, 0] / KT_EV, np.eye(N_WEIGHTS)
    reached, errors, naive = [], [], []
    for seed in range(400):
        x, hidden = frames(seed)
        blocks = derivatives_of_average(x[:, 0], hidden, KT_EV, None)
        step = LeastChange(blocks[:, None], cost).step(np.array([2.0]), np.array([1e-6]))
        assert step.changes == pytest.approx([2.0])
        reached.append(exact @ step.weights)
        errors.append(step.errors[0])
        row = blocks.mean(axis=0)
        naive.append(2.0 * (exact @ row) / (row @ row))
    assert np.mean(naive) < 1.8
    assert np.mean(reached) == pytest.approx(2.0, abs=0.06)
    assert np.std((np.array(reached) - 2.0) / errors) == pytest.approx(1.0, abs=0.25)


def test_the_step_is_the_cheapest_one():
    rng = np.random.default_rng(1)
    rows, root = rng.normal(size=(2, 5)), rng.normal(size=(5, 5))
    cost, wanted = root @ root.T + np.eye(5), np.array([1.0, -3.0])
    step = LeastChange(np.array([rows] * 16), cost).step(wanted, np.full(2, 1e-6))
    assert rows @ step.weights == pytest.approx(wanted)
    free = np.linalg.svd(rows)[2][2:]  # directions that change no target
    assert free @ cost @ step.weights == pytest.approx(0, abs=1e-9)


def test_contradicting_targets_meet_at_their_weighted_mean():
    rows = np.array([[1e3, 0.0], [1e3, 0.0]])
    step = LeastChange(np.array([rows] * 16), np.eye(2)).step(
        np.array([1, 2.0]), np.array([1, 2.0])
    )
    assert step.changes == pytest.approx([1.2, 1.2], rel=1e-5)


def test_a_target_that_is_given_twice_costs_no_more():
    """The derivatives of the two differ only by noise, along which no step may go."""
    x, hidden = frames(0, 20_000)
    halves = [derivatives_of_average(x[k::2, 0], hidden[k::2], KT_EV, None) for k in (0, 1)]
    least = LeastChange(np.stack(halves, axis=1), np.eye(N_WEIGHTS))
    step = least.step(np.array([1.0, 1.02]), np.full(2, 1e-3))
    shortest = KT_EV / np.linalg.norm(MIXING[:, 0])
    assert np.linalg.norm(step.weights) == pytest.approx(shortest, rel=0.05)


def test_an_average_that_the_weights_do_not_move_is_not_resolved():
    resolutions = []
    for seed in range(200):
        values = np.random.default_rng([seed, 1]).normal(size=320)
        blocks = derivatives_of_average(values, frames(seed)[1], KT_EV, None)
        resolutions += [*LeastChange(blocks[:, None], np.eye(N_WEIGHTS)).resolutions]
    assert np.mean(np.array(resolutions) > 4) <= 0.015


def test_the_pressure_gives_the_derivative_of_the_volume_with_less_noise():
    """U = k V²/2 + (y − c V)²/2 and h = p V + q y + noise, so that d⟨V⟩/dw = −(p + q c)/k."""
    k, c, p, q, found = 4.0, 0.5, 1.5, 0.8, {True: [], False: []}
    for seed in range(100):
        volume, rest, noise = np.random.default_rng(seed).normal(size=(3, 320)) * KT_EV**0.5
        volume /= k**0.5
        hidden = (p * volume + q * (rest + c * volume) + 3 * noise)[:, None]
        pressures = np.column_stack([c * rest - k * volume, np.full(320, -p)])
        for is_known, own in found.items():
            given = pressures if is_known else None
            own.append(derivatives_of_average(volume, hidden, KT_EV, given).mean())
    for own in found.values():
        assert np.mean(own) == pytest.approx(-(p + q * c) / k, abs=3 * np.std(own) / 10)
    assert np.std(found[True]) < 0.35 * np.std(found[False])


def test_corrections_converge_for_a_response_that_is_not_linear():
    def result(mean):
        return from_members(
            mean, 1.0, np.empty(0), 0.0, verdict="ok", reason_details=[], origin=Origin()
        )

    asked, misses = np.array([300.0]), []
    for _ in range(3):
        true_K = 1000 + 0.7 * asked[0] + 2e-4 * asked[0] ** 2
        tuned = Tuned("T", 1300.0, 0.0, result(1000.0), 1000 + asked[0], 1.0, result(true_K))
        misses.append(abs(true_K - 1300))
        asked = corrected(asked, [tuned])
    assert misses[0] > 70 and misses[2] < 1 and tuned.is_reached
