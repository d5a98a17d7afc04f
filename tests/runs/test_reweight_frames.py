"""``quorum reweight`` on frames from elsewhere: pooled, biased, with positions."""

import json
import re
import shutil
from pathlib import Path

import numpy as np
import pytest
from test_ipi_files import replicas
from test_pool import COLVAR, DOF, folder_of, oscillators, write_colvar, write_extxyz

from quorum_md.analysis.loading import load_runs
from quorum_md.analysis.trajectories import merged
from quorum_md.cli import main
from quorum_md.errors import QuorumError
from quorum_md.runs.colvar import stated_bias
from quorum_md.units import BOLTZMANN_EV_K


def quorum(*arguments):
    return main(["reweight", *map(str, arguments)])


@pytest.fixture
def two_runs(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    for T in (280, 340):
        folder_of(tmp_path / f"{T}", T, seed=T, n=1000)


def test_several_temperatures(two_runs, capsys):
    options = ["--pool", "340/input.xml", "--at-temperature", 280, 310, "--observable", "potential"]
    assert quorum("--input", "280/input.xml", *options, "--json", "out.json") == 0
    text = capsys.readouterr().out
    assert "T = 310 K" in text and "2 run(s) at 280, 340 K give" in text
    for report in json.loads(Path("out.json").read_text())["temperatures"]:
        T, energy = report["inputs"]["temperature_K"], report["observables"][0]
        exact = DOF / 2 * BOLTZMANN_EV_K * T - 40.0
        assert abs(energy["mean"] - exact) < 4 * energy["sampling_error"]


def test_states_of_one_input(two_runs, capsys):
    """--pool takes the input for all of its systems; each run once."""
    text, systems = Path("280/input.xml").read_text(), ""
    start, end = text.index("  <system>"), text.index("</simulation>")
    for T in (280, 340):
        for name in ("simulation.out", "simulation.committee_pot_0"):
            Path(f"{T}/{name}").rename(f"T{T}_{name}")
        one = text[start:end].replace(">280<", f">{T}<")
        systems += one.replace("<system>", f"<system prefix='T{T}'>")
    Path("input.xml").write_text(text[:start] + systems + text[end:])
    first, reports = ["T280_simulation.out", "--input", "input.xml"], []
    for options in (
        [*first, "--pool", "input.xml"],
        ["--input", "input.xml"],
    ):
        options += ["--at-temperature", 310, "--observable", "potential", "--json", "out.json"]
        assert quorum(*options) == 0
        reports.append(json.loads(Path("out.json").read_text()))
        assert "2 run(s) at 280, 340 K give" in capsys.readouterr().out
    energy = reports[0]["observables"][0]
    assert abs(energy["mean"] - DOF / 2 * BOLTZMANN_EV_K * 310 + 40) < 4 * energy["sampling_error"]
    assert all(report["observables"] == reports[0]["observables"] for report in reports)
    assert quorum("--input", "input.xml", "--at-temperature", 310, "--pool", "input.xml") == 2
    assert "given twice" in capsys.readouterr().err
    text = Path("input.xml").read_text()
    other = text.replace("<motion", "<forces><force weight='2'/></forces><motion", 1)
    Path("input.xml").write_text(other)
    assert quorum("--input", "input.xml", "--at-temperature", 310) == 2
    assert "its systems have different forces" in capsys.readouterr().err


def test_copies_are_no_other_runs(two_runs, capsys):
    """Frames count once, also those in a copy or in a record of the run."""
    shutil.copytree("280", "copy")
    assert quorum("--input", "280/input.xml", "--record", "frames.h5") == 0
    for copy in ("copy/input.xml", "frames.h5"):
        assert quorum("--input", "280/input.xml", "--pool", copy) == 2
        assert f"{copy}: is given twice" in capsys.readouterr().err


def test_positions_of_a_replica(two_runs, tmp_path, capsys):
    """Where i-PI exchanged replicas, the trajectory of one has its frames alone."""
    runs, exchanged = replicas(tmp_path, n=400)
    x = 0.5 * exchanged + 0.01 * np.random.default_rng(1).normal(size=400)
    volume = np.where(exchanged, runs[1]["volume"], runs[0]["volume"])
    write_positions(tmp_path / "pos.xyz", {"x": x, "volume": volume})
    (tmp_path / "mine.py").write_text(
        "def distance(frame):\n    return frame.positions[1, 0] - frame.positions[0, 0]\n"
    )
    options = ["--input", "input.xml", "--trajectory", "pos.xyz", "--json", "out.json"]
    assert quorum("a_simulation.out", *options, "--observable", "mine.py:distance") == 0
    report = json.loads(Path("out.json").read_text())
    assert report["inputs"]["n_frames"] == (~exchanged).sum()
    assert report["observables"][0]["mean"] == pytest.approx(2, abs=0.01)


@pytest.mark.slow
def test_plots_and_explanations(two_runs, tmp_path, capsys):
    run = folder_of(tmp_path / "t", 300, n=300, seed=4)
    write_positions(tmp_path / "pos.xyz", run)
    options = ["--observable", "potential", "--observable", "rdf:Ta-W,cutoff_A=5,bins=30"]
    arguments = ["--input", "t/input.xml", "--trajectory", "pos.xyz", *options]
    assert quorum(*arguments, "--plot", "a.svg", "--explain") == 0
    text = capsys.readouterr().out
    assert "<svg" in Path("a.svg").read_text()[:2000]
    assert "3 members" in text and "eV" in text.split("left out")[-1]
    options = ["--at-temperature", 290, 310, "--observable", "potential", "--plot", "b.png"]
    assert quorum("--input", "280/input.xml", "--pool", "340/input.xml", *options) == 0
    assert Path("b-290K.png").stat().st_size > 1000 and Path("b-310K.png").exists()
    for wrong, message in [("c.txt", "ends in .png"), ("no/c.png", "does not exist")]:
        assert quorum(*arguments, "--plot", wrong) == 2
        assert message in capsys.readouterr().err


def test_bias(two_runs, tmp_path, capsys):
    run = folder_of(tmp_path / "b", 300, n=1000, seed=4, bias=0.5)
    # PLUMED 2.10 in i-PI 3.3 counts steps, as ps
    write_colvar(tmp_path / "COLVAR", run, 0.5, range(1000), step_ps=1.0)
    arguments = ["--input", "b/input.xml", "--bias", "COLVAR:restraint.bias"]
    assert quorum(*arguments, "--bias-unit", "kj/mol") == 0
    assert "freed of the bias COLVAR:restraint.bias" in capsys.readouterr().out
    Path("nothing").write_text(COLVAR)
    for wrong, message in [
        (arguments, "got no unit, expected a unit of energy"),
        ([*arguments, "--bias-unit", "apples"], "got apples, expected a unit of energy"),
        ([*arguments, "--bias-unit", "kj/mol,hours"], "time unit: got 'hours'"),
        ([*arguments[:3], "nothing:x", "--bias-unit", "kj/mol"], "holds no rows of numbers"),
        ([*arguments[:3], "COLVAR:y", "--bias-unit", "kj/mol"], "has no column 'y'"),
        ([*arguments, "--bias-unit", "kj/mol", "--pool", "280/input.xml"], "expected one run"),
        (
            ["--input", "b/input.xml", "--bias", "volume"],
            "got angstrom3, expected a unit of energy",
        ),
    ]:
        code = quorum(*wrong)
        error = capsys.readouterr().err
        assert code == 2 and message in error and len(error.splitlines()) == 1, error


def test_colvar_of_i_pi_with_a_stride(two_runs, tmp_path, capsys):
    """With STRIDE=10, i-PI's COLVAR has the steps 1, 11, 21, …, and its properties 0, 10, 20, …."""
    run = folder_of(tmp_path / "b", 300, n=100, seed=4, bias=0.5)
    write_colvar(tmp_path / "COLVAR", run, 0.5, range(1, 100, 10), step_ps=1.0)
    frames = load_runs("b/input.xml", discard=0)[0].part(slice(0, None, 10))
    with pytest.raises(QuorumError, match="one step late; run with STRIDE=1"):
        stated_bias(frames, "COLVAR", "restraint.bias", 1e3, 1e3, 1.0, ())


def test_biases_of_frames_without_steps(tmp_path, monkeypatch, capsys):
    """COLVAR has every step, the trajectory every fifth; a restraint and a wall acted."""
    monkeypatch.chdir(tmp_path)
    run = oscillators(300, n=2000, seed=4, bias=0.5)
    write_extxyz(Path("run.xyz"), {k: v[::5] for k, v in run.items()}, step=None)
    both = 0.25 * run["x"] ** 2
    Path("COLVAR").write_text(
        "#! FIELDS time r.bias w.bias\n"
        + "".join(f" {0.001 * t:f} {b / 4:.9f} {3 * b / 4:.9f}\n" for t, b in enumerate(both))
    )
    arguments = ["run.xyz", "--temperature", 300, "--timestep", 1, "--observable", "energy"]
    arguments += ["--bias-unit", "ev", "--discard", 0, "--json", "out.json"]
    assert quorum(*arguments, "--bias", "COLVAR:r.bias") == 2
    assert "give --stride" in capsys.readouterr().err
    weights = np.exp(both[::5] / (BOLTZMANN_EV_K * 300))
    for columns, factor, said in (("r.bias", 0.25, "w.bias acted too"), ("r.bias,w.bias", 1, "")):
        assert quorum(*arguments, "--stride", 5, "--bias", f"COLVAR:{columns}") == 0
        error = capsys.readouterr().err
        assert said in error and bool(said) == bool(error)
        (energy,) = json.loads(Path("out.json").read_text())["observables"]
        expected = np.average(run["potential"][::5], weights=weights**factor)
        assert energy["mean"] == pytest.approx(expected, abs=1e-6)


def write_positions(path, run, every=1):
    """i-PI's xyz of two atoms whose distance is 2 Å + x."""
    with open(path, "w") as file:
        for t, x in list(enumerate(run["x"]))[::every]:
            file.write(
                f"2\n# CELL(abcABC):   8.0   10.0   {run['volume'][t] / 80:.5f}   90.0   90.0   "
                f"90.0  Step: {t:10d}  Bead:       0 positions{{angstrom}}  cell{{angstrom}}\n"
                f"W 1.0 1.0 1.0\nTa {3.0 + x:.8f} 1.0 1.0\n"
            )


def test_observables_along_a_trajectory(two_runs, tmp_path, capsys):
    run = folder_of(tmp_path / "t", 300, n=600, seed=4)
    write_positions(tmp_path / "pos.xyz", run)
    (tmp_path / "mine.py").write_text(
        "import numpy as np\n"
        "def distance(frame):\n"
        "    return np.linalg.norm(frame.positions[1] - frame.positions[0])\n"
        "distance.unit = 'angstrom'\n"
    )
    arguments = ["--input", "t/input.xml", "--trajectory", "pos.xyz"]
    chosen = ["--observable", "mine.py:distance", "--observable", "rdf:Ta-W,cutoff_A=5,bins=100"]
    assert quorum(*arguments, *chosen, "--observable", "potential", "--json", "o.json",
                  "--table", "o.dat") == 0  # fmt: skip
    text = capsys.readouterr().out
    distance, rdf, potential = json.loads(Path("o.json").read_text())["observables"]
    exact = 2 - np.array([-0.004, 0.001, 0.003])
    z = (np.array(distance["members"]) - exact) / distance["members_sampling_error"]
    assert np.abs(z).max() < 4 and distance["unit"] == "angstrom"
    assert len(rdf["mean"]) == 100 and rdf["axes"][0]["unit"] == "Å"
    assert "rdf:Ta-W,cutoff_A=5,bins=100 (100 r)" in text and "see --table" in text
    assert isinstance(potential["mean"], float)
    columns = np.loadtxt("o.dat")
    curve = columns[columns[:, 0] == 1]
    np.testing.assert_allclose(curve[:, 3], rdf["mean"], rtol=1e-9)
    np.testing.assert_allclose(curve[:, 2], rdf["axes"][0]["values"], rtol=1e-9)

    # a record knows where its positions are
    kept = ["--observable", "mine.py:distance", "--record", "records/kept.h5"]
    Path("records").mkdir()
    assert quorum(*arguments, *kept) == 0
    Path("records").rename("moved")
    assert quorum("moved/kept.h5", "--observable", "mine.py:distance", "--json", "k.json") == 0
    (again,) = json.loads(Path("k.json").read_text())["observables"]
    assert again["members"] == pytest.approx(distance["members"], rel=1e-12)
    capsys.readouterr()

    rings = shutil.copytree("t", "rings") + "/input.xml"
    shutil.copy("rings/simulation.committee_pot_0", "rings/simulation.committee_pot_1")
    Path(rings).write_text(Path(rings).read_text().replace("nbeads='1'", "nbeads='2'"))
    for wrong, message in [
        (["--input", rings, *arguments[2:], "--observable", "msd"], "trajectory of the centroid"),
        (["--input", "t/input.xml", "--observable", "rdf:all"], "there is no --trajectory"),
        ([*arguments, "--observable", "mine.py:nothing"], "nothing"),
        ([*arguments, "--observable", "rdf:Nb-W"], "Nb"),
        ([*arguments, "--observable", "rdf:all", "--pool", "280/input.xml"], "got 1 for 2 run(s)"),
    ]:
        code = quorum(*wrong)
        error = capsys.readouterr().err
        assert code == 2 and message in error and len(error.splitlines()) == 1, error


def test_pooled_runs_have_a_trajectory_each(tmp_path, monkeypatch, capsys):
    """The distance is 2 Å + x with ⟨x⟩_i = −a_i at any temperature."""
    monkeypatch.chdir(tmp_path)
    options = []
    for k, T in enumerate((340, 280)):
        run = folder_of(tmp_path / f"{T}", T, seed=T, n=1500)
        write_positions(tmp_path / f"{T}.xyz", run, every=k + 1)
        options += ["--trajectory", f"{T}.xyz"]
    (tmp_path / "mine.py").write_text(
        "def distance(frame):\n    return frame.positions[1, 0] - frame.positions[0, 0]\n"
    )
    runs = ["--input", "340/input.xml", "--pool", "280/input.xml", "--at-temperature", 310, 340]
    chosen = ["--observable", "mine.py:distance", "--observable", "rdf:Ta-W,cutoff_A=5,bins=50"]
    chosen += ["--observable", "potential", "--json", "o.json"]
    assert quorum(*runs, *options, *chosen) == 0
    text = capsys.readouterr().out
    assert "2250 of 3000 frames have positions" in text
    for report in json.loads(Path("o.json").read_text())["temperatures"]:
        distance, rdf, potential = report["observables"]
        z = np.array(distance["members"]) - 2 - np.array([0.004, -0.001, -0.003])
        assert np.abs(z / distance["members_sampling_error"]).max() < 4
        # the members are told apart, so values and energies belong to the same frames
        spread = np.ptp(distance["members"]) - 0.007
        assert abs(spread) < 5e-4
        assert len(rdf["mean"]) == 50 and isinstance(potential["mean"], float)
    short = ["--observable", "rdf:Ta-W,bins=50"]
    text = Path("280.xyz").read_text().replace("   8.0   10.0 ", "   4.0   20.0 ")
    Path("280.xyz").write_text(text)
    assert quorum(*runs, *options, *short) == 2
    error = capsys.readouterr().err
    assert "expected the same in runs that are pooled" in error and len(error.splitlines()) == 1


def test_notes_are_merged_between_runs_only():
    cold, hot = ("shell 1: 3.0 Å", "shell 2: 3.9 Å", "bcc"), ("shell 1: 3.1 Å", "shell 2: 3.9 Å")
    assert merged([cold]) == [*cold]
    assert merged([cold, hot]) == [f"{cold[0]} (in the first run, similar in 1 more)", *cold[1:]]


def test_what_files_of_positions_do_not_say(two_runs, tmp_path, capsys):
    """Elements of LAMMPS types, steps of plain xyz, and the time step."""
    n = 400
    folder_of(tmp_path / "t", 300, n=n, seed=4)
    rng = np.random.default_rng(0)
    walk = np.cumsum(0.1 * rng.normal(size=(n, 2, 3)), axis=0)
    with open("a.dump", "w") as dump, open("a.xyz", "w") as xyz:
        for t in range(n):
            rows = [f"{k + 1} {k + 1} {x:.6f} {y:.6f} {z:.6f}\n"
                    for k, (x, y, z) in enumerate(walk[t])]  # fmt: skip
            dump.write(
                f"ITEM: UNITS\nmetal\nITEM: TIMESTEP\n{t}\nITEM: NUMBER OF ATOMS\n2\n"
                "ITEM: BOX BOUNDS pp pp pp\n0 20\n0 20\n0 2\n"
                "ITEM: ATOMS id type xu yu zu\n" + "".join(rows)
            )
            words = [f"{s} " + row.split(" ", 2)[2] for s, row in zip("WN", rows, strict=True)]
            xyz.write('2\nLattice="20 0 0 0 20 0 0 0 2" Properties=species:S:1:pos:R:3\n'
                      + "".join(words))  # fmt: skip
    window = "window_ps=(0.002,0.02)"
    found = []
    for options in (
        ["--trajectory", "a.dump", "--elements", "W", "N"],
        ["--trajectory", "a.xyz", "--stride", 1],
        ["--trajectory", "a.xyz", "--stride", 1, "--timestep", 2],
    ):
        chosen = ["--observable", f"diffusion:W,{window}", "--observable", "msd:N,lags=[2,4]"]
        assert quorum("--input", "t/input.xml", *options, *chosen, "--json", "o.json") == 0
        capsys.readouterr()
        diffusion, msd = json.loads(Path("o.json").read_text())["observables"]
        assert msd["axes"][0]["values"] == [0.004, 0.008] and msd["axes"][0]["unit"] == "ps"
        found.append([diffusion["mean"], *msd["mean"]])
    np.testing.assert_allclose(found[1:], [found[0]] * 2, rtol=1e-9)
    # atoms that move on after the run, as at the next temperature, do so without it
    text = Path("a.dump").read_text()
    later = re.sub(r"(TIMESTEP\n)(\d+)", lambda m: f"{m[1]}{int(m[2]) + n}", text)
    Path("b.dump").write_text(text + later)
    longer = ["--trajectory", "b.dump", "--elements", "W", "N"]
    assert quorum("--input", "t/input.xml", *longer, *chosen[2:], "--json", "o.json") == 0
    assert "the thermostat damps every atom" in capsys.readouterr().out
    (msd,) = json.loads(Path("o.json").read_text())["observables"]
    np.testing.assert_allclose(msd["mean"], found[0][1:], rtol=1e-9)
    wrong = ["--trajectory", "a.xyz", "--stride", 2, *chosen[2:]]
    assert quorum("--input", "t/input.xml", *wrong) == 2
    assert "then ends at step 798, but the run at 399" in capsys.readouterr().err
    assert quorum("--input", "t/input.xml", *options, *chosen[2:], "--at-temperature", 330) == 2
    assert "follows atoms in time" in capsys.readouterr().err
    files = ["t/simulation.out", "--committee", "t/simulation.committee_pot_0"]
    options = ["--temperature", 300, "--trajectory", "a.xyz", "--stride", 1]
    assert quorum(*files, *options, "--observable", "diffusion:W") == 2
    assert "give --timestep in fs" in capsys.readouterr().err
    twice = ["--trajectory", "a.xyz", "a.xyz", "--stride", 1]
    assert quorum("--input", "t/input.xml", *twice, "--observable", "volume:") == 2
    assert "got 2 files, but a.xyz states no step" in capsys.readouterr().err
    assert quorum("--input", "t/input.xml", "--trajectory", "a.dump", "--observable", "msd") == 2
    assert "elements" in capsys.readouterr().err


def test_an_energy_of_several_numbers_is_refused(tmp_path, capsys):
    frame = '1\nProperties=species:S:1:pos:R:3 energy="1.0 2.0 3.0"\nH 0 0 0\n'
    (tmp_path / "a.xyz").write_text(30 * frame)
    assert quorum(tmp_path / "a.xyz", "--temperature", 300) == 2
    assert "energy has 3 numbers in a frame, expected one" in capsys.readouterr().err
