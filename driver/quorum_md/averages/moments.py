"""Sums over blocks of frames, from which averages and their errors follow.

They are made of the weights w of the frames, the observable a, and the reduced energies
h = (V − V_ref)/kT of the potentials.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, field, fields, replace

import numpy as np
from numpy.typing import NDArray

from ..base.arrays import Array
from .ensemble import ExchangeFrames, FrameRows, chunks
from .timeseries import MAX_BLOCKS, block_length, block_means

_NO_OVERLAP = 1e-20  # negligible sum of the products of two weights, each of which sums to 1
# limit of |h| in e^{−h}; with larger ones, direct reweighting has no frames left anyway
_LARGEST_EXPONENT = 300.0
# most blocks of all replicas together, so that the time for a state does not grow with their number
_BLOCKS_OF_REPLICAS = 8 * MAX_BLOCKS


@dataclass(frozen=True)
class Sums:
    """Sums over the frames of B blocks, for R potentials and an observable with m components."""

    h: Array  # (B, 4, R) Σ w hᵖ, p = 0 … 3
    ah: Array  # (B, 4, R, m) Σ w a hᵖ, p = 0 … 3
    a: Array  # (B, 5, m) Σ w aᵖ, p = 0 … 4, with the observable of the last potential
    ww: Array  # (B, 3, m) Σ w² aᵖ, p = 0 … 2, likewise
    e: Array  # (B, R) Σ w e^{−h}; R = 0 without direct reweighting
    ae: Array  # (B, R, m) Σ w a e^{−h}
    states: Array  # (B, S) Σ of the MBAR weights in S pooled states; S = 0 without MBAR

    def __len__(self) -> int:
        """Return the number of blocks."""
        return len(self.h)

    @property
    def w(self) -> Array:
        """(B,) the sum of the weights of the frames in each block."""
        return self.h[:, 0, 0]

    @property
    def unbias(self) -> float:
        """Factor that makes a covariance unbiased: 1/(1 − Σw²/(Σw)²), n/(n − 1) for equal weights.

        It is that of the first block: call it on a `total`.
        """
        return 1 / (1 - self.ww[0, 0, 0] / self.w[0] ** 2)

    def about(self, a: Array, h: Array) -> Sums:
        """Return the sums of a − a₀ and h − h₀, for the centres `a` (R, m) and `h` (R,).

        Sums with e^{−h} stay unshifted.
        """

        def central(powers: Array, centre: Array) -> Array:
            """Turn sums of xᵖ, with p = 0, 1, … along axis 1, into sums of (x − centre)ᵖ."""
            shifted = powers.copy()
            for p in range(1, powers.shape[1]):  # each round turns one more factor x into x − x₀
                shifted[:, p:] -= centre * shifted[:, p - 1 : -1]
            return shifted

        return replace(
            self,
            h=central(self.h, h),
            ah=central(self.ah - a * self.h[..., None], h[:, None]),
            a=central(self.a, a[-1]),
            ww=central(self.ww, a[-1]),
        )

    def rebin(self, factor: int) -> Sums:
        """Join every `factor` blocks into one; `factor` must divide their number."""

        def joined(x: Array) -> Array:
            """Add up every `factor` consecutive blocks of one array of sums."""
            return x.reshape(len(x) // factor, factor, *x.shape[1:]).sum(axis=1)

        return Sums(*(joined(getattr(self, sums.name)) for sums in fields(self)))

    def total(self) -> Sums:
        """Join all blocks into one."""
        return self.rebin(len(self))


# data of n frames: weights (n,), h (n, R), observable (n, m) or (n, R, m), MBAR weights (n, S)
Chunk = tuple[Array, Array, Array, Array]


def block_sums(chunk: Chunk, length: int, direct: bool) -> Sums:
    """Sum the frames of a chunk over blocks of `length` frames, which must divide their number.

    Sums with e^{−h} are made only for `direct` reweighting.
    """
    w, h, a, states = (x.reshape(len(x) // length, length, *x.shape[1:]) for x in chunk)
    w = w[:, :, None]
    last = a if a.ndim == 3 else a[:, :, -1]
    tilted = (
        w * np.exp(np.clip(-h, -_LARGEST_EXPONENT, _LARGEST_EXPONENT)) if direct else w[:, :, :0]
    )

    def times(factor: Array) -> Array:
        """Sum the observable times a factor (B, length, R) over the frames of each block."""
        if a.ndim == 3:
            return np.asarray(factor.transpose(0, 2, 1) @ a)
        return np.einsum("blr,blrm->brm", factor, a)

    def powers(factor: Array, x: Array, most: int) -> Iterator[Array]:
        """Yield factor · xᵖ for p = 0 … most."""
        for _ in range(most + 1):
            yield factor
            factor = factor * x

    def stacked(parts: Iterable[Array]) -> Array:
        """Broadcast the sums for successive powers to one shape, and stack them along axis 1."""
        return np.stack(np.broadcast_arrays(*parts), axis=1)

    of_h = list(powers(w, h, 3))
    return Sums(
        h=stacked(x.sum(axis=1) for x in of_h),
        ah=stacked(times(x) for x in of_h),
        a=stacked(x.sum(axis=1) for x in powers(w, last, 4)),
        ww=stacked(x.sum(axis=1) for x in powers(w**2, last, 2)),
        e=tilted.sum(axis=1),
        ae=times(tilted) if direct else np.empty((len(w), 0, a.shape[-1])),
        states=states.sum(axis=1),
    )


def concat_blocks(parts: Sequence[Sums]) -> Sums:
    """Put the blocks of several sums one after another."""
    names = [sums.name for sums in fields(Sums)]
    return Sums(*(np.concatenate([getattr(part, name) for part in parts]) for name in names))


@dataclass(frozen=True)
class SeriesSums:
    """Sums over one uninterrupted run, or over the R replicas of one exchange.

    The last four fields are those of an exchange with S states.
    """

    blocks: Sums  # over B blocks; those of a replica follow each other
    length: int  # frames in a block
    n_frames: int  # also counts frames of an unfinished block, and frames that a replica lacks
    total: Sums  # over all frames
    n_replicas: int = 1
    sampled: Sums | None = None  # over the frames of each state; None for a run
    counts: Array = field(default_factory=lambda: np.empty(0))  # (S,) frames of each state
    visits: Array = field(default_factory=lambda: np.empty(0))  # (B, S) part of a block in a state
    followed: bool = False  # see `ensemble.ExchangeFrames`


@dataclass(frozen=True)
class Summation:
    """Sums over frames that are read in chunks."""

    frames: Callable[[FrameRows], Chunk]  # reads some frames
    size: int  # most frames in a chunk
    blocks: int  # most blocks of a run, roughly
    direct: bool  # with the sums of direct reweighting

    def over(self, rows: slice) -> Sums:
        """Sum all frames of a slice into one block."""
        parts = chunks(rows.stop, self.size, rows.start)
        sums = [block_sums(self.frames(x), x.stop - x.start, self.direct) for x in parts]
        return concat_blocks(sums).total()

    def by_state(self, n_frames: int) -> Sums:
        """Sum all frames once for each of S pooled states, with their MBAR weights in it.

        The result has a block for each state.
        """
        by_state: dict[int, list[Sums]] = {}
        for rows in chunks(n_frames, self.size):
            w, h, a, states = self.frames(rows)
            for state, overlap in enumerate(w @ states):
                if overlap > _NO_OVERLAP or state not in by_state:
                    chunk = w * states[:, state], h, a, states[:, :0]
                    by_state.setdefault(state, []).append(block_sums(chunk, len(w), self.direct))
        return concat_blocks([concat_blocks(parts).total() for parts in by_state.values()])

    def of_run(self, run: slice) -> SeriesSums:
        """Sum the frames of an uninterrupted run over blocks."""
        n_frames = run.stop - run.start
        length = block_length(n_frames, self.blocks)
        size = -(-self.size // length) * length
        end = run.stop - n_frames % length
        blocks = [
            block_sums(self.frames(part), length, self.direct)
            for part in chunks(end, size, run.start)
        ]
        rest = [self.over(slice(end, run.stop))] if end < run.stop else []
        total = concat_blocks([*(chunk.total() for chunk in blocks), *rest]).total()
        return SeriesSums(concat_blocks(blocks), length, n_frames, total)

    def _over_places(self, places: NDArray[np.intp]) -> Sums:
        """Sum over B blocks whose frames have the indices `places` (B, length); −1 is no frame.

        Only blocks with a frame are computed, since a replica seldom visits one of many states.
        """
        length = places.shape[1]
        used = np.union1d([0], np.flatnonzero((places >= 0).any(axis=1)))
        parts = []
        for some in chunks(len(used), max(self.size // length, 1)):
            rows = places[used[some]].ravel()
            is_present = rows >= 0
            w, h, a, states = self.frames(np.where(is_present, rows, 0))
            chunk = w * is_present, h, a, states * is_present[:, None]
            parts.append(block_sums(chunk, length, self.direct))
        known = concat_blocks(parts)
        arrays = []
        for values in (getattr(known, sums.name) for sums in fields(Sums)):
            arrays.append(np.zeros((len(places), *values.shape[1:])))
            arrays[-1][used] = values
        return Sums(*arrays)

    def of_exchange(self, exchange: ExchangeFrames, runs: Sequence[slice]) -> SeriesSums:
        """Sum the frames of a replica exchange over blocks, along each replica.

        Args:
            runs: frames of each state of the exchange.
        """
        at = exchange.frames
        n_times, n_replicas = at.shape
        length = block_length(n_times, min(self.blocks, _BLOCKS_OF_REPLICAS // n_replicas + 1))
        end = n_times - n_times % length
        blocks = self._over_places(at[:end].T.reshape(-1, length))
        rest = [self._over_places(at[end:].T)] if end < n_times else []
        visits = [
            block_means(((run.start <= at) & (at < run.stop)).astype(float), length).T.ravel()
            for run in runs
        ]
        return SeriesSums(
            blocks,
            length,
            at.size,
            concat_blocks([part.total() for part in (blocks, *rest)]).total(),
            n_replicas,
            concat_blocks([self.over(run) for run in runs]),
            np.array([run.stop - run.start for run in runs], dtype=float),
            np.column_stack(visits),
            exchange.followed,
        )
