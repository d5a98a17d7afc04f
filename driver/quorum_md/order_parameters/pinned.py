"""Order parameters for interface pinning, with gradients.

`FourierMode` is |ρ_k|/√N with ρ_k = Σ exp(i k·r). It needs no neighbours, and k follows the box, so
its bias has no virial. U. R. Pedersen, J. Chem. Phys. 139, 104102 (2013), doi:10.1063/1.4818747.
`PlumedVariable` is a value of a PLUMED input.
"""

from __future__ import annotations

import hashlib
import itertools
import math
import os
import re
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import cached_property
from pathlib import Path
from typing import Any

import numpy as np
from ase import Atoms

from ..base.arrays import Array
from ..base.checks import nearest
from ..base.files import write_atomically
from ..errors import QuorumError
from . import Statement, Variables, open_variables, read_statements, selection
from .actions import is_bias

RESTRAINT = "quorum_pin"  # label of the bias in the input that an engine gets
_OUTPUT = ("PRINT", "FLUSH", "RESTART")  # actions that change no value


@dataclass(frozen=True)
class BiasResult:
    """The bias κ/2 (Q − a)² evaluated for one structure."""

    q: float  # value of the variable
    energy_eV: float
    forces_eV_A: Array  # (N, 3)
    strain_eV: Array  # (3, 3) derivative of the energy by the strain of x → (1 + ε)x
    of_walls: tuple[float, ...] = ()  # see `PlumedVariable.measure`


class Restraint:
    """The bias on a variable, for engines that call Python at every step. For a `PlumedVariable`,
    the input with the bias is written to bias.dat in the folder. The forces include its walls."""

    def __init__(self, variable: PinnedVariable, kappa_eV: float, center: float, folder: Path):
        self._variable, self._kappa, self._center = variable, kappa_eV, center
        if isinstance(variable, PlumedVariable):
            text = variable.biased(kappa_eV, center)
            write_atomically(folder / "bias.dat", text)
            # the structures may lie many steps apart, so that a neighbour list would be outdated
            text = re.sub(r"(?i)\bNL_STRIDE=\d+", "NL_STRIDE=1", text)
            with selection.write_temporarily(text) as path:
                self._opened = open_variables(path, variable.backend or None)

    def evaluate(self, atoms: Atoms) -> BiasResult:
        """Energy, forces and strain derivative for a structure."""
        if isinstance(self._variable, PlumedVariable):
            result = self._opened.evaluate(atoms)
            q, bias_eV, *of_walls = self._variable.measure(result.values, result.bias)
            return BiasResult(q, bias_eV, result.forces, result.virial, tuple(of_walls))
        q, gradient = self._variable.evaluate(atoms)
        kappa, off = self._kappa, q - self._center
        # k·r, and so Q, is the same in a strained box
        return BiasResult(q, 0.5 * kappa * off**2, -kappa * off * gradient, np.zeros((3, 3)))


@dataclass(frozen=True)
class FourierMode:
    """A Fourier mode of the density: |ρ_k|/√N with k = 2π (n_x/L_x, n_y/L_y, n_z/L_z)."""

    waves: tuple[int, int, int]

    @property
    def walls(self) -> list[selection.Wall]:
        return []

    @property
    def text(self) -> str:
        """The variable as LAMMPS's fix rhok names it."""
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


def density_of(atoms: Atoms) -> FourierMode:
    """The longest wave along the interface that all layers of a crystal share.

    The crystal must be perfect and orthorhombic, with z normal to the interface. Raises
    `QuorumError` if there is no such wave (many unlike layers).
    """
    lengths = atoms.cell.lengths()
    fractions = atoms.get_scaled_positions()[:, :2]
    # waves down to about half the shortest distance between atoms
    reach = (atoms.get_volume() / len(atoms)) ** (1 / 3)
    pairs = itertools.product(*(range(int(2.5 * length / reach) + 1) for length in lengths[:2]))
    # the longest first; of equal waves, the one along x
    waves = sorted(pairs, key=lambda n: (round(np.hypot(*(n / lengths[:2])), 9), -n[0]))
    for n in waves[1:]:
        if abs(np.exp(2j * np.pi * (fractions @ n)).mean()) > 0.9:  # |ρ_k|/N
            return FourierMode((n[0], n[1], 0))
    raise QuorumError(
        "[order_parameter]: no Fourier component along the interface is common to all layers of "
        "this crystal; give a PLUMED input (plumed, value), or rhok"
    )


