"""Melting points of a metal, a salt and an oxide over many seeds: their means and z-scores.

    python tests/benchmarks/melting_errors.py [cu nacl mgo] [--seeds 12] [--folder KEPT]

The errors of the size and the time step are the same for all seeds, and are left out. NaCl is also
corrected to the potential of DeFever et al., doi:10.1063/5.0012253, which has a tail and no shift.
"""

import argparse
import sys
import tempfile
import tomllib
from pathlib import Path

import numpy as np
from mpi4py import MPI

from quorum_md.lammps.plugin import use_shipped_potentials
from quorum_md.phases import analyse, run
from quorum_md.phases.blocks.store import unpack_frames
from quorum_md.phases.output.report import numbers
from quorum_md.phases.sampling.box import Box, JobContext

FILES = Path(__file__).resolve().parents[2] / "examples" / "12-validation"
JOBS = tomllib.loads((FILES / "first_tries" / "jobs.toml").read_text())
NACL = (FILES / "melting" / "in.nacl").read_text().replace("tail yes", "shift yes")
# script, elements, lattice, range and goal in K
SYSTEMS = {
    "cu": ((FILES / "melting" / "in.cu").read_text(), ["Cu"], "fcc", [1190, 1390], 7),
    "nacl": (NACL.replace("pppm", "ewald"), ["Na", "Cl"], "rocksalt", [1020, 1190], 11),
    "mgo": (JOBS["mgo"]["script"], ["Mg", "O"], "rocksalt", [2990, 3490], 45),
}


def run_seed(folder: Path, name: str, seed: int, factor: float):
    script, elements, lattice, range_K, goal_K = SYSTEMS[name]
    formula = "".join(elements)
    folder.mkdir(parents=True, exist_ok=True)
    (folder / "in.potential").write_text(script)
    (path := folder / "phases.toml").write_text(f"""
        [potential]
        script = "in.potential"
        elements = {elements}
        atom_style = "{"charge" if elements[1:] else "atomic"}"
        [state]
        temperatures_K = {range_K}
        [phases]
        crystal = {{ structure = "{lattice}", formula = "{formula}" }}
        melt = {{ melt = "{formula}" }}
        [goal]
        error_K = {goal_K}
        [run]
        seed = {seed}
        timestep_factor = {factor}
    """)
    run(str(path), MPI.COMM_WORLD)
    return analyse(str(path))


def compute_tail_shift_K(diagram, kelvin: float) -> float:
    """Return the rise of the melting point by a tail in place of the shift, to first order."""
    runs = diagram.fitted
    means_eV = []
    for phase_runs in runs.all_runs:
        state = min(phase_runs.states, key=lambda x: abs(x.temperature_K - kelvin))
        context = JobContext(runs.system, runs.potential, phase_runs.store, MPI.COMM_WORLD)
        gaps_eV = []
        for frame in unpack_frames(phase_runs.store.blocks("state", state)[0]):
            with Box(context, "tail", phase_runs.store.path / "log.lammps", frame) as box:
                shifted_eV = box.set_up()
                box.do("pair_modify shift no tail yes")
                gaps_eV.append((box.set_up() - shifted_eV) / box.n_atoms)
        means_eV.append(np.mean(gaps_eV))
    below_eV, above_eV = diagram.difference("crystal", "melt", [kelvin - 0.5, kelvin + 0.5]).mean
    return (means_eV[1] - means_eV[0]) / (below_eV - above_eV)


def print_scores(folder: Path, name: str, n_seeds: int, factor: float) -> None:
    rows = []
    for seed in range(2 * n_seeds):
        diagram = run_seed(folder / f"{name}-{factor:g}-{seed}", name, seed, factor)
        if not diagram.transitions:
            print(f"  no result: {diagram.shortfalls}")
            continue
        found = numbers(diagram.fitted)["transitions"][0]
        shared_K = np.hypot(found["size_error"], found["timestep_error"])
        error_K = np.sqrt(found["sampling_error"] ** 2 - shared_K**2)
        tail_K = compute_tail_shift_K(diagram, found["mean"]) if name == "nacl" else 0.0
        print(f"  {found['mean']:.1f} ± {error_K:.1f} K, {found['verdict']}", flush=True)
        rows.append((found["mean"], error_K, tail_K))
        if len(rows) == n_seeds:
            break
    kelvins, errors_K, tails_K = np.transpose(rows)
    mean_K = np.average(kelvins, weights=errors_K**-2)
    width = np.sqrt((((kelvins - mean_K) / errors_K) ** 2).sum() / (len(rows) - 1))
    error_K = (errors_K**-2).sum() ** -0.5
    print(f"{name}: {mean_K:.1f} ± {error_K:.1f} K (shared {shared_K:.1f}); rms z {width:.2f}")
    if tails_K.any():
        print(f"{name} with its tail: {mean_K + tails_K.mean():.1f} K")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("names", nargs="*", default=[*SYSTEMS])
    parser.add_argument("--seeds", type=int, default=12)
    parser.add_argument("--timestep-factor", type=float, default=1.0)
    parser.add_argument("--folder", type=Path, help="keeps the runs, which then resume")
    args = parser.parse_args()
    sys.path.remove(str(Path(__file__).resolve().parent))  # it has a lammps.py
    use_shipped_potentials()
    with tempfile.TemporaryDirectory() as scratch:
        for name in args.names:
            print_scores(args.folder or Path(scratch), name, args.seeds, args.timestep_factor)


if __name__ == "__main__":
    main()
