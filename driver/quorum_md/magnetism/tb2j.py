"""``exchange.out`` of TB2J, in the layouts that its versions have written since 2020."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING

import numpy as np
from numpy.typing import ArrayLike

from ..base.arrays import Array, Integers
from ..errors import QuorumError, warn

if TYPE_CHECKING:
    from ase import Atoms

_ATOM = r"([A-Z][a-z]?\d+)"
# the first line of a pair: both atoms ("Fe1", in 2020 "0(Fe1  )"), the cell of the second, and J
_PAIR = re.compile(
    rf"^\s*(?:\d+\()?{_ATOM}\s*\)?\s+(?:\d+\()?{_ATOM}\s*\)?\s*\(([-\d,\s]+)\)\s+(\S+)",
    re.MULTILINE,
)
_NUMBERS = re.compile(r"-?\d+\.?\d*(?:[eE][-+]?\d+)?")
# a command line; files of one direction name the program too, within a sentence that advises it
_MERGE_COMMAND = re.compile(r"(^[ \t]*|[/\\])TB2J_merge(\.py)?\s", re.MULTILINE)
_ROUNDING_MEV = 0.002  # rounding error of a sum of three numbers with three decimals


def read_tb2j(path: str, text: str) -> tuple[Atoms, Integers, Array, Array]:
    """Atoms that have couplings, pairs, tensors and anisotropies: the fields of `Couplings`."""
    from ase import Atoms

    head, _, body = text.partition("Exchange:")
    try:
        cell = np.array(_numbers(head.partition("Cell (Angstrom):")[2])[:9]).reshape(3, 3)
        parts = _PAIR.split(body)[1:]
        blocks = [parts[k : k + 5] for k in range(0, len(parts), 5)]
        if not blocks:
            raise ValueError("no pairs of atoms")
        rows = _coupled_atoms(text)
        names = list(rows)
        symbols = [name.rstrip("0123456789") for name in names]
        positions = np.array([row[:3] for row in rows.values()], dtype=float)
        atoms = Atoms(symbols, positions, cell=cell, pbc=True)
        number = {name: k for k, name in enumerate(names)}
        pairs = np.array(
            [[number[i], number[j], *map(int, R.split(","))] for i, j, R, *_ in blocks],
            dtype=np.int64,
        )
        isotropic = np.array([float(J) for *_, J, _ in blocks])[:, None, None] * np.eye(3)
        vectors = np.array([_vector(rest) for *_, rest in blocks])
        matrices = np.array([_matrix(rest) for *_, rest in blocks])
        single = _anisotropies(head)
        anisotropy = np.array([single.get(name, np.zeros((3, 3))) for name in names])
    except (ValueError, KeyError, OverflowError) as error:
        raise QuorumError(
            f"{path}: is not a complete exchange.out of TB2J ({error}); write it anew"
        ) from error
    tensors = isotropic
    if _merged(head, matrices):
        tensors = isotropic + matrices + vectors
    elif matrices.any() or vectors.any():
        warn(
            f"{path}: J alone is used, because anisotropic couplings need several directions of "
            "the spins; merge them with TB2J_merge.py, version 0.9.10 or newer"
        )
    return atoms, pairs, 1e-3 * tensors[None], 1e-3 * anisotropy[None]


def _coupled_atoms(text: str) -> dict[str, list[str]]:
    """Position, charge and moment of each atom that has couplings, as words."""
    head, _, body = text.partition("Exchange:")
    named = {name for pair in _PAIR.findall(body) for name in pair[:2]}
    words = [row.split() for row in head.partition("Atoms:")[2].partition("Total")[0].splitlines()]
    return {w[0]: w[1:] for w in words if len(w) > 4 and w[0] in named}


def read_moments(text: str) -> Array:
    """(N,) moments of the atoms of `read_tb2j` in Bohr magnetons; NaN if they cannot be read."""
    try:
        return signed(np.array([row[4:] for row in _coupled_atoms(text).values()], dtype=float))
    except ValueError:
        return np.array(np.nan)


def signed(moments: ArrayLike) -> Array:
    """(N,) moments as they are, or the lengths of vectors (N, 3), negative against the longest."""
    values = np.asarray(moments, dtype=float)
    if values.ndim < 2:
        return values
    if values.shape[1] != 3:
        return values[:, 0] if values.shape[1] == 1 else np.array(np.nan)
    lengths = np.linalg.norm(values, axis=1)
    return np.asarray(np.copysign(lengths, values @ values[lengths.argmax()]))


def _numbers(text: str) -> list[float]:
    return [float(word) for word in _NUMBERS.findall(text)]


def _vector(block: str) -> Array:
    """Tensor of the Dzyaloshinskii-Moriya vector D of a pair: S_i·T S_j = D·(S_i × S_j)."""
    _, marker, text = block.partition("DMI:")
    x, y, z = _numbers(text)[:3] if marker else (0.0, 0.0, 0.0)
    return np.array([[0, z, -y], [-z, 0, x], [y, -x, 0]])


def _matrix(block: str) -> Array:
    """Anisotropic coupling of a pair."""
    _, marker, text = block.partition("J_ani:")
    return np.array(_numbers(text)[:9]).reshape(3, 3) if marker else np.zeros((3, 3))


def _merged(head: str, anisotropic_meV: Array) -> bool:
    """True if several spin directions were merged; otherwise some matrix elements are noise.

    Files of TB2J_merge.py say so, except those of versions 0.9.0 to 0.9.12 and those rewritten by
    TB2J_edit. Since version 0.9.10 merged matrices are traceless; those of one direction are not.
    """
    if "Merged from" in head or _MERGE_COMMAND.search(head):
        return True
    trace = np.abs(np.einsum("paa->p", anisotropic_meV))
    return bool(trace.max() < _ROUNDING_MEV and np.abs(anisotropic_meV).max() > 5 * _ROUNDING_MEV)


def _anisotropies(head: str) -> dict[str, Array]:
    """Single-ion anisotropy in meV of every atom that has one.

    TB2J writes k1 and its direction, a tensor, or both. If it writes both, the tensor is used.
    """
    tensors = {}
    for section in re.findall("Single Ion Anisotropy[^=]*", head):
        parts = re.split(f"^{_ATOM}", section, flags=re.MULTILINE)[1:]
        for name, text in zip(parts[::2], parts[1::2], strict=True):
            values = np.array(_numbers(text))
            if len(values) == 4:
                size, axis = values[0], values[1:]
                tensors[name] = size * np.outer(axis, axis) / max(axis @ axis, 1e-12)
            else:
                tensor = values.reshape(3, 3)
                tensors[name] = (tensor + tensor.T) / 2
    return tensors
