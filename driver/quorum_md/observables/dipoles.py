"""Dipoles along a trajectory, which must not jump when atoms are wrapped into the cell."""

from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, field, replace
from typing import Any, NamedTuple, TypeVar

import numpy as np
from ase import Atoms

from ..base.arrays import Array
from ..base.electric import CHARGES, DIPOLE, E_A2_C_M2, SHAPES, UNITS, unit_size
from ..errors import QuorumError
from ..neighbours import complete_cells
from ..structures.frames import Frames, check_periodic
from ..structures.molecules import NEUTRAL_E, whole_molecules
from .diffusion import LARGEST_JUMP
from .frames import Axis, PerFrame, Series
from .unit_cell import Crystal, UnitCells, crystal_named, flips

OF_IONS = (
    "ions or endless bonds: atoms are followed from frame to frame, and the dipole is known up to "
    "a constant"
)
_SAME = 1e-3  # part of the quantum by which two dipoles may differ
_T = TypeVar("_T")


class Source(NamedTuple):
    """A request for a dipole or a polarisability: a function of atoms, or the name of one."""

    of: str | Callable[..., Any]
    quantity: str
    crystal: str | None = None  # the unit cell from whose sites the ions of a dipole count


@dataclass(frozen=True)
class WithCharges(PerFrame):
    """A dipole that is a local part plus Σ q r."""

    # for each of some frames, its local part (…, 3) in e Å and its charges (N,) in e
    parts: Callable[[Frames], list[tuple[Array, Array]]] = field(kw_only=True)


class OfCharges:
    """The dipole of the charges that a trajectory has for its atoms."""

    unit = UNITS[DIPOLE]

    def __init__(self) -> None:
        self.__name__ = CHARGES

    def _local_and_charges(self, atoms: Atoms) -> tuple[Array, Array]:
        charges_e = atoms.get_initial_charges()
        if not charges_e.any():
            raise QuorumError(
                "charges: the trajectory has none; write them (q in a dump, initial_charges in "
                "extended XYZ), or give the dipole as my.py:function"
            )
        return np.zeros(3), charges_e


class ChargeDipoles:
    """Σ q r in consecutive frames.

    Neutral molecules are made whole in each frame by itself. From the first frame with ions on,
    atoms are followed, and the dipole changes by Σ q Δs · h with the fractional coordinates s. The
    change of a cell then does not move the arbitrary multiple of the quantum that it began with.
    """

    def __init__(self) -> None:
        self.has_ions = False
        self._last: tuple[Array, Array, Array] | None = None  # positions, cell and charges
        self._start, self._moved = np.zeros(3), np.zeros(3)  # in e Å, and in e times the cell

    def __call__(self, frames: Frames, atoms: Atoms, charges_e: Array) -> Array:
        """The dipole (3,) in e Å of `atoms`, which are the next frame and one of `frames`."""
        step = atoms.info["step"]
        if frames.pbc.any():
            check_neutral(charges_e, step)
        cell = complete_cells(np.where(frames.pbc[:, None], atoms.cell.array, 0.0)[None])[0]
        positions = None if self.has_ions else whole_molecules(atoms, charges_e)
        self.has_ions = positions is None
        if positions is not None or self._last is None:
            self._start = charges_e @ (atoms.positions if positions is None else positions)
        else:
            before, cell_before, charges_before_e = self._last
            if not frames.tracked or (charges_e != charges_before_e).any():
                raise QuorumError(
                    f"dipole: at step {step} ions cannot be followed; dump their id, in a run "
                    "whose charges do not change"
                )
            cell = np.linalg.solve(flips(cell, cell_before), cell)
            jumps = atoms.positions @ np.linalg.inv(cell) - before @ np.linalg.inv(cell_before)
            if not frames.continuous:
                jumps -= np.rint(jumps) * frames.pbc
                if (longest := np.abs(jumps * frames.pbc).max()) > LARGEST_JUMP:
                    raise QuorumError(
                        f"dipole: an ion moves by {longest:.2f} of the cell before step {step}: "
                        "its path is not known; write frames more often, or unwrapped"
                    )
            self._moved = self._moved + charges_e @ jumps
        self._last = atoms.positions, cell, charges_e
        return np.asarray(self._start + self._moved @ cell)


def check_neutral(charges_e: Array, step: int) -> None:
    """Raise `QuorumError` if the charges of a periodic cell do not add up to zero."""
    if abs(total := charges_e.sum()) > NEUTRAL_E * len(charges_e) ** 0.5:
        raise QuorumError(
            f"dipole: the charges add up to {total:.4g} e at step {step}, expected a neutral "
            "cell; dump all atoms"
        )


