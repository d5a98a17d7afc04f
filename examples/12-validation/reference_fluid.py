"""The excess free energy of the Uhlenbeck–Ford fluid, by switches from the ideal gas and back.

The atoms first harden in a thin gas, and then grow. A work is the change of the energy plus the
heat, which is taken from the Jacobian of isokinetic dynamics. The time step therefore only adds
dissipation, which cancels between the two directions. Lengths are in σ, and energies in kT.
Each call compiles reference_fluid.cpp with g++, and adds a row to reference_fluid.csv.
"""

from __future__ import annotations

import argparse
import ctypes
import subprocess
import time
from pathlib import Path
from tempfile import TemporaryDirectory

import numpy as np
from measure import HERE
from survey import append_row

from quorum_md.phases.fit.shells import FLUID_POLE, sum_images_kT

STORED = HERE / "reference_fluid.csv"
STRENGTH = 50.0
STRUCTURE_FACTOR = 0.0118
FIRST_X = 0.05  # x is the density times π^(3/2)/2
HARDENING = 0.35  # part of a switch
REST_STEPS = 300  # at its dense end; their time step shrinks, so that they reach the true ensemble


def compile_kernel() -> ctypes.CDLL:
    """Return the library with the dynamics."""
    flags = "-std=c++17 -O3 -ffast-math -march=native -fPIC".split()
    with TemporaryDirectory() as folder:
        source = HERE / "reference_fluid.cpp"
        subprocess.run(["g++", *flags, "-c", source, "-o", "fluid.o"], cwd=folder, check=True)
        subprocess.run(["g++", "-shared", "fluid.o", "-o", "fluid.so"], cwd=folder, check=True)
        kernel = ctypes.CDLL(str(Path(folder, "fluid.so")))
    kernel.run.restype = ctypes.c_double
    return kernel


def make_path(n_atoms: int, n_steps: int, timestep: float, final_x: float = 0.75) -> np.ndarray:
    """Return the edge of the box, the hardness a and the time step for each step from the gas."""
    times = np.pad(np.linspace(0, 1, n_steps), (0, REST_STEPS), "edge")
    xs = FIRST_X * (final_x / FIRST_X) ** times
    hardnesses = np.minimum(np.expm1(4 * times / HARDENING) / np.expm1(4), 1)
    timesteps = timestep / np.sqrt(1 + 2 * xs)
    timesteps[n_steps:] *= np.linspace(1, 0.2, REST_STEPS)
    return np.column_stack([np.cbrt(n_atoms * np.pi**1.5 / (2 * xs)), hardnesses, timesteps])


def run_cycle(
    kernel: ctypes.CDLL, n_atoms: int, path: np.ndarray, generator: np.random.Generator
) -> np.ndarray:
    """Return the estimates of f by the switch from a new ideal gas, and by the switch back."""
    padding = (0, 0), (0, 1)
    places = np.pad(generator.integers(2**32, size=(n_atoms, 3), dtype=np.uint32), padding)
    velocities = np.pad(generator.normal(size=(n_atoms, 3)), padding)
    velocities -= velocities.mean(axis=0)
    arguments = n_atoms, places.ctypes, velocities.ctypes, len(path)
    heat = kernel.run(*arguments, path.ctypes)
    first, second = np.triu_indices(n_atoms, 1)
    gaps = (places[first] - places[second]).view(np.int32) * (path[-1, 0] / 2**32)
    energy = -STRENGTH * np.log1p(-np.exp(-np.sum(gaps**2, axis=1))).sum()
    return (energy + np.array([heat, -kernel.run(*arguments, path[::-1].copy().ctypes)])) / n_atoms


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("atoms", type=int, help="at least 200")
    parser.add_argument("cycles", type=int)
    parser.add_argument("--steps", type=int, default=30_000, help="of a switch")
    parser.add_argument("--timestep", type=float, default=0.05, help="in the thin gas")
    parser.add_argument("--seed", type=int, default=1)
    options = parser.parse_args()
    n_atoms = options.atoms
    kernel = compile_kernel()
    generator = np.random.default_rng([options.seed, n_atoms])
    path = make_path(n_atoms, options.steps, options.timestep)
    works = np.array([run_cycle(kernel, n_atoms, path, generator) for _ in range(options.cycles)])
    size_kT = np.log(STRUCTURE_FACTOR) / 2 + sum_images_kT(FLUID_POLE, np.cbrt(n_atoms) * np.eye(3))
    row = vars(options) | {
        "box_kT": f"{works.mean():.5f}",
        "error_kT": f"{np.sqrt(works.var(axis=0, ddof=1).mean() / works.size):.5f}",
        "dissipated_kT": f"{-np.diff(works).mean() / 2:.4f}",
        "infinite_kT": f"{works.mean() - size_kT / n_atoms:.5f}",
        "seconds": f"{time.process_time():.0f}",
    }
    append_row(STORED, row)
    print(row)


if __name__ == "__main__":
    main()
