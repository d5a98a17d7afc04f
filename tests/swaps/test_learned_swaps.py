"""Learned chains of swaps in Python: enumerated states, the choice of the move, restarts."""

import base64
import zlib
from itertools import permutations

import numpy as np
import pytest
from ase.build import bulk

from quorum_md.averages.timeseries import variance_of_mean
from quorum_md.base.files import read_json, write_json
from quorum_md.errors import QuorumError
from quorum_md.models import load_potential
from quorum_md.swaps.chain import SwapMonteCarlo
from quorum_md.swaps.learned import Engine, LearnedSwaps
from quorum_md.swaps.moves import CanonicalSwap, Flip
from quorum_md.units import BOLTZMANN_EV_K
from swap_chain import crystal

ALLOY = ["Nb", "Mo", "Ta", "W"]


class Table:
    """An engine for any function of the kinds, in kT. A plain trial has the work `trial_work`."""

    def __init__(self, atoms, kinds, sites, energy, trial_work=100.0):
        self.kinds = np.array(kinds)
        self.energy = energy
        self.trial_work = trial_work
        self.rng = np.random.default_rng(1)
        self.decisions = []
        functions = lambda: self.kinds, self.run_plain, self.evaluate, self.conclude
        self.engine = Engine(atoms, np.array(sites), 1.0, True, *functions)

    def run_plain(self, n_trials):
        for pair in self.rng.choice(self.engine.sites, (n_trials, 2)):
            if self.evaluate(pair, pair[::-1])[0] < self.rng.exponential():
                self.kinds = self.proposed
        return self.trial_work * n_trials

    def evaluate(self, sites, origins):
        self.proposed = self.kinds.copy()
        self.proposed[sites] = self.kinds[origins]
        return self.energy(self.proposed) - self.energy(self.kinds), 100.0

    def conclude(self, is_accepted, swaps):
        left = self.kinds[self.kinds != self.proposed]
        assert len(left) / 2 <= len(swaps) < len(left)
        assert set(left) == {kind for pair in swaps for kind in pair}
        self.decisions.append(is_accepted)
        if is_accepted:
            self.kinds = self.proposed

    def run(self, sampler, n_trials):
        if sampler.add_trials(n_trials):
            sampler.run(self.engine)
        return tuple(self.kinds)


def spoil(sampler, n_kinds):
    """Make a sampler that has learned use chains, on a surrogate with random weights."""
    numbers = np.frombuffer(zlib.decompress(base64.b64decode(sampler.state()))).copy()
    n_pairs = n_kinds * (n_kinds - 1) // 2
    sizes = np.repeat([0.01, 0.3, 1.0], [72 * n_kinds, 12 * n_pairs, n_kinds * n_pairs])
    numbers[-len(sizes) :] = np.random.default_rng(2).normal(0.0, sizes)
    numbers[3] = 1  # the phase
    numbers[11] = 5  # sites of a chain
    assert sampler.restore(base64.b64encode(zlib.compress(numbers.tobytes())).decode())


@pytest.mark.parametrize(
    ("lattice", "periodic", "species", "others"),
    [("hcp", True, [0, 0, 1, 1, 2, 2], [0, 3]), ("bcc", False, [0, 1, 2, 3, 4], [5, 5, 0])],
)
def test_a_wrong_surrogate_gives_the_enumerated_states(lattice, periodic, species, others):
    """Energies are random numbers; some atoms do not take part, and some meet several images."""
    atoms = bulk("W", lattice, 3.0, cubic=lattice == "bcc") * (2, 2, 1)
    atoms.pbc = periodic
    atoms.rattle(0.1, seed=1)
    states = sorted({(*order, *others) for order in permutations(species)})
    energies = np.random.default_rng(3).normal(0.0, 0.7, len(states))
    index = {state: k for k, state in enumerate(states)}
    table = Table(atoms, states[0], range(len(species)), lambda x: energies[index[tuple(x)]])
    sampler = LearnedSwaps(max(species) + 1, max(others) + 1, 200, seed=4)
    table.run(sampler, 200)
    spoil(sampler, max(others) + 1)
    visits = np.array([index[table.run(sampler, 32)] for _ in range(3000)])
    assert not sampler.is_plain and np.mean(table.decisions) < 0.6
    exact = np.exp(-energies) / np.exp(-energies).sum()
    visited = (visits == np.arange(len(states))[:, None]) * 1.0
    squares = (visited.mean(axis=1) - exact) ** 2 / [variance_of_mean(x) for x in visited]
    assert 0.6 < squares.mean() < 1.6
    error = np.sqrt(variance_of_mean(energies[visits]))
    assert abs(energies[visits].mean() - exact @ energies) < 3.5 * error < 0.07


