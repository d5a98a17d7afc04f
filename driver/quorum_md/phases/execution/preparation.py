"""The work before the first job of a run file: its search, and the trial of its phases."""

from __future__ import annotations

import contextlib
import operator
import tempfile
from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path
from typing import Any

from ...base.checks import duration_s
from ...base.files import Stop
from ...base.progress_log import listening
from ...base.rank_groups import split_alone
from ...base.team import Team
from ...lammps.potential import ForceField
from ..blocks.store import Store
from ..output.links import describe_refit
from ..output.report import describe, list_box_warnings
from ..planning.ranges import first_range
from ..sampling.box import JobContext
from ..sampling.checks import COLDEST_K
from ..sampling.potential import read_potential
from ..search.by_potential import search_with_potential
from ..search.search import add_found_phases, kept_search
from ..system.choices import Choices, read_choices
from ..system.facts import FACTS
from ..system.input import PhasesFile, Ranks, read_phases
from ..system.system import System, system_with
from .cost import describe_cost, estimate_cost
from .ranks import describe_needed_ranks
from .runner import JobRunner, LammpsRunner

KnownFacts = dict[Path, dict[str, Any]]  # by folder


def describe_input(path: str, world: Any, ranks: Ranks | None = None) -> list[str]:
    """Try the phases of a run file, and return lines on their boxes; raises `QuorumError`.

    `ranks` replaces those of its [run].
    """
    file = read_phases(path)
    asked = world.size if world.size > 1 else ranks or file.settings.run.ranks
    needed_ranks = describe_needed_ranks(file, asked)
    alone = split_alone(world)
    if world.rank > 0:
        return []
    lines: list[str] = []
    search = kept_search(file)
    with tempfile.TemporaryDirectory(prefix="quorum-") as folder:
        if search is None or search.doubts:  # a check writes nothing
            output = replace(file.settings.output, folder=folder)
            file = replace(file, settings=replace(file.settings, output=output))
        with listening(lines.append):
            file = find_phases(file, alone)
        system, potential, facts = checked(LammpsRunner(), file, read_choices(file.folder), alone)
    has_runs = any(file.folder.glob(f"*/{FACTS}"))
    progress = f"{file.folder} has runs, which are kept; `--status` tells what is left"
    return [
        *lines,
        *describe(system, facts, has_runs),
        progress if has_runs else describe_cost(estimate_cost(system, potential, facts)),
        *needed_ranks,
        *describe_refit(system),
        *potential.describe_files(),
        *list_box_warnings(system),
    ]


def find_phases(file: PhasesFile, world: Any, began: float | None = None) -> PhasesFile:
    """Return a run file with the phases of its search, which all ranks share if it is needed.

    If the start of the batch job is given, by time.monotonic, the search raises `OutOfTime` after
    a signal or at the time limit.
    """
    if not file.settings.search.formula:
        return file
    limit_s = duration_s("time_limit", file.settings.output.time_limit)
    stop = None if began is None else Stop(limit_s, began)
    search = search_with_potential(file, world, stop)
    found = Team(world, None).lead(lambda: add_found_phases(search).settings)
    return replace(file, settings=found)


def checked(
    runner: JobRunner,
    file: PhasesFile,
    choices: Choices,
    world: Any,
    known: KnownFacts | None = None,
) -> tuple[System, ForceField, dict[str, dict[str, Any]]]:
    """The phases of a run file, its potential, and their facts by `check`; raises `QuorumError`.

    If there is no range yet, they get a first one.
    """
    known = {} if known is None else known
    system = system_with(file, choices)
    potential = read_potential(system.file)
    with contextlib.chdir(file.root):
        facts = check(runner, system, potential, world, known)
    if system.finds_range and not choices.middles_K:
        return checked(runner, file, first_range(system, facts), world, known)
    return system, potential, facts


def check(
    runner: JobRunner,
    system: System,
    potential: ForceField,
    world: Any,
    known: KnownFacts,
) -> dict[str, dict[str, Any]]:
    """Try every phase in the folder of the run file; returns their facts by name.

    The ranks share the phases, and all of them raise `QuorumError`. `known` keeps the facts of one
    potential between calls.
    """
    alone = split_alone(world)
    stores = {phase.name: Store(system, phase) for phase in system.phases}

    def check_phase(name: str) -> dict[str, Any]:
        return runner.check_phase(JobContext(system, potential, stores[name], alone))

    def lead() -> dict[str, dict[str, Any]]:
        for store in stores.values():
            store.facts(system.fixed(potential, store.phase))
        new = [
            name for name, store in stores.items() if not _is_tried(known.get(store.path), system)
        ]
        for name, facts in zip(new, team.share(operator.call, new), strict=True):
            known[stores[name].path] = facts
        return {
            name: {key: fact for key, fact in known[store.path].items() if key != COLDEST_K}
            for name, store in stores.items()
        }

    team = Team(world, check_phase)
    return team.lead(lead)


def _is_tried(facts: Mapping[str, Any] | None, system: System) -> bool:
    """Return whether the facts of a phase, if it has any, also hold in the present range."""
    return facts is not None and facts.get(COLDEST_K, 0.0) <= system.temperatures_K[0]
