"""Alloys by formula: their boxes, and their free energies in LAMMPS against exact ones."""

import re
from collections import Counter
from dataclasses import replace
from itertools import islice
from pathlib import Path

import numpy as np
import pytest
from ase import Atoms
from ase.build import bulk
from ase.neighborlist import neighbor_list
from ase.spacegroup import crystal
from made_up_phases import Alone, K, rms, use
from mpi4py import MPI
from scipy.special import xlogy
from test_phases_estimates import FCC
from test_phases_estimates import MELT as MOLTEN
from test_phases_swaps import CHAINS, ORDERING_EV, SECOND_EV, chain_eV, ising

from quorum_md.errors import QuorumError
from quorum_md.phases import analyse, run
from quorum_md.phases.search.search import read_system
from quorum_md.phases.system.alloy.formula import apportioned, merged, sites_in
from quorum_md.phases.system.alloy.sites import arrangements

ELEMENTS = ["Al", "Co", "Cr", "Fe", "Ni", "Ti", "Zr", "C", "Ba", "O"]
SOFT = "pair_style morse 3.1\npair_coeff * * 0.4 1.6 2.55\npair_modify shift yes\nmass * 60\n"


def write(folder, phases, state="temperatures_K = 900", more="", script=SOFT, elements=ELEMENTS):
    """Write a run file whose atoms are all alike, and return its path."""
    folder.mkdir(exist_ok=True)
    (folder / "in.potential").write_text(script)
    potential = f'script = "in.potential"\nelements = {elements}'
    text = f"[potential]\n{potential}\n[state]\n{state}\n[phases]\n{phases}\n{more}\n"
    (folder / "phases.toml").write_text(text)
    return str(folder / "phases.toml")


def alloy(structure, formula, more="", name="x"):
    return f'{name} = {{ structure = "{structure}", formula = "{formula}"{more} }}\n'


def diagram_of(path):
    assert run(path, MPI.COMM_WORLD) == 0
    return analyse(path)


@pytest.mark.parametrize(
    ("structure", "formula", "counts", "entropy_k", "freedom"),
    [
        ("bcc", "CoCrFeNi", {"Co": 63, "Cr": 63, "Fe": 62, "Ni": 62}, np.log(4), "volume"),
        ("fcc", "Al0.5Ni1.5", {"Al": 64, "Ni": 192}, 0.562335, "volume"),
        ("fcc", "(CoCrNi)75Al25", dict.fromkeys(["Al", "Co", "Cr", "Ni"], 64), np.log(4), "volume"),
        ("hcp", "tizr", {"Ti": 108, "Zr": 108}, np.log(2), "axis"),
        ("rocksalt", "(Ti,Zr)C", {"Ti": 54, "Zr": 54, "C": 108}, np.log(2) / 2, "volume"),
        ("rocksalt", "Ti0.25Zr0.75C", {"Ti": 27, "Zr": 81, "C": 108}, 0.562335 / 2, "volume"),
        ("fluorite", "(TiZr)O2", {"Ti": 54, "Zr": 54, "O": 216}, np.log(2) / 3, "volume"),
    ],
)
def test_formula_gives_box_entropy_and_symmetry(
    tmp_path, structure, formula, counts, entropy_k, freedom
):
    (phase,) = read_system(write(tmp_path, alloy(structure, formula))).phases
    assert (Counter(phase.atoms.symbols), phase.freedom) == (counts, freedom)
    assert phase.residual_entropy_k == pytest.approx(entropy_k, abs=1e-6)


