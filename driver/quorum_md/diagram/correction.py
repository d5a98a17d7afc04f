"""Named additions to the free energies of all phases, with errors that phases may share."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import NamedTuple

from ..base.arrays import Array
from ..base.reasons import Reason
from ..migrations.pickles import Restorable
from .surface import Stencil, Surface

# Names of the terms that every free energy has:
RUNS = "runs"  # the fit to the runs, whose error falls with their length
SIZE = "size"
TIMESTEP = "timestep"
MEASURED = "measured"  # also the name of the correction that anchors a diagram


class Term(NamedTuple):
    """A part of a free energy in eV per atom.

    The columns of its surface's `root` multiply independent standard normal numbers. Terms with the
    same `source`, in any phase and any correction, multiply the same numbers. So their errors add
    or cancel before they are squared.
    """

    name: str
    source: str
    surface: Surface


def make_independent_terms(phase: str, surfaces: Mapping[str, Surface]) -> tuple[Term, ...]:
    """Return terms of one phase, from surfaces by name, whose errors no other phase shares."""
    return tuple(Term(name, f"{name} of {phase}", surface) for name, surface in surfaces.items())


@dataclass(frozen=True, eq=False)
class Correction(Restorable):
    """Terms that are added to the free energies. Subclasses add what it means for the verdict."""

    name: str
    terms: Mapping[str, tuple[Term, ...]]  # by the name of the phase

    def correct_members(self, phase: str, shifts: Surface | None) -> Surface | None:
        """Return g_k − g of the members after this correction; None if it leaves no model error."""
        return shifts

    def judge(
        self, reasons: list[Reason], stencils: Mapping[str, Stencil], errors: Array, unit: str
    ) -> list[Reason]:
        """Return all reasons against m sums of corrected free energies.

        Args:
            reasons: those that are known so far.
            stencils: the part of each phase in the sums, by its name.
            errors: (m,) the sampling errors of the sums.
            unit: their unit.
        """
        return reasons

    def describe(self) -> str:
        """Return the words that follow "corrected" in a sentence."""
        return f"for {self.name}"
