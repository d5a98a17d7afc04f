"""The polarisation of a periodic cell.

That of ions is defined only as a change from another structure. Here this is a crystal with a
centre of inversion. A local dipole vanishes in it, and Σ q r changes by Σ q u, with the
displacements u from its sites. So each frame stands alone, and no atom is followed in time.
"""

from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import replace

import numpy as np

from .._physics.electric import E_A2_C_M2
from ..arrays import Array
from ..errors import QuorumError
from ..structures._molecules import whole_molecules
from ..structures.frames import Frames, check_periodic
from ._crystal import Crystal, UnitCells, crystal_named
from ._dipoles import WithCharges, check_neutral, depends_on_images
from .frames import Axis, PerFrame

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
