"""Outputs of all commands: none destroys an input or other data, or leaves a part behind.

The parsers say which options name outputs, so that a new one is tested as well.
"""

import argparse
import json
import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

import ase.io
import numpy as np
import pytest
from ase import Atoms
from ase.build import bulk
from ase.calculators.singlepoint import SinglePointCalculator

import quorum_md.cli.start
from ipi_like import INPUT, harmonic_run, write_run
from quorum_md import figures
from quorum_md.base.outputs import FigureFile, OutputFile, ReportFile, TrainingFile, check_outputs
from quorum_md.cli import COMMANDS, main, parser_of, write_report
from quorum_md.errors import QuorumError
from quorum_md.models.density.training import Kept
from quorum_md.runs.ipi import load_run
from quorum_md.runs.records import write_records

SHIPPED = Path(quorum_md.__file__).parent / "data" / "nbmotaw.pt"
DATA = "what cost a week to compute\n"


def parsers():
    """Yield the words that begin each command, with its options."""
    for command in COMMANDS:
        parser = parser_of(command, all_options=True)
        steps = [a for a in parser._actions if isinstance(a, argparse._SubParsersAction)]
        if not steps:
            yield [command], parser._actions
        for name, step in steps[0].choices.items() if steps else ():
            yield [command, name], step._actions


def is_output(action):
    kind = getattr(action.type, "kind", None)
    return isinstance(kind, type) and issubclass(kind, OutputFile)


def value_of(action, path):
    """Words for an option or a positional argument, with this path if it takes a text."""
    word = "1" if action.type.kind in (int, float) else str(path)
    word = "Al=3" if "=" in str(action.metavar) else word
    return [*action.option_strings[:1], word]


# words of the command and the inputs that it needs, option under test, its type
CASES = [
    pytest.param([*words, *needed], action, id=" ".join([*words, action.option_strings[-1]]))
    for words, actions in parsers()
    for action in actions
    if is_output(action)
    for needed in [
        [
            word
            for other in actions
            if other is not action and (other.required or not other.option_strings)
            for word in value_of(other, f"new{len(other.dest)}.pt" if is_output(other) else "data")
        ]
    ]
]


def test_no_output_is_forgotten():
    """Every option that writes a file has a type of `outputs`; no command writes by itself."""
    assert len(CASES) > 20
    for words, actions in parsers():
        for action in actions:
            writes = re.match("write|draw|figure|numbers|file to write|[.]png", action.help or "")
            if writes and action.nargs != 0 and action.type.kind is not int:
                assert is_output(action), (words, action.option_strings)
    modules = set(Path(quorum_md.cli.__file__).parent.glob("*.py"))
    for module in modules - {Path(quorum_md.cli.start.__file__)}:  # it writes inputs
        text = module.read_text()
        assert not re.search(r'write_atomically|write_text|write_bytes|open\(.*"[wax]b?"', text)


@pytest.fixture
def folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("data").write_text(DATA)
    Path("other.png").write_text(DATA)
    Path("link.png").symlink_to("data")
    Path("runs").mkdir()
    return tmp_path


def listing():
    """Every path below the working folder, and what changes when it is written."""
    stats = {path: path.lstat() for path in Path().rglob("*")}
    return {
        path: (status.st_ino, status.st_size, status.st_mtime_ns) for path, status in stats.items()
    }


def refused(capsys, *words):
    """Assert that a command fails and changes nothing; return its error message."""
    before = listing()
    assert main([*map(str, words)]) == 2
    error = capsys.readouterr().err
    assert error.startswith("error: ") and error.count("\n") == 1, error
    assert listing() == before
    return error


