"""Corrections stack, their errors are true, and all outputs of a diagram show the same ones."""

import json
import pickle
import re
import sys
from dataclasses import replace
from pathlib import Path

import numpy as np
import pytest
from matplotlib.figure import Figure
from scipy.optimize import brentq, fsolve

from quorum_md import Diagram, QuorumError
from quorum_md.diagram.bases import Constant
from quorum_md.diagram.correction import Correction, Term
from quorum_md.diagram.surface import Surface
from quorum_md.verification import correction, phase_cells, verify_transitions
from quorum_md.verification.output import table_of

sys.path.append(str(Path(__file__).parents[1] / "phases"))
import test_phases_quantum as quantum
from made_up_phases import K, Model, diagram_of, rms
from test_phases_binary import SOLUTIONS, eutectic, molten, potentials, regular, use_in_memory
from test_phases_dft import (
    BCC,
    FCC,
    MELT,
    MODELS,
    changed,
    dft,
    drawn_sample,
    gap,
    ignore_deficits,
    score,
    tie_scores,
)

from quorum_md.phases.planning import job_kinds

PRECISE = "[run]\natoms = 4000\ntimestep_factor = 0.1\n"
RANGE = "temperatures_K = [1150, 1350]"
PURE_CRYSTALS = "".join(f'{x} = {{ structure = "fcc", formula = "{x}" }}\n' for x in ("Cu", "Ag"))


@pytest.fixture
def use(monkeypatch, tmp_path):
    monkeypatch.setattr(phase_cells, "sample_of", drawn_sample)
    monkeypatch.setattr(correction, "measure_deficits", ignore_deficits)
    monkeypatch.chdir(tmp_path)
    return lambda models: use_in_memory(monkeypatch, models)


def verify_melting(change_eV, models=MODELS):
    return verify_transitions(
        "phases.toml", dft(models, changed(models, melt=lambda *_: change_eV))
    )


def score_quantum_dft(use, monkeypatch, seed):
    """Return the z-scores of a melting point with both corrections, with each, and with none."""
    # switches that dissipate more get an error for their bias, which made-up ones do not have
    use({name: replace(x, friction_eV=0.1) for name, x in quantum.MODELS.items()})
    monkeypatch.setattr(job_kinds, "run_state", quantum.state_block)
    monkeypatch.setattr(job_kinds, "run_paths", quantum.paths_block)
    state = "temperatures_K = [80, 110]" + quantum.PATHS
    diagram_of(Path(str(seed)), FCC + MELT, state, f"[goal]\nerror_K = 0.3\n{PRECISE}seed = {seed}")
    truths = changed(quantum.MODELS, melt=lambda *_: -0.001)
    code = dft(quantum.MODELS, truths, seed)
    both = verify_transitions(f"{seed}/phases.toml", code, folder=f"{seed}/verify").diagram
    assert both.corrections == ("nuclei", "dft")
    scores = []
    for diagram in (
        both,
        *map(both.without, both.corrections),
        both.without("nuclei").without("dft"),
    ):

        def compute_gap_eV(kelvin, names=diagram.corrections):
            classical_eV = gap(truths if "dft" in names else quantum.MODELS, "fcc", "melt")(kelvin)
            nuclei_eV = quantum.exact_eV("melt", kelvin)[0] - quantum.exact_eV("fcc", kelvin)[0]
            return classical_eV + (nuclei_eV if "nuclei" in names else 0.0)

        (point,) = diagram.transitions
        assert point.verdict == "ok" and point.sampling_error < 0.4, (seed, point.reasons)
        assert np.linalg.norm([*point.error_budget.values()]) == pytest.approx(point.sampling_error)
        scores.append(score(point, brentq(compute_gap_eV, 60, 140)))
    return scores


def test_quantum_nuclei_and_dft_stack(use, monkeypatch):
    assert np.abs(score_quantum_dft(use, monkeypatch, 0)).max() < 3


