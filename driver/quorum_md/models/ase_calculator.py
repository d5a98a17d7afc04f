"""A potential as an ASE calculator."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Protocol

from ase import Atoms
from ase.calculators.calculator import Calculator, PropertyNotImplementedError, all_changes

from ..base.alarm_terms import OUTSIDE_KEY
from ..base.arrays import VOIGT
from .alarm import DynamicsWatch, alarm_of
from .data_range import DataRange
from .prediction import Prediction


class _Potential(Protocol):
    """The part of a `Potential` that a calculator uses."""

    name: str
    has_virial: bool
    data_range: DataRange | None

    def evaluate(
        self, structures: Atoms, *, forces: bool, virial: bool, member_energies: bool
    ) -> list[Prediction]: ...


class QuorumCalculator(Calculator):
    """A committee as an ASE calculator.

    ``energy`` and ``free_energy`` (equal, in eV), ``forces`` (N, 3) in eV/Å, ``stress`` (6,) in
    eV/Å³ and ``energies`` (N,) belong to the potential that drives the dynamics.
    ``results["energy_ensemble"]`` (K,) has the energies of the members, and
    ``results["energy_uncertainty"]`` their standard deviation, except for a single model. Both are
    also put into ``atoms.info``, so that extxyz files keep them. With ``members=False`` they are
    computed only by ``get_property("energy_ensemble", atoms)``, which saves time if the members
    differ in all weights.

    The keyword *outside* says what happens when dynamics leaves the data of the built-in potential:
    "warn" once (the default); "stop", which writes the frame to ``outside-STEP.extxyz`` and raises
    QuorumError; or "ignore". While the run is outside, ``atoms.info["outside_data"]`` says how, so
    that the verdict of its frames knows.
    """

    implemented_properties = [
        "energy",
        "free_energy",
        "forces",
        "stress",
        "energies",
        "energy_ensemble",
    ]

    def __init__(self, potential: _Potential, **kwargs: Any):
        self._always_members = kwargs.pop("members", True)
        outside = kwargs.pop("outside", "warn")  # all other keywords are ASE's
        super().__init__(**kwargs)
        self.results: dict[str, Any] = {}
        self.potential = potential
        alarm = alarm_of(potential.name, potential.data_range, outside)
        self._watch = alarm and DynamicsWatch(alarm)

    def check_state(self, atoms: Atoms, tol: float = 1e-15) -> list[str]:
        """Changes of the atoms since the last calculation.

        ASE's own comparison, with a tolerance, takes longer than the model in small cells.
        """
        known = self.atoms
        if known is None or len(known) != len(atoms) or tol > 1e-15 or self.ignored_changes:
            return super().check_state(atoms, tol)
        old, new = ({**x.arrays, "cell": x.cell.array, "pbc": x.pbc} for x in (known, atoms))
        return [
            name
            for name in all_changes
            if (name in old) != (name in new)
            or (name in old and old[name].tobytes() != new[name].tobytes())
        ]

    def calculate(
        self,
        atoms: Atoms | None = None,
        properties: Sequence[str] = ("energy",),
        system_changes: Sequence[str] = all_changes,
    ) -> None:
        """Compute energies and, if requested, forces, with the stress of a periodic cell."""
        super().calculate(atoms, properties, system_changes)
        structure = atoms if atoms is not None else self.atoms
        assert structure is not None
        gradients = "forces" in properties or "stress" in properties
        stress = all(structure.pbc) and self.potential.has_virial
        if "stress" in properties and not stress:
            name = self.potential.name
            raise PropertyNotImplementedError(f"{name} gives no stress, or not all pbc are true")
        has_members = self._always_members or "energy_ensemble" in properties
        (result,) = self.potential.evaluate(
            structure, forces=gradients, virial=gradients and stress, member_energies=has_members
        )
        members: dict[str, Any] = {"energy_ensemble": result.member_energies_eV}
        if len(result.member_energies_eV) > 1:
            members["energy_uncertainty"] = result.spread_eV
        if not has_members:
            for name in members:  # those of an earlier step
                structure.info.pop(name, None)
            members = {}
        structure.info.update(members)
        energy_eV = result.energy_eV
        known: dict[str, Any] = {} if system_changes else self.results
        self.results = {**known, "energy": energy_eV, "free_energy": energy_eV, **members}
        if result.atom_energies_eV is not None:
            self.results["energies"] = result.atom_energies_eV
        if gradients:
            self.results["forces"] = result.forces_eV_A
        if result.virial_eV is not None:
            virial_eV = 0.5 * (result.virial_eV + result.virial_eV.T)
            self.results["stress"] = -virial_eV.ravel()[VOIGT] / structure.get_volume()
        structure.info.pop(OUTSIDE_KEY, None)
        if self._watch:
            self._watch(structure, result.atom_member_energies_eV)
            if self._watch.finding:
                structure.info[OUTSIDE_KEY] = self._watch.finding
