"""``python calculate.py dft.py:calculator IN OUT``: DFT of one structure.

`calculator` is a function of the atoms that returns an ASE calculator. The process ends with 1, and
a sentence, if there is no result, or none that has converged.

The Python of a DFT code may have nothing but ASE, so this needs nothing else.
"""

import importlib.util
import os
import sys
from collections.abc import Iterator
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any

import ase.io
import numpy as np
from ase import Atoms
from ase.calculators.singlepoint import SinglePointCalculator

SERVE = "--serve"  # in place of IN OUT: calculate in each folder that the standard input names
SERVE_AHEAD = "--serve-ahead"  # likewise, by the only process: it may compute waiting folders too
INPUTS = "--inputs"  # likewise, but only write the input files of the code


def load(place: str) -> Any:
    """The function that FILE.py:NAME names."""
    path, _, name = place.rpartition(":")
    sys.path.insert(0, str(Path(path).resolve().parent))  # for modules beside it
    spec = importlib.util.spec_from_file_location(Path(path).stem, path)
    if spec is None or spec.loader is None:
        raise ValueError(f"{path}: is not a Python file")
    module = importlib.util.module_from_spec(spec)
    # Threads of torch that spin while they wait make a foundation model three times slower on
    # shared cores. OpenMP reads this on import; programs that are started later do not get it.
    is_chosen = "OMP_WAIT_POLICY" in os.environ
    os.environ.setdefault("OMP_WAIT_POLICY", "passive")
    try:
        spec.loader.exec_module(module)
    finally:
        if not is_chosen:
            os.environ.pop("OMP_WAIT_POLICY", None)
    return getattr(module, name)


def calculate(atoms: Atoms, calculator: Any) -> Atoms:
    """A copy of the structure with its results; raises RuntimeError if they have not converged."""
    _check_k_points(calculator)
    atoms.calc, results = calculator, {}
    # the stress comes first: some calculators run again for each property that was not asked for
    if "stress" in getattr(calculator, "implemented_properties", ()) and atoms.pbc.all():
        with suppress(NotImplementedError, AttributeError):  # its settings may give none
            results["stress"] = atoms.get_stress()
    results["forces"], results["energy"] = atoms.get_forces(), atoms.get_potential_energy()
    if "free_energy" in calculator.results:  # forces are its derivatives
        results["free_energy"] = calculator.results["free_energy"]
    if atoms.get_initial_magnetic_moments().any():
        results |= _moments(calculator)
    converged = getattr(calculator, "converged", True)
    if not (converged() if callable(converged) else converged in (True, None)):
        raise RuntimeError("the calculation has not converged")
    labelled = atoms.copy()
    labelled.calc = SinglePointCalculator(labelled, **results)
    return labelled


def _moments(calculator: Any) -> dict[str, Any]:
    """The magnetic moments that a calculation has found, of the atoms or else of the cell."""
    known = {name: calculator.results.get(name) for name in ("magmoms", "magmom")}
    if np.any(known["magmom"]) and not np.any(known["magmoms"]):  # VASP without LORBIT
        del known["magmoms"]
    return {name: values for name, values in known.items() if values is not None}


def _check_k_points(calculator: Any) -> None:
    """Raise ValueError if VASP would take a list of k-points as Cartesian."""
    given = getattr(calculator, "input_params", {})
    if np.ndim(given.get("kpts", ())) == 2 and given.get("reciprocal") is False:
        raise ValueError(
            "the k-points are in units of the reciprocal vectors; give reciprocal=True"
        )


def main(place: str, source: str = "", target: str = "") -> None:
    """Calculate the structure of one file, and write it with its results into another.

    Without files, the function is only loaded.
    """
    if source in (SERVE, SERVE_AHEAD):
        _serve(place, source == SERVE_AHEAD)
        return
    function = load(place)
    if source == INPUTS:
        for folder in sys.stdin.read().split("\0"):
            os.chdir(folder)
            _write_inputs(function)
    elif source:
        _calculate_file(function, source, target)


