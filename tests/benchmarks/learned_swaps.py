"""Processor time per independent sample of the chemical order, with and without keyword learn.

Both runs have the same script: dynamics at constant pressure with natural masses, and 30 trials for
128 atoms every 10 steps. Times are those of the slowest Warren-Cowley parameter of neighbours,
after the equilibration, in which the chains are learned. The exit code is 1 if a gain is below its
target, or if two means differ by more than four standard errors.

    python tests/benchmarks/learned_swaps.py [ALLOY ...] [--length FACTOR] [--seed N]

The alloy "calculator" stands for a foundation model, whose calls are all the cost: it is NbMoTaW in
54 atoms at constant volume, with an ASE calculator. Its "seconds" are thousands of calls.
"""

import argparse
import os
import sys
import time
from pathlib import Path
from typing import NamedTuple

HERE = Path(__file__).resolve().parent
sys.path = [entry for entry in sys.path if Path(entry).resolve() != HERE]
os.environ.setdefault("OMP_NUM_THREADS", "1")
# ruff: noqa: E402

import numpy as np
from ase.build import bulk
from ase.calculators.calculator import Calculator
from ase.md.langevin import Langevin
from ase.units import fs
from scipy.spatial import cKDTree

# the real LAMMPS in this process needs MPI first
from mpi4py import MPI  # noqa: F401  isort: skip

import lammps
from quorum_md.averages.timeseries import variance_of_mean
from quorum_md.base.elements import mass_Da
from quorum_md.lammps import plugin
from quorum_md.models import load_potential
from quorum_md.swaps.chain import SwapMonteCarlo


class Alloy(NamedTuple):
    model: str
    amounts: dict[str, int]
    lattice: str
    cells: tuple[int, int, int]
    temperature_K: float
    n_frames: tuple[int, int]  # of 10 steps: plain, and learned
    least_gain: float = 1 / 1.2
    learning_steps: int = 4000


def equal(names, n_each):
    return dict.fromkeys(names.split(), n_each)


NIALCR = str(HERE.parents[1] / "examples/04-cantor-remd/nialcr/nialcr.pt")
ALLOYS = {
    "NbMoTaW": Alloy(
        "nbmotaw3", equal("Nb Mo Ta W", 32), "bcc 3.24", (4, 4, 4), 750, (12000, 3000), 10
    ),
    "NiAlCr": Alloy(
        NIALCR, {"Ni": 64, "Al": 22, "Cr": 22}, "fcc 3.65", (3, 3, 3), 1100, (16000, 8000)
    ),
    "IrPdPtRhRu": Alloy(
        "hea25", equal("Ir Pd Pt Rh Ru", 36), "fcc 3.93", (5, 3, 3), 800, (3000, 1500)
    ),
    "CrMnFeCoNi": Alloy(
        "hea25", equal("Cr Mn Fe Co Ni", 36), "fcc 3.56", (5, 3, 3), 1200, (1500, 1500)
    ),
    "NbMoTaW-2000": Alloy(
        "nbmotaw3",
        equal("Nb Mo Ta W", 500),
        "bcc 3.24",
        (10, 10, 10),
        1000,
        (600, 250),
        learning_steps=1000,
    ),
    "calculator": Alloy(
        "nbmotaw2", dict(Nb=14, Mo=14, Ta=13, W=13), "bcc 3.24", (3, 3, 3), 750, (2500, 800)
    ),
}


def make_crystal(alloy, seed, log="none"):
    """LAMMPS with the random alloy on its sites."""
    lmp = lammps.lammps(cmdargs=f"-screen none -log {log} -nocite".split())
    box = "region box block 0 {} 0 {} 0 {}".format(*alloy.cells)
    lmp.commands_list(["units metal", f"lattice {alloy.lattice}", box])
    lmp.commands_list([f"create_box {len(alloy.amounts)} box", "create_atoms 1 box"])
    for kind, (name, amount) in enumerate(alloy.amounts.items(), 1):
        lmp.command(f"mass {kind} {mass_Da(name)}")
        lmp.command(f"set type 1 type/subset {kind} {amount} {seed + kind}")
    return lmp


def equilibrate(lmp, alloy, learn, seed):
    """Set up the dynamics and the swaps, and run the steps in which chains are learned."""
    kelvin = alloy.temperature_K
    n_trials = round(30 * sum(alloy.amounts.values()) / 128)
    keyword = f"learn {alloy.learning_steps}" if learn else ""
    lmp.commands_string(f"""
        pair_style quorum {alloy.model}
        pair_coeff * * {" ".join(alloy.amounts)}
        neighbor 1.0 bin
        timestep 0.004
        velocity all create {2 * kelvin} {seed} mom yes
        fix npt all npt temp {kelvin} {kelvin} 0.1 iso 0 0 1.0
        fix swap all quorum/swap 10 {n_trials} {seed} {kelvin} {keyword}
        run {alloy.learning_steps} post no""")


def make_order(alloy, sites_A, box_A):
    """Return a function from the kinds on the sites to the parameters of all unlike neighbours."""
    amounts = np.array([*alloy.amounts.values()])
    sites = cKDTree(sites_A, boxsize=box_A)
    first, second = sites.query_pairs(0.9 * float(alloy.lattice[4:]), output_type="ndarray").T
    at_random = 2 * len(first) * np.outer(amounts, amounts) / amounts.sum() ** 2

    def compute_order(kinds):
        occupied = np.eye(len(amounts))[kinds]
        bonds = occupied[first].T @ occupied[second]
        return (1 - (bonds + bonds.T) / at_random)[np.triu_indices(len(amounts), 1)]

    return compute_order


