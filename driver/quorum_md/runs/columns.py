"""The columns of a run: what each one means, and its values as an observable."""

from __future__ import annotations

import re
from collections.abc import Callable
from dataclasses import dataclass, replace
from itertools import product
from typing import TYPE_CHECKING

from ..averages.reweighting import Reweighted
from ..base.arrays import Array
from ..base.reasons import (
    Reason,
)
from ..base.tables import Column
from ..migrations.pickles import Restorable
from .bias import Bias as Bias  # stored pickles name it in this module

if TYPE_CHECKING:
    from ..observables import Axis


@dataclass(frozen=True)
class Observable(Restorable):
    """Values of one observable in all frames."""

    name: str  # name of the column; "cell_h[0]" for one component of a vector
    unit: str  # as in `tables.Column`
    values: Array  # (n,), or (n, …); with a committee (n, members, …)
    committee: str | None  # "paired" with the members of the potential, "independent", or None
    note: str  # remarks for the user, one a line
    axes: tuple[Axis, ...] = ()  # an axis for each dimension after the first
    fault: Reason | None = None  # makes its average invalid, however long the run is
    divisor: int = 1  # number of atoms or molecules by which `values` were divided
    doubts: tuple[Reason, ...] = ()  # reasons against its average that its values do not show
    details: tuple[str, ...] = ()  # lines of `note` that change nothing for a reader
    sharpened: Callable[..., Reweighted] | None = None  # applies control variates to its average
    on_lattice: Callable[..., Reweighted] | None = None  # takes its members from a lattice model

    @property
    def names(self) -> tuple[str, ...]:
        """A name for each number in a frame, "Mo-Nb, shell 1"; empty for scalars and curves."""
        if not self.axes or any(not isinstance(axis.values[0], str) for axis in self.axes):
            return ()
        combinations = product(*(axis.labels for axis in self.axes))
        return tuple(", ".join(sorted(x, key=lambda label: " " in label)) for x in combinations)


@dataclass(frozen=True)
class ColumnRoles(Restorable):
    """Names of a program's columns, by their meaning. Averages of other columns get a note.

    A name in a tuple includes its components, and "name*" matches all names that begin so.
    """

    driving: str  # energy of the driving potential
    temperature: str
    volume: str
    positions: tuple[str, ...]  # functions of positions, cell and composition
    with_driving: tuple[str, ...]  # energies that contain `driving`
    no_observable: tuple[str, ...]  # clocks, counters and variables of the thermostat
    momenta: tuple[str, ...]  # functions that depend on momenta
    forces: tuple[str, ...]  # functions of the forces
    with_members: tuple[str, ...] = ()  # energies that contain the members' energy, but no bias
    energies: tuple[str, ...] = ()  # columns that are energies even if in atomic units or kelvin
    where_pressure: str = "give --input (of i-PI), or the log with scored frames after --committee"
    pressures: tuple[str, ...] = ()  # total pressures along the edges that a barostat moves
    accumulated: tuple[str, ...] = ()  # running averages and other functions of earlier frames
    displacements: tuple[str, ...] = ()  # mean square displacements in Å²
    accepted_swaps: tuple[str, ...] = ()  # running counts
    point_dipoles: tuple[str, ...] = ()  # dipoles that have each charge on its atom
    wandering: tuple[str, ...] = ()  # columns that may drift without harm to other averages
    inherited: tuple[str, ...] = ()  # columns that have their roles from what they are made of
    block_averages: tuple[str, ...] = ()  # means over several steps up to that of their row


def split_components(column: Column) -> list[Column]:
    """Split a vector into columns, unless its components are members."""
    if column.values.ndim == 1 or column.committee:
        return [column]
    parts = enumerate(column.values.T)
    return [replace(column, name=f"{column.name}[{k}]", values=values) for k, values in parts]


def is_one_of(name: str, names: tuple[str, ...]) -> bool:
    """Return whether a column's name matches any of `names`, a field of `ColumnRoles`.

    A name also matches its components, "name[0]" or "name(H)", and "name*" matches by prefix.
    """
    base = re.split(r"[(\[]", name)[0]
    return any(
        pattern in (base, name) or (pattern[-1:] == "*" and base.startswith(pattern[:-1]))
        for pattern in names
    )
