"""`quorum verify phases.toml` with LAMMPS. DFT is argon with a deeper well, which melts later."""

import numpy as np
import pytest
from ase.build import bulk
from mpi4py import MPI

from argon_tools import POTENTIAL, argon
from quorum_md.lammps.potential import ForceField, PotentialTable
from quorum_md.phases import run
from quorum_md.verification import cells, verify_transitions

ENERGY = 1.03
PHASES = """\
[potential]
script = "in.potential"
[state]
temperatures_K = [82, 100]
pressure_GPa = [0.09, 0.14]
[phases]
fcc = { structure = "fcc", formula = "Ar" }
melt = { melt = "Ar" }
[goal]
error_K = 3
"""


@pytest.mark.slow
def test_the_melting_line_grows_with_the_depth_of_the_well(tmp_path, monkeypatch):
    """By corresponding states, DFT melts at ENERGY times the model's T_m at P / ENERGY."""
    monkeypatch.setattr(cells, "_N_RUNS", 3)
    (tmp_path / "in.potential").write_text(POTENTIAL)
    (path := tmp_path / "phases.toml").write_text(PHASES)
    assert run(str(path), MPI.COMM_WORLD) == 0
    found = verify_transitions(path, argon(1.0, ENERGY), n_atoms=100, folder=tmp_path / "verify")
    assert len(found.results) == 9 and len(found.differences) == 6
    for result in found.results.values():
        own = result.of_model
        exact_K = (ENERGY - 1) * (own.mean - own.slope_K_GPa * own.pressure_GPa)
        # the model's own value is on both sides; its entropy is known to about 2 %
        error_K = np.sqrt(max(result.sampling_error**2 - own.sampling_error**2, 0.0))
        error_K = np.hypot(error_K, 0.02 * exact_K)
        assert abs(result.shift - exact_K) < 3 * error_K < exact_K


def test_a_small_crystal_that_turns_into_another_is_dropped(tmp_path, monkeypatch):
    """Argon does not last on a simple cubic lattice. Its enthalpy only falls, and tells nothing."""
    monkeypatch.setattr(cells, "_N_RUNS", 1)
    engine = ForceField(PotentialTable(script="-", elements=("Ar",)), tmp_path, (), POTENTIAL, {})

    def sample(lattice, repeats):
        atoms = cells.with_volume(bulk("Ar", lattice, a=4.0, cubic=True) * repeats, 39.0, False)
        cell = cells.Cell(lattice, tmp_path / lattice, atoms, "volume", 40.0, 0.0, 0.0, 0.0)
        return cells.sample_of(engine, cell, lambda _: None, 1)

    assert sample("fcc", 2).n_atoms == 32
    with pytest.raises(cells.UselessCells, match="sc in a cell of 27 atoms leaves its phase"):
        sample("sc", 3)


def test_a_small_solution_swaps_its_atoms(tmp_path, monkeypatch):
    monkeypatch.setattr(cells, "_N_RUNS", 1)
    potential = POTENTIAL.replace("pair_coeff 1 1", "pair_coeff * *")
    engine = ForceField(
        PotentialTable(script="-", elements=("Kr", "Ar")), tmp_path, (), potential, {}
    )
    atoms = bulk("Ar", a=5.4, cubic=True) * 2
    atoms.symbols[:10] = "Kr"
    cell = cells.Cell("fcc", tmp_path / "fcc", atoms, "volume", 40.0, 0, 0, 0, ("Ar", "Kr"))
    frames = cells.sample_of(engine, cell, lambda _: None, 1).frames.structures
    assert {x.get_chemical_formula() for x in frames} == {"Ar22Kr10"}
    assert np.mean([x.symbols[0] == "Kr" for x in frames]) == pytest.approx(10 / 32, abs=0.25)


def test_a_melt_that_explodes_while_it_is_made_gets_a_cooler_start(tmp_path, monkeypatch):
    """The potential stands for a committee that holds at 175 K, but not at 250 K."""
    monkeypatch.setattr(cells, "_N_RUNS", 1)
    atoms = cells.with_volume(bulk("Ar", cubic=True) * 3, 48.0, True)

    def sample(limit_K):
        script = f"""{POTENTIAL}
            variable kelvin equal temp
            fix hole all halt 20 v_kelvin > {limit_K} error hard
        """
        engine = ForceField(PotentialTable(script="-", elements=("Ar",)), tmp_path, (), script, {})
        cell = cells.Cell("melt", tmp_path / f"to-{limit_K}", atoms, "volume", 100, 0.02, 250, -1)
        return cells.sample_of(engine, cell, lambda _: None, 1)

    assert sample(240).n_atoms == 108
    with pytest.raises(cells.UselessCells):
        sample(150)
