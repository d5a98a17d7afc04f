"""T–x diagrams whose phases end too soon: nothing is wrong and ok, and ranges are extended."""

from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace

import numpy as np
import pytest
from made_up_dft import MadeUpDft
from made_up_ordered import B2, Ordered, antisites_eV, use_ordered
from made_up_phases import Alone, K, Model, diagram_of, rms, use_in_memory, use_long_states, write
from scipy.optimize import brentq, fsolve
from test_phases_binary import molten, potentials, regular
from test_phases_dft import changed, dft, drawn_sample, ignore_deficits
from test_phases_loop import prepare, run_phases  # noqa: F401

from quorum_md import Diagram, QuorumError
from quorum_md import phases as workflow
from quorum_md.base.files import read_json, write_json
from quorum_md.diagram.boundaries.continuation import continue_phase
from quorum_md.diagram.combination import LinearCombination
from quorum_md.diagram.domain import HELD, NEAR, OUTSIDE, SampledRange
from quorum_md.diagram.surface import make_states
from quorum_md.lammps.stability import BOILS, DOES_NOT_FLOW, MELTS, ORDERS, SEPARATES, SHEARS, Watch
from quorum_md.learning.diagrams.free_energies import read_widened_fractions
from quorum_md.phases import analyse
from quorum_md.phases.fit.phase_runs import PhaseRuns
from quorum_md.phases.planning import ranges as _advice
from quorum_md.phases.planning import rules
from quorum_md.phases.planning.widening import step_outwards
from quorum_md.phases.sampling.chemistry.swaps import NO_SWAPS
from quorum_md.phases.search.search import read_system
from quorum_md.phases.system import system as _system
from quorum_md.verification import correction, phase_cells, verify_transitions

PURE = "".join(f'{x} = {{ structure = "fcc", formula = "{x}" }}\n' for x in ("Cu", "Ag"))
MELT = 'melt = { melt = "CuAg", fractions = [0, 1] }\n'
CRYSTALS = {"Cu": regular(0.0), "Ag": regular(0.0)}
LIQUID = molten(0.0, 1350, 1280)
VISCOUS = replace(LIQUID, change=lambda T, P, x: DOES_NOT_FLOW if T < 1050 else "")


@pytest.fixture
def run(monkeypatch, tmp_path):
    def run(models, phases, kelvins, seed=0, more=""):
        use_in_memory(monkeypatch, models)
        state = f"temperatures_K = {kelvins}" if kelvins else ""
        more = f"[goal]\nerror_K = 15\n[run]\nseed = {seed}\n{more}"
        return diagram_of(tmp_path / str(seed), phases, state, more)

    return run


def find_eutectic(models):
    """Return T and x of the eutectic of the melt with both pure crystals."""

    def compute_gaps_eV(unknown):
        crystals_eV = [models[x].excess(unknown[0], 0, k) for k, x in enumerate(CRYSTALS)]
        return potentials(models["melt"], *unknown) - crystals_eV

    return fsolve(compute_gaps_eV, [800, 0.5])


def find_point(diagram, reaction):
    (point,) = (x for x in diagram.transitions if x.reaction == reaction)
    return point


def score(result, exact):
    return (result.mean - exact) / result.sampling_error


def test_a_eutectic_below_the_end_of_the_melt_is_found_and_doubted(run, tmp_path):
    models = CRYSTALS | {"melt": VISCOUS}
    diagram = run(models, PURE + MELT, [600, 1400])
    assert "eutectic" in diagram.shortfalls[0] and "does not flow" in diagram.shortfalls[0]
    diagram.save(tmp_path / "diagram.json")
    for own in (diagram, Diagram.load(tmp_path / "diagram.json")):
        point = find_point(own, "eutectic")
        assert (point.verdict, point.reason_kinds) == ("doubtful", ["extrapolated"])
        assert point.is_extrapolated and point.equation == "melt → Cu + Ag"
        assert abs(score(point, find_eutectic(models)[0])) < 2.5 and point.sampling_error < 30
        verdicts = [own.tie_lines(kelvin)[0].fractions[0].verdict for kelvin in (650, 900, 1200)]
        assert verdicts == ["ok", "doubtful", "ok"]
        (field,) = own.unknown_fields
        assert field.phases == ("melt",) and "atoms = " in field.sentence
        assert field.temperatures_K == pytest.approx((point.mean, 1050), abs=50)


