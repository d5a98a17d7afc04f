"""The input language: what is read, and the sentences for what is not."""

import re

import numpy as np
import pytest

from order_tools import damaged, program, structure
from quorum_md.errors import QuorumError
from quorum_md.order_parameters import PlumedInput, open_variables

CV = "cv: FCCUBIC SPECIES=1-108 SWITCH={CUBIC D_0=1.2 D_MAX=1.5} ALPHA=27 MEAN"


def statements(text):
    """Statements of any actions: those after one that only PLUMED knows are not checked."""
    found = program(f"METAD\n{text}").statements[1:]
    return [(s.label, s.action, tuple(s.words)) for s in found]


def value(text, name="cv.mean"):
    return program("UNITS NATURAL\n" + text).evaluate(structure("lj_liquid")).values[name]


def test_words():
    assert statements("a: RESTRAINT ARG=b AT=1 # KAPPA=3\n\n# b\nprint ARG=a.bias") == [
        ("a", "RESTRAINT", ("ARG=b", "AT=1")),
        ("", "PRINT", ("ARG=a.bias",)),
    ]
    assert statements("FCCUBIC LABEL=cv SWITCH={CUBIC D_0=1 D_MAX={2}}") == [
        ("cv", "FCCUBIC", ("SWITCH=CUBIC D_0=1 D_MAX={2}",))
    ]


def test_continuation_lines():
    text = """cv: FCCUBIC ...
      SPECIES=1-108  # all
      SWITCH={CUBIC
        D_0=1.2 D_MAX=1.5}

      MEAN
    ... END
    PRINT ARG=cv.mean"""
    expected = ("cv", "FCCUBIC", ("SPECIES=1-108", "SWITCH=CUBIC D_0=1.2 D_MAX=1.5", "MEAN"))
    for end in ("", "cv:"):
        assert statements(text.replace("END", end))[0] == expected
    found = statements("RESTRAINT ...\nARG=a AT=1\n... RESTRAINT\nFLUSH STRIDE=1")
    assert found[0] == ("", "RESTRAINT", ("ARG=a", "AT=1")) and len(found) == 2
    with pytest.raises(QuorumError, match=r"line 8: \[cv:\] \.\.\.: got 'x', expected nothing"):
        statements(text.replace("END", "x"))
    with pytest.raises(QuorumError, match="line 2: .* got the end of the file, expected a line"):
        statements("cv: FCCUBIC ...\nMEAN")
    with pytest.raises(QuorumError, match="line 2: .* braces: got an opening brace without"):
        statements("cv: FCCUBIC SWITCH={CUBIC\nD_0=1}")
    with pytest.raises(QuorumError, match="line 2: .* got a closing brace"):
        statements("cv: FCCUBIC SWITCH=CUBIC}")


@pytest.mark.parametrize(
    ("text", "sentence"),
    [
        (
            "{\n",
            r"line 1: \[braces\] {: got an opening brace alone, expected the name of an action",
        ),
        (
            "UNITS NATURAL\n{\ncv: Q6 SPECIES=1\n}",
            r"line 2: \[braces\] {: got an opening brace alone",
        ),
        ("...\n... X\n", r"line 2: \[\.\.\.\] \.\.\.: got 'X', expected nothing after the dots"),
    ],
)
def test_nothing_to_name(text, sentence):
    with pytest.raises(QuorumError, match=sentence):
        program(text)


def test_damaged_inputs_are_refused_in_a_sentence():
    for text in damaged(1, 2000):
        try:
            said = program(text).needs_kernel
        except QuorumError as error:
            said = str(error)
        assert "plumed.dat, line " in said or ": cannot be read" in said or not said


def test_what_opens_real_inputs(tmp_path, monkeypatch):
    """RESTART, GROUP, FLUSH and INCLUDE change no number; nothing is read after ENDPLUMED."""
    (tmp_path / "more.dat").write_text("UNITS NATURAL\ng: GROUP ATOMS=108-1:-1 SORT\n")
    text = f"RESTART\nINCLUDE FILE=more.dat\n{CV.replace('1-108', 'g')}\nFLUSH STRIDE=9\n"
    path = tmp_path / "plumed.dat"
    path.write_text(text + "ENDPLUMED\nINCLUDE {")
    found = open_variables(path).evaluate(structure("lj_liquid"))
    assert found.values["cv.mean"] == pytest.approx(value(CV), rel=1e-14)
    path.write_text("INCLUDE FILE=plumed.dat")
    monkeypatch.chdir(tmp_path)
    with pytest.raises(QuorumError, match=r"\[INCLUDE\] FILE: got 'FILE=plumed.dat', expected"):
        PlumedInput("plumed.dat")


