"""Far members are named, and take their averages from runs of their own.

The members are harmonic crystals of different stiffness, whose volume follows their amplitude.
"""

import json
import pickle
import re
from dataclasses import replace

import numpy as np
import pytest

import lammps_like as like
from quorum_md import QuorumError, average, load_runs
from quorum_md.base.reasons import Kind, Reason, doubted
from quorum_md.cli import main
from quorum_md.cli.table import select_reasons
from quorum_md.units import thermal_energy_eV

KT_EV, N_ATOMS, STEPS = thermal_energy_eV(300), 216, range(0, 8000, 10)
STIFFNESSES = np.array([1.45, 0.9, 0.85, 0.8])
VOLUMES_A3 = 3000 + 0.2 * 1.5 * N_ATOMS / STIFFNESSES
HEAD = f"units metal\nread_data copper.data\n  {N_ATOMS} atoms\n"


def write_log(folder, name, driver=None, *, file=None, zero_eV=0.0):
    """Write a run of the mean or of a member; with `file`, it has only that potential."""
    rng, stiffness = np.random.default_rng([*name.encode()]), 1.0
    factors = np.full(4, 0.25)
    if driver is not None:
        stiffness, factors = STIFFNESSES[driver], np.eye(4)[driver]
    squares = rng.gamma(1.5 * N_ATOMS, size=STEPS[-1] + 1) / stiffness
    columns = {
        "Temp": np.full(len(squares), 300.0),
        "PotEng": KT_EV * stiffness * squares + zero_eV,
    }
    columns["Volume"] = 3000 + 0.2 * squares + rng.normal(0, 3, len(squares))
    script = HEAD
    if file:
        script += f"pair_style eam\npair_coeff 1 1 {file}\n"
    else:
        script += "pair_style hybrid/scaled" + "".join(f" {x} eam" for x in factors) + "\n"
        for k, own in enumerate(STIFFNESSES):
            script += f"pair_coeff 1 1 eam {k + 1} {'abcd'[k]}.eam\n"
            script += f"compute e{k + 1} all pair eam {k + 1}\n"
            columns[f"c_e{k + 1}"] = KT_EV * own * squares
    text = f"run {STEPS[-1]}\n" + like.one(None, STEPS, table=columns, vector="c_e")
    like.write(folder, text, script=script, name=name)
    return str(folder / name)


@pytest.fixture
def mean(tmp_path):
    return write_log(tmp_path, "log.mean")


def load(*files, **options):
    return load_runs(files[0], pool=files[1:], temperature_K=300, discard=0, **options)


def test_a_far_member_is_named_in_text_and_json(mean, tmp_path, capsys):
    words = ["reweight", mean, "--temperature", "300", "--observable", "vol"]
    main(words)
    text = " ".join(capsys.readouterr().out.split())
    assert "member 0 (a.eam) is too far" in text and "run member 0 alone" in text
    assert "distance of the members: ε = 0.4" in text
    assert "4 members: the 68 % interval is ± 1.34 model errors; the spread is not calib" in text
    main([*words, "--json", str(tmp_path / "out.json")])
    (found,) = json.loads((tmp_path / "out.json").read_text())["observables"]
    assert found["distances"] == pytest.approx(np.abs(STIFFNESSES - 1), rel=0.06)
    assert (found["verdict"], found["reason_kinds"][0]) == ("doubtful", "far_members")
    assert found["model_interval_68"] == pytest.approx(1.338 * found["model_error"], rel=1e-3)
    assert (found["is_calibrated"], found["own_runs"]) == (False, [])


def test_energies_that_differ_mostly_by_constants_need_no_run_of_a_member(mean):
    (run,) = load(mean)
    assert "far_members" in average(run, "pe").reason_kinds
    zeros_eV = np.array([30.0, -10.0, 5.0, -25.0])
    found = average(replace(run, energies_eV=run.energies_eV + zeros_eV), "pe")
    assert found.verdict == "ok"
    assert found.model_error == pytest.approx(zeros_eV.std(ddof=1), rel=0.02)


def test_free_energies_name_a_far_member_once(mean, tmp_path, capsys):
    other = write_log(tmp_path, "log.other")
    main(["free-energy", mean, "--minus", other, "--temperature", "300", "--json", "-"])
    found = json.loads(capsys.readouterr().out)
    assert found["reason_kinds"].count("far_members") == 1 and found["verdict"] != "ok"
    assert found["distances"] == pytest.approx(np.abs(STIFFNESSES - 1), rel=0.06)


