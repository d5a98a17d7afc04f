"""Chemical short-range order (Warren–Cowley) and bond order (Steinhardt)."""

from collections.abc import Sequence
from dataclasses import replace
from itertools import product
from typing import Annotated, Literal

import numpy as np
from numpy.typing import NDArray

from ..base.arrays import Array, Integers
from ..base.checks import expect, one_of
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
    nearest_neighbours,
    neighbours_within,
)
from .lattice_sites import LATTICES, SiteFinder, measure_constant_A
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
# Vibrations and unequal sizes make the shells overlap, above all the first two of bcc. So the atoms
# of a crystal are moved to the sites of its lattice, where they are counted. In other frames,
# neighbours are found by distance, in windows that scale with the volume.

_POROUS = 0.95  # measured lattice parameter over that of the box, below which the box has voids
_CROWDED = 1.25  # neighbours in the first shell over their ideal number, which no crystal reaches
# Pairs within 1 % of the limit of the first shell, over those in it. In bcc, about 1 % of the pairs
# are then counted in the wrong shell.
_MOST_AT_LIMIT = 0.02
_ROUNDS = 3  # iterations of assigning atoms and removing the drift of the crystal
# q̄_6 of 12 neighbours: 0.37 or more in bcc and fcc however hot, 0.1 to 0.2 in melts and glasses
_LEAST_ORDER = 0.25
_MARGIN = 1.5  # width of the layer of periodic images around the cell, in site spacings


def short_range_order(
    first: Frames,
    lattice: Annotated[str, either(LATTICES)] | None = None,
    *,
    shells: int = 2,
    windows_A: Sequence[Sequence[float]] | None = None,
    sites: FilePath | None = None,
) -> PerFrame:
    """Warren–Cowley α per frame: (F, shells, pairs), for all pairs i ≤ j of elements.

    Args:
        lattice: "bcc", "fcc", "sc" or "diamond". The atoms of a single crystal are counted on its
            sites. In other frames, windows of distance end half way between its shells.
        shells: number of shells.
        windows_A: (shells, 2) smallest and largest distance of each shell in the first frame, in
            place of `lattice`. They follow the cube root of the volume.
        sites: count on the sites of an ideal structure: "first" (the first frame) or a file.
    """
    if sites is not None:
        check_periodic(first, "short-range order")
    if len(first.elements) < 2:
        raise QuorumError(f"short-range order: has only {first.elements[0]}, expected two elements")
    assignment = None if sites is None else Sites(first, sites)
    counter = _ShellCounter(first, lattice, _windows(shells, lattice, windows_A), assignment)
    a, b, labels = pairs_of(first.elements, "all")

    def evaluate(frames: Frames) -> Array:
        counts = counter.count(frames)
        total = counts.sum(axis=(1, 2), keepdims=True)
        c = frames.counts[:, :, None] / frames.n_atoms
        if counter.is_open:
            c = counts.sum(axis=2) / np.maximum(total[:, 0], 1)
        if not total.all() or not (0 < c).all():
            cure = f"see if the atoms form {lattice}" if lattice else "give other windows"
            raise QuorumError(
                f"short-range order: between steps {frames.steps[0]} and {frames.steps[-1]} a "
                f"shell is empty or an element is missing; {cure}, or give another run"
            )
        fractions = counts / (c[:, :, None] * total)
        c = c[:, None]
        alpha = (fractions - c) / (np.eye(len(frames.elements))[:, :, None] - c)
        return alpha[:, a, b].swapaxes(1, 2)

    def finish(series: Series) -> Series:
        return replace(series, notes=(*series.notes, *counter.judge()))

    numbers = tuple(str(k + 1) for k in range(counter.n_shells))
    axes = Axis("shell", "", numbers), Axis("pair", "", labels)
    return PerFrame(evaluate, "1", axes, counter.describe(), finish=finish)


