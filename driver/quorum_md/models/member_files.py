"""Python files that define the members of a committee, run in this process or in another Python.

Packages for different models often cannot be installed together. A file that begins with
``#!/path/of/another/python`` is therefore run by that Python, which needs only its own packages and
ASE. It runs this module as a program, so that this module must not import quorum-md.
"""

from __future__ import annotations

import ast
import importlib
import os
import re
import sys
import time
from abc import abstractmethod
from collections.abc import Iterator, Sequence
from contextlib import suppress
from inspect import signature
from multiprocessing.connection import Connection
from pathlib import Path
from traceback import extract_tb
from types import ModuleType
from typing import Any

import numpy as np
from ase import Atoms
from ase.calculators.calculator import BaseCalculator, Calculator, all_changes
from ase.stress import full_3x3_to_voigt_6_stress

CalculatorResults = dict[str, Any]  # results for a structure, by name
_GIVEN = "quorum_given"  # name of a function that the files get
_N_ATOMS = "quorum_n_atoms"  # attribute of a calculator: the size for which it is set up
# keywords for output files of calculators, which are not their models
_WRITTEN = re.compile(
    "txt|label|traj|trajectory|(log|out|output)(_?file)?|(out|work|tmp|output_?|work_|tmp_)?dir(ectory)?"
)


class _Arguments(ast.NodeTransformer):
    """Transformer of source code that passes the arguments of all calls through `_GIVEN`."""

    def visit_Call(self, node: ast.Call) -> ast.Call:
        self.generic_visit(node)
        node.args = [self._noted(argument) for argument in node.args]
        for keyword in node.keywords:
            if not _WRITTEN.fullmatch(keyword.arg or ""):
                keyword.value = self._noted(keyword.value)
        return node

    def _noted(self, value: ast.expr) -> ast.expr:
        if isinstance(value, ast.Starred):
            value.value = self._noted(value.value)
            return value
        call = ast.Call(ast.Name(_GIVEN, ast.Load()), [value], [])
        return ast.fix_missing_locations(ast.copy_location(call, value))


def _names(value: Any) -> Iterator[str]:
    """All texts and paths in an argument, which may be names of files."""
    if isinstance(value, (str, Path)):
        yield str(value)
    elif isinstance(value, (list, tuple, dict)):
        for item in value.values() if isinstance(value, dict) else value:
            yield from _names(item)


def run_file(path: str) -> tuple[list[Any], bool, list[str]]:
    """Run a Python file that defines ``members``, and perhaps ``align_energies``.

    ``members`` is a list, a dictionary with names, a single member, or a function that returns one
    of these. The file can import modules from its own folder. Its errors are not caught.

    Returns:
        The members; ``align_energies``; and all files that it gives to functions, except for those
        that it then writes to. These are its models, which identify the results.
    """
    module = ModuleType("quorum_members_" + re.sub(r"\W", "_", path))
    sys.modules[module.__name__] = module
    origin = module.__file__ = os.path.abspath(path)
    folder = os.path.dirname(origin)
    if folder not in sys.path:
        sys.path.append(folder)  # at the end, so that installed packages come first
    stamps: dict[str, tuple[int, int] | None] = {}

    def note(value: Any) -> Any:
        for name in filter(os.path.isfile, _names(value)):
            stamps[os.path.realpath(name)] = _stamp(name)
        return value

    with open(path, "rb") as file:
        text = file.read()
    if b"lammps" in text.lower():
        with suppress(ImportError):  # LAMMPS finds its MPI library only after this import
            importlib.import_module("mpi4py.MPI")
    tree = _Arguments().visit(ast.parse(text, origin))
    defined = vars(module)
    defined[_GIVEN] = note
    exec(compile(tree, origin, "exec", dont_inherit=True), defined)
    members = defined.get("members")
    if callable(members) and as_calculator(members) is None:
        members = members()
    if members is None:
        raise NameError("it defines no members; write members = [calculator, …]")
    if isinstance(members, dict):
        members = [_titled(member, str(name)) for name, member in members.items()]
    listed = list(members) if isinstance(members, (list, tuple)) else [members]
    defined[_GIVEN] = lambda value: value  # later calls need not be searched for files
    files = [name for name, stamp in stamps.items() if _stamp(name) == stamp]
    return listed, bool(defined.get("align_energies", False)), sorted(files)


