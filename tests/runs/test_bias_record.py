"""The record of a bias: what the PLUMED input of a run of LAMMPS or i-PI adds to its files."""

import json
from dataclasses import replace
from pathlib import Path

import numpy as np
import pytest

import biased_dimer as dimer
import ipi_like
from quorum_md.analysis import load_runs
from quorum_md.errors import QuorumError
from quorum_md.runs.bias import Source, decode_biases, encode_biases
from quorum_md.runs.pool import pooled
from quorum_md.runs.records import write_records
from quorum_md.runs.run import Bias
from quorum_md.units import KJ_MOL_EV
from run_tools import without_bias

UNITS = "UNITS LENGTH=A ENERGY=eV\n"
DISTANCE = "d: DISTANCE ATOMS=1,2\n"
RESTRAINT = "b: RESTRAINT ARG=d AT=3.0 KAPPA=0.15\n"
METAD = "b: METAD ARG=d SIGMA=0.07 HEIGHT=0.01 PACE=10\n"
LATE = "plumed plumedfile plumed.dat outfile p.log"


@pytest.fixture(scope="module")
def runs():
    return {
        "metadynamics": dimer.simulate(dimer.metadynamics, 1, 1500, seed=1),
        "restraint": dimer.simulate(dimer.restraint, 2, 1500, 1, centre=lambda _: 3.0, kappa=0.15),
    }


@pytest.fixture(autouse=True)
def _in_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def write(run, actions, units=UNITS, printed=("d", "b.bias"), **log):
    Path("plumed.dat").write_text(units + DISTANCE + actions)
    Path("COLVAR").write_text(dimer.colvar(run, *printed))
    return dimer.write_log(Path("log.lammps"), run, **log)


def kinds(run):
    return run.reweight("v_r").reason_kinds


def assert_exact(run):
    result = run.reweight("v_r")
    assert result.verdict == "ok"
    assert abs(result.mean - dimer.exact(lambda r: r)) < 3.5 * result.sampling_error


@pytest.mark.parametrize(
    ("units", "unit_eV", "time_ps", "wrong"),
    [
        (UNITS, 1.0, 1.0, "kj/mol"),
        ("", KJ_MOL_EV, 1.0, "ev"),
        ("UNITS ENERGY=10 TIME=fs\n", 10 * KJ_MOL_EV, 1e-3, ",ps"),
    ],
)
def test_the_input_states_the_units(runs, units, unit_eV, time_ps, wrong):
    """The log has no column by which a wrong unit could be noticed."""
    run = runs["restraint"][0]
    log = write(run, RESTRAINT, units, columns=())
    rows = np.loadtxt("COLVAR") / [time_ps, 1, unit_eV]
    np.savetxt("COLVAR", rows, header="#! FIELDS time d b.bias", comments="")
    (found,) = load_runs(log, bias="COLVAR:b.bias", discard=0)
    np.testing.assert_allclose(found.bias_eV, run["bias"], atol=2e-6)
    assert_exact(found)
    with pytest.raises(QuorumError, match="but the UNITS of plumed.dat make it"):
        load_runs(log, bias="COLVAR:b.bias", bias_unit=wrong)


@pytest.mark.parametrize("text", [None, DISTANCE + RESTRAINT.replace("b:", "other:")])
def test_no_unit_is_assumed_for_a_colvar_of_an_unknown_input(runs, text):
    log = write(runs["restraint"][0], RESTRAINT)
    Path("plumed.dat").unlink()
    if text:
        Path("plumed.dat").write_text(text)
    with pytest.raises(QuorumError, match="got no unit"):
        load_runs(log, bias="COLVAR:b.bias")
    options = {"bias": "COLVAR:b.bias", "bias_unit": "ev"}
    if not text:  # the restraint may have moved
        assert kinds(load_runs(log, **options)[0]) == ["unsupported"]
        options["harmless"] = ["plumed"]
    assert_exact(load_runs(log, **options)[0])


def test_a_column_of_lammps_is_in_one_of_its_units(runs):
    """The record of an exchange of 0.6.0 has no unit, if its logs were removed."""
    (run,) = load_runs(write(runs["restraint"][0], RESTRAINT))
    columns = [replace(x, unit="") if x.name == "f_b" else x for x in run.table.columns]
    write_records("old.h5", [replace(run, table=replace(run.table, columns=columns))])
    for unit in (None, "kj/mol"):
        with pytest.raises(QuorumError, match="ev for metal, or kcal/mol for real"):
            load_runs("old.h5", bias="f_b", bias_unit=unit)
    assert_exact(load_runs("old.h5", bias="f_b", bias_unit="ev")[0])


def test_a_removed_bias_is_not_averaged(runs):
    options = {"printed": ("b.bias", "b.rbias"), "columns": ("f_b", "v_b", "f_b[1]")}
    log = write(runs["metadynamics"][0], METAD, **options)
    assert load_runs(log, bias="COLVAR:b.rbias")[0].names() == ["PotEng", "v_r"]


