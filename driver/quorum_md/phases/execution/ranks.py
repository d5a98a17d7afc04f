"""The MPI ranks that `quorum phases` starts by itself."""

from __future__ import annotations

from typing import Any

from ...base.cores import find_rank_limit
from ...base.launch import settle_ranks
from ...base.progress_log import logger
from ...base.rank_groups import check_ranks
from ...base.run_file import InputFile
from ...lammps import plugin
from ..planning.spread import useful_ranks
from ..sampling.potential import read_potential
from ..search.by_potential import prepare_search
from ..search.search import read_system
from ..system.input import Ranks, read_phases


def choose_ranks(path: str, given: Ranks | None) -> int:
    """Return the ranks for a run file with a potential; `given` replaces those of its [run]."""
    file = read_phases(path)
    settings = file.settings

    def count_useful() -> int:
        if settings.search.formula:  # its crystals need as many as its melt
            return 2 * useful_ranks(prepare_search(file).system)
        return useful_ranks(read_system(path))

    asked = given or settings.run.ranks
    if asked != "auto":
        check_ranks(file, asked)
    per_job = settings.potential.ranks_per_job
    n_ranks = settle_ranks(asked, count_useful, 1 if per_job == "auto" else per_job)
    if n_ranks > 1:
        if plugin.describe_outdated() and _needs_plugin(path):  # none of the ranks would build it
            plugin.renew()
        logger.info(f"starting {n_ranks} MPI ranks")
    return n_ranks


def describe_needed_ranks(file: InputFile[Any], asked: Ranks) -> list[str]:
    """Return a line if one rank is too few; raises `QuorumError` if several do not fit the jobs.

    A check on one rank may precede a run under mpiexec.
    """
    per_job = file.settings.potential.ranks_per_job
    if asked == 1 and per_job not in (1, "auto"):
        return [f'the run needs a multiple of {per_job} ranks, by mpiexec or by ranks = "auto"']
    if asked != "auto":
        check_ranks(file, asked)
    return []


def _needs_plugin(path: str) -> bool:
    file = read_phases(path)
    system = prepare_search(file).system if file.settings.search.formula else read_system(path)
    return read_potential(system.file).has_model


def describe_idle_cores(file: InputFile[Any]) -> str:
    """Return a sentence for the first start of a folder on one of several cores; else ""."""
    if file.settings.run.ranks != 1 or file.folder.exists() or (n := find_rank_limit().number) == 1:
        return ""
    return f'the free energies use one of {n} cores; for more, give ranks = "auto" in [run]'
