"""The relaxation of candidate crystals; by DFT, all in the same batches."""

from __future__ import annotations

import copy
import math
from collections.abc import Sequence
from typing import NamedTuple

import numpy as np
from ase import Atoms
from ase.build import make_supercell
from ase.calculators.singlepoint import SinglePointCalculator
from ase.filters import FrechetCellFilter, UnitCellFilter
from ase.optimize import BFGS

from ...diagram.boundaries.hull import measure_above_hull_eV
from ...lammps.collapse import CollapseError, CollapseGuard
from ...models.dft.inputs import MOMENTS, RELAX_AT, bare
from ...models.dft.labeller import Labeller, NeedsUser
from ...models.dft.reference import Reference, prepare_static
from ...structures.symmetry import primitive_of
from ...units import EV_A3_GPA

MOST_STEPS = 40
_FORCE_EV_A = 0.01
_N_ATTEMPTS = 5  # a search has hundreds of calculations, and needs all of them
# After so many steps a candidate is given up if it lies further above the hull than this plus so
# many times its last gain.
_EARLY_STEPS = 6
_HOPELESS_EV = 0.2
_GAINS_TO_COME = 10
SCREENED_EV = 0.1  # the same above a hull that is known beforehand


class Candidate(NamedTuple):
    """A crystal before it is relaxed."""

    name: str
    prototype: str  # "" for a file of the user
    atoms: Atoms


class KnownResults(SinglePointCalculator):
    """Results that are read only before their atoms move, and need no slow test of that."""

    def check_state(self, atoms: Atoms, tol: float = 0.0) -> list[str]:
        return []


class Relaxation:
    """The primitive cell of a candidate on its way to least enthalpy at one pressure.

    Attributes:
        fraction: its place on the axis of compositions.
        enthalpy_eV: per atom, in the last step that has a result; infinite before the first.
        above_hull_eV: the distance of that enthalpy from the hull at this pressure.
        hull_eV: if it is only screened, the enthalpy of the known hull at its composition. It then
            begins near its volume, and is given up far above that hull.
        failure: the reason why its last step has no result, or "".
    """

    def __init__(
        self, candidate: Candidate, fraction: float, pressure_GPa: float, hull_eV: float = math.inf
    ) -> None:
        self.candidate = candidate
        self.fraction = fraction
        self.pressure_GPa = pressure_GPa
        self.enthalpy_eV = math.inf
        self.above_hull_eV = math.inf
        self.hull_eV = hull_eV
        self.failure = ""
        self.is_running = True
        self.n_steps = 0
        given = candidate.atoms
        # a smaller cell may not have room for the magnetic order
        self.atoms = given.copy() if given.has(MOMENTS) else primitive_of(given)
        self._first = self.atoms.copy()
        self._repeats = np.rint(given.cell.array @ np.linalg.inv(self.atoms.cell.array))
        self._gain_eV = math.inf
        self._guard = CollapseGuard([*self.atoms.symbols], self.atoms.get_volume(), pressure_GPa)
        # Fréchet's derivatives take longer than a classical potential does
        kind = UnitCellFilter if self.is_screened else FrechetCellFilter
        self._filter = kind(self.atoms, scalar_pressure=pressure_GPa / EV_A3_GPA)
        longest_A = min(0.05 * len(self.atoms), 1.0)
        self._optimizer = BFGS(self._filter, logfile=None, maxstep=longest_A, alpha=20)

    @property
    def is_screened(self) -> bool:
        return self.hull_eV < math.inf

    def is_hopeless(self, margin_eV: float = 0.0) -> bool:
        """Return whether no further steps bring the crystal within `margin_eV` of the hull."""
        return self.above_hull_eV > max(margin_eV, _HOPELESS_EV) + _GAINS_TO_COME * self._gain_eV

    def prepare_step(self, reference: Reference) -> Atoms:
        """Return the next structure for DFT."""
        return prepare_static(reference, self.atoms, self._first, self.candidate.name)

    def move_to(self, result: Atoms) -> None:
        """Continue from the structure at which a job has ended its own relaxation."""
        self.atoms.set_cell(result.cell)
        self.atoms.positions = result.positions
        self.take(result, is_last=False)

    def take(self, result: Atoms | str, is_last: bool) -> None:
        """Take the result of a step or the reason for its failure, and move on unless at rest."""
        if isinstance(result, str):
            self.failure = result
            self.is_running = False
            return
        if "stress" not in result.calc.results:
            raise NeedsUser("DFT gives no stress, which [search] needs; name the crystals instead")
        atoms = self.atoms
        try:
            self._guard.check(atoms, result.get_forces())
        except CollapseError as error:
            self.give_up(str(error))
            return
        atoms.calc = KnownResults(atoms, **result.calc.results)
        work_eV = self.pressure_GPa / EV_A3_GPA * atoms.get_volume()
        enthalpy_eV = (result.get_potential_energy() + work_eV) / len(atoms)
        self._gain_eV = abs(self.enthalpy_eV - enthalpy_eV)
        self.enthalpy_eV = enthalpy_eV
        self.is_running = np.abs(self._filter.get_forces()).max() > _FORCE_EV_A and not is_last
        self.n_steps += 1
        if self.n_steps >= _EARLY_STEPS:
            height_eV = enthalpy_eV - self.hull_eV - _GAINS_TO_COME * self._gain_eV
            self.is_running &= height_eV < SCREENED_EV
        if self.is_running:
            self._optimizer.step()

    def end_at(self, atoms: Atoms, enthalpy_eV: float, failure: str) -> None:
        """Take the end of the same relaxation, which has been made elsewhere."""
        self.atoms = atoms
        self.enthalpy_eV = enthalpy_eV
        self.failure = failure
        self.is_running = False

    def give_up(self, failure: str) -> None:
        """End the relaxation of a crystal that has no minimum of its enthalpy."""
        self.failure = failure
        self.is_running = False
        self.enthalpy_eV = math.inf
        self._gain_eV = 0.0

    def scale(self, factor: float) -> Relaxation:
        """Return a copy with other lengths, for one calculation."""
        other = copy.copy(self)
        other.atoms = self.atoms.copy()
        other.atoms.set_cell(factor * self.atoms.cell.array, scale_atoms=True)
        return other

    def build_cell(self) -> Atoms:
        """Return the relaxed crystal in the cell in which it was given."""
        return make_supercell(bare(self.atoms), self._repeats)


