"""Print the table of errors.md on verdicts: how many ok averages are wrong, and what that costs.

Each run is of a harmonic solid, whose mean energy is known exactly at every temperature. The energy
is averaged at the temperature of the run and at others.
"""

import sys
from itertools import product

import numpy as np
from scipy.signal import lfilter

from quorum_md.averages import reweight, temperature_weights

SEEDS = int(sys.argv[1]) if len(sys.argv) > 1 else 8
FIRST_SEED = 1000  # the limits of the verdict were chosen on runs with smaller seeds
LENGTHS = (500, 2000, 10_000)  # frames
MODES = (20, 100, 600, 3000)
MEMORIES = (0.5, 4.0)  # correlation time in frames
# distances to other temperatures: change of the mean energy over the width of its distribution
DISTANCES = (0.0, -0.5, 0.5, -1.0, 1.0, -2.0, 2.0)
KT_EV = 0.03


def energies_eV(rng: np.random.Generator, n_frames: int, modes: int, memory: float) -> np.ndarray:
    """Energies with a Gamma distribution, by the approximation of Wilson and Hilferty."""
    phi = (2 * memory - 1) / (2 * memory + 1)
    noise = np.sqrt(1 - phi**2) * rng.normal(size=n_frames)
    noise[0] /= np.sqrt(1 - phi**2)
    shape = modes / 2
    gaussian = lfilter([1], [1, -phi], noise)
    return KT_EV * shape * (1 - 1 / (9 * shape) + gaussian / (3 * shape**0.5)) ** 3


def run(seed: int, n_frames: int, modes: int, memory: float, distance: float) -> tuple[bool, bool]:
    """Test one run: is its average ok, and is it within 3 claimed errors?"""
    energy = energies_eV(np.random.default_rng([seed, n_frames, modes]), n_frames, modes, memory)
    target_eV = KT_EV / (1 - distance / (modes / 2) ** 0.5)
    weights = None
    if distance:
        weights = temperature_weights(energy, kT_eV=KT_EV, target_kT_eV=target_eV)
    average = reweight(energy, energy[:, None], kT_eV=target_eV, weights=weights)
    right = abs(average.mean - modes / 2 * target_eV) < 3 * average.statistical_error
    return average.verdict == "ok", bool(right)


def main() -> None:
    """A row for each length, at the temperature of the run and at others."""
    print(
        "| frames | temperature | ok | of these beyond 3 errors | refused though within 3 errors |"
    )
    print("|---|---|---|---|---|")
    seeds = range(FIRST_SEED, FIRST_SEED + SEEDS)
    for n_frames, other in product(LENGTHS, (False, True)):
        cases = product(MODES, MEMORIES, [x for x in DISTANCES if bool(x) == other])
        runs = [run(seed, n_frames, *case) for case in cases for seed in seeds]
        ok, right = np.array(runs).T
        numbers = ok.mean(), (ok & ~right).sum() / ok.sum(), (~ok & right).mean()
        cells = " | ".join(f"{100 * x:.1f} %" for x in numbers)
        print(f"| {n_frames} | {'others' if other else 'of the run'} | {cells} |", flush=True)


if __name__ == "__main__":
    main()
