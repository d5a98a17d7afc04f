"""Magnon energies and the spin stiffness of a committee."""

from __future__ import annotations

from contextlib import suppress
from dataclasses import dataclass
from itertools import pairwise
from typing import TYPE_CHECKING, Any, NamedTuple

import numpy as np

from ..averages.origin import Origin
from ..averages.result import Result, from_members
from ..base import checks
from ..base.arrays import Array
from ..base.checks import at_most, expect
from ..base.reasons import Reason, verdict_of
from ..errors import QuorumError, progress
from ..migrations.pickles import Restorable
from ..structures.symmetry import is_disordered, symmetry_of
from ..units import EV_A_PJ_M
from . import magnon_verdict as verdict
from .couplings import Couplings, average_members, symmetrised, with_easy_axis
from .ground_state import (
    along_easy_axis,
    collinear_order,
    doubled,
    primitive,
    relaxed,
    spiral_gain_eV,
)
from .moments import Moments, has_moments, with_moments
from .spin_waves import SpinWaves
from .spins import directions
from .stiffness import LongWaves, extended_axes

if TYPE_CHECKING:
    from ase import Atoms


# --------------------------------------------------------------------------------------------------
# A path through the Brillouin zone, between the special points that ASE names.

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


# --------------------------------------------------------------------------------------------------
# Magnon energies and the spin stiffness of a committee.

_POINTS, _FEWEST_POINTS = 200, 24  # of a path
_SMALL_CELL = 16  # a cell with more spins has a small Brillouin zone, and gets fewer points
_MOST_KINDS = 12  # of sites in an ordered crystal; Nd₂Fe₁₄B has 8 magnetic ones
_ALIKE_SITES_A = 0.05


@dataclass(frozen=True)
class Magnons(Restorable):
    """Spin waves at 0 K: the result of `magnons`. The magnetic cell has N spins.

    Energies are exact for the given couplings, and have no sampling error. The sampling error of
    the coefficients of long waves is that of the range of the couplings, and in a random alloy that
    of the arrangement. These coefficients are of the isotropic exchange alone.

    Attributes:
        energies_meV: (Q, N) magnon energies, rising. Negative ones mean an unstable order.
        gap_meV: the lowest energy at q = 0.
        stiffness_meV_A2: D of ħω = gap + D q², mean over directions; None in an antiferromagnet.
        velocity_meV_A: c of ħω = c q in an antiferromagnet, rms over directions; else None.
        exchange_stiffness_pJ_m: A of the energy density A (∇m)²; None for a layer or a chain.
        along_axes: (d,) D or c along `axes`.
        axes: (d, 3) principal axes; a layer has two.
        undamped: D or c from the plain sum, without an error of the range. `energies_meV` have it.
        range_A: distance up to which all members have couplings.
        is_damped: the sums were damped and extrapolated.
        is_random: the cell is taken for a sample of a random alloy.
        order: "ferromagnet", "ferrimagnet" or "antiferromagnet".
        atoms: `ase.Atoms` of the magnetic cell.
        moments_muB: (N, 3) their moments under the mean of the members.
        g_factor: as given.
        wave_vectors_per_A: (Q, 3) Cartesian, with the factor 2π.
        distances_per_A: (Q,) distance along the path.
        points: names of the special points, each with its place among the wave vectors.
    """

    energies_meV: Result
    gap_meV: Result
    stiffness_meV_A2: Result | None
    velocity_meV_A: Result | None
    exchange_stiffness_pJ_m: Result | None
    along_axes: Result
    axes: Array
    undamped: Result
    range_A: float
    is_damped: bool
    is_random: bool
    order: str
    atoms: Atoms
    moments_muB: Array
    g_factor: float
    wave_vectors_per_A: Array
    distances_per_A: Array
    points: tuple[tuple[str, int], ...]


