"""Order parameters for interface pinning, with gradients.

`Density` is |ρ_k|/√N, ρ_k = Σ exp(i k·r), with k along edges of the box: it needs no neighbours and
does not change with the strain of the box, so that its bias has no virial. U. R. Pedersen, J. Chem.
Phys. 139, 104102 (2013), doi:10.1063/1.4818747. `Named` is a value of a PLUMED input.
"""

from __future__ import annotations

import hashlib
import itertools
import math
import os
import tempfile
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path
from typing import Any

import numpy as np
from ase import Atoms

from ..arrays import Array
from ..checks import nearest
from ..errors import QuorumError
from ..files import write_atomically
from . import PlumedInput, Variables, open_variables

RESTRAINT = "quorum_pin"  # label of the bias in the input that an engine gets
_OUTPUT = ("PRINT", "FLUSH", "RESTART")  # actions that change no value


@dataclass(frozen=True)
class Pull:
    """What κ/2 (Q − a)² does to a structure."""

    q: float  # value of the variable
    energy_eV: float  # of the bias, like forces and strain
    forces_eV_A: Array  # (N, 3)
    strain_eV: Array  # (3, 3) derivative of the energy by the strain of x → (1 + ε)x


class Restraint:
    """The bias on a variable, for engines that ask Python at every step; an input of PLUMED with
    the bias is written into the folder, if the variable is of one."""

    def __init__(self, variable: PinnedVariable, kappa_eV: float, center: float, folder: Path):
        self._variable, self._kappa, self._center = variable, kappa_eV, center
        if isinstance(variable, Named):
            self._opened = variable.opened(folder / "bias.dat", kappa_eV, center)

    def evaluate(self, atoms: Atoms) -> Pull:
        """Energy, forces and strain derivative for a structure."""
        if isinstance(self._variable, Named):
            answer = self._opened.evaluate(atoms)
            q = answer.values[self._variable.value]
            return Pull(q, answer.bias, answer.forces, answer.virial)
        q, gradient = self._variable.evaluate(atoms)
        off = q - self._center
        # k·r, and so Q, is the same in a strained box
        return Pull(q, 0.5 * self._kappa * off**2, -self._kappa * off * gradient, np.zeros((3, 3)))


@dataclass(frozen=True)
class Density:
    """|ρ_k|/√N with k = 2π (n_x/L_x, n_y/L_y, n_z/L_z)."""

    waves: tuple[int, int, int]

    @property
    def text(self) -> str:
        """The variable in the words of LAMMPS's fix rhok."""
        return f"rhok {' '.join(map(str, self.waves))}"

    def evaluate(self, atoms: Atoms) -> tuple[float, Array]:
        """Value, and (N, 3) gradient per Å."""
        k, wave = self._waves(atoms.positions, atoms.cell.lengths())
        total = wave.sum()
        size = abs(total)
        slope = np.imag(np.conj(wave) * total) / size if size > 0 else np.zeros(len(atoms))
        return float(size), slope[:, None] * k

    def value(self, positions_A: Array, lengths_A: Array) -> float:
        """|ρ_k|/√N of positions (N, 3) in a box of these lengths (3,)."""
        return float(abs(self._waves(positions_A, lengths_A)[1].sum()))

    def _waves(self, positions_A: Array, lengths_A: Array) -> tuple[Array, Any]:
        k = 2 * np.pi * np.array(self.waves) / lengths_A
        return k, np.exp(1j * (positions_A @ k)) / np.sqrt(len(positions_A))


def density_of(atoms: Atoms) -> Density:
    """The longest wave along the interface that all layers of a crystal share.

    The crystal is perfect and orthorhombic, with the interface across z. Raises `QuorumError` if
    there is no such wave (many unlike layers).
    """
    lengths = atoms.cell.lengths()
    fractions = atoms.get_scaled_positions()[:, :2]
    # waves down to about half the shortest distance between atoms
    reach = (atoms.get_volume() / len(atoms)) ** (1 / 3)
    pairs = itertools.product(*(range(int(2.5 * length / reach) + 1) for length in lengths[:2]))
    # the longest first; of equal ones that along x
    waves = sorted(pairs, key=lambda n: (round(np.hypot(*(n / lengths[:2])), 9), -n[0]))
    for n in waves[1:]:
        if abs(np.exp(2j * np.pi * (fractions @ n)).mean()) > 0.9:  # |ρ_k|/N
            return Density((n[0], n[1], 0))
    raise QuorumError(
        "[order_parameter]: no Fourier component along the interface is common to all layers of "
        "this crystal; give a PLUMED input (plumed, value), or rhok"
    )


