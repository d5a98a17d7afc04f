"""PLUMED inputs, evaluated by the C++ of `fix quorum/bias` (``lammps_plugin``) or by PLUMED."""

import ctypes
import json
import math
import os
import shutil
import tempfile
import threading
import weakref
from collections.abc import Callable, Sequence
from contextlib import chdir, nullcontext
from dataclasses import dataclass
from difflib import get_close_matches
from functools import cache
from itertools import takewhile
from pathlib import Path
from typing import Any, ClassVar

import numpy as np
from ase import Atoms
from ase.calculators.calculator import Calculator, PropertyNotImplementedError, all_changes
from ase.stress import full_3x3_to_voigt_6_stress

from ..base import plumed as _plumed
from ..base.arrays import Array
from ..base.native import open_order_library
from ..errors import QuorumError, warn
from ..units import PLUMED_EV_KJ_MOL
from .actions import only_writes
from .scratch import Scratch

__all__ = [
    "BACKENDS", "BiasCalculator", "PlumedInput", "PlumedResult", "find_kernel", "open_variables",
]  # fmt: skip

BACKENDS = ("native", "plumed")


@dataclass(frozen=True)
class PlumedResult:
    """Values and bias of a PLUMED input for one structure."""

    values: dict[str, float]  # by name (label.component, or label), in the input's own units
    bias: float  # sum of all biases
    forces: Array  # (N, 3) forces of the bias
    virial: Array  # (3, 3) Σ_i x_ia dV/dx_ib, the derivative by the strain of x → (1 + ε)x
    per_atom: dict[str, Array]  # values for an action's central atoms, by label; native only


@dataclass(frozen=True)
class Statement:
    """One action of an input."""

    file: str
    line: int  # first line of the statement
    label: str  # empty if there is none
    action: str  # in capitals
    words: list[str]  # keywords with their values, without outer braces

    @property
    def place(self) -> str:
        """File and line, for a message. A statement that was added to a file has no line."""
        return f"{self.file}, line {self.line}" if self.line else self.file

    def text(self, folder: Path) -> str:
        """The statement as text that works in any folder: file names get the prefix ``folder``."""
        return self._line(self._words_in(folder))

    def _words_in(self, folder: Path) -> list[str]:
        """The keywords, with the prefix `folder` before the names of files that are there."""
        words = []
        for key, equals, value in (word.partition("=") for word in self.words):
            is_there = value and key.upper() != "FILE" and os.path.isfile(folder / value)
            words.append(f"{key}{equals}{folder / value if is_there else value}")
        return words

    def _line(self, keywords: Sequence[str]) -> str:
        """The text of this action with other keywords."""
        words = [f"{self.label}:"] if self.label else []
        for word in (self.action, *keywords):
            key, equals, value = word.partition("=")
            braced = any(letter in value for letter in " \t{}")
            words.append(f"{key}={{{value}}}" if braced else f"{key}{equals}{value}")
        return " ".join(words)


