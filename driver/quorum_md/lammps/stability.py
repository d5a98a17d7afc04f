"""Detect that a run has left its phase, from its density waves and the sites of its atoms.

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


_STRONG = 0.4  # amplitude above which a wave of the ideal crystal is a strong peak
_ABSENT = 0.02  # amplitude below which the ideal crystal has no peak
_LEFT = 0.3  # of a strong amplitude; stable crystals keep 0.6 and more
_FROZEN_AMPLITUDE = 0.6  # marks freezing in boxes too small for any wave to reach S = FROZEN
_NEW_PEAK = 20.0  # largest S of a crystal's mean density where its sites have no peak
_DEMIXED = 0.15  # largest S/N of the composition, over x (1 − x); two slabs have 0.4
_DEMIXED_FRAMES = 3  # in succession; near a critical point one frame may exceed that by chance
ORDERED = 15.0  # largest S of the composition over x (1 − x), for any wave in the mean over a run
_SHAPE = 1.25  # largest ratio of two principal stretches; Bain's path from fcc to bcc has 1.41
STRAY = 0.6  # largest distance of an atom from its site, in ρ^(−1/3)
_FLOW = 0.5  # least rms displacement of a melt, in ρ^(−1/3)
# least atoms of an element whose flow, and whose density waves, are judged by themselves
_ATOMS_FOR_FLOW, _ATOMS_FOR_WAVES = 20, 48
_FROZEN_ELEMENT = 0.7  # largest amplitude of one element, if too few atoms for S = FROZEN
_SWELLING = 1.15  # largest factor on the volume from the first to the last quarter of a run
# Distances over ρ^(−1/3). Vibrations make 0.2 at most.
UNBOUND, MOLTEN = 0.3, 0.8  # atoms have begun to leave their sites; they have all left them
_ALL_UNBOUND = 0.5  # of the slowest atoms, in a crystal that has melted
_SLOWEST = 0.2  # fraction of the atoms; the others of an ionic conductor may well be fast
_N_BLOCKS = 3  # of a finished run, which must all be in its phase
_FRAMES_PER_BLOCK = 5  # frames that are tested in each block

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
    """Return the `Reason` that corresponds to the exception that ended a run."""
    if isinstance(error, PhaseChanged):
        return as_reason(error.args[0])
    return _change(Kind.RUN_FAILS, f"its run fails ({error})")


class Watch:
    """Monitors the frames of a run. Its `of_…` methods return how the phase has changed, or "".

    In all methods, `scaled` are fractional positions (N, 3), and `cell_A` is a cell (3, 3) with the
    vectors as rows.

    Args:
        atoms: For a crystal, the box with its ideal sites; for a melt, any frame.
        cell_A: The cell at the start of the run.
        sites: Scaled sites (N, 3) of a crystal; by default the ideal ones.
    """

    def __init__(
        self, atoms: Atoms, is_melt: bool, cell_A: Array, sites: Array | None = None
    ) -> None:
        self.is_melt = is_melt
        self._n_atoms = len(atoms)
        self._ideal_cell_A = atoms.cell.array
        self.volume_A3 = np.linalg.det(cell_A)
        self._numbers = wave_numbers(atoms, REACH).astype(int)
        ideal = atoms.get_scaled_positions(wrap=False)
        self._ideal = np.abs(self._waves(ideal))
        self.sites = ideal if sites is None else sites
        self._centre = np.zeros(3)
        self._sum_of_waves = np.zeros(len(self._numbers), dtype=complex)
        self._n_looks = 0
        # S/N of the composition over x (1 − x), for each element
        self._sum_of_order = np.zeros((1, len(self._numbers)))
        self._n_demixed = 0  # consecutive frames that looked demixed
        # a mask for each element, if several: one may form a lattice while the others flow
        self._elements = [atoms.numbers == z for z in np.unique(atoms.numbers)]
        self._elements = self._elements if len(self._elements) > 1 else []
        self.has_strays = False  # too many atoms of a crystal were seen far from their sites
        self.has_sliding_layers = False

    def _waves(self, scaled: Array, weights: Any = 1.0) -> Any:
        """Return the complex amplitude of each monitored density wave, for these positions.

        `weights` (N,) multiply the terms of the atoms; by default all atoms count alike.
        """
        return amplitudes_of(self._numbers, scaled, weights)

    def of_bonds(self, scaled: Array, cell_A: Array) -> Change:
        """Check for a broken molecule; always "" here, as only subclasses have molecules."""
        return ""

    def order_of(self, scaled: Array, cell_A: Array) -> Any:
        """Return the index that sorts atoms onto their sites; here it keeps their order."""
        return slice(None)

    def displacements(self, scaled: Array, cell_A: Array) -> Array:
        """Return the scaled displacements (N, 3) of the atoms from their sites, without drift.

        This updates the drift as `find_steps` does. If an atom is farther from its site than
        `STRAY` atomic spacings, it also sets `has_strays`, so that the run is not treated as a
        crystal that only vibrates.
        """
        steps = self.find_steps(scaled)
        farthest_A = np.linalg.norm(steps @ cell_A, axis=1).max()
        self.has_strays |= bool(farthest_A > STRAY * self.spacing_A(cell_A))
        return steps

    def find_steps(self, scaled: Array) -> Array:
        """Return the scaled displacements (N, 3) of the atoms from their sites, without drift.

        The drift of the whole crystal is accumulated from call to call, so frames must come in the
        order of time.
        """
        steps = scaled - self.sites - self._centre
        steps -= steps.round()
        self._centre = self._centre + steps.mean(axis=0)
        return np.asarray(steps - steps.mean(axis=0))

    def sort_atoms(self, frame: Frame) -> Any:
        """Return the index that sorts the atoms of a new frame onto their sites, by `order_of`."""
        return self.order_of(frame.scaled, frame.cell_A)

    def has_hopped(self, scaled: Array, cell_A: Array) -> bool:
        """Return whether an atom has left its mean site; always False, unless overridden."""
        return False

    def has_slid(self, scaled: Array, cell_A: Array) -> bool:
        """Return whether a whole layer of atoms has slid; always False, unless overridden."""
        return False

    def is_on_sites(self, scaled: Array, cell_A: Array) -> bool:
        """Return whether an Einstein crystal can describe this frame; True for a melt."""
        return not (self.has_slid(scaled, cell_A) or self.has_hopped(scaled, cell_A))

    def spacing_A(self, cell_A: Array) -> float:
        """Return the mean atomic spacing ρ^(−1/3) in this cell."""
        return float(np.linalg.det(cell_A) / self._n_atoms) ** (1 / 3)

    def of_volume(self, cell_A: Array, is_settled: bool = True) -> Change:
        """Return `BOILS` or `COLLAPSES` if the volume is far from the initial one, or else "".

        A melt starts at low density, so it may shrink by any factor while `is_settled` is False.
        """
        growth = float(np.linalg.det(cell_A) / self.volume_A3)
        return change_of_volume(max(growth, 1.0) if self.is_melt and not is_settled else growth)

    def of_drift(self, volumes_A3: Array) -> Change:
        """Return `BOILS` if the volume swells during one block, as a bubble grows, or else "".

        It compares the means of the first and the last quarter of `volumes_A3` (n_samples,).
        """
        first, *_, last = np.array_split(volumes_A3, 4)
        return BOILS if last.mean() > _SWELLING * first.mean() else ""

    def of_frame(self, scaled: Array, cell_A: Array, marks: Any = None) -> Change:
        """Check one frame for melting, freezing, demixing or a change of crystal structure.

        The frame is also added to the averages that `of_mean_density` tests.

        Args:
            marks: Shape (N,) or (elements, N), for runs with swaps: 1 for the atoms of an element,
                0 for the other sites of its sublattice, and NaN for other sublattices.
        """
        if marks is not None:
            longest = np.abs(self._numbers).sum(axis=1) == 1
            order = np.array([self._order(scaled, x) for x in np.atleast_2d(marks).astype(float)])
            self._sum_of_order = self._sum_of_order + order
            is_demixed = order[:, longest].max() > max(_DEMIXED, 12 / self._n_atoms)
            self._n_demixed = self._n_demixed + 1 if is_demixed else 0
            if self._n_demixed >= _DEMIXED_FRAMES:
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
        """Return S/N of the composition for each wave, divided by the S of a random arrangement.

        `marks` (N,) identify the atoms of one element, as in `of_frame`. A large value means that
        this element orders or segregates with that wave vector.
        """
        excess = np.nan_to_num(marks - np.nanmean(marks))
        return np.asarray(np.abs(self._waves(scaled, excess)) ** 2 / ((excess**2).mean() or 1.0))

    def measure_strongest_order(self, marks: Array) -> float:
        """Return the largest S of one element on the sites, relative to a random arrangement.

        `marks` (N,) identify the element, as in `of_frame`.
        """
        return float(self._n_atoms * self._order(self.sites, marks).max())

    def _has_sublattice(self, scaled: Array) -> bool:
        """Return whether one element of a melt has a Bragg peak, as in a superionic crystal.

        Elements with few atoms are not tested, and the answer is False for a pure element.
        """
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
        """Test the mean over all frames that `of_frame` has seen, for order and new Bragg peaks.

        Returns `ORDERS` for chemical order, `GAINS_PEAKS` for a peak that the ideal crystal lacks,
        and otherwise "".
        """
        if self._n_atoms * self._sum_of_order.max() > ORDERED * self._n_looks > 0:
            return ORDERS
        amplitudes = np.abs(self._sum_of_waves[self._ideal < _ABSENT]) / max(self._n_looks, 1)
        has_new = self._n_atoms * amplitudes.max(initial=0.0) ** 2 > _NEW_PEAK
        return GAINS_PEAKS if has_new else ""

    def of_flow(self, travelled: Array, cell_A: Array) -> Change:
        """Return `DOES_NOT_FLOW` if the atoms of a melt have hardly diffused, or else "".

        `travelled` (N, 3) are their scaled displacements. Each element with enough atoms must also
        diffuse by itself.
        """
        parts = [travelled[own] for own in self._elements if own.sum() >= _ATOMS_FOR_FLOW]
        moved_A = min(rms_displacement(part @ cell_A) for part in (travelled, *parts))
        return DOES_NOT_FLOW if moved_A < _FLOW * self.spacing_A(cell_A) else ""


def change_of_volume(growth: float) -> Change:
    """Return `BOILS`, `COLLAPSES` or "", given the ratio of the volume to the initial one."""
    if growth > MOST_GROWTH:
        return BOILS
    return COLLAPSES if growth < 1 / MOST_GROWTH else ""


def rms_displacement(displacements: Array) -> float:
    """Return the root mean square of displacements (N, 3), without their common drift."""
    return math.sqrt(displacements.var(axis=0).sum())


def change_of_enthalpy(enthalpies: Array, limit: float, is_melt: bool) -> Change:
    """Return `MELTS` or `FREEZES` if a block mean of the enthalpy crosses a limit, or else "".

    This detects the freezing of a melt that is too small for its density waves to show it.

    Args:
        enthalpies: Time series (n_samples,).
        limit: An enthalpy between those of crystal and melt, in the same unit.
    """
    means = average_enthalpies(enthalpies)
    if ((means > limit) == is_melt).all():
        return ""
    return FREEZES if is_melt else MELTS


def average_enthalpies(enthalpies: Array) -> Array:
    """Return the means of the blocks that `change_of_enthalpy` judges."""
    return block_means(enthalpies, len(enthalpies) // _N_BLOCKS)


def change_in_trajectory(path: Path, start: Atoms, is_melt: bool, by_motion: bool) -> Change:
    """Return how the phase changed in a finished run, by its density waves; "" if it did not.

    Args:
        path: The trajectory file.
        start: The initial box; for a crystal, with the ideal sites.
        by_motion: Also test how far the atoms moved in the second half of the run. An element that
            diffuses through the lattice of the others then does not count as part of the crystal.
    """
    chunks = [*Trajectory(path).chunks()]
    first_A = start.cell.standard_form()[0].array
    cells_A = np.array([unflipped(cell_A, first_A) for x in chunks for cell_A in x.cells])
    scaled = np.concatenate([x.positions for x in chunks]) @ np.linalg.inv(cells_A)
    is_bound = np.ones(len(start), dtype=bool)
    if by_motion:
        distances = _measure_travel(scaled[len(scaled) // 2 :], start)
        slowest = np.quantile(distances, _SLOWEST)
        has_changed = slowest < UNBOUND if is_melt else slowest > _ALL_UNBOUND
        if has_changed:
            return DOES_NOT_FLOW if is_melt else MELTS
        bound = [z for z in {*start.numbers} if np.median(distances[start.numbers == z]) < UNBOUND]
        is_bound = np.isin(start.numbers, bound) if bound and not is_melt else is_bound
    if is_melt and len(start) * _FROZEN_AMPLITUDE**2 < FROZEN:  # so few atoms can look frozen
        return ""
    watch = Watch(start[is_bound], is_melt, first_A)
    looks = np.linspace(0, len(scaled) - 1, _N_BLOCKS * _FRAMES_PER_BLOCK).astype(int)
    for rows in looks.reshape(_N_BLOCKS, -1):
        changes = [watch.of_frame(scaled[k, is_bound], cells_A[rows].mean(axis=0)) for k in rows]
        seen = [x for x in changes if x]
        if 2 * len(seen) > _FRAMES_PER_BLOCK:  # one frame may mislead
            return seen[-1]
    return ""


def _measure_travel(scaled: Array, start: Atoms) -> Array:
    """Return how far each atom (N,) has moved from the first to the last frame, in ρ^(−1/3).

    Periodic jumps and the common drift are removed.

    Args:
        scaled: Fractional positions (n_frames, N, 3).
        start: The initial box, whose cell converts them to lengths.
    """
    steps = np.diff(scaled, axis=0)
    moved_A = (steps - np.rint(steps)).sum(axis=0) @ start.cell.array
    distances_A = np.linalg.norm(moved_A - np.median(moved_A, axis=0), axis=1)
    return np.asarray(distances_A / (start.get_volume() / len(start)) ** (1 / 3))


def unflipped(edges_A: Array, first_A: Array) -> Array:
    """Undo LAMMPS's box flips: return the cell (3, 3) with tilts closest to those of `first_A`."""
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
    """Return `DISORDERS` if an element no longer prefers its own sublattice, or else "".

    Args:
        is_own_site: Mask (N,) of the sites of the element's sublattice.
        has_element: Mask (N,) of the sites that the element occupies.
    """
    order = has_element[is_own_site].mean() - has_element[~is_own_site].mean()
    x, share = has_element.mean(), is_own_site.mean()
    return DISORDERS if order < _LEAST_ORDER * min(x / share, (1 - x) / (1 - share)) else ""