@dataclass(frozen=True)
class PlumedVariable:
    """A value of a PLUMED input. Only the actions that it and the input's walls need are run."""

    path: str  # the input; `named` says which biases it may have
    value: str  # name of the value, "cv.morethan"
    backend: str = ""  # native, plumed, or empty: plumed only if an action is not native
    keeps_all: bool = False  # run the other variables too, as the jobs of 0.6.0 and earlier do

    @property
    def text(self) -> str:
        """File and value."""
        return f"{Path(self.path).name}: {self.value}"

    @cached_property
    def place(self) -> int:
        """Index of the value among those that `biased` gives."""
        plumed = selection.parse(self.needed, self.folder)
        if plumed.needs_kernel or plumed.prefers_kernel:
            return 0  # PRINT names it first
        names = plumed.names
        if self.backend == "plumed":  # the kernel gives no values of actions without a label
            names = [name for name in names if name[0] != "@"]
        return names.index(self.value)

    @property
    def folder(self) -> Path:
        return Path(self.path).resolve().parent

    @cached_property
    def statements(self) -> list[Statement]:
        return read_statements(self.path)

    @cached_property
    def walls(self) -> list[selection.Wall]:
        return selection.read_walls(self.statements)

    @cached_property
    def needed(self) -> list[Statement]:
        """The statements that define the value and the arguments of the walls."""
        if self.keeps_all:
            return selection.list_definitions(self.statements)
        names = self.value, *(wall.argument for wall in self.walls)
        needed = selection.select_needed(self.statements, names)
        return selection.leave_out_molecules(needed, self.folder)

    @cached_property
    def _energy_eV(self) -> float:
        """The input's unit of energy."""
        plumed = selection.parse([x for x in self.needed if x.action == "UNITS"], self.folder)
        if plumed.natural or math.isnan(plumed.energy_eV):
            raise QuorumError(f"{self.path}: UNITS: expected UNITS LENGTH=A ENERGY=eV")
        return plumed.energy_eV

    @property
    def recorded(self) -> list[str]:
        """The names of the values that `measure` needs."""
        return [*dict.fromkeys([self.value, *(x for wall in self.walls for x in wall.names)])]

    def measure(self, values: Mapping[str, float], bias_eV: float) -> list[float]:
        """Return Q and its bias in eV, and then the argument, slope and energy of each wall.

        `bias_eV` is the sum of all biases. Slopes are in eV per unit of the argument.
        """
        of_walls = []
        for wall in self.walls:
            argument, force2, energy = (_look_up(values, name) for name in wall.names)
            slope_eV = wall.side * math.sqrt(force2) * self._energy_eV
            of_walls += [argument, slope_eV, energy * self._energy_eV]
        return [_look_up(values, self.value), bias_eV - sum(of_walls[2::3]), *of_walls]

    def digests(self) -> dict[str, str]:
        """SHA-256, 16 digits, of the statements and of the files that they name."""
        folder, text = self.folder, self.value
        contents = {}
        for entry in read_statements(self.path):
            if entry.action in _OUTPUT:
                continue
            text += f"\n{entry.label}: {entry.action} {' '.join(entry.words)}"
            for name in (word.partition("=")[2] for word in entry.words):
                if name and os.path.isfile(folder / name):
                    contents[name] = (folder / name).read_bytes()
        contents[Path(self.path).name] = text.encode()
        return {name: hashlib.sha256(data).hexdigest()[:16] for name, data in contents.items()}

    def biased(self, kappa_eV: float, center: float) -> str:
        """Text of the input with the bias added and its output removed; it works in any folder.

        The walls of the input act only beside a bias, so that bulk runs are free of them.
        """
        return self._compose(kappa_eV, center, walls_act=bool(kappa_eV))

    def _compose(self, kappa_eV: float, center: float, *, walls_act: bool) -> str:
        kappa = kappa_eV / self._energy_eV
        bias = [f"ARG={self.value}", f"AT={center:.17g}", f"KAPPA={kappa:.17g}"]
        output = [f"ARG={','.join(self.recorded)}", "STRIDE=1000000"]
        statements = [
            *self.needed,
            *(wall.make_statement(walls_act) for wall in self.walls),
            Statement(self.path, 0, RESTRAINT, "RESTRAINT", bias),
            Statement(self.path, 0, "", "PRINT", output),
        ]
        return selection.format_input(statements, self.folder)

    def opened(self, path: Path, kappa_eV: float, center: float) -> Variables:
        """Write the input with the bias, and open it."""
        write_atomically(path, self.biased(kappa_eV, center))
        return open_variables(path, self.backend or None)

    def evaluate(self, atoms: Atoms) -> tuple[float, Array]:
        """Value, and (N, 3) gradient per Å."""
        far = -1e6  # a centre far from any Q: the forces of ½ (Q − a)² are −(Q − a) ∇Q
        with selection.write_temporarily(self._compose(1.0, far, walls_act=False)) as path:
            result = open_variables(path, self.backend or None, read_only=True).evaluate(atoms)
        value = _look_up(result.values, self.value)
        return value, -result.forces / (value - far)

    def prefer_native(self, atoms: Atoms) -> PlumedVariable:
        """Take the native backend where it can stand in for the kernel, since it is much faster."""
        if not self.backend and selection.parse(self.needed, self.folder).prefers_kernel:
            with suppress(QuorumError):  # as for a cutoff that only the kernel accepts
                native = replace(self, backend="native")
                native.evaluate(atoms)
                return native
        return self

    def list_left_out(self) -> list[Statement]:
        """Return the statements of the input that are not run."""
        used = [*self.needed, *(wall.origin for wall in self.walls)]
        return [line for line in self.statements if line not in used]