def test_alloy_on_one_sublattice_of_a_file_and_its_melt(tmp_path):
    sites = [[0, 0, 0], [0.5] * 3, [0.5, 0.5, 0], [0.5, 0, 0.5], [0, 0.5, 0.5]]
    Atoms("BaTiO3", scaled_positions=sites, cell=[4] * 3).write(tmp_path / "cell.xyz")
    lines = 'x = { file = "cell.xyz", formula = "Ba(TiZr)O3" }\nm = { melt = "Ba(TiZr)O3" }'
    system = read_system(write(tmp_path, lines))
    for phase in system.phases:
        assert Counter(phase.atoms.symbols) == {"Ba": 64, "Ti": 32, "Zr": 32, "O": 192}
        assert set(phase.atoms.symbols[1::5]) == {"Ti", "Zr"}
    assert not system.axis
    for formula in ("Ba(TiZr)O2", "BaTiO3", "(BaTi)(ZrCo)"):
        with pytest.raises(QuorumError, match="does not fit|share a site"):
            read_system(write(tmp_path, f'x = {{ file = "cell.xyz", formula = "{formula}" }}'))


MELT, RANGE = 'm = { melt = "CoCrNi" }', "temperatures_K = [900, 1100]"
ORDERED, ASKED = ', order = "equilibrium"', "[goal]\nmelting_range = true"


@pytest.mark.parametrize(
    ("phases", "more", "named"),
    [
        (alloy("fcc", "Al0.3cocr"), "", "with its capitals"),
        (alloy("fcc", "Al0.3Xx"), "", "no element"),
        (alloy("fcc", "Al0.0Ni"), "", "has no Al"),
        (alloy("fcc", "Al0.3NiAl"), "", "Al twice"),
        (alloy("fcc", "Al0.001Ni"), "", "4 times the atoms"),
        (alloy("B2", "NiAl"), "", "B2 is cesiumchloride"),
        (alloy("rocksalt", "TiZrC"), "", "parentheses"),
        (alloy("rocksalt", "(TiZr)C0.8"), "", "leaves sites of rocksalt empty"),
        (alloy("rocksalt", "Ti0.5C0.5"), "", "whole numbers"),
        (alloy("fcc", "Ni", ORDERED), "", "order"),
        (alloy("fcc", "CoCrNi", ', order = "ordered"'), "", "equilibrium"),
        (alloy("fcc", "CoCrNi", ", vacancy = true"), "", "none for an alloy"),
        (alloy("fcc", "CoCrNi", ", residual_entropy_k = 0"), "", "follows from its formula"),
        (alloy("fcc", "Co0.5Ni0.5", ", fractions = [0, 1]"), "", "expected two elements"),
        (alloy("fcc", "CoNi") + 'm = { melt = "Ni" }', "", "ordered or random"),
        (alloy("fcc", "Co2CrNi") + MELT, "", "got Co2CrNi and CoCrNi"),
        ('m = { melt = "Ba(OC)2" }', "", "write out"),
        (alloy("fcc", "CoCrNi") + MELT, ASKED, 'add order = "equilibrium"'),
        (alloy("fcc", "CoCrNi", ORDERED), ASKED, "needs one melt"),
        (alloy("rocksalt", "(TiZr)C", ORDERED) + 'm = { melt = "TiZrC2" }', ASKED, "sublattices"),
        (alloy("fcc", "CoCrNi") + MELT, "[goal]\npartition_error = 0.1", "melting_range = true"),
    ],
)
def test_bad_alloy_is_named(tmp_path, phases, more, named):
    with pytest.raises(QuorumError, match=re.escape(named)):
        read_system(write(tmp_path, phases, RANGE, more))


def test_any_text_is_a_formula_or_an_error():
    generator, pieces = np.random.default_rng(0), [*"()., 0123", "Al", "Ni", "C", "x", "0.5"]
    n_read = 0
    for _ in range(3000):
        try:
            site = merged(sites_in("".join(generator.choice(pieces, generator.integers(6)))))
        except QuorumError:
            continue
        counts, n_read = apportioned(site, 97), n_read + 1
        assert sum(counts.values()) == 97
        assert all(abs(counts[x] - 97 * site[x] / sum(site.values())) < 1 for x in site)
    assert n_read > 100


