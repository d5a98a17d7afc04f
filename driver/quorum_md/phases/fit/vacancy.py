"""The free energy of formation of a vacancy, from the blocks in which an atom is switched off.

G_f = G(box with an empty site) − G(full box) + g, where g is that of an atom of the infinite
crystal. The fraction of empty sites is exp(−G_f/kT).
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import cached_property
from typing import NamedTuple

import numpy as np
from scipy.optimize import brentq
from scipy.special import expit

from ...averages.centring import measure_centring
from ...averages.timeseries import variance_of_mean
from ...base.arrays import Array
from ...base.reasons import Kind, Reason
from ...diagram.combination import LinearCombination
from ...diagram.domain import JudgedState
from ...diagram.vacancy import VacancyEnergy
from ...units import BOLTZMANN_EV_K, EV_A3_GPA, thermal_energy_eV
from ..blocks.store import Block, outside_of
from ..sampling.vacancy_run import COUPLINGS, KIND
from ..system.grid import State
from .free_energy import PhaseFit
from .measurements import Cumulant, cumulant_of, cumulant_rows
from .members import fit_cumulant
from .phase_runs import PhaseRuns
from .smooth import Datum, Smooth, spread_states

_LEAST_OVERLAP = 0.05  # of two neighbouring stages; equal ones have 1
_MOST_LAG = 4.0  # between the falling and the rising blocks, in errors
_MOST_TOUCHES = 0.1  # part of the time in which a neighbour leans on its wall


def _switched(energies_kT: Array) -> tuple[float, Array, float]:
    """G(λ = 1) − G(λ = 0) over kT from ∂U/∂λ (rows, stages), by Bennett's acceptance ratio.

    Also returns the effect of each of these numbers on it, and the least overlap of two stages.
    """
    total, effects, overlaps = 0.0, np.zeros_like(energies_kT), []
    for k, width in enumerate(np.diff(COUPLINGS)):
        pair = width * energies_kT[:, k : k + 2]

        def accepted(change: float, pair: Array = pair) -> Array:
            return np.asarray(expit((change - pair) * [1, -1]))

        ends = pair.min() - 1, pair.max() + 1
        change = brentq(lambda trial: accepted(trial).sum(axis=0) @ [1, -1], *ends, maxiter=1000)
        chances = accepted(change)
        slope = max((chances * (1 - chances)).mean(axis=0).sum(), 1e-12)
        total += change
        effects[:, k : k + 2] -= chances * [1, -1] / slope
        overlaps.append(2 * slope)
    return total, effects, min(overlaps)


class Removal(NamedTuple):
    """G of the positions in the box with an empty site less that in the full box, at one state."""

    value_eV: float
    datum: Datum
    shifts: Cumulant | None  # of G_f of the members
    third: Cumulant | None
    doubts: list[Reason]  # their facts lack the subject, "the vacancy of …"


def _rows(blocks: Sequence[Block], key: str) -> Array:
    return np.concatenate([block[key] for block in blocks])


def _removal_eV(blocks: Sequence[Block], kT_eV: float) -> tuple[float, float, float]:
    """The value of a `Removal`, its variance, and the least overlap."""
    change, effects, overlap = _switched(_rows(blocks, "energies_eV") / kT_eV)
    of_ghost = -1.5 * np.log(2 * np.pi * kT_eV / blocks[0]["spring_eV_A2"])
    # the sum over the stages is the steadier estimate, but lacks their correlation
    variance = max(variance_of_mean(effects).sum(), float(variance_of_mean(effects.sum(axis=1))))
    return -kT_eV * (change + of_ghost), kT_eV**2 * variance, overlap


def good_blocks(runs: PhaseRuns, state: State) -> list[Block] | None:
    """The blocks of a state in which the crystal held; None if over a quarter failed."""
    blocks = runs.store.blocks(KIND, state)
    good = [block for block in blocks if not block["change"]]
    return good if len(good) >= 0.75 * len(blocks) else None


def removal_of(runs: PhaseRuns, state: State) -> Removal | None:
    """Sum up the blocks of a state; None unless it has one in each direction."""
    blocks, n_atoms = good_blocks(runs, state) or [], runs.phase.n_atoms
    directions = [[block for block in blocks if block["is_rising"] == rises] for rises in (0, 1)]
    if not all(directions):
        return None
    kT_eV = thermal_energy_eV(state.temperature_K)
    value_eV, variance, overlap = _removal_eV(blocks, kT_eV)
    (falling, first, _), (rising, second, _) = (
        _removal_eV(direction, kT_eV) for direction in directions
    )
    doubts = []
    if (lag := abs(rising - falling) / (first + second) ** 0.5) > _MOST_LAG:
        variance += (rising - falling) ** 2 / 4
        doubts.append(
            Reason(
                Kind.IRREVERSIBLE,
                f"differs by {lag:.1f} standard errors with the direction: it rebuilds slowly",
            )
        )
    if overlap < _LEAST_OVERLAP:
        doubts.append(
            Reason(
                Kind.IRREVERSIBLE,
                "relaxes so far that its stages hardly overlap",
                "let the range begin higher",
            )
        )
    if (touches := _rows(blocks, "touches").mean()) > _MOST_TOUCHES:
        doubts.append(
            Reason(
                Kind.UNBOUND_VACANCY,
                f"is not bound to a site: a neighbour is half in it {touches:.0%} of the time",
            )
        )
    doubts += outside_of(blocks).reasons("", advice="fit the model to vacancies too")
    gaps_eV, shifts, third = _rows(blocks, "gaps_eV"), None, None
    is_centred = runs.states[state].centring is not None
    for end, sign in enumerate((1, -1) if is_centred else ()):
        centring = measure_centring(gaps_eV[:, end], kT_eV, n_atoms)
        value_eV += sign * n_atoms * centring.value_eV
        variance += n_atoms**2 * centring.variance_eV2
    if gaps_eV.shape[2] > 1:
        empty, full = (cumulant_rows(gaps_eV[:, end], kT_eV, is_centred) for end in (0, 1))
        share = (n_atoms - 1) / n_atoms
        shifts, third = (cumulant_of(a - share * b) for a, b in zip(empty, full, strict=True))
    steps = sum(int(block["recorded_steps"]) for block in blocks)
    return Removal(value_eV, Datum(KIND, state, state, steps, 1.0, variance), shifts, third, doubts)


def wanted_states(runs: PhaseRuns) -> list[State]:
    """The states at which the vacancy of a phase is to be measured."""
    if not runs.phase.table.vacancy:
        return []
    low_K, high_K = runs.system.temperatures_K
    return spread_states(
        runs,
        3 if high_K < 1.5 * low_K else 5,
        lambda state: not runs.states[state].has_strays and good_blocks(runs, state) is not None,
    )


class Vacancy:
    """The vacancy of a crystal of one element. Its nuclei are classical."""

    def __init__(self, crystal: PhaseFit) -> None:
        self.runs = runs = crystal.runs
        self.name = crystal.name
        self._crystal = crystal.free_energy
        found = {state: removal_of(runs, state) for state in runs.states}
        self.removals = {state: removal for state, removal in found.items() if removal is not None}

    def _of_atom_eV(self, states: Array) -> Array:
        """g of the positions in the perfect crystal."""
        return self._crystal(states) - self._crystal.analytic.compute_momenta_eV(states)

    @cached_property
    def fit(self) -> Smooth:
        """G_f in eV, with the errors of the removals."""
        runs = self.runs
        values = {
            state: removal.value_eV + float(self._of_atom_eV(np.array(state)))
            for state, removal in self.removals.items()
        }
        volume_A3 = np.mean([means.volume_A3 for means in runs.states.values()])
        sizes = (
            BOLTZMANN_EV_K * np.ptp([state.temperature_K for state in runs.states]) + 1e-9,
            volume_A3 * np.ptp(runs.system.pressures_GPa) / (4 * EV_A3_GPA),
            0.0,
        )
        return Smooth(
            runs, values, [removal.datum for removal in self.removals.values()], sizes, True
        )

    def crystal_variance(self, states: Array) -> Array:
        """(m,) of g of the perfect crystal."""
        return LinearCombination.at(self._crystal, states).sampling_error ** 2

    def make_energy(self) -> VacancyEnergy:
        """Return G_f as a part of a diagram."""
        states = np.array([*self.removals])
        shifts = [removal.shifts for removal in self.removals.values() if removal.shifts]
        thirds = [removal.third for removal in self.removals.values() if removal.third]
        return VacancyEnergy(
            self._crystal,
            self.fit.surface,
            shifts=fit_cumulant(states, shifts) if shifts else None,
            third=fit_cumulant(states, thirds) if thirds else None,
            measured=tuple(
                JudgedState(at, tuple(removal.doubts)) for at, removal in self.removals.items()
            ),
        )
