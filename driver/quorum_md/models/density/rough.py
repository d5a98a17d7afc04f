"""A rough potential that is sensible everywhere, for the labels of the fence (`fence`).

It has the second-moment model of Cleri and Rosato, Phys. Rev. B 48, 22 (1993),
doi:10.1103/PhysRevB.48.22, and the angles of Stillinger and Weber, Phys. Rev. B 31, 5262 (1985),
doi:10.1103/PhysRevB.31.5262. Six numbers for each element are fitted to the data:

    E_i = free + Σ_j A exp(−p x) f − √(Σ_j ξ² exp(−2 q x) f) + λ Σ_j<k g_j g_k (cos θ_jk − c)²,

with x = d / contact − 1, p > 2 q so that close atoms repel, and cutoff functions f and g.

So simple a model may find chains and foams as good as the crystal. So the energy of a structure has
a floor: the mean energy of the data, which rises to that of the free atoms as they lose neighbours.

Energies are in eV above the references of the fit, without the nuclear repulsion.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace
from functools import cached_property, lru_cache

import numpy as np
from ase.data import covalent_radii
from ase.data.cohesive_energies import cohesive_energy_kittel2005
from scipy.optimize import least_squares

from ...base.arrays import Array, Integers
from ..data_range import surroundings
from .batches import TrainingStructure

# elements that Kittel's table lacks: half the bond of H₂, liquid helium, and a guess for all others
_COHESION_EV, _OTHER_COHESION_EV = {1: 2.26, 2: 0.002}, 3.0
# Density of neighbours below which the floor rises, as a part of the usual one: where the model
# meets the data, and where it misses their energies by `_USELESS` of the cohesive energy or more.
_THIN, _USELESS = (0.6, 0.9), 0.05
_ENERGY_WEIGHT = 5.0  # of errors in eV per atom, over those of forces in eV/Å
_ABOVE_DATA = 0.025  # part of the cohesive energy by which the floor may lie above data
_ONE_BOND = 0.42  # largest part of the cohesive energy that an atom gets from one neighbour
_ANGLE_REACH, _ANGLE_DECAY = 1.7, 1.13  # of g, in distances of contact: those of silicon
_TERMS = {"bonds": slice(0, 4), "angles": slice(4, 6)}  # their rows among the parameters
_TOUCHING, _TIE = 1.15, 0.2  # in distances of contact; weight of a tie over the size of the forces
_FADING = 0.35  # part of the cutoff over which f falls to 0
_ROUNDING = 0.1  # a root √x is √(x + this²) − this, which has a slope at 0


@dataclass(frozen=True)
class Edges:
    """Atoms and their full neighbour list."""

    species: Integers  # (n,)
    first: Integers  # (E,)
    second: Integers
    vectors_A: Array  # (E, 3)

    @cached_property
    def distances_A(self) -> Array:
        """(E,) lengths of the edges."""
        return np.sqrt(np.einsum("ek,ek->e", self.vectors_A, self.vectors_A))

    def forces(self, gradient: Array) -> Array:
        """(n, 3) forces from the gradient (E, 3) of an energy by the vectors."""
        n = len(self.species)
        parts = [np.bincount(self.first, g, n) - np.bincount(self.second, g, n) for g in gradient.T]
        return np.stack(parts, axis=1)


def joined(structures: Sequence[TrainingStructure]) -> tuple[Edges, Integers]:
    """All atoms of some structures, and the structure (n,) of each."""
    counts = [len(s.species) for s in structures]
    shifted = list(zip(structures, np.cumsum([0, *counts]), strict=False))
    edges = Edges(
        np.concatenate([s.species for s in structures]),
        np.concatenate([s.first + start for s, start in shifted]),
        np.concatenate([s.second + start for s, start in shifted]),
        np.concatenate([s.vectors_A for s in structures]),
    )
    return edges, np.repeat(np.arange(len(structures)), counts)


def tabulated_cohesion_eV(atomic_number: int) -> float:
    """Measured energy of a free atom above that of an atom in its element."""
    table = cohesive_energy_kittel2005
    known = table[atomic_number] if atomic_number < len(table) else None
    return float(known or _COHESION_EV.get(atomic_number, _OTHER_COHESION_EV))


def free_and_bound_eV(
    structures: Sequence[TrainingStructure], is_free: Sequence[bool], atomic_types: Sequence[int]
) -> tuple[Array, Array]:
    """Energies (S,) of a free atom of each element, and of a bound one in the mean over the data.

    A free atom is one of the data. Else it lies the tabulated cohesive energy above the lowest
    structure of the pure element, or above the bound atom if the data have compounds only.
    """
    n_species = len(atomic_types)
    cohesion_eV = np.array([tabulated_cohesion_eV(z) for z in atomic_types])
    shares = np.array([np.bincount(s.species, minlength=n_species) for s in structures], float)
    energies_eV = np.array([s.energy_eV for s in structures]) / shares.sum(axis=1)
    shares /= shares.sum(axis=1, keepdims=True)
    alone = np.array(is_free)
    free_eV = np.full(n_species, np.nan)
    for k, pure in enumerate(shares.T == 1):
        if (pure & alone).any():
            free_eV[k] = energies_eV[pure & alone].min()
        elif pure.any():
            free_eV[k] = energies_eV[pure].min() + cohesion_eV[k]
    # Compounds tell only sums over their atoms. What they leave open goes to the elements without a
    # known free atom, and else to all elements by their cohesive energy.
    is_known = np.isfinite(free_eV)
    guess_eV = np.where(is_known, free_eV - cohesion_eV, 0.0)
    give = np.sqrt(cohesion_eV) * np.where(is_known, 1.0, 100.0)
    rest_eV = energies_eV[~alone] - shares[~alone] @ guess_eV
    bound_eV = guess_eV + give * np.linalg.lstsq(shares[~alone] * give, rest_eV, rcond=1e-8)[0]
    free_eV = np.where(is_known, free_eV, bound_eV + cohesion_eV)
    return free_eV, np.minimum(bound_eV, free_eV - 0.01 * cohesion_eV)


@dataclass(frozen=True)
class RoughPotential:
    """The model with its floor. `fit_rough` makes it."""

    free_eV: Array  # (S,) energy of a free atom
    bound_eV: Array  # (S,) mean energy of an atom in the data
    radii_A: Array  # (S,) halves of the distance of contact
    cutoff_A: float
    # (6, S): logarithms of A, ξ, p − 2q and q, of which a pair of elements takes the mean; λ and c
    parameters: Array
    thin: float = 1.0  # density of neighbours below which the floor rises
    share: float = 1.0  # factor on the densities of the floor, so that it is below all data
    error_eV: float = 0.0  # rms errors of the model for the data, per atom
    error_eV_A: float = 0.0

    @property
    def cohesion_eV(self) -> Array:
        """(S,) energy of a free atom above a bound one."""
        return self.free_eV - self.bound_eV

    def contact_A(self, edges: Edges) -> Array:
        """(E,) distance of contact of the atoms of each edge."""
        radii_A = self.radii_A[edges.species]
        return radii_A[edges.first] + radii_A[edges.second]

    def bonds(self, edges: Edges) -> tuple[Array, Array]:
        """Energies of the atoms (n,) by the second moment, and their gradient (E, 3) by edges."""
        species, first, logarithms = edges.species, edges.first, self.parameters[:4]
        pair = species[first] * len(self.radii_A) + species[edges.second]
        tables = np.exp(0.5 * (logarithms[:, :, None] + logarithms[:, None, :]))
        a, xi, steeper, q = (table[pair] for table in tables.reshape(4, -1))
        d, contact_A, p = edges.distances_A, self.contact_A(edges), 2 * q + steeper
        width_A = _FADING * self.cutoff_A
        t = np.clip((self.cutoff_A - d) / width_A, 0, 1)
        f, f_slope = t * t * (3 - 2 * t), -6 * t * (1 - t) / width_A
        push = a * np.exp(-p * (d / contact_A - 1))
        bond = xi * xi * np.exp(-2 * q * (d / contact_A - 1))
        rounding_eV = _ROUNDING**2 * self.cohesion_eV[species]
        root = np.sqrt(np.bincount(first, bond * f, len(species)) + rounding_eV**2)
        energies = self.free_eV[species] + np.bincount(first, push * f, len(species))
        slope = push * (f_slope - f * p / contact_A)
        slope -= 0.5 / root[first] * bond * (f_slope - 2 * f * q / contact_A)
        return energies - root + rounding_eV, edges.vectors_A * (slope / d)[:, None]

    def angles(self, edges: Edges) -> tuple[Array, Array]:
        """Energies of the atoms (n,) by their angles, and their gradient (E, 3) by the edges.

        The sum over pairs of bonds is one over the squares of three moments of the neighbours.
        """
        d, contact_A, n = edges.distances_A, self.contact_A(edges), len(edges.species)
        reach_A = np.minimum(_ANGLE_REACH * contact_A, self.cutoff_A)
        near = np.flatnonzero(d < reach_A - 1e-3)
        first, d, gap = edges.first[near], d[near, None], ((d - reach_A) / contact_A)[near, None]
        u, g = edges.vectors_A[near] / d, np.exp(_ANGLE_DECAY * (1 / gap + 1 / (_ANGLE_REACH - 1)))
        own = g * np.hstack([np.ones_like(g), u, (u[:, :, None] * u[:, None, :]).reshape(-1, 9)])
        others = np.stack([np.bincount(first, x, n) for x in own.T], axis=1)[first] - own
        strength, c = self.parameters[4:, edges.species[first], None]
        # Σ_k g_k (cos − c)² over the other bonds k, and half of its gradient by the direction u
        turn = np.einsum("eab,eb->ea", others[:, 4:].reshape(-1, 3, 3), u) - c * others[:, 1:4]
        along = (turn * u).sum(axis=1, keepdims=True)
        bent = along + c * (c * others[:, :1] - (others[:, 1:4] * u).sum(axis=1, keepdims=True))
        g_slope = -_ANGLE_DECAY * g / gap**2 / contact_A[near, None]
        gradient = np.zeros_like(edges.vectors_A)
        gradient[near] = strength * (g_slope * bent * u + 2 * g * (turn - along * u) / d)
        return np.bincount(first, 0.5 * (strength * g * bent)[:, 0], n).astype(float), gradient

    def model(self, edges: Edges) -> tuple[Array, Array]:
        """Energies of the atoms (n,) without the floor, and their gradient (E, 3) by the edges."""
        bonds, angles = self.bonds(edges), self.angles(edges)
        return bonds[0] + angles[0], bonds[1] + angles[1]

    def floor(self, edges: Edges) -> tuple[Array, Array]:
        """Floor of the energies of the atoms (n,), and its gradient (E, 3) by the edges. Atoms gain
        nothing by coming closer than contact."""
        species, d, contact_A = edges.species, edges.distances_A, self.contact_A(edges)
        apart_A = np.clip(d, contact_A, self.cutoff_A)
        _, density = surroundings(len(species), edges.first, apart_A, self.cutoff_A)
        thin = self.share * self.thin
        root = np.sqrt(density / thin + _ROUNDING**2)
        contact = np.minimum(2 * self.radii_A[species] / self.cutoff_A, 0.9)
        whole = self.share * (1 - contact**2) ** 3 / _ONE_BOND  # least density with all cohesion
        # parts of the cohesive energy that are lost: none, by thin surroundings, by few bonds
        lost = np.stack([0 * root, 1 + _ROUNDING - root, 1 - density / whole])
        slopes = np.stack([0 * root, -0.5 / root / thin, -1 / whole])
        most = lost.argmax(axis=0), np.arange(len(species))
        of_density = self.cohesion_eV[species] * slopes[most]
        of_edges = -6 * (1 - (d / self.cutoff_A) ** 2) ** 2 / self.cutoff_A**2 * (d > contact_A)
        gradient = (of_density[edges.first] * of_edges)[:, None] * edges.vectors_A
        return self.bound_eV[species] + self.cohesion_eV[species] * lost[most], gradient

    def labelled(self, edges: Edges) -> TrainingStructure:
        """A structure with energy and forces of the model, or of the floor if that is higher."""
        energies_eV, gradient = max(self.model(edges), self.floor(edges), key=lambda x: x[0].sum())
        labels = float(energies_eV.sum()), edges.forces(gradient), np.full(6, np.nan)
        return TrainingStructure(edges.species, *labels, edges.first, edges.second, edges.vectors_A)


def fit_rough(
    sample: Sequence[TrainingStructure],
    atomic_types: Sequence[int],
    free_eV: Array,
    bound_eV: Array,
    cutoff_A: float,
) -> RoughPotential:
    """Fit the rough potential to energies, forces and pressures of a sample of the data."""
    edges, owner = joined(sample)
    counts = np.bincount(owner)
    energies_eV = np.array([s.energy_eV for s in sample])
    forces_eV_A = np.concatenate([s.forces_eV_A for s in sample])
    traces_eV = np.array([s.virial_eV[:3].sum() for s in sample])
    depth_eV, ones = free_eV - bound_eV, np.ones(len(free_eV))
    of_metals = np.log([0.03 * depth_eV, 0.4 * depth_eV, 5 * ones, 2.5 * ones])
    start = np.vstack([of_metals, 0.01 * depth_eV, -ones / 3])
    low = np.vstack([of_metals - [[5], [3], [0.7], [1.2]], 0 * ones, -ones])
    high = np.vstack([of_metals + [[5], [3], [0.7], [0.6]], 2 * depth_eV, 0 * ones])
    radii_A = _radii_A(edges, covalent_radii[list(atomic_types)])
    rough = RoughPotential(free_eV, bound_eV, radii_A, cutoff_A, start)

    given = np.concatenate([energies_eV / counts, traces_eV / counts / 3, forces_eV_A.ravel()])

    # Where an element never touches itself, as in SiC, the data tell only the means over pairs. Its
    # own numbers would run off, and with them its dimer; they are tied to those of the others.
    centres = edges.species[edges.first]
    touching = edges.distances_A < _TOUCHING * rough.contact_A(edges)
    is_tied = ~np.isin(
        range(len(ones)), centres[touching & (centres == edges.species[edges.second])]
    )
    tie_eV_A = _TIE * float(np.sqrt(np.mean(np.nan_to_num(forces_eV_A) ** 2)))

    @lru_cache(maxsize=4)  # most steps of the search change one term only
    def predicted(term: str, values: bytes) -> Array:
        parameters = np.zeros_like(start)
        parameters[_TERMS[term]] = np.frombuffer(values).reshape(-1, len(ones))
        atomic, gradient = getattr(replace(rough, parameters=parameters), term)(edges)
        work = np.einsum("ek,ek->e", edges.vectors_A, gradient)
        traces = -np.bincount(owner[edges.first], work, len(sample))
        per_atom = np.bincount(owner, atomic) / counts, traces / counts / 3
        return np.concatenate([*per_atom, edges.forces(gradient).ravel()])

    def errors(parameters: Array) -> list[Array]:
        table = parameters.reshape(start.shape)
        off = sum(predicted(term, table[rows].tobytes()) for term, rows in _TERMS.items()) - given
        return [part[np.isfinite(part)] for part in np.split(off, [len(sample), 2 * len(sample)])]

    def residuals(parameters: Array) -> Array:
        weighted = zip((_ENERGY_WEIGHT, 1, 1), errors(parameters), strict=True)
        prior = 0.003 * depth_eV.mean() * (parameters - start.ravel())
        moved = (parameters.reshape(start.shape) - start)[:4]
        ties = tie_eV_A * (moved - moved.mean(axis=1, keepdims=True))[:, is_tied].ravel()
        return np.concatenate([*(w * e / max(len(e), 1) ** 0.5 for w, e in weighted), prior, ties])

    bounds = low.ravel(), high.ravel()
    best = least_squares(residuals, start.ravel(), bounds=bounds, ftol=1e-2, max_nfev=15).x
    error_eV, _, error_eV_A = (float(np.sqrt(e @ e / max(len(e), 1))) for e in errors(best))
    rough = replace(rough, parameters=best.reshape(6, -1), error_eV=error_eV, error_eV_A=error_eV_A)
    return _with_floor(rough, edges, owner, energies_eV)


def _radii_A(edges: Edges, covalent_A: Array) -> Array:
    """Covalent radii, scaled up where atoms of the data keep farther apart, as in a noble gas."""
    radii_A = covalent_A[edges.species]
    ratios = edges.distances_A / (radii_A[edges.first] + radii_A[edges.second])
    nearest = np.full(len(radii_A), np.inf)
    np.minimum.at(nearest, edges.first, ratios)
    nearest = nearest[np.isfinite(nearest)]
    return covalent_A * (max(1.0, float(np.median(nearest))) if len(nearest) else 1.0)


def _with_floor(
    rough: RoughPotential, edges: Edges, owner: Integers, energies_eV: Array
) -> RoughPotential:
    """The potential with a floor that is the higher the worse the model is, but is not raised by
    thin surroundings above any structure of the data: a molecule or a surface."""
    _, density = surroundings(len(owner), edges.first, edges.distances_A, rough.cutoff_A)
    cohesion_eV = float(rough.cohesion_eV[edges.species].mean())
    part = float(np.interp(rough.error_eV / cohesion_eV, (0, _USELESS), _THIN))
    thin = part * float(np.median(density)) + 1e-3
    bound_eV = np.bincount(owner, rough.bound_eV[edges.species])
    most_eV = np.maximum(energies_eV, bound_eV) + _ABOVE_DATA * cohesion_eV * np.bincount(owner)
    for factor in 0.95 ** np.arange(60):
        rough = replace(rough, thin=thin, share=factor)
        if (np.bincount(owner, rough.floor(edges)[0]) <= most_eV).all():
            break
    return rough