@pytest.mark.slow
def test_the_errors_of_two_corrections_over_seeds(use, monkeypatch):
    scores = np.transpose([score_quantum_dft(use, monkeypatch, seed) for seed in range(32)])
    summary = [(rms(row), float(row.mean())) for row in scores]
    assert all(0.6 < spread < 1.4 and abs(mean) < 0.6 for spread, mean in summary), summary


def test_a_correction_may_cancel_the_errors_of_others(use):
    """A term with their sources moves the melting point to a value that is known to 0.5 K."""
    use(MODELS)
    diagram_of(Path(), FCC + MELT, RANGE)
    corrected = verify_melting(0.002).diagram.equilibria
    (point,) = corrected.transitions
    entropy_eV_K = K * point.entropy_k
    terms = [Term("measured", "measured", Surface.constant(entropy_eV_K, 0.5 * entropy_eV_K))]
    for phase, stencil in point.balance.parts:
        for name, source, surface in phase.terms:
            root = -entropy_eV_K * stencil.apply(surface.basis) @ surface.root
            terms.append(Term(name, source, Surface(Constant(), np.zeros(1), root)))
    measured = Correction("measured", {"melt": tuple(terms)})
    anchored = corrected.add_correction(measured)
    assert anchored.transitions[0].mean == pytest.approx(point.mean + 1, abs=0.01)
    assert anchored.transitions[0].sampling_error == pytest.approx(0.5, rel=0.05)
    assert point.sampling_error > 4
    with pytest.raises(QuorumError, match="is there already"):
        anchored.add_correction(measured)


def test_all_outputs_have_the_error_of_the_single_points(use):
    use(MODELS)
    diagram_of(Path(), FCC + MELT, RANGE, PRECISE)
    verification = verify_melting(0.0005)
    diagram = verification.diagram
    (result,) = verification.results.values()
    (point,) = diagram.transitions
    assert (point.mean, point.sampling_error) == (result.mean, result.sampling_error)
    assert result.sampling_error > 1.3 * result.of_model.sampling_error
    error_eV = point.sampling_error * point.entropy_k * K
    diagram.to_csv("g.csv")
    rows = np.genfromtxt("g.csv", delimiter=",", names=True, dtype=None)
    errors_eV = [
        np.interp(point.of_model.mean, own["temperature_K"], own["sampling_error_eV"])
        for own in (rows[rows["phase"] == name] for name in diagram.phases)
    ]
    assert np.hypot(*errors_eV) == pytest.approx(error_eV, rel=0.1)
    ax = diagram.plot(ax=Figure().subplots())
    outline = next(path for band in ax.collections for path in band.get_paths()).vertices
    first_K = outline[outline[:, 0] > point.mean, 0].min()
    assert np.ptp(outline[outline[:, 0] == first_K, 1]) == pytest.approx(2e3 * error_eV, rel=0.01)
    diagram.to_tdb("g.tdb")
    for text in (ax.texts[0].get_text(), Path("g.tdb").read_text(), str(diagram), repr(diagram)):
        assert re.search(rf"{point.mean:.1f} [ ±+-]+ {point.sampling_error:.1f}", text)
    diagram.save("g.json")
    (entry,) = json.loads(Path("g.json").read_text())["transitions"]
    assert entry["sampling_error"] == point.sampling_error
    # far from the cells, most of the error of each phase is one that both share
    far = diagram.difference("fcc", "melt", 1150)
    assert far.sampling_error < diagram.gibbs("melt", 1150).sampling_error / 3


@pytest.mark.parametrize(
    ("change_eV", "kinds"), [(0.0115, []), (-0.02, ["far_from_dft", "extrapolated"])]
)
def test_a_transition_that_leaves_the_range_is_kept_with_its_verdict(use, change_eV, kinds):
    use(MODELS)
    diagram_of(Path(), FCC + MELT, RANGE, PRECISE)
    diagram = verify_melting(change_eV).diagram
    diagram.save("g.json")
    for copy in (diagram, Diagram.load("g.json"), pickle.loads(pickle.dumps(diagram))):
        (point,) = copy.transitions
        assert abs(score(point, 1250 + change_eV / 1.2 / K)) < 2 and not 1150 < point.mean < 1350
        assert [*dict.fromkeys(point.reason_kinds)] == kinds


