"""Structures for DFT, and its results: each is kept, and none is computed twice or wrong."""

import math
import shutil
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import numpy as np
import pytest
from ase.build import bulk
from ase.io import read, write

from label_tools import copper
from output_tools import outcar_head, outcar_step
from quorum_md.base.progress_log import listening
from quorum_md.errors import QuorumWarning, warn
from quorum_md.learning.averages.input import read_learn
from quorum_md.learning.averages.labels import Labels
from quorum_md.learning.common.cells import (
    disordered,
    k_points,
    large_cell,
    near_structures,
    small_cells,
)
from quorum_md.models.dft.labeller import NeedsUser

DFT = Path(__file__).with_name("pair_dft.py")
INPUT = """[structure]
file = "cell.xyz"
[dft]
command = "{python} pair_dft.py {fault}{{input}} {{output}}"
calculations = 20
[average]
observable = "lattice_parameter:fcc"
temperatures_K = [300]
error = 0.01
"""


@pytest.fixture
def folder(tmp_path):
    write(tmp_path / "cell.xyz", bulk("Cu", a=3.64), format="extxyz")
    shutil.copy(DFT, tmp_path)
    return tmp_path


@pytest.fixture(autouse=True)
def progress_as_warnings():
    with listening(warn):
        yield


def labels_in(folder, fault="", executor=None):
    (folder / "learn.toml").write_text(INPUT.format(python=sys.executable, fault=fault))
    return Labels(read_learn(str(folder / "learn.toml")), executor, math.inf)


def structures(n, seed=0):
    return disordered(small_cells(bulk("Cu", a=3.64), 4), n, np.random.default_rng(seed))


@pytest.mark.parametrize("name", ["Cu", "Si", "Fe", "Mg"])
def test_cells_of_all_shapes_have_the_same_k_points(name):
    cell = bulk(name)
    cells = [x for x in small_cells(cell, 8) if k_points(cell, (4, 4, 4), x) is not None]
    cells.append(large_cell(cell, 16 * len(cell)))
    assert len(cells) > 5

    def unfolded(supercell):
        """Its k-points, and those that its reciprocal lattice makes equal, in the cell's zone."""
        to_cell = cell.cell.array @ np.linalg.inv(supercell.cell.array)
        points = k_points(cell, (4, 4, 4), supercell)
        shifts = np.array([*np.ndindex(9, 9, 9)]) - 4
        everywhere = (points[:, None] + shifts).reshape(-1, 3) @ to_cell.T
        return np.unique(np.round(everywhere % 1, 6) % 1, axis=0)

    expected = unfolded(cell)
    assert len(expected) == 64
    for supercell in cells[:-1]:
        np.testing.assert_allclose(unfolded(supercell), expected, atol=1e-5)


def test_large_cells_are_compact():
    for name, n_atoms in (("Cu", 108), ("Si", 64), ("Fe", 54), ("Mg", 64)):
        lengths = large_cell(bulk(name), n_atoms).cell.lengths()
        assert lengths.max() < 1.4 * lengths.min()
    assert len(large_cell(bulk("Si"), 64)) == 64


@pytest.mark.parametrize("name, degrees", [("Cu", 90), ("Fe", 90), ("Mg", 60)])
def test_k_points_have_the_symmetry_of_the_crystal(name, degrees):
    """Otherwise energies depend on how a structure is turned, which no potential can learn."""
    cell = bulk(name)
    points = k_points(cell, (4, 4, 4), cell)
    turned = bulk(name)
    turned.rotate(degrees, "z", rotate_cell=True)
    there = points @ np.linalg.inv(turned.cell.array).T @ cell.cell.array.T
    every = {tuple(x) for x in np.round(points % 1, 6) % 1}
    assert {tuple(x) for x in np.round(there % 1, 6) % 1} == every


@pytest.mark.parametrize("executor", [None, ThreadPoolExecutor(2)])
def test_results_are_kept_and_never_computed_twice(folder, executor):
    wanted = structures(6)
    results = labels_in(folder, executor=executor).compute(wanted[:4])
    assert len(results) == 4
    again = labels_in(folder, executor=executor).compute(wanted)  # with one control
    assert len(again) == 6 and len((folder / "calls.txt").read_text().splitlines()) == 6 + 1
    stored = read(folder / "learn" / "labels.extxyz", ":")
    energies = {round(atoms.get_potential_energy(), 9) for atoms in stored}
    assert energies == {round(atoms.get_potential_energy(), 9) for atoms in again}
    assert all({"forces", "stress"} <= {*atoms.calc.results} for atoms in again)


