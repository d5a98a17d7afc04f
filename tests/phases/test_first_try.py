"""T–x diagrams whose ranges are left to the run: no work in vain, and no needless doubt."""

from dataclasses import replace

import numpy as np
import pytest
from made_up_phases import Alone, K, Model, diagram_of, use_in_memory, use_long_states, write
from scipy.optimize import fsolve
from test_phases_binary import molten, potentials, regular
from test_phases_extrapolation import COMPOUND, MELT, PURE, shift_ends

from quorum_md.diagram.bases import Constant
from quorum_md.diagram.boundaries.continuation import advise_on_end, continue_phase
from quorum_md.diagram.boundaries.fields import trace_regions
from quorum_md.diagram.boundaries.hull import Field, Hulls
from quorum_md.diagram.correction import Term
from quorum_md.diagram.output.regions import keep_known, mark_vague
from quorum_md.diagram.surface import Surface, make_states
from quorum_md.lammps.stability import MELTS, SHEARS
from quorum_md.phases import analyse, run
from quorum_md.phases.execution import preparation as _preparation
from quorum_md.phases.execution import runner as _runner
from quorum_md.phases.fit import supercooled
from quorum_md.phases.fit.free_energy import PhaseFit
from quorum_md.phases.planning.candidates import estimate_heights_eV
from quorum_md.phases.planning.goals import list_error_targets
from quorum_md.phases.planning.ranges import begin_search_at
from quorum_md.phases.planning.refinement import further_jobs
from quorum_md.phases.planning.widening import is_solid

GOAL = "[goal]\nerror_K = 30\n"
FCC = 'fcc = { structure = "fcc", formula = "CuAg", fractions = [0, 1] }\n'
BCC = FCC.replace("fcc", "bcc")
COPPER = 'fcc = { structure = "fcc", formula = "Cu" }\n'
LENS = {"fcc": regular(0.0), "melt": molten(0.0, 1400, 1300)}


def assert_lens(diagram):
    assert not (diagram.unknown_fields or diagram.shortfalls)
    points = [x for x in diagram.transitions if x.kind == "transition"]
    for point, exact_K in zip(points, (1300, 1400), strict=True):
        assert point.verdict == "ok" and abs(point.mean - exact_K) < 3 * point.sampling_error


def test_a_metastable_compound_does_not_draw_the_range_down(monkeypatch, tmp_path):
    def compute_excess_eV(T, P, x):
        return LENS["melt"].excess(T, P, 0.5) - K * T * np.log(2) + 2 * K * (T - 700)

    use_in_memory(monkeypatch, LENS | {"B2": Model(compute_excess_eV)})
    diagram = diagram_of(tmp_path, FCC + COMPOUND + MELT, "", GOAL)
    assert_lens(diagram)
    assert diagram.temperatures_K[0] > 1050
    assert min(diagram.fitted.get_runs("melt").states).temperature_K > 1000


@pytest.mark.parametrize("limit_K", [340, np.inf], ids=["it melts", "it stays superheated"])
def test_an_element_that_melts_far_below_the_guess_is_among_the_first_results(
    monkeypatch, tmp_path, limit_K
):
    silver = replace(regular(0.0), change=lambda T, P, x: MELTS if T > limit_K else "")
    use_long_states(monkeypatch)
    use_in_memory(monkeypatch, {"Cu": regular(0.0), "Ag": silver, "melt": molten(0.0, 1400, 290)})
    lines = []
    run(write(tmp_path, PURE + MELT, "", GOAL + "most_steps = 1"), Alone(), report=lines.append)
    (words,) = (x.split() for x in lines if x.startswith("first estimate: Ag"))
    assert abs(float(words[5]) - 290) < 3 * float(words[7]) < 40


def test_the_range_of_a_committee_leaves_room_below_its_eutectic(monkeypatch, tmp_path):
    """A correction to DFT would otherwise move the point out of the diagram."""
    models = {"Cu": regular(0.0), "Ag": regular(0.0), "melt": molten(0.0, 1300, 1300)}
    use_in_memory(
        monkeypatch, {k: replace(x, offsets=lambda *_: np.zeros(4)) for k, x in models.items()}
    )
    exact_K = 1300 / (1 + np.log(2) / 1.1)
    begin_search_at(tmp_path / "phases", round(0.985 * exact_K), 1400)
    diagram = diagram_of(tmp_path, PURE + MELT, "", GOAL + "[run]\natoms = 4000")
    assert diagram.transitions[0].mean == pytest.approx(exact_K, rel=0.01)
    assert diagram.temperatures_K[0] < 0.95 * exact_K and diagram.temperatures_K[1] == 1400