def test_an_end_of_the_range_that_is_to_stay_gets_no_further_room(run, monkeypatch):
    """Extrapolated phases may reach both ends, where further temperatures would not help."""
    diagram = run(CRYSTALS | {"melt": LIQUID}, PURE + MELT, None).fitted
    low_K, high_K = diagram.system.temperatures_K
    monkeypatch.setattr(diagram.binary, "find_cut_ends", lambda: {0: "melt", 1: "Cu"})
    monkeypatch.setattr(_advice, "estimate_melting_limits_K", lambda *_: [low_K, 0.9 * high_K])
    assert _advice.other_range(diagram) is None
    monkeypatch.setattr(_advice, "estimate_melting_limits_K", lambda *_: [low_K, 1.2 * high_K])
    new_K = _advice.other_range(diagram)[0].temperatures_K
    assert new_K[0] == low_K and new_K[1] > 1.2 * high_K


def test_an_unknown_field_is_empty_and_a_vague_point_invalid(run, tmp_path):
    thick = replace(
        molten(-0.25, 1350, 1280), change=lambda T, P, x: DOES_NOT_FLOW if T < 1250 else ""
    )
    diagram = run(CRYSTALS | {"melt": thick}, PURE + MELT, [300, 1380])
    point = find_point(diagram, "eutectic")
    assert point.sampling_error > 0.1 * point.mean and point.verdict == "invalid"
    ax = diagram.plot(tmp_path / "figure.png")
    drawn = np.vstack([line.get_xydata() for line in ax.lines])
    assert (
        drawn[(drawn[:, 0] > 0.01) & (drawn[:, 0] < 0.99), 1].min() > 1100
    )  # the melt ends at 1190 K
    assert f"{point.mean:.0f} K" not in [text.get_text() for text in ax.texts]
    text = " ".join(str(diagram).split())
    assert text.count("; add the phase that melt turns into") <= 2
    assert "eutectic: " not in text and ", eutectic" not in text
    assert "cannot be placed: eutectic melt → Cu + Ag" in diagram.unknown_fields[0].sentence
    summary = text.partition("Summary of")[2]
    assert "1 point in grey fields" in summary and summary.count("to do:") == 1
    assert "where it does not flow" in summary and "no run can sample a glass" in summary


@pytest.mark.slow
def test_the_errors_of_an_extrapolated_eutectic_over_seeds(run, monkeypatch):
    """The melt has a heat capacity that the runs see only in part."""
    use_long_states(monkeypatch)
    scores = []
    for seed in range(8):
        omega_eV, heat_k = np.random.default_rng(seed).normal([0, 0.5], [0.04, 0.4])
        plain = molten(omega_eV, 1350, 1280)

        def excess(T, P, x, plain=plain, heat_k=heat_k):
            return plain.excess(T, P, x) + heat_k * K * (T - 1300 - T * np.log(T / 1300))

        models = CRYSTALS | {"melt": replace(VISCOUS, excess=excess)}
        diagram = run(models, PURE + MELT, [500, 1400], seed)
        exact_K, exact_x = find_eutectic(models)
        point = find_point(diagram, "eutectic")
        scores += [score(point, exact_K), score(point.compositions[1], exact_x)]
        for kelvin in np.arange(exact_K + 5, 1100, 20):
            assert all(
                x.fractions[0].verdict != "ok"
                for x in diagram.tie_lines(kelvin)
                if x.phases == ("Cu", "Ag")
            )
    assert 0.5 < rms(scores) < 1.4


def test_a_melt_that_still_falls_at_the_end_of_its_fractions(run):
    diagram = run(CRYSTALS | {"melt": LIQUID}, PURE + MELT.replace("1]", "0.05]"), [1000, 1200])
    (line,) = diagram.tie_lines(1000)
    assert line.phases == ("Cu", "Ag") and line.fractions[0].reason_kinds == ["extrapolated"]
    assert "give melt wider fractions" in diagram.unknown_fields[0].sentence
    assert "melt is still stable at 1000 K" in diagram.fitted.range_notes[0]
    melt = diagram.fitted.phase("melt")
    states = make_states(1100, 0, [0.02, 0.05, 0.1, 0.3, 0.6])
    continued = LinearCombination.at(continue_phase(melt, (0, 1)), states)
    assert continued.value[:2] == pytest.approx(melt(states[:2]), abs=1e-12)
    assert (np.diff(continued.sampling_error[1:]) > 0).all()
    fitted_eV = continued.value - melt.analytic.compute_momenta_eV(states)
    exact_eV = LIQUID.g(diagram.fitted.get_runs("melt").phase, *states.T)
    assert (np.abs(fitted_eV - exact_eV) < 2.5 * continued.sampling_error).all()


