"""Lengths and angles of the unit cell of a crystal, whose box holds many of them."""

from collections.abc import Callable, Sequence
from typing import Annotated

import numpy as np

from .._messages.checks import expect
from .._messages.reasons import Problem
from ..arrays import Array
from ..errors import QuorumError
from ..structures.frames import Frames, check_periodic
from ._crystal import CUBIC, Crystal, UnitCells, crystal_named, flips, lattice_or_file
from .frames import Axis, PerFrame

CrystalName = Annotated[str, lattice_or_file]
UNITS = {
    **dict.fromkeys(("a", "b", "c"), "Å"),
    **dict.fromkeys(("alpha", "beta", "gamma"), "degrees"),
    **dict.fromkeys(("b/a", "c/a"), ""),
}
_KEPT = (
    "the barostat keeps the shape of the box, so ratios and angles are those of the input; free "
    "them with aniso or tri (LAMMPS), or <barostat mode='flexible'> (i-PI)"
)


def lengths_and_angles(cells: Array) -> Array:
    """a, b, c and α, β, γ in degrees (F, 6) of cells (F, 3, 3)."""
    lengths = np.linalg.norm(cells, axis=2)
    directions = cells / lengths[..., None]
    cosines = (directions[:, [1, 0, 0]] * directions[:, [2, 2, 1]]).sum(axis=2)
    return np.hstack([lengths, np.degrees(np.arccos(cosines))])


def parameter_axis(names: Sequence[str]) -> Axis:
    """The axis of some parameters of a cell, each with its unit."""
    return Axis("parameter", "", tuple(names), tuple(UNITS[name] for name in names))


def unit_cell(
    first: Frames, crystal: CrystalName | None = None, *, repeat: int | Sequence[int] | None = None
) -> PerFrame:
    """a, b, c in Å, α, β, γ in degrees, b/a and c/a of the unit cell of a crystal: (F, 8).

    Args:
        crystal: a file with the unit cell, or a lattice: sc, bcc, fcc, diamond, rocksalt,
            zincblende, hcp or wurtzite. The cell is found in the box, and every frame is compared
            with it.
        repeat: numbers of unit cells along the vectors of the box, in place of a crystal; nothing
            is compared.
    """
    return _parameters(first, "unit_cell", crystal, repeat)


def parameter(name: str) -> Callable[..., PerFrame]:
    """The recipe for one of the numbers of `unit_cell`."""

    def recipe(
        first: Frames,
        crystal: CrystalName | None = None,
        *,
        repeat: int | Sequence[int] | None = None,
    ) -> PerFrame:
        return _parameters(first, name, crystal, repeat)

    recipe.__doc__ = f"{name} of `unit_cell`, as a single number."
    return recipe


def _parameters(
    first: Frames, name: str, crystal: str | None, repeat: int | Sequence[int] | None
) -> PerFrame:
    """All numbers of `UNITS`, or the one that is named."""
    check_periodic(first, name)
    if (crystal is None) == (repeat is None):
        raise QuorumError(
            f"{name}: expected the crystal or its repeats; write {name}:hcp, {name}:cell.xyz with "
            f"a file of the unit cell, or {name}:repeat=(4,4,3)"
        )
    if crystal is None:
        cells_of, undefined = _divided(first, repeats_of(repeat)), ""
    else:
        known = crystal_named(crystal)
        cells_of = UnitCells(known)
        undefined = not_this_crystal(known, f"{name}:repeat=(NA,NB,NC)")
    columns = [*UNITS].index(name) if name in UNITS else slice(None)

    def evaluate(frames: Frames) -> Array:
        values = lengths_and_angles(cells_of(frames))
        values = np.hstack([values, values[:, 1:3] / values[:, :1]])
        return values[:, columns].round(11)  # an angle that is fixed has no noise

    axes = () if name in UNITS else (parameter_axis([*UNITS]),)
    notes = (_KEPT,) if crystal not in CUBIC and _keeps_shape(first) else ()
    unit = UNITS.get(name, "Å, degrees") or "1"
    return PerFrame(evaluate, unit, axes, notes, undefined=undefined)


def _keeps_shape(frames: Frames) -> bool:
    """True if the box changes its volume, but not its shape."""
    edges_A = np.cbrt(frames.volumes_A3)
    shapes = frames.cells / edges_A[:, None, None]
    return bool(np.ptp(shapes, axis=0).max() < 0.02 * np.ptp(edges_A) / edges_A[0])


def not_this_crystal(crystal: Crystal, unchecked: str) -> str:
    """The sentence for frames in which a crystal was not found; `unchecked` is the way around."""
    return Problem(
        f"the atoms do not form the crystal {crystal.name}",
        "if they have not melted, name their lattice or a file with their unit cell, or count the "
        f"cells yourself ({unchecked})",
    )


def repeats_of(repeat: int | Sequence[int] | None) -> Array:
    """(3,) numbers of unit cells along the vectors of a box."""
    numbers = np.asarray(repeat)
    expect(numbers.size in (1, 3) and numbers.min() > 0, "repeat", repeat, "1 or 3 numbers")
    return np.broadcast_to(numbers, 3).astype(float)


def _divided(first: Frames, repeats: Array) -> Callable[[Frames], Array]:
    """A function for the unit cells of frames, whose first box is a plain repeat of the cell."""

    def cells_of(frames: Frames) -> Array:
        boxes = np.linalg.solve(flips(frames.cells, first.cells[0]), frames.cells)
        return boxes / repeats[:, None]

    return cells_of
