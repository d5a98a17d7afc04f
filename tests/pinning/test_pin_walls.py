"""Walls in a pinned run: Δμ is that without them, or it is doubted."""

from dataclasses import replace
from types import SimpleNamespace

import numpy as np
import pytest
from scipy.stats import norm
from two_phase_data import Model, bulk_job, pinned_job

from quorum_md.base.reasons import Kind
from quorum_md.pinning import report
from quorum_md.pinning.bulk import bulk
from quorum_md.pinning.jobs import name_wall_columns
from quorum_md.pinning.melting import branch, point

MODEL = Model(tau=0.5)
KELVIN = 1010.0
EXACT_EV = MODEL.delta_mu(KELVIN)
SOLID, LIQUID = (bulk(bulk_job(MODEL, kind, KELVIN, 1), 0) for kind in ("solid", "liquid"))


def make_walled_job(seed, onset, stiffness, correlation=0.8, skew=0.0, sides=(1,), n=3000):
    """Return a job whose frames are drawn from the exact distribution with walls, by rejection.

    Without walls, their argument has the mean 0, the variance 1 and some correlation with Q. Each
    wall has the energy kT stiffness (side x − onset)².
    """
    job, rng = pinned_job(MODEL, KELVIN, seed, n), np.random.default_rng([seed, 99])
    mean_q = job.center - MODEL.n_atoms * EXACT_EV / (job.kappa_eV * MODEL.delta_q)
    q = (job["q"] - mean_q) * (job.kappa_eV / job.kT_eV) ** 0.5
    noise = rng.normal(size=n)
    noise = (noise + skew * (noise**2 - 1)) / (1 + 2 * skew**2) ** 0.5
    x = correlation * q + (1 - correlation**2) ** 0.5 * noise
    columns = []
    for side in sides:
        beyond = np.maximum(side * x - onset, 0)
        energy_eV = job.kT_eV * stiffness * beyond**2
        columns += [x, 2 * side * job.kT_eV * stiffness * beyond, energy_eV]
    kept = rng.random(n) < np.exp(-sum(columns[2::3]) / job.kT_eV)
    every = job.columns | dict(zip(name_wall_columns(len(sides)), columns, strict=True))
    columns = {name: values[kept] for name, values in every.items()}
    return replace(job, columns=columns, members_eV=job.members_eV[kept])


def judge(job):
    return point([job], SOLID, LIQUID, [], discard=0)


@pytest.mark.parametrize(
    "wall",
    [
        {"onset": 0.5, "stiffness": 0.5},
        {"onset": 0.5, "stiffness": 30},
        {"onset": 0.5, "stiffness": 5, "correlation": 1.0},
        {"onset": 0.5, "stiffness": 5, "correlation": -0.5, "sides": (-1,)},
        {"onset": 0.8, "stiffness": 2, "sides": (1, 1, -1), "n": 20_000},
        {"onset": 1.0, "stiffness": 5, "skew": 0.15},
    ],
)
def test_the_shift_by_a_wall_is_taken_off(wall):
    points = [judge(make_walled_job(seed, **wall)) for seed in range(12)]
    assert all(x.verdict == "ok" and x.reason_kinds == ["wall"] for x in points)
    misses_eV = np.array([x.delta_mu_eV - EXACT_EV for x in points])
    assert 0.3 < np.sqrt(np.mean((misses_eV / [x.error_eV for x in points]) ** 2)) < 1.4
    runs = [x.good[0] for x in points]
    raw_eV = [-x.run.kappa_eV * (x.run["q"].mean() - x.run.center) * x.delta_q for x in runs]
    shift_eV = np.mean(raw_eV) / MODEL.n_atoms - EXACT_EV
    assert abs(misses_eV.mean()) < 0.2 * abs(shift_eV)
    assert np.mean([x.variance_ratio for x in runs]) == pytest.approx(1, abs=0.1)


def test_a_stiff_wall_that_few_frames_touch_has_true_errors():
    points = [judge(make_walled_job(seed, 1.0, 300, n=300)) for seed in range(30)]
    z = np.array([(x.delta_mu_eV - EXACT_EV) / x.error_eV for x in points if x.verdict == "ok"])
    assert len(z) > 15 and np.sqrt(np.mean(z**2)) < 1.15


def test_the_stated_shift_is_that_of_a_truncated_gaussian():
    job = make_walled_job(1, onset=1.0, stiffness=400, n=60_000)
    edge = 1.0 + (np.pi / 400) ** 0.5 / 2  # of a hard wall that removes as much
    shift_q = -0.8 * norm.pdf(edge) / norm.cdf(edge) * (job.kT_eV / job.kappa_eV) ** 0.5
    exact_meV = -1e3 * job.kappa_eV * shift_q * MODEL.delta_q / MODEL.n_atoms
    result = branch([judge(job)])
    text = " ".join(" ".join(report.melting_lines(SimpleNamespace(folder="pin"), result)).split())
    stated_meV = float(text.partition("shifts Δμ by ")[2].split()[0])
    assert stated_meV == pytest.approx(exact_meV, rel=0.15) and result.melting.verdict == "ok"


def test_a_wall_that_is_never_touched_changes_nothing():
    found, free = judge(make_walled_job(1, 9.0, 5)), judge(pinned_job(MODEL, KELVIN, 1, 3000))
    assert (found.delta_mu_eV, found.error_eV) == (free.delta_mu_eV, free.error_eV)
    assert found.verdict == "ok" and "no wall acts" in found.reasons[0]


@pytest.mark.parametrize(("onset", "stiffness"), [(-2.5, 0.5), (-1.0, 20)])
def test_a_wall_that_presses_hard_casts_doubt_on_the_melting_point(onset, stiffness):
    job = make_walled_job(1, onset, stiffness, correlation=0.3, n=30_000)
    melting = branch([judge(job)]).melting
    doubts = [x.kind for x in melting.reason_details if x.level == "doubtful"]
    assert melting.verdict == "doubtful" and Kind.WALL in doubts
