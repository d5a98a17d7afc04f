"""Cells of ice Ih and Ic with disordered protons.

An arrangement gives every hydrogen bond a direction, so that each oxygen donates two bonds and
accepts two. Reversing a closed loop of bonds keeps these ice rules: Rahman and Stillinger,
J. Chem. Phys. 57, 4009 (1972), doi:10.1063/1.1678874.
"""

from __future__ import annotations

import itertools
import math
import random
from collections.abc import Sequence
from functools import cache
from typing import TYPE_CHECKING, Any

import numpy as np

from ..base import checks
from ..base.checks import expect, one_of
from ..errors import QuorumError

if TYPE_CHECKING:
    from ase import Atoms

    from ..base.arrays import Array, Integers

# per molecule: Nagle, J. Math. Phys. 7, 1484 (1966), doi:10.1063/1.1705058
RESIDUAL_ENTROPY_K = math.log(1.50685)
CELL_MOLECULES = 8
_OO_A, _OH_A, _HOH = 2.76, 0.98, math.radians(106.0)
_COLUMNS = ((0, 0, 0), (1 / 2, 1 / 2, 0), (1 / 2, 1 / 6, 1 / 2), (0, 2 / 3, 1 / 2))
_FCC = ((0, 0, 0), (0, 1 / 2, 1 / 2), (1 / 2, 0, 1 / 2), (1 / 2, 1 / 2, 0))
# edges in Å and scaled oxygen sites of the orthogonal cell
CELLS = {
    "Ih": (
        _OO_A * np.sqrt([8 / 3, 8, 64 / 9]),
        np.vstack([_COLUMNS, np.add(_COLUMNS, [0, 0, 3 / 8])]),
    ),
    "Ic": (_OO_A * np.sqrt([16 / 3] * 3), np.vstack([_FCC, np.add(_FCC, 1 / 4)])),
}
_MOVES = 5  # per molecule; they reverse each bond about ten times
_LONGEST_DETOUR = 20  # loops within which a move must be back at no dipole
_THINNEST = 3.0  # largest ratio of two edges of a box that is chosen for a number of molecules


def ice(
    kind: str = "Ih",
    molecules: int | None = None,
    *,
    repeats: Sequence[int] | None = None,
    seed: int = 1,
) -> Atoms:
    """An orthogonal box of ice, with the atoms in the order O, H, H.

    The protons obey the ice rules, and the box has no dipole. All such arrangements are equally
    likely. Oxygens are 2.76 Å apart, which is 0.92 g/cm³.

    Args:
        kind: "Ih", with the c axis along z, or "Ic".
        molecules: a multiple of 8; the box gets edges that are as equal as they can be.
        repeats: in place of `molecules`, the numbers of cells of 8 molecules along x, y and z.
        seed: picks the arrangement.

    Raises:
        QuorumError: for a bad argument.
    """
    from ase import Atoms

    one_of("kind", kind, CELLS)
    if (molecules is None) == (repeats is None):
        got = "neither" if molecules is None else "both"
        raise QuorumError(f"got {got} of molecules and repeats; give one")
    expect(_is_whole(seed, 0), "seed", str(seed), "a whole number of at least 0")
    edges_A = CELLS[kind][0]
    counts = _repeats_of(edges_A, molecules) if repeats is None else _checked(repeats)
    network = _Network(kind, counts)
    network.shuffle(random.Random(int(seed)))
    return Atoms("OH2" * len(network.oxygens_A), network.atoms_A(), cell=edges_A * counts, pbc=True)


def _is_whole(number: Any, least: int) -> bool:
    return isinstance(number, int | np.integer) and bool(number >= least)


def _checked(repeats: Any) -> Integers:
    good = np.shape(repeats) == (3,) and all(_is_whole(n, 1) for n in repeats)
    expect(good, "repeats", str(repeats), "three whole numbers of at least 1")
    n_molecules = CELL_MOLECULES * math.prod(int(n) for n in repeats)
    checks.at_most("repeats", n_molecules, checks.ICE_MOLECULES, "molecules")
    return np.array(repeats)


