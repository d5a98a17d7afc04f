"""Transitions and both errors, on phases whose free energies are known in closed form."""

import csv
import json
from dataclasses import replace

import made_up_phases
import numpy as np
import pytest
from made_up_phases import Alone, K, Model, diagram_of, rms, use, write
from scipy.optimize import brentq, fsolve

from quorum_md.cli import main
from quorum_md.errors import QuorumError
from quorum_md.lammps.stability import BOILS, FREEZES, MELTS, SHEARS
from quorum_md.phases import analyse, run
from quorum_md.phases.output.report import lines, missing_phases, shortfalls
from quorum_md.phases.planning import doubts, job_kinds, rules

TWO = 'fcc = { structure = "fcc", formula = "Cu" }\nmelt = { melt = "Cu" }'
THREE = TWO + '\nbcc = { structure = "bcc", formula = "Cu" }'
RANGE = "temperatures_K = [1100, 1500]"
FCC = Model(lambda T, P, x: -3.5 - 5e-9 * T**2 - 2e-4 * P**2)
MELT = Model(
    lambda T, P, x: (
        FCC.excess(T, P, x)
        + 0.13 * (1 - T / 1300)
        - 0.4 * K * (T * np.log(T / 1300) - T + 1300)
        + 0.004 * P
        - 1e-4 * P**2
    ),
    friction_eV=4.0,
)
BCC = Model(lambda T, P, x: FCC.excess(T, P, x) + 0.05 - 3e-5 * T - 0.002 * P)


def score(transition, exact):
    """Error of a transition over that of its runs; made-up boxes have no other."""
    return (transition.mean - exact) / np.sqrt(
        transition.sampling_error**2 - transition.size_error**2 - transition.timestep_error**2
    )


@pytest.fixture
def melting(monkeypatch):
    models = {"fcc": FCC, "melt": MELT, "bcc": BCC}
    use(monkeypatch, models)
    return models


@pytest.mark.slow
def test_a_crossing_of_parallel_free_energies_is_doubtful(monkeypatch, tmp_path):
    """Two phases that are the same cross by noise alone, in either order."""
    use(monkeypatch, {"fcc": FCC, "melt": FCC})
    monkeypatch.setattr(rules, "further_jobs", lambda *_: ([], 0))
    found = []
    for seed in range(12):
        run(path := write(tmp_path / str(seed), TWO, RANGE, f"[run]\nseed = {seed}"), Alone())
        found += analyse(path).transitions
    assert (
        len(found) > 1
        and sum("unresolved_crossing" in x.reason_kinds for x in found) > len(found) / 2
    )


@pytest.mark.slow
def test_melting_point_has_true_errors(melting, tmp_path):
    scores = []
    for seed in range(24):
        more = f"[goal]\nerror_K = 5\n[run]\nseed = {seed}"
        (found,) = diagram_of(tmp_path / str(seed), TWO, RANGE, more).transitions
        assert found.phases == ("fcc", "melt")
        assert 3.5 < found.sampling_error <= 5
        scores.append(score(found, 1300))
    assert 0.7 < rms(scores) < 1.4
    assert abs(np.mean(scores)) < 3 / len(scores) ** 0.5
    assert found.entropy_k == pytest.approx(0.13 / 1300 / K, rel=0.05)
    assert found.size_error == pytest.approx(0.5 * 1300 / 256 / found.entropy_k, rel=0.02)
    assert found.timestep_error == pytest.approx(0.0013 * 2**0.5 * 1300 / found.entropy_k, rel=0.02)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("run_table", "keys"),
    [
        ("", "atoms = 600 and timestep_factor = 0.7"),
        ("atoms = 1000", "timestep_factor = 0.7"),
        ("timestep_factor = 0.3", "atoms = 600"),
    ],
)
def test_advice_on_box_and_time_step_reaches_the_goal(melting, tmp_path, run_table, keys):
    more = f"[goal]\nerror_K = 2.2\n[run]\n{run_table}"
    (sentence,) = shortfalls(diagram_of(tmp_path / "first", TWO, RANGE, more).fitted)
    assert f"give [run] {keys}," in str(sentence)
    more += "\n" + keys.replace(" and ", "\n")
    assert not shortfalls(diagram_of(tmp_path / "second", TWO, RANGE, more).fitted)