def shift_ends(model, first_eV, second_eV):
    return replace(
        model, excess=lambda T, P, x: model.excess(T, P, x) + (1 - x) * first_eV + x * second_eV
    )


PERITECTIC = {
    "bcc": shift_ends(regular(0.1), 0.0, 0.06),
    "fcc": shift_ends(regular(0.04), 0.065, 0.0),
    "melt": molten(0.1, 1600, 900),
}


def write_peritectic(keys):
    bcc = f'bcc = {{ structure = "bcc", formula = "CuAg", fractions = [0, 0.1]{keys} }}\n'
    return (
        bcc
        + f'fcc = {{ structure = "fcc", formula = "CuAg", fractions = [0.9, 1]{keys} }}\n'
        + MELT
    )


def find_peritectic():
    def compute_gaps_eV(unknown):
        each = [
            potentials(x, unknown[0], y)
            for x, y in zip(PERITECTIC.values(), unknown[1:], strict=True)
        ]
        return np.diff(each, axis=0).ravel()

    return fsolve(compute_gaps_eV, [1000, 0.17, 0.65, 0.78])


@pytest.mark.parametrize("seed", [0, *(pytest.param(k, marks=pytest.mark.slow) for k in (1, 2, 3))])
def test_solutions_that_end_too_soon_have_no_sound_tie_line(run, monkeypatch, seed):
    use_long_states(monkeypatch)
    diagram = run(PERITECTIC, write_peritectic(""), [880, 1700], seed)
    assert find_point(diagram, "peritectic").verdict == "doubtful"
    assert {"bcc", "fcc"} <= {name for field in diagram.unknown_fields for name in field.phases}
    lines = (x for kelvin in range(1000, 1600, 25) for x in diagram.tie_lines(kelvin))
    sound = [x for x in lines if x.fractions[0].verdict == x.fractions[1].verdict == "ok"]
    assert sound and all(x.temperature_K > 1300 for x in sound)


@pytest.mark.slow
def test_the_run_widens_solutions_and_finds_its_temperatures(run, tmp_path):
    exact_K, *exact = find_peritectic()
    scores = []
    for seed in range(3):
        diagram = run(PERITECTIC, write_peritectic(", widen = true"), None, seed)
        assert not (diagram.unknown_fields or diagram.shortfalls or diagram.fitted.range_notes)
        assert [x.verdict for x in diagram.transitions] == ["ok"] * 3
        point = find_point(diagram, "peritectic")
        assert point.equation == "melt + bcc → fcc"
        scores += map(score, diagram.transitions, (900, exact_K, 1600))
        scores += map(score, point.compositions, exact)
        bcc, fcc, _ = (x.fractions for x in diagram.fitted.system.phases)
        assert exact[0] < bcc[1] <= 0.5 and 0.35 <= fcc[0] < exact[1]
    assert 0.5 < rms(scores) < 1.5
    path = tmp_path / "2" / "phases" / "choices.json"
    write_json(path, read_json(path, "") | {"fractions": {"bcc": [0.5]}})
    with pytest.raises(QuorumError, match="is damaged"):
        analyse(str(tmp_path / "2" / "phases.toml"))


def test_solutions_on_one_lattice_are_not_widened_into_each_other(run):
    line = '{} = {{ structure = "fcc", formula = "CuAg", fractions = {}, widen = true }}\n'
    phases = line.format("left", [0, 0.2]) + line.format("right", [0.65, 1])
    diagram = run(dict.fromkeys(("left", "right"), regular(0.0)), phases, [900, 1000])
    assert [x.fractions for x in diagram.fitted.system.phases] == [(0, 0.35), (0.5, 1)]
    assert diagram.unknown_fields and not diagram.tie_lines(950)