@pytest.mark.parametrize("n_atoms", [32, 200])
def test_arrangements_have_the_pairs_of_the_infinite_random_alloy(tmp_path, n_atoms):
    """Random draws of 256 atoms have Warren–Cowley parameters of 0.04, and small boxes images."""
    path = write(tmp_path, alloy("fcc", "CoCrFeNi", f", atoms = {n_atoms}, lattice_A = 3.6"))
    (phase,) = read_system(path).phases
    every = [phase.atoms, *islice(arrangements(phase.atoms, phase.alloy, 5), 2)]
    assert len({str(x.symbols) for x in every}) == 3
    assert str(read_system(path).phases[0].atoms.symbols) == str(phase.atoms.symbols)
    for atoms in every:
        first, second = (atoms.numbers[k] for k in neighbor_list("ij", atoms, 2.8))
        pairs = np.unique(100 * first + second, return_counts=True)[1]
        assert rms(1 - 16 * pairs / len(first)) < (0.008 if n_atoms > 32 else 0.08)


@pytest.mark.slow
def test_one_element_under_five_names_has_the_ideal_entropy(tmp_path):
    """108 sites round the formula."""
    lines = alloy("fcc", "Ni", name="pure") + alloy("fcc", "AlCoCrFeNi")
    found = []
    for number, line in enumerate(lines.splitlines()):
        path = write(tmp_path / str(number), line, more="[run]\natoms = 100")
        found.append(diagram_of(path).free_energy(line.split()[0], 900))
    error = np.hypot(*(x.sampling_error for x in found))
    assert abs(found[1].mean - found[0].mean + K * 900 * np.log(5)) < 3 * error < 0.005
    assert found[1].verdict == "ok"


def chain_scores(folder, order, seed):
    """z and error of G of mixing of Ising chains, with a formula that the box rounds."""
    x, found = 0.345, []
    for formula in ("Cu", f"Cu{1 - x:.3f}Ag{x}"):
        more = f"[run]\natoms = 100\nseed = {seed}"
        path = Path(ising(folder / formula, CHAINS, ORDERING_EV, "temperatures_K = 300", more))
        keys = "" if formula == "Cu" else f', formula = "{formula}", order = "{order}"'
        text = path.read_text().replace(', formula = "CuAg", fractions = [0, 1]', keys)
        path.write_text(text.replace("[state]", "masses_Da = [60, 60]\n[state]"))
        found.append(diagram_of(str(path)).free_energy("bct", 300))
    random_eV = 2 * x * (1 - x) * ORDERING_EV + K * 300 * (xlogy(x, x) + xlogy(1 - x, 1 - x))
    # closed chains have an even number of unlike bonds: 48, where 37 random atoms of 108 have 48.65
    random_eV += (48 - 2 * 37 * 71 / 108) / 108 * ORDERING_EV
    exact_eV = x * SECOND_EV + (random_eV if order == "random" else chain_eV(300, x))
    error = np.hypot(*(own.sampling_error for own in found))
    assert found[1].verdict == "ok"
    return (found[1].mean - found[0].mean - exact_eV) / error, error


@pytest.mark.slow
@pytest.mark.parametrize("order", ["random", "equilibrium"])
def test_ising_chains_at_one_composition(tmp_path, order):
    """Order lowers G by 3.1 meV, and the rounding changes it by 1 meV."""
    score, error = chain_scores(tmp_path, order, 1)
    assert abs(score) < 3
    assert error < 0.0009


@pytest.mark.slow
@pytest.mark.parametrize("order", ["random", "equilibrium"])
def test_errors_of_ising_chains_over_seeds(tmp_path, order):
    scores = [chain_scores(tmp_path / str(seed), order, seed)[0] for seed in range(2, 10)]
    assert 0.35 < rms(scores) < 1.5
    assert abs(np.mean(scores)) < 0.9


