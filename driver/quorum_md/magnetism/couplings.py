"""Exchange couplings of a committee, from files of other programs, tables and fitted models."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import cached_property
from itertools import takewhile
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

import numpy as np

from ..base import checks
from ..base.arrays import Array, Integers
from ..base.checks import at_most
from ..base.text import read_text
from ..base.unit_symbols import converted_like, symbol
from ..errors import QuorumError, warn
from ..migrations.pickles import Restorable
from ..neighbours import NeighborList, periodic_box
from ..units import BOHR_A, BOLTZMANN_EV_K, HARTREE_EV
from .tb2j import read_moments, read_tb2j, signed

if TYPE_CHECKING:
    from ase import Atoms


# --------------------------------------------------------------------------------------------------
# The units and meanings of the columns in a table of couplings, from the comments above it.

ENERGIES_MEV = {  # by names in lower case
    "mev": 1.0,
    "ev": 1e3,
    **dict.fromkeys(("uev", "µev", "μev"), 1e-3),
    **dict.fromkeys(("ry", "ryd", "rydberg"), 1e3 * HARTREE_EV / 2),
    **dict.fromkeys(("mry", "mryd"), HARTREE_EV / 2),
    **dict.fromkeys(("ha", "hartree"), 1e3 * HARTREE_EV),
    "mha": HARTREE_EV,
    **dict.fromkeys(("k", "kelvin"), 1e3 * BOLTZMANN_EV_K),
    **dict.fromkeys(("cm-1", "cm^-1", "cm⁻¹", "1/cm"), 0.1239841984),
    "thz": 4.135667697,
}
_LENGTHS_A = {"å": 1.0, "ang": 1.0, "angstrom": 1.0, "nm": 10.0, "pm": 0.01, "bohr": BOHR_A}
_COUPLING = r"(?:J(?:ij|iso|\d+|_\w+|_\{\w+\})?(?:\(r\)|/k_?B?)?|couplings?|exchange|units?)"
_DISTANCE = r"(?:[rd](?:_?ij)?|dist|distances?)"
_JOINT = r"(?:\s*[(\[{/_:=]\s*|\s+(?:(?:is|are|given|values)\s+)*(?:in\s+(?:units of\s+)?)?)"
_COUNT = re.compile(r"[nz](_?[rn])?|mult\w*\.?|count|neighbou?rs|degeneracy|shell", re.IGNORECASE)
_LABEL = re.compile(r"[^\s,;|(\[/]+(?:\s*(?:\([^)]*\)|\[[^]]*\]|/\s*[^\s,;|]+)|\s+in\s+[^\s,]+)*")


class Columns(NamedTuple):
    """The n rows of a table."""

    distances_A: Array  # (n,)
    couplings_meV: Array  # (n, K)
    unlabelled: Array  # (n, U) as written: those of several members that no label calls J


def convert_columns(path: str, text: str, table: Array) -> Columns:
    """Distances and couplings from the text of a table and its numbers (n, columns).

    The label of a column takes precedence over other comments.

    Raises:
        QuorumError: the comments give several units for one column, or no column has couplings.
    """
    lines = takewhile(lambda line: line[:1] in ("", "#"), map(str.strip, text.splitlines()))
    comments = [line.lstrip("# ") for line in lines if re.search(r"\w", line)]
    header = "\n".join(comments)
    labels = _find_labels(comments, table.shape[1])
    members = [k for k in range(1, len(labels)) if not _COUNT.fullmatch(labels[k])]
    if not members:
        raise QuorumError(f"{path}: has the columns {' '.join(labels)}, expected J too; add it")
    length_A = _find_size(path, labels[0], header, _DISTANCE, _LENGTHS_A)
    sizes_meV = [_find_size(path, labels[k], header, _COUPLING, ENERGIES_MEV) for k in members]
    if None in sizes_meV:
        named = _find_units(header, r"(?<![\w.])(?<!\d )", ENERGIES_MEV)
        if others := [unit for size_meV, unit in named.items() if size_meV != 1]:
            warn(
                f"{path}: names {others[0]} in its header, but the couplings are read in meV; "
                f'state their unit in a line such as "# J in {others[0]}"'
            )
    unlabelled = [k for k in members if len(members) > 1 and not labels[k].startswith("J")]
    couplings_meV = table[:, members] * [size_meV or 1.0 for size_meV in sizes_meV]
    return Columns(table[:, 0] * (length_A or 1.0), couplings_meV, table[:, unlabelled])


def _find_labels(comments: list[str], n_columns: int) -> list[str]:
    """The last comment that begins with a distance and has a label for each column, or blanks."""
    for labels in map(_LABEL.findall, reversed(comments)):
        if len(labels) == n_columns and (
            re.match(rf"({_DISTANCE}|A)(\b|_)", labels[0], re.IGNORECASE)
            or labels[0].strip(")]").lower() in _LENGTHS_A
        ):
            return labels
    return [""] * n_columns


def _find_size(
    path: str, label: str, header: str, quantity: str, sizes: Mapping[str, float]
) -> float | None:
    """Size of the unit in the label of a column, or else of that after a quantity's name."""
    units = _find_units(label, r"(?<![^\W_])", sizes)
    units = units or _find_units(header, rf"\b{quantity}{_JOINT}", sizes)
    if len(units) > 1:
        raise QuorumError(
            f"{path}: has the units {' and '.join(units.values())} in its header, expected one; "
            'label each column, as in "# r/Å J/meV"'
        )
    return next(iter(units), None)


