"""The members of a committee: their distances, their latent heats, and what few of them tell."""

import csv
import json
import pickle
from dataclasses import replace
from pathlib import Path

import numpy as np
import pytest
from made_up_phases import K, Model, diagram_of, rms, use
from scipy.optimize import brentq
from test_links import Gap, run_linked, surrogate, write_linked  # noqa: F401
from test_phases_centring import change_gaps
from test_phases_estimates import FCC, MELT, RANGE, TWO

from quorum_md import Diagram
from quorum_md.averages.members import marked
from quorum_md.diagram.distances import MemberDistances
from quorum_md.diagram.domain import Domain
from quorum_md.diagram.equilibria import Equilibria
from quorum_md.lammps.potential import PotentialTable
from quorum_md.lammps.stability import FREEZES
from quorum_md.phases.blocks.store import Store
from quorum_md.phases.fit.members import advise_on_far_members
from quorum_md.phases.output.report import numbers
from quorum_md.phases.planning import rules
from quorum_md.units import KJ_MOL_EV

OFFSETS_EV = np.array([-0.006, 0.0, 0.006])
UNIT_EV = K * 1300 * 1.5**0.5  # the spread of the gap of one atom that gives ε = 1 at 1300 K


@pytest.fixture(autouse=True)
def _only_reweight(monkeypatch):
    """Let no member run by itself, as in a run that has ended before that."""
    monkeypatch.setattr(rules, "plan_member_links", lambda _: [])


def make_diagram(folder, monkeypatch, distances, melt=MELT, offsets_eV=OFFSETS_EV):
    """Return a diagram whose members agree in the crystal, and have these ε in the melt."""
    melt = replace(melt, offsets=lambda *_: offsets_eV, spread_eV=UNIT_EV * np.array(distances))
    use(monkeypatch, {"melt": melt, "fcc": replace(FCC, offsets=lambda *_: 0 * offsets_eV)})
    return diagram_of(folder, TWO, RANGE)


def get_latent_heat(diagram):
    return next(x.computed for x in diagram.comparisons if x.name.startswith("latent heat"))


def read_words(diagram):
    return " ".join(str(diagram).split())


def test_near_members_have_their_distances_and_the_interval_of_three(tmp_path, monkeypatch):
    diagram = make_diagram(tmp_path, monkeypatch, [0.05, 0.1, 0.25])
    diagram.save(tmp_path / "a.json")
    content = json.loads((tmp_path / "a.json").read_text())
    (point,) = content["transitions"]
    assert point["verdict"] == "ok"
    assert point["distances"] == pytest.approx([0.05, 0.1, 0.25], rel=0.1)
    assert point["model_interval_68"] == pytest.approx(1.526 * point["model_error"], rel=1e-3)
    assert content["model_interval_factor"] == point["model_interval_factor"]
    largest = content["phases"]["melt"]["distances"]
    assert "ε = {:.2f}, {:.2f}, {:.2f} (limit 0.33)".format(*largest) in read_words(diagram)
    assert f"68 % interval is ± {point['model_interval_68']:.1f} K" in read_words(diagram)
    for copy in Diagram.load(tmp_path / "a.json"), pickle.loads(pickle.dumps(diagram)):
        assert str(copy) == str(diagram)


def test_a_far_member_is_named_and_leaves_the_mean_as_it_is(tmp_path, monkeypatch):
    near, far = (
        make_diagram(tmp_path / str(x), monkeypatch, [0.05, x, 0.05], offsets_eV=OFFSETS_EV + y)
        for x, y in ((0.05, 0), (0.45, np.array([0, 0.017, 0])))
    )
    (reason,) = far.transitions[0].reason_details
    assert (reason.kind, reason.level) == ("far_members", "doubtful")
    assert reason.fact.startswith("member 1 is") and "alone" in reason.advice
    assert not far.shortfalls
    assert far.transitions[0].mean == near.transitions[0].mean
    assert [x.computed.verdict for x in far.comparisons] == ["doubtful", "doubtful", "ok"]
    assert far.free_energy("fcc", 1300).verdict == "ok"