def with_charges(function: Any) -> PerFrame:
    """The observable of a dipole that has a local part and charges, see `FileOutput`."""
    of_charges = ChargeDipoles()

    @_once
    def parts(frames: Frames) -> list[tuple[Array, Array]]:
        return [function._local_and_charges(frames.atoms(row)) for row in range(len(frames))]

    def evaluate(frames: Frames) -> Array:
        dipoles = []
        for row, (local, charges_e) in enumerate(parts(frames)):
            dipoles.append(local + of_charges(frames, frames.atoms(row), charges_e))
        return np.stack(dipoles)

    def finish(series: Series) -> Series:
        return replace(series, notes=(*series.notes, OF_IONS)) if of_charges.has_ions else series

    committee = getattr(function, "committee", None)
    return WithCharges(evaluate, function.unit, (), (), committee, finish, parts=parts)


def checked(observable: PerFrame, name: str, quantity: str, first: Frames) -> PerFrame:
    """A dipole or a polarisability in its unit of `UNITS`.

    Its evaluation raises `QuorumError` for another shape, and for a dipole that jumps.
    """
    size, shape = unit_size(quantity, observable.unit, name), SHAPES[quantity]
    notes = observable.notes
    if not observable.unit:
        notes += (f"{name} states no unit: it is taken to be in {UNITS[quantity]}",)
    if first.group:
        notes += (f"the trajectory lacks some atoms: the {quantity} is that of the others alone",)
    may_jump = quantity == DIPOLE and observable.finish is None

    def evaluate(frames: Frames) -> Array:
        values = np.asarray(observable.evaluate(frames), dtype=float) * size
        kept = values.shape[: 2 if observable.committee else 1]
        if (found := values[(0,) * len(kept)].size) != np.prod(shape):
            raise QuorumError(
                f"{name}: gives {found} numbers, expected {np.prod(shape)} of a {quantity}"
            )
        if may_jump:
            _refuse_jumps(lambda x: size * observable.evaluate(x), frames, name)
        return values.reshape(*kept, *shape)

    return replace(observable, evaluate=evaluate, unit=UNITS[quantity], notes=notes)


def shared(observable: PerFrame) -> PerFrame:
    """An observable that several others can ask for the same frames, at the cost of one."""
    return replace(observable, evaluate=_once(observable.evaluate))


def _once(function: Callable[[Frames], _T]) -> Callable[[Frames], _T]:
    """A function that remembers its result for the latest frames."""
    last: tuple[Frames, _T] | None = None

    def remembered(frames: Frames) -> _T:
        nonlocal last
        if last is None or last[0] is not frames:
            last = frames, function(frames)
        return last[1]

    return remembered


def depends_on_images(dipole: PerFrame, frames: Frames) -> bool:
    """True if atoms may have been wrapped, and the dipole changes with the choice of their images.

    An atom that was wrapped before the first frame causes no jump, but it shifts every value.
    """
    if frames.continuous:
        return False
    first = frames.part(slice(1))
    cell = first.cells[0] * first.pbc[:, None]
    images = np.random.default_rng(0).integers(-1, 2, first.positions.shape)
    images[0, :, 0] = np.arange(images.shape[1]) == 0  # one atom alone, whose charge cannot cancel
    moved = replace(first, positions=first.positions + images @ cell)
    change = np.abs(dipole.evaluate(first) - dipole.evaluate(moved)).max()
    return bool(change > _SAME * np.linalg.norm(cell, axis=1).max())