def test_a_formula_names_no_inputs_but_its_terms_do(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("old.png").touch()
    output = FigureFile("old.png")
    check_outputs({"formula": "2 * a ** 2", "plot": output})
    with pytest.raises(QuorumError, match="is also an input"):
        check_outputs({"files": ["a=old.png"], "plot": output})


@pytest.mark.parametrize("words, action", CASES)
def test_what_an_output_must_not_be(folder, capsys, words, action):
    """Inputs by any name, other data and unwritable paths are refused before any work."""
    option = action.option_strings[0]
    for name in ("data", "./runs/../data", folder / "data", "link.png"):
        assert "is also an input" in refused(capsys, *words, option, name)
    assert "already holds something other than" in refused(capsys, *words, option, "other.png")
    assert "its folder does not exist" in refused(capsys, *words, option, "none/new.png")
    assert "is a folder" in refused(capsys, *words, option, "runs")
    assert Path("data").read_text() == Path("other.png").read_text() == DATA


def test_two_outputs_are_two_files(folder, capsys):
    for second in ("new.dat", "runs/../new.dat"):
        error = refused(capsys, "reweight", "data", "--table", "new.dat", "--json", second)
        assert "is named for two outputs" in error


def test_files_beside_an_output(folder, capsys):
    """Side files are protected too: a figure's table, figures by temperature, a fit's state."""
    for name, *words in (
        ("a.png.dat", "plot", "data", "-o", "a.png"),
        ("a-310K.png", "reweight", "data", "--plot", "a.png", "--at-temperature", 300, 310),
        ("a.pt.training", "fit", "data", "-o", "a.pt"),
    ):
        Path(name).write_text(DATA)
        assert f"{name}: already holds something other than" in refused(capsys, *words)
    Path("a.pt.training").unlink()
    Kept(Path("a.pt.training"), "digest").save(epochs=1)
    TrainingFile("a.pt.training").check()


def test_names_within_other_words(folder, capsys):
    """Inputs are recognised in quotes, patterns and "file:function", and as shipped models."""
    os.rename("data", "a.pt")
    for inputs in (["score", "x", "--models", "a.pt b.pt"], ["score", "x", "--models", "*.pt"],
                   ["select", "x", "-n", "1", "--bias", "a.pt:bias"]):  # fmt: skip
        assert "is also an input" in refused(capsys, *inputs, "-o", "a.pt")
    assert "is also an input" in refused(capsys, "import", "nbmotaw", "--member", 1, "-o", SHIPPED)


RUN = harmonic_run(400)
REFERENCE = Path(__file__).parents[1] / "order_parameters" / "reference"
CV = [str(REFERENCE / name) for name in ("envsim_zb_named.plumed.dat", "gaas.extxyz")]
PRESSURE = "<pressure units='bar'> 0 </pressure>"
REWEIGHT = "reweight --input input.xml --observable potential"
FILES = "--json a.json --table a.dat --record a.h5"


def scored_frames():
    """Frames with energies of members, as `quorum score` writes them."""
    for step in range(400):
        info = {"step": step, "driving_energy": RUN["potential"][step], "scored": "0"}
        info["energy_ensemble"] = RUN["energies"][step]
        side = RUN["volume"][step] ** (1 / 3)
        yield Atoms("Ar2", [[0, 0, 0], [side / 2] * 3], cell=[side] * 3, pbc=True, info=info)


@pytest.mark.parametrize(
    "words, outputs",
    [
        (f"{REWEIGHT} {FILES}", "a.json a.dat a.h5"),
        (f"{REWEIGHT} --at-temperature 300 310 --plot a.svg", "a-300K.svg a-310K.svg"),
        ("free-energy input.xml --json a.json", "a.json"),
        ("plot averages.json -o a.pdf", "a.pdf a.pdf.dat"),
        (f"cv {' '.join(CV)} --forces a.npz", "a.npz"),
        ("select run.extxyz --temperature 300 -n 2 -o a.extxyz", "a.extxyz"),
        ("score argon.extxyz --models MODEL -o a.extxyz", "a.extxyz"),
        ("view argon.extxyz --model MODEL -o a.html", "a.html"),
        ("import MODEL MODEL -o a.pt", "a.pt"),
    ],
)
def test_a_command_that_is_repeated(tmp_path, monkeypatch, argon_file, words, outputs):
    """A repeated command replaces its own results, also through a link, and writes nothing else."""
    monkeypatch.chdir(tmp_path)
    write_run(tmp_path, RUN, stride=1, committee_stride=1)
    Path("input.xml").write_text(INPUT.replace("<ensemble>", f"<ensemble>{PRESSURE}"))
    ase.io.write("run.extxyz", scored_frames())
    ase.io.write("argon.extxyz", bulk("Ar", "fcc", 5.3, cubic=True))
    assert main(["reweight", "--input", "input.xml", "--json", "averages.json"]) == 0
    before, names = set(os.listdir()), outputs.split()
    command = words.replace("MODEL", str(argon_file)).split()
    assert main(command) == 0
    assert set(os.listdir()) - before == set(names)
    first = listing()
    for name in names:
        os.rename(name, f"first-{name}")
        Path(name).symlink_to(f"first-{name}")
    assert main(command) == 0
    for name in names:
        assert Path(name).is_symlink() and Path(f"first-{name}").stat().st_size > 100
        assert words.startswith("score") or listing()[Path(f"first-{name}")] != first[Path(name)]


def test_labels_are_data(tmp_path, monkeypatch, capsys):
    """`quorum select` does not write over its own structures once they have energies, or notes."""
    monkeypatch.chdir(tmp_path)
    ase.io.write("run.extxyz", scored_frames())
    command = ["select", "run.extxyz", "--temperature", "300", "-n", "2", "-o", "next.extxyz"]
    assert main(command) == 0
    chosen = ase.io.read("next.extxyz", ":")
    noted = [atoms.copy() for atoms in chosen]
    noted[1].info["remark"] = "not converged"
    for atoms in chosen:
        atoms.calc = SinglePointCalculator(atoms, energy=-1.0, forces=np.zeros((2, 3)))
    for frames in (chosen, noted):
        ase.io.write("next.extxyz", frames)
        assert "structures of `quorum select` without labels" in refused(capsys, *command)


def test_a_fit_is_not_replaced_by_what_takes_minutes(tmp_path, argon_file, capsys, monkeypatch):
    monkeypatch.chdir(tmp_path)
    shutil.copy(SHIPPED, "fitted.pt")
    words = refused(capsys, "import", argon_file, "--member", 0, "-o", "fitted.pt")
    assert "something other than a model that quorum made from others" in words


def test_functions_that_write_keep_data(tmp_path):
    """Functions protect data too: they check again just before they write."""
    data = tmp_path / "data.extxyz"
    data.write_text(DATA)
    run = load_run(write_run(tmp_path, RUN)[0], input_path=tmp_path / "input.xml")
    for write in (
        lambda: write_records(data, [run]),
        lambda: figures.save(figures.new_figure(1, 1), data.with_suffix(".png")),
        lambda: write_report(str(data), {}),
    ):
        data.with_suffix(".png").write_text(DATA)
        with pytest.raises(QuorumError, match="already holds something other than"):
            write()
        assert data.read_text() == data.with_suffix(".png").read_text() == DATA


@pytest.mark.parametrize("place, words", [("runs", "its folder is"), ("old", "it is write")])
def test_places_without_permission(folder, capsys, monkeypatch, place, words):
    """Write-protected places are refused. `os.access` is faked, since root may write anywhere."""
    Path("runs/old").touch()
    monkeypatch.setattr(os, "access", lambda path, _: Path(path).name != place)
    assert words in refused(capsys, "reweight", "data", "--json", "runs/old")


LIMITED = """
import resource, sys
from quorum_md.cli import main
resource.setrlimit(resource.RLIMIT_FSIZE, (100, resource.RLIM_INFINITY))
print(*(main(words.split()) for words in sys.argv[1:]))
"""


def test_a_full_disk(tmp_path, monkeypatch, argon_file):
    """One sentence names the file, and an old result stays; a file that grows is continued."""
    monkeypatch.chdir(tmp_path)
    write_run(tmp_path, RUN, stride=1, committee_stride=1)
    ase.io.write("argon.extxyz", [bulk("Ar", "fcc", 5.3, cubic=True)] * 2)
    score = f"score argon.extxyz --models {argon_file} -o a.extxyz"
    assert main(f"{REWEIGHT} {FILES}".split()) == 0
    before = listing()
    commands = [f"{REWEIGHT} --{option}" for option in FILES.split("--")[1:]]
    # without -B Python itself writes compiled modules that are cut short
    code = [sys.executable, "-B", "-c", LIMITED, *commands, "new remd runs", score]
    done = subprocess.run(code, capture_output=True, text=True)
    assert done.stdout.endswith("2 2 2 2 2\n"), done.stderr
    errors = [line for line in done.stderr.splitlines() if line.startswith("error: ")]
    for error, name in zip(errors, ["a.json", "a.dat", "a.h5", "runs", "a.extxyz"], strict=True):
        assert error.startswith(f"error: {name}") and "cannot be written (" in error
    after = listing()
    assert after.pop(Path("a.extxyz"))[1] == 100 and not list(Path("runs").iterdir())
    assert after.keys() - before.keys() == {Path("runs")} and before.items() <= after.items()
    assert main(score.split()) == 0 and len(ase.io.read("a.extxyz", ":")) == 2


def test_a_command_that_fails_leaves_nothing(folder, argon_file, capsys):
    ase.io.write("nb.extxyz", bulk("Nb", cubic=True))
    for trajectory in ("nb.extxyz", "data"):  # an unknown element; no structures
        refused(capsys, "score", trajectory, "--models", argon_file, "-o", "scored.extxyz")


def test_a_report_without_results_may_be_replaced(tmp_path):
    for n in (1, 2):
        ReportFile(tmp_path / "a.json").write(json.dumps({"rounds": n}))
    assert json.loads((tmp_path / "a.json").read_text())["rounds"] == 2
