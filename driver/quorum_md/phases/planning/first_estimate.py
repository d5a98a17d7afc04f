"""A first melting point from one state of each phase, before a guessed range is run whole.

These states and their anchors are needed anyway if the guess is right.
"""

from __future__ import annotations

from collections.abc import Sequence

import numpy as np

from ...base.arrays import Array
from ...diagram.boundaries.continuation import compute_thermal_bend_eV
from ...diagram.combination import LinearCombination
from ...diagram.surface import TEMPERATURE
from ..fit.free_energy import fit_phase
from ..fit.phase_runs import LONGEST_SEARCH, PhaseRuns
from ..system.system import System
from .jobs import Job, first_anchor_job, first_jobs

_HEAT_CAPACITY_K = 3.4  # of a hot crystal or a melt, in k per atom


def needs_estimate(system: System, all_runs: Sequence[PhaseRuns]) -> bool:
    """Return whether a run is to find a melting point, and has just begun in its first range."""
    is_first_range = system.finds_range and len(system.choices.middles_K) == 1
    has_both = {runs.phase.is_melt for runs in all_runs} == {True, False}
    is_early = all(runs.lacking_states and len(runs.states) < 2 for runs in all_runs)
    return is_first_range and has_both and is_early and not system.axis


def plan_estimate(all_runs: Sequence[PhaseRuns]) -> list[Job]:
    """Return jobs for the coldest state of crystals and the hottest of melts, then for anchors."""
    if new := [runs for runs in all_runs if not runs.steps]:
        return [first_jobs(runs)[-1] for runs in new]
    usable = [(runs, state) for runs in all_runs for state in runs.states if runs.may_anchor(state)]
    if not _are_enough(all_runs, [runs for runs, _ in usable]):
        return []
    return [first_anchor_job(runs, state) for runs, state in usable if not runs.anchors]


def _are_enough(all_runs: Sequence[PhaseRuns], some: Sequence[PhaseRuns]) -> bool:
    """Return whether some phases include a crystal, and all that are not optional."""
    has_crystal = not all(runs.phase.is_melt for runs in some)
    return has_crystal and all(runs in some or runs.phase.table.optional for runs in all_runs)


def estimate_melting_K(all_runs: Sequence[PhaseRuns]) -> float | None:
    """Return the temperature above which a melt should be stable, if the anchors tell it."""
    if not _are_enough(all_runs, [runs for runs in all_runs if runs.anchors]):
        return None
    all_runs = [runs for runs in all_runs if runs.anchors]
    low_K, high_K = all_runs[0].system.temperatures_K
    kelvins = np.geomspace(low_K / LONGEST_SEARCH, high_K * LONGEST_SEARCH, 500)
    lowest = np.argmin([_extrapolate_eV(runs, kelvins) for runs in all_runs], axis=0)
    is_molten = np.array([runs.phase.is_melt for runs in all_runs])[lowest]
    return float(kelvins[is_molten.argmax()]) if is_molten[-1] and not is_molten[0] else None


def _extrapolate_eV(runs: PhaseRuns, kelvins: Array) -> Array:
    """Return g from the one state of a phase, with a usual heat capacity.

    `continue_phase` would follow the polynomial to the next rungs, which one state leaves open.
    """
    fit = fit_phase(runs, runs.store.facts({})["masses_Da"])
    assert fit is not None
    (state,) = runs.states
    kelvin = state.temperature_K
    known = LinearCombination.at(fit.free_energy, np.tile(state, (len(kelvins), 1)))
    tangent_eV = known.follow_tangent(TEMPERATURE, kelvins - kelvin).value
    return tangent_eV + _HEAT_CAPACITY_K * compute_thermal_bend_eV(kelvins, (kelvin, kelvin))