def _find_units(text: str, before: str, sizes: Mapping[str, float]) -> dict[float, str]:
    """The units that follow a pattern, by their sizes. A small k is Boltzmann's constant."""
    names = "|".join(map(re.escape, sizes))
    found = re.findall(rf"{before}({names})(?![\w-]|\s*=)", text, re.IGNORECASE)
    return {sizes[unit.lower()]: unit for unit in found if unit != "k" and unit.lower() in sizes}


def check_members(path: str, values: Array, n_neighbours: Array) -> None:
    """Refuse columns (n, K) that are taken for couplings, but are the sizes (n,) of the shells."""
    if not np.isclose(values.T, n_neighbours).all(axis=1).any():
        return
    sentence = (
        f"{path}: has a column with the numbers of neighbours ({n_neighbours[0]:g} in the first "
        'row), expected couplings; remove it, or label the columns, as in "# r N J"'
    )
    if len(values) > 1:
        raise QuorumError(sentence)
    warn(sentence)  # one number may be equal by chance


# --------------------------------------------------------------------------------------------------
# Exchange couplings of a committee, from files of other programs, tables and fitted models.

_SAME_DISTANCE_A = 0.05  # tolerance for matching a pair to a row of a table


@dataclass(frozen=True)
class Couplings(Restorable):
    """Exchange couplings between the atoms of a periodic cell.

    Attributes:
        atoms: `ase.Atoms` (N).
        pairs: (P, 5) atoms i and j, and the cell in which j lies; each pair from both ends.
        tensors_eV: (K, P, 3, 3) T = J + A + D of each member and pair; the energy has −S_i·T S_j.
        anisotropy_eV: (K, N, 3, 3) A of each member and atom; the energy has −S_i·A S_i. An array
            without the first axes applies to all.
        moments_muB: (K, N) magnetic moments in Bohr magnetons, whose signs tell the sublattices
            apart; NaN if unknown. An array without the first axes applies to all.
    """

    atoms: Atoms
    pairs: Integers
    tensors_eV: Array
    anisotropy_eV: Array = field(default_factory=lambda: np.zeros((3, 3)))
    moments_muB: Array = field(default_factory=lambda: np.array(np.nan))

    def __post_init__(self) -> None:
        shape = len(self.tensors_eV), len(self.atoms), 3, 3
        object.__setattr__(self, "anisotropy_eV", np.broadcast_to(self.anisotropy_eV, shape))
        moments = np.asarray(self.moments_muB, dtype=float)
        if moments.ndim == 2 and moments.shape not in (shape[:2], (1, shape[1])):
            moments = np.array(np.nan)  # `replace` has put in other members or atoms
        object.__setattr__(self, "moments_muB", np.broadcast_to(moments, shape[:2]))

    @property
    def n_members(self) -> int:
        return len(self.tensors_eV)

    @cached_property
    def isotropic(self) -> bool:
        """True if all tensors are J times the unit matrix."""
        parts = exchange_eV(self)
        return np.allclose(self.tensors_eV, parts[:, :, None, None] * np.eye(3), atol=1e-9)