def _stamp(name: str) -> tuple[int, int] | None:
    """Return the size of a file and the time of its last change; None if it is gone."""
    with suppress(OSError):
        status = os.stat(name)
        return status.st_size, status.st_mtime_ns
    return None


def _titled(member: Any, name: str) -> Any:
    """Give a calculator a name. Model files keep their own."""
    calculator = as_calculator(member)
    if calculator is None:
        return member
    calculator.title = name
    return calculator


class ManyAtOnce(Calculator):
    """Base of calculators that evaluate many structures in one call of `calculate_many`."""

    def calculate(
        self,
        atoms: Atoms | None = None,
        properties: Sequence[str] = ("energy",),
        system_changes: Sequence[str] = all_changes,
    ) -> None:
        super().calculate(atoms, properties, system_changes)
        (self.results,) = self.calculate_many([self.atoms], list(properties))

    @abstractmethod
    def calculate_many(
        self, structures: list[Atoms], properties: list[str]
    ) -> list[CalculatorResults]:
        """Results of each structure: at least the requested properties."""


class TorchSimCalculator(ManyAtOnce):
    """Calculator from a model with the interface of torch-sim (``ModelInterface``)."""

    ATOMS_PER_CALL = 512  # on a CPU; a GPU tells when its memory runs out

    def __init__(self, model: Any):
        super().__init__()
        self.model, self.title = model, type(model).__name__
        offered = {"forces": model.compute_forces, "stress": model.compute_stress}
        self.implemented_properties = ["energy", *(name for name in offered if offered[name])]

    def calculate_many(
        self, structures: list[Atoms], properties: list[str]
    ) -> list[CalculatorResults]:
        """All results of each structure, for any *properties*."""
        results: list[dict[str, Any]] = []
        batch: list[Atoms] = []
        is_on_cpu = str(self.model.device).startswith("cpu")
        for atoms in structures:
            too_many = is_on_cpu and sum(map(len, batch)) + len(atoms) > self.ATOMS_PER_CALL
            if batch and (too_many or _conditions(atoms) != _conditions(batch[0])):
                results += self._call(batch)
                batch = []
            batch.append(atoms)
        return results + self._call(batch)

    def _call(self, batch: list[Atoms]) -> list[dict[str, Any]]:
        to_state = importlib.import_module("torch_sim").io.atoms_to_state
        pbc, *extras = _conditions(batch[0])
        options: dict[str, Any] = {}
        # versions without this argument read charge and spin by themselves
        if "system_extras_map" in signature(to_state).parameters:
            options["system_extras_map"] = {name: name for name in extras}
        state = to_state(batch, self.model.device, self.model.dtype, **options)
        unread = [k for k in extras if not hasattr(state, k) and any(a.info[k] for a in batch)]
        if any(pbc) and not all(pbc) and isinstance(state.pbc, bool):
            unread.append("surfaces")
        if unread:
            raise ValueError(f"this version of torch-sim knows no {unread[0]}; install a newer one")
        answer = self.model(state)
        results: dict[str, Any] = {
            k: answer[k].detach().cpu().double().numpy() for k in self.implemented_properties
        }
        if "forces" in results:
            ends = np.cumsum([len(atoms) for atoms in batch])[:-1]
            results["forces"] = np.split(results["forces"], ends)
        if "stress" in results:
            results["stress"] = full_3x3_to_voigt_6_stress(results["stress"])
        return [{name: values[s] for name, values in results.items()} for s in range(len(batch))]


def _conditions(atoms: Atoms) -> tuple[Any, ...]:
    """Periodic directions, and names of given charge and spin: they must agree within a call."""
    return (tuple(atoms.pbc.tolist()), *(k for k in ("charge", "spin") if k in atoms.info))


def as_calculator(source: Any) -> Any:
    """Convert `source` to an ASE calculator; None if it is neither one nor a model of torch-sim."""
    if isinstance(source, BaseCalculator) or hasattr(source, "get_property"):
        return source
    is_model = hasattr(source, "memory_scales_with") and hasattr(source, "compute_stress")
    return TorchSimCalculator(source) if is_model else None


def facts_of(calculator: Any) -> tuple[str, list[str], int]:
    """Name of a calculator, names of its results, and number of its members."""
    title = getattr(calculator, "title", type(calculator).__name__)
    return title, list(calculator.implemented_properties), int(getattr(calculator, "num_models", 1))


