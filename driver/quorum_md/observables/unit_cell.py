"""Lengths and angles of the unit cell of a crystal, whose box holds many of them."""

from __future__ import annotations

import os
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import cached_property
from itertools import product
from typing import Annotated, Any

import numpy as np
from numpy.lib.stride_tricks import sliding_window_view
from numpy.typing import NDArray

from ..base.arrays import Array, Integers
from ..base.checks import expect
from ..base.reasons import Kind, Problem, Reason
from ..base.tables import PathLike
from ..base.values import match_name, path
from ..errors import QuorumError
from ..structures.frames import Frames, check_periodic, frames_of
from .frames import Axis, PerFrame

# --------------------------------------------------------------------------------------------------
# Find the unit cell of a known crystal in the frames of a run, from the positions of the atoms.
#
# A Bragg reflection of the crystal has whole indices in the box. Three reflections therefore give
# the matrix M of box = M · cell exactly, whatever the orientation of the box, and however many
# sites are vacant. In every frame the atoms are then compared with the sites of that cell.

CUBIC = ("sc", "bcc", "fcc", "diamond", "rocksalt", "zincblende")
LATTICES = (*CUBIC, "hcp", "wurtzite")

# Lengths are in units of the spacing, the cube root of the volume per site.
_REACH = 1.7  # largest reciprocal length of the reflections that are used
_MOST_REFLECTIONS = 40
_GRID = 5  # points per spacing on which reflections are searched
_MOST_PEAKS = 30  # candidates for each reflection
_MOST_CELLS = 200  # candidates for the cell
_RADIUS = (
    0.45  # around a site: 98 % of the atoms of a crystal that is about to melt, 38 % of a melt
)
_MOST_ASTRAY = 0.15  # fraction of atoms that may be far from all sites, in a large box
_OCCUPATION = 0.79, 1.11  # atoms per site; fluorite is bcc with 0.75
_MOST_ATOMS = 2000  # a sample of this size is compared with the sites
# Largest logarithmic strain at equal volume. From bcc to hcp it is 0.115, from fcc to CuAu 0.05.
# The first limit is for each frame, the others for the mean over `_MEMORY` frames.
_STRAIN_OF_FRAME, _STRAIN_OF_FILE, _STRAIN_OF_LATTICE = 0.15, 0.10, 0.04
_MEMORY = 50


