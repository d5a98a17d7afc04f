"""Potentials with holes, and with a false ground state."""

from dataclasses import replace
from pathlib import Path

import numpy as np
import pytest
from ase import Atoms
from ase.build import bulk
from mpi4py import MPI

import pin_tools
from quorum_md.base.reasons import Kind
from quorum_md.cli import main
from quorum_md.lammps.collapse import CollapseError, CollapseGuard, has_overlap
from quorum_md.lammps.plain_run import PlainRun
from quorum_md.phases import analyse
from quorum_md.phases.blocks.store import Store
from quorum_md.phases.execution.preparation import find_phases
from quorum_md.phases.planning.ranges import begin_search_at
from quorum_md.phases.sampling.anchor_run import run_anchor
from quorum_md.phases.sampling.box import Box, JobContext
from quorum_md.phases.sampling.potential import read_potential
from quorum_md.phases.sampling.start import ideal_frame
from quorum_md.phases.sampling.state_run import run_state
from quorum_md.phases.search.search import read_finished_search, read_system
from quorum_md.phases.system.grid import State
from quorum_md.phases.system.input import read_phases

ATTRACTION = "pair_style gauss 4\npair_coeff * * 1 0.2\n"
# a Morse potential with a well of finite depth inside, so that LAMMPS itself never fails
WELL = """pair_style hybrid/overlay morse 4.5 cosine/squared 2.4
pair_coeff * * morse 0.3 1.2 3.0
pair_coeff * * cosine/squared 30 0.8
"""
# This iron prefers bcc by 120 meV (Mendelev et al. 2003), and plays nickel, which is fcc.
IRON = "pair_style eam/fs/opt\npair_coeff * * Fe_mm.eam.fs Fe\n"


@pytest.fixture(autouse=True)
def in_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def write_input(script, element, tables):
    Path("in.pot").write_text(script)
    Path("p.toml").write_text(f'[potential]\nscript = "in.pot"\nelements = ["{element}"]\n{tables}')


def search(script, element, more=""):
    write_input(script, element, f'[search]\nformula = "{element}"\n{more}')
    find_phases(read_phases("p.toml"), MPI.COMM_SELF)
    return read_finished_search("p.toml")


def make_context(script, phase='structure = "fcc", formula = "Au", lattice_A = 4.1'):
    tables = f"[phases]\nx = {{{phase}, atoms = 108}}\n[state]\ntemperatures_K = [900, 1000]"
    write_input(script, "Au", tables)
    system = read_system("p.toml")
    store = Store(system, system.phases[0])
    return JobContext(system, read_potential(system.file), store, MPI.COMM_SELF)


def open_box(context):
    frame = ideal_frame(context, State(1000, 0, 0), np.random.default_rng(0))
    return Box(context, "gold", Path("log"), frame)


@pytest.mark.parametrize(
    ("formula", "pressure_GPa", "volume_A3"),  # each is denser than in nature
    [
        *(("H", 0, 1), ("H", 5000, 0.3), ("C", 0, 4), ("Os", 0, 11), ("Cs", 200, 10)),
        *(("Os", 750, 7), ("Fe", 10_000, 2), ("Al", 30_000, 1), ("LaH10", 200, 2.3)),
    ],
)
def test_dense_matter_is_no_collapse(formula, pressure_GPa, volume_A3):
    symbols = [*Atoms(formula).symbols]
    guard = CollapseGuard(symbols, 100 * len(symbols), pressure_GPa)
    assert volume_A3 / 30 < guard.least_volume_A3 / len(symbols) < volume_A3


def check_dimer(formula, distance_A, pull_eV_A, atoms_per_molecule=1):
    atoms = Atoms(formula, [[0, 0, 0], [distance_A, 0, 0]], cell=[9, 9, 9])
    forces = np.array([[pull_eV_A, 0, 0], [-pull_eV_A, 0, 0]])
    CollapseGuard([*atoms.symbols], atoms.get_volume(), 0).check(atoms, forces, atoms_per_molecule)


def test_only_overlapping_atoms_that_attract_are_in_a_hole():
    for formula, distance_A in {"H2": 0.5, "N2": 1.0, "UO": 1.6, "Mo2": 1.8}.items():
        check_dimer(formula, distance_A, 10)
    check_dimer("Ta2", 1.2, -100)
    check_dimer("Ta2", 0.0, 0)
    check_dimer("Ta2", 1.2, 10, atoms_per_molecule=2)
    with pytest.raises(CollapseError, match="Ta and Ta attract each other at 1.2 Å"):
        check_dimer("Ta2", 1.2, 10)


def test_the_search_leaves_out_the_crystals_that_collapse():
    found = search("pair_style pod\npair_coeff * * Ta_param.pod Ta_coeff.pod Ta\n", "Ta")
    assert found.relaxed[0].name == "bcc" and not found.remarks and not found.doubts
    assert {"beta-Sn", "alpha-As", "alpha-Ga"} < {x.name for x in found.relaxed if x.has_no_minimum}


def test_a_relaxation_ends_at_the_least_volume():
    with open_box(make_context(ATTRACTION)) as box:
        assert not box.relax_volume(0.0, is_guess=True)
        assert box.lengths.prod() / box.n_atoms > 5