def test_two_parts_of_one_solution_do_not_compete_by_extrapolation(run):
    """It is one ideal solution, so that a eutectic or peritectic of its parts would be false."""
    line = '{} = {{ structure = "fcc", formula = "CuAg", fractions = {} }}\n'
    phases = line.format("left", [0, 0.1]) + line.format("right", [0.9, 1]) + MELT
    models = dict.fromkeys(("left", "right"), regular(0.0)) | {"melt": molten(0.0, 1400, 1000)}
    diagram = run(models, phases, [900, 1500])
    assert [x.phases for x in diagram.transitions] == [("right", "melt"), ("left", "melt")]
    assert [x.verdict for x in diagram.transitions] == ["ok", "ok"] and diagram.unknown_fields
    left, right, _ = diagram.fitted.binary.extrapolation.phases
    assert (left.fractions, right.fractions) == ((0, 0.5), (0.5, 1))


@pytest.mark.parametrize(("above_eV", "verdict"), [(0.015, "ok"), (0.0008, "doubtful")])
def test_a_phase_that_is_stable_elsewhere_is_a_rival_where_it_ties(run, above_eV, verdict):
    """bcc is stable on the side of copper, and lies just above fcc again in pure silver."""
    models = {
        "bcc": shift_ends(regular(0.1), -0.04, above_eV),
        "fcc": regular(0.0),
        "melt": molten(0.0, 1300, 1200),
    }
    line = '{0} = {{ structure = "{0}", formula = "CuAg", fractions = [0, 1] }}\n'
    phases = line.format("bcc") + line.format("fcc") + MELT
    diagram = run(models, phases, [1150, 1400], more='states = "all"')
    (silver,) = (x for x in diagram.transitions if x.fractions == (1, 1))
    assert silver.phases == ("fcc", "melt") and silver.verdict == verdict
    assert silver.reason_kinds == ["unresolved_crossing"] * (verdict != "ok")
    # the third phase ties beside any invariant point, whose error says so already
    point = find_point(diagram, "peritectic")
    lines = [x for step_K in (-1, 1) for x in diagram.tie_lines(point.mean + step_K)]
    assert point.verdict == "ok" and {x.fractions[0].verdict for x in lines} == {"ok"}


@pytest.mark.usefixtures("without_parents")
def test_a_column_that_was_only_tried_too_hot_leaves_no_hole_in_a_compound(run, monkeypatch):
    models = {"B2": Ordered(regular(0.0).excess, highest_K=700)}
    use_ordered(monkeypatch, models)
    runs = run(models, B2, [560, 749]).fitted.get_runs("B2")
    column = [*runs.columns.values()][1]
    states = make_states([600, 720, 760], 0, column.fraction)
    whole = runs.sampled_range.classify(states).tolist()
    assert whole == [HELD, NEAR, OUTSIDE]
    column.held = []
    assert runs.sampled_range.classify(states).tolist() == whole
    column.changes[column.states[0]] = SHEARS
    assert (runs.sampled_range.classify(states) == OUTSIDE).all()


@pytest.mark.parametrize(
    ("restrained", "disorder_K", "expected"),
    [([], np.inf, 0.5), (["a state"], np.inf, 0.35), (["a state"], 700, 0.5)],
)
def test_a_solution_that_orders_is_widened_only_into_a_compound_that_disorders(
    run, monkeypatch, tmp_path, restrained, disorder_K, expected
):
    models = {"B2": Ordered(regular(0.0).excess, highest_K=disorder_K)}
    use_ordered(monkeypatch, models)
    compounds = run(models, B2, [600, 749]).fitted.free_energies
    solution = 'bcc = { structure = "bcc", formula = "CuAg", fractions = [0, 0.35] }\n'
    system = read_system(write(tmp_path, solution + B2, "temperatures_K = [800, 900]"))
    runs = SimpleNamespace(phase=system.phases[0], restrained_states=restrained, system=system)
    assert step_outwards(runs, 1, compounds, {}) == expected


@pytest.mark.parametrize(
    ("keys", "state", "message"),
    [
        (PURE.replace(" }", ", widen = true }"), "temperatures_K = [800, 900]", "widen: got"),
        (PURE + MELT.replace(" }", ", optional = true }"), "", "optional: got"),
        (PURE, "", "need a range of temperatures_K"),
    ],
)
def test_what_cannot_be_extended_is_refused(tmp_path, keys, state, message):
    with pytest.raises(QuorumError, match=message):
        read_system(write(tmp_path, keys, state))


