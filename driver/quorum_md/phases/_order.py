"""Signs that a run has left its phase, from its density waves and the sites of its atoms.

The amplitude of a wave is |Σ exp(i k·r)| / N, in scaled coordinates, and S = N amplitude².
"""

from __future__ import annotations

import itertools
from functools import partial
from typing import Any, Literal

import numpy as np
from ase import Atoms

from .._reasons import Kind, Reason, as_reason
from ..arrays import Array
from ..errors import QuorumError
from ._input import PhaseTable
from ._system import Phase

_REACH = 9.0  # of the wave vectors, in ρ^(1/3)
_STRONG, _ABSENT = 0.4, 0.02  # amplitudes of the ideal crystal
_LEFT = 0.3  # least part of a strong amplitude; sound crystals keep 0.6 and more
_FROZEN = 45.0  # largest S of a melt in one frame; sound ones reach 30
_FROZEN_AMPLITUDE = 0.6  # the same for boxes so small that no wave can reach that S
_NEW_PEAK = 20.0  # largest S of a crystal's mean density where its sites have no peak
_DEMIXED = 0.15  # largest S/N of the composition, over x (1 − x); two slabs have 0.4
_ORDERED = 15.0  # largest S of the composition over x (1 − x), for any wave in the mean over a run
_SHAPE = 1.25  # largest ratio of two principal stretches; Bain's path from fcc to bcc has 1.41
_STRAY = 0.6  # largest distance of an atom from its site, in ρ^(−1/3)
_FLOW = 0.25  # least mean square displacement of a melt, in ρ^(−2/3)
_GROWTH = 1.6  # largest change of the volume within a run, as a factor
_SWELLING = 1.15  # the same between the first and the last quarter of its rows

Change = Reason | Literal[""]  # how a run has left its phase; "" if it has not
_change = partial(Reason, level="invalid")
MELTS, FREEZES = _change(Kind.MELTS, "it melts"), _change(Kind.FREEZES, "it freezes")
BOILS, COLLAPSES = _change(Kind.BOILS, "it boils"), _change(Kind.COLLAPSES, "it collapses")
LOSES_PEAKS = _change(Kind.TRANSFORMS, "it loses some of its Bragg peaks")
GAINS_PEAKS = _change(Kind.TRANSFORMS, "it gets new Bragg peaks")
SHEARS = _change(Kind.TRANSFORMS, "its cell changes shape")
LEAVES_SITES = _change(Kind.LEAVES_SITES, "its atoms leave their sites")
DOES_NOT_FLOW = _change(Kind.DOES_NOT_FLOW, "it does not flow")
BREAKS = _change(Kind.BREAKS_MOLECULE, "it breaks a molecule")
SEPARATES = _change(Kind.ORDERS, "it separates into two compositions")
ORDERS = _change(Kind.ORDERS, "its elements order or gather")
STICKS = _change(Kind.STICKS, "atoms that met in the reference fluid stick together")
AGAINST_STICKING = "take `quorum pin`, or fit the model to disordered melts too"


class PhaseChanged(Exception):
    """A run has left its phase; the argument is the `Change`."""


def change_by(error: PhaseChanged | QuorumError) -> Reason:
    """The change for which an exception has ended a run."""
    if isinstance(error, PhaseChanged):
        return as_reason(error.args[0])
    return _change(Kind.RUN_FAILS, f"its run fails ({error})")


