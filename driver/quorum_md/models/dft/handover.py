"""A calculator of this process as files, which the processes that run the calculations load."""

from __future__ import annotations

import inspect
import os
import sys
from functools import partial
from typing import Any

from ...errors import QuorumError
from .inputs import ELECTRONIC_TEMPERATURE

SCRIPT = "quorum_calculator.py"
_PICKLE = "quorum_calculator.pkl"
_TEXT = '''"""Loads the calculator that quorum_md.phase_diagram was last given."""

import contextlib
import pickle
import sys
from pathlib import Path

METHOD_NAME = {name!r}
INFO_KEYS = {keys!r}  # of atoms.info, that the calculator reads

with open(Path(__file__).with_name({pickle!r}), "rb") as stream:
    working_folder, import_paths = pickle.load(stream)
    sys.path += import_paths
    with contextlib.chdir(working_folder if Path(working_folder).is_dir() else "."):
        given = pickle.load(stream){call_once}


def calculator(atoms):
    return given{call_each}
'''


def write_calculator(calculator: Any) -> dict[str, bytes]:
    """Return the files by name with which "`SCRIPT`:calculator" gives a calculator.

    Args:
        calculator: an ASE calculator; a function that makes one, which is called once in each
            process; or a function of the atoms, which is called for each structure.

    Raises:
        QuorumError: it is none of these, or cannot be pickled.
    """
    import cloudpickle  # unlike pickle, it takes classes and functions of a notebook

    is_ready = hasattr(calculator, "get_potential_energy") and not isinstance(calculator, type)
    maker = calculator.func if isinstance(calculator, partial) else calculator
    name = getattr(maker, "__name__", type(maker).__name__)
    if not (is_ready or callable(calculator)) or hasattr(calculator, "positions"):
        raise QuorumError(
            f"calculator: got {name}, expected an ASE calculator or a function that returns one; "
            "give the name or file of a model as `model`"
        )
    try:
        pickled = cloudpickle.dumps(calculator)
    except Exception as error:  # each library has exceptions of its own
        raise QuorumError(
            f"calculator: {name} cannot be passed to another process ({str(error):.100}); give a "
            "function that makes it, as in calculator=lambda: EMT()"
        ) from error
    call = "" if is_ready else _choose_call(calculator, isinstance(maker, type))
    script = _TEXT.format(
        name=name if name.isidentifier() else "the calculator",
        keys=[key for key in (ELECTRONIC_TEMPERATURE,) if key.encode() in pickled],
        pickle=_PICKLE,
        call_once="" if is_ready or call else "()",
        call_each=call,
    )
    places = cloudpickle.dumps((os.getcwd(), [*map(os.path.abspath, sys.path)]))
    return {_PICKLE: places + pickled, SCRIPT: script.encode()}


def _choose_call(function: Any, is_class: bool) -> str:
    """Return the arguments with which a function gets each structure; "" if it takes none."""
    signature = inspect.signature(function)
    named = signature.parameters.get("atoms")
    if named and named.kind is not named.POSITIONAL_ONLY and not is_class:
        return "(atoms=atoms)"
    try:
        signature.bind()
    except TypeError:
        return "(atoms)"
    return ""
