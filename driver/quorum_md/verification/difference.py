"""The difference between DFT and the model: as measured in a few frames, and as fitted to them.

A virial is here the trace −∂V/∂(strain of all lengths), which is 3 · pressure · volume.
"""

import itertools
import math
from collections.abc import Sequence
from typing import NamedTuple

import numpy as np
from ase import Atoms
from scipy.linalg import cho_factor, cho_solve
from scipy.sparse import csr_matrix

from ..base.arrays import Array, Integers
from ..neighbours import NeighborList, periodic_box

_N_FOLDS = 5
# Relative to what one frame says about a feature. The next one is taken if the fit scatters so many
# times more in the run than ΔV in the single points: it then extrapolates in rare frames.
_RIDGES = 1e-6, 1e-4, 1e-2
_MOST_SCATTER = 3.0
_ENERGY_WEIGHT, _VIRIAL_WEIGHT = 30.0, 0.3  # in force components of the same thermal size
_MOST_LEFT = (
    0.7  # a fit is dropped if it leaves more of the variance in frames that it has not seen
)


class Forces(NamedTuple):
    """The part of the forces of one frame in the fit. X (3N, P) are those of the features."""

    gram: Array  # (P, P) XᵀX
    overlap: Array  # (P,) XᵀΔF
    missed2: float  # |ΔF|²
    force2: float  # |F|² of the model
    virials_eV: Array  # (P,) of the features


class TwoBeads(NamedTuple):
    """The two beads of a frame of a path integral whose mean a `Point` is."""

    n_beads: int  # of the frame
    features: Array  # (P,) their mean
    half_energy_eV: float  # half of the difference of their ΔV
    half_features: Array  # (P,) and of their features
    kinetic_eV: Array  # (N,) their mean of DFT less the model in the centroid virial of each atom


class Point(NamedTuple):
    """DFT less the model in one frame."""

    row: int  # of the frame
    energy_eV: float
    virial_eV: float = np.nan  # NaN without the stress of both
    forces: Forces | None = None  # None without the forces of both
    beads: TwoBeads | None = None


class Difference(NamedTuple):
    """ΔV = g + r. The fit g is known in all M frames, and the rest r in the n points."""

    rows: Integers  # (n,)
    fit_eV: Array  # (M,) g less its mean; 0 without a fit
    held_out_eV: Array  # (n,) the same, each from a fit that has not seen this point
    rest_eV: Array  # (n,) ΔV less `held_out_eV`; it holds the mean of ΔV
    rest_virials_eV: Array  # (n,) the virial of the rest; NaN where it is not known
    force_error: float  # rms error of the forces over the rms force
    has_forces: bool  # else `force_error` is estimated from the energies
    # (n,) estimates of the variance that `rest_eV` has because only two beads were computed
    bead_noise_eV2: Array | float = 0.0
    fold_weights: Array | None = None  # (folds, P) of the features, even if the fit is dropped
    energy_error: float = 0.0  # σ(ΔV) / (kT √(3N)); it sees slow modes, which forces do not

    @property
    def distance(self) -> float:
        """The small parameter of the perturbation series."""
        return max(self.force_error, self.energy_error)

    @property
    def energies_eV(self) -> Array:
        """(n,) ΔV."""
        return self.held_out_eV + self.rest_eV