@pytest.mark.slow
def test_calculations_beyond_the_budget_are_left_out(folder):
    labels = labels_in(folder)
    assert len(labels.compute(structures(22))) == 20 and labels.n_left == 0
    assert len(labels.compute(structures(2, seed=1), extra=1)) == 1


@pytest.mark.slow
def test_calculations_that_fail_are_counted_and_left_out(folder):
    labels = labels_in(folder, "sometimes ")
    with pytest.warns(QuorumWarning, match="left out, as SCF has not converged"):
        n_results = len(labels.compute(structures(20)))
    assert 0 < labels.n_failed < 5 and n_results + labels.n_failed == 20
    reasons = [path.read_text() for path in (folder / "learn" / "dft").glob("*/failed.txt")]
    assert reasons[0] == "SCF has not converged (exit code 1)\n"


@pytest.mark.parametrize(
    "fault, said",
    [
        ("crash ", "DFT calculations failed, this one because: SCF has not converged"),
        ("atoms ", "because: the output has another structure than the input"),
        ("units ", "energies vary .* as with forces in hartree/bohr"),
    ],
)
@pytest.mark.filterwarnings("ignore:.*left out, as")  # the first failure
def test_wrong_calculations_end_the_loop(folder, fault, said):
    cell = bulk("Cu", a=3.64, cubic=True)
    wanted = near_structures(cell, 5, np.random.default_rng(0))
    with pytest.raises(NeedsUser, match=said):
        labels_in(folder, fault).compute(wanted)


def test_a_result_beside_an_unconverged_output_is_left_out(folder):
    """The script reports success, as ASE does with VASP 5."""
    atoms = copper()[0]
    text = outcar_head(atoms) + outcar_step(atoms, converges=False)
    with open(folder / "pair_dft.py", "a") as script:
        script.write(f"open('OUTCAR', 'w').write({text!r})\n")
    with pytest.warns(QuorumWarning, match="left out, as OUTCAR: .*raise NELM"):
        assert labels_in(folder).compute(structures(1)) == []


@pytest.mark.slow
def test_earlier_results_are_taken_and_not_computed_again(folder):
    first = labels_in(folder).compute(structures(6))
    shutil.move(folder / "learn" / "labels.extxyz", folder / "earlier.extxyz")
    shutil.rmtree(folder / "learn")
    text = (folder / "learn.toml").read_text()
    text = text.replace("calculations = 20", 'calculations = 20\nresults = "earlier.extxyz"')
    (folder / "learn.toml").write_text(text)
    labels = Labels(read_learn(str(folder / "learn.toml")), None, math.inf)
    assert labels.n_left == 14
    again = labels.compute(structures(8))
    assert len(again) == 8 and len((folder / "calls.txt").read_text().splitlines()) == 8
    assert [x.get_potential_energy() for x in again[:6]] == [
        x.get_potential_energy() for x in first
    ]


@pytest.mark.slow
def test_a_calculator_of_ase_in_another_python(folder):
    """Its results, and no result where it says that it has not converged."""
    (folder / "dft.py").write_text(
        "from ase.calculators.emt import EMT\n"
        "def calculator(atoms):\n"
        "    calc = EMT()\n"
        "    calc.converged = atoms.get_volume() < 60\n"
        "    return calc\n"
    )
    text = INPUT.format(python=sys.executable, fault="").replace(
        f'command = "{sys.executable} pair_dft.py {{input}} {{output}}"',
        'calculator = "dft.py:calculator"',
    )
    (folder / "learn.toml").write_text(text)
    labels = Labels(read_learn(str(folder / "learn.toml")), None, math.inf)
    small, large = bulk("Cu", cubic=True), bulk("Cu", a=4.0, cubic=True)
    (result,) = labels.compute([small])
    assert "stress" in result.calc.results
    with pytest.warns(QuorumWarning, match="left out, as .*not converged"):
        assert labels.compute([large]) == [] and labels.n_failed == 1
