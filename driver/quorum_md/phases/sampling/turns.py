"""The steps at which the separate members of a model take turns, in place of their mean."""

from __future__ import annotations

from ...lammps.members import IN_TURNS, IN_TURNS_BUT_LAST
from .box import JobContext


def list_turn_commands(context: JobContext, is_last_read: bool = False) -> list[str]:
    """Return the commands for the next runs; with `is_last_read`, the mean has their last steps.

    There are none for a longer time step than the default. The turns would resonate with vibrations
    from ω Δt = 0.6 on, which is three times the default for the rms frequency.
    """
    if context.system.file.settings.run.timestep_factor > 1:
        return []
    return [IN_TURNS_BUT_LAST if is_last_read else IN_TURNS]
