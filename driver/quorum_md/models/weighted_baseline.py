"""A baseline that takes over where a committee is unsure, and their zeros of energy."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass

import numpy as np
from ase.data import atomic_numbers

from ..base.arrays import Array
from ..errors import QuorumError, warn


@dataclass(frozen=True)
class WeightedBaseline:
    """Baseline potential that takes over where the members of a committee disagree.

    The dynamics is driven by U = V_b + w (V̄ − V_b) with w = σ_b² / (σ_b² + s²). V_b is the energy
    of the baseline. V̄ and s² (ddof = 1) are mean and variance of the K calibrated member energies.
    The baseline is the last of K + 1 columns.

    Attributes:
        sigma_eV: σ_b, expected error of the baseline in the total energy of the simulated system
        correction: whether the committee predicts V − V_b in place of V

    Source: G. Imbalzano et al., J. Chem. Phys. 154, 074102 (2021), doi:10.1063/5.0036522.
    """

    sigma_eV: float
    correction: bool = False

    def __post_init__(self) -> None:
        if not (np.isfinite(self.sigma_eV) and self.sigma_eV > 0):
            raise QuorumError(f"baseline error {self.sigma_eV} eV; expected a positive number")

    @property
    def baseline_in_member(self) -> float:
        """∂(member energy)/∂(baseline column): 1 if members are corrections to it."""
        return 1.0 if self.correction else 0.0

    def members(self, columns: Array) -> Array:
        """(…, K) energies of the members, from columns (…, K + 1)."""
        return columns[..., :-1] + self.baseline_in_member * columns[..., -1:]

    def drive(self, columns: Array) -> tuple[Array, Array, Array]:
        """Energy that drives the dynamics, from columns (…, K + 1).

        A committee with one member has no spread: w is 1, and U is the energy of this member.

        Returns:
            U (…), its derivatives ∂U/∂column (…, K + 1), and w (…).
        """
        members, base = self.members(columns), columns[..., -1]
        k, mean = members.shape[-1], members.mean(axis=-1)
        deviations, freedom, sigma2 = members - mean[..., None], max(k - 1, 1), self.sigma_eV**2
        w = sigma2 / (sigma2 + (deviations**2).sum(axis=-1) / freedom)
        slope = 2 * (mean - base) * w**2 / (sigma2 * freedom)
        # The derivative by the baseline is 1 − w. If members are corrections to it, it also shifts
        # all of them, which does not change their deviations.
        cotangents = np.empty(columns.shape)
        cotangents[..., :-1] = w[..., None] / k - slope[..., None] * deviations
        cotangents[..., -1] = 1 - w + self.baseline_in_member * w
        return base + w * (mean - base), cotangents, w


def composition_offsets(
    compositions: Array, difference_eV: Array, species: tuple[str, ...]
) -> dict[str, float]:
    """Energy per atom of each element that aligns a baseline with a committee.

    Without these offsets, V̄ − V_b is as large as the energies of the free atoms in DFT, and w
    would mix in those instead of the interaction. They are found by least squares. A warning says
    if the compositions do not determine them.

    Args:
        compositions: (S, len(species)) number of atoms of each element in S structures
        difference_eV: (S,) mean of the committee minus the baseline
    """
    solution, _, rank, _ = np.linalg.lstsq(compositions, difference_eV, rcond=None)
    if rank < len(species):
        warn(
            f"offsets: the structures do not tell {' '.join(species)} apart, so that the offsets "
            "hold at their compositions only; add others to align at any"
        )
    return dict(zip(species, solution.tolist(), strict=True))


def parse_offsets(text: str, what: str = "offsets") -> dict[str, float]:
    """Read numbers for elements, such as energies in eV per atom, from ``Nb=-9.1,Mo=-10.2``."""
    offsets = {}
    for part in filter(None, text.replace(" ", "").split(",")):
        name, _, value = part.partition("=")
        try:
            offsets[name] = float(value)
        except ValueError:
            raise QuorumError(f"{what}: got {part!r}; expected SYMBOL=NUMBER, as Nb=-9.1") from None
    return offsets


def offsets_table(offsets: Mapping[str, float]) -> Array:
    """(119,) offsets by atomic number; 0 for elements without one."""
    table = np.zeros(119)
    for symbol, value in offsets.items():
        if symbol not in atomic_numbers:
            raise QuorumError(f"offsets: {symbol!r} is not a chemical element")
        table[atomic_numbers[symbol]] = value
    return table