def test_a_deep_eutectic_keeps_the_cold_melts_on_both_sides(monkeypatch, tmp_path):
    """At x = 0.5 and 0.65, these lie 200 K below their own liquidus."""
    melt = molten(-0.35, 2200, 1500)
    use_in_memory(monkeypatch, {"Cu": regular(0.0), "Ag": regular(0.0), "melt": melt})
    monkeypatch.setattr(supercooled, "misfit_of", lambda *_: np.inf)
    more = GOAL + '[run]\nstates = "all"'
    (point,) = diagram_of(tmp_path, PURE + MELT, "temperatures_K = [480, 1000]", more).transitions

    def compute_gaps_eV(state):
        return potentials(melt, *state) - regular(0.0).excess(state[0], 0, np.array([0, 1]))

    exact_K = fsolve(compute_gaps_eV, [550, 0.57])[0]
    assert point.verdict == "ok" and abs(point.mean - exact_K) < 3 * point.sampling_error


def test_a_narrow_solution_widens_before_the_melt_is_cooled_into_the_gap(monkeypatch, tmp_path):
    use_in_memory(monkeypatch, LENS)
    facts = _runner.checked_facts(None)
    checked = []
    monkeypatch.setattr(_runner, "checked_facts", lambda x: checked.append(x) or facts)
    narrow = FCC.replace("1]", "0.2], widen = true")
    path = write(tmp_path, narrow + MELT, "temperatures_K = [700, 1500]", GOAL)
    passes = []
    run(path, Alone(), after_pass=lambda: passes.append(1))
    diagram = analyse(path)
    assert_lens(diagram)
    assert min(diagram.fitted.get_runs("melt").states).temperature_K > 1000
    assert len(checked) == 2 and len(passes) < 2
    assert "fcc from x = 0 to 1" in (tmp_path / "phases" / "events.log").read_text()


def test_two_solutions_of_a_search_that_meet_become_one(monkeypatch, tmp_path):
    use_in_memory(monkeypatch, LENS | dict.fromkeys(("Cu-fcc", "Ag-fcc"), LENS["fcc"]))
    (tmp_path / "phases" / "search").mkdir(parents=True)
    phases = "Cu-" + FCC.replace("0, 1]", "0, 0.35], widen = true")
    phases += "Ag-" + FCC.replace("0, 1]", "0.65, 1], widen = true")
    diagram = diagram_of(tmp_path, phases + MELT, "temperatures_K = [1200, 1500]", GOAL)
    assert_lens(diagram)
    assert diagram.phases == ("Ag-fcc", "melt", "Cu-fcc")
    assert "Ag-fcc includes Cu-fcc, as both are one solution" in diagram.notes


def test_a_far_phase_does_not_threaten_a_very_short_tie_line(monkeypatch, tmp_path):
    use_long_states(monkeypatch)
    use_in_memory(monkeypatch, LENS | {"bcc": shift_ends(regular(0.0), 0.02, 0.02)})
    diagram = diagram_of(tmp_path, FCC + BCC + MELT, "temperatures_K = [1200, 1500]", GOAL)
    low_K, *_, high_K = (x.mean for x in diagram.transitions)
    for kelvin in np.linspace(low_K + 0.3, high_K - 0.3, 9):
        (line,) = diagram.tie_lines(kelvin)
        assert [x.verdict for x in line.fractions] == ["ok", "ok"]


def test_a_field_is_grey_only_if_its_error_spans_both_axes(monkeypatch, tmp_path):
    use_in_memory(monkeypatch, LENS)
    runs = diagram_of(tmp_path, COPPER + MELT, "temperatures_K = [1300, 1500]", GOAL).fitted
    crystal, melt = runs.free_energies
    grid = np.linspace(1300, 1500, 41), np.linspace(0, 1, 101)
    for error_eV, is_grey in ((0.003, False), (0.3, True)):
        term = Term("offset", "offset", Surface(Constant(1.0), np.zeros(1), np.array([[error_eV]])))
        hulls = Hulls(runs.domain, [replace(crystal, own_terms=(*crystal.own_terms, term)), melt])
        regions = trace_regions(hulls)
        is_vague = mark_vague(hulls, regions, *grid)
        assert is_vague[5, 3] == is_grey and not is_vague[:, 20:].any()
        assert any(len(x.phases) == 2 for x in keep_known(regions, *grid, is_vague)) != is_grey


