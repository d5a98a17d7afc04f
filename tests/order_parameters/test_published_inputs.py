"""Inputs as people publish them: formulas, dumps, keywords of tuning, and any line endings."""

import numpy as np
import pytest
from ase.build import bulk

from order_tools import program, shaken, structure
from plumed_tools import need_actions, needs_kernel
from quorum_md.base import plumed
from quorum_md.errors import QuorumError, QuorumWarning
from quorum_md.order_parameters import open_variables

TWO = "UNITS NATURAL\na: DISTANCE ATOMS=1,2\nb: DISTANCE ATOMS=3,9\n"
FORMULAS = {
    "(x-0.15)/(0.4-0.15)-(y-0.4)/(0.6-0.4)": lambda x, y: (x - 0.15) / 0.25 - (y - 0.4) / 0.2,
    "-x^2+2^-y*3-x^y^0.5": lambda x, y: -(x**2) + 3 * 2**-y - x ** (y**0.5),
    "x/y/2-x-y-1e-1*.5E+1": lambda x, y: x / y / 2 - x - y - 0.5,
    "sqrt(x)*exp(-y)+log(x*e)": lambda x, y: x**0.5 * np.exp(-y) + np.log(x) + 1,
    "sin(pi*x)+cos(y)*tan(x)": lambda x, y: np.sin(np.pi * x) + np.cos(y) * np.tan(x),
    "asin(x/9)*acos(y/9)+atan(x)": lambda x, y: np.arcsin(x / 9) * np.arccos(y / 9) + np.arctan(x),
    "sinh(x)/cosh(y)+tanh(x)": lambda x, y: np.sinh(x) / np.cosh(y) + np.tanh(x),
    "erf(x)+erfc(x)+y*erf(x)/(1-erfc(x))": lambda x, y: 1 + y,
    "min(x,y)+2*max(x,y)+abs(-x)": lambda x, y: min(x, y) + 2 * max(x, y) + x,
    "step(x)*y+step(-x)*(-x)^2": lambda x, y: y,
}


def with_formula(formula):
    return f"{TWO}f: MATHEVAL ARG=a,b FUNC={formula} PERIODIC=NO\nRESTRAINT ARG=f AT=0 SLOPE=1\n"


@pytest.mark.parametrize("formula", FORMULAS)
def test_formulas_and_their_forces(formula):
    atoms, variables = structure("lj_liquid"), program(with_formula(formula))
    found = variables.evaluate(atoms)
    expected = FORMULAS[formula](found.values["a"], found.values["b"])
    assert found.values["f"] == pytest.approx(expected, rel=1e-12)
    step = 1e-6 * np.random.default_rng(1).normal(size=(len(atoms), 3))
    biases = []
    for sign in (1, -1):
        moved = atoms.copy()
        moved.positions += sign * step
        biases.append(variables.evaluate(moved).bias)
    assert biases[0] - biases[1] == pytest.approx(-2 * (found.forces * step).sum(), rel=1e-6)


@pytest.mark.plumed
@needs_kernel
def test_the_kernel_reads_formulas_alike_and_is_preferred(tmp_path):
    atoms, path = structure("lj_liquid"), tmp_path / "plumed.dat"
    for formula in FORMULAS:
        path.write_text(with_formula(formula))
        native, kernel = open_variables(path, "native"), open_variables(path)
        assert kernel.backend == "plumed"
        ours, theirs = native.evaluate(atoms), kernel.evaluate(atoms)
        assert ours.values["f"] == pytest.approx(theirs.values["f"], rel=1e-12)
        np.testing.assert_allclose(ours.forces, theirs.forces, rtol=1e-9, atol=1e-12)


@pytest.mark.parametrize("formula", ["x+z", "x+", "(x", "x)", "sec(x)", "min(x)", "2x", "(" * 999])
def test_other_formulas_are_left_to_the_kernel(formula):
    assert "line 4: [MATHEVAL] FUNC needs the PLUMED" in program(with_formula(formula)).needs_kernel


def test_a_formula_without_a_value_names_its_line():
    with pytest.raises(QuorumError, match=r"line 4: \[MATHEVAL\] FUNC: got no finite value"):
        program(with_formula("sqrt(-x)")).evaluate(structure("lj_liquid"))


def test_variables_may_have_names():
    text = f"{TWO}f: CUSTOM ARG=a,b,a,b VAR=p,q,r,s FUNC={{p * q - r / s}} PERIODIC=NO"
    found = program(text).evaluate(structure("lj_liquid")).values
    assert found["f"] == pytest.approx(found["a"] * found["b"] - found["a"] / found["b"])


def make_aluminium():
    atoms = bulk("Al", a=4.05, cubic=True).repeat(3)
    atoms.rattle(0.22, seed=1)
    return atoms


