"""Chemical short-range order (Warren–Cowley) and bond order (Steinhardt)."""

from collections.abc import Sequence
from dataclasses import replace
from itertools import product
from typing import Annotated, Literal

import numpy as np
from numpy.typing import NDArray

from ..base.arrays import Array, Integers
from ..base.checks import expect
from ..base.reasons import Kind, Reason, Sentence
from ..base.values import FilePath, either
from ..errors import QuorumError, warn
from ..neighbours import perpendicular_widths
from ..structures.frames import Frames, check_periodic
from ..structures.trajectory import first_structure
from .frames import (
    Axis,
    Bonds,
    PerFrame,
    Series,
    has_vacuum,
    measure_distances_A,
    nearest_neighbours,
    neighbours_within,
)
from .structure import check_cutoff, pair_counts, pairs_of
from .unit_cell import UnitCells, crystal_named

# --- Short-range order ----------------------------------------------------------------------------
# α_ij = (P_ij − c_j)/(δ_ij − c_j) for each shell, P_ij the fraction of species j among the
# neighbours of species i. For i ≠ j that is 1 − P_ij/c_j: Cowley, Phys. Rev. 77, 669 (1950),
# doi:10.1103/PhysRev.77.669; with δ_ij: de Fontaine, J. Appl. Cryst. 4, 15 (1971),
# doi:10.1107/S0021889871006174. α = 0 in a random alloy (−1/(N − 1) on average at fixed
# composition), negative for i ≠ j where unlike neighbours are preferred (−1 in the first shell of
# B2), 1 where there are none. P_ij is taken from the pairs of the whole shell, so that α_ij = α_ji
# even if thermal motion gives the species different numbers of neighbours. Beside vacuum, a
# segregated element has fewer neighbours, so c_j is its share in the ends of the shell's pairs.
#
# Neighbours are found by distance, in windows that scale with the volume. If vibrations blur the
# shells, atoms are assigned to the sites of a reference lattice, whose neighbours do not change.

# lattice: volume per atom in a³, squared shell radii in a²
_SHELLS: dict[str, tuple[float, tuple[float, ...]]] = {
    "sc": (1.0, (1, 2, 3, 4, 5, 6, 8)),
    "bcc": (1 / 2, (3 / 4, 1, 2, 11 / 4, 3, 4, 19 / 4)),
    "fcc": (1 / 4, (1 / 2, 1, 3 / 2, 2, 5 / 2, 3, 7 / 2)),
    "diamond": (1 / 8, (3 / 16, 1 / 2, 11 / 16, 1, 19 / 16, 3 / 2, 27 / 16)),
}
_N_NEAREST = {"sc": 6, "bcc": 8, "fcc": 12, "diamond": 4}
_POROUS = 0.95  # measured lattice parameter over that of the box, below which the box has voids
_CROWDED = 1.25  # neighbours in the first shell over their ideal number, which no crystal reaches
_ROUNDS = 3  # iterations of assigning atoms and removing the drift of the crystal
# q̄_6 of 12 neighbours: 0.37 or more in bcc and fcc however hot, 0.1 to 0.2 in melts and glasses
_LEAST_ORDER = 0.25
_MARGIN = 1.5  # width of the layer of periodic images around the cell, in site spacings


