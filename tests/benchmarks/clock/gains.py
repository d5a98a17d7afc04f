"""The gain of a step from the ranks that share its box, if each rank has a core of its own.

    python tests/benchmarks/clock/gains.py finished.toml other.toml…

The first run file has finished, and gives the frames. The others give potentials of one element.
"""

import sys
import tempfile
from pathlib import Path

import numpy as np
from real import is_timed, read_clock_s, start_timed_ranks, wait_for_all

from quorum_md.base.mpi import run_on_all
from quorum_md.lammps.box import FilledBox, Frame
from quorum_md.phases.fit.fitted_diagram import read_fitted_diagram
from quorum_md.phases.search.by_potential import prepare_search
from quorum_md.phases.system.input import read_phases

SIZES = 1, 2, 4, 8, 12, 16
N_STEPS = 4  # in each of two frames of a phase


def time_step_s(comm, potential, frame) -> float:
    with (
        tempfile.TemporaryDirectory() as folder,
        FilledBox(comm, potential, "timing", Path(folder, "log"), frame) as box,
    ):
        box.do("fix move all nve/limit 0.001")
        box.set_up()
        comm.Barrier()
        began_s = read_clock_s()
        box.advance(N_STEPS)
        comm.Barrier()
        return (read_clock_s() - began_s) / N_STEPS


def read_frames(path: str) -> dict[str, list[Frame]]:
    return {
        runs.phase.name: [
            Frame.last_of(runs.store.blocks("state", state)[-1]) for state in [*runs.states][:2]
        ]
        for runs in read_fitted_diagram(path).all_runs
    }


def main(world) -> int:
    frames = world.bcast(read_frames(sys.argv[1]) if world.rank == 0 else None)
    comms = {size: world.Split(int(world.rank < size)) for size in SIZES}
    if world.rank == 0:
        print(f"{'':28}µs per atom; gain on", *(f"{size:4}" for size in SIZES[1:]), "ranks")
    for path in sys.argv[2:]:
        potential = prepare_search(read_phases(path)).potential
        for name, own in frames.items():
            steps_s = []
            for size, comm in comms.items():
                if world.rank < size:
                    steps_s.append(np.mean([time_step_s(comm, potential, x) for x in own]))
                wait_for_all(world)
            if world.rank == 0:
                gains = (f"{steps_s[0] / step_s:4.1f}" for step_s in steps_s[1:])
                atom_us = 1e6 * steps_s[0] / len(own[0].types)
                print(f"{potential.name:20}{name:8}{atom_us:11.1f}{'':9}", *gains, flush=True)
    return 0


if __name__ == "__main__":
    sys.exit(run_on_all("gains", True, main) if is_timed() else start_timed_ranks(16, sys.argv))