@dataclass(frozen=True)
class Named:
    """A value of a PLUMED input."""

    path: str  # of the input, which has no bias of its own
    value: str  # its name, "cv.morethan"
    backend: str = ""  # native, plumed, or empty: plumed only for what only PLUMED has

    @property
    def text(self) -> str:
        """File and value."""
        return f"{Path(self.path).name}: {self.value}"

    @cached_property
    def place(self) -> int:
        """Index of the value among those that `biased` gives."""
        given = PlumedInput(self.path)
        if given.needs_kernel:
            return 0  # PRINT names it alone
        names = given.names
        if self.backend == "plumed":  # which has no values of actions without a label
            names = [name for name in names if name[0] != "@"]
        return names.index(self.value)

    def digests(self) -> dict[str, str]:
        """SHA-256, 16 digits, of the statements and of the files that they name."""
        beside, text = Path(self.path).resolve().parent, self.value
        found = {}
        for one in PlumedInput(self.path).statements:
            if one.action in _OUTPUT:
                continue
            text += f"\n{one.label}: {one.action} {' '.join(one.words)}"
            for name in (word.partition("=")[2] for word in one.words):
                if name and os.path.isfile(beside / name):
                    found[name] = (beside / name).read_bytes()
        found[Path(self.path).name] = text.encode()
        return {name: hashlib.sha256(one).hexdigest()[:16] for name, one in found.items()}

    def biased(self, kappa_eV: float, center: float) -> str:
        """The input with the bias, for an engine in any folder; it prints nothing of its own."""
        given = PlumedInput(self.path)
        if given.natural or math.isnan(given.energy_eV):
            raise QuorumError(f"{self.path}: UNITS: expected UNITS LENGTH=A ENERGY=eV")
        beside = Path(self.path).resolve().parent
        lines = [one.text(beside) for one in given.statements if one.action not in _OUTPUT]
        kappa = kappa_eV / given.energy_eV
        lines += [
            f"{RESTRAINT}: RESTRAINT ARG={self.value} AT={center:.17g} KAPPA={kappa:.17g}",
            f"PRINT ARG={self.value} STRIDE=1000000",
        ]
        return "\n".join(lines) + "\n"

    def opened(self, path: Path, kappa_eV: float, center: float) -> Variables:
        """Write the input with the bias, and open it."""
        write_atomically(path, self.biased(kappa_eV, center))
        return open_variables(path, self.backend or None)

    def evaluate(self, atoms: Atoms) -> tuple[float, Array]:
        """Value, and (N, 3) gradient per Å."""
        far = -1e6  # where no value is: the forces of ½ (Q − a)² are −(Q − a) ∇Q
        with tempfile.TemporaryDirectory() as folder:
            answer = self.opened(Path(folder, Path(self.path).name), 1.0, far).evaluate(atoms)
        value = answer.values[self.value]
        return value, -answer.forces / (value - far)


PinnedVariable = Density | Named


def named(path: str | Path, value: str = "", backend: str = "") -> Named:
    """A value of a PLUMED input; the only one if it has one. Raises `QuorumError` without such a
    value, with several to choose from, and for an input with a bias of its own."""
    given = PlumedInput(path)
    names = given.names
    if given.needs_kernel:
        if not value:
            raise QuorumError(f"{path}: value: this key is missing; say which one, as cv.morethan")
        return Named(str(path), value, backend)
    biased = [one for one in names if one.endswith(".bias")]
    if biased:
        raise QuorumError(f"{path}: has a bias ({biased[0]}); remove RESTRAINT and walls")
    if not value and len(names) == 1:
        value = names[0]
    if value not in names:
        asked = f'got "{value}"' if value else "this key is missing"
        raise QuorumError(f"{path}: value: {asked}; {nearest(value, names)}")
    return Named(str(path), value, backend)