def test_the_variable_of_a_linear_bias_is_averaged(runs):
    run = runs["restraint"][0]
    log = write(run | {"bias": 0.01 * run["r"]}, "b: RESTRAINT ARG=d AT=0 SLOPE=0.01")
    assert load_runs(log, bias="f_b")[0].names() == ["PotEng", "v_r"]


def test_a_bias_that_colvar_lacks_stays(runs):
    wall = "w: UPPER_WALLS ARG=d AT=9 KAPPA=1\n"
    log = write(runs["restraint"][0], RESTRAINT + wall, columns=())
    assert len(load_runs(log, bias="COLVAR:b.bias")[0].biases) == 1


def test_fix_plumed_without_its_column_gives_all_but_energies(runs):
    (run,) = load_runs(
        write(runs["restraint"][0], RESTRAINT, columns=(), fix=LATE), bias="COLVAR:b.bias"
    )
    assert run.names() == ["v_r"]
    assert_exact(run)
    for refused in (
        lambda: run.reweight("pe"),
        lambda: run.reweight("heat_capacity"),
        lambda: pooled([run], 310.0),
    ):
        with pytest.raises(QuorumError, match="add f_b to thermo_style, or PRINT with STRIDE=1"):
            refused()


def test_a_bias_at_some_steps_is_not_read_from_the_others(runs):
    log = write(runs["restraint"][0], RESTRAINT.replace("\n", " STRIDE=4\n"))
    with pytest.raises(QuorumError, match="RESTRAINT has STRIDE=4"):
        load_runs(log, bias="f_b")


@pytest.mark.parametrize(
    ("change", "is_joined"), [(("UNITS", "RESTART\nUNITS"), True), (("0.15", "0.2"), False)]
)
def test_jobs_are_joined_by_the_content_of_their_inputs(runs, change, is_joined):
    first = write(runs["restraint"][0], RESTRAINT, fix=LATE).read_text()
    Path("again.dat").write_text(Path("plumed.dat").read_text().replace(*change))
    rows = (line.split() for line in first.splitlines())
    later = [
        [str(int(x[0]) + 14990), *x[1:]] if x and x[0].isdecimal() and len(x) == 4 else x
        for x in rows
    ]
    text = "\n".join(map(" ".join, later)).replace(
        "plumed.dat outfile p.log", "again.dat outfile q.log"
    )
    Path("log.2").write_text(text.replace("units metal", "read_restart state") + "\n")
    Path("log.lammps").write_text(first + "write_restart state\n")
    (run,) = load_runs("log.lammps", "log.2", run_numbers=[1, 2], discard=0)
    assert run.steps[0] == (0 if is_joined else 14990)


def test_runs_with_other_inputs_of_one_name_are_not_pooled(runs):
    for run, name in zip(runs["restraint"], ("3.0", "3.1"), strict=True):
        Path(name).mkdir()
        Path(name, "plumed.dat").write_text(DISTANCE + RESTRAINT.replace("3.0", name))
        dimer.write_log(Path(name, "log.lammps"), run)
    both = load_runs("3.0/log.lammps", pool=["3.1/log.lammps"])
    with pytest.raises(QuorumError, match="average them one by one"):
        pooled(both)
    # as states of one exchange, each would get the free energy of the other
    states = [without_bias(replace(x, exchange="x"), x.table.energy_eV("f_b"), "f_b") for x in both]
    with pytest.raises(QuorumError, match="average them one by one"):
        pooled(states)


@pytest.mark.parametrize(
    ("actions", "names"),
    [
        (RESTRAINT + "EDS ARG=d CENTER=3 PERIOD=10", ["EDS"]),
        (RESTRAINT + "LOAD FILE=my.so\nMY_BIAS ARG=d", ["MY_BIAS"]),
        ("t: TIME\nc: CUSTOM ARG=d,t FUNC=x*sin(y)\nb: BIASVALUE ARG=c", ["TIME"]),
        ("n: NOE GROUPA1=1 GROUPB1=2 DOSCORE\nb: BIASVALUE ARG=n.score", ["NOE"]),
        (RESTRAINT + "t: TIME\ne: ENERGY\nCOMMITTOR ARG=d NOSTOP\nPRINT ARG=*", []),
    ],
)
def test_unsupported_actions_are_named(runs, actions, names):
    log = write(runs["restraint"][0], actions)
    for bias in (None, "f_b"):
        result = load_runs(log, bias=bias)[0].reweight("v_r")
        assert result.reason_kinds == ["unsupported"] * len(names)
        assert all(name in text for name, text in zip(names, result.reasons, strict=True))
    assert_exact(load_runs(log, bias="f_b", harmless=names)[0])


@pytest.mark.parametrize(
    ("action", "n_discarded"),
    [
        ("MOVINGRESTRAINT ARG=d STEP0=0 AT0=2 KAPPA0=0.15 STEP1=1000 AT1=3.0", 100),
        ("METAD ARG=d SIGMA=0.1 HEIGHT=1e-9 PACE=10 UPDATE_UNTIL=5", 100),
    ],
)
def test_a_bias_is_static_after_its_last_change(runs, action, n_discarded):
    log = write(runs["restraint"][0], action)
    assert "changing_bias" in kinds(load_runs(log, bias="f_b", discard=n_discarded - 1)[0])
    assert not load_runs(log, bias="f_b", discard=n_discarded)[0].doubts


