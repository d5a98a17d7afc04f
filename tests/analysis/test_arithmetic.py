"""Arithmetic on results: values, both errors and verdicts against exact answers."""

import math
from dataclasses import replace

import numpy as np
import pytest

from exact_series import ar1, assert_unit_normal
from quorum_md import QuorumError, Result, reweight
from quorum_md.averages import free_energies, melting_point
from quorum_md.averages.origin import Origin
from quorum_md.averages.result import from_members
from quorum_md.base.unit_symbols import unit_product
from quorum_md.magnetism import Estimate

KT = 0.025
PER_ATOM_EV = np.array([3.0, -2.0, 1.0, -4.0, 2.0, 0.0]) * 1e-2  # error of each member, any atom
OF_VACANCY_EV = np.array([0.05, 0.02, -0.06, 0.03, -0.01, -0.03])
SLOPES = np.array([1.0, -0.5, 0.3, -0.8, 0.6, -0.6]) * 0.004  # eV; couples to a coordinate x


def energy(seed, n_atoms, formation_eV=0.0, of_defect_eV=0.0, n=1500):
    """Average energy of a crystal with Gaussian noise, in which member k adds slope_k x.

    Its exact average under member k is −5 n_atoms + formation + its errors − slope_k²/kT.
    """
    rng = np.random.default_rng(seed)
    common = -5.0 * n_atoms + formation_eV + 0.3 * ar1(rng, 4.0, (n,))
    members = np.outer(ar1(rng, 2.0, (n,)), SLOPES) + n_atoms * PER_ATOM_EV + of_defect_eV
    energies = common[:, None] + members
    return reweight(energies, energies, kT_eV=KT, committee="paired", method="direct")


def plain(mean, error, members=(), noise=0.0, verdict="ok", reasons=(), **origin):
    members = np.reshape(np.array(members, dtype=float), (-1, *np.shape(mean)))
    others = {"verdict": verdict, "reason_details": list(reasons), "origin": Origin(**origin)}
    return from_members(np.array(mean, dtype=float)[()], error, members, noise, **others)


@pytest.mark.slow
def test_a_formation_energy_has_true_errors():
    """The members' errors per atom cancel: 3.4 eV in each run, 0.04 eV in the difference."""
    z, model_errors = [], []
    for seed in range(120):
        bulk, vacancy = energy(2 * seed, 128), energy(2 * seed + 1, 127, 3.0, OF_VACANCY_EV)
        formation = vacancy - 127 / 128 * bulk
        z.append((formation.mean - 3.0) / formation.sampling_error)
        model_errors.append(formation.model_error)
    assert bulk.model_error > 3
    assert_unit_normal(np.array(z), low=0.8, high=1.2)
    exact = (OF_VACANCY_EV - SLOPES**2 / KT / 128).std(ddof=1)
    assert abs(np.mean(model_errors) - exact) < 4 * np.std(model_errors) / 120**0.5 + 0.01 * exact


def test_noise_is_no_model_error():
    """Two runs of one system differ by noise alone: in nine of ten pairs only a bound is given."""
    differences = [energy(2 * seed, 64) - energy(2 * seed + 1, 64) for seed in range(60)]
    hidden = [x for x in differences if x.model_error == 0]
    assert 45 <= len(hidden) < 60
    assert all(x.model_error_or_bound == x.model_error_bound > 0 for x in hidden)
    assert "model error < " in str(hidden[0])


def test_a_nonlinear_formula_has_true_errors():
    rng, z = np.random.default_rng(0), []
    for a, b in rng.normal([4.0, 2.0], [0.04, 0.03], size=(400, 2)):
        result = (plain(a, 0.04) ** 2 / plain(b, 0.03)).apply(np.log) + 2 ** plain(b, 0.03)
        z.append((result.mean - math.log(8) - 4) / result.sampling_error)
        assert result.verdict == "ok" and math.isnan(result.model_error)
    assert_unit_normal(np.array(z))


def test_a_result_that_occurs_twice_is_one_result():
    a, b = plain(4.0, 0.3, [3, 4, 5], 0.2), plain(2.0, 0.4, [2, 1, 3], 0.1)
    assert (a + a).sampling_error == pytest.approx(0.6)
    assert (a + b).sampling_error == pytest.approx(0.5)
    assert (a + b - a).sampling_error == pytest.approx(0.4)
    assert (a + b - a).model_error == pytest.approx(b.model_error)
    assert (a - a).sampling_error == 0 and (a - a).verdict == "ok"
    assert sum([a, b]).members.tolist() == [5, 5, 8]
    assert (np.float64(2) * a).model_error == pytest.approx(2 * a.model_error)
    assert abs(1 - a).mean == (-(1 - a)).mean == 3


def test_results_of_the_same_frames_get_a_bound():
    """Their correlation is not known, so neither error may come out too small."""
    a, b = (
        plain(4.0, 0.3, [0, 4, 8], 0.3, runs=("x",)),
        plain(2.0, 0.4, [2, 1, 3], 0.4, runs=("x",)),
    )
    apart = replace(b, origin=Origin(runs=("y",)))
    assert [(a - b).sampling_error, (a + b).sampling_error] == pytest.approx([0.7, 0.7])
    assert (a - b).model_error_noise == pytest.approx(0.1)
    assert (a - apart).model_error_noise == pytest.approx(0.5)
    assert (a - b).notes and not (a - apart).notes
    pooled = plain(1.0, 0.1, [1, 1, 1], runs=("x", "y"))  # joins the two
    assert (a + apart + pooled).sampling_error == pytest.approx(0.8)


