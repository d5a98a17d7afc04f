"""`quorum phases` with [dft]: its input, its first structures, its decisions and its results."""

import json
import re
import tarfile
import tomllib
from dataclasses import dataclass, replace
from itertools import product
from pathlib import Path
from types import SimpleNamespace

import numpy as np
import pytest
from ase.build import bulk
from ase.calculators.emt import EMT
from ase.io import read, write
from dft_tools import change

from described_keys import undescribed
from quorum_md.base.cores import Limit
from quorum_md.base.files import read_json, sha256_of, write_json
from quorum_md.base.reasons import Kind, Reason
from quorum_md.cli import main
from quorum_md.cli.html import phases_from_dft, training
from quorum_md.cli.html.phases import describe_search, tabulate_search
from quorum_md.cli.html.training import calculator_of
from quorum_md.diagram.boundaries.hull import measure_above_hull_eV
from quorum_md.errors import QuorumError
from quorum_md.learning.common import programs
from quorum_md.learning.common.cells import (
    mixed_melts,
    neighbour_distances_A,
    packed_melts,
    with_collisions,
)
from quorum_md.learning.common.fitter import Fitter, judges
from quorum_md.learning.common.phase_cells import Cells
from quorum_md.learning.common.tables import make_reference
from quorum_md.learning.diagrams import report
from quorum_md.learning.diagrams.crystals import Static
from quorum_md.learning.diagrams.free_energies import FreeEnergies, NoDiagram
from quorum_md.learning.diagrams.input import RunTable, read_diagram
from quorum_md.learning.diagrams.state import ENDED, NEEDS_DATA, READY, DiagramRounds, Fit, Round
from quorum_md.learning.diagrams.steps import Step, choose_step
from quorum_md.learning.diagrams.verified import VerifiedDiagram
from quorum_md.models.dft.labeller import OutOfTime
from quorum_md.models.dft.reference import Reference
from quorum_md.phases import analyse
from quorum_md.phases.search import search
from quorum_md.phases.search.by_reference import searched
from quorum_md.phases.system.prototypes import PROTOTYPES, elements_in, prototypes_of
from quorum_md.verification.cells import shuffled

STORED = Path(__file__).parents[1] / "stored"
TEACHER = "from ase.calculators.emt import EMT\n\ndef calculator(atoms):\n    return EMT()\n"
DFT = '[dft]\ncalculator = "dft.py:calculator"\n'
COPPER = '[phases]\nfcc = { structure = "fcc", formula = "Cu" }\nmelt = { melt = "Cu" }\n'
# of DFT + COPPER, in the diagram.json of 0.3.0
DIGESTS_OF_RELEASE = {
    "[phases]": "abdca9e1f15b",
    "[state]": "992cf3a8e282",
    "[run]": "263ad4d59ced",
    "[committee]": "e35fe387118f",
    "[potential]": "203026e7d92d",
    "atoms": "5feceb66ffc8",
    "stress": "3cbc87c7681f",
}
# Lennard-Jones atoms: pair_dft.py's potential, for LAMMPS and as a calculator
PAIR = "pair_style lj/smooth/linear 4.6\npair_coeff * * 0.35 2.3\n"
OF_PAIR = f"""from ase.calculators.lammpslib import LAMMPSlib
from mpi4py import MPI

def calculator(atoms):
    return LAMMPSlib(lmpcmds={PAIR.splitlines()}, keep_alive=True)
"""


@pytest.fixture
def prepare(tmp_path, monkeypatch):
    """Write phases.toml and dft.py into the working folder."""
    monkeypatch.chdir(tmp_path)

    def prepared(text, teacher=TEACHER):
        (tmp_path / "dft.py").write_text(teacher)
        (tmp_path / "phases.toml").write_text(text)
        return tmp_path

    return prepared


def loop_of():
    return report.opened("phases.toml")


@pytest.mark.parametrize(
    ("text", "message"),
    [
        (f"{DFT}k_points = [4, 4, 4]\n{COPPER}", "give k_length_A = 25"),
        (f"{DFT}atoms = 8\n{COPPER}", "atoms: got 8, expected 24 or more"),
        (f"{DFT}calculations = 0\n{COPPER}", "calculations: got 0, expected"),
        (f"{DFT}single_points = 5\n{COPPER}", "single_points"),
        (f"{DFT}magnetic_moments = {{ Xx = 1 }}\n{COPPER}", "magnetic_moments"),
        (f'{DFT}{COPPER}[potential]\nscript = "in.a"', "script: is not for this run file"),
        (f'{DFT}[serach]\nformula = "Cu"', 'serach: there is no such key; did you mean "search"'),
        (f"{DFT}ranks = 2\n{COPPER}", "[dft]: ranks: there is no such key here; move it to [run]"),
        (f"error_K = 5\n{DFT}{COPPER}", "move it to [goal]"),
        (DFT + COPPER.replace('"Cu" }\nm', '"Cu", pressure_GPa = 1 }\nm'), "move it to [state]"),
        (f'{DFT}{COPPER}[state]\nformula = "Cu"', "move it to [search] or [phases]"),
        (f'{DFT}{COPPER}[state]\nnuclei = "first-order"', "nuclei: is not verified"),
        (f"{DFT}{COPPER}[state]\npressure_GPa = [0, 5]", "temperatures_K: this key is missing"),
        (f"{DFT}{COPPER}[state]\ntemperatures_K = 900", "one temperature and one pressure"),
        (f'{DFT}[phases]\nmelt = {{ melt = "Cu" }}', "have no transition to find"),
        (DFT + COPPER.replace('"Cu" }\nm', '"Cu", vacancy = true }\nm'), "vacancy: is not verif"),
        (DFT + COPPER.replace('"fcc"', '"fccc"') + '[search]\nformula = "Cu"', "fccc"),
        (f'{DFT}[search]\nformula = "Cu-Ag-Au"', "two elements as in"),
    ],
)
def test_bad_input_is_refused_before_any_file_is_written(prepare, capsys, text, message):
    folder = prepare(text)
    assert main(["phases", "phases.toml"]) == 2
    assert message in capsys.readouterr().err and not (folder / "phases").exists()


