"""Vacancies and interstitials, which no run samples: their static energies, and their doubts."""

import sys
from dataclasses import replace
from pathlib import Path

import numpy as np
import pytest
from ase.build import bulk
from mpi4py import MPI
from test_phases_lammps import write

from quorum_md import Diagram
from quorum_md.base.files import write_json
from quorum_md.diagram.equilibria import Equilibria
from quorum_md.diagram.solubility import Defect
from quorum_md.errors import QuorumWarning
from quorum_md.lammps.box import Frame
from quorum_md.phases import analyse, run
from quorum_md.phases.execution import runner
from quorum_md.phases.execution.preparation import checked
from quorum_md.phases.sampling import defects as static
from quorum_md.phases.sampling.defects import StaticDefect, find_voids
from quorum_md.phases.system.choices import read_choices
from quorum_md.phases.system.facts import FORMAT
from quorum_md.phases.system.input import read_phases
from quorum_md.units import thermal_energy_eV
from remd_tools import POTENTIALS

sys.path.append(str(Path(__file__).parents[1] / "diagram"))
from made_up_binaries import Alone, write_system

EXAMPLES = Path(__file__).parents[2] / "examples"


def measure(path):
    """Return the static defects of the first phase of a run file."""
    file = read_phases(path)
    facts = checked(runner.LammpsRunner(), file, read_choices(file.folder), MPI.COMM_SELF)[2]
    return [StaticDefect(**fields) for fields in next(iter(facts.values()))["defects"]]


def list_kinds(diagram, kelvin):
    """Return the kinds of the reasons against each tie line, by its phases."""
    lines = diagram.tie_lines(kelvin)
    return {x.phases: {kind for end in x.fractions for kind in end.reason_kinds} for x in lines}


def test_a_vacancy_among_bonds_at_rest_costs_half_of_them(tmp_path):
    """Only the eight unlike neighbours attract, so that nothing relaxes."""
    script = "pair_style lj/cut 3.6\npair_modify shift yes\npair_coeff * * 0 2.2\n"
    script += "pair_coeff 1 2 0.2 2.2\n"
    phases = 'B2 = { structure = "cesiumchloride", formula = "NiAl", fractions = [0.4, 0.6] }'
    elements = 'elements = ["Ni", "Al"]'
    found = measure(write(tmp_path, script, "temperatures_K = [300, 400]", phases, "", elements))
    bond_eV = 0.2 + 0.8 * ((2.2 / 3.6) ** 12 - (2.2 / 3.6) ** 6)
    assert [defect[:3] for defect in found] == [("Ni", -1, 0.5), ("Al", -1, 0.5)]
    assert [defect.energy_eV for defect in found] == pytest.approx(2 * [4 * bond_eV], abs=2e-3)


@pytest.mark.parametrize(
    ("lattice", "widths"), [("fcc", [3**0.5 / 4, 0.5]), ("bcc", [0.5, 5**0.5 / 4])]
)
def test_the_voids_include_octahedra_and_tetrahedra(lattice, widths):
    atoms = bulk("Fe", lattice, 3.0, cubic=True) * 4
    frame = Frame(atoms.cell.array, atoms.get_scaled_positions(), np.ones(len(atoms), int))
    steps = find_voids(frame, 0)[:, None] - frame.scaled
    found = np.linalg.norm(4 * (steps - steps.round()), axis=-1).min(axis=1)
    assert found[-2:] == pytest.approx(widths)


@pytest.mark.parametrize(("element", "n_added"), [("Ni", -1), ("Al", -1), ("Al", 1)])
def test_dilute_defects_move_x_as_their_atoms_do(element, n_added):
    """Ni₃Al with μ(Ni) = −0.05 eV and μ(Al) = 0.15 eV, whose mean is 0."""
    kT_eV = thermal_energy_eV(1000)
    mu_eV = {"Ni": -0.05, "Al": 0.15}[element]
    n = 0.5 * np.exp(1 + (n_added * mu_eV - 1.0) / kT_eV)
    x = (0.25 + n_added * n * (element == "Al")) / (1 + n_added * n)
    found = Defect(element, n_added, 0.5, 0.25, 1.0).dissolve(1000, 0.2, 0.25, ("Ni", "Al"))
    assert found == pytest.approx((x - 0.25, n * kT_eV), rel=1e-3)