def difference_of(
    points: Sequence[Point], n_frames: int, features: Array | None, kT_eV: float, n_atoms: int
) -> Difference:
    """Fit the difference in folds; without `features` (M, P), or without forces, g is 0."""
    rows = np.array([point.row for point in points])
    energies_eV, virials_eV = np.array([point[1:3] for point in points]).T
    forces = [point.forces for point in points if point.forces is not None]
    has_forces, nothing = len(forces) == len(points), np.zeros(len(points))
    beads = [point.beads for point in points if point.beads is not None]
    noise_eV2 = _bead_noise_eV2(beads, np.zeros((len(points), 1)))
    # for errors of the same relative size in all modes, σ(ΔV) = ε √(3N) kT within 40 %
    scale_eV = kT_eV * np.sqrt(3 * n_atoms)
    error = float(energies_eV.std(ddof=1) / scale_eV)
    if has_forces:
        error = float(np.sqrt(sum(x.missed2 for x in forces) / sum(x.force2 for x in forces)))
    spread_eV = np.sqrt(max(energies_eV.var(ddof=1) - np.mean(noise_eV2), 0.0))
    plain = Difference(
        rows, np.zeros(n_frames), nothing, energies_eV, virials_eV, error, has_forces, noise_eV2
    )._replace(energy_error=float(spread_eV / scale_eV))
    if features is None or not has_forces or len(points) < _N_FOLDS:
        return plain
    computed = np.array([x.features for x in beads]) if beads else features[rows]
    computed, features = computed - features.mean(axis=0), features - features.mean(axis=0)
    for ridge in _RIDGES:
        weights = _weights(
            forces, features, computed, energies_eV, virials_eV, kT_eV, n_atoms, ridge
        )
        if np.std(features @ weights.mean(axis=0)) < _MOST_SCATTER * energies_eV.std(ddof=1):
            break
    plain = plain._replace(fold_weights=weights[:_N_FOLDS])
    rest_eV = energies_eV - np.sum(computed * weights, axis=1)
    if not rest_eV.var() < _MOST_LEFT * energies_eV.var():
        return plain
    return plain._replace(
        fit_eV=features @ weights.mean(axis=0),
        held_out_eV=np.sum(features[rows] * weights, axis=1),
        rest_eV=rest_eV,
        rest_virials_eV=virials_eV - np.sum([x.virials_eV for x in forces] * weights, axis=1),
        bead_noise_eV2=_bead_noise_eV2(beads, weights),
    )


def _bead_noise_eV2(beads: Sequence[TwoBeads], weights: Array) -> Array | float:
    """The variance of the mean rest of two beads that are drawn from P, without putting back."""
    if not beads:
        return 0.0
    of_fit_eV = np.sum([x.half_features for x in beads] * weights, axis=1)
    halves_eV = np.array([x.half_energy_eV for x in beads]) - of_fit_eV
    return np.asarray((1 - 2 / beads[0].n_beads) * halves_eV**2)


def _weights(
    forces: Sequence[Forces],
    features: Array,
    computed: Array,
    energies_eV: Array,
    virials_eV: Array,
    kT_eV: float,
    n_atoms: int,
    relative_ridge: float,
) -> Array:
    """(n, P) weights of the features for each point, from a fit to the other folds.

    `features` (M, P) are those of all frames, and `computed` (n, P) those of the single points.
    """
    # An error δ of each force goes with an error δ √(3N) L of the energy; L = kT / rms force.
    per_length2 = float(np.mean([x.force2 for x in forces])) / (3 * n_atoms) / kT_eV**2
    of_energy, of_virial = np.array([_ENERGY_WEIGHT, _VIRIAL_WEIGHT]) * per_length2 / (3 * n_atoms)
    folds, has_stress = np.arange(len(forces)) % _N_FOLDS, np.isfinite(virials_eV)
    grams = [np.sum([x.gram for x in forces[k::_N_FOLDS]], axis=0) for k in range(_N_FOLDS)]
    whole, overlaps = np.sum(grams, axis=0), np.array([x.overlap for x in forces])
    stretches = np.array([x.virials_eV for x in forces])
    ridge = relative_ridge * (
        np.diag(whole) / len(forces) + per_length2 * np.mean(features**2, axis=0)
    )
    scale, weights = (ridge + 1e-12) ** -0.5, []
    for k in range(_N_FOLDS):
        seen = folds != k
        x = computed[seen] - computed[seen].mean(axis=0)  # the zero of energy is free
        w = stretches[seen & has_stress]
        left = whole - grams[k] + of_energy * x.T @ x + of_virial * w.T @ w
        right = overlaps[seen].sum(axis=0) + of_energy * x.T @ energies_eV[seen]
        right += of_virial * w.T @ virials_eV[seen & has_stress]
        left = left * np.outer(scale, scale) + np.eye(len(scale))
        weights.append(scale * cho_solve(cho_factor(left), scale * right))
    return np.array(weights)[folds]


# --------------------------------------------------------------------------------------------------
# Cheap features of a structure, with their forces and virials. They need no model.
#
# Pairs: Gaussians of the distance, for each pair of elements.
# Triplets: Σ_jk R_n(d_ij) R_n′(d_ik) cos^l θ_jik, for each element of the centre i.
# All lengths follow from the distance of nearest neighbours.

_N_PAIR, _N_RADIAL, _L_MAX = 10, 4, 4
# first Gaussian and cutoff, in distances of nearest neighbours
_PAIR_RANGE, _TRIPLET_RANGE = (0.75, 2.1), (0.85, 1.55)
_MOST_KINDS = 4  # with more elements, features do not tell them apart
_MOST_SWAPPED = 8  # the same in a run with swaps, where the order is at stake
_SEARCH_A = 5.0  # for the nearest neighbours

