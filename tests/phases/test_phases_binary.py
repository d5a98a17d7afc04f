"""T–x diagrams of regular solutions, whose tie lines follow from their closed forms."""

from dataclasses import replace

import numpy as np
import pytest
from made_up_phases import K, Model, diagram_of, rms, use_in_memory, use_long_states
from scipy.optimize import brentq, fsolve

from quorum_md.cli import main
from quorum_md.diagram.boundaries.compositions import judge_solubility
from quorum_md.diagram.surface import make_states
from quorum_md.lammps.stability import FREEZES, MELTS
from quorum_md.verification.transitions import other_points

SOLUTIONS = """fcc = { structure = "fcc", formula = "CuAg", fractions = [0, 1] }
melt = { melt = "CuAg", fractions = [0, 1] }"""


def regular(omega_eV):
    return Model(lambda T, P, x: -3.5 + 0.6 * x + omega_eV * x * (1 - x))


def molten(omega_eV, first_K, second_K):
    def excess(T, P, x):
        fusion = 1.1 * K * ((1 - x) * first_K + x * second_K - T)
        return regular(omega_eV).excess(T, P, x) + fusion

    return Model(excess, friction_eV=3.0)


def potentials(model, T, x):
    """Chemical potentials of both elements."""
    slope = (model.excess(T, 0, x + 1e-6) - model.excess(T, 0, x - 1e-6)) / 2e-6
    return model.excess(T, 0, x) + slope * np.array([-x, 1 - x]) + K * T * np.log([1 - x, x])


def eutectic(crystal, melt):
    def gaps(y):
        return np.ravel(
            [potentials(crystal, y[0], x) - potentials(melt, y[0], y[2]) for x in y[1::2]]
        )

    return fsolve(gaps, [1000, 0.04, 0.6, 0.96])


@pytest.mark.slow
def test_eutectic_for_every_member(monkeypatch, tmp_path):
    changes_eV = np.linspace(-0.02, 0.02, 5)
    crystal = replace(
        regular(0.3),
        change=lambda T, P, x: MELTS if T > 1600 - 1800 * x * (1 - x) else "",
        offsets=lambda *_: 0 * changes_eV,
    )
    melt = replace(
        molten(0.13, 1350, 1230),
        change=lambda T, P, x: FREEZES if T < 1100 - 1100 * x * (1 - x) else "",
        offsets=lambda T, P, x: changes_eV * x * (1 - x),
    )
    exact, scores, models = eutectic(crystal, melt), [], {"fcc": crystal, "melt": melt}
    alone = {name: Model(x.excess, x.change, x.friction_eV) for name, x in models.items()}
    for seed in range(3):
        use_in_memory(monkeypatch, models if seed == 2 else alone)
        more = f"[goal]\nerror_K = 8\n[run]\nseed = {seed}"
        diagram = diagram_of(tmp_path / str(seed), SOLUTIONS, "temperatures_K = [800, 1450]", more)
        found, silver, copper = diagram.transitions
        assert (found.kind, found.phases) == ("eutectic", ("fcc", "melt", "fcc"))
        assert (silver.fractions, copper.fractions) == ((1, 1), (0, 0))
        assert found.fractions == pytest.approx(exact[1:], abs=0.03)
        pairs = (found, exact[0]), (silver, 1230), (copper, 1350)
        scores += [(x.mean - kelvin) / x.sampling_error for x, kelvin in pairs]
        line = diagram.tie_lines(1200)[0]
        ends = fsolve(
            lambda x: potentials(crystal, 1200, x[0]) - potentials(melt, 1200, x[1]), [0.02, 0.15]
        )
        assert line.phases == ("fcc", "melt")
        for result, x in zip(line.fractions, ends, strict=True):
            scores.append((result.mean - x) / result.sampling_error)
    assert 0.5 < rms(scores) < 1.5
    for kelvin in (800, 850, 900):  # the solvus is a tangent, whatever the grid of the hull
        (line,) = diagram.tie_lines(kelvin)
        x = np.add.outer([end.mean for end in line.fractions], [-1e-5, 1e-5])
        g = diagram.fitted.free_energies[0](make_states(kelvin, 0, x))
        chord_eV = (g[1, 0] - g[0, 0]) / (x[1, 0] - x[0, 0])
        assert np.ravel(np.diff(g) / np.diff(x)) == pytest.approx(chord_eV, abs=2e-4)
    members = [eutectic(crystal, molten(0.13 + x, 1350, 1230))[0] - exact[0] for x in changes_eV]
    assert found.members - found.mean == pytest.approx(members, abs=5)
    assert (found.n_crossing, found.verdict) == (5, "ok")
    assert (
        main(
            [
                "phases",
                diagram.fitted.system.file.path,
                "--analyse",
                "--plot",
                str(tmp_path / "x.png"),
            ]
        )
        == 0
    )


