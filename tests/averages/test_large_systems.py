"""The verdict on the cumulant expansion does not depend on the size of a uniform system."""

import numpy as np
import pytest

from quorum_md.averages import reweight
from quorum_md.averages.distance import harmonic_size
from quorum_md.averages.ensemble import ensemble
from quorum_md.base.reasons import OF_MEMBERS

KT_EV, N_FRAMES, N_MEMBERS, N_BRANCHES = 0.05, 400, 16, 4
SIZES = [100, 1000, 10_000, 100_000]


def crystal(n_modes, spread, rng):
    """Energy U and h (n, K) in kT, and the members' exact ⟨U⟩; they stiffen whole branches."""
    changes = np.random.default_rng(0).normal(0, spread, (N_BRANCHES, N_MEMBERS))
    changes -= changes.mean(axis=1, keepdims=True)
    branches = rng.gamma(each := n_modes / 2 / N_BRANCHES, size=(N_FRAMES, N_BRANCHES))
    return branches.sum(axis=1), branches @ changes, (each / (1 + changes)).sum(axis=0)


def averaged(observable, energies, h, n_modes):
    members_eV = KT_EV * (energies[:, None] + h)
    return reweight(
        observable, members_eV, kT_eV=KT_EV, method="cumulant", n_atoms=n_modes and n_modes // 3
    )


def doubts_members(result):
    return any(reason.kind in OF_MEMBERS for reason in result.reason_details)


@pytest.mark.parametrize("n_modes", SIZES)
def test_a_harmonic_crystal_is_ok_and_right_at_any_size(n_modes):
    ratios, n_ok = [], 0
    for seed in range(12):
        energies, h, exact = crystal(n_modes, 0.08, np.random.default_rng(seed))
        result = averaged(energies, energies, h, n_modes)
        ratios.append(result.model_error / exact.std(ddof=1))
        n_ok += result.verdict == "ok"
    assert n_ok >= 11 and np.mean(ratios) == pytest.approx(1, abs=0.1) and np.std(ratios) < 0.15
    if n_modes == SIZES[-1]:  # without its size nothing shows that the system is uniform
        assert doubts_members(averaged(energies, energies, h, None))


@pytest.mark.parametrize("n_modes", SIZES)
def test_stiffer_members_have_the_energy_of_equipartition(n_modes):
    """Only their offsets differ. The term −var h alone would lower a member by 0.003 kT a mode."""
    offsets, misses = 0.01 * n_modes * np.linspace(-1, 1, N_MEMBERS), []
    for seed in range(12):
        energies, h, _ = crystal(n_modes, 0.08, np.random.default_rng(seed))
        members_eV = KT_EV * (energies[:, None] + h + offsets)
        options = {"method": "cumulant", "committee": "paired", "n_atoms": n_modes // 3}
        result = reweight(members_eV, members_eV, kT_eV=KT_EV, **options)
        assert not doubts_members(result)
        misses.append(result.members - result.mean - KT_EV * offsets)
        assert abs(misses[-1].mean()) < 1e-9 * n_modes
    assert np.std(misses) == pytest.approx(result.model_error_noise, rel=0.35)


def test_a_long_run_is_not_doubted_for_the_second_order_that_its_members_share():
    rng, changes = np.random.default_rng(0), np.outer([0.3, 0.3, 0.3, -0.3], [1, -1])
    branches = rng.gamma(15, size=(100_000, N_BRANCHES))
    energies, h = branches.sum(axis=1), branches @ changes
    result = averaged(energies, energies, h, 120)
    assert result.second_to_first_order == pytest.approx(0.6, abs=0.05) and result.verdict == "ok"
    exact = (15 / (1 + changes)).sum(axis=0)
    assert result.model_error == pytest.approx(exact.std(ddof=1), rel=0.12)
    assert averaged(energies, energies, h, None).reason_kinds == ["higher_orders"]


def test_members_share_no_second_order_if_one_of_them_drives():
    energies = np.random.default_rng(0).gamma(60, size=100_000)
    members_eV = KT_EV * np.outer(energies, [1.0, 0.75])
    result = reweight(energies, members_eV, kT_eV=KT_EV, reference=0, method="cumulant", n_atoms=40)
    assert 0.3 < result.second_to_first_order < 0.75 and result.reason_kinds == ["higher_orders"]


def test_a_second_order_beyond_its_harmonic_estimate_is_doubted():
    energies = np.random.default_rng(0).gamma(60, size=100_000)
    curved = energies + 0.25 * (energies - 60) ** 2
    result = averaged(curved, energies, np.outer(energies, [0.05, -0.05]), 120)
    assert 0.4 < result.second_to_first_order < 0.7 and result.reason_kinds == ["higher_orders"]


@pytest.mark.parametrize("n_modes", SIZES[1:])
def test_members_that_differ_much_are_refused_at_any_size(n_modes):
    energies, h, _ = crystal(n_modes, 0.3, np.random.default_rng(0))
    assert doubts_members(averaged(energies, energies, h, n_modes))


@pytest.mark.parametrize("n_modes", SIZES)
@pytest.mark.parametrize("kind", ["force", "two states"])
def test_a_larger_box_does_not_excuse_a_defect(n_modes, kind):
    """Members disagree by up to 6 kT on one coordinate, which the first order gets wrong."""
    for seed in range(6):
        rng = np.random.default_rng(seed)
        energies, place = crystal(n_modes, 0, rng)[0], rng.normal(size=N_FRAMES)
        if kind == "force":
            observable = energies = energies + place**2 / 2
        else:
            place = np.sign(place)
            observable = energies + 0.3 * energies.std() * place
        h = np.outer(place, np.linspace(-6, 6, N_MEMBERS))
        assert doubts_members(averaged(observable, energies, h, n_modes))


@pytest.mark.parametrize("n_modes", SIZES[2:])
def test_a_larger_box_does_not_excuse_a_state_near_a_transition(n_modes):
    """Domains of 50 atoms have two phases, whose balance the members shift by up to 4 kT."""
    rng, n_domains = np.random.default_rng(0), n_modes // 150
    transformed = rng.binomial(n_domains, 0.5, N_FRAMES)
    energies = crystal(n_modes, 0, rng)[0] + 20 * transformed
    h = np.outer(transformed, np.linspace(-4, 4, N_MEMBERS))
    assert doubts_members(averaged(energies, energies, h, n_modes))


def test_only_a_uniform_phase_has_a_harmonic_size():
    def size(energies, h):
        return harmonic_size(ensemble(KT_EV * (energies[:, None] + h), KT_EV, "mean", None), 1000)

    energies, h, _ = crystal(3000, 0.08, rng := np.random.default_rng(0))
    assert size(energies, h) == pytest.approx(1500, rel=0.15)
    assert size(2 * energies, h) == 0  # four times the heat capacity
    place, strengths = rng.normal(size=N_FRAMES), np.linspace(-6, 6, N_MEMBERS)
    for defect in (np.sign(place), place**2):
        assert size(energies, h + np.outer(defect, strengths)) == 0
