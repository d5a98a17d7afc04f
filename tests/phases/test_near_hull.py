"""T–x diagrams that begin with their ends, and are sampled only near their hull."""

import re
import signal
from dataclasses import replace
from types import SimpleNamespace

import numpy as np
import pytest
from made_up_phases import (
    Alone,
    K,
    as_groups,
    diagram_of,
    rms,
    use_in_memory,
    use_long_states,
    write,
)
from test_phases_binary import SOLUTIONS, eutectic, molten, regular

from quorum_md import QuorumError
from quorum_md.lammps.stability import BOILS, FREEZES, LOSES_PEAKS, MELTS, SEPARATES
from quorum_md.phases import analyse, run
from quorum_md.phases.execution import workflow as _workflow
from quorum_md.phases.fit.columns import Column
from quorum_md.phases.fit.phase_runs import PhaseRuns
from quorum_md.phases.planning.near_hull import has_first_pass
from quorum_md.phases.planning.refinement import plan_anchors_at_melting
from quorum_md.phases.planning.widening import list_steps_to_threats
from quorum_md.phases.system.grid import State

GOAL = "[goal]\nerror_K = 30\n"
LINE = SOLUTIONS.split("\n")[1] + '\nfcc = { structure = "fcc", formula = "Cu" }'


def make_models(scale=1.0):
    """A eutectic of elements that melt at 1350 and 1230 K, with all energies times a scale."""

    def change_melt(T, P, x):
        if T > 2200 * scale:
            return BOILS
        return FREEZES if T < 1050 * scale * (1 - x * (1 - x)) else ""

    def change_crystal(T, P, x):
        return MELTS if T > scale * (1600 - 1800 * x * (1 - x)) else ""

    melt = molten(0.13 * scale, 1350 * scale, 1230 * scale)
    return {
        "fcc": replace(regular(0.3 * scale), change=change_crystal),
        "melt": replace(melt, change=change_melt),
    }


def list_scores(diagram, scale=1.0):
    exact_K = scale * np.array([eutectic(*make_models().values())[0], 1230, 1350])
    assert [x.verdict for x in diagram.transitions] == ["ok"] * 3
    assert not (diagram.unknown_fields or diagram.shortfalls)
    pairs = zip(diagram.transitions, exact_K, strict=True)
    return [(x.mean - kelvin) / x.sampling_error for x, kelvin in pairs]


@pytest.mark.parametrize("scale", [0.5, pytest.param(2.0, marks=pytest.mark.slow)])
def test_the_ends_come_first_and_correct_a_guess_that_is_twice_off(monkeypatch, tmp_path, scale):
    use_long_states(monkeypatch)
    use_in_memory(monkeypatch, make_models(scale))
    events = as_groups(monkeypatch, 1)
    path = write(tmp_path, SOLUTIONS, "", GOAL)
    run(path, Alone(), report=events.append)
    lines = [x for x in events if isinstance(x, str) and "melts at" in x]
    for line, kelvin in zip(lines, (1350, 1230), strict=True):
        found_K, error_K = map(float, re.findall(r"at (\S+) ± (\S+) K", line)[0])
        assert abs(found_K - scale * kelvin) < 3 * error_K < 0.08 * found_K
    first = [job for x in events[: events.index(lines[0])] if isinstance(x, list) for job in x[0]]
    assert {job.state.fraction for job in first} == {0, 1}
    diagram = analyse(path)
    assert np.abs(list_scores(diagram, scale)).max() < 3
    assert np.divide(diagram.temperatures_K, scale) == pytest.approx([900, 1450], abs=100)
    for job in (x for x in first if x.kind == "anchor"):
        assert job.state in diagram.fitted.get_runs(job.phase).anchors


def test_a_crystal_gets_an_anchor_near_its_melting_point_unless_it_has_one(monkeypatch, tmp_path):
    use_in_memory(monkeypatch, {"fcc": regular(0.0), "melt": molten(0.0, 1300, 700)})
    fitted = diagram_of(tmp_path, LINE, "temperatures_K = [700, 1800]", GOAL).fitted
    assert not plan_anchors_at_melting(fitted)
    anchors = fitted.get_runs("fcc").anchors
    for state in [x for x in anchors if x.temperature_K > 1000]:
        del anchors[state]
    (job,) = plan_anchors_at_melting(fitted)
    assert (job.phase, job.kind) == ("fcc", "anchor") and 1050 < job.state.temperature_K < 1350


def test_a_point_just_beyond_the_last_state_gets_another(monkeypatch, tmp_path):
    use_in_memory(monkeypatch, {"fcc": regular(0.0), "melt": molten(0.0, 1300, 700)})
    fitted = diagram_of(tmp_path, LINE, "temperatures_K = [700, 1800]", GOAL).fitted
    assert not list_steps_to_threats(fitted)
    last = fitted.get_runs("fcc").find_column(0).held[-1]
    moved = replace(fitted.transitions[0], mean=last.temperature_K + 1)
    monkeypatch.setitem(vars(fitted), "transitions", [moved])
    steps = [x.state for x in list_steps_to_threats(fitted) if x.runs.phase.name == "fcc"]
    assert len(steps) == 1 and last < steps[0]