@pytest.mark.parametrize("file", [None, "a.eam", "unnamed.eam"])
def test_the_run_of_the_far_member_gives_its_average(mean, tmp_path, file):
    own = write_log(tmp_path, "log.own", 0, file=file)
    runs = load(mean, member_runs=[(0, own)]) if file == "unnamed.eam" else load(mean, own)
    alone, found = average(runs[:1], "vol"), average(runs, "vol")
    assert abs(alone.members[0] - VOLUMES_A3[0]) > 8
    assert found.members[0] == pytest.approx(VOLUMES_A3[0], abs=0.5)
    assert (found.mean, *found.members[1:]) == (alone.mean, *alone.members[1:])
    assert found.model_error == pytest.approx(VOLUMES_A3.std(ddof=1), rel=0.12)
    assert (found.verdict, found.own_runs) == ("ok", (0,))
    energy = average(runs, "pe")
    assert energy.members[0] == pytest.approx(1.5 * N_ATOMS * KT_EV, rel=0.01)


def test_runs_of_all_members_without_their_mean_ask_for_its_run(tmp_path):
    logs = [write_log(tmp_path, f"log.{k}", k) for k in range(4)]
    (reason,) = average(load(*logs), "pe").reason_details
    assert reason.kind == "higher_orders" and reason.advice.startswith("run the mean")


def test_the_run_of_a_near_member_does_not_excuse_the_far_one(mean, tmp_path):
    found = average(load(mean, write_log(tmp_path, "log.own", 3)), "vol")
    assert found.own_runs == (3,) and "far_members" in found.reason_kinds


@pytest.mark.parametrize("members", [[0], [0, 1, 2, 3]])
def test_the_noise_of_the_model_error_is_that_over_seeds(mean, tmp_path, members):
    runs = load(mean, *(write_log(tmp_path, f"log.{k}", k) for k in members))
    rng = np.random.default_rng(0)

    def redraw(run):  # a volume that is mere noise, and the same for all members
        values = rng.normal(3000, 3, len(run.steps))
        columns = [
            replace(x, values=values) if x.name == "Volume" else x for x in run.table.columns
        ]
        return replace(run, table=replace(run.table, columns=columns))

    results = [average([*map(redraw, runs)], "vol", method="cumulant") for _ in range(50)]
    spreads2 = [x.model_error_uncorrected**2 for x in results]
    assert np.mean([x.model_error_noise**2 for x in results]) == pytest.approx(
        np.mean(spreads2), rel=0.35
    )


def test_a_run_of_a_member_that_is_short_or_has_another_zero_is_doubted(mean, tmp_path):
    first, own = load(mean, write_log(tmp_path, "log.own", 0, file="a.eam", zero_eV=30.0))
    assert average([first, own], "pe").reason_kinds[-1] == "member_runs"
    assert average([first, own.part(slice(15))], "vol").reason_kinds == ["member_runs"]


@pytest.mark.parametrize("members", [[1], [0, 1, 2, 3]])
def test_a_member_in_another_phase_is_doubted_without_displacements(mean, tmp_path, members):
    runs = load(mean, *(write_log(tmp_path, f"log.{k}", k) for k in members))
    assert "member_runs" not in average(runs, "vol").reason_kinds
    own = runs[1 + members.index(1)]
    # σ_a σ_h is 8 Å³ for this member, and it has the distance 0.1
    columns = [
        replace(x, values=x.values + 6) if x.name == "Volume" else x for x in own.table.columns
    ]
    runs[1 + members.index(1)] = replace(own, table=replace(own.table, columns=columns))
    (reason,) = (x for x in average(runs, "vol").reason_details if x.kind == "member_runs")
    assert "member 1 (b.eam)" in reason.fact and "displacements" in reason.advice


@pytest.mark.parametrize(
    ("heat_kT", "is_doubted"), [(0.55, True), (-0.65, True), (0.35, False), (6.0, False)]
)
def test_a_latent_heat_in_the_run_of_a_member_doubts_its_other_averages(
    mean, tmp_path, heat_kT, is_doubted
):
    """The higher orders add 1.5 ε² kT per atom, and this member has ε = 0.2."""
    own = write_log(tmp_path, "log.own", 3, file="d.eam", zero_eV=heat_kT * N_ATOMS * KT_EV)
    found = average(load(mean, own), "vol")
    facts = [x.fact for x in found.reason_details if x.kind == "member_runs"]
    assert len(facts) == is_doubted
    stated_kT = [float(re.search(r"([\d.]+) kT per atom", x)[1]) for x in facts]
    assert stated_kT == pytest.approx([abs(heat_kT + 0.06)] * is_doubted, abs=0.04)


