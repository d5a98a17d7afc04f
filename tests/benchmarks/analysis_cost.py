"""The cost of an analysis at its usual size and at ten times that, in CPU seconds of one core.

    python tests/benchmarks/analysis_cost.py [--ladder remd/records.h5]

The ladder is that of `quorum new remd`, with `trajectory = 1`; compare with the time of its run.
"""

import argparse
import os
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path

# lammps.py beside this file has the name of the package
# ruff: noqa: E402
sys.path = [x for x in sys.path if Path(x).resolve() != Path(__file__).resolve().parent]

import numpy as np
from ase.build import bulk
from ase.io import write

import quorum_md
from quorum_md.averages import mbar_weights, reweight
from quorum_md.units import thermal_energy_eV

N_FRAMES = 2000  # of each state
HALF_OF_MODES = 382.5  # of a harmonic solid of 256 atoms


def read_clock_s() -> float:
    return time.process_time() + os.times().children_user + os.times().children_system


def measure_s(work: Callable[[], object], n_rounds: int = 3) -> float:
    """Return the shortest CPU time of some rounds."""
    times_s = []
    for _ in range(n_rounds):
        start_s = read_clock_s()
        work()
        times_s.append(read_clock_s() - start_s)
    return min(times_s)


def time_mbar(n_states: int) -> tuple[float, float]:
    """Return the time of the weights of a harmonic ladder, and that of an average with them."""
    kelvins = 300 * 1.035 ** np.arange(n_states)
    rng = np.random.default_rng(1)
    energies_K = np.concatenate([x * rng.gamma(HALF_OF_MODES, 1, N_FRAMES) for x in kelvins])
    energies_eV = thermal_energy_eV(1.0) * energies_K

    def weigh():
        return mbar_weights(energies_K / kelvins[:, None], [N_FRAMES] * n_states, energies_K / 330)

    def average():
        kT_eV = thermal_energy_eV(330)
        return reweight(energies_eV, energies_eV[:, None], kT_eV=kT_eV, weights=weigh())

    return measure_s(weigh), measure_s(average)


def write_log(path: Path, n_rows: int) -> None:
    """Write a log of LAMMPS with four members."""
    rng = np.random.default_rng(1)
    energies_eV = thermal_energy_eV(300) * rng.gamma(HALF_OF_MODES, 1, (n_rows, 1))
    members_eV = energies_eV * [0.99, 1.01, 1.004, 0.996] + rng.normal(0, 0.003, (n_rows, 4))
    kelvins = rng.gamma(HALF_OF_MODES, 300 / HALF_OF_MODES, n_rows)
    rows = np.column_stack([100 * np.arange(n_rows), kelvins, members_eV.mean(1), members_eV])
    names = " ".join(f"c_members[{k}]" for k in range(1, 5))
    head = (
        "LAMMPS (22 Jul 2025)\nunits metal\npair_style quorum model.qm\n"
        "compute members all quorum/members\nfix bath all nvt temp 300 300 0.1\n"
        f"run {100 * (n_rows - 1)}\nPer MPI rank memory allocation (min/avg/max) = 3 | 3 | 3 "
        f"Mbytes\nStep Temp PotEng {names}"
    )
    foot = f"Loop time of 1 on 1 procs for {100 * (n_rows - 1)} steps with 256 atoms"
    np.savetxt(path, rows, "%.10g", header=head, footer=foot, comments="")


def time_report(folder: Path, n_rows: int) -> tuple[float, float]:
    """Return the time of `quorum reweight` on a log, without and with its page."""
    write_log(folder / "log.lammps", n_rows)
    words = ["quorum", "reweight", str(folder / "log.lammps"), "--observable", "pe"]
    words += ["--observable", "heat_capacity"]
    with_page = [*words, "--report", str(folder / "page.html")]
    run = partial(subprocess.run, check=True, capture_output=True)
    return measure_s(partial(run, words)), measure_s(partial(run, with_page))


def time_rdf(folder: Path, n_cells: int) -> tuple[int, float]:
    """Return the atoms of a box of copper, and the time of the default rdf of 50 frames."""
    frames = [bulk("Cu", cubic=True) * n_cells for _ in range(50)]
    for seed, atoms in enumerate(frames):
        atoms.rattle(0.1, seed=seed)
        atoms.info["energy"] = 0.1 * np.sin(seed**2)
    path = folder / "copper.extxyz"
    write(path, frames)
    return len(frames[0]), measure_s(lambda: quorum_md.average(path, "rdf", temperature_K=900), 1)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("--ladder", type=Path)
    args = parser.parse_args()
    for title, few_s, many_s in zip(
        ("weights", "average"), time_mbar(6), time_mbar(60), strict=True
    ):
        print(f"MBAR, {title}: 6 states {few_s:.3f} s, 60 {many_s:.3f} s: {many_s / few_s:.0f} ×")
    with tempfile.TemporaryDirectory() as folder:
        for n_rows in (50_000, 500_000):
            plain_s, page_s = time_report(Path(folder), n_rows)
            print(f"{n_rows} rows: {plain_s:.1f} s, with --report {page_s:.1f} s")
        for n_cells in (9, 20):
            n_atoms, rdf_s = time_rdf(Path(folder), n_cells)
            print(f"rdf of {n_atoms} atoms: {1e6 * rdf_s / 50 / n_atoms:.1f} µs per atom and frame")
    if args.ladder:
        order = "short_range_order:bcc,shells=1"
        order_s = measure_s(lambda: quorum_md.averages_of(args.ladder, order, each="temperature"))
        print(f"order of the ladder: {order_s:.1f} s")


if __name__ == "__main__":
    main()
