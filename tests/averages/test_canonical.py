"""Covariances of harmonic oscillators, which are exact, and runs of a wrong ensemble."""

import numpy as np
import pytest

from exact_series import KT
from quorum_md.averages.canonical import (
    barostat_doubt,
    covariance_ratio,
    fluctuation_doubt,
    growth_ratio,
    thermostat_doubt,
)


def oscillators(rng, n, shape, *, memory, kT=KT, angles=1.0, berendsen=0.0):
    """(n, *shape) positions and momenta of oscillators of mass and force constant 1.

    Between frames each oscillator turns by its angle. Then the fraction `memory` of its momentum
    stays, and noise replaces the rest. With `berendsen`, momenta are scaled towards kT instead.
    """
    x, p = rng.normal(size=(2, *shape)) * np.sqrt(kT)
    frames = np.empty((2, n, *shape))
    for k in range(n):
        x, p = x * np.cos(angles) + p * np.sin(angles), p * np.cos(angles) - x * np.sin(angles)
        if berendsen:
            p *= np.sqrt(1 + berendsen * (kT / (p**2).mean(axis=-1, keepdims=True) - 1))
        else:
            p = memory * p + np.sqrt(kT * (1 - memory**2)) * rng.normal(size=shape)
        frames[:, k] = x, p
    return frames


def energies(rng, n, runs, modes, **options):
    """(runs, n) kinetic and potential energies."""
    angles = rng.uniform(0.5, 2.5, size=modes)
    x, p = oscillators(rng, n, (runs, modes), angles=angles, **options)
    return 0.5 * (p**2).sum(axis=-1).T, 0.5 * (x**2).sum(axis=-1).T


def heat(kinetic, potential):
    return covariance_ratio(kinetic + potential, kinetic, kinetic.mean() * KT)


def work(rng, n, runs, *, loud, factor=1.0, **options):
    """Covariance ratios of runs whose volume is an oscillator; the pressure is force plus noise.

    `factor` is the variance of the volume over the correct one.
    """
    volumes = oscillators(rng, n, (runs,), kT=KT * factor, **options)[0].T
    pressures = -volumes + loud * np.sqrt(KT) * rng.normal(size=volumes.shape)
    return [covariance_ratio(v, -p, KT) for v, p in zip(volumes, pressures, strict=True)]


def test_the_relations_are_exact():
    """The ratios are 1 and their z-scores unit normal, in runs long enough to be Gaussian."""
    rng = np.random.default_rng(1)
    kinetic, potential = energies(rng, 3000, 60, 20, memory=0.5)
    hot = energies(rng, 3000, 60, 20, memory=0.5, kT=1.3 * KT)[1]
    relations = {
        "heat": [heat(k, u) for k, u in zip(kinetic, potential, strict=True)],
        "work": work(rng, 3000, 60, loud=2.0, memory=0.5),
        "growth": [growth_ratio(*both, KT, 1.3 * KT) for both in zip(potential, hot, strict=True)],
    }
    for name, ratios in relations.items():
        ratio, error = np.transpose(ratios)
        assert ratio.mean() == pytest.approx(1, abs=0.02), name
        assert abs(((ratio - 1) / error).mean()) < 0.4, name
        assert 0.6 < ((ratio - 1) / error).std() < 1.2, name  # too large rather than too small


@pytest.mark.slow
def test_right_runs_are_not_doubted():
    """Fewer than 1 in 100 correct runs are doubted, for any length, memory and size."""
    rng = np.random.default_rng(2)
    doubts = {"barostat": [], "thermostat": [], "energies": []}
    for n, memory in ((20, 0.5), (50, 0.5), (100, 0.9), (400, 0.9), (600, 0.97)):
        for modes, hotter in ((3, 1.5), (60, 1.2)):
            kinetic, potential = energies(rng, n, 60, modes, memory=memory)
            hot = energies(rng, n, 60, modes, memory=memory, kT=hotter * KT)[1]
            for k, u, other in zip(kinetic, potential, hot, strict=True):
                doubts["thermostat"].append(thermostat_doubt(*heat(k, u)))
                growth = growth_ratio(u, other, KT, hotter * KT)
                doubts["energies"].append(fluctuation_doubt(*growth))
        for loud in (0.3, 5.0):
            for angle in (0.02, 0.3):  # a volume that creeps, and one that rings
                ratios = work(rng, n, 60, loud=loud, memory=memory, angles=angle)
                doubts["barostat"] += [barostat_doubt(*ratio) for ratio in ratios]
    for name, sentences in doubts.items():
        assert len(sentences) >= 600 and np.mean([bool(x) for x in sentences]) < 0.01, name


@pytest.mark.parametrize("factor", [1.85, 0.01])
def test_a_wrong_barostat_is_named(factor):
    """A barostat whose volume fluctuates too much or too little is reported."""
    ratios = work(np.random.default_rng(3), 2000, 40, loud=1.0, factor=factor, memory=0.7)
    assert np.mean([ratio for ratio, _ in ratios]) == pytest.approx(factor, abs=0.1)
    assert all("the barostat samples another" in str(barostat_doubt(*ratio)) for ratio in ratios)


def test_berendsen_is_named():
    """Berendsen's thermostat is detected from one run, and from energies at two temperatures."""
    rng = np.random.default_rng(4)
    kinetic, potential = energies(rng, 2000, 20, 30, memory=1.0, berendsen=0.1)
    hot = energies(rng, 2000, 20, 30, memory=1.0, berendsen=0.1, kT=1.2 * KT)[1]
    for k, u, other in zip(kinetic[:, 200:], potential[:, 200:], hot[:, 200:], strict=True):
        assert "the thermostat samples another ensemble" in str(thermostat_doubt(*heat(k, u)))
        assert "energies grow" in str(fluctuation_doubt(*growth_ratio(u, other, KT, 1.2 * KT)))