def test_a_melt_on_its_way_down_to_the_range_gets_no_further_anchor():
    hot, warm, cold = (State(kelvin, 0.0, 0.5) for kelvin in (3770.0, 2380.0, 1190.0))
    runs = object.__new__(PhaseRuns)
    runs.phase = SimpleNamespace(is_melt=True, slowness=lambda _: 1)
    runs.store = SimpleNamespace(blocks=lambda *_: [{"recorded_steps": 1000}])
    runs.rungs_K = [1100.0, 1500.0]
    runs.anchors = {hot: None}
    assert runs._prefer_anchors([warm, hot])[0] == hot
    assert runs._prefer_anchors([cold, warm, hot])[0] == cold


@pytest.mark.slow
def test_errors_over_seeds_with_less_than_half_of_the_states(monkeypatch, tmp_path):
    use_in_memory(monkeypatch, make_models())
    scores = []
    heat_scores = []
    for seed in range(8):
        more = f"{GOAL}[run]\nseed = {seed}"
        diagram = diagram_of(tmp_path / str(seed), SOLUTIONS, "temperatures_K = [600, 1450]", more)
        scores += list_scores(diagram)
        heats = [x.computed for x in diagram.comparisons if x.unit == "kJ/mol"]
        for heat, kelvin in zip(heats, (1230, 1350), strict=True):
            heat_scores.append((heat.mean - 1.1 * 8.31446e-3 * kelvin) / heat.sampling_error)
        assert sum(len(x.states) for x in diagram.fitted.all_runs) < 75
    assert 0.6 < rms(scores) < 1.4
    assert 0.6 < rms(heat_scores) < 1.4


def test_members_that_melt_beyond_the_margin_have_the_right_spread(monkeypatch, tmp_path):
    shifts_K = np.array([-190, -60, 60, 190])
    melt = replace(molten(0.0, 1300, 700), offsets=lambda *_: 1.1 * K * shifts_K)
    crystal = replace(regular(0.0), offsets=lambda *_: 0 * shifts_K)
    use_in_memory(monkeypatch, {"fcc": crystal, "melt": melt})
    (point,) = diagram_of(tmp_path, LINE, "temperatures_K = [700, 1800]", GOAL).transitions
    assert point.members - point.mean == pytest.approx(shifts_K, abs=15)
    assert point.verdict == "ok"
    assert point.model_error == pytest.approx(shifts_K.std(ddof=1), rel=0.05)
    states = np.outer(1300 + shifts_K, [1, 0, 0])
    assert not all(phase.has_held(states).all() for phase, _ in point.balance.parts)


def test_a_state_far_from_the_hull_names_the_key_that_samples_it(monkeypatch, tmp_path):
    use_in_memory(monkeypatch, {"fcc": regular(0.0), "melt": molten(0.0, 1300, 700)})
    tables = tmp_path, LINE, "temperatures_K = [700, 1400]"
    far = diagram_of(*tables, GOAL).free_energy("melt", 750, fraction=0.0)
    assert far.verdict == "invalid" and 'states = "all"' in str(far.reasons)
    with pytest.raises(QuorumError, match='"near-hull" or "all"'):
        diagram_of(*tables, '[run]\nstates = "al"')
    asked = analyse(write(*tables, GOAL + '[run]\nstates = "all"'))
    assert asked.transitions and "not finished" in asked.shortfalls[0]
    whole = diagram_of(*tables, GOAL + '[run]\nstates = "all"')
    assert whole.free_energy("melt", 750, fraction=0.0).verdict == "ok"


def test_a_raised_range_keeps_the_results_until_it_has_run(monkeypatch, tmp_path):
    use_in_memory(monkeypatch, {"fcc": regular(0.0), "melt": molten(0.0, 1300, 700)})
    (before,) = diagram_of(tmp_path, LINE, "temperatures_K = [1100, 1380]", GOAL).transitions
    raised = analyse(write(tmp_path, LINE, "temperatures_K = [1100, 1700]", GOAL))
    assert raised.transitions[0].mean == pytest.approx(before.mean, abs=1)
    assert "not finished" in raised.shortfalls[0]


@pytest.mark.slow
def test_a_run_that_stops_after_any_round_calls_nothing_wrong_ok(monkeypatch, tmp_path):
    use_in_memory(monkeypatch, make_models())
    path = write(tmp_path, SOLUTIONS, "temperatures_K = [900, 1450]", GOAL)
    run_round = _workflow.Workflow._run_round
    monkeypatch.setattr(_workflow.Workflow, "_run_round", lambda *x: not run_round(*x))
    exact_K = np.array([eutectic(*make_models().values())[0], 1230, 1350])
    are_unfinished = []
    while run(path, Alone()):
        diagram = analyse(path)
        are_unfinished.append("not finished" in str(diagram.shortfalls))
        for point in (x for x in diagram.transitions if x.verdict == "ok"):
            assert np.abs(exact_K - point.mean).min() < 3.5 * point.sampling_error
    assert len(are_unfinished) > 4 and all(are_unfinished[:-1])
    assert np.abs(list_scores(analyse(path))).max() < 3