def test_the_check_names_all_wrong_keys(prepare, capsys):
    phases = COPPER.replace("formula", "formla").replace("{ melt", "{ size = 3, melt")
    prepare(f'{DFT}atoms = 8\nat_onse = 2\nk_length_A = 1\n{phases}[goal]\nerror_K = "x"\n[rn]')
    assert main(["phases", "phases.toml", "--check"]) == 2
    _, *lines = capsys.readouterr().err.splitlines()
    keys = ["at_onse", "atoms", "k_length_A", "formla", "size", "error_K", "rn"]
    assert all(f" {key}: " in line for key, line in zip(keys, lines, strict=True))


def test_the_check_times_a_calculation_or_names_a_missing_element(prepare, capsys):
    teacher = TEACHER.replace("return", '{"Cu": "Cu.upf"}[atoms[0].symbol]\n    return')
    prepare(f'{DFT}k_length_A = 12\n[search]\nformula = "Cu"', teacher)
    assert main(["phases", "phases.toml", "--check", "--dft"]) == 0
    said = capsys.readouterr().out
    assert "core-hours for the 84 cells of 32 atoms" in said and "no script of DFT" in said
    change("phases.toml", '"Cu"', '"Ag"')
    assert main(["phases", "phases.toml", "--check", "--dft"]) == 4
    assert "the element Ag; add its pseudopotential" in capsys.readouterr().out
    assert main(["phases", "phases.toml", "--submit"]) == 2


def test_energies_that_depend_on_the_cell_stop_the_run_until_it_gets_k_points(prepare, capsys):
    teacher = """from ase.calculators.singlepoint import SinglePointCalculator

def calculator(atoms):
    energy = 0.32 / len(atoms.info.get("kpts", [0]))
    return SinglePointCalculator(atoms, energy=energy, forces=0 * atoms.positions)
"""
    folder = prepare(f"{DFT}calculations = 2\nreuse_process = true\n{COPPER}", teacher)
    assert main(["phases", "phases.toml"]) == 4
    assert re.search("40.0 meV/atom apart.*give k_length_A", capsys.readouterr().out)
    change("phases.toml", "[phases]", "k_length_A = 5\n[phases]")
    assert main(["phases", "phases.toml"]) == 3 and "apart" not in capsys.readouterr().out
    assert (folder / "phases" / "former-01" / "labels.extxyz").exists()


def test_a_new_key_does_not_set_aside_the_rounds_of_a_release(prepare):
    @dataclass(frozen=True)
    class LaterRunTable(RunTable):
        later: int = 0

    prepare(DFT + COPPER)
    loop = loop_of()
    for later in (0, 1):
        file = replace(loop.file, settings=replace(loop.settings, run=LaterRunTable(later=later)))
        digests = DiagramRounds(file, loop.system).inputs
        assert (digests == DIGESTS_OF_RELEASE) == (later == 0)


def test_the_moments_of_a_file_belong_to_its_folder(prepare):
    folder = prepare(DFT + COPPER.replace('structure = "fcc", formula = "Cu"', 'file = "a.xyz"'))
    cell = bulk("Cu")
    cell.set_initial_magnetic_moments([0.6])
    cell.write("a.xyz", format="extxyz")
    (folder / "phases").mkdir()
    loop = loop_of()
    assert loop.reference.magnetic_moments == {"Cu": 0.6}  # for the melt
    loop.state.n_atoms = 32
    loop.state.save()
    change("a.xyz", "0.60", "0.90")
    with pytest.raises(QuorumError, match="initial_magmoms of a crystal's file: has changed"):
        loop_of()
    stored = read_json(loop.state.path, "") | {"version": 1}
    del stored["dft"]["file_moments"]
    write_json(loop.state.path, stored)
    loop_of().state.save()
    assert not loop_of().reference.magnetic_moments  # its results have none