def test_the_higher_orders_of_a_far_member_are_no_latent_heat(tmp_path, monkeypatch):
    """At ε = 0.7, they are 0.74 kT per atom."""
    monkeypatch.setitem(globals(), "STIFFNESSES", np.array([1.7, 0.85, 0.75, 0.7]))
    runs = load(*(write_log(tmp_path, f"log.{k}", k) for k in (None, 0)))
    assert "member_runs" not in average(runs, "vol").reason_kinds


def test_the_runs_of_all_members_of_a_large_box_agree_with_the_expansion(tmp_path, monkeypatch):
    """Direct reweighting could not reach them, as it stays within the sampled volumes."""
    monkeypatch.setitem(globals(), "N_ATOMS", 21600)
    monkeypatch.setitem(globals(), "HEAD", HEAD.replace("216", "21600"))
    monkeypatch.setattr(like, "AFTER", like.AFTER.replace("216", "21600"))
    runs = load(*(write_log(tmp_path, f"log.{k}", k) for k in (None, 0, 1, 2, 3)))
    found = average(runs, "vol")
    assert found.model_error == pytest.approx(100 * VOLUMES_A3.std(ddof=1), rel=0.01)
    assert found.verdict == "ok"


def test_runs_that_do_not_fit_are_refused(mean, tmp_path):
    unnamed = write_log(tmp_path, "log.unnamed", 0, file="unnamed.eam")
    first, own = load(mean, write_log(tmp_path, "log.own", 0))
    cases = {
        "--member-run INDEX FILE": load(mean, unnamed),
        "expected a member from 0 to 3": load(mean, member_runs=[(4, unnamed)]),
        "member 0 drove it, expected member 1": [first, replace(own, member=1)],
        "at 350 K, expected 300 K": [first, replace(own, temperature_K=350.0)],
        "has 500 atoms": [first, replace(own, n_atoms=500)],
        "no run of a committee": [replace(own, member=0)],
    }
    for message, runs in cases.items():
        with pytest.raises(QuorumError, match=message):
            average(runs, "vol")


def test_the_report_has_the_distances_the_interval_and_the_own_runs(mean, tmp_path):
    own = write_log(tmp_path, "log.own", 0)
    report = tmp_path / "report.html"
    words = "--temperature", "300", "--observable", "vol", "--report", str(report)
    assert main(["reweight", mean, "--pool", own, *words]) == 0
    text = report.read_text()
    assert "distance of the members: ε = 0.4" in text and "The distance ε of a member is" in text
    assert "the 68 % interval is ± 1.34 model errors; the spread is not calibrated" in text
    assert "For member 0 (counted from 0), separate runs" in text


def test_two_members_after_one_pool_option_are_not_taken_silently(mean, tmp_path, capsys):
    own = [write_log(tmp_path, f"log.{member}", member) for member in (0, 2)]
    main(["reweight", mean, "--temperature", "300", "--observable", "vol", "--pool", *own])
    text = " ".join(capsys.readouterr().out.split())
    assert "member 2: left out: run 1" in text and "repeat the option for each run" in text


@pytest.mark.parametrize("members", [[0], [0, 1, 2, 3]])
def test_the_explanation_has_limits_of_reweighting_only_if_a_member_needs_it(
    mean, tmp_path, capsys, members
):
    pool = [x for k in members for x in ("--pool", write_log(tmp_path, f"log.{k}", k))]
    main(["reweight", mean, *pool, "--temperature", "300", "--observable", "vol", "--explain"])
    text = " ".join(capsys.readouterr().out.split())
    assert "from runs of their own" in text
    assert ("Direct reweighting needs" in text) == (len(members) < 4)


def test_the_table_shows_why_a_row_with_a_far_member_is_invalid(mean):
    found = average(load(mean), "vol")
    assert [x.kind for x in select_reasons(found)] == ["far_members"]
    for level, expected in ("doubtful", []), ("invalid", ["higher_orders"]):
        result = doubted(found, Reason(Kind.HIGHER_ORDERS, "it diverges", level=level))
        assert [x.kind for x in select_reasons(result)] == ["far_members", *expected]


def test_runs_of_the_mean_are_still_pooled(mean, tmp_path):
    found = average(load(mean, write_log(tmp_path, "log.again")), "vol")
    assert (found.n_frames, found.own_runs) == (2 * len(STEPS), ())


def test_an_earlier_pickle_gets_the_new_fields(mean):
    found = average(load(mean), "vol")
    del vars(found)["distances"], vars(found)["own_runs"]
    loaded = pickle.loads(pickle.dumps(found))
    assert (vars(loaded)["distances"], vars(loaded)["own_runs"]) == (None, ())