SMOOTH = """bonds: Q6 SPECIES=1-108 SWITCH={CUBIC D_0=0.33 D_MAX=0.37} LOWMEM
smooth: LOCAL_AVERAGE SPECIES=bonds SWITCH={CUBIC D_0=0.33 D_MAX=0.37} ...
  MORE_THAN1={SMAP R_0=0.15 D_0=0.208 A=8 B=8} LOWMEM SERIAL
...
DUMPMULTICOLVAR DATA=smooth FILE=smooth.xyz
"""


@pytest.mark.parametrize("end", ["\n", "\r\n", "\r", "\r\r\n"])
def test_dumps_and_keywords_of_tuning_change_no_value(end, tmp_path):
    path = tmp_path / "plumed.dat"
    path.write_bytes(SMOOTH.replace("\n", end).encode())
    with pytest.warns(QuorumWarning, match="line 5: DUMPMULTICOLVAR writes no file"):
        found = open_variables(path, "native").evaluate(make_aluminium())
    assert found.values["smooth.morethan-1"] == pytest.approx(105.18205, abs=1e-5)  # by numpy


def test_a_neighbour_list_is_skipped_unless_it_cuts_pairs_off():
    text = "UNITS NATURAL\nc: COORDINATION GROUPA=1-108 SWITCH={CUBIC D_0=1.2 D_MAX=1.5}"
    listed, atoms = f"{text} NLIST NL_STRIDE=10 NL_CUTOFF=", structure("lj_liquid")
    assert program(f"{listed}1.8").evaluate(atoms).values == program(text).evaluate(atoms).values
    assert "NL_CUTOFF=1.4 needs the PLUMED kernel" in program(f"{listed}1.4").needs_kernel


def write_environment(folder, change):
    sites = bulk("Al", a=4.05).repeat(3)
    vectors = sites.get_distances(0, range(27), mic=True, vector=True)
    rows = [
        f"ATOM  {k:5d}  Al  MOL     1    {x:8.3f}{y:8.3f}{z:8.3f}  1.00  0.00\n"
        for k, (x, y, z) in enumerate(vectors)
        if 0 < np.linalg.norm([x, y, z]) < 3
    ]
    (folder / "env.pdb").write_bytes(change("".join(["Atoms of a shell\n", *rows, "END\n"])))
    (folder / "plumed.dat").write_text(
        "es: ENVIRONMENTSIMILARITY SPECIES=1-108 SIGMA=0.04 CRYSTAL_STRUCTURE=CUSTOM "
        "REFERENCE=env.pdb MORE_THAN={RATIONAL R_0=0.5 NN=12 MM=24}"
    )
    return folder / "plumed.dat"


@pytest.mark.parametrize(
    "change",
    [
        lambda text: text.encode(),
        lambda text: text.replace("\n", "\r").encode(),
        lambda text: text.replace("\n", "\r\n").encode(),
        lambda text: text.replace(" ", "\xa0").encode(),
        lambda text: text.replace("ATOM ", "ATOM\xa0").encode("latin-1"),
    ],
)
def test_every_atom_of_an_environment_is_read(change, tmp_path):
    found = open_variables(write_environment(tmp_path, change)).evaluate(make_aluminium())
    assert found.values["es.morethan"] == pytest.approx(96.6674, abs=1e-4)  # by numpy


@pytest.mark.parametrize("record", ["atom  ", "   ATOM", "ATOM\t", "ATOM\u2003 "])
def test_a_damaged_atom_of_an_environment_is_refused(record, tmp_path):
    path = write_environment(tmp_path, lambda text: text.replace("ATOM  ", record, 1).encode())
    with pytest.raises(QuorumError, match="env.pdb, line 2: got .* in columns 1 to 6"):
        open_variables(path)


@pytest.mark.plumed
@needs_kernel
def test_a_kernel_that_lacks_an_action(tmp_path):
    """The native backend stands in if it can. Otherwise the error names both actions."""
    if "Q6" not in plumed.describe(plumed.find_kernel())[1]:
        pytest.skip("this PLUMED kernel has Q6")
    need_actions("TORSION")
    path, atoms = tmp_path / "plumed.dat", shaken(make_aluminium(), 0.01)
    path.write_text(SMOOTH)
    assert open_variables(path, read_only=True).backend == "native"
    path.write_text(f"{SMOOTH}t: TORSION ATOMS=1-4\n")
    said = (
        "line 6: action TORSION needs the PLUMED kernel; but .*line 1: the kernel has no action Q6"
    )
    with pytest.raises(QuorumError, match=said):
        open_variables(path, read_only=True).evaluate(atoms)
