"""An alloy has the composition and the sublattices that its formula and its CIF state."""

from collections import Counter
from itertools import islice
from pathlib import Path

import numpy as np
import pytest
from ase.build import bulk
from test_crystal import CELLS, REST, box_of, folder  # noqa: F401

from quorum_md import QuorumError
from quorum_md.cli import main
from quorum_md.errors import QuorumWarning
from quorum_md.learning.averages.crystal import as_table
from quorum_md.learning.averages.input import read_learn
from quorum_md.learning.averages.plan import describe_alloy
from quorum_md.learning.averages.report import numbers
from quorum_md.learning.averages.state.folder import Folder
from quorum_md.learning.averages.state.rounds import Round
from quorum_md.phases.output.alloys import alloy_numbers, describe_compositions
from quorum_md.phases.search.search import read_system
from quorum_md.phases.system.alloy.formula import sites_in, whole_counts
from quorum_md.phases.system.alloy.sites import arrangements, on_lattice
from quorum_md.pinning.crystal import identity_of
from quorum_md.pinning.input import read_pin
from quorum_md.structures.composition import read_atomic_fractions, to_atomic_formula
from quorum_md.structures.symmetry import symmetry_of

GAMMA_PRIME = "Al 0 0 0 0.88\nNi 0 0 0 0.12\nNi 0 .5 .5 1"
RICH_IN_NICKEL = "Al 0 0 0 0.4\nNi 0 0 0 0.6\nNi 0 .5 .5 1"
ORDERED = "Al 0 0 0 1\nNi 0 .5 .5 1"
PARTLY_ORDERED_B2 = "Fe 0 0 0 .8\nCo 0 0 0 .2\nFe .5 .5 .5 .2\nCo .5 .5 .5 .8"
CARBIDE = "Ti 0 0 0 .333\nZr 0 0 0 .333\nHf 0 0 0 .333\nC .5 .5 .5 1"


def write_cif(rows, group=221, last_column="occupancy"):
    lines = ["data_x", f"_symmetry_Int_Tables_number {group}"]
    lines += [f"_cell_length_{x} 3.6" for x in "abc"]
    lines += [f"_cell_angle_{x} 90" for x in ("alpha", "beta", "gamma")]
    columns = "type_symbol", "fract_x", "fract_y", "fract_z", last_column
    lines += ["loop_", *(f"_atom_site_{x}" for x in columns), rows, ""]
    Path("x.cif").write_text("\n".join(lines))


def read_alloy(formula, keys='file = "x.cif"'):
    """The system of a crystal and its melt."""
    Path("x.toml").write_text(
        'potential.model = "hea25"\nstate.temperatures_K = [900, 1000]\nrun.atoms = 100\n'
        f'phases.x = {{ {keys}, formula = "{formula}" }}\nphases.m = {{ melt = "{formula}" }}'
    )
    return read_system("x.toml")


def mixing_k(x):
    return -x * np.log(x) - (1 - x) * np.log(1 - x)


@pytest.mark.parametrize(
    ("rows", "formula", "corners", "entropy_k"),
    [
        (GAMMA_PRIME, "Ni0.78Al0.22", {"Al": 24, "Ni": 3}, mixing_k(0.12) / 4),
        (GAMMA_PRIME, "Ni4Al", {"Al": 22, "Ni": 5}, mixing_k(0.2) / 4),
        (RICH_IN_NICKEL, "Ni-10Al at%", {"Al": 11, "Ni": 16}, mixing_k(0.4) / 4),
        (PARTLY_ORDERED_B2, "FeCo", {"Fe": 51, "Co": 13}, mixing_k(0.2)),
        (CARBIDE, "Ti0.33Zr0.33Hf0.33C", {"Hf": 22, "Ti": 21, "Zr": 21}, np.log(3) / 2),
    ],
)
def test_occupancies_give_the_sublattices(rows, formula, corners, entropy_k):
    write_cif(rows)
    crystal, melt = read_alloy(formula).phases
    assert symmetry_of(crystal.lattice).number == 221
    assert crystal.residual_entropy_k == pytest.approx(entropy_k)
    assert melt.composition == crystal.composition
    for atoms in [crystal.atoms, *islice(arrangements(crystal.atoms, crystal.alloy, 3), 2)]:
        assert Counter(atoms.symbols[:: len(crystal.unit)]) == corners


def test_the_rounding_of_a_box_is_corrected_on_its_sublattice():
    write_cif(GAMMA_PRIME)
    crystal, melt = read_alloy("Ni0.78Al0.22").phases
    for phase, step in ((crystal, 4), (melt, 1)):
        (change,) = phase.transmutations
        assert (change.old, change.new, [*change.atoms]) == ("Al", "Ni", [*range(0, 108, step)])
        assert change.fraction == pytest.approx(24 / 108 - 0.22)