def test_random_alloy_does_not_compete_with_its_ordered_form(tmp_path, monkeypatch):
    """By noise it may lie lower."""
    use(monkeypatch, {"x": replace(FCC, anchor_offset=lambda *_: -0.001), "eq": FCC, "m": MOLTEN})
    lines = alloy("fcc", "CuAg") + alloy("fcc", "CuAg", ORDERED, "eq") + 'm = { melt = "CuAg" }'
    path = write(tmp_path, lines, "temperatures_K = [1100, 1500]", elements=["Cu", "Ag"])
    assert run(path, Alone()) == 0
    found = [(x.phases, x.is_stable) for x in analyse(path).transitions]
    assert found == [(("eq", "m"), True), (("x", "m"), False)]


def test_file_that_stands_for_all_arrangements_is_doubtful(tmp_path):
    cell = bulk("Ni", cubic=True) * 2
    cell.symbols = np.random.default_rng(0).permutation(16 * ["Ni", "Co"])
    cell.write(tmp_path / "cell.xyz")
    lines = [f'x{k} = {{ file = "cell.xyz", residual_entropy_k = {k} }}' for k in (0, 1)]
    diagram = diagram_of(write(tmp_path, "\n".join(lines), more="[run]\natoms = 32"))
    assert diagram.free_energy("x1", 900).reason_kinds == ["one_arrangement"]
    assert diagram.free_energy("x0", 900).verdict == "ok"


def test_rounding_must_not_charge_the_box(tmp_path):
    script = (
        "pair_style hybrid/overlay morse 3.1 coul/dsf 0.3 5\npair_coeff * * morse 0.4 1.6 2.55\n"
        "pair_coeff * * coul/dsf\npair_modify shift yes\n"
    )
    script += "".join(f"set type {k} charge {q}\n" for k, q in ((1, 0.1), (2, 0.3), (3, -0.16)))
    line = alloy("rocksalt", "Ti0.7Zr0.3C", ", atoms = 64")
    path = Path(write(tmp_path, line, script=script, elements=["Ti", "Zr", "C"]))
    path.write_text(path.read_text().replace("[state]", 'atom_style = "charge"\n[state]'))
    with pytest.raises(QuorumError, match="changes its charge"):
        run(str(path), MPI.COMM_WORLD)


@pytest.mark.slow
def test_one_element_on_two_sublattices_has_their_ideal_entropy(tmp_path):
    """Of the corners of γ′, 40 % have the element of the faces. 27 corners round that."""
    sites = [(0, 0, 0), (0, 0, 0), (0, 0.5, 0.5)]
    cell = {"spacegroup": 221, "cellpar": [3.6] * 3 + [90] * 3, "onduplicates": "keep"}
    crystal(["Al", "Ni", "Ni"], sites, occupancies=[0.6, 0.4, 1], **cell).write(tmp_path / "x.cif")
    lines = alloy("fcc", "Ni"), 'x = { file = "../x.cif", formula = "Ni0.85Al0.15" }'
    pure, mixed = (
        diagram_of(write(tmp_path / str(k), x, more="[run]\natoms = 100")).free_energy("x", 900)
        for k, x in enumerate(lines)
    )
    exact_eV = K * 900 * (xlogy(0.6, 0.6) + xlogy(0.4, 0.4)) / 4
    error_eV = np.hypot(pure.sampling_error, mixed.sampling_error)
    assert abs(mixed.mean - pure.mean - exact_eV) < 3 * error_eV < 0.005
    assert mixed.verdict == "ok"


def test_a_folder_of_an_antifluorite_on_the_wrong_sites_is_refused(tmp_path, monkeypatch):
    use(monkeypatch, {"x": FCC})
    path = write(tmp_path, alloy("fluorite", "Cu2Ag"), elements=["Cu", "Ag"])
    with monkeypatch.context() as former:
        former.setattr("quorum_md.lammps.cells._order_for_fluorite", str)
        assert run(path, Alone()) == 0
    for resume in (analyse, lambda x: run(x, Alone())):
        with pytest.raises(QuorumError, match="antifluorite had its atoms on the wrong sites"):
            resume(path)
