"""Names of observables: which ones exist, and a check of a name that needs no run."""

import difflib
from collections.abc import Iterable
from typing import Any

import numpy as np

from ..base.electric import names_model
from ..base.tables import PathLike
from ..errors import QuorumError
from ..observables import MOVING, RECIPES, list_options, parse, resolve
from ..observables.unit_cell import structure_in
from ..runs.fluctuations import FLUCTUATIONS, fluctuation_named
from ..runs.run import Run
from ..structures.frames import Frames
from .trajectories import OF_RUN, needs_positions

_LEAST_LIKENESS = 0.7  # of a name that is suggested; among so many, a remote one is always found


def check_known(name: str, run: Run) -> None:
    """Raise `QuorumError`, with all that can be averaged, unless a run has such a column."""
    table = run.table
    if run.fluctuation(name):
        return
    try:
        run.expand(name)
    except QuorumError:
        if table.has(name.rpartition("[")[0]):  # only the index is wrong
            raise
        columns = [column.name for column in table.columns]
        problem = _unknown(name, columns, table.how_to_add.format("it"))
        raise QuorumError(f"{table.path}: {problem}") from None


def _unknown(name: str, columns: Iterable[str], how_to_add: str = "") -> str:
    """The message for a name that is no column: all names, and the nearest one."""
    columns, word = [*dict.fromkeys(columns)], name.partition(":")[0]
    problem = f"has no column {name!r}; it has {', '.join(columns)}"
    if word in RECIPES:
        is_column = how_to_add and word in ("volume", "density")
        column = f"{how_to_add}, or " if is_column else ""
        return f"{problem}; {column}give --trajectory to compute it from positions"
    names = {x.lower(): x for x in (*RECIPES, *FLUCTUATIONS, *columns)}
    close = difflib.get_close_matches(word.lower(), names, 1, _LEAST_LIKENESS)
    advice = [f'did you mean "{names[x]}"?' for x in close]
    if how_to_add and not (close and names[close[0]] not in columns):
        advice.insert(0, f"for another column {how_to_add}")
    known = f"observables are {', '.join(FLUCTUATIONS)}, and from positions {', '.join(RECIPES)}"
    return "; ".join([problem, f"{known}, my.py:function", *advice])


def check_observable(
    name: str,
    *,
    columns: Iterable[str] = (),
    unit_cell: PathLike | None = None,
    one_number: bool = False,
) -> str:
    """Check the name and the options of an observable, without a run.

    Args:
        name: as in `averages_of`.
        columns: names of the columns that the run will have.
        unit_cell: a file with the crystal of the run. The observable is tried on it, and it is
            the crystal of "a", "c/a" and the like, unless these name another.
        one_number: refuse an observable that has several numbers for that crystal.

    Returns:
        The name for `averages_of`, with the unit cell where it needs one.

    Raises:
        QuorumError: an unknown name or option, or an observable that the crystal does not have.
    """
    columns = [*columns]
    if name in columns:
        return name
    if fluctuation := fluctuation_named(name):
        if one_number and fluctuation.axes:
            raise QuorumError(f"{name}: has several numbers; choose one, such as bulk_modulus")
        return name
    if not needs_positions(name):
        raise QuorumError(f"the run {_unknown(name, columns)}")
    if names_model(name):
        return name
    recipe, stated = parse(name)
    if names_model(str(stated.get("of"))):  # opening a model takes seconds
        return name
    if unit_cell is not None and "crystal" in list_options(recipe) and not stated:
        name = f"{recipe}:{str(unit_cell)!r}"
    of_run: dict[str, Any] = {key: 1.0 for key in OF_RUN if key in list_options(recipe)}
    _, build, options = resolve((name, of_run | stated))
    if unit_cell is not None and build not in MOVING:
        values = _tried(name, build, options, structure_in(unit_cell))
        if one_number and values.size != 1:
            advice = (
                "such as a, c or c/a" if recipe in ("cell", "unit_cell") else "or other options"
            )
            raise QuorumError(
                f"{name}: has {values.size} numbers; choose an observable of one, {advice}"
            )
    return name


def _tried(name: str, build: Any, options: dict[str, Any], crystal: Frames) -> Any:
    """The value of an observable for one structure."""
    observable = build(crystal, **options)
    values = np.asarray(observable.evaluate(crystal))[0]
    if not np.isfinite(values).all():
        raise QuorumError(f"{name}: {observable.undefined or 'is not finite for the crystal'}")
    return values[0] if observable.committee else values