def test_a_signal_while_the_range_is_changed_stops_the_run(monkeypatch, tmp_path):
    use_in_memory(monkeypatch, make_models(0.5))

    def report(line):
        if "continuing from" in line:
            signal.raise_signal(signal.SIGUSR1)

    assert run(write(tmp_path, SOLUTIONS, "", GOAL), Alone(), report=report) == 3


def test_default_goals_get_four_times_the_steps_of_the_first_pass(monkeypatch, tmp_path):
    """Cycles that scatter so much would need several times these steps."""
    models = {"fcc": regular(0.0), "melt": molten(0.0, 1300, 700)}
    use_in_memory(monkeypatch, {k: replace(x, jumps_eV=0.004) for k, x in models.items()})
    diagram = diagram_of(tmp_path, LINE, "temperatures_K = [1200, 1380]")
    all_runs = diagram.fitted.all_runs
    first_steps = sum(x.first_steps for x in all_runs)
    assert 3.9 < sum(x.steps for x in all_runs) / first_steps < 4.2
    assert diagram.transitions[0].sampling_error > 0.005 * 1300 and not diagram.shortfalls
    assert any("give error_K" in note for note in diagram.notes)


def test_a_spent_budget_is_named_and_a_wider_range_keeps_all_runs(monkeypatch, tmp_path):
    use_long_states(monkeypatch)
    use_in_memory(monkeypatch, make_models(0.5))
    cut = diagram_of(tmp_path, SOLUTIONS, "", GOAL + "most_steps = 1")
    assert "covered all melting; raise most_steps" in cut.shortfalls[0]
    wider = analyse(write(tmp_path, SOLUTIONS, "temperatures_K = [400, 800]", GOAL))
    before, after = ([{*x.anchors} for x in y.fitted.all_runs] for y in (cut, wider))
    assert before == after


def test_a_folder_that_single_phases_have_begun_has_all_states(monkeypatch, tmp_path):
    use_in_memory(monkeypatch, {"fcc": regular(0.0), "melt": molten(0.0, 1300, 700)})
    path = write(tmp_path, LINE, "temperatures_K = [1200, 1380]", GOAL)
    for name in ("fcc", "melt"):
        run(path, Alone(), only=name)
    assert has_first_pass(analyse(path).fitted)


@pytest.mark.parametrize(
    ("changes", "kelvin", "may_bisect", "expected"),
    [
        ({}, 5, True, None),
        ({}, 7.5, True, 8),
        ({}, 11, True, 8),  # in two equal steps
        ({}, 0.1, True, 1),
        ({9: MELTS}, 10, True, 7),
        ({9: MELTS}, 10, False, None),
        ({6: MELTS}, 10, True, None),
        ({7: SEPARATES}, 7, False, 8),
        ({7: SEPARATES, 8: SEPARATES}, 9, True, 6),
    ],
)
def test_the_next_state_of_a_column(changes, kelvin, may_bisect, expected):
    states = {k: State(k, 0, 0.5) for k in range(1, 13)}
    failed = {states[k]: change for k, change in changes.items()}
    column = Column([*states.values()], [states[5]], failed, passes_odd=True)
    assert column.find_next(kelvin, 4, may_bisect) == states.get(expected)


def test_a_stranded_part_of_a_solution_gets_its_own_free_energy(monkeypatch, tmp_path):
    """An hcp above the hull lasts near copper and near silver, but not in between or at x = 1."""

    def change(T, P, x):
        return MELTS if T > 1500 else "" if x < 0.05 or 0.85 < x < 1 else LOSES_PEAKS

    models = make_models()
    fcc = models["fcc"]
    hcp = replace(fcc, excess=lambda T, P, x: fcc.excess(T, P, x) + 0.03 + 0.1 * x, change=change)
    use_in_memory(monkeypatch, models | {"hcp": hcp})
    line = 'hcp = { structure = "hcp", formula = "CuAg", fractions = [0, 1] }'
    state = "temperatures_K = [900, 1450]"
    diagram = diagram_of(tmp_path, f"{SOLUTIONS}\n{line}", state, f'{GOAL}[run]\nstates = "all"')
    hcp_eV, fcc_eV = (diagram.free_energy(name, 1000, fraction=0.97) for name in ("hcp", "fcc"))
    assert abs(hcp_eV.mean - fcc_eV.mean - 0.127) < 3 * hcp_eV.sampling_error < 0.01
    assert np.abs(list_scores(diagram)).max() < 3


def test_a_melt_that_separates_gets_full_mixed_states(monkeypatch, tmp_path):
    models = make_models()
    change = models["melt"].change
    models["melt"] = replace(
        models["melt"], change=lambda T, P, x: SEPARATES if x == 0.5 else change(T, P, x)
    )
    use_in_memory(monkeypatch, models)
    path = write(tmp_path, SOLUTIONS, "temperatures_K = [900, 1450]", GOAL)
    run(path, Alone())
    states = analyse(path).fitted.get_runs("melt").states
    steps = [means.steps for state, means in states.items() if 0 < state.fraction < 1]
    assert len(steps) > 5 and min(steps) >= 1000