def short_range_order(
    first: Frames,
    lattice: Annotated[str, either(_SHELLS)] | None = None,
    *,
    shells: int = 2,
    windows_A: Sequence[Sequence[float]] | None = None,
    sites: FilePath | None = None,
) -> PerFrame:
    """Warren–Cowley α per frame: (F, shells, pairs), for all pairs i ≤ j of elements.

    Args:
        lattice: "bcc", "fcc", "sc" or "diamond": windows end half way between its shells, and scale
            with the volume.
        shells: number of shells.
        windows_A: (shells, 2) smallest and largest distance of each shell in the first frame, in
            place of `lattice`.
        sites: count on the sites of an ideal structure: "first" (the first frame) or a file.
    """
    if sites is not None:
        check_periodic(first, "short-range order")
    if len(first.elements) < 2:
        raise QuorumError(f"short-range order: has only {first.elements[0]}, expected two elements")
    assignment = None if sites is None else Sites(first, sites)
    ideal = first.part(slice(0, 1)) if assignment is None else assignment.frames
    windows = _windows(shells, lattice, windows_A)
    is_open = has_vacuum(ideal)
    if lattice is not None:
        measured_A = float(_measure_constants_A(ideal, lattice)[0])
        of_box_A = np.cbrt(float(ideal.volumes_A3[0]) / ideal.n_atoms / _SHELLS[lattice][0])
        is_open = is_open or measured_A < _POROUS * of_box_A
        windows = windows * (measured_A if is_open else of_box_A)
    check_cutoff(first, "windows_A", float(windows.max()))
    # the windows are some of the bins of a histogram
    edges = np.unique(windows)
    columns = np.searchsorted(edges, windows[:, 0])
    a, b, labels = pairs_of(first.elements, "all")
    crystal = assignment is None and lattice in ("bcc", "fcc")  # True until a frame has melted
    last = first

    def find_scales(frames: Frames) -> Array:
        if not is_open:
            return np.cbrt(frames.volumes_A3 / ideal.volumes_A3)
        if lattice is None:
            return np.ones(len(frames))
        return _measure_constants_A(frames, lattice) / measured_A

    def evaluate(frames: Frames) -> Array:
        nonlocal crystal, last
        last = frames.part(slice(-1, None))
        crystal = crystal and _is_crystal(frames, str(lattice))
        if assignment is None:
            histograms = pair_counts(frames, edges, find_scales(frames))
        else:
            frames = replace(frames, species=assignment.species(frames))
            histograms = pair_counts(frames, edges, ideal=ideal)
        counts = np.stack([x[..., columns] for x in histograms])
        total = counts.sum(axis=(1, 2), keepdims=True)
        c = frames.counts[:, :, None] / frames.n_atoms
        if is_open:
            c = counts.sum(axis=2) / np.maximum(total[:, 0], 1)
        if not total.all() or not (0 < c).all():
            raise QuorumError(
                f"short-range order: between steps {frames.steps[0]} and {frames.steps[-1]} a "
                "shell is empty or an element is missing; give other windows, or another run"
            )
        fractions = counts / (c[:, :, None] * total)
        c = c[:, None]
        alpha = (fractions - c) / (np.eye(len(frames.elements))[:, :, None] - c)
        return alpha[:, a, b].swapaxes(1, 2)

    (number,) = (x.sum(axis=(0, 1))[columns] for x in pair_counts(ideal, edges))
    per_atom_A3 = float(ideal.volumes_A3[0]) / first.n_atoms
    where = "beside vacuum" if is_open else f"at {per_atom_A3:.3f} Å³ per atom"
    notes: list[Sentence] = [
        f"shell {k}: {low:.3f} to {high:.3f} Å {where}, {count / first.n_atoms:.2f} neighbours"
        for k, ((low, high), count) in enumerate(zip(windows, number, strict=True), 1)
    ]
    notes.append(
        f"a random alloy of {first.n_atoms} atoms has −1/(N − 1) = {-1 / (first.n_atoms - 1):.4f}"
    )
    if is_open:
        notes.append("beside vacuum, the concentration of an element is its share in the bonds")
    n_nearest = number[0] / first.n_atoms
    if lattice is not None and n_nearest > _CROWDED * _N_NEAREST[lattice]:
        fact = f"shell 1 has {n_nearest:.1f} neighbours, but {lattice} has {_N_NEAREST[lattice]}"
        notes.append(Reason(Kind.WRONG_SYMMETRY, fact, "give the right lattice, or windows_A"))
    numbers = tuple(str(k + 1) for k in range(len(windows)))
    axes = Axis("shell", "", numbers), Axis("pair", "", labels)
    was_crystal = crystal

    def finish(series: Series) -> Series:
        if not is_open and (reason := _judge_lattice(last, lattice)):
            return replace(series, notes=(*series.notes, reason))
        if crystal == was_crystal:
            return series
        advice = "leave out what has melted, or give windows_A"
        melted = Reason(Kind.MELTS, f"some frames are not {lattice}, and have no shells", advice)
        return replace(series, notes=(*series.notes, melted))

    return PerFrame(evaluate, "1", axes, tuple(notes), finish=finish)


def _judge_lattice(frame: Frames, lattice: str | None) -> Reason | None:
    """Return a reason if a frame is fcc in place of bcc, or the reverse."""
    other = {"bcc": "fcc", "fcc": "bcc"}.get(str(lattice))
    if other is None or np.isnan(UnitCells(crystal_named(other))(frame)).any():
        return None
    fact = f"the last frame is {other}, so that the shells of {lattice} mean nothing"
    return Reason(Kind.WRONG_SYMMETRY, fact, f"give {other}", "invalid")


