"""Groups of MPI ranks that share the jobs of a run file, and stop together."""

from __future__ import annotations

import heapq
import math
import socket
import time
from collections.abc import Callable, Mapping, Sequence
from typing import Any, TypeVar

from .checks import duration_s
from .files import Stop, writing
from .mpi import same_files
from .run_file import InputFile

Job = TypeVar("Job")
Layout = Sequence[Sequence[int]]  # the ranks of each group
_POLL_S = 0.002
_SIZES = 1, 2, 3, 4, 6, 8, 12, 16  # of a group, for which LAMMPS cuts a box into compact parts
_GAIN_POWER = 0.85  # SNAP in boxes of 200 to 256 atoms, by tests/benchmarks/clock/gains.py


def dealt(jobs: Sequence[Job], cost: Callable[[Job], float], n_groups: int) -> list[list[Job]]:
    """The jobs of each group: the dearest first, and each to the group that has least to do."""
    hands: list[list[Job]] = [[] for _ in range(n_groups)]
    loads = [(0.0, number) for number in range(n_groups)]
    for job in sorted(jobs, key=cost, reverse=True):
        load, number = loads[0]
        hands[number].append(job)
        heapq.heapreplace(loads, (load + cost(job), number))
    return hands


def split_alone(world: Any) -> Any:
    """Return a communicator of this rank alone."""
    return world.Split(world.rank) if world.size > 1 else world


def wait_for_all(world: Any, limit_s: float = math.inf) -> bool:
    """Sleep until all ranks have come here; a blocking call would keep this core busy.

    Returns False if they have not come within the limit. The communicator is then useless.
    """
    if world.size > 1:
        end_s = time.monotonic() + limit_s
        others = world.Ibarrier()
        while not others.Test():
            if time.monotonic() > end_s:
                return False
            time.sleep(_POLL_S)
    return True


def list_machines(world: Any) -> list[list[int]]:
    """Return the ranks of each machine, beginning with that of the first rank."""
    machines: dict[str, list[int]] = {}
    for rank, host in enumerate(world.allgather(socket.gethostname()) if world.size > 1 else [""]):
        machines.setdefault(host, []).append(rank)
    return [*machines.values()]


def list_layouts(machines: Sequence[Sequence[int]], most_ranks: int) -> dict[int, Layout]:
    """Return the groups for each number of ranks that a job may get. None spans two machines."""
    return {
        size: [own[k : k + size] for own in machines for k in range(0, len(own) - size + 1, size)]
        for size in _SIZES
        if size <= min(most_ranks, len(machines[0]))
    }


def estimate_gain(n_ranks: int) -> float:
    """Return how much faster an expensive local potential is if some ranks share its box."""
    return float(n_ranks**_GAIN_POWER)


def choose_ranks_per_job(layouts: Mapping[int, Layout], n_jobs: int) -> int:
    """Return the ranks for each of some equal jobs with which all of them end soonest."""
    return min(layouts, key=lambda n: math.ceil(n_jobs / len(layouts[n])) / estimate_gain(n))


def check_ranks(file: InputFile[Any], n_ranks: int) -> None:
    """Raise `QuorumError` unless the `ranks_per_job` of a run file divide a number of ranks."""
    size = file.settings.potential.ranks_per_job
    if size != "auto" and n_ranks % size:
        text = (
            f"ranks_per_job: {size} does not divide the {n_ranks} ranks; "
            f'start a multiple of {size} ranks, or give ranks_per_job = "auto"'
        )
        raise file.error("potential", text)


def lay_out(file: InputFile[Any], world: Any, most_ranks: int) -> dict[int, Layout]:
    """Return the layouts that a run file allows, by their ranks per job; all ranks call this."""
    size = file.settings.potential.ranks_per_job
    if size == "auto":
        return list_layouts(list_machines(world), most_ranks)
    check_ranks(file, world.size)
    return {size: [range(k, k + size) for k in range(0, world.size, size)]}


class Groups:
    """The ranks of `world` in groups that each run one job at a time, with the output folder made.

    Args:
        files: digests of the files that this rank has read; all ranks must have the same.
        began: start of the batch job, by time.monotonic; by default now.
        most_ranks: of one job, if [potential] has ranks_per_job = "auto".

    Attributes:
        layouts: the ranks of the groups, for each number of ranks that a job may get.
        number: of this rank's group. A rank that is left over has the number of groups.
    """

    def __init__(
        self,
        file: InputFile[Any],
        world: Any,
        files: Mapping[str, str],
        began: float | None,
        most_ranks: int = 1,
    ) -> None:
        self.world = world
        self.stop = Stop(duration_s("time_limit", file.settings.output.time_limit), began)
        self.slowest_s = 0.0  # longest time between two looks at the clock
        same_files(world, files)
        self.layouts = lay_out(file, world, most_ranks)
        self._communicators: dict[int, Any] = {}  # by the ranks of a job
        self.regroup(min(self.layouts))
        with writing(file.folder, f"give another [output] folder in {file.path}"):
            file.folder.mkdir(parents=True, exist_ok=True)

    def regroup(self, ranks_per_job: int) -> None:
        """Take one of the layouts; all ranks call this."""
        groups = self.layouts[ranks_per_job]
        world = self.world
        self.n_groups = len(groups)
        self.number = next((k for k, own in enumerate(groups) if world.rank in own), len(groups))
        if ranks_per_job not in self._communicators:
            group = world.Split(self.number, world.rank) if world.size > 1 else world
            self._communicators[ranks_per_job] = group
        self.group = self._communicators[ranks_per_job]
        self.root = self.group.rank == 0

    def share(self, jobs: Sequence[Job], run: Callable[[Job], bool]) -> bool:
        """Deal jobs out in turns and run them; False on all ranks if one of them was stopped."""
        is_left_over = self.number == self.n_groups
        return self.run_own(() if is_left_over else jobs[self.number :: self.n_groups], run)

    def run_own(self, jobs: Sequence[Job], run: Callable[[Job], bool]) -> bool:
        """Run the jobs of this group and wait for the others; False on all if one was stopped."""
        finished = all(run(job) for job in jobs)
        wait_for_all(self.world)
        return bool(self.world.allreduce(int(not finished)) == 0)

    def must_stop(self, since: float) -> bool:
        """True after a signal, or if only the time for a checkpoint is left.

        `since` is when the last stretch of dynamics began, by time.monotonic.
        """
        self.slowest_s = max(self.slowest_s, time.monotonic() - since)
        return self.stop.due(self.group, 3 * self.slowest_s + 5.0)
