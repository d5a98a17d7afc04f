"""The test of sanity: exact curves, planted faults, and sound models that it must not condemn."""

import itertools
import time

import numpy as np
import pytest
from ase import Atoms
from ase.build import bulk, molecule
from ase.calculators.emt import EMT

from pair_potential import Pairs, bump, morse
from quorum_md.errors import QuorumError
from quorum_md.models.checks import hot_run, stability
from quorum_md.models.checks.stability import examine
from quorum_md.models.load import load_quietly
from quorum_md.structures.lengths import MOST_GROWTH
from quorum_md.units import BOLTZMANN_EV_K

DEPTH_EV, BOND_A = 0.6, 2.5


@pytest.fixture(autouse=True)
def short_runs(monkeypatch):
    monkeypatch.setattr(hot_run, "N_STEPS", 400)


def copper(extra=lambda d: 0, depth_eV=DEPTH_EV, bond_A=BOND_A, species=("Cu",)):
    return Pairs(species, lambda d, *_: morse(d, depth_eV, bond_A) + extra(d), 1.4 * bond_A)


def test_curves_of_morse():
    """Each atom has six bonds of the curvature 2·25 D/r²."""
    result = examine(copper())
    assert (result.verdict, result.faults, result.doubts) == ("sane", [], [])
    (crystal,), (dimer,) = result.stretches, result.dimers
    assert crystal.cohesion_eV == pytest.approx(6 * DEPTH_EV, rel=1e-4)
    assert crystal.summit_eV == pytest.approx(6 * DEPTH_EV, rel=1e-4)
    assert crystal.atoms.get_volume() == pytest.approx(BOND_A**3 / 2**0.5, rel=4e-3)
    assert crystal.stiffness_eV == pytest.approx(6 * 50 * DEPTH_EV / 9, rel=0.03)
    np.testing.assert_allclose(
        dimer.energies_eV, morse(dimer.distances_A, DEPTH_EV, BOND_A), atol=1e-9
    )
    assert dimer.lowest_eV == pytest.approx(-DEPTH_EV, rel=0.01)
    assert dimer.distance_A == pytest.approx(BOND_A, rel=0.02)
    assert BOLTZMANN_EV_K * result.run.temperature_K == pytest.approx(0.2, rel=0.03)


@pytest.mark.slow
def test_a_cold_run_is_nearly_harmonic(monkeypatch):
    """The energy is 1.5 kT per atom. In Einstein's model, bonds grow by −kT (φ‴ + 2 φ″/r)/(4 φ″²),
    which is 13 kT/(200 D) of themselves."""
    monkeypatch.setattr(hot_run, "N_STEPS", 2000)
    run, kT_eV = examine(copper(), temperature_K=200).run, 200 * BOLTZMANN_EV_K
    assert run.zero_pressure and (run.n_atoms, run.n_steps) == (48, 2000)
    assert run.energies_eV[10:].mean() == pytest.approx(1.5 * kT_eV, rel=0.06)
    volumes = run.volumes[10:] * examine(copper(), seconds=0).stretches[0].atoms.get_volume()
    growth = volumes.mean() / (BOND_A**3 / 2**0.5) - 1
    assert growth == pytest.approx(3 * 13 * kT_eV / (200 * DEPTH_EV), rel=0.12)
    # volumes fluctuate as kT/(N B V)
    assert run.volumes[10:].var() == pytest.approx(kT_eV / (48 * 20), rel=0.45)


def test_a_planted_hole():
    result = examine(copper(lambda d: bump(d, -600, 1.1, 0.1)))
    (dimer,) = result.dimers
    assert dimer.distance_A == pytest.approx(1.1, abs=0.04) and dimer.lowest_eV < -400
    (fault,) = result.faults
    assert result.verdict == "not sane" and "Cu-Cu has a hole" in fault
    assert "fit again" in " ".join(result.conclusion().split())


def test_a_hole_that_the_run_finds():
    result = examine(copper(lambda d: bump(d, -60, 1.5, 0.3)), temperature_K=3000)
    assert result.run.failure == "it exploded" or "false state" in result.run.failure
    assert any("so that it can collapse" in fault for fault in result.faults)
    assert result.faults[-1].startswith(f"Cu: {result.run.failure} after")


def springs(d, *_):
    """Bonds of 2 eV/Å² and 2.5 Å, which end smoothly before the second neighbours of fcc."""
    return np.where(d.real < 2.5, (d - 2.5) ** 2 - DEPTH_EV, morse(d, DEPTH_EV, 2.5, 25.0))


