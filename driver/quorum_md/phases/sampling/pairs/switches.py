"""The two stages of a switching cycle: potential ↔ pair potential, and that ↔ reference system.

A work is the estimate of one switch for the free energy of the first of these systems minus that
of the second, in kT per atom. The kernel moves the atoms in both stages, and LAMMPS gives only the
forces of the potential. Every rank of a job follows the trajectory of its first rank.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from functools import partial

import numpy as np
from scipy.integrate import trapezoid

from ....base.arrays import Array
from ....lammps.box import Frame
from ....lammps.stability import COLLAPSES, LEAVES_SITES, PhaseChanged
from ....units import thermal_energy_eV
from ...blocks.reference import (
    FLUID,
    FLUID_REACH,
    FLUID_STRENGTH,
    GAS,
    SPRINGS,
    compute_fluid_excess_kT,
    fluid_sigma_A,
)
from ...blocks.store import Block
from ..anchor_run import ANGLE
from ..evaluator import Evaluator
from ..molecular.watch import watch_of
from ..sites import MOST_REPEATS
from .fit import PairTables, compute_spacing_A, find_pairs, make_fine_grid_A, tabulate
from .kernel import PairDynamics

PAIR_ANGLE = 0.15  # ω Δt without the potential
_FRICTION = 1 / 3  # over ω
_LOOK_STEPS = 100  # between two looks at the sites of a crystal
_WAVE_LOOKS = 10  # of these, for each look at the density waves in the second stage
_REST_STEPS = 150  # before a switch of the second stage
_GAS_COUPLING = 0.02  # λ + this falls geometrically, which is heating at a steady rate


class Switches:
    """The atoms of one reference state. Its methods raise `PhaseChanged` and `QuorumError`.

    Args:
        frame: box and types, with the mean sites of a crystal.
        start: as from `anchor_start`.
    """

    def __init__(
        self,
        box: Evaluator,
        frame: Frame,
        start: Block,
        tables: PairTables,
        reference: str,
        generator: np.random.Generator,
    ) -> None:
        self.box = box
        self._frame = frame
        self._tables = tables
        self._phase = box.context.store.phase
        self.reference = reference
        self._kT_eV = thermal_energy_eV(float(start["state"][0]))
        self._frequency = math.sqrt(start["stiffness_eV_A2"] / self._kT_eV)
        self._sigma_A = fluid_sigma_A(compute_spacing_A(frame) ** 3)
        self._watch = watch_of(self._phase, frame.cell_A, frame.scaled)
        fluid = None
        if reference == FLUID:
            distances_A = make_fine_grid_A(tables.cutoff_A)
            fluid = tabulate(distances_A, *self._compute_fluid(distances_A))
        spring = start["spring_eV_A2"] / self._kT_eV if reference == SPRINGS else 0.0
        self._dynamics = PairDynamics(frame, tables, generator, fluid, spring)

    @property
    def scaled(self) -> Array:
        """(N, 3) the present scaled positions."""
        return np.asarray(self._dynamics.positions_A @ np.linalg.inv(self._frame.cell_A))

    def place(self, scaled: Array) -> None:
        """Put the atoms at scaled positions; those of a crystal must lie around its sites."""
        steps = scaled - self._frame.scaled
        self._dynamics.positions_A[:] = (scaled - steps.round()) @ self._frame.cell_A

    def compute_energies_kT(self) -> Array:
        """Return the energies per atom of the pair potential and of the reference."""
        return np.asarray(self._advance(np.zeros((1, 2)), 0.0)[0])

    def equilibrate(self, n_steps: int) -> None:
        """Run on the pair potential."""
        self._run_kernel(np.ones(n_steps))
        if self._tables.has_overlap(self._frame._replace(scaled=self.scaled)):
            raise PhaseChanged(COLLAPSES)

    def run_mixture(self, couplings: Array) -> Array:
        """Run on λ U + (1 − λ) U_pairs, and return U − U_pairs in kT per atom before each step."""
        return self._run_watched(self._advance_mixture, couplings, 1)

    def _advance_mixture(self, couplings: Array) -> Array:
        box = self.box
        gaps_kT = np.empty(len(couplings))
        for step, coupling in enumerate(couplings):
            energy_eV, forces = box.evaluate(self._frame.cell_A, self._dynamics.positions_A)
            weights = np.array([[1 - coupling, 0.0]])
            of_pairs = self._advance(weights, ANGLE, coupling / self._kT_eV * forces)[0, 0]
            gaps_kT[step] = energy_eV / (box.n_atoms * self._kT_eV) - of_pairs
            box.context.after_steps(1)
        box.check_collapse()
        return gaps_kT

    def switch_potential(self, n_steps: int, is_rising: bool) -> float:
        """Switch from the pair potential to the potential, or back; return the work."""
        couplings = _make_cosine(n_steps)[:: 1 if is_rising else -1]
        return _integrate(self.run_mixture(couplings), couplings)

    def cycle_to_reference(self, n_steps: int) -> Array:
        """Switch from the pair potential to the reference and back; return the two works.

        Those of a melt are counted from the Uhlenbeck–Ford fluid, whichever reference it has.
        """
        rising = _make_cosine(n_steps)
        if self.reference == GAS:
            rising = np.geomspace(_GAS_COUPLING, 1 + _GAS_COUPLING, n_steps) - _GAS_COUPLING
        falling_kT = self._switch_kernel(rising[::-1])
        offset_kT = self._measure_fluid_offset_kT()
        return np.array([falling_kT, self._switch_kernel(rising)]) - offset_kT

    def _switch_kernel(self, couplings: Array) -> float:
        couplings = np.pad(couplings, (_REST_STEPS, 0), "edge")
        return _integrate(self._run_kernel(couplings) @ [1, -1], couplings)

    def _measure_fluid_offset_kT(self) -> float:
        """Return f of the Uhlenbeck–Ford fluid minus that of a melt's reference, where it is."""
        if self.reference == SPRINGS:
            return 0.0
        if self.reference == GAS:
            return compute_fluid_excess_kT(self.box.n_atoms)
        # the pairs beyond the cutoff of the table, to first order
        frame = self._frame._replace(scaled=self.scaled)
        (distances_A,) = find_pairs(frame, FLUID_REACH * self._sigma_A, "d")
        whole_kT = self._compute_fluid(distances_A)[0].sum() / self.box.n_atoms
        return float(whole_kT - self.compute_energies_kT()[1])

    def _compute_fluid(self, distances_A: Array) -> tuple[Array, Array]:
        """Return the Uhlenbeck–Ford potential in kT, and its derivative."""
        squares = (distances_A / self._sigma_A) ** 2
        energies_kT = -FLUID_STRENGTH * np.log(-np.expm1(-squares))
        return energies_kT, -2 * FLUID_STRENGTH * squares / (distances_A * np.expm1(squares))

    def _run_kernel(self, couplings: Array) -> Array:
        weights = np.column_stack([couplings, 1 - couplings])
        return self._run_watched(partial(self._advance, angle=PAIR_ANGLE), weights, _WAVE_LOOKS)

    def _run_watched(self, advance: Callable[[Array], Array], rows: Array, stride: int) -> Array:
        """Make a step for each row, and judge the density waves at one look in `stride`.

        Steps that end away from the sites of a crystal are repeated.
        """
        values = []
        cell_A = self._frame.cell_A
        for end in range(_LOOK_STEPS, len(rows) + _LOOK_STEPS, _LOOK_STEPS):
            before_A = self._dynamics.positions_A.copy()
            for _ in range(MOST_REPEATS):
                new = advance(rows[end - _LOOK_STEPS : end])
                self.box.context.after_steps(0)
                if self._watch.is_on_sites(self.scaled, cell_A):
                    break
                self._dynamics.positions_A[:] = before_A
            else:
                raise PhaseChanged(LEAVES_SITES)
            values.append(new)
            is_due = end <= len(rows) and len(values) % stride == 0
            if is_due and (change := self._watch.of_frame(self.scaled, cell_A)):
                raise PhaseChanged(change)
        return np.concatenate(values)

    def _advance(self, weights: Array, angle: float, external: Array | None = None) -> Array:
        angle *= self.box.context.system.file.settings.run.timestep_factor
        energies = self._dynamics.run(weights, angle / self._frequency, _FRICTION * angle, external)
        if self.box.comm.size > 1:  # processors of different kinds round differently
            self.box.comm.Bcast(energies)
            self.box.comm.Bcast(self._dynamics.positions_A)
        return energies / self.box.n_atoms


def _make_cosine(n_steps: int) -> Array:
    return np.asarray(np.sin(np.linspace(0, np.pi / 2, n_steps)) ** 2)


def _integrate(gaps_kT: Array, couplings: Array) -> float:
    """Return the integral over λ from 0 to 1, for couplings that rise or fall."""
    return float(trapezoid(gaps_kT, couplings) / (couplings[-1] - couplings[0]))