@pytest.mark.slow
@pytest.mark.parametrize("lead_eV", [0.0015, -0.0003])
def test_third_phase_within_the_first_errors_is_not_missed(melting, tmp_path, lead_eV):
    """At the melting point, bcc lies 1.6 first errors below fcc, or hardly above it."""
    melting["bcc"] = Model(
        lambda T, P, x: FCC.excess(T, P, x) - lead_eV - 1e-6 * (T - 1300), friction_eV=9.0
    )
    for seed in range(3):
        more = f"[goal]\nerror_K = 20\n[run]\natoms = 500\nseed = {seed}"
        diagram = diagram_of(tmp_path / str(seed), THREE, RANGE, more)
        (point,) = (x for x in diagram.transitions if x.is_stable)
        exact_K = 1300 + max(lead_eV, 0) / (point.entropy_k * K)
        assert abs(point.mean - exact_K) < 2.5 * point.sampling_error < 2.5 * 20
        assert "bcc" in point.phases or "fcc and bcc is not resolved" in " ".join(diagram.notes)
        # the order itself costs steps only if it is asked for
        more = more.replace("[goal]", "[goal]\nerror_meV = 0.3")
        diagram = diagram_of(tmp_path / str(seed), THREE, RANGE, more)
        assert any("bcc" in x.phases for x in diagram.transitions if x.is_stable) == (lead_eV > 0)


def test_two_crystals_are_resolved_no_further_than_asked(melting, tmp_path):
    melting["bcc"] = Model(lambda T, P, x: FCC.excess(T, P, x) - 0.1 * K * (T - 1200))
    steps = []
    for resolution_meV in 0, 0.5:
        more = f"[goal]\nerror_K = 8\nresolution_meV = {resolution_meV}\n[run]\natoms = 2000"
        more += "\ntimestep_factor = 0.1"
        fitted = diagram_of(tmp_path / str(resolution_meV), THREE, RANGE, more).fitted
        assert not shortfalls(fitted)
        (melt,) = (x for x in fitted.transitions if x.is_stable and "melt" in x.phases)
        assert melt.sampling_error < 8 and melt.verdict == "ok"
        steps.append(sum(x.steps for x in fitted.all_runs))
    assert steps[1] < steps[0] / 2


def test_free_energy_has_the_momenta_and_true_errors_far_from_its_anchors(melting, tmp_path):
    kelvins, scores = np.array([150.0, 700.0, 1400.0]), []
    wavelengths_A = 17.4583 / np.sqrt(63.546 * kelvins)  # h / √(2π m kT)
    exact = FCC.excess(kelvins, 0, 0) + K * kelvins * np.log(
        wavelengths_A**3 * (kelvins / 1e3) ** -1.5
    )
    for seed in range(8):
        more = f"[goal]\nerror_meV = 0.5\n[run]\nseed = {seed}"
        diagram = diagram_of(
            tmp_path / str(seed), TWO.split("\n")[0], "temperatures_K = [100, 1500]", more
        )
        found = diagram.free_energy("fcc", kelvins)
        assert found.sampling_error.max() <= 5e-4
        allowed_eV = np.hypot(0.5 / 256, 0.0013) * K * kelvins
        scores.append((found.mean - exact) / np.sqrt(found.sampling_error**2 - allowed_eV**2))
    assert 0.6 < rms(scores) < 1.4


def test_steps_go_to_the_anchor_that_dissipates(melting, tmp_path):
    melting["melt"], melting["fcc"] = replace(MELT, friction_eV=10.0), replace(FCC, friction_eV=0.1)
    crystal, melt = diagram_of(tmp_path, TWO, RANGE, "[goal]\nerror_K = 4").fitted.all_runs
    of_crystal, of_melt = (sum(x.steps for x in runs.anchors.values()) for runs in (crystal, melt))
    assert 4 < of_melt / of_crystal < 25  # √(100 / 1.4) is best


def with_members(offsets_eV, spread_eV=0.0, skew=0.0):
    """The melt with a committee; the members of the crystal agree."""
    melt = replace(MELT, offsets=lambda *_: offsets_eV, spread_eV=spread_eV, skew=skew)
    return {"melt": melt, "fcc": replace(FCC, offsets=lambda *_: 0 * offsets_eV)}