class PlumedInput:
    """A parsed PLUMED input. It is also the native backend, if no action needs PLUMED.

    Attributes:
        statements: all actions, with those of included files in their places.
        names: names of all values; empty if the input needs the kernel.
        needs_kernel: a sentence that names what only PLUMED can do; empty if there is nothing.
        natural: True for UNITS NATURAL, where the structure's numbers are not converted.
        length_A, energy_eV: units of the input; 1 if natural, NaN if only PLUMED knows them.

    Raises:
        QuorumError: the input has an error, or the library is missing and cannot be compiled.
    """

    backend = "native"

    def __init__(self, path: str | Path):
        self._library, self._lock = library(), threading.Lock()
        self._handle, parsed = _parse(path, statements_only=False)
        weakref.finalize(self, self._library.quorum_order_close, self._handle).atexit = False
        self.file: str = parsed["file"]
        self.statements = [Statement(*fields) for fields in parsed["statements"]]
        self.names: list[str] = parsed["names"]
        self.needs_kernel: str = parsed["needs_kernel"]
        # the first thing for which the native backend only stands in, if there is one
        self.prefers_kernel: str = parsed["prefers_kernel"]
        self._unwritten: list[str] = parsed["unwritten"]
        self._centres = parsed["centres"]
        length_nm, energy_kJ_mol, natural = parsed["units"] or (math.nan, math.nan, False)
        self.natural = bool(natural)
        self.length_A = 1.0 if natural else 10 * length_nm
        self.energy_eV = 1.0 if natural else energy_kJ_mol / PLUMED_EV_KJ_MOL

    def evaluate(self, atoms: Atoms) -> PlumedResult:
        """Values (in the input's units), bias, forces and virial; raises `QuorumError`."""
        check_structure(atoms, self.file)
        if self.needs_kernel:
            raise QuorumError(self.needs_kernel)
        n, energy = len(atoms), self.energy_eV
        counts = [count or n for _, count in self._centres]
        sizes = [1, 9, len(self.names), 3 * n, *counts]
        output = np.empty(sum(sizes))
        positions = np.ascontiguousarray(atoms.positions / self.length_A)
        warnings = self._call("evaluate", atoms, n, positions.ctypes.data, out=output)
        for warning in warnings.splitlines():
            warn(warning)
        bias, virial, values, forces, *per_atom = np.split(output, np.cumsum(sizes)[:-1])
        return PlumedResult(
            dict(zip(self.names, values.tolist(), strict=True)),
            float(bias[0]) * energy,
            forces.reshape(n, 3) * (energy / self.length_A),
            virial.reshape(3, 3) * energy,
            {label: x for (label, _), x in zip(self._centres, per_atom, strict=True)},
        )

    def check_cutoffs(self, atoms: Atoms) -> None:
        """Raise if a cutoff exceeds half the distance of images: PLUMED counts only one image."""
        if not (self.needs_kernel or self.prefers_kernel):
            self._call("check_box", atoms)

    def takes_kernel(self) -> bool:
        """True if the kernel is the default backend, by the rule of `fix quorum/bias`."""
        kernel = find_kernel() if self.needs_kernel or self.prefers_kernel else None
        if kernel is None:
            return False
        return bool(self.needs_kernel) or _find_lacking(kernel, self.statements) is None

    def _call(self, name: str, atoms: Atoms, *arguments: int, out: Array | None = None) -> str:
        cell = np.ascontiguousarray(atoms.cell.complete() / self.length_A)
        periodic = np.array(atoms.pbc, dtype=np.uint8)
        after = () if out is None else (out.ctypes.data,)
        inputs = (*arguments, cell.ctypes.data, periodic.ctypes.data, *after)
        reply = ctypes.c_char_p()
        function = getattr(self._library, f"quorum_order_{name}")
        with self._lock:
            failed = function(self._handle, *inputs, ctypes.byref(reply))
            message = os.fsdecode(reply.value or b"")
        if failed:
            raise QuorumError(message)
        return message


def _parse(path: str | Path, *, statements_only: bool) -> tuple[int, dict[str, Any]]:
    """Return the handle of an input, which the caller must close, and what the library found."""
    reply = ctypes.c_char_p()
    handle = library().quorum_order_open(os.fsencode(path), statements_only, ctypes.byref(reply))
    parsed = json.loads(os.fsdecode(reply.value or b""))
    if "error" in parsed:
        library().quorum_order_close(handle)
        raise QuorumError(parsed["error"])
    return handle, parsed


def read_statements(path: str | Path) -> list[Statement]:
    """Split an input into its statements, without checking their actions."""
    handle, parsed = _parse(path, statements_only=True)
    library().quorum_order_close(handle)
    return [Statement(*fields) for fields in parsed["statements"]]


def _find_lacking(kernel: str, statements: Sequence[Statement]) -> Statement | None:
    """Return the first statement whose action a kernel lacks. LOAD may bring any action."""
    before_load = [*takewhile(lambda line: line.action != "LOAD", statements)]
    lacking = _list_lacking(kernel, tuple(sorted({line.action for line in before_load})))
    return next((line for line in before_load if line.action in lacking), None)


@cache
def _list_lacking(kernel: str, actions: tuple[str, ...]) -> list[str]:
    return _plumed.describe(kernel, actions)[1]


@cache
def library() -> ctypes.CDLL:
    try:
        library = open_order_library()
    except OSError as error:
        raise QuorumError(f"PLUMED inputs: {error}") from error
    pointer, integer = ctypes.c_void_p, ctypes.c_int64
    library.quorum_order_open.restype = pointer
    library.quorum_order_open.argtypes = [ctypes.c_char_p, ctypes.c_int, pointer]
    library.quorum_order_close.argtypes = [pointer]
    library.quorum_order_evaluate.argtypes = [pointer, integer, *[pointer] * 5]
    library.quorum_order_check_box.argtypes = [pointer] * 4
    return library


