"""Values as people type them: what is clear is taken, what has two readings is refused."""

from collections.abc import Sequence
from typing import Literal

import numpy as np
import pytest

from quorum_md.base.elements import formula
from quorum_md.base.values import Element, FilePath, convert, unit_of
from quorum_md.errors import QuorumError

NUMBERS = [
    *[("5.5", "", 5.5), ("5,5", "", 5.5), (",5", "", 0.5), ("0,500", "", 0.5), ("−5", "", -5.0)],
    *[("1e3", "", 1000.0), ("1,5e3", "", 1500.0), ("1d3", "", 1000.0), ("1_000", "", 1000.0)],
    *[("1.000,5", "", 1000.5), ("1,000.5", "", 1000.5), ("1 000,5", "", 1000.5)],
    *[
        ("1'000", "", 1000.0),
        ("1.000.000", "", 1e6),
        ("1.000", "", 1.0),
        ("1234,567", "", 1234.567),
    ],
    *[("300K", "K", 300.0), ("300 Kelvin", "K", 300.0), ("5 Å", "A", 5.0), ("5 A\u030a", "A", 5.0)],
    *[
        ("0.55 nm", "A", 5.5),
        ("0.5 ps", "fs", 500.0),
        ("1 kbar", "GPa", 0.1),
        ("2 steps", "steps", 2),
    ],
]


@pytest.mark.parametrize(("text", "unit", "value"), NUMBERS)
def test_numbers(text, unit, value):
    assert convert(float, text, unit) == value
    assert convert(float | None, f" {text}\u00a0", unit) == value


@pytest.mark.parametrize(
    ("text", "unit", "words"),
    [
        ("1,000", "", 'got "1,000", which may be 1000 or 1.000 or 1 000; write'),
        ("300,400,500", "K", "may be 300400500 or 300 400 500"),
        ("3k", "K", 'got "3k", expected a number of K'),
        ("27 °C", "K", "expected a number of K"),
        ("5 MeV", "eV", "expected a number of eV"),
        ("5 K", "A", "expected a number of Å"),
        ("5 Å", "", 'got "5 Å", expected a number'),
        *[(text, "", "expected a number") for text in ("", "five", "5-6", "4,5,6", "10³", "- 5")],
        *[(text, "", "expected a number") for text in ("nan", "inf", "1e999", "0x10", "1.2.3")],
    ],
)
def test_texts_that_are_not_clear_numbers(text, unit, words):
    with pytest.raises(QuorumError) as error:
        convert(float, text, unit)
    assert words in str(error.value) and "\n" not in str(error.value)


def test_whole_numbers():
    for value in (2, 2.0, "2", "2.0", "2,0", np.int64(2), np.float64(2.0)):
        number = convert(int, value)
        assert number == 2 and type(number) is int
    assert convert(int, 2**70) == 2**70 == convert(int, str(2**70))
    for value in (2.5, "2.5", True, "two", None, [2], float("nan"), 1e30):
        with pytest.raises(QuorumError, match="expected a whole number"):
            convert(int, value)


def test_lists():
    numbers = tuple[float, ...]
    for value in (
        [600, "700,5"],
        "600 700,5",
        "600; 700,5",
        "600 K, 700.5 K",
        np.array([600, 700.5]),
    ):
        assert convert(numbers, value, "K") == (600.0, 700.5)
    assert convert(numbers, 600) == (600.0,) == convert(numbers, "600")
    assert convert(tuple[str, ...], "-sf omp") == ("-sf", "omp")
    pair = tuple[float, float] | None
    for value in ("1-5", "1,5", "(1, 5)", "1 ps – 5 ps", "1 5"):
        assert convert(pair, value, "ps") == (1.0, 5.0)
    with pytest.raises(QuorumError, match="expected 2 values, each a number of ps"):
        convert(pair, [1, 2, 3], "ps")
    with pytest.raises(QuorumError, match="expected a list, each a list, each a number"):
        convert(tuple[tuple[float, ...], ...], [90.0])
    with pytest.raises(QuorumError, match="may be 600 5 or 600.5"):
        convert(numbers, "600,5")
    with pytest.raises(QuorumError, match="got nan, expected a number"):
        convert(float | None, float("nan"))
    # a number, or several
    lags = int | Sequence[int]
    assert convert(lags, "32") == 32 and convert(lags, "10,100") == (10, 100)


