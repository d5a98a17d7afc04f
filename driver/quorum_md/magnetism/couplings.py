"""Exchange couplings of a committee, from files of other programs, tables and fitted models."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from functools import cached_property
from pathlib import Path
from typing import TYPE_CHECKING

import numpy as np

from .. import _limits
from .._limits import at_most
from .._unit_symbols import converted_like, symbol
from ..arrays import Array, Integers
from ..errors import QuorumError
from ..neighbours import NeighborList, periodic_box
from ..text import read_text
from .tb2j import read_tb2j

if TYPE_CHECKING:
    from ase import Atoms

_SAME_DISTANCE_A = 0.05  # tolerance for matching a pair to a row of a table


@dataclass(frozen=True)
class Couplings:
    """Exchange couplings between the atoms of a periodic cell.

    Attributes:
        atoms: `ase.Atoms` (N).
        pairs: (P, 5) atoms i and j, and the cell in which j lies; each pair from both ends.
        tensors_eV: (K, P, 3, 3) T = J + A + D of each member and pair; the energy has −S_i·T S_j.
        anisotropy_eV: (K, N, 3, 3) A of each member and atom; the energy has −S_i·A S_i. An array
            without the first axes applies to all.
    """

    atoms: Atoms
    pairs: Integers
    tensors_eV: Array
    anisotropy_eV: Array = field(default_factory=lambda: np.zeros((3, 3)))

    def __post_init__(self) -> None:
        shape = len(self.tensors_eV), len(self.atoms), 3, 3
        object.__setattr__(self, "anisotropy_eV", np.broadcast_to(self.anisotropy_eV, shape))

    @property
    def n_members(self) -> int:
        return len(self.tensors_eV)

    @cached_property
    def isotropic(self) -> bool:
        """True if all tensors are J times the unit matrix."""
        parts = np.einsum("kpaa->kp", self.tensors_eV) / 3
        return np.allclose(self.tensors_eV, parts[:, :, None, None] * np.eye(3), atol=1e-9)


def read_couplings(
    paths: Sequence[str], atoms: Atoms | None = None, magnetic: Sequence[str] = ()
) -> Couplings:
    """Read the couplings of a committee.

    Args:
        paths: files with one member or several each. A file is an ``exchange.out`` of TB2J; a table
            with rows of a distance in Å and each member's coupling in meV; extended XYZ with
            ``exchange`` in meV for the ``exchange_pairs`` i j a b c; or a model from `quorum fit
            --property exchange`.
        atoms: the cell that a table or a model is for.
        magnetic: elements whose atoms have spins; by default all that have couplings.

    Raises:
        QuorumError: an unknown kind of file, members of different crystals, or no magnetic atom.
    """
    if atoms is not None and not (atoms.cell.rank == 3 and atoms.pbc.any()):
        raise QuorumError("--structure: has no periodic cell; give that of a crystal")
    parts = []
    for path in paths:
        if path.endswith(".pt"):
            parts.append(_model(path, atoms))
            continue
        text = read_text(path, "couplings: exchange.out of TB2J, or a table")
        if "exchange_pairs=" in text:
            parts.append(_frame(path))
        elif "Exchange:" in text:
            parts.append(Couplings(*read_tb2j(path, text)))
        else:
            parts.append(_table(path, text, atoms, magnetic))
    parts = [_from_both_ends(part) for part in parts]
    first = parts[0].atoms
    for path, part in zip(paths, parts, strict=True):
        if part.atoms.numbers.tolist() != first.numbers.tolist() or not (
            np.allclose(part.atoms.cell, first.cell, atol=0.05)
            and np.allclose(part.atoms.positions, first.positions, atol=0.1)
        ):
            raise QuorumError(f"{path}: has other atoms than {paths[0]}; members need the same")
    all_pairs = np.concatenate([part.pairs for part in parts])
    pairs, place = np.unique(all_pairs, axis=0, return_inverse=True)
    places = np.split(place.ravel(), np.cumsum([len(part.pairs) for part in parts])[:-1])
    tensors = [np.zeros((part.n_members, len(pairs), 3, 3)) for part in parts]
    for tensor, part, columns in zip(tensors, parts, places, strict=True):
        tensor[:, columns] = part.tensors_eV
    anisotropy = np.concatenate([part.anisotropy_eV for part in parts])
    return _magnetic(Couplings(first, pairs, np.concatenate(tensors), anisotropy), magnetic)


def _from_both_ends(part: Couplings) -> Couplings:
    """Add the pair j to i wherever a file lists only i to j."""
    listed = set(map(tuple, part.pairs.tolist()))
    back = np.column_stack([part.pairs[:, 1], part.pairs[:, 0], -part.pairs[:, 2:]])
    missing = [k for k, pair in enumerate(map(tuple, back.tolist())) if pair not in listed]
    turned = part.tensors_eV[:, missing].transpose(0, 1, 3, 2)
    pairs = np.concatenate([part.pairs, back[missing]])
    return replace(part, pairs=pairs, tensors_eV=np.concatenate([part.tensors_eV, turned], axis=1))


def _magnetic(full: Couplings, elements: Sequence[str]) -> Couplings:
    """Drop atoms that have no couplings or are not among `elements`."""
    unknown = [name for name in elements if name not in full.atoms.symbols]
    if unknown:
        raise QuorumError(f"--magnetic: there is no {unknown[0]} among {full.atoms.symbols}")
    spin = np.isin(full.atoms.symbols, elements or full.atoms.symbols)
    i, j = full.pairs[:, 0], full.pairs[:, 1]
    used = spin[i] & spin[j] & (full.tensors_eV != 0).any(axis=(0, 2, 3))
    if not used.any():
        raise QuorumError("couplings: all are 0, so that nothing orders")
    kept = np.unique(i[used])
    pairs = full.pairs[used]
    pairs[:, :2] = np.searchsorted(kept, pairs[:, :2])
    return Couplings(full.atoms[kept], pairs, full.tensors_eV[:, used], full.anisotropy_eV[:, kept])


def _scalar(atoms: Atoms, pairs: Integers, values_meV: Array) -> Couplings:
    """Couplings without anisotropy, from J (K, P)."""
    return Couplings(atoms, pairs, 1e-3 * values_meV[:, :, None, None] * np.eye(3))


def _model(path: str, atoms: Atoms | None) -> Couplings:
    from ..models.metatomic import FileOutput, load_file

    if atoms is None:
        raise QuorumError(f"{path}: is a model; give --structure, a file of the atoms")
    outputs = load_file(Path(path)).capabilities().outputs
    output = FileOutput(path, next(iter(outputs)).rpartition("::")[2])
    pairs, values = output.of_pairs(atoms)
    return _scalar(atoms, pairs, values * _size_meV(path, output.unit))


def _size_meV(path: str, unit: str) -> float:
    """Size of the unit that a file states for its couplings; 1 if it states none."""
    factor, converted = converted_like(symbol(unit, paired=False), "meV")
    if unit and converted != "meV":
        raise QuorumError(f"{path}: has couplings in {unit}, expected meV, eV or Ha; convert them")
    return factor


def _frame(path: str) -> Couplings:
    """Couplings in the last structure of an extended XYZ file."""
    from ..structures.read import _read_without_options

    (atoms,) = _read_without_options(path, "-1")
    try:
        pairs = np.array(atoms.info["exchange_pairs"], dtype=np.int64).reshape(-1, 5)
        values = np.array(atoms.info["exchange"], dtype=float).reshape(1, len(pairs))
        if pairs[:, :2].min() < 0 or pairs[:, :2].max() >= len(atoms):
            raise ValueError("there is no such atom")
    except (KeyError, ValueError, OverflowError) as error:
        raise QuorumError(
            f"{path}: exchange_pairs: expected i j a b c for each number of exchange ({error})"
        ) from error
    return _scalar(atoms, pairs, values * _size_meV(path, str(atoms.info.get("exchange_unit", ""))))


def _check_reach(path: str, distances_A: Array, atoms: Atoms, n_members: int) -> None:
    """Raise `QuorumError` if the distances of a table reach too many pairs of a structure."""
    if distances_A.min() <= 0:
        raise QuorumError(f"{path}: got the distance {distances_A.min():g} Å, expected above 0")
    reach_A = float(distances_A.max())
    advice = "write the distances of the first column in Å"
    at_most(f"{path}: distance", reach_A, _limits.COUPLING_DISTANCE_A, "Å", advice)
    n_pairs = len(atoms) ** 2 / atoms.get_volume() * 4 / 3 * np.pi * reach_A**3
    advice = "leave out the last rows, or give a smaller --structure, with lengths in Å"
    what = "couplings (pairs × members)"
    at_most(path, round(n_pairs * n_members), _limits.COUPLINGS, what, advice)


def _table(path: str, text: str, atoms: Atoms | None, magnetic: Sequence[str]) -> Couplings:
    """Couplings from a table of distances with a column of J for each member."""
    try:
        table = np.loadtxt(text.splitlines(), ndmin=2)
        if table.shape[1] < 2 or not np.isfinite(table).all():
            raise ValueError("a row has fewer than two numbers")
    except ValueError as error:
        raise QuorumError(
            f"{path}: expected rows of a distance in Å and a coupling in meV for each member, or "
            f"an exchange.out of TB2J ({error})"
        ) from error
    if atoms is None:
        raise QuorumError(f"{path}: is a table of distances; give --structure, a file of the cell")
    if len(set(atoms.symbols)) > 1 and not magnetic:
        raise QuorumError(f"{path}: is for one kind of spin; say which with --magnetic")
    distances_A = table[:, 0]
    _check_reach(path, distances_A, atoms, table.shape[1] - 1)
    finder = NeighborList(cutoff=float(distances_A.max()) + _SAME_DISTANCE_A, full_list=True)
    box = periodic_box(atoms)
    i, j, cells, distance = finder.compute(atoms.positions, box, atoms.pbc, "ijSd")
    rising_A, rows = np.unique(distances_A, return_index=True)
    row = rows[np.searchsorted((rising_A[1:] + rising_A[:-1]) / 2, distance)]  # the nearest
    near = np.abs(distance - distances_A[row]) < _SAME_DISTANCE_A
    unused = sorted(set(range(len(table))) - set(row[near].tolist()))
    if unused:
        raise QuorumError(f"{path}: no atoms are {table[unused[0], 0]:g} Å apart in the structure")
    pairs = np.column_stack([i, j, cells]).astype(np.int64)[near]
    return _scalar(atoms, pairs, table[row[near], 1:].T)
