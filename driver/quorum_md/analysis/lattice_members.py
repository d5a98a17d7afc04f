"""The chemical order of each member near a transition, from lattice models of the stored frames.

The cumulant expansion is linear in a member's energies, but the order saturates. Pair free energies
are fitted to the arrangements of the run, each member's energy differences are added to them, and
Monte Carlo on the lattice gives the member's order. Only its difference to the mean is used.
"""

from __future__ import annotations

import ctypes
from collections.abc import Sequence
from dataclasses import replace
from functools import cached_property
from typing import Any, NamedTuple

import numpy as np
from scipy.sparse import csr_matrix
from scipy.special import expit

from ..averages.model_error import spread
from ..averages.reweighting import Reweighted
from ..averages.timeseries import block_length
from ..averages.verdict import SECOND_TO_FIRST_DOUBTFUL
from ..base.arrays import Array, Integers
from ..base.native import open_tables_library
from ..base.reasons import (
    Detail,
    Kind,
    Reason,
    doubted,
    verdict_of,
)
from ..errors import QuorumError
from ..observables.frames import neighbours_within
from ..observables.order import Sites
from ..runs.columns import Observable
from ..runs.run import Run
from ..structures.frames import Frames, join
from .motion import with_elements

# --------------------------------------------------------------------------------------------------
# Pair free energies of an alloy on a rigid lattice: their fit to arrangements, and their sampling.
#
# An arrangement is the number of the element on each site. Energies are in kT, with one for each
# shell and unlike pair of elements; at a fixed composition, like pairs need none.

_RANGE = 2.12  # in distances of nearest neighbours: five shells of bcc, four of fcc
_SHELL_GAP = 0.04  # the least distance between two shells, in the same unit
_N_SWAPS = 20_000  # trial swaps to which the energies are fitted
_NEWTON_STEPS = 8


class _Bonds(ctypes.Structure):
    """As `Lattice` in lammps_plugin/src/lattice.cpp."""

    _fields_ = (
        *((name, ctypes.c_int32) for name in ("n_sites", "n_kinds", "n_shells")),
        *((name, ctypes.c_void_p) for name in ("first_bond", "neighbour", "shell")),
    )


