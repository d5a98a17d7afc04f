"""Every workflow reads a crystal alike, and finds the same symmetry in it."""

import json
from pathlib import Path

import ase.io
import pytest
from ase.build import bulk
from ase.spacegroup import crystal

from quorum_md import QuorumError
from quorum_md.learning.averages.crystal import barostat_of, read_cell
from quorum_md.learning.averages.input import read_learn
from quorum_md.learning.averages.plan import make_plan
from quorum_md.learning.common.cells import large_cell
from quorum_md.phases.search.search import read_system
from quorum_md.pinning.crystal import build_box
from quorum_md.pinning.input import read_pin
from quorum_md.structures.symmetry import freedom_of, has_one_kind_of_site, symmetry_of

MODEL = 'potential = { model = "hea25"%s }\n'
REST = {
    "phases": MODEL % "",
    "pin": MODEL % ", timestep_fs = 2" + "run = { production_steps = 2000, atoms = 200 }",
    "learn": 'dft.command = "x {input} {output}"\naverage = { observable = "a", error = 1 }',
}
CELLS = {
    "phases": lambda: read_system("x.toml").phases[0].atoms,
    "pin": lambda: build_box(read_pin("x.toml")).atoms,
    "learn": lambda: make_plan(read_learn("x.toml")).crystal,
}
ALLOYS = {
    "phases": 'formula = "CuAu", fractions = [0, 1]',
    "pin": "composition = { Cu = 0.5, Au = 0.5 }",
    "learn": 'formula = "Cu0.5Au0.5"',
}


@pytest.fixture(autouse=True)
def folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def box_of(command, keys):
    text = f"phases.x = {{ {keys} }}\nstate.temperatures_K = [900, 1000]\n{REST[command]}"
    Path("x.toml").write_text(text)
    return CELLS[command]()


def made(symbols, sites, group, *cell):
    return crystal(symbols, sites, spacegroup=group, cellpar=[*cell, 90, 90, 90][:6])


def noisy_silicon():
    (atoms := bulk("Si", cubic=True)).rattle(0.001, seed=1)
    return atoms


def rounded_hcp():
    (atoms := bulk("Mg")).set_scaled_positions([[0.333, 0.667, 0.25], [0.667, 0.333, 0.75]])
    return atoms


POLAR = [(0, 0, 0), (0.5, 0.5, 0.512), (0.5, 0.5, -0.02), (0.5, 0, 0.49)]


@pytest.mark.parametrize(
    ("unit", "group", "freedom"),
    [
        (bulk("Cu"), 225, "volume"),
        (bulk("Cu", orthorhombic=True), 225, "volume"),
        (noisy_silicon(), 227, "volume"),
        (made(["Fe", "S"], [(0, 0, 0), (0.385,) * 3], 205, 5.42, 5.42, 5.42), 205, "volume"),
        (rounded_hcp(), 194, "axis"),
        (bulk("Mg", orthorhombic=True), 194, "axis"),
        (made(["Ba", "Ti", "O", "O"], POLAR, 99, 4.0, 4.0, 4.0), 99, "axis"),
        (made(["Cu", "Au"], [(0, 0, 0), (0.5,) * 3], 47, 3.67, 2.8, 2.8), 123, "edges"),
        (made(["U"], [(0, 0.1025, 0.25)], 63, 2.85, 5.87, 4.95), 63, "edges"),
        (bulk("Bi"), 166, "all"),
    ],
)
def test_space_group_and_free_strains_in_any_orientation(unit, group, freedom):
    assert (barostat_of(large_cell(unit, 64), unit) == "iso") == (freedom == "volume")
    for angle in (0, 37):
        unit.rotate(angle, (1, 2, 3), rotate_cell=True)
        assert (symmetry_of(unit).number, freedom_of(unit)) == (group, freedom)


def test_sites_that_differ_only_in_far_neighbours_are_of_two_kinds():
    double_hcp = made(
        ["La"] * 2, [(0, 0, 0), (1 / 3, 2 / 3, 0.25)], 194, 3.77, 3.77, 12.31, 90, 90, 120
    )
    assert has_one_kind_of_site(rounded_hcp()) and not has_one_kind_of_site(double_hcp)


@pytest.mark.parametrize("command", CELLS)
def test_the_end_of_a_relaxation_counts(command):
    ase.io.write("x.extxyz", [bulk("Cu", a=a_A, cubic=True) for a_A in (3.9, 3.6)])
    box = box_of(command, 'file = "x.extxyz"')
    assert box.get_volume() / len(box) == pytest.approx(3.6**3 / 4)


def test_the_edges_of_a_box_of_primitive_cells_move_apart():
    """Its faces are (111) planes. With 432 atoms of hot copper, a fixed shape leaves 0.3 GPa."""
    bulk("Cu", a=3.6).write("x.extxyz")
    box_of("pin", 'file = "x.extxyz"')
    assert not build_box(read_pin("x.toml")).cubic


def test_folders_of_former_releases_keep_their_frame_and_their_barostat():
    ase.io.write("x.extxyz", [bulk("Cu", a=a_A, cubic=True) for a_A in (3.9, 3.6)])
    box_of("learn", 'file = "x.extxyz"')
    Path("learn").mkdir()
    Path("learn/rounds.json").write_text(json.dumps({"format": "quorum-md rounds", "version": 4}))
    assert read_cell(read_learn("x.toml")).cell[0, 0] == 3.9
    box_of("pin", 'file = "x.extxyz"')
    assert build_box(read_pin("x.toml")).cubic
    Path("pin/solid-0900.0K").mkdir(parents=True)
    Path("pin/solid-0900.0K/job.json").write_text('{"kind": "solid"}')
    assert not build_box(read_pin("x.toml")).cubic


@pytest.mark.parametrize("command", CELLS)
def test_the_cif_of_a_solid_solution_gives_the_sites_of_an_alloy(command):
    def write(*parts):
        cell = {"onduplicates": "keep", "spacegroup": 225, "cellpar": [3.87] * 3 + [90] * 3}
        crystal(["Cu", "Au"], [(0, 0, 0)] * 2, occupancies=parts, **cell).write("x.cif")

    write(0.5, 0.5)
    box = box_of(command, f'file = "x.cif", {ALLOYS[command]}')
    assert box.get_volume() / len(box) == pytest.approx(3.87**3 / 4)
    assert command == "phases" or box.get_chemical_formula(empirical=True) == "AuCu"
    with pytest.raises(QuorumError, match=f"occupancy .*; give .*{ALLOYS[command].split()[0]}"):
        box_of(command, 'file = "x.cif"')
    write(0.5, 0.3)
    with pytest.raises(QuorumError, match="vacancies"):
        box_of(command, f'file = "x.cif", {ALLOYS[command]}')