@pytest.mark.parametrize(
    "other, found",
    [
        (plain(1, 0.1, [1, 2], name="b"), "2 members"),
        (plain(1, 0.1, name="b"), "no committee"),
        (plain(1, 0.1, [1, 2, 3], name="b", models={"f" * 64: "old.pt"}), "old.pt"),
        (plain(1, 0.1, [1, 2, 3], name="b", potentials=("x", "y", "z")), "x, y, z"),
    ],
)
def test_other_committees_are_refused(other, found):
    first = plain(1, 0.1, [1, 2, 3], name="a", models={"e" * 64: "new.pt"})
    with pytest.raises(QuorumError, match=f"a has .*, but b has {found}"):
        2 * first - other


def test_one_committee_under_other_names_or_orders():
    first = plain(1, 0.1, [1, 2, 3], models={"e" * 64: "a.pt"})
    assert (first - plain(0, 0.1, [0, 1, 2], models={"e" * 16: "copy.pt"})).model_error == 0
    named = [plain(1, 0.1, [1, 2], potentials=order) for order in (("x", "y"), ("y", "x"))]
    with pytest.raises(QuorumError, match="y, x"):
        named[0] - named[1]
    single = [plain(k, 0.1, models={digest: "a.pt"}) for k, digest in enumerate("ef")]
    comparison = single[1] - single[0]  # two potentials have other zeros of energy
    assert (comparison.mean, comparison.verdict) == (1, "doubtful")
    assert (single[0] - plain(3, 0.1)).verdict == "doubtful"
    assert (single[0] - plain(3, 0.2, models={"e": "copy.pt"})).verdict == "ok"


def test_units():
    energy, volume = plain(8, 0.1, unit="eV"), plain(27, 0.1, unit="Å³")
    assert (energy / volume).unit == "eV/Å³" and (volume ** (1 / 3)).unit == "Å"
    assert (energy / volume * volume - energy + 1).unit == "eV" and (volume / volume).unit == ""
    assert unit_product(("W/(m K)", 2), ("K", 1)) == "W²/(m² K)"
    assert unit_product(("Å²/ps", -0.5)) == "ps^0.5/Å"
    with pytest.raises(QuorumError, match="eV, but .* in Ha"):
        energy - plain(1, 0.1, unit="Ha")
    assert (energy + 0.1 * volume.with_unit("")).unit == "eV"


def test_verdicts():
    short = plain(1, 0.1, verdict="doubtful", reasons=["run longer"], name="slab")
    total = plain(2, 0.1) + short + short
    assert (total.verdict, total.reasons) == ("doubtful", ["slab: run longer"])
    assert (1 / plain(1, 0.1)).verdict == "ok"
    assert (1 / plain(1, 0.5)).verdict == (plain(0, 0.1) ** 2).verdict == "doubtful"
    for formula in (
        lambda x: 1 / (x - x),
        lambda x: (x - 1.05) ** 0.5,
        lambda x: (x - 0.95) ** 0.5,
    ):
        with pytest.raises(QuorumError, match="not finite"):
            formula(plain(1, 0.1))


def test_arrays_and_their_parts():
    axes = ({"name": "edge", "unit": "", "values": ("a", "c")},)
    members = [[3.0, 5.0], [3.1, 5.3], [2.9, 4.7]]
    cell = plain([3.0, 5.0], np.array([0.03, 0.05]), members, parts=("a", "c"), axes=axes, unit="Å")
    scale = plain(2.0, 0.0, [1, 2, 3])
    np.testing.assert_allclose((cell * scale).members, np.array(members) * [[1], [2], [3]])
    ratio = (2 * cell).part("c") / (2 * cell).part(0)
    assert ratio.members == pytest.approx([5 / 3, 5.3 / 3.1, 4.7 / 2.9])
    assert ratio.sampling_error == pytest.approx(5 / 3 * 0.02, rel=1e-3)  # they must not cancel
    with pytest.raises(QuorumError, match="no part 'b'"):
        cell.part("b")
    other = replace(cell, origin=replace(cell.origin, axes=({**axes[0], "values": ("a", "b")},)))
    with pytest.raises(QuorumError, match="other parts"):
        cell - other


def test_an_observable_with_its_own_committee_is_refused():
    rng = np.random.default_rng(0)
    energies, dipoles = 0.01 * rng.normal(size=(300, 4)), rng.normal(size=(300, 3))
    with pytest.raises(QuorumError, match="committee of its own"):
        2 * reweight(dipoles, energies, kT_eV=KT, committee="independent")


def test_every_result_has_one_shape():
    rng = np.random.default_rng(0)
    energies = 0.01 * rng.normal(size=(400, 4)) + [0.0, 0.01, -0.02, 0.01]
    shift = free_energies(energies, kT_eV=KT)
    points = [900, 1100], [-0.01, 0.01], [1e-3, 1e-3]
    melting, alone = (melting_point(*points, shifts) for shifts in ([shift.per(100)] * 2, None))
    curie = Estimate(np.array(1000.0), np.array(5.0), np.array(10.0), np.array([990.0, 1e3, 1010]))
    for result in (energy(0, 8), shift, melting, curie):
        assert isinstance(result, Result) and result.verdict == "ok"
        numbers = result.numbers()
        for name in ("mean", "sampling_error", "model_error", "members", "verdict"):
            assert np.array_equal(numbers[name], getattr(result, name))
        assert result.model_error_or_bound == result.model_error > 0
        assert result.model_error_bound > result.model_error and not numbers["model_error_bound"]
        assert (3 * result).model_error == pytest.approx(3 * result.model_error)
    assert (melting.mean, melting.unit) == (melting.temperature_K, "K")
    assert math.isnan(alone.model_error_or_bound) and alone.numbers()["members"] is None
    assert str(alone) == "1000.0 ± 7.1 (sampling) K, ok"
