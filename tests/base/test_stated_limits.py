"""Absurd counts and decimal commas in lists are refused before any work."""

import re
from pathlib import Path

import pytest
from ase.build import bulk

from quorum_md.base import checks
from quorum_md.cli import main
from quorum_md.cli.reweight import stated_cell
from quorum_md.errors import QuorumError
from quorum_md.exchange.input import read_remd
from quorum_md.learning.averages.input import read_learn
from quorum_md.magnetism import read_couplings
from quorum_md.pinning.input import read_pin
from quorum_md.structures.read import read_frames

ROOT = Path(__file__).parents[2]
READERS = {"run.toml": read_remd, "pin.toml": read_pin, "learn.toml": read_learn}
DATA = """copper

{atoms} atoms
{types} atom types
0 5 xlo xhi
0 5 ylo yhi
0 5 zlo zhi

Masses

1 63.546

Atoms # atomic

1 1 0 0 0
"""


@pytest.fixture(autouse=True)
def folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    bulk("Fe", "bcc", 2.866, cubic=True).write("cell.xyz")
    Path("fe.dat").write_text("2.482 16\n2.866 14\n")


def read(name, table, lines):
    """The settings of a template, in which `lines` replace the keys of the same names."""
    text = (ROOT / "inputs" / "runs" / name).read_text()
    before, head, rest = re.split(rf"(?m)^(\[{table}\].*\n)", text + f"\n[{table}]\n", maxsplit=1)
    keys = re.findall(r"(?m)^\w+", lines)
    if table == "state":
        keys += ["temperatures_K", "lowest_K", "highest_K", "n"]
    for key in keys:
        rest = re.sub(rf"\A((?:[^\[\n].*\n|\n)*?){key} *=.*\n", r"\1", rest)
    Path(name).write_text(f"{before}{head}{lines}\n{rest.removesuffix(f'[{table}]' + chr(10))}")
    return READERS[name](name).settings


@pytest.mark.parametrize(
    ("name", "table", "lines", "message"),
    [
        ("run.toml", "state", "lowest_K = 300\nhighest_K = 900\nn = 1000000", "n: got 1000000"),
        ("run.toml", "state", f"temperatures_K = {[*range(1, 2002)]}", "got 2001 states"),
        ("run.toml", "exchange", "per_attempt = 1000000000", "per_attempt = 1000000000"),
        ("pin.toml", "box", "atoms = 1e12", "atoms: got 1000000000000"),
        ("pin.toml", "box", "aspect = 1e308", "aspect: got 1e"),
        ("learn.toml", "dft", "k_points = [1000, 1000, 1000]", "k_points: got 1000000000 points"),
        ("learn.toml", "dft", "atoms = 100000", "atoms: got 100000"),
        ("learn.toml", "dft", "check_atoms = 100000", "check_atoms: got"),
        ("learn.toml", "dft", "at_once = 100000", "at_once: got"),
        ("learn.toml", "structure", "atoms = 1e9", "atoms: got 1000000000"),
        ("learn.toml", "committee", "members = 1e9", "members: got"),
        ("learn.toml", "run", "ranks = 1e9", "ranks: got"),
    ],
    ids=lambda value: value[:24],
)
def test_counts_in_run_files(name, table, lines, message):
    with pytest.raises(QuorumError, match=f"{message}.*expected at most"):
        read(name, table, lines)


@pytest.mark.parametrize(
    ("words", "message"),
    [
        ("remd --plan --range 300 900 --atoms 100 --replicas 1e9", "1000000000 replicas"),
        ("remd --plan --range 300 900 --heat-capacity 1e20", "replicas"),
        ("curie fe.dat --structure cell.xyz --spins 1e9", "--spins"),
        ("curie fe.dat --structure cell.xyz --measurements 1e12", "--measurements"),
        ("plot a.json -o a.png --width 83000", "--width"),
        ("fit cell.xyz -o a.pt --threads 1e6", "--threads"),
    ],
)
def test_counts_in_options(words, message, capsys):
    assert main(words.split()) == 2
    assert re.search(f"{message}.*expected at most", capsys.readouterr().err)


@pytest.mark.parametrize("name", ["n_members", "n_radial", "n_alchemical", "n_mixed", "n_hidden"])
def test_sizes_of_a_fit(name):
    from quorum_md.models.density.fit import FitOptions

    with pytest.raises(QuorumError, match="got 1000000, expected at most"):
        FitOptions(**{name: 10**6})


@pytest.mark.parametrize(
    ("atoms", "types", "message"),
    [
        (1, 10**9, "1000000000 atom types"),
        (10**9, 1, "1000000000 atoms"),
        (1, 5000, "2 … 5000"),
    ],
)
def test_counts_in_a_data_file(atoms, types, message):
    Path("many.data").write_text(DATA.format(atoms=atoms, types=types))
    with pytest.raises(QuorumError, match=message):
        read_frames("many.data")


