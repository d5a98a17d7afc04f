"""Members of a committee that are copies of each other."""

from collections.abc import Sequence

import numpy as np

from ..arrays import Array

_SINGLE_PRECISION = 3e-7  # of single precision, relative to the largest value
_OF_SPREAD = 1e-3  # largest difference of copies, relative to the range of all members
_EXACT = 1e-12


def find_originals(values: Array, rounding: float = _SINGLE_PRECISION) -> list[int]:
    """Return for each member the first one that has its values (n, K), which may be itself."""
    size = np.abs(values).max()
    limit = min(rounding * size, _OF_SPREAD * np.ptp(values, axis=1).max()) + _EXACT * size
    originals: list[int] = []
    for member, own in enumerate(values.T):
        equals = np.flatnonzero(np.abs(values[:, :member].T - own).max(axis=1) <= limit)
        originals.append(originals[equals[0]] if len(equals) else member)
    return originals


def describe_copies(originals: Sequence[int], names: Sequence[str] = ()) -> str:
    """Return a sentence on the copies in the result of `find_originals`, or "" without any."""
    names = names or [f"member {k}" for k in range(len(originals))]
    pairs = [f"{names[k]} equals {names[x]}" for k, x in enumerate(originals) if x != k]
    if not pairs:
        return ""
    listed = ", ".join(pairs if len(pairs) <= 4 else [*pairs[:3], "…"])
    counts = f"{len(originals)} members count as {len({*originals})}"
    return f"{listed}, so the {counts}; list each model once"
