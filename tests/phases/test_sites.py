"""A crystal stays itself if its sites move, its layers slide, or a few atoms change places."""

from dataclasses import replace

import numpy as np
import pytest
from ase.build import bulk
from ase.spacegroup import crystal
from mpi4py import MPI

from quorum_md.lammps.box import Frame
from quorum_md.lammps.stability import MELTS
from quorum_md.phases import analyse, run
from quorum_md.phases.blocks.store import Store
from quorum_md.phases.sampling import sites
from quorum_md.phases.sampling.sites import SiteWatch, find_layers, find_new_symmetry
from quorum_md.phases.search.search import read_system

GRAPHITE = crystal(
    "CC",
    [(0, 0, 1 / 4), (1 / 3, 2 / 3, 1 / 4)],
    spacegroup=194,
    cellpar=[2.464, 2.464, 6.711, 90, 90, 120],
)
NIOBIUM = bulk("Nb", cubic=True)
ARGON = "pair_style lj/cut 7.5\npair_coeff 1 1 0.0103 3.405\npair_modify shift yes\n"


def write_input(folder, cell, script=ARGON, kelvin=60, more=""):
    folder.mkdir(exist_ok=True)
    cell.write(folder / "cell.vasp")
    (folder / "in.potential").write_text(script)
    (folder / "phases.toml").write_text(
        f'[potential]\nscript = "in.potential"\n[state]\ntemperatures_K = {kelvin}\n'
        f'[phases]\nsolid = {{ file = "cell.vasp" }}\n{more}'
    )
    return str(folder / "phases.toml")


def make_phase(folder, cell):
    return read_system(write_input(folder, cell)).phases[0]


def make_frame(phase, steps_A=0.0):
    atoms = phase.atoms.copy()
    atoms.rattle(0.08)
    atoms.positions += steps_A
    return Frame(atoms.cell.array, atoms.get_scaled_positions(), np.ones(len(atoms), int))


def build_arsenic(z, c_A=10.548):
    return crystal("As", [(0, 0, z)], spacegroup=166, cellpar=[3.76, 3.76, c_A, 90, 90, 120])


@pytest.mark.parametrize("z", [0.2271, 0.233])
def test_the_given_sites_do_not_decide(tmp_path, z):
    phase = make_phase(tmp_path, build_arsenic(z))
    heights = phase.unit.get_scaled_positions()[:, 2]
    steps_A = np.outer(np.round(12 * heights) / 12 - heights, phase.unit.cell[2])
    cell_A, scaled, _ = make_frame(phase, np.tile(steps_A, (phase.n_atoms // 6, 1)))
    watch = SiteWatch(phase, cell_A)
    assert not (watch.of_frame(scaled, cell_A) or watch.of_mean_density())
    assert watch.of_frame(np.random.default_rng(0).random(scaled.shape), cell_A) == MELTS
    offsets = steps_A @ np.linalg.inv(cell_A)
    cubic = {"offsets": offsets, "mean_cell_A": cell_A * [1, 1, 3.76 * 6**0.5 / 10.548]}
    assert find_new_symmetry(phase, [cubic]).symbol == "Pm-3m"
    assert not find_new_symmetry(phase, [{"offsets": offsets / 5, "mean_cell_A": 1.02 * cell_A}])


@pytest.mark.parametrize("is_candidate", [True, False])
def test_a_small_distortion_of_a_candidate_may_vanish(tmp_path, is_candidate):
    cell = bulk("Po", "sc", a=3.158)
    cell.set_cell([3.158, 3.158, 3.379], scale_atoms=True)
    phase = make_phase(tmp_path, cell)
    phase = replace(phase, table=replace(phase.table, candidate=is_candidate))
    kept = {"offsets": np.zeros((len(phase.unit), 3)), "mean_cell_A": phase.atoms.cell.array}
    cubic = kept | {"mean_cell_A": kept["mean_cell_A"] * [1, 1, 3.158 / 3.379]}
    assert not find_new_symmetry(phase, [kept])
    found = find_new_symmetry(phase, [cubic])
    assert (found and found.symbol) == ("Pm-3m" if is_candidate else None)


def test_atoms_that_change_places_are_sorted_but_a_lasting_defect_counts(tmp_path):
    phase = make_phase(tmp_path, NIOBIUM)
    frame = make_frame(phase)
    hopped = frame._replace(scaled=frame.scaled[[1, 2, 0, *range(3, phase.n_atoms)]])
    watch = SiteWatch(phase, frame.cell_A)
    assert not watch.is_on_sites(hopped.scaled, frame.cell_A)
    for _ in range(50):
        assert (hopped.scaled[watch.sort_atoms(hopped)] == frame.scaled).all()
    assert not watch.has_strays
    hopped.scaled[0] += [0.4, 0.4, 0.5]
    for _ in range(50):
        watch.sort_atoms(hopped)
    assert watch.has_strays


@pytest.mark.parametrize("axes", [[0, 1, 2], [2, 0, 1]])
def test_layers_are_found_in_any_orientation(tmp_path, axes):
    cell = GRAPHITE.copy()
    cell.set_cell(cell.cell[axes])
    phase = make_phase(tmp_path, cell)
    layers = find_layers(phase)
    assert [len(x) for x in layers] == [50] * 4
    watch = SiteWatch(phase, phase.atoms.cell.array)
    for part, has_slid in ((0.08, False), (0.2, True)):
        steps_A = np.outer(np.isin(range(200), layers[0]), part * phase.unit.cell[1])
        cell_A, scaled, _ = make_frame(phase, steps_A)
        assert watch.has_slid(scaled, cell_A) == has_slid
        assert not (watch.of_frame(scaled, cell_A) or watch.of_mean_density())


@pytest.mark.parametrize("element", ["Nb", "Zn", "Si", "Po"])
def test_other_crystals_have_no_layers(tmp_path, element):
    assert not find_layers(make_phase(tmp_path, bulk(element)))


def compute_gibbs(path, kelvin):
    assert run(path, MPI.COMM_SELF) == 0
    return analyse(path).gibbs("solid", temperature_K=kelvin)


@pytest.mark.parametrize("is_direct", [True, False])
def test_repeated_steps_do_not_change_a_free_energy(tmp_path, monkeypatch, is_direct):
    def compute(name):
        cell = bulk("Ar", cubic=True)
        return compute_gibbs(write_input(tmp_path / name, cell, more="[run]\natoms = 108"), 60)

    if is_direct:
        monkeypatch.setattr(Store, "needs_pair_trial", lambda *_: False)
    plain = compute("plain")
    generator = np.random.default_rng(0)
    monkeypatch.setattr(sites.SiteWatch, "is_on_sites", lambda *_: generator.random() < 0.6)
    repeated = compute("repeated")
    assert 0 < abs(repeated.mean - plain.mean) < 3 * 2**0.5 * plain.sampling_error
    assert repeated.sampling_error < 2 * plain.sampling_error


@pytest.mark.slow
def test_graphite_has_its_harmonic_free_energy(tmp_path):
    """The classical harmonic value, without the six sliding modes, is −7.363 eV."""
    path = write_input(tmp_path, GRAPHITE, "pair_style lcbop\npair_coeff * * C.lcbop C\n", 1000)
    found = compute_gibbs(path, 1000)
    assert found.verdict == "ok" and abs(found.mean + 7.363) < 2 * found.sampling_error < 0.012
    assert any("layers of solid slide" in note for note in analyse(path).notes)