def test_a_relaxation_that_begins_in_a_hole_finds_the_minimum_outside():
    lengths_A = []
    for factor in (1.0, 0.68):
        context = make_context(
            WELL, f'structure = "fcc", formula = "Au", lattice_A = {4.8 * factor}'
        )
        with open_box(context) as box:
            assert box.relax_volume(0.0, is_guess=False)
            lengths_A.append(box.lengths[0])
    assert lengths_A[1] == pytest.approx(lengths_A[0], rel=0.02)


@pytest.mark.parametrize(("rate", "finding"), [(-0.9, "falls below"), (100, "explodes")])
def test_a_run_ends_in_the_row_in_which_its_volume_runs_away(rate, finding):
    with open_box(make_context("pair_style zero 2\npair_coeff * *\n")) as box:
        box.do(f"variable rate equal $(lx*{rate})", "variable shift equal v_rate*time")
        box.do("fix strain all deform 1 x variable v_shift v_rate y variable v_shift v_rate")
        box.start_langevin("nve", 1, np.random.default_rng(0))
        box.set_up()
        with pytest.raises(CollapseError, match=finding):
            box.steps(1000)
        assert box.step == {-0.9: 470, 100: 310}[rate]  # (1 + rate t)² is 1/3, or 1000


def test_a_plain_run_ends_when_it_collapses():
    atoms = bulk("Au", cubic=True) * 3
    potential = make_context(ATTRACTION).potential
    run = PlainRun(potential, Path("run").absolute(), atoms, 10, 0, "volume", 1, 5000, 100, 10)
    reason = run.run("gold")
    assert reason.kind == Kind.RUN_FAILS and "hole" in str(reason)


def test_a_melt_that_falls_into_a_hole_gives_no_block():
    context = make_context(WELL.replace("2.4", "2.0"), 'melt = "Au"')
    block = run_state(context, State(4000, 0, 0), 0, 500, None)
    assert block["change"].kind == Kind.RUN_FAILS and "hole" in str(block["change"])


def test_a_switch_that_falls_into_a_hole_gives_no_work():
    context = make_context(WELL)
    state = State(3000, 0, 0)
    start = ideal_frame(context, state, np.random.default_rng(0))._asdict()
    start |= {"state": np.array(state), "stiffness_eV_A2": 2000.0, "spring_eV_A2": 2.0}
    block = run_anchor(context, state, 0, 1000, start)
    assert "attract each other" in str(block["change"]) and "works_eV" not in block


def test_a_false_ground_state_is_a_candidate_and_its_advice_removes_it():
    found = search(IRON, "Ni")
    assert [name for name, x in found.phases.items() if not x.candidate] == ["fcc", "melt"]
    advice = 'leave_out = ["bcc", "hcp"]'
    assert "bcc lies 120 meV" in found.remarks[0] and advice in found.remarks[0]
    assert not replace(found, rules=4).phases["bcc"].candidate
    assert search(IRON, "Ni", advice).relaxed[0].name == "fcc"


def test_interface_pinning_ends_in_a_hole(tmp_path):
    tables = {"crystal": {"formula": "Au", "lattice_A": 4.2}, "potential": {"elements": ["Au"]}}
    pin_tools.write_run(tmp_path, state={"temperatures_K": [2000.0]}, **tables)
    Path("in.lj").write_text(WELL + "timestep 0.002\n")
    assert "a hole in the potential" in pin_tools.pin(tmp_path, "run", "run.toml", code=2)


@pytest.mark.slow
@pytest.mark.filterwarnings("ignore:.*atom types have the names of Fe")
def test_a_false_ground_state_and_the_observed_crystal_both_get_a_melting_point():
    tables = '[search]\nformula = "Ni"\nleave_out = ["hcp"]\n[goal]\nerror_K = 30'
    write_input(IRON, "Ni", tables)
    begin_search_at(Path("phases"), 1350, 1680)  # this lacks the melting of bcc
    assert main(["phases", "p.toml"]) == 0
    diagram = analyse("p.toml")
    points = {x.title.split()[0]: x for x in diagram.transitions if "melt" in x.phases}
    assert points["bcc"].is_stable and not points["fcc"].is_stable
    assert points["bcc"].mean == pytest.approx(1772, abs=3 * points["bcc"].sampling_error)
    assert points["fcc"].mean < points["bcc"].mean and points["fcc"].sampling_error < 30
    assert any(x.startswith("the observed fcc is metastable, and melts") for x in diagram.notes)


@pytest.mark.parametrize(
    ("pair", "distance_A", "overlaps"),
    [("Ni2", 1.3, True), ("Ni2", 1.6, False), ("H2", 0.6, False)],
)
def test_atoms_overlap_only_within_any_bond(pair, distance_A, overlaps):
    atoms = Atoms(pair, [[0, 0, 0], [distance_A, 0, 0]], cell=[5, 5, 5], pbc=True)
    assert has_overlap(atoms) == overlaps


def test_the_guess_of_a_lattice_does_not_leap_into_a_hole_with_a_bottom():
    """Jacobsen's aluminium has a second, far deeper minimum at 3.9 Å³."""
    script = "pair_style eam\npair_coeff * * Al_jnp.eam\n"
    tables = '[phases]\nx = {structure = "fcc", formula = "Al"}\n[state]\ntemperatures_K = [900]'
    write_input(script, "Al", tables)
    system = read_system("p.toml")
    store = Store(system, system.phases[0])
    with open_box(JobContext(system, read_potential(system.file), store, MPI.COMM_SELF)) as box:
        assert box.relax_volume(0.0, is_guess=True)
        assert box.volume_A3 / box.n_atoms == pytest.approx(15.9, rel=0.04)
