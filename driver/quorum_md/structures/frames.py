"""Frames of a trajectory, as arrays of positions, cells and elements."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any

import numpy as np
from numpy.typing import NDArray

from ..base.arrays import Array, Integers
from ..base.elements import ISOTOPES_DA, atomic_number, mass_Da, symbol
from ..errors import QuorumError

Codes = NDArray[np.int16]

_BY_FRAME = ("steps", "positions", "cells", "species")  # arrays of `Frames`


@dataclass(frozen=True)
class Frames:
    """Frames of a trajectory with the same number of atoms."""

    steps: Integers  # (F,) steps of the run, in the order of the file
    positions: Array  # (F, N, 3) Å
    cells: Array  # (F, 3, 3) Å, rows are vectors; zero without a cell
    pbc: NDArray[np.bool_]  # (3,) periodic directions
    elements: tuple[str, ...]  # names of the elements
    species: Codes  # (F, N) index into `elements`
    tracked: bool = True  # atom k is the same atom in all frames
    continuous: bool = False  # positions do not jump at the borders of the cell
    centroid: bool = False  # positions are those of the centroids of ring polymers
    group: bool = False  # the file leaves out some atoms of the system
    # further numbers of the atoms by ASE's names, "masses" in Da and "initial_charges": (N,), or
    # (F, N) if they change from frame to frame
    per_atom: Mapping[str, Array] = field(default_factory=dict)
    state: Mapping[str, Any] = field(default_factory=dict)  # charge and spin of the whole system

    def __len__(self) -> int:
        return len(self.steps)

    @property
    def n_atoms(self) -> int:
        return self.positions.shape[1]

    @property
    def volumes_A3(self) -> Array:
        """(F,) volumes of the cells."""
        return np.abs(np.linalg.det(self.cells))

    @property
    def counts(self) -> Integers:
        """(F, S) number of atoms of each element."""
        kinds = range(len(self.elements))
        return np.stack([(self.species == k).sum(axis=1) for k in kinds], axis=1)

    @property
    def masses_Da(self) -> Array:
        """(F, N) masses from the file, or else standard atomic weights."""
        if (known := self.per_atom.get("masses")) is not None:
            return np.broadcast_to(known, self.species.shape)
        return np.array([mass_Da(name) for name in self.elements])[self.species]

    def part(self, rows: slice | Integers | NDArray[np.bool_]) -> "Frames":
        """Select some of the frames."""
        parts: Any = {name: vars(self)[name][rows] for name in _BY_FRAME}
        per_atom = {key: x if x.ndim == 1 else x[rows] for key, x in self.per_atom.items()}
        return replace(self, **parts, per_atom=per_atom)

    def of_atoms(self, atoms: slice, positions: Array) -> "Frames":
        """Select some atoms in all frames, with new positions for them."""
        per_atom = {key: x[..., atoms] for key, x in self.per_atom.items()}
        return replace(self, positions=positions, species=self.species[:, atoms], per_atom=per_atom)

    def atoms(self, row: int) -> Any:
        """One frame as `ase.Atoms`, with its step in ``info``.

        Names that are not elements raise `QuorumError`.
        """
        from ase import Atoms

        symbols = [symbol(name) for name in self.elements]
        species, positions = self.species[row], self.positions[row]
        numbers = np.array([atomic_number(name) for name in symbols])[species]
        info = {**self.state, "step": int(self.steps[row])}
        atoms = Atoms(numbers, positions, cell=self.cells[row], pbc=self.pbc, info=info)
        if not {*symbols}.isdisjoint(ISOTOPES_DA):
            atoms.set_masses(np.array([mass_Da(name) for name in symbols])[species])
        for name, values in self.per_atom.items():
            atoms.set_array(name, values if values.ndim == 1 else values[row], float, ())
        return atoms


def join(pieces: Sequence[Frames]) -> Frames:
    """Join pieces of one trajectory."""
    parts: Any = {name: np.concatenate([vars(p)[name] for p in pieces]) for name in _BY_FRAME}
    per_atom = {}
    for key in dict.fromkeys(key for piece in pieces for key in piece.per_atom):
        # only masses can be missing: a piece leaves them out if they are the natural ones
        values = [x.per_atom[key] if key in x.per_atom else x.masses_Da for x in pieces]
        first = values[0]
        if any(x.ndim > 1 or (x != first).any() for x in values):
            shapes = [piece.species.shape for piece in pieces]
            values = [np.broadcast_to(x, shape) for x, shape in zip(values, shapes, strict=True)]
            first = np.concatenate(values)
        per_atom[key] = first
    return replace(pieces[0], **parts, per_atom=per_atom)


def frames_of(images: Sequence[Any], steps: Integers, order: Sequence[str] = ()) -> Frames:
    """Make `Frames` from structures of ASE with the same number of atoms."""
    first = images[0]
    elements = tuple(dict.fromkeys(name for atoms in images for name in atoms.symbols))
    elements = tuple(dict.fromkeys(order)) if {*elements} <= {*order} else elements
    code = {name: k for k, name in enumerate(elements)}
    species = [[code[name] for name in atoms.symbols] for atoms in images]
    numbers = "masses", "initial_charges"
    names = [name for name in numbers if all(atoms.has(name) for atoms in images)]
    return Frames(
        steps,
        np.array([atoms.positions for atoms in images]),
        np.array([atoms.cell[:] for atoms in images]),
        np.array(first.pbc),
        elements,
        np.array(species, dtype=np.int16),
        per_atom={name: np.array([atoms.get_array(name) for atoms in images]) for name in names},
    )


def check_periodic(frames: Frames, what: str) -> None:
    """Raise `QuorumError` unless the cell is periodic in all directions and has a volume."""
    if not frames.pbc.all() or not (frames.volumes_A3 > 0).all():
        raise QuorumError(f"{what}: the trajectory is not periodic in all directions")