def check_structure(atoms: Atoms, file: str) -> None:
    """Raise `QuorumError` for a structure that no backend can evaluate."""
    if not len(atoms):
        raise QuorumError(f"{file}: got a structure without atoms, expected some")
    if not (np.isfinite(atoms.positions).all() and np.isfinite(atoms.cell.array).all()):
        raise QuorumError(f"{file}: got positions or a cell that are not finite, expected numbers")
    if (atoms.pbc & ~atoms.cell.any(axis=1)).any():
        raise QuorumError(f"{file}: a periodic direction has no cell vector, expected one")
    if abs(np.linalg.det(atoms.cell.complete())) < 1e-9:
        raise QuorumError(f"{file}: got a cell without volume, expected three vectors in space")


_MIRROR = "mirror"  # folder of a `Scratch`


def find_kernel() -> str | None:
    """PLUMED_KERNEL, or the kernel of the environment or of the system's loader; else None."""
    return _plumed.find_kernel()


class KernelVariables:
    """An input evaluated by PLUMED. Actions with a memory (METAD, …) see the structures in order.

    It gives the values of all actions. If an action is not native, it gives those that PRINT names.
    With `read_only`, actions read copies of their files, and write into a scratch folder. That is
    the working folder of the process during `evaluate`.
    """

    backend = "plumed"
    _end_kernel: Callable[[], object] | None = None

    def __init__(self, path: str | Path, *, read_only: bool = False):
        self._input = parsed = PlumedInput(path)
        for line in parsed.statements:
            if read_only and line.action == "PLUMED":
                raise QuorumError(
                    f"{line.place}: [PLUMED] runs another input, which may "
                    "replace files of a run; give that input itself, or INCLUDE it"
                )
            turned = [x for x in line.words if x.upper().startswith(("PHI=", "PSI=", "THETA="))]
            if line.action == "FCCUBIC" and turned:
                raise QuorumError(
                    f"{line.place}: PLUMED 2.10 ignores {turned[0]}; use backend native"
                )
        self.natural = parsed.natural
        left_out = ("PRINT", "FLUSH", *(["UNITS"] if self.natural else []))
        self._statements = [
            line
            for line in parsed.statements
            if line.action not in left_out and not (read_only and only_writes(line.action))
        ]
        self._names = [name for name in parsed.names if name[0] != "@"]
        if parsed.needs_kernel or parsed.prefers_kernel:
            words = [x for line in parsed.statements if line.action == "PRINT" for x in line.words]
            listed = [x[4:].replace(",", " ") for x in words if x.upper().startswith("ARG=")]
            printed = [*dict.fromkeys(name for text in listed for name in text.split())]
            self._names = printed or self._names
        self._kernel = find_kernel()
        if self._kernel is None:
            raise QuorumError(
                "plumed: got no PLUMED kernel, expected one; set PLUMED_KERNEL to the path of "
                "libplumedKernel.so, which conda-forge's package plumed provides"
            )
        self._n_atoms = -1  # before the first structure
        _plumed.load(self._kernel)
        self._folder = Path(tempfile.mkdtemp(prefix="quorum-plumed-"))
        self._input_folder = Path(path).resolve().parent
        self._scratch = Scratch(self._folder / _MIRROR) if read_only else None
        weakref.finalize(self, _remove, self._folder, self._scratch)
        if read_only and os.path.isfile(self._kernel):  # it is loaded in another working folder
            self._kernel = os.path.abspath(self._kernel)

    def evaluate(self, atoms: Atoms) -> PlumedResult:
        """Values (in the input's units), bias, forces and virial."""
        with chdir(self._scratch.folder) if self._scratch else nullcontext():
            return self._evaluate(atoms)

    def _evaluate(self, atoms: Atoms) -> PlumedResult:
        file = self._input.file
        check_structure(atoms, file)
        if atoms.pbc.any() and not atoms.pbc.all():
            raise QuorumError(f"{file}: all or no directions must be periodic for PLUMED")
        self._input.check_cutoffs(atoms)
        if len(atoms) != self._n_atoms:
            self._start(len(atoms))
        forces, virial, bias = np.zeros((len(atoms), 3)), np.zeros((3, 3)), np.zeros(1)
        arguments = {  # PLUMED keeps the addresses until it has calculated
            "setStep": self.step,
            "setMasses": atoms.get_masses(),
            "setPositions": np.ascontiguousarray(atoms.positions, dtype=np.float64),
            "setForces": forces,
            "setBox": np.array(atoms.cell.array) if atoms.pbc.all() else np.zeros((3, 3)),
            "setVirial": virial,
        }
        # PLUMED 2.10 aborts without charges in any action on a list of atoms, even if it uses none
        has_charges = atoms.has("initial_charges")
        arguments["setCharges"] = np.where(has_charges, atoms.get_initial_charges(), np.nan)
        for command, value in arguments.items():
            self._run(command, value)
        self._run("calc")
        self._run("getBias", bias)
        self.step += 1
        values = self.values()
        invalid = [name for name, value in values.items() if not np.isfinite(value)]
        if invalid or not np.isfinite(forces).all():
            advice = "; if it needs charges, give the structures initial_charges"
            raise QuorumError(
                f"{file}: {invalid[0] if invalid else 'forces'}: PLUMED says nan or inf, as for an "
                "atom without neighbours, which the native backend counts as 0"
                + ("" if has_charges else advice)
            )
        return PlumedResult(values, float(bias[0]), forces, virial, {})

    def _start(self, n_atoms: int) -> None:
        try:
            import plumed
        except ImportError as error:
            raise QuorumError("plumed: is missing; pip install 'quorum-md[plumed]'") from error
        self._plumed = plumed.Plumed(kernel=self._kernel)
        if self._scratch:
            self._scratch.end_kernels()
            self._scratch.kernels.append(self._plumed)
        else:  # i-PI keeps its drivers until the exit, where PLUMED warns of open instances
            if self._end_kernel:
                self._end_kernel()
            self._end_kernel = weakref.finalize(self, self._plumed.finalize)
        self._n_atoms, self.step = n_atoms, 0
        self._read, self._fields = 0, list[str]()  # offset and columns of the file of values
        self._run("setRealPrecision", 8)
        if self.natural:
            self._run("setNaturalUnits")
        else:
            self._run("setMDEnergyUnits", PLUMED_EV_KJ_MOL)
            self._run("setMDLengthUnits", 0.1)
        self._run("setMDTimeUnits", 1.0)
        self._run("setMDEngine", "quorum")
        self._run("setNatoms", n_atoms)
        self._run("setTimestep", 1.0)
        self._run("setLogFile", os.devnull)
        self._run("init")
        for statement in self._statements:
            words = statement._words_in(self._input_folder)
            words = self._scratch.words(words) if self._scratch else words
            self._run("readInputLine", statement._line(words), where=statement)
        if self._names:
            output = self._folder / "values"
            output.unlink(missing_ok=True)
            names = ",".join(self._names)
            self._run("readInputLine", f"PRINT ARG={names} STRIDE=1 FMT=%.17g FILE={output}")
            self._run("readInputLine", "FLUSH STRIDE=1")

    def _run(self, command: str, *value: Any, where: Statement | None = None) -> None:
        try:
            self._plumed.cmd(command, *value)
        # the wrapper maps C++ exceptions to many classes
        except Exception as error:
            place = self._input.file
            if where is not None:
                place = f"{where.place}: [{where.action}]"
                self._check_action(where)
            inner: BaseException = error
            while inner.__cause__ is not None:
                inner = inner.__cause__
            reason = str(inner).replace(str(self._folder / _MIRROR), "")
            reason = " ".join(reason.split())[-300:]
            raise QuorumError(f"{place}: PLUMED refuses {command}: {reason}") from error

    def _check_action(self, line: Statement) -> None:
        """Raise `QuorumError` if the kernel lacks an action, and say why the input runs there."""
        assert self._kernel is not None
        if _find_lacking(self._kernel, [line]) is None:
            return
        lack = f"{line.place}: the kernel has no action {line.action}; check its spelling, or"
        if cause := self._input.needs_kernel.removesuffix("; set PLUMED_KERNEL"):
            raise QuorumError(f"{cause}; but {lack} build PLUMED with --enable-modules=all")
        raise QuorumError(f"{lack} take backend native")

    def values(self) -> dict[str, float]:
        """The last row that PRINT wrote, under the requested names if there is one per column."""
        if not self._names:
            return {}
        with open(self._folder / "values") as file:
            file.seek(self._read)  # each structure adds a row
            lines = file.read().splitlines()
            self._read = file.tell()
        for line in lines:
            if line.startswith("#! FIELDS"):
                self._fields = line.split()[3:]
        # PLUMED 2.10 calls label.mean label_mean
        names = self._names if len(self._fields) == len(self._names) else self._fields
        row = lines[-1].split()[1:]  # after the time
        return {name: float(text) for name, text in zip(names, row, strict=True)}