# cos^l θ = Σ c u^p u′^p over the monomials p of degree l, with the multinomial coefficients c
_POWERS = np.array([p for p in itertools.product(range(_L_MAX + 1), repeat=3) if sum(p) <= _L_MAX])
_BY_DEGREE = np.array(
    [
        np.eye(_L_MAX + 1)[sum(p)] * math.factorial(sum(p)) / math.prod(map(math.factorial, p))
        for p in _POWERS
    ]
)
_FIRST, _SECOND = np.triu_indices(_N_RADIAL)


class _Edges(NamedTuple):
    """Pairs of neighbours, from atom i to atom j."""

    i: Integers
    j: Integers
    distances_A: Array
    directions: Array  # (edges, 3) unit vectors


class Features:
    """The features for the elements, and the distance of nearest neighbours, of one structure."""

    def __init__(self, atoms: Atoms, has_swaps: bool = False) -> None:
        self._numbers = np.unique(atoms.numbers)
        self.tells_elements = len(self._numbers) <= (_MOST_SWAPPED if has_swaps else _MOST_KINDS)
        self._n_kinds = len(self._numbers) if self.tells_elements else 1
        near = _edges(NeighborList(cutoff=_SEARCH_A, full_list=True), atoms)
        nearest_A = np.full(len(atoms), _SEARCH_A)
        np.minimum.at(nearest_A, near.i, near.distances_A)
        # the closest of many neighbours is nearer than their mean
        self._unit_A = 1.08 * float(np.median(nearest_A))
        self._finder = NeighborList(cutoff=_PAIR_RANGE[1] * self._unit_A, full_list=False)
        first, second = np.triu_indices(self._n_kinds)
        self._pair_kinds = np.zeros((self._n_kinds, self._n_kinds), dtype=int)
        self._pair_kinds[first, second] = self._pair_kinds[second, first] = np.arange(len(first))

    def values(self, atoms: Atoms) -> Array:
        """(P,) the features."""
        return self._computed(atoms, gradients=False)[0]

    def gradients(self, atoms: Atoms) -> tuple[Array, Array]:
        """Forces (3N, P) of the features, and their virials (P,): −∂/∂(strain of all lengths)."""
        _, forces, virials = self._computed(atoms, gradients=True)
        return forces, virials

    def _computed(self, atoms: Atoms, gradients: bool) -> list[Array]:
        kinds = np.minimum(np.searchsorted(self._numbers, atoms.numbers), self._n_kinds - 1)
        edges = _edges(self._finder, atoms)
        near = edges.distances_A < _TRIPLET_RANGE[1] * self._unit_A
        i, j, distances_A, directions = (values[near] for values in edges)
        both_ways = _Edges(
            np.r_[i, j],
            np.r_[j, i],
            np.r_[distances_A, distances_A],
            np.r_[directions, -directions],
        )
        parts = self._pairs(kinds, edges, gradients), self._triplets(kinds, both_ways, gradients)
        return [np.concatenate(pair, axis=-1) for pair in zip(*parts, strict=True)]

    def _radial(self, edges: _Edges, span: tuple[float, float], n: int) -> tuple[Array, Array]:
        """n Gaussians that vanish smoothly at the cutoff, and their slopes: (edges, n) each."""
        inner_A, cutoff_A = np.multiply(span, self._unit_A)
        width_A, distances_A = (cutoff_A - inner_A) / n, edges.distances_A[:, None]
        x, y = (distances_A - inner_A) / width_A - np.arange(n), distances_A / cutoff_A
        fade, bell = 1 - (y * y) ** 2, np.exp(-0.5 * x * x)
        return bell * fade**2, -bell * fade * (x / width_A * fade + 8 * y * y * y / cutoff_A)

    def _pairs(self, kinds: Integers, edges: _Edges, gradients: bool) -> list[Array]:
        pair_kinds = self._pair_kinds[kinds[edges.i], kinds[edges.j]]
        n_kinds = int(self._pair_kinds.max()) + 1
        radial, slopes = self._radial(edges, _PAIR_RANGE, _N_PAIR)
        values = _sums(pair_kinds, n_kinds, radial).ravel()
        if not gradients:
            return [values]
        pulls = edges.directions[:, :, None] * slopes[:, None]
        virials = -_sums(pair_kinds, n_kinds, slopes * edges.distances_A[:, None]).ravel()
        return [values, _forces(pulls, edges, pair_kinds, len(kinds), n_kinds), virials]

    def _triplets(self, kinds: Integers, edges: _Edges, gradients: bool) -> list[Array]:
        radial, slopes = self._radial(edges, _TRIPLET_RANGE, _N_RADIAL)
        monomials = _monomials(edges.directions)
        moments = _sums(edges.i, len(kinds), radial[:, :, None] * monomials[:, None])  # (N, n, m)
        of_atoms = (moments[:, _FIRST] * moments[:, _SECOND]) @ _BY_DEGREE
        values = _sums(kinds, self._n_kinds, of_atoms).ravel()
        if not gradients:
            return [values]
        # the moments of the centre, contracted with the monomials of an edge and their gradients
        turns = _turns(edges.directions, monomials) / edges.distances_A[:, None, None]
        probes = np.concatenate([monomials[:, None], turns], axis=1)  # (edges, 4, m)
        seen = (probes[:, :, None] * moments[edges.i][:, None]) @ _BY_DEGREE  # (edges, 4, n, l)
        outward = np.zeros((len(edges.i), len(_FIRST), _L_MAX + 1))
        pulls = np.zeros((len(edges.i), 3, *outward.shape[1:]))
        for own, other in ((_FIRST, _SECOND), (_SECOND, _FIRST)):
            outward += slopes[:, own, None] * seen[:, 0, other]
            pulls += radial[:, None, own, None] * seen[:, 1:, other]
        pulls += edges.directions[:, :, None, None] * outward[:, None]
        centres, stretches = kinds[edges.i], outward * edges.distances_A[:, None, None]
        flat = pulls.reshape(len(edges.i), 3, of_atoms[0].size)
        forces = _forces(flat, edges, centres, len(kinds), self._n_kinds)
        return [values, forces, -_sums(centres, self._n_kinds, stretches).ravel()]