class _ShellCounter:
    """Counts the pairs in each shell, on sites if it can, for frames that are given in order.

    `windows` (shells, 2) are in lattice parameters if there is a lattice, and else in Å.
    """

    def __init__(
        self, first: Frames, lattice: str | None, windows: Array, assignment: "Sites | None"
    ) -> None:
        self.n_shells = len(windows)
        self._lattice = lattice
        self._assignment = assignment
        self._ideal = ideal = first.part(slice(0, 1)) if assignment is None else assignment.frames
        self.is_open = has_vacuum(ideal)
        self._windows = self._windows_A = windows
        self._finder = None
        self._ideal_on_sites: Frames | None = None
        if lattice is not None:
            self._measured_A = measure_constant_A(ideal, LATTICES[lattice])
            volume_A3 = float(ideal.volumes_A3[0]) / ideal.n_atoms
            of_box_A = np.cbrt(volume_A3 / LATTICES[lattice].volume)
            self.is_open |= bool(self._measured_A < _POROUS * of_box_A)
            self._windows_A = windows * (self._measured_A if self.is_open else of_box_A)
        check_cutoff(first, "windows_A", float(self._windows_A.max()))
        if lattice is not None:
            self._finder = SiteFinder(ideal, lattice)
            self._ideal_on_sites = self._finder.place(ideal).frames or None
        self._has_melted = False
        self._n_by_distance = 0
        self._last_by_distance = ideal

    def count(self, frames: Frames) -> Integers:
        """Return the numbers (F, S, S, shells) of neighbours of each element by each element."""
        if self._assignment is not None:
            frames = replace(frames, species=self._assignment.species(frames))
            if self._ideal_on_sites:
                return _count_pairs_in_windows(self._windows, frames, ideal=self._ideal_on_sites)
            self._n_by_distance += len(frames)
            return _count_pairs_in_windows(self._windows_A, frames, ideal=self._ideal)
        if self._finder is None:
            return _count_pairs_in_windows(self._windows_A, frames, self._find_scales(frames))
        is_crystal, placed = self._finder.place(frames)
        n_elements = len(frames.elements)
        counts = np.empty((len(frames), n_elements, n_elements, self.n_shells), dtype=np.int64)
        if placed:
            counts[is_crystal] = _count_pairs_in_windows(self._windows, placed)
        if others := frames.part(~is_crystal):
            counts[~is_crystal] = _count_pairs_in_windows(
                self._windows_A, others, self._find_scales(others)
            )
            self._n_by_distance += len(others)
            self._last_by_distance = others.part(slice(-1, None))
            if self._lattice in ("bcc", "fcc") and not self._has_melted:
                self._has_melted = not _is_crystal(others, str(self._lattice))
        return counts

    def _find_scales(self, frames: Frames) -> Array:
        """Return the factors (F,) of the windows in Å, which follow the expansion."""
        if not self.is_open:
            return np.cbrt(frames.volumes_A3 / self._ideal.volumes_A3)
        if self._lattice is None:
            return np.ones(len(frames))
        singles = (frames.part(slice(k, k + 1)) for k in range(len(frames)))
        constants_A = [measure_constant_A(x, LATTICES[self._lattice]) for x in singles]
        return np.array(constants_A) / self._measured_A

    def describe(self) -> tuple[Sentence, ...]:
        """Return notes on the shells of the first frame, and a reason if they cannot be right."""
        n_atoms = self._ideal.n_atoms
        if self._ideal_on_sites:
            counts = _count_pairs_in_windows(self._windows, self._ideal_on_sites)
            places = [f"on the sites of {self._lattice}" for _ in self._windows]
        else:
            counts = _count_pairs_in_windows(self._windows_A, self._ideal)
            volume_A3 = float(self._ideal.volumes_A3[0]) / n_atoms
            where = "beside vacuum" if self.is_open else f"at {volume_A3:.3f} Å³ per atom"
            places = [f"{low:.3f} to {high:.3f} Å {where}" for low, high in self._windows_A]
        n_neighbours = counts.sum(axis=(0, 1, 2)) / n_atoms
        notes: list[Sentence] = [
            f"shell {k} in the first frame: {place}, {number:.2f} neighbours"
            for k, (place, number) in enumerate(zip(places, n_neighbours, strict=True), 1)
        ]
        notes.append(f"a random alloy of {n_atoms} atoms has −1/(N − 1) = {-1 / (n_atoms - 1):.4f}")
        if self.is_open:
            notes.append("beside vacuum, the concentration of an element is its share in the bonds")
        n_ideal = LATTICES[self._lattice].n_nearest if self._lattice else np.inf
        if n_neighbours[0] > _CROWDED * n_ideal:
            fact = (
                f"shell 1 has {n_neighbours[0]:.1f} neighbours, but {self._lattice} has {n_ideal}"
            )
            notes.append(Reason(Kind.WRONG_SYMMETRY, fact, "give the right lattice, or windows_A"))
        return tuple(notes)

    def judge(self) -> list[Sentence]:
        """Return what is to be said of the frames whose shells were found by distance."""
        if not self._n_by_distance:
            return []
        last = self._last_by_distance
        if not self.is_open and (reason := _judge_lattice(last, self._lattice)):
            return [reason]
        if self._has_melted:
            fact = f"some frames are not {self._lattice}, and have no shells"
            return [Reason(Kind.MELTS, fact, "leave out what has melted, or give windows_A")]
        if self._assignment is not None:
            fact = "the sites are not those of an ideal structure, so that their shells overlap"
            advice = "give a file of the ideal structure as sites"
            return [Reason(Kind.WRONG_SYMMETRY, fact, advice)] if self._overlap(last) else []
        fact = (
            f"{self._n_by_distance} frames are no single {self._lattice} crystal, and are counted "
            "by distance"
        )
        if not self._overlap(last):
            return [fact]
        advice = "run a single crystal, or give windows_A to accept these distances as the shells"
        return [Reason(Kind.WRONG_SYMMETRY, f"{fact}, although their shells overlap", advice)]

    def _overlap(self, frame: Frames) -> bool:
        """Return whether many pairs of a frame are near the outer limit of the first shell."""
        scales = self._find_scales(frame)
        first_A = self._windows_A[:1]
        n_near = _count_pairs_in_windows(first_A[:, 1:] * [0.99, 1.01], frame, scales).sum()
        return bool(n_near > _MOST_AT_LIMIT * _count_pairs_in_windows(first_A, frame, scales).sum())


