"""The fields of a T–x diagram as connected regions."""

from __future__ import annotations

import itertools
from collections.abc import Iterator
from typing import Any, NamedTuple

import numpy as np
from scipy import ndimage
from scipy.sparse import coo_array
from scipy.sparse.csgraph import connected_components

from ...base.arrays import Array
from .hull import Field, Hulls

_N_ROWS = 150  # temperatures of the whole range
_JUMP = 0.02  # in x; the ends of one two-phase field move by less at a change of other phases


class Region(NamedTuple):
    """A field of one phase or of two, as n horizontal cuts with rising temperature."""

    phases: tuple[int, ...]  # their numbers, with rising x
    kelvins: Array  # (n,)
    ends: Array  # (n, 2) least and largest x
    is_open: Any  # (n,) the cut is not known, as when a solution may be stable beyond its end

    def trace_side(self, side: int) -> Array:
        """Return x and T (n, 2) of its left (0) or right (1) side."""
        return np.column_stack([self.ends[:, side], self.kelvins])

    def list_strips(self) -> Iterator[Array]:
        """Yield T and both ends (n, 3) of each part that does not branch."""
        cuts = np.column_stack([self.kelvins, self.ends])
        is_new_row = (np.diff(cuts[:, 0]) > 0) | (cuts[1:, 1] <= cuts[:-1, 2])
        for _, rows in itertools.groupby(np.split(cuts, np.flatnonzero(is_new_row) + 1), len):
            yield from np.stack([*rows], axis=1)

    def list_known_rows(self) -> list[slice]:
        """Return the stretches of two or more cuts that are not open."""
        stretches = ndimage.find_objects(ndimage.label(~self.is_open)[0])
        return [rows for (rows,) in stretches if rows.stop - rows.start > 1]


class _Cut(NamedTuple):
    phases: tuple[int, ...]
    low: float
    high: float
    is_open: bool

    def continues(self, other: _Cut) -> bool:
        """Return whether two cuts at one temperature belong to one region."""
        if len(self.phases) == 1:
            is_near = max(self.low, other.low) < min(self.high, other.high) + 1e-4
        else:
            is_near = max(abs(self.low - other.low), abs(self.high - other.high)) < _JUMP
        return self.phases == other.phases and is_near


def _list_cuts(hulls: Hulls, kelvin: float, fields: list[Field]) -> list[_Cut]:
    cuts = [_Cut((x.phase,), x.low, x.high, False) for x in fields]
    for left, right in itertools.pairwise(fields):
        is_open = hulls.is_open_between(kelvin, left, right)
        cuts.append(_Cut((left.phase, right.phase), left.high, right.low, is_open))
    return cuts


def trace_regions(hulls: Hulls) -> list[Region]:
    """Return all fields of a diagram. That of a phase of one composition has no width."""
    low_K, high_K = hulls.kelvins[[0, -1]]
    rows = [(low_K, hulls.find_fields(low_K))]
    changes = hulls.find_changes()
    for end_K, below, above in [*changes, (high_K, hulls.find_fields(high_K), None)]:
        start_K = rows[-1][0]
        n = 8 + round(_N_ROWS * (end_K - start_K) / (high_K - low_K))
        shares = np.sin(np.linspace(0, np.pi / 2, n)[1:-1]) ** 2  # boundaries bend most at changes
        rows += [(x, hulls.find_fields(x)) for x in start_K + shares * (end_K - start_K)]
        rows += [(end_K, x) for x in (below, above) if x is not None]
    cuts = [_list_cuts(hulls, *row) for row in rows]
    starts = np.cumsum([0, *map(len, cuts)])
    links = []
    for row, (lower, upper) in enumerate(itertools.pairwise(cuts)):
        is_same = [x.phases for x in lower] == [x.phases for x in upper]
        for (i, first), (j, second) in itertools.product(enumerate(lower), enumerate(upper)):
            if i == j if is_same else first.continues(second):
                links.append((starts[row] + i, starts[row + 1] + j))
    flat = [(kelvin, *cut) for (kelvin, _), row in zip(rows, cuts, strict=True) for cut in row]
    if not links:
        return []
    graph = coo_array((np.ones(len(links)), np.transpose(links)), shape=(len(flat),) * 2)
    n_regions, owners = connected_components(graph, directed=False)
    regions = []
    for number in range(n_regions):
        own = [flat[k] for k in np.flatnonzero(owners == number)]
        kelvins, phases, lows, highs, is_open = zip(*own, strict=True)
        ends = np.column_stack([lows, highs])
        regions.append(Region(phases[0], np.array(kelvins), ends, np.array(is_open)))
    return regions