@pytest.mark.slow
def test_miscibility_gap_and_its_critical_point(monkeypatch, tmp_path):
    use_in_memory(monkeypatch, {"fcc": regular(2 * K * 900)})
    diagram = diagram_of(tmp_path, SOLUTIONS.split("\n")[0], "temperatures_K = [600, 1100]")
    (critical,) = diagram.transitions
    assert critical.kind == "critical"
    # a regular solution has no fluctuations, so that it must be right without the box's allowance
    assert critical.size_error == pytest.approx(0.06 * critical.mean, rel=0.05)
    error_K = (critical.sampling_error**2 - critical.size_error**2) ** 0.5
    assert abs(critical.mean - 900) < 3 * error_K < 60
    (line,) = diagram.tie_lines(700)
    exact = brentq(lambda x: 700 * np.log(x / (1 - x)) + 1800 * (1 - 2 * x), 1e-3, 0.4)
    for result, response, x in zip(line.fractions, line.responses, (exact, 1 - exact), strict=True):
        assert abs(result.mean - x) < 3 * response.sampling_error[0] < 0.035
    assert not diagram.tie_lines(1050)


@pytest.mark.slow
@pytest.mark.parametrize(("top_K", "verdict"), [(1105, "doubtful"), (1380, "ok")])
def test_a_gap_of_the_melt_that_the_crystal_nearly_hides(monkeypatch, tmp_path, top_K, verdict):
    """The liquidus of Cu would hide a gap that ends below 1084 K, and a box adds 7 % to that."""
    use_in_memory(monkeypatch, {"Cu": regular(0.0), "melt": molten(2 * K * top_K, 1275, 600)})
    phases = SOLUTIONS.split("\n")[1] + '\nCu = { structure = "fcc", formula = "Cu" }'
    diagram = diagram_of(tmp_path, phases, "temperatures_K = [1000, 1400]", "[goal]\nerror_K = 15")
    verdicts = {x.kind: x.verdict for x in diagram.transitions}
    assert verdicts == {"monotectic": verdict, "critical": verdict, "transition": "ok"}
    if verdict == "doubtful":  # it is no other topology, and its tie line at 1100 K has no goal
        assert not other_points(diagram.transitions, diagram.transitions[-1:])
        assert sum(runs.steps for runs in diagram.fitted.all_runs) < 200_000


