"""Spin stiffnesses of model metals against their limits: see docs/theory/spin-stiffness.md.

    python tests/benchmarks/stiffness.py [MODELS [SEED]]

A model has 10 meV to the nearest neighbours, and waves A cos(kr + φ)/r^p with A from 0.1 to 4 meV,
k from 0.5 to 14 and any φ; the lattice parameter is 1. Its limit is a damped sum to 60 lattice
parameters. Models are left out if that is negative, or differs by 1 % from the sum to 45.
"""

import os
import sys
from dataclasses import replace
from functools import cache

os.environ.setdefault("OMP_NUM_THREADS", "1")

import numpy as np
from ase.build import bulk
from scipy.special import gammaincc

from quorum_md.magnetism import Couplings
from quorum_md.magnetism.magnon_verdict import of_sign, of_sum
from quorum_md.magnetism.stiffness import LongWaves
from quorum_md.neighbours import NeighborList

RANGES = 2, 3, 5, 7
FAMILIES = {
    "bcc": {},
    "fcc": {"lattice": "fcc"},
    "simple cubic": {"lattice": "sc"},
    "bcc, 1/r⁴": {"power": 4},
    "fcc, damped by exp(−r/4)": {"lattice": "fcc", "free_path": 4},
    "bcc, two waves": {"n_waves": 2},
    "bcc, k varies by 10 % with the direction": {"warping": 0.1},
}


@cache
def stars(lattice):
    """One vector of each set of equivalent ones up to a length of 60, and the size of the set."""
    x, y, z = np.ogrid[:121, :121, :121]
    is_site = {
        "bcc": (x % 2 == y % 2) & (y % 2 == z % 2),
        "fcc": (x + y + z) % 2 == 0,
        "sc": (x % 2 == 0) & (y % 2 == 0) & (z % 2 == 0),
    }[lattice]
    vectors = np.argwhere(is_site & (x >= y) & (y >= z) & (x > 0) & (x * x + y * y + z * z < 14400))
    orders = np.array([1, 3, 6])[(np.diff(vectors) != 0).sum(axis=1)]
    counts, r = orders * 2 ** (vectors > 0).sum(axis=1), np.linalg.norm(vectors, axis=1) / 2
    return vectors / 2, counts * r**2 / 3 * gammaincc(4, 20 * (r / [[60], [45]]) ** 2)


@cache
def pairs_of(lattice, reach):
    atoms = bulk("Fe", lattice, a=1.0)
    finder = NeighborList(cutoff=reach + 0.01, full_list=True)
    *pairs, vectors = finder.compute(atoms.positions, atoms.cell.array, True, "ijSD")
    zeros = np.zeros((1, len(vectors), 3, 3))
    return Couplings(atoms, np.column_stack(pairs).astype(np.int64), zeros), vectors


def models(n, seed, lattice="bcc", power=3, free_path=np.inf, n_waves=1, warping=0.0):
    """Yields for each model and all ranges: deviation, error (both relative), and if it is ok."""
    low, high = [np.log(0.1), 0.5, 0], [np.log(4), 14, 2 * np.pi]
    for waves in np.random.default_rng(seed).uniform(low, high, (n, n_waves, 3)):

        def exchange_eV(vectors, waves=waves):
            r = np.linalg.norm(vectors, axis=1)
            path = r * (1 + 1.5 * warping * ((vectors**2) ** 2 @ np.ones(3) / r**4 - 2 / 3))
            tail = sum(np.exp(size) * np.cos(k * path + phase) for size, k, phase in waves)
            return 1e-3 * (10 * (r < 1.01 * r.min()) + tail * np.exp(-r / free_path) / r**power)

        far, weights = stars(lattice)
        limit, check = weights @ exchange_eV(far)
        if abs(check - limit) > 0.01 * limit:
            continue
        rows = []
        for reach in RANGES:
            empty, vectors = pairs_of(lattice, reach)
            tensors = exchange_eV(vectors)[None, :, None, None] * np.eye(3)
            couplings = replace(empty, tensors_eV=tensors, moments_muB=2.0)
            long = LongWaves(couplings, np.ones(1), 2.0, complete=False)
            value, error = long.values[-1, 0, 0], long.range_error[0, 0]
            reasons = of_sum(value, error, long.range_A, long.is_short, 0.0) + of_sign(value)
            rows.append([abs(value / limit - 1), error / limit, not reasons])
        yield rows


def line(name, rows):
    off, error, is_ok = rows.reshape(-1, 3).T
    of_ok = off[is_ok > 0]
    print(
        f"| {name} | {len(off)} | {np.median(off):.1%} | {np.mean(off < 2 * error):.1%} | "
        f"{len(of_ok)} | {(of_ok > 0.1).sum()} | {of_ok.max(initial=0):.1%} |",
        flush=True,
    )


def main(n=400, seed=2):
    print("| | sums | median deviation | within two errors | ok | ok, 10 % off | worst ok |")
    found = []
    for number, (name, options) in enumerate(FAMILIES.items()):
        found.append(np.reshape(list(models(n, [seed, number], **options)), (-1, len(RANGES), 3)))
        line(name, found[-1])
    for reach, rows in zip(RANGES, np.concatenate(found).swapaxes(0, 1), strict=True):
        line(f"all, range {reach}", rows)


if __name__ == "__main__":
    main(*map(int, sys.argv[1:]))
