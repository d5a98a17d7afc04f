"""The crystals that a search adds to its common prototypes: the library, and random alloys."""

import json
from collections import Counter
from pathlib import Path

import numpy as np
import pytest
from ase.build import bulk
from mpi4py import MPI

from quorum_md.base.reasons import Kind
from quorum_md.cli import main
from quorum_md.cli.html.phases import describe_search
from quorum_md.phases.execution.preparation import find_phases
from quorum_md.phases.search import alloys, by_potential, library
from quorum_md.phases.search.alloys import build_alloy
from quorum_md.phases.search.search import read_finished_search
from quorum_md.phases.system import prototypes
from quorum_md.phases.system.input import read_phases
from quorum_md.phases.system.selection import Relaxed, Search
from quorum_md.structures.symmetry import name_lattice

FOILES = "pair_style eam\npair_coeff 1 1 Cu_u3.eam\npair_coeff 2 2 Au_u3.eam\n"


def read_input(folder, formula, more="", surrogate=False):
    (folder / "in.eam").write_text(FOILES)
    potential = '[potential]\nscript = "in.eam"\nelements = ["Cu", "Au"]\n'
    potential += "surrogate = true\n" * surrogate
    (folder / "phases.toml").write_text(f'{potential}[search]\nformula = "{formula}"\n{more}')
    return read_phases(str(folder / "phases.toml"))


def run_search(folder, formula, **options):
    find_phases(read_input(folder, formula, **options), MPI.COMM_SELF)
    return read_finished_search(str(folder / "phases.toml"))


@pytest.mark.parametrize(
    ("name", "lattice"), [("L1_2", "fcc"), ("D0_22", "fcc"), ("B2", "bcc"), ("D0_19", "hcp")]
)
def test_a_superstructure_is_known_by_its_lattice(name, lattice):
    prototype = next(x for x in prototypes.PROTOTYPES if x.name == name)
    assert name_lattice(prototype.built(["Cu", "Au"])) == lattice
    assert not name_lattice(bulk("NaCl", "rocksalt", a=5.6))


def test_an_ordered_crystal_competes_with_its_random_alloy(tmp_path):
    search = run_search(tmp_path, "Cu3Au")
    ordered, alloy = (
        next(x for x in search.relaxed if x.name == y) for y in ("L1_2", "random-fcc")
    )
    assert alloy.is_random and ordered.height_meV < alloy.height_meV
    table = search.phases["random-fcc"]
    assert (table.structure, table.formula, table.candidate) == ("fcc", "Cu3Au", False)
    (scope,) = search.scope
    assert "crystals of the AFLOW library, random alloys on fcc" in scope


@pytest.mark.parametrize(
    ("counts", "n_atoms"), [((75, 25), 32), ((50, 50), 32), ((3, 1), 32), ((7, 3), 20)]
)
def test_the_cell_of_a_random_alloy_has_the_reduced_formula(counts, n_atoms):
    (alloy,) = build_alloy(dict(zip(("Cu", "Au"), counts, strict=True)), "fcc", 13.0)
    assert len(alloy.atoms) == n_atoms
    assert alloy.atoms.symbols.count("Cu") * sum(counts) == counts[0] * n_atoms


def test_a_formula_in_per_cent_has_its_random_alloy(tmp_path):
    search = run_search(tmp_path, "Cu75Au25")
    assert search.phases["random-fcc"].formula == "Cu75Au25" and not search.untried_alloys


def test_an_alloy_without_a_small_cell_is_named_and_casts_doubt(tmp_path, monkeypatch):
    assert not [*build_alloy({"Cu": 22, "Au": 1}, "fcc", 13.0)]
    monkeypatch.setattr(alloys, "_ATOMS", ())
    more = "{}[state]\ntemperatures_K = [900]\n"
    search = run_search(tmp_path, "Cu3Au", more=more.format(""))
    reason = search.untried_alloys["random-fcc"]
    assert reason.kind == Kind.INCOMPLETE_SEARCH and str(reason) in search.lines()
    assert 'fcc = { structure = "fcc", formula = "Cu3Au" }' in reason.advice
    own = '[phases]\nfcc = { structure = "fcc", formula = "Cu3Au" }\n'
    for cure in 'leave_out = ["random-fcc"]\n', own:
        search = run_search(tmp_path, "Cu3Au", more=more.format(cure))
        assert "random-fcc" not in search.untried_alloys


@pytest.mark.slow
def test_a_melt_is_not_ok_while_the_random_alloy_is_untried(tmp_path, monkeypatch):
    """This solution is ideal and melts near 1130 K. Release 0.6.0 has stored such searches."""
    monkeypatch.setattr(alloys, "_ATOMS", ())
    monkeypatch.chdir(tmp_path)
    Path("in.morse").write_text("pair_style morse/smooth/linear 4.9\npair_coeff * * 0.3 1.5 2.62\n")
    Path("phases.toml").write_text(
        '[potential]\nscript = "in.morse"\nelements = ["Ni", "Fe"]\n'
        '[state]\ntemperatures_K = [1040]\n[search]\nformula = "Ni75Fe25"\n'
        'leave_out = ["D0_19", "D0_22", "D0_3", "D0_11", "A15"]\n'
    )
    assert main(["phases", "phases.toml", "--json", "result.json"]) == 1
    (state,) = json.loads(Path("result.json").read_text())["stability"]
    assert (state["phases"][0], state["lead"]["verdict"]) == ("melt", "doubtful")
    assert any("random-fcc" in x for x in state["lead"]["reasons"])


