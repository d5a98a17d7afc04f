"""The results of a run of `quorum phases`, from the files in its folder."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from functools import cached_property
from typing import Any

import numpy as np

from .._material.potential import ForceField
from ..averages._origin import Origin
from ..averages._result import Result
from ..checks import nearest
from ..errors import QuorumError
from ..files import _fingerprint
from ._balance import Balance
from ._binary import Binary, TieLine
from ._free_energy import FreeEnergy, free_energy_of
from ._potential import read_potential
from ._store import Store
from ._surface import states_of, value_at
from ._survey import Survey
from ._system import System, read_system
from ._transitions import Transition, TriplePoint, transitions_of, triple_points_of
from ._vacancy import Vacancy


class Diagram:
    """Free energies of phases and the transitions between them. `analyse` makes one."""

    def __init__(
        self, system: System, potential: ForceField, surveys: list[Survey], is_rough: bool = False
    ) -> None:
        self._system, self._potential, self._surveys = system, potential, surveys
        self._is_rough = is_rough  # for planning: members of a T–x diagram to first order
        self._phases: list[FreeEnergy] = []
        for survey in surveys:
            facts = survey.store.facts(system.fixed(potential, survey.phase))
            if facts.get("mass_commands", potential.mass_commands) != potential.mass_commands:
                advice = f"run `quorum phases {system.file.path}`, which keeps the classical runs"
                raise QuorumError(f"{survey.store.path}: was run with other masses; {advice}")
            if facts and (phase := free_energy_of(survey, facts["masses_Da"])):
                self._phases.append(phase)
        run = _fingerprint([system.fixed(potential, x) for x in system.phases], 16)
        names = () if potential.models else (potential.name,)
        self._origin = Origin(models=potential.models, potentials=names, runs=(run,))

    @property
    def phases(self) -> tuple[str, ...]:
        """Names of the phases that have a free energy."""
        return tuple(phase.name for phase in self._phases)

    @cached_property
    def _binary(self) -> Binary | None:
        if not self._system.axis or not self._phases:
            return None
        return Binary(self._system, self._phases, self._origin, not self._is_rough)

    @cached_property
    def transitions(self) -> list[Transition]:
        """All transitions in the range, the stable ones first.

        With a range of pressures too, these are points of the stable lines. With two elements they
        are the invariant points and the transitions of the pure elements.
        """
        if self._binary:
            return self._binary.transitions()
        return transitions_of(self._system, self._phases, self._origin)

    @cached_property
    def triple_points(self) -> list[TriplePoint]:
        """The stable triple points in the ranges of temperature and pressure."""
        return triple_points_of(self._system, self._phases, self._origin) if self._phases else []

    def tie_lines(self, temperature_K: float) -> list[TieLine]:
        """The pairs of phases of a T–x diagram that are in equilibrium at a temperature."""
        low_K, high_K = self._system.temperatures_K
        if not low_K <= temperature_K <= high_K:
            raise QuorumError(
                f"temperature_K: got {temperature_K:g}, expected {low_K:g} to {high_K:g}"
            )
        return self._binary.tie_lines(float(temperature_K)) if self._binary else []

    def free_energy(
        self, phase: str, temperature_K: Any, pressure_GPa: Any = None, fraction: Any = None
    ) -> Result:
        """G of a phase in eV per atom, or per molecule if it is molecular; F at a fixed volume.

        Args:
            temperature_K, pressure_GPa, fraction: numbers or arrays. The last two are needed if
                the phase has a range of them.
        """
        own = self._phase(phase)
        states = self._states(own, temperature_K, pressure_GPa, fraction)
        return self._result(Balance([(own, value_at(states))]), states, f"G of {phase}")

    def difference(
        self,
        first: str,
        second: str,
        temperature_K: Any,
        pressure_GPa: Any = None,
        fraction: Any = None,
    ) -> Result:
        """G of the second phase less that of the first; see `free_energy`."""
        pair = self._phase(first), self._phase(second)
        states, others = (self._states(x, temperature_K, pressure_GPa, fraction) for x in pair)
        if not np.array_equal(states, others):
            raise QuorumError(f"{first} and {second} differ in composition; expected the same")
        return self._result(Balance.between(*pair, states), states, f"G of {second} − {first}")

    @cached_property
    def _vacancies(self) -> dict[str, Vacancy]:
        every = (Vacancy(x) for x in self._phases if x.survey.phase.table.vacancy)
        return {vacancy.name: vacancy for vacancy in every if vacancy.removals}

    def vacancy(self, phase: str, temperature_K: Any, pressure_GPa: Any = None) -> Result:
        """The free energy of formation G_f of a vacancy in eV; see `free_energy`.

        The fraction of empty sites is exp(−G_f/kT). The phase needs `vacancy = true`.
        """
        own = self._phase(phase)
        if phase not in self._vacancies:
            path = self._system.file.path
            raise QuorumError(f"{phase}: has no vacancy; give it vacancy = true, and run {path}")
        states = self._states(own, temperature_K, pressure_GPa, None)
        return self._vacancies[phase].result(states, self._origin)

    def _phase(self, name: str) -> FreeEnergy:
        known: Mapping[str, FreeEnergy] = {phase.name: phase for phase in self._phases}
        if name not in known:
            advice = nearest(name, known) if known else "none has one yet: run `quorum phases`"
            raise QuorumError(f'phase: "{name}" has no free energy; {advice}')
        return known[name]

    def _states(self, phase: FreeEnergy, kelvin: Any, pressure_GPa: Any, fraction: Any) -> Any:
        ranges = {
            "pressure_GPa": self._system.pressures_GPa,
            "fraction": phase.survey.phase.fractions,
        }
        values = []
        for (key, (low, high)), value in zip(ranges.items(), (pressure_GPa, fraction), strict=True):
            value = low if value is None and low == high else value
            if value is None or not low - 1e-9 <= np.min(value) <= np.max(value) <= high + 1e-9:
                expected = f"{low:g}" if low == high else f"{low:g} to {high:g}"
                raise QuorumError(f"{key}: got {value}, expected {expected} for {phase.name}")
            values.append(value)
        if not np.min(kelvin) > 0:
            raise QuorumError(f"temperature_K: got {kelvin}, expected positive numbers")
        return states_of(kelvin, *values)

    def _result(self, balance: Balance, states: Any, name: str) -> Result:
        size = self._system.size
        origin = replace(self._origin, name=name, unit="eV/molecule" if size > 1 else "eV")
        balance = balance.times(size)
        return balance.result(origin, balance.value.reshape(states.shape[:-1]))


def surveys_of(system: System, potential: ForceField) -> list[Survey]:
    """Read the folders of all phases; raises `QuorumError` for those of other input."""
    stores = [Store(system, phase) for phase in system.phases]
    for store in stores:
        store.facts(system.fixed(potential, store.phase))
    return [Survey(system, store) for store in stores]


def analyse(path: str) -> Diagram:
    """The results of phases.toml, by all that has run so far. It needs no LAMMPS.

    Raises:
        QuorumError: bad input, a damaged file, or a folder of other input.
    """
    system = read_system(str(path))
    potential = read_potential(system.file)
    return Diagram(system, potential, surveys_of(system, potential))
