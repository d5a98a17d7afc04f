"""The magnetic state of a result. One potential cannot describe cells in different states."""

from __future__ import annotations

from collections.abc import Sequence

import numpy as np
from ase import Atoms

from ...base.arrays import Array
from .inputs import MOMENTS, stated

RESULTS = ("magmoms", "magmom")  # of the atoms, and of the cell, in Bohr magnetons
_OTHER_COLUMNS = (*RESULTS, "initial_magmom", "magnetic_moments")
_NONE = 0.05  # a cell whose moments are all smaller is not magnetic
_MAGNETIC = 0.25  # least usual moment of a magnetic site, over the largest; the others are induced
# least moment of an atom, and least mean of its kind of site, over the usual moment
_LEAST_OF_ATOM, _LEAST_OF_SITES = 0.2, 0.5


def read_initial_moments(cell: Atoms) -> Array:
    """Return the initial moments in the file of a crystal, or the final ones in an output."""
    columns = cell.arrays | (cell.calc.results if cell.calc else {})
    others = [x for key, x in columns.items() if key.lower() in _OTHER_COLUMNS and np.ndim(x)]
    is_output = others and not cell.has(MOMENTS)
    return np.array(others[0] if is_output else cell.get_initial_magnetic_moments(), float)


def moments_of(atoms: Atoms) -> Array | None:
    """Each atom's moment along its initial one; None if a result or its input does not tell it.

    A state with all moments reversed is the same state. If only the moment of the cell is known,
    the atoms share it as they share the initial one.
    """
    initial, results = stated(atoms).get(MOMENTS), atoms.calc.results
    if initial is None:
        return None
    initial = initial.reshape(len(atoms), -1)
    sizes, total = np.linalg.norm(initial, axis=1), np.linalg.norm(initial.sum(axis=0))
    if np.size(results.get("magmoms", ())) == initial.size:
        products = (np.reshape(results["magmoms"], initial.shape) * initial).sum(axis=1)
        return np.asarray(np.copysign(1, products.sum()) * products / np.maximum(sizes, 1e-12))
    if "magmom" in results and total > _NONE:
        return np.asarray(sizes * np.linalg.norm(results["magmom"]) / total)
    return None


def is_magnetic(result: Atoms) -> bool:
    """Return whether a result has initial magnetic moments, or DFT has found some."""
    found = result.calc.results.get("magmoms", 0.0) if result.calc else 0.0
    return MOMENTS in stated(result) or bool(np.abs(found).max() > _NONE)


def _sites(atoms: Atoms) -> list[tuple[int, float]]:
    """Kind of each atom's site: its element, and the size of its initial moment."""
    sizes = np.linalg.norm(atoms.arrays[MOMENTS].reshape(len(atoms), -1), axis=1)
    return [*zip(atoms.numbers.tolist(), sizes.round(3).tolist(), strict=True)]


def other_state(atoms: Atoms, kept: Sequence[Atoms]) -> str:
    """The reason why a result is not in the magnetic state of its input; "" if it is.

    Initial moments are only a guess of the size. The usual size is the median in `kept` results.
    """
    moments = moments_of(atoms)
    if moments is None:
        return ""
    if (largest := np.abs(moments).max()) < _NONE:
        return (
            f"the magnetic moments have collapsed to {largest:.2f} μB; turn spin on, or remove "
            f"{MOMENTS} if the crystal is not magnetic"
        )
    known: dict[tuple[int, float], list[float]] = {}
    for other in kept:
        if (values := moments_of(other)) is not None:
            for site, value in zip(_sites(other), values, strict=True):
                known.setdefault(site, []).append(value)
    sites = _sites(atoms)
    own = {site: np.array([x == site for x in sites]) for site in set(sites)}
    usual = {x: np.median(known.get(x, np.abs(moments[rows]))) for x, rows in own.items()}
    for site, rows in sorted(own.items()):
        if usual[site] < _MAGNETIC * max(usual.values()):
            continue
        atom = int(np.flatnonzero(rows)[moments[rows].argmin()])
        least, mean = moments[atom] / usual[site], moments[rows].mean() / usual[site]
        if least < _LEAST_OF_ATOM or mean < _LEAST_OF_SITES:
            change = "flipped" if least < -_LEAST_OF_ATOM else "collapsed"
            return (
                f"the magnetic moment of atom {atom} has {change}: {moments[atom]:.2f} μB along "
                f"its initial one, where {usual[site]:.2f} is usual"
            )
    return ""
