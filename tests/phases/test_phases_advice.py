"""The choices of a run of `quorum phases`, and the figures of runs that miss something."""

import json
from dataclasses import replace

import numpy as np
import pytest
from made_up_phases import Alone, K, Model, diagram_of, rms, state_block, use, write
from matplotlib.collections import PolyCollection
from test_phases_estimates import FCC, MELT, RANGE, THREE, TWO, score

from quorum_md.diagram.output.figure import make_figure
from quorum_md.errors import QuorumError
from quorum_md.lammps.stability import BOILS, DOES_NOT_FLOW, FREEZES, MELTS, SHEARS
from quorum_md.phases import analyse, run
from quorum_md.phases.output.report import lines, numbers, shortfalls
from quorum_md.phases.planning import job_kinds
from quorum_md.phases.sampling import state_run

HCP = 'fcc = { structure = "hcp", formula = "Cu" }\nmelt = { melt = "Cu" }'


def melting_at(kelvin, superheating=1.25, supercooling=0.7):
    """A crystal and a melt that hold only around their transition."""
    crystal = replace(FCC, change=lambda T, P, x: MELTS if T > superheating * kelvin else "")
    melt = Model(
        lambda T, P, x: FCC.excess(T, P, x) + 1.2 * K * (kelvin - T),
        change=lambda T, P, x: FREEZES if T < supercooling * kelvin else "",
        friction_eV=kelvin / 1300,
    )
    return {"fcc": crystal, "melt": melt}


def text_of(diagram):
    return " ".join(" ".join(lines(diagram.fitted)).split())


@pytest.mark.parametrize(
    ("kelvin", "limits"), [(300, ()), (1150, ()), (1700, ()), (4500, ()), (2400, (9, 0))]
)
def test_transition_is_found_without_a_range(tmp_path, monkeypatch, kelvin, limits):
    """The first guess is 1390 K."""
    use(monkeypatch, melting_at(kelvin, *limits))
    diagram = diagram_of(tmp_path, TWO, "", f"[goal]\nerror_K = {kelvin / 100}")
    (found,) = diagram.transitions
    assert abs(score(found, kelvin)) < 3
    assert (found.verdict, shortfalls(diagram.fitted)) == ("ok", [])
    assert "the run has chosen the range" in text_of(diagram)
    before = {*tmp_path.rglob("*.npz")}
    assert run(str(tmp_path / "phases.toml"), Alone()) == 0
    assert {*tmp_path.rglob("*.npz")} == before


def test_range_reaches_down_to_where_an_ionic_conductor_can_be_anchored(tmp_path, monkeypatch):
    models = melting_at(2000)
    use(monkeypatch, models | {"fcc": replace(models["fcc"], strays=lambda T, P, x: T > 900)})
    diagram = diagram_of(tmp_path, TWO, "", "[goal]\nerror_K = 30")
    (found,) = diagram.transitions
    assert (abs(score(found, 2000)) < 3, found.verdict) == (True, "ok")


@pytest.mark.parametrize("highest_K", [900, 0])
def test_range_reaches_down_for_a_second_crystal_but_not_for_ever(tmp_path, monkeypatch, highest_K):
    """The atoms of a metastable crystal leave their sites above `highest_K`."""
    models = melting_at(1500, supercooling=0.5)
    other = Model(lambda T, P, x: models["fcc"].excess(T, P, x) + 0.02)
    use(monkeypatch, models | {"bcc": replace(other, strays=lambda T, P, x: T > highest_K)})
    diagram = diagram_of(tmp_path, THREE, "", "[goal]\nerror_K = 30")
    (found,) = (x for x in diagram.transitions if x.is_stable)
    assert abs(score(found, 1500)) < 3
    assert found.reason_kinds == ([] if highest_K else ["missing_phase"])
    low_K, lacking = diagram.fitted.system.temperatures_K[0], shortfalls(diagram.fitted)
    assert ("bcc" in diagram.phases, len(lacking)) == ((True, 0) if highest_K else (False, 1))
    melt = diagram.fitted.all_runs[[x.name for x in diagram.fitted.system.phases].index("melt")]
    assert min(x.temperature_K for x in melt.anchors) > 1.1 * min(melt.states).temperature_K
    assert 400 < low_K < 900 and all(f"begin below {low_K:g} K" in str(x) for x in lacking)


@pytest.mark.parametrize(("highest_K", "kinds"), [(1250, []), (1600, ["missing_phase"])])
def test_a_crystal_without_a_free_energy_casts_no_doubt_where_it_transforms(
    tmp_path, monkeypatch, highest_K, kinds
):
    models = melting_at(1500, supercooling=0.5)
    other = Model(
        lambda T, P, x: models["fcc"].excess(T, P, x) + 0.02,
        change=lambda T, P, x: SHEARS if T > highest_K else "",
        strays=lambda *_: True,
    )
    use(monkeypatch, models | {"bcc": other})
    diagram = diagram_of(tmp_path, THREE, "temperatures_K = [1100, 1700]", "[goal]\nerror_K = 30")
    (found,) = diagram.transitions
    assert "bcc" not in diagram.phases and found.reason_kinds == kinds


