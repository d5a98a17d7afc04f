"""A program for several ranks, which test_team.py starts. Each rank writes what it has seen."""

import json
import warnings
from pathlib import Path

from mpi4py import MPI

from quorum_md.base.files import OutOfTime, Stop
from quorum_md.base.team import Team
from quorum_md.errors import QuorumError, warn


def square(rank, number):
    if number < 0:
        raise QuorumError(f"got {number}")
    warn("all tasks warn")
    return number**2, rank


def try_tasks(team, tasks):
    try:
        return team.lead(lambda: [team.share(square, own, cost=abs) for own in (tasks, [])])
    except (QuorumError, OutOfTime) as error:
        return repr(error)


world = MPI.COMM_WORLD
with warnings.catch_warnings(record=True, action="always") as caught:
    seen = {"results": try_tasks(Team(world, world.rank), [1, 5, 2, 3])}
    seen["warnings"] = [str(x.message) for x in caught]
    seen["error"] = try_tasks(Team(world, world.rank), [9, -2, -3])
    seen["late"] = try_tasks(Team(world, world.rank, Stop(-1 if world.rank == 2 else 99)), [1] * 3)
Path(f"{world.rank}.json").write_text(json.dumps(seen))
