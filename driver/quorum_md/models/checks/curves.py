"""Energy curves of a potential far from equilibrium: of dimers, and of structures that are scaled.

All energies are those that drive the dynamics, above the free atoms of the same potential.
"""

from __future__ import annotations

import copy
import math
from collections.abc import Sequence
from dataclasses import dataclass

import numpy as np
from ase import Atoms
from ase.data import atomic_numbers, covalent_radii

from ...base.arrays import Array
from ...errors import progress
from ...units import EV_A3_GPA
from ..calculators import JoinedPotential
from ..potential import Potential

REACH_MAX_A = 10.0  # atoms that are farther apart count as free, whatever the range of the model
STEP = 1.02  # ratio of the lengths of neighbouring points near a minimum
ATOMS_PER_CALL = 128
_SMALLER = STEP ** np.array([-11, -9, -7, -5, -3, -2, -1])  # lengths from half the volume on


@dataclass(frozen=True)
class Dimer:
    """Energy of two atoms against their distance."""

    elements: tuple[str, str]
    distances_A: Array  # (n,) rising
    energies_eV: Array  # (n,) of both atoms, above the free ones; NaN where the model gives none

    @property
    def name(self) -> str:
        """The pair, as "Nb-Mo"."""
        return "-".join(self.elements)

    @property
    def _lowest(self) -> int:
        return int(np.nan_to_num(self.energies_eV, nan=np.inf).argmin())

    @property
    def lowest_eV(self) -> float:
        """Lowest energy of the curve."""
        return float(self.energies_eV[self._lowest])

    @property
    def distance_A(self) -> float:
        """Distance of the lowest energy; NaN if the atoms only repel each other."""
        return float(self.distances_A[self._lowest]) if self.lowest_eV < 0 else math.nan

    @property
    def wall_eV(self) -> float:
        """Highest energy of atoms that are closer than the sum of their covalent radii."""
        close = self.distances_A < _contact_A(self.elements)
        return float(np.fmax.reduce(self.energies_eV[close]))


@dataclass(frozen=True)
class Stretch:
    """Energy of a structure of which all lengths are scaled, from half its volume to free atoms.

    Without a minimum, the structure is as it was given, and `stiffness_eV` is NaN.
    """

    name: str
    atoms: Atoms  # at the minimum that lies downhill of the given structure
    scales: Array  # (n,) rising lengths, over those of `atoms`
    energies_eV: Array  # (n,) per atom, above `atoms`; NaN where the model gives none
    cohesion_eV: float  # per atom: free atoms above `atoms`
    stiffness_eV: float  # bulk modulus times volume per atom, which is (d²E/d scale²)/9

    @property
    def summit_eV(self) -> float:
        """Highest energy per atom on the way to free atoms."""
        return float(np.fmax.reduce(self.energies_eV[self.scales >= 1]))


@dataclass(frozen=True)
class Squeeze:
    """A structure under pressure, of which all lengths are scaled down to half its volume."""

    atoms: Atoms
    pressure_eV: float  # its pressure at rest times its volume per atom
    stiffness_eV: float  # bulk modulus times volume per atom
    scales: Array  # (n,) rising lengths below 1, over those of `atoms`
    enthalpies_eV: Array  # (n,) per atom at that pressure, above `atoms`

    @property
    def pressure_GPa(self) -> float:
        """The pressure of the atoms at rest."""
        return float(EV_A3_GPA * self.pressure_eV * len(self.atoms) / self.atoms.get_volume())