def test_members_have_two_cumulants(melting, tmp_path):
    offsets_eV, spread_eV = np.linspace(-0.004, 0.004, 12), 0.025
    melting |= with_members(offsets_eV, spread_eV)
    diagram = diagram_of(tmp_path, TWO, RANGE)
    (found,) = diagram.transitions

    def melting_K(offset_eV):
        gap = lambda T: MELT.excess(T, 0, 0) - FCC.excess(T, 0, 0) + offset_eV  # noqa: E731
        return brentq(lambda T: gap(T) - spread_eV**2 / (2 * K * T), 1000, 1600)

    exact = np.array([melting_K(x) for x in offsets_eV]) - 1300
    assert np.mean(exact) < -25  # the second cumulant
    assert rms((found.members - found.mean - exact) / found.model_error_noise) < 1.6
    assert found.model_error == pytest.approx(exact.std(ddof=1), rel=0.1)
    assert (found.n_crossing, found.verdict) == (12, "ok")
    assert "the mean of the members is -2" in " ".join(lines(diagram.fitted))


def test_skewed_members_are_doubted(melting, tmp_path):
    melting |= with_members(np.linspace(-0.004, 0.004, 12), 0.015, skew=1.0)
    (found,) = diagram_of(tmp_path, TWO, RANGE).transitions
    assert found.verdict != "ok"
    assert found.reason_kinds[0] == "far_members"


def test_members_that_do_not_cross_are_not_dropped(melting, tmp_path):
    offsets_eV = np.linspace(-0.04, 0.04, 9)
    melting |= with_members(offsets_eV)
    diagram = diagram_of(tmp_path, TWO, "temperatures_K = [1150, 1450]")
    (found,) = diagram.transitions
    assert (found.n_crossing, len(found.members)) == (3, 9)
    assert found.model_error == pytest.approx(offsets_eV.std(ddof=1) / 1e-4, rel=0.06)
    assert "fcc 67%, melt 33%" in "\n".join(lines(diagram.fitted))


def test_range_of_a_phase_ends_where_it_changes(melting, tmp_path):
    melting["fcc"] = replace(FCC, change=lambda T, P, x: MELTS if T > 1550 else "")
    melting["melt"] = replace(MELT, change=lambda T, P, x: FREEZES if T < 1100 else "")
    diagram = diagram_of(tmp_path, TWO, "temperatures_K = [600, 2400]")
    (found,) = diagram.transitions
    assert abs(score(found, 1300)) < 3
    verdicts = [diagram.free_energy("fcc", kelvin).verdict for kelvin in (1490, 1550, 2000)]
    assert verdicts == ["ok", "doubtful", "invalid"]
    run_K = [float(x.name[6:].partition("K")[0]) for x in tmp_path.glob("phases/melt/state-*")]
    assert sum(kelvin < 1100 for kelvin in run_K) == 1  # none below the one that froze


def test_unseen_change_opens_the_loop_of_two_anchors(melting, tmp_path):
    melting["fcc"] = replace(FCC, anchor_offset=lambda T, P, x: 0.01 * (T > 1300))
    (found,) = diagram_of(tmp_path, TWO, RANGE).transitions
    assert found.verdict != "ok"
    assert found.reason_kinds[0] == "open_cycle"


@pytest.mark.parametrize(("short", "verdict"), [(doubts.SHORT, "ok"), (0, "doubtful")])
def test_short_states_that_disagree_are_run_longer(melting, tmp_path, monkeypatch, short, verdict):
    """The enthalpy of the melt has a part so slow that one block does not show it."""

    def state_block(model, context, state, number, n_steps, plain=made_up_phases.state_block):
        block = plain(model, context, state, number, n_steps)
        slow = np.random.default_rng([int(state[0]), number]).normal() * (model is MELT)
        return block | {"enthalpy_eV": block["enthalpy_eV"] + slow * 50 / n_steps**0.5}

    monkeypatch.setattr(made_up_phases, "state_block", state_block)
    monkeypatch.setattr(doubts, "SHORT", short)
    use(monkeypatch, melting)
    diagram = diagram_of(tmp_path, TWO, "temperatures_K = [800, 1900]", "[goal]\nerror_K = 60")
    assert diagram.fitted.fits[1].is_uneven == (verdict != "ok")
    assert diagram.transitions[0].verdict == verdict


def test_crystal_whose_atoms_diffuse_is_anchored_colder(melting, tmp_path):
    melting["fcc"] = replace(FCC, strays=lambda T, P, x: T > 1150)
    diagram = diagram_of(tmp_path, TWO, "temperatures_K = [1000, 1500]")
    assert max(diagram.fitted.all_runs[0].anchors).temperature_K < 1150
    assert abs(score(diagram.transitions[0], 1300)) < 3
    (sentence,) = shortfalls(diagram_of(tmp_path, TWO, "temperatures_K = [1200, 1500]").fitted)
    assert "its thermodynamic integration fails" in str(sentence)


