"""The files of `quorum new learn --code`: the inputs that ASE writes with them, and real codes."""

import re
import runpy
import shutil
import subprocess
import sys
from contextlib import suppress
from pathlib import Path

import numpy as np
import pytest
from ase.build import bulk
from ase.calculators.vasp import Vasp
from ase.io import read, write
from dft_tools import change

from quorum_md.cli import main
from quorum_md.learning.averages.input import read_learn
from quorum_md.learning.averages.plan import make_plan
from quorum_md.models.dft.calculate import calculate
from quorum_md.models.dft.inputs import for_dft


@pytest.fixture(autouse=True)
def folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def inputs_of(code):
    """What DFT reads for antiferromagnetic iron with a charge: a cell with a mesh, and others."""
    assert main(["new", "learn", "--code", code]) == 0
    cell = bulk("Fe", cubic=True)
    cell.set_initial_magnetic_moments([2.5, -2.5])
    cell.set_initial_charges([0.25, 0.0])
    write("cell.xyz", cell, format="extxyz")
    change("learn.toml", ":fcc", ":bcc")
    change("learn.toml", "[8, 8, 8]", "[4, 4, 4]")
    cells = make_plan(read_learn("learn.toml")).cells
    for atoms in cells:
        atoms.info["electronic_temperature_K"] = 1500.0  # 0.12926 eV, 0.0095004 Ry
    write("inputs.extxyz", [*map(for_dft, cells)])
    return sorted(read("inputs.extxyz", ":"), key=lambda atoms: "k_mesh" not in atoms.info)


def write_inputs(atoms):
    """Let ASE write the inputs; the code that follows is `false`."""
    change(
        "dft.py", re.search('COMMAND = ".*?"', Path("dft.py").read_text())[0], 'COMMAND = "false"'
    )
    with pytest.raises(Exception, match="false|returned an error"):
        calculate(atoms, runpy.run_path("dft.py")["calculator"](atoms))


@pytest.mark.parametrize("header", ['z_valence="8.0e0"', "   8.00000000000      Z valence"])
def test_espresso(tmp_path, monkeypatch, header):
    (tmp_path / "Fe.pbe-nd-rrkjus.UPF").write_text(header)
    monkeypatch.setenv("ESPRESSO_PSEUDO", str(tmp_path))
    mesh, *_, listed = inputs_of("espresso")
    write_inputs(mesh)
    text = Path("espresso.pwi").read_text()
    assert "K_POINTS automatic\n{} {} {}  0 0 0".format(*mesh.info["k_mesh"]) in text
    for line in (r"nspin += 2", r"\(2\) += -2.5", r"tot_charge += 1.0\n", r"tstress += .true."):
        assert re.search(line, text), line
    assert re.search(r"degauss += 0.0095004", text) and "'fermi-dirac'" in text
    with pytest.raises(ValueError, match="no pseudopotential for W; add it"):
        runpy.run_path("dft.py")["calculator"](bulk("W"))
    write_inputs(listed)
    text = Path("espresso.pwi").read_text()
    rows = text.split("K_POINTS crystal\n")[1].split("\n\n")[0].splitlines()[1:]
    np.testing.assert_allclose(np.loadtxt(rows), listed.info["k_weighted"], atol=1e-12)
    assert re.search("nosym += .true.", text)
    listed.set_initial_magnetic_moments([2.5] * 8)  # 42 electrons of one spin; pw.x takes 38 bands
    write_inputs(listed)
    assert int(re.search(r"nbnd += (\d+)", Path("espresso.pwi").read_text())[1]) > 1.2 * 42


@pytest.mark.filterwarnings("ignore:Loaded VASP_PP_PATH")
def test_vasp(tmp_path, monkeypatch):
    (potentials := tmp_path / "pp" / "potpaw_PBE" / "Fe").mkdir(parents=True)
    (potentials / "POTCAR").write_text(
        " PAW_PBE Fe\n 8.0\n TITEL  = PAW_PBE Fe\n\n\n\n POMASS = 55.847; ZVAL   =    8.000  mass\n"
    )
    monkeypatch.setenv("VASP_PP_PATH", str(tmp_path / "pp"))
    mesh, *_, listed = inputs_of("vasp")
    write_inputs(mesh)
    lines = Path("KPOINTS").read_text().splitlines()
    assert lines[2:4] == ["Gamma", " ".join(map(str, mesh.info["k_mesh"]))]
    incar = dict(re.findall(r"(\w+) = (.*)", Path("INCAR").read_text()))
    assert (incar["ISPIN"], float(incar["NELECT"]), incar["LWAVE"]) == ("2", 63.0, ".FALSE.")
    assert "-2.5" in incar["MAGMOM"]
    assert int(incar["NBANDS"]) >= 32 + len(mesh)
    assert (incar["ISMEAR"], float(incar["SIGMA"])) == ("-1", pytest.approx(0.12926))
    write_inputs(listed)
    lines = Path("KPOINTS").read_text().splitlines()
    assert lines[2] == "Reciprocal"
    np.testing.assert_allclose(np.loadtxt(lines[3:]), listed.info["k_weighted"], atol=1e-6)
    with pytest.raises(ValueError, match="reciprocal=True"):
        calculate(listed, Vasp(xc="PBE", kpts=listed.info["kpts"], command="false"))


