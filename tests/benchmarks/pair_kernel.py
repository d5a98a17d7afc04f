"""A step of the kernel for pair tables, beside one of pair_style table in LAMMPS.

Both move a Lennard-Jones liquid with the same cutoff, time step and a Langevin thermostat.
"""

import os
import sys
import tempfile
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path

sys.path.remove(str(Path(__file__).resolve().parent))  # it has a lammps.py

import numpy as np
from mpi4py import MPI  # noqa: F401 - before LAMMPS

from lammps import lammps
from quorum_md.lammps.box import Frame
from quorum_md.phases.sampling.pairs.fit import PairTables, make_fine_grid_A, tabulate
from quorum_md.phases.sampling.pairs.kernel import PairDynamics

CUTOFF, TIMESTEP, ATOM_STEPS = 2.5, 0.007, 400_000
SCRIPT = """
lattice fcc 0.8
region box block 0 {n} 0 {n} 0 {n}
create_box 1 box
create_atoms 1 box
mass 1 1
pair_style lj/cut 3
pair_coeff * * 1 1
pair_write 1 1 1000 rsq 0.5 {cutoff} {table} LJ
pair_style table linear 1000
pair_coeff * * {table} LJ
timestep {timestep}
velocity all create 3 1
fix move all nve
fix bath all langevin 1 1 0.14 1
run 60 post no
"""


def measure_us(work: Callable[[], object]) -> float:
    began = time.process_time()
    work()
    return 1e6 * (time.process_time() - began) / ATOM_STEPS


def main() -> None:
    distances = make_fine_grid_A(CUTOFF)
    powers = np.maximum(distances, 0.5) ** -6
    table = tabulate(distances, 4 * (powers**2 - powers), 24 * (powers - 2 * powers**2) / distances)
    tables = PairTables(CUTOFF, table[None], np.zeros((1, 1), dtype=int), np.ones(1))
    flags = Path("/proc/cpuinfo").read_text()
    for n in (4, 8, 16):
        peer = lammps(cmdargs=["-screen", "none", "-log", "none"])
        with tempfile.TemporaryDirectory() as folder:
            given = {"cutoff": CUTOFF, "timestep": TIMESTEP, "table": f"{folder}/table"}
            peer.commands_string(SCRIPT.format(n=n, **given))
        n_atoms = peer.get_natoms()
        n_steps = round(ATOM_STEPS / n_atoms)
        peer_us = measure_us(partial(peer.command, f"run {n_steps} pre no post no"))
        edge = peer.get_thermo("lx")
        scaled = peer.numpy.extract_atom("x")[:n_atoms] / edge
        frame = Frame(edge * np.eye(3), scaled, np.ones(n_atoms, dtype=int))
        for kind in ("generic", *(x for x in ("avx2", "avx512") if x in flags)):
            os.environ["QUORUM_KERNEL"] = kind
            dynamics = PairDynamics(frame, tables, np.random.default_rng(0))
            us = measure_us(partial(dynamics.run, np.ones((n_steps, 2)), TIMESTEP, 0.05))
            print(f"{n_atoms:6} atoms, {kind:8} {us:.2f} µs per atom, {us / peer_us:.2f} of LAMMPS")


if __name__ == "__main__":
    main()
