"""Many structures in one call of the ASE calculator of a metatomic model, such as PET."""

from __future__ import annotations

from typing import Any

from ase import Atoms

from ..base.gpus import wants_batches
from .member_files import CalculatorResults, results_of


class MetatomicBatches:
    """Gives the results of a calculator for which `serves` holds."""

    def __init__(self, calculator: Any) -> None:
        self._calculator = calculator

    @staticmethod
    def serves(calculator: Any) -> bool:
        """Return whether a calculator is metatomic's own, and on a GPU."""
        kind = type(calculator)
        is_own = kind.__module__.startswith("metatomic") and kind.__name__ == "MetatomicCalculator"
        return is_own and wants_batches(str(calculator._device))

    def calculate_many(
        self, structures: list[Atoms], properties: list[str]
    ) -> list[CalculatorResults]:
        """Return the results of each structure: at least the requested properties."""
        if not all(atoms.pbc.all() for atoms in structures):  # a batch would have no stress
            return [dict(x) for x in results_of(self._calculator, structures, properties)]
        found = self._calculator.compute_energy(structures, "forces" in properties)
        return [{name: found[name][k] for name in properties} for k in range(len(structures))]