@pytest.mark.slow
@pytest.mark.parametrize(("formed_K", "verdict"), [(785, "doubtful"), (600, "ok")])
def test_a_compound_that_forms_just_below_a_eutectic(monkeypatch, tmp_path, formed_K, verdict):
    """Without the compound, the elements would have their eutectic at 797 K."""
    element = regular(0.0)
    compound = replace(
        element, excess=lambda T, P, x: element.excess(T, P, x) + 0.2 * K * (formed_K - T)
    )
    models = {"Cu": element, "Ag": element, "B2": compound, "melt": molten(0.0, 1250, 1350)}
    use_in_memory(monkeypatch, models)
    use_long_states(monkeypatch)
    phases = [SOLUTIONS.split("\n")[1], 'B2 = { structure = "cesiumchloride", formula = "CuAg" }']
    phases += [f'{x} = {{ structure = "fcc", formula = "{x}" }}' for x in ("Cu", "Ag")]
    goal = "[goal]\nerror_K = 40"
    diagram = diagram_of(tmp_path, "\n".join(phases), "temperatures_K = [550, 900]", goal)
    (eutectoid,) = (x for x in diagram.transitions if x.phases == ("Cu", "B2", "Ag"))
    assert abs(eutectoid.mean - formed_K) < 3 * eutectoid.sampling_error
    assert {x.verdict for x in diagram.transitions if len(x.phases) == 3} == {verdict}


@pytest.mark.parametrize("heat_eV", [0.0, 0.15])
def test_a_melt_that_changes_far_below_its_liquidus(monkeypatch, tmp_path, heat_eV):
    """Near 700 K the melt of the second element takes another structure; it freezes at 1300 K."""
    plain = molten(0.0, 800, 1300)

    def excess(T, P, x):
        return plain.excess(T, P, x) - heat_eV * x**8 * np.logaddexp(0, (700 - T) / 15) * 15 / 700

    use_in_memory(monkeypatch, {"Ag": regular(0.0), "melt": replace(plain, excess=excess)})
    phases = SOLUTIONS.split("\n")[1] + '\nAg = { structure = "fcc", formula = "Ag" }'
    more = '[goal]\nerror_K = 20\n[run]\nstates = "all"'
    diagram = diagram_of(tmp_path, phases, "temperatures_K = [600, 1400]", more)
    assert bool(diagram.fitted.get_runs("melt").left_out) == bool(heat_eV)
    for kelvin in (800, 1000, 1200):
        end = diagram.tie_lines(kelvin)[0].fractions[0]
        assert end.verdict == "ok"
        assert abs(end.mean - np.exp(1.1 * (1 - 1300 / kelvin))) < 3 * end.sampling_error < 0.03


@pytest.fixture(scope="module")
def with_compound(tmp_path_factory):
    melt, pure = molten(-0.3, 1000, 1050), regular(0.0)
    compound = Model(lambda T, P, x: melt.excess(T, P, x) - K * T * np.log(2) + 3 * K * (T - 1400))
    phases = SOLUTIONS.split("\n")[1] + '\nB2 = { structure = "cesiumchloride", formula = "CuAg" }'
    phases += "".join(f'\n{x} = {{ structure = "fcc", formula = "{x}" }}' for x in ("Cu", "Ag"))
    models = {"Cu": pure, "Ag": pure, "B2": compound}
    models = {name: replace(x, offsets=lambda *_: np.zeros(2)) for name, x in models.items()}
    # the melt of the second member has a miscibility gap, far from the compound
    models["melt"] = replace(melt, offsets=lambda T, P, x: np.array([0, -0.12 * x**6]))
    with pytest.MonkeyPatch.context() as monkeypatch:
        use_in_memory(monkeypatch, models)
        folder = tmp_path_factory.mktemp("compound")
        return diagram_of(folder, phases, "temperatures_K = [600, 1500]", "[goal]\nerror_K = 10")


def test_compound_melts_congruently_between_two_eutectics(with_compound):
    by_kind = {(x.kind, *x.phases): x for x in with_compound.transitions}
    assert by_kind.keys() == {
        *(("eutectic", "Cu", "melt", "B2"), ("eutectic", "B2", "melt", "Ag")),
        *(("transition", "Cu", "melt"), ("transition", "Ag", "melt"), ("congruent", "B2", "melt")),
    }
    found = by_kind["congruent", "B2", "melt"]
    assert abs(found.mean - 1400) < 3 * found.sampling_error
    assert found.entropy_k == pytest.approx(3, rel=0.05)
    assert found.n_crossing == 2
    assert found.members - found.mean == pytest.approx([0, -0.12 / 64 / (3 * K)], abs=1)


