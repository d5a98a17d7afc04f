"""The test of whether a candidate is still the given crystal, by its weakest reflection."""

from __future__ import annotations

from typing import NamedTuple

import numpy as np

from ...base.arrays import Array, Integers
from ...lammps.stability import LOSES_PEAKS, MELTS, Change
from ...structures.density_waves import REACH, amplitudes_of, wave_numbers
from ..system.phase import Phase

_VISIBLE = 0.3  # least amplitude of a reflection that is followed; ω differs from bcc by 1/3
# The least part of it that a sound crystal keeps. Of 177 metals near their solidus, 33 kept at
# most 0.08, and all others at least 0.36.
_KEPT = 0.25
_FIRM = 0.5  # part that some short wave keeps, unless the atoms have left their sites
_WINDOW = 20  # frames


class _Sublattice(NamedTuple):
    atoms: Integers
    numbers: Integers  # (n, 3) Miller indices in the box
    amplitudes: Array  # (n,) of the given sites
    is_short: Array  # (n,)


class Reflections:
    """Follows the Bragg amplitudes of the mean density, which do not depend on who is where.

    Each element has its own, except for those that may change places. An element that flows
    through the others, as in an ionic conductor, is not judged.
    """

    def __init__(self, phase: Phase) -> None:
        box = phase.atoms
        numbers = wave_numbers(box, REACH).astype(int)
        squares = np.square(numbers @ box.cell.reciprocal()).sum(axis=1)
        groups = phase.alloy.groups if phase.alloy else [phase.axis]
        mixing = {element for group in groups for element in group}
        kinds = np.array(["" if symbol in mixing else symbol for symbol in box.symbols])
        self._sublattices = []
        for kind in np.unique(kinds):
            atoms = np.flatnonzero(kinds == kind)
            ideal = np.abs(amplitudes_of(numbers, box.get_scaled_positions()[atoms]))
            is_visible = ideal > min(_VISIBLE, 0.6 * ideal.max())
            is_short = squares[is_visible] > 0.51 * squares[is_visible].max()
            own = _Sublattice(atoms, numbers[is_visible], ideal[is_visible], is_short)
            self._sublattices.append(own)
        self._frames: list[Array] = []

    def judge(self, scaled: Array) -> Change:
        """Take the next frame, and return the change that a whole window of frames shows."""
        self._frames.append(scaled)
        if len(self._frames) < _WINDOW:
            return ""
        kept = self.measure_kept(np.array(self._frames))
        self._frames = []
        if kept.min() > _KEPT:
            return ""
        return MELTS if kept.max() < _FIRM else LOSES_PEAKS

    def measure_kept(self, frames: Array) -> Array:
        """Return the part of each amplitude that the mean of scaled frames (n, N, 3) has kept."""
        every = []
        firm = []
        for own in self._sublattices:
            places = frames[:, own.atoms].reshape(-1, 3)
            kept = np.abs(np.exp(2j * np.pi * places @ own.numbers.T).mean(axis=0)) / own.amplitudes
            every.append(kept)
            if kept[own.is_short].max() > _FIRM:
                firm.append(kept)
        return np.concatenate(firm or every)