@dataclass(frozen=True)
class Crystal:
    """A unit cell with its sites."""

    name: str  # of the lattice or the file
    cell: Array  # (3, 3) in units of the spacing; rows are vectors
    fractions: Array  # (n, 3) sites
    elements: tuple[str, ...]  # on each site

    @cached_property
    def reflections(self) -> Integers:
        """(G, 3) indices of the strongest reflections; the first three span the space."""
        limits = np.ceil(_REACH * np.linalg.norm(self.cell, axis=1)).astype(int)
        indices = np.array(
            [h for h in product(*(range(-n, n + 1) for n in limits)) if h > (0,) * 3]
        )
        vectors = indices @ np.linalg.inv(self.cell).T
        lengths = np.linalg.norm(vectors, axis=1)
        near = lengths < _REACH
        indices, vectors, lengths = indices[near], vectors[near], lengths[near]
        # thermal motion weakens the longer ones
        strengths = np.abs(_amplitudes(self.fractions, indices)) * np.exp(-0.3 * lengths**2)
        order = np.argsort(-strengths.round(6), kind="stable")
        directions = vectors / lengths[:, None]
        basis = [order[0]]
        for _ in range(2):
            _, _, axes = np.linalg.svd(directions[basis])
            across = np.linalg.norm(directions[order] @ axes[len(basis) :].T, axis=1)
            basis.append(order[np.argmax(across > 0.3)])
        others = [k for k in order[:_MOST_REFLECTIONS] if k not in basis]
        return np.asarray(indices[[*basis, *others]])

    @cached_property
    def amplitudes(self) -> Any:
        """(G,) complex structure factors of `reflections`, per site."""
        return _amplitudes(self.fractions, self.reflections)

    @cached_property
    def _shifts(self) -> Array:
        """(D, 3) shifts within the cell that leave the phases of the first three reflections."""
        inverse = np.linalg.inv(self.reflections[:3])
        size = round(abs(np.linalg.det(self.reflections[:3])))
        steps = np.rint(inverse.T * size).astype(int)
        shifts = np.zeros((1, 3), dtype=int)
        for step in steps:
            every = shifts[:, None] + np.arange(size)[:, None] * step
            shifts = np.unique(every.reshape(-1, 3) % size, axis=0)
        return shifts / size

    @cached_property
    def _tree(self) -> Any:
        """The sites in the cell and around it."""
        from scipy.spatial import cKDTree

        reach = np.ceil(_RADIUS * np.linalg.norm(np.linalg.inv(self.cell), axis=0)).astype(int)
        images = np.array([*product(*(range(-n, n + 1) for n in reach))])
        return cKDTree((images[:, None] + self.fractions % 1).reshape(-1, 3) @ self.cell)

    def sites_of(self, fractions: Array) -> Integers:
        """(N,) site of each atom, or −1 if none is near. The atoms may be shifted as a whole."""
        distances, sites = self._tree.query(self._points(fractions), distance_upper_bound=_RADIUS)
        return np.where(np.isfinite(distances), sites % len(self.fractions), -1)

    def displacements(self, fractions: Array) -> Array:
        """(N, 3) fractions from its site to each atom, or NaN if none is near; see `sites_of`."""
        points = self._points(fractions)
        distances, sites = self._tree.query(points)
        moves = (points - self._tree.data[sites]) @ np.linalg.inv(self.cell)
        return np.where(distances[:, None] < _RADIUS, moves, np.nan)

    def _points(self, fractions: Array) -> Array:
        """(N, 3) places in the cell of atoms that are shifted together onto the sites."""
        phases = _amplitudes(fractions, self.reflections) * self.amplitudes.conj()
        first = np.linalg.solve(self.reflections[:3], np.angle(phases[:3]) / (2 * np.pi))
        shifts = first + self._shifts
        overlaps = (np.exp(-2j * np.pi * shifts @ self.reflections.T) @ phases).real
        return np.asarray((fractions - shifts[overlaps.argmax()]) % 1 @ self.cell)

    def strain(self, metrics: Array) -> Array:
        """(…) largest logarithmic strain, at equal volume, of cells given as cell · cellᵀ."""
        inverse = np.linalg.inv(self.cell)
        logarithms = np.log(np.linalg.eigvalsh(inverse @ metrics @ inverse.T)) / 2
        return np.asarray(np.abs(logarithms - logarithms.mean(axis=-1, keepdims=True)).max(axis=-1))

    def has_shape(self, metrics: Array) -> NDArray[np.bool_]:
        """(F,) True where a mean of cell · cellᵀ over frames is near that of this crystal."""
        if self.name in LATTICES and self.name not in CUBIC:  # any c/a will do
            scales = np.ones((len(metrics), 3))
            scales[:, 2] = _c_over_a(_metrics(self.cell)) / _c_over_a(metrics)
            metrics = metrics * scales[:, None] * scales[:, :, None]
        most = _STRAIN_OF_LATTICE if self.name in LATTICES else _STRAIN_OF_FILE
        return self.strain(metrics) < most


def _c_over_a(metrics: Array) -> Array:
    """Length of the third vector over the root of the area of the other two."""
    return np.asarray(np.sqrt(metrics[..., 2, 2]) / np.linalg.det(metrics[..., :2, :2]) ** 0.25)


def _amplitudes(fractions: Array, indices: Integers) -> Any:
    """(G,) complex structure factors per atom."""
    return np.exp(2j * np.pi * fractions @ indices.T).mean(axis=0)


def lattice_or_file(text: str) -> str:
    """The name of a lattice in its proper spelling, or the path of a file that exists."""
    if known := match_name(text, LATTICES):
        return known
    if not os.path.isfile(file := path(text)):
        raise QuorumError(
            f'got "{text}", expected {", ".join(LATTICES)}, or a file with the unit cell'
        )
    return file


def structure_in(file: PathLike) -> Frames:
    """The first structure in a file, which may be typed by hand."""
    from ..structures.read import read_sites

    return frames_of(read_sites(file, "0", may_mix=True), np.zeros(1, dtype=np.int64))


def crystal_named(name: str) -> Crystal:
    """The conventional cell of a lattice of `LATTICES`, or the first structure in a file."""
    if name in LATTICES:
        from ase.build import bulk

        formula = "NaCl" if name in ("rocksalt", "zincblende", "wurtzite") else "Na"
        shape: dict[str, Any] = {"cubic": True} if name in CUBIC else {"c": 1.7}
        atoms = bulk(formula, name, a=1.0, **shape)
        cell, positions, elements = atoms.cell.array, atoms.positions, tuple(atoms.symbols)
    else:
        frames = structure_in(name)
        if not frames.pbc.all() or not frames.volumes_A3[0] > 0:
            raise QuorumError(f"{name}: is not periodic in all directions, expected a unit cell")
        cell, positions = frames.cells[0], frames.positions[0]
        elements = tuple(frames.elements[k] for k in frames.species[0])
    spacing = np.cbrt(abs(np.linalg.det(cell)) / len(positions))
    return Crystal(name, cell / spacing, positions @ np.linalg.inv(cell), elements)


