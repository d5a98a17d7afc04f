"""``quorum reweight``: the table, the JSON file, and one sentence for everything else."""

import json
import os
import re
import subprocess
import sys
from pathlib import Path

import numpy as np
import pytest

from ipi_like import extras_rows, harmonic_run, write_run
from quorum_md.base.files import write_atomically
from quorum_md.cli import main
from quorum_md.errors import QuorumError

RUN = harmonic_run(4000)


@pytest.fixture
def files(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    write_run(tmp_path, RUN)
    return "simulation.out", "--committee", "simulation.committee_pot_0"


def quorum(*arguments):
    return main(["reweight", *map(str, arguments)])


def test_table(files, capsys):
    assert quorum(*files, "--input", "input.xml") == 0
    captured = capsys.readouterr()
    lines = captured.out.splitlines()
    assert captured.err == ""
    assert lines[0].split() == [
        *["observable", "mean", "±", "sampling", "±", "model"],
        *["eff.", "samples", "verdict"],
    ]
    assert lines[1].startswith("potential/eV") and lines[1].endswith("ok")
    assert lines[2].startswith("volume/Å³")
    assert [line.split("/")[0] for line in lines[3:6]] == ["cell_h[0]", "cell_h[1]", "cell_h[2]"]
    text = captured.out
    assert "400 frames, steps 0 to 3990 every 10, 0 discarded; T = 300 K" in text
    assert len(lines) == 9 and lines[-1].startswith("6 members: the 68 % interval is ± 1.20")
    assert quorum("--input", "input.xml", "--verbose") == 0
    text = capsys.readouterr().out
    assert "6 members: the model error is itself known to 32 %" in text
    assert "left out: conserved, temperature" in text


def test_json_numbers(files, capsys):
    options = ["--temperature", 300, "--observable", "volume", "--observable", "potential"]
    assert quorum(*files, *options, "--json", "out.json") == 0
    table = capsys.readouterr().out
    report = json.loads(Path("out.json").read_text())
    volume, potential = report["observables"]
    assert report["inputs"]["n_frames"] == 400 and report["inputs"]["reference_checked"]
    assert (volume["unit"], potential["unit"]) == ("angstrom3", "electronvolt")
    # ⟨volume⟩_i = 800 − 5 a_i/kT
    exact = 800 - 5 * RUN["slopes"] / RUN["kT"]
    z = (np.array(volume["members"]) - exact) / volume["members_sampling_error"]
    assert np.abs(z).max() < 4
    assert volume["model_error"] == pytest.approx(exact.std(ddof=1), rel=0.25)
    assert potential["paired"] and not volume["paired"]
    assert potential["mean"] == pytest.approx(30 * RUN["kT"] - 250, abs=0.05)
    assert f"{volume['mean']:.2f}" in table
    assert quorum(*files, *options, "--json", "-") == 0
    assert json.loads(capsys.readouterr().out)["observables"] == report["observables"]


def test_required_accuracy(files, capsys):
    """The exit code says whether an average is known well enough, by both of its errors."""
    options = ["--temperature", 300, "--observable", "volume"]
    assert quorum(*files, *options, "--json", "out.json") == 0
    volume = json.loads(Path("out.json").read_text())["observables"][0]
    model, sampling = volume["model_error"], volume["sampling_error"]
    assert model > 1.5 * sampling
    capsys.readouterr()
    assert quorum(*files, *options, "--require", 1.1 * model) == 0
    assert capsys.readouterr().out.endswith(": reached\n")
    assert quorum(*files, *options, "--require", 0.9 * model) == 1
    assert "not reached by volume at 300 K (model error)" in capsys.readouterr().out
    assert quorum(*files, *options, "--require", 0.5 * sampling, "--json", "-") == 1
    few = ["--discard", 388]
    assert quorum(*files, *options, *few, "--require", 1e3) == 1  # 12 frames are too few
    assert quorum(*files, *options, "--require", 0) == 2


def test_numbers_have_names_and_bounds(files, tmp_path, capsys):
    """Table, columns and JSON name each number; an unresolved error is never shown as 0."""
    rng = np.random.default_rng(0)
    with open("run.xyz", "w") as file:
        for step in range(0, 4000, 10):
            length = RUN["volume"][step] / 25
            file.write(f'5\nstep={step} Lattice="5 0 0 0 5 0 0 0 {length}" pbc="T T T"\n')
            below = rng.permutation(["Nb", "Nb", "W", "W"])
            for k, symbol in enumerate([*below[:2], "Nb", *below[2:]]):
                file.write(f"{symbol} {k % 2} 0 {2 * k}\n")
    words = ["--trajectory", "run.xyz", "--observable", "composition:5"]
    options = ["--table", "o.dat", "--json", "o.json"]
    assert quorum(*files, "--input", "input.xml", *words, *options) == 0
    lines = capsys.readouterr().out.splitlines()
    assert lines[1].split()[0] == "composition:5" and lines[1].endswith("ok")
    rows = {line[:14].strip(): line for line in lines[2:12]}
    assert list(rows)[:2] == ["Nb, layer 1", "Nb, layer 2"] and "± " not in rows["W, layer 5"]
    assert re.search(r"Nb, layer 1 +0\.\d+ +0\.0\d+ +< 0\.0\d+$", rows["Nb, layer 1"])
    (one,) = json.loads(Path("o.json").read_text())["observables"]
    assert one["names"][0] == "Nb, layer 1" and len(one["names"]) == 10
    errors, bounds = (
        np.array(one[key], dtype=float) for key in ("model_error", "model_error_bound")
    )
    assert errors[0, 0] == 0 < bounds[0, 0] and ((errors > 0) == np.isnan(bounds)).all()
    noise = np.array(one["model_error_noise"])
    assert (bounds >= noise)[errors == 0].all()
    assert one["mean"][0][2] == 1  # the third layer is always Nb
    text = Path("o.dat").read_text()
    assert "# W, layer 5" in text
    np.testing.assert_allclose(np.loadtxt("o.dat")[:, 3], np.ravel(one["mean"]))


def test_units_reference_and_method(files, capsys):
    def one(*options):
        options = (*options, "--temperature", 300, "--observable", "potential", "--json", "-")
        assert quorum(*files, *options) == 0
        return json.loads(capsys.readouterr().out)["observables"][0]

    eV, kj = one(), one("--units", "kj/mol")
    assert kj["unit"] == "kj/mol"
    assert kj["model_error"] == pytest.approx(eV["model_error"] * 96.48533212, rel=1e-8)
    column = one("--driven-by", "potential")
    assert column["mean"] == pytest.approx(eV["mean"], rel=1e-6)
    direct, expansion = one("--direct"), one("--order", 1)
    assert [x["method"] for x in (eV, direct, expansion)] == ["direct", "direct", "cumulant"]
    assert direct["members"] == eV["members"]
    assert direct["model_error"] != expansion["model_error"]
    assert direct["model_error"] == pytest.approx(RUN["offsets"].std(ddof=1), rel=0.1)
    assert expansion["model_error"] == pytest.approx(RUN["offsets"].std(ddof=1), rel=0.1)
    assert one("--order", 2)["members"] != expansion["members"]
    assert one("--discard", "0.5")["mean"] != eV["mean"]
    one("--discard", "auto")
    with pytest.raises(SystemExit):
        one("--direct", "--order", 2)
    assert "not allowed with" in capsys.readouterr().err


def test_files_from_the_input(files, capsys):
    assert quorum("--input", "input.xml") == 0
    first = capsys.readouterr().out
    assert quorum(*files, "--input", "input.xml") == 0
    assert capsys.readouterr().out == first


def test_heat_capacity(files, capsys):
    text = Path("input.xml").read_text()
    Path("input.xml").write_text(
        text.replace("<ensemble>", "<ensemble><pressure units='bar'> 0 </pressure>")
    )
    options = ["--input", "input.xml", "--observable", "heat_capacity"]
    assert quorum(*files, *options, "--json", "out.json") == 0
    assert capsys.readouterr().out.splitlines()[1].startswith("heat_capacity/k_B")
    (heat,) = json.loads(Path("out.json").read_text())["observables"]
    assert heat["unit"] == "k_B"
    assert heat["mean"] == pytest.approx(30, abs=4 * heat["sampling_error"])


def test_files_of_one_of_several_systems(files, capsys):
    text = Path("input.xml").read_text()
    second = text[text.index("<system>") : text.index("</simulation>")]
    second = second.replace("<system>", "<system prefix='hot'>").replace(">300<", ">900<")
    first = text.replace("<system>", "<system prefix='cold'>")
    Path("input.xml").write_text(first.replace("</simulation>", second + "</simulation>"))
    for name in ("simulation.out", "simulation.committee_pot_0"):
        Path(name).rename(f"cold_{name}")
    assert quorum("cold_simulation.out", "--input", "input.xml") == 0
    assert "T = 300 K" in capsys.readouterr().out
    refused(capsys, "2 systems, expected one of each", "--input", "input.xml")


def test_a_bad_committee_is_doubted(tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    run = harmonic_run(4000, seed=2)
    # members that differ by ± 60 % in the stiffness of ten modes
    change = 0.6 * np.array([-1, 1, -0.5, 0.5, 0.2, -0.2])
    soft = run["kT"] / 2 * np.random.default_rng(3).chisquare(10, size=4000)
    run["volume"] = 800 + 200 * soft
    run["energies"] = run["potential"][:, None] + change * soft[:, None]
    write_run(tmp_path, run)
    arguments = ["simulation.out", "--committee", "simulation.committee_pot_0"]
    assert quorum(*arguments, "--temperature", 300, "--observable", "volume") == 0
    lines = capsys.readouterr().out.splitlines()
    assert lines[1].endswith("doubtful")
    reason = " ".join(line.strip() for line in lines[3 : lines.index("", 3)])
    assert "second order is" in reason and "(limit 30 %)" in reason
    assert "run each member alone" in reason and "--pool" in reason
    assert "sampling error stand" in reason
    assert max(map(len, lines)) <= 98


def refused(capsys, match, *arguments):
    before = sorted(os.listdir())
    assert quorum(*arguments, "--json", "out.json") == 2
    captured = capsys.readouterr()
    assert captured.out == ""
    assert captured.err.startswith("error: ") and captured.err.count("\n") == 1
    assert match in captured.err
    assert sorted(os.listdir()) == before


def test_without_a_committee(files, capsys):
    """An input that asks for no member energies: sampling errors alone."""
    text = Path("input.xml").read_text()
    Path("plain.xml").write_text(re.sub(r"<trajectory filename='committee_pot'.*\n", "", text))
    assert quorum("--input", "plain.xml", "--json", "out.json") == 0
    assert capsys.readouterr().out.startswith("no committee, hence no model error")
    report = json.loads(Path("out.json").read_text())
    assert report["inputs"]["reference"] == "potential" and report["inputs"]["committee"] == []
    assert report["inputs"]["n_frames"] == 2000
    energy = report["observables"][0]
    assert energy["model_error"] is None and energy["name"] == "potential"
    exact = -250 + 30 * RUN["kT"]
    assert energy["mean"] == pytest.approx(exact, abs=4 * energy["sampling_error"])
    text = Path("plain.xml").read_text().replace("nbeads='1'", "nbeads='4'")
    Path("plain.xml").write_text(text)
    refused(capsys, "path integral of 4 beads", "--input", "plain.xml", "--at-temperature", 310)


def test_bad_input(files, capsys):
    refused(capsys, "missing.out: cannot be read", "missing.out", *files[1:], "--temperature", 300)
    refused(capsys, "give --input", *files)
    refused(capsys, "expected a positive number", *files, "--temperature", 0)
    refused(capsys, "expected a positive number", *files, "--temperature", -300)
    refused(capsys, "has no column 'density'", *files, "--temperature", 300,
            "--observable", "density")  # fmt: skip
    refused(capsys, "leaves 1 of 400", *files, "--temperature", 300, "--discard", 399)
    refused(capsys, "has no column 'baseline'", *files, "--temperature", 300,
            "--driven-by", "baseline")  # fmt: skip
    refused(capsys, 'did you mean "mean"', *files, "--temperature", 300,
            "--driven-by", "median")  # fmt: skip
    refused(capsys, "expected one energy per frame", *files, "--temperature", 300,
            "--driven-by", "volume")  # fmt: skip
    refused(capsys, "units: got 'furlong'", *files, "--temperature", 300, "--units", "furlong")
    refused(capsys, "--committee: got none", "simulation.out", "--temperature", 300)
    other = harmonic_run(4000, seed=5)
    Path("simulation.committee_pot_0").write_text(extras_rows(other["energies"], range(0, 4000, 5)))
    refused(capsys, "files of one run", *files, "--temperature", 300)
    Path("simulation.committee_pot_0").write_text(extras_rows(RUN["energies"], range(1, 4000, 10)))
    refused(capsys, "0 step(s) in common", *files, "--temperature", 300)
    bad = RUN["energies"].copy()
    bad[100] = np.nan
    Path("simulation.committee_pot_0").write_text(extras_rows(bad, range(0, 4000, 5)))
    refused(capsys, "not finite", *files, "--temperature", 300)


def test_files_that_are_no_output_of_a_run(tmp_path, capsys):
    (tmp_path / "in.nvt").write_text("# dynamics\nunits metal\npair_style lj/cut 8\n")
    (tmp_path / "run.traj").write_bytes(b"- of UlmASE-Trajectory\0\0")
    (tmp_path / "members.txt").write_text("-14.8 -14.9\n-14.7 -14.8\n")
    unknown = "not a LAMMPS log, .*`quorum score`"
    cases = {"in.nvt": "give the log of its run", "run.traj": unknown, "members.txt": unknown}
    for name, words in cases.items():
        assert main(["reweight", str(tmp_path / name)]) == 2
        assert re.search(words, capsys.readouterr().err)


def test_unwritable_json_is_a_sentence(files, capsys):
    assert quorum(*files, "--temperature", 300, "--json", "no/such/folder/out.json") == 2
    captured = capsys.readouterr()
    assert captured.out == "" and "cannot be written" in captured.err


def test_help_is_light():
    code = (
        "import sys\n"
        "from quorum_md.cli import main\n"
        "try:\n    main(['reweight', '--help'])\n"
        "except SystemExit:\n    pass\n"
        "assert not {'numpy', 'torch', 'scipy'} & set(sys.modules)\n"
    )
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True)
    assert done.returncode == 0, done.stderr
    assert "quorum reweight --input input.xml" in done.stdout
    assert len(done.stdout.splitlines()) < 70


def test_write_atomically(tmp_path):
    path = tmp_path / "a.txt"
    write_atomically(path, "α\n")
    assert path.read_bytes() == b"\xce\xb1\n"
    path.chmod(0o640)
    write_atomically(path, b"\x00")
    assert path.read_bytes() == b"\x00" and path.stat().st_mode & 0o777 == 0o640
    (tmp_path / "link").symlink_to(path)
    write_atomically(tmp_path / "link", "through")
    assert path.read_text() == "through" and (tmp_path / "link").is_symlink()
    with pytest.raises(QuorumError, match="cannot be written"):
        write_atomically(tmp_path / "none" / "b", "x")
    with pytest.raises(TypeError):
        write_atomically(path, 3)
    assert path.read_text() == "through"
    assert sorted(p.name for p in tmp_path.iterdir()) == ["a.txt", "link"]


def test_the_run_in_a_folder_is_found(files, capsys):
    """An input without its output, and logs of other programs, do not count as runs."""
    Path("other.xml").write_text(Path("input.xml").read_text().replace("'out'", "'none'"))
    Path("build.log").write_text("gcc: done\n")
    assert quorum("--observable", "volume") == 0
    captured = capsys.readouterr()
    assert captured.err == "run: input.xml\n" and "volume/Å³" in captured.out
    frame = '1\nProperties=species:S:1:pos:R:3 energy_ensemble="1 2"\nW 0 0 0\n'
    Path("scored.extxyz").write_text(frame)
    assert quorum() == 2
    said = "error: this folder has 2 runs; name one of input.xml, scored.extxyz\n"
    assert capsys.readouterr().err == said
    Path("input.xml").unlink()
    Path("scored.extxyz").unlink()
    assert quorum() == 2
    assert "this folder has no run; give its LAMMPS log" in capsys.readouterr().err
