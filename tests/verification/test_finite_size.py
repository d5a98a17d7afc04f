"""The finite-size correction of small cells, with runs of argon by LAMMPS."""

from dataclasses import replace
from unittest.mock import Mock

import numpy as np
import pytest
from ase.build import bulk
from ase.calculators.singlepoint import SinglePointCalculator

from argon_tools import POTENTIAL, argon
from quorum_md import load_runs
from quorum_md.base.files import write_json
from quorum_md.errors import QuorumError, QuorumWarning
from quorum_md.lammps.plugin import build
from quorum_md.lammps.potential import ForceField, PotentialTable, force_field_of_model
from quorum_md.models.potential import find_model
from quorum_md.neighbours import NeighborList
from quorum_md.verification import cells, verify_transitions
from quorum_md.verification.difference import Forces, Point, difference_of
from quorum_md.verification.reference_terms import write_notes
from quorum_md.verification.results import notes_on
from quorum_md.verification.shifts import estimate_size_error_eV, shift_of_free_energy
from quorum_md.verification.small_run import per_atom

# The reference has a further pair energy near half the edge of the small cell.
BUMP_EV, BUMP_A, BUMP_WIDTH_A = 2e-4, 6.2, 0.45


def make_melt(folder, repeats=2, **more):
    atoms = cells.with_volume(bulk("Ar", cubic=True) * repeats, 46.0, True)
    return cells.Cell("melt", folder / "run", atoms, "volume", 110, 0.0915, 300, -1.0, **more)


def run_cell(cell):
    cell.stem.parent.mkdir(exist_ok=True)
    table = PotentialTable(script="-", elements=("Ar",))
    potential = ForceField(table, cell.stem.parent, (), POTENTIAL, {})
    return cells.sample_of(potential, cell, lambda _: None, cells.MOST_RUNS)


def compute_bump(atoms):
    """Return its energy, forces and stress."""
    finder = NeighborList(cutoff=BUMP_A + 4 * BUMP_WIDTH_A, full_list=True)
    first, vectors_A = finder.compute(atoms.positions, atoms.cell.array, atoms.pbc, "iD")
    distances_A = np.linalg.norm(vectors_A, axis=1)
    x = (distances_A - BUMP_A) / BUMP_WIDTH_A
    energies_eV = BUMP_EV * np.exp(-x * x / 2)
    gradients = (-x * energies_eV / BUMP_WIDTH_A / distances_A)[:, None] * vectors_A
    forces = np.zeros((len(atoms), 3))
    np.add.at(forces, first.astype(int), gradients)
    return energies_eV.sum() / 2, forces, gradients.T @ vectors_A / (2 * atoms.get_volume())


def add_results(sample, depth=1.0, bump=1.0):
    for key, atoms in sample.wanted(20):
        atoms.calc = argon(1.0, depth)
        energy_eV, forces, stress = compute_bump(atoms)
        atoms.calc = SinglePointCalculator(
            atoms,
            energy=atoms.get_potential_energy() + bump * energy_eV,
            forces=atoms.get_forces() + bump * forces,
            stress=atoms.get_stress(voigt=False) + bump * stress,
        )
        sample.add(key, atoms)
    return sample


def measure_shift_eV(sample):
    """Return ΔG per atom and its whole error."""
    shift = per_atom(sample).shift
    errors_eV = shift.point_error[0], shift.run_error[0], estimate_size_error_eV(sample, None)
    return shift.value[0], np.linalg.norm(errors_eV)


def measure_bulk_shift_eV(folder):
    """Return ΔG per atom from the reference's own energies in runs of 500 atoms."""
    sample = run_cell(make_melt(folder, 5))
    assert not sample.is_small and not estimate_size_error_eV(sample, None)
    gaps_eV = np.array([compute_bump(x)[0] for x in sample.frames.structures])
    return (gaps_eV.mean() - gaps_eV.var() / (2 * sample.kT_eV)) / sample.n_atoms


