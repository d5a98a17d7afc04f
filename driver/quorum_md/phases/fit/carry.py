"""Reference free energies that a model inherits from the runs of a similar, earlier model.

At a state of both runs, g of the new model minus g of the earlier one lies between the means of
their energy difference over the frames of either run (Gibbs and Bogoliubov). The middle is exact
up to the third cumulant.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence

import numpy as np
from ase import Atoms

from ...averages.timeseries import variance_of_mean
from ...base.arrays import Array
from ...units import thermal_energy_eV
from ..blocks.store import CARRIED, has_frames, unpack_frames
from ..system.grid import State
from .fitted_diagram import FittedDiagram
from .link.estimate import WIDEST_KT
from .phase_runs import PhaseRuns

_BIAS = 0.15  # of the middle of the two bounds, over half their distance

Gaps = Callable[[Sequence[Atoms]], Array]  # energies in eV of the new model minus the earlier one


def carry_free_energies(
    earlier: FittedDiagram, diagram: FittedDiagram, compute_gaps_eV: Gaps
) -> int:
    """Store the reference free energies of `earlier` in the folder of a diagram, corrected to its
    model. Returns how many are new there."""
    n_carried = 0
    for fit in (
        fit for fit in earlier.fits if fit.name in diagram.phases and not fit.free_energy.reasons
    ):
        before = fit.runs
        runs = diagram.get_runs(fit.name)
        for state in (state for state in before.anchors if _can_carry(before, runs, state)):
            (upper_eV, of_upper), (lower_eV, of_lower) = (
                _average_gap_eV(other, state, compute_gaps_eV) for other in (before, runs)
            )
            half_eV = abs(upper_eV - lower_eV) / 2
            if not half_eV < WIDEST_KT * thermal_energy_eV(state.temperature_K):
                continue
            value_eV, variance_eV2 = _combine_values_eV(before, state)
            value_eV -= before.compute_uncarried_eV(state)
            block = {
                "value_eV": value_eV + (upper_eV + lower_eV) / 2,
                "variance_eV2": variance_eV2 + (of_upper + of_lower) / 4 + (_BIAS * half_eV) ** 2,
                "change": "",
            }
            runs.store.write(CARRIED, state, 0, block)
            n_carried += 1
    return n_carried


def _can_carry(before: PhaseRuns, runs: PhaseRuns, state: State) -> bool:
    """Return whether two runs have sampled the same atoms at a state that has inherited nothing."""
    phase = runs.phase
    is_variable = phase.is_quenched or phase.has_swaps_at(state.fraction)
    if is_variable or phase.identity() != before.phase.identity():
        return False
    if state not in runs.states or state in runs.carried:
        return False
    return all(
        has_frames(other.store.blocks("state", state)[0])
        and not other.states[state].outside.finding
        for other in (before, runs)
    )


def _average_gap_eV(runs: PhaseRuns, state: State, compute_gaps_eV: Gaps) -> tuple[float, float]:
    """Return the mean gap per atom over the kept frames of a state, and its variance."""
    elements = np.array(runs.system.file.settings.potential.elements)
    structures = [
        Atoms(
            elements[frame.types - 1].tolist(),
            scaled_positions=frame.scaled,
            cell=frame.cell_A,
            pbc=True,
        )
        for frame in unpack_frames(runs.store.blocks("state", state)[0])
    ]
    gaps_eV = compute_gaps_eV(structures) / runs.phase.n_atoms
    # so few frames may hide their correlation
    least_eV2 = 2 * gaps_eV.var(ddof=1) / len(gaps_eV)
    return float(gaps_eV.mean()), max(float(variance_of_mean(gaps_eV)), float(least_eV2))


def _combine_values_eV(runs: PhaseRuns, state: State) -> tuple[float, float]:
    """Return the weighted mean of an anchor and of what it has inherited, and its variance."""
    anchor = runs.anchors[state]
    parts = [(anchor.value_eV, anchor.variance_eV2), runs.carried.get(state, (0.0, np.inf))]
    values_eV, variances_eV2 = np.transpose(parts)
    weights = 1 / variances_eV2
    return float(np.average(values_eV, weights=weights)), float(1 / weights.sum())
