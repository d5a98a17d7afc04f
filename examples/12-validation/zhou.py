"""Tables of the EAM of Zhou, Johnson and Wadley, doi:10.1103/PhysRevB.69.144113, for LAMMPS.

Niobium is by Lin et al. (2013), in the same form.
"""

from __future__ import annotations

from pathlib import Path
from typing import NamedTuple

import numpy as np
from ase.data import atomic_masses, atomic_numbers
from numpy.polynomial.polynomial import polyval

from quorum_md.base.arrays import Array

N_POINTS = 2000


class Element(NamedTuple):
    """Parameters in eV and Å, with the names of the paper."""

    r_e: float
    f_e: float
    rho_e: float
    repulsion: tuple[float, float, float]  # A, α, κ
    attraction: tuple[float, float, float]  # B, β, λ
    F_n: tuple[float, ...]
    F: tuple[float, ...]
    F_e: float
    eta: float

    def decay(self, r_A: Array, height: float, rate: float, shift: float) -> Array:
        """The exponential with a cutoff of which density and pair energy are made."""
        x = r_A / self.r_e
        return np.array(height * np.exp(-rate * (x - 1)) / (1 + (x - shift) ** 20))

    def density(self, r_A: Array) -> Array:
        """The density that an atom gives at some distances."""
        return self.decay(r_A, self.f_e, *self.attraction[1:])

    def pair_eV(self, r_A: Array) -> Array:
        """The pair energy of two like atoms."""
        return self.decay(r_A, *self.repulsion) - self.decay(r_A, *self.attraction)

    def embedding_eV(self, density: Array) -> Array:
        """The energy of an atom in a density. For these elements ρ_s equals ρ_e."""
        x = density / self.rho_e
        power = np.maximum(x, 1) ** self.eta
        parts = [polyval(x / 0.85 - 1, self.F_n), polyval(x - 1, self.F)]
        return np.select([x < 0.85, x < 1.15], parts, self.F_e * (1 - np.log(power)) * power)


ELEMENTS = {
    "Ni": Element(
        *(2.488746, 2.007018, 27.562015),
        *((0.429046, 8.383453, 0.443599), (0.633531, 4.471175, 0.820658)),
        *((-2.693513, -0.076445, 0.241442, -2.375626), (-2.70, 0, 0.265390, -0.152856)),
        *(-2.7, 0.445470),
    ),
    "Mo": Element(
        *(2.728100, 2.723710, 29.354065),
        *((0.708787, 8.393531, 0.137640), (1.120373, 4.476550, 0.275280)),
        *((-3.692913, -0.178812, 0.380450, -3.133650), (-3.71, 0, 0.875874, 0.776222)),
        *(-3.712093, 0.790879),
    ),
    "Nb": Element(
        *(2.858230, 2.889832, 31.744900),
        *((0.569650, 7.514546, 0.136112), (0.905874, 4.5, 0.388893)),
        *((-4.928550, -0.549044, 1.680064, -2.699442), (-4.975703, 0, 1.980875, -0.765504)),
        *(-4.975568, 0.890133),
    ),
    "Ta": Element(
        *(2.860082, 3.086341, 33.787168),
        *((0.611679, 8.489528, 0.176977), (1.032101, 4.527748, 0.353954)),
        *((-5.103845, -0.405524, 1.112997, -3.585325), (-5.14, 0, 1.640098, 0.221375)),
        *(-5.141526, 0.848843),
    ),
}


def write_table(path: Path, *symbols: str) -> None:
    """Write a file for `pair_style eam/alloy`. Its cutoff is √5 times the largest r_e."""
    elements = [ELEMENTS[symbol] for symbol in symbols]
    r_A = np.linspace(0, 5**0.5 * max(element.r_e for element in elements), N_POINTS)
    densities = np.linspace(0, 150, N_POINTS)
    lines = ["Zhou, Johnson and Wadley", "", "", f"{len(symbols)} {' '.join(symbols)}"]
    lines.append(f"{N_POINTS} {densities[1]} {N_POINTS} {r_A[1]} {r_A[-1]}")
    for symbol, element in zip(symbols, elements, strict=True):
        lines.append(f"{atomic_numbers[symbol]} {atomic_masses[atomic_numbers[symbol]]} 0 none")
        lines += map(str, [*element.embedding_eV(densities), *element.density(r_A)])
    for k, a in enumerate(elements):
        for b in elements[: k + 1]:
            ratio = b.density(r_A) / a.density(r_A)
            lines += map(str, r_A * (ratio * a.pair_eV(r_A) + b.pair_eV(r_A) / ratio) / 2)
    path.write_text("\n".join(lines) + "\n")
