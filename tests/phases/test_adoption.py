"""The crystal that a phase has turned into: its cell, its name, and its place in the run."""

import json
from dataclasses import replace
from types import SimpleNamespace

import numpy as np
import pytest
from ase.build import bulk, make_supercell
from made_up_phases import write
from mpi4py import MPI

from quorum_md.errors import QuorumError
from quorum_md.lammps.box import Frame
from quorum_md.lammps.stability import LOSES_PEAKS
from quorum_md.phases.blocks.store import Store
from quorum_md.phases.fit.phase_runs import PhaseRuns
from quorum_md.phases.planning.adoption import MOST_ADOPTIONS, adopt_crystal
from quorum_md.phases.sampling.box import JobContext
from quorum_md.phases.sampling.potential import read_potential
from quorum_md.phases.sampling.product import find_product, read_product, span_lattice
from quorum_md.phases.sampling.state_run import run_state
from quorum_md.phases.search.search import read_system
from quorum_md.phases.system.adopted import write_adopted
from quorum_md.phases.system.choices import read_choices, write_choices
from quorum_md.phases.system.grid import State
from quorum_md.phases.system.input import SearchTable, read_phases
from quorum_md.phases.system.prototypes import PROTOTYPES
from quorum_md.phases.system.system import system_with
from quorum_md.structures.symmetry import idealise, symmetry_of

AXIS = "Cu", "Ag"
RANGE = "temperatures_K = [900, 1300]"
SOLUTION = """fcc = { structure = "fcc", formula = "CuAg", fractions = [0, 1] }
melt = { melt = "CuAg", fractions = [0, 1] }"""
COMPOUND = 'AB = { file = "phases/search/AB.extxyz", formula = "CuAg", fractions = [0.47, 0.53] }'
STATE = State(944.0, 0.0, 0.5)
LATTICES_A = {"bcc": 2.9, "fcc": 3.6}


def build(name, elements=AXIS):
    return next(each for each in PROTOTYPES if each.name == name).built(elements)


def heat(box, wrong_share=0.0, seed=0):
    """Return frames of a crystal that vibrates and drifts, with some atoms of the other element."""
    generator = np.random.default_rng(seed)
    spacing_A = np.cbrt(box.get_volume() / len(box))
    frames = []
    for _ in range(10):
        is_second = (box.symbols == "Ag") ^ (generator.random(len(box)) < wrong_share)
        places_A = box.positions + 0.7 + generator.normal(0, 0.09 * spacing_A, (len(box), 3))
        order = generator.permutation(len(box))
        scaled = box.cell.scaled_positions(places_A)
        frames.append(Frame(box.cell.array, scaled[order], 1 + is_second[order]))
    return frames


def reduce(frames):
    cell = read_product(find_product(frames, 2), AXIS)
    return cell and idealise(cell, 0.1 * np.cbrt(cell.get_volume() / len(cell)))


@pytest.mark.parametrize(
    ("name", "matrix"),
    [
        ("B2", [[4, 4, 0], [-4, 4, 0], [0, 0, 4]]),
        ("L1_2", 4 * np.eye(3)),
        ("D0_22", np.diag([4, 4, 2])),
        ("D0_19", np.diag([3, 3, 3])),
        ("C11_b", np.diag([4, 4, 2])),
        ("C15", 2 * np.eye(3)),
    ],
)
def test_a_hot_box_with_antisites_is_reduced_to_its_prototype(name, matrix):
    cell = build(name)
    found = reduce(heat(make_supercell(cell, matrix), wrong_share=0.1))
    assert symmetry_of(found).number == symmetry_of(cell).number
    assert found.get_chemical_formula() == cell.get_chemical_formula()
    assert found.get_volume() == pytest.approx(cell.get_volume())


def test_a_random_solution_is_the_lattice_of_its_main_element():
    found = reduce(heat(bulk("Cu", "bcc", a=3.0, cubic=True) * 5, wrong_share=0.3))
    assert symmetry_of(found).symbol == "Im-3m" and found.get_chemical_formula() == "Cu2"


def test_a_melt_and_a_faulted_crystal_are_no_products():
    box = bulk("Cu", cubic=True) * 4
    generator = np.random.default_rng(0)
    assert not find_product([x._replace(scaled=generator.random((256, 3))) for x in heat(box)], 2)
    box.positions[box.get_scaled_positions()[:, 2] > 0.4] += [0.9, 0.5, 0]
    assert not find_product(heat(box), 2)


def test_a_lattice_is_spanned_by_vectors_that_are_no_basis():
    vectors = np.array([[4, 0, 0], [6, 0, 0], [0, 3, 3], [0, 3, -3], [2, 6, 0]])
    assert abs(round(np.linalg.det(span_lattice(vectors)))) == 2 * 18


def write_searched(folder, more=""):
    (folder / "phases" / "search").mkdir(parents=True)
    build("B8_1").write(folder / "phases" / "search" / "AB.extxyz")
    return write(folder, f"{SOLUTION}\n{more}", RANGE)


def fail_into(system, source, *cells):
    """Return the runs of a phase whose states have turned into some crystals."""
    store = Store(system, next(x for x in (*system.phases, *system.candidates) if x.name == source))
    for k, cell in enumerate(cells):
        block = {"change": LOSES_PEAKS, "steps": 1} | find_product(heat(cell * 4), 2)
        store.write("state", STATE._replace(temperature_K=500.0 + k), 0, block)
    return [PhaseRuns(system, store)]


def go_on(path, choices):
    write_adopted(read_phases(path).folder, choices.adopted)
    write_choices(read_phases(path).folder, choices)
    return read_system(path)