@pytest.mark.parametrize(("odd_K", "is_whole"), [((1000, 1150), True), ((0, 1150), False)])
def test_one_odd_state_does_not_end_a_column(run, odd_K, is_whole):
    melt = replace(
        LIQUID, change=lambda T, P, x: SEPARATES if x == 0.5 and odd_K[0] < T < odd_K[1] else ""
    )
    diagram = run(CRYSTALS | {"melt": melt}, PURE + MELT, [700, 1400])
    column = diagram.fitted.get_runs("melt").columns[0, 0.5]
    assert len(column.changes) == (1 if is_whole else 2)
    assert find_point(diagram, "eutectic").verdict == ("ok" if is_whole else "doubtful")


def test_further_fractions_find_where_a_solution_ends(run, tmp_path):
    """It is unstable beyond x = 0.19 and saturated near 0.16, between its columns 0.1 and 0.2."""
    solution = shift_ends(regular(0.0), 0.0, 0.15)
    solution = replace(solution, change=lambda T, P, x: SEPARATES if x > 0.19 else "")
    phases = 'bcc = { structure = "bcc", formula = "CuAg", fractions = [0, 0.35] }\n'
    phases += PURE.splitlines()[1]
    run({"bcc": solution, "Ag": regular(0.0)}, phases, [940, 970])
    diagram = analyse(str(tmp_path / "0" / "phases.toml"))
    assert not diagram.unknown_fields
    solubility = diagram.tie_lines(955)[0].fractions[0]
    assert solubility.verdict == "ok" and solubility.sampling_error < 0.012
    assert abs(score(solubility, np.exp(-0.15 / (K * 955)))) < 2.5


def test_one_odd_frame_is_no_separation(tmp_path):
    (phase,) = read_system(write(tmp_path, MELT, "temperatures_K = [800, 900]")).phases
    generator, cell_A = np.random.default_rng(0), phase.atoms.cell.array
    scaled = generator.random((phase.n_atoms, 3))
    slabs, mixed = scaled[:, 0] < 0.5, generator.random(phase.n_atoms) < 0.5
    watch = Watch(phase.atoms, True, cell_A)
    changes = [watch.of_frame(scaled, cell_A, x) for x in (slabs, slabs, mixed, *[slabs] * 3)]
    assert changes == [""] * 5 + [SEPARATES]


COMPOUND = 'B2 = { structure = "cesiumchloride", formula = "CuAg" }\n'


@pytest.mark.parametrize(("above_eV", "verdict"), [(0.012, "ok"), (0.0002, "doubtful")])
def test_a_phase_that_is_stable_nowhere_has_its_distance(run, above_eV, verdict):
    compound = Model(lambda T, P, x: -3.2 + above_eV + 0.2 * K * (T - 600))
    diagram = run(CRYSTALS | {"B2": compound}, PURE + COMPOUND, [600, 900], seed=1)
    (found,) = diagram.metastable_phases
    assert (found.phase, found.temperature_K, found.fraction) == ("B2", 600, 0.5)
    assert abs(score(found.distance, above_eV)) < 2.5 and found.distance.sampling_error < 0.003
    assert found.distance.verdict == diagram.tie_lines(600)[0].fractions[0].verdict == verdict
    assert diagram.tie_lines(900)[0].fractions[0].verdict == "ok"


def test_an_optional_crystal_may_be_unstable(run):
    models = CRYSTALS | {"B2": replace(regular(0.1), change=lambda *_: SHEARS)}
    assert run(models, PURE + COMPOUND, [600, 700]).shortfalls
    diagram = run(models, PURE + COMPOUND.replace(" }", ", optional = true }"), [600, 700], 1)
    assert not diagram.shortfalls and any("B2 is left out" in note for note in diagram.notes)


@pytest.mark.parametrize(("change", "kinds"), [(DOES_NOT_FLOW, ["missing_phase"]), (BOILS, [])])
def test_a_phase_without_a_free_energy_may_replace_the_others(run, change, kinds):
    models = CRYSTALS | {"melt": replace(LIQUID, change=lambda *_: change)}
    (line,) = run(models, PURE + MELT, [900, 1000]).tie_lines(950)
    assert line.fractions[0].reason_kinds == kinds


@pytest.fixture
def without_parents(monkeypatch):
    """Fit B2 apart from bcc, like any other superstructure, and as in a folder of release 0.5."""
    monkeypatch.setattr(_system, "join_parents", lambda phases, *_: phases)


