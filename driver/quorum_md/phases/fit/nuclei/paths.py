"""The integral over the mass at one state: its nodes and beads, and its value from the blocks.

With the masses m/y², Δg = 2 ∫ (K − 3kT/2) dy/y from 0 to 1. The variable of the quadrature is the
part of this integral that harmonic oscillators have at y, which makes the integrand nearly flat.
"""

from __future__ import annotations

import math
from typing import Any

import numpy as np
from numpy.polynomial import Legendre

from ....averages.timeseries import variance_of_mean
from ....base import checks
from ....base.arrays import Array
from ....diagram.nuclei import compute_oscillator_kT
from ....runs.departures import Outside
from ....units import thermal_energy_eV
from ...blocks.store import Block, outside_of
from ...system.grid import State
from ..measurements import Cumulant, cumulants, rows_of
from ..phase_runs import PhaseRuns
from ..smooth import Datum
from .harmonic import (
    first_order_eV,
    first_order_of,
    fractions_at,
    mean_state,
    oscillator_kinetic,
    quanta_eV,
)

KIND = "paths"
_BEADS_PER_X, _LEAST_BEADS = 2.0, 4
_NODE_XS = (1.5, 5.0, 15.0)  # the largest x for one, two and three nodes beside y = 0


class MassIntegral:
    """The jobs of one held state. Their settings follow from its first block, which never changes.

    Attributes:
        kinds: the kind of job of each node, with y rising to 1. They name the masses.
        place: the state with the fraction of the frame that the jobs begin with.
    """

    def __init__(self, runs: PhaseRuns, state: State, masses_Da: Array) -> None:
        self.runs = runs
        self.state = state
        self.masses_Da = masses_Da
        self._first = first = runs.store.blocks("state", state)[0]
        self._kT_eV = thermal_energy_eV(state.temperature_K)
        self._xs = quanta_eV(runs, state, [first], masses_Da) / self._kT_eV
        self.place = state._replace(fraction=float(first.get("fraction", state[2:])[-1]))
        self.n_beads = max(_LEAST_BEADS, math.ceil(_BEADS_PER_X * self._xs.max()))
        # the nodes and weights of Lobatto, from 0 to 1
        n = 1 + int(np.searchsorted(_NODE_XS, self._xs.max()))
        nodes = np.r_[-1, Legendre.basis(n).deriv().roots(), 1]
        self._weights = 1 / (n * (n + 1) * Legendre.basis(n)(nodes) ** 2)
        scales = np.linspace(0, 1, 1001)
        parts = self._of_oscillators(compute_oscillator_kT, scales[:, None])
        self._scales = np.interp((nodes[1:] + 1) / 2, parts / parts[-1], scales)
        elements = runs.system.file.settings.potential.elements
        masses = (f"{element}{m:.7g}" for element, m in zip(elements, masses_Da, strict=True))
        name = "".join(
            mass
            for mass, element in zip(masses, elements, strict=True)
            if element in runs.phase.counts
        )
        self.kinds = [f"{KIND}-{name}-{k}of{n}" for k in range(1, n + 1)]

    def _of_oscillators(self, function: Any, scale: Any) -> Array:
        """`function` of the oscillators of an atom at y, in eV."""
        fractions = fractions_at(self.runs, self.place)
        return np.asarray(3 * self._kT_eV * function(scale * self._xs, self.n_beads) @ fractions)

    def blocks(self, kind: str) -> list[Block]:
        return self.runs.store.blocks(kind, self.state)

    @property
    def change(self) -> str:
        """The reason why the state has no value and can get none, or ""."""
        if self.n_beads > checks.PHASE_BEADS:
            return f"it needs {self.n_beads} beads, and {checks.PHASE_BEADS} are the most"
        changes = (block["change"] for kind in self.kinds for block in self.blocks(kind))
        return next((str(change) for change in changes if change), "")

    @property
    def lacking(self) -> list[str]:
        return [kind for kind in self.kinds if not self.blocks(kind)]

    def start(self, kind: str) -> Block:
        """The last block of a job; before the first, ring polymers that are points."""
        if blocks := self.blocks(kind):
            return blocks[-1]
        first = self._first
        positions_A = first["scaled"] @ first["mean_cell_A"]
        return {
            "scale": self._scales[self.kinds.index(kind)],
            "masses_Da": self.masses_Da,
            "quantum_eV": self._kT_eV * self._xs.max(),
            "cell_A": np.tril(first["mean_cell_A"]),
            "beads_A": np.tile(positions_A, (self.n_beads, 1, 1)),
        } | {key: first[key] for key in ("stiffness_eV_A2", "types")}

    def value_eV(self) -> tuple[float, list[Datum]]:
        """g with quantum nuclei less g with classical ones, and the parts of its variance."""
        runs = self.runs
        state = self.state
        n_atoms = runs.phase.n_atoms
        weights_eV = self._weights * self._of_oscillators(compute_oscillator_kT, 1.0)
        # at y = 0 the integrand is the term in ħ²
        middle = mean_state(state, runs.store.blocks("state", state))
        factor = weights_eV[0] / (self._kT_eV * self._xs**2 / 8 @ fractions_at(runs, middle))
        first_eV, variance = first_order_eV(runs, state, self.masses_Da)
        value_eV, steps = factor * first_eV, runs.states[state].steps
        data = [Datum("state", state, self.place, steps, n_atoms, factor**2 * variance)]
        for kind, weight_eV in zip(self.kinds, weights_eV[1:], strict=True):
            blocks = self.blocks(kind)
            expected_eV = self._of_oscillators(oscillator_kinetic, blocks[0]["scale"])
            series = weight_eV * rows_of(blocks, "kinetic_eV") / (n_atoms * expected_eV)
            if kind == self.kinds[-1]:
                # what P beads lack, to 1/P²: Takahashi and Imada, doi:10.1143/JPSJ.53.3765
                squares = rows_of(blocks, "square_forces_per_Da") / self.n_beads**2
                series += first_order_of(squares, state, n_atoms)
            value_eV += series.mean()
            steps, cost = (
                sum(int(block["recorded_steps"]) for block in blocks),
                n_atoms * self.n_beads,
            )
            data.append(
                Datum(kind, state, self.place, steps, cost, float(variance_of_mean(series)))
            )
        return float(value_eV), data

    def shifts(self) -> Cumulant:
        """g_k − g of the members with quantum nuclei, by their gaps averaged over the beads."""
        gaps_eV = rows_of(self.blocks(self.kinds[-1]), "gaps_eV")
        return cumulants(gaps_eV, self._kT_eV, self.runs.phase.n_atoms)[0]

    @property
    def outside(self) -> Outside:
        """The extrapolation of the model at the beads of the true masses."""
        return outside_of(self.blocks(self.kinds[-1]))
