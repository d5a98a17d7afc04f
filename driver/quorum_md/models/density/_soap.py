"""Adam in the eigenvectors of the covariances of a matrix gradient's rows and columns.

Features are strongly correlated, which slows down Adam by itself. Vyas et al., "SOAP: Improving
and stabilizing Shampoo using Adam", arXiv:2409.11321.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

import torch

ROTATED_MAX = 1024  # longest side of a matrix whose covariances are worth their time
EARLY_STEPS = 300
_SELDOM = 4  # after the early steps, covariances are needed only so seldom


def compute_move(slope: torch.Tensor, state: dict[str, Any]) -> torch.Tensor:
    """Return the uphill step of a tensor at a learning rate of 1, and update its `state`."""
    if not state:
        state |= {"steps": 0, "trend": torch.zeros_like(slope), "square": torch.zeros_like(slope)}
    if "mean" in state:  # a state of format 1 may have the trend outside the bases
        state["trend"] = _rotated(state.pop("mean"), state.get("bases", []))
    state["steps"] += 1
    if slope.ndim > 1 and max(slope.shape[-2:]) <= ROTATED_MAX:
        _follow_bases(slope, state)
    bases = state.get("bases", [])
    slope = _rotated(slope, bases)
    # in place and by NumPy, which is quicker for small arrays
    rotated, trend, square = (x.numpy() for x in (slope, state["trend"], state["square"]))
    trend += 0.1 * (rotated - trend)
    square += 0.01 * (rotated * rotated - square)
    size = square**0.5 * ((1 - 0.9 ** state["steps"]) / (1 - 0.99 ** state["steps"]) ** 0.5)
    # directions that have no gradient have rounding errors, which must not count
    size += 1e-4 * float(size.max()) + 1e-12
    # after a change of basis, the sizes are those of other directions
    return _rotated(torch.as_tensor(trend / size).clamp_(-1, 1), [basis.mT for basis in bases])


def _follow_bases(slope: torch.Tensor, state: dict[str, Any]) -> None:
    """Keep the mean covariances of the rows and columns of gradients (…, m, n) in ``state``, and
    their eigenvectors (…, m, m) and (…, n, n), in which the trend is. They change ever more slowly,
    and are renewed less often after the first steps."""
    steps = state["steps"]
    seldom = 1 if steps <= EARLY_STEPS else _SELDOM
    if steps % seldom:
        return
    for side, x in (("rows", slope), ("columns", slope.mT)):
        covariance = x @ x.mT
        state[side] = covariance if steps == 1 else state[side].lerp_(covariance, 0.05)
    if steps % (25 * seldom):
        return
    rows, columns = (torch.linalg.eigh(state[side]) for side in ("rows", "columns"))
    if "bases" not in state:  # sizes were those of elements, not of these directions
        product = rows[0].unsqueeze(-1) * columns[0].unsqueeze(-2)
        # an element without neighbours has no gradient
        whole = rows[0].sum(-1)[..., None, None].clamp(min=1e-30)
        state["square"] = product.clamp(min=0) / whole * (1 - 0.99**steps)
    trend = _rotated(state["trend"], [basis.mT for basis in state.get("bases", [])])
    state["bases"] = [rows[1], columns[1]]
    state["trend"] = _rotated(trend, state["bases"])


def _rotated(x: torch.Tensor, bases: Sequence[torch.Tensor]) -> torch.Tensor:
    """x (…, m, n) in the bases of its rows and columns."""
    return bases[0].mT @ x @ bases[1] if bases else x
