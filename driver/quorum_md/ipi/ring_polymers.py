"""Ring polymers that i-PI moves in this process, with forces from a function.

Only static averages are meaningful, not the dynamics.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

import numpy as np

from ..base.arrays import Array
from ..units import BOHR_A, DALTON_ELECTRON_MASSES, HARTREE_EV, thermal_energy_eV
from .patches import stepper

# from the cell (3, 3) as rows and the positions (N, 3): energy, forces (N, 3) and virial (3, 3)
Evaluate = Callable[[Array, Array], tuple[float, Array, Array]]
_ANGLE = 0.3  # ω Δt: the time step times the highest atomic frequency
_BATH_STEPS, _PISTON_STEPS = 10, 10  # time of the thermostats; inverse frequency of the barostat
_BULK = 0.2  # B v over k v^(2/3) in a close-packed crystal with the stiffness k; others are softer


@dataclass(frozen=True)
class Conditions:
    """The ensemble of ring polymers, and the scales of their motion."""

    temperature_K: float
    pressure_GPa: float
    barostat: str  # "", or what is free: "volume", "edges" or "all"
    masses_Da: Array  # (N,)
    quantum_eV: float  # ħω of the fastest kind of atoms
    stiffness_eV_A2: float


class RingPolymers:
    """Path-integral dynamics by BAOAB, from a cell (3, 3) and positions (beads, N, 3) in Å.

    Inner modes that are faster than the atoms get more mass, so the time step is the classical one
    for any number of beads.
    """

    def __init__(
        self,
        conditions: Conditions,
        cell_A: Array,
        positions_A: Array,
        evaluate: Evaluate,
        generator: np.random.Generator,
    ) -> None:
        """Set up the simulation in i-PI.

        Args:
            evaluate: maps a cell and the positions of one bead in Å to the energy in eV, the forces
                in eV/Å and the virial in eV.
            generator: draws the first momenta and the seed of the thermostats.
        """

        def in_atomic_units(cell: Array, positions: Array) -> tuple[Any, ...]:
            """Call *evaluate* as a driver of i-PI: in atomic units, with empty extras."""
            energy_eV, forces, virial_eV = evaluate(cell.T * BOHR_A, positions * BOHR_A)
            return energy_eV / HARTREE_EV, forces * BOHR_A / HARTREE_EV, virial_eV / HARTREE_EV, ""

        self._shape = positions_A.shape
        self.step = stepper(_input(conditions, cell_A, positions_A, generator), in_atomic_units)

    def advance(self, n_steps: int) -> tuple[Array, Array, Array]:
        """Run *n_steps* steps of dynamics, at least one.

        Returns:
            The cell (3, 3) in Å with its vectors as rows, the positions (beads, N, 3) in Å, and the
            forces (beads, N, 3) in eV/Å.
        """
        for _ in range(n_steps):
            cell, positions, forces = self.step()
        forces = forces.reshape(self._shape) * HARTREE_EV / BOHR_A
        return cell.T * BOHR_A, positions.reshape(self._shape) * BOHR_A, forces


def _list(values: Array) -> str:
    """Format an array as a flat list for i-PI's XML, "[ 1, 2 ]", with all its digits."""
    return "[ " + ", ".join(f"{x:.17g}" for x in np.ravel(values)) + " ]"


def _input(
    conditions: Conditions, cell_A: Array, positions_A: Array, generator: np.random.Generator
) -> str:
    """Format the XML input of i-PI, in atomic units; *generator* draws the momenta and a seed."""
    n_beads, n, _ = positions_A.shape
    kT_eV = thermal_energy_eV(conditions.temperature_K)
    kT = kT_eV / HARTREE_EV
    frequency = conditions.quantum_eV / HARTREE_EV
    timestep = _ANGLE / frequency
    masses = conditions.masses_Da * DALTON_ELECTRON_MASSES
    inner_frequencies = np.minimum(
        2 * n_beads * kT * np.sin(np.pi * np.arange(1, n_beads) / n_beads), frequency
    )
    momenta = generator.normal(size=positions_A.shape) * np.sqrt(n_beads * kT * masses)[:, None]
    barostat = pressure = ""
    if conditions.barostat:
        work_eV = _BULK * conditions.stiffness_eV_A2 * (np.linalg.det(cell_A) / n) ** (2 / 3)
        tau = _PISTON_STEPS * timestep * (3 * work_eV / kT_eV) ** 0.5
        mode = "isotropic" if conditions.barostat == "volume" else "flexible"
        barostat = f"<barostat mode='{mode}'><tau>{tau:.17g}</tau>"
        if conditions.barostat == "edges":
            barostat += "<hfix>[ offdiagonal ]</hfix>"
        barostat += f"<thermostat mode='langevin'><tau>{_BATH_STEPS * timestep:.17g}</tau>"
        barostat += "</thermostat></barostat>"
        pressure = f"<pressure units='gigapascal'>{conditions.pressure_GPa:.17g}</pressure>"
    return f"""<simulation verbosity='quiet' threading='false'>
 <output prefix='i-pi'></output>
 <prng><seed>{generator.integers(1, 2**31)}</seed></prng>
 <ffdirect name='forces' threaded='false' pbc='false'><pes>dummy</pes></ffdirect>
 <system>
  <beads natoms='{n}' nbeads='{n_beads}'>
   <q shape='({n_beads}, {3 * n})'>{_list(positions_A / BOHR_A)}</q>
   <p shape='({n_beads}, {3 * n})'>{_list(momenta)}</p>
   <m shape='({n})'>{_list(masses)}</m>
   <names shape='({n})'>[ {", ".join(["X"] * n)} ]</names></beads>
  <cell shape='(3, 3)'>{_list(cell_A.T / BOHR_A)}</cell>
  <forces><force forcefield='forces'></force></forces>
  <normal_modes transform='matrix'>
   <frequencies style='manual'>{_list(inner_frequencies)}</frequencies></normal_modes>
  <motion mode='dynamics'><fixcom>False</fixcom>
   <dynamics mode='{"npt" if barostat else "nvt"}' splitting='baoab'>
    <timestep>{timestep:.17g}</timestep>{barostat}
    <thermostat mode='pile_l'><tau>{_BATH_STEPS * timestep:.17g}</tau>
     <pile_lambda>0.5</pile_lambda></thermostat></dynamics></motion>
  <ensemble><temperature>{kT:.17g}</temperature>{pressure}</ensemble>
 </system>
</simulation>
"""
