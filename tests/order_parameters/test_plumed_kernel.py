"""The real kernel of PLUMED against its recorded values and against the native backend."""

import subprocess
import sys

import numpy as np
import pytest

from order_tools import LJ, MORE, REFERENCE, ZINCBLENDE, restrained, shaken, skewed, structure
from plumed_tools import need_actions, needs_kernel
from quorum_md.base.plumed import describe, find_kernel
from quorum_md.errors import QuorumError
from quorum_md.order_parameters import open_variables

pytestmark = [pytest.mark.plumed, needs_kernel]
RECORDED = np.load(REFERENCE / "reference.npz")
CASES = sorted({key.rsplit("/", 1)[0] for key in RECORDED})


def assert_same(one, other, tolerance=1e-10):
    assert list(one.values) == list(other.values)
    for name, value in one.values.items():
        assert value == pytest.approx(other.values[name], rel=tolerance, abs=1e-13)
    assert one.bias == pytest.approx(other.bias, rel=tolerance)
    for a, b in ((one.forces, other.forces), (one.virial, other.virial)):
        np.testing.assert_allclose(a, b, rtol=0, atol=tolerance * np.abs(b).max())


@pytest.mark.parametrize("case", CASES)
def test_recorded(case, monkeypatch):
    where, name = case.split("/")
    monkeypatch.chdir(REFERENCE)
    need_actions((REFERENCE / f"{name}.plumed.dat").read_text())
    answer = open_variables(f"{name}.plumed.dat", "plumed").evaluate(structure(where))
    assert next(iter(answer.values.values())) == pytest.approx(RECORDED[f"{case}/cv"][0], rel=1e-10)
    for found, key in ((answer.forces, "bias_forces"), (answer.virial, "bias_virial")):
        expected = RECORDED[f"{case}/{key}"]
        np.testing.assert_allclose(found, expected, atol=1e-10 * np.abs(expected).max(), rtol=0)


@pytest.mark.parametrize("case", [case for case in LJ | MORE if case != "turned"])
def test_native_is_the_same(case, tmp_path):
    """Inputs of the finite differences, in a skewed cell."""
    # an atom of both sets makes the forces of ENVIRONMENTSIMILARITY nan
    text = (LJ | MORE)[case].replace("SPECIESB=40-108", "SPECIESB=51-108")
    path = tmp_path / "plumed.dat"
    path.write_text(restrained(text))
    need_actions(text)
    atoms = skewed(shaken(structure("lj_solid"), 0.03))
    native, kernel = (open_variables(path, name) for name in ("native", "plumed"))
    for _ in range(2):
        assert_same(native.evaluate(atoms), kernel.evaluate(atoms))
        atoms = shaken(atoms, 0.01)


def test_units_names_functions_and_walls(tmp_path):
    path = tmp_path / "plumed.dat"
    path.write_text(f"""UNITS LENGTH=A ENERGY=kcal/mol
cv: ENVIRONMENTSIMILARITY ...
   SPECIES=1-64 {ZINCBLENDE} MEAN MORE_THAN={{CUBIC D_0=0.4 D_MAX=0.9}} # comment
...
q: Q4 SPECIES=1-64 SWITCH={{CUBIC D_0=2.8 D_MAX=3.4}} SUM
c: COMBINE ARG=cv.mean,q.sum COEFFICIENTS=2,-0.01 PARAMETERS=0.1,0 POWERS=2,3 PERIODIC=NO
up: UPPER_WALLS ARG=c,cv.mean AT=-9,0.2 KAPPA=0.1,20 EXP=2,3 OFFSET=0.05,0 EPS=1,0.5
low: LOWER_WALLS ARG=q.sum,c AT=900,5 KAPPA=0.03,1 EXP=2,4 EPS=70,20 OFFSET=0.1,0
res: RESTRAINT ARG=c,cv.morethan AT=0,50 KAPPA=0.003,4 SLOPE=1,0
PRINT ARG=cv.mean,res.bias FILE=COLVAR
""")
    need_actions(path.read_text())
    native, kernel = (open_variables(path, name) for name in ("native", "plumed"))
    assert_same(native.evaluate(structure("gaas")), kernel.evaluate(structure("gaas")))
    assert not (tmp_path / "COLVAR").exists()