def split_ensemble(calculator: Any) -> list[Any]:
    """List the members of a TorchANI ensemble as calculators; any other calculator is alone."""
    model: Any = getattr(calculator, "model", None)
    if type(calculator).__module__.startswith("torchani") and getattr(model, "__len__", int)() > 1:
        return [model[k].ase() for k in range(len(model))]
    return [calculator]


def results_of(
    calculator: Any, structures: list[Atoms], properties: list[str]
) -> Iterator[CalculatorResults]:
    """Yield a calculator's results for each structure, as a dictionary by property.

    The calculator is called once for each structure, or once for all if it can do that. Results are
    valid until the next ones are requested. Errors of the calculator are not caught.
    """
    if hasattr(calculator, "calculate_many"):
        yield from calculator.calculate_many(structures, properties)
        return
    for atoms in structures:
        names = [name for name in properties if name != "stress" or all(atoms.pbc)]
        if not isinstance(calculator, Calculator):
            _attach_if_resized(calculator, atoms)
            # in this order, the energy is known already when it is requested
            yield {name: calculator.get_property(name, atoms) for name in reversed(names)}
            continue
        changes = calculator.check_state(atoms)
        is_attached = _attach_if_resized(calculator, atoms)
        # some read the charge in the info
        if changes or is_attached or str(calculator.atoms.info) != str(atoms.info):
            calculator.reset()
        if any(name not in calculator.results for name in names):
            calculator.calculate(atoms, names, changes)
        yield calculator.results


def _attach_if_resized(calculator: Any, atoms: Atoms) -> bool:
    """Call `set_atoms`, as `atoms.calc = calculator` does, for each new number of atoms.

    Some calculators size their buffers there. Returns whether it was called.
    """
    last = getattr(calculator, "atoms", None)  # its owner may have used it since
    sizes = {getattr(calculator, _N_ATOMS, 0), len(atoms if last is None else last)}
    if not hasattr(calculator, "set_atoms") or sizes == {len(atoms)}:
        return False
    calculator.set_atoms(atoms.copy())
    setattr(calculator, _N_ATOMS, len(atoms))
    return True


def problem_of(error: Exception, path: str) -> str:
    """Text of an error in a file, as "line 3: KeyError: 'x'".

    Errors that no line of the file has caused have no number.
    """
    steps = extract_tb(error.__traceback__)
    own = os.path.abspath(path)
    lines = [step.lineno for step in steps if os.path.abspath(step.filename) == own]
    return (f"line {lines[-1]}: " if lines else "") + f"{type(error).__name__}: {error}"


def _serve(connection: Connection, path: str) -> None:
    """Answer requests until the connection ends.

    Arrays are sent as lists, which every version of numpy can read. Each answer comes with the
    processor time that it took, in seconds.
    """
    try:
        defined, align, files = run_file(path)
        members: list[Any] = []
        for member in defined:
            calculator = as_calculator(member)
            if calculator is None:
                raise TypeError(f"expected ASE calculators, got {type(member).__name__}")
            members += split_ensemble(calculator)
        connection.send((([facts_of(member) for member in members], align, files), 0.0))
    except Exception as error:  # noqa: BLE001 - the other process reports it
        connection.send((problem_of(error, path), 0.0))
        return
    while True:
        try:
            number, properties, requests = connection.recv()
        except (EOFError, OSError):
            return
        began_s = time.thread_time()
        try:
            structures = [Atoms(**facts) for facts in requests]
            each = results_of(members[number], structures, properties)
            answer: Any = [_as_lists(results, properties) for results in each]
        except Exception as error:  # noqa: BLE001 - the other process reports it
            answer = problem_of(error, path)
        try:
            connection.send((answer, time.thread_time() - began_s))
        except OSError:
            return


def _as_lists(results: dict[str, Any], properties: Sequence[str]) -> dict[str, Any]:
    """Energies, forces, stress and the requested properties as lists."""
    names = {"energy", "energies", "forces", "stress", *properties}
    known = {name: x for name, x in results.items() if name.removesuffix("_comm") in names}
    return {name: np.asarray(x, dtype=float).tolist() for name, x in known.items()}


if __name__ == "__main__":
    _serve(Connection(int(sys.argv[1])), sys.argv[2])
