"""Semi-grand swaps that hold a solution near one composition, and measure its ∂g/∂x.

The swaps see the energy U + N [κ (x − c)² − μ x]. Then ∂g/∂x = μ − 2κ (⟨x⟩ − c), also where the
solution is unstable: Sadigh et al., Phys. Rev. B 85, 184203 (2012), doi:10.1103/PhysRevB.85.184203.
"""

from __future__ import annotations

import numpy as np

from ...units import thermal_energy_eV
from .._grid import State
from .box import Box, seed_of

KAPPA_KT = 20.0
EVERY = 10  # steps between two sets of trials


class Swaps:
    """The swaps of one box. `mu_eV` leaves out the masses."""

    def __init__(self, box: Box, state: State, generator: np.random.Generator) -> None:
        self._box, self._state, self._generator = box, state, generator
        self._first, self._second = box.bench.types_of(box.bench.store.phase.axis).tolist()
        self.kappa_eV = KAPPA_KT * thermal_energy_eV(state.temperature_K)
        self._is_native = box.bench.potential.is_model_alone
        self._is_on = False
        self.mu_eV = 0.0

    def guess_mu_eV(self) -> float:
        """∂g/∂x of an ideal solution, with the mean energy of changing a few single atoms."""
        box, x, types = self._box, self._state.fraction, self._box.look()[0].types
        energy_eV, changes_eV = box.set_up(), []
        for old, new, sign in ((self._first, self._second, 1), (self._second, self._first, -1)):
            changes = []
            for atom in np.flatnonzero(types == old)[:4] + 1:
                box.do(f"set atom {atom} type {new}")
                changes.append(box.set_up() - energy_eV)
                box.do(f"set atom {atom} type {old}")
            changes_eV += [sign * np.mean(changes)] if changes else []
        ideal_eV = thermal_energy_eV(self._state.temperature_K) * np.log(x / (1 - x))
        return float(np.mean(changes_eV) + ideal_eV)

    def slope_eV(self, fraction: float) -> float:
        """∂g/∂x, if the swaps have given this mean fraction."""
        return self.mu_eV - 2 * self.kappa_eV * (fraction - self._state.fraction)

    def start(self, mu_eV: float) -> None:
        """Switch the swaps on, or give them another μ. `Box.set_up` must follow."""
        box, state, self.mu_eV = self._box, self._state, mu_eV
        mu, kappa = (float(x) / box.units.energy_eV for x in (mu_eV, self.kappa_eV))
        seed, x = seed_of(self._generator), state.fraction
        types = f"types {self._first} {self._second}"
        if self._is_on:
            box.do("unfix quorum_swaps")
        if self._is_native:
            mus, targets = np.zeros((2, len(box.masses_Da)))
            mus[self._second - 1], targets[[self._first - 1, self._second - 1]] = mu, (1 - x, x)
            ensemble = (
                f"sgc {' '.join(map(str, mus))} vcsgc {kappa / 2} {' '.join(map(str, targets))}"
            )
            trials = f"{EVERY} {box.n_atoms // 5} {seed} {state.temperature_K}"
            box.do(f"fix quorum_swaps all quorum/swap {trials} {types} {ensemble}")
        else:
            # fix atom/swap has no κ, but takes in the energies of other fixes
            box.do(f"variable quorum_term atom {kappa}*(v_quorum_x-{x})^2-({mu})*v_quorum_x")
            if not self._is_on:
                box.do(
                    f"variable quorum_second atom type=={self._second}",
                    "compute quorum_x all reduce ave v_quorum_second",
                    "variable quorum_x equal c_quorum_x",
                    "variable quorum_zero equal 0",
                    "fix quorum_term all addforce v_quorum_zero 0 0 energy v_quorum_term",
                    "fix_modify quorum_term energy yes",
                )
            trials = f"{EVERY} 20 {seed} {state.temperature_K}"
            box.do(f"fix quorum_swaps all atom/swap {trials} ke no semi-grand yes {types} mu 0 0")
        self._is_on = True

    def is_second(self, types: np.ndarray) -> np.ndarray:
        return np.asarray(types == self._second)

    def own_energy_eV(self) -> float:
        """The part of LAMMPS's potential energy that is of the swaps, not of the potential."""
        if self._is_native:
            return 0.0
        return self._box.scalar_of_fix("quorum_term") * self._box.units.energy_eV
