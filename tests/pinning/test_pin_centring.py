"""Melting points and averages of a committee from runs that a member drove, against exact ones."""

from dataclasses import replace

import numpy as np
import pytest
from scipy.optimize import brentq
from two_phase_data import Model, bulk_job, pinned_job

from quorum_md.averages import reweight
from quorum_md.averages.centring import measure_centring
from quorum_md.phases.fit.measurements import cumulants
from quorum_md.pinning.bulk import bulk
from quorum_md.pinning.melting import branch, point
from quorum_md.units import BOLTZMANN_EV_K as K

MODEL = Model(pressure=0.0)
# A member's energy exceeds the driver's by an offset per atom in the solid. In the liquid, it does
# so by a fraction of the fluctuation, whose variance is 1.44 N (kT)².
OFFSETS_EV = np.array([0, -2e-3, -1e-3, -3e-3])
FRACTIONS = np.array([0, 0.1, 0.12, 0.06])


def add_members(job, scale):
    energies_eV = job["potential_eV"][:, None]
    gaps_eV = job.n_atoms * OFFSETS_EV
    if job.kind == "liquid":
        mean_eV = job.n_atoms * MODEL.u(job.temperature_K, False)
        gaps_eV = scale * FRACTIONS * (energies_eV - mean_eV)
    return replace(job, members_eV=energies_eV + gaps_eV, needs_centring=True)


def measure_melting(seed, scale=1.0):
    solid, liquid = (
        bulk(add_members(bulk_job(MODEL, kind, 1010, seed), scale), 0)
        for kind in ("solid", "liquid")
    )
    pinned = add_members(pinned_job(MODEL, 1010, seed), scale)
    return branch([point([pinned], solid, liquid, [], discard=0)])


def compute_exact_K(offset_eV, fraction):
    def delta_mu_eV(T):
        of_liquid_eV = 1.44 * K * fraction * (T - 1010 - T * fraction / 2)
        return MODEL.delta_mu(T) + offset_eV - of_liquid_eV

    return brentq(delta_mu_eV, 900, 1100)


@pytest.mark.usefixtures("infinite_box")
def test_melting_point_enthalpy_and_model_error_over_seeds():
    branches = [measure_melting(seed) for seed in range(30)]
    exact_K = compute_exact_K(OFFSETS_EV.mean(), FRACTIONS.mean())
    scores = [(x.melting.mean - exact_K) / x.melting.sampling_error for x in branches]
    assert abs(np.mean(scores)) < 0.5 and 0.7 < np.std(scores) < 1.3
    spread_K = np.std([*map(compute_exact_K, OFFSETS_EV, FRACTIONS)], ddof=1)
    assert np.mean([x.melting.model_error for x in branches]) == pytest.approx(spread_K, rel=0.1)
    enthalpy_eV = MODEL.enthalpy(1010) - OFFSETS_EV.mean() - 1.44 * K * 1010 * 0.07 * 1.07
    found_eV = np.mean([x.at_melting.enthalpy_eV.value for x in branches])
    assert found_eV == pytest.approx(enthalpy_eV, abs=3e-4)
    assert {x.melting.verdict for x in branches} == {"ok"}


def test_members_far_from_the_driver_are_not_ok():
    found = measure_melting(0, scale=3.5).melting
    assert found.verdict != "ok" and "higher_orders" in found.reason_kinds


def test_members_of_phases_are_taken_about_their_mean():
    gaps_kT = FRACTIONS * np.random.default_rng(0).gamma(15, size=(20000, 1))
    exact_kT = 1.5 * np.log((1 + FRACTIONS) / (1 + FRACTIONS.mean()))
    assert cumulants(gaps_kT, 1.0, 10, True)[0].values_eV == pytest.approx(exact_kT, abs=1e-3)


@pytest.mark.parametrize(
    ("factors", "is_ok"),
    [([1, 1.1, 1.05], True), ([1.03, 1.031], True), ([1.2, 1.21], False), ([1, 2, 1.6], False)],
)
def test_an_average_is_ok_only_if_reweighting_reaches_the_mean(factors, is_ok):
    energies_kT = np.random.default_rng(0).gamma(1500, size=20000)
    members_kT = np.outer(energies_kT, factors)
    found = reweight(energies_kT, members_kT, kT_eV=1.0, reference=energies_kT, n_atoms=1000)
    assert (found.verdict == "ok") == is_ok
    error = np.hypot(found.sampling_error, found.model_error / 10)
    assert (abs(found.mean - 1500 / np.mean(factors)) < 3 * error) == is_ok


@pytest.mark.parametrize("stiffer", [-0.25, 0.03, 0.25])
def test_the_error_of_a_centring_covers_the_omitted_cumulants(stiffer):
    """The energy of 3N oscillators has a gamma distribution."""
    scores = []
    for energies_kT in np.random.default_rng(0).gamma(150, size=(100, 2000, 1)):
        found = measure_centring(stiffer * energies_kT, 1.0, 100)
        error = np.hypot(found.variance_eV2**0.5, found.omitted_eV)
        scores.append((found.value_eV - 1.5 * np.log1p(stiffer)) / error)
    assert 0.7 < np.sqrt(np.mean(np.square(scores))) < 1.3