def _repeats_of(edges_A: Array, molecules: Any) -> Integers:
    """The repeats that give so many molecules in the widest box."""
    expect(_is_whole(molecules, 1), "molecules", str(molecules), "a positive whole number")
    checks.at_most("molecules", molecules, checks.ICE_MOLECULES)
    for n_cells in itertools.count(-(-molecules // CELL_MOLECULES)):
        factors = [n for n in range(1, n_cells + 1) if n_cells % n == 0]
        pairs = (x for x in itertools.product(factors, repeat=2) if n_cells % math.prod(x) == 0)
        choices = np.array([(x, y, n_cells // (x * y)) for x, y in pairs])
        lengths_A = np.sort(choices * edges_A, axis=1).round(6)
        best = np.lexsort((lengths_A[:, 2], -lengths_A[:, 0]))[0]
        if lengths_A[best, 2] <= _THINNEST * lengths_A[best, 0]:
            break
    if n_cells * CELL_MOLECULES != molecules:
        raise QuorumError(
            f"molecules: got {molecules}, which fill no compact box of cells of {CELL_MOLECULES}; "
            f"give {n_cells * CELL_MOLECULES}, or repeats"
        )
    return np.array(choices[best])


@cache
def _bonds_of(kind: str) -> tuple[Integers, Integers, Integers]:
    """First site, second site and the second's cell (16, 3) of the bonds of one cell.

    They point from donor to acceptor, in one arrangement without a dipole.
    """
    edges_A, sites = CELLS[kind]
    cells = np.array([*itertools.product((-1, 0, 1), repeat=3)])
    gaps_A = (sites[None, :, None] + cells - sites[:, None, None]) * edges_A
    first, second, cell = np.nonzero(np.abs(np.linalg.norm(gaps_A, axis=3) - _OO_A) < 0.01)
    first, second, shifts = (x[first < second] for x in (first, second, cells[cell]))
    signs = 1 - 2 * (np.arange(2 ** len(first))[:, None] >> np.arange(len(first)) & 1)
    ends = np.eye(len(sites))
    balances = signs @ np.hstack([ends[first] - ends[second], shifts])
    sign = signs[~balances.any(axis=1)][0]
    is_kept = sign > 0
    return (
        np.where(is_kept, first, second),
        np.where(is_kept, second, first),
        shifts * sign[:, None],
    )


_Bond = tuple[int, int, int, int]  # the acceptor, and its periodic image along x, y and z


class _Network:
    """The oxygens of a box, each with the two bonds that it donates."""

    def __init__(self, kind: str, repeats: Integers) -> None:
        edges_A, sites = CELLS[kind]
        cells = np.array([*np.ndindex(*repeats)])
        self.oxygens_A = ((cells[:, None] + sites) * edges_A).reshape(-1, 3)
        self._box_A = edges_A * repeats
        self._donated: list[list[_Bond]] = [[] for _ in self.oxygens_A]
        for donor, acceptor, shift in zip(*_bonds_of(kind), strict=True):
            images, places = np.divmod(cells + shift, repeats)
            acceptors = np.ravel_multi_index(tuple(places.T), repeats) * len(sites) + acceptor
            for cell, bond in enumerate(np.column_stack([acceptors, images]).tolist()):
                self._donated[cell * len(sites) + donor].append(tuple(bond))

    def shuffle(self, generator: random.Random) -> None:
        """Draw an arrangement without a dipole.

        A loop through the boundary of the box changes the dipole. Further loops then follow until
        it is gone, or else all are taken back. Such a detour is as likely as its reverse.
        """
        for _ in range(_MOVES * len(self._donated)):
            before: dict[int, list[_Bond]] = {}
            winding = [0, 0, 0]
            for _ in range(_LONGEST_DETOUR):
                self._reverse_loop(generator, before, winding)
                if not any(winding):
                    break
            else:
                for oxygen, bonds in before.items():
                    self._donated[oxygen] = bonds

    def _reverse_loop(
        self, generator: random.Random, before: dict[int, list[_Bond]], winding: list[int]
    ) -> None:
        """Walk along random bonds until the walk meets itself, and reverse that loop.

        `before` gets the former bonds of its oxygens, and `winding` the boundaries that it crosses.
        """
        oxygen = int(generator.random() * len(self._donated))
        exits: dict[int, int] = {}
        while oxygen not in exits:
            exits[oxygen] = int(generator.random() < 0.5)
            oxygen = self._donated[oxygen][exits[oxygen]][0]
        loop = [*exits][[*exits].index(oxygen) :]
        bonds = [self._donated[donor][exits[donor]] for donor in loop]
        for donor, (acceptor, x, y, z) in zip(loop, bonds, strict=True):
            before.setdefault(acceptor, self._donated[acceptor].copy())
            self._donated[acceptor][exits[acceptor]] = donor, -x, -y, -z
            winding[:] = winding[0] + x, winding[1] + y, winding[2] + z

    def atoms_A(self) -> Array:
        """(3N, 3) positions of whole molecules, whose bisectors are those of their two bonds."""
        bonds = np.array(self._donated)
        ends_A = self.oxygens_A[bonds[..., 0]] + bonds[..., 1:] * self._box_A
        first, second = np.moveaxis(ends_A - self.oxygens_A[:, None], 1, 0)
        along, across = (
            x / np.linalg.norm(x, axis=1, keepdims=True) for x in (first + second, first - second)
        )
        along, across = _OH_A * math.cos(_HOH / 2) * along, _OH_A * math.sin(_HOH / 2) * across
        arms_A = np.stack([0 * along, along + across, along - across], axis=1)
        return np.reshape(self.oxygens_A[:, None] + arms_A, (-1, 3))
