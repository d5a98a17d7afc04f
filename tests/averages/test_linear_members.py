"""Members that are a linear response are recognised, and count to first order."""

import numpy as np
import pytest

from quorum_md.averages import RunningAverage, free_energies, heat_capacity, reweight
from quorum_md.averages.members import are_linear, marked
from quorum_md.phases.fit.measurements import cumulants
from quorum_md.units import thermal_energy_eV

KT_EV, SHAPE = thermal_energy_eV(600), 25  # a branch has 50 harmonic modes
PLAIN = np.random.default_rng(0).normal(0, 0.25, (16, 8))  # changes of the branches' stiffness
CHANGES, PLAIN = marked(PLAIN), PLAIN - PLAIN.mean(axis=0)


def crystal(seed=0, changes=CHANGES, n=4000):
    """The energies in kT of eight branches, and those of the members in eV."""
    branches = np.random.default_rng(seed).gamma(SHAPE, size=(n, 8))
    return branches, KT_EV * branches @ (1 + changes.T)


def test_the_mark_survives_rounding_and_does_not_occur_by_chance():
    assert are_linear((crystal()[1] - 1e4).round(3))
    assert not are_linear(np.outer(crystal()[0][:, 0], CHANGES[:, 0]))
    rng = np.random.default_rng(0)
    for rank in np.repeat([1, 2, 3, 8], 200):
        assert not are_linear(rng.normal(size=(20, rank)) @ rng.normal(size=(rank, 4 + rank)))


def test_an_average_has_the_exact_linear_response_and_its_noise():
    exact, misses, errors = -SHAPE * CHANGES[:, 0], [], []
    for seed in range(10):
        branches, members_eV = crystal(seed)
        result = reweight(branches[:, 0], members_eV, kT_eV=KT_EV)
        assert all(
            reason.kind == "drift" for reason in result.reason_details
        )  # by chance, in one run
        assert result.members.mean() == pytest.approx(result.mean)
        errors.append(result.model_error)
        misses.append(result.members - result.mean - exact)
    assert np.std(misses) == pytest.approx(result.model_error_noise, rel=0.25)
    assert np.mean(errors) == pytest.approx(exact.std(ddof=1), rel=0.04)


def test_members_that_hardly_differ_are_not_reweighted_directly_either():
    branches, members_eV = crystal(changes=0.05 * CHANGES)
    running = RunningAverage(kT_eV=KT_EV)
    running.add(branches[:, 0], members_eV)
    whole = reweight(branches[:, 0], members_eV, kT_eV=KT_EV)
    assert whole.method == "cumulant" and running.result().members == pytest.approx(whole.members)
    written_eV = members_eV.mean(axis=1).round(4)
    assert (
        reweight(branches[:, 0], members_eV, kT_eV=KT_EV, reference=written_eV).method == "cumulant"
    )
    assert reweight(branches[:, 0], crystal(0, 0.05 * PLAIN)[1], kT_eV=KT_EV).method == "direct"


def test_a_large_second_order_is_a_doubt():
    branches, members_eV = crystal(changes=3 * CHANGES, n=100_000)
    (reason,) = reweight(branches[:, 0], members_eV, kT_eV=KT_EV).reason_details
    assert (reason.kind, reason.level) == ("higher_orders", "doubtful")


def test_the_stiffness_does_not_change_a_harmonic_heat_capacity():
    results = [heat_capacity(crystal(seed)[1], temperature_K=600) for seed in range(8)]
    misses = np.array([x.members - x.mean for x in results])
    assert np.abs(misses.mean(axis=1)).max() < 0.1  # the second order alone would give 30
    assert misses.std() == pytest.approx(np.mean([x.model_error_noise for x in results]), rel=0.3)


@pytest.mark.parametrize("changes", [CHANGES, PLAIN], ids=["linear", "independent"])
def test_only_independent_models_get_the_second_cumulant_of_their_free_energy(changes):
    members_eV = crystal(changes=changes)[1]
    exact_eV = KT_EV * SHAPE * (changes - (changes is PLAIN) * changes**2 / 2).sum(axis=1)
    result = free_energies(members_eV, kT_eV=KT_EV)
    assert (
        0.5
        < np.sqrt(np.mean(((result.members - exact_eV) / result.statistical_errors_eV) ** 2))
        < 1.6
    )
    shifts, _ = cumulants(members_eV - members_eV.mean(axis=1, keepdims=True), KT_EV, 1)
    assert shifts.values_eV == pytest.approx(result.members, abs=1e-3)