def _serve(place: str, looks_ahead: bool) -> None:
    """Calculate in one folder after another, with the function loaded once; end at a failure.

    The standard input has the folders, each ended by a zero byte. One byte answers each result.
    """
    asked, answers = os.dup(0), os.dup(1)
    function = ahead = None
    os.dup2(os.open(os.devnull, os.O_RDONLY), 0)
    while folder := b"".join(iter(lambda: os.read(asked, 1).strip(b"\0"), b"")):
        os.chdir(folder)
        with open("output.txt", "ab") as printed:
            os.dup2(printed.fileno(), 1)
            os.dup2(printed.fileno(), 2)
        function = function or load(place)
        atoms = ase.io.read("input.extxyz")
        calculator = _calculator_for(atoms, function)
        labelled = None
        if looks_ahead and ("torch" in sys.modules or hasattr(calculator, "calculate_many")):
            from quorum_md.models.dft.batches import LabelsAhead

            ahead = ahead or LabelsAhead(partial(_calculator_for, function=function))
            key = Path("input.extxyz").read_bytes()
            labelled = ahead.label(key, atoms, calculator, _read_waiting())
        ase.io.write("unfinished.extxyz", labelled or calculate(atoms, calculator), format="extxyz")
        sys.stdout.flush()
        sys.stderr.flush()
        os.write(answers, b".")


def _read_waiting() -> Iterator[tuple[bytes, Atoms]]:
    """Yield the inputs in the folders beside this one that have not begun, with their bytes."""
    paths = (x for x in Path("..").glob("*/input.extxyz") if not x.with_name("output.txt").exists())
    for path in sorted(paths, key=os.path.getmtime):
        yield path.read_bytes(), ase.io.read(path)


def _calculate_file(function: Any, source: str, target: str) -> None:
    atoms = ase.io.read(source)
    ase.io.write(target, calculate(atoms, _calculator_for(atoms, function)), format="extxyz")


def _write_inputs(function: Any) -> None:
    """Write the input files with which the code of a calculator computes input.extxyz."""
    from ase.calculators import cp2k

    vars(cp2k)["Cp2kShell"] = lambda *_: None  # its calculator would start the program at once
    atoms = ase.io.read("input.extxyz")
    calculator = _calculator_for(atoms, function)
    _check_k_points(calculator)
    properties = ["energy", "forces", *(["stress"] if atoms.pbc.all() else [])]
    if hasattr(calculator, "write_inputfiles"):
        calculator.write_inputfiles(atoms, properties)
    elif hasattr(calculator, "write_input"):
        calculator.write_input(atoms, properties)
    elif isinstance(calculator, cp2k.CP2K):  # it gets its results from a shell, not from the log
        calculator.atoms = atoms
        root = cp2k.parse_input(calculator._generate_input())
        root.add_keyword("GLOBAL", "RUN_TYPE ENERGY_FORCE")
        for table in ("PRINT/FORCES", "SUBSYS/PRINT/CELL", "SUBSYS/PRINT/ATOMIC_COORDINATES"):
            root.get_subsection(f"FORCE_EVAL/{table}").params = "ON"
        Path("cp2k.inp").write_text("\n".join([*root.write(), ""]))
    else:
        raise ValueError(f"{type(calculator).__name__} has no input files")


def _calculator_for(atoms: Atoms, function: Any) -> Any:
    try:
        return function(atoms) if callable(function) else function
    except KeyError as error:
        if error.args[0] in ("kpts", "k_weighted", "k_mesh"):
            cure = "only_meshes = true" if "kpts" in atoms.info else "k_points or k_length_A"
            advice = f"give {cure} in [dft], or --k-points to `quorum verify`"
            raise ValueError(f"atoms.info has no {error}; {advice}") from error
        if error.args[0] in atoms.get_chemical_symbols():
            fact = f"the calculator has no entry for the element {error.args[0]}"
            raise ValueError(f"{fact}; add its pseudopotential or basis to that file") from error
        raise


if __name__ == "__main__":
    sys.path.pop(0)  # modules beside this file have names that others may have
    try:
        main(*sys.argv[1:])
    except Exception as error:  # noqa: BLE001 - whatever is wrong is the reason
        sys.exit(f"{type(error).__name__}: {error}")