def relax_all(relaxations: Sequence[Relaxation], labeller: Labeller) -> None:
    """Relax candidates, with one batch of calculations for each step."""
    reference = labeller.reference
    if reference.is_queued and reference.reads(RELAX_AT):
        _relax_within_jobs(relaxations, labeller)
    for step in range(1, MOST_STEPS + 1):
        running = [relaxation for relaxation in relaxations if relaxation.is_running]
        structures = [relaxation.prepare_step(reference) for relaxation in running]
        for relaxation, result in zip(running, calculate_step(structures, labeller), strict=True):
            relaxation.take(result, step == MOST_STEPS)
        for pressure_GPa in {relaxation.pressure_GPa for relaxation in relaxations}:
            rivals = [
                relaxation for relaxation in relaxations if relaxation.pressure_GPa == pressure_GPa
            ]
            above_eV = measure_above_hull_eV(
                [relaxation.fraction for relaxation in rivals],
                [relaxation.enthalpy_eV for relaxation in rivals],
            )
            for relaxation, distance_eV in zip(rivals, above_eV, strict=True):
                relaxation.above_hull_eV = float(distance_eV)
                if step >= _EARLY_STEPS and relaxation.is_hopeless():
                    relaxation.is_running = False
        if not any(relaxation.is_running for relaxation in relaxations):
            return


def calculate_step(structures: Sequence[Atoms], labeller: Labeller) -> list[Atoms | str]:
    """Calculate one step. If all of many structures fail twice, further attempts will fail too."""
    results = labeller.calculate_aside(structures, 2)
    n_failed = sum(isinstance(result, str) for result in results)
    if n_failed == 0 or n_failed == len(results) > 2:
        return results
    return labeller.calculate_aside(structures, _N_ATTEMPTS)


def _relax_within_jobs(relaxations: Sequence[Relaxation], labeller: Labeller) -> None:
    """Let each job relax its crystal. Where that fails, single steps start from the beginning."""
    structures = [relaxation.prepare_step(labeller.reference) for relaxation in relaxations]
    for relaxation, atoms in zip(relaxations, structures, strict=True):
        atoms.info[RELAX_AT] = relaxation.pressure_GPa
    results = labeller.calculate_aside(structures, 2)
    for relaxation, result in zip(relaxations, results, strict=True):
        if not isinstance(result, str):
            relaxation.move_to(result)
