"""The polarisation of a periodic cell.

That of ions is defined only as a change from another structure. Here this is a crystal with a
centre of inversion. A local dipole vanishes in it, and Σ q r changes by Σ q u, with the
displacements u from its sites. So each frame stands alone, and no atom is followed in time.
"""

import numpy as np
from ase import Atoms

from .._electric import E_A2_C_M2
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
    cells_of, undefined = None, ""
    if name is not None:
        if not isinstance(dipole, WithCharges):
            raise QuorumError(
                "polarisation: crystal= needs charges, or a model with formal charges; leave it "
                "out, as this dipole has its own zero"
            )
        cells_of = UnitCells(_with_inversion(crystal_named(name)))
        undefined = (
            f"not all atoms are near the sites of {name}; give the unit cell of this crystal"
        )
    elif not isinstance(dipole, WithCharges) and depends_on_images(dipole, first):
        raise QuorumError(
            "polarisation: the dipole changes when an atom is wrapped into the cell; dump "
            "unwrapped positions (xu yu zu), or count each atom from its site or molecule"
        )

    def dipoles_of(frames: Frames) -> Array:
        if not isinstance(dipole, WithCharges):
            return dipole.evaluate(frames)
        cells = None if cells_of is None else cells_of(frames)
        dipoles = []
        for row, (local, charges_e) in enumerate(dipole.parts(frames)):
            check_neutral(charges_e, frames.steps[row])
            if cells_of is None or cells is None:
                places = _in_molecules(frames.atoms(row), charges_e)
            else:
                places = _from_sites(frames.positions[row], cells_of.crystal, cells[row])
            dipoles.append(local + charges_e @ places)
        return np.stack(dipoles)

    def evaluate(frames: Frames) -> Array:
        values = (dipoles_of(frames).T * (E_A2_C_M2 / frames.volumes_A3)).T
        return np.sort(np.abs(values))[..., ::-1] if by_size else values

    axis = Axis("component", "", ("largest", "middle", "smallest") if by_size else ("x", "y", "z"))
    notes = (*dipole.notes, _BY_SIZE) if by_size else dipole.notes
    return PerFrame(evaluate, UNIT, (axis,), notes, dipole.committee, undefined=undefined)


def _in_molecules(atoms: Atoms, charges_e: Array) -> Array:
    if (positions := whole_molecules(atoms, charges_e)) is None:
        raise QuorumError(
            f"polarisation: step {atoms.info['step']} has ions or endless bonds, which need a "
            "zero; add crystal=FILE, with the unit cell of the phase that is not polar"
        )
    return positions


def _from_sites(positions: Array, crystal: Crystal, cell: Array) -> Array:
    """(N, 3) displacements in Å from the sites of a unit cell; NaN if that is."""
    if np.isnan(cell).any():
        return positions * np.nan
    return crystal.displacements(positions @ np.linalg.inv(cell)) @ cell


def _with_inversion(crystal: Crystal) -> Crystal:
    """The crystal; raises `QuorumError` if it has no centre of inversion."""
    sites, elements = crystal.fractions, np.array(crystal.elements)
    alike = elements[:, None] == elements
    for twice_the_centre in sites[0] + sites[alike[0]]:
        gaps = sites[:, None] + sites - twice_the_centre
        distances = np.linalg.norm((gaps - np.rint(gaps)) @ crystal.cell, axis=2)
        if (alike & (distances < _SAME_SITE)).any(axis=1).all():
            return crystal
    raise QuorumError(
        f"polarisation: {crystal.name} has no centre of inversion, expected the phase that is not "
        "polar; move its atoms to the middle between two opposite domains"
    )
