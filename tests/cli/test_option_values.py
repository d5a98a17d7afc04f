"""Options of the commands take values as people type them."""

import argparse

import pytest

from quorum_md.base.checks import nearest
from quorum_md.cli import COMMANDS, main, parser_of
from quorum_md.cli.values import KELVIN, BadValue, take_clear_values

BASELINE = "baseline a b -o c --sigma"
ELECTRONS = "electrons a b -o c --temperature"
SAME = [
    ("reweight l --temperature 300", "reweight l --temperature 300K"),
    ("reweight l --at-temperature 300 350.5", "reweight l --at-temperature 300,0 350,5"),
    ("reweight l --discard 0.1", "reweight l --discard 0,1"),
    ("reweight l --discard auto", "reweight l --discard Auto"),
    ("reweight l --timestep 2", "reweight l --timestep 2fs"),
    ("reweight l --timestep 2", "reweight l --timestep 0.002ps"),
    ("reweight l --elements Nb Mo", "reweight l --elements nb MO"),
    ("reweight l --elements Nb Mo", "reweight l --elements nb,mo"),
    ("reweight l --observable rdf:Nb-Mo", "reweight l --observable RDF:Nb-Mo"),
    ("reweight l --observable Volume", "reweight l --observable Volume"),
    ("curie l --magnetic Fe Co", "curie l --magnetic fe 27"),
    ("curie l --range 900 1200", "curie l --range 1200 900K"),
    ("remd --plan --range 300 1200 --atoms 1000", "remd --plan --range 1.200,0 3e2 --atoms 1e3"),
    (f"{BASELINE} 0.5 --offsets Nb=-9.1,W=2.0", f"{BASELINE} 0,5 --offsets nb=-9,1;W=2"),
    (f"{ELECTRONS} 1e4 --valence Al=3.0", f"{ELECTRONS} 10_000K --valence al=3"),
    ("pin analyse p --stress 0.1", "pin analyse p --stress 1kbar"),
    ("i-pi a.xml --wait inf", "i-pi a.xml --wait inf"),
]


def parsed(words):
    command, *arguments = words if isinstance(words, list) else words.split()
    return vars(parser_of(command).parse_args(arguments))


@pytest.mark.parametrize(("plain", "typed"), SAME, ids=[typed for _, typed in SAME])
def test_clear_values(plain, typed):
    assert parsed(typed) == parsed(plain)


@pytest.mark.parametrize(
    ("words", "message"),
    [
        ("reweight l --temperature 3k", 'got "3k", expected a number of K'),
        ("reweight l --at-pressure 0.1 1100 bar", '"1100 bar", expected one word; write 1100bar'),
        ("reweight l --at-pressure -5 bar", "write --at-pressure=-5bar"),
        ("reweight l --temperature=300 K", "write 300K"),
        ("reweight l --discard atuo", 'got "atuo", expected "auto", a number of rows'),
        ("reweight l --at-pressure 1 K", 'got "K", expected a number of GPa'),
        ("reweight l --temperature nan", 'got "nan", expected a number of K'),
        ("reweight l --at-temperature 300,350", "may be 300350 or 300.350 or 300 350"),
        ("reweight l --elements nb mx", "--elements: 'mx' is not an element"),
        ("reweight $NO_SUCH_VARIABLE/l", "the variable NO_SUCH_VARIABLE is not set"),
        ("curie l --magnetic fee", "--magnetic: 'fee' is not an element"),
        ("curie l --range 300 300", "--range: got 300 twice"),
        ("fit d -o m --members 2.5", 'got "2.5", expected a whole number'),
        ("baseline a b -o c --sigma 1 --offsets xx=1", "'xx' is not an element"),
        ("baseline a b -o c --sigma 1 --offsets Nb=1,nb=2", "each element once"),
    ],
)
def test_other_values_are_one_sentence(words, message, capsys):
    with pytest.raises(BadValue) as error:
        parsed(words)
    assert message in str(error.value) and "\n" not in str(error.value)
    assert main(words.split()) == 2
    assert capsys.readouterr().err == f"error: {error.value}\n"


def test_paths_that_a_shell_leaves_as_they_are(monkeypatch):
    """~ and $VARIABLE are expanded where a shell leaves them: after "=" and in quotes."""
    monkeypatch.setenv("HOME", "/home/ada")
    monkeypatch.setenv("SCRATCH", "/scratch")
    args = parsed(["view", "$SCRATCH/a.xyz", "--model=~/a.pt", "-o", "${SCRATCH}/v.html"])
    assert args["structures"] == "/scratch/a.xyz" and args["output"] == "/scratch/v.html"
    assert args["model"] == "/home/ada/a.pt"
    args = parsed(["score", "a", "--models", "~/a.pt ~/b.pt", "-o", "~/c"])
    assert args["models"] == ["/home/ada/a.pt /home/ada/b.pt"] and args["output"] == "/home/ada/c"
    # labels may hold formulas, and are left alone
    assert parsed(["plot", "a", "-o", "b", "--against", "$T$ / K"])["against"] == "$T$ / K"


UNITS_IN_HELP = {"K": "K", "FS": "fs", "Å": "Å", "GPA": "GPa", "EV": "eV", "S": "s"}


@pytest.mark.parametrize("command", COMMANDS)
def test_a_number_takes_the_unit_that_its_help_shows(command):
    """If this fails, give the option its type from cli/values.py: `type=KELVIN`."""
    for action in parser_of(command, all_options=True)._actions:
        if getattr(action.type, "kind", None) is float and action.metavar in UNITS_IN_HELP:
            assert action.type(f"2 {UNITS_IN_HELP[action.metavar]}") == 2


def test_the_help_of_an_option_does_not_decide_what_it_takes():
    parser = argparse.ArgumentParser()
    parser.add_argument("--hot", type=KELVIN, metavar="T")
    parser.add_argument("--members", type=int, metavar="K")
    take_clear_values(parser)
    assert parser.parse_args(["--hot", "300K"]).hot == 300
    with pytest.raises(BadValue, match="--members"):
        parser.parse_args(["--members", "32K"])


@pytest.mark.parametrize(
    ("words", "advice"),
    [
        ("verify log --no-tielines", '--no-tielines; did you mean "--no-tie-lines"?'),
        ("reweight log --observabel=vol", '--observabel; did you mean "--observable"?'),
        ("pin run pin.toml --onyl solid", '--onyl; did you mean "--only"?'),
        ("reweight log --zzz 3", "--zzz 3"),
    ],
)
def test_a_misspelt_option_gets_the_nearest(words, advice, capsys):
    with pytest.raises(SystemExit, match="2"):
        main(words.split())
    assert capsys.readouterr().err.endswith(f"unrecognized arguments: {advice}\n")


def test_a_word_between_two_known_ones_gets_both():
    known = "molecule", "molecular", "melt"
    assert nearest("moleculer", known) == 'did you mean "molecule" or "molecular"?'
    assert nearest("molcule", known) == 'did you mean "molecule"?'
