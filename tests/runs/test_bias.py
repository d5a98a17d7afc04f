"""Biases: metadynamics and OPES against exact averages, and files that a log contradicts."""

from pathlib import Path

import numpy as np
import pytest

import biased_dimer as dimer
from quorum_md.analysis.free_energy import free_energies_of
from quorum_md.analysis.loading import load_runs
from quorum_md.errors import QuorumError, QuorumWarning
from quorum_md.runs.ensemble_checks import vouch_for_settings

EXACT = {"pe": dimer.exact(dimer.potential_eV), "v_r": dimer.exact(lambda r: r)}
LATE = "plumed plumedfile plumed.dat"
REAL = Path(__file__).with_name("fix_plumed")
INPUT = "UNITS LENGTH=A ENERGY=eV\nd: DISTANCE ATOMS=1,2\nb: {}\n"


@pytest.fixture(scope="module")
def runs():
    methods = dimer.metadynamics, dimer.opes, dimer.restraint
    return {x.__name__: dimer.simulate(x, 24, 1500, seed=1) for x in methods}


@pytest.fixture(autouse=True)
def _in_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def freed(run, text, bias, *, unit="ev", discard="auto", **log):
    """Write the log of a run and a COLVAR, and read them. Only the data can show a change."""
    Path("COLVAR").write_text(text)
    path = dimer.write_log(Path("log.lammps"), run, **log)
    (found,) = load_runs(path, bias=bias, bias_unit=unit if bias else None, discard=discard)
    return vouch_for_settings([found], [x.name for x in found.sampling.unsupported])[0]


def z_scores(run):
    results = {name: run.reweight(name) for name in EXACT}
    return [(x.mean - EXACT[name]) / x.sampling_error for name, x in results.items()]


def reason(run):
    result = run.reweight("v_r")
    assert result.verdict != "ok"
    return result.reasons[0]


@pytest.mark.parametrize(
    ("method", "columns", "bias"),
    [
        ("metadynamics", ("d", "b.bias", "b.rbias"), "b.rbias"),
        ("opes", ("d", "b.bias", "b.rct", "b.nker"), "b.bias"),
        ("restraint", ("d", "b.bias"), "b.bias"),
    ],
)
def test_values_and_errors_are_right(runs, method, columns, bias):
    results = [freed(x, dimer.colvar(x, *columns), f"COLVAR:{bias}") for x in runs[method]]
    z = np.array([z_scores(run) for run in results])
    assert np.abs(z.mean(axis=0)).max() < 3.5 / np.sqrt(len(z))
    assert np.abs(z.std(axis=0, ddof=1) - 1).max() < 3 / np.sqrt(2 * len(z))
    assert not any(run.doubts or run.biases for run in results)
    if method != "restraint":  # the start goes, but not half of the run
        assert 50 < np.median([run.n_discarded for run in results]) < 300
        assert sum(run.reweight("pe").verdict == "ok" for run in results) >= 21


@pytest.mark.parametrize(
    ("columns", "bias", "log"),
    [
        (("b.bias", "b.rbias"), "COLVAR:b.rbias", {"columns": ()}),
        (("b.bias", "b.rbias"), "COLVAR:b.bias", {}),
        (("b.rbias", "b.rct"), "COLVAR:b.rbias", {"columns": ()}),
        (("b.bias", "b.rct"), "COLVAR:b.rbias", {"columns": ()}),
        (("b.rbias",), "COLVAR:b.rbias", {}),
        (("b.rbias",), "COLVAR:b.rbias", {"columns": ("E_pair",)}),
        (("b.rbias",), "COLVAR:b.rbias", {"fix": LATE}),
        (("b.bias", "b.rbias"), "COLVAR:b.rbias", {"fix": LATE}),
        ((), "COLVAR:sum", {}),
        ((), "f_b[1]", {"columns": ("f_b", "f_b[1]")}),
    ],
)
def test_weights_have_rbias_and_energies_lose_the_bias(runs, columns, bias, log):
    run = runs["metadynamics"][0]
    Path("plumed.dat").write_text(INPUT.format("METAD ARG=d SIGMA=0.07 HEIGHT=0.01 PACE=10"))
    rbias_eV = run["bias"] - run["rct"]
    found = freed(run, dimer.colvar(run, *columns, sum=rbias_eV), bias, **log)
    start = found.n_discarded
    assert 50 < start < 300 and not found.doubts and not found.biases
    np.testing.assert_allclose(found.bias_eV, rbias_eV[start:], atol=2e-6)
    pair_eV = dimer.potential_eV(run["r"][start:])
    np.testing.assert_allclose(found.energies_eV[:, 0], pair_eV, atol=2e-6)