class Lattice:
    """Periodic sites (N, 3) in a cell, with their shells of neighbours."""

    def __init__(self, sites_A: Array, cell_A: Array, n_elements: int) -> None:
        self.n_sites = len(sites_A)
        self._n_elements = n_elements
        self._unlike = np.triu_indices(n_elements, 1)
        # vacuum only widens this search; the shells follow from the distances that it finds
        spacing_A = np.cbrt(abs(np.linalg.det(cell_A)) / self.n_sites)
        periodic = np.ones(3, dtype=bool)
        i, j, vectors_A = neighbours_within(sites_A[None], cell_A[None], periodic, 2.6 * spacing_A)
        lengths_A = np.linalg.norm(vectors_A, axis=1)
        nearest_A = np.sort(lengths_A)[2 * self.n_sites]  # an atom has four neighbours or more
        kept = np.flatnonzero((lengths_A < _RANGE * nearest_A) & (i != j))
        kept = kept[np.lexsort((j[kept], i[kept]))]
        ordered_A = np.sort(lengths_A[kept])
        ends_A = ordered_A[:-1][np.diff(ordered_A) > _SHELL_GAP * nearest_A]
        shell = np.searchsorted(ends_A, lengths_A[kept])
        first_bond = np.searchsorted(i[kept], np.arange(self.n_sites + 1))
        self.n_shells = len(ends_A) + 1
        self._arrays = [x.astype(np.int32) for x in (first_bond, j[kept], shell)]
        shape = self.n_sites, self.n_sites
        self._adjacencies = [  # in a small cell, two sites have several bonds
            csr_matrix((np.ones(len(own), np.float32), (i[own], j[own])), shape)
            for own in (kept[shell == k] for k in range(self.n_shells))
        ]

    @property
    def n_energies(self) -> int:
        """The number P of pair energies."""
        return self.n_shells * len(self._unlike[0])

    def _count_neighbours(self, arrangements: Integers) -> tuple[Any, Any]:
        """Return the occupations (n, N, S), and the neighbours (n, shells, N, S) by element."""
        occupied = np.eye(self._n_elements, dtype=np.float32)[arrangements.T]
        columns = occupied.reshape(self.n_sites, -1)
        near = np.stack([(x @ columns).reshape(occupied.shape) for x in self._adjacencies])
        return occupied.swapaxes(0, 1), np.moveaxis(near, 2, 0)

    def count_pairs(self, arrangements: Integers) -> Array:
        """Return the numbers (n, P) of unlike pairs in arrangements (n, N)."""
        occupied, near = self._count_neighbours(arrangements)
        counts = occupied.swapaxes(1, 2)[:, None] @ near
        return counts[..., self._unlike[0], self._unlike[1]].reshape(len(counts), -1).astype(float)

    def count_triplets(self, arrangements: Integers) -> Array:
        """Return the numbers (n, Q) of atoms of each element with two unlike nearest neighbours."""
        occupied, near = self._count_neighbours(arrangements)
        products = near[:, 0][..., self._unlike[0]] * near[:, 0][..., self._unlike[1]]
        return np.asarray(occupied.swapaxes(1, 2) @ products, float).reshape(len(near), -1)

    def fit_energies(
        self, arrangements: Integers, weights: Array, rng: np.random.Generator
    ) -> Array:
        """Return the pair energies (P,) under which weighted arrangements are in equilibrium.

        Given all other sites, two sites have their elements in the observed order with the
        probability 1/(1 + exp(−ΔH)), where ΔH is the cost of their swap. The product of these
        probabilities is maximised: the pseudo-likelihood of Besag, doi:10.2307/2987782.
        """
        occupied, near = self._count_neighbours(arrangements)
        frame = rng.choice(len(weights), _N_SWAPS, p=weights / weights.sum())
        i, j = rng.integers(self.n_sites, size=(2, _N_SWAPS))
        frame, i, j = (x[arrangements[frame, i] != arrangements[frame, j]] for x in (frame, i, j))
        step = (occupied[frame, j] - occupied[frame, i])[:, None]
        bonds = np.column_stack([np.asarray(x[i, j]).ravel() for x in self._adjacencies])
        excess = near[frame, :, i] - near[frame, :, j] - bonds[..., None] * step
        a, b = self._unlike
        changes = step[..., a] * excess[..., b] + step[..., b] * excess[..., a]
        changes = changes.reshape(len(frame), -1).astype(float)
        energies = np.zeros(self.n_energies)
        for _ in range(_NEWTON_STEPS):  # a prior of 1 kT bounds what the frames leave open
            chances = expit(-changes @ energies)
            curvature = (changes.T * (chances * (1 - chances))) @ changes + np.eye(len(energies))
            energies += np.linalg.solve(curvature, changes.T @ chances - energies)
        return energies

    def sample(
        self, energies: Array, start: Integers, n_samples: int, n_sweeps: int, seed: int
    ) -> Integers:
        """Return arrangements (n_samples, N) of a Monte Carlo chain, `n_sweeps` apart."""
        table = np.zeros((self.n_shells, self._n_elements, self._n_elements))
        table[:, self._unlike[0], self._unlike[1]] = energies.reshape(self.n_shells, -1)
        table += table.swapaxes(1, 2)
        sizes = self.n_sites, self._n_elements, self.n_shells
        arrangements = np.empty((n_samples, self.n_sites), dtype=np.int32)
        open_tables_library().quorum_lattice_run(
            ctypes.byref(_Bonds(*sizes, *(x.ctypes.data for x in self._arrays))),
            table.ctypes,
            start.astype(np.int32).ctypes,
            n_samples,
            n_sweeps * self.n_sites,
            ctypes.c_uint64(seed),
            arrangements.ctypes,
        )
        return arrangements.astype(np.int64)


# --------------------------------------------------------------------------------------------------
# The chemical order of each member near a transition, from lattice models of the stored frames.