@pytest.mark.usefixtures("without_parents")
def test_an_ordered_phase_is_not_extrapolated_to_where_it_has_disordered(run, monkeypatch):
    """Its extrapolation lies below the solution at all temperatures."""
    ordered = Ordered(lambda T, P, x: regular(0.0).excess(T, P, x) - 0.1, highest_K=650)
    models = {"bcc": regular(-0.1), "B2": ordered}
    use_ordered(monkeypatch, models)
    solution = 'bcc = { structure = "bcc", formula = "CuAg", fractions = [0, 1] }\n'
    diagram = run(models, solution + B2, [560, 900])
    assert all(field.temperatures_K[1] < 770 for field in diagram.unknown_fields)


@pytest.mark.usefixtures("without_parents")
@pytest.mark.parametrize("exact_K", [720, 780], ids=["before it disorders", "just beyond"])
def test_a_compound_that_disorders_into_a_solution_ends_at_its_transition(
    run, monkeypatch, exact_K
):
    """Its runs lose their order at 749 K."""
    solution = regular(-0.1)
    level_eV = solution.excess(exact_K, 0, 0.5) - regular(0.0).excess(exact_K, 0, 0.5)
    level_eV -= K * exact_K * np.log(2) + antisites_eV(exact_K, 0.5)
    ordered = Ordered(lambda T, P, x: regular(0.0).excess(T, P, x) + level_eV, highest_K=700)
    models = {"bcc": solution, "B2": ordered}
    use_ordered(monkeypatch, models)
    phases = 'bcc = { structure = "bcc", formula = "CuAg", fractions = [0, 1] }\n' + B2
    diagram = run(models, phases, [560, 900])
    point = find_point(diagram, "congruent")
    assert abs(score(point, exact_K)) < 2.5 and point.sampling_error < 25
    for field in diagram.unknown_fields:
        assert 745 < field.temperatures_K[0] <= field.temperatures_K[1] < point.mean + 5


def test_a_solution_is_not_extrapolated_to_where_it_has_melted(run, monkeypatch):
    """Its extrapolation lies below the melt far beyond that."""
    crystal = replace(regular(0.0), change=lambda T, P, x: MELTS if x > 0.15 else "")
    phases = 'bcc = { structure = "bcc", formula = "CuAg", fractions = [0, 0.5] }\n'
    diagram = run({"bcc": crystal, "melt": molten(0.0, 1400, 1100)}, phases + MELT, [1100, 1200])

    def find_reach(diagram):
        fields = diagram.fitted.binary.extrapolated.find_fields(1200)
        return max(field.high for field in fields if field.phase == 0)

    assert find_reach(diagram) < 0.25 and diagram.unknown_fields
    monkeypatch.setattr(SampledRange, "has_melted", SampledRange.has_disordered)
    assert find_reach(analyse(diagram.fitted.run_file)) > 0.5


@pytest.mark.slow
def test_a_phase_is_sampled_where_its_extrapolation_may_replace_others(run, monkeypatch):
    """It is tried only when hot, and approaches the hull without coming within its margin."""
    compound = Model(lambda T, P, x: regular(0.0).excess(T, P, x) + 0.008 + 1e-5 * (T - 300))
    start_runs = PhaseRuns.__init__

    def begin_compound_hot(runs, system, store):
        start_runs(runs, system, store)
        if store.phase.name == "B2":
            runs.rungs_K = [809.0]
            runs.update()

    monkeypatch.setattr(PhaseRuns, "__init__", begin_compound_hot)
    tables = CRYSTALS | {"B2": compound, "melt": LIQUID}, PURE + COMPOUND + MELT, [300, 1400]
    with monkeypatch.context() as patch:
        patch.setattr(rules, "list_steps_to_threats", lambda _: [])
        assert run(*tables).tie_lines(300)[0].fractions[0].reason_kinds == ["extrapolated"]
    assert run(*tables).tie_lines(300)[0].fractions[0].verdict == "ok"