def test_words():
    for text in ("yes", "True", "on", 1, True):
        assert convert(bool, text) is True
    for text in ("no", "FALSE", "off", 0, False):
        assert convert(bool, text) is False
    with pytest.raises(QuorumError, match='got "maybe", expected true or false'):
        convert(bool, "maybe")
    find = tuple[float, ...] | Literal["find"]
    assert convert(find, "Find") == "find" and convert(find, "92.2") == (92.2,)


def test_elements_in_any_letter_case():
    for value in (["nb", "MO", "Ta"], "nb mo ta", "Nb,Mo,Ta", "Nb-Mo-Ta", [41, "42", "73"]):
        assert convert(tuple[Element, ...], value) == ("Nb", "Mo", "Ta")
    assert convert(dict[Element, float], {"nb": 0.5, "W": "0,5"}) == {"Nb": 0.5, "W": 0.5}
    for wrong in ("Xy", "Nb-Mo", "NbMo", "1.5"):
        with pytest.raises(QuorumError, match=f"'{wrong}' is not an element"):
            convert(tuple[Element, ...], ["Nb", wrong])
    with pytest.raises(QuorumError, match="got nb, Nb, expected each of them once"):
        convert(dict[Element, float], {"nb": 0.5, "Nb": 0.5})


def test_formulas_in_any_letter_case():
    for text in ("GaAs", "gaas", "GAAS"):
        assert formula(text) == "GaAs"
    # silicon, not sulfur iodide; cadmium, not darmstadtium; a formula with its capitals stays
    kept = {"si": "Si", "cds": "CdS", "inp": "InP", "caf2": "CaF2", "SI": "SI", "CO": "CO"}
    kept |= {"Nacl": "NaCl", "Cos": "CoS", "Hno3": "HNO3"}
    assert {text: formula(text) for text in kept} == kept
    assert formula("SI", single=True) == "Si"
    for text in ("xyz", "co" * 100, "Nal", "Cal2"):  # an l for the I of iodides
        with pytest.raises(QuorumError, match="is not a chemical formula"):
            formula(text)


def test_paths(tmp_path, monkeypatch):
    monkeypatch.setenv("HOME", "/home/ada")
    monkeypatch.setenv("SCRATCH", "/scratch")
    monkeypatch.delenv("NOWHERE", raising=False)
    monkeypatch.chdir(tmp_path)
    for text in ("~/a.pt", "$HOME/a.pt", "${HOME}/a.pt"):
        assert convert(FilePath, text) == "/home/ada/a.pt"
    assert convert(FilePath, "$SCRATCH/$SCRATCH") == "/scratch//scratch"
    assert convert(FilePath, "~/a.pt ~/b.pt") == "/home/ada/a.pt /home/ada/b.pt"
    for text in ("a.pt", "a~b", "a ~b", "costs 5$", "a/~/b", ""):
        assert convert(FilePath, text) == text
    with pytest.raises(QuorumError, match="the variable NOWHERE is not set"):
        convert(FilePath, "${NOWHERE}/a.pt")
    with pytest.raises(QuorumError, match="there is no user nobody_here"):
        convert(FilePath, "~nobody_here/a.pt")
    (tmp_path / "$NOWHERE").write_text("")
    assert convert(FilePath, "$NOWHERE") == "$NOWHERE"


def test_units_of_names():
    names = ("cutoff_A", "temperatures_K", "production_steps", "n", "A", "atom_style")
    assert [unit_of(name) for name in names] == ["A", "K", "steps", "", "", ""]
