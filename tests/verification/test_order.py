"""The test of the other side, on an Ising model of 16 bcc sites whose averages are exact.

Each site is a neighbour of all eight of the other sublattice, so that the energy depends only on
the number of Mo atoms on the first one. Springs hold the atoms.
"""

import math

import numpy as np
import pytest
from ase import Atoms
from ase.build import bulk
from ase.calculators.calculator import Calculator

from quorum_md.models.dft.calculate import calculate
from quorum_md.models.load import load_quietly
from quorum_md.units import thermal_energy_eV
from quorum_md.verification import order
from quorum_md.verification.files import take
from quorum_md.verification.frames import Model, ModelResult, RunFrames
from quorum_md.verification.order import judge_order
from quorum_md.verification.sample import Sample
from quorum_md.verification.shells import Pairs, find_shells_A
from quorum_md.verification.shifts import shift_of_average
from quorum_md.verification.single_points import frames_wanted
from quorum_md.verification.small_run import per_atom

KT_EV = thermal_energy_eV(800)
SITES = bulk("Mo", "bcc", a=3.2, cubic=True) * 2
SPRING_EV_A2 = 20.0
DECAY_A = 1.0
FIRST, SECOND = np.mgrid[0:16:2, 1:16:2].reshape(2, -1)
BONDS_A = np.array(
    [SITES.get_distance(i, j, mic=True, vector=True) for i, j in zip(FIRST, SECOND, strict=True)]
)
ORDERS = -((np.arange(9) / 4 - 1) ** 2)  # mean product of neighbouring spins


class Ising(Calculator):
    """Couplings in kT. That of `deep_kT` acts only on the two most ordered levels."""

    implemented_properties = ("energy", "forces")

    def __init__(self, coupling_kT, deep_kT=0.0):
        super().__init__()
        self.coupling_kT = coupling_kT
        self.levels_kT = 64 * coupling_kT * ORDERS - deep_kT * (ORDERS < -0.5)

    def calculate(self, atoms, properties, system_changes):
        self.atoms = atoms.copy()
        moves_A = atoms.positions - SITES.positions
        spins = np.where(atoms.numbers == 42, 1, -1)
        units = BONDS_A / np.linalg.norm(BONDS_A[0])
        pulls = (self.coupling_kT * KT_EV / DECAY_A * spins[FIRST] * spins[SECOND])[:, None] * units
        forces = np.zeros((16, 3))
        np.add.at(forces, SECOND, pulls)
        np.add.at(forces, FIRST, -pulls)
        energy_eV = KT_EV * self.levels_kT[np.sum(spins[::2] > 0)]
        energy_eV += np.sum(moves_A * (SPRING_EV_A2 * moves_A / 2 - forces))
        self.results = {"energy": energy_eV, "forces": forces - SPRING_EV_A2 * moves_A}

    @property
    def probabilities(self):
        """The probabilities of the levels. Relaxed springs change them by about a percent."""
        weights = [math.comb(8, k) ** 2 for k in range(9)] * np.exp(-self.levels_kT)
        return weights / weights.sum()


def draw_sample(ising, path, seed=0, n_frames=400):
    """Return independent frames of a model as a sample, and their order (M,)."""
    rng = np.random.default_rng(seed)
    levels = rng.choice(9, n_frames, p=ising.probabilities)
    structures = []
    for step, level in enumerate(levels):
        numbers = np.array([rng.permutation(8) < n for n in (level, 8 - level)]).T.ravel()
        moves_A = rng.normal(0, math.sqrt(KT_EV / SPRING_EV_A2), (16, 3))
        options = {"cell": SITES.cell, "pbc": True, "info": {"step": step}}
        structures.append(Atoms(np.where(numbers, 42, 73), SITES.positions + moves_A, **options))
    results = [calculate(atoms.copy(), ising) for atoms in structures]
    steps = np.arange(n_frames)
    model = Model(
        lambda row: ModelResult(results[row].get_forces(), np.nan), potential=load_quietly(ising)
    )
    energies_eV = np.array([x.get_potential_energy() for x in results])
    frames = RunFrames(structures, 0 * steps, steps, steps / n_frames)
    return Sample("run", frames, energies_eV, KT_EV, model, pushed_path=path), ORDERS[levels]