@pytest.mark.filterwarnings("ignore:FHI-aims IO is moving")
def test_aims(tmp_path, monkeypatch):
    (tmp_path / "26_Fe_default").write_text('  species Fe\n#  "First tier"\n  hydro 4 f 9.4\n')
    monkeypatch.setenv("AIMS_SPECIES_DIR", str(tmp_path))
    cells = inputs_of("aims")
    assert all("k_mesh" in atoms.info for atoms in cells)
    write_inputs(cells[0])
    control = " ".join(Path("control.in").read_text().split())
    mesh = "k_grid {} {} {}".format(*cells[0].info["k_mesh"])
    for line in (mesh, "spin collinear", "charge 1.0", "compute_analytical_stress .true."):
        assert line in control
    assert "k_offset" not in control and "occupation_type fermi 0.1292" in control
    moments = read("geometry.in").get_initial_magnetic_moments()
    assert moments.tolist() == cells[0].get_initial_magnetic_moments().tolist()


def test_cp2k(monkeypatch):
    class Shell:
        version, isready = 7.0, False

        def __init__(self, *_):
            pass

        close = __init__

    monkeypatch.setattr("ase.calculators.cp2k.Cp2kShell", Shell)
    atoms = inputs_of("cp2k")[-1]
    calculator = runpy.run_path("dft.py")["calculator"](atoms)
    calculator.atoms = atoms
    text = calculator._generate_input()
    kinds = dict(re.findall(r"&KIND (\w+).*?MAGNETIZATION (\S+)", text, re.S))
    rows = text.split("&COORD")[1].splitlines()[1 : 1 + len(atoms)]
    moments = [float(kinds[row.split()[0]]) for row in rows]
    assert moments == atoms.get_initial_magnetic_moments().tolist()
    points = np.loadtxt(re.findall("KPOINT (.*)", text))
    np.testing.assert_allclose(points, atoms.info["k_weighted"])
    assert "ELECTRONIC_TEMPERATURE [K] 1500" in text
    assert "CHARGE 1" in text and "UNRESTRICTED_KOHN_SHAM ON" in text


def test_the_job_script_runs_the_calculator_of_dft_py(capsys):
    main(["new", "learn", "--code", "gpaw"])
    Path("dft.py").write_text(
        "from ase.calculators.emt import EMT\ncalculator = lambda atoms: EMT()"
    )
    change("learn.toml", 'calculator = "', '# "')
    change("learn.toml", '# command = "sbatch --wait', 'command = "bash')
    assert main(["learn", "learn.toml", "--check", "--dft"]) == 0
    said = capsys.readouterr().out
    assert "dft.sh, dft.py, label.py" in said and "forces, stress" in said
    Path("label.py").unlink()
    assert main(["learn", "learn.toml", "--check"]) == 2
    assert "dft.sh names ../../../label.py" in capsys.readouterr().err


def python_with_gpaw():
    for python in (sys.executable, "/usr/bin/python3"):
        with suppress(OSError):
            if not subprocess.run([python, "-c", "import gpaw"], capture_output=True).returncode:
                return python
    return pytest.skip("no GPAW")


@pytest.mark.slow
@pytest.mark.parametrize("code", ["gpaw", "cp2k"])
def test_one_calculation_of_magnetic_iron(code, capsys):
    main(["new", "learn", "--code", code])
    write("cell.xyz", bulk("Fe", cubic=True), format="extxyz")
    for old, new in ((":fcc", ":bcc"), ("[8, 8, 8]", "[2, 2, 2]"), ("atoms = 8", "atoms = 2")):
        change("learn.toml", old, new)
    if code == "gpaw":
        change("learn.toml", '# python = "/usr/bin/python3"', f'python = "{python_with_gpaw()}"')
        change("dft.py", "PW(600)", "PW(350)")
    elif shutil.which("cp2k.psmp"):
        change("dft.py", "500 * Rydberg", "200 * Rydberg")
        change("dft.py", "DZVP", "SZV")
        change("dft.py", "1e-6", "1e-3")
    else:
        pytest.skip("no CP2K")
    assert main(["learn", "learn.toml", "--check", "--dft"]) == 0
    said = capsys.readouterr().out
    assert "Fermi–Dirac smearing of 0.0862 eV" in said
    least = re.search(r"forces, stress, moments from (\S+)", said)[1]
    assert 1.5 < float(least) < 3.5


def test_the_template_of_aims_names_the_release_of_ase_that_it_needs(monkeypatch):
    inputs_of("aims")
    monkeypatch.delitem(sys.modules, "ase.calculators.aims", raising=False)
    monkeypatch.setitem(sys.modules, "ase.io.aims", None)
    with pytest.raises(ImportError, match=r"FHI-aims; run `pip install 'ase<3\.31'`"):
        runpy.run_path("dft.py")
