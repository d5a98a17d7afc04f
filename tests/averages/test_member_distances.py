"""The distance ε of members from the sampled potential."""

import numpy as np
import pytest

from quorum_md.averages.distance import describe_distances, judge_distances, measure_distances


@pytest.mark.parametrize("n_atoms", [30, 3000])
def test_the_distance_of_a_stiffer_crystal_is_that_fraction_at_any_size(n_atoms):
    kT_eV, stiffer = 0.07, np.array([0.05, -0.2, 0.4])
    energies_eV = kT_eV * np.random.default_rng(0).gamma(1.5 * n_atoms, size=(20000, 1))
    distances = measure_distances(stiffer * energies_eV + 5.0, kT_eV, n_atoms)
    assert distances == pytest.approx(np.abs(stiffer), rel=0.02)


def test_a_reason_names_the_far_members_with_the_farthest_first():
    assert not judge_distances(np.array([0.1, 0.334, np.nan]), "run {members}")
    (one,) = judge_distances(np.array([0.1, 0.41, np.nan]), "run {members}", where="fcc")
    assert (one.kind, one.level, one.advice) == ("far_members", "doubtful", "run member 1")
    assert str(one).startswith("in fcc, member 1 is") and "ε = 0.41, limit 0.33" in str(one)
    (two,) = judge_distances(np.array([0.25, 0.1, 0.5]), "run {members}", limit=0.2)
    assert two.advice == "run members 2 and 0"
    (many,) = judge_distances(np.linspace(0.4, 0.5, 32), "run {members}")
    assert many.advice == "run members 31, 30, 29 and 29 more"


def test_few_distances_are_listed_and_many_are_a_range():
    assert "ε = 0.12, 0.00, 0.004 (limit 0.33)" in describe_distances(np.array([0.123, 0, 0.0041]))
    assert "ε = 0.10 … 0.20 (limit 0.33)" in describe_distances(np.linspace(0.2, 0.1, 9))
