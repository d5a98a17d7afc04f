"""The terms that lead from the whole numbers of atoms in a box to the formula of an alloy."""

from __future__ import annotations

import numpy as np

from ...diagram.surface import Surface, fit_values
from .phase_runs import PhaseRuns

ROUNDING, BIAS = "rounding", "bias of the rounding"  # names among the terms of a free energy
# The mean of a forward and a backward change of element is exact for Gaussian energies. This part
# of the energy that the two lose is taken for its bias.
_BIAS_PART = 0.2


def rounding_terms(runs: PhaseRuns) -> dict[str, Surface]:
    """The terms of a phase by name; none if its box has the fractions of its formula."""
    if not runs.phase.transmutations:
        return {}
    parts, rows = np.array([part for *_, part in runs.phase.transmutations]), []
    for state in runs.states:
        blocks = runs.store.blocks("state", state)
        for found in (
            block["transmutations_eV"] for block in blocks if "transmutations_eV" in block
        ):
            (there_eV, back_eV), variances = np.transpose(found)
            lost_eV = np.linalg.norm(parts * (there_eV + back_eV) / 2)
            value_eV, variance = parts @ (there_eV - back_eV) / 2, parts**2 @ variances.sum(0) / 4
            rows.append([*state, value_eV, variance, lost_eV])
    table = np.array(rows)
    values_eV, variances, losses_eV = table[:, 3:].T
    # one variance for all, as that of a few atoms is noisy
    rounding = fit_values(table[:, :3], values_eV, np.full(len(rows), variances.mean()))
    bias = Surface.constant(0.0, _BIAS_PART * losses_eV.mean())
    return {ROUNDING: rounding, BIAS: bias}
