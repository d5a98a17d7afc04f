"""Labels from a model on a GPU, which computes the structures that wait in one call."""

from __future__ import annotations

from collections.abc import Callable, Hashable, Iterable
from itertools import islice
from typing import Any

from ase import Atoms
from ase.calculators.singlepoint import SinglePointCalculator
from ase.stress import full_3x3_to_voigt_6_stress

from ...errors import QuorumError
from ..calculators import AsePotential, find_batches

_MOST_STRUCTURES = 64


class LabelsAhead:
    """Results that were computed beside an earlier structure, until their turn comes.

    Args:
        find_calculator: returns the calculator of a structure. Structures share a call only if it
            returns the same object for them.
    """

    def __init__(self, find_calculator: Callable[[Atoms], Any]) -> None:
        self._find_calculator = find_calculator
        self._ready: dict[Hashable, Atoms] = {}
        self._potential: AsePotential | None = None
        self._has_failed = False

    def label(
        self,
        key: Hashable,
        atoms: Atoms,
        calculator: Any,
        waiting: Iterable[tuple[Hashable, Atoms]],
    ) -> Atoms | None:
        """Return a copy of a structure with its results; None if it must be computed alone.

        Args:
            key: identifies the structure.
            atoms, calculator: the structure, and what `find_calculator` has returned for it.
            waiting: the structures that follow, with their keys; read only if a batch is made.
        """
        if key not in self._ready and not self._has_failed and find_batches(calculator):
            try:
                self._compute({key: atoms}, calculator, waiting)
            except QuorumError:  # alone, the fault shows at its own structure
                self._has_failed = True
        return self._ready.pop(key, None)

    def _compute(
        self,
        batch: dict[Hashable, Atoms],
        calculator: Any,
        waiting: Iterable[tuple[Hashable, Atoms]],
    ) -> None:
        others = (pair for pair in waiting if pair[0] not in self._ready)
        for key, atoms in islice(others, _MOST_STRUCTURES - 1):
            try:
                if self._find_calculator(atoms) is not calculator:
                    break
            except Exception:  # noqa: BLE001 - it fails again at that structure's turn
                break
            batch[key] = atoms
        if self._potential is None or self._potential.calculator_ is not calculator:
            self._potential = AsePotential(calculator)
        has_stress = self._potential.has_virial
        predictions = self._potential.evaluate([*batch.values()], virial=has_stress)
        for (key, atoms), found in zip(batch.items(), predictions, strict=True):
            results = {"energy": found.energy_eV, "forces": found.forces_eV_A}
            if found.virial_eV is not None and atoms.pbc.all():
                stress_eV_A3 = -found.virial_eV / atoms.get_volume()
                results["stress"] = full_3x3_to_voigt_6_stress(stress_eV_A3)
            labelled = atoms.copy()
            labelled.calc = SinglePointCalculator(labelled, **results)
            self._ready[key] = labelled
