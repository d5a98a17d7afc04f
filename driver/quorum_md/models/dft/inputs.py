"""The input of DFT: atoms and cell with their magnetic moments, charges and k-points."""

from __future__ import annotations

import hashlib
import math
from collections.abc import Sequence
from typing import Any

import numpy as np
from ase import Atoms

from ...base.arrays import Array
from ...structures.labels import digest_of

MOMENTS = "initial_magmoms"
STATED = (MOMENTS, "initial_charges")  # arrays of ASE that DFT codes read
# Keys in `info`. Points are in units of the reciprocal vectors.
K_POINTS = "kpts"  # (n, 3) all points
K_WEIGHTED = "k_weighted"  # (m, 4) one of each pair ±k, and its weight
K_MESH = "k_mesh"  # (3,) the mesh with Γ that has just these points, if there is one
USED_K_POINTS = "dft_k_points"  # of a result: its mesh or the number of its points, as text
ELECTRONIC_TEMPERATURE = "electronic_temperature_K"  # for Fermi–Dirac occupations
RELAX_AT = "relax_at_GPa"  # asks a job for the relaxed crystal, in place of a single point
PURPOSE = "purpose"  # one of the following, for a calculation that is not made for the fits
STATIC = "static"
VERIFICATION = "verification"
FINER_MESH = "finer_mesh"
MESH_REFINEMENT = 1.5  # least factor on the k-points along each edge, in a finer mesh


def stated(atoms: Atoms) -> dict[str, Array]:
    """The initial magnetic moments and charges of a structure, unless all of them are 0."""
    return {name: atoms.arrays[name] for name in STATED if np.any(atoms.arrays.get(name, 0))}


def bare(atoms: Atoms, **info: Any) -> Atoms:
    """A copy with nothing but elements, positions, cell, moments and charges, and this `info`."""
    copy = Atoms(atoms.numbers, atoms.positions, cell=atoms.cell, pbc=atoms.pbc, info=info)
    for name, values in stated(atoms).items():
        copy.set_array(name, values, float)
    return copy


def name_of(atoms: Atoms) -> str:
    """Name of the calculation of a structure, and of its folder."""
    digest = digest_of(atoms)
    for name, values in stated(atoms).items():
        numbers = (np.rint(1e3 * values) + 0.0).tobytes()
        digest = hashlib.sha256(f"{digest}{name}".encode() + numbers).hexdigest()[: len(digest)]
    if RELAX_AT in atoms.info:
        return f"c{digest}-{atoms.info[RELAX_AT]:g}GPa"
    return f"c{digest}-k" if atoms.info.get(PURPOSE) == FINER_MESH else f"c{digest}"


def mesh_of(points: Array) -> tuple[int, ...] | None:
    """The mesh with Γ that consists of these k-points (n, 3); None if they are no such mesh."""
    mesh = np.array([len(np.unique(np.round(column % 1, 6) % 1)) for column in points.T])
    steps = points * mesh
    is_mesh = mesh.prod() == len(points) and np.allclose(steps, np.rint(steps), atol=1e-5)
    return tuple(mesh.tolist()) if is_mesh else None


def weighted(points: Array, pairs: bool = True) -> Array:
    """K-points (m, 4) with weights whose sum is 1; with `pairs`, k stands for −k too."""
    counts: dict[tuple[float, ...], list[float]] = {}
    for point in points:
        own, other = (tuple(np.round(sign * point % 1, 6) % 1) for sign in (1, -1))
        counts.setdefault(min(own, other) if pairs else own, [*point, 0.0])[3] += 1 / len(points)
    return np.array([*counts.values()])


def for_dft(atoms: Atoms) -> Atoms:
    """The structure as DFT gets it, with its k-points in all forms that codes take."""
    given = bare(atoms, **without_k_points(atoms.info))
    if K_POINTS in atoms.info:
        points = np.reshape(atoms.info[K_POINTS], (-1, 3))
        is_collinear = atoms.get_initial_magnetic_moments().ndim == 1  # else k and −k differ
        given.info |= {K_POINTS: points, K_WEIGHTED: weighted(points, is_collinear)}
        if mesh := mesh_of(points):
            given.info[K_MESH] = np.array(mesh)
    return given


def without_k_points(info: dict[str, Any]) -> dict[str, Any]:
    """A copy of `info` without k-points."""
    return {key: x for key, x in info.items() if key not in (K_POINTS, K_WEIGHTED, K_MESH)}


def with_mesh(atoms: Atoms, mesh: Sequence[int]) -> Atoms:
    """A structure as DFT gets it, with the k-points of a mesh that has Γ."""
    if mesh:
        points = np.array([*np.ndindex(*mesh)]) / mesh
        atoms.info[K_POINTS] = points - np.round(points - 1e-6)
    return for_dft(atoms)


def mesh_for_length(cell: Atoms, length_A: float) -> list[int]:
    """Return the smallest mesh whose products with the widths of a cell reach a length."""
    counts = length_A * np.linalg.norm(cell.cell.reciprocal(), axis=1)
    return [math.ceil(count - 1e-6) for count in counts]


def refine_mesh(atoms: Atoms) -> Atoms:
    """Return a copy of a structure that has k-points, on a mesh with over three times as many."""
    points = np.reshape(atoms.info[K_POINTS], (-1, 3))
    if mesh := mesh_of(points):
        finer = [math.ceil(MESH_REFINEMENT * count) for count in mesh]
    else:
        length_A = (len(points) * atoms.get_volume()) ** (1 / 3)
        finer = mesh_for_length(atoms, MESH_REFINEMENT * length_A)
    return with_mesh(bare(atoms, **atoms.info | {PURPOSE: FINER_MESH}), finer)


def describe_k_points(atoms: Atoms) -> dict[str, str]:
    """Return the entry `USED_K_POINTS` for the result of an input, if that has k-points."""
    if K_POINTS not in atoms.info:
        return {}
    points = np.reshape(atoms.info[K_POINTS], (-1, 3))
    mesh = mesh_of(points)
    return {USED_K_POINTS: "x".join(map(str, mesh)) if mesh else f"{len(points)} points"}
