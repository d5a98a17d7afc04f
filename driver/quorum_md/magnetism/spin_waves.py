"""Linear spin-wave theory: the normal modes of ordered spins under the Landau-Lifshitz equation.

A spin with the moment m has the angular momentum s = m/g, in ħ. Its deviation from its direction is
ψ = (x − iy)/√2. The energy is then ½ Ψ†·H Ψ with Ψ = (ψ, ψ*), and the magnon energies are the
eigenvalues of G H with G = diag(1/s, −1/s), which Colpa's method finds from a Hermitian matrix
(Physica A 93, 327 (1978), doi:10.1016/0378-4371(78)90160-7).
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import numpy as np
from numpy.typing import NDArray
from scipy.ndimage import minimum_filter
from scipy.optimize import minimize
from scipy.sparse import csr_matrix

from ..base.arrays import Array
from .couplings import Couplings, compute_pair_vectors_A
from .spins import directions

ROUNDING = 1e-6  # of the couplings of a spin: files state no smaller energies
_ZERO = 1e-10  # of the same: the precision of an eigenvalue of H
_BATCH = 2_000_000  # numbers in the matrices of one batch of wave vectors
_MESH = 4  # points of the search for an instability, per period of the farthest coupling
_DESCENTS = 6  # local minima of that mesh from which the search goes on


def across(spins: Array) -> Array:
    """(N, 2, 3) unit vectors x and y that make a right-handed frame with each spin (N, 3)."""
    x = np.cross(np.eye(3)[np.abs(spins).argmin(axis=1)], spins)
    x /= np.linalg.norm(x, axis=1, keepdims=True)
    return np.stack([x, np.cross(spins, x)], axis=1)


class SpinWaves:
    """The waves of one member, whose couplings are symmetrised, about the spins (N, 3).

    Attributes:
        tolerance_eV: an eigenvalue of H is negative if it is below minus this.
    """

    def __init__(self, one: Couplings, spins: Array, g_factor: float) -> None:
        n, self._one = len(spins), one
        i, j = (np.append(ends, range(n)) for ends in one.pairs.T[:2])
        tensors = np.concatenate([one.tensors_eV[0], one.anisotropy_eV[0]])
        self._vectors_A = np.vstack([compute_pair_vectors_A(one), np.zeros((n, 3))])
        u = np.array([1, -1j]) @ across(spins) / np.sqrt(2)
        normal = -2 * np.einsum("pa,pab,pb->p", u[i], tensors, u[j].conj())
        anomalous = -2 * np.einsum("pa,pab,pb->p", u[i], tensors, u[j])
        binding_eV = 2 * np.einsum("pa,pab,pb->p", spins[i], tensors, spins[j])
        normal[-n:] += np.bincount(i, binding_eV)
        self._size_eV = 2 * np.abs(tensors).max(axis=(1, 2)).sum() / n
        self.tolerance_eV = ROUNDING * self._size_eV
        is_isotropic = one.isotropic and not one.anisotropy_eV.any()
        self._is_unfrustrated = is_isotropic and binding_eV.min() >= 0
        self._metric = g_factor / np.abs(one.moments_muB[0])
        parts = [(i, j, normal)]
        if np.abs(anomalous).max() > _ZERO * self._size_eV:  # else ψ and ψ* do not mix
            parts += [(i, j + n, anomalous), (i + n, j, anomalous.conj())]
            parts += [(i + n, j + n, normal.conj())]
            self._metric = np.append(self._metric, -self._metric)
        rows, columns, values = map(np.concatenate, zip(*parts, strict=True))
        size, pair = len(self._metric), np.tile(np.arange(len(i)), len(parts))
        self._elements = rows, columns, values, pair
        self._sum = csr_matrix((values, (rows * size + columns, pair)), shape=(size**2, len(i)))

    def _matrices(self, waves_per_A: Array) -> Iterator[NDArray[Any]]:
        """Batches (q, n, n) of H at the wave vectors (Q, 3)."""
        size, step = len(self._metric), max(1, _BATCH // max(self._sum.shape))
        for start in range(0, len(waves_per_A), step):
            phases = np.exp(1j * self._vectors_A @ waves_per_A[start : start + step].T)
            yield (self._sum @ phases).T.reshape(-1, size, size)

    def energies_eV(self, waves_per_A: Array) -> Array:
        """(Q, N) magnon energies, rising. That of a wave which grows is minus its rate times ħ."""
        energies = np.concatenate([self._modes(batch) for batch in self._matrices(waves_per_A)])
        zero_eV = _ZERO * self._size_eV * self._metric.max()
        return np.where(np.abs(energies) < zero_eV, 0.0, energies)

    def _modes(self, matrices: NDArray[Any]) -> Array:
        n = len(self._one.atoms)
        if len(self._metric) == n:
            return np.linalg.eigvalsh(matrices * np.sqrt(np.outer(self._metric, self._metric)))
        values, vectors = np.linalg.eigh(matrices)
        roots = vectors * np.sqrt(np.where(values > _ZERO * self._size_eV, values, 0))[:, None]
        energies = np.linalg.eigvalsh(roots.conj().swapaxes(1, 2) * self._metric @ roots)[:, n:]
        for k in np.flatnonzero(values[:, 0] < -self.tolerance_eV):
            roots, modes = np.linalg.eig(self._metric[:, None] * matrices[k])
            grows = np.abs(roots.imag) > self.tolerance_eV
            # of two conjugate modes, the magnon has the positive norm
            norms = np.where(grows, np.sign(roots.imag), (1 / self._metric) @ np.abs(modes) ** 2)
            energies[k] = np.sort(
                np.where(grows, -abs(roots.imag), roots.real)[norms.argsort()[n:]]
            )
        return np.asarray(energies)

    def unstable_wave(self) -> Array | None:
        """A wave vector (3,) in 1/Å, anywhere in the Brillouin zone, that lowers the energy."""
        if self._is_unfrustrated:
            return None
        one, along = self._one, directions(self._one)
        reach = np.abs(self._vectors_A @ np.linalg.inv(one.atoms.cell.array)).max(axis=0)[along]
        counts = 2 * np.ceil(_MESH / 2 * np.maximum(reach, 1) - 1e-6).astype(int)
        steps_per_A = 2 * np.pi * one.atoms.cell.reciprocal()[along] / counts[:, None]
        mesh = np.indices(counts).reshape(len(along), -1).T - counts // 2
        batches = self._matrices(mesh @ steps_per_A)
        lowest = np.concatenate([np.linalg.eigvalsh(batch)[:, 0] for batch in batches])
        around = minimum_filter(lowest.reshape(counts), 3, mode="wrap").ravel()
        minima = [k for k in lowest.argsort() if lowest[k] <= around[k] + self.tolerance_eV]

        def softest(place: Array) -> tuple[float, Array]:
            value, slope = self._lowest(place @ steps_per_A)
            return value / self._size_eV, steps_per_A @ slope / self._size_eV

        aside = np.array([0.23, 0.11, 0.05])[: len(along)]  # points of symmetry have no slope
        starts = [aside, *(mesh[minima[:_DESCENTS]] + aside)]
        ends = [
            minimize(softest, x, jac=True, options={"gtol": 1e-6, "maxiter": 30}) for x in starts
        ]
        found = [(x.fun * self._size_eV, x.x) for x in ends] + [(lowest.min(), mesh[minima[0]])]
        value, place = min(found, key=lambda x: x[0])
        return place @ steps_per_A if value < -self.tolerance_eV else None

    def _lowest(self, wave_per_A: Array) -> tuple[float, Array]:
        """The lowest eigenvalue of H, and its gradient (3,)."""
        values, vectors = np.linalg.eigh(next(self._matrices(wave_per_A[None]))[0])
        rows, columns, elements, pair = self._elements
        vectors_A = self._vectors_A[pair]
        terms = vectors[rows, 0].conj() * elements * vectors[columns, 0]
        return float(values[0]), -(terms * np.exp(1j * vectors_A @ wave_per_A)).imag @ vectors_A