METHOD = "lattice"
_OF_EXPANSION = {
    Kind.HIGHER_ORDERS,
    Kind.UNRESOLVED_ORDER,
    Kind.FAR_MEMBERS,
    Kind.FEW_EFFECTIVE_SAMPLES,
}
_MORE_FRAMES = "store more frames; beyond some thousand atoms, take a smaller box"
_SMALL_SHIFT = 0.02  # of a member's α, which is then far from saturation
_MOST_ATOMS = 400_000  # in all frames that are fitted
_FRAMES_PER_ENERGY = 4
_N_TRIALS = 150_000  # in the chain of one member, for each half of the frames
_N_SAMPLES = 200  # of that chain; the chain of the mean is `_LONGER`
_LONGER = 8
_RIDGE = 1.0  # variance of the numbers of pairs below which a direction is hardly refined
# A lattice model is refused beyond these limits.
_LEAST_EXPLAINED = 0.5  # part of the observable's variance that follows the pairs
_MOST_TRIPLETS = 0.08  # variance of the members' energies by triplets, over that by pairs
_MOST_OFFSET = 0.3  # of its mean from that of the run, over the members' spread
_MOST_MISFIT = 0.35  # of its first order, over that of the run
_MOST_NOISE = 0.4  # of the members, over their spread


class _RefusedError(Exception):
    """The reason why the lattice model is not used, as a clause."""


class _FewFramesError(_RefusedError):
    """A refusal that more frames would answer."""


class _Sample(NamedTuple):
    """Frames of one state."""

    arrangements: Integers  # (n, N)
    weights: Array  # (n,)
    values: Array  # (n, m) of the observable
    gaps: Array  # (n, K) energies of the members minus that of their mean, in kT

    def select(self, rows: Integers) -> _Sample:
        return _Sample._make(x[rows] for x in self)


class _Prediction(NamedTuple):
    """The results of the lattice models of some frames."""

    shifts: Array  # (K, m) averages of the members minus that of the mean
    first: Array  # (K, m) the same to first order
    first_of_run: Array  # (K, m) the first order by the fluctuations of the frames
    offset: Array  # (m,) average of the mean minus that of the frames
    explained: float  # part of the observable's variance that follows the pairs
    triplets: float  # variance of the gaps that triplets explain, over that by pairs


