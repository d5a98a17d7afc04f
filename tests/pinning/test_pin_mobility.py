"""An interface that is slower than the run, with vibrations that hide it; and the size of a box."""

from dataclasses import replace

import numpy as np
import pytest
from two_phase_data import Model, bulk_job, changed, judged, pinned_job

from exact_series import ar1
from quorum_md.pinning.bulk import bulk
from quorum_md.pinning.melting import SIZE_ERROR_KT, branch, point
from quorum_md.units import BOLTZMANN_EV_K

T = 1000.0
MODEL = Model()
SLOW_SHARE = 0.3  # of the variance of Q
WIDTH = MODEL.width * MODEL.delta_q


def make_run(seed, n_rows, slow_rows, start_widths, side=0):
    """Return a run at Δμ = 0, whose interface relaxes from its start within `slow_rows`."""
    job = pinned_job(MODEL, T, seed, n=n_rows, number=side + 1)
    rng = np.random.default_rng([seed, side + 1])
    slow = SLOW_SHARE**0.5 * ar1(rng, slow_rows, (n_rows, 1))[:, 0]
    slow += (SLOW_SHARE * start_widths - slow[0]) * np.exp(-np.arange(n_rows) / slow_rows)
    q = job.center + WIDTH * (slow + (1 - SLOW_SHARE) ** 0.5 * ar1(rng, 1.5, (n_rows, 1))[:, 0])
    job = changed(job, q=lambda _: q, bias_eV=lambda _: job.kappa_eV / 2 * (q - job.center) ** 2)
    return replace(job, side=side)


def judge(*runs):
    solid, liquid = (bulk(bulk_job(MODEL, kind, T, 0)) for kind in ("solid", "liquid"))
    return point(runs, solid, liquid, [liquid], discard=0)


def test_one_start_is_doubted_if_q_lacks_the_variance_of_its_interface():
    points = [judge(make_run(seed, 3000, 100_000, 5.0)) for seed in range(20)]
    assert all(p.verdict != "ok" for p in points)
    assert any("var Q is only" in " ".join(p.reasons) for p in points)


def test_two_sides_that_are_stuck_at_one_value_are_doubted():
    """As NiAl was 200 K above its melting point, with a quarter of the true Δμ."""
    points = [
        judge(*(make_run(seed, 3000, 10**7, 5.0, side) for side in (-1, 1))) for seed in range(20)
    ]
    assert all(p.verdict != "ok" for p in points)


@pytest.mark.parametrize(("n_rows", "verdict"), [(5000, "doubtful"), (10_000, "ok")])
def test_a_compound_from_one_start_needs_200_ps(n_rows, verdict):
    counts = {"Ar": MODEL.n_atoms // 2, "Kr": MODEL.n_atoms // 2}
    jobs = [bulk_job(MODEL, kind, T, 0) for kind in ("solid", "liquid")]
    solid, liquid = (bulk(replace(job, counts=counts)) for job in jobs)
    run = replace(make_run(0, n_rows, 5, 0.0), counts=counts)
    assert point([run], solid, liquid, [liquid], discard=0).verdict == verdict


def test_a_long_run_from_one_start_is_ok():
    points = [judge(make_run(seed, 20_000, 40, 0.0)) for seed in range(20)]
    assert sum(p.verdict == "ok" for p in points) >= 19


@pytest.mark.parametrize(("slow_rows", "verdict"), [(20, "ok"), (3000, "doubtful")])
def test_the_error_of_two_sides_covers_the_truth(slow_rows, verdict):
    """Both starts are off towards the same side of the truth by 4 widths, and 14 widths apart."""
    points = [
        judge(*(make_run(seed, 2000, slow_rows, 4 + 7 * side, side) for side in (-1, 1)))
        for seed in range(30)
    ]
    found = [p for p in points if p.delta_mu_eV is not None]
    scores = np.array([p.delta_mu_eV / p.error_eV for p in found])
    assert len(found) > 10 and np.abs(scores).max() < 3.2
    assert np.mean([p.verdict == verdict for p in found]) > 0.85


def test_a_sheared_crystal_is_refused_only_for_a_fourier_mode():
    """In B2 NiAl, the energy showed 0.17 to 0.22 more crystal than Q."""
    jobs = pinned_job(MODEL, T, 0), bulk_job(MODEL, "solid", T, 0), bulk_job(MODEL, "liquid", T, 0)
    grown = changed(jobs[0], potential_eV=lambda u: u - 0.17 * MODEL.n_atoms * MODEL.h)
    assert not judged(grown, *jobs[1:]).refused
    waves = [replace(job, order_parameter="rhok 4 4 0") for job in (grown, *jobs[1:])]
    assert [x.kind for x in judged(*waves).refused] == ["shear"]


def test_the_size_of_the_box_counts_more_with_a_large_entropy_of_fusion():
    """CdTe, with 3 k, melts 30 to 45 kT too high."""
    model = replace(MODEL, h=3 * BOLTZMANN_EV_K * T)
    solid, liquid = (bulk(bulk_job(model, kind, T, 0)) for kind in ("solid", "liquid"))
    found = point([pinned_job(model, T, 0)], solid, liquid, [liquid])
    assert found.size_error_eV * model.n_atoms == pytest.approx(24 * BOLTZMANN_EV_K * T, rel=0.05)


def test_the_size_of_the_box_is_in_the_error():
    found = judge(pinned_job(MODEL, T, 0))
    melting = branch([found])
    size_K = SIZE_ERROR_KT * found.runs[0].job.kT_eV / MODEL.n_atoms * T / MODEL.h
    assert melting.size_error_K == pytest.approx(size_K, rel=0.02)
    noise_K = found.error_eV * T / MODEL.h
    assert melting.melting.sampling_error == pytest.approx(np.hypot(size_K, noise_K), rel=0.03)
