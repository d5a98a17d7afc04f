"""The members of a run: their kind, as engines state it, and copies among them."""

from dataclasses import replace

import numpy as np

from ..averages.members import MIRROR, describe_copies, find_originals
from ..base.arrays import Array
from ..errors import warn
from .run import Run

# --------------------------------------------------------------------------------------------------
# Drop members that are copies of others, since they would shrink the model error.

_FEWEST_FRAMES = 20  # in fewer, rounded energies may be equal by chance
_MOST_FRAMES = 200


def drop_copies(run: Run) -> Run:
    """Return a run in which equal members count once, unless all are equal."""
    n_frames, n_members = run.energies_eV.shape
    if n_frames < _FEWEST_FRAMES or n_members < 3:
        return run
    originals = find_originals(run.energies_eV[:: 1 + n_frames // _MOST_FRAMES])
    kept, counts = np.unique(originals, return_counts=True)
    if len(kept) in (1, n_members):
        return run
    warn(f"{run.table.path}: {describe_copies(originals, run.potentials)}")
    if isinstance(run.reference, int):
        run = replace(run, reference=kept.tolist().index(originals[run.reference]))
    elif isinstance(run.reference, str) and np.ptp(counts):
        mean_eV = run.energies_eV.mean(axis=1)
        run = replace(run, reference=mean_eV, reference_name="mean with copies")
    columns = [
        replace(x, values=x.values[:, kept])
        if x.committee == "paired" and x.values.shape[1] == n_members
        else x
        for x in run.table.columns
    ]
    return replace(
        run,
        table=replace(run.table, columns=columns),
        energies_eV=run.energies_eV[:, kept],
        potentials=run.potentials and tuple(run.potentials[k] for k in kept),
    )


# --------------------------------------------------------------------------------------------------
# The line with which engines state the kind of their members, and its use by the readers.
#
# Averages know linear members by a relation between their energies (`averages.members`).
# The rounding of a large system's energies hides it, so readers restore it if the kind is stated.

STATEMENT = "quorum: kind of members: "  # pair_style quorum prints the same words
ALL_WEIGHTS = "from all weights"
ONE_DRIVES = "models, of which one drives"
_SINGLE_PRECISION = 3e-7  # relative error of an energy
_NEGLIGIBLE = 1e-3  # rounding over the change of a member's deviation from frame to frame


def restore_linear_relation(energies_eV: Array, last_digit_eV: float) -> Array:
    """Restore the linear relation that identifies linear members, where rounding has blurred it.

    Args:
        energies_eV: Member energies as they were printed, shape (n, K).
        last_digit_eV: Size of the last printed digit.

    Returns:
        The nearest energies (n, K) that obey the relation, with the same mean in each frame. They
        are unchanged if the difference is negligible, or if rounding does not explain it, as for a
        subset of the members or for members of several fits.
    """
    n_frames, n_members = energies_eV.shape
    if n_members < 4 or n_frames < 2 or not np.isfinite(energies_eV).all():
        return energies_eV
    normal = np.zeros(n_members)
    normal[:2] = -MIRROR, 1.0
    normal -= normal.mean()
    deviations_eV = energies_eV - energies_eV.mean(axis=1, keepdims=True)
    misses_eV = deviations_eV @ normal
    rounding_eV = last_digit_eV / 2 + _SINGLE_PRECISION * np.abs(energies_eV).max()
    is_rounding = np.abs(misses_eV).max() <= np.abs(normal).sum() * rounding_eV
    change_eV = np.median(np.abs(np.diff(deviations_eV[:, 0])))
    if not is_rounding or misses_eV.std() <= _NEGLIGIBLE * change_eV:
        return energies_eV
    return np.asarray(energies_eV - np.outer(misses_eV, normal / (normal @ normal)))