class UnitCells:
    """The unit cells of a crystal in the frames of one trajectory, which are given in order."""

    def __init__(self, crystal: Crystal) -> None:
        self.crystal = crystal
        self._latest: Array | None = None  # (3, 3) Å, the cell that was found last
        self._repeats = np.eye(3)  # its matrix M
        self._metrics = np.empty((0, 3, 3))  # of the latest frames

    def __call__(self, frames: Frames) -> Array:
        """(F, 3, 3) unit cells in Å; NaN for frames that are not this crystal."""
        cells = np.full((len(frames), 3, 3), np.nan)
        self._follow(frames, cells)
        for place in (0.0, 1.0, 0.5):  # a run may begin or end as another phase
            rows = np.flatnonzero(np.isnan(cells[:, 0, 0]))
            if not len(rows) or (place and len(rows) == 1):
                break
            row = int(rows[round(place * (len(rows) - 1))])
            repeats = _search(self.crystal, frames.part(slice(row, row + 1)))
            if repeats is not None:
                self._repeats, self._latest = repeats, np.linalg.solve(repeats, frames.cells[row])
                self._follow(frames, cells)
        rows = np.flatnonzero(~np.isnan(cells[:, 0, 0]))
        if len(rows):
            cells[rows[~self.crystal.has_shape(self._running_means(cells[rows]))]] = np.nan
        return cells

    def _running_means(self, cells: Array) -> Array:
        """Mean of cell · cellᵀ over the frames up to each of these; at the start, of the first."""
        self._metrics = np.concatenate([self._metrics[-_MEMORY:], _metrics(cells)])
        size = min(_MEMORY, len(self._metrics))
        means = sliding_window_view(self._metrics, size, axis=0).mean(axis=-1)
        return np.asarray(means[np.maximum(0, np.arange(-len(cells), 0) + len(means))])

    def _follow(self, frames: Frames, cells: Array) -> None:
        """Fill in the missing cells of frames whose atoms are on the sites of the latest cell."""
        if self._latest is None:
            return
        for row in np.flatnonzero(np.isnan(cells[:, 0, 0])).tolist():
            box = frames.cells[row]
            repeats = flips(box, self._repeats @ self._latest) @ self._repeats
            if _fits(self.crystal, frames, row, repeats):
                self._repeats, self._latest = repeats, np.linalg.solve(repeats, box)
                cells[row] = self._latest


def flips(boxes: Array, before: Array) -> Array:
    """Whole matrices T (…, 3, 3) of box ≈ T · before. LAMMPS flips a box that tilts too far."""
    matrices = np.rint(boxes @ np.linalg.inv(before))
    is_flip = (np.triu(matrices) == np.eye(3)).all(axis=(-2, -1), keepdims=True)
    return np.where(is_flip, matrices, np.eye(3))


def _metrics(cells: Array) -> Array:
    return np.asarray(cells @ cells.swapaxes(-1, -2))


def _sample(frames: Frames, row: int) -> tuple[Array, Integers]:
    """Coordinates in units of the box, and species, of at most `_MOST_ATOMS` atoms."""
    atoms: Any = slice(None)
    if frames.n_atoms > _MOST_ATOMS:
        atoms = np.random.default_rng(0).choice(frames.n_atoms, _MOST_ATOMS, replace=False)
    fractions = frames.positions[row, atoms] @ np.linalg.inv(frames.cells[row])
    return fractions, frames.species[row, atoms].astype(np.int64)


def _fits(crystal: Crystal, frames: Frames, row: int, repeats: Array) -> bool:
    """True if the atoms of a frame are on the sites of the cell M⁻¹ · box."""
    if crystal.strain(_metrics(np.linalg.solve(repeats, frames.cells[row]))) > _STRAIN_OF_FRAME:
        return False
    fractions, species = _sample(frames, row)
    sites = crystal.sites_of(fractions @ repeats)
    near = sites >= 0
    if (~near).sum() > _MOST_ASTRAY * len(sites) + np.sqrt(len(sites)) / 2:
        return False
    if crystal.name != "rocksalt":
        return True
    # without its two kinds of atoms it is sc, with half the edge
    signs = np.where(np.array(crystal.elements) == crystal.elements[0], 1, -1)[sites[near]]
    return bool(np.abs(np.bincount(species[near], signs)).sum() > near.sum() / 2)