@pytest.mark.slow
def test_small_melts_give_the_shift_of_the_bulk_over_seeds(tmp_path):
    bulk_eV = measure_bulk_shift_eV(tmp_path / "bulk")
    cells = [make_melt(tmp_path / str(k), seed_offset=100 * k) for k in range(1, 13)]
    samples = [add_results(run_cell(cell)) for cell in cells]
    shifts_eV, errors_eV = np.transpose([*map(measure_shift_eV, samples)])
    assert 0.5 < np.sqrt(np.mean(((shifts_eV - bulk_eV) / errors_eV) ** 2)) < 1.5
    uncorrected = [measure_shift_eV(replace(x, supercell=None)) for x in samples]
    uncorrected_eV, wider_eV = np.mean(uncorrected, axis=0)
    assert 3 * errors_eV.mean() < abs(uncorrected_eV - bulk_eV) < 2 * wider_eV


def test_a_harmonic_crystal_gets_the_modes_that_its_small_cell_lacks(tmp_path):
    """ΔV = 0.03 V raises each mode by ln(1.03) kT/2. Eight atoms lack an eighth of the modes."""
    atoms = bulk("Ar", a=5.3, cubic=True)
    cell = cells.Cell("fcc", tmp_path / "run", atoms * (1, 1, 2), "fixed", 2, 0, 0, np.inf)
    sample = add_results(run_cell(cell), depth=1.03, bump=0.0)
    shift_eV, error_eV = measure_shift_eV(sample)
    atoms.calc = argon()
    static_eV = 0.03 * atoms.get_potential_energy() / len(atoms)
    thermal_eV = 1.5 * sample.kT_eV * np.log(1.03)
    assert abs(shift_eV - static_eV - thermal_eV) < 3 * error_eV < 0.5 * thermal_eV / 8
    assert "a supercell of 256 atoms adds +0.00 meV" in notes_on(sample, sample.difference())[0]


def test_a_supercell_has_the_composition_and_the_sublattices_of_its_cell(tmp_path):
    atoms = bulk("NiAl", "cesiumchloride", a=2.9) * (1, 2, 4)
    cell = make_melt(tmp_path)._replace(atoms=atoms, sublattices=atoms.numbers)
    supercell = cells.make_supercell(cell)
    assert supercell.atoms.cell.lengths() == pytest.approx([4 * 2.9] * 3)
    assert supercell.n_copies == 8 and (supercell.sublattices == supercell.atoms.numbers).all()


def test_stored_cells_say_that_they_lack_a_supercell_and_can_get_it(tmp_path, monkeypatch):
    monkeypatch.setattr(cells, "_N_RUNS", 1)
    stored = make_melt(tmp_path, runs_supercell=False)
    sample = add_results(run_cell(stored))
    assert not [*tmp_path.glob("supercell*")]
    assert "size is not corrected" in write_notes([sample])[0]
    with monkeypatch.context() as patch, pytest.warns(QuorumWarning, match="left out: no lmp"):
        patch.setattr(cells.PlainRun, "run", Mock(side_effect=QuorumError("no lmp")))
        assert run_cell(make_melt(tmp_path)).supercell is None
    (tmp_path / "supercell-run-01.log").write_text("LAMMPS")  # as after a kill
    run_cell(make_melt(tmp_path))
    assert run_cell(stored).supercell.n_atoms == 256
    dump = tmp_path / "supercell-run-01.dump"
    dump.write_bytes(dump.read_bytes()[:-100])
    assert run_cell(stored).supercell is None


def test_a_larger_melt_may_lack_less_heat_and_a_missing_dump_is_named(tmp_path, monkeypatch):
    """It lacks 0.8 of the margin of a small melt, as if it were partly frozen."""
    monkeypatch.setattr(cells, "_N_RUNS", 1)
    cell = make_melt(tmp_path, 3, runs_supercell=False)
    cells.kept_temperature(tmp_path, "argon", 110)
    assert run_cell(cell._replace(limit_eV=-1.0, margin_eV=1.0)).n_atoms == 108
    frozen = cell._replace(limit_eV=-0.2, margin_eV=1.0)
    (run,) = load_runs(tmp_path / "run-01.log", discard=0)
    assert not cells.has_held(frozen, run, tmp_path / "run-01.dump")
    stored = cells.read_cells(tmp_path / cells.CELLS) | {"version": 2}
    del stored["narrows_margin"]
    write_json(tmp_path / cells.CELLS, stored)
    assert cells.has_held(frozen, run, tmp_path / "run-01.dump")  # it may have single points
    (tmp_path / "run-01.dump").unlink()
    with pytest.raises(QuorumError, match="run-01.dump: is missing; .* remove run-01.log"):
        run_cell(cell)