def test_failed_integrations_are_only_logged(melting, tmp_path, monkeypatch):
    said, run_anchor, blocks = [], job_kinds.run_anchor, 2 * [{"change": FREEZES, "steps": 100}]

    def failing(context, *job):
        return blocks.pop() if blocks and context.store.phase.is_melt else run_anchor(context, *job)

    monkeypatch.setattr(job_kinds, "run_anchor", failing)
    path = write(tmp_path, TWO, "temperatures_K = [1000, 1500]", "[goal]\nerror_K = 60")
    assert run(path, Alone(), report=said.append) == 0 and not shortfalls(analyse(path).fitted)
    assert (tmp_path / "phases" / "events.log").read_text().count("fails in the thermo") == 2
    assert not any("fails" in line for line in said)


@pytest.mark.slow
def test_periods_that_scatter_beyond_their_dissipation_widen_the_error(melting, tmp_path):
    melting["melt"] = replace(MELT, jumps_eV=0.01)
    (found,) = diagram_of(tmp_path, TWO, RANGE, "[goal]\nerror_K = 10").transitions
    assert "irreversible" in found.reason_kinds
    assert abs(score(found, 1300)) < 3


@pytest.mark.slow
def test_third_phase_makes_a_transition_metastable(melting, tmp_path):
    diagram = diagram_of(tmp_path, THREE, "temperatures_K = [900, 1700]\npressure_GPa = 10")
    found = [(*x.phases, x.is_stable) for x in diagram.transitions]
    assert found == [("fcc", "bcc", True), ("fcc", "melt", False)]
    assert abs(score(diagram.transitions[0], 1000)) < 3


@pytest.mark.slow
def test_lines_and_triple_point(melting, tmp_path):
    def gaps(point):
        return [melting[name].excess(*point, 0) - FCC.excess(*point, 0) for name in ("melt", "bcc")]

    exact, scores, on_lines = fsolve(gaps, [1400, 4]), [], []
    for seed in range(4):
        state = "temperatures_K = [1100, 1700]\npressure_GPa = [0, 8]"
        more = f"[goal]\nerror_K = 12\n[run]\natoms = 1500\ntimestep_factor = 0.1\nseed = {seed}"
        diagram = diagram_of(tmp_path / str(seed), THREE, state, more)
        (point,) = diagram.triple_points
        results = point.temperature, point.pressure
        scores += [
            (x.mean - value) / x.sampling_error for x, value in zip(results, exact, strict=True)
        ]
        for x in diagram.transitions:
            first, second = (melting[name].excess for name in x.phases)
            gap = lambda T, P, f=first, s=second: s(T, P, 0) - f(T, P, 0)  # noqa: E731
            T, P = x.temperature_K, x.pressure_GPa
            along = (lambda y: gap(y, P)) if x.unit == "K" else (lambda y: gap(T, y))  # noqa: B023
            on_lines.append(score(x, fsolve(along, x.mean)[0]))
            slope = -(gap(T, P + 1e-3) - gap(T, P)) / (gap(T + 1e-3, P) - gap(T, P))
            assert x.slope_K_GPa == pytest.approx(slope, rel=0.15)
        assert {frozenset(x.phases) for x in diagram.transitions} == {
            frozenset(pair) for pair in (("fcc", "melt"), ("fcc", "bcc"), ("bcc", "melt"))
        }
    assert 0.4 < rms(scores) < 1.7
    assert 0.5 < rms(on_lines) < 1.5
    outputs = "--plot", str(tmp_path / "p.png"), "--report", str(tmp_path / "p.html")
    assert main(["phases", diagram.fitted.system.file.path, "--analyse", *outputs]) == 0
    page, names = (tmp_path / "p.html").read_text(), " + ".join(point.phases)
    assert f"T of {names}" in page and f"P of {names}" in page and "fcc → melt at 0 GPa" in page