def test_a_member_that_drives_leaves_the_mean_sound_if_that_is_near(tmp_path, monkeypatch):
    change_gaps(monkeypatch, lambda _, block: block["gaps_eV"])
    (found,) = make_diagram(tmp_path, monkeypatch, [0.0, 0.1, 0.45]).transitions
    assert found.reason_kinds == ["far_members"]
    assert found.reasons[0].startswith("member 2 is")


@pytest.mark.parametrize(("distance", "kinds"), [(0.4, []), (0.7, ["far_members"])])
def test_one_of_many_members_counts_by_its_part_of_the_spread(
    distance, kinds, tmp_path, monkeypatch
):
    distances = [distance, *[0.2] * 15]
    diagram = make_diagram(tmp_path, monkeypatch, distances, offsets_eV=np.linspace(0, 0.01, 16))
    assert diagram.transitions[0].reason_kinds == kinds


def test_linear_members_have_no_limit(tmp_path, monkeypatch):
    def write(store, kind, state, number, block, plain=Store.write):
        if "gaps_eV" in block:
            block = block | {"gaps_eV": marked(block["gaps_eV"].T).T}
        plain(store, kind, state, number, block)

    monkeypatch.setattr(Store, "write", write)
    diagram = make_diagram(tmp_path, monkeypatch, 0.5, offsets_eV=np.linspace(-0.01, 0.01, 9))
    content = numbers(diagram.fitted)
    assert diagram.transitions[0].verdict == "ok"
    assert min(content["transitions"][0]["distances"]) > 0.4
    assert content["phases"]["melt"]["distance_limit"] is None
    assert "68 %" not in read_words(diagram) and content["model_interval_factor"] is None


def test_a_distance_holds_near_its_composition():
    states = np.array([[1000, 0, x] for x in (0.0, 0.0, 0.5, 1.0)])
    values = np.array([[0.1], [0.2], [0.5], [0.1]])
    measured = MemberDistances(states, values, np.array([30, 90, 30, 30]), 0.33, "")
    domain = Domain((900.0, 1100.0), (0.0, 0.0))
    found = measured.interpolate(np.array([[2000, 0, x] for x in (0, 0.4, 1)]), domain)
    assert found[:, 0] == pytest.approx([0.0325**0.5, 0.5, 0.1])


@pytest.mark.parametrize(("offset_eV", "n_crossing"), [(0.012, 2), (0.03, 0)])
def test_a_latent_heat_belongs_to_the_transition_of_its_member(
    offset_eV, n_crossing, tmp_path, monkeypatch
):
    def compute_gap_eV(T):
        return 0.13 * (1 - T / 1300) - 1.0 * K * (T * np.log(T / 1300) - T + 1300)

    melt = Model(lambda T, P, x: FCC.excess(T, P, x) + compute_gap_eV(T))
    offsets_eV = np.array([-offset_eV, offset_eV])
    diagram = make_diagram(tmp_path, monkeypatch, 0.0, melt, offsets_eV)
    exact_K = np.array(
        [brentq(lambda T, x=x: compute_gap_eV(T) + x, 700, 2000) for x in offsets_eV]
    )
    exact = (offsets_eV + K * (exact_K - 1300)) / KJ_MOL_EV
    heat = get_latent_heat(diagram)
    assert diagram.transitions[0].n_crossing == n_crossing
    assert np.ptp(heat.members) == pytest.approx(np.ptp(exact), rel=0.15)
    assert np.ptp(exact) > 1.7 * np.ptp(offsets_eV) / KJ_MOL_EV  # that at the mean's melting point