def ising(trial_work):
    """A binary alloy with a coupling of nearest neighbours, and a sampler that has learned it."""
    atoms = crystal((4, 4, 4), ["Nb", "W"])
    bonds = np.triu(atoms.get_all_distances(mic=True) < 3.0, 1).nonzero()

    def energy(kinds):
        return 0.2 * np.sum(kinds[bonds[0]] == kinds[bonds[1]])

    table = Table(atoms, (atoms.numbers == 74) * 1, range(128), energy, trial_work)
    sampler = LearnedSwaps(2, 2, 3000, seed=1)
    for _ in range(100):
        table.run(sampler, 30)
    return table, sampler


def test_counted_work_chooses_the_move():
    assert ising(trial_work=0.1)[1].is_plain
    table, sampler = ising(trial_work=100.0)
    assert not sampler.is_plain
    frozen = sampler.state()[400:-20]  # the weights
    table.run(sampler, 300)
    assert sampler.state()[400:-20] == frozen


def test_chains_end_when_they_are_no_longer_accepted():
    table, sampler = ising(trial_work=100.0)
    learned = table.energy
    table.energy = lambda kinds: -5 * learned(kinds)
    table.run(sampler, 6000)
    assert sampler.is_plain


def test_an_error_of_the_energy_reaches_the_caller():
    table, sampler = ising(trial_work=100.0)
    table.energy = lambda _: 1 / 0
    with pytest.raises(ZeroDivisionError):
        table.run(sampler, 30)


def test_mean_energy_of_six_atoms():
    """While it learns, seven of eight rounds are chains."""
    atoms = crystal((3, 1, 1), ["Nb", "Mo", "Ta"], seed=5)
    potential = load_potential("nbmotaw")
    states = np.array(sorted(set(permutations(atoms.numbers))))
    energies_eV = potential.frozen(atoms).totals(states).mean(axis=1)
    weights = np.exp((energies_eV.min() - energies_eV) / (BOLTZMANN_EV_K * 1500))
    chain = SwapMonteCarlo(atoms, potential, temperature_K=1500, seed=1, learn=10**9)
    series_eV = np.array([(chain.run(8), chain.energy_eV)[1] for _ in range(600)])
    error_eV = np.sqrt(variance_of_mean(series_eV))
    assert abs(series_eV.mean() - np.average(energies_eV, weights=weights)) < 3.5 * error_eV
    assert energies_eV.mean() - series_eV.mean() > 10 * error_eV


def test_restarts_during_and_after_the_learning(tmp_path):
    atoms = crystal((4, 4, 4), ALLOY, rattle=0.03)
    potential = load_potential("nbmotaw", dtype="float64")
    path = tmp_path / "chain.json"

    def start():
        species = ["Ta", "Nb", "Mo"]
        return SwapMonteCarlo(
            atoms, potential, temperature_K=1500, seed=1, learn=1400, species=species
        )

    whole, parts = start(), start()
    for block in range(75):
        if block in (10, 72):
            parts.save(path)
            parts = start()
            parts.restore(path)
        whole.run(20)
        parts.run(20)
    assert not parts._learned.is_plain and parts.how == whole.how
    np.testing.assert_array_equal(parts.atoms.numbers, whole.atoms.numbers)
    np.testing.assert_array_equal(whole.atoms.numbers == 74, atoms.numbers == 74)
    assert parts.pair_statistics == whole.pair_statistics
    assert list(whole.changes_by_element) == ["Ta", "Nb", "Mo"]
    assert sum(whole.changes_by_element.values()) == 2 * whole.accepted > 2 * 1500
    assert whole.energy_drift_eV < 1e-8
    record = read_json(path, "")
    for damaged in (record["learned"][:-8], 3, None, "é", LearnedSwaps(2, 2, 1, 1).state()):
        write_json(path, record | {"learned": damaged})
        with pytest.raises(QuorumError, match="learned"):
            start().restore(path)


def test_nine_species_keep_the_plain_chain():
    atoms = crystal((2, 2, 3), "V Cr Mn Fe Co Ni Nb Mo W".split())
    chains = [SwapMonteCarlo(atoms, "hea25", temperature_K=3000, seed=1, learn=n) for n in (0, 20)]
    for chain in chains:
        chain.run(40)
    assert chains[0].accepted and chains[0].pair_statistics == chains[1].pair_statistics


@pytest.mark.parametrize(
    "given",
    [
        {"learn": -1},
        {"learn": True},
        {"learn": "100"},
        {"move": Flip()},
        {"move": CanonicalSwap([("Nb", "W")])},
        {"bias": lambda *_: 0.0},
    ],
)
def test_refusals(given):
    settings = {"temperature_K": 900, "seed": 1, "learn": 100} | given
    with pytest.raises(QuorumError, match="^learn"):
        SwapMonteCarlo(crystal((2, 2, 2), ALLOY), "nbmotaw", **settings)
