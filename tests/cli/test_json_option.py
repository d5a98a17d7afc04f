"""--json is the same in every command: to a file, or without one to the terminal."""

from pathlib import Path

import pytest
from ase.build import bulk

from quorum_md.cli import COMMANDS, main, parser_of

INPUTS = {
    "check": "model s.xyz",
    "combine": "a a.json",
    "curie": "exchange.out",
    "cv": "plumed.dat s.xyz",
    "fit": "data.xyz -o m.pt",
    "free-energy": "log",
    "learn": "learn.toml",
    "phases": "phases.toml",
    "pin": "analyse folder",
    "reweight": "log",
    "transport": "log",
    "tune": "model log --target vol=1 -o m.pt",
    "verify": "log",
}
FORMS = {
    "": None,
    "--json": "-",
    "--json -": "-",
    "--json out.json": "out.json",
    "--json=out": "out",
    "--json --discard 0": "-",
}


def test_no_command_is_left_out():
    assert {x for x in COMMANDS if "--json" in parser_of(x).format_help()} <= INPUTS.keys()


@pytest.mark.parametrize("command", INPUTS)
def test_forms(command, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    for form, target in FORMS.items():
        args, _ = parser_of(command).parse_known_args(f"{INPUTS[command]} {form}".split())
        assert args.json == target, form


@pytest.mark.parametrize("structure", ["s.xyz", "ase.json"])
def test_an_input_that_follows_by_mistake_is_not_replaced(structure, tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    bulk("Nb").write(structure)
    before = Path(structure).read_bytes()
    assert main(["check", "nbmotaw", "--json", structure]) == 2
    assert structure in capsys.readouterr().err and Path(structure).read_bytes() == before
