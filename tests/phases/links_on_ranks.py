"""A program for several ranks, which share the boxes of a state and of both kinds of its links."""

import pickle
from dataclasses import replace
from pathlib import Path

from mpi4py import MPI

from quorum_md.lammps.members import Members
from quorum_md.phases.blocks.store import Store
from quorum_md.phases.execution.preparation import checked
from quorum_md.phases.execution.runner import LammpsRunner
from quorum_md.phases.sampling.box import JobContext
from quorum_md.phases.sampling.link_run import run_link
from quorum_md.phases.sampling.member_run import run_member
from quorum_md.phases.sampling.state_run import run_state
from quorum_md.phases.system.choices import read_choices
from quorum_md.phases.system.grid import State
from quorum_md.phases.system.input import read_phases


class Plain(JobContext):
    def find_members(self):
        return Members()


world = MPI.COMM_WORLD
file = read_phases("phases.toml")
system, potential, _ = checked(LammpsRunner(), file, read_choices(file.folder), world)
context = JobContext(system, potential, Store(system, system.phases[0]), world)
commands = "pair_style lj/smooth/linear 5.5", "pair_coeff * * 0.0105 3.405"
surrogate = Plain(system, replace(potential, lines=()).followed_by(*commands), context.store, world)
state = State(40.0, 0.0, 0.0)
start = run_state(surrogate, state, 0, 100, None)
link = run_link(context, surrogate, state, 0, 100, start)
member = run_member(context, state, 0, 100, start, 1, 48.0, surrogate)
Path(f"{world.rank}.pickle").write_bytes(pickle.dumps((link, member)))