def test_a_solution_is_not_extrapolated_below_the_other_element(run, monkeypatch):
    """The tangent of its excess would pass below the compound, and 1 eV below that element."""

    def compute_excess_eV(T, P, x):
        return regular(0.0).excess(T, P, x) - 1.2 * x + 0.9 * np.maximum(x - 0.2, 0.0)

    compound = Model(lambda T, P, x: regular(0.0).excess(T, P, x) - 0.6)
    models = {"fcc": Model(compute_excess_eV), "B2": compound, "Ag": regular(0.0)}
    solution = 'fcc = { structure = "fcc", formula = "CuAg", fractions = [0, 0.1] }\n'
    diagram = run(models, solution + COMPOUND + PURE.partition("\n")[2], [600, 800])
    crystal, _, silver = diagram.fitted.binary.extrapolation.phases
    pure = make_states([600, 700, 800], 0, 1)
    assert crystal(pure) == pytest.approx(silver(pure) + 1e-3, abs=1e-9)
    assert (continue_phase(crystal.original, (0, 1))(pure) < silver(pure) - 0.5).all()
    assert all(field.fractions[1] < 0.51 for field in diagram.unknown_fields)


@pytest.mark.parametrize(("change", "passes"), [(ORDERS, False), (SHEARS, True)])
def test_a_solution_that_orders_is_not_extrapolated_past_a_compound(run, change, passes):
    solution = replace(regular(-0.5), change=lambda T, P, x: change if x > 0.15 else "")
    compound = Model(lambda T, P, x: regular(0.0).excess(T, P, x) - 0.15)
    phases = 'fcc = { structure = "fcc", formula = "CuAg", fractions = [0, 0.2] }\n'
    phases += COMPOUND + PURE.partition("\n")[2]
    diagram = run({"fcc": solution, "B2": compound, "Ag": regular(0.0)}, phases, [600, 800])
    first, *_ = diagram.fitted.binary.extrapolated.find_fields(800)
    assert (first.high > 0.51) == passes and first.high > 0.49 and diagram.unknown_fields


@pytest.mark.parametrize("failure", [NO_SWAPS, SEPARATES])
def test_a_compound_whose_antisites_fail_continues_as_a_line(run, monkeypatch, failure):
    def compute_excess_eV(T, P, x):
        return LIQUID.excess(T, P, 0.5) - K * T * np.log(2) + 2 * K * (T - 700)

    models = {"B2": Ordered(compute_excess_eV, of_antisites=failure), "melt": LIQUID}
    use_ordered(monkeypatch, models)
    phases = B2.replace("0.42, 0.58]", "0.47, 0.53], widen = true") + "\n" + MELT
    diagram = run(models, phases, [600, 740])
    assert any("B2 has one composition" in note for note in diagram.notes)
    point = find_point(diagram, "congruent")
    assert point.verdict == "ok" and abs(score(point, 700)) < 2.5


@pytest.mark.usefixtures("without_parents")
def test_a_compound_that_disorders_below_the_range_is_left_out_at_once(run, monkeypatch):
    weak = Ordered(lambda T, P, x: regular(0.0).excess(T, P, x) - 0.02, highest_K=200)
    models = {"bcc": regular(-0.05), "B2": weak, "melt": LIQUID}
    use_ordered(monkeypatch, models)
    phases = 'bcc = { structure = "bcc", formula = "CuAg", fractions = [0, 1] }\n'
    diagram = run(models, phases + B2.replace("] }", "], widen = true }\n") + MELT, None)
    assert not diagram.shortfalls and any("B2 is left out" in note for note in diagram.notes)
    assert len(diagram.fitted.all_runs[1].find_column(0.5).changes) <= 2
    assert not any("antisites" in note for note in diagram.notes)


def test_boiling_is_reported_once_with_its_remedy(monkeypatch, tmp_path):
    use_in_memory(monkeypatch, CRYSTALS | {"melt": replace(LIQUID, change=lambda *_: BOILS)})
    lines = []
    path = write(tmp_path, PURE + MELT, "temperatures_K = [900, 1000]")
    workflow.run(path, Alone(), report=lines.append)
    (line,) = (x for x in lines if str(BOILS) in x)
    assert "pressure_GPa" in line


def test_a_compound_that_melts_too_soon_gets_a_larger_box(run):
    compound = Model(
        lambda T, P, x: LIQUID.excess(T, P, x) - K * T * np.log(2) + 2 * K * (T - 1300),
        change_in_box=lambda phase, T: MELTS if T > 1100 and phase.n_atoms < 300 else "",
    )
    diagram = run({"B2": compound, "melt": LIQUID}, COMPOUND + MELT, [1000, 1400])
    point = find_point(diagram, "congruent")
    assert point.verdict == "ok" and abs(score(point, 1300)) < 2.5