class LatticeMembers:
    """The arrangements in some frames of each run. They are found when first needed."""

    def __init__(self, samples: Sequence[Frames | None]) -> None:
        self._samples = samples

    @cached_property
    def _occupied(self) -> tuple[Lattice, list[Integers]] | None:
        """The lattice and the arrangements of each run; None unless all share fixed sites."""
        pieces = [x for x in self._samples if x]
        if len(pieces) < len(self._samples) or not pieces[0].pbc.all():
            return None
        frames = join([with_elements(piece, pieces) for piece in pieces])
        try:
            species, fractions = Sites(frames, "first").occupy(frames)
        except QuorumError:
            return None
        if np.ptp(frames.counts, axis=0).any() or (species == species[0]).all(axis=0).mean() > 0.9:
            return None
        cell_A = frames.cells.mean(axis=0)
        ends = np.cumsum([len(piece) for piece in pieces[:-1]], dtype=int)
        lattice = Lattice(fractions @ cell_A, cell_A, len(frames.elements))
        return lattice, np.split(species.astype(np.int64), ends)

    def improve(
        self, steps: dict[int, Integers], run: Run, observable: Observable, result: Reweighted
    ) -> Reweighted:
        """Give an average the members of the lattice model, if its expansion is in doubt.

        That is so if the verdict doubts it, or if the lattice model shows large higher orders.
        `steps` has the steps of each run in `run`, by its number and in their order there.
        """
        reasons = [x for x in result.reason_details if x.kind not in _OF_EXPANSION]
        is_doubted = len(reasons) < len(result.reasons)
        may_bend = result.method == "cumulant" and result.sigma_h.max() > 1
        is_plain = run.n_beads == 1 and not run.biases and run.reference_name == "mean"
        if not (is_plain and result.n_members > 1 and (is_doubted or may_bend)):
            return result
        notes = result.notes
        try:
            mean, noise = self._predict(steps, run, observable)
        except (_RefusedError, QuorumError) as refusal:  # the latter without a compiler
            note = f"no lattice model checks the cumulant expansion, as {refusal}"
            may_saturate = np.nanmax(np.abs(result.members - result.mean)) > _SMALL_SHIFT
            if isinstance(refusal, _FewFramesError) and may_saturate and not is_doubted:
                return doubted(result, Reason(Kind.UNRESOLVED_ORDER, note, _MORE_FRAMES))
            return replace(result, notes=[*notes, note if is_doubted else Detail(note)])
        higher = _rms(_centre(mean.shifts - mean.first)) ** 2 - _rms(noise) ** 2
        bend = np.sqrt(max(higher, 0.0)) / _rms(mean.first)
        if not is_doubted and bend < SECOND_TO_FIRST_DOUBTFUL:
            note = f"a lattice model confirms the first order, to {100 * bend:.0f} %"
            return replace(result, notes=[*notes, Detail(note)])
        shifts = mean.shifts.reshape(result.members.shape)
        variances = np.broadcast_to(noise.reshape(shifts.shape[1:]) ** 2, shifts.shape)
        model_error, uncorrected, model_noise = spread(shifts, variances)
        why = f"its higher orders are {100 * bend:.0f} % of the first"
        why = "the cumulant expansion is in doubt" if is_doubted else why
        note = f"the members are from Monte Carlo on a lattice model of these frames, as {why}"
        return replace(
            result,
            method=METHOD,
            members=result.mean + shifts,
            members_statistical_error=np.sqrt(result.sampling_error**2 + variances),
            model_error=model_error,
            model_error_uncorrected=uncorrected,
            model_error_noise=model_noise,
            verdict=verdict_of(reasons) if is_doubted else result.verdict,
            reason_details=reasons,
            notes=[note],
        )

    def _predict(
        self, steps: dict[int, Integers], run: Run, observable: Observable
    ) -> tuple[_Prediction, Array]:
        """Return the mean result of two halves of the frames, and the noise (m,) of a member."""
        if self._occupied is None:
            raise _RefusedError("the frames are no crystal whose elements change places")
        lattice, arrangements = self._occupied
        sample, times = self._collect(steps, arrangements, run, observable)
        n_frames = sample.weights.sum() ** 2 / (sample.weights**2).sum()
        if n_frames < (fewest := 2 * _FRAMES_PER_ENERGY * lattice.n_energies):
            raise _FewFramesError(f"it needs {fewest} frames with positions, not {n_frames:.0f}")
        rng = np.random.default_rng(0)
        stride = block_length(len(times), _MOST_ATOMS // lattice.n_sites + 1)
        rows = np.arange(0, len(times), min(stride, int(n_frames // fewest)))
        halves = np.array_split(rows[np.argsort(times[rows], kind="stable")], 2)
        early, late = (_predict_half(lattice, sample.select(rows), rng) for rows in halves)
        mean = _Prediction._make(
            np.mean(np.array(x), axis=0) for x in zip(early, late, strict=True)
        )
        noise = _centre(early.shifts - late.shifts).std(axis=0) / 2
        _check_fit(mean, noise)
        return mean, noise

    def _collect(
        self,
        steps: dict[int, Integers],
        arrangements: list[Integers],
        run: Run,
        observable: Observable,
    ) -> tuple[_Sample, Array]:
        """Return the frames that carry weight, and the place of each in its run, from 0 to 1."""
        rows = []
        found = []
        times = []
        n_before = 0
        for k, own in steps.items():
            sampled = self._samples[k]
            assert sampled is not None
            _, of_run, of_sample = np.intersect1d(own, sampled.steps, return_indices=True)
            rows.append(n_before + of_run)
            found.append(arrangements[k][of_sample])
            times.append(of_run / len(own))
            n_before += len(own)
        row = np.concatenate(rows)
        committee = run.committee_run()
        values = observable.values[row].reshape(len(row), -1)
        weights = committee.weights.values[row]
        sample = _Sample(np.concatenate(found), weights, values, committee.reduced(row)[:, :-1])
        kept = np.flatnonzero(weights > 0.01 * weights.max())
        return sample.select(kept), np.concatenate(times)[kept]


def _predict_half(lattice: Lattice, sample: _Sample, rng: np.random.Generator) -> _Prediction:
    """Fit lattice models of the mean and of all members to some frames, and sample them."""
    weights = sample.weights / sample.weights.sum()
    counts = lattice.count_pairs(sample.arrangements)
    centre = weights @ counts
    covariance = ((counts - centre).T * weights) @ (counts - centre)
    slopes, of_values = _regress(counts - centre, sample.values, weights)
    changes, of_gaps = _regress(counts - centre, sample.gaps, weights)
    terms = np.column_stack([counts, lattice.count_triplets(sample.arrangements)])
    _, with_triplets = _regress(terms - weights @ terms, sample.gaps, weights)
    energies = lattice.fit_energies(sample.arrangements, weights, rng)
    n_sweeps = int(np.clip(round(_N_TRIALS / (_N_SAMPLES * lattice.n_sites)), 2, 6))

    def sample_counts(own: Array) -> Array:
        start = sample.arrangements[rng.choice(len(weights), p=weights)]
        seed = int(rng.integers(2**63))
        chain = lattice.sample(own, start, _N_SAMPLES, n_sweeps, seed)
        return lattice.count_pairs(chain[_N_SAMPLES // 5 :])

    def sample_mean(own: Array) -> tuple[float, Array, Array]:
        found = np.concatenate([sample_counts(own) for _ in range(_LONGER)])
        return _rms((found.mean(axis=0) - centre) @ slopes), own, found

    # one step of Newton's method towards the pairs of the run, if that brings the model nearer
    trial = sample_mean(energies)
    response = (covariance + np.cov(trial[2].T)) / 2 + _RIDGE * np.eye(len(centre))
    refined = sample_mean(energies + np.linalg.solve(response, trial[2].mean(axis=0) - centre))
    _, energies, of_mean = min(trial, refined, key=lambda x: x[0])
    of_members = np.array([sample_counts(energies + x).mean(axis=0) for x in changes.T])
    return _Prediction(
        shifts=(of_members - of_mean.mean(axis=0)) @ slopes,
        first=-changes.T @ np.atleast_2d(np.cov(of_mean.T)) @ slopes,
        first_of_run=-changes.T @ covariance @ slopes,
        offset=(of_mean.mean(axis=0) - centre) @ slopes,
        explained=of_values,
        triplets=(with_triplets - of_gaps) / max(of_gaps, 1e-3),
    )


def _regress(counts: Array, values: Array, weights: Array) -> tuple[Array, float]:
    """Return the slopes (P, m) of values on centred counts, and the variance that they explain."""
    roots = np.sqrt(weights)[:, None]
    values = roots * (values - weights @ values)
    slopes, _, rank, _ = np.linalg.lstsq(roots * counts, values, rcond=1e-4)
    unexplained = np.sum((values - roots * counts @ slopes) ** 2) / max(np.sum(values**2), 1e-300)
    return np.asarray(slopes, float), float(1 - unexplained / (1 - rank * np.sum(weights**2)))


def _check_fit(found: _Prediction, noise: Array) -> None:
    """Raise `_RefusedError` unless the lattice model describes the frames."""
    if not found.explained > _LEAST_EXPLAINED:
        raise _RefusedError("the pairs of sites explain less than half of this observable")
    width = _rms(_centre(found.shifts))
    misfit = _rms(found.first - found.first_of_run) / _rms(found.first_of_run)
    for ratio, limit, clause in (
        (found.triplets, _MOST_TRIPLETS, "triplets add {} to the members' differences"),
        (_rms(found.offset) / width, _MOST_OFFSET, "it misses the mean by {} of the model error"),
        (misfit, _MOST_MISFIT, "it misses the first order by {}"),
        (_rms(noise) / width, _MOST_NOISE, "its noise is {} of the model error"),
    ):
        if not ratio < limit:
            raise _RefusedError(
                clause.format(f"{100 * ratio:.0f} %") + f" (limit {100 * limit:.0f} %)"
            )


def _centre(members: Array) -> Array:
    return np.asarray(members - members.mean(axis=0))


def _rms(values: Array) -> float:
    return max(float(np.sqrt(np.mean(values**2))), 1e-300)