def test_opes_that_stays_is_doubtful(runs):
    log = write(runs["restraint"][0], "b: OPES_METAD ARG=d PACE=10 BARRIER=0.2")
    assert kinds(load_runs(log)[0]) == ["changing_bias"]
    assert_exact(load_runs(log, bias="f_b")[0])


def test_plumed_that_only_prints_is_no_bias(runs):
    run = runs["restraint"][0]
    assert not load_runs(write(run | {"bias": 0 * run["bias"]}, "PRINT ARG=d"))[0].biases
    assert load_runs(write(run, "PRINT ARG=d"))[0].biases  # the input is not that of this run


def test_a_record_keeps_the_input(runs):
    log = write(runs["metadynamics"][0], METAD, printed=("b.bias", "b.rbias"))
    write_records("run.h5", load_runs(log, discard=0))
    Path("plumed.dat").unlink()
    assert kinds(load_runs("run.h5")[0]).count("changing_bias") == 1
    assert_exact(load_runs("run.h5", bias="COLVAR:b.rbias")[0])


def test_stored_biases_of_other_versions():
    names = "fix a (plumed)", "fix a (quorum/bias)", "fix a (spring)", "PLUMED (a)"
    stored = encode_biases([Bias(name, "f_a", True) for name in names])
    old = decode_biases({"biases": stored["biases"]}, "old.h5")
    assert [x.source for x in old] == [
        Source.FIX_PLUMED,
        Source.FIX_QUORUM,
        Source.FIX,
        Source.IPI,
    ]
    newer = json.dumps(json.loads(stored["bias_details"]) | {"version": 3})
    with pytest.raises(QuorumError, match="has version 3, expected 2 at most"):
        decode_biases(stored | {"bias_details": newer}, "new.h5")


# --- i-PI -----------------------------------------------------------------------------------------

UPDATES = "<smotion mode='metad'><metad><metaff> [ p ] </metaff></metad></smotion>"


def write_ipi(run, action, smotion=UPDATES, weights="", units=UNITS, time_ps=1.0):
    """Files of i-PI whose potential is that of the dimer. They lack the column ensemble_bias."""
    potential = dimer.potential_eV(run["r"])
    series = {"potential": potential, "volume": np.full(len(potential), 800.0)}
    series |= {"temperature": np.full(len(potential), 300.0)}
    series |= {"energies": potential[:, None] + 1e-3 * np.outer(run["r"], [-1, 0, 1])}
    ipi_like.write_run(Path(), series, stride=1, committee_stride=1)
    field = "<ffplumed name='p'><plumed_dat> in.dat </plumed_dat></ffplumed>"
    bias = f"</temperature><bias><force forcefield='p'/></bias>{weights}"
    text = ipi_like.INPUT.replace("</temperature>", bias)
    text = text.replace("<velocities", "<file mode='xyz'> start.xyz </file><velocities")
    Path("start.xyz").write_text("2\n\nAr 0 0 0\nAr 3 0 0\n")
    Path("input.xml").write_text(text.replace("</system>", f"</system>{field}{smotion}"))
    Path("in.dat").write_text(units + DISTANCE + action)
    rows = np.column_stack([np.arange(len(potential)) / time_ps, run["bias"]])
    np.savetxt("COLVAR", rows, header="#! FIELDS time b.bias", comments="")
    return "input.xml"


@pytest.mark.parametrize(
    ("action", "smotion", "expected"),
    [
        (RESTRAINT, UPDATES, []),
        (METAD, UPDATES, ["changing_bias"]),
        (METAD, "", []),  # nothing tells PLUMED to add hills
        ("ABMD ARG=d TO=3 KAPPA=1", UPDATES, ["unsupported"]),
        ("INCLUDE FILE=missing.dat", UPDATES, ["unsupported", "changing_bias"]),
    ],
)
def test_the_input_of_ffplumed_tells_what_grows(runs, action, smotion, expected):
    (run,) = load_runs(write_ipi(runs["restraint"][0], action, smotion))
    assert run.reweight("potential").reason_kinds == expected and len(run.biases) == 1


def test_colvar_of_i_pi_gets_the_units_and_the_weight_of_its_bias(runs):
    run = runs["restraint"][0]
    options = {"weights": "<bias_weights> [ 0.5 ] </bias_weights>", "time_ps": 1e-3}
    options["units"] = "UNITS ENERGY=eV TIME=fs\n"
    path = write_ipi(run | {"bias": 2 * run["bias"]}, RESTRAINT, **options)
    (found,) = load_runs(path, bias="COLVAR:b.bias", discard=0)
    np.testing.assert_allclose(found.bias_eV, run["bias"], atol=1e-9)
