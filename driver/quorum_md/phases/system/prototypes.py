"""Common crystal structures of elements, binary and ternary compounds.

Free parameters are those of the crystal that each is named after.
Source: M. J. Mehl et al., Comput. Mater. Sci. 136, S1 (2017), doi:10.1016/j.commatsci.2017.01.017.
"""

from __future__ import annotations

import math
from collections.abc import Iterator, Mapping, Sequence
from functools import cache
from itertools import permutations
from typing import NamedTuple

from ase import Atoms
from ase.spacegroup import Spacegroup, crystal

from ...base.checks import expect
from ...base.elements import counts_of, formula, split_system
from ...errors import QuorumError
from ...lammps.cells import sites_of, with_loose_bonds

_Site = tuple[int, float, float, float]  # the number of its element, and its scaled position
_THIRD = 1 / 3
_read_group = cache(Spacegroup)


class Prototype(NamedTuple):
    """A structure by its space group, one atom of each orbit, and b/a and c/a."""

    name: str
    group: int
    sites: Sequence[_Site]
    shape: tuple[float, float] = (1.0, 1.0)
    setting: int = 1
    is_symmetric: bool = False  # its two elements may change places without changing it
    angles: tuple[float, float, float] | None = None  # in degrees; by default right or hexagonal

    def built(self, elements: Sequence[str]) -> Atoms:
        """The conventional cell with these elements, and with bonds a little too long."""
        lengths = [4.0, 4.0 * self.shape[0], 4.0 * self.shape[1]]
        angles = self.angles or (90, 90, 120 if 143 <= self.group <= 194 else 90)
        atoms = crystal(
            [elements[site[0]] for site in self.sites],
            [site[1:] for site in self.sites],
            spacegroup=_read_group(self.group, self.setting),
            cellpar=[*lengths, *angles],
        )
        return with_loose_bonds(sites_of(atoms))


