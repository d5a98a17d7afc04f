"""The crystals that a search adds to its common prototypes: the library, and random alloys."""

from collections import Counter
from pathlib import Path

import numpy as np
import pytest
from ase.build import bulk
from mpi4py import MPI

from quorum_md._material.lattices import name_lattice
from quorum_md._material.symmetry import symmetry_of
from quorum_md.phases._inner import find_phases, read_finished_search, read_phases
from quorum_md.phases._search import by_potential, library, prototypes
from quorum_md.phases._search.selection import Relaxed, Search

FOILES = "pair_style eam\npair_coeff 1 1 Cu_u3.eam\npair_coeff 2 2 Au_u3.eam\n"


def read_input(folder, formula, more="", surrogate=False):
    (folder / "in.eam").write_text(FOILES)
    potential = '[potential]\nscript = "in.eam"\nelements = ["Cu", "Au"]\n'
    potential += "surrogate = true\n" * surrogate
    (folder / "phases.toml").write_text(f'{potential}[search]\nformula = "{formula}"\n{more}')
    return read_phases(str(folder / "phases.toml"))


def run_search(folder, formula, **options):
    find_phases(read_input(folder, formula, **options), MPI.COMM_SELF, lambda _: None)
    return read_finished_search(str(folder / "phases.toml"))


def test_the_prototypes_of_the_library_have_their_composition_and_symmetry():
    entries = [x for x in library.list_entries({"Cu": 0, "Au": 0}) if [*x.counts][0] == "Cu"]
    assert len(entries) == 154
    for prototype, counts in entries[::4]:
        atoms = prototype.built([*counts])
        assert atoms.symbols.count("Cu") * counts["Au"] == atoms.symbols.count("Au") * counts["Cu"]
        assert symmetry_of(atoms).number == prototype.group, prototype.name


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
    evaluate = by_potential._evaluate
    n_atoms = Counter()
    heights_meV = {}
    for surrogate in False, True:

        def count(box, atoms, route=surrogate):
            n_atoms[route] += len(atoms)
            return evaluate(box, atoms)

        monkeypatch.setattr(by_potential, "_evaluate", count)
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