def test_energies_of_the_potential_are_not_zero(tmp_path):
    """No backend gets the potential's energy, and PLUMED would take it for 0."""
    path = tmp_path / "plumed.dat"
    path.write_text("METAD ARG=x\ne: ENERGY\n")
    for backend in (None, "native", "plumed"):
        with pytest.raises(QuorumError, match=r"line 2: \[ENERGY\] ENERGY: got it, expected none"):
            open_variables(path, backend)


@pytest.mark.parametrize(
    ("group", "atoms"),
    [
        ("ATOMS=7,1-3", [7, 1, 2, 3]),
        ("ATOMS=7,1-3 SORT", [1, 2, 3, 7]),
        ("ATOMS=1-5,2 UNIQUE", [1, 2, 3, 4, 5]),
        ("ATOMS=9-1:-2 REMOVE=1,3,100", [9, 7, 5]),
    ],
)
def test_groups(group, atoms):
    text = f"UNITS NATURAL\ng: GROUP {group}\nall: COORDINATIONNUMBER SPECIES=@mdatoms R_0=0.3\n"
    text += "q: COORDINATIONNUMBER SPECIESA=g,20 SPECIESB=@mdatoms R_0=0.3"
    found = program(text).evaluate(structure("lj_liquid")).per_atom
    assert list(found["q"]) == [found["all"][atom - 1] for atom in [*atoms, 20]]


@pytest.mark.parametrize(
    "same",
    [
        "cv: fccubic species=1-108 Switch={CUBIC D_0=1.2 D_MAX=1.5} alpha=27 Mean",
        "FCCUBIC LABEL=cv SPECIES={1-50 51-108} SWITCH={CUBIC D_0=1.2 D_MAX=1.5} ALPHA=27 MEAN",
        "cv: FCCUBIC SPECIES=@mdatoms LOWMEM SWITCH={CUBIC D_0=1.2 D_MAX=1.5} ALPHA=27 MEAN",
        "cv: FCCUBIC SPECIES=1-108:2,2-108:2 SWITCH={CUBIC D_0=1.2 D_MAX=1.5} ALPHA=27 MEAN",
        "q: Q6 SPECIES=1-108 R_0=0.2\n"
        "cv: FCCUBIC SPECIES=q SWITCH={CUBIC D_0=1.2 D_MAX=1.5} ALPHA=27 MEAN",
        "q: Q6 SPECIES=1-108 R_0=0.2\nl: LOCAL_Q6 SPECIES=q SWITCH={CUBIC D_0=1 D_MAX=2}\n"
        "cv: FCCUBIC SPECIES=l SWITCH={CUBIC D_0=1.2 D_MAX=1.5} ALPHA=27 MEAN",
        "cv: FCCUBIC SPECIESA=1-108 SPECIESB=1-108 SWITCH={CUBIC D_0=1.2 D_MAX=1.5} ALPHA=27 MEAN",
    ],
)
def test_ways_to_say_the_same(same):
    assert value(same) == pytest.approx(value(CV), rel=1e-12)


def test_names_of_components():
    text = CV + " SUM MORE_THAN1={SMAP R_0=0.4 A=8 B=8} MORE_THAN2={SMAP R_0=0.5 A=8 B=8}"
    text += " LESS_THAN={RATIONAL R_0=0.4}\nc: COMBINE ARG=cv_mean,cv.sum PERIODIC=NO\n"
    text += (
        "RESTRAINT ARG=c AT=0\nPRINT ARG=cv.*,c,* FILE=COLVAR FMT=%g STRIDE=10\nFLUSH STRIDE=1\n"
    )
    made = program("UNITS NATURAL\n" + text + "ENDPLUMED\nnonsense")
    assert made.names == [
        "cv.lessthan", "cv.morethan-1", "cv.morethan-2", "cv.sum", "cv.mean", "c",
        "@2.bias", "@2.force2",
    ]  # fmt: skip