def test_other_commands_and_launchers_are_sent_on(prepare, capsys, monkeypatch):
    prepare(DFT + COPPER)
    with pytest.raises(QuorumError, match="has \\[dft\\]"):
        analyse("phases.toml")
    assert main(["learn", "phases.toml"]) == 2 and "quorum phases" in capsys.readouterr().err
    monkeypatch.setenv("PMI_SIZE", "4")
    assert main(["phases", "phases.toml"]) == 2 and "ranks = 4" in capsys.readouterr().err


def test_a_missing_mpi_library_is_found_before_any_calculation(prepare, capsys, monkeypatch):
    folder = prepare(DFT + COPPER)
    (folder / "mpi4py.py").write_text("raise RuntimeError('cannot load MPI library')")
    monkeypatch.setattr(programs, "has_mpi", programs.has_mpi.__wrapped__)
    assert main(["phases", "phases.toml"]) == 2
    assert "MPI library is missing" in capsys.readouterr().err and not (folder / "phases").exists()


@pytest.mark.parametrize("code", ["diep", "sevennet", "mace", "chgnet", "espresso", "aims"])
def test_new_writes_both_files_from_a_formula(tmp_path, code):
    for name, more in (("found", []), ("named", ["--structure", "fcc"])):
        words = [str(tmp_path / name), "--formula", "Cu-Ag", "--code", code, *more]
        assert main(["new", "phases", *(words if more else [*words[1:], words[0]])]) == 0
        settings = read_diagram(str(tmp_path / name / "phases.toml")).settings
        assert bool(settings.dft.k_length_A) == (code in ("espresso", "aims"))
        assert "def calculator(atoms)" in (tmp_path / name / "dft.py").read_text()
        assert settings.search.formula == ("" if more else "Cu-Ag")
        assert [x.fractions for x in settings.phases.values()] == [(0, 1)] * 2 * bool(more)


@pytest.mark.parametrize("words", ["--code mace", "--formula Cu", "--formula NbMoTaW --code mace"])
def test_new_refuses_what_it_cannot_write(tmp_path, words):
    assert main(["new", "phases", str(tmp_path / "new"), *words.split()]) == 2
    assert not (tmp_path / "new").exists()


# --- First structures -----------------------------------------------------------------------------


def like_neighbours(atoms, reach_A):
    """The part of like pairs among those within a distance."""
    near = np.triu(atoms.get_all_distances(mic=True) < reach_A, 1)
    return (near & (atoms.numbers[:, None] == atoms.numbers)).sum() / near.sum()


def test_packed_melts_keep_like_ions_apart_and_mixed_ones_do_not():
    salt, rng = bulk("MgO", "rocksalt", 4.2, cubic=True) * 2, np.random.default_rng(1)
    distances_A = neighbour_distances_A(salt)
    assert [distances_A[x] for x in ((8, 12), (8, 8))] == pytest.approx([2.1, 2.97], abs=0.01)
    packed = packed_melts([salt] * 4, [distances_A] * 4, rng)
    assert max(like_neighbours(x, 2.3) for x in packed) < 0.1
    assert like_neighbours(mixed_melts([salt] * 2, distances_A, rng)[-1], 2.3) > 0.4


def test_colliding_anions_are_closer_than_in_their_molecule():
    salt, rng = bulk("NaBr", "rocksalt", 6.0, cubic=True) * 2, np.random.default_rng(1)
    distances_A = neighbour_distances_A(salt)
    (melt,) = packed_melts([salt], [distances_A], rng)
    before, after = (
        x[x.numbers == 35].get_all_distances(mic=True)[np.triu_indices(32, 1)]
        for x in (melt, with_collisions(melt, distances_A, rng))
    )
    assert before.min() > 2.8 and after.min() > 1.85 and np.sum(after < 2.4) == 2  # Br₂: 2.28 Å


def test_packed_melts_of_a_metal_have_about_the_energy_of_its_melt():
    crystal = bulk("Cu", a=3.59, cubic=True) * 2
    melts = packed_melts(
        [crystal] * 6, [neighbour_distances_A(crystal)] * 6, np.random.default_rng(2)
    )
    above_eV = [EMT().get_potential_energy(x) / 32 for x in melts]  # the melt has 0.35
    assert 0.2 < min(above_eV) and np.median(above_eV) < 1


def test_an_alloy_is_arranged_anew_within_its_sublattices():
    carbide = bulk("TiC", "rocksalt", 4.3, cubic=True) * 2
    carbide.symbols[np.flatnonzero(carbide.numbers == 22)[:16]] = "Zr16"
    other = shuffled(carbide, [("Ti", "Zr")], np.random.default_rng(0))
    assert ((other.numbers == 6) == (carbide.numbers == 6)).all()
    assert other.symbols.count("Zr") == 16 and (other.numbers != carbide.numbers).any()