def test_no_crystal_is_drawn_as_stable_above_a_melt_that_boils(tmp_path, monkeypatch):
    models = melting_at(1300, 9, 0)
    melt = replace(models["melt"], change=lambda T, P, x: BOILS if T > 1450 else "")
    other = Model(lambda T, P, x: models["fcc"].excess(T, P, x) + 0.02)
    use(monkeypatch, models | {"melt": melt, "bcc": other})
    diagram = diagram_of(tmp_path, THREE, "temperatures_K = [1100, 1900]", "[goal]\nerror_K = 30")
    lines = make_figure(diagram.fitted).axes[0].lines
    kelvins, heights_meV = next(x for x in lines if x.get_label() == "fcc").get_data()
    assert 1390 < kelvins[np.isfinite(heights_meV)].max() < 1600
    assert not (heights_meV[kelvins > 1350] < 1).any()


def test_search_begins_anew_at_another_pressure(tmp_path, monkeypatch):
    models = melting_at(1300, 9, 0)
    melt = replace(
        models["melt"], excess=lambda T, P, x: models["melt"].excess(T, P, x) + 0.012 * P
    )
    use(monkeypatch, models | {"melt": melt})
    for pressure_GPa in (0, 6, 0):
        state, exact_K = f"pressure_GPa = {pressure_GPa}", 1300 + 0.01 * pressure_GPa / K
        (found,) = diagram_of(tmp_path, TWO, state, "[goal]\nerror_K = 20").transitions
        assert abs(score(found, exact_K)) < 3


def test_phases_that_never_cross_end_the_search(tmp_path, monkeypatch):
    use(monkeypatch, {"fcc": FCC, "melt": Model(lambda T, P, x: FCC.excess(T, P, x) + 0.1)})
    diagram = diagram_of(tmp_path, TWO, "")
    assert "give temperatures_K" in str(shortfalls(diagram.fitted)[0])


def test_given_range_stays_and_damaged_choices_are_named(tmp_path, monkeypatch):
    use(monkeypatch, melting_at(1500))
    diagram_of(tmp_path, TWO, "", "[goal]\nerror_K = 30")
    diagram = diagram_of(tmp_path, TWO, "temperatures_K = [1100, 1300]")
    assert not diagram.transitions
    assert "fcc and melt would cross near 15" in text_of(diagram).replace("near 149", "near 15")
    path = tmp_path / "phases" / "choices.json"
    path.write_text(json.dumps(json.loads(path.read_text()) | {"temperatures_K": [1]}))
    with pytest.raises(QuorumError, match="choices.json: is damaged"):
        analyse(str(tmp_path / "phases.toml"))


def test_crystal_that_transforms_gets_the_mean_shape_of_its_free_cell(tmp_path, monkeypatch):
    def shears(phase, kelvin):
        return SHEARS if kelvin > 1200 and phase.freedom != "volume" else ""

    use(monkeypatch, {"fcc": replace(FCC, change_in_box=shears), "melt": MELT})
    diagram = diagram_of(tmp_path, HCP, RANGE)
    (found,) = diagram.transitions
    assert (abs(score(found, 1300)) < 3, found.verdict) == (True, "ok")
    assert "fcc has a fixed shape" in text_of(diagram)
    assert numbers(diagram.fitted)["phases"]["fcc"]["folder"] == "fcc.216.held"
    a, _, c = diagram.fitted.system.phases[0].unit.cell.lengths()
    assert c / a == pytest.approx(0.98 * (8 / 3) ** 0.5, rel=1e-4)
    # the user's word counts, and the first runs are still there
    before = {*tmp_path.rglob("fcc/state*/00000.npz")}
    fixed = diagram_of(tmp_path, HCP.replace('"Cu" }', '"Cu", hold_shape = false }', 1), RANGE)
    assert "hold_shape = true" in text_of(fixed) and "has a fixed shape" not in text_of(fixed)
    assert {*tmp_path.rglob("fcc/state*/00000.npz")} == before


@pytest.mark.parametrize(("more", "n_atoms"), [("", 340), ("[run]\natoms = 200", 200)])
def test_melt_that_freezes_too_soon_gets_more_atoms(tmp_path, monkeypatch, more, n_atoms):
    def freezes(phase, kelvin):
        return FREEZES if kelvin < 1400 and phase.n_atoms < 300 else ""

    use(monkeypatch, {"fcc": FCC, "melt": replace(MELT, change_in_box=freezes)})
    diagram = diagram_of(tmp_path, TWO, RANGE, more)
    assert diagram.fitted.system.phases[1].n_atoms == n_atoms
    assert [x.verdict for x in diagram.transitions] == ([] if more else ["ok"])
    # the user may write down the choice
    before = {*tmp_path.rglob("*.npz")}
    diagram_of(tmp_path, TWO.replace('melt = "Cu"', f'melt = "Cu", atoms = {n_atoms}'), RANGE, more)
    assert {*tmp_path.rglob("*.npz")} == before