@pytest.mark.parametrize(
    ("rows", "formula", "keys", "advice"),
    [
        (ORDERED, "Ni0.75Al0.25", "", r'"\(Ni0.75Al0.25\)" to mix all'),
        ("Ti 0 0 0 1\nC .5 .5 .5 1", "Ti0.33Zr0.33Hf0.33C", "", "sublattices of the cell TiC"),
        (GAMMA_PRIME, "Ni0.7Al0.3", "", 'give "Al0.88Ni3.12"'),
        (RICH_IN_NICKEL, "Ni0.9Ti0.1", "", 'give "Al0.4Ni3.6"'),
        (PARTLY_ORDERED_B2, "Fe0.6Co0.4", "", 'give "FeCo"'),
        (GAMMA_PRIME, "Ni0.78Al0.22", ', order = "equilibrium"', 'take order = "random"'),
        (RICH_IN_NICKEL, "NiAl", ", fractions = [0, 1]", "give an ordered cell of that formula"),
    ],
)
def test_a_cell_does_not_lose_its_order(rows, formula, keys, advice):
    write_cif(rows)
    with pytest.raises(QuorumError, match=advice):
        read_alloy(formula, f'file = "x.cif"{keys}')


def test_parentheses_or_a_disordered_cell_mix_all_sites():
    write_cif(ORDERED)
    assert read_alloy("(Ni3Al)").phases[0].residual_entropy_k == pytest.approx(mixing_k(0.25))
    cell = bulk("Ni", cubic=True) * 2
    cell.symbols[[0, 1, 6, 11, 12, 19, 21, 30]] = "Al"
    cell.write("x.cif")
    with pytest.warns(QuorumWarning, match="mixes on all sites"):
        assert symmetry_of(read_alloy("Ni0.75Al0.25").phases[0].lattice).number == 225


def test_the_sites_of_a_formula_replace_occupancies_with_a_warning():
    write_cif(GAMMA_PRIME)
    with pytest.warns(QuorumWarning, match=r"replace the occupancies \(Al0.88Ni0.12\)Ni3"):
        assert read_alloy("Ni3(AlTi)").phases[0].alloy.groups == [("Al", "Ti")]


@pytest.mark.parametrize("command", CELLS)
@pytest.mark.parametrize(
    ("rows", "last_column", "found"),
    [
        ("'0.7Cu + 0.3Ni' 0 0 0 1", "occupancy", "the cell is Cu0.7Ni0.3"),
        ("Cu0.7Ni0.3 0 0 0 M\nO2- .5 .5 .5 O1", "label", "the cell is Cu0.7Ni0.3O"),
        ("'0.70(2)Cu+0.30(2)Ni' 0 0 0 0.9", "occupancy", "Cu 0.63, Ni 0.27.*vacancies"),
        ("Cu/Ni 0 0 0 1", "occupancy", "several elements"),
        ("Cu 0 0 0 Cu1\nNi 0 0 0 Ni1", "label", "occupancy Cu 1, Ni 1"),
    ],
)
def test_a_shared_site_is_never_its_first_element(command, rows, last_column, found):
    write_cif(rows, 225, last_column)
    with pytest.raises(QuorumError, match=found):
        box_of(command, 'file = "x.cif"')


@pytest.mark.parametrize(
    "text",
    [
        "Ti-6Al-4V wt%",
        "Ti–6Al–4V (wt.%)",
        "Ti90Al6V4 mass%",
        "TiAl6V4wt%",
        "Ti - 6 wt% Al - 4 wt% V",
        "90Ti-6Al-4V Wt %",
        "Ti-10.196Al-3.6V at.%",
    ],
)
def test_per_cent_become_atomic_fractions(text):
    moles = np.array([90 / 47.867, 6 / 26.98154, 4 / 50.9415])
    assert [*read_atomic_fractions(text).values()] == pytest.approx(moles / moles.sum(), abs=2e-5)


@pytest.mark.parametrize(
    ("text", "named"),
    [
        ("Ti-6Al-4V", "either wt% or at%"),
        ("Al-4%Cu", "either wt% or at%"),
        ("Ti-6wt%Al-4at%V", "either wt% or at%"),
        ("Ti6Al4V wt%", "a number for all but the first"),
        ("AlSi10Mg wt%", "a number for all but the first"),
        ("Ti-6Al-4Al wt%", "each element once"),
        ("wt%", "each element once"),
        ("Cu0.63Zn0.37 wt%", "add up to 1,"),
        ("Cu-60Zn-40Ni wt%", "add up to 100,"),
        ("Cu-0Zn wt%", "leave it out"),
    ],
)
def test_per_cent_are_never_guessed(text, named):
    with pytest.raises(QuorumError, match=named):
        to_atomic_formula(text)


