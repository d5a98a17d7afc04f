"""Structures for DFT from short runs of small cells, which end where the committee is unsure."""

from __future__ import annotations

import math
from collections.abc import Sequence
from typing import TYPE_CHECKING

import numpy as np
from ase import Atoms, units
from ase.md.langevin import Langevin

from ....lammps.stability import MOLTEN, UNBOUND, rms_displacement
from ....models.dft.inputs import bare
from ....units import EV_A3_GPA
from ...common.cells import MELT_STRAINS, deformed, scaled
from ...common.committee import CRYSTAL, HALTED, MELT, STRAINED_MELT, Conditions
from ..pace import time_scale

if TYPE_CHECKING:
    from ....models import Potential

FROZEN = "frozen"  # a melt that has stopped flowing
SECOND_CRYSTAL = "second_crystal"  # of a transition between two
_FORCE_MAX_EV_A = 20.0  # beyond it, atoms are closer than in any crystal or melt
_STRAIN = 0.01  # standard deviation of the random strains of a cell
_CHECKED = 10  # steps between two looks at forces and spread, and between two changes of volume
_DURATION_FS = (400, 800)  # range of the length of a run at constant volume
_LONGER = 3  # factor on that length at constant pressure, where the volume has to settle
_MELTING = 3.0  # temperature at which a small cell melts at once, over that of its run
_VOLUME_STEP = 0.2  # largest trial change of ln V, times the square root of the number of atoms
# In the second half of its run a frozen melt moves by less than this rms distance, in ρ^(−1/3), and
# its enthalpy lies less than so many kT per atom above the perfect crystal; vibrations make 1.5.
_FLOWING, _MOLTEN_KT = 0.5, 2.0
_BOILING = 0.95  # a melt whose volume is this near to the largest one would boil without that limit
_N_SWAPS = 2  # trials between two looks


class _LeftKnown(Exception):
    """Forces or the spread of the members have passed their limits."""


class SmallRun:
    """Langevin dynamics of a small cell; `last` is the newest frame that the committee knows."""

    def __init__(
        self,
        potential: Potential,
        atoms: Atoms,
        conditions: Conditions,
        timestep_fs: float,
        rng: np.random.Generator,
    ) -> None:
        self.atoms, self.conditions, self.rng, self.last = atoms, conditions, rng, atoms.copy()
        self.sites = atoms.get_scaled_positions(wrap=False)
        self._enthalpies_eV: list[float] = []  # per atom, after each advance
        atoms.calc = potential.calculator(
            "ignore", members=False
        )  # `advance` has limits of its own
        # twice as hot as the crystal, which soon takes half of it as potential energy
        masses_kT = atoms.get_masses()[:, None] * 2 * units.kB * conditions.temperature_K
        atoms.set_momenta(rng.normal(size=(len(atoms), 3)) * np.sqrt(masses_kT))
        self.dynamics = Langevin(
            atoms,
            timestep_fs * units.fs,
            temperature_K=conditions.temperature_K,
            friction=0.02 / time_scale(atoms) / units.fs,
            fixcm=False,
            rng=rng,
        )

    def advance(self, force_max_eV_A: float = _FORCE_MAX_EV_A) -> None:
        """Run `_CHECKED` steps; raises `_LeftKnown` if they end beyond the limits."""
        self.dynamics.run(_CHECKED)
        self.atoms.calc.get_property("energy_ensemble", self.atoms)
        results = self.atoms.calc.results
        spread_eV = float(results["energy_uncertainty"]) / len(self.atoms)
        force_eV_A = np.abs(results["forces"]).max()
        if not (force_eV_A < force_max_eV_A and spread_eV < self.conditions.spread_eV):
            raise _LeftKnown
        self.last = self.atoms.copy()
        self._enthalpies_eV.append(self._enthalpy_eV(results["energy"], self.atoms))

    def _enthalpy_eV(self, energy_eV: float, atoms: Atoms) -> float:
        work_eV = self.conditions.pressure_GPa / EV_A3_GPA * atoms.get_volume()
        return float(energy_eV + work_eV) / len(atoms)

    def has_frozen(self, potential: Potential, crystal: Atoms, n_advances: int) -> bool:
        """True if a melt has been like a crystal in the last advances, since it got its `sites`."""
        static_eV = self._enthalpy_eV(potential.evaluate(crystal)[0].energy_eV, crystal)
        above_eV = np.mean(self._enthalpies_eV[-n_advances:]) - static_eV
        is_cold = above_eV < _MOLTEN_KT * units.kB * self.conditions.temperature_K
        return bool(is_cold and self.displacement() < _FLOWING)

    def displacement(self) -> float:
        """Rms distance of the atoms from their sites, over the spacing of the atoms."""
        atoms = self.atoms
        moved_A = atoms.positions - self.sites @ atoms.cell.array
        return rms_displacement(moved_A) / (atoms.get_volume() / len(atoms)) ** (1 / 3)

    def melt(self, n_most: int) -> None:
        """Heat the cell until its atoms have left their sites, for at most `n_most` advances."""
        kelvin = self.conditions.temperature_K
        self.dynamics.set_temperature(temperature_K=_MELTING * kelvin)
        for _ in range(n_most):
            self.advance(_MELTING * _FORCE_MAX_EV_A)
            if self.displacement() > MOLTEN:
                break
        self.dynamics.set_temperature(temperature_K=kelvin)

    def try_volume(self, range_A3: tuple[float, float]) -> None:
        """One Metropolis step in ln V at constant pressure, within a range of volumes."""
        atoms, conditions = self.atoms, self.conditions
        change = self.rng.uniform(-1, 1) * _VOLUME_STEP / math.sqrt(len(atoms))
        cell, volume_A3 = atoms.cell.array.copy(), atoms.get_volume()
        if not range_A3[0] < volume_A3 * math.exp(change) < range_A3[1]:
            return
        energy_eV = atoms.get_potential_energy()
        atoms.set_cell(cell * math.exp(change / 3), scale_atoms=True)
        work_eV = conditions.pressure_GPa / EV_A3_GPA * volume_A3 * math.expm1(change)
        enthalpy_eV = atoms.get_potential_energy() - energy_eV + work_eV
        exponent = (len(atoms) + 1) * change - enthalpy_eV / (units.kB * conditions.temperature_K)
        if not -self.rng.exponential() < exponent:
            atoms.set_cell(cell, scale_atoms=True)

    def try_swap(self, sites: Sequence[int]) -> None:
        """One Metropolis step in which two of these atoms exchange their places, if they differ.

        Each keeps its momentum, magnetic moment and charge.
        """
        atoms, pair = self.atoms, self.rng.choice(sites, 2, replace=False)
        if atoms.numbers[pair[0]] == atoms.numbers[pair[1]]:
            return
        energy_eV, kT_eV = atoms.get_potential_energy(), units.kB * self.conditions.temperature_K
        atoms.positions[pair] = atoms.positions[pair[::-1]]
        if atoms.get_potential_energy() - energy_eV < kT_eV * self.rng.exponential():
            self.sites[pair] = self.sites[pair[::-1]]
        else:
            atoms.positions[pair] = atoms.positions[pair[::-1]]


