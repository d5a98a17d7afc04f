"""The diagram of a tuned model, by a new run of `quorum phases`."""

import os
from collections.abc import Callable, Sequence
from dataclasses import replace
from pathlib import Path

import numpy as np

from .._io.files import CONTINUE, STOPPED, write_atomically, writing
from ..diagram import Transition
from ..errors import QuorumError
from ..lammps._running import first_error
from ..phases._inner import (
    OUTPUT,
    FittedDiagram,
    OutputTable,
    add_found_phases,
    read_finished_search,
    read_fitted_diagram,
    run_as_child,
    text_of,
)
from ._responses import Response

_MARGIN = 0.25  # least distance of a target from the ends of the new range, in its width


def confirmed(
    diagram: FittedDiagram,
    responses: Sequence[Response],
    model: Path,
    path: Path,
    ranks: int,
    tell: Callable[[str], None],
) -> list[Transition]:
    """Run a diagram again with another model, by the run file `path`; returns these transitions.

    Raises:
        QuorumError: the run fails, or lacks one of them.
        KeyboardInterrupt: it was stopped.
    """
    with writing(path.parent, CONTINUE):
        path.parent.mkdir(exist_ok=True)
    write_atomically(path, _write_run_file(diagram, responses, model, path.parent))
    code = run_as_child(path, ranks, tell)
    if code == STOPPED:
        raise KeyboardInterrupt
    if code:
        raise QuorumError(f"{path.parent}: {first_error(path.with_name(OUTPUT))}")
    new, found = read_fitted_diagram(str(path)), []
    for response in responses:
        alike = [x for x in new.transitions if _is_same(x, response.transition)]
        if not alike:
            raise QuorumError(
                f"--target {response.name}: the tuned model lacks this transition near "
                f"{response.value:g} {response.before.unit}; see `quorum phases {path} --analyse`, "
                "and ask for a smaller change"
            )
        found.append(alike[np.argmin([abs(x.mean - response.value) for x in alike])])
    return found


def _is_same(new: Transition, old: Transition | None) -> bool:
    assert old is not None
    given = "pressure_GPa" if old.unit == "K" else "temperature_K"
    return (
        (new.kind, {*new.phases}, new.unit) == (old.kind, {*old.phases}, old.unit)
        and bool(np.isclose(getattr(new, given), getattr(old, given)))
        and (old.kind != "transition" or new.fractions == old.fractions)
    )


def _write_run_file(
    diagram: FittedDiagram, responses: Sequence[Response], model: Path, folder: Path
) -> str:
    system = diagram.system
    file = add_found_phases(read_finished_search(system.file.path))
    settings = file.settings
    state = replace(
        settings.state,
        temperatures_K=_moved(system.temperatures_K, responses, "K"),
        pressure_GPa=_moved(system.pressures_GPa, responses, "GPa"),
    )
    potential = replace(
        system.file.settings.potential,
        model=os.path.relpath(model, folder),
        script="",
        units="metal",
    )
    tables = {"potential": potential, "state": state, "goal": settings.goal, "run": settings.run}
    comment = f"{Path(file.path).name} with the tuned model"
    return text_of(comment, tables | {"output": OutputTable("runs")}, settings.phases, file, folder)


def _moved(
    ends: tuple[float, float], responses: Sequence[Response], unit: str
) -> tuple[float, ...]:
    """A range that has moved with the targets of a unit, and has room around each."""
    own = [x for x in responses if x.before.unit == unit]
    if not own:
        return tuple(sorted({*ends}))
    values, margin = np.array([x.value for x in own]), _MARGIN * np.ptp(ends)
    before = np.array([x.before.mean for x in own])
    if unit == "K":
        low, high = np.multiply(ends, np.mean(values / before))
    else:
        low, high = np.add(ends, np.mean(values - before))
    low = min(low, max(values.min() - margin, values.min() / 2 if unit == "K" else -np.inf))
    return float(f"{low:.4g}"), float(f"{max(high, values.max() + margin):.4g}")
