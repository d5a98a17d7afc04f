"""A pin.toml as an input of `quorum phases`, whose search then finds its crystal."""

from __future__ import annotations

import os
from dataclasses import fields, replace
from pathlib import Path
from typing import Any

from ..base.checks import duration_s
from ..base.files import CONTINUE, Stop, writing
from ..base.progress_log import logger
from ..base.run_file import InputFile, from_table
from ..base.team import Team
from ..lammps.potential import PotentialTable
from ..phases.search.by_potential import search_with_potential
from ..phases.search.search import add_found_phases
from ..phases.system.choices import read_choices
from ..phases.system.input import PhasesFile, PhasesInput
from ..phases.system.system import system_with
from ..structures.symmetry import idealise
from ..structures.write import write_frames
from .input import FOUND_CRYSTAL, Crystal, PinFile

_TOLERANCE_A = 0.01


def convert_to_phases(file: PinFile, folder: Path, **tables: Any) -> PhasesFile:
    """Return a run file of `quorum phases` with the potential, pressure and seed of a pin.toml.

    Args:
        folder: its output folder.
        tables: the content of further tables, or further keys of these.
    """
    settings = file.settings
    potential = settings.potential._shared()
    content: dict[str, Any] = {
        "potential": {x.name: getattr(potential, x.name) for x in fields(PotentialTable)},
        "state": {"pressure_GPa": settings.state.pressure_GPa},
        "run": {"seed": settings.run.seeds[0]},
        "output": {"folder": str(folder), "time_limit": settings.output.time_limit},
    }
    for name, keys in tables.items():
        content[name] = content.get(name, {}) | keys
    return InputFile(file.path, from_table(file.path, PhasesInput, content), file.root)


def find_crystal(file: PinFile, folder: Path, world: Any, began: float | None = None) -> PinFile:
    """Return the run file with the crystal that has the lowest enthalpy at rest for its formula.

    A file without [search] is returned as it is.

    Args:
        folder: the output folder of the search, which is skipped if its result is there.
        world: the MPI communicator, all of whose ranks share the search.
        began: the start of the batch job by `time.monotonic`, for the time limit.

    Raises:
        OutOfTime: as `phases.find_phases` does.
    """
    settings = file.settings
    if not settings.search.formula:
        return file
    path = folder.absolute() / FOUND_CRYSTAL
    if not world.bcast(path.exists()):
        of_search = convert_to_phases(file, folder, search={"formula": settings.search.formula})
        limit_s = duration_s("time_limit", settings.output.time_limit)
        search = search_with_potential(of_search, world, Stop(limit_s, began) if began else None)

        def keep_lowest() -> None:
            """Write the ordered crystal of lowest enthalpy that the search has found to `path`.

            Enthalpies are compared in whole meV; in a tie, an observed structure is preferred.
            """
            system = system_with(add_found_phases(search), read_choices(folder))
            units = {phase.name: phase.unit for phase in system.phases if not phase.is_melt}
            found = (x for x in search.relaxed if x.name in units and not x.is_random)
            lowest = min(found, key=lambda x: (round(x.height_meV), not x.is_observed))
            logger.info(f"the crystal of {lowest.formula} is {lowest.name} ({lowest.space_group})")
            with writing(folder, CONTINUE):
                write_frames(path, [idealise(units[lowest.name], _TOLERANCE_A)])

        Team(world, None).lead(keep_lowest)
    name = os.path.relpath(path, file.root)
    return replace(file, settings=replace(settings, crystal=Crystal(file=name)))