def test_pressures_are_added_where_their_gaps_limit_the_error(melting, tmp_path):
    melting["fcc"] = Model(lambda T, P, x: FCC.excess(T, P, x) + 0.004 * np.sin(P))
    state, more = "temperatures_K = [1250, 1350]\npressure_GPa = [0, 8]", "[goal]\nerror_meV = 0.5"
    diagram = diagram_of(tmp_path, TWO.split("\n")[0], state, more)
    assert len(diagram.fitted.all_runs[0].columns) > 3
    found = diagram.free_energy("fcc", 1300, np.arange(9))
    exact = melting["fcc"].g(diagram.fitted.system.phases[0], 1300, np.arange(9), 0)
    assert found.sampling_error.max() < 6e-4
    assert np.ptp(found.mean - exact) < 4 * found.sampling_error.max()


def test_line_that_a_stable_phase_does_not_reach_is_said_to_be_missing(melting, tmp_path):
    melting["fcc"] = replace(FCC, change=lambda T, P, x: MELTS if T > 1200 else "")
    diagram = diagram_of(tmp_path, TWO, "temperatures_K = [1100, 1500]\npressure_GPa = [1, 2]")
    assert not diagram.transitions
    assert "fcc ends near 12" in " ".join(lines(diagram.fitted))


def test_transition_along_the_pressure(melting, tmp_path):
    state = "temperatures_K = 1000\npressure_GPa = [0, 20]"
    (found,) = diagram_of(
        tmp_path, THREE.replace('melt = { melt = "Cu" }', ""), state, "[goal]\nerror_GPa = 0.2"
    ).transitions
    assert found.sampling_error <= 0.2
    assert (found.unit, found.phases) == ("GPa", ("fcc", "bcc"))
    assert abs(score(found, 10.0)) < 3 and found.volume_A3 < 0


def blocks_in(folder):
    return {path: path.read_bytes() for path in folder.glob("phases/*/*/*.npz")}


@pytest.mark.slow
def test_smaller_error_wider_range_and_further_phase_keep_what_has_run(melting, tmp_path):
    diagram = diagram_of(tmp_path, TWO, "temperatures_K = [1000, 1200]")
    assert not diagram.transitions
    assert "would cross near 1290 K; a wider" in " ".join(lines(diagram.fitted))
    before = blocks_in(tmp_path)
    diagram = diagram_of(tmp_path, THREE, "temperatures_K = [1000, 1400]", "[goal]\nerror_K = 4")
    assert diagram.transitions[0].sampling_error <= 4
    after = blocks_in(tmp_path)
    assert before.items() < after.items()
    assert run(diagram.fitted.system.file.path, Alone()) == 0
    assert blocks_in(tmp_path) == after


@pytest.mark.parametrize(
    ("phases", "more", "named"),
    [
        (TWO, "[run]\natoms = 400", "atoms 256, not 500"),
        (TWO, "[run]\nseed = 2", "seed 1, not 2"),
        (TWO.replace('"Cu"', '"Ag"'), "", "another structure"),
    ],
)
def test_other_input_in_a_finished_folder_is_refused(melting, tmp_path, phases, more, named):
    diagram_of(tmp_path, TWO, RANGE, "[goal]\nerror_K = 30")
    before, path = blocks_in(tmp_path), write(tmp_path, phases, RANGE, more)
    for call in (lambda: run(path, Alone()), lambda: analyse(path)):
        with pytest.raises(QuorumError, match=named):
            call()
    assert blocks_in(tmp_path) == before


