"""Outputs of DFT: matched to their inputs in any form, and judged by their magnetic state."""

import numpy as np
import pytest
from ase import Atoms
from ase.build import bulk
from ase.calculators.emt import EMT
from ase.calculators.singlepoint import SinglePointCalculator
from ase.io import write
from dft_tools import change, labelled, prepare, run_loop

from quorum_md.errors import QuorumError
from quorum_md.learning.common import cells
from quorum_md.models.dft.calculate import calculate
from quorum_md.models.dft.inputs import for_dft, name_of
from quorum_md.models.dft.moments import other_state
from quorum_md.models.dft.store import matched


def asked():
    atoms = bulk("Cu", a=3.62, cubic=True)
    atoms.symbols[[0, 2]] = "Ni"
    atoms.rattle(0.1, seed=1)
    return cells.deformed(atoms, np.random.default_rng(0).normal(0, 0.02, (3, 3)))


@pytest.mark.parametrize("form", ["wrapped", "sorted", "turned", "other edges", "no cell"])
def test_any_form_of_the_structure_gives_the_same_results(form):
    other = asked()[[3, 1, 2, 0]] if form != "wrapped" else asked()
    if form == "turned":
        other.rotate(40, (1, 2, 3), rotate_cell=True)
    if form == "other edges":
        other.cell = [[1, 1, 0], [0, 1, 0], [0, 0, 1]] @ other.cell
    other.wrap()
    result = labelled(other)
    result.calc.results["magmoms"] = result.numbers * 1.0
    if form == "no cell":
        result.cell = None
    found, expected = matched(asked(), result), labelled(asked())
    for name in ("energy", "forces", "stress"):
        np.testing.assert_allclose(found.calc.results[name], expected.calc.results[name], atol=1e-9)
    assert (found.positions == asked().positions).all()
    assert (found.calc.results["magmoms"] == found.numbers).all()


@pytest.mark.parametrize("fault", ["moved", "exchanged", "cell differs", "in place of"])
def test_another_structure_is_refused(fault):
    other = asked()
    other.positions[1, 0] += 0.01 * (fault == "moved")
    other.cell *= 1.001 if fault == "cell differs" else 1
    other.symbols[:2] = {"exchanged": "CuNi", "in place of": "Ni2"}.get(fault, "NiCu")
    with pytest.raises(QuorumError, match=fault.replace("exchanged", "moved")):
        matched(asked(), labelled(other))


def state(initial, **results):
    atoms = Atoms(f"Fe{len(initial)}", magmoms=initial)
    atoms.calc = SinglePointCalculator(atoms, **results)
    return atoms


@pytest.mark.parametrize(
    "initial, usual, found, said",
    [
        ([5, 5], [2.2, 2.2], [2.0, 2.5], ""),
        ([5, 5], [2.2, 2.2], [-2.0, -2.5], ""),  # the same state
        ([5, 5], [2.2, 2.2], [2.2, -2.0], "atom 1 has flipped"),
        ([5, 5], None, [2.2, -2.0], "atom 1 has flipped"),
        ([5, 5], [2.2, 2.2], [0.9, 1.0], "collapsed"),
        ([5, 5], None, [0.0, 0.01], "collapsed"),
        ([5, 5, 5, 5], [2.2] * 4, [2.2, 2.2, 0.2, 2.2], "atom 2 has collapsed"),
        ([3, -3], [2, -2], [2.1, -1.9], ""),
        ([3, -3], [2, -2], [2.1, 1.9], "flipped"),
        ([3, 0.6], [2, -0.05], [2, -0.1], ""),  # an induced moment
        ([3, 0], None, [2, -0.1], ""),
        ([[0, 0, 2], [2, 0, 0]], None, [[0, 0, 2], [-1.9, 0, 0]], "flipped"),
    ],
)
def test_the_magnetic_state(initial, usual, found, said):
    kept = [state(initial, magmoms=usual)] if usual else []
    reason = other_state(state(initial, magmoms=found), kept)
    assert said in reason and bool(reason) == bool(said)


def test_the_moment_of_the_cell_tells_a_collapse():
    kept = [state([3, 3], magmom=4.4)]
    assert not other_state(state([3, 3], magmom=-4.0), kept)
    assert "collapsed" in other_state(state([3, 3], magmom=1.5), kept)


def test_a_cell_in_another_state_is_left_out(tmp_path):
    """The moments of the cell are those of an output of DFT."""
    cell = bulk("Cu", a=3.62)
    cell.calc = SinglePointCalculator(cell, magmoms=[2.3])
    write(prepare(tmp_path) / "cell.xyz", cell, format="extxyz")
    change(tmp_path / "learn.toml", "= 9", "= 7")

    def with_moments(atoms):
        is_large = atoms.get_volume() > 1.08 * 4 * cell.get_volume()
        atoms.calc.results["magmoms"] = np.array([2.2, 2.2, 2.2, -2.2 if is_large else 2.2])
        return atoms

    code, said, _ = run_loop(tmp_path, after=with_moments)
    assert code == 3 and said.count("left out, as the magnetic moment of atom 3 has flipped") == 1
    assert (tmp_path / "learn" / "labels.extxyz").read_text().count(":magmoms") == 6


def test_moments_belong_to_the_name_of_a_calculation():
    iron = bulk("Fe")
    assert name_of(iron) != name_of(Atoms("Fe", cell=iron.cell, pbc=True))


@pytest.mark.parametrize("name", ["Cu", "Fe", "Mg"])
def test_all_forms_of_the_k_points_are_the_same_points(name):
    def zone(points):
        return {tuple(x) for x in np.round(np.asarray(points) % 1, 6) % 1}

    cell, n_meshes = bulk(name), 0
    for supercell in (supercells := cells.small_cells(cell, 8)):
        supercell.info["kpts"] = points = cells.k_points(cell, (8, 8, 8), supercell)
        info = for_dft(supercell).info
        halved, weights = info["k_weighted"][:, :3], info["k_weighted"][:, 3]
        assert zone([*halved, *-halved]) == zone(points) and len(halved) <= len(points) / 2 + 4
        for edge in np.ndindex(3, 3, 3):
            mean = np.cos(2 * np.pi * points @ edge).mean()
            assert weights @ np.cos(2 * np.pi * halved @ edge) == pytest.approx(mean, abs=1e-9)
        if "k_mesh" in info:
            n_meshes += 1
            assert zone([*np.ndindex(*info["k_mesh"])] / info["k_mesh"]) == zone(points)
    assert 0 < n_meshes < len(supercells)


def test_a_calculator_without_its_stress_runs_once():
    class WithoutStress(EMT):
        n_calls = 0

        def calculate(self, atoms, properties, system_changes):
            super().calculate(atoms, ["energy", "forces"], system_changes)
            self.results.pop("stress", None)
            self.n_calls += 1

    results = calculate(asked(), calculator := WithoutStress()).calc.results
    assert "stress" not in results and "forces" in results and calculator.n_calls == 1