def test_results_for_another_pressure_are_refused_before_any_run(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    cells.kept_temperature(tmp_path / "verify/cells-32/state/bcc", "", 900, pressure_GPa=0.0)
    (tmp_path / "phases.toml").write_text(
        '[potential]\nmodel = "nbmotaw"\n[state]\ntemperatures_K = 900\npressure_GPa = 5\n'
        '[phases]\nbcc = { structure = "bcc", formula = "Mo" }\n'
    )
    bulk("Mo").write("done.extxyz")
    with pytest.raises(QuorumError, match="are at 0 GPa, unlike phases.toml"):
        verify_transitions("phases.toml", "done.extxyz")


def test_a_fit_does_not_extrapolate_to_a_rare_frame():
    """The second feature is nearly absent from the single points, so noise decides its weight."""
    rng = np.random.default_rng(1)
    sizes = np.array([1.0, 1e-4])
    features = rng.normal(size=(1000, 2)) * sizes
    features[-1, 1] = 10.0
    points = []
    for row in range(20):
        design = rng.normal(size=(96, 2)) * sizes
        missed = 0.5 * design[:, 0] + rng.normal(0, 0.1, 96)
        forces = Forces(design.T @ design, design.T @ missed, missed @ missed, 96.0, np.zeros(2))
        points.append(Point(row, 0.5 * features[row, 0], forces=forces))
    shift = shift_of_free_energy(difference_of(points, 1000, features, 1.0, 32), 1.0)
    error = np.hypot(shift.point_error[0], shift.run_error[0])
    assert abs(shift.value[0] + 0.5**2 / 2) < 3 * error < 1.0


@pytest.mark.slow
def test_the_supercell_of_a_committee_swaps_its_atoms(tmp_path, monkeypatch):
    monkeypatch.setattr(cells, "_N_RUNS", 2)
    build()
    potential = force_field_of_model(find_model("hea25"), tmp_path, ["Nb", "Mo"], 5.0)
    atoms = bulk("Nb", a=3.24, cubic=True) * 3
    atoms.symbols[:27] = "Mo"
    cell = cells.Cell("bcc", tmp_path / "run", atoms, "volume", 1200, 0, 0, np.inf, ("Nb", "Mo"))
    sample = cells.sample_of(potential, cell, lambda _: None, 2)
    assert "quorum/swap" in (tmp_path / "supercell-run-01.in").read_text()
    first, *_, last = sample.supercell.frames.structures
    assert (
        last.get_chemical_formula() == "Mo216Nb216" and np.mean(first.numbers != last.numbers) > 0.3
    )
    small_eV, large_eV = (x.energies_eV.mean() / x.n_atoms for x in (sample, sample.supercell))
    assert large_eV == pytest.approx(small_eV, abs=0.01)


def test_stored_runs_of_a_melt_stay_chosen_if_its_limit_moves_a_little(tmp_path, monkeypatch):
    """Further steps of the free energies move the limit; other runs would need new DFT."""
    lowest_eV = [0.3, -0.02, 0.01, -0.5, 0.2]  # the limit was 0
    monkeypatch.setattr(cells, "_N_RUNS", 3)
    monkeypatch.setattr(cells, "_read_enthalpies_eV", lambda _, run: np.full(120, run))
    cells.kept_temperature(tmp_path, "argon", 110)

    def list_kept(limit_eV, runs):
        cell = make_melt(tmp_path)._replace(limit_eV=limit_eV, margin_eV=1.0)
        cell = cells.keep_choice_of_runs(cell, runs)
        return [x for x in runs if cells.has_held(cell, x, tmp_path / "run.dump")]

    for limit_eV in (-0.05, 0.0, 0.05):
        assert list_kept(limit_eV, lowest_eV) == [0.3, 0.01, 0.2]
    assert list_kept(0.15, lowest_eV) == [0.3, 0.2]
    assert list_kept(0.0, lowest_eV[:4]) == [0.3, 0.01]  # as after a kill
