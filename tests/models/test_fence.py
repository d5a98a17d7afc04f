"""Fits outside their data: cohesion, no holes, no harm, the repulsion, and the stored range."""

import itertools
import subprocess
import sys
from pathlib import Path

import numpy as np
import pytest
from ase import Atoms
from ase.build import bulk, molecule
from ase.calculators.emt import EMT
from ase.calculators.singlepoint import SinglePointCalculator
from ase.data import covalent_radii
from ase.io import read

from alarm_tools import range_of
from fit_tools import rms
from quorum_md.errors import QuorumWarning
from quorum_md.models import load_potential
from quorum_md.models.checks.stability import examine
from quorum_md.models.committee import save
from quorum_md.models.data_range import RANGE_KEY, from_text
from quorum_md.models.density.fit import fit_potential
from quorum_md.models.density.properties import potential_of, single_member
from quorum_md.models.density.training import Training
from quorum_md.models.metatomic import MetatomicPotential

pytestmark = pytest.mark.filterwarnings("ignore:fit. α rests on")
COHESION_EV = 3.52  # of copper by EMT; the table has 3.49


def labelled(atoms: Atoms, calculator) -> Atoms:
    atoms.calc = calculator
    results = {"energy": atoms.get_potential_energy(), "forces": atoms.get_forces()}
    atoms.calc = SinglePointCalculator(atoms, **results)
    return atoms


def crystals(element, lattice_A, calculator, n, seed, shake_A=0.15) -> list[Atoms]:
    rng, frames = np.random.default_rng(seed), []
    for _ in range(n):
        atoms = bulk(element, a=lattice_A * rng.uniform(0.98, 1.03), cubic=True) * (2, 1, 1)
        atoms.rattle(rng.uniform(0.02, shake_A), rng=rng)
        frames.append(labelled(atoms, calculator))
    return frames


def fitted(path, frames, epochs=30, fence=True, **options):
    training = Training(epochs=epochs, fence=fence)
    fit_potential(frames, n_members=8, threads=1, training=training, **options).save(path)
    return load_potential(path)


def heights_eV(potential, crystal: Atoms) -> tuple[float, float]:
    """Energies per atom of the free atom and of the lowest dimer, above a crystal."""
    z = crystal.numbers[0]
    dimers = [Atoms([z, z], [[0, 0, 0], [0, 0, d]]) for d in np.linspace(0.6, 4.9, 87)]
    structures = [crystal, Atoms([z]), *dimers]
    energies_eV = np.array([x.energy_eV for x in potential.evaluate(structures)])
    energies_eV /= [len(atoms) for atoms in structures]
    return energies_eV[1] - energies_eV[0], energies_eV[2:].min() - energies_eV[0]


def force_error(potential, frames) -> float:
    pairs = zip(potential.evaluate(frames), frames, strict=True)
    return rms(np.concatenate([x.forces_eV_A - atoms.get_forces() for x, atoms in pairs]))


@pytest.fixture(scope="module")
def copper():
    return crystals("Cu", 3.6, EMT(), 120, seed=1)


@pytest.fixture(scope="module")
def fenced(copper, tmp_path_factory):
    return fitted(tmp_path_factory.mktemp("fence") / "cu.pt", copper)


@pytest.mark.slow
def test_a_fit_to_crystals_has_cohesion_and_no_holes(fenced, copper):
    free_eV, dimer_eV = heights_eV(fenced, bulk("Cu", a=3.6))
    assert free_eV == pytest.approx(COHESION_EV, rel=0.2) and dimer_eV > COHESION_EV / 2
    sanity = examine(fenced, copper, temperature_K=2500)
    assert sanity.verdict == "sane", sanity.conclusion()


@pytest.mark.slow
def test_without_the_fence_it_has_none_and_is_no_more_accurate(fenced, copper, tmp_path):
    bare = fitted(tmp_path / "bare.pt", copper, fence=False)
    assert heights_eV(bare, bulk("Cu", a=3.6))[0] < COHESION_EV / 2
    others = crystals("Cu", 3.6, EMT(), 60, seed=2)
    assert force_error(fenced, others) < 1.1 * force_error(bare, others)


@pytest.mark.slow
def test_a_free_atom_of_the_data_takes_the_place_of_the_table(copper, tmp_path):
    free = Atoms("Cu", cell=[20] * 3, pbc=True)
    free.calc = SinglePointCalculator(free, energy=5.5)
    potential = fitted(tmp_path / "cu.pt", [*copper[:60], free], epochs=20)
    free_eV, dimer_eV = heights_eV(potential, bulk("Cu", a=3.6))
    assert free_eV == pytest.approx(5.5, abs=0.1) and dimer_eV > 5.5 / 2


@pytest.mark.slow
def test_pairs_of_ions_in_the_data_prevail_over_the_made_up_dimers(tmp_path):
    """A fence that grows firm with the loss of these data leaves the pairs off by 2 eV."""
    pytest.importorskip("lammps")
    script = Path(__file__).parents[2] / "examples" / "18-long-range" / "make_data.py"
    subprocess.run([sys.executable, script], cwd=tmp_path, check=True)
    frames, pairs = (read(tmp_path / f"{name}.extxyz", ":") for name in ("bulk", "pairs"))
    potential = fitted(tmp_path / "short.pt", [*frames, *pairs], epochs=40, cutoff_A=6.0)
    found_eV = np.array([x.energy_eV for x in potential.evaluate(pairs)])
    assert np.median(np.abs(found_eV - [atoms.get_potential_energy() for atoms in pairs])) < 0.1
    assert force_error(potential, [x for x in frames if x.info["config_type"] == "melt"]) < 0.12


