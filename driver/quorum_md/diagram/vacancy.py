"""The free energy of formation G_f of a vacancy. The fraction of empty sites is exp(−G_f/kT)."""

from __future__ import annotations

from dataclasses import dataclass, replace
from typing import Any

import numpy as np

from ..averages.origin import Origin
from ..averages.result import PlainResult, Result, from_members
from ..base.arrays import Array
from ..base.reasons import Kind, Reason, verdict_of
from ..migrations.pickles import Restorable
from ..units import BOLTZMANN_EV_K, thermal_energy_eV
from .combination import LinearCombination, judge_cumulants
from .domain import RUNG, JudgedState, find_nearest
from .free_energy import FreeEnergy
from .surface import Stencil, Surface

_DILUTE = 0.01  # largest fraction of empty sites
_LEAST_ATOMS = 100
# The images of a vacancy change G_f by about so many kT and such a part of it, over the atoms
_IMAGES_KT = 8.0
_IMAGES_PART = 0.2


@dataclass(frozen=True)
class VacancyEnergy(Restorable):
    """G_f in a crystal of one element. It is that of the model, without any correction."""

    crystal: FreeEnergy
    fit: Surface  # in eV, with the errors of the runs that remove an atom
    shifts: Surface | None  # of the members, as in `FreeEnergy`
    third: Surface | None
    measured: tuple[JudgedState, ...]

    @property
    def states(self) -> Array:
        """(m, 3) at which it was measured."""
        return np.array([x.state for x in self.measured])

    def make_result(self, states: Array, origin: Origin) -> PlainResult:
        """Return G_f in eV at states (…, 3)."""
        shape = states.shape[:-1]
        flat = states.reshape(-1, 3)
        mean_eV = self.fit(flat)
        crystal = LinearCombination.at(self.crystal, flat)
        variance_eV2 = self.fit.variance(Stencil.at(flat)) + crystal.sampling_error**2
        images_eV = estimate_images_eV(mean_eV, flat[:, 0], self.crystal.n_atoms)
        error_eV = np.sqrt(variance_eV2 + images_eV**2)
        shifts_eV, noise_eV = _evaluate_members(self.shifts, flat)
        reasons = [x for pair in zip(flat, mean_eV, strict=True) for x in self._judge(*pair)]
        far = crystal.judge_members(counts_links=False) if self.crystal.distances else []
        reasons += far or judge_cumulants(shifts_eV, *_evaluate_members(self.third, flat))
        return from_members(
            mean_eV.reshape(shape)[()],
            error_eV.reshape(shape)[()],
            (mean_eV + shifts_eV).reshape(-1, *shape),
            noise_eV.reshape(shape),
            verdict=verdict_of(reasons),
            reason_details=list(dict.fromkeys(reasons)),
            origin=replace(origin, name=f"G of a vacancy in {self.crystal.name}", unit="eV"),
        )

    def list_temperatures_K(self, pressure_GPa: float) -> Array:
        """Return the rising temperatures that were measured at the nearest pressure."""
        kelvins, pressures_GPa, _ = self.states.T
        nearest_GPa = pressures_GPa[np.abs(pressures_GPa - pressure_GPa).argmin()]
        return np.sort(kelvins[pressures_GPa == nearest_GPa])

    def _judge(self, state: Array, value_eV: float) -> list[Reason]:
        crystal = self.crystal
        subject = f"the vacancy of {crystal.name}"
        nearest = find_nearest(self.measured, state, crystal.domain)
        where = f"{subject} at {crystal.describe(nearest.state)}"
        reasons = [x.but(fact=f"{where} {x.fact}") for x in nearest.reasons]
        low_K, high_K = self.list_temperatures_K(state[1])[[0, -1]]
        if not low_K / RUNG <= state[0] <= high_K * RUNG:
            fact = f"{subject} is extrapolated from {low_K:g} … {high_K:g} K"
            reasons.append(Reason(Kind.EXTRAPOLATED, fact))
        if crystal.n_atoms < _LEAST_ATOMS:
            fact = f"{subject} feels its images in a box of {crystal.n_atoms} atoms"
            reasons.append(Reason(Kind.FINITE_SIZE, fact, f"give atoms = {_LEAST_ATOMS} or more"))
        if value_eV < -np.log(_DILUTE) * thermal_energy_eV(state[0]):
            fact = f"over {_DILUTE:.0%} of the sites of {crystal.name} are empty: vacancies meet"
            reasons.append(Reason(Kind.UNBOUND_VACANCY, fact))
        return [*crystal.judge(state), *reasons]


def estimate_images_eV(formation_eV: Array, kelvins: Array, n_atoms: int) -> Array:
    """Return the likely difference (m,) of G_f (m,) in a box from that in an infinite crystal."""
    of_entropy_eV = _IMAGES_KT * BOLTZMANN_EV_K * kelvins
    return np.asarray(np.hypot(of_entropy_eV, _IMAGES_PART * formation_eV) / n_atoms)


def _evaluate_members(surface: Surface | None, states: Array) -> tuple[Array, Array]:
    """Return the values (K, m) of a surface of the members, and their noise (m,)."""
    if surface is None:
        return np.empty((0, len(states))), np.zeros(len(states))
    return surface(states).T, surface.variance(Stencil.at(states)) ** 0.5


def convert_to_log10_concentration(formation: Result, kelvins: Array) -> Result:
    """Return log10 of the fraction of empty sites, from G_f at these temperatures."""
    result: Any = formation / (-np.log(10) * BOLTZMANN_EV_K * kelvins)
    origin = replace(formation.origin, name="log10 of the fraction of empty sites", unit="")
    return replace(result, origin=origin, reason_details=formation.reason_details)