def test_wider_fractions_are_no_advice_beyond_a_column_that_has_failed(monkeypatch, tmp_path):
    crystal = replace(regular(0.0), change=lambda T, P, x: SHEARS if x > 0.15 else "")
    use_in_memory(monkeypatch, {"fcc": crystal})
    diagram = diagram_of(tmp_path, FCC.replace("1]", "0.2]"), "temperatures_K = [800, 850]", GOAL)
    assert advise_on_end(diagram.fitted.phase("fcc"), 0.3).startswith("add the phase")


def test_without_a_range_and_a_goal_only_the_melting_is_refined(monkeypatch, tmp_path):
    use_in_memory(monkeypatch, LENS | {"bcc": shift_ends(regular(0.0), 0.01, -0.01)})

    def count_solid_targets(diagram):
        targets = list_error_targets(diagram.fitted)
        assert targets
        return sum("melt" not in x.balance.stencils for x in targets)

    phases = FCC + BCC + MELT
    diagram = diagram_of(tmp_path, phases, "")
    assert not count_solid_targets(diagram)
    (line,) = diagram.tie_lines(1250)
    exact = 1 / (1 + np.exp(np.array([0.01, -0.01]) / (K * 1250)))
    assert all(
        abs(x.mean - y) < 3 * x.sampling_error for x, y in zip(line.fractions, exact, strict=True)
    )
    assert count_solid_targets(analyse(write(tmp_path, phases, "", GOAL)))
    given = f"temperatures_K = {[*diagram.temperatures_K]}"
    assert count_solid_targets(analyse(write(tmp_path, phases, given)))
    row = [Field(2, 0.0, 0.1), Field(0, 0.2, 0.4), Field(1, 0.5, 1.0)]
    are_solid = [is_solid(diagram.fitted.binary.hulls, row, x) for x in (0.15, 0.2, 0.4, 1.0)]
    assert are_solid == [False, False, True, True]


def test_a_small_melt_and_the_limit_of_steps_are_named_in_time(monkeypatch, tmp_path):
    use_in_memory(monkeypatch, LENS)
    phases = COPPER + 'melt = { melt = "Cu", atoms = 96 }'
    path = write(
        tmp_path, phases, "temperatures_K = [1300, 1500]", "[goal]\nerror_K = 1\nmost_steps = 25000"
    )
    assert "atoms = 200" in _preparation.describe_input(path, Alone())[-1]
    lines = []
    run(path, Alone(), report=lines.append)
    assert "atoms = 200" in lines[0]
    words = next(x.split() for x in lines if x.startswith("after"))
    assert int(words[1]) + int(words[-1]) == 25000


def test_a_doubt_is_tested_before_the_goals_take_all_steps(monkeypatch, tmp_path):
    use_in_memory(monkeypatch, LENS)
    runs = diagram_of(tmp_path, COPPER + MELT, "temperatures_K = [1300, 1500]", GOAL).fitted
    monkeypatch.setattr(PhaseFit, "is_uneven", property(lambda x: x.name == "melt"))
    jobs, _ = further_jobs(runs, [x._replace(goal=x.error / 2) for x in list_error_targets(runs)])
    assert {x.phase for x in jobs} == {"melt"}
    assert {x.state for x in jobs} == {*runs.get_runs("melt").states}


def test_a_candidate_is_not_judged_by_a_polynomial_far_from_its_states(monkeypatch, tmp_path):
    """The candidate is the crystal itself, which has run only at the cold end of the range."""
    crystal = Model(lambda T, P, x: regular(0.0).excess(T, P, x) - 0.002 * np.cos(T / 40))
    models = {"fcc": crystal, "melt": molten(0.0, 750, 500)}
    use_in_memory(monkeypatch, models)
    runs = diagram_of(tmp_path, COPPER + MELT, "temperatures_K = [700, 2000]", GOAL).fitted
    phase_runs = runs.get_runs("fcc")
    kelvins, heights_eV, _ = estimate_heights_eV(
        runs, phase_runs, runs.phase("fcc"), max(phase_runs.states)
    )
    hottest = make_states(kelvins[-1], 0, 0)
    continued_eV = continue_phase(runs.phase("fcc"), (0, 0))(hottest)
    assert abs(runs.phase("fcc")(hottest) - continued_eV) > 0.1
    assert heights_eV[-1] == pytest.approx(continued_eV - runs.phase("melt")(hottest), abs=1e-3)