def sample(alloy, learn, n_frames, seed):
    """Rows with the energy in eV and the parameters of all unlike pairs; seconds for one row."""
    lmp = make_crystal(alloy, seed)
    n_atoms = sum(alloy.amounts.values())

    def by_id(name):
        order = np.argsort(lmp.numpy.extract_atom("id")[:n_atoms])
        return lmp.numpy.extract_atom(name)[order]

    compute_order = make_order(alloy, by_id("x"), lmp.extract_box()[1])
    equilibrate(lmp, alloy, learn, seed)
    rows = []
    seconds = 0.0
    for _ in range(n_frames):
        start = time.process_time()
        lmp.command("run 10 pre no post no")
        seconds += time.process_time() - start
        rows.append([lmp.extract_compute("thermo_pe", 0, 0), *compute_order(by_id("type") - 1)])
    lmp.close()
    return np.array(rows), seconds / n_frames


class CountedCalls(Calculator):
    """A model that gives only the energy and the forces of the whole box."""

    implemented_properties = ("energy", "forces")

    def __init__(self, model):
        super().__init__()
        self.potential = load_potential(model)
        self.n_calls = 0

    def calculate(self, atoms, properties, changes):
        super().calculate(atoms, properties, changes)
        (found,) = self.potential.evaluate(atoms, member_energies=False)
        self.results = {"energy": found.energy_eV, "forces": found.forces_eV_A}
        self.n_calls += 1


def sample_with_calculator(alloy, learn, n_frames, seed):
    """As `sample`, with thousands of calls in place of seconds."""
    rng = np.random.default_rng(seed)
    names = [*alloy.amounts]
    atoms = bulk("Nb", alloy.lattice[:3], a=float(alloy.lattice[4:]), cubic=True) * alloy.cells
    compute_order = make_order(alloy, atoms.positions, atoms.cell.lengths())
    atoms.symbols = rng.permutation(np.repeat(names, [*alloy.amounts.values()]))
    atoms.set_masses(np.full(len(atoms), 120.0))
    atoms.calc = CountedCalls(alloy.model)
    kelvin = alloy.temperature_K
    dynamics = Langevin(atoms, 4 * fs, temperature_K=kelvin, friction=0.05, fixcm=False, rng=rng)
    n_trials, n_early = 30, alloy.learning_steps // 10
    options = {"temperature_K": kelvin, "seed": seed, "learn": learn * n_trials * n_early}
    chain = SwapMonteCarlo(atoms, atoms.calc, batch=1, **options)  # no call is spent on a guess
    rows = []
    for frame in range(n_early + n_frames):
        if frame == n_early:
            atoms.calc.n_calls = 0
        dynamics.run(10)
        chain.set_atoms(atoms)
        chain.run(n_trials)
        atoms.numbers = chain.atoms.numbers
        rows.append([chain.energy_eV, *compute_order([*map(names.index, atoms.symbols)])])
    return np.array(rows[n_early:]), 1e-3 * atoms.calc.n_calls / n_frames


def compare(name, plain, learned):
    """Print the results of `sample` for both moves, and return whether the targets are met."""
    means, variances, n_samples, times_s = [], [], [], []
    for move, (rows, frame_s) in {"plain": plain, "learned": learned}.items():
        means.append(rows.mean(axis=0))
        variances.append(np.array([variance_of_mean(series) for series in rows.T]))
        n_samples.append((rows.var(axis=0) / variances[-1])[1:].min())
        times_s.append(frame_s * len(rows) / n_samples[-1])
        print(
            f"{name:13s}{move:8s}{1e3 * frame_s:7.1f} ms a frame {n_samples[-1]:5.0f} samples "
            f"{times_s[-1]:7.3f} s each   U = {means[-1][0]:.3f} ± {variances[-1][0] ** 0.5:.3f} eV"
        )
    gain = times_s[0] / times_s[1]
    error = gain * np.sqrt(sum(6 / n for n in n_samples))  # of sums over three correlation times
    deviation = np.max(np.abs(means[0] - means[1]) / np.sqrt(sum(variances)))
    target = ALLOYS[name].least_gain
    print(
        f"{name:13s}gain {gain:.1f} ± {error:.1f} (asked ≥ {target:.2g}); "
        f"means differ by up to {deviation:.1f} standard errors",
        flush=True,
    )
    return gain >= target and deviation < 4


def main():
    parser = argparse.ArgumentParser(description=__doc__.split("\n")[0])
    parser.add_argument("alloys", nargs="*", help=", ".join(ALLOYS))
    parser.add_argument("--length", type=float, default=1.0, help="factor on the number of frames")
    parser.add_argument("--seed", type=int, default=1)
    args = parser.parse_args()
    os.environ["LAMMPS_PLUGIN_PATH"] = str(plugin.build())
    are_met = []
    for name in args.alloys or ALLOYS:
        lengths = enumerate(int(args.length * n) for n in ALLOYS[name].n_frames)
        run = sample_with_calculator if name == "calculator" else sample
        runs = [run(ALLOYS[name], learn, n_frames, args.seed) for learn, n_frames in lengths]
        are_met.append(compare(name, *runs))
    return 0 if all(are_met) else 1


if __name__ == "__main__":
    sys.exit(main())
