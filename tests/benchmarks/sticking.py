"""How often a chain of proposals passes the limits of `runs.proposals` with a wrong average.

    python tests/benchmarks/sticking.py

The surrogate errs by a Gaussian of width σ, in kT, and a stretch keeps a part ρ of that error. The
observable is the error itself, which is the worst case. Its exact average is −σ².
"""

from itertools import product

import numpy as np

from quorum_md.averages.timeseries import variance_of_mean
from quorum_md.runs.proposals import LEAST_ACCEPTANCE, LEAST_FRAMES, count_different

N_CHAINS, N_DISCARDED = 200, 60


def run_chains(n_frames: int, width: float, kept: float, rng: np.random.Generator) -> np.ndarray:
    """Return the errors (n_frames, N_CHAINS) of the frames."""
    rows = [rng.normal(0, width, N_CHAINS)]
    for _ in range(n_frames + N_DISCARDED - 1):
        proposed = kept * rows[-1] + np.sqrt(1 - kept**2) * rng.normal(0, width, N_CHAINS)
        is_accepted = np.log(rng.random(N_CHAINS)) < rows[-1] - proposed
        rows.append(np.where(is_accepted, proposed, rows[-1]))
    return np.array(rows[N_DISCARDED:])


def main() -> None:
    rng = np.random.default_rng(1)
    print("frames    ρ    σ  accepted  off by 4 errors  passed  passed and off")
    for n_frames, kept, width in product((300, 1000, 4000), (0.0, 0.7), (1, 1.5, 2, 2.5, 3, 4)):
        errors = run_chains(n_frames, width, kept, rng)
        acceptances = np.mean(np.diff(errors, axis=0) != 0, axis=0)
        is_off = (errors.mean(axis=0) + width**2) ** 2 > 16 * variance_of_mean(errors)
        n_different = np.array([count_different(chain) for chain in errors.T])
        passes = (acceptances >= LEAST_ACCEPTANCE) & (n_different >= LEAST_FRAMES)
        print(
            f"{n_frames:6d} {kept:4.1f} {width:4.1f} {acceptances.mean():9.2f} "
            f"{is_off.mean():16.3f} {passes.mean():7.2f} {np.mean(passes & is_off):15.3f}"
        )


if __name__ == "__main__":
    main()
