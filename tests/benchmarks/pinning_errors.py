"""Interface pinning against `quorum phases` and against long runs.

    python tests/benchmarks/pinning_errors.py FOLDER [NiAl CdTe seeds Ta]

NiAl, CdTe: the liquidus at three melts from the formula alone, beside that of a T–x diagram.
seeds: twelve short runs of 384 atoms of NiAl for each order parameter, beside long runs.
Ta: the melting point of a SNAP by way of a surrogate.
Finished runs in the folder are kept. All parts together take about two hours of one core.
"""

import argparse
import subprocess
import sys
from pathlib import Path

import numpy as np
import tomli_w
from ase.build import bulk
from scipy.optimize import brentq

from quorum_md import Diagram
from quorum_md.pinning import analyse
from quorum_md.pinning.jobs import read_jobs
from quorum_md.pinning.surroundings import write_input

FAST = "neighbor 1.0 bin\ntimestep 0.005\n"
SCRIPTS = {
    "NiAl": "pair_style eam/alloy/opt\npair_coeff * * NiAlH_jea.eam.alloy Ni Al\n" + FAST,
    "CdTe": "pair_style sw\npair_coeff * * CdTe.sw Cd Te\n" + FAST,
    "Ta": "include Ta06A.snap\ntimestep 0.004\n",
}
# lattice, its range and that of the melt in the second element, temperatures, pinned melts, goal
COMPOUNDS = {
    "NiAl": ("cesiumchloride", [0.38, 0.56], [0.36, 0.64], [950, 1400], [0.45, 0.55], 25),
    "CdTe": ("zincblende", [0.45, 0.55], [0.3, 0.7], [1100, 1400], [0.4, 0.6], 20),
}
TANTALUM_K = 2787.5, 12.2  # by `quorum phases`, in examples/12-validation/ml_potentials.csv
SMALL_BOX = {
    "phases": {"B2": {"structure": "cesiumchloride", "formula": "NiAl", "lattice_A": 2.9}},
    "box": {"repeats": [4, 4, 12]},
}


def run_command(folder: Path, command: str, material: str, tables: dict, **potential) -> None:
    """Write the input of `quorum pin` or `quorum phases`, and run or resume it."""
    folder.mkdir(parents=True, exist_ok=True)
    (folder / "in.p").write_text(SCRIPTS[material])
    text = tomli_w.dumps({"potential": {"script": "in.p", **potential}, **tables})
    (folder / f"{command}.toml").write_text(text)
    words = {"pin": "pin run pin.toml", "phases": "phases phases.toml --ranks 1 --json out.json"}
    with (folder / "output.txt").open("a") as output:
        program = [sys.executable, "-m", "quorum_md.cli", *words[command].split()]
        subprocess.run(program, cwd=folder, stdout=output, stderr=output)


def find_liquidus_K(diagram: Diagram, x: float, range_K: list[int]) -> tuple[float, float]:
    """Return where a melt with the fraction x of the second element freezes, and the error."""
    for point in diagram.transitions:
        if point.kind == "congruent" and abs(point.fractions[0] - x) < 0.02:
            return point.mean, point.sampling_error

    def find_melt(kelvin: float):
        lines = [line for line in diagram.tie_lines(kelvin) if "melt" in line.phases]
        ends = [line.fractions[line.phases.index("melt")] for line in lines]
        return min(ends, key=lambda end: abs(end.mean - x), default=None)

    grid_K = [T for T in np.arange(*range_K, 10.0) if find_melt(T)]
    misses = np.array([find_melt(T).mean - x for T in grid_K])
    # a colder change of sign is a jump to the other side of the compound
    (*_, k) = np.flatnonzero((misses[:-1] * misses[1:] <= 0) & (np.abs(np.diff(misses)) < 0.05))
    kelvin = brentq(lambda T: find_melt(T).mean - x, grid_K[k], grid_K[k + 1])
    slope_K = (grid_K[k + 1] - grid_K[k]) / (misses[k + 1] - misses[k])
    return kelvin, abs(slope_K) * find_melt(kelvin).sampling_error


