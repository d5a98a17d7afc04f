"""States of a solid solution that unstable fractions cut off from all its reference states."""

from __future__ import annotations

import numpy as np

from ...diagram.surface import Stencil
from ...units import thermal_energy_eV
from ..fit.free_energy import PhaseFit
from ..system.grid import State
from .jobs import Job, complete_short_states, first_anchor_job

_STRANDED_KT = 0.5  # error of a free energy; that of a connected state is below 0.05


def list_stranded_states(fit: PhaseFit) -> list[State]:
    """Return the states at which a disordered crystal has lasted, but has no usable free energy."""
    phase = fit.runs.phase
    if not phase.is_solution or phase.is_melt or phase.has_own_sites:
        return []
    surface = fit.free_energy.fit
    return [
        state
        for state, means in fit.runs.states.items()
        if np.sqrt(surface.variance(Stencil.at(means.state))[0])
        > _STRANDED_KT * thermal_energy_eV(state.temperature_K)
    ]


def plan_stranded_states(fit: PhaseFit) -> list[Job]:
    """Return the jobs that show whether stranded states last, and then an anchor among them."""
    runs = fit.runs
    states = list_stranded_states(fit)
    if jobs := [job for job in complete_short_states(runs) if job.state in states]:
        return jobs
    untried = [state for state in runs.list_references(states) if state not in runs.anchors]
    return [first_anchor_job(runs, state) for state in untried[:1]]