@pytest.mark.slow
def test_only_the_side_with_cheap_vacancies_is_doubted(monkeypatch, tmp_path):
    """An empty site of Cu is cheap where Cu has a low chemical potential."""
    path = write_system(monkeypatch, tmp_path, "ordered")
    defects = [StaticDefect("Cu", -1, 0.5, 0.55, 0.0), StaticDefect("Ag", -1, 0.5, 1.2, 0.0)]
    facts = runner.checked_facts(None) | {"defects": [defect._asdict() for defect in defects]}
    monkeypatch.setattr(runner, "checked_facts", lambda _: facts)
    assert run(path, Alone()) == 0
    analyse(path).save(tmp_path / "saved.json")
    kinds = list_kinds(Diagram.load(tmp_path / "saved.json"), 580)
    assert {key: "point_defects" in own for key, own in kinds.items()} == {
        ("Cu", "B2"): False,
        ("B2", "Ag"): True,
    }

    (stored,) = tmp_path.glob("*/B2*/phase.json")  # as an earlier release has left it
    content = FORMAT.read(stored, "")
    del content["defects"]
    write_json(stored, FORMAT._replace(version=6).stamped(content))
    assert "point_defects" in list_kinds(analyse(path), 580)["Cu", "B2"]
    assert run(path, Alone()) == 0
    assert list_kinds(analyse(path), 580) == kinds


def test_nickel_rich_ni_al_has_no_doubt():
    """The energies are those of `measure` with the potential of this example."""
    data = Diagram.load(EXAMPLES / "25-ni-al" / "ni-al.json.xz").equilibria.data
    defects = {
        "γ′": (Defect("Ni", -1, 0.75, 0.25, 1.638), Defect("Al", -1, 0.25, 0.25, 1.806)),
        "β": (Defect("Ni", -1, 0.5, 0.5, 1.756), Defect("Al", -1, 0.5, 0.5, 0.909)),
    }
    phases = tuple(replace(phase, defects=defects.get(phase.name, ())) for phase in data.phases)
    diagram = Diagram(Equilibria(replace(data, phases=phases)))
    for kelvin in 900, 1200, 1500:
        assert list_kinds(diagram, kelvin) == {("γ", "γ′"): set(), ("γ′", "β"): set()}


def test_hydrogen_prefers_the_voids_of_nickel(tmp_path):
    """The EAM is that of Angelo et al."""
    script = f"pair_style eam/alloy\npair_coeff * * {POTENTIALS}/NiAlH_jea.eam.alloy Ni H\n"
    phases = 'fcc = { structure = "fcc", formula = "Ni0.97H0.03" }'
    elements = 'elements = ["Ni", "H"]'
    path = write(tmp_path, script, "temperatures_K = [300]", phases, "[run]\natoms = 108", elements)
    with pytest.warns(QuorumWarning, match="usually interstitial"):
        *_, tetrahedron, octahedron, on_site = measure(path)
    assert octahedron.energy_eV < tetrahedron.energy_eV < on_site.energy_eV - 1


@pytest.mark.slow
def test_an_alloy_is_doubted_only_if_its_solute_prefers_voids(tmp_path):
    script = f"pair_style tersoff\npair_coeff * * {POTENTIALS}/SiC_Erhart-Albe.tersoff Si C\n"
    phases = 'diamond = { structure = "diamond", formula = "Si0.97C0.03" }'
    elements = 'elements = ["Si", "C"]'
    path = write(tmp_path, script, "temperatures_K = [600]", phases, "[run]\natoms = 64", elements)
    assert run(path, MPI.COMM_SELF) == 0
    assert analyse(path).free_energy("diamond", 600).verdict == "ok"
    stored = tmp_path / "phases" / "diamond" / "phase.json"
    content = FORMAT.read(stored, "")
    first, *_, on_site = content["defects"]
    first["energy_eV"] = on_site["energy_eV"] + 0.1
    write_json(stored, FORMAT.stamped(content))
    assert [*analyse(path).free_energy("diamond", 600).reason_kinds] == ["point_defects"]


def test_a_potential_that_fails_for_a_defect_is_not_refused(tmp_path, monkeypatch):
    def fail(box, _):
        box.do("no_such_command")

    monkeypatch.setattr(static, "_relax_around", fail)
    script = f"pair_style eam/alloy\npair_coeff * * {POTENTIALS}/NiAlH_jea.eam.alloy Ni Al\n"
    phases = 'B2 = { structure = "cesiumchloride", formula = "NiAl", fractions = [0.4, 0.6] }'
    elements = 'elements = ["Ni", "Al"]'
    file = read_phases(write(tmp_path, script, "temperatures_K = [300, 400]", phases, "", elements))
    with pytest.warns(QuorumWarning, match="the defects of B2: .* will be doubtful"):
        facts = checked(runner.LammpsRunner(), file, read_choices(file.folder), MPI.COMM_SELF)[2]
    assert facts["B2"]["defects"] is None
