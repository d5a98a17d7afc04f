"""``--help`` of every command: fits a screen, has an example, loads nothing heavy."""

import os
import re
import subprocess
import sys

import pytest

from quorum_md.cli import COMMANDS, leave_working_folder, main, parser_of


@pytest.mark.parametrize("command", ["", *COMMANDS])
def test_help(command, monkeypatch, capsys):
    monkeypatch.setenv("COLUMNS", "92")
    code = (
        "import sys\n"
        "from quorum_md.cli import main\n"
        "try:\n"
        f"    main([*{command.split()!r}, '--help'])\n"
        "except SystemExit as leave:\n"
        "    assert leave.code == 0\n"
        "heavy = {'torch', 'ipi', 'ase', 'matplotlib', 'lammps', 'scipy'} & set(sys.modules)\n"
        "assert not heavy, heavy\n"
    )
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True)
    assert done.returncode == 0, done.stderr
    assert "xample" in done.stdout.lower()
    assert len(done.stdout.splitlines()) < 40
    if "--help-all" in done.stdout:
        assert main([command, "--help-all"]) == 0
        assert len(capsys.readouterr().out) > len(done.stdout)


def test_the_ways_in_come_first_and_are_commands(capsys):
    assert main(["--help"]) == 0
    _, ways, commands = capsys.readouterr().out.split("\n\n")
    examples = re.findall(r"quorum (\S+) ([^&\n]+)", ways)
    assert {name for name, _ in examples} == {"reweight", "new", "phases"}
    for name, arguments in examples:
        parser_of(name).parse_args(arguments.split())
    (line,) = re.findall(r"^  phases .+", commands, flags=re.M)
    assert all(words in line for words in ("melting points", "DFT", "foundation model"))


def test_unknown_command_and_version():
    run = [sys.executable, "-m", "quorum_md.cli"]
    done = subprocess.run([*run, "frobnicate"], capture_output=True, text=True)
    assert done.returncode == 2 and "no such command" in done.stderr
    done = subprocess.run([*run, "--version"], capture_output=True, text=True)
    assert done.stdout.startswith("quorum-md ")


@pytest.mark.parametrize("named", [False, True])
def test_modules_of_the_working_folder(named, tmp_path, monkeypatch):
    """Modules of the working folder are found only if PYTHONPATH names it."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("PYTHONPATH", str(tmp_path) if named else os.pathsep)
    monkeypatch.setattr(sys, "path", [str(tmp_path), *sys.path])
    leave_working_folder()
    assert (str(tmp_path) in sys.path) == named
    assert os.environ["PYTHONPATH"] == (str(tmp_path) if named else "")
