"""α on synthetic truth, where it is known, and the scores that show whether it worked."""

import numpy as np
import pytest

from quorum_md.averages.reliability import (
    alpha_error,
    alpha_squared,
    element_offsets,
    report,
    rescaled,
    same_composition,
    scores,
)
from quorum_md.errors import QuorumError


def synthetic(n, k, alpha, seed):
    """Errors and members drawn from one Gaussian per structure; errors α times as wide."""
    rng = np.random.default_rng(seed)
    width = rng.uniform(0.5, 2.0, n)
    members = width[:, None] * rng.normal(size=(n, k)) + rng.normal(size=(n, 1))
    # truth and members have the same centre: ȳ of K members is itself off by width/√K
    centre = members.mean(axis=1) - width * rng.normal(size=n) / np.sqrt(k)
    return centre + alpha * width * rng.normal(size=n), members


@pytest.mark.parametrize("k", [4, *(pytest.param(k, marks=pytest.mark.slow) for k in (8, 16)), 32])
@pytest.mark.parametrize("with_differences", [False, True])
@pytest.mark.parametrize("fitted", [False, True])
def test_alpha_and_its_error(k: int, with_differences: bool, fitted: bool) -> None:
    """Over 100 committees α² = 1/4 comes out to within 3.5 standard errors, which are 1 % or less,
    and each α is off by its own error. Errors are about the mean of the members if ``fitted``."""
    composition = np.arange(2000) // 4 if with_differences else None
    squares, z = [], []
    for seed in range(100):
        y, members = synthetic(2000, k, 0.5, seed)
        if fitted:
            rng = np.random.default_rng(seed)
            width = rng.uniform(0.5, 2.0, 2000)
            members = width[:, None] * rng.normal(size=(2000, k))
            y = members.mean(axis=1) + 0.5 * width * rng.normal(size=2000)
        squares.append(alpha_squared(y, members, composition, fitted=fitted))
        alpha = np.sqrt(squares[-1])
        z.append((alpha - 0.5) / alpha_error(alpha, members, fitted=fitted))
    off, error = np.mean(squares) / 0.25 - 1, np.std(squares, ddof=1) / 0.25 / 10
    assert error < 0.013
    # the likeliest degrees of freedom are on average too many by chance
    assert abs(off) < 3.5 * error + 0.01 * fitted
    assert 0.75 < np.std(z) < 1.25


