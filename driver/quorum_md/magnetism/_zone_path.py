"""A path through the Brillouin zone, between the special points that ASE names."""

from __future__ import annotations

from contextlib import suppress
from itertools import pairwise
from typing import Any, NamedTuple

import numpy as np

from ..arrays import Array
from ..errors import QuorumError

_ROUNDED = 3e-3  # ASE's tolerance for a cell with three decimals


class ZonePath(NamedTuple):
    """Wave vectors (Q, 3), their distances (Q,) along the path, and its named points."""

    waves_per_A: Array
    distances_per_A: Array
    points: tuple[tuple[str, int], ...]  # name, and place among the wave vectors


def zone_path(vectors_A: Array, names: str | None, n_points: int) -> ZonePath:
    """A path of about `n_points` for a lattice (d, 3), such as "GXM,GR"; by default the usual one.

    Raises:
        QuorumError: the lattice has no point of such a name, or a part has fewer than two points.
    """
    from ase.dft.kpoints import parse_path_string

    paths = _find_usual_paths(vectors_A)
    typed = paths[0].path if names is None else names.upper().replace("Γ", "G").replace("|", ",")
    parts = parse_path_string("".join(x for x in typed if x not in " -–"))
    wanted = {name for part in parts for name in part}
    usual = next((x for x in paths if wanted <= {*x.special_points}), paths[0])
    d = len(vectors_A)
    reciprocal = 2 * np.pi * np.linalg.pinv(vectors_A).T
    known = {name: place[:d] @ reciprocal for name, place in usual.special_points.items()}
    if any(
        len(part) < 2 or {*part} - {*known} or any(a == b for a, b in pairwise(part))
        for part in parts
    ):
        raise QuorumError(
            f'--path: got "{names}", expected a sequence of the points {" ".join(sorted(known))}; '
            f"the usual one is {usual.path}"
        )
    whole = sum(np.linalg.norm(known[b] - known[a]) for part in parts for a, b in pairwise(part))
    waves, distances, points = list[Array](), list[float](), list[tuple[str, int]]()
    for part in parts:
        points.append((part[0], len(waves)))
        waves.append(known[part[0]])
        distances.append(distances[-1] if distances else 0.0)
        for a, b in pairwise(part):
            length = float(np.linalg.norm(known[b] - known[a]))
            steps = np.linspace(0, 1, max(2, round(n_points * length / whole)) + 1)[1:]
            waves += list(known[a] + np.outer(steps, known[b] - known[a]))
            distances += list(distances[-1] + steps * length)
            points.append((b, len(waves) - 1))
    return ZonePath(np.array(waves), np.array(distances), tuple(points))


def _find_usual_paths(vectors_A: Array) -> list[Any]:
    """ASE's paths for a lattice (d, 3): with the symmetry that rounding hides, and as it is."""
    from ase.cell import Cell

    d = len(vectors_A)
    upright = np.zeros((3, 3))
    upright[:d, :d] = np.linalg.cholesky(vectors_A @ vectors_A.T)  # ASE wants a layer in x and y
    paths = []
    with suppress(RuntimeError, ValueError):  # ASE may fail at the border between two lattices
        paths.append(Cell(upright).bandpath(npoints=0, eps=_ROUNDED))
    try:
        paths.append(Cell(upright).bandpath(npoints=0))
    except (RuntimeError, ValueError):
        if not paths:
            raise
    return paths
