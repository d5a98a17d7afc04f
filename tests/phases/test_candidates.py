"""Candidates and ties between crystals, for free energies in closed form."""

from types import SimpleNamespace

import numpy as np
import pytest
from ase.build import bulk
from made_up_phases import K, Model, diagram_of, rms, use, use_in_memory, write

from quorum_md import Diagram
from quorum_md.lammps.stability import GAINS_PEAKS
from quorum_md.phases.execution import runner as _runner
from quorum_md.phases.fit import measurements
from quorum_md.phases.planning.candidates import find_twin
from quorum_md.phases.search.search import read_system
from quorum_md.phases.system.grid import State
from quorum_md.structures.symmetry import symmetry_of

RANGE = "temperatures_K = [1100, 1500]"
FCC = Model(lambda T, P, x: -3.0 + 0 * T)
MELT = Model(lambda T, P, x: -3.0 + 1.2 * K * (1300 - T))
PHASES = """fcc = {{ structure = "fcc", formula = "Cu" }}
other = {{ structure = "bcc", formula = "Cu"{} }}
melt = {{ melt = "Cu" }}"""
NAMED = PHASES.format("")
CANDIDATE = PHASES.format(", candidate = true")


def make_models(above_meV, entropy_k=0.0, **keys):
    """Return fcc, its melt, and a crystal with this distance from both at 1300 K."""
    other = Model(lambda T, P, x: -3.0 + above_meV / 1e3 + entropy_k * K * (1300 - T), **keys)
    return {"fcc": FCC, "other": other, "melt": MELT}


def list_stable(diagram):
    return [x for x in diagram.transitions if x.is_stable]


def test_a_high_candidate_is_left_out_after_one_state(tmp_path, monkeypatch):
    use(monkeypatch, make_models(20))
    diagram = diagram_of(tmp_path, CANDIDATE, RANGE)
    assert diagram.phases == ("fcc", "melt") and not diagram.shortfalls
    folders = sorted(x.name for x in tmp_path.glob("phases/other/*K*"))
    assert folders == ["anchor-1280K-0GPa", "state-1280K-0GPa"]
    (note,) = (x.split() for x in diagram.notes if x.startswith("other is left out"))
    assert abs(float(note[7]) - 20) < 3 * float(note[9]) < 4


@pytest.mark.parametrize(
    ("above_meV", "entropy_k", "expected"),
    [
        (-5.17, 0.6, {"fcc → other": 1200, "other → melt": 1400}),
        (5.17, -0.6, {"other → fcc": 1200, "fcc → melt": 1300}),
    ],
)
def test_a_candidate_that_is_stable_anywhere_becomes_a_phase(
    tmp_path, monkeypatch, above_meV, entropy_k, expected
):
    use_in_memory(monkeypatch, make_models(above_meV, entropy_k))
    found = {x.title: x for x in list_stable(diagram_of(tmp_path, CANDIDATE, RANGE))}
    assert found.keys() == expected.keys()
    assert all(abs(x.mean - expected[name]) < 3 * x.sampling_error for name, x in found.items())


def test_a_wider_range_tries_a_candidate_again(tmp_path, monkeypatch):
    use(monkeypatch, make_models(20, -0.6))
    assert "other" not in diagram_of(tmp_path, CANDIDATE, RANGE).phases
    first, _ = list_stable(diagram_of(tmp_path, CANDIDATE, RANGE.replace("1100", "700")))
    assert abs(first.mean - (1300 - 0.02 / (0.6 * K))) < 3 * first.sampling_error


def test_a_candidate_replaces_a_crystal_that_transforms(tmp_path, monkeypatch):
    use_in_memory(monkeypatch, make_models(0) | {"fcc": Model(FCC.excess, lambda *_: GAINS_PEAKS)})
    diagram = diagram_of(tmp_path, CANDIDATE.replace('"Cu" }', '"Cu", optional = true }', 1), "")
    (point,) = diagram.transitions
    assert point.title == "other → melt" and abs(point.mean - 1300) < 3 * point.sampling_error
    assert not diagram.shortfalls


def test_a_candidate_that_lasts_with_mobile_atoms_casts_doubt(tmp_path, monkeypatch):
    """It has kept its reflections, so it may be a real phase, but it has no free energy."""
    use_in_memory(monkeypatch, make_models(20, strays=lambda *_: True))
    diagram = diagram_of(tmp_path, CANDIDATE, RANGE)
    assert [x.reason_kinds for x in list_stable(diagram)] == [["missing_phase"]]


def turn_other_into_bcc(monkeypatch):
    """Give the mean sites of the phase `other` the symmetry of bcc."""
    symmetry = symmetry_of(bulk("W"))
    monkeypatch.setattr(
        measurements, "find_new_symmetry", lambda x, _: symmetry if x.name == "other" else None
    )


def test_a_crystal_that_never_has_its_symmetry_is_doubted_where_its_atoms_stray(
    tmp_path, monkeypatch
):
    turn_other_into_bcc(monkeypatch)
    use_in_memory(monkeypatch, make_models(-5, strays=lambda T, P, x: T > 1120))
    (point,) = list_stable(diagram_of(tmp_path, NAMED.replace("bcc", "sc"), RANGE))
    assert point.title == "other → melt" and point.reason_kinds == ["wrong_symmetry"]