def test_cells_of_an_alloy_tell_the_energies_of_its_elements_apart(prepare):
    """With one composition, a fit gave the elements energies that differed by 25 eV."""
    prepare(DFT + COPPER.replace('"Cu"', '"CuNiAu"'))
    system, rng = loop_of().system, np.random.default_rng(0)
    statics = [Static(system.phases[0], 0.0, [13.0, 13.0], 10.0, {})]
    cells = Cells(system, Reference(), statics, 64)
    melts = [cells.sites(system.phases[1], 0, 0, rng) for _ in range(10)]
    counts = np.array([[x.symbols.count(y) for y in ("Cu", "Ni", "Au")] for x in melts])
    assert np.linalg.matrix_rank(counts) == 3 and np.abs(counts.mean(axis=0) - 24).max() < 4
    melts[0].info["config_type"] = "melt"  # the verification needs one composition
    starts = cells.molten_starts(melts)
    assert starts["melt"].is_molten and (starts["melt"].atoms.positions == melts[0].positions).all()
    assert sorted(starts["melt"].atoms.numbers) == sorted(starts["fcc"].atoms.numbers)


def test_dft_gets_moments_and_the_mesh_of_the_cell():
    dft = Reference(k_length_A=25, magnetic_moments={"Fe": 2.3})
    cell = bulk("FeAl", "cesiumchloride", 2.9) * (2, 2, 3)
    swollen = cell.copy()
    swollen.set_cell(1.2 * cell.cell, scale_atoms=True)
    given = dft.prepare(swollen, {}, cell)
    assert [*given.info["k_mesh"]] == [5, 5, 3] and len(given.info["kpts"]) == 75
    assert given.get_initial_magnetic_moments().sum() == pytest.approx(12 * 2.3)


def test_the_volume_of_dft_is_found_from_afar_at_both_pressures(prepare):
    state = "[state]\ntemperatures_K = [900, 1900]\npressure_GPa = [0, 20]\n"
    prepare(DFT + state + COPPER.replace('"Cu" }\nm', '"Cu", lattice_A = 4.2 }\nm'))
    loop = loop_of()
    (static,) = loop.statics
    loop.labels.labeller.close()
    for volume_A3, pressure_GPa in zip(static.volumes_A3, (0, 20), strict=True):
        stress = EMT().get_stress(bulk("Cu", a=(4 * volume_A3) ** (1 / 3)))
        assert -160.2 * stress[0] == pytest.approx(pressure_GPa, abs=0.6)
    assert 160.2 * static.bulk_energy_eV / static.volumes_A3[0] == pytest.approx(134, rel=0.15)


# --- The search -----------------------------------------------------------------------------------


def test_every_prototype_has_its_space_group_and_composition():
    from quorum_md.structures.symmetry import symmetry_of

    built = {x.name: x.built(["Ti", "O", "Sr"]) for x in PROTOTYPES}
    assert [symmetry_of(built[x.name]).number for x in PROTOTYPES] == [x.group for x in PROTOTYPES]
    formulas = {name: x.get_chemical_formula("metal", True) for name, x in built.items()}
    expected = {"TiO": "B1 B2 B3 B4 B8_1 L1_0", "TiO2": "C1 C4 C9 C11_b C14 C15 C16 C32"}
    expected |= {"TiO3": "L1_2 D0_3 D0_11 D0_19 D0_22 A15", "Ti2O3": "D5_1 D5_13"}
    assert all(formulas[x] == key for key, names in expected.items() for x in names.split())
    assert [x for x, _ in prototypes_of(elements_in("BaTiO3"))] == ["E2_1"] * 2


def test_the_hull_is_that_of_all_mixtures():
    points = [(0, 0.0), (0, 0.05), (0.25, -0.1), (0.5, -0.4), (0.75, -0.25), (1, 0.0)]
    assert measure_above_hull_eV(*np.transpose(points)) == pytest.approx([0, 0.05, 0.1, 0, 0, 0])


def test_a_search_relaxes_prototypes_and_files_once(prepare, monkeypatch, said):
    monkeypatch.setattr("quorum_md.phases.system.prototypes.PROTOTYPES", PROTOTYPES[:2])
    folder = prepare(f'{DFT}[search]\nformula = "Cu"\nfiles = ["mine.cif"]\nabove_hull_meV = 5')
    write("mine.cif", bulk("Cu", "bct", 2.65, c=3.45, orthorhombic=False))
    file = read_diagram("phases.toml")
    assert search.kept_search(file) is None
    phases = searched(file, make_reference(file), np.inf).phases
    assert [*phases] == ["mine", "melt"] and "the same as mine" in said[-1]  # it has become fcc
    crystal = read(folder / phases["mine"].file)
    assert (4 * crystal.get_volume() / len(crystal)) ** (1 / 3) == pytest.approx(3.59, abs=0.005)
    assert searched(file, make_reference(file), 0.0).phases == phases  # with no time left
    assert [x["name"] for x in loop_of().search.numbers() if x["is_phase"]] == ["mine"]
    change("dft.py", "EMT()", "EMT(asap_cutoff=True)")  # the loop has no result to compare yet
    with pytest.raises(OutOfTime):
        searched(file, make_reference(file), 0.0)
    change("phases.toml", "= 5", "= 50")
    assert [*search.kept_search(read_diagram("phases.toml")).phases] == ["mine", "bcc", "melt"]
    loop = loop_of()
    (sentence,) = describe_search(loop.search, phases_from_dft.reference_of(loop))
    assert "2 common prototypes and 1 given structure" in sentence.text
    assert "within 50 meV" in sentence.text and "the calculator EMT at 0 GPa" in sentence.text
    taken = {x.cells[0]: x.cells[-1] for x in tabulate_search(loop.search)[0].rows}
    assert taken == {
        "mine": "a phase, as it occurs in nature",
        "fcc": "the same as mine",
        "bcc": "a candidate",
    }
    ((name, advice),) = loop.search.ways_to_omit.items()
    change("phases.toml", "above_hull_meV = 50", re.search(r"above_hull_meV = \d+", advice)[0])
    assert name == "bcc" and [*loop_of().search.phases] == ["mine", "melt"]
    on_hull = [x.name for x in loop.search.chosen if x.above_hull_meV == 0]
    assert on_hull == ["mine"]  # although its twin has relaxed a little further


