"""A check of the clock: a real `quorum phases` on some ranks, beside its simulated time.

    python tests/benchmarks/clock/real.py RANKS FOLDER/Cu.json phases.toml --plot phases.png

The real time is the processor time along the critical path, so the ranks may share busy cores.
The simulated one takes the rounds of this run, with the costs that simulate.py has kept in FOLDER.
These fit a melting point with [search].
"""

import ctypes
import math
import os
import subprocess
import sys
import tempfile
from pathlib import Path

from quorum_md.base import rank_groups, team
from quorum_md.base.native import need_compiler
from quorum_md.base.programs import environment

LIBRARY = "critical_path.so"
# MPICH then gives up its core while it waits
YIELDING = {"MPIR_CVAR_ENABLE_HEAVY_YIELD": "1", "MPIR_CVAR_POLLS_BEFORE_YIELD": "20"}


def is_timed() -> bool:
    """Return whether this process is a rank that `start_timed_ranks` has started."""
    return LIBRARY in os.environ.get("LD_PRELOAD", "")


def start_timed_ranks(n_ranks: int, words: list[str]) -> int:
    """Run a Python program on ranks that have the clock of critical_path.cpp."""
    prefix, source = Path(sys.prefix), Path(__file__).with_name("critical_path.cpp")
    with tempfile.TemporaryDirectory() as folder:
        library = Path(folder, LIBRARY)
        options = f"-I{prefix}/include", f"-L{prefix}/lib", f"-Wl,-rpath,{prefix}/lib", "-lmpi"
        compiler = [*need_compiler(LIBRARY), "-O2", "-shared", "-fPIC"]
        subprocess.run([*compiler, source, *options, "-o", library], check=True)
        rank = ["env", f"LD_PRELOAD={library}", sys.executable, *words]
        launcher = ["mpiexec", "-n", str(n_ranks)]
        return subprocess.run([*launcher, *rank], env=YIELDING | environment()).returncode


def read_clock_s() -> float:
    read = ctypes.CDLL(None).read_clock_s
    read.restype = ctypes.c_double
    return read()


def wait_for_all(world, limit_s=math.inf, wait=rank_groups.wait_for_all) -> bool:
    """Wait as the product does, with the clock at rest."""
    clock_s = read_clock_s()
    has_met = wait(world, limit_s)
    ctypes.CDLL(None).set_clock_s(ctypes.c_double(clock_s))
    return has_met


def run_timed(costs_path: str, words: list[str]) -> int:
    """Run the command, and compare its time with that which model.py gives for its rounds."""
    rank_groups.wait_for_all = team.wait_for_all = wait_for_all
    from costs import Costs
    from model import Setting, describe, time_run_s
    from rounds import watch_rounds

    from quorum_md import cli

    with watch_rounds() as rounds:
        code = cli.main(["phases", *words])
    from mpi4py import MPI

    world = MPI.COMM_WORLD
    world.Barrier()
    if world.rank == 0:
        print(f"\nreal: {read_clock_s():.1f} s along the critical path")
        setting = Setting(world.size, rounds.potential_s, has_surrogate=False)
        parts = time_run_s(rounds, Costs.read(Path(costs_path)), setting)
        print(f"simulated: {parts.total():.1f} s;", describe(parts))
        sizes = [size for size, _ in rounds.hands]
        atom_us = 1e6 * rounds.potential_s
        print(f"{atom_us:.1f} µs for an atom; ranks per job in the rounds:", *sizes)
    return code


if __name__ == "__main__":
    if is_timed():
        sys.exit(run_timed(sys.argv[2], sys.argv[3:]))
    sys.exit(start_timed_ranks(int(sys.argv[1]), sys.argv))