@pytest.mark.slow
def test_a_molecule_is_fitted_as_well_as_without(tmp_path):
    """The error of one fit scatters by 15 % with its seed, so that a single pair cannot tell."""
    rng, frames = np.random.default_rng(0), []
    for _ in range(160):
        atoms = molecule("CH3OH")
        atoms.rattle(0.05, rng=rng)
        frames.append(labelled(atoms, EMT()))
    errors_eV_A = {False: [], True: []}
    for fence, seed in itertools.product(errors_eV_A, range(12)):
        path = tmp_path / f"{fence}-{seed}.pt"
        model = fitted(path, frames[:100], fence=fence, n_mixed=12, n_hidden=32, seed=seed)
        errors_eV_A[fence].append(force_error(model, frames[100:]))
    assert np.mean(errors_eV_A[True]) < 1.1 * np.mean(errors_eV_A[False])


@pytest.mark.slow
def test_fine_tuning_keeps_the_cohesion_that_a_model_has(tmp_path):
    """A free atom of hea25 is far below the table; it may rise to that, but not sink."""
    crystal, model = bulk("Nb", a=3.32), load_potential("hea25")
    frames = crystals("Nb", 3.32, model.calculator(), 30, seed=0, shake_A=0.1)
    tuned = fitted(tmp_path / "tuned.pt", frames, epochs=8, fine_tune="hea25")
    before_eV, after_eV = (heights_eV(potential, crystal)[0] for potential in (model, tuned))
    assert before_eV < 0.8 * 7.57 and 0.9 * before_eV < after_eV < 1.1 * 7.57
    with pytest.warns(QuorumWarning, match="nbmotaw has too little cohesion for these data"):
        fitted(tmp_path / "tuned.pt", frames, epochs=1, fine_tune="nbmotaw")


@pytest.mark.slow
def test_fine_tuning_does_not_undo_the_fence(fenced, tmp_path):
    """At a high rate, a free atom that nothing holds drifts by several eV."""
    training = Training(epochs=15, learning_rate=0.1)
    how: dict = {"n_members": 8, "threads": 1, "training": training, "fine_tune": str(fenced.path)}
    fit_potential(crystals("Cu", 3.6, EMT(), 60, seed=3), **how).save(tmp_path / "tuned.pt")
    free_eV, dimer_eV = heights_eV(load_potential(tmp_path / "tuned.pt"), bulk("Cu", a=3.6))
    assert free_eV == pytest.approx(COHESION_EV, rel=0.1) and dimer_eV > COHESION_EV / 2


@pytest.mark.parametrize(
    "element, lattice_A, measured_eV",
    [("Nb", 3.32, 7.57), ("Mo", 3.17, 6.82), ("Ta", 3.32, 8.10), ("W", 3.19, 8.90)],
)
def test_the_shipped_committee_has_cohesion(element, lattice_A, measured_eV):
    free_eV, dimer_eV = heights_eV(load_potential("nbmotaw2"), bulk(element, a=lattice_A))
    assert free_eV == pytest.approx(measured_eV, rel=0.03) and dimer_eV > measured_eV / 2


@pytest.mark.slow
def test_the_repulsion_ends_short_of_the_data_in_all_files_made_of_the_fit(copper, tmp_path):
    close = bulk("Cu", cubic=True)
    close.set_distance(0, 1, 1.6, fix=0)
    frames = [labelled(close, EMT()), *copper[:20]]
    fitted(tmp_path / "cu.pt", frames, epochs=12, held_out=copper[20:24])
    fitted(
        tmp_path / "tuned.pt",
        copper[:20],
        epochs=1,
        fine_tune=str(tmp_path / "cu.pt"),
        held_out=copper[30:34],
    )
    save(single_member(tmp_path / "cu.pt", 2), tmp_path / "member.pt")
    for name in ("cu.pt", "tuned.pt", "member.pt"):
        (outer_A,) = MetatomicPotential(tmp_path / name).model.module.pair_outer.tolist()
        assert outer_A == pytest.approx(0.92 * 1.6, abs=2e-3)
    assert float(potential_of("nbmotaw")[0].pair_outer[0]) == pytest.approx(
        1.3 * covalent_radii[41]
    )


@pytest.mark.slow
def test_the_file_has_the_range_of_the_real_training_atoms(copper, tmp_path):
    fitted(path := tmp_path / "cu.pt", copper[:40], epochs=3, held_out=copper[40:60])
    stored = from_text(MetatomicPotential(path).metadata.extra[RANGE_KEY])
    assert stored.elements[29] == pytest.approx(range_of(path, copper[:40]).elements[29], rel=1e-3)


def test_defaults_follow_the_number_of_structures():
    few, many = (Training().suit_to(n) for n in (200, 20_000))
    assert (few.final_energy_weight, many.final_energy_weight) == (100, 1000)
    assert few.weight_decay == many.weight_decay == 0
    assert Training(final_energy_weight=7, weight_decay=0).suit_to(200) == Training(
        100, 0.01, 7, True, True, 0
    )
