"""Coulomb energy of charges, by Ewald's sum in a periodic cell and pair by pair in a cluster.

Two charges have the energy q q′ φ(r) e²/(4πε₀). Beyond a radius R, φ is 1/r. Within it,

    φ(r) = (35 − 35 x² + 21 x⁴ − 5 x⁶) / (16 R),   x = r/R,

which meets 1/r with three derivatives and has no pole. A periodic cell has conducting boundaries,
and a uniform background if it is not neutral. The energy of an atom is half its charge times the
potential at its place. ``density/_charged.py`` has the same in torch, and ``pair/charges.cpp`` the
part that LAMMPS does not have.
"""

from __future__ import annotations

import math
from typing import NamedTuple

import numpy as np
from ase import Atoms

from ..base.arrays import Array, Integers
from ..errors import QuorumError
from ..neighbours import Neighbours
from ..units import COULOMB_EV_A

DECAY = 3.6  # both sums end where their Gaussian is exp(−this²): errors of 1e-6 of the energy
NEUTRAL_E = 1e-6  # largest charge of a structure that counts as none
PEAK = 35 / 16  # R φ(0)
_CUTOFFS = 1.15 ** np.arange(24)  # of the sum in real space, in radii
_BALANCE = 1.0  # that cutoff over (V²/N)^(1/6), at which both sums take about the same time
_AT_ONCE = 256  # atoms whose phases or distances are in memory


class Coulomb(NamedTuple):
    """Coulomb energy of a structure. Forces and virial are zero unless they were asked for."""

    energies_eV: Array  # (N,)
    forces_eV_A: Array  # (N, 3)
    virial_eV: Array  # (3, 3)


def check_boundaries(atoms: Atoms, where: str) -> None:
    """Raise QuorumError for a slab or a wire, whose sums are others."""
    if atoms.pbc.any() and not atoms.pbc.all():
        letters = "".join("T" if periodic else "F" for periodic in atoms.pbc)
        raise QuorumError(
            f"{where}: periodic directions {letters}, but charges need TTT or FFF; add vacuum, and "
            "make all directions periodic"
        )


class Ewald:
    """The sum for a radius R. It keeps the neighbours of each ``slot`` for the next structure."""

    def __init__(self, radius_A: float):
        self._radius_A, self._cutoffs_A = radius_A, radius_A * _CUTOFFS
        self._neighbours = Neighbours([(float(cutoff), False) for cutoff in self._cutoffs_A])

    def __call__(
        self, atoms: Atoms, charges_e: Array, gradients: bool = True, slot: int = 0
    ) -> Coulomb:
        """Energy of a structure with the charges (N,)."""
        check_boundaries(atoms, "the structure")
        total = Coulomb(np.zeros(len(atoms)), np.zeros((len(atoms), 3)), np.zeros((3, 3)))
        if atoms.pbc.all():
            best_A = _BALANCE * (atoms.cell.volume**2 / len(atoms)) ** (1 / 6)
            number = int(np.abs(np.log(self._cutoffs_A / best_A)).argmin())
            g_per_A = DECAY / self._cutoffs_A[number]
            i, j, vectors_A = self._neighbours.compute(slot, number, atoms, "ijD")
            pairs = i.astype(np.intp), j.astype(np.intp), vectors_A
            self._add_pairs(total, charges_e, *pairs, g_per_A, gradients)
            _add_waves(total, atoms, charges_e, g_per_A, gradients)
        else:
            every = np.arange(len(atoms))
            for first in range(0, len(atoms), _AT_ONCE):
                i, j = np.nonzero(every[first : first + _AT_ONCE, None] < every)
                vectors_A = atoms.positions[j] - atoms.positions[i + first]
                self._add_pairs(total, charges_e, i + first, j, vectors_A, 0.0, gradients)
        return Coulomb(*(COULOMB_EV_A * part for part in total))

    def _add_pairs(
        self,
        total: Coulomb,
        q: Array,
        i: Integers,
        j: Integers,
        vectors: Array,
        g: float,
        slopes: bool,
    ) -> None:
        """Add φ(r) − erf(g r)/r of pairs that are each listed once."""
        from scipy.special import erf  # slow to import

        squares = np.maximum(np.einsum("ek,ek->e", vectors, vectors), 1e-12)
        inverse, radius = squares**-0.5, self._radius_A
        smooth = erf(g / inverse) * inverse
        x2 = squares / radius**2
        inside = (35 + x2 * (-35 + x2 * (21 - 5 * x2))) / (16 * radius)
        products, n = q[i] * q[j], len(q)
        halves = 0.5 * products * (np.where(x2 < 1, inside, inverse) - smooth)
        total.energies_eV[:] += np.bincount(i, halves, n) + np.bincount(j, halves, n)
        if not slopes:
            return
        inside = (-35 + x2 * (42 - 15 * x2)) / (8 * radius**3)
        of_smooth = (2 * g / math.sqrt(math.pi) * np.exp(-g * g * squares) - smooth) / squares
        by_vector = products * (np.where(x2 < 1, inside, -inverse / squares) - of_smooth)
        gradient = by_vector * vectors.T
        for axis, part in enumerate(gradient):
            total.forces_eV_A[:, axis] += np.bincount(i, part, n) - np.bincount(j, part, n)
        total.virial_eV[:] -= gradient @ vectors


