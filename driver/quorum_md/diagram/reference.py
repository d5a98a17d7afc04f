"""The correction to a reference method, such as DFT, and the reasons against its results.

It is linear in the free-energy differences that small cells have measured. So each result gives
each cell a weight, and inherits the doubts on the cells that it depends on.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import NamedTuple

import numpy as np

from ..base.arrays import Array
from ..base.reasons import OF_REFERENCE, Kind, Reason
from ..errors import few
from .bases import Function
from .correction import Correction
from .surface import Stencil, Surface

REFERENCE = "dft"  # name of the correction
# Names of its terms:
SINGLE_POINTS = "single points"
K_POINTS = "k-points"
SMALL_CELLS = "small cells"  # their length and size, and the orders that are left out
INTERPOLATION = "interpolation"  # between the states of the cells, and beyond them
REFIT = "fit the model to these single points, and run again"
_LEAST_WEIGHT = 0.05  # of a cell whose doubts count, over that of the heaviest one
_LEAST_LATENT_PART = 0.5  # of the latent heat, that small cells must have


class MissingElectrons(NamedTuple):
    """The electronic free energy per atom that the single points of a cell lack."""

    known_eV: float
    assumed_eV: float  # its likely size, where no output tells it
    smearings: tuple[str, ...]  # in words


def judge_electrons(
    cells: Sequence[tuple[MissingElectrons, float]], error: float, unit: str
) -> list[Reason]:
    """Return a doubt if electrons at the right temperature may move a result beyond its error.

    Each of the `cells` comes with the derivative of the result by its free energy per atom.
    """
    known = sum(weight * cell.known_eV for cell, weight in cells)
    assumed: dict[bool, float] = defaultdict(float)  # on each side of the transition
    for cell, weight in cells:
        assumed[weight > 0] += abs(weight * cell.assumed_eV)
    estimate = abs(known) + max(assumed.values(), default=0.0)
    if not estimate > error:
        return []
    smearings = few(sorted({name for cell, _ in cells for name in cell.smearings}))
    size = f"{float(f'{estimate:.2g}'):g} {unit}".strip()
    fact = (
        f"DFT has {smearings}, and electrons at the temperature of the ions may move this by "
        f"about {size}"
    )
    advice = (
        'use Fermi–Dirac occupations at atoms.info["electronic_temperature_K"], as the templates '
        "do, in another folder"
    )
    return [Reason(Kind.ELECTRONIC_TEMPERATURE, fact, advice)]


def judge_latent_part(part: float) -> list[Reason]:
    """Return a doubt if small cells have only this part of a latent heat or change of volume."""
    if _LEAST_LATENT_PART < part < 1 / _LEAST_LATENT_PART:
        return []
    fact = f"the small cells have {part:.0%} of the change in the transition"
    return [Reason(Kind.FINITE_SIZE, fact, "give more --atoms")]


class MeasuredCell(NamedTuple):
    """A small cell that has single points of the reference method."""

    phase: str
    state: tuple[float, float, float]
    reasons: tuple[Reason, ...]
    electrons: MissingElectrons
    # by the large runs minus by this cell, per atom: enthalpy in eV, and volume in eV/GPa
    deficits: tuple[float, float]


@dataclass(frozen=True, eq=False)
class ReferenceCorrection(Correction):
    """The free energies of a reference method minus those of the model.

    Its measured errors take the place of the model error.
    """

    cells: tuple[MeasuredCell, ...]
    basis: Function
    gains: Mapping[str, Array]  # by phase, (p, cells): derivatives of its coefficients
    method: str = "DFT"  # name of the reference method
    is_automatic: bool = False  # made by a loop that fits the model and chooses the cells itself

    @property
    def measured_phases(self) -> set[str]:
        """Names of the phases that have single points."""
        return {cell.phase for cell in self.cells}

    def weigh_cells(self, stencils: Mapping[str, Stencil]) -> Array:
        """Return the derivatives (m, cells) of m sums by the measurement of each cell."""
        parts = (stencil.apply(self.basis) @ self.gains[name] for name, stencil in stencils.items())
        return np.asarray(sum(parts))

    def correct_members(self, phase: str, shifts: Surface | None) -> Surface | None:
        return None

    def judge(
        self, reasons: list[Reason], stencils: Mapping[str, Stencil], errors: Array, unit: str
    ) -> list[Reason]:
        weights = self.weigh_cells(stencils)
        sizes = np.abs(weights)
        # all cells count for a sum without weights, such as the fraction of a compound
        counts = (sizes >= _LEAST_WEIGHT * sizes.max(axis=1, keepdims=True)).any(axis=0)
        added = [reason for k in np.flatnonzero(counts) for reason in self.cells[k].reasons]
        for row, error in zip(weights, errors, strict=True):
            cells = [(cell.electrons, weight) for cell, weight in zip(self.cells, row, strict=True)]
            electronic = judge_electrons(cells, error, unit)
            if electronic:
                added += electronic
                break
        for name in sorted(stencils.keys() - self.measured_phases):
            fact = f"{name} has no single points"
            added.append(Reason(Kind.FEW_SINGLE_POINTS, fact, REFIT, "invalid"))
        reasons = [*self.adapt_advice(added), *reasons]
        if self.is_automatic:  # single points have measured what brief departures may cost
            reasons = [x for x in reasons if x.kind != Kind.BRIEFLY_OUTSIDE_DATA]
            reasons = [x.but(advice="") if x.kind == Kind.OUTSIDE_DATA else x for x in reasons]
        return [*dict.fromkeys(reasons)]

    def adapt_advice(self, reasons: Iterable[Reason]) -> list[Reason]:
        """Return reasons against this correction, without advice that a loop follows by itself."""
        return [
            x.but(advice="") if self.is_automatic and x.kind not in OF_REFERENCE else x
            for x in reasons
        ]

    def describe(self) -> str:
        return f"to {self.method} by single points"
