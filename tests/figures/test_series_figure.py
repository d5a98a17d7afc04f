"""Figures of a series of runs, the table beside them, and refusals."""

import json
from dataclasses import replace
from pathlib import Path

import numpy as np
import pytest

from quorum_md.cli import main
from quorum_md.figures.draw import elements_of, figure
from quorum_md.figures.series import Averages, as_text, read_series
from quorum_md.observables import Axis


def report(kelvin, mean, members):
    """A report as `quorum reweight --json` writes it."""
    volume = {"name": "volume", "unit": "angstrom3", "paired": False, "mean": mean}
    volume |= {"sampling_error": 0.1, "members": members, "axes": [], "names": []}
    volume["model_error"] = None if members is None else float(np.std(members, ddof=1))
    volume["model_error_noise"] = None if members is None else 0.05
    curve = volume | {"name": "rdf", "mean": [1.0, 2.0]}
    heat = volume | {"name": "heat_capacity", "unit": "k_B"}
    return {"inputs": {"temperature_K": kelvin}, "observables": [volume, curve, heat]}


def order(kelvin, bounded=False):
    """A report of the short-range order of two pairs in two shells, by three members."""
    mean = np.array([[-0.3, 0.1], [0.05, 0.0]]) * 600 / kelvin
    members = mean + np.array([-0.01, 0.0, 0.01])[:, None, None]
    error = np.full((2, 2), 0.01).tolist()
    entry = {"name": "sro", "unit": "", "paired": False, "mean": mean.tolist()}
    entry |= {"members": members.tolist(), "sampling_error": error}
    entry |= {"model_error": error, "model_error_noise": error}
    if bounded:
        entry["model_error"] = [[None, None], [None, None]]
    axes = [{"name": "shell", "unit": "", "values": ["1", "2"]}]
    entry["axes"] = [*axes, {"name": "pair", "unit": "", "values": ["Mo-Nb", "Nb-W"]}]
    entry["names"] = ["Mo-Nb, shell 1", "Nb-W, shell 1", "Mo-Nb, shell 2", "Nb-W, shell 2"]
    return {"inputs": {"temperature_K": kelvin}, "observables": [entry]}


@pytest.fixture
def files(tmp_path):
    several = {"temperatures": [report(600, 12.0, [11, 13]), report(300, 10.0, [9, 11])]}
    (tmp_path / "two.json").write_text(json.dumps(several))
    (tmp_path / "one.json").write_text(json.dumps(report(900, 15.0, [14, 16])))
    (tmp_path / "alone.json").write_text(json.dumps(report(900, 15.0, None)))
    return [str(tmp_path / name) for name in ("two.json", "one.json", "alone.json")]


def test_every_average_has_its_place(files):
    series = read_series(files[:2])
    assert list(series) == ["volume / Å³", "rdf / Å³", "heat_capacity / k_B"]
    volume = series["volume / Å³"]
    rows = np.column_stack([volume.x, volume.mean, volume.sampling])
    np.testing.assert_allclose(rows, [[300, 10, 0.1], [600, 12, 0.1], [900, 15, 0.1]])
    np.testing.assert_allclose(volume.model, 2**0.5)
    (ax,) = figure({"volume / Å³": volume}).axes
    assert ax.get_ylabel() == "$V$ / Å³" and ax.get_xlabel() == "$T$ / K"
    np.testing.assert_allclose(ax.lines[0].get_ydata(), [9, 11, 14])  # the first member
    np.testing.assert_allclose(read_series(files[1:2], at=[0.3])["volume / Å³"].x, 0.3)
    alone = read_series(files[2:])["volume / Å³"]
    assert np.isnan(alone.model[0]) and alone.members.shape == (1, 0)
    assert len(figure({"volume": alone}).axes) == 1
    assert "900 15 0.1 nan\n" in as_text({"volume": alone}, "T / K")


def test_programs_name_columns_otherwise(files):
    """Volume of LAMMPS is volume of i-PI."""
    lammps = report(900, 15.0, [14, 16])
    lammps["observables"] = [lammps["observables"][0] | {"name": "Volume"}]
    Path(files[1]).write_text(json.dumps(lammps))
    for name in ("volume", "Volume"):
        (volume,) = read_series(files[:2], [name]).values()
        np.testing.assert_allclose(volume.mean, [10, 12, 15])