def magnons(
    couplings: Couplings,
    *,
    moments_muB: Moments = None,
    g_factor: float = 2.0,
    easy_axis_eV: Array | None = None,
    path: str | Array | None = None,
    complete: bool = False,
) -> Magnons:
    """Magnon energies and spin stiffness by linear spin-wave theory, with a model error.

    All members share the collinear order that their mean favours. Anisotropic couplings turn and
    cant it for each member.

    Args:
        moments_muB: one moment, or one for each element; by default those of `couplings`.
        g_factor: of all atoms; the energies are proportional to it.
        easy_axis_eV: (3, 3) K e eᵀ, for couplings without a single-ion anisotropy of their own.
        path: special points of the primitive cell, such as "GHNGP", or wave vectors (Q, 3) in 1/Å.
        complete: there are no couplings beyond the given ones, so that their sum is exact.

    Raises:
        QuorumError: a moment is unknown, or the couplings join no spins of different cells.
    """
    expect(0 < g_factor < 100, "--g-factor", float(g_factor), "a positive number, such as 2.09")
    advice = "give a smaller --structure"
    at_most("magnons", len(couplings.atoms), checks.MAGNON_SPINS, "spins in the cell", advice)
    given = with_moments(with_easy_axis(couplings, easy_axis_eV), moments_muB)
    small, everyone = primitive(symmetrised(given)), range(couplings.n_members)
    flips, signs = collinear_order(average_members(small, everyone))
    cell, signs = (
        (doubled(small, flips), np.append(signs, -signs)) if flips.any() else (small, signs)
    )
    mean = average_members(cell, everyone)
    if not len(extended_axes(mean, signs)):
        raise QuorumError(
            "couplings: join spins to finite groups only, expected a chain, a layer or a crystal; "
            "give couplings of longer range"
        )
    line = _line(small, path)
    spins, energies_eV, doubts = _dispersions(cell, signs, g_factor, line.waves_per_A)
    long = LongWaves(cell, signs, g_factor, complete)
    # moments of one sign state an order only in a file; typed ones are mere sizes
    if has_moments(couplings) or mean.moments_muB.min() < 0 < mean.moments_muB.max():
        doubts += verdict.of_moments(mean.moments_muB[0], signs)
    doubts += verdict.of_order(signs, spins, long.n_free)
    n_kinds = symmetry_of(small.atoms, _ALIKE_SITES_A).n_sites
    is_random = n_kinds > _MOST_KINDS or is_disordered(small.atoms)
    scatter = long.site_scatter * is_random
    errors = np.hypot(long.range_error, scatter[:, None] * long.values[-1])

    def coefficient(name: str, unit: str, factor: float, row: int, part: int | slice) -> Result:
        values, of_range = long.values[:, row, part], long.range_error[row, part]
        own = verdict.of_sum(values[-1], of_range, long.range_A, long.is_short, scatter[row])
        reasons = doubts + own + ([] if doubts else verdict.of_sign(long.values[-1, 1]))
        return _result(name, unit, factor * values, factor * errors[row, part], reasons)

    name, unit = ("magnon velocity", "meV Å") if long.is_linear else ("spin stiffness", "meV Å²")
    slope, per_volume = coefficient(name, unit, 1e3, 0, 0), None
    if len(long.axes) == 3:
        factor = EV_A_PJ_M / (2 * cell.atoms.get_volume())
        per_volume = coefficient("exchange stiffness", "pJ/m", factor, 1, 0)
    return Magnons(
        _result("magnon energies", "meV", 1e3 * energies_eV[:, 1:], 0.0, doubts),
        _result("magnon gap", "meV", 1e3 * energies_eV[:, 0, 0], 0.0, doubts),
        None if long.is_linear else slope,
        slope if long.is_linear else None,
        per_volume,
        coefficient(f"{name} along the axes", unit, 1e3, 0, slice(1, None)),
        long.axes,
        _result(f"undamped {name}", unit, 1e3 * long.plain, 0.0, slope.reason_details),
        long.range_A,
        long.is_damped,
        is_random,
        "antiferromagnet"
        if long.is_linear
        else "ferrimagnet"
        if signs.min() < 0
        else "ferromagnet",
        cell.atoms,
        spins * np.abs(mean.moments_muB.T),
        g_factor,
        *line,
    )


def _line(small: Couplings, path: str | Array | None) -> ZonePath:
    """The wave vectors that `path` stands for."""
    if path is None or isinstance(path, str):
        n_points = int(np.clip(_POINTS * _SMALL_CELL / len(small.atoms), _FEWEST_POINTS, _POINTS))
        return zone_path(small.atoms.cell.array[directions(small)], path, n_points)
    waves = np.atleast_2d(np.asarray(path, dtype=float))
    is_usable = waves.shape[1:] == (3,) and len(waves) and np.isfinite(waves).all()
    expect(is_usable, "path", f"the shape {waves.shape}", "finite wave vectors (Q, 3)")
    steps = np.linalg.norm(np.diff(waves, axis=0), axis=1)
    return ZonePath(waves, np.append(0.0, np.cumsum(steps)), ())


def _dispersions(
    cell: Couplings, signs: Array, g_factor: float, waves_per_A: Array
) -> tuple[Array, Array, list[Reason]]:
    """Spins of the mean; energies (K + 1, 1 + Q, N) at 0 and the wave vectors; reasons."""
    waves_per_A, everyone = np.vstack([np.zeros(3), waves_per_A]), range(cell.n_members)
    mean = average_members(cell, everyone)
    spins, is_at_rest = relaxed(mean, along_easy_axis(mean, signs))
    waves = SpinWaves(mean, spins, g_factor)
    of_mean, gain_eV = waves.energies_eV(waves_per_A), spiral_gain_eV(mean, signs, spins)
    doubts = verdict.check_mean_stability(
        waves.unstable_wave(), is_at_rest, gain_eV, waves.tolerance_eV
    )
    if cell.n_members == 1:
        return spins, np.array([of_mean, of_mean]), doubts
    energies, unstable = [], []
    with progress(cell.n_members, "magnons", "members") as bar:
        for k in everyone:
            member = average_members(cell, [k])
            own, is_at_rest = relaxed(member, spins)
            waves = SpinWaves(member, own, g_factor)
            energies.append(waves.energies_eV(waves_per_A))
            if not doubts and not (is_at_rest and waves.unstable_wave() is None):
                unstable.append(k)
            bar.update(1)
    return (
        spins,
        np.array([*energies, of_mean]),
        doubts + verdict.of_members(unstable, len(energies)),
    )


def _result(
    name: str, unit: str, values: Array, error: Array | float, reasons: list[Reason]
) -> Result:
    """A result from the values (K + 1, …) of the members and their mean."""
    errors = (error + np.zeros_like(values[-1]))[()]
    return from_members(
        values[-1],
        errors,
        values[:-1],
        0.0,
        verdict=verdict_of(reasons),
        reason_details=list(reasons),
        origin=Origin(name, unit),
    )