def _is_crystal(frames: Frames, lattice: str) -> bool:
    """True if the last frame is crystalline; warns if it is not."""
    last = frames.part(slice(-1, None))
    bonds = nearest_neighbours(last.positions, last.cells, last.pbc, 12)
    order = float(bond_order(bonds, last.n_atoms, 6, averaged=True).mean())
    if order < _LEAST_ORDER:
        warn(
            f"short-range order: at step {last.steps[0]} the structure is not {lattice} "
            f"(q̄6 is {order:.2f}, expected {_LEAST_ORDER} or more), so its shells mean nothing; "
            "leave out what has melted, or give windows_A"
        )
    return order >= _LEAST_ORDER


def _measure_constants_A(frames: Frames, lattice: str) -> Array:
    """Return the lattice parameter (F,) that the distance of nearest neighbours gives."""
    singles = (frames.part(slice(k, k + 1)) for k in range(len(frames)))
    distances_A = [np.median(measure_distances_A(x, _N_NEAREST[lattice])) for x in singles]
    return np.asarray(np.array(distances_A) / np.sqrt(_SHELLS[lattice][1][0]))


def _windows(
    shells: int, lattice: str | None, windows_A: Sequence[Sequence[float]] | None
) -> Array:
    """Smallest and largest distance of the shells (n, 2), as given or in lattice parameters."""
    if (lattice is None) == (windows_A is None) or lattice not in (None, *_SHELLS):
        raise QuorumError(
            f"short-range order: got lattice={lattice!r} and windows_A={windows_A!r}, expected one "
            f"of them, the lattice from {', '.join(_SHELLS)}"
        )
    if windows_A is not None:
        given = np.asarray(windows_A, dtype=float)
        # a shell may begin where the one before ends
        good = given.ndim == 2 and given.shape[1] == 2 and (np.diff(given.ravel()) >= 0).all()
        good = good and (given[:, 0] < given[:, 1]).all() and given[0, 0] >= 0
        expect(good, "windows_A", given.tolist(), "rising, separate pairs of distances")
        return given
    expect(shells in range(1, 7), "shells", shells, "1 to 6")
    radii = np.sqrt(_SHELLS[str(lattice)][1])
    cuts = (radii[1:] + radii[:-1]) / 2
    # anything closer than the first shell is one of its neighbours, displaced
    lows = np.concatenate([[radii[0] / 2], cuts])
    return np.stack([lows[:shells], cuts[:shells]], axis=1)