def test_a_transition_that_moves_beyond_the_melting_point_and_the_range_is_gone(use):
    models = MODELS | {"bcc": Model(lambda T, P, x: -3.5 + 0.4 * K * (1200 - T))}
    use(models)
    diagram_of(Path(), FCC + BCC + MELT, "temperatures_K = [1150, 1290]", PRECISE)
    found = verify_transitions("phases.toml", dft(models, changed(models, bcc=lambda *_: 0.004)))
    (stable,) = (point for point in found.diagram.transitions if point.is_stable)
    assert stable.phases == ("fcc", "melt") and abs(score(stable, 1250)) < 2.5
    assert found.results["fcc → bcc"].mean > 1290


def test_a_crystal_without_single_points_is_corrected_like_the_other_crystal(use, monkeypatch):
    """The mean correction of both measured phases would make bcc stable."""
    monkeypatch.setattr("quorum_md.verification.transitions.list_rival_places", lambda *_: [])
    models = MODELS | {"bcc": Model(lambda T, P, x: -3.498 + 0 * T)}
    use(models)
    diagram_of(Path(), FCC + BCC + MELT, RANGE, PRECISE)
    diagram = verify_melting(-0.008, models).diagram
    (stable,) = diagram.transitions
    assert (stable.phases, stable.verdict) == (("fcc", "melt"), "doubtful")
    above = diagram.difference("fcc", "bcc", 1200)
    assert above.mean == pytest.approx(0.002, abs=5e-4) and 0.003 < above.sampling_error < 0.006


def test_table_and_figure_have_one_eutectic_composition(use):
    models = {"Cu": regular(0.0), "Ag": regular(0.0), "melt": molten(0.05, 1350, 1230)}
    truths = changed(models, Ag=lambda *_: -0.008, Cu=lambda *_: 0.004)
    use(models)
    phases = PURE_CRYSTALS + SOLUTIONS.split("\n")[1]
    diagram_of(Path(), phases, "temperatures_K = [800, 950]", PRECISE)
    verification = verify_transitions("phases.toml", dft(models, truths))
    ((name, result),) = verification.results.items()
    copper, melt, _ = result.compositions

    def compute_gaps_eV(unknown):
        crystals_eV = [truths[x].excess(unknown[0], 0, k) for k, x in enumerate(("Cu", "Ag"))]
        return potentials(truths["melt"], *unknown) - crystals_eV

    exact_K, exact_x = fsolve(compute_gaps_eV, [870, 0.5])
    assert max(abs(score(melt, exact_x)), abs(score(result, exact_K))) < 2.5
    assert abs(melt.shift) > 4 * melt.sampling_error > copper.sampling_error == 0
    assert f"melt {melt.mean:.3f}" in name
    assert "x of Cu + [melt] + Ag, eutectic" in "".join(table_of(verification))
    lines = verification.diagram.plot(ax=Figure().subplots()).lines
    bars = [x.get_xydata() for x in lines if x.get_gid() == "sampling error" and len(x.get_xdata())]
    up, across = (x for x in bars if np.allclose(x.mean(axis=0), [melt.mean, result.mean]))
    assert across[:, 0] == pytest.approx(melt.mean + np.array([-1, 1]) * melt.sampling_error)
    assert up[:, 1] == pytest.approx(result.mean + np.array([-1, 1]) * result.sampling_error)