@pytest.mark.parametrize(
    ("code", "name", "cited"),
    [
        ("diep", "diep.make_calculator", ["Tawfik2024"]),
        ("sevennet", "SevenNetCalculator('7net-l3i5')", ["Park2024"]),
        ("mace", "mace_mp('medium-mpa-0')", ["Batatia2025"]),
        ("chgnet", "CHGNetCalculator", ["Deng2023"]),
        ("espresso", "Espresso", []),
        ("aims", "Aims", []),
    ],
)
def test_a_report_names_the_calculator_of_its_file(tmp_path, monkeypatch, code, name, cited):
    monkeypatch.chdir(tmp_path)
    assert main(["new", "phases", "--formula", "Cu", "--code", code]) == 0
    assert calculator_of(file := read_diagram("phases.toml")) == name
    monkeypatch.setattr(training, "fitted_cutoff_A", lambda _: 5.0)
    monkeypatch.setattr(training, "needs_kspace", lambda _: code == "aims")
    sentence, on_network, _ = training.methods_of_training(file, tmp_path / "model.pt", 16, 2, 100)
    assert [x.key for x in sentence.papers] == cited
    assert ("Ewald" in on_network.text) == (code == "aims")
    with open("dft.py", "a") as script:
        script.write(f"\n{TEACHER}")
    assert calculator_of(file) == "dft.py:calculator"  # which of the two is not known


@pytest.mark.parametrize(
    ("source", "name"),
    [
        ("mace_mp('a', dispersion=True, device='cpu')", "mace_mp('a', dispersion=True)"),
        ("mace_mp(dft=GPAW())", "dft.py:calculator"),
        ("class Mine:\n    inner = GPAW()", "dft.py:calculator"),
    ],
)
def test_a_name_states_the_level_of_theory_or_only_the_file(prepare, source, name):
    prepare(DFT + COPPER, f"from mace.calculators import mace_mp\nfrom gpaw import GPAW\n{source}")
    assert loop_of().reference.name == name


def test_the_ends_of_a_binary_system_become_solutions(prepare):
    prepare(f'{DFT}[search]\nformula = "Ni-Al"')
    file = read_diagram("phases.toml")
    ends = [
        search.Relaxed(f"{x}-fcc", "fcc", x, k, "", 3.5, -4, 0) for k, x in enumerate(("Ni", "Al"))
    ]
    compound = search.Relaxed("NiAl-B2", "B2", "NiAl", 0.5, "", 2.9, -5, 0)
    fractions = [
        {name: x.fractions for name, x in search.Search(file, crystals).phases.items()}
        for crystals in (ends, [*ends, compound])
    ]
    assert fractions[0] == {"fcc": (0, 1), "melt": (0, 1)}
    assert fractions[1] == {"Ni-fcc": (0, 0.35), "Al-fcc": (0.65, 1), "NiAl-B2": (), "melt": (0, 1)}


# --- Decisions ------------------------------------------------------------------------------------


def round_of(force_part, kelvin=1300, **more):
    fits = dict.fromkeys(("fcc", "melt"), Fit(force_part, 1.0, 0.01)) if force_part else {}
    return replace(Round(50, [0.87 * kelvin, 1.13 * kelvin], [kelvin], fits, 0.0), **more)


@pytest.mark.parametrize(
    ("before", "entry", "is_ready"),
    [
        (None, round_of(0.05), False),
        (round_of(0), round_of(0.05), True),
        (round_of(0), round_of(0.3), False),
        (round_of(0.4), round_of(0.3), False),  # the errors still fall
        (round_of(0.31), round_of(0.3), True),
        (round_of(0), round_of(0.05, halted_part=0.5), False),
        (round_of(0), round_of(0.05, 2000), False),  # the data are of other temperatures
        (round_of(0.05, found_K=[2000]), round_of(0.05, 2000, found_K=[2000]), True),
    ],
)
def test_free_energies_wait_for_good_held_out_errors(prepare, before, entry, is_ready):
    prepare(DFT + COPPER)
    loop = loop_of()
    loop.state.rounds = [before] if before else []
    assert loop.is_ready(entry) == is_ready


@pytest.mark.parametrize(("halted_part", "is_ready"), [(0.0, True), (0.5, False)])
def test_earlier_runs_cover_a_guess_unless_they_were_halted(prepare, halted_part, is_ready):
    prepare(DFT + COPPER)
    loop = loop_of()
    loop.state.rounds = [round_of(0), round_of(0.05, 2000, halted_part=halted_part)]
    assert loop.is_ready(round_of(0.05)) == is_ready