def _refuse_jumps(evaluate: Callable[[Frames], Array], frames: Frames, name: str) -> None:
    """Raise `QuorumError` if an atom is wrapped in these frames, and this changes the dipole."""
    if frames.continuous or not frames.tracked or not frames.pbc.any():
        return
    cells = complete_cells(frames.cells * frames.pbc[:, None])
    wraps = np.rint(np.diff(frames.positions @ np.linalg.inv(cells), axis=0)) * frames.pbc
    rows = np.flatnonzero(wraps.any(axis=(1, 2)))
    for row in rows[:: max(1, len(rows) // 3)]:
        wrapped = frames.part(slice(row + 1, row + 2))
        followed = replace(wrapped, positions=wrapped.positions - wraps[row] @ cells[row + 1])
        change = np.abs(evaluate(wrapped) - evaluate(followed)).max()
        if change > _SAME * np.linalg.norm(cells[row], axis=1).max():
            raise QuorumError(
                f"{name}: jumps by {change:.3g} e Å at step {wrapped.steps[0]}, where an atom is "
                "wrapped into the cell; dump unwrapped positions (xu yu zu)"
            )


# --------------------------------------------------------------------------------------------------
# The polarisation of a periodic cell.
#
# That of ions is defined only as a change from another structure. Here this is a crystal with a
# centre of inversion. A local dipole vanishes in it, and Σ q r changes by Σ q u, with the
# displacements u from its sites. So each frame stands alone, and no atom is followed in time.

UNIT = "C/m²"
_SAME_SITE = 1e-3  # distance in units of the spacing of sites; a file has few digits
_BY_SIZE = "components are sorted by size in each frame, so fluctuations keep them above zero"


def polarisation(dipole: PerFrame, first: Frames, name: str | None, by_size: bool) -> PerFrame:
    """(F, …, 3) polarisations from a dipole in e Å; `name` is that of the crystal."""
    check_periodic(first, "polarisation")
    if name is not None:
        dipole = from_sites(dipole, crystal := crystal_named(name), "polarisation")
        _check_inversion(crystal)
    elif isinstance(dipole, WithCharges):
        dipole = _with_places(dipole, _in_molecules)
    elif depends_on_images(dipole, first):
        raise QuorumError(
            "polarisation: the dipole changes when an atom is wrapped into the cell; dump "
            "unwrapped positions (xu yu zu), or count each atom from its site or molecule"
        )

    def evaluate(frames: Frames) -> Array:
        values = (dipole.evaluate(frames).T * (E_A2_C_M2 / frames.volumes_A3)).T
        return np.sort(np.abs(values))[..., ::-1] if by_size else values

    axis = Axis("component", "", ("largest", "middle", "smallest") if by_size else ("x", "y", "z"))
    notes = (*dipole.notes, _BY_SIZE) if by_size else dipole.notes
    return PerFrame(evaluate, UNIT, (axis,), notes, dipole.committee, undefined=dipole.undefined)


def from_sites(dipole: PerFrame, crystal: Crystal, user: str) -> PerFrame:
    """A dipole whose ions count from the sites of a crystal, and so has one zero in all runs.

    `user` is the name of the observable in an error.
    """
    if not isinstance(dipole, WithCharges):
        raise QuorumError(
            f"{user}: crystal= needs charges, or a model with formal charges; leave it out, as "
            "this dipole has its own zero"
        )
    cells_of = UnitCells(crystal)

    def places(frames: Frames, _: Sequence[Array]) -> Iterable[Array]:
        pairs = zip(frames.positions, cells_of(frames), strict=True)
        return (_displacements(positions, crystal, cell) for positions, cell in pairs)

    text = f"not all atoms are near the sites of {crystal.name}; give the unit cell of this crystal"
    return replace(_with_places(dipole, places), undefined=text)


def _with_places(
    dipole: WithCharges, places: Callable[[Frames, Sequence[Array]], Iterable[Array]]
) -> PerFrame:
    """The dipole with the charges of each frame at the `places` (N, 3) in Å."""

    def evaluate(frames: Frames) -> Array:
        local, charges_e = zip(*dipole.parts(frames), strict=True)
        for own_e, step in zip(charges_e, frames.steps, strict=True):
            check_neutral(own_e, step)
        parts = zip(local, charges_e, places(frames, charges_e), strict=True)
        return np.stack([own + own_e @ places_A for own, own_e, places_A in parts])

    return PerFrame(evaluate, dipole.unit, (), dipole.notes, dipole.committee)


def _in_molecules(frames: Frames, charges_e: Sequence[Array]) -> Iterator[Array]:
    for row, own_e in enumerate(charges_e):
        if (positions := whole_molecules(frames.atoms(row), own_e)) is None:
            raise QuorumError(
                f"polarisation: step {frames.steps[row]} has ions or endless bonds, which need a "
                "zero; add crystal=FILE, with the unit cell of the phase that is not polar"
            )
        yield positions


def _displacements(positions: Array, crystal: Crystal, cell: Array) -> Array:
    """(N, 3) displacements in Å from the sites of a unit cell; NaN if that is."""
    if np.isnan(cell).any():
        return positions * np.nan
    return crystal.displacements(positions @ np.linalg.inv(cell)) @ cell


def _check_inversion(crystal: Crystal) -> None:
    """Raise `QuorumError` if a crystal has no centre of inversion."""
    sites, elements = crystal.fractions, np.array(crystal.elements)
    alike = elements[:, None] == elements
    for twice_the_centre in sites[0] + sites[alike[0]]:
        gaps = sites[:, None] + sites - twice_the_centre
        distances = np.linalg.norm((gaps - np.rint(gaps)) @ crystal.cell, axis=2)
        if (alike & (distances < _SAME_SITE)).any(axis=1).all():
            return
    raise QuorumError(
        f"polarisation: {crystal.name} has no centre of inversion, expected the phase that is not "
        "polar; move its atoms to the middle between two opposite domains"
    )