def test_what_only_the_kernel_has(tmp_path):
    path = tmp_path / "plumed.dat"
    path.write_text(
        "UNITS LENGTH=A ENERGY=eV\nd: DISTANCE ATOMS=1,2\nt: TORSION ATOMS=1-4\n"
        "res: RESTRAINT ARG=d AT=2 KAPPA=3\nPRINT ARG=d,res.bias FILE=COLVAR\n"
    )
    variables = open_variables(path)
    assert variables.backend == "plumed"
    atoms = structure("gaas")
    answer = variables.evaluate(atoms)
    distance = atoms.get_distance(0, 1, mic=True)
    assert answer.values["d"] == pytest.approx(distance, rel=1e-12)
    assert answer.bias == pytest.approx(1.5 * (distance - 2) ** 2, rel=1e-10)
    path.write_text("t: TORSION ATOMS=1,2,3")
    with pytest.raises(QuorumError, match=r"line 1: \[TORSION\]: PLUMED refuses readInputLine"):
        open_variables(path).evaluate(atoms)


def test_masses_and_charges_are_those_of_the_structure(tmp_path):
    """Missing charges are not taken for zero."""
    path = tmp_path / "plumed.dat"
    path.write_text(
        "UNITS LENGTH=A ENERGY=eV\nd: DIPOLE GROUP=1-6\ng: GYRATION ATOMS=1-6 MASS_WEIGHTED\n"
        "PRINT ARG=d,g FILE=COLVAR\n"
    )
    atoms = structure("gaas")[:6]
    atoms.pbc = False
    with pytest.raises(QuorumError, match="d: PLUMED says nan .* structures initial_charges"):
        open_variables(path).evaluate(atoms)
    atoms.set_initial_charges(np.linspace(-1, 1.5, 6))
    answer = open_variables(path).evaluate(atoms)
    masses, charges = atoms.get_masses(), atoms.get_initial_charges()
    from_centre = atoms.positions - atoms.get_center_of_mass()
    radius = np.sqrt((masses * (from_centre**2).sum(axis=1)).sum() / masses.sum())
    assert answer.values["g"] == pytest.approx(radius, rel=1e-10)
    # of a group with a charge: by the mean charge taken off
    dipole = np.linalg.norm((charges - charges.mean()) @ atoms.positions)
    assert answer.values["d"] == pytest.approx(dipole, rel=1e-10)


def test_an_action_on_many_atoms_needs_no_charges(tmp_path):
    path = tmp_path / "plumed.dat"
    path.write_text(
        "UNITS LENGTH=A\nr: POSITION ATOMS=1-6 NOPBC\nx: SUM ARG=r.x PERIODIC=NO\n"
        "PRINT ARG=x FILE=COLVAR\n"
    )
    if describe(find_kernel(), ["SUM"])[1]:
        pytest.skip("this PLUMED kernel has no actions on vectors")
    atoms = structure("gaas")
    answer = open_variables(path).evaluate(atoms)
    assert answer.values["x"] == pytest.approx(atoms.positions[:6, 0].sum())


def test_cutoff_beyond_half_the_cell_is_refused(tmp_path):
    path = tmp_path / "plumed.dat"
    path.write_text("UNITS NATURAL\ncv: Q6 SPECIES=1-108 SWITCH={CUBIC D_0=1 D_MAX=2.5} MEAN")
    with pytest.raises(QuorumError, match=r"line 2: \[Q6\] cutoff: got 2.5 in a cell of lengths"):
        open_variables(path, "plumed").evaluate(structure("lj_solid"))


def test_lone_atoms(tmp_path):
    """0/0 is nan in some builds of PLUMED, which is refused, and 0 in others."""
    path = tmp_path / "plumed.dat"
    path.write_text("UNITS NATURAL\ncv: FCCUBIC SPECIES=1-109 SWITCH={CUBIC D_0=1 D_MAX=1.2} MEAN")
    need_actions(path.read_text())
    atoms = structure("lj_solid")
    atoms.set_cell([4.806, 4.806, 12.0])
    atoms.append("Ar")
    atoms.positions[-1] = [2.0, 2.0, 8.0]
    native = open_variables(path, "native").evaluate(atoms).values["cv.mean"]
    assert np.isfinite(native)
    try:
        assert open_variables(path, "plumed").evaluate(atoms).values["cv.mean"] == pytest.approx(
            native
        )
    except QuorumError as error:
        assert "cv.mean: PLUMED says nan" in str(error)


def test_an_instance_that_is_never_collected_ends_without_a_warning(tmp_path):
    (tmp_path / "plumed.dat").write_text("UNITS LENGTH=A ENERGY=eV\nv: VOLUME\nPRINT ARG=v\n")
    program = """if True:
        import ctypes, ase.build, quorum_md.order_parameters as order
        variables = order.open_variables("plumed.dat", "plumed")
        ctypes.pythonapi.Py_IncRef(ctypes.py_object(variables))
        for n in (1, 2):
            print(round(variables.evaluate(ase.build.bulk("Cu", a=4) * n).values["v"]))
    """
    command = [sys.executable, "-c", program]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True)
    assert (done.stdout.split(), done.stderr) == (["16", "128"], "")