def test_results_show_both_per_cents_and_the_sites():
    assert [*describe_compositions(read_alloy("Ti-6Al-4V wt%", 'structure = "hcp"'))] == [
        "x has Ti 86.2, Al 10.2, V 3.6 at% (Ti 90, Al 6, V 4 wt%); all elements share all sites"
    ]
    assert "Al 36.4" in next(describe_compositions(read_alloy("Ti6Al4V", 'structure = "hcp"')))
    assert not [*describe_compositions(read_alloy("TiC", 'structure = "rocksalt"'))]
    write_cif(GAMMA_PRIME)
    system = read_alloy("Ni0.78Al0.22")
    (note,) = describe_compositions(system)
    assert "Ni 12, Al 88 at% share 25 % of the sites; Ni alone has 75 % of the sites" in note
    assert alloy_numbers(system, system.phases[0]) == {
        "elements": ["Ni", "Al"],
        "atomic_percent": [78, 22],
        "weight_percent": pytest.approx([88.522, 11.478], abs=1e-3),
        "site_percent": [25, 75],
        "occupancy_percent": [[12, 88], [100, 0]],
    }
    assert alloy_numbers(system, system.phases[1])["site_percent"] is None


@pytest.mark.parametrize("command", CELLS)
def test_every_command_takes_weight_per_cent(command):
    box = box_of(command, 'structure = "fcc", formula = "Cu-50.8Au wt%"')
    assert box.symbols.count("Au") / len(box) == pytest.approx(0.25, abs=0.005)
    with pytest.raises(QuorumError, match="either wt% or at%"):
        box_of(command, 'structure = "fcc", formula = "Cu-50Au"')


def test_a_template_takes_weight_per_cent():
    words = ["new", "phases", "--code", "sevennet", "--structure", "hcp"]
    assert main([*words, "--formula", "Ti-6Al-4V wt%"]) == 0
    assert Path("phases.toml").read_text().count('"Ti0.8620') == 2


@pytest.mark.parametrize("command", ["pin", "learn"])
def test_commands_with_one_mixed_sublattice_refuse_another(command):
    write_cif(RICH_IN_NICKEL)
    with pytest.raises(QuorumError, match=r"sublattices .*\(Al0.4Ni0.6\)Ni3"):
        box_of(command, 'file = "x.cif", formula = "Ni-10Al at%"')


@pytest.mark.parametrize(("command", "told"), [("pin", "not used"), ("learn", "without its order")])
def test_a_formula_beside_an_ordered_cell_gets_a_warning(command, told):
    write_cif(ORDERED)
    with pytest.warns(QuorumWarning, match=told):
        box_of(command, 'file = "x.cif", formula = "Ni0.75Al0.25"')


def test_active_learning_keeps_the_carbon_of_a_carbide_on_its_sites():
    write_cif(CARBIDE)
    Path("x.toml").write_text(
        'phases.x = { file = "x.cif", formula = "Ti0.33Zr0.33Hf0.33C" }\n'
        f"state.temperatures_K = [900]\ndft.atoms = 16\n{REST['learn']}"
    )
    assert "C alone has 50 % of the sites" in describe_alloy(read_learn("x.toml"))[0]
    assert numbers(read_learn("x.toml"))["alloy"]["occupancy_percent"][1] == [0, 0, 0, 100]


def test_an_antifluorite_is_told_from_one_on_the_wrong_sites(monkeypatch):
    keys = 'structure = "fluorite", formula = "Ni2Ti", lattice_A = 6'
    atoms = box_of("pin", keys)
    assert identity_of(read_pin("x.toml"), atoms).startswith("fluorite TiNi2,")
    with monkeypatch.context() as former:
        former.setattr("quorum_md.lammps.cells._order_for_fluorite", str)
        former.setitem(REST, "learn", REST["learn"].replace('"a"', '"volume"'))
        box_of("learn", keys)
        begun = Folder(read_learn("x.toml"))
        begun.file.folder.mkdir(exist_ok=True)
        begun.rounds.crystal = as_table(begun.cell)
        begun.rounds.add(Round(40, 0, 8, 1.0, 1.0, 0.1, []))
    with pytest.raises(QuorumError, match="wrong sites"):
        Folder(read_learn("x.toml"))


@pytest.mark.parametrize(
    ("formula", "counts"),
    [
        ("Ni50(Co30Cr20)", [5, 3, 2]),
        ("(Co0.3Cr0.2)Ni0.5", [3, 2, 5]),
        ("(Ti50Zr50)C", [1, 1, 2]),
        ("(CoCr)94Al6", [47, 47, 6]),
    ],
)
def test_shares_of_the_whole_count_within_parentheses(formula, counts):
    assert [*whole_counts(sites_in(formula)).values()] == counts


def test_carbon_on_the_sites_of_iron_gives_a_warning():
    with pytest.warns(QuorumWarning, match="C on the sites of fcc"):
        on_lattice("fcc", "Fe0.96C0.04", 3.6, 0.0)
