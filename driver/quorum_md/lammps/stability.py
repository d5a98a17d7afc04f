"""Signs that a run has left its phase, from its density waves and the sites of its atoms.

The amplitude of a wave is |Σ exp(i k·r)| / N, in scaled coordinates, and S = N amplitude².
"""

from __future__ import annotations

import math
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, Literal

import numpy as np
from ase import Atoms

from ..averages.timeseries import block_means
from ..base.arrays import Array
from ..base.reasons import Kind, Reason, as_reason
from ..errors import QuorumError
from ..structures.density_waves import FROZEN, REACH, amplitudes_of, wave_numbers
from ..structures.lengths import MOST_GROWTH
from ..structures.trajectory import Trajectory

if TYPE_CHECKING:
    from .box import Frame


_STRONG, _ABSENT = 0.4, 0.02  # amplitudes of the ideal crystal
_LEFT = 0.3  # least part of a strong amplitude; sound crystals keep 0.6 and more
_FROZEN_AMPLITUDE = 0.6  # the same for boxes so small that no wave can reach that S
_NEW_PEAK = 20.0  # largest S of a crystal's mean density where its sites have no peak
_DEMIXED = 0.15  # largest S/N of the composition, over x (1 − x); two slabs have 0.4
_DEMIXED_LOOKS = 3  # in succession; near a critical point one frame may exceed that by chance
ORDERED = 15.0  # largest S of the composition over x (1 − x), for any wave in the mean over a run
_SHAPE = 1.25  # largest ratio of two principal stretches; Bain's path from fcc to bcc has 1.41
STRAY = 0.6  # largest distance of an atom from its site, in ρ^(−1/3)
_FLOW = 0.5  # least rms displacement of a melt, in ρ^(−1/3)
# least atoms of an element whose flow, and whose density waves, are judged by themselves
_ATOMS_FOR_FLOW, _ATOMS_FOR_WAVES = 20, 48
_FROZEN_ELEMENT = 0.7  # largest amplitude of one element, if its atoms are too few for that S
_SWELLING = 1.15  # largest factor on the volume from the first to the last quarter of a run
# Distances over ρ^(−1/3). Vibrations make 0.2 at most.
UNBOUND, MOLTEN = 0.3, 0.8  # atoms have begun to leave their sites; they have all left them
_ALL_UNBOUND = 0.5  # of the slowest atoms, in a crystal that has melted
_SLOWEST = 0.2  # fraction of the atoms; the others of an ionic conductor may well be fast
_N_BLOCKS, _N_LOOKS = 3, 5  # of a finished run, which must all be in its phase; frames of each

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
        atoms: the box with the ideal sites of a crystal; of a melt, any of its frames.
        cell_A: (3, 3) the cell with which the run begins.
        sites: (N, 3) scaled sites of a crystal; by default the ideal ones.
    """

    def __init__(
        self, atoms: Atoms, is_melt: bool, cell_A: Array, sites: Array | None = None
    ) -> None:
        self.is_melt, self._n_atoms, self._ideal_cell_A = is_melt, len(atoms), atoms.cell.array
        self.volume_A3 = np.linalg.det(cell_A)
        self._numbers = wave_numbers(atoms, REACH).astype(int)
        ideal = atoms.get_scaled_positions(wrap=False)
        self._ideal = np.abs(self._waves(ideal))
        self.sites = ideal if sites is None else sites
        self._centre = np.zeros(3)
        self._sum_of_waves, self._n_looks = np.zeros(len(self._numbers), dtype=complex), 0
        # S/N of the composition over x (1 − x), for each element
        self._sum_of_order = np.zeros((1, len(self._numbers)))
        self._n_demixed = 0  # of the last looks
        # of a melt with several: one may stand on a lattice while the others flow through it
        self._elements = [atoms.numbers == z for z in np.unique(atoms.numbers)]
        self._elements = self._elements if len(self._elements) > 1 else []
        self.has_strays = False  # too many atoms of a crystal were seen far from their sites
        self.has_sliding_layers = False

    def _waves(self, scaled: Array, weights: Any = 1.0) -> Any:
        return amplitudes_of(self._numbers, scaled, weights)

    def of_bonds(self, scaled: Array, cell_A: Array) -> Change:
        """A broken molecule; a phase of atoms has none."""
        return ""

    def order_of(self, scaled: Array, cell_A: Array) -> Any:
        """The order of the atoms in which those of a crystal belong to their sites."""
        return slice(None)

    def displacements(self, scaled: Array, cell_A: Array) -> Array:
        """(N, 3) scaled displacements of a crystal's atoms from their sites, less their mean."""
        steps = self.find_steps(scaled)
        farthest_A = np.linalg.norm(steps @ cell_A, axis=1).max()
        self.has_strays |= bool(farthest_A > STRAY * self.spacing_A(cell_A))
        return steps

    def find_steps(self, scaled: Array) -> Array:
        steps = scaled - self.sites - self._centre
        steps -= steps.round()
        self._centre = self._centre + steps.mean(axis=0)
        return np.asarray(steps - steps.mean(axis=0))

    def sort_atoms(self, frame: Frame) -> Any:
        """Return the order in which the atoms of the next frame belong to their sites."""
        return self.order_of(frame.scaled, frame.cell_A)

    def has_hopped(self, scaled: Array, cell_A: Array) -> bool:
        """Return whether an atom of an atomic crystal is away from its mean site."""
        return False

    def has_slid(self, scaled: Array, cell_A: Array) -> bool:
        """Return whether a whole layer of an atomic crystal is away from its place."""
        return False

    def is_on_sites(self, scaled: Array, cell_A: Array) -> bool:
        """Return whether springs may hold this frame; True for a melt."""
        return not (self.has_slid(scaled, cell_A) or self.has_hopped(scaled, cell_A))

    def spacing_A(self, cell_A: Array) -> float:
        return float(np.linalg.det(cell_A) / self._n_atoms) ** (1 / 3)

    def of_volume(self, cell_A: Array, is_settled: bool = True) -> Change:
        """A melt begins loosely packed, and may shrink by any factor until it has settled."""
        growth = float(np.linalg.det(cell_A) / self.volume_A3)
        return change_of_volume(max(growth, 1.0) if self.is_melt and not is_settled else growth)

    def of_drift(self, volumes_A3: Array) -> Change:
        """A bubble that has begun to grow within a block."""
        first, *_, last = np.array_split(volumes_A3, 4)
        return BOILS if last.mean() > _SWELLING * first.mean() else ""

    def of_frame(self, scaled: Array, cell_A: Array, marks: Any = None) -> Change:
        """`marks` (N,) or (elements, N) are 1 for the atoms of an element that swaps move, 0 for
        its other sites, and NaN for those of other sublattices."""
        if marks is not None:
            longest = np.abs(self._numbers).sum(axis=1) == 1
            order = np.array([self._order(scaled, x) for x in np.atleast_2d(marks).astype(float)])
            self._sum_of_order = self._sum_of_order + order
            is_demixed = order[:, longest].max() > max(_DEMIXED, 12 / self._n_atoms)
            self._n_demixed = self._n_demixed + 1 if is_demixed else 0
            if self._n_demixed >= _DEMIXED_LOOKS:
                return SEPARATES
        waves = self._waves(scaled)
        if self.is_melt:
            limit = min((FROZEN / self._n_atoms) ** 0.5, _FROZEN_AMPLITUDE)
            return FREEZES if np.abs(waves).max() > limit or self._has_sublattice(scaled) else ""
        self._sum_of_waves += waves * np.exp(-2j * np.pi * self._numbers @ self._centre)
        self._n_looks += 1
        strong = self._ideal > min(_STRONG, 0.7 * self._ideal.max())
        left = np.abs(waves[strong]) / self._ideal[strong]
        if left.min() < _LEFT:
            return MELTS if left.max() < 2 * _LEFT else LOSES_PEAKS
        stretches = np.linalg.svd(np.linalg.solve(self._ideal_cell_A, cell_A))[1]
        return SHEARS if stretches[0] > _SHAPE * stretches[2] else ""

    def _order(self, scaled: Array, marks: Array) -> Array:
        """S/N of the waves of one element, over what a random arrangement has for S."""
        excess = np.nan_to_num(marks - np.nanmean(marks))
        return np.asarray(np.abs(self._waves(scaled, excess)) ** 2 / ((excess**2).mean() or 1.0))

    def measure_strongest_order(self, marks: Array) -> float:
        """Return the largest S of one element on the sites, over that of a random arrangement."""
        return float(self._n_atoms * self._order(self.sites, marks).max())

    def _has_sublattice(self, scaled: Array) -> bool:
        """True if the atoms of one element have a Bragg peak, as in a superionic crystal."""
        # longer waves show that elements gather
        numbers = self._numbers[
            np.linalg.norm(self._numbers, axis=1) > self._n_atoms ** (1 / 3) / 3
        ]
        return any(
            np.abs(amplitudes_of(numbers, scaled[own])).max()
            > min((FROZEN / own.sum()) ** 0.5, _FROZEN_ELEMENT)
            for own in self._elements
            if own.sum() >= _ATOMS_FOR_WAVES
        )

    def of_mean_density(self) -> Change:
        """Peaks that the sites of a crystal lack, in the mean over all frames so far."""
        if self._n_atoms * self._sum_of_order.max() > ORDERED * self._n_looks > 0:
            return ORDERS
        amplitudes = np.abs(self._sum_of_waves[self._ideal < _ABSENT]) / max(self._n_looks, 1)
        has_new = self._n_atoms * amplitudes.max(initial=0.0) ** 2 > _NEW_PEAK
        return GAINS_PEAKS if has_new else ""

    def of_flow(self, travelled: Array, cell_A: Array) -> Change:
        """`travelled` (N, 3) are the scaled displacements of a melt's atoms over the run."""
        parts = [travelled[own] for own in self._elements if own.sum() >= _ATOMS_FOR_FLOW]
        moved_A = min(rms_displacement(part @ cell_A) for part in (travelled, *parts))
        return DOES_NOT_FLOW if moved_A < _FLOW * self.spacing_A(cell_A) else ""