def test_columns_that_cannot_serve(runs):
    run = runs["metadynamics"][0]
    with pytest.raises(QuorumError, match=r"PotEng holds b.bias.*print b.bias or b.rct too"):
        freed(run, dimer.colvar(run, "b.rbias"), "COLVAR:b.rbias", columns=())
    with pytest.raises(QuorumError, match="has b twice"):
        freed(run, dimer.colvar(run, "b.rbias", "b.bias"), "COLVAR:b.rbias,b.bias")
    run = runs["opes"][0]
    for name in ("b.rct", "b.rbias"):  # c(t) of OPES is not for weights
        with pytest.raises(QuorumError, match="is not the energy of a bias; give b.bias"):
            freed(run, dimer.colvar(run, "b.bias", "b.rct", "b.nker"), f"COLVAR:{name}")


def test_the_start_of_metadynamics_is_not_ok(runs):
    run = runs["metadynamics"][0]
    text = dimer.colvar(run, "b.bias", "b.rbias")
    advice = reason(freed(run, text, "COLVAR:b.rbias", discard=0))
    assert "changes fast until step" in advice
    assert not freed(run, text, "COLVAR:b.rbias", discard=int(advice.split()[-1])).doubts


def test_weights_that_still_grow_are_not_ok(runs):
    run = runs["metadynamics"][0]
    run = run | {"rct": run["rct"] / 3}
    assert "not converged" in reason(freed(run, dimer.colvar(run, "b.rbias"), "COLVAR:b.rbias"))


@pytest.mark.parametrize("bias", ["f_b", "COLVAR:b.bias", None])
def test_metadynamics_taken_for_static_is_not_ok(runs, bias):
    for run in runs["metadynamics"][:4]:
        found = freed(run, dimer.colvar(run, "b.bias"), bias)
        assert "is taken for a static one" in reason(found) and "rbias" in reason(found)


def test_free_energies_have_the_doubt(runs):
    dimer.write_log(Path("log.lammps"), runs["metadynamics"][0], columns=("f_b", "E_pair"))
    options = {"member_columns": ["PotEng", "E_pair"], "driven_by": 0}
    result = free_energies_of(["log.lammps"], **options)
    assert result.verdict != "ok"
    assert result.reason_kinds[:2] == ["wrong_ensemble", "changing_bias"]


@pytest.mark.parametrize(
    ("action", "changes"),
    [
        ("METAD ARG=d SIGMA=0.1 HEIGHT=1e-9 PACE=10", True),
        ("MOVINGRESTRAINT ARG=d STEP0=0 AT0=2.8 KAPPA0=1 STEP1=100 AT1=2.9", True),
        ("METAD ARG=d SIGMA=0.1 HEIGHT=0 PACE=10 RESTART=YES", False),
        ("METAD ARG=d SIGMA=0.1 HEIGHT=1 PACE=10000000 RESTART=YES", False),
        ("RESTRAINT ARG=d AT=2.8 KAPPA=0.4", False),
    ],
)
def test_the_input_says_if_a_bias_changes(runs, action, changes):
    Path("plumed.dat").write_text(INPUT.format(action))
    doubts = freed(runs["restraint"][0], "", "f_b").doubts
    assert [x.fact.split()[0] for x in doubts] == (action.split()[:1] if changes else [])


def test_a_restraint_that_moves_to_and_fro():
    """Its energy has no drift, but is not one function of the distance."""
    centres = 2.9 + 0.3 * np.sin(2 * np.pi * np.arange(800) / 400)
    (run,) = dimer.simulate(dimer.restraint, 1, 799, 2, centre=centres.__getitem__, kappa=4.0)
    found = freed(run, dimer.colvar(run, "d", "b.bias"), "COLVAR:b.bias", discard=0)
    assert "the bias on d changes with time" in reason(found)
    text = dimer.colvar(run, "b.bias", **{"b.d_cntr": centres[:799]})
    assert "b.d_cntr changes with time" in reason(freed(run, text, "COLVAR:b.bias", discard=0))


@pytest.mark.parametrize("fix", ["quorum/bias file plumed.dat", LATE])
@pytest.mark.parametrize("method", ["restraint", "metadynamics"])
def test_the_file_of_another_walker(runs, method, fix):
    run, other = runs[method][:2]
    name = "b.bias" if method == "restraint" else "b.rbias"
    text, bias = dimer.colvar(other, name), f"COLVAR:{name}"
    with pytest.raises(QuorumError, match="differs from the column f_b of log.lammps by"):
        freed(run, text, bias, fix=fix)
    text = dimer.colvar(other, *{name, "b.bias"})
    assert "PotEng − E_pair" in reason(freed(run, text, bias, fix=fix, columns=("E_pair",)))
    with pytest.raises(QuorumError, match="times the column f_b.*correct --bias-unit"):
        freed(run, dimer.colvar(run, *{name, "b.bias"}), bias, fix=fix, unit="kj/mol")