def test_short_links_give_no_slope_to_the_noise_of_the_second_cumulant(surrogate, tmp_path):  # noqa: F811
    """Harmonic members differ only in entropy, so that all have the latent heat of the mean."""
    fcc, melt = (Gap(members=np.log1p([-x, x])) for x in (0.17, 0.15))
    exact_K = 1000 * 1.2 / (1.2 + 1.5 * (fcc.members - melt.members))
    misses = []
    scores = []
    for seed in range(6):
        path = write_linked(tmp_path / str(seed), more=f"[run]\nseed = {seed}")
        diagram = run_linked(path, fcc, melt)
        (found,) = diagram.transitions
        heat = get_latent_heat(diagram)
        assert (found.n_crossing, found.verdict) == (2, "ok")
        misses += [*(heat.members / heat.mean - 1)]
        scores.append((found.members.std(ddof=1) - exact_K.std(ddof=1)) / found.model_error_noise)
    assert rms(misses) < 0.1
    assert rms(scores) < 2


def test_links_have_a_lower_limit(surrogate, tmp_path):  # noqa: F811
    gap = Gap(members=np.log1p([0.0, 0.29, -0.15, -0.14]))
    (found,) = run_linked(write_linked(tmp_path), gap, gap).transitions
    assert found.reason_kinds == ["far_members"]
    assert found.reasons[0].startswith("member 1 is") and "limit 0.22" in found.reasons[0]


def test_a_phase_without_a_link_has_no_model_error(surrogate, tmp_path):  # noqa: F811
    members = np.array([-0.05, 0.05])
    path = write_linked(tmp_path)
    diagram = run_linked(path, Gap(members=members), Gap(members=members, change=FREEZES))
    (found,) = diagram.transitions
    assert np.isnan(found.model_error) and (found.n_crossing, len(found.members)) == (0, 0)
    assert np.isnan(get_latent_heat(diagram).model_error)
    assert np.isnan(diagram.free_energy("melt", 1000).model_error)
    assert diagram.free_energy("fcc", 1000).model_error > 0
    assert " of 2" not in str(diagram) and "100%" not in str(diagram)
    diagram.to_csv(tmp_path / "a.csv")
    rows = csv.DictReader((tmp_path / "a.csv").read_text().splitlines())
    assert {(x["phase"], x["member_1_eV"] == "nan") for x in rows} == {
        ("fcc", False),
        ("melt", True),
    }


def test_a_steep_shift_is_believed_unless_the_diagram_was_stored_without_distances(
    tmp_path, monkeypatch
):
    offsets_eV = np.array([-0.01, 0.01])
    melt = replace(MELT, offsets=lambda T, *_: offsets_eV - 2e-4 * (T - 1300))
    use(monkeypatch, {"melt": melt, "fcc": replace(FCC, offsets=lambda *_: 0 * offsets_eV)})
    fitted = diagram_of(tmp_path, TWO, RANGE).fitted
    phases = tuple(replace(phase, distances=None) for phase in fitted.data.phases)
    (found,), (stored,) = (
        fitted.transitions,
        Equilibria(replace(fitted.data, phases=phases)).transitions,
    )
    assert (found.n_crossing, stored.n_crossing) == (2, 0)
    assert found.model_error == pytest.approx(offsets_eV.std(ddof=1) / 3e-4, rel=0.06)
    assert stored.model_error == pytest.approx(offsets_eV.std(ddof=1) / 1e-4, rel=0.06)


@pytest.mark.parametrize(
    ("keys", "words"),
    [
        ({"script": "in.pot"}, "a script that lacks the other members"),
        ({"model": "mace_?.model"}, "its own file as model"),
        ({"model": "members.py", "driven_by": 0}, "lists no other as model, no driven_by"),
        ({"model": "a.pt"}, "`quorum import a.pt --member K -o alone.pt`"),
    ],
)
def test_the_advice_fits_the_source_of_the_members(keys, words):
    assert words in advise_on_far_members(PotentialTable(**keys))


def test_a_diagram_without_distances_keeps_the_members_that_meet_a_target():
    diagram = Diagram.load(Path(__file__).parents[2] / "examples/23-ga-as/anchored.json")
    targets = [point for point in diagram.equilibria.anchored.transitions if point.is_target]
    assert [point.n_crossing for point in targets] == [32] * 3