def test_the_order_of_a_solution_becomes_a_candidate_once(tmp_path):
    system = read_system(path := write_searched(tmp_path))
    choices, why = adopt_crystal(system, fail_into(system, "fcc", build("L1_2")))
    assert why == "fcc turns into CuAg3-L1_2 (Pm-3m), which becomes a candidate"
    system = go_on(path, choices)
    (candidate,) = system.untried
    assert candidate.is_ordered and candidate.fractions == (0.72, 0.78) and candidate.table.widen
    assert not system.choices.successors and not adopt_crystal(system, fail_into(system, "fcc"))


def test_a_new_lattice_of_an_element_is_adopted_but_a_known_one_is_not(tmp_path):
    system = read_system(path := write_searched(tmp_path))
    assert not adopt_crystal(system, fail_into(system, "fcc", build("fcc", ["Ag"])))
    choices, _ = adopt_crystal(system, fail_into(system, "fcc", build("bcc", ["Ag"])))
    (candidate,) = go_on(path, choices).untried
    assert (candidate.name, candidate.table.structure) == ("Ag-bcc", "bcc")
    assert candidate.fractions == (0.9, 1.0)


def test_a_compound_that_never_holds_competes_with_its_successor(tmp_path):
    system = read_system(path := write_searched(tmp_path, COMPOUND))
    choices, _ = adopt_crystal(system, fail_into(system, "AB", build("B2")))
    assert choices.successors == {"AB": "CuAg-B2"}
    assert [x.name for x in go_on(path, choices).untried] == ["AB", "CuAg-B2"]


def test_a_state_with_the_sites_of_the_successor_ends_a_compound(tmp_path, monkeypatch):
    system = read_system(write_searched(tmp_path, COMPOUND))
    system = replace(system, choices=replace(system.choices, successors={"AB": "B2"}))
    monkeypatch.setattr("quorum_md.phases.fit.phase_runs.find_new_symmetry", lambda *_: "Pm-3m")
    store = Store(system, next(x for x in system.phases if x.name == "AB"))
    state = PhaseRuns(system, store).find_column(0.5).states[1]
    store.write("state", state, 0, {"change": "", "steps": 1})
    runs = PhaseRuns(system, store)
    changes = {key: str(x) for key, x in runs.find_column(0.5).changes.items()}
    assert not runs.states and changes == {state: "it turns into B2"}


def test_a_strained_product_is_named_by_its_lattice_too(tmp_path):
    """With c/a = 1.37, the cell of D0₂₂ is nearly D0₃."""
    system = read_system(write_searched(tmp_path))
    cell = build("D0_22")
    cell.set_cell([4.06, 4.06, 5.58], scale_atoms=True)
    choices, _ = adopt_crystal(system, fail_into(system, "fcc", cell))
    assert [*choices.adopted] == ["CuAg3-D0_3"]


def test_adoptions_are_limited(tmp_path):
    system = read_system(path := write_searched(tmp_path))
    fail_into(system, "fcc", *map(build, ("B1", "B2", "L1_2", "C1")))
    while change := adopt_crystal(system, fail_into(system, "fcc")):
        system = go_on(path, change[0])
    assert len(system.untried) == MOST_ADOPTIONS == 3


def test_a_crystal_that_the_user_leaves_out_is_not_adopted(tmp_path):
    system = read_system(path := write_searched(tmp_path))
    choices, _ = adopt_crystal(system, fail_into(system, "fcc", build("B2")))
    file = read_phases(path)
    file = replace(
        file, settings=replace(file.settings, search=SearchTable(leave_out=("CuAg-B2",)))
    )
    for own in system.choices, choices:
        system = system_with(file, own)
        assert not system.candidates and not adopt_crystal(system, fail_into(system, "fcc"))


def test_named_phases_get_no_others(tmp_path):
    system = read_system(write(tmp_path, SOLUTION, RANGE))
    assert not adopt_crystal(system, fail_into(system, "fcc", build("B2")))


def test_a_damaged_crystal_in_the_choices_is_refused(tmp_path):
    system = read_system(path := write_searched(tmp_path))
    go_on(path, adopt_crystal(system, fail_into(system, "fcc", build("B2")))[0])
    stored = tmp_path / "phases" / "choices.json"
    content = json.loads(stored.read_text())
    content["adopted"]["CuAg-B2"]["scaled"].pop()
    stored.write_text(json.dumps(content))
    with pytest.raises(QuorumError, match="is damaged"):
        read_choices(stored.parent)


@pytest.mark.parametrize(
    ("lattice", "x", "name"), [("bcc", 0.5, "NiAl-B2"), ("fcc", 0.25, "Ni3Al-L1_2")]
)
def test_a_real_solution_orders_into_its_compound(lattice, x, name, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "phases" / "search").mkdir(parents=True)
    phases = SOLUTION.replace("CuAg", "NiAl").replace(
        '"fcc"', f'"{lattice}", lattice_A = {LATTICES_A[lattice]}'
    )
    path = tmp_path / write(tmp_path, phases, RANGE)
    path.write_text(path.read_text().replace('["Cu", "Ag"]', '["Ni", "Al"]'))
    script = "pair_style eam/alloy\npair_coeff * * NiAlH_jea.eam.alloy Ni Al\n"
    (tmp_path / "in.potential").write_text(script)
    system = read_system(str(path))
    store = Store(system, system.phases[0])
    context = JobContext(system, read_potential(system.file), store, MPI.COMM_SELF)
    state = State(1100.0, 0.0, x)
    block = run_state(context, state, 0, 1000, None)
    assert block["change"].kind == "orders"
    store.write("state", state, 0, block)
    choices, _ = adopt_crystal(
        system, [SimpleNamespace(phase=store.phase, system=system, store=store, states={})]
    )
    assert [*choices.adopted] == [name]