def test_compressed_data_are_tested_at_their_pressure():
    """Each atom has six bonds of 2.3 Å. A well near 1.95 Å lies above the relaxed crystal, but has
    less enthalpy under pressure."""
    crystal, wall = bulk("Cu", a=2.3 * 2**0.5), lambda d: bump(d, 50, 0.5, 0.4)
    bonds_A = []  # mean of each structure

    def sound(d, *_):
        bonds_A.append(d.real.mean() if len(d) else np.nan)
        return springs(d) + wall(d)

    result = examine(Pairs(["Cu"], sound, 2.53), [crystal])
    assert bonds_A[-1] == pytest.approx(2.3, abs=0.07)  # at the end of the hot run
    pressure_GPa = 160.218 * 6 * 2 * 0.2 * 2.3 / 3 / crystal.get_volume()
    run = result.numbers()["hot_run"]
    assert run["pressure_GPa"] == pytest.approx(pressure_GPa, rel=0.01)
    assert not run["zero_pressure"] and "GPa at rest" in result.table()
    # B V = (d² E″ − 2 d E′)/9
    kT_eV = 0.01 * 6 * (2 * 2.3**2 + 2 * 2.3 * 0.4) / 9
    assert BOLTZMANN_EV_K * run["temperature_K"] == pytest.approx(kT_eV, rel=0.01)
    assert result.verdict == "sane", result.conclusion()

    def with_well(d, *_):
        return springs(d) + wall(d) + bump(d, -0.2, 1.95, 0.08)

    potential = Pairs(["Cu"], with_well, 2.53)
    relaxed = examine(potential, [bulk("Cu", a=2.48 * 2**0.5)], seconds=0)
    assert not relaxed.faults and relaxed.numbers()["hot_run"]["pressure_GPa"] == 0
    assert "its enthalpy is" in examine(potential, [crystal], seconds=0).faults[0]


def test_a_short_bond_in_a_vacuum_is_no_pressure():
    nitrogen = copper(depth_eV=9.9, bond_A=1.1, species=["N"])
    atoms = Atoms("N2", [[0, 0, 0], [0, 0, 1.0]], cell=[15] * 3, pbc=True)
    assert examine(nitrogen, [atoms], seconds=0).squeeze is None


def test_atoms_that_do_not_repel():
    result = examine(Pairs(["Cu"], lambda d, *_: bump(d, -0.5, 2.5, 0.4), 4.0), seconds=0)
    assert "the atoms of the dimer Cu-Cu do not repel each other at any distance" in result.faults


def test_atoms_that_only_repel():
    result = examine(Pairs(["Cu"], lambda d, *_: (4 - d) ** 3, 4.0))
    assert result.run is None and "eV/atom below it" in result.faults[0]


def test_free_atoms_behind_a_barrier():
    """Every bond is raised by 0.59 eV, so that the crystal lies only 0.06 eV below free atoms."""

    def step(d):
        return 0.59 / (1 + np.exp((d - 3.4) / 0.005))

    result = examine(copper(step), seconds=0)
    assert result.stretches[0].cohesion_eV == pytest.approx(0.06, abs=1e-3)
    assert result.faults[0].startswith("Cu: free atoms lie only 0.06 eV/atom above it")


def test_matter_that_boils():
    result = examine(copper(), temperature_K=30_000)
    assert result.run.failure == "it flew apart" and result.run.volumes[-1] > MOST_GROWTH
    assert result.verdict == "not sane"


@pytest.mark.parametrize(
    ("element", "depth_eV", "bond_A", "verdict"),
    [("Ar", 0.0133, 3.76, "sane"), ("Ar", 1.0, 1.12, "sane"), ("W", 0.05, 3.5, "undecided")],
)
def test_made_up_materials(element, depth_eV, bond_A, verdict):
    """Argon, also in reduced units, and a metal with too little cohesion for a real one."""
    potential = copper(depth_eV=depth_eV, bond_A=bond_A, species=[element])
    result = examine(potential, [bulk(element, "fcc", a=1.45 * bond_A)])
    assert (result.verdict, result.faults, result.run.failure) == (verdict, [], "")
    assert result.stretches[0].cohesion_eV == pytest.approx(6 * depth_eV, rel=1e-3)


def compound(species, depth_eV, bond_A, apart_A):
    """Unlike atoms bind. Like ones only repel, so that the elements have no crystals."""

    def energy(d, z, other):
        repulsion = np.where(d.real < apart_A, 3 * (apart_A - d) ** 3, 0)
        return np.where(z == other, repulsion, morse(d, depth_eV, bond_A, 3.0))

    return Pairs(species, energy, max(1.4 * bond_A, apart_A))