def compare_liquidus(folder: Path, formula: str) -> None:
    lattice, of_crystal, of_melt, range_K, melts, goal_K = COMPOUNDS[formula]
    phases = {
        "crystal": {"structure": lattice, "formula": formula, "fractions": of_crystal},
        "melt": {"melt": formula, "fractions": of_melt},
    }
    tables = {"state": {"temperatures_K": range_K}, "phases": phases, "run": {"states": "all"}}
    run_command(folder, "phases", formula, tables)
    tables = {"search": {"formula": formula}, "liquid": {"fractions": melts}, "run": {"atoms": 500}}
    run_command(folder, "pin", formula, tables | {"goal": {"error_K": goal_K}})
    diagram = Diagram.load(folder / "out.json")
    for branch in analyse(folder / "pin").branches:
        start = f"{formula}, x = {branch.melt_fraction:.3f}:"
        if not (pinned := branch.melting):
            print(start, branch.reason)
            continue
        kelvin, error_K = find_liquidus_K(diagram, 1 - branch.melt_fraction, range_K)
        z = (pinned.mean - kelvin) / np.hypot(pinned.sampling_error, error_K)
        print(
            f"{start} {pinned.mean:.0f} ± {pinned.sampling_error:.0f} K, {pinned.verdict}; phases "
            f"{kelvin:.0f} ± {error_K:.0f} K; z = {z:.1f}"
        )


def compare_seeds(folder: Path, kelvin: float = 1165.0) -> None:
    folder.mkdir(parents=True, exist_ok=True)
    counter = write_input(bulk("NiAl", "cesiumchloride", 2.93), folder)
    orders = {"count": {"plumed": f"../{counter.name}", "value": "cv.morethan"}, "wave": {}}

    def run_point(name: str, order: str, seeds: list[int], n_steps: int):
        run = {"seed": seeds, "production_steps": n_steps, "bulk_steps": 2000, "melt_steps": 600}
        run |= {"equilibration_steps": 1000, "bulk_equilibration_steps": 1000}
        tables = {"state": {"temperatures_K": [kelvin]}, "order_parameter": orders[order]}
        run_command(folder / name, "pin", "NiAl", SMALL_BOX | tables | {"run": run})
        return analyse(folder / name / "pin").points[0]

    long = run_point("long", "count", [101, 102], 100_000)
    print(f"long: {1e3 * long.delta_mu_eV:.1f} ± {1e3 * long.error_eV:.1f} meV, {long.verdict}")
    for order in orders:
        for seed in range(1, 13):
            point = run_point(f"{order}-{seed}", order, [seed], 7200)
            line = f"{order}, seed {seed}: {point.verdict}"
            if point.delta_mu_eV is not None:
                z = (point.delta_mu_eV - long.delta_mu_eV) / np.hypot(point.error_eV, long.error_eV)
                line += f", {1e3 * point.delta_mu_eV:.1f} ± {1e3 * point.error_eV:.1f}, z = {z:.1f}"
            print(line, flush=True)


def compare_surrogate(folder: Path) -> None:
    tables = {"search": {"formula": "Ta"}, "goal": {"error_K": 45}}
    run_command(folder, "pin", "Ta", tables, elements=["Ta"], surrogate=True)
    report = analyse(folder / "pin")
    pinned = report.melting
    z = (pinned.mean - TANTALUM_K[0]) / np.hypot(pinned.sampling_error, TANTALUM_K[1])
    n_steps = sum(job.n_frames * job.interval_fs / 4 for job in read_jobs(folder / "pin"))
    print(
        f"Ta: {pinned.mean:.0f} ± {pinned.sampling_error:.0f} K, {pinned.verdict}; z = {z:.1f}; "
        f"{report.n_evaluations} evaluations for {n_steps:.0f} recorded steps"
    )


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("folder", type=Path, nargs="?", default=Path("build/pinning-errors"))
    parser.add_argument("parts", nargs="*", default=[*COMPOUNDS, "seeds", "Ta"])
    args = parser.parse_args()
    for part in args.parts:
        if part in COMPOUNDS:
            compare_liquidus(args.folder / part, part)
        else:
            {"seeds": compare_seeds, "Ta": compare_surrogate}[part](args.folder / part)


if __name__ == "__main__":
    main()