def test_combine_restraint_and_walls_in_numbers():
    text = f"""{CV} SUM
c: COMBINE ARG=cv.mean,cv.sum COEFFICIENTS=1,3 PARAMETERS=0.5,0 POWERS=2,1 NORMALIZE PERIODIC=NO
r: RESTRAINT ARG=cv.mean,c AT=1,2 KAPPA=3,4 SLOPE=5,6
u: UPPER_WALLS ARG=cv.mean,c AT=-1,100 KAPPA=2,3 EXP=3,2 OFFSET=0.5,0 EPS=2,1
l: LOWER_WALLS ARG=cv.mean AT=2 KAPPA=2 OFFSET=0.5 EPS=0.5"""
    found = program("UNITS NATURAL\n" + text).evaluate(structure("lj_liquid"))
    m, s = found.values["cv.mean"], found.values["cv.sum"]
    assert s == pytest.approx(108 * m)
    c = ((m - 0.5) ** 2 + 3 * s) / 4
    assert found.values["c"] == pytest.approx(c)
    restraint = 1.5 * (m - 1) ** 2 + 5 * (m - 1) + 2 * (c - 2) ** 2 + 6 * (c - 2)
    assert found.values["r.bias"] == pytest.approx(restraint)
    forces = np.array([3 * (m - 1) + 5, 4 * (c - 2) + 6])
    assert found.values["r.force2"] == pytest.approx((forces**2).sum())
    upper = 2 * ((m + 1 + 0.5) / 2) ** 3
    assert found.values["u.bias"] == pytest.approx(upper)
    assert found.values["u.force2"] == pytest.approx((3 * upper / (m + 1.5)) ** 2)
    lower = 2 * ((2 - m + 0.5) / 0.5) ** 2
    assert found.values["l.bias"] == pytest.approx(lower)
    assert found.bias == pytest.approx(restraint + upper + lower)


def test_units():
    made = program("UNITS LENGTH=A ENERGY=eV TIME=fs")
    assert (made.length_A, made.energy_eV, made.natural) == (1.0, 1.0, False)
    made = program(CV)
    assert made.length_A == 10.0 and made.energy_eV == pytest.approx(1 / 96.485, rel=1e-5)
    made = program("UNITS LENGTH=0.2 ENERGY=Ha")
    assert made.length_A == pytest.approx(2.0) and made.energy_eV == pytest.approx(
        27.2114, rel=1e-5
    )
    assert program("UNITS NATURAL").natural


@pytest.mark.parametrize(
    ("text", "sentence"),
    [
        (
            "t: TORSION ATOMS=1,2,3,4",
            "line 2: action TORSION needs the PLUMED kernel; set PLUMED_KERNEL",
        ),
        ("METAD ARG=cv.mean", "action METAD needs the PLUMED kernel; set PLUMED_KERNEL"),
        ("q: Q6 SPECIES=1-8 R_0=1 HISTOGRAM={GAUSSIAN}", r"\[Q6\] HISTOGRAM: got .* kernel; set"),
        ("q: Q6 SPECIES=1-8 SWITCH={CUSTOM FUNC=x R_0=1}", "SWITCH={CUSTOM …} needs the PLUMED"),
        (
            "RESTRAINT ARG=cv AT=1",
            r"\[RESTRAINT\] ARG=cv needs the PLUMED kernel \(the values of all",
        ),
        ("l: LOCAL_AVERAGE SPECIES=cv R_0=1", "LOCAL_AVERAGE of FCCUBIC needs the PLUMED kernel"),
        (
            "q: Q6 SPECIES=1-8 SWITCH={CUBIC D_0=0 D_MX=1 D_MAX=2}",
            r"\[Q6 SWITCH\] D_MX: got 'D_MX=1'",
        ),
    ],
)
def test_needs_the_kernel(text, sentence):
    assert re.search(sentence, program(CV + "\n" + text).needs_kernel)