class Watch:
    """Looks at the frames of one run. Its methods return how the phase has changed, or "".

    Args:
        sites: (N, 3) scaled sites of a crystal; by default the ideal ones.
    """

    def __init__(self, phase: Phase, cell_A: Array, sites: Array | None = None) -> None:
        self._phase, self._n_atoms = phase, phase.n_atoms
        self._volume_A3 = np.linalg.det(cell_A)
        self._numbers = wave_numbers(phase.atoms, _REACH).astype(int)
        ideal = phase.atoms.get_scaled_positions(wrap=False)
        self._ideal = np.abs(self._waves(ideal))
        self._sites = ideal if sites is None else sites
        self._centre = np.zeros(3)
        self._sum_of_waves, self._n_looks = np.zeros(len(self._numbers), dtype=complex), 0
        self._sum_of_order = np.zeros(len(self._numbers))  # S/N of the composition, over x (1 − x)
        self.has_strays = False  # an atom of a crystal was seen far from its site

    @classmethod
    def of_crystal(cls, atoms: Atoms) -> Watch:
        """The watch of any box of ideal sites."""
        return cls(Phase("", PhaseTable(file="-"), atoms, atoms, "all", {}), atoms.cell.array)

    def _waves(self, scaled: Array, weights: Any = 1.0) -> Any:
        """Complex amplitudes of all wave vectors, as products of those along the three edges."""
        reach = np.abs(self._numbers).max(axis=0)
        x, y, z = (
            np.exp(2j * np.pi * np.outer(np.arange(-n, n + 1), column))
            for n, column in zip(reach, scaled.T, strict=True)
        )
        sums = np.array([(row * weights * y) @ z.T for row in x[reach[0] :]])
        return sums[tuple((self._numbers + reach * [0, 1, 1]).T)] / self._n_atoms

    def of_bonds(self, scaled: Array, cell_A: Array) -> Change:
        """A broken molecule; a phase of atoms has none."""
        return ""

    def order_of(self, scaled: Array, cell_A: Array) -> Any:
        """The order of the atoms in which those of a crystal belong to their sites."""
        return slice(None)

    def displacements(self, scaled: Array, cell_A: Array) -> Array:
        """(N, 3) scaled displacements of a crystal's atoms from their sites, less their mean."""
        steps = scaled - self._sites - self._centre
        steps -= steps.round()
        self._centre = self._centre + steps.mean(axis=0)
        steps -= steps.mean(axis=0)
        farthest_A = np.linalg.norm(steps @ cell_A, axis=1).max()
        self.has_strays |= bool(farthest_A > _STRAY * self._spacing_A(cell_A))
        return steps

    def _spacing_A(self, cell_A: Array) -> float:
        return float(np.linalg.det(cell_A) / self._n_atoms) ** (1 / 3)

    def of_volume(self, cell_A: Array, is_settled: bool = True) -> Change:
        """A melt begins loosely packed, and may shrink by any factor until it has settled."""
        growth = np.linalg.det(cell_A) / self._volume_A3
        if growth > _GROWTH:
            return BOILS
        may_shrink = self._phase.is_melt and not is_settled
        return COLLAPSES if growth < 1 / _GROWTH and not may_shrink else ""

    def of_drift(self, volumes_A3: Array) -> Change:
        """A bubble that has begun to grow within a block."""
        first, *_, last = np.array_split(volumes_A3, 4)
        return BOILS if last.mean() > _SWELLING * first.mean() else ""

    def of_frame(self, scaled: Array, cell_A: Array, is_second: Any = None) -> Change:
        """`is_second` (N,) marks the atoms of the second element of a solution."""
        if is_second is not None and 0 < (x := is_second.mean()) < 1:
            longest = np.abs(self._numbers).sum(axis=1) == 1
            order = np.abs(self._waves(scaled, is_second - x)) ** 2 / (x * (1 - x))
            self._sum_of_order += order
            if order[longest].max() > max(_DEMIXED, 12 / self._n_atoms):
                return SEPARATES
        waves = self._waves(scaled)
        if self._phase.is_melt:
            limit = min((_FROZEN / self._n_atoms) ** 0.5, _FROZEN_AMPLITUDE)
            return FREEZES if np.abs(waves).max() > limit else ""
        self._sum_of_waves += waves * np.exp(-2j * np.pi * self._numbers @ self._centre)
        self._n_looks += 1
        strong = self._ideal > min(_STRONG, 0.7 * self._ideal.max())
        left = np.abs(waves[strong]) / self._ideal[strong]
        if left.min() < _LEFT:
            return MELTS if left.max() < 2 * _LEFT else LOSES_PEAKS
        stretches = np.linalg.svd(np.linalg.solve(self._phase.atoms.cell.array, cell_A))[1]
        return SHEARS if stretches[0] > _SHAPE * stretches[2] else ""

    def of_mean_density(self) -> Change:
        """Peaks that the sites of a crystal lack, in the mean over all frames so far."""
        if self._n_atoms * self._sum_of_order.max() > _ORDERED * self._n_looks > 0:
            return ORDERS
        amplitudes = np.abs(self._sum_of_waves[self._ideal < _ABSENT]) / max(self._n_looks, 1)
        has_new = self._n_atoms * amplitudes.max(initial=0.0) ** 2 > _NEW_PEAK
        return GAINS_PEAKS if has_new else ""

    def of_flow(self, travelled: Array, cell_A: Array) -> Change:
        """`travelled` (N, 3) are the scaled displacements of a melt's atoms over the run."""
        square_A2 = ((travelled @ cell_A).var(axis=0)).sum()
        return DOES_NOT_FLOW if square_A2 < _FLOW * self._spacing_A(cell_A) ** 2 else ""


def wave_numbers(atoms: Atoms, reach: float) -> Array:
    """Miller indices (n, 3) of all wave vectors up to |k| = reach ρ^(1/3), one of each pair ±k."""
    largest = reach * (len(atoms) / atoms.get_volume()) ** (1 / 3) / (2 * np.pi)
    spans = [range(-int(n), int(n) + 1) for n in largest * atoms.cell.lengths()]
    numbers = np.array([n for n in itertools.product(*spans) if n > (0, 0, 0)]).reshape(-1, 3)
    return numbers[np.linalg.norm(numbers @ atoms.cell.reciprocal(), axis=1) < largest]
