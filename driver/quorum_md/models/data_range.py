"""The range of a potential's training data, as a model file keeps it.

Three numbers describe an atom: the spread of its energy over the members (ddof = 1), the density of
its neighbours Σ (1 − d²/r_c²)³, and the distance to its nearest neighbour. The file has their
extremes for each element, as words under `RANGE_KEY` in its metadata::

    format 1
    cutoff_A 5
    number spread_eV gas_spread_eV least_density most_density distance_A
    42 0.21 0.21 1.3 4.9 1.87

A free atom among the data makes the least density 0, and so allows a gas. The members may disagree
widely about free atoms and dimers, which would hide all that happens in condensed matter. So atoms
with fewer than two neighbours count for ``gas_spread_eV`` only. A spread of 0 means that none is
known. ``lammps_plugin/src/model/data_range.h`` reads the same text.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from typing import NamedTuple

import numpy as np
from ase.data import chemical_symbols

from ..base.arrays import Array, Integers

RANGE_KEY = "quorum:data_range"  # in mta.ModelMetadata.extra
FORMAT = 1
CONDENSED_NEIGHBOURS = 2  # an atom with fewer belongs to a gas


class ElementRange(NamedTuple):
    """Extremes among the training atoms of one element."""

    spread_eV: float  # largest spread of an atom that is not in a gas
    gas_spread_eV: float  # largest spread of any atom
    least_density: float
    most_density: float
    distance_A: float  # least distance to a neighbour; the cutoff if none had any


@dataclass(frozen=True)
class DataRange:
    """Range of the training data of a potential. It is not known for elements that it lacks."""

    cutoff_A: float
    elements: Mapping[int, ElementRange]  # by atomic number

    def text(self) -> str:
        """The value of `RANGE_KEY` in the metadata of a file."""
        rows = [
            " ".join([str(number), *(f"{value:.6g}" for value in extremes)])
            for number, extremes in sorted(self.elements.items())
        ]
        columns = " ".join(["number", *ElementRange._fields])
        return "\n".join([f"format {FORMAT}", f"cutoff_A {float(self.cutoff_A)!r}", columns, *rows])

    def with_spread_times(self, factor: float) -> DataRange:
        """This range for members whose deviations are scaled; 0 drops the spread."""
        elements = {
            number: x._replace(
                spread_eV=factor * x.spread_eV, gas_spread_eV=factor * x.gas_spread_eV
            )
            for number, x in self.elements.items()
        }
        return replace(self, elements=elements)


def from_text(text: str) -> DataRange | None:
    """Read the text of `DataRange.text`; None if it has another format, or is damaged."""
    words, columns = text.split(), ["number", *ElementRange._fields]
    first = 4 + len(columns)
    if words[:3] != ["format", str(FORMAT), "cutoff_A"] or words[4:first] != columns:
        return None
    try:
        cutoff_A, rows = float(words[3]), np.array(words[first:], float).reshape(-1, len(columns))
    except ValueError:
        return None
    if not (0 < cutoff_A < np.inf and (rows >= 0).all() and np.isfinite(rows).all()):
        return None
    if not np.isin(rows[:, 0], range(len(chemical_symbols))).all():
        return None
    return DataRange(cutoff_A, {int(z): ElementRange(*values) for z, *values in rows.tolist()})


def of_file(extra: Mapping[str, str], cutoff_A: float) -> DataRange:
    """Range in the metadata of a built-in potential; without elements if none can be used."""
    stored = from_text(extra.get(RANGE_KEY, ""))
    return stored if stored and abs(stored.cutoff_A - cutoff_A) < 1e-6 else DataRange(cutoff_A, {})


def as_metadata(data_range: DataRange | None, spread_factor: float) -> dict[str, str]:
    """Metadata with a range, if one is known, for a file that is made from another.

    `spread_factor` is that of `DataRange.with_spread_times`.
    """
    if data_range is None or not data_range.elements:
        return {}
    return {RANGE_KEY: data_range.with_spread_times(spread_factor).text()}


def surroundings(
    n_atoms: int, first: Integers, distances_A: Array, cutoff_A: float
) -> tuple[Integers, Array]:
    """Number (N,) and density (N,) of the neighbours of each atom.

    ``first`` (E,) and ``distances_A`` (E,) are centres and lengths of the edges within the cutoff.
    """
    closeness = 1 - (distances_A / cutoff_A) ** 2
    density = np.bincount(first, closeness * closeness * closeness, n_atoms)
    return np.bincount(first, minlength=n_atoms).astype(np.int64), density.astype(float)


def measure(
    numbers: Integers, spread_eV: Array, first: Integers, distances_A: Array, cutoff_A: float
) -> DataRange:
    """Measure the range of N training atoms, of all structures one after another.

    Args:
        numbers: (N,) atomic numbers
        spread_eV: (N,) standard deviation (ddof = 1) of each atom's energy over the calibrated
            members
        first, distances_A: (E,) centre, from 0 to N − 1, and length of every edge of a full
            neighbour list, in any order
        cutoff_A: cutoff of the potential
    """
    numbers, spread_eV = np.asarray(numbers), np.asarray(spread_eV)
    near = np.asarray(distances_A) < cutoff_A
    first, distances_A = np.asarray(first)[near], np.asarray(distances_A, dtype=float)[near]
    n_neighbours, density = surroundings(len(numbers), first, distances_A, cutoff_A)
    elements = {}
    for number in np.unique(numbers).tolist():
        own = numbers == number
        condensed = own & (n_neighbours >= CONDENSED_NEIGHBOURS)
        elements[number] = ElementRange(
            float(spread_eV[condensed if condensed.any() else own].max()),
            float(spread_eV[own].max()),
            float(density[own].min()),
            float(density[own].max()),
            float(distances_A[own[first]].min(initial=cutoff_A)),
        )
    return DataRange(float(cutoff_A), elements)


def common(ranges: Sequence[DataRange | None]) -> DataRange | None:
    """Range of a committee of several potentials: what the data of all have in common.

    It has no spread, as the members are others. It is None if a potential has no range, not even an
    empty one. Densities are of one cutoff: only potentials with the shortest one count.
    """
    known = [part for part in ranges if part is not None]
    if not known or len(known) < len(ranges):
        return None
    cutoff_A = min(part.cutoff_A for part in known)
    tables = [part.elements for part in known if part.cutoff_A == cutoff_A]
    elements = {}
    for number in {number for table in tables for number in table}:
        own = [table[number] for table in tables if number in table]
        elements[number] = ElementRange(
            0.0,
            0.0,
            max(x.least_density for x in own),
            min(x.most_density for x in own),
            max(x.distance_A for x in own),
        )
    return DataRange(cutoff_A, elements)