PinnedVariable = FourierMode | PlumedVariable


def _look_up(values: Mapping[str, float], name: str) -> float:
    """Return a value. PLUMED 2.10 calls label.mean label_mean as well."""
    if name in values:
        return values[name]
    return {key.replace(".", "_"): x for key, x in values.items()}[name.replace(".", "_")]


def named(path: str | Path, value: str = "", backend: str = "") -> PlumedVariable:
    """Choose a value of a PLUMED input. By default it is the restrained one, or the only one.

    Raises `QuorumError` if the value is unknown or ambiguous, or if the input has a bias other than
    walls and a RESTRAINT of this value.
    """
    statements = read_statements(path)
    restraints = [line for line in statements if line.action == "RESTRAINT"]
    restrained = {name for line in restraints for name in selection.list_arguments(line)}
    try:
        lines = [line for line in selection.list_definitions(statements) if line.action != "ENERGY"]
        names = selection.parse(lines, Path(path).resolve().parent).names
    except QuorumError:  # it matters only if the faulty action may be the chosen one
        if not (value or restrained):
            raise
        names = []
    if not value and len(choices := restrained or names) == 1:
        (value,) = choices
    if not value and not names:
        raise QuorumError(f"{path}: value: this key is missing; say which one, as cv.morethan")
    variable = PlumedVariable(str(path), value, backend)
    plumed = selection.parse(variable.needed, variable.folder)
    known = [*plumed.names, *(name.replace(".", "_") for name in plumed.names)]
    if not value or not (plumed.needs_kernel or value in known):
        problem = f'got "{value}"' if value else "this key is missing"
        advice = nearest(value, names or plumed.names)
        raise QuorumError(f"[order_parameter] for {path}: value: {problem}; {advice}")
    for line in statements:
        is_replaced = line in restraints and selection.list_arguments(line) == [value]
        if is_bias(line.action) and not (is_replaced or line.action in selection.SIDES):
            raise QuorumError(
                f"{line.place}: is a bias; remove {line.action}, since only walls and a RESTRAINT "
                f"of {value} alone may stay"
            )
    return variable