def _add_waves(total: Coulomb, atoms: Atoms, q: Array, g: float, slopes: bool) -> None:
    """Add erf(g r)/r of all pairs and images, in reciprocal space.

    A wave is a product of one along each axis, so that the sums are products of matrices.
    """
    cell, volume = atoms.cell.array, atoms.cell.volume
    reciprocal = 2 * math.pi * np.linalg.inv(cell).T
    most = (g * DECAY / math.pi * np.linalg.norm(cell, axis=1)).astype(int)
    orders = [np.arange(-n if axis else 0, n + 1) for axis, n in enumerate(most)]
    indices = np.stack(np.meshgrid(*orders, indexing="ij"), axis=-1).reshape(-1, 3)
    waves = indices @ reciprocal
    squares = np.einsum("kx,kx->k", waves, waves)
    squares[squares == 0] = np.inf
    weights = 4 * math.pi / volume * np.exp(-squares / (4 * g * g)) / squares
    weights[indices[:, 0] > 0] *= 2  # for −k
    angles = atoms.positions @ reciprocal.T
    a, b, c = (np.exp(1j * np.outer(x, n)) for x, n in zip(angles.T, orders, strict=True))
    parts = [slice(first, first + _AT_ONCE) for first in range(0, len(q), _AT_ONCE)]

    def planes(part: slice) -> Array:
        return (a[part, :, None] * b[part, None, :]).reshape(len(a[part]), -1)

    factors = np.sum([planes(part).T @ (q[part, None] * c[part]) for part in parts], axis=0).ravel()
    field = (weights * factors.conj()).reshape(-1, len(orders[2]))
    if slopes:
        field = np.hstack([field, *(field * n.reshape(field.shape) for n in indices.T[:2])])
    for part in parts:
        sums = (planes(part) @ field).reshape(len(c[part]), -1, len(orders[2])) * c[part, None]
        total.energies_eV[part] += 0.5 * q[part] * sums[:, 0].real.sum(axis=1)
        if slopes:
            by_angle = np.column_stack([sums[:, 1:].imag.sum(axis=2), sums[:, 0].imag @ orders[2]])
            total.forces_eV_A[part] += q[part, None] * (by_angle @ reciprocal)
    background = -0.5 * math.pi * q.sum() / (g * g * volume) * q
    total.energies_eV[:] += background - g / math.sqrt(math.pi) * q * q
    if slopes:
        energies = 0.5 * weights * (factors.real**2 + factors.imag**2)
        total.virial_eV[:] += (energies.sum() + background.sum()) * np.eye(3)
        total.virial_eV[:] -= (waves.T * (energies * (2 / squares + 0.5 / g**2))) @ waves