def test_per_atom_and_with_momenta(files):
    series = read_series(files[:1], ["volume", "heat_capacity"], n_atoms=4, momenta=True)
    assert list(series) == ["volume / Å³ per atom", "heat_capacity with momenta / k_B per atom"]
    volume, heat = series.values()
    np.testing.assert_allclose([volume.mean, volume.sampling], [[2.5, 3.0], [0.025, 0.025]])
    np.testing.assert_allclose(heat.mean, [4.0, 4.5])
    np.testing.assert_allclose(heat.members, [[3.75, 4.25], [4.25, 4.75]])
    np.testing.assert_allclose(heat.model, 2**0.5 / 4)
    assert "pot" not in heat.label
    assert "pot" in read_series(files[:1], n_atoms=4)["heat_capacity / k_B per atom"].label
    Path(files[1]).write_text(Path(files[1]).read_text().replace("angstrom3", "atomic_unit"))
    assert "volume / a.u. per atom" in read_series(files[1:2], n_atoms=4)


def test_numbers_with_names(tmp_path):
    """A panel a shell; a pair is a line against T, or a row. A bound stands for an error."""
    paths = []
    for kelvin, bounded in ((600, False), (300, True)):
        path = tmp_path / f"{kelvin}.json"
        path.write_text(json.dumps(order(kelvin, bounded)))
        paths.append(str(path))
    series = read_series(paths)
    np.testing.assert_allclose(series["sro"].model, 0.01)
    first, second = figure(series).axes
    assert (first.get_title(), second.get_title()) == ("shell 1", "shell 2")
    assert first.get_xlabel() == "$T$ / K"
    drawn = [line.get_xydata().tolist() for line in first.lines]
    assert [[300, -0.6], [600, -0.3]] in drawn and [[300, 0.2], [600, 0.1]] in drawn
    first, _ = figure({"sro": replace(series["sro"], x=np.full(2, 300), labels=("a", "b"))}).axes
    assert [text.get_text() for text in first.get_yticklabels()] == ["Mo-Nb", "Nb-W"]
    drawn = [line for line in first.lines if line.get_marker() == "o"]
    np.testing.assert_allclose([line.get_xdata() for line in drawn], [[-0.6, 0.2], [-0.3, 0.1]])
    assert all(line.get_linestyle() == "None" for line in drawn)
    alone = replace(series["sro"], members=np.zeros((2, 0, 2, 2)))
    assert len(figure({"sro": alone}).axes) == 2 and "-0.6 0.01" in as_text({"sro": alone}, "")
    text = as_text(series, "T / K")
    assert "# sro: Nb-W, shell 2" in text and "300 -0.6 0.01 0.01 -0.61 -0.6 -0.59" in text
    marked = as_text({"sro": replace(series["sro"], verdicts=("invalid", "doubtful"))}, "T / K")
    assert "# next row: invalid\n300 -0.6 " in marked
    rows = [line for line in marked.splitlines() if line and not line.startswith("#")]
    assert {len([*map(float, row.split())]) for row in rows} == {7}


def test_parts_against_temperature(tmp_path, capsys, monkeypatch):
    """--part gives named numbers a panel each, beside the single numbers."""
    monkeypatch.chdir(tmp_path)
    reports = [order(600), order(300, bounded=True)]
    for k, one in enumerate(reports):
        name = f"short_range_order:bcc,sites=sites.{k}"
        one["observables"][0] |= {"name": name, "verdict": "doubtful"}
        one["observables"] += report(0, 10.0, [9, 10, 11])["observables"][:1]
    Path("a.json").write_text(json.dumps({"temperatures": reports}))
    volume, first, second, third = read_series(["a.json"], parts=["Nb-Mo", "Nb-W,shell 1"]).values()
    np.testing.assert_allclose([volume.mean, first.mean], [[10, 10], [-0.6, -0.3]])
    np.testing.assert_allclose([second.mean, third.mean], [[0.1, 0.05], [0.2, 0.1]])
    np.testing.assert_allclose(third.members, [[0.19, 0.2, 0.21], [0.09, 0.1, 0.11]])
    assert third.at_most.tolist() == [True, False]
    (ax,) = figure({"order": third}).axes
    assert (ax.get_xlabel(), ax.get_ylabel()) == ("$T$ / K", r"$\alpha$ (Nb-W, shell 1)")
    command = ["plot", "a.json", "-o", "a.png", "--observable"]
    assert main([*command, "short_range_order", "--part", "Nb-W, shell 1"]) == 0
    np.testing.assert_allclose(np.loadtxt("a.png.dat")[:, :2], [[300, 0.2], [600, 0.1]])
    capsys.readouterr()
    assert main([*command, "short_range_order", "--part", "shell 1"]) == 0
    assert capsys.readouterr().err.count("doubtful at T = 300, 600 K") == 1
    assert main([*command, "short_range_order", "--part", "Nb-Ta"]) == 2
    assert "got Nb-Ta, expected names among Mo-Nb, shell 1, Nb-W" in capsys.readouterr().err
    assert main([*command, "volume", "--part", "Nb-W"]) == 2
    assert "no observable has parts" in capsys.readouterr().err


