"""Content of the figures of averages: plotted numbers, units and texts."""

from dataclasses import replace

import numpy as np
import pytest

from ipi_like import harmonic_run, write_run
from quorum_md.averages import bias_weights, known_weights
from quorum_md.figures import save
from quorum_md.figures.average import figure, label
from quorum_md.observables import Axis
from quorum_md.runs.columns import Observable
from quorum_md.runs.read import Request, read_runs
from quorum_md.runs.run import HEAT_CAPACITY

RUN = harmonic_run(4000)


@pytest.fixture(scope="module")
def run(tmp_path_factory):
    folder = tmp_path_factory.mktemp("run")
    out, committee = write_run(folder, RUN)
    read = read_runs(
        Request(files=(out,), committee=(committee,), input_path=folder / "input.xml")
    )[0]
    return replace(read, pressure_bar=None, constant_volume=True)


def title(ax):
    """The average in words above a panel."""
    return ax.get_title(loc="left")


def line(ax, name):
    (match,) = [artist for artist in ax.lines if artist.get_label() == name]
    return match


def band(ax, name):
    """Lower and upper edge of a filled band at its points, by x."""
    (match,) = [fill for fill in ax.collections if fill.get_label() == name]
    vertices = match.get_paths()[0].vertices
    x = np.unique(vertices[:, 0])
    low = np.array([vertices[vertices[:, 0] == at, 1].min() for at in x])
    high = np.array([vertices[vertices[:, 0] == at, 1].max() for at in x])
    return x, low, high


def test_a_scalar(run):
    # parts of frames are compared with those in the cumulant expansion
    observable, result = run.observable("volume"), run.reweight("volume", method="cumulant")
    running, influence, samples = figure([run], [(observable, result)]).axes
    assert running.get_ylabel() == "$V$ / Å³" and "step" in running.get_xlabel()
    assert " Å³, model error " in title(running) and title(running).endswith(result.verdict)
    mean = line(running, "mean")
    assert len(mean.get_xdata()) == 19 and mean.get_xdata()[-1] == run.steps[-1]
    # the middle of the run is the average of its first half
    first_half = replace(observable, values=observable.values[:200])
    half = run.part(np.arange(200)).average(first_half, method="cumulant")
    k = 8
    assert mean.get_xdata()[k] == run.steps[199]
    assert mean.get_ydata()[k] == pytest.approx(half.mean, rel=1e-12)
    for name, error in (("± sampling", "statistical_error"), ("± model", "model_error")):
        x, low, high = band(running, name)
        assert (high - low)[-1] / 2 == pytest.approx(getattr(result, error), rel=1e-9)
        at = list(x).index(run.steps[199])
        assert (high - low)[at] / 2 == pytest.approx(getattr(half, error), rel=1e-6)
    members = running.lines[:6]
    np.testing.assert_allclose([artist.get_ydata()[-1] for artist in members], result.members)
    low, high = running.get_ylim()
    assert low < result.members.min() and high > result.members.max()

    h = (RUN["energies"] - RUN["energies"].mean(axis=1, keepdims=True))[::10] / RUN["kT"]
    part = (run.observable("volume").values - 800)[:, None] * (h - h.mean(axis=0)) / 400
    expected = part.std(axis=1, ddof=1)
    heights = line(influence, "_every frame").get_ydata()
    np.testing.assert_allclose(heights, expected, atol=0.05 * expected.max())
    assert influence.get_ylabel() == "share of ± model / Å³"

    np.testing.assert_allclose(
        [bar.get_height() for bar in samples.patches], np.sort(result.effective_samples)[::-1]
    )
    assert (
        samples.get_yscale() == "log" and "all 400 frames" in samples.get_legend_handles_labels()[1]
    )
    # in shades of grey, the model's band is light and the sampling's dark
    grey = {
        artist.get_label(): 1
        - artist.get_alpha() * (1 - artist.get_facecolor()[0, :3] @ (0.3, 0.6, 0.1))
        for artist in running.collections
    }
    assert grey["± model"] - grey["± sampling"] > 0.2


@pytest.mark.parametrize("method", ["cumulant", "direct"])
def test_heat_capacity_ends_at_its_value(run, method):
    run = replace(run, pressure_bar=5000.0, constant_volume=False)  # 0.6 kT per σ of the volume
    result = run.reweight(HEAT_CAPACITY, method=method)
    running = figure([run], [(run.observable(HEAT_CAPACITY), result)]).axes[0]
    assert running.get_ylabel() == r"$C_p/k_\mathrm{B}$"
    mean = line(running, "mean")
    assert mean.get_ydata()[-1] == result.mean
    half = run.part(np.arange(200)).reweight(HEAT_CAPACITY, method=method)
    assert mean.get_ydata()[8] == pytest.approx(half.mean, rel=1e-12)