@pytest.mark.parametrize(
    ("text", "sentence"),
    [
        ("q: Q6 SPECIES=1-8", r"plumed.dat, line 2: \[Q6\] R_0: got nothing, expected 1 number"),
        (
            "q: Q6 SPECIES=1-8 R_0=1 SWITCH={CUBIC D_0=1 D_MAX=2}",
            r"R_0: got it beside SWITCH, expected one of them",
        ),
        ("UPPER_WALLS ARG=cv.mean AT=1 KAPPA=1 STRIDE=0", "expected a number above 0"),
        ("q: Q6 SPECIES=1-8 R_0=x", r"\[Q6\] R_0: got 'x', expected a number"),
        (
            "q: Q6 SPECIES=1-8 SWITCH={CUBIC D_0=2 D_MAX=1}",
            r"\[Q6 SWITCH\] D_MAX: got 1, expected a",
        ),
        (
            "q: Q6 SPECIES=1-8 SWITCH={CUBIK D_0=2}",
            r"\[Q6\] SWITCH: got 'CUBIK', expected one of CUB",
        ),
        ("q: Q6 R_0=1", r"\[Q6\] SPECIES: got nothing, expected SPECIES, or SPECIESA and SPECIESB"),
        ("q: Q6 SPECIES=0-3 R_0=1", r"\[Q6\] SPECIES: got 0, expected atoms counted from 1"),
        ("q: Q6 SPECIES=1-3,2 R_0=1", r"\[Q6\] SPECIES: got an atom more than once"),
        ("q: Q6 SPECIES=1-999999999 R_0=1", "got 1-999999999, expected at most 1000000 atoms, or"),
        ("q: Q6 SPECIES=1-8 R_0=1_0", r"\[Q6\] R_0: got '1_0', expected a number"),
        ("PRINT ARG=cv.mean FMT=%s", r"\[PRINT\] FMT: got '%s', expected a format of one number"),
        ("g: GROUP ATOMS=1-3 REMOVE=1-9", r"\[GROUP\] REMOVE: got '1-9', expected some atoms that"),
        ("RESTART", r"\[RESTART\] RESTART: got it after other actions, expected it first"),
        ("d: DISTANCE ATOMS=1-3", r"\[DISTANCE\] ATOMS: got 3 atoms, expected two different ones"),
        ("q: Q6 SPECIES=bla R_0=1", r"\[Q6\] SPECIES: got 'bla', expected atoms such as 1-108"),
        ("cv: Q6 SPECIES=1-8 R_0=1", r"\[Q6\] LABEL: got 'cv', expected a label that no other"),
        (
            "l: LOCAL_Q6 SPECIES=cv SWITCH={CUBIC D_0=1 D_MAX=2}",
            "got 'cv', expected the label of a Q6",
        ),
        (
            "r: RESTRAINT ARG=cv.sum AT=1",
            r"\[RESTRAINT\] ARG: got 'cv.sum', expected one of .*cv.mean",
        ),
        (
            "r: RESTRAINT ARG=cv.mean AT=1,2",
            r"\[RESTRAINT\] AT: got 2 numbers, expected 1, one for",
        ),
        ("r: RESTRAINT ARG=cv.mean KAPPA=2", r"\[RESTRAINT\] AT: got nothing"),
        (
            "r: RESTRAINT ARG=cv.mean AT=nan",
            r"\[RESTRAINT\] AT: got 'nan', expected a finite number",
        ),
        ("c: COMBINE ARG=cv.mean", r"\[COMBINE\] PERIODIC: got nothing, expected PERIODIC=NO"),
        ("UNITS LENGTH=A", r"\[UNITS\] UNITS: got it after other actions, expected it first"),
        (
            "e: ENVIRONMENTSIMILARITY SPECIES=1-8 CRYSTAL_STRUCTURE=FCCC LATTICE_CONSTANTS=1",
            r"CRYSTAL_STRUCTURE: got 'FCCC', expected one of SC, BCC",
        ),
        (
            "e: ENVIRONMENTSIMILARITY SPECIES=1-8 CRYSTAL_STRUCTURE=HCP LATTICE_CONSTANTS=1",
            "LATTICE_CONSTANTS: got 1 numbers, expected 2",
        ),
        (
            "e: ENVIRONMENTSIMILARITY SPECIES=1-8 CRYSTAL_STRUCTURE=CUSTOM REFERENCE=nowhere.pdb",
            "nowhere.pdb: cannot be read",
        ),
        ("PRINT ARG=res.bias", r"\[PRINT\] ARG: got 'res.bias', expected one of the values above"),
    ],
)
def test_errors(text, sentence):
    with pytest.raises(QuorumError, match=sentence):
        program(CV + "\n" + text)


def test_units_that_are_not(tmp_path):
    with pytest.raises(QuorumError, match=r"\[UNITS\] LENGTH: got 'Angstrom', expected nm, A, um"):
        program("UNITS LENGTH=Angstrom")
    with pytest.raises(QuorumError, match="nothing.dat: cannot be read .No such file"):
        open_variables(tmp_path / "nothing.dat")