def test_many_panels_are_a_map():
    """The fractions of many elements by layer: a map for each x, the elements by group."""
    elements = ("Ag", "Au", "Cu", "Hf", "La", "Ni", "Ti", "W", "Zn")
    axes = (Axis("element", "", elements), Axis("layer", "", ("1", "2")))
    mean = np.full((2, len(elements), 2), 0.1)
    mean[:, elements.index("Hf"), 1] = 0.3, 0.01
    names, verdicts = tuple(map(str, range(mean[0].size))), ("invalid", "ok")
    numbers = mean, 0 * mean, 0 * mean + 0.05, mean[:, None]
    data = Averages(np.array([300, 900]), *numbers, axes, names, verdicts=verdicts)
    cold, hot, _ = figure({"composition": data}).axes
    assert (cold.get_title(), hot.get_title()) == ("300 K, invalid", "900 K")
    assert [text.get_text() for text in hot.get_xticklabels()][:4] == ["La", "Ti", "Hf", "W"]
    assert [text.get_text() for text in hot.get_yticklabels()] == ["layer 1", "layer 2"]
    assert cold.images[0].get_array()[1, 2] == 0.3 and hot.images[0].get_clim() == (0, 0.3)
    assert not len(cold.lines[0].get_xdata()) and hot.lines[0].get_xydata().tolist() == [[2, 1]]
    signed = figure({"composition": replace(data, mean=-mean)}).axes[0]
    assert signed.images[0].get_clim() == (-0.3, 0.3)


def test_many_pairs_are_a_map():
    """Elements by group, a dot where a value is smaller than its error, one panel for each x."""
    elements = ["Ag", "Au", "Cu", "Hf", "La", "Ni", "Ti", "W"]
    pairs = [f"{a}-{b}" for k, a in enumerate(elements) for b in elements[k:]]
    axes = (Axis("shell", "", ("1",)), Axis("pair", "", tuple(pairs)))
    mean = np.zeros((2, 1, len(pairs)))
    mean[:, 0, pairs.index("Hf-Ni")] = -0.5, -0.1
    model = np.full(mean.shape, 0.2)
    data = Averages(np.array([300, 900]), mean, 0 * mean, model, mean[:, None], axes, tuple(pairs))
    cold, hot, _ = figure({"order": data}).axes
    assert cold.get_title() == "300 K, shell 1"
    order = [text.get_text() for text in cold.get_yticklabels()]
    assert order == ["La", "Ti", "Hf", "W", "Ni", "Cu", "Ag", "Au"]
    table = np.asarray(cold.images[0].get_array())
    assert table[2, 4] == table[4, 2] == -0.5
    assert [len(ax.lines[0].get_xdata()) for ax in (cold, hot)] == [62, 64]
    ordered = Axis("pair", "", tuple(f"{a}-{b}" for a in elements for b in elements))
    assert not elements_of(ordered)  # "A-B" and "B-A" are different numbers here


