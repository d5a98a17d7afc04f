"""The order of the elements in a formula does not decide their sites."""

import pytest

from quorum_md.errors import QuorumWarning
from quorum_md.lammps.cells import named_cell
from quorum_md.neighbours import NeighborList
from quorum_md.phases.system.alloy.sites import on_lattice


def with_eight_neighbours(atoms):
    finder = NeighborList(cutoff=2.7, full_list=True)
    (first,) = finder.compute(atoms.positions, atoms.cell.array, True, "i")
    return {atom.symbol for atom in atoms if (first == atom.index).sum() == 8}


@pytest.mark.parametrize("shapes", [(), ("cubic",)])
@pytest.mark.parametrize(
    ("formula", "rarer"), [("Mg2Si", "Si"), ("SiMg2", "Si"), ("LiOLi", "O"), ("CaF2", "Ca")]
)
def test_the_rarer_element_of_fluorite_has_eight_neighbours(formula, rarer, shapes):
    assert with_eight_neighbours(named_cell("fluorite", formula, 6.0, shapes=shapes)) == {rarer}


def test_an_alloy_of_antifluorites():
    assert with_eight_neighbours(on_lattice("fluorite", "Mg2(SiSn)", 6.0, 0.0)[0]) == {"Si"}


def test_three_elements_are_told_their_sites():
    with pytest.warns(QuorumWarning, match="Ni gets those with eight"):
        assert with_eight_neighbours(named_cell("fluorite", "NiTiSn", 6.0)) == {"Ni"}