@pytest.mark.parametrize(
    ("potential", "atoms", "cohesion_eV"),
    [
        (compound(["O", "Mg"], 1.7, 2.1, 2.9), bulk("MgO", "rocksalt", 4.3), 3 * 1.7),
        (compound(["Al", "Ni"], 1.1, 2.5, 2.8), bulk("NiAl", "cesiumchloride", 2.9), 4 * 1.1),
        (compound(["H", "O"], 5.0, 0.96, 1.5), molecule("H2O"), 2 * 5.0 / 3),
    ],
    ids=["oxide", "intermetallic", "water"],
)
def test_compounds_are_judged_by_their_own_structure(potential, atoms, cohesion_eV):
    free = Atoms(atoms.symbols[0])
    result = examine(potential, [free, atoms])
    assert result.verdict == "sane", result.conclusion()
    assert result.stretches[0].cohesion_eV == pytest.approx(cohesion_eV, rel=1e-3)
    guessed = examine(potential)
    assert guessed.verdict == "undecided", guessed.conclusion()
    assert "Give a structure" in guessed.advice[0]


def test_a_molecule_may_be_bound_strongly():
    nitrogen = copper(depth_eV=9.9, bond_A=1.1, species=["N"])
    result = examine(nitrogen, [molecule("N2")])
    assert result.verdict == "sane" and not result.run.zero_pressure
    assert examine(nitrogen, [molecule("N2")], temperature_K=2e5).run.failure == (
        "it fell apart into atoms"
    )


@pytest.mark.parametrize(
    ("depth_eV", "failure"), [(0.0, ""), (2.0, "it formed a new kind of bond (H-H)")]
)
def test_molecules_that_react(depth_eV, failure):
    """The hydrogens of two HF face each other, and may attract each other."""

    def pair(d, first, second):
        of_hydrogens = depth_eV * np.expm1(-1.5 * (d - 0.6)) ** 2 - depth_eV
        return np.where(first != second, morse(d, 6.0, 0.92), (first == 1) * of_hydrogens)

    atoms = Atoms("FHHF", [[0, 0, z] for z in (0, 0.92, 2.12, 3.04)], masses=[1] * 4)
    potential = Pairs(["H", "F"], pair, 3.0)
    run = hot_run.hot_run(potential, "HF", atoms, 20.0, molecular=True, temperature_K=300)
    assert run.failure == failure
    data = [Atoms("FHH", [[0, 0, z] for z in (0, 2, 2.7)])]  # under pressure their bond is known
    how = {"molecular": True, "temperature_K": 300, "data": data}
    assert hot_run.hot_run(potential, "HF", atoms, 20.0, **how).failure == failure
    assert (
        "bond" not in hot_run.hot_run(potential, "HF", atoms, 20.0, compressed=True, **how).failure
    )


def test_the_most_bound_structure_with_most_elements_is_taken():
    frames = [bulk("Cu"), *(bulk("CuNi", "cesiumchloride", a) for a in (3.4, 2.9))]
    frames[2] = frames[2].repeat((2, 1, 1))
    result = examine(copper(species=["Ni", "Cu"]), frames, seconds=0)
    assert result.stretches[0].name == "Cu2Ni2"
    assert result.doubts[-2:] == [
        "only 1 of 3 dimers were tested",
        "the hot run had time for 0 of 2000 steps",
    ]


def test_members_may_differ_far_from_their_data():
    members = [copper(), copper(lambda d: bump(d, 50, 0.7, 0.3))]
    result = examine(load_quietly(members), seconds=0)
    assert np.isfinite(result.dimers[0].energies_eV).all() and not result.faults
    members[1].zero = lambda z: 5.0 + 0 * z
    with pytest.raises(QuorumError, match="other zeros of energy"):
        examine(load_quietly(members))


def test_a_model_that_refuses_atoms_without_neighbours():
    def energy(d, *_):
        if not len(d):
            raise RuntimeError("no edges")
        return morse(d, DEPTH_EV, BOND_A)

    result = examine(Pairs(["Cu"], energy, 3.6))
    assert result.verdict == "undecided" and "gives no energy" in result.doubts[0]
    assert result.dimers[0].lowest_eV == pytest.approx(-DEPTH_EV, rel=0.05)


def test_emt(monkeypatch):
    """Its cohesive energies were fitted to the measured ones."""
    monkeypatch.setattr(hot_run, "N_STEPS", 40)
    monkeypatch.setattr(stability, "STEPS_LEAST", 40)
    result = examine(load_quietly(EMT()), elements=["Cu"])
    assert result.verdict == "sane"
    assert result.stretches[0].cohesion_eV == pytest.approx(3.51, abs=0.01)
    with pytest.raises(QuorumError, match="give --elements or a structure"):
        examine(load_quietly(EMT()))


def test_a_busy_node_gives_the_same_result(monkeypatch):
    """An hour of wall time passes at each reading of the clock."""
    idle = examine(copper(species=["Ni", "Cu"])).numbers()
    hours = itertools.count(step=3600.0)
    for clock in ("monotonic", "time", "perf_counter"):
        monkeypatch.setattr(time, clock, lambda: next(hours))
    assert examine(copper(species=["Ni", "Cu"])).numbers() == idle
    assert idle["hot_run"]["duration_ps"] > 0 and len(idle["dimers"]) == 3
