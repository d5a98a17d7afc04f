"""Far members run by themselves: their links, their plan and their results, against exact ones."""

from collections import Counter
from dataclasses import replace

import numpy as np
import pytest
from made_up_members import Committee, use
from made_up_phases import Alone, K, diagram_of, rms, write
from scipy.optimize import brentq, fsolve
from scipy.special import expit
from test_links import Gap, run_linked, write_linked
from test_phases_binary import SOLUTIONS, molten, potentials, regular
from test_phases_estimates import FCC, MELT, RANGE, TWO

from quorum_md import Diagram
from quorum_md.cli import main
from quorum_md.lammps.stability import DOES_NOT_FLOW, FREEZES, MELTS
from quorum_md.phases import analyse, run
from quorum_md.phases.fit.link.member_estimate import estimate_member
from quorum_md.phases.fit.link.member_term import sum_member_costs
from quorum_md.phases.output.report import numbers
from quorum_md.phases.planning import job_kinds
from quorum_md.phases.planning.budget import count_steps_left
from quorum_md.phases.sampling.box import StoppedError
from quorum_md.phases.sampling.link_run import BACKWARD, FORWARD
from quorum_md.units import EV_A3_GPA, KJ_MOL_EV

UNIT_EV = K * 1300 * 1.5**0.5  # the spread of the gap of one atom that gives ε = 1 at 1300 K
DISTANCES = np.array([0.1, 0.5, 0.45])
N = 200


def make_models(unseen_eV=(0, 0.012, -0.010), **keys):
    """Return a crystal and a melt, whose members 1 and 2 are far and have a further entropy."""
    unseen_eV = np.array(unseen_eV)
    common = {"offsets": lambda *_: np.array([0.1, -0.3, 0.2]), "spread_eV": UNIT_EV * DISTANCES}

    def compute_unseen_eV(T, P, x):
        return unseen_eV * (2 - T / 1300 + 0.1 * P)

    melt = Committee(MELT.excess, friction_eV=4.0, unseen=compute_unseen_eV, **common)
    return {"fcc": Committee(FCC.excess, **common), "melt": replace(melt, **keys)}


def solve_members_K(models, pressure_GPa=0.0):
    pairs = ([models[name].isolate(k).excess for name in ("fcc", "melt")] for k in range(3))
    return np.array(
        [
            brentq(lambda T, a=a, b=b: b(T, pressure_GPa, 0) - a(T, pressure_GPa, 0), 500, 2500)
            for a, b in pairs
        ]
    )


def solve_eutectic_K(crystal, melt):
    def compute_gaps_eV(unknowns):
        kelvin = 1000 * unknowns[0]
        left, middle, right = expit(unknowns[1:])
        of_melt = potentials(melt, kelvin, middle)
        return np.ravel([potentials(crystal, kelvin, x) - of_melt for x in (left, right)])

    return 1000 * fsolve(compute_gaps_eV, [1.0, -3.0, 0.3, 3.0])[0]


def list_jobs(folder):
    return sorted(f"{x.parts[-3]} {x.parts[-2][7]}" for x in folder.glob("*/*/member-*/*.npz"))


def measure_share(diagram):
    all_runs = diagram.fitted.all_runs
    return sum(map(sum_member_costs, all_runs)) / sum(runs.steps for runs in all_runs)


def read_words(diagram):
    return " ".join(str(diagram).split())


def draw_harmonic_block(generator, springs, ratio):
    """Link springs at 1200 K to unit springs at 1000 K and 2 GPa, in a box that is strained."""
    block = {"state": np.array([1000.0, 2.0, 0.0]), "member_K": 1200.0, "volume_ratio": ratio}
    strained = springs * ratio ** (2 / 3)
    for side, variances, n_rows in ((FORWARD, 1000, 20), (BACKWARD, 1200 / strained, 60)):
        squares_eV = K * variances * generator.normal(size=(n_rows, 3 * N)) ** 2 / 2
        block[side + "member_eV"] = squares_eV @ strained
        block[side + "sampled_eV"] = squares_eV.sum(axis=1)
        block[side + "volume_A3"] = np.full(n_rows, 12.0 * N)
    return block


