"""A shell model of BaTiO3 as an ASE calculator, in the place of DFT. It also gives the dipole.

The parameters are those of Table 1 in Sepliarsky et al., Curr. Opin. Solid State Mater. Sci. 9, 107
(2005). Each ion is a core, and a shell that is relaxed as electrons are.
"""

from functools import partial

import numpy as np
from ase.calculators.calculator import Calculator
from ase.stress import full_3x3_to_voigt_6_stress
from ase.units import Bohr, Hartree
from scipy.optimize import minimize
from scipy.special import erf, erfc
from vesin import NeighborList

# charges in e of core and shell; k2 and k4 of their spring k2 w²/2 + k4 w⁴/24, in eV and Å
IONS = {
    "Ba": (5.62, -3.76, 251.8, 0.0),
    "Ti": (4.76, -1.58, 322.0, 500.0),
    "O": (0.91, -2.59, 31.0, 4000.0),
}
# A, ρ and C of A exp(−r/ρ) − C/r⁶ between this shell and that of oxygen
WITH_OXYGEN = {"Ba": (1061.30, 0.3740, 0), "Ti": (3769.93, 0.2589, 0), "O": (4740.0, 0.2686, 160)}
FORMAL_E = {"Ba": 2, "Ti": 4, "O": -2}
CUTOFF_A = 10.0  # of these pairs
COULOMB = Hartree * Bohr
ALPHA, REAL_A, WAVES_A = 0.45, 8.5, 3.4  # of the Ewald sum, in Å or 1/Å


class ShellModel(Calculator):
    """Energy, forces and stress, and the dipole on the branch of the formal charges."""

    implemented_properties = ("energy", "forces", "stress", "dipole")

    def calculate(self, atoms=None, properties=None, system_changes=None):
        super().calculate(atoms)
        atoms, ions = self.atoms, Ions(self.atoms)
        scale = (ions.k2 + 60)[:, None] ** -0.5  # makes all shells about equally stiff

        def energy_and_gradient(scaled):
            energy_eV, gradient, _ = ions(scaled.reshape(-1, 3) * scale)
            return energy_eV, (gradient[1] * scale).ravel()

        start, options = np.zeros(3 * len(atoms)), {"ftol": 0, "gtol": 1e-5}
        found = minimize(energy_and_gradient, start, jac=True, method="L-BFGS-B", options=options)
        if np.abs(found.jac).max() > 1e-3:
            raise RuntimeError("shell model: the shells have not come to rest")
        springs = found.x.reshape(-1, 3) * scale
        energy_eV, gradient, virial_eV = ions(springs, with_virial=True)
        formal_e = np.array([FORMAL_E[name] for name in atoms.symbols])
        # the cubic crystal has the dipole of the formal charges, as its Berry phase has
        of_ions = formal_e @ atoms.positions + (ions.q.sum(axis=0) - formal_e) @ displacements(
            atoms
        )
        self.results = {
            "energy": energy_eV,
            "forces": -gradient.sum(axis=0),
            "stress": full_3x3_to_voigt_6_stress(virial_eV / atoms.get_volume()),
            "dipole": of_ions + ions.q[1] @ springs,
        }


