"""The order of members by a lattice model, against the enumeration of a ternary alloy."""

from functools import cache
from itertools import combinations

import numpy as np
import pytest
from ase.build import bulk
from ase.io import write
from ase.neighborlist import neighbor_list

import quorum_md
from quorum_md.analysis.lattice_members import Lattice
from quorum_md.averages.members import marked
from quorum_md.cli import main
from quorum_md.units import thermal_energy_eV

CRYSTAL = bulk("Nb", "bcc", a=3.2, cubic=True).repeat((3, 2, 1))
ELEMENTS = np.array(["Nb", "Mo", "Ta"])
UNLIKE = (0, 1), (0, 2), (1, 2)
KELVIN, N_MEMBERS = 800.0, 6
PAIRS_KT = np.array([-0.25, 0.05, -0.1, 0.1, 0.0, 0.05])  # in the first and the second shell
ORDER = "short_range_order:bcc,shells=1,sites=first"


@cache
def enumerate_alloy():
    """All arrangements with four atoms of each element, their unlike pairs, and triplets."""
    rows = []
    for first in combinations(range(12), 4):
        for second in combinations(sorted({*range(12)} - {*first}), 4):
            rows.append(np.bincount([*first, *second, *second], minlength=12))
    kinds = np.array(rows)
    i, j, lengths_A = neighbor_list("ijd", CRYSTAL, 3.3)
    pairs = [
        ((kinds[:, i[own]] == a) & (kinds[:, j[own]] == b)).sum(axis=1)
        for own in (lengths_A < 3, lengths_A > 3)
        for a, b in UNLIKE
    ]
    nearest = np.zeros((12, 12))
    np.add.at(nearest, (i[lengths_A < 3], j[lengths_A < 3]), 1)
    triplets = ((kinds == 0) * ((kinds == 1) @ nearest) * ((kinds == 2) @ nearest)).sum(axis=1)
    return kinds, np.transpose(pairs), triplets - triplets.mean()


def weigh(energies_kT):
    weights = np.exp(energies_kT.min(axis=0) - energies_kT)
    return weights / weights.sum(axis=0)


def write_run(path, width=0.5, of_mean=0.0, of_members=0.0, kelvin=KELVIN, n_frames=800, seed=0):
    """Write independent frames, and return the exact α (1 + K, 3) of the mean and the members.

    The members are linear ones. `of_mean` and `of_members` are energies of triplets in kT.
    """
    kinds, pairs, triplets = enumerate_alloy()
    changes = marked(np.random.default_rng(1).normal(size=(N_MEMBERS, 7)))
    mean_kT = pairs @ PAIRS_KT + of_mean * triplets
    gaps_kT = np.column_stack([width * pairs, of_members * triplets]) @ changes.T
    rng = np.random.default_rng(seed)
    frames = []
    for step, k in enumerate(rng.choice(len(kinds), n_frames, p=weigh(mean_kT * KELVIN / kelvin))):
        atoms = CRYSTAL.copy()
        atoms.symbols = ELEMENTS[kinds[k]]
        atoms.positions += rng.normal(0, 0.08, (12, 3)) + step * 1e-3  # the crystal drifts
        vibrations_kT = marked(rng.normal(size=(N_MEMBERS, 1)))[:, 0]
        members_eV = (mean_kT[k] + gaps_kT[k] + vibrations_kT) * thermal_energy_eV(KELVIN)
        atoms.info = {"step": step, "energy": members_eV.mean(), "energy_ensemble": members_eV}
        frames.append(atoms)
    write(path, frames)
    alphas = 1 - pairs[:, :3] / (96 / 9)
    return weigh(mean_kT[:, None] + np.column_stack([0 * mean_kT, gaps_kT])).T @ alphas


def load(path, kelvin=KELVIN):
    return quorum_md.load_runs(path, temperature_K=kelvin, discard=0, harmless=["thermostat"])[0]


def get_unlike(result, values):
    """The numbers (…, 3) of the unlike pairs among some values of a result."""
    names = [{*name.partition(",")[0].split("-")} for name in result.origin.parts]
    return values[..., 0, [names.index({*ELEMENTS[[*pair]]}) for pair in UNLIKE]]


def rms(values):
    return np.sqrt(np.mean(np.square(values)))


def test_a_lattice_counts_and_samples_as_the_enumeration_does():
    kinds, pairs, _ = enumerate_alloy()
    lattice = Lattice(CRYSTAL.positions, CRYSTAL.cell.array, 3)
    assert lattice.n_shells == 5
    assert (lattice.count_pairs(kinds[::97])[:, :6] == pairs[::97]).all()
    energies = np.concatenate([PAIRS_KT, np.zeros(9)])
    chain = lattice.sample(energies, kinds[0], 4000, 10, seed=3)
    counts = lattice.count_pairs(chain)[:, :6]
    errors = counts.std(axis=0) / np.sqrt(len(counts))
    assert (np.abs(counts.mean(axis=0) - weigh(pairs @ PAIRS_KT) @ pairs) < 3.5 * errors).all()
    # in so small a cell the shells are not independent, so compare the energies of arrangements
    fitted = lattice.fit_energies(chain, np.ones(len(chain)), np.random.default_rng(0))
    assert np.std(lattice.count_pairs(chain) @ (fitted - energies)) < 0.1 * np.std(
        counts @ PAIRS_KT
    )


