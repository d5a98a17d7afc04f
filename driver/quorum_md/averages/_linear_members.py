"""Members that are a linear response of one model, as those of `quorum fit` are.

Such a member is the first-order change of the energy under a change of the weights, so that only
the first order of its averages is a prediction. Engines pass on nothing but energies. These
therefore carry the mark themselves: the second member deviates from the mean by `MIRROR` times what
the first does, which independent models never do.
"""

import numpy as np

from ..arrays import Array

MIRROR = -0.9  # not −1, which a symmetric committee may have by design
_MOST_DEPARTURE = 0.02  # largest departure from it, over the fluctuation of a member
_MOST_TESTED_FRAMES = 1000  # that are looked at


def marked(samples: Array) -> Array:
    """Deviations (K, P) with the mark and with the mean 0, from independent samples; K ≥ 4."""
    result = samples.copy()
    result[1] = MIRROR * result[0]
    result[2:] -= result.sum(axis=0) / (len(result) - 2)
    return result


def are_linear(member_energies_eV: Array) -> bool:
    """True if energies (n, K) have the mark."""
    n_frames, n_members = member_energies_eV.shape
    if n_members < 4 or n_frames < 4:
        return False
    energies_eV = member_energies_eV[:: 1 + n_frames // _MOST_TESTED_FRAMES]
    gaps_eV = energies_eV - energies_eV.mean(axis=1, keepdims=True)
    gaps_eV = gaps_eV - gaps_eV.mean(axis=0)
    first = gaps_eV[:, 0]
    # what does not follow the first member: if all do, any ratio may occur by chance
    others = gaps_eV - np.outer(first, first @ gaps_eV) / max(first @ first, 1e-300)
    miss = np.std(gaps_eV[:, 1] - MIRROR * first) + 1e-6 * first.std()
    return bool(miss < _MOST_DEPARTURE * min(first.std(), others.std()))
