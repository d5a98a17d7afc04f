"""Draw coverage.png: are the claimed errors right, where the exact answer is known?

A harmonic coordinate x with a correlation time of 10 frames is driven by the mean of 16 members.
Member i adds a force f_i, so that its exact average is f_i/k. Every run gives both errors.
"""

import sys
from math import erf, sqrt
from pathlib import Path

import numpy as np
from scipy.signal import lfilter

from quorum_md.averages import reweight
from quorum_md.figures import colors, legend, new_panels, save, style

RUNS, MEMBERS, TAU = 400, 16, 10.0
LENGTHS = 20, 100, 1000  # of the runs, in correlation times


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


def main(path: Path) -> None:
    """Draw both panels."""
    rng, limits = np.random.default_rng(1), np.linspace(0, 3, 61)
    with style():
        figure, (left, right) = new_panels(2)
        left.plot(limits, [erf(x / sqrt(2)) for x in limits], "k--", lw=1, label="exact")
        for place, (n_times, color) in enumerate(zip(LENGTHS, colors(len(LENGTHS)), strict=True)):
            runs = [run(round(n_times * TAU), rng) for _ in range(RUNS)]
            z, exact, estimated = np.array(runs).T
            inside = np.mean(np.abs(z)[:, None] < limits, axis=0)
            left.plot(limits, inside, color=color, label=f"runs of {n_times} correlation times")
            resolved = estimated > 0  # else there is an upper bound
            ratios = estimated[resolved] / exact[resolved]
            box = right.boxplot(ratios, positions=[place], widths=0.5, whis=(5, 95), sym="")
            box["medians"][0].set_color(color)
        left.set(xlabel="claimed errors", ylabel="runs within them", xlim=(0, 3), ylim=(0, 1))
        right.axhline(1, color="k", ls="--", lw=1)
        right.set_xticks(range(len(LENGTHS)), [*map(str, LENGTHS)])
        right.set(xlabel="length of a run / correlation time", ylabel="model error / exact one")
        right.set_ylim(0, 2)
        legend(figure, [left], "lower right")
        save(figure, path)


if __name__ == "__main__":
    main(Path(sys.argv[1]) if sys.argv[1:] else Path(__file__).with_name("coverage.png"))