def _remove(folder: Path, scratch: Scratch | None) -> None:
    """Remove the temporary files of a `KernelVariables`."""
    if scratch:
        scratch.end_kernels()
    shutil.rmtree(folder, ignore_errors=True)


Variables = PlumedInput | KernelVariables


def _suggest_action(statements: Sequence[Statement]) -> str:
    """Return further advice if an action is spelt almost like one of the native backend."""
    for line in (x for x in statements if x.action not in _plumed.ACTIONS):
        if close := get_close_matches(line.action, _plumed.ACTIONS, 1, 0.9):
            return f", or write {close[0]} if {line.action} is misspelt"
    return ""


def open_variables(
    path: str | Path, backend: str | None = None, *, read_only: bool = False
) -> Variables:
    """Open a PLUMED input with a backend that can evaluate it.

    ``evaluate(atoms)`` gives results in eV and Å; with UNITS NATURAL, in the structure's units.

    Args:
        backend: "native", "plumed", or None to use PLUMED only if an action is not native, or if
            the native backend only stands in for it and the kernel has all actions.
        read_only: leave all files as they are. Otherwise actions such as METAD write theirs.

    Raises:
        QuorumError: the input has an error, or needs a kernel that is missing.
    """
    if backend != "plumed":
        native = PlumedInput(path)
        if backend == "native" or not native.takes_kernel():
            if native.needs_kernel:
                # with `backend native`, fix quorum/bias gives the same sentence
                hint = "" if backend == "native" else _suggest_action(native.statements)
                raise QuorumError(native.needs_kernel + hint)
            for warning in () if read_only else native._unwritten:
                warn(warning)
            return native
    return KernelVariables(path, read_only=read_only)