def test_single_points_that_cannot_be_fitted_wait_for_forces_that_allow_a_verification(prepare):
    prepare(DFT + COPPER, f'{TEACHER}KEY = "electronic_temperature_K"')
    loop = loop_of()
    loop.state.rounds = [round_of(0.37)]
    assert [loop.is_ready(round_of(x)) for x in (0.36, 0.34)] == [False, True]


def test_fits_follow_a_verification_only_while_they_help(prepare):
    prepare(DFT + COPPER)
    loop = loop_of()
    for excesses, stage in (
        ([2], NEEDS_DATA),
        ([3, 2], NEEDS_DATA),
        ([2, 2], ENDED),
        ([None] * 4, ENDED),
        ([2, None], NEEDS_DATA),  # a fit that has no diagram says nothing on the gain
    ):
        loop.state.rounds = [
            round_of(0.1, excess=x, n_points=20 * bool(x), asked=loop.state.asked) for x in excesses
        ]
        loop._end_or_refit(loop.state.last, "DFT moves it", "too large an error")
        problem = "too large an error" if stage == ENDED else "DFT moves it"
        assert (loop.state.last.stage, loop.state.last.problem) == (stage, problem)


@pytest.mark.parametrize(
    ("verdicts", "number"),
    [
        (["ok", "ok"], 2),
        (["ok", ""], 1),
        (["ok", "invalid", ""], 1),
        (["ok", "doubtful"], 2),  # it may have found what the first one has missed
        (["ok", "doubtful", "invalid"], 3),
        (["doubtful", ""], 1),
        ([""], 0),
    ],
)
def test_a_failed_fit_does_not_replace_a_good_result(prepare, verdicts, number):
    prepare(DFT + COPPER)
    state = loop_of().state
    state.rounds = [round_of(0.1, n_points=20 * bool(x), verdict=x) for x in verdicts]
    assert state.n_verified == number
    state.rounds.append(round_of(0.1, n_points=20, verdict="doubtful", adds_nothing=True))
    assert state.n_verified == number


@pytest.mark.parametrize(
    ("mean_K", "error_K", "kind", "adds_nothing"),
    [
        (2758, 645, Kind.FAR_FROM_DFT, True),
        (2758, 100, Kind.FAR_FROM_DFT, False),
        (3070, 30, Kind.FAR_FROM_DFT, False),
        (3070, 60, Kind.K_POINTS, False),
    ],
)
def test_a_later_fit_counts_if_it_is_better_or_contradicts(mean_K, error_K, kind, adds_nothing):
    def verify(mean, error, *reasons):
        result = SimpleNamespace(mean=mean, sampling_error=error, reason_details=reasons)
        return SimpleNamespace(results=[result], verification=SimpleNamespace(results={"": result}))

    later = verify(mean_K, error_K, Reason(kind, "doubt"))
    assert VerifiedDiagram.adds_nothing_to(later, verify(3078, 39)) == adds_nothing


@pytest.mark.parametrize(
    ("before", "now", "stage"), [(0.42, 0.4, ENDED), (0.5, 0.4, NEEDS_DATA), (0.3, 0.3, NEEDS_DATA)]
)
def test_fits_end_if_they_stay_too_far_from_the_reference(prepare, before, now, stage):
    prepare(DFT + COPPER)
    loop = loop_of()
    asked = loop.state.asked
    loop.state.rounds = [
        round_of(x, force_error=x, n_points=20, asked=asked) for x in (before, now)
    ]
    loop._end_or_refit(loop.state.last, "too far", "too far")
    assert loop.state.last.stage == stage
    assert ("cutoff_A" in loop.state.last.problem) == (stage == ENDED)


@pytest.mark.parametrize(
    ("errors_K", "impossible", "step"),
    [
        ((6, 5, 4, 3, 2), None, None),
        ((8, 6, 4, 3, 0), None, Step.RUNS),
        ((8, 6, 4, 3, 0), Step.RUNS, Step.POINTS),
        ((11, 6, 4, 3, 0), Step.RUNS, None),
        ((6, 8, 4, 3, 0), None, Step.POINTS),
        ((6, 8, 4, 3, 0), Step.POINTS, Step.FIT),
        ((6, 4, 8, 3, 0), None, Step.CELLS),
        ((6, 4, 8, 3, 0), Step.CELLS, Step.FIT),
        ((6, 4, 3, 8, 0), None, Step.FIT),
        ((4, 6, 3, 2, 8), None, Step.POINTS),
        ((4, 6, 3, 2, 11), None, None),
    ],
)
def test_the_next_step_lowers_the_largest_part_of_the_error(errors_K, impossible, step):
    """The parts are those of runs, single points, cells, the fit and k-points; the goal is 10 K."""
    result = SimpleNamespace(
        of_model=SimpleNamespace(sampling_error=errors_K[0]),
        single_point_error=errors_K[1],
        cell_error=errors_K[2],
        k_point_error=errors_K[4] or np.nan,
        sampling_error=np.linalg.norm(errors_K),
    )
    assert choose_step(result, 10, {*Step} - {impossible}) == step