def test_from_logs_and_records(tmp_path, capsys, monkeypatch):
    """One command from runs to the figure: a log for each temperature; all states of a record."""
    monkeypatch.chdir(tmp_path)
    rng = np.random.default_rng(0)
    for kelvin in (300, 600):
        energies = -100 + 0.01 * kelvin + rng.normal(0, 0.05, 400)
        rows = "\n".join(f"{10 * k} {kelvin} {e:.10f}" for k, e in enumerate(energies))
        Path(f"log.{kelvin}").write_text(
            "LAMMPS (22 Jul 2025)\nunits metal\nfix 1 all nvt temp "
            f"{kelvin} {kelvin} 0.1\nrun 3990\n   Step Temp PotEng\n{rows}\n"
            "Loop time of 1.0 on 1 procs for 3990 steps with 8 atoms\n"
        )
    assert main(["plot", "log.600", "log.300", "-o", "a.png", "--observable", "PotEng"]) == 0
    assert capsys.readouterr().out == "a.png\na.png.dat\n"
    table = np.loadtxt("a.png.dat")
    np.testing.assert_allclose(table[:, 0], [300, 600])
    assert (np.abs(table[:, 1] - [-97, -94]) < 5 * table[:, 2]).all()
    for kelvin in (300, 600):
        assert main(["reweight", f"log.{kelvin}", "--record", f"{kelvin}.h5"]) == 0
    both = (
        Path("log.600").read_text() + "unfix 1\n" + Path("log.300").read_text().split("metal\n")[1]
    )
    Path("log.both").write_text(both)
    assert main(["plot", "log.both", "-o", "c.png"]) == 0
    np.testing.assert_allclose(np.loadtxt("c.png.dat"), table, rtol=1e-6)
    for file in ("log.300", "300.h5"):
        for command in (["plot", "-o", "c.png", "--observable", "PotEng"], ["free-energy"]):
            assert main([*command, file, "--atoms", "9"]) == 2
            assert "--atoms: got 9, expected 8 as in" in capsys.readouterr().err
    records = ["300.h5", "600.h5", "--observable", "potential"]
    assert main(["plot", *records, "-o", "b.png"]) == 0
    np.testing.assert_allclose(np.loadtxt("b.png.dat"), table, rtol=1e-6)


def test_command(files, tmp_path, capsys):
    out = tmp_path / "v.png"
    words = ["--at", "0", "0.1", "0.2", "--against", "fraction of Ni", "--style", "grayscale"]
    assert main(["plot", *files[:2], "-o", str(out), *words]) == 0
    assert out.stat().st_size > 5000
    data, frames = (tmp_path / "v.png.dat").read_text(), tmp_path / "run.extxyz"
    frames.write_text("1\nProperties=species:S:1:pos:R:3 energy=1\nW 0 0 0\n")
    assert "# fraction of Ni, mean" in data and "0.2 15 0.1" in data
    more = tmp_path / "more.json"
    more.write_text(json.dumps(report(800, 15.0, [14, 16, 15])))
    assert main(["plot", files[0], files[2], "-o", str(out)]) == 0  # a run without a committee
    assert main(["plot", files[1], files[1], "-o", str(out)]) == 0  # the same file twice
    for wrong, message in (
        ([*files[:2], "--at", "1"], "got 1 numbers for 3 averages"),
        ([files[0], "--observable", "density"], "density: not in all files; there are volume"),
        ([files[0], str(more)], "volume: has another number of members"),
        ([files[0], "--ylabel", "a", "b"], "--ylabel: got 2 labels for 3 quantities"),
        ([files[0], "--ylabel", "a", "b", r"$\nonsense$"], "a label cannot be drawn"),
        ([files[0], "--legend", "middle"], "--legend: 'middle' is not a valid value for loc"),
        ([files[0], "--label", "a", "b"], "--label: got 2 for 1 files, one for each"),
        ([str(tmp_path / "v.png.dat"), files[0]], "expected a log"),
        ([str(frames)], "run.extxyz: expected a log, i-PI input, record or averages in JSON"),
        ([files[0], "--style", "no-such"], "--style: no-such is neither"),
    ):
        assert main(["plot", *wrong, "-o", str(out)]) == 2
        assert message in capsys.readouterr().err


def test_a_short_displacement_shows_its_points_from_the_origin():
    lags, values = Axis("lag", "ps", (0.15, 0.3, 0.45, 0.6)), np.array([[1.0, 1.4, 1.8, 2.2]])
    data = Averages(
        np.array([900.0]), values, 0.01 * values, np.nan * values, values[:, :0], (lags,)
    )
    (ax,) = figure({"msd": data}).axes
    assert ax.get_xlabel() == "lag / ps" and ax.lines[0].get_marker() == "o"
    assert ax.get_xlim()[0] == ax.get_ylim()[0] == 0 and ax.get_ylim()[1] > 2.2


@pytest.mark.parametrize(("names", "angle"), [(("EAM", "MEAM"), 0), (("a" * 20, "b"), 30)])
def test_potentials_stand_in_the_middle_of_their_places(names, angle):
    values = np.array([1.0, 2.0])
    numbers = values, 0.1 * values, np.nan * values, np.empty((2, 0))
    (ax,) = figure({"V": Averages(np.array([300.0, 300.0]), *numbers, labels=names)}).axes
    assert ax.get_xlim() == (-0.5, 1.5)
    assert {label.get_rotation() for label in ax.get_xticklabels()} == {angle}