@pytest.mark.slow
def test_the_errors_of_a_eutectic_over_seeds(use):
    """Each seed has other runs, and a DFT with other melting points and heats of mixing."""
    models = {"fcc": regular(0.3), "melt": molten(0.13, 1350, 1230)}
    scores = {"x of the model": [], "T": [], "x": [], "tie lines": []}
    for seed in range(10):
        use(models)
        more = f'{PRECISE}seed = {seed}\nstates = "all"'
        diagram_of(Path(str(seed)), SOLUTIONS, "temperatures_K = [800, 1450]", more)
        drawn = np.random.default_rng(seed).normal([0.3, 0.12, 1350, 1230], [0.02, 0.01, 30, 30])
        truths = changed({"fcc": regular(drawn[0]), "melt": molten(*drawn[1:])})
        found = verify_transitions(
            f"{seed}/phases.toml", dft(models, truths, seed), folder=str(seed)
        )
        results = [*found.results.values()]
        exact = eutectic(*truths.values())
        scores["T"] += map(score, results, (exact[0], drawn[3], drawn[2]))
        scores["x"] += map(score, results[0].compositions, exact[1:])
        before = results[0].of_model.compositions
        scores["x of the model"] += map(score, before, eutectic(*models.values())[1:])
        # above the true melting point of an element, a line has no exact value
        lines = [x for x in found.tie_lines if np.abs(x.temperature_K - drawn[2:]).min() > 15]
        scores["tie lines"] += tie_scores(replace(found, tie_lines=lines), truths)[0]
    widths = {name: rms(own) for name, own in scores.items()}
    assert all(0.6 < x < 1.4 for x in widths.values()), widths


@pytest.mark.slow
def test_the_errors_of_a_melting_line_over_seeds(use):
    """The volume of each DFT's melt is off by much more than its forces suggest."""
    state = "temperatures_K = [1100, 1700]\npressure_GPa = [0, 8]"
    scores = []
    for seed in range(12):
        use(MODELS)
        diagram_of(Path(str(seed)), FCC + MELT, state, f"{PRECISE}seed = {seed}")
        powers = np.random.default_rng(seed).normal(0, [5e-5, 5e-4, 3e-3]) / (1 + seed % 4)
        truths = changed(MODELS, melt=lambda T, P, x, powers=powers: np.polyval(powers, P - 4))
        found = verify_transitions(
            f"{seed}/phases.toml", dft(MODELS, truths, seed), folder=str(seed)
        )
        for point in found.diagram.transitions:
            exact_K = brentq(gap(truths, "fcc", "melt"), 900, 1900, (point.pressure_GPa,))
            scores.append(score(point, exact_K))
    assert 0.6 < rms(scores) < 1.4


@pytest.mark.parametrize("kind", ["congruent", "critical", "eutectic"])
def test_the_error_of_a_composition_is_its_change_with_the_free_energies(use, kind):
    """A known term, whose error equals its size, moves each fraction by that error."""
    models, state = {
        "congruent": ({"fcc": regular(0.1), "melt": molten(0.0, 1350, 1250)}, "[1000, 1120]"),
        "critical": ({"fcc": regular(2 * K * 900)}, "[780, 1020]"),
        "eutectic": ({"fcc": regular(0.25), "melt": molten(0.08, 1350, 1230)}, "[900, 1030]"),
    }[kind]
    use(models)
    phases = "\n".join(SOLUTIONS.split("\n")[: len(models)])
    plain = diagram_of(Path(), phases, f"temperatures_K = {state}", PRECISE).fitted
    size_eV = 0.004 if kind == "eutectic" else 0.008

    def tilt(value_eV):
        cubic = Surface(lambda at: at[..., 2:] ** 3, np.array([value_eV]), np.array([[size_eV]]))
        term = Term("tilt", "tilt", cubic)
        tilted = plain.add_correction(Correction("tilt", {"fcc": (term,)}))
        return next(x for x in tilted.transitions if x.kind == kind)

    changes = np.subtract(tilt(size_eV).fractions, tilt(-size_eV).fractions) / 2
    pairs = zip(tilt(0.0).compositions, plain.transitions[0].compositions, strict=True)
    errors = [np.sqrt(x.sampling_error**2 - y.sampling_error**2) for x, y in pairs]
    assert errors == pytest.approx(np.abs(changes), rel=0.2)