class Sites:
    """Assigns atoms to the sites of an ideal structure: of the "first" frame, or from a file."""

    def __init__(self, first: Frames, source: str) -> None:
        frames = first.part(slice(0, 1)) if source == "first" else first_structure(source)
        if frames.n_atoms != first.n_atoms or not frames.pbc.all():
            raise QuorumError(
                f"{source}: has {frames.n_atoms} sites, expected a crystal of {first.n_atoms}"
            )
        self.frames = frames  # a single frame
        fractions = (frames.positions @ np.linalg.inv(frames.cells))[0]
        self._fractions = fractions - np.floor(fractions)
        *_, vectors = nearest_neighbours(frames.positions, frames.cells, frames.pbc, 1)
        self._spacing_A = float(np.linalg.norm(vectors, axis=-1).min())
        # fractions of the sites in the cell and of their images around it
        reach = _MARGIN * self._spacing_A / perpendicular_widths(frames.cells)[0]
        images, sites = [], []
        for shift in product(*(range(-most, most + 1) for most in np.ceil(reach).astype(int))):
            image = self._fractions + shift
            near = np.flatnonzero((np.abs(image - 0.5) <= 0.5 + reach).all(axis=1))
            images.append(image[near])
            sites.append(near)
        self._images, self._sites = np.concatenate(images), np.concatenate(sites)

    def species(self, frames: Frames) -> NDArray[np.int16]:
        """Species (F, N) on each site; raises `QuorumError` if two atoms share a site."""
        return self.occupy(frames)[0]

    def occupy(self, frames: Frames) -> tuple[NDArray[np.int16], Array]:
        """Return what `species` does, and the mean fractional positions (N, 3) on the sites."""
        species = np.empty_like(frames.species)
        moved = np.zeros_like(self._fractions)
        fractions = frames.positions @ np.linalg.inv(frames.cells)
        site = np.arange(frames.n_atoms)
        offset = np.zeros(3)  # drift of the whole crystal
        for row, cell in enumerate(frames.cells):
            # the crystal may be shifted from the ideal one, or the last frame (replica exchange)
            starts = (offset, *(fractions[row][0] - self._fractions[:8]))
            tried = (self._assign(fractions[row], cell, start, site) for start in starts)
            assigned = next(filter(None, tried), None)
            if assigned is None:
                raise QuorumError(
                    f"short-range order: step {frames.steps[row]} has more than one atom on a "
                    "site; for crystals with defects and for melts leave out sites"
                )
            site, offset = assigned
            species[row, site] = frames.species[row]
            moved[site] += self._residual(fractions[row] - offset, site)
        return species, self._fractions + moved / len(frames)

    def _assign(
        self, fractions: Array, cell: Array, offset: Array, site: Integers
    ) -> tuple[Integers, Array] | None:
        """Site of each atom and drift of the crystal; None if the assignment is not one to one."""
        for _ in range(_ROUNDS):
            placed = fractions - offset
            site = self._nearest(placed, cell, site)
            offset = offset + self._residual(placed, site).mean(axis=0)
            if (np.bincount(site, minlength=len(site)) == 1).all():
                return site, offset
        return None

    def _residual(self, placed: Array, site: Integers) -> Array:
        residual = placed - self._fractions[site]
        return residual - np.rint(residual)

    def _nearest(self, placed: Array, cell: Array, before: Integers) -> Integers:
        """Nearest site (N,) of each atom; for most atoms it is the same as `before`."""
        site = before.copy()
        # within half the distance of two sites no other site is nearer
        distance = np.linalg.norm(self._residual(placed, before) @ cell, axis=1)
        moved = np.flatnonzero(distance >= 0.45 * self._spacing_A)
        if len(moved):
            from scipy.spatial import cKDTree

            points = (placed[moved] - np.floor(placed[moved])) @ cell
            site[moved] = self._sites[cKDTree(self._images @ cell).query(points)[1]]
        return site


# --- Bond order -----------------------------------------------------------------------------------
# q_l(i) = [4π/(2l + 1) Σ_m |q_lm(i)|²]^½ with q_lm(i) the mean of Y_lm over the bonds of atom i:
# Steinhardt, Nelson & Ronchetti, Phys. Rev. B 28, 784 (1983), doi:10.1103/PhysRevB.28.784. q̄_l(i)
# takes the mean of q_lm over the atom and its neighbours: Lechner & Dellago, J. Chem. Phys. 129,
# 114707 (2008), doi:10.1063/1.2977970.

_ATOMS_AT_ONCE = 1 << 14
_LARGEST_L = 32
_MOST_BONDS = 1000  # per atom


