"""The MPI ranks that `quorum phases` starts by itself."""

from __future__ import annotations

from typing import Any

from .._parsing.toml_input import InputFile
from .._processes.cores import count_allowed_ranks
from ._input import Ranks, read_phases
from ._search.by_potential import prepare_search
from ._spread import useful_ranks
from ._system import read_system


def choose_ranks(path: str, given: Ranks | None = None) -> int:
    """Return the ranks for a run file with a potential; `given` replaces those of its [run]."""
    file = read_phases(path)
    ranks = given or file.settings.run.ranks
    if ranks != "auto":
        return ranks
    n_ranks = count_allowed_ranks()
    if n_ranks > 1 and file.settings.search.formula:  # its crystals need as many as its melt
        n_ranks = min(n_ranks, 2 * useful_ranks(prepare_search(file).system))
    elif n_ranks > 1:
        n_ranks = min(n_ranks, useful_ranks(read_system(path)))
    per_job = file.settings.potential.ranks_per_job
    return per_job * max(n_ranks // per_job, 1)


def describe_idle_cores(file: InputFile[Any]) -> str:
    """Return a sentence for the first start of a folder on one of several cores; else ""."""
    if file.settings.run.ranks != 1 or file.folder.exists() or (n := count_allowed_ranks()) == 1:
        return ""
    return f'the free energies use one of {n} cores; for more, give ranks = "auto" in [run]'