class Ions:
    """The energy of cores that stand still, as a function of the places of their shells."""

    def __init__(self, atoms):
        self.cores = atoms.positions
        *charges_e, self.k2, self.k4 = np.array([IONS[name] for name in atoms.symbols]).T
        self.q = np.array(charges_e)  # (2, N) of cores and shells
        finder = NeighborList(cutoff=CUTOFF_A + 0.6, full_list=False)
        i, j, vectors = finder.compute(self.cores, atoms.cell.array, True, "ijD")
        i, j, symbols = i.astype(int), j.astype(int), np.array(atoms.symbols)
        near = np.linalg.norm(vectors, axis=1) < REAL_A
        self.coulomb = i[near], j[near], vectors[near]
        near = (symbols[i] == "O") | (symbols[j] == "O")
        self.short = i[near], j[near], vectors[near]
        other = np.where(symbols[i] == "O", j, i)[near]
        self.buckingham = np.array([WITH_OXYGEN[name] for name in symbols])[other].T
        most = (WAVES_A * atoms.cell.lengths() / (2 * np.pi)).astype(int)
        indices = np.indices(2 * most + 1).reshape(3, -1).T - most
        k = 2 * np.pi * indices[: len(indices) // 2] @ atoms.cell.reciprocal()
        self.k = k[np.linalg.norm(k, axis=1) < WAVES_A]
        self.k_squared = (self.k**2).sum(axis=1)
        self.weights = np.exp(-self.k_squared / (2 * ALPHA) ** 2) / self.k_squared
        self.weights *= 4 * np.pi * COULOMB / atoms.get_volume()
        self.of_cores = np.exp(1j * self.cores @ self.k.T)

    def __call__(self, springs, with_virial=False):
        """Energy, its gradient (2, N, 3) for cores and shells, and its derivative by the strain."""
        moves, n = (0 * springs, springs), len(springs)
        waves = np.array([self.of_cores, np.exp(1j * (self.cores + springs) @ self.k.T)])
        amplitudes = np.einsum("sn,snk->k", self.q, waves)
        parts_eV = self.weights * np.abs(amplitudes) ** 2
        energy_eV = parts_eV.sum() - COULOMB * ALPHA / np.sqrt(np.pi) * (self.q**2).sum()
        gradient = -2 * self.q[..., None] * (waves * self.weights * amplitudes.conj()).imag @ self.k
        factors = 2 * parts_eV * (1 / self.k_squared + 1 / (2 * ALPHA) ** 2)
        virial_eV = self.k.T * factors @ self.k - parts_eV.sum() * np.eye(3)

        def add(a, b, i, j, vectors, potential):
            """Pairs of cores (0) or shells (1); `potential` gives energies and slopes."""
            nonlocal energy_eV, virial_eV
            vectors = vectors + moves[b][j] - moves[a][i]
            r = np.sqrt(np.einsum("pa,pa->p", vectors, vectors) + 1e-10)
            energies_eV, slopes = potential(r)
            pulls = vectors.T * (slopes / r)
            energy_eV += energies_eV.sum()
            virial_eV = virial_eV + pulls @ vectors if with_virial else None
            for axis, pull in enumerate(pulls):
                gradient[b, :, axis] += np.bincount(j, pull, n)
                gradient[a, :, axis] -= np.bincount(i, pull, n)

        i, j, _ = self.coulomb
        for a, b in np.ndindex(2, 2):
            add(a, b, *self.coulomb, partial(screened, self.q[a, i] * self.q[b, j], erfc))
        add(1, 1, *self.short, self._short_range)
        add(0, 1, np.arange(n), np.arange(n), 0.0, self._within_ion)
        return energy_eV, gradient, virial_eV

    def _short_range(self, r):
        height_eV, range_A, c6 = self.buckingham
        repulsion_eV, inside = height_eV * np.exp(-r / range_A), r < CUTOFF_A
        at_cutoff_eV = height_eV * np.exp(-CUTOFF_A / range_A) - c6 / CUTOFF_A**6
        energies_eV = repulsion_eV - c6 / r**6 - at_cutoff_eV
        return inside * energies_eV, inside * (6 * c6 / r**7 - repulsion_eV / range_A)

    def _within_ion(self, w):
        """The spring, less the Coulomb energy of core and shell that the waves include."""
        energies_eV, slopes = screened(self.q.prod(axis=0), lambda x: -erf(x), w)
        energies_eV += self.k2 * w**2 / 2 + self.k4 * w**4 / 24
        return energies_eV, slopes + self.k2 * w + self.k4 * w**3 / 6


def screened(products_e2, screen, r):
    """Energies q q′ screen(α r)/r and their slopes; the screen is erfc or −erf."""
    potentials = screen(ALPHA * r) / r
    slopes = -(potentials + 2 * ALPHA / np.sqrt(np.pi) * np.exp(-((ALPHA * r) ** 2))) / r
    return COULOMB * products_e2 * potentials, COULOMB * products_e2 * slopes


def displacements(atoms):
    """(N, 3) moves in Å from the sites of the cubic crystal, whose axes are those of the box."""
    halves = 2 * np.rint(atoms.cell.lengths() / 4.0)  # sites lie on a grid of half unit cells
    grid = atoms.get_scaled_positions(wrap=False) * halves
    grid -= np.angle(np.exp(2j * np.pi * grid).mean(axis=0)) / (2 * np.pi)
    return (grid - np.rint(grid)) / halves @ atoms.cell.array


calculator = ShellModel()
