"""A journal of replica exchange between states whose law is known, without any engine."""

import numpy as np

from quorum_md.averages.ladders import Exchange, Mixing, reduced_energies
from quorum_md.exchange.records import JournalHeader
from quorum_md.units import BOLTZMANN_EV_K

KELVIN = (300.0, 330.0, 365.0, 400.0)
FREEDOM = 60  # positions on springs


def mixing_of(permutations, lag=2):
    """`Mixing` of recorded permutations (T, S)."""
    mixing = Mixing(len(permutations[0]), lag)
    for row in permutations:
        mixing.add(row)
    return mixing


def harmonic_rows(n=2000, n_members=3, seed=5, gap_eV=0.0):
    """Header and rows: energies drawn afresh before every attempt, from the law of the springs.

    Members have springs that are a little stiffer or softer; their mean is what acts. The upper
    two states have energies that are higher by a gap, as beyond a phase transition.
    """
    rng = np.random.default_rng(seed)
    header = JournalHeader(
        KELVIN, (None,) * 4, n_members, ("press",), 10, 1.0, seed, "neighbors", 1, "mean"
    )
    rows = np.zeros(n, dtype=header.dtype())
    energies = rng.gamma(FREEDOM / 2, BOLTZMANN_EV_K * np.array(KELVIN), (n, 4))
    energies[:, 2:] += gap_eV
    stiffness = 1 + 0.02 * (np.arange(n_members) - (n_members - 1) / 2)
    rows["energy_eV"] = energies
    rows["members_eV"] = energies[:, :, None] * stiffness
    rows["volume_A3"] = 1000.0
    rows["kinetic_K"] = rng.normal(KELVIN, 20.0, (n, 4))
    rows["columns"][:, :, 0] = rng.normal(size=(n, 4))
    rows["attempt"] = np.arange(1, n + 1)
    rows["step"] = 10 * rows["attempt"]
    exchange = Exchange(4, seed)
    for row in rows:
        row["replicas"] = exchange.permutation
        place = np.argsort(row["replicas"])
        row["after"] = exchange.attempt(reduced_energies(row["energy_eV"][place], KELVIN))
    return header, rows, exchange


def write_journal(folder, header, rows):
    """As a run leaves it."""
    from quorum_md.exchange.records import Journal

    folder.mkdir(exist_ok=True)
    journal = Journal(folder, header)
    journal.add(rows)
    journal.close()


def carried_order(n_runs, n, tau, seed=1):
    """Header and rows (runs, n) of exchanges whose replicas keep an order, 0 or 1, for long.

    Energies are drawn afresh before every attempt and know nothing of it: ⟨order⟩ = ½ in every
    state. Along a replica its autocorrelation is e^(−t/tau).
    """
    rng = np.random.default_rng(seed)
    header = JournalHeader(
        KELVIN, (None,) * 4, 0, ("order",), 10, 1.0, seed, "neighbors", 1, "potential"
    )
    kT = BOLTZMANN_EV_K * np.array(KELVIN)
    rows = np.zeros((n_runs, n), dtype=header.dtype())
    rows["energy_eV"] = rng.gamma(FREEDOM / 2, kT, (n_runs, n, 4))
    rows["volume_A3"], rows["step"] = 1000.0, 10 * np.arange(n)
    flips = rng.random((n, n_runs, 4)) < 0.5 * (1 - np.exp(-1 / tau))
    order = (rng.integers(0, 2, (n_runs, 4)) + np.cumsum(flips, axis=0)) % 2  # of replicas
    replicas = np.tile(np.arange(4), (n_runs, 1))
    for t in range(n):
        rows["replicas"][:, t] = replicas
        rows["columns"][:, t, :, 0] = np.take_along_axis(order[t], replicas, axis=1)
        for i in range(t % 2, 3, 2):
            energies = rows["energy_eV"][:, t]
            gain = (1 / kT[i] - 1 / kT[i + 1]) * (energies[:, i] - energies[:, i + 1])
            accepted = rng.random(n_runs) < np.exp(np.minimum(0, gain))
            replicas[accepted, i : i + 2] = replicas[accepted, i : i + 2][:, ::-1]
        rows["after"][:, t] = replicas
    return header, rows