def _search(crystal: Crystal, frame: Frames) -> Array | None:
    """The matrix M of box = M · cell in one frame; None if the frame is not this crystal."""
    box, reflections = frame.cells[0], crystal.reflections[:3]
    spacing_A = np.cbrt(frame.volumes_A3[0] / frame.n_atoms)
    indices, heights = _peaks(frame, spacing_A)
    lengths = spacing_A * np.linalg.norm(indices @ np.linalg.inv(box).T, axis=1)
    candidates = []
    for reflection, amplitude in zip(reflections, crystal.amplitudes, strict=False):
        length = np.linalg.norm(np.linalg.solve(crystal.cell, reflection))
        near = (np.abs(np.log(lengths / length)) < 0.22) & (heights > 0.25 * abs(amplitude))
        candidates.append(indices[near][:_MOST_PEAKS])
    choices = np.indices([len(x) for x in candidates]).reshape(3, -1)
    triples = np.stack([x[k] for x, k in zip(candidates, choices, strict=True)], axis=-1)
    matrices = triples @ np.linalg.inv(reflections.T)
    sites = np.abs(np.linalg.det(matrices)) * len(crystal.fractions)
    least, most = _OCCUPATION
    matrices = matrices[(least * sites < frame.n_atoms) & (frame.n_atoms < most * sites)]
    strains = crystal.strain(_metrics(np.linalg.inv(matrices) @ box))
    order = np.argsort(strains, kind="stable")[: min(_MOST_CELLS, sum(strains < _STRAIN_OF_FRAME))]
    # of cells that fit equally well, take the one whose vectors lie along those of the box
    scores = [
        strains[k] + _mismatch(crystal, frame, matrices[k]) + 0.003 * _turn(matrices[k])
        for k in order
    ]
    best = matrices[order[np.argsort(scores, kind="stable")]]
    return next((matrix for matrix in best if _fits(crystal, frame, 0, matrix)), None)


def _turn(matrix: Array) -> float:
    """0 if the vectors of the box are multiples of those of the cell; 1 if all are others."""
    return float(1 - np.mean(np.abs(np.diag(matrix)) / np.linalg.norm(matrix, axis=1)))


def _peaks(frame: Frames, spacing_A: float) -> tuple[Integers, Array]:
    """Indices (n, 3) in the box and amplitudes (n,) of its reflections, the strongest first."""
    from scipy import fft

    box = frame.cells[0]
    sizes = [fft.next_fast_len(int(_GRID * x / spacing_A) + 1) for x in np.linalg.norm(box, axis=1)]
    points = np.floor(frame.positions[0] @ np.linalg.inv(box) * sizes).astype(int) % sizes
    density = np.zeros(sizes, dtype=np.float32)
    np.add.at(density, tuple(points.T), 1 / frame.n_atoms)
    heights = np.abs(fft.fftn(density))
    heights[0, 0, 0] = 0
    places = np.argwhere(heights > 0.03)
    places = places[np.argsort(-heights[tuple(places.T)], kind="stable")]
    half = np.array(sizes) // 2
    return (places + half) % sizes - half, heights[tuple(places.T)]


def _mismatch(crystal: Crystal, frame: Frames, repeats: Array) -> float:
    """Difference, 0 to 1, between the patterns of reflections of a frame and of the crystal.

    It tells the axes of a cell apart if their lengths are nearly equal. Each element that both
    have counts with its own pattern.
    """
    if crystal.name in LATTICES:
        return 0.0
    fractions, species = _sample(frame, 0)
    fractions, on_sites = fractions @ repeats, np.array(crystal.elements)
    groups = [(fractions, crystal.fractions)] + [
        (fractions[species == k], crystal.fractions[on_sites == element])
        for k, element in enumerate(frame.elements)
        if element in crystal.elements and (species == k).any()
    ]
    indices = np.concatenate([crystal.reflections, _LOW_INDICES])
    own, ideal = (
        np.concatenate([np.abs(_amplitudes(group[side], indices)) for group in groups])
        for side in (0, 1)
    )
    return float(1 - own @ ideal / np.linalg.norm(own) / np.linalg.norm(ideal))


# reflections in which an order of the elements shows
_LOW_INDICES = np.array([h for h in product((-1, 0, 1), repeat=3) if h > (0, 0, 0)])


# --------------------------------------------------------------------------------------------------
# Lengths and angles of the unit cell of a crystal, whose box holds many of them.

CrystalName = Annotated[str, lattice_or_file]
UNITS = {
    **dict.fromkeys(("a", "b", "c"), "Å"),
    **dict.fromkeys(("alpha", "beta", "gamma"), "degrees"),
    **dict.fromkeys(("b/a", "c/a"), ""),
}
_KEPT = Reason(
    Kind.STRAINED,
    "the barostat keeps the shape of the box, so ratios and angles are those of the input",
    "free them with aniso or tri (LAMMPS), or <barostat mode='flexible'> (i-PI)",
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