def change_of_volume(growth: float) -> Change:
    """The change of a phase whose volume has been multiplied by this factor."""
    return BOILS if growth > MOST_GROWTH else COLLAPSES if growth < 1 / MOST_GROWTH else ""


def rms_displacement(displacements: Array) -> float:
    """The root mean square of displacements (N, 3), without their common drift."""
    return math.sqrt(displacements.var(axis=0).sum())


def change_of_enthalpy(enthalpies: Array, limit: float, is_melt: bool) -> Change:
    """The change of a run in which a block crosses an enthalpy between crystal and melt.

    This finds the freezing of a melt that is too small for its density waves to show it.
    """
    means = average_enthalpies(enthalpies)
    return "" if ((means > limit) == is_melt).all() else FREEZES if is_melt else MELTS


def average_enthalpies(enthalpies: Array) -> Array:
    """Return the means of the blocks that `change_of_enthalpy` judges."""
    return block_means(enthalpies, len(enthalpies) // _N_BLOCKS)


def change_in_trajectory(path: Path, start: Atoms, is_melt: bool, by_motion: bool) -> Change:
    """The change of phase in a finished run, by its density waves.

    Args:
        start: the box with which it began; of a crystal, with the ideal sites.
        by_motion: also judge how far the atoms have moved in the second half of the run. An element
            that diffuses through the lattice of the others is then no part of the crystal.
    """
    chunks, first_A = [*Trajectory(path).chunks()], start.cell.standard_form()[0].array
    cells_A = np.array([unflipped(cell_A, first_A) for x in chunks for cell_A in x.cells])
    scaled = np.concatenate([x.positions for x in chunks]) @ np.linalg.inv(cells_A)
    is_bound = np.ones(len(start), dtype=bool)
    if by_motion:
        distances = _travelled(scaled[len(scaled) // 2 :], start)
        slowest = np.quantile(distances, _SLOWEST)
        if slowest < UNBOUND if is_melt else slowest > _ALL_UNBOUND:
            return DOES_NOT_FLOW if is_melt else MELTS
        bound = [z for z in {*start.numbers} if np.median(distances[start.numbers == z]) < UNBOUND]
        is_bound = np.isin(start.numbers, bound) if bound and not is_melt else is_bound
    if is_melt and len(start) * _FROZEN_AMPLITUDE**2 < FROZEN:  # so few atoms can look frozen
        return ""
    watch = Watch(start[is_bound], is_melt, first_A)
    looks = np.linspace(0, len(scaled) - 1, _N_BLOCKS * _N_LOOKS).astype(int)
    for rows in looks.reshape(_N_BLOCKS, -1):
        changes = [watch.of_frame(scaled[k, is_bound], cells_A[rows].mean(axis=0)) for k in rows]
        if 2 * len(seen := [x for x in changes if x]) > _N_LOOKS:  # one frame may mislead
            return seen[-1]
    return ""


def _travelled(scaled: Array, start: Atoms) -> Array:
    """(N,) distance of each atom from the first to the last of some frames, in ρ^(−1/3)."""
    steps = np.diff(scaled, axis=0)
    moved_A = (steps - np.rint(steps)).sum(axis=0) @ start.cell.array
    distances_A = np.linalg.norm(moved_A - np.median(moved_A, axis=0), axis=1)
    return np.asarray(distances_A / (start.get_volume() / len(start)) ** (1 / 3))


def unflipped(edges_A: Array, first_A: Array) -> Array:
    """The edges of a box of LAMMPS without the flips since it had the edges `first_A`."""
    edges_A = edges_A.copy()
    for row, column in ((1, 0), (2, 1), (2, 0)):
        now, before = (x[row, column] / x[column, column] for x in (edges_A, first_A))
        edges_A[row] -= np.rint(now - before) * edges_A[column]
    return edges_A


# --------------------------------------------------------------------------------------------------
# The long-range order of a crystal whose two elements have a sublattice each.

DISORDERS = Reason(Kind.DISORDERS, "its sublattices lose their order", level="invalid")
_LEAST_ORDER = 0.5  # of the largest order that the composition allows


def judge_order(is_own_site: Any, has_element: Any) -> Change:
    """Return `DISORDERS` if an element no longer prefers its sites; both are (N,) truth values."""
    order = has_element[is_own_site].mean() - has_element[~is_own_site].mean()
    x, share = has_element.mean(), is_own_site.mean()
    return DISORDERS if order < _LEAST_ORDER * min(x / share, (1 - x) / (1 - share)) else ""