def _edges(finder: NeighborList, atoms: Atoms) -> _Edges:
    i, j, vectors_A = finder.compute(atoms.positions, periodic_box(atoms), atoms.pbc, "ijD")
    distances_A = np.linalg.norm(vectors_A, axis=1)
    return _Edges(i.astype(int), j.astype(int), distances_A, vectors_A / distances_A[:, None])


def _powers(directions: Array) -> Array:
    """(3, l_max + 1, edges) powers of the components of unit vectors."""
    powers = np.ones((3, _L_MAX + 1, len(directions)))
    for k in range(_L_MAX):
        powers[:, k + 1] = powers[:, k] * directions.T
    return powers


def _monomials(directions: Array) -> Array:
    """(edges, m) monomials of unit vectors."""
    x, y, z = (axis[column] for axis, column in zip(_powers(directions), _POWERS.T, strict=True))
    return np.asarray((x * y * z).T)


def _turns(directions: Array, monomials: Array) -> Array:
    """(edges, 3, m) gradients of the monomials on the unit sphere."""
    pairs = [*zip(_powers(directions), _POWERS.T, strict=True)]
    x, y, z = (axis[column] for axis, column in pairs)
    dx, dy, dz = (axis[column - 1] * column[:, None] for axis, column in pairs)
    free = np.stack([(dx * y * z).T, (x * dy * z).T, (x * y * dz).T], axis=1)
    return np.asarray(free - directions[:, :, None] * (monomials * _POWERS.sum(axis=1))[:, None])


def _sums(rows: Integers, n_rows: int, values: Array) -> Array:
    """(n_rows, …) sums of the values (edges, …) that have the same row."""
    n, size = len(rows), math.prod(values.shape[1:])
    adder = csr_matrix((np.ones(n), (rows, np.arange(n))), shape=(n_rows, n))
    return np.asarray(adder @ values.reshape(n, size)).reshape(n_rows, *values.shape[1:])


def _forces(pulls: Array, edges: _Edges, kinds: Integers, n_atoms: int, n_kinds: int) -> Array:
    """Forces (3N, kinds · P) from the gradients (edges, 3, P) by the vectors of the edges."""
    on_i, on_j = (_sums(atom * n_kinds + kinds, n_atoms * n_kinds, pulls) for atom in edges[:2])
    forces = (on_i - on_j).reshape(n_atoms, n_kinds, 3, -1)
    return forces.transpose(0, 2, 1, 3).reshape(3 * n_atoms, -1)
