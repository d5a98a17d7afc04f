"""Averages of a run that is still going on."""

from __future__ import annotations

from dataclasses import replace
from typing import cast

import numpy as np
from numpy.typing import ArrayLike

from ..base.arrays import Array
from ..errors import QuorumError
from .ensemble import ALIKE, check_method, differences, finite, reference_energies, thermal_energy
from .expansion import Moments, OverlapSums, evaluate
from .members import are_linear, rounding_kT
from .moments import Chunk, SeriesSums, Sums, block_sums, concat_blocks
from .reweighting import Reweighted, by_method, summarise, with_mean
from .timeseries import MAX_BLOCKS

_INSPECTED_FRAMES = (
    64  # first frames, which show if the members are a linear response, or are rounded
)


class RunningAverage:
    """Average of one observable under every member, from frames that are added in chunks.

    It serves runs that do not fit into memory, and programs that watch the errors of a run. Only
    sums over a few thousand blocks are kept. The result is that of `reweight` on all frames.

    Args:
        kT_eV, method, order: as in `reweight`.
        reference: the potential that drove the run: "mean" of the members, or the index of one.
        paired: the observable has one value per member, as its energy has.
    """

    def __init__(
        self,
        *,
        kT_eV: float,
        reference: str | int = "mean",
        method: str = "auto",
        order: int = 1,
        paired: bool = False,
    ) -> None:
        self.method = check_method(method, order)
        self.kT_eV = thermal_energy(kT_eV)
        self.reference: str | int | Array = reference
        self.order, self.paired = order, paired
        self.n_frames = 0  # so far
        self._shape: tuple[int, ...] = ()  # the observable's shape
        # subtracted from V − V_ref and from the observable: their size in the first frames
        self._offset, self._origin = np.empty(0), np.empty(0)
        self._agree = True
        self._first_eV: list[list[float]] = []
        self._overlap = OverlapSums()
        self._blocks: list[Sums] = []
        self._length = 1  # frames in a block; doubled whenever there are too many blocks
        self._rest: Chunk | None = None  # frames of an unfinished block

    def add(
        self,
        observable: ArrayLike,
        member_energies_eV: ArrayLike,
        weights: ArrayLike | None = None,
    ) -> None:
        """Add the next c frames.

        Args:
            observable: (c,) or (c, …); (c, K) or (c, K, …) if paired.
            member_energies_eV: (c, K).
            weights: (c,) weights of the frames, on the same scale in every chunk; equal if None.

        Raises:
            QuorumError: NaN, or arrays whose shapes do not fit. Nothing is added then.
        """
        first = not self.n_frames
        n_members: int | str = "members" if first else len(self._offset) - 1
        energies = finite("member_energies_eV", member_energies_eV, "frames", n_members)
        axes = energies.shape[: 2 if self.paired else 1]
        values = finite("observable", observable, *axes, *(("…",) if first else self._shape))
        driving = reference_energies(energies, self.reference)
        w = finite("weights", np.ones(len(energies)) if weights is None else weights, len(energies))
        if not len(energies):
            return
        a = with_mean(values) if self.paired else values.reshape(*axes, -1)
        change = differences(energies, driving)
        if first:
            self._shape = values.shape[len(axes) :]
            self._origin = a[0]
            self._offset = change.mean(axis=0)
        self._agree = self._agree and not np.ptp(energies, axis=1).any()
        h = (change - self._offset) / self.kT_eV
        if isinstance(self.reference, str):
            h[:, -1] = 0.0
        self._sum_up((w, h, a - self._origin, np.empty((len(w), 0))))
        self._overlap.add(w, h[:, :-1])
        self._first_eV += energies[: max(0, _INSPECTED_FRAMES - self.n_frames)].tolist()
        self.n_frames += len(w)

    def _sum_up(self, chunk: Chunk) -> None:
        """Add frames to the block sums, and join the blocks in pairs if there are too many."""
        if self._rest is not None:
            pairs = zip(self._rest, chunk, strict=True)
            chunk = cast(Chunk, tuple(np.concatenate(pair) for pair in pairs))
        before = sum(map(len, self._blocks))
        new = len(chunk[0]) // self._length
        full = before + new > 2 * MAX_BLOCKS
        if full and (before + new) % 2 and new:
            new -= 1  # blocks can only be joined in pairs
        end = new * self._length
        whole = cast(Chunk, tuple(x[:end].copy() for x in chunk))
        self._rest = cast(Chunk, tuple(x[end:].copy() for x in chunk))
        if new:
            self._blocks.append(block_sums(whole, self._length, self.method != "cumulant"))
        if full and (before + new) % 2 == 0:
            self._blocks = [concat_blocks(self._blocks).rebin(2)]
            self._length *= 2

    def result(self) -> Reweighted:
        """Return the mean, the errors and the verdict of all frames so far.

        Raises:
            QuorumError: fewer than two frames, or members that are identical.
        """
        n = self.n_frames
        if n < 2:
            raise QuorumError(f"running average: got {n} frame(s), expected 2 or more")
        if len(self._offset) > 2 and self._agree:
            raise QuorumError(ALIKE)
        overlap = self._overlap.result()
        blocks = concat_blocks(self._blocks)
        overlap = replace(overlap, rounding=rounding_kT(np.array(self._first_eV), self.kT_eV))
        parts = [blocks.total()]
        if self._rest is not None and (n_rest := len(self._rest[0])):
            parts.append(block_sums(self._rest, n_rest, self.method != "cumulant"))
        series = SeriesSums(blocks, self._length, n, concat_blocks(parts).total())
        moments = Moments([series], np.atleast_2d(self._origin))

        def average(method: str) -> Reweighted:
            """Compute the result by one method, "direct" or "cumulant"."""
            estimate = evaluate(moments, method=method, order=self.order)
            return summarise(estimate, overlap, self.kT_eV, n, method, self.order, self._shape)

        is_linear = self.method == "auto" and isinstance(self.reference, str) and not self.paired
        is_linear = is_linear and are_linear(np.array(self._first_eV))
        return by_method("cumulant" if is_linear else self.method, average)