def test_the_search_finds_the_martensite_of_copper_and_tantalum(tmp_path):
    """With misprinted sites, it named B27, which lies 12 meV higher."""
    (tmp_path / "in.eam").write_text("pair_style eam/alloy\npair_coeff * * CuTa.eam.alloy Cu Ta\n")
    path = tmp_path / "phases.toml"
    path.write_text('[potential]\nscript = "in.eam"\n[search]\nformula = "CuTa"\n')
    find_phases(read_phases(str(path)), MPI.COMM_SELF)
    crystals = {x.name: x for x in read_finished_search(str(path)).relaxed}
    assert (crystals["mP4"].space_group, crystals["mP4"].height_meV) == ("P2_1/m", 0)
    assert crystals["L1_0"].height_meV == pytest.approx(38, abs=1)


def test_a_crystal_of_the_library_with_runs_keeps_its_cell_in_a_new_search(tmp_path, monkeypatch):
    """Its runs would refuse the cell that a corrected row leads to."""
    run_search(tmp_path, "Cu3Au")
    cell = tmp_path / "phases/search/D0_23.extxyz"
    stored = cell.read_bytes()
    (tmp_path / "phases/D0_23/state-300K-0GPa").mkdir(parents=True)
    (tmp_path / "phases/D0_23/state-300K-0GPa/00000.npz").touch()
    prototype, ratio = next(x for x in library.read_table() if x[0].name == "D0_23")
    monkeypatch.setattr(library, "read_table", lambda: [(prototype._replace(shape=(1, 4)), ratio)])
    search = run_search(tmp_path, "Cu3Au", more='leave_out = ["A15", "D2_e"]')
    assert "D0_23" in [x.name for x in search.relaxed] and cell.read_bytes() == stored


def test_the_report_cites_the_prototypes(tmp_path):
    crystal = Relaxed("fcc", "fcc", "Cu", 0.0, enthalpy_eV=0.0, above_hull_meV=0.0)
    ((_, cited),) = describe_search(Search(read_input(tmp_path, "Cu"), [crystal]), "DFT")
    assert [x.doi for x in cited] == ["10.1016/j.commatsci.2017.01.017"]


def test_the_library_finds_a_crystal_that_the_common_prototypes_lack(tmp_path, monkeypatch):
    """D0₂₃ is a stacking of L1₂, and so has nearly its energy."""
    common = [x for x in prototypes.PROTOTYPES if x.name in ("A15", "D0_3")]
    monkeypatch.setattr(prototypes, "PROTOTYPES", common)
    search = run_search(tmp_path, "Cu3Au")
    lowest = min(search.chosen, key=lambda x: x.height_meV)
    assert lowest.is_from_library and lowest.name in search.phases
    assert min(x.height_meV for x in search.relaxed if x.name in ("A15", "D0_3")) > 5
    assert Path(search.phases[lowest.name].file).name == f"{lowest.name}.extxyz"


@pytest.mark.slow
def test_a_surrogate_spares_the_potential_steps_and_loses_no_crystal(tmp_path, monkeypatch):
    evaluate = by_potential.evaluate
    n_atoms = Counter()
    heights_meV = {}
    for surrogate in False, True:

        def count(box, atoms, route=surrogate):
            n_atoms[route] += len(atoms)
            return evaluate(box, atoms)

        monkeypatch.setattr(by_potential, "evaluate", count)
        (folder := tmp_path / str(surrogate)).mkdir()
        near = (x for x in run_search(folder, "Cu-Au", surrogate=surrogate).relaxed if not x.remark)
        heights_meV[surrogate] = {x.name: x.height_meV for x in near if x.height_meV < 50}
    assert heights_meV[True] == pytest.approx(heights_meV[False], abs=0.01)
    assert n_atoms[True] < 0.9 * n_atoms[False]


@pytest.mark.parametrize(("height_meV", "expected"), [(30, ["first"]), (60, [])])
def test_the_lowest_compound_is_tried_within_the_reach_of_its_vibrations(
    tmp_path, height_meV, expected
):
    keys = {"enthalpy_eV": 0.0, "above_hull_meV": 0.0, "is_observed": True}
    relaxed = [
        Relaxed(f"{x}-fcc", "fcc", x, fraction, reach_meV=reach_meV, **keys)
        for x, fraction, reach_meV in (("Cu", 0.0, 100), ("Au", 1.0, 200))
    ]
    for name, own_meV in zip(("first", "second"), height_meV + np.arange(2), strict=True):
        relaxed.append(Relaxed(name, "", "CuAu", 0.5, enthalpy_eV=0.0, above_hull_meV=own_meV))
    search = Search(read_input(tmp_path, "Cu-Au"), relaxed)
    assert [x.name for x in search.chosen if search.is_candidate(x)] == expected