@pytest.mark.parametrize("fractions", [[0, 0.5], [0.5, 1]])
def test_a_compound_at_an_end_of_the_diagram_melts(tmp_path, monkeypatch, fractions):
    melt = molten(-0.3, 1000, 1050)
    compound = Model(lambda T, P, x: melt.excess(T, P, x) - K * T * np.log(2) + 3 * K * (T - 1400))
    use_in_memory(monkeypatch, {"B2": compound, "melt": melt})
    phases = 'B2 = { structure = "cesiumchloride", formula = "CuAg" }\n'
    phases += f'melt = {{ melt = "CuAg", fractions = {fractions} }}'
    diagram = diagram_of(tmp_path, phases, "temperatures_K = [1200, 1500]", "[goal]\nerror_K = 10")
    (found,) = diagram.transitions
    assert (found.kind, found.verdict) == ("congruent", "ok")
    assert abs(found.mean - 1400) < 3 * found.sampling_error < 30


def test_a_vague_solubility_is_doubtful_if_it_may_be_large(with_compound):
    end = replace(with_compound.tie_lines(1200)[0].fractions[0], mean=0.99, verdict="ok")
    for error, length, verdict in ((1e-2, 0.5, "doubtful"), (2e-3, 0.5, "ok"), (1e-2, 0.02, "ok")):
        found = judge_solubility(replace(end, sampling_error=error), length)
        assert (found.verdict, found.sampling_error) == (verdict, error)


@pytest.mark.parametrize("error_of_ln", [0.7, 1.0, 2.0])
def test_the_error_of_a_tiny_solubility_covers_a_log_normal_scatter(with_compound, error_of_ln):
    end = replace(with_compound.tie_lines(1200)[0].fractions[0], verdict="ok")
    means = 1e-9 * np.exp(np.random.default_rng(0).normal(0, error_of_ln, 2000))
    ends = [replace(end, mean=x, sampling_error=error_of_ln * x) for x in means]
    found = [judge_solubility(x, 0.5) for x in ends]
    scores = np.abs([(x.mean - 1e-9) / x.sampling_error for x in found])
    assert {x.verdict for x in found} == {"ok"}
    assert (scores > 2).mean() < 0.046 and (scores > 3).mean() < 0.004 and scores.max() > 2


def test_members_beyond_the_sampled_states_are_not_put_at_their_edge(monkeypatch, tmp_path):
    """The first member melts where the melt has frozen, and the last needs it beyond x = 0.3."""
    shifts_K = np.array([-260, 0, 80, 180])
    crystal = replace(regular(0.0), offsets=lambda *_: 0.0 * shifts_K)
    melt = replace(
        molten(0.0, 1350, 750),
        change=lambda T, P, x: FREEZES if T < 1250 - 800 * x else "",
        offsets=lambda *_: 1.1 * K * shifts_K,
    )
    use_in_memory(monkeypatch, {"fcc": crystal, "melt": melt})
    phases = SOLUTIONS.replace("[0, 1]", "[0, 0.3]")
    more = '[goal]\nerror_K = 30\n[run]\nstates = "all"'
    (point,) = diagram_of(tmp_path / "a", phases, "temperatures_K = [1000, 1600]", more).transitions
    assert point.n_crossing == 3
    assert point.model_error == pytest.approx(shifts_K.std(ddof=1), rel=0.03)
    shifts_K[:] = -40, -40, -10, 90
    diagram = diagram_of(tmp_path / "b", phases, "temperatures_K = [1000, 1600]", more)
    first, second = np.exp(-1.1 * (np.add.outer([1350, 750], shifts_K) / 1265 - 1))
    exact = second * (1 - first) / (second - first)
    assert exact[-1] > 0.33
    (line,) = diagram.tie_lines(1265)
    assert line.fractions[1].model_error == pytest.approx(exact.std(ddof=1), rel=0.1)