def snapshot(
    potential: Potential,
    cell: Atoms,
    conditions: Conditions,
    timestep_fs: float,
    rng: np.random.Generator,
    *,
    kind: str = CRYSTAL,
    barostat: bool = False,
    swapped: Sequence[str] = (),
    strain: float = _STRAIN,
    is_short: bool = False,
) -> Atoms:
    """The last frame of a short run of a strained cell, or of its part that the committee knows.

    Args:
        potential: the committee that moves the atoms.
        cell: small cell of the perfect crystal.
        conditions: temperature, pressure and largest spread of the run.
        timestep_fs: its time step.
        rng: source of strains, velocities, noise and the length of the run.
        kind: `CRYSTAL`, `MELT` or `STRAINED_MELT`.
        barostat: let the volume follow the pressure.
        swapped: elements whose atoms may exchange their places.
        strain: standard deviation of the random strains of the cell.
        is_short: the volume settles at once, so that a barostat needs no longer run.

    Returns:
        The frame, with `kind` as its `config_type`; or `HALTED`, `FROZEN`, and `STRAINED_MELT` for
        a melt that boils.
    """
    noise = rng.normal(0, strain, (3, 3))
    atoms = deformed(cell, (noise + noise.T) / 2)
    if kind == STRAINED_MELT:
        atoms = scaled(atoms, 1 + rng.uniform(*MELT_STRAINS))
    low_A3, high_A3 = (cell.get_volume() * (1 + strain) ** 3 for strain in MELT_STRAINS)
    run = SmallRun(potential, atoms, conditions, timestep_fs, rng)
    n_advances = int(rng.integers(*_DURATION_FS) * time_scale(cell) / timestep_fs / _CHECKED)
    sites = [k for k, symbol in enumerate(cell.symbols) if symbol in swapped]
    try:
        if kind != CRYSTAL:
            run.melt(10 * n_advances)
        n_advances *= _LONGER if barostat and not is_short else 1
        for number in range(n_advances):
            if kind == MELT and number == n_advances // 2:
                run.sites = atoms.get_scaled_positions(wrap=False)
            if barostat:
                run.try_volume((low_A3, high_A3))
            for _ in range(_N_SWAPS if len(sites) > 1 else 0):
                run.try_swap(sites)
            run.advance()
            if kind == CRYSTAL and run.displacement() > UNBOUND:
                break
        if kind == MELT and run.has_frozen(potential, cell, n_advances // 2):
            kind = FROZEN
        elif kind == MELT and barostat and atoms.get_volume() > _BOILING * high_A3:
            kind = STRAINED_MELT
    except _LeftKnown:
        kind = HALTED
    return bare(run.last, config_type=kind)