@pytest.mark.parametrize(
    ("reaction", "equation", "sign"),
    [("eutectoid", "B2 → Cu + Ag", 1), ("peritectoid", "Cu + Ag → B2", -1)],
)
def test_reactions_of_three_crystals_have_their_names(run, reaction, equation, sign):
    compound = Model(lambda T, P, x: -3.2 - sign * K * (T - 700))
    (point,) = run(CRYSTALS | {"B2": compound}, PURE + COMPOUND, [600, 800]).transitions
    assert (point.kind, point.reaction, point.equation) == ("three phases", reaction, equation)


def test_a_compound_forms_from_two_melts(run):
    melt = molten(2 * K * 1500, 600, 600)
    x = brentq(lambda x: np.diff(potentials(melt, 1100, x))[0] - 0.6, 0.01, 0.3)
    compound = Model(lambda T, P, _: potentials(melt, 1100, x).mean() + K * (T - 1100))
    point = find_point(
        run({"B2": compound, "melt": melt}, COMPOUND + MELT, [1000, 1200]), "syntectic"
    )
    assert point.equation == "melt + melt → B2" and abs(score(point, 1100)) < 2.5


@pytest.mark.slow
def test_a_crystal_melts_in_part_on_cooling(run):
    models = {"fcc": regular(0.0), "melt": molten(0.0, 1500, 600)}
    models["bcc"] = Model(
        lambda T, P, x: regular(0.0).excess(T, P, x) + 0.5 * K * (1350 - T) + 0.1 * x
    )
    phases = 'fcc = { structure = "fcc", formula = "Cu" }\n' + MELT
    phases += 'bcc = { structure = "bcc", formula = "CuAg", fractions = [0, 0.2] }'
    assert (
        find_point(run(models, phases, [1000, 1400]), "metatectic").equation == "bcc → melt + fcc"
    )


@pytest.mark.slow
@pytest.mark.parametrize("end_K", [1050, 900], ids=["for both", "only for DFT"])
def test_a_corrected_diagram_extrapolates_too(run, monkeypatch, tmp_path, end_K):
    monkeypatch.setattr(phase_cells, "sample_of", drawn_sample)
    monkeypatch.setattr(correction, "measure_deficits", ignore_deficits)
    monkeypatch.chdir(tmp_path)
    melt = replace(
        molten(0.06, 1350, 1280), change=lambda T, P, x: DOES_NOT_FLOW if T < end_K else ""
    )
    models = CRYSTALS | {"melt": melt}
    truths = changed(models, melt=lambda *_: -0.025)
    run(models, PURE + MELT, [600, 1400], more="atoms = 4000\ntimestep_factor = 0.1")
    corrected = verify_transitions(Path("0/phases.toml"), dft(models, truths)).diagram
    point = find_point(corrected, "eutectic")
    exact_K = find_eutectic(truths)[0]
    assert point.is_extrapolated and point.of_model.is_extrapolated == (end_K == 1050)
    assert point.verdict == "doubtful" and abs(score(point, exact_K)) < 2.5
    assert "extrapolated" in corrected.tie_lines(exact_K + 10)[0].fractions[0].reason_kinds
    assert corrected.unknown_fields[0].temperatures_K[0] == pytest.approx(point.mean, abs=11)


@pytest.mark.slow
def test_the_rounds_of_dft_widen_a_solution(prepare):  # noqa: F811
    models = {"bcc": PERITECTIC["bcc"], "melt": PERITECTIC["melt"]}
    made_up = MadeUpDft({"bcc": -0.002}, seed=1)
    phases = write_peritectic(", widen = true").split("\n")[0] + "\n" + MELT
    prepare(made_up, "", phases, models, "[state]\ntemperatures_K = [1100, 1300]")
    code, numbers = run_phases()
    truths = made_up.make_truths(models).values()
    assert code == 0 and len(numbers["tie_lines_of_dft"]) == 21
    for line in numbers["tie_lines_of_dft"]:

        def compute_gaps_eV(x, kelvin=line["temperature_K"]):
            return np.subtract(*map(potentials, truths, [kelvin] * 2, x))

        for end, x in zip(line["fractions"], fsolve(compute_gaps_eV, [0.15, 0.6]), strict=True):
            assert end["verdict"] == "ok" and abs(end["mean"] - x) < 3 * end["sampling_error"]
    (model,) = sorted(Path("phases").glob("round-*/model.pt"))[-1:]
    assert read_widened_fractions(model.parent)["bcc"][1] >= 0.2