class Curves:
    """Computes the curves of a potential. Energies that it refuses to give are NaN."""

    def __init__(self, potential: Potential):
        self.potential = _without_comparison(potential)
        self._reach_A = float(np.clip(1.02 * potential.interaction_range_A, 3.0, REACH_MAX_A))
        self._free_eV: dict[str, float] = {}

    def energies_eV(self, structures: Sequence[Atoms]) -> Array:
        """(n,) energies per atom."""
        size = max(1, ATOMS_PER_CALL // max(map(len, structures)))
        parts = [self._batch(structures[k : k + size]) for k in range(0, len(structures), size)]
        return np.concatenate(parts) / [len(atoms) for atoms in structures]

    def _batch(self, structures: Sequence[Atoms]) -> Array:
        try:
            with np.errstate(all="ignore"):
                columns = self.potential.forward(structures, False).energies_eV
                energies = self.potential.driving_eV(columns)
        except Exception:  # noqa: BLE001 - models refuse lone or close atoms in ways of their own
            if len(structures) == 1:
                return np.full(1, np.nan)
            return np.concatenate([self._batch([atoms]) for atoms in structures])
        return np.where(np.isfinite(energies), energies, np.nan)

    def _in_box(self, elements: Sequence[str], distance_A: float = 0.0) -> Atoms:
        """One or two atoms beyond the reach of their images; some models need a periodic cell."""
        positions = [[0.0, 0.0, k * distance_A] for k in range(len(elements))]
        is_periodic = self.potential.charges_e is None  # charges would feel their images
        return Atoms(elements, positions, cell=[2.2 * self._reach_A] * 3, pbc=is_periodic)

    def free_eV(self, elements: Sequence[str]) -> float:
        """Mean energy of the free atoms of these elements."""
        for element in {*elements} - {*self._free_eV}:
            self._free_eV[element] = float(self.energies_eV([self._in_box([element])])[0])
        return float(np.mean([self._free_eV[element] for element in elements]))

    def dimer(self, elements: tuple[str, str]) -> Dimer:
        """The curve from a quarter of the sum of the covalent radii to the reach of the model."""
        closest_A = 0.25 * _contact_A(elements)
        n_points = math.ceil(math.log(self._reach_A / closest_A) / math.log(1.04))
        distances_A = np.geomspace(closest_A, self._reach_A, n_points)
        energies = self.energies_eV([self._in_box(elements, d) for d in distances_A])
        zero_eV, known = self.free_eV(elements), energies[np.isfinite(energies)]
        if math.isnan(zero_eV) and len(known):
            zero_eV = known[-1]
        return Dimer(elements, distances_A, 2 * (energies - zero_eV))

    def stretch(self, name: str, atoms: Atoms, shortest_A: float) -> Stretch:
        """The curve of a structure whose closest atoms are ``shortest_A`` apart."""
        farthest = max(self._reach_A / shortest_A, 1.2)
        found = self._minimum(atoms, farthest)
        atoms = scaled(atoms, found or 1.0)
        near = np.append(_SMALLER, STEP ** np.arange(4))
        far = np.geomspace(STEP**5, max(farthest / (found or 1.0), 1.5), 24)
        scales = np.concatenate([near, far])
        size, parts = max(1, ATOMS_PER_CALL // len(atoms)), []
        with progress(len(scales), name, "volumes") as bar:
            for k in range(0, len(scales), size):
                parts.append(self.energies_eV([scaled(atoms, x) for x in scales[k : k + size]]))
                bar.update(len(parts[-1]))
        energies = np.concatenate(parts)
        (at,) = np.flatnonzero(scales == 1)
        around = slice(at - 1, at + 2)
        stiffness_eV = np.diff(energies[around], 2)[0] / math.log(STEP) ** 2 / 9
        cohesion_eV = self.free_eV(atoms.get_chemical_symbols()) - energies[at]
        stiffness_eV = float(stiffness_eV) if found and stiffness_eV > 0 else math.nan
        return Stretch(name, atoms, scales, energies - energies[at], cohesion_eV, stiffness_eV)

    def squeeze(self, atoms: Atoms) -> Squeeze:
        """The curve of a periodic structure at the pressure that it has."""
        energies = self.energies_eV([scaled(atoms, x) for x in (*_SMALLER, 1.0, STEP)])
        (below, at, above), step = energies[-3:], 3 * math.log(STEP)  # of ln V
        pressure_eV = float(below - above) / (2 * step)
        stiffness_eV = float(below - 2 * at + above) / step**2 + pressure_eV
        enthalpies_eV = energies[:-2] - at + pressure_eV * (_SMALLER**3 - 1)
        return Squeeze(atoms, pressure_eV, stiffness_eV, _SMALLER, enthalpies_eV)

    def _minimum(self, atoms: Atoms, farthest: float) -> float | None:
        """Scale of the first minimum downhill; None if the atoms collapse or only repel."""
        known: dict[int, float] = {}

        def energy(k: int) -> float:
            if k not in known:
                known[k] = float(self.energies_eV([scaled(atoms, STEP**k)])[0])
            return known[k]

        # atoms beyond each other's reach lie on a plateau, from which the way leads inwards
        k, way = 0, 1 if energy(1) < energy(0) and not energy(-1) < energy(1) else -1
        while energy(k + way) <= energy(k):
            k += way
            # a bond is longer than a third of the distance at which the attraction begins
            attracted = sum(value < energy(0) for value in known.values())
            if not 0.2 < STEP**k < farthest or (way < 0 and STEP**-attracted < 0.35):
                return None
        below, at, above = energy(k - 1), energy(k), energy(k + 1)
        if not (below > at < above):
            return None
        return float(STEP ** (k + 0.5 * (below - above) / (below - 2 * at + above)))


def scaled(atoms: Atoms, scale: float) -> Atoms:
    """A copy of a structure with all lengths multiplied by ``scale``."""
    other = atoms.copy()
    other.positions *= scale
    other.cell.array[:] *= scale
    return other


def _contact_A(elements: Sequence[str]) -> float:
    return float(sum(covalent_radii[atomic_numbers[element]] for element in elements))


def _without_comparison(potential: Potential) -> Potential:
    """The same potential, whose members may differ by any energy.

    Joined potentials refuse members that differ much, for they seem to have other zeros of energy.
    Far from the data, members with the same zeros differ so too.
    """
    if not isinstance(potential, JoinedPotential):
        return potential
    other = copy.copy(potential)
    other.parts = [_without_comparison(part) for part in potential.parts]
    vars(other)["_compare"] = lambda *_: None
    return other
