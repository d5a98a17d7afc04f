"""The ensemble that holds the composition of each sublattice of a parent lattice.

The swaps see the energy Σ [k (n − t)² / 2 − μ n] over the sublattices, with the numbers n of atoms
of the second element and their targets t. Equivalent sublattices form a *class*. A disordered
solution has one class, and an ordered phase has one for each element.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, NamedTuple

import numpy as np
from scipy.optimize import brentq
from scipy.special import gammaln, logit, softmax

from ....base.arrays import Array, Integers
from ....diagram.antisites import FixedOrder
from ....diagram.surface import make_states
from ....units import thermal_energy_eV
from ...blocks.store import Block
from ...system.grid import State
from ...system.phase import Phase

ORDER = "order-"  # begins the kind of a block with a given per cent of the largest order
ORDER_KINDS = f"{ORDER}25", f"{ORDER}55"
LEAST_ORDER = 2.0  # of a phase whose transition is discontinuous; about that of the barrier
STIFFNESS_KT = 0.5  # k, which lets n vary by 1.4
_FIRST_STIFFNESS_KT = 4.0  # while μ may be 10 kT off
_FEWEST_ATOMS = 0.5  # of either element on a sublattice, in the mean
_NEAR_ATOMS = 1.5  # distance from the targets at which μ is good enough
_N_ORDER_STAGES = 4
_MOST_STAGES = 12
_STAGE_ROWS = 10
_SKIPPED_ROWS = 4


class Rows(NamedTuple):
    """The series of a run, for each class."""

    fractions: Array  # (rows, classes) of the second element
    rates: Array | None  # (rows, classes, 2) Bennett's sums for a rise and for a fall


class Slopes(NamedTuple):
    """The derivative of the excess free energy by the atoms of each class."""

    series_kT: Array  # (rows, classes), whose means are the derivatives
    places: Array  # (classes,) the fraction at which each holds
    are_by_rates: Any  # (classes,)


class HeldSites:
    """The targets and chemical potentials of one run.

    Args:
        start: a block whose settings are continued, if it has any.
        kind: that of the block. A "state" of an ordered phase seeks the order of least g.
    """

    def __init__(
        self, phase: Phase, state: State, start: Block | None, kind: str = "state"
    ) -> None:
        assert phase.parent is not None
        self._phase = phase
        self._state = state
        self.kT_eV = thermal_energy_eV(state.temperature_K)
        self.groups: Integers = np.resize(phase.parent.sublattices, phase.n_atoms)
        self.size = phase.n_atoms // phase.parent.n_sublattices
        self.classes = list_classes(phase)
        self.stiffness_kT = STIFFNESS_KT
        self._seeks_order = phase.is_ordered and kind == "state"
        self._least_order = 0.0 if phase.parent.is_continuous else LEAST_ORDER
        self.mu_eV = np.zeros(self.classes.max() + 1)
        self.targets = np.array([state.fraction])
        if start and "site_targets" in start:
            self.targets, self.mu_eV = start["site_targets"], start["site_mu_eV"]
        elif phase.is_ordered:
            part = 1.0 if self._seeks_order else int(kind.removeprefix(ORDER)) / 100
            self.targets = state.fraction + part * (self._find_targets(np.inf) - state.fraction)
        self._spectra: list[Array] = []

    def _find_targets(self, order: float) -> Array:
        """Return the fractions (2,) for an order, or for the largest that leaves some antisites."""
        x = self._state.fraction
        share = self._phase.stoichiometry
        first, second = FixedOrder(share, order).compute_site_fractions(make_states(1, 0, x))
        fewest = min(_FEWEST_ATOMS / self.size, x, 1 - x)
        steps = np.array([-share, 1 - share])  # of both fractions, for a unit of long-range order
        most = min((x - fewest) / share, (1 - fewest - x) / (1 - share))
        return np.asarray(x + steps * min(float(1 - first - second), most))

    def draw_marks(self, generator: np.random.Generator) -> Integers:
        """Return (N,) 1 for the second element and else 0, at random within the targets."""
        marks = np.zeros(len(self.groups), dtype=int)
        for group, target in enumerate(self.targets[self.classes]):
            sites = generator.permutation(np.flatnonzero(self.groups == group))
            marks[sites[: round(target * self.size)]] = 1
        return marks

    def count(self, marks: Any) -> Array:
        """Return the fraction of each class, from the marks (N,) of the sites."""
        classes = self.classes[self.groups]
        return np.asarray(np.bincount(classes, marks) / np.bincount(classes))

    def pool(self, rates: Array) -> Array:
        """Return Bennett's sums (classes, 2) from those of the sublattices."""
        return np.array([rates[self.classes == k].sum(axis=0) for k in range(len(self.targets))])

    def guess_mu(self, energies_eV: Array) -> None:
        """Set μ from the mean energy of giving an atom of each class the second element."""
        self.mu_eV = energies_eV + self.kT_eV * logit(self.targets)

    def tune(self, run_rows: Callable[[int], Rows]) -> None:
        """Find μ, and the order if it is open. `run_rows` runs with the present settings."""
        self.stiffness_kT = _FIRST_STIFFNESS_KT
        for stage in range(_MOST_STAGES):
            fractions, rates = run_rows(_STAGE_ROWS)
            rates = rates if rates is None else rates[_SKIPPED_ROWS:]
            rows = Rows(fractions[_SKIPPED_ROWS:], rates)
            slopes_kT = self.measure_slopes(rows, least_rate=0.5).series_kT.mean(axis=0)
            misses = self.size * np.abs(rows.fractions.mean(axis=0) - self.targets)
            is_moving = self._seeks_order and 0 < stage < _N_ORDER_STAGES
            if is_moving:  # the iteration of a mean field
                self.targets = self._find_targets(max(-np.diff(slopes_kT)[0], self._least_order))
            self.guess_mu(self.kT_eV * slopes_kT)
            self.stiffness_kT = STIFFNESS_KT
            if stage and not is_moving and misses.max() < _NEAR_ATOMS:
                break

    def measure_slopes(self, rows: Rows, least_rate: float) -> Slopes:
        """Return the slopes that explain the mean counts, corrected by Bennett's ratio.

        That ratio is the force that is left on a count. It is used if both sums reach `least_rate`.
        """
        counts = self.size * rows.fractions
        centred = counts - counts.mean(axis=0)
        found = []
        for k, own in enumerate(counts.T):
            n_copies = np.sum(self.classes == k)
            least = 0.5 / (n_copies * len(own))
            tilt_kT, variance, place = self._invert(
                np.clip(own.mean(), least, self.size - least), k
            )
            noise_kT = centred[:, k] / variance
            rates = None if rows.rates is None else rows.rates[:, k]
            is_by_rates = rates is not None and rates.sum(axis=0).min() > least_rate
            if rates is not None and is_by_rates:
                rising, falling = rates.mean(axis=0)
                noise_kT = rates @ [1 / rising, -1 / falling]
                # the part that follows the counts moves the state, and is no error
                noise_kT -= centred @ np.linalg.lstsq(centred, noise_kT, rcond=None)[0]
                noise_kT += np.log(rising / falling)
            series_kT = self.mu_eV[k] / self.kT_eV - tilt_kT - noise_kT
            found.append((series_kT, place / self.size, is_by_rates))
        series, places, are_by_rates = map(np.array, zip(*found, strict=True))
        return Slopes(series.T, places, are_by_rates)

    def _invert(self, mean: float, k: int) -> tuple[float, float, float]:
        """Return the force that gives ideal atoms a mean count, its variance, and where it acts."""
        counts = np.arange(self.size + 1)
        logarithms = -gammaln(counts + 1) - gammaln(self.size - counts + 1)
        logarithms -= self.stiffness_kT * (counts - self.size * self.targets[k]) ** 2 / 2
        reach_kT = self.stiffness_kT * self.size + 50
        tilt_kT = brentq(
            lambda bias_kT: softmax(logarithms + bias_kT * counts) @ counts - mean,
            -reach_kT,
            reach_kT,
        )
        weights = softmax(logarithms + tilt_kT * counts)
        variance, third = (weights @ (counts - mean) ** n for n in (2, 3))
        return tilt_kT, variance, mean + third / (2 * variance)

    def note_waves(self, marks: Any) -> None:
        """Add the waves of composition in one arrangement (N,), apart from those that are held."""
        phase = self._phase
        assert phase.parent is not None
        repeats = np.rint(phase.atoms.cell.lengths() / phase.unit.cell.lengths()).astype(int)
        grid = np.zeros(repeats * phase.parent.mesh)
        places = np.rint(phase.atoms.get_scaled_positions() * grid.shape).astype(int) % grid.shape
        grid[(*places.T,)] = marks - (np.bincount(self.groups, marks) / self.size)[self.groups]
        self._spectra.append(np.abs(np.fft.rfftn(grid)) ** 2)

    def describe(self) -> dict[str, Any]:
        """Return the keys of a block. Its "wave" is the largest S over that of a random alloy."""
        x = self._state.fraction
        wave = np.mean(self._spectra, axis=0).max() / (len(self.groups) * x * (1 - x))
        return {"site_targets": self.targets, "site_mu_eV": self.mu_eV, "wave": wave}


def list_classes(phase: Phase) -> Integers:
    """Return the class of each sublattice of a phase with a parent."""
    assert phase.parent is not None
    n_all = phase.parent.n_sublattices
    n_first = round((1 - phase.stoichiometry) * n_all) if phase.is_ordered else n_all
    return (np.arange(n_all) >= n_first).astype(int)
