"""A restraint that keeps a solid solution disordered beside an ordered phase.

A small box orders before the solution is saturated, as the barrier is low and the ordered variants
add entropy. The restricted ensemble leaves out the arrangements that have a superlattice peak.
"""

from __future__ import annotations

import math

from ...lammps.box import Frame
from ...lammps.stability import ORDERED, ORDERS, Change, Watch
from ..system.grid import State
from .box import Box, JobContext
from .chemistry.swaps import Swaps

_MOST_ORDER = 2 * ORDERED  # of one frame
_MOST_REJECTED = 0.3  # share of the moves, beyond which the solution is unstable
_REACH = 0.1  # in x, from the stoichiometry of a compound


def may_restrain(context: JobContext, state: State) -> bool:
    """Return whether this is a disordered crystal near a compound that the diagram has."""
    phase = context.store.phase
    if not phase.is_solution or phase.is_melt or phase.is_ordered:
        return False
    crystals = (other for other in context.system.phases if not other.is_melt)
    places = (
        crystal.stoichiometry
        for crystal in crystals
        if crystal.is_ordered or not crystal.is_solution
    )
    return any(0 < x < 1 and abs(x - state.fraction) < _REACH for x in places)


class OrderRestraint:
    """Takes back the swaps and steps that have made a wave of the composition too strong."""

    def __init__(self, box: Box, swaps: Swaps) -> None:
        atoms = box.context.store.phase.atoms
        self.box = box
        self._swaps = swaps
        self._watch = Watch(atoms, False, atoms.cell.array)
        self._frame: Frame = box.look()[0]
        self._order = math.inf
        self._rejections: list[bool] = []

    def enforce(self) -> None:
        """Accept the present frame, or return to the last one that was accepted."""
        frame = self.box.look()[0]
        order = self._watch.measure_strongest_order(self._swaps.marks(frame.types)[1])
        is_rejected = order > max(_MOST_ORDER, self._order)
        self._rejections.append(is_rejected)
        if is_rejected:
            self.box.restore_atoms(self._frame)
        else:
            self._frame = frame
            self._order = order

    def judge(self, n_moves: int) -> Change:
        """Return `ORDERS` if too many of the last moves have pressed against the restraint."""
        return ORDERS if sum(self._rejections[-n_moves:]) > _MOST_REJECTED * n_moves else ""
