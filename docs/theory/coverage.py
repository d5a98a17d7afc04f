"""Draw coverage.png: are the claimed errors right, where the exact answer is known?

A harmonic coordinate x with a correlation time of 10 frames is driven by the mean of 16 members.
Member i adds a force f_i, so that its exact average is f_i/k. Every run gives both errors.
"""

from math import erf, sqrt
from pathlib import Path

import matplotlib.pyplot as plt
import numpy as np
from scipy.signal import lfilter

from quorum_md.averages import reweight

RUNS, MEMBERS, TAU = 400, 16, 10.0
LENGTHS = {"20 correlation times": 200, "100": 1000, "1000": 10_000}


def run(n_frames: int, rng: np.random.Generator) -> tuple[float, float, float]:
    """One run: z-score of its average, the exact model error, and the estimated one."""
    memory = np.exp(-1 / TAU)
    noise = np.sqrt(1 - memory**2) * rng.normal(size=n_frames)
    noise[0] = rng.normal()
    x = lfilter([1.0], [1.0, -memory], noise)
    forces = 0.2 * rng.normal(size=MEMBERS)
    forces -= forces.mean()
    result = reweight(x, -x[:, None] * forces, kT_eV=1.0)
    z = float(result.mean / result.statistical_error)
    return z, float(forces.std(ddof=1)), float(result.model_error)


def main() -> None:
    """Draw both panels."""
    plt.rcParams.update({"font.size": 8})
    figure, (left, right) = plt.subplots(1, 2, figsize=(6.3, 2.6), layout="constrained")
    rng = np.random.default_rng(1)
    t = np.linspace(0, 3, 61)
    left.plot(t, [erf(x / sqrt(2)) for x in t], "k--", lw=1, label="exact")
    for place, (name, n_frames) in enumerate(LENGTHS.items()):
        z, exact, estimated = np.array([run(n_frames, rng) for _ in range(RUNS)]).T
        inside = np.mean(np.abs(z)[:, None] < t, axis=0)
        left.plot(t, inside, lw=1.2, label=f"run of {name}" if place == 0 else name)
        resolved = estimated > 0  # else there is an upper bound
        ratios = estimated[resolved] / exact[resolved]
        box = right.boxplot(ratios, positions=[place], widths=0.5, whis=(5, 95), showfliers=False)
        box["medians"][0].set_color(f"C{place}")
    left.set(xlabel="claimed errors", ylabel="part of runs within them", xlim=(0, 3), ylim=(0, 1))
    left.legend(frameon=False, loc="lower right")
    right.axhline(1, color="k", ls="--", lw=1)
    right.set_xticks(range(3), ["20", "100", "1000"])
    right.set(xlabel="length of the run / correlation time", ylabel="model error / exact one")
    right.set_ylim(0, 2)
    figure.savefig(Path(__file__).with_name("coverage.png"), dpi=200)


if __name__ == "__main__":
    main()