@pytest.mark.parametrize(
    ("table", "volume_A3", "cutoff_A"), [("", 12, 5.2), ("", 38, 7.7), ("cutoff_A = 4", 38, 4)]
)
def test_the_cutoff_holds_fifty_neighbours_unless_it_is_given(prepare, table, volume_A3, cutoff_A):
    prepare(f"{DFT}[committee]\n{table}\n{COPPER}")
    assert Fitter(read_diagram("phases.toml"), None, volume_A3).cutoff_A == cutoff_A


@pytest.mark.parametrize(("version", "error", "is_done"), [(2, 0.25, 0), (2, 0.4, 1), (3, 0.25, 1)])
def test_a_folder_that_has_ended_at_the_former_limit_resumes(prepare, version, error, is_done):
    (prepare(DFT + COPPER) / "phases").mkdir()
    state = loop_of().state
    state.rounds = [round_of(0.2, stage=ENDED, asked=state.asked, force_error=error, problem="far")]
    state.save()
    write_json(state.path, read_json(state.path, "") | {"version": version})
    loop = loop_of()
    loop.take_over()
    assert loop.is_done == is_done


def test_frames_of_the_first_committee_judge_only_the_second():
    frames = [bulk("Cu") for _ in range(2)]
    for atoms, number in zip(frames, (2, 3), strict=True):
        atoms.info |= {"held_out": True, "round": number}
    assert [judges(x, n) for x, n in product(frames, (2, 3))] == [True, False, True, True]


def test_a_changed_input_keeps_what_still_belongs_to_it(prepare, capsys):
    folder = prepare(DFT + COPPER)
    (folder / "phases" / "round-01").mkdir(parents=True)
    state = loop_of().state
    state.n_atoms, state.rounds = 64, [round_of(0.1, stage=ENDED, asked=state.asked)]
    state.save()
    change("phases.toml", "[dft]", "[dft]\nmagnetic_moments = { Cu = 0 }")
    assert loop_of().is_done
    change("phases.toml", "[phases]", "[goal]\nerror_K = 3\n[run]\nranks = 2\n[phases]")
    assert loop_of().state.last.stage == READY
    change("phases.toml", "ranks = 2", "seed = 2")
    assert "[run]: has changed" in loop_of().state.take_over([])
    assert (folder / "phases" / "former-01" / "round-01").is_dir() and not loop_of().state.rounds
    (folder / "phases" / "round-01").mkdir()
    change("phases.toml", "seed = 2", "seed = 1")
    main(["phases", "phases.toml", "--status"])
    assert "brings back those of" in " ".join(capsys.readouterr().out.split())
    assert "are back" in loop_of().state.take_over([]) and loop_of().state.rounds
    assert (folder / "phases" / "round-01").is_dir()
    change("phases.toml", "[goal]", "k_length_A = 30\n[goal]")
    with pytest.raises(QuorumError, match="k_length_A: has changed"):
        loop_of()
    (folder / "phases" / "diagram.json").write_text('{"rounds": 3}')
    with pytest.raises(QuorumError, match="is damaged"):
        loop_of()


@pytest.mark.parametrize(("problem", "code"), [("", 0), ("bcc has no free energy", 1)])
def test_the_status_of_an_ended_run_has_the_exit_code_of_that_run(prepare, problem, code):
    (prepare(DFT + COPPER) / "phases").mkdir()
    state = loop_of().state
    state.rounds = [round_of(0.1, stage=ENDED, asked=state.asked, problem=problem)]
    state.save()
    assert main(["phases", "phases.toml", "--status"]) == code


@pytest.mark.slow
@pytest.mark.parametrize(("error_K", "stage"), [(80, ENDED), (1, NEEDS_DATA)])
def test_a_good_result_outlasts_a_committee_that_fails(
    tmp_path, monkeypatch, capsys, error_K, stage
):
    """Another fit follows only if that result misses a goal."""
    with tarfile.open(STORED / "0.3.0" / "workflows" / "phases_dft.tar.xz") as content:
        content.extractall(tmp_path, filter="data")
    monkeypatch.chdir(tmp_path / "phases_dft")
    change("phases.toml", "error_K = 80", f"error_K = {error_K}")

    def rough(*_):
        raise NoDiagram("the melt loses atoms", needs_data=True)

    monkeypatch.setattr(FreeEnergies, "rough", rough)
    loop = loop_of()
    state, number = loop.state, len(loop.state.rounds)
    state.last.verdict, state.last.stage = loop.result().verdict, NEEDS_DATA
    state.rounds.append(round_of(0.1, stage=READY))
    outcome = f"round {number} remains the result" if stage == ENDED else "another fit follows"
    assert loop.step() == [f"  {outcome}, as the melt loses atoms"]
    assert state.last.stage == stage and not loop.labels.only_kept
    if stage == ENDED:
        assert main(["phases", "phases.toml", "--analyse"]) == 0
        assert f"the values are of round {number}, as later fits" in capsys.readouterr().out


