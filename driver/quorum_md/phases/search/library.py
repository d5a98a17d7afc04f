"""The binary prototypes of the AFLOW library, which a search screens after its common ones."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from functools import cache
from itertools import permutations
from pathlib import Path
from typing import NamedTuple

import numpy as np

from ...diagram.boundaries.hull import interpolate_hull_eV, measure_above_hull_eV
from ...lammps.cells import with_loose_bonds
from ..system.prototypes import Prototype
from .relaxation import Candidate, Relaxation

TABLE = Path(__file__).parents[2] / "data" / "binary_prototypes.txt"
# Released names without a row, as their sources are misprinted; `leave_out` accepts them.
WITHDRAWN = ("D2_e", "oP12")
_TIGHTEST = 0.9  # bond of a first cell, over the tightest one on the hull


class Entry(NamedTuple):
    """A prototype of the library with its elements. Its cell is built only when it is needed."""

    prototype: Prototype
    counts: Mapping[str, int]  # of both elements, in the order of the prototype's sites


@cache
def read_table() -> list[tuple[Prototype, tuple[int, ...]]]:
    """Return each prototype with the ratio of its two elements."""
    found = []
    for line in TABLE.read_text(encoding="utf-8").splitlines():
        if line.startswith("#"):
            continue
        _, _, name, ratio, group, cell, *orbits = line.split()
        b, c, alpha, beta, gamma = map(float, cell.split(","))
        sites = []
        for element, *place in (orbit.split(",") for orbit in orbits):
            x, y, z = map(float, place)
            sites.append(("AB".index(element), x, y, z))
        prototype = Prototype(name, int(group), sites, (b, c), angles=(alpha, beta, gamma))
        found.append((prototype, (*map(int, ratio.split(":")),)))
    return found


def list_entries(counts: Mapping[str, int]) -> Iterator[Entry]:
    """Yield the prototypes that fit the result of `elements_in`, with both orders of elements."""
    for prototype, (n_first, n_second) in read_table() if len(counts) == 2 else ():
        for first, second in permutations(counts):
            if counts[first] * n_second == counts[second] * n_first:
                yield Entry(prototype, {first: n_first, second: n_second})


def prepare_screening(
    wanted: Sequence[tuple[Candidate, float]], known: Sequence[Relaxation]
) -> list[Relaxation]:
    """Return the relaxations of some crystals with their x, beside finished ones of one pressure.

    Each begins with the volume of the known hull, unless that would make a bond too tight.
    """
    fractions = [relaxation.fraction for relaxation in known]
    enthalpies_eV = [relaxation.enthalpy_eV for relaxation in known]
    heights_eV = measure_above_hull_eV(fractions, enthalpies_eV)
    stable = [
        relaxation
        for relaxation, height_eV in zip(known, heights_eV, strict=True)
        if height_eV < 1e-9
    ]
    stable.sort(key=lambda relaxation: relaxation.fraction)
    volumes_A3 = [relaxation.atoms.get_volume() / len(relaxation.atoms) for relaxation in stable]
    loose = (
        relaxation.atoms.get_volume() / with_loose_bonds(relaxation.atoms.copy()).get_volume()
        for relaxation in stable
    )
    least = _TIGHTEST**3 * min(loose, default=1.0)
    # beyond the known compositions, a crystal is relaxed to its end
    hull_eV = interpolate_hull_eV(fractions, enthalpies_eV, [x for _, x in wanted]).clip(max=1e9)
    relaxations = []
    for (candidate, fraction), energy_eV in zip(wanted, hull_eV.tolist(), strict=True):
        atoms = candidate.atoms.copy()
        volume_A3 = np.interp(fraction, [relaxation.fraction for relaxation in stable], volumes_A3)
        factor = max(volume_A3 * len(atoms) / atoms.get_volume(), least)
        atoms.set_cell(np.cbrt(factor) * atoms.cell.array, scale_atoms=True)
        scaled = candidate._replace(atoms=atoms)
        relaxations.append(Relaxation(scaled, fraction, known[0].pressure_GPa, energy_eV))
    return relaxations