class BiasCalculator(Calculator):
    """The bias of a PLUMED input, added to a potential if there is one.

    ``energy``, ``free_energy`` (eV), ``forces`` (N, 3) eV/Å and ``stress`` (6,) eV/Å³ are sums of
    both. With UNITS NATURAL the bias is in the structure's own units. Further results are
    ``order_parameters`` (values by name, in the input's units), ``bias``, ``potential_energy``, and
    the potential's other results (``energy_ensemble``). ASE's stress is symmetric, so it omits the
    torque of a variable that depends on orientation (FCCUBIC).

    With the plumed backend actions with a memory (METAD) see every structure that is computed.
    """

    implemented_properties: ClassVar[list[str]] = ["energy", "free_energy", "forces", "stress"]

    def __init__(
        self,
        path: str | Path,
        potential: Calculator | None = None,
        backend: str | None = None,
        **kwargs: Any,
    ):
        """Read the PLUMED input at `path`; for `backend` and errors see `open_variables`."""
        super().__init__(**kwargs)
        self.variables = open_variables(path, backend)
        self.potential = potential

    def calculate(
        self,
        atoms: Atoms | None = None,
        properties: Sequence[str] = ("energy",),
        system_changes: Sequence[str] = all_changes,
    ) -> None:
        """Compute the values, the bias, and the requested properties of the potential."""
        super().calculate(atoms, properties, system_changes)
        structure: Any = self.atoms
        periodic = all(structure.pbc)
        if "stress" in properties and not periodic:
            raise PropertyNotImplementedError("stress: not periodic in three directions")
        results: dict[str, Any] = {"energy": 0.0, "forces": 0.0, "stress": 0.0}
        if self.potential is not None:
            # stress and forces first: they bring the energy with them
            for name in sorted({"energy", *properties} - {"free_energy"}, reverse=True):
                self.potential.get_property(name, structure)
            results = dict(self.potential.results)
            for name in ("energies", "stresses"):  # these would lack the bias
                results.pop(name, None)
            results["potential_energy"] = results["energy"]
        result = self.variables.evaluate(structure)
        results["energy"] = results["free_energy"] = results["energy"] + result.bias
        if "forces" in results:
            results["forces"] = results["forces"] + result.forces
        stress = results.pop("stress", None)
        if stress is not None and periodic:
            symmetric = (result.virial + result.virial.T) / (2 * structure.get_volume())
            results["stress"] = stress + full_3x3_to_voigt_6_stress(symmetric)
        self.results = {**results, "bias": result.bias, "order_parameters": result.values}