def verify_order(model, reference, path, seed=0, n_points=20):
    """Return the z-score of the corrected order, its doubts, and the size of each batch.

    Each batch is asked of a new sample, as by `-o`.
    """
    results = []
    batches = []
    while wanted := frames_wanted([draw_sample(model, path, seed)[0]], n_points, results):
        results += [calculate(atoms, reference) for atoms in wanted]
        batches.append(len(wanted))
    sample, orders = draw_sample(model, path, seed)
    take([sample], results)
    shift = shift_of_average(orders[:, None], sample.difference(), KT_EV)
    error = math.hypot(shift.point_error[0], shift.run_error[0], orders.std() / len(orders) ** 0.5)
    z = (orders.mean() + shift.value[0] - reference.probabilities @ ORDERS) / error
    return z, [reason.kind for reason in judge_order(sample)], batches


@pytest.mark.parametrize("coupling_kT", [0.12, 0.16])
def test_the_free_energy_of_a_cell_that_is_not_pushed(coupling_kT):
    model = Ising(0.05)
    reference = Ising(coupling_kT)
    exact_kT = -np.log(model.probabilities @ np.exp(model.levels_kT - reference.levels_kT))
    scores = []
    for seed in range(4):
        sample = draw_sample(model, None, seed, 200)[0]
        take([sample], [calculate(x, reference) for x in frames_wanted([sample], 20, [])])
        shift = per_atom(sample).shift
        error_eV = np.hypot(shift.point_error, shift.run_error)
        assert 16 * error_eV > order.estimate_ordering_eV(sample) > 0.05 * KT_EV
        scores.append((shift.value - exact_kT * KT_EV / 16) / error_eV)
    assert np.abs(scores).max() < 3


def test_a_swap_changes_the_push_as_the_numbers_of_pairs_do():
    rng = np.random.default_rng(0)
    atoms = SITES.copy()
    atoms.numbers[::2] = 73
    shells_A = find_shells_A([atoms])
    pairs = Pairs.find(atoms, shells_A)
    before = pairs.measure_order(atoms.numbers)
    assert before[:4] == pytest.approx(64 * (np.array([0, 1, 0, 0]) - np.array([7, 16, 0, 7]) / 30))
    weights_eV = rng.normal(size=len(before))
    change_eV = pairs.change_eV(weights_eV, atoms.numbers, [(0, 42), (1, 73)])
    atoms.numbers[:2] = 42, 73
    assert change_eV == pytest.approx(weights_eV @ (pairs.measure_order(atoms.numbers) - before))


@pytest.mark.slow
def test_a_weak_order_is_right_without_further_frames(tmp_path):
    z, doubts, batches = verify_order(Ising(0.1), Ising(0.12), tmp_path / "pushed.json")
    assert abs(z) < 2 and not doubts and batches == [20]


@pytest.mark.slow
def test_an_order_that_the_run_never_visits_is_doubted(tmp_path):
    z, doubts, batches = verify_order(Ising(0.0), Ising(0.15), tmp_path / "pushed.json")
    assert z > 5 and doubts == ["unvisited_order"] and batches == [20, 4]


@pytest.mark.slow
def test_the_pushed_frames_are_needed_and_judged(tmp_path, monkeypatch):
    monkeypatch.setattr(order, "_MOST_RESPONSE", math.inf)
    reference = Ising(0.15)
    sample, _ = draw_sample(Ising(0.0), tmp_path / "pushed.json")
    take([sample], [calculate(atoms, reference) for atoms in frames_wanted([sample], 20)])
    assert [reason.kind for reason in judge_order(sample)] == ["untested_order"]
    pushed = frames_wanted([sample], 20)
    for deep_kT, kinds in ((0.0, []), (3.0, ["unvisited_order"])):
        take([sample], [calculate(atoms, Ising(0.15, deep_kT)) for atoms in pushed])
        assert [reason.kind for reason in judge_order(sample)] == kinds


@pytest.mark.parametrize(("coupling_kT", "kinds"), [(0.02, []), (0.25, ["untested_order"])])
def test_without_the_model_only_a_close_run_passes(tmp_path, coupling_kT, kinds):
    sample, _ = draw_sample(Ising(0.0), tmp_path / "pushed.json")
    sample.model = None
    take([sample], [calculate(x, Ising(coupling_kT)) for x in frames_wanted([sample], 20)])
    assert [reason.kind for reason in judge_order(sample)] == kinds