def steinhardt(
    first: Frames,
    l: int | Sequence[int] = (4, 6),  # noqa: E741
    *,
    cutoff_A: float | None = None,
    neighbours: int | None = None,
    averaged: bool = False,
    element: str | None = None,
    over: Literal["atoms", "bonds"] = "atoms",
    per_atom: bool = False,
) -> PerFrame:
    """Mean of q_l over the atoms, per frame: (F, l). With `per_atom`, all values: (F, N, l).

    Args:
        l: degrees of the spherical harmonics.
        cutoff_A: largest length of a bond; or
        neighbours: number of nearest neighbours with a bond.
        averaged: compute Lechner & Dellago's q̄_l.
        element: average over its atoms only; their bonds go to all elements.
        over: "bonds" gives the global Q_l, from the mean of Y_lm over all bonds.
        per_atom: give the value of every atom.
    """
    degrees = np.atleast_1d(np.asarray(l)).tolist()
    good = degrees and all(d in range(_LARGEST_L + 1) for d in degrees)
    expect(good, "l", l, f"whole numbers from 0 to {_LARGEST_L}")
    if (cutoff_A is None) == (neighbours is None):
        raise QuorumError(
            f"steinhardt: got cutoff_A={cutoff_A!r} and neighbours={neighbours!r}, expected one of "
            "them (neighbours=12 for close packings, 8 or 14 for bcc)"
        )
    if cutoff_A is not None:
        check_cutoff(first, "cutoff_A", cutoff_A)
    good = neighbours is None or (isinstance(neighbours, int) and 0 < neighbours <= _MOST_BONDS)
    expect(good, "neighbours", neighbours, f"a whole number from 1 to {_MOST_BONDS}")
    fits = over == "atoms" or not (averaged or per_atom or element)
    expect(fits, "over", over, '"atoms" with averaged, per_atom or element')
    known = element is None or element in first.elements
    expect(known, "element", element, f"one of {', '.join(first.elements)}")

    def evaluate(frames: Frames) -> Array:
        per_block = max(1, _ATOMS_AT_ONCE // frames.n_atoms)
        blocks = []
        for start in range(0, len(frames), per_block):
            rows = slice(start, start + per_block)
            place = frames.positions[rows], frames.cells[rows], frames.pbc
            if neighbours is None:
                bonds = neighbours_within(*place, float(cutoff_A or 0.0))
            else:
                bonds = nearest_neighbours(*place, neighbours)
            n_owners, n_frames = len(place[0]) * frames.n_atoms, len(place[0])
            if over == "bonds":  # treat a frame as one atom that has all the bonds
                bonds, n_owners = (bonds[0] // frames.n_atoms, *bonds[1:]), n_frames
            q = [bond_order(bonds, n_owners, int(d), averaged) for d in degrees]
            blocks.append(np.stack(q, axis=-1).reshape(n_frames, -1, len(q)))
        values = np.concatenate(blocks)
        if per_atom:
            return values
        if element is None:
            return np.asarray(values.mean(axis=1))
        chosen = frames.species == frames.elements.index(element)
        return np.asarray(np.einsum("fn,fnl->fl", chosen / chosen.sum(axis=1)[:, None], values))

    rule = f"{neighbours} nearest neighbours" if neighbours else f"neighbours within {cutoff_A:g} Å"
    kind = "averaged q̄_l of Lechner and Dellago" if averaged else "q_l"
    kind = "global Q_l" if over == "bonds" else kind
    axes: tuple[Axis, ...] = (Axis("l", "", tuple(map(float, degrees))),)
    if per_atom:
        axes = (Axis("atom", "", tuple(map(float, range(first.n_atoms)))), *axes)
    return PerFrame(evaluate, "1", axes, (f"{kind}, {rule}",))


def spherical_harmonics(degree: int, vectors: Array) -> NDArray[np.complex128]:
    """Y_lm of directions for m = 0 … l: (n, 3) -> (n, l + 1); Y_l,−m = (−1)^m conj Y_lm.

    It uses the recursion of Legendre functions in Cartesian coordinates, which holds at the poles.
    """
    x, y, z = (vectors / np.linalg.norm(vectors, axis=1)[:, None]).T
    result = np.empty((degree + 1, len(vectors)), dtype=complex)
    sectoral = np.full(len(vectors), np.sqrt(0.25 / np.pi), dtype=complex)
    for m in range(degree + 1):
        if m:
            sectoral = -np.sqrt(1 + 0.5 / m) * (x + 1j * y) * sectoral
        below, current = np.zeros_like(sectoral), sectoral
        for k in range(m + 1, degree + 1):
            upper = np.sqrt((4.0 * k * k - 1) / (k * k - m * m))
            lower = np.sqrt(((k - 1.0) ** 2 - m * m) / (4 * (k - 1.0) ** 2 - 1))
            below, current = current, upper * (z * current - lower * below)
        result[m] = current
    return result.T


def bond_order(bonds: Bonds, n_atoms: int, degree: int, averaged: bool) -> Array:
    """(N,) q_l of the atoms; 0 for an atom without neighbours."""
    from scipy.sparse import csr_matrix

    atom, other, vectors = bonds
    place = atom, np.arange(len(atom))
    sums = csr_matrix((np.ones(len(atom)), place), (n_atoms, len(atom)))  # over bonds of an atom
    number = np.bincount(atom, minlength=n_atoms)[:, None]
    q = sums @ spherical_harmonics(degree, vectors) / np.maximum(number, 1)
    if averaged:
        q = (q + sums @ q[other]) / (number + 1)
    squared = np.abs(q) ** 2
    total = squared[:, 0] + 2 * squared[:, 1:].sum(axis=1)  # m and −m
    return np.sqrt(4 * np.pi / (2 * degree + 1) * total)
