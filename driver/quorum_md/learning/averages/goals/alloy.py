"""Averages of an alloy as the goal, with its order in equilibrium."""

from __future__ import annotations

from collections.abc import Sequence
from itertools import product
from pathlib import Path
from typing import TYPE_CHECKING

import numpy as np
from ase import Atoms
from numpy.random import Generator

from ....lammps.cells import sites_of
from ....units import EV_A3_GPA
from ....verification.small_run import Judged, SmallRun, added
from ...common.cells import STRAINS, disordered, near_structures, scaled
from ...common.committee import Conditions
from ...common.labels import is_held_out
from ..input import MIXING_ENTHALPY
from ..plan import Plan
from ..runs.averaged import AveragedRun, Left
from ..state.folder import Folder
from ..state.round import values_of
from ..state.rounds import Value
from ..volume import compare_shapes, relaxed, scanned
from .goal import N_FIRST, N_NEAR, Wanted
from .lengths import Sampled
from .one_phase import Crystal, Melt
from .small_runs import Term, check_covered

if TYPE_CHECKING:
    from ....models import Potential

_N_END = 3  # structures of each end member in a round; one is held out


class SolidAlloy(Crystal):
    """Averages of an alloy whose atoms swap their sites. For a mixing enthalpy, its end members
    are in the data and have runs of their own."""

    def __init__(self, plan: Plan, folder: Folder) -> None:
        super().__init__(plan, folder)
        assert plan.alloy is not None
        self.alloy = plan.alloy
        has_ends = MIXING_ENTHALPY in plan.observables
        # lengths of each end member over those of the alloy, once `relax` has found them
        self.ends = dict.fromkeys(self.alloy.elements if has_ends else (), 1.0)

    # --- Structures for DFT -----------------------------------------------------------------------

    def _first_cell(self) -> Atoms:
        """One arrangement, which is the same for all seeds."""
        return self.alloy.arranged(self.plan.cells[0], np.random.default_rng(0))

    def relax(self) -> None:
        given = self.plan.cells[0]
        self.plan = relaxed(self.plan, self.folder, self._first_cell())
        volume_A3 = self.plan.cells[0].get_volume()
        # rounded, so that a similar pressure or formula finds the same results
        near = scaled(given, round((volume_A3 / given.get_volume()) ** (1 / 3), 2))
        for element in self.ends:
            cell = self.alloy.resized(self.alloy.end_member(near, element))
            self.ends[element] = (scanned(cell, self.folder)[0] / volume_A3) ** (1 / 3)

    def _end_member(self, cell: Atoms, element: str) -> Atoms:
        return scaled(self.alloy.end_member(cell, element), self.ends[element])

    def calculate_first(self, rng: Generator) -> None:
        labels, cells = self.folder.labels, self.plan.cells
        n_compared = 0
        for element in [*self.ends][:1]:  # an arrangement does not fit into another shape
            n_compared = compare_shapes([self._end_member(x, element) for x in cells], self.folder)
        labels.compute_all(near_structures(self._first_cell(), N_NEAR, rng))
        shapes = (cells[k % len(cells)] for k in range(N_FIRST - n_compared))
        mixed = [self.alloy.resized(self.alloy.arranged(x, rng, is_exact=False)) for x in shapes]
        pure = [self._end_member(cells[0], element) for element in self.ends]
        labels.compute_all(disordered(mixed + pure, len(mixed + pure), rng))

    @property
    def n_first(self) -> int:
        return super().n_first + (len(STRAINS) + 1) * len(self.ends)

    def is_alike(self, atoms: Atoms) -> bool:
        """True if an earlier result has the alloy's composition, within an atom."""
        n_sites = len(self.alloy.sites(atoms))
        return super().is_alike(atoms) and self.alloy.off_by(atoms) * n_sites <= 1

    def _is_end_member(self, atoms: Atoms) -> bool:
        return any(self.alloy.fractions_in(atoms)[element] == 1 for element in self.ends)

    def is_judge(self, atoms: Atoms) -> bool:
        return super().is_judge(atoms) and (self.is_alike(atoms) or self._is_end_member(atoms))

    def _of_ends(self) -> list[Wanted]:
        return [Wanted(self.phases[0], k == 0, x) for x in self.ends for k in range(_N_END)]

    def first_wanted(self, earlier: Sequence[Atoms]) -> list[Wanted]:
        has_ends = any(is_held_out(atoms) and self._is_end_member(atoms) for atoms in earlier)
        return super().first_wanted(earlier) + ([] if has_ends else self._of_ends())

    def next_wanted(self) -> list[Wanted]:
        return super().next_wanted() + self._of_ends()

    def snapshot(
        self, potential: Potential, cell: Atoms, state: Conditions, wanted: Wanted, rng: Generator
    ) -> Atoms:
        """The last frame of a run with swaps from a random arrangement, or of an end member."""
        if wanted.element:
            cell = self._end_member(cell, wanted.element)
        else:
            cell = self.alloy.resized(self.alloy.arranged(cell, rng, is_exact=wanted.is_held_out))
        return super().snapshot(potential, cell, state, wanted, rng)

    # --- Runs -------------------------------------------------------------------------------------

    def runs(self, model: Path, potential: Potential, state: Conditions) -> list[AveragedRun]:
        """The run of the alloy, and that of each end member."""
        crystal, given = self.plan.crystal, (model, potential, state)
        ends = [self.run_of(self._end_member(crystal, x), *given, f"-{x}") for x in self.ends]
        return [self.run_of(crystal, *given, swapped=self.alloy.elements), *ends]

    def of(self, name: str, runs: Sequence[AveragedRun]) -> list[Sampled]:
        if name != MIXING_ENTHALPY:
            return super().of(name, runs)
        kelvin = runs[0].conditions.temperature_K
        try:
            mixing, *ends = (run.enthalpy() for run in runs)
        except Left as error:
            return [Sampled(error.value(kelvin, name), runs)]
        parts = self.alloy.fractions_in(self.plan.crystal).values()
        for part, enthalpy in zip(parts, ends, strict=True):
            mixing = mixing - part * enthalpy
        per_atom = (mixing * (1e3 / len(self.plan.crystal))).with_unit("meV/atom")
        return [Sampled(value, runs) for value in values_of(per_atom, kelvin, name)]

    # --- The verification -------------------------------------------------------------------------

    @property
    def n_samples(self) -> int:
        return super().n_samples * (1 + len(self.ends))

    def small_crystal(self) -> Atoms:
        rng = np.random.default_rng([self.settings.run.seed, 5000])
        atoms = self.alloy.arranged(super().small_crystal(), rng)
        return sites_of(atoms)

    def for_dft(self, frame: Atoms, kind: str) -> Atoms:
        atoms = super().for_dft(frame, kind)
        return self.alloy.filled(atoms, [*atoms.symbols[self.alloy.sites(atoms)]])

    def _enthalpy_in(self, run: AveragedRun) -> dict[str, float]:
        """The columns of a run whose sum is its enthalpy in eV, each with its factor."""
        (energy, volume), pressure_GPa = run.ENERGY_AND_VOLUME, run.conditions.pressure_GPa
        return {energy: 1.0, volume: pressure_GPa / EV_A3_GPA} if pressure_GPa else {energy: 1.0}

    def columns(self, run: AveragedRun, runs: Sequence[AveragedRun]) -> list[str]:
        own = [x for x in super().columns(run, runs) if x != MIXING_ENTHALPY and run is runs[0]]
        return [*own, *self._enthalpy_in(run)] if self.ends else own

    def term(
        self,
        name: str,
        large: list[Value],
        runs: Sequence[AveragedRun],
        read: Sequence[SmallRun],
        n_large: int,
    ) -> Term:
        if name != MIXING_ENTHALPY:
            return super().term(name, large, runs, read, n_large)
        columns, crystal = self._enthalpy_in(runs[0]), self.plan.crystal
        for run, column in product(read, columns):
            check_covered(run, column)
        weights = [1.0, *(-part for part in self.alloy.fractions_in(crystal).values())]

        def shift() -> Judged:
            enthalpies = [
                added([run.shift(x).times(weight * columns[x]) for x in columns], is_one_run=True)
                for run, weight in zip(read, weights, strict=True)
            ]
            return added(enthalpies, is_one_run=False).times(1e3 / len(crystal))

        return Term(large, [x.value for x in self.of(name, runs)], 1.0, shift)


class MoltenAlloy(SolidAlloy, Melt):
    """Averages of the melt of an alloy."""