@pytest.mark.parametrize("order", ["by time", "one after the other", "from a restart"])
def test_walkers_in_one_file(runs, order):
    """The last row of each time counts only if the log confirms it."""
    first, last = runs["restraint"][:2]
    header = dimer.colvar(first, "d", "b.bias").splitlines(keepends=True)[0]
    skip = 101 if order == "from a restart" else 1
    rows = [dimer.colvar(x, "d", "b.bias").splitlines(keepends=True)[skip:] for x in (first, last)]
    text = header + "".join(np.ravel(rows, order="F" if order == "by time" else "C"))
    for log in ({}, {"columns": ()}):
        with pytest.raises(QuorumError, match="as for several walkers or runs"):
            freed(first, text, "COLVAR:b.bias", **log)
    found = freed(last, text, "COLVAR:b.bias", discard=100)
    np.testing.assert_allclose(found.bias_eV, last["bias"][100:], atol=1e-6)


def test_a_wall_beside_the_bias(runs):
    """The log's column is the sum of both, so the file must account for both."""
    run = runs["restraint"][0]
    wall_eV = 0.5 * np.maximum(run["r"] - 3.3, 0) ** 2 * 4
    with pytest.raises(QuorumError, match="differs from the column f_b.*with all its biases"):
        freed(run, dimer.colvar(run, "b.bias"), "COLVAR:b.bias", more=wall_eV)
    text = dimer.colvar(run, "b.bias", **{"w.bias": wall_eV})
    assert not freed(run, text, "COLVAR:b.bias,w.bias", more=wall_eV).biases
    with pytest.warns(QuorumWarning, match="w.bias acted too"):
        found = freed(run, text, "COLVAR:b.bias", more=wall_eV, discard=0)
    assert len(found.biases) == 1
    walled_eV = dimer.potential_eV(run["r"]) + wall_eV
    np.testing.assert_allclose(found.energies_eV[:, 0], walled_eV, atol=2e-6)


def test_real_output_of_fix_plumed():
    """Its column is a step late. The weights are the file's, and the energy loses the column."""

    def read(bias):
        return load_runs(REAL / "walker0.txt", bias=bias, bias_unit="ev", discard=0)[0]

    run = read(f"{REAL}/colvar0.txt:r.bias,w.bias")
    np.testing.assert_allclose(run.energies_eV[:, 0], run.table.energy_eV("E_pair"), atol=1e-7)
    np.testing.assert_allclose(run.bias_eV, np.loadtxt(REAL / "colvar0.txt")[:, 2:].sum(axis=1))
    assert np.std(run.bias_eV - run.table.energy_eV("f_pl")) > 0.1 * run.bias_eV.std()
    assert not run.biases and not run.doubts
    with pytest.raises(QuorumError, match="the step before, .* give --bias COLVAR:LABEL.bias"):
        read("f_pl")
    with pytest.raises(QuorumError, match="differs from the column f_pl"):
        read(f"{REAL}/colvar1.txt:r.bias,w.bias")


def every_step(run, columns, colvar_stride=1):
    """Files of a run whose frames are single steps, with the energy of `fix plumed`."""
    run = run | {"late": np.append(0.0, run["bias"][:-1])}
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(dimer, "STRIDE", 1)
        dimer.write_log(Path("log.lammps"), run, columns, LATE)
        header, *rows = dimer.colvar(run, "b.bias").splitlines(keepends=True)
    Path("COLVAR").write_text(header + "".join(rows[::colvar_stride]))


@pytest.mark.parametrize(
    ("columns", "bias"), [(("f_b",), "f_b"), (("f_b", "v_b"), "v_b"), ((), "COLVAR:b.bias")]
)
def test_the_late_energy_of_fix_plumed_is_paired_with_its_step(runs, columns, bias):
    z = []
    for run in runs["restraint"]:
        every_step(run, columns)
        (found,) = load_runs("log.lammps", bias=bias, bias_unit="ev")
        np.testing.assert_allclose(found.bias_eV, run["bias"][found.steps], atol=2e-6)
        pair_eV = dimer.potential_eV(run["r"][found.steps])
        np.testing.assert_allclose(found.energies_eV[:, 0], pair_eV, atol=2e-6)
        z.append(z_scores(found))
    assert np.abs(np.mean(z, axis=0)).max() < 3.5 / np.sqrt(len(z))
    assert np.abs(np.std(z, axis=0, ddof=1) - 1).max() < 3 / np.sqrt(2 * len(z))


def test_an_energy_that_holds_an_unknown_late_bias_is_refused(runs):
    every_step(runs["restraint"][0], (), colvar_stride=2)
    (run,) = load_runs("log.lammps", bias="COLVAR:b.bias", bias_unit="ev")
    with pytest.raises(QuorumError, match="add f_b to thermo_style, or PRINT with STRIDE=1"):
        run.reweight("pe")


def test_a_second_run_of_fix_plumed_begins_with_its_own_step():
    """LAMMPS's output with `thermo 1`: no frame gets the energy of another step."""
    (run,) = load_runs(REAL / "two_runs.txt", bias="f_pl", discard=0)
    assert run.steps.tolist() == [*range(19), *range(20, 40)]
    exact_eV = (run.table.column("v_d").values - 2.6) ** 2
    np.testing.assert_allclose(run.bias_eV, exact_eV, atol=1e-7)