def test_elements_beyond_the_fourth_are_sampled_alike():
    kinds, _, _ = enumerate_alloy()
    energies = np.random.default_rng(0).normal(0, 0.1, (5, 3))
    padded = np.zeros((5, 15))
    padded[:, -3:] = energies  # the pairs of the last three among six elements
    small, large = (Lattice(CRYSTAL.positions, CRYSTAL.cell.array, n) for n in (3, 6))
    expected = small.sample(energies.ravel(), kinds[0], 50, 2, seed=1)
    assert (large.sample(padded.ravel(), kinds[0] + 3, 50, 2, seed=1) == expected + 3).all()


def test_members_are_exact_where_the_first_order_fails(tmp_path):
    exact = write_run(path := tmp_path / "run.extxyz")
    first = quorum_md.average(load(path), ORDER, trajectories=path, method="cumulant")
    found = quorum_md.average(load(path), ORDER, trajectories=path)
    assert first.reason_kinds == ["higher_orders"]
    assert (found.method, found.verdict) == ("lattice", "ok")
    assert (found.mean == first.mean).all() and (found.sampling_error == first.sampling_error).all()
    spread = exact[1:].std(axis=0, ddof=1)
    assert rms(get_unlike(first, first.members) - exact[1:]) > 0.3 * rms(spread)
    assert get_unlike(found, found.model_error) == pytest.approx(spread, rel=0.1)
    misses = get_unlike(found, found.members) - exact[1:]
    assert 0.5 < rms(misses) / rms(get_unlike(found, found.members_statistical_error)) < 1.7


@pytest.mark.slow
def test_pooled_runs_give_the_members_at_another_temperature(tmp_path):
    kelvins = 950.0, 700.0
    paths = [tmp_path / f"{kelvin:g}.extxyz" for kelvin in kelvins]
    for seed, (path, kelvin) in enumerate(zip(paths, kelvins, strict=True)):
        exact = write_run(path, kelvin=kelvin, n_frames=600 + 200 * seed, seed=seed)
    runs = [*map(load, paths, kelvins)]
    found = quorum_md.average(runs, ORDER, trajectories=paths, at_K=KELVIN)
    assert found.method == "lattice"
    assert rms(get_unlike(found, found.members) - exact[1:]) < 0.15 * rms(exact[1:] - exact[0])


def test_close_members_keep_the_expansion(tmp_path):
    write_run(path := tmp_path / "run.extxyz", width=0.01, n_frames=600)
    found = quorum_md.average(load(path), ORDER, trajectories=path)
    assert (found.method, found.verdict) == ("cumulant", "ok")


@pytest.mark.parametrize(
    "faults, why",
    [
        ({"of_members": 0.8}, "triplets add"),
        ({"of_mean": -0.5}, "it misses the first order"),
    ],
)
def test_a_lattice_model_that_fits_badly_is_refused(tmp_path, faults, why):
    write_run(path := tmp_path / "run.extxyz", **faults)
    found = quorum_md.average(load(path), ORDER, trajectories=path)
    first = quorum_md.average(load(path), ORDER, trajectories=path, method="cumulant")
    assert (found.method, found.reasons) == ("cumulant", first.reasons)
    assert (found.members == first.members).all()
    assert any(why in note for note in found.notes), found.notes


def test_a_first_order_that_few_frames_cannot_check_is_doubtful(tmp_path):
    exact = write_run(path := tmp_path / "run.extxyz", n_frames=100)
    first = quorum_md.average(load(path), ORDER, trajectories=path, method="cumulant")
    assert first.verdict == "ok"
    assert rms(get_unlike(first, first.members) - exact[1:]) > 0.3 * rms(exact[1:] - exact[0])
    found = quorum_md.average(load(path), ORDER, trajectories=path)
    assert (found.verdict, found.reason_kinds) == ("doubtful", ["unresolved_order"])
    assert "it needs 120 frames" in found.reasons[0]


@pytest.mark.slow
def test_the_command_says_that_it_used_a_lattice_model(tmp_path, capsys):
    write_run(path := tmp_path / "run.extxyz", n_frames=500)
    words = ["reweight", str(path), "--temperature", "800", "--trajectory", str(path)]
    outputs = ["--plot", str(tmp_path / "order.png"), "--report", str(tmp_path / "order.html")]
    assert main([*words, "--observable", ORDER, "--explain", *outputs]) == 0
    printed = " ".join(capsys.readouterr().out.split())
    assert "members by a lattice model" in printed and "by a cumulant expansion" not in printed
    assert "fitted lattice model" in (tmp_path / "order.html").read_text()


@pytest.mark.parametrize("lattice, other", [("fcc", "bcc"), ("bcc", "fcc")])
def test_the_shells_of_another_lattice_are_invalid(tmp_path, lattice, other):
    crystal = bulk("Cu", lattice, a={"fcc": 3.8, "bcc": 3.0}[lattice], cubic=True).repeat(3)
    rng = np.random.default_rng(0)
    frames = [crystal.copy() for _ in range(60)]
    for step, atoms in enumerate(frames):
        atoms.symbols = rng.permutation(np.resize(["Cu", "Au"], len(atoms)))
        atoms.positions += rng.normal(0, 0.1, atoms.positions.shape)
        atoms.info = {"step": step, "energy": rng.normal()}
    write(path := tmp_path / "run.extxyz", frames)
    right, wrong = (
        quorum_md.average(load(path), f"short_range_order:{name}", trajectories=path)
        for name in (lattice, other)
    )
    assert "wrong_symmetry" not in right.reason_kinds
    assert (wrong.verdict, wrong.reason_kinds) == ("invalid", ["wrong_symmetry"])