@pytest.mark.parametrize(("stiffer", "ratio"), [(0.5, 1.0), (0.2, 1.15)])
def test_a_link_has_the_exact_free_energy_and_its_error(stiffer, ratio):
    generator = np.random.default_rng(0)
    springs = np.exp(stiffer + 0.2 * np.linspace(-1.73, 1.73, 3 * N))
    exact = 1.5 * (stiffer - np.log(1.2)) + 24 / EV_A3_GPA / K * (ratio / 1200 - 1 / 1000)
    blocks = (draw_harmonic_block(generator, springs, ratio) for _ in range(150))
    links = [estimate_member(block, N) for block in blocks]
    values, errors = np.transpose([link.difference for link in links])
    assert abs(np.mean(values - exact)) < 0.3 * errors.mean()
    assert 0.65 < rms((values - exact) / errors) < 1.2
    assert not any(link.fault for link in links)


def test_far_members_have_their_own_melting_points_and_latent_heats(tmp_path, monkeypatch):
    use(monkeypatch, models := make_models())
    exact_K = solve_members_K(models)
    exact_heats = (0.13 + 0.4 * K * (exact_K - 1300) + np.array([0, 0.024, -0.02])) / KJ_MOL_EV
    scores = []
    heat_scores = []
    for seed in range(5):
        diagram = diagram_of(tmp_path / str(seed), TWO, RANGE, f"[run]\nseed = {seed}")
        (found,) = diagram.transitions
        assert (found.verdict, found.n_crossing) == ("ok", 3)
        assert found.model_error == pytest.approx(exact_K.std(ddof=1), rel=0.15)
        heat = diagram.comparisons[1].computed
        heat_scores += [*(heat.members - exact_heats) / heat.model_error_noise]
        assert {*list_jobs(tmp_path / str(seed))} == {"fcc 1", "fcc 2", "melt 1", "melt 2"}
        misses_K = found.members - found.mean - (exact_K - 1300)
        scores += [*misses_K / found.model_error_noise]
    assert 0.5 < rms(scores) < 1.5
    assert 0.4 < rms(heat_scores) < 1.5 and heat.model_error_noise < 0.7
    assert "members 1 and 2 are taken from their own runs" in read_words(diagram)
    diagram.save(tmp_path / "a.json")
    assert str(Diagram.load(tmp_path / "a.json")) == str(diagram)
    links = numbers(diagram.fitted)["phases"]["melt"]["member_links"]
    assert {(link["member"], link["fault"]) for link in links} == {(1, None), (2, None)}
    assert [link["distance"] for link in links] == pytest.approx([0.25] * len(links), abs=0.07)


def test_a_member_that_melts_beyond_the_range_is_run_there(tmp_path, monkeypatch):
    use(monkeypatch, models := make_models((0, 0.055, -0.028)))
    exact_K = solve_members_K(models)
    diagram = diagram_of(tmp_path, TWO, RANGE)
    (found,) = diagram.transitions
    assert exact_K[1] > 1650 and exact_K[2] < 1000
    assert found.verdict == "ok"
    assert found.members == pytest.approx(exact_K, rel=0.025)
    assert measure_share(diagram) <= 0.25


def test_a_member_without_the_transition_is_named(tmp_path, monkeypatch):
    """Its melt has the entropy of its crystal, and first order would still give it a number."""

    def compute_unseen_eV(T, P, x):
        return np.array([0, 0, 0.012 + 1e-4 * (T - 1300)])

    use(monkeypatch, make_models(unseen=compute_unseen_eV))
    (found,) = diagram_of(tmp_path, TWO, RANGE).transitions
    assert found.n_crossing == 2 and found.reason_kinds == ["far_members"]
    assert "for member 2" in found.reasons[0]
    assert found.members[1] == pytest.approx(1300, abs=25)


