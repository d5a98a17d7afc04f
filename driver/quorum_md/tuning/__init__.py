"""A committee that also meets measured values, by the least change of its last layer.

The energy is linear in that layer: δU = δw·h, with h the hidden units summed over the atoms. To
first order a target is then a linear condition on δw, whose coefficients come from frames of
finished runs (`responses`). Of all δw that meet the conditions, the one that changes the forces
least is taken (`least_change`). Transitions are confirmed, and corrected, by new runs.
"""

from .results import ForceChange, Tuned, Tuning
from .workflow import tune

__all__ = ["ForceChange", "Tuned", "Tuning", "tune"]