def test_a_candidate_is_known_as_bcc_after_b2_has_taken_that_over(tmp_path):
    lines = """bcc = { structure = "bcc", formula = "CuAg", fractions = [0, 1] }
    B2 = { structure = "cesiumchloride", formula = "CuAg", fractions = [0.4, 0.6] }
    other = { structure = "sc", formula = "CuAg", fractions = [0, 0.2], candidate = true }"""
    system = read_system(write(tmp_path, lines, RANGE))
    assert [x.name for x in system.phases] == ["B2"]
    state = State(1100.0, 0.0, 0.0)
    means = SimpleNamespace(new_symmetry=symmetry_of(bulk("W")))
    assert find_twin(SimpleNamespace(system=system, states={state: means}), state) == "bcc"


@pytest.mark.parametrize(("mixing_eV", "is_kept"), [(0.0, False), (-0.2, True)])
def test_a_solution_may_be_stable_only_between_its_ends(tmp_path, monkeypatch, mixing_eV, is_kept):
    other = Model(lambda T, P, x: -2.98 + mixing_eV * x * (1 - x))
    use_in_memory(monkeypatch, make_models(0) | {"other": other})
    phases = CANDIDATE.replace('"Cu"', '"CuAg", fractions = [0, 1]')
    diagram = diagram_of(tmp_path, phases, RANGE, "[goal]\nmost_steps = 1")
    assert ("other" in diagram.phases) == is_kept


def test_equal_crystals_have_one_melting_point_with_a_true_error(tmp_path, monkeypatch):
    scores = []
    n_plain = 0
    for seed, above_meV in enumerate(np.linspace(-0.8, 0.8, 24)):
        use_in_memory(monkeypatch, make_models(above_meV))
        diagram = diagram_of(tmp_path / str(seed), NAMED, RANGE, f"[run]\nseed = {seed}")
        (point,) = list_stable(diagram)
        assert point.verdict == "ok" and all("melt" in x.phases for x in diagram.transitions)
        assert np.linalg.norm([*point.error_budget.values()]) == pytest.approx(point.sampling_error)
        scores.append((point.mean - 1300 + min(above_meV, 0) / (1200 * K)) / point.sampling_error)
        is_said = any("order of fcc and other is not resolved" in x for x in diagram.notes)
        n_plain += is_said and point.phases[0] == "fcc"
        assert sum(x.steps for x in diagram.fitted.all_runs) < 60_000
    assert 0.5 < rms(scores) < 1.3 and n_plain >= 20


def test_the_error_by_an_equal_crystal_is_that_of_a_normal_gap(tmp_path, monkeypatch):
    use_in_memory(monkeypatch, make_models(0))
    diagram = diagram_of(tmp_path, NAMED, RANGE, "[goal]\nerror_K = 7")
    (point,) = list_stable(diagram)
    gap = diagram.difference("fcc", "other", point.mean)
    gaps_eV = np.random.default_rng(0).normal(gap.mean, gap.sampling_error, 100_000)
    expected_K = rms(np.minimum(gaps_eV, 0)) / (1.2 * K)
    assert point.error_budget["other crystals"] == pytest.approx(expected_K, rel=0.05)
    assert point.sampling_error < 7 and not diagram.shortfalls
    diagram.save(tmp_path / "diagram.json")
    loaded = Diagram.load(tmp_path / "diagram.json").transitions[0]
    assert loaded.sampling_error == pytest.approx(point.sampling_error)


def test_a_transition_below_the_range_is_named(tmp_path, monkeypatch):
    use_in_memory(monkeypatch, make_models(-20, 0.4))
    facts = _runner.checked_facts(None)
    at_rest_eV = {"fcc": -3.0, "other": -2.975, "melt": -2.9}
    monkeypatch.setattr(
        _runner,
        "checked_facts",
        lambda context: facts | {"enthalpy_at_rest_eV": at_rest_eV[context.store.phase.name]},
    )
    notes = "\n".join(diagram_of(tmp_path, NAMED, "temperatures_K = [1400, 1800]").notes)
    assert "fcc → other lies below 1400 K" in notes
    assert "Cu melts from other, not from the observed fcc" in notes


@pytest.mark.parametrize(("cold_meV", "is_kept"), [(8, False), (-8, True)])
def test_a_solution_that_one_state_leaves_open_gets_a_colder_one(
    tmp_path, monkeypatch, cold_meV, is_kept
):
    """It lies 8 meV above fcc at 1300 K, and by its heat capacity `cold_meV` at 600 K."""
    other = Model(lambda T, P, x: -2.992 + (cold_meV - 8) / 1e3 * ((1300 - T) / 700) ** 2 + 0 * x)
    use_in_memory(monkeypatch, make_models(0) | {"other": other})
    phases = CANDIDATE.replace('"Cu"', '"CuAg", fractions = [0, 1]')
    diagram = diagram_of(tmp_path, phases, RANGE.replace("1100", "600"), "[goal]\nmost_steps = 1")
    assert ("other" in diagram.phases) == is_kept