def test_a_member_is_linked_to_the_potential_that_drives(tmp_path, monkeypatch):
    use(monkeypatch, models := make_models())
    draw = job_kinds.run_state
    monkeypatch.setattr(job_kinds, "run_state", lambda *job: draw(*job) | {"needs_centring": True})
    (found,) = diagram_of(tmp_path, TWO, RANGE).transitions
    error_K = np.hypot(found.model_error_noise, found.sampling_error)
    assert found.members == pytest.approx(solve_members_K(models), abs=2.5 * error_K)
    assert error_K < 20
    assert "far_members" not in found.reason_kinds


def test_a_member_is_linked_to_a_surrogate(tmp_path, monkeypatch):
    """The potential has another entropy of fusion than its surrogate, and so have its members."""
    gaps = {"fcc": Gap(members=np.log1p([-0.3, 0.3])), "melt": Gap(stiffer=0.03)}
    gaps["melt"].members = gaps["fcc"].members
    plain = {"offsets": lambda *_: np.zeros(2)}
    melt = Committee(lambda T, P, x: 1.2 * K * (1000 - T), **plain)
    melt.unseen = lambda T, P, x: K * T * np.array([0.15, -0.06])
    use(monkeypatch, {"fcc": Committee(lambda T, P, x: 0 * x, **plain), "melt": melt})
    (found,) = run_linked(write_linked(tmp_path), *gaps.values()).transitions
    assert found.verdict == "ok"
    assert found.mean == pytest.approx(1200 / 1.155, abs=15)
    assert found.members == pytest.approx(1200 / np.array([1.05, 1.26]), abs=20)


def test_a_crystal_that_melts_is_tried_colder(tmp_path, monkeypatch):
    models = make_models((0, 0.012, -0.018))
    exact_K = solve_members_K(models)

    def melt_early(member, kelvin):
        return MELTS if kelvin > 1.15 * exact_K[member] else ""

    use(monkeypatch, models | {"fcc": replace(models["fcc"], member_change=melt_early)})
    (found,) = diagram_of(tmp_path, TWO, RANGE).transitions
    assert list_jobs(tmp_path).count("fcc 2") > 1
    assert found.verdict == "ok"
    assert found.members == pytest.approx(exact_K, rel=0.02)


@pytest.mark.parametrize(
    ("keys", "words"),
    [
        ({"member_change": lambda member, _: DOES_NOT_FLOW if member == 2 else ""}, "not flow"),
        ({"link_distance": 0.9}, "temperature and volume (limit 0.7)"),
        ({"hidden_kT": 0.2}, "its frames and the sampled ones disagree"),
    ],
)
def test_a_member_whose_link_fails_is_named(keys, words, tmp_path, monkeypatch):
    use(monkeypatch, make_models(**keys))
    diagram = diagram_of(tmp_path, TWO, RANGE)
    (found,) = diagram.transitions
    assert (found.verdict, {*found.reason_kinds}) == ("doubtful", {"far_members"})
    (reason,) = (x for x in found.reasons if x.startswith("member 2 is"))
    assert "failed in melt" in reason and words in reason
    assert 1100 < found.members[2] < 1500  # it stays reweighted
    assert not diagram.shortfalls and 2 not in diagram.fitted.linked_members
    assert diagram.free_energy("fcc", 1300).verdict == "ok"
    assert list_jobs(tmp_path).count("melt 2") <= 3


def test_noisy_links_are_repeated_within_their_share_and_then_doubted(tmp_path, monkeypatch):
    models = make_models((0, 0.002, -0.002), link_distance=0.55)
    use(monkeypatch, models | {"fcc": replace(models["fcc"], link_distance=0.55)})
    diagram = diagram_of(tmp_path, TWO, RANGE, "[run]\nseed = 0")
    assert len(list_jobs(tmp_path)) > 4
    assert 0.2 < measure_share(diagram) <= 0.25
    (reason,) = diagram.transitions[0].reason_details
    assert reason.kind == "far_members" and "uncertain by" in reason.fact


