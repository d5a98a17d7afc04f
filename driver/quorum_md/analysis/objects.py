"""Frames, functions and arrays of Python, in place of the files and names of the command line."""

from __future__ import annotations

import atexit
import shutil
import tempfile
from collections.abc import Callable, Mapping, Sequence
from functools import cache
from pathlib import Path
from typing import Any

import numpy as np
from ase import Atoms
from ase.io import write
from numpy.typing import ArrayLike

from ..base.arrays import Array
from ..base.files import sha256_of
from ..errors import QuorumError

ObservableLike = str | Callable[[Atoms], Any] | ArrayLike
ObservablesLike = ObservableLike | Sequence[ObservableLike] | Mapping[str, ObservableLike]


class NamedFunction(str):
    """The name of an observable that a function of `Atoms` computes."""

    function: Callable[[Atoms], Any]


class NamedArray(str):
    """The name of an observable with a value for each row of a run."""

    values: Array  # (n, …)


def name_observables(observables: ObservablesLike) -> list[str]:
    """Return the names of observables; those of functions and arrays carry them.

    A mapping gives these their names. Raises `QuorumError` for anything else.
    """
    if isinstance(observables, Mapping):
        return [_name(observable, key) for key, observable in observables.items()]
    is_list = isinstance(observables, list | tuple) and not _is_numbers(observables[:1])
    names: list[str] = []
    for observable in observables if is_list else [observables]:  # type: ignore[union-attr]
        word = getattr(observable, "__name__", "").strip("<>")
        stem = f"{word or 'function'}()" if callable(observable) else "array"
        n_before = sum(name.partition(" ")[0] == stem for name in names)
        names.append(_name(observable, f"{stem} {n_before + 1}" if n_before else stem))
    return names


def _is_numbers(items: Sequence[Any]) -> bool:
    return bool(items) and isinstance(items[0], int | float | np.number)


def _name(observable: Any, name: str) -> str:
    if isinstance(observable, str):
        return observable
    if callable(observable):
        of_function = NamedFunction(name)
        of_function.function = observable
        return of_function
    values = np.asarray(observable)
    if values.dtype.kind not in "biuf" or not values.ndim:
        raise QuorumError(
            f"observable: got {observable!r:.60}, expected a name, a function of Atoms, or an "
            "array with a value for each row"
        )
    of_array = NamedArray(name)
    of_array.values = values.astype(float)
    return of_array


def is_frames(source: Any) -> bool:
    """Return whether something is a list of `Atoms`, or a trajectory of ASE."""
    is_sequence = hasattr(source, "__getitem__") and hasattr(source, "__len__")
    return is_sequence and not isinstance(source, str | Mapping) and _begins_with_atoms(source)


def _begins_with_atoms(source: Any) -> bool:
    return len(source) > 0 and isinstance(source[0], Atoms)


@cache
def _make_folder() -> Path:
    folder = tempfile.mkdtemp(prefix="quorum-")
    atexit.register(shutil.rmtree, folder, ignore_errors=True)
    return Path(folder)


def as_file(source: Any) -> Any:
    """Return a list of `Atoms` as extended XYZ that lasts until Python ends; all else as it is.

    So frames get the same checks as any file. Equal frames share one file.
    """
    if not is_frames(source):
        return source
    calculators = [atoms.calc for atoms in source if atoms.calc is not None]
    is_shared = len({*map(id, calculators)}) < len(calculators)  # its results are of one frame
    path = Path(tempfile.mkdtemp(dir=_make_folder()), "list-of-Atoms.extxyz")
    try:
        write(path, [_with_results(x, is_shared) for x in source], format="extxyz")
    except (AttributeError, TypeError, ValueError, KeyError) as error:
        raise QuorumError(
            f"the list of Atoms cannot be written as extended XYZ: {error}"
        ) from error
    kept = _make_folder() / sha256_of(path)[:8]
    shutil.rmtree(kept, ignore_errors=True)
    return path.parent.rename(kept) / path.name


def _with_results(atoms: Atoms, is_shared: bool) -> Atoms:
    """Return a copy without a calculator, whose `info` has the energies that this has computed."""
    copy = atoms.copy()
    if atoms.calc is not None and not is_shared and not atoms.calc.check_state(atoms):
        results = atoms.calc.results
        copy.info |= {key: results[key] for key in results if key.startswith("energy")}
    return copy