def test_melt_that_failed_from_its_lattice_is_cooled_in_a_higher_range(tmp_path, monkeypatch):
    def attempt(context, state, number, n_steps, start, scale=1.0, **_options):
        is_melt = context.store.phase.is_melt
        if is_melt and start is None and state.temperature_K < 1400:
            return {"change": FREEZES, "steps": 100}
        return state_block(MELT if is_melt else FCC, context, state, number, n_steps)

    use(monkeypatch, {"fcc": FCC, "melt": MELT})
    monkeypatch.setattr(job_kinds, "run_state", state_run.run_state)
    monkeypatch.setattr(state_run, "attempt", attempt)
    assert diagram_of(tmp_path, TWO, "temperatures_K = [1100, 1350]").phases == ("fcc",)
    (found,) = diagram_of(tmp_path, TWO, RANGE).transitions
    assert (abs(score(found, 1300)) < 3, found.verdict) == (True, "ok")


def test_dissipation_sets_the_length_of_the_switches(tmp_path, monkeypatch):
    """The first legs dissipate 2 kT, and are off by five times their noise."""
    use(monkeypatch, {"melt": replace(MELT, friction_eV=220.0, bias=0.08)})
    line, state, scores = 'melt = { melt = "Cu" }', "temperatures_K = 1300", []
    for seed in range(8):
        diagram = diagram_of(tmp_path / str(seed), line, state, f"[run]\nseed = {seed}")
        found, (phase,) = diagram.free_energy("melt", 1300), diagram.fitted.fits
        at = np.array([1300.0, 0.0, 0.0])
        momenta = phase.free_energy.analytic(at) - next(iter(phase.runs.anchors.values())).value_eV
        exact = MELT.g(phase.runs.phase, *at) + momenta
        scores.append((found.mean - exact) / found.sampling_error)
        assert found.verdict == "ok"
    assert rms(scores) < 1.5
    cut = diagram_of(tmp_path / "cut", line, state, "[goal]\nmost_steps = 1")
    assert cut.free_energy("melt", 1300).reason_kinds == ["irreversible"]


def test_figure_has_the_transition_and_at_one_temperature_both_errors(tmp_path, monkeypatch):
    members = replace(MELT, offsets=lambda *_: np.linspace(-0.004, 0.004, 4))
    use(monkeypatch, {"fcc": replace(FCC, offsets=lambda *_: np.zeros(4)), "melt": members})
    diagram = diagram_of(tmp_path / "range", TWO, RANGE)
    (text,) = make_figure(diagram.fitted).axes[0].texts
    assert text.get_text().startswith(f"fcc → melt: {diagram.transitions[0].mean:.1f} ± ")
    diagram = diagram_of(tmp_path / "one", TWO, "temperatures_K = 1200")
    bands = [x for x in make_figure(diagram.fitted).axes[0].collections if x.get_paths()]
    sizes = sorted(tuple(np.ptp(x.get_paths()[0].vertices, axis=0)) for x in bands)
    gap = 2e3 * diagram.difference("fcc", "melt", 1200)
    assert np.ravel(sizes[-2:]) == pytest.approx([0.5, gap.sampling_error, 0.5, gap.model_error])


def test_phases_without_a_common_state_are_drawn_without_a_transition(tmp_path, monkeypatch):
    use(monkeypatch, melting_at(1400, 0.85, 1.2))
    diagram = diagram_of(tmp_path, TWO, "temperatures_K = [1000, 1900]", "[run]\natoms = 200")
    ax = make_figure(diagram.fitted).axes[0]
    assert all(np.isnan(x.get_ydata()).all() for x in ax.lines if x.get_linestyle() == "-")
    assert "no second (meta)stable phase" in [x.get_label() for x in ax.findobj(PolyCollection)]


@pytest.mark.slow
def test_states_that_have_boiled_get_no_boundary(tmp_path, monkeypatch):
    """The hull bridges them, as it would a miscibility gap."""
    melt = replace(MELT, change=lambda T, P, x: BOILS if 0.3 < x < 0.7 and T > 1300 else "")
    use(monkeypatch, {"melt": melt})
    path = write(
        tmp_path, 'melt = { melt = "CuAg", fractions = [0, 1] }', "temperatures_K = [1100, 1700]"
    )
    run(path, Alone())
    diagram = analyse(path)
    assert not any(diagram.tie_lines(kelvin) for kelvin in range(1400, 1700, 10))
    drawn = make_figure(diagram.fitted)
    assert all(np.isnan(x.get_xdata()).all() for x in drawn.axes[0].lines)
    assert "not determined" in [x.get_text() for x in drawn.legends[0].texts]


def test_the_search_ends_where_the_melt_becomes_a_glass(tmp_path, monkeypatch):
    viscous = replace(MELT, change=lambda T, P, x: DOES_NOT_FLOW if T < 1900 else "")
    use(monkeypatch, {"fcc": replace(FCC, change=lambda *_: ""), "melt": viscous})
    diagram = diagram_of(tmp_path, TWO, "")
    (sentence,) = diagram.shortfalls
    assert "would cross near 1" in sentence and "melt does not flow at 1890 K" in sentence
    choices = diagram.fitted.system.choices
    assert len(choices.middles_K) < 4 and not choices.boxes
