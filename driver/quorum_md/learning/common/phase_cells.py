"""The small cells of all phases, at the volumes that a teacher gives them, and their first frames.

The teacher is the method that labels structures: DFT, or the potential that gets a surrogate.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Sequence
from typing import NamedTuple

import numpy as np
from ase import Atoms
from numpy.random import Generator

from ...lammps.cells import sites_of
from ...models.dft.reference import Reference
from ...phases.system.phase import Phase
from ...phases.system.system import System
from ...verification.cells import with_volume
from ...verification.phase_cells import Start, small_starts
from .cells import (
    COLLIDING,
    FIRST,
    MIXED,
    N_MIXED,
    Distances,
    arranged,
    disordered,
    has_order,
    mixed_melts,
    near_structures,
    packed_melts,
    with_collisions,
)

_N_NEAR = 4  # cells whose atoms are displaced step by step, by which units are checked
_N_FIRST = {False: 6, True: 10}  # structures of a phase, by `is_melt`; a solution has twice as many
_REDRAWN = 0.5  # part of the sites of an alloy whose element is drawn at random
_REACH = 2.0  # on the displacements of `disordered`, which makes those of a hot crystal


class Static(NamedTuple):
    """A perfect crystal of one composition at its least enthalpy."""

    phase: Phase
    fraction: float
    volumes_A3: list[float]  # per atom, at the lowest and the highest pressure
    bulk_energy_eV: float  # bulk modulus times volume, per atom
    distances_A: Distances  # at the lowest pressure


def list_static_fractions(phase: Phase) -> list[float]:
    """Return both ends of a solution, or the x of a perfect crystal."""
    return [phase.stoichiometry] if phase.has_own_sites else [*phase.fractions]


class Cells:
    """The small cells of the phases of a diagram, with `n_atoms` atoms or a few more."""

    def __init__(
        self, system: System, reference: Reference, statics: Sequence[Static], n_atoms: int
    ) -> None:
        self.system = system
        self.reference = reference
        self.statics = statics
        self.starts = small_starts(system, n_atoms, is_tight=True)
        self.widened: dict[str, tuple[float, ...]] = {}  # fractions that a diagram has reached

    def volume_A3(self, phase: Phase, fraction: float, pressure_GPa: float) -> float:
        """The static volume per atom of a crystal; for a melt that of the crystals."""
        own = [x for x in self.statics if phase.is_melt or x.phase.name == phase.name]
        own.sort(key=lambda x: x.fraction)
        ends_GPa = self.system.pressures_GPa
        volumes_A3 = [np.interp(pressure_GPa, ends_GPa, x.volumes_A3) for x in own]
        return float(np.interp(fraction, [x.fraction for x in own], volumes_A3))

    def sites(self, phase: Phase, fraction: float, pressure_GPa: float, rng: Generator) -> Atoms:
        """The cell of a phase at its static volume.

        The composition of an alloy scatters, so that a fit can tell the energies of its elements
        apart: the boxes of its runs round the formula in other ways than these cells do.
        """
        atoms = arranged(phase, start := self.starts[phase.name], fraction, rng)
        for group in start.mixed:
            own = np.flatnonzero(np.isin(atoms.get_chemical_symbols(), group))
            redrawn = own[rng.random(len(own)) < _REDRAWN]
            atoms.numbers[redrawn] = rng.choice(atoms.numbers[own], len(redrawn))
        return with_volume(atoms, self.volume_A3(phase, fraction, pressure_GPa), phase.is_melt)

    def for_teacher(self, atoms: Atoms, kind: str) -> Atoms:
        """A structure as the teacher gets it. All of one phase have the same k-points."""
        phase = next(x for x in self.system.phases if x.name == kind.partition(":")[0])
        state = float(np.mean(phase.fractions)), self.system.pressures_GPa[1]
        cell = self.sites(phase, *state, np.random.default_rng(0))
        return self.reference.prepare(atoms, {"config_type": kind}, cell, phase.name)

    def states(self, phase: Phase, n: int, rng: Generator) -> Iterator[tuple[float, float]]:
        """Fractions and pressures across the range of a phase, with more at its ends."""
        parts = np.clip(np.linspace(-0.15, 1.15, n), 0, 1)
        fractions = np.interp(parts, (0, 1), self.widened.get(phase.name, phase.fractions))
        pressures_GPa = np.interp(rng.permutation(parts), (0, 1), self.system.pressures_GPa)
        return zip(fractions.tolist(), pressures_GPa.tolist(), strict=True)

    def near_structures(self, rng: Generator) -> list[Atoms]:
        """A few structures of the first crystal, in which energies and forces tell each other."""
        phase, fraction = self.statics[0][:2]
        cell = self.sites(phase, fraction, self.system.pressures_GPa[0], rng)
        return [
            self.for_teacher(x, phase.name + FIRST) for x in near_structures(cell, _N_NEAR, rng)
        ]

    def first_structures(self, rng: Generator) -> Iterator[Atoms]:
        """Disordered crystals and packed melts, which need no committee."""
        for phase in self.system.phases:
            states = [*self.states(phase, n_first_of(phase), rng)]
            cells = [self.sites(phase, *state, rng) for state in states]
            if phase.is_melt:
                distances_A = [
                    self._distances_A(x, *state) for x, state in zip(cells, states, strict=True)
                ]
                structures = packed_melts(cells, distances_A, rng)
            else:
                structures = disordered(cells, len(cells), rng, _REACH)
            for atoms, cell in zip(structures, cells, strict=True):
                moved = atoms.get_scaled_positions(wrap=False) - cell.get_scaled_positions(False)
                given = self.for_teacher(atoms, phase.name + FIRST)
                if not phase.is_melt:
                    given.info["displaced_A"] = float((moved @ atoms.cell.array).std())
                yield given

    def mixed_structures(self, rng: Generator, kind: str = MIXED) -> list[Atoms]:
        """Melts without their chemical order, if they have one.

        A free energy leads through such structures, so that a committee must not prefer them.
        In those of the kind `COLLIDING`, some like atoms also overlap.
        """
        structures = []
        for phase in (x for x in self.system.phases if x.is_melt):
            fraction, pressure_GPa = float(np.mean(phase.fractions)), self.system.pressures_GPa[0]
            cells = [self.sites(phase, fraction, pressure_GPa, rng) for _ in range(N_MIXED)]
            if has_order(distances_A := self._distances_A(cells[0], fraction, pressure_GPa)):
                melts = mixed_melts(cells, distances_A, rng)
                if kind == COLLIDING:
                    melts = [with_collisions(x, distances_A, rng) for x in melts]
                structures += [self.for_teacher(x, phase.name + kind) for x in melts]
        return structures

    def molten_starts(self, frames: Sequence[Atoms]) -> dict[str, Start]:
        """The starts, in which a melt is the last of its frames that has its size, if there is one.

        A committee may not stand the heat that melts a crystal at once.
        """
        starts = dict(self.starts)
        for phase in (x for x in self.system.phases if x.is_melt):
            start = starts[phase.name]
            own = [x for x in frames if x.info.get("config_type") == phase.name]
            if own := [x for x in own if len(x) == len(start.atoms)]:
                melt = with_elements_of(start.atoms, own[-1], np.random.default_rng(0))
                starts[phase.name] = start._replace(atoms=melt, is_molten=True)
        return starts

    def _distances_A(self, cell: Atoms, fraction: float, pressure_GPa: float) -> Distances:
        """The distance of each pair in the crystal of the nearest composition that has it."""
        known: dict[tuple[int, int], float] = {}
        for x in sorted(self.statics, key=lambda x: -abs(x.fraction - fraction)):
            part = (
                np.interp(pressure_GPa, self.system.pressures_GPa, x.volumes_A3) / x.volumes_A3[0]
            )
            known |= {pair: length_A * part ** (1 / 3) for pair, length_A in x.distances_A.items()}
        numbers, shortest_A = np.unique(cell.numbers).tolist(), min(known.values())
        own_A = {z: known.get((z, z), shortest_A) for z in numbers}
        return {(a, b): (own_A[a] + own_A[b]) / 2 for a in numbers for b in numbers} | known


def with_elements_of(sites: Atoms, melt: Atoms, rng: Generator) -> Atoms:
    """A melt with the composition of a cell of its size. Few of its atoms change their element."""
    atoms, surplus = sites_of(melt), Counter(melt.numbers.tolist())
    surplus.subtract(sites.numbers.tolist())
    changed = [
        k
        for z, n in (+surplus).items()
        for k in rng.choice(np.flatnonzero(melt.numbers == z), n, replace=False)
    ]
    atoms.numbers[changed] = [*(-surplus).elements()]
    return atoms


def n_first_of(phase: Phase) -> int:
    """The number of first structures of a phase."""
    return _N_FIRST[phase.is_melt] * (2 if phase.is_solution else 1)


def stiffness_eV_A2(frames: Sequence[Atoms]) -> float:
    """Force over displacement in the first crystals, for their stiffest element."""
    ratios = [
        np.sqrt(np.mean(x.get_forces()[x.numbers == z] ** 2)) / x.info["displaced_A"]
        for x in frames
        if "displaced_A" in x.info
        for z in np.unique(x.numbers)
    ]
    return float(np.quantile(ratios, 0.75))
