"""The evaluations of members that a melting point with a surrogate takes, and its predicted time.

    python tests/benchmarks/surrogate_cost.py FOLDER --materials Cu Fe --seeds 1 2 3
    python tests/benchmarks/surrogate_cost.py FOLDER --source RELEASE/driver

The three members are a published EAM with ripples that add up to 0, each behind a calculator that
counts its calls. `--source` runs another copy of the package, and `--delay` makes the members dear.
"""

import argparse
import json
import os
import re
import subprocess
import sys
from pathlib import Path

import numpy as np

sys.path.remove(str(Path(__file__).resolve().parent))  # its lammps.py would hide LAMMPS
sys.path.append(str(Path(__file__).resolve().parent))
import rippled_runs

STAGES = "search and checks", "labels", "links"
MEMBERS = """
import os
import time

import numpy as np
from ase.calculators.calculator import Calculator
from scipy.interpolate import CubicSpline
from vesin import NeighborList


def count(n_atoms):
    stage = os.path.exists("phases/surrogate") * (1 + (n_atoms > 100))
    with open("counts", "a") as file:
        print(stage, n_atoms, file=file)


def tabulate(values, step):
    coefficients = CubicSpline(step * np.arange(len(values)), values).c

    def interpolate(x):
        places = np.minimum((x / step).astype(int), len(values) - 2)
        (a, b, c, d), t = coefficients.take(places, axis=1), x - step * places
        return ((a * t + b) * t + c) * t + d, (3 * a * t + 2 * b) * t + c

    return interpolate


class Eam(Calculator):
    implemented_properties = ["energy", "forces", "stress"]

    def __init__(self, path):
        super().__init__()
        _, d_rho, _, d_r, cutoff = np.loadtxt(path, skiprows=4, max_rows=1)
        tables = np.loadtxt(path, skiprows=6).reshape(3, -1)
        self.embed, self.density, self.r_phi = map(tabulate, tables, (d_rho, d_r, d_r))
        self.finder = NeighborList(cutoff=cutoff, full_list=False)

    def calculate(self, atoms=None, properties=None, system_changes=None):
        super().calculate(atoms)
        count(n := len(atoms))
        end = time.process_time() + DELAY * n
        i, j, r, d = self.finder.compute(atoms.positions, atoms.cell.array, True, "ijdD")
        i, j = i.astype(int), j.astype(int)
        (rho, d_rho), (r_phi, d_r_phi) = self.density(r), self.r_phi(r)
        energies, d_energies = self.embed(np.bincount(i, rho, n) + np.bincount(j, rho, n))
        slopes = ((d_r_phi - r_phi / r) / r + (d_energies[i] + d_energies[j]) * d_rho) / r * d.T
        self.results = {
            "energy": energies.sum() + (r_phi / r).sum(),
            "forces": np.transpose([np.bincount(i, s, n) - np.bincount(j, s, n) for s in slopes]),
            "stress": slopes @ d / atoms.get_volume(),
        }
        while time.process_time() < end:
            pass


members = [Eam(f"member-{k}.eam") for k in range(3)]
count(0)
"""


def write_input(folder: Path, symbol: str, seed: int, distance: float, delay_s: float) -> None:
    """Write a run file and three members, of which the farthest has this ε in the melt."""
    material = rippled_runs.MATERIALS[symbol]
    folder.mkdir(parents=True, exist_ok=True)
    flat_eV = np.zeros(len(rippled_runs.CENTRES_A))
    melt = rippled_runs.simulate(folder.parent, symbol, material, "melt", flat_eV, 1000, 1)
    rng = np.random.default_rng(seed)
    heights_eV = rippled_runs.draw_committee(1 + 3 * (seed % 2), distance, *melt, rng)
    for k, own_eV in enumerate(heights_eV.T):
        rippled_runs.write_table(folder / f"member-{k}.eam", material, own_eV)
    (folder / "members.py").write_text(f"DELAY = {delay_s}\n{MEMBERS}")
    (folder / "phases.toml").write_text(
        '[potential]\nmodel = "members.py"\nsurrogate = true\n'
        f'[search]\nformula = "{symbol}"\n[run]\nseed = {seed}\n'
    )


def run_quorum(folder: Path, source: Path, *options: str) -> tuple[str, float]:
    """Return the output of `quorum phases`, and its processor time in s."""
    words = ["quorum", "phases", "phases.toml", *options]
    variables = os.environ | {"PYTHONPATH": str(source.resolve()), "QUORUM_CORES": "1"}
    before = os.times()
    done = subprocess.run(words, cwd=folder, env=variables, capture_output=True, text=True)
    return done.stdout + done.stderr, sum(os.times()[2:4]) - sum(before[2:4])


def measure(folder: Path, source: Path, checks: bool) -> None:
    """Run a folder, and keep its output and its processor time."""
    check = run_quorum(folder, source, "--check")[0] if checks else ""
    (folder / "counts").unlink(missing_ok=True)
    output, seconds = run_quorum(folder, source, "--json", "result.json")
    (folder / "output.txt").write_text(f"{check}{output}processor time: {seconds:.0f} s\n")


def describe(folder: Path) -> str:
    """Return the counts and the melting point of a finished folder."""
    stages, n_atoms = np.loadtxt(folder / "counts", dtype=int).T
    calls = np.bincount(stages, n_atoms > 0, len(STAGES)).astype(int)
    atoms = np.bincount(stages, n_atoms, len(STAGES)) / 1000
    transitions = json.loads((folder / "result.json").read_text())["transitions"]
    melting = next(x for x in transitions if x["is_stable"] and "melt" in x["phases"])
    times = re.findall(r"\d+ \w+ with a surrogate|time: \d+ s", (folder / "output.txt").read_text())
    return (
        f"{folder.name}: {calls.sum()} calls {calls}, {atoms.sum():.0f} thousand atoms "
        f"{atoms.round()}, {sum(n_atoms == 0)} loads; {melting['mean']:.0f} ± "
        f"{melting['sampling_error']:.1f} ± {melting['model_error']:.1f} K, "
        f"link {melting['error_budget']['link']:.1f} K, {melting['verdict']}; {', '.join(times)}"
    )


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("folder", type=Path)
    parser.add_argument("--materials", nargs="+", default=["Cu", "Fe"])
    parser.add_argument("--seeds", nargs="+", type=int, default=[1, 2, 3])
    parser.add_argument("--distance", type=float, default=0.15, help="ε of the farthest member")
    parser.add_argument("--source", type=Path, default=Path(__file__).parents[2] / "driver")
    parser.add_argument("--delay", type=float, default=0.0, help="least s for each atom and call")
    parser.add_argument("--check", action="store_true", help="also give the time by --check")
    args = parser.parse_args()
    print("calls and atoms in brackets:", ", ".join(STAGES))
    for symbol in args.materials:
        for seed in args.seeds:
            folder = args.folder.resolve() / f"{symbol}-{seed}"
            if not (folder / "output.txt").exists():
                write_input(folder, symbol, seed, args.distance, args.delay)
                measure(folder, args.source, args.check)
            print(describe(folder), flush=True)


if __name__ == "__main__":
    main()