def read_couplings(
    paths: Sequence[str], atoms: Atoms | None = None, magnetic: Sequence[str] = ()
) -> Couplings:
    """Read the couplings of a committee.

    Args:
        paths: files with one member or several each. A file is an ``exchange.out`` of TB2J; a table
            with rows of a distance in Å and each member's coupling in meV, or in the units of its
            header; extended XYZ with ``exchange`` in meV for the ``exchange_pairs`` i j a b c; or a
            model from `quorum fit --property exchange`.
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
            parts.append(Couplings(*read_tb2j(path, text), read_moments(text)))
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
    moments = np.concatenate([part.moments_muB for part in parts])
    full = Couplings(first, pairs, np.concatenate(tensors), anisotropy, moments)
    return _magnetic(full, magnetic)


def with_easy_axis(couplings: Couplings, easy_axis_eV: Array | None) -> Couplings:
    """Give all atoms the anisotropy (3, 3), if any; raises `QuorumError` if they have one."""
    if easy_axis_eV is None:
        return couplings
    if couplings.anisotropy_eV.any():
        raise QuorumError(
            "--easy-axis: the couplings have a single-ion anisotropy already; leave it out"
        )
    return replace(couplings, anisotropy_eV=easy_axis_eV)


def average_members(couplings: Couplings, members: Sequence[int]) -> Couplings:
    """Couplings with a single member: the mean of `members`, with the signs of the first one."""
    chosen = list(members)
    moments = couplings.moments_muB[chosen]
    return replace(
        couplings,
        tensors_eV=couplings.tensors_eV[chosen].mean(axis=0, keepdims=True),
        anisotropy_eV=couplings.anisotropy_eV[chosen].mean(axis=0, keepdims=True),
        moments_muB=np.copysign(np.abs(moments).mean(axis=0), moments[0]),
    )


def compute_pair_vectors_A(couplings: Couplings) -> Array:
    """(P, 3) vector from the first atom of each pair to the second."""
    atoms, pairs = couplings.atoms, couplings.pairs
    within = atoms.positions[pairs[:, 1]] - atoms.positions[pairs[:, 0]]
    return np.asarray(within + pairs[:, 2:] @ atoms.cell.array)


def exchange_eV(couplings: Couplings) -> Array:
    """(K, P) isotropic part J of the tensors."""
    return np.asarray(np.einsum("kpaa->kp", couplings.tensors_eV) / 3)


def dm_vectors(tensors: Array) -> Array:
    """(P, 3) Dzyaloshinskii-Moriya vectors D of tensors (P, 3, 3): S·T S′ has D·(S × S′)."""
    return np.asarray((tensors - tensors.swapaxes(1, 2))[:, (1, 2, 0), (2, 0, 1)] / 2)


def summed(pairs: Integers, tensors_eV: Array) -> tuple[Integers, Array]:
    """The distinct ones among pairs (P, 5), each with the sum of its tensors (K, P, 3, 3)."""
    distinct, place = np.unique(pairs, axis=0, return_inverse=True)
    sums = np.zeros((len(tensors_eV), len(distinct), 3, 3))
    np.add.at(sums.swapaxes(0, 1), place.ravel(), tensors_eV.swapaxes(0, 1))
    return distinct, sums


def reverse_pairs(pairs: Integers) -> Integers:
    """(P, 5) the same pairs, seen from their other ends."""
    return np.column_stack([pairs[:, 1], pairs[:, 0], -pairs[:, 2:]])


def symmetrised(couplings: Couplings) -> Couplings:
    """Couplings of the same energy, in which both ends of each pair have the same share."""
    tensors, single = couplings.tensors_eV, couplings.anisotropy_eV
    pairs, sums = summed(
        np.concatenate([couplings.pairs, reverse_pairs(couplings.pairs)]),
        np.concatenate([tensors, tensors.swapaxes(2, 3)], axis=1),
    )
    single = (single + single.swapaxes(2, 3)) / 2
    return replace(couplings, pairs=pairs, tensors_eV=sums / 2, anisotropy_eV=single)


def _from_both_ends(part: Couplings) -> Couplings:
    """Add the pair j to i wherever a file lists only i to j."""
    listed = set(map(tuple, part.pairs.tolist()))
    back = reverse_pairs(part.pairs)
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
    of_atoms = full.anisotropy_eV[:, kept], full.moments_muB[:, kept]
    return Couplings(full.atoms[kept], pairs, full.tensors_eV[:, used], *of_atoms)


def _scalar(atoms: Atoms, pairs: Integers, values_meV: Array) -> Couplings:
    """Couplings without anisotropy, from J (K, P)."""
    tensors = 1e-3 * values_meV[:, :, None, None] * np.eye(3)
    return Couplings(atoms, pairs, tensors, moments_muB=_computed_moments(atoms))


def _computed_moments(atoms: Atoms) -> Array:
    """(N,) "magmoms" of a structure, or NaN. "initial_magmoms" are guesses, which ASE makes up."""
    moments = np.asarray(
        getattr(atoms.calc, "results", {}).get("magmoms", atoms.arrays.get("magmoms"))
    )
    is_usable = moments.shape[:1] == (len(atoms),) and moments.dtype.kind in "if"
    return signed(moments) if is_usable else np.array(np.nan)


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
    if unit.lower() in ENERGIES_MEV:
        return ENERGIES_MEV[unit.lower()]
    factor, converted = converted_like(symbol(unit, paired=False), "meV")
    if unit and converted != "meV":
        raise QuorumError(f"{path}: has couplings in {unit}, expected meV, eV or Ha; convert them")
    return factor


def _frame(path: str) -> Couplings:
    """Couplings in the last structure of an extended XYZ file."""
    from ..structures.read import read_without_options

    (atoms,) = read_without_options(path, "-1")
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
    at_most(f"{path}: distance", reach_A, checks.COUPLING_DISTANCE_A, "Å", advice)
    n_pairs = len(atoms) ** 2 / atoms.get_volume() * 4 / 3 * np.pi * reach_A**3
    advice = "leave out the last rows, or give a smaller --structure, with lengths in Å"
    what = "couplings (pairs × members)"
    at_most(path, round(n_pairs * n_members), checks.COUPLINGS, what, advice)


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
    distances_A, couplings_meV, unlabelled = convert_columns(path, text, table)
    _check_reach(path, distances_A, atoms, couplings_meV.shape[1])
    finder = NeighborList(cutoff=float(distances_A.max()) + _SAME_DISTANCE_A, full_list=True)
    box = periodic_box(atoms)
    i, j, cells, distance = finder.compute(atoms.positions, box, atoms.pbc, "ijSd")
    rising_A, rows = np.unique(distances_A, return_index=True)
    row = rows[np.searchsorted((rising_A[1:] + rising_A[:-1]) / 2, distance)]  # the nearest
    near = np.abs(distance - distances_A[row]) < _SAME_DISTANCE_A
    unused = sorted(set(range(len(table))) - set(row[near].tolist()))
    if unused:
        raise QuorumError(
            f"{path}: no atoms are {distances_A[unused[0]]:g} Å apart in the structure"
        )
    pairs = np.column_stack([i, j, cells]).astype(np.int64)[near]
    has_spin = np.isin(atoms.symbols, magnetic or atoms.symbols)
    n_pairs = np.bincount(row[near & has_spin[i] & has_spin[j]], minlength=len(table))
    check_members(path, unlabelled, n_pairs / max(has_spin.sum(), 1))
    return _scalar(atoms, pairs, couplings_meV[row[near]].T)
