"""A program for several ranks, which share a box of an ideal solution and count its swaps."""

import sys
from pathlib import Path

import numpy as np
from mpi4py import MPI

from quorum_md.phases.blocks.store import Store
from quorum_md.phases.sampling.box import Box, JobContext
from quorum_md.phases.sampling.potential import read_potential
from quorum_md.phases.sampling.start import ideal_frame, relax_volume
from quorum_md.phases.sampling.state_dynamics import StateDynamics
from quorum_md.phases.search.search import read_system
from quorum_md.phases.system.grid import State
from quorum_md.units import thermal_energy_eV

world = MPI.COMM_WORLD
system = read_system("phases.toml")
context = JobContext(system, read_potential(system.file), Store(system, system.phases[0]), world)
state = State(system.temperatures_K[0], 0.0, 0.1)
generator = np.random.default_rng(0)
counts = []
with Box(context, "ideal", Path("log"), ideal_frame(context, state, generator)) as box:
    relax_volume(box, state)
    run = StateDynamics(box, state, generator, None, False)
    run.begin(None)
    mu_eV = thermal_energy_eV(state.temperature_K) * np.log([1 - state.fraction, state.fraction])
    for number in range(int(sys.argv[1])):
        if number % 3 == 0:  # a fix of LAMMPS would get a new seed, as in each block
            run.swaps.start(mu_eV, 1e-6)
            box.set_up()
        counts.append(np.sum(run.row(0)[0].types == run.swaps.types[1]))
    before = box.gather(box.local("f")[:, 0])
    run.swaps.make_trials()
    after = box.gather(box.local("f")[:, 0])
if world.rank == 0:
    np.savez("rows", counts=counts, before=before, after=after)