def test_the_status_before_a_search_is_that_of_an_unfinished_run(prepare):
    prepare(f'{DFT}[search]\nformula = "Cu"')
    assert main(["phases", "phases.toml", "--status"]) == 3


def test_the_budget_stops_the_loop_and_loses_nothing(prepare):
    prepare(f"{DFT}calculations = 4\n{COPPER}")
    loop = loop_of()
    with pytest.raises(OutOfTime):
        assert loop.statics
    loop.labels.labeller.close()
    assert len(read("phases/labels.extxyz", ":")) == 4
    assert "all 4 DFT calculations are spent" in loop.sentence()
    change("phases.toml", "calculations = 4", "calculations = 1")
    advice = f"and the budget is 1; give calculations = {4 + loop.n_usual} in"
    assert advice in loop_of().sentence()


# --- The whole command ----------------------------------------------------------------------------


@pytest.mark.slow
def test_the_melting_point_is_that_of_the_teacher(prepare, capsys):
    """A cutoff of 3.9 Å leaves out a part of the pair potential, which DFT has to put back."""
    text = f"{DFT}[committee]\ncutoff_A = 3.9\n[goal]\nerror_K = 60\n{COPPER}"
    folder = prepare(text, OF_PAIR)
    (folder / "in.pair").write_text(PAIR)
    own = f'[potential]\nscript = "in.pair"\n[output]\nfolder = "truth"\n{COPPER}'
    (folder / "truth.toml").write_text(own)
    assert main(["phases", "truth.toml"]) == 0
    (truth,) = analyse("truth.toml").transitions
    assert main(["phases", "phases.toml", "--json", "first.json", "--plot", "phases.png"]) == 0
    numbers = json.loads((folder / "first.json").read_text())
    (transition,) = numbers["transitions"]
    dft = transition["dft"]
    assert dft["verdict"] == "ok" and 5 < dft["sampling_error"] <= 60 and numbers["reached"]
    assert abs(dft["mean"] - truth.mean) < 2.5 * np.hypot(
        dft["sampling_error"], truth.sampling_error
    )
    assert dft["mean"] == pytest.approx(transition["mean"] + dft["shift"])
    assert not undescribed(numbers, "json.md", "quorum-phases-with-dft")
    # the table has the corrected free energies, which cross at the verified value
    rows = np.genfromtxt("phases/free_energy.csv", delimiter=",", names=True, dtype=None)
    fcc, melt = (rows[rows["phase"] == name] for name in ("fcc", "melt"))
    at = [np.interp(dft["mean"], x["temperature_K"], x["free_energy_eV"]) for x in (fcc, melt)]
    assert at[0] == pytest.approx(at[1], abs=1e-4)
    assert numbers["n_calculations"] <= 200 and numbers["n_single_points"] >= 40
    own = tomllib.loads((folder / numbers["model"]).with_name("phases.toml").read_text())
    assert own["potential"] == {"model": "model.pt"}
    assert (
        main(["phases", "phases.toml", "--analyse", "--json", "second.json", "--report", "a.html"])
        == 0
    )
    page = (folder / "a.html").read_text()
    assert "corrected to DFT by thermodynamic" in page
    # the script of the calculator may hold a password
    assert sha256_of(folder / "dft.py") in page and "lj/smooth/linear" not in page
    again = json.loads((folder / "second.json").read_text())["transitions"][0]["dft"]
    assert again["mean"] == pytest.approx(dft["mean"])
    capsys.readouterr()
    assert main(["phases", "phases.toml", "--status"]) == 0
    assert "reached: the diagram is verified" in capsys.readouterr().out
    (folder / "dft.py").write_text("raise SystemExit(1)")  # results need no DFT, but say so
    assert main(["phases", "phases.toml", "--analyse"]) == 1
    assert "dft.py: has changed since the DFT results" in capsys.readouterr().out


@pytest.mark.parametrize(
    ("keys", "ranks", "source", "gpus", "n_parallel"),
    [
        ("", '"auto"', "", "", 16),
        ("", "4", "", "", 4),
        ("", "1", "", "", 1),
        ("at_once = 2", '"auto"', "", "", 2),
        ("at_once = 1", '"auto"', "", "", 1),
        ("k_length_A = 20", '"auto"', "", "", 1),
        ("", '"auto"', "command = 'mpirun pw.x'", "", 1),
        ("", '"auto"', "", "0", 1),
    ],
)
def test_the_ranks_share_the_calculations_of_a_model_on_the_cpu(
    keys, ranks, source, gpus, n_parallel, prepare, monkeypatch
):
    monkeypatch.setenv("CUDA_VISIBLE_DEVICES", gpus)
    limit = Limit(128, "")
    monkeypatch.setattr("quorum_md.learning.common.tables.find_rank_limit", lambda: limit)
    prepare(f"{DFT}{keys}\n{COPPER}[run]\nranks = {ranks}\n", TEACHER + source)
    reference = make_reference(read_diagram("phases.toml"))
    assert reference.n_parallel == n_parallel and not reference.is_queued