def test_unresolved_model_errors_are_bounds(run):
    temperature = replace(run.observable("volume"), name="noise", unit="",
                          values=np.random.default_rng(1).normal(size=400))  # fmt: skip
    for seed in range(20):
        values = np.random.default_rng(seed).normal(size=400)
        observable = replace(temperature, values=values)
        result = run.average(observable)
        if result.model_error == 0:
            break
    running = figure([run], [(observable, result)]).axes[0]
    assert "< " in title(running)
    _, low, high = band(running, "± model")
    assert (high - low)[-1] / 2 == pytest.approx(result.model_error_bound)


def test_curves(run):
    v = run.observable("volume").values - 800
    r = np.linspace(1, 6, 40)
    g = np.exp(-((r - 3 - 0.02 * v[:, None]) ** 2))
    curve = Observable("rdf", "", g, None, "", (Axis("r", "Å", tuple(r)),))
    both = Observable(
        "rdf:all", "", np.stack([g, 2 * g], axis=1), None, "",
        (Axis("pair", "", ("Nb-Nb", "Nb-Mo")), Axis("r", "Å", tuple(r))),
    )  # fmt: skip
    results = [(curve, run.average(curve)), (both, run.average(both))]
    axes = figure([run] * 2, results).axes
    single, *pairs = axes
    result = results[0][1]
    assert single.get_ylabel() == "$g(r)$" and single.get_xlabel() == "$r$ / Å"
    np.testing.assert_allclose(line(single, "mean ± sampling").get_ydata(), result.mean)
    np.testing.assert_allclose(line(single, "mean ± sampling").get_xdata(), r)
    edges = single.collections[1].get_paths()[0].vertices
    top = result.mean + result.model_error
    assert edges[:, 1].max() == pytest.approx(top.max())
    assert [ax.get_title() for ax in pairs] == ["Nb-Nb", "Nb-Mo"]
    np.testing.assert_allclose(line(pairs[1], "mean ± sampling").get_ydata(), 2 * result.mean)


def test_pooled_and_biased_runs(run):
    pooled = replace(run, weights=known_weights(np.ones(400), (300, 100)))
    result = pooled.reweight("volume")
    running, influence, *_ = figure([pooled], [(pooled.observable("volume"), result)]).axes
    assert running.get_xlabel() == "averaged part of 2 runs / %"
    np.testing.assert_allclose(line(running, "mean").get_xdata(), np.arange(10, 101, 5))
    assert influence.get_xlabel() == "frame of all runs"
    bias = 0.05 * run.kT_eV * (run.observable("volume").values - 800)
    biased = replace(run, weights=bias_weights(bias, kT_eV=run.kT_eV))
    result = biased.reweight("volume", method="direct")
    fig = figure([biased], [(biased.observable("volume"), result)])
    assert line(fig.axes[0], "mean").get_ydata()[-2] == pytest.approx(result.mean, abs=0.3)
    words = fig.axes[2].get_legend_handles_labels()[1]
    assert "needed for reweighting" in words
    lines = [x for ax in fig.axes for x in ax.lines if not x.get_label().startswith("_")]
    looks = {(x.get_color(), x.get_linestyle()) for x in lines}
    assert len(looks) == len(lines) == 5  # the legend tells all lines apart


def test_observables_known_in_fewer_frames(run, tmp_path):
    few = run.part(np.arange(0, 400, 4))
    observable = replace(run.observable("volume"), values=few.observable("volume").values)
    results = [(observable, few.average(observable)), (run.observable("potential"),
               run.reweight("potential"))]  # fmt: skip
    fig = figure([few, run], results)
    assert line(fig.axes[0], "mean").get_xdata()[-1] == few.steps[-1]
    save(fig, tmp_path / "a.png")
    assert (tmp_path / "a.png").read_bytes().startswith(b"\x89PNG")


def test_labels():
    def of(unit, committee=None):
        return label(Observable("x", unit, np.zeros(2), committee, ""))

    assert [of("angstrom3"), of(""), of("kelvin")] == ["x / Å³", "x", "x / K"]
    assert [of("atomic_unit"), of("atomic_unit", "paired")] == ["x / a.u.", "x / Ha"]


@pytest.mark.parametrize("name", ["volume", HEAT_CAPACITY])
def test_the_shares_of_frames_give_the_running_average_of_a_long_run(run, name, monkeypatch):
    run = replace(run, pressure_bar=0.0, constant_volume=False)
    results = [(run.observable(name), run.reweight(name, method="cumulant"))]
    anew = figure([run], results).axes[0]
    monkeypatch.setattr("quorum_md.figures.average._MOST_AVERAGED_ANEW", 0)
    summed = figure([run], results).axes[0]
    allowed = 0.3 * results[0][1].sampling_error
    for first, second in zip(anew.lines[:2], summed.lines[:2], strict=True):  # two members
        np.testing.assert_allclose(first.get_xydata()[9:], second.get_xydata()[9:], atol=allowed)
    means = [line(ax, "mean").get_ydata()[9:] for ax in (anew, summed)]
    np.testing.assert_allclose(*means, atol=allowed)
    assert np.ptp(means[0]) > allowed