def test_differences_at_one_composition_count():
    """Members that err alike for a composition, and agree twice too well on its structures: right
    for energies, not for what averages depend on."""
    n, k, rng = 20000, 32, np.random.default_rng(1)
    kind = np.repeat(np.arange(n // 4), 4)
    members = 10 * rng.normal(size=(n // 4, k))[kind] + rng.normal(size=(n, k))
    y = 10 * rng.normal(size=n // 4)[kind] + 2 * rng.normal(size=n)
    assert alpha_squared(y, members) == pytest.approx(1.0, abs=0.1)
    # of seven numbers four are energies, three are differences that are off by twice as much
    both = alpha_squared(y, members, kind)
    assert both == pytest.approx((4 * 1.03 + 3 * 4) / 7, rel=0.05)


def test_differences_of_nearly_the_same_structure_do_not_count():
    """A structure that is there twice, moved or computed anew, has members that agree to rounding
    and energies that do not: α was 1000 and more."""
    n, k, rng = 200, 32, np.random.default_rng(1)
    members = rng.normal(size=(n, k))
    members[n // 2 :] = members[: n // 2] + 1e-6 * rng.normal(size=(n // 2, k))
    y = np.tile(rng.normal(size=n // 2), 2) + 1e-3 * rng.normal(size=n)
    for kind in (np.zeros(n), np.arange(n) % (n // 2)):  # one composition, one for each structure
        assert alpha_squared(y, members, kind) == pytest.approx(1.0, abs=0.3)


def test_differences_are_not_those_of_successive_frames():
    """Members may agree about steps of a run, and not about what lies further apart."""
    kind = np.repeat([0, 1, 2], [500, 300, 1])
    pairs = same_composition(kind)
    assert len(pairs) == 798 and np.all(kind[pairs[:, 0]] == kind[pairs[:, 1]])
    assert len(np.unique(pairs[:, 1])) == 798
    assert np.median(abs(pairs[:, 0] - pairs[:, 1])) > 50


def alloys(n, k, alpha, seed, n_elements=3):
    """Compositions (n, S), truth and members. Errors are sums of ten that structures share and of
    one per element, as those of potentials are; those of the truth are α times as wide."""
    rng = np.random.default_rng(seed)
    n_atoms = rng.choice([4, 8, 16], n)
    share = rng.dirichlet(np.ones(n_elements), n)
    counts = np.array([rng.multinomial(m, x) for m, x in zip(n_atoms, share, strict=True)])
    width = np.where(rng.random(n) < 0.3, 5.0, 1.0) * np.sqrt(n_atoms)
    common = np.column_stack([rng.normal(size=(n, 10)) * width[:, None], 0.5 * counts])
    members = common @ rng.normal(size=(common.shape[1], k))
    return counts, alpha * common @ rng.normal(size=common.shape[1]), members


@pytest.mark.parametrize("k", [8, 32])
def test_other_energies_of_the_free_atoms_are_no_errors(k):
    """α without them is that of a truth that has none, on average over 200 committees."""
    rng, left, plain, found = np.random.default_rng(0), [], [], 0
    for seed in range(200):
        counts, y, members = alloys(60, k, 1.0, seed)
        shift = rng.choice([-20, 20], 3) * rng.uniform(0.5, 1.5, 3)
        offsets = element_offsets(counts, y + counts @ shift, members)
        same = element_offsets(counts, y, members)
        np.testing.assert_allclose(offsets.offsets_eV - same.offsets_eV, shift)
        np.testing.assert_allclose(offsets.reference_eV, same.reference_eV, atol=1e-9)
        assert offsets.differ
        found += same.differ
        left.append(alpha_squared(offsets.reference_eV, offsets.member_energies_eV))
        plain.append(alpha_squared(y, members))
    for estimates in (left, plain):
        error = np.std(estimates, ddof=1) / np.sqrt(len(estimates))
        assert abs(np.mean(estimates) - 1.0) < 3 * error < 0.2
    assert found <= 6  # of 200 without other energies


def test_structures_that_alone_have_an_element_tell_no_errors():
    counts, y, members = alloys(30, 8, 1.0, 0)
    counts = np.column_stack([counts, np.arange(30) == 7])
    offsets = element_offsets(counts, y + counts @ [9.0, 0, -9.0, 100.0], members)
    assert np.flatnonzero(~offsets.kept) == [7] and len(offsets.reference_eV) == 29
    assert element_offsets(counts[:8], y[:8], members[:8]) is None


@pytest.mark.parametrize("alpha", [1.0, 2.0])
@pytest.mark.parametrize("k", [8, 32])
def test_error_of_alpha_is_what_it_scatters_by(alpha, k):
    """Over 300 committees: 200 structures have ten independent errors or so. Taken for 200, they
    would make it four times too small."""
    found, claimed = [], []
    for seed in range(300):
        _, y, members = alloys(200, k, alpha, seed)
        found.append(np.sqrt(max(alpha_squared(y, members), 0.0)))
        claimed.append(alpha_error(found[-1], members))
    z = (np.array(found) - alpha) / claimed
    assert np.mean(claimed) == pytest.approx(np.std(found, ddof=1), rel=0.2)
    assert 0.57 < np.mean(abs(z) < 1) < 0.75 and np.mean(abs(z) < 2) > 0.85
    assert np.std(found) > 4 * alpha / np.sqrt(400)


def test_too_few_members_are_refused():
    with pytest.raises(QuorumError, match="3 members; expected"):
        alpha_squared(*synthetic(100, 3, 1.0, 0))


def test_members_that_spread_more_than_they_err():
    rng = np.random.default_rng(0)
    members = 30 * rng.normal(size=(200, 16))
    members -= members.mean(axis=1, keepdims=True)
    assert alpha_squared(0.1 * rng.normal(size=200), members) < 0


@pytest.mark.parametrize(
    "y, members, message",
    [
        (np.zeros(5), np.ones((4, 8)), "reference_eV: got shape"),
        (np.zeros(1), np.random.default_rng(0).normal(size=(1, 8)), "got 1 structure"),
        (np.array([0, np.nan]), np.random.default_rng(0).normal(size=(2, 8)), "not finite"),
        (np.zeros(3), np.ones((3, 8)), "all members agree"),
    ],
)
def test_bad_input(y, members, message):
    with pytest.raises(QuorumError, match=message):
        alpha_squared(y, members)


def test_scores_after_calibration_are_one():
    y, members = synthetic(5000, 32, 2.0, 3)
    # a group of that name is a group, not the whole
    named = scores(y, members, np.full(5000, 4), ["all"] * 10 + ["b"] * 4990)
    assert [s.n for s in named] == [5000, 10, 4990]
    groups = ["a"] * 2500 + ["b"] * 2500
    alpha = np.sqrt(alpha_squared(y, members))
    before = scores(y, members, np.full(5000, 4), groups)
    after = scores(y, rescaled(members, alpha), np.full(5000, 4), groups)
    assert [s.group for s in after] == ["all", "a", "b"] and after[1].n == 2500
    # E z² = (α² + 1/K)(K−1)/(K−3)/α² of a Gaussian truth
    expected = np.sqrt((4 + 1 / 32) * 31 / 29 / 4)
    assert after[0].rms_z == pytest.approx(expected, rel=0.03)
    assert before[0].rms_z == pytest.approx(2 * expected, rel=0.05)
    assert after[0].energy_rmse_meV == pytest.approx(before[0].energy_rmse_meV)
    assert after[0].spread_meV == pytest.approx(alpha * before[0].spread_meV)
    error = (y - members.mean(axis=1)) / 4
    assert after[0].energy_rmse_meV == pytest.approx(1e3 * np.sqrt(np.mean(error**2)))
    text = report(before, after, alpha)
    assert "alpha = " in text and len(text.splitlines()) == 5


@pytest.mark.parametrize("tail", [False, True])
def test_error_of_the_rms_z_score_is_what_it_scatters_by(tail):
    """Over 300 series of 100 structures; with errors that have heavy tails the Gaussian 1/√(2n)
    would be too small by half."""
    found, claimed = [], []
    for seed in range(300):
        rng = np.random.default_rng(seed)
        y, members = synthetic(100, 64, 1.0, seed)
        if tail:
            centre = members.mean(axis=1)
            y = centre + (y - centre) * np.where(rng.random(100) < 0.1, 3.0, 1.0)
        whole = scores(y, members, np.ones(100), ["a"] * 100)[0]
        found.append(whole.rms_z)
        claimed.append(whole.rms_z_error)
    assert np.mean(claimed) == pytest.approx(np.std(found, ddof=1), rel=0.15)
    gaussian = np.mean(found) / np.sqrt(200)
    assert (np.mean(claimed) > 1.4 * gaussian) == tail


def test_few_structures_that_agree_by_chance_are_not_sure():
    members = np.random.default_rng(0).normal(size=(2, 8))
    y = members.mean(axis=1) + members.std(axis=1, ddof=1)
    assert scores(y, members, np.ones(2), ["a"] * 2)[0].rms_z_error == pytest.approx(0.5)