def test_a_stopped_run_resumes_with_the_links_that_it_lacks(tmp_path, monkeypatch, capsys):
    use(monkeypatch, make_models())
    whole = diagram_of(tmp_path / "whole", TWO, RANGE)
    draw = job_kinds.run_member

    def stop_at_third_link(*arguments, **keys):
        if len(list_jobs(tmp_path)) == 2:
            raise StoppedError
        return draw(*arguments, **keys)

    path = write(tmp_path, TWO, RANGE)
    monkeypatch.setattr(job_kinds, "run_member", stop_at_third_link)
    assert run(path, Alone()) == 3
    stopped = analyse(path)
    assert stopped.transitions[0].reason_kinds == ["far_members"]
    main(["phases", path, "--status"])
    status = " ".join(capsys.readouterr().out.split())
    assert "Some runs of far members have not run" in status
    assert "in fcc, the own runs of members 1 and 2 have taken 1922 steps" in status
    monkeypatch.setattr(job_kinds, "run_member", draw)
    assert run(path, Alone()) == 0
    assert analyse(path).transitions[0].members == pytest.approx(
        whole.transitions[0].members, abs=5
    )
    # the new plan sees the links that have ended, and may need fewer further ones
    resumed, all_jobs = (Counter(list_jobs(x)) for x in (tmp_path, tmp_path / "whole"))
    assert resumed.keys() == all_jobs.keys() and resumed <= all_jobs


def test_links_count_against_most_steps(tmp_path, monkeypatch):
    use(monkeypatch, make_models())
    all_runs = diagram_of(tmp_path / "all", TWO, RANGE).fitted.all_runs
    n_steps = sum(runs.steps for runs in all_runs)
    n_linked = sum(np.load(x)["steps"] for x in tmp_path.glob("all/*/*/member-*/*.npz"))
    assert n_linked >= 4 * 961
    most_steps = all_runs[0].system.file.settings.goal.most_steps
    assert count_steps_left(all_runs) == most_steps - n_steps - n_linked
    (found,) = diagram_of(tmp_path / "few", TWO, RANGE, "[goal]\nmost_steps = 5000").transitions
    assert found.reason_kinds == ["far_members"] and not list_jobs(tmp_path / "few")


def test_a_melting_line_has_the_members_at_all_pressures(tmp_path, monkeypatch):
    use(monkeypatch, models := make_models())
    diagram = diagram_of(tmp_path, TWO, "temperatures_K = [1100, 1750]\npressure_GPa = [0, 8]")
    assert len(diagram.transitions) == 9
    for point in diagram.transitions:
        assert point.verdict == "ok"
        assert point.members == pytest.approx(solve_members_K(models, point.pressure_GPa), rel=0.02)
    assert measure_share(diagram) <= 0.25


@pytest.mark.slow
def test_a_binary_has_the_members_at_its_ends_and_at_its_eutectic(tmp_path, monkeypatch):
    common = {"offsets": lambda T, P, x: np.array([-0.1, 0.1]) * x, "spread_eV": 0.45 * UNIT_EV}
    crystal = Committee(
        regular(0.3).excess,
        lambda T, P, x: MELTS if T > 1600 - 1800 * x * (1 - x) else "",
        **common,
    )
    melt = Committee(
        molten(0.13, 1350, 1230).excess,
        lambda T, P, x: FREEZES if T < 1100 - 1100 * x * (1 - x) else "",
        unseen=lambda T, P, x: np.array([-1, 1]) * (0.008 - 0.016 * x + 0.025 * x * (1 - x)),
        **common,
    )
    use(monkeypatch, {"fcc": crystal, "melt": melt})
    diagram = diagram_of(tmp_path, SOLUTIONS, "temperatures_K = [800, 1450]")
    exact = [
        [solve_eutectic_K(crystal.isolate(k), melt.isolate(k)) for k in range(2)],
        1230 + np.array([0.008, -0.008]) / (1.1 * K),
        1350 + np.array([-0.008, 0.008]) / (1.1 * K),
    ]
    for point, exact_K in zip(diagram.transitions, exact, strict=True):
        assert not point.reasons
        assert point.members == pytest.approx(exact_K, abs=22)
    assert {end.verdict for line in diagram.tie_lines(1150) for end in line.fractions} == {"ok"}
    assert measure_share(diagram) <= 0.25