def _count_pairs_in_windows(
    windows: Array, frames: Frames, scales: Array | None = None, ideal: Frames | None = None
) -> Integers:
    """Return the pairs (F, S, S, n) in windows (n, 2) of distance; see `pair_counts`."""
    edges = np.unique(windows)  # the windows are some of the bins of a histogram
    columns = np.searchsorted(edges, windows[:, 0])
    return np.stack([x[..., columns] for x in pair_counts(frames, edges, scales, ideal)])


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


def _windows(
    shells: int, lattice: str | None, windows_A: Sequence[Sequence[float]] | None
) -> Array:
    """Smallest and largest distance of the shells (n, 2), as given or in lattice parameters."""
    if lattice is not None:
        one_of("lattice", lattice, LATTICES)
    if (lattice is None) == (windows_A is None):
        raise QuorumError(
            f"short-range order: got lattice={lattice!r} and windows_A={windows_A!r}, expected one "
            f"of them, the lattice from {', '.join(LATTICES)}"
        )
    if windows_A is not None:
        given = np.asarray(windows_A, dtype=float)
        # a shell may begin where the one before ends
        good = given.ndim == 2 and given.shape[1] == 2 and (np.diff(given.ravel()) >= 0).all()
        good = good and (given[:, 0] < given[:, 1]).all() and given[0, 0] >= 0
        expect(good, "windows_A", given.tolist(), "rising, separate pairs of distances")
        return given
    expect(shells in range(1, 7), "shells", shells, "1 to 6")
    radii = np.sqrt(LATTICES[str(lattice)].squared_radii)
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