@pytest.mark.parametrize(
    ("rows", "lattice_A", "message"),
    [
        ("248.2 16\n286.6 14", 2.866, "got 286.6 Å"),
        ("2482 16", 2.866, "got 2482 Å"),
        ("-2.482 16", 2.866, "above 0"),
        ("2.482 16\n50 1", 0.2866, "couplings .* at most"),
    ],
)
def test_distances_of_couplings(rows, lattice_A, message):
    Path("far.dat").write_text(rows)
    with pytest.raises(QuorumError, match=message):
        read_couplings(["far.dat"], bulk("Fe", "bcc", lattice_A, cubic=True))


def test_each_pair_gets_the_row_of_its_distance():
    Path("mixed.dat").write_text("4.053 1\n2.482 16\n2.866 14\n")
    couplings = read_couplings(["mixed.dat"], bulk("Fe", "bcc", 2.866))
    meV = sorted(round(1e3 * value) for value in couplings.tensors_eV[0, :, 0, 0])
    assert meV == [1] * 12 + [14] * 6 + [16] * 8


def test_the_manual_states_every_limit():
    page = (ROOT / "docs" / "reference" / "limits.md").read_text()
    stated = [int(text.replace(" ", "")) for text in re.findall(r"(?m)\| ([\d ]+) \|$", page)]
    limits = [x for name, x in vars(checks).items() if name.isupper() and name[0] != "_"]
    assert sorted(stated) == sorted(limits)


@pytest.mark.parametrize(
    ("name", "table", "line", "meant"),
    [
        ("run.toml", "state", "temperatures_K = [600, 660,5, 726]", "660.5"),
        ("run.toml", "state", "temperatures_K = [600,660,5,726]", "660.5"),
        ("run.toml", "state", 'temperatures_K = "600,660,5,726"', "660.5"),
        ("run.toml", "state", "temperatures_K = [\n 600, # [K]\n 660,5,\n]", "660.5"),
        ("run.toml", "state", "temperatures_K = [900, 1,200]", "1200"),
        ("run.toml", "state", "temperatures_K = [660,125, 700]", "660.125"),
        ("run.toml", "state", "temperatures_K = [1, 2, 3]\npressure_GPa = [-0,5, 1]", "-0.5"),
        ("run.toml", "state", "temperatures_K = [1, 2, 3]\nvariables = {k = [1, 2,5]}", "2.5"),
        ("pin.toml", "state", "temperatures_K = [92,2]", "92.2"),
        ("pin.toml", "liquid", "fractions = [0,1, 1]", "0.1"),
        ("pin.toml", "liquid", "temperatures_K = [[90], [84, 88,5]]", "88.5"),
        ("pin.toml", "pin", "control_kappas = [2,5, 4]", "2.5"),
        ("learn.toml", "average", "temperatures_k = [293,15]", "293.15"),
    ],
)
def test_a_decimal_comma_in_a_list_is_refused(name, table, line, meant):
    with pytest.raises(QuorumError, match=f"one number or two; write {meant},"):
        read(name, table, line)


@pytest.mark.parametrize(
    ("written", "kelvins"),
    [
        ("[600, 660.5, 726] # not [600, 660,5]", (600, 660.5, 726)),
        ("[600,660,726]", (600, 660, 726)),
        ("[600,660, 726]", (600, 660, 726)),
        ("[900,750,600]", (900, 750, 600)),
        ("[20,30,40]", (20, 30, 40)),
        ("[600.5,5, 7e+2,8]", (600.5, 5, 700, 8)),
        ("[660, 5]", (660, 5)),
        ('"600; 660,5"', (600, 660.5)),
    ],
)
def test_clear_lists_are_taken(written, kelvins):
    settings = read("run.toml", "state", f"temperatures_K = {written}")
    assert settings.states.temperatures_K == kelvins


def test_whole_numbers_have_no_decimal_comma():
    assert read("learn.toml", "dft", "k_points = [8,4, 4]").dft.k_points == (8, 4, 4)


@pytest.mark.parametrize(
    ("words", "cell"),
    [
        ("3,6 3,6 3,6", [3.6, 3.6, 3.6]),
        ("3,6, 4, 5,25", [3.6, 4, 5.25]),
        ("3,4,5", [3, 4, 5]),
        ("3.5,4.5,5 90,90,120", [3.5, 4.5, 5, 90, 90, 120]),
        ("3,4,5,90,90,60", [3, 4, 5, 90, 90, 60]),
    ],
)
def test_commas_in_a_cell(words, cell):
    assert stated_cell(words.split()) == cell


def test_a_cell_with_nothing_but_commas_is_refused():
    with pytest.raises(QuorumError, match="blanks"):
        stated_cell(["3,6,3,6,3,6"])


def test_check_shows_the_temperatures(capsys):
    assert main(["new", "remd"]) == 0
    read("run.toml", "state", "temperatures_K = [726, 600, 660.5]")
    assert main(["remd", "run.toml", "--check"]) == 0
    assert "temperatures: 600, 660.5, 726 K" in capsys.readouterr().out