_ORIGIN = (0, 0.0, 0.0, 0.0)
PROTOTYPES = (
    Prototype("fcc", 225, [_ORIGIN]),
    Prototype("bcc", 229, [_ORIGIN]),
    Prototype("hcp", 194, [(0, _THIRD, 2 * _THIRD, 0.25)], (1, 1.633)),
    Prototype("diamond", 227, [_ORIGIN]),
    Prototype("sc", 221, [_ORIGIN]),
    Prototype("beta-Sn", 141, [_ORIGIN], (1, 0.546)),
    Prototype("omega", 191, [_ORIGIN, (0, _THIRD, 2 * _THIRD, 0.5)], (1, 0.612)),
    Prototype("alpha-As", 166, [(0, 0, 0, 0.227)], (1, 2.8)),
    Prototype("alpha-Ga", 64, [(0, 0, 0.154, 0.081)], (1.695, 1.002)),
    Prototype("B1", 225, [_ORIGIN, (1, 0.5, 0.5, 0.5)], is_symmetric=True),
    Prototype("B2", 221, [_ORIGIN, (1, 0.5, 0.5, 0.5)], is_symmetric=True),
    Prototype("B3", 216, [_ORIGIN, (1, 0.25, 0.25, 0.25)], is_symmetric=True),
    Prototype(
        "B4", 186, [(0, _THIRD, 2 * _THIRD, 0), (1, _THIRD, 2 * _THIRD, 0.375)], (1, 1.633), 1, True
    ),
    Prototype("B8_1", 194, [_ORIGIN, (1, _THIRD, 2 * _THIRD, 0.25)], (1, 1.5)),
    Prototype("L1_0", 123, [_ORIGIN, (1, 0.5, 0.5, 0.5)], (1, 1.33), is_symmetric=True),
    Prototype("C1", 225, [_ORIGIN, (1, 0.25, 0.25, 0.25)]),
    Prototype("C4", 136, [_ORIGIN, (1, 0.305, 0.305, 0)], (1, 0.644)),
    Prototype("C9", 227, [_ORIGIN, (1, 0.125, 0.125, 0.125)]),
    Prototype("C11_b", 139, [_ORIGIN, (1, 0, 0, 0.335)], (1, 2.45)),
    Prototype(
        "C14",
        194,
        [(0, _THIRD, 2 * _THIRD, 0.063), (1, 0, 0, 0), (1, 0.83, 0.66, 0.25)],
        (1, 1.64),
    ),
    Prototype("C15", 227, [_ORIGIN, (1, 0.625, 0.625, 0.625)]),
    Prototype("C16", 140, [(0, 0, 0, 0.25), (1, 0.158, 0.658, 0)], (1, 0.804)),
    Prototype("C32", 191, [_ORIGIN, (1, _THIRD, 2 * _THIRD, 0.5)], (1, 1.08)),
    Prototype("L1_2", 221, [_ORIGIN, (1, 0, 0.5, 0.5)]),
    Prototype("D0_3", 225, [_ORIGIN, (1, 0.5, 0.5, 0.5), (1, 0.25, 0.25, 0.25)]),
    Prototype(  # Fe₃C
        "D0_11",
        62,
        [(0, 0.89, 0.25, 0.45), (1, 0.036, 0.25, 0.852), (1, 0.186, 0.063, 0.328)],
        (1.326, 0.889),
    ),
    Prototype("D0_19", 194, [(0, _THIRD, 2 * _THIRD, 0.25), (1, 5 / 6, 2 / 3, 0.25)], (1, 0.81)),
    Prototype("D0_22", 139, [_ORIGIN, (1, 0, 0, 0.5), (1, 0, 0.5, 0.25)], (1, 2.15)),
    Prototype("A15", 223, [_ORIGIN, (1, 0.25, 0, 0.5)]),
    Prototype("D5_1", 167, [(0, 0, 0, 0.352), (1, 0.306, 0, 0.25)], (1, 2.73)),
    Prototype(
        "D5_13",
        164,
        [(0, _THIRD, 2 * _THIRD, 0.149), (1, 0, 0, 0), (1, _THIRD, 2 * _THIRD, 0.648)],
        (1, 1.214),
    ),
    Prototype("E2_1", 221, [_ORIGIN, (1, 0.5, 0.5, 0.5), (2, 0, 0.5, 0.5)]),
    Prototype("L2_1", 225, [_ORIGIN, (1, 0.5, 0.5, 0.5), (2, 0.25, 0.25, 0.25)]),
    Prototype("C1_b", 216, [_ORIGIN, (1, 0.5, 0.5, 0.5), (2, 0.25, 0.25, 0.25)]),
)


def elements_in(text: str) -> dict[str, int]:
    """The atoms of each element in "MgO"; 0 for both of "Ni-Al". Raises `QuorumError`."""
    parts = split_system(text)
    try:
        formulas = [formula(part, single=len(parts) > 1) for part in parts]
    except QuorumError as error:
        raise QuorumError(f"formula: {error}") from None
    counts = counts_of("".join(formulas))
    good = all(parts) and (len(parts) == 1 or len(parts) == len(counts) == 2)
    expect(good, "formula", text, 'one such as "MgO", or two elements as in "Ni-Al"')
    if len(parts) == 1:
        return counts
    expected = f'"{"-".join(counts)}" for all compositions, or one formula without a dash'
    expect(formulas == [*counts], "formula", text, expected)
    return dict.fromkeys(counts, 0)


def fits(atoms: Atoms, counts: Mapping[str, int]) -> bool:
    """True if a crystal has the composition of `elements_in`, or any of its two elements."""
    own = counts_of(atoms.get_chemical_formula())
    if not any(counts.values()):
        return own.keys() <= counts.keys()
    n_all = sum(counts.values())
    return own.keys() == counts.keys() and all(
        math.isclose(own[element] / len(atoms), n / n_all) for element, n in counts.items()
    )


def prototypes_of(counts: Mapping[str, int]) -> Iterator[tuple[str, Atoms]]:
    """Each prototype in each way in which it `fits`, with the name of the prototype."""
    for prototype in PROTOTYPES:
        n_elements = 1 + max(site[0] for site in prototype.sites)
        for elements in permutations(counts, n_elements):
            if prototype.is_symmetric and elements != tuple(counts)[:2]:
                continue
            if fits(atoms := prototype.built(elements), counts):
                yield prototype.name, atoms