def test_damaged_block_is_named_and_its_removal_helps(melting, tmp_path):
    path = diagram_of(tmp_path, TWO, RANGE, "[goal]\nerror_K = 30").fitted.system.file.path
    for block in (
        next(tmp_path.glob(f"phases/melt/{kind}-*/00000.npz")) for kind in ("state", "anchor")
    ):
        content = bytearray(block.read_bytes())
        content[len(content) // 2] ^= 1
        block.write_bytes(content[:-9] if "anchor" in block.parent.name else content)
        with pytest.raises(QuorumError, match=f"{block.parent.name}/00000.npz: is damaged"):
            analyse(path)
        block.unlink()
        assert run(path, Alone()) == 0
        assert not shortfalls(analyse(path).fitted)


@pytest.mark.parametrize(
    ("goal", "advice"),
    [("error_K = 1", "atoms = 1200"), ("error_K = 3\nmost_steps = 1", "most_steps")],
)
def test_goal_that_is_out_of_reach_ends_with_advice(melting, tmp_path, capsys, goal, advice):
    path = diagram_of(tmp_path, TWO, RANGE, f"[goal]\n{goal}").fitted.system.file.path
    assert main(["phases", path, "--analyse"]) == 1
    assert advice in " ".join(capsys.readouterr().out.split())


@pytest.mark.parametrize(
    ("n_atoms", "advice"), [(32, "give it atoms = 200"), (200, "give a range")]
)
def test_a_small_melt_that_seems_to_freeze_needs_more_atoms(melting, tmp_path, n_atoms, advice):
    melting["melt"] = replace(MELT, change=lambda *_: FREEZES)
    phases = TWO.replace("melt = {", f"melt = {{ atoms = {n_atoms},")
    assert advice in str(shortfalls(diagram_of(tmp_path, phases, RANGE).fitted)[0])


def test_a_gas_is_told_to_take_a_volume(melting, tmp_path):
    melting["melt"] = replace(MELT, change=lambda *_: BOILS)
    assert "a gas needs [state] volume_A3" in str(
        shortfalls(diagram_of(tmp_path, TWO, RANGE).fitted)[0]
    )


def test_phase_that_holds_nowhere_is_named(melting, tmp_path):
    melting["bcc"] = replace(BCC, change=lambda *_: SHEARS)
    diagram = diagram_of(tmp_path, THREE, RANGE, "[run]\natoms = 200")
    assert diagram.phases == ("fcc", "melt")
    (sentence,) = shortfalls(diagram.fitted)
    assert str(sentence).startswith("bcc: is unstable in the whole range")
    assert "atoms = 500" in str(sentence)
    (missing,) = missing_phases(diagram.fitted, {"bcc": "omit it"})
    assert str(missing) == f"{sentence}, or omit it"
    renamed = THREE.replace("bcc = {", "large = { atoms = 500,")
    melting["large"], before = BCC, blocks_in(tmp_path)
    assert diagram_of(tmp_path, renamed, RANGE).phases == ("fcc", "melt", "large")
    assert before.items() < blocks_in(tmp_path).items()


def test_transition_where_a_phase_has_not_held_is_not_denied(melting, tmp_path):
    melting["melt"] = replace(MELT, change=lambda T, P, x: FREEZES if T < 1480 else "")
    diagram = diagram_of(tmp_path, TWO, "temperatures_K = [1200, 1700]")
    (sentence,) = shortfalls(diagram.fitted)
    assert float(str(sentence).split("would cross near ")[1].split()[0]) == pytest.approx(
        1300, abs=30
    )
    assert "no transition" not in " ".join(lines(diagram.fitted))
    assert not shortfalls(diagram_of(tmp_path, TWO, "temperatures_K = [1350, 1700]").fitted)


def test_table_json_status_and_figure(melting, tmp_path, capsys):
    melting |= with_members(np.linspace(-0.004, 0.004, 4), 0.01)
    path = write(tmp_path, TWO, RANGE)
    assert run(path, Alone(), only="1") == 0
    assert main(["phases", path, "--status"]) == 0
    assert "have not run" in capsys.readouterr().out
    assert run(path, Alone()) == 0
    assert main(["phases", path, "--analyse", "--json", "--plot", str(tmp_path / "g.png")]) == 0
    report, diagram = json.loads(capsys.readouterr().out), analyse(path)
    assert report["transitions"][0]["mean"] == diagram.transitions[0].mean
    with open(tmp_path / "phases" / "free_energy.csv") as table:
        row = [*csv.DictReader(table)][-1]
    found = diagram.free_energy(row["phase"], float(row["temperature_K"]))
    assert float(row["member_3_eV"]) == pytest.approx(found.members[3], abs=1e-7)
    difference = diagram.free_energy("melt", 1400) - diagram.free_energy("fcc", 1400)
    assert diagram.difference("fcc", "melt", 1400).members == pytest.approx(difference.members)


@pytest.mark.parametrize(("share", "verdict"), [(0.5, "invalid"), (np.nan, "doubtful")])
def test_a_melt_outside_the_data(melting, tmp_path, monkeypatch, share, verdict):
    """Blocks of 0.2.0 have no share: their alarm may have come while the melt was made."""
    plain, alarm = job_kinds.run_state, {"outside": "atom 3 (Cu) is alone", "outside_share": share}

    def run_state(context, *job):
        return plain(context, *job) | (alarm if context.store.phase.is_melt else {})

    monkeypatch.setattr(job_kinds, "run_state", run_state)
    diagram = diagram_of(tmp_path, TWO, RANGE)
    (found,) = diagram.transitions
    assert found.verdict == verdict and "outside_data" in found.reason_kinds
    assert diagram.free_energy("fcc", 1300).verdict == "ok"
